//! The laws of links, checked by an observer that sees both clusters: their logs, their disks, the controllers' images, and what
//! applications were told. It never asks a coordinator what it has done.
//!
//! * `logs`: what each log may contain, checked after every turn of a broker
//! * `owners`: who may acknowledge writes, and what may be lost
//! * `bounds`: which bound a failover has to keep
//! * `rights`: what a mirror may allow
//! * `rewinds`: what has to be kept aside
//! * `rpo`: what the mirror has when an RPO is stated
//! * `trims`: where logs may start
//! * `reads`: what consumers get
//! * `survivors`: which failover has lost a write
//! * `outcome`: transactions and pipelines, checked at the end
//!
//! The laws of a single cluster go on checking its metadata, its leaders and its internal topics.

mod bounds;
pub(super) mod logs;
mod outcome;
mod owners;
mod reads;
mod rewinds;
mod rights;
mod rpo;
mod survivors;
mod trims;

use super::Side;
use super::outside::LinkRequest;
use super::plan::{LATE, is_linked};
use crate::cluster::Cluster;
use crate::health::links_coordinator;
use crate::laws::{Law, holds, judge_table};
use crate::plan::{INPUT, LEDGER, LOOSE, TABLE};
use crate::sometimes::Sometimes;
use crate::tally::Tally;
use crate::twists::Twist;
use crate::world::World;
use logs::Tree;
pub(super) use outcome::Transaction;
use outcome::{Surviving, Transactions};
use owners::{Owners, Promise};
use protocol::ids::{BrokerId, Millis, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState, RewindTo};
use protocol::metadata::names::{LINKS_TOPIC, TRANSACTIONS_TOPIC};
use protocol::metadata::topics::Topic;
use protocol::rpc::pb::link::v1::{PeerRequest, peer_request};
use protocol::rpc::pb::links::v1::SwitchReport;
pub(super) use reads::Reading;
use rewinds::Rewinds;
pub(super) use rights::USERS;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug)]
pub(super) struct LinkLaws {
    trees: BTreeMap<TopicPartition, Tree>,
    owners: Owners,
    bounds: bounds::Bounds,
    pub(super) rights: rights::Rights,
    offsets: BTreeMap<TopicPartition, Vec<reads::Commit>>,
    lags: BTreeMap<TopicPartition, reads::Lags>,
    /// Values of the input that have to be stored in their order.
    pub(super) in_order: BTreeSet<u64>,
    /// The topics that have ever been outside the link in some cluster, and whether they are now.
    apart: BTreeMap<TopicId, bool>,
    rewinds: Rewinds,
    transactions: Transactions,
    /// Acknowledged batches, by their place in the tree.
    acknowledged: BTreeMap<(TopicPartition, usize), Promise>,
    /// The operator has asked this cluster to fail over, and it has not stopped copying since.
    is_failover_asked: [bool; 2],
    /// It has stopped copying on that command, and not because the other cluster had handed the link over.
    is_failing_over: [bool; 2],
    /// The states that each cluster has had in each turn.
    reached: BTreeSet<(Side, u64, &'static str)>,
    /// The value of the input that each offset of the connector stands for.
    pub(super) connected: BTreeMap<u64, u64>,
    survivors: survivors::Survivors,
    trimmed: BTreeMap<TopicPartition, trims::Trimmed>,
    /// By id of an owner's cut, the topics whose log starts it shows.
    shown_starts: BTreeMap<u64, BTreeSet<TopicId>>,
    /// A partition that was overtaken while this cluster was the mirror.
    pub(super) overtaken: [Option<TopicPartition>; 2],
    /// Commits that were last sent to a former owner: the era, whether it was a retry, and the law that forbids it to write.
    forbidden_commits: BTreeMap<u64, (usize, bool, String)>,
    /// How many batches had been written when a replica last ran while the link did not hold compaction back.
    unheld: BTreeMap<TopicPartition, usize>,
    /// The same as of the last failover that has rewound each partition.
    rewound_unheld: BTreeMap<TopicPartition, usize>,
    /// Partitions without syncs that have had an unclean election in either cluster, which may lose any record.
    pub(super) unclean: BTreeSet<TopicPartition>,
    pub(super) tally: Tally,
}

/// The run's only link.
pub(super) fn link_in(image: &MetadataImage) -> Option<&Link> {
    image.links.iter().next()
}

/// Whether a cluster's link excludes a topic, or has not adopted the one of that name.
pub(super) fn is_outside(image: &MetadataImage, name: &str) -> bool {
    let is_own = image.topics.by_name(name).is_some_and(|topic| image.links.of_topic(topic.id).is_none());
    link_in(image).is_some_and(|link| is_own || link.terms.excluded_topics.matches(name))
}

/// The partitions that applications use.
pub(crate) fn partitions_in(image: &MetadataImage) -> impl Iterator<Item = (TopicPartition, &Topic)> {
    let topics = image.topics.iter().filter(|topic| topic.is_live() && !topic.is_internal());
    topics.flat_map(|topic| {
        let numbers = (0_u32..).take(topic.partitions.len());
        numbers.map(move |partition| (TopicPartition { topic: topic.id, partition }, topic))
    })
}

/// Those of them that the link copies.
pub(super) fn linked_partitions(image: &MetadataImage) -> impl Iterator<Item = (TopicPartition, &Topic)> {
    partitions_in(image).filter(|(_, topic)| is_linked(&topic.name))
}

/// Whether some partition of a topic has lost its leader between two images.
fn has_moved(before: &MetadataImage, after: &MetadataImage, name: &str) -> bool {
    let Some((was, is)) = before.topics.by_name(name).zip(after.topics.by_name(name)) else { return false };
    was.partitions.iter().zip(is.partitions.iter()).any(|(was, is)| was.leader.is_some() && was.leader != is.leader)
}

impl LinkLaws {
    pub(super) fn new(slowest_clock: u64) -> Self {
        Self {
            trees: BTreeMap::new(),
            owners: Owners::new(slowest_clock),
            bounds: Default::default(),
            rights: Default::default(),
            offsets: BTreeMap::new(),
            lags: BTreeMap::new(),
            in_order: BTreeSet::new(),
            apart: BTreeMap::new(),
            rewinds: Rewinds::default(),
            transactions: Transactions::default(),
            acknowledged: BTreeMap::new(),
            is_failover_asked: [false; 2],
            is_failing_over: [false; 2],
            reached: BTreeSet::new(),
            connected: BTreeMap::new(),
            survivors: Default::default(),
            trimmed: BTreeMap::new(),
            shown_starts: BTreeMap::new(),
            overtaken: [None; 2],
            forbidden_commits: BTreeMap::new(),
            unheld: BTreeMap::new(),
            rewound_unheld: BTreeMap::new(),
            unclean: BTreeSet::new(),
            tally: Tally::default(),
        }
    }

    /// The cluster that has opened last.
    pub(super) fn owner(&self) -> Side {
        self.owners.owner()
    }

    /// The era in which this cluster has last been the owner.
    pub(super) fn era_of(&self, side: Side) -> (Side, usize) {
        (side, self.owners.promise(side, 0, 0).era)
    }

    /// A broker sends this to the other cluster.
    pub(super) fn crosses(&mut self, from: &World, now: Millis, request: &LinkRequest) {
        if let LinkRequest::Peer(PeerRequest { request: Some(peer_request::Request::Sync(sync)) }) = request {
            sync.confirmed.iter().for_each(|cut| self.owners.cut_confirmed(cut.inexact.is_some()));
            sync.confirmed.iter().for_each(|cut| self.note_starts_seen(cut.id));
            if let Some((cut, age_ms)) = sync.confirmed.as_ref().zip(sync.rpo_ms) {
                self.bounds.cut_stored(from.start_of_rpo(now, age_ms), |id| {
                    cut.topics.iter().any(|it| it.topic_id[..] == id.0.as_bytes()[..] && !it.partitions.is_empty())
                });
                self.note_empty_logs();
                // A topic's bound begins now, whatever an earlier dry run has said.
                for topic in from.quorum.image.topics.iter() {
                    if self.bounds.has_begun(topic.id) {
                        self.owners.joined_cut(topic.id);
                    }
                }
            }
        }
    }

    pub(super) fn era_if_owner(&self, side: Side) -> Option<usize> {
        (side == self.owner()).then(|| self.owners.era())
    }

    pub(super) fn has_failed_over_since(&self, era: usize) -> bool {
        !self.owners.keeps(era, Millis::MAX)
    }

    /// Whether the operator has asked for a failover that may still come.
    pub(super) fn expects_failover(&self) -> bool {
        self.is_failover_asked.contains(&true) || self.is_failing_over.contains(&true)
    }

    /// The operator fails over to this cluster, whose cut leaves out some topics. `report` is the dry run's.
    pub(super) fn topics_left_out(&mut self, side: Side, worlds: &[Cluster; 2], report: &SwitchReport) {
        for (at, topic) in linked_partitions(&worlds[side.other()].quorum.image) {
            let outcomes = || report.outcomes.iter().filter(|outcome| outcome.topic == topic.name);
            let is_copied = worlds[side].quorum.image.links.of_topic(at.topic).is_some() && !self.is_apart(at.topic);
            let is_in_cut = is_copied && outcomes().next().is_some() && outcomes().all(|it| !it.is_incomplete);
            if !(is_in_cut || self.bounds.has_begun(at.topic)) {
                self.owners.may_be_left_out(at, topic.name == LATE);
            }
        }
    }

    /// Notes which topics a bound can cover, even one that is set later. A change of the owner begins that anew.
    fn follow_bound(&mut self, worlds: &[Cluster; 2], has_switched: bool, now: Millis) {
        let [owner, mirror] = [self.owner(), self.owner().other()].map(|side| &worlds[side].quorum.image);
        let state = |image: &MetadataImage, id: TopicId| {
            image.topics.get(id).filter(|topic| topic.is_live() && !is_outside(image, &topic.name))?;
            image.links.of_topic(id).map(|link| link.state)
        };
        let is_bound = |id: &TopicId| {
            !has_switched
                && state(owner, *id).zip(state(mirror, *id)).is_some_and(|(one, other)| one.owns() && other.copies())
        };
        self.bounds.follow_topics(owner.topics.iter().map(|topic| topic.id).filter(is_bound), now);
        self.owners.follow_topics(|id| state(owner, id).is_some() && state(mirror, id).is_some());
    }

    /// The link has ended, and the copies are deleted with their strays.
    pub(super) fn link_removed(&mut self) {
        (self.rewinds, self.overtaken) = (Rewinds::default(), [None; 2]);
        self.reached.clear();
    }

    /// While either cluster has a topic outside the link, no RPO covers it, and a change of the owner leaves its records behind.
    fn follow_patterns(&mut self, worlds: &[Cluster; 2], has_switched: bool) {
        let images = worlds.each_ref().map(|world| &world.quorum.image);
        let is_apart = images.iter().any(|image| is_outside(image, LATE));
        self.apart.values_mut().for_each(|is_now| *is_now = false);
        for topic in images.iter().flat_map(|image| image.topics.iter()).filter(|it| is_apart && it.name == LATE) {
            self.apart.insert(topic.id, true);
            self.acknowledged.retain(|(at, _), _| at.topic != topic.id || !has_switched);
            self.owners.copy_discarded(topic.id);
            self.overtaken.iter_mut().for_each(|at| _ = at.take_if(|at| at.topic == topic.id));
        }
    }

    /// A process may have been killed within its turn, so that nobody has seen its last batches.
    fn was_killed(&mut self, side: Side, id: BrokerId) {
        for tree in self.trees.values_mut() {
            let epochs = tree.led.get(&(side, id)).into_iter().flatten();
            tree.last_turns.extend(epochs.map(|epoch| ((side, *epoch), u64::MAX)));
        }
    }

    /// `cut_at`: the time of the mirror's cut, if the dry run has promised the bound.
    pub(super) fn failover_asked(&mut self, side: Side, cut_at: Option<Millis>) {
        self.bounds.failover_asked(cut_at);
        self.is_failover_asked[side] = true;
    }

    /// No broker of this cluster runs.
    pub(super) fn is_down(&mut self, side: Side, image: &MetadataImage) {
        // An owner that has not heard from its mirror since a switchover does not wait for it, and a failover warns of that.
        if link_in(image).is_some_and(|link| link.is_mirrored) {
            self.owners.is_down(side);
        }
    }

    pub(super) fn has_started_after_failover(&self, side: Side) -> bool {
        self.owners.has_started_after_failover(side)
    }

    pub(super) fn look_at_disks(&mut self, world: &World) {
        world.nodes.values().for_each(|node| self.rewinds.look_at_disk(node));
    }

    /// A broker has had its turn: looks at the logs that it has touched.
    pub(super) fn look(&mut self, side: Side, world: &World, id: BrokerId) -> Result<(), String> {
        let node = &world.nodes[&id];
        let Some(process) = &node.process else {
            if node.failing && world.plan.twists.contains(&Twist::StrikesMidway) {
                self.was_killed(side, id);
            }
            return Ok(());
        };
        if let Some(link) = link_in(process.image()).filter(|link| link.state.takes_writes()) {
            self.bounds.known(side, link.terms.max_lag_ms, world.now);
            if side != self.owner() && link.terms.max_lag_ms.is_none() {
                self.owners.bound_lifted();
            }
            let own = process.image();
            if own.rights_fingerprint() != world.quorum.image.rights_fingerprint() && links_coordinator(own) == Some(id)
            {
                self.rights.coordinator_lags(own, world.now);
            }
        }
        for at in &process.touched {
            let Some((tree, partition)) = self.trees.get_mut(at).zip(process.partition(*at)) else { continue };
            let led = process.image().topics.partition(*at).filter(|state| state.leader == Some(id));
            led.iter().for_each(|led| tree.led.entry((side, id)).or_default()[1] = led.leader_epoch.0);
            if let Some(led) = led.filter(|_| world.dying.is_some() && node.failing) {
                tree.last_turns.insert((side, led.leader_epoch.0), partition.log().end_offset());
            }
            let looked = tree.look((side, process.who()), partition, node, &mut self.tally);
            looked.map_err(|text| format!("{text}: {at} on broker {id}"))?;
            if link_in(process.image()).is_none_or(|link| link.state.owns() && !link.is_mirrored) {
                tree.before_copy = tree.batches.len();
            }
            if link_in(process.image()).is_some_and(|link| !link.holds_back) {
                self.unheld.insert(*at, tree.batches.len());
            }
            if tree.is_compacted {
                self.lags.entry(*at).or_default().look(side, tree, process, partition, world.now);
            }
            self.judge_start(side, world, process, partition)?;
            self.note_survivors(side, world, process, partition);
            // A replica that was moved away before the order deletes its log. Its successor keeps the records.
            let image = &world.quorum.image;
            let is_host = image.topics.partition(*at).is_some_and(|state| state.hosts().any(|host| host == id));
            if let Some(rewind) = image.links.foreign_log(*at).rewind.filter(|_| is_host) {
                self.rewinds.look(side, node, *at, rewind)?;
            }
        }
        Ok(())
    }

    /// The controllers of a cluster have committed a batch.
    pub(super) fn committed(
        &mut self,
        side: Side,
        worlds: &[Cluster; 2],
        before: &MetadataImage,
    ) -> Result<(), String> {
        let (world, after) = (&worlds[side], &worlds[side].quorum.image);
        let [was, is] = [before, after].map(|image| link_in(image).map(|link| link.state));
        let opens = self.follow_switches(side, worlds, was);
        self.count_terms(before, after);
        self.follow_patterns(worlds, opens);
        self.follow_bound(worlds, opens, world.now);
        self.follow_starts_seen(worlds, opens);
        self.count_steps(world, before, (was, is));
        if side != self.owner() {
            let discarded = after.topics.deleted().filter(|topic| !topic.is_restorable());
            discarded.for_each(|topic| self.owners.copy_discarded(topic.id));
        } else {
            self.survivors.committed(before, after, world.now);
        }
        for (at, topic) in linked_partitions(after) {
            let tree = self.trees.entry(at).or_default();
            tree.is_compacted |= after.topic_config(at.topic).compaction.is_some();
            if let Some((id, epoch)) = topic.partition(at.partition).and_then(|it| Some((it.leader?, it.leader_epoch)))
            {
                tree.led.entry((side, id)).or_default()[0] = epoch.0;
            }
            self.owners.tied.extend([LEDGER, TABLE].contains(&topic.name.as_str()).then_some(at));
            self.unclean.extend((topic.name == LOOSE && after.topics.last_unclean(at).is_some()).then_some(at));
            let (old, new) = (before.links.foreign_log(at), after.links.foreign_log(at));
            self.tally.saw_if(new.is_waiting && !old.is_waiting, Sometimes::PartitionWaited);
            let leader = |image: &MetadataImage| image.topics.partition(at).and_then(|partition| partition.leader);
            if is.is_some() && leader(after).is_some() && before.topics.partition(at).is_some() {
                let event =
                    if side == self.owner() { Sometimes::SourceLeaderChanged } else { Sometimes::MirrorLeaderChanged };
                self.tally.saw_if(leader(before) != leader(after), event);
            }
            let Some(rewind) = new.rewind.filter(|_| new.rewinds() > old.rewinds()) else { continue };
            self.trees.entry(at).and_modify(|tree| tree.before_copy = tree.batches.len());
            self.count_rewind(side, at, rewind.to, was);
            if let RewindTo::Empty(start) = rewind.to {
                self.note_overtaking(side, before, at, start);
            }
            if was == Some(LinkState::Stopping) {
                self.rewound_unheld.extend(self.unheld.get(&at).map(|count| (at, *count)));
            }
            let hosts = topic.partition(at.partition).into_iter().flat_map(|partition| partition.hosts());
            for node in hosts.filter_map(|id| world.nodes.get(&id)) {
                self.rewinds.ordered(side, node, at, &mut self.tally);
                node.disk.unhooked(|| self.rewinds.look(side, node, at, rewind))?;
            }
        }
        self.note_empty_logs();
        Ok(())
    }

    /// Returns whether a cluster has become the owner. A step that it makes again after a recovery does not count.
    fn follow_switches(&mut self, side: Side, worlds: &[Cluster; 2], was: Option<LinkState>) -> bool {
        let Some(link) = link_in(&worlds[side].quorum.image) else { return false };
        let is_new = self.reached.insert((side, link.turn, link.state.name()));
        if is_new && link.state == LinkState::Stopping {
            let other = link_in(&worlds[side.other()].quorum.image);
            let was_set_back = |it: &Link| self.reached.iter().any(|(of, turn, _)| *of != side && *turn > it.turn);
            let is_handed_over = other.is_some_and(|it| it.state.copies() && !was_set_back(it));
            self.is_failing_over[side] = std::mem::take(&mut self.is_failover_asked[side]) && !is_handed_over;
            let was_switching = was == Some(LinkState::TakingOver);
            self.tally.saw_if(self.is_failing_over[side] && was_switching, Sometimes::FailoverDuringSwitchover);
        }
        let opens = is_new && link.state.takes_writes() && side != self.owner() && !was.is_none_or(LinkState::owns);
        if opens {
            let is_failover = std::mem::take(&mut self.is_failing_over[side]);
            self.trees.values_mut().for_each(|tree| tree.has_switched = true);
            self.owners.opened(side, worlds[side].now, is_failover, self.bounds.replaced(side.other()));
            self.tally.sometimes(if is_failover { Sometimes::Failover } else { Sometimes::Switchover });
        }
        self.is_failing_over[side] &= !(is_new && link.state.takes_writes());
        opens
    }

    /// Whether a cluster is fenced, and has only its own records. A recovery can also fence one that has been the mirror since.
    pub(super) fn is_fenced_owner(&self, side: Side, image: &MetadataImage) -> bool {
        let copying = [LinkState::Mirroring, LinkState::Resyncing].map(LinkState::name);
        let has_copied = |turn| copying.iter().any(|state| self.reached.contains(&(side, turn, *state)));
        let has_owned = |turn: &u64| self.reached.contains(&(side, *turn, LinkState::Owning.name()));
        let fenced = link_in(image).filter(|link| link.state == LinkState::Fenced);
        fenced.is_some_and(|link| {
            let owned = (0..=link.turn).rfind(has_owned).unwrap_or(0);
            !(owned..=link.turn).any(has_copied)
        })
    }

    fn count_terms(&mut self, before: &MetadataImage, after: &MetadataImage) {
        let Some((was, is)) = link_in(before).zip(link_in(after)) else { return };
        let (old, new) = (was.terms.max_lag_ms, is.terms.max_lag_ms);
        self.tally.saw_if(was.terms.revision != is.terms.revision, Sometimes::TermsChanged);
        self.tally.saw_if(old != new, Sometimes::BoundChanged);
        self.tally.saw_if(old.is_none() && new.is_some(), Sometimes::BoundAdded);
        self.tally.saw_if(old.is_some() && new.is_none(), Sometimes::BoundLifted);
    }

    fn count_steps(
        &mut self,
        world: &World,
        before: &MetadataImage,
        (was, is): (Option<LinkState>, Option<LinkState>),
    ) {
        use LinkState::{Closed, Draining, Owning, Resyncing, Stopping, TakingOver};
        let (after, tally) = (&world.quorum.image, &mut self.tally);
        tally.saw_if(matches!((was, is), (Some(Draining | Closed), Some(Owning))), Sometimes::SwitchoverCancelled);
        let is_holding = world.outside.as_ref().is_some_and(|outside| outside.holds_until > world.now);
        tally.saw_if(is_holding && has_moved(before, after, TRANSACTIONS_TOPIC), Sometimes::CoordinatorMovedDuringHold);
        let event = match was {
            Some(TakingOver) => Sometimes::CoordinatorLostWhileTakingOver,
            Some(Draining) => Sometimes::CoordinatorLostWhileDraining,
            Some(Closed) => Sometimes::CoordinatorLostWhileClosed,
            Some(Stopping) => Sometimes::CoordinatorLostWhileStopping,
            Some(Resyncing) => Sometimes::CoordinatorLostWhileResyncing,
            _ => return,
        };
        tally.saw_if(has_moved(before, after, LINKS_TOPIC), event);
    }

    fn count_rewind(&mut self, side: Side, at: TopicPartition, to: RewindTo, state: Option<LinkState>) {
        let tree = &self.trees[&at];
        let had_records = tree.batches.iter().any(|batch| batch.is_committed[side]);
        let event = match to {
            RewindTo::End(_) if state != Some(LinkState::Resyncing) => return,
            RewindTo::End(_) => Sometimes::ResyncRewoundToDivergence,
            RewindTo::Empty(_) if !had_records => Sometimes::MirrorBeganAboveZero,
            RewindTo::Empty(_) if tree.is_compacted => Sometimes::CompactedLogCopiedAnew,
            RewindTo::Empty(_) => Sometimes::LinkOvertaken,
        };
        self.tally.sometimes(event);
    }

    /// The acknowledgement of a batch is leaving a broker.
    pub(super) fn acknowledged(
        &mut self,
        (side, now): (Side, Millis),
        broker: Option<BrokerId>,
        at: TopicPartition,
        base: u64,
        values: &[u64],
    ) -> Result<(), String> {
        let is_apart = self.is_apart(at.topic);
        self.tally.saw_if(!is_apart && self.apart.contains_key(&at.topic), Sometimes::TopicRejoinedLink);
        // The operator deletes that copy.
        if is_apart && side != self.owner() {
            return Ok(());
        }
        self.owners.may_write(side).map_err(|text| format!("{text}: {values:?} in {at}"))?;
        let tree = self.trees.entry(at).or_default();
        let Some(number) = tree.committed_with(side, broker, base, values) else {
            let what = format!("{at}: {values:?} were acknowledged at offset {base}, and are not stored there");
            return Err(Law::SwitchoverLosesNothing.broken(what));
        };
        self.tally.saw_if(side != self.owners.owner(), Sometimes::BothClustersWrote);
        self.tally.saw_if(tree.batches[number].writer != side, Sometimes::RetryStoredOnceAcrossSwitch);
        self.acknowledged.insert((at, number), self.owners.wrote(side, at, now));
        if is_apart {
            self.owners.forget(at.topic);
        }
        Ok(())
    }

    pub(super) fn is_apart(&self, topic: TopicId) -> bool {
        self.apart.get(&topic) == Some(&true)
    }

    pub(super) fn transaction_begins(&mut self, number: u64, transaction: Transaction, outputs: BTreeSet<TopicId>) {
        self.owners.outputs.insert(number, outputs);
        self.transactions.begin(number, transaction);
    }

    pub(super) fn commit_asked(&mut self, side: Side, number: u64) {
        let is_retry = !self.transactions.asked_to_commit.insert(number);
        match self.owners.may_write(side) {
            Ok(()) => self.forbidden_commits.remove(&number),
            Err(text) => {
                let is_retry = self.forbidden_commits.get(&number).map_or(is_retry, |(_, was_retry, _)| *was_retry);
                let text = format!("{text}: the commit of transaction {number}");
                self.forbidden_commits.insert(number, (self.owners.era(), is_retry, text))
            }
        };
    }

    /// A pipeline has heard that its transaction is committed, in answer to a request that it sent at `asked_at`.
    pub(super) fn commit_acknowledged(
        &mut self,
        side: Side,
        number: u64,
        asked_at: Millis,
        now: Millis,
    ) -> Result<(), String> {
        self.tally.sometimes(Sometimes::TransactionCommitted);
        self.transactions.acknowledged.insert(number, self.owners.committed(side, number, asked_at, now));
        match self.forbidden_commits.get(&number) {
            Some((era, ..)) if *era != self.owners.era() => _ = self.forbidden_commits.remove(&number),
            Some((_, false, text)) => return Err(text.clone()),
            // A former owner may repeat an earlier decision, if that survives.
            _ => {}
        }
        Ok(())
    }

    /// A cluster has told a pipeline its group's offset in this partition.
    pub(super) fn position(&self, side: Side, world: &World, at: TopicPartition, offset: u64) -> Result<(), String> {
        let running = world.nodes.values().filter_map(|node| node.process.as_ref()?.ends(at));
        let leader = world.quorum.image.topics.partition(at).and_then(|partition| partition.leader);
        // Without a leader, the replicas that run may all be behind.
        let end = match leader.and_then(|leader| world.process(leader)?.ends(at)) {
            Some(_) => running.map(|(end, _)| end).max().unwrap_or_default(),
            None => self.trees.get(&at).map_or(0, |tree| tree.longest_log(side)),
        };
        let what = || format!("a group is at offset {offset} of {at}, and the logs of {side} end at {end}");
        holds(Law::OffsetsMatchTheOutput, offset <= end, what)
    }

    /// The last batch of the history that the owner's leader has.
    fn tip(&self, worlds: &[Cluster; 2], at: TopicPartition) -> Option<usize> {
        let leader = worlds[self.owner()].quorum.image.topics.partition(at)?.leader?;
        self.trees.get(&at)?.tip(self.owner(), leader)
    }

    /// Whether the mirror's leader has records, and they end with another history than those of the owner's leader.
    pub(super) fn ends_differently(&self, worlds: &[Cluster; 2], at: TopicPartition) -> bool {
        let side = self.owner().other();
        let Some(id) = worlds[side].quorum.image.topics.partition(at).and_then(|it| it.leader) else { return false };
        let partition = worlds[side].process(id).and_then(|process| process.partition(at));
        partition.is_some_and(|it| it.log().start_offset() < it.log().end_offset())
            && self.trees.get(&at).and_then(|tree| tree.tip(side, id)) != self.tip(worlds, at)
    }

    /// Describes a transaction that is open at one of the owner's replicas, if there is any.
    pub(super) fn open_transaction(&self, worlds: &[Cluster; 2]) -> Option<String> {
        let mut replicas = worlds[self.owner()].nodes.values().flat_map(|node| {
            let all = self.trees.keys().filter_map(|at| node.process.as_ref()?.partition(*at));
            all.filter(|partition| !logs::is_unreadable(node, partition))
        });
        replicas.find_map(|partition| {
            let (at, replica) = (partition.at(), partition.replica());
            match logs::open_in(partition.log()) {
                Ok(open) if !open.is_empty() => Some(format!("the transactions of {open:?} hang in {at}")),
                Ok(_) => (replica.last_stable_offset() < replica.high_watermark())
                    .then(|| format!("readers of {at} are held at offset {}", replica.last_stable_offset())),
                Err(text) => Some(text),
            }
        })
    }

    /// Everything has healed, and all logs end at the same offsets.
    pub(super) fn judge(&mut self, worlds: &[Cluster; 2]) -> Result<(), String> {
        let (mut surviving, mut lost, mut input) = (Surviving::default(), Vec::new(), Vec::new());
        for (at, topic) in linked_partitions(&worlds[self.owner()].quorum.image) {
            let tree = &self.trees[&at];
            let history: BTreeSet<usize> = tree.back_from(self.tip(worlds, at)).collect();
            let batches = || history.iter().map(|number| &tree.batches[*number]);
            Side::BOTH.into_iter().try_for_each(|side| self.judge_replicas(side, worlds, at, &history))?;
            surviving.read(at, batches())?;
            if topic.name == INPUT {
                input = batches().flat_map(|batch| batch.values.iter().copied()).collect();
            }
            lost.extend(self.lost_from(at, &history));
        }
        self.tally.saw_if(!lost.is_empty(), Sometimes::AcknowledgedRecordsLost);
        for (offset, input) in self.connected.iter().filter(|(_, input)| !surviving.visible.contains(*input)) {
            let what = || format!("the connector's offset {offset} has survived, and its record {input} has not");
            holds(Law::OffsetsMatchTheOutput, !surviving.visible.contains(offset), what)?;
            self.tally.sometimes(Sometimes::ConnectorLostOffsetWithRecord);
        }
        self.judge_order(&input)?;
        let whole = self.transactions.judge_wholeness(&surviving, self.owners.has_failed_over())?;
        self.transactions.judge_pipelines(&whole, &input)?;
        let is_lost = |number: &u64| self.transactions.acknowledged.contains_key(number) && !whole.contains(number);
        if let Some((_, (.., text))) = self.forbidden_commits.iter().find(|(number, _)| is_lost(number)) {
            return Err(text.clone());
        }
        lost.extend(self.transactions.lost(&whole, &self.last_eras()?, &mut self.tally));
        lost.extend(self.lost_with_topics(&worlds[self.owner()].quorum.image));
        self.owners.judge_losses(&lost)?;
        for loss in &lost {
            self.tally.saw_if(self.owners.judge_by_rpo(loss)?, Sometimes::LossWithinRpo);
        }
        self.transactions.count_torn(self.trees.values(), &whole, &mut self.tally);
        let mut nodes = Side::BOTH.into_iter().flat_map(|side| worlds[side].nodes.values().map(move |n| (side, n)));
        nodes.try_for_each(|(side, node)| self.rewinds.judge(side, node, &mut self.tally))
    }

    /// The acknowledged batches that a history lacks.
    fn lost_from(&self, at: TopicPartition, history: &BTreeSet<usize>) -> Vec<(Promise, String)> {
        let promised = self.acknowledged.range((at, 0)..(at, usize::MAX)).filter(|_| !self.unclean.contains(&at));
        let lost = promised.filter(|((_, number), _)| !history.contains(number));
        lost.map(|(batch, promise)| self.lost_batch(*batch, *promise)).collect()
    }

    /// The link cannot come to rest. Checks the losses in those partitions of the owner that have a sound copy.
    pub(super) fn judge_sound_partitions(&self, worlds: &[Cluster; 2]) -> Result<(), String> {
        let mut lost = Vec::new();
        for (at, _) in worlds[self.owner()].partitions() {
            let Some(tree) = self.trees.get(&at) else { continue };
            lost.extend(self.lost_from(at, &tree.back_from(self.tip(worlds, at)).collect()));
        }
        self.owners.judge_losses(&lost)?;
        lost.iter().try_for_each(|loss| self.owners.judge_by_rpo(loss).map(drop))
    }

    fn judge_order(&self, input: &[(u64, u64)]) -> Result<(), String> {
        let mut stored = BTreeSet::new();
        for (offset, value) in input.iter().filter(|(_, value)| self.in_order.contains(value)) {
            let is_right = !stored.insert(value) || stored.last() == Some(&value);
            holds(Law::StoredOnceInOrder, is_right, || {
                format!("the input has {value} at {offset}, after {:?}", stored.last())
            })?;
        }
        Ok(())
    }

    /// Checks that every replica in a cluster has the surviving history, apart from what it may remove.
    fn judge_replicas(
        &self,
        side: Side,
        worlds: &[Cluster; 2],
        at: TopicPartition,
        history: &BTreeSet<usize>,
    ) -> Result<(), String> {
        let (tree, image) = (&self.trees[&at], &worlds[side].quorum.image);
        for id in image.topics.partition(at).into_iter().flat_map(|partition| partition.hosts()) {
            let Some(partition) = worlds[side].process(id).and_then(|process| process.partition(at)) else { continue };
            let (log, tip) = (partition.log(), tree.tip(side, id));
            let is_empty = log.start_offset() == log.end_offset();
            let what = || format!("{at}: broker {id} of {side} ends with another history than the owner's leader");
            holds(Law::MirrorIsAPrefix, is_empty || tip.as_ref() == history.last(), what)?;
            if tree.is_compacted && !logs::is_unreadable(&worlds[side].nodes[&id], partition) {
                // A rewind cannot bring back a value that compaction has removed for the sake of a rewound record.
                let unheld = self.rewound_unheld.get(&at).copied().unwrap_or(0);
                let bytes = |number: usize| &tree.batches[number].bytes;
                let lost: Vec<_> = (0..unheld).filter(|number| !history.contains(number)).map(bytes).collect();
                judge_table(at, id, history.iter().copied().map(bytes), &lost, log, log.end_offset())
                    .map_err(|text| format!("{text}, in {side}"))?;
            }
        }
        Ok(())
    }
}
