//! Entry points for fuzzing: what the services do with a message before and while they decide, without a quorum or a socket.
//!
//! Each function accepts any bytes and panics only if something is wrong with the product. The first byte chooses the message.

use crate::decide::admin::config_target;
use crate::decide::batch::{Plan, run_batch};
use crate::decide::command::{Command, Execute, Heartbeat, Now, ProveRestart};
use crate::decide::limits::BATCH_FACT_BYTES_MAX;
use crate::decide::sessions::Sessions;
use crate::decide::survival::explain;
use crate::rpc::{admin_wire, lifecycle_wire};
use access::Secret;
use prost::Message;
use protocol::error::ApiError;
use protocol::ids::BrokerId;
use protocol::metadata::batch::MetadataBatch;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::Fact;
use protocol::rpc::commands::AdminRequest;
use protocol::rpc::convert;
use protocol::rpc::pb::{admin::v1 as admin, lifecycle::v1 as lifecycle, raft::v1 as raft};
use protocol::timers::Timers;
use std::sync::OnceLock;
use uuid::Uuid;

pub use crate::quorum::fuzzing::{
    raft_directories, raft_directory, raft_entry, raft_message, raft_payload, snapshot_body, snapshot_file,
    snapshot_files,
};

/// How far an input got.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Depth {
    /// It does not decode.
    Refused,
    /// It decodes, but its content is refused.
    Decoded,
    /// It is accepted.
    Accepted,
}

/// Number of kinds of payload that [`raft_payload`] knows.
pub const RAFT_KINDS: u8 = crate::quorum::fuzzing::KINDS;

const NOW: Now = Now { mono: 10_000, wall: 1_700_000_000_000 };

/// The cluster that gets the messages. It has active brokers 1 to 3, and a topic `t` with id 7 and three partitions.
fn cluster() -> &'static (MetadataImage, Sessions) {
    static CLUSTER: OnceLock<(MetadataImage, Sessions)> = OnceLock::new();
    CLUSTER.get_or_init(|| {
        let mut image = MetadataImage::default();
        let mut sessions = Sessions::new(Timers::from_rtt(20));
        let formed = protocol::metadata::record::ClusterFormed {
            cluster_id: Uuid::from_u128(1),
            incarnation: 1,
            metadata_version: protocol::metadata::record::METADATA_VERSION_MAX,
        };
        image = apply(&image, vec![Fact::ClusterFormed(formed)]);
        sessions.takeover(&image, 0);
        for id in 1..=3 {
            let request = lifecycle::RegisterRequest::decode(register_bytes(id).as_slice())
                .expect("register_bytes encodes a request");
            let command = lifecycle_wire::register(request).expect("register_bytes has every field");
            ask(&mut image, &mut sessions, Command::Register(Box::new(command)));
            let epoch = image.brokers.get(BrokerId(id)).map(|b| b.epoch).expect("the facts applied above register it");
            let proof = ProveRestart { broker: BrokerId(id), epoch, proved: Vec::new(), last: true };
            ask(&mut image, &mut sessions, Command::ProveRestart(proof));
            let (broker, applied) = (BrokerId(id), image.batch_no);
            let heartbeat = Heartbeat {
                broker,
                epoch,
                stream: 1,
                applied,
                wants_unfence: true,
                wants_shutdown: false,
                is_rejoining: false,
                former_placement: 0,
            };
            sessions.answer_heartbeat(&image, &heartbeat, NOW.mono, true);
            ask(&mut image, &mut sessions, Command::Heartbeat(heartbeat));
            assert!(image.brokers.get(broker).is_some_and(|b| b.is_active()), "broker {id} is not active");
        }
        let request = admin::CreateTopicRequest { name: "t".into(), partitions: 3, replicas: 3, ..Default::default() };
        ask(&mut image, &mut sessions, execute(request, 7));
        assert!(image.topics.by_name("t").is_some(), "the cluster that is asked has no topic");
        (image, sessions)
    })
}

fn execute(request: impl AdminRequest, id: u128) -> Command {
    let (command, id) = (request.into(), Uuid::from_u128(id));
    Command::Execute(Box::new(Execute {
        command,
        id,
        seed: 5,
        at_ms: 1,
        controllers: Vec::new(),
        secret: Secret(vec![7; 32]),
    }))
}

fn apply(image: &MetadataImage, facts: Vec<Fact>) -> MetadataImage {
    let batch = MetadataBatch { base: image.batch_no, facts };
    let bytes = batch.encode();
    image.apply(&batch, &bytes).expect("only legal facts are decided").0
}

fn ask(image: &mut MetadataImage, sessions: &mut Sessions, command: Command) {
    let plan = run_batch(image, sessions, NOW, &[command]);
    if !plan.facts.is_empty() {
        *image = apply(image, plan.facts);
    }
    sessions.batch_finished(true);
}

/// A broker's registration, for the corpus.
#[must_use]
pub fn register_bytes(id: u32) -> Vec<u8> {
    let endpoint = |port| Some(protocol::rpc::pb::common::v1::Endpoint { host: format!("b{id}"), port });
    let request = lifecycle::RegisterRequest {
        cluster: Some(convert::cluster_ref(Uuid::from_u128(1), 1)),
        broker_id: id,
        incarnation: Uuid::from_u128(100 + u128::from(id)).as_bytes().to_vec().into(),
        internal: endpoint(1),
        client: endpoint(2),
        locality: format!("r/dc{id}/k"),
        directories: vec![Uuid::from_u128(200 + u128::from(id)).as_bytes().to_vec().into()],
        min_metadata_version: 1,
        max_metadata_version: u32::from(protocol::metadata::record::METADATA_VERSION_MAX),
        ..lifecycle::RegisterRequest::default()
    };
    request.encode_to_vec()
}

/// Decides a command on the cluster, and checks that the facts are legal and fit into an entry.
fn decided(command: Result<Command, ApiError>) -> Depth {
    let Ok(command) = command else { return Depth::Decoded };
    let (image, sessions) = cluster();
    let mut sessions = sessions.clone();
    let Plan { facts, replies, .. } = run_batch(image, &mut sessions, NOW, &[command]);
    assert_eq!(replies.len(), 1, "one command, one answer");
    assert!(facts.iter().map(Fact::encoded_len).sum::<usize>() <= BATCH_FACT_BYTES_MAX, "an entry is bounded");
    if !facts.is_empty() {
        apply(image, facts);
    }
    if replies[0].is_ok() { Depth::Accepted } else { Depth::Decoded }
}

fn read<M: Message + Default>(bytes: &[u8]) -> Option<M> {
    M::decode(bytes).ok()
}

/// Messages of the lifecycle service.
#[must_use]
pub fn lifecycle(bytes: &[u8]) -> Depth {
    let Some((kind, bytes)) = bytes.split_first() else { return Depth::Refused };
    let command = match kind % 5 {
        0 => read(bytes).map(|r| lifecycle_wire::register(r).map(Box::new).map(Command::Register)),
        1 => read(bytes).map(|r| lifecycle_wire::prove_restart(&r).map(Command::ProveRestart)),
        2 => read(bytes).map(|r| lifecycle_wire::alter_partitions(r).map(Command::AlterPartitions)),
        3 => read(bytes).map(|r| lifecycle_wire::report_log_ends(r).map(Command::ReportLogEnds)),
        _ => read(bytes).map(|r| lifecycle_wire::heartbeat(&r, 3).map(Command::Heartbeat)),
    };
    let Some(command) = command else { return Depth::Refused };
    if let Ok(Command::Heartbeat(heartbeat)) = &command {
        let (image, sessions) = cluster();
        sessions.clone().answer_heartbeat(image, heartbeat, NOW.mono, true);
        sessions.clone().on_heartbeat(image, heartbeat, NOW.mono);
    }
    decided(command)
}

/// Messages of the admin service.
#[must_use]
pub fn admin(bytes: &[u8]) -> Depth {
    let Some((kind, bytes)) = bytes.split_first() else { return Depth::Refused };
    match kind % 11 {
        0 => commanded::<admin::CreateTopicRequest>(bytes),
        1 => commanded::<admin::DeleteTopicRequest>(bytes),
        2 => commanded::<admin::CreatePartitionsRequest>(bytes),
        3 => commanded::<admin::AlterConfigsRequest>(bytes),
        4 => commanded::<admin::ElectLeadersRequest>(bytes),
        5 => commanded::<admin::ShutdownBrokerRequest>(bytes),
        6 => read(bytes).map_or(Depth::Refused, voters),
        7 => read(bytes).map_or(Depth::Refused, |r| explained(&r)),
        9 => commanded::<admin::RemoveBrokerRequest>(bytes),
        10 => commanded::<admin::AlterReplicationRequest>(bytes),
        _ => read(bytes).map_or(Depth::Refused, |r| targeted(&r)),
    }
}

fn commanded<R: AdminRequest + Message + Default>(bytes: &[u8]) -> Depth {
    read::<R>(bytes).map_or(Depth::Refused, |request| decided(Ok(execute(request, 8))))
}

fn accepted(accepted: bool) -> Depth {
    if accepted { Depth::Accepted } else { Depth::Decoded }
}

fn voters(request: admin::ChangeVotersRequest) -> Depth {
    let removed = request.remove.iter().all(|spec| admin_wire::voter_id("remove", spec).is_ok());
    let mut added = true;
    for spec in request.add {
        match admin_wire::voter(spec) {
            Ok(voter) => {
                assert!(voter.node.locality.starts_with(crate::quorum::guard::data_centre(&voter.node.locality)));
            }
            Err(_) => added = false,
        }
    }
    accepted(removed && added)
}

fn explained(request: &admin::ExplainPartitionRequest) -> Depth {
    let (image, sessions) = cluster();
    accepted(explain::explain_partition(image, sessions, NOW, &[], &request.topic, request.partition).is_ok())
}

fn targeted(request: &admin::DescribeConfigsRequest) -> Depth {
    accepted(config_target(request.kind, &request.name).is_ok())
}

/// Messages of the Raft service: envelope and payload.
#[must_use]
pub fn raft(bytes: &[u8]) -> Depth {
    let Some((kind, bytes)) = bytes.split_first() else { return Depth::Refused };
    if kind % 2 == 0 {
        return raft_payload(kind / 2, bytes);
    }
    let Some(message) = read::<raft::RaftMessage>(bytes) else { return Depth::Refused };
    let addressed = convert::uuid("to_directory", &message.to_directory).is_ok();
    let depth = raft_payload(kind / 2, &message.payload);
    if addressed { depth } else { depth.min(Depth::Decoded) }
}
