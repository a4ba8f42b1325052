//! What administrators create and change: topics, configs, users and `metadata.version`.

pub(super) mod access;
pub(super) mod configs;
pub(super) mod deleted;
pub(super) mod topics;
pub(super) mod upgrade;
