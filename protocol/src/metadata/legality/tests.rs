//! For each rule, a fact that breaks it, and a similar one that is legal.

use super::*;
use crate::ids::{BrokerEpoch, TopicPartition};
use crate::locality::Locality;
use crate::metadata::brokers::BrokerView;
use crate::metadata::record::*;
use crate::testing::applied;
use uuid::Uuid;

fn ids(ids: &[u32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

fn topic() -> TopicId {
    TopicId(Uuid::from_u128(7))
}

fn registration(broker: u32, epoch: u64) -> BrokerRegistered {
    let endpoint = Endpoint { host: "h".to_owned(), port: 1 };
    BrokerRegistered {
        broker: BrokerId(broker),
        epoch: BrokerEpoch(epoch),
        process_id: Uuid::from_u128(u128::from(epoch)),
        internal: endpoint.clone(),
        client: endpoint,
        locality: Locality { region: "r".to_owned(), dc: format!("dc{broker}"), rack: "r".to_owned() },
        directories: vec![Uuid::from_u128(u128::from(broker))],
        min_metadata_version: 1,
        max_metadata_version: 1,
        seen: BrokerView::default(),
        proof_admissible: false,
    }
}

fn at(broker: u32, epoch: u64) -> BrokerRef {
    BrokerRef { broker: BrokerId(broker), epoch: BrokerEpoch(epoch) }
}

/// A cluster with brokers 1 to 4: 1 to 3 active, 4 registered and fenced. Topic 7 has one partition on 1, 2, 3: leader 1,
/// ISR 1 and 2, ELR 3.
fn cluster() -> MetadataImage {
    let formed = ClusterFormed { cluster_id: Uuid::from_u128(1), incarnation: 1, metadata_version: 1 };
    let mut facts = vec![Fact::ClusterFormed(formed)];
    for broker in 1..=4 {
        facts.push(Fact::BrokerRegistered(registration(broker, u64::from(broker))));
    }
    for broker in 1..=3 {
        facts.push(Fact::BrokerProved(at(broker, u64::from(broker))));
        facts.push(Fact::BrokerUnfenced(at(broker, u64::from(broker))));
    }
    facts.push(Fact::TopicCreated(created(topic(), "t")));
    let assignment = Assignment {
        replicas: ids(&[1, 2, 3]),
        isr: ids(&[1, 2, 3]),
        leader: Some(BrokerId(1)),
        ..Assignment::default()
    };
    facts.push(Fact::PartitionsCreated(PartitionsCreated { topic: topic(), first: 0, assignments: vec![assignment] }));
    facts.push(change(PartitionChange { isr: Some(ids(&[1, 2])), elr: Some(ids(&[3])), ..PartitionChange::default() }));
    applied(&MetadataImage::default(), &facts).0
}

fn created(topic: TopicId, name: &str) -> TopicCreated {
    TopicCreated { topic, name: name.to_owned(), replication_factor: 3, created_ms: 0 }
}

fn change(change: PartitionChange) -> Fact {
    Fact::PartitionsChanged(PartitionsChanged { topic: topic(), changes: vec![change] })
}

fn refused(image: &MetadataImage, fact: Fact) -> String {
    image.check(&fact).expect_err(&format!("{fact:?} must be refused"))
}

#[track_caller]
fn refuses(image: &MetadataImage, fact: Fact, because: &str) {
    let reason = refused(image, fact);
    assert!(reason.contains(because), "{reason:?} does not say {because:?}");
}

#[track_caller]
fn takes(image: &MetadataImage, fact: Fact) {
    assert_eq!(image.check(&fact), Ok(()), "{fact:?}");
}

#[test]
fn the_cluster_is_formed_first_and_its_incarnation_only_grows() {
    let formed = |id, incarnation, metadata_version| {
        Fact::ClusterFormed(ClusterFormed { cluster_id: Uuid::from_u128(id), incarnation, metadata_version })
    };
    let empty = MetadataImage::default();
    refuses(&empty, Fact::TopicCreated(created(topic(), "t")), "no cluster");
    refuses(&empty, formed(1, 2, 1), "incarnation 2");
    refuses(&empty, formed(0, 1, 1), "incarnation 1");
    refuses(&empty, formed(1, 1, 0), "metadata.version 0");
    refuses(&empty, formed(1, 1, METADATA_VERSION_MAX + 1), &format!("supports up to {METADATA_VERSION_MAX}"));
    takes(&empty, formed(1, 1, 1));
    let image = cluster();
    takes(&image, formed(1, 2, 1));
    refuses(&image, formed(1, 1, 1), "incarnation 1 after");
    refuses(&image, formed(2, 2, 1), "incarnation 2 after");
}

#[test]
fn a_metadata_version_that_this_build_does_not_support_is_refused() {
    for version in [0, 1, METADATA_VERSION_MAX + 1, u16::MAX] {
        let fact = Fact::MetadataVersionFinalized(MetadataVersionFinalized { version });
        let supported = format!("expected 2 or more, and this build supports up to {METADATA_VERSION_MAX}");
        refuses(&cluster(), fact, &format!("metadata.version {version}: {supported}"));
    }
}

#[test]
fn a_registration_gets_the_next_epoch_and_never_replaces_an_active_broker() {
    let image = cluster();
    let registration =
        |broker, epoch| BrokerRegistered { seen: image.brokers.view(BrokerId(broker)), ..registration(broker, epoch) };
    takes(&image, Fact::BrokerRegistered(registration(4, 5)));
    takes(&image, Fact::BrokerRegistered(registration(9, 5)));
    refuses(&image, Fact::BrokerRegistered(registration(4, 4)), "broker epoch 4 instead of 5");
    refuses(&image, Fact::BrokerRegistered(registration(4, 6)), "broker epoch 6 instead of 5");
    refuses(&image, Fact::BrokerRegistered(registration(1, 5)), "not fenced");
    refuses(&image, Fact::BrokerRegistered(registration(0, 5)), "no broker id");
    let f = |change: fn(&mut BrokerRegistered)| {
        let mut f = registration(4, 5);
        change(&mut f);
        Fact::BrokerRegistered(f)
    };
    refuses(&image, f(|f| f.directories.clear()), "no directory");
    refuses(&image, f(|f| f.min_metadata_version = 2), "metadata.version is 1");
    refuses(&image, f(|f| f.max_metadata_version = 0), "metadata.version is 1");
    refuses(&image, f(|f| f.proof_admissible = true), "it has nothing to prove");
}

#[test]
fn only_the_same_directory_of_a_broker_that_was_unfenced_may_prove_anything() {
    let image = applied(&cluster(), &[Fact::BrokerFenced(at(3, 3))]).0;
    let again = |directory: u128| {
        let directories = vec![Uuid::from_u128(directory)];
        let seen = image.brokers.view(BrokerId(3));
        Fact::BrokerRegistered(BrokerRegistered { directories, seen, proof_admissible: true, ..registration(3, 5) })
    };
    takes(&image, again(3));
    refuses(&image, again(33), "it has nothing to prove");
}

#[test]
fn a_registration_made_on_another_view_of_the_broker_is_illegal() {
    let image = applied(&cluster(), &[Fact::BrokerFenced(at(3, 3))]).0;
    let of = |broker: u32, registered: Option<u64>, last_unfenced: Option<u64>| {
        let seen =
            BrokerView { registered: registered.map(BrokerEpoch), last_unfenced: last_unfenced.map(BrokerEpoch) };
        Fact::BrokerRegistered(BrokerRegistered { seen, ..registration(broker, 5) })
    };
    takes(&image, of(3, Some(3), Some(3)));
    takes(&image, of(4, Some(4), None));
    takes(&image, of(9, None, None));
    let has = "made on \"registered none, last unfenced 3\", the image has \"registered 3, last unfenced 3\"";
    refuses(&image, of(3, None, Some(3)), has);
    for stale in [of(3, Some(3), None), of(3, Some(2), Some(3)), of(3, None, None), of(4, None, None)] {
        refuses(&image, stale, "made on");
    }
    refuses(&image, of(9, Some(3), Some(3)), "the image has \"registered none, last unfenced none\"");
}

#[test]
fn a_broker_is_fenced_then_proved_then_unfenced() {
    let image = cluster();
    takes(&image, Fact::BrokerProved(at(4, 4)));
    refuses(&image, Fact::BrokerUnfenced(at(4, 4)), "proved false");
    refuses(&image, Fact::BrokerFenced(at(4, 4)), "Fenced");
    refuses(&image, Fact::BrokerShutdownBegan(at(4, 4)), "Fenced");
    refuses(&image, Fact::BrokerFenced(at(1, 9)), "broker epoch 9 instead of 1");
    refuses(&image, Fact::BrokerFenced(at(8, 1)), "not registered");
    refuses(&image, Fact::BrokerUnfenced(at(1, 1)), "Active");
    refuses(&image, Fact::BrokerProved(at(1, 1)), "Active");
    takes(&image, Fact::BrokerShutdownBegan(at(1, 1)));
    let stopping = applied(&image, &[Fact::BrokerShutdownBegan(at(1, 1))]).0;
    refuses(&stopping, Fact::BrokerShutdownBegan(at(1, 1)), "ShuttingDown");
    takes(&stopping, Fact::BrokerFenced(at(1, 1)));
}

#[test]
fn a_broker_that_still_leads_is_not_unfenced() {
    let fenced = applied(&cluster(), &[Fact::BrokerFenced(at(1, 1))]).0;
    refuses(&fenced, Fact::BrokerUnfenced(at(1, 1)), "still leads");
    let moved = PartitionChange { leader: LeaderChange::Broker(BrokerId(2)), ..PartitionChange::default() };
    takes(&applied(&fenced, &[change(moved)]).0, Fact::BrokerUnfenced(at(1, 1)));
    takes(&applied(&cluster(), &[Fact::BrokerFenced(at(2, 2))]).0, Fact::BrokerUnfenced(at(2, 2)));
}

#[test]
fn topic_names_are_unique_and_only_deleted_topics_are_purged() {
    let image = cluster();
    refuses(&image, Fact::TopicCreated(created(topic(), "other")), "exists");
    refuses(&image, Fact::TopicCreated(created(TopicId(Uuid::from_u128(8)), "t")), "topic t exists");
    refuses(&image, Fact::TopicCreated(created(TopicId(Uuid::from_u128(8)), "")), "no name");
    refuses(&image, Fact::TopicPurged(TopicPurged { topic: topic() }), "not deleted");
    let deleted = applied(&image, &[Fact::TopicDeleted(TopicDeleted { topic: topic(), at_ms: 1 })]).0;
    takes(&deleted, Fact::TopicPurged(TopicPurged { topic: topic() }));
    takes(&deleted, Fact::TopicCreated(created(TopicId(Uuid::from_u128(8)), "t")));
    refuses(&deleted, Fact::TopicDeleted(TopicDeleted { topic: topic(), at_ms: 1 }), "no live topic");
    refuses(&deleted, change(PartitionChange::default()), "no live topic");
    let set = ConfigSet { resource: ConfigResource::Topic(topic()), key: "retention.ms".into(), value: "1".into() };
    refuses(&deleted, Fact::ConfigSet(set), "no live topic");
}

#[test]
fn new_partitions_are_numbered_in_order_and_their_isr_is_active() {
    let image = cluster();
    let made = |first, replicas: &[u32], isr: &[u32], leader: Option<u32>| {
        let assignment = Assignment {
            replicas: ids(replicas),
            isr: ids(isr),
            leader: leader.map(BrokerId),
            ..Assignment::default()
        };
        Fact::PartitionsCreated(PartitionsCreated { topic: topic(), first, assignments: vec![assignment] })
    };
    takes(&image, made(1, &[1, 4], &[1], Some(1)));
    takes(&image, made(1, &[4], &[], None));
    refuses(&image, made(0, &[1], &[1], Some(1)), "partitions from 0 after 1");
    refuses(&image, made(2, &[1], &[1], Some(1)), "partitions from 2 after 1");
    refuses(&image, made(1, &[], &[], None), "replicas []");
    refuses(&image, made(1, &[1, 1], &[1], Some(1)), "replicas");
    refuses(&image, made(1, &[1, 9], &[1], Some(1)), "unknown");
    refuses(&image, made(1, &[1, 4], &[1, 4], Some(1)), "fenced in the first ISR");
    refuses(&image, made(1, &[1, 2], &[2], Some(1)), "not in ISR");
    refuses(&image, made(1, &[1], &[2], None), "ISR");
}

#[test]
fn lists_of_a_partition_only_change_the_ways_that_keep_records() {
    let image = cluster();
    let p = PartitionChange::default;
    takes(&image, change(p()));
    takes(&image, change(PartitionChange { isr: Some(ids(&[1, 2, 3])), elr: Some(ids(&[])), ..p() }));
    takes(&image, change(PartitionChange { isr: Some(ids(&[1])), elr: Some(ids(&[2, 3])), ..p() }));
    refuses(&image, change(PartitionChange { partition: 1, ..p() }), "no partition 1");
    refuses(&image, change(PartitionChange { isr: Some(ids(&[2])), ..p() }), "not in ISR");
    refuses(&image, change(PartitionChange { isr: Some(ids(&[1, 3])), ..p() }), "ELR");
    refuses(&image, change(PartitionChange { isr: Some(ids(&[1, 4])), ..p() }), "ISR");
    refuses(&image, change(PartitionChange { adding: Some(ids(&[4])), ..p() }), "adding");
    refuses(&image, change(PartitionChange { replicas: Some(ids(&[1, 2, 3, 4])), ..p() }), "adding []");
    let fewer = PartitionChange { replicas: Some(ids(&[1, 2])), isr: Some(ids(&[1, 2])), elr: Some(Vec::new()), ..p() };
    refuses(&image, change(fewer.clone()), "may leave");
    let marked = applied(&image, &[change(PartitionChange { removing: Some(ids(&[3])), ..p() })]).0;
    let fewer = PartitionChange { removing: Some(Vec::new()), ..fewer };
    refuses(&marked, change(fewer.clone()), "same leader epoch");
    takes(&marked, change(PartitionChange { bump_leader_epoch: true, ..fewer }));
    takes(&image, change(PartitionChange { replicas: Some(ids(&[3, 1, 2])), ..p() }));
    let both = PartitionChange { adding: Some(ids(&[2])), removing: Some(ids(&[2])), ..p() };
    refuses(&image, change(both), "adding");
    let grown = PartitionChange { replicas: Some(ids(&[1, 2, 3, 4])), adding: Some(ids(&[4])), ..p() };
    takes(&image, change(grown.clone()));
    let nobody = PartitionChange { replicas: Some(ids(&[1, 2, 3, 9])), adding: Some(ids(&[9])), ..p() };
    refuses(&image, change(nobody), "unknown");
    let image = applied(&image, &[change(grown)]).0;
    refuses(&image, change(PartitionChange { isr: Some(ids(&[1, 2, 4])), ..p() }), "a fenced broker enters the ISR");
    refuses(&image, change(PartitionChange { elr: Some(ids(&[3, 4])), ..p() }), "out of ISR");
    let twice = PartitionsChanged { topic: topic(), changes: vec![p(), p()] };
    refuses(&image, Fact::PartitionsChanged(twice), "partition 0 twice");
}

#[test]
fn a_leader_comes_from_isr_or_elr_unless_the_election_is_marked_unclean() {
    let image = applied(&cluster(), &[Fact::BrokerFenced(at(2, 2))]).0;
    let lead = |leader: u32, isr: &[u32], elr: &[u32], recovery| {
        change(PartitionChange {
            leader: LeaderChange::Broker(BrokerId(leader)),
            isr: Some(ids(isr)),
            elr: Some(ids(elr)),
            recovery,
            ..PartitionChange::default()
        })
    };
    takes(&image, lead(1, &[1, 2], &[3], None));
    takes(&image, lead(3, &[3], &[1, 2], None));
    refuses(&image, lead(2, &[2], &[1, 3], None), "leader 2 is fenced");
    let lost = applied(&image, &[lead(1, &[1, 2], &[], None)]).0;
    refuses(&lost, lead(3, &[3], &[], None), "neither ISR nor ELR");
    let unclean = lead(3, &[3], &[], Some(RecoveryState::Recovering));
    takes(&lost, unclean.clone());
    let nobody = PartitionChange { recovery: Some(RecoveryState::Recovering), ..PartitionChange::default() };
    refuses(&lost, change(nobody), "without a leader");
    let at = TopicPartition { topic: topic(), partition: 0 };
    let elected = applied(&lost, &[unclean]).0;
    let partition = elected.topics.partition(at).expect("it is there");
    assert_eq!(partition.unclean_epoch, Some(partition.leader_epoch), "the image names the epoch that began uncleanly");
}

#[test]
fn unclean_elections_are_recorded_until_the_topic_is_purged() {
    let image = cluster();
    let record = |partition, leader| {
        let leader = BrokerId(leader);
        let at_ms = 1;
        UncleanElection {
            topic: topic(),
            partition,
            leader,
            leader_epoch: None,
            last_epoch: None,
            log_end: 9,
            forced_now: false,
            at_ms,
        }
    };
    refuses(&image, Fact::UncleanElection(record(1, 1)), "no partition 1");
    refuses(&image, Fact::UncleanElection(record(0, 4)), "no replica");
    let recorded = applied(&image, &[Fact::UncleanElection(record(0, 2))]).0;
    let at = TopicPartition { topic: topic(), partition: 0 };
    assert_eq!(recorded.topics.last_unclean(at), Some(&record(0, 2)));
    let gone = [
        Fact::TopicDeleted(TopicDeleted { topic: topic(), at_ms: 1 }),
        Fact::TopicPurged(TopicPurged { topic: topic() }),
    ];
    assert_eq!(applied(&recorded, &gone).0.topics.last_unclean(at), None);
}

#[test]
fn config_values_are_checked() {
    let image = cluster();
    let set = |resource, key: &str, value: &str| {
        Fact::ConfigSet(ConfigSet { resource, key: key.into(), value: value.into() })
    };
    takes(&image, set(ConfigResource::Topic(topic()), "min.insync.replicas", "2"));
    refuses(&image, set(ConfigResource::Topic(topic()), "min.insync.replicas", "0"), "min.insync.replicas is 0");
    refuses(&image, set(ConfigResource::Topic(topic()), "no.such", "0"), "config key is no.such");
    refuses(&image, set(ConfigResource::Broker(BrokerId(1)), "retention.ms", "1"), "config key is retention.ms");
    let unset = ConfigUnset { resource: ConfigResource::Cluster, key: "retention.ms".into() };
    refuses(&image, Fact::ConfigUnset(unset), "is not set");
}

/// The cluster after its upgrade: every broker supports the newest version.
fn upgraded() -> MetadataImage {
    let mut image = cluster();
    image.cluster.metadata_version = METADATA_VERSION_MAX;
    image
}

#[test]
fn facts_and_configs_of_a_newer_version_wait_for_the_upgrade() {
    refuses(&cluster(), Fact::BrokerRemoved(at(4, 4)), "BrokerRemoved needs metadata.version 2, it is 1");
    takes(&upgraded(), Fact::BrokerRemoved(at(4, 4)));
    let altered = |topic, replication_factor| {
        Fact::TopicReplicationChanged(TopicReplicationChanged { topic, replication_factor })
    };
    refuses(&cluster(), altered(topic(), 2), "TopicReplicationChanged needs metadata.version 2, it is 1");
    takes(&upgraded(), altered(topic(), 2));
    refuses(&upgraded(), altered(topic(), 0), "no replicas");
    refuses(&upgraded(), altered(TopicId(uuid::Uuid::from_u128(99)), 2), "no live topic");
}

#[test]
fn a_broker_is_removed_only_while_it_is_fenced_and_has_no_replica() {
    refuses(&upgraded(), Fact::BrokerRemoved(at(3, 3)), "Active");
    refuses(&upgraded(), Fact::BrokerRemoved(at(4, 3)), "broker epoch 3 instead of 4");
    let fenced = applied(&upgraded(), &[Fact::BrokerFenced(at(3, 3))]).0;
    refuses(&fenced, Fact::BrokerRemoved(at(3, 3)), "broker 3 still has a replica");
    let removed = applied(&upgraded(), &[Fact::BrokerRemoved(at(4, 4))]).0;
    assert!(removed.brokers.get(BrokerId(4)).is_none());
    refuses(&removed, Fact::BrokerRemoved(at(4, 4)), "not registered");
}

/// [`cluster`] at the newest version, with broker 4 active and an observer of the partition.
fn observed() -> MetadataImage {
    let mut image = cluster();
    image.cluster.metadata_version = METADATA_VERSION_MAX;
    let observe = change(PartitionChange { observers: Some(ids(&[4])), ..PartitionChange::default() });
    applied(&image, &[Fact::BrokerProved(at(4, 4)), Fact::BrokerUnfenced(at(4, 4)), observe]).0
}

#[test]
fn an_observer_is_in_the_isr_only_while_it_is_promoted() {
    let image = observed();
    let joins = PartitionChange { isr: Some(ids(&[1, 2, 4])), ..PartitionChange::default() };
    refuses(&image, change(joins.clone()), "ISR");
    let promoted = applied(&image, &[change(PartitionChange { promoted: Some(ids(&[4])), ..joins })]).0;
    let demotes = PartitionChange { promoted: Some(Vec::new()), ..PartitionChange::default() };
    refuses(&promoted, change(demotes.clone()), "ISR");
    let left = PartitionChange { isr: Some(ids(&[1, 2])), ..demotes };
    refuses(&promoted, change(PartitionChange { elr: Some(ids(&[4])), ..left.clone() }), "ELR");
    takes(&promoted, change(left));
}

#[test]
fn promotion_alone_does_not_make_an_observer_a_clean_leader() {
    let (leader, only) = (LeaderChange::Broker(BrokerId(4)), Some(ids(&[4])));
    let leads = PartitionChange { leader, isr: only.clone(), promoted: only, ..PartitionChange::default() };
    refuses(&observed(), change(leads.clone()), "not marked unclean");
    takes(&observed(), change(PartitionChange { recovery: Some(RecoveryState::Recovering), ..leads }));
}

#[test]
fn observers_are_known_brokers_beside_the_replicas_and_leave_in_a_new_epoch() {
    let image = observed();
    let observers = |list: &[u32]| PartitionChange { observers: Some(ids(list)), ..PartitionChange::default() };
    refuses(&image, change(observers(&[4, 3])), "beside replicas");
    refuses(&image, change(observers(&[4, 4])), "beside replicas");
    refuses(&image, change(observers(&[4, 9])), "unknown broker");
    refuses(&image, change(PartitionChange { promoted: Some(ids(&[3])), ..observers(&[4]) }), "promoted");
    refuses(&image, change(observers(&[])), "same leader epoch");
    takes(&image, change(PartitionChange { bump_leader_epoch: true, ..observers(&[]) }));
    let fenced = applied(&image, &[Fact::BrokerFenced(at(4, 4))]).0;
    refuses(&fenced, Fact::BrokerRemoved(at(4, 4)), "still has a replica");
}

#[test]
fn a_rule_is_degraded_only_together_with_emptying_the_elr() {
    use crate::metadata::survival::{Degraded, Goal, Protection};
    let alone = PartitionChange { isr: Some(ids(&[1])), elr: Some(ids(&[2, 3])), ..PartitionChange::default() };
    let image = applied(&observed(), &[change(alone)]).0;
    let to = |min_replicas| {
        let degraded = Some(Degraded { min_replicas, min_dcs: 1, since_ms: 1 });
        PartitionChange { protection: Some(Protection { spread: Goal::DataCentre, degraded }), ..Default::default() }
    };
    refuses(&image, change(to(1)), "satisfies the new rule");
    takes(&image, change(PartitionChange { elr: Some(Vec::new()), ..to(1) }));
    // Nothing can be committed under these, so the ELR stays complete.
    takes(&image, change(to(2)));
    takes(&image, change(PartitionChange { leader: LeaderChange::Nobody, ..to(1) }));
    refuses(&image, change(PartitionChange { elr: Some(Vec::new()), ..to(0) }), "min_replicas: 0");
}

#[test]
fn only_a_lost_data_centre_returns_and_none_is_lost_before_the_upgrade() {
    let dc = crate::locality::DataCentre::of(&registration(1, 1).locality);
    let lost = Fact::DataCentreLost(DataCentreLost { dc: dc.clone(), cause: LossCause::Down, at_ms: 1 });
    refuses(&observed(), Fact::DataCentreReturned(dc.clone()), "is not lost");
    let twice = applied(&observed(), &[lost.clone(), lost.clone()]).0;
    assert!(applied(&twice, &[Fact::DataCentreReturned(dc)]).0.cluster.lost_dcs.is_empty());
    let pins = change(PartitionChange { is_pinned: Some(true), ..PartitionChange::default() });
    for too_new in [lost, pins, Fact::TopicFollowsGoal(TopicFollowsGoal { topic: topic(), follows: true })] {
        refuses(&cluster(), too_new, "needs metadata.version 6");
    }
}

#[test]
fn the_observers_of_a_deleted_topic_stay_as_they_are() {
    let deleted = applied(&observed(), &[Fact::TopicDeleted(TopicDeleted { topic: topic(), at_ms: 1 })]).0;
    refuses(&deleted, change(PartitionChange { promoted: Some(ids(&[4])), ..Default::default() }), "may only lose");
}
