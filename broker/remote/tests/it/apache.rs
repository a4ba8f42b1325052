//! Inspect and Sync with a peer that is Apache Kafka.

use crate::mock::{CLUSTER, Mock, State, Topic};
use crate::setup::{inspect, remotes};
use broker_remote::Remotes;
use kafka::error::KafkaError;
use kafka::frame::Request;
use kafka::messages::{FindCoordinatorRequest, ListOffsetsRequest, MetadataRequest, OffsetFetchRequest};
use protocol::metadata::names::{OFFSETS_TOPIC, coordinator_index};
use protocol::rpc::pb::admin::v1::{ConfigEntry, LinkRecord, LinkTerms};
use protocol::rpc::pb::link::v1::{
    InspectResponse, PeerRequest, SyncRequest, SyncResponse, peer_request, peer_response,
};

fn terms() -> LinkTerms {
    LinkTerms { topics: vec!["shop.*".to_owned()], groups: vec!["shop.*".to_owned()], ..Default::default() }
}

async fn kafka() -> (Mock, Remotes) {
    let configs = vec![
        ("retention.ms", "604800000", 5),
        ("min.insync.replicas", "2", 1),
        ("confluent.tier", "on", 1),
        ("confluent.other", "off", 5),
        ("remote.storage.enable", "true", 1),
        ("message.format.version", "0.10.2-IV0", 4),
    ];
    let orders = Topic { id: 1, marks: [10, 50, 50, 50], configs, ..Topic::default() };
    let topics = [("shop.orders", orders), ("other", Topic { id: 2, ..Topic::default() })].into();
    let groups = [
        ("shop.billing", ("consumer", 42)),
        ("shop.ahead", ("classic", 99)),
        ("shop.queue", ("share", 0)),
        ("x", ("classic", 1)),
    ];
    let mock = Mock::start(State { topics, groups: groups.into(), ..State::default() }).await;
    let remotes = remotes(&mock.address, &[]);
    (mock, remotes)
}

fn request(state: &str) -> SyncRequest {
    let link = LinkRecord {
        id: vec![1; 16].into(),
        name: "dr".to_owned(),
        peer: "east".to_owned(),
        peer_cluster: CLUSTER.to_owned(),
        is_peer_kafka: true,
        terms: Some(terms()),
        state: state.to_owned(),
        turn: 1,
        step: 1,
        ..Default::default()
    };
    SyncRequest { link: Some(link), wants_cut: true, ..Default::default() }
}

async fn sync(remotes: &Remotes, request: SyncRequest) -> SyncResponse {
    let request = PeerRequest { request: Some(peer_request::Request::Sync(request)) };
    match remotes.ask("east", request).await.expect("Kafka answers").response {
        Some(peer_response::Response::Sync(response)) => response,
        other => panic!("{other:?}"),
    }
}

async fn check(remotes: &Remotes, terms: LinkTerms) -> InspectResponse {
    match remotes.ask("east", inspect(terms)).await.expect("Kafka answers").response {
        Some(peer_response::Response::Inspect(response)) => response,
        other => panic!("{other:?}"),
    }
}

fn keys(configs: &[ConfigEntry]) -> Vec<&str> {
    configs.iter().map(|entry| entry.key.as_str()).collect()
}

fn change_orders(mock: &Mock, change: impl FnOnce(&mut Topic)) {
    change(mock.state.lock().topics.get_mut("shop.orders").expect("it exists"));
}

#[tokio::test]
async fn the_catalog_has_the_selected_topics_without_local_configs_and_is_sent_once() {
    let (_mock, remotes) = kafka().await;
    let response = sync(&remotes, request("mirroring")).await;
    assert!(response.identity.is_some_and(|identity| identity.is_kafka && identity.cluster_id == CLUSTER));
    let catalog = response.catalog.expect("the mirror has none");
    let [topic] = &catalog.topics[..] else { panic!("{catalog:?}") };
    assert_eq!((topic.name.as_str(), &topic.leader_epochs[..]), ("shop.orders", &[5][..]));
    assert_eq!(keys(&topic.configs), ["confluent.tier", "retention.ms"]);
    assert_eq!(keys(&catalog.group_configs[0].configs), ["consumer.session.timeout.ms"]);
    let acl = protocol::rpc::access::acl(&catalog.acls[0]).expect("Seawall has such ACLs");
    assert_eq!((acl.pattern.kind, acl.operation), (access::PatternType::Prefixed, access::Operation::Read));
    assert_eq!(catalog.quotas[0].entity.as_ref().and_then(|entity| entity.user.as_deref()), Some(""));
    let again = sync(&remotes, SyncRequest { catalog_hash: catalog.hash, ..request("taking-over") }).await;
    assert_eq!(again.catalog, None, "a new survey has the same hash");
}

#[tokio::test]
async fn a_cut_from_kafka_reads_offsets_first_and_schemas_last() {
    let compacted = |id| Topic { id, configs: vec![("cleanup.policy", "compact", 1)], ..Topic::default() };
    let topics = [("connect-offsets", compacted(1)), ("shop.orders", compacted(2)), ("_schemas", compacted(3))].into();
    let mock = Mock::start(State { topics, is_growing: true, ..State::default() }).await;
    let (remotes, mut request) = (remotes(&mock.address, &[]), request("mirroring"));
    let catalog = check(&remotes, terms()).await.catalog.expect("a check has one");
    assert_eq!(catalog.state_topics_left_out, ["_schemas", "connect-offsets"]);
    request.link.as_mut().expect("it has one").terms = Some(LinkTerms { topics: vec!["*".to_owned()], ..terms() });
    let cut = sync(&remotes, request).await.cut.expect("every partition has a leader");
    let ends: Vec<_> = cut.topics.iter().map(|topic| topic.partitions[0].high_watermark).collect();
    assert!(ends[0] < ends[1] && ends[1] < ends[2], "{ends:?}");
}

#[tokio::test]
async fn a_cut_reads_groups_before_ends_and_no_group_is_beyond_them() {
    let (mock, remotes) = kafka().await;
    sync(&remotes, request("mirroring")).await;
    mock.state.lock().asked.clear();
    let cut = sync(&remotes, request("mirroring")).await.cut.expect("every partition has a leader");
    let mut asked = mock.state.lock().asked.clone();
    asked.retain(|key| [OffsetFetchRequest::KEY, ListOffsetsRequest::KEY].contains(key));
    assert_eq!(
        asked,
        [OffsetFetchRequest::KEY, ListOffsetsRequest::KEY, ListOffsetsRequest::KEY, ListOffsetsRequest::KEY]
    );
    assert!(mock.state.lock().asked.contains(&MetadataRequest::KEY));
    let end = &cut.topics[0].partitions[0];
    assert_eq!((end.log_start, end.high_watermark, end.leader_epoch, end.is_settled), (10, 50, 5, true));
    assert!(cut.id != 0 && !cut.is_atomic && cut.open_transactions == 0 && cut.topics.len() == 1);
    let groups = cut
        .groups
        .iter()
        .map(|it| (it.group.as_str(), it.offsets.len(), it.offsets[0].offset, it.offsets[0].leader_epoch));
    assert_eq!(groups.collect::<Vec<_>>(), [("shop.ahead", 1, 50, -1), ("shop.billing", 1, 42, 4)]);
}

#[tokio::test]
async fn a_switchover_sees_open_transactions_unreplicated_records_and_new_topics_at_once() {
    let (mock, remotes) = kafka().await;
    for (marks, expected) in
        [([0, 40, 50, 50], (false, 1)), ([0, 50, 50, 51], (false, 0)), ([0, 51, 51, 51], (true, 0))]
    {
        change_orders(&mock, |topic| topic.marks = marks);
        let cut = sync(&remotes, request("taking-over")).await.cut.expect("every partition has a leader");
        assert_eq!((cut.topics[0].partitions[0].is_settled, cut.open_transactions), expected, "{marks:?}");
    }
    mock.state.lock().topics.insert("shop.new", Topic { id: 3, ..Topic::default() });
    assert_eq!(sync(&remotes, request("taking-over")).await.cut.expect("as before").topics.len(), 2);
}

#[tokio::test]
async fn a_coordinator_that_cannot_list_its_transactions_stops_only_a_switchover() {
    let (mock, remotes) = kafka().await;
    let loading = KafkaError::CoordinatorLoadInProgress.code();
    for (state, error, has_cut) in
        [("mirroring", loading, true), ("taking-over", loading, false), ("taking-over", 0, true)]
    {
        mock.state.lock().coordinator_error = error;
        let mut request = request(state);
        let transactional_ids = vec!["shop.*".to_owned()];
        request.link.as_mut().expect("it has one").terms = Some(LinkTerms { transactional_ids, ..terms() });
        let response = sync(&remotes, request).await;
        assert_eq!(response.cut.is_some(), has_cut, "{response:?}");
        assert_eq!(response.no_cut.contains("does not list its transactions"), !has_cut, "{response:?}");
    }
}

#[tokio::test]
async fn a_switchover_waits_for_a_first_offset_whose_transaction_lacks_its_marker() {
    let (mock, remotes) = kafka().await;
    mock.state.lock().groups.insert("shop.new", ("classic", -1));
    mock.state.lock().pending_group = "shop.new";
    assert!(sync(&remotes, request("mirroring")).await.cut.is_some());
    let response = sync(&remotes, request("taking-over")).await;
    assert!(response.no_cut.contains("group shop.new has offsets in an open transaction"), "{response:?}");
    mock.state.lock().pending_group = "";
    for (offset, groups) in [(-1, 2), (20, 3)] {
        mock.state.lock().groups.insert("shop.new", ("classic", offset));
        let cut = sync(&remotes, request("taking-over")).await.cut.expect("the transaction has ended");
        assert_eq!(cut.groups.len(), groups);
    }
}

/// Has 1,000 groups, and topics with one partition each.
async fn large_kafka(topic_count: u128) -> (Mock, Remotes) {
    let name = |number: u128| -> &'static str { format!("shop.{number}").leak() };
    let topics = (1..=topic_count).map(|id| (name(id), Topic { id, ..Topic::default() })).collect();
    let groups = (0..1_000).map(|number| (name(number), ("classic", -1))).collect();
    let mock = Mock::start(State { topics, groups, ..State::default() }).await;
    let remotes = remotes(&mock.address, &[]);
    (mock, remotes)
}

#[tokio::test]
async fn too_many_offsets_to_name_are_reported_before_a_switchover() {
    for (topic_count, is_hidden, expected) in
        [(500, true, (false, false)), (501, true, (true, false)), (501, false, (false, true))]
    {
        let (mock, remotes) = large_kafka(topic_count).await;
        mock.state.lock().topics.insert(OFFSETS_TOPIC, Topic { id: 999, is_hidden, ..Topic::default() });
        let checked = check(&remotes, terms()).await;
        let has_gap = |kind: &'static str| gaps(&checked).contains(&(kind, "groups", false));
        assert_eq!((has_gap("permission"), has_gap("offsets")), expected, "{:?}", checked.gaps);
        let response = sync(&remotes, request("mirroring")).await;
        assert!(response.cut.is_some(), "{}", response.no_cut);
        let catalog = response.catalog.expect("the mirror has none");
        let said = (catalog.switchover_refusal.contains("Describe"), catalog.switchover_warning.contains("pause"));
        assert_eq!(said, expected);
    }
}

#[tokio::test]
async fn a_switchover_with_too_many_offsets_to_name_goes_by_kafkas_offsets_topic() {
    let (mock, remotes) = large_kafka(501).await;
    for (is_hidden, last_stable, cure) in [(true, 9, "Describe"), (false, 8, "pause"), (false, 9, "")] {
        let topic = Topic { id: 999, is_hidden, marks: [0, last_stable, 9, 9], ..Topic::default() };
        mock.state.lock().topics.insert(OFFSETS_TOPIC, topic);
        let SyncResponse { cut, no_cut, .. } = sync(&remotes, request("taking-over")).await;
        assert_eq!(cut.is_some(), cure.is_empty(), "{no_cut}");
        assert!(cut.is_some() || (no_cut.contains("pending offsets") && no_cut.contains(cure)), "{no_cut}");
    }
}

#[tokio::test]
async fn a_lost_permission_deletes_nothing_and_stops_cuts() {
    let (mock, remotes) = kafka().await;
    sync(&remotes, request("mirroring")).await;
    change_orders(&mock, |topic| topic.is_hidden = true);
    mock.state.lock().cluster_error = KafkaError::ClusterAuthorizationFailed.code();
    let response = sync(&remotes, request("mirroring")).await;
    assert!(response.cut.is_none() && response.no_cut.contains("may no longer see shop.orders"), "{response:?}");
    let catalog = response.catalog.expect("it has changed");
    assert!(catalog.topics.is_empty() && catalog.deleted_topics.is_empty() && catalog.acls.is_empty());
    assert!(catalog.acls_missing.contains("Describe on the cluster") && !catalog.quotas_missing.is_empty());
}

#[tokio::test]
async fn there_is_no_cut_while_a_group_that_has_vanished_lacks_a_coordinator() {
    for settled in [KafkaError::None, KafkaError::GroupAuthorizationFailed] {
        let (mock, remotes) = kafka().await;
        sync(&remotes, request("mirroring")).await;
        mock.state.lock().groups.remove("shop.billing");
        mock.state.lock().coordinator_error = KafkaError::CoordinatorNotAvailable.code();
        for _ in 0..2 {
            let response = sync(&remotes, request("taking-over")).await;
            assert!(response.cut.is_none() && response.no_cut.contains("group shop.billing"), "{response:?}");
        }
        mock.state.lock().coordinator_error = settled.code();
        let cut = sync(&remotes, request("taking-over")).await.cut.expect("the group is deleted or hidden");
        assert_eq!(cut.groups.len(), 1);
    }
}

#[tokio::test]
async fn a_broker_that_has_never_seen_a_group_tells_whether_it_is_hidden_or_gone() {
    // A login that may describe the cluster is shown all groups.
    for (cluster_error, denied) in [
        (KafkaError::ClusterAuthorizationFailed, vec!["shop.hidden"]),
        (KafkaError::SecurityDisabled, vec!["shop.hidden"]),
        (KafkaError::None, Vec::new()),
    ] {
        let (mock, remotes) = kafka().await;
        mock.state.lock().allowed_groups = "shop.g";
        mock.state.lock().cluster_error = cluster_error.code();
        let unshown_groups = ["shop.billing", "shop.gone", "shop.hidden"].map(str::to_owned).to_vec();
        let response = sync(&remotes, SyncRequest { unshown_groups, ..request("mirroring") }).await;
        assert!(response.cut.is_some(), "{response:?}");
        assert_eq!(response.denied_groups, denied, "{cluster_error:?}");
    }
}

async fn kafka_that_hides_its_offsets_topic(allowed_groups: &'static str) -> (Mock, Remotes) {
    let (mock, remotes) = kafka().await;
    mock.state.lock().topics.insert(OFFSETS_TOPIC, Topic { id: 9, is_hidden: true, ..Topic::default() });
    mock.state.lock().allowed_groups = allowed_groups;
    (mock, remotes)
}

#[tokio::test]
async fn a_login_that_may_not_see_the_offsets_topic_finds_each_offline_partition_there() {
    // The second prefix is longer than the link's.
    for allowed_groups in ["shop.", "shop.b"] {
        let (mock, remotes) = kafka_that_hides_its_offsets_topic(allowed_groups).await;
        for offline in (0..50).map(Some).chain([None]) {
            mock.state.lock().offline_coordinator = offline;
            let response = sync(&remotes, request("taking-over")).await;
            assert_eq!(response.no_cut.contains("no coordinator for some groups"), offline.is_some(), "{response:?}");
            assert_eq!(response.cut.is_some(), offline.is_none());
            assert_eq!(response.catalog.expect("the mirror has none").groups_unchecked, "");
        }
    }
}

#[tokio::test]
async fn a_link_that_names_its_groups_in_full_needs_only_their_coordinators() {
    let (mock, remotes) = kafka_that_hides_its_offsets_topic("shop.").await;
    let mut request = request("taking-over");
    let groups = vec!["shop.billing".to_owned(), "shop.unlisted".to_owned()];
    request.link.as_mut().expect("it has one").terms = Some(LinkTerms { groups, ..terms() });
    for (group, has_cut) in [("shop.unlisted", false), ("x", true)] {
        mock.state.lock().offline_coordinator = Some(coordinator_index(group, 50));
        assert_eq!(sync(&remotes, request.clone()).await.cut.is_some(), has_cut, "{group}");
    }
}

#[tokio::test]
async fn coordinators_that_cannot_be_checked_are_reported_and_stop_only_a_switchover() {
    for has_groups in [true, false] {
        let (mock, remotes) = kafka_that_hides_its_offsets_topic(if has_groups { "none" } else { "" }).await;
        mock.state.lock().groups.retain(|_, _| has_groups);
        let response = sync(&remotes, request("mirroring")).await;
        assert!(response.cut.is_some() && response.catalog.is_some_and(|it| it.groups_unchecked.contains("Describe")));
        assert!(gaps(&check(&remotes, terms()).await).contains(&("permission", "groups", false)));
        let has_looked_up = mock.state.lock().asked.contains(&FindCoordinatorRequest::KEY);
        assert_eq!(has_looked_up, has_groups, "a lookup would create the topic");
        let response = sync(&remotes, request("taking-over")).await;
        assert!(response.cut.is_none() && response.no_cut.contains("Describe"), "{response:?}");
    }
}

#[tokio::test]
async fn a_failure_of_kafka_does_not_end_the_report_of_unchecked_coordinators() {
    let (mock, remotes) = kafka_that_hides_its_offsets_topic("none").await;
    sync(&remotes, request("mirroring")).await;
    let (listener, dead) = crate::mock::listen().await;
    drop(listener);
    mock.state.lock().brokers.push(dead);
    let response = sync(&remotes, request("taking-over")).await;
    assert!(response.catalog.is_some_and(|catalog| catalog.groups_unchecked.contains("Describe")));
}

#[tokio::test]
async fn a_group_whose_id_is_too_long_is_a_gap_and_in_no_cut() {
    let (mock, remotes) = kafka().await;
    let long: &'static str = format!("shop.{}", "x".repeat(protocol::limits::GROUP_ID_BYTES_MAX)).leak();
    mock.state.lock().groups.insert(long, ("classic", 1));
    let cut = sync(&remotes, request("mirroring")).await.cut.expect("every partition has a leader");
    assert_eq!(cut.groups.len(), 2);
    assert!(check(&remotes, terms()).await.gaps.iter().any(|gap| gap.kind == "group-id"));
}

#[tokio::test]
async fn the_offsets_of_a_topic_that_is_created_anew_never_pass_for_those_of_the_old_one() {
    let (mock, remotes) = kafka().await;
    mock.state.lock().recreates_topics = true;
    let response = sync(&remotes, request("mirroring")).await;
    assert!(response.cut.is_none() && response.no_cut.contains("during the cut"), "{response:?}");
    let cut = sync(&remotes, request("mirroring")).await.cut.expect("the next one works");
    assert_eq!(cut.topics[0].topic_id[..], 101_u128.to_be_bytes());
}

#[tokio::test]
async fn another_cluster_at_the_same_address_gives_no_catalog() {
    let (_mock, remotes) = kafka().await;
    let mut request = request("mirroring");
    request.link.as_mut().expect("it has one").peer_cluster = "another".to_owned();
    let response = sync(&remotes, request).await;
    assert!(response.catalog.is_none() && response.cut.is_none() && response.no_cut.contains(CLUSTER), "{response:?}");
}

fn gaps(response: &InspectResponse) -> Vec<(&str, &str, bool)> {
    response.gaps.iter().map(|gap| (gap.kind.as_str(), gap.subject.as_str(), gap.is_blocking)).collect()
}

#[tokio::test]
async fn a_check_lists_what_seawall_lacks() {
    let (_mock, remotes) = kafka().await;
    let response = check(&remotes, terms()).await;
    assert_eq!(response.groups, ["shop.ahead", "shop.billing"]);
    let expected = [
        ("delegation-token", "1 tokens", false),
        ("message-format", "shop.orders", false),
        ("share-group", "shop.queue", false),
        ("tiered-storage", "shop.orders", false),
        ("two-phase-commit", "transaction.two.phase.commit.enable", false),
        ("user", "ann", false),
    ];
    assert_eq!(gaps(&response), expected);
}

#[tokio::test]
async fn a_check_blocks_on_topics_that_cannot_be_read_and_says_what_it_could_not_see() {
    let (mock, remotes) = kafka().await;
    change_orders(&mock, |topic| topic.is_unreadable = true);
    mock.state.lock().topics.insert("secret", Topic { id: 3, is_hidden: true, ..Topic::default() });
    mock.state.lock().cluster_error = KafkaError::ClusterAuthorizationFailed.code();
    let topics = ["shop.*", "secret", "typo"].map(str::to_owned).to_vec();
    let response = check(&remotes, LinkTerms { topics, ..terms() }).await;
    let gaps = gaps(&response);
    assert_eq!(gaps[..2], [("permission", "secret", true), ("permission", "shop.orders", true)]);
    for (kind, subject) in [
        ("no-topic", "typo"),
        ("permission", "ACLs"),
        ("permission", "quotas"),
        ("unchecked", "users"),
        ("unchecked", "brokers"),
    ] {
        assert!(gaps.contains(&(kind, subject, false)), "{kind} {subject}: {gaps:?}");
    }
}

#[tokio::test]
async fn a_topic_counts_as_deleted_only_if_the_mirror_asks_and_kafka_denies_its_id() {
    let (mock, remotes) = kafka().await;
    let catalog = async |unlisted_topics| {
        let request = SyncRequest { unlisted_topics, wants_cut: false, ..request("taking-over") };
        sync(&remotes, request).await.catalog.expect("the request has no hash")
    };
    let old = vec![catalog(Vec::new()).await.topics[0].topic_id.clone()];
    change_orders(&mock, |topic| topic.is_hidden = true);
    assert!(catalog(old.clone()).await.deleted_topics.is_empty());
    change_orders(&mock, |topic| (topic.is_hidden, topic.id) = (false, 777));
    let (unasked, asked) = (catalog(Vec::new()).await, catalog(old.clone()).await);
    assert!(unasked.deleted_topics.is_empty() && unasked.hash != asked.hash);
    assert_eq!(asked.deleted_topics, old);
}
