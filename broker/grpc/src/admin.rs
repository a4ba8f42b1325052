//! Administration through a broker, so that an application needs only one address. Authorized requests are forwarded
//! unchanged to the active controller. Responses come back unchanged, except for topics that the caller may not see.

use access::{CLUSTER, ResourceType};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::BrokerId;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::snapshot;
use protocol::rpc::commands::{AdminCommand, AdminOutcome};
use protocol::rpc::convert::status;
use protocol::rpc::pb::admin::v1::admin_server::Admin;
use protocol::rpc::pb::admin::v1::*;
use protocol::rpc::topics::describe_topic;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use transport::channel::admin_client;
use transport::commands::{Answers, Calls, CommandRunner, Executor};
use transport::machine;

use crate::gate::caller;
use broker_engine::metadata::images::Images;
use broker_membership::controllers::Controllers;
use broker_requests::admin::{change, execute, lookup, question};
use broker_requests::caller::Method;
use broker_requests::commands::config_resource;
use broker_requests::logins::login_ends;
use broker_requests::quotas::QuotaUsage;
use broker_requests::{Caller, Listener, has_metadata};

#[derive(Debug, Clone)]
pub struct AdminForward {
    me: BrokerId,
    /// The last answer about this broker's metadata hash, which takes a scan of the whole image.
    hashed: Arc<Mutex<Option<MetadataHashResponse>>>,
    controllers: Controllers,
    images: Arc<Images>,
    quota_usage: QuotaUsage,
    performing: CommandRunner,
    stop: CancellationToken,
}

/// Carries out the commands of one client.
#[derive(Debug, Clone)]
struct ForClient {
    forward: AdminForward,
    caller: Caller,
}

impl AdminForward {
    /// Forwards to whichever controller is active. `stop`: the broker is stopping, so clients are asked to end their streams.
    pub fn new(
        me: BrokerId,
        controllers: Controllers,
        images: Arc<Images>,
        quota_usage: QuotaUsage,
        stop: CancellationToken,
    ) -> Self {
        let (hashed, performing) = (Arc::default(), CommandRunner::default());
        Self { me, hashed, controllers, images, quota_usage, performing, stop }
    }

    /// The hash of this broker's own metadata. A controller's would say nothing about this broker.
    async fn own_hash(&self) -> Result<MetadataHashResponse, ApiError> {
        let mut hashed = self.hashed.lock().await;
        let image = self.images.load();
        let (batch_no, chain_hash) = (image.batch_no.0, image.chain_hash);
        if let Some(known) = hashed.filter(|known| (known.batch_no, known.chain_hash) == (batch_no, chain_hash)) {
            return Ok(known);
        }
        let image_hash = machine::blocking(move || snapshot::image_hash(&image)).await;
        let image_hash = image_hash.map_err(|error| ApiError::new(ErrorCode::ShuttingDown, error.to_string()))?;
        Ok(*hashed.insert(MetadataHashResponse { node_id: self.me.0, batch_no, chain_hash, image_hash }))
    }

    fn for_client<T>(&self, request: &Request<T>) -> ForClient {
        ForClient { forward: self.clone(), caller: caller(Listener::Client, request.extensions()) }
    }
}

impl Executor for ForClient {
    async fn execute(&self, command: AdminCommand) -> Result<AdminOutcome, Status> {
        let AdminForward { controllers, images, quota_usage, .. } = &self.forward;
        let charged = quota_usage.begin_mutations(&images.load(), &self.caller, &command, true).map_err(status)?;
        let outcome = execute(controllers, images, &self.caller, command).await;
        match &outcome {
            Ok(AdminOutcome::Refused(error)) => quota_usage.mutations_failed(charged, &error.clone().into()),
            Err(error) => quota_usage.mutations_failed(charged, error),
            Ok(_) => {}
        }
        outcome.map_err(status)
    }
}

/// The error entry for a named topic that the caller may not see. None if the caller may see it.
fn hidden(caller: &Caller, image: &MetadataImage, name: &str) -> Option<TopicDescription> {
    let error: ApiError = caller.check(image, ResourceType::Topic, name).err()?;
    Some(TopicDescription { name: name.to_owned(), error: Some(error.into()), ..Default::default() })
}

/// Describes all topics from this broker's own image.
async fn describe_last_seen(
    image: Arc<MetadataImage>,
    request: DescribeTopicsRequest,
) -> Result<DescribeTopicsResponse, ApiError> {
    if let Some(name) = request.names.first() {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "names", name, "none, together with as_last_seen"));
    }
    let describe = move || {
        let topics = image.topics.iter().filter(|topic| topic.is_live() || request.include_deleted);
        let topics = topics.map(|topic| describe_topic(&image, topic, request.with_partitions)).collect();
        DescribeTopicsResponse { topics, batch_no: image.batch_no.0 }
    };
    machine::blocking(describe).await.map_err(|error| ApiError::new(ErrorCode::ShuttingDown, error.to_string()))
}

const THE_CLUSTER: (ResourceType, &str) = (ResourceType::Cluster, CLUSTER);

macro_rules! methods {
    (
        commands { $($command:ident: $asked:ty => $done:ty;)* }
        others { $($other:ident: $request:ty => $response:ty, $options:expr, $named:expr;)* }
    ) => {
        #[tonic::async_trait]
        impl Admin for AdminForward {
            type CommandsStream = Answers;

            async fn commands(&self, request: Request<Streaming<CommandRequest>>) -> Result<Response<Answers>, Status> {
                let client = self.for_client(&request);
                let stopping = self.stop.clone().cancelled_owned();
                let ended = login_ends(Arc::clone(&client.caller.session), Arc::clone(&self.images));
                let stop = async move {
                    tokio::select! {
                        () = stopping => {}
                        () = ended => {}
                    }
                };
                Ok(Response::new(self.performing.answers(&client, request.into_inner(), stop)))
            }

            $(async fn $command(&self, request: Request<$asked>) -> Result<Response<$done>, Status> {
                transport::commands::execute(&self.for_client(&request), request).await
            })*

            $(async fn $other(&self, request: Request<$request>) -> Result<Response<$response>, Status> {
                let caller = caller(Listener::Client, request.extensions());
                let message = request.into_inner();
                let named: fn(&$request) -> (ResourceType, &str) = $named;
                let (resource, name) = named(&message);
                caller.check(&self.images.load(), resource, name).map_err(status)?;
                let operation = |calls: Arc<Calls>| {
                    let (mut client, message) = (admin_client(calls.channel()), message.clone());
                    async move { client.$other(message).await }
                };
                self.controllers.call($options, operation).await.map(Response::new).map_err(status)
            })*

            async fn metadata_hash(
                &self,
                request: Request<MetadataHashRequest>,
            ) -> Result<Response<MetadataHashResponse>, Status> {
                caller(Listener::Client, request.extensions()).check_cluster(&self.images.load()).map_err(status)?;
                self.own_hash().await.map(Response::new).map_err(status)
            }

            async fn change_voters(
                &self,
                request: Request<ChangeVotersRequest>,
            ) -> Result<Response<ChangeVotersResponse>, Status> {
                let caller = caller(Listener::Client, request.extensions());
                let message = request.into_inner();
                caller.check_cluster(&self.images.load()).map_err(status)?;
                let operation = |calls: Arc<Calls>| {
                    let (mut client, message) = (admin_client(calls.channel()), message.clone());
                    async move { client.change_voters(message).await }
                };
                let audited = (!message.dry_run).then(|| caller.begin_change(&message));
                let changed = self.controllers.call(change(), operation).await;
                if let Some(audited) = audited {
                    audited.end(changed.as_ref().err());
                }
                changed.map(Response::new).map_err(status)
            }

            async fn describe_topics(
                &self,
                request: Request<DescribeTopicsRequest>,
            ) -> Result<Response<DescribeTopicsResponse>, Status> {
                let caller = caller(Listener::Client, request.extensions());
                let (mut message, image) = (request.into_inner(), self.images.load());
                // Without metadata, every topic would look unauthorized. Return an error that the client retries.
                has_metadata(&image).map_err(status)?;
                let mut unseen = Vec::new();
                message.names.retain(|name| match hidden(&caller, &image, name) {
                    Some(topic) => {
                        unseen.push(topic);
                        false
                    }
                    None => true,
                });
                if message.names.is_empty() && !unseen.is_empty() {
                    return Ok(Response::new(DescribeTopicsResponse { topics: unseen, batch_no: image.batch_no.0 }));
                }
                let operation = |calls: Arc<Calls>| {
                    let (mut client, message) = (admin_client(calls.channel()), message.clone());
                    async move { client.describe_topics(message).await }
                };
                let answer = if message.as_last_seen {
                    describe_last_seen(Arc::clone(&image), message.clone()).await
                } else {
                    self.controllers.call(lookup(), operation).await
                };
                let mut answer = answer.map_err(status)?;
                answer.topics.retain(|topic| caller.may_see(&image, ResourceType::Topic, &topic.name));
                let describing = caller.calling(const { Method::of("admin.DescribeConfigs") });
                for topic in &mut answer.topics {
                    if !describing.may_see(&image, ResourceType::Topic, &topic.name) {
                        topic.configs.clear();
                    }
                }
                answer.topics.extend(unseen);
                Ok(Response::new(answer))
            }
        }
    };
}

methods! {
    commands {
        create_topic: CreateTopicRequest => CreateTopicResponse;
        delete_topic: DeleteTopicRequest => DeleteTopicResponse;
        create_partitions: CreatePartitionsRequest => CreatePartitionsResponse;
        alter_configs: AlterConfigsRequest => AlterConfigsResponse;
        elect_leaders: ElectLeadersRequest => ElectLeadersResponse;
        shutdown_broker: ShutdownBrokerRequest => ShutdownBrokerResponse;
        reassign: ReassignRequest => ReassignResponse;
    }
    others {
        describe_configs: DescribeConfigsRequest => DescribeConfigsResponse, lookup(),
            |request| config_resource(request.kind, &request.name);
        describe_cluster: DescribeClusterRequest => DescribeClusterResponse, lookup(), |_| THE_CLUSTER;
        describe_quorum: DescribeQuorumRequest => DescribeQuorumResponse, question(), |_| THE_CLUSTER;
        list_reassignments: ListReassignmentsRequest => ListReassignmentsResponse, lookup(), |_| THE_CLUSTER;
        describe_balance: DescribeBalanceRequest => DescribeBalanceResponse, lookup(), |_| THE_CLUSTER;
        explain_partition: ExplainPartitionRequest => ExplainPartitionResponse, lookup(),
            |request| (ResourceType::Topic, &request.topic);
        describe_sites: DescribeSitesRequest => DescribeSitesResponse, lookup(), |_| THE_CLUSTER;
        list_demotions: ListDemotionsRequest => ListDemotionsResponse, lookup(), |_| THE_CLUSTER;
        list_events: ListEventsRequest => ListEventsResponse, lookup(), |_| THE_CLUSTER;
        await_applied: AwaitAppliedRequest => AwaitAppliedResponse, lookup(), |_| THE_CLUSTER;
    }
}
