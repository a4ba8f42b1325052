//! What cuts say about partitions, groups and topics.

use archive::Moment;
use archive::testing::block_on;
use protocol::ids::BrokerId;
use protocol::metadata::names::coordinator_index;
use protocol::metadata::record::{ConfigResource, Fact, TopicDeleted, TopicPurged};
use protocol::rpc::pb::archive::v1::Catalog;
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use protocol::rpc::pb::cuts::v1::{CommittedOffset, Coordinated, Cut, GroupOffsets};
use protocol::rpc::pb::links::v1::{DescribeLinksResponse, LinkDescription, PartitionStatus, TopicStatus};
use std::collections::{BTreeMap, BTreeSet};

use super::world::{INTERVAL_MS, Running, SMALL, World, at};
use crate::ends::{Entries, take_ends};
use crate::{Job, catalog, offsets};

fn sealing(world: &mut World) -> Running {
    world.configure(ConfigResource::Cluster, "backup.seal.bytes", "1024");
    world.appoint()
}

#[test]
fn every_cut_restores_its_own_records_through_seals_retention_and_new_archivists() {
    let mut world = World::new(2, SMALL);
    let mut running = sealing(&mut world);
    let mut expected = BTreeMap::new();
    for step in 1..=24 {
        world.produce(0, step % 5 * 9);
        world.produce(1, 2);
        if step % 7 == 0 {
            world.log(0).start = world.copy(0).stored.unwrap().offset - 5;
        }
        if step % 10 == 0 {
            // Records that are deleted before they are anchored could not be compared.
            world.anchor_all(&mut running);
            world.elect(0, false);
            running = world.appoint();
        } else {
            world.round(&mut running);
        }
        expected.insert(world.newest_cut(), world.records());
    }
    for (cut, records) in expected {
        assert!(world.restored(Moment::Cut(cut)) == records, "cut {cut}");
    }
    let copies = [world.copy(0), world.copy(1)];
    assert!(copies.iter().all(|copy| copy.generation == 1 && copy.index.is_some()), "{copies:?}");
    assert!(copies[0].first > 0, "stretches below the log start are let go");
    world.assert_backed_up();
}

#[test]
fn a_seal_of_one_leadership_is_not_adopted_in_the_next() {
    let mut world = World::new(1, SMALL);
    world.produce(0, 40);
    let mut running = sealing(&mut world);
    world.elect(0, false);
    world.round(&mut running);
    assert!(world.copy(0).index.is_none());
    world.round(&mut running);
    assert_eq!(world.copy(0).sealed.unwrap().offset, 40);
}

#[test]
fn a_late_seal_of_a_purged_topic_is_not_adopted_by_a_new_one_with_its_id() {
    let mut world = World::new(1, SMALL);
    let mut running = sealing(&mut world);
    world.produce(0, 40);
    let is_seal =
        |job: &Job| matches!(job, Job::AskBroker { request, .. } if matches!(request.request, Some(Request::Seal(_))));
    world.run_until(&mut running, 2 * INTERVAL_MS, is_seal);
    let late = world.carry_out(running.jobs.pop_front().unwrap());
    world.fold(Fact::TopicDeleted(TopicDeleted { topic: at(0).topic, at_ms: 1 }));
    world.fold(Fact::TopicPurged(TopicPurged { topic: at(0).topic }));
    world.round(&mut running);
    world.create_topic(1, world.now.wall + 1);
    world.produce(0, 3);
    world.round(&mut running);
    running.jobs.extend(running.archivist.done(late, world.now));
    world.run(&mut running, 2 * INTERVAL_MS);
    assert_eq!(world.copy(0).index, None);
    world.assert_backed_up();
}

#[test]
fn a_tail_is_sealed_although_some_transaction_is_always_open() {
    let mut world = World::new(1, SMALL);
    world.produce(0, 40);
    world.log(0).open_from = Some(10);
    let mut running = sealing(&mut world);
    for _ in 0..10 {
        world.produce(0, 20);
        world.log(0).open_from = Some(world.log(0).end() - 30);
        world.round(&mut running);
    }
    let copy = world.copy(0);
    assert_eq!((copy.sealed.unwrap().offset, copy.tail_since), (40, 2));
    world.assert_backed_up();
}

#[test]
fn an_upload_that_is_late_holds_up_expiry_and_completes_its_cut_afterwards() {
    let mut world = World::new(1, SMALL);
    let mut running = world.appoint();
    world.produce(0, 5);
    let records = world.records();
    let is_upload = |job: &Job| matches!(job, Job::AskBroker { request, .. } if matches!(request.request, Some(Request::Upload(_))));
    world.run_until(&mut running, INTERVAL_MS, is_upload);
    let late = running.jobs.pop_front().unwrap();
    world.produce(0, 5);
    world.run(&mut running, 2 * INTERVAL_MS);
    let described = running.archivist.describe(false, world.now);
    assert_eq!((described.complete.unwrap().number, described.rpo_ms, described.lag_records), (1, Some(15_000), 10));
    assert_eq!(block_on(world.archive.read_cut(3)).unwrap().cut.oldest_round, 2);
    assert!(world.keeps.iter().all(|(_, stored)| *stored == 0));

    running.jobs.push_back(late);
    world.run(&mut running, 0);
    assert!(world.restored(Moment::Cut(2)) == records);
    world.assert_backed_up();
}

#[test]
fn records_that_a_former_leader_has_deleted_stay_deleted_and_nothing_is_uploaded_anew() {
    let mut world = World::new(1, SMALL);
    world.produce(0, 30);
    world.log(0).start = 20;
    let mut running = world.appoint();
    let records = world.records();
    world.elect(0, false);
    world.log(0).start = 10;
    world.round(&mut running);
    assert!(world.restored(Moment::Cut(2)) == records);
    assert_eq!(world.copy(0).generation, 1);
}

#[test]
fn a_log_that_has_overtaken_its_copy_is_complete_again_from_its_new_start() {
    let mut world = World::new(1, SMALL);
    world.produce(0, 10);
    let mut running = world.appoint();
    world.produce(0, 30);
    world.log(0).start = 25;
    world.round(&mut running);
    assert_eq!((world.copy(0).generation, world.copy(0).first), (2, 25));
    world.assert_backed_up();
}

#[test]
fn compaction_is_kept_out_of_a_stretch_while_it_is_sealed() {
    let mut world = World::new(1, SMALL);
    world.configure(ConfigResource::Topic(at(0).topic), "cleanup.policy", "compact");
    world.produce(0, 40);
    let mut running = sealing(&mut world);
    world.round(&mut running);
    assert_eq!(world.keeps, [0, 0, 40, 40].map(|stored| (at(0), stored)), "both replicas are told");
}

#[test]
fn a_deleted_topic_keeps_its_rows_and_names_its_last_cut() {
    let mut world = World::new(1, SMALL);
    world.configure(ConfigResource::Cluster, "retention.ms", "60000");
    world.produce(0, 3);
    let mut running = world.appoint();
    world.round(&mut running);
    world.fold(Fact::TopicDeleted(TopicDeleted { topic: at(0).topic, at_ms: 1 }));
    world.run(&mut running, 2 * INTERVAL_MS);
    let state = block_on(world.archive.load(4)).unwrap();
    let topic = state.topic(at(0).topic).unwrap();
    assert_eq!((topic.last_live_cut, topic.inherited[0].value.as_str(), state.rows().len()), (Some(2), "60000", 1));
    assert!(world.restored(Moment::Latest) == world.records());
    assert_eq!(catalog(&world.image, &Catalog::default(), 0).topics[0].last_live_cut, Some(0));
}

#[test]
fn a_mirror_ends_at_its_links_cut_and_is_inexact_without_one() {
    let mut world = World::new(1, SMALL);
    world.produce(0, 9);
    let (cut, mirrors) =
        (Cut { topics: world.ends(BrokerId(1)).topics, ..Cut::default() }, BTreeSet::from([at(0).topic]));
    let links = |cut: Option<u64>| {
        let partitions = vec![PartitionStatus { cut, cut_epoch: Some(0), ..Default::default() }];
        let topic_status = vec![TopicStatus { name: "orders".to_owned(), partitions, ..Default::default() }];
        DescribeLinksResponse { links: vec![LinkDescription { topic_status, ..Default::default() }] }
    };
    let mut entries = Entries::new();
    let mut take = |links: Option<DescribeLinksResponse>, after: &BTreeSet<_>| {
        let inexact = take_ends(&mut entries, &world.image, &cut, (&mirrors, after), links.as_ref());
        (entries[&at(0)].end.offset, inexact.is_some())
    };
    assert_eq!(take(Some(links(Some(6))), &mirrors), (6, false));
    assert_eq!(take(None, &mirrors), (6, true));
    assert_eq!(take(Some(links(Some(7))), &BTreeSet::new()), (7, true));
    assert_eq!(take(Some(links(None)), &mirrors), (9, true));
    let mut resyncing = links(Some(6));
    resyncing.links[0].link.get_or_insert_default().state = "resyncing".to_owned();
    assert_eq!(take(Some(resyncing), &mirrors), (9, true));
}

#[test]
fn a_group_is_dropped_only_if_its_coordinator_has_reported_without_it() {
    let group = |name: &str, offset: i64| GroupOffsets {
        group: name.to_owned(),
        offsets: vec![CommittedOffset { offset, ..Default::default() }],
        ..Default::default()
    };
    assert_eq!(["a", "b", "c", "e", "g"].map(|name| coordinator_index(name, 2)), [1, 0, 1, 1, 1]);
    let before: BTreeMap<_, _> = ["a", "b", "c", "e", "g"].map(|name| (name.to_owned(), group(name, 1))).into();
    let unchanged = GroupOffsets { group: "c".to_owned(), is_unchanged: true, ..Default::default() };
    let mut taken = Cut {
        groups: vec![unchanged, group("e", 2), group("g", 1)],
        group_coordinators: vec![Coordinated { partition: 1, ..Default::default() }],
        offset_partitions: 2,
        ..Cut::default()
    };
    let changes = offsets::changes(&before, &mut taken, &mut BTreeMap::new());
    assert_eq!(changes, [GroupOffsets { group: "a".to_owned(), ..Default::default() }, group("e", 2)]);
    assert_eq!(offsets::all(&before, changes), [group("b", 1), group("c", 1), group("e", 2), group("g", 1)]);
}
