//! Replicas that wait without a role, because damage hides their producers. A fatal error panics in these tests.

use super::lending::{change, elect};
use super::links::unrewound_mirror;
use super::*;
use crate::disk::checkpoints::NoCheckpoints;
use crate::disk::recovery::recover;
use crate::limits::{REPAIR_PATIENCE_MS, REPAIR_PATIENCE_MS_MAX, STORE_RETRY_MS};
use crate::mailbox::repair::RepairOrder;
use crate::testing::{brokers, create, register};
use broker_replica::transactions::TransactionStep;
use log::registry::Registry;
use protocol::metadata::links::{Rewind, RewindTo};
use protocol::metadata::record::{BrokerRef, PartitionsRewound, RewoundPartition};

const SECOND: BrokerRef = BrokerRef { broker: BrokerId(2), epoch: BrokerEpoch(2) };
const THIRD: BrokerRef = BrokerRef { broker: BrokerId(3), epoch: BrokerEpoch(3) };

fn batch(offset: u64) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.set_producer(7, 0, offset as i32);
    builder.push(0, None, Some(b"old"), &[]).expect("a small record");
    let mut batch = builder.build().expect("a small batch");
    protocol::batch::set_transactional(&mut batch, false);
    stamp(&mut batch, offset, 1);
    batch
}

/// One broker. Its log has a torn snapshot and an open transaction of five batches, each in a segment of its own.
struct Node {
    disk: MemStorage,
    core: Core,
}

impl Node {
    /// Starts after these bytes of the batch at `offset` have changed.
    fn start(id: u32, offset: u64, bytes: &[u64]) -> Self {
        Self::start_with(batch, id, offset, bytes)
    }

    fn start_with(batch: fn(u64) -> Vec<u8>, id: u32, offset: u64, bytes: &[u64]) -> Self {
        let (disk, first) = (MemStorage::new(), at(10, 0));
        let (data, recovered) = (Arc::new(data(&disk)), BTreeMap::new());
        let (mut log, _) = data.open_partition(first.topic.0, 0, LogConfig::default()).expect("a new log");
        log.store_producer_snapshot(b"torn").expect("room");
        for offset in 0..5 {
            log.append(offset, &batch(offset)).expect("room");
            log.roll().expect("room");
            log.sync().expect("a sound disk");
        }
        log.close_clean().expect("a sound disk");
        let parts = CoreParts { shard: (0, 1), me: BrokerId(id), data, recovered, slots: Arc::default() };
        let io = TestIo { mends: true, lent: Some(VecDeque::new()), ..TestIo::default() };
        let mut node = Self { disk, core: ShardCore::new(parts, io, NOW.at) };
        node.flip(offset, bytes);
        let core = &mut node.core;
        core.register(BrokerEpoch(id.into()), NOW);
        let mut registry = Registry::open(core.data.storage(), &core.data.registry_dir()).expect("formatted");
        core.recovered = recover(&core.data, &mut registry, &NoCheckpoints, 1).expect("recovers").partitions;
        core.local.insert(first, Local::Closed);
        node
    }

    fn flip(&self, offset: u64, bytes: &[u64]) {
        let path = self.core.data.partition_dir(at(10, 0).topic.0, 0).join(format!("{offset:020}.log"));
        for byte in bytes {
            assert!(self.disk.flip(&path, log::limits::SEGMENT_HEADER_BYTES + byte, 4).expect("it exists"));
        }
    }

    fn partition(&self) -> &Partition {
        self.core.partition(at(10, 0)).expect("it is placed here")
    }

    fn role(&self) -> RoleName {
        self.partition().replica().role()
    }

    /// Takes all steps that are due so long after the start.
    fn run(&mut self, ms: Millis) {
        let now = Now { at: NOW.at + ms, ..NOW };
        for _ in 0..10 {
            self.core.finish_turn(now);
            while let Some(mut partition) = self.core.io.lent.as_mut().and_then(VecDeque::pop_front) {
                let step = partition.cut_some();
                self.core.take_back(partition, step, now);
            }
        }
    }

    /// What it sends another broker that needs this batch.
    fn stored(&mut self, offset: u64) -> Vec<u8> {
        let (reply, mut answer) = tokio::sync::oneshot::channel();
        self.core.on_repair_order(RepairOrder::Read(at(10, 0), offset..offset + 1, reply));
        answer.try_recv().expect("it answers").to_vec()
    }

    fn mend(&mut self, offset: u64, batch: Vec<u8>) {
        let partition = self.core.partitions.get_mut(&at(10, 0)).expect("it is placed here");
        let scrubbed = partition.log().scrub(offset).expect("it has records").step().expect("it opens");
        let patch = scrubbed.flaw.expect("damaged").patch(batch).expect("the same batch");
        partition.mend(patch).expect("a sound disk").expect("the log is unchanged").sync().expect("a sound disk");
    }

    fn assert_waits(&self, log_end: u64) {
        let partition = self.partition();
        assert_eq!((self.role(), partition.is_retired()), (RoleName::Idle, false));
        assert_eq!(partition.log().end_offset(), log_end);
    }

    /// It remembers so many batches, and that their transaction is open.
    fn assert_knows(&self, batches: usize) {
        let producers = self.partition().replica().producers();
        assert_eq!((producers.batches().len(), producers.transactions().last_stable(batches as u64)), (batches, 0));
    }
}

/// The transactional bit and the producer, which is more than a checksum can correct.
const WIDE: &[u64] = &[22, 50];

/// Broker 1 is named as the leader of three replicas, in an epoch after that of the batches.
fn trio() -> MetadataImage {
    let mut image = brokers();
    register(&mut image, 3, 3);
    create(&mut image, 10, &[&[1, 2, 3]]);
    for id in [2, 1] {
        image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: at(10, 0).topic, changes: vec![elect(id)] }));
    }
    image
}

fn leaderless(eligible: &[u32]) -> PartitionChange {
    let elr = Some(eligible.iter().copied().map(BrokerId).collect());
    PartitionChange { leader: LeaderChange::Nobody, isr: Some(Vec::new()), elr, ..PartitionChange::default() }
}

/// Broker 1 has begun to wait, and the others are fenced.
fn back_first() -> Node {
    let (mut node, mut image) = (Node::start(1, 0, WIDE), trio());
    for away in [SECOND, THIRD] {
        image.fold(&Fact::BrokerFenced(away));
    }
    take(&mut node.core, image);
    node.run(0);
    node
}

#[test]
fn one_changed_byte_does_not_keep_a_replica_from_leading() {
    for byte in [22, 50, 65] {
        let mut node = Node::start(1, 0, &[byte]);
        take(&mut node.core, trio());
        assert!(matches!(node.role(), RoleName::Leader(_)), "byte {byte}");
        node.assert_knows(5);
    }
}

/// One byte has changed in a batch whose producer has written no other.
fn unconfirmed() -> Node {
    let lone = |offset: u64| {
        let mut bytes = batch(offset);
        protocol::batch::set_producer(&mut bytes, offset as i64, 0, 0);
        bytes
    };
    Node::start_with(lone, 1, 0, &[50])
}

/// Broker 1 is the only replica, and leads in an epoch after that of the batches.
fn solo() -> MetadataImage {
    let mut image = brokers();
    create(&mut image, 10, &[&[1]]);
    let back = PartitionChange { isr: Some(vec![BrokerId(1)]), elr: Some(Vec::new()), ..elect(1) };
    for change in [leaderless(&[1]), back] {
        image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: at(10, 0).topic, changes: vec![change] }));
    }
    image
}

#[test]
fn only_a_replica_without_peers_goes_by_a_correction_that_no_neighbour_confirms() {
    let [alone, among_others] = [solo(), trio()].map(|image| {
        let mut node = unconfirmed();
        take(&mut node.core, image);
        node.run(0);
        node
    });
    among_others.assert_waits(5);
    assert!(matches!(alone.role(), RoleName::Leader(_)));
    alone.assert_knows(5);
}

#[test]
fn a_start_that_may_not_wait_keeps_the_only_copy_if_one_byte_has_changed() {
    let Node { core, .. } = &mut unconfirmed();
    core.recovered.clear();
    let mut registry = Registry::open(core.data.storage(), &core.data.registry_dir()).expect("formatted");
    let mut recovered = recover(&core.data, &mut registry, &NoCheckpoints, 1).expect("recovers");
    for (image, waits) in [(trio(), true), (solo(), false)] {
        recovered.rebuild_only_copies(&image).expect("a sound disk");
        assert_eq!(recovered.waits_for_repair(), waits);
    }
}

#[test]
fn three_waiting_replicas_mend_each_other_without_a_leader() {
    let mut nodes = [1, 2, 3].map(|id| Node::start(id, u64::from(id) - 1, WIDE));
    for node in &mut nodes {
        take(&mut node.core, trio());
        node.run(0);
        node.assert_waits(5);
        assert_eq!((node.partition().replica().wire_state().last_stable, node.core.io.subscriptions.len()), (None, 0));
    }
    let patches = [0, 1, 2].map(|offset: u64| nodes[(offset as usize + 1) % 3].stored(offset));
    for ((node, patch), offset) in nodes.iter_mut().zip(patches).zip(0..) {
        node.mend(offset, patch);
        node.run(STORE_RETRY_MS);
        node.assert_knows(5);
    }
    let roles = nodes.each_ref().map(Node::role);
    assert!(matches!(roles, [RoleName::Leader(_), RoleName::Follower(..), RoleName::Follower(..)]), "{roles:?}");
}

#[test]
fn a_waiting_replica_leaves_the_isr_at_once_if_the_partition_can_go_on_without_it() {
    for (id, leads) in [(1, true), (2, false)] {
        let mut node = Node::start(id, 0, WIDE);
        take(&mut node.core, trio());
        node.run(0);
        let report = node.partition().replica().withdrawal().expect("two others are in sync");
        assert_eq!((report.log_end, report.damaged), (5, leads));
        assert!(node.core.io.reports.contains(&at(10, 0)));
        let isr = Some(vec![THIRD.broker]);
        change(&mut node.core, PartitionChange { isr, ..elect(3) });
        node.core.io.reports.clear();
        node.run(STORE_RETRY_MS);
        assert!(node.core.io.reports.is_empty());
        node.mend(0, batch(0));
        node.run(2 * STORE_RETRY_MS);
        assert!(matches!(node.role(), RoleName::Follower(..)));
        node.assert_knows(5);
    }
    assert_eq!(back_first().partition().replica().withdrawal(), None, "no other replica can lead");
}

#[test]
fn a_start_that_may_not_wait_sets_the_log_aside_and_no_later_start_proves_the_empty_one() {
    let Node { core, .. } = &mut Node::start(1, 0, WIDE);
    core.recovered.clear();
    let mut registry = Registry::open(core.data.storage(), &core.data.registry_dir()).expect("formatted");
    for waits in [true, false] {
        let mut recovered = recover(&core.data, &mut registry, &NoCheckpoints, 1).expect("recovers");
        assert_eq!((recovered.waits_for_repair(), recovered.found[&at(10, 0)].whole), (waits, waits));
        recovered.set_aside_waiting(&core.data, &mut registry).expect("a sound disk");
        let (opened, found) = (&recovered.partitions[&at(10, 0)], recovered.found[&at(10, 0)]);
        assert_eq!((opened.log.end_offset(), opened.damaged, found.whole), (0, true, false));
        assert_eq!((recovered.waits_for_repair(), core.data.strays().expect("lists").len()), (false, 1));
    }
}

#[test]
fn the_last_member_refuses_requests_while_it_waits_and_reports_its_log_end_while_nobody_leads() {
    let mut node = back_first();
    node.core.check_leader(at(10, 0), RequestId(1), None, NOW);
    assert_eq!(node.core.io.replies, [ProduceOutcome::Refused(ErrorCode::NotLeader)]);
    change(&mut node.core, leaderless(&[1]));
    node.run(STORE_RETRY_MS);
    let report = node.partition().replica().log_end_report().expect("nobody leads");
    assert_eq!((report.log_end, report.damaged), (5, false));
}

#[test]
fn a_waiting_replica_stands_for_election_against_members_only_once_it_is_mended() {
    for eligible in [&[1, 2, 3][..], &[2]] {
        let mut node = back_first();
        change(&mut node.core, leaderless(eligible));
        node.run(STORE_RETRY_MS);
        assert_eq!((node.partition().replica().log_end_report(), node.core.io.reports.len()), (None, 0));
        node.mend(0, batch(0));
        node.run(2 * STORE_RETRY_MS);
        assert_eq!(node.partition().replica().log_end_report().map(|report| report.log_end), Some(5));
        assert_eq!(node.core.io.reports, [at(10, 0)]);
    }
}

/// Once it has retired, a member that runs on a snapshot would be elected without a mark, and nobody would report this log.
#[test]
fn a_waiting_replica_does_not_retire_before_the_election_that_it_stands_back_from() {
    let mut node = Node::start(1, 0, WIDE);
    take(&mut node.core, trio());
    change(&mut node.core, leaderless(&[1, 2]));
    node.run(0);
    node.run(10 * REPAIR_PATIENCE_MS);
    node.assert_waits(5);
    change(&mut node.core, PartitionChange { isr: Some(vec![BrokerId(2)]), elr: Some(Vec::new()), ..elect(2) });
    node.run(11 * REPAIR_PATIENCE_MS);
    assert!(node.partition().is_retired());
}

#[test]
fn a_replica_waits_for_a_broker_that_is_away_until_another_can_lead() {
    let mut node = back_first();
    node.run(10 * REPAIR_PATIENCE_MS);
    node.assert_waits(5);
    let mut image = (*node.core.image).clone();
    image.fold(&Fact::BrokerUnfenced(SECOND));
    take(&mut node.core, image);
    node.run(11 * REPAIR_PATIENCE_MS - STORE_RETRY_MS);
    node.assert_waits(5);
    node.run(11 * REPAIR_PATIENCE_MS);
    assert!(node.partition().is_retired());
}

#[test]
fn a_waiting_replica_retires_only_once_the_search_for_a_patch_has_failed() {
    let mut node = Node::start(1, 0, WIDE);
    node.core.io.seeking = Some(at(10, 0));
    take(&mut node.core, trio());
    node.run(0);
    node.run(4 * REPAIR_PATIENCE_MS);
    node.assert_waits(5);
    node.core.io.seeking = None;
    node.run(4 * REPAIR_PATIENCE_MS + STORE_RETRY_MS);
    assert!(node.partition().is_retired());
}

#[test]
fn a_replica_gives_up_on_brokers_that_stay_away() {
    let mut node = back_first();
    node.run(REPAIR_PATIENCE_MS_MAX - STORE_RETRY_MS);
    node.assert_waits(5);
    node.run(REPAIR_PATIENCE_MS_MAX);
    assert!(node.partition().is_retired());
}

#[test]
fn a_replica_that_waits_for_a_broker_notices_that_its_disk_has_recovered() {
    let mut node = back_first();
    node.flip(0, WIDE);
    node.run(REPAIR_PATIENCE_MS);
    assert!(matches!(node.role(), RoleName::Leader(_)));
    node.assert_knows(5);
}

#[test]
fn a_follower_whose_truncation_uncovers_damage_follows_again_once_that_is_mended() {
    for lends in [false, true] {
        let mut node = Node::start(2, 0, &[]);
        node.core.io.lent = lends.then(VecDeque::new);
        // The truncation cannot be undone in memory.
        let producers = node.core.recovered.get_mut(&at(10, 0)).and_then(|opened| opened.producers.as_mut());
        let transactions = producers.expect("a sound disk").transactions_mut();
        transactions.appended(TransactionStep::Records { producer: 9, epoch: 0 }, 4, 5);
        transactions.committed(5);
        take(&mut node.core, trio());
        node.flip(0, WIDE);
        let FollowerLog { subscription, leader_epoch, .. } = node.core.io.subscriptions.pop().expect("it follows");
        let answer = ToFollower::Diverged { leader_epoch, epoch: Some(LeaderEpoch(1)), end: 4 };
        node.core.step(at(10, 0), Input::Answered { subscription, answer }, NOW);
        node.run(0);
        node.assert_waits(4);
        node.core.io.subscriptions.clear();
        node.mend(0, batch(0));
        node.run(STORE_RETRY_MS);
        assert_eq!(node.core.io.subscriptions.pop().map(|log| log.log_end), Some(4));
        node.assert_knows(4);
    }
}

#[test]
fn a_rewind_ends_once_damage_is_mended_whether_the_start_has_met_that_or_not() {
    for is_met in [false, true] {
        let (mut node, mut image) = (Node::start(1, 0, if is_met { WIDE } else { &[] }), unrewound_mirror());
        node.flip(0, if is_met { &[] } else { WIDE });
        let partitions = vec![RewoundPartition { partition: 0, rewind: Rewind { number: 1, to: RewindTo::End(4) } }];
        image.fold(&Fact::PartitionsRewound(PartitionsRewound { topic: at(10, 0).topic, partitions }));
        take(&mut node.core, image);
        node.run(0);
        node.assert_waits(if is_met { 5 } else { 4 });
        node.mend(0, batch(0));
        node.run(STORE_RETRY_MS);
        assert!(matches!(node.role(), RoleName::Leader(_)));
        assert_eq!(node.partition().replica().log_end(), 4);
        node.assert_knows(4);
    }
}
