//! Finds the groups whose offsets in a deleted topic are gone at the owner. No cut carries such offsets, so the mirror keeps those that it
//! had, for a restore of the topic.
//!
//! Invariant: a mirror drops them only if its stored cut knows of them from the owner, and the next cut shows that they are gone. Mere
//! absence proves nothing, because a former owner can have offsets that never reached the new one. Nor does a cut from after a recovery,
//! which may have undone the topic's purge.

use bytes::Bytes;
use prost::Message;
use protocol::rpc::pb::cuts::v1::DeletedTopic;
use std::collections::{BTreeMap, BTreeSet};

use crate::limits::DELETED_TOPICS_BYTES_MAX;
use crate::pending::Pending;
use crate::stored::{Head, StoredCut};

/// Tells the head of the next stored cut which groups have offsets in the owner's deleted topics, and which have lost them.
pub(super) fn note(stored: Option<&StoredCut>, reached: &Pending, next: &mut Head) {
    if reached.deleted_topics.is_empty() {
        return;
    }
    let history = reached.head.ties_history;
    let had = stored.filter(|cut| history != 0 && cut.head.ties_history == history).map(groups_by_topic);
    let mut room = DELETED_TOPICS_BYTES_MAX;
    for topic in &reached.deleted_topics {
        let left: BTreeSet<&String> = topic.groups.iter().collect();
        let had = had.as_ref().and_then(|had| had.get(&topic.topic_id)).into_iter().flatten().copied();
        let groups =
            had.filter(|group| !left.contains(group) && reached.source_groups.matches(group)).cloned().collect();
        let dropped = DeletedTopic { topic_id: topic.topic_id.clone(), groups };
        for (list, entry) in [(&mut next.dropped_offsets, &dropped), (&mut next.deleted_topics, topic)] {
            if !entry.groups.is_empty() && entry.encoded_len() <= room {
                room -= entry.encoded_len();
                list.push(entry.clone());
            }
        }
    }
}

/// The groups that are known to have had offsets in each topic at the owner.
fn groups_by_topic(cut: &StoredCut) -> BTreeMap<&Bytes, BTreeSet<&String>> {
    let mut found = BTreeMap::<_, BTreeSet<_>>::new();
    for (group, offsets) in &cut.groups {
        for offset in offsets {
            found.entry(&offset.topic_id).or_default().insert(group);
        }
    }
    for topic in cut.head.deleted_topics.iter().chain(&cut.head.dropped_offsets) {
        found.entry(&topic.topic_id).or_default().extend(&topic.groups);
    }
    found
}
