//! What the operator does with the backup: starts it, pins cuts, lets old ones expire, and restores topics under new names.

use super::brokers::{Broker, source};
use super::cluster::Backed;
use super::incidents::incidents;
use super::plan::SINGLE;
use super::tasks::Port;
use crate::clock::wall;
use crate::laws::{Law, holds};
use crate::plan::{EVENTS, INPUT, LEDGER, LOOSE, TABLE};
use archive::{Archive, Expiry, Host};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use protocol::error::ApiError;
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::commands::{AdminCommand, AdminOutcome};
use protocol::rpc::pb::admin::v1::change_backup_request::Change;
use protocol::rpc::pb::admin::v1::{BackupReport, BeginBackup, ChangeBackupRequest};
use protocol::rpc::pb::archive::v1::{History, Pin};
use protocol::rpc::pb::archivist::v1::{BrokerRequest, BrokerResponse};
use protocol::rpc::pb::backup::v1::restore_backup_request::Moment;
use protocol::rpc::pb::backup::v1::{RestoreBackupRequest, RestoreProgress, TopicChoice};
use restore::{Asker, Source};
use std::sync::Arc;

/// The name of the store in the brokers' configuration.
pub(super) const STORE: &str = "far";
/// What the names of the operator's pins begin with.
pub(super) const PIN: &str = "pin-";

#[derive(Debug, Default)]
pub(super) struct Operator {
    history: Option<History>,
    /// Until when the backup is to stay stopped.
    pub(super) paused_until: Millis,
    /// Until when all brokers say that their disks are short of room.
    pub(super) short_until: Millis,
    /// How far the archivist's wall clock is off.
    pub(super) wall_error_ms: i64,
    pub(super) kills_in_hold: bool,
    /// For how long the next broker that uploads is frozen.
    pub(super) freezes_uploader_ms: Option<Millis>,
    /// A coordinator was killed during the hold of the next cut.
    pub(super) is_hold_broken: bool,
    /// Requests for restores that have no outcome yet.
    pub(super) restores_planned: usize,
    /// What the archivist and the overseer have said last.
    pub(super) report: Option<BackupReport>,
    pub(super) restore_progress: Option<RestoreProgress>,
}

impl Backed {
    pub(super) fn start_operator(&mut self) {
        let port = self.tasks.port(None);
        self.tasks.spawn(&port.clone(), operate(port));
    }

    pub(super) fn change_backup(&mut self, change: Change) {
        self.world.operate(ChangeBackupRequest { change: Some(change), ..Default::default() });
    }

    pub(super) fn start_backup(&mut self, take_over: bool) {
        let Some(history) = self.operator.history.as_ref().map(|history| history.id.clone()) else { return };
        let is_encrypted = self.plan.is_encrypted;
        self.change_backup(Change::Start(BeginBackup { store: STORE.to_owned(), history, is_encrypted, take_over }));
    }

    fn keep_backup_running(&mut self) {
        self.after(500, Self::keep_backup_running);
        if self.image().backup.running().is_none() && self.world.now >= self.operator.paused_until {
            self.start_backup(false);
        }
    }

    /// The archivist has made its report, which goes into its broker's heartbeats. Only a clone gives it a reason to halt.
    pub(super) fn reported(&mut self, by: BrokerId, report: BackupReport) {
        let is_present = self.image().backup.term().is_some_and(|term| term.number == report.term);
        if is_present {
            let halted = report.problems.iter().find(|problem| problem.kind == backup::HALTED);
            self.check(holds(Law::CutsResume, halted.is_none() || self.laws.cuts.is_shared, || {
                format!("the archivist has halted: {halted:?}")
            }));
            self.operator.report = Some(report.clone());
        }
        if let Some(node) = self.world.nodes.get_mut(&by) {
            node.monitor.backup.set_at(Some(report), node.clock.shows(self.world.now));
        }
    }

    /// Has some broker plan and begin a restore, unless one is under way.
    fn request_restore(&mut self, number: u64) -> Option<BoxFuture<'static, ()>> {
        let newest = self.laws.cuts.newest()?.head().number;
        let who = self.any_broker().filter(|_| self.world.faults && self.image().backup.running_restore().is_none())?;
        let broker = self.duties.get(&who.id)?.broker.clone();
        let choices: [&[&str]; 6] =
            [&[INPUT, LEDGER], &[INPUT, LEDGER, TABLE], &[TABLE], &[EVENTS], &[LOOSE], &[SINGLE]];
        let choice = |name: &&str| TopicChoice { name: (*name).to_owned(), new_name: format!("{name}-{number}") };
        let earlier = Moment::Cut(newest.saturating_sub(self.rng.below(8)).max(1));
        let request = RestoreBackupRequest {
            store: STORE.to_owned(),
            moment: self.rng.chance(60).then_some(earlier),
            topics: self.rng.one_of(&choices).iter().map(choice).collect(),
            execute: true,
            ..Default::default()
        };
        Some(self.send_restore(broker, request))
    }

    /// The result is ready when the broker has answered, or has died.
    pub(super) fn send_restore(&mut self, broker: Broker, request: RestoreBackupRequest) -> BoxFuture<'static, ()> {
        let (asker, (reply, ended)) =
            (Asker::anonymous(wall(self.world.now).unsigned_abs()), tokio::sync::oneshot::channel());
        self.operator.restores_planned += 1;
        self.tasks.spawn(&broker.port.clone(), async move {
            let outcome = begin_restore(&broker, &asker, &request).await;
            broker.port.with(move |run| run.note(format_args!("{request:?} has led to {outcome:?}"))).await;
            reply.send(()).ok();
        });
        ended.map(drop).boxed()
    }

    /// Kills a leader of the restore that is under way.
    pub(super) fn disturb_restore(&mut self) {
        let topics = self.image().backup.restoring.keys().filter_map(|id| self.image().topics.get(*id));
        let leaders: Vec<_> = topics.flat_map(|topic| topic.partitions.iter()).filter_map(|it| it.leader).collect();
        if !leaders.is_empty() {
            let leader = *self.rng.one_of(&leaders);
            self.keep_down(leader, 0);
        }
    }
}

async fn operate(port: Port) {
    let plan = port.with(|run| run.plan.clone()).await;
    port.timer(plan.start_at_ms).await;
    let history = History { id: port.random().to_vec().into(), cluster_id: "simulated".to_owned(), began_ms: 1 };
    let archive = loop {
        let Source { store, keys, host } = source(&port, plan.keys());
        if let Ok(archive) = Archive::create(store, keys, host, history.clone(), plan.is_encrypted).await {
            break archive;
        }
    };
    let (id, others) = (archive.id(), port.clone());
    let started = port.with(move |run| {
        run.laws.cuts.open(run.bucket.objects.clone(), run.plan.keys(), id);
        run.operator.history = Some(history);
        run.keep_backup_running();
        run.tasks.spawn(&others, incidents(others.clone()));
        run.tasks.spawn(&others, restore_some(others.clone(), run.plan.restores));
    });
    started.await;
    if let Some(keep_ms) = plan.keep_ms {
        futures_util::future::join(expire(&port, &archive, keep_ms), pin(&port, &archive)).await;
    }
}

/// Lets old cuts expire every few seconds, until the run ends.
async fn expire(port: &Port, archive: &Archive, keep_ms: Millis) {
    loop {
        port.rest(1_000, 5_000).await;
        let outage_ms =
            port.with(|run| if run.world.faults { 0 } else { run.bucket.away_until.saturating_sub(run.world.now) });
        port.timer(outage_ms.await).await;
        let begun = port.with(|run| {
            let verdict = run.laws.judge_new_cuts(&run.world);
            run.check(verdict);
            (run.bucket.time(run.world.now), run.is_quiet)
        });
        let (store_time, false) = begun.await else { return };
        let lock_until_ms = port.chance(10).then_some(store_time + 10_000);
        let outcome = archive.expire(&Expiry { keep_ms, is_dry_run: false, lock_until_ms }, &|_| {}).await;
        let judged = port.with(move |run| {
            run.note(format_args!("expiry has led to {outcome:?}"));
            let verdict = run.laws.judge_window(&run.world, keep_ms);
            run.check(verdict);
        });
        judged.await;
    }
}

/// Pins two cuts near the old end of the window, where a pin races with expiry.
async fn pin(port: &Port, archive: &Archive) {
    for number in 0..2 {
        port.rest(4_000, 14_000).await;
        let Ok(floor) = archive.floor().await else { continue };
        let pin = Pin { name: format!("{PIN}{number}"), cut: floor + port.between(0, 3), lasts_ms: 0 };
        if archive.pin(&pin).await.is_ok() {
            port.with(move |run| _ = run.laws.cuts.pins.insert(pin.name, pin.cut)).await;
        }
    }
}

async fn restore_some(port: Port, count: u64) {
    for number in 0..count {
        port.rest(if number == 0 { 6_000 } else { 1_000 }, 14_000).await;
        let Some(ended) = port.with(move |run| run.request_restore(number)).await else { continue };
        ended.await;
        port.with(|run| run.operator.restores_planned -= 1).await;
        if port.chance(60) {
            port.rest(0, 500).await;
            port.with(Backed::disturb_restore).await;
        }
    }
}

async fn begin_restore(broker: &Broker, asker: &Asker, request: &RestoreBackupRequest) -> Result<u64, ApiError> {
    let cluster = Asked { broker: broker.clone(), image: Mutex::new(broker.image().await) };
    let response = restore::plan(&broker.source, &cluster, asker, request).await?.execute(&cluster).await?;
    Ok(response.cut.map_or(0, |cut| cut.number))
}

/// The cluster, as the broker that plans a restore sees it.
struct Asked {
    broker: Broker,
    image: Mutex<Arc<MetadataImage>>,
}

impl restore::Cluster for Asked {
    fn image(&self) -> Arc<MetadataImage> {
        self.image.lock().clone()
    }

    fn command(&self, command: AdminCommand) -> BoxFuture<'_, Result<AdminOutcome, ApiError>> {
        Box::pin(async move {
            let outcome = self.broker.command(command).await;
            let committed = self.broker.port.with(|run| run.image().batch_no.0).await;
            let image = self.broker.image_with(committed).await?;
            *self.image.lock() = image;
            outcome
        })
    }

    fn ask_broker(&self, to: BrokerId, request: BrokerRequest) -> BoxFuture<'_, Result<BrokerResponse, ApiError>> {
        self.broker.ask(to, request).boxed()
    }

    fn expect_super_user(&self, _: &str) -> Result<(), ApiError> {
        Ok(())
    }
}
