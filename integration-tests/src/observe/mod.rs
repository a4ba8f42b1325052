//! Runs the shipped alert rules and dashboard in a real Prometheus that reads the metrics of a real cluster.

pub mod backup;
pub mod causes;
pub mod links;
pub mod prometheus;
pub mod run;
