//! Cluster links in the image: the links, the topics that belong to them, and the partitions that hold batches of another cluster.
//!
//! Both clusters have a [`Link`] with the same id. Each decides from its own image alone whether a partition takes writes, so nothing
//! here depends on reaching the other one.

mod awaited;
mod fold;
mod legality;
mod restores;
mod rights;
mod snapshot;
#[cfg(test)]
mod tests;

pub use awaited::AwaitedCoordinators;
pub use rights::{LinkAccess, WiderRights, is_exempt};
pub use snapshot::{ForeignLogRestored, SpentEpochsRestored};

use super::features::Feature;
use super::image::MetadataImage;
use super::topics::Topic;
use crate::ids::{LeaderEpoch, LinkId, Millis, TopicId, TopicPartition};
use crate::limits::{LINK_EPOCH_GAP, LINKED_EPOCH_MAX};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use std::sync::Arc;

/// Names and prefixes. A pattern that ends in `*` matches every name that begins with the rest, and any other matches only itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Patterns(pub Vec<String>);

impl Patterns {
    pub fn matches(&self, name: &str) -> bool {
        self.0.iter().any(|pattern| matches(pattern, name))
    }

    /// Whether they match every name that begins with `prefix`.
    pub fn match_all_with(&self, prefix: &str) -> bool {
        self.0.iter().filter_map(|pattern| pattern.strip_suffix('*')).any(|own| prefix.starts_with(own))
    }

    /// Whether they match some name that begins with `prefix`.
    pub fn match_some_with(&self, prefix: &str) -> bool {
        self.match_all_with(prefix) || self.0.iter().any(|pattern| stem(pattern).starts_with(prefix))
    }

    /// Whether they match every name that this pattern matches.
    pub fn cover(&self, pattern: &str) -> bool {
        pattern.strip_suffix('*').map_or_else(|| self.matches(pattern), |prefix| self.match_all_with(prefix))
    }

    /// The patterns of the names that both lists match.
    pub fn intersection(&self, other: &Self) -> Self {
        let ours = self.0.iter().filter(|pattern| other.cover(pattern));
        let theirs = other.0.iter().filter(|pattern| self.cover(pattern) && !self.0.contains(pattern));
        Self(ours.chain(theirs).cloned().collect())
    }

    /// Two patterns, one of each list, that match a common name.
    pub fn overlap<'a>(&'a self, other: &'a Self) -> Option<(&'a str, &'a str)> {
        self.overlaps(other).next()
    }

    fn overlaps<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let pairs = self.0.iter().flat_map(|ours| other.0.iter().map(move |theirs| (ours.as_str(), theirs.as_str())));
        pairs.filter(|(ours, theirs)| matches(ours, stem(theirs)) || matches(theirs, stem(ours)))
    }
}

fn stem(pattern: &str) -> &str {
    pattern.strip_suffix('*').unwrap_or(pattern)
}

fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
}

/// What an operator decides about a link. Either cluster can change it, and the higher revision wins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Terms {
    pub revision: u64,
    pub topics: Patterns,
    /// Topics that are left out although they match.
    pub excluded_topics: Patterns,
    pub groups: Patterns,
    pub transactional_ids: Patterns,
    /// User names, without `User:`.
    pub users: Patterns,
    /// The owner takes writes only for this long after the last cut that the mirror has confirmed.
    pub max_lag_ms: Option<Millis>,
    /// Bytes per second, for all brokers of the mirror together.
    pub throttle: Option<u64>,
    /// Whether the mirror sends all clients of the link to the owner, readers included.
    pub redirects: bool,
    /// Whether the mirror has stopped copying.
    pub is_paused: bool,
}

impl Terms {
    /// Whether a topic with this name belongs to the link. The cluster's own topics never do.
    pub fn selects_topic(&self, name: &str) -> bool {
        self.topics.matches(name) && !self.excluded_topics.matches(name) && !super::names::is_of_a_cluster(name)
    }

    /// What keeps two links from existing in one cluster: the name of a list, and a pattern of each link that match a common name.
    pub fn overlap<'a>(&'a self, other: &'a Self) -> Option<(&'static str, &'a str, &'a str)> {
        // Of two patterns that overlap, one matches all names of the other. So it is enough to exclude either.
        let is_excluded = |pattern: &str| self.excluded_topics.cover(pattern) || other.excluded_topics.cover(pattern);
        let topics =
            self.topics.overlaps(&other.topics).find(|(ours, theirs)| !is_excluded(ours) && !is_excluded(theirs));
        let lists = [
            ("topics", topics),
            ("groups", self.groups.overlap(&other.groups)),
            ("transactional_ids", self.transactional_ids.overlap(&other.transactional_ids)),
            ("users", self.users.overlap(&other.users)),
        ];
        lists.into_iter().find_map(|(list, pair)| pair.map(|(ours, theirs)| (list, ours, theirs)))
    }
}

/// What runs in the other cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub enum PeerKind {
    #[default]
    Seawall,
    Kafka,
}

/// What this cluster does for a link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub enum LinkState {
    /// It copies from the owner. A partition whose log has diverged stops.
    #[default]
    Mirroring,
    /// It copies from the owner, and rewinds each partition whose log has diverged.
    Resyncing,
    /// It copies from the owner, which it has asked to hand the link over.
    TakingOver,
    /// It has stopped copying, and is about to become the owner.
    Stopping,
    /// It takes writes.
    Owning,
    /// It takes writes but begins no transactions, because it is handing the link over.
    Draining,
    /// It takes no writes, because it is handing the link over. This can still be cancelled.
    Closed,
    /// It was the owner, and has heard of a higher turn. It neither takes writes nor copies.
    Fenced,
}

impl LinkState {
    pub const ALL: [Self; 8] = [
        Self::Mirroring,
        Self::Resyncing,
        Self::TakingOver,
        Self::Stopping,
        Self::Owning,
        Self::Draining,
        Self::Closed,
        Self::Fenced,
    ];

    /// Whether leaders append batches of the other cluster.
    pub fn copies(self) -> bool {
        matches!(self, Self::Mirroring | Self::Resyncing | Self::TakingOver)
    }

    /// Whether leaders append batches of producers.
    pub fn takes_writes(self) -> bool {
        matches!(self, Self::Owning | Self::Draining)
    }

    /// Whether this cluster is the owner, as far as it knows.
    pub fn owns(self) -> bool {
        self.takes_writes() || self == Self::Closed
    }

    /// Whether a rewind may remove acknowledged records that the owner lacks.
    pub fn has_diverged(self) -> bool {
        matches!(self, Self::Resyncing | Self::Fenced)
    }

    /// Whether this cluster's coordinators send a marker to the link's topics. A fenced owner finishes the commits that it has decided:
    /// its logs stay its own until it resyncs, and its backup would otherwise have half of them.
    pub fn needs_marker(self, is_commit: bool) -> bool {
        self.owns() || (self == Self::Fenced && is_commit)
    }

    /// The name that operators see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Mirroring => "mirroring",
            Self::Resyncing => "resyncing",
            Self::TakingOver => "taking-over",
            Self::Stopping => "stopping",
            Self::Owning => "owning",
            Self::Draining => "draining",
            Self::Closed => "closed",
            Self::Fenced => "fenced",
        }
    }
}

/// This cluster's end of a link.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Link {
    pub id: LinkId,
    pub name: String,
    /// The name of the other cluster in the brokers' configuration. Empty: they have none for it.
    pub peer: String,
    /// The other cluster's id, as its Kafka clients see it.
    pub peer_cluster: String,
    pub peer_kind: PeerKind,
    pub terms: Terms,
    pub state: LinkState,
    /// Raised by every change of the owner, from 1. The higher turn wins.
    pub turn: u64,
    /// Raised by every change of this record, from 1. A change names the step that it was decided on.
    pub step: u64,
    /// Whether the other cluster has been a mirror in this turn, so that it could have taken over without this one knowing.
    pub is_mirrored: bool,
    /// Whether retention and compaction stay below the last confirmed cut.
    pub holds_back: bool,
    pub access: LinkAccess,
    /// A recovery may have lost a switch. Brokers act in neither role until the coordinator has compared this record with `__links`.
    pub is_unchecked: bool,
    pub awaited: AwaitedCoordinators,
}

/// What the link's coordinator has told one broker process. It is kept in memory only, so a broker starts without one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Permit {
    /// The turn in which this cluster is known to be the owner.
    pub turn: u64,
    /// When this broker took part in the last cut that the mirror has confirmed, by its boot-time clock.
    pub confirmed_at: Option<Millis>,
}

/// Whether a broker may take and acknowledge writes for a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writing {
    Allowed,
    /// Allowed, but more than half of `max_lag_ms` has passed, so producers are slowed down. This much is left.
    Throttled {
        left_ms: Millis,
    },
    /// The mirror has confirmed no cut for `max_lag_ms`.
    BeyondBound,
    /// The owner is changing, or this broker does not know yet whether it has changed.
    Closed,
    /// The other cluster is the owner.
    ReadOnly,
}

impl Writing {
    pub fn is_allowed(self) -> bool {
        matches!(self, Self::Allowed | Self::Throttled { .. })
    }
}

impl Link {
    /// Whether a broker with this permit may write at `now`, by its boot-time clock.
    pub fn writing(&self, permit: Option<Permit>, now: Millis) -> Writing {
        match self.state {
            _ if self.is_unchecked => return Writing::Closed,
            LinkState::Mirroring | LinkState::Resyncing | LinkState::Fenced => return Writing::ReadOnly,
            LinkState::TakingOver | LinkState::Stopping | LinkState::Closed => return Writing::Closed,
            LinkState::Owning | LinkState::Draining if !self.is_mirrored => return Writing::Allowed,
            LinkState::Owning | LinkState::Draining => {}
        }
        let Some(permit) = permit.filter(|permit| permit.turn == self.turn) else { return Writing::Closed };
        let Some(max_lag_ms) = self.terms.max_lag_ms else { return Writing::Allowed };
        match permit.confirmed_at.map_or(0, |at| at.saturating_add(max_lag_ms).saturating_sub(now)) {
            0 => Writing::BeyondBound,
            left_ms if left_ms < max_lag_ms / 2 => Writing::Throttled { left_ms },
            _ => Writing::Allowed,
        }
    }
}

/// An order to all replicas of a partition to give up committed records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Rewind {
    /// Counts the rewinds of the partition, from 1.
    pub number: u32,
    pub to: RewindTo,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub enum RewindTo {
    /// The log ends at this offset, or earlier if it is shorter.
    End(u64),
    /// The log is empty, and begins at this offset.
    Empty(u64),
}

/// What links and restores have done to a partition. It outlasts them, because their batches stay in the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct ForeignLog {
    /// Batches of lower leader epochs are *foreign*: they were written under other coordinators than this cluster has now.
    pub own_from: LeaderEpoch,
    /// Batches of lower leader epochs came from a backup. At most `own_from`.
    pub restored_below: LeaderEpoch,
    /// Batches of lower leader epochs were written under an earlier name of the topic. That does not make them foreign.
    pub renamed_below: LeaderEpoch,
    /// The highest epoch of a source that a mirror was told to show. It leaves this cluster's own epochs alone, in which a jump means a
    /// recovery.
    pub shown: LeaderEpoch,
    /// The latest rewind.
    pub rewind: Option<Rewind>,
    /// The number of the latest rewind that was ordered while the link had [diverged](LinkState::has_diverged); 0 for none. A replica
    /// may get to it only later, if it was down or its topic was deleted.
    pub reported_rewind: u32,
    /// A failover has gone on without this partition. It serves nobody until it has been rewound like the others.
    pub is_waiting: bool,
}

impl ForeignLog {
    /// Whether no link and no restore from a backup has done anything to the partition.
    pub fn is_untouched(&self) -> bool {
        Self { renamed_below: LeaderEpoch(0), ..*self } == Self::default()
    }

    /// What a mirror shows: at least the source's epoch for which `own_from` was raised.
    fn shown_epoch(&self) -> LeaderEpoch {
        self.shown.max(LeaderEpoch(self.own_from.0.saturating_sub(LINK_EPOCH_GAP)))
    }

    /// Whether an epoch of the source is above the one that a mirror shows, and far enough below its own.
    pub fn can_show(&self, source_epoch: u32) -> bool {
        let is_higher = self.shown_epoch().0 < source_epoch && source_epoch <= LINKED_EPOCH_MAX;
        is_higher && self.raised_for(source_epoch).is_none()
    }

    /// What `own_from` has to become for a source with this leader epoch. None: at least half of the gap is left.
    pub fn raised_for(&self, source_epoch: u32) -> Option<LeaderEpoch> {
        let is_near = source_epoch.saturating_add(LINK_EPOCH_GAP / 2) > self.own_from.0;
        is_near.then_some(LeaderEpoch(source_epoch.saturating_add(LINK_EPOCH_GAP)))
    }

    /// How many rewinds the partition has had.
    pub fn rewinds(&self) -> u32 {
        self.rewind.map_or(0, |rewind| rewind.number)
    }
}

/// All links of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LinksImage {
    pub(super) links: RedBlackTreeMapSync<LinkId, Link>,
    pub(super) link_by_topic: RedBlackTreeMapSync<TopicId, LinkId>,
    pub(super) topics_by_link: RedBlackTreeMapSync<LinkId, RedBlackTreeSetSync<TopicId>>,
    pub(super) foreign: RedBlackTreeMapSync<TopicPartition, ForeignLog>,
    pub(super) chosen: RedBlackTreeMapSync<TopicId, RedBlackTreeSetSync<String>>,
    /// Of the latest purged topics with foreign batches, oldest first. A link can create one again under the same id.
    pub(super) spent_epochs: Arc<Vec<SpentEpochsRestored>>,
}

impl LinksImage {
    pub fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    /// All links, by id.
    pub fn iter(&self) -> impl Iterator<Item = &Link> {
        self.links.values()
    }

    pub fn get(&self, id: LinkId) -> Option<&Link> {
        self.links.get(&id)
    }

    pub fn by_name(&self, name: &str) -> Option<&Link> {
        self.iter().find(|link| link.name == name)
    }

    /// The link that a topic belongs to. A topic leaves its link when it is deleted.
    pub fn of_topic(&self, topic: TopicId) -> Option<&Link> {
        self.link_by_topic.get(&topic).and_then(|id| self.links.get(id))
    }

    /// The link whose terms select a topic with this name, which need not exist.
    pub fn selecting(&self, topic: &str) -> Option<&Link> {
        self.iter().find(|link| link.terms.selects_topic(topic))
    }

    pub fn of_group(&self, group: &str) -> Option<&Link> {
        self.iter().find(|link| link.terms.groups.matches(group))
    }

    pub fn of_transactional_id(&self, id: &str) -> Option<&Link> {
        self.iter().find(|link| link.terms.transactional_ids.matches(id))
    }

    /// The topics of a link, by id. All of them are live.
    pub fn topics_of(&self, link: LinkId) -> impl Iterator<Item = TopicId> {
        self.topics_by_link.get(&link).into_iter().flat_map(|topics| topics.iter().copied())
    }

    /// Whether an operator has set this config of a linked topic since this cluster took the link over.
    pub fn is_chosen(&self, topic: TopicId, key: &str) -> bool {
        self.chosen.get(&topic).is_some_and(|keys| keys.contains(key))
    }

    /// The default for a partition that no link has written to.
    pub fn foreign_log(&self, at: TopicPartition) -> ForeignLog {
        self.foreign.get(&at).copied().unwrap_or_default()
    }
}

impl MetadataImage {
    /// For the first image after a recovery. A link that has left Kafka can have lost no switch, since it never goes back.
    pub fn mark_links_unchecked(&mut self) {
        if !self.cluster.allows(Feature::LinkRecovery) {
            return;
        }
        for link in self.links.links.clone().values() {
            let is_unchecked = link.is_unchecked || link.peer_kind != PeerKind::Kafka || !link.state.owns();
            self.links.links.insert_mut(link.id, Link { is_unchecked, ..link.clone() });
        }
    }

    /// The link whose coordinator says when a deleted topic may be purged. It has to store the deletion first, or it could not tell the
    /// topic from one that a recovery has lost.
    pub fn link_purging(&self, deleted: &Topic) -> Option<&Link> {
        self.links.selecting(&deleted.name).filter(|_| self.cluster.allows(Feature::KeptCopies))
    }

    /// That link, if it keeps the topic for longer because the other cluster may restore it, or may have done so before a failover.
    pub fn link_keeping(&self, deleted: &Topic) -> Option<&Link> {
        let link = self.link_purging(deleted).filter(|link| link.peer_kind == PeerKind::Seawall)?;
        let is_only_owner = link.state.owns() && (link.is_mirrored || link.turn == 1);
        (!is_only_owner).then_some(link)
    }

    /// The leader epoch that clients are shown. A mirror shows one that its source has had, because clients ignore a cluster whose epochs
    /// are lower than those they know. 0 for a partition that does not exist.
    pub fn shown_leader_epoch(&self, at: TopicPartition) -> LeaderEpoch {
        match self.links.of_topic(at.topic).map(|link| link.state) {
            Some(state) if state.copies() || state == LinkState::Stopping => self.links.foreign_log(at).shown_epoch(),
            // The epochs of a fenced owner are those that its clients know, and are below the new owner's.
            _ => self.topics.partition(at).map_or(LeaderEpoch(0), |partition| partition.leader_epoch),
        }
    }
}
