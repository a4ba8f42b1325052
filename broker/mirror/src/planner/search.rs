//! Compares a local log with the source's, by the questions that a consumer can ask (KIP-320). It changes nothing.
//!
//! A follower truncates after each answer and asks again. This search only moves `offset` down, until the source
//! accepts the epoch of the record before it. Then the [`Contents`] below that offset are compared.
//!
//! A source also accepts an epoch that it has forgotten with its records. So at or below its log start, a divergence counts only if the
//! source has named the epoch before it. Otherwise it is [`Fork::Unknown`].
//!
//! Logs with different [holes](Shape::salvaged_in) have diverged, whatever their epochs and samples say. A hole can be anywhere, and can
//! have changed the outcome of a transaction that began before it.

use broker_engine::mailbox::message::StoredBatch;
use log::epochs::EpochEnd;
use protocol::batch::Sample;
use protocol::metadata::links::PeerKind;
use std::ops::Range;

use super::batches::Tip;
use super::contents::{Contents, jumps};
use super::messages::Shape;
use crate::limits::{FETCH_BYTES_MAX, SEARCH_STEPS_MAX};

/// No log reaches this offset, so a source answers a fetch from it with the end of the reader's epoch.
const BEYOND_ANY_END: u64 = i64::MAX.unsigned_abs();

#[derive(Debug)]
pub(super) struct Search {
    log: Shape,
    kind: PeerKind,
    leader_epoch: u32,
    /// The logs differ from here on, unless this is the log end.
    offset: u64,
    /// After "out of range", where the source is said to start. That answer was for a topic's name, so a fetch from there
    /// has to confirm it for the id.
    claimed_start: Option<u64>,
    steps: u32,
    /// The highest end that the source has named for any of our epochs.
    named_end: u64,
    proof: Proof,
    /// See [`super::Assignment::counts_losses`].
    counts_losses: bool,
    /// Present once the source has accepted the epochs below `offset`.
    contents: Option<Contents>,
    earlier: Option<Compared>,
    tail: Tail,
    /// Known once the source has sent a batch, or a number other than 0.
    pub(super) source_salvaged_in: Option<u32>,
    /// The logs agree, and the source is asked where its own ends.
    pub(super) asks_for_end: bool,
    /// What the log has to inherit if it agrees.
    pub(super) deleted: Vec<StoredBatch>,
}

/// Whether the source has said that it has, or has had, our epoch before `offset` up to there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Proof {
    Missing,
    Asked,
    Given,
}

/// Where two logs part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fork {
    At(u64),
    /// No record here is known to be the source's.
    Unknown,
    /// The logs may have different holes, so the place is unknown too.
    OtherHoles,
}

/// What is known of the offsets from which on only the epochs differ. Kafka's compaction can remove the first batches of an epoch. The
/// copy fills that gap under the epoch before, and a failure can leave the filler at its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tail {
    Unseen,
    AskedHere,
    EmptyHere,
    /// Neither log has a batch there, and the source's next one has this epoch.
    Gap(u32),
}

/// What a comparison of contents has found. It saves later attempts from fetching the same batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Compared {
    /// The source's leader epoch. None: there was an error since, after which the source may have another log.
    pub(super) leader_epoch: Option<u32>,
    pub(super) upto: u64,
    pub(super) difference: Option<Fork>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Fetch from the new position.
    AskAgain,
    /// Ask where the source's log starts. Kafka's errors do not say.
    FindStart,
    /// Read the local batch at this offset.
    Sample(u64),
    /// The local log is a prefix of what the source has committed.
    Agrees,
    Diverged(Fork),
    /// The source's log starts after the end of ours.
    Overtaken,
    /// The source cannot tell at the moment, for this reason.
    Unknown(String),
}

impl Search {
    pub(super) fn new(
        log: Shape,
        kind: PeerKind,
        leader_epoch: u32,
        earlier: Option<Compared>,
        counts_losses: bool,
    ) -> Self {
        let (offset, tail) = (log.end, Tail::Unseen);
        Self {
            offset,
            log,
            kind,
            leader_epoch,
            claimed_start: None,
            steps: 0,
            named_end: 0,
            proof: Proof::Missing,
            counts_losses,
            contents: None,
            earlier,
            tail,
            source_salvaged_in: None,
            asks_for_end: false,
            deleted: Vec::new(),
        }
    }

    pub(super) fn tip(&self) -> Tip {
        let epoch = if let Tail::Gap(epoch) = self.tail { Some(epoch) } else { self.epoch_before(self.log.end) };
        Tip { end: self.log.end, epoch, is_empty: self.log.start == self.log.end, salvaged_in: self.log.salvaged_in }
    }

    fn epoch_before(&self, offset: u64) -> Option<u32> {
        self.log.epochs.epoch_at(offset.checked_sub(1)?)
    }

    /// The offset and the last epoch of the next fetch.
    pub(super) fn position(&self) -> (u64, Option<u32>) {
        if self.asks_for_end {
            return (BEYOND_ANY_END, Some(self.leader_epoch));
        }
        if let Some(offset) = self.contents.as_ref().and_then(Contents::next_offset) {
            return (offset, None);
        }
        let offset = if self.proof == Proof::Asked { BEYOND_ANY_END } else { self.offset };
        self.claimed_start.map_or((offset, self.epoch_before(self.offset)), |start| (start, None))
    }

    pub(super) fn start_found(&mut self, start: u64) {
        self.claimed_start = Some(start);
    }

    /// The source has served the fetch.
    pub(super) fn accepted(&mut self, log_start: Option<u64>, high_watermark: Option<u64>) -> Verdict {
        let (Some(start), Some(high_watermark)) = (log_start, high_watermark) else {
            return Verdict::Unknown("the source's leader does not know its high watermark yet".into());
        };
        if self.claimed_start.take().is_some() {
            return self.explain_refusal(start, high_watermark);
        }
        if let Some(verdict) = self.without_proof(start) {
            return verdict;
        }
        if self.offset == self.log.end && high_watermark < self.log.end {
            let end = self.log.end;
            return Verdict::Unknown(format!(
                "the source's high watermark {high_watermark} is below the log end {end}"
            ));
        }
        self.compare_contents(start.max(self.log.start)..self.offset.min(high_watermark))
    }

    /// What follows if a source that starts here may have forgotten the epoch before `offset`, and that matters.
    fn without_proof(&mut self, start: u64) -> Option<Verdict> {
        let has_diverged = self.offset < self.log.end;
        let matters = has_diverged || (self.counts_losses && self.log.start < self.log.end);
        match (self.kind, self.proof) {
            (_, Proof::Asked) => Some(self.contradiction()),
            _ if !matters || self.offset > start => None,
            // Kafka names any older epoch that it is asked about.
            (PeerKind::Kafka, _) => {
                has_diverged.then_some(Verdict::Diverged(if self.offset == 0 { Fork::At(0) } else { Fork::Unknown }))
            }
            (PeerKind::Seawall, Proof::Missing) if self.epoch_before(self.offset).is_some() => {
                self.proof = Proof::Asked;
                Some(Verdict::AskAgain)
            }
            (PeerKind::Seawall, _) => None,
        }
    }

    fn compare_contents(&mut self, shared: Range<u64>) -> Verdict {
        let jumps = match self.earlier {
            _ if self.has_other_holes() => Vec::new(),
            Some(earlier) if (earlier.leader_epoch, earlier.upto) == (Some(self.leader_epoch), self.offset) => {
                return self.verdict(earlier.difference);
            }
            // Whatever was appended since has followed a comparison.
            Some(Compared { difference: None, .. }) => Vec::new(),
            _ => jumps(&self.log.epochs, &shared),
        };
        self.contents = Some(Contents::new(shared, jumps));
        self.sample(|_| {})
    }

    /// The bytes to ask for, if the next fetch is for a batch to compare.
    pub(super) fn sample_bytes(&self) -> Option<usize> {
        match self.tail {
            _ if self.asks_for_end => None,
            Tail::EmptyHere => Some(FETCH_BYTES_MAX),
            _ => self.contents.as_ref().map(|contents| contents.room),
        }
    }

    pub(super) fn sampled_here(&mut self, ours: Option<Sample>, high_watermark: u64) -> Verdict {
        if self.tail == Tail::AskedHere {
            if ours.is_some_and(|ours| ours.header.record_count == 0 && ours.header.next_offset() >= self.log.end) {
                self.tail = Tail::EmptyHere;
                return Verdict::AskAgain;
            }
            return Verdict::Diverged(Fork::At(self.offset));
        }
        // This log may consist of a hole, and only a batch tells whether the source has that too.
        let needs_theirs = self.log.salvaged_in > 0 && self.source_salvaged_in.is_none();
        self.sample(|contents| contents.take_ours(ours, high_watermark, needs_theirs))
    }

    /// `is_rationed`: the source may have passed the partition over.
    pub(super) fn sampled_there(&mut self, theirs: Option<Sample>, is_rationed: bool) -> Verdict {
        if self.tail == Tail::EmptyHere {
            let next = theirs.filter(|theirs| theirs.header.base_offset >= self.log.end);
            return match next.and_then(|next| next.header.leader_epoch) {
                Some(epoch) if Some(epoch) >= self.tip().epoch => {
                    self.tail = Tail::Gap(epoch);
                    Verdict::Agrees
                }
                _ if theirs.is_none() && is_rationed => Verdict::AskAgain,
                _ => Verdict::Diverged(Fork::At(self.offset)),
            };
        }
        self.sample(
            |contents| if theirs.is_none() && is_rationed { contents.widen() } else { contents.take_theirs(theirs) },
        )
    }

    fn has_other_holes(&self) -> bool {
        self.log.start < self.log.end && self.source_salvaged_in.is_some_and(|theirs| theirs != self.log.salvaged_in)
    }

    fn sample(&mut self, step: impl FnOnce(&mut Contents)) -> Verdict {
        let has_other_holes = self.has_other_holes();
        let contents = self.contents.as_mut().expect("samples are asked for only once the epochs are compared");
        step(contents);
        if let Some(offset) = contents.next_offset().filter(|_| !has_other_holes) {
            return if contents.has_ours() { Verdict::AskAgain } else { Verdict::Sample(offset) };
        }
        let difference =
            if has_other_holes { Some(Fork::OtherHoles) } else { contents.difference(&self.log.epochs).map(Fork::At) };
        self.earlier = Some(Compared { leader_epoch: Some(self.leader_epoch), upto: self.offset, difference });
        self.verdict(difference)
    }

    fn verdict(&mut self, difference: Option<Fork>) -> Verdict {
        if difference.is_none() && self.kind == PeerKind::Kafka && (self.log.start..self.log.end).contains(&self.offset)
        {
            self.tail = Tail::AskedHere;
            return Verdict::Sample(self.offset);
        }
        difference
            .or((self.offset < self.log.end).then_some(Fork::At(self.offset)))
            .map_or(Verdict::Agrees, Verdict::Diverged)
    }

    /// Whether the last batch that both logs share could not be compared. None: this search has compared no contents.
    pub(super) fn lacks_last_batch(&self) -> Option<bool> {
        self.contents.as_ref().map(|contents| contents.lacks_last)
    }

    /// Whether a Kafka consumer beyond this fork can miss it. It asks once where its epoch ends, and compares only that offset.
    pub(super) fn hides(&self, fork: Fork) -> bool {
        match fork {
            Fork::At(fork) => self.tip().epoch.is_some() && self.named_end.max(self.offset) > fork,
            // Otherwise the source has deleted all that the logs may share, and sends the reader to its start.
            Fork::Unknown => {
                self.earlier.is_some_and(|earlier| earlier.difference.is_some()) || self.named_end > self.offset
            }
            Fork::OtherHoles => true,
        }
    }

    /// The latest comparison of contents that has ended.
    pub(super) fn compared(&self) -> Option<Compared> {
        self.earlier
    }

    pub(super) fn diverged(&mut self, theirs: EpochEnd) -> Verdict {
        if theirs.epoch.is_some() {
            self.named_end = self.named_end.max(theirs.end);
        }
        let to = self.log.epochs.truncation_point(theirs, self.offset);
        let is_shared = theirs.epoch.is_some() && theirs.epoch == self.epoch_before(to);
        match std::mem::replace(&mut self.proof, if is_shared { Proof::Given } else { Proof::Missing }) {
            Proof::Asked if theirs.epoch.is_none() => Verdict::Diverged(Fork::Unknown),
            Proof::Asked if is_shared && to == self.offset => Verdict::AskAgain,
            _ => self.step_down(to),
        }
    }

    pub(super) fn out_of_range(&mut self, log_start: Option<u64>, high_watermark: Option<u64>) -> Verdict {
        self.claimed_start = None;
        match log_start.zip(high_watermark) {
            Some((start, high_watermark)) => self.explain_refusal(start, high_watermark),
            None if self.use_step() => Verdict::FindStart,
            None => Verdict::Unknown("the source's log start keeps moving".into()),
        }
    }

    /// Finds out why a source with these bounds has called `offset` out of range.
    fn explain_refusal(&mut self, start: u64, high_watermark: u64) -> Verdict {
        let offset = self.offset;
        if offset < start {
            let if_proven =
                if offset == self.log.end { Verdict::Overtaken } else { Verdict::Diverged(Fork::At(offset)) };
            return self.without_proof(start).unwrap_or(if_proven);
        }
        match self.epoch_before(offset) {
            // Kafka has no other answer for an epoch above all of its own.
            Some(epoch) if epoch > self.leader_epoch => {
                self.step_down(self.log.epochs.end_offset_for(self.leader_epoch, offset).end)
            }
            None if high_watermark < offset => Verdict::Diverged(Fork::At(high_watermark)),
            _ => Verdict::Unknown(format!(
                "the source calls offset {offset} out of range, but its log has offsets {start} to {high_watermark}"
            )),
        }
    }

    fn step_down(&mut self, to: u64) -> Verdict {
        if to >= self.offset || self.claimed_start.is_some() || self.sample_bytes().is_some() || !self.use_step() {
            return self.contradiction();
        }
        self.offset = to;
        Verdict::AskAgain
    }

    fn contradiction(&self) -> Verdict {
        Verdict::Unknown(format!("the source's answers about offset {} contradict each other", self.offset))
    }

    fn use_step(&mut self) -> bool {
        self.steps += 1;
        self.steps <= SEARCH_STEPS_MAX
    }
}
