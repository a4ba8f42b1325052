//! The broker's membership in the cluster as a pure state machine: register, prove which replicas survived the restart,
//! get unfenced, hold a lease, leave. The broker asks to be unfenced only when its image shows its registration as
//! proved, and all partitions of that image are open. A process registers once, and stops if another process registers
//! with the same broker id.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub use super::heartbeats::{Heartbeat, HeartbeatAnswer};
use super::heartbeats::{HeartbeatSchedule, LeaseRenewal, RttSettings};
use crate::limits::{PROOF_RETRY_MS, REGISTER_RETRY_MS, STOP_PATIENCE_MS};
use broker_replica::lease::Lease;
use protocol::error::ErrorCode;
use protocol::ids::{BatchNo, BrokerEpoch, BrokerId, ControllerId, Millis};
use protocol::metadata::brokers::BrokerState;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::timers::Timers;
use std::collections::BTreeSet;

/// What an image says about this broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImageSummary {
    /// Number of the last batch in the image.
    pub batch_no: BatchNo,
    /// The broker's registration: epoch, state, and whether its restart proof was accepted. None if it was never
    /// registered.
    pub me: Option<(BrokerEpoch, BrokerState, bool)>,
    /// `lease.grace.ms`
    pub grace_ms: Millis,
    /// Whether this broker must send heartbeats at the full rate. Either it is in an ISR and may need a lease to lead,
    /// or a broker is shutting down and waits for all brokers to report that they have applied its leadership moves.
    pub wanted: bool,
}

impl ImageSummary {
    /// Reads an image.
    pub fn of(image: &MetadataImage, me: BrokerId) -> Self {
        let grace_ms = image
            .config_number(ConfigResource::Cluster, "lease.grace.ms")
            .expect("values were checked against the schema before they entered the log");
        let leaving = image.brokers.iter().any(|b| b.state == BrokerState::ShuttingDown);
        let wanted = leaving || image.topics.in_sync_replicas_on(me).next().is_some();
        let me = image.brokers.get(me).map(|b| (b.epoch, b.state, b.proved));
        Self { batch_no: image.batch_no, me, grace_ms, wanted }
    }
}

/// An event for the state machine to handle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Input {
    /// All partition directories were recovered or set aside, so the broker can register.
    Recovered,
    /// Before a registration: the active controller has applied this batch, and this broker must get there, too.
    ActiveControllerAt(BatchNo),
    /// `Register` succeeded.
    Registered {
        /// This broker's epoch.
        epoch: BrokerEpoch,
        /// `max.inter.dc.rtt.ms` of the controller; 0 if it does not say.
        rtt_ms: Millis,
    },
    /// `Register` failed.
    RegisterFailed(ErrorCode),
    /// `StoreEpoch` is durable.
    EpochStored,
    /// `Prove` succeeded.
    ProofTaken,
    /// `Prove` failed.
    ProofFailed(ErrorCode),
    /// An image was applied.
    Image(ImageSummary),
    /// All local replicas match the image with this batch number.
    Reconciled(BatchNo),
    /// A controller has answered a heartbeat.
    Answer(HeartbeatAnswer),
    /// A stream to a controller is open, so heartbeats reach it.
    Connected,
    /// The process was asked to stop.
    Stop,
    /// Time has passed.
    Tick,
}

/// Why the process must stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FatalReason {
    /// Another process has registered for this broker.
    #[error("broker epoch {mine:?} is no longer the registered one: another process took this broker's place")]
    Replaced {
        /// This process's epoch.
        mine: Option<BrokerEpoch>,
    },
    /// The cluster refuses this process, and trying again would not help.
    #[error("the cluster refuses this broker: {0}")]
    Refused(ErrorCode),
    /// The controllers lack changes that a broker has applied.
    #[error(
        "the controllers have lost confirmed changes, as when they were formatted again or run on old copies of their disks. \
         This broker has not joined them: keep its data directory, and name it with --broker-data in `seawall quorum recover`"
    )]
    LostChanges,
}

/// What to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Register with the active controller. Answered by `Registered` or `RegisterFailed`.
    Register,
    /// Store the broker epoch and the boot id. Answered by `EpochStored`.
    StoreEpoch(BrokerEpoch),
    /// Send the restart proof, even if it names no partition. Answered by `ProofTaken` or `ProofFailed`.
    Prove(BrokerEpoch),
    /// Send a heartbeat.
    Heartbeat(Heartbeat),
    /// The lease has changed.
    Lease(Lease),
    /// Another controller is active: leaderless replicas report to it again, and ISR changes go there.
    ActiveController(ControllerId),
    /// The metadata feed stays behind what is committed: follow another controller.
    ChangeFeedSource,
    /// The broker has left the cluster; the process can end.
    Stopped {
        /// Whether its leaderships were moved first, or there were none.
        released: bool,
    },
    /// Stop the process at once.
    Fatal(FatalReason),
}

/// The broker's stage in its lifecycle, as shown to operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// It recovers its partitions.
    Recovering,
    /// It asks for a registration.
    Registering,
    /// It is registered and fenced, and not yet ready to be unfenced.
    CatchingUp,
    /// It is ready and waits to be unfenced.
    Waiting,
    /// It is unfenced and serving.
    Active,
    /// It is leaving.
    ShuttingDown,
    /// It has left.
    Stopped,
}

/// The state machine.
#[derive(Debug, Clone)]
pub struct Lifecycle {
    settings: RttSettings,
    timers: Timers,
    recovered: bool,
    epoch: Option<BrokerEpoch>,
    /// When to register; None while a request is under way, and once it has succeeded.
    register_at: Option<Millis>,
    /// Set while another process with another disk holds this broker id. That process's session may still expire until
    /// this time.
    duplicate_until: Option<Millis>,
    epoch_stored: bool,
    /// When to send the restart proof, unless it is accepted by then; None while it is under way.
    prove_at: Option<Millis>,
    image: ImageSummary,
    /// While this broker is fenced and proved: the first image that showed this. All partitions of that image must be
    /// open before the broker asks to be unfenced.
    ready_from: Option<BatchNo>,
    reconciled: BatchNo,
    renewal: LeaseRenewal,
    heartbeats: HeartbeatSchedule,
    active_controller: Option<ControllerId>,
    /// A committed batch that the image lacks, and since when.
    behind: Option<(BatchNo, Millis)>,
    /// The controller that has reported the newest batch, and that batch.
    furthest: Option<(ControllerId, BatchNo)>,
    /// When the process was asked to stop, and the first heartbeat after that.
    stopping: Option<(Millis, u64)>,
    /// There was a `Stopped` or `Fatal`.
    ended: bool,
}

impl Lifecycle {
    /// The state of a process that has just started.
    pub fn new(timers: Timers) -> Self {
        Self {
            settings: RttSettings::new(timers.rtt_ms),
            timers,
            recovered: false,
            epoch: None,
            register_at: Some(0),
            duplicate_until: None,
            epoch_stored: false,
            prove_at: Some(0),
            image: ImageSummary { batch_no: BatchNo(0), me: None, grace_ms: 0, wanted: false },
            ready_from: None,
            reconciled: BatchNo(0),
            renewal: LeaseRenewal::new(timers.lease_ms),
            heartbeats: HeartbeatSchedule::new(timers.broker_heartbeat_ms),
            active_controller: None,
            behind: None,
            furthest: None,
            stopping: None,
            ended: false,
        }
    }

    /// Handles one input.
    pub fn step(&mut self, input: Input, now: Millis, effects: &mut Vec<Effect>) {
        if self.ended {
            return;
        }
        match input {
            Input::Recovered => self.recovered = true,
            Input::ActiveControllerAt(batch_no) => self.must_reach(batch_no, now),
            Input::Registered { epoch, rtt_ms } => {
                self.settings.on_registered(rtt_ms);
                self.update_timers(effects);
                self.on_registered(epoch, now, effects);
            }
            Input::RegisterFailed(code) => self.on_register_failed(code, now, effects),
            Input::EpochStored => self.epoch_stored = true,
            Input::ProofTaken => self.prove_at = Some(now + self.timers.session_timeout_ms),
            Input::ProofFailed(code) => self.on_proof_failed(code, now, effects),
            Input::Image(image) => self.on_image(image, now, effects),
            Input::Reconciled(batch_no) => self.reconciled = self.reconciled.max(batch_no),
            Input::Answer(answer) => self.on_answer(answer, now, effects),
            Input::Connected => self.heartbeats.on_connected(now),
            Input::Stop => {
                let first = self.renewal.next_seq();
                self.stopping.get_or_insert((now, first));
                self.heartbeats.hurry(now);
            }
            Input::Tick => {}
        }
        if !self.ended {
            self.send_what_is_due(now, effects);
        }
    }

    /// Takes the wall time at which a heartbeat has just left, so that all brokers come to send theirs at the same moments.
    pub fn align_heartbeats(&mut self, wall_ms: u64) {
        self.heartbeats.align(wall_ms);
    }

    /// Applies the list of all voters. No controller outside it can become active.
    pub fn voters(&mut self, voters: &BTreeSet<ControllerId>, now: Millis, effects: &mut Vec<Effect>) {
        if !self.ended {
            self.settings.on_voters(voters, now);
            self.update_timers(effects);
        }
    }

    /// Follows the smallest `max.inter.dc.rtt.ms` that is known. A shorter lease applies to the current one, too.
    fn update_timers(&mut self, effects: &mut Vec<Effect>) {
        let timers = self.settings.timers();
        if timers != self.timers {
            let before = self.renewal.lease();
            self.timers = timers;
            self.renewal.set_length(timers.lease_ms);
            self.heartbeats.set_interval(timers.broker_heartbeat_ms);
            self.publish_lease(before, effects);
        }
    }

    fn on_registered(&mut self, epoch: BrokerEpoch, now: Millis, effects: &mut Vec<Effect>) {
        if self.epoch.is_some() {
            return;
        }
        self.epoch = Some(epoch);
        self.ready_from = (self.is_fenced() && self.is_proved()).then_some(self.image.batch_no);
        self.register_at = None;
        self.heartbeats.hurry(now);
        effects.push(Effect::StoreEpoch(epoch));
        self.check_not_replaced(effects);
    }

    fn on_register_failed(&mut self, code: ErrorCode, now: Millis, effects: &mut Vec<Effect>) {
        if self.epoch.is_some() {
            return;
        }
        if code == ErrorCode::RefusedBySafetyRule {
            return self.fatal(FatalReason::LostChanges, effects);
        }
        // The process with the other disk may be dead already, so its session gets time to end.
        let session_ends = match code {
            ErrorCode::DuplicateBroker => {
                *self.duplicate_until.get_or_insert(now.saturating_add(self.timers.session_timeout_ms))
            }
            _ => now,
        };
        if code.next() == protocol::error::Next::GiveUp && now >= session_ends {
            return self.fatal(FatalReason::Refused(code), effects);
        }
        self.register_at = Some(now + REGISTER_RETRY_MS);
    }

    fn on_proof_failed(&mut self, code: ErrorCode, now: Millis, effects: &mut Vec<Effect>) {
        if code == ErrorCode::StaleBrokerEpoch {
            return self.fatal(FatalReason::Replaced { mine: self.epoch }, effects);
        }
        self.prove_at = Some(now + PROOF_RETRY_MS);
    }

    fn on_image(&mut self, image: ImageSummary, now: Millis, effects: &mut Vec<Effect>) {
        if image.batch_no < self.image.batch_no {
            return;
        }
        self.image = image;
        if !self.rests() {
            self.heartbeats.need_lease();
        }
        let ready = self.is_fenced() && self.is_proved();
        self.ready_from = self.ready_from.or(Some(image.batch_no)).filter(|_| ready);
        self.check_not_replaced(effects);
        if self.behind.is_some_and(|(goal, _)| image.batch_no >= goal) {
            self.behind = None;
        }
        let before = self.renewal.lease();
        self.renewal.on_applied(image.batch_no, image.grace_ms, now);
        if self.is_fenced() {
            self.renewal.revoke();
        }
        self.publish_lease(before, effects);
    }

    /// State of this process's registration in the image, and whether its restart proof was accepted.
    fn registration(&self) -> Option<(BrokerState, bool)> {
        let (epoch, state, proved) = self.image.me?;
        (Some(epoch) == self.epoch).then_some((state, proved))
    }

    fn is_fenced(&self) -> bool {
        self.registration().is_some_and(|(state, _)| state == BrokerState::Fenced)
    }

    fn is_proved(&self) -> bool {
        self.registration().is_some_and(|(_, proved)| proved)
    }

    /// The proof lists the partitions of the image, so it waits for an image with this registration. Until it registered,
    /// the broker may have counted as active, and been put into the ISR of partitions that an older image lacks.
    fn owes_proof(&self) -> bool {
        self.registration().is_some_and(|(_, proved)| !proved)
    }

    fn check_not_replaced(&mut self, effects: &mut Vec<Effect>) {
        let registered = self.image.me.map(|(epoch, ..)| epoch);
        if self.epoch.is_some() && registered > self.epoch {
            self.fatal(FatalReason::Replaced { mine: self.epoch }, effects);
        }
    }

    fn on_answer(&mut self, answer: HeartbeatAnswer, now: Millis, effects: &mut Vec<Effect>) {
        match answer.error {
            Some(ErrorCode::StaleBrokerEpoch) => {
                return self.fatal(FatalReason::Replaced { mine: self.epoch }, effects);
            }
            Some(code @ (ErrorCode::WrongCluster | ErrorCode::WrongIncarnation)) => {
                return self.fatal(FatalReason::Refused(code), effects);
            }
            _ => {}
        }
        self.settings.on_answer(answer.controller, answer.active, answer.rtt_ms, now);
        self.update_timers(effects);
        self.note_position(&answer, now);
        if !answer.active || answer.error.is_some() {
            if self.active_controller == Some(answer.controller) {
                self.heartbeats.active_lost(now);
            }
            return;
        }
        self.heartbeats.on_answer(answer.seq, self.rests());
        if self.active_controller != Some(answer.controller) {
            self.active_controller = Some(answer.controller);
            // Resend the proof now, because the previous controller may have lost it.
            self.prove_at = self.prove_at.map(|_| now);
            effects.push(Effect::ActiveController(answer.controller));
        }
        self.must_reach(answer.committed, now);
        if !answer.fenced {
            let before = self.renewal.lease();
            self.renewal.on_answer(answer.seq, answer.renews_at, now);
            // If the image shows this broker as fenced, the answer may predate the fencing. It counts only once an
            // image shows the broker as unfenced.
            if !self.is_fenced() {
                self.renewal.on_applied(self.image.batch_no, self.image.grace_ms, now);
            }
            self.publish_lease(before, effects);
        }
        if answer.may_stop && self.stopping.is_some_and(|(_, first)| answer.seq >= first) {
            self.finish(true, effects);
        }
    }

    /// A broker that is cut off from the active controller may follow a standby that is cut off too. Only another standby
    /// can then tell it that it was fenced. Until it knows, it keeps its clients waiting for writes that cannot commit.
    fn note_position(&mut self, answer: &HeartbeatAnswer, now: Millis) {
        if answer.error.is_some() || answer.committed <= self.image.batch_no {
            return;
        }
        if self.furthest.is_none_or(|(_, batch_no)| answer.committed >= batch_no) {
            self.furthest = Some((answer.controller, answer.committed));
        }
        if now > self.renewal.lease().valid_until {
            self.must_reach(answer.committed, now);
        }
    }

    /// The controller whose feed to follow after [`Effect::ChangeFeedSource`], if one is known to have more than the image.
    pub fn controller_ahead(&self) -> Option<ControllerId> {
        self.furthest.filter(|(_, batch_no)| *batch_no > self.image.batch_no).map(|(controller, _)| controller)
    }

    fn must_reach(&mut self, committed: BatchNo, now: Millis) {
        if committed > self.image.batch_no {
            self.behind.get_or_insert((committed, now));
        }
    }

    fn publish_lease(&self, before: Lease, effects: &mut Vec<Effect>) {
        let lease = self.renewal.lease();
        if lease != before {
            effects.push(Effect::Lease(lease));
        }
    }

    fn fatal(&mut self, reason: FatalReason, effects: &mut Vec<Effect>) {
        if !self.ended {
            self.ended = true;
            effects.push(Effect::Fatal(reason));
        }
    }

    fn finish(&mut self, released: bool, effects: &mut Vec<Effect>) {
        self.ended = true;
        effects.push(Effect::Stopped { released });
    }

    fn send_what_is_due(&mut self, now: Millis, effects: &mut Vec<Effect>) {
        if let Some((since, _)) = self.stopping {
            // Without a registration there is nothing to wait for.
            if self.epoch.is_none() || self.image.me.is_none() {
                return self.finish(true, effects);
            }
            if now >= since.saturating_add(STOP_PATIENCE_MS) {
                return self.finish(false, effects);
            }
        }
        if self.recovered && self.register_at.take_if(|at| now >= *at).is_some() {
            effects.push(Effect::Register);
        }
        if let Some((_, since)) = self.behind
            && now >= since + self.timers.session_timeout_ms
        {
            self.behind = None;
            effects.push(Effect::ChangeFeedSource);
        }
        let Some(epoch) = self.epoch.filter(|_| self.epoch_stored) else { return };
        if self.owes_proof() && self.prove_at.take_if(|at| now >= *at).is_some() {
            effects.push(Effect::Prove(epoch));
        }
        if now >= self.heartbeats.due_at() {
            effects.push(Effect::Heartbeat(self.heartbeat(epoch, now)));
        }
    }

    fn heartbeat(&mut self, epoch: BrokerEpoch, now: Millis) -> Heartbeat {
        let wants_shutdown = self.stopping.is_some();
        let wants_unfence = !wants_shutdown && self.is_ready();
        let seq = self.renewal.on_send(now);
        let active_only = self.heartbeats.on_send(seq, now);
        let only = self.active_controller.filter(|_| active_only);
        Heartbeat { only, epoch, seq, applied: self.image.batch_no, wants_unfence, wants_shutdown }
    }

    /// Whether this broker is active but nobody needs its lease, so that it may send fewer heartbeats.
    fn rests(&self) -> bool {
        let active = self.registration().is_some_and(|(state, _)| state == BrokerState::Active);
        self.stopping.is_none() && !self.image.wanted && active
    }

    /// Whether this broker is fenced but ready to be unfenced. It need not have reconciled newer images, since a busy
    /// cluster produces one every few milliseconds.
    fn is_ready(&self) -> bool {
        self.ready_from.is_some_and(|from| self.reconciled >= from)
    }

    /// The current lease.
    pub fn lease(&self) -> Lease {
        self.renewal.lease()
    }

    /// This broker's epoch, once it is registered.
    pub fn epoch(&self) -> Option<BrokerEpoch> {
        self.epoch
    }

    /// How far the broker has come.
    pub fn phase(&self) -> Phase {
        if self.ended {
            Phase::Stopped
        } else if self.stopping.is_some() {
            Phase::ShuttingDown
        } else if !self.recovered {
            Phase::Recovering
        } else if self.epoch.is_none() {
            Phase::Registering
        } else if self.registration().is_some_and(|(state, _)| state != BrokerState::Fenced) {
            Phase::Active
        } else if self.is_ready() {
            Phase::Waiting
        } else {
            Phase::CatchingUp
        }
    }

    /// When `Tick` is wanted at the latest.
    pub fn next_deadline(&self) -> Option<Millis> {
        if self.ended {
            return None;
        }
        let sends_heartbeats = self.epoch.is_some() && self.epoch_stored;
        let register = self.register_at.filter(|_| self.recovered);
        let proof = self.prove_at.filter(|_| sends_heartbeats && self.owes_proof());
        let behind = self.behind.map(|(_, since)| since + self.timers.session_timeout_ms);
        let patience = self.stopping.map(|(since, _)| since.saturating_add(STOP_PATIENCE_MS));
        let heartbeat = sends_heartbeats.then_some(self.heartbeats.due_at());
        [register, proof, behind, patience, heartbeat].into_iter().flatten().min()
    }
}

#[cfg(test)]
#[path = "state/tests.rs"]
mod tests;
