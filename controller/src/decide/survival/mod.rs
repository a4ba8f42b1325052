//! What partitions have to survive, and what happens to them when a site is lost.

pub(crate) mod explain;
pub mod foresight;
pub(super) mod goal_settings;
pub mod goals;
pub(super) mod promotion;
pub(super) mod protection;
pub(super) mod sites;
