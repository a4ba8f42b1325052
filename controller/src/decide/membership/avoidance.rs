//! Finds the brokers that answer heartbeats but cannot do their work, from the vitals that they report (docs/design.md, "Unwell brokers").
//!
//! Moving leaders helps only if the other brokers are better off. So each broker is compared with those in other failure domains, and only
//! one domain is avoided at a time. Other sick brokers give up only the partitions that can go on without them. A broker without
//! recent vitals is neither blamed nor taken as well.

mod cases;
mod links;
mod slow_links;
mod stalls;

pub(in crate::decide) use cases::Cases;
pub(crate) use cases::Unwell;

use super::standing::Fitness;
use crate::decide::limits::{SLOW_DISK_FACTOR, SLOW_SYNC_MS};
use protocol::ids::{BrokerId, Millis};
use protocol::locality::Locality;
use protocol::metadata::brokers::Broker;
use protocol::metadata::image::MetadataImage;
use protocol::vitals::Vitals;
use std::collections::{BTreeMap, BTreeSet};

/// Why a broker is unwell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Its syncs take `sync_ms`, and those of other brokers `usual_ms`.
    SlowDisk {
        sync_ms: Millis,
        usual_ms: Millis,
    },
    /// These followers could not keep up with it. It may lead again once that has not been seen for `retry_ms`.
    SlowLinks {
        peers: Vec<BrokerId>,
        retry_ms: Millis,
    },
    FullDisk,
    /// It cannot replicate with these brokers.
    CutOff {
        peers: Vec<BrokerId>,
    },
    /// A write or sync has not finished for this long.
    HangingDisk {
        for_ms: Millis,
    },
    /// A shard has made no progress for this long.
    StalledShard {
        for_ms: Millis,
    },
}

impl Cause {
    /// Higher if more work stops.
    fn severity(&self) -> u8 {
        match self {
            Self::SlowDisk { .. } | Self::SlowLinks { .. } => 0,
            Self::FullDisk => 1,
            Self::CutOff { .. } | Self::HangingDisk { .. } | Self::StalledShard { .. } => 2,
        }
    }

    /// What it makes of a broker that is avoided.
    fn fitness(&self) -> Fitness {
        match self {
            Self::SlowDisk { .. } => Fitness::Slow,
            Self::SlowLinks { .. } => Fitness::Reluctant,
            Self::FullDisk => Fitness::Full,
            Self::CutOff { .. } | Self::HangingDisk { .. } | Self::StalledShard { .. } => Fitness::Blocked,
        }
    }

    /// For how long the broker has been unable to store any record. None if it is able to.
    pub(crate) fn stall_ms(&self) -> Option<Millis> {
        match self {
            Self::HangingDisk { for_ms } | Self::StalledShard { for_ms } => Some(*for_ms),
            Self::SlowDisk { .. } | Self::SlowLinks { .. } | Self::FullDisk | Self::CutOff { .. } => None,
        }
    }

    /// Whether the broker can store no record at all.
    pub(crate) fn is_stall(&self) -> bool {
        self.stall_ms().is_some()
    }
}

/// What is wrong with one broker at the moment.
#[derive(Debug, Clone)]
struct Symptom {
    cause: Cause,
    /// Most brokers in other failure domains do not have it.
    stands_out: bool,
}

/// The recent vitals of an active broker.
#[derive(Clone, Copy)]
struct Report<'a> {
    broker: &'a Broker,
    vitals: &'a Vitals,
    domain: Domain<'a>,
    /// For how long it has been active. Trouble from before that says nothing about it now.
    up_for: Millis,
}

type Reports<'a> = BTreeMap<BrokerId, Report<'a>>;

/// The brokers that may fail together: a data centre, a rack if there is only one data centre, or a broker if there is only one rack.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Domain<'a> {
    DataCentre((&'a str, &'a str)),
    Rack(&'a Locality),
    Broker(BrokerId),
}

/// Returns the function that gives each broker its failure domain. Only active brokers count, so that those of the one data centre that
/// is left are compared with each other.
fn domains<'a>(image: &'a MetadataImage) -> impl Fn(&'a Broker) -> Domain<'a> {
    let racks: BTreeSet<_> = image.brokers.iter().filter(|b| b.is_active()).map(|b| &b.locality).collect();
    let dcs: BTreeSet<_> = racks.iter().map(|locality| locality.data_centre()).collect();
    let counts = (dcs.len(), racks.len());
    move |broker| match counts {
        (2.., _) => Domain::DataCentre(broker.locality.data_centre()),
        (_, 2..) => Domain::Rack(&broker.locality),
        _ => Domain::Broker(broker.id),
    }
}

/// What is wrong with the disks and shards of the brokers. A stall counts from `patience_ms` on.
fn disk_symptoms(reports: &Reports<'_>, patience_ms: Millis) -> BTreeMap<BrokerId, Symptom> {
    reports.iter().filter_map(|(id, report)| Some((*id, disk_symptom(reports, report, patience_ms)?))).collect()
}

fn disk_symptom(reports: &Reports<'_>, report: &Report<'_>, patience_ms: Millis) -> Option<Symptom> {
    let Vitals { disk_stall_ms, shard_stall_ms, sync_ms, is_disk_full, .. } = *report.vitals;
    let others = || reports.values().filter(|other| other.domain != report.domain).map(|other| other.vitals);
    let is_far_above = |own: Millis, usual: Millis| own >= usual.saturating_mul(SLOW_DISK_FACTOR);
    let for_ms = disk_stall_ms.max(shard_stall_ms).min(report.up_for);
    if for_ms >= patience_ms {
        // A shard that waits for a hanging disk stalls too.
        let is_disk = disk_stall_ms >= for_ms / 2;
        let cause = if is_disk { Cause::HangingDisk { for_ms } } else { Cause::StalledShard { for_ms } };
        let stands_out = usual_delay(others()).is_some_and(|usual| is_far_above(for_ms, usual));
        return Some(Symptom { cause, stands_out });
    }
    if is_disk_full {
        let stands_out = 2 * others().filter(|other| other.is_disk_full).count() < others().count();
        return Some(Symptom { cause: Cause::FullDisk, stands_out });
    }
    if sync_ms < SLOW_SYNC_MS {
        return None;
    }
    let usual_ms = usual_delay(others()).filter(|usual| is_far_above(sync_ms, *usual))?;
    Some(Symptom { cause: Cause::SlowDisk { sync_ms, usual_ms }, stands_out: true })
}

/// How long a broker waits for its disk or its shards.
fn delay(vitals: &Vitals) -> Millis {
    vitals.sync_ms.max(vitals.disk_stall_ms).max(vitals.shard_stall_ms)
}

/// How long these brokers typically wait for their disks and shards: the median, rounded up. None if there are no brokers.
fn usual_delay<'a>(vitals: impl Iterator<Item = &'a Vitals>) -> Option<Millis> {
    let mut delays: Vec<_> = vitals.map(delay).collect();
    delays.sort_unstable();
    delays.get(delays.len() / 2).copied()
}

/// The brokers to avoid: those that stand out, in the failure domain with the worst symptom. Among equals, the domain of the brokers that
/// were avoided `before` wins, so that two sick domains do not take turns.
fn to_avoid(
    reports: &Reports<'_>,
    symptoms: &BTreeMap<BrokerId, Symptom>,
    before: &BTreeSet<BrokerId>,
) -> BTreeSet<BrokerId> {
    let standing_out = symptoms.iter().filter(|(_, symptom)| symptom.stands_out);
    let placed =
        standing_out.filter_map(|(id, symptom)| Some((*id, reports.get(id)?.domain, symptom.cause.severity())));
    let worst = placed.clone().max_by_key(|(id, _, severity)| (*severity, before.contains(id)));
    placed.filter(|(_, domain, _)| worst.is_some_and(|(_, worst, _)| worst == *domain)).map(|(id, ..)| id).collect()
}

#[cfg(test)]
mod tests;
