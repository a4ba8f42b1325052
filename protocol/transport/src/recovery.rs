//! What controllers and brokers share when they answer `seawall quorum recover`.

use crate::limits::RECOVERY_CONSENT_MS;
use crate::machine;
use futures_util::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::snapshot;
use protocol::rpc::pb::recovery::v1::ImageChunk;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Response, Status};

/// The recovery that this node has consented to. A node consents to one at a time, since two at once could make two clusters.
#[derive(Debug, Default)]
pub struct Consent(Mutex<Option<(String, Instant)>>);

impl Consent {
    /// Consents to `recovery`, unless that id is empty or another recovery already holds the consent. Returns the id of
    /// the current holder, or an empty string if there is none.
    pub fn ask(&self, recovery: &str) -> String {
        let mut held = self.0.lock();
        if held.as_ref().is_some_and(|(_, since)| since.elapsed() >= Duration::from_millis(RECOVERY_CONSENT_MS)) {
            *held = None;
        }
        if !recovery.is_empty() && held.as_ref().is_none_or(|(holder, _)| holder == recovery) {
            *held = Some((recovery.to_owned(), Instant::now()));
        }
        held.as_ref().map(|(holder, _)| holder.clone()).unwrap_or_default()
    }
}

/// The chunks of a metadata image.
pub type ImageStream = BoxStream<'static, Result<ImageChunk, Status>>;

/// Answers a request for an image.
pub async fn send_image(image: Arc<MetadataImage>) -> Result<Response<ImageStream>, Status> {
    let chunks = machine::blocking(move || snapshot::encode(&image)).await;
    let chunks = chunks.map_err(|e| ApiError::new(ErrorCode::ShuttingDown, e.to_string()))?;
    Ok(Response::new(stream::iter(chunks).map(|data| Ok(ImageChunk { data })).boxed()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_node_consents_to_one_recovery_at_a_time() {
        let consent = Consent::default();
        assert_eq!(consent.ask(""), "");
        assert_eq!(consent.ask("a"), "a");
        assert_eq!(consent.ask("b"), "a");
        assert_eq!(consent.ask("a"), "a", "the same one again");
        tokio::time::advance(Duration::from_millis(RECOVERY_CONSENT_MS)).await;
        assert_eq!(consent.ask("b"), "b", "the first one was given up");
    }
}
