//! What one broker process knows about its right to write for each link.
//!
//! * State: for each link the permit, and when this process took part in its latest cuts.
//! * Inputs: steps of cuts, grants of the coordinator, images.
//! * Invariants: a permit's turn never falls. Its time is one at which this process took part in a cut that the mirror has
//!   confirmed, so it lies before the mirror received that cut, however late the grant arrives. A partial cut counts only for the topics
//!   that it has taken further.

use protocol::ids::{LinkId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::Permit;
use protocol::permits::LinkPermit;
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::links::v1::Grant;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::limits::{CUTS_REMEMBERED, PENDING_CUTS_MAX};

/// A broker's memory of permits and cuts. It is never stored, so a process starts without a permit.
#[derive(Debug, Default)]
pub struct Gate {
    links: BTreeMap<LinkId, Memory>,
}

#[derive(Debug, Default)]
struct Memory {
    permit: Option<LinkPermit>,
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
    pub fn grant(&mut self, link: LinkId, grant: &Grant) -> Option<LinkPermit> {
        let Memory { permit, cuts } = self.links.entry(link).or_default();
        let rank = |permit: &LinkPermit| (permit.whole.turn, permit.whole.confirmed_at);
        let before = permit.as_ref().map(rank);
        if let Some(turn) = grant.turn {
            match before {
                Some((known, _)) if known > turn => return permit.clone(),
                Some((known, _)) if known == turn => {}
                _ => *permit = Some(Permit { turn, confirmed_at: None }.into()),
            }
        }
        let LinkPermit { whole, ahead } = permit.as_mut()?;
        whole.confirmed_at = whole.confirmed_at.max(confirm(cuts, grant.confirmed_cut));
        let ahead = Arc::make_mut(ahead);
        if let Some(partial) = &grant.partial_cut
            && let Some(at) = confirm(cuts, partial.id)
        {
            for topic in partial.topic_ids.iter().filter_map(|id| topic_id(id).ok()) {
                ahead.entry(topic).and_modify(|known| *known = at.max(*known)).or_insert(at);
            }
        }
        ahead.retain(|_, at| Some(*at) > whole.confirmed_at);
        assert!(permit.as_ref().map(rank) >= before, "a permit never goes back");
        permit.clone()
    }

    /// The permit that this process has for all topics of a link.
    pub fn permit(&self, link: LinkId) -> Option<Permit> {
        self.permits(link).map(|all| all.whole)
    }

    /// The permit that it has for each of them.
    pub fn permits(&self, link: LinkId) -> Option<LinkPermit> {
        self.links.get(&link)?.permit.clone()
    }

    /// Forgets the links that this image does not have.
    pub fn retain(&mut self, image: &MetadataImage) {
        self.links.retain(|id, _| image.links.get(*id).is_some());
    }
}

/// Returns when this process took part in a cut, and forgets the older ones.
fn confirm(cuts: &mut VecDeque<(u64, Millis)>, cut: u64) -> Option<Millis> {
    let index = cuts.iter().position(|(id, _)| *id == cut)?;
    let at = cuts[index].1;
    // A few stay, because the steps of two cuts can arrive out of order.
    cuts.drain(..index.saturating_sub(PENDING_CUTS_MAX));
    Some(at)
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
        assert_eq!(gate.grant(link, &grant(Some(1), 9)), Some(Permit { turn: 1, confirmed_at: None }.into()));
        assert_eq!(gate.grant(link, &grant(Some(1), 7)), Some(Permit { turn: 1, confirmed_at: Some(100) }.into()));
        assert_eq!(gate.grant(link, &grant(None, 8)), Some(Permit { turn: 1, confirmed_at: Some(1_100) }.into()));
        assert_eq!(gate.grant(link, &grant(Some(1), 7)), Some(Permit { turn: 1, confirmed_at: Some(1_100) }.into()));
    }

    #[test]
    fn a_new_turn_begins_without_a_confirmed_cut_and_an_old_one_is_ignored() {
        let (mut gate, link) = (Gate::default(), LinkId::default());
        gate.took_part(link, 7, 100);
        gate.grant(link, &grant(Some(1), 7));
        let third = Some(Permit { turn: 3, confirmed_at: None }.into());
        assert_eq!(gate.grant(link, &grant(Some(3), 0)), third);
        assert_eq!(gate.grant(link, &grant(Some(1), 7)), third);
        gate.retain(&MetadataImage::default());
        assert_eq!(gate.permit(link), None);
    }
}
