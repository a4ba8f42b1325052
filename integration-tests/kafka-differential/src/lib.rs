//! A differential test: random requests of Kafka's clients go to Apache Kafka and to Seawall, and their answers have to be alike.
//!
//! [`stories`] makes requests from a seed. `pair` sends them to both servers over plain connections, `compare` finds differences, and
//! `known` has the table of those that are wanted. What each server names itself, `names` translates.

mod ask;
mod batches;
mod compare;
mod connection;
mod jars;
mod known;
mod names;
mod pair;
#[path = "../../simulator/src/random.rs"]
pub mod random;
mod report;
pub mod servers;
pub mod stories;

pub use report::Report;
