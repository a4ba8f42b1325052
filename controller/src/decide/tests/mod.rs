//! Tests of all decisions together, and the cluster in memory that the other tests use.

mod laws;
pub(super) mod scene;
pub(super) mod world;
