//! Administration. Commands go through the decider. Questions about the image are answered by the active controller only, and only
//! while no other controller can be active. Every controller describes the quorum as it sees it, and its own metadata hash.

use super::{Answer, Context, admin_wire, forecasts};
use crate::clock;
use crate::decide::admin::{ConfigTarget, config_target};
use crate::decide::command::{Command, Execute, Reply};
use crate::decide::survival::explain;
use crate::decide::{check_fields, events, lookup};
use crate::health;
use crate::limits::{APPLIED_CHECK_INTERVAL, APPLIED_WAIT_MAX, MEMBER_ANSWER_DEADLINE, MEMBERSHIP_DEADLINE};
use crate::quorum::{ChangeError, VoterChange};
use access::Secret;
use access::limits::SECRET_BYTES;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::BatchNo;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::snapshot;
use protocol::rpc::commands::{AdminCommand, AdminOutcome};
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1::admin_server::Admin;
use protocol::rpc::pb::admin::v1::*;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};
use transport::commands::{Answers, Executor, execute};
use transport::machine;

#[derive(Clone)]
pub(super) struct AdminService(pub(super) Arc<Context>);

impl Context {
    /// The committed image, if this controller may answer questions from it.
    fn readable(&self) -> Result<Arc<MetadataImage>, ApiError> {
        if self.decider.may_read() { Ok(self.feed.image()) } else { Err(self.decider.not_controller()) }
    }

    /// Asks every controller which versions of the metadata it supports.
    async fn version_support(&self) -> Result<Vec<NodeSupport>, ApiError> {
        self.readable()?;
        let members = self.quorum.members(MEMBER_ANSWER_DEADLINE).await.into_iter();
        let support = members.map(|member| NodeSupport {
            controller: true,
            id: member.voter.id,
            highest: member.highest_version.unwrap_or(0).into(),
            runs: member.highest_version.is_some(),
        });
        Ok(support.collect())
    }
}

fn change_error(error: &ChangeError) -> ApiError {
    let code = match error {
        ChangeError::NotLeader => ErrorCode::NotController,
        ChangeError::InProgress | ChangeError::Moved => ErrorCode::MembershipInProgress,
        ChangeError::Invalid { field, value, limit } => {
            return ApiError::bad(ErrorCode::InvalidRequest, field, value, limit);
        }
        ChangeError::Layout(_) | ChangeError::Tolerance(_) => ErrorCode::VoterLayoutRefused,
        ChangeError::NotCaughtUp { .. } => ErrorCode::VoterNotCaughtUp,
        ChangeError::Unknown(_) => ErrorCode::OutcomeUnknown,
    };
    ApiError::new(code, error.to_string())
}

impl Executor for AdminService {
    async fn execute(&self, command: AdminCommand) -> Result<AdminOutcome, Status> {
        check_fields(&command)?;
        let controllers = match command {
            AdminCommand::UpgradeCluster(_) => self.0.version_support().await?,
            _ => Vec::new(),
        };
        let (id, seed, at_ms) = (machine::uuid_v7(), machine::random(), clock::wall());
        let secret = Secret(machine::secret_bytes::<SECRET_BYTES>().to_vec());
        let request = Execute { command, id, seed, at_ms, controllers, secret };
        match self.0.ask(Command::Execute(Box::new(request))).await? {
            Reply::Executed(outcome) => Ok(outcome),
            other => Err(other.unexpected().into()),
        }
    }
}

#[tonic::async_trait]
impl Admin for AdminService {
    type CommandsStream = Answers;

    async fn commands(&self, request: Request<Streaming<CommandRequest>>) -> Answer<Answers> {
        let stop = self.0.stopping.clone().cancelled_owned();
        Ok(Response::new(self.0.performing.answers(self, request.into_inner(), stop)))
    }

    async fn create_topic(&self, request: Request<CreateTopicRequest>) -> Answer<CreateTopicResponse> {
        execute(self, request).await
    }

    async fn delete_topic(&self, request: Request<DeleteTopicRequest>) -> Answer<DeleteTopicResponse> {
        execute(self, request).await
    }

    async fn create_partitions(&self, request: Request<CreatePartitionsRequest>) -> Answer<CreatePartitionsResponse> {
        execute(self, request).await
    }

    async fn alter_configs(&self, request: Request<AlterConfigsRequest>) -> Answer<AlterConfigsResponse> {
        execute(self, request).await
    }

    async fn elect_leaders(&self, request: Request<ElectLeadersRequest>) -> Answer<ElectLeadersResponse> {
        execute(self, request).await
    }

    async fn shutdown_broker(&self, request: Request<ShutdownBrokerRequest>) -> Answer<ShutdownBrokerResponse> {
        execute(self, request).await
    }

    async fn reassign(&self, request: Request<ReassignRequest>) -> Answer<ReassignResponse> {
        execute(self, request).await
    }

    async fn describe_topics(&self, request: Request<DescribeTopicsRequest>) -> Answer<DescribeTopicsResponse> {
        let request = request.into_inner();
        let image = self.0.readable()?;
        let batch_no = image.batch_no.0;
        let described = machine::blocking(move || {
            let describe = |t| protocol::rpc::topics::describe_topic(&image, t, request.with_partitions);
            if request.names.is_empty() {
                image.topics.iter().filter(|t| t.is_live() || request.include_deleted).map(describe).collect()
            } else {
                let named = request.names.iter();
                named
                    .map(|n| lookup::topic(&image, n).map_or_else(|e| admin_wire::unknown_topic(n, e), describe))
                    .collect()
            }
        });
        let topics = described.await.map_err(|e| ApiError::new(ErrorCode::ShuttingDown, e.to_string()))?;
        self.0.readable()?;
        Ok(Response::new(DescribeTopicsResponse { topics, batch_no }))
    }

    async fn describe_configs(&self, request: Request<DescribeConfigsRequest>) -> Answer<DescribeConfigsResponse> {
        let request = request.into_inner();
        let image = self.0.readable()?;
        let resource = match config_target(request.kind, &request.name)? {
            ConfigTarget::Cluster => ConfigResource::Cluster,
            ConfigTarget::Broker(id) => ConfigResource::Broker(id),
            ConfigTarget::Topic(name) => ConfigResource::Topic(lookup::topic(&image, name)?.id),
            ConfigTarget::Group(group) => {
                let entries = admin_wire::group_config_values(&image, group);
                return Ok(Response::new(DescribeConfigsResponse { entries }));
            }
        };
        let entries = admin_wire::config_values(&image, resource);
        Ok(Response::new(DescribeConfigsResponse { entries }))
    }

    async fn describe_cluster(&self, _: Request<DescribeClusterRequest>) -> Answer<DescribeClusterResponse> {
        self.0.readable()?;
        let (image, counts) = self.0.scans.cluster_counts.of(&self.0.feed, admin_wire::cluster_counts).await?;
        // Check leadership again: counting takes a while, and another controller may have become active meanwhile.
        self.0.readable()?;
        let sessions = self.0.decider.sessions().lock().clone();
        let now = transport::clock::now();
        let found = health::findings(&self.0).await?;
        let brokers = image.brokers.iter().map(|b| admin_wire::broker(&image, &sessions, b, now)).collect();
        Ok(Response::new(DescribeClusterResponse {
            cluster: Some(convert::cluster_ref(self.0.cluster_id, image.cluster.incarnation)),
            batch_no: image.batch_no.0,
            metadata_version: u32::from(image.cluster.metadata_version),
            active_controller: self.0.quorum.me().id,
            brokers,
            topics: counts.topics,
            partitions: counts.partitions,
            offline_partitions: counts.offline,
            under_replicated: counts.under_replicated,
            under_min_isr: counts.under_min_isr,
            health: Some(admin_wire::health(found, self.0.health.links(&image), sessions.backup.figures(&image, now))),
        }))
    }

    async fn describe_quorum(&self, _: Request<DescribeQuorumRequest>) -> Answer<DescribeQuorumResponse> {
        let quorum = admin_wire::quorum(self.0.quorum.me(), self.0.quorum.status());
        let lost_changes = self.0.decider.lost_changes().unwrap_or_default();
        let sealed_for = self.0.succession.standing().seal.map(|seal| seal.lost).unwrap_or_default();
        Ok(Response::new(DescribeQuorumResponse { lost_changes, sealed_for, ..quorum }))
    }

    async fn change_voters(&self, request: Request<ChangeVotersRequest>) -> Answer<ChangeVotersResponse> {
        let request = request.into_inner();
        let change = VoterChange {
            add: request.add.into_iter().map(admin_wire::voter).collect::<Result<_, _>>()?,
            remove: request.remove.iter().map(|v| admin_wire::voter_id("remove", v)).collect::<Result<_, _>>()?,
            force: request.force,
            dry_run: request.dry_run,
        };
        let changed = self.0.quorum.change_voters(change, MEMBERSHIP_DEADLINE).await;
        let changed = changed.map_err(|e| self.0.with_hint(change_error(&e)))?;
        Ok(Response::new(ChangeVotersResponse {
            verdicts: changed.verdicts.into_iter().map(admin_wire::verdict).collect(),
            voters: changed.voters.into_iter().map(admin_wire::voter_wire).collect(),
        }))
    }

    async fn describe_balance(&self, request: Request<DescribeBalanceRequest>) -> Answer<DescribeBalanceResponse> {
        self.0.readable()?;
        let described = crate::balancer::status(&self.0, request.into_inner().preview).await?;
        self.0.readable()?;
        Ok(Response::new(described))
    }

    async fn list_reassignments(&self, _: Request<ListReassignmentsRequest>) -> Answer<ListReassignmentsResponse> {
        let image = self.0.readable()?;
        let standing = self.0.decider.sessions().lock().standing().clone();
        let moves = machine::blocking(move || admin_wire::reassignments(&image, &standing)).await;
        let moves = moves.map_err(|e| ApiError::new(ErrorCode::ShuttingDown, e.to_string()))?;
        self.0.readable()?;
        Ok(Response::new(moves))
    }

    async fn explain_partition(&self, request: Request<ExplainPartitionRequest>) -> Answer<ExplainPartitionResponse> {
        let request = request.into_inner();
        let image = self.0.readable()?;
        let (voters, sessions) = (forecasts::voters(&self.0), self.0.decider.sessions().lock().clone());
        let now = clock::now();
        let explain =
            move || explain::explain_partition(&image, &sessions, now, &voters, &request.topic, request.partition);
        Ok(Response::new(machine::blocking(explain).await.map_err(forecasts::stopped)??))
    }

    async fn describe_sites(&self, request: Request<DescribeSitesRequest>) -> Answer<DescribeSitesResponse> {
        self.0.readable()?;
        let request = request.into_inner();
        let sites = match request.lost_brokers.is_empty() && request.lost_controllers.is_empty() {
            true => forecasts::describe(&self.0, request.area, crate::limits::FORECAST_WAIT).await?,
            false => forecasts::describe_loss(&self.0, &request).await?,
        };
        self.0.readable()?;
        Ok(Response::new(sites))
    }

    async fn list_demotions(&self, _: Request<ListDemotionsRequest>) -> Answer<ListDemotionsResponse> {
        let image = self.0.readable()?;
        let avoided = self.0.decider.sessions().lock().avoided(&image, transport::clock::now());
        let open_to_elr = self.0.decider.sessions().lock().open_to_elr();
        let described =
            machine::blocking(move || crate::decide::membership::maintenance::describe(&image, &avoided, &open_to_elr));
        Ok(Response::new(ListDemotionsResponse { demotions: described.await.map_err(forecasts::stopped)? }))
    }

    async fn list_events(&self, request: Request<ListEventsRequest>) -> Answer<ListEventsResponse> {
        let image = self.0.readable()?;
        Ok(Response::new(events::list(&image, request.into_inner().since_ms)?))
    }

    async fn await_applied(&self, request: Request<AwaitAppliedRequest>) -> Answer<AwaitAppliedResponse> {
        let AwaitAppliedRequest { batch_no, within_ms } = request.into_inner();
        let end = Instant::now() + Duration::from_millis(within_ms.into()).min(APPLIED_WAIT_MAX);
        loop {
            let image = self.0.readable()?;
            let behind = self.0.decider.sessions().lock().yet_to_apply(&image, BatchNo(batch_no));
            if behind.is_empty() || Instant::now() >= end {
                return Ok(Response::new(AwaitAppliedResponse { behind: convert::brokers_wire(&behind) }));
            }
            tokio::time::sleep(APPLIED_CHECK_INTERVAL).await;
        }
    }

    async fn metadata_hash(&self, _: Request<MetadataHashRequest>) -> Answer<MetadataHashResponse> {
        let (image, image_hash) = self.0.scans.image_hash.of(&self.0.feed, snapshot::image_hash).await?;
        Ok(Response::new(MetadataHashResponse {
            node_id: self.0.quorum.me().id,
            batch_no: image.batch_no.0,
            chain_hash: image.chain_hash,
            image_hash,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::error::{Effect, Next};

    #[test]
    fn the_error_for_a_voter_that_did_not_catch_up_names_it_and_advises_against_a_retry() {
        let voter = crate::quorum::VoterId::from(4);
        let error = change_error(&ChangeError::NotCaughtUp { voter, waited: Duration::from_secs(60) });
        assert_eq!((error.code.effect(), error.code.next()), (Effect::None, Next::GiveUp), "{error}");
        assert!(error.message.contains(&voter.to_string()) && error.message.contains("reachable"), "{error}");
    }
}
