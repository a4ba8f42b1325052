//! A service for tests of listeners and streams: it answers when the test lets it.

use super::commands::{Answers, CommandRunner, Executor};
use super::connections::ConnectionLimits;
use super::server::{ServerOptions, admin, incoming, server};
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::record::Endpoint;
use protocol::rpc::commands::{AdminCommand, AdminOutcome};
use protocol::rpc::pb::admin::v1 as admin_pb;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::{Notify, Semaphore, watch};
use tonic::{Request, Response, Status, Streaming};

/// Answers `MetadataHash` and the command `AlterConfigs` once the gate opens; refuses everything else.
#[derive(Clone)]
pub(super) struct Gated {
    held: watch::Sender<usize>,
    gate: Arc<Semaphore>,
    runner: CommandRunner,
    stop: Arc<Notify>,
}

impl Gated {
    async fn pass(&self) -> Result<(), Status> {
        self.held.send_modify(|held| *held += 1);
        self.gate.acquire().await.map_err(|_| Status::internal("closed"))?.forget();
        Ok(())
    }
}

fn refused() -> Status {
    ApiError::bad(ErrorCode::InvalidName, "name", "a b", "letters").into()
}

impl Executor for Gated {
    /// Answers with the number that was sent as the name.
    async fn execute(&self, command: AdminCommand) -> Result<AdminOutcome, Status> {
        let AdminCommand::AlterConfigs(request) = command else { return Err(refused()) };
        self.pass().await?;
        let batch_no = request.name.parse().unwrap_or(0);
        Ok(AdminOutcome::AlterConfigs(admin_pb::AlterConfigsResponse { batch_no }))
    }
}

macro_rules! gated {
    ($($name:ident: $request:ident -> $response:ident),* $(,)?) => {
        #[tonic::async_trait]
        impl admin_pb::admin_server::Admin for Gated {
            async fn metadata_hash(
                &self,
                _: Request<admin_pb::MetadataHashRequest>,
            ) -> Result<Response<admin_pb::MetadataHashResponse>, Status> {
                self.pass().await?;
                Ok(Response::new(admin_pb::MetadataHashResponse { node_id: 7, ..Default::default() }))
            }

            type CommandsStream = Answers;

            async fn commands(
                &self,
                request: Request<Streaming<admin_pb::CommandRequest>>,
            ) -> Result<Response<Answers>, Status> {
                let stop = self.stop.clone();
                let stop = async move { stop.notified().await };
                Ok(Response::new(self.runner.answers(self, request.into_inner(), stop)))
            }

            $(async fn $name(
                &self,
                _: Request<admin_pb::$request>,
            ) -> Result<Response<admin_pb::$response>, Status> {
                Err(refused())
            })*
        }
    };
}

gated!(
    create_topic: CreateTopicRequest -> CreateTopicResponse,
    delete_topic: DeleteTopicRequest -> DeleteTopicResponse,
    create_partitions: CreatePartitionsRequest -> CreatePartitionsResponse,
    alter_configs: AlterConfigsRequest -> AlterConfigsResponse,
    describe_topics: DescribeTopicsRequest -> DescribeTopicsResponse,
    describe_configs: DescribeConfigsRequest -> DescribeConfigsResponse,
    describe_cluster: DescribeClusterRequest -> DescribeClusterResponse,
    describe_quorum: DescribeQuorumRequest -> DescribeQuorumResponse,
    change_voters: ChangeVotersRequest -> ChangeVotersResponse,
    elect_leaders: ElectLeadersRequest -> ElectLeadersResponse,
    shutdown_broker: ShutdownBrokerRequest -> ShutdownBrokerResponse,
    reassign: ReassignRequest -> ReassignResponse,
    list_reassignments: ListReassignmentsRequest -> ListReassignmentsResponse,
    describe_balance: DescribeBalanceRequest -> DescribeBalanceResponse,
    explain_partition: ExplainPartitionRequest -> ExplainPartitionResponse,
    describe_sites: DescribeSitesRequest -> DescribeSitesResponse,
    list_demotions: ListDemotionsRequest -> ListDemotionsResponse,
    list_events: ListEventsRequest -> ListEventsResponse,
    await_applied: AwaitAppliedRequest -> AwaitAppliedResponse,
);

pub(super) struct Running {
    pub(super) address: Endpoint,
    /// Gated calls that have begun.
    pub(super) held: watch::Receiver<usize>,
    pub(super) gate: Arc<Semaphore>,
    /// Asks for no more commands on one stream.
    pub(super) stop: Arc<Notify>,
    pub(super) runner: CommandRunner,
}

impl Running {
    /// Waits until so many gated calls have begun.
    pub(super) async fn until_held(&self, count: usize) {
        self.held.clone().wait_for(|held| *held >= count).await.expect("the service is there");
    }
}

/// The service, behind a gate that is shut, and what leads to it.
pub(super) fn gated() -> (Gated, Running) {
    let (held, gate, stop) = (watch::Sender::new(0), Arc::new(Semaphore::new(0)), Arc::new(Notify::new()));
    let running = Running {
        address: Endpoint { host: String::new(), port: 0 },
        held: held.subscribe(),
        gate: Arc::clone(&gate),
        stop: Arc::clone(&stop),
        runner: CommandRunner::default(),
    };
    let runner = running.runner.clone();
    (Gated { held, gate, runner, stop }, running)
}

pub(super) async fn start(options: ServerOptions) -> Running {
    start_with(options, ConnectionLimits::new("test", 16)).await
}

pub(super) async fn start_with(options: ServerOptions, limits: ConnectionLimits) -> Running {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
    let port = listener.local_addr().expect("a bound socket has an address").port();
    let (service, running) = gated();
    let mut builder = server(&options);
    let serving = builder.add_service(admin(service)).serve_with_incoming(incoming(listener, limits));
    tokio::spawn(serving);
    Running { address: Endpoint { host: "127.0.0.1".to_owned(), port }, ..running }
}
