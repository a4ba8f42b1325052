//! Runs the state machine of [`super::state`] and carries out its effects.
//!
//! This task runs on a separate runtime from the shards, so that load never costs the broker its lease.

use protocol::ids::{BrokerEpoch, BrokerId, ControllerId, Millis};
use protocol::metadata::record::Endpoint;
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::common::v1::{NodeReport, UnreachableBroker};
use protocol::rpc::pb::lifecycle::v1 as wire;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use transport::clock;

use super::heartbeat_streams::HeartbeatStreams;
use super::loads::LoadReports;
use super::parts::Event;
pub use super::parts::{HistoryPoint, LifecycleParts, Registrant};
use super::registration::{register, send_proof, store_epoch};
use super::state::{Effect, FatalReason, Heartbeat, HeartbeatAnswer, ImageSummary, Input, Lifecycle};
use crate::{limits, metrics};
use broker_engine::fatal::Fatal;
use broker_engine::mailbox::message::Control;
use broker_replica::lease::Lease;

/// The most characters of an error that are reported: every heartbeat repeats it.
const REPORTED_ERROR_CHARS_MAX: usize = 500;

pub struct LifecycleTask {
    parts: Arc<LifecycleParts>,
    state: Lifecycle,
    streams: HeartbeatStreams,
    loads: LoadReports,
    events: mpsc::Sender<Event>,
    queue: mpsc::Receiver<Event>,
    /// The previous epoch that this registration claimed.
    claimed: BrokerEpoch,
    /// Whether the controller will accept a restart proof for the claimed epoch.
    proof_admissible: bool,
    /// Whether the controllers have what an earlier process had applied.
    history_confirmed: bool,
    ended: Option<bool>,
}

impl LifecycleTask {
    pub fn new(parts: LifecycleParts) -> Self {
        let (events, queue) = mpsc::channel(limits::LIFECYCLE_QUEUE);
        let parts = Arc::new(parts);
        Self {
            state: Lifecycle::new(parts.timers),
            streams: HeartbeatStreams::new(parts.clone(), events.clone()),
            loads: LoadReports::new(parts.handles.vitals.clone()),
            parts,
            events,
            queue,
            claimed: BrokerEpoch(0),
            proof_admissible: false,
            history_confirmed: false,
            ended: None,
        }
    }

    /// Runs until the broker has left the cluster. Returns whether its leaderships were moved first.
    pub async fn run(mut self) -> bool {
        let mut images = self.parts.handles.images.subscribe();
        // Also handle an image that was published before this task started.
        images.mark_changed();
        let mut stop_seen = false;
        let history = self.parts.handles.controllers.history.clone();
        let mut voters = self.parts.handles.controllers.voters();
        loop {
            let wait = self.until_deadline();
            let stop_asked = self.parts.handles.stop_asked.clone();
            tokio::select! {
                event = self.queue.recv() => {
                    if let Some(event) = event {
                        self.on_event(event);
                    }
                }
                _ = images.changed() => {
                    let image = self.parts.handles.images.load();
                    ::metrics::gauge!(metrics::METADATA_BATCH).set(image.batch_no.0 as f64);
                    self.step(Input::Image(ImageSummary::of(&image, self.parts.registrant.me)));
                    self.step(Input::Reconciled(image.batch_no));
                    // Partitions are recovered before this task starts, but the broker also needs an image in order to
                    // register.
                    if image.cluster.is_formed() {
                        self.step(Input::Recovered);
                    }
                }
                Ok(()) = voters.changed() => self.take_voters(&voters.borrow_and_update()),
                // The cluster was recovered as a new incarnation: no controller is left that could move leaderships.
                () = history.ended() => return false,
                () = stop_asked.cancelled(), if !stop_seen => {
                    stop_seen = true;
                    self.step(Input::Stop);
                }
                () = tokio::time::sleep(wait) => self.step(Input::Tick),
            }
            let phase = self.state.phase();
            self.parts.phase.send_if_modified(|known| std::mem::replace(known, phase) != phase);
            let remaining = self.state.lease().valid_until as f64 - clock::now() as f64;
            ::metrics::gauge!(metrics::LEASE_MS).set(remaining);
            if let Some(released) = self.ended {
                return released;
            }
        }
    }

    fn until_deadline(&self) -> Duration {
        let now = clock::now();
        let next = self.state.next_deadline().unwrap_or(now + limits::LIFECYCLE_TICK_MS);
        Duration::from_millis(next.saturating_sub(now).min(limits::LIFECYCLE_TICK_MS))
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Input(input) => self.step(input),
            Event::Answer(answer, findings) => {
                self.loads.on_answer(&answer);
                if answer.active && answer.error.is_none() {
                    self.report_findings(findings);
                }
                let active = answer.active && !self.parts.handles.controllers.history.is_diverged();
                self.step(Input::Answer(HeartbeatAnswer { active, ..answer }));
            }
            Event::Registered(Ok((response, claimed))) => {
                let (epoch, admissible) = (response.broker_epoch, response.proof_admissible);
                tracing::info!(epoch, previous = claimed.0, admissible, "registered");
                self.claimed = claimed;
                self.proof_admissible = response.proof_admissible;
                self.history_confirmed = self.parts.registrant.is_confirmed_by(&response);
                let epoch = BrokerEpoch(response.broker_epoch);
                self.step(Input::Registered { epoch, rtt_ms: response.max_inter_dc_rtt_ms });
            }
            Event::Registered(Err(error)) => {
                tracing::warn!(%error, "not registered");
                self.step(Input::RegisterFailed(error.code));
            }
            Event::EpochStored(epoch) => {
                for shard in self.parts.handles.shards.iter() {
                    shard.control(Control::Registered(epoch));
                }
                self.parts.registered.send_replace(Some(epoch));
                self.step(Input::EpochStored);
            }
        }
    }

    /// Logs each new finding once.
    fn report_findings(&self, findings: Vec<String>) {
        self.parts.findings.send_if_modified(|known| {
            let new = findings.iter().filter(|finding| !known.contains(finding));
            new.for_each(|finding| tracing::warn!(%finding, "the active controller finds something wrong here"));
            let changed = *known != findings;
            *known = findings;
            changed
        });
    }

    fn step(&mut self, input: Input) {
        let mut effects = Vec::new();
        self.state.step(input, clock::now(), &mut effects);
        effects.into_iter().for_each(|effect| self.run_effect(effect));
    }

    /// Applies the list of voters, so that controllers that are no longer voters stop limiting the lease.
    fn take_voters(&mut self, voters: &[Endpoint]) {
        let numbers: Option<BTreeSet<ControllerId>> = voters.iter().map(|at| self.streams.number(at)).collect();
        let Some(numbers) = numbers else { return };
        let mut effects = Vec::new();
        self.state.voters(&numbers, clock::now(), &mut effects);
        effects.into_iter().for_each(|effect| self.run_effect(effect));
    }

    fn run_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Register => self.register(),
            Effect::StoreEpoch(epoch) => self.store_epoch(epoch),
            Effect::Prove(epoch) => self.prove(epoch),
            Effect::Heartbeat(heartbeat) => {
                self.state.align_heartbeats(clock::wall_ms().unsigned_abs());
                let request = self.heartbeat(heartbeat);
                self.streams.send(&request, heartbeat.only);
            }
            Effect::Lease(lease) => self.parts.handles.lease.set(lease),
            Effect::ActiveController(number) => self.active_changed(number),
            Effect::ChangeFeedSource => self.change_feed_source(),
            Effect::Stopped { released } => self.ended = Some(released),
            Effect::Fatal(reason) => {
                let fatal = match reason {
                    FatalReason::Replaced { .. } => Fatal::Replaced,
                    FatalReason::Refused(_) | FatalReason::LostChanges => Fatal::Metadata,
                };
                self.parts.handles.lease.set(Lease::NONE);
                self.parts.halt.halt(&fatal(reason.to_string()));
                self.ended = Some(false);
            }
        }
    }

    fn change_feed_source(&self) {
        let ahead = self.state.controller_ahead().and_then(|number| self.streams.endpoint(number));
        self.parts.handles.controllers.set_ahead(ahead.cloned());
        self.parts.change_source.notify_one();
    }

    fn active_changed(&self, number: ControllerId) {
        if let Some(endpoint) = self.streams.endpoint(number) {
            tracing::info!(controller = %format!("{}:{}", endpoint.host, endpoint.port), "active controller");
            self.parts.handles.controllers.set_active(endpoint);
        }
        for shard in self.parts.handles.shards.iter() {
            shard.control(Control::ActiveControllerChanged);
        }
    }

    fn heartbeat(&mut self, heartbeat: Heartbeat) -> wire::HeartbeatRequest {
        let image = self.parts.handles.images.load();
        let is_applied = image.batch_no == heartbeat.applied;
        let (me, mut is_rejoining) = (self.parts.registrant.me, true);
        self.parts.rejoining.send_modify(|rejoining| is_rejoining = rejoining.update(&image, me, heartbeat.epoch));
        let former_placement = self.parts.rejoining.borrow().former_placement;
        let short_of_room = self.parts.handles.disk.is_short();
        wire::HeartbeatRequest {
            cluster: Some(self.parts.handles.images.cluster()),
            broker_id: self.parts.registrant.me.0,
            broker_epoch: heartbeat.epoch.0,
            seq: heartbeat.seq,
            applied_batch_no: heartbeat.applied.0,
            wants_unfence: heartbeat.wants_unfence,
            wants_shutdown: heartbeat.wants_shutdown,
            is_rejoining,
            former_placement,
            disk_counter: self.parts.handles.vitals.disk_counter(),
            applied_chain_hash: if is_applied { image.chain_hash } else { 0 },
            report: Some(self.report()),
            short_of_room,
            discardable: short_of_room.then(|| self.discardable()),
            loads: self.loads.for_heartbeat(&heartbeat, clock::now()),
            links: self.parts.handles.links.for_heartbeat(clock::now()),
            backup: self.parts.handles.backup.for_heartbeat(clock::now()),
        }
    }

    fn discardable(&self) -> wire::DiscardableTopics {
        let handles = &self.parts.handles;
        let topics = handles.vitals.discardable.oldest(handles.shards.iter().count());
        wire::DiscardableTopics { topic_ids: topics.into_iter().map(topic_id_bytes).collect() }
    }

    /// What controllers can only learn from this broker.
    fn report(&self) -> NodeReport {
        let ((disk_free_bytes, disk_total_bytes), open) =
            (self.parts.resource_usage.disk(), self.parts.resource_usage.descriptors());
        let token_keys_error = self.parts.handles.token_keys_error.load_full().unwrap_or_default();
        let vitals = self.parts.handles.vitals.latest();
        let unreachable = |(id, ms): (&BrokerId, &Millis)| UnreachableBroker { broker_id: id.0, silent_ms: *ms };
        let (damage, image) = (&self.parts.handles.damage, self.parts.handles.images.load());
        NodeReport {
            wall_clock_ms: u64::try_from(clock::wall_ms()).unwrap_or(0),
            disk_free_bytes,
            disk_total_bytes,
            disk_full: !self.parts.handles.disk.has_room(),
            descriptors_used: open.0,
            descriptors_allowed: open.1,
            // Sent even if it counts no records: a controller of release 0.3 then shows a wrong count, but it does warn.
            set_aside: self.parts.handles.controllers.history.set_aside(),
            recent_tails: self.parts.handles.controllers.history.recent_tails(),
            max_inter_dc_rtt_ms: self.parts.timers.rtt_ms,
            stalled_transactions: self.parts.handles.stalled.load(Ordering::Relaxed),
            certificates: self.parts.handles.certificates.iter().flat_map(|set| set.expiry_report()).collect(),
            token_keys_error: token_keys_error.chars().take(REPORTED_ERROR_CHARS_MAX).collect(),
            unmended_damage: damage.summary(&image),
            unreadable_records: damage.summary_of_led(&image, self.parts.registrant.me),
            compaction: damage.of_compaction(&image),
            disk_stall_ms: vitals.disk_stall_ms,
            sync_ms: vitals.sync_ms,
            has_slow_links: vitals.has_slow_links,
            shard_stall_ms: vitals.shard_stall_ms,
            unreachable: vitals.unreachable.iter().take(limits::UNREACHABLE_REPORTED_MAX).map(unreachable).collect(),
        }
    }

    fn register(&self) {
        let (parts, events) = (self.parts.clone(), self.events.clone());
        tokio::spawn(async move {
            let outcome = register(&parts, &events).await;
            events.send(Event::Registered(outcome)).await.ok();
        });
    }

    fn store_epoch(&self, epoch: BrokerEpoch) {
        tokio::spawn(store_epoch(self.parts.clone(), self.events.clone(), self.claimed, epoch, self.history_confirmed));
    }

    fn prove(&self, epoch: BrokerEpoch) {
        let (parts, events) = (self.parts.clone(), self.events.clone());
        let claimed = self.proof_admissible.then_some(self.claimed);
        tokio::spawn(async move {
            let input = match send_proof(&parts, epoch, claimed).await {
                Ok(()) => Input::ProofTaken,
                Err(error) => {
                    tracing::warn!(%error, "the restart proof was not taken");
                    Input::ProofFailed(error.code)
                }
            };
            events.send(Event::Input(input)).await.ok();
        });
    }
}
