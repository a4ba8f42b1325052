//! Admin commands between nodes. Commands of many callers share one stream, since an HTTP/2 stream for each would cost more than
//! the command itself.
//!
//! Invariant: every command has one outcome. If its stream ends first, that outcome is unknown for a command that was sent, and a
//! definite refusal for one that was not.

mod client;
mod server;

pub use client::Calls;
pub use server::{Answers, CommandRunner};

use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::commands::{AdminCommand, AdminOutcome, AdminRequest};
use protocol::rpc::convert::status;
use std::future::Future;
use tonic::{Request, Response, Status};

/// Upper bound on the bytes that a stream message adds around its command or response.
const ENVELOPE_BYTES_MAX: usize = 64;

/// What carries out admin commands: a controller decides them, a broker passes them on.
pub trait Executor: Clone + Send + Sync + 'static {
    /// Carries out one command. Its response is of the same kind.
    fn execute(&self, command: AdminCommand) -> impl Future<Output = Result<AdminOutcome, Status>> + Send;
}

/// Answers a gRPC method that stands for one kind of command.
pub async fn execute<R: AdminRequest>(
    executor: &impl Executor,
    request: Request<R>,
) -> Result<Response<R::Response>, Status> {
    response::<R>(executor.execute(request.into_inner().into()).await?)
}

fn response<R: AdminRequest>(outcome: AdminOutcome) -> Result<Response<R::Response>, Status> {
    R::response(outcome).map(Response::new).ok_or_else(unexpected)
}

fn unexpected() -> Status {
    let text = "the node answered another command, or with a response that this version does not know";
    status(ApiError::new(ErrorCode::Internal, text))
}

#[cfg(test)]
mod tests;
