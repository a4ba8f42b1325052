//! Finds the other cluster among the configured peers, and keeps what it has last said about its end of the link.

use protocol::error::ApiError;
use protocol::ids::{Millis, TopicId};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, Terms};
use protocol::rpc::links::link_id_bytes;
use protocol::rpc::pb::admin::v1::ChangeLinkRequest;
use protocol::rpc::pb::link::v1::Identity;
use std::collections::{BTreeMap, BTreeSet};

use super::own_names::OwnNames;
use super::role::Role;
use super::shared::Shared;
use super::{claims, is_kafka, late_imports, probe};
use crate::catalog::suspension;
use crate::context::Cx;
use crate::effects::{JobId, Now};
use crate::inspect;
use crate::lane::Lane;
use crate::limits::{FIND_PEER_MS, SILENCE_MS};
use crate::prefixes;

#[derive(Debug, Default)]
pub(super) struct Peer {
    /// The other end, as last heard. Kafka has none.
    pub(super) end: Option<Link>,
    pub(super) heard_at: Option<Millis>,
    pub(super) first_heard_at: Option<Millis>,
    /// Like `heard_at`, but a mirror counts only answers to its own calls, since nothing else brings cuts and rights.
    pub(super) reached_at: Option<Millis>,
    /// It has no end of the link any more.
    pub(super) is_gone: bool,
    /// It was the mirror and has deleted its end, so this one goes, too.
    pub(super) has_mirror_left: bool,
    /// Why the last call has failed.
    pub(super) error: Option<ApiError>,
    /// Why it has refused to create its end.
    pub(super) rejection: Option<ApiError>,
    /// When it last called as the mirror of this turn.
    pub(super) called_at: Option<Millis>,
    /// How many partitions the owner's topics have, by its directory. A fenced cluster gets no catalog, and Kafka gives no directory.
    pub(super) partition_counts: Option<BTreeMap<TopicId, usize>>,
    /// The names of those topics.
    pub(super) topic_names: BTreeSet<String>,
    /// Whether the owner replaces each topic that only this former owner has. It is from the same answer as the directory.
    pub(super) orphans: BTreeMap<TopicId, bool>,
    /// Whether its newer terms would select this cluster's own groups or transactional ids.
    pub(super) own_names: OwnNames,
    /// It has said as the owner that it enforces no ACLs.
    pub(super) refuses_nobody: bool,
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
    pub(super) fn search_if_due(&mut self, cx: &mut Cx) {
        if self.search.is_none() && cx.is_due(self.search_at) {
            self.search = Some(cx.out.find_peer(cx.link));
        }
    }

    pub(super) fn found(&mut self, job: JobId, name: Option<String>, now: Now) {
        if self.search.take_if(|search| *search == job).is_some() {
            (self.name, self.has_searched, self.search_at) = (name, true, now.mono + FIND_PEER_MS);
        }
    }

    pub(super) fn is_present(&self, now: Now) -> bool {
        self.heard_at.is_some_and(|at| now.mono < at + SILENCE_MS)
    }

    pub(super) fn note_reached(&mut self, now: Now) {
        (self.reached_at, self.error) = (Some(now.mono), None);
    }

    pub(super) fn is_reached(&self, now: Now) -> bool {
        self.reached_at.is_some_and(|at| now.mono < at + SILENCE_MS)
    }

    /// Whether it is known to refuse terms that select less. Its record does not tell whether it has the settings that it suspends.
    pub(super) fn suspends_acls(&self, now: Now) -> bool {
        let suspends = self.end.as_ref().is_some_and(|theirs| !theirs.access.suspended.acls.is_empty());
        suspends && self.is_present(now) && !self.is_gone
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

    /// Why this cluster does not take the peer's newer terms. With more users, the owner could set the password of anybody here.
    pub(super) fn refused_terms(&self, image: &MetadataImage, link: &Link) -> Option<String> {
        if let Some(why) = suspension::keeps_from(image, link, self.newer_terms(link)?) {
            return Some(format!("the other cluster selects less, but {why}"));
        }
        if let Some(why) = self.own_names.refusal().or(late_imports::keeps_from(image, link, self.newer_terms(link)?)) {
            return Some(why);
        }
        let users = added_users(&link.terms, self.newer_terms(link).filter(|_| !claims(link.state))?)?;
        Some(format!("the other cluster has added the users {users:?}, which only the mirror may do"))
    }

    /// The peer's terms, if they win: by their revision, or on a tie because it is the owner.
    pub(super) fn newer_terms(&self, link: &Link) -> Option<&Terms> {
        let theirs = &self.end.as_ref()?.terms;
        let wins_tie = theirs.revision == link.terms.revision && !claims(link.state) && self.is_owner(link);
        (*theirs != link.terms && (theirs.revision > link.terms.revision || wins_tie)).then_some(theirs)
    }

    pub(super) fn set_timers(&self, cx: &mut Cx) {
        cx.wake_at(self.search_at);
        for at in self.heard_at.into_iter().chain(self.called_at) {
            cx.wake_at(at + SILENCE_MS);
        }
    }
}

/// A pattern of the new terms that matches a user whom the old ones do not.
pub(super) fn added_users<'a>(old: &Terms, new: &'a Terms) -> Option<&'a str> {
    new.users.0.iter().map(String::as_str).find(|pattern| match pattern.strip_suffix('*') {
        Some(prefix) => !old.users.match_all_with(prefix),
        None => !old.users.matches(pattern),
    })
}

/// Takes what the peer says about its end. Returns false if a newer record has arrived already.
pub(super) fn note_peer_record(
    cx: &mut Cx,
    shared: &mut Shared,
    role: &mut Role,
    from: &Identity,
    theirs: Option<&Link>,
) -> bool {
    let (link, now) = (cx.link, cx.now);
    if let (Some(known), Some(theirs)) = (&shared.peer.end, theirs) {
        // Steps go back when the peer recovers its controllers from an older state, so they count only for a moment.
        if theirs.turn < known.turn
            || (theirs.turn == known.turn && theirs.step < known.step && shared.peer.is_present(now))
        {
            return false;
        }
    }
    shared.peer.is_gone = theirs.is_none() && !is_kafka(link);
    // A higher turn stays true when the peer deletes its end.
    shared.peer.end = theirs.cloned().or(shared.peer.end.take().filter(|known| known.turn > link.turn));
    shared.peer.heard_at = Some(now.mono);
    if !link.state.copies() {
        shared.peer.note_reached(now);
    }
    shared.peer.first_heard_at.get_or_insert(now.mono);
    let before = (shared.memo.is_synced, shared.memo.disputed_turn, shared.memo.fence_ms, shared.memo.is_fence_sure);
    shared.memo.is_synced = true;
    if shared.peer.is_rival(link) {
        shared.memo.disputed_turn = link.turn;
    }
    if let Some(theirs) = theirs.filter(|theirs| link.state.copies() && theirs.state.owns())
        && let Role::Mirror(mirror) = role
    {
        probe::note_holding(cx, theirs);
        mirror.fence.heard_owner(cx, &mut shared.memo, theirs);
    }
    if before != (shared.memo.is_synced, shared.memo.disputed_turn, shared.memo.fence_ms, shared.memo.is_fence_sure) {
        shared.save_memo(cx);
    }
    if shared.peer.prefix_lane.is_ready(cx)
        && let Some(command) = prefixes::command(cx.image, from)
    {
        let command = ChangeLinkRequest { link_id: link_id_bytes(link.id), step: link.step, ..command };
        shared.peer.prefix_lane.submit_commands(cx, vec![command]);
    }
    true
}
