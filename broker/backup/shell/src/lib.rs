//! Backup and restore on a broker. The crates `backup` and `restore` make the decisions; this one moves their messages.
//!
//! The broker that the controller has appointed runs the archivist (`archivist`), and reports what it knows (`reports`). Every broker takes
//! the commands of operators (`commands`), does what the archivist asks (`orders`), and has its part in a restore (`restore`).
//! It tells the archivist of the damage that it meets in the store (`damage`).
// What is public here is used only by the layers above, and most of it is clear from its name.
#![allow(missing_docs)]

mod archivist;
mod commands;
mod counted;
mod damage;
pub mod limits;
mod lost_start;
mod orders;
mod parts;
mod patches;
mod reports;
mod restore;
mod restores;
mod seals;
mod start;

pub use parts::{Backups, Parts};
pub use start::start;
