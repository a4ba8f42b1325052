//! Which bound a failover has to keep: the widest that a broker of the old owner has known since the mirror's cut, unless the dry
//! run has warned that the mirror has no cut under it.

use crate::linked::Side;
use protocol::ids::{Millis, TopicId};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Bounds {
    /// When a broker of each cluster has last taken writes under each bound, or under none.
    known: [BTreeMap<Option<Millis>, Millis>; 2],
    /// For each failover that was asked for since the last change of the owner, the time of its cut. None: there was a warning.
    asked: Vec<Option<Millis>>,
    /// Since when each topic has been mirrored, and whether it has been in a cut since.
    topics: BTreeMap<TopicId, (Millis, bool)>,
}

impl Bounds {
    pub(super) fn known(&mut self, side: Side, bound_ms: Option<Millis>, now: Millis) {
        self.known[side].insert(bound_ms, now);
    }

    /// Both clusters now have exactly these topics in the link.
    pub(super) fn follow_topics(&mut self, topics: impl Iterator<Item = TopicId>, now: Millis) {
        self.topics = topics.map(|id| (id, self.topics.get(&id).copied().unwrap_or((now, false)))).collect();
    }

    /// The mirror has stored a cut of this time or a later one.
    pub(super) fn cut_stored(&mut self, cut_at: Millis, has: impl Fn(TopicId) -> bool) {
        for (id, (since, has_joined)) in &mut self.topics {
            *has_joined |= *since < cut_at && has(*id);
        }
    }

    /// Whether a bound covers a topic, whenever it is set. It still does if a rewind takes the topic out of the cut.
    pub(super) fn has_begun(&self, topic: TopicId) -> bool {
        self.topics.get(&topic).is_some_and(|(_, has_joined)| *has_joined)
    }

    pub(super) fn failover_asked(&mut self, cut_at: Option<Millis>) {
        self.asked.push(cut_at);
    }

    /// The other cluster has become the owner. Returns the bound of that change.
    pub(super) fn replaced(&mut self, side: Side) -> Option<Millis> {
        let since = self.asked.drain(..).min().unwrap_or(Some(0))?;
        // The cut may have been asked for when the last broker had died.
        let since = since.min(*self.known[side].values().max()?);
        let mut bounds = self.known[side].iter().filter(|(_, at)| **at >= since);
        bounds.try_fold(0, |widest: Millis, (bound, _)| Some(widest.max((*bound)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_counts_from_the_first_cut_under_it() {
        for (cut_at, expected) in [(None, None), (Some(5), None), (Some(15), Some(8_000)), (Some(25), Some(5_000))] {
            let mut bounds = Bounds::default();
            for (bound, until) in [(None, 10), (Some(8_000), 20), (Some(5_000), 30)] {
                bounds.known(Side::East, bound, until);
            }
            bounds.failover_asked(cut_at);
            assert_eq!(bounds.replaced(Side::East), expected, "{cut_at:?}");
        }
    }

    #[test]
    fn a_topic_is_bound_from_its_first_cut_until_it_is_deleted() {
        let (mut bounds, topic) = (Bounds::default(), TopicId(uuid::Uuid::nil()));
        for since in [10, 20] {
            bounds.follow_topics([topic].into_iter(), since);
            let begun = [(0, true), (1, false), (2, true), (3, false)].map(|(later, is_in_cut)| {
                bounds.cut_stored(since + later, |_| is_in_cut);
                bounds.has_begun(topic)
            });
            assert_eq!(begun, [false, false, true, true]);
            bounds.follow_topics(std::iter::empty(), since + 5);
        }
    }
}
