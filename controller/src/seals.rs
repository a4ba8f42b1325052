//! Asks voters that Raft does not hear from whether a failover has sealed them. A sealed controller runs no Raft, but answers surveys.

use crate::limits::{MEMBER_ANSWER_DEADLINE, MEMBER_POLL_INTERVAL};
use crate::quorum::{VoterId, VoterNode};
use crate::rpc::Context;
use futures_util::future::join_all;
use protocol::metadata::record::Endpoint;
use protocol::rpc::convert;
use protocol::rpc::pb::recovery::v1::SurveyRequest;
use std::sync::Arc;
use transport::channel::{Dialer, Traffic, recovery_client};
use transport::tls::ExpectedPeer;

/// The voter and the data centre for whose loss it is sealed. None if it is not sealed, or does not answer.
async fn ask(dialer: &Dialer, voter: VoterId, node: &VoterNode) -> Option<(VoterId, String)> {
    let address = Endpoint { host: node.host.clone(), port: node.port };
    let asking = async {
        let channel = dialer.connect(&address, ExpectedPeer::AnyController, Traffic::Control).await.ok()?;
        recovery_client(channel).survey(SurveyRequest::default()).await.ok()
    };
    let answer = tokio::time::timeout(MEMBER_ANSWER_DEADLINE, asking).await.ok()??.into_inner();
    // Another controller may have the address by now.
    let is_meant = answer.controller_id == voter.id && answer.directory == convert::uuid_bytes(voter.directory);
    answer.seal.filter(|_| is_meant).map(|seal| (voter, seal.lost))
}

/// Runs for as long as the controller does, and asks only while it is active.
pub(crate) async fn watch(context: Arc<Context>, dialer: Dialer) {
    loop {
        tokio::time::sleep(MEMBER_POLL_INTERVAL).await;
        let mut silent = if context.decider.is_active() { context.quorum.status().voters } else { Vec::new() };
        let me = context.quorum.me();
        silent.retain(|other| other.voter != me && other.silent.is_none_or(|time| time >= MEMBER_ANSWER_DEADLINE));
        let answers = join_all(silent.iter().map(|other| ask(&dialer, other.voter, &other.node))).await;
        context.health.set_seals(answers.into_iter().flatten().collect());
    }
}
