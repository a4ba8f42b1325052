//! `ChangeBackup`, terms, yielding, and what health says about them.

use super::*;
use crate::decide::command::{Command, Execute};
use crate::decide::health::{self, Kind};
use crate::decide::limits::{
    BACKUP_BEHIND_MS, BACKUP_RESUME_MS, BACKUP_SILENT_MS, DEFERRED_CHECK_MS, DRAIN_BLOCKED_MS, REPLICATION_CHECK_MS,
};
use crate::decide::replicas::drain;
use crate::decide::tests::world::*;
use protocol::ids::{HistoryId, LeaderEpoch, RestoreId, TopicId, TopicPartition};
use protocol::limits::LINK_EPOCH_GAP;
use protocol::metadata::backup::Restore;
use protocol::metadata::links::{Link, LinkState, Patterns, Terms};
use protocol::metadata::record::{BrokerRef, ConfigResource};
use protocol::metadata::recovery::{begin_again, next_incarnation};
use protocol::rpc::backup::{history_id_bytes, restore_id_bytes};
use protocol::rpc::convert::topic_id_bytes;
use protocol::vitals::Vitals;
use uuid::Uuid;

const ALL: &[u32] = &[1, 2, 3];
const SOURCE: TopicId = TopicId(Uuid::from_u128(77));

fn request(change: Change) -> wire::ChangeBackupRequest {
    wire::ChangeBackupRequest { change: Some(change), validate_only: false }
}

fn starting(store: &str, take_over: bool) -> wire::ChangeBackupRequest {
    let history = history_id_bytes(HistoryId(Uuid::from_u128(5)));
    request(Change::Start(wire::BeginBackup { store: store.to_owned(), history, is_encrypted: true, take_over }))
}

fn backed_up() -> World {
    let mut world = World::of(3);
    world.execute(starting("far", false)).expect("it starts");
    world
}

fn term(world: &World) -> Term {
    *world.image.backup.term().expect("there is an archivist")
}

fn restoring(id: u128, is_whole: bool, topic_count: u32, name: &str) -> wire::ChangeBackupRequest {
    let (id, store) = (RestoreId(Uuid::from_u128(id)), "far".to_owned());
    let restore = Restore { id, store, is_whole, topic_count, ..Restore::default() };
    let partitions = vec![wire::RestoredPartition { start: 70, last_epoch: 5 }];
    let topic = wire::RestoredTopic {
        source_id: topic_id_bytes(SOURCE),
        name: name.to_owned(),
        partitions,
        ..Default::default()
    };
    request(Change::BeginRestore(wire::BeginRestore {
        restore: Some((&restore).into()),
        topics: vec![topic],
        producer_prefix: 0,
        prefixes: Vec::new(),
    }))
}

/// A restore of the topic `holed` that skips damage.
fn restoring_around_damage(id: u128) -> wire::ChangeBackupRequest {
    let Some(Change::BeginRestore(mut begin)) = restoring(id, false, 1, "holed").change else { panic!("it begins") };
    begin.restore.as_mut().expect("it has one").skips_damaged = true;
    begin.topics[0].replicas = 3;
    request(Change::BeginRestore(begin))
}

/// The error of a move of partition 0 to these brokers, or of its cancellation.
fn move_error(world: &mut World, topic: &str, to: &[u32]) -> Option<ErrorCode> {
    let wanted = wire::Move { topic: topic.to_owned(), partition: 0, to: to.to_vec(), take_back: to.is_empty() };
    let response = world.execute(wire::ReassignRequest { moves: vec![wanted], ..Default::default() });
    code(&response.expect("decided").results[0].error)
}

fn ending(id: u128, cancel: bool) -> wire::ChangeBackupRequest {
    let id = restore_id_bytes(RestoreId(Uuid::from_u128(id)));
    request(Change::EndRestore(wire::EndRestore { id, cancel, skipped_records: 0 }))
}

fn id_of(world: &World, name: &str) -> TopicId {
    world.image.topics.by_name(name).expect("it exists").id
}

fn report(world: &mut World, from: BrokerRef, rpo_ms: u64, problems: Vec<wire::BackupProblem>) {
    let report = wire::BackupReport { term: term(world).number, rpo_ms: Some(rpo_ms), problems, ..Default::default() };
    world.sessions.on_backup_report(&world.image, from, report, world.mono);
}

fn archivist(world: &World) -> BrokerRef {
    BrokerRef { broker: term(world).broker, epoch: term(world).broker_epoch }
}

fn set_free(world: &mut World, percent: u64) {
    let vitals = Vitals { disk_free_bytes: percent << 30, disk_total_bytes: 100 << 30, ..Vitals::default() };
    let from = BrokerRef { broker: b(2), epoch: world.epoch(2) };
    world.sessions.on_vitals(&world.image, from, vitals, world.mono);
}

fn findings(world: &World) -> Vec<Kind> {
    let reports = health::Reports { backup: world.sessions.backup.clone(), ..Default::default() };
    let kinds = health::verdict(&world.image, &reports, world.mono).into_iter().map(|finding| finding.kind);
    kinds.filter(|kind| kind.name().starts_with("backup-")).collect()
}

#[test]
fn the_right_to_take_over_lasts_for_one_term() {
    let mut world = backed_up();
    let first = term(&world);
    world.execute(starting("far", false)).expect("it is asked for again");
    assert_eq!(term(&world), first);
    assert_eq!(world.refused(execute(starting("near", false))).code, ErrorCode::WrongBackupState);
    world.execute(starting("far", true)).expect("it takes over");
    assert!(term(&world).takes_over && term(&world).id != first.id);
    world.execute(request(Change::Stop(wire::EndBackup {}))).expect("it stops");
    assert!(world.image.backup.term().is_none() && !world.image.backup.holds_back());
    world.execute(starting("far", false)).expect("it starts again");
    assert_eq!((term(&world).number, term(&world).takes_over), (3, false));
}

#[test]
fn a_fenced_archivist_is_replaced_and_so_is_one_from_before_a_recovery() {
    let mut world = backed_up();
    let first = term(&world);
    world.kill(&[first.broker.0]);
    let second = term(&world);
    assert!(second.number == 2 && second.broker != first.broker);
    // Even if the very same process were active again.
    world.image.backup = begin_again(&world.image, next_incarnation(1, 7), 3).backup;
    world.work();
    assert_eq!(term(&world).number, 3);
}

#[test]
fn nothing_is_written_below_its_version_or_in_a_dry_run() {
    let mut old = World::formed(Feature::Backup.since() - 1);
    assert_eq!(old.refused(execute(starting("far", false))).code, ErrorCode::UnsupportedVersion);
    let mut world = World::of(3);
    let before = world.image.clone();
    world
        .execute(wire::ChangeBackupRequest { validate_only: true, ..restoring(1, true, 1, "t") })
        .expect("it would work");
    assert_eq!(world.image, before);
}

#[test]
fn it_yields_only_if_it_is_behind_and_a_disk_is_low_and_resumes_with_a_margin() {
    let mut world = backed_up();
    let from = archivist(&world);
    set_free(&mut world, 14);
    report(&mut world, from, 5_000, Vec::new());
    world.pass(BACKUP_BEHIND_MS - 6_000, ALL);
    assert!(world.image.backup.holds_back());
    world.pass(2_000, ALL);
    assert_eq!(findings(&world), [Kind::BackupUnreported, Kind::BackupYielded]);
    set_free(&mut world, 17);
    world.pass(2 * BACKUP_RESUME_MS, ALL);
    assert!(!world.image.backup.holds_back());
    report(&mut world, from, 5_000, Vec::new());
    world.pass(BACKUP_RESUME_MS + 200, ALL);
    assert!(world.image.backup.holds_back());
    world.sessions.on_disk_room(b(3), true);
    world.work();
    assert!(!world.image.backup.holds_back(), "however young the backup is");
}

#[test]
fn a_backup_that_deletions_wait_for_again_has_time_to_complete_a_cut() {
    let mut world = backed_up();
    set_free(&mut world, 14);
    world.pass(BACKUP_BEHIND_MS + 1_000, ALL);
    assert!(!world.image.backup.holds_back());
    set_free(&mut world, 21);
    world.pass(BACKUP_RESUME_MS + 200, ALL);
    set_free(&mut world, 14);
    world.pass(BACKUP_BEHIND_MS - 1_000, ALL);
    assert!(world.image.backup.holds_back());
    world.pass(2_000, ALL);
    assert!(!world.image.backup.holds_back());
}

#[test]
fn it_does_not_yield_for_what_a_broker_reported_before_its_restart() {
    let mut world = backed_up();
    world.kill(&[3]);
    world.sessions.on_disk_room(b(3), true);
    world.restart(3, 2);
    world.work();
    assert!(world.image.backup.holds_back());
}

#[test]
fn only_the_archivist_is_believed_and_only_for_a_while() {
    let mut world = backed_up();
    let problems =
        vec![wire::BackupProblem { kind: "backup-halted".to_owned(), is_critical: true, ..Default::default() }];
    let from = archivist(&world);
    report(&mut world, BrokerRef { broker: b(9), ..from }, 0, problems.clone());
    assert_eq!(findings(&world), []);
    report(&mut world, from, 0, problems);
    assert_eq!(findings(&world), [Kind::BackupBroken]);
    let rpo = |world: &World| world.sessions.backup.figures(&world.image, world.mono).map(|figures| figures.rpo_ms);
    assert_eq!(rpo(&world), Some(Some(0)));
    world.pass(BACKUP_SILENT_MS, ALL);
    assert_eq!(rpo(&world), Some(None));
    assert_eq!(findings(&world), [Kind::BackupUnreported]);
}

#[test]
fn a_new_controller_does_not_call_a_backup_healthy_before_its_first_report() {
    let all = |world: &World| {
        let reports = health::Reports::of_sessions(&world.image, &world.sessions, world.mono);
        let kinds = health::verdict(&world.image, &reports, world.mono).into_iter().map(|finding| finding.kind);
        kinds.filter(|kind| *kind == Kind::NotHeardYet || kind.name().starts_with("backup-")).collect::<Vec<_>>()
    };
    let mut world = backed_up();
    world.pass(100, ALL);
    assert_eq!(all(&world), [], "a backup that has just been started has hidden nothing");
    let from = archivist(&world);
    report(&mut world, from, 0, vec![wire::BackupProblem { is_critical: true, ..Default::default() }]);
    assert_eq!(all(&world), [Kind::BackupBroken]);
    world.sessions.takeover(&world.image, world.mono);
    assert_eq!(all(&world), [Kind::NotHeardYet]);
    world.pass(1_000, ALL);
    assert_eq!(all(&world), [Kind::NotHeardYet]);
    world.pass(BACKUP_SILENT_MS, ALL);
    assert_eq!(all(&world), [Kind::BackupUnreported]);
    report(&mut world, from, 0, Vec::new());
    assert_eq!(all(&world), []);
}

#[test]
fn a_restored_topic_is_guarded_until_all_topics_exist_and_open() {
    let mut world = World::of(3);
    for _ in 0..2 {
        world.execute(restoring(1, false, 2, "old")).expect("it begins, and is asked for again");
    }
    let at = TopicPartition { topic: id_of(&world, "old"), partition: 0 };
    assert!(at.topic != SOURCE && world.image.backup.term().is_some());
    assert!(world.partition(at).leader_epoch >= LeaderEpoch(5 + LINK_EPOCH_GAP / 2));
    let retention = configs(wire::ResourceKind::ResourceTopic, "old", &[("retention.ms", "1")], &[]);
    let others = [execute(restoring(2, false, 1, "other")), execute(ending(1, false))];
    for command in [execute(delete("old")), execute(grow("old", 2)), execute(retention)].into_iter().chain(others) {
        assert_eq!(world.refused(command).code, ErrorCode::WrongBackupState);
    }
    assert_eq!(move_error(&mut world, "old", &[]), Some(ErrorCode::NoReassignment), "no damage is skipped");
    world.execute(restoring(1, false, 2, "older")).expect("it gets its second topic");
    assert_eq!(world.refused(execute(restoring(1, false, 2, "oldest"))).field, "topics");
    for _ in 0..2 {
        world.execute(ending(1, false)).expect("it ends, and is asked for again");
    }
    for late in [ending(1, true), restoring(1, false, 2, "old")] {
        assert_eq!(world.refused(execute(late)).code, ErrorCode::WrongBackupState);
    }
    assert_names(&world.refused(execute(restoring(2, false, 1, "old"))), ErrorCode::UnfitForRestore, "name", "old");
    assert_eq!(world.refused(execute(restoring(2, false, 1, "__audit_log"))).code, ErrorCode::InvalidName);
    world.delete("old");

    world.execute(restoring_around_damage(2)).expect("it begins");
    for to in [&[3, 2, 1][..], &[]] {
        assert_eq!(move_error(&mut world, "holed", to), Some(ErrorCode::WrongBackupState));
    }
    let fewer = wire::AlterReplicationRequest { topic: "holed".to_owned(), replicas: 2, ..Default::default() };
    assert_names(&world.refused(execute(fewer)), ErrorCode::WrongBackupState, "topic", "holed");
    assert_eq!(move_error(&mut world, "older", &[]), Some(ErrorCode::NoReassignment), "it is open");
    world.execute(ending(2, false)).expect("it ends");
    assert_eq!(move_error(&mut world, "holed", &[3, 2, 1]), None);
}

#[test]
fn a_drain_waits_for_the_end_of_a_restore_that_skips_damage() {
    let (mut world, all) = (World::of(6), [1, 2, 3, 4, 5, 6]);
    world.execute(restoring_around_damage(1)).expect("it begins");
    let at = TopicPartition { topic: id_of(&world, "holed"), partition: 0 };
    let before = world.partition(at).replicas.clone();
    world.place(before[1].0, "drain");
    world.pass(2 * DRAIN_BLOCKED_MS, &all);
    assert_eq!(world.partition(at).replicas, before);
    assert!(drain::describe(&world.image)[0].blocked[0].why.contains("--skip-damaged"));
    world.execute(ending(1, false)).expect("it ends");
    world.pass(2 * DRAIN_BLOCKED_MS, &all);
    assert_eq!(world.partition(at).removing, [before[1]]);
}

#[test]
fn a_whole_restore_needs_an_empty_cluster_and_keeps_the_ids_that_are_free() {
    let mut world = World::of(3);
    world.topic("mine", 1, 3, &[]);
    assert_names(&world.refused(execute(restoring(1, true, 1, "t"))), ErrorCode::UnfitForRestore, "topic", "mine");
    world.delete("mine");
    world.execute(restoring(1, true, 1, "t")).expect("it begins");
    assert_eq!(id_of(&world, "t"), SOURCE);
    world.execute(ending(1, true)).expect("it is cancelled");
    world.execute(restoring(2, true, 1, "t")).expect("it begins anew");
    assert_eq!(world.image.backup.restoring.get(&id_of(&world, "t")), Some(&SOURCE));
    assert_ne!(id_of(&world, "t"), SOURCE);
}

#[test]
fn a_link_gets_a_restored_topic_only_when_it_opens_and_only_while_it_takes_writes() {
    let mut world = World::of(3);
    let link = |state, step| {
        let terms = Terms { topics: Patterns(vec!["shop*".to_owned()]), ..Terms::default() };
        vec![Fact::LinkSet(Link { terms, state, turn: 1, step, ..Link::default() })]
    };
    world.apply(link(LinkState::Mirroring, 1));
    assert_eq!(world.refused(execute(restoring(1, false, 1, "shop"))).code, ErrorCode::ReadOnlyMirror);
    world.apply(link(LinkState::Owning, 2));
    world.execute(restoring(1, false, 1, "shop")).expect("it begins");
    world.apply(link(LinkState::Closed, 3));
    assert_eq!(world.refused(execute(ending(1, false))).code, ErrorCode::LinkClosed);
    world.apply(link(LinkState::Owning, 4));
    assert!(world.image.links.of_topic(id_of(&world, "shop")).is_none());
    world.execute(ending(1, false)).expect("it ends");
    assert!(world.image.links.of_topic(id_of(&world, "shop")).is_some());
}

#[test]
fn a_restored_topic_does_not_open_outside_a_link_that_has_changed_its_owner_meanwhile() {
    for (lost, is_excluded) in [(LinkState::Mirroring, false), (LinkState::Mirroring, true), (LinkState::Fenced, true)]
    {
        let mut world = World::of(3);
        let link = |state, step, excluded: &[&str]| {
            let excluded_topics = Patterns(excluded.iter().map(|name| (*name).to_owned()).collect());
            let terms = Terms { topics: Patterns(vec!["shop*".to_owned()]), excluded_topics, ..Terms::default() };
            vec![Fact::LinkSet(Link { terms, state, turn: 1, step, ..Link::default() })]
        };
        world.apply(link(LinkState::Owning, 1, &[]));
        world.execute(restoring(1, false, 1, "shop")).expect("it begins");
        world.apply(link(LinkState::Closed, 2, &[]));
        world.apply(link(lost, 3, &[]));
        assert_eq!(world.refused(execute(ending(1, false))).code, ErrorCode::ReadOnlyMirror);
        world.apply(if is_excluded { link(lost, 4, &["shop"]) } else { link(LinkState::Owning, 4, &[]) });
        world.execute(ending(1, false)).expect("it ends");
        assert_eq!(world.image.links.of_topic(id_of(&world, "shop")).is_none(), is_excluded);
    }
}

#[test]
fn restores_of_one_cut_share_no_epochs_with_each_other_the_original_or_its_mirror() {
    let [one, other] = [1_000, u64::MAX].map(|seed| {
        let mut world = World::of(3);
        let request = Execute { seed, ..asked(restoring(1, true, 1, "t")) };
        world.run(Command::Execute(Box::new(request))).expect("it begins");
        world.execute(ending(1, false)).expect("it ends");
        world.execute(grow("t", 2)).expect("the topic is open");
        let [restored, added] =
            [0, 1].map(|partition| world.partition(TopicPartition { topic: SOURCE, partition }).leader_epoch.0);
        assert!((5 + LINK_EPOCH_GAP / 2..LINK_EPOCH_GAP - 100_000).contains(&restored), "{restored}");
        assert_eq!(added, restored);
        restored
    });
    assert_ne!(one, other);
}

#[test]
fn health_mentions_a_backup_that_was_stopped_or_not_started_after_a_restore() {
    let mut world = World::of(3);
    assert_eq!(findings(&world), []);
    world.execute(restoring(1, true, 1, "t")).expect("it begins");
    world.execute(ending(1, false)).expect("it ends");
    assert_eq!(findings(&world), [Kind::BackupNotStarted]);
    world.execute(starting("far", false)).expect("it starts");
    assert_eq!(findings(&world), []);
    world.execute(request(Change::Stop(wire::EndBackup {}))).expect("it stops");
    assert_eq!(findings(&world), [Kind::BackupStopped]);
}

#[test]
fn a_restore_begins_no_later_than_its_topics_and_is_continued_whatever_the_brokers_clock_says() {
    for (asked_ms, expected) in [(WALL_0 - 5_000, WALL_0 - 5_000), (WALL_0 + 5_000, WALL_0)] {
        let (mut world, mut request) = (World::of(3), restoring(1, true, 1, "t"));
        let Some(Change::BeginRestore(begin)) = &mut request.change else { unreachable!() };
        begin.restore.as_mut().expect("it has one").began_ms = asked_ms;
        world.execute(request.clone()).expect("it begins");
        world.execute(request).expect("it is continued");
        assert_eq!(world.image.backup.running_restore().expect("it runs").began_ms, expected);
        assert_eq!(world.image.topics.get(SOURCE).expect("it exists").created_ms, WALL_0);
    }
}

#[test]
fn a_topic_that_followed_its_goal_grows_when_brokers_join_after_its_restore() {
    for (follows_goal, expected) in [(true, 3), (false, 1)] {
        let (mut world, mut request) = (World::of(1), restoring(1, true, 1, "t"));
        world.apply(crate::decide::survival::goals::settings_of_new_cluster().into());
        let Some(Change::BeginRestore(begin)) = &mut request.change else { unreachable!() };
        (begin.topics[0].replicas, begin.topics[0].follows_goal) = (1, follows_goal);
        world.execute(request).expect("it begins");
        world.execute(ending(1, false)).expect("it ends");
        world.pass(2 * REPLICATION_CHECK_MS, &[1]);
        world.start(2, "eu/dc2/r1", 1);
        world.start(3, "eu/dc3/r1", 1);
        world.pass(2 * REPLICATION_CHECK_MS, ALL);
        assert_eq!(world.partition(TopicPartition { topic: SOURCE, partition: 0 }).replicas.len(), expected);
    }
}

#[test]
fn a_damaged_pin_weakens_the_cluster_and_damage_in_the_window_is_a_note() {
    let mut world = backed_up();
    let problem = |kind: &str| wire::BackupProblem { kind: kind.to_owned(), ..Default::default() };
    let from = archivist(&world);
    report(&mut world, from, 0, vec![problem("backup-pin-damaged"), problem("backup-window-damaged")]);
    assert_eq!(findings(&world), [Kind::BackupWeak, Kind::BackupWindowDamaged]);
}

#[test]
fn a_cut_with_records_that_a_recovery_has_lost_is_a_note() {
    let mut world = backed_up();
    let problem = wire::BackupProblem { kind: "backup-superseded".to_owned(), ..Default::default() };
    let from = archivist(&world);
    report(&mut world, from, 0, vec![problem]);
    assert_eq!(findings(&world), [Kind::BackupSuperseded]);
}

/// A topic that was restored onto one broker.
fn with_deferred(list: &str) -> World {
    let (mut world, mut request) = (World::of(1), restoring(1, true, 1, "t"));
    let Some(Change::BeginRestore(begin)) = &mut request.change else { unreachable!() };
    begin.topics[0].replicas = 1;
    begin.topics[0].configs = vec![wire::ConfigEntry { key: "restore.deferred".to_owned(), value: list.to_owned() }];
    world.execute(request).expect("it begins");
    world.execute(ending(1, false)).expect("it ends");
    world.pass(2 * DEFERRED_CHECK_MS, &[1]);
    assert_eq!(own_configs(&world), [("restore.deferred", list)]);
    world
}

fn own_configs(world: &World) -> Vec<(&str, &str)> {
    world.image.configs.of(ConfigResource::Topic(SOURCE)).collect()
}

fn add_two_brokers(world: &mut World) {
    world.start(2, "eu/dc2/r1", 1);
    world.start(3, "eu/dc3/r1", 1);
    world.pass(3 * DEFERRED_CHECK_MS, ALL);
}

#[test]
fn deferred_replicas_come_with_the_brokers_and_deferred_rules_only_once_those_are_in_sync() {
    let mut world = with_deferred("min.insync.dcs=2;min.insync.replicas=3;replicas=3;survive=dc");
    let at = TopicPartition { topic: SOURCE, partition: 0 };
    let set =
        vec![wire::ConfigEntry { key: "restore.deferred.settings".to_owned(), value: "min.insync.dcs=3".to_owned() }];
    let kind = wire::ResourceKind::ResourceCluster.into();
    world.execute(wire::AlterConfigsRequest { kind, set, ..Default::default() }).expect("a valid list");
    add_two_brokers(&mut world);
    assert_eq!(world.partition(at).replicas.len(), 3);
    let topic = world.image.topics.get(SOURCE).expect("it is restored");
    assert!(world.image.satisfies(topic, world.partition(at), &bs(&[1])), "writes go on");
    let replicas: Vec<_> = world.partition(at).replicas.iter().map(|broker| broker.0).collect();
    world.set_isr(at, &replicas);
    world.pass(3 * DEFERRED_CHECK_MS, ALL);
    assert_eq!(own_configs(&world), [("min.insync.dcs", "2"), ("min.insync.replicas", "3"), ("survive", "dc")]);
    assert_eq!(world.image.configs.get(ConfigResource::Cluster, "min.insync.dcs"), Some("3"));
}

#[test]
fn what_an_operator_chooses_after_a_restore_is_no_longer_deferred() {
    let mut world = with_deferred("leader.locality=eu/dc2;replicas=3");
    let (kind, name, unset) =
        (wire::ResourceKind::ResourceTopic.into(), "t".to_owned(), vec!["leader.locality".to_owned()]);
    world.execute(wire::AlterConfigsRequest { kind, name, unset, ..Default::default() }).expect("it is unset");
    world
        .execute(wire::AlterReplicationRequest { topic: "t".to_owned(), replicas: 1, ..Default::default() })
        .expect("it stays");
    add_two_brokers(&mut world);
    assert_eq!(own_configs(&world), []);
    assert_eq!(world.partition(TopicPartition { topic: SOURCE, partition: 0 }).replicas.len(), 1);
}

#[test]
fn a_lost_start_that_any_broker_reports_weakens_the_cluster_until_a_backup_runs() {
    let (mut world, from) = (World::of(3), archivist(&backed_up()));
    let report = wire::BackupReport { problems: vec![wire::BackupProblem::default()], ..Default::default() };
    world.sessions.on_backup_report(&world.image, from, report, world.mono);
    assert_eq!(findings(&world), [Kind::BackupWeak]);
    world.execute(starting("far", false)).expect("it starts");
    assert_eq!(findings(&world), []);
}

#[test]
fn each_active_controller_marks_its_first_batch_and_a_clone_does_so_differently() {
    let [original, clone] = [1, 2].map(|later_ms| {
        let mut world = backed_up();
        world.topic("before", 1, 3, &[]);
        let copied = world.image.batch_no;
        world.mono += later_ms;
        world.sessions.takeover(&world.image, world.mono);
        world.work();
        assert_eq!(world.image.batch_no, copied, "it takes no batch of its own");
        world.topic("first", 1, 3, &[]);
        world.topic("second", 1, 3, &[]);
        assert_eq!(world.image.backup.tenures.len(), 2);
        [copied, copied.next()].map(|batch| world.image.backup.tenure_of(batch).expect("it is kept"))
    });
    assert!(original[0] == clone[0] && original[1] != clone[1]);
}

#[test]
fn an_anchor_is_written_once() {
    let mut world = backed_up();
    let from = archivist(&world);
    for _ in 0..2 {
        let report = wire::BackupReport { term: term(&world).number, anchor: Some(7), ..Default::default() };
        world.sessions.on_backup_report(&world.image, from, report, world.mono);
        world.work();
        assert!(world.image.backup.has_anchor(7));
        assert_eq!(world.image.backup.anchors.len(), 1);
    }
}

#[test]
fn a_restore_remembers_the_prefixes_of_the_producer_ids_that_it_brings() {
    let mut world = World::of(3);
    let mut request = restoring(1, false, 1, "orders");
    let Some(Change::BeginRestore(begin)) = &mut request.change else { unreachable!() };
    begin.prefixes = vec![wire::KnownPrefix { cluster_id: "east".to_owned(), prefix: 7 }];
    world.execute(request).expect("it begins");
    assert_eq!(world.image.cluster.known_prefixes.iter().map(|known| known.prefix).collect::<Vec<_>>(), [7]);
}
