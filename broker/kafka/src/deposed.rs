//! Sends clients away from a coordinator that may have been replaced without knowing it, because it hears no controller.
//!
//! Such a coordinator cannot append, and says that it is loading. Clients would wait for it for ever, and the members of a classic
//! group would go on reading partitions that its successor has given to others.

use kafka::error::KafkaError;

use crate::limits::COORDINATOR_UNLEASED_MS;
use crate::service::Service;
use broker_replica::lease::Now;

impl Service {
    /// What a client learns of an error of this broker's coordinators.
    pub(crate) fn coordinator_error(&self, error: KafkaError) -> KafkaError {
        for_client(error, self.context.lease.now())
    }
}

/// Both errors leave the outcome of a request open, but only COORDINATOR_NOT_AVAILABLE makes clients look up the coordinator again.
fn for_client(error: KafkaError, now: Now) -> KafkaError {
    let may_be_deposed = now.at.saturating_sub(now.lease.valid_until) >= COORDINATOR_UNLEASED_MS;
    match error {
        KafkaError::CoordinatorLoadInProgress if may_be_deposed => KafkaError::CoordinatorNotAvailable,
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use KafkaError::{CoordinatorLoadInProgress, CoordinatorNotAvailable, GroupAuthorizationFailed};
    use broker_replica::lease::Lease;

    #[test]
    fn clients_wait_for_a_coordinator_only_until_its_lease_has_long_expired() {
        let at = |at| Now { at, lease: Lease { valid_until: 1_000, grace_until: 601_000 } };
        let late = 1_000 + COORDINATOR_UNLEASED_MS;
        assert_eq!(for_client(CoordinatorLoadInProgress, at(500)), CoordinatorLoadInProgress);
        assert_eq!(for_client(CoordinatorLoadInProgress, at(late - 1)), CoordinatorLoadInProgress);
        assert_eq!(for_client(CoordinatorLoadInProgress, at(late)), CoordinatorNotAvailable);
        assert_eq!(for_client(GroupAuthorizationFailed, at(late)), GroupAuthorizationFailed);
    }
}
