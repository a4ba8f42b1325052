//! Starts a broker's part in cluster links: its peers, the thread that copies records, and the thread of the coordinator.

use protocol::timers::Timers;
use transport::machine::Worker;

use super::StartError;
use crate::config::Config;
use broker_coordinators::Coordinators;
use broker_links::{Links, Parts};
use broker_membership::handles::Handles;
use broker_mirror::Mirrors;
use broker_remote::Remotes;
use broker_requests::Context;
use broker_requests::admin::Admin;
use broker_requests::audit::Audit;
use broker_requests::transaction_coordinators::Transactions;

/// Both threads end with `handles.stop`, and so does the task that reads the peers again when they change.
pub(super) fn start(
    config: &Config,
    handles: &Handles,
    (context, admin, audit): (&Context, &Admin, &Audit),
    (groups, transactions): (&Coordinators, &Transactions),
) -> Result<(Links, [Worker; 2]), StartError> {
    let (me, stop) = (config.node_id, &handles.stop);
    let remotes = Remotes::new(config.peers.clone(), config.source.clone());
    tokio::spawn(stop.clone().run_until_cancelled_owned(remotes.clone().watch()));
    let (images, shards) = (handles.images.clone(), handles.shards.clone());
    let (mirrors, copying) = Mirrors::start(me, images, shards, remotes.clone(), stop.clone())?;
    let parts = Parts {
        me,
        context: context.clone(),
        admin: admin.clone(),
        audit: audit.clone(),
        groups: groups.clone(),
        transactions: transactions.clone(),
        disk: handles.disk.clone(),
        stored_links: handles.stored_links.clone(),
        remotes,
        mirrors,
    };
    let timers = Timers::from_rtt(config.max_inter_dc_rtt_ms);
    let (links, coordinating) = broker_links::start(parts, handles.links.clone(), timers, stop.clone())?;
    Ok((links, [copying, coordinating]))
}
