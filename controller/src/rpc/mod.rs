//! The controller's gRPC services. They make the ids, seeds and times that commands need, and check cluster and incarnation of every
//! message between nodes before they read anything else in it.

mod admin;
pub(crate) mod admin_wire;
pub(crate) mod derived;
mod failover;
pub(crate) mod forecasts;
pub(crate) mod http;
mod lifecycle;
pub(crate) mod lifecycle_wire;
mod metadata;
mod peers;
mod raft;
pub(crate) mod raft_client;
mod recovery;

use crate::decider::DeciderHandle;
use crate::feed::Feed;
use crate::health::Health;
use crate::quorum::Quorum;
use crate::succession::Succession;
use admin_wire::ClusterCounts;
use derived::CachedScan;
use protocol::error::{ApiError, ErrorCode};
use protocol::identity::NodeRole;
use protocol::rpc::convert;
use protocol::rpc::pb::common::v1::ClusterRef;
use protocol::timers::Timers;
pub(crate) use raft::IncomingSnapshot;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::Semaphore;
use tonic::service::Routes;
use tonic_health::pb::health_server::{Health as Serving, HealthServer};
use transport::commands::CommandRunner;
use transport::peer::Guard;
use transport::recovery::Consent;
use transport::server;
use uuid::Uuid;

type Answer<T> = Result<tonic::Response<T>, tonic::Status>;

/// What the services share.
pub(crate) struct Context {
    pub(crate) cluster_id: Uuid,
    /// Checks who calls.
    pub(crate) guard: Guard,
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) feed: Arc<Feed>,
    pub(crate) decider: DeciderHandle,
    pub(crate) timers: Timers,
    pub(crate) scans: ImageScans,
    pub(crate) forecasts: forecasts::Forecasts,
    pub(crate) health: Health,
    pub(crate) disk_counters: Arc<crate::disk_counters::DiskCounters>,
    pub(crate) shutdowns: crate::history_check::Shutdowns,
    pub(crate) balancer: crate::balancer::Balancer,
    pub(crate) reception: IncomingSnapshot,
    /// The recovery of lost controllers that this node has consented to.
    pub(crate) consent: Consent,
    pub(crate) succession: Arc<Succession>,
    /// Carries out admin commands that come on streams.
    pub(crate) performing: CommandRunner,
    /// Number of the last heartbeat stream.
    pub(crate) streams: AtomicU64,
    pub(crate) heartbeat_places: Arc<Semaphore>,
    pub(crate) feed_places: Arc<Semaphore>,
    /// Cancelled when the node stops, which ends long streams.
    pub(crate) stopping: tokio_util::sync::CancellationToken,
}

/// Cached results that take a scan of the whole image.
#[derive(Default)]
pub(crate) struct ImageScans {
    cluster_counts: CachedScan<ClusterCounts>,
    image_hash: CachedScan<u64>,
    feed_snapshot: CachedScan<metadata::EncodedImage>,
}

impl Context {
    /// Checks that the sender belongs to the same cluster and incarnation. With `may_be_new`, either side may not know its
    /// incarnation yet (0, before its first image).
    fn check(&self, given: Option<&ClusterRef>, may_be_new: bool) -> Result<(), ApiError> {
        let ours = self.feed.image().cluster.incarnation;
        let theirs = given.map_or(0, |c| c.incarnation);
        if let Some(successor) = self.succession.successor() {
            // The refusal names the successor, so that brokers of the old incarnation stop serving.
            convert::check_cluster(given, self.cluster_id, if theirs == 0 { 0 } else { successor })?;
            return Err(ApiError::new(ErrorCode::NotController, "this controller's incarnation has ended"));
        }
        let expected = if may_be_new && (ours == 0 || theirs == 0) { theirs } else { ours };
        convert::check_cluster(given, self.cluster_id, expected)
    }

    /// Like [`Self::check`], for commands, which only the active controller accepts.
    fn check_command(&self, given: Option<&ClusterRef>) -> Result<(), ApiError> {
        if !self.feed.image().cluster.is_formed() {
            return Err(self.decider.not_controller());
        }
        self.check(given, false)?;
        if self.decider.is_active() { Ok(()) } else { Err(self.decider.not_controller()) }
    }

    fn with_hint(&self, error: ApiError) -> ApiError {
        if error.code == ErrorCode::NotController { error.with_hint(self.decider.hint()) } else { error }
    }
}

/// Every service of the controller listener. Under TLS, administration is open to every certificate of the node CA; other services are
/// for nodes of one role.
pub(crate) fn routes<H: Serving>(context: &Arc<Context>, health: HealthServer<H>) -> Routes {
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(protocol::rpc::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1()
        .expect("the build has checked these descriptors");
    let only = context.guard;
    let (controllers, brokers) = (Some(NodeRole::Controller), Some(NodeRole::Broker));
    Routes::new(server::other(health))
        .add_service(server::other(reflection))
        .add_service(only.only(controllers, server::raft(raft::RaftService(Arc::clone(context)))))
        .add_service(only.only(None, server::metadata(metadata::MetadataService(Arc::clone(context)))))
        .add_service(only.only(brokers, server::lifecycle(lifecycle::LifecycleService(Arc::clone(context)))))
        .add_service(only.only(controllers, server::succession(failover::FailoverService(Arc::clone(context)))))
        .add_service(server::failover(failover::FailoverService(Arc::clone(context))))
        .add_service(server::recovery(recovery::RecoveryService(Arc::clone(context))))
        .add_service(server::admin(admin::AdminService(Arc::clone(context))))
}
