//! The life of a restored topic in the image, and what a recovery leaves of the terms.

use super::*;
use crate::ids::{LeaderEpoch, LinkId, TopicPartition};
use crate::limits::TERMS_KEPT;
use crate::metadata::links::{Link, LinkState, Rewind, RewindTo, Terms};
use crate::metadata::record::*;
use crate::metadata::recovery::{begin_again, next_incarnation};
use crate::metadata::snapshot::{decode, encode};
use crate::testing::applied;
use uuid::Uuid;

const AT: TopicPartition = TopicPartition { topic: TopicId(Uuid::from_u128(1)), partition: 0 };
const BROKER: BrokerRef = BrokerRef { broker: BrokerId(1), epoch: BrokerEpoch(1) };
const OWN_FROM: LeaderEpoch = LeaderEpoch(1 << 20);

/// One broker, and a new topic.
fn cluster() -> MetadataImage {
    let endpoint = Endpoint { host: "b1".to_owned(), port: 9_000 };
    let registered = BrokerRegistered {
        broker: BROKER.broker,
        epoch: BROKER.epoch,
        process_id: Uuid::from_u128(2),
        internal: endpoint.clone(),
        client: endpoint,
        locality: crate::locality::Locality { region: "eu".into(), dc: "dc1".into(), rack: "r1".into() },
        directories: vec![Uuid::from_u128(3)],
        min_metadata_version: 1,
        max_metadata_version: METADATA_VERSION_MAX,
        seen: BrokerView::default(),
        proof_admissible: false,
    };
    let (cluster_id, metadata_version) = (Uuid::from_u128(4), METADATA_VERSION_MAX);
    let assignments = vec![Assignment { replicas: vec![BROKER.broker], ..Assignment::default() }];
    let facts = [
        Fact::ClusterFormed(ClusterFormed { cluster_id, incarnation: 1, metadata_version }),
        Fact::BrokerRegistered(registered),
        Fact::BrokerProved(BROKER),
        Fact::BrokerUnfenced(BROKER),
        Fact::TopicCreated(TopicCreated {
            topic: AT.topic,
            name: "t".to_owned(),
            replication_factor: 1,
            created_ms: 1,
        }),
        Fact::PartitionsCreated(PartitionsCreated { topic: AT.topic, first: 0, assignments }),
    ];
    applied(&MetadataImage::default(), &facts).0
}

fn began(topic_count: u32) -> Fact {
    Fact::RestoreBegan(Restore { topic_count, ..Restore::default() })
}

fn joined() -> Fact {
    let partitions = vec![RestoredLog { start: 70, own_from: OWN_FROM }];
    Fact::TopicRestoring(TopicRestoring { topic: AT.topic, source: TopicId(Uuid::from_u128(9)), partitions })
}

fn ended(is_cancelled: bool) -> Fact {
    Fact::RestoreEnded(RestoreEnded { id: RestoreId::default(), is_cancelled, skipped_records: 0, at_ms: 5 })
}

#[test]
fn a_topic_is_closed_and_in_no_link_until_its_restore_is_done() {
    let terms = Terms { topics: Patterns(vec!["*".to_owned()]), ..Terms::default() };
    let link = Link { terms, state: LinkState::Owning, turn: 1, step: 1, ..Link::default() };
    let (image, _) = applied(&cluster(), &[began(1), joined(), Fact::LinkSet(link)]);
    let log = image.links.foreign_log(AT);
    let rewind = Some(Rewind { number: 1, to: RewindTo::Empty(70) });
    assert_eq!((log.own_from, log.restored_below, log.rewind), (OWN_FROM, OWN_FROM, rewind));
    assert!(image.links.of_topic(AT.topic).is_none() && !image.topics.iter().any(|topic| image.is_backed_up(topic)));
    assert_eq!(decode(encode(&image)).as_ref(), Ok(&image));
    for illegal in [
        Fact::TopicDeleted(TopicDeleted { topic: AT.topic, at_ms: 5 }),
        Fact::TopicLinked(TopicLinked { topic: AT.topic, link: Some(LinkId::default()) }),
        Fact::PartitionsCreated(PartitionsCreated { topic: AT.topic, first: 1, assignments: Vec::new() }),
        began(1),
        joined(),
    ] {
        assert!(image.check(&illegal).is_err(), "{illegal:?}");
    }
    let (open, delta) = applied(&image, &[ended(false)]);
    assert!(delta.backup && delta.partitions.contains(&AT));
    assert!(open.links.of_topic(AT.topic).is_some() && open.topics.iter().all(|topic| open.is_backed_up(topic)));
    assert_eq!(open.links.foreign_log(AT), log);
}

#[test]
fn a_restore_that_lacks_topics_can_only_be_cancelled_and_then_nothing_of_it_can_be_undeleted() {
    let (image, _) = applied(&cluster(), &[began(2), joined()]);
    assert!(image.check(&ended(false)).is_err());
    let (image, _) = applied(&image, &[ended(true)]);
    assert!(image.backup.restoring.is_empty() && image.topics.by_name("t").is_none());
    assert!(image.check(&Fact::TopicUndeleted(TopicUndeleted { topic: AT.topic, name: "t".to_owned() })).is_err());
    assert!(image.check(&began(2)).is_err(), "a late command must not begin it again");
}

#[test]
fn the_latest_terms_are_kept_and_a_recovery_ends_them_all() {
    let term =
        |number| Term { number, id: !number, broker: BROKER.broker, broker_epoch: BROKER.epoch, takes_over: true };
    let facts: Vec<Fact> = (1..=100).map(term).map(Fact::TermBegan).collect();
    let (image, _) = applied(&cluster(), &facts);
    assert_eq!((image.backup.terms.len(), image.backup.terms.last()), (TERMS_KEPT, Some(&term(100))));
    let recovered = begin_again(&image, next_incarnation(1, 7), 3);
    let last = Term { broker_epoch: BrokerEpoch(0), takes_over: false, ..term(100) };
    assert_eq!(recovered.backup.terms.last(), Some(&last));
    assert_eq!(decode(encode(&recovered)).as_ref(), Ok(&recovered));
}

#[test]
fn uploads_have_no_limit_by_default() {
    let defaults = BackupSettings {
        interval_ms: 5_000,
        seal_bytes: 256 << 20,
        seal_ms: 86_400_000,
        upload_bytes_per_second: None,
        check_bytes_per_second: 1 << 20,
    };
    assert_eq!(cluster().backup_settings(), defaults);
}
