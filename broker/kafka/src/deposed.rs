//! Sends clients away from a broker that hears no controller, and so may not know that leaders and coordinators were replaced.
//!
//! Its coordinators cannot append, and say that they are loading. A client that keeps its connections would wait for them for ever.
//!
//! A broker that reaches no other one with a lease cannot tell whether the cluster goes on without it, or has lost its controllers. Its
//! clients may reach more than it does. So it closes their connections now and then, and answers those who come back.

use kafka::error::KafkaError;
use protocol::ids::Millis;
use std::time::Duration;
use tokio::time::sleep;

use crate::limits::{COORDINATOR_UNLEASED_MS, DOUBTFUL_LOOKUPS_MS, FENCED_LOOKUP_CHECK_MS, FENCED_LOOKUP_HELD_MS};
use crate::service::Service;
use broker_replica::lease::{Lease, Now};
use broker_requests::scout::Survey;

impl Service {
    /// What a client learns of an error of this broker's coordinators.
    pub(crate) fn coordinator_error(&self, error: KafkaError) -> KafkaError {
        for_client(error, self.context.lease.now())
    }

    /// Whether a client that has connected at this time should ask another broker for leaders and coordinators.
    pub(crate) async fn turns_lookups_away(&self, connected: Millis) -> bool {
        let judge = || {
            let (now, survey) = (self.context.lease.now(), self.admin.scout.latest());
            let peers = self.context.images.load().brokers.iter().filter(|broker| broker.id != self.me).count();
            (is_left_behind(now, &survey) || should_try_others(now, &survey, peers, connected))
                .then(|| may_return_soon(now, &survey))
        };
        unless_unfenced_soon(judge).await
    }
}

/// Whether a broker without a lease may be about to get one, as after a freeze: it has either heard of its fencing, or had no time to
/// ask anybody.
fn may_return_soon(now: Now, survey: &Survey) -> bool {
    now.lease == Lease::NONE || survey.at < now.lease.valid_until
}

/// `judge` returns None if the client can stay, and otherwise whether that may change soon. If brokers closed all their connections at
/// the end of a freeze, clients could think that the whole cluster is down. librdkafka can deadlock when it then bootstraps again
/// (<https://github.com/confluentinc/librdkafka/issues/5476>).
async fn unless_unfenced_soon(judge: impl Fn() -> Option<bool>) -> bool {
    for _ in 0..FENCED_LOOKUP_HELD_MS / FENCED_LOOKUP_CHECK_MS {
        match judge() {
            Some(true) => sleep(Duration::from_millis(FENCED_LOOKUP_CHECK_MS)).await,
            verdict => return verdict.is_some(),
        }
    }
    judge().is_some()
}

fn may_be_deposed(now: Now) -> bool {
    // A broker without any lease has just started, or has heard from a controller that it is fenced.
    now.lease != Lease::NONE && now.at.saturating_sub(now.lease.valid_until) >= COORDINATOR_UNLEASED_MS
}

fn is_left_behind(now: Now, survey: &Survey) -> bool {
    may_be_deposed(now) && survey.leased_peer(now).is_some()
}

/// `peers` includes the fenced brokers. No survey asks those, and they may have come back.
fn should_try_others(now: Now, survey: &Survey, peers: usize, connected: Millis) -> bool {
    let misses_peer = || survey.brokers.values().filter(|(_, lease)| lease.is_some()).count() < peers;
    // A fenced broker makes no surveys, and has no lease whose end would show that it was cut off since.
    let is_in_doubt = now.lease == Lease::NONE || (may_be_deposed(now) && misses_peer());
    peers > 0 && is_in_doubt && now.at.saturating_sub(connected) >= DOUBTFUL_LOOKUPS_MS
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
    fn a_broker_that_may_be_cut_off_answers_lookups_only_on_new_connections() {
        let survey = |answer| Survey { brokers: [(BrokerId(2), answer)].into(), ..Survey::default() };
        let (silent, unleased) =
            (survey((Contact::Silent, None)), survey((Contact::Answers, Some(PingResponse::default()))));
        let late = at(DOUBTFUL_LOOKUPS_MS);
        assert!(should_try_others(late, &silent, 1, 0) && !should_try_others(late, &silent, 1, 1));
        assert!(!should_try_others(late, &unleased, 1, 0), "the controllers are gone for everybody");
        assert!(should_try_others(late, &unleased, 2, 0), "one was fenced");
        assert!(!should_try_others(Now { lease: Lease { valid_until: late.at, ..late.lease }, ..late }, &silent, 1, 0));
        assert!(should_try_others(Now { lease: Lease::NONE, ..late }, &Survey::default(), 1, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_fenced_broker_holds_a_lookup_until_it_is_unfenced_but_not_for_long() {
        let outcome = async |lease: Lease, surveyed_at: Millis, doubt_ms: u64| {
            let (began, survey) = (tokio::time::Instant::now(), Survey { at: surveyed_at, ..Survey::default() });
            let may_return = may_return_soon(Now { at: 9_000, lease }, &survey);
            let judge = || (began.elapsed() < Duration::from_millis(doubt_ms)).then_some(may_return);
            (unless_unfenced_soon(judge).await, began.elapsed().as_millis() as u64)
        };
        let expired = at(0).lease;
        assert_eq!(outcome(Lease::NONE, 0, 0).await, (false, 0));
        assert_eq!(outcome(Lease::NONE, 0, 300).await, (false, 300));
        assert_eq!(outcome(expired, 0, 300).await, (false, 300), "it has not heard of its fencing yet");
        assert_eq!(outcome(Lease::NONE, 0, 60_000).await, (true, FENCED_LOOKUP_HELD_MS));
        assert_eq!(
            outcome(expired, 8_000, 60_000).await,
            (true, 0),
            "a broker that is cut off has nothing to wait for"
        );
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
