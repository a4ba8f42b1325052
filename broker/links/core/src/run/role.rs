//! The three roles that a cluster can have in a link. A role's state ends with the role; what must outlive it is in [`Shared`].

use protocol::ids::TopicPartition;
use protocol::metadata::links::LinkState;
use protocol::rpc::pb::link::v1::Catalog;

use super::importer::Importer;
use super::mirror::Mirror;
use super::opening::OfflinePartitions;
use super::owner::Owner;
use super::shared::Shared;
use super::{is_kafka, late_imports};
use crate::context::Cx;
use crate::effects::{JobId, Now};
use crate::grants::Ownership;
use crate::pending::Pending;
use crate::survey::Answer;

#[derive(Debug)]
pub(super) enum Role {
    /// `Owning`, `Draining` and `Closed`.
    Owner(Box<Owner>),
    /// `Mirroring`, `Resyncing`, `TakingOver` and `Stopping`.
    Mirror(Box<Mirror>),
    Fenced(Box<Fenced>),
}

/// A former owner that neither takes writes nor copies.
#[derive(Debug, Default)]
pub(super) struct Fenced {
    importer: Importer,
    offline: OfflinePartitions,
}

fn is_of_mirror(state: LinkState) -> bool {
    state.copies() || state == LinkState::Stopping
}

impl Role {
    /// Begins the role for the link's state, and clears what the previous one has left in `shared`.
    pub(super) fn begin(cx: &mut Cx, shared: &mut Shared) -> Self {
        (shared.confirmed, shared.peer.partition_counts) = (None, None);
        shared.peer.topic_names.clear();
        if is_of_mirror(cx.link.state) {
            return Self::Mirror(Box::new(Mirror::begin(cx, shared)));
        }
        (shared.memo.fence_ms, shared.memo.is_fence_sure) = (0, false);
        (shared.memo.catalog_incarnation, shared.memo.cut_incarnation) = (None, None);
        shared.memo.recopies.clear();
        super::checks::remove_all(cx);
        shared.memo.unproven.clear();
        shared.memo.own_deletions.clear();
        shared.memo.catch_ups.clear();
        if cx.link.state.owns() { Self::Owner(Box::default()) } else { Self::Fenced(Box::default()) }
    }

    pub(super) fn fits(&self, state: LinkState) -> bool {
        match self {
            Self::Owner(_) => state.owns(),
            Self::Mirror(_) => is_of_mirror(state),
            Self::Fenced(_) => state == LinkState::Fenced,
        }
    }

    /// The link has a new state or turn.
    pub(super) fn state_changed(&mut self, cx: &mut Cx, shared: &mut Shared) {
        match self {
            _ if !self.fits(cx.link.state) => *self = Self::begin(cx, shared),
            Self::Owner(owner) => owner.offline = OfflinePartitions::default(),
            Self::Mirror(mirror) => mirror.state_changed(cx.now),
            Self::Fenced(fenced) => {
                fenced.offline = OfflinePartitions::default();
                fenced.importer.state_changed();
            }
        }
    }

    pub(super) fn owner(&self) -> Option<&Owner> {
        if let Self::Owner(owner) = self { Some(owner) } else { None }
    }

    pub(super) fn mirror(&self) -> Option<&Mirror> {
        if let Self::Mirror(mirror) = self { Some(mirror) } else { None }
    }

    pub(super) fn mirror_mut(&mut self) -> Option<&mut Mirror> {
        if let Self::Mirror(mirror) = self { Some(mirror) } else { None }
    }

    pub(super) fn importer(&self) -> Option<&Importer> {
        match self {
            Self::Owner(owner) => owner.offline.importer.as_ref(),
            Self::Mirror(mirror) => Some(&mirror.importer),
            Self::Fenced(fenced) => Some(&fenced.importer),
        }
    }

    /// The latest cut that a mirror has received.
    pub(super) fn newest_cut(&self) -> Option<&Pending> {
        self.mirror()?.copying.queue.newest()
    }

    /// The latest catalog that a mirror has received.
    pub(super) fn catalog(&self) -> Option<&Catalog> {
        self.mirror()?.following.catalog.as_ref()
    }

    /// How many partitions still wait for the rewind of a failover, and the first of them.
    pub(super) fn waiting(&self) -> Option<(usize, TopicPartition)> {
        match self {
            Self::Owner(owner) => owner.offline.waiting,
            Self::Mirror(_) => None,
            Self::Fenced(fenced) => fenced.offline.waiting,
        }
    }

    /// Takes a broker's answer, if this role has asked for it.
    pub(super) fn done(&mut self, job: JobId, answer: &mut Answer, now: Now) {
        match self {
            Self::Owner(owner) => {
                owner.offline.importer.iter_mut().for_each(|importer| importer.done(job, answer, now));
                owner.offline.passes.done(job, answer);
            }
            Self::Mirror(mirror) => {
                mirror.importer.done(job, answer, now);
                mirror.opening.passes.done(job, answer);
            }
            Self::Fenced(fenced) => fenced.importer.done(job, answer, now),
        }
    }

    pub(super) fn advance(&mut self, cx: &mut Cx, shared: &mut Shared) {
        match self {
            Self::Owner(_) if cx.link.state == LinkState::Closed => {}
            Self::Owner(owner) => {
                late_imports::advance(cx, shared, &mut owner.offline.importer);
                owner.offline.advance(cx, shared);
                owner.inheriting.advance(cx, shared);
                owner.trims.finish_as_owner(cx, shared);
            }
            Self::Mirror(mirror) => mirror.advance(cx, shared),
            Self::Fenced(fenced) => {
                fenced.offline.advance(cx, shared);
                fenced.importer.advance(cx, shared);
            }
        }
    }

    pub(super) fn set_timers(&self, cx: &mut Cx, shared: &Shared) {
        match self {
            Self::Owner(owner) => {
                owner.set_timers(cx);
                owner.offline.importer.iter().for_each(|importer| importer.set_timers(cx));
            }
            Self::Mirror(mirror) => mirror.set_timers(cx, shared),
            Self::Fenced(fenced) => fenced.importer.set_timers(cx),
        }
    }

    /// What brokers are told besides offsets and the directory.
    pub(super) fn ownership(&self, cx: &Cx, shared: &Shared) -> Ownership {
        let link = cx.link;
        if let Self::Owner(owner) = self {
            let turn = shared.may_write(cx.image, link).then_some(link.turn);
            return Ownership { turn, confirmed_cut: owner.confirmed_cut(link), is_owner_open: false };
        }
        let is_open = match &shared.peer.end {
            Some(theirs) => theirs.state.takes_writes() && theirs.turn >= link.turn,
            None => is_kafka(link),
        };
        Ownership { is_owner_open: is_open && shared.peer.is_present(cx.now), ..Ownership::default() }
    }
}
