//! Golden files: `testdata/facts/vN/KIND.bin` holds one fact for version N of every kind. These bytes are on users' disks and never
//! change. `SEAWALL_GOLDEN=write` makes the files for new kinds and versions, and never overwrites one.

use crate::ids::{BatchNo, BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch, TopicId, TopicPartition};
use crate::locality::{DataCentre, Locality};
use crate::metadata::brokers::{Broker, BrokerState, BrokerView};
use crate::metadata::cluster::ClusterImage;
use crate::metadata::deleted_copies::DeletedCopy;
use crate::metadata::envelope::{Envelope, FactError};
use crate::metadata::events::Event;
use crate::metadata::former_readers::FormerReaders;
use crate::metadata::links::SpentEpochsRestored;
use crate::metadata::purged_topics::PurgedTopic;
use crate::metadata::record::*;
use crate::metadata::snapshot::*;
use crate::metadata::survival::{Degraded, Goal, Protection};
use crate::metadata::time::{ClockReading, Gap};
use crate::metadata::topics::{Partition, Topic, TopicState};
use access::scram::{Credential, ScramMechanism};
use access::{Acl, Change, Effect, Host, Operation, Pattern, PatternType, Principal, ResourceType};
use rpds::VectorSync;
use std::path::PathBuf;
use uuid::Uuid;

mod backup;
mod links;
mod size;
mod variants;

fn topic() -> TopicId {
    TopicId(Uuid::from_u128(0x7070_1c00_0000_4000_8000_0000_0000_0001))
}

fn ids(ids: &[u32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

fn endpoint(host: &str, port: u16) -> Endpoint {
    Endpoint { host: host.to_owned(), port }
}

fn locality() -> Locality {
    Locality { region: "eu".to_owned(), dc: "dc1".to_owned(), rack: "r-7".to_owned() }
}

fn registered() -> BrokerRegistered {
    BrokerRegistered {
        broker: BrokerId(300),
        epoch: BrokerEpoch(70_000),
        process_id: Uuid::from_u128(0x11),
        internal: endpoint("broker-300.internal", 9_001),
        client: endpoint("broker-300.example.org", 9_000),
        locality: locality(),
        directories: vec![Uuid::from_u128(0x22), Uuid::from_u128(0x33)],
        min_metadata_version: 1,
        max_metadata_version: 1,
        seen: BrokerView { registered: Some(BrokerEpoch(69_999)), last_unfenced: Some(BrokerEpoch(300)) },
        proof_admissible: true,
    }
}

fn change() -> PartitionChange {
    PartitionChange {
        partition: 1_000,
        leader: LeaderChange::Broker(BrokerId(2)),
        isr: Some(ids(&[2])),
        elr: Some(ids(&[1, 3])),
        replicas: Some(ids(&[1, 2, 3, 200])),
        adding: Some(ids(&[200])),
        removing: Some(ids(&[1])),
        recovery: Some(RecoveryState::Recovering),
        bump_leader_epoch: true,
        ..PartitionChange::default()
    }
}

fn unclean() -> UncleanElection {
    UncleanElection {
        topic: topic(),
        partition: 7,
        leader: BrokerId(3),
        leader_epoch: None,
        last_epoch: Some(12),
        log_end: 1 << 40,
        forced_now: true,
        at_ms: 1_700_000_000_000,
    }
}

fn facts() -> Vec<Fact> {
    let broker = BrokerRef { broker: BrokerId(300), epoch: BrokerEpoch(70_000) };
    let assignment =
        Assignment { replicas: ids(&[1, 2, 3]), isr: ids(&[1, 2]), leader: Some(BrokerId(1)), ..Assignment::default() };
    let nobody = Assignment { replicas: ids(&[4]), isr: ids(&[]), leader: None, ..Assignment::default() };
    let config = ConfigResource::Topic(topic());
    vec![
        Fact::ClusterFormed(ClusterFormed { cluster_id: Uuid::from_u128(0xc1), incarnation: 1, metadata_version: 1 }),
        Fact::MetadataVersionFinalized(MetadataVersionFinalized { version: 300 }),
        Fact::BrokerRegistered(registered()),
        Fact::BrokerFenced(broker),
        Fact::BrokerUnfenced(broker),
        Fact::BrokerProved(broker),
        Fact::BrokerShutdownBegan(broker),
        Fact::TopicCreated(TopicCreated {
            topic: topic(),
            name: "orders.eu".to_owned(),
            replication_factor: 3,
            created_ms: 1_700_000_000_000,
        }),
        Fact::PartitionsCreated(PartitionsCreated { topic: topic(), first: 0, assignments: vec![assignment, nobody] }),
        Fact::PartitionsCreated(PartitionsCreated { topic: topic(), first: 300, assignments: protected_assignments() }),
        Fact::PartitionsChanged(PartitionsChanged {
            topic: topic(),
            changes: vec![
                change(),
                PartitionChange { partition: 1, leader: LeaderChange::Nobody, ..PartitionChange::default() },
                PartitionChange::default(),
            ],
        }),
        Fact::PartitionsChanged(PartitionsChanged { topic: topic(), changes: protected_changes() }),
        Fact::TopicDeleted(TopicDeleted { topic: topic(), at_ms: 1_700_000_000_001 }),
        Fact::TopicPurged(TopicPurged { topic: topic() }),
        Fact::ConfigSet(ConfigSet { resource: config, key: "retention.ms".to_owned(), value: "-1".to_owned() }),
        Fact::ConfigUnset(ConfigUnset {
            resource: ConfigResource::Broker(BrokerId(9)),
            key: "replica.lag.max.ms".to_owned(),
        }),
        Fact::UncleanElection(unclean()),
        Fact::UncleanElection(UncleanElection { leader_epoch: Some(LeaderEpoch(300)), ..unclean() }),
        Fact::BrokerRemoved(broker),
        Fact::TopicUndeleted(TopicUndeleted { topic: topic(), name: "orders.old".to_owned() }),
        Fact::TopicDiscarded(TopicDiscarded { topic: topic() }),
        Fact::TopicReplicationChanged(TopicReplicationChanged { topic: topic(), replication_factor: 5 }),
        Fact::AccessChanged(credential()),
        Fact::ListenersAnnounced(listeners()),
        Fact::GroupConfigChanged(group_config()),
        Fact::PartitionReplicationChanged(own_factor()),
        Fact::DataCentreLost(loss()),
        Fact::DataCentreReturned(loss().dc),
        Fact::TopicFollowsGoal(TopicFollowsGoal { topic: topic(), follows: true }),
    ]
    .into_iter()
    .chain(links::facts())
    .chain(backup::facts())
    .chain([Fact::EventRecorded(event()), Fact::ConfigChosen(links::chosen()), Fact::TenureBegan(backup::TENURE)])
    .chain([Fact::BackupAnchored(backup::ANCHOR), Fact::RestoreMirrored(links::mirrored_restore()), links::shown()])
    .chain([Fact::PrefixLearned(links::known_prefix()), Fact::ClockRead(clock_reading())])
    .collect()
}

fn loss() -> DataCentreLost {
    DataCentreLost { dc: DataCentre::of(&locality()), cause: LossCause::CutOff, at_ms: 1_700_000_000_002 }
}

fn protection() -> Protection {
    let degraded = Degraded { min_replicas: 300, min_dcs: 1, since_ms: 1_700_000_000_003 };
    Protection { spread: Goal::DataCentre, degraded: Some(degraded) }
}

/// One for each spread.
fn protected_assignments() -> Vec<Assignment> {
    let assignment = |spread| Assignment {
        replicas: ids(&[1, 2, 3]),
        isr: ids(&[1, 2]),
        leader: Some(BrokerId(1)),
        observers: ids(&[5, 200]),
        spread,
        is_pinned: spread == Goal::Rack,
    };
    Goal::WIDEST_FIRST.map(assignment).to_vec()
}

fn protected_changes() -> Vec<PartitionChange> {
    let (observers, promoted) = (Some(ids(&[5, 6])), Some(ids(&[6])));
    vec![
        PartitionChange { protection: Some(protection()), observers, promoted, is_pinned: Some(true), ..change() },
        PartitionChange { protection: Some(Protection::default()), ..PartitionChange::default() },
        PartitionChange::default(),
    ]
}

fn partition() -> Partition {
    Partition {
        replicas: ids(&[1, 2, 3, 200]),
        adding: ids(&[200]),
        removing: ids(&[1]),
        isr: ids(&[2]),
        elr: ids(&[1, 3]),
        observers: ids(&[5]),
        leader: Some(BrokerId(2)),
        leader_epoch: LeaderEpoch(300),
        partition_epoch: PartitionEpoch(70_000),
        recovery: RecoveryState::Recovering,
        unclean_epoch: Some(LeaderEpoch(300)),
        ..Partition::default()
    }
}

fn protected_partition() -> Partition {
    Partition { observers: ids(&[5, 6]), promoted: ids(&[6]), protection: protection(), is_pinned: true, ..partition() }
}

fn credential() -> Change {
    let keys = [vec![0xa; 32], vec![0xb; 32]];
    let credential = Credential::stored(ScramMechanism::Sha256, 4_096, vec![1, 2, 3], keys).expect("it is sound");
    Change::CredentialSet { user: "ann".to_owned(), credential }
}

fn own_factor() -> PartitionReplicationChanged {
    PartitionReplicationChanged { at: TopicPartition { topic: topic(), partition: 300 }, replication_factor: Some(5) }
}

fn listeners() -> ListenersAnnounced {
    let at = BrokerRef { broker: BrokerId(300), epoch: BrokerEpoch(70_000) };
    let listener = NamedListener { name: "partners".to_owned(), endpoint: endpoint("broker-300.example.org", 9_094) };
    ListenersAnnounced { at, listeners: vec![listener] }
}

fn group_config() -> GroupConfigChanged {
    let (group, key) = ("billing".to_owned(), "consumer.session.timeout.ms".to_owned());
    GroupConfigChanged { group, key, value: Some("50000".to_owned()) }
}

fn restored() -> Vec<Restored> {
    let f = registered();
    vec![
        Restored::SnapshotBegan(SnapshotBegan { batch_no: BatchNo(12_345), chain_hash: u64::MAX - 1 }),
        Restored::ClusterRestored(ClusterImage {
            cluster_id: Uuid::from_u128(0xc1),
            incarnation: 2,
            metadata_version: 1,
            last_broker_epoch: BrokerEpoch(70_001),
            ..ClusterImage::default()
        }),
        Restored::BrokerRestored(Broker {
            id: f.broker,
            epoch: f.epoch,
            process_id: f.process_id,
            internal: f.internal,
            client: f.client,
            locality: f.locality,
            directories: f.directories,
            min_metadata_version: f.min_metadata_version,
            max_metadata_version: f.max_metadata_version,
            state: BrokerState::ShuttingDown,
            proved: true,
            proof_admissible: false,
            last_unfenced_epoch: Some(BrokerEpoch(69_999)),
            listeners: Vec::new(),
        }),
        Restored::TopicRestored(Topic {
            id: topic(),
            name: "orders.eu".to_owned(),
            replication_factor: 3,
            created_ms: 1_700_000_000_000,
            state: TopicState::Deleted { at_ms: 1_700_000_000_001 },
            follows_goal: false,
            holds_links: false,
            partitions: VectorSync::new_sync(),
        }),
        Restored::PartitionsRestored(PartitionsRestored { topic: topic(), first: 500, partitions: vec![partition()] }),
        Restored::PartitionsRestored(PartitionsRestored {
            topic: topic(),
            first: 500,
            partitions: vec![protected_partition(), partition()],
        }),
        Restored::ConfigRestored(ConfigSet {
            resource: ConfigResource::Cluster,
            key: "min.insync.dcs".to_owned(),
            value: "2".to_owned(),
        }),
        Restored::UncleanRestored(unclean()),
        Restored::UncleanRestored(UncleanElection { leader_epoch: Some(LeaderEpoch(300)), ..unclean() }),
        Restored::SnapshotEnded(SnapshotEnded { records: 77, image_hash: 1 << 63 }),
        Restored::RecoveryRestored(RecoveryRestored { former_voters: 300 }),
        Restored::AccessRestored(credential()),
        Restored::ListenersRestored(listeners()),
        Restored::GroupConfigRestored(group_config()),
        Restored::FactorRestored(own_factor()),
        Restored::LossRestored(loss()),
        Restored::FollowsGoalRestored(TopicFollowsGoal { topic: topic(), follows: true }),
        Restored::LosslessRestored(LosslessRestored { since: LeaderEpoch(300) }),
    ]
    .into_iter()
    .chain(links::restored())
    .chain(backup::restored())
    .chain([Restored::EventRestored(event()), Restored::ChoiceRestored(links::chosen())])
    .chain([Restored::AncestorsRestored(AncestorsRestored { incarnations: vec![300] })])
    .chain([Restored::TenureRestored(backup::TENURE), Restored::ReadersRestored(former_readers())])
    .chain([Restored::CopyRestored(DeletedCopy { topic: topic() }), Restored::AnchorRestored(backup::ANCHOR)])
    .chain([Restored::SpentEpochsRestored(SpentEpochsRestored { topic: topic(), count: 300 })])
    .chain([Restored::LossyRestored(LossyRestored { at_ms: 300 })])
    .chain([Restored::PurgeRestored(PurgedTopic { topic: topic(), created_ms: 300, elections: 7 })])
    .chain([Restored::KnownPrefixRestored(links::known_prefix()), Restored::LifeRestored(LifeRestored { life: 300 })])
    .chain([Restored::ClockRestored(clock_reading())])
    .collect()
}

fn clock_reading() -> ClockReading {
    ClockReading { at_ms: 70_000, gaps: vec![Gap { from_ms: 7, to_ms: 300 }] }
}

fn former_readers() -> FormerReaders {
    let pattern = Pattern { resource: ResourceType::Topic, kind: PatternType::Literal, name: "orders.eu".to_owned() };
    let (principal, host) = (Principal::user("ann"), Host::Any);
    let acl = Acl { pattern, principal, host, operation: Operation::Read, effect: Effect::Allow };
    FormerReaders { topic: topic(), acls: vec![acl] }
}

fn event() -> Event {
    Event {
        kind: "broker-fenced".to_owned(),
        slot: 300,
        number: 70_000,
        is_warning: true,
        at_ms: 1_700_000_000_006,
        last_ms: 1_700_000_000_007,
        count: 3,
        subjects: vec!["broker 1".to_owned(), "broker 2".to_owned()],
        reason: "it has shut down".to_owned(),
        dropped_ms: Some(1_600_000_000_000),
    }
}

fn path(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("testdata").join(name)
}

/// The contents of a golden file. `SEAWALL_GOLDEN=write` makes it if it is missing.
fn stored(name: &str, make: impl FnOnce() -> Vec<u8>) -> Vec<u8> {
    let path = path(name);
    if !path.exists() && std::env::var("SEAWALL_GOLDEN").is_ok_and(|v| v == "write") {
        std::fs::create_dir_all(path.parent().expect("it is below testdata")).expect("testdata can be written");
        std::fs::write(&path, make()).expect("testdata can be written");
    }
    std::fs::read(&path).unwrap_or_else(|e| panic!("{}: {e}; SEAWALL_GOLDEN=write makes it", path.display()))
}

fn golden(name: &str, envelope: &Envelope) -> Envelope {
    let bytes = postcard::to_vec(envelope).expect("postcard writes envelopes");
    let version = envelope.version;
    let stored = stored(&format!("facts/v{version}/{name}.bin"), || bytes.clone());
    assert_eq!(stored, bytes, "{name}: the bytes of version {version} have changed");
    postcard::from_bytes(&stored).expect("a golden file holds one envelope")
}

fn assert_covers(formats: &[Format], examples: impl Iterator<Item = Envelope>) {
    let found: Vec<_> = examples.map(|envelope| (envelope.kind, envelope.version)).collect();
    let expected: Vec<_> = formats.iter().map(|format| (format.kind, format.version)).collect();
    assert_eq!(found, expected, "one example for every version of every kind, in order");
}

#[test]
fn every_kind_of_fact_reads_and_writes_its_golden_file() {
    let facts = facts();
    assert_covers(Fact::FORMATS, facts.iter().map(Fact::to_envelope));
    for fact in &facts {
        let envelope = golden(fact.name(), &fact.to_envelope());
        assert_eq!(Fact::from_envelope(&envelope).as_ref(), Ok(fact));
    }
}

#[test]
fn every_kind_of_restoring_fact_reads_and_writes_its_golden_file() {
    let facts = restored();
    assert_covers(Restored::FORMATS, facts.iter().map(Restored::to_envelope));
    for fact in &facts {
        let envelope = golden(fact.name(), &fact.to_envelope());
        assert_eq!(Restored::from_envelope(&envelope).as_ref(), Ok(fact));
    }
}

#[test]
fn every_golden_file_has_a_kind() {
    let formats = || Fact::FORMATS.iter().chain(Restored::FORMATS);
    let known: Vec<PathBuf> = formats().map(|f| path(&format!("facts/v{}/{}.bin", f.version, f.name))).collect();
    let list = |folder: PathBuf| {
        std::fs::read_dir(folder).expect("testdata is there").map(|entry| entry.expect("it can be listed").path())
    };
    for file in list(path("facts")).filter(|entry| entry.is_dir()).flat_map(list) {
        assert!(known.contains(&file), "{}: kinds and versions are never removed", file.display());
    }
}

/// The lowest number without a kind.
const UNKNOWN: u16 = Fact::KINDS[Fact::KINDS.len() - 1].0 + 1;

#[test]
fn an_unknown_kind_halts_with_a_message_that_says_so() {
    for kind in [0, UNKNOWN, 999, 1_001, u16::MAX] {
        let error = Fact::from_envelope(&Envelope { kind, version: 1, bytes: vec![] }).expect_err("no such kind");
        assert_eq!(error, FactError::UnknownKind { kind, version: 1, first: 1, known: UNKNOWN - 1 });
        let text = error.to_string();
        assert!(
            text.contains(&format!("unknown kind {kind} (version 1)"))
                && text.contains(&format!("kinds 1 to {}", UNKNOWN - 1)),
            "{text}"
        );
        assert!(text.contains("must be upgraded"), "{text}");
    }
    let error = Restored::from_envelope(&Fact::TopicPurged(TopicPurged { topic: topic() }).to_envelope());
    assert!(matches!(error, Err(FactError::UnknownKind { kind: 12, first: 1_001, known: 1_037, .. })), "{error:?}");
}

#[test]
fn an_unknown_version_halts_with_a_message_that_says_so() {
    for fact in facts() {
        let known = Fact::FORMATS.iter().rfind(|format| format.kind == fact.kind()).expect("it has a format").version;
        for version in [0, known + 1, u16::MAX] {
            let envelope = Envelope { version, ..fact.to_envelope() };
            let error = Fact::from_envelope(&envelope).expect_err("no such version");
            assert_eq!(error, FactError::UnknownVersion { name: fact.name(), version, known });
            assert!(error.to_string().contains(&format!("fact {} of unknown version {version}", fact.name())));
        }
    }
}

#[test]
fn missing_and_extra_bytes_are_refused() {
    for fact in facts() {
        let mut envelope = fact.to_envelope();
        envelope.bytes.push(0);
        let error = Fact::from_envelope(&envelope).expect_err("one byte too many");
        assert!(matches!(&error, FactError::Malformed { reason, .. } if reason == "1 bytes left over"), "{error}");
        envelope.bytes.truncate(envelope.bytes.len() - 2);
        let error = Fact::from_envelope(&envelope).expect_err("one byte too few");
        assert!(matches!(&error, FactError::Malformed { name, .. } if *name == fact.name()), "{error}");
    }
}
