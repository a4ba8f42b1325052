//! Whether a broker without a lease belongs in a load balancer.
//!
//! If the controllers are gone for everybody, all brokers go on serving, and taking them out would lock out every client
//! that starts. If only this broker is cut off, its metadata is out of date, and clients are better off elsewhere.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::ids::{BrokerId, Millis};
use protocol::rpc::pb::diagnosis::v1::Contact;

use broker_membership::lifecycle::state::Phase;
use broker_replica::lease::{Guard, Now};
use broker_requests::scout::{Survey, lease_state};

/// Says for how long the broker has had no lease, once that is longer than a failover of the controllers takes.
pub(super) fn without_lease(now: Now, patience_ms: Millis) -> Option<String> {
    let over = now.at.saturating_sub(now.lease.valid_until);
    let since =
        if now.lease.valid_until == 0 { "has no lease".to_owned() } else { format!("has had no lease for {over} ms") };
    let left = lease_state(now).serves_for_ms / 1_000;
    let grace = if left > 0 { format!("; it serves acks=all for {left} s more") } else { String::new() };
    (over >= patience_ms)
        .then(|| format!("broker {since}: no active controller answers it, or its metadata is behind{grace}"))
}

/// Why a broker without a lease should get no clients. None: it serves, and nothing shows that others do better.
pub(super) fn cut_off(now: Now, survey: &Survey) -> Option<String> {
    if !now.permits(Guard::Grace) {
        return Some("broker serves nothing until a controller renews its lease".to_owned());
    }
    // It is from an earlier outage.
    if survey.at < now.lease.valid_until {
        return None;
    }
    if let Some(other) = survey.leased_peer(now) {
        return Some(format!("broker is cut off: broker {other} has a lease, so the cluster goes on without this one"));
    }
    // A node whose machine refuses connections does not run. One that is silent may be going on elsewhere.
    let controllers = survey.controllers.iter().filter(|c| c.contact() == Contact::Silent).count();
    let brokers = survey.brokers.values().filter(|(contact, _)| *contact == Contact::Silent).count();
    let is_minority = 2 * controllers > survey.controllers.len() && 2 * brokers > survey.brokers.len();
    is_minority.then(|| "broker is cut off: most controllers and at least half of the brokers are silent".to_owned())
}

/// Whether a finding of the controller still holds. The controller updates its findings only now and then, so those about
/// the broker's state may describe the process before this one.
pub(super) fn is_current(finding: &str, me: BrokerId, phase: Phase) -> bool {
    let says = |state: &str| finding.starts_with(&format!("broker {me} is {state}"));
    !(says("shutting down") && phase != Phase::ShuttingDown || says("fenced") && phase == Phase::Active)
}

#[cfg(test)]
mod tests {
    use super::*;
    use Contact::{Answers, Refused, Silent};
    use broker_replica::lease::Lease;
    use protocol::rpc::pb::diagnosis::v1::{InspectedController, PingResponse};

    const LEASE: Lease = Lease { valid_from: 0, valid_until: 10_000, grace_until: 600_000 };
    const NOW: Now = Now { at: 15_000, lease: LEASE };

    fn survey(controllers: &[Contact], brokers: &[Contact]) -> Survey {
        let controller = |contact: &Contact| InspectedController { contact: (*contact).into(), ..Default::default() };
        let brokers = (2..).zip(brokers).map(|(id, contact)| (BrokerId(id), (*contact, None))).collect();
        Survey { at: 14_000, controllers: controllers.iter().map(controller).collect(), brokers, ..Survey::default() }
    }

    #[test]
    fn brokers_stay_ready_when_the_controllers_are_gone_for_everybody() {
        assert_eq!(cut_off(NOW, &survey(&[Refused, Refused, Answers], &[Answers, Answers])), None);
        assert_eq!(cut_off(NOW, &survey(&[Silent; 3], &[Answers, Silent])), None);
        assert_eq!(cut_off(NOW, &survey(&[Refused; 3], &[Refused, Refused])), None, "nobody else runs");
        assert_eq!(cut_off(NOW, &survey(&[Silent; 3], &[])), None, "it is the only broker");
        let one_of_two_sites = survey(&[Silent, Silent, Answers, Answers], &[Answers, Silent, Silent]);
        assert_eq!(cut_off(NOW, &one_of_two_sites), None, "the other site has no majority either");
    }

    #[test]
    fn a_broker_drops_out_if_others_go_on_without_it_or_its_grace_time_is_over() {
        assert!(cut_off(NOW, &survey(&[Answers, Silent, Silent], &[Silent, Silent])).is_some());
        assert!(cut_off(NOW, &survey(&[Answers, Silent, Silent], &[Answers, Silent, Silent])).is_some());
        let mut alone = survey(&[Silent; 3], &[Answers, Answers]);
        assert!(cut_off(Now { at: 600_000, lease: LEASE }, &alone).is_some());
        alone.brokers.insert(BrokerId(3), (Answers, Some(PingResponse { has_lease: true, serves_for_ms: 9 })));
        assert!(cut_off(NOW, &alone).is_some_and(|why| why.contains("broker 3 has a lease")));
        assert_eq!(cut_off(NOW, &Survey { at: 9_000, ..alone }), None, "that was before this outage");
    }

    #[test]
    fn a_failover_of_the_controllers_is_not_reported() {
        let at = |at| without_lease(Now { at, lease: LEASE }, 1_600);
        assert_eq!((at(9_000), at(11_599)), (None, None));
        assert!(at(11_600).is_some_and(|why| why.contains("1600 ms") && why.contains("588 s more")));
    }

    #[test]
    fn findings_about_the_former_process_are_not_shown() {
        let shown = |finding, phase| is_current(finding, BrokerId(1), phase);
        assert!(!shown("broker 1 is shutting down: it was asked to stop", Phase::Active));
        assert!(!shown("broker 1 is shutting down: it was asked to stop", Phase::CatchingUp));
        assert!(!shown("broker 1 is fenced: its heartbeats have stopped", Phase::Active));
        assert!(shown("broker 1 is fenced: its restart proof is missing", Phase::CatchingUp));
        assert!(shown("broker 1 is low on disk space: 3 %", Phase::Active));
    }
}
