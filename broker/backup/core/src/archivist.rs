//! The archivist: the one broker that writes the cuts of a backup.
//!
//! * State: the fold of the cuts that are written, an [`Entry`] for each partition with what has come since, and the step of the round.
//! * Inputs: images, the results of its jobs, reports of damage, and the time.
//! * Effects: jobs. A round takes a cut, orders uploads and writes the cut (`rounds`). Seals (`seals`) and keeps (`orders`) follow from
//!   the written cut. Beside the rounds it reads back what is stored (`checks`, `reviews`, `census`, `reported`), writes
//!   `maps`, repacks the tails of deleted topics (`erasure`), and watches that erased records leave in time (`overdue`, `expiries`).
//! * Invariants:
//!   * It continues only a cut of its own cluster, and only with the next number, which one writer can create. If another has been
//!     faster, it forgets all that is in no cut, and loads the history again. So there is one chain.
//!   * It does the same if the store has lost the cut before, so a store that goes back to an older state leaves no gap.
//!   * A round begins after the cut before is written, unless the store is away (`backlog`). A cut is encoded once, however often it has to be sent.
//!   * It writes nothing without its broker's lease, so a disconnected archivist leaves the history to its successor.
//!   * After `quorum recover`, it leaves the history to a cluster that is still writing it (`recovery`).
//!   * It leaves a pin in the store if it finds that another cluster uses the history (`rivals`).

mod anchors;
mod backlog;
mod census;
mod checks;
mod erasure;
mod expiries;
mod inventory;
mod maps;
mod orders;
mod overdue;
mod partial;
mod recovery;
mod replaced;
mod reported;
mod reviews;
mod rivals;
mod rounds;
mod seals;
mod status;

use archive::{CutHash, State};
use bytes::Bytes;
use cuts::Cutter;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BatchNo, BrokerId, Millis, TopicPartition};
use protocol::metadata::backup::Term;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::backup::history_id_bytes;
use protocol::rpc::pb::admin::v1::BackupProblem;
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::archivist::v1::{BrokerRequest, BrokerResponse, broker_request::Request};
use protocol::rpc::pb::cuts::v1::Cut;
use std::collections::{BTreeMap, VecDeque};
use std::mem;

use crate::check::Object;
use crate::ends::Entries;
use crate::entry::{Entry, Mark};
use crate::jobs::{Done, Job, JobId, Loaded, StoreDone, StoreJob};
use crate::leader::Tuning;
use crate::limits::{RELOAD_MS_MAX, RETRY_MS};
use crate::lineage::Lineage;
use crate::offsets::Known;
use crate::proven::KnownAnchors;
use crate::repack::Repacked;
use crate::review::Review;
use anchors::Anchors;
use backlog::Backlog;
use checks::{Checks, Depth};
pub use erasure::ERASURE_LATE;
use expiries::Expiries;
use maps::Maps;
use orders::Peer;
use overdue::Overdue;
pub use recovery::SUPERSEDED;
use recovery::Watch;
use reported::Reported;
use reviews::Cause;
pub use reviews::{MENDING, PIN_DAMAGED, WINDOW_DAMAGED};
pub use rivals::DISPUTED;
use rivals::Rivals;
use rounds::{Draft, Round};
use seals::Sealing;
use status::Status;
pub use status::{HALTED, UNREAD};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    pub mono: Millis,
    /// Since 1970. It only labels cuts.
    pub wall: u64,
    /// Whether the archivist's broker has its lease.
    pub has_lease: bool,
}

#[derive(Debug, Default)]
enum Step {
    Loading,
    /// Waits for the next round.
    #[default]
    Idle,
    Cutting(Box<(Round, Cutter)>),
    AskingLinks(Box<(Round, Cut)>),
    Uploading(Box<Round>),
    Writing(Box<Draft>),
    /// Writes nothing more, for this reason.
    Halted(String),
}

/// What a job is for.
#[derive(Debug)]
enum Asked {
    Cut(BrokerId),
    Links,
    Store,
    Upload { to: BrokerId, round: u64, marks: BTreeMap<TopicPartition, Mark> },
    Seal { to: BrokerId, at: TopicPartition },
    Keep(BrokerId),
    Check { depth: Depth, object: Box<Object>, is_suspect: bool },
    Review { depth: Depth, review: Review, cause: Cause },
    Map { is_check: bool },
    Repack { round: u64, began_ms: u64, marks: BTreeMap<TopicPartition, (u64, Mark)> },
    Note,
    PinRival,
    Rivals,
}

/// The state that builds on the loaded cut. It is discarded if the store turns out to have another newest cut.
#[derive(Debug, Default)]
struct Work {
    /// The newest cut, without rows and groups. After a take-over, `state` does not have it.
    head: pb::Cut,
    hash: CutHash,
    /// That cut as it is encoded, for its spare in the next one.
    message: Bytes,
    state: State,
    entries: Entries,
    known: Known,
    backlog: Backlog,
    anchors: Anchors,
    /// For the next cut.
    recovery: Option<pb::Recovery>,
    /// The image whose catalog the state has.
    catalogued: Option<BatchNo>,
    /// When the history was loaded, and its `elapsed_ms` then.
    loaded: (Millis, u64),
    /// The `elapsed_ms` of the newest full cut.
    full_at_ms: u64,
    needs_full: bool,
    /// The next cut is full and has a new catalog, so that it needs no earlier cut or catalog.
    needs_catalog: bool,
    checks: Checks,
    reported: Reported,
    maps: Maps,
    /// Places that are stored, and in no cut yet.
    waiting_places: usize,
    seals: BTreeMap<TopicPartition, Sealing>,
    /// Found once for each cut, because that takes a look at every row.
    late_erasure: Vec<BackupProblem>,
    overdue: Overdue,
    peers: BTreeMap<BrokerId, Peer>,
    asked: BTreeMap<JobId, Asked>,
}

#[derive(Debug)]
pub struct Archivist {
    term: Term,
    tuning: Tuning,
    seed: u64,
    image: MetadataImage,
    step: Step,
    /// When the step goes on, unless it waits for a job.
    wake_at: Option<Millis>,
    /// Counts the rounds that it has begun.
    rounds: u64,
    round_began_at: Option<Millis>,
    /// Whether the next round does not wait for a long interval, and whether the last one did not.
    is_hurried: bool,
    was_hurried: bool,
    has_written: bool,
    /// The highest cut that it may have created before it last had to load the history. None until the first load.
    own_upto: Option<u64>,
    watch: Option<Watch>,
    /// The latest objects that were found damaged, each with the newest cut at that time. The history may have to be loaded again
    /// without a cut that says so.
    damaged: VecDeque<(Depth, Object, u64)>,
    work: Work,
    status: Status,
    expiries: Expiries,
    rivals: Rivals,
    last_job: u64,
    jobs: Vec<Job>,
}

impl Archivist {
    /// For one term and one history. It begins with the first [`Self::tick`].
    pub fn new(term: Term, image: MetadataImage, tuning: Tuning, seed: u64, now: Now) -> Self {
        Self {
            term,
            tuning,
            seed,
            image,
            step: Step::Loading,
            wake_at: Some(now.mono),
            rounds: 0,
            round_began_at: None,
            is_hurried: false,
            was_hurried: false,
            has_written: false,
            own_upto: None,
            watch: None,
            damaged: VecDeque::new(),
            work: Work::default(),
            status: Status::new(now.mono),
            expiries: Expiries::default(),
            rivals: Rivals::default(),
            last_job: 0,
            jobs: Vec::new(),
        }
    }

    pub fn set_image(&mut self, image: MetadataImage) {
        let interval_ms = self.image.backup_settings().interval_ms;
        if image.backup_settings().check_bytes_per_second > self.image.backup_settings().check_bytes_per_second {
            self.work.checks.hurry();
            // A rate of 0 has dropped the checks that these seals had called for.
            for (at, _) in self.status.seal_troubles.iter().filter(|(_, trouble)| trouble.is_damage()) {
                self.work.checks.check_stretches_next(&self.work.state, *at);
            }
        }
        self.image = image;
        if matches!(self.step, Step::Idle) && self.image.backup_settings().interval_ms != interval_ms {
            self.wake_at = Some(self.next_round_at());
        }
    }

    pub fn next_deadline(&self) -> Option<Millis> {
        let of_cut = if let Step::Cutting(cutting) = &self.step { cutting.1.deadline() } else { None };
        self.wake_at.into_iter().chain(of_cut).chain(self.work.checks.next_deadline()).chain(self.pin_rival_at()).min()
    }

    pub fn tick(&mut self, now: Now) -> Vec<Job> {
        self.finish_cut(now);
        if self.wake_at.is_some_and(|at| at <= now.mono) {
            self.advance(now);
        }
        self.begin_checks(now);
        self.pin_rival(now);
        mem::take(&mut self.jobs)
    }

    /// Takes the result of a job. One from before the history was last loaded is ignored.
    pub fn done(&mut self, done: Done, now: Now) -> Vec<Job> {
        let (Done::Broker(id, _) | Done::Links(id, _) | Done::Store(id, _)) = &done;
        let asked = self.work.asked.remove(id);
        match (asked, done) {
            (Some(Asked::Cut(from)), Done::Broker(_, answer)) => {
                self.cut_answered(from, part(answer, |all| all.cut), now)
            }
            (Some(Asked::Upload { to, marks, .. }), Done::Broker(_, answer)) => {
                self.uploaded(to, &marks, part(answer, |all| all.uploaded), now);
            }
            (Some(Asked::Seal { to, at }), Done::Broker(_, answer)) => {
                self.seal_answered(to, at, part(answer, |all| all.sealed), now);
            }
            (Some(Asked::Keep(to)), Done::Broker(_, answer)) => self.keeps_answered(to, answer.is_ok()),
            (Some(Asked::Check { depth, object, is_suspect }), Done::Store(_, Ok(StoreDone::Checked(checked)))) => {
                self.checked(depth, (&object, is_suspect), *checked, now);
            }
            (Some(Asked::Check { depth, object, .. }), Done::Store(_, Err(error))) => {
                self.check_failed(depth, *object, error, now)
            }
            (Some(Asked::Review { depth, review, cause }), Done::Store(_, answer)) => match answer {
                Ok(StoreDone::Reviewed(reviewed)) => self.reviewed(depth, (review, cause), reviewed, now),
                _ => self.review_failed(depth, (review, cause), now),
            },
            (Some(Asked::Map { is_check }), Done::Store(_, answer)) => match answer {
                Ok(StoreDone::Mapped(mapped)) => self.mapped(is_check, mapped, now),
                _ => self.map_failed(now),
            },
            (Some(Asked::Repack { marks, .. }), Done::Store(_, answer)) => match answer {
                Ok(StoreDone::Repacked(places)) => self.repacked(&marks, places, None),
                other => self.repacked(&marks, Repacked::new(), other.err()),
            },
            (Some(Asked::Note), Done::Store(_, Ok(StoreDone::Note(note)))) => self.expiries.read(note),
            (Some(Asked::Note), Done::Store(_, Err(error))) => self.expiries.read_failed(error, now.mono),
            (Some(Asked::PinRival), Done::Store(_, Ok(StoreDone::Rivals(all)))) => self.rivals.pinned(all),
            (Some(Asked::PinRival), Done::Store(_, Err(error))) => self.rivals.pin_failed(error),
            (Some(Asked::Rivals), Done::Store(_, Ok(StoreDone::Rivals(all)))) => self.rivals.listed(all),
            (Some(Asked::Links), Done::Links(_, answer)) => self.links_answered(answer.ok(), now),
            (Some(Asked::Store), Done::Store(_, Ok(done))) => self.stored(done, now),
            (Some(Asked::Store), Done::Store(_, Err(error))) => self.store_failed(error, now),
            _ => {}
        }
        mem::take(&mut self.jobs)
    }

    /// Goes on with the step.
    fn advance(&mut self, now: Now) {
        let is_calling_store = self.work.asked.values().any(|asked| matches!(asked, Asked::Store));
        assert!(!is_calling_store, "a step goes on only after the store has answered");
        self.wake_at = None;
        if !now.has_lease && !matches!(self.step, Step::Halted(_)) {
            self.status.obstacle = Some(format!("broker {}, which writes the cuts, has no lease", self.term.broker));
            self.wake_at = Some(now.mono + RETRY_MS);
            return;
        }
        let job = match &self.step {
            Step::Loading => StoreJob::Load {
                taking_over: (self.term.takes_over && !self.has_written).then_some(self.term.id),
                anchors: KnownAnchors::of(&self.image),
            },
            Step::Writing(draft) => draft.next_job(&self.work.message),
            Step::Idle => return self.begin_round(now),
            Step::Uploading(_) => return self.draft_cut(now),
            Step::Cutting(_) | Step::AskingLinks(_) | Step::Halted(_) => return,
        };
        let id = self.begin_job(Asked::Store);
        self.jobs.push(Job::Store { id, job });
    }

    fn stored(&mut self, done: StoreDone, now: Now) {
        match (done, &mut self.step) {
            (StoreDone::Catalog(catalog), Step::Writing(draft)) => draft.set_catalog(catalog),
            (StoreDone::Encoded(encoded), Step::Writing(draft)) => draft.encoded = Some(encoded),
            (StoreDone::Loaded(loaded), _) => {
                let is_recovered = loaded.state.is_some() && self.predates_recovery(&loaded.head);
                if is_recovered && !self.has_outwaited(&loaded.head, now) {
                    return;
                }
                self.resume_from(*loaded, is_recovered, now);
            }
            (StoreDone::Written, _) => {
                if let Err(error) = self.written(now) {
                    return self.store_failed(error, now);
                }
            }
            (StoreDone::GoneBack, _) => {
                self.status.forget_cuts();
                self.load_again();
            }
            (StoreDone::Taken, _) => self.load_after(self.work.head.number),
            (
                StoreDone::Catalog(_)
                | StoreDone::Encoded(_)
                | StoreDone::Checked(_)
                | StoreDone::Reviewed(_)
                | StoreDone::Mapped(_)
                | StoreDone::Repacked(_)
                | StoreDone::Note(_)
                | StoreDone::Rivals(_),
                _,
            ) => self.load_again(),
        }
        self.advance(now);
    }

    fn store_failed(&mut self, error: ApiError, now: Now) {
        // Sending the same cut again cannot help if it is invalid, or a damaged object has its number.
        let is_lasting =
            matches!(error.code, ErrorCode::InvalidRequest | ErrorCode::BackupDamaged | ErrorCode::NotInBackup);
        if is_lasting {
            self.load_again();
        }
        if error.code == ErrorCode::NotInBackup {
            self.status.forget_cuts();
        }
        status::note(&mut self.status.store_trouble, error, now.mono);
        // Loading lists and reads many objects, so it is tried ever less often.
        let trouble = self.status.store_trouble.as_ref().filter(|_| is_lasting);
        let pause_ms = trouble.map_or(0, |trouble| trouble.age_ms(now.mono) / 4);
        self.wake_at = Some(now.mono + pause_ms.clamp(RETRY_MS, RELOAD_MS_MAX));
        self.cut_meanwhile(now);
    }

    /// The cut that it was writing may yet arrive.
    fn load_again(&mut self) {
        self.load_after(self.work.head.number + 1);
    }

    fn load_after(&mut self, own_cut: u64) {
        self.own_upto = self.own_upto.map(|upto| upto.max(own_cut));
        (self.step, self.work) = (Step::Loading, Work::default());
    }

    fn resume_from(&mut self, loaded: Loaded, is_recovered: bool, now: Now) {
        let Loaded { head, hash, message, last_readable, state, anchored } = loaded;
        let (lineage, cut) = (self.lineage(), head.number);
        if state.is_some() && lineage.is_of_successor(&head) {
            return self.halt(format!("a later archivist has written cut {cut}"));
        }
        let readable = last_readable.as_deref().unwrap_or(&head);
        if lineage.is_foreign(readable) {
            if state.is_some() {
                let reason =
                    format!("cut {cut} was written by another cluster, such as a clone of this one or its original");
                return self.halt_for_rival(reason, &head, now);
            }
            self.take_over_from_rival(readable, cut, now);
        }
        self.own_upto.get_or_insert(head.number + 1);
        self.status.loaded(&head, state.as_ref(), now);
        let recovery = head.recovery.filter(|_| state.is_some());
        let state = state.unwrap_or_default();
        let since_full_ms =
            head.number.saturating_sub(head.full).saturating_mul(self.image.backup_settings().interval_ms);
        self.work = Work {
            entries: state
                .rows()
                .iter()
                .map(|(at, row)| (*at, Entry::loaded(row, head.time_ms, is_recovered)))
                .collect(),
            loaded: (now.mono, head.elapsed_ms),
            full_at_ms: head.elapsed_ms.saturating_sub(since_full_ms),
            checks: Checks::new(now.mono, &head),
            maps: Maps::new(&head, self.tuning.map_cuts),
            head,
            hash,
            message,
            state,
            recovery,
            ..Work::default()
        };
        if is_recovered {
            self.load_recovery();
        }
        self.load_anchor(anchored.as_ref());
        self.recheck_damage();
        self.step = Step::Idle;
    }

    fn lineage(&self) -> Lineage {
        Lineage { image: self.image.clone(), term_id: self.term.id, own_upto: self.own_upto }
    }

    fn halt(&mut self, reason: String) {
        (self.step, self.wake_at) = (Step::Halted(reason), None);
        self.work.asked.clear();
        self.work.checks = Checks::default();
        self.status.forget_cuts();
    }

    fn begin_job(&mut self, asked: Asked) -> JobId {
        self.last_job += 1;
        self.work.asked.insert(JobId(self.last_job), asked);
        JobId(self.last_job)
    }

    fn ask(&mut self, to: BrokerId, request: Request, asked: Asked) {
        let history =
            history_id_bytes(self.image.backup.backup.as_ref().map(|backup| backup.history).unwrap_or_default());
        let request = BrokerRequest { batch_no: self.image.batch_no.0, history, request: Some(request) };
        let id = self.begin_job(asked);
        self.jobs.push(Job::AskBroker { id, to, request });
    }
}

/// The part of a broker's answer that the request was about.
fn part<T>(answer: Result<BrokerResponse, ApiError>, of: fn(BrokerResponse) -> Option<T>) -> Result<T, ApiError> {
    of(answer?).ok_or_else(|| ApiError::new(ErrorCode::Internal, "a broker has answered another request"))
}

/// A partition, for people.
fn named(image: &MetadataImage, at: TopicPartition) -> String {
    let topic = image.topics.get(at.topic).map_or("a deleted topic", |topic| topic.name.as_str());
    format!("partition {} of {topic}", at.partition)
}
