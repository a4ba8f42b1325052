//! Views of a consumed record, and of the outcome of producing records.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client_core::{ConsumerRecord, RecordHeader};
use serde::Serialize;

/// One line of `consume -o json`. It borrows from the record, and its fields are declared in alphabetical order so that it can be
/// written directly: [`super::to_json`] would copy every record to sort the keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Record<'a> {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<Header<'a>>,
    #[serde(flatten)]
    pub key: Key<'a>,
    pub leader_epoch: Option<u32>,
    pub offset: u64,
    pub partition: u32,
    /// In ms since 1970.
    pub timestamp: i64,
    pub topic: &'a str,
    #[serde(flatten)]
    pub value: Value<'a>,
}

impl<'a> From<&'a ConsumerRecord> for Record<'a> {
    fn from(record: &'a ConsumerRecord) -> Self {
        Self {
            headers: super::each(&record.headers),
            key: text_or_base64(record.key.as_deref()).map_or_else(Key::Base64, Key::Text),
            leader_epoch: record.leader_epoch,
            offset: record.offset,
            partition: record.partition,
            timestamp: record.timestamp,
            topic: &record.topic,
            value: Value::new(record.value.as_deref()),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Header<'a> {
    pub key: &'a str,
    #[serde(flatten)]
    pub value: Value<'a>,
}

impl<'a> From<&'a RecordHeader> for Header<'a> {
    fn from(header: &'a RecordHeader) -> Self {
        Self { key: &header.key, value: Value::new(header.value.as_deref()) }
    }
}

/// A record's key: text or null if possible, and in base64 under another name if it is not UTF-8.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum Key<'a> {
    #[serde(rename = "key")]
    Text(Option<&'a str>),
    #[serde(rename = "key_base64")]
    Base64(String),
}

/// The value of a record or a header, shown like a [`Key`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum Value<'a> {
    #[serde(rename = "value")]
    Text(Option<&'a str>),
    #[serde(rename = "value_base64")]
    Base64(String),
}

impl<'a> Value<'a> {
    fn new(bytes: Option<&'a [u8]>) -> Self {
        text_or_base64(bytes).map_or_else(Self::Base64, Self::Text)
    }
}

/// The bytes as text, or as an error with their base64 if they are not UTF-8.
fn text_or_base64(bytes: Option<&[u8]>) -> Result<Option<&str>, String> {
    bytes.map(|bytes| std::str::from_utf8(bytes).map_err(|_| STANDARD.encode(bytes))).transpose()
}

/// `produce`: how many lines were read, and what became of them.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ProduceSummary {
    pub topic: String,
    pub read: u64,
    pub acked: u64,
    /// Lines that were certainly not written.
    pub failed: u64,
    /// Lines that may or may not have been written.
    pub unknown: u64,
    pub retried_batches: u64,
    pub seconds: f64,
}
