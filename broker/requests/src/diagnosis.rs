//! What a broker can tell operators without a controller: who answers it, what that means for the partitions, and what a
//! change of configs would delete.

pub mod deletion;
pub mod inspection;
pub mod scout;
