//! Tests of the replica. `leader`, `leader_check`, `follower`, `compacted`, `isr`, `observers`, `read`, `producers` and `transactions` drive one
//! replica by hand, with `harness`.
//! `sim` runs three replicas, `writers`, a `model_controller`, `model_disk`s and a faulty network from a seed, and
//! `sim_laws` checks every step.

mod compacted;
mod follower;
mod harness;
mod isr;
mod leader;
mod leader_check;
mod model_controller;
mod model_disk;
mod observers;
mod producers;
mod read;
mod recoveries;
mod sim;
mod sim_laws;
mod transactions;
mod writers;
