//! A switchover loses nothing and stores nothing twice, whatever runs or dies meanwhile.

use super::{linked, numbers};
use client::{Consumer, ConsumerConfig, Producer, ProducerConfig, ProducerRecord};
use deploy::dev::layout::NodeName;
use deploy::dev::wan::Conditions;
use integration_tests::kit::{Pair, TestCluster, eventually, runtime};
use integration_tests::wire;
use protocol::redirect::Owner;
use protocol::rpc::pb::groups::v1::{FetchCommittedRequest, TopicPartitions};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use transport::channel::{Traffic, groups_client};

#[test]
fn a_link_copies_switches_over_and_back() {
    let pair = linked("");
    let Pair { east, west, .. } = &pair;
    let first = east.run("consume shop.orders --group shop.billing --from earliest --count 60");
    west.await_link("the group is in a cut", |link| link["group_count"] == 1);
    east.await_sound("owning");
    west.await_sound("mirroring");

    assert!(west.try_write("shop.orders", "0").expect_err("it is a mirror").contains("link"));
    for line in [
        "topic create shop.new",
        "topic delete shop.orders --yes",
        "config set --topic shop.orders retention.ms=-1 --yes",
    ] {
        west.refuses(line, &["link dr"]);
    }
    west.run("topic create stock");

    let report = west.switch_over();
    assert!(report["turn"] == 2 && report["lost_records"] == 0 && report["rewound_records"] == 0, "{report}");
    let rest = west.run("consume shop.orders --group shop.billing --from earliest --count 40");
    let read: BTreeSet<&str> = first.lines().chain(rest.lines()).collect();
    assert_eq!(read.len(), 100, "the group goes on where it was");
    west.produce("shop.orders", 100..150);
    // The old owner sends its writers on.
    east.produce("shop.orders", 150..200);
    west.run("topic create shop.returns");
    west.produce("shop.returns", 0..10);
    assert_eq!((pair.await_equal("shop.orders"), pair.await_equal("shop.returns")), (200, 10));
    east.await_sound("mirroring");
    west.await_sound("owning");

    east.await_caught_up(2);
    assert_eq!(east.switch_over()["turn"], 3);
    east.produce("shop.orders", 200..250);
    assert_eq!(pair.await_equal("shop.orders"), 250);
    assert_eq!(west.consume_all("shop.orders"), numbers(0..250));
    east.await_sound("owning");
    west.await_sound("mirroring");
}

#[test]
fn a_former_owner_shows_its_offsets_to_tools_and_sends_consumers_to_the_owner() {
    let (pair, runtime) = (linked(""), runtime());
    pair.east.run("consume shop.orders --group shop.billing --from earliest --count 60");
    let fetch = |cluster: &TestCluster, partitions: Vec<TopicPartitions>| {
        let request = FetchCommittedRequest { group: "shop.billing".to_owned(), partitions };
        let channel = || wire::channel(&cluster.bootstrap(), Traffic::Control);
        runtime.block_on(async { wire::ask(groups_client(channel()).fetch_committed(request)).await })
    };
    pair.west.switch_over();
    pair.east.await_sound("mirroring");
    let offsets = fetch(&pair.east, Vec::new()).expect("a tool is served").offsets;
    let named = TopicPartitions { topic_id: offsets[0].topic_id.clone(), partitions: vec![0, 1], ..Default::default() };
    assert_eq!(fetch(&pair.west, vec![named.clone()]).expect("it is the owner").offsets, offsets);
    let refusal = fetch(&pair.east, vec![named]).expect_err("its offsets may be outdated");
    assert_eq!(Owner::named_by(&refusal).map(|owner| owner.cluster), Some(pair.west.id()), "{refusal}");
}

#[test]
fn running_clients_follow_a_switchover_and_the_way_back() {
    let pair = linked("--redirect");
    let (runtime, bootstrap) = (runtime(), pair.bootstrap());
    let (written, stop) = (Arc::new(AtomicU64::new(100)), Arc::new(AtomicBool::new(false)));
    let read = Arc::new(Mutex::new(BTreeSet::new()));
    let config = ProducerConfig::new(&bootstrap).expect("addresses of brokers");
    let writing = runtime.spawn(write_until(config, Arc::clone(&written), Arc::clone(&stop)));
    let config = ConsumerConfig::new(&bootstrap).expect("addresses of brokers");
    let reading = runtime.spawn(read_into(config, Arc::clone(&read)));
    let await_progress = || {
        let wanted = written.load(Ordering::Relaxed) + 50;
        eventually("the clients go on", || {
            assert!(!writing.is_finished() && !reading.is_finished(), "a client has failed");
            let count = read.lock().expect("no reader panics").len() as u64;
            if count >= wanted { Ok(()) } else { Err(format!("{count} of {wanted} records read, {written:?} written")) }
        });
    };
    for mirror in [&pair.west, &pair.east] {
        await_progress();
        mirror.switch_over();
    }
    await_progress();
    stop.store(true, Ordering::Relaxed);
    runtime.block_on(writing).expect("every record was acknowledged");

    let all = numbers(0..written.load(Ordering::Relaxed));
    assert_eq!(pair.east.consume_all("shop.orders"), all, "each record once");
    eventually("the consumer has read everything", || {
        let read = read.lock().expect("no reader panics");
        if read.iter().eq(&all) { Ok(()) } else { Err(format!("{} of {}", read.len(), all.len())) }
    });
    pair.west.await_sound("mirroring");
}

/// Writes the numbers from `written` on, a few at a time.
async fn write_until(config: ProducerConfig, written: Arc<AtomicU64>, stop: Arc<AtomicBool>) {
    let producer = Producer::new(config.set("linger.ms", "20").expect("a legal value"));
    while !stop.load(Ordering::Relaxed) {
        let (first, mut deliveries) = (written.load(Ordering::Relaxed), Vec::new());
        for number in first..first + 5 {
            let record = ProducerRecord::new("shop.orders", number.to_string());
            deliveries.push(producer.send(record).await.expect("a small record"));
        }
        for delivery in deliveries {
            delivery.await.expect("a switchover fails no write");
        }
        written.store(first + 5, Ordering::Relaxed);
    }
}

async fn read_into(config: ConsumerConfig, read: Arc<Mutex<BTreeSet<u64>>>) {
    let mut consumer = Consumer::new(config);
    consumer.subscribe("shop.orders", "shop.billing").await.expect("the group accepts it");
    loop {
        let value = consumer.recv().await.expect("a switchover fails no read").value.expect("every record has one");
        let number = String::from_utf8_lossy(&value).parse().expect("only numbers were written");
        read.lock().expect("no reader panics").insert(number);
    }
}

/// The state and the turn of the link. None: no coordinator answers.
fn end_of(region: &TestCluster) -> Option<(String, u64)> {
    let link: serde_json::Value = serde_json::from_str(&region.try_run("link describe dr -o json").ok()?).ok()?;
    Some((link["state"].as_str()?.to_owned(), link["turn"].as_u64()?))
}

#[test]
fn a_switchover_ends_with_one_owner_although_either_coordinator_dies() {
    let pair = linked("");
    // Each step of the switch then lasts long enough to be seen.
    pair.set_wan(Conditions { rtt_ms: 300, ..Conditions::default() });
    let ([mut owner, mut mirror], mut total) = (pair.both(), 100);
    for kills_owner in [true, false] {
        mirror.run_soon("link switchover dr --dry-run");
        let mut command = mirror.command("link switchover dr --yes").spawn().expect("the program runs");
        owner.await_link("the switch has reached the owner", |link| link["state"] != "owning");
        let victim = if kills_owner { owner } else { mirror };
        victim.kill(NodeName::broker(1));
        command.kill().and_then(|()| command.wait()).expect("the test's own process");
        victim.start_nodes(&[NodeName::broker(1)]);

        let has_switched = eventually("the switch has ended", || {
            // The mirror is asked first: once it has opened, the owner must have closed for good.
            let (new, old) = end_of(mirror).zip(end_of(owner)).ok_or("a coordinator does not answer")?;
            assert!(new.0 != "owning" || old.0 == "mirroring", "two owners: {new:?} and {old:?}");
            match (new.0.as_str(), old.0.as_str()) {
                ("owning", "mirroring") | ("mirroring", "owning") if new.1 == old.1 => Ok(new.0 == "owning"),
                _ => Err(format!("{new:?} and {old:?}")),
            }
        });
        if has_switched {
            (owner, mirror) = (mirror, owner);
        }
        owner.produce("shop.orders", total..total + 10);
        total += 10;
        pair.await_equal("shop.orders");
        assert_eq!(mirror.consume_all("shop.orders"), numbers(0..total));
    }
    owner.await_sound("owning");
    mirror.await_sound("mirroring");
}
