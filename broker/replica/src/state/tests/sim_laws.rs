//! What must hold in every run of the simulation.

use super::super::read::{FetchQuery, ReadRefusal};
use super::super::{Replica, RoleName};
use super::model_controller::{Controller, LEASE_MS};
use super::model_disk::{Batch, Disk};
use super::sim::{Broker, Sim, Tally};
use super::writers::writer_of;
use crate::input::Acks;
use crate::lease::{Guard, Now};
use protocol::error::ErrorCode;
use protocol::ids::{BrokerId, LeaderEpoch, Millis};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct Laws {
    /// Batches that some replica's high watermark has passed, by base offset.
    committed: BTreeMap<u64, Batch>,
    /// Offset after the last committed batch.
    end: u64,
    /// Batches acknowledged with acks=all: base offset and value.
    acked: BTreeMap<u64, u64>,
    /// Those of them that were not compared with the committed batches yet.
    unchecked: Vec<(u64, u64)>,
    /// Values of definitely refused batches.
    refused: BTreeSet<u64>,
    /// The last committed value of each idempotent producer.
    written: BTreeMap<u64, u64>,
    /// Some replica has deleted its records up to here.
    pub(super) deleted: u64,
    /// Deletion was confirmed up to here.
    gone: u64,
    /// The last high watermark of each running process.
    watermarks: BTreeMap<BrokerId, u64>,
    /// Who led in each epoch, and under which registration.
    leaders: BTreeMap<LeaderEpoch, (BrokerId, protocol::ids::BrokerEpoch)>,
    /// Brokers that died and have not registered since, and whether they lost data.
    faulty: BTreeMap<BrokerId, bool>,
    /// The highest "latest" offset that a current leader has returned.
    latest: u64,
}

impl Laws {
    pub(super) fn highest(&self) -> u64 {
        self.end
    }

    /// Whether some replica has led in a later epoch.
    pub(super) fn has_successor(&self, epoch: LeaderEpoch) -> bool {
        self.leaders.range(epoch.next()..).next().is_some()
    }

    pub(super) fn died(&mut self, id: BrokerId, lost: bool) {
        self.watermarks.remove(&id);
        self.faulty.insert(id, lost);
    }

    pub(super) fn at_fault(&self, id: BrokerId) -> bool {
        self.faulty.get(&id).copied().unwrap_or(false)
    }

    pub(super) fn registered(&mut self, id: BrokerId) {
        self.faulty.remove(&id);
    }

    pub(super) fn refused(&mut self, value: u64) {
        self.refused.insert(value);
    }

    /// After a step: the replica's high watermark only rises and stays within its log, and each offset has one
    /// committed value.
    pub(super) fn after_step(&mut self, broker: &Broker) -> Result<(), String> {
        let Some(replica) = broker.replica.as_ref() else { return Ok(()) };
        let (id, hw) = (broker.id, replica.high_watermark());
        let before = self.watermarks.insert(id, hw).unwrap_or(0);
        if hw < before {
            return Err(format!("{id}: the high watermark fell from {before} to {hw}"));
        }
        if hw > broker.disk.end()
            || broker.disk.end() != replica.log_end()
            || broker.disk.durable < replica.own.log.durable_end()
        {
            return Err(format!(
                "{id}: ends {} {} durable {} {} hw {hw}",
                broker.disk.end(),
                replica.log_end(),
                broker.disk.durable,
                replica.own.log.durable_end()
            ));
        }
        let known_to = before.min(self.end);
        for batch in broker.disk.batches.iter().filter(|b| b.end <= hw && b.end > known_to) {
            let known = self.committed.insert(batch.base, *batch);
            if let Some(known) = known.filter(|known| known != batch) {
                return Err(format!("{id}: offset {} had {known:?}, now {batch:?}", batch.base));
            }
            if let Some(writer) = writer_of(batch.value).filter(|_| batch.base >= self.end) {
                let last = self.written.insert(writer, batch.value).unwrap_or(0);
                // A batch that was deleted may be stored again.
                if last >= batch.value && self.deleted == 0 {
                    return Err(format!("{id}: {batch:?} comes after {last}: it was stored twice, or too early"));
                }
            }
            self.end = self.end.max(batch.end);
        }
        for (base, value) in self.unchecked.drain(..) {
            match self.committed.get(&base) {
                Some(batch) if batch.value == value => {}
                other => return Err(format!("{id}: acknowledged {value} at {base}, committed is {other:?}")),
            }
        }
        if let RoleName::Leader(epoch) = replica.role() {
            let me = (id, broker.epoch);
            let first = *self.leaders.entry(epoch).or_insert(me);
            if first != me {
                return Err(format!("epoch {epoch} led by {first:?} and {me:?}"));
            }
        }
        Ok(())
    }

    /// Only committed records are deleted.
    pub(super) fn start_advanced(&mut self, id: BrokerId, to: u64) -> Result<(), String> {
        self.deleted = self.deleted.max(to);
        if to > self.end {
            return Err(format!("{id} deletes up to {to}, committed is {}", self.end));
        }
        Ok(())
    }

    /// Deletion was confirmed: no clean election may bring the records back.
    pub(super) fn delete_answered(&mut self, start: u64) {
        self.gone = self.gone.max(start);
    }

    pub(super) fn acked(
        &mut self,
        base: u64,
        value: u64,
        acks: Acks,
        guard: Guard,
        deposed: Option<Millis>,
        now: Millis,
    ) -> Result<(), String> {
        if guard == Guard::Lease && deposed.is_some_and(|at| now > at + LEASE_MS) {
            return Err(format!(
                "acks {acks:?} answered {} ms after the leader was deposed",
                now - deposed.unwrap_or(0)
            ));
        }
        if acks == Acks::All {
            self.acked.insert(base, value);
            self.unchecked.push((base, value));
        }
        Ok(())
    }

    /// Every member of ISR and ELR has all committed records and none whose deletion was confirmed.
    pub(super) fn replicas_agree(
        &self,
        brokers: &BTreeMap<BrokerId, Broker>,
        controller: &Controller,
    ) -> Result<(), String> {
        let view = controller.current();
        for id in view.isr.union(&view.elr) {
            if self.at_fault(*id) {
                continue;
            }
            let disk = &brokers[id].disk;
            let missing = self.committed.range(disk.start..).map(|(_, b)| b).find(|b| disk.at(b.base) != Some(**b));
            if let Some(batch) = missing {
                return Err(format!("{id} is in ISR {:?} or ELR {:?} without committed {batch:?}", view.isr, view.elr));
            }
            if disk.start < self.gone {
                return Err(format!("{id} begins at {}, records below {} were deleted", disk.start, self.gone));
            }
            if disk.start > self.deleted {
                return Err(format!("{id} begins at {}, past {}", disk.start, self.deleted));
            }
        }
        Ok(())
    }

    /// Reads, also from followers, return committed records only, and the "latest" offset of current leaders never
    /// falls.
    pub(super) fn read(
        &mut self,
        broker: &Broker,
        offset: u64,
        current: bool,
        deposed: Option<Millis>,
        now: Now,
    ) -> Result<(), String> {
        let Some(replica) = broker.replica.as_ref() else { return Ok(()) };
        let query =
            FetchQuery { offset, leader_epoch: None, last_fetched_epoch: None, from_replica: true, stable_only: false };
        match replica.fetch(&query, now) {
            Ok(upto) => {
                if now.permits(Guard::Lease) && deposed.is_some_and(|at| now.at > at + LEASE_MS) {
                    return Err("a read without a mark long after the leader was deposed".into());
                }
                let readable = broker.disk.batches.iter().filter(|b| b.base >= offset && b.end <= upto);
                for batch in readable {
                    if self.committed.get(&batch.base) != Some(batch) {
                        return Err(format!("{}: read {batch:?}, which is not committed", broker.id));
                    }
                }
            }
            Err(ReadRefusal::Code(ErrorCode::OffsetOutOfRange))
                if (current || !now.permits(Guard::Lease)) && offset < self.end && offset >= self.deleted =>
            {
                return Err(format!("{}: committed offset {offset} is out of range", broker.id));
            }
            Err(_) => {}
        }
        self.latest(replica, current, now)
    }

    fn latest(&mut self, replica: &Replica, current: bool, now: Now) -> Result<(), String> {
        let Ok(latest) = replica.latest(None, now) else { return Ok(()) };
        if current && latest < self.latest {
            return Err(format!("latest fell from {} to {}", self.latest, latest));
        }
        self.latest = self.latest.max(latest);
        Ok(())
    }

    /// After all faults have ended: one leader, all replicas in sync and equal, and no acknowledged record is lost.
    pub(super) fn healed(&self, brokers: &BTreeMap<BrokerId, Broker>, controller: &Controller) -> Result<(), String> {
        let view = controller.current();
        let leader = view.leader.ok_or("no leader after healing")?;
        if view.isr.len() != brokers.len() {
            return Err(format!("ISR {:?} after healing", view.isr));
        }
        let reference = &brokers[&leader];
        let end = reference.disk.end();
        for broker in brokers.values() {
            let replica = broker.replica.as_ref().ok_or("a broker does not run")?;
            if broker.disk.end() != end || replica.high_watermark() != end {
                return Err(format!(
                    "{}: end {} hw {} of {end}",
                    broker.id,
                    broker.disk.end(),
                    replica.high_watermark()
                ));
            }
            let from = broker.disk.start.max(reference.disk.start);
            let tail = |d: &Disk| d.batches.iter().filter(|b| b.base >= from).copied().collect::<Vec<_>>();
            if tail(&broker.disk) != tail(&reference.disk) {
                return Err(format!("{} and {leader} differ", broker.id));
            }
        }
        let values: BTreeSet<u64> = reference.disk.batches.iter().map(|b| b.value).collect();
        if let Some(value) = self.refused.iter().find(|v| values.contains(v)) {
            return Err(format!("{value} was definitely refused, and is in the log"));
        }
        for (base, value) in self.acked.range(reference.disk.start..) {
            if reference.disk.at(*base).is_none_or(|b| b.value != *value) {
                return Err(format!("acknowledged {value} at {base} is lost"));
            }
        }
        Ok(())
    }
}

fn run(seed: u64, tracing: bool) -> Tally {
    let mut sim = Sim::new(seed, tracing);
    for _ in 0..1_500 {
        sim.event();
    }
    sim.heal();
    sim.conclude()
}

fn sum(tallies: impl Iterator<Item = Tally>) -> Tally {
    tallies.fold(Tally::default(), |a, b| Tally {
        acked: a.acked + b.acked,
        unknown: a.unknown + b.unknown,
        leader_changes: a.leader_changes + b.leader_changes,
        truncations: a.truncations + b.truncations,
        deletes: a.deletes + b.deletes,
        resets: a.resets + b.resets,
        elr_elections: a.elr_elections + b.elr_elections,
        unproved: a.unproved + b.unproved,
        late_alterations: a.late_alterations + b.late_alterations,
        resignations: a.resignations + b.resignations,
        power_losses: a.power_losses + b.power_losses,
        stale_deliveries: a.stale_deliveries + b.stale_deliveries,
        lost: a.lost + b.lost,
        reads: a.reads + b.reads,
        retries: a.retries + b.retries,
        passed_checks: a.passed_checks + b.passed_checks,
        stale_checks: a.stale_checks + b.stale_checks,
    })
}

/// Runs the seeds `from..from + n`, in which every kind of event must happen. SEAWALL_REPLICA_SEEDS sets another `n`,
/// and SEAWALL_REPLICA_SEED runs one seed with its trace.
fn seeds(from: u64, n: u64) {
    let only = std::env::var("SEAWALL_REPLICA_SEED").ok().and_then(|s| s.parse().ok());
    if let Some(seed) = only {
        println!("{:?}", run(seed, true));
        return;
    }
    let n = std::env::var("SEAWALL_REPLICA_SEEDS").ok().and_then(|s| s.parse().ok()).unwrap_or(n);
    let total = sum((from..from + n).map(|seed| {
        let outcome = std::panic::catch_unwind(|| run(seed, false));
        outcome.unwrap_or_else(|cause| {
            eprintln!("for the trace: SEAWALL_REPLICA_SEED={seed}");
            std::panic::resume_unwind(cause)
        })
    }));
    println!("{n} seeds: {total:?}");
    let happened = [
        total.acked,
        total.unknown,
        total.leader_changes,
        total.truncations,
        total.deletes,
        total.resets,
        total.elr_elections,
        total.unproved,
        total.late_alterations,
        total.resignations,
        total.power_losses,
        total.stale_deliveries,
        total.reads,
        total.retries,
        total.passed_checks,
        total.stale_checks,
    ];
    assert!(happened.iter().all(|n| *n > 0), "a planned fault did not happen: {total:?}");
    assert!(total.lost * 10 < n, "too many runs end without anybody who may lead: {total:?}");
}

#[test]
fn nothing_acknowledged_is_lost_first_seeds() {
    seeds(0, 500);
}

#[test]
fn nothing_acknowledged_is_lost_more_seeds() {
    seeds(100_000, 500);
}

#[test]
fn a_seed_always_gives_the_same_run() {
    for seed in 0..10 {
        let trace = |seed| {
            let mut sim = Sim::new(seed, true);
            (0..500).for_each(|_| sim.event());
            sim.trace
        };
        assert_eq!(trace(seed), trace(seed));
    }
}
