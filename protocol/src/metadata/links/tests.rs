//! Patterns, and what the facts about links do to an image.

use super::*;
use crate::ids::{BrokerEpoch, BrokerId};
use crate::locality::Locality;
use crate::metadata::names::LINKS_TOPIC;
use crate::metadata::record::*;
use crate::metadata::recovery::{begin_again, next_incarnation};
use crate::metadata::snapshot::{decode, encode};
use crate::testing::applied;
use uuid::Uuid;

const LINK: LinkId = LinkId(Uuid::from_u128(9));
const AT: TopicPartition = TopicPartition { topic: TopicId(Uuid::from_u128(7)), partition: 0 };

fn patterns(list: &[&str]) -> Patterns {
    Patterns(list.iter().map(|pattern| (*pattern).to_owned()).collect())
}

fn topics(selected: &[&str], excluded: &[&str]) -> Terms {
    Terms { topics: patterns(selected), excluded_topics: patterns(excluded), ..Terms::default() }
}

#[test]
fn terms_overlap_unless_one_excludes_all_that_they_share() {
    let shop = topics(&["shop.*"], &[]);
    assert_eq!(topics(&["*"], &[]).overlap(&shop), Some(("topics", "*", "shop.*")));
    assert_eq!(topics(&["*"], &["shop.eu*"]).overlap(&shop), Some(("topics", "*", "shop.*")));
    assert_eq!(topics(&["*"], &["shop."]).overlap(&shop), Some(("topics", "*", "shop.*")));
    assert_eq!(topics(&["*"], &["shop*"]).overlap(&shop), None);
    assert_eq!(shop.overlap(&topics(&["*"], &["shop.*"])), None);
    assert_eq!(topics(&["shop", "shops*"], &[]).overlap(&shop), None);
    let users = |list| Terms { users: patterns(list), ..Terms::default() };
    assert_eq!(users(&["ann"]).overlap(&users(&["a*"])), Some(("users", "ann", "a*")));
}

fn created(id: u128, name: &str) -> Fact {
    let topic = TopicId(Uuid::from_u128(id));
    Fact::TopicCreated(TopicCreated { topic, name: name.to_owned(), replication_factor: 2, created_ms: 0 })
}

fn changed(change: PartitionChange) -> Fact {
    Fact::PartitionsChanged(PartitionsChanged { topic: AT.topic, changes: vec![change] })
}

/// Two brokers, and the topic `t` with one partition: broker 1 leads it, and broker 2 is in the ELR.
fn cluster(metadata_version: u16) -> MetadataImage {
    let formed = ClusterFormed { cluster_id: Uuid::from_u128(1), incarnation: 1, metadata_version };
    let mut facts = vec![Fact::ClusterFormed(formed)];
    let (one, two) = (BrokerId(1), BrokerId(2));
    for broker in [one, two] {
        let (epoch, endpoint) = (BrokerEpoch(broker.0.into()), Endpoint { host: "h".to_owned(), port: 1 });
        facts.push(Fact::BrokerRegistered(BrokerRegistered {
            broker,
            epoch,
            process_id: Uuid::from_u128(broker.0.into()),
            internal: endpoint.clone(),
            client: endpoint,
            locality: Locality { region: "r".to_owned(), dc: "dc".to_owned(), rack: "r".to_owned() },
            directories: vec![Uuid::from_u128(broker.0.into())],
            min_metadata_version: 1,
            max_metadata_version: METADATA_VERSION_MAX,
            seen: BrokerView::default(),
            proof_admissible: false,
        }));
        facts.extend([
            Fact::BrokerProved(BrokerRef { broker, epoch }),
            Fact::BrokerUnfenced(BrokerRef { broker, epoch }),
        ]);
    }
    let assignment =
        Assignment { replicas: vec![one, two], isr: vec![one, two], leader: Some(one), ..Assignment::default() };
    facts.extend([
        created(7, "t"),
        Fact::PartitionsCreated(PartitionsCreated { topic: AT.topic, first: 0, assignments: vec![assignment] }),
        changed(PartitionChange { isr: Some(vec![one]), elr: Some(vec![two]), ..PartitionChange::default() }),
    ]);
    applied(&MetadataImage::default(), &facts).0
}

fn with_link(image: &MetadataImage, state: LinkState, terms: Terms) -> MetadataImage {
    let step = image.links.get(LINK).map_or(1, |old| old.step + 1);
    let link = Link { id: LINK, name: "dr".to_owned(), terms, state, turn: 1, step, ..Link::default() };
    applied(image, &[Fact::LinkSet(link)]).0
}

fn in_state(image: &MetadataImage, state: LinkState) -> MetadataImage {
    with_link(image, state, topics(&["*"], &[]))
}

fn owner() -> MetadataImage {
    in_state(&cluster(METADATA_VERSION_MAX), LinkState::Owning)
}

/// A mirror of a source that is in leader epoch 5.
fn mirror() -> MetadataImage {
    let raised = RaisedEpoch { partition: 0, own_from: LeaderEpoch(5 + LINK_EPOCH_GAP) };
    let raised = Fact::EpochsRaised(EpochsRaised { topic: AT.topic, partitions: vec![raised] });
    applied(&in_state(&owner(), LinkState::Mirroring), &[raised]).0
}

fn rewound(number: u32) -> Fact {
    let rewound = RewoundPartition { partition: 0, rewind: Rewind { number, to: RewindTo::End(10) } };
    Fact::PartitionsRewound(PartitionsRewound { topic: AT.topic, partitions: vec![rewound] })
}

fn waiting() -> Fact {
    Fact::PartitionsWaiting(PartitionsWaiting { topic: AT.topic, partitions: vec![0], is_waiting: true })
}

fn leader_epoch(image: &MetadataImage) -> u32 {
    image.topics.partition(AT).expect("it exists").leader_epoch.0
}

#[track_caller]
fn refuses(image: &MetadataImage, fact: &Fact, because: &str) {
    let reason = image.check(fact).expect_err("it is illegal");
    assert!(reason.contains(because), "{reason:?} does not say {because:?}");
}

#[test]
fn every_batch_of_an_owner_becomes_foreign_when_it_gives_the_link_up_and_not_before() {
    let closed = in_state(&in_state(&owner(), LinkState::Draining), LinkState::Closed);
    assert_eq!((leader_epoch(&closed), closed.links.foreign_log(AT)), (0, ForeignLog::default()));
    for state in [LinkState::Fenced, LinkState::Mirroring] {
        let former = in_state(&closed, state);
        assert_eq!((leader_epoch(&former), former.links.foreign_log(AT).own_from), (1, LeaderEpoch(1)));
        assert_eq!(leader_epoch(&in_state(&former, LinkState::Resyncing)), 1);
    }
}

#[test]
fn a_local_topic_at_a_mirror_stays_out_of_the_link_after_a_failover() {
    let mirroring = in_state(&cluster(METADATA_VERSION_MAX), LinkState::Mirroring);
    let owning = in_state(&mirroring, LinkState::Owning);
    let altered = with_link(&owning, LinkState::Owning, topics(&["*"], &["other"]));
    assert_eq!([&mirroring, &owning, &altered].map(|image| image.links.of_topic(AT.topic)), [None; 3]);
    let excluded = with_link(&owner(), LinkState::Owning, topics(&["*"], &["t"]));
    assert_eq!(excluded.links.topics_of(LINK).count(), 0);
    assert!(in_state(&excluded, LinkState::Owning).links.topics_of(LINK).eq([AT.topic]));
}

#[test]
fn a_mirror_shows_an_epoch_of_its_source_until_it_owns_the_link() {
    assert_eq!((leader_epoch(&mirror()), mirror().shown_leader_epoch(AT).0), (5 + LINK_EPOCH_GAP, 5));
    let recovered = begin_again(&mirror(), next_incarnation(1, 7), 3);
    let mut unchecked = mirror();
    unchecked.mark_links_unchecked();
    assert!(leader_epoch(&recovered) > 5 + LINK_EPOCH_GAP && recovered.links == unchecked.links);
    assert_eq!(recovered.shown_leader_epoch(AT).0, 5);
    assert_eq!(in_state(&mirror(), LinkState::Owning).shown_leader_epoch(AT).0, 5 + LINK_EPOCH_GAP);
    assert_eq!(in_state(&owner(), LinkState::Fenced).shown_leader_epoch(AT).0, 1);
}

#[test]
fn a_replica_that_may_have_missed_two_rewinds_leaves_the_elr() {
    let elr = |image: &MetadataImage| image.topics.partition(AT).expect("it exists").elr.clone();
    refuses(&mirror(), &rewound(2), "rewind 2 after 0");
    let once = applied(&mirror(), &[rewound(1)]).0;
    assert_eq!((elr(&once), leader_epoch(&once)), (vec![BrokerId(2)], leader_epoch(&mirror()) + 1));
    assert!(elr(&applied(&once, &[rewound(2)]).0).is_empty());
    let offline = applied(&once, &[changed(PartitionChange { leader: LeaderChange::Nobody, ..Default::default() })]).0;
    refuses(&offline, &rewound(2), "has no leader");
}

#[test]
fn an_owner_rewinds_only_what_has_waited_since_before_it_took_writes() {
    refuses(&owner(), &rewound(1), "takes writes");
    refuses(&owner(), &waiting(), "owns link dr");
    let opened = in_state(&applied(&mirror(), &[waiting()]).0, LinkState::Owning);
    assert_eq!(opened.check(&rewound(1)), Ok(()));
    let removed = applied(&opened, &[Fact::LinkRemoved(LinkRemoved { link: LINK })]).0;
    assert_eq!(removed.links.foreign_log(AT), mirror().links.foreign_log(AT), "it no longer waits, and keeps the rest");
}

#[test]
fn a_deleted_topic_leaves_its_link_and_keeps_its_foreign_log_until_it_is_purged() {
    let deleted = applied(&mirror(), &[Fact::TopicDeleted(TopicDeleted { topic: AT.topic, at_ms: 1 })]).0;
    assert_eq!(
        (deleted.links.of_topic(AT.topic), deleted.links.foreign_log(AT)),
        (None, mirror().links.foreign_log(AT))
    );
    assert_eq!(decode(encode(&deleted)).as_ref(), Ok(&deleted));
    let purged = applied(&deleted, &[Fact::TopicPurged(TopicPurged { topic: AT.topic })]).0;
    assert_eq!(purged.links.foreign_log(AT), ForeignLog::default());
    assert_eq!(decode(encode(&purged)).as_ref(), Ok(&purged));
}

#[test]
fn only_a_restore_under_another_name_marks_the_earlier_epochs() {
    for (version, expected) in [(8, [0, 0, 0, 0]), (9, [0, 2, 2, 4])] {
        let mut image = cluster(version);
        for (name, renamed_below) in ["t", "u", "u", "t"].into_iter().zip(expected) {
            let deleted = applied(&image, &[Fact::TopicDeleted(TopicDeleted { topic: AT.topic, at_ms: 1 })]).0;
            let undeleted = Fact::TopicUndeleted(TopicUndeleted { topic: AT.topic, name: name.to_owned() });
            image = applied(&deleted, &[undeleted]).0;
            let log = image.links.foreign_log(AT);
            assert_eq!((log.renamed_below.0, log.is_untouched()), (renamed_below, true));
            assert_eq!(decode(encode(&image)).as_ref(), Ok(&image));
        }
    }
}

#[test]
fn the_rewind_of_a_resync_stays_known_as_such_over_a_deletion_and_later_rewinds() {
    for (version, expected) in [(8, 0), (9, 1)] {
        let resyncing = in_state(&in_state(&cluster(version), LinkState::Owning), LinkState::Resyncing);
        let ordered = applied(&resyncing, &[rewound(1)]).0;
        let deleted = applied(&ordered, &[Fact::TopicDeleted(TopicDeleted { topic: AT.topic, at_ms: 1 })]).0;
        let recopied = applied(&in_state(&ordered, LinkState::Mirroring), &[rewound(2)]).0;
        for image in [in_state(&deleted, LinkState::Mirroring), recopied] {
            assert_eq!(image.links.foreign_log(AT).reported_rewind, expected);
            assert_eq!(decode(encode(&image)).as_ref(), Ok(&image));
        }
    }
    assert_eq!(applied(&mirror(), &[rewound(1)]).0.links.foreign_log(AT).reported_rewind, 0);
}

#[test]
fn the_links_topic_belongs_to_the_cluster_only_from_the_version_that_has_links() {
    let is_internal = |image: &MetadataImage| image.topics.by_name(LINKS_TOPIC).expect("it is live").is_internal();
    let [old, new] = [6, 7].map(|version| applied(&cluster(version), &[created(8, LINKS_TOPIC)]).0);
    assert_eq!((is_internal(&old), is_internal(&new)), (false, true));
    for image in [&old, &new] {
        assert_eq!(decode(encode(image)).as_ref(), Ok(image));
    }
    refuses(&old, &Fact::MetadataVersionFinalized(MetadataVersionFinalized { version: 7 }), LINKS_TOPIC);
    refuses(&old, &Fact::LinkSet(Link { step: 1, ..Link::default() }), "needs metadata.version 7");
    assert_eq!(in_state(&new, LinkState::Owning).links.topics_of(LINK).count(), 1, "no link selects it");
}

#[test]
fn partitions_that_both_clusters_add_never_start_at_the_same_epoch() {
    let added_to = |image: &MetadataImage| {
        let assignment = Assignment {
            replicas: vec![BrokerId(1)],
            isr: vec![BrokerId(1)],
            leader: Some(BrokerId(1)),
            ..Assignment::default()
        };
        let added =
            Fact::PartitionsCreated(PartitionsCreated { topic: AT.topic, first: 1, assignments: vec![assignment] });
        applied(image, &[added])
            .0
            .topics
            .partition(TopicPartition { partition: 1, ..AT })
            .map(|added| added.leader_epoch)
    };
    let failed_over = in_state(&in_state(&mirror(), LinkState::Stopping), LinkState::Owning);
    assert_eq!(
        [added_to(&owner()), added_to(&failed_over)],
        [0, 5 + LINK_EPOCH_GAP].map(|epoch| Some(LeaderEpoch(epoch)))
    );
}

#[test]
fn two_mirrors_of_one_source_write_under_different_epochs_also_in_partitions_that_they_add() {
    let epochs = |version: u16, link: u128| {
        let (id, terms) = (LinkId(Uuid::from_u128(link << 96)), topics(&["*"], &[]));
        let raised = RaisedEpoch { partition: 0, own_from: LeaderEpoch(5 + LINK_EPOCH_GAP) };
        let facts = [
            Fact::LinkSet(Link { id, name: "dr".to_owned(), terms, turn: 1, step: 1, ..Link::default() }),
            Fact::TopicLinked(TopicLinked { topic: AT.topic, link: Some(id) }),
            Fact::EpochsRaised(EpochsRaised { topic: AT.topic, partitions: vec![raised] }),
        ];
        let mirror = applied(&cluster(version), &facts).0;
        assert_eq!(mirror.shown_leader_epoch(AT).0, 5);
        let alone = applied(&mirror, &[Fact::LinkRemoved(LinkRemoved { link: id })]).0;
        [alone.shown_leader_epoch(AT).0, alone.epoch_of_added(AT.topic, 1).0]
    };
    assert_eq!([epochs(9, 100), epochs(9, 700)], [[105 + LINK_EPOCH_GAP; 2], [705 + LINK_EPOCH_GAP; 2]]);
    assert_eq!(epochs(8, 100), [5 + LINK_EPOCH_GAP, 0], "older programs have to build the same image");
}

#[test]
fn a_recovered_link_takes_no_writes_whatever_permit_a_broker_has_kept() {
    let recovered = begin_again(&owner(), next_incarnation(1, 7), 3);
    let link = recovered.links.iter().next().expect("it has a link");
    assert_eq!(link.writing(Some(Permit { turn: link.turn, confirmed_at: Some(0) }), 0), Writing::Closed);
}
