//! Keeps checking the pinned cuts, and then those of the window. It never repairs them, since the logs may no longer have their records.
//!
//! A pinned cut and the window's first one are checked like the newest, and each later one for what it adds. The first damage ends that.
//!
//! Invariants: damage is reported once it was found twice, and until it is mended or its cut is no longer kept. Reviews and `checks`
//! share one rate.

use archive::State;
use protocol::ids::{Millis, TopicPartition};
use protocol::rpc::pb::admin::v1::BackupProblem;
use protocol::rpc::pb::archive::v1 as pb;
use std::collections::{BTreeMap, VecDeque};

use super::checks::{Depth, Pass};
use super::status::problem;
use super::{Archivist, Asked, Now};
use crate::check::{Check, Object};
use crate::jobs::{Job, StoreJob};
use crate::limits::{CHECK_PAUSE_MS, REVIEW_PAUSE_MS};
use crate::review::{Keeper, Review, Reviewed};

/// The kinds of its problems. Neither holds up new cuts.
pub const PIN_DAMAGED: &str = "backup-pin-damaged";
pub const WINDOW_DAMAGED: &str = "backup-window-damaged";

/// The cuts of one keeper, while they are being checked.
#[derive(Debug)]
struct Target {
    keeper: Keeper,
    first: Box<State>,
    pass: Pass,
    /// The cut whose objects are being checked, and the last one to come.
    cut: u64,
    last: u64,
    /// What is left of a cut after the first one.
    added: Vec<Object>,
    /// What was named last. Most cuts name the same again.
    catalog: Option<pb::ObjectRef>,
    indexes: BTreeMap<TopicPartition, pb::ObjectRef>,
}

impl Target {
    fn new(keeper: Keeper, first: Box<State>, last: u64, seed: u64) -> Self {
        let mut pass = Pass::default();
        pass.begin(&first, seed);
        let indexes = first.rows().iter().filter_map(|(at, row)| Some((*at, row.copy.as_ref()?.index.clone()?)));
        let (indexes, cut, catalog) = (indexes.collect(), first.head().number, first.head().catalog.clone());
        Self { keeper, first, pass, cut, last, added: Vec::new(), catalog, indexes }
    }

    fn next(&mut self, depth: Depth, now: Millis) -> Option<Review> {
        let object = self.pass.next(&self.first, now).map(|(object, _)| object).or_else(|| self.added.pop());
        self.cut += u64::from(object.is_none());
        let keeper = self.keeper.clone();
        let cut = if keeper == Keeper::Window { self.cut } else { self.first.head().number };
        let Some(object) = object else {
            return (self.cut <= self.last).then_some(Review::Additions { keeper, cut, later: self.cut });
        };
        let check = Box::new(Check { object, reads_records: depth == Depth::Records, newest_index: None });
        Some(Review::Check { keeper, cut, check })
    }

    fn add_named(&mut self, named: Vec<Object>) {
        if self.cut == self.first.head().number {
            return self.pass.add_named(named);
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
                (_, Object::Index { stretch, .. }) => {
                    self.indexes.insert(stretch.at, stretch.index.clone()).as_ref() != Some(&stretch.index)
                }
                _ => true,
            };
            self.added.extend(is_needed.then_some(object));
        }
    }
}

#[derive(Debug)]
struct Finding {
    review: Review,
    /// None until it was found a second time.
    why: Option<String>,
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
    /// One that the store has not answered, and whether it is of the first finding.
    unanswered: Option<(Review, bool)>,
    /// At most one for each keeper. They are tried again in turn.
    findings: VecDeque<Finding>,
    retry_at: Millis,
}

impl Reviews {
    pub(super) fn new(now: Millis) -> Self {
        let first = Some(now + REVIEW_PAUSE_MS);
        Self { next_at: first, list_at: first, ..Self::default() }
    }

    /// The next review, and whether it is that of the first finding.
    fn next(&mut self, depth: Depth, now: Millis) -> Option<(Review, bool)> {
        let due = self.findings.front().filter(|_| self.retry_at <= now);
        if let Some(repeated) = self.unanswered.take().or_else(|| due.map(|finding| (finding.review.clone(), true))) {
            return Some(repeated);
        }
        if let Some(review) = self.target.as_mut().and_then(|target| target.next(depth, now)) {
            return Some((review, false));
        }
        self.target = None;
        while let Some(keeper) = self.keepers.pop_front() {
            if self.findings.iter().all(|finding| finding.review.keeper() != Some(&keeper)) {
                return Some((Review::Load(keeper), false));
            }
        }
        self.list_at.get_or_insert(now + REVIEW_PAUSE_MS);
        self.list_at.take_if(|at| *at <= now).map(|_| (Review::ListPins, false))
    }

    fn take(&mut self, review: Review, reviewed: Reviewed, seed: u64) {
        match reviewed {
            Reviewed::Pins(names) => {
                self.keepers = names.into_iter().map(Keeper::Pin).collect();
                // So that archivists with short terms do not all check the same pins.
                self.keepers.rotate_left((seed % self.keepers.len().max(1) as u64) as usize);
                self.keepers.push_back(Keeper::Window);
            }
            Reviewed::Loaded(first, last) => {
                self.target = review.keeper().map(|keeper| Target::new(keeper.clone(), first, last, seed));
            }
            Reviewed::Sound(checked) => {
                self.target.as_mut().expect("only a target has objects checked").add_named(checked.named);
            }
            Reviewed::Damaged { .. } => {
                self.target = None;
                self.findings.push_back(Finding { review, why: None });
            }
            Reviewed::NotKept => self.target = None,
        }
    }

    fn take_retried(&mut self, review: Review, reviewed: Reviewed) {
        self.findings.pop_front();
        match reviewed {
            Reviewed::Damaged { why, .. } => self.findings.push_back(Finding { review, why: Some(why) }),
            // The finding has hidden any further damage of its keeper.
            _ => self.keepers.extend(review.keeper().filter(|keeper| !self.keepers.contains(keeper)).cloned()),
        }
    }
}

impl Archivist {
    pub(super) fn begin_review(&mut self, depth: Depth, now: Now) {
        let reviews = &mut self.work.checks.reviews[depth as usize];
        if depth == Depth::Records && self.image.backup_settings().check_bytes_per_second == 0 {
            *reviews = Reviews::new(now.mono);
            return;
        }
        let Some((review, is_retry)) = reviews.next(depth, now.mono) else {
            reviews.next_at = Some(now.mono + CHECK_PAUSE_MS);
            return;
        };
        reviews.next_at = None;
        let id = self.begin_job(Asked::Review { depth, review: review.clone(), is_retry });
        self.jobs.push(Job::Store { id, job: StoreJob::Review(review) });
    }

    /// The rounds report a store that is away.
    pub(super) fn review_failed(&mut self, depth: Depth, asked: (Review, bool), now: Now) {
        let reviews = &mut self.work.checks.reviews[depth as usize];
        (reviews.unanswered, reviews.next_at) = (Some(asked), Some(now.mono + CHECK_PAUSE_MS));
    }

    pub(super) fn reviewed(&mut self, depth: Depth, (review, is_retry): (Review, bool), reviewed: Reviewed, now: Now) {
        let bytes = match &reviewed {
            Reviewed::Loaded(state, _) => state.full_size() + state.size_since_full(),
            Reviewed::Sound(checked) => checked.bytes,
            Reviewed::Damaged { bytes, .. } => *bytes,
            Reviewed::Pins(_) | Reviewed::NotKept => 0,
        };
        let next_at = self.pay_for_check(depth, bytes, now);
        let reviews = &mut self.work.checks.reviews[depth as usize];
        reviews.next_at = Some(next_at);
        if is_retry || reviews.findings.is_empty() {
            reviews.retry_at = next_at + CHECK_PAUSE_MS;
        }
        if is_retry { reviews.take_retried(review, reviewed) } else { reviews.take(review, reviewed, self.seed) }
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
                        the cut up with `seawall backup unpin`";
            let message = format!("there is damage in pin {name}{more}: {why}");
            problems.push(problem(PIN_DAMAGED, false, message, cure));
        }
        if let Some(why) = of_window {
            let cure = "`seawall backup verify --read-data` shows which; put the objects back from a copy, or let those \
                        cuts expire";
            let message = format!("there is damage in older cuts of the backup: {why}");
            problems.push(problem(WINDOW_DAMAGED, false, message, cure));
        }
        problems
    }
}
