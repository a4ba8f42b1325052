//! The handlers that the table of APIs names, by subject. Each turns a request of Kafka's into calls of `requests`, and
//! their results into its response.

pub(crate) mod access;
pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod group_offsets;
pub(crate) mod groups;
pub(crate) mod link;
pub(crate) mod markers;
pub(crate) mod metadata;
pub(crate) mod offsets;
pub(crate) mod producers;
pub(crate) mod replicas;
pub(crate) mod topics;
pub(crate) mod transaction_offsets;
pub(crate) mod transactions;
