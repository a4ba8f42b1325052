//! Continues the copies of the partitions that a broker leads.
//!
//! * State: for each partition how far it was read and stored, the shared pack, and the packs that are being written. Nothing outlasts
//!   the order.
//! * Effects: packs in the store. Partitions that have little share one, and go first. Busy ones then take turns with packs of their own.
//! * Invariants: the answer names only places that are stored, in order and without a gap, all read within one leadership. At most
//!   [`PACKS_IN_MEMORY`] packs exist at a time, whatever the backlog.

use archive::limits::{BLOCK_BYTES, CALLS_IN_FLIGHT};
use archive::{ArchiveError, PackWriter};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::FuturesOrdered;
use protocol::batch::{self, Sample};
use protocol::error::{ApiError, ErrorCode};
use protocol::extract::{Extract, ExtractRequest};
use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::cluster::ClusterImage;
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::archivist::v1::{PartitionUpload, PartitionUploaded, Restart, Rewound, Upload, Uploaded};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem;
use std::task::{Context, Poll};

use crate::continuation::{
    add_prefixes, checks, has_other_batch, heed_rewind, horizon_of, is_same_log, later, restart, restart_filled,
    restart_unanchored, restarted, shows_deletions,
};
use crate::digest::{self, Comparison};
use crate::holes;
use crate::leader::Leader;
use crate::limits::{ERRORS_EXPLAINED_MAX, PACKS_IN_MEMORY, PLACES_MAX, READ_PARTITIONS_MAX, SPREAD_READ_BYTES};
use crate::pace::Pace;
use crate::proven::{earlier_seal, go_back};

/// Carries out an order. Partitions that it has not come to in time are left out of the answer.
pub async fn upload(leader: Leader<'_>, request: Upload) -> Uploaded {
    let mut parts: Vec<_> = request.partitions.into_iter().filter_map(Part::new).collect();
    parts.sort_by_key(|part| part.upto.saturating_sub(part.read_to));
    let began_at = leader.now();
    let deadline = began_at.saturating_add(request.within_ms.into());
    compare(leader, &mut parts, deadline - u64::from(request.within_ms / 2)).await;
    go_back_to_proven(leader, &mut parts, deadline - u64::from(request.within_ms / 4)).await;
    let offsets = parts.iter().map(|part| part.upto.saturating_sub(part.read_to)).fold(0, u64::saturating_add);
    let pace = Pace::new(began_at, request.spread_ms.into(), offsets);
    let mut run =
        Run { leader, round: request.round, deadline, pace, parts, shared: None, places: 0, writes: Writes::default() };
    let packed = run.pack_all().await;
    run.writes.until_fewer_than(1).await;
    let Run { mut parts, writes, .. } = run;
    for (index, place) in writes.stored {
        let Part { report, copy, read_to, fingerprint, digests, .. } = &mut parts[index];
        let stored = report.places.last().map_or(archive::stored_offset(copy), |last| last.end);
        assert_eq!(place.base, stored, "uploaded places continue the copy without a gap");
        report.fingerprint = fingerprint.filter(|_| place.end == *read_to);
        report.digest = digests.get(digests.partition_point(|digest| digest.end < place.end)).copied();
        report.places.push(place);
    }
    let mut partitions: Vec<_> = parts.into_iter().filter(Part::has_news).map(|part| part.report).collect();
    for error in partitions.iter_mut().filter_map(|report| report.error.as_mut()).skip(ERRORS_EXPLAINED_MAX) {
        *error = ApiError::new(ErrorCode::from_wire(error.code), "").into();
    }
    let failure = writes.failure.or(packed.err());
    Uploaded { partitions, store_error: failure.map(|failure| ApiError::from(failure).into()) }
}

/// Reads the offsets that are unanchored in loaded copies. Nothing of that goes to the store, so the throttle does not apply.
async fn compare(leader: Leader<'_>, parts: &mut [Part], deadline: Millis) {
    let mut waiting: VecDeque<&mut Part> = parts.iter_mut().filter(|part| part.is_comparing()).collect();
    let max_bytes = leader.tuning.read_bytes;
    while !waiting.is_empty() && leader.now() < deadline {
        let group: Vec<_> = waiting.drain(..READ_PARTITIONS_MAX.min(waiting.len())).collect();
        let mut requests = Vec::new();
        for part in &group {
            let (from, upto) = part.comparison.map_or((0, 0), |both| (both.log.end, both.copy.end));
            requests.push(ExtractRequest {
                at: part.at,
                from,
                upto,
                max_bytes,
                checks: Vec::new(),
                with_aborted: false,
            });
        }
        let answers = leader.logs.extract(requests, max_bytes).await;
        let had_room = answers.iter().flatten().all(|log| log.batches.is_empty());
        for (part, answer) in group.into_iter().zip(answers) {
            match (answer, &mut part.comparison) {
                (Ok(log), Some(comparison)) => comparison.take(&log, had_room),
                (answer, _) => part.report.error = answer.err().map(Into::into),
            }
            if part.is_comparing() && part.report.error.is_none() {
                waiting.push_back(part);
            }
        }
    }
    for part in parts {
        part.report.compared = part.comparison.map(|comparison| comparison.log);
    }
}

/// Gives up the unproven stretches of copies that differ from their logs. Those that it does not come to wait for the next order.
async fn go_back_to_proven(leader: Leader<'_>, parts: &mut [Part], deadline: Millis) {
    let mut differing = Vec::new();
    for part in parts {
        if let Some(comparison) = part.comparison.filter(|both| both.is_done() && both.differs()) {
            part.is_postponed = true;
            differing.push(part.keep_proven(leader, comparison.copy.base));
        }
    }
    while !differing.is_empty() && leader.now() < deadline {
        join_all(differing.split_off(differing.len().saturating_sub(CALLS_IN_FLIGHT))).await;
    }
}

/// One partition of the order.
struct Part {
    at: TopicPartition,
    upto: u64,
    /// As it was ordered, or as it begins again.
    copy: pb::Copy,
    /// The answer that the copy was compared with, without its batches.
    checked: Option<Extract>,
    /// In any other leader epoch, the first read is of the copy's last batch.
    compared_in: Option<u32>,
    rewound: Option<Rewound>,
    comparison: Option<Comparison>,
    /// The first offset at which the log of the latest answer has records, and the copy a hole.
    filled: Option<u64>,
    /// It differs from the log, and a later order has to find out how much of it stays.
    is_postponed: bool,
    /// Of all that was read, after each read. A pack has whole reads.
    digests: Vec<pb::Digest>,
    read_to: u64,
    /// Of the batch before `read_to`, once one has been read.
    fingerprint: Option<u32>,
    /// What was read and is in no pack yet, each with the offset that it follows.
    held: Vec<(u64, Bytes)>,
    /// Nothing more is read.
    has_ended: bool,
    report: PartitionUploaded,
}

impl Part {
    fn new(order: PartitionUpload) -> Option<Self> {
        let PartitionUpload { topic_id: id, partition, copy, upto, compared_in, rewound, compared } = order;
        let at = TopicPartition { topic: topic_id(&id).ok()?, partition };
        let copy = copy?;
        let read_to = copy.stored?.offset;
        let comparison = copy.unanchored.zip(compared).map(|(copy, log)| Comparison { copy, log });
        let report = PartitionUploaded { topic_id: id, partition, has_no_transactions: true, ..Default::default() };
        Some(Self {
            at,
            upto,
            copy,
            checked: None,
            compared_in,
            rewound,
            comparison,
            filled: None,
            is_postponed: false,
            digests: Vec::new(),
            read_to,
            fingerprint: None,
            held: Vec::new(),
            has_ended: false,
            report,
        })
    }

    /// It stays postponed while the store does not answer.
    async fn keep_proven(&mut self, leader: Leader<'_>, offset: u64) {
        let found = earlier_seal(leader.archive, &self.copy, offset).await;
        self.report.error = found.clone().err().map(|error| ApiError::from(error).into());
        let Ok(found) = found else { return };
        if let Some(seal) = found.clone() {
            go_back(&mut self.copy, seal);
        }
        (self.is_postponed, self.report.earlier_seal) = (false, found);
    }

    fn has_news(&self) -> bool {
        self.checked.is_some() || self.report.error.is_some() || self.report.compared.is_some()
    }

    fn is_comparing(&self) -> bool {
        self.is_postponed || self.comparison.is_some_and(|comparison| !comparison.is_done())
    }

    fn held_bytes(&self) -> usize {
        self.held.iter().map(|(_, batches)| batches.len()).sum()
    }

    /// The offset of the copy's last record, if its batch is to be compared next.
    fn sample_at(&self) -> Option<u64> {
        let is_due = self.checked.is_none() && self.compared_in.is_none() && self.copy.fingerprint.is_some();
        self.read_to.checked_sub(1).filter(|_| is_due)
    }

    fn request(&self, max_bytes: usize) -> ExtractRequest {
        let checks = if self.checked.is_none() { checks(&self.copy) } else { Vec::new() };
        let (from, upto, max_bytes) =
            self.sample_at().map_or((self.read_to, self.upto, max_bytes), |at| (at, u64::MAX, 1));
        ExtractRequest { at: self.at, from, upto, max_bytes, checks, with_aborted: false }
    }

    /// Whether the log has to be read where the copy has holes, before this answer is taken.
    fn doubts_holes(&self, log: &Extract) -> bool {
        self.checked.is_none()
            && self.compared_in != Some(log.leader_epoch.0)
            && !holes::in_doubt(&self.copy, log).is_empty()
    }

    /// Passes the answer on, unless the log cannot be read there.
    async fn search_holes(&mut self, leader: Leader<'_>, log: Extract) -> Result<Extract, ApiError> {
        let in_doubt = holes::in_doubt(&self.copy, &log);
        self.filled = holes::first_filled(leader, self.at, in_doubt, &log).await?;
        Ok(log)
    }

    /// None if the log continues the copy.
    fn restart(&self, log: &Extract) -> Option<Restart> {
        let found = match self.comparison.filter(Comparison::differs) {
            Some(comparison) => restart_unanchored(&self.copy, log, comparison),
            None => restart(&self.copy, log),
        };
        self.filled.map(|filled| restart_filled(&self.copy, log, found, filled)).or(found)
    }

    /// Takes the answer to [`Self::request`]. Returns whether the partition has come any further.
    fn take(&mut self, answer: Result<Extract, ApiError>) -> bool {
        answer.and_then(|log| self.take_extract(log)).unwrap_or_else(|error| {
            (self.has_ended, self.report.error) = (true, Some(error.into()));
            true
        })
    }

    fn take_extract(&mut self, mut log: Extract) -> Result<bool, ApiError> {
        let sample_at = self.sample_at();
        if let Some(offset) = sample_at {
            match Sample::of(&mem::take(&mut log.batches)) {
                Some(batch) if has_other_batch(&self.copy, &batch) => log.agrees.fill(false),
                // Other partitions have used up the room.
                None if (log.log_start..log.high_watermark).contains(&offset) => return Ok(false),
                _ => {}
            }
        } else if self.compared_in.take_if(|epoch| *epoch != log.leader_epoch.0).is_some() && self.sample_at().is_some()
        {
            return Ok(true);
        }
        let horizon = horizon_of(&log, self.read_to);
        let (batches, upto) = (mem::take(&mut log.batches), self.upto.min(log.high_watermark));
        if let Some(first) = &self.checked {
            let fits = log.log_start <= self.read_to && shows_deletions(self.copy.forgotten, &log, self.read_to);
            if !fits || !is_same_log(first, &log) {
                // What was read so far is right. The next order finds out how to go on.
                self.has_ended = true;
                return Ok(true);
            }
        } else {
            if let Some(rewound) = self.rewound {
                heed_rewind(&self.copy, rewound, &mut log);
            }
            let report = &mut self.report;
            (report.leader_epoch, report.rewinds, report.log_bytes) = (log.leader_epoch.0, log.rewinds, log.log_bytes);
            // A replica that has copied a compacted log knows only what that one had forgotten. No rewrite can reach an offset beyond
            // the log's end, so one would always be due.
            report.deduplicated = log.deduplicated.max(log.forgotten.min(log.high_watermark));
            (report.salvaged_in, report.compared) = (log.salvaged_in, None);
            self.report.restart = self.restart(&log);
            self.checked = Some(log);
            if let Some(restart) = self.report.restart {
                self.copy = restarted(&self.copy, &restart);
                self.read_to = archive::stored_offset(&self.copy);
                self.has_ended = self.read_to >= upto;
                return Ok(true);
            }
        }
        let has_batches = !batches.is_empty();
        if has_batches {
            let last = last_of(&batches)?;
            let end = last.header.next_offset();
            self.fingerprint = last.fingerprint;
            for header in batch::batches(&batches).filter_map(|one| batch::Header::parse(&one.ok()?).ok()) {
                add_prefixes(&mut self.report.producer_prefixes, ClusterImage::prefix_of(header.producer_id));
                self.report.has_no_transactions &= !header.attributes.is_transactional();
            }
            if self.report.salvaged_in > 0 {
                holes::add(&mut self.report.holes, holes::gaps(&batches, self.read_to));
            }
            let so_far = self.digests.last().copied().unwrap_or(digest::empty(self.read_to));
            self.digests.push(digest::extended(so_far, &batches));
            self.held.push((self.read_to, batches));
            (self.read_to, self.report.horizon) = (end, later(self.report.horizon, horizon));
        }
        self.has_ended = self.read_to >= upto;
        Ok(has_batches || sample_at.is_some() || self.has_ended)
    }
}

fn last_of(batches: &Bytes) -> Result<Sample, ApiError> {
    let last = batch::batches(batches).last().and_then(|last| Sample::of(&last.ok()?));
    let broken = || ApiError::new(ErrorCode::Internal, "the log has returned a part of a batch");
    last.ok_or_else(broken)
}

/// Places, each with the index of its partition.
type Places = Vec<(usize, pb::Place)>;

/// A pack that is being filled.
struct Pack {
    writer: PackWriter,
    places: Places,
}

/// The packs on their way to the store. They count in order, and none counts after one that has failed.
#[derive(Default)]
struct Writes<'a> {
    under_way: FuturesOrdered<BoxFuture<'a, Result<Places, ArchiveError>>>,
    stored: Places,
    stored_bytes: usize,
    failure: Option<ArchiveError>,
}

impl Writes<'_> {
    fn collect(&mut self, context: &mut Context<'_>) {
        while let Poll::Ready(Some(outcome)) = self.under_way.poll_next_unpin(context) {
            match outcome {
                Ok(places) if self.failure.is_none() => {
                    self.stored_bytes += places.iter().map(|(_, place)| place.length as usize).sum::<usize>();
                    self.stored.extend(places);
                }
                Ok(_) => {}
                Err(failure) => {
                    self.failure.get_or_insert(failure);
                    self.under_way = FuturesOrdered::new();
                }
            }
        }
    }

    /// Keeps the writes going until `work` is done.
    async fn during<T>(&mut self, mut work: BoxFuture<'_, T>) -> T {
        poll_fn(|context| {
            self.collect(context);
            work.as_mut().poll(context)
        })
        .await
    }

    async fn until_fewer_than(&mut self, count: usize) {
        poll_fn(|context| {
            self.collect(context);
            if self.under_way.len() < count { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

struct Run<'a> {
    leader: Leader<'a>,
    round: u64,
    deadline: Millis,
    pace: Pace,
    /// Those with the fewest records first.
    parts: Vec<Part>,
    shared: Option<Pack>,
    /// How many were made so far.
    places: usize,
    writes: Writes<'a>,
}

impl Run<'_> {
    async fn pack_all(&mut self) -> Result<(), ArchiveError> {
        let mut busy = self.pack_small().await?;
        while let Some(index) = busy.pop_front() {
            self.writes.until_fewer_than(PACKS_IN_MEMORY).await;
            if !self.may_read().await {
                break;
            }
            self.take_turn(index).await?;
            busy.extend((!self.parts[index].has_ended).then_some(index));
        }
        Ok(())
    }

    /// Reads every partition until it ends or turns out to be busy. Returns the busy ones, which have had one turn.
    async fn pack_small(&mut self) -> Result<VecDeque<usize>, ArchiveError> {
        let own_bytes = self.leader.tuning.own_bytes;
        let ready = (0..self.parts.len()).filter(|index| !self.parts[*index].is_comparing());
        let (mut waiting, mut busy) = (ready.collect::<VecDeque<_>>(), VecDeque::new());
        let mut count = READ_PARTITIONS_MAX;
        while !waiting.is_empty() && self.may_read().await {
            let group: Vec<_> = waiting.drain(..count.min(waiting.len())).collect();
            // Asking about many more than the room is enough for would only keep the shards busy.
            count = (2 * self.read(&group, own_bytes).await).clamp(1, READ_PARTITIONS_MAX);
            let mut again = Vec::new();
            for index in group {
                if self.parts[index].held_bytes() >= own_bytes {
                    self.take_turn(index).await?;
                    busy.extend((!self.parts[index].has_ended).then_some(index));
                } else if self.parts[index].has_ended {
                    self.share(index).await?;
                } else {
                    again.push(index);
                }
            }
            // They are read first again, so few partitions hold anything.
            again.into_iter().rev().for_each(|index| waiting.push_front(index));
        }
        for index in waiting {
            self.share(index).await?;
        }
        if let Some(pack) = self.shared.take() {
            self.write(pack);
        }
        Ok(busy)
    }

    /// Waits for the throttle and the pace. False: the upload has to end.
    async fn may_read(&mut self) -> bool {
        let now = self.leader.now();
        let wait_ms = self.leader.throttle.wait_ms(now).max(self.pace.wait_ms(now));
        if self.writes.failure.is_some() || self.places >= PLACES_MAX || now.saturating_add(wait_ms) >= self.deadline {
            return false;
        }
        if wait_ms > 0 {
            self.writes.during(self.leader.archive.host().pause(wait_ms)).await;
        }
        true
    }

    /// Reads once from each of these partitions. Returns how many have come further.
    async fn read(&mut self, group: &[usize], max_bytes: usize) -> usize {
        let requests = group.iter().map(|index| self.parts[*index].request(max_bytes)).collect();
        let room = self.pace.room(self.leader.tuning.read_bytes, self.leader.now());
        let answers = self.writes.during(Box::pin(self.leader.read(requests, room))).await;
        let mut served = 0;
        for (index, answer) in group.iter().zip(answers) {
            let part = &mut self.parts[*index];
            let (from, bytes) = (part.read_to, answer.as_ref().map_or(0, |log| log.batches.len()));
            part.filled = None;
            let answer = match answer {
                Ok(log) if part.doubts_holes(&log) => {
                    self.writes.during(Box::pin(part.search_holes(self.leader, log))).await
                }
                other => other,
            };
            served += usize::from(part.take(answer));
            self.pace.count(part.read_to.saturating_sub(from), bytes);
        }
        if served == 0 {
            // There was room, so these logs have nothing to give.
            group.iter().for_each(|index| self.parts[*index].has_ended = true);
        }
        served
    }

    /// Puts what a partition holds into the shared pack.
    async fn share(&mut self, index: usize) -> Result<(), ArchiveError> {
        if self.parts[index].held.is_empty() {
            return Ok(());
        }
        let mut pack = match self.shared.take() {
            Some(pack) => pack,
            None => self.begin_pack().await,
        };
        self.add(&mut pack, index)?;
        if pack.writer.len() >= self.leader.tuning.pack_bytes {
            self.write(pack);
            // Several such packs at once might not pass a slow connection before the order times out, and then none would count.
            if self.writes.stored_bytes == 0 {
                self.writes.until_fewer_than(1).await;
            }
        } else {
            self.shared = Some(pack);
        }
        Ok(())
    }

    /// Fills one pack of a partition's own. Packs grow with what the store has taken, so few bytes are under way to a slow one.
    async fn take_turn(&mut self, index: usize) -> Result<(), ArchiveError> {
        let tuning = self.leader.tuning;
        let mut pack = self.begin_pack().await;
        let size = self.writes.stored_bytes.max(2 * tuning.read_bytes).min(tuning.pack_bytes);
        let place_bytes = (BLOCK_BYTES - SPREAD_READ_BYTES).min(tuning.read_bytes / 2);
        self.parts[index].report.has_own_packs = true;
        self.add(&mut pack, index)?;
        while pack.writer.len() < size && !self.parts[index].has_ended && self.may_read().await {
            let left = size.saturating_sub(pack.writer.len() + self.parts[index].held_bytes());
            self.read(&[index], tuning.read_bytes.min(left)).await;
            if self.parts[index].held_bytes() >= place_bytes.min(size - pack.writer.len()) {
                self.add(&mut pack, index)?;
            }
        }
        self.add(&mut pack, index)?;
        self.write(pack);
        Ok(())
    }

    async fn begin_pack(&mut self) -> Pack {
        self.writes.until_fewer_than(PACKS_IN_MEMORY - usize::from(self.shared.is_some())).await;
        Pack { writer: self.leader.archive.new_pack(self.round), places: Vec::new() }
    }

    fn add(&mut self, pack: &mut Pack, index: usize) -> Result<(), ArchiveError> {
        let (part, joined_bytes) = (&mut self.parts[index], BLOCK_BYTES.min(self.leader.tuning.read_bytes));
        let mut held = mem::take(&mut part.held).into_iter().peekable();
        while let Some((base, first)) = held.next() {
            // Small reads are joined, since each place takes room in a cut.
            let mut batches = Cow::Borrowed(&first[..]);
            while let Some((_, next)) = held.next_if(|(_, next)| batches.len() + next.len() <= joined_bytes) {
                batches.to_mut().extend_from_slice(&next);
            }
            let places = pack.writer.add_from(part.at, &batches, base)?;
            self.places += places.len();
            pack.places.extend(places.into_iter().map(|place| (index, place)));
        }
        Ok(())
    }

    fn write(&mut self, Pack { writer, places }: Pack) {
        let others = self.writes.under_way.len() + usize::from(self.shared.is_some());
        assert!(others < PACKS_IN_MEMORY, "a pack is begun only when there is room for it");
        let archive = self.leader.archive;
        if self.writes.failure.is_none() && !places.is_empty() {
            self.writes.under_way.push_back(Box::pin(async move { archive.write_pack(writer).await.map(|()| places) }));
        }
    }
}
