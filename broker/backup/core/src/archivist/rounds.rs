//! A round: takes a cut, waits for its uploads, and writes it.
//!
//! Invariants: rows, offsets and catalog of a cut are all of one image. Its time is not before its last answer, so it has
//! nothing that happened later. `oldest_round` never passes an upload, a seal or a repack that a later cut may still name.

use archive::EncodedCut;
use bytes::Bytes;
use cuts::{Asks, CutError, Cutter};
use protocol::error::ApiError;
use protocol::ids::{BrokerId, Millis, TopicId};
use protocol::metadata::batch::chain;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use protocol::rpc::pb::cuts::v1::{Cut, CutResponse, GroupOffsets, Inexact, Scope};
use protocol::rpc::pb::links::v1::DescribeLinksResponse;
use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;

use super::backlog::Taken;
use super::status::Age;
use super::{Archivist, Asked, Now, Step};
use crate::catalog::catalog;
use crate::jobs::{Job, StoreJob};
use crate::limits::{CUT_WAIT_MS, FULL_AFTER_SIZES, HURRIED_INTERVAL_MS, RETRY_MS, SPREAD_PERCENT};
use crate::{ends, mirrored_offsets, offsets};

/// A cut that is not drafted yet.
#[derive(Debug)]
pub(super) struct Round {
    /// The image whose partitions the cut covers.
    image: MetadataImage,
    /// The topics that were mirrors when it began.
    mirrors: BTreeSet<TopicId>,
    pub(super) began_at: Millis,
    /// How much older than that the records of mirrors are.
    link_lag_ms: u64,
    time_ms: u64,
    /// From its beginning to that time.
    took_ms: u64,
    /// It began while the store was away.
    was_queued: bool,
    inexact: Option<Inexact>,
    /// The groups whose offsets have changed.
    groups: Vec<GroupOffsets>,
}

/// A cut on its way to the store.
#[derive(Debug)]
pub(super) struct Draft {
    cut: Arc<pb::Cut>,
    age: Age,
    /// If it differs from that of the cut before.
    catalog: Option<Arc<pb::Catalog>>,
    pub(super) encoded: Option<EncodedCut>,
}

impl Draft {
    pub(super) fn was_queued(&self) -> bool {
        self.cut.was_queued
    }

    pub(super) fn next_job(&self, before: &Bytes) -> StoreJob {
        match (&self.catalog, &self.encoded) {
            (_, Some(encoded)) => StoreJob::Write(encoded.clone()),
            (Some(catalog), None) if self.cut.catalog.is_none() => {
                StoreJob::WriteCatalog { round: self.cut.number, catalog: Arc::clone(catalog) }
            }
            (_, None) => StoreJob::Encode(Arc::clone(&self.cut), before.clone()),
        }
    }

    pub(super) fn set_catalog(&mut self, catalog: pb::ObjectRef) {
        Arc::make_mut(&mut self.cut).catalog = Some(catalog);
    }
}

impl Archivist {
    pub(super) fn next_round_at(&self) -> Millis {
        let most = if self.is_hurried { HURRIED_INTERVAL_MS } else { Millis::MAX };
        self.round_began_at.map_or(0, |at| at.saturating_add(self.image.backup_settings().interval_ms.min(most)))
    }

    /// Has the next round begin soon, however long the interval is.
    pub fn hurry(&mut self) {
        let planned = self.next_round_at();
        self.is_hurried = true;
        if matches!(self.step, Step::Idle) && self.wake_at == Some(planned) {
            self.wake_at = Some(self.next_round_at());
        }
    }

    pub(super) fn elapsed_ms(&self, now: Now) -> u64 {
        let (loaded_at, elapsed_ms) = self.work.loaded;
        elapsed_ms.saturating_add(now.mono.saturating_sub(loaded_at))
    }

    pub(super) fn begin_round(&mut self, now: Now) {
        match self.work.backlog.pop() {
            Some(taken) => self.begin_uploads(taken, now),
            None if now.mono < self.next_round_at() => self.wake_at = Some(self.next_round_at()),
            None => self.begin_cut(now),
        }
    }

    pub(super) fn begin_cut(&mut self, now: Now) {
        self.rounds += 1;
        let id = chain(self.seed, &self.rounds.to_le_bytes()).max(1);
        // A queued cut has all offsets, because it is not known which cut it will follow.
        let was_queued = self.work.backlog.parked.is_some();
        let known = self.work.known.values().filter(|_| !was_queued).copied().collect();
        let scope = Scope { known, ..Scope::default() };
        match Cutter::begin(id, scope, &self.image, now.mono) {
            Ok((cutter, asks)) => {
                let (image, mirrors, began_at) = (self.image.clone(), ends::mirrors(&self.image), now.mono);
                let round = Round {
                    image,
                    mirrors,
                    began_at,
                    link_lag_ms: 0,
                    time_ms: now.wall,
                    took_ms: 0,
                    was_queued,
                    inexact: None,
                    groups: Vec::new(),
                };
                self.step = Step::Cutting(Box::new((round, cutter)));
                self.ask_step(asks);
            }
            Err(error) => self.cut_failed(&error.to_string(), now),
        }
    }

    fn ask_step(&mut self, asks: Asks) {
        for (to, step) in asks {
            self.ask(to, Request::Cut(step), Asked::Cut(to));
        }
    }

    fn cut_failed(&mut self, reason: &str, now: Now) {
        self.status.obstacle = Some(format!("no cut can be taken: {reason}"));
        self.try_again(now);
    }

    /// After a pause, goes on with the parked draft, or else with a new round.
    fn try_again(&mut self, now: Now) {
        self.step = self.work.backlog.parked.take().map_or(Step::Idle, Step::Writing);
        self.wake_at = Some(now.mono + RETRY_MS);
    }

    pub(super) fn cut_answered(&mut self, from: BrokerId, answer: Result<CutResponse, ApiError>, now: Now) {
        let Step::Cutting(cutting) = &mut self.step else { return };
        let progress = cutting.1.answered(from, answer, &self.image, now.mono);
        self.ask_step(progress.asks);
        if let Some(outcome) = progress.outcome {
            self.cut_ended(outcome, now);
        }
    }

    /// Goes on with a cut that has waited for newer metadata.
    pub(super) fn finish_cut(&mut self, now: Now) {
        if let Step::Cutting(cutting) = &mut self.step
            && let Some(outcome) = cutting.1.finish(&self.image, now.mono)
        {
            self.cut_ended(outcome, now);
        }
    }

    fn cut_ended(&mut self, outcome: Result<Cut, CutError>, now: Now) {
        let Step::Cutting(cutting) = mem::take(&mut self.step) else { return };
        let mut round = cutting.0;
        if outcome.as_ref().is_ok_and(|cut| !ends::is_of(cut, &round.image)) {
            round.image = self.image.clone();
        }
        match outcome {
            // Links are asked last, so that the records of mirrors are as new as possible.
            Ok(cut) if !round.mirrors.is_empty() => {
                self.step = Step::AskingLinks(Box::new((round, cut)));
                let id = self.begin_job(Asked::Links);
                self.jobs.push(Job::AskLinks { id });
            }
            Ok(cut) => self.cut_taken(round, cut, None, now),
            Err(error) => self.cut_failed(&error.to_string(), now),
        }
    }

    pub(super) fn links_answered(&mut self, links: Option<DescribeLinksResponse>, now: Now) {
        if let Step::AskingLinks(asking) = mem::take(&mut self.step) {
            let (round, cut) = *asking;
            self.cut_taken(round, cut, links, now);
        }
    }

    fn cut_taken(&mut self, mut round: Round, cut: Cut, links: Option<DescribeLinksResponse>, now: Now) {
        (round.time_ms, round.took_ms) = (now.wall, now.mono.saturating_sub(round.began_at));
        if round.was_queued {
            // Later it could no longer be told that an owner has changed during this cut.
            if round.mirrors == ends::mirrors(&self.image) {
                self.work.backlog.push(Taken { round, cut, links });
            }
            return self.try_again(now);
        }
        (self.was_hurried, self.round_began_at) = (mem::take(&mut self.is_hurried), Some(round.began_at));
        self.begin_uploads(Taken { round, cut, links }, now);
    }

    fn begin_uploads(&mut self, Taken { mut round, mut cut, links }: Taken, now: Now) {
        let links = links.as_ref();
        ends::spare_plain_topics(&mut cut, &self.work.state, &self.image, &round.mirrors);
        let (work, mirrors) = (&mut self.work, (&round.mirrors, &ends::mirrors(&self.image)));
        work.needs_full |= ends::forget_absent(&mut work.entries, &round.image);
        round.inexact = ends::take_ends(&mut work.entries, &round.image, &cut, mirrors, links);
        round.groups = offsets::changes(work.state.groups(), &mut cut, &mut work.known);
        if let Some(links) = links {
            round.link_lag_ms = ends::link_lag_ms(&round.image, links);
            let corrected = mirrored_offsets::correct(work.state.groups(), round.groups, &round.image, links);
            round.groups = corrected.changes;
            offsets::ask_again(&mut work.known, &corrected.overridden, cut.offset_partitions);
            if let Some(reason) = corrected.doubt {
                round.inexact.get_or_insert_with(|| Inexact { reason, ..Inexact::default() }).groups = true;
            }
        }
        // No new cut is taken until the queue is written, and later cuts can complete these.
        let wait_ms = if round.was_queued { 0 } else { CUT_WAIT_MS };
        let interval_ms = self.image.backup_settings().interval_ms.min(HURRIED_INTERVAL_MS);
        let is_urgent = round.was_queued || self.was_hurried || !self.has_written;
        let spread_ms = if is_urgent { 0 } else { (interval_ms * SPREAD_PERCENT / 100).saturating_sub(round.took_ms) };
        (self.step, self.wake_at) = (Step::Uploading(Box::new(round)), Some(now.mono + wait_ms));
        self.begin_repairs();
        self.order_uploads(spread_ms as u32);
        self.draft_once_uploaded(now);
    }

    pub(super) fn draft_once_uploaded(&mut self, now: Now) {
        if self.work.peers.values().any(|peer| peer.is_uploading) {
            return;
        }
        match self.step {
            Step::Uploading(_) => self.advance(now),
            // They count only once a cut names them. If that round hurried the next in turn, a busy cluster would ignore its interval.
            Step::Idle | Step::Writing(_) if self.work.waiting_places > 0 && !self.was_hurried => self.hurry(),
            _ => {}
        }
    }

    pub(super) fn draft_cut(&mut self, now: Now) {
        let Step::Uploading(round) = mem::take(&mut self.step) else { return };
        let Round { image, began_at, link_lag_ms, time_ms, took_ms, was_queued, mut inexact, groups, .. } = *round;
        let age = Age { ms: 0, at: began_at, link_lag_ms, took_ms };
        let (number, elapsed_ms) = (self.work.head.number + 1, self.elapsed_ms(now));
        let is_full = self.is_full_due(elapsed_ms);
        let knows_previous = self.work.state.head().number == self.work.head.number;
        assert!(is_full || knows_previous, "a cut lists only changes if the state of the cut before is known");
        assert!(now.has_lease, "a cut is drafted only under the broker's lease");
        self.adopt_anchor();
        self.doubt_uncompared(&mut inexact);
        let topics = self.rows((number, elapsed_ms), is_full, now);
        let catalog = self.changed_catalog(&image);
        let (work, complete) = (&self.work, self.status.newest_complete);
        let under_way = work.asked.values().filter_map(|asked| match asked {
            Asked::Upload { round, .. } | Asked::Repack { round, .. } => Some(*round),
            _ => None,
        });
        let oldest_round = under_way.chain(work.seals.values().map(|seal| seal.order.round)).fold(number, u64::min);
        let cut = pb::Cut {
            number,
            time_ms,
            rising_since: if time_ms < work.head.time_ms { number } else { work.head.rising_since },
            elapsed_ms,
            author: Some(pb::Author {
                term: self.term.number,
                term_id: self.term.id,
                incarnation: image.cluster.incarnation,
                batch_no: self.image.batch_no.0,
                tenure_id: self.image.backup.tenure_of(self.image.batch_no),
                anchor: work.anchors.current,
            }),
            previous: if number == 1 { Bytes::new() } else { Bytes::copy_from_slice(&work.hash) },
            full: if is_full { number } else { work.head.full },
            catalog: work.head.catalog.clone().filter(|_| catalog.is_none()),
            complete: complete.number,
            complete_time_ms: complete.time_ms,
            oldest_round: oldest_round.max(work.head.oldest_round),
            link_lag_ms: self.status.lag_to_store(age),
            damaged_before: self.status.damaged_before.min(number + 1),
            damaged_rounds: self.damaged_rounds(),
            lost_rounds: self.lost_rounds(),
            mapped: work.maps.mapped,
            taken_over: self.status.taken_over,
            recovery: work.recovery,
            read_back_ms: self.status.read_back_ms.unwrap_or(0),
            was_queued,
            inexact,
            topics,
            groups: if is_full { offsets::all(work.state.groups(), groups) } else { groups },
        };
        self.step = Step::Writing(Box::new(Draft { cut: Arc::new(cut), age, catalog, encoded: None }));
        self.advance(now);
    }

    fn is_full_due(&self, elapsed_ms: u64) -> bool {
        let state = &self.work.state;
        self.work.needs_full
            || self.work.needs_catalog
            || state.head().number == 0
            || state.size_since_full() >= FULL_AFTER_SIZES.saturating_mul(state.full_size())
            || elapsed_ms.saturating_sub(self.work.full_at_ms) >= self.tuning.full_after_ms
    }

    fn rows(&mut self, cut: (u64, u64), is_full: bool, now: Now) -> Vec<pb::TopicRows> {
        for (at, entry) in &mut self.work.entries {
            entry.keep_start(self.work.state.row(*at));
        }
        self.adopt_seals(now);
        let (work, mut topics) = (&mut self.work, Vec::<pb::TopicRows>::new());
        for (at, entry) in &mut work.entries {
            // A seal names the index and places of the copy, so they must not expire under it.
            if !work.seals.contains_key(at) {
                entry.drop_deleted();
            }
            let Some(row) = entry.row(at.partition, work.state.row(*at), cut, is_full) else { continue };
            match topics.last_mut().filter(|topic| topic.topic_id[..] == at.topic.0.as_bytes()[..]) {
                Some(topic) => topic.rows.push(row),
                None => topics.push(pb::TopicRows { topic_id: topic_id_bytes(at.topic), rows: vec![row] }),
            }
        }
        work.waiting_places = 0;
        topics
    }

    fn changed_catalog(&mut self, image: &MetadataImage) -> Option<Arc<pb::Catalog>> {
        let is_needed = mem::take(&mut self.work.needs_catalog);
        if self.work.catalogued.replace(image.batch_no) == Some(image.batch_no) && !is_needed {
            return None;
        }
        let state = &self.work.state;
        let new = catalog(image, state.catalog(), state.head().number);
        (is_needed || state.head().number == 0 || new != **state.catalog()).then(|| Arc::new(new))
    }

    /// Goes on from the cut that is now in the store.
    pub(super) fn written(&mut self, now: Now) -> Result<(), ApiError> {
        let Step::Writing(draft) = mem::take(&mut self.step) else { return Ok(()) };
        let Draft { cut, age, catalog, encoded } = *draft;
        let encoded = encoded.expect("a cut is encoded before it is written");
        assert_eq!(cut.number, self.work.head.number + 1, "cuts are written in order, without a gap");
        self.has_written = true;
        if let Err(error) = self.work.state.apply(&cut, encoded.hash, encoded.size, catalog) {
            self.load_again();
            return Err(error.into());
        }
        let work = &mut self.work;
        if self.status.store_trouble.is_some() {
            work.checks.store_is_back();
        }
        self.status.written(&cut, &work.state, age, cut.elapsed_ms.saturating_sub(work.head.elapsed_ms), now.mono);
        (work.head, work.hash, work.message) = (work.state.head().clone(), encoded.hash, encoded.message);
        if cut.full == cut.number {
            (work.full_at_ms, work.needs_full) = (cut.elapsed_ms, false);
        }
        self.ask_for_anchor(&cut);
        self.forget_erased_batches();
        self.order_seals();
        self.renew_tails();
        self.order_repack();
        self.work.late_erasure = self.late_copies();
        self.send_keeps(now.mono);
        self.order_map(&cut, now);
        self.read_note(now.mono);
        self.list_rivals(now.mono);
        Ok(())
    }
}
