//! Calls the other cluster, and keeps what it has last said about its end of the link.
//!
//! One call is under way at a time, but news replaces it, so nothing waits for a peer that hangs. The answer to a replaced call is
//! ignored.

use protocol::error::ApiError;
use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::rpc::convert::topic_id;
use protocol::rpc::links::link_id_bytes;
use protocol::rpc::pb::admin::v1::ChangeLinkRequest;
use protocol::rpc::pb::link::v1::{Identity, PeerResponse, SyncRequest, peer_request};
use protocol::rpc::pb::links::v1::SwitchKind;

use super::{Run, claims, is_kafka};
use crate::context::{Cx, is_refusal, shortened};
use crate::effects::{JobId, Now};
use crate::exchange::{Synced, synced};
use crate::inspect;
use crate::lane::Lane;
use crate::limits::{FIND_PEER_MS, POLL_MS, RETRY_MS, ROUND_MS, SILENCE_MS};
use crate::pending::Pending;
use crate::store::Store;

#[derive(Debug)]
struct Call {
    job: JobId,
    at: Now,
    wants_cut: bool,
    switchover: u64,
}

#[derive(Debug, Default)]
pub(super) struct Peer {
    /// The other end, as last heard. Kafka has none.
    pub(super) end: Option<Link>,
    pub(super) heard_at: Option<Millis>,
    pub(super) first_heard_at: Option<Millis>,
    /// It has no end of the link any more.
    pub(super) is_gone: bool,
    /// It was the mirror and has deleted its end, so this one goes, too.
    pub(super) has_dismissed_us: bool,
    /// Why the last call has failed.
    pub(super) error: Option<ApiError>,
    /// Why it has refused to create its end.
    pub(super) rejection: Option<ApiError>,
    /// When it last called as the mirror of this turn.
    pub(super) called_at: Option<Millis>,
    call: Option<Call>,
    next_at: Millis,
    /// There is news that cannot wait for the call under way.
    pub(super) is_urgent: bool,
    /// A cut has been stored that the owner should hear of before the next round.
    pub(super) must_confirm: bool,
    search: Option<JobId>,
    search_at: Millis,
    /// The name that the last search has found.
    pub(super) name: Option<String>,
    pub(super) has_searched: bool,
    pub(super) prefix_lane: Lane,
}

impl Peer {
    pub(super) fn found(&mut self, job: JobId, name: Option<String>, now: Now) {
        if self.search.take_if(|search| *search == job).is_some() {
            (self.name, self.has_searched, self.search_at) = (name, true, now.mono + FIND_PEER_MS);
        }
    }

    pub(super) fn is_present(&self, now: Now) -> bool {
        self.heard_at.is_some_and(|at| now.mono < at + SILENCE_MS)
    }

    /// Whether it copies from this cluster in the present turn.
    pub(super) fn is_mirror(&self, link: &Link) -> bool {
        self.end.as_ref().is_some_and(|theirs| theirs.state.copies() && theirs.turn == link.turn)
    }

    /// Whether it says that it is the owner, in the present turn or a later one.
    pub(super) fn is_owner(&self, link: &Link) -> bool {
        is_kafka(link) || self.end.as_ref().is_some_and(|theirs| theirs.state.owns() && theirs.turn >= link.turn)
    }

    /// Whether both claim the present turn.
    pub(super) fn is_rival(&self, link: &Link) -> bool {
        claims(link.state) && self.end.as_ref().is_some_and(|theirs| claims(theirs.state) && theirs.turn == link.turn)
    }

    /// Its turn, if that ends this cluster's. Of two owners in one turn, the one with the greater id stays.
    pub(super) fn outranking(&self, image: &MetadataImage, link: &Link) -> Option<u64> {
        let has_won = || self.is_rival(link) && inspect::identity(image).cluster_id < link.peer_cluster;
        self.end.as_ref().map(|theirs| theirs.turn).filter(|turn| *turn > link.turn || has_won())
    }
}

/// Whether the owner's brokers write only with permits, under the terms and in the turn of this mirror.
pub(super) fn enforces(theirs: &Link, link: &Link) -> bool {
    theirs.terms == link.terms && theirs.turn == link.turn && theirs.is_mirrored
}

impl Run {
    /// Takes what the peer says about its end. Returns false if a later word has overtaken it.
    pub(super) fn hear(&mut self, cx: &mut Cx, store: &mut Store, from: &Identity, theirs: Option<&Link>) -> bool {
        let (link, now) = (cx.link, cx.now);
        if let (Some(known), Some(theirs)) = (&self.peer.end, theirs) {
            // Steps go back when the peer recovers its controllers from an older state, so they count only for a moment.
            if theirs.turn < known.turn || (theirs.step < known.step && self.peer.is_present(now)) {
                return false;
            }
        }
        self.peer.is_gone = theirs.is_none() && !is_kafka(link);
        // A higher turn stays true when the peer deletes its end.
        self.peer.end = theirs.cloned().or(self.peer.end.take().filter(|known| known.turn > link.turn));
        (self.peer.heard_at, self.peer.error) = (Some(now.mono), None);
        self.peer.first_heard_at.get_or_insert(now.mono);
        let before = (self.memo.is_synced, self.memo.disputed_turn, self.memo.fence_ms, self.memo.is_fence_sure);
        self.memo.is_synced = true;
        if self.peer.is_rival(link) {
            self.memo.disputed_turn = link.turn;
        }
        if let Some(theirs) = theirs.filter(|theirs| link.state.copies() && theirs.state.owns()) {
            self.widen_fence(theirs.terms.max_lag_ms);
            // An owner in a new turn has no bound yet, and may begin one at any moment with a cut of its own.
            self.memo.is_fence_sure &= theirs.is_mirrored && theirs.turn == link.turn;
            if !self.memo.is_fence_sure {
                self.fence_from = now.mono;
            }
        }
        if before != (self.memo.is_synced, self.memo.disputed_turn, self.memo.fence_ms, self.memo.is_fence_sure) {
            self.remember(cx, store);
        }
        let peer_prefix = from.producer_prefix;
        if peer_prefix != 0
            && peer_prefix == u32::from(cx.image.cluster.producer_prefix())
            && self.peer.prefix_lane.is_ready(cx)
        {
            let link_id = link_id_bytes(link.id);
            let command = ChangeLinkRequest { link_id, step: link.step, peer_prefix, ..ChangeLinkRequest::default() };
            self.peer.prefix_lane.submit_commands(cx, vec![command]);
        }
        true
    }

    /// The owner may come to believe in this bound, or in none.
    pub(super) fn widen_fence(&mut self, bound: Option<Millis>) {
        self.memo.fence_ms = self.memo.fence_ms.max(bound.unwrap_or(0));
        self.memo.is_fence_sure &= bound.is_some();
    }

    /// Every broker of the owner has taken part in a cut under its present terms, so none believes in an older bound.
    fn settle_fence(&mut self, cx: &mut Cx, store: &mut Store, theirs: &Link) {
        let bound_ms = cx.link.terms.max_lag_ms.unwrap_or(0);
        if enforces(theirs, cx.link) && bound_ms != self.memo.fence_ms {
            self.memo.fence_ms = bound_ms;
            // The owner began its bound with a cut of its own.
            self.fence_from = cx.now.mono;
            self.remember(cx, store);
        }
    }

    /// The bound limits a failover's loss only from the first stored cut that was taken under it. What a new owner has written
    /// before it began to enforce the bound would be lost on top of it.
    pub(super) fn trust_bound(&mut self, cx: &mut Cx, store: &mut Store, stored: &Pending) {
        let link = cx.link;
        let is_under_bound = link.terms.max_lag_ms.is_some()
            && stored.enforced == Some((link.turn, link.terms.revision))
            && self.peer.end.as_ref().is_some_and(|theirs| enforces(theirs, link));
        if is_under_bound && !std::mem::replace(&mut self.memo.is_fence_sure, true) {
            self.remember(cx, store);
        }
    }

    /// Whether the peer has to create its end. A link with topics has had one, even if the log has been lost.
    fn is_new(&self, cx: &Cx) -> bool {
        let link = cx.link;
        let is_first = (link.state, link.turn) == (LinkState::Mirroring, 1);
        !self.memo.is_synced && is_first && cx.image.links.topics_of(link.id).next().is_none()
    }

    pub(super) fn introduction(cx: &Cx) -> SyncRequest {
        SyncRequest { from: Some(inspect::identity(cx.image)), link: Some(cx.link.into()), ..SyncRequest::default() }
    }

    pub(super) fn call(&mut self, cx: &mut Cx) {
        let link = cx.link;
        if link.peer.is_empty() {
            if self.peer.search.is_none() && cx.is_due(self.peer.search_at) {
                self.peer.search = Some(cx.out.find_peer(link));
            }
            return;
        }
        let has_mirror = link.state.owns() && self.peer.called_at.is_some_and(|at| !cx.is_due(at + SILENCE_MS));
        let is_leaving = self.peer.rejection.is_some() || self.order.as_ref().is_some_and(|order| order.is_deletion());
        if has_mirror || is_leaving || (is_kafka(link) && !link.state.copies()) {
            return;
        }
        let is_round = self.peer.is_urgent || (self.peer.call.is_none() && cx.is_due(self.peer.next_at));
        if !(is_round || (self.peer.call.is_none() && self.peer.must_confirm)) {
            return;
        }
        (self.peer.is_urgent, self.peer.must_confirm) = (false, false);
        let mut request = Self::introduction(cx);
        if link.state.copies() {
            let is_taking_over = link.state == LinkState::TakingOver;
            let awaits_last = is_taking_over && !is_kafka(link) && self.mirror.queue.cuts().any(|cut| cut.head.is_last);
            request.wants_cut = is_round && !link.terms.is_paused && !awaits_last;
            request.is_new = self.is_new(cx);
            request.catalog_hash = self.mirror.catalog.as_ref().map_or(0, |catalog| catalog.hash);
            request.confirmed = self.confirmation();
            request.rpo_ms = self.confirmed.map(|asked| asked.age(cx.now));
            let switch = self.running(SwitchKind::Switchover).filter(|_| is_taking_over);
            request.switchover = switch.map_or(0, |switch| switch.report.id);
            request.is_ready = self.has_everything();
        }
        let (wants_cut, switchover) = (request.wants_cut, request.switchover);
        let job = cx.out.ask_peer(link.id, &link.peer, peer_request::Request::Sync(request));
        self.peer.call = Some(Call { job, at: cx.now, wants_cut, switchover });
        if is_round {
            self.peer.next_at = cx.now.mono + ROUND_MS;
        }
    }

    pub(super) fn answered(
        &mut self,
        cx: &mut Cx,
        store: &mut Store,
        job: JobId,
        result: Result<PeerResponse, ApiError>,
    ) {
        let (link, now) = (cx.link, cx.now);
        let Some(call) = self.peer.call.take_if(|call| call.job == job) else { return };
        let is_new = self.is_new(cx);
        let Synced { from, theirs, mut response } = match synced(cx.image, link, result) {
            Ok(synced) => synced,
            Err(error) => {
                let error = ApiError { message: shortened(&error.message), ..error };
                if is_new && is_refusal(&error) {
                    self.peer.rejection = Some(error.clone());
                } else if is_new || link.state == LinkState::TakingOver {
                    self.peer.next_at = now.mono + RETRY_MS;
                }
                self.peer.error = Some(error);
                return;
            }
        };
        if !self.hear(cx, store, &from, theirs.as_ref()) {
            return;
        }
        // The peer holds such calls until it has news, so asking again at once costs little.
        let is_opening = |theirs: &Link| matches!(theirs.state, LinkState::TakingOver | LinkState::Stopping);
        if link.state == LinkState::TakingOver || (!claims(link.state) && theirs.as_ref().is_some_and(is_opening)) {
            self.peer.next_at = call.at.mono + if is_kafka(link) { RETRY_MS } else { POLL_MS };
        }
        let is_asked_for =
            self.running(SwitchKind::Switchover).is_some_and(|switch| switch.report.id == call.switchover);
        if is_asked_for && !response.no_switchover.is_empty() {
            self.end_switch(cx, store, Some(shortened(&response.no_switchover)));
        }
        if link.state.owns() || !self.peer.is_owner(link) {
            return;
        }
        if let Some(directory) = response.directory.take() {
            let topics = directory.topics.iter();
            let counts = topics.filter_map(|topic| Some((topic_id(&topic.topic_id).ok()?, topic.partitions.len())));
            self.mirror.partition_counts = Some(counts.collect());
            self.mirror.topic_names = directory.topics.iter().map(|topic| topic.name.clone()).collect();
            self.grants.set_directory(directory);
        }
        if link.state.copies() {
            if let Some(theirs) = theirs.as_ref().filter(|_| response.cut.is_some()) {
                self.settle_fence(cx, store, theirs);
            }
            if call.wants_cut && response.cut.is_none() {
                self.peer.next_at = self.peer.next_at.min(now.mono + ROUND_MS / 2);
            }
            self.received(cx, response, theirs.as_ref(), call.wants_cut.then_some(call.at));
        }
    }
}
