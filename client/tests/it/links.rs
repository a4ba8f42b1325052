//! Producers and consumers follow a cluster link to its owner. The two fake clusters copy nothing; tests put records where they need them.

use crate::fake::groups::Member;
use crate::fake::{Fake, Watched};
use client::admin::wire::ResourceKind;
use client::{
    Admin, ClientConfig, Compression, Consumer, ConsumerConfig, Error, NewTopic, Producer, ProducerConfig,
    ProducerRecord, Start, Topics, TransactionError,
};
use protocol::batch::BatchBuilder;
use protocol::error::ErrorCode;
use protocol::metadata::record::Endpoint;
use protocol::redirect::Owner;
use protocol::rpc::pb::data::v1::RoutingLink;
use std::time::Duration;

/// The owner of topic `t` in turn 1, and its mirror.
async fn linked() -> (Watched, Watched) {
    let (east, west) = (Fake::start(1).await, Fake::start(1).await);
    east.topic("t", 1);
    west.topic("t", 1);
    let id = east.world.lock().topics["t"].id;
    west.world.lock().topics.get_mut("t").unwrap().id = id;
    set_role(&east, 1, false);
    set_role(&west, 1, true);
    (east, west)
}

fn set_role(cluster: &Fake, turn: u64, is_mirror: bool) {
    let mut world = cluster.world.lock();
    (world.link_turn, world.is_mirror) = (turn, is_mirror);
    world.batch_no += 1;
}

/// Makes a cluster's routing name its link with `peer`.
fn name_link(cluster: &Fake, turn: u64, is_mirror: bool, peer: &Fake) {
    let peer_cluster = peer.world.lock().cluster_id.to_string();
    let link = RoutingLink { id: "dr".into(), turn, is_mirror, peer_cluster, ..RoutingLink::default() };
    cluster.world.lock().link = Some(link);
}

fn redirect(mirror: &Fake, owner: &Fake) {
    let owner = owner.world.lock();
    let broker = Endpoint { host: owner.addresses[&1].ip().to_string(), port: owner.addresses[&1].port() };
    mirror.world.lock().owner = Some(Owner { cluster: owner.cluster_id, broker });
}

fn batch(value: &str) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::Lz4);
    builder.push(1_000, None, Some(value.as_bytes()), &[]).unwrap();
    builder.build().unwrap()
}

fn producer(bootstrap: &str) -> Producer {
    Producer::new(ProducerConfig::new(bootstrap).unwrap().set("linger.ms", "1").unwrap())
}

async fn write(producer: &Producer, value: &str) {
    producer.send(ProducerRecord::new("t", value.to_owned())).await.unwrap().await.unwrap();
}

async fn read(consumer: &mut Consumer) -> (u64, String) {
    let record = tokio::time::timeout(Duration::from_secs(10), consumer.recv()).await.expect("in time").unwrap();
    (record.offset, String::from_utf8(record.value.unwrap().to_vec()).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_producer_follows_a_switchover_to_a_cluster_that_it_has_never_heard_of() {
    let (east, west) = linked().await;
    let producer = producer(&east.bootstrap());
    write(&producer, "before").await;
    west.append("t", 0, &east.with("t", 0, |p| p.batches[0].clone()));
    redirect(&east, &west);
    set_role(&west, 2, false);
    set_role(&east, 2, true);
    write(&producer, "after").await;
    assert_eq!(east.with("t", 0, |p| p.values()), ["before"]);
    assert_eq!(west.with("t", 0, |p| p.values()), ["before", "after"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_that_names_no_owner_refuses_for_good() {
    let (_east, west) = linked().await;
    let producer = producer(&west.bootstrap());
    let failure = producer.send(ProducerRecord::new("t", "no".to_owned())).await.unwrap().await.unwrap_err();
    assert_eq!(failure.error.code(), Some(ErrorCode::ReadOnlyMirror));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_producer_takes_no_id_from_another_cluster_among_its_addresses() {
    let (east, other) = (Fake::start(1).await, Fake::start(1).await);
    east.topic("t", 1);
    write(&producer(&east.bootstrap()), "first").await;
    // So that the producer begins in east.
    other.kill(1).await;
    let second = producer(&[east.bootstrap(), other.bootstrap()].join(","));
    second.prepare(&"t".into(), Duration::from_secs(10)).await.unwrap();
    other.restart(1).await;
    east.world.lock().failing_inits = 1;
    write(&second, "second").await;
    assert_eq!(east.with("t", 0, |p| p.values()), ["first", "second"]);
    assert_eq!(other.world.lock().producer_ids, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_member_is_sent_to_the_owner() {
    let (east, west) = linked().await;
    redirect(&west, &east);
    east.append("t", 0, &batch("only at the owner"));
    let config = ConsumerConfig::new(&west.bootstrap()).unwrap().set("auto.offset.reset", "earliest").unwrap();
    let mut consumer = Consumer::new(config);
    consumer.subscribe("t", "g").await.unwrap();
    assert_eq!(read(&mut consumer).await, (0, "only at the owner".to_owned()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_member_that_hears_the_mirror_first_finds_the_owner_among_its_addresses() {
    let (east, west) = linked().await;
    east.append("t", 0, &batch("only at the owner"));
    east.kill(1).await;
    let mut consumer = Consumer::new(ConsumerConfig::new(&[east.bootstrap(), west.bootstrap()].join(",")).unwrap());
    let error = consumer.subscribe("t", "g").await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::ReadOnlyMirror));
    east.restart(1).await;
    // The connection that has failed may not be tried again at once.
    let join = async { while consumer.subscribe("t", "g").await.is_err() {} };
    tokio::time::timeout(Duration::from_secs(10), join).await.expect("it joins at the owner");
    assert_eq!(read(&mut consumer).await, (0, "only at the owner".to_owned()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_whose_region_is_lost_goes_on_after_the_failover() {
    let (east, west) = linked().await;
    for cluster in [&east, &west] {
        cluster.append("t", 0, &batch("before"));
    }
    // So that the consumer begins at the owner.
    west.kill(1).await;
    let mut consumer = Consumer::new(ConsumerConfig::new(&[east.bootstrap(), west.bootstrap()].join(",")).unwrap());
    consumer.assign("t", None, Start::Earliest).await.unwrap();
    assert_eq!(read(&mut consumer).await, (0, "before".to_owned()));
    west.restart(1).await;
    east.kill(1).await;
    set_role(&west, 2, false);
    west.append("t", 0, &batch("after"));
    assert_eq!(read(&mut consumer).await, (1, "after".to_owned()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_member_does_not_go_back_to_a_former_owner_while_the_new_one_is_silent() {
    let (east, west) = linked().await;
    name_link(&east, 1, false, &west);
    east.kill(1).await;
    set_role(&west, 2, false);
    name_link(&west, 2, false, &east);
    west.append("t", 0, &batch("after"));
    let config = ConsumerConfig::new(&[east.bootstrap(), west.bootstrap()].join(",")).unwrap();
    let config = config.set("enable.auto.commit", "false").unwrap().set("request.timeout.ms", "3000").unwrap();
    let mut consumer = Consumer::new(config);
    consumer.subscribe("t", "g").await.unwrap();
    assert_eq!(read(&mut consumer).await, (0, "after".to_owned()));

    // East has not heard of the failover.
    east.restart(1).await;
    west.kill(1).await;
    let error = consumer.commit().await.unwrap_err();
    assert!(error.is_retriable(), "{error}");
    assert!(east.world.lock().coordinator.groups.is_empty());

    west.restart(1).await;
    let commit = async { while consumer.commit().await.is_err() {} };
    tokio::time::timeout(Duration::from_secs(10), commit).await.expect("it commits at the owner");
    let offsets: Vec<u64> = west.world.lock().coordinator.groups["g"].offsets.values().copied().collect();
    assert_eq!(offsets, [1]);
}

/// Like [`linked`], with the group `g` in the link and a record in `t`. Each cluster has a topic `local` in no link.
async fn with_namesakes() -> (Watched, Watched) {
    let (east, west) = linked().await;
    for (cluster, is_mirror, peer) in [(&east, false, &west), (&west, true, &east)] {
        name_link(cluster, 1, is_mirror, peer);
        cluster.topic("local", 1);
        cluster.world.lock().local_topic = Some("local");
        cluster.world.lock().linked_group = Some("g");
        cluster.append("t", 0, &batch("before"));
    }
    (east, west)
}

/// Gives both topics `local` one id, as if that had been excluded from the link.
fn exclude_local(east: &Fake, west: &Fake) {
    let id = east.world.lock().topics["local"].id;
    west.world.lock().topics.get_mut("local").unwrap().id = id;
}

fn switch_over(from: &Fake, to: &Fake) {
    redirect(from, to);
    for (cluster, is_mirror, peer) in [(to, false, from), (from, true, to)] {
        name_link(cluster, 2, is_mirror, peer);
        set_role(cluster, 2, is_mirror);
    }
}

/// Reads `t` until the member says that it goes on without `local`.
async fn expect_local_left_behind(consumer: &mut Consumer) {
    let report = async {
        loop {
            match consumer.recv().await {
                Ok(record) => assert_eq!(&*record.topic, "t"),
                Err(error) => return error,
            }
        }
    };
    let error = tokio::time::timeout(Duration::from_secs(10), report).await.expect("in time");
    assert!(matches!(&error, Error::SpansClusters { topics, .. } if *topics == ["local"]), "{error}");
}

/// East, west and a member of `group` that reads `t` and east's `local`. East is lost, and west has taken over the link.
async fn member_after_failover(group: &str) -> (Watched, Watched, Consumer) {
    let (east, west) = with_namesakes().await;
    // So that the member begins at the owner.
    west.kill(1).await;
    let config = ConsumerConfig::new(&[east.bootstrap(), west.bootstrap()].join(",")).unwrap();
    let config = config.set("enable.auto.commit", "false").unwrap().set("request.timeout.ms", "3000").unwrap();
    let mut consumer = Consumer::new(config);
    consumer.subscribe(["t", "local"], group).await.unwrap();
    assert_eq!(read(&mut consumer).await, (0, "before".to_owned()));
    set_role(&west, 2, false);
    name_link(&west, 2, false, &east);
    west.append("t", 0, &batch("after"));
    west.append("local", 0, &batch("of the namesake"));
    west.restart(1).await;
    east.kill(1).await;
    (east, west, consumer)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_a_group_in_no_link_goes_on_committing_at_a_former_owner() {
    let (east, west, mut consumer) = member_after_failover("unlinked").await;
    assert_eq!(read(&mut consumer).await, (1, "after".to_owned()));
    east.restart(1).await;
    let commit = async { while consumer.commit().await.is_err() {} };
    tokio::time::timeout(Duration::from_secs(10), commit).await.expect("it commits where its group is");
    assert!(east.world.lock().coordinator.groups["unlinked"].offsets.values().any(|offset| *offset == 2));
    assert!(west.world.lock().coordinator.groups.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_a_linked_group_goes_on_at_the_new_owner_without_its_local_topic() {
    let (east, west, mut consumer) = member_after_failover("g").await;
    expect_local_left_behind(&mut consumer).await;

    // East has not heard of the failover, and west's group has no offset.
    east.restart(1).await;
    assert_eq!(read(&mut consumer).await, (0, "before".to_owned()));
    assert_eq!(read(&mut consumer).await, (1, "after".to_owned()));
    consumer.commit().await.unwrap();
    assert!(east.world.lock().coordinator.groups["g"].offsets.is_empty());
    let world = west.world.lock();
    let (group, linked) = (&world.coordinator.groups["g"], (world.topics["t"].id, 0));
    assert_eq!(Vec::from_iter(&group.offsets), [(&linked, &2)]);
    assert_eq!(Vec::from_iter(group.members.values().flat_map(|member| &member.held)), [&linked]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_never_had_a_local_topic_does_not_read_its_namesake() {
    let named = Topics::from(["t", "local", "missing"]);
    for (topics, is_excluded) in [(named.clone(), false), (named, true), (Topics::Matching("t|local".into()), false)] {
        let (east, west) = with_namesakes().await;
        if is_excluded {
            exclude_local(&east, &west);
        }
        west.append("local", 0, &batch("of the namesake"));
        // Its name comes after any id, so it has the second turn, which is that of `local`.
        let other = ("other".to_owned(), Member::default());
        east.world.lock().coordinator.groups.entry("g".to_owned()).or_default().members.extend([other]);
        let mut consumer = Consumer::new(ConsumerConfig::new(&east.bootstrap()).unwrap());
        consumer.subscribe(topics, "g").await.unwrap();
        assert_eq!(read(&mut consumer).await, (0, "before".to_owned()));
        switch_over(&east, &west);
        expect_local_left_behind(&mut consumer).await;
    }
}

/// East, west and a member that has read a record each of `t` and east's `local`, which was once linked. West has then taken over the
/// group with its members. No heartbeat tells the member of that.
async fn imported_member(commits_automatically: &str) -> (Watched, Watched, Consumer) {
    let (east, west) = with_namesakes().await;
    exclude_local(&east, &west);
    east.append("local", 0, &batch("before"));
    east.world.lock().coordinator.heartbeat_ms = 600_000;
    let config = ConsumerConfig::new(&east.bootstrap()).unwrap();
    let mut consumer = Consumer::new(config.set("enable.auto.commit", commits_automatically).unwrap());
    consumer.subscribe(["t", "local"], "g").await.unwrap();
    for _ in 0..2 {
        assert_eq!(read(&mut consumer).await, (0, "before".to_owned()));
    }
    let members = east.world.lock().coordinator.groups["g"].members.clone();
    west.world.lock().coordinator.groups.entry("g".to_owned()).or_default().members = members;
    switch_over(&east, &west);
    (east, west, consumer)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_at_the_new_owner_leaves_out_a_local_topic_and_says_so() {
    let (_east, west, mut consumer) = imported_member("false").await;
    assert_eq!(consumer.commit().await.unwrap_err().code(), Some(ErrorCode::UnknownMember));
    west.append("t", 0, &batch("after"));
    assert_eq!(read(&mut consumer).await, (1, "after".to_owned()));
    consumer.commit().await.unwrap();
    let world = west.world.lock();
    assert_eq!(Vec::from_iter(&world.coordinator.groups["g"].offsets), [(&(world.topics["t"].id, 0), &2)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_automatic_commit_at_the_new_owner_leaves_out_a_local_topic() {
    let (east, west, consumer) = imported_member("true").await;
    let outcome = consumer.close().await;
    let local = (east.world.lock().topics["local"].id, 0);
    assert!(!west.world.lock().coordinator.groups["g"].offsets.contains_key(&local));
    // On a slow machine, the timer has committed it before the switchover.
    let is_stored = east.world.lock().coordinator.groups["g"].offsets.get(&local) == Some(&1);
    assert!(outcome.is_err() || is_stored);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_with_input_from_a_local_topic_is_aborted_at_the_new_owner() {
    let (_east, west, mut consumer) = imported_member("false").await;
    let config = ProducerConfig::new(&west.bootstrap()).unwrap().set("transactional.id", "id").unwrap();
    let mut producer = Producer::new(config);
    let error = producer.transaction_from(&mut consumer).await.unwrap().commit().await.unwrap_err();
    assert!(matches!(error, TransactionError::Aborted(Error::InputLost)), "{error}");
    assert!(west.world.lock().coordinator.groups["g"].offsets.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_coordinator_behind_an_alias_is_not_asked_for_its_routing_before_each_commit() {
    const COMMITS: u64 = 20;
    let (east, west) = linked().await;
    name_link(&east, 1, false, &west);
    let alias = east.bootstrap().replace("127.0.0.1", "localhost");
    let mut consumer = Consumer::new(ConsumerConfig::new(&alias).unwrap());
    // With a name, it would know the advertised address before it joins.
    consumer.subscribe(Topics::Matching("t".into()), "g").await.unwrap();
    for _ in 0..COMMITS {
        east.append("t", 0, &batch("next"));
        read(&mut consumer).await;
        consumer.commit().await.unwrap();
    }
    let asked = east.world.lock().routing_requests;
    assert!(asked < COMMITS, "{asked}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_admin_stays_at_a_mirror_that_sends_its_producer_to_the_owner() {
    let (east, west) = linked().await;
    redirect(&west, &east);
    let admin = Admin::new(ClientConfig::new(&west.bootstrap()).unwrap());
    let producer = admin.producer(Ok).unwrap();
    let failure = producer.send(ProducerRecord::new("t", "no".to_owned())).await.unwrap().await.unwrap_err();
    assert_eq!(failure.error.code(), Some(ErrorCode::ReadOnlyMirror));
    let mirror = west.world.lock().cluster_id;
    assert_eq!(admin.routing().await.unwrap().cluster_id(), Some(mirror));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_admin_whose_region_is_lost_does_not_turn_to_the_new_owner() {
    let (east, west) = linked().await;
    west.kill(1).await;
    let admin = Admin::new(ClientConfig::new(&[east.bootstrap(), west.bootstrap()].join(",")).unwrap());
    admin.expect_topic("t").await.unwrap();
    west.restart(1).await;
    east.kill(1).await;
    set_role(&west, 2, false);
    assert!(admin.routing().await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_admin_with_addresses_of_both_clusters_changes_no_topic_that_has_a_namesake() {
    let (east, west) = (Fake::start(1).await, Fake::start(1).await);
    for (cluster, is_mirror, peer) in [(&east, false, &west), (&west, true, &east)] {
        cluster.topic("t", 1);
        name_link(cluster, 1, is_mirror, peer);
    }
    let admin = Admin::new(ClientConfig::new(&[east.bootstrap(), west.bootstrap()].join(",")).unwrap());
    let outcomes = [
        admin.delete_records("t", 0, None).await.map(drop),
        admin.create_partitions("t", 2, false).await.map(drop),
        admin.alter_configs(ResourceKind::ResourceTopic, "t", &[], &[], false).await.map(drop),
        admin.delete_topic("t").await.map(drop),
    ];
    for outcome in outcomes {
        assert!(matches!(outcome, Err(Error::AmbiguousTopic { .. })), "{outcome:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_admin_with_addresses_of_two_clusters_neither_creates_nor_restores_a_topic() {
    let (east, west) = (Fake::start(1).await, Fake::start(1).await);
    let admin = || Admin::new(ClientConfig::new(&[east.bootstrap(), west.bootstrap()].join(",")).unwrap());
    let topic = NewTopic { name: "t".to_owned(), partitions: 1, ..NewTopic::default() };
    let outcomes =
        [admin().create_topic(&topic, false).await.map(drop), admin().restore_topic("t", None).await.map(drop)];
    for outcome in outcomes {
        assert!(matches!(outcome, Err(Error::AmbiguousTopic { .. })), "{outcome:?}");
    }
    assert!(east.world.lock().topics.is_empty() && west.world.lock().topics.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_a_linked_cluster_use_its_local_topics_although_an_address_is_dead() {
    let ((east, _west), gone) = (with_namesakes().await, Fake::start(1).await);
    let alias = east.bootstrap().replace("127.0.0.1", "localhost");
    let config = ClientConfig::new(&[alias, gone.bootstrap()].join(",")).unwrap();
    gone.kill(1).await;
    let producer = Producer::new(ProducerConfig::with_client(config.clone()));
    producer.prepare(&"local".into(), Duration::from_secs(10)).await.unwrap();
    Consumer::new(ConsumerConfig::with_client(config.clone())).subscribe("local", "unlinked").await.unwrap();
    Admin::new(config).create_partitions("local", 2, false).await.unwrap();
    assert_eq!(east.world.lock().topics["local"].partitions.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_a_pattern_and_addresses_of_two_clusters_reads_neither_namesake() {
    let (east, west) = (Fake::start(1).await, Fake::start(1).await);
    for cluster in [&east, &west] {
        cluster.topic("t", 1);
        cluster.append("t", 0, &batch("its own"));
    }
    let mut consumer = Consumer::new(ConsumerConfig::new(&[east.bootstrap(), west.bootstrap()].join(",")).unwrap());
    consumer.subscribe(Topics::Matching("t".into()), "g").await.unwrap();
    let outcome = tokio::time::timeout(Duration::from_secs(10), consumer.recv()).await.expect("in time");
    assert!(matches!(outcome, Err(Error::AmbiguousTopic { .. })), "{outcome:?}");
}

/// Options with the addresses of both clusters, of which the first is the home.
fn at_home(home: &Fake, other: &Fake) -> ClientConfig {
    let id = home.world.lock().cluster_id.to_string();
    ClientConfig::new(&[other.bootstrap(), home.bootstrap()].join(",")).unwrap().set("home.cluster", &id).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_wait_for_their_home_instead_of_using_a_namesake() {
    let (east, west) = (Fake::start(1).await, Fake::start(1).await);
    for cluster in [&east, &west] {
        cluster.topic("t", 1);
    }
    let config = at_home(&east, &west);
    east.kill(1).await;
    let impatient = config.clone().set("request.timeout.ms", "300").unwrap();
    let error = Admin::new(impatient.clone()).delete_topic("t").await.unwrap_err();
    assert!(error.is_retriable(), "{error}");
    let error = Consumer::new(ConsumerConfig::with_client(impatient)).subscribe("t", "g").await.unwrap_err();
    assert!(error.is_retriable(), "{error}");
    let producer = Producer::new(ProducerConfig::with_client(config.clone()));
    let error = producer.prepare(&"t".into(), Duration::from_millis(300)).await.unwrap_err();
    assert!(error.is_retriable(), "{error}");

    east.restart(1).await;
    write(&producer, "at home").await;
    assert_eq!(east.with("t", 0, |p| p.values()), ["at home"]);
    Admin::new(config).delete_topic("t").await.unwrap();
    assert!(east.world.lock().topics.is_empty());
    assert!(west.with("t", 0, |p| p.values()).is_empty());
    assert!(west.world.lock().coordinator.groups.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_member_that_starts_while_its_home_is_lost_follows_the_failover() {
    let (east, west) = linked().await;
    let config = ConsumerConfig::with_client(at_home(&east, &west));
    east.kill(1).await;
    set_role(&west, 2, false);
    west.append("t", 0, &batch("after"));
    let mut consumer = Consumer::new(config);
    consumer.subscribe("t", "g").await.unwrap();
    assert_eq!(read(&mut consumer).await, (0, "after".to_owned()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_has_left_its_silent_home_does_not_call_a_topic_there_unknown() {
    let (east, west) = linked().await;
    east.topic("local", 1);
    let config = ProducerConfig::with_client(at_home(&east, &west));
    east.kill(1).await;
    set_role(&west, 2, false);
    let producer = Producer::new(config);
    write(&producer, "after").await;
    let error = producer.prepare(&"local".into(), Duration::from_millis(300)).await.unwrap_err();
    assert!(error.is_retriable(), "{error}");
}
