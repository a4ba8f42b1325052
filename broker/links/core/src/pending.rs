//! Cuts that a mirror has received and not reached yet, and the rule by which a partition has reached one.
//!
//! Invariant: the queue is bounded, and its oldest cut is only dropped for a newer one that is stored, or when the source may have
//! lost records. So the mirror reaches a cut however large its lag is.

use bytes::Bytes;
use prost::Message;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{TopicId, TopicPartition};
use protocol::limits::GROUP_ID_BYTES_MAX;
use protocol::metadata::links::{Patterns, Terms};
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::cuts::v1::{
    self as wire, CommittedOffset, Cut, DeletedTopic, MemberRecord, PartitionEnd, TopicEnds,
};
use protocol::rpc::pb::links::v1::{CopyState, PatternList};
use protocol::ties::Ties;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Display;
use std::sync::Arc;

use crate::catalog::findings::shown;
use crate::context::shortened;
use crate::effects::Now;
use crate::limits::{
    DELETED_TOPICS_BYTES_MAX, FINDINGS_LISTED_MAX, OFFSET_METADATA_BYTES_MAX, PENDING_CUTS_MAX,
    TRANSACTIONAL_ID_BYTES_MAX,
};
use crate::split_offsets;
use crate::stored::Head;
use crate::survey::Log;

/// A cut whose fields have been checked.
#[derive(Debug, Clone)]
pub(crate) struct Pending {
    pub(crate) head: Head,
    /// When it was asked for. It has everything that was committed by then.
    pub(crate) asked: Now,
    /// By partition.
    pub(crate) topics: BTreeMap<TopicId, Vec<PartitionEnd>>,
    pub(crate) groups: BTreeMap<String, Vec<CommittedOffset>>,
    /// By group. Their coordinators check them.
    pub(crate) members: BTreeMap<String, Vec<MemberRecord>>,
    pub(crate) transactional_ids: BTreeMap<String, Bytes>,
    pub(crate) open_transactions: u64,
    /// Topics that were deleted in either cluster at about its time.
    pub(crate) deleted: BTreeSet<TopicId>,
    /// Groups that Kafka has stopped listing, and that the link's login may not describe.
    pub(crate) denied_groups: BTreeSet<String>,
    /// The patterns by which the source chose its groups.
    pub(crate) source_groups: Patterns,
    /// The turn and the revision of the terms that the owner enforced, if they were the mirror's.
    pub(crate) enforced: Option<(u64, u64)>,
    /// Why it lacks some topics or its groups. None: it is whole.
    pub(crate) why_partial: Option<String>,
    /// Topics of the source that are missing from `topics`, because they have no exact ends.
    pub(crate) lacking: BTreeSet<TopicId>,
    /// Some offsets are missing, or a commit with offsets lacks a marker.
    pub(crate) lacks_groups: bool,
    /// A transaction coordinator has taken no part, so the cut may tear transactions, and lacks some ties.
    pub(crate) lacks_hold: bool,
    /// Only if the mirror has offered to take a partial cut.
    pub(crate) ties: Option<SourceTies>,
}

#[derive(Debug, Clone)]
pub(crate) struct SourceTies {
    pub(crate) topics: Ties,
    /// Stands for all groups.
    pub(crate) offsets_topic: Option<TopicId>,
    /// Older commits may be missing.
    pub(crate) span_ms: u64,
}

fn topic_ids(ids: &[Bytes]) -> Result<BTreeSet<TopicId>, ApiError> {
    ids.iter().map(|id| topic_id(id)).collect()
}

fn read_ties(ties: &wire::Ties) -> Result<SourceTies, ApiError> {
    let mut topics = Ties::default();
    for set in &ties.sets {
        topics.add(topic_ids(&set.topic_ids)?);
    }
    let offsets_topic = (!ties.offsets_topic.is_empty()).then(|| topic_id(&ties.offsets_topic)).transpose()?;
    Ok(SourceTies { topics, offsets_topic, span_ms: ties.span_ms })
}

fn invalid(field: &str, value: impl Display, limit: impl Display) -> ApiError {
    ApiError::bad(ErrorCode::InvalidRequest, field, value, limit)
}

fn check_length(field: &str, length: usize, max: usize) -> Result<(), ApiError> {
    if length <= max { Ok(()) } else { Err(invalid(field, format!("{length} bytes"), format!("at most {max} bytes"))) }
}

/// The deleted topics that a stored cut has room for. None is shortened, because a group that is missing loses its offsets.
fn read_deleted_topics(topics: Vec<DeletedTopic>, ours: &Patterns) -> Result<Vec<DeletedTopic>, ApiError> {
    let (mut fitting, mut room) = (Vec::new(), DELETED_TOPICS_BYTES_MAX);
    for mut topic in topics {
        topic_id(&topic.topic_id)?;
        topic.groups.retain(|group| ours.matches(group));
        topic.groups.iter().try_for_each(|group| check_length("group", group.len(), GROUP_ID_BYTES_MAX))?;
        if let Some(left) = room.checked_sub(topic.encoded_len()) {
            room = left;
            fitting.push(topic);
        }
    }
    Ok(fitting)
}

/// Reads the ends of a cut. Every topic must have each of its partitions once.
pub(crate) fn ends(list: Vec<TopicEnds>) -> Result<BTreeMap<TopicId, Vec<PartitionEnd>>, ApiError> {
    let mut topics: BTreeMap<TopicId, Vec<PartitionEnd>> = BTreeMap::new();
    for topic in list.into_iter().filter(|topic| !topic.partitions.is_empty()) {
        topics.entry(topic_id(&topic.topic_id)?).or_default().extend(topic.partitions);
    }
    for (topic, ends) in &mut topics {
        ends.sort_by_key(|end| end.partition);
        for (number, end) in (0..).zip(ends.iter()) {
            if end.partition != number {
                return Err(invalid("partition", format!("{} in topic {topic}", end.partition), number));
            }
            if i64::try_from(end.high_watermark).is_err() {
                return Err(invalid("high_watermark", end.high_watermark, format!("at most {}", i64::MAX)));
            }
        }
    }
    Ok(topics)
}

impl Pending {
    /// Reads a cut that was taken under the terms `theirs`. Groups and transactional ids that `ours` do not select are left out.
    pub(crate) fn new(mut cut: Cut, asked: Now, ours: &Terms, theirs: &Terms) -> Result<Self, ApiError> {
        if cut.id == 0 {
            return Err(invalid("id", 0, "any other number"));
        }
        let lacking = match &cut.inexact {
            Some(inexact) if inexact.everything && !cut.lacks_only_hold => {
                return Err(ApiError::new(ErrorCode::LeaderNotAvailable, shortened(&inexact.reason)));
            }
            Some(inexact) => topic_ids(&inexact.topic_ids)?,
            None => BTreeSet::new(),
        };
        cut.topics.retain(|topic| !topic_id(&topic.topic_id).is_ok_and(|id| lacking.contains(&id)));
        let mut groups: BTreeMap<String, Vec<CommittedOffset>> = BTreeMap::new();
        let mut members = BTreeMap::new();
        for group in cut.groups.into_iter().filter(|group| ours.groups.matches(&group.group)) {
            check_length("group", group.group.len(), GROUP_ID_BYTES_MAX)?;
            for offset in &group.offsets {
                topic_id(&offset.topic_id)?;
                check_length("metadata", offset.metadata.len(), OFFSET_METADATA_BYTES_MAX)?;
            }
            if !group.members.is_empty() {
                members.insert(group.group.clone(), group.members);
            }
            groups.entry(group.group).or_default().extend(group.offsets);
        }
        groups.retain(|group, offsets| !offsets.is_empty() || members.contains_key(group));
        groups.values_mut().for_each(|offsets| sort(offsets));
        let mut transactional_ids = BTreeMap::new();
        for id in cut.transactional_ids.into_iter().filter(|id| ours.transactional_ids.matches(&id.id)) {
            check_length("transactional_id", id.id.len() + id.record_value.len(), TRANSACTIONAL_ID_BYTES_MAX)?;
            transactional_ids.insert(id.id, id.record_value);
        }
        let unmarked: BTreeSet<_> = cut.unmarked_topics.iter().filter(|name| ours.selects_topic(name)).collect();
        let head = Head {
            id: cut.id,
            is_atomic: cut.is_atomic,
            is_ordered: cut.is_ordered,
            ties_history: cut.ties_history,
            unmarked_topics: unmarked.into_iter().take(FINDINGS_LISTED_MAX).map(|name| shown(name)).collect(),
            split_offsets: cut.split_offsets.as_ref().map(split_offsets::bounded),
            asked_wall: asked.wall,
            topics: theirs.topics.0.clone(),
            excluded_topics: theirs.excluded_topics.0.clone(),
            groups: Some(PatternList { patterns: ours.groups.intersection(&theirs.groups).0 }),
            deleted_topics: read_deleted_topics(cut.deleted_topics, &ours.groups)?,
            ..Head::default()
        };
        let (topics, open_transactions) = (ends(cut.topics)?, cut.open_transactions);
        Ok(Self {
            head,
            asked,
            topics,
            groups,
            members,
            transactional_ids,
            open_transactions,
            deleted: BTreeSet::new(),
            denied_groups: BTreeSet::new(),
            source_groups: theirs.groups.clone(),
            enforced: None,
            lacks_groups: cut.inexact.as_ref().is_some_and(|inexact| inexact.groups),
            why_partial: cut.inexact.map(|inexact| shortened(&inexact.reason)),
            lacking,
            lacks_hold: cut.lacks_only_hold,
            ties: cut.ties.as_ref().map(read_ties).transpose()?,
        })
    }

    /// Whether the source has this topic in the link.
    pub(crate) fn names(&self, topic: &TopicId) -> bool {
        self.topics.contains_key(topic) || self.lacking.contains(topic)
    }

    pub(crate) fn end(&self, at: TopicPartition) -> Option<&PartitionEnd> {
        self.topics.get(&at.topic)?.get(at.partition as usize)
    }

    /// Its partitions.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (TopicPartition, &PartitionEnd)> {
        self.topics.iter().flat_map(|(topic, ends)| {
            ends.iter().map(move |end| (TopicPartition { topic: *topic, partition: end.partition }, end))
        })
    }
}

/// Gives offsets one order, so that equal ones are stored and imported only once.
pub(crate) fn sort(offsets: &mut [CommittedOffset]) {
    offsets.sort_by(|one, other| (&one.topic_id, one.partition).cmp(&(&other.topic_id, other.partition)));
}

/// Whether a log has exactly the records that the source had up to `end`, committed.
///
/// `same_until`: up to this leader epoch, the source is known to have lost no committed record since the cut.
pub(crate) fn has_reached(log: &Log, end: &PartitionEnd, same_until: u32) -> bool {
    // An epoch and an offset name one batch in both clusters, and with it all before.
    let has_same_epoch = end.last_epoch.is_some() && log.end.last_epoch == end.last_epoch;
    match log.state {
        _ if log.end.high_watermark < end.high_watermark => false,
        CopyState::Diverged => false,
        _ if log.end.high_watermark == end.high_watermark && (has_same_epoch || end.high_watermark == 0) => true,
        // An earlier leader may have had other records than that of the cut, and so may a later one after an unclean election.
        CopyState::Agrees => {
            let is_of_this_history = |epoch: u32| (end.leader_epoch..=same_until).contains(&epoch);
            has_same_epoch || log.copy.peer_leader_epoch.is_some_and(is_of_this_history)
        }
        _ => false,
    }
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// Oldest first.
    cuts: VecDeque<Arc<Pending>>,
    /// It stays when it has been stored.
    newest: Option<Arc<Pending>>,
    history: u64,
}

impl Queue {
    pub(crate) fn newest(&self) -> Option<&Pending> {
        self.newest.as_deref()
    }

    /// The newest cut, for use while the queue changes.
    pub(crate) fn share_newest(&self) -> Option<Arc<Pending>> {
        self.newest.clone()
    }

    /// Newest first.
    pub(crate) fn cuts(&self) -> impl Iterator<Item = &Arc<Pending>> {
        self.cuts.iter().rev()
    }

    /// Adds a cut. Returns false if the source may have lost records since the one before, which voids all earlier cuts.
    pub(crate) fn push(&mut self, cut: Pending, history: u64) -> bool {
        // Kafka does not tell of unclean elections, but an end that has gone back does.
        let has_shrunk = |old: &Arc<Pending>| {
            old.iter().any(|(at, end)| cut.end(at).is_some_and(|new| new.high_watermark < end.high_watermark))
        };
        let continues = history == self.history && !self.newest.as_ref().is_some_and(has_shrunk);
        if !continues {
            self.cuts.clear();
        }
        let cut = Arc::new(cut);
        (self.history, self.newest) = (history, Some(cut.clone()));
        self.cuts.push_back(cut);
        if self.cuts.len() > PENDING_CUTS_MAX {
            // The one that leaves the smallest gap, so that the rest spread evenly over the lag.
            let gap = |index: &usize| self.cuts[index + 1].asked.mono.saturating_sub(self.cuts[index - 1].asked.mono);
            if let Some(index) = (1..self.cuts.len() - 1).min_by_key(gap) {
                self.cuts.remove(index);
            }
        }
        assert!(self.cuts.len() <= PENDING_CUTS_MAX, "the queue of cuts is bounded");
        continues
    }

    /// Drops a cut that has been stored, and those before it.
    pub(crate) fn drop_through(&mut self, stored: &Arc<Pending>) {
        if let Some(index) = self.cuts.iter().position(|cut| Arc::ptr_eq(cut, stored)) {
            self.cuts.drain(..=index);
        }
    }
}
