//! Copies records from the backup into the partitions that a broker leads.
//!
//! A *pass* asks each log where it ends, reads the backup from there, and appends without waiting for commits. A partition that fails,
//! or commits nothing for a while, is left to the next pass, so it holds up no other. Progress is in the logs alone, so a pass can be
//! dropped at any moment. If damage is skipped, a pass first reads the log back, to find the holes of earlier ones.
//!
//! Invariants: uncommitted batches stay within [`IN_FLIGHT_BYTES`] and one piece. A partition is noted as filled only after all its
//! appends were committed and its log was trimmed to the cut's start.

use archive::{Archive, Chosen, Host, Part};
use futures_util::future::{BoxFuture, Either, join_all, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use protocol::batch::{self, Header};
use protocol::error::{ApiError, ErrorCode};
use protocol::extract::ExtractRequest;
use protocol::ids::{RestoreId, TopicPartition};
use protocol::rpc::pb::archivist::v1::Suspect;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::goal::Goal;
use crate::lane::{Lane, Tag};
use crate::limits::{
    APPENDS_IN_FLIGHT, BACKOFF_MS_MAX, BACKOFF_MS_MIN, IN_FLIGHT_BYTES, PARTITION_IN_FLIGHT_BYTES, PARTITIONS_AT_ONCE,
    READ_BACK_BYTES, SHAPE_ATTEMPTS, STALL_MS, WASTED_BYTES_MAX,
};
use crate::notes::Notes;
use crate::pin::explain;
use crate::share::{Led, Share};
use crate::source::{Source, goal, reload};
use crate::target::{Append, Shape, Target};

/// Is told of all records that cannot be read, whether or not the restore skips them.
pub type OnDamage<'a> = &'a (dyn Fn(Suspect) + Sync);

/// Ends when every partition of the share is filled, and tries again after every error. Drop it, and begin another, when the share
/// changes.
pub async fn fill(source: &Source, target: &dyn Target, share: &Share, notes: &Notes, on_damage: OnDamage<'_>) {
    let (restore, mut pause_ms) = (share.restore.id, BACKOFF_MS_MIN);
    while !unfilled(share, notes).is_empty() {
        let mut pass = Pass {
            host: &*source.host,
            target,
            notes,
            restore,
            lanes: BTreeMap::new(),
            in_flight: FuturesUnordered::new(),
            bytes: 0,
            has_committed: false,
        };
        let error = match pass.run(source, share, on_damage).await {
            Ok(()) => None,
            Err(error) => Some(explain(source, &share.restore, error).await),
        };
        notes.with(restore, |notes| notes.error = error);
        pause_ms = if pass.has_committed { BACKOFF_MS_MIN } else { (2 * pause_ms).min(BACKOFF_MS_MAX) };
        if !unfilled(share, notes).is_empty() {
            source.host.pause(pause_ms).await;
        }
    }
}

fn unfilled(share: &Share, notes: &Notes) -> Vec<(TopicPartition, Led)> {
    notes.with(share.restore.id, |notes| {
        let all = share.partitions.iter().map(|(at, led)| (*at, *led));
        all.filter(|(at, led)| notes.of(*at).filled_in != Some(led.leader_epoch)).collect()
    })
}

/// The end of an append.
struct Appended {
    source: TopicPartition,
    bytes: usize,
    outcome: Result<u64, ApiError>,
}

/// A partition that takes part in a pass.
struct Filling {
    lane: Lane,
    /// Appended and not committed.
    bytes: usize,
    needs_trim: bool,
}

struct Pass<'a> {
    host: &'a dyn Host,
    target: &'a dyn Target,
    notes: &'a Notes,
    restore: RestoreId,
    /// By the partition in the backup. One that fails is removed.
    lanes: BTreeMap<TopicPartition, Filling>,
    in_flight: FuturesUnordered<BoxFuture<'static, Appended>>,
    bytes: usize,
    has_committed: bool,
}

impl Pass<'_> {
    async fn run(&mut self, source: &Source, share: &Share, on_damage: OnDamage<'_>) -> Result<(), ApiError> {
        let archive = source.open(share.restore.history).await?;
        let chosen = match self.notes.with(self.restore, |notes| notes.chosen.clone()) {
            Some(chosen) => chosen,
            None => Arc::new(reload(&archive, &share.restore, &share.topics).await?),
        };
        self.notes.with(self.restore, |notes| notes.chosen = Some(chosen.clone()));
        let goal = goal(&archive, &chosen).await?;
        self.enter_all(&goal, share).await?;
        for source in self.lanes.keys().copied().collect::<Vec<_>>() {
            self.recall(source).await;
        }
        let copied = self.copy(&archive, &chosen, share.restore.skips_damaged, on_damage).await;
        for source in self.lanes.keys().copied().collect::<Vec<_>>() {
            self.close(source, copied.is_ok());
        }
        while let Some(appended) = self.in_flight.next().await {
            self.finish_append(appended);
        }
        self.trim().await;
        copied
    }

    async fn enter_all(&mut self, goal: &Goal, share: &Share) -> Result<(), ApiError> {
        let mut waiting = unfilled(share, self.notes);
        for attempt in 0..SHAPE_ATTEMPTS {
            if attempt > 0 && !waiting.is_empty() {
                self.host.pause(BACKOFF_MS_MIN).await;
            }
            let asked = std::mem::take(&mut waiting);
            for some in asked.chunks(PARTITIONS_AT_ONCE) {
                let shapes: Vec<_> = some.iter().map(|(at, _)| self.target.shape(*at)).collect();
                let shapes = join_all(shapes).await;
                for (&(at, led), shape) in some.iter().zip(shapes) {
                    let end = goal.extent(led.source)?.end;
                    match shape.and_then(|shape| check_replicas(shape, end)) {
                        Ok(shape) => self.enter(at, led, shape, goal, share.restore.skips_damaged)?,
                        Err(error) => {
                            self.notes.with(self.restore, |notes| notes.of(at).error = Some(error));
                            waiting.push((at, led));
                        }
                    }
                }
            }
        }
        // Partitions that are left to the next pass report no error: their logs may open long before this one ends.
        if !self.lanes.is_empty() {
            self.notes.with(self.restore, |notes| waiting.iter().for_each(|(at, _)| notes.of(*at).error = None));
        }
        Ok(())
    }

    fn enter(&mut self, at: TopicPartition, led: Led, shape: Shape, goal: &Goal, skips: bool) -> Result<(), ApiError> {
        let extent = goal.extent(led.source)?;
        let is_outgrown = extent.is_outgrown(shape.start, shape.end);
        let checked = (skips && !is_outgrown)
            .then(|| self.notes.with(self.restore, |notes| notes.of(at).begin_pass(shape.leader_epoch, shape.end)));
        // The first batch may begin before the start, and a follower may have missed the trim.
        let needs_trim = !is_outgrown && (shape.start < extent.start || extent.start > 0 && shape.end < extent.end);
        let lane = Lane::new(at, extent, shape, checked.map(|checked| (Tag::of(self.restore), checked)));
        self.lanes.insert(led.source, Filling { lane, bytes: 0, needs_trim });
        Ok(())
    }

    async fn copy(
        &mut self,
        archive: &Archive,
        chosen: &Chosen,
        skips_damaged: bool,
        on_damage: OnDamage<'_>,
    ) -> Result<(), ApiError> {
        let mut parts = archive.records(chosen, &self.unread(), true);
        let mut wasted = 0;
        while !self.lanes.is_empty() {
            let Some(part) = parts.next().await else { break };
            let part = part?;
            if let Part::Skipped { cause, .. } = &part {
                on_damage(cause.suspect.clone());
                if !skips_damaged {
                    return Err(cause.error.clone().into());
                }
            }
            wasted += match &part {
                Part::Piece(piece) if !self.lanes.contains_key(&piece.at) => piece.batches.len(),
                _ => 0,
            };
            let source = self.take(part);
            if wasted >= WASTED_BYTES_MAX {
                (parts, wasted) = (archive.records(chosen, &self.unread(), true), 0);
            }
            while let Some(appended) = self.in_flight.next().now_or_never().flatten() {
                self.finish_append(appended);
            }
            self.await_partition(source).await;
            while self.bytes >= IN_FLIGHT_BYTES || self.in_flight.len() >= APPENDS_IN_FLIGHT {
                let Some(appended) = self.in_flight.next().await else { break };
                self.finish_append(appended);
            }
        }
        Ok(())
    }

    fn unread(&self) -> BTreeMap<TopicPartition, u64> {
        let unread = self.lanes.iter().filter(|(_, filling)| filling.lane.read < filling.lane.extent.end);
        unread.map(|(source, filling)| (*source, filling.lane.read)).collect()
    }

    /// Shows a lane what its log already has, if it needs to know.
    async fn recall(&mut self, source: TopicPartition) {
        while let Some(Filling { lane, .. }) = self.lanes.get_mut(&source)
            && let Some(logged) = lane.unrecalled()
        {
            match read_back(self.target, lane, &logged).await {
                Ok(headers) => {
                    lane.recall(&headers);
                    note_progress(self.notes, self.restore, lane);
                }
                Err(error) => self.fail(source, error),
            }
        }
    }

    /// Appends a part, unless its partition has failed. Returns that partition.
    fn take(&mut self, part: Part) -> TopicPartition {
        let source = match &part {
            Part::Piece(piece) => piece.at,
            Part::Skipped { at, .. } => *at,
        };
        let Some(Filling { lane, .. }) = self.lanes.get_mut(&source) else { return source };
        let outcome = match part {
            Part::Piece(piece) => lane.take(piece.from, &piece.batches, &piece.infos),
            Part::Skipped { base, end, .. } => lane.skip(base, end),
        };
        note_progress(self.notes, self.restore, lane);
        self.send(source, outcome);
        source
    }

    /// Ends a partition's appends. If reading has failed, one that is not complete only leaves the pass.
    fn close(&mut self, source: TopicPartition, has_read_all: bool) {
        let Some(filling) = self.lanes.get_mut(&source) else { return };
        match filling.lane.close() {
            Err(_) if !has_read_all => _ = self.lanes.remove(&source),
            outcome => self.send(source, outcome),
        }
    }

    fn send(&mut self, source: TopicPartition, outcome: Result<Option<Append>, ApiError>) {
        match (outcome, self.lanes.get_mut(&source)) {
            (Ok(Some(append)), Some(filling)) => {
                let bytes = append.batches.len();
                filling.bytes += bytes;
                self.bytes += bytes;
                let committed = self.target.append(append);
                self.in_flight.push(committed.map(move |outcome| Appended { source, bytes, outcome }).boxed());
            }
            (Err(error), _) => self.fail(source, error),
            _ => {}
        }
    }

    fn finish_append(&mut self, Appended { source, bytes, outcome }: Appended) {
        self.bytes -= bytes;
        self.has_committed |= outcome.is_ok();
        match (outcome, self.lanes.get_mut(&source)) {
            (Ok(_), Some(filling)) => {
                filling.bytes -= bytes;
                self.notes.with(self.restore, |notes| {
                    notes.error = None;
                    notes.of(filling.lane.at).error = None;
                });
            }
            (Err(error), _) => self.fail(source, error),
            (Ok(_), None) => {}
        }
    }

    /// Only a partition's first error is noted. The appends after it fail because the log does not end where they begin.
    fn fail(&mut self, source: TopicPartition, error: ApiError) {
        if let Some(filling) = self.lanes.remove(&source) {
            self.notes.with(self.restore, |notes| notes.of(filling.lane.at).error = Some(error));
        }
    }

    fn is_full(&self, source: TopicPartition) -> bool {
        self.lanes.get(&source).is_some_and(|filling| filling.bytes >= PARTITION_IN_FLIGHT_BYTES)
    }

    /// Waits until a partition has room for another append, or gives it up for this pass.
    async fn await_partition(&mut self, source: TopicPartition) {
        if !self.is_full(source) {
            return;
        }
        let mut timeout = self.host.pause(STALL_MS);
        while self.is_full(source) {
            let appended = match select(self.in_flight.next(), &mut timeout).await {
                Either::Left((appended, _)) => appended,
                Either::Right(_) => None,
            };
            let stalled = || ApiError::new(ErrorCode::Timeout, format!("nothing was committed for {STALL_MS} ms"));
            match appended {
                Some(appended) => self.finish_append(appended),
                None => self.fail(source, stalled()),
            }
        }
    }

    /// Trims the partitions that are left, and notes them as filled.
    async fn trim(&mut self) {
        let lanes: Vec<Filling> = std::mem::take(&mut self.lanes).into_values().collect();
        assert!(lanes.iter().all(|filling| filling.bytes == 0), "a filled partition has no uncommitted append");
        assert!(lanes.iter().all(|filling| filling.lane.is_complete()), "a filled partition reaches the cut's end");
        for some in lanes.chunks(PARTITIONS_AT_ONCE) {
            let before = starts(some);
            let outcome = if before.is_empty() { Ok(()) } else { self.target.trim(before).await };
            self.notes.with(self.restore, |notes| {
                for Filling { lane, needs_trim, .. } in some {
                    let note = notes.of(lane.at);
                    note.error = outcome.clone().err().filter(|_| *needs_trim);
                    note.filled_in = note.error.is_none().then_some(lane.leader_epoch);
                }
            });
        }
    }
}

/// Refuses a log that cannot be brought to `end` yet. Otherwise every pass would read all of its backup, and then fail to append.
fn check_replicas(shape: Shape, end: u64) -> Result<Shape, ApiError> {
    if shape.awaits_replicas && shape.end < end {
        let text =
            "damage is skipped, so the new leader waits for all replicas; start the missing broker, or restore again";
        return Err(ApiError::new(ErrorCode::NotEnoughReplicas, text));
    }
    Ok(shape)
}

/// The headers of the first batches that a log has at these offsets. The last one ends after the first offset.
async fn read_back(target: &dyn Target, lane: &Lane, offsets: &Range<u64>) -> Result<Vec<Header>, ApiError> {
    let (at, from, upto) = (lane.at, offsets.start, offsets.end);
    let request =
        ExtractRequest { at, from, upto, max_bytes: READ_BACK_BYTES, checks: Vec::new(), with_aborted: false };
    let extract = target.read_back(request).await?;
    if extract.leader_epoch != lane.leader_epoch {
        let text = format!("the leader epoch is {}, and no longer {}", extract.leader_epoch, lane.leader_epoch);
        return Err(ApiError::new(ErrorCode::FencedLeaderEpoch, text));
    }
    let headers: Vec<Header> =
        batch::batches(&extract.batches).map_while(|one| Header::parse(&one.ok()?).ok()).collect();
    if headers.last().is_none_or(|last| last.next_offset() <= from) {
        return Err(ApiError::new(ErrorCode::OffsetNotAvailable, format!("offset {from} is not committed yet")));
    }
    Ok(headers)
}

/// Notes how far a lane has read, and what it has left out since the last call.
fn note_progress(notes: &Notes, restore: RestoreId, lane: &mut Lane) {
    notes.with(restore, |notes| {
        let note = notes.of(lane.at);
        note.read = note.read.max(lane.read);
        for offsets in lane.take_left_out() {
            note.skip(offsets.start, offsets.end);
        }
    });
}

fn starts(lanes: &[Filling]) -> Vec<(TopicPartition, u64)> {
    lanes
        .iter()
        .filter(|filling| filling.needs_trim)
        .map(|filling| (filling.lane.at, filling.lane.extent.start))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::goal::Extent;
    use crate::tests::world::Logs;
    use archive::testing::{TestHost, block_on, partition};
    use protocol::ids::LeaderEpoch;

    #[test]
    fn a_partition_with_a_full_window_is_waited_for_only_a_while() {
        let (host, logs, notes, at) = (TestHost::new(1), Logs::default(), Notes::default(), partition(1, 0));
        logs.0.lock().is_frozen = true;
        let (leader_epoch, restore) = (LeaderEpoch(1), RestoreId::default());
        let lane = Lane::new(at, Extent::default(), Shape { leader_epoch, ..Shape::default() }, None);
        let (lanes, in_flight) =
            (BTreeMap::from([(at, Filling { lane, bytes: 0, needs_trim: false })]), Default::default());
        let mut pass = Pass {
            host: &*host,
            target: &logs,
            notes: &notes,
            restore,
            lanes,
            in_flight,
            bytes: 0,
            has_committed: false,
        };
        let batches = vec![0_u8; PARTITION_IN_FLIGHT_BYTES / 2].into();
        let half = Append { at, leader_epoch, from: 0, batches, infos: Vec::new(), salvaged_in: 0 };
        for is_kept in [true, false] {
            pass.send(at, Ok(Some(half.clone())));
            block_on(pass.await_partition(at));
            assert_eq!(pass.lanes.contains_key(&at), is_kept);
        }
        assert_eq!(pass.bytes, PARTITION_IN_FLIGHT_BYTES);
        assert_eq!(notes.with(restore, |notes| notes.of(at).error.take()).unwrap().code, ErrorCode::Timeout);
    }
}
