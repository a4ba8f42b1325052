//! Elects a leader by comparing logs, when all candidates have restarted (docs/design.md, "Restarts").
//!
//! Any of them may run on an old copy of its disk, so the longest log of two or more members wins. Replicas that are away are waited
//! for, but only briefly if a leader would be of any use. If a better log may still exist then, the leader epoch is marked as unclean, so
//! that the other replicas keep and report whatever they have to cut.

mod outsiders;

use self::outsiders::Outsiders;
use super::electorate::Electorate;
use super::unclean::reported;
use crate::decide::command::{Now, ReportedEnd};
use crate::decide::limits::{COMPARISON_WAIT_MS, COMPARISON_WAIT_MS_MAX, COMPARISON_WAIT_MS_MIN};
use crate::decide::lookup::live;
use crate::decide::membership::fencing::is_alive;
use crate::decide::membership::replaced_disks::has_own_disk;
use crate::decide::sessions::Sessions;
use protocol::ids::{BrokerId, LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::configs::{BROKER_GONE, FlushPolicy, Placement};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::TRANSACTIONS_TOPIC;
use protocol::metadata::record::{ConfigResource, LossCause, PartitionChange, RecoveryState};
use protocol::metadata::recovery::{epoch_floor, is_across_recovery};
use protocol::metadata::topics::{Partition, changed};

/// The best election that the reports so far allow.
pub(crate) struct Outcome {
    pub(crate) leader: BrokerId,
    pub(crate) change: PartitionChange,
    /// Replicas that may have a better log, and are silent or not active.
    pub(crate) missing: Vec<BrokerId>,
    /// How much longer they are waited for. The maximum stands for no limit.
    pub(crate) wait_ms: Millis,
}

/// Compares the logs of a leaderless partition. None until an active member of its ISR or ELR has reported.
pub(crate) fn compare(image: &MetadataImage, sessions: &Sessions, now: Now, at: TopicPartition) -> Option<Outcome> {
    let (topic, old) =
        live(image, at).filter(|(_, old)| old.leader.is_none() && !is_contradicted(image, sessions, at))?;
    let electorate = Electorate::new(image, topic).deciding(sessions.standing(), now.wall);
    let ends = old.electable().filter_map(|b| Some((b, reported(sessions, at, old, b)?))).collect();
    let logs = Logs { image, old, ends };
    let member = electorate.fittest(old, &logs.longest(|b, _| logs.is_member(b)))?;
    let own = logs.end(member)?;
    // The proof of a fenced broker may yet fail.
    let is_witness = |b: BrokerId| logs.is_member(b) && image.brokers.get(b).is_some_and(|b| b.proved);
    // A longer log on a broker that is not active confirms nothing.
    let witnesses =
        || logs.ends.iter().filter(|(b, end)| *b != member && is_witness(*b) && logs.rank(end) <= logs.rank(&own));
    let has_witness = witnesses().next().is_some();
    let outsiders = Outsiders { logs: &logs, sessions, member, own };
    let is_better = |b: BrokerId, end: &ReportedEnd| !has_witness && is_well(sessions, b) && logs.beats(end, &own);
    let longest = electorate.fittest(old, &logs.longest(is_better)).unwrap_or(member);
    let (leader, best) = outsiders.best_or(longest, &electorate)?;

    let is_starting = |b: BrokerId| is_starting(image, sessions, now, b);
    let may_be_better = |b: &BrokerId| match logs.end(*b) {
        Some(_) if !has_witness && logs.is_member(*b) && !is_witness(*b) => true,
        Some(end) => logs.rank(&end) > logs.rank(&best) && (!has_witness || (logs.is_member(*b) && is_starting(*b))),
        None => !has_witness || (logs.is_member(*b) && image.brokers.is_active(*b)),
    };
    let rivals: Vec<_> = old.electable().filter(may_be_better).collect();
    let is_missing = |b: &BrokerId| logs.end(*b).is_none() || !image.brokers.is_active(*b);
    let mut missing: Vec<_> = rivals.iter().copied().filter(is_missing).collect();
    // Waiting costs little while `acks=all` would be refused anyway.
    let is_alone = old.hosts().all(|b| b == member || !image.brokers.is_active(b));
    let is_unwritable = is_alone && electorate.rule(old).min_replicas > 1;
    // A broker's return makes the partition writable, but must not end the wait just before its report.
    let is_arriving = |b: BrokerId| is_starting(b) || (!has_witness && image.brokers.is_active(b));
    let patience = |b: &BrokerId| logs.patience(sessions, *b, is_unwritable || is_arriving(*b));
    let since = sessions.unconfirmed.waits_since(member, at).unwrap_or(now.mono);
    let mut deadline = missing.iter().map(|b| since + patience(b)).max();

    // The witnesses may run on old copies, too. That is rare, so the remaining replicas get only a short wait.
    let agreeing = || witnesses().map(|(b, _)| *b);
    let may_be_old = |b: BrokerId| sessions.unconfirmed.contains(b, at) && !sessions.unconfirmed.has_rejoined(b);
    let may_all_be_old = has_witness && agreeing().chain([member]).all(may_be_old);
    let may_refute = |b: &BrokerId| may_all_be_old && logs.end(*b).is_none_or(|end| logs.rank(&end) > logs.rank(&best));
    let is_awaited = |b: &BrokerId| may_refute(b) && logs.end(*b).is_none() && !logs.is_given_up(*b);
    let agreed_at =
        agreeing().filter_map(|b| sessions.unconfirmed.waits_since(b, at)).min().unwrap_or(since).max(since);
    let silent = old.electable().filter(|b| is_awaited(b) && !rivals.contains(b));
    for awaited in silent.chain(outsiders.arriving(now, &best)) {
        missing.extend(Some(awaited).filter(|b| !missing.contains(b)));
        let limit = if is_starting(awaited) { COMPARISON_WAIT_MS } else { COMPARISON_WAIT_MS_MIN };
        deadline = deadline.max(Some(agreed_at + patience(&awaited).min(limit)));
    }
    let mut change = electorate.install(at.partition, old, leader)?;
    let mut wait_ms = deadline.map_or(0, |deadline| deadline.saturating_sub(now.mono));
    if topic.name == TRANSACTIONS_TOPIC && !has_witness && electorate.rule(&changed(old, &change)).min_replicas > 1 {
        wait_ms = wait_ms.max(logs.coordinator_wait_ms(sessions, now, member, at, &missing));
    }
    let may_diverge = has_witness && !witnesses().any(|(_, end)| continues(&own, end));
    // A site that was given up has nothing to add if a survivor has only restarted itself, or has records from after the failover.
    let is_current = agreeing().chain([member]).any(|b| sessions.unconfirmed.vouches_for_disk(image, b))
        || best.last_epoch.is_some_and(|last| !is_across_recovery(LeaderEpoch(last), old.leader_epoch));
    let may_be_refuted = old.electable().any(|b| may_refute(&b) && !(is_current && logs.is_given_up(b)));
    let may_hide_loss = (!has_witness && logs.has_lost_unsynced(sessions, at))
        || outsiders.may_refute(&best)
        || (topic.name == TRANSACTIONS_TOPIC && logs.may_predate_lost_isr(sessions, &best));
    if leader != member || may_diverge || may_hide_loss || may_be_refuted || !rivals.is_empty() {
        change.recovery = Some(RecoveryState::Recovering);
    }
    Some(Outcome { leader, change, missing, wait_ms })
}

/// A broker that is unwell may not have synced what it reports.
fn is_well(sessions: &Sessions, broker: BrokerId) -> bool {
    !sessions.standing().unwell.contains_key(&broker)
}

/// Whether a broker is about to become active. One that is stopping reports its logs, too.
fn is_starting(image: &MetadataImage, sessions: &Sessions, now: Now, broker: BrokerId) -> bool {
    image.brokers.get(broker).is_some_and(|b| b.last_unfenced_epoch != Some(b.epoch) && is_alive(sessions, b, now.mono))
}

/// Whether the last member of a partition has no records, although other replicas have had unsynced ones.
///
/// An empty log is the only kind that passes the proof after a power failure, and it does so on a snapshot from before the first write, too.
/// The others may have lost records, so the election is an unclean one. It needs no operator: any log has all that this member has.
pub(crate) fn is_contradicted(image: &MetadataImage, sessions: &Sessions, at: TopicPartition) -> bool {
    let Some((topic, old)) = live(image, at) else { return false };
    let ([], &[member]) = (&old.isr[..], &old.elr[..]) else { return false };
    let log_end = |b: BrokerId| reported(sessions, at, old, b).map(|end| end.log_end);
    let is_in_doubt =
        image.brokers.is_active(member) && log_end(member) == Some(0) && sessions.unconfirmed.contains(member, at);
    if !is_in_doubt {
        return false;
    }
    let others = || old.electable().filter(|b| *b != member);
    // An unclean election of an empty log explains the difference. Another one would bring back what that has given up.
    let emptied_in = image.topics.last_unclean(at).filter(|it| it.log_end == 0).and_then(|it| it.leader_epoch);
    let newest = others().filter_map(|b| reported(sessions, at, old, b)?.last_epoch).max();
    if newest.zip(emptied_in).is_some_and(|(newest, emptied_in)| newest < emptied_in.0) {
        return false;
    }
    let is_back =
        |b: BrokerId| log_end(b).is_some() && image.brokers.get(b).is_some_and(|b| has_own_disk(image, b, at.topic));
    if image.topic_config(at.topic).flush_policy == FlushPolicy::Sync {
        // The policy may have been changed just before the power failure, or after it.
        let is_intact = |b: BrokerId| reported(sessions, at, old, b).is_some_and(|end| !end.damaged);
        return others().all(is_back) && others().any(|b| is_intact(b) && sessions.unconfirmed.has_failed_proof(b, at));
    }
    // Under such a rule the ELR had a second member, whose proof can only have failed for a log that was written to.
    let has_failed_proof =
        image.partition_rule(topic, old).min_replicas > 1 && others().next().is_some() && others().all(is_back);
    has_failed_proof || others().any(|b| log_end(b) > Some(0))
}

/// Whether the `longest` log certainly continues that of another member. If that one ends in an earlier epoch, a later leader may have
/// committed its last records, while the longest is an old copy that has uncommitted ones in their place.
fn continues(longest: &ReportedEnd, other: &ReportedEnd) -> bool {
    other.last_epoch == longest.last_epoch || other.log_end <= longest.log_start
}

impl Outcome {
    /// For operators: why the election has not happened yet. None if it is due.
    pub(crate) fn why_waiting(&self) -> Option<String> {
        let missing: Vec<_> = self.missing.iter().map(|b| format!("broker {b}")).collect();
        let limit = if self.wait_ms == Millis::MAX { String::new() } else { format!(" up to {} ms", self.wait_ms) };
        (self.wait_ms > 0).then(|| {
            format!(
                "broker {} may have restarted from an old copy of its disk, so its election waits{limit} to compare its log with \
                 that of {}; `seawall partition elect --unclean --now` ends the wait",
                self.leader,
                missing.join(" or ")
            )
        })
    }
}

/// What the replicas of one partition have reported.
struct Logs<'a> {
    image: &'a MetadataImage,
    old: &'a Partition,
    ends: Vec<(BrokerId, ReportedEnd)>,
}

impl Logs<'_> {
    fn end(&self, broker: BrokerId) -> Option<ReportedEnd> {
        self.ends.iter().find(|(b, _)| *b == broker).map(|(_, end)| *end)
    }

    fn is_member(&self, broker: BrokerId) -> bool {
        self.old.isr.contains(&broker) || self.old.elr.contains(&broker)
    }

    /// Orders logs by length. Only committed records are deleted, so a log that ends below a member's log start is incomplete, even if
    /// that member has no records left and knows no epoch.
    fn rank(&self, end: &ReportedEnd) -> (bool, Option<u32>, u64) {
        let reaches_starts = self.ends.iter().all(|(b, other)| !self.is_member(*b) || other.log_start <= end.log_end);
        (reaches_starts, end.last_epoch, end.log_end)
    }

    /// The active brokers with the longest log, among those that `counts` accepts.
    fn longest(&self, counts: impl Fn(BrokerId, &ReportedEnd) -> bool) -> Vec<BrokerId> {
        let counted = || self.ends.iter().filter(|(b, end)| self.image.brokers.is_active(*b) && counts(*b, end));
        let best = counted().map(|(_, end)| self.rank(end)).max();
        counted().filter(|(_, end)| Some(self.rank(end)) == best).map(|(b, _)| *b).collect()
    }

    /// Whether a log leads instead of that of a member whom no other member confirms.
    fn beats(&self, end: &ReportedEnd, member: &ReportedEnd) -> bool {
        self.extends(end, member) || self.succeeds(end, member)
    }

    /// Whether a log has all of a member's log and more, and nothing that was deleted or given up.
    fn extends(&self, end: &ReportedEnd, member: &ReportedEnd) -> bool {
        let continues = member.log_end == 0 || (end.last_epoch == member.last_epoch && end.log_start < end.log_end);
        continues && end.log_end > member.log_end && self.may_replace(end, member)
    }

    /// Whether a log ends in a later epoch than a member's, and reaches beyond all of the member's committed records.
    ///
    /// The epoch alone does not show that, because an even later leader may have committed the member's records in place of this log's.
    /// So there must have been no such leader, or an unclean election must have given up those records before.
    fn succeeds(&self, end: &ReportedEnd, member: &ReportedEnd) -> bool {
        let (Some(last), Some(own)) = (end.last_epoch.map(LeaderEpoch), member.last_epoch.map(LeaderEpoch)) else {
            return false;
        };
        let is_settled = match self.old.unclean_epoch.filter(|marked| *marked > own) {
            // An election that was only marked gives nothing up: the member may have stayed eligible with a better log.
            Some(marked) => {
                self.image.topics.last_unclean(member.at).is_some_and(|unclean| unclean.leader_epoch == Some(marked))
                    && !is_across_recovery(marked, self.old.leader_epoch)
            }
            None => last.next() == self.old.leader_epoch,
        };
        // Lower epochs are those of a link's source or of a backup.
        let own_from = self.image.links.foreign_log(member.at).own_from;
        own_from <= own && own < last && is_settled && self.may_replace(end, member)
    }

    /// Whether a log is sound, and brings back nothing that was deleted or given up.
    fn may_replace(&self, end: &ReportedEnd, member: &ReportedEnd) -> bool {
        let is_current = end.last_epoch >= self.old.unclean_epoch.map(|epoch| epoch.0);
        is_current && !end.damaged && end.log_start >= member.log_start
    }

    /// Whether a replica may have lost unsynced records just after the topic had returned to `sync`. A snapshot would hide that.
    fn has_lost_unsynced(&self, sessions: &Sessions, at: TopicPartition) -> bool {
        self.image.topic_config(at.topic).flush_policy == FlushPolicy::Sync
            && self.ends.iter().any(|(b, end)| !end.damaged && sessions.unconfirmed.has_failed_proof(*b, at))
    }

    /// Whether the `best` log may have left the ISR in changes that a recovery has lost. A replica that is silent may have gone on without
    /// it, and so may an empty one, before it was moved or lost its disk. A coordinator learns that only from a marked epoch.
    ///
    /// The partition may also have moved to brokers of which the image knows nothing. One of these replicas has then led it during the
    /// move, so each has to show that it knew of none.
    fn may_predate_lost_isr(&self, sessions: &Sessions, best: &ReportedEnd) -> bool {
        let (cluster, Some(last)) = (&self.image.cluster, best.last_epoch.map(LeaderEpoch)) else { return false };
        let confirms = |b: BrokerId| {
            self.end(b).is_some_and(|end| end.log_end > 0 && self.rank(&end) <= self.rank(best))
                && sessions.unconfirmed.former_placement(b) == Some(self.image.coordinator_placement_in(last))
        };
        cluster.allows(Feature::TransactionOutcomes)
            && is_across_recovery(last, self.old.leader_epoch)
            && cluster.lossless_since.is_none_or(|since| last < since)
            && !self.old.electable().all(confirms)
    }

    /// How much longer a member waits before it coordinates transactions, if its rule needs a second replica. It can decide nothing without
    /// one, and would tear transactions if it were an old copy. So the wait begins only once there is one, or one could be made.
    fn coordinator_wait_ms(
        &self,
        sessions: &Sessions,
        now: Now,
        member: BrokerId,
        at: TopicPartition,
        missing: &[BrokerId],
    ) -> Millis {
        let image = self.image;
        let awaited = || missing.iter().copied().filter(|b| !is_left_behind(image, *b));
        let is_arriving = |b: BrokerId| is_starting(image, sessions, now, b) || image.brokers.is_active(b);
        let Some(patience) = awaited().map(|b| self.patience(sessions, b, is_arriving(b))).max() else { return 0 };
        let gone_ms: Millis = match awaited().any(|b| image.placement(b) == Placement::Drain) {
            true => 0,
            false => image.config_number(ConfigResource::Cluster, BROKER_GONE).unwrap_or(0),
        };
        let since = sessions.unconfirmed.waits_since(member, at).unwrap_or(now.mono);
        let others = image.brokers.iter().filter(|other| other.id != member && other.is_active());
        let is_host = |b: BrokerId| self.old.hosts().any(|host| host == b);
        let waits =
            others.filter(|other| is_host(other.id) || image.placement(other.id) == Placement::Open).map(|other| {
                let usable_at = if is_host(other.id) { 0 } else { since + gone_ms };
                patience.saturating_sub(sessions.active_for(other, now.mono)).max(usable_at.saturating_sub(now.mono))
            });
        waits.min().unwrap_or(Millis::MAX)
    }

    /// For how long a replica that may have a better log is waited for.
    fn patience(&self, sessions: &Sessions, broker: BrokerId, may_wait_long: bool) -> Millis {
        match is_left_behind(self.image, broker) {
            // It failed together with the lost data centre, and may have the only complete log that is left.
            true if self.is_member(broker) && !self.is_given_up(broker) => COMPARISON_WAIT_MS,
            true => sessions.timers().session_timeout_ms,
            false if may_wait_long => COMPARISON_WAIT_MS_MAX,
            false if self.is_member(broker) => COMPARISON_WAIT_MS,
            false => COMPARISON_WAIT_MS_MIN,
        }
    }

    /// Whether the broker has been away since a failover, and is in the data centre that the operator has given up.
    fn is_given_up(&self, broker: BrokerId) -> bool {
        let mut given_up = self.image.cluster.lost_dcs.iter().filter(|loss| loss.cause == LossCause::Failover);
        is_left_behind(self.image, broker)
            && self.image.brokers.get(broker).is_none_or(|b| given_up.any(|loss| loss.dc.contains(&b.locality)))
    }
}

/// Whether the broker has been away since a failover, which has to end in the time that `dc status` has predicted.
pub(crate) fn is_left_behind(image: &MetadataImage, broker: BrokerId) -> bool {
    let floor = u64::from(epoch_floor(image.cluster.incarnation).0);
    image.brokers.get(broker).is_none_or(|b| image.cluster.began_with_failover() && b.epoch.0 < floor)
}

#[cfg(test)]
mod tests;
