//! The test kit: starts real processes, runs commands against them, and waits for conditions.

pub mod cluster;
pub mod command;
pub mod linked;
pub mod regions;
pub mod slots;
pub mod small_disk;
pub mod wait;
