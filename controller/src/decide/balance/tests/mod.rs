//! Tests of the balancer, together with the decider, on a cluster in memory.

mod cluster;
mod evening;
mod repairs;
mod scale;
