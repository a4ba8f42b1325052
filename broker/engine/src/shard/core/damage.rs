//! Replaces replicas that have retired because of damage, and decides which damaged logs health has to report.
//!
//! Invariant: a retired replica keeps its log until the image shows it outside the ISR and ELR in a later leader epoch. Until that epoch
//! its leader could still add it to the ISR, for the positions that it has reported earlier.

use log::LogError;
use protocol::ids::{BrokerId, LeaderEpoch, TopicPartition};
use protocol::metadata::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};

use super::{CoreIo, ShardCore};
use crate::fatal::Fatal;
use crate::limits::DISK_COORDINATION_FLOOR_BYTES;
use crate::mailbox::owner;
use crate::partition::age;
use crate::partition::damaged_logs::{self, DamagedLog};
use crate::partition::last_writes::{Fate, LastWrite};
use crate::partition::orphans::Orphan;
use broker_replica::effect::LogEndReport;
use broker_replica::lease::Now;
use broker_replica::view::PartitionView;

#[derive(Debug, Default)]
pub(super) struct Damaged {
    /// Retired replicas, with the last leader epoch in which they may have had a role.
    pub(super) retired: BTreeMap<TopicPartition, LeaderEpoch>,
    /// Partitions whose log is set aside, until they have a new one.
    pub(super) replaced: BTreeSet<TopicPartition>,
    /// None: the strays have to be listed.
    unjudged: Option<(Vec<DamagedLog>, Vec<Orphan>)>,
    /// Listed for the first plan, since only a start adds any.
    last_writes: Vec<LastWrite>,
}

impl Damaged {
    /// Whether all damaged logs among the strays have been looked at.
    pub(super) fn is_listed(&self) -> bool {
        self.unjudged.is_some()
    }
}

fn fate_of_last_write(image: &MetadataImage, at: TopicPartition, me: BrokerId) -> Fate {
    let Some(state) = image.topics.partition(at) else { return Fate::Superseded };
    let is_unfenced = |id| image.brokers.get(id).is_some_and(|broker| !broker.is_fenced());
    // The leader may have lost its power too, without being fenced yet.
    let has_old_place = state.elr.contains(&me) || (state.isr.contains(&me) && !is_unfenced(me));
    match state.leader.filter(|leader| is_unfenced(*leader)) {
        Some(leader) if leader == me => Fate::Lost,
        Some(_) if !has_old_place => Fate::Superseded,
        _ => Fate::Undecided,
    }
}

impl<Io: CoreIo> ShardCore<Io> {
    /// Part of housekeeping.
    pub(super) fn handle_damage(&mut self, now: Now) {
        for (at, since) in self.damaged.retired.clone() {
            self.release(at, since, now);
        }
        if !self.planned {
            return;
        }
        match self.settle_last_writes().and_then(|()| self.judge_damaged_logs()) {
            Ok(()) => {}
            Err(error) if error.is_fatal() => self.io.fatal(Fatal::Disk(error.to_string())),
            Err(error) => tracing::warn!(%error, "the damaged logs among the strays cannot be judged now"),
        }
    }

    /// Asks the controller to release a retired replica, and replaces it once that is done.
    fn release(&mut self, at: TopicPartition, since: LeaderEpoch, now: Now) {
        let topic = self.image.topics.get(at.topic).filter(|topic| topic.is_live());
        let state = topic.and_then(|topic| topic.partition(at.partition));
        let state = state.filter(|state| state.hosts().any(|broker| broker == self.me));
        let Some(state) = state.filter(|_| self.partitions.contains_key(&at)) else { return };
        if state.leader_epoch > since && !state.isr.contains(&self.me) && !state.elr.contains(&self.me) {
            return self.replace(at, now);
        }
        // Without a leader, a report with records would make it a candidate.
        let leader_epoch = state.leader_epoch;
        self.io.report_log_end(
            at,
            LogEndReport { leader_epoch, last_epoch: None, log_end: 0, log_start: 0, damaged: true },
        );
    }

    fn replace(&mut self, at: TopicPartition, now: Now) {
        // The new name may need room, and the log cannot be put back if that fails. Its copy would have to wait anyway.
        if self.data.free_space().is_ok_and(|free| free < DISK_COORDINATION_FLOOR_BYTES) {
            return;
        }
        if let (_, Some(partition)) = self.take_out(at, now) {
            partition.discard();
        }
        let to = match damaged_logs::set_aside(&self.data, at) {
            Ok(to) => to,
            Err(error) => {
                return self.io.fatal(Fatal::Disk(format!("setting aside of the damaged log of {at}: {error}")));
            }
        };
        tracing::error!(partition = %at, to = %to.display(), "damaged: set aside, to be copied anew from its leader");
        self.io.set_aside(at);
        self.damaged.replaced.insert(at);
        (self.damaged.unjudged, self.postponed) = (None, true);
    }

    fn judge_damaged_logs(&mut self) -> Result<(), LogError> {
        let (index, count) = self.shard;
        let is_mine = |at| owner(at, count) == index;
        let (logs, mut orphans) = match self.damaged.unjudged.take() {
            Some(unjudged) => unjudged,
            None => {
                let strays = self.data.strays()?;
                let orphans = strays.iter().filter_map(|path| Orphan::of(path)).filter(|it| is_mine(it.at)).collect();
                (damaged_logs::list(&self.data, strays, is_mine)?, orphans)
            }
        };
        let (mut waiting_logs, mut waiting_orphans) = (Vec::new(), Vec::new());
        for log in logs {
            let (has_missed_resync, kind) = (self.has_missed_resync(&log), self.kind_of_damaged(log.at));
            let verdict = match has_missed_resync {
                true => Some(true),
                false => self.is_missed(log.at, log.epoch, |agreed| log.age(&self.data, agreed)),
            };
            match verdict {
                Some(is_reported) => match log.detach_former(&self.data) {
                    Ok(orphan) => {
                        match orphan {
                            Some(orphan) if has_missed_resync => {
                                orphan.settle(&self.data, Some(self.kind_of_moved(orphan.at)))?;
                            }
                            other => orphans.extend(other),
                        }
                        log.settle(&self.data, is_reported.then_some(kind))?;
                    }
                    Err(error @ (LogError::Read { .. } | LogError::Damaged(_))) if error.shortage().is_none() => {
                        tracing::warn!(partition = %log.at, %error, "a damaged log is reported, since its old log is unreadable");
                        log.settle(&self.data, Some(kind))?;
                    }
                    Err(error) => return Err(error),
                },
                None => waiting_logs.push(log),
            }
            self.io.progressed();
        }
        for orphan in orphans {
            match self.is_orphan_missed(&orphan) {
                Some(is_reported) => orphan.settle(&self.data, is_reported.then(|| self.kind_of_moved(orphan.at)))?,
                None => waiting_orphans.push(orphan),
            }
            self.io.progressed();
        }
        self.damaged.unjudged = Some((waiting_logs, waiting_orphans));
        Ok(())
    }

    /// Has to succeed before replicas take the roles that the image gives them.
    pub(super) fn judge_last_writes(&mut self) -> Result<(), LogError> {
        if !self.planned {
            let (index, count) = self.shard;
            self.damaged.last_writes = LastWrite::list(&self.data)?;
            self.damaged.last_writes.retain(|write| owner(write.at, count) == index);
        }
        let mut writes = std::mem::take(&mut self.damaged.last_writes);
        for write in writes.iter_mut().filter(|write| write.fate == Fate::Undecided) {
            // The replica has not led, so it can only have copied these offsets.
            let is_copied = self.log_of(write.at).is_some_and(|log| log.end_offset() >= write.offsets.end);
            let fate = if is_copied { Fate::Superseded } else { fate_of_last_write(&self.image, write.at, self.me) };
            write.decide(&self.data, fate)?;
            self.io.progressed();
        }
        self.damaged.last_writes = writes;
        Ok(())
    }

    fn settle_last_writes(&mut self) -> Result<(), LogError> {
        let writes = &mut self.damaged.last_writes;
        while let Some(index) = writes.iter().position(|write| write.fate != Fate::Undecided) {
            match writes[index].settle(&self.data, self.io.arrival().latest) {
                Err(error) if error.shortage().is_some() => break,
                other => other?,
            }
            writes.swap_remove(index);
            self.io.progressed();
        }
        Ok(())
    }

    /// Whether the cluster may lack acknowledged records that the leader of this epoch had. None: that depends on the next election.
    fn is_missed(
        &self,
        at: TopicPartition,
        epoch: LeaderEpoch,
        age: impl FnOnce(LeaderEpoch) -> LeaderEpoch,
    ) -> Option<bool> {
        if self.may_have_lost(at, epoch, age) {
            return Some(true);
        }
        let Some(state) = self.image.topics.partition(at) else { return Some(false) };
        match state.leader {
            Some(_) => Some(false),
            None => (state.isr.is_empty() && state.elr.is_empty()).then_some(true),
        }
    }

    /// Whether a resync may have set records of this log aside. The log that replaces it copies the rewound one, and never gets them.
    /// Damage can hide where a log ends and which rewinds it has had, so neither excuses it.
    fn has_missed_resync(&self, log: &DamagedLog) -> bool {
        let view = PartitionView::of(&self.image, log.at, self.me);
        let order = view.and_then(|view| view.foreign.rewind_for(log.provenance.unwrap_or_default()));
        order.is_some_and(|order| order.is_reported)
    }

    /// Like [`Self::is_missed`]. The others may all be lost before the next copy is in sync, so the log waits until then.
    fn is_orphan_missed(&self, orphan: &Orphan) -> Option<bool> {
        let epoch = orphan.agreement.epoch;
        let is_missed = self.is_missed(orphan.at, epoch, age::of_epoch);
        let Some(state) = self.image.topics.partition(orphan.at) else { return is_missed };
        // An observer never joins the ISR, unless it is promoted.
        let is_behind = || self.partition(orphan.at).is_none_or(|partition| !partition.replica().is_redundant());
        let is_needed = state.is_electable(self.me) || (state.observers.contains(&self.me) && is_behind());
        let is_copying = is_needed && state.leader.is_some() && !state.isr.contains(&self.me);
        is_missed.filter(|_| !is_copying)
    }
}
