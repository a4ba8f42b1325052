//! Tests that write a backup of made-up logs into a store in memory, and read it back as a restore would.

mod anchors;
mod checks;
mod erasure;
mod history;
mod leaders;
mod mirrors;
mod outages;
mod rewrites;
mod rivals;
mod rows;
mod salvages;
mod world;
