//! How long a former leader may serve without a lease after `lease.grace.ms` was lowered.
//!
//! Brokers that have not seen the change yet still use the old value. So the image keeps the old value next to the new
//! one, and controllers wait for the larger of the two until no broker can still be using the old one.

use crate::decide::changes::Work;
use crate::decide::progress::GraceProgress;
use crate::decide::sessions::Sessions;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BatchNo, Millis};
use protocol::metadata::configs::{LEASE_GRACE, LEASE_GRACE_LOWERED_FROM};
use protocol::metadata::draft::Draft;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{ConfigResource, ConfigSet, ConfigUnset, Fact};

fn number(image: &MetadataImage, key: &str) -> Millis {
    image.config_number(ConfigResource::Cluster, key).unwrap_or(Millis::MAX)
}

/// The longest grace time that any broker may still be using.
pub(crate) fn longest(image: &MetadataImage) -> Millis {
    number(image, LEASE_GRACE).max(number(image, LEASE_GRACE_LOWERED_FROM))
}

/// How long a broker may keep serving with this lease and grace time. It adds a tenth, because the broker's clock may
/// run that much slower (docs/protocol.md, "The fault model"). Fencing makes the same allowance.
pub(crate) fn lasts(lease: Millis, grace: Millis) -> Millis {
    let own = lease.saturating_add(grace);
    own.saturating_add(own.div_ceil(10))
}

/// The configured grace time.
pub(crate) fn current(image: &MetadataImage) -> Millis {
    number(image, LEASE_GRACE)
}

/// If a config change has lowered the grace time, records the old value, which brokers may still be using.
pub(crate) fn keep_larger(draft: &mut Draft<MetadataImage>, before: Millis) {
    let image = draft.state();
    let kept = number(image, LEASE_GRACE_LOWERED_FROM);
    if current(image) >= before || kept >= before {
        return;
    }
    draft.push(Fact::ConfigSet(ConfigSet {
        resource: ConfigResource::Cluster,
        key: LEASE_GRACE_LOWERED_FROM.to_owned(),
        value: before.to_string(),
    }));
}

/// Restarts the wait before the old value is removed. `image` is the batch number of the image on which the new change
/// of the grace time was decided.
pub(crate) fn restart_wait(sessions: &mut Sessions, image: BatchNo) {
    sessions.progress.grace = GraceProgress { decided_on: Some(image), since: None };
}

/// Refuses a key that only the controller sets.
pub(crate) fn check_key(key: &str) -> Result<(), ApiError> {
    if key == LEASE_GRACE_LOWERED_FROM {
        let limit = format!("a key that commands may set; this one follows from {LEASE_GRACE}");
        return Err(ApiError::bad(ErrorCode::InvalidConfig, "config key", key, limit));
    }
    Ok(())
}

/// Removes the old value once no broker can still be using it: one lease plus the old grace time after the active
/// controller first saw the change committed. Returns false if the budget is spent.
pub(crate) fn end(work: &mut Work<'_>) -> bool {
    let now = work.now.mono;
    let image = work.draft.state();
    let progress = &mut work.sessions.progress.grace;
    let is_kept = image.configs.get(ConfigResource::Cluster, LEASE_GRACE_LOWERED_FROM).is_some();
    if !is_kept || progress.decided_on.is_some_and(|base| image.batch_no <= base) {
        return true;
    }
    let since = *progress.since.get_or_insert(now);
    let wait = lasts(work.sessions.timers().lease_ms, number(image, LEASE_GRACE_LOWERED_FROM));
    if now.saturating_sub(since) < wait {
        return true;
    }
    if work.budget.is_spent() {
        return false;
    }
    let (resource, key) = (ConfigResource::Cluster, LEASE_GRACE_LOWERED_FROM.to_owned());
    work.push(Fact::ConfigUnset(ConfigUnset { resource, key }));
    work.sessions.progress.grace = GraceProgress::default();
    true
}
