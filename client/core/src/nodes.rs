//! Connections to nodes and the gRPC calls over them. Every call has a deadline. Which node to ask, and whether to ask again,
//! is decided elsewhere.
//!
//! The module is public for `seawall quorum recover` and `dc failover`, which have to ask single nodes while the cluster cannot route requests.

use crate::config::{parse_address, show_address};
use crate::limits::STREAM_QUEUE;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryFutureExt, TryStreamExt};
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::record::Endpoint;
use protocol::metadata::{image::MetadataImage, snapshot::SnapshotDecoder};
use protocol::rpc::commands::AdminRequest;
use protocol::rpc::convert::from_status;
use protocol::rpc::pb::{
    admin::v1 as admin, backup::v1 as backup, data::v1 as data, diagnosis::v1 as diagnosis, groups::v1 as groups,
    links::v1 as links, recovery::v1 as recovery, txn::v1 as txn,
};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use transport::bulk::{self, PRODUCE};
use transport::channel::{self, Channel, Dialer, Route, Traffic};
use transport::commands::Calls;
use transport::limits::PRODUCE_MESSAGE_BYTES_MAX;
use transport::tls::ExpectedPeer;

/// One shared connection for each node, by address.
#[derive(Debug)]
pub struct Nodes {
    dialer: Dialer,
    connect_timeout: Duration,
    calls: Mutex<BTreeMap<Endpoint, Arc<Calls>>>,
}

impl Nodes {
    /// Connects to no node yet.
    pub fn new(dialer: Dialer, connect_timeout_ms: u64) -> Self {
        Self { dialer, connect_timeout: Duration::from_millis(connect_timeout_ms), calls: Mutex::default() }
    }

    fn route(&self, address: &Endpoint) -> Result<Route, ApiError> {
        Ok(self.dialer.route(address, ExpectedPeer::Host, Traffic::Data)?.connect_timeout(self.connect_timeout))
    }

    /// The node at this address. It is connected to at the first call, and again after each loss.
    pub fn node(&self, address: &Endpoint) -> Result<Node, ApiError> {
        let mut nodes = self.calls.lock();
        let calls = match nodes.entry(address.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(Arc::new(Calls::new(self.route(address)?.lazy()))),
        };
        Ok(Node { address: address.clone(), calls: Arc::clone(calls) })
    }

    /// A produce stream over a connection of its own. If this fails, nothing was sent.
    pub(crate) async fn produce_stream(&self, address: &Endpoint) -> Result<ProduceStream, ApiError> {
        let route = self.route(address)?;
        let dial = tokio::time::timeout(self.connect_timeout, route.open());
        match dial.await {
            Ok(Ok(channel)) => Ok(ProduceStream::open(channel)),
            Ok(Err(error)) => Err(protocol::rpc::convert::unreachable(address, &error)),
            Err(_) => {
                let (to, waited_ms) = (show_address(address), self.connect_timeout.as_millis());
                Err(ApiError::new(ErrorCode::NotReachable, format!("no connection to {to} within {waited_ms} ms")))
            }
        }
    }
}

/// A handle for calls to one broker or controller. Clones share its connection.
#[derive(Debug, Clone)]
pub struct Node {
    address: Endpoint,
    calls: Arc<Calls>,
}

macro_rules! calls {
    ($($module:ident :: $name:ident via $client:ident ($request:ident) -> $response:ident;)*) => {
        impl Node {
            $(pub(crate) fn $name(
                self,
                request: $module::$request,
                within: Duration,
            ) -> BoxFuture<'static, Result<$module::$response, ApiError>> {
                // Boxed, so that the code of the call is compiled once and not again in each crate that awaits it.
                Box::pin(async move {
                    let mut client = channel::$client(self.calls.channel());
                    self.answer(within, client.$name(timed(request, within))).await
                })
            })*
        }
    };
}

calls! {
    data::routing via data_client(RoutingRequest) -> RoutingResponse;
    data::fetch via data_client(FetchRequest) -> FetchResponse;
    data::list_offsets via data_client(ListOffsetsRequest) -> ListOffsetsResponse;
    data::delete_records via data_client(DeleteRecordsRequest) -> DeleteRecordsResponse;
    data::describe_replica via data_client(DescribeReplicaRequest) -> DescribeReplicaResponse;
    data::init_producer via data_client(InitProducerRequest) -> InitProducerResponse;
    diagnosis::inspect via diagnosis_client(InspectRequest) -> InspectResponse;
    diagnosis::preview_deletion via diagnosis_client(PreviewDeletionRequest) -> PreviewDeletionResponse;
    diagnosis::measure via diagnosis_client(MeasureRequest) -> MeasureResponse;
    diagnosis::who_am_i via diagnosis_client(WhoAmIRequest) -> WhoAmIResponse;
    groups::heartbeat via groups_client(HeartbeatRequest) -> HeartbeatResponse;
    groups::commit via groups_client(CommitRequest) -> CommitResponse;
    groups::fetch_committed via groups_client(FetchCommittedRequest) -> FetchCommittedResponse;
    groups::list_groups via groups_client(ListGroupsRequest) -> ListGroupsResponse;
    groups::describe_group via groups_client(DescribeGroupRequest) -> DescribeGroupResponse;
    groups::delete_group via groups_client(DeleteGroupRequest) -> DeleteGroupResponse;
    groups::delete_offsets via groups_client(DeleteOffsetsRequest) -> DeleteOffsetsResponse;
    txn::begin_producer via txn_client(BeginProducerRequest) -> BeginProducerResponse;
    txn::commit_offsets via txn_client(CommitOffsetsRequest) -> CommitOffsetsResponse;
    txn::end_transaction via txn_client(EndTransactionRequest) -> EndTransactionResponse;
    txn::list_transactions via txn_client(ListTransactionsRequest) -> ListTransactionsResponse;
    txn::describe_transaction via txn_client(DescribeTransactionRequest) -> DescribeTransactionResponse;
    txn::abort_transaction via txn_client(AbortTransactionRequest) -> AbortTransactionResponse;
    links::describe_links via links_client(DescribeLinksRequest) -> DescribeLinksResponse;
    links::create_link via links_client(CreateLinkRequest) -> CreateLinkResponse;
    links::alter_link via links_client(AlterLinkRequest) -> AlterLinkResponse;
    links::delete_link via links_client(DeleteLinkRequest) -> DeleteLinkResponse;
    links::switch_link via links_client(SwitchLinkRequest) -> SwitchLinkResponse;
    backup::start_backup via backups_client(StartBackupRequest) -> StartBackupResponse;
    backup::stop_backup via backups_client(StopBackupRequest) -> StopBackupResponse;
    backup::describe_backup via backups_client(DescribeBackupRequest) -> DescribeBackupResponse;
    backup::pin_backup via backups_client(PinBackupRequest) -> PinBackupResponse;
    backup::restore_backup via backups_client(RestoreBackupRequest) -> RestoreBackupResponse;
    backup::cancel_restore via backups_client(CancelRestoreRequest) -> CancelRestoreResponse;
    admin::describe_topics via admin_client(DescribeTopicsRequest) -> DescribeTopicsResponse;
    admin::describe_configs via admin_client(DescribeConfigsRequest) -> DescribeConfigsResponse;
    admin::describe_cluster via admin_client(DescribeClusterRequest) -> DescribeClusterResponse;
    admin::describe_quorum via admin_client(DescribeQuorumRequest) -> DescribeQuorumResponse;
    admin::change_voters via admin_client(ChangeVotersRequest) -> ChangeVotersResponse;
    admin::list_reassignments via admin_client(ListReassignmentsRequest) -> ListReassignmentsResponse;
    admin::describe_balance via admin_client(DescribeBalanceRequest) -> DescribeBalanceResponse;
    admin::explain_partition via admin_client(ExplainPartitionRequest) -> ExplainPartitionResponse;
    admin::describe_sites via admin_client(DescribeSitesRequest) -> DescribeSitesResponse;
    admin::list_demotions via admin_client(ListDemotionsRequest) -> ListDemotionsResponse;
    admin::list_events via admin_client(ListEventsRequest) -> ListEventsResponse;
    admin::await_applied via admin_client(AwaitAppliedRequest) -> AwaitAppliedResponse;
    admin::metadata_hash via admin_client(MetadataHashRequest) -> MetadataHashResponse;
}

impl Node {
    /// Sends an admin command on the stream that all commands to the node share.
    pub(crate) async fn command<R: AdminRequest>(self, request: R, within: Duration) -> Result<R::Response, ApiError> {
        self.answer(within, self.calls.command(request, within)).await
    }

    /// What the node has of the metadata log.
    pub async fn survey(
        &self,
        request: recovery::SurveyRequest,
        within: Duration,
    ) -> Result<recovery::SurveyResponse, ApiError> {
        let mut client = channel::recovery_client(self.calls.channel());
        self.answer(within, client.survey(timed(request, within))).await
    }

    /// Makes a controller stop voting and acknowledging in its incarnation.
    pub async fn seal(
        &self,
        request: recovery::SealRequest,
        within: Duration,
    ) -> Result<recovery::SurveyResponse, ApiError> {
        let mut client = channel::failover_client(self.calls.channel());
        self.answer(within, client.seal(timed(request, within))).await
    }

    /// Sends a sealed controller back to its incarnation.
    pub async fn unseal(&self, request: recovery::UnsealRequest, within: Duration) -> Result<(), ApiError> {
        let mut client = channel::failover_client(self.calls.channel());
        self.answer(within, client.unseal(timed(request, within))).await.map(drop)
    }

    /// Makes a sealed controller begin a new incarnation, and returns its number.
    pub async fn begin(&self, request: recovery::BeginRequest, within: Duration) -> Result<u64, ApiError> {
        let mut client = channel::failover_client(self.calls.channel());
        Ok(self.answer(within, client.begin(timed(request, within))).await?.incarnation)
    }

    /// Makes a broker stop reporting the records that it has set aside, and returns the directory in which they stay.
    pub async fn dismiss_set_aside(&self, within: Duration) -> Result<String, ApiError> {
        let mut client = channel::recovery_client(self.calls.channel());
        let request = timed(recovery::DismissSetAsideRequest {}, within);
        Ok(self.answer(within, client.dismiss_set_aside(request)).await?.directory)
    }

    /// Copies the newest metadata image that the node has.
    pub async fn copy_image(&self) -> Result<MetadataImage, ApiError> {
        let bad = |why: String| ApiError::new(ErrorCode::Internal, format!("metadata of {}: {why}", self.address()));
        let mut client = channel::recovery_client(self.calls.channel());
        let copied = client.copy_image(recovery::CopyImageRequest {}).await;
        let mut chunks = copied.map_err(|status| from_status(&status))?.into_inner();
        let mut decoder = SnapshotDecoder::default();
        while let Some(chunk) = chunks.message().await.map_err(|status| from_status(&status))? {
            decoder.push(&chunk.data).map_err(|e| bad(e.to_string()))?;
        }
        decoder.finish().map_err(|e| bad(e.to_string()))
    }

    /// Its address as `HOST:PORT`.
    pub fn address(&self) -> String {
        show_address(&self.address)
    }

    pub(crate) fn endpoint(&self) -> &Endpoint {
        &self.address
    }

    async fn answer<T>(
        &self,
        within: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, ApiError> {
        match tokio::time::timeout(within, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(from_status(&status)),
            Err(_) => {
                let text = format!("no answer from {} within {} ms", self.address(), within.as_millis());
                Err(ApiError::new(ErrorCode::Timeout, text))
            }
        }
    }
}

/// The controllers that a broker without metadata has named when it refused a [survey](Node::survey).
pub fn referrals(refusal: &ApiError) -> Vec<Endpoint> {
    if refusal.field != "controllers" {
        return Vec::new();
    }
    refusal.value.split(',').filter_map(parse_address).collect()
}

fn timed<Q>(request: Q, within: Duration) -> Request<Q> {
    let mut request = Request::new(request);
    request.set_timeout(within);
    request
}

pub(crate) struct ProduceStream {
    /// Takes requests as fast as the connection's flow control permits. What it has taken counts as sent.
    pub(crate) requests: mpsc::Sender<data::ProduceRequest>,
    /// Answers, in any order. Ends with the connection.
    pub(crate) answers: BoxStream<'static, Result<data::ProduceResponse, ApiError>>,
}

impl ProduceStream {
    fn open(channel: Channel) -> Self {
        let (requests, inbox) = mpsc::channel(STREAM_QUEUE);
        // The response may begin only after the broker has read the first request, so do not wait for it here.
        let call =
            async move { bulk::call(channel, PRODUCE, ReceiverStream::new(inbox), PRODUCE_MESSAGE_BYTES_MAX).await };
        let answers = call.try_flatten_stream().map_err(|s| from_status(&s)).boxed();
        Self { requests, answers }
    }
}
