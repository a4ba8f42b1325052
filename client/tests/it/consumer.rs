//! Tests of `Consumer`.

use crate::fake::{CutOff, Fake, Watched, eventually};
use crate::slow::slow_link;
use client::{Compression, Consumer, ConsumerConfig, ConsumerRecord, Error, OffsetReset, Offsets, Start};
use futures_util::StreamExt;
use parking_lot::Mutex;
use protocol::batch::{BatchBuilder, BatchError, Header, Limits, Origin, RecordHeader, check};
use protocol::error::ErrorCode;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

fn config(fake: &Fake) -> ConsumerConfig {
    ConsumerConfig::new(&fake.bootstrap()).unwrap().set("fetch.max.wait.ms", "100").unwrap()
}

fn batch(numbers: std::ops::Range<u64>) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::Lz4);
    for n in numbers {
        builder.push(1_000 + n as i64, None, Some(n.to_string().as_bytes()), &[]).unwrap();
    }
    builder.build().unwrap()
}

async fn next(consumer: &mut Consumer) -> ConsumerRecord {
    tokio::time::timeout(Duration::from_secs(10), consumer.recv()).await.expect("a record in time").unwrap()
}

async fn next_error(consumer: &mut Consumer) -> Error {
    tokio::time::timeout(Duration::from_secs(10), consumer.recv()).await.expect("an error in time").unwrap_err()
}

fn number(record: &ConsumerRecord) -> u64 {
    std::str::from_utf8(record.value.as_deref().unwrap()).unwrap().parse().unwrap()
}

/// Creates topic `t`. Each partition has the records 0..count, in batches of ten.
fn fill(fake: &Fake, partitions: u32, count: u64) {
    fake.topic("t", partitions);
    for partition in 0..partitions {
        for n in (0..count).step_by(10) {
            fake.append("t", partition, &batch(n..n + 10));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_each_offset_once_and_in_order_through_leader_changes() {
    let fake = Fake::start(3).await;
    fill(&fake, 4, 500);
    let small = config(&fake).set("max.partition.fetch.bytes", "300").unwrap();
    let mut consumer = Consumer::new(small);
    assert_eq!(consumer.assign("t", None, Start::Earliest).await.unwrap(), [0, 1, 2, 3]);
    let mut expected: BTreeMap<u32, u64> = (0..4).map(|p| (p, 0)).collect();
    for n in 0..4_000_u64 {
        if n % 40 == 0 {
            let partition = (n / 40 % 4) as u32;
            fake.lead("t", partition, (n / 160 % 3 + 1) as u32);
            if n < 2_000 {
                fake.append("t", partition, &batch(500 + n / 160 * 10..510 + n / 160 * 10));
            }
        }
        if n == 1_000 {
            fake.kill(2).await;
        }
        if n == 1_500 {
            fake.restart(2).await;
        }
        if expected.iter().all(|(p, next)| *next == fake.with("t", *p, |p| p.end())) && n >= 2_000 {
            break;
        }
        // While the leader is dead nothing arrives; a later pass of this loop replaces it.
        let Ok(record) = tokio::time::timeout(Duration::from_millis(20), next(&mut consumer)).await else { continue };
        let offset = expected.get_mut(&record.partition).unwrap();
        assert_eq!((record.offset, number(&record)), (*offset, *offset), "partition {}", record.partition);
        *offset += 1;
        assert_eq!(consumer.position("t", record.partition), Some(*offset));
    }
    for (partition, next) in expected {
        assert_eq!(next, fake.with("t", partition, |p| p.end()), "partition {partition} was not read to its end");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_begins_at_an_offset_a_time_or_an_end() {
    let fake = Fake::start(2).await;
    fill(&fake, 2, 100);
    let mut consumer = Consumer::new(config(&fake));
    let begin = async |consumer: &mut Consumer, start| {
        consumer.assign("t", Some(&[1]), start).await.unwrap();
        next(consumer).await.offset
    };
    assert_eq!(begin(&mut consumer, Start::Offset(55)).await, 55, "inside a batch");
    assert_eq!(begin(&mut consumer, Start::Earliest).await, 0);
    assert_eq!(begin(&mut consumer, Start::Time(1_042)).await, 42);
    consumer.assign("t", Some(&[1]), Start::Latest).await.unwrap();
    let waiting = tokio::time::timeout(Duration::from_millis(300), consumer.recv()).await;
    assert!(waiting.is_err(), "there is nothing after the end: {waiting:?}");
    fake.append("t", 1, &batch(100..110));
    assert_eq!(next(&mut consumer).await.offset, 100);
    assert_eq!(consumer.high_watermark("t", 1), Some(110));
    assert_eq!(
        consumer.offsets("t", None, Start::Latest).await.unwrap().found,
        [(0, Some(100)), (1, Some(110))].into()
    );
    assert_eq!(consumer.offsets("t", Some(&[0]), Start::Time(5_000)).await.unwrap().found, [(0, None)].into());
    consumer.unassign("t", Some(&[1]));
    consumer.assign("t", Some(&[0]), Start::Time(5_000)).await.unwrap();
    eventually(|| consumer.position("t", 0) == Some(100)).await;
    fake.append("t", 0, &batch(100..101));
    assert_eq!(next(&mut consumer).await.offset, 100, "no record is that new, so it begins at the end");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_that_reaches_the_time_during_the_lookup_is_not_skipped() {
    let fake = Fake::start(1).await;
    fill(&fake, 1, 100);
    fake.with("t", 0, |p| p.written_before_end = Some(batch(100..110)));
    let mut consumer = Consumer::new(config(&fake));
    consumer.assign("t", None, Start::Time(1_103)).await.unwrap();
    assert_eq!(next(&mut consumer).await.offset, 103);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_seek_discards_fetched_records() {
    let fake = Fake::start(1).await;
    fill(&fake, 2, 100);
    let mut consumer = Consumer::new(config(&fake));
    consumer.assign("t", None, Start::Earliest).await.unwrap();
    next(&mut consumer).await;
    assert!(consumer.seek("t", 0, Start::Offset(77)));
    assert!(!consumer.seek("t", 9, Start::Earliest), "not assigned");
    let first = loop {
        let record = next(&mut consumer).await;
        if record.partition == 0 {
            break record.offset;
        }
    };
    assert_eq!(first, 77);
    consumer.unassign("t", None);
    assert!(tokio::time::timeout(Duration::from_millis(200), consumer.recv()).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_position_outside_the_log_is_an_error_unless_a_reset_is_configured() {
    let fake = Fake::start(1).await;
    fill(&fake, 2, 100);
    fake.with("t", 0, |p| {
        p.log_start = 50;
        p.batches.drain(..5);
    });
    let mut strict = Consumer::new(config(&fake));
    strict.assign("t", None, Start::Offset(10)).await.unwrap();
    let mut others = 0;
    let error = loop {
        match strict.recv().await {
            Ok(record) => others += u32::from(record.partition == 1),
            Err(error) => break error,
        }
    };
    let text = "t/0: offset 10 is outside the log, which begins at 50 and can be read below 100; 40 records were deleted before they were read; seek, or set auto.offset.reset";
    assert_eq!(error.to_string(), text);
    while others < 90 {
        assert_eq!(next(&mut strict).await.partition, 1, "only the other partition is read");
        others += 1;
    }
    strict.seek("t", 0, Start::Offset(60));
    assert_eq!(next(&mut strict).await.offset, 60);

    let mut lenient = Consumer::new(config(&fake).offset_reset(OffsetReset::Earliest));
    lenient.assign("t", Some(&[0]), Start::Offset(10)).await.unwrap();
    assert_eq!(next(&mut lenient).await.offset, 50);
    lenient.seek("t", 0, Start::Offset(1_000));
    let error = next_error(&mut lenient).await;
    assert!(matches!(error, Error::OffsetOutOfRange { offset: 1_000, .. }), "a reset would repeat records: {error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_that_waits_at_the_end_notices_a_truncation_before_its_first_record() {
    let starts = [Start::Latest, Start::Offset(100)];
    for (start, lists_epochs) in starts.into_iter().flat_map(|start| [(start, true), (start, false)]) {
        let fake = Fake::start(2).await;
        fill(&fake, 1, 100);
        let (_, ends) = Consumer::new(config(&fake)).offsets_with_epochs("t", None, Start::Latest).await.unwrap();
        fake.world.lock().omits_epoch_before = !lists_epochs;
        let mut consumer = Consumer::new(config(&fake));
        consumer.assign("t", None, start).await.unwrap();
        eventually(|| consumer.reached("t", 0) == Some(ends[&0])).await;
        // The fetch that was sent before the epoch was known may still be waiting, so the election has to come first.
        fake.lead("t", 0, 2);
        fake.with("t", 0, |p| {
            p.batches.truncate(7);
            p.cut_at = Some(70);
        });
        fake.append("t", 0, &batch(900..950));
        let error = next_error(&mut consumer).await;
        assert!(matches!(error, Error::LogTruncated { offset: 100, diverged_at: Some(70), .. }), "{error}");
    }
}

/// A consumer that has started at offset 50, where the first leader's log was empty. The next leader has offsets 0 to 99.
async fn after_an_election_with_older_records(start: Start) -> (Watched, Consumer) {
    let fake = Fake::start(2).await;
    fill(&fake, 1, 100);
    // Only the second broker has these, from an epoch before the first one's.
    let stale = fake.with("t", 0, |p| {
        p.log_start = 50;
        std::mem::take(&mut p.batches)
    });
    fake.lead("t", 0, 1);
    let consumer = Consumer::new(config(&fake));
    consumer.assign("t", None, start).await.unwrap();
    eventually(|| consumer.reached("t", 0).is_some()).await;
    assert_eq!(consumer.position("t", 0), Some(50));
    fake.with("t", 0, |p| (p.leader, p.epoch, p.log_start, p.batches) = (2, 3, 0, stale));
    fake.world.lock().batch_no += 1;
    (fake, consumer)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_at_a_log_start_without_an_epoch_notices_older_records_before_it() {
    for start in [Start::Earliest, Start::Latest] {
        let (_fake, mut consumer) = after_an_election_with_older_records(start).await;
        let error = next_error(&mut consumer).await;
        assert!(matches!(error, Error::StartUnverified { offset: 50, .. }), "{error}");
        consumer.seek("t", 0, Start::Offset(50));
        assert_eq!(next(&mut consumer).await.offset, 50);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_of_an_empty_log_goes_on_at_a_successor_that_still_has_the_deleted_records() {
    let fake = Fake::start(2).await;
    fill(&fake, 1, 50);
    let deleted = fake.with("t", 0, |p| {
        p.log_start = 50;
        std::mem::take(&mut p.batches)
    });
    fake.lead("t", 0, 1);
    let mut consumer = Consumer::new(config(&fake));
    consumer.assign("t", None, Start::Earliest).await.unwrap();
    eventually(|| consumer.reached("t", 0).is_some()).await;
    fake.with("t", 0, |p| (p.leader, p.epoch, p.log_start, p.batches) = (2, 3, 0, deleted));
    fake.world.lock().batch_no += 1;
    fake.append("t", 0, &batch(50..60));
    assert_eq!(number(&next(&mut consumer).await), 50);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_start_without_an_epoch_costs_one_small_fetch() {
    let fake = Fake::start(1).await;
    fill(&fake, 1, 100);
    fake.with("t", 0, |p| p.log_start = 50);
    fake.world.lock().omits_epoch_before = true;
    let mut consumer = Consumer::new(config(&fake));
    consumer.assign("t", None, Start::Earliest).await.unwrap();
    assert_eq!(number(&next(&mut consumer).await), 50);
    eventually(|| fake.world.lock().fetched_from.contains(&(50, 1))).await;
    let fetched = fake.world.lock().fetched_from.clone();
    assert_eq!(fetched.iter().filter(|(offset, _)| *offset <= 50).count(), 2, "{fetched:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_truncated_log_is_an_error_even_with_a_reset_configured() {
    let fake = Fake::start(2).await;
    fill(&fake, 1, 100);
    let mut consumer = Consumer::new(config(&fake).offset_reset(OffsetReset::Latest));
    consumer.assign("t", None, Start::Earliest).await.unwrap();
    for _ in 0..100 {
        next(&mut consumer).await;
    }
    let (read, within) = (BTreeMap::from([(0, consumer.reached("t", 0).unwrap())]), std::time::Duration::from_secs(30));
    assert_eq!(consumer.truncations("t", &read, within).await.unwrap(), BTreeMap::from([(0, false)]));
    fake.with("t", 0, |p| {
        p.batches.truncate(7);
        p.cut_at = Some(70);
    });
    fake.lead("t", 0, 2);
    fake.append("t", 0, &batch(900..950));
    let error = next_error(&mut consumer).await;
    assert!(matches!(error, Error::LogTruncated { offset: 100, diverged_at: Some(70), .. }), "{error}");
    consumer.seek("t", 0, Start::Offset(70));
    let record = next(&mut consumer).await;
    assert_eq!((record.offset, number(&record), record.leader_epoch), (70, 900, Some(2)));
    assert_eq!(consumer.truncations("t", &read, within).await.unwrap(), BTreeMap::from([(0, true)]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_batch_is_an_error_after_the_records_before_it() {
    let fake = Fake::start(1).await;
    fill(&fake, 1, 20);
    fake.with("t", 0, |p| {
        let mut bytes = p.batches[1].to_vec();
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
        p.batches[1] = bytes.into();
    });
    let mut consumer = Consumer::new(config(&fake));
    consumer.assign("t", None, Start::Earliest).await.unwrap();
    let mut read = 0;
    let error = loop {
        match consumer.recv().await {
            Ok(_) => read += 1,
            Err(error) => break error,
        }
    };
    assert!(error.to_string().contains("checksum"), "{error}");
    assert_eq!(read, 10, "the records before the damaged batch");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_does_not_wait_for_a_silent_broker_once_another_leads() {
    let fake = Fake::start(2).await;
    fill(&fake, 1, 20);
    let mut consumer = Consumer::new(config(&fake));
    fake.world.lock().silent_fetches.push(1);
    consumer.assign("t", None, Start::Earliest).await.unwrap();
    assert!(tokio::time::timeout(Duration::from_millis(300), consumer.recv()).await.is_err());
    fake.lead("t", 0, 2);
    let begun = Instant::now();
    assert_eq!(next(&mut consumer).await.offset, 0);
    assert!(begun.elapsed() < Duration::from_secs(2), "{:?}", begun.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_more_is_fetched_while_records_are_not_read() {
    let fake = Fake::start(1).await;
    fake.topic("t", 1);
    let large: Vec<u8> = (0..100_000_u32).flat_map(|n| n.wrapping_mul(2_654_435_761).to_le_bytes()).collect();
    for _ in 0..50 {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(0, None, Some(&large), &[]).unwrap();
        fake.append("t", 0, &builder.build().unwrap());
    }
    let mut consumer = Consumer::new(config(&fake).set("max.partition.fetch.bytes", "400000").unwrap());
    consumer.assign("t", None, Start::Earliest).await.unwrap();
    assert_eq!(next(&mut consumer).await.offset, 0);
    tokio::time::timeout(Duration::from_millis(300), std::future::pending::<()>()).await.unwrap_err();
    let fetches = fake.world.lock().fetch_requests;
    assert!(fetches <= 3, "{fetches} fetches");
    for offset in 1..50 {
        assert_eq!(next(&mut consumer).await.offset, offset);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_is_a_stream_and_rejects_unknown_topics_and_partitions() {
    let fake = Fake::start(1).await;
    fill(&fake, 1, 30);
    let consumer = Consumer::new(config(&fake));
    let error = consumer.assign("nope", None, Start::Earliest).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::UnknownTopic));
    let error = consumer.assign("t", Some(&[1]), Start::Earliest).await.unwrap_err();
    assert!(error.to_string().contains("partition is 1, allowed: 0 to 0"), "{error}");
    consumer.assign("t", None, Start::Earliest).await.unwrap();
    let read: Vec<u64> = consumer.take(30).map(|r| r.unwrap().offset).collect().await;
    assert_eq!(read, (0..30).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_topic_of_the_same_name_is_an_error() {
    let fake = Fake::start(1).await;
    fill(&fake, 1, 20);
    let mut consumer = Consumer::new(config(&fake));
    consumer.assign("t", None, Start::Earliest).await.unwrap();
    for n in 0..20 {
        assert_eq!(number(&next(&mut consumer).await), n);
    }
    fill(&fake, 1, 50);
    let error = next_error(&mut consumer).await;
    assert!(matches!(error, Error::TopicReplaced { offset: 20, .. }), "{error}");
    assert!(consumer.seek("t", 0, Start::Earliest));
    assert_eq!(number(&next(&mut consumer).await), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_are_those_of_the_topic_that_has_the_name_now() {
    let fake = Fake::start(1).await;
    let consumer = Consumer::new(config(&fake));
    for records in [20, 50] {
        fill(&fake, 1, records);
        let ends = consumer.offsets("t", None, Start::Latest).await.unwrap();
        assert_eq!(ends.found, [(0, Some(records))].into());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_topic_that_lacks_the_partition_is_an_error() {
    let fake = Fake::start(1).await;
    fill(&fake, 2, 20);
    let mut consumer = Consumer::new(config(&fake));
    consumer.assign("t", Some(&[1]), Start::Earliest).await.unwrap();
    for _ in 0..20 {
        next(&mut consumer).await;
    }
    fill(&fake, 1, 50);
    let error = next_error(&mut consumer).await;
    assert!(matches!(error, Error::TopicReplaced { partition: 1, offset: 20, .. }), "{error}");
}

/// A broker that was cut off may still believe that it leads, and say so to clients.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_never_goes_back_to_an_older_leader_epoch() {
    let fake = Fake::start(2).await;
    fill(&fake, 1, 10);
    let mut consumer = Consumer::new(config(&fake));
    consumer.assign("t", None, Start::Earliest).await.unwrap();
    for n in 0..10 {
        assert_eq!(next(&mut consumer).await.offset, n);
    }
    fake.lead("t", 0, 2);
    fake.append("t", 0, &batch(10..20));
    for n in 10..20 {
        assert_eq!(next(&mut consumer).await.offset, n);
    }
    // All brokers name the old leader, which has records of its own.
    let before = {
        let mut world = fake.world.lock();
        world.batch_no -= 1;
        let partition = &mut world.topics.get_mut("t").unwrap().partitions[0];
        (partition.leader, partition.epoch) = (1, 1);
        world.fetched.clear();
        world.fetch_requests
    };
    fake.append("t", 0, &batch(900..910));
    eventually(|| fake.world.lock().fetch_requests >= before + 3).await;
    assert!(consumer.try_recv().is_none(), "a record of the old leader was returned");
    let fetched = std::mem::take(&mut fake.world.lock().fetched);
    assert!(fetched.iter().all(|(_, epoch)| *epoch == 2), "{fetched:?}");
    assert_eq!(consumer.high_watermark("t", 0), Some(20));
    // The consumer follows a leader with a higher epoch.
    {
        let mut world = fake.world.lock();
        world.batch_no += 2;
        let partition = &mut world.topics.get_mut("t").unwrap().partitions[0];
        (partition.leader, partition.epoch) = (1, 3);
        partition.batches.pop();
    }
    fake.append("t", 0, &batch(20..30));
    assert_eq!(number(&next(&mut consumer).await), 20);
    let fetched = std::mem::take(&mut fake.world.lock().fetched);
    assert!(fetched.iter().all(|(_, epoch)| [2, 3].contains(epoch)), "{fetched:?}");
}

/// Right after a network failure, the broker that was cut off may still report the old end of the log. With that, records that were
/// acknowledged in the meantime would seem to be lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_end_of_a_log_is_that_of_its_newest_leader() {
    let fake = Fake::start(2).await;
    fill(&fake, 1, 10);
    let old_leader = fake.world.lock().addresses[&1].to_string();
    fake.world.lock().cut_off = Some(CutOff { broker: 1, epoch: 1, end: 10 });
    fake.lead("t", 0, 2);
    fake.append("t", 0, &batch(10..20));
    let consumer = Consumer::new(ConsumerConfig::new(&old_leader).unwrap());
    let offsets = consumer.offsets("t", None, Start::Latest).await.unwrap();
    assert_eq!(offsets, Offsets { found: [(0, Some(20))].into(), unleased: [].into() });
    fake.kill(2).await;
    let consumer = Consumer::new(ConsumerConfig::new(&old_leader).unwrap());
    let offsets = consumer.offsets("t", None, Start::Latest).await.unwrap();
    assert_eq!(offsets, Offsets { found: [(0, Some(10))].into(), unleased: [0].into() }, "only the old leader answers");
}

/// A batch whose compressed records are damaged, with a valid checksum.
fn undecodable() -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::Zstd);
    builder.push(1_000, None, Some(&[7; 3_000]), &[]).unwrap();
    let mut broken = builder.build().unwrap();
    broken[Header::LEN + 8..].fill(0xff);
    if let Err(BatchError::Crc { computed, .. }) = check(&broken, &Limits::default(), Origin::Cluster) {
        broken[17..21].copy_from_slice(&computed.to_be_bytes());
    }
    broken
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reading_can_go_on_after_a_batch_that_cannot_be_decoded() {
    let fake = Fake::start(1).await;
    fake.topic("t", 1);
    let header = RecordHeader { key: "h".into(), value: None };
    let mut wide = BatchBuilder::new(Compression::Gzip);
    wide.push(1_000, None, Some(b"0"), &vec![header; 1_500]).unwrap();
    fake.append("t", 0, &wide.build().unwrap());
    fake.append("t", 0, &undecodable());
    fake.append("t", 0, &batch(2..4));

    let mut consumer = Consumer::new(config(&fake));
    consumer.assign("t", None, Start::Earliest).await.unwrap();
    assert_eq!(next(&mut consumer).await.headers.len(), 1_500);
    let error = next_error(&mut consumer).await;
    let Error::Undecodable { offset: 1, next: behind, .. } = error else { panic!("{error}") };
    assert!(consumer.seek("t", 0, Start::Offset(behind)));
    let record = next(&mut consumer).await;
    assert_eq!((record.offset, number(&record)), (2, 2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_added_to_a_topic_are_read_from_their_beginning() {
    let fake = Fake::start(1).await;
    fill(&fake, 2, 100);
    let quick = || config(&fake).set("metadata.max.age.ms", "100").unwrap();
    let (mut all, mut some) = (Consumer::new(quick()), Consumer::new(quick()));
    assert_eq!(all.assign("t", None, Start::Latest).await.unwrap(), [0, 1]);
    some.assign("t", Some(&[0, 1]), Start::Latest).await.unwrap();
    eventually(|| (0..2).all(|p| all.position("t", p) == Some(100) && some.position("t", p) == Some(100))).await;
    fake.grow("t");
    fake.append("t", 2, &batch(0..10));
    for offset in 0..10 {
        let record = next(&mut all).await;
        assert_eq!((record.partition, record.offset), (2, offset));
    }
    fake.append("t", 2, &batch(10..20));
    fake.append("t", 0, &batch(100..101));
    assert_eq!(next(&mut some).await.partition, 0, "a consumer of certain partitions gets no others");
    all.unassign("t", None);
    fake.grow("t");
    fake.append("t", 3, &batch(0..10));
    let more = tokio::time::timeout(Duration::from_millis(400), all.recv()).await;
    assert!(more.is_err(), "after unassigning all partitions, new ones are not read: {more:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_deleted_before_they_were_read_are_reported() {
    let fake = Fake::start(1).await;
    fill(&fake, 1, 300);
    let reports = Arc::new(Mutex::new(Vec::new()));
    let reported = reports.clone();
    let small = config(&fake).offset_reset(OffsetReset::Earliest).set("max.partition.fetch.bytes", "300").unwrap();
    let mut consumer =
        Consumer::with_reports(small, Arc::new(move |skipped| reported.lock().push((skipped.from, skipped.to))));
    consumer.assign("t", None, Start::Earliest).await.unwrap();
    assert_eq!(next(&mut consumer).await.offset, 0);
    // Wait until its buffer is full and it sends no more fetches.
    let fetches = || fake.world.lock().fetch_requests;
    let mut before = 0;
    eventually(|| std::mem::replace(&mut before, fetches()) == fetches() && before > 0).await;
    fake.with("t", 0, |p| {
        p.log_start = 200;
        p.batches.drain(..20);
    });
    let mut last = 0;
    while last < 299 {
        let offset = next(&mut consumer).await.offset;
        if offset != last + 1 {
            assert_eq!(*reports.lock(), [(last + 1, 200)], "the gap is reported before the next record");
            assert_eq!(offset, 200);
        }
        last = offset;
    }
    assert_eq!(reports.lock().len(), 1);
    assert!(last == 299 && consumer.position("t", 0) == Some(300));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_batch_is_fetched_over_a_slow_link() {
    let fake = Fake::start(1).await;
    fake.topic("t", 1);
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(0, None, Some(&vec![b'x'; 1_000_000]), &[]).unwrap();
    fake.append("t", 0, &builder.build().unwrap());
    let address = fake.world.lock().addresses[&1];
    let slow = slow_link(address, 200_000).await;
    fake.world.lock().addresses.insert(1, slow);
    let mut consumer = Consumer::new(config(&fake));
    consumer.assign("t", None, Start::Earliest).await.unwrap();
    assert_eq!(next(&mut consumer).await.value.unwrap().len(), 1_000_000);
    assert!(fake.world.lock().fetch_requests <= 2, "one fetch for the batch, and one that waits for more");
}
