//! The invariants that must hold in every run, checked from outside of the cores: after each event for what it touched, and
//! at the end.
//!
//! A broken law is an `Err` whose text names the [`Law`], and the run stops there. This file checks who leads and for how
//! long. The other laws are in:
//!
//! * `commits`: the metadata log and every image
//! * `replicas`, with `history` and `values`: logs, acknowledgements, reads, and what members of the ISR hold
//! * `counted`: the replicas that a leader counts for its high watermark
//! * `foreign`: what members hold of partitions that a link or a restore fills
//! * `causes`: the faults that let a replica lose its eligibility
//! * `losses` and `strays`: what an unclean election or a recovery may lose, and that replicas set it aside
//! * `alters`: requests to change the ISR
//! * `rule` and `sites`: the durability rule, and what survives the loss of a data centre
//! * `troubles`: what must have gone wrong before a rule is degraded
//! * `goals`: the survival goals, while health says "healthy"
//! * `expiry`: when transactional ids, offsets and groups may be forgotten
//! * `groups`, `transactions` and `tables`: consumer groups, transactions and compacted partitions

mod alters;
mod causes;
mod commits;
mod counted;
mod expiry;
mod foreign;
mod goals;
mod groups;
mod history;
mod law;
mod losses;
mod replicas;
mod rule;
mod sites;
mod strays;
mod tables;
mod transactions;
mod troubles;
mod values;

use self::groups::Groups;
use super::faults::Fault;
pub(super) use super::node::Node;
use super::sometimes::Sometimes;
use super::tally::Tally;
use super::told::{Told, Who};
use super::wire::InTransaction;
use alters::Alters;
use broker_engine::metadata::feed::{FeedFault, FeedReader};
use broker_engine::partition::Partition;
use broker_replica::input::Acks;
use commits::Commits;
use counted::Wanted;
pub(super) use goals::Goals;
pub(super) use history::from_files;
pub use law::Law;
pub(super) use law::holds;
pub(super) use losses::at_risk_in_recovery;
use protocol::ids::{BrokerId, LeaderEpoch, Millis, TopicId, TopicPartition};
use protocol::metadata::batch::MetadataBatch;
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::Fact;
use protocol::metadata::recovery::epoch_floor;
use protocol::rpc::pb::metadata::v1::{FeedBatch, FeedItem, feed_item::Item};
use replicas::{Ack, Replicas, Trials};
pub(super) use rule::{Rule, may_degrade, setting};
use std::collections::{BTreeMap, BTreeSet};
pub(super) use tables::judge as judge_table;
use transactions::Transactions;
pub(super) use transactions::{Consumer, is_commit};
use values::Values;

/// Values by offset, of one replica's log.
pub(super) type Contents = BTreeMap<u64, u64>;

#[derive(Debug, Default)]
pub(super) struct Laws {
    /// Acknowledged: offset -> value.
    acked: BTreeMap<TopicPartition, BTreeMap<u64, u64>>,
    /// Seen by readers: offset -> value.
    read: BTreeMap<TopicPartition, BTreeMap<u64, u64>>,
    leaders: BTreeMap<(TopicPartition, LeaderEpoch), Who>,
    /// Unclean elections that an operator has asked for, until the partition has a leader.
    unclean_asked: BTreeSet<TopicPartition>,
    /// Partitions that were deleted under `metadata.version` 1, and have had no leader since.
    pub(crate) without_members: BTreeSet<TopicPartition>,
    /// The topics that have had another flush policy than `sync`.
    unsynced: BTreeSet<TopicId>,

    /// When the batch committed that ended a leader's epoch.
    deposed: BTreeMap<(TopicPartition, LeaderEpoch), Millis>,
    /// The newest leader epoch in which each producer has offered a batch, and its first sequence number there.
    first_offers: BTreeMap<(TopicPartition, (i64, i16)), (LeaderEpoch, i32)>,
    /// Partitions that a recovery has lost below `metadata.version` 6. If they are added again, their epochs begin anew.
    has_reused_epochs: BTreeSet<TopicPartition>,
    commits: Commits,
    replicas: Replicas,
    foreign: foreign::Foreign,
    values: Values,
    strays: strays::Strays,
    alters: Alters,
    balancer: sites::BalancerMoves,
    pub(super) troubles: troubles::Troubles,
    groups: Groups,
    pub(super) transactions: Transactions,
    /// How long a lease lasts on the slowest broker's clock, ms.
    pub(super) lease_bound_ms: Millis,
    pub(super) lease_ms: Millis,
    /// The cluster has a link or a backup, whose laws check the records of the partitions that they fill.
    pub(super) is_linked: bool,
    pub(super) tally: Tally,
}

impl Laws {
    /// The offset below which clients have asked this cluster to delete records.
    pub(super) fn deletion_asked(&self, at: TopicPartition) -> u64 {
        self.replicas.deletion_asked(at)
    }

    /// A leader is offered a batch. Counts it if its producer has gone on at a successor, whose records this leader lacks.
    pub(super) fn offered(&mut self, at: TopicPartition, epoch: LeaderEpoch, batch: &InTransaction) {
        let newest = self.first_offers.entry((at, batch.producer)).or_insert((epoch, batch.sequence));
        self.tally.saw_if(epoch < newest.0 && batch.sequence > newest.1, Sometimes::ProducerReturnedToFormerLeader);
        if epoch > newest.0 {
            *newest = (epoch, batch.sequence);
        }
    }

    /// The idempotent producer has made a batch of these values.
    pub(super) fn numbered(&mut self, values: &[u64]) {
        self.values.numbered(values);
    }

    /// Whether a batch of these values has ever been committed.
    pub(super) fn was_committed(&self, values: &[u64]) -> bool {
        values.iter().any(|value| self.values.was_committed(*value))
    }

    /// Records one event, and checks the laws that it concerns.
    pub(super) fn observe(&mut self, now: Millis, told: &Told<'_>) -> Result<(), String> {
        match *told {
            Told::Committed { batch, before, after } => self.committed(now, batch, before, after),
            Told::Dropped { batch, .. } => {
                self.commits.settled(batch);
                Ok(())
            }
            Told::Active { .. } => {
                self.commits.nobody_answers();
                Ok(())
            }
            Told::Decided { facts, decided } => {
                self.balancer.decided(decided.iter().map(|(command, _)| command));
                self.commits.decided(now, self.lease_ms, facts, decided)
            }
            Told::Recovered { lost, newest, first } => {
                self.recovered_controllers(now, lost, newest, first);
                Ok(())
            }
            Told::Image { who, before, image } => self.commits.image_of(who, before, image),
            Told::DeleteAsked { at, before } => {
                self.replicas.delete_asked(at, before);
                Ok(())
            }
            Told::Started { who, incarnation, .. } => {
                self.commits.started(who, incarnation);
                Ok(())
            }
            Told::Answered { broker, fenced: false, .. } => self.commits.heard(now, broker),
            Told::Ended { who, power: true } => {
                self.commits.causes.struck_in.insert(who.id, who.life);
                self.replicas.power_fails(who.id, &self.commits);
                Ok(())
            }
            Told::Asked { values, .. } => {
                self.values.asked(values);
                self.transactions.sent(values, &mut self.tally);
                Ok(())
            }
            Told::Refused { at, values, code, .. } => self.values.refused(at, values, code),
            Told::Written { who, at, epoch, acks: Acks::All, base, values } => {
                self.written(who, at, epoch, base, values)
            }
            Told::Deleted { .. }
            | Told::Written { .. }
            | Told::Read { .. }
            | Told::Latest { .. }
            | Told::Earliest { .. } => self.served(now, told),
            Told::Leads { who, at, epoch } => self.leads(at, epoch, who),
            Told::Proposed { who, at, attempt, partition_epoch, isr } => {
                self.replicas.wants(Wanted { who, at, isr: isr.to_vec() });
                self.alters.proposed(who, at, partition_epoch, attempt)
            }
            Told::AlterAnswered { who, at, attempt } => {
                self.alters.answered(who, at, attempt);
                Ok(())
            }
            Told::MemberConfirmed { .. }
            | Told::MemberForgotten { .. }
            | Told::MemberReads { .. }
            | Told::MemberEnded { .. }
            | Told::OffsetHeard { .. } => self.groups.observe(now, told, &mut self.tally),
            _ => self.transactions.observe(now, told),
        }
    }

    fn committed(
        &mut self,
        now: Millis,
        batch: &MetadataBatch,
        before: &MetadataImage,
        after: &MetadataImage,
    ) -> Result<(), String> {
        let topics = after.topics.iter().map(|topic| topic.id);
        self.unsynced.extend(topics.filter(|id| after.topic_config(*id).flush_policy != FlushPolicy::Sync));
        self.note_deleted_at_version_1(before, after);
        for fact in &batch.facts {
            if let Fact::UncleanElection(unclean) = fact {
                let at = TopicPartition { topic: unclean.topic, partition: unclean.partition };
                // A topic that does not sync comes back by itself once it has no replica that is known to be complete. One that has
                // returned to `sync` waits for an operator then. It may only pass over a member that could be a snapshot, and has to
                // keep everything that it has acknowledged since.
                let passes_over_member = self.unsynced.contains(&at.topic)
                    && before.topics.partition(at).is_some_and(|old| !old.elr.is_empty())
                    && unclean.log_end >= self.replicas.acked_under_sync(at);
                let is_by_policy = passes_over_member || after.topic_config(at.topic).flush_policy != FlushPolicy::Sync;
                // After a recovery from old metadata, an outsider may have the newer log.
                let is_recovered = epoch_floor(before.cluster.incarnation).0 > 0;
                let is_outdated = is_recovered && self.is_in_doubt(at) && passes_over_member;
                let has_forgotten = before
                    .topics
                    .partition(at)
                    .is_some_and(|old| old.hosts().any(|id| self.commits.causes.may_have_forgotten(at, id)));
                let has_cause = is_outdated || has_forgotten;
                // A restarted member with an empty log may be a snapshot from before the first write (rule B20). Under a rule of two
                // replicas, the controller cannot tell a second member's failed proof from a rule that was raised meanwhile.
                let has_nothing_to_lose = (!self.replicas.is_given_up(at) || self.foreign.has_never_committed(at))
                    && self.replicas.committed_end(at) == 0
                    && (unclean.log_end > 0 || Rule::of(before, at).replicas > 1)
                    && before.topics.partition(at).is_some_and(|old| self.commits.has_only_empty_member(at, old));
                let asked = self.unclean_asked.contains(&at) || (is_by_policy && (has_cause || has_nothing_to_lose));
                let what = || format!("{at}: an unclean election that nobody asked for");
                holds(Law::ElectedFromMembers, asked, what)?;
                let epoch = after.topics.partition(at).map(|new| new.leader_epoch).unwrap_or_default();
                self.strays.elected_uncleanly.insert(at);
                self.doubt(at, epoch, BTreeSet::new(), after);
            }
            if let Fact::TopicDeleted(deleted) = fact {
                self.groups.topic_deleted(deleted.topic);
                self.transactions.deleted.insert(deleted.topic);
                self.transactions.once_deleted.insert(deleted.topic);
            }
            if let Fact::TopicUndeleted(restored) = fact {
                self.transactions.deleted.remove(&restored.topic);
            }
        }
        self.unclean_asked.retain(|at| after.topics.partition(*at).is_some_and(|state| state.leader.is_none()));
        self.commits.causes.committed(before, after);
        if self.is_linked {
            self.foreign.committed(before, after).into_iter().for_each(|at| self.give_up(at));
        }
        self.balancer.committed(before, after, &mut self.tally)?;
        self.troubles.committed(now, before, after)?;
        self.replicas.forget_former_members(after);
        self.tally.saw_if(self.replicas.trust_new_members(before, after), Sometimes::MemberCheckedAfterFork);
        self.replicas.retained(after);
        if batch.facts.iter().any(|fact| matches!(fact, Fact::ConfigSet(_) | Fact::ConfigUnset(_))) {
            self.replicas.configured(after);
        }
        self.depose(now, before, after);
        self.commits.settled(batch);
        self.commits.committed(batch, before, after)
    }

    /// An operator asks for a leader, whatever is lost by that.
    pub(super) fn allow_unclean_election(&mut self, at: TopicPartition) {
        self.unclean_asked.insert(at);
    }

    /// Tries a power cut on a sample of all flushes only. Each try copies the whole disk.
    pub(super) fn sample_power_cuts(&mut self) {
        self.replicas.trials = Trials::Sample;
    }

    pub(super) fn try_all_power_cuts(&mut self) {
        self.replicas.trials = Trials::All;
    }

    /// Whether a partition has no leader since its last member was dropped with a tainted disk.
    pub(super) fn has_lost_a_disk(&self, at: TopicPartition) -> bool {
        self.commits.causes.lost_with_disk.contains(&at)
    }

    /// Whether a partition required only one copy when it could last commit records, whatever it requires now.
    pub(super) fn has_required_one_copy(&self, at: TopicPartition) -> bool {
        self.commits.causes.content_with_one.contains(&at)
    }

    /// Stops following a partition.
    fn give_up(&mut self, at: TopicPartition) {
        self.acked.remove(&at);
        self.read.remove(&at);
        self.replicas.give_up(at);
        self.transactions.give_up(at);
    }

    /// Checks an answer that a broker may give only while it leads, or for one lease after it was deposed.
    fn served(&mut self, now: Millis, told: &Told<'_>) -> Result<(), String> {
        match *told {
            Told::Deleted { who, at, epoch, .. } | Told::Written { who, at, epoch, .. } => {
                self.served_under_lease(now, who, at, epoch)
            }
            Told::Read { who, at, epoch, flagged, records, .. } => {
                self.replicas.read(who, at, records)?;
                if !self.replicas.is_given_up(at) {
                    self.read.entry(at).or_default().extend(records.iter().copied());
                }
                // Followers do not claim to know the newest records.
                let leads = self.leaders.get(&(at, epoch)) == Some(&who);
                if flagged || !leads { Ok(()) } else { self.served_under_lease(now, who, at, epoch) }
            }
            Told::Latest { who, at, offset, epoch, flagged } => {
                self.replicas.latest(who, at, offset)?;
                if flagged { Ok(()) } else { self.served_under_lease(now, who, at, epoch) }
            }
            Told::Earliest { who, at, epoch, flagged: false, .. } => self.served_under_lease(now, who, at, epoch),
            _ => Ok(()),
        }
    }

    /// Whether anything was ever acknowledged under acks=all in this partition and must be there.
    pub(super) fn has_acked(&self, at: TopicPartition) -> bool {
        self.acked.get(&at).is_some_and(|records| !records.is_empty()) || self.foreign.has_records(at)
    }

    /// The batch that has just committed was decided by a controller that has been deposed since. It could not know which
    /// leases its successor renewed, so its fencings are not checked against leases.
    pub(super) fn decided_long_ago(&mut self) {
        self.commits.fenced.clear();
    }

    /// A broker has had its turn: looks at what it touched, and at what is promised of whom since.
    pub(super) fn after(&mut self, now: Millis, id: BrokerId, nodes: &BTreeMap<BrokerId, Node>) -> Result<(), String> {
        let Some(node) = nodes.get(&id) else { return Ok(()) };
        stops_if_poisoned(node)?;
        let is_faulty = node.failing && !matches!(node.armed, Some((Fault::Kill, _)));
        self.commits.causes.struck_in.extend((node.tainted || is_faulty).then_some((id, node.life)));
        self.strays.look(node, nodes);
        let quiet = node.disk.clone();
        quiet.unhooked(|| {
            for at in self.replicas.look(now, node, &mut self.values)? {
                self.replicas.member_holds(at, id, node, &self.commits)?;
            }
            self.look_at_transactions(now, node)?;
            self.look_at_tables(node)?;
            self.look_at_foreign(now, node, nodes)?;
            if let Some(latest) = self.commits.image() {
                self.replicas.counted.judge_syncs(now, nodes, latest)?;
            }
            self.replicas.judge_counts(nodes)?;
            for ack in std::mem::take(&mut self.replicas.acks) {
                self.replicas.acknowledged(&ack, nodes, &self.commits, &mut self.values)?;
            }
            Ok(())
        })
    }

    /// Looks at the partitions that a link or a restore has filled.
    fn look_at_foreign(&mut self, now: Millis, node: &Node, nodes: &BTreeMap<BrokerId, Node>) -> Result<(), String> {
        let process = node.process.as_ref().filter(|_| self.is_linked);
        let Some((process, image)) = process.zip(self.commits.image()) else { return Ok(()) };
        let risen = self.foreign.look(node, nodes, image, &mut self.tally)?;
        // Without its lease a leader acknowledges nothing, and its followers may have been moved away.
        let risen = risen.into_iter().filter(|_| process.lease_runs(now));
        let acks = self.replicas.acks.iter().filter(|ack| ack.who == process.who() && !ack.values.is_empty());
        for end in risen.chain(acks.map(|ack| (ack.at, ack.base + ack.values.len() as u64))) {
            self.foreign.judge_sites(end, process, nodes, image, &self.replicas.counted)?;
        }
        process.touched.iter().try_for_each(|at| self.foreign.judge_refused(process, *at, &mut self.values))
    }

    /// What transactions have come to in the partitions that a broker has touched.
    fn look_at_transactions(&mut self, now: Millis, node: &Node) -> Result<(), String> {
        let Some(process) = node.process.as_ref().filter(|_| self.transactions.are_on) else { return Ok(()) };
        self.note_unknown_outcomes(process);
        for at in &process.touched {
            if let Some((partition, history)) = process.partition(*at).zip(self.replicas.history(*at))
                && self.transactions.are_judged_in(*at)
                && !history.is_astray(partition)
            {
                self.transactions.follow(now, *at, history, &mut self.tally)?;
                self.transactions.look(process.who(), partition, history)?;
            }
        }
        Ok(())
    }

    /// Checks a replica's table whenever it has compacted, copied or recovered anything but the original batches.
    fn look_at_tables(&mut self, node: &Node) -> Result<(), String> {
        let Some(process) = node.process.as_ref().filter(|_| !node.tainted) else { return Ok(()) };
        let mut due: BTreeSet<_> =
            self.replicas.rewritten.iter().filter(|(id, _)| *id == node.id).map(|(_, at)| *at).collect();
        self.replicas.rewritten.retain(|(id, _)| *id != node.id);
        if process.seen.contains(&Sometimes::SegmentCompacted) {
            due.extend(process.image().topics.replicas_on(node.id));
        }
        for partition in due.into_iter().filter_map(|at| process.partition(at)) {
            let (at, log) = (partition.at(), partition.log());
            let history = self.replicas.history(at).filter(|it| it.is_compacted && !log.is_poisoned());
            let Some(history) = history.filter(|it| !it.is_astray(partition)) else { continue };
            let caught_up = Some(partition.replica().high_watermark()).filter(|upto| *upto == history.end());
            if let Some(upto) = caught_up.or_else(|| self.replicas.compared_upto(process.who(), partition)) {
                tables::judge_history(at, node.id, history, log, upto)?;
                self.tally.sometimes(Sometimes::TableCheckedInRun);
                self.tally.saw_if(upto < history.end(), Sometimes::TableCheckedWhileBehind);
            }
        }
        Ok(())
    }

    /// Checks the table of a replica that has joined the ISR.
    fn look_at_table_of_member(&self, at: TopicPartition, node: &Node) -> Result<(), String> {
        let partition = node.process.as_ref().filter(|_| !node.tainted).and_then(|process| process.partition(at));
        let Some((partition, history)) = partition.zip(self.replicas.history(at)) else { return Ok(()) };
        let (log, is_doubted) = (partition.log(), self.replicas.is_doubted(at, node.id));
        let is_comparable = !is_doubted && !log.is_poisoned() && !history.is_astray(partition);
        if history.is_compacted && is_comparable && log.end_offset() >= history.end() {
            self.compacted(node.id, partition)?;
        }
        Ok(())
    }

    /// Whether an unclean election or a recovery has removed this acknowledged value, or the partition is not checked any more.
    pub(super) fn may_have_lost_value(&self, at: TopicPartition, value: Option<u64>) -> bool {
        let is_gone = |value| self.replicas.committed_values(at).all(|(_, committed)| committed != value);
        self.replicas.is_given_up(at) || (self.may_have_lost(at) && value.is_some_and(is_gone))
    }

    /// A process has recovered its disk.
    pub(super) fn recovered(&mut self, id: BrokerId, nodes: &BTreeMap<BrokerId, Node>) -> Result<(), String> {
        let Some(node) = nodes.get(&id) else { return Ok(()) };
        self.strays.started(node);
        node.disk.clone().unhooked(|| self.replicas.started(id, node, &self.commits))
    }

    /// The controllers have had their turn: looks at members who were fenced, were let in or gained a place.
    pub(super) fn after_commits(&mut self, now: Millis, nodes: &BTreeMap<BrokerId, Node>) -> Result<(), String> {
        for (id, epoch) in std::mem::take(&mut self.commits.fenced) {
            let Some(node) = nodes.get(&id) else { continue };
            let lives = node.process.as_ref().filter(|p| p.epoch() == Some(epoch) && !p.wants_to_leave());
            let what = || format!("broker {id} is fenced as {epoch} while it lives and its lease runs");
            holds(Law::FencedAfterSilence, lives.is_none_or(|p| !p.lease_runs(now)), what)?;
        }
        for (id, epoch, needed) in std::mem::take(&mut self.commits.let_in) {
            let process = nodes.get(&id).and_then(|n| n.process.as_ref()).filter(|p| p.epoch() == Some(epoch));
            let has = process.map(|p| p.image().batch_no);
            let what = || format!("broker {id} is let in, its image is at {has:?}; batch {needed} called for it");
            holds(Law::UnfencedWhenFit, has.is_none_or(|has| has >= needed), what)?;
        }
        self.strays.note_holders(nodes);
        for (at, id, report) in std::mem::take(&mut self.commits.causes.dropped) {
            if report.is_some_and(|report| self.has_to_reset(id, &report)) {
                continue;
            }
            let is_durable = !self.unsynced.contains(&at.topic) && self.replicas.committed_end(at) > 0;
            nodes.get(&id).map_or(Ok(()), |node| self.commits.causes.judge_dropped(at, node, is_durable))?;
            if let Some(image) = self.commits.image() {
                self.replicas.distrust(at, id, &losses::members(image, at));
            }
        }
        self.doubt_lone_snapshots(nodes);
        for (at, id) in std::mem::take(&mut self.commits.gained) {
            if let Some(node) = nodes.get(&id) {
                let quiet = node.disk.clone();
                quiet.unhooked(|| self.replicas.member_holds(at, id, node, &self.commits))?;
                quiet.unhooked(|| self.look_at_table_of_member(at, node))?;
            }
        }
        Ok(())
    }

    /// A marked election may lose records if a failover has given up all members but a snapshot that has passed the restart proof.
    fn doubt_lone_snapshots(&mut self, nodes: &BTreeMap<BrokerId, Node>) {
        for (at, epoch, id) in std::mem::take(&mut self.commits.left_alone) {
            let is_snapshot = nodes.get(&id).is_some_and(|node| node.is_from_snapshot);
            let Some(image) = self.commits.image().filter(|_| is_snapshot).cloned() else { continue };
            self.doubt(at, epoch, BTreeSet::new(), &image);
        }
    }

    /// Whatever image a node has, a batch with a fact that it does not know goes no further.
    pub(super) fn meets_the_unknown(&self, id: BrokerId, image: &MetadataImage) -> Result<(), String> {
        let after = image.batch_no.next();
        let data = unknown_batch(image.batch_no.0);
        let chain_hash = protocol::metadata::batch::chain(image.chain_hash, &data);
        let item = FeedBatch { batch_no: after.0, chain_hash, data: data.into() };
        let taken = FeedReader::default().take(image, FeedItem { item: Some(Item::Batch(item)) });
        let halted = matches!(&taken, Err(FeedFault::Halt(_)));
        holds(Law::UnknownFactHalts, halted, || format!("broker {id} met an unknown fact and goes on"))
    }

    fn depose(&mut self, now: Millis, before: &MetadataImage, after: &MetadataImage) {
        for topic in before.topics.iter() {
            for (partition, was) in (0u32..).zip(topic.partitions.iter()) {
                let at = TopicPartition { topic: topic.id, partition };
                let is = after.topics.partition(at).map(|p| p.leader_epoch);
                if is != Some(was.leader_epoch) {
                    self.deposed.entry((at, was.leader_epoch)).or_insert(now);
                }
            }
        }
    }

    fn served_under_lease(
        &mut self,
        now: Millis,
        who: Who,
        at: TopicPartition,
        epoch: LeaderEpoch,
    ) -> Result<(), String> {
        let Some(since) = self.deposed.get(&(at, epoch)) else { return Ok(()) };
        let late = now - since;
        self.tally.stale_service_ms = self.tally.stale_service_ms.max(late);
        if late <= self.lease_bound_ms {
            return Ok(());
        }
        let what = format!("{at}: broker {} served in epoch {epoch} {late} ms after it was deposed", who.id);
        Err(Law::LeaseBound.broken(what))
    }

    /// What a leader from before a fork acknowledges is lost with that fork.
    fn written(
        &mut self,
        who: Who,
        at: TopicPartition,
        epoch: LeaderEpoch,
        base: u64,
        values: &[u64],
    ) -> Result<(), String> {
        if epoch < self.forked_in(at) {
            self.transactions.forget_values(at, |value| values.contains(&value));
            self.strays.lose(at, (base..).zip(values.iter().copied()).collect());
            return Ok(());
        }
        let is_repeated_marker = values.is_empty() && base < self.replicas.committed_end(at);
        self.replicas.acks.push(Ack { who, at, base, values: values.to_vec(), is_repeated_marker });
        self.acknowledged(at, base, values)
    }

    /// An acknowledgement left the leader. No offset is acknowledged with two values.
    pub(super) fn acknowledged(&mut self, at: TopicPartition, base: u64, values: &[u64]) -> Result<(), String> {
        self.tally.acked += values.len() as u64;
        self.tally.saw_if(values.len() > 200, Sometimes::HugeBatchAcknowledged);
        let partition = self.commits.image().and_then(|image| image.topics.partition(at));
        if partition.is_some_and(|partition| partition.protection.degraded.is_some()) {
            self.tally.sometimes(Sometimes::AckedWhileDegraded);
        }
        if self.replicas.is_given_up(at) {
            return Ok(());
        }
        let known = self.acked.entry(at).or_default();
        for (offset, value) in (base..).zip(values) {
            if let Some(before) = known.insert(offset, *value)
                && before != *value
            {
                let what = format!("{at} offset {offset} was acknowledged with {before} and with {value}");
                return Err(Law::OneValuePerOffset.broken(what));
            }
        }
        Ok(())
    }

    /// A process leads in an epoch. No epoch has two leaders, nor two lives of one.
    pub(super) fn leads(&mut self, at: TopicPartition, epoch: LeaderEpoch, who: Who) -> Result<(), String> {
        match self.leaders.insert((at, epoch), who) {
            None => {
                let earlier = (at, LeaderEpoch::default())..(at, epoch);
                self.tally.leader_changes += u64::from(self.leaders.range(earlier).next().is_some());
            }
            Some(before) if before == who => {}
            Some(before) => {
                return Err(
                    Law::OneLeaderPerEpoch.broken(format!("{at} epoch {epoch} is led by {before:?} and {who:?}"))
                );
            }
        }
        Ok(())
    }

    /// Whether replicas may remove older records of a key.
    pub(super) fn is_compacted(&self, at: TopicPartition) -> bool {
        self.replicas.is_compacted(at)
    }

    /// Judges what is left of a compacted log, and returns its table.
    pub(super) fn compacted(&self, id: BrokerId, partition: &Partition) -> Result<tables::Table, String> {
        let (at, high_watermark) = (partition.at(), partition.replica().high_watermark());
        match self.replicas.history(at) {
            // A new leader without followers may not know yet how much of its log is committed.
            Some(history) => tables::judge_history(at, id, history, partition.log(), high_watermark.max(history.end())),
            None => Ok(tables::Table::new()),
        }
    }

    /// After healing: every record that was acknowledged, or that a reader was given, is where it was, on every replica,
    /// and replicas agree.
    pub(super) fn settled(
        &self,
        at: TopicPartition,
        start: u64,
        replicas: &[(BrokerId, Contents)],
    ) -> Result<(), String> {
        // Without retention only delete requests may remove records, so the start offset that replicas report is not trusted.
        let start = self.replicas.allowed_start(at).unwrap_or(start);
        for (law, known) in [(Law::AckedSurvives, &self.acked), (Law::WhatWasReadStays, &self.read)] {
            let known = known.get(&at).into_iter().flatten().filter(|(offset, _)| **offset >= start);
            for ((offset, value), (id, contents)) in known.flat_map(|k| replicas.iter().map(move |r| (k, r))) {
                let found = contents.get(offset);
                let what = || format!("{at} offset {offset}: a client knows {value}, broker {id} has {found:?}");
                holds(law, found == Some(value), what)?;
            }
        }
        for (offset, value) in self.replicas.committed_values(at).filter(|(offset, _)| *offset >= start) {
            for (id, contents) in replicas {
                let found = contents.get(&offset);
                let what = || format!("{at} offset {offset}: committed is {value}, broker {id} has {found:?}");
                holds(Law::CommittedStays, found == Some(&value), what)?;
            }
        }
        for pair in replicas.windows(2).filter(|_| !self.has_reused_epochs.contains(&at)) {
            if pair[0].1 != pair[1].1 {
                let what = format!("{at}: the logs of {} and {} differ", pair[0].0, pair[1].0);
                return Err(Law::ReplicasAgree.broken(what));
            }
        }
        Ok(())
    }
}

/// After a failed write or sync nobody knows what a log has, and no law can read it. So that turn must be the last of its process.
fn stops_if_poisoned(node: &Node) -> Result<(), String> {
    let Some(process) = &node.process else { return Ok(()) };
    let poisoned = process.touched.iter().find(|at| process.log_of(**at).is_some_and(log::Log::is_poisoned));
    let what = || format!("broker {} goes on although a write to {poisoned:?} has failed", node.id);
    holds(Law::DurableSurvives, poisoned.is_none() || process.is_dying(), what)
}

/// A batch of one fact whose kind no build knows yet, as it would be stored: (base, [(kind, version, bytes)]).
fn unknown_batch(base: u64) -> Vec<u8> {
    // Unsigned numbers are written seven bits a byte, lowest first.
    let mut bytes = Vec::new();
    let mut number = base;
    while number >= 0x80 {
        bytes.push(u8::try_from(number & 0x7f).unwrap_or(0) | 0x80);
        number >>= 7;
    }
    bytes.push(u8::try_from(number).unwrap_or(0));
    bytes.extend([1, 0xe7, 0x07, 1, 0]);
    bytes
}
