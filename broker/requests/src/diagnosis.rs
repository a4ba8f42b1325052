//! What a broker can tell operators without a controller: which partitions can still be written, what a
//! change of configs would delete, and how far its partitions and groups have got.

pub mod deletion;
pub mod inspection;
pub mod measurement;
