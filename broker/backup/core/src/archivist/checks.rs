//! Keeps checking the objects that the newest cut needs, and has whatever is missing or damaged uploaded again.
//!
//! Two passes go round all of them. The quick one reads cuts, catalogs and indexes, and asks only for the size of packs. The other also
//! reads the records. Objects never change, so a repair begins the partition's copy again, or only its tail. `reviews` then mends
//! the older cuts from the new one.
//!
//! Invariants: an object counts as damaged only if it was found so twice, and the store has taken a cut in between, or if it has long
//! failed while others could be read. From then on, no cut counts for the RPO until one is complete that does not need it.

use archive::{State, tail_base};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{Millis, TopicPartition};
use protocol::rpc::pb::archive::v1 as pb;
use std::collections::VecDeque;
use std::mem;
use std::ops::Range;

use super::reviews::Reviews;
use super::seals::has_live_tail;
use super::status::{self, AWAITS_REPAIR, Trouble};
use super::{Archivist, Asked, Now, Step};
use crate::check::{Check, Checked, Earlier, Namer, Object, Stretch};
use crate::jobs::{Job, StoreJob};
use crate::limits::{CHECK_GAP_MS, CHECK_PAUSE_MS, CHECK_TROUBLE_MS, SUSPECTS_MAX};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    Quick = 0,
    Records = 1,
}

#[derive(Debug, Default)]
pub(super) struct Pass {
    /// When its next check begins. None: one is under way.
    next_at: Option<Millis>,
    /// What is left of the pass, in this order: objects that others have named, cuts, and the stretches of partitions.
    named: Vec<Object>,
    cuts: Range<u64>,
    partitions: Vec<TopicPartition>,
    /// Where `named` has the objects that readers have reported. Its length says nothing of them, since one cut may name thousands.
    reported: Vec<usize>,
    /// The catalog that was named last. Most cuts name the same one.
    catalog: Option<pb::ObjectRef>,
    /// Each with the cut that has to be written before its second check.
    suspects: VecDeque<(Object, u64)>,
    /// Whether it has begun with damage from before the history was loaded, and has not judged all of that yet.
    is_rechecking: bool,
    /// An object that could not be judged, and when it is tried again. Further ones have to wait for the next pass.
    failed: Option<(Object, Millis)>,
    trouble: Option<Trouble>,
    /// Whether another object was checked since that one has first failed, and since any other has.
    has_read_others: bool,
}

#[derive(Debug, Default)]
pub(super) struct Checks {
    passes: [Pass; 2],
    pub(super) reviews: [Reviews; 2],
    /// Until when the checks and reviews so far have used up the rate of each depth.
    paid_until: [Millis; 2],
}

impl Checks {
    /// The newest cut says what the last archivist has left unmended.
    pub(super) fn new(now: Millis, head: &pb::Cut) -> Self {
        let reviews = || Reviews::new(now, head);
        let pass = || Pass { next_at: Some(now), ..Pass::default() };
        Self { passes: [pass(), pass()], reviews: [reviews(), reviews()], paid_until: [now; 2] }
    }

    pub(super) fn next_deadline(&self) -> Option<Millis> {
        let reviews = self.reviews.iter().filter_map(|reviews| reviews.next_at);
        self.passes.iter().filter_map(|pass| pass.next_at).chain(reviews).min()
    }

    /// Ends the waits that a lower rate has caused.
    pub(super) fn hurry(&mut self) {
        self.passes.iter_mut().for_each(|pass| pass.next_at = pass.next_at.map(|_| 0));
        self.reviews.iter_mut().for_each(|reviews| reviews.next_at = reviews.next_at.map(|_| 0));
        self.paid_until = [0; 2];
    }

    /// Has the damage of an older cut checked next, as far as the newest one may share it.
    pub(super) fn check_next(&mut self, depth: Depth, state: &State, damaged: Object) {
        let pass = &mut self.passes[depth as usize];
        let needed = pass.follow(state, damaged).filter(|object| !pass.named.contains(object));
        // The catalog may be what a cut lacks.
        pass.catalog = None;
        pass.named.extend(needed);
    }

    /// The same for a cut or an index that a reader has reported. It takes up [room](Self::has_room) until its check begins.
    pub(super) fn check_reported_next(&mut self, state: &State, reported: Object) {
        let place = self.passes[Depth::Quick as usize].named.len();
        self.check_next(Depth::Quick, state, reported);
        let pass = &mut self.passes[Depth::Quick as usize];
        pass.reported.extend(place..pass.named.len());
    }

    /// The same for an object that may only be unreadable, or is reported again and again. A pass keeps track of one object that
    /// fails, and each further one would hold it up.
    pub(super) fn check_doubtful_next(&mut self, depth: Depth, state: &State, doubtful: Option<Object>) {
        let has_room = self.passes[depth as usize].failed.is_none();
        if let Some(object) = doubtful.filter(|_| has_room).and_then(|object| needed(state, object)) {
            self.check_next(depth, state, object);
        }
    }

    /// Has the sealed stretches of a partition checked next: its newest one, and then the others from the oldest on.
    pub(super) fn check_stretches_next(&mut self, state: &State, at: TopicPartition) {
        let Some(index) = newest_index(state, at) else { return };
        for depth in [Depth::Quick, Depth::Records] {
            self.check_next(depth, state, index.clone());
        }
    }

    /// Takes an object that was found damaged once. Its second check waits for two cuts, since the next may be on its way already.
    pub(super) fn suspect(&mut self, depth: Depth, state: &State, object: Object) {
        self.passes[depth as usize].suspects.push_back((object, state.head().number + 2));
    }

    /// Whether a report is taken. They would pile up while a check hangs, or while the pass waits for its suspects.
    pub(super) fn has_room(&self, depth: Depth) -> bool {
        let pass = &self.passes[depth as usize];
        pass.suspects.len() < SUSPECTS_MAX && pass.reported.len() < SUSPECTS_MAX
    }

    /// What has failed while the whole store was away says nothing about single objects.
    pub(super) fn store_is_back(&mut self) {
        for pass in &mut self.passes {
            pass.trouble.take_if(|trouble| trouble.latest.code != ErrorCode::WrongBackupKey);
        }
    }

    pub(super) fn is_rechecking(&self) -> bool {
        self.passes.iter().any(|pass| pass.is_rechecking)
    }

    pub(super) fn troubles(&self) -> impl Iterator<Item = &Trouble> {
        self.passes.iter().filter_map(|pass| pass.trouble.as_ref())
    }
}

fn live_copy(state: &State, at: TopicPartition) -> Option<(&pb::Row, &pb::Copy)> {
    state.topic(at.topic).filter(|topic| topic.last_live_cut.is_none())?;
    let row = state.row(at)?;
    Some((row, row.copy.as_ref()?))
}

/// The copies that have records in their tails.
fn tails(state: &State) -> impl Iterator<Item = (TopicPartition, &pb::Copy)> {
    let rows = state.rows().iter().filter(|(_, row)| has_live_tail(row));
    rows.filter_map(|(at, _)| Some((*at, live_copy(state, *at)?.1)))
}

/// As much of an object as the newest cut may need.
pub(super) fn needed(state: &State, mut object: Object) -> Option<Object> {
    let is_sealed = |at, end: u64| {
        live_copy(state, at).is_some_and(|(row, copy)| copy.index.is_some() && end > row.start.max(copy.first))
    };
    let is_in_tail = |at, end: u64, cut: u64| {
        live_copy(state, at).is_some_and(|(row, copy)| copy.generation <= cut && end > row.start.max(tail_base(copy)))
    };
    let is_needed = match &mut object {
        Object::Cut(cut) => *cut >= state.head().full || tails(state).any(|(_, copy)| copy.tail_since <= *cut),
        Object::Catalog(catalog, cut) => *cut >= state.head().full || state.head().catalog.as_ref() == Some(catalog),
        Object::Index { stretch, .. } => is_sealed(stretch.at, stretch.end),
        Object::Pack { named_by, places, .. } => {
            places.retain(|(at, place)| match named_by {
                Namer::Cut(cut) => is_in_tail(*at, place.end, *cut),
                Namer::Index(_) => is_sealed(*at, place.end),
            });
            !places.is_empty()
        }
    };
    is_needed.then_some(object)
}

/// The cuts that a restore of the newest one reads.
pub(super) fn needed_cuts(state: &State) -> Range<u64> {
    let oldest = tails(state).map(|(_, copy)| copy.tail_since).fold(state.head().full, u64::min);
    oldest.max(1)..state.head().number + 1
}

pub(super) fn newest_index(state: &State, at: TopicPartition) -> Option<Object> {
    let (_, copy) = live_copy(state, at)?;
    Some(Object::Index {
        stretch: Stretch { at, index: copy.index.clone()?, end: tail_base(copy) },
        leads_to: Earlier::All,
    })
}

impl Pass {
    /// `seed` chooses the first partition, so that archivists with short terms do not all check the same ones.
    pub(super) fn begin(&mut self, state: &State, seed: u64) {
        (self.cuts, self.catalog) = (needed_cuts(state), None);
        self.partitions = state.rows().keys().copied().collect();
        let first = seed % self.partitions.len().max(1) as u64;
        self.partitions.rotate_left(first as usize);
    }

    /// The next object, and whether it is a suspect.
    pub(super) fn next(&mut self, state: &State, now: Millis) -> Option<(Object, bool)> {
        if let Some((object, _)) = self.failed.take_if(|(_, at)| *at <= now) {
            self.failed = needed(state, object).map(|object| (object, now + 2 * CHECK_PAUSE_MS));
            match &self.failed {
                Some((object, _)) => return Some((object.clone(), false)),
                None => self.trouble = None,
            }
        }
        while self.suspects.front().is_some_and(|(_, cut)| *cut <= state.head().number) {
            let suspect = self.suspects.pop_front()?.0;
            if let Some(object) = self.follow(state, suspect) {
                return Some((object, true));
            }
        }
        while self.suspects.len() < SUSPECTS_MAX {
            let object = match self.named.pop().or_else(|| self.cuts.next_back().map(Object::Cut)) {
                Some(object) => Some(object),
                None => newest_index(state, self.partitions.pop()?),
            };
            self.reported.retain(|place| *place < self.named.len());
            let is_cut = matches!(object, Some(Object::Cut(_)));
            match object.and_then(|object| needed(state, object)) {
                Some(object) => return Some((object, false)),
                // A full cut has come since the pass began. With short rounds that happens every time, and no catalog would be read.
                None if is_cut && self.catalog.is_none() => self.cuts = state.head().number..state.head().number + 1,
                None if is_cut => self.cuts = 0..0,
                None => {}
            }
        }
        None
    }

    /// As much of a damaged object as is still needed. A seal takes a partition's own packs over unread, so its index is next.
    fn follow(&mut self, state: &State, damaged: Object) -> Option<Object> {
        let in_tail = match &damaged {
            Object::Pack { named_by: Namer::Cut(_), places, .. } => places.first().map(|(at, _)| *at),
            _ => None,
        };
        let needed = needed(state, damaged);
        self.named.extend(in_tail.filter(|_| needed.is_none()).and_then(|at| newest_index(state, at)));
        needed
    }

    pub(super) fn add_named(&mut self, named: Vec<Object>) {
        for object in named.into_iter().rev() {
            let is_known =
                matches!(&object, Object::Catalog(new, _) if self.catalog.replace(new.clone()).as_ref() == Some(new));
            self.named.extend((!is_known).then_some(object));
        }
    }
}

impl Archivist {
    pub(super) fn begin_checks(&mut self, now: Now) {
        for depth in [Depth::Quick, Depth::Records] {
            if self.work.checks.passes[depth as usize].next_at.is_some_and(|at| at <= now.mono) {
                self.begin_check(depth, now);
            }
            if self.work.checks.reviews[depth as usize].next_at.is_some_and(|at| at <= now.mono) {
                self.begin_review(depth, now);
            }
        }
    }

    /// Returns when whoever has downloaded so much may go on.
    pub(super) fn pay_for_check(&mut self, depth: Depth, bytes: u64, now: Now) -> Millis {
        let rate = self.image.backup_settings().check_bytes_per_second;
        let paid_ms = bytes.saturating_mul(1_000).checked_div(rate).unwrap_or(0);
        let until = &mut self.work.checks.paid_until[depth as usize];
        *until = now.mono.max(*until) + paid_ms.max(CHECK_GAP_MS);
        *until
    }

    fn begin_check(&mut self, depth: Depth, now: Now) {
        let (state, pass) = (&self.work.state, &mut self.work.checks.passes[depth as usize]);
        if depth == Depth::Records && self.image.backup_settings().check_bytes_per_second == 0 {
            // Only what somebody has already found damaged is still downloaded.
            let suspects = mem::take(&mut pass.suspects);
            let is_rechecking = pass.is_rechecking && !suspects.is_empty();
            *pass = Pass { next_at: Some(now.mono + CHECK_PAUSE_MS), suspects, is_rechecking, ..Pass::default() };
            if pass.suspects.is_empty() {
                return;
            }
        }
        let Some((object, is_suspect)) = pass.next(state, now.mono) else {
            let is_over = pass.suspects.is_empty();
            if is_over {
                pass.begin(state, self.seed);
            }
            pass.next_at = Some(now.mono + if is_over { CHECK_PAUSE_MS } else { CHECK_GAP_MS });
            return;
        };
        pass.next_at = None;
        let newest_index = object.stretch().and_then(|stretch| live_copy(state, stretch.at)?.1.index.clone());
        let check = Check { object: object.clone(), reads_records: depth == Depth::Records, newest_index };
        let id = self.begin_job(Asked::Check { depth, object: Box::new(object), is_suspect });
        self.jobs.push(Job::Store { id, job: StoreJob::Check(Box::new(check)) });
    }

    pub(super) fn check_failed(&mut self, depth: Depth, object: Object, error: ApiError, now: Now) {
        let pass = &mut self.work.checks.passes[depth as usize];
        pass.next_at = Some(now.mono + CHECK_PAUSE_MS);
        // A review may have come to the same object by another way than the pass.
        if pass.failed.as_ref().is_some_and(|(failed, _)| failed.name() != object.name()) {
            pass.has_read_others = false;
            return;
        }
        pass.has_read_others &= pass.trouble.is_some();
        // Uploading again cures a bad sector, but neither an outage nor a missing right or key.
        let is_alone =
            error.code == ErrorCode::StoreUnreachable && pass.has_read_others && self.status.store_trouble.is_none();
        if pass.trouble.take_if(|trouble| is_alone && trouble.age_ms(now.mono) >= CHECK_TROUBLE_MS).is_some() {
            pass.failed = None;
            return self.note_damage(depth, &object, error.message);
        }
        pass.failed = Some((object, now.mono + 2 * CHECK_PAUSE_MS));
        status::note(&mut pass.trouble, error, now.mono);
    }

    pub(super) fn checked(&mut self, depth: Depth, (object, is_suspect): (&Object, bool), checked: Checked, now: Now) {
        let next_at = self.pay_for_check(depth, checked.bytes, now);
        let (state, pass) = (&self.work.state, &mut self.work.checks.passes[depth as usize]);
        (pass.next_at, pass.has_read_others) = (Some(next_at), true);
        if pass.failed.take_if(|(failed, _)| failed == object).is_some() {
            pass.trouble = None;
        }
        pass.is_rechecking &= pass.failed.is_some() || pass.suspects.front().is_some_and(|(_, cut)| *cut == 0);
        pass.add_named(checked.named);
        match checked.damaged.and_then(|(object, why)| Some((pass.follow(state, object)?, why))) {
            Some((object, why)) if is_suspect => self.note_damage(depth, &object, why),
            Some((object, _)) => self.work.checks.suspect(depth, state, object),
            None => {}
        }
    }

    /// After a load. One check decides, since the store may have gone back to a sound object, or the loaded cut may be repaired.
    pub(super) fn recheck_damage(&mut self) {
        let state = &self.work.state;
        // What only lost cuts have named is not missed, and their numbers are used again.
        self.damaged.retain(|(_, object, _)| match object {
            Object::Pack { named_by: Namer::Cut(cut), .. } => *cut <= state.head().number,
            _ => object.round() <= state.head().number,
        });
        for (depth, object, found_in) in &self.damaged {
            // A copy that has begun again since then has other stretches.
            let copy = object.stretch().and_then(|stretch| live_copy(state, stretch.at));
            if copy.is_some_and(|(_, copy)| copy.generation > *found_in) {
                continue;
            }
            let pass = &mut self.work.checks.passes[*depth as usize];
            if let Some(object) = pass.follow(state, object.clone()) {
                pass.suspects.push_back((object, 0));
                pass.is_rechecking = true;
            }
        }
    }

    fn note_damage(&mut self, depth: Depth, object: &Object, why: String) {
        self.damaged.retain(|(_, known, _)| known != object);
        self.damaged.push_front((depth, object.clone(), self.work.state.head().number));
        self.damaged.truncate(SUSPECTS_MAX);
        let state = &self.work.state;
        self.work.checks.reviews[depth as usize].suspect(object, state.head().number, depth);
        let hurt: Vec<(TopicPartition, u64)> = match object {
            Object::Cut(cut) => tails(state)
                .filter(|(_, copy)| copy.tail_since <= *cut)
                .map(|(at, copy)| (at, tail_base(copy)))
                .collect(),
            Object::Catalog(..) => Vec::new(),
            Object::Index { stretch, .. } => vec![(stretch.at, 0)],
            Object::Pack { places, .. } => places.iter().map(|(at, place)| (*at, place.base)).collect(),
        };
        for (at, offset) in hurt {
            if object.stretch().is_some() {
                self.status.seal_troubles.remove(&at);
            }
            let Some(entry) = self.work.entries.get_mut(&at) else { continue };
            entry.copy.damaged_from = Some(entry.copy.damaged_from.map_or(offset, |first| first.min(offset)));
        }
        self.work.needs_catalog |= matches!(object, Object::Cut(_) | Object::Catalog(..));
        self.status.found_damage(why);
    }

    /// After a cut was taken, and before its uploads. A copy stays as it is until its leader has shown that it has the same records.
    pub(super) fn begin_repairs(&mut self) {
        assert!(matches!(self.step, Step::Uploading(_)), "the next cut is drafted after the repairs have begun");
        let (image, mut is_waiting) = (&self.image, false);
        for topic in image.topics.iter().filter(|topic| topic.is_live()) {
            let [first, last] = [0, u32::MAX].map(|partition| TopicPartition { topic: topic.id, partition });
            self.work.entries.range_mut(first..=last).for_each(|(_, entry)| entry.follow_topic(topic.created_ms));
        }
        for (at, entry) in self.work.entries.iter_mut().filter(|(_, entry)| entry.copy.damaged_from.is_some()) {
            let topic = image.topics.get(at.topic).filter(|topic| topic.is_live());
            let Some(state) = topic.and_then(|topic| topic.partition(at.partition)) else { continue };
            // Its topic may have been deleted when the others were repaired.
            self.status.damaged_before = AWAITS_REPAIR;
            if entry.end_epoch.is_some() && entry.is_current(state, image.links.foreign_log(*at).rewinds()) {
                entry.discard_damaged();
            } else {
                is_waiting = true;
            }
        }
        if self.status.damaged_before == AWAITS_REPAIR && !is_waiting {
            self.status.damaged_before = self.work.head.number + 1;
        }
    }

    /// Whether the newest cut needs an object for which this broker has no key.
    pub(super) fn lacks_key(&self) -> bool {
        self.work.checks.troubles().any(|trouble| trouble.latest.code == ErrorCode::WrongBackupKey)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reported_cuts_do_not_pile_up_while_a_check_hangs_and_the_passes_own_objects_take_none_of_their_room() {
        let (mut checks, state, own) = (Checks::default(), State::default(), 2 * SUSPECTS_MAX);
        let cuts = |numbers: Range<usize>| numbers.map(|number| Object::Cut(number as u64));
        checks.passes[Depth::Quick as usize].add_named(cuts(0..own).collect());
        for cut in cuts(own..2 * own) {
            if checks.has_room(Depth::Quick) {
                checks.check_reported_next(&state, cut);
            }
        }
        let pass = &mut checks.passes[Depth::Quick as usize];
        assert_eq!(pass.named.len(), own + SUSPECTS_MAX);
        assert_eq!(pass.next(&state, 0), Some((Object::Cut((own + SUSPECTS_MAX - 1) as u64), false)));
        assert!(checks.has_room(Depth::Quick));
    }
}
