//! How much of this broker its clients have used, and for how long to delay those that use too much. The rules are in the
//! crate `access`.

mod mutations;

use access::limits::QUOTA_FETCH_BURST_MS;
use access::quotas::{Quota, QuotaKind, Usage, thread_percent};
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;
use std::future::{Future, poll_fn};
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use transport::clock;

use crate::Caller;
use crate::caller::Listener;
use crate::limits::QUOTA_HOLD_MS_MAX;

/// Delays a gRPC request, because gRPC responses have no throttle time that tells the client to wait.
pub async fn hold(delay_ms: Millis) {
    if delay_ms > 0 {
        tokio::time::sleep(Duration::from_millis(delay_ms.min(QUOTA_HOLD_MS_MAX))).await;
    }
}

/// The quota of this kind that counts for a caller.
fn quota_of(image: &MetadataImage, caller: &Caller, kind: QuotaKind) -> Option<Quota> {
    let quotas = &image.access.quotas;
    if quotas.is_empty() || caller.listener != Listener::Client {
        return None;
    }
    quotas.of_client(kind, caller.session.principal.name(), caller.client_id.as_deref().unwrap_or_default())
}

/// How many bytes one fetch may bring if its client has a quota, so that records flow evenly. A larger batch is still sent whole.
pub fn fetch_bytes_max(image: &MetadataImage, caller: &Caller) -> Option<usize> {
    let quota = quota_of(image, caller, QuotaKind::BytesOut)?;
    Some((quota.per_second() * QUOTA_FETCH_BURST_MS as f64 / 1_000.0) as usize)
}

/// The refusal of a client that has to wait. Its field is the name of the quota.
fn exceeded(kind: QuotaKind, debt_ms: Millis) -> ApiError {
    let message = format!("the quota {} is used up: try again in {debt_ms} ms", kind.name());
    ApiError {
        message,
        ..ApiError::bad(ErrorCode::Overloaded, kind.name(), format!("{debt_ms} ms ahead"), "the quota")
    }
}

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct QuotaUsage(Arc<Mutex<Usage>>);

impl QuotaUsage {
    /// Adds what a client has used. Returns for how long to delay it, ms. Clients without a quota are not counted.
    pub fn charge(&self, image: &MetadataImage, caller: &Caller, kind: QuotaKind, amount: f64) -> Millis {
        quota_of(image, caller, kind).map_or(0, |quota| self.0.lock().add(&quota, amount, clock::now()))
    }

    /// For how long a client has to wait before it may use more, ms.
    pub fn debt(&self, image: &MetadataImage, caller: &Caller, kind: QuotaKind) -> Millis {
        self.charge(image, caller, kind, 0.0)
    }

    /// Refuses the records of a gRPC client that is so far over its quota that the longest delay would not make up for
    /// it.
    pub fn admit_records(&self, image: &MetadataImage, caller: &Caller) -> Result<(), ApiError> {
        let debt_ms = self.debt(image, caller, QuotaKind::BytesIn);
        if debt_ms > QUOTA_HOLD_MS_MAX { Err(exceeded(QuotaKind::BytesIn, debt_ms)) } else { Ok(()) }
    }

    /// For how long to delay a new connection from an address. None: close it.
    pub fn new_connection(&self, image: &MetadataImage, from: IpAddr) -> Option<Duration> {
        let Some(quota) = image.access.quotas.of_address(from) else { return Some(Duration::ZERO) };
        self.0.lock().connect(&quota, clock::now()).map(Duration::from_millis)
    }

    /// Runs a request and charges its processing time to the request quota. Also returns the resulting delay, ms.
    pub async fn timed<T>(
        &self,
        image: &MetadataImage,
        caller: &Caller,
        request: impl Future<Output = T>,
    ) -> (T, Millis) {
        if !image.access.quotas.has(QuotaKind::RequestTime) {
            return (request.await, 0);
        }
        let (mut request, mut spent) = (pin!(request), Duration::ZERO);
        let outcome = poll_fn(|cx| {
            let begin = Instant::now();
            let outcome = request.as_mut().poll(cx);
            spent += begin.elapsed();
            outcome
        });
        let outcome = outcome.await;
        let percent = thread_percent(u64::try_from(spent.as_nanos()).unwrap_or(u64::MAX));
        (outcome, self.charge(image, caller, QuotaKind::RequestTime, percent))
    }
}
