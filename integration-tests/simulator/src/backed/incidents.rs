//! Mistakes of the operator, and faults that are aimed at the backup. They come one after the other, beside the cluster's own faults.

use super::applications::Application;
use super::cluster::Backed;
use super::plan::SINGLE;
use super::tasks::Port;
use crate::plan::{EVENTS, LOOSE, TABLE};
use crate::sometimes::Sometimes;
use crate::wire::{Answer, Ask, Heard};
use crate::workers::worker::Says;
use protocol::error::ErrorCode;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::names::TRANSACTIONS_TOPIC;
use protocol::metadata::topics::Partition;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::pb::admin::v1::change_backup_request::Change;
use serde::{Deserialize, Serialize};

/// After its start, the backup has this long to get some records.
const FIRST_CUTS_MS: Millis = 3_000;
const YEARS_MS: u64 = 3 * 365 * 86_400_000;

planted::listed! {
    /// Something that the operator does, or that happens to the backup.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Incident {
        /// The store answers nobody for a while.
        StoreAway,
        /// The store is away while all disks are short of room, so retention and compaction go on without the backup.
        Pressure,
        /// The operator stops the backup, and starts it again.
        Pause,
        /// The operator takes the history over, so everything is uploaded anew.
        TakeOver,
        /// The archivist's broker is frozen, perhaps beyond its term.
        FreezeArchivist,
        /// Another broker is frozen during its next upload.
        FreezeUploader,
        /// A coordinator of transactions dies during the hold of the next cut.
        KillInHold,
        /// A follower that has missed records is elected, perhaps while the store is away.
        UncleanElection,
        /// The operator deletes all or most records of a partition.
        DeleteRecords,
        /// `retention.ms` is 1 for a while.
        ShortRetention,
        /// The operator deletes a topic, which is then undeleted or created anew.
        DeleteTopic,
        /// The archivist's wall clock and the store's are years off.
        WrongClocks,
    }
}

/// Lets incidents happen until the faults end.
pub(super) async fn incidents(port: Port) {
    let pause_ms = port.with(|run| run.plan.incident_pause_ms).await;
    port.timer(FIRST_CUTS_MS).await;
    loop {
        port.rest(500, pause_ms).await;
        let drawn = port.with(|run| {
            let incident =
                (run.world.faults && !run.plan.incidents.is_empty()).then(|| *run.rng.one_of(&run.plan.incidents))?;
            run.note(format_args!("incident {incident:?}"));
            Some(incident)
        });
        match drawn.await {
            Some(Incident::UncleanElection) => _ = elect_uncleanly(&port).await,
            Some(Incident::DeleteRecords) => _ = delete_records(&port, &[EVENTS, LOOSE, TABLE, SINGLE]).await,
            Some(incident) => port.timer(port.with(move |run| run.begin_incident(incident)).await).await,
            None => return,
        }
    }
}

impl Backed {
    /// Returns for how long no other incident begins.
    fn begin_incident(&mut self, incident: Incident) -> Millis {
        let lasts = self.rng.between(3_000, 9_000);
        let until = self.world.now + lasts;
        match incident {
            Incident::StoreAway => self.bucket.away_until = until,
            Incident::Pressure => (self.bucket.away_until, self.operator.short_until) = (until, until),
            Incident::Pause => {
                self.operator.paused_until = self.world.now + lasts / 3;
                self.change_backup(Change::Stop(wire::EndBackup::default()));
            }
            Incident::TakeOver => self.start_backup(true),
            Incident::FreezeArchivist => {
                if let Some(archivist) = self.image().backup.term().map(|term| term.broker) {
                    self.freeze(archivist, lasts);
                }
            }
            Incident::FreezeUploader => self.operator.freezes_uploader_ms = Some(lasts),
            Incident::KillInHold => self.operator.kills_in_hold = true,
            Incident::ShortRetention => {
                self.world.set(wire::ResourceKind::ResourceTopic, SINGLE, "retention.ms", "1".to_owned());
                self.after(lasts, |run| {
                    run.world.set(wire::ResourceKind::ResourceTopic, SINGLE, "retention.ms", "-1".to_owned())
                });
            }
            Incident::DeleteTopic => {
                // The operator may restore it at once, so its only copy has to be spared.
                self.world.unwanted_until.entry(SINGLE.to_owned()).or_insert(0);
                self.world.operate(wire::DeleteTopicRequest { name: SINGLE.to_owned(), ..Default::default() })
            }
            Incident::WrongClocks => {
                self.operator.wall_error_ms = *self.rng.one_of(&[-1, 1]) * YEARS_MS.cast_signed();
                self.after(lasts, |run| run.operator.wall_error_ms = 0);
                self.bucket.ahead_ms += YEARS_MS;
            }
            Incident::UncleanElection | Incident::DeleteRecords => {}
        }
        // Half of them overlap with the next one.
        lasts * self.rng.below(2)
    }

    /// The archivist has sent the second step of a cut.
    pub(super) fn hold_has_begun(&mut self) {
        let archivist = self.image().backup.term().map(|term| term.broker);
        let partitions =
            self.image().topics.by_name(TRANSACTIONS_TOPIC).into_iter().flat_map(|topic| topic.partitions.iter());
        let coordinator = partitions.filter_map(|partition| partition.leader).find(|id| Some(*id) != archivist);
        if let Some(id) = coordinator.filter(|_| std::mem::take(&mut self.operator.kills_in_hold)) {
            self.keep_down(id, 0);
            self.operator.is_hold_broken = self.world.faults;
        }
    }

    /// A broker has received an order to upload.
    pub(super) fn upload_has_begun(&mut self, id: BrokerId) {
        let is_archivist = self.image().backup.term().is_some_and(|term| term.broker == id);
        if let Some(ms) = self.operator.freezes_uploader_ms.take_if(|_| !is_archivist) {
            let delay = self.rng.between(0, self.plan.store_delay_ms);
            self.after(delay, move |run| run.freeze(id, ms));
        }
    }

    fn freeze(&mut self, id: BrokerId, ms: Millis) {
        let (until, is_possible) = (self.world.now + ms, self.world.faults && self.frozen_ms(id) == 0);
        if let Some(node) = self.world.nodes.get_mut(&id).filter(|node| is_possible && node.process.is_some()) {
            node.frozen_until = until;
        }
    }

    /// Kills a broker unless the faults have ended, and lets it start no sooner than after this time.
    pub(super) fn keep_down(&mut self, id: BrokerId, ms: Millis) {
        let until = self.world.now + ms;
        if let Some(node) = self.world.nodes.get_mut(&id).filter(|_| self.world.faults) {
            node.down_until = node.down_until.max(until);
            let killed = self.world.strike_aimed(id, false);
            self.check(killed);
        }
    }

    fn loose(&self) -> Option<Partition> {
        self.image().topics.partition(self.first_partition(LOOSE)?).cloned()
    }
}

/// The follower misses some records, and is elected while the leader is down. If the store is away then, the new log grows past what
/// the backup has of the old one, and the operator asks to delete its records.
async fn elect_uncleanly(port: &Port) -> Option<()> {
    let loose = port.with(|run| run.loose()).await?;
    let leader = loose.leader?;
    let follower = loose.replicas.iter().copied().find(|id| *id != leader)?;
    let missed_ms = port.between(2_000, 5_000);
    port.with(move |run| run.keep_down(follower, missed_ms)).await;
    port.timer(missed_ms - 10).await;
    port.with(move |run| run.keep_down(leader, 9_000)).await;
    // Meanwhile the follower is told what the backup has of the leader's log.
    port.rest(1_500, 3_500).await;
    let is_away = port.chance(60);
    if is_away {
        let away_ms = port.between(6_000, 10_000);
        let away = port.with(move |run| {
            if run.world.faults {
                run.bucket.away_until = run.world.now + away_ms;
            }
        });
        away.await;
        port.timer(1_000).await;
    }
    for _ in 0..12 {
        port.timer(500).await;
        let is_over = port.with(move |run| {
            let leads = run.loose().and_then(|loose| loose.leader);
            if let Some(at) = run.first_partition(LOOSE).filter(|_| leads.is_none()) {
                run.world.laws.allow_unclean_election(at);
                let (topic, now) = (LOOSE.to_owned(), run.world.process(leader).is_none());
                run.world.operate(wire::ElectLeadersRequest { topic, unclean: true, now, ..Default::default() });
            }
            leads == Some(follower)
        });
        if is_over.await {
            break;
        }
    }
    if is_away {
        port.rest(500, 2_000).await;
        delete_records(port, &[LOOSE]).await?;
    }
    Some(())
}

/// Deletes all or most records of a partition, and asks again while the backup lacks them, as a broker does.
async fn delete_records(port: &Port, topics: &'static [&'static str]) -> Option<()> {
    let drawn = port.with(move |run| {
        let name = *run.rng.one_of(topics);
        let at: TopicPartition = run.first_partition(name)?;
        let (_, committed) = run.world.process(run.image().topics.partition(at)?.leader?)?.ends(at)?;
        Some((at, committed.saturating_sub(run.rng.below(3) * 4)))
    });
    let (at, before) = drawn.await?;
    let (application, mut has_waited) = (Application::new(port, "operator".to_owned()), false);
    for _ in 0..40 {
        match application.say(Says::Leader(at, Ask::Delete { before: Some(before), patience: 1_000 })).await? {
            Heard::Leader(Answer::Refused(ErrorCode::NotBackedUp)) => has_waited = true,
            Heard::Leader(Answer::Offset(_)) => {
                port.with(move |run| run.saw_if(has_waited, Sometimes::DeletionWaitedForBackup)).await;
                break;
            }
            _ => break,
        }
        port.timer(100).await;
    }
    Some(())
}
