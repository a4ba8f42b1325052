//! Keeps telling the nodes of the previous incarnation about this one, until each has followed. They may only have been cut off, and would
//! otherwise go on taking writes once the network is back. This is the only case in which a controller connects to brokers.

use super::voter_wire;
use crate::limits::{ANNOUNCE_DEADLINE, ANNOUNCE_INTERVAL};
use crate::quorum::Lead;
use crate::rpc::Context;
use bytes::Bytes;
use futures_util::future::join_all;
use protocol::ids::BrokerId;
use protocol::metadata::record::Endpoint;
use protocol::metadata::recovery::follows;
use protocol::rpc::convert;
use protocol::rpc::pb::recovery::v1::{AnnounceRequest, AnnounceResponse, FormerBroker, Lineage, Voter};
use std::collections::BTreeSet;
use std::sync::Arc;
use transport::channel::{Dialer, Traffic, succession_client};
use transport::tls::ExpectedPeer;

/// A node to tell.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    address: Endpoint,
    /// None: a controller.
    broker: Option<BrokerId>,
    /// A controller with a new disk has to be told again.
    directory: Bytes,
}

/// The former nodes, and the present voters: those that an operator has added learn the lineage in this way, and then pass it on.
fn targets(lineage: &Lineage, voters: &[Voter]) -> BTreeSet<Target> {
    let late = lineage.latecomers.iter().flat_map(|late| addresses(&late.controllers, &late.brokers));
    late.chain(addresses(&lineage.controllers, &lineage.brokers)).chain(addresses(voters, &[])).collect()
}

fn addresses(controllers: &[Voter], brokers: &[FormerBroker]) -> Vec<Target> {
    let controller = |voter: &Voter| {
        let address = Endpoint::try_from(voter.endpoint.clone()?).ok()?;
        Some(Target { address, broker: None, directory: voter.directory.clone() })
    };
    let broker = |broker: &FormerBroker| {
        let address = Endpoint::try_from(broker.internal.clone()?).ok()?;
        Some(Target { address, broker: Some(BrokerId(broker.id)), directory: Bytes::new() })
    };
    controllers.iter().filter_map(controller).chain(brokers.iter().filter_map(broker)).collect()
}

/// None if the node does not answer.
async fn tell(dialer: &Dialer, target: &Target, announcement: &AnnounceRequest) -> Option<AnnounceResponse> {
    let (peer, lineage) = match target.broker {
        Some(id) => (ExpectedPeer::Broker(id), None),
        None => (ExpectedPeer::AnyController, announcement.lineage.clone()),
    };
    let request =
        AnnounceRequest { cluster: announcement.cluster.clone(), lineage, voters: announcement.voters.clone() };
    let telling = async {
        let channel = dialer.connect(&target.address, peer, Traffic::Control).await.ok()?;
        succession_client(channel).announce(request).await.ok()
    };
    Some(tokio::time::timeout(ANNOUNCE_DEADLINE, telling).await.ok()??.into_inner())
}

/// The present voters, the leader first.
fn voters(context: &Context) -> Vec<Voter> {
    let mut status = context.quorum.status();
    let leader = match status.lead {
        Lead::Other { voter, .. } => voter,
        Lead::Me { .. } | Lead::Nobody => context.quorum.me(),
    };
    status.voters.sort_by_key(|member| member.voter != leader);
    status.voters.iter().map(|member| voter_wire(member.voter, &member.node)).collect()
}

/// Tells those once that are not known to have followed. `named`: further nodes that earlier answers have named.
async fn round(context: &Context, dialer: &Dialer, named: &mut BTreeSet<Target>, followed: &mut BTreeSet<Target>) {
    let (succession, ours) = (&context.succession, context.feed.image().cluster.incarnation);
    let Some(lineage) = succession.lineage().filter(|lineage| lineage.incarnation == ours) else { return };
    if succession.successor().is_some() {
        return;
    }
    let voters = voters(context);
    let left: Vec<Target> =
        targets(&lineage, &voters).union(named).filter(|target| !followed.contains(*target)).cloned().collect();
    let cluster = Some(convert::cluster_ref(context.cluster_id, ours));
    let announcement = AnnounceRequest { cluster, lineage: Some(lineage), voters };
    let answers = join_all(left.iter().map(|target| tell(dialer, target, &announcement))).await;
    for (target, answer) in left.into_iter().zip(answers) {
        let Some(AnnounceResponse { incarnation: theirs, latecomers }) = answer else { continue };
        if let Some(late) = latecomers.filter(|_| target.broker.is_none()) {
            named.extend(addresses(&late.controllers, &late.brokers));
        }
        let Ok(step) = succession.step().await else { return };
        succession.note(&target.address, ours, theirs).await;
        drop(step);
        if theirs == ours {
            followed.insert(target);
        } else if target.broker.is_none()
            // Only a controller's word can end an incarnation.
            && follows(theirs, ours)
            && let Err(error) = succession.leave_for(theirs).await
        {
            tracing::warn!(%error, theirs, "this controller has yet to record that a newer incarnation exists");
        }
    }
}

/// Runs for as long as the controller does. After a restart it tells everybody once more.
pub(crate) async fn run(context: Arc<Context>, dialer: Dialer) {
    let (mut named, mut followed) = (BTreeSet::new(), BTreeSet::new());
    loop {
        round(&context, &dialer, &mut named, &mut followed).await;
        tokio::time::sleep(ANNOUNCE_INTERVAL).await;
    }
}
