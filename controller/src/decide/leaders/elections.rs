//! Elections for many partitions: on request, when brokers have come back, and to return leadership to preferred
//! replicas.

use super::comparison::compare;
use super::electorate::Electorate;
use super::leader_preference::{area_rank, best_leader, preferred_leader};
use super::unclean;
use crate::decide::admin::error_and_text;
use crate::decide::changes::{Work, push_changes, scan};
use crate::decide::limits::{
    ELECTIONS_MAX, PREFERRED_CHECK_MS, PREFERRED_MOVES_MAX, PREFERRED_PACE_PARTITIONS, PREFERRED_SCAN_MAX,
};
use crate::decide::lookup::{self, live};
use crate::decide::progress::ScanPosition;
use crate::decide::{Decide, Deciding};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::draft::Draft;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::topics::{Partition, Topic};
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1 as wire;
use std::collections::BTreeSet;

/// Moves leadership to the preferred replicas, or elects leaders uncleanly. Decides on each partition separately.
impl Decide for wire::ElectLeadersRequest {
    fn check_fields(&self) -> Result<(), ApiError> {
        let invalid = |field, value: i64, limit| Err(ApiError::bad(ErrorCode::InvalidRequest, field, value, limit));
        if !self.topic.is_empty() && self.partition != -1 && u32::try_from(self.partition).is_err() {
            return invalid("partition", self.partition, "-1 for all, or a partition number");
        }
        if u32::try_from(self.chosen).is_err() {
            return invalid("chosen", self.chosen, "0 or a broker id");
        }
        Ok(())
    }

    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::ElectLeadersResponse, ApiError> {
        let mut scope = in_scope(on.draft.state(), self)?.into_iter();
        let avoided = on.sessions.avoided(on.draft.state(), on.now.mono);
        let mut results = Vec::new();
        for at in scope.by_ref().take(ELECTIONS_MAX) {
            let (survivors, outcome) = if self.unclean {
                // Collect the reports before the election, which starts a leader epoch in which no replica has reported
                // yet.
                let survivors = unclean::survivors(on.draft.state(), on.sessions, at);
                (survivors, unclean::elect(on.draft, on.sessions, on.now, at, self, on.request.at_ms))
            } else {
                (Vec::new(), elect_preferred(on.draft, &avoided, at, self.dry_run))
            };
            results.push(result(on.draft.state(), at, survivors, outcome));
        }
        if let Some(at) = scope.next() {
            let text = format!("one request decides on {ELECTIONS_MAX} partitions at most; ask again for the rest");
            let rest = ApiError::new(ErrorCode::OperationNotAttempted, text);
            results.push(result(on.draft.state(), at, Vec::new(), Err(rest)));
        }
        Ok(wire::ElectLeadersResponse { results })
    }
}

fn in_scope(image: &MetadataImage, request: &wire::ElectLeadersRequest) -> Result<Vec<TopicPartition>, ApiError> {
    let needed = |topic: &Topic, p: &Partition| match request.unclean {
        true => p.leader.is_none(),
        false => p.leader.is_some() && p.leader != preferred_leader(image, topic, p),
    };
    let of = |topic: &Topic| -> Vec<TopicPartition> {
        let numbered = (0_u32..).zip(topic.partitions.iter()).filter(|(_, p)| needed(topic, p));
        numbered.map(|(partition, _)| TopicPartition { topic: topic.id, partition }).collect()
    };
    if request.topic.is_empty() {
        return Ok(image.topics.iter().filter(|t| t.is_live()).flat_map(of).take(ELECTIONS_MAX + 1).collect());
    }
    let topic = lookup::topic(image, &request.topic)?;
    let Ok(partition) = u32::try_from(request.partition) else { return Ok(of(topic)) };
    lookup::partition(topic, partition)?;
    Ok(vec![TopicPartition { topic: topic.id, partition }])
}

fn elect_preferred(
    draft: &mut Draft<MetadataImage>,
    avoided: &BTreeSet<BrokerId>,
    at: TopicPartition,
    dry_run: bool,
) -> Result<String, ApiError> {
    let image = draft.state();
    let (topic, old) = lookup::live_partition(image, at)?;
    let first = preferred_leader(image, topic, old).unwrap_or_default();
    if old.leader == Some(first) {
        return Err(ApiError::new(ErrorCode::ElectionNotNeeded, format!("broker {first} leads already")));
    }
    let change = Electorate::new(image, topic).prefer(at.partition, old, first);
    let change = change.filter(|_| !avoided.contains(&first)).ok_or_else(|| {
        let why = match (image.brokers.is_active(first), avoided.contains(&first)) {
            (false, _) => "is not active",
            (true, true) => "is unwell, demoted or behind the metadata; see `seawall cluster health`",
            (true, false) => "is not in the ISR yet",
        };
        ApiError::new(ErrorCode::EligibleLeadersNotAvailable, format!("the preferred leader, broker {first}, {why}"))
    })?;
    if !dry_run {
        push_changes(draft, vec![(at, change)]);
    }
    Ok(format!("leadership {} to broker {first}", if dry_run { "would move" } else { "moved" }))
}

fn result(
    image: &MetadataImage,
    at: TopicPartition,
    survivors: Vec<wire::Survivor>,
    outcome: Result<String, ApiError>,
) -> wire::ElectionResult {
    let found = live(image, at);
    let (error, text) = error_and_text(outcome);
    wire::ElectionResult {
        topic: found.map_or_else(String::new, |(topic, _)| topic.name.clone()),
        partition: at.partition,
        error,
        leader_id: convert::broker_wire(found.and_then(|(_, p)| p.leader)),
        leader_epoch: found.map_or(0, |(_, p)| p.leader_epoch.0),
        survivors,
        text,
    }
}

/// Elects leaders for leaderless partitions. The scan runs again only when the set of active brokers has changed or logs have
/// to be compared, because nothing else can give such a partition a candidate. Returns false if the budget is spent.
pub(crate) fn elect_leaderless(work: &mut Work<'_>) -> bool {
    let image = work.draft.state();
    let active: Vec<_> = image.brokers.iter().filter(|b| b.is_active()).map(|b| (b.id, b.epoch)).collect();
    let mut position = match &work.sessions.progress.leaderless {
        Some((brokers, position)) if *brokers == active => *position,
        _ => ScanPosition::default(),
    };
    if position.done {
        if !std::mem::take(&mut work.sessions.progress.compare_again) {
            return true;
        }
        position = ScanPosition::default();
    }
    let (sessions, now) = (&*work.sessions, work.now);
    let electorate =
        |topic| Electorate::new(image, topic).deciding(sessions.standing(), now.wall).doubting(&sessions.unconfirmed);
    let leaderless = |after| image.topics.leaderless_after(after);
    let (changes, position) = scan(&mut work.budget, position.last, leaderless, |at| {
        let (topic, old) = live(image, at)?;
        let may_have_candidate = old.isr.iter().chain(&old.elr).any(|b| image.brokers.is_active(*b));
        let compared =
            || compare(image, sessions, now, at).filter(|outcome| outcome.wait_ms == 0).map(|outcome| outcome.change);
        may_have_candidate.then(|| electorate(topic).elect(at.partition, old, None).or_else(compared))?
    });
    push_changes(work.draft, changes);
    work.sessions.progress.leaderless = Some((active, position));
    position.done
}

/// Returns leadership to preferred replicas whose brokers have been active for a while, a limited number at a time.
pub(crate) fn return_leadership(work: &mut Work<'_>) {
    let now = work.now.mono;
    if now < work.sessions.progress.preferred_check_at {
        return;
    }
    let image = work.draft.state();
    let avoided = work.sessions.avoided(image, now);
    let steady = image.brokers.iter().filter(|b| work.sessions.is_steady(b, now) && !avoided.contains(&b.id));
    let steady: BTreeSet<_> = steady.map(|b| b.id).collect();
    let from = work.sessions.progress.preferred_from;
    let (mut changes, mut seen, mut next) = (Vec::new(), 0_usize, None);
    'topics: for topic in image.topics.iter_from(from.map(|at| at.topic)).filter(|t| t.is_live()) {
        let electorate = Electorate::new(image, topic);
        let first = from.filter(|at| at.topic == topic.id).map_or(0, |at| at.partition);
        for (partition, old) in (0_u32..).zip(topic.partitions.iter()).skip(first as usize) {
            let at = TopicPartition { topic: topic.id, partition };
            if seen == PREFERRED_SCAN_MAX || changes.len() == PREFERRED_MOVES_MAX || work.budget.is_spent() {
                next = Some(at);
                break 'topics;
            }
            seen += 1;
            let preferred = better_leader(image, topic, old, &steady);
            if let Some(change) = preferred.and_then(|b| electorate.prefer(partition, old, b)) {
                work.budget.count_change(&change);
                changes.push((at, change));
            }
        }
    }
    let partitions = if changes.is_empty() { 0 } else { image.topics.partition_count() as u64 };
    let pause = PREFERRED_CHECK_MS * PREFERRED_PACE_PARTITIONS / partitions.max(PREFERRED_PACE_PARTITIONS);
    work.sessions.progress.preferred_check_at = now + pause;
    push_changes(work.draft, changes);
    work.sessions.progress.preferred_from = next;
}

/// The steady replica that should lead instead of the present leader: the preferred one, or while that cannot, one in a more wanted area.
fn better_leader(
    image: &MetadataImage,
    topic: &Topic,
    old: &Partition,
    steady: &BTreeSet<BrokerId>,
) -> Option<BrokerId> {
    let leader = old.leader?;
    let is_ready = |b: &BrokerId| steady.contains(b) && old.isr.contains(b) && !old.removing.contains(b);
    let preferred = preferred_leader(image, topic, old)?;
    if preferred == leader || is_ready(&preferred) {
        return (preferred != leader).then_some(preferred);
    }
    let areas = image.leader_areas(topic.id);
    best_leader(image, topic.id, old.replicas.iter().copied().filter(is_ready))
        .filter(|b| area_rank(image, &areas, *b) < area_rank(image, &areas, leader))
}

#[cfg(test)]
mod tests;
