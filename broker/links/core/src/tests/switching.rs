//! Switchovers, failovers and resyncs, with a crash at every step.

use protocol::error::ErrorCode;
use protocol::ids::TopicPartition;
use protocol::metadata::features::Feature;
use protocol::metadata::links::LinkState::{Closed, Fenced, Mirroring, Owning, Stopping, TakingOver};
use protocol::metadata::links::{Link, Terms};
use protocol::metadata::names::coordinator_index;
use protocol::metadata::record::{ConfigResource, Fact, TopicLinked, TopicUndeleted};
use protocol::rpc::pb::cuts::v1::{GroupAndTopic, SplitOffsets};
use protocol::rpc::pb::links::v1::SwitchKind::{Cancel, Failover, Reopen, Resync, Switchover};
use protocol::rpc::pb::links::v1::coordinator_request::Request;
use protocol::rpc::pb::links::v1::{AlterLinkRequest, DeleteLinkRequest, PatternList, SwitchKind, SwitchLinkRequest};

use super::site::Entry;
use super::world::{World, orders, terms};
use crate::Gate;
use crate::catalog::testing::id;

fn bound(ms: u64) -> Terms {
    Terms { max_lag_ms: Some(ms), ..terms() }
}

/// Gives a command, and again after a crash, as an operator would who gets no answer.
pub(super) fn command(world: &mut World, site: usize, kind: SwitchKind) {
    if world.switch(site, kind).is_err() {
        world.run(1_500);
        if world.describe(site).last_switch.is_none_or(|report| report.kind() != kind) {
            world.switch(site, kind).unwrap();
        }
    }
}

/// Runs a scenario once for each effect of each coordinator, which crashes instead. `switch` returns when the switch is over.
pub(super) fn with_every_crash(prepare: impl Fn() -> World, switch: impl Fn(&mut World), check: impl Fn(&mut World)) {
    let mut crashes = 0;
    for site in 0..2 {
        for effect in 0.. {
            let mut world = prepare();
            world.crash = Some((site, effect));
            switch(&mut world);
            let has_crashed = world.crash.take().is_none();
            check(&mut world);
            if !has_crashed {
                break;
            }
            crashes += 1;
        }
    }
    assert!(crashes > 10, "only {crashes} steps");
}

/// Stops the producer, and checks that both sites have every transaction that was committed.
#[track_caller]
fn assert_nothing_lost(world: &mut World) {
    world.is_producing = false;
    world.run(2_500);
    let all: Vec<u64> = world.committed.iter().map(|(transaction, ..)| *transaction).collect();
    for site in &world.sites {
        assert_eq!((site.log(orders(0)).committed(), site.log(orders(1)).committed()), (all.clone(), all.clone()));
        assert_eq!((site.offset(), site.set_aside), (Some(site.log(orders(0)).end() as i64), 0));
    }
    assert!(!world.has_had_two_writers);
}

/// A mirror whose partition 0 has commit markers that partition 1 lacks, and whose source hangs.
pub(super) fn torn(terms: &Terms) -> World {
    let mut world = World::linked(terms);
    world.stalled.insert(orders(1));
    world.run(1_500);
    (world.is_disconnected, world.is_producing) = (true, false);
    world.stalled.clear();
    assert!(world.sites[1].log(orders(0)).end() > world.sites[1].log(orders(1)).end());
    world
}

#[track_caller]
pub(super) fn assert_whole(world: &World) {
    let mirror = &world.sites[1];
    let committed = mirror.log(orders(0)).committed();
    assert_eq!(committed, mirror.log(orders(1)).committed());
    assert_eq!(mirror.offset(), Some(2 * committed.len() as i64), "the group goes on after the last transaction");
}

#[test]
fn a_switchover_pauses_writes_for_a_moment_and_can_go_back() {
    for terms in [terms(), bound(4_000)] {
        let mut world = World::linked(&terms);
        for site in [1, 0] {
            let report = world.switch(site, Switchover).unwrap();
            world.run_until(2_000, |world| world.takes_writes(site));
            world.run_until(400, |world| world.sites[1 - site].is_owner_open);
            world.run(3_000);
            for at in 0..2 {
                let ended = world.last_switch(at);
                assert_eq!((ended.id, ended.has_ended, ended.failure.as_str()), (report.id, true, ""));
            }
            let ids = |site: usize| world.sites[site].transactional_ids.len();
            assert_eq!((ids(site), ids(1 - site)), (1, 0), "the transactional ids move");
            world.assert_healthy();
        }
        let longest = world.committed.windows(2).map(|pair| pair[1].2 - pair[0].2).max().unwrap();
        assert!(longest < 1_000, "writes paused for {longest} ms");
        assert_nothing_lost(&mut world);
    }
}

#[test]
fn a_switchover_survives_a_crash_at_every_step_with_one_owner_and_no_loss() {
    let switch = |world: &mut World| {
        command(world, 1, Switchover);
        world.run_until(8_000, |world| world.takes_writes(1) && world.sites[1].link().unwrap().is_mirrored);
    };
    with_every_crash(
        || World::linked(&bound(10_000)),
        switch,
        |world| {
            assert_nothing_lost(world);
            assert_eq!(world.states(), [Some(Mirroring), Some(Owning)]);
            assert_eq!([0, 1].map(|site| world.sites[site].transactional_ids.len()), [0, 1]);
            assert!(
                (0..2).map(|site| world.last_switch(site)).all(|report| report.has_ended && report.failure.is_empty())
            );
        },
    );
}

#[test]
fn a_source_whose_mirror_vanishes_reopens_unless_the_mirror_might_open() {
    let mut outcomes = Vec::new();
    for after_ms in (0..800).step_by(40) {
        let mut world = World::linked(&terms());
        world.switch(1, Switchover).unwrap();
        world.run(after_ms);
        (world.is_disconnected, world.is_producing) = (true, false);
        world.run(35_000);
        outcomes.push(world.sites[0].state().unwrap());
        assert!(world.takes_writes(0) || world.sites[0].state() == Some(Mirroring));
        world.is_disconnected = false;
        world.run(11_000);
        assert!(world.takes_writes(0) != world.takes_writes(1), "{:?} after {after_ms} ms", world.states());
        assert_nothing_lost(&mut world);
    }
    outcomes.dedup();
    assert_eq!(outcomes, [Owning, Mirroring]);
}

#[test]
fn a_switchover_can_be_cancelled_on_either_side_and_is_not_begun_again() {
    for site in 0..2 {
        let mut world = World::linked(&terms());
        world.stalled.insert(orders(1));
        world.switch(1, Switchover).unwrap();
        world.run(1_000);
        assert_eq!(world.sites[0].state(), Some(Closed));
        assert!(world.last_switch(1).step.contains("shop.orders/1"), "{}", world.last_switch(1).step);
        world.switch(site, Cancel).unwrap();
        world.stalled.clear();
        world.run(3_000);
        assert_eq!(world.states(), [Some(Owning), Some(Mirroring)]);
        assert!(!world.last_switch(0).failure.is_empty() && !world.last_switch(1).failure.is_empty());
        assert_nothing_lost(&mut world);
    }
}

#[test]
fn a_switchover_waits_for_open_transactions_while_writes_go_on() {
    let mut world = World::linked(&bound(4_000));
    world.sites[0].open_transactions = 1;
    world.switch(1, Switchover).unwrap();
    world.run(8_000);
    assert!(world.takes_writes(0) && world.last_switch(0).step.contains("open transactions to end (1 left)"));
    world.sites[0].open_transactions = 0;
    world.run_until(1_500, |world| world.takes_writes(1));
    assert_nothing_lost(&mut world);
}

#[test]
fn a_switchover_warns_of_the_delayed_configs_and_separately_of_deleted_topics() {
    let mut world = World::new();
    world.sites[0].cluster.create(id(2), "shop.old");
    world.create(&terms()).unwrap();
    world.run(3_000);
    world.sites[0].cluster.delete(id(2));
    world.sites[0].cluster.set(ConfigResource::Topic(id(1)), "retention.ms", "60000");
    world.run(4_000);
    assert_eq!(world.describe(1).delayed.len(), 2);
    let warnings = world.switch(1, Switchover).unwrap().warnings;
    let [config, topic] = &warnings[..] else { panic!("{warnings:?}") };
    assert!(config.contains("retention.ms") && topic.starts_with("topic shop.old stays deleted"), "{warnings:?}");
}

#[test]
fn a_deleted_topic_that_lacks_a_commit_marker_prevents_a_switchover_and_is_named_in_a_failover() {
    let linked = |unmarked: &str| {
        let mut world = World::linked(&terms());
        world.sites[0].unmarked_topics = vec![unmarked.to_owned()];
        world.run(3_000);
        world
    };
    assert!(linked("local").switch(1, Switchover).is_ok());
    let mut world = linked("shop.old");
    assert!(world.switch(1, Switchover).unwrap_err().message.contains("shop.old"));
    world.is_disconnected = true;
    world.restart(1);
    assert!(world.switch(1, Failover).unwrap().warnings.iter().any(|warning| warning.contains("shop.old")));
}

const SPLIT: &str = "group shop.a in topic pay.in, group shop.b in topic pay.in (and 3 more)";

fn split() -> SplitOffsets {
    let named = ["shop.a", "shop.b"].map(|group| GroupAndTopic { group: group.to_owned(), topic: "pay.in".to_owned() });
    SplitOffsets { named: named.to_vec(), count: 5 }
}

#[test]
fn a_switchover_leaves_offsets_in_the_topics_of_another_link_behind_only_if_that_is_accepted() {
    let mut world = World::linked(&terms());
    world.sites[0].split_offsets = Some(split());
    world.run(3_000);
    for dry_run in [true, false] {
        let request = SwitchLinkRequest { kind: Switchover.into(), dry_run, ..Default::default() };
        let refusal = world.switch_with(1, request.clone()).unwrap_err().message;
        assert!(refusal.contains(SPLIT) && refusal.contains("--allow-split-offsets"), "{refusal}");
        let warnings =
            world.switch_with(1, SwitchLinkRequest { allow_split_offsets: true, ..request }).unwrap().warnings;
        assert!(warnings.iter().any(|warning| warning.ends_with(SPLIT)), "{warnings:?}");
    }
}

#[test]
fn a_switchover_reports_the_offsets_in_another_link_that_only_its_last_cut_shows() {
    let mut world = World::linked(&terms());
    world.run(3_000);
    world.sites[0].split_offsets = Some(split());
    world.switch(1, Switchover).unwrap();
    world.run(10_000);
    assert_eq!(world.sites[1].state(), Some(Owning));
    let warnings = world.describe(1).last_switch.unwrap().warnings;
    assert!(warnings.iter().any(|warning| warning.ends_with(SPLIT)), "{warnings:?}");
}

#[test]
fn a_failover_names_the_offsets_in_the_topics_of_another_link() {
    let mut world = World::linked(&terms());
    world.sites[0].split_offsets = Some(split());
    world.run(3_000);
    world.is_disconnected = true;
    world.restart(1);
    let warnings = world.switch(1, Failover).unwrap().warnings;
    assert!(warnings.iter().any(|warning| warning.ends_with(SPLIT)), "{warnings:?}");
}

#[test]
fn a_switchover_is_refused_by_name() {
    let refusal = |world: &mut World, site| world.switch(site, Switchover).unwrap_err().message;
    let mut world = World::linked(&terms());
    assert!(refusal(&mut world, 0).contains("at the mirror"));
    world.stalled.insert(orders(0));
    world.run(7_000);
    assert!(refusal(&mut world, 1).contains("far behind"));
    world.alter(1, AlterLinkRequest { is_paused: Some(true), ..Default::default() }).unwrap();
    assert!(refusal(&mut world, 1).contains("paused"));
    assert_eq!((world.states(), world.describe(1).last_switch), ([Some(Owning), Some(Mirroring)], None));
}

#[test]
fn a_switchover_is_refused_until_a_copy_has_followed_its_new_name() {
    let mut world = World::linked(&terms());
    (world.is_producing, world.sites[1].refuses_all_but_rights) = (false, true);
    let owner = &mut world.sites[0].cluster;
    owner.delete(id(1));
    owner.restore(id(1), "shop.old");
    owner.apply(Fact::TopicLinked(TopicLinked { topic: id(1), link: Some(owner.link().id) }));
    // The catalog has arrived by then, and the failing change is not yet a problem of its own.
    world.run(2_000);
    let refusal = world.switch(1, Switchover).unwrap_err().message;
    assert!(refusal.contains("topic shop.orders is a copy of what the source now calls shop.old"), "{refusal}");
    assert_eq!(world.states(), [Some(Owning), Some(Mirroring)]);
    world.sites[1].refuses_all_but_rights = false;
    world.run_until(10_000, |world| world.sites[1].cluster.image.topics.by_name("shop.old").is_some());
    world.run(5_000);
    world.switch(1, Switchover).unwrap();
}

#[test]
fn a_failover_names_a_copy_that_has_not_followed_its_new_name() {
    let mut world = World::linked(&terms());
    world.alter(1, AlterLinkRequest { is_paused: Some(true), ..Default::default() }).unwrap();
    let owner = &mut world.sites[0].cluster;
    owner.delete(id(1));
    owner.restore(id(1), "shop.old");
    owner.apply(Fact::TopicLinked(TopicLinked { topic: id(1), link: Some(owner.link().id) }));
    world.run(10_000);
    let request = SwitchLinkRequest { kind: Failover.into(), dry_run: true, ..Default::default() };
    let warnings = world.switch_with(1, request).unwrap().warnings;
    let expected = "topic shop.orders is a copy of what the source now calls shop.old";
    assert!(warnings.iter().any(|warning| warning == expected), "{warnings:?}");
}

#[test]
fn a_failover_leaves_no_transaction_torn_and_does_not_wait_for_a_peer_that_hangs() {
    let mut world = torn(&terms());
    let request = SwitchLinkRequest { kind: Failover.into(), dry_run: true, ..Default::default() };
    let planned = world.switch_with(1, request).unwrap();
    assert_eq!((world.sites[1].state(), world.sites[1].set_aside), (Some(Mirroring), 0));
    world.switch(1, Failover).unwrap();
    world.run_until(200, |world| world.takes_writes(1));
    assert_whole(&world);
    let report = world.last_switch(1);
    assert!(report.has_ended && report.is_atomic && report.lost_records > 0, "{report:?}");
    assert_eq!((report.rewound_records, report.turn), (world.sites[1].set_aside, 2));
    assert_eq!(report.outcomes, planned.outcomes);
}

#[test]
fn a_failover_says_how_long_ago_the_owner_answered_unless_that_is_long() {
    let mut world = torn(&terms());
    let warning = |world: &mut World| {
        let request = SwitchLinkRequest { kind: Failover.into(), dry_run: true, ..Default::default() };
        world.switch_with(1, request).unwrap().warnings.into_iter().find(|warning| warning.contains("answered"))
    };
    world.run(200);
    let silent_ms = world.describe(1).silent_ms.unwrap();
    world.run(2_500 - silent_ms);
    let expected = "the owner last answered 2.5 s ago; if it is still running, a switchover would lose nothing";
    assert_eq!(warning(&mut world).as_deref(), Some(expected));
    world.run(500);
    assert_eq!(warning(&mut world), None);
}

#[test]
fn a_failover_survives_a_crash_at_every_step() {
    let switch = |world: &mut World| {
        command(world, 1, Failover);
        world.run_until(1_000, |world| world.takes_writes(1));
        world.run(50);
    };
    with_every_crash(
        || torn(&terms()),
        switch,
        |world| {
            assert_whole(world);
            let report = world.last_switch(1);
            assert!(report.has_ended && report.is_atomic && report.failure.is_empty(), "{report:?}");
            assert_eq!(report.rewound_records, world.sites[1].set_aside);
        },
    );
}

/// Gives a partition of the source a committed transaction, which the producer knows nothing of.
pub(super) fn commit_to(world: &mut World, at: TopicPartition) {
    let entries = [false, true].map(|is_commit| Entry { epoch: 0, transaction: 0, is_commit });
    world.sites[0].logs.entry(at).or_default().entries.extend(entries);
}

#[test]
fn a_failover_is_not_atomic_if_a_topic_that_is_younger_than_the_cut_was_overtaken() {
    let (mut world, at) = (World::linked(&terms()), TopicPartition { topic: id(2), partition: 0 });
    world.stalled.insert(orders(1));
    world.run(1_500);
    let (topic, link) = (at.topic, world.sites[0].link().map(|link| link.id));
    world.sites[0].cluster.create(topic, "shop.new");
    world.sites[0].cluster.apply(Fact::TopicLinked(TopicLinked { topic, link }));
    commit_to(&mut world, at);
    world.sites[0].logs.get_mut(&at).unwrap().trim(u64::MAX);
    world.run_until(5_000, |world| world.sites[1].logs.get(&at).is_some_and(|log| log.start > 0));
    (world.is_disconnected, world.is_producing) = (true, false);
    world.switch(1, Failover).unwrap();
    world.run_until(2_000, |world| world.takes_writes(1));
    let report = world.last_switch(1);
    assert!(!report.is_atomic && report.warnings.iter().any(|warning| warning.contains("shop.new")), "{report:?}");
}

#[test]
fn no_dry_run_is_atomic_once_an_overtaken_log_has_been_ordered_to_begin_anew() {
    let mut world = World::linked(&terms());
    world.stalled.extend([orders(0), orders(1)]);
    world.run(1_500);
    commit_to(&mut world, orders(0));
    world.sites[0].logs.get_mut(&orders(0)).unwrap().trim(u64::MAX);
    world.stalled.remove(&orders(0));
    world.run_until(5_000, |world| world.sites[1].cluster.image.links.foreign_log(orders(0)).rewinds() > 0);
    let request = SwitchLinkRequest { kind: Failover.into(), dry_run: true, ..Default::default() };
    let planned = world.switch_with(1, request).unwrap();
    assert!(!planned.is_atomic, "{planned:?}");
}

#[test]
fn a_restored_topic_is_not_taken_for_one_that_is_younger_than_the_cut() {
    for was_mirrored in [true, false] {
        let (mut world, at) = (World::new(), TopicPartition { topic: id(2), partition: 0 });
        world.sites[0].cluster.create(at.topic, "shop.old");
        commit_to(&mut world, at);
        if !was_mirrored {
            world.sites[0].cluster.delete(at.topic);
        }
        world.create(&terms()).unwrap();
        world.run(3_000);
        if was_mirrored {
            world.sites[0].cluster.delete(at.topic);
        }
        world.run(6_000);
        world.assert_healthy();

        // No cut with the topic is stored.
        world.stalled.insert(orders(1));
        world.run(1_500);
        let (topic, link) = (at.topic, world.sites[0].link().map(|link| link.id));
        world.sites[0].cluster.apply(Fact::TopicUndeleted(TopicUndeleted { topic, name: "shop.old".to_owned() }));
        world.sites[0].cluster.apply(Fact::TopicLinked(TopicLinked { topic, link }));
        world.run(2_500);
        assert_eq!(world.sites[1].log(at).committed(), [0]);
        (world.is_disconnected, world.is_producing) = (true, false);
        world.restart(1);
        world.switch(1, Failover).unwrap();
        world.run_until(200, |world| world.takes_writes(1));
        assert_eq!(world.sites[1].log(at).committed(), [0]);
        let report = world.last_switch(1);
        assert!(!report.is_atomic && report.warnings.iter().any(|warning| warning.contains("shop.old")), "{report:?}");
    }
}

#[test]
fn a_failover_tells_of_a_topic_that_the_mirror_has_not_created() {
    for (restarts, text) in [(false, "no copy of topic wages"), (true, "the cut leaves out topic")] {
        let mut world = World::linked(&terms());
        world.sites[0].cluster.create(id(2), "wages");
        world.sites[1].cluster.create(id(3), "wages");
        let topics = Some(PatternList { patterns: vec!["shop.*".to_owned(), "wages".to_owned()] });
        world.alter(0, AlterLinkRequest { topics, ..Default::default() }).unwrap();
        world.run(6_000);
        (world.is_disconnected, world.is_producing) = (true, false);
        if restarts {
            world.restart(1);
        }
        world.switch(1, Failover).unwrap();
        world.run(5_000);
        let report = world.last_switch(1);
        assert!(!report.is_atomic && report.warnings.iter().any(|warning| warning.contains(text)), "{report:?}");
    }
}

/// The owner is lost. The mirror has two plain records in `shop.offsets` and in `shop.plain`, of which the cut has one.
fn ahead_of_the_cut() -> (World, [TopicPartition; 2]) {
    ahead_of_the_cut_after(|_| {})
}

/// The same, with a change that is made before the link is created.
fn ahead_of_the_cut_after(change: fn(&mut World)) -> (World, [TopicPartition; 2]) {
    let (mut world, both) = (World::new(), [2, 3].map(|number| TopicPartition { topic: id(number), partition: 0 }));
    world.sites[0].cluster.create(id(2), "shop.offsets");
    world.sites[0].cluster.set(ConfigResource::Topic(id(2)), "cleanup.policy", "compact");
    world.sites[0].cluster.create(id(3), "shop.plain");
    change(&mut world);
    world.create(&terms()).unwrap();
    for _ in 0..2 {
        for at in both {
            let record = Entry { epoch: 0, transaction: 0, is_commit: false };
            world.sites[0].logs.entry(at).or_default().entries.push(record);
        }
        world.run(3_000);
        world.stalled.insert(orders(1));
        world.run(500);
    }
    (world.is_disconnected, world.is_producing) = (true, false);
    (world, both)
}

#[test]
fn a_failover_takes_offsets_back_to_the_cut_and_other_topics_only_if_asked() {
    for (at_cut, keep_all, ends) in [(false, false, [1, 2]), (true, false, [1, 1]), (false, true, [2, 2])] {
        for is_offline in [false, true] {
            let (mut world, both) = ahead_of_the_cut();
            world.sites[1].offline.extend(both.into_iter().filter(|_| is_offline));
            let request = SwitchLinkRequest { kind: Failover.into(), at_cut, keep_all, ..Default::default() };
            world.switch_with(1, request).unwrap();
            world.restart(1);
            world.run_until(5_000, |world| world.takes_writes(1));
            world.sites[1].offline.clear();
            world.run_until(2_000, |world| both.iter().all(|at| world.sites[1].takes_writes(*at, world.now)));
            assert_eq!(both.map(|at| world.sites[1].log(at).end()), ends);
            let report = world.last_switch(1);
            assert_eq!(report.rewound_records, world.sites[1].set_aside);
            assert_eq!(report.warnings.iter().any(|warning| warning.contains("shop.offsets may be ahead")), keep_all);
        }
    }
}

#[test]
fn a_mirror_that_cannot_copy_the_order_of_a_topic_yet_takes_it_back_to_the_cut() {
    let (mut world, both) = ahead_of_the_cut_after(|world| {
        let image = &mut world.sites[1].cluster.image;
        (image.cluster.metadata_version, image.batch_no) = (Feature::CutOrder.since() - 1, image.batch_no.next());
        world.sites[0].cluster.set(ConfigResource::Topic(id(3)), "cut.order", "before");
    });
    world.restart(1);
    world.switch(1, Failover).unwrap();
    world.run_until(5_000, |world| world.takes_writes(1));
    assert_eq!(both.map(|at| world.sites[1].log(at).end()), [1, 1]);
}

#[test]
fn a_failover_that_an_older_coordinator_could_finish_warns_that_offsets_may_be_ahead() {
    let (mut world, _) = ahead_of_the_cut_after(|world| world.sites[1].cluster.add_older_broker());
    world.switch(1, Failover).unwrap();
    world.run_until(5_000, |world| world.takes_writes(1));
    let warnings = world.last_switch(1).warnings;
    assert!(warnings.iter().any(|warning| warning.contains("shop.offsets may be ahead")), "{warnings:?}");
}

#[test]
fn a_failover_to_the_cut_of_an_older_release_warns_that_offsets_may_be_ahead() {
    let mut world = World::new();
    world.orders_cuts = false;
    world.sites[0].cluster.create(id(2), "shop.offsets");
    world.sites[0].cluster.set(ConfigResource::Topic(id(2)), "cleanup.policy", "compact");
    world.create(&terms()).unwrap();
    world.run(3_000);
    (world.is_disconnected, world.is_producing) = (true, false);
    world.switch(1, Failover).unwrap();
    world.run_until(5_000, |world| world.takes_writes(1));
    let report = world.last_switch(1);
    assert!(report.is_atomic && report.warnings.iter().any(|warning| warning.contains("shop.offsets may be ahead")));
}

#[test]
fn keep_all_rewinds_nothing_and_says_that_it_is_not_atomic() {
    let mut world = torn(&terms());
    world.switch_with(1, SwitchLinkRequest { kind: Failover.into(), keep_all: true, ..Default::default() }).unwrap();
    world.run_until(200, |world| world.takes_writes(1));
    assert_eq!((world.sites[1].set_aside, world.last_switch(1).is_atomic), (0, false));
}

#[test]
fn an_offline_partition_takes_no_writes_until_it_has_followed_the_failover() {
    let mut world = torn(&terms());
    world.sites[1].offline.insert(orders(0));
    world.switch(1, Failover).unwrap();
    world.run_until(3_500, |world| world.sites[1].takes_writes(orders(1), world.now));
    world.restart(1);
    world.run(2_000);
    assert!(!world.takes_writes(1) && world.problems(1).contains(&"link-partitions-waiting".to_owned()));
    world.sites[1].offline.clear();
    world.run_until(1_000, |world| world.takes_writes(1));
    assert_whole(&world);
    assert_eq!(world.last_switch(1).rewound_records, world.sites[1].set_aside);
}

#[test]
fn a_new_owner_takes_no_cut_until_all_partitions_have_followed_the_failover() {
    let mut world = torn(&terms());
    world.sites[1].offline.insert(orders(0));
    world.switch(1, Failover).unwrap();
    world.run_until(3_500, |world| world.sites[1].takes_writes(orders(1), world.now));
    world.sites[1].offline.clear();
    world.stalled.clear();
    (world.sites[1].refuses_rewinds, world.is_disconnected) = (true, false);
    world.run(8_000);
    world.switch(0, Resync).unwrap();
    world.run(8_000);
    assert!(!world.takes_writes(1));
    assert_eq!(world.describe(0).rpo_ms, None);
    world.sites[1].refuses_rewinds = false;
    world.run(8_000);
    assert!(world.takes_writes(1) && world.describe(0).rpo_ms.is_some());
}

#[test]
fn a_failover_goes_on_without_a_coordinator_that_has_the_offsets_of_the_cut() {
    let mut world = torn(&terms());
    world.run(1_500);
    world.sites[1].unwritable = Some(0);
    world.switch(1, Failover).unwrap();
    world.run_until(2_000, |world| world.takes_writes(1));
    assert_whole(&world);
    let report = world.last_switch(1);
    let about: Vec<_> = report.warnings.iter().filter(|warning| warning.contains("offsets")).collect();
    let only_names_it = matches!(about[..], [only] if only.starts_with("__consumer_offsets/0 was down"));
    assert!(report.is_atomic && only_names_it, "{report:?}");
}

#[test]
fn a_coordinator_without_groups_of_the_link_does_not_hold_up_the_others_on_its_broker() {
    let mut world = World::new();
    world.sites[1].cluster.grow(id(50), 2);
    world.sites[1].unwritable = Some(1 - coordinator_index("shop.billing", 2));
    world.create(&terms()).unwrap();
    world.run(3_000);
    (world.is_disconnected, world.is_producing) = (true, false);
    world.restart(1);
    world.switch(1, Failover).unwrap();
    world.run_until(2_000, |world| world.takes_writes(1));
    assert_whole(&world);
}

#[test]
fn a_link_that_the_old_owner_deletes_stays_until_its_partitions_have_followed_the_failover() {
    let mut world = torn(&terms());
    world.sites[1].offline.insert(orders(0));
    world.switch(1, Failover).unwrap();
    world.run_until(3_500, |world| world.sites[1].takes_writes(orders(1), world.now));
    world.is_disconnected = false;
    world.run_until(12_000, |world| world.sites[0].state() == Some(Fenced));
    world.run(500);
    world.ask(0, Request::Delete(DeleteLinkRequest { name: "dr".to_owned(), force: true })).unwrap();
    world.run(2_000);
    assert!(world.states() == [None, Some(Owning)] && !world.takes_writes(1));
    world.sites[1].offline.clear();
    world.run_until(2_000, |world| world.states() == [None, None]);
    assert_whole(&world);
}

fn linked_without_late_imports() -> World {
    let mut world = World::new();
    for site in 0..2 {
        world.sites[site].cluster.image.cluster.metadata_version = Feature::LateImports.since() - 1;
        world.restart(site);
    }
    world.create(&terms()).unwrap();
    world.run(3_000);
    world
}

/// The owner is lost, and the mirror's coordinator of groups has been down for some cuts.
pub(super) fn with_older_offsets() -> World {
    let mut world = World::linked(&terms());
    world.sites[1].unwritable = Some(0);
    world.run(3_000);
    (world.is_disconnected, world.is_producing) = (true, false);
    world
}

pub(super) fn is_group_awaited(world: &World) -> bool {
    world.sites[1].cluster.image.links.awaits_group("shop.billing")
}

#[test]
fn a_failover_opens_without_a_coordinator_whose_groups_get_the_offsets_of_the_cut_later() {
    let switch = |world: &mut World| {
        command(world, 1, Failover);
        world.run_until(4_000, |world| world.takes_writes(1));
        assert!(is_group_awaited(world));
        world.sites[1].unwritable = None;
        world.run_until(1_000, |world| !is_group_awaited(world));
    };
    with_every_crash(with_older_offsets, switch, |world| {
        assert_whole(world);
        assert!(world.last_switch(1).is_atomic);
    });
}

#[test]
fn the_end_of_a_slow_switchover_is_not_reported_as_a_link_without_an_owner() {
    let mut world = World::linked(&terms());
    world.sites[0].open_transactions = 1;
    world.switch(1, Switchover).unwrap();
    world.run(6_000);
    (world.sites[0].open_transactions, world.sites[1].refuses_links) = (0, true);
    world.run_until(3_000, |world| world.sites[0].state() == Some(Mirroring));
    world.run(500);
    assert!(!world.problems(1).contains(&"link-no-owner".to_owned()));
}

#[test]
fn a_link_that_awaits_a_coordinator_says_so_and_keeps_its_groups() {
    let mut world = with_older_offsets();
    world.switch(1, Failover).unwrap();
    world.run(3_000);
    assert!(world.problems(1).contains(&"link-partitions-waiting".to_owned()));
    let request = AlterLinkRequest { groups: Some(PatternList::default()), ..Default::default() };
    assert!(world.alter(1, request).unwrap_err().message.contains("__consumer_offsets/0"));
    let delete = Request::Delete(DeleteLinkRequest { name: "dr".to_owned(), force: false });
    assert!(world.ask(1, delete).unwrap_err().message.contains("older offsets"));
}

#[test]
fn stale_transactional_ids_stay_closed_after_a_failover_until_they_are_forgotten() {
    for keep_all in [false, true] {
        let mut world = World::linked(&terms());
        world.sites[0].is_transaction_log_down = true;
        world.switch(1, Switchover).unwrap();
        world.run(5_000);
        (world.is_disconnected, world.is_producing) = (true, false);
        world.switch_with(0, SwitchLinkRequest { kind: Failover.into(), keep_all, ..Default::default() }).unwrap();
        world.run_until(2_000, |world| world.takes_writes(0));
        world.restart(0);
        world.run(3_000);
        assert!(world.sites[0].cluster.link().imports_id("shop.app"));
        world.sites[0].is_transaction_log_down = false;
        world.run_until(500, |world| !world.sites[0].cluster.link().imports_id("shop.app"));
        assert_eq!(world.sites[0].transactional_ids, []);
    }
}

#[test]
fn a_new_coordinator_still_knows_that_the_lost_owner_had_stopped_holding_compaction_back() {
    let (mut world, _) = ahead_of_the_cut();
    (world.is_disconnected, world.sites[0].is_short_of_room) = (false, true);
    world.run(5_000);
    world.is_disconnected = true;
    world.restart(1);
    world.switch(1, Failover).unwrap();
    world.run(1_000);
    assert!(world.last_switch(1).outcomes.iter().any(|outcome| outcome.may_lack_values));
}

#[test]
fn a_failover_names_the_records_whose_keys_compaction_may_have_left_without_a_value() {
    for is_unheld in [false, true] {
        let (mut world, _) = ahead_of_the_cut();
        world.sites[1].is_short_of_room = is_unheld;
        world.run(3_000);
        let request = |dry_run| SwitchLinkRequest { kind: Failover.into(), dry_run, ..Default::default() };
        let planned = world.switch_with(1, request(true)).unwrap();
        world.switch_with(1, request(false)).unwrap();
        world.run(1_000);
        for report in [planned, world.last_switch(1)] {
            let is_named =
                report.warnings.iter().any(|warning| warning.contains("shop.offsets/0 from offset 1 to 1 may"));
            assert_eq!(is_named, is_unheld, "{report:?}");
            assert!(report.outcomes.iter().all(|of| of.may_lack_values == (is_unheld && of.topic == "shop.offsets")));
        }
    }
}

#[test]
fn a_switch_waits_for_a_coordinator_with_older_offsets_unless_the_operator_gives_up_atomicity() {
    for gives_up in [false, true] {
        let mut world = linked_without_late_imports();
        world.sites[1].unwritable = Some(0);
        world.run(7_000);
        assert!(world.switch(1, Switchover).unwrap_err().message.contains("cannot be stored here"));
        (world.is_disconnected, world.is_producing) = (true, false);
        world.switch(1, Failover).unwrap();
        world.run(10_000);
        let keep_all =
            |dry_run| SwitchLinkRequest { kind: Failover.into(), keep_all: true, dry_run, ..Default::default() };
        let names_the_group = |text: &String| text.contains("group shop.billing");
        assert!(world.switch_with(1, keep_all(true)).unwrap().warnings.iter().any(names_the_group));
        world.run(100);
        assert_eq!(world.sites[1].state(), Some(Stopping));
        assert!(world.describe(1).problems.iter().any(|problem| names_the_group(&problem.cure)));
        if gives_up {
            world.switch_with(1, keep_all(false)).unwrap();
        } else {
            world.sites[1].unwritable = None;
        }
        world.run_until(500, |world| world.takes_writes(1));
        let report = world.last_switch(1);
        assert_eq!((report.is_atomic, report.warnings.iter().any(names_the_group)), (!gives_up, gives_up));
        if !gives_up {
            assert_whole(&world);
        }
    }
}

#[test]
fn a_failover_waits_for_a_transaction_coordinator_only_if_that_may_have_stale_ids() {
    let mut world = torn(&terms());
    world.sites[1].is_transaction_log_down = true;
    world.switch(1, Failover).unwrap();
    world.run_until(10_000, |world| world.takes_writes(1));

    for (is_stale, gives_up) in [(false, false), (true, false), (true, true)] {
        let mut world = linked_without_late_imports();
        world.sites[0].is_transaction_log_down = is_stale;
        world.switch(1, Switchover).unwrap();
        world.run(5_000);
        world.restart(0);
        world.run(3_000);
        (world.is_disconnected, world.is_producing, world.sites[0].is_transaction_log_down) = (true, false, true);
        world.switch(0, Failover).unwrap();
        world.run(10_000);
        assert_eq!(world.takes_writes(0), !is_stale);
        let names_the_risk = |text: &String| text.contains("a lost transaction was committed");
        assert_eq!(world.describe(0).problems.iter().any(|problem| names_the_risk(&problem.cure)), is_stale);
        if gives_up {
            let keep_all = SwitchLinkRequest { kind: Failover.into(), keep_all: true, ..Default::default() };
            world.switch_with(0, keep_all).unwrap();
        } else {
            world.sites[0].is_transaction_log_down = false;
        }
        world.run_until(500, |world| world.takes_writes(0));
        assert_eq!(world.last_switch(0).warnings.iter().any(names_the_risk), gives_up);
        assert_eq!(world.sites[0].transactional_ids.is_empty(), !gives_up);
    }
}

#[test]
fn with_a_bound_the_source_stops_before_the_mirror_opens() {
    for (restarts, lowers) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut world = World::linked(&bound(6_000));
        world.is_disconnected = true;
        if lowers {
            // The source does not hear of it.
            world.alter(1, AlterLinkRequest { max_lag_ms: Some(2_000), ..Default::default() }).unwrap();
        }
        world.switch(1, Failover).unwrap();
        if restarts {
            world.run(500);
            (0..2).for_each(|site| world.restart(site));
        }
        world.run_until(7_500, |world| world.takes_writes(1));
        world.run(1_000);
        assert!(!world.has_had_two_writers && world.problems(0).contains(&"link-unreachable".to_owned()));
    }
}

#[test]
fn after_a_switchover_the_bound_is_promised_only_once_a_cut_under_it_is_stored() {
    let mut world = World::linked(&bound(6_000));
    let dry_run = || SwitchLinkRequest { kind: Failover.into(), dry_run: true, ..SwitchLinkRequest::default() };
    let warns = |world: &mut World| {
        world.switch_with(0, dry_run()).unwrap().warnings.iter().any(|warning| warning.contains("more than that"))
    };
    world.switch(1, Switchover).unwrap();
    world.run_until(3_000, |world| world.takes_writes(1));
    // The first cut is taken within milliseconds, and would be stored if it had nothing new.
    world.produce();
    world.stalled.insert(orders(0));
    world.run(4_000);
    assert!(world.sites[1].link().unwrap().is_mirrored);
    assert!(warns(&mut world), "{:?}", world.switch_with(0, dry_run()));
    world.stalled.clear();
    world.run(3_000);
    assert!(!warns(&mut world));
}

/// Both sites have taken writes, and site 0 has heard that it has lost.
pub(super) fn fenced() -> World {
    fenced_after(|_| {})
}

/// Likewise, with a change of which site 1 hears nothing.
pub(super) fn fenced_after(change: impl FnOnce(&mut World)) -> World {
    let mut world = World::linked(&terms());
    world.is_disconnected = true;
    change(&mut world);
    world.switch(1, Failover).unwrap();
    world.run(500);
    (world.is_disconnected, world.is_producing) = (false, false);
    world.run_until(12_000, |world| world.sites[0].state() == Some(Fenced));
    world.run(2_500);
    world
}

#[test]
fn the_old_owner_is_fenced_and_a_resync_sets_only_the_difference_aside() {
    let mut world = fenced();
    assert_eq!((world.problems(0), world.sites[0].transactional_ids.len()), (vec!["link-fenced".to_owned()], 0));
    assert!(world.sites[0].is_owner_open, "its clients can be sent on");
    let request = SwitchLinkRequest { kind: Resync.into(), dry_run: true, ..Default::default() };
    let planned = world.switch_with(0, request).unwrap().rewound_records;
    assert!(planned > 0 && planned < world.sites[0].log(orders(0)).end() && world.sites[0].set_aside == 0);
    world.switch(0, Resync).unwrap();
    world.run(6_000);
    assert_eq!((world.last_switch(0).rewound_records, world.sites[0].set_aside), (planned, planned));
    world.assert_healthy();
    world.switch(0, Switchover).unwrap();
    world.run_until(2_000, |world| world.takes_writes(0));
}

#[test]
fn a_failover_straight_back_is_refused_until_the_fenced_owner_has_finished_its_commits() {
    let without_ids = Terms { transactional_ids: Default::default(), ..terms() };
    for (terms, gives_up) in [(terms(), false), (without_ids, false), (terms(), true)] {
        let mut world = World::linked(&terms);
        world.sites[0].is_transaction_log_down = true;
        world.switch(1, Failover).unwrap();
        world.run_until(12_000, |world| world.sites[0].state() == Some(Fenced));
        world.is_disconnected = true;
        world.run(100);
        assert_eq!(world.switch(0, Failover).unwrap_err().code, ErrorCode::NotCoordinator, "brokers ask again");
        world.restart(0);
        world.run(20_000);
        let names_the_risk = |text: &String| text.contains("may be aborted in some of its partitions");
        let refusal = world.switch(0, Failover).unwrap_err();
        assert!(refusal.code == ErrorCode::WrongLinkState && names_the_risk(&refusal.message), "{refusal}");
        world.sites[0].is_transaction_log_down = gives_up;
        world.run(1_000);
        assert_eq!(world.sites[0].state(), Some(Fenced), "a refused failover does not happen later");
        let request = SwitchLinkRequest { kind: Failover.into(), keep_all: gives_up, ..Default::default() };
        world.switch_with(0, request).unwrap();
        world.run_until(10_000, |world| world.takes_writes(0));
        assert_eq!(world.last_switch(0).warnings.iter().any(names_the_risk), gives_up);
    }
}

#[test]
fn a_former_owner_shows_no_cut_until_it_has_stored_one() {
    let mut world = fenced();
    world.switch(0, Resync).unwrap();
    let mut seen = Vec::new();
    for _ in 0..600 {
        let shown = world.describe(0);
        let (topic, is_stored) = (&shown.topic_status[0], shown.cut_offsets.is_some());
        assert!(is_stored || (!topic.is_complete && topic.partitions[0].cut.is_none()), "{shown:?}");
        seen.push(topic.is_complete);
        world.run(10);
    }
    seen.dedup();
    assert_eq!(seen, [false, true]);
}

#[test]
fn a_resync_empties_a_partition_that_only_the_former_owner_has_and_the_link_can_go_back() {
    let mut world = fenced_after(|world| {
        world.sites[0].cluster.grow(id(1), 3);
        commit_to(world, orders(2));
    });
    let request = SwitchLinkRequest { kind: Resync.into(), dry_run: true, ..Default::default() };
    let planned = world.switch_with(0, request).unwrap();
    assert!(planned.outcomes.iter().any(|of| (of.partition, of.end, of.rewound_records) == (2, 0, 2)), "{planned:?}");
    world.switch(0, Resync).unwrap();
    world.run(6_000);
    let report = world.last_switch(0);
    assert_eq!((report.has_ended, &report.outcomes), (true, &planned.outcomes));
    assert_eq!((world.sites[0].log(orders(2)).end(), world.sites[0].set_aside), (0, report.rewound_records));
    assert_eq!(world.describe(0).lag_records, Some(0));
    assert!(world.sites[1].takes_writes(orders(2), world.now), "the owner has added it");
    world.switch(0, Switchover).unwrap();
    world.run_until(2_000, |world| world.takes_writes(0));
    world.run(6_000);
    assert!(world.sites[1].cluster.image.topics.partition(orders(2)).is_some());
    world.assert_healthy();
}

#[test]
fn a_resync_survives_a_crash_at_every_step() {
    let switch = |world: &mut World| {
        command(world, 0, Resync);
        world.run_until(5_000, |world| world.sites[0].state() == Some(Mirroring));
    };
    with_every_crash(fenced, switch, |world| {
        world.run(2_500);
        assert_eq!((&world.sites[0].logs, world.sites[0].offset()), (&world.sites[1].logs, world.sites[1].offset()));
        assert_eq!(world.last_switch(0).rewound_records, world.sites[0].set_aside);
    });
}

#[test]
fn a_source_that_has_restarted_writes_only_after_a_word_of_the_mirror_or_an_operator() {
    let mut world = World::linked(&terms());
    world.is_disconnected = true;
    world.restart(0);
    world.run(1_000);
    assert!(world.takes_writes(0), "a running broker keeps its permit");
    world.sites[0].gate = Gate::default();
    world.run(2_500);
    assert!(world.takes_writes(0), "and the coordinator that has seen it passes it on");
    world.sites[0].gate = Gate::default();
    world.restart(0);
    world.run(6_000);
    assert!(!world.takes_writes(0) && world.problems(0).contains(&"link-waiting-for-peer".to_owned()));
    world.switch(0, Reopen).unwrap();
    world.run_until(100, |world| world.takes_writes(0));
    assert_eq!(world.switch(0, Reopen).unwrap_err().code, ErrorCode::WrongLinkState);
}

#[test]
fn a_source_that_starts_after_a_failover_takes_no_write() {
    let mut world = torn(&terms());
    world.switch(1, Failover).unwrap();
    world.sites[0].gate = Gate::default();
    world.restart(0);
    world.is_disconnected = false;
    world.run(12_000);
    assert_eq!((world.states(), world.has_had_two_writers), ([Some(Fenced), Some(Owning)], false));
}

#[test]
fn a_new_coordinator_refuses_no_resync_before_it_has_called_the_owner() {
    let mut world = torn(&terms());
    world.switch(1, Failover).unwrap();
    world.is_disconnected = false;
    world.run(12_000);
    world.restart(0);
    assert_eq!(world.switch(0, Resync).unwrap_err().code, ErrorCode::NotCoordinator);
    world.run(1_000);
    world.switch(0, Resync).unwrap();
}

#[test]
fn a_resync_waits_for_an_owner_that_was_still_opening_when_it_fenced_this_cluster() {
    let mut world = torn(&terms());
    world.is_disconnected = false;
    world.switch(1, Failover).unwrap();
    world.run_until(2_000, |world| world.sites[0].state() == Some(Fenced));
    assert_eq!(world.switch(0, Resync).unwrap_err().code, ErrorCode::NotCoordinator);
    world.run(1_500);
    world.switch(0, Resync).unwrap();
}

#[test]
fn a_resync_waits_through_failed_calls_and_is_refused_only_when_the_owner_stays_silent() {
    for is_new_coordinator in [true, false] {
        let mut world = torn(&terms());
        world.switch(1, Failover).unwrap();
        world.is_disconnected = false;
        world.run(12_000);
        world.refuses_calls = true;
        if is_new_coordinator {
            world.restart(0);
        }
        world.run(5_000);
        assert_eq!(world.switch(0, Resync).unwrap_err().code, ErrorCode::NotCoordinator);
        world.run(4_000);
        let refusal = world.switch(0, Resync).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::WrongLinkState);
        assert!(refusal.message.contains("its owner does not answer (connection refused)"), "{refusal:?}");
        world.refuses_calls = false;
        world.run(2_000);
        world.switch(0, Resync).unwrap();
    }
}

#[test]
fn of_two_owners_in_one_turn_exactly_one_stays_and_both_report_it() {
    let mut world = torn(&terms());
    world.switch(1, Failover).unwrap();
    let link = world.sites[0].link().unwrap().clone();
    world.sites[0].cluster.apply(Fact::LinkSet(Link { turn: 2, step: link.step + 1, is_mirrored: false, ..link }));
    world.run(500);
    world.is_disconnected = false;
    world.run(15_000);
    assert_eq!(world.states().iter().filter(|state| **state == Some(Owning)).count(), 1, "{:?}", world.states());
    assert!((0..2).all(|site| world.problems(site).contains(&"link-two-owners".to_owned())));
}

fn from_kafka() -> World {
    let mut world = World::new();
    world.is_kafka = true;
    assert_eq!(world.create(&bound(5_000)).unwrap_err().code, ErrorCode::InvalidRequest);
    world.create(&terms()).unwrap();
    world.run(3_000);
    world
}

#[test]
fn a_switchover_from_kafka_needs_it_to_stand_still_and_says_what_has_moved() {
    let mut world = from_kafka();
    world.switch(1, Switchover).unwrap();
    world.run(31_000);
    assert!(world.last_switch(1).failure.contains("written to shop.orders/0"), "{:?}", world.last_switch(1));
    assert_eq!(world.sites[1].state(), Some(Mirroring));
    world.is_producing = false;
    world.switch(1, Switchover).unwrap();
    assert!(world.run_until(5_000, |world| world.takes_writes(1)) >= 3_000);
    assert_eq!((&world.sites[1].logs, world.sites[1].offset()), (&world.sites[0].logs, world.sites[0].offset()));
    world.is_disconnected = true;
    world.restart(1);
    world.run(20_000);
    assert!(world.takes_writes(1) && world.problems(1).is_empty());
}

#[test]
fn a_switchover_waits_for_a_new_standstill_once_kafka_has_refused_a_cut() {
    let mut world = from_kafka();
    world.stalled.insert(orders(0));
    world.run(200);
    world.is_producing = false;
    world.switch(1, Switchover).unwrap();
    // Kafka stands still for long enough, but the mirror lacks the last records.
    world.run(5_000);
    world.no_cut = "group shop.billing has offsets in an open transaction";
    world.run(1_000);
    world.stalled.clear();
    world.run(2_000);
    assert_eq!(world.sites[1].state(), Some(TakingOver));
    world.no_cut = "";
    assert!(world.run_until(6_000, |world| world.takes_writes(1)) >= 3_000);
}

#[test]
fn a_failover_names_a_group_that_kafka_no_longer_shows() {
    for is_hidden in [false, true] {
        let mut world = from_kafka();
        world.is_producing = false;
        world.sites[0].groups.retain(|_| !is_hidden);
        world.run(3_000);
        world.is_disconnected = true;
        world.restart(1);
        world.run(1_000);
        let warnings = world.switch(1, Failover).unwrap().warnings.concat();
        assert_eq!(warnings.contains("offsets in linked topics for group shop.billing"), is_hidden, "{warnings}");
    }
}

fn from_kafka_with_a_denied_group() -> World {
    let mut world = from_kafka();
    world.denied_group = "shop.billing";
    world.run(6_000);
    assert_eq!(world.problems(1), ["link-group-hidden"]);
    world
}

#[test]
fn every_coordinator_reports_a_group_that_kafka_hides_and_warns_of_it_in_a_failover() {
    let mut world = from_kafka_with_a_denied_group();
    for is_disconnected in [false, true] {
        world.is_disconnected = is_disconnected;
        world.restart(1);
        for _ in 0..6 {
            world.run(500);
            assert!(world.problems(1).contains(&"link-group-hidden".to_owned()), "{is_disconnected}");
        }
    }
    let warnings = world.switch(1, Failover).unwrap().warnings.concat();
    assert!(warnings.contains("may no longer describe group shop.billing"), "{warnings}");
}

#[test]
fn the_report_of_a_hidden_group_ends_once_kafka_shows_it_or_shows_that_it_is_gone() {
    for is_deleted in [false, true] {
        let mut world = from_kafka_with_a_denied_group();
        (world.is_producing, world.denied_group) = (false, "");
        world.sites[0].groups.retain(|_| !is_deleted);
        world.run(3_000);
        assert_eq!(world.describe(1).problems, [], "{is_deleted}");
        world.denied_group = "shop.billing";
        world.run(4_000);
        assert_eq!(world.problems(1), ["link-group-hidden"], "{is_deleted}");
    }
}

#[test]
fn a_switchover_names_a_group_that_kafka_no_longer_shows() {
    let mut world = from_kafka();
    world.is_producing = false;
    for is_hidden in [false, true] {
        world.sites[0].groups.retain(|_| !is_hidden);
        world.run(3_000);
        let request = SwitchLinkRequest { kind: Switchover.into(), dry_run: true, ..Default::default() };
        let warnings = world.switch_with(1, request).unwrap().warnings.concat();
        assert_eq!(warnings.contains("offsets in linked topics for group shop.billing"), is_hidden, "{warnings}");
    }
}

#[test]
fn a_switchover_is_refused_and_a_failover_warns_if_kafka_may_hide_groups() {
    let mut world = from_kafka();
    (world.is_producing, world.groups_unchecked) = (false, "allow it Describe");
    world.run(3_000);
    assert_eq!(world.problems(1), ["link-access-incomplete"]);
    assert!(world.switch(1, Switchover).unwrap_err().message.ends_with("because allow it Describe"));
    world.is_disconnected = true;
    let warnings = world.switch(1, Failover).unwrap().warnings.concat();
    assert!(warnings.contains("offsets of some groups may be older"), "{warnings}");
}

#[test]
fn a_dry_run_says_what_kafka_would_or_might_refuse_in_a_switchover() {
    let mut world = from_kafka();
    let dry_run = || SwitchLinkRequest { kind: Switchover.into(), dry_run: true, ..Default::default() };
    (world.is_producing, world.switchover_refusal) = (false, "allow it Describe");
    world.run(3_000);
    assert!(world.switch_with(1, dry_run()).unwrap_err().message.ends_with("because allow it Describe"));
    (world.switchover_refusal, world.switchover_warning) = ("", "pause the others");
    world.run(3_000);
    let warnings = world.switch_with(1, dry_run()).unwrap().warnings.concat();
    assert!(warnings.contains("pause the others"), "{warnings}");
}

#[test]
fn a_failover_from_kafka_says_that_it_is_not_atomic() {
    let mut world = from_kafka();
    world.is_disconnected = true;
    world.switch(1, Failover).unwrap();
    world.run_until(200, |world| world.takes_writes(1));
    let report = world.last_switch(1);
    assert!(!report.is_atomic && report.warnings.iter().any(|warning| warning.contains("not atomic")));
}

#[test]
fn a_new_coordinator_waits_only_for_the_rest_of_the_bound_since_the_last_cut() {
    for (has_new_cut, within_ms) in [(false, 9_000), (true, 22_500)] {
        let mut world = World::linked(&bound(20_000));
        world.is_disconnected = true;
        world.run(16_000);
        if has_new_cut {
            world.is_disconnected = false;
            world.run(8_000);
            world.is_disconnected = true;
        }
        world.restart(1);
        world.switch(1, Failover).unwrap();
        world.run_until(within_ms, |world| world.takes_writes(1));
        world.run(1_000);
        assert!(!world.has_had_two_writers);
    }
}

#[test]
fn a_failover_waits_for_rewinds_as_long_as_they_get_on() {
    let mut world = torn(&terms());
    world.sites[1].cluster.grow(id(1), 6);
    world.switch(1, Failover).unwrap();
    world.run_until(200, |world| world.sites[1].set_aside > 0);
    world.sites[1].offline.extend((0..6).map(orders));
    for _ in 0..6 {
        world.run(1_000);
        assert_eq!(world.sites[1].state(), Some(Stopping));
        world.sites[1].offline.pop_first();
    }
    world.run_until(200, |world| world.takes_writes(1));
    assert!(world.last_switch(1).outcomes.iter().all(|outcome| !outcome.is_waiting));
}

#[test]
fn a_switchover_carries_the_members_of_a_group_that_has_committed_nothing() {
    let mut world = World::linked(&terms());
    world.is_producing = false;
    let group = &mut world.sites[0].groups[0];
    (group.offsets, group.members) = (Vec::new(), vec![Default::default()]);
    world.switch(1, Switchover).unwrap();
    world.run_until(2_000, |world| world.takes_writes(1));
    assert!(matches!(&world.sites[1].groups[..], [only] if only.members.len() == 1));
}

#[test]
fn the_members_of_a_switchover_outlast_a_change_of_either_coordinator() {
    let prepare = || {
        let mut world = World::linked(&terms());
        (world.is_producing, world.sites[0].groups[0].members) = (false, vec![Default::default()]);
        world
    };
    let switch = |world: &mut World| {
        command(world, 1, Switchover);
        world.run_until(5_000, |world| world.takes_writes(1));
    };
    with_every_crash(prepare, switch, |world| assert_eq!(world.sites[1].groups[0].members.len(), 1));
}

#[test]
fn cuts_are_whole_without_the_coordinators_that_were_down_in_the_failover() {
    // In the second, the coordinator has had the cut's offsets before it failed.
    for mut world in [with_older_offsets(), torn(&terms())] {
        (world.sites[1].unwritable, world.sites[1].is_transaction_log_down) = (Some(0), true);
        world.switch(1, Failover).unwrap();
        world.run_until(4_000, |world| world.takes_writes(1));
        let offset = 2 * world.sites[1].log(orders(0)).committed().len() as i64;
        world.is_disconnected = false;
        world.run_until(12_000, |world| world.sites[0].state() == Some(Fenced));
        world.restart(1);
        world.run(2_500);
        world.switch(0, Resync).unwrap();
        world.is_producing = true;
        world.run(10_000);
        assert!(is_group_awaited(&world) && world.describe(0).rpo_ms.is_some_and(|rpo_ms| rpo_ms < 2_000));
        world.switch(0, Switchover).unwrap();
        world.run(2_000);
        assert!(world.last_switch(0).failure.contains("earlier failover"));
        (world.is_disconnected, world.is_producing) = (true, false);
        world.switch(0, Failover).unwrap();
        world.run(2_000);
        assert_eq!((world.last_switch(0).is_atomic, world.sites[0].offset()), (true, Some(offset)));
    }
}

#[test]
fn no_cut_leaves_out_a_coordinator_that_may_have_been_released() {
    let mut world = with_older_offsets();
    world.switch(1, Failover).unwrap();
    world.run(3_000);
    world.is_disconnected = false;
    world.run(14_000);
    world.switch(0, Resync).unwrap();
    world.run(4_000);
    world.sites[1].unwritable = None;
    for is_pending in [true, false] {
        world.sites[1].refuses_links = is_pending;
        world.run(5_000);
        assert_eq!(world.describe(0).rpo_ms.unwrap() > 3_000, is_pending);
    }
}

#[test]
fn a_dry_run_reckons_with_a_rewind_that_has_timed_out_also_when_the_owner_is_gone() {
    let mut world = World::linked(&terms());
    world.stalled.insert(orders(0));
    world.run(1_500);
    world.sites[1].refuses_rewinds = true;
    world.sites[0].logs.get_mut(&orders(0)).unwrap().trim(u64::MAX);
    world.run(3_000);
    world.is_disconnected = true;
    world.run(5_000);
    let request = SwitchLinkRequest { kind: Failover.into(), dry_run: true, ..Default::default() };
    let planned = world.switch_with(1, request).unwrap();
    assert_eq!((planned.is_atomic, planned.rpo_ms), (false, None));
}
