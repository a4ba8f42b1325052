//! Leaves the pin of a [`Rival`] in the store, for an archivist that has found another cluster's cuts. It writes nothing else.
//!
//! Invariants: the cut that the pin's name calls the cluster's last own one has passed [`Lineage::is_foreign`]. Damage can make it an
//! earlier one, which only disputes more cuts. A pin counts as written only once it has a witness, which shows that it keeps its cut.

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

/// What the store has under the name of a rival.
enum Found {
    Nothing,
    Witnessed,
    /// A pin that keeps no cut and can get no witness. Brokers cannot remove it, so its name is taken.
    Spoiled(ArchiveError),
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
    let earlier: Vec<Rival> = rivals
        .iter()
        .copied()
        .filter(|known| *known != rival && is_same(known) && known.disputes(&dispute.head))
        .collect();
    for known in earlier {
        if matches!(finish(archive, known).await?, Found::Witnessed) {
            return Ok(rivals);
        }
    }
    // The second name only disputes more cuts. Another `seen` would change which take-overs end the dispute.
    let choices = if last_own == 0 { vec![rival] } else { vec![rival, Rival { last_own: 0, seen }] };
    let mut flaws = Vec::new();
    for choice in choices {
        let name = choice.pin_name();
        match finish(archive, choice).await? {
            Found::Spoiled(why) => {
                flaws.push(format!("pin {name} keeps no cut ({why})"));
                continue;
            }
            Found::Nothing => {
                let last = if last_own == 0 { dispute.head.number.max(floor) } else { last_own };
                let cut = last_complete(archive, last, floor).await?;
                archive.pin(&pb::Pin { name, cut, lasts_ms: 0, hash: None }).await?;
            }
            Found::Witnessed => {}
        }
        if !rivals.contains(&choice) {
            rivals.push(choice);
        }
        return Ok(rivals);
    }
    let flaws = flaws.join(", and ");
    Err(ArchiveError::Conflict(format!("{flaws}. After `seawall backup unpin`, this cluster writes the pin again")))
}

/// An earlier attempt may have failed between the pin and its witness, or have lost the race with an expiry.
async fn finish(archive: &Archive, rival: Rival) -> Result<Found, ArchiveError> {
    match Box::pin(archive.finish_pin(&rival.pin_name())).await {
        Ok(true) => Ok(Found::Witnessed),
        Ok(false) => Ok(Found::Nothing),
        Err(error) if error.is_damage() || matches!(error, ArchiveError::NotInBackup(_)) => Ok(Found::Spoiled(error)),
        Err(error) => Err(error),
    }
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
