//! A coordinator with its log and a clock, all in memory. Each test tells what clients see.

mod classic;
mod consumer;
mod links;
mod migration;
mod offsets;
mod patterns;
mod settings;
mod simulation;
mod snapshot;
mod support;
mod transactions;
