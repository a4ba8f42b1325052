//! Names what a recovery of the controllers has cost a link.
//!
//! A mirror follows an owner that has lost users, ACLs or offsets, since it must allow nothing that the owner refuses. But it may be the
//! only one to know of them, so it stores their names first. The same goes for lost revocations.

use bytes::Bytes;
use protocol::ids::{LeaderEpoch, LinkId, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::recovery::{epoch_floor, is_across_recovery};
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::admin::v1::change_link_request::Change;
use protocol::rpc::pb::cuts::v1::CommittedOffset;
use protocol::rpc::pb::link::v1::Catalog;
use protocol::rpc::pb::links::v1::DescribeLinksRequest;

use super::reports::{date, is_shown};
use super::shared::Shared;
use crate::catalog::findings::shown;
use crate::catalog::rights::{removals, revivals};
use crate::context::{Cx, name_of};
use crate::effects::Now;
use crate::limits::RECOVERY_LOSSES_MAX;
use crate::pending::Pending;
use crate::store::{Kind, Store};
use crate::stored::{RecoveryLoss, StoredCut};

/// Adds to the report about the recovery that began `incarnation`. Returns whether that was news, with which its day begins anew.
pub(super) fn report(loss: &mut Option<RecoveryLoss>, incarnation: u64, now: Now, items: Vec<String>) -> bool {
    let mut is_news = false;
    for item in items.iter().map(|item| shown(item)) {
        loss.take_if(|older| older.incarnation != incarnation);
        let loss = loss.get_or_insert_with(|| RecoveryLoss { incarnation, ..RecoveryLoss::default() });
        if !loss.has_more && !loss.items.contains(&item) {
            (loss.wall, is_news) = (date(now), true);
            loss.has_more = loss.items.len() >= RECOVERY_LOSSES_MAX;
            loss.items.extend((!loss.has_more).then_some(item));
        }
    }
    is_news
}

fn report_of_owner(shared: &mut Shared, incarnation: u64, now: Now, items: Vec<String>) {
    if report(&mut shared.memo.owner_recovery, incarnation, now, items) {
        shared.reports.owner_recovery = Some(now.mono);
    }
}

/// Stores all that the owner has lost, each as the name of a row with the incarnation. Health has room only for the first.
fn keep(cx: &mut Cx, incarnation: u64, items: &[String]) {
    if cx.image.cluster.allows(Feature::LinkRecovery) && !items.is_empty() {
        let known =
            cx.store.named::<u64>(Kind::LostByOwner, cx.link.id).into_iter().filter(|(_, of)| *of == incarnation);
        let rows = known.chain(items.iter().map(|item| (Bytes::from(shown(item)), incarnation))).collect();
        cx.store.replace_all(cx.out, (Kind::LostByOwner, cx.link.id), &rows);
    }
}

/// What [`keep`] has stored, for an operator who asks for the details of one link.
pub(super) fn listed(store: &Store, link: LinkId, request: &DescribeLinksRequest) -> Vec<String> {
    if request.name.is_empty() || !request.with_partitions || request.with_cut_offsets {
        return Vec::new();
    }
    let rows = store.named::<u64>(Kind::LostByOwner, link).into_iter();
    rows.map(|(item, _)| String::from_utf8_lossy(&item).into_owned()).collect()
}

/// The report in words, for as long as it is shown.
pub(super) fn summary(loss: Option<&RecoveryLoss>) -> Option<String> {
    let loss = loss.filter(|loss| is_shown(loss.wall))?;
    Some(loss.items.join("; ") + if loss.has_more { "; and more" } else { "" })
}

/// Whether the owner may have lost something of `known`, which is not its present incarnation.
fn may_have_lost(catalog: &Catalog, known: u64) -> bool {
    !catalog.lossless_lineage.contains(&known)
}

/// Even a safe failover can leave a partition of the offsets to an unclean election. No cut is whole until then, so the catalog that
/// comes with the first one shows it.
fn may_have_lost_offsets(catalog: &Catalog, known: u64) -> bool {
    may_have_lost(catalog, known) || is_across_recovery(epoch_floor(known), LeaderEpoch(catalog.offsets_unclean_epoch))
}

/// Takes the changes that a mirror is about to make for a catalog. If there are none, the catalog has been applied.
pub(super) fn note_changes(cx: &mut Cx, shared: &mut Shared, catalog: &Catalog, changes: &[Change]) {
    let memo = &mut shared.memo;
    let Some(incarnation) = catalog.incarnation.filter(|new| memo.catalog_incarnation != Some(*new)) else { return };
    if memo.catalog_incarnation.is_none_or(|known| !may_have_lost(catalog, known)) || changes.is_empty() {
        memo.catalog_incarnation = Some(incarnation);
    } else {
        // The owner may change again before these are made, and no lineage vouches for a mixture.
        memo.catalog_incarnation = Some(0);
        for change in changes {
            if let Change::MirrorAccess(access) = change {
                let lost = [revivals(cx.image, access), removals(cx.image, access)].concat();
                keep(cx, incarnation, &lost);
                report_of_owner(shared, incarnation, cx.now, lost);
            }
        }
    }
    shared.save_memo(cx);
}

/// Takes a cut that has just arrived.
pub(super) fn note_cut(cx: &mut Cx, shared: &mut Shared, catalog: &Catalog, cut: &Pending) {
    let is_news = |new: &u64| shared.memo.cut_incarnation != Some(*new) && cut.why_partial.is_none();
    let Some(incarnation) = catalog.incarnation.filter(is_news) else { return };
    if shared.memo.cut_incarnation.replace(incarnation).is_some_and(|known| may_have_lost_offsets(catalog, known))
        && let Some(stored) = &shared.cut
    {
        let lost = lost_offsets(cx, stored, cut);
        let text = |group: &str, places: &str| format!("offsets of group {group} ({places})");
        let each = lost.iter().flat_map(|(group, places)| places.iter().map(move |place| text(group, place)));
        keep(cx, incarnation, &each.collect::<Vec<_>>());
        let groups = lost.iter().map(|(group, places)| text(group, &places.join(", ")));
        report_of_owner(shared, incarnation, cx.now, groups.collect());
    }
    shared.save_memo(cx);
}

fn lost_offsets(cx: &Cx, stored: &StoredCut, cut: &Pending) -> Vec<(String, Vec<String>)> {
    let mut lost = Vec::new();
    for (group, offsets) in stored.groups.iter().filter(|(group, _)| cx.link.terms.groups.matches(group)) {
        let present = cut.groups.get(group).map_or(&[][..], Vec::as_slice);
        let if_lost = |old: &CommittedOffset| {
            let at = TopicPartition { topic: topic_id(&old.topic_id).ok()?, partition: old.partition };
            let found =
                present.binary_search_by_key(&(&old.topic_id, old.partition), |new| (&new.topic_id, new.partition));
            let is_kept = found.is_ok_and(|index| present[index].offset >= old.offset);
            (cut.names(&at.topic) && !is_kept).then(|| format!("{} at {}", name_of(cx.image, at), old.offset))
        };
        let places: Vec<String> = offsets.iter().filter_map(if_lost).collect();
        lost.extend((!places.is_empty()).then(|| (group.clone(), places)));
    }
    lost
}
