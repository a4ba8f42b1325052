//! Divides a link's throttle among the mirror's brokers by what they need.
//!
//! Invariant: the grants add up to no more than the shares of those who get them. So a broker that is silent, or runs an older release,
//! can go on with its own share.

use protocol::ids::BrokerId;
use protocol::rpc::pb::links::v1::{SurveyResponse, ThrottleGrant};
use std::collections::BTreeMap;

use crate::limits::THROTTLE_SPARE_DIVISOR;

pub(crate) type Division = BTreeMap<BrokerId, ThrottleGrant>;

fn need(survey: &SurveyResponse) -> u64 {
    let spare = survey.bytes_per_second.saturating_add(survey.throttle_share) / THROTTLE_SPARE_DIVISOR;
    if survey.is_throttled { u64::MAX } else { survey.bytes_per_second.saturating_add(spare) }
}

/// Empty while every broker gets by with its share. Otherwise the modest get what they need, and the others equal parts of the rest.
pub(crate) fn divide<'a>(surveys: impl Iterator<Item = (BrokerId, &'a SurveyResponse)>) -> Division {
    let sharing = surveys.filter(|(_, survey)| survey.throttle_share > 0);
    let mut needs: Vec<_> = sharing.map(|(broker, survey)| (need(survey), broker, survey.throttle_share)).collect();
    if needs.iter().all(|(need, _, share)| need <= share) {
        return Division::new();
    }
    needs.sort_unstable();
    let (count, mut division) = (needs.len() as u64, Division::new());
    let mut left = needs.iter().map(|(.., share)| *share).fold(0, u64::saturating_add);
    for (served, (need, broker, share)) in (0..).zip(needs) {
        let bytes_per_second = need.min(left / (count - served));
        left -= bytes_per_second;
        division.insert(broker, ThrottleGrant { share, bytes_per_second });
    }
    division.values_mut().for_each(|grant| grant.bytes_per_second += left / count);
    division
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rates(brokers: [(u64, u64, bool); 3]) -> Vec<u64> {
        let surveys = brokers.map(|(throttle_share, bytes_per_second, is_throttled)| SurveyResponse {
            throttle_share,
            bytes_per_second,
            is_throttled,
            ..SurveyResponse::default()
        });
        divide((1..).map(BrokerId).zip(&surveys)).values().map(|grant| grant.bytes_per_second).collect()
    }

    #[test]
    fn a_broker_gets_what_the_others_leave_and_gives_it_back() {
        let idle = (800, 0, false);
        assert_eq!(rates([(8, 8, true), idle, idle]), [1_408, 100, 100]);
        assert_eq!(rates([(8, 1_408, true), (800, 100, true), idle]), [754, 754, 100]);
        assert_eq!(rates([(8, 400, false), idle, idle]), [770, 419, 419], "it still needs more than its share");
        assert!(rates([(8, 1, false), idle, idle]).is_empty());
        assert_eq!(rates([(8, 8, true), idle, (0, 0, false)]), [708, 100], "an older release lends nothing");
    }
}
