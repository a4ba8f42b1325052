//! What a controller remembers about the brokers. This state is only in memory: losing it delays decisions, but never
//! makes them unsafe.
//!
//! Every controller records the heartbeats that it receives. Only the active one acts on them. Its answers renew the
//! brokers' leases (docs/design.md, "Leases and fencing").

mod archivist;
mod clocks;
mod contact;
mod presence;
mod reports;

pub(crate) use archivist::BackupHeard;
pub use clocks::ClockOwner;
pub use contact::Contact;
pub use reports::Loads;

use super::command::{Heartbeat, HeartbeatAnswer, Now, ReportedEnd};
use super::leaders::unconfirmed::Unconfirmed;
use super::limits::{BROKERS_MAX, FAR_BEHIND_SESSIONS, PREFERRED_HOLD_MS, UNCLEAN_SHOWN_MS};
use super::lookup;
use super::membership::standing::Watch;
use super::progress::ScanProgress;
use clocks::Clocks;
use protocol::error::ApiError;
use protocol::ids::{BatchNo, BrokerEpoch, BrokerId, Millis, TopicId, TopicPartition};
use protocol::metadata::brokers::{Broker, BrokerState};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::BrokerRef;
use protocol::timers::Timers;
use reports::Reports;
use std::collections::{BTreeMap, BTreeSet};

/// What to do with a heartbeat on the active controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HeartbeatDecision {
    /// Send nothing: another controller may be active, or the broker is about to be fenced.
    Silent,
    /// Send this answer.
    Answer {
        answer: HeartbeatAnswer,
        /// Also queue [`super::command::Command::Heartbeat`]: the broker asks for something that needs a batch.
        submit: bool,
    },
}

/// The proof of one restart, which arrives in parts.
#[derive(Debug, Clone, Default)]
pub(super) struct RestartProof {
    pub(super) epoch: BrokerEpoch,
    pub(super) proved: BTreeSet<TopicPartition>,
    pub(super) complete: bool,
}

#[derive(Debug, Clone, Default)]
pub struct Sessions {
    timers: Timers,
    active_since: Option<Millis>,
    /// This controller fences nobody before this time.
    pub(super) fences_from: Millis,
    /// When this controller last received a heartbeat or looked for expired sessions.
    last_awake: Millis,
    contacts: BTreeMap<BrokerId, Contact>,
    /// Registrations in the batch that is being written, each with the contact that it replaced.
    registering: BTreeMap<BrokerId, (BrokerEpoch, Option<Contact>)>,
    /// Registrations that the batch being written fences. Their heartbeats get no answer.
    fencing: BTreeSet<(BrokerId, BrokerEpoch)>,
    /// Leaders that lose a partition in the batch being written, with the number of that batch. They can renew their
    /// lease only by applying that batch. An entry stays until this controller has applied the batch, because other
    /// nodes may learn sooner that it is committed.
    deposing: BTreeMap<BrokerId, BatchNo>,
    /// Batch number of the image at the time when this controller took over.
    pub(in crate::decide) base: BatchNo,
    /// A broker has confirmed that its history matches this controller's up to `base`.
    is_confirmed: bool,
    /// The time of the takeover, and the highest broker epoch given out before it. Only brokers up to that epoch can confirm the history.
    independent_before: Option<(Millis, BrokerEpoch)>,
    /// The batch in which each broker was last registered or fenced, if that happened since this controller took over.
    fenced_in: BTreeMap<BrokerId, BatchNo>,
    /// The batch in which this controller last deleted a topic. Its predecessors' deletions are in `base`.
    pub(super) last_deletion: BatchNo,
    /// Brokers whose last heartbeat reported low disk space.
    pub(super) short_of_room: BTreeSet<BrokerId>,
    /// The deleted topics whose discarding would make room on those brokers. Brokers of release 0.3 do not say.
    pub(super) discardable: BTreeMap<BrokerId, Vec<TopicId>>,
    pub(super) clocks: Clocks,
    reports: Reports,
    /// Restart proofs. A broker whose image shows that its proof is still needed sends it again to a new controller.
    pub(super) proofs: BTreeMap<BrokerId, RestartProof>,
    /// The log ends that replicas of leaderless partitions have reported. Brokers repeat these reports, so a new
    /// controller gets them too.
    pub(super) log_ends: BTreeMap<TopicPartition, BTreeMap<BrokerId, ReportedEnd>>,
    pub(super) unconfirmed: Unconfirmed,
    pub(crate) backup: BackupHeard,
    pub(super) watch: Watch,
    pub(super) outages: presence::Outages,
    pub(super) progress: ScanProgress,
}

impl Sessions {
    /// For a controller that has just started.
    pub fn new(timers: Timers) -> Self {
        Self { timers, ..Self::default() }
    }

    /// The timers that this controller uses.
    pub fn timers(&self) -> Timers {
        self.timers
    }

    /// Records that this controller has become active, starting from this image.
    pub fn takeover(&mut self, image: &MetadataImage, now: Millis) {
        self.forget_commands();
        (self.base, self.is_confirmed) = (image.batch_no, false);
        // This controller may have been active a moment ago, until a batch failed. Brokers that it registered then cannot confirm its
        // history, any more than those that register later.
        if self.independent_before.is_none_or(|(at, _)| now.saturating_sub(at) >= self.timers.session_timeout_ms) {
            self.independent_before = Some((now, image.cluster.last_broker_epoch));
        }
        self.fenced_in.clear();
        self.outages = presence::Outages::of(image, now);
        self.unconfirmed = Unconfirmed::of(image);
        self.backup = BackupHeard::at_takeover(image);
        self.active_since = Some(now);
        self.fences_from = now + self.timers.takeover_quiet_ms;
        self.last_awake = now;
        for contact in self.contacts.values_mut() {
            contact.active_since = Some(now);
            contact.behind = None;
        }
    }

    /// Records that this controller is no longer active. It keeps recording heartbeats.
    pub fn step_down(&mut self) {
        self.forget_commands();
        self.active_since = None;
    }

    fn forget_commands(&mut self) {
        self.forget_batch();
        self.forget_registrations();
        for contact in self.contacts.values_mut() {
            contact.queued_at = None;
            contact.free_since = None;
        }
        self.proofs.clear();
        self.log_ends.clear();
        self.progress = ScanProgress::default();
    }

    fn forget_batch(&mut self) {
        self.fencing.clear();
        self.deposing.clear();
    }

    /// Forgets registrations that may never commit, because they would make heartbeats of the committed registration look outdated. If one
    /// commits after all, its first heartbeat creates a new contact.
    fn forget_registrations(&mut self) {
        for (broker, (epoch, replaced)) in std::mem::take(&mut self.registering) {
            if self.contact(broker, epoch).is_some() {
                self.contacts.remove(&broker);
                self.contacts.extend(replaced.map(|contact| (broker, contact)));
            }
        }
    }

    /// Records that the last batch of [`super::batch::run_batch`] was applied, or certainly never will be. Must not be
    /// called while the batch's outcome is unknown.
    pub fn batch_finished(&mut self, applied: bool) {
        self.forget_batch();
        self.unconfirmed.batch_finished(applied);
        if applied {
            self.registering.clear();
        } else {
            self.forget_registrations();
            self.progress = ScanProgress::default();
        }
    }

    /// How many observers are missing because no disk in their area has room for them.
    pub(crate) fn observers_without_room(&self) -> usize {
        self.progress.observers.without_room
    }

    /// Whether this controller is active.
    pub fn is_active(&self) -> bool {
        self.active_since.is_some()
    }

    /// Since when this controller is active.
    pub fn active_since(&self) -> Option<Millis> {
        self.active_since
    }

    /// What is known of a broker under this registration.
    pub fn contact(&self, broker: BrokerId, epoch: BrokerEpoch) -> Option<&Contact> {
        self.contacts.get(&broker).filter(|c| c.epoch == epoch)
    }

    /// Records a heartbeat. Returns false if the heartbeat is ignored, because it belongs to a registration or stream
    /// that has been replaced, or because the table of contacts is full.
    pub fn on_heartbeat(&mut self, image: &MetadataImage, heartbeat: &Heartbeat, now: Millis) -> bool {
        self.check_own_pause(now);
        let is_new = !self.contacts.contains_key(&heartbeat.broker);
        if is_new && self.contacts.len() >= BROKERS_MAX {
            // Standby controllers keep the contacts of removed brokers until the room is needed.
            self.contacts.retain(|id, _| image.brokers.get(*id).is_some());
        }
        let full = is_new && self.contacts.len() >= BROKERS_MAX;
        let outdated = self.contacts.get(&heartbeat.broker).is_some_and(|c| c.epoch > heartbeat.epoch);
        if full || outdated {
            return false;
        }
        let contact = self.contacts.entry(heartbeat.broker).or_default();
        if contact.epoch != heartbeat.epoch {
            *contact = Contact { epoch: heartbeat.epoch, active_since: self.active_since, ..Contact::default() };
        }
        contact.on_heartbeat(image.batch_no, heartbeat, now)
    }

    /// Records a heartbeat and says how to answer it. `quorum_fresh`: a quorum has confirmed within the minimum
    /// election timeout that this controller leads.
    ///
    /// A replaced leader must stop serving within one lease after its replacement was committed. So the answer also
    /// depends on the batch that is still being written.
    pub fn answer_heartbeat(
        &mut self,
        image: &MetadataImage,
        heartbeat: &Heartbeat,
        now: Millis,
        quorum_fresh: bool,
    ) -> HeartbeatDecision {
        let known = image.brokers.get(heartbeat.broker).map(|b| b.epoch);
        let counts = known == Some(heartbeat.epoch) && self.on_heartbeat(image, heartbeat, now);
        if counts && self.unconfirmed.on_heartbeat(heartbeat) {
            self.progress.review.schedule_pass();
        }
        // If the heartbeat's epoch is higher than the image's, this controller has not applied the registration yet.
        if !quorum_fresh || !self.is_active() || known.is_some_and(|epoch| epoch < heartbeat.epoch) {
            return HeartbeatDecision::Silent;
        }
        let broker = match lookup::registration(image, heartbeat.broker, heartbeat.epoch) {
            Ok(broker) => broker,
            Err(error) => return refuse(image, error),
        };
        let regressed = self.contact(broker.id, broker.epoch).is_some_and(|c| c.regressed);
        if regressed && broker.is_fenced() {
            return refuse(image, lookup::stale_epoch(broker, heartbeat.epoch));
        }
        let fencing = self.fencing.contains(&(broker.id, broker.epoch));
        if !counts || regressed || fencing {
            return HeartbeatDecision::Silent;
        }
        let may_stop = heartbeat.wants_shutdown && self.may_stop(image, broker);
        let committed = image.batch_no;
        let renews_at = self.deposing.get(&broker.id).copied().unwrap_or(committed).max(committed);
        let answer = HeartbeatAnswer { committed, renews_at, fenced: broker.is_fenced(), may_stop, error: None };
        let asks = match broker.state {
            BrokerState::Fenced => heartbeat.wants_unfence && !heartbeat.wants_shutdown,
            BrokerState::Active => heartbeat.wants_shutdown,
            BrokerState::ShuttingDown => false,
        };
        let contact = self.contacts.get_mut(&broker.id);
        let submit = asks && contact.is_some_and(|c| c.may_queue(self.timers.lease_ms, now));
        HeartbeatDecision::Answer { answer, submit }
    }

    /// Whether a broker that is shutting down may stop. It must lead nothing and be in no ISR, and every other unfenced
    /// broker must have applied those changes, so that no broker still sends clients to it.
    fn may_stop(&mut self, image: &MetadataImage, broker: &Broker) -> bool {
        if broker.is_fenced() {
            return true;
        }
        let Some(contact) = self.contacts.get_mut(&broker.id) else { return false };
        if broker.is_active() || image.topics.in_sync_replicas_on(broker.id).next().is_some() {
            contact.free_since = None;
            return false;
        }
        let free = *contact.free_since.get_or_insert(image.batch_no);
        self.yet_to_apply(image, free).iter().all(|other| *other == broker.id)
    }

    /// Unfenced brokers that are not known to have applied this batch.
    pub fn yet_to_apply(&self, image: &MetadataImage, batch_no: BatchNo) -> Vec<BrokerId> {
        let has = |b: &Broker| self.contact(b.id, b.epoch).is_some_and(|c| c.applied >= batch_no);
        image.brokers.iter().filter(|b| !b.is_fenced() && !has(b)).map(|b| b.id).collect()
    }

    /// Records that a heartbeat stream broke. Ignored if a newer stream has replaced it.
    pub fn on_reset(&mut self, broker: BrokerId, stream: u64) {
        if let Some(contact) = self.contacts.get_mut(&broker).filter(|c| c.stream == stream) {
            contact.reset = true;
            contact.stream = 0;
        }
    }

    /// Records whether a broker's heartbeat reported low disk space.
    pub fn on_disk_room(&mut self, broker: BrokerId, is_short: bool) {
        if !is_short {
            self.short_of_room.remove(&broker);
        } else if self.short_of_room.len() < BROKERS_MAX {
            self.short_of_room.insert(broker);
        }
    }

    /// Records the deleted topics that a heartbeat has offered for discarding. Call it after [`Self::on_disk_room`].
    pub fn on_discardable(&mut self, broker: BrokerId, topics: Option<Vec<TopicId>>) {
        match topics.filter(|_| self.short_of_room.contains(&broker)) {
            Some(topics) => self.discardable.insert(broker, topics),
            None => self.discardable.remove(&broker),
        };
    }

    /// The time to record for something that is decided now. It is this controller's, unless most clocks disagree.
    pub(crate) fn date(&self, now: Now) -> Millis {
        self.clocks.event_date(now, now.wall)
    }

    /// The time by which the notes about elections end. Neither one clock that is ahead nor a leap of all advances it.
    pub(crate) fn time_reached(&self, now: Now) -> Millis {
        self.clocks.time_for(UNCLEAN_SHOWN_MS, now)
    }

    /// Records another node's wall clock, in ms since 1970. 0 means that it was not reported.
    pub fn on_clock(&mut self, owner: ClockOwner, wall: Millis, now: Millis) {
        self.clocks.set(owner, wall, now);
    }

    /// Records that a broker with this epoch has applied this batch, and that its history matches this controller's.
    /// Brokers that registered after the takeover do not count, because they may have learned their history from this
    /// controller.
    pub fn on_history_confirmed(&mut self, epoch: BrokerEpoch, applied: BatchNo) {
        let is_independent = self.independent_before.is_some_and(|(_, newest)| epoch <= newest);
        self.is_confirmed |= is_independent && applied >= self.base;
    }

    /// Whether this controller can assume that it has every committed change, and may therefore make irreversible
    /// decisions. If its disk had been replaced by an old copy, it would lack some changes, and brokers that have them
    /// would contradict it within a session timeout.
    pub(super) fn has_all_changes(&self, now: Millis) -> bool {
        let waited = |since: Millis| now.saturating_sub(since) >= self.timers.session_timeout_ms;
        self.is_confirmed || self.active_since.is_some_and(waited)
    }

    /// Records that the request in this broker's last heartbeat has been decided, so that the next one can be queued.
    pub(super) fn request_decided(&mut self, broker: BrokerId) {
        if let Some(contact) = self.contacts.get_mut(&broker) {
            contact.queued_at = None;
        }
    }

    /// A batch that is being written registers the broker. That counts as a heartbeat.
    pub(super) fn registered(&mut self, broker: BrokerId, epoch: BrokerEpoch, batch: BatchNo, now: Millis) {
        self.fenced_in.insert(broker, batch);
        let replaced = self.contacts.insert(broker, Contact { epoch, last: now, ..Contact::default() });
        self.registering.entry(broker).or_insert((epoch, replaced)).0 = epoch;
        self.forget_reports(broker);
    }

    /// A batch that is being written removes the broker. If the batch fails, the broker's next heartbeat creates a new
    /// contact.
    pub(super) fn removed(&mut self, broker: BrokerId) {
        self.contacts.remove(&broker);
        self.clocks.forget(ClockOwner::Broker(broker));
        self.reports.forget(broker);
        self.outages.forget(broker);
        self.watch.presence.forget(broker);
        self.fenced_in.remove(&broker);
        self.forget_reports(broker);
        self.progress.rescan_broker(broker);
    }

    fn forget_reports(&mut self, broker: BrokerId) {
        self.discardable.remove(&broker);
        self.short_of_room.remove(&broker);
        self.proofs.remove(&broker);
        for ends in self.log_ends.values_mut() {
            ends.remove(&broker);
        }
    }

    /// The partitions that this registration has proved, once its proof is complete.
    pub(super) fn complete_proof(&self, at: BrokerRef) -> Option<&BTreeSet<TopicPartition>> {
        self.proofs.get(&at.broker).filter(|p| p.complete && p.epoch == at.epoch).map(|p| &p.proved)
    }

    /// A batch that is being written unfences the broker.
    pub(super) fn unfenced(&mut self, broker: BrokerId, now: Millis) {
        self.watch.presence.unfenced(broker, now);
        self.restart_hold(broker, now);
    }

    /// Makes the broker wait for the whole hold time again before leadership returns to it.
    pub(super) fn restart_hold(&mut self, broker: BrokerId, now: Millis) {
        if let Some(contact) = self.contacts.get_mut(&broker) {
            contact.active_since = Some(now);
        }
    }

    /// A batch that is being written fences this registration.
    pub(super) fn fenced(&mut self, at: BrokerRef, batch: BatchNo) {
        self.fencing.insert((at.broker, at.epoch));
        self.fenced_in.insert(at.broker, batch);
    }

    /// A batch that is being written takes a leadership away from this broker.
    pub(super) fn deposed(&mut self, leader: BrokerId, batch: BatchNo) {
        self.deposing.insert(leader, batch);
    }

    /// The batch that a broker must have applied before it is unfenced: its image must show its registration and its
    /// last fencing.
    pub(super) fn must_have_applied(&self, broker: BrokerId) -> BatchNo {
        self.fenced_in.get(&broker).copied().unwrap_or(self.base)
    }

    /// The latest time at which this controller or its predecessor may have answered a heartbeat of this broker.
    pub fn last_heard(&self, broker: BrokerId) -> Option<Millis> {
        self.contacts.get(&broker).map(|c| c.last).max(self.active_since)
    }

    /// If this controller was itself paused for more than a lease, it may have missed heartbeats. It then listens for one lease before it
    /// fences anybody.
    pub(super) fn check_own_pause(&mut self, now: Millis) {
        if now.saturating_sub(self.last_awake) > self.timers.lease_ms {
            self.fences_from = self.fences_from.max(now + self.timers.lease_ms);
        }
        self.last_awake = self.last_awake.max(now);
    }

    /// Whether the broker is demonstrably running: its stream is open, and it has sent a heartbeat within a lease.
    pub(super) fn is_heard(&self, broker: &Broker, now: Millis) -> bool {
        let contact = self.contact(broker.id, broker.epoch);
        contact.is_some_and(|c| !c.reset && now.saturating_sub(c.last) <= self.timers.lease_ms)
    }

    /// Whether the broker has been behind the committed metadata for a session timeout.
    pub fn is_lagging(&self, broker: &Broker, now: Millis) -> bool {
        let contact = self.contact(broker.id, broker.epoch);
        contact.is_some_and(|c| c.is_behind_for(self.timers.session_timeout_ms, now))
    }

    /// Active brokers that lag.
    pub(super) fn lagging(&self, image: &MetadataImage, now: Millis) -> BTreeSet<BrokerId> {
        image.brokers.iter().filter(|b| b.is_active() && self.is_lagging(b, now)).map(|b| b.id).collect()
    }

    /// Active brokers that have lagged for so long that any other broker is a better leader.
    pub(super) fn far_behind(&self, image: &MetadataImage, now: Millis) -> BTreeSet<BrokerId> {
        let limit_ms = FAR_BEHIND_SESSIONS * self.timers.session_timeout_ms;
        let is_far_behind = |b: &Broker| self.contact(b.id, b.epoch).is_some_and(|c| c.is_behind_for(limit_ms, now));
        image.brokers.iter().filter(|b| b.is_active() && is_far_behind(b)).map(|b| b.id).collect()
    }

    /// Whether the broker has been active and up to date for so long that leadership may return to it.
    pub(super) fn is_steady(&self, broker: &Broker, now: Millis) -> bool {
        let since = match self.contact(broker.id, broker.epoch) {
            Some(contact) if contact.reset => None,
            Some(contact) => contact.active_since,
            None => self.active_since,
        };
        broker.is_active()
            && !self.is_lagging(broker, now)
            && !self.standing().lagged_recently.contains(&broker.id)
            && since.is_some_and(|at| now.saturating_sub(at) >= PREFERRED_HOLD_MS)
    }
}

fn refuse(image: &MetadataImage, error: ApiError) -> HeartbeatDecision {
    let committed = image.batch_no;
    let answer = HeartbeatAnswer { committed, renews_at: committed, fenced: true, may_stop: false, error: Some(error) };
    HeartbeatDecision::Answer { answer, submit: false }
}

#[cfg(test)]
mod tests;
