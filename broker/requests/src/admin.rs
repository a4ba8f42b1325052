//! Administration: commands for the active controller, and queries that only controllers can answer. Anything that the
//! local metadata image contains is read from the image instead.
//!
//! Invariant: a command whose outcome is unknown is not sent again.

use futures_util::future::{BoxFuture, join_all};
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::rpc::commands::{AdminCommand, AdminOutcome, AdminRequest};
use protocol::rpc::pb::admin::v1::{
    AwaitAppliedRequest, DescribeQuorumRequest, DescribeQuorumResponse, DescribeTopicsRequest,
};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Response;
use transport::channel::admin_client;
use transport::commands::Calls;

use crate::limits::{
    ADMIN_DEADLINE_MS, ADMIN_ITEMS_AT_ONCE, APPLIED_EVERYWHERE_MS_MAX, NEEDED_TOPIC_MS_MAX, NEWEST_IMAGE_MS_MAX,
};
use crate::scout::Scout;
use crate::{Caller, commands};
use broker_engine::disk::room::DiskRoom;
use broker_engine::metadata::images::Images;
use broker_engine::time::lease_cell::LeaseCell;
use broker_membership::controllers::{CallOptions, Controllers, Repeat};
use broker_membership::handles::Handles;
use broker_replica::lease::Guard;

/// What administration needs. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Admin {
    controllers: Controllers,
    images: Arc<Images>,
    disk: Arc<DiskRoom>,
    lease: LeaseCell,
    /// Finds out who answers this broker, once the node has started it.
    pub scout: Scout,
    /// Where this broker keeps its partitions.
    pub data_dir: Arc<Path>,
}

/// Call options for a change: it is retried only if the controller refused it.
pub fn change() -> CallOptions {
    CallOptions::command(Repeat::OnlyIfRefused, Duration::from_millis(ADMIN_DEADLINE_MS))
}

/// Call options for a read that only the active controller can answer.
pub fn lookup() -> CallOptions {
    CallOptions::command(Repeat::Harmless, Duration::from_millis(ADMIN_DEADLINE_MS))
}

/// Call options for a read that any controller can answer.
pub fn question() -> CallOptions {
    CallOptions::question(Duration::from_millis(ADMIN_DEADLINE_MS))
}

/// Checks the client's permissions, then forwards its command to the active controller. Changes are audited.
pub fn execute<'a>(
    controllers: &'a Controllers,
    images: &'a Images,
    caller: &'a Caller,
    command: AdminCommand,
) -> BoxFuture<'a, Result<AdminOutcome, ApiError>> {
    // Boxed, so that it is compiled once.
    Box::pin(async move {
        commands::check(caller, &images.load(), &command)?;
        if commands::changes_nothing(&command) {
            return forward(controllers, command).await;
        }
        let caller = caller.calling(commands::method(&command));
        let change = caller.begin_change(&command);
        let outcome = forward(controllers, command).await;
        match &outcome {
            Ok(AdminOutcome::Refused(error)) => change.end(Some(&error.clone().into())),
            outcome => change.end(outcome.as_ref().err()),
        }
        outcome
    })
}

async fn forward(controllers: &Controllers, command: AdminCommand) -> Result<AdminOutcome, ApiError> {
    let options = change();
    let end = Instant::now() + options.deadline;
    let operation = |calls: Arc<Calls>| {
        let command = command.clone();
        async move {
            let left = end.saturating_duration_since(Instant::now());
            calls.execute(command, left).await.map(Response::new)
        }
    };
    controllers.call(options, operation).await
}

/// Runs `work` on every item, a limited number at a time, and returns the results in order.
pub async fn each<T, R, F>(items: Vec<T>, work: impl Fn(T) -> F) -> Vec<R>
where
    F: Future<Output = R>,
{
    let (mut results, mut items) = (Vec::with_capacity(items.len()), items.into_iter());
    loop {
        let some: Vec<F> = items.by_ref().take(ADMIN_ITEMS_AT_ONCE).map(&work).collect();
        if some.is_empty() {
            return results;
        }
        results.extend(join_all(some).await);
    }
}

/// Waits a limited time for the creation of a topic that a request needs. The creation may still succeed after a
/// timeout.
pub async fn needed<T>(creation: impl Future<Output = Result<T, ApiError>>) -> Result<T, ApiError> {
    let patience = Duration::from_millis(NEEDED_TOPIC_MS_MAX);
    let late = |_| Err(ApiError::new(ErrorCode::Timeout, "the topic is not created yet: ask again"));
    tokio::time::timeout(patience, creation).await.unwrap_or_else(late)
}

/// The refusal of a request that must not be answered from old metadata.
fn outdated() -> ApiError {
    ApiError::new(ErrorCode::NotController, "this broker cannot get the newest metadata from a controller")
}

impl Admin {
    pub fn new(handles: &Handles) -> Self {
        Self {
            controllers: handles.controllers.clone(),
            images: handles.images.clone(),
            disk: handles.disk.clone(),
            lease: handles.lease.clone(),
            scout: Scout::default(),
            data_dir: handles.data_dir.clone(),
        }
    }

    /// Has the active controller carry out a command.
    pub async fn execute<R: AdminRequest>(&self, caller: &Caller, request: R) -> Result<R::Response, ApiError> {
        caller.expect_client()?;
        R::response(execute(&self.controllers, &self.images, caller, request.into()).await?).ok_or_else(|| {
            let text = "the controller answered another command, or in a way that this version does not know";
            ApiError::new(ErrorCode::Internal, text)
        })
    }

    /// Waits until this broker and all other participating brokers have applied a metadata batch, or until `within` has
    /// passed.
    pub async fn applied_everywhere(&self, batch_no: u64, within: Duration) {
        let within = within.min(Duration::from_millis(APPLIED_EVERYWHERE_MS_MAX));
        let within_ms = u32::try_from(within.as_millis()).unwrap_or(u32::MAX);
        let elsewhere = self.controllers.call(lookup(), |calls| {
            let mut client = admin_client(calls.channel());
            async move { client.await_applied(AwaitAppliedRequest { batch_no, within_ms }).await }
        });
        let both = async { tokio::join!(elsewhere, self.applied_here(batch_no)).0 };
        match tokio::time::timeout(within, both).await {
            Ok(Ok(answer)) if answer.behind.is_empty() => {}
            Ok(Ok(answer)) => tracing::info!(batch_no, brokers = ?answer.behind, "brokers are behind a change"),
            Ok(Err(error)) => tracing::info!(batch_no, %error, "whether all brokers have a change is not known"),
            Err(_) => tracing::info!(batch_no, "not every broker has applied a change in time"),
        }
    }

    /// An image with every change that was confirmed before the call. None if this broker cannot get one in time.
    pub async fn newest_image(&self) -> Option<Arc<MetadataImage>> {
        tokio::time::timeout(Duration::from_millis(NEWEST_IMAGE_MS_MAX), self.image_for_change()).await.ok()?.ok()
    }

    /// Like [`Self::newest_image`], but waits for an active controller as long as a change would.
    pub fn image_for_change(&self) -> BoxFuture<'_, Result<Arc<MetadataImage>, ApiError>> {
        // Boxed, so that it is compiled once.
        Box::pin(async move {
            let newest = self.controllers.call(lookup(), |calls| {
                let mut client = admin_client(calls.channel());
                // Only the batch number matters. Without a name, all topics would be described.
                let request = DescribeTopicsRequest { names: vec![OFFSETS_TOPIC.to_owned()], ..Default::default() };
                async move { client.describe_topics(request).await }
            });
            let batch_no = newest.await?.batch_no;
            self.applied_here(batch_no).await;
            Some(self.images.load()).filter(|image| image.batch_no.0 >= batch_no).ok_or_else(outdated)
        })
    }

    /// Like [`Self::newest_image`], but does not wait while this broker has no lease, and so probably no controller.
    pub async fn newest_image_if_leased(&self) -> Option<Arc<MetadataImage>> {
        if self.lease.now().permits(Guard::Lease) { self.newest_image().await } else { None }
    }

    /// Waits until this broker has applied a metadata batch, so that its next responses reflect the change.
    pub(crate) async fn applied_here(&self, batch_no: u64) {
        let mut applied = self.images.subscribe();
        let patience = Duration::from_millis(APPLIED_EVERYWHERE_MS_MAX);
        tokio::time::timeout(patience, applied.wait_for(|applied| applied.0 >= batch_no)).await.ok();
    }

    /// Describes the controller quorum. Asks the active controller if it is known, and otherwise any controller.
    pub async fn quorum(&self, caller: &Caller) -> Result<DescribeQuorumResponse, ApiError> {
        caller.expect_client()?;
        let operation = |calls: Arc<Calls>| {
            let mut client = admin_client(calls.channel());
            async move { client.describe_quorum(DescribeQuorumRequest {}).await }
        };
        self.controllers.call(question(), operation).await
    }

    /// Free bytes and size of the file system that has this broker's partitions, once they are known.
    pub fn disk_space(&self) -> Option<(u64, u64)> {
        self.disk.space()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_goes_on_without_the_topic_that_no_controller_creates() {
        let begin = Instant::now();
        let created: Result<(), ApiError> = needed(std::future::pending()).await;
        assert_eq!(created.map_err(|error| error.code), Err(ErrorCode::Timeout));
        assert_eq!(begin.elapsed(), Duration::from_millis(NEEDED_TOPIC_MS_MAX));
        assert_eq!(needed(std::future::ready(Ok(7))).await, Ok(7));
    }
}
