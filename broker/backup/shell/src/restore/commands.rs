//! The commands that begin and cancel a restore: their permissions, and their lines in the audit log.
//!
//! Configs and access rules are changed with the caller's own rights, so the guards and the audit log of those commands apply. Topics and
//! offsets need no more than `alter` on the cluster, with which the caller could give itself any ACL.

use access::permissions::of;
use futures_util::future::BoxFuture;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::BrokerId;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::backup::check_store_name;
use protocol::rpc::commands::{AdminCommand, AdminOutcome};
use protocol::rpc::pb::archivist::v1::{BrokerRequest, BrokerResponse};
use protocol::rpc::pb::backup::v1::{CancelRestoreResponse, RestoreBackupRequest, RestoreBackupResponse};
use std::sync::Arc;
use std::time::Duration;
use transport::clock;

use crate::limits::APPLIED_MS;
use crate::parts::{Backups, expect_backups};
use broker_requests::Caller;
use broker_requests::caller::Method;
use broker_requests::commands::escalation;
use restore::{Asker, Cluster};

const NO_METADATA: &str = "the broker cannot get the newest metadata from a controller";

/// Restored topics get their configs without a command of the caller's.
const CONFIGURING: Method = Method { name: "backup.RestoreBackup (configs)", permission: of("admin.AlterQuotas") };

impl Backups {
    pub async fn restore(
        &self,
        caller: &Caller,
        request: RestoreBackupRequest,
    ) -> Result<RestoreBackupResponse, ApiError> {
        let image = self.parts.context.cluster_image(caller)?;
        expect_backups(&image)?;
        check_store_name(&request.store)?;
        caller.calling(CONFIGURING).check_cluster(&image)?;
        let (executes, restoring) = (request.execute, Restoring { backups: self.clone(), caller: caller.clone() });
        if !executes {
            return self.off_shard(restoring.run(request)).await;
        }
        // A plan that has begun is carried out even if its client hangs up.
        let backups = self.clone();
        let executing = tokio::spawn(async move { backups.off_shard(restoring.run(request)).await });
        executing.await.unwrap_or_else(|_| Err(ApiError::new(ErrorCode::ShuttingDown, "this broker is stopping")))
    }

    pub async fn cancel_restore(&self, caller: &Caller) -> Result<CancelRestoreResponse, ApiError> {
        let image = self.parts.context.cluster_image(caller)?;
        let absent = || ApiError::new(ErrorCode::WrongBackupState, "no restore is under way");
        let id = image.backup.running_restore().ok_or_else(absent)?.id;
        let mut topics: Vec<String> =
            image.backup.restoring.keys().filter_map(|id| Some(image.topics.get(*id)?.name.clone())).collect();
        topics.sort_unstable();
        let response = CancelRestoreResponse { topics };
        let change = caller.begin_change(&response);
        let cluster = Restoring { backups: self.clone(), caller: caller.clone() };
        let outcome = restore::cancel(&cluster, &image, id).await;
        change.end(outcome.as_ref().err());
        outcome.map(|()| response)
    }

    async fn applied(&self, batch_no: u64) {
        self.parts.admin.applied_everywhere(batch_no, Duration::from_millis(APPLIED_MS)).await;
    }
}

/// The cluster as one caller may change it.
struct Restoring {
    backups: Backups,
    caller: Caller,
}

impl Restoring {
    async fn run(self, request: RestoreBackupRequest) -> Result<RestoreBackupResponse, ApiError> {
        let _turn = self.backups.restores.planning.lock().await;
        // The operator may have deleted a topic a moment ago, to make room for the restored one.
        let is_current = self.backups.parts.admin.newest_image().await.is_some();
        if !is_current && request.execute {
            return Err(ApiError::new(ErrorCode::NotController, format!("{NO_METADATA}, so nothing was restored")));
        }
        let source = self.backups.source(&request.store, true).await?;
        let wall_ms = u64::try_from(clock::wall_ms()).unwrap_or(0);
        let asker = Asker { principal: self.caller.session.principal.clone(), wall_ms };
        let plan = restore::plan(&source, &self, &asker, &request).await?;
        if !request.execute {
            let mut response = plan.response();
            response.warnings.extend((!is_current).then(|| format!("{NO_METADATA}, so this plan may be out of date")));
            return Ok(response);
        }
        let change = self.caller.begin_change(&request);
        let outcome = plan.execute(&self).await;
        change.end(outcome.as_ref().err());
        outcome
    }

    async fn execute(&self, command: AdminCommand) -> Result<AdminOutcome, ApiError> {
        let (admin, caller) = (&self.backups.parts.admin, &self.caller);
        let (is_dry_run, batch_no, outcome) = match command {
            AdminCommand::AlterConfigs(request) => {
                let (is_dry_run, response) = (request.validate_only, admin.execute(caller, request).await?);
                (is_dry_run, response.batch_no, AdminOutcome::AlterConfigs(response))
            }
            AdminCommand::AlterAcls(request) => {
                let (is_dry_run, response) = (request.validate_only, admin.execute(caller, request).await?);
                (is_dry_run, response.batch_no, AdminOutcome::AlterAcls(response))
            }
            AdminCommand::AlterQuotas(request) => {
                let (is_dry_run, response) = (request.validate_only, admin.execute(caller, request).await?);
                (is_dry_run, response.batch_no, AdminOutcome::AlterQuotas(response))
            }
            AdminCommand::AlterUsers(request) => {
                let response = admin.execute(caller, request).await?;
                (false, response.batch_no, AdminOutcome::AlterUsers(response))
            }
            AdminCommand::ChangeBackup(request) => {
                let (is_dry_run, response) = (request.validate_only, self.backups.change_restore(request).await?);
                (is_dry_run, response.batch_no, AdminOutcome::ChangeBackup(response))
            }
            _ => return Err(ApiError::bad(ErrorCode::InvalidRequest, "command", "another one", "one of a restore")),
        };
        if !is_dry_run {
            self.backups.applied(batch_no).await;
        }
        Ok(outcome)
    }
}

impl Cluster for Restoring {
    fn image(&self) -> Arc<MetadataImage> {
        self.backups.parts.context.images.load()
    }

    fn command(&self, command: AdminCommand) -> BoxFuture<'_, Result<AdminOutcome, ApiError>> {
        Box::pin(self.execute(command))
    }

    fn ask_broker(&self, to: BrokerId, request: BrokerRequest) -> BoxFuture<'_, Result<BrokerResponse, ApiError>> {
        Box::pin(self.backups.ask_broker(to, request))
    }

    fn expect_super_user(&self, action: &str) -> Result<(), ApiError> {
        escalation::expect_super_user(&self.caller, &self.image(), action)
    }
}
