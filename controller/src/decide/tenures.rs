//! Marks the first batch of each active controller. Controllers that start from copies of their disks begin another tenure than the
//! originals did. So brokers, archivists and mirrors can tell whether a batch that they once saw is in this history.

use super::command::Now;
use super::sessions::Sessions;
use protocol::metadata::backup::Tenure;
use protocol::metadata::batch::chain;
use protocol::metadata::draft::Draft;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::Fact;

/// Call this last. The mark causes no batch by itself, and fits into the room that every batch leaves free.
pub(super) fn mark_first_batch(draft: &mut Draft<MetadataImage>, sessions: &Sessions, now: Now) {
    if !draft.facts().is_empty()
        && let Some(mark) = missing_mark(draft.state(), sessions, now)
    {
        draft.push(mark);
    }
}

/// The fact that the next batch needs, if it is the first of this controller.
pub(super) fn missing_mark(image: &MetadataImage, sessions: &Sessions, now: Now) -> Option<Fact> {
    let has_begun = image.backup.tenures.last().is_some_and(|last| last.after >= sessions.base);
    (image.cluster.allows(Feature::Tenures) && !has_begun)
        .then(|| Fact::TenureBegan(Tenure { id: chain(image.chain_hash, &clocks(now)), after: image.batch_no }))
}

/// They differ even in a clone that has the same image.
pub(super) fn clocks(now: Now) -> Vec<u8> {
    [now.wall.to_le_bytes(), now.mono.to_le_bytes()].concat()
}
