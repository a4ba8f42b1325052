//! Seals the tail of a copy: brings it into packs of the partition's own, and writes an index of them.
//!
//! * Effects: packs, one at a time, and then the index. They count only once a cut adopts it.
//! * Invariants: the stretch ends exactly where the copy did, and no transaction is open in it. It is read within one leadership. It
//!   follows the earlier stretches only if the log still has every tombstone that they need, and otherwise replaces them.

use archive::{PackWriter, stored_offset, tail_base};
use protocol::error::{ApiError, ErrorCode};
use protocol::extract::{Extract, ExtractRequest};
use protocol::ids::TopicPartition;
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::archivist::v1::{Seal, Sealed};
use std::mem;

use crate::continuation::{checks, horizon_of, is_same_log, later, restart, shows_deletions};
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
    let (start, base) = (log.log_start.max(copy.first), tail_base(&copy));
    let follows = !is_anew && start < base && shows_deletions(copy.forgotten, &log, base);
    let mut earlier = match &copy.index {
        Some(index) if follows => stretches(leader, index).await?,
        _ => Vec::new(),
    };
    // A place that was read at another time may have a value whose tombstone is gone now, or the reverse.
    let reusable_from = if follows { 0 } else { log.forgotten.max(copy.forgotten) };
    let (offset, forgotten) = if follows { (base, copy.forgotten) } else { (start, log.forgotten) };
    let pack = leader.archive.new_pack(round);
    let mut run = Run { leader, round, at, log, forgotten, start, offset, pack, places: Vec::new(), horizon: None };
    let end = stored_offset(&copy);
    let request = ExtractRequest { with_aborted: true, ..run.request(end, 0) };
    let aborted = run.read(request).await?.aborted;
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
    let Run { pack, places, horizon, start, offset, .. } = run;
    assert!(places.windows(2).all(|pair| pair[0].end == pair[1].base), "a sealed stretch has no gap");
    if offset != end {
        return Err(changed());
    }
    leader.archive.write_pack(pack).await?;
    earlier.retain(|stretch| stretch.end > start);
    let aborted =
        aborted.into_iter().map(|(producer_id, first_offset)| pb::AbortedTransaction { producer_id, first_offset });
    let index = pb::Index { topic_id: id, partition, places, aborted: aborted.collect(), earlier };
    Ok(Sealed { horizon, ..finish(leader, round, &index).await? })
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
}

impl Run<'_> {
    fn request(&self, upto: u64, max_bytes: usize) -> ExtractRequest {
        ExtractRequest { at: self.at, from: self.offset, upto, max_bytes, checks: Vec::new(), with_aborted: false }
    }

    async fn read(&mut self, request: ExtractRequest) -> Result<Extract, ApiError> {
        let leader = self.leader;
        let wait_ms = leader.throttle.wait_ms(leader.now());
        if wait_ms > 0 {
            leader.archive.host().pause(wait_ms).await;
        }
        let log = leader.read_one(request).await?;
        let fits =
            is_same_log(&self.log, &log) && shows_deletions(self.forgotten, &log, self.offset.max(log.log_start));
        if fits { Ok(log) } else { Err(changed()) }
    }

    /// Uploads the log again, up to this offset.
    async fn copy_to(&mut self, upto: u64) -> Result<(), ApiError> {
        let Leader { archive, tuning, .. } = self.leader;
        while self.offset < upto {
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
            self.places.extend(self.pack.add_from(self.at, &log.batches, self.offset)?);
            self.offset = self.places.last().map_or(self.offset, |place| place.end);
            if self.pack.len() >= tuning.pack_bytes {
                archive.write_pack(mem::replace(&mut self.pack, archive.new_pack(self.round))).await?;
            }
        }
        Ok(())
    }
}
