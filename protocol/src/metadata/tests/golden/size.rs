//! Sizes of facts, the chain hash, and a history whose image must never change.

use super::{facts, ids, stored, topic};
use crate::ids::{BatchNo, BrokerId};
use crate::limits::PARTITION_CHANGE_BYTES_MAX;
use crate::metadata::backup::Tenure;
use crate::metadata::batch::{MetadataBatch, chain};
use crate::metadata::image::MetadataImage;
use crate::metadata::record::*;
use crate::metadata::snapshot::{Restored, decode, encode, image_hash, records};
use crate::testing::FactGen;
use uuid::Uuid;

fn changed(changes: Vec<PartitionChange>) -> usize {
    Fact::PartitionsChanged(PartitionsChanged { topic: topic(), changes }).encoded_len()
}

/// How a partition changes when its leader is fenced.
fn failover(partition: u32) -> PartitionChange {
    PartitionChange {
        partition,
        leader: LeaderChange::Broker(BrokerId(60_001)),
        isr: Some(ids(&[60_001, 60_002])),
        elr: Some(ids(&[60_003])),
        ..PartitionChange::default()
    }
}

#[test]
fn a_partition_costs_32_bytes_or_less_in_a_change() {
    let many = changed((99_000..100_000).map(failover).collect());
    assert!(many <= 1_000 * PARTITION_CHANGE_BYTES_MAX, "{} bytes each", many / 1_000);
}

#[test]
fn a_new_partition_costs_32_bytes_or_less() {
    let assignment = Assignment {
        replicas: ids(&[60_001, 60_002, 60_003]),
        isr: ids(&[60_001, 60_002, 60_003]),
        leader: Some(BrokerId(60_001)),
        ..Assignment::default()
    };
    let fact = PartitionsCreated { topic: topic(), first: 0, assignments: vec![assignment; 1_000] };
    let bytes = Fact::PartitionsCreated(fact).encoded_len();
    assert!(bytes <= 1_000 * PARTITION_CHANGE_BYTES_MAX, "{} bytes each", bytes / 1_000);
}

#[test]
fn the_computed_length_is_the_length_written() {
    let facts = facts();
    for fact in &facts {
        let batch = MetadataBatch { base: BatchNo(300), facts: vec![fact.clone()] };
        assert_eq!(batch.encoded_len(), batch.encode().len(), "{}", fact.name());
    }
    for count in [0, 127, 128, 20_000] {
        let fact = PartitionsChanged { topic: topic(), changes: vec![PartitionChange::default(); count] };
        let batch = MetadataBatch { base: BatchNo(0), facts: vec![Fact::PartitionsChanged(fact)] };
        assert_eq!(batch.encoded_len(), batch.encode().len(), "{count} changes");
    }
}

#[test]
fn the_chain_hash_never_changes() {
    // Nodes of different builds compare these values. With another hash function they would all stop.
    assert_eq!(chain(0, b""), 0xa8c7_f832_281a_39c5);
    assert_eq!(chain(1, b"seawall"), 0x2d66_a5b2_e16a_9707);
}

/// A history of batches, and the image that resulted when it was written.
#[derive(serde::Serialize, serde::Deserialize)]
struct History {
    batches: Vec<Vec<u8>>,
    chain_hash: u64,
    image_hash: u64,
    snapshot: Vec<u8>,
}

fn fold(batches: &[Vec<u8>]) -> MetadataImage {
    batches.iter().fold(MetadataImage::default(), |image, bytes| {
        let batch = MetadataBatch::decode(bytes).expect("version 1 is read for ever");
        image.apply(&batch, bytes).expect("it was legal when it was written").0
    })
}

fn write() -> Vec<u8> {
    let rich = |facts: &Vec<Fact>| {
        let image = crate::testing::applied(&MetadataImage::default(), facts).0;
        let kinds: std::collections::BTreeSet<u16> = facts.iter().map(Fact::kind).collect();
        image.topics.partition_count() > 8 && kinds.len() + 1 == Fact::KINDS.len()
    };
    let facts = (0..).map(|seed| FactGen::history(seed, 250)).find(rich).expect("some seed reaches it");
    let batches: Vec<Vec<u8>> = (0..)
        .zip(facts.chunks(7))
        .map(|(base, facts)| MetadataBatch { base: BatchNo(base), facts: facts.to_vec() }.encode())
        .collect();
    let image = fold(&batches);
    let (chain_hash, image_hash, snapshot) = (image.chain_hash, image_hash(&image), encode(&image).concat());
    postcard::to_vec(&History { batches, chain_hash, image_hash, snapshot }).expect("postcard writes plain data")
}

#[test]
fn an_old_history_always_folds_to_the_same_image() {
    let history: History = postcard::from_bytes(&stored("history/v1.bin", write)).expect("it was written by this test");
    let image = fold(&history.batches);
    assert_eq!(image.chain_hash, history.chain_hash);
    assert_eq!(
        image_hash(&image),
        history.image_hash,
        "a fact of version 1 has another effect: that needs a new version"
    );
    assert_eq!(decode([&history.snapshot]).as_ref(), Ok(&image), "the old snapshot decodes");
    let partitions = image.topics.partition_count();
    assert!(partitions > 8 && image.brokers.iter().count() > 3, "{partitions} partitions are too few for this test");
}

/// The bytes are spelled out, so that no change of a golden file can hide that existing data directories would not open.
#[test]
fn a_log_and_a_snapshot_of_version_9_from_before_clusters_had_lives_are_read() {
    let formed = ClusterFormed { cluster_id: Uuid::from_u128(1), incarnation: 1, metadata_version: 9 };
    let image = fold(&[
        MetadataBatch { base: BatchNo(0), facts: vec![Fact::ClusterFormed(formed)] }.encode(),
        MetadataBatch { base: BatchNo(1), facts: vec![Fact::TenureBegan(Tenure { id: 7, after: BatchNo(1) })] }
            .encode(),
        b"\x02\x01\x2d\x01\x07\x04east\xd0\x0f".to_vec(),
    ]);
    assert_eq!(image.cluster.known_prefixes, [KnownPrefix { cluster: "east".to_owned(), prefix: 2_000 }]);
    assert_eq!(image.cluster.life, 0);
    assert!(!records(&image).any(|fact| matches!(fact, Restored::LifeRestored(_))));
    let (snapshot, known) = (encode(&image).concat(), b"\x8b\x08\x01\x07\x04east\xd0\x0f".as_slice());
    assert!(snapshot.windows(known.len()).any(|bytes| bytes == known));
    assert_eq!(decode([&snapshot]), Ok(image));
}
