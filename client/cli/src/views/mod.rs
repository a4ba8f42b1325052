//! What the commands show, as data. There is one file for each noun of the command line.
//!
//! A view is a struct that is built from the cluster's answers by a pure function (`new` or `From`). Where a view describes the
//! cluster, its function `gather` makes the requests for it. Nothing here parses arguments, prints, or changes the cluster, so other
//! front ends can show the same things as the commands.
//!
//! The JSON of a view is what its command prints with `-o json`, and scripts rely on it: names, types, and whether a missing value is
//! null or absent must not change. Fields marked `#[serde(skip)]` are for tables and warnings only.

#![allow(missing_docs, reason = "most fields are explained by their names")]

pub mod acl;
pub mod backup;
pub mod balance;
pub mod broker;
pub mod cluster;
pub mod config;
pub mod config_import;
pub mod dc;
pub mod deletion;
pub mod events;
pub mod explain;
pub mod failover;
pub mod group;
pub mod health;
pub mod link;
pub mod metadata;
pub mod moves;
pub mod offset_reset;
pub(crate) mod outage;
pub mod partition;
pub mod quorum;
pub mod quota;
pub mod record;
pub mod recovery;
pub mod topic;
pub mod transaction;
pub mod upgrade;
pub mod user;

use client_core::admin::wire_common::{self, Endpoint};
use protocol::error::ErrorCode;
use serde::{Serialize, Serializer};
use serde_json::Value;
use std::fmt::{self, Display, Formatter};

/// The JSON document of a view. The keys of its objects are sorted, whatever the order of the fields.
///
/// # Panics
/// If the value cannot be JSON, such as a map whose keys are lists. No view is like that.
pub fn to_json(view: &impl Serialize) -> Value {
    serde_json::to_value(view).expect("views consist of texts, numbers, lists, and maps with text keys")
}

/// Why the cluster refused one item of a request, such as one partition of an election.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ItemError {
    #[serde(serialize_with = "code_name")]
    pub code: ErrorCode,
    pub message: String,
}

impl From<&wire_common::Error> for ItemError {
    fn from(error: &wire_common::Error) -> Self {
        Self { code: ErrorCode::from_wire(error.code), message: error.message.clone() }
    }
}

impl Display for ItemError {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}

fn code_name<S: Serializer>(code: &ErrorCode, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(code.name())
}

/// Some partitions of one topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TopicPartitions {
    pub topic: String,
    pub partitions: Vec<u32>,
}

/// Serializes keys with their values as an object.
fn as_object<S: Serializer>(pairs: &[(String, String)], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(pairs.iter().map(|(key, value)| (key, value)))
}

/// The views of all items of an answer.
pub(crate) fn each<'a, Item, View: From<&'a Item>>(items: &'a [Item]) -> Vec<View> {
    items.iter().map(View::from).collect()
}

/// Answers have 0 where there is no node or version.
fn nonzero(number: u32) -> Option<u32> {
    (number != 0).then_some(number)
}

/// Answers have -1 where a number is unknown.
fn nonnegative(number: i64) -> Option<u64> {
    u64::try_from(number).ok()
}

/// 16 bytes as a UUID. Any other length gives an empty text: a dry run, for example, assigns no id.
pub(crate) fn uuid(bytes: &[u8]) -> String {
    uuid::Uuid::from_slice(bytes).map_or_else(|_| String::new(), |id| id.to_string())
}

/// `HOST:PORT`, or `-` if the address is missing.
fn endpoint(endpoint: Option<&Endpoint>) -> String {
    match endpoint {
        Some(Endpoint { host, port }) if host.contains(':') => format!("[{host}]:{port}"),
        Some(Endpoint { host, port }) => format!("{host}:{port}"),
        None => "-".to_owned(),
    }
}

#[cfg(test)]
mod tests;
