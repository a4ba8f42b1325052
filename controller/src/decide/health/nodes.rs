//! Findings from what nodes report about themselves: disks, file descriptors, clocks, settings, certificates and keys.

use super::certificates;
use super::finding::{Finding, Kind};
use super::reports::{Condition, Disk, Reports};
use crate::decide::limits::{
    CLOCK_AHEAD_MS_MAX, DESCRIPTORS_USED_PERCENT, DISK_FILLING_MS, DISK_LOW_PERCENT, HEALTH_NAMED_MAX,
};
use crate::decide::text::{counted, some_of};
use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;
use protocol::timers::Timers;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn findings(image: &MetadataImage, reports: &Reports, found: &mut Vec<Finding>) {
    let controllers = reports.controllers.iter().map(|c| (format!("controller {}", c.id), true, &c.condition));
    let is_member = |id| image.brokers.get(id).is_some_and(|b| !b.is_fenced());
    let brokers = reports.brokers.iter().filter(|(id, _)| is_member(**id));
    let nodes: Vec<_> =
        controllers.chain(brokers.map(|(id, b)| (format!("broker {id}"), false, &b.condition))).collect();
    let receiving = receiving(image);
    found.extend(nodes.iter().filter_map(|(name, is_controller, condition)| {
        // A move fills a disk quickly, but only for a while.
        let full_in_ms = condition.disk_full_in_ms.filter(|_| !receiving.contains(name));
        disk(name, *is_controller, condition.disk?, full_in_ms)
    }));
    found.extend(nodes.iter().filter_map(|(name, _, condition)| descriptors(name, condition)));
    found.extend(nodes.iter().filter_map(|(name, _, condition)| transactions(name, condition)));
    found.extend(nodes.iter().filter_map(|(name, _, condition)| token_keys(name, condition)));
    found.extend(nodes.iter().filter_map(|(name, _, condition)| damage(name, condition)));
    found.extend(nodes.iter().filter_map(|(name, _, condition)| unreadable(name, condition)));
    let conditions = || nodes.iter().map(|(name, _, condition)| (name, *condition));
    clocks(conditions(), found);
    found.extend(round_trips(conditions()));
    certificates::findings(conditions(), found);
}

/// The names of the brokers to which replicas are being moved.
fn receiving(image: &MetadataImage) -> BTreeSet<String> {
    let moving = image.topics.moving().filter_map(|at| image.topics.partition(at));
    let brokers: BTreeSet<_> = moving.flat_map(|partition| &partition.adding).collect();
    brokers.into_iter().map(|id| format!("broker {id}")).collect()
}

fn disk(name: &str, is_controller: bool, disk: Disk, full_in_ms: Option<Millis>) -> Option<Finding> {
    let mut why = format!("{} MiB of {} MiB are free", disk.free >> 20, disk.total >> 20);
    let full_soon_ms = full_in_ms.filter(|ms| *ms < DISK_FILLING_MS && !disk.full);
    if let Some(minutes) = full_soon_ms.map(|ms| ms.div_ceil(60_000) as usize) {
        let time = if minutes < 120 { counted(minutes, "minute") } else { counted(minutes / 60, "hour") };
        why.push_str(&format!("; at the recent rate it is full in about {time}"));
    }
    let next = match is_controller {
        true => {
            "enlarge the disk, or remove other files from it; if a broker uses the same disk, deleting topics helps"
        }
        false => "free space: delete topics or lower `retention.bytes`, or enlarge the disk",
    };
    let about = |kind, what: &str, cost: &str| Finding {
        cost: cost.to_owned(),
        nodes: vec![name.to_owned()],
        ..Finding::new(kind, format!("the disk of {name} is {what}"))
    };
    let low = disk.free < disk.total / 100 * DISK_LOW_PERCENT;
    let finding = match (disk.full, is_controller) {
        (true, false) => about(
            Kind::BrokerDiskFull,
            "full",
            "it refuses records from producers, so other brokers lead its partitions where they can",
        ),
        (true, true) => {
            let cost = "it leads only if no other controller can, and below 8 MiB accepts only deletions of topics";
            about(Kind::ControllerDiskFull, "full", cost)
        }
        (false, _) if low => about(Kind::DiskLow, "almost full", "nothing yet"),
        (false, _) if full_soon_ms.is_some() => about(Kind::DiskFilling, "filling up", "nothing yet"),
        _ => return None,
    };
    Some(Finding { why, next: next.to_owned(), ..finding })
}

fn descriptors(name: &str, condition: &Condition) -> Option<Finding> {
    let open = condition.descriptors?;
    (open.used >= open.allowed / 100 * DESCRIPTORS_USED_PERCENT && open.allowed > 0).then(|| Finding {
        why: format!("{} of {} file descriptors are open", open.used, open.allowed),
        cost: "when none are left it can open neither partitions nor connections".to_owned(),
        next: "raise the limit (`LimitNOFILE`, `ulimit -n`), or move partitions to other brokers".to_owned(),
        ..Finding::of(Kind::DescriptorsLow, name, "has few file descriptors left")
    })
}

fn transactions(name: &str, condition: &Condition) -> Option<Finding> {
    let partitions = condition.stalled_transactions;
    (partitions > 0).then(|| Finding {
        why: format!("one is older than the longest timeout in {}", counted(partitions as usize, "partition")),
        cost: "consumers of committed records wait there".to_owned(),
        next: "`kafka-transactions find-hanging` names them, and `kafka-transactions abort` ends them".to_owned(),
        ..Finding::of(Kind::TransactionsStalled, name, "leads partitions with transactions that do not end")
    })
}

fn damage(name: &str, condition: &Condition) -> Option<Finding> {
    Some(Finding {
        why: format!("neither a replica nor the backup has yet mended {}", condition.unmended_damage.as_ref()?),
        cost: "those records have one copy less, and cannot be read from this broker. If it needs them to find a \
               partition's producers, it neither leads nor follows there"
            .to_owned(),
        next: "bring the other replicas back; it keeps trying. If they are in sync and intact, replace this disk"
            .to_owned(),
        ..Finding::of(Kind::LogDamaged, name, "has damaged records")
    })
}

fn unreadable(name: &str, condition: &Condition) -> Option<Finding> {
    Some(Finding {
        why: format!("it is the leader, and no copy has yet mended {}", condition.unreadable_records.as_ref()?),
        cost: "consumers get errors there, and neither a new replica nor the backup can copy those records".to_owned(),
        next: "bring the other replicas and the backup's store back; it keeps trying. Keep all disks: \
               `seawall log verify` shows whether any replica is intact"
            .to_owned(),
        ..Finding::of(Kind::RecordsUnreadable, name, "leads partitions with records that cannot be read")
    })
}

fn token_keys(name: &str, condition: &Condition) -> Option<Finding> {
    Some(Finding {
        why: condition.token_keys_error.clone()?,
        cost: "nobody can log in there with a token".to_owned(),
        next: "check `oauth.keys` and `oauth.keys.ca`, and that the broker can reach the issuer; it keeps trying"
            .to_owned(),
        ..Finding::of(Kind::TokenKeysMissing, name, "has no keys for tokens (oauth.keys)")
    })
}

/// Reports wrong clocks. The median of all clocks is taken as the right time, because the active controller's own clock
/// may be wrong. If the clocks split into two equal groups, it is unknown which group is right.
fn clocks<'a>(nodes: impl Iterator<Item = (&'a String, &'a Condition)>, found: &mut Vec<Finding>) {
    let mut clocks: Vec<_> = nodes.filter_map(|(name, c)| Some((c.clock_ahead_ms?, name))).collect();
    clocks.sort_unstable();
    let Some((middle, _)) = clocks.get(clocks.len().saturating_sub(1) / 2).copied() else { return };
    let (behind, ahead) = clocks.split_at(clocks.len() / 2);
    let apart = ahead.first().map_or(0, |(later, _)| later.saturating_sub(middle).unsigned_abs());
    if apart > CLOCK_AHEAD_MS_MAX {
        return found.push(two_halves(behind, ahead, apart));
    }
    let wrong = clocks.into_iter().map(|(ahead, name)| (ahead.saturating_sub(middle), name));
    found.extend(wrong.filter(|(by, _)| by.unsigned_abs() > CLOCK_AHEAD_MS_MAX).map(|(by, name)| Finding {
        why: format!("{} s {} the others", by.unsigned_abs() / 1_000, if by > 0 { "ahead of" } else { "behind" }),
        cost: "it may refuse records, or delete them too early or too late".to_owned(),
        next: "set its clock, and run `chronyd` or another NTP client".to_owned(),
        nodes: vec![name.clone()],
        ..Finding::new(Kind::ClockWrong, format!("the clock of {name} is wrong"))
    }));
}

fn two_halves(behind: &[(i64, &String)], ahead: &[(i64, &String)], apart: u64) -> Finding {
    let named = |side: &[(i64, &String)]| {
        let names: Vec<String> = side.iter().take(HEALTH_NAMED_MAX).map(|(_, name)| (*name).clone()).collect();
        some_of(&names, side.len())
    };
    Finding {
        why: format!("{} s between {} and {}", apart / 1_000, named(behind), named(ahead)),
        cost: "nodes with wrong clocks may refuse records, or delete them too early or too late".to_owned(),
        next: "set the clocks that are wrong, and run `chronyd` or another NTP client on every node".to_owned(),
        nodes: behind.iter().chain(ahead).map(|(_, name)| (*name).clone()).collect(),
        ..Finding::new(Kind::ClockWrong, "clocks differ, and it is unknown which are right")
    }
}

fn round_trips<'a>(nodes: impl Iterator<Item = (&'a String, &'a Condition)>) -> Option<Finding> {
    let mut by_setting: BTreeMap<Millis, Vec<String>> = BTreeMap::new();
    for (name, condition) in nodes {
        if let Some(rtt) = condition.rtt_ms {
            by_setting.entry(rtt).or_default().push(name.clone());
        }
    }
    let (least, most) = (*by_setting.keys().next()?, *by_setting.keys().next_back()?);
    let settings: Vec<_> = by_setting.iter().map(|(rtt, names)| format!("{rtt} on {}", names.join(", "))).collect();
    (least != most).then(|| Finding {
        why: settings.join("; "),
        cost: format!(
            "leases last {} ms, as the smallest value requires; nodes with longer round trips are fenced although they run",
            Timers::from_rtt(least).lease_ms
        ),
        next: "set the same `max.inter.dc.rtt.ms` on every node, and restart those that had another".to_owned(),
        nodes: by_setting.into_values().flatten().collect(),
        ..Finding::new(Kind::SettingsDiffer, "nodes have different max.inter.dc.rtt.ms")
    })
}
