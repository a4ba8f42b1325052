//! A whole restore: all clusters are lost, and a complete cut of each backup is restored into an empty cluster that has the same kinds of
//! faults. Every topic has to come back with the cut's records, and every group with its offset.

use super::applications::Application;
use super::cluster::Backed;
use super::operator::STORE;
use super::tasks::Port;
use crate::cluster::Cluster;
use crate::draw::stream;
use crate::laws::{Law, holds};
use crate::plan::{INPUT, Plan};
use crate::simulation::Simulation;
use crate::sometimes::Sometimes;
use crate::trace::Trace;
use crate::wire::Heard;
use crate::workers::worker::Says;
use crate::world::World;
use kafka::messages::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use protocol::ids::Millis;
use protocol::metadata::backup::RestoreState;
use protocol::rpc::pb::backup::v1::RestoreBackupRequest;
use protocol::rpc::pb::backup::v1::restore_backup_request::Moment;

const LAW: Law = Law::RestoredTopicEqualsItsCut;
/// When the faults of the new cluster begin and end, from its start. The restore begins with them.
const FAULTS_MS: (Millis, Millis) = (3_000, 10_000);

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
        self.wait_for_backups(LAW, |run| run.laws.hanging_transaction(&run.world))
    }
}

impl Backed {
    /// An empty cluster with the same store, whose operator restores some complete cut.
    fn successor(self, trace: Trace) -> Result<Self, String> {
        let seed = stream(self.world.plan.seed, "successor").number();
        let mut plan = Plan { seed, link: None, faults_from_ms: FAULTS_MS.0, ..self.world.plan };
        plan.topics.retain(|topic| topic.name.starts_with("__"));
        let mut world = World::new(plan, trace);
        world.now = self.world.now;
        world.begin();
        let mut run = Self::new(world, self.plan);
        (run.bucket, run.laws) = (self.bucket, self.laws.for_successor());
        let (port, cut) = (run.tasks.port(None), *run.rng.one_of(&run.laws.cuts.restorable()?));
        run.tasks.spawn(&port.clone(), restore(port, cut));
        Ok(run)
    }
}

/// Repeats the request until the restore is done, since the same request continues one that was interrupted.
async fn restore(port: Port, cut: u64) {
    port.timer(FAULTS_MS.0).await;
    let state = || port.with(|run| run.image().backup.restore.as_ref().map(|restore| restore.state));
    while state().await != Some(RestoreState::Done) {
        let asked = port.with(move |run| {
            let (store, moment, who) = (STORE.to_owned(), Some(Moment::Cut(cut)), run.any_broker()?);
            let request = RestoreBackupRequest { store, moment, execute: true, ..Default::default() };
            Some(run.send_restore(run.duties.get(&who.id)?.broker.clone(), request))
        });
        if let Some(answered) = asked.await {
            answered.await;
        }
        if port.chance(50) {
            port.with(Backed::disturb_restore).await;
        }
        port.rest(1_000, 4_000).await;
    }
    for (group, offset) in port.with(move |run| run.laws.input_offsets(cut)).await {
        let found = loop {
            match fetch_offset(&port, &group).await {
                Some(found) => break found,
                None => port.timer(200).await,
            }
        };
        let what = || format!("{group} is at {found}, and at {offset} in cut {cut}");
        let verdict = holds(LAW, found == offset.cast_signed(), what);
        port.with(move |run| run.check(verdict)).await;
    }
    port.with(|run| run.laws.tally.sometimes(Sometimes::ClusterRestored)).await;
}

/// A group's offset in the input. None: its coordinator has not answered.
async fn fetch_offset(port: &Port, group: &str) -> Option<i64> {
    let topic_id = port.with(|run| run.first_partition(INPUT)).await?.topic.0;
    let topics = Some(vec![OffsetFetchRequestTopics { topic_id, partition_indexes: vec![0], ..Default::default() }]);
    let asked = OffsetFetchRequestGroup { group_id: group.to_owned(), member_epoch: -1, topics, ..Default::default() };
    let says = Says::Group(10, groups::Request::FetchOffsets(asked, true));
    let heard = Application::new(port, group.to_owned()).say(says).await?;
    let Heard::Group(Ok(groups::Response::FetchOffsets(response))) = heard else { return None };
    let found = response.topics.first()?.partitions.first()?;
    (response.error_code == 0 && found.error_code == 0).then_some(found.committed_offset)
}
