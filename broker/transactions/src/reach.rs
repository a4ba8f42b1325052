//! The groups and topics by which a transaction belongs to links, whatever its transactional id is.
//!
//! Kafka's state names only the partitions of `__consumer_offsets`, and forgets all partitions once the markers are written. But a
//! switchover has to wait for the offsets of its groups, and `--max-lag` also limits when a commit may be acknowledged.
//!
//! Invariant: a group takes a transaction's offsets only after it is stored here. Its coordinator names it when it asks to confirm the
//! transaction, in an entry without partitions that older releases ignore, like those of [`crate::topic_ids`].

use crate::limits::TOPIC_BYTES;
use crate::lineage::{Lineage, LinkTurn};
use crate::links::{Links, Permits};
use crate::transaction::TransactionMetadata;
use kafka::messages::AddPartitionsToTxnTopic;
use protocol::ids::TopicId;
use protocol::metadata::links::{Link, LinkState, Permit, Writing};
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::permits::LinkPermit;
use std::collections::BTreeSet;

/// No topic's name begins so, and what follows the first colon is never a topic id.
const GROUP_PREFIX: &str = ":group:";

/// What is stored are all groups while the transaction is open, and after a commit the groups and topics that have a bound.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reach {
    pub groups: BTreeSet<String>,
    pub topics: BTreeSet<TopicId>,
}

impl Reach {
    pub(crate) fn bytes(&self) -> usize {
        self.groups.iter().map(|group| TOPIC_BYTES + group.len()).sum::<usize>() + TOPIC_BYTES * self.topics.len()
    }
}

/// The entry that names a group in AddPartitionsToTxn.
pub fn group_entry(group: &str) -> AddPartitionsToTxnTopic {
    AddPartitionsToTxnTopic { name: format!("{GROUP_PREFIX}{group}"), partitions: Vec::new() }
}

/// The groups that a request names. They count only beside a partition of `__consumer_offsets`, which no client may add.
pub(crate) fn groups_in(topics: &[AddPartitionsToTxnTopic]) -> impl Iterator<Item = &str> {
    let has_offsets = topics.iter().any(|topic| topic.name == OFFSETS_TOPIC && !topic.partitions.is_empty());
    topics.iter().filter(move |_| has_offsets).filter_map(|topic| topic.name.strip_prefix(GROUP_PREFIX))
}

/// Whether the mirror of a link with a bound may have failed over without a commit that was decided here. A switchover takes it along.
fn is_past_bound(link: &Link, permit: Option<Permit>, now: u64) -> bool {
    link.terms.max_lag_ms.is_some()
        && match link.state {
            LinkState::Mirroring | LinkState::TakingOver | LinkState::Stopping => false,
            LinkState::Closed => !Link { state: LinkState::Draining, ..link.clone() }.writing(permit, now).is_allowed(),
            _ => !link.writing(permit, now).is_allowed(),
        }
}

impl Links {
    /// That of the open transaction, or else of the last commit.
    pub(crate) fn reach_of(&self, metadata: &TransactionMetadata) -> Reach {
        let mut reach = metadata.reach.clone();
        reach.topics.extend(metadata.partitions.names(&self.topics).filter_map(|name| self.topic_id(name)));
        reach
    }

    pub(crate) fn reach_of_request(&self, topics: &[AddPartitionsToTxnTopic]) -> Reach {
        let ids = topics.iter().filter_map(|topic| self.topic_id(&topic.name));
        Reach { groups: groups_in(topics).map(str::to_owned).collect(), topics: ids.collect() }
    }

    /// What is remembered of a commit that has its markers.
    pub(crate) fn bounded_reach_of(&self, metadata: &TransactionMetadata) -> Reach {
        let (mut reach, has_bound) = (self.reach_of(metadata), |link: &Link| link.terms.max_lag_ms.is_some());
        reach.groups.retain(|group| self.all.of_group(group).is_some_and(has_bound));
        reach.topics.retain(|topic| self.all.of_topic(*topic).is_some_and(has_bound));
        reach
    }

    /// The links of a transaction that is committed now, apart from that of its id, which carries the id along or forgets it.
    pub(crate) fn turns_of(&self, id: &str, metadata: &TransactionMetadata) -> Vec<LinkTurn> {
        let own = self.all.of_transactional_id(id).map(|link| link.id);
        let others = self.of_transaction(id, &self.reach_of(metadata)).into_iter().filter(|link| Some(link.id) != own);
        others.map(|link| LinkTurn { link: link.id, turn: link.turn }).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// What a switchover carries of an id's lineage. If the id has joined a link of its last commit, that link now hands the commit over.
    pub(crate) fn carried(&self, id: &str, lineage: Lineage) -> Lineage {
        let own = self.all.of_transactional_id(id).map(|link| LinkTurn { link: link.id, turn: link.turn });
        let mut carried = lineage.imported();
        carried.turns.retain(|then| Some(*then) != own);
        carried
    }

    /// Whether one of a commit's links may have had another owner since. That one may lack the commit.
    pub(crate) fn has_switched_since(&self, turns: &[LinkTurn]) -> bool {
        turns.iter().any(|then| self.all.get(then.link).is_none_or(|now| now.turn != then.turn || !now.state.owns()))
    }

    fn topic_id(&self, name: &str) -> Option<TopicId> {
        self.topics.by_name(name).map(|topic| topic.id)
    }

    /// The links of a transaction. A link may come more than once.
    pub(crate) fn of_transaction(&self, id: &str, reach: &Reach) -> Vec<&Link> {
        let reached = self.reached(reach, &Permits::new()).into_iter().map(|(link, _)| link);
        self.all.of_transactional_id(id).into_iter().chain(reached).collect()
    }

    /// The link of each group and topic, with the permit that counts for it.
    fn reached(&self, reach: &Reach, permits: &Permits) -> Vec<(&Link, Option<Permit>)> {
        let of_groups = reach.groups.iter().filter_map(|group| self.all.of_group(group));
        let of_topics = reach.topics.iter().filter_map(|topic| {
            let link = self.all.of_topic(*topic)?;
            Some((link, permits.get(&link.id).map(|all| all.of_topic(*topic))))
        });
        of_groups.map(|link| (link, permits.get(&link.id).map(|all| all.whole))).chain(of_topics).collect()
    }

    /// The first link that does not let this broker decide a commit at `now`, by its boot-time clock.
    pub fn refusing(&self, id: &str, reach: &Reach, permits: &Permits, now: u64) -> Option<(&Link, Writing)> {
        let of_id = self.all.of_transactional_id(id).map(|link| (link, permits.get(&link.id).map(LinkPermit::newest)));
        let all = of_id.into_iter().chain(self.reached(reach, permits));
        all.map(|(link, permit)| (link, link.writing(permit, now))).find(|(_, writing)| !writing.is_allowed())
    }

    /// Whether a commit that is decided may be acknowledged. Without a reach: whether any commit of this id may.
    pub fn may_acknowledge(&self, id: &str, reach: Option<&Reach>, permits: &Permits, now: u64) -> bool {
        let links = match reach {
            Some(reach) => self.reached(reach, permits),
            None => self.all.iter().map(|link| (link, permits.get(&link.id).map(|all| all.whole))).collect(),
        };
        self.refusing(id, &Reach::default(), permits, now).is_none()
            && !links.into_iter().any(|(link, permit)| is_past_bound(link, permit, now))
    }
}
