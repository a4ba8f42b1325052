//! Transactions of Seawall's client, and how operators deal with them.

use crate::program;
use client::{
    Admin, ClientConfig, Consumer, ConsumerConfig, Producer, ProducerConfig, ProducerRecord, Transaction,
    TransactionError,
};
use deploy::dev::layout::NodeName;
use integration_tests::kit::{Options, TestCluster, eventually, runtime, stderr};
use protocol::error::ErrorCode;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

fn producer(cluster: &TestCluster, id: &str) -> Producer {
    let config = ProducerConfig::new(&cluster.bootstrap()).expect("addresses of brokers");
    Producer::new(config.set("transactional.id", id).expect("a name"))
}

/// Copies some records in a transaction, as far as they come soon. Returns how many.
async fn copy(transaction: &mut Transaction<'_>, topic: &str, most: usize) -> usize {
    let until = Instant::now() + Duration::from_millis(500);
    let mut copied = 0;
    while copied < most
        && let Ok(record) = timeout_at(until, transaction.recv()).await
    {
        let record = record.expect("the topic stays as it is");
        let value = record.value.expect("every record has one");
        transaction.send(ProducerRecord::new(topic, value)).await.expect("a small record");
        copied += 1;
    }
    copied
}

#[test]
fn each_record_is_copied_once_although_brokers_die_and_transactions_are_given_up() {
    const RECORDS: u64 = 3_000;
    let cluster = TestCluster::start(program(), &Options::default());
    for topic in ["orders", "invoices"] {
        cluster.run(&["topic", "create", topic, "--partitions", "4", "--replicas", "3"]);
    }
    cluster.produce("orders", 0..RECORDS);
    let client = ClientConfig::new(&cluster.bootstrap()).expect("addresses of brokers");
    runtime().block_on(async {
        let config = ConsumerConfig::with_client(client.clone());
        let mut consumer = Consumer::new(config.set("enable.auto.commit", "false").expect("a legal value"));
        consumer.subscribe("orders", "billing").await.expect("the group accepts it");
        let (mut producer, admin) = (producer(&cluster, "billing-1"), Admin::new(client));
        let (mut given_up, mut aborted) = (0, 0);
        for turn in 0.. {
            // Each broker dies once: leaders of both topics, and the coordinators of the group and of the transactions.
            match turn {
                4 | 12 | 20 => cluster.kill(NodeName::broker(turn / 8 + 1)),
                8 | 16 | 24 => cluster.start_nodes(&[NodeName::broker(turn / 8)]),
                _ => {}
            }
            let mut transaction = match producer.transaction_from(&mut consumer).await {
                Ok(transaction) => transaction,
                Err(error) if error.is_retriable() => continue,
                Err(error) => panic!("{error}"),
            };
            let copied = copy(&mut transaction, "invoices", 100).await;
            if turn % 5 == 3 {
                given_up += copied;
                continue;
            }
            match transaction.commit().await {
                Ok(()) => {}
                Err(error) if error.is_retriable() => aborted += 1,
                Err(error) => panic!("{error}"),
            }
            if copied == 0 && turn > 24 {
                let offsets = admin.committed_offsets("billing").await.expect("the coordinator answers");
                if offsets.iter().map(|offset| offset.offset).sum::<u64>() == RECORDS {
                    break;
                }
            }
        }
        assert!(given_up > 0, "nothing had to be read again");
        eprintln!("{given_up} records were read again after transactions that were dropped, {aborted} were aborted");
    });
    cluster.await_committed("invoices", &Vec::from_iter(0..RECORDS));
}

#[test]
fn a_newer_producer_with_the_same_id_fences_the_older_one() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create events --partitions 1 --replicas 3");
    runtime().block_on(async {
        let (mut older, mut newer) = (producer(&cluster, "t"), producer(&cluster, "t"));
        let transaction = older.transaction().await.expect("it is the first one");
        transaction.send(ProducerRecord::new("events", "1")).await.expect("a small record");
        let successor = newer.transaction().await.expect("the newest one always may");
        successor.send(ProducerRecord::new("events", "2")).await.expect("a small record");
        let refused = transaction.commit().await;
        assert!(matches!(refused, Err(TransactionError::Fenced(_))), "{refused:?}");
        successor.commit().await.expect("nobody has taken its place");
        let refused = older.transaction().await.map(drop);
        assert!(matches!(refused, Err(TransactionError::Fenced(_))), "{refused:?}");
    });
    cluster.await_committed("events", &[2]);
}

#[test]
fn health_names_the_transactional_id_of_a_refused_commit_until_that_is_dismissed() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create events --partitions 1 --replicas 3");
    runtime().block_on(async {
        let (mut older, mut newer) = (producer(&cluster, "sink-7"), producer(&cluster, "sink-7"));
        let transaction = older.transaction().await.expect("it is the first one");
        transaction.send(ProducerRecord::new("events", "1")).await.expect("a small record");
        cluster.await_text("consume events --from earliest --until-end", "1");
        let _successor = newer.transaction().await.expect("the newest one always may");
        transaction.commit().await.expect_err("it is fenced");
    });
    cluster.await_output("cluster health", "only a note", |health| {
        health.starts_with("healthy") && health.contains("sink-7") && health.contains("events/0")
    });
    cluster.await_text("dc dismiss --yes", "dismissed the transactions in doubt (1)");
    cluster.await_output("cluster health", "no note", |health| {
        health.starts_with("healthy") && !health.contains("sink-7")
    });
}

#[test]
fn the_first_transaction_of_a_cluster_waits_for_brokers_that_are_down() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create events --partitions 1 --replicas 3");
    let down = [NodeName::broker(2), NodeName::broker(3)];
    down.iter().for_each(|name| cluster.kill(*name));
    eventually("no topic can be created", || {
        let created = cluster.cli("topic create probe --replicas 3 --dry-run");
        let said = stderr(&created);
        if said.contains("could be in sync now") { Ok(()) } else { Err(said) }
    });
    let runtime = runtime();
    let mut producer = runtime.block_on(async { producer(&cluster, "first") });
    let written = runtime.spawn(async move {
        let transaction = producer.transaction().await?;
        transaction.send(ProducerRecord::new("events", "1")).await.expect("a small record");
        transaction.commit().await
    });
    eventually("the topic of transactions is refused", || {
        let log = cluster.log_text(NodeName::broker(1));
        if log.contains("an internal topic cannot be created") { Ok(()) } else { Err(log) }
    });
    cluster.start_nodes(&down);
    runtime.block_on(written).expect("it does not panic").expect("it has waited");
    cluster.await_committed("events", &[1]);
}

#[test]
fn a_hanging_transaction_is_found_and_aborted() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create events --partitions 1 --replicas 3");
    assert_eq!(cluster.json("txn list")["transactions"], serde_json::json!([]));
    cluster.produce("events", 0..1);
    runtime().block_on(async {
        let mut producer = producer(&cluster, "slow");
        let hanging = producer.transaction().await.expect("it is the first one");
        hanging.send(ProducerRecord::new("events", "1")).await.expect("a small record");
        eventually("the record is written", || match cluster.consume_all("events") {
            found if found == [0, 1] => Ok(()),
            found => Err(format!("{found:?}")),
        });
        cluster.produce("events", 2..3);
        assert_eq!(cluster.committed("events"), [0], "what follows an open transaction waits for it");

        let found = cluster.json("txn list --open-for 1ms --topic events");
        let found = &found["transactions"][0];
        assert_eq!((&found["transactional_id"], &found["state"]), (&"slow".into(), &"Ongoing".into()), "{found}");
        assert_eq!(cluster.json("txn list --open-for 1h")["transactions"], serde_json::json!([]));
        let described = cluster.json("txn describe slow");
        let topics = serde_json::json!([{ "topic": "events", "partitions": [0] }]);
        assert_eq!(described["transactions"][0]["topics"], topics);

        cluster.run("txn abort slow --yes");
        cluster.await_committed("events", &[0, 2]);
        cluster.run_or("txn abort nobody --yes", &[4]);
        let refused = hanging.commit().await;
        assert!(matches!(refused, Err(TransactionError::Aborted(_))), "{refused:?}");
        let next = producer.transaction().await.expect("its id is still its own");
        next.send(ProducerRecord::new("events", "3")).await.expect("a small record");
        eventually("the next one is open", || match cluster.consume_all("events") {
            found if found.contains(&3) => Ok(()),
            found => Err(format!("{found:?}")),
        });
        let admin = Admin::new(ClientConfig::new(&cluster.bootstrap()).expect("addresses of brokers"));
        let late = admin.abort_transaction_started_at("slow", found["started_ms"].as_i64().expect("it was open")).await;
        assert_eq!(late.map_err(|error| error.code()), Err(Some(ErrorCode::NotInTransaction)));
        next.commit().await.expect("a late abort of its predecessor leaves it open");
    });
    cluster.await_committed("events", &[0, 2, 3]);
}

#[test]
fn each_record_is_copied_once_although_the_input_is_deleted_and_restored() {
    const RECORDS: u64 = 10;
    let cluster = TestCluster::start(program(), &Options::default());
    for topic in ["orders", "invoices"] {
        cluster.run(&["topic", "create", topic, "--partitions", "1", "--replicas", "3"]);
    }
    cluster.produce("orders", 0..RECORDS);
    let config = ConsumerConfig::new(&cluster.bootstrap()).expect("addresses of brokers");
    let config = config.set("enable.auto.commit", "false").expect("a legal value");
    runtime().block_on(async {
        let mut producer = producer(&cluster, "billing-1");
        // The second member has only the committed offsets to go on. It is done when it has copied a record that is written after the restore.
        for last in [RECORDS - 1, RECORDS] {
            let mut consumer = Consumer::new(config.clone());
            consumer.subscribe("orders", "billing").await.expect("the group accepts it");
            let mut transaction = producer.transaction_from(&mut consumer).await.expect("the cluster is healthy");
            let mut offset = None;
            while offset != Some(last) {
                let record = transaction.recv().await.expect("the topic exists");
                offset = Some(record.offset);
                let value = record.value.expect("every record has one");
                transaction.send(ProducerRecord::new("invoices", value)).await.expect("a small record");
            }
            if last == RECORDS {
                transaction.commit().await.expect("the cluster is healthy");
                break;
            }
            cluster.run("topic delete orders --yes");
            // It may commit if the coordinator has not heard of the deletion yet, and so stores its offsets.
            if let Err(error) = transaction.commit().await {
                assert!(matches!(error, TransactionError::Aborted(_)), "{error}");
            }
            consumer.close().await.expect("it has nothing to commit");
            cluster.run("topic restore orders");
            cluster.produce("orders", RECORDS..RECORDS + 1);
        }
    });
    cluster.await_committed("invoices", &Vec::from_iter(0..=RECORDS));
}

#[test]
fn a_transaction_that_ends_while_its_topic_is_deleted_has_its_outcome_after_the_restore() {
    let cluster = TestCluster::start(program(), &Options::default());
    let create = |topic| cluster.run(&["topic", "create", topic, "--partitions", "1", "--replicas", "3"]);
    runtime().block_on(async {
        let mut producer = producer(&cluster, "till");
        for (topic, commits) in [("refunds", false), ("orders", true)] {
            create(topic);
            let transaction = producer.transaction().await.expect("the cluster is healthy");
            transaction.send(ProducerRecord::new(topic, "1")).await.expect("a small record");
            eventually("the record is written", || match cluster.consume_all(topic) {
                found if found == [1] => Ok(()),
                found => Err(format!("{found:?}")),
            });
            cluster.run(&["topic", "delete", topic, "--yes"]);
            if commits {
                create(topic);
                transaction.commit().await.expect("its record was written");
            } else {
                transaction.abort().await.expect("the cluster is healthy");
            }
        }
        // The next coordinator has only the log to go on.
        let brokers = [1, 2, 3].map(NodeName::broker);
        brokers.iter().for_each(|name| cluster.kill(*name));
        cluster.start_nodes(&brokers);
        cluster.run("topic restore refunds");
        cluster.run("topic restore orders --as old-orders");
        let transaction = producer.transaction().await.expect("the cluster is healthy");
        transaction.send(ProducerRecord::new("refunds", "2")).await.expect("a small record");
        transaction.commit().await.expect("the topic is back");
    });
    cluster.await_committed("refunds", &[2]);
    cluster.await_committed("old-orders", &[1]);
    cluster.await_committed("orders", &[]);
}

/// A broker without controllers cannot tell whether the others have begun to use groups and transactions.
#[test]
fn a_broker_that_may_be_out_of_date_does_not_deny_that_a_group_or_a_transaction_exists() {
    let cluster = TestCluster::start(program(), &Options { controllers: 1, brokers: 1, dcs: 1, ..Options::default() });
    runtime().block_on(async {
        let admin = Admin::new(ClientConfig::new(&cluster.bootstrap()).expect("addresses of brokers"));
        assert_eq!(admin.committed_offsets("billing").await.expect("the controller answers"), []);
        let unknown = admin.describe_transaction("billing-1").await.expect_err("nobody has used it");
        assert_eq!(unknown.code(), Some(ErrorCode::UnknownTransactionalId));

        cluster.kill(NodeName::controller(1));
        let admin = admin.with_timeout(Duration::from_secs(3));
        let (offsets, group, transaction) = tokio::join!(
            admin.committed_offsets("billing"),
            admin.describe_group("billing"),
            admin.describe_transaction("billing-1")
        );
        for answer in [offsets.map(drop), group.map(drop), transaction.map(drop)] {
            assert!(answer.as_ref().is_err_and(client::Error::is_retriable), "{answer:?}");
        }
    });
}

#[test]
fn transactions_keep_their_outcomes_when_an_unclean_election_loses_their_markers() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create events --partitions 1 --replicas 2 --config min.insync.replicas=1");
    let leader = cluster.leader_of("events", 0);
    let described = cluster.json("topic describe events");
    let replicas: Vec<u32> =
        serde_json::from_value(described["topics"][0]["partitions"][0]["replicas"].clone()).expect("ids of brokers");
    let follower = replicas.into_iter().map(NodeName::broker).find(|name| *name != leader).expect("there are two");
    runtime().block_on(async {
        let (mut first, mut second) = (producer(&cluster, "first"), producer(&cluster, "second"));
        let aborted = first.transaction().await.expect("it is the first one");
        let committed = second.transaction().await.expect("it is the first one");
        aborted.send(ProducerRecord::new("events", "0")).await.expect("a small record");
        committed.send(ProducerRecord::new("events", "1")).await.expect("a small record");
        eventually("both records are written", || match cluster.consume_all("events") {
            found if found.len() == 2 => Ok(()),
            found => Err(format!("{found:?}")),
        });
        cluster.await_in_sync(3);
        cluster.stop(follower);
        cluster.run_soon("txn abort first --yes");
        committed.commit().await.expect("two brokers are left");
        // Once the transaction is dropped, its producer may begin anew, which changes the state.
        cluster.await_text("txn describe first", "CompleteAbort");
    });
    cluster.await_text("txn describe second", "CompleteCommit");
    cluster.kill(leader);
    cluster.start_nodes(&[follower]);
    eventually("the follower leads", || {
        cluster.try_run("partition elect events/0 --unclean --now --yes").ok();
        cluster.try_write("events", "2")
    });
    eventually("both transactions have ended", || match cluster.committed("events") {
        found if found.starts_with(&[1, 2]) => Ok(()),
        found => Err(format!("{found:?}")),
    });
}
