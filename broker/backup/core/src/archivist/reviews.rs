//! Keeps checking the pinned cuts, and then those of the window, and has them mended from the rest of the backup.
//!
//! A pinned cut and the window's first one are checked like the newest, and each later one for what it adds. What `census` or `checks`
//! point to goes first. Damage that cannot be mended at once is tried again ever less often, since its records may yet be uploaded again.
//! No restore reads a deleted topic, so one that the first cut has as deleted is checked as of the cut in which it is back. So is
//! one whose log start falls, as it does if a new leader learns of a deletion late.
//!
//! Invariants: damage is reported once it was found again while the newest cut needed no repair, and until it is mended or its cut is no
//! longer kept. A pass that has left anything out does not count as having read the backup back. Reviews and `checks` share one rate.

use archive::{ShortName, State};
use protocol::ids::{Millis, TopicId, TopicPartition};
use protocol::rpc::pb::admin::v1::BackupProblem;
use protocol::rpc::pb::archive::v1 as pb;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::ops::RangeInclusive;

use super::census::Census;
use super::checks::{Depth, Pass, needed_cuts};
use super::status::problem;
use super::{Archivist, Asked, Now};
use crate::check::{Checked, Earlier, Object};
use crate::jobs::{Job, StoreJob};
use crate::limits::{CHECK_PAUSE_MS, FINDING_PAUSE_MS, FINDINGS_MAX, REVIEW_PAUSE_MS, SUSPECTS_MAX};
use crate::review::{Attempt, Keeper, Review, Reviewed};

/// The kinds of its problems. None holds up new cuts.
pub const MENDING: &str = "backup-mending";
pub const PIN_DAMAGED: &str = "backup-pin-damaged";
pub const WINDOW_DAMAGED: &str = "backup-window-damaged";

/// The cuts of one keeper, while they are being checked.
#[derive(Debug)]
struct Target {
    keeper: Keeper,
    /// The first cut, and later that of the topics which have last come back, with only their rows.
    first: Box<State>,
    pass: Pass,
    /// The topics that still need a pass: deleted ones, and those whose log start has fallen.
    left_out: BTreeSet<TopicId>,
    /// The cut in which one of those is back, until it or a later one is loaded, and the last cut that was tried.
    undeleted_in: Option<u64>,
    tried: u64,
    /// The log starts below which the passes have left records out.
    starts: BTreeMap<TopicPartition, u64>,
    /// The cut whose objects are being checked, and the last one to come.
    cut: u64,
    last: u64,
    /// After the first cut, it goes on with this one.
    resume_at: u64,
    /// What is left of a cut after the first one. Before that, the older cuts that are kept although no restore of the first reads them.
    added: Vec<Object>,
    /// What was named last. Most cuts name the same again.
    catalog: Option<pb::ObjectRef>,
    indexes: BTreeMap<TopicPartition, pb::ObjectRef>,
}

/// The log starts of the partitions whose copies still have deleted records.
fn log_starts(state: &State) -> impl Iterator<Item = (TopicPartition, u64)> {
    let rows = state.rows().iter().filter(|(_, row)| row.copy.as_ref().is_some_and(|copy| copy.first < row.start));
    rows.map(|(at, row)| (*at, row.start))
}

impl Target {
    fn new(keeper: Keeper, first: Box<State>, kept: RangeInclusive<u64>, seed: u64) -> Self {
        let (oldest, last) = kept.into_inner();
        let added = (oldest..needed_cuts(&first).start).map(Object::Cut).collect();
        let mut pass = Pass::default();
        pass.begin(&first, seed);
        let indexes = first.rows().iter().filter_map(|(at, row)| Some((*at, row.copy.as_ref()?.index.clone()?)));
        let (indexes, cut, catalog) = (indexes.collect(), first.head().number, first.head().catalog.clone());
        let mut left_out: BTreeSet<TopicId> = first.rows().keys().map(|at| at.topic).collect();
        left_out.retain(|id| first.topic(*id).is_some_and(|topic| topic.last_live_cut.is_some()));
        let (starts, undeleted_in, tried) = (log_starts(&first).collect(), None, 0);
        Self {
            keeper,
            first,
            pass,
            left_out,
            undeleted_in,
            tried,
            starts,
            cut,
            last,
            resume_at: 0,
            added,
            catalog,
            indexes,
        }
    }

    /// Begins a pass over the topics that are back in `cut`, whose state this is.
    fn add_undeleted(&mut self, mut state: Box<State>, seed: u64) {
        let back: BTreeSet<TopicId> = state.live_topics().filter_map(|(id, _)| self.left_out.take(&id)).collect();
        state.keep_rows_of(&back);
        self.starts.retain(|at, _| !back.contains(&at.topic));
        self.starts.extend(log_starts(&state));
        self.pass.begin(&state, seed);
        (self.first, self.undeleted_in) = (state, None);
    }

    fn next(&mut self, depth: Depth, now: Millis) -> Option<Review> {
        let object = self.pass.next(&self.first, now).map(|(object, _)| object).or_else(|| self.added.pop());
        if object.is_none() {
            if let Some(since) = self.undeleted_in.filter(|_| self.tried < self.cut) {
                self.tried = self.cut;
                return Some(if since == self.cut {
                    Review::LoadUndeleted(since)
                } else {
                    Review::LoadLater(self.cut)
                });
            }
            self.cut = self.resume_at.max(self.cut + 1);
        }
        let keeper = self.keeper.clone();
        let cut = if keeper == Keeper::Window { self.cut } else { self.first.head().number };
        let Some(object) = object else {
            return (self.cut <= self.last).then_some(Review::Additions { keeper, cut, later: self.cut });
        };
        Some(Review::check(keeper, cut, object, depth == Depth::Records))
    }

    fn add_named(&mut self, Checked { named, live_topics, starts, .. }: Checked) {
        if self.cut == self.first.head().number {
            return self.pass.add_named(named);
        }
        if live_topics.iter().any(|id| self.left_out.contains(id)) {
            self.undeleted_in = Some(self.cut);
        }
        for (at, start) in starts {
            let has_fallen = self.keeper == Keeper::Window && self.starts.get(&at).is_some_and(|known| start < *known);
            if has_fallen && self.left_out.insert(at.topic) {
                self.undeleted_in = Some(self.cut);
            }
        }
        for mut object in named {
            let is_needed = match (&self.keeper, &mut object) {
                // Of later cuts, a pinned one needs only the uploads that complete it.
                (Keeper::Pin(_), Object::Pack { places, .. }) => {
                    let end = |at| self.first.row(at).and_then(|row| row.end).map_or(0, |end| end.offset);
                    places.retain(|(at, place)| place.base < end(*at));
                    !places.is_empty()
                }
                (Keeper::Pin(_), _) => false,
                (_, Object::Catalog(new, _)) => self.catalog.replace(new.clone()).as_ref() != Some(&*new),
                (_, Object::Index { stretch, leads_to: Earlier::Pruned }) => {
                    self.indexes.insert(stretch.at, stretch.index.clone()).as_ref() != Some(&stretch.index)
                }
                _ => true,
            };
            self.added.extend(is_needed.then_some(object));
        }
    }
}

/// Why a review is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Pass,
    Census,
    Inventory,
    Suspicion,
    /// That of the first finding.
    Retry,
}

#[derive(Debug)]
struct Finding {
    review: Review,
    /// None until `found` has first exceeded 1.
    why: Option<String>,
    /// How often. It stays 1 while the newest cut is being repaired, from which it may be mended.
    found: u64,
    retry_at: Millis,
}

/// The reviews of one depth.
#[derive(Debug, Default)]
pub(super) struct Reviews {
    /// When the next one begins. None: one is under way.
    pub(super) next_at: Option<Millis>,
    /// When the pins are listed again. None: the keepers of the last listing are not done yet.
    list_at: Option<Millis>,
    keepers: VecDeque<Keeper>,
    target: Option<Target>,
    /// The cut at which the pass over the window was interrupted.
    interrupted_at: u64,
    /// While the pass looks for a cut of the window that can be loaded: the next one to try. Otherwise 0.
    search_at: u64,
    /// Whether an object was lost since the pins were listed.
    doubts_pins: bool,
    /// One that the store has not answered.
    unanswered: Option<(Review, Cause)>,
    /// They are tried again in turn.
    findings: VecDeque<Finding>,
    census: Census,
    suspect_rounds: BTreeSet<u64>,
    suspects: Vec<Review>,
    /// The rounds of damaged objects, until all that they may hurt is mended or has turned out to be beyond that.
    mending: BTreeSet<u64>,
    /// The latest rounds that have turned out so. It is no news that a further cut needs them.
    lost: BTreeSet<u64>,
    /// The packs whose records the pass has read.
    read_packs: BTreeSet<ShortName>,
    /// The newest cut when the pass came to the window, once expiry has overtaken it. It then begins again at the new first cut, but
    /// reads only the packs that are left of that time, so it ends however slow it is.
    overtaken: Option<u64>,
    /// When the pass began, since 1970. None once it has left something out.
    began_ms: Option<u64>,
    /// The same for a pass that has just ended.
    completed_ms: Option<u64>,
    /// Whether the last one was for the census or a retry. Those take at most every other turn, however slow they are.
    has_digressed: bool,
    /// Whether the newest cut was being repaired when the last one began.
    began_in_repair: bool,
}

impl Reviews {
    pub(super) fn new(now: Millis, head: &pb::Cut) -> Self {
        let first = Some(now + REVIEW_PAUSE_MS);
        let [mending, lost]: [BTreeSet<u64>; 2] =
            [&head.damaged_rounds, &head.lost_rounds].map(|rounds| rounds.iter().copied().take(FINDINGS_MAX).collect());
        let (suspect_rounds, doubts_pins) = (&mending | &lost, !mending.is_empty());
        Self { next_at: first, list_at: first, suspect_rounds, doubts_pins, mending, lost, ..Self::default() }
    }

    /// Between two reviews. Only the quick ones wait for the pins, since reading all their records can take months.
    fn end_mending(&mut self, depth: Depth) {
        let mut keepers = self.keepers.iter().chain(self.target.as_ref().map(|target| &target.keeper));
        let awaits_pins =
            depth == Depth::Quick && (self.doubts_pins || keepers.any(|keeper| *keeper != Keeper::Window));
        let is_searching = !self.suspects.is_empty() || !self.suspect_rounds.is_empty() || self.unanswered.is_some();
        if !awaits_pins && !is_searching && self.findings.iter().all(|finding| finding.found > 1) {
            self.mending.clear();
        }
    }

    /// Takes a damaged object that this cut needs. Earlier cuts may need more of it.
    pub(super) fn suspect(&mut self, object: &Object, cut: u64, depth: Depth) {
        let review = Review::check(Keeper::Window, cut, object.clone(), depth == Depth::Records);
        self.turn_to(object.round(), Some(review));
        self.mending.insert(object.round());
        self.doubts_pins = true;
    }

    /// Has the objects of a round checked next, after this review if there is room for it. Nothing is reported unless that finds damage.
    pub(super) fn turn_to(&mut self, round: u64, first: Option<Review>) {
        let has_room = self.suspects.len() < SUSPECTS_MAX;
        self.suspects.extend(first.filter(|_| has_room));
        self.suspect_rounds.insert(round);
    }

    /// A loss may hurt the pins and the window's first cut, which must not wait for the days that the rest of the window can take.
    fn turn_to_pins(&mut self) {
        let is_in_rest =
            |target: &mut Target| target.keeper == Keeper::Window && target.cut > target.first.head().number;
        if let Some(target) = self.target.take_if(is_in_rest) {
            (self.interrupted_at, self.list_at) = (target.cut, Some(0));
            self.keepers.clear();
        } else if self.search_at > 0 && self.target.is_none() && self.keepers.front() == Some(&Keeper::Window) {
            self.list_at = Some(0);
            self.keepers.clear();
        }
    }

    /// `counts_to` is the newest cut, if this depth takes the census.
    fn next(&mut self, depth: Depth, counts_to: Option<&pb::Cut>, now: Millis) -> Option<(Review, Cause)> {
        let mut next = self.unanswered.take();
        if next.is_none() && !mem::take(&mut self.has_digressed) {
            next = self.digression(counts_to, now);
        }
        next.or_else(|| self.next_unknown(depth, now)).or_else(|| self.digression(counts_to, now))
    }

    fn digression(&mut self, counts_to: Option<&pb::Cut>, now: Millis) -> Option<(Review, Cause)> {
        let due = self.findings.front().filter(|finding| finding.retry_at <= now);
        let retry = due.map(|finding| (finding.review.clone(), Cause::Retry));
        let next = retry.or_else(|| Some((self.census.next(counts_to?, now)?, Cause::Census))).or_else(|| {
            let (cut, object) = (counts_to?.number, self.census.inventory.next_unread()?);
            Some((Review::check(Keeper::Window, cut, object, false), Cause::Inventory))
        });
        self.has_digressed = next.is_some();
        next
    }

    /// The next review that no finding has.
    fn next_unknown(&mut self, depth: Depth, now: Millis) -> Option<(Review, Cause)> {
        loop {
            let of_round = |round| Review::Round { round, reads_records: depth == Depth::Records };
            let next = match self.suspects.pop().or_else(|| self.suspect_rounds.pop_last().map(of_round)) {
                Some(review) => (review, Cause::Suspicion),
                None => (self.next_in_pass(depth, now)?, Cause::Pass),
            };
            if self.findings.iter().all(|finding| finding.review != next.0) {
                return Some(next);
            }
        }
    }

    fn next_in_pass(&mut self, depth: Depth, now: Millis) -> Option<Review> {
        if self.doubts_pins {
            self.turn_to_pins();
        }
        while let Some(review) = self.target.as_mut().and_then(|target| target.next(depth, now)) {
            let is_done = |(pack, last): (ShortName, u64)| pack.round > last + 1 || self.read_packs.contains(&pack);
            if !review.read_pack().zip(self.overtaken).is_some_and(is_done) {
                return Some(review);
            }
        }
        if self.target.take().is_some_and(|target| target.keeper == Keeper::Window) {
            self.completed_ms = self.began_ms.take();
        }
        if let Some(keeper) = self.keepers.pop_front() {
            return Some(self.load_of(keeper));
        }
        self.list_at.get_or_insert(now + REVIEW_PAUSE_MS);
        let is_urgent = self.doubts_pins && !self.mending.is_empty();
        self.list_at.take_if(|at| *at <= now || is_urgent).map(|_| Review::ListPins)
    }

    /// A finding reports what keeps its first cut from being loaded. That must not hide other damage while it can still be mended.
    fn load_of(&mut self, keeper: Keeper) -> Review {
        let load = Review::Load(keeper.clone());
        let search_at = if keeper == Keeper::Window { mem::take(&mut self.search_at) } else { 0 };
        match keeper {
            _ if self.findings.iter().all(|finding| finding.review != load) => load,
            Keeper::Pin(_) => Review::LoadWitnessed(keeper),
            Keeper::Window => Review::LoadLater(search_at),
        }
    }

    fn take_of_pass(&mut self, review: &Review, reviewed: Reviewed, depth: Depth, seed: u64, now: Now) {
        match (reviewed, review.keeper()) {
            (Reviewed::Pins(names), _) => {
                self.doubts_pins = false;
                (self.read_packs, self.overtaken) = (BTreeSet::new(), None);
                if self.interrupted_at == 0 {
                    self.began_ms = self.findings.is_empty().then_some(now.wall);
                }
                self.keepers = names.into_iter().map(Keeper::Pin).collect();
                // So that archivists with short terms do not all check the same pins.
                self.keepers.rotate_left((seed % self.keepers.len().max(1) as u64) as usize);
                self.keepers.push_back(Keeper::Window);
            }
            (Reviewed::Loaded(first, kept), Some(keeper)) => {
                if let Some(target) = self.target.as_mut().filter(|target| target.cut == first.head().number) {
                    return target.add_undeleted(first, seed);
                }
                let (oldest, last) = kept.into_inner();
                let last = self.overtaken.filter(|_| *keeper == Keeper::Window).unwrap_or(last);
                let resume_at = if *keeper == Keeper::Window { mem::take(&mut self.interrupted_at) } else { 0 };
                self.target = Some(Target { resume_at, ..Target::new(keeper.clone(), first, oldest..=last, seed) });
            }
            // The target tries again after its next cut.
            (Reviewed::Spoiled { .. }, _) if self.target.is_some() => {}
            (Reviewed::Spoiled { cut, .. }, _) => {
                self.search_at = cut + 1;
                self.keepers.push_front(Keeper::Window);
            }
            // No cut is left to try. Expiry has not overtaken the pass, so beginning again would only keep it from the pins.
            (Reviewed::NotKept, _) if matches!(review, Review::LoadLater(_)) => self.began_ms = None,
            (Reviewed::Sound(checked), _) => {
                self.read_packs.extend(review.read_pack().filter(|_| review.keeper() == Some(&Keeper::Window)));
                self.target.as_mut().expect("only a target has objects checked").add_named(*checked);
            }
            (_, Some(Keeper::Window)) => match self.target.take().filter(|_| depth == Depth::Records) {
                Some(target) => {
                    self.overtaken.get_or_insert(target.last);
                    self.keepers.push_front(Keeper::Window);
                }
                None => self.began_ms = None,
            },
            _ => self.target = None,
        }
    }

    fn take_of_search(&mut self, review: &Review, reviewed: Reviewed, head: &pb::Cut) {
        match (reviewed, review) {
            (Reviewed::Counted { folder, counts, losses, .. }, _) => {
                self.census.take(folder, counts, head);
                if let Some(rounds) = losses {
                    self.suspect_rounds.extend(rounds.into_iter().filter(|round| *round <= head.number));
                    self.doubts_pins = true;
                }
            }
            (Reviewed::Suspects(checks), _) => self.suspects.extend(checks),
            (Reviewed::Sound(checked), Review::Check { cut, check, .. }) if check.object.stretch().is_some() => {
                let own = checked.named.into_iter().filter(|object| object.round() == check.object.round());
                self.suspects.extend(own.map(|pack| Review::check(Keeper::Window, *cut, pack, check.reads_records)));
            }
            _ => {}
        }
    }

    /// Returns whether the damage was found for the second time, the fourth, and so on.
    fn take_retried(&mut self, reviewed: Reviewed, is_repairing: bool, now: Millis) -> bool {
        let Finding { review, why: reported, found, .. } =
            self.findings.pop_front().expect("a finding stays while it is tried again");
        let is_repairing = is_repairing || self.began_in_repair;
        if let Reviewed::Damaged { why, .. } = reviewed {
            let why = (reported.is_some() || !is_repairing).then_some(why);
            self.keep_finding(review, why, if is_repairing { 1 } else { found + 1 }, now);
            return !is_repairing && (found + 1).is_power_of_two();
        }
        // The finding has hidden the objects that it names, or a later cut needs it now.
        self.keepers.extend(review.keeper().filter(|keeper| !self.keepers.contains(keeper)).cloned());
        false
    }

    fn add_finding(&mut self, review: Review, now: Millis) {
        self.began_ms = None;
        // The earlier findings stay, so that they are confirmed and reported. Each keeper has room for one.
        let has_one = self.findings.iter().any(|finding| finding.review.keeper() == review.keeper());
        if self.findings.len() < FINDINGS_MAX || !has_one {
            self.keep_finding(review, None, 1, now);
        }
    }

    fn keep_finding(&mut self, review: Review, why: Option<String>, found: u64, now: Millis) {
        self.lost.extend(review.round().filter(|_| found > 1));
        if self.lost.len() > FINDINGS_MAX {
            self.lost.pop_first();
        }
        let retry_at = now + CHECK_PAUSE_MS + FINDING_PAUSE_MS * self.findings.len() as u64;
        self.findings.push_back(Finding { review, why, found, retry_at });
    }
}

impl Archivist {
    pub(super) fn begin_review(&mut self, depth: Depth, now: Now) {
        let reviews = &mut self.work.checks.reviews[depth as usize];
        let is_frugal = self.image.backup_settings().check_bytes_per_second == 0;
        if depth == Depth::Records && is_frugal {
            *reviews = Reviews::new(now.mono, &pb::Cut::default());
            return;
        }
        reviews.end_mending(depth);
        let counts_to = (depth == Depth::Quick && !is_frugal).then_some(&self.work.head);
        let next = reviews.next(depth, counts_to, now.mono);
        if let Some(began_ms) = reviews.completed_ms.take().filter(|_| depth == Depth::Records) {
            self.status.read_back_ms = Some(began_ms);
        }
        let Some((review, cause)) = next else {
            let due = [counts_to.map(|_| reviews.census.next_at), reviews.findings.front().map(|first| first.retry_at)];
            reviews.next_at = Some(due.into_iter().flatten().fold(now.mono + CHECK_PAUSE_MS, Millis::min));
            return;
        };
        (reviews.next_at, reviews.began_in_repair) = (None, self.status.is_repairing());
        let mends = match cause {
            Cause::Retry => reviews.findings.front().is_some_and(|first| first.found.is_power_of_two()),
            _ => cause != Cause::Inventory,
        };
        let id = self.begin_job(Asked::Review { depth, review: review.clone(), cause });
        self.jobs.push(Job::Store { id, job: StoreJob::Review(Attempt { review, mends }) });
    }

    /// The rounds report a store that is away. A folder that cannot be listed must not hold up the checks of its objects.
    pub(super) fn review_failed(&mut self, depth: Depth, asked: (Review, Cause), now: Now) {
        let reviews = &mut self.work.checks.reviews[depth as usize];
        reviews.unanswered = Some(asked).filter(|(_, cause)| *cause != Cause::Census);
        reviews.next_at = Some(now.mono + CHECK_PAUSE_MS);
    }

    pub(super) fn reviewed(&mut self, depth: Depth, (review, cause): (Review, Cause), reviewed: Reviewed, now: Now) {
        let bytes = match &reviewed {
            // The full cut is read once more for its tails.
            Reviewed::Loaded(state, _) => 2 * state.full_size() + state.size_since_full(),
            Reviewed::Sound(checked) => checked.bytes,
            Reviewed::Damaged { bytes, .. } | Reviewed::Spoiled { bytes, .. } => *bytes,
            Reviewed::Counted { .. } | Reviewed::Suspects(_) | Reviewed::Pins(_) | Reviewed::NotKept => 0,
        };
        let next_at = self.pay_for_check(depth, bytes, now);
        if let Reviewed::Counted { folder, names, .. } = &reviewed {
            self.compare_listing(*folder, names);
        }
        if let Reviewed::Pins(names) = &reviewed {
            self.rivals.listed_pins(names);
        }
        let reviews = &mut self.work.checks.reviews[depth as usize];
        reviews.next_at = Some(next_at);
        match (cause, reviewed) {
            (Cause::Retry, reviewed) => {
                if reviews.take_retried(reviewed, self.status.is_repairing(), next_at) {
                    self.work.checks.check_doubtful_next(depth, &self.work.state, review.object());
                }
            }
            (Cause::Inventory, reviewed) => self.take_of_inventory(review, reviewed),
            (_, Reviewed::Damaged { part, .. }) => {
                // The passes come back again and again to what the findings have no room for.
                let is_new = part.is_some() && reviews.findings.len() < FINDINGS_MAX;
                reviews.mending.extend(review.round().filter(|round| is_new && !reviews.lost.contains(round)));
                let object = review.object();
                reviews.add_finding(review, next_at);
                match part {
                    Some(part) => self.work.checks.check_next(depth, &self.work.state, *part.0),
                    None => self.work.checks.check_doubtful_next(depth, &self.work.state, object),
                }
            }
            (Cause::Pass, reviewed) => reviews.take_of_pass(&review, reviewed, depth, self.seed, now),
            (Cause::Census | Cause::Suspicion, reviewed) => reviews.take_of_search(&review, reviewed, &self.work.head),
        }
    }

    fn compare_listing(&mut self, folder: u64, names: &BTreeSet<ShortName>) {
        let (state, checks) = (&self.work.state, &mut self.work.checks);
        let inventory = &mut checks.reviews[Depth::Quick as usize].census.inventory;
        inventory.follow(state);
        for object in inventory.lacking(folder, names) {
            checks.check_next(Depth::Quick, state, object);
        }
    }

    fn take_of_inventory(&mut self, review: Review, reviewed: Reviewed) {
        let Review::Check { check, .. } = review else { return };
        let (state, checks) = (&self.work.state, &mut self.work.checks);
        let inventory = &mut checks.reviews[Depth::Quick as usize].census.inventory;
        if let Reviewed::Sound(checked) = reviewed {
            return inventory.take(state, check.object, checked.named);
        }
        inventory.postpone(state, &check.object);
        match reviewed {
            Reviewed::Damaged { part: Some(_), .. } => checks.check_next(Depth::Quick, state, check.object),
            Reviewed::Damaged { part: None, .. } => checks.check_doubtful_next(Depth::Quick, state, Some(check.object)),
            _ => {}
        }
    }

    /// For the next cut, so that another archivist goes on with them.
    pub(super) fn damaged_rounds(&self) -> Vec<u64> {
        let [quick, records] = &self.work.checks.reviews;
        quick.mending.union(&records.mending).copied().take(FINDINGS_MAX).collect()
    }

    /// Likewise those that could not be mended, unless they have been found sound since.
    pub(super) fn lost_rounds(&self) -> Vec<u64> {
        let mut rounds = BTreeSet::new();
        for reviews in &self.work.checks.reviews {
            let open = reviews.findings.iter().map(|finding| &finding.review).chain(&reviews.suspects);
            rounds.extend(open.filter_map(Review::round).filter(|round| reviews.lost.contains(round)));
            rounds.extend(reviews.lost.intersection(&reviews.suspect_rounds).copied());
        }
        rounds.into_iter().take(FINDINGS_MAX).collect()
    }

    /// Whether the window has damage that could not be mended, in an object that may be of this round or an earlier one.
    pub(super) fn has_window_damage(&self, upto: u64) -> bool {
        let findings = self.work.checks.reviews.iter().flat_map(|reviews| &reviews.findings);
        findings
            .filter(|one| one.why.is_some() && one.review.keeper() == Some(&Keeper::Window))
            .any(|one| one.review.round().is_none_or(|round| round <= upto))
    }

    pub(super) fn mending_problem(&self) -> Option<BackupProblem> {
        let round = self.work.checks.reviews.iter().filter_map(|reviews| reviews.mending.first()).min()?;
        let message = format!(
            "an object from the time of cut {round} is damaged or missing, and older or pinned cuts may need it"
        );
        let cure =
            "wait while they are checked and mended; `seawall backup verify --read-data` shows which are affected";
        Some(problem(MENDING, false, message, cure))
    }

    /// One problem for all damaged pins, and one for the window.
    pub(super) fn review_problems(&self) -> Vec<BackupProblem> {
        let findings = self.work.checks.reviews.iter().flat_map(|reviews| &reviews.findings);
        let mut damaged: BTreeMap<_, _> =
            findings.filter_map(|one| one.review.keeper().zip(one.why.as_ref())).collect();
        let mut problems = Vec::new();
        let of_window = damaged.remove(&Keeper::Window);
        if let Some((Keeper::Pin(name), why)) = damaged.pop_first() {
            let more = if damaged.is_empty() { String::new() } else { format!(" and {} more", damaged.len()) };
            let cure = "`seawall backup verify --read-data` shows what is lost; put the objects back from a copy, or give \
                        the cut up with `seawall backup unpin`; until then a lost cut or index may keep erased records of all \
                        topics from expiring";
            let message = format!("there is damage in pin {name}{more} that could not be mended: {why}");
            problems.push(problem(PIN_DAMAGED, false, message, cure));
        }
        if let Some(why) = of_window {
            let cure = "`seawall backup verify --read-data` shows which; put the objects back from a copy, or let those \
                        cuts expire";
            let message = format!("there is damage in older cuts of the backup that could not be mended: {why}");
            problems.push(problem(WINDOW_DAMAGED, false, message, cure));
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repair_delays_the_report_of_a_finding_and_withdraws_none() {
        let mut reviews = Reviews::default();
        reviews.add_finding(Review::Load(Keeper::Window), 0);
        let repairs = [(false, true), (true, false), (false, false), (true, true)];
        let reported = repairs.map(|(at_beginning, at_end)| {
            reviews.began_in_repair = at_beginning;
            reviews.take_retried(Reviewed::Damaged { why: String::new(), bytes: 0, part: None }, at_end, 0);
            reviews.findings[0].why.is_some()
        });
        assert_eq!(reported, [false, false, true, true]);
    }

    #[test]
    fn a_pass_goes_on_to_the_pins_if_no_cut_since_a_topic_came_back_can_be_loaded() {
        let target = Target { cut: 2, undeleted_in: Some(1), ..Target::new(Keeper::Window, Box::default(), 1..=2, 0) };
        let mut reviews = Reviews { target: Some(target), list_at: Some(0), began_ms: Some(0), ..Reviews::default() };
        assert_eq!(reviews.next_in_pass(Depth::Records, 0), Some(Review::LoadLater(2)));
        let now = Now { mono: 0, wall: 0, has_lease: true };
        reviews.take_of_pass(&Review::LoadLater(2), Reviewed::NotKept, Depth::Records, 0, now);
        assert_eq!(reviews.next_in_pass(Depth::Records, 0), Some(Review::ListPins));
        assert_eq!(reviews.completed_ms, None);
    }

    #[test]
    fn of_a_suspect_without_room_only_the_round_is_noted() {
        let (mut reviews, last) = (Reviews::default(), 2 * SUSPECTS_MAX as u64);
        for round in 1..=last {
            reviews.suspect(&Object::Cut(round), last, Depth::Quick);
        }
        assert_eq!((reviews.suspects.len(), reviews.suspect_rounds.last()), (SUSPECTS_MAX, Some(&last)));
    }
}
