//! What the applied image says about a partition's dealings with another cluster, and what follows from that for writes and for
//! rewinds. For a partition that no link, backup or restore has touched, all of it is the default.

use log::Provenance;
use protocol::error::ErrorCode;
use protocol::ids::{HistoryId, LeaderEpoch, LinkId, Millis, TopicPartition};
use protocol::limits::LINK_EPOCH_GAP;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{ForeignLog, Link, LinkState, Permit, RewindTo, Terms, Writing};
use protocol::metadata::recovery::epoch_floor;
use protocol::metadata::topics::Topic;

use crate::limits::THROTTLED_ANSWER_MS_MAX;

/// The link of a partition, without its names and patterns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LinkView {
    pub id: LinkId,
    pub state: LinkState,
    pub turn: u64,
    pub is_mirrored: bool,
    pub holds_back: bool,
    pub is_unchecked: bool,
    pub max_lag_ms: Option<Millis>,
}

impl LinkView {
    pub fn of(link: &Link) -> Self {
        let Link { id, state, turn, is_mirrored, holds_back, is_unchecked, .. } = *link;
        Self { id, state, turn, is_mirrored, holds_back, is_unchecked, max_lag_ms: link.terms.max_lag_ms }
    }

    /// See [`Link::writing`].
    pub fn writing(&self, permit: Option<Permit>, now: Millis) -> Writing {
        let Self { id, state, turn, is_mirrored, is_unchecked, max_lag_ms, .. } = *self;
        let terms = Terms { max_lag_ms, ..Terms::default() };
        Link { id, state, turn, is_mirrored, is_unchecked, terms, ..Link::default() }.writing(permit, now)
    }

    /// The link as it counts for the answer to a batch that is in the log. Closing it does not stop such answers, because the last
    /// cut has their batches. The bound still does.
    #[must_use]
    pub fn for_answers(self) -> Self {
        if self.state == LinkState::Closed { Self { state: LinkState::Draining, ..self } } else { self }
    }

    /// How long the answer to a producer waits while so much of the bound is left. The delay grows from nothing at half of the
    /// bound, and never uses up more than half of what is left.
    pub fn throttle_ms(&self, left_ms: Millis) -> Millis {
        let half = (self.max_lag_ms.unwrap_or(0) / 2).max(1);
        (THROTTLED_ANSWER_MS_MAX.saturating_mul(half.saturating_sub(left_ms)) / half).min(left_ms / 2)
    }
}

/// The error for a producer whose batch may not be written.
pub fn write_refusal(writing: Writing) -> Option<ErrorCode> {
    match writing {
        Writing::Allowed | Writing::Throttled { .. } => None,
        Writing::BeyondBound => Some(ErrorCode::LagBoundReached),
        Writing::Closed => Some(ErrorCode::LinkClosed),
        Writing::ReadOnly => Some(ErrorCode::ReadOnlyMirror),
    }
}

/// What a replica has to do to its log before it takes a role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RewindOrder {
    pub to: RewindTo,
    /// To be stored with the log afterwards.
    pub provenance: Provenance,
    /// Whether what is removed may be the only copy of acknowledged records, so that an operator has to hear of it.
    pub is_reported: bool,
}

/// The running backup, as far as it concerns a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BackupView {
    pub history: HistoryId,
    pub holds_back: bool,
}

/// The part of a [`crate::PartitionView`] that concerns other clusters and backups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ForeignView {
    pub log: ForeignLog,
    /// The link that the partition belongs to.
    pub link: Option<LinkView>,
    /// The leader epoch that clients are shown, if it is not the real one.
    pub shown_epoch: Option<LeaderEpoch>,
    /// When the topic was created in this cluster.
    pub topic_created_ms: u64,
    /// The backup that copies the partition.
    pub backup: Option<BackupView>,
    /// Its records are being restored from a backup, and it serves no client.
    pub is_restoring: bool,
    /// That restore leaves out what it cannot read, so two leaders may put different batches at one offset and epoch.
    pub skips_damaged: bool,
    /// The log may have foreign batches, and this cluster has at some time had a recovery that may have lost records.
    pub had_lossy_recovery: bool,
}

impl ForeignView {
    pub(crate) fn of(image: &MetadataImage, at: TopicPartition, topic: &Topic) -> Self {
        let link = image.links.of_topic(at.topic).map(LinkView::of);
        let shown_epoch = link.filter(|link| !link.state.owns()).map(|_| image.shown_leader_epoch(at));
        let backup = image.backup.running().filter(|_| image.is_backed_up(topic));
        let (log, cluster) = (image.links.foreign_log(at), &image.cluster);
        let is_lossy = epoch_floor(cluster.incarnation).0 > 0 && cluster.lossless_since != Some(LeaderEpoch(0));
        let is_restoring = image.backup.is_restoring(at.topic);
        Self {
            log,
            had_lossy_recovery: is_lossy && log.own_from.0 > 0,
            link,
            shown_epoch,
            topic_created_ms: topic.created_ms,
            backup: backup.map(|backup| BackupView { history: backup.history, holds_back: backup.holds_back }),
            is_restoring,
            skips_damaged: is_restoring && image.backup.running_restore().is_some_and(|restore| restore.skips_damaged),
        }
    }

    /// Why the partition serves no client at all.
    pub fn closure(&self) -> Option<ErrorCode> {
        let restoring = self.is_restoring.then_some(ErrorCode::TopicRestoring);
        restoring.or(self.log.is_waiting.then_some(ErrorCode::LinkClosed))
    }

    /// Whether the log may have foreign batches.
    pub fn has_foreign_epochs(&self) -> bool {
        self.log.own_from > LeaderEpoch(0)
    }

    /// Whether a link has raised the epochs since this one, so that they no longer tell if a lossy recovery came before it or after.
    pub fn may_hide_recovery(&self, epoch: LeaderEpoch) -> bool {
        self.had_lossy_recovery && epoch.max(self.log.restored_below) < self.log.own_from
    }

    /// Whether another cluster owns the partition, so that its log there may be longer than here.
    pub fn is_mirror(&self) -> bool {
        self.link.is_some_and(|link| !link.state.owns())
    }

    /// Whether this cluster has lost the partition to a failover, and has not begun to resync.
    pub(crate) fn is_fenced(&self) -> bool {
        self.link.is_some_and(|link| link.state == LinkState::Fenced)
    }

    /// Whether a resync may still rewind the log.
    pub(crate) fn is_resyncing(&self) -> bool {
        self.link.is_some_and(|link| link.state == LinkState::Resyncing)
    }

    /// The markers from this leader epoch on are from this cluster's coordinators. Fencing raises `own_from` above those too, but
    /// only foreign epochs keep a [margin](Self::has_margin_over) to it.
    pub(crate) fn own_markers_from(&self) -> LeaderEpoch {
        let own_from = self.log.own_from;
        if self.is_fenced() { LeaderEpoch(own_from.0.saturating_sub(LINK_EPOCH_GAP / 2 - 1)) } else { own_from }
    }

    /// Whether another cluster may have taken writes since the `earlier` view, and no longer owns the partition.
    pub(crate) fn has_taken_over_since(&self, earlier: &Self) -> bool {
        // A broker that was cut off may never have seen the turn in which it was a mirror.
        let is_later_turn = self.link.zip(earlier.link).is_some_and(|(is, was)| is.turn != was.turn);
        !self.is_mirror() && (earlier.is_mirror() || is_later_turn)
    }

    /// Whether nothing may be appended until the link's coordinator has acted, not even a marker.
    pub(crate) fn is_frozen(&self) -> bool {
        self.log.is_waiting || self.link.is_some_and(|link| link.is_unchecked)
    }

    /// Whether this cluster's own batches may be appended, given a permit.
    pub fn takes_writes(&self) -> bool {
        self.closure().is_none() && !self.is_frozen() && self.link.is_none_or(|link| link.state.takes_writes())
    }

    /// Whether foreign batches may be appended.
    pub fn copies(&self) -> bool {
        self.is_restoring || (!self.is_frozen() && self.link.is_some_and(|link| link.state.copies()))
    }

    /// Whether a foreign epoch is so far below this cluster's that the other cluster will not reach those.
    pub(crate) fn has_margin_over(&self, epoch: LeaderEpoch) -> bool {
        epoch.0.saturating_add(LINK_EPOCH_GAP / 2) <= self.log.own_from.0
    }

    /// Why a client may not delete records. That needs no permit, because a mirror follows deletions only after a delay.
    pub fn delete_refusal(&self) -> Option<ErrorCode> {
        if self.is_restoring {
            return Some(ErrorCode::TopicRestoring);
        }
        let is_read_only = self.link.is_some_and(|link| link.writing(None, 0) == Writing::ReadOnly);
        (!self.takes_writes()).then_some(if is_read_only { ErrorCode::ReadOnlyMirror } else { ErrorCode::LinkClosed })
    }

    /// What has to happen to a log of this provenance; None if it fits the image.
    pub fn rewind_for(&self, found: Provenance) -> Option<RewindOrder> {
        let rewinds = self.log.rewind.map_or(0, |rewind| rewind.number);
        // Only a mirror can have the id of a topic that was purged.
        let is_of_purged_topic =
            self.has_foreign_epochs() && found.topic_created_ms.is_some_and(|created| created != self.topic_created_ms);
        if found.rewinds == rewinds && !is_of_purged_topic {
            return None;
        }
        let to = match self.log.rewind.map(|rewind| rewind.to) {
            // A recovery of the cluster has lost the rewind. Only its number goes, or the next one would be skipped.
            _ if found.rewinds > rewinds && !is_of_purged_topic => RewindTo::End(u64::MAX),
            Some(RewindTo::Empty(start)) => RewindTo::Empty(start),
            Some(RewindTo::End(end)) if !is_of_purged_topic && found.rewinds + 1 == rewinds => RewindTo::End(end),
            // The image no longer says how far the earlier rewinds went.
            _ => RewindTo::Empty(0),
        };
        let provenance = Provenance { rewinds, topic_created_ms: Some(self.topic_created_ms) };
        // Below `metadata.version` 9, only the link's present state tells.
        let diverged =
            found.rewinds < self.log.reported_rewind || self.link.is_some_and(|link| link.state.has_diverged());
        Some(RewindOrder { to, provenance, is_reported: diverged && !is_of_purged_topic })
    }
}
