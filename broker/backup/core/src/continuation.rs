//! Decides whether a log continues the archive's copy of it, and where the copy begins again if not.
//!
//! A copy is read piece by piece, from whichever replica leads, while retention and compaction go on. Invariant: the pieces fit together.
//! They are of one history and have no gap, and no piece has a value whose tombstone a later piece lacks. Nor has one a record
//! of a transaction whose marker a salvage has lost, or a [hole](holes) where the log has records.

use protocol::batch::Sample;
use protocol::extract::{Extract, Position};
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::archivist::v1::{Restart, RestartCause, Rewound};

use crate::digest::{self, Comparison};
use crate::holes;
use crate::proven::is_anchored;

/// What to look for in the log before [`restart`] can decide.
pub(crate) fn checks(copy: &pb::Copy) -> Vec<Position> {
    [copy.stored, copy.horizon, copy.sealed].map(|position| position.unwrap_or_default().into()).to_vec()
}

/// Whether the log's batch before the end of the copy is another than the copy has. Two histories can share their epochs.
pub(crate) fn has_other_batch(copy: &pb::Copy, batch: &Sample) -> bool {
    let is_there = batch.header.base_offset < archive::stored_offset(copy);
    is_there && copy.fingerprint.zip(batch.fingerprint).is_some_and(|(ours, theirs)| ours != theirs)
}

/// Withdraws the [`checks`] that a rewind has undone. The log may have got other records under the same epochs since.
pub(crate) fn heed_rewind(copy: &pb::Copy, rewound: Rewound, log: &mut Extract) {
    for (position, agrees) in checks(copy).iter().zip(&mut log.agrees) {
        *agrees &= log.rewinds < rewound.number || position.offset <= rewound.offset.max(log.log_start);
    }
}

/// Whether the log has the position of one of the [`checks`].
fn has(log: &Extract, check: usize, position: pb::Position) -> bool {
    position.epoch.is_none() || log.agrees.get(check) == Some(&true)
}

/// A salvaged log knows nothing of a transaction that lay in a hole, and a copy does not know which are open at its end or that of
/// its index. The producer's next marker would commit them. The reverse holds if a replica that has missed the salvage is elected.
fn may_lack_marker(copy: &pb::Copy, log: &Extract) -> bool {
    log.salvaged_in != copy.salvaged_in && !copy.has_no_transactions
}

/// None if the log, which was asked for the [`checks`], continues the copy.
pub(crate) fn restart(copy: &pb::Copy, log: &Extract) -> Option<Restart> {
    let [stored, horizon] = [copy.stored, copy.horizon].map(Option::unwrap_or_default);
    // Without an epoch the copy is empty. It then follows the log start in either direction.
    let is_overtaken = stored.offset < log.log_start || (stored.epoch.is_none() && stored.offset != log.log_start);
    let lacked = [(0, stored), (1, horizon)].into_iter().filter(|(check, position)| !has(log, *check, *position));
    let cause = if is_overtaken {
        RestartCause::Overtaken
    } else if let Some(furthest) = lacked.map(|(_, position)| position.offset).max() {
        // A log cannot be sure of what was before its start, so a difference there does not prove that it has gone back.
        if furthest <= log.log_start { RestartCause::Overtaken } else { RestartCause::Diverged }
    } else if may_lack_marker(copy, log) || !shows_deletions(copy.forgotten, log, stored.offset) {
        RestartCause::Forgotten
    } else {
        return None;
    };
    Some(restart_for(cause, copy, log))
}

fn restart_for(cause: RestartCause, copy: &pb::Copy, log: &Extract) -> Restart {
    let [horizon, sealed] = [copy.horizon, copy.sealed].map(Option::unwrap_or_default);
    let keeps_index = copy.index.is_some()
        && !may_lack_marker(copy, log)
        && has(log, 2, sealed)
        && log.log_start <= sealed.offset
        && horizon.offset <= sealed.offset
        && shows_deletions(copy.forgotten, log, sealed.offset);
    Restart { cause: cause.into(), keeps_index, log_start: log.log_start, forgotten: log.forgotten }
}

/// For a log that has records at `filled`, where the copy has a hole. `found` is the restart that is due for other reasons.
pub(crate) fn restart_filled(copy: &pb::Copy, log: &Extract, found: Option<Restart>, filled: u64) -> Restart {
    let found = found.unwrap_or_else(|| restart_for(RestartCause::Forgotten, copy, log));
    Restart { keeps_index: found.keeps_index && archive::tail_base(copy) <= filled, ..found }
}

/// Like [`restart`], if the log does not have the copy's unanchored batches as they were uploaded.
pub(crate) fn restart_unanchored(copy: &pb::Copy, log: &Extract, comparison: Comparison) -> Option<Restart> {
    let (mut lacking, is_anchored) = (log.clone(), is_anchored(copy, copy.index.as_ref()));
    let proven = comparison.copy.base.max(if is_anchored { archive::tail_base(copy) } else { 0 });
    for (position, agrees) in checks(copy).iter().zip(&mut lacking.agrees) {
        *agrees &= position.offset <= proven.max(log.log_start);
    }
    // The index may depend on records beyond it, if those are anchored and the log has them.
    let is_safe =
        |horizon: &pb::Position| (is_anchored || horizon.offset <= proven) && log.agrees.get(1) == Some(&true);
    let horizon = copy.horizon.filter(|horizon| !is_safe(horizon));
    let mut found = restart(&pb::Copy { horizon, ..copy.clone() }, &lacking)?;
    if comparison.is_inconclusive() {
        found.cause = restart(copy, log).unwrap_or_default().cause;
    }
    Some(found)
}

/// Whether batches from `offset` on may follow those of a copy that began when the log had forgotten up to `forgotten`.
///
/// A log that has forgotten more lacks tombstones for values in the copy. One that has forgotten less still has values whose tombstones
/// the next leader may lack.
pub(crate) fn shows_deletions(forgotten: u64, log: &Extract, offset: u64) -> bool {
    log.forgotten.max(offset) == forgotten.max(offset)
}

/// Whether two answers are from one leadership, within which no committed record is lost, and no hole has taken the place of any.
pub(crate) fn is_same_log(first: &Extract, later: &Extract) -> bool {
    (first.leader_epoch, first.rewinds, first.salvaged_in) == (later.leader_epoch, later.rewinds, later.salvaged_in)
}

/// The copy after a restart, without its generation.
pub(crate) fn restarted(copy: &pb::Copy, restart: &Restart) -> pb::Copy {
    let sealed = archive::tail_base(copy);
    match restart.keeps_index {
        true => pb::Copy {
            stored: copy.sealed,
            fingerprint: None,
            unanchored: copy.unanchored.filter(|all| all.base < sealed).map(|all| digest::unknown(all.base, sealed)),
            holes: holes::below(&copy.holes, sealed),
            tail_since: 0,
            tail_bytes: 0,
            tail_began_ms: 0,
            ..copy.clone()
        },
        false => pb::Copy { forgotten: restart.forgotten, ..empty(restart.log_start) },
    }
}

/// A copy that has nothing yet, and begins at this offset.
pub(crate) fn empty(first: u64) -> pb::Copy {
    let here = Some(pb::Position { offset: first, epoch: None });
    pb::Copy { first, stored: here, sealed: here, has_no_transactions: true, ..pb::Copy::default() }
}

/// The later of two horizons.
pub(crate) fn later(one: Option<pb::Position>, other: Option<pb::Position>) -> Option<pb::Position> {
    if other.unwrap_or_default().offset > one.unwrap_or_default().offset { other } else { one }
}

/// The horizon of the batches that were read from `offset` on.
pub(crate) fn horizon_of(log: &Extract, offset: u64) -> Option<pb::Position> {
    (!log.batches.is_empty() && offset < log.compacted.offset).then(|| log.compacted.into())
}

/// Adds prefixes of producer ids to a sorted list.
pub(crate) fn add_prefixes(known: &mut Vec<u32>, more: impl IntoIterator<Item = u32>) {
    for prefix in more {
        if let Err(position) = known.binary_search(&prefix) {
            known.insert(position, prefix);
        }
    }
}
