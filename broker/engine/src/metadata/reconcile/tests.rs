//! One test for each rule of the plan.

use super::*;
use crate::testing::{at, create, image, topic};
use protocol::metadata::draft::Fold;
use protocol::metadata::features::Feature;
use protocol::metadata::record::{
    BrokerRef, ConfigResource, ConfigSet, Fact, LeaderChange, PartitionChange, PartitionsChanged, TopicDeleted,
    TopicDiscarded, TopicPurged, TopicUndeleted,
};

const ME: Me = Me { id: BrokerId(1), epoch: BrokerEpoch(1) };

fn local(partitions: &[(TopicPartition, Local)]) -> BTreeMap<TopicPartition, Local> {
    partitions.iter().copied().collect()
}

fn plan(
    local: &BTreeMap<TopicPartition, Local>,
    image: &MetadataImage,
    me: Me,
    scope: Scope<'_>,
    purged: &BTreeSet<TopicId>,
) -> Option<Vec<Op>> {
    super::plan(local, image, me, scope, purged, |_| true)
}

fn everything(local: &BTreeMap<TopicPartition, Local>, image: &MetadataImage) -> Vec<Op> {
    plan(local, image, ME, Scope::Everything, &BTreeSet::new()).expect("registered")
}

fn short(ops: &[Op]) -> Vec<(&'static str, TopicPartition)> {
    ops.iter()
        .map(|op| match op {
            Op::Purge(at) => ("purge", *at),
            Op::Remove(at) => ("remove", *at),
            Op::Leave(at) => ("leave", *at),
            Op::SetAside(at) => ("set aside", *at),
            Op::Park(at) => ("park", *at),
            Op::Open(at) => ("open", *at),
            Op::Assign(at, _) => ("assign", *at),
        })
        .collect()
}

#[test]
fn nothing_is_planned_before_the_image_holds_this_registration() {
    let strays = local(&[(at(77, 0), Local::Closed)]);
    let older = Me { epoch: BrokerEpoch(5), ..ME };
    assert_eq!(plan(&strays, &image(), older, Scope::Everything, &BTreeSet::new()), None);
    assert_eq!(plan(&strays, &MetadataImage::default(), ME, Scope::Everything, &BTreeSet::new()), None);
}

#[test]
fn missing_replicas_are_opened_and_all_are_assigned() {
    let local = local(&[(at(10, 0), Local::Open)]);
    let ops = everything(&local, &image());
    assert_eq!(short(&ops), [("assign", at(10, 0)), ("open", at(10, 2)), ("assign", at(10, 2))]);
    let Op::Assign(_, view) = &ops[0] else { panic!("an assignment") };
    assert_eq!((view.leader, view.isr.len(), view.members.keys().count()), (Some(BrokerId(1)), 2, 2));
}

#[test]
fn a_plan_repeated_asks_for_nothing_new() {
    let local = local(&[(at(10, 0), Local::Open), (at(10, 2), Local::Open)]);
    let kinds: BTreeSet<_> = short(&everything(&local, &image())).into_iter().map(|(kind, _)| kind).collect();
    assert_eq!(kinds, ["assign"].into());
}

#[test]
fn partitions_without_a_replica_here_are_set_aside_and_never_purged() {
    let strays = [at(10, 1), at(10, 9), at(77, 0)];
    let mut all: Vec<_> = strays.iter().map(|at| (*at, Local::Closed)).collect();
    all.push((at(10, 0), Local::Open));
    all.push((at(10, 2), Local::Open));
    let ops = everything(&local(&all), &image());
    assert_eq!(short(&ops)[..3], strays.map(|at| ("set aside", at)));
    assert!(!short(&ops).iter().any(|(kind, _)| *kind == "purge"));
}

#[test]
fn a_deleted_topic_is_parked_and_purged_only_by_the_committed_fact() {
    let mut image = image();
    image.cluster.metadata_version = Feature::PurgedTopics.since() - 1;
    image.fold(&Fact::TopicDeleted(TopicDeleted { topic: topic(10), at_ms: 1 }));
    let open = local(&[(at(10, 0), Local::Open), (at(10, 2), Local::Closed)]);
    assert_eq!(short(&everything(&open, &image)), [("park", at(10, 0)), ("park", at(10, 2))]);
    let parked = local(&[(at(10, 0), Local::Parked), (at(10, 2), Local::Parked)]);
    assert_eq!(short(&everything(&parked, &image)), []);

    let before = image.clone();
    image.fold(&Fact::TopicPurged(TopicPurged { topic: topic(10) }));
    let delta = Delta::between(&before, &image);
    let by_fact = plan(&parked, &image, ME, Scope::Touched(&delta), &[topic(10)].into()).expect("registered");
    assert_eq!(short(&by_fact), [("purge", at(10, 0)), ("purge", at(10, 2))]);
    let by_snapshot = plan(&parked, &image, ME, Scope::Touched(&delta), &BTreeSet::new()).expect("registered");
    assert_eq!(
        short(&by_snapshot),
        [("set aside", at(10, 0)), ("set aside", at(10, 2))],
        "without the fact, it is a stray"
    );
}

#[test]
fn a_purge_that_the_image_remembers_removes_that_topic_and_no_other() {
    let mut image = image();
    image.cluster.metadata_version = Feature::PurgedTopics.since();
    let before = image.clone();
    image.fold(&Fact::TopicDeleted(TopicDeleted { topic: topic(10), at_ms: 1 }));
    image.fold(&Fact::TopicPurged(TopicPurged { topic: topic(10) }));
    let (open, delta) = (local(&[(at(10, 0), Local::Open)]), Delta::between(&before, &image));
    let cut_off = plan(&open, &image, ME, Scope::Touched(&delta), &BTreeSet::new()).expect("registered");
    assert_eq!(short(&cut_off), [("purge", at(10, 0))]);
    let found = local(&[(at(10, 0), Local::Closed), (at(77, 0), Local::Closed)]);
    assert_eq!(short(&everything(&found, &image)), [("purge", at(10, 0)), ("set aside", at(77, 0))]);

    create(&mut image, 10, &[&[1]]);
    assert_eq!(short(&everything(&open, &image)), [("assign", at(10, 0))], "a link has created it again");
}

#[test]
fn a_restored_topic_goes_on_with_the_data_that_are_here() {
    let mut image = image();
    image.fold(&Fact::TopicDeleted(TopicDeleted { topic: topic(10), at_ms: 1 }));
    image.fold(&Fact::TopicUndeleted(TopicUndeleted { topic: topic(10), name: "t10".into() }));
    let parked = local(&[(at(10, 0), Local::Parked), (at(10, 2), Local::Parked)]);
    let expected = [("open", at(10, 0)), ("assign", at(10, 0)), ("open", at(10, 2)), ("assign", at(10, 2))];
    assert_eq!(short(&everything(&parked, &image)), expected);
}

#[test]
fn data_that_were_given_up_for_room_are_removed_however_the_broker_hears_of_it() {
    let mut image = image();
    image.fold(&Fact::TopicDeleted(TopicDeleted { topic: topic(10), at_ms: 1 }));
    image.fold(&Fact::TopicDiscarded(TopicDiscarded { topic: topic(10) }));
    for found in [Local::Closed, Local::Open, Local::Parked] {
        assert_eq!(short(&everything(&local(&[(at(10, 0), found)]), &image)), [("purge", at(10, 0))], "{found:?}");
    }
}

#[test]
fn a_topic_made_again_under_its_name_does_not_meet_the_old_data() {
    let mut image = image();
    image.fold(&Fact::TopicDeleted(TopicDeleted { topic: topic(10), at_ms: 1 }));
    create(&mut image, 11, &[&[1]]);
    let ops = everything(&local(&[(at(10, 0), Local::Open)]), &image);
    assert_eq!(short(&ops), [("park", at(10, 0)), ("open", at(11, 0)), ("assign", at(11, 0))]);
}

#[test]
fn a_delta_limits_the_plan_to_what_it_concerns() {
    let open = local(&[(at(10, 0), Local::Open), (at(10, 2), Local::Open)]);
    let touched = |change: &dyn Fn(&mut MetadataImage)| {
        let before = image();
        let mut after = before.clone();
        change(&mut after);
        let delta = Delta::between(&before, &after);
        short(&plan(&open, &after, ME, Scope::Touched(&delta), &BTreeSet::new()).expect("registered"))
    };
    assert_eq!(touched(&|_| {}), []);
    let fenced = BrokerRef { broker: BrokerId(2), epoch: BrokerEpoch(2) };
    let neighbour = touched(&|image| image.fold(&Fact::BrokerFenced(fenced)));
    assert_eq!(neighbour, [("assign", at(10, 0))], "the only partition shared with broker 2");
    let config = ConfigSet { resource: ConfigResource::Cluster, key: "min.insync.replicas".into(), value: "1".into() };
    let configs = touched(&|image| image.fold(&Fact::ConfigSet(config.clone())));
    assert_eq!(configs, [("assign", at(10, 0)), ("assign", at(10, 2))], "cluster configs concern all partitions");
    let set_on = |resource, key: &str| {
        let config = ConfigSet { resource, key: key.into(), value: "1000".into() };
        touched(&|image| image.fold(&Fact::ConfigSet(config.clone())))
    };
    assert_eq!(
        set_on(ConfigResource::Topic(topic(10)), "retention.ms"),
        configs,
        "topic configs concern the topic's partitions"
    );
    let elsewhere = touched(&|image| {
        create(image, 13, &[&[2]]);
        let (resource, key) = (ConfigResource::Topic(topic(13)), "retention.ms".into());
        image.fold(&Fact::ConfigSet(ConfigSet { resource, key, value: "1000".into() }));
    });
    assert_eq!(elsewhere, [], "and no others");
    let of_broker = |id| set_on(ConfigResource::Broker(BrokerId(id)), "replica.lag.max.ms");
    assert_eq!((of_broker(1), of_broker(2)), (configs, vec![]), "broker configs concern that broker");
    let more = touched(&|image| create(image, 12, &[&[2], &[1]]));
    assert_eq!(more, [("open", at(12, 1)), ("assign", at(12, 1))]);
}

#[test]
fn a_snapshot_takes_the_same_path_as_batches() {
    let before = image();
    let mut after = before.clone();
    create(&mut after, 12, &[&[1]]);
    after.fold(&Fact::TopicDeleted(TopicDeleted { topic: topic(10), at_ms: 1 }));
    let open = local(&[(at(10, 0), Local::Open), (at(10, 2), Local::Open)]);
    let delta = Delta::between(&before, &after);
    let by_delta = plan(&open, &after, ME, Scope::Touched(&delta), &BTreeSet::new());
    assert_eq!(by_delta, plan(&open, &after, ME, Scope::Everything, &BTreeSet::new()));
}

/// Moves partition 0 of topic 10 from brokers 1 and 2 to broker 2.
fn moved_away(image: &mut MetadataImage, isr: &[u32], leader: LeaderChange) {
    let ids = |list: &[u32]| Some(list.iter().map(|id| BrokerId(*id)).collect::<Vec<_>>());
    let leaves = PartitionChange { removing: ids(&[1]), ..PartitionChange::default() };
    let (replicas, removing) = (ids(&[2]), ids(&[]));
    let left = PartitionChange {
        replicas,
        isr: ids(isr),
        removing,
        leader,
        bump_leader_epoch: true,
        ..PartitionChange::default()
    };
    for change in [leaves, left] {
        image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: topic(10), changes: vec![change] }));
    }
}

#[test]
fn a_replica_that_was_moved_away_is_removed_once_the_others_suffice() {
    let open = local(&[(at(10, 0), Local::Open), (at(10, 2), Local::Open)]);
    let leaving = local(&[(at(10, 0), Local::Leaving), (at(10, 2), Local::Open)]);
    let first =
        |local, image: &MetadataImage| short(&everything(local, image)).into_iter().find(|(_, p)| *p == at(10, 0));
    let mut alone = image();
    moved_away(&mut alone, &[], LeaderChange::Nobody);
    assert_eq!(first(&open, &alone), Some(("leave", at(10, 0))), "no other replica is in sync");
    assert_eq!(first(&leaving, &alone), None, "it still waits");
    let mut done = image();
    moved_away(&mut done, &[2], LeaderChange::Broker(BrokerId(2)));
    assert_eq!(first(&open, &done), Some(("remove", at(10, 0))));
    assert_eq!(first(&leaving, &done), Some(("remove", at(10, 0))));
    let delta = Delta::between(&alone, &done);
    let by_delta = plan(&leaving, &done, ME, Scope::Touched(&delta), &BTreeSet::new()).expect("registered");
    assert_eq!(short(&by_delta), [("remove", at(10, 0))], "a change of the other replicas concerns it");
    assert_eq!(first(&leaving, &image()), Some(("open", at(10, 0))), "it was moved back and keeps its data");
}

#[test]
fn a_directory_that_this_process_never_ran_is_set_aside_though_the_others_suffice() {
    let closed = local(&[(at(10, 0), Local::Closed), (at(10, 2), Local::Open)]);
    let mut done = image();
    moved_away(&mut done, &[2], LeaderChange::Broker(BrokerId(2)));
    assert_eq!(short(&everything(&closed, &done))[0], ("set aside", at(10, 0)));
}
