//! One client uses topics of a link and topics outside it.

use super::{linked, numbers};
use client::limits::ROUTING_TIMEOUT_MS;
use client::{Consumer, ConsumerConfig, Error, Producer, ProducerConfig, ProducerRecord, Start, TransactionError};
use integration_tests::kit::{Pair, runtime};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use transport::limits::CONNECT_TIMEOUT_MS;

const TOPICS: [&str; 2] = ["shop.orders", "stock"];

/// Both clusters also have a topic `stock` of their own.
fn with_namesakes() -> Pair {
    let pair = linked("--redirect");
    for region in pair.both() {
        region.run("topic create stock --partitions 1");
    }
    pair
}

async fn in_time<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), work).await.expect("the client goes on")
}

#[test]
fn each_topic_of_a_client_is_used_where_it_is_owned() {
    let (pair, runtime) = (with_namesakes(), runtime());
    let Pair { east, west, .. } = &pair;
    let (producer, mut consumer) = runtime.block_on(async {
        let consumer = Consumer::new(ConsumerConfig::new(&east.bootstrap()).expect("an address"));
        consumer.assign("shop.orders", None, Start::Offset(50)).await.expect("it exists");
        consumer.assign("stock", None, Start::Earliest).await.expect("it exists");
        (Producer::new(ProducerConfig::new(&east.bootstrap()).expect("an address")), consumer)
    });
    let pass = |consumer: &mut Consumer, topics: &[&str], number: u32| {
        runtime.block_on(in_time(async {
            for topic in topics {
                let partition = Some(if *topic == "stock" { 0 } else { number % 2 });
                let record = ProducerRecord { partition, ..ProducerRecord::new(*topic, number.to_string()) };
                producer.send(record).await.expect("it is taken").await.expect("it is written");
                let read = consumer.recv().await.expect("it is read");
                assert_eq!((&*read.topic, read.value), (*topic, Some(number.to_string().into())));
            }
        }));
    };
    pass(&mut consumer, &TOPICS, 100);
    for (owner, number) in [(west, 101), (east, 102), (west, 103)] {
        owner.await_caught_up(1);
        owner.switch_over();
        pass(&mut consumer, &TOPICS, number);
    }
    runtime.block_on(in_time(async {
        let restarted = Producer::new(ProducerConfig::new(&east.bootstrap()).expect("an address"));
        for topic in TOPICS {
            restarted
                .send(ProducerRecord::new(topic, "104".to_owned()))
                .await
                .expect("it is taken")
                .await
                .expect("it is written");
            assert_eq!(&*consumer.recv().await.expect("it is read").topic, topic);
        }
    }));
    assert_eq!((east.consume_all("stock"), west.consume_all("stock")), (numbers(100..105), Vec::new()));
    east.kill_all();
    pass(&mut consumer, &["shop.orders"], 105);
    assert_eq!(west.consume_all("shop.orders"), numbers(0..106));
}

async fn commit(producer: &mut Producer, topics: &[&str]) -> Result<(), TransactionError> {
    loop {
        let transaction = producer.transaction().await?;
        for topic in topics {
            transaction.send(ProducerRecord::new(*topic, "1".to_owned())).await.expect("it is taken");
        }
        match transaction.commit().await {
            Err(TransactionError::Aborted(_)) => {}
            outcome => return outcome,
        }
    }
}

#[test]
fn a_transactional_producer_follows_a_failover_although_it_has_used_a_topic_outside_the_link() {
    let (pair, runtime) = (with_namesakes(), runtime());
    let Pair { east, west, .. } = &pair;
    // So that the producer begins in east.
    west.kill_all();
    let mut producer = runtime.block_on(in_time(async {
        let config = ProducerConfig::new(&[east.bootstrap(), west.bootstrap()].join(",")).expect("addresses");
        let mut producer = Producer::new(config.set("transactional.id", "shop.till").expect("a name"));
        commit(&mut producer, &TOPICS).await.expect("both are here");
        producer
    }));
    east.kill_all();
    west.start_all();
    west.run_soon("link failover dr --yes");
    runtime.block_on(in_time(async {
        commit(&mut producer, &["shop.orders"]).await.expect("the transactional id has moved with it");
        let refused = commit(&mut producer, &["stock"]).await;
        assert!(matches!(refused, Err(TransactionError::Refused(Error::SpansClusters { .. }))), "{refused:?}");
    }));
    assert_eq!((west.consume_all("shop.orders").len(), west.consume_all("stock").len()), (101, 0));
}

#[test]
fn a_client_whose_bootstrap_addresses_are_silent_does_not_use_the_local_topics_of_the_survivor() {
    let (pair, runtime) = (with_namesakes(), runtime());
    let bootstrap = pair.east.bootstrap();
    pair.west.switch_over();
    let producer = runtime.block_on(in_time(async {
        let producer = Producer::new(ProducerConfig::new(&bootstrap).expect("an address"));
        let sent = producer.send(ProducerRecord::new("shop.orders", "100".to_owned())).await;
        sent.expect("it is taken").await.expect("it is written");
        producer
    }));
    pair.east.kill_all();
    let refused = runtime.block_on(in_time(producer.prepare(&"stock".into(), Duration::from_secs(1))));
    assert!(refused.as_ref().is_err_and(Error::is_retriable), "{refused:?}");
}

/// Expects a new client to refuse its topic. A stall of the machine can make a cluster count as silent, so another client tries if one
/// has taken long enough to give an address up.
async fn expect_ambiguous(use_new_client: impl AsyncFn() -> Result<(), Error>) {
    let patience = Duration::from_millis(CONNECT_TIMEOUT_MS.min(ROUTING_TIMEOUT_MS));
    loop {
        let began = Instant::now();
        let outcome = use_new_client().await;
        if matches!(outcome, Err(Error::AmbiguousTopic { .. })) {
            return;
        }
        assert!(began.elapsed() >= patience, "no address was silent, but the outcome is {outcome:?}");
    }
}

#[test]
fn a_client_with_addresses_of_both_clusters_refuses_a_topic_in_no_link_if_both_answer() {
    let (pair, runtime) = (with_namesakes(), runtime());
    let both = [pair.east.bootstrap(), pair.west.bootstrap()].join(",");
    let start = || Producer::new(ProducerConfig::new(&both).expect("addresses"));
    runtime.block_on(in_time(async {
        expect_ambiguous(async || start().prepare(&"stock".into(), Duration::from_secs(30)).await).await;
        expect_ambiguous(async || {
            let member = Consumer::new(ConsumerConfig::new(&both).expect("addresses"));
            member.subscribe("stock", "counters").await
        })
        .await;
    }));
    pair.east.kill_all();
    runtime.block_on(in_time(async {
        let producer = start();
        let sent = producer.send(ProducerRecord::new("stock", "101".to_owned())).await;
        sent.expect("it is taken").await.expect("it is written");
    }));
    assert_eq!(pair.west.consume_all("stock"), numbers(101..102));
}

async fn member(bootstrap: &str) -> Consumer {
    let consumer = Consumer::new(ConsumerConfig::new(bootstrap).expect("an address"));
    consumer.subscribe(TOPICS, "shop.billing").await.expect("it joins");
    consumer
}

#[test]
fn a_transaction_or_a_group_that_would_span_two_clusters_is_told_which_topics_are_left_behind() {
    let (pair, runtime) = (with_namesakes(), runtime());
    let bootstrap = pair.east.bootstrap();
    let (mut producer, mut consumer) = runtime.block_on(in_time(async {
        let config = ProducerConfig::new(&bootstrap).expect("an address").set("transactional.id", "shop.till");
        let (mut producer, mut consumer) = (Producer::new(config.expect("a name")), member(&bootstrap).await);
        commit(&mut producer, &TOPICS).await.expect("both are here");
        let mut read = BTreeSet::new();
        while read.len() < TOPICS.len() {
            read.insert(consumer.recv().await.expect("both are here").topic);
        }
        (producer, consumer)
    }));
    pair.west.switch_over();
    let names_stock = |error: &Error| matches!(error, Error::SpansClusters { topics, .. } if *topics == ["stock"]);
    runtime.block_on(in_time(async {
        let refused = commit(&mut producer, &["stock"]).await;
        assert!(matches!(&refused, Err(TransactionError::Refused(error)) if names_stock(error)), "{refused:?}");
        commit(&mut producer, &["shop.orders"]).await.expect("it has moved with the transactional id");
        loop {
            if let Err(error) = consumer.recv().await {
                return assert!(names_stock(&error), "{error}");
            }
        }
    }));
}
