//! What a plan refuses, how it fits topics to a cluster, and how it continues.

use archive::store::StoreError;
use archive::testing::{Fault, MemoryStore, Op, Scribe, TestHost, block_on, keys, partition};
use archive::{Archive, Rival};
use protocol::cluster_id::kafka_form;
use protocol::error::ErrorCode;
use protocol::metadata::backup::Backup;
use protocol::metadata::cluster::ClusterImage;
use protocol::metadata::record::{ConfigResource, Fact};
use protocol::rpc::pb::admin::v1::KnownPrefix;
use protocol::rpc::pb::archive::v1::{History, Pin, Position};
use protocol::rpc::pb::backup::v1::RestoreBackupRequest;
use protocol::rpc::pb::backup::v1::restore_backup_request::Moment;

use super::world::{World, entries, id, topic, warns, whole};

fn backed_up(brokers: u32) -> World {
    let mut world = World::new(brokers);
    world.round();
    world.round();
    world
}

#[test]
fn a_store_that_cannot_be_used_is_named_before_anything_changes() {
    let mut world = backed_up(3);
    let early = RestoreBackupRequest { moment: Some(Moment::AtMs(1)), ..whole() };
    assert_eq!(world.refusal(&early).code, ErrorCode::NotInBackup);
    assert_eq!(world.refusal(&topic("absent", "")).code, ErrorCode::NotInBackup);
    assert_eq!(world.refusal(&RestoreBackupRequest { history: "xyz".to_owned(), ..whole() }).field, "history");
    world.source.keys = keys(2);
    assert_eq!(world.refusal(&whole()).code, ErrorCode::WrongBackupKey);
    world.scribe.store.set_faults(|_, _| Some(Fault::Before(StoreError::Refused("no such bucket".to_owned()))));
    let error = world.refusal(&whole());
    assert!(error.code == ErrorCode::StoreRefused && error.message.contains("no such bucket"), "{error}");
    world.source.store = MemoryStore::new();
    assert!(world.refusal(&whole()).message.contains("has no backup"));
}

#[test]
fn a_cluster_that_cannot_take_the_restore_is_refused_before_anything_changes() {
    let world = backed_up(3);
    world.site.0.lock().free_bytes = 10;
    let error = world.refusal(&whole());
    assert!(error.code == ErrorCode::UnfitForRestore && error.message.contains("disk space"), "{error}");
    world.site.0.lock().free_bytes = 1 << 30;
    world.site.0.lock().create(id(9), "orders", 1);
    for (request, text) in [(whole(), "not empty"), (topic("orders", ""), "--as")] {
        let error = world.refusal(&request);
        assert!(error.code == ErrorCode::UnfitForRestore && error.message.contains(text), "{error}");
    }
    assert_eq!(world.refusal(&topic("orders", "__consumer_offsets")).code, ErrorCode::InvalidName);
    assert_eq!(world.plan(&topic("orders", "old")).unwrap().response().topics[0].records, 40);
}

#[test]
fn only_a_super_user_reads_the_backup_of_another_cluster() {
    let world = backed_up(3);
    world.site.0.lock().is_restricted = true;
    for request in [whole(), topic("orders", "old")] {
        assert_eq!(world.refusal(&request).code, ErrorCode::NotAuthorized);
    }
}

#[test]
fn the_plan_says_which_topics_get_their_replicas_back() {
    for follows_goal in [true, false] {
        let mut world = World::new(1);
        world.scribe.catalog.topics[0].follows_goal = follows_goal;
        world.round();
        assert!(warns(&world.restore(&whole()).unwrap(), "until more brokers join"));
        assert_eq!(
            world.image().configs.get(ConfigResource::Topic(id(1)), "restore.deferred"),
            (!follows_goal).then_some("replicas=3")
        );
    }
}

#[test]
fn topics_fit_fewer_brokers_in_other_places_and_the_plan_says_what_they_lose() {
    let mut world = World::new(2);
    let own = [("survive", "dc"), ("min.insync.dcs", "2"), ("observers", "us:1"), ("from.the.future", "1")];
    world.scribe.catalog.topics[0].configs = [entries(&own), entries(&[("segment.ms", "5000")])].concat();
    world.back_up_settings(&[("default.replication.factor", "5"), ("leader.locality", "us"), ("num.partitions", "6")]);
    world.round();
    let response = world.restore(&whole()).unwrap();
    assert_eq!(response.topics[0].replicas, 2);
    for key in own.map(|(key, _)| key).into_iter().chain(["default.replication.factor", "leader.locality"]) {
        assert!(warns(&response, key), "{key}: {:?}", response.warnings);
    }
    let image = world.image();
    let deferred = ("restore.deferred", "min.insync.dcs=2;observers=us:1;replicas=3;survive=dc");
    assert!(image.configs.of(ConfigResource::Topic(id(1))).eq([deferred, ("segment.ms", "5000")]));
    let deferred = ("restore.deferred.settings", "default.replication.factor=5;leader.locality=us");
    assert!(image.configs.of(ConfigResource::Cluster).eq([("num.partitions", "6"), deferred]));
}

#[test]
fn a_restored_topic_does_not_inherit_the_mistake_that_emptied_it() {
    let world = backed_up(3);
    world.site.0.lock().set(ConfigResource::Cluster, "retention.ms", "1");
    let response = world.restore(&topic("orders", "old")).unwrap();
    assert_eq!(world.image().topic_config(id(100)).retention_ms, Some(604_800_000));
    assert!(warns(&response, "retention.ms=1") && !warns(&response, "--keep-records"));
}

#[test]
fn records_that_retention_would_delete_are_announced_and_can_be_kept() {
    let mut world = backed_up(3);
    world.asker.wall_ms = 8 * 86_400_000;
    assert!(warns(&world.plan(&whole()).unwrap().response(), "will delete all restored records"));
    let response = world.restore(&RestoreBackupRequest { keep_records: true, ..whole() }).unwrap();
    assert!(!warns(&response, "retention"));
    assert_eq!(world.image().topic_config(id(1)).retention_ms, None);
}

#[test]
fn a_continued_restore_shows_the_retention_that_its_topics_have_and_cannot_begin_to_keep_records() {
    let keeping = RestoreBackupRequest { keep_records: true, ..whole() };
    for keep_records in [false, true] {
        let mut world = backed_up(3);
        world.asker.wall_ms = 8 * 86_400_000;
        world.restore(&RestoreBackupRequest { keep_records, ..whole() }).unwrap();
        assert_eq!(warns(&world.plan(&whole()).unwrap().response(), "will delete all restored records"), !keep_records);
        if keep_records {
            assert!(world.restore(&keeping).unwrap().is_continued);
        } else {
            let error = world.refusal(&keeping);
            assert!(error.code == ErrorCode::WrongBackupState && error.message.contains("--keep-records"), "{error}");
        }
    }
}

#[test]
fn a_continued_restore_recommends_the_clusters_retention_unless_a_topic_has_its_own() {
    let keeping = RestoreBackupRequest { keep_records: true, ..whole() };
    for (has_own, cure) in [(false, "`seawall config set retention.ms=-1`"), (true, "--cancel")] {
        let mut world = backed_up(3);
        world.asker.wall_ms = 8 * 86_400_000;
        assert!(warns(&world.restore(&whole()).unwrap(), "--keep-records prevents that"));
        if has_own {
            world.site.0.lock().set(ConfigResource::Topic(id(1)), "retention.ms", "60000");
        }
        let response = world.plan(&whole()).unwrap().response();
        assert!(warns(&response, cure) && !warns(&response, "--keep-records prevents that"), "{response:?}");
        assert!(world.refusal(&keeping).message.contains(cure));
        assert_eq!(warns(&response, "and continue with --keep-records"), !has_own);

        world.site.0.lock().set(ConfigResource::Cluster, "retention.ms", "-1");
        assert_eq!(warns(&world.plan(&whole()).unwrap().response(), "will delete all restored records"), has_own);
        assert_eq!(world.plan(&keeping).is_err(), has_own);
    }
}

#[test]
fn the_clusters_retention_also_saves_a_topic_that_the_restore_has_yet_to_create() {
    let mut world = World::new(3);
    world.back_up_settings(&[("num.partitions", "6")]);
    // Its configs make it too large to share a command.
    world.scribe.create_topic(2, "wide", 1);
    let padding = format!("{}1", " ".repeat(200_000));
    world.scribe.catalog.topics[1].configs = entries(&[("segment.jitter.ms", &padding)]);
    world.scribe.produce(partition(2, 0), 10);
    world.round();
    world.asker.wall_ms = 8 * 86_400_000;
    world.site.0.lock().changes_max = Some(2);
    world.restore(&whole()).unwrap_err();
    world.site.0.lock().changes_max = None;
    assert_eq!(world.image().backup.restoring.size(), 1);
    let response = world.plan(&whole()).unwrap().response();
    assert!(warns(&response, "and continue with --keep-records") && !warns(&response, "begin again"), "{response:?}");

    world.site.0.lock().set(ConfigResource::Cluster, "retention.ms", "-1");
    assert!(world.restore(&RestoreBackupRequest { keep_records: true, ..whole() }).unwrap().is_continued);
    assert_eq!([1, 2].map(|topic| world.image().topic_config(id(topic)).retention_ms), [None; 2]);
}

#[test]
fn a_deleted_topic_comes_from_its_last_cut_with_its_groups() {
    let mut world = World::new(3);
    world.round();
    world.scribe.commit("billing", partition(1, 0), 4);
    let last = world.round();
    world.scribe.catalog.topics[0].last_live_cut = Some(last);
    world.scribe.cut(false);
    let plan = world.plan(&topic("orders", "")).unwrap().response();
    let late = RestoreBackupRequest { moment: Some(Moment::AtMs(102_000)), ..topic("orders", "") };
    assert!(warns(&world.plan(&late).unwrap().response(), "100 s older"));
    assert_eq!((plan.cut.unwrap().number, plan.topics[0].records, plan.topics[0].groups), (last, 40, 1));
}

#[test]
fn the_same_request_continues_wherever_it_was_interrupted_and_another_is_refused() {
    for changes in 0..3 {
        let mut world = World::new(3);
        world.back_up_settings(&[("num.partitions", "6")]);
        // Its configs make it too large to share a command.
        world.scribe.create_topic(2, "wide", 1);
        let padding = format!("{}1", " ".repeat(200_000));
        world.scribe.catalog.topics[1].configs = entries(&[("segment.jitter.ms", &padding)]);
        let cut = world.round();
        world.site.0.lock().changes_max = Some(changes);
        assert!(world.restore(&whole()).unwrap_err().message.contains("the same command"));
        world.site.0.lock().changes_max = None;
        let newer = world.round();
        let response = world.restore(&whole()).unwrap();
        assert_eq!(response.is_continued, changes == 2);
        assert_eq!(response.cut.unwrap().number, if changes == 2 { cut } else { newer });
        assert_eq!(world.restore(&whole()).unwrap().restore_id, response.restore_id);
        let (image, changed) = (world.image(), world.site.0.lock().changes);
        assert_eq!((image.backup.restoring.size(), changed), (2, 3));
        assert_eq!(world.refusal(&topic("orders", "old")).code, ErrorCode::WrongBackupState);
    }
}

#[test]
fn a_restore_under_way_is_not_continued_under_another_name() {
    let world = backed_up(3);
    world.restore(&topic("orders", "old")).unwrap();
    assert!(world.plan(&topic("orders", "old")).unwrap().response().is_continued);
    assert_eq!(world.refusal(&topic("orders", "older")).code, ErrorCode::WrongBackupState);
}

#[test]
fn a_request_for_other_topics_is_told_of_the_restore_under_way_and_does_not_blame_the_backup() {
    let mut world = backed_up(3);
    world.scribe.create_topic(2, "late", 1);
    world.scribe.produce(partition(2, 0), 10);
    let cut = world.scribe.cut(false);
    // Only `late` needs the uploads of this round.
    world.round();
    let at_cut = |name, new_name| RestoreBackupRequest { moment: Some(Moment::Cut(cut)), ..topic(name, new_name) };
    world.plan(&at_cut("late", "new")).unwrap();
    world.restore(&at_cut("orders", "old")).unwrap();
    for request in [at_cut("late", "new"), at_cut("late", "old"), topic("absent", "new")] {
        let error = world.refusal(&request);
        assert_eq!(error.code, ErrorCode::WrongBackupState, "{error}");
    }
    assert!(world.plan(&at_cut("orders", "old")).unwrap().response().is_continued);
}

#[test]
fn the_cut_is_pinned_or_the_operator_is_told() {
    let world = backed_up(3);
    world.restore(&whole()).unwrap();
    assert_eq!(block_on(world.scribe.archive.pins()).unwrap()[0].pin.cut, 2);

    let world = backed_up(3);
    let denied = || Fault::Before(StoreError::Refused("read only".to_owned()));
    world.scribe.store.set_faults(move |op, _| matches!(op, Op::Create).then(denied));
    let response = world.restore(&whole()).unwrap();
    assert!(["not pinned", "at least 0 s", "pin-cut NAME --cut 2"].iter().all(|words| warns(&response, words)));

    let world = backed_up(3);
    block_on(world.scribe.archive.pin(&Pin { name: "kept".to_owned(), cut: 2, lasts_ms: 0, hash: None })).unwrap();
    world.scribe.store.set_faults(move |op, _| matches!(op, Op::Create).then(denied));
    assert!(!warns(&world.restore(&whole()).unwrap(), "not pinned"));
}

fn give_history_this_clusters_id(world: &World) {
    let cluster_id = kafka_form(world.image().cluster.cluster_id);
    let history = History { cluster_id, ..world.scribe.archive.history().clone() };
    world.scribe.store.remove(&format!("{}/history", world.scribe.archive.id()));
    block_on(Archive::create(world.scribe.store.clone(), keys(1), TestHost::new(3), history, true)).unwrap();
}

#[test]
fn a_restore_warns_a_cluster_that_was_rebuilt_with_its_old_id_but_not_one_that_has_only_changed_its_history() {
    let world = backed_up(3);
    let is_warned = |request: RestoreBackupRequest| warns(&world.plan(&request).unwrap().response(), "was rebuilt");
    assert!(!is_warned(whole()), "it has another id");
    give_history_this_clusters_id(&world);
    assert!(is_warned(whole()) && is_warned(topic("orders", "old")));
    world.site.0.lock().create(id(1), "orders", 2);
    assert!(!is_warned(topic("orders", "old")), "it had the topic at the time of the cut");
}

#[test]
fn a_rebuilt_cluster_is_warned_once_and_remembers_which_life_it_has_restored() {
    let mut world = World::new(3);
    let prefix = world.image().cluster.producer_prefix();
    (world.scribe.catalog.producer_prefix, world.scribe.catalog.life) = (prefix.into(), 5);
    world.round();
    give_history_this_clusters_id(&world);
    let response = world.restore(&whole()).unwrap();
    assert!(warns(&response, "was rebuilt") && !warns(&response, "with prefix"));
    let old = ClusterImage { life: 5, ..World::new(3).image().cluster.clone() }.present_prefix();
    assert!(world.image().cluster.known_prefixes.contains(&old));
}

#[test]
fn a_cluster_that_was_rebuilt_with_its_old_id_avoids_the_producer_ids_of_the_backup() {
    let mut last = World::new(3).image().cluster.producer_prefix();
    for _ in 0..4 {
        let mut world = World::new(3);
        world.scribe.catalog.producer_prefix = last.into();
        world.round();
        give_history_this_clusters_id(&world);
        world.restore(&whole()).unwrap();
        let prefix = world.image().cluster.producer_prefix();
        assert!(prefix > last, "{prefix} after {last}");
        last = prefix;
    }
}

#[test]
fn a_cut_below_the_floor_is_restored_only_if_records_may_be_missing() {
    let world = backed_up(3);
    world.scribe.store.put(&format!("{}/floors/000000001000", world.scribe.archive.id()), Default::default());
    let request = RestoreBackupRequest { moment: Some(Moment::Cut(2)), ..whole() };
    assert!(world.restore(&request).unwrap_err().message.contains("--skip-damaged"));
    assert_eq!(world.site.0.lock().changes, 0);
    assert!(warns(&world.restore(&RestoreBackupRequest { skip_damaged: true, ..request }).unwrap(), "not pinned"));
}

#[test]
fn a_history_that_anybody_could_have_written_does_not_pass_for_an_encrypted_one() {
    let mut world = World::new(3);
    world.scribe = Scribe::new(false);
    world.scribe.create_topic(1, "orders", 2);
    world.source.store = world.scribe.store.clone();
    world.round();
    assert!(warns(&world.plan(&whole()).unwrap().response(), "is not encrypted"));
    let own =
        Backup { store: "far".to_owned(), history: world.scribe.archive.id(), is_encrypted: true, ..Backup::default() };
    world.site.0.lock().apply(Fact::BackupSet(own));
    assert_eq!(world.refusal(&topic("orders", "old")).code, ErrorCode::BackupDamaged);
}

#[test]
fn several_histories_are_listed_with_what_tells_them_apart() {
    let world = backed_up(3);
    let history = History { id: vec![8; 16].into(), ..History::default() };
    let mut other = Scribe::new(true);
    other.archive =
        block_on(Archive::create(world.scribe.store.clone(), keys(1), TestHost::new(3), history, true)).unwrap();
    other.cut(true);
    let error = world.refusal(&whole()).message;
    assert!(error.contains("1 topic(s) at 1970-01-01T00:00:02.000Z") && error.contains("0 topic(s) at"), "{error}");
}

#[test]
fn a_disputed_history_is_not_passed_over_for_another_and_its_cuts_can_be_named() {
    let world = backed_up(3);
    let history = History { id: vec![8; 16].into(), ..History::default() };
    let mut other = Scribe::new(true);
    other.archive =
        block_on(Archive::create(world.scribe.store.clone(), keys(1), TestHost::new(3), history, true)).unwrap();
    other.create_topic(1, "orders", 2);
    other.cut(true);
    let name = Rival { last_own: 1, seen: 2 }.pin_name();
    block_on(world.scribe.archive.pin(&Pin { name: name.clone(), cut: 1, lasts_ms: 0, hash: None })).unwrap();
    for request in [whole(), topic("orders", "old")] {
        let error = world.refusal(&request);
        assert!(error.code == ErrorCode::WrongBackupState && error.message.contains(&name), "{error}");
    }
    let history = world.scribe.archive.id().to_string();
    for (moment, is_disputed) in [(Moment::Cut(2), true), (Moment::Pin(name), false)] {
        let request = RestoreBackupRequest { history: history.clone(), moment: Some(moment), ..whole() };
        assert_eq!(warns(&world.plan(&request).unwrap().response(), "may be a clone's"), is_disputed);
    }
}

#[test]
fn a_cluster_avoids_the_producer_ids_that_the_backed_up_one_had_from_others() {
    let mut world = World::new(3);
    let mut cluster = world.image().cluster.clone();
    let [first, second, third] = [(); 3].map(|()| {
        let prefix = u32::from(cluster.producer_prefix());
        cluster.chosen_prefix = cluster.next_prefix();
        prefix
    });
    world.scribe.catalog.producer_prefix = second;
    world.scribe.row(partition(1, 1)).copy.as_mut().unwrap().producer_prefixes = vec![first, third];
    world.round();
    world.restore(&whole()).unwrap();
    assert_eq!(world.image().cluster.producer_prefix(), cluster.producer_prefix());
}

#[test]
fn a_restored_cluster_knows_the_prefixes_of_the_backed_up_one_and_of_its_peers_and_batches() {
    let mut world = World::new(3);
    world.scribe.catalog.producer_prefix = 7;
    world.scribe.catalog.known_prefixes = vec![KnownPrefix { cluster_id: "peer".to_owned(), prefix: 8 }];
    world.scribe.row(partition(1, 1)).copy.as_mut().unwrap().producer_prefixes = vec![0, 7, 8, 9];
    world.round();
    assert!(!warns(&world.restore(&whole()).unwrap(), "producer ids"));
    let known = world.image().cluster.other_prefixes();
    let known: Vec<_> = known.iter().map(|one| (one.cluster.as_str(), one.prefix)).collect();
    assert_eq!(known, [("an unknown one in the backup of cluster", 9), ("cluster", 7), ("peer", 8)]);
}

#[test]
fn a_restore_of_a_mirrors_backup_into_its_owner_does_not_blame_the_mirror_for_the_owners_prefix() {
    let mut world = World::new(3);
    let prefix = world.image().cluster.producer_prefix();
    world.scribe.row(partition(1, 1)).copy.as_mut().unwrap().producer_prefixes = vec![prefix.into()];
    world.round();
    let text = "and an unknown one in the backup of cluster (unless they are the same)";
    assert!(warns(&world.restore(&whole()).unwrap(), text));
}

#[test]
fn a_restore_warns_if_this_cluster_has_given_out_producer_ids_that_the_backup_may_have() {
    let mut world = World::new(3);
    let prefix = world.image().cluster.producer_prefix();
    world.scribe.catalog.known_prefixes = vec![KnownPrefix { cluster_id: "peer".to_owned(), prefix: prefix.into() }];
    world.round();
    assert!(warns(&world.restore(&whole()).unwrap(), &format!("producer ids with prefix {prefix}")));
    assert!(world.image().cluster.producer_prefix() > prefix);
}

#[test]
fn a_whole_restore_takes_the_newest_cut_if_the_operator_gives_up_the_topic_that_holds_it_up() {
    for has_complete_cut in [false, true] {
        let mut world = if has_complete_cut { backed_up(3) } else { World::new(3) };
        world.scribe.create_topic(2, "huge", 1);
        world.scribe.row(partition(2, 0)).end = Some(Position { offset: 100, epoch: Some(0) });
        world.back_up_settings(&[("num.partitions", "6")]);
        [1, 2].into_iter().for_each(|topic| world.scribe.commit("billing", partition(topic, 0), 4));
        let newest = (0..20).map(|_| world.round()).max();
        match world.plan(&whole()).map(|plan| plan.response()) {
            Ok(plan) => assert!(plan.cut.unwrap().number == 2 && warns(&plan, "--except huge"), "{plan:?}"),
            Err(error) => assert!(!has_complete_cut && error.message.ends_with("--except huge"), "{error}"),
        }
        let request = RestoreBackupRequest { except_topics: vec!["huge".to_owned(), "hgue".to_owned()], ..whole() };
        assert_eq!(world.refusal(&RestoreBackupRequest { acls: true, ..request.clone() }).field, "except_topics");
        let done = world.restore(&request).unwrap();
        assert!(done.is_whole && done.is_exact && warns(&done, "transactions: huge") && warns(&done, "not have: hgue"));
        assert_eq!((done.cut.map(|cut| cut.number), done.topics.len(), done.topics[0].groups), (newest, 1, 1));
        assert_eq!(world.image().configs.get(ConfigResource::Cluster, "num.partitions"), Some("6"));
        assert!(world.restore(&request).unwrap().is_continued && world.fill());
    }
}
