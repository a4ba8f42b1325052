//! Notices that an owner's logs were replaced under the running link: by snapshots of all its disks, or by a restore of the cluster.
//!
//! Such an owner can use leader epochs again for other records. A snapshot sets back every id that it stores, so the mirror remembers
//! instead: the last batch of metadata that it has seen, and the tenure that wrote it. This changes no log; `adoptions` does.

use bytes::Bytes;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::link::v1::{Catalog, Tenure};

use super::adoptions;
use super::shared::Shared;
use crate::context::Cx;
use crate::limits::{CATALOG_TENURES_MAX, OWNER_TENURES_MAX};
use crate::stored::OwnerHistory;

/// At an owner.
pub(super) fn add_to(catalog: &mut Catalog, image: &MetadataImage) {
    let latest = image.backup.tenures.rchunks(CATALOG_TENURES_MAX).next().unwrap_or_default();
    catalog.tenures = latest.iter().map(|it| Tenure { id: it.id, after: it.after.0 }).collect();
    let whole = image.backup.restore.as_ref().filter(|restore| restore.is_whole);
    catalog.whole_restore = whole.map(|restore| Bytes::copy_from_slice(restore.id.0.as_bytes())).unwrap_or_default();
}

/// At a mirror: takes the owner's catalog as of this batch. Returns whether its logs were replaced.
pub(super) fn note(cx: &mut Cx, shared: &mut Shared, catalog: &Catalog, batch_no: u64) -> bool {
    let latest = catalog.tenures.last().filter(|_| cx.image.cluster.allows(Feature::DistinctEpochs));
    let Some((latest, incarnation)) = latest.zip(catalog.incarnation) else { return false };
    let turn = cx.link.turn;
    // A recovery loses batches too, but leaves their epochs behind.
    let known =
        shared.memo.owner_history.as_ref().filter(|known| (known.turn, known.incarnation) == (turn, incarnation));
    // A coordinator may have an older image than the one before it.
    if known.is_some_and(|known| batch_no <= known.batch_no && known.tenures.contains(&latest.id)) {
        return false;
    }
    let is_replaced = known.is_some_and(|known| !continues(catalog, known));
    let tenures = catalog.tenures.iter().rev().take(OWNER_TENURES_MAX).map(|tenure| tenure.id).collect();
    let whole_restore = catalog.whole_restore.clone();
    shared.memo.owner_history = Some(OwnerHistory { turn, incarnation, batch_no, tenures, whole_restore });
    if is_replaced {
        adoptions::distrust_all(cx, &mut shared.memo);
    }
    shared.save_memo(cx);
    is_replaced
}

fn continues(catalog: &Catalog, known: &OwnerHistory) -> bool {
    let writer = catalog.tenures.iter().rfind(|tenure| tenure.after < known.batch_no);
    let is_restored = !catalog.whole_restore.is_empty() && catalog.whole_restore != known.whole_restore;
    writer.map(|tenure| &tenure.id) == known.tenures.first() && !is_restored
}
