//! Attacks on a cluster of real processes while an ordinary client, the victim, works. The nodes must survive within
//! their memory limits, and no acknowledged record may be lost.

pub mod attacks;
mod before_calls;
pub mod cli;
pub mod disk;
pub mod frames;
mod kafka_attacks;
mod kafka_victim;
mod large_requests;
pub mod overload;
pub mod run;
pub mod table;
pub mod victim;
pub mod watch;
