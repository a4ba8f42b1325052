//! Tests of transactions: what counts after failures at any point, and what a consumer reads again.

use crate::fake::{Fake, Fault, eventually};
use client::{
    Compression, Consumer, ConsumerConfig, Error, Producer, ProducerConfig, ProducerRecord, Start, Transaction,
    TransactionError,
};
use protocol::batch::BatchBuilder;
use protocol::error::ErrorCode;
use std::time::Duration;

fn producer(fake: &Fake) -> Producer {
    let config = ProducerConfig::new(&fake.bootstrap()).unwrap().set("linger.ms", "0").unwrap();
    Producer::new(config.set("transactional.id", "t").unwrap().set("delivery.timeout.ms", "2000").unwrap())
}

async fn send(transaction: &Transaction<'_>, values: &[&str]) {
    for value in values {
        let record = ProducerRecord::new("out", value.as_bytes().to_vec()).partition(0);
        transaction.send(record).await.unwrap();
    }
}

fn committed(fake: &Fake) -> Vec<String> {
    fake.world.lock().committed("out", 0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_answers_neither_lose_nor_repeat_anything() {
    let fake = Fake::start(3).await;
    fake.topic("out", 1);
    let mut producer = producer(&fake);
    fake.script([Fault::LoseAnswer, Fault::LoseRequest, Fault::Refuse(ErrorCode::UnconfirmedTransaction)]);
    fake.world.lock().txn.faults.extend([Fault::LoseAnswer, Fault::Refuse(ErrorCode::CoordinatorLoading)]);
    for values in [["a", "b"], ["c", "d"]] {
        let transaction = producer.transaction().await.unwrap();
        send(&transaction, &values).await;
        transaction.commit().await.unwrap();
    }
    producer.transaction().await.unwrap().commit().await.unwrap();
    assert_eq!(committed(&fake), ["a", "b", "c", "d"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_counts_only_if_each_of_its_records_was_written() {
    let fake = Fake::start(1).await;
    fake.topic("out", 1);
    let mut producer = producer(&fake);
    let transaction = producer.transaction().await.unwrap();
    send(&transaction, &["a"]).await;
    eventually(|| fake.with("out", 0, |partition| partition.end()) == 1).await;
    fake.script([Fault::Refuse(ErrorCode::NotInTransaction)]);
    send(&transaction, &["b"]).await;
    let error = transaction.commit().await.unwrap_err();
    assert!(matches!(&error, TransactionError::Aborted(cause) if cause.code() == Some(ErrorCode::NotInTransaction)));
    assert!(error.is_retriable());
    let again = producer.transaction().await.unwrap();
    send(&again, &["a", "b"]).await;
    again.commit().await.unwrap();
    drop(producer.transaction().await.unwrap());
    let dropped = producer.transaction().await.unwrap();
    send(&dropped, &["c"]).await;
    drop(dropped);
    let last = producer.transaction().await.unwrap();
    send(&last, &["d"]).await;
    last.commit().await.unwrap();
    assert_eq!(committed(&fake), ["a", "b", "d"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outcome_that_nobody_tells_is_unknown() {
    let fake = Fake::start(1).await;
    fake.topic("out", 1);
    let mut producer = producer(&fake);
    let transaction = producer.transaction().await.unwrap();
    send(&transaction, &["a"]).await;
    let refusals = std::iter::repeat_n(Fault::Refuse(ErrorCode::CoordinatorLoading), 1_000);
    fake.world.lock().txn.faults.extend([Fault::LoseAnswer].into_iter().chain(refusals));
    assert!(matches!(transaction.commit().await, Err(TransactionError::Unknown(_))));
    fake.world.lock().txn.faults.clear();
    let next = producer.transaction().await.unwrap();
    send(&next, &["b"]).await;
    next.commit().await.unwrap();
    assert_eq!(committed(&fake), ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_producer_learns_that_it_has_to_end() {
    let fake = Fake::start(1).await;
    fake.topic("out", 1);
    let (mut older, mut newer) = (producer(&fake), producer(&fake));
    let transaction = older.transaction().await.unwrap();
    send(&transaction, &["a"]).await;
    let successor = newer.transaction().await.unwrap();
    assert!(matches!(transaction.commit().await, Err(TransactionError::Fenced(id)) if id == "t"));
    assert!(matches!(older.transaction().await, Err(TransactionError::Fenced(_))));
    send(&successor, &["b"]).await;
    successor.commit().await.unwrap();
    assert_eq!(committed(&fake), ["b"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_and_transactions_need_a_producer_of_their_kind() {
    let fake = Fake::start(1).await;
    fake.topic("out", 1);
    let refused = producer(&fake).send(ProducerRecord::new("out", "a")).await.unwrap_err();
    assert!(matches!(refused.error, Error::NoTransaction));
    assert!(matches!(producer(&fake).try_send(*refused.record).unwrap_err().error, Error::NoTransaction));
    let mut usual = Producer::new(ProducerConfig::new(&fake.bootstrap()).unwrap());
    assert!(matches!(usual.transaction().await, Err(TransactionError::Refused(Error::Config(_)))));
}

/// Creates topic `in`, with the records `0..count` in each partition.
fn fill(fake: &Fake, partitions: u32, count: u64) {
    fake.topic("in", partitions);
    for partition in 0..partitions {
        for number in 0..count {
            let mut builder = BatchBuilder::new(Compression::None);
            builder.push(0, None, Some(format!("{partition}/{number}").as_bytes()), &[]).unwrap();
            fake.append("in", partition, &builder.build().unwrap());
        }
    }
}

async fn member(fake: &Fake) -> Consumer {
    let config = ConsumerConfig::new(&fake.bootstrap()).unwrap().set("fetch.max.wait.ms", "100").unwrap();
    let consumer = Consumer::new(config.set("enable.auto.commit", "false").unwrap());
    consumer.subscribe("in", "g").await.unwrap();
    consumer
}

/// Copies some records of the consumer, as far as they come soon. Returns how many.
async fn copy(transaction: &mut Transaction<'_>, most: usize) -> usize {
    for copied in 0..most {
        let Ok(record) = tokio::time::timeout(Duration::from_millis(300), transaction.recv()).await else {
            return copied;
        };
        let value = record.unwrap().value.unwrap();
        transaction.send(ProducerRecord::new("out", value).partition(0)).await.unwrap();
    }
    most
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_reads_again_what_it_has_read_for_a_transaction_that_does_not_count() {
    let fake = Fake::start(2).await;
    fake.topic("out", 1);
    fill(&fake, 2, 20);
    let (mut producer, mut consumer) = (producer(&fake), member(&fake).await);
    for turn in 0.. {
        let mut transaction = producer.transaction_from(&mut consumer).await.unwrap();
        copy(&mut transaction, 7).await;
        match turn % 3 {
            0 => drop(transaction),
            1 => transaction.abort().await.unwrap(),
            _ => transaction.commit().await.unwrap(),
        }
        if committed(&fake).len() >= 40 {
            break;
        }
        assert!(turn < 100, "some records never come again: {:?}", committed(&fake));
    }
    let mut found = committed(&fake);
    found.sort_unstable();
    let mut expected: Vec<_> = (0..2).flat_map(|p| (0..20).map(move |number| format!("{p}/{number}"))).collect();
    expected.sort_unstable();
    assert_eq!(found, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_does_not_count_if_another_member_reads_its_records_again() {
    let fake = Fake::start(1).await;
    fake.topic("out", 1);
    fill(&fake, 2, 3);
    let (mut producer, mut consumer) = (producer(&fake), member(&fake).await);
    let mut transaction = producer.transaction_from(&mut consumer).await.unwrap();
    assert_eq!(copy(&mut transaction, 10).await, 6);
    let mut other = member(&fake).await;
    let record = tokio::time::timeout(Duration::from_secs(10), other.recv()).await.expect("a record in time").unwrap();
    assert_eq!(record.offset, 0, "nothing was committed");
    let error = transaction.commit().await.unwrap_err();
    assert!(matches!(error, TransactionError::Aborted(Error::InputLost)), "{error}");
    let mut next = producer.transaction_from(&mut consumer).await.unwrap();
    assert_eq!(copy(&mut next, 10).await, 3, "those of the partition that it still has");
    next.commit().await.unwrap();
    assert_eq!(committed(&fake).len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_member_that_does_not_commit_by_itself_can_be_the_input() {
    let fake = Fake::start(1).await;
    fake.topic("in", 1);
    let mut producer = producer(&fake);
    let config = ConsumerConfig::new(&fake.bootstrap()).unwrap();
    let mut careless = Consumer::new(config.clone());
    let refused = producer.transaction_from(&mut careless).await.map(drop).unwrap_err();
    assert!(refused.to_string().contains("enable.auto.commit"), "{refused}");
    let mut alone = Consumer::new(config.set("enable.auto.commit", "false").unwrap());
    let refused = producer.transaction_from(&mut alone).await.map(drop).unwrap_err();
    assert!(matches!(refused, TransactionError::Refused(Error::NoGroup)), "{refused}");
}

async fn next_offset(consumer: &mut Consumer) -> u64 {
    tokio::time::timeout(Duration::from_secs(10), consumer.recv()).await.expect("a record in time").unwrap().offset
}

/// A pipeline whose consumer has returned the first of ten records.
async fn holding(fake: &Fake) -> (Producer, Consumer) {
    fake.topic("out", 1);
    fill(fake, 1, 10);
    let mut consumer = member(fake).await;
    assert_eq!(next_offset(&mut consumer).await, 0);
    (producer(fake), consumer)
}

/// Commits one record in a transaction that reads nothing itself.
async fn write(producer: &mut Producer, consumer: &mut Consumer) -> Result<(), TransactionError> {
    let transaction = producer.transaction_from(consumer).await?;
    send(&transaction, &["a"]).await;
    transaction.commit().await
}

/// Like [`write`], but the producer does not learn the outcome.
async fn write_in_doubt(fake: &Fake, producer: &mut Producer, consumer: &mut Consumer, commits: bool) {
    let first = if commits { Fault::LoseAnswer } else { Fault::Refuse(ErrorCode::Timeout) };
    fake.world.lock().txn.faults.extend([first, Fault::Refuse(ErrorCode::NotAuthorized)]);
    let outcome = write(producer, consumer).await;
    assert!(matches!(outcome, Err(TransactionError::Unknown(_))), "{outcome:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_from_before_an_aborted_transaction_comes_again() {
    let fake = Fake::start(1).await;
    let (mut producer, mut consumer) = holding(&fake).await;
    producer.transaction_from(&mut consumer).await.unwrap().abort().await.unwrap();
    consumer.repeat_uncommitted();
    consumer.commit().await.unwrap();
    assert_eq!(next_offset(&mut consumer).await, 0);
    drop(producer.transaction_from(&mut consumer).await.unwrap());
    consumer.repeat_uncommitted();
    let mut transaction = producer.transaction_from(&mut consumer).await.unwrap();
    assert_eq!(transaction.recv().await.unwrap().offset, 0);
    transaction.commit().await.unwrap();
    assert_eq!(next_offset(&mut consumer).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_that_the_application_retries_counts_once() {
    let fake = Fake::start(1).await;
    let (mut producer, mut consumer) = holding(&fake).await;
    drop(producer.transaction_from(&mut consumer).await.unwrap());
    write_in_doubt(&fake, &mut producer, &mut consumer, false).await;
    write(&mut producer, &mut consumer).await.unwrap();
    assert_eq!(next_offset(&mut consumer).await, 1);
    write_in_doubt(&fake, &mut producer, &mut consumer, true).await;
    let outcome = write(&mut producer, &mut consumer).await;
    assert!(matches!(outcome, Err(TransactionError::Refused(Error::InputCommitted))), "{outcome:?}");
    assert_eq!(next_offset(&mut consumer).await, 2);
    assert_eq!(committed(&fake).len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_whose_partition_was_lost_cannot_be_retried() {
    let fake = Fake::start(1).await;
    let (mut producer, mut consumer) = holding(&fake).await;
    fake.world.lock().coordinator.groups.get_mut("g").unwrap().members.clear();
    eventually(|| fake.world.lock().coordinator.groups["g"].members.len() == 1).await;
    let outcome = write(&mut producer, &mut consumer).await;
    assert!(matches!(outcome, Err(TransactionError::Aborted(Error::InputLost))), "{outcome:?}");
    let outcome = write(&mut producer, &mut consumer).await;
    assert!(matches!(outcome, Err(TransactionError::Refused(Error::InputLost))), "{outcome:?}");
    assert_eq!(next_offset(&mut consumer).await, 0);
    write(&mut producer, &mut consumer).await.unwrap();
    assert_eq!(committed(&fake), ["a"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_abort_keeps_a_seek() {
    let fake = Fake::start(1).await;
    let (mut producer, mut consumer) = holding(&fake).await;
    consumer.commit().await.unwrap();
    for offset in [7, 0] {
        assert!(consumer.seek("in", 0, Start::Offset(offset)));
        for _ in 0..3 {
            let mut transaction = producer.transaction_from(&mut consumer).await.unwrap();
            assert_eq!(transaction.recv().await.unwrap().offset, offset);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_up_to_the_committed_offset_follows_an_unknown_outcome() {
    let fake = Fake::start(1).await;
    let (mut producer, mut consumer) = holding(&fake).await;
    for commits in [false, true] {
        consumer.commit().await.unwrap();
        assert!(consumer.seek("in", 0, Start::Earliest));
        assert_eq!(next_offset(&mut consumer).await, 0);
        write_in_doubt(&fake, &mut producer, &mut consumer, commits).await;
        assert_eq!(next_offset(&mut consumer).await, u64::from(commits));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_offsets_wait_for_the_marker_of_a_transaction_whose_offsets_may_still_arrive() {
    let fake = Fake::start(1).await;
    fill(&fake, 1, 6);
    let (mut producer, mut consumer) = (producer(&fake), member(&fake).await);
    for (is_delayed, is_next_a_transaction) in [(true, true), (true, false), (false, true)] {
        fake.world.lock().txn.delays_offsets = is_delayed;
        let mut transaction = producer.transaction_from(&mut consumer).await.unwrap();
        transaction.recv().await.unwrap();
        transaction.commit().await.unwrap();
        fake.world.lock().txn.unstable_fetches = 2;
        if is_next_a_transaction {
            let mut next = producer.transaction_from(&mut consumer).await.unwrap();
            next.recv().await.unwrap();
            next.commit().await.unwrap();
        } else {
            consumer.recv().await.unwrap();
            consumer.commit().await.unwrap();
        }
        assert_eq!(fake.world.lock().txn.unstable_fetches, if is_delayed { 0 } else { 2 });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_can_keep_its_input_after_an_abort_and_read_on() {
    let fake = Fake::start(1).await;
    let (mut producer, mut consumer) = holding(&fake).await;
    producer.transaction_from(&mut consumer).await.unwrap().abort().await.unwrap();
    assert_eq!(next_offset(&mut consumer).await, 1);
    fake.world.lock().txn.faults.extend([Fault::Refuse(ErrorCode::NotInTransaction)]);
    let outcome = write(&mut producer, &mut consumer).await;
    assert!(matches!(outcome, Err(TransactionError::Aborted(_))), "{outcome:?}");
    assert_eq!(next_offset(&mut consumer).await, 2);
    write(&mut producer, &mut consumer).await.unwrap();
    consumer.repeat_uncommitted();
    assert_eq!(next_offset(&mut consumer).await, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_comes_again_after_its_retry_was_refused_for_a_deleted_topic() {
    let fake = Fake::start(1).await;
    let (mut producer, mut consumer) = holding(&fake).await;
    drop(producer.transaction_from(&mut consumer).await.unwrap());
    fake.world.lock().txn.lacks_topic = true;
    let outcome = write(&mut producer, &mut consumer).await;
    assert!(matches!(outcome, Err(TransactionError::Refused(Error::InputLost))), "{outcome:?}");
    assert_eq!(next_offset(&mut consumer).await, 0);
}
