//! What one broker process knows about its right to write for each link.
//!
//! * State: for each link the permit, and when this process took part in its latest cuts.
//! * Inputs: steps of cuts, grants of the coordinator, images.
//! * Invariants: a permit's turn never falls. Its time is one at which this process took part in a cut that the mirror has
//!   confirmed, so it lies before the mirror received that cut, however late the grant arrives.

use protocol::ids::{LinkId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::Permit;
use protocol::rpc::pb::links::v1::Grant;
use std::collections::{BTreeMap, VecDeque};

use crate::limits::{CUTS_REMEMBERED, PENDING_CUTS_MAX};

/// A broker's memory of permits and cuts. It is never stored, so a process starts without a permit.
#[derive(Debug, Default)]
pub struct Gate {
    links: BTreeMap<LinkId, Memory>,
}

#[derive(Debug, Default)]
struct Memory {
    permit: Option<Permit>,
    /// Ids of cuts and when their first step arrived, oldest first.
    cuts: VecDeque<(u64, Millis)>,
}

impl Gate {
    /// Notes a step of a cut, before it is carried out. `now_ms` is by the clock that [`protocol::metadata::links::Link::writing`] gets.
    pub fn took_part(&mut self, link: LinkId, cut: u64, now_ms: Millis) {
        let cuts = &mut self.links.entry(link).or_default().cuts;
        if cuts.back().is_some_and(|(id, _)| *id == cut) {
            return;
        }
        if cuts.len() == CUTS_REMEMBERED {
            cuts.pop_front();
        }
        cuts.push_back((cut, now_ms));
    }

    /// Takes a grant, and returns the permit after it. A grant without a turn takes nothing away.
    pub fn grant(&mut self, link: LinkId, grant: &Grant) -> Option<Permit> {
        let memory = self.links.entry(link).or_default();
        let rank = |permit: Permit| (permit.turn, permit.confirmed_at);
        let before = memory.permit.map(rank);
        if let Some(turn) = grant.turn {
            match memory.permit {
                Some(permit) if permit.turn > turn => return memory.permit,
                Some(permit) if permit.turn == turn => {}
                _ => memory.permit = Some(Permit { turn, confirmed_at: None }),
            }
        }
        if let Some(permit) = &mut memory.permit
            && let Some(index) = memory.cuts.iter().position(|(id, _)| *id == grant.confirmed_cut)
        {
            permit.confirmed_at = permit.confirmed_at.max(Some(memory.cuts[index].1));
            // A few stay, because the steps of two cuts can arrive out of order.
            memory.cuts.drain(..index.saturating_sub(PENDING_CUTS_MAX));
        }
        assert!(memory.permit.map(rank) >= before, "a permit never goes back");
        memory.permit
    }

    /// The permit that this process has.
    pub fn permit(&self, link: LinkId) -> Option<Permit> {
        self.links.get(&link).and_then(|memory| memory.permit)
    }

    /// Forgets the links that this image does not have.
    pub fn retain(&mut self, image: &MetadataImage) {
        self.links.retain(|id, _| image.links.get(*id).is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(turn: Option<u64>, confirmed_cut: u64) -> Grant {
        Grant { turn, confirmed_cut, ..Grant::default() }
    }

    #[test]
    fn a_late_grant_does_not_extend_the_bound() {
        let (mut gate, link) = (Gate::default(), LinkId::default());
        gate.took_part(link, 7, 100);
        gate.took_part(link, 7, 150);
        gate.took_part(link, 8, 1_100);
        assert_eq!(gate.grant(link, &grant(None, 7)), None, "only a turn permits");
        assert_eq!(gate.grant(link, &grant(Some(1), 9)), Some(Permit { turn: 1, confirmed_at: None }));
        assert_eq!(gate.grant(link, &grant(Some(1), 7)), Some(Permit { turn: 1, confirmed_at: Some(100) }));
        assert_eq!(gate.grant(link, &grant(None, 8)), Some(Permit { turn: 1, confirmed_at: Some(1_100) }));
        assert_eq!(gate.grant(link, &grant(Some(1), 7)), Some(Permit { turn: 1, confirmed_at: Some(1_100) }));
    }

    #[test]
    fn a_new_turn_begins_without_a_confirmed_cut_and_an_old_one_is_ignored() {
        let (mut gate, link) = (Gate::default(), LinkId::default());
        gate.took_part(link, 7, 100);
        gate.grant(link, &grant(Some(1), 7));
        let third = Some(Permit { turn: 3, confirmed_at: None });
        assert_eq!(gate.grant(link, &grant(Some(3), 0)), third);
        assert_eq!(gate.grant(link, &grant(Some(1), 7)), third);
        gate.retain(&MetadataImage::default());
        assert_eq!(gate.permit(link), None);
    }
}
