//! Damaged, incomplete and forged snapshots. That a snapshot restores its image is tested in `metadata::tests::laws`.

use super::*;
use crate::ids::{BatchNo, BrokerId};
use crate::limits::{
    AREA_OBSERVERS_MAX, AREAS_MAX, SNAPSHOT_CHUNK_BYTES, SNAPSHOT_CHUNK_BYTES_MAX, SNAPSHOT_PARTITIONS_PER_FACT,
};
use crate::metadata::envelope::{Envelope, FactError};
use crate::metadata::features::Feature;
use crate::metadata::record::{Fact, METADATA_VERSION_MAX, TopicPurged};
use crate::metadata::survival::{Degraded, Goal, Protection};
use crate::metadata::topics::Partition;
use crate::testing::{FactGen, applied};

fn small() -> MetadataImage {
    let rich = |i: &MetadataImage| i.topics.partition_count() > 3 && i.topics.deleted().count() > 0;
    let fold = |seed| applied(&MetadataImage::default(), &FactGen::history(seed, 60)).0;
    (0..).map(fold).find(rich).expect("some seed reaches it")
}

/// One topic of many partitions, so that the snapshot takes several facts and several chunks.
fn large(partitions: u32) -> MetadataImage {
    let mut image = small();
    let topic = image.topics.iter().find(|t| t.is_live() && !t.partitions.is_empty()).expect("it is rich").clone();
    let template = topic.partition(0).expect("it is not empty").clone();
    for _ in 0..partitions {
        image.topics.restore_partition(topic.id, template.clone());
    }
    image
}

#[test]
fn an_empty_image_has_a_snapshot() {
    let image = MetadataImage::default();
    assert_eq!(decode(encode(&image)), Ok(image));
}

const SMALL_CHUNK: usize = 20_000;

fn small_chunks(image: &MetadataImage) -> Vec<Bytes> {
    encode_in(image, ChunkWriter::new(SMALL_CHUNK))
}

#[test]
fn a_large_image_takes_several_chunks_each_within_its_bound() {
    let image = large(7_000);
    let chunks = small_chunks(&image);
    assert!(chunks.len() > 4, "{} chunks", chunks.len());
    assert!(chunks.iter().all(|c| c.len() <= SMALL_CHUNK));
    assert!(records(&image).count() > 7_000 / SNAPSHOT_PARTITIONS_PER_FACT);
    assert_eq!(decode(&chunks).as_ref(), Ok(&image));
    assert_eq!(encode(&image).len(), 1);
    assert_eq!(decode(encode(&image)), Ok(image), "the size of chunks does not matter");
}

#[test]
fn the_largest_fact_fits_a_chunk() {
    let all: Vec<BrokerId> = (0..32).map(|n| BrokerId(u32::MAX - n)).collect();
    let partition = Partition {
        replicas: all.clone(),
        adding: all.clone(),
        removing: all.clone(),
        isr: all.clone(),
        elr: Vec::new(),
        observers: all.clone(),
        leader: Some(BrokerId(u32::MAX)),
        leader_epoch: u32::MAX.into(),
        partition_epoch: u32::MAX.into(),
        recovery: crate::metadata::record::RecoveryState::Recovering,
        unclean_epoch: Some(u32::MAX.into()),
        ..Partition::default()
    };
    let partitions = vec![partition; SNAPSHOT_PARTITIONS_PER_FACT];
    let fact = PartitionsRestored { topic: crate::ids::TopicId::default(), first: u32::MAX, partitions };
    assert!(Restored::PartitionsRestored(fact).encoded_len() < SNAPSHOT_CHUNK_BYTES);
}

/// Such a fact is larger than a usual chunk, so it gets one of its own.
#[test]
fn partitions_with_the_most_observers_can_be_read_back() {
    let brokers = |range: std::ops::Range<usize>| range.map(|n| BrokerId(u32::MAX - n as u32)).collect::<Vec<_>>();
    let (replicas, hosts) = (64, 64 + AREAS_MAX * AREA_OBSERVERS_MAX);
    let degraded = Degraded { min_replicas: u16::MAX, min_dcs: u16::MAX, since_ms: u64::MAX };
    let partition = Partition {
        replicas: brokers(0..replicas),
        adding: brokers(0..32),
        removing: brokers(32..replicas),
        isr: brokers(0..hosts),
        observers: brokers(replicas..hosts),
        promoted: brokers(replicas..hosts),
        protection: Protection { spread: Goal::DataCentre, degraded: Some(degraded) },
        leader: Some(BrokerId(u32::MAX)),
        leader_epoch: u32::MAX.into(),
        partition_epoch: u32::MAX.into(),
        unclean_epoch: Some(u32::MAX.into()),
        ..Partition::default()
    };
    let mut image = small();
    image.cluster.metadata_version = METADATA_VERSION_MAX;
    let topic = image.topics.iter().find(|t| t.is_live()).expect("it is rich").id;
    for _ in 0..2 * SNAPSHOT_PARTITIONS_PER_FACT {
        image.topics.restore_partition(topic, partition.clone());
    }
    let chunks = encode(&image);
    let largest = chunks.iter().map(Bytes::len).max().unwrap_or(0);
    assert!((SNAPSHOT_CHUNK_BYTES..SNAPSHOT_CHUNK_BYTES_MAX).contains(&largest), "{largest} bytes");
    assert!(decode(&chunks) == Ok(image));
}

#[test]
fn lost_repeated_and_swapped_chunks_are_noticed() {
    let chunks = small_chunks(&large(3_000));
    for place in 0..chunks.len() {
        let mut lost = chunks.clone();
        lost.remove(place);
        assert!(decode(&lost).is_err(), "lost {place}");
        let mut twice = chunks.clone();
        twice.insert(place, chunks[place].clone());
        assert!(decode(&twice).is_err(), "repeated {place}");
        if place > 0 {
            let mut swapped = chunks.clone();
            swapped.swap(place, place - 1);
            assert!(decode(&swapped).is_err(), "swapped {place}");
        }
    }
}

#[test]
fn every_flipped_bit_and_every_cut_is_noticed() {
    let image = small();
    let bytes = encode(&image).concat();
    for place in 0..bytes.len() {
        for bit in [0x01, 0x80] {
            let mut damaged = bytes.clone();
            damaged[place] ^= bit;
            assert!(decode([&damaged]).is_err(), "byte {place} of {} flipped unnoticed", bytes.len());
        }
        assert!(matches!(decode([&bytes[..place]]), Err(SnapshotError::Truncated { .. })), "cut at {place}");
    }
    let longer = [&bytes[..], &[0]].concat();
    assert_eq!(decode([&longer]), Err(SnapshotError::LeftOver));
    assert!(decode([&bytes, &bytes]).is_err(), "two snapshots are not one");
}

/// A stream of these envelopes with right checksums and a right last fact.
fn forged(envelopes: &[Envelope]) -> Vec<u8> {
    forged_for(envelopes, envelopes)
}

/// The same with the last fact of other envelopes.
fn forged_for(envelopes: &[Envelope], ended_as: &[Envelope]) -> Vec<u8> {
    let mut writer = ChunkWriter::new(SMALL_CHUNK);
    let began = SnapshotBegan { batch_no: BatchNo(1), chain_hash: 1 };
    writer.push(&Restored::SnapshotBegan(began).to_envelope());
    envelopes.iter().for_each(|e| writer.push(e));
    let image_hash = ended_as.iter().fold(0, hashed);
    let ended = SnapshotEnded { records: ended_as.len() as u64, image_hash };
    writer.push(&Restored::SnapshotEnded(ended).to_envelope());
    writer.finish().concat()
}

fn refusal(change: impl FnOnce(&mut Vec<Restored>)) -> String {
    let mut facts: Vec<Restored> = records(&small()).collect();
    change(&mut facts);
    let envelopes: Vec<Envelope> = facts.iter().map(Restored::to_envelope).collect();
    match decode([forged(&envelopes)]) {
        Err(SnapshotError::Illegal { reason, .. }) => reason,
        other => panic!("expected a refusal, got {other:?}"),
    }
}

#[test]
fn a_snapshot_after_which_no_batch_could_be_numbered_is_refused() {
    let image = MetadataImage { batch_no: BatchNo(u64::MAX), ..small() };
    let refused = decode(encode(&image)).expect_err("the next number would overflow").to_string();
    assert!(refused.contains("its batch number is 18446744073709551615"), "{refused}");
}

fn place(facts: &[Restored], name: &str) -> usize {
    facts.iter().position(|f| f.name() == name).unwrap_or_else(|| panic!("no {name}"))
}

#[test]
fn facts_that_no_image_can_contain_are_refused() {
    let whole: Vec<Envelope> = records(&small()).map(|r| r.to_envelope()).collect();
    assert!(decode([forged(&whole)]).is_ok(), "everything else about the stream is right");
    for name in ["ClusterRestored", "BrokerRestored", "TopicRestored", "PartitionsRestored"] {
        let reason = refusal(|facts| {
            let at = place(facts, name);
            facts.insert(at + 1, facts[at].clone());
        });
        assert!(!reason.is_empty(), "{name} twice");
    }
    for (former_voters, times) in [(0, 1), (3, 2)] {
        let recovery = Restored::RecoveryRestored(RecoveryRestored { former_voters });
        let reason = refusal(|facts| drop(facts.splice(1..1, vec![recovery; times])));
        assert!(reason.contains("recovery"), "{former_voters} voters, {times} times: {reason}");
    }
    let late = refusal(|facts| {
        let topic = facts.remove(place(facts, "TopicRestored"));
        facts.insert(0, topic);
    });
    assert!(late.contains("not the first thing"), "{late}");
    let partitions = |facts: &mut Vec<Restored>, change: fn(&mut Partition)| {
        let at = place(facts, "PartitionsRestored");
        let Restored::PartitionsRestored(f) = &mut facts[at] else { panic!("found by name") };
        change(&mut f.partitions[0]);
    };
    assert!(refusal(|f| partitions(f, |p| p.leader = Some(BrokerId(99)))).contains("not in ISR"));
    assert!(refusal(|f| partitions(f, |p| p.isr.push(BrokerId(99)))).contains("ISR"));
    assert!(refusal(|f| partitions(f, |p| p.elr.push(BrokerId(99)))).contains("ELR"));
    assert!(refusal(|f| partitions(f, |p| p.replicas.clear())).contains("replicas"));
    let version = refusal(|facts| {
        let Restored::ClusterRestored(f) = &mut facts[0] else { panic!("the cluster comes first") };
        f.metadata_version = METADATA_VERSION_MAX + 1;
    });
    assert!(version.contains(&format!("up to {METADATA_VERSION_MAX}")), "{version}");
}

/// An image with a secret for logins, which no legal fact brings about before [`Feature::AccessControl`].
fn with_secret_at(metadata_version: u16) -> MetadataImage {
    let mut image = MetadataImage::default();
    image.cluster.metadata_version = metadata_version;
    image.access.change(&access::Change::SecretChosen(access::Secret(vec![1])));
    image
}

#[test]
#[should_panic(expected = "AccessRestored needs metadata.version 4, it is 3")]
fn a_snapshot_that_older_nodes_could_not_read_is_never_written() {
    encode(&with_secret_at(Feature::AccessControl.since() - 1));
}

#[test]
fn a_fact_is_restored_only_if_the_metadata_version_allows_it() {
    let allowed = with_secret_at(Feature::AccessControl.since());
    assert_eq!(decode(encode(&allowed)), Ok(allowed));
    let reason = refusal(|facts| *facts = records(&with_secret_at(Feature::AccessControl.since() - 1)).collect());
    assert_eq!(reason, "AccessRestored needs metadata.version 4, it is 3");
}

#[test]
fn a_last_fact_with_another_count_or_hash_is_refused() {
    let whole: Vec<Envelope> = records(&small()).map(|r| r.to_envelope()).collect();
    let mut swapped = whole.clone();
    swapped.swap(1, 2);
    assert!(decode([forged(&swapped)]).is_ok(), "two brokers in another order make the same image");
    assert!(matches!(decode([forged_for(&swapped, &whole)]), Err(SnapshotError::Mismatch { .. })));
    assert!(matches!(decode([forged_for(&whole[..whole.len() - 1], &whole)]), Err(SnapshotError::Mismatch { .. })));
}

#[test]
fn unknown_facts_and_facts_of_batches_are_refused() {
    let unknown = Envelope { kind: 1_999, version: 1, bytes: vec![] };
    let error = decode([forged(&[unknown])]).expect_err("kind 1999 does not exist");
    let known = Restored::KINDS[Restored::KINDS.len() - 1].0;
    assert_eq!(error, SnapshotError::Fact(FactError::UnknownKind { kind: 1_999, version: 1, first: 1_001, known }));
    assert!(error.to_string().contains("must be upgraded"), "{error}");
    let batch_fact = Fact::TopicPurged(TopicPurged { topic: crate::ids::TopicId::default() }).to_envelope();
    assert!(matches!(decode([forged(&[batch_fact])]), Err(SnapshotError::Fact(_))));
}

#[test]
fn a_chunk_may_not_be_longer_than_the_limit() {
    let mut head = u32::MAX.to_le_bytes().to_vec();
    head.extend([0; 4]);
    let error = decode([&head]).expect_err("4 GiB are too much").to_string();
    assert!(error.contains("chunk 0") && error.contains("announces 4294967295 bytes"), "{error}");
    let mut decoder = SnapshotDecoder::default();
    let largest = u32::try_from(SNAPSHOT_CHUNK_BYTES_MAX).expect("it fits") - 8;
    assert_eq!(decoder.push(&[&largest.to_le_bytes()[..], &[0; 4]].concat()), Ok(()), "this length is allowed");
}
