//! Calls the other cluster, and passes its answers on.
//!
//! One call is under way at a time, but news replaces it, so nothing waits for a peer that hangs. The answer to a replaced call
//! shows only that the peer can be reached.

use bytes::Bytes;
use protocol::error::ApiError;
use protocol::ids::Millis;
use protocol::metadata::configs::cut_order::CutOrder;
use protocol::metadata::links::{Link, LinkState};
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::cuts::v1::{Cut, PartitionEnd, TopicEnds};
use protocol::rpc::pb::link::v1::{Orphan, PeerResponse, SyncRequest, SyncResponse, peer_request};
use protocol::rpc::pb::links::v1::SwitchKind;

use super::lost_creation;
use super::peer::note_peer_record;
use super::role::Role;
use super::shared::Shared;
use super::{claims, deleted_copies, is_kafka, marks, orphans, partial_cuts, unshown_groups};
use crate::context::{Cx, is_refusal, shortened, topics_of};
use crate::effects::{JobId, Now};
use crate::exchange::{Synced, synced};
use crate::inspect;
use crate::limits::{POLL_MS, RETRY_MS, ROUND_MS, SILENCE_MS};

#[derive(Debug)]
struct Call {
    job: JobId,
    at: Now,
    wants_cut: bool,
    switchover: u64,
    orphans: Vec<Orphan>,
}

#[derive(Debug, Default)]
pub(super) struct Caller {
    call: Option<Call>,
    next_at: Millis,
    /// The last answer has said that a recovery has lost the other end.
    repeats_creation: bool,
}

impl Caller {
    pub(super) fn call(&mut self, cx: &mut Cx, shared: &mut Shared, role: &Role, is_deleting: bool) {
        let link = cx.link;
        if link.peer.is_empty() {
            return shared.peer.search_if_due(cx);
        }
        let has_mirror = link.state.owns() && shared.peer.called_at.is_some_and(|at| !cx.is_due(at + SILENCE_MS));
        let is_leaving = shared.peer.rejection.is_some() || is_deleting;
        if has_mirror || is_leaving || (is_kafka(link) && !link.state.copies()) {
            return;
        }
        let is_round = shared.peer.is_urgent || (self.call.is_none() && cx.is_due(self.next_at));
        if !(is_round || (self.call.is_none() && shared.peer.must_confirm)) {
            return;
        }
        (shared.peer.is_urgent, shared.peer.must_confirm) = (false, false);
        let orphans = orphans::listed(cx, shared);
        let mut request = SyncRequest { orphans: orphans.clone(), ..introduction(cx) };
        if let Some(mirror) = role.mirror().filter(|_| link.state.copies()) {
            let is_taking_over = link.state == LinkState::TakingOver;
            let awaits_last =
                is_taking_over && !is_kafka(link) && mirror.copying.queue.cuts().any(|cut| cut.head.is_last);
            request.wants_cut = is_round && !link.terms.is_paused && !awaits_last;
            request.takes_partial_cut = partial_cuts::are_wanted(cx, shared);
            if is_kafka(link) {
                request.topics_before = topics_with_order(cx, CutOrder::Before);
                request.topics_after = topics_with_order(cx, CutOrder::After);
                request.unshown_groups = unshown_groups::to_ask(shared, role.newest_cut(), cx.now);
            }
            request.surplus = orphans::surplus(cx, shared);
            request.is_new = is_new(cx, shared);
            mirror.following.describe_catalog(cx, &mut request);
            request.confirmed = confirmation(shared);
            let short = super::short_copies::topics(shared, role, cx.image, link);
            request.short_copies = short.into_iter().map(topic_id_bytes).collect();
            request.shown_epochs = super::shown_epochs::to_end(cx, shared);
            request.mark = marks::shown(cx);
            let discarded = deleted_copies::discarded_topics(cx.image, link, role.catalog());
            request.discarded_copies = discarded.iter().map(|topic| topic_id_bytes(topic.id)).collect();
            request.rpo_ms = shared.confirmed.map(|asked| asked.age(cx.now));
            let switch = shared.switches.running(SwitchKind::Switchover).filter(|_| is_taking_over);
            request.switchover = switch.map_or(0, |switch| switch.report.id);
            request.is_ready = mirror.following.has_everything(shared);
        }
        // As a new link, so that it is in the audit log there.
        request.repeats_creation = std::mem::take(&mut self.repeats_creation);
        request.is_new |= request.repeats_creation;
        let (wants_cut, switchover) = (request.wants_cut, request.switchover);
        let job = cx.out.ask_peer(link.id, &link.peer, peer_request::Request::Sync(request));
        self.call = Some(Call { job, at: cx.now, wants_cut, switchover, orphans });
        if is_round {
            self.next_at = cx.now.mono + ROUND_MS;
        }
    }

    pub(super) fn answered(
        &mut self,
        cx: &mut Cx,
        shared: &mut Shared,
        role: &mut Role,
        job: JobId,
        result: Result<PeerResponse, ApiError>,
    ) {
        let (link, now) = (cx.link, cx.now);
        let Some(call) = self.call.take_if(|call| call.job == job) else {
            // An owner answers a held call when the next one arrives, and may hold that for as long again.
            if synced(cx.image, link, result).is_ok() {
                shared.peer.reached_at = Some(now.mono);
            }
            return;
        };
        let is_new = is_new(cx, shared);
        let Synced { from, theirs, mut response } = match synced(cx.image, link, result) {
            Ok(synced) => synced,
            Err(error) => {
                let error = ApiError { message: shortened(&error.message), ..error };
                if is_new && is_refusal(&error) {
                    shared.peer.rejection = Some(error.clone());
                } else if is_new || link.state == LinkState::TakingOver {
                    self.next_at = now.mono + RETRY_MS;
                }
                shared.peer.error = Some(error);
                return;
            }
        };
        if !note_peer_record(cx, shared, role, &from, theirs.as_ref()) {
            return;
        }
        shared.peer.note_reached(now);
        self.note_lost_end(cx, shared, &response);
        // The peer holds such calls until it has news, so asking again at once costs little.
        let is_opening = |theirs: &Link| matches!(theirs.state, LinkState::TakingOver | LinkState::Stopping);
        if link.state == LinkState::TakingOver || (!claims(link.state) && theirs.as_ref().is_some_and(is_opening)) {
            self.next_at = call.at.mono + if is_kafka(link) { RETRY_MS } else { POLL_MS };
        }
        let is_asked_for =
            shared.switches.running(SwitchKind::Switchover).is_some_and(|switch| switch.report.id == call.switchover);
        if is_asked_for && !response.no_switchover.is_empty() {
            shared.switches.end(cx, Some(shortened(&response.no_switchover)));
        }
        if link.state.owns() || !shared.peer.is_owner(link) {
            return;
        }
        shared.peer.orphans = orphans::verdicts(&call.orphans, &response.replaced_orphans);
        note_owner(cx, shared, &mut response);
        if let Some(mirror) = role.mirror_mut().filter(|_| link.state.copies()) {
            // A broker that has missed a partial cut may still believe in an older bound.
            let is_whole = response.cut.as_ref().is_some_and(|cut| cut.inexact.is_none());
            if let Some(theirs) = theirs.as_ref().filter(|_| is_whole) {
                mirror.fence.settle(cx, shared, theirs);
            }
            if call.wants_cut && response.cut.is_none() {
                self.next_at = self.next_at.min(now.mono + ROUND_MS / 2);
            }
            let has_news = response.cut.is_some() || response.catalog.is_some();
            let asked_at = call.wants_cut.then_some(call.at);
            mirror.copying.received(cx, shared, &mut mirror.following, response, theirs.as_ref(), asked_at);
            if has_news {
                mirror.note_origins(cx, shared);
            }
        }
    }

    /// Without its end of the link, the other cluster has enforced no bound.
    fn note_lost_end(&mut self, cx: &mut Cx, shared: &mut Shared, response: &SyncResponse) {
        if response.has_lost_link {
            (self.repeats_creation, shared.memo.is_fence_sure) = (true, false);
            shared.save_memo(cx);
        }
    }

    pub(super) fn set_timers(&self, cx: &mut Cx) {
        cx.wake_at(self.next_at);
    }
}

/// Takes what the owner says about its brokers and topics.
fn note_owner(cx: &mut Cx, shared: &mut Shared, response: &mut SyncResponse) {
    lost_creation::note_owner(cx, shared, &response.unaware_brokers);
    shared.peer.refuses_nobody = response.refuses_nobody;
    if let Some(directory) = response.directory.take() {
        let topics = directory.topics.iter();
        let counts = topics.filter_map(|topic| Some((topic_id(&topic.topic_id).ok()?, topic.partitions.len())));
        shared.peer.partition_counts = Some(counts.collect());
        shared.peer.topic_names = directory.topics.iter().map(|topic| topic.name.clone()).collect();
        shared.grants.set_directory(directory);
    }
}

fn topics_with_order(cx: &Cx, order: CutOrder) -> Vec<Bytes> {
    let topics = topics_of(cx.image, cx.link.id).filter(|topic| cx.image.cut_order(topic) == order);
    topics.map(|topic| topic_id_bytes(topic.id)).collect()
}

/// Whether the peer has to create its end. A link with topics has had one, even if the log has been lost.
fn is_new(cx: &Cx, shared: &Shared) -> bool {
    let link = cx.link;
    let is_first = (link.state, link.turn) == (LinkState::Mirroring, 1);
    !shared.memo.is_synced && is_first && cx.image.links.topics_of(link.id).next().is_none()
}

pub(super) fn introduction(cx: &Cx) -> SyncRequest {
    SyncRequest { from: Some(inspect::identity(cx.image)), link: Some(cx.link.into()), ..SyncRequest::default() }
}

/// The stored cut as the owner is told of it. Topics that it leaves out have no partitions.
fn confirmation(shared: &Shared) -> Option<Cut> {
    let cut = shared.cut.as_ref()?;
    let end = |(partition, high_watermark): (u32, &u64)| PartitionEnd {
        partition,
        high_watermark: *high_watermark,
        ..PartitionEnd::default()
    };
    let complete = cut.topics.iter().map(|(id, topic)| TopicEnds {
        topic_id: topic_id_bytes(*id),
        partitions: (0..).zip(&topic.ends).map(end).collect(),
    });
    let left_out = cut.incomplete.iter().map(|id| TopicEnds { topic_id: topic_id_bytes(*id), partitions: Vec::new() });
    let topics = complete.chain(left_out).collect();
    Some(Cut {
        id: cut.head.id,
        is_atomic: cut.head.is_atomic,
        inexact: partial_cuts::unconfirmed(cut),
        topics,
        ..Cut::default()
    })
}
