//! Connections to peers, against brokers that these tests play on loopback.

mod apache;
mod config;
mod connections;
mod logins;
mod mock;
mod reloading;
mod seawall;
mod setup;
