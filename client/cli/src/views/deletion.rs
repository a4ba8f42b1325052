//! The view of what a change of configs deletes, added up from the answers of the partitions' leaders.

use client_core::admin::wire;
use client_core::admin::wire_diagnosis::PreviewDeletionResponse;
use client_core::{Admin, Error};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// Keys whose change can delete something. Brokers decide whether it does.
const KEYS: [&str; 9] = [
    "retention.ms",
    "retention.bytes",
    "segment.ms",
    "cleanup.policy",
    "min.compaction.lag.ms",
    "max.compaction.lag.ms",
    "delete.retention.ms",
    "delete.grace.ms",
    "offsets.retention.minutes",
];

/// Stands for the names of topics that the user may not describe.
const HIDDEN: &str = "(topics that you may not see)";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Deletion {
    /// Topics that lose records, the one that loses most bytes first.
    pub topics: Vec<TopicLoss>,
    /// Deleted topics that can no longer be restored.
    pub purged_topics: BTreeSet<String>,
    /// Whether the committed offsets of empty groups are kept for a shorter time.
    pub expires_offsets: bool,
    /// What is missing from this estimate, and why.
    pub unknown: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct TopicLoss {
    pub topic: String,
    /// Records beyond the new retention limits, counted by offsets.
    pub records: u64,
    /// Their size in one replica.
    pub bytes: u64,
    /// Those of `records` that stay until their segment is closed.
    pub open_records: u64,
    /// Records among which compaction will look for obsolete ones.
    pub compacted_records: u64,
}

impl Deletion {
    /// `answers`: one for each broker.
    pub fn new(answers: &[Result<PreviewDeletionResponse, Error>]) -> Self {
        let (mut view, mut topics) = (Self::default(), BTreeMap::<String, TopicLoss>::new());
        let shown = |name: &String| if name.is_empty() { HIDDEN.to_owned() } else { name.clone() };
        let (mut concerned, mut measured) = (None, 0);
        for answer in answers.iter().flatten() {
            concerned = concerned.max(Some(answer.partitions));
            view.purged_topics.extend(answer.purged_topics.iter().map(shown));
            view.expires_offsets |= answer.expires_offsets;
            for part in &answer.topics {
                measured += part.partitions;
                let sum = topics.entry(shown(&part.topic)).or_default();
                sum.records += part.records;
                sum.bytes += part.bytes;
                sum.open_records += part.open_records;
                sum.compacted_records += part.compacted_records;
            }
        }
        let losing = topics.into_iter().filter(|(_, sum)| sum.records + sum.compacted_records > 0);
        view.topics = losing.map(|(topic, sum)| TopicLoss { topic, ..sum }).collect();
        view.topics.sort_by_key(|loss| std::cmp::Reverse(loss.bytes));
        let error = answers.iter().find_map(|answer| answer.as_ref().err()).map(ToString::to_string);
        view.unknown = match concerned {
            None => {
                Some(format!("no broker could measure it: {}", error.unwrap_or_else(|| "none is active".to_owned())))
            }
            Some(concerned) if measured < concerned => {
                let why = error.unwrap_or_else(|| "no leader answered in time".to_owned());
                Some(format!("{} of {concerned} partitions could not be measured: {why}", concerned - measured))
            }
            Some(_) => None,
        };
        view
    }

    /// None if the change deletes nothing now. `batch_no`: the metadata to which the change applies.
    pub async fn gather(admin: &Admin, change: wire::AlterConfigsRequest, batch_no: u64) -> Option<Self> {
        let has_records =
            [wire::ResourceKind::ResourceCluster, wire::ResourceKind::ResourceTopic].contains(&change.kind());
        let may_delete =
            change.set.iter().map(|entry| &entry.key).chain(&change.unset).any(|key| KEYS.contains(&key.as_str()));
        if !has_records || !may_delete {
            return None;
        }
        let answers = admin.preview_deletion(change, batch_no).await.unwrap_or_else(|error| vec![Err(error)]);
        Some(Self::new(&answers)).filter(|view| *view != Self::default())
    }
}
