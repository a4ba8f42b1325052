//! Several versions of a kind. [`Later`] stands for the facts of a future program, in which three kinds have gained something, and the
//! real [`Fact`] stands for a released program in the same cluster.

use super::{Stores, stored_enums, stored_structs};
use crate::ids::{BrokerId, TopicId};
use crate::metadata::batch::{BatchDecodeError, MetadataBatch};
use crate::metadata::envelope::{Envelope, FactError, FactTooNew, kinds};
use crate::metadata::features::Feature;
use crate::metadata::record::Fact;
use crate::metadata::snapshot::Restored;
use uuid::Uuid;

#[derive(Debug, Clone, PartialEq)]
enum Later {
    TopicCreated(TopicCreated),
    PartitionsCreated(PartitionsCreated),
    ConfigUnset(ConfigUnset),
}

/// Has gained the fields `goal` and `owner`. No version stores `owner`.
#[derive(Debug, Clone, PartialEq)]
struct TopicCreated {
    topic: TopicId,
    name: String,
    goal: Option<String>,
    owner: Option<String>,
    replication_factor: u16,
    created_ms: u64,
}

#[derive(Debug, Clone, PartialEq)]
struct PartitionsCreated {
    topic: TopicId,
    first: u32,
    assignments: Vec<Assignment>,
}

/// Has gained the field `observers`.
#[derive(Debug, Clone, PartialEq)]
struct Assignment {
    replicas: Vec<BrokerId>,
    observers: Vec<BrokerId>,
    isr: Vec<BrokerId>,
    leader: Option<BrokerId>,
}

#[derive(Debug, Clone, PartialEq)]
struct ConfigUnset {
    resource: Resource,
    key: String,
}

/// Has gained the variant `Link`, in front of the others.
#[derive(Debug, Clone, PartialEq)]
enum Resource {
    Link(String),
    Cluster,
    Broker(BrokerId),
    Topic(TopicId),
}

/// Stands for the feature that the second versions would belong to.
const NEW: Feature = Feature::KafkaConfigs;

kinds! { Later, values need |_: &Later| None::<Feature>;
    8 TopicCreated [1: TopicCreatedV1, Base] [2: TopicCreatedV2, KafkaConfigs];
    9 PartitionsCreated [1: PartitionsCreatedV1, Base] [2: PartitionsCreatedV2, KafkaConfigs];
    14 ConfigUnset [1: ConfigUnsetV1, Base] [2: ConfigUnsetV2, KafkaConfigs];
}

stored_structs! {
    struct TopicCreatedV1 for TopicCreated { topic: Uuid, name: String, replication_factor: u16, created_ms: u64 }
    without { goal: None, owner: None }

    struct TopicCreatedV2 for TopicCreated {
        topic: Uuid,
        name: String,
        replication_factor: u16,
        created_ms: u64,
        goal: Option<String>,
    } without { owner: None }

    struct PartitionsCreatedV1 for PartitionsCreated { topic: Uuid, first: u32, assignments: Vec<AssignmentV1> }

    struct PartitionsCreatedV2 for PartitionsCreated { topic: Uuid, first: u32, assignments: Vec<AssignmentV2> }

    struct AssignmentV1 for Assignment { replicas: Vec<u32>, isr: Vec<u32>, leader: Option<u32> }
    without { observers: Vec::new() }

    struct AssignmentV2 for Assignment { replicas: Vec<u32>, isr: Vec<u32>, leader: Option<u32>, observers: Vec<u32> }

    struct ConfigUnsetV1 for ConfigUnset { resource: ResourceV1, key: String }

    struct ConfigUnsetV2 for ConfigUnset { resource: ResourceV2, key: String }
}

stored_enums! {
    enum ResourceV1 for Resource { Cluster, Broker(id: u32), Topic(id: Uuid) } without { Link }

    enum ResourceV2 for Resource { Cluster, Broker(id: u32), Topic(id: Uuid), Link(name: String) }
}

/// The golden file of a kind, as released programs write it.
fn released(name: &str) -> Envelope {
    let path = format!("{}/testdata/facts/v1/{name}.bin", env!("CARGO_MANIFEST_DIR"));
    postcard::from_bytes(&std::fs::read(path).expect("every kind has a golden file")).expect("it holds one envelope")
}

fn read(name: &str) -> Later {
    Later::from_envelope(&released(name)).expect("version 1 is always read")
}

/// One fact of each kind that uses what the kind has gained.
fn with_additions() -> Vec<Later> {
    let mut facts: Vec<Later> = Later::KINDS.iter().map(|(_, name)| read(name)).collect();
    for fact in &mut facts {
        match fact {
            Later::TopicCreated(created) => created.goal = Some("dc".to_owned()),
            Later::PartitionsCreated(created) => created.assignments[1].observers = vec![BrokerId(7)],
            Later::ConfigUnset(unset) => unset.resource = Resource::Link("east".to_owned()),
        }
    }
    facts
}

/// What a released program makes of a batch with this fact.
fn decoded_by_released_program(fact: &Later) -> Result<MetadataBatch, BatchDecodeError> {
    MetadataBatch::decode(&postcard::to_vec(&(0u64, vec![fact.to_envelope()])).expect("postcard writes envelopes"))
}

#[test]
fn old_bytes_are_read_with_defaults_for_new_fields() {
    let Later::TopicCreated(topic) = read("TopicCreated") else { panic!("the kind is kept") };
    assert_eq!((topic.name.as_str(), topic.replication_factor, topic.goal), ("orders.eu", 3, None));
    let Later::PartitionsCreated(partitions) = read("PartitionsCreated") else { panic!("the kind is kept") };
    let lengths: Vec<_> = partitions.assignments.iter().map(|a| (a.replicas.len(), a.observers.len())).collect();
    assert_eq!(lengths, [(3, 0), (1, 0)]);
    let Later::ConfigUnset(unset) = read("ConfigUnset") else { panic!("the kind is kept") };
    assert_eq!(unset.resource, Resource::Broker(BrokerId(9)));
}

#[test]
fn a_fact_that_uses_nothing_new_keeps_its_old_bytes_and_needs_no_upgrade() {
    for (_, name) in Later::KINDS {
        let fact = read(name);
        assert_eq!(fact.to_envelope(), released(name));
        assert_eq!(fact.check_allowed_at(1), Ok(()));
        let batch = decoded_by_released_program(&fact).expect("it is version 1");
        assert_eq!(Ok(&batch.facts[0]), Fact::from_envelope(&released(name)).as_ref());
    }
}

#[test]
fn a_fact_that_uses_something_new_is_refused_until_the_upgrade() {
    for fact in with_additions() {
        let (name, needed) = (fact.name(), NEW.since());
        assert_eq!(fact.check_allowed_at(needed - 1), Err(FactTooNew { name, needed, finalized: needed - 1 }));
        assert_eq!(fact.check_allowed_at(needed), Ok(()));
    }
}

#[test]
fn a_fact_that_uses_something_new_is_written_as_version_2_and_read_back_whole() {
    for fact in with_additions() {
        let envelope = fact.to_envelope();
        assert_eq!((envelope.kind, envelope.version), (fact.kind(), 2));
        assert_eq!(fact.encoded_len(), postcard::to_vec(&envelope).expect("postcard writes envelopes").len());
        assert_eq!(Later::from_envelope(&envelope), Ok(fact));
    }
}

#[test]
fn a_version_after_the_newest_known_one_is_refused() {
    for fact in with_additions() {
        let name = fact.name();
        let third = Envelope { version: 3, ..fact.to_envelope() };
        assert_eq!(Later::from_envelope(&third), Err(FactError::UnknownVersion { name, version: 3, known: 2 }));
    }
}

#[test]
#[should_panic(expected = "no stored version of TopicCreated holds all of this fact")]
fn a_field_that_no_version_stores_is_never_dropped() {
    let Later::TopicCreated(topic) = read("TopicCreated") else { panic!("the kind is kept") };
    Later::TopicCreated(TopicCreated { owner: Some("ann".to_owned()), ..topic }).to_envelope();
}

#[test]
fn kinds_and_versions_have_no_gaps_and_each_version_needs_a_later_feature() {
    for formats in [Fact::FORMATS, Restored::FORMATS] {
        assert_eq!(formats[0].version, 1);
        for pair in formats.windows(2) {
            let (before, after) = (pair[0], pair[1]);
            let is_next_kind = after.kind == before.kind + 1 && after.version == 1;
            let is_next_version = after.kind == before.kind
                && after.version == before.version + 1
                && after.feature.since() > before.feature.since();
            assert!(is_next_kind || is_next_version, "{after:?} after {before:?}");
        }
    }
}
