//! Questions that get an answer even if no controller is active.
//!
//! The usual request goes out first. If it is not answered at once, brokers are asked as well what they can find out by
//! themselves. That also finds a broker that can forward the request, if the first one is silent or cut off.

use super::Admin;
use super::calls::refused;
use crate::config::show_address;
use crate::error::Error;
use crate::limits::{
    ADMIN_ATTEMPT_MS, INSPECTED_MAX, INSPECTION_DELAY_MS, INSPECTION_ROUND_MS, LEAD_CONFIRMED_MS, OUTAGE_CERTAIN_MS,
    POLL_PAUSE_MS, SEAL_SURVEY_MS,
};
use crate::nodes::Node;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::record::Endpoint;
use protocol::rpc::pb::admin::v1 as pb;
use protocol::rpc::pb::diagnosis::v1::{
    Contact, InspectRequest, InspectResponse, MeasureRequest, MeasureResponse, PreviewDeletionRequest,
    PreviewDeletionResponse, WhoAmIRequest, WhoAmIResponse,
};
use protocol::rpc::pb::recovery::v1::SurveyRequest;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// The active controller's answer, or what is known without one.
#[derive(Debug, Clone)]
#[allow(clippy::large_enum_variant, reason = "there is one for each question, and applications match on it")]
pub enum Diagnosed<A> {
    /// There is an active controller.
    Answer(A),
    /// None could be reached.
    Outage(Outage),
}

/// What nodes have said while none of them reached an active controller. At least one field is not empty.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Outage {
    /// What each broker that answered has found out, by its id.
    pub inspections: BTreeMap<u32, InspectResponse>,
    /// The quorum as a node has described it that cannot inspect: a controller, or a broker of an older release.
    pub quorum: Option<pb::DescribeQuorumResponse>,
    /// Addresses of brokers that run, but have had no metadata since their start.
    pub without_metadata: BTreeSet<String>,
}

impl Outage {
    /// The inspection with the newest metadata and, among those, the most brokers that answer.
    pub fn best(&self) -> Option<&InspectResponse> {
        self.inspections.values().rev().max_by_key(|inspection| {
            let answering = inspection.brokers.iter().filter(|broker| broker.contact() == Contact::Answers).count();
            let metadata = inspection.cluster.as_ref().map(|c| (c.cluster.as_ref().map(|c| c.incarnation), c.batch_no));
            (metadata, answering)
        })
    }

    /// The voters, as last known.
    pub fn known_quorum(&self) -> Option<&pb::DescribeQuorumResponse> {
        self.best().and_then(|inspection| inspection.quorum.as_ref()).or(self.quorum.as_ref())
    }

    /// The seals that any broker has seen, by the id of the controller.
    fn seals(&self) -> BTreeMap<u32, String> {
        let controllers = self.inspections.values().flat_map(|inspection| &inspection.controllers);
        controllers.filter(|c| !c.sealed_for.is_empty()).map(|c| (c.id, c.sealed_for.clone())).collect()
    }

    /// Brokers that may know better than those that were asked: the ones with a lease, then the silent ones.
    fn leads(&self) -> Vec<Endpoint> {
        let brokers = || self.best().into_iter().flat_map(|inspection| &inspection.brokers);
        let leased = brokers().filter(|broker| broker.lease.is_some_and(|lease| lease.has_lease));
        let leads = leased.chain(brokers().filter(|broker| broker.contact() == Contact::Silent));
        leads.filter_map(|broker| Endpoint::try_from(broker.client.clone()?).ok()).take(INSPECTED_MAX).collect()
    }
}

/// What one node has said in one round.
enum Said<A> {
    Answer(A),
    /// It reaches an active controller, which has not answered yet.
    Active,
    Inspection(Box<InspectResponse>),
    Quorum(pb::DescribeQuorumResponse),
    NoMetadata(String),
    Nothing,
}

/// Sends the question to one node, once.
type Direct<A> = fn(Node, Duration) -> BoxFuture<'static, Option<A>>;

/// Whether this is the answer of a leader that a majority has answered lately.
fn is_confirmed(quorum: &pb::DescribeQuorumResponse) -> bool {
    let most_ms = LEAD_CONFIRMED_MS.min(OUTAGE_CERTAIN_MS.cast_signed());
    quorum.answered_by_leader && (0..=most_ms).contains(&quorum.last_quorum_ack_ms)
}

impl Admin {
    /// Like [`Admin::describe_cluster`], but if no controller is active it says within three seconds what brokers know.
    pub async fn cluster_or_outage(&self) -> Result<Diagnosed<pb::DescribeClusterResponse>, Error> {
        let direct: Direct<_> = |node, within| {
            Box::pin(async move { node.describe_cluster(pb::DescribeClusterRequest {}, within).await.ok() })
        };
        self.diagnose(self.describe_cluster(), direct).await
    }

    /// Like [`Admin::describe_quorum`], but the answer names a leader only if that one has confirmed it. Otherwise it says
    /// within three seconds what brokers know.
    pub async fn quorum_or_outage(&self) -> Result<Diagnosed<pb::DescribeQuorumResponse>, Error> {
        let direct: Direct<_> = |node, within| {
            Box::pin(async move {
                node.describe_quorum(pb::DescribeQuorumRequest {}, within).await.ok().filter(is_confirmed)
            })
        };
        let end = Instant::now() + Duration::from_millis(self.timeout_ms);
        let usual = async {
            loop {
                let quorum = self.describe_quorum().await?;
                if self.has_leader(&quorum, Duration::from_millis(INSPECTION_ROUND_MS)).await {
                    return Ok(quorum);
                }
                if Instant::now() >= end {
                    return Ok(pb::DescribeQuorumResponse { leader_id: 0, ..quorum });
                }
                sleep(Duration::from_millis(POLL_PAUSE_MS)).await;
            }
        };
        self.diagnose(usual, direct).await
    }

    /// The ids of the controllers that a failover has sealed, each with the data centre that was taken for lost. Brokers pass that
    /// on. Nodes of older releases do not, so the controllers are also asked directly.
    pub async fn sealed_controllers(&self, outage: &Outage) -> BTreeMap<u32, String> {
        let mut asked = Vec::new();
        for controller in outage.best().map(|best| best.controllers.as_slice()).unwrap_or_default() {
            let address = controller.endpoint.clone().and_then(|address| Endpoint::try_from(address).ok());
            let node = address.and_then(|address| self.cluster.nodes().node(&address).ok());
            let Some(node) = node.filter(|_| controller.contact() == Contact::Answers) else { continue };
            asked.push(async move {
                let answer = node.survey(SurveyRequest::default(), Duration::from_millis(SEAL_SURVEY_MS)).await.ok()?;
                Some((answer.controller_id, answer.seal?.lost))
            });
        }
        outage.seals().into_iter().chain(join_all(asked).await.into_iter().flatten()).collect()
    }

    /// Whether the leader in this description leads a majority. Followers go on naming a leader that has died.
    async fn has_leader(&self, quorum: &pb::DescribeQuorumResponse, within: Duration) -> bool {
        if quorum.answered_by_leader {
            return is_confirmed(quorum);
        }
        let leader = quorum.voters.iter().find(|voter| voter.id == quorum.leader_id);
        let address = leader.and_then(|voter| Endpoint::try_from(voter.endpoint.clone()?).ok());
        let Some(node) = address.and_then(|address| self.cluster.nodes().node(&address).ok()) else { return false };
        node.describe_quorum(pb::DescribeQuorumRequest {}, within).await.is_ok_and(|answer| is_confirmed(&answer))
    }

    async fn diagnose<A>(
        &self,
        usual: impl Future<Output = Result<A, Error>>,
        direct: Direct<A>,
    ) -> Result<Diagnosed<A>, Error> {
        let mut outage = Outage::default();
        let outcome = tokio::select! {
            biased;
            outcome = usual => outcome.map(Some),
            answer = self.inspect_until_certain(direct, &mut outage) => Ok(answer),
        };
        match outcome {
            Ok(Some(answer)) => Ok(Diagnosed::Answer(answer)),
            Ok(None) => Ok(Diagnosed::Outage(outage)),
            // The caller has allowed less time than it takes to be certain.
            Err(error) if error.is_retriable() && outage != Outage::default() => Ok(Diagnosed::Outage(outage)),
            Err(error) => Err(error),
        }
    }

    /// Asks nodes in rounds. Returns None once no node has reached an active controller for longer than an election takes.
    /// Does not return while no node says anything.
    async fn inspect_until_certain<A>(&self, direct: Direct<A>, outage: &mut Outage) -> Option<A> {
        let certain_at = Instant::now() + Duration::from_millis(OUTAGE_CERTAIN_MS);
        sleep(Duration::from_millis(INSPECTION_DELAY_MS)).await;
        loop {
            let begun = Instant::now();
            let end =
                begun + Duration::from_millis(if begun < certain_at { INSPECTION_ROUND_MS } else { ADMIN_ATTEMPT_MS });
            let leads = outage.leads().into_iter().filter_map(|address| self.cluster.nodes().node(&address).ok());
            let nodes = self.cluster.candidates().into_iter().take(INSPECTED_MAX).chain(leads);
            let nodes: BTreeMap<String, Node> = nodes.map(|node| (node.address(), node)).collect();
            let mut answers: FuturesUnordered<_> =
                nodes.into_values().map(|node| self.inspect(node, direct, end)).collect();
            let mut is_active = false;
            while let Some(said) = answers.next().await {
                match said {
                    Said::Answer(answer) => return Some(answer),
                    Said::Active => is_active = true,
                    Said::Inspection(inspection) => _ = outage.inspections.insert(inspection.broker_id, *inspection),
                    Said::Quorum(quorum) => outage.quorum = Some(quorum),
                    Said::NoMetadata(address) => _ = outage.without_metadata.insert(address),
                    Said::Nothing => {}
                }
            }
            if is_active {
                *outage = Outage::default();
            }
            sleep_until(begun + Duration::from_millis(INSPECTION_DELAY_MS)).await;
            if Instant::now() >= certain_at && *outage != Outage::default() {
                return None;
            }
        }
    }

    async fn inspect<A>(&self, node: Node, direct: Direct<A>, end: Instant) -> Said<A> {
        let left = || end.saturating_duration_since(Instant::now());
        match node.clone().inspect(InspectRequest {}, left()).await {
            Ok(inspection) if !inspection.reaches_active_controller => return Said::Inspection(Box::new(inspection)),
            Ok(_) => {}
            Err(error) if error.code == ErrorCode::LeaderNotAvailable => return Said::NoMetadata(node.address()),
            // It has no such service.
            Err(error) if error.code == ErrorCode::InvalidRequest => {
                let Ok(quorum) = node.clone().describe_quorum(pb::DescribeQuorumRequest {}, left()).await else {
                    return Said::Nothing;
                };
                if !self.has_leader(&quorum, left()).await {
                    return Said::Quorum(quorum);
                }
            }
            Err(_) => return Said::Nothing,
        }
        direct(node, left()).await.map_or(Said::Active, Said::Answer)
    }

    /// As whom the cluster serves this client. Every address is tried once. Errors: `NotLoggedIn`.
    pub async fn who_am_i(&self) -> Result<WhoAmIResponse, Error> {
        self.cluster.await_home(self.timeout_ms).await?;
        Ok(self.cluster.ask_any(WhoAmIRequest {}, Node::who_am_i).await?.1)
    }

    /// Asks every active broker, once, for the offsets and sizes of the partitions that it leads and the committed offsets of the groups
    /// that it coordinates. Returns each broker's answer by its id, or why it gave none. What this client may not describe is left out.
    pub async fn measure(&self) -> Result<BTreeMap<u32, Result<MeasureResponse, Error>>, Error> {
        let routing = self.routing().await?;
        let active = routing.brokers().iter().filter(|(_, broker)| !broker.fenced);
        let (ids, calls): (Vec<u32>, Vec<_>) = active
            .map(|(id, broker)| (*id, self.call_at("measure", &broker.address, MeasureRequest {}, Node::measure)))
            .unzip();
        Ok(ids.into_iter().zip(join_all(calls).await).collect())
    }

    /// Asks every active broker what a change of configs would delete in the partitions that it leads, once it has applied
    /// metadata batch `batch_no`. Returns each broker's answer, or why it gave none within three seconds.
    pub async fn preview_deletion(
        &self,
        change: pb::AlterConfigsRequest,
        batch_no: u64,
    ) -> Result<Vec<Result<PreviewDeletionResponse, Error>>, Error> {
        const WHAT: &str = "preview deletion";
        let end = Instant::now() + Duration::from_millis(ADMIN_ATTEMPT_MS);
        let late = |_| {
            let error = ApiError::new(ErrorCode::Timeout, "no broker has said which brokers there are");
            Err(refused(WHAT, self.cluster.config().bootstrap.first().map(show_address).unwrap_or_default(), error))
        };
        let routing = timeout_at(end, self.routing()).await.unwrap_or_else(late)?;
        let request = PreviewDeletionRequest { change: Some(change), batch_no };
        let active = routing.brokers().values().filter(|broker| !broker.fenced);
        let ask = |address| self.call_at(WHAT, address, request.clone(), Node::preview_deletion);
        Ok(join_all(active.map(|broker| ask(&broker.address))).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leader_that_a_majority_answers_is_confirmed() {
        let quorum = |answered_by_leader, last_quorum_ack_ms| {
            is_confirmed(&pb::DescribeQuorumResponse { answered_by_leader, last_quorum_ack_ms, ..Default::default() })
        };
        assert!(quorum(true, 50));
        assert_eq!([quorum(true, 2_000), quorum(true, -1), quorum(false, -1)], [false; 3]);
    }
}
