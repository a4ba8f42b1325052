//! Tests of the quorum: its storage under power failures and damage, and clusters over a network in memory.

mod cluster;
mod deciding;
mod hostile;
mod storage;
mod stories;
mod voters;
mod wiped;
