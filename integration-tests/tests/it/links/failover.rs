//! Failovers: of a region that is lost, and of one that is only cut off.

use super::{lines, linked, numbers};
use crate::program;
use client::{Admin, ClientConfig, Consumer, ConsumerConfig, Producer, ProducerConfig, ProducerRecord};
use deploy::dev::layout::NodeName;
use integration_tests::kit::{CREATE, PATIENCE, Pair, eventually, runtime};
use protocol::metadata::names::coordinator_index;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

const OUTPUTS: [&str; 2] = ["shop.invoices", "shop.ledger"];

/// Copies `shop.orders` to both outputs in transactions of at most `step` records, until it has committed offsets for `total` records.
async fn pipeline(bootstrap: String, step: usize, total: u64) {
    let client = ClientConfig::new(&bootstrap).expect("addresses of brokers");
    let config = ConsumerConfig::with_client(client.clone()).set("enable.auto.commit", "false");
    let mut consumer = Consumer::new(config.expect("a legal value"));
    consumer.subscribe("shop.orders", "shop.billing").await.expect("the group accepts it");
    let config = ProducerConfig::with_client(client.clone()).set("transactional.id", "shop.billing-1");
    let (mut producer, admin) = (Producer::new(config.expect("a name")), Admin::new(client));
    loop {
        let mut transaction = match producer.transaction_from(&mut consumer).await {
            Ok(transaction) => transaction,
            Err(error) if error.is_retriable() => continue,
            Err(error) => panic!("{error}"),
        };
        let (until, mut copied) = (Instant::now() + Duration::from_millis(300), 0);
        while copied < step
            && let Ok(record) = timeout_at(until, transaction.recv()).await
        {
            let value = record.expect("the topic stays as it is").value.expect("every record has one");
            for output in OUTPUTS {
                transaction.send(ProducerRecord::new(output, value.clone())).await.expect("a small record");
            }
            copied += 1;
        }
        if let Err(error) = transaction.commit().await {
            assert!(error.is_retriable(), "{error}");
        }
        if copied < step {
            let offsets = admin.committed_offsets("shop.billing").await.expect("the coordinator answers");
            if offsets.iter().map(|offset| offset.offset).sum::<u64>() == total {
                return;
            }
        }
    }
}

#[test]
fn each_input_of_a_pipeline_counts_once_although_its_region_is_lost() {
    const INPUTS: u64 = 10_000;
    let pair = linked("");
    let Pair { east, west, .. } = &pair;
    east.produce("shop.orders", 100..INPUTS);
    for output in OUTPUTS {
        east.run(&format!("topic create {output} --partitions 2"));
    }
    pair.await_equal("shop.orders");
    west.await_caught_up(3);

    let doomed = runtime();
    doomed.spawn(pipeline(east.bootstrap(), 2, INPUTS));
    west.await_link("the group is in a cut", |link| link["group_count"] == 1);
    east.kill_all();
    doomed.shutdown_background();

    let plan = west.json("link failover dr --dry-run");
    assert!(plan["atomic"] == true && plan["rpo_seconds"].as_f64().is_some(), "{plan}");
    assert_eq!(west.await_state("mirroring")["turn"], 1, "a dry run changes nothing");
    let report = west.json("link failover dr --yes");
    assert!(report["atomic"] == true && report["turn"] == 2 && report["group_count"] == 1, "{report}");

    let survived = west.committed(OUTPUTS[0]);
    assert_eq!(west.committed(OUTPUTS[1]), survived, "every transaction is whole or absent: {report}");
    assert!(!survived.is_empty() && (survived.len() as u64) < INPUTS, "it was lost halfway: {}", survived.len());
    let runtime = runtime();
    let finishing = runtime.spawn(pipeline(west.bootstrap(), 1_000, INPUTS));
    eventually("the pipeline has finished", || finishing.is_finished().then_some(()).ok_or_else(String::new));
    runtime.block_on(finishing).expect("the pipeline goes on in the other region");
    for output in OUTPUTS {
        west.await_committed(output, &numbers(0..INPUTS));
    }
    west.await_finding("link-not-mirrored");
}

#[test]
fn a_mirror_that_never_had_a_transaction_refuses_one_that_was_open_at_the_failover() {
    let pair = linked("--redirect");
    let config = ProducerConfig::new(&pair.bootstrap()).expect("addresses of brokers");
    let config = config.set("transactional.id", "shop.billing-1").expect("a name");
    // Longer than the test waits, so that only a refusal can end the transaction.
    let config = config.set("delivery.timeout.ms", "600000").expect("a legal value");
    runtime().block_on(async {
        let mut producer = Producer::new(config);
        let open = producer.transaction().await.expect("the owner is healthy");
        pair.east.kill_all();
        pair.west.run("link failover dr --yes");
        open.send(ProducerRecord::new("shop.orders", "777")).await.expect("a small record");
        timeout(PATIENCE, open.commit()).await.expect("it is refused in time").expect_err("its coordinator is lost");
    });
    assert_eq!(pair.west.committed("shop.orders"), numbers(0..100));
}

#[test]
fn an_owner_that_was_cut_off_is_fenced_keeps_its_tail_and_gets_the_link_back() {
    let pair = linked("");
    let Pair { east, west, .. } = &pair;
    pair.cut();
    east.produce_lines("shop.orders", &lines(777_000..777_003), &["--partition", "0"]);
    west.run("link failover dr --yes");
    west.produce_lines("shop.orders", &lines(100..110), &["--partition", "0"]);

    east.kill_all();
    east.start_all();
    east.await_finding("link-waiting-for-peer");
    east.try_write("shop.orders", "888").expect_err("it does not know whether it is still the owner");
    pair.heal();
    east.await_finding("link-fenced");

    let plan =
        east.await_report("link resync dr --dry-run", "three records differ", |plan| plan["rewound_records"] == 3);
    assert_eq!(east.consume_all("shop.orders").len(), 103, "a dry run changes nothing: {plan}");
    assert_eq!(east.json("link resync dr --yes")["rewound_records"], 3);
    pair.await_equal("shop.orders");
    assert_eq!(east.consume_all("shop.orders"), numbers(0..110));

    east.await_finding("records-set-aside");
    let strays = east.data_dir(NodeName::broker(1)).join("strays/acknowledged");
    let tail = east.run(&format!("log dump --records {}", strays.display()));
    assert!(lines(777_000..777_003).lines().all(|line| tail.contains(line)), "{tail}");

    east.await_caught_up(1);
    assert_eq!(east.switch_over()["turn"], 3);
    east.produce("shop.orders", 110..120);
    assert_eq!(pair.await_equal("shop.orders"), 120);
    east.await_sound("owning");
    west.await_sound("mirroring");
}

#[test]
fn with_a_bound_the_owner_stops_before_the_mirror_opens() {
    let pair = linked("--max-lag 4s");
    let Pair { east, west, .. } = &pair;
    east.produce("shop.orders", 100..110);
    pair.cut();
    east.await_finding("link-bound-reached");
    east.try_write("shop.orders", "888").expect_err("the mirror is too far behind");
    pair.heal();
    east.produce("shop.orders", 110..120);
    east.await_sound("owning");
    assert_eq!(pair.await_equal("shop.orders"), 120);
    west.await_caught_up(1);

    pair.cut();
    west.run("link failover dr --yes");
    east.try_write("shop.orders", "888").expect_err("two clusters never take writes at once");
    west.produce("shop.orders", 120..130);
    pair.heal();
    east.await_finding("link-fenced");
    assert_eq!((east.consume_all("shop.orders"), west.consume_all("shop.orders")), (numbers(0..120), numbers(0..130)));
}

#[test]
fn a_failover_opens_without_a_coordinator_whose_group_goes_on_from_the_cut_when_it_is_back() {
    let pair = Pair::start(program(), 3);
    let Pair { east, west, .. } = &pair;
    let consume = |group: &str, count: u64| format!("consume shop.orders --group {group} --from earliest -n {count}");
    east.run("topic create shop.orders --partitions 1");
    east.produce("shop.orders", 0..100);
    east.run(&consume("shop.billing", 30));
    west.run(CREATE);
    west.await_caught_up(1);
    west.await_text("group describe shop.billing", "shop.orders");

    // Without its broker, the group's partition has too few replicas for another one to take over.
    west.run("config set --topic __consumer_offsets min.insync.replicas=3");
    west.await_in_sync(3);
    let coordinator = west.leader_of("__consumer_offsets", coordinator_index("shop.billing", 50) as usize);
    west.kill(coordinator);
    east.run(&consume("shop.billing", 40));
    east.run(&consume("shop.audit", 10));
    west.await_link("a cut has the last commit", |link| link["group_count"] == 2);
    east.kill_all();

    // On a slow machine the topic's partition may follow a moment later.
    let report = west.run_or("link failover dr --yes -o json", &[0, 8]);
    assert!(report.contains("was down in the failover"), "{report}");
    west.produce("shop.orders", 100..110);
    west.await_finding("link-partitions-waiting");

    east.start_all();
    east.await_finding("link-fenced");
    east.run_soon("link resync dr --yes");
    assert_eq!(east.await_caught_up(1)["group_count"], 2, "the cuts do not wait for the coordinator");
    west.start_nodes(&[coordinator]);
    assert_eq!(west.run(&consume("shop.billing", 40)), lines(70..110));
    assert_eq!(west.run(&consume("shop.audit", 100)), lines(10..110));
}

#[test]
fn a_resync_counts_all_lost_records_after_the_new_owner_has_deleted_where_the_logs_part() {
    let pair = Pair::start(program(), 1);
    let Pair { east, west, .. } = &pair;
    east.run("topic create shop.orders --partitions 3");
    for partition in ["0", "1", "2"] {
        east.produce_lines("shop.orders", &lines(0..50), &["--partition", partition]);
    }
    // West never learns the epoch of this partition.
    east.run("topic trim shop.orders --partition 0 --before end --yes");
    west.run(CREATE);
    west.await_caught_up(1);
    pair.cut();
    west.run("link failover dr --yes");
    for partition in ["0", "1"] {
        east.produce_lines("shop.orders", &lines(900..903), &["--partition", partition]);
    }
    for partition in ["0", "1", "2"] {
        west.produce_lines("shop.orders", &lines(50..60), &["--partition", partition]);
        west.run(&format!("topic trim shop.orders --partition {partition} --before 58 --yes"));
    }
    pair.heal();
    east.await_finding("link-fenced");
    let report = east.json("link resync dr --yes");
    assert!(report["rewound_records"] == 6 && report.to_string().contains("of shop.orders/0 it has had"), "{report}");
    assert_eq!(pair.await_equal("shop.orders"), 6);
}
