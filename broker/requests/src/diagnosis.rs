//! What a broker can tell operators without a controller: which partitions can still be written, and what a
//! change of configs would delete.

pub mod deletion;
pub mod inspection;
