//! The decisions of cluster links as pure state machines.
