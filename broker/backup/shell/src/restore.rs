//! Restores on a broker. The crate `restore` makes the decisions; this module moves its messages.
//!
//! Any broker plans and executes a request (`commands`), fills the partitions that it leads (`filling`, `leaders`), and resets the offsets
//! of the groups that it coordinates (`resets`). The archivist's broker also runs the overseer (`overseeing`).

mod commands;
mod filling;
mod leaders;
mod overseeing;
mod resets;

use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::backup::restore_id;
use protocol::rpc::pb::archivist::v1::BrokerResponse;
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use protocol::rpc::pb::backup::v1::RestoreProgress;

use crate::parts::Backups;
use broker_requests::backup_partitions::{self, Which};
use restore::Source;

impl Backups {
    /// Never ends. It only waits for images while no restore is under way.
    pub(crate) async fn run_restores(&self) {
        tokio::join!(self.fill_restores(), self.oversee_restores());
    }

    /// Answers what another broker asks for a restore.
    pub(crate) async fn handle_restore_request(&self, request: Request) -> Result<BrokerResponse, ApiError> {
        let (parts, mut response) = (&self.parts, BrokerResponse::default());
        match request {
            Request::SurveyRestore(survey) => {
                let restore = restore_id(&survey.restore_id)?;
                let (_, ends) = backup_partitions::ends(&parts.context, Which::Restoring).await;
                response.restore_survey = Some(self.restores.notes.survey(restore, ends));
            }
            Request::RestoreOffsets(offsets) => {
                broker_requests::restored_offsets(&parts.groups, &parts.admin, offsets).await?
            }
            Request::ReadGroups(read) => {
                for group in read.groups {
                    let now = self.read_group(group).await?;
                    response.groups_now.push(now);
                }
            }
            Request::ResetOffsets(reset) => {
                for group in reset.groups {
                    self.reset_group(group).await?;
                }
            }
            _ => return Err(ApiError::bad(ErrorCode::InvalidRequest, "request", "another one", "one of a restore")),
        }
        Ok(response)
    }

    pub(crate) fn restore_progress(&self, image: &MetadataImage) -> Option<RestoreProgress> {
        self.restores.progress(image)
    }

    async fn source(&self, store: &str, is_fresh: bool) -> Result<Source, ApiError> {
        let opened = self.open_store(store, is_fresh).await?;
        Ok(Source { store: opened.store, keys: opened.keys, host: self.host.clone() })
    }
}
