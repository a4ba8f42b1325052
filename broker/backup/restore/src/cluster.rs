//! What a plan needs of the cluster into which it restores.

use access::Principal;
use archive::Host;
use futures_util::future::BoxFuture;
use protocol::error::{ApiError, Next};
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::commands::{AdminCommand, AdminOutcome};
use protocol::rpc::pb::archivist::v1::{BrokerRequest, BrokerResponse, broker_request};
use std::sync::Arc;

use crate::limits::{REQUEST_PATIENCE_MS, REQUEST_RETRY_MS};

/// Every call ends within a bounded time.
pub trait Cluster: Send + Sync {
    fn image(&self) -> Arc<MetadataImage>;

    /// Has the caller's rights, except that `ChangeBackup` has the broker's. A change returns once [`Self::image`] has it, and a
    /// refusal is an error.
    fn command(&self, command: AdminCommand) -> BoxFuture<'_, Result<AdminOutcome, ApiError>>;

    fn ask_broker(&self, to: BrokerId, request: BrokerRequest) -> BoxFuture<'_, Result<BrokerResponse, ApiError>>;

    /// Refuses an action unless the caller is a super user, or authorization is off.
    fn expect_super_user(&self, action: &str) -> Result<(), ApiError>;
}

/// Who asks for a restore, and when.
#[derive(Debug, Clone)]
pub struct Asker {
    pub principal: Principal,
    /// Since 1970.
    pub wall_ms: u64,
}

impl Asker {
    pub fn anonymous(wall_ms: u64) -> Self {
        Self { principal: Principal::anonymous(), wall_ms }
    }
}

/// A request that the broker answers once it has this image.
pub(crate) fn broker_request(image: &MetadataImage, request: broker_request::Request) -> BrokerRequest {
    BrokerRequest { batch_no: image.batch_no.0, request: Some(request), ..Default::default() }
}

/// Pauses and returns true if another attempt may help. Everything that a restore asks for can be repeated without harm.
pub(crate) async fn pause_for_retry(host: &dyn Host, error: &ApiError, began: Millis) -> bool {
    if error.code.next() == Next::GiveUp || host.now_ms() >= began + REQUEST_PATIENCE_MS {
        return false;
    }
    host.pause(REQUEST_RETRY_MS).await;
    true
}

/// Sends a command, and repeats it while the controllers are changing.
pub(crate) async fn send_command(
    cluster: &dyn Cluster,
    host: &dyn Host,
    command: AdminCommand,
) -> Result<(), ApiError> {
    let began = host.now_ms();
    loop {
        let Err(error) = cluster.command(command.clone()).await else { return Ok(()) };
        if !pause_for_retry(host, &error, began).await {
            return Err(error);
        }
    }
}

/// The same error, with what it is about in front of its message.
pub(crate) fn about(subject: &str, error: ApiError) -> ApiError {
    ApiError { message: format!("{subject}: {}", error.message), ..error }
}
