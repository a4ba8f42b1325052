//! Leaves the pin of a [`Rival`] in the store, for an archivist that has found another cluster's cuts. It writes nothing else.
//!
//! Invariant: the cut that the pin's name calls the cluster's last own one has passed [`Lineage::is_foreign`]. Damage can make it an
//! earlier one, which only disputes more cuts.

use archive::{Archive, ArchiveError, Completion, Rival, Verdict};
use protocol::rpc::pb::archive::v1 as pb;

use crate::lineage::Lineage;

#[derive(Debug, Clone)]
pub struct Dispute {
    pub(crate) lineage: Lineage,
    /// The cut that the archivist could not continue, without rows and groups.
    pub(crate) head: pb::Cut,
    /// The newest cut at that time. It is a later one only if those after `head` are damaged.
    pub(crate) seen: u64,
    /// Whether `head` has records that the cluster's logs lack. The backup may be the only place that still has them.
    pub(crate) has_lost_records: bool,
}

/// Returns all rivals that the store then has.
pub(crate) async fn pin(archive: &Archive, dispute: &Dispute) -> Result<Vec<Rival>, ArchiveError> {
    let (floor, seen) = (archive.floor().await?, dispute.seen);
    let last_own = last_own(archive, dispute, floor).await?;
    let (rival, mut rivals) = (Rival { last_own, seen }, archive.rivals().await?);
    // Each further archivist of a halted cluster finds the same, also after its last own cut has left the window. But the pin of
    // an earlier cut does not keep the records that have been lost since.
    let is_same = |known: &Rival| match dispute.has_lost_records {
        true => *known == rival,
        false => known.last_own == last_own || (last_own == 0 && known.last_own < floor),
    };
    if rivals.iter().any(|known| is_same(known) && known.disputes(&dispute.head)) {
        return Ok(rivals);
    }
    let cut =
        last_complete(archive, if last_own == 0 { dispute.head.number.max(floor) } else { last_own }, floor).await?;
    archive.pin(&pb::Pin { name: rival.pin_name(), cut, lasts_ms: 0, hash: None }).await?;
    rivals.push(rival);
    Ok(rivals)
}

/// 0 if the window has none, or if the authors do not show where the clusters have parted.
async fn last_own(archive: &Archive, dispute: &Dispute, floor: u64) -> Result<u64, ArchiveError> {
    let Dispute { lineage, head, .. } = dispute;
    if !lineage.is_foreign(head) {
        return Ok(0);
    }
    // It goes back in growing steps, since the two may have taken turns before.
    let (mut foreign, mut step) = (head.number, 1_u64);
    let mut own = loop {
        if foreign <= floor {
            return Ok(0);
        }
        let probe = foreign.saturating_sub(step).max(floor);
        if is_own(archive, lineage, probe).await? {
            break probe;
        }
        (foreign, step) = (probe, step.saturating_mul(2));
    };
    while foreign - own > 1 {
        let middle = own.midpoint(foreign);
        if is_own(archive, lineage, middle).await? {
            own = middle;
        } else {
            foreign = middle;
        }
    }
    Ok(own)
}

async fn is_own(archive: &Archive, lineage: &Lineage, cut: u64) -> Result<bool, ArchiveError> {
    match archive.read_cut(cut).await {
        Ok(stored) => Ok(!lineage.is_foreign(&stored.cut)),
        Err(error) if error.is_damage() => Ok(false),
        Err(error) => Err(error),
    }
}

/// The other cluster's uploads must not be needed for the pinned cut. It is `cut` itself if its writer has no complete one in the window.
async fn last_complete(archive: &Archive, cut: u64, floor: u64) -> Result<u64, ArchiveError> {
    let state = match archive.load(cut).await {
        Ok(state) => state,
        Err(error) if error.is_damage() => return Ok(cut),
        Err(error) => return Err(error),
    };
    let head = state.head();
    let is_complete = head.inexact.is_none() && Completion::new(&state).verdict() == Verdict::Complete;
    Ok(if is_complete || head.complete < floor.max(head.taken_over) { cut } else { head.complete })
}
