//! Creating, altering and deleting links, the rounds of a mirror, and what both ends report.

use bytes::Bytes;
use prost::Message;
use protocol::error::ErrorCode;
use protocol::ids::{BatchNo, LeaderEpoch, LinkId, TopicPartition};
use protocol::metadata::backup::{Restore, Tenure};
use protocol::metadata::links::LinkState::{Mirroring, Owning};
use protocol::metadata::links::{Link, Rewind, RewindTo, Terms};
use protocol::metadata::record::{ConfigResource, Fact, PartitionChange, PartitionsChanged, TopicLinked};
use protocol::metadata::record::{RestoreEnded, RestoredLog, TopicRestoring};
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::admin::v1::LinkRecord;
use protocol::rpc::pb::cuts::v1::Cut;
use protocol::rpc::pb::link::v1::SyncRequest;
use protocol::rpc::pb::links::v1::coordinator_request::Request;
use protocol::rpc::pb::links::v1::{AlterLinkRequest, DeleteLinkRequest, PatternList, PeerSync, SwitchKind};
use protocol::rpc::pb::links::v1::{DescribeLinksRequest, coordinator_response::Response};
use protocol::rpc::pb::links::v1::{SwitchLinkRequest, SwitchReport};

use super::recovery::recover;
use super::reports::overtake;
use super::site::Entry;
use super::switching::with_every_crash;
use super::world::{World, orders, terms};
use crate::catalog::testing::{Cluster, id, patterns};
use crate::effects::Record;
use crate::inspect;
use crate::limits::{LOSS_SHOWN_MS, RECOPY_PAUSE_MS};
use crate::state_topics::offsets_in_other_links;
use crate::store::{Kind, key};
use crate::stored::Memo;

fn delete(world: &mut World, site: usize, force: bool) -> Result<(), ErrorCode> {
    world
        .ask(site, Request::Delete(DeleteLinkRequest { name: "dr".to_owned(), force }))
        .map(drop)
        .map_err(|error| error.code)
}

fn pause(is_paused: bool) -> AlterLinkRequest {
    AlterLinkRequest { is_paused: Some(is_paused), ..Default::default() }
}

fn has(world: &mut World, site: usize, kind: &str) -> bool {
    world.problems(site).iter().any(|problem| problem == kind)
}

/// The Sync that the mirror would send, with another record.
fn sync(world: &World, link: LinkRecord, is_new: bool) -> Request {
    let from = Some(inspect::identity(&world.sites[1].cluster.image));
    let request = Some(SyncRequest { from, link: Some(link), is_new, ..SyncRequest::default() });
    Request::Sync(PeerSync { request, ..PeerSync::default() })
}

#[test]
fn a_healthy_link_has_an_rpo_below_two_seconds_and_no_problem() {
    for max_lag_ms in [None, Some(4_000)] {
        let mut world = World::linked(&Terms { max_lag_ms, ..terms() });
        for _ in 0..100 {
            world.run(130);
            for site in 0..2 {
                let described = world.describe(site);
                assert!(described.rpo_ms.unwrap() < 1_500 && described.lag_records.is_some(), "{described:?}");
            }
            world.assert_healthy();
        }
        let longest = world.committed.windows(2).map(|pair| pair[1].2 - pair[0].2).max();
        assert!(longest.unwrap() < 100, "creating the link has refused no write");
        assert!(world.sites[1].offset().is_some_and(|offset| offset as u64 <= world.sites[1].log(orders(0)).end()));
    }
}

#[test]
fn an_owner_counts_the_latest_writes_in_the_lag_of_a_paused_link() {
    let mut world = World::linked(&terms());
    world.is_producing = false;
    world.run(4_000);
    world.alter(0, AlterLinkRequest { is_paused: Some(true), ..Default::default() }).unwrap();
    world.run(4_000);
    world.is_producing = true;
    world.produce();
    world.is_producing = false;
    assert_eq!(world.describe(0).lag_records, None, "the last survey has found none");
    let named = Request::Describe(DescribeLinksRequest { name: "dr".to_owned(), ..Default::default() });
    let Ok(Response::Describe(described)) = world.ask(0, named) else { panic!("it is described") };
    assert_eq!(described.links[0].lag_records, Some(4));
}

#[test]
fn without_links_there_is_no_deadline_and_a_refusal_leaves_nothing_behind() {
    let mut world = World::new();
    world.sites[0].refuses_links = true;
    assert_eq!(world.create(&terms()).unwrap_err().code, ErrorCode::LinkClash);
    world.run(100);
    assert_eq!(world.states(), [None, None]);
    assert!(world.sites.iter().all(|site| site.coordinator.next_deadline().is_none()));
    assert!(world.sites[1].cluster.image.topics.by_name("shop.orders").is_none());
}

#[test]
fn a_creation_that_a_crash_interrupts_leaves_both_ends_or_none() {
    for (site, effect) in (0..2).flat_map(|site| (0..12).map(move |effect| (site, effect))) {
        let mut world = World::new();
        world.crash = Some((site, effect));
        let is_confirmed = world.create(&terms()).is_ok();
        world.run(5_000);
        let states = world.states();
        assert!(states == [Some(Owning), Some(Mirroring)] || (states == [None, None] && !is_confirmed), "{states:?}");
    }
}

#[test]
fn a_link_that_is_deleted_at_the_source_is_not_created_again_and_its_copy_stays_read_only() {
    let mut world = World::linked(&terms());
    let record = LinkRecord::from(world.sites[1].link().unwrap());
    assert_eq!(delete(&mut world, 0, false), Ok(()));
    (0..2).for_each(|site| world.restart(site));
    let late = sync(&world, record, true);
    world.ask(0, late).unwrap();
    world.run(3_000);
    assert!(world.states() == [None, Some(Mirroring)] && has(&mut world, 1, "link-refused"));
}

#[test]
fn a_mirror_is_deleted_only_by_force_and_takes_the_other_end_with_it() {
    let mut world = World::linked(&terms());
    assert_eq!(delete(&mut world, 1, false), Err(ErrorCode::WrongLinkState));
    world.is_disconnected = true;
    assert_eq!(delete(&mut world, 0, false), Err(ErrorCode::PeerUnreachable));
    world.is_disconnected = false;
    assert_eq!(delete(&mut world, 1, true), Ok(()));
    assert_eq!(world.states(), [None, None]);
    assert_eq!(world.sites[1].coordinator.snapshot(None, usize::MAX).len(), 1, "only its id is remembered");
}

#[test]
fn only_the_mirror_adds_users_to_a_link() {
    let mut world = World::linked(&terms());
    let users = Some(PatternList { patterns: vec!["shop*".to_owned()] });
    let add = || AlterLinkRequest { users: users.clone(), ..Default::default() };
    assert_eq!(world.alter(0, add()).unwrap_err().code, ErrorCode::WrongLinkState);

    let mut theirs = world.sites[0].link().unwrap().clone();
    (theirs.step, theirs.terms.revision, theirs.terms.users) = (theirs.step + 1, 9, patterns(&["*"]));
    world.sites[0].cluster.apply(Fact::LinkSet(theirs));
    world.run(3_000);
    assert!(world.sites[1].link().unwrap().terms.users.0.is_empty() && has(&mut world, 1, "link-change-refused"));
    assert_eq!(world.switch(1, SwitchKind::Switchover).unwrap_err().code, ErrorCode::WrongLinkState);

    world.alter(1, add()).unwrap();
    world.run(3_000);
    assert!(world.sites.iter().all(|site| site.link().unwrap().terms.users == patterns(&["shop*"])));
    world.assert_healthy();
}

#[test]
fn a_sync_for_another_cluster_or_with_a_bad_record_changes_nothing() {
    let mut world = World::linked(&terms());
    let record = LinkRecord { turn: 9, state: "owning".to_owned(), ..world.sites[1].link().unwrap().into() };
    let cases = [
        (LinkRecord { peer_cluster: "another".to_owned(), ..record.clone() }, ErrorCode::WrongCluster),
        (LinkRecord { turn: u64::MAX, ..record }, ErrorCode::InvalidRequest),
    ];
    for (record, code) in cases {
        let request = sync(&world, record, false);
        assert_eq!(world.ask(0, request).unwrap_err().code, code);
    }
    world.run(1_000);
    assert!(world.takes_writes(0));
}

#[test]
fn a_confirmation_of_any_age_leaves_the_owner_working() {
    let mut world = World::linked(&terms());
    let request = Some(SyncRequest {
        from: Some(inspect::identity(&world.sites[1].cluster.image)),
        link: Some(world.sites[1].link().unwrap().into()),
        confirmed: Some(Cut { id: 7, ..Cut::default() }),
        rpo_ms: Some(u64::MAX),
        ..SyncRequest::default()
    });
    world.ask(0, Request::Sync(PeerSync { request, ..PeerSync::default() })).unwrap();
    world.run(3_000);
    world.assert_healthy();
}

#[test]
fn terms_follow_from_either_side_and_on_a_tie_the_owner_wins() {
    let mut world = World::linked(&Terms { max_lag_ms: Some(30_000), ..terms() });
    let throttle = |throttle| AlterLinkRequest { throttle: Some(throttle), ..Default::default() };
    let throttles = |world: &World| [0, 1].map(|site| world.sites[site].link().unwrap().terms.throttle);
    for site in 0..2 {
        world.alter(site, throttle(1 + site as u64)).unwrap();
        world.run(1_500);
        assert_eq!(throttles(&world), [Some(1 + site as u64); 2]);
    }
    world.is_disconnected = true;
    world.alter(1, throttle(10)).unwrap();
    let lifted = world.alter(0, AlterLinkRequest { max_lag_ms: Some(0), ..throttle(20) }).unwrap();
    assert!(lifted.warnings[0].contains("voids the fence"));
    world.is_disconnected = false;
    world.run(12_000);
    assert_eq!(throttles(&world), [Some(20); 2]);
    assert_eq!(
        world.alter(1, AlterLinkRequest { max_lag_ms: Some(1), ..Default::default() }).unwrap_err().field,
        "max_lag_ms"
    );
}

#[test]
fn an_owner_whose_cuts_hang_is_not_called_unreachable() {
    for replaces_call in [false, true] {
        let mut world = World::linked(&terms());
        world.cuts_hang = true;
        world.run(3_500);
        if replaces_call {
            world.alter(1, AlterLinkRequest { throttle: Some(1 << 20), ..Default::default() }).unwrap();
        }
        for _ in 0..1_000 {
            world.run(10);
            assert!(!has(&mut world, 1, "link-unreachable"), "at {}", world.now);
        }
        assert!(has(&mut world, 1, "link-rpo"));
    }
}

#[test]
fn a_link_that_does_not_copy_says_so_within_seconds() {
    let mut world = World::linked(&Terms { max_lag_ms: Some(20_000), ..terms() });
    world.is_disconnected = true;
    world.run(6_500);
    assert!((0..2).all(|site| has(&mut world, site, "link-unreachable")));
    world.run(5_500);
    assert!((0..2).all(|site| has(&mut world, site, "link-throttling") && has(&mut world, site, "link-rpo")));
    world.run(9_000);
    assert!(!world.takes_writes(0) && (0..2).all(|site| has(&mut world, site, "link-bound-reached")));
    world.is_disconnected = false;
    world.run(12_000);
    world.assert_healthy();
    world.sites[0].offline.insert(orders(1));
    world.run(7_000);
    assert!((0..2).all(|site| has(&mut world, site, "link-no-cut")));
}

#[test]
fn a_diverged_partition_stops_until_a_resync() {
    let mut world = World::linked(&terms());
    world.is_producing = false;
    world.run(1_500);
    world.sites[0].logs.get_mut(&orders(0)).unwrap().entries.truncate(10);
    let lost = world.sites[1].log(orders(0)).end() - 10;
    world.run(20_000);
    assert!(has(&mut world, 1, "link-diverged") && world.sites[1].set_aside == 0);
    assert!(world.switch(1, SwitchKind::Switchover).unwrap_err().message.contains("diverged"));
    world.switch(1, SwitchKind::Resync).unwrap();
    world.run(8_000);
    assert_eq!((&world.sites[1].logs, world.sites[1].set_aside), (&world.sites[0].logs, lost));
    world.assert_healthy();
}

#[test]
fn an_overtaken_log_is_reported_although_retention_has_emptied_it() {
    let mut world = World::new();
    world.run(1_000);
    world.create(&terms()).unwrap();
    world.run(6_000);
    world.alter(1, pause(true)).unwrap();
    world.run(2_000);
    for site in [0, 1] {
        world.sites[site].logs.get_mut(&orders(0)).unwrap().trim(u64::MAX);
    }
    world.alter(1, pause(false)).unwrap();
    world.run(6_000);
    assert!(has(&mut world, 1, "link-overtaken"));
}

fn names_skipped(world: &mut World, from: u64) -> bool {
    let last = world.sites[0].log(orders(0)).start - 1;
    let offsets = format!("has deleted the records of shop.orders/0 from offset {from} to {last}");
    world.describe(1).problems.iter().any(|it| it.kind == "link-overtaken" && it.message.contains(&offsets))
}

#[test]
fn a_log_in_the_cut_is_reported_if_it_is_overtaken_before_its_first_record() {
    for trimmed_ms in [0, 1_000] {
        let mut world = World::new();
        world.run(trimmed_ms);
        world.is_producing = false;
        world.sites[0].logs.entry(orders(0)).or_default().trim(u64::MAX);
        let from = world.sites[0].log(orders(0)).start;
        world.create(&terms()).unwrap();
        world.run(6_000);
        assert!(!has(&mut world, 1, "link-overtaken"));
        world.stalled.insert(orders(0));
        world.is_producing = true;
        world.run(1_000);
        world.sites[0].logs.get_mut(&orders(0)).unwrap().trim(u64::MAX);
        world.restart(1);
        world.run(6_000);
        assert!(names_skipped(&mut world, from), "{trimmed_ms}");
    }
}

#[test]
fn a_first_copy_names_all_that_the_source_has_deleted_since_it_was_linked() {
    for (first, refuses_rewinds) in [(0, false), (10, false), (10, true)] {
        let mut world = World::new();
        world.run(1_000);
        world.sites[0].logs.get_mut(&orders(0)).unwrap().trim(first);
        world.stalled.insert(orders(0));
        world.sites[1].refuses_rewinds = refuses_rewinds;
        world.create(&terms()).unwrap();
        world.run(6_000);
        assert!(!has(&mut world, 1, "link-overtaken"));
        world.sites[1].refuses_rewinds = false;
        for _ in 0..2 {
            world.sites[0].logs.get_mut(&orders(0)).unwrap().trim(u64::MAX);
            world.restart(1);
            world.run(6_000);
            assert!(names_skipped(&mut world, first), "{first}, {refuses_rewinds}");
        }
    }
}

#[test]
fn a_report_about_an_empty_log_does_not_delay_a_new_copy_and_outlasts_it() {
    let mut world = stalled_first_copy();
    world.run(3_000);
    world.sites[0].logs.get_mut(&orders(1)).unwrap().trim(5);
    world.run_until(30_000, |world| rewinds(world) > 0);
    assert!(world.describe(1).problems.iter().any(|it| it.message.contains("from offset 0 to 4")));
}

#[test]
fn skipped_offsets_outlast_later_warnings_about_deleted_keys_and_the_copy_that_ends_them() {
    // How often the report warns, announces a new copy, and names the offsets.
    let said = |world: &mut World| {
        let report = world.describe(1).problems.into_iter().find(|it| it.kind == "link-overtaken").unwrap();
        ["keys that were deleted", "is copied anew", "from offset 0 to 4"].map(|it| report.message.matches(it).count())
    };
    let mut world = stalled_first_copy();
    world.run(3_000);
    world.sites[0].logs.get_mut(&orders(1)).unwrap().trim(5);
    world.run_until(30_000, |world| rewinds(world) > 0);
    world.run(25_000);
    assert_eq!(said(&mut world), [1, 1, 1]);
    for _ in 0..2 {
        world.wall_origin += RECOPY_PAUSE_MS as i64;
        world.restart(1);
        world.run(6_000);
        assert_eq!(said(&mut world), [1, 0, 1]);
    }
    world.stalled.clear();
    world.run(30_000);
    world.wall_origin += RECOPY_PAUSE_MS as i64;
    world.run(3_000);
    world.stalled.insert(orders(1));
    world.run_until(60_000, |world| rewinds(world) > 1);
    assert_eq!(said(&mut world), [0, 1, 1]);
}

#[test]
fn a_new_copy_that_begins_beyond_the_log_names_the_skipped_offsets() {
    let mut world = stalled_first_copy();
    world.run(3_000);
    world.stalled.insert(orders(0));
    world.notices_overtaking = false;
    world.run(1_000);
    let from = world.sites[1].log(orders(0)).end();
    world.sites[0].logs.get_mut(&orders(0)).unwrap().trim(u64::MAX);
    world.run_until(30_000, |world| rewinds(world) > 0);
    assert!(names_skipped(&mut world, from));
}

#[test]
fn skipped_offsets_are_an_upper_bound_only_if_the_source_may_have_hidden_the_topic() {
    for (is_kafka, is_seen_empty, at_most) in [(true, false, "at most "), (true, true, ""), (false, false, "")] {
        let mut world = World::new();
        world.is_kafka = is_kafka;
        world.run(1_000);
        // Cuts tell new topics by the time of the newest one, and the first topics of these tests have none.
        world.sites[0].cluster.create(id(3), "other");
        world.create(&terms()).unwrap();
        world.run(6_000);
        let cluster = &mut world.sites[0].cluster;
        cluster.create(id(2), "shop.new");
        if !is_kafka {
            cluster.apply(Fact::TopicLinked(TopicLinked { topic: id(2), link: Some(cluster.link().id) }));
        }
        if is_seen_empty {
            world.run(6_000);
        }
        world.sites[0].logs.entry(TopicPartition { topic: id(2), partition: 0 }).or_default().start = 10;
        world.run(6_000);
        let offsets = format!("has deleted {at_most}the records of shop.new/0 from offset 0 to 9");
        let problems = world.describe(1).problems;
        assert!(problems.iter().any(|it| it.message.contains(&offsets)), "{is_kafka}, {is_seen_empty}: {problems:?}");
    }
}

/// Lets the mirror create its topics after a change of coordinator, and expects it to report these offsets.
#[track_caller]
fn assert_reported_once_created(mut world: World, offsets: &str) {
    world.restart(1);
    world.run(3_000);
    world.sites[1].refuses_topics = false;
    world.run(20_000);
    let (problems, words) = (world.describe(1).problems, format!("has deleted the records of {offsets} before"));
    assert!(problems.iter().any(|it| it.kind == "link-overtaken" && it.message.contains(&words)), "{problems:?}");
}

#[test]
fn records_that_are_deleted_before_the_mirror_can_create_their_topic_are_reported() {
    let mut world = World::new();
    world.run(1_000);
    world.sites[0].logs.get_mut(&orders(0)).unwrap().trim(10);
    world.sites[1].refuses_topics = true;
    world.create(&terms()).unwrap();
    world.run(12_000);
    world.sites[0].logs.get_mut(&orders(0)).unwrap().trim(30);
    assert_reported_once_created(world, "shop.orders/0 from offset 10 to 29");
}

#[test]
fn a_new_topic_that_the_mirror_cannot_create_at_first_counts_from_offset_0() {
    let mut world = World::new();
    world.run(1_000);
    // Cuts tell new topics by the time of the newest one, and the first topics of these tests have none.
    world.sites[0].cluster.create(id(3), "other");
    world.create(&terms()).unwrap();
    world.run(6_000);
    world.sites[1].refuses_topics = true;
    let cluster = &mut world.sites[0].cluster;
    cluster.create(id(2), "shop.new");
    cluster.apply(Fact::TopicLinked(TopicLinked { topic: id(2), link: Some(cluster.link().id) }));
    world.sites[0].logs.entry(TopicPartition { topic: id(2), partition: 0 }).or_default().start = 10;
    world.run(12_000);
    assert_reported_once_created(world, "shop.new/0 from offset 0 to 9");
}

/// Whether this cluster says that a copy of `shop.orders` begins above offset 0, and where that of its first partition does.
fn stated_start(world: &mut World, site: usize) -> (bool, Option<u64>) {
    let topic = world.describe(site).topic_status.into_iter().find(|it| it.name == "shop.orders").unwrap();
    (topic.begins_above_zero, topic.partitions[0].copied_from)
}

#[test]
fn a_mirror_says_where_a_copy_begins_whose_first_records_it_has_never_seen() {
    for is_kafka in [false, true] {
        let mut world = World::new();
        world.is_kafka = is_kafka;
        world.run(1_000);
        world.sites[0].logs.get_mut(&orders(0)).unwrap().trim(10);
        world.create(&terms()).unwrap();
        for _ in 0..120 {
            world.run(50);
            let topics = world.describe(1).topic_status;
            let mut firsts = topics.iter().filter_map(|topic| topic.partitions.first());
            assert!(firsts.all(|first| first.copied_from != Some(0)), "{is_kafka}: {topics:?}");
        }
        assert_eq!(stated_start(&mut world, 1), (true, Some(10)), "{is_kafka}");
        assert!(!has(&mut world, 1, "link-overtaken"), "an old topic with retention is no cause for alarm");
        world.sites[1].logs.get_mut(&orders(0)).unwrap().trim(20);
        world.restart(1);
        world.run(6_000);
        assert_eq!(stated_start(&mut world, 1), (true, Some(10)), "{is_kafka}");
        // The image has only the last rewind.
        let to = RewindTo::End(world.sites[1].log(orders(0)).end());
        let number = world.sites[1].cluster.image.links.foreign_log(orders(0)).rewinds() + 1;
        world.sites[1].rewind(orders(0), Rewind { number, to });
        world.run(6_000);
        assert_eq!(stated_start(&mut world, 1), (true, Some(20)), "{is_kafka}");
    }
}

#[test]
fn a_copy_that_has_had_every_record_begins_at_0_unless_a_recovery_may_have_lost_a_rewind() {
    let mut world = World::linked(&terms());
    world.sites[1].logs.get_mut(&orders(0)).unwrap().trim(10);
    world.run(3_000);
    assert_eq!([0, 1].map(|site| stated_start(&mut world, site)), [(false, None), (false, Some(0))]);
    let survivor = world.sites[1].cluster.image.clone();
    recover(&mut world, 1, survivor);
    world.run(6_000);
    assert_eq!(stated_start(&mut world, 1), (true, Some(10)));
}

#[test]
fn a_recovery_that_loses_the_last_rewind_does_not_bring_back_the_start_of_the_one_before() {
    let mut world = World::linked(&terms());
    overtake(&mut world);
    let (survivor, earlier) = (world.sites[1].cluster.image.clone(), world.sites[1].log(orders(0)).start);
    overtake(&mut world);
    let start = world.sites[1].log(orders(0)).start;
    assert!(0 < earlier && earlier < start);
    recover(&mut world, 1, survivor);
    world.run(6_000);
    assert_eq!(stated_start(&mut world, 1), (true, Some(start)));
}

#[test]
fn an_overtaken_log_is_reported_unless_it_is_new() {
    let mut world = World::new();
    world.run(1_000);
    world.sites[0].logs.get_mut(&orders(0)).unwrap().trim(10);
    world.create(&terms()).unwrap();
    world.run(6_000);
    world.assert_healthy();
    world.alter(1, pause(true)).unwrap();
    world.run(2_000);
    assert!((0..2).all(|site| has(&mut world, site, "link-paused")));
    world.sites[0].logs.get_mut(&orders(0)).unwrap().trim(u64::MAX);
    world.alter(1, pause(false)).unwrap();
    world.run(3_000);
    world.restart(1);
    world.run(6_000);
    assert_eq!(world.problems(1), ["link-overtaken"]);
    assert_eq!(world.sites[1].log(orders(0)).start, world.sites[0].log(orders(0)).start);
    world.switch(1, SwitchKind::Failover).unwrap();
    world.run_until(500, |world| world.takes_writes(1));
    assert!(has(&mut world, 1, "link-overtaken"), "a switch does not hide the loss");
}

#[test]
fn records_that_the_source_has_deleted_go_after_the_grace_time_also_across_a_restart() {
    let mut world = World::linked(&terms());
    world.sites[1].cluster.set(ConfigResource::Cluster, "delete.grace.ms", "10000");
    world.sites[0].logs.get_mut(&orders(0)).unwrap().trim(10);
    world.run(8_000);
    assert_eq!((world.sites[1].log(orders(0)).start, world.describe(1).delayed.len()), (0, 1));
    world.restart(1);
    world.run(9_000);
    assert_eq!((world.sites[1].log(orders(0)).start, world.describe(1).delayed.len()), (10, 0));
}

#[test]
fn a_source_that_is_short_of_room_stops_holding_back_and_compacted_topics_are_copied_anew() {
    let mut world = World::new();
    world.sites[0].cluster.set(ConfigResource::Topic(id(1)), "cleanup.policy", "compact");
    world.sites[0].cluster.set(ConfigResource::Topic(id(1)), "delete.retention.ms", "16000");
    world.create(&terms()).unwrap();
    world.run(3_000);
    for is_short_of_room in [false, true] {
        (world.is_disconnected, world.sites[0].is_short_of_room) = (true, is_short_of_room);
        world.run(20_000);
        (world.is_disconnected, world.sites[0].is_short_of_room) = (false, false);
        world.run(13_000);
        assert_eq!(has(&mut world, 0, "link-not-holding-back"), is_short_of_room);
        assert_eq!(
            (has(&mut world, 1, "link-overtaken"), world.sites[1].set_aside > 0),
            (is_short_of_room, is_short_of_room)
        );
    }
    world.is_producing = false;
    world.run(55_000);
    assert_eq!((world.problems(0), &world.sites[1].logs), (Vec::new(), &world.sites[0].logs));
}

/// A link from Kafka, which keeps tombstones for 16 s. One partition is not copied.
fn stalled_first_copy() -> World {
    let mut world = World::new();
    world.is_kafka = true;
    world.sites[0].cluster.set(ConfigResource::Topic(id(1)), "cleanup.policy", "compact");
    world.sites[0].cluster.set(ConfigResource::Topic(id(1)), "delete.retention.ms", "16000");
    world.stalled.insert(orders(1));
    world.create(&terms()).unwrap();
    world
}

fn rewinds(world: &World) -> u32 {
    world.sites[1].cluster.image.links.foreign_log(orders(0)).rewinds()
}

#[test]
fn a_first_copy_that_takes_longer_than_tombstones_are_kept_is_made_anew_whoever_coordinates() {
    for (stalls_ms, is_too_long) in [(5_000, false), (10_000, true)] {
        let mut world = stalled_first_copy();
        world.run(stalls_ms);
        world.restart(1);
        world.run(stalls_ms);
        world.stalled.clear();
        world.run(30_000);
        assert_eq!((has(&mut world, 1, "link-overtaken"), rewinds(&world)), (is_too_long, is_too_long.into()));
    }
}

#[test]
fn a_second_copy_that_takes_too_long_is_reported_and_never_begun_again() {
    let mut world = stalled_first_copy();
    let warns = |world: &mut World| {
        world.describe(1).problems.iter().any(|problem| problem.message.contains("may have keys that were deleted"))
    };
    world.run(25_000);
    world.restart(1);
    world.is_producing = false;
    world.run(2_000);
    assert_eq!((warns(&mut world), rewinds(&world)), (false, 1));
    world.run(15_000);
    assert_eq!((warns(&mut world), rewinds(&world)), (true, 1));
    world.run(RECOPY_PAUSE_MS + 5_000);
    assert_eq!((warns(&mut world), rewinds(&world)), (true, 1));
}

/// Leaves the mirror's warnings as a coordinator of release 0.3 writes them, and moves the coordinator.
fn keep_only_the_words_of_warnings(world: &mut World) {
    let memo_key = key(Kind::Memo, world.sites[1].link().unwrap().id, &[]);
    let mut memos = world.sites[1].records.iter_mut().filter(|record| record.key == memo_key);
    let value = memos.next_back().unwrap().value.as_mut().unwrap();
    let mut memo = Memo::decode(&value[1..]).unwrap();
    memo.losses.iter_mut().for_each(|loss| loss.warns_of_deleted_keys = false);
    *value = [&value[..1], &memo.encode_to_vec()[..]].concat().into();
    world.restart(1);
}

#[test]
fn a_warning_of_deleted_keys_outlasts_a_coordinator_of_an_older_release_until_a_switch() {
    let mut world = stalled_first_copy();
    world.run(25_000);
    world.is_producing = false;
    world.run(20_000);
    world.stalled.clear();
    world.run(10_000);
    keep_only_the_words_of_warnings(&mut world);
    world.run(3_000);
    let warnings = world.switch(1, SwitchKind::Failover).unwrap().warnings;
    assert!(warnings.iter().any(|it| it.contains("shop.orders may have keys that were deleted")), "{warnings:?}");
    world.run_until(5_000, |world| world.takes_writes(1));
    keep_only_the_words_of_warnings(&mut world);
    world.run(1_000);
    let memo_key = key(Kind::Memo, world.sites[1].link().unwrap().id, &[]);
    let last = world.sites[1].records.iter().rfind(|record| record.key == memo_key).unwrap();
    assert!(!Memo::decode(&last.value.as_ref().unwrap()[1..]).unwrap().losses[0].warns_of_deleted_keys);
}

#[test]
fn a_new_topic_is_waited_for_and_one_that_an_operator_adds_joins_when_it_has_caught_up() {
    let mut world = World::linked(&terms());
    let add = |world: &mut World, number: u8, name: &str| {
        let at = TopicPartition { topic: id(number), partition: 0 };
        world.sites[0].cluster.create(at.topic, name);
        let entry = Entry { epoch: 0, transaction: 0, is_commit: false };
        world.sites[0].logs.entry(at).or_default().entries.push(entry);
        world.stalled.insert(at);
    };
    add(&mut world, 2, "stock");
    let topics = Some(PatternList { patterns: vec!["shop.*".to_owned(), "stock".to_owned()] });
    world.alter(1, AlterLinkRequest { topics, ..Default::default() }).unwrap();
    world.run(12_000);
    assert_eq!(world.problems(1), ["link-incomplete"]);
    assert!(world.switch(1, SwitchKind::Switchover).unwrap_err().message.contains("topic stock"));
    world.stalled.clear();
    world.run(5_000);
    world.assert_healthy();

    add(&mut world, 3, "shop.new");
    let link = world.sites[0].link().map(|link| link.id);
    world.sites[0].cluster.apply(Fact::TopicLinked(TopicLinked { topic: id(3), link }));
    world.run(12_000);
    assert_eq!(world.problems(1), ["link-rpo"]);
}

pub(super) fn plan_of_failover(world: &mut World) -> SwitchReport {
    let request = SwitchLinkRequest { kind: SwitchKind::Failover.into(), dry_run: true, ..Default::default() };
    world.switch_with(1, request).unwrap()
}

pub(super) fn failover_warns(world: &mut World, text: &str) -> bool {
    plan_of_failover(world).warnings.iter().any(|warning| warning.contains(text))
}

#[test]
fn nobody_states_an_rpo_while_the_cuts_leave_out_a_topic() {
    let (mut world, at) = (World::linked(&terms()), TopicPartition { topic: id(2), partition: 0 });
    let stated = |world: &mut World| {
        [world.describe(0).rpo_ms, world.describe(1).rpo_ms, plan_of_failover(world).rpo_ms].map(|rpo| rpo.is_some())
    };
    world.sites[0].cluster.create(at.topic, "stock");
    world.sites[0].logs.entry(at).or_default().entries.push(Entry { epoch: 0, transaction: 0, is_commit: false });
    world.stalled.insert(at);
    world.run(3_000);
    let topics = Some(PatternList { patterns: vec!["shop.*".to_owned(), "stock".to_owned()] });
    world.alter(1, AlterLinkRequest { topics, ..Default::default() }).unwrap();
    world.run(2_000);
    assert_eq!(stated(&mut world), [false; 3]);
    assert!(failover_warns(&mut world, "topic stock, which may lack records of any age; the other topics lose"));
    world.is_disconnected = true;
    world.restart(1);
    world.run(12_000);
    assert_eq!((stated(&mut world), has(&mut world, 1, "link-rpo")), ([false; 3], true));
    world.is_disconnected = false;
    world.stalled.clear();
    world.run(15_000);
    assert_eq!(stated(&mut world), [true; 3]);
}

#[test]
fn a_mirror_states_no_rpo_for_added_topics_that_the_owner_has_not_listed() {
    let list = |all: &[&str]| Some(PatternList { patterns: patterns(all).0 });
    for (added, request) in [
        ("stock.*", AlterLinkRequest { topics: list(&["shop.*", "stock.*"]), ..Default::default() }),
        ("shop.cards", AlterLinkRequest { excluded_topics: list(&[]), ..Default::default() }),
    ] {
        let mut world = World::linked(&Terms { excluded_topics: patterns(&["shop.cards"]), ..terms() });
        world.alter(1, request).unwrap();
        world.is_disconnected = true;
        for _ in 0..2 {
            assert_eq!((world.describe(1).rpo_ms, plan_of_failover(&mut world).rpo_ms), (None, None));
            assert!(failover_warns(&mut world, &format!("nor a bound holds for topic {added}, which")));
            assert!(!plan_of_failover(&mut world).is_atomic);
            world.restart(1);
            world.run(12_000);
        }
        world.is_disconnected = false;
        world.run(15_000);
        assert!(world.describe(1).rpo_ms.is_some());
    }
}

#[test]
fn a_mirror_states_no_rpo_for_added_groups_until_a_cut_has_their_offsets() {
    let mut world = World::linked(&terms());
    let groups = Some(PatternList { patterns: [terms().groups.0, vec!["billing".to_owned()]].concat() });
    world.alter(1, AlterLinkRequest { groups, ..Default::default() }).unwrap();
    world.is_disconnected = true;
    for _ in 0..2 {
        let plan = plan_of_failover(&mut world);
        assert_eq!((world.describe(1).rpo_ms, plan.rpo_ms, plan.is_atomic), (None, None, false));
        assert!(failover_warns(&mut world, "no RPO holds for group billing,"));
        world.restart(1);
        world.run(12_000);
    }
    world.is_disconnected = false;
    world.run(15_000);
    assert!(world.describe(1).rpo_ms.is_some() && plan_of_failover(&mut world).is_atomic);
}

#[test]
fn an_owner_states_no_rpo_for_added_groups_until_its_mirror_has_confirmed_them() {
    let mut world = World::linked(&terms());
    world.is_disconnected = true;
    let groups = Some(PatternList { patterns: [terms().groups.0, vec!["billing".to_owned()]].concat() });
    world.alter(0, AlterLinkRequest { groups, ..Default::default() }).unwrap();
    world.run(12_000);
    assert_eq!(world.describe(0).rpo_ms, None);
    world.is_disconnected = false;
    world.run(15_000);
    assert!(world.describe(0).rpo_ms.is_some());
}

#[test]
fn a_partial_cut_states_no_rpo_for_the_topics_that_it_leaves_out() {
    let mut world = World::linked(&Terms { max_lag_ms: Some(8_000), ..terms() });
    let at = TopicPartition { topic: id(2), partition: 0 };
    world.sites[0].cluster.create(at.topic, "stock");
    world.sites[0].logs.entry(at).or_default().entries.push(Entry { epoch: 0, transaction: 0, is_commit: false });
    world.stalled.insert(at);
    world.run(3_000);
    let topics = Some(PatternList { patterns: vec!["shop.*".to_owned(), "stock".to_owned()] });
    world.alter(1, AlterLinkRequest { topics, ..Default::default() }).unwrap();
    // No cut may be pending at the trim, or the rewound log would have reached that one.
    world.run(4_600);
    world.stalled.insert(orders(0));
    world.run(100);
    world.sites[0].logs.get_mut(&orders(0)).unwrap().trim(u64::MAX);
    world.run(10_000);
    assert!(failover_warns(&mut world, "neither an RPO nor a bound") && !failover_warns(&mut world, "other topics"));
    assert_eq!(world.describe(1).partial_rpo_ms, None);
    world.stalled.remove(&at);
    world.run(5_000);
    assert!(failover_warns(&mut world, "no RPO holds for a topic that the cut leaves out"));
    assert!(world.describe(1).partial_rpo_ms.is_some());
}

#[test]
fn a_mirror_does_not_pass_the_time_of_another_clock_for_its_own() {
    for set_back_ms in [20_000, 60_000] {
        let mut world = World::linked(&terms());
        world.is_disconnected = true;
        world.run(20_000);
        world.wall_origin -= set_back_ms;
        world.restart(1);
        let rpo_ms = world.describe(1).rpo_ms;
        assert_eq!(rpo_ms.map(|ms| ms > 20_000), (set_back_ms > 20_000).then_some(true), "{rpo_ms:?}");
        assert!(failover_warns(&mut world, "clocks"));
        world.is_disconnected = false;
        world.run(13_000);
        assert!(world.describe(1).rpo_ms.unwrap() < 2_000 && !failover_warns(&mut world, "clocks"));
    }
}

#[test]
fn a_new_coordinator_of_the_owner_states_no_rpo_before_one_of_its_own_cuts_is_confirmed() {
    let mut world = World::linked(&terms());
    world.stalled.insert(orders(0));
    world.run(1_500);
    world.restart(0);
    world.run(3_000);
    let described = world.describe(0);
    assert!(described.rpo_ms.is_none() && described.cut_age_ms.is_some(), "{described:?}");
    world.stalled.clear();
    world.run(3_000);
    assert!(world.describe(0).rpo_ms.is_some());
}

/// A link whose source keeps tombstones for 16 s, and says that it has forgotten those below offset 10.
fn forgetful(is_short_of_room: bool, stalled: Option<TopicPartition>) -> World {
    let mut world = World::new();
    world.sites[0].cluster.set(ConfigResource::Topic(id(1)), "cleanup.policy", "compact");
    world.sites[0].cluster.set(ConfigResource::Topic(id(1)), "delete.retention.ms", "16000");
    world.sites[0].forgotten = Some(10);
    world.stalled.extend(stalled);
    world.run(1_000);
    world.create(&terms()).unwrap();
    world.run(3_000);
    world.sites[0].is_short_of_room = is_short_of_room;
    world.run(5_000);
    assert_eq!(rewinds(&world), 0);
    world
}

/// The source forgets a tombstone just before the mirror would have fetched it.
fn miss_a_tombstone(world: &mut World) {
    world.produce();
    world.sites[0].forgotten = Some(world.sites[0].log(orders(0)).end());
    world.run(6_000);
}

#[test]
fn a_long_lag_costs_a_copy_only_if_the_source_has_forgotten_what_the_mirror_lacked() {
    for (is_missed, restarts) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut world = forgetful(true, None);
        world.is_disconnected = true;
        world.run(30_000);
        let harmless = if restarts { 10 } else { 50 };
        world.sites[0].forgotten = Some(if is_missed { world.sites[1].log(orders(0)).end() + 1 } else { harmless });
        if restarts {
            world.restart(1);
        }
        world.is_disconnected = false;
        world.run(15_000);
        assert_eq!((has(&mut world, 1, "link-overtaken"), rewinds(&world)), (is_missed, is_missed.into()));
        assert_eq!(world.sites[1].cluster.image.links.foreign_log(orders(1)).rewinds(), 0);
    }
}

#[test]
fn a_first_copy_is_made_anew_if_another_leader_of_the_source_has_forgotten_more() {
    let mut world = forgetful(false, Some(orders(0)));
    world.sites[0].forgotten = Some(20);
    world.run(5_000);
    assert_eq!(rewinds(&world), 1);
}

#[test]
fn a_new_copy_begins_again_if_a_source_that_holds_back_elects_a_leader_that_has_forgotten_more() {
    let mut world = forgetful(false, Some(orders(0)));
    for (forgotten, copies) in [(20, 1), (30, 2), (30, 2)] {
        world.sites[0].forgotten = Some(forgotten);
        world.run(5_000);
        assert_eq!(rewinds(&world), copies);
    }
    assert!(!world.describe(1).problems.iter().any(|problem| problem.message.contains("keys that were deleted")));
}

fn elect_at_source(world: &mut World, times: u32) {
    for _ in 0..times {
        let changes = vec![PartitionChange { bump_leader_epoch: true, ..Default::default() }];
        world.sites[0].cluster.apply(Fact::PartitionsChanged(PartitionsChanged { topic: id(1), changes }));
    }
}

#[test]
fn a_leader_that_no_cut_has_shown_costs_a_copy_only_if_it_could_have_spoiled_one() {
    let (behind, other) = (Some(orders(0)), Some(orders(1)));
    for case @ (is_short_of_room, stalled, elections, copies) in [
        (false, behind, 2, 1),
        (false, behind, 1, 0),
        (true, behind, 1, 1),
        (false, other, 2, 0),
        (false, None, 2, 0),
        (true, None, 2, 0),
    ] {
        let mut world = forgetful(is_short_of_room, stalled);
        elect_at_source(&mut world, elections);
        world.run(5_000);
        assert_eq!(rewinds(&world), copies, "{case:?}");
    }
}

#[test]
fn a_copy_that_ends_under_a_new_leader_is_checked_by_the_next_cut() {
    for phase_ms in [0, 250, 500, 750] {
        let mut world = forgetful(false, Some(orders(0)));
        world.run(phase_ms);
        elect_at_source(&mut world, 1);
        world.sites[0].forgotten = Some(20);
        world.stalled.clear();
        world.run(5_000);
        assert_eq!(rewinds(&world), 1, "{phase_ms}");
    }
}

#[test]
fn a_copy_that_ends_under_a_new_leader_is_checked_by_the_next_coordinator() {
    for (elections, forgotten, copies) in [(1, 20, 1), (2, 10, 1), (1, 10, 0), (1, 5, 0)] {
        for moves_after_ms in [0, 250, 500, 750] {
            let mut world = forgetful(false, Some(orders(0)));
            elect_at_source(&mut world, elections);
            world.sites[0].forgotten = Some(forgotten);
            world.stalled.clear();
            world.run(moves_after_ms);
            world.restart(1);
            world.run(5_000);
            assert_eq!(rewinds(&world), copies, "{elections} {forgotten} {moves_after_ms}");
        }
    }
}

#[test]
fn a_late_coordinator_without_stored_checks_goes_back_to_its_cut_after_an_election() {
    let mut world = forgetful(true, None);
    world.is_disconnected = true;
    world.run(30_000);
    world.produce();
    elect_at_source(&mut world, 1);
    world.restart(1);
    let end = world.sites[1].log(orders(0)).end();
    world.is_disconnected = false;
    world.run(15_000);
    let last = world.sites[1].cluster.image.links.foreign_log(orders(0)).rewind.unwrap();
    assert!(last.number == 1 && matches!(last.to, RewindTo::End(kept) if kept <= end), "{last:?}");
}

#[test]
fn a_copy_that_can_no_longer_go_back_is_reported_when_it_begins_again() {
    let mut world = forgetful(false, Some(orders(0)));
    let entries = world.sites[0].log(orders(0)).entries[..3].to_vec();
    world.sites[1].logs.entry(orders(0)).or_default().entries = entries;
    world.run(10_000);
    world.sites[1].refuses_rewinds = true;
    elect_at_source(&mut world, 2);
    world.run(3_000);
    assert!(!has(&mut world, 1, "link-overtaken"));
    world.sites[1].compacted_to = 4;
    world.run(3_000);
    world.sites[1].refuses_rewinds = false;
    world.restart(1);
    world.run(5_000);
    let last = world.sites[1].cluster.image.links.foreign_log(orders(0)).rewind.unwrap();
    assert_eq!((last.number, last.to), (1, RewindTo::Empty(0)));
    assert!(world.describe(1).problems.iter().any(|problem| problem.message.contains("cannot go back")));
}

#[test]
fn repeated_elections_leave_a_copy_what_was_checked_whoever_coordinates() {
    for moves in [false, true] {
        let mut world = forgetful(false, Some(orders(0)));
        world.stalled.insert(orders(1));
        // The one new beginning, under the replica that has forgotten the most.
        world.sites[0].forgotten = Some(40);
        world.run(5_000);
        let entries = world.sites[0].log(orders(0)).entries.clone();
        let copy_to = |world: &mut World, end: usize| {
            world.sites[1].logs.entry(orders(0)).or_default().entries = entries[..end].to_vec();
            world.run(10_000);
        };
        let elect = |world: &mut World, times: u32, forgotten: u64| {
            elect_at_source(world, times);
            world.sites[0].forgotten = Some(forgotten);
            if moves {
                world.restart(1);
            }
            world.run(5_000);
            let last = world.sites[1].cluster.image.links.foreign_log(orders(0)).rewind.unwrap();
            (last.number, last.to)
        };
        copy_to(&mut world, 3);
        assert_eq!(elect(&mut world, 2, 40), (2, RewindTo::End(3)), "no cut has shown one leader");
        copy_to(&mut world, 5);
        assert_eq!(elect(&mut world, 1, 30).0, 2);
        copy_to(&mut world, 7);
        assert_eq!(elect(&mut world, 1, 20).0, 2);
        copy_to(&mut world, 9);
        assert_eq!(elect(&mut world, 1, 30), (3, RewindTo::End(7)));
        assert_eq!(elect(&mut world, 1, 40), (4, RewindTo::End(5)));
        assert_eq!(elect(&mut world, 1, 41), (5, RewindTo::Empty(0)));
    }
}

#[test]
fn the_next_coordinator_goes_on_with_the_checks_of_thousands_of_copies() {
    let (mut world, last) = (World::new(), orders(2_099));
    let source = &mut world.sites[0];
    source.cluster.grow(id(1), 2_100);
    source.cluster.set(ConfigResource::Topic(id(1)), "cleanup.policy", "compact");
    source.forgotten = Some(0);
    let changes = vec![PartitionChange { partition: last.partition, bump_leader_epoch: true, ..Default::default() }];
    source.cluster.apply(Fact::PartitionsChanged(PartitionsChanged { topic: id(1), changes }));
    source.logs.entry(last).or_default().entries = vec![Entry { epoch: 1, transaction: 0, is_commit: false }; 3];
    world.stalled.insert(orders(0));
    world.produce();
    world.create(&terms()).unwrap();
    world.run(8_000);
    let rewind = |world: &World| world.sites[1].cluster.image.links.foreign_log(last).rewind.map(|last| last.to);
    assert_eq!((world.sites[1].log(last).end(), rewind(&world)), (3, None));

    world.restart(1);
    world.run(3_000);
    assert_eq!(rewind(&world), None);
}

#[test]
fn checks_leave_the_log_when_their_copy_has_caught_up_or_the_cluster_takes_over() {
    for takes_over in [false, true] {
        let mut world = forgetful(false, Some(orders(0)));
        let stored = |world: &World| {
            let records = world.sites[1].coordinator.snapshot(None, usize::MAX);
            records.iter().filter(|record| record.key[0] == Kind::Memo as u8).count() - 1
        };
        assert_eq!(stored(&world), 2);
        if takes_over {
            world.switch(1, SwitchKind::Failover).unwrap();
        }
        world.stalled.clear();
        world.run(5_000);
        assert_eq!(stored(&world), 0);
    }
}

#[test]
fn checks_that_a_coordinator_of_an_older_release_has_left_behind_cost_no_copy() {
    let mut world = forgetful(false, Some(orders(0)));
    let (memos, checks): (Vec<_>, Vec<_>) = (world.sites[1].coordinator.snapshot(None, usize::MAX).into_iter())
        .filter(|record| record.key[0] == Kind::Memo as u8)
        .partition(|record| record.key.len() == key(Kind::Memo, LinkId::default(), &[]).len());
    world.stalled.clear();
    world.run(5_000);
    elect_at_source(&mut world, 2);
    world.run(5_000);
    // That release keeps the checks of the first copy, and writes a memo without the newer fields.
    let old_memo = Record { value: Some(Bytes::from_static(&[1])), ..memos[0].clone() };
    world.sites[1].records.extend(checks.into_iter().chain([old_memo]));
    world.restart(1);
    world.run(5_000);
    assert_eq!(rewinds(&world), 0);
}

#[test]
fn what_the_source_forgets_between_two_coordinators_counts_as_missed() {
    for (is_short_of_room, stalled) in [(true, None), (false, Some(orders(1)))] {
        let mut world = forgetful(is_short_of_room, stalled);
        world.produce();
        // Of a first copy, the next coordinator knows how far it was checked.
        world.sites[0].forgotten = Some(if stalled.is_some() { world.sites[0].log(orders(0)).end() } else { 20 });
        world.restart(1);
        world.run(5_000);
        assert_eq!(rewinds(&world), 1);
    }
}

#[test]
fn a_tombstone_that_is_missed_without_any_lag_is_noticed_and_a_second_one_is_mended_later() {
    let mut world = forgetful(true, None);
    let state = |world: &mut World| {
        let warns = world.describe(1).problems.iter().any(|problem| problem.message.contains("keys that were deleted"));
        (warns, rewinds(world))
    };
    miss_a_tombstone(&mut world);
    assert_eq!(state(&mut world), (false, 1));
    miss_a_tombstone(&mut world);
    assert_eq!(state(&mut world), (true, 1));
    (world.is_producing, world.sites[0].is_short_of_room) = (false, false);
    world.wall_origin += LOSS_SHOWN_MS as i64;
    world.restart(1);
    world.run(5_000);
    assert_eq!(state(&mut world), (true, 1), "the source does not hold back yet");
    assert!(failover_warns(&mut world, "keys that were deleted"));
    world.run(70_000);
    assert_eq!(state(&mut world), (false, 2));
}

#[test]
fn a_mirror_of_kafka_keeps_its_own_cut_order_and_asks_for_it() {
    let mut world = World::new();
    world.is_kafka = true;
    world.create(&terms()).unwrap();
    world.run(3_000);
    world.sites[1].cluster.set(ConfigResource::Topic(id(1)), "cut.order", "before");
    world.restart(1);
    world.run(5_000);
    assert_eq!(world.topics_before, [topic_id_bytes(id(1))]);
}

#[test]
fn a_failover_names_offsets_of_connectors_that_another_link_has() {
    let mut world = World::linked(&terms());
    let (ours, other) = (world.sites[1].link().unwrap().id, LinkId(id(9).0));
    let cluster = &mut world.sites[1].cluster;
    let terms = Terms { topics: patterns(&["positions"]), ..Terms::default() };
    cluster.create(id(2), "positions");
    cluster.set(ConfigResource::Topic(id(2)), "cut.order", "before");
    let link = Link { id: other, name: "other".to_owned(), terms, turn: 1, step: 1, state: Owning, ..Link::default() };
    cluster.apply(Fact::LinkSet(link));
    let [for_ours, for_other] = [ours, other].map(|link| offsets_in_other_links(&cluster.image, link));
    assert!(for_ours.unwrap().contains("in positions") && for_other.is_none());
}

fn compacted(is_kafka: bool) -> World {
    let mut world = World::new();
    world.is_kafka = is_kafka;
    world.sites[0].cluster.set(ConfigResource::Topic(id(1)), "cleanup.policy", "compact");
    world.create(&terms()).unwrap();
    world.run(5_000);
    world
}

#[test]
fn tombstones_that_kafka_keeps_for_less_than_an_ordinary_lag_cause_a_lasting_warning_and_no_copy() {
    let mut world = compacted(true);
    let state = |world: &mut World| {
        (has(world, 1, "link-overtaken"), failover_warns(world, "keys that were deleted"), rewinds(world))
    };
    // The mirror's own config follows only after a day.
    for (kept_ms, expected) in [("5000", (false, false, 0)), ("100", (true, true, 0))] {
        world.sites[0].cluster.set(ConfigResource::Topic(id(1)), "delete.retention.ms", kept_ms);
        world.run(8_000);
        assert_eq!(state(&mut world), expected);
    }
    world.wall_origin += LOSS_SHOWN_MS as i64;
    world.run(8_000);
    assert_eq!(state(&mut world), (true, true, 0));
}

#[test]
fn a_failover_names_offsets_that_kafka_may_have_compacted_although_no_record_is_known_to_be_lost() {
    let mut world = compacted(true);
    world.is_producing = false;
    assert!(!failover_warns(&mut world, "may have no offset"));
    world.sites[1].cluster.set(ConfigResource::Topic(id(1)), "cut.order", "before");
    world.run(3_000);
    assert!(failover_warns(&mut world, "may have no offset, or an old one, in shop.orders"));
}

#[test]
fn a_failover_says_from_where_schemas_are_lost() {
    let mut world = World::linked(&terms());
    world.is_producing = false;
    world.run(3_000);
    assert!(!failover_warns(&mut world, "lost schemas"));
    world.sites[1].cluster.set(ConfigResource::Cluster, "schema.topic", "shop.orders");
    let end = world.sites[1].log(orders(0)).end();
    assert!(failover_warns(&mut world, &format!("from offset {end} on: ids of lost schemas")));
}

/// The future mirror has a deleted copy in which the fetchers will find no difference.
fn with_old_copy(policy: &str) -> World {
    with_old_copy_after(policy, |_| {})
}

/// The same, with what has happened to the copy before its deletion.
fn with_old_copy_after(policy: &str, history: impl FnOnce(&mut Cluster)) -> World {
    let mut world = World::new();
    world.sites[0].cluster.set(ConfigResource::Topic(id(1)), "cleanup.policy", policy);
    world.run(1_000);
    world.is_producing = false;
    world.sites[1].logs = world.sites[0].logs.clone();
    let cluster = &mut world.sites[1].cluster;
    cluster.create(id(1), "shop.orders");
    cluster.grow(id(1), 2);
    history(cluster);
    cluster.delete(id(1));
    world
}

/// Links the clusters, and changes the mirror's coordinator as soon as the old copy is back.
fn is_old_copy_replaced(mut world: World) -> bool {
    world.create(&terms()).unwrap();
    world.run_until(3_000, |world| world.sites[1].cluster.image.links.of_topic(id(1)).is_some());
    world.restart(1);
    world.run(10_000);
    assert_eq!(world.sites[1].logs, world.sites[0].logs);
    rewinds(&world) > u32::from(world.sites[1].cluster.image.backup.restore.is_some())
}

#[test]
fn a_restored_copy_is_kept_only_if_its_restore_is_known_to_have_left_nothing_out() {
    let clean = Restore { is_whole: true, topic_count: 1, ..Restore::default() };
    for (last, expected) in [
        (clean.clone(), false),
        (Restore { skips_damaged: true, ..clean.clone() }, true),
        (Restore { is_inexact: true, ..clean.clone() }, true),
        // These two stand for later restores, which hide how the copy was made.
        (Restore { began_ms: u64::MAX, ..clean.clone() }, true),
        (Restore { is_whole: false, ..clean.clone() }, true),
    ] {
        let world = with_old_copy_after("delete", |cluster| {
            let partitions = (0..2).map(|_| RestoredLog { start: 0, own_from: LeaderEpoch(1 << 20) }).collect();
            let ended = RestoreEnded { id: last.id, is_cancelled: false, skipped_records: 0, at_ms: 0 };
            let source = if last.is_whole { id(1) } else { id(9) };
            cluster.apply(Fact::RestoreBegan(last.clone()));
            cluster.apply(Fact::TopicRestoring(TopicRestoring { topic: id(1), source, partitions }));
            cluster.apply(Fact::RestoreEnded(ended));
        });
        assert_eq!(is_old_copy_replaced(world), expected, "{last:?}");
    }
}

#[test]
fn an_old_copy_that_may_have_been_salvaged_is_replaced() {
    assert!(is_old_copy_replaced(with_old_copy_after("delete", |cluster| cluster.elect_uncleanly(id(1)))));
}

#[test]
fn an_old_copy_of_a_compacted_topic_is_replaced_before_it_joins_a_cut_whoever_coordinates() {
    for (policy, restarts, expected) in [("delete", false, 0), ("compact", false, 1), ("compact", true, 1)] {
        let mut world = with_old_copy(policy);
        world.stalled.insert(orders(0));
        world.create(&terms()).unwrap();
        world.run_until(3_000, |world| world.sites[1].cluster.image.links.of_topic(id(1)).is_some());
        if restarts {
            world.restart(1);
        }
        world.run(5_000);
        assert_eq!((rewinds(&world), world.sites[1].offset().is_some()), (expected, expected == 0), "{policy}");
        world.stalled.clear();
        world.run(5_000);
        assert_eq!((rewinds(&world), &world.sites[1].logs), (expected, &world.sites[0].logs));
        assert!(plan_of_failover(&mut world).is_atomic);
        assert_eq!(has(&mut world, 1, "link-overtaken"), expected == 1);
    }
}

#[test]
fn an_old_copy_that_has_visibly_diverged_is_not_replaced_without_a_resync() {
    let mut world = with_old_copy("compact");
    world.sites[1].logs.get_mut(&orders(1)).unwrap().entries[3].transaction = 0;
    world.create(&terms()).unwrap();
    world.run(10_000);
    assert!(has(&mut world, 1, "link-diverged") && world.sites[1].set_aside == 0);
    assert!(failover_warns(&mut world, "shop.orders has yet to be copied anew"));
    world.switch(1, SwitchKind::Resync).unwrap();
    world.run(8_000);
    assert_eq!((rewinds(&world), &world.sites[1].logs), (1, &world.sites[0].logs));
    assert_eq!(world.states(), [Some(Owning), Some(Mirroring)]);
}

#[test]
fn a_compacted_copy_that_the_link_has_deleted_itself_comes_back_as_it_was() {
    let mut world = compacted(false);
    let is_linked = |world: &World| world.sites[1].cluster.image.links.of_topic(id(1)).is_some();
    world.is_producing = false;
    world.sites[0].cluster.delete(id(1));
    world.run_until(5_000, |world| !is_linked(world));
    world.restart(1);
    world.run(3_000);
    let link = world.sites[0].link().map(|link| link.id);
    world.sites[0].cluster.restore(id(1), "shop.orders");
    world.sites[0].cluster.apply(Fact::TopicLinked(TopicLinked { topic: id(1), link }));
    world.run(8_000);
    assert!(is_linked(&world) && rewinds(&world) == 0);
    world.assert_healthy();
}

#[test]
fn an_old_copy_whose_last_batch_cannot_be_compared_is_replaced_whatever_its_config() {
    let mut world = with_old_copy("delete");
    world.unproven.insert(orders(0));
    world.create(&terms()).unwrap();
    world.run(8_000);
    assert_eq!(world.sites[1].set_aside, world.sites[0].log(orders(0)).end());
    assert_eq!(world.sites[1].logs, world.sites[0].logs);
}

/// The owner gets another active controller, whose metadata lacks so many batches.
fn begin_tenure(world: &mut World, id: u64, lost: u64) {
    let owner = &mut world.sites[0].cluster;
    owner.apply(Fact::TenureBegan(Tenure { id, after: BatchNo(owner.image.batch_no.0 - lost) }));
}

fn with_tenure(mut world: World) -> World {
    begin_tenure(&mut world, 1, 0);
    world.sites[0].cluster.set(ConfigResource::Cluster, "replica.lag.max.ms", "6000");
    world.run(3_000);
    world
}

#[test]
fn what_cannot_be_compared_is_copied_anew_once_the_owner_lacks_metadata_that_the_mirror_has_seen() {
    for (is_compacted, is_unproven, lost, expected) in
        [(true, true, 0, 0), (true, false, 1, 1), (false, true, 1, 1), (false, false, 1, 0)]
    {
        let mut world = with_tenure(if is_compacted { compacted(false) } else { World::linked(&terms()) });
        world.unproven.extend(is_unproven.then_some(orders(0)));
        world.restart(1);
        begin_tenure(&mut world, 2, lost);
        world.run(8_000);
        assert_eq!((rewinds(&world), has(&mut world, 1, "link-overtaken")), (expected, expected == 1));
        assert!(world.describe(1).rpo_ms.is_some_and(|rpo_ms| rpo_ms < 3_000));
    }
}

fn asks_to_read_again(world: &mut World) -> bool {
    let words = "may have read other records than the source has, and must read shop.orders again";
    world.describe(1).problems.iter().any(|it| it.kind == "link-overtaken" && it.message.contains(words))
}

#[test]
fn consumers_have_to_read_a_topic_again_only_if_a_copy_that_cannot_be_compared_was_replaced() {
    let mut world = with_tenure(compacted(false));
    world.restart(1);
    begin_tenure(&mut world, 2, 1);
    world.run(8_000);
    assert!(asks_to_read_again(&mut world));
    world.restart(1);
    world.run(3_000);
    overtake(&mut world);
    assert!(asks_to_read_again(&mut world), "neither another coordinator nor a later report hides it");

    let mut world = World::linked(&terms());
    overtake(&mut world);
    assert!(has(&mut world, 1, "link-overtaken") && !asks_to_read_again(&mut world));
}

#[test]
fn a_restore_of_the_whole_owner_counts_as_a_replacement_of_its_logs() {
    for is_whole in [false, true] {
        let mut world = with_tenure(compacted(false));
        world.sites[0].cluster.apply(Fact::RestoreBegan(Restore { is_whole, ..Restore::default() }));
        world.run(8_000);
        assert_eq!(rewinds(&world) == 1, is_whole);
    }
}

#[test]
fn no_copy_of_a_replaced_owner_is_given_up_while_another_topic_has_diverged() {
    let mut world = World::linked(&terms());
    world.unproven.insert(orders(0));
    let link = world.sites[0].link().map(|link| link.id);
    world.sites[0].cluster.create(id(2), "shop.stock");
    world.sites[0].cluster.apply(Fact::TopicLinked(TopicLinked { topic: id(2), link }));
    let mut world = with_tenure(world);
    let only_here = world.sites[1].log(orders(0));
    world.sites[1].logs.insert(TopicPartition { topic: id(2), partition: 0 }, only_here);
    begin_tenure(&mut world, 2, 1);
    world.run(8_000);
    assert!(has(&mut world, 1, "link-diverged") && world.sites[1].set_aside == 0);
    assert!(failover_warns(&mut world, "may have other keys and values"));
    // Its next leader finds the last batch equal.
    world.unproven.clear();
    world.restart(1);
    world.run(3_000);
    world.switch(1, SwitchKind::Resync).unwrap();
    world.run(8_000);
    assert_eq!((rewinds(&world), world.states()), (1, [Some(Owning), Some(Mirroring)]));
}

#[test]
fn an_owner_that_has_forgotten_the_tenure_counts_as_replaced() {
    let mut world = with_tenure(compacted(false));
    (2..).take(crate::limits::CATALOG_TENURES_MAX).for_each(|id| begin_tenure(&mut world, id, 0));
    world.run(8_000);
    assert_eq!(rewinds(&world), 1);
}

/// The owner's `__links` goes back by some seconds. Its metadata is the same, and no comparison of logs finds a difference.
fn set_back(mut world: World) -> World {
    let snapshot = world.sites[0].records.clone();
    world.run(3_000);
    world.sites[0].records = snapshot;
    world.restart(0);
    world
}

#[test]
fn a_cut_is_discarded_if_an_unclean_election_follows_the_reading_of_its_ends() {
    let mut world = World::linked(&terms());
    world.run_until(2_000, |world| world.sites[0].held_until > 0);
    world.run_until(100, |world| world.sites[0].held_until == 0);
    world.sites[0].cluster.elect_uncleanly(id(1));
    let old_end = world.sites[0].log(orders(0)).end();
    let stored_end = |world: &mut World| world.describe(1).topic_status[0].partitions[0].cut.unwrap();
    // The next cut would vouch for the new leader, and is not reached.
    world.run(120);
    world.stalled.insert(orders(1));
    world.run(3_000);
    assert!(stored_end(&mut world) < old_end);
    world.stalled.clear();
    world.run(3_000);
    assert!(stored_end(&mut world) > old_end);
}

#[test]
fn an_owner_that_was_set_back_is_noticed_whichever_answer_is_lost() {
    let notice = |world: &mut World| _ = world.run_until(10_000, |world| rewinds(world) > 0);
    with_every_crash(
        || set_back(compacted(false)),
        notice,
        |world| {
            world.run(8_000);
            assert!(rewinds(world) == 1 && world.describe(1).rpo_ms.is_some_and(|rpo_ms| rpo_ms < 3_000));
        },
    );
}

#[test]
fn a_setback_is_noticed_although_there_were_no_cuts_since_the_snapshot() {
    let mut world = compacted(false);
    world.sites[0].offline.insert(orders(1));
    world.run(3_000);
    let mut world = set_back(world);
    world.sites[0].offline.clear();
    world.run_until(10_000, |world| rewinds(world) == 1);
}

#[test]
fn a_log_that_was_once_compacted_is_copied_anew_after_a_setback_whatever_its_leader_has_found() {
    for compacted_to in [[0, 0], [5, 0], [0, 5]] {
        let mut world = set_back(World::linked(&terms()));
        (0..2).for_each(|site| world.sites[site].compacted_to = compacted_to[site]);
        world.run(8_000);
        assert_eq!(rewinds(&world) == 0, compacted_to == [0, 0]);
    }
}

#[test]
fn a_change_of_coordinator_is_no_setback_and_an_idle_link_writes_no_marks() {
    with_every_crash(
        || compacted(false),
        |world| world.run(1_200),
        |world| {
            world.is_producing = false;
            world.run(4_000);
            let before = [0, 1].map(|site| world.sites[site].records.len());
            world.run(4_000);
            let mut written = (0..2).flat_map(|site| &world.sites[site].records[before[site]..]);
            assert!(rewinds(world) == 0 && written.all(|record| record.key[0] != Kind::Mark as u8));
        },
    );
}

#[test]
fn marks_that_a_recovery_has_lost_are_no_setback() {
    let mut world = set_back(compacted(false));
    world.sites[0].cluster.image.cluster.incarnation += 1;
    world.restart(0);
    world.run(8_000);
    assert_eq!(rewinds(&world), 0);
}

#[test]
fn missed_tombstones_are_remembered_reported_and_mended_in_any_number_of_topics() {
    let mut world = World::new();
    let numbers = || (100..=u8::MAX).take(crate::limits::LOSS_TEXTS_MAX + 2);
    let first = |number| TopicPartition { topic: id(number), partition: 0 };
    for number in numbers() {
        world.sites[0].cluster.create(id(number), &format!("shop.t{number}"));
        world.sites[0].cluster.set(ConfigResource::Topic(id(number)), "cleanup.policy", "compact");
    }
    (world.is_producing, world.sites[0].forgotten) = (false, Some(0));
    world.create(&terms()).unwrap();
    world.run(3_000);
    world.sites[0].is_short_of_room = true;
    world.run(5_000);
    // The first miss costs a new copy, and the second one leaves a warning.
    for end in 1..=2 {
        for at in numbers().map(first) {
            let entry = Entry { epoch: world.sites[0].leader_epoch(at), transaction: end, is_commit: false };
            world.sites[0].logs.entry(at).or_default().entries.push(entry);
        }
        world.sites[0].forgotten = Some(end);
        world.run(6_000);
    }
    world.restart(1);
    let request = SwitchLinkRequest { kind: SwitchKind::Failover.into(), dry_run: true, ..Default::default() };
    let mut warnings = world.switch_with(1, request).unwrap().warnings;
    warnings.retain(|warning| warning.contains("keys that were deleted"));
    let warnings = warnings.concat();
    assert!(numbers().all(|number| warnings.contains(&format!("shop.t{number}"))), "{warnings}");
    world.sites[0].is_short_of_room = false;
    world.wall_origin += RECOPY_PAUSE_MS as i64;
    world.run_until(90_000, |world| {
        numbers().all(|number| world.sites[1].cluster.image.links.foreign_log(first(number)).rewinds() == 2)
    });
}
