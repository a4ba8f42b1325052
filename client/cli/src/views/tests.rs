//! Pins the JSON of every view, which scripts rely on: names, order of keys, types of numbers, and what is null or absent.

use super::*;
use client_core::admin::{wire, wire_groups, wire_link, wire_links, wire_txn};
use client_core::{ConsumerRecord, Error, RecordHeader, Start};
use protocol::rpc::pb::data::v1::{DescribeReplicaResponse, FollowerState};

/// `expected` may be broken into indented lines. `<id>`, `<partition>`, `<broker>` and `<finding>` stand for the examples below.
#[track_caller]
fn assert_json(view: &impl Serialize, expected: &str) {
    let parts = [("<partition>", PARTITION), ("<broker>", BROKER), ("<finding>", FINDING), ("<id>", ID)];
    let expected = parts.iter().fold(expected.to_owned(), |text, (name, part)| text.replace(name, part));
    assert_eq!(to_json(view).to_string(), expected.lines().map(str::trim_start).collect::<String>());
}

const ID: &str = r#""07070707-0707-0707-0707-070707070707""#;

fn id() -> bytes::Bytes {
    vec![7; 16].into()
}

const PARTITION: &str = r#"{"adding":[4],"elr":[3],"isr":[1,2],"leader":1,"leader_epoch":5,"partition":9,"partition_epoch":6,
    "recovery":"recovered","removing":[2],"replicas":[1,2,3,4],"satisfies":true}"#;

fn partition_state() -> wire::PartitionState {
    wire::PartitionState {
        partition: 9,
        replicas: vec![1, 2, 3, 4],
        isr: vec![1, 2],
        elr: vec![3],
        leader_id: 1,
        leader_epoch: 5,
        partition_epoch: 6,
        adding: vec![4],
        removing: vec![2],
        satisfies: true,
        recovery: "recovered".into(),
        ..Default::default()
    }
}

const BROKER: &str = r#"{"applied_batch_no":8,"client":"[::1]:9092","demoted":true,"epoch":3,"id":2,"incarnation":<id>,"internal":"-",
    "last_contact_ms":null,"leaders":4,"locality":"eu/a/1","replicas":5,"state":"fenced","why":["w"]}"#;

fn broker_description() -> wire::BrokerDescription {
    wire::BrokerDescription {
        id: 2,
        epoch: 3,
        state: "fenced".into(),
        client: Some(Endpoint { host: "::1".into(), port: 9092 }),
        internal: None,
        locality: "eu/a/1".into(),
        leaders: 4,
        replicas: 5,
        last_contact_ms: -1,
        why: vec!["w".into()],
        incarnation: id(),
        applied_batch_no: 8,
        demoted: true,
    }
}

const FINDING: &str =
    r#"{"cost":"c","kind":"k","level":"weak","next":"n","next_loss":"l","nodes":["broker 2"],"what":"w","why":"y"}"#;

fn finding() -> health::Finding {
    let [kind, severity, what, why, cost, next_loss, next] = ["k", "weak", "w", "y", "c", "l", "n"].map(String::from);
    (&wire::Finding { kind, severity, what, why, cost, next_loss, next, nodes: vec!["broker 2".into()] }).into()
}

fn error() -> Option<wire_common::Error> {
    Some(protocol::error::ApiError::new(ErrorCode::UnknownTopic, "no").into())
}

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn config_value() -> wire::ConfigValue {
    wire::ConfigValue { key: "k".into(), value: "1".into(), source: "default".into(), doc: "d".into() }
}

fn move_result() -> wire::MoveResult {
    let (replicas, adding, removing) = (vec![1, 2], vec![2], vec![1]);
    wire::MoveResult { topic: "t".into(), partition: 3, error: error(), replicas, adding, removing, text: "x".into() }
}

#[test]
fn topics() {
    let entry = |key: &str| wire::ConfigEntry { key: key.into(), value: "1".into() };
    let described = wire::TopicDescription {
        name: "t".into(),
        topic_id: id(),
        partition_count: 10,
        replication_factor: 3,
        configs: vec![entry("b"), entry("a")],
        min_insync_replicas: 2,
        min_insync_dcs: 1,
        ..Default::default()
    };
    let missing = wire::TopicDescription { name: "missing".into(), error: error(), ..Default::default() };
    let mut list =
        topic::TopicList::new(&wire::DescribeTopicsResponse { topics: vec![missing, described], batch_no: 1 });
    assert_eq!(list.errors.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["missing"]);
    assert_json(
        &list,
        r#"{"topics":[{"configs":{"a":"1","b":"1"},"min_insync_dcs":1,"min_insync_replicas":2,"name":"t","partition_count":10,
        "replication_factor":3,"topic_id":<id>}]}"#,
    );
    list.topics[0].partitions = each(&[partition_state()]);
    list.topics[0].effective_configs = Some(each(&[config_value()]));
    assert_json(
        &list.topics[0],
        r#"{"configs":{"a":"1","b":"1"},"effective_configs":[{"doc":"d","key":"k","source":"default","value":"1"}],"min_insync_dcs":1,
        "min_insync_replicas":2,"name":"t","partition_count":10,"partitions":[<partition>],"replication_factor":3,"topic_id":<id>}"#,
    );
    let deleted = [0, 6].map(|restorable_until_ms| wire::TopicDescription {
        name: "t".into(),
        topic_id: id(),
        partition_count: 2,
        deleted_ms: 5,
        restorable_until_ms,
        ..Default::default()
    });
    assert_json(
        &topic::DeletedTopicList { topics: each(&deleted) },
        r#"{"topics":[{"deleted_ms":5,"name":"t","partition_count":2,"restorable":false,"restorable_until_ms":null,"topic_id":<id>},
        {"deleted_ms":5,"name":"t","partition_count":2,"restorable":true,"restorable_until_ms":6,"topic_id":<id>}]}"#,
    );
}

#[test]
fn changes_of_topics() {
    let created = wire::CreateTopicResponse { topic_id: id(), batch_no: 4, partitions: vec![partition_state()] };
    assert_json(
        &topic::TopicCreation::new("t", false, &created),
        r#"{"batch_no":4,"name":"t","partitions":[<partition>],"state":"created","topic_id":<id>}"#,
    );
    assert_json(
        &topic::TopicCreation::new("t", true, &Default::default()),
        r#"{"batch_no":0,"name":"t","partitions":[],"state":"could be created","topic_id":""}"#,
    );
    assert_json(&topic::TopicChange::new("t", false, 4), r#"{"batch_no":4,"name":"t","state":"altered"}"#);
    let altered = wire::AlterReplicationResponse { batch_no: 4, before: 1, total: 7, moves: vec![move_result()] };
    assert_json(
        &topic::ReplicationChange::new("t", 2, true, &altered),
        r#"{"batch_no":4,"moves":[{"adding":[2],"partition":3,"removing":[1],"replicas":[1,2]}],"name":"t","partitions":7,"replicas":2,
        "replicas_before":1,"state":"could be altered"}"#,
    );
    assert_json(
        &topic::TopicDeletion { deleted: vec![topic::TopicIdentity::new("t", &id())] },
        r#"{"deleted":[{"name":"t","topic_id":<id>}]}"#,
    );
    let restored = wire::RestoreTopicResponse { name: "t".into(), topic_id: id(), batch_no: 4, unproved: vec![1] };
    assert_json(
        &topic::TopicRestoration::from(&restored),
        r#"{"batch_no":4,"name":"t","topic_id":<id>,"unproved":[1]}"#,
    );
    assert_json(
        &topic::TrimmedPartition { topic: "t".into(), partition: 1, log_start: 2 },
        r#"{"log_start":2,"partition":1,"topic":"t"}"#,
    );
}

fn replicas() -> Vec<partition::Replica> {
    let leader = DescribeReplicaResponse {
        role: "leader".into(),
        leader_epoch: 5,
        log_start: 10,
        log_end: 30,
        durable_end: 20,
        high_watermark: -1,
        flush_policy: "sync".into(),
        followers: vec![FollowerState {
            broker_id: 2,
            log_end: 15,
            durable_end: 14,
            in_isr: true,
            caught_up_ms_ago: 7,
        }],
        isr_state: "committed".into(),
        notes: vec!["waits".into()],
        size_bytes: 99,
        ..Default::default()
    };
    vec![partition::Replica::new(1, Ok(leader)), partition::Replica::new(2, Err("down".into()))]
}

#[test]
fn partitions_and_elections() {
    assert_json(
        &partition::PartitionDetails {
            topic: "t".into(),
            state: (&partition_state()).into(),
            replica_states: replicas(),
        },
        r#"{"adding":[4],"elr":[3],"isr":[1,2],"leader":1,"leader_epoch":5,"partition":9,"partition_epoch":6,"recovery":"recovered",
        "removing":[2],"replica_states":[{"broker":1,"durable_end":20,"flush_policy":"sync",
        "followers":[{"broker":2,"caught_up_ms_ago":7,"durable_end":14,"in_isr":true,"log_end":15}],"high_watermark":null,
        "isr_state":"committed","leader_epoch":5,"log_end":30,"log_start":10,"notes":["waits"],"role":"leader","size_bytes":99},
        {"broker":2,"error":"down"}],"replicas":[1,2,3,4],"satisfies":true,"topic":"t"}"#,
    );
    assert!(
        to_json(&partition::Partition::from(&wire::PartitionState::default()))
            .get("leader")
            .is_some_and(Value::is_null)
    );
    let survivors =
        vec![wire::Survivor { broker_id: 2, last_epoch: -1, log_end: 8, log_start: 1, damaged: false, answered: true }];
    let refused = wire::ElectionResult { topic: "t".into(), error: error(), survivors, ..Default::default() };
    let elected =
        wire::ElectionResult { partition: 1, leader_id: 2, leader_epoch: 3, text: "x".into(), ..Default::default() };
    assert_json(
        &partition::Elections::new(true, &wire::ElectLeadersResponse { results: vec![refused, elected] }),
        r#"{"dry_run":true,"results":[{"error":{"code":"UnknownTopic","message":"no"},"leader":null,"leader_epoch":0,"partition":0,
        "survivors":[{"answered":true,"broker":2,"damaged":false,"last_epoch":null,"log_end":8,"log_start":1}],"text":"","topic":"t"},
        {"error":null,"leader":2,"leader_epoch":3,"partition":1,"survivors":[],"text":"x","topic":""}]}"#,
    );
}

#[test]
fn explanations() {
    let loss =
        wire::LossVerdict { what: "dc a".into(), writes_continue: false, acked_records_safe: true, text: "x".into() };
    let answer = wire::ExplainPartitionResponse {
        state: Some(partition_state()),
        findings: vec!["first".into()],
        losses: vec![loss],
        topic_id: "i".into(),
    };
    let elsewhere = health::Finding { nodes: vec!["broker 22".into()], ..finding() };
    assert_json(
        &explain::Explanation::new("t", &answer, &replicas(), &[elsewhere, finding()]),
        r#"{"findings":["first","broker 1: waits","broker 2 does not answer: down","w: y"],
        "losses":[{"acked_records_safe":true,"text":"x","what":"dc a","writes_continue":false}],"state":<partition>,"topic":"t",
        "topic_id":"i"}"#,
    );
}

fn reassignments() -> wire::ListReassignmentsResponse {
    let moving =
        |topic: &str, state| wire::Moving { topic: topic.into(), topic_id: id(), state, waits_for: "w".into() };
    let blocked = vec![wire::BlockedReplica { topic: "t".into(), partition: 1, why: "y".into() }];
    wire::ListReassignmentsResponse {
        moving: vec![moving("t", Some(partition_state())), moving("u", None)],
        total: 3,
        draining: vec![wire::Draining { broker_id: 2, replicas: 4, blocked, blocked_total: 1 }],
    }
}

#[test]
fn moves_of_replicas() {
    assert_json(
        &moves::MoveResults::new(false, &[move_result()]),
        r#"{"dry_run":false,"results":[{"adding":[2],"error":{"code":"UnknownTopic","message":"no"},"partition":3,"removing":[1],
        "replicas":[1,2],"text":"x","topic":"t"}]}"#,
    );
    assert_json(&moves::MoveResults::new(false, &[]), r#"{"results":[]}"#);
    assert_json(
        &moves::FinishedMove::new("t", (&partition_state()).into(), &[1, 2, 3, 4]),
        r#"{"adding":[4],"elr":[3],"isr":[1,2],"leader":1,"leader_epoch":5,"moved":false,"partition":9,"partition_epoch":6,
        "recovery":"recovered","removing":[2],"replicas":[1,2,3,4],"satisfies":true,"topic":"t"}"#,
    );
    let progress = [("t/9".to_owned(), moves::Copied { done: 40, total: 100 })].into();
    assert_json(
        &moves::MoveStatus::new(&reassignments(), &progress, Some(20)),
        r#"{"bytes_left":60,"bytes_per_second":20,"draining":[{"blocked":[{"partition":1,"topic":"t","why":"y"}],"broker":2,"replicas":4}],
        "moving":[{"copied_bytes":40,"copy_bytes":100,"state":<partition>,"topic":"t","waits_for":"w"},
        {"copied_bytes":null,"copy_bytes":null,"state":null,"topic":"u","waits_for":"w"}],"seconds_left":3,"total":3}"#,
    );
    assert_json(
        &moves::MoveStatus::new(&Default::default(), &Default::default(), None),
        r#"{"bytes_left":0,"bytes_per_second":null,"draining":[],"moving":[],"seconds_left":null,"total":0}"#,
    );
}

#[test]
fn brokers() {
    assert_json(&broker::BrokerList { brokers: each(&[broker_description()]) }, r#"{"brokers":[<broker>]}"#);
    assert_json(
        &broker::BrokerChange { broker: 2, state: "removed", batch_no: 4 },
        r#"{"batch_no":4,"broker":2,"state":"removed"}"#,
    );
    assert_json(
        &broker::DrainResult::new(2, 5, 1, &reassignments()),
        r#"{"blocked":[{"partition":1,"topic":"t","why":"y"}],"broker":2,"replicas":1,"replicas_before":5}"#,
    );
    assert_json(
        &broker::UndrainResult { broker: 2, replicas: 3, cancelled_moves: 1 },
        r#"{"broker":2,"replicas":3,"taken_back":1}"#,
    );
}

#[test]
fn status_and_health_of_the_cluster() {
    let answer = wire::DescribeClusterResponse {
        cluster: Some(wire_common::ClusterRef { cluster_id: id(), incarnation: 1 }),
        batch_no: 8,
        metadata_version: 5,
        brokers: vec![broker_description()],
        topics: 3,
        partitions: 6,
        under_replicated: 2,
        ..Default::default()
    };
    assert_json(
        &cluster::ClusterStatus::new(&answer, vec![finding()]),
        r#"{"active_controller":null,"batch_no":8,"brokers":[<broker>],"cluster_id":<id>,"findings":[<finding>],"healthy":true,
        "incarnation":1,"metadata_version":5,"offline_partitions":0,"partitions":6,"topics":3,"under_min_isr":0,"under_replicated":2,
        "verdict":"all partitions can be written; 2 lack a replica; 0 of 1 broker active"}"#,
    );
    assert_json(&health::Health::new(&answer, vec![finding()]), r#"{"findings":[<finding>],"healthy":false}"#);
}

#[test]
fn links() {
    let terms = wire::LinkTerms { topics: vec!["t*".into()], max_lag_ms: 30_000, ..Default::default() };
    let [name, state, peer_cluster] = ["dr", "mirroring", "c"].map(String::from);
    let link =
        wire::LinkRecord { id: id(), name, state, peer_cluster, turn: 1, terms: Some(terms), ..Default::default() };
    let partitions = vec![wire_links::PartitionStatus { state: 2, cut: Some(4), ..Default::default() }];
    let described = wire_links::LinkDescription {
        link: Some(link),
        lag_records: Some(5),
        rpo_ms: Some(1_500),
        topic_status: vec![wire_links::TopicStatus { name: "t".into(), partitions, ..Default::default() }],
        problems: vec![wire::LinkProblem {
            kind: "k".into(),
            is_critical: true,
            message: "m".into(),
            cure: "c".into(),
        }],
        ..Default::default()
    };
    assert_json(
        &link::Link::from(&described),
        r#"{"bytes_per_second":0,"delayed":[],"group_count":0,"id":<id>,"lag_records":5,"last_switch":null,"max_lag_seconds":30.0,
        "name":"dr","partition_count":0,"patterns":{"excluded_topics":[],"groups":[],"topics":["t*"],"transactional_ids":[],"users":[]},
        "paused":false,"peer":null,"peer_cluster":"c","peer_kind":"seawall","peer_silent_seconds":null,
        "problems":[{"kind":"k","level":"broken","next":"c","what":"m"}],"redirect":false,"rpo_seconds":1.5,"state":"mirroring",
        "throttle_bytes_per_second":null,"topic_count":0,"topics":[{"complete":false,"lag_records":null,"name":"t","partition_count":0,
        "partitions":[{"cut":4,"detail":null,"high_watermark":null,"partition":0,"peer_high_watermark":null,"state":"diverged"}]}],
        "turn":1}"#,
    );
    let outcomes = vec![wire_links::PartitionOutcome { topic: "t".into(), end: 9, ..Default::default() }];
    let report = wire_links::SwitchReport { kind: 2, has_ended: true, outcomes, ..Default::default() };
    assert_json(
        &link::Switch::from(&report),
        r#"{"aborted_transactions":0,"atomic":false,"began_ms":0,"dry_run":false,"ended":true,"failure":null,"group_count":0,
        "kind":"failover","lost_records":0,"partition_count":0,"partitions":[{"aborted_transactions":0,"end":9,"incomplete":false,
        "lost_records":0,"partition":0,"rewound_records":0,"topic":"t","waiting":false}],"rewound_records":0,"rpo_seconds":null,
        "step":null,"took_ms":0,"turn":0,"warnings":[]}"#,
    );
    let gaps = vec![wire_link::Gap { kind: "acl".into(), is_blocking: true, ..Default::default() }];
    assert_json(
        &link::LinkCheck::new(None, "east", true, wire_links::CreateLinkResponse { gaps, ..Default::default() }),
        r#"{"created":false,"gaps":[{"blocking":true,"kind":"acl","message":"","subject":""}],"groups":[],"partition_count":0,
        "peer":"east","peer_cluster":"","peer_kind":"seawall","possible":false,"topics":[]}"#,
    );
}

#[test]
fn upgrades() {
    let nodes = vec![
        wire::NodeSupport { controller: true, id: 1, highest: 3, runs: true },
        wire::NodeSupport { controller: false, id: 2, highest: 0, runs: false },
    ];
    let mut answer = wire::UpgradeClusterResponse { before: 1, version: 2, newest: 3, batch_no: 4, nodes };
    assert_json(
        &upgrade::Upgrade::planned(&answer),
        r#"{"metadata_version":1,"newest":3,"nodes":[{"highest":3,"id":1,"kind":"controller","runs":true},
        {"highest":null,"id":2,"kind":"broker","runs":false}],"upgraded":false,"verdict":"it can be raised to 2"}"#,
    );
    answer.nodes.clear();
    assert_json(
        &upgrade::Upgrade::performed(&answer),
        r#"{"metadata_version":2,"newest":3,"nodes":[],"upgraded":true,"verdict":"raised from 1 to 2"}"#,
    );
}

#[test]
fn metadata_hashes() {
    let hashes = wire::MetadataHashResponse { node_id: 1, batch_no: 2, chain_hash: 10, image_hash: 255 };
    let nodes =
        [Ok(hashes), Err(Error::Closed)].map(|answer| metadata::NodeHash::new("n".into(), "h:1".into(), answer));
    assert_json(
        &metadata::MetadataHashes::new(nodes.into()),
        r#"{"agree":true,"nodes":[{"address":"h:1","batch_no":2,"chain_hash":"000000000000000a","image_hash":"00000000000000ff",
        "node":"n","node_id":1},{"address":"h:1","error":"the client is closed","node":"n"}]}"#,
    );
}

#[test]
fn quorums() {
    let endpoint = Some(Endpoint { host: "h".into(), port: 1 });
    let voter = wire::VoterDescription { id: 1, directory: id(), endpoint, locality: "l".into(), matched_index: 0 };
    let learner = wire::VoterDescription { id: 2, matched_index: -1, ..Default::default() };
    let verdict = wire::DataCentreVerdict {
        dc: "a".into(),
        voters: 1,
        continues: true,
        provably_lossless: false,
        text: "x".into(),
    };
    let answer = wire::DescribeQuorumResponse {
        leader_id: 1,
        term: 2,
        last_log_index: 9,
        committed_index: 8,
        snapshot_index: 7,
        last_quorum_ack_ms: -1,
        learners: vec![learner],
        joint: true,
        ..Default::default()
    };
    assert_json(
        &quorum::QuorumStatus::from(&answer),
        r#"{"answered_by_leader":false,"committed_index":8,"joint":true,"last_log_index":9,"last_quorum_ack_ms":null,"leader":1,
        "learners":[{"directory":"","endpoint":"-","id":2,"locality":"","matched_index":null}],"snapshot_index":7,"term":2,
        "verdicts":[],"voters":[]}"#,
    );
    assert_json(
        &quorum::VoterChange::new(true, &wire::ChangeVotersResponse { verdicts: vec![verdict], voters: vec![voter] }),
        r#"{"dry_run":true,"verdicts":[{"continues":true,"dc":"a","provably_lossless":false,"text":"x","voters":1}],
        "voters":[{"directory":<id>,"endpoint":"h:1","id":1,"locality":"l","matched_index":0}]}"#,
    );
}

#[test]
fn recoveries() {
    let node = recovery::SurvivingNode {
        node: "broker 1".into(),
        address: "h:1".into(),
        incarnation: 1,
        batch_no: 2,
        last_term: None,
        last_index: None,
        complete_at: None,
    };
    let silent = vec![recovery::SilentNode { address: "h:2".into(), why: "y".into() }];
    assert_json(
        &recovery::RecoveryReport { recoverable: true, verdict: "v".into(), nodes: vec![node], silent },
        r#"{"nodes":[{"address":"h:1","batch_no":2,"complete_at":null,"incarnation":1,"last_index":null,"last_term":null,
        "node":"broker 1"}],"recoverable":true,"silent":[{"address":"h:2","why":"y"}],"verdict":"v"}"#,
    );
}

#[test]
fn groups() {
    let [group, kind, protocol_type, state] = ["g", "classic", "consumer", "Stable"].map(String::from);
    let listed = wire_groups::ListedGroup { group, kind, protocol_type, state };
    assert_json(
        &group::GroupList { groups: vec![(&listed).into()] },
        r#"{"groups":[{"group":"g","kind":"classic","protocol_type":"consumer","state":"Stable"}]}"#,
    );
    let [member_id, instance_id, client_id, host, pattern] = ["m", "i", "c", "h", "p"].map(String::from);
    let assigned = vec![wire_groups::TopicPartitions { topic_id: id(), topic: "t".into(), partitions: vec![1] }];
    let member = wire_groups::GroupMember {
        member_id,
        instance_id,
        client_id,
        host,
        topics: vec!["t".into()],
        pattern,
        assigned,
    };
    let described = wire_groups::DescribeGroupResponse {
        coordinator_id: 2,
        kind: listed.kind,
        protocol_type: listed.protocol_type,
        state: listed.state,
        assignor: "range".into(),
        epoch: 3,
        members: vec![member],
    };
    let committed =
        ["t", "u"].map(|topic| wire_groups::Offset { topic: topic.into(), offset: 4, ..Default::default() });
    let ends = [(("t".to_owned(), 0), 10)].into();
    let groups = vec![group::GroupDetails::new("g", &described, &committed[..1], &ends)];
    assert_json(
        &group::GroupDescriptions { groups, gaps: vec![group::Gap::Group(Error::Closed)] },
        r#"{"groups":[{"assignor":"range","coordinator":2,"epoch":3,"group":"g","kind":"classic","lag":6,
        "members":[{"assigned":[{"partitions":[1],"topic":"t"}],"client_id":"c","host":"h","instance_id":"i","member_id":"m",
        "pattern":"p","topics":["t"]}],
        "partitions":[{"current_offset":4,"lag":6,"log_end_offset":10,"member_id":null,"partition":0,"topic":"t"},
        {"current_offset":null,"lag":null,"log_end_offset":null,"member_id":"m","partition":1,"topic":"t"}],
        "protocol_type":"consumer","state":"Stable"}]}"#,
    );
    assert_json(
        &group::LagList { lag: group::TopicLag::of_group("g", &committed, &ends), gaps: vec![] },
        r#"{"lag":[{"group":"g","lag":6,"topic":"t"},{"group":"g","lag":null,"topic":"u"}]}"#,
    );
    assert_json(&group::GroupDeletion { deleted: vec!["g".into()], topic: None }, r#"{"deleted":["g"],"topic":null}"#);
}

#[test]
fn offset_resets() {
    let bounds = offset_reset::LogBounds { start: 1, end: 8, at_time: None };
    let change = offset_reset::OffsetChange::new(&offset_reset::Target::Start(Start::Offset(20)), "t", 2, None, bounds);
    assert_json(
        &offset_reset::ResetPlan {
            group: "g".into(),
            executed: false,
            partitions: vec![change.expect("a valid target")],
        },
        r#"{"executed":false,"group":"g","partitions":[{"current_offset":null,"new_offset":8,"partition":2,"topic":"t"}]}"#,
    );
}

#[test]
fn transactions() {
    let listed = wire_txn::ListedTransaction { transactional_id: "x".into(), producer_id: 7, state: "Ongoing".into() };
    let open = wire_txn::DescribeTransactionResponse {
        coordinator_id: 2,
        producer: Some(wire_txn::Producer { id: 7, epoch: 1 }),
        state: "PrepareCommit".into(),
        timeout_ms: 60,
        started_ms: 5,
        topics: vec![wire_txn::TopicPartitions { topic: "t".into(), partitions: vec![0, 3] }],
    };
    let transactions = [Some(&open), None].map(|open| transaction::Transaction::new(&listed, open)).into();
    assert_json(
        &transaction::TransactionList { transactions },
        r#"{"transactions":[{"partitions":2,"producer_id":7,"started_ms":5,"state":"PrepareCommit","transactional_id":"x"},
        {"partitions":null,"producer_id":7,"started_ms":null,"state":"Ongoing","transactional_id":"x"}]}"#,
    );
    let unused = wire_txn::DescribeTransactionResponse { started_ms: -1, ..Default::default() };
    let transactions = [open, unused].map(|answer| transaction::TransactionDetails::new("x", &answer)).into();
    assert_json(
        &transaction::TransactionDescriptions { transactions, errors: vec![Error::Closed] },
        r#"{"transactions":[{"coordinator":2,"producer_epoch":1,"producer_id":7,"started_ms":5,"state":"PrepareCommit","timeout_ms":60,
        "topics":[{"partitions":[0,3],"topic":"t"}],"transactional_id":"x"},{"coordinator":0,"producer_epoch":0,"producer_id":0,
        "started_ms":null,"state":"","timeout_ms":0,"topics":[],"transactional_id":"x"}]}"#,
    );
    assert_json(&transaction::AbortedTransactions { aborted: vec!["x".into()] }, r#"{"aborted":["x"]}"#);
}

#[test]
fn acls() {
    let [resource, pattern, name, principal, host, operation, effect] =
        ["topic", "literal", "t", "User:ann", "*", "read", "allow"].map(String::from);
    let acls = vec![wire::Acl { resource, pattern, name, principal, host, operation, effect }];
    let json = r#"[{"effect":"allow","host":"*","name":"t","operation":"read","pattern":"literal","principal":"User:ann",
        "resource":"topic"}]"#;
    assert_json(&acl::AclList { acls: each(&acls) }, &format!(r#"{{"acls":{json}}}"#));
    assert_json(&acl::AddedAcls { added: each(&acls) }, &format!(r#"{{"added":{json}}}"#));
    let answer = wire::AlterAclsResponse { batch_no: 1, removed: vec![Default::default(), wire::RemovedAcls { acls }] };
    assert_json(&acl::RemovedAcls::new(true, &answer), &format!(r#"{{"dry_run":true,"removed":{json}}}"#));
}

#[test]
fn users_and_quotas() {
    let credentials = [("bob", "A"), ("ann", "A"), ("bob", "B")].map(|(user, mechanism)| wire::Credential {
        user: user.into(),
        mechanism: mechanism.into(),
        ..Default::default()
    });
    assert_json(
        &user::UserList::new(&credentials),
        r#"{"users":[{"mechanisms":["A"],"name":"ann"},{"mechanisms":["A","B"],"name":"bob"}]}"#,
    );
    assert_json(&user::PasswordChange { name: "ann".into() }, r#"{"name":"ann"}"#);
    assert_json(&user::RemovedUsers { removed: vec!["ann".into()] }, r#"{"removed":["ann"]}"#);
    let entity = Some(wire::QuotaEntity { user: Some(String::new()), client_id: Some("c".into()), address: None });
    let set = vec![wire::Quota { entity, kind: "q".into(), value: 1024.0 }];
    let json = r#"[{"address":null,"client_id":"c","quota":"q","user":"","value":1024.0}]"#;
    assert_json(&quota::QuotaList { quotas: each(&set) }, &format!(r#"{{"quotas":{json}}}"#));
    let request = wire::AlterQuotasRequest { set, ..Default::default() };
    assert_json(&quota::QuotaChange::from(&request), &format!(r#"{{"removed":[],"set":{json}}}"#));
}

#[test]
fn configs() {
    assert_json(
        &config::ConfigList { configs: each(&[config_value()]) },
        r#"{"configs":[{"doc":"d","key":"k","source":"default","value":"1"}]}"#,
    );
    let set = pairs(&[("b", "1"), ("a", "2"), ("b", "3")]);
    assert_json(
        &config::ConfigChange { dry_run: true, batch_no: 0, set, unset: vec!["c".into()], deletes: None },
        r#"{"batch_no":0,"dry_run":true,"set":{"a":"2","b":"3"},"unset":["c"]}"#,
    );
}

#[test]
fn config_imports() {
    use config_import::Category::*;
    let file = pairs(&[("log.retention.ms", "7"), ("num.partitions", "3")]).into_iter().collect();
    let before = pairs(&[("retention.ms", "9"), ("min.insync.replicas", "2")]).into_iter().collect();
    let options = config_import::ImportOptions { skip: vec!["num.partitions".into()], ..Default::default() };
    assert_json(
        &config_import::ConfigImport::new(&file, &options, before),
        r#"{"batch_no":null,"different_defaults":[{"here":"2","kafka":"1","key":"min.insync.replicas","property":"min.insync.replicas"}],
        "dry_run":false,"properties":[{"before":null,"group":"left-out","key":null,"note":"--skip","property":"num.partitions","value":null},
        {"before":"9","group":"renamed","key":"retention.ms","note":"","property":"log.retention.ms","value":"7"}],
        "set":{"retention.ms":"7"}}"#,
    );
    assert_json(
        &[Same, Renamed, HeldBack, LeftOut, NodeFile, NoMeaning, Unknown, Refused],
        r#"["same","renamed","held-back","left-out","node-file","no-meaning","unknown","refused"]"#,
    );
}

#[test]
fn records() {
    let header = |value: Option<&'static [u8]>| RecordHeader { key: "h".into(), value: value.map(Into::into) };
    let record = ConsumerRecord {
        topic: "t".into(),
        partition: 1,
        offset: 2,
        timestamp: -1,
        leader_epoch: None,
        key: Some(vec![0xff, 0, 1, 2].into()),
        value: Some(vec![0xff, 0].into()),
        headers: vec![header(Some(b"a")), header(None), header(Some(b"\xff"))],
    };
    let view = record::Record::from(&record);
    assert_json(
        &view,
        r#"{"headers":[{"key":"h","value":"a"},{"key":"h","value":null},{"key":"h","value_base64":"/w=="}],"key_base64":"/wABAg==",
        "leader_epoch":null,"offset":2,"partition":1,"timestamp":-1,"topic":"t","value_base64":"/wA="}"#,
    );
    let direct = serde_json::to_string(&view).expect("a record is JSON");
    assert_eq!(direct, to_json(&view).to_string(), "records are written directly, so their fields must be in order");
    assert_json(
        &record::ProduceSummary {
            topic: "t".into(),
            read: 6,
            acked: 3,
            failed: 2,
            unknown: 1,
            retried_batches: 4,
            seconds: 2.0,
        },
        r#"{"acked":3,"failed":2,"read":6,"retried_batches":4,"seconds":2.0,"topic":"t","unknown":1}"#,
    );
}

/// A server gathers views in spawned tasks, so this must compile.
#[expect(dead_code, reason = "the compiler does the checking")]
fn gathering_is_send(admin: &client_core::Admin, consumer: &client_core::Consumer, config: &client_core::ClientConfig) {
    fn is_send(_: impl Future + Send) {}
    is_send(acl::AclList::gather(admin, Default::default()));
    is_send(broker::BrokerList::gather(admin));
    is_send(cluster::ClusterStatus::gather(admin));
    is_send(config::ConfigList::gather(admin, wire::ResourceKind::ResourceCluster, ""));
    is_send(config_import::ConfigImport::gather(admin, &Default::default(), &Default::default()));
    is_send(explain::Explanation::gather(admin, "", 0));
    is_send(group::GroupDescriptions::gather(admin, consumer, &[]));
    is_send(group::GroupList::gather(admin));
    is_send(group::LagList::gather(admin, consumer, Vec::new()));
    is_send(health::Health::gather(admin));
    is_send(link::LinkList::gather(admin));
    is_send(link::Link::gather(admin, "dr", true));
    is_send(metadata::MetadataHashes::gather(admin));
    is_send(moves::FinishedMove::gather(admin, "", 0, &[]));
    is_send(moves::MoveStatus::gather(admin));
    is_send(offset_reset::ResetPlan::gather(admin, consumer, "", &offset_reset::Target::Shift(0), &[]));
    is_send(partition::PartitionDetails::gather(admin, "", 0));
    is_send(quorum::QuorumStatus::gather(admin));
    is_send(quota::QuotaList::gather(admin));
    is_send(crate::recover::gather(config));
    is_send(topic::DeletedTopicList::gather(admin));
    is_send(topic::TopicList::gather(admin));
    is_send(topic::TopicList::gather_details(admin, &[], true));
    is_send(transaction::TransactionDescriptions::gather(admin, &[]));
    is_send(transaction::TransactionList::gather(admin, None, None));
    is_send(upgrade::Upgrade::gather(admin, None, false));
    is_send(user::UserList::gather(admin));
}
