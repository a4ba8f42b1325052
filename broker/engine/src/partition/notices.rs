//! What health is told about a broker's logs. Records count as lacking only if a comparison or a salvage has shown that: an operator
//! who produced the others again might store them twice.

use log::LogError;
use log::data_dir::DataDir;
use protocol::ids::TopicPartition;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::common::v1::LogNotice;
pub use protocol::rpc::pb::common::v1::log_notice::Kind;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::damaged_logs::Losses;
use super::last_writes::{Fate, LastWrite};
use super::set_aside::{DAMAGED, Label, MOVED, PURGED, TORN, acknowledged_dir, names, parse};
use crate::limits::NOTICE_EXAMPLES;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Notice {
    pub kind: Kind,
    pub at: TopicPartition,
    /// Which records it is about.
    pub offsets: String,
}

pub(super) fn describe(offsets: &Range<u64>) -> String {
    format!("offsets {} to {}", offsets.start, offsets.end.saturating_sub(1))
}

/// One message for each kind.
pub fn summarise(notices: impl IntoIterator<Item = Notice>, image: &MetadataImage) -> Vec<LogNotice> {
    let mut kinds = BTreeMap::new();
    for Notice { kind, at, offsets } in BTreeSet::from_iter(notices) {
        let summary = kinds.entry(kind).or_insert_with(|| LogNotice { kind: kind.into(), ..LogNotice::default() });
        summary.count += 1;
        if summary.examples.len() < NOTICE_EXAMPLES {
            let topic = image.topics.get(at.topic).map_or_else(|| at.topic.to_string(), |topic| topic.name.clone());
            summary.examples.push(format!("{topic}/{} ({offsets})", at.partition));
        }
    }
    kinds.into_values().collect()
}

/// The acknowledged records that were set aside and not dismissed.
pub fn of_set_aside(data: &DataDir, image: &MetadataImage) -> Result<Vec<Notice>, LogError> {
    let mut found = Vec::new();
    for name in names(data, acknowledged_dir(data))? {
        let Some((at, offsets)) = parse(&name) else { continue };
        let (kind, offsets) = match (Losses::of(data, &name)?, kind_of(&name, at, image)) {
            (Some(losses), _) if losses.is_done => (Kind::Salvaged, losses.describe()),
            (Some(_), Kind::AwaitsLeader) => (Kind::Uncompared, describe(&offsets)),
            (_, kind) => (kind, describe(&offsets)),
        };
        found.push(Notice { kind, at, offsets });
    }
    Ok(found)
}

fn kind_of(name: &str, at: TopicPartition, image: &MetadataImage) -> Kind {
    if name.ends_with(PURGED) {
        return Kind::TopicPurged;
    }
    if !name.ends_with(MOVED) && !name.ends_with(DAMAGED) {
        return if Label::of(name) == Label::Uncompared { Kind::Uncompared } else { Kind::Lacking };
    }
    let Some(topic) = image.topics.get(at.topic) else {
        return if image.is_purged(at.topic) { Kind::TopicPurged } else { Kind::TopicUnknown };
    };
    match topic.partition(at.partition) {
        _ if !topic.is_live() && topic.is_restorable() => Kind::TopicDeleted,
        _ if !topic.is_live() => Kind::TopicPurged,
        // The controllers have lost the partition itself.
        None => Kind::Lacking,
        Some(state) if state.leader.is_none() && name.ends_with(DAMAGED) => Kind::Damaged,
        Some(_) => Kind::AwaitsLeader,
    }
}

/// The [last writes](super::last_writes) that were recently lost. It takes the names of the [recent tails](super::recent_tails).
pub fn of_last_writes(data: &DataDir, recent: &[String]) -> Result<Vec<Notice>, LogError> {
    // On a full disk, they may not have reached the kept tails.
    let waiting = LastWrite::list(data)?.into_iter().filter(|write| write.fate == Fate::Lost);
    let recent = recent.iter().filter(|name| name.ends_with(TORN));
    let notice = |(at, offsets)| Notice { kind: Kind::LastWrite, at, offsets: describe(&offsets) };
    Ok(recent
        .filter_map(|name| parse(name))
        .chain(waiting.map(|write| (write.at, write.offsets)))
        .map(notice)
        .collect())
}
