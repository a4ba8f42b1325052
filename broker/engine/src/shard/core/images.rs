//! Applies a new image to a shard's partitions: open, assign, park, set aside, remove, purge. Nothing is opened or
//! assigned until the image has this process's registration with its restart proof. Until then the directories must
//! stay as this start found them, or a later start could prove what this one could not.

use log::LogError;
use log::storage::Shortage;
use protocol::ids::{BrokerEpoch, LeaderEpoch, TopicId, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::RewindTo;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{CoreIo, Deferred, ShardCore};
use crate::fatal::Fatal;
use crate::limits::PURGE_TURN_MS;
use crate::mailbox::owner;
use crate::metadata::feed::Change;
use crate::metadata::reconcile::{Local, Me, Op, Scope, plan};
use crate::partition::{Opened, Partition, age, agreement, former, log_config, set_aside};
use broker_replica::input::Input;
use broker_replica::lease::Now;
use broker_replica::producers::Producers;
use broker_replica::view::{PartitionView, Unclean};

impl<Io: CoreIo> ShardCore<Io> {
    /// This process is registered under this epoch.
    pub fn register(&mut self, epoch: BrokerEpoch, now: Now) {
        self.epoch = Some(epoch);
        self.plan_everything(now);
    }

    /// Takes a newer image and does what it asks for.
    pub fn take_image(&mut self, image: Arc<MetadataImage>, change: &Change, now: Now) {
        let concerns_all = image.cluster.metadata_version != self.image.cluster.metadata_version
            || Unclean::of_coordinators(&image) != Unclean::of_coordinators(&self.image);
        if image.cluster.allows(Feature::JournalFileList) {
            self.data.journal().keep_file_list();
        }
        self.note_purges(&change.purged);
        self.housekeeping.clock.take(image.cluster.clock.as_ref(), now.at);
        self.image = image;
        self.purge_returned_topics(now);
        let scope = if self.planned && !concerns_all { Scope::Touched(&change.delta) } else { Scope::Everything };
        self.plan(scope, &change.purged, now);
    }

    pub(super) fn plan_everything(&mut self, now: Now) {
        self.plan(Scope::Everything, &BTreeSet::new(), now);
    }

    fn plan(&mut self, scope: Scope<'_>, purged: &BTreeSet<TopicId>, now: Now) {
        let image = self.image.clone();
        let proved = image.brokers.get(self.me).filter(|broker| broker.proved).map(|broker| broker.epoch);
        let Some(epoch) = self.epoch.filter(|epoch| proved == Some(*epoch)) else {
            // No later image names these topics, so the first plan would keep their logs as strays.
            self.unpurged.extend(purged);
            return;
        };
        let (index, count) = self.shard;
        let me = Me { id: self.me, epoch };
        let purged = &self.unpurged | purged;
        let mine = |at| owner(at, count) == index;
        let Some(ops) = plan(&self.local, &image, me, scope, &purged, mine) else { return };
        match self.judge_last_writes().and_then(|()| self.load_unconfirmed()) {
            Ok(()) => self.planned = true,
            Err(error) if error.shortage().is_some() => {
                (self.postponed, self.unpurged) = (true, purged);
                return tracing::warn!(%error, "the partitions wait until the strays can be listed");
            }
            Err(error) => return self.io.fatal(Fatal::Disk(error.to_string())),
        }
        let is_logged = self.postponed;
        if matches!(scope, Scope::Everything) {
            self.postponed = false;
            self.unpurged.clear();
        }
        if let Err(error) = self.raise_format(is_logged) {
            return self.io.fatal(Fatal::Disk(error.to_string()));
        }
        let mut waiting = Vec::new();
        for op in ops {
            if self.purges.contains(subject(&op)) {
                continue;
            }
            // Read the clock again: earlier operations may have taken seconds of disk work, and a new leader counts its
            // followers as caught up at this time.
            let later = self.io.time_after(now);
            match op {
                // A topic that the image still has was discarded for want of room. If that took longer, more would be discarded.
                Op::Purge(at) if later.at >= now.at + PURGE_TURN_MS && image.topics.get(at.topic).is_none() => {
                    self.purge_later(at, later);
                }
                op => match self.attempt(op, epoch, later) {
                    Ok(shortage) => waiting.extend(shortage),
                    Err(fatal) => return self.io.fatal(fatal),
                },
            }
        }
        complain(&waiting, is_logged);
    }

    /// Gives the data directory the format that the image allows. Without room for that, partitions go on in the older format, and
    /// housekeeping plans again.
    fn raise_format(&mut self, is_logged: bool) -> Result<(), LogError> {
        if !self.image.cluster.allows(Feature::CoveredEpochs) {
            return Ok(());
        }
        match self.data.allow_covered_epochs() {
            Err(error) if error.shortage().is_some() => {
                if !is_logged {
                    tracing::warn!(%error, "no checksum covers the leader epochs of new batches yet");
                }
                self.postponed = true;
                Ok(())
            }
            other => other,
        }
    }

    /// Carries the operation out, or leaves it to the next plan. Returns the shortage that has prevented it, if any.
    pub(super) fn attempt(&mut self, op: Op, epoch: BrokerEpoch, now: Now) -> Result<Option<Shortage>, Fatal> {
        let (at, removal, is_purge) = (subject(&op), removal(&op), matches!(op, Op::Purge(_)));
        self.io.progressed();
        let shortage = if let Some(local) = removal.filter(|_| self.lent.contains_key(&at)) {
            self.withdraw(at, now);
            self.local.insert(at, local);
            None
        } else {
            let Err(error) = self.carry_out(op, epoch, now) else { return Ok(None) };
            let shortage = error.shortage().ok_or_else(|| Fatal::Disk(format!("{at}: {error}")))?;
            tracing::debug!(partition = %at, %error, "the partition waits");
            if let Some(local) = removal {
                // The partition has left the shard but its data is still on disk, so keep it for the next plan.
                self.local.entry(at).or_insert(local);
            }
            Some(shortage)
        };
        self.unpurged.extend(is_purge.then_some(at.topic));
        self.postponed = true;
        Ok(shortage)
    }

    pub(super) fn carry_out(&mut self, op: Op, epoch: BrokerEpoch, now: Now) -> Result<(), LogError> {
        self.kept.clear();
        if removal(&op).is_some() {
            let kind = match op {
                Op::Purge(at) => self.may_keep_purged(at).then_some(set_aside::PURGED),
                _ => Some(self.kind_of_moved(subject(&op))),
            };
            self.settle_former(subject(&op), kind).inspect_err(|_| self.withdraw(subject(&op), now))?;
        }
        match op {
            Op::Open(at) => self.open(at, epoch)?,
            Op::Assign(at, view) => self.assign(at, view, now),
            Op::Park(at) => {
                // Open the partition without a role, so that housekeeping closes its file once the log is idle.
                if self.recovered.contains_key(&at) {
                    self.open(at, epoch)?;
                }
                if let Some(partition) = self.partitions.get_mut(&at) {
                    partition.join_incarnation(&self.image);
                }
                self.withdraw(at, now);
                self.local.insert(at, Local::Parked);
            }
            Op::Leave(at) => {
                self.withdraw(at, now);
                self.local.insert(at, Local::Leaving);
            }
            Op::SetAside(at) => self.set_aside(at, self.kind_of_moved(at), now)?,
            Op::Remove(at) if self.overruled_offsets(at).is_some() => self.set_aside(at, set_aside::MOVED, now)?,
            Op::Remove(at) if self.has_records_to_rewind(at) => {
                // A closed log no longer shows why it has to be kept. In this state, the next plan sets it aside anyway.
                self.set_aside(at, set_aside::MOVED, now).inspect_err(|_| _ = self.local.insert(at, Local::Closed))?;
            }
            Op::Purge(at) if self.is_kept_by_purge(at) => self.set_aside(at, set_aside::PURGED, now)?,
            Op::Remove(at) => {
                self.remove(at, now)?;
                tracing::info!(partition = %at, "its replica here was moved to another broker: removed");
            }
            Op::Purge(at) => {
                self.remove(at, now)?;
                tracing::info!(partition = %at, "purged");
            }
        }
        Ok(())
    }

    /// At older versions, the epochs do not tell a topic from before a recovery from one that was created after it.
    fn may_keep_purged(&self, at: TopicPartition) -> bool {
        self.image.cluster.allows(Feature::DataCentreLoss) || self.unconfirmed.contains(&at)
    }

    /// Whether the log of a topic that the image shows as purged or discarded is set aside instead of deleted.
    pub(super) fn is_kept_by_purge(&self, at: TopicPartition) -> bool {
        self.may_keep_purged(at) && self.overruled_offsets(at).is_some()
    }

    /// Like [`Self::is_kept_by_purge`], for the former log in its directory.
    pub(super) fn is_former_kept_by_purge(&self, at: TopicPartition) -> Result<bool, LogError> {
        let is_claimed = self.log_of(at).is_some_and(|log| former::is_claimed(log, &self.data));
        Ok(is_claimed || (self.may_keep_purged(at) && self.former_in_doubt(at)?.is_some()))
    }

    /// A former log that still waits for its move to the strays must not go with the partition. Neither must one whose records a recovery,
    /// an election or a resync may have lost, if there is a `kind` as which to report it.
    fn settle_former(&mut self, at: TopicPartition, kind: Option<&str>) -> Result<(), LogError> {
        if self.log_of(at).is_none_or(|log| log.former().is_none()) {
            return Ok(());
        }
        match self.recovered.get_mut(&at) {
            Some(opened) => former::settle_claim(&mut opened.log, &self.data, at)?,
            None => self.partitions.get_mut(&at).map_or(Ok(()), |partition| partition.settle_former())?,
        }
        let Some((agreement, kind)) = self.former_in_doubt(at)?.zip(kind) else { return Ok(()) };
        match self.recovered.get_mut(&at) {
            Some(opened) => agreement.report(&mut opened.log, &self.data, at, kind),
            None => self.partitions.get_mut(&at).map_or(Ok(()), |partition| partition.report_former(&agreement, kind)),
        }
    }

    /// The records of a former log that a recovery, an election or a resync may have lost.
    fn former_in_doubt(&self, at: TopicPartition) -> Result<Option<former::Agreement>, LogError> {
        let agreement = self.log_of(at).map_or(Ok(None), |log| former::Agreement::of(log, &self.data))?;
        let age_of = |epoch| self.log_of(at).map(|log| age::of_log(log, at, epoch)).unwrap_or_default();
        let awaits_resync = self.pending_rewind(at).is_some_and(|(_, is_reported)| is_reported);
        Ok(agreement.filter(|former| awaits_resync || self.may_have_lost(at, former.epoch, age_of)))
    }

    /// The offsets of a log that leaves this broker, if it may have acknowledged records that a recovery or an election has lost. All of
    /// it counts, until it has been [compared](crate::partition::moved_logs). Otherwise, those that a resync has yet to rewind.
    fn overruled_offsets(&self, at: TopicPartition) -> Option<Range<u64>> {
        let Some(log) = self.log_of(at) else { return self.overruled.get(&at).cloned() };
        let offsets = log.start_offset()..log.end_offset();
        let agreed = match self.partition(at) {
            Some(partition) => partition.replica().agreed_epoch(),
            None => log.epochs().last().map(|last| LeaderEpoch(last.epoch)).max(agreement::recall(log, at)),
        };
        let agreed = agreed.filter(|_| !offsets.is_empty())?;
        let age = |epoch| self.partition(at).map_or_else(|| age::of_log(log, at, epoch), |open| open.age(epoch));
        if self.may_have_lost(at, agreed, age) {
            return Some(offsets);
        }
        self.pending_rewind(at).and_then(|(cut, is_reported)| (is_reported && !cut.is_empty()).then_some(cut))
    }

    /// Whether a rewind that this log has not finished would keep records aside. A replica that takes its place copies the rewound log,
    /// and never gets them.
    fn has_records_to_rewind(&self, at: TopicPartition) -> bool {
        // A rewind that ran out of room may have left the records in a former log.
        let has_former = self.log_of(at).is_some_and(|log| log.former().is_some());
        self.pending_rewind(at).is_some_and(|(cut, _)| has_former || !cut.is_empty())
    }

    /// The offsets that a rewind which this log has not finished would remove, and whether it would report them.
    fn pending_rewind(&self, at: TopicPartition) -> Option<(Range<u64>, bool)> {
        let log = self.log_of(at)?;
        let order = PartitionView::of(&self.image, at, self.me)?.foreign.rewind_for(log.provenance())?;
        let from = match order.to {
            RewindTo::End(end) => end.max(log.start_offset()),
            RewindTo::Empty(_) => log.start_offset(),
        };
        Some((from..log.end_offset(), order.is_reported))
    }

    /// Whether a recovery, an election or controllers that have gone back may have lost records that were acknowledged up to this epoch. If
    /// their partition is gone, only their [age] counts, so it does not matter which images this broker has seen.
    /// `age` gets the epoch to go by.
    pub(super) fn may_have_lost(
        &self,
        at: TopicPartition,
        agreed: LeaderEpoch,
        age: impl FnOnce(LeaderEpoch) -> LeaderEpoch,
    ) -> bool {
        if self.unconfirmed.contains(&at) {
            return true;
        }
        let created = self.log_of(at).and_then(|log| log.provenance().topic_created_ms);
        let is_wanted = self.image.topics.get(at.topic).is_some_and(|topic| {
            (topic.is_live() || topic.is_restorable()) && created.is_none_or(|ms| ms == topic.created_ms)
        });
        if let Some(view) = PartitionView::of(&self.image, at, self.me).filter(|_| is_wanted) {
            return view.may_lack(agreed) || view.predates_unclean(agreed);
        }
        // Controllers that were set back begin no new incarnation, so no age shows that they have lost a topic.
        let is_unaccounted_for = self.image.has_no_trace_of(at) && !self.purges.explains(at.topic, created);
        if is_unaccounted_for || created.is_some_and(|ms| self.image.has_purged_only_others(at.topic, ms)) {
            return true;
        }
        let lost_below = age::lost_below(&self.image.cluster);
        lost_below.0 > 0 && age(age::credible(&self.image, at, agreed)) < lost_below
    }

    /// Closes the partition and moves its directory to the strays. If it has overruled offsets, health reports it as this `kind`.
    fn set_aside(&mut self, at: TopicPartition, kind: &str, now: Now) -> Result<(), LogError> {
        let overruled = self.overruled_offsets(at);
        self.overruled.extend(overruled.clone().map(|offsets| (at, offsets)));
        self.end(at, now)?;
        let dir = self.data.partition_dir(at.topic.0, at.partition);
        let exists = self.data.storage().exists(&dir);
        if exists.map_err(|source| LogError::Io { op: "look for", path: dir, source })? {
            let to = match overruled {
                Some(offsets) => set_aside::keep_log(&self.data, at, &offsets, kind)?,
                None => self.data.set_aside(at.topic.0, at.partition)?,
            };
            tracing::warn!(partition = %at, to = %to.display(), "the image has no replica of this partition here: set aside");
        }
        self.overruled.remove(&at);
        self.strayed.insert(at);
        self.io.set_aside(at);
        Ok(())
    }

    fn open(&mut self, at: TopicPartition, epoch: BrokerEpoch) -> Result<(), LogError> {
        if !self.partitions.contains_key(&at) && !self.lent.contains_key(&at) {
            let opened = match self.recovered.remove(&at) {
                Some(opened) => opened,
                None => {
                    let config = log_config(&self.image.topic_config(at.topic));
                    let (log, _) = self.data.open_partition(at.topic.0, at.partition, config)?;
                    Opened {
                        at,
                        log,
                        saved_policy: None,
                        directory_saved: false,
                        producers: Some(Producers::default()),
                        damaged: self.damaged.replaced.remove(&at),
                        checkpoint: None,
                    }
                }
            };
            let slot = self.slots.fetch_add(1, Ordering::Relaxed);
            let mut partition = Partition::new(self.me, epoch, slot, opened, self.data.clone());
            if self.strayed.remove(&at) {
                partition.replace_lost_log();
            }
            self.partitions.insert(at, Box::new(partition));
            self.overruled.remove(&at);
        }
        self.local.insert(at, Local::Open);
        Ok(())
    }

    pub(super) fn assign(&mut self, at: TopicPartition, view: Box<PartitionView>, now: Now) {
        if let Some(deferred) = self.lent.get_mut(&at) {
            return deferred.push(Deferred::Assign(view));
        }
        if let Some(partition) = self.partitions.get_mut(&at) {
            partition.configure(&self.image.topic_config(at.topic));
            partition.join_incarnation(&self.image);
            partition.allow_retiring(self.image.cluster.allows(Feature::DamagedReplicas));
        }
        self.step(at, Input::Assign(view), now);
        self.queue_rewind(at, now);
        self.io.moved(at, None);
    }

    pub(super) fn withdraw(&mut self, at: TopicPartition, now: Now) {
        if let Some(deferred) = self.lent.get_mut(&at) {
            return deferred.push(Deferred::Withdraw);
        }
        self.step(at, Input::Withdraw, now);
        self.io.moved(at, None);
    }

    /// Closes the partition and its files.
    pub(super) fn end(&mut self, at: TopicPartition, now: Now) -> Result<(), LogError> {
        let (opened, running) = self.take_out(at, now);
        opened.map_or(Ok(()), |opened| opened.log.close_clean())?;
        running.map_or(Ok(()), |partition| partition.close())
    }

    /// Closes the partition and moves its data to where another thread deletes them. If the partition is assigned again
    /// before that, it begins with an empty log.
    fn remove(&mut self, at: TopicPartition, now: Now) -> Result<(), LogError> {
        let (opened, running) = self.take_out(at, now);
        if let Some(opened) = opened {
            opened.log.discard();
        }
        if let Some(partition) = running {
            partition.discard();
        }
        self.data.remove_partition(at.topic.0, at.partition)?;
        self.io.removed(at);
        self.io.wake_remover();
        Ok(())
    }

    pub(super) fn take_out(&mut self, at: TopicPartition, now: Now) -> (Option<Opened>, Option<Box<Partition>>) {
        self.withdraw(at, now);
        self.touched.insert(at);
        self.local.remove(&at);
        self.damaged.retired.remove(&at);
        self.forget_deadline(at);
        let running = self.partitions.remove(&at);
        if let Some(partition) = &running {
            self.housekeeping.gauges.take_out(partition.counted());
            self.io.report_load(at, None);
            self.io.report_observers(at, Vec::new());
        }
        (self.recovered.remove(&at), running)
    }
}

pub(super) fn complain(waiting: &[Shortage], is_logged: bool) {
    if let Some((partitions, shortage, advice)) = complaint(waiting, is_logged) {
        tracing::error!(partitions, %shortage, "partitions wait and are tried again: {advice}");
    }
}

/// What to log about postponed operations, unless already logged: their number, what the first one lacks, and advice.
fn complaint(waiting: &[Shortage], is_logged: bool) -> Option<(usize, Shortage, &'static str)> {
    let shortage = *waiting.first().filter(|_| !is_logged)?;
    let advice = match shortage.is_disk_space() {
        true => "make room on the disk, or move partitions to other brokers",
        false => "raise the limit of open files, or move partitions to other brokers",
    };
    Some((waiting.len(), shortage, advice))
}

/// The state to restore if this operation fails to remove a partition's data, so that the next plan repeats it.
fn removal(op: &Op) -> Option<Local> {
    match op {
        Op::Remove(_) => Some(Local::Leaving),
        Op::Purge(_) | Op::SetAside(_) => Some(Local::Closed),
        Op::Leave(_) | Op::Park(_) | Op::Open(_) | Op::Assign(..) => None,
    }
}

fn subject(op: &Op) -> TopicPartition {
    match op {
        Op::Purge(at)
        | Op::Remove(at)
        | Op::Leave(at)
        | Op::SetAside(at)
        | Op::Park(at)
        | Op::Open(at)
        | Op::Assign(at, _) => *at,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_partitions_are_named_once_with_what_helps() {
        let advice = |waiting: &[Shortage], told| complaint(waiting, told).map(|(count, _, advice)| (count, advice));
        let descriptors = advice(&[Shortage::Descriptors; 900], false);
        assert!(descriptors.is_some_and(|(count, advice)| count == 900 && advice.contains("limit of open files")));
        let room = advice(&[Shortage::Quota], false);
        assert!(room.is_some_and(|(count, advice)| count == 1 && advice.contains("room on the disk")));
        assert_eq!((advice(&[Shortage::Space], true), advice(&[], false)), (None, None));
    }
}
