//! What events say about decisions, and how they are bounded, written and logged.

use super::*;
use crate::decide::limits::{EVENT_WINDOW_MS, EVENTS_PER_KIND, EVENTS_PER_WINDOW};
use crate::decide::tests::scene::*;
use crate::decide::tests::world::*;
use protocol::error::ErrorCode;
use protocol::metadata::backup::{Backup, Restore};
use protocol::metadata::links::{Link, LinkState};
use protocol::metadata::record::{
    Fact, LeaderChange, MetadataVersionFinalized, PartitionChange, PartitionsChanged, RecoveryState, RestoreEnded,
};
use protocol::metadata::recovery::{begin_again, next_incarnation};
use protocol::metadata::snapshot;
use protocol::testing::{FactGen, applied};

/// Records these facts as the decisions of a tick, without applying them.
fn record(world: &mut World, facts: &[Fact]) {
    let round = Round { image: &world.image, sessions: &world.sessions, now: world.now(), commands: Vec::new() };
    world.recorder.record(&round, facts);
}

/// Lets ticks write the events that wait, and returns the number of batches.
fn write(world: &mut World) -> usize {
    let (mut facts, commands) = (Vec::new(), vec![&Command::Tick]);
    let round = Round { image: &world.image, sessions: &world.sessions, now: world.now(), commands };
    world.recorder.append_to(&round, &mut facts);
    if facts.is_empty() {
        return 0;
    }
    world.apply(facts);
    1 + write(world)
}

/// The events that were not logged yet.
fn lines(world: &mut World) -> Vec<String> {
    world
        .recorder
        .take_new()
        .iter()
        .map(|event| format!("{} {}: {}", event.kind, subject(event), event.reason))
        .collect()
}

#[track_caller]
fn assert_logs(world: &mut World, beginnings: &[&str]) {
    let lines = lines(world);
    let mut rest = lines.iter();
    for beginning in beginnings {
        assert!(rest.any(|line| line.starts_with(beginning)), "{beginning} is not in its place in {lines:#?}");
    }
}

/// A cluster whose controller has been active for long enough to write events on their own.
fn settled() -> World {
    let mut world = Scene::at(&THREE_SITES).world;
    lines(&mut world);
    world
}

/// A fact whose reason differs for each number.
fn upgraded(version: u16) -> Fact {
    Fact::MetadataVersionFinalized(MetadataVersionFinalized { version })
}

#[test]
fn ten_thousand_elections_after_a_fencing_are_one_event() {
    let mut world = settled();
    for number in 0..10 {
        world.topic(&format!("t{number}"), 3_000, 3, &[]);
    }
    assert_eq!(world.image.topics.led_count(b(1)), 10_000);
    world.kill(&[1]);
    assert_logs(&mut world, &["broker-fenced broker 1: it sent no heartbeat for"]);
    write(&mut world);
    let elections: Vec<_> = world.image.events.of_kind("election").map(|e| (e.count, e.reason.as_str())).collect();
    assert_eq!(elections, [(10_000, "the leader was fenced")]);
}

#[test]
fn the_loss_and_return_of_a_data_centre_are_explained() {
    let mut scene = Scene::at(&TWO_BY_TWO);
    scene.topic("t", &[1, 3, 2, 4], &[SURVIVE_DC]);
    scene.kill(&[1, 2]);
    let degraded = "rule-degraded t/0: a data centre's replicas are out, so 2 replicas in 1 data centre";
    assert_logs(&mut scene.world, &["broker-fenced broker 1, broker 2", "dc-lost data centre eu/dc1", degraded]);
    scene.revive(&[1, 2]);
    scene.pass(15_000);
    assert_logs(&mut scene.world, &["broker-unfenced broker 1, broker 2", "rule-restored t/0"]);
}

#[test]
fn elections_say_what_was_wrong_with_the_leader() {
    let mut scene = Scene::at(&THREE_SITES);
    scene.topic("t", &[1, 2, 3], &[]);
    scene.hangs.insert(1, scene.world.mono);
    scene.pass(15_000);
    assert_logs(&mut scene.world, &["election t/0 (broker 2): the leader hangs"]);
    scene.world.restart(2, 2);
    assert_logs(
        &mut scene.world,
        &["broker-fenced broker 2: it registered again", "broker-registered broker 2: it restarted"],
    );
}

#[test]
fn unclean_and_marked_elections_are_told_apart() {
    let mut scene = Scene::at(&THREE_SITES);
    let at = scene.topic("t", &[1, 2], &[("min.insync.replicas", "1")]);
    let world = &mut scene.world;
    world.set_isr(at, &[1]);
    world.kill(&[1]);
    assert_logs(world, &["isr-shrunk t/0 (broker 2)", "partition-offline t/0: the leader was fenced"]);

    let (leader, recovery) = (LeaderChange::Broker(b(2)), Some(RecoveryState::Recovering));
    let changes = vec![PartitionChange { leader, recovery, ..PartitionChange::default() }];
    record(world, &[Fact::PartitionsChanged(PartitionsChanged { topic: at.topic, changes })]);
    assert_logs(world, &["election-marked t/0 (broker 2)"]);

    world.report_end(at, 2, 70);
    world.elect(wire::ElectLeadersRequest { unclean: true, now: true, ..election("t") });
    assert_logs(world, &["election-unclean t/0 (broker 2, offset 70): an operator asked for it"]);
}

#[test]
fn deleted_topics_and_restores_are_named() {
    let mut world = settled();
    world.topic("t", 1, 3, &[]);
    world.delete("t");
    world.catch_up();
    world
        .execute(wire::RestoreTopicRequest { topic: "t".to_owned(), new_name: "u".to_owned(), ..Default::default() })
        .expect("restored");
    assert_logs(&mut world, &["topic-deleted topic t: a client", "topic-restored topic u: a client"]);

    let restore = Restore { is_whole: true, cut: 7, ..Restore::default() };
    let end = RestoreEnded { id: restore.id, is_cancelled: false, skipped_records: 0, at_ms: 0 };
    record(&mut world, &[Fact::RestoreBegan(restore.clone())]);
    world.image.backup.restore = Some(restore);
    record(&mut world, &[Fact::RestoreEnded(end)]);
    assert_logs(&mut world, &["restore-began the cluster: an operator chose cut 7", "restore-ended the cluster: all"]);
}

#[test]
fn a_failover_of_a_link_differs_from_a_switchover() {
    use LinkState::{Fenced, Mirroring, Owning, Resyncing, Stopping, TakingOver};
    let mut world = settled();
    let states = [Mirroring, Mirroring, Stopping, Owning, Fenced, Resyncing, Mirroring, TakingOver, Stopping];
    for (step, state) in (1..).zip(states) {
        let id = protocol::ids::LinkId(uuid::Uuid::from_u128(1));
        let facts = vec![Fact::LinkSet(Link { id, name: "dr".to_owned(), state, turn: 1, step, ..Link::default() })];
        record(&mut world, &facts);
        world.apply(facts);
    }
    let kinds: Vec<_> = world.recorder.take_new().into_iter().map(|event| event.kind).collect();
    let expected = ["created", "failover", "owned", "fenced", "resync", "resync", "switchover", "switchover"];
    assert_eq!(kinds, expected.map(|kind| format!("link-{kind}")));
}

#[test]
fn every_legal_batch_can_be_described_and_the_manual_has_its_kinds() {
    let manual = include_str!("../../../../docs/operations/events.md");
    for seed in 0..20 {
        let mut world = World { image: MetadataImage::default(), ..World::empty() };
        for facts in FactGen::history(seed, 600).chunks(7) {
            record(&mut world, facts);
            world.image = applied(&world.image, facts).0;
        }
        for event in world.recorder.take_new() {
            assert!(manual.contains(&format!("`{}`", event.kind)), "{event:?}");
        }
    }
}

#[test]
fn a_flood_is_counted_in_full_but_logged_at_a_bounded_rate() {
    let mut world = settled();
    let mut logged = 0;
    for version in 0..1_000 {
        world.mono += 1;
        record(&mut world, &[upgraded(version)]);
        logged += lines(&mut world).len() + world.recorder.take_totals(WALL_0 + world.mono).len();
    }
    assert_eq!(logged, EVENTS_PER_WINDOW + 1);
    let totals = world.recorder.take_totals(WALL_0 + world.mono + EVENT_WINDOW_MS);
    assert_eq!(Vec::from_iter(totals.iter().map(|event| event.count)), [1_000 - EVENTS_PER_WINDOW as u64]);
}

#[test]
fn a_flood_drops_only_its_own_kind_and_readers_are_told() {
    let mut world = settled();
    let began = world.now().wall;
    for version in 0..EVENTS_PER_KIND + 5 {
        world.mono += EVENT_WINDOW_MS;
        record(&mut world, &[upgraded(version)]);
    }
    write(&mut world);
    let until_ms = began + 5 * EVENT_WINDOW_MS;
    let all = list(&world.image, 0).expect("it keeps events");
    assert_eq!(all.events[0].kind, "broker-registered");
    assert_eq!(all.dropped, [wire::DroppedEvents { kind: "cluster-upgraded".to_owned(), until_ms }]);
    let later = list(&world.image, until_ms + 1).expect("it keeps events");
    assert_eq!((later.events.len(), later.dropped.len()), (EVENTS_PER_KIND.into(), 0));
    assert!(later.events.is_sorted_by_key(|event| event.at_ms));
}

#[test]
fn before_the_upgrade_events_are_logged_and_wait_to_be_written() {
    let mut world = World::formed(Feature::Events.since() - 1);
    world.start(1, "eu/dc1/r1", 1);
    world.pass(5_000, &[1]);
    assert_logs(&mut world, &["broker-registered broker 1: it is new"]);
    assert_eq!(write(&mut world), 0);
    record_incarnation(&mut world.image, None, WALL_0);
    assert_eq!(world.image.events.iter().count(), 0);
    assert_eq!(list(&world.image, 0).expect_err("too old").code, ErrorCode::UnsupportedVersion);
    world.apply(vec![upgraded(Feature::Events.since())]);
    write(&mut world);
    assert_eq!(world.image.events.of_kind("broker-registered").count(), 1);
}

#[test]
fn a_new_controller_writes_its_event_once_a_broker_has_confirmed_its_history() {
    let mut world = settled();
    world.sessions = Sessions::new(timers());
    world.sessions.takeover(&world.image, world.mono);
    world.recorder.take_over(&world.image, 2, 5, WALL_0);
    assert_eq!(lines(&mut world), ["controller-active controller 2: the controllers elected it for term 5"]);
    assert_eq!(write(&mut world), 0);
    world.pass(100, &[1, 2, 3]);
    assert_eq!(write(&mut world), 1);
}

#[test]
fn a_batch_of_unknown_outcome_is_logged_once_it_turns_out_to_be_applied() {
    let mut world = settled();
    world.recorder.take_over(&world.image, 1, 5, WALL_0);
    lines(&mut world);
    let before = world.recorder.clone();
    record(&mut world, &[upgraded(9)]);
    write(&mut world);
    world.recorder = before;
    for expected in [1, 0] {
        world.recorder.take_over(&world.image, 1, 5, WALL_0);
        assert_eq!(lines(&mut world).len(), expected);
    }
}

#[test]
fn events_outlast_a_recovery_and_a_snapshot() {
    let mut world = settled();
    write(&mut world);
    let earlier = list(&world.image, 0).expect("it keeps events").events;
    let mut first = begin_again(&world.image, next_incarnation(1, 7), 3);
    record_incarnation(&mut first, None, WALL_0);
    let image = snapshot::decode(snapshot::encode(&first)).expect("it was just written");
    assert!(!earlier.is_empty() && list(&image, 0).expect("it keeps events").events.starts_with(&earlier));
    world.recorder.take_over(&image, 4, 1, WALL_0);
    assert_logs(&mut world, &["quorum-recovered the controllers: `seawall quorum recover`", "controller-active"]);
}

#[test]
fn a_broker_is_not_shown_as_unfenced_before_it_was_fenced() {
    let mut events = protocol::metadata::events::EventsImage::default();
    for (kind, broker) in [("broker-unfenced", 1), ("broker-fenced", 2), ("broker-unfenced", 2)] {
        let decided = Event { kind: kind.to_owned(), count: 1, subjects: vec![broker.to_string()], ..Event::default() };
        events.put(super::recorder::place(&events, decided, 1_000));
    }
    let last = events.iter().max_by_key(|event| event.number).expect("there are events");
    assert_eq!((last.kind.as_str(), last.count), ("broker-unfenced", 1));
}

#[test]
fn a_recovery_says_whether_the_backup_runs() {
    let states = [(None, "no backup runs"), (Some(false), "far is stopped"), (Some(true), "runs to store far")];
    for (is_running, words) in states {
        let mut first = begin_again(&settled().image, next_incarnation(1, 7), 3);
        first.backup.backup =
            is_running.map(|is_running| Backup { store: "far".to_owned(), is_running, ..Backup::default() });
        record_incarnation(&mut first, None, WALL_0);
        assert!(first.events.of_kind("quorum-recovered").any(|event| event.reason.contains(words)), "{words}");
    }
}
