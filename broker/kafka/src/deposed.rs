//! Sends clients away from a coordinator that may have been replaced without knowing it, because it hears no controller.
//!
//! Such a coordinator cannot append, and says that it is loading. A client that keeps its connections would wait for it for ever.

use kafka::error::KafkaError;

use crate::limits::COORDINATOR_UNLEASED_MS;
use crate::service::Service;
use broker_replica::lease::{Lease, Now};
use broker_requests::scout::Survey;

impl Service {
    /// What a client learns of an error of this broker's coordinators.
    pub(crate) fn coordinator_error(&self, error: KafkaError) -> KafkaError {
        for_client(error, self.context.lease.now())
    }

    /// Whether the cluster goes on without this broker, which would therefore name former leaders and coordinators.
    pub(crate) fn is_left_behind(&self) -> bool {
        is_left_behind(self.context.lease.now(), &self.admin.scout.latest())
    }
}

fn may_be_deposed(now: Now) -> bool {
    // A broker without any lease has just started, or has heard from a controller that it is fenced.
    now.lease != Lease::NONE && now.at.saturating_sub(now.lease.valid_until) >= COORDINATOR_UNLEASED_MS
}

fn is_left_behind(now: Now, survey: &Survey) -> bool {
    may_be_deposed(now) && survey.leased_peer(now).is_some()
}

/// To Kafka clients both errors leave the outcome of a request open, but NOT_COORDINATOR makes them look up the coordinator again.
fn for_client(error: KafkaError, now: Now) -> KafkaError {
    match error {
        KafkaError::CoordinatorLoadInProgress if may_be_deposed(now) => KafkaError::NotCoordinator,
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use KafkaError::{CoordinatorLoadInProgress, GroupAuthorizationFailed, NotCoordinator};
    use protocol::ids::BrokerId;
    use protocol::rpc::pb::diagnosis::v1::{Contact, PingResponse};

    fn at(at: u64) -> Now {
        Now { at, lease: Lease { valid_from: 0, valid_until: 1_000, grace_until: 601_000 } }
    }

    #[test]
    fn a_broker_names_coordinators_unless_another_one_knows_better() {
        let survey = |at, has_lease| {
            let answer = (Contact::Answers, Some(PingResponse { has_lease, serves_for_ms: 9 }));
            Survey { at, brokers: [(BrokerId(2), answer)].into(), ..Survey::default() }
        };
        assert!(is_left_behind(at(9_000), &survey(8_000, true)));
        assert!(!is_left_behind(at(9_000), &survey(8_000, false)), "the controllers are gone for everybody");
        assert!(!is_left_behind(at(9_000), &survey(500, true)), "that was before this outage");
        assert!(!is_left_behind(at(3_000), &survey(2_000, true)), "its own lease may be about to follow");
    }

    #[test]
    fn clients_wait_for_a_coordinator_only_until_its_lease_has_long_expired() {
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
