//! The operator's changes of a link's terms: its throttle, its bound and its patterns.

use super::Side;
use super::laws::{is_outside, link_in};
use super::operator::NAME;
use super::pair::Pair;
use super::plan::LATE;
use super::variations::Variation;
use protocol::metadata::links::Patterns;
use protocol::rpc::pb::admin::v1::DeleteTopicRequest;
use protocol::rpc::pb::links::v1::coordinator_request::Request;
use protocol::rpc::pb::links::v1::{AlterLinkRequest, PatternList};

/// The pattern of groups and transactional ids that comes and goes.
const SPARE: &str = "spare-*";

fn toggled(old: &Patterns, pattern: &str) -> Option<PatternList> {
    let mut patterns: Vec<_> = old.0.iter().filter(|it| *it != pattern).cloned().collect();
    patterns.extend((patterns.len() == old.0.len()).then(|| pattern.to_owned()));
    Some(PatternList { patterns })
}

impl Pair {
    pub(super) fn change_terms(&mut self) {
        if self.has_faults && self.has(Variation::Terms) && self.rng.chance(15) {
            let request = AlterLinkRequest {
                max_lag_ms: self.plan.max_lag_ms.map(|most| *self.rng.one_of(&[most.min(5_000), most])),
                throttle: Some(*self.rng.one_of(&[0, 1 << 17, 1 << 20])),
                redirects: Some(self.rng.chance(50)),
                ..Default::default()
            };
            let side = *self.rng.one_of(&Side::BOTH);
            self.alter(side, request);
        }
        if self.has_faults && self.has(Variation::Bounds) && self.rng.chance(10) {
            let bound_ms = if self.rng.chance(35) { 0 } else { self.plan.max_lag_ms.unwrap_or(5_000) };
            let side = *self.rng.one_of(&Side::BOTH);
            self.alter(side, AlterLinkRequest { max_lag_ms: Some(bound_ms), ..Default::default() });
        }
        if let Some(throttle) = self.throttle.or(self.must_keep_up.then_some(0)).filter(|_| !self.is_quiet) {
            self.insist_on_throttle(throttle);
        }
        if self.has(Variation::Patterns) {
            self.change_patterns();
        }
    }

    fn insist_on_throttle(&mut self, throttle: u64) {
        let owner = self.laws.owner();
        if link_in(&self.worlds[owner].quorum.image).is_some_and(|link| link.terms.throttle.unwrap_or(0) != throttle) {
            self.alter(owner, AlterLinkRequest { throttle: Some(throttle), ..Default::default() });
        }
    }

    fn alter(&mut self, side: Side, request: AlterLinkRequest) {
        self.order(side, Request::Alter(AlterLinkRequest { name: NAME.to_owned(), ..request }));
    }

    /// A link adopts no topic of the mirror, so the operator deletes the copy before it includes the topic again.
    fn change_patterns(&mut self) {
        let (side, mirror) = (*self.rng.one_of(&Side::BOTH), self.laws.owner().other());
        let Some(terms) = link_in(&self.worlds[side].quorum.image).map(|link| link.terms.clone()) else { return };
        let has_topic = self.worlds.each_ref().map(|world| world.quorum.image.topics.by_name(LATE).is_some());
        let toggles_topic =
            AlterLinkRequest { excluded_topics: toggled(&terms.excluded_topics, LATE), ..Default::default() };
        if has_topic[mirror] && is_outside(&self.worlds[mirror].quorum.image, LATE) {
            self.note(format_args!("the operator deletes {LATE} in {mirror}"));
            self.worlds[mirror].operate(DeleteTopicRequest { name: LATE.to_owned(), ..Default::default() });
        } else if terms.excluded_topics.matches(LATE) || (self.has_faults && has_topic[mirror] && self.rng.chance(12)) {
            self.alter(side, toggles_topic);
        } else if self.has_faults && self.rng.chance(5) {
            let (groups, transactional_ids) = (toggled(&terms.groups, SPARE), toggled(&terms.transactional_ids, SPARE));
            self.alter(side, AlterLinkRequest { groups, transactional_ids, ..Default::default() });
        }
    }
}
