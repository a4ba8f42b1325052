//! Tests of the planner, most of them against a model of a distant source in simulated time.

mod batches;
mod comparing;
mod copying;
mod logs;
mod speed;
mod world;
