//! What one example of each kind leaves out: the other variants of stored enums, the `metadata.version` that released programs expect of
//! each kind, and the few types of this crate that other crates write to their files.

use super::{facts, loss, restored, stored, topic};
use crate::identity::NodeRole;
use crate::ids::{BrokerId, ControllerId, LeaderEpoch, Offset};
use crate::metadata::brokers::{Broker, BrokerState};
use crate::metadata::configs::FlushPolicy;
use crate::metadata::record::*;
use crate::metadata::snapshot::Restored;
use crate::metadata::topics::{Topic, TopicState};
use access::quotas::{Entity, Name, QuotaKind};
use access::scram::ScramMechanism;
use access::{Acl, Change, Effect, Host, Operation, Pattern, PatternType, Principal, ResourceType, Secret};

fn access_changes() -> Vec<Change> {
    let pattern = Pattern { resource: ResourceType::Group, kind: PatternType::Literal, name: "shop".to_owned() };
    let (principal, operation) = (Principal::user("ann"), Operation::Write);
    let acl = Acl { pattern: pattern.clone(), principal, host: Host::Any, operation, effect: Effect::Allow };
    let with_pattern = |pattern| Acl { pattern, ..acl.clone() };
    let from = |address: &str| Acl { host: address.parse().expect("it is an address"), ..acl.clone() };
    let mut acls = vec![Acl { effect: Effect::Deny, ..acl.clone() }, from("192.0.2.1"), from("2001:db8::1")];
    acls.push(with_pattern(Pattern { kind: PatternType::Prefixed, ..pattern.clone() }));
    // By Kafka's numbers, so that variants which are added later do not change this list.
    let resources = (2..=7).filter_map(ResourceType::from_code);
    acls.extend(resources.map(|resource| with_pattern(Pattern { resource, ..pattern.clone() })));
    acls.extend((2..=15).filter_map(Operation::from_code).map(|operation| Acl { operation, ..acl.clone() }));

    let mut changes: Vec<Change> = acls.into_iter().map(Change::AclAdded).collect();
    changes.extend([Change::AclRemoved(acl), Change::SecretChosen(Secret(vec![1, 200, 3]))]);
    for mechanism in [ScramMechanism::Sha256, ScramMechanism::Sha512] {
        changes.push(Change::CredentialRemoved { user: "ann".to_owned(), mechanism });
    }
    let entity = Entity { user: Some(Name::Only("ann".to_owned())), client_id: Some(Name::Default), address: None };
    for kind in &QuotaKind::ALL[..5] {
        changes.push(Change::QuotaSet { entity: entity.clone(), kind: *kind, value: 1.5 });
    }
    changes.push(Change::QuotaRemoved { entity, kind: QuotaKind::BytesOut });
    changes
}

fn variants_of_facts() -> Vec<Fact> {
    let change = PartitionChange { recovery: Some(RecoveryState::Recovered), ..PartitionChange::default() };
    let changed = Fact::PartitionsChanged(PartitionsChanged { topic: topic(), changes: vec![change] });
    access_changes().into_iter().map(Fact::AccessChanged).chain([changed]).collect()
}

fn variants_of_restored() -> Vec<Restored> {
    let variants = |example| match example {
        Restored::BrokerRestored(broker) => [BrokerState::Fenced, BrokerState::Active]
            .map(|state| Restored::BrokerRestored(Broker { state, ..broker.clone() }))
            .to_vec(),
        Restored::TopicRestored(topic) => [TopicState::Live, TopicState::Discarded { at_ms: 300 }]
            .map(|state| Restored::TopicRestored(Topic { state, ..topic.clone() }))
            .to_vec(),
        _ => Vec::new(),
    };
    restored().into_iter().filter(|example| example.to_envelope().version == 1).flat_map(variants).collect()
}

#[test]
fn every_variant_of_version_1_keeps_its_bytes() {
    let (facts, restored) = (variants_of_facts(), variants_of_restored());
    let written: (Vec<Envelope>, Vec<Envelope>) =
        (facts.iter().map(Fact::to_envelope).collect(), restored.iter().map(Restored::to_envelope).collect());
    let bytes = postcard::to_vec(&written).expect("postcard writes envelopes");
    assert_eq!(stored("facts/variants-v1.bin", || bytes.clone()), bytes);
    assert_eq!(written.0.iter().map(Fact::from_envelope).collect::<Result<Vec<_>, _>>(), Ok(facts));
    assert_eq!(written.1.iter().map(Restored::from_envelope).collect::<Result<Vec<_>, _>>(), Ok(restored));
}

#[test]
fn version_1_of_each_kind_needs_the_metadata_version_that_released_programs_expect() {
    for fact in facts().iter().filter(|fact| fact.to_envelope().version == 1) {
        let expected = match fact.kind() {
            1..=15 => 1,
            16..=19 => 2,
            20..=21 => 4,
            22..=23 => 5,
            24..=26 => 6,
            27..=33 => 7,
            34..=38 => 8,
            39 => 9,
            _ => continue,
        };
        assert_eq!(fact.since(), expected, "{}", fact.name());
    }
}

#[test]
fn each_version_2_needs_the_metadata_version_that_introduced_it() {
    let facts = facts().into_iter().map(|fact| (fact.to_envelope().version, fact.since()));
    let restored = restored().into_iter().map(|fact| (fact.to_envelope().version, fact.since()));
    assert_eq!(
        facts.chain(restored).filter(|(version, _)| *version == 2).collect::<Vec<_>>(),
        [(2, 6), (2, 6), (2, 9), (2, 9), (2, 6), (2, 9), (2, 9), (2, 8)]
    );
}

#[test]
fn every_cause_of_a_loss_keeps_its_bytes() {
    for (cause, byte) in [(LossCause::Down, 0), (LossCause::CutOff, 1), (LossCause::Failover, 2)] {
        let envelope = Fact::DataCentreLost(DataCentreLost { cause, at_ms: 7, ..loss() }).to_envelope();
        assert_eq!(envelope.bytes, [b"\x02eu\x03dc1".as_slice(), &[byte, 7]].concat());
    }
}

/// The registry, the identity file and producer snapshots of a data directory contain these.
#[test]
fn ids_and_enums_in_the_files_of_other_crates_keep_their_bytes() {
    let ids = (BrokerId(300), ControllerId(2), LeaderEpoch(3), Offset(4));
    assert_eq!(postcard::to_vec(&ids), Ok(vec![0xac, 2, 2, 3, 4]));
    assert_eq!(postcard::to_vec(&[NodeRole::Controller, NodeRole::Broker]), Ok(vec![0, 1]));
    assert_eq!(postcard::to_vec(&[FlushPolicy::Sync, FlushPolicy::Interval, FlushPolicy::Os]), Ok(vec![0, 1, 2]));
}
