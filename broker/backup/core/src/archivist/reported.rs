//! Takes the damage that restores and the repairs of logs have run into, and has `checks` and `reviews` turn to it.
//!
//! It never decides that something is damaged, because the reader may have wanted an older cut, or have had a bad connection. A
//! reported pack counts as found once, so one check of the archivist's own decides.

use archive::{ShortName, State};
use protocol::ids::{Millis, TopicPartition};
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::archivist::v1::{ReportDamage, Suspect};
use std::collections::BTreeMap;

use super::checks::{Checks, Depth, needed, newest_index};
use super::{Archivist, Now, Step};
use crate::check::{Namer, Object, packs};
use crate::limits::{REPORTED_MS, SUSPECTS_MAX};
use crate::review::{Keeper, Review};

/// The objects that were reported lately, and when.
#[derive(Debug, Default)]
pub(super) struct Reported(BTreeMap<ShortName, Millis>);

impl Reported {
    /// Returns whether the object is to be checked at this depth.
    fn admit(&mut self, checks: &Checks, depth: Depth, object: &Object, now: Millis) -> bool {
        self.0.retain(|_, since| now < *since + REPORTED_MS);
        let is_new = checks.has_room(depth) && self.0.len() < SUSPECTS_MAX && !self.0.contains_key(&object.name());
        if is_new {
            self.0.insert(object.name(), now);
        }
        is_new
    }
}

/// Whether it is about cuts that the store has lost since. What only they have named is not missed, and their numbers are used again.
fn is_beyond(suspect: &Suspect, newest: u64) -> bool {
    let pack = suspect.place.as_ref().and_then(|place| place.pack.as_ref());
    [Some(suspect.cut), suspect.round, pack.map(|pack| pack.round)].into_iter().flatten().any(|round| round > newest)
}

/// The pack as a part of the newest cut's sealed stretches. Its check finds out whether it is one.
fn as_sealed(state: &State, pack: Object) -> Option<Object> {
    let Object::Pack { pack, mut places, .. } = pack else { return None };
    // A pack that several partitions share is in no stretch, so any of them will do.
    let stretch = newest_index(state, places.first()?.0)?.stretch()?.clone();
    places.retain(|(at, place)| *at == stretch.at && place.end <= stretch.end);
    needed(state, Object::Pack { pack, named_by: Namer::Index(stretch), places })
}

impl Archivist {
    /// Returns false while it loads the history. The report then has to come again.
    pub fn take_damage(&mut self, report: ReportDamage, now: Now) -> bool {
        if matches!(self.step, Step::Loading) {
            return false;
        }
        let mut by_cut = BTreeMap::<u64, Vec<_>>::new();
        let newest = self.work.state.head().number;
        let suspects = report.suspects.into_iter().filter(|suspect| !is_beyond(suspect, newest));
        for Suspect { topic_id: id, partition, cut, place, round } in suspects {
            let Ok(topic) = topic_id(&id) else { continue };
            let at = TopicPartition { topic, partition };
            match place {
                Some(place) => by_cut.entry(cut).or_default().push((at, place)),
                None => self.doubt_namers(at, round, now.mono),
            }
        }
        for (cut, places) in by_cut {
            for pack in packs(places, &Namer::Cut(cut)) {
                self.doubt_pack(cut, pack, now.mono);
            }
        }
        true
    }

    /// Other cuts may need other places of the pack, so its round is reviewed too.
    fn doubt_pack(&mut self, cut: u64, pack: Object, now: Millis) {
        if !self.work.reported.admit(&self.work.checks, Depth::Records, &pack, now) {
            return;
        }
        let (state, checks) = (&self.work.state, &mut self.work.checks);
        let review = Review::check(Keeper::Window, cut, pack.clone(), true);
        checks.reviews[Depth::Records as usize].turn_to(pack.round(), Some(review));
        if let Some(object) = needed(state, pack.clone()).or_else(|| as_sealed(state, pack)) {
            checks.suspect(Depth::Records, state, object);
        }
    }

    /// An index or a cut has not told where some records of the partition are.
    fn doubt_namers(&mut self, at: TopicPartition, round: Option<u64>, now: Millis) {
        let (state, checks) = (&self.work.state, &mut self.work.checks);
        for object in newest_index(state, at).into_iter().chain(round.map(Object::Cut)) {
            if !self.work.reported.admit(checks, Depth::Quick, &object, now) {
                continue;
            }
            if let Object::Cut(round) = object {
                checks.reviews[Depth::Quick as usize].turn_to(round, None);
            }
            checks.check_reported_next(state, object);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_do_not_pile_up_while_nothing_is_checked() {
        let (mut reported, mut checks, state) = (Reported::default(), Checks::default(), State::default());
        let mut waiting = 0;
        for number in 1..=2 * SUSPECTS_MAX as u64 {
            if reported.admit(&checks, Depth::Records, &Object::Cut(number), number * REPORTED_MS) {
                checks.suspect(Depth::Records, &state, Object::Cut(number));
                waiting += 1;
            }
        }
        assert_eq!(waiting, SUSPECTS_MAX);
    }
}
