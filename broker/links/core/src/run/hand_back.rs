//! Returns a link to its former owner, if a recovery has damaged the copy of the cluster that was taking it over.
//!
//! That cluster skips the turn that it was handed, and does not claim the next one. The former owner then fails over to its own last cut.
//!
//! Invariant: nobody has written in the skipped turn, so that failover loses nothing. An operator's failover in the declining cluster
//! either comes before the skip and prevents it, or gets a higher turn.
//!
//! If the former owner's copy is damaged too, only the operator can tell which is the better one, so neither cluster opens by itself.

use protocol::ids::TopicId;
use protocol::metadata::links::{Link, LinkState};
use protocol::rpc::pb::links::v1::SwitchKind;

use super::shared::Shared;
use super::switches::new_switch;
use super::{claims, is_kafka, witness};
use crate::context::Cx;
use crate::store::{Kind, key};
use crate::stored::{CutTopic, Memo, Switch, Witness};

/// Why the switchover of a declining cluster has failed.
pub(super) const FAILURE: &str =
    "a recovery has lost a topic, a partition or a rewind here, so the other cluster keeps the link or takes it back";

/// What it may cost to open a former owner that [`needs_consent`].
pub(super) const RISK: &str = "records that only the other cluster has are lost, and transactions may be torn";

/// Whether the last switch is a switchover to this cluster, which has not opened. It can be handed the link even after a cancel.
fn may_be_taking(cx: &Cx, witness: &Witness) -> bool {
    let switch = cx.store.get::<Switch>(&key(Kind::Switch, cx.link.id, &[]));
    // `__links` may have lost its last records, and be older than the image.
    let is_ahead = cx.link.turn > witness.turn || (cx.link.turn == witness.turn && cx.link.state.owns());
    let has_opened = witness.has_opened || is_ahead;
    !has_opened && switch.is_some_and(|it| it.report.kind() == SwitchKind::Switchover && !it.is_giving)
}

/// Declines the link if the recovered image lacks something that a confirmed last cut relies on. Kafka cannot take a link back.
pub(super) fn judge(cx: &mut Cx, witness: &Witness, memo: &mut Memo) {
    if is_kafka(cx.link) || !may_be_taking(cx, witness) {
        return;
    }
    let Some(cut) = cx.store.load_cut(cx.out, cx.link.id).filter(|cut| cut.head.is_last) else { return };
    let is_here = |(id, of_cut): (&TopicId, &CutTopic)| {
        cx.image.topics.get(*id).is_some_and(|topic| topic.is_live() && topic.partitions.len() >= of_cut.ends.len())
    };
    if !(cut.topics.iter().all(is_here) && witness::has_all_topics_and_rewinds(cx)) {
        // The other cluster begins its next turn without a bound.
        (memo.declines_link, memo.is_fence_sure) = (true, false);
    }
}

/// Makes a declining cluster skip the turn in which it was about to open.
pub(super) fn amend(cx: &Cx, witness: Witness) -> Witness {
    let declines = cx.store.get::<Memo>(&key(Kind::Memo, cx.link.id, &[])).is_some_and(|memo| memo.declines_link);
    match declines && witness.claims && may_be_taking(cx, &witness) {
        true => Witness { turn: witness.turn + 1, claims: false, ..witness },
        false => witness,
    }
}

/// The turn to which a declining cluster skips, once it hears that it was handed the link.
pub(super) fn next_turn(shared: &Shared, link: &Link) -> Option<u64> {
    let theirs = shared.peer.end.as_ref().filter(|theirs| theirs.state.copies() && theirs.turn > link.turn)?;
    shared.memo.declines_link.then_some(theirs.turn + 1)
}

/// Begins the failover of a former owner whose peer has skipped its turn.
pub(super) fn take_back(cx: &mut Cx, shared: &mut Shared) {
    let link = cx.link;
    let Some((last, cut)) = shared.switches.latest.as_ref().zip(shared.cut.as_ref()) else { return };
    let has_handed_over = link.state == LinkState::Mirroring && last.is_giving && last.handed_cut == cut.head.id;
    let has_skipped = |theirs: &Link| !claims(theirs.state) && theirs.turn == link.turn + 1;
    if !has_handed_over || !shared.peer.end.as_ref().is_some_and(has_skipped) {
        return;
    }
    let mut switch = Switch { takes_back: true, ..new_switch(cx, SwitchKind::Failover, link.turn + 1) };
    // Anything beyond the cut was copied from a log that has missed its rewind.
    switch.report.is_at_cut = true;
    let cause =
        "the other cluster has handed the link back after a recovery of its controllers, and has taken no writes";
    switch.report.warnings.push(cause.to_owned());
    shared.switches.begin(cx, switch);
}

/// Whether such a failover waits for `--keep-all`, because it would not be atomic.
pub(super) fn needs_consent(shared: &Shared) -> bool {
    let failover = shared.switches.running(SwitchKind::Failover);
    failover.is_some_and(|it| it.takes_back && it.is_planned && !it.report.is_atomic && !it.keeps_all)
}

/// Whether the present turn is that of such a failover. The other cluster then has no writes to stop, and none to lose.
pub(super) fn is_taken_back(shared: &Shared, link: &Link) -> bool {
    shared.switches.latest.as_ref().is_some_and(|switch| switch.takes_back && switch.report.turn == link.turn)
}
