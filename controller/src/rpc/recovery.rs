//! Tells a recovery of lost controllers what this one has of the metadata log. Every controller answers, active or not.

use super::{Answer, Context};
use crate::quorum::{Lead, VoterSpec};
use crate::succession::absentees::absentees;
use crate::succession::{is_in, voter_wire};
use protocol::error::{ApiError, ErrorCode};
use protocol::locality::DataCentre;
use protocol::metadata::record::Endpoint;
use protocol::rpc::convert;
use protocol::rpc::pb::recovery::v1::recovery_server::Recovery;
use protocol::rpc::pb::recovery::v1::{
    CopyImageRequest, DismissSetAsideRequest, DismissSetAsideResponse, SurveyRequest, SurveyResponse, VoterSet,
};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response};
use transport::recovery::{ImageStream, send_image};

pub(super) struct RecoveryService(pub(super) Arc<Context>);

/// Time since this controller heard from a leader in another data centre. One in its own goes on sending heartbeats after it has lost its
/// majority, so they prove nothing; that leader says itself whether it is active.
fn distant_leader_heard_ago(context: &Context) -> Option<Duration> {
    let here = DataCentre::of(&context.succession.locality);
    let is_here = match &*context.quorum.lead().borrow() {
        Lead::Other { node, .. } => is_in(&node.locality, &here),
        Lead::Me { .. } => true,
        Lead::Nobody => false,
    };
    context.quorum.leader_heard_ago().filter(|_| !is_here)
}

/// What this controller has. If `recovery` is not empty, it is asked for its consent to that recovery.
pub(super) async fn survey(context: &Context, recovery: &str) -> Result<SurveyResponse, ApiError> {
    let succession = &context.succession;
    let survivor = succession.survivor().await?;
    let incarnation = survivor.image.cluster.incarnation;
    let (standing, lineage) = (succession.standing(), succession.lineage().unwrap_or_default());
    let endpoint = |voter: &VoterSpec| Endpoint { host: voter.node.host.clone(), port: voter.node.port };
    let controllers = survivor.voter_sets.iter().flatten().map(endpoint);
    let former = lineage.controllers.iter().filter(|_| !lineage.lost.is_empty());
    let former = former.filter_map(|voter| Endpoint::try_from(voter.endpoint.clone()?).ok());
    let brokers = survivor.image.brokers.iter().map(|broker| broker.client.clone());
    let others: BTreeSet<Endpoint> = controllers.chain(former).chain(brokers).collect();
    let set =
        |voters: &Vec<VoterSpec>| VoterSet { voters: voters.iter().map(|v| voter_wire(v.voter, &v.node)).collect() };
    let absentees =
        absentees(&survivor.image, &lineage, &survivor.voter_sets.last().map(set).unwrap_or_default().voters);
    let complete = context.decider.complete_ago().and_then(|age| i64::try_from(age.as_millis()).ok());
    let me = context.quorum.me();
    let (last_term, last_index) = survivor.last.unwrap_or_default();
    let (successor, failed_over_from) = match standing.successor {
        // It has switched to the incarnation of its lineage, and has yet to get the metadata.
        0 if lineage.incarnation > incarnation => (lineage.incarnation, lineage.lost),
        0 => (0, lineage.lost),
        successor => (successor, standing.failed_over_from),
    };
    Ok(SurveyResponse {
        cluster: Some(convert::cluster_ref(context.cluster_id, incarnation)),
        controller_id: me.id,
        broker_id: 0,
        batch_no: survivor.image.batch_no.0,
        chain_hash: survivor.image.chain_hash,
        active: context.decider.may_read(),
        complete_ms_ago: complete.unwrap_or(-1),
        last_term,
        last_index,
        directory: convert::uuid_bytes(me.directory),
        voter_sets: survivor.voter_sets.iter().map(set).collect(),
        others: others.iter().map(Into::into).collect(),
        consented_to: context.consent.ask(recovery),
        chain_hashes: survivor.hashes,
        locality: succession.locality.to_string(),
        leader_heard_ms_ago: distant_leader_heard_ago(context).and_then(|ago| u64::try_from(ago.as_millis()).ok()),
        seal: standing.seal,
        successor,
        failed_over_from,
        set_aside: None,
        rivals: succession.known_rivals(),
        absentees,
    })
}

#[tonic::async_trait]
impl Recovery for RecoveryService {
    type CopyImageStream = ImageStream;

    async fn survey(&self, request: Request<SurveyRequest>) -> Answer<SurveyResponse> {
        Ok(Response::new(survey(&self.0, &request.into_inner().recovery).await?))
    }

    async fn copy_image(&self, _: Request<CopyImageRequest>) -> Answer<Self::CopyImageStream> {
        send_image(self.0.succession.survivor().await?.image).await
    }

    async fn dismiss_set_aside(&self, _: Request<DismissSetAsideRequest>) -> Answer<DismissSetAsideResponse> {
        Err(ApiError::bad(ErrorCode::InvalidRequest, "node", "a controller", "a broker: only those have records")
            .into())
    }
}
