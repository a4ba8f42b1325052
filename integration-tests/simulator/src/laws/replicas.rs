//! Replicas and what is promised of them, seen from outside of their cores: logs are read as anybody could read them.
//!
//! This file keeps the history of each partition, how far each log was compared with it, what was acknowledged, and which
//! records a machine must still have after a power cut.
//! A tainted disk may lack records until its restart proof is accepted. If it is a snapshot, or its last write was damaged, the proof
//! cannot show that, and it must have the records only when it leads.

use super::commits::Commits;
use super::counted::{Counted, Wanted};
use super::history::{Doubt, History};
use super::law::{Law, holds};
use super::rule::satisfied;
use super::sites::survives_a_site;
use super::values::Values;
use crate::node::Node;
use crate::plan::DURATION_MAX_MS;
use crate::process::Process;
use crate::told::Who;
use broker_engine::partition::Partition;
use broker_replica::RoleName;
use protocol::ids::{BrokerId, LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// How a replica stood when it was last looked at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Seen {
    life: u64,
    slot: u32,
    generation: u64,
    high_watermark: u64,
    start: u64,
    durable: u64,
    /// Its log was compared with history up to here.
    same: u64,
    predates_fork: bool,
    role: RoleName,
}

/// End of what was acknowledged under acks=all; and of what was while the topic said `sync`.
#[derive(Debug, Clone, Copy, Default)]
struct Acked {
    end: u64,
    synced: u64,
}

/// An acknowledgement that has just left.
#[derive(Debug, Clone)]
pub(super) struct Ack {
    pub(super) who: Who,
    pub(super) at: TopicPartition,
    pub(super) base: u64,
    pub(super) values: Vec<u64>,
    /// It is for a marker that was committed before. No client hears of that.
    pub(super) is_repeated_marker: bool,
}

#[derive(Debug, Default)]
pub(super) struct Replicas {
    histories: BTreeMap<TopicPartition, History>,
    /// Largest high watermark that any replica has had, those with tainted disks included.
    committed: BTreeMap<TopicPartition, u64>,
    seen: BTreeMap<(BrokerId, TopicPartition), Seen>,

    acked: BTreeMap<TopicPartition, Acked>,
    /// What each member had synced when its topic stopped syncing.
    synced_before: BTreeMap<(TopicPartition, BrokerId), u64>,
    /// What those that join afterwards must sync.
    synced_by_joiners: BTreeMap<TopicPartition, u64>,
    owed: BTreeMap<BrokerId, Vec<(TopicPartition, u64)>>,

    /// What the last start of each broker found damaged or missing.
    wanting: BTreeMap<BrokerId, BTreeSet<TopicPartition>>,
    unclean: BTreeSet<TopicPartition>,
    /// What may be removed of each partition.
    allowed: BTreeMap<TopicPartition, Allowed>,
    pub(super) acks: Vec<Ack>,
    /// The replicas that were seen with batches which a compaction has changed, since their tables were last checked.
    pub(super) rewritten: BTreeSet<(BrokerId, TopicPartition)>,
    pub(super) counted: Counted,
    pub(super) trials: Trials,
}

/// The flushes after which a power cut is tried.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Trials {
    Sample,
    /// A sample, and all of logs that were cut in this life.
    #[default]
    CutLogs,
    All,
}

/// What may be removed from the head of a partition.
#[derive(Debug, Default)]
struct Allowed {
    /// Clients asked for everything below to be deleted.
    asked: u64,
    /// Retention had a limit at some time that a run can reach.
    by_retention: bool,
    /// How far the leader of each epoch has rightly trimmed.
    by_leader: BTreeMap<LeaderEpoch, u64>,
    /// The highest log start that each broker has had in any of its lives, and its last role.
    shown: BTreeMap<BrokerId, (u64, RoleName)>,
}

impl Allowed {
    fn note(&mut self, role: RoleName, start: u64) {
        if let RoleName::Leader(epoch) = role {
            self.by_leader.entry(epoch).and_modify(|it| *it = start.max(*it)).or_insert(start);
        }
    }

    /// Notes a replica's log start. Returns how far it may have trimmed since it was last seen, unless retention is due.
    fn show(&mut self, id: BrokerId, role: RoleName, start: u64) -> u64 {
        let (highest, last_role) = self.shown.get(&id).copied().unwrap_or((start, role));
        self.shown.insert(id, (highest.max(start), role));
        highest.max(self.start_of(last_role)).max(self.start_of(role))
    }

    /// How far a replica may trim unless retention is due in its own log.
    fn start_of(&self, role: RoleName) -> u64 {
        let (RoleName::Leader(epoch) | RoleName::Follower(_, epoch)) = role else { return self.asked };
        self.by_leader.get(&epoch).filter(|_| self.by_retention).map_or(self.asked, |start| self.asked.max(*start))
    }
}

impl Replicas {
    /// Stops checking a partition.
    pub(super) fn give_up(&mut self, at: TopicPartition) {
        self.unclean.insert(at);
    }

    /// From this epoch on, only these brokers need to have the committed records.
    pub(super) fn doubt(&mut self, at: TopicPartition, since: LeaderEpoch, mut trusted: BTreeSet<BrokerId>) {
        trusted.retain(|id| !self.is_doubted(at, *id));
        for (id, owed) in &mut self.owed {
            owed.retain(|(there, _)| *there != at || trusted.contains(id));
        }
        let doubt = &mut self.histories.entry(at).or_default().doubt;
        *doubt = Some(Doubt { since: doubt.as_ref().map_or(since, |open| open.since), renewed_in: since, trusted });
    }

    pub(super) fn is_doubted(&self, at: TopicPartition, id: BrokerId) -> bool {
        self.history(at).and_then(|it| it.doubt.as_ref()).is_some_and(|doubt| !doubt.trusted.contains(&id))
    }

    /// A member was dropped because it may have lost records. It can still win with a better log than the `members` that are left, so
    /// it is trusted no more than they are.
    pub(super) fn distrust(&mut self, at: TopicPartition, id: BrokerId, members: &BTreeSet<BrokerId>) {
        let doubt = self.histories.get_mut(&at).and_then(|history| history.doubt.as_mut());
        if let Some(doubt) = doubt.filter(|doubt| !members.is_subset(&doubt.trusted)) {
            doubt.trusted.remove(&id);
        }
    }

    /// A replica that joins the ISR under the leader of the last fork needs the committed records again. Returns whether one has.
    pub(super) fn trust_new_members(&mut self, before: &MetadataImage, after: &MetadataImage) -> bool {
        let mut has_any = false;
        for (at, History { doubt, fork, .. }) in &mut self.histories {
            if let Some(doubt) = doubt
                && let Some((old, new)) = before.topics.partition(*at).zip(after.topics.partition(*at))
                && old.leader.is_some()
                && *fork == Some(old.leader_epoch)
                && old.leader_epoch >= doubt.renewed_in
            {
                for id in new.isr.iter().filter(|id| !old.isr.contains(id) && new.leader != Some(**id)) {
                    has_any |= doubt.trusted.insert(*id);
                }
            }
        }
        has_any
    }

    /// The end of the committed batches with which a running replica's log was compared.
    pub(super) fn compared_upto(&self, who: Who, partition: &Partition) -> Option<u64> {
        let seen = self.seen.get(&(who.id, partition.at()))?;
        let log = (who.life, partition.instance().slot, partition.log().generation());
        ((seen.life, seen.slot, seen.generation) == log).then_some(seen.same)
    }

    /// See [`History::fork`].
    pub(super) fn fork(
        &mut self,
        at: TopicPartition,
        epoch: LeaderEpoch,
        leader: Option<(BrokerId, &Partition)>,
    ) -> u64 {
        let history = self.histories.entry(at).or_default();
        let offset = history.fork(epoch, leader.map(|(_, partition)| partition));
        if let Some((doubt, (id, _))) = history.doubt.as_mut().zip(leader) {
            history.has_had_doubted_leader |= doubt.trusted.insert(id);
        }
        self.committed.insert(at, history.end());
        self.acked.entry(at).and_modify(|it| (it.end, it.synced) = (it.end.min(offset), it.synced.min(offset)));
        for (_, synced) in self.owed.values_mut().flatten().filter(|(there, _)| *there == at) {
            *synced = offset.min(*synced);
        }
        self.synced_before.retain(|(there, _), _| *there != at);
        self.synced_by_joiners.remove(&at);
        self.seen.retain(|(_, there), _| *there != at);
        offset
    }

    /// Whether a partition is not checked any more.
    pub(super) fn is_given_up(&self, at: TopicPartition) -> bool {
        self.unclean.contains(&at)
    }

    /// The end of what has been acknowledged since the topic last had a looser policy than `sync`.
    pub(super) fn acked_under_sync(&self, at: TopicPartition) -> u64 {
        self.acked.get(&at).map_or(0, |acked| acked.synced)
    }

    /// The end of what has been acknowledged, or 0 if the partition was given up.
    pub(super) fn acked_end(&self, at: TopicPartition) -> u64 {
        self.acked.get(&at).filter(|_| !self.is_given_up(at)).map_or(0, |acked| acked.end)
    }

    /// A client asks for records to be deleted.
    pub(super) fn delete_asked(&mut self, at: TopicPartition, before: u64) {
        let allowed = self.allowed.entry(at).or_default();
        allowed.asked = allowed.asked.max(before);
    }

    pub(super) fn deletion_asked(&self, at: TopicPartition) -> u64 {
        self.allowed.get(&at).map_or(0, |allowed| allowed.asked)
    }

    /// Where the log of a partition may begin at most, if deletes alone say so.
    pub(super) fn allowed_start(&self, at: TopicPartition) -> Option<u64> {
        let has_retention = self.allowed.get(&at).is_some_and(|allowed| allowed.by_retention);
        (!has_retention && !self.is_given_up(at)).then(|| self.deletion_asked(at))
    }

    /// What is committed in a partition, unless it was given up.
    pub(super) fn history(&self, at: TopicPartition) -> Option<&History> {
        self.histories.get(&at).filter(|_| !self.is_given_up(at))
    }

    /// Where the committed records end.
    pub(super) fn committed_end(&self, at: TopicPartition) -> u64 {
        self.committed.get(&at).copied().unwrap_or(0)
    }

    /// Whether the partition is compacted. It stays so when it is given up.
    pub(super) fn is_compacted(&self, at: TopicPartition) -> bool {
        self.histories.get(&at).is_some_and(|history| history.is_compacted)
    }

    /// Every value that was ever below a high watermark, unless the partition was given up.
    pub(super) fn committed_values(&self, at: TopicPartition) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.history(at).into_iter().flat_map(History::values)
    }

    /// A leader asks for an ISR.
    pub(super) fn wants(&mut self, wanted: Wanted) {
        if !self.unclean.contains(&wanted.at) {
            self.counted.wanted.push(wanted);
        }
    }

    /// Whom leaders have counted in the last turn holds what it was counted for.
    pub(super) fn judge_counts(&mut self, nodes: &BTreeMap<BrokerId, Node>) -> Result<(), String> {
        self.counted.judge_risen(nodes)?;
        self.counted.judge_wanted(nodes)
    }

    /// Settings changed. Below `metadata.version` 9, a new member's copy need not be durable once the topic has stopped syncing.
    pub(super) fn configured(&mut self, image: &MetadataImage) {
        for (at, acked) in &mut self.acked {
            if image.topic_config(at.topic).flush_policy != FlushPolicy::Sync {
                let synced = std::mem::take(&mut acked.synced);
                let members = image.topics.partition(*at).into_iter().flat_map(|it| it.isr.iter().chain(&it.elr));
                self.synced_before.extend(members.filter(|_| synced > 0).map(|id| ((*at, *id), synced)));
                if synced > 0 && image.cluster.allows(Feature::TransactionOutcomes) {
                    self.synced_by_joiners.insert(*at, synced);
                }
            }
        }
    }

    /// A replica that leaves may return with a new copy.
    pub(super) fn forget_former_members(&mut self, image: &MetadataImage) {
        self.synced_before.retain(|(at, id), _| {
            image.topics.partition(*at).is_some_and(|it| it.isr.contains(id) || it.elr.contains(id))
        });
    }

    /// The end of what a member must have durably.
    fn synced_by(&self, at: TopicPartition, id: BrokerId) -> u64 {
        let earlier = self.synced_before.get(&(at, id)).max(self.synced_by_joiners.get(&at));
        self.acked_under_sync(at).max(earlier.copied().unwrap_or(0))
    }

    /// Which partitions have a limit of their size or age.
    pub(super) fn retained(&mut self, image: &MetadataImage) {
        for topic in image.topics.iter() {
            let config = image.topic_config(topic.id);
            let expires = config.retention_ms.is_some_and(|ms| ms <= DURATION_MAX_MS);
            let (retained, compacts) = (expires || config.retention_bytes.is_some(), config.compaction.is_some());
            for partition in 0..u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX) {
                let at = TopicPartition { topic: topic.id, partition };
                self.allowed.entry(at).or_default().by_retention |= retained;
                if compacts {
                    self.histories.entry(at).or_default().is_compacted = true;
                }
            }
        }
    }

    /// Notes which records a machine that loses its power now must have when it starts again.
    pub(super) fn power_fails(&mut self, id: BrokerId, commits: &Commits) {
        let Some(image) = commits.image() else { return };
        let member = |at: &TopicPartition| {
            !self.is_doubted(*at, id)
                && image.topics.partition(*at).is_some_and(|p| p.isr.contains(&id) || p.elr.contains(&id))
        };
        let owes = |at: TopicPartition| Some((at, self.synced_by(at, id))).filter(|(_, synced)| *synced > 0);
        self.owed.insert(id, image.topics.replicas_on(id).filter(member).filter_map(owes).collect());
    }

    /// A process has recovered its disk: what it owed, and what its places call for, is there.
    pub(super) fn started(&mut self, id: BrokerId, node: &Node, commits: &Commits) -> Result<(), String> {
        let owed = self.owed.remove(&id).unwrap_or_default();
        let (Some(process), Some(image)) = (&node.process, commits.image()) else { return Ok(()) };
        let placed: BTreeSet<_> = image.topics.replicas_on(id).collect();
        let wanting: BTreeSet<_> = process.found_wanting().filter(|at| placed.contains(at)).collect();
        let known = self.wanting.insert(id, wanting.clone()).unwrap_or_default();
        if node.tainted {
            return Ok(());
        }
        // What was set aside stays wanting until it is begun anew. A directory that was announced and of which nothing
        // was durable yet may be gone.
        let had = |at: &&TopicPartition| self.seen.get(&(id, **at)).is_some_and(|seen| seen.durable > 0);
        let new = wanting.difference(&known).filter(|at| !process.was_set_aside(**at)).find(had);
        let what = || format!("broker {id} finds {new:?} damaged or missing on a disk that nobody hurt");
        holds(Law::SoundDisksStart, new.is_none(), what)?;
        for (at, synced) in owed {
            let lives = image.topics.get(at.topic).is_some_and(protocol::metadata::topics::Topic::is_live);
            if lives && process.is_whole(at) && !self.unclean.contains(&at) {
                self.has(at, node, process, synced, synced)?;
            }
        }
        let places: Vec<_> = image.topics.replicas_on(id).collect();
        places.into_iter().try_for_each(|at| self.member_holds(at, id, node, commits))
    }

    /// Looks at the partitions that a process has just touched. Returns those whose log was cut.
    pub(super) fn look(
        &mut self,
        now: Millis,
        node: &Node,
        values: &mut Values,
    ) -> Result<Vec<TopicPartition>, String> {
        let mut cut = Vec::new();
        let Some(process) = &node.process else { return Ok(cut) };

        for at in &process.touched {
            self.counted.note(process, *at);
            if let Some(partition) = process.partition(*at).filter(|_| !self.unclean.contains(at)) {
                let (durable, generation) =
                    self.seen.get(&(node.id, *at)).map_or((0, 0), |s| (s.durable, s.generation));
                let history = self.histories.entry(*at).or_default();
                if history.is_astray(partition) {
                    history.follow(node, *at, partition.log(), 0);
                    let (allowed, start) = (self.allowed.entry(*at).or_default(), partition.log().start_offset());
                    allowed.show(node.id, partition.replica().role(), start);
                    // The followers of a leader from before a fork need not be astray themselves.
                    if let role @ RoleName::Leader(_) = partition.replica().role() {
                        let most = allowed.start_of(role).max(history.trimmed_to);
                        let is_due = start <= most || is_retention_due(now, process, partition, history, most);
                        allowed.note(role, if is_due { start } else { most });
                    }
                    self.seen.remove(&(node.id, *at));
                    continue;
                }
                history.reached_at.entry(partition.log().end_offset()).or_insert(now);
                values.committed(
                    *at,
                    &history.follow(node, *at, partition.log(), partition.replica().high_watermark()),
                )?;
                self.judge_first_start(now, process, partition)?;
                if self.look_at(now, process, partition, node.tainted, values)? {
                    cut.push(*at);
                }
                // A truncation that fails halfway leaves the old end in memory. The process stops without telling it to anybody.
                let is_half_cut = partition.log().is_poisoned() && partition.log().generation() != generation;
                if !is_half_cut {
                    survives(*at, node, process, durable, self.trials)?;
                }
            } else if process.log_of(*at).is_none() && !placed(process, node.id, *at) {
                // Its replica was moved away: what it had is no measure of what comes in its place.
                self.seen.remove(&(node.id, *at));
            }
        }
        if process.is_dying() {
            process.shard().partitions().for_each(|partition| self.allow_last_trim(now, process, partition));
        }
        Ok(cut)
    }

    /// A leader that stops in this turn may have trimmed its log on disk only. It may have gone as far as retention is due.
    fn allow_last_trim(&mut self, now: Millis, process: &Process, partition: &Partition) {
        let (at, log, replica) = (partition.at(), partition.log(), partition.replica());
        let role @ RoleName::Leader(_) = replica.role() else { return };
        let Some((history, allowed)) = self.histories.get(&at).zip(self.allowed.get_mut(&at)) else { return };
        if !allowed.by_retention {
            return;
        }
        let (from, mut bytes) = (log.start_offset().max(allowed.start_of(role)), log.size_bytes());
        for segment in log.segments().iter().take_while(|segment| segment.next <= replica.high_watermark()) {
            bytes = bytes.saturating_sub(segment.bytes);
            let is_due = has_expired(now, process, at, history, from..segment.next)
                || keeps_retention_bytes(process, partition, history, (log.end_offset(), bytes));
            if is_due {
                allowed.note(role, segment.next);
            } else if segment.next > from {
                return;
            }
        }
    }

    /// A trim needs a reason even if it is first seen after a restart. Damage that the start has reported is one.
    fn judge_first_start(&mut self, now: Millis, process: &Process, partition: &Partition) -> Result<(), String> {
        let (at, who, start) = (partition.at(), process.who(), partition.log().start_offset());
        let most = self.allowed.entry(at).or_default().show(who.id, partition.replica().role(), start);
        let is_known = self.seen.get(&(who.id, at)).is_some_and(|seen| seen.life == who.life);
        let is_due = |history: &History| is_retention_due(now, process, partition, history, most);
        let has_reason = is_known || start <= most || !process.is_whole(at) || self.history(at).is_some_and(is_due);
        let what =
            || format!("{at}: broker {} comes back with its head dropped up to {start}, allowed is {most}", who.id);
        holds(Law::TrimsAreCommitted, has_reason, what)
    }

    fn look_at(
        &mut self,
        time: Millis,
        process: &Process,
        partition: &Partition,
        tainted: bool,
        values: &mut Values,
    ) -> Result<bool, String> {
        let who = process.who();
        let (at, id, log) = (partition.at(), who.id, partition.log());
        let (high_watermark, start) = (partition.replica().high_watermark(), log.start_offset());
        let (life, role) = (who.life, partition.replica().role());
        if let RoleName::Leader(epoch) = role {
            // In its first turn it may have appended something.
            let first = log.epochs().last().filter(|last| last.epoch == epoch.0);
            self.counted.leads(at, epoch, id, first.map_or(log.end_offset(), |first| first.start));
        }
        let (slot, generation, durable) = (partition.instance().slot, log.generation(), log.durable_end());
        let before = self.seen.get(&(id, at)).copied().filter(|s| (s.life, s.slot) == (who.life, slot));
        let same = before.map_or(start, |s| s.same.min(log.end_offset()).max(start));
        let predates_fork = self.history(at).is_some_and(|history| history.predates_fork(log));
        let mut now = Seen { life, slot, generation, high_watermark, start, durable, same, predates_fork, role };
        if before.is_some_and(|before| before == now) {
            return Ok(false);
        }
        let (history, allowed) = (self.histories.entry(at).or_default(), self.allowed.entry(at).or_default());
        history.trimmed_to = history.trimmed_to.max(start);
        if let Some(before) = before {
            let (from, to) = (before.high_watermark, high_watermark);
            let what = || format!("{at}: the high watermark of broker {id} went from {from} to {to}");
            // An empty log that begins anew may begin with the batch that covers where it was told to begin, when the
            // disk takes the new beginning and not the batch itself: nothing is lost that it ever had.
            let led = matches!(role, RoleName::Leader(_));
            let empty = before.start == from && start == log.end_offset() && start == to;
            // One without committed records starts over at 0 if it has no epoch left to compare after a recovery.
            let anew = empty && (history.covers(to, from) || to == 0);
            // A follower that missed tombstones which the leader has removed copies the whole log again. So may one from before a fork.
            let anew = (anew || history.is_compacted || before.predates_fork) && !led && generation > before.generation;
            holds(Law::HighWatermarkRises, to >= from || anew, what)?;
            self.counted.risen.extend((to > from && led).then_some((who, at)));
            // Retention runs at the end of a turn, so it may remove what a leader has committed in that same turn.
            // `WatermarkIsHeld` checks that the ISR holds those records.
            let own = if allowed.by_retention && led && may_commit(process, at) { from.max(to) } else { from };
            let committed = self.committed.get(&at).copied().unwrap_or_default().max(own);
            let what = || format!("{at}: broker {id} dropped its head up to {start}, committed is {committed}");
            holds(Law::TrimsAreCommitted, start == before.start || start <= committed, what)?;
            // A follower that resets its log begins at its leader's start offset, which is bounded in the same way.
            let most = before.start.max(allowed.start_of(before.role)).max(allowed.start_of(role));
            let what = || format!("{at}: broker {id} dropped its head up to {start}, allowed is {most}");
            let is_due = start <= most || is_retention_due(time, process, partition, history, most);
            holds(Law::TrimsAreCommitted, is_due, what)?;
            allowed.note(before.role, start);
        }
        allowed.note(role, start);
        self.committed.entry(at).and_modify(|it| *it = high_watermark.max(*it)).or_insert(high_watermark);
        if !tainted && high_watermark > same {
            let mut fresh = Vec::new();
            let compared = history.compare(log, same, high_watermark, true, &mut fresh);
            self.rewritten.extend(history.met_rewritten.then_some((id, at)));
            now.same = compared.map_err(|e| format!("{e}: {at} on broker {id}, below {high_watermark}"))?;
            judge_readable(id, at, log, now.same..high_watermark)?;
            values.committed(at, &fresh)?;
        }
        let what =
            || format!("{at}: broker {id} commits {high_watermark}, and no log has had offset {}", history.end());
        holds(Law::CommittedStays, history.end() >= high_watermark, what)?;
        self.seen.insert((id, at), now);
        Ok(before.is_some_and(|before| before.generation != generation))
    }

    /// An acknowledgement under acks=all has left a leader.
    pub(super) fn acknowledged(
        &mut self,
        ack: &Ack,
        nodes: &BTreeMap<BrokerId, Node>,
        commits: &Commits,
        values: &mut Values,
    ) -> Result<(), String> {
        let Ack { who, at, base, .. } = *ack;
        let end = base + ack.values.len() as u64;
        let node = nodes.get(&who.id);
        let Some(process) = node.and_then(|n| n.process.as_ref()).filter(|p| p.who() == who) else { return Ok(()) };
        let Some(topic) = process.image().topics.get(at.topic).filter(|_| !self.unclean.contains(&at)) else {
            return Ok(());
        };
        if let Some(image) = commits.image().filter(|_| !ack.is_repeated_marker) {
            // A marker has an offset, but no value.
            survives_a_site(at, end.max(base + 1), image, process.image(), nodes, &self.counted)?;
        }
        let isr = topic.partition(at.partition).map_or(&[][..], |p| &p.isr);
        let what = || format!("{at}: broker {} acknowledged {base}..{end}, its image has ISR {isr:?}", who.id);
        holds(Law::AckNeedsTheRule, ack.is_repeated_marker || satisfied(process.image(), at, isr), what)?;
        if node.is_some_and(|n| !n.tainted)
            && let Some(log) = process.log_of(at)
        {
            let (mut fresh, history) = (Vec::new(), self.histories.entry(at).or_default());
            let from = self.seen.get(&(who.id, at)).map_or(log.start_offset(), |s| s.same.max(log.start_offset()));
            history.compare(log, from, end, true, &mut fresh)?;
            values.committed(at, &fresh)?;
            for (offset, value) in (base..).zip(&ack.values).filter(|(offset, _)| *offset >= log.start_offset()) {
                let found = history.value(offset);
                let what = || format!("{at}: offset {offset} was acknowledged as {value}, committed is {found:?}");
                holds(Law::OneValuePerOffset, found.is_none_or(|found| found == *value), what)?;
            }
        }
        let acked = self.acked.entry(at).or_default();
        acked.end = acked.end.max(end);
        let syncs = |image: &MetadataImage| image.topic_config(at.topic).flush_policy == FlushPolicy::Sync;
        if syncs(process.image()) && commits.image().is_some_and(syncs) {
            acked.synced = acked.synced.max(end);
        }
        let place = commits.image().and_then(|image| image.topics.partition(at));
        let members: Vec<_> = place.into_iter().flat_map(|p| p.isr.iter().chain(&p.elr).copied()).collect();
        members.into_iter().try_for_each(|m| match nodes.get(&m) {
            Some(node) => self.member_holds(at, m, node, commits),
            None => Ok(()),
        })
    }

    /// If it is a member of ISR or ELR, a broker that runs holds everything acknowledged.
    pub(super) fn member_holds(
        &mut self,
        at: TopicPartition,
        id: BrokerId,
        node: &Node,
        commits: &Commits,
    ) -> Result<(), String> {
        let (Some(image), Some(acked)) = (commits.image(), self.acked.get(&at).copied()) else { return Ok(()) };
        let member = image.topics.partition(at).is_some_and(|p| p.isr.contains(&id) || p.elr.contains(&id));
        let owes = member && !self.is_given_up(at) && !self.is_doubted(at, id);
        let Some(process) = node.process.as_ref().filter(|_| owes) else {
            return Ok(());
        };
        let registered = image.brokers.get(id).filter(|b| Some(b.epoch) == process.epoch());
        let proved = registered.is_some_and(|b| b.proved);

        let is_live = image.topics.get(at.topic).is_some_and(protocol::metadata::topics::Topic::is_live);
        let leads = is_live && image.topics.partition(at).is_some_and(|p| p.leader == Some(id));
        let is_trusted = proved && (leads || !(node.is_from_snapshot || node.torn.contains(&at)));
        // A log that the start itself found wanting, and set aside, proves nothing.
        if (node.tainted && !is_trusted) || (!proved && !process.is_whole(at)) {
            return Ok(());
        }
        // What a policy left to the page cache may be gone until a proof says that it is not.
        let synced = self.synced_by(at, id);
        self.has(at, node, process, if proved { acked.end } else { synced }, synced)
    }

    fn has(
        &mut self,
        at: TopicPartition,
        node: &Node,
        process: &Process,
        needed: u64,
        durably: u64,
    ) -> Result<(), String> {
        let (id, log) = (node.id, process.log_of(at));
        let (end, durable) = log.map_or((0, 0), |log| (log.end_offset(), log.durable_end()));
        let what = || {
            format!("{at}: broker {id} counts and holds up to {end}, durably {durable}; needed: {needed}, {durably}")
        };
        holds(Law::MembersHoldTheAcked, end >= needed && durable >= durably, what)?;
        let Some(log) = log else { return Ok(()) };
        let known = self.seen.get_mut(&(id, at)).filter(|s| s.life == process.who().life);
        let from = known.as_ref().map_or(0, |s| s.same).max(log.start_offset());
        let Some(history) = self.histories.get_mut(&at).filter(|h| h.end() >= needed && from < needed) else {
            return Ok(());
        };
        let same = history.compare(log, from, needed, false, &mut Vec::new());
        self.rewritten.extend(history.met_rewritten.then_some((id, at)));
        let same = same.map_err(|e| format!("{e}: {at} on broker {id}, which counts"))?;
        if let Some(seen) = known {
            seen.same = seen.same.max(same);
        }
        if node.tainted { Ok(()) } else { judge_readable(id, at, log, same..needed) }
    }

    /// Records left a broker.
    pub(super) fn read(&self, who: Who, at: TopicPartition, records: &[(u64, u64)]) -> Result<(), String> {
        let Some(history) = self.histories.get(&at).filter(|_| !self.unclean.contains(&at)) else { return Ok(()) };
        let end = self.committed.get(&at).copied().unwrap_or_default();
        for (offset, value) in records {
            let what = || format!("{at}: broker {} served offset {offset}, committed is {end}", who.id);
            holds(Law::ReadsAreCommitted, *offset < end, what)?;
            let found = history.value(*offset);
            let what = || format!("{at}: broker {} served {value} at {offset}, committed is {found:?}", who.id);
            holds(Law::OneValuePerOffset, found.is_none_or(|found| found == *value), what)?;
        }
        Ok(())
    }

    /// "Latest" left a broker.
    pub(super) fn latest(&self, who: Who, at: TopicPartition, offset: u64) -> Result<(), String> {
        let Some(end) = self.committed.get(&at).filter(|_| !self.unclean.contains(&at)) else { return Ok(()) };
        let what = || format!("{at}: broker {} calls {offset} the latest, committed is {end}", who.id);
        holds(Law::ReadsAreCommitted, offset <= *end, what)
    }
}

/// Whether the ISR in a process's image satisfies the durability rule, without which a leader commits nothing.
fn may_commit(process: &Process, at: TopicPartition) -> bool {
    let image = process.image();
    image.topics.partition(at).is_some_and(|p| satisfied(image, at, &p.isr))
}

/// Whether retention was right to remove the records between an offset and the start of a log.
fn is_retention_due(now: Millis, process: &Process, partition: &Partition, history: &History, from: u64) -> bool {
    let (at, start) = (partition.at(), partition.log().start_offset());
    let trimmed = process.retention.trimmed.get(&at).filter(|(to, _, _)| *to == start);
    has_expired(now, process, at, history, from..start)
        || trimmed.is_some_and(|&(_, end, bytes)| keeps_retention_bytes(process, partition, history, (end, bytes)))
}

/// Whether a log with this end and size has at least `retention.bytes` of committed batches.
fn keeps_retention_bytes(
    process: &Process,
    partition: &Partition,
    history: &History,
    (end, bytes): (u64, u64),
) -> bool {
    let Some(limit) = process.image().topic_config(partition.at().topic).retention_bytes else { return false };
    let log = partition.log();
    let from = partition.replica().high_watermark();
    let uncommitted = match crate::linked::read(log, from, end) {
        Ok(tail) => Some(tail.iter().map(|(_, batch)| batch.len() as u64).sum::<u64>()),
        Err(_) => history.bytes_in(log.epochs().entries(), from..end),
    };
    uncommitted.is_some_and(|tail| bytes.saturating_sub(tail) >= limit)
}

/// Whether all batches that a log had at these offsets are older than `retention.ms`.
fn has_expired(now: Millis, process: &Process, at: TopicPartition, history: &History, offsets: Range<u64>) -> bool {
    let limit = process.image().topic_config(at.topic).retention_ms.filter(|ms| *ms <= DURATION_MAX_MS);
    let time = process.setup.clock.latest_for_retention(now);
    let newest = history.newest_in(offsets, process.retention.holes(at));
    limit.zip(newest).is_some_and(|(ms, newest)| newest <= time.saturating_sub_unsigned(ms))
}

/// A comparison on a sound disk has left out these offsets, which must not be because the log cannot be read.
fn judge_readable(id: BrokerId, at: TopicPartition, log: &log::Log, left: Range<u64>) -> Result<(), String> {
    let (next, upto) = (left.start, left.end);
    let error = (next < upto && !log.is_poisoned()).then(|| crate::linked::read(log, next, upto).err()).flatten();
    holds(Law::EveryOffsetIsReadable, error.is_none(), || format!("{at}: broker {id} cannot read {next}: {error:?}"))
}

fn placed(process: &Process, id: BrokerId, at: TopicPartition) -> bool {
    process.image().topics.partition(at).is_some_and(|p| p.hosts().any(|host| host == id))
}

/// What a log calls durable is there after a power cut that keeps nothing else.
fn survives(at: TopicPartition, node: &Node, process: &Process, before: u64, trials: Trials) -> Result<(), String> {
    let Some(log) = process.log_of(at).filter(|_| !node.tainted) else { return Ok(()) };
    let (durable, cut) = (log.durable_end(), log.generation() > 0 && trials == Trials::CutLogs);
    if durable <= before || !(trials == Trials::All || cut || durable % 64 == 0) {
        return Ok(());
    }
    let found = process.after_power_cut(at, &node.disk);
    let id = node.id;
    let what = || format!("{at}: broker {id} calls its log durable to {durable}; after a power cut: {found:?}");
    holds(Law::DurableSurvives, found.as_ref().is_ok_and(|end| *end >= durable), what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_may_trim_only_as_far_as_its_own_leader() {
        let mut allowed = Allowed { asked: 3, by_retention: true, ..Allowed::default() };
        let follower = |epoch| RoleName::Follower(BrokerId(2), LeaderEpoch(epoch));
        allowed.note(RoleName::Leader(LeaderEpoch(10)), 21);
        allowed.note(follower(11), 21);
        let roles = [follower(10), follower(11), RoleName::Leaderless];
        assert_eq!(roles.map(|role| allowed.start_of(role)), [21, 3, 3]);
    }

    #[test]
    fn a_restarted_replica_may_have_trimmed_only_as_far_as_its_last_leader() {
        let mut allowed = Allowed { by_retention: true, ..Allowed::default() };
        let id = BrokerId(1);
        allowed.show(id, RoleName::Follower(BrokerId(2), LeaderEpoch(10)), 5);
        allowed.note(RoleName::Leader(LeaderEpoch(10)), 21);
        allowed.note(RoleName::Leader(LeaderEpoch(11)), 40);
        assert_eq!(allowed.show(id, RoleName::Idle, 21), 21);
        assert_eq!(allowed.show(id, RoleName::Idle, 40), 21);
    }

    #[test]
    fn a_dropped_member_is_doubted_only_if_one_that_stays_is() {
        let at = TopicPartition { topic: protocol::ids::TopicId(uuid::Uuid::nil()), partition: 0 };
        let is_doubted = |stays| {
            let mut replicas = Replicas::default();
            replicas.doubt(at, LeaderEpoch(1), BTreeSet::from([BrokerId(1), BrokerId(2)]));
            replicas.distrust(at, BrokerId(1), &BTreeSet::from([BrokerId(stays)]));
            replicas.is_doubted(at, BrokerId(1))
        };
        assert_eq!([2, 3].map(is_doubted), [false, true]);
    }
}
