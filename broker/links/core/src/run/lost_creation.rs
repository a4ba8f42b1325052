//! Deals with a recovery that loses the creation of a link. `__links` is no witness of that, because it is created with the first link.
//!
//! Invariant: a mirror promises the bound only once every broker of the owner has the link on disk. A recovery needs the metadata of one
//! of them, unless it is forced. If the link is lost all the same, the other cluster brings that end back.
//!
//! The end comes back as it began, as the owner of the first turn, and so is fenced if there has been a switch. It never comes back as a
//! mirror, because only an operator may let another cluster set the passwords and ACLs here.

use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::Link;

use super::claims;
use super::problems::first_of;
use super::recovery_losses::report;
use super::shared::Shared;
use crate::context::{Cx, Out};
use crate::store::{Kind, Store, key};
use crate::stored::Memo;

/// The ids of the brokers from which a recovery would not get the link.
pub(super) fn unaware_brokers(cx: &Cx, shared: &Shared) -> Vec<u32> {
    if shared.memo.is_on_all_disks { Vec::new() } else { shared.grants.unaware(cx.image).map(|id| id.0).collect() }
}

/// Remembers that all brokers have the link, so that the next coordinator need not hear it from one that is down.
pub(super) fn note_disks(cx: &mut Cx, shared: &mut Shared) {
    if !shared.memo.is_on_all_disks && shared.grants.unaware(cx.image).next().is_none() {
        shared.memo.is_on_all_disks = true;
        shared.save_memo(cx);
    }
}

/// Takes what the owner has said about its brokers. Call it before the cut of the same answer is stored.
pub(super) fn note_owner(cx: &mut Cx, shared: &mut Shared, unaware: &[u32]) {
    if shared.memo.unaware_at_owner != unaware {
        shared.memo.unaware_at_owner = unaware.to_vec();
        shared.save_memo(cx);
    }
}

/// Why a mirror cannot promise a bound that its owner enforces.
pub(super) fn doubt_of_bound(memo: &Memo) -> Option<String> {
    let first = memo.unaware_at_owner.first().filter(|_| memo.is_fence_sure)?;
    Some(format!(
        "broker {} of the owner has not stored the link: after a recovery of the controllers from it, the owner would take writes without the bound",
        first_of(&first.to_string(), memo.unaware_at_owner.len())
    ))
}

/// Whether this cluster, which has no end of the peer's link, has lost it and would create it again.
pub(crate) fn can_be_repeated(image: &MetadataImage, store: &Store, theirs: &Link) -> bool {
    let is_replaced =
        image.links.iter().any(|ours| ours.name == theirs.name || ours.terms.overlap(&theirs.terms).is_some());
    let is_lost = image.cluster.incarnation > 1 && !store.was_deleted(theirs.id) && !is_replaced;
    is_lost && (theirs.turn > 1 || theirs.state.copies()) && image.cluster.allows(Feature::LinkRecovery)
}

/// Stores the report that the link shows once it is back.
pub(crate) fn note(image: &MetadataImage, store: &mut Store, out: &mut Out, theirs: &Link) {
    let loss = "the link's creation, which the other cluster has repeated; until then its topics took writes without a bound or a fence";
    let is_ownerless = theirs.turn > 1 && !claims(theirs.state);
    let cure = if is_ownerless {
        "; it came back without an owner, so fail over in the other cluster, and then resync here"
    } else {
        ""
    };
    let mut memo = Memo::default();
    report(&mut memo.own_recovery, image.cluster.incarnation, out.now, vec![format!("{loss}{cure}")]);
    store.put(out, key(Kind::Memo, theirs.id, &[]), &memo);
}
