//! The requests for a cut from Kafka, and the cut that their answers make. Pure.
//!
//! A cut covers every partition of the layout or does not come about, and no group's offset in it is beyond the end of its partition.
//! Every error is the reason for the lack of a cut, in words for an operator.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::layout::Layout;
use crate::errors::{code_name, quoted};
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::metadata::links::Terms;
use protocol::rpc::convert::uuid_bytes;
use protocol::rpc::pb::cuts::v1::{CommittedOffset, Cut, GroupOffsets, PartitionEnd, TopicEnds};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// An offset that ListOffsets can tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mark {
    Start,
    LastStable,
    HighWatermark,
    /// The end of the leader's log, with records that are not replicated yet.
    LogEnd,
}

/// One request for each leader.
pub(super) fn list_offsets(layout: &Layout, mark: Mark) -> Result<Vec<(i32, ListOffsetsRequest)>, String> {
    // Kafka's numbers. It tells the log end to the replica id for debugging, -2.
    let (replica_id, isolation_level, timestamp) = match mark {
        Mark::Start => (-1, 0, -2),
        Mark::LastStable => (-1, 1, -1),
        Mark::HighWatermark => (-1, 0, -1),
        Mark::LogEnd => (-2, 0, -1),
    };
    let mut by_leader: BTreeMap<i32, BTreeMap<&str, Vec<ListOffsetsPartition>>> = BTreeMap::new();
    for topic in layout.topics.values() {
        for (partition_index, leader) in (0..).zip(&topic.leaders) {
            if leader.broker < 0 {
                return Err(format!("{}/{partition_index} has no leader in Kafka", quoted(&topic.name)));
            }
            let partition = ListOffsetsPartition { partition_index, current_leader_epoch: leader.epoch, timestamp };
            by_leader.entry(leader.broker).or_default().entry(&topic.name).or_default().push(partition);
        }
    }
    let requests = by_leader.into_iter().map(|(broker, topics)| {
        let topics =
            topics.into_iter().map(|(name, partitions)| ListOffsetsTopic { name: name.to_owned(), partitions });
        (broker, ListOffsetsRequest { replica_id, isolation_level, topics: topics.collect(), ..Default::default() })
    });
    Ok(requests.collect())
}

/// One mark of every partition of a layout, by topic and partition.
pub(super) type Marks = BTreeMap<Uuid, Vec<u64>>;

pub(super) fn marks(layout: &Layout, answers: &[(i32, ListOffsetsResponse)]) -> Result<Marks, String> {
    let mut told = BTreeMap::new();
    for topic in answers.iter().flat_map(|(_, answer)| &answer.topics) {
        told.extend(
            topic.partitions.iter().map(|partition| ((topic.name.as_str(), partition.partition_index), partition)),
        );
    }
    let mut marks = Marks::new();
    for (id, topic) in &layout.topics {
        let offset = |index: i32| {
            let why = match told.get(&(topic.name.as_str(), index)) {
                Some(told) if told.error_code != KafkaError::None.code() => code_name(told.error_code),
                Some(told) if told.offset >= 0 => return Ok(told.offset.unsigned_abs()),
                _ => "the answer lacks it".to_owned(),
            };
            Err(format!("Kafka does not tell the offsets of {}/{index}: {why}", quoted(&topic.name)))
        };
        marks.insert(*id, (0..).take(topic.leaders.len()).map(offset).collect::<Result<_, _>>()?);
    }
    Ok(marks)
}

pub(super) fn list_transactions(layout: &Layout, terms: &Terms) -> Vec<(i32, ListTransactionsRequest)> {
    let state_filters = ["Ongoing", "PrepareCommit", "PrepareAbort"].map(str::to_owned).to_vec();
    let request = ListTransactionsRequest { state_filters, ..Default::default() };
    let brokers = layout.brokers.keys().filter(|_| !terms.transactional_ids.0.is_empty());
    brokers.map(|broker| (*broker, request.clone())).collect()
}

/// Fails if a coordinator cannot list its transactions yet. It may have commits to finish that no partition shows. Other errors pass,
/// because services that only imitate Kafka may never list any.
pub(super) fn check_transactions(answers: &[(i32, ListTransactionsResponse)]) -> Result<(), String> {
    let unready = [KafkaError::CoordinatorLoadInProgress.code(), KafkaError::CoordinatorNotAvailable.code()];
    let Some((broker, answer)) = answers.iter().find(|(_, answer)| unready.contains(&answer.error_code)) else {
        return Ok(());
    };
    Err(format!("Kafka's broker {broker} does not list its transactions: {}", code_name(answer.error_code)))
}

/// What Kafka has answered, in the order in which it was asked.
#[derive(Debug, Default)]
pub(super) struct Answers {
    pub(super) offsets: Vec<(i32, OffsetFetchResponse)>,
    pub(super) starts: Marks,
    pub(super) high_watermarks: Marks,
    pub(super) last_stable: Marks,
    /// Empty if they are not known.
    pub(super) log_ends: Marks,
    pub(super) transactions: Vec<(i32, ListTransactionsResponse)>,
    /// Metadata about the layout's topics, by id.
    pub(super) topics: MetadataResponse,
}

impl Answers {
    pub(super) fn cut(&self, id: u64, layout: &Layout, terms: &Terms) -> Result<Cut, String> {
        self.check_topics(layout)?;
        let (mut topics, mut has_open) = (Vec::new(), false);
        for (id, topic) in &layout.topics {
            let mut partitions = Vec::new();
            for (partition, leader) in (0_u32..).zip(&topic.leaders) {
                let at = |marks: &Marks| marks.get(id).and_then(|offsets| offsets.get(partition as usize)).copied();
                let high_watermark = at(&self.high_watermarks).ok_or("a high watermark is missing")?;
                // It was read later, so it is lower only if a transaction is open below the high watermark.
                let is_stable = at(&self.last_stable).is_some_and(|offset| offset >= high_watermark);
                has_open |= !is_stable;
                partitions.push(PartitionEnd {
                    partition,
                    high_watermark,
                    last_epoch: None,
                    log_start: at(&self.starts).unwrap_or(0).min(high_watermark),
                    leader_epoch: leader.epoch_or_zero(),
                    is_settled: is_stable && at(&self.log_ends).is_none_or(|end| end == high_watermark),
                    plain_from: None,
                    forgotten: None,
                    compacted_to: 0,
                });
            }
            topics.push(TopicEnds { topic_id: uuid_bytes(*id), partitions });
        }
        let listed = self.transactions.iter().flat_map(|(_, answer)| &answer.transaction_states);
        let open: BTreeSet<&str> =
            listed.map(|it| it.transactional_id.as_str()).filter(|id| terms.transactional_ids.matches(id)).collect();
        let open_transactions = (open.len() as u64).max(u64::from(has_open));
        Ok(Cut {
            id,
            is_atomic: false,
            is_ordered: true,
            topics,
            groups: self.groups(layout, terms)?,
            open_transactions,
            ..Default::default()
        })
    }

    /// Offsets are asked for by name. They belong to the layout's ids only if those still exist afterwards.
    fn check_topics(&self, layout: &Layout) -> Result<(), String> {
        let found = self.topics.topics.iter().filter(|topic| topic.error_code == KafkaError::None.code());
        let partitions: BTreeMap<Uuid, usize> = found.map(|topic| (topic.topic_id, topic.partitions.len())).collect();
        match layout.topics.iter().find(|(id, topic)| partitions.get(*id) != Some(&topic.leaders.len())) {
            Some((_, topic)) => Err(format!("topic {} was changed or deleted during the cut", quoted(&topic.name))),
            None => Ok(()),
        }
    }

    fn groups(&self, layout: &Layout, terms: &Terms) -> Result<Vec<GroupOffsets>, String> {
        let ids: BTreeMap<&str, Uuid> = layout.topics.iter().map(|(id, topic)| (topic.name.as_str(), *id)).collect();
        let mut groups = BTreeMap::new();
        for group in self.offsets.iter().flat_map(|(_, answer)| &answer.groups) {
            if group.error_code == KafkaError::GroupIdNotFound.code() || !terms.groups.matches(&group.group_id) {
                continue;
            }
            group_error(&group.group_id, group.error_code)?;
            let mut offsets = BTreeMap::new();
            for topic in &group.topics {
                let Some(id) = ids.get(topic.name.as_str()) else { continue };
                for committed in &topic.partitions {
                    group_error(&group.group_id, committed.error_code)?;
                    offsets.extend(self.offset(*id, committed).map(|offset| ((*id, offset.partition), offset)));
                }
            }
            if !offsets.is_empty() {
                groups.insert(group.group_id.clone(), offsets);
            }
        }
        Ok(groups
            .into_iter()
            .map(|(group, offsets)| GroupOffsets {
                group,
                offsets: offsets.into_values().collect(),
                ..GroupOffsets::default()
            })
            .collect())
    }

    /// None if the group has no offset there, or the cut has no such partition.
    fn offset(&self, topic: Uuid, committed: &OffsetFetchResponsePartitions) -> Option<CommittedOffset> {
        let partition = u32::try_from(committed.partition_index).ok()?;
        let end = i64::try_from(*self.high_watermarks.get(&topic)?.get(partition as usize)?).ok()?;
        (committed.committed_offset >= 0).then(|| CommittedOffset {
            topic_id: uuid_bytes(topic),
            partition,
            // Kafka lets a group commit any number.
            offset: committed.committed_offset.min(end),
            leader_epoch: if committed.committed_offset > end { -1 } else { committed.committed_leader_epoch.max(-1) },
            metadata: committed.metadata.clone().unwrap_or_default(),
        })
    }
}

fn group_error(group: &str, code: i16) -> Result<(), String> {
    Err(match KafkaError::from_code(code) {
        Some(KafkaError::None) => return Ok(()),
        Some(KafkaError::GroupAuthorizationFailed) => {
            format!(
                "the link's login may not read the offsets of group {}; allow it Describe on the group",
                quoted(group)
            )
        }
        Some(KafkaError::UnstableOffsetCommit) => format!("group {} has offsets in an open transaction", quoted(group)),
        _ => format!("Kafka does not tell the offsets of group {}: {}", quoted(group), code_name(code)),
    })
}
