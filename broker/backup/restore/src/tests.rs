//! Restores from hand-written backups into a model of a cluster.

mod filling;
mod overseeing;
mod planning;
mod settings;
pub(crate) mod world;
