//! Which bound a failover has to keep: the widest that a broker of the old owner has known since the mirror's cut, unless the dry
//! run has warned that the mirror has no cut under it.

use crate::linked::Side;
use protocol::ids::Millis;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Bounds {
    /// When a broker of each cluster has last taken writes under each bound, or under none.
    known: [BTreeMap<Option<Millis>, Millis>; 2],
    /// For each failover that was asked for since the last change of the owner, the time of its cut. None: there was a warning.
    asked: Vec<Option<Millis>>,
}

impl Bounds {
    pub(super) fn known(&mut self, side: Side, bound_ms: Option<Millis>, now: Millis) {
        self.known[side].insert(bound_ms, now);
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
}
