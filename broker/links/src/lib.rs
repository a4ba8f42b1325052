//! Runs cluster links on a broker.
