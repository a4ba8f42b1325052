//! Sends clients away from a coordinator that may have been replaced without knowing it, because it hears no controller.
//!
//! Such a coordinator cannot append, and says that it is loading. A client that keeps its connections would wait for it for ever.

use kafka::error::KafkaError;

use crate::limits::COORDINATOR_UNLEASED_MS;
use crate::service::Service;
use broker_replica::lease::{Lease, Now};

impl Service {
    /// What a client learns of an error of this broker's coordinators.
    pub(crate) fn coordinator_error(&self, error: KafkaError) -> KafkaError {
        for_client(error, self.context.lease.now())
    }
}

/// To Kafka clients both errors leave the outcome of a request open, but NOT_COORDINATOR makes them look up the coordinator again.
fn for_client(error: KafkaError, now: Now) -> KafkaError {
    // A broker without any lease has just started, or has heard from a controller that it is fenced.
    let may_be_deposed =
        now.lease != Lease::NONE && now.at.saturating_sub(now.lease.valid_until) >= COORDINATOR_UNLEASED_MS;
    match error {
        KafkaError::CoordinatorLoadInProgress if may_be_deposed => KafkaError::NotCoordinator,
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use KafkaError::{CoordinatorLoadInProgress, GroupAuthorizationFailed, NotCoordinator};

    #[test]
    fn clients_wait_for_a_coordinator_only_until_its_lease_has_long_expired() {
        let at = |at| Now { at, lease: Lease { valid_until: 1_000, grace_until: 601_000 } };
        let late = 1_000 + COORDINATOR_UNLEASED_MS;
        assert_eq!(for_client(CoordinatorLoadInProgress, at(500)), CoordinatorLoadInProgress);
        assert_eq!(for_client(CoordinatorLoadInProgress, at(late - 1)), CoordinatorLoadInProgress);
        assert_eq!(for_client(CoordinatorLoadInProgress, at(late)), NotCoordinator);
        assert_eq!(
            for_client(CoordinatorLoadInProgress, Now { at: late, lease: Lease::NONE }),
            CoordinatorLoadInProgress
        );
        assert_eq!(for_client(GroupAuthorizationFailed, at(late)), GroupAuthorizationFailed);
    }
}
