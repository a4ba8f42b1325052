//! A coordinator with its log and a clock, all in memory. Each test tells what clients see.

mod deleted;
mod ending;
mod holds;
mod late_ends;
mod links;
mod losses;
mod operators;
mod producers;
mod simulation;
mod snapshot;
mod support;
mod timeouts;
