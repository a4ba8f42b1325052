//! Plans a restore, and executes the plan.
//!
//! Planning reads the store and the cluster, and has the controller try every command that it can try. It changes nothing. Executing
//! pins the cut, and then gives the commands: denials, passwords, quotas, other ACLs, configs, offsets in existing topics, and new topics.
//!
//! Invariants: every command can be given again, so the same request continues a plan that was interrupted anywhere. No topic, ACL,
//! user or quota is ever removed. The caller can log in and do afterwards what it could do before, unless a restored ACL denies it.

mod choice;
mod configs;
mod draft;
mod except;
mod fitting;
mod groups;
mod prefixes;
mod readers;
mod report;
mod request;
mod revoked;
mod rights;
mod room;
mod state_topics;
mod topics;

use archive::Archive;
use futures_util::future::try_join_all;
use protocol::error::ApiError;
use protocol::rpc::commands::AdminCommand;
use protocol::rpc::convert::uuid_bytes;
use protocol::rpc::pb::backup::v1::{RestoreBackupRequest, RestoreBackupResponse};

use crate::cluster::{Asker, Cluster, send_command};
use crate::limits::REQUESTS_AT_ONCE;
use crate::pin::pin;
use crate::source::Source;
use draft::Draft;
use groups::Resets;
use topics::Creation;

/// What a restore will do.
#[derive(Debug)]
pub struct Plan {
    archive: Archive,
    response: RestoreBackupResponse,
    /// The commands of one stage are independent of each other.
    stages: Vec<Vec<AdminCommand>>,
    resets: Resets,
    creation: Option<Creation>,
}

/// Finds out what a request would do, or why it cannot be done. `request.execute` makes no difference.
pub async fn plan(
    source: &Source,
    cluster: &dyn Cluster,
    asker: &Asker,
    request: &RestoreBackupRequest,
) -> Result<Plan, ApiError> {
    let (image, is_whole) = (cluster.image(), request::is_whole(request));
    request::check(request)?;
    let running = request::continued(&image, request)?;
    if is_whole {
        cluster.expect_super_user("restore a whole cluster")?;
    }
    if running.is_none() {
        request::check_target(&image, request)?;
    }
    let mut draft = Draft::new(cluster, &*source.host, &image, asker, is_whole);
    let found = choice::find(source, &mut draft, request, running).await?;
    // A whole restore has applied these before it began, and an operator may have changed them since.
    let sets_rules = !is_whole || running.is_none();
    if sets_rules {
        let catalog = found.chosen.state.catalog();
        rights::users(&mut draft, catalog, request)?;
        rights::quotas(&mut draft, catalog, request).await?;
        // `allow.everyone.if.no.acl.found` would open whatever still lacks its ACLs.
        rights::acls(&mut draft, catalog, request).await?;
        configs::plan(&mut draft, catalog, request).await?;
        revoked::warn(&mut draft, &found, request).await;
    }
    if !found.names.is_empty() {
        readers::check(&mut draft, &found, request, sets_rules && (is_whole || request.acls))?;
    }
    let resets = groups::plan(&mut draft, &found, request).await?;
    let creation = topics::plan(&mut draft, &found, request, running).await?;
    if creation.is_some() {
        state_topics::warn(&mut draft, &found);
    }
    if draft.stages.is_empty() && resets.is_empty() && creation.is_none() {
        draft.report.warn("there is nothing to restore from this cut; if the mistake is older, give a time with --at");
    }
    let response = RestoreBackupResponse {
        history: uuid_bytes(found.archive.id().0),
        cluster_id: found.archive.history().cluster_id.clone(),
        cut: Some(archive::label(found.chosen.state.head())),
        is_whole,
        is_encrypted: found.archive.is_encrypted(),
        is_exact: found.chosen.is_exact,
        topics: creation.as_ref().map(|creation| creation.shown.clone()).unwrap_or_default(),
        is_continued: running.is_some(),
        ..draft.report.into_response()
    };
    Ok(Plan { archive: found.archive, response, stages: draft.stages, resets, creation })
}

impl Plan {
    pub fn response(&self) -> RestoreBackupResponse {
        self.response.clone()
    }

    /// Returns once the topics exist. Their records follow.
    pub async fn execute(self, cluster: &dyn Cluster) -> Result<RestoreBackupResponse, ApiError> {
        let Self { archive, mut response, stages, resets, creation } = self;
        let host = &**archive.host();
        resets.expect_no_members()?;
        if let Some(creation) = &creation {
            let warning = pin(&archive, &creation.restore).await?;
            response.warnings.extend(warning);
        }
        for stage in stages {
            for some in stage.chunks(REQUESTS_AT_ONCE) {
                let given: Vec<_> = some.iter().map(|command| send_command(cluster, host, command.clone())).collect();
                try_join_all(given).await.map_err(interrupted)?;
            }
        }
        resets.commit(cluster, host).await.map_err(interrupted)?;
        if let Some(creation) = creation {
            for command in creation.commands {
                send_command(cluster, host, command.into()).await.map_err(interrupted)?;
            }
            response.restore_id = uuid_bytes(creation.restore.id.0);
        }
        Ok(response)
    }
}

fn interrupted(error: ApiError) -> ApiError {
    let message =
        format!("{}. A part of the plan may have been carried out, and the same command does the rest", error.message);
    ApiError { message, ..error }
}
