//! Topic ids in the requests that brokers send each other about transactions.
//!
//! AddPartitionsToTxn and WriteTxnMarkers name topics, and around a deletion or a restore two brokers can mean different topics by
//! one name. So after its topics, the sender lists an entry `NAME:ID` for each. No topic has such a name. The entry has no partitions,
//! so older releases ignore it.

use kafka::messages::{AddPartitionsToTxnTopic, WritableTxnMarker, WritableTxnMarkerTopic};
use protocol::ids::TopicId;
use protocol::metadata::topics::TopicsImage;
use std::collections::BTreeSet;

/// The entry that gives a topic's id in AddPartitionsToTxn.
pub fn for_partitions(name: &str, id: TopicId) -> AddPartitionsToTxnTopic {
    AddPartitionsToTxnTopic { name: entry(name, id), partitions: Vec::new() }
}

/// The entry that gives a topic's id in WriteTxnMarkers.
pub fn for_marker(name: &str, id: TopicId) -> WritableTxnMarkerTopic {
    WritableTxnMarkerTopic { name: entry(name, id), partition_indexes: Vec::new() }
}

fn entry(name: &str, id: TopicId) -> String {
    format!("{name}:{}", id.0)
}

/// The names in a marker by which its sender means other topics than this image does.
pub fn mismatched_in<'a>(marker: &'a WritableTxnMarker, topics: &TopicsImage) -> BTreeSet<&'a str> {
    marker.topics.iter().filter_map(|topic| mismatched(&topic.name, topics)).collect()
}

/// The topic's name, if this entry gives an id that the name does not have in this image.
pub(crate) fn mismatched<'a>(entry: &'a str, topics: &TopicsImage) -> Option<&'a str> {
    let (name, id) = entry.split_once(':')?;
    let id = TopicId(id.parse().ok()?);
    topics.by_name(name).is_none_or(|topic| topic.id != id).then_some(name)
}
