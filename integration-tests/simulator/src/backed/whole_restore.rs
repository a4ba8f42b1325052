//! A whole restore: all clusters are lost, and a complete cut of each backup is restored into an empty cluster that has the same kinds of
//! faults. Every topic has to come back with the cut's records, and every group with its offset.

use super::cluster::Backed;
use super::offsets::{commit_offset, fetch_offset};
use super::operator::STORE;
use super::tasks::Port;
use super::variations::Variation;
use crate::cluster::Cluster;
use crate::draw::stream;
use crate::laws::{Law, holds};
use crate::plan::{INPUT, LEDGER, Plan};
use crate::simulation::Simulation;
use crate::sometimes::Sometimes;
use crate::trace::Trace;
use crate::world::World;
use protocol::ids::{Millis, TopicId};
use protocol::metadata::backup::RestoreState;
use protocol::rpc::pb::backup::v1::restore_backup_request::Moment;
use protocol::rpc::pb::backup::v1::{RestoreBackupRequest, TopicChoice};

const LAW: Law = Law::RestoredTopicEqualsItsCut;
/// When the faults of the new cluster begin and end, from its start. The restore begins with them.
const FAULTS_MS: (Millis, Millis) = (3_000, 10_000);
/// How long applications run in it, at least.
const SERVES_MS: Millis = 3_000;

impl Simulation {
    pub(crate) fn restore_clusters(&mut self) -> Result<(), String> {
        for lost in self.shut_down() {
            if let Cluster::Backed(lost) = lost
                && lost.plan.restores_cluster
            {
                self.unlinked.push(Cluster::Backed(Box::new(lost.successor(Trace::new("new", self.detail))?)));
            }
        }
        if self.unlinked.is_empty() {
            return Ok(());
        }
        self.go(self.now + FAULTS_MS.1)?;
        self.clusters().try_for_each(Cluster::end_faults)?;
        self.wait_for_backups(LAW, |run| {
            let is_done = run.laws.tally.seen.contains_key(&Sometimes::ClusterRestored);
            (!is_done).then(|| format!("the whole restore has not ended: {:?}", run.operator.restore_progress))
        })?;
        self.wait_for_backups(LAW, |run| run.laws.hanging_transaction(&run.world))?;
        self.judge_backed_logs()?;
        self.clusters().filter_map(Cluster::backed).try_for_each(|run| run.laws.judge_restored_markers())?;
        self.backups(|plan| plan.has(Variation::SuccessorServes) && plan.pipelines > 0)
            .into_iter()
            .try_for_each(|place| self.serve(place))
    }

    /// Producers and pipelines with the old names have to get on in the restored topics, to lose no write, to count each input once, and to
    /// leave no transaction open.
    fn serve(&mut self, place: usize) -> Result<(), String> {
        let (since, run) = (self.now + SERVES_MS, self.backed(place));
        if run.first_partition(INPUT).and(run.first_partition(LEDGER)).is_none() {
            return Ok(());
        }
        run.start_applications();
        self.go(since)?;
        self.wait_for_backups(LAW, |run| run.idle_application(since))?;
        self.backed(place).is_quiet = true;
        self.wait_for_backups(LAW, |run| Some(format!("{} goes on", run.progress.keys().next()?)))?;
        self.wait_for_backups(LAW, |run| run.laws.hanging_transaction(&run.world))?;
        self.judge_backed_logs()?;
        let run = self.backed(place);
        let (port, positions) = (run.tasks.port(None), run.laws.positions_after_restore()?);
        run.progress.insert("the check of offsets".to_owned(), run.world.now);
        run.tasks.spawn(&port.clone(), async move {
            expect_offsets(&port, positions.into_iter().collect(), "by its output").await;
            port.with(|run| run.progress.clear()).await;
        });
        self.tally.sometimes(Sometimes::PipelineWentOnAfterRestore);
        self.wait_for_backups(LAW, |run| Some(format!("{} goes on", run.progress.keys().next()?)))
    }
}

impl Backed {
    /// An empty cluster with the same store, whose operator restores some complete cut.
    fn successor(self, trace: Trace) -> Result<Self, String> {
        let seed = stream(self.world.plan.seed, "successor").number();
        let mut plan = Plan { seed, link: None, faults_from_ms: FAULTS_MS.0, ..self.world.plan };
        plan.topics.retain(|topic| topic.name.starts_with("__"));
        plan.remove_plain_clients();
        let mut world = World::new(plan, trace);
        world.now = self.world.now;
        world.begin();
        let mut run = Self::new(world, self.plan);
        (run.bucket, run.laws) = (self.bucket, self.laws.for_successor());
        run.operator.has_new_key = self.operator.has_new_key;
        run.last_value = self.last_value;
        let (port, cut) = (run.tasks.port(None), *run.rng.one_of(&run.laws.cuts.restorable()?));
        run.tasks.spawn(&port.clone(), restore(port, cut, run.plan.has(Variation::Parts)));
        Ok(run)
    }
}

async fn restore(port: Port, cut: u64, is_in_parts: bool) {
    port.timer(FAULTS_MS.0).await;
    let (store, moment) = (STORE.to_owned(), Some(Moment::Cut(cut)));
    let whole = RestoreBackupRequest { store, moment, execute: true, ..Default::default() };
    if is_in_parts {
        restore_parts(&port, cut, &whole).await;
    } else {
        restore_topics(&port, whole).await;
    }
    judge_offsets(&port, cut).await;
    let judged = port.with(move |run| {
        let verdict = run.laws.judge_restored_rules(&run.world.quorum.image, cut);
        run.check(verdict);
        run.laws.tally.sometimes(Sometimes::ClusterRestored);
    });
    judged.await;
}

/// Restores the topics in two parts. Then somebody resets the groups, and they are restored alone. The access rules come last.
async fn restore_parts(port: &Port, cut: u64, whole: &RestoreBackupRequest) {
    let names = port.with(move |run| run.rng.shuffled(&run.laws.topic_names(cut))).await;
    let choices: Vec<_> = names.into_iter().map(|name| TopicChoice { name, new_name: String::new() }).collect();
    for some in choices.chunks(choices.len().div_ceil(2)) {
        restore_topics(port, RestoreBackupRequest { topics: some.to_vec(), ..whole.clone() }).await;
    }
    for (group, input) in judge_offsets(port, cut).await {
        while !commit_offset(port, &group, input, 0).await {
            port.timer(200).await;
        }
        insist(port, RestoreBackupRequest { groups: vec![group], ..whole.clone() }).await;
        port.with(|run| run.laws.tally.sometimes(Sometimes::GroupsRestoredAlone)).await;
    }
    insist(port, RestoreBackupRequest { acls: true, quotas: true, ..whole.clone() }).await;
}

/// Asks some broker. None: it has not succeeded.
async fn ask(port: &Port, request: RestoreBackupRequest) -> Option<u64> {
    let asked = port.with(move |run| {
        let who = run.any_broker()?;
        Some(run.send_restore(run.duties.get(&who.id)?.broker.clone(), request))
    });
    asked.await?.await?.ok()
}

async fn insist(port: &Port, request: RestoreBackupRequest) {
    while ask(port, request.clone()).await.is_none() {
        port.timer(500).await;
    }
}

/// Repeats the request until its restore is done, since the same request continues one that was interrupted.
async fn restore_topics(port: &Port, request: RestoreBackupRequest) {
    let done =
        || port.with(|run| Some(run.image().backup.restore.as_ref().filter(|it| it.state == RestoreState::Done)?.id));
    let earlier = done().await;
    while done().await.is_none_or(|id| Some(id) == earlier) {
        ask(port, request.clone()).await;
        if port.chance(50) {
            port.with(Backed::disturb_restore).await;
        }
        port.rest(1_000, 4_000).await;
    }
}

/// Compares the groups' offsets with the cut. Returns each group with its input.
async fn judge_offsets(port: &Port, cut: u64) -> Vec<(String, TopicId)> {
    let offsets = port.with(move |run| run.laws.input_offsets(cut)).await;
    expect_offsets(port, offsets, &format!("in cut {cut}")).await
}

async fn expect_offsets(port: &Port, offsets: Vec<(String, u64)>, source: &str) -> Vec<(String, TopicId)> {
    let mut groups = Vec::new();
    for (group, offset) in offsets {
        let (input, found) = loop {
            match fetch_offset(port, &group).await {
                Some(found) => break found,
                None => port.timer(200).await,
            }
        };
        let what = || format!("{group} is at {found}, and at {offset} {source}");
        let verdict = holds(LAW, found == offset.cast_signed(), what);
        port.with(move |run| run.check(verdict)).await;
        groups.push((group, input));
    }
    groups
}
