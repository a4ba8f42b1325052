//! Unclean elections: they choose a leader when no available replica is known to hold every committed record.
//!
//! Records may be lost, so such an election happens only at the request of an operator or of the topic's
//! `unclean.recovery.policy`. A fact records the log end of the elected replica.

use super::comparison::{compare, is_contradicted};
use super::electorate::Electorate;
use super::grace;
use crate::decide::changes::{Work, push_changes};
use crate::decide::command::{Now, Reply, ReportLogEnds, ReportedEnd};
use crate::decide::limits::{UNCLEAN_CHECK_MS, UNCLEAN_MAX};
use crate::decide::lookup::{self, live};
use crate::decide::membership::replaced_disks;
use crate::decide::sessions::Sessions;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::configs::{FlushPolicy, UncleanRecoveryPolicy};
use protocol::metadata::draft::Draft;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{Fact, LeaderChange, PartitionChange, RecoveryState, UncleanElection};
use protocol::metadata::topics::{Partition, Topic};
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1 as wire;
use std::collections::BTreeMap;
use std::ops::Bound;

/// Records a broker's log ends for leaderless partitions. A report that comes too early or too late can be ignored, because the broker
/// repeats it.
///
/// A follower that reports although it has a leader is about to reset its log, and waits until it has left the ISR and ELR. So does any
/// replica with a damaged log, the leader included. That one also waits for a new leader epoch, in which its earlier positions do not count.
/// A damaged member that offers records may have the last copy and may yet be mended, so it leaves only if the partition then has a leader.
pub(crate) fn report(
    draft: &mut Draft<MetadataImage>,
    sessions: &mut Sessions,
    now: Now,
    command: &ReportLogEnds,
) -> Result<Reply, ApiError> {
    let (image, broker) = (draft.state(), command.broker);
    lookup::registration(image, broker, command.epoch)?;
    let mut withdrawals = BTreeMap::new();
    for end in &command.ends {
        let Some((topic, old)) = live(image, end.at).filter(|(_, p)| p.leader_epoch == end.leader_epoch) else {
            continue;
        };
        match old.leader {
            None if old.hosts().any(|b| b == broker) => {
                sessions.log_ends.entry(end.at).or_default().insert(broker, *end);
                sessions.unconfirmed.reported(broker, end.at, end.leader_epoch, now.mono);
                sessions.progress.compare_again = true;
                let is_member = old.isr.contains(&broker) || old.elr.contains(&broker);
                if is_member && end.damaged && end.log_end == 0 && image.cluster.allows(Feature::DamagedReplicas) {
                    let electorate = Electorate::new(image, topic).deciding(sessions.standing(), now.wall);
                    let change = electorate.doubting(&sessions.unconfirmed).elect(end.at.partition, old, Some(broker));
                    withdrawals.extend(change.map(|change| (end.at, change)));
                }
            }
            Some(leader)
                if end.damaged && image.brokers.is_active(leader) && image.cluster.allows(Feature::DamagedReplicas) =>
            {
                let electorate = Electorate::new(image, topic).deciding(sessions.standing(), now.wall);
                let change = electorate.doubting(&sessions.unconfirmed).elect(end.at.partition, old, Some(broker));
                let change = PartitionChange { partition: end.at.partition, ..change.unwrap_or_default() };
                if end.log_end > 0 && change.leader == LeaderChange::Nobody {
                    continue;
                }
                let bump_leader_epoch = change.leader == LeaderChange::Unchanged;
                withdrawals.insert(end.at, PartitionChange { bump_leader_epoch, ..change });
            }
            Some(leader) if leader != broker && image.brokers.is_active(leader) => {
                let electorate = Electorate::new(image, topic).deciding(sessions.standing(), now.wall);
                let change = electorate.doubting(&sessions.unconfirmed).elect(end.at.partition, old, Some(broker));
                withdrawals.extend(change.map(|change| (end.at, change)));
            }
            _ => {}
        }
    }
    push_changes(draft, withdrawals.into_iter().collect());
    Ok(Reply::Done)
}

/// What a replica has reported in the present leader epoch. Earlier reports are out of date.
pub(crate) fn reported(
    sessions: &Sessions,
    at: TopicPartition,
    state: &Partition,
    broker: BrokerId,
) -> Option<ReportedEnd> {
    let end = sessions.log_ends.get(&at)?.get(&broker)?;
    (end.leader_epoch == state.leader_epoch).then_some(*end)
}

/// Elects a leader for one partition. If some replica turns out to hold every committed record, the election is a clean one.
pub(crate) fn elect(
    draft: &mut Draft<MetadataImage>,
    sessions: &Sessions,
    now: Now,
    at: TopicPartition,
    request: &wire::ElectLeadersRequest,
    at_ms: Millis,
) -> Result<String, ApiError> {
    let image = draft.state();
    let (topic, old) = lookup::live_partition(image, at)?;
    if let Some(leader) = old.leader {
        let text = format!("broker {leader} leads, so no election is needed");
        return Err(ApiError::new(ErrorCode::ElectionNotNeeded, text));
    }
    let would = if request.dry_run { "would be" } else { "was" };
    if Electorate::new(image, topic).has_candidate(old) && !is_contradicted(image, sessions, at) {
        let change = choose_member(image, sessions, now, at, request)?;
        let text = match change.recovery {
            Some(RecoveryState::Recovering) => format!(
                "a leader {would} elected whose log could not be confirmed; replicas that have more records will set them aside"
            ),
            _ => format!("a leader that holds every committed record {would} elected; nothing is lost"),
        };
        if !request.dry_run {
            push_changes(draft, vec![(at, change)]);
        }
        return Ok(text);
    }
    let (leader, end, forced_now) = choose(image, sessions, now, old, at, request)?;
    if !request.dry_run {
        // An observer may have the only copy that is left. It can lead only as a promoted one.
        let promoted = (!old.is_electable(leader)).then(|| [&old.promoted[..], &[leader]].concat());
        let leader_epoch = image.cluster.allows(Feature::ElectionEpochs).then(|| old.leader_epoch.next());
        push_changes(draft, vec![(at, PartitionChange { promoted, ..Electorate::unclean(at.partition, leader) })]);
        draft.push(Fact::UncleanElection(UncleanElection {
            topic: at.topic,
            partition: at.partition,
            leader,
            leader_epoch,
            last_epoch: end.last_epoch,
            log_end: end.log_end,
            forced_now,
            at_ms: sessions.clocks.event_date(now, at_ms),
        }));
        // If the leader alone satisfies the durability rule, this clears the partition's "recovering" mark. There may
        // be no later ISR change that would clear it.
        elect_clean(draft, at);
    }
    let end = end.log_end;
    Ok(format!("broker {leader} {would} elected with log end {end}; records at and above {end} may be lost"))
}

/// The election for a partition that has an active member of its ISR or ELR.
fn choose_member(
    image: &MetadataImage,
    sessions: &Sessions,
    now: Now,
    at: TopicPartition,
    request: &wire::ElectLeadersRequest,
) -> Result<PartitionChange, ApiError> {
    let (topic, old) = lookup::live_partition(image, at)?;
    let confirmed = Electorate::new(image, topic).doubting(&sessions.unconfirmed).elect(at.partition, old, None);
    if let Some(change) = confirmed.filter(|change| matches!(change.leader, LeaderChange::Broker(_))) {
        return Ok(change);
    }
    let outcome = compare(image, sessions, now, at).ok_or_else(|| {
        ApiError::new(ErrorCode::EligibleLeadersNotAvailable, "no eligible replica has reported its log yet; try again")
    })?;
    // Any confirmed log will do, but an unconfirmed one may come from an old copy of a disk, which the operator wants to avoid.
    let chosen = u32::try_from(request.chosen).ok().and_then(convert::maybe_broker);
    let is_unconfirmed = outcome.change.recovery == Some(RecoveryState::Recovering);
    if let Some(chosen) = chosen.filter(|chosen| is_unconfirmed && *chosen != outcome.leader) {
        let leader = outcome.leader;
        let text = format!(
            "broker {leader} would be elected instead of broker {chosen}, and no other replica confirms its log; stop broker {leader}, \
             or the controller elects it once it has waited for the others; to accept it now, name no broker"
        );
        return Err(ApiError::new(ErrorCode::RefusedBySafetyRule, text));
    }
    match outcome.why_waiting() {
        Some(why) if !request.now => Err(ApiError::new(ErrorCode::RefusedBySafetyRule, why)),
        _ => Ok(outcome.change),
    }
}

fn elect_clean(draft: &mut Draft<MetadataImage>, at: TopicPartition) {
    let image = draft.state();
    let change = live(image, at).and_then(|(topic, p)| Electorate::new(image, topic).elect(at.partition, p, None));
    push_changes(draft, change.map(|change| (at, change)).into_iter().collect());
}

/// Returns the broker to elect, its reported log end, and whether the wait for other replicas was skipped. The longest
/// undamaged log wins, by (last epoch, log end), unless the request names a broker.
fn choose(
    image: &MetadataImage,
    sessions: &Sessions,
    now: Now,
    old: &Partition,
    at: TopicPartition,
    request: &wire::ElectLeadersRequest,
) -> Result<(BrokerId, ReportedEnd, bool), ApiError> {
    let refused = |text: String| Err(ApiError::new(ErrorCode::RefusedBySafetyRule, text));
    let reported = |b: BrokerId| reported(sessions, at, old, b).map(|end| (b, end));
    let found = match u32::try_from(request.chosen).ok().and_then(convert::maybe_broker) {
        Some(chosen) if !old.hosts().any(|b| b == chosen) => {
            let replicas: Vec<u32> = old.hosts().map(|b| b.0).collect();
            let limit = format!("one of the replicas {replicas:?}");
            return Err(ApiError::bad(ErrorCode::InvalidRequest, "chosen", chosen, limit));
        }
        Some(chosen) => reported(chosen),
        None => {
            let replicas: Vec<_> = old.hosts().collect();
            let undamaged = replicas.iter().rev().filter_map(|b| reported(*b)).filter(|(_, end)| !end.damaged);
            undamaged.max_by_key(|(b, end)| (end.last_epoch, end.log_end, image.brokers.is_active(*b)))
        }
    };
    let (leader, end) = found.ok_or_else(|| {
        let text = "no replica has reported an undamaged log in this leader epoch; a damaged one is elected only if its broker is \
                    named, and is empty if it was set aside, until `seawall log salvage` has put its intact records back";
        ApiError::new(ErrorCode::EligibleLeadersNotAvailable, text)
    })?;
    if !image.brokers.is_active(leader) {
        return refused(format!(
            "broker {leader} has the log to elect but is not active; wait until it is, or name another broker"
        ));
    }
    if !request.now && !sessions.has_all_changes(now.mono) {
        let text = "this controller became active a moment ago, and no broker has confirmed yet that it has every change; wait a \
                    moment, or use --now";
        return refused(text.to_owned());
    }
    let waiting = waits(image, sessions, now, old, at);
    if !waiting.is_empty() && !request.now {
        let list: Vec<_> = waiting.iter().map(|(b, ms)| format!("broker {b}: {ms} ms")).collect();
        return refused(format!(
            "replicas that have not reported may still serve under a lease or its grace time: {}; wait, start them, or use --now",
            list.join(", ")
        ));
    }
    Ok((leader, end, !waiting.is_empty()))
}

/// The replicas that an unclean election has to wait for, each with the ms until its lease and grace time must have
/// expired. Until then, a former leader may still accept `acks=all`, and a former ISR member may still serve reads.
/// There is no need to wait for a replica that has reported in this leader epoch, because it knows that the partition
/// has no leader. Nor is there for an observer, which serves reads only under its short lease.
fn waits(
    image: &MetadataImage,
    sessions: &Sessions,
    now: Now,
    old: &Partition,
    at: TopicPartition,
) -> Vec<(BrokerId, Millis)> {
    let wait = grace::lasts(sessions.timers().lease_ms, grace::longest(image));
    let left = |b: &BrokerId| {
        let until = sessions.last_heard(*b).unwrap_or(now.mono).saturating_add(wait);
        let silent = reported(sessions, at, old, *b).is_none();
        (silent && now.mono < until).then(|| (*b, until - now.mono))
    };
    old.electable().filter_map(|b| left(&b)).collect()
}

/// Every replica and observer of a leaderless partition, with what it has reported. Replicas do not report while the partition has a leader.
pub(crate) fn survivors(image: &MetadataImage, sessions: &Sessions, at: TopicPartition) -> Vec<wire::Survivor> {
    let Some((_, partition)) = live(image, at).filter(|(_, p)| p.leader.is_none()) else { return Vec::new() };
    let survivor = |broker: &BrokerId| {
        let end = reported(sessions, at, partition, *broker);
        wire::Survivor {
            broker_id: broker.0,
            last_epoch: end.and_then(|e| e.last_epoch).map_or(-1, i64::from),
            log_end: end.map_or(0, |e| e.log_end),
            log_start: end.map_or(0, |e| e.log_start),
            damaged: end.is_some_and(|e| e.damaged),
            answered: end.is_some(),
        }
    };
    partition.hosts().map(|b| survivor(&b)).collect()
}

/// Whether the policy `auto` elects the longest log: only if all that can be lost is what no replica had synced.
///
/// Every committed record was on as many replicas as the durability rule asks for. If fewer than that have lost their disk
/// or part of their log, one of the others had it, and the longest log is the best copy that exists. Otherwise a better
/// one may be on a disk that was taken out, or among damaged files, and an operator has to judge.
fn is_safe_to_recover(
    image: &MetadataImage,
    sessions: &Sessions,
    topic: &Topic,
    at: TopicPartition,
    old: &Partition,
) -> bool {
    let back =
        |id: BrokerId| Some((image.brokers.get(id).filter(|b| b.is_active())?, reported(sessions, at, old, id)?));
    let Some(replicas) = old.electable().map(back).collect::<Option<Vec<_>>>() else { return false };
    // An observer elsewhere may have kept its power, and every record. One that is away is not waited for.
    if old.observers.iter().any(|id| image.brokers.is_active(*id) && reported(sessions, at, old, *id).is_none()) {
        return false;
    }
    let longest = |damaged: bool| {
        let ends = replicas.iter().filter(|(_, end)| end.damaged == damaged);
        ends.map(|(_, end)| (end.last_epoch, end.log_end)).max()
    };
    let intact = replicas
        .iter()
        .filter(|(broker, end)| replaced_disks::has_own_disk(image, broker, at.topic) && !end.damaged)
        .count();
    // A restored topic lacks the replicas of brokers that were removed.
    let doubtful = replicas.len().max(topic.factor_of(old).into()) - intact;
    doubtful < image.partition_rule(topic, old).min_replicas && longest(true) <= longest(false)
}

fn is_elected_by_policy(image: &MetadataImage, sessions: &Sessions, at: TopicPartition) -> bool {
    let Some((topic, old)) = live(image, at) else { return false };
    let config = image.topic_config(at.topic);
    match config.unclean_recovery_policy {
        _ if is_contradicted(image, sessions, at) => true,
        UncleanRecoveryPolicy::Longest => true,
        UncleanRecoveryPolicy::Manual => false,
        UncleanRecoveryPolicy::Auto => {
            config.flush_policy != FlushPolicy::Sync && is_safe_to_recover(image, sessions, topic, at, old)
        }
    }
}

/// Elects leaders where `unclean.recovery.policy` allows it. Each check goes on where the last one ended, so partitions that
/// have to wait do not hold up others. Returns false if the budget is spent.
pub(crate) fn elect_by_policy(work: &mut Work<'_>) -> bool {
    let now = work.now;
    if now.mono < work.sessions.progress.unclean_check_at {
        return true;
    }
    let after = work.sessions.progress.unclean_after.map_or(Bound::Unbounded, Bound::Excluded);
    let reported = work.sessions.log_ends.range((after, Bound::Unbounded));
    let window: Vec<_> = reported.map(|(at, _)| *at).take(UNCLEAN_MAX).collect();
    let request = wire::ElectLeadersRequest::default();
    for at in window.iter().copied() {
        if work.budget.is_spent() {
            return false;
        }
        work.sessions.progress.unclean_after = Some(at);
        if live(work.draft.state(), at).is_none_or(|(_, p)| p.leader.is_some()) {
            work.sessions.log_ends.remove(&at);
        } else if is_elected_by_policy(work.draft.state(), work.sessions, at)
            && elect(work.draft, work.sessions, now, at, &request, now.wall).is_ok()
        {
            work.budget.count_fact();
            work.budget.count_fact();
        }
    }
    if window.len() < UNCLEAN_MAX {
        work.sessions.progress.unclean_after = None;
    }
    work.sessions.progress.compare_again |= !window.is_empty();
    replaced_disks::unmark(work);
    work.sessions.progress.unclean_check_at = now.mono + UNCLEAN_CHECK_MS;
    true
}

/// For `explain`: the partition's last unclean election, and whether the next one would need an operator.
pub(crate) fn history(image: &MetadataImage, topic: &Topic, partition: u32) -> Vec<String> {
    let at = TopicPartition { topic: topic.id, partition };
    let last = image.topics.last_unclean(at).map(|UncleanElection { leader, log_end, at_ms, .. }| {
        let when = transport::tls::date(i64::try_from(at_ms / 1_000).unwrap_or(0));
        format!("broker {leader} was elected uncleanly at {when}; records that were at and above offset {log_end} may be lost")
    });
    let marked = topic.partition(partition).and_then(|p| p.unclean_epoch);
    let last = last.or(marked.map(|epoch| {
        format!("leader epoch {epoch} began with a log that the other replicas had not confirmed after a restart")
    }));
    let config = image.topic_config(topic.id);
    let is_auto =
        config.unclean_recovery_policy == UncleanRecoveryPolicy::Auto && config.flush_policy != FlushPolicy::Sync;
    let waits = is_auto && topic.partition(partition).is_some_and(|p| p.leader.is_none() && p.elr.is_empty());
    let next = "the topic has no syncs, so the longest log is elected once all replicas are back, unless too many of them are \
                damaged or have another disk";
    last.into_iter().chain(waits.then(|| next.to_owned())).collect()
}

#[cfg(test)]
mod tests;
