//! What the operator does with the backup: starts it, pins cuts, and lets old ones expire.

use super::brokers::source;
use super::cluster::Backed;
use super::incidents::incidents;
use super::restores::restore_some;
use super::tasks::Port;
use super::variations::Variation;
use crate::laws::{Law, holds};
use archive::testing::MemoryStore;
use archive::{Archive, Expiry, Host};
use futures_util::future::{join, join_all};
use protocol::ids::{BrokerId, Millis};
use protocol::rpc::pb::admin::v1::change_backup_request::Change;
use protocol::rpc::pb::admin::v1::{BackupReport, BeginBackup, ChangeBackupRequest};
use protocol::rpc::pb::archive::v1::{History, Pin};
use protocol::rpc::pb::backup::v1::RestoreProgress;
use restore::Source;
use std::collections::BTreeSet;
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
    pub(super) has_new_key: BTreeSet<BrokerId>,
    /// The copy of the backup, as the faults have left it.
    pub(super) copy: Option<Arc<MemoryStore>>,
    /// Requests for restores that have no outcome yet.
    pub(super) restores_planned: usize,
    /// A pin is on its way. The laws do not know yet whether it counts.
    pub(super) is_pinning: bool,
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

    /// The archivist has made its report, which goes into its broker's heartbeats. It may halt only for a clone, or for a
    /// damaged object that it names.
    pub(super) fn reported(&mut self, by: BrokerId, report: BackupReport) {
        let is_present = self.image().backup.term().is_some_and(|term| term.number == report.term);
        if is_present {
            let halted = report.problems.iter().find(|problem| problem.kind == backup::HALTED);
            let halted = halted.filter(|it| !self.bucket.found_damaged.iter().any(|name| it.message.contains(name)));
            self.check(holds(Law::CutsResume, halted.is_none() || self.laws.cuts.is_shared, || {
                format!("the archivist has halted: {halted:?}")
            }));
            self.operator.report = Some(report.clone());
        }
        if let Some(node) = self.world.nodes.get_mut(&by) {
            node.monitor.backup.set_at(Some(report), node.clock.shows(self.world.now));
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
    let (id, others, original) = (archive.id(), port.clone(), archive.clone());
    let started = port.with(move |run| {
        run.laws.cuts.open(run.bucket.objects.clone(), run.plan.keys(), id);
        run.operator.history = Some(history);
        run.keep_backup_running();
        run.tasks.spawn(&others, incidents(others.clone()));
        run.tasks.spawn(&others, restore_some(others.clone(), run.plan.restores));
        run.start_variations(original);
    });
    started.await;
    if let Some(keep_ms) = plan.keep_ms {
        let mut expiries = vec![expire(&port, &archive, keep_ms)];
        expiries.extend(plan.has(Variation::TwoExpiries).then(|| expire(&port, &archive, keep_ms)));
        join(join_all(expiries), pin(&port, &archive)).await;
    } else if plan.has(Variation::Restores) {
        pin(&port, &archive).await;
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
            if run.laws.has_restore_lost_its_cut(&run.world) {
                run.cancel_restore();
            }
        });
        judged.await;
    }
}

/// Pins two cuts near the old end of the window, where a pin races with expiry.
async fn pin(port: &Port, archive: &Archive) {
    for number in 0..2 {
        port.rest(4_000, 14_000).await;
        let Ok(floor) = archive.floor().await else { continue };
        let may_begin = port.with(|run| {
            run.operator.is_pinning = !run.is_quiet;
            run.operator.is_pinning
        });
        if !may_begin.await {
            return;
        }
        let pin = Pin { name: format!("{PIN}{number}"), cut: floor + port.between(0, 3), lasts_ms: 0, hash: None };
        let pinned = archive.pin(&pin).await.ok().map(|()| (pin.name, pin.cut));
        let noted = port.with(move |run| {
            run.laws.cuts.pins.extend(pinned);
            run.operator.is_pinning = false;
        });
        noted.await;
    }
}
