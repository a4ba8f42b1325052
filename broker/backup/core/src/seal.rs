//! Seals the tail of a copy: brings it into packs of the partition's own, and writes an index of them.
//!
//! * Effects: packs, one at a time, and then the index. They count only once a cut adopts it.
//! * Invariants: the stretch ends exactly where the copy did, and no transaction is open in it. It is read within one leadership. It
//!   follows the earlier stretches only if the log still has every tombstone that they need, and otherwise replaces them.
//! * If a salvage has left a [hole](holes) in the tail, the stretch is read from the store instead, and follows them in any case.

use archive::{PackWriter, Part, stored_offset, tail_base};
use futures_util::StreamExt;
use protocol::error::{ApiError, ErrorCode};
use protocol::extract::{Extract, ExtractRequest};
use protocol::ids::TopicPartition;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::archivist::v1::{Seal, Sealed};
use std::collections::BTreeMap;
use std::mem;

use crate::continuation::{checks, horizon_of, is_same_log, later, restart, shows_deletions};
use crate::holes;
use crate::leader::Leader;
use crate::limits::{STABLE_PATIENCE_MS, STABLE_POLL_MS};
use crate::prune::Pruning;

/// Carries out an order to its end.
pub async fn seal(leader: Leader<'_>, request: Seal) -> Result<Sealed, ApiError> {
    let Seal { round, topic_id: id, partition, copy, reusable, is_anew, prune_below } = request;
    let (at, copy) = (TopicPartition { topic: topic_id(&id)?, partition }, copy.unwrap_or_default());
    if let Some(start) = prune_below {
        return Pruning { leader, round, at, start }.run(&copy).await;
    }
    let log = stable_log(leader, at, &copy).await?;
    let order = Order { leader, round, at, copy, log };
    let mut sealed = order.seal_log(&reusable, is_anew).await?;
    if sealed.is_none() {
        sealed = order.seal_stored_tail().await?;
    }
    if sealed.is_none() {
        // The log has the only readable version of the hole, so no part of the copy may stay.
        sealed = order.seal_log(&[], true).await?;
    }
    Ok(sealed.expect("a seal that begins anew passes holes"))
}

struct Order<'a> {
    leader: Leader<'a>,
    round: u64,
    at: TopicPartition,
    copy: pb::Copy,
    /// The answer that the copy was compared with.
    log: Extract,
}

impl<'a> Order<'a> {
    /// Nothing below it is needed.
    fn start(&self) -> u64 {
        self.log.log_start.max(self.copy.first)
    }

    fn run(&self, offset: u64, forgotten: u64, is_anew: bool) -> Run<'a> {
        let Self { leader, round, at, .. } = *self;
        Run {
            leader,
            round,
            at,
            log: self.log.clone(),
            forgotten,
            start: self.start(),
            offset,
            pack: leader.archive.new_pack(round),
            places: Vec::new(),
            horizon: None,
            holes: Vec::new(),
            is_anew,
            has_met_hole: false,
        }
    }

    async fn stretches(&self, follows: bool) -> Result<Vec<pb::Stretch>, ApiError> {
        match &self.copy.index {
            Some(index) if follows => stretches(self.leader, index).await,
            _ => Ok(Vec::new()),
        }
    }

    /// Seals what the log has now. None if that would replace uploaded batches with a part of a hole.
    async fn seal_log(&self, reusable: &[pb::Place], is_anew: bool) -> Result<Option<Sealed>, ApiError> {
        let (copy, log) = (&self.copy, &self.log);
        let (start, base, end) = (self.start(), tail_base(copy), stored_offset(copy));
        let follows = !is_anew && start < base && shows_deletions(copy.forgotten, log, base);
        let earlier = self.stretches(follows).await?;
        // A place that was read at another time may have a value whose tombstone is gone now, or the reverse.
        let reusable_from = if follows { 0 } else { log.forgotten.max(copy.forgotten) };
        let (offset, forgotten) = if follows { (base, copy.forgotten) } else { (start, log.forgotten) };
        let mut run = self.run(offset, forgotten, is_anew);
        let aborted = run.aborted(end).await?;
        // A pack is reused from its beginning or not at all, or it would keep deleted records that no index tells of.
        let packs: Vec<&[pb::Place]> =
            reusable.chunk_by(|one, next| one.pack == next.pack && one.end == next.base).collect();
        for places in packs {
            if is_anew || places[0].base < reusable_from {
                continue;
            }
            run.copy_to(places[0].base).await?;
            if places[0].base == run.offset {
                run.offset = places[places.len() - 1].end;
                run.places.extend_from_slice(places);
            }
        }
        run.copy_to(end).await?;
        if run.has_met_hole {
            return Ok(None);
        }
        run.finish(end, aborted, earlier).await.map(Some)
    }

    /// Seals the tail as the store has it, with the records that the log has lost. None if some of it cannot be read.
    async fn seal_stored_tail(&self) -> Result<Option<Sealed>, ApiError> {
        let (start, base, end) = (self.start(), tail_base(&self.copy), stored_offset(&self.copy));
        let earlier = self.stretches(start < base).await?;
        let mut run = self.run(start.max(base), self.log.forgotten, false);
        let aborted = run.aborted(end).await?;
        // The order is for the copy in the cut before its round.
        let stored = self.leader.archive.read_cut_or_spare(self.round.saturating_sub(1)).await?;
        let copy = pb::Copy { first: run.offset, ..self.copy.clone() };
        let rows = BTreeMap::from([(self.at, pb::Row { copy: Some(copy), ..pb::Row::default() })]);
        let mut parts = self.leader.archive.tail_records(&stored.cut, stored.hash, &rows);
        // Small uploads are joined, since each place takes room in the index.
        let mut gathered = Vec::new();
        while let Some(part) = parts.next().await {
            let Part::Piece(piece) = part? else { return Ok(None) };
            // Only the first batch of a place may begin before the end of the place before.
            let overlaps = piece.infos.first().is_some_and(|first| first.header.base_offset < piece.from);
            if overlaps || gathered.len() >= self.leader.tuning.read_bytes {
                run.add(&mem::take(&mut gathered)).await?;
            }
            gathered.extend_from_slice(&piece.batches);
            self.leader.throttle.charge(piece.batches.len(), self.leader.now());
            await_throttle(self.leader).await;
        }
        run.add(&gathered).await?;
        run.finish(end, aborted, earlier).await.map(Some)
    }
}

async fn await_throttle(leader: Leader<'_>) {
    let wait_ms = leader.throttle.wait_ms(leader.now());
    if wait_ms > 0 {
        leader.archive.host().pause(wait_ms).await;
    }
}

/// Writes the newest index of a copy.
pub(crate) async fn finish(leader: Leader<'_>, round: u64, index: &pb::Index) -> Result<Sealed, ApiError> {
    let own = stretch(None, &index.places).ok_or_else(changed)?;
    let first = index.earlier.first().map_or(own.base, |stretch| stretch.base);
    let sealed_bytes = own.bytes + index.earlier.iter().map(|stretch| stretch.bytes).sum::<u64>();
    let index = Some(leader.archive.write_index(round, index).await?);
    Ok(Sealed { index, first, sealed_bytes, ..Sealed::default() })
}

fn changed() -> ApiError {
    ApiError::new(ErrorCode::WrongBackupState, "the log has changed under the stretch that was to be sealed")
}

/// The log, once every transaction that began in the copy has ended.
async fn stable_log(leader: Leader<'_>, at: TopicPartition, copy: &pb::Copy) -> Result<Extract, ApiError> {
    let (end, deadline) = (stored_offset(copy), leader.now().saturating_add(STABLE_PATIENCE_MS));
    loop {
        let request =
            ExtractRequest { at, from: end, upto: end, max_bytes: 0, checks: checks(copy), with_aborted: false };
        let log = leader.read_one(request).await?;
        if restart(copy, &log).is_some() {
            return Err(changed());
        }
        if log.last_stable >= end {
            return Ok(log);
        }
        if leader.now() >= deadline {
            let text = format!("the transaction that began at offset {} is still open", log.last_stable);
            return Err(ApiError::new(ErrorCode::Timeout, text));
        }
        leader.archive.host().pause(STABLE_POLL_MS).await;
    }
}

/// The stretches up to and including that of this index.
async fn stretches(leader: Leader<'_>, index: &pb::ObjectRef) -> Result<Vec<pb::Stretch>, ApiError> {
    let pb::Index { places, mut earlier, .. } = leader.archive.read_index(index).await?;
    earlier.extend(stretch(Some(index.clone()), &places));
    Ok(earlier)
}

pub(crate) fn stretch(index: Option<pb::ObjectRef>, places: &[pb::Place]) -> Option<pb::Stretch> {
    Some(pb::Stretch {
        index,
        base: places.first()?.base,
        end: places.last()?.end,
        bytes: places.iter().map(|place| u64::from(place.length)).sum(),
        max_timestamp: places.iter().map(|place| place.max_timestamp).max()?,
    })
}

struct Run<'a> {
    leader: Leader<'a>,
    round: u64,
    at: TopicPartition,
    /// The answer that the copy was compared with.
    log: Extract,
    forgotten: u64,
    /// Nothing below it is needed.
    start: u64,
    /// The end of the places.
    offset: u64,
    pack: PackWriter,
    places: Vec<pb::Place>,
    horizon: Option<pb::Position>,
    holes: Vec<pb::Hole>,
    /// It keeps nothing of the copy, so it may pass holes.
    is_anew: bool,
    /// It reads no further.
    has_met_hole: bool,
}

impl Run<'_> {
    fn request(&self, upto: u64, max_bytes: usize) -> ExtractRequest {
        ExtractRequest { at: self.at, from: self.offset, upto, max_bytes, checks: Vec::new(), with_aborted: false }
    }

    async fn read(&mut self, request: ExtractRequest) -> Result<Extract, ApiError> {
        await_throttle(self.leader).await;
        let log = self.leader.read_one(request).await?;
        let fits =
            is_same_log(&self.log, &log) && shows_deletions(self.forgotten, &log, self.offset.max(log.log_start));
        if fits { Ok(log) } else { Err(changed()) }
    }

    async fn aborted(&mut self, end: u64) -> Result<Vec<pb::AbortedTransaction>, ApiError> {
        let request = ExtractRequest { with_aborted: true, ..self.request(end, 0) };
        let aborted = self.read(request).await?.aborted.into_iter();
        Ok(aborted.map(|(producer_id, first_offset)| pb::AbortedTransaction { producer_id, first_offset }).collect())
    }

    /// Uploads the log again, up to this offset.
    async fn copy_to(&mut self, upto: u64) -> Result<(), ApiError> {
        let Leader { archive, tuning, .. } = self.leader;
        while self.offset < upto && !self.has_met_hole {
            let request = self.request(upto, tuning.read_bytes);
            let log = self.read(request).await?;
            if log.log_start > self.offset {
                // Retention has overtaken the seal, so nothing before the log start is needed any more.
                (self.start, self.offset) = (log.log_start, log.log_start);
                (self.pack, self.places) = (archive.new_pack(self.round), Vec::new());
                continue;
            }
            if log.batches.is_empty() {
                return Err(changed());
            }
            self.horizon = later(self.horizon, horizon_of(&log, self.offset));
            self.has_met_hole = !self.is_anew && holes::is_among(self.leader, self.at, &log.batches).await?;
            if log.salvaged_in > 0 {
                holes::add(&mut self.holes, holes::gaps(&log.batches, self.offset));
            }
            self.add(&log.batches).await?;
        }
        Ok(())
    }

    async fn add(&mut self, batches: &[u8]) -> Result<(), ApiError> {
        let Leader { archive, tuning, .. } = self.leader;
        self.places.extend(self.pack.add_from(self.at, batches, self.offset)?);
        self.offset = self.places.last().map_or(self.offset, |place| place.end);
        if self.pack.len() >= tuning.pack_bytes {
            archive.write_pack(mem::replace(&mut self.pack, archive.new_pack(self.round))).await?;
        }
        Ok(())
    }

    /// Writes the last pack and the index.
    async fn finish(
        self,
        end: u64,
        aborted: Vec<pb::AbortedTransaction>,
        mut earlier: Vec<pb::Stretch>,
    ) -> Result<Sealed, ApiError> {
        let Self { leader, round, at, pack, places, horizon, holes, start, offset, is_anew, .. } = self;
        assert!(places.windows(2).all(|pair| pair[0].end == pair[1].base), "a sealed stretch has no gap");
        if offset != end {
            return Err(changed());
        }
        leader.archive.write_pack(pack).await?;
        earlier.retain(|stretch| stretch.end > start);
        let index = pb::Index { topic_id: topic_id_bytes(at.topic), partition: at.partition, places, aborted, earlier };
        Ok(Sealed { horizon, holes, is_anew, ..finish(leader, round, &index).await? })
    }
}
