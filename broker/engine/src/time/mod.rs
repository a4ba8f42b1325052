//! The two times that the whole broker goes by: the wall clock, checked against the controllers' clocks, and the end of the
//! broker's lease. Heartbeats set both, and shards read them.

pub mod clocks;
pub mod lease_cell;
pub mod wall_clock;
