//! Finds in the store how much of the copies is still proven to be this cluster's, if their newest part is not.
//!
//! It only reads. What it cannot find counts as unproven, and is uploaded again.

use archive::{Archive, ArchiveError, State, tail_base};
use protocol::limits::ANCHORS_KEPT;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::recovery::follows;
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::archivist::v1::EarlierSeal;
use std::collections::BTreeSet;

use crate::check::expect_history;

/// The anchors of an image.
#[derive(Debug, Clone)]
pub struct KnownAnchors {
    incarnation: u64,
    ids: BTreeSet<u64>,
}

/// Fails only if waiting may help. An old object that is damaged, or needs a retired key, must not stop the backup.
async fn if_readable<T>(archive: &Archive, read: Result<T, ArchiveError>) -> Result<Option<T>, ArchiveError> {
    if matches!(read, Ok(_) | Err(ArchiveError::Unreachable(_))) {
        return read.map(Some);
    }
    expect_history(archive).await.map(|()| None)
}

impl KnownAnchors {
    pub(crate) fn of(image: &MetadataImage) -> Self {
        Self { incarnation: image.cluster.incarnation, ids: image.backup.anchors.iter().map(|it| it.id).collect() }
    }

    fn lack_that_of(&self, cut: &pb::Cut) -> bool {
        cut.author.and_then(|author| author.anchor).is_some_and(|id| !self.ids.contains(&id))
    }

    /// If a recovery has lost the anchor of the newest cut, the state at the last cut whose anchor it has kept.
    pub(crate) async fn before_loss(&self, archive: &Archive, head: &pb::Cut) -> Result<Option<State>, ArchiveError> {
        let is_recovered = head.author.is_some_and(|author| follows(self.incarnation, author.incarnation));
        if !is_recovered || !self.lack_that_of(head) {
            return Ok(None);
        }
        // No step passes all the anchors that are kept, because the image also lacks the anchors of very old cuts.
        let (mut kept, mut lost, mut step) = (0, head.number, 1_u64);
        while kept + 1 < lost {
            let probe = lost - step.min((lost - kept) / 2);
            match if_readable(archive, archive.read_cut_or_spare(probe).await).await? {
                Some(stored) if self.lack_that_of(&stored.cut) => {
                    (lost, step) = (probe, (2 * step).min(ANCHORS_KEPT as u64))
                }
                _ => kept = probe,
            }
        }
        Ok(if_readable(archive, archive.load(kept).await).await?.filter(|state| !self.lack_that_of(state.head())))
    }
}

/// Whether the anchor covers the sealing of this stretch, and so all that compaction had seen by then.
pub(crate) fn is_anchored(copy: &pb::Copy, index: Option<&pb::ObjectRef>) -> bool {
    index.is_some_and(|index| (1..=copy.anchored_index).contains(&index.round))
}

/// The last stretch that needs no record from `offset` on, unless that is the copy's newest.
pub(crate) async fn earlier_seal(
    archive: &Archive,
    copy: &pb::Copy,
    offset: u64,
) -> Result<Option<EarlierSeal>, ArchiveError> {
    if copy.anchored_index == 0 && offset <= copy.first {
        return Ok(None);
    }
    let horizon = copy.horizon.unwrap_or_default().offset;
    let is_proven = |index: Option<&pb::ObjectRef>, end: u64| is_anchored(copy, index) || end.max(horizon) <= offset;
    let Some(newest) = copy.index.as_ref().filter(|index| !is_proven(Some(*index), tail_base(copy))) else {
        return Ok(None);
    };
    let mut stretches = if_readable(archive, archive.read_index(newest).await).await?.unwrap_or_default().earlier;
    let first_of = |all: &[pb::Stretch]| all.iter().find(|stretch| stretch.end > copy.first).cloned();
    let current = first_of(&stretches);
    stretches.retain(|stretch| stretch.end > copy.first && is_proven(stretch.index.as_ref(), stretch.end));
    let sealed_bytes = stretches.iter().map(|stretch| stretch.bytes).sum();
    let Some(index) = stretches.pop().and_then(|last| last.index) else { return Ok(None) };
    let mut found = if_readable(archive, archive.read_index(&index).await).await?.unwrap_or_default();
    // It lists the first stretch as that was before the copy was pruned, and those objects may have expired.
    if first_of(&found.earlier).is_some_and(|first| first.base < copy.first || Some(first) != current) {
        return Ok(None);
    }
    let last = found.places.pop();
    let sealed = last.map(|place| pb::Position { offset: place.end, epoch: Some(place.epoch) });
    Ok(sealed.is_some().then_some(EarlierSeal { index: Some(index), sealed, sealed_bytes }))
}

/// Drops the later stretches. The copy then has to begin its tail again.
pub(crate) fn go_back(copy: &mut pb::Copy, to: EarlierSeal) {
    (copy.index, copy.sealed, copy.sealed_bytes) = (to.index, to.sealed, to.sealed_bytes);
}
