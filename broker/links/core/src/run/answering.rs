//! Answers the other cluster's Syncs, in every role. At the owner an answer waits for a cut.
//!
//! Invariant: the cut in an answer was begun after the request arrived, under the record that the answer has, and only once every
//! broker needs a permit.

use cuts::{Asks, CutError, Cutter};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::rpc::links::link_id_bytes;
use protocol::rpc::pb::cuts::v1::{Cut, Scope};
use protocol::rpc::pb::link::v1::SyncResponse;
use protocol::rpc::pb::links::v1::broker_request::Request;
use protocol::rpc::pb::links::v1::coordinator_response::Response;
use std::collections::BTreeMap;

use super::deleted_copies;
use super::deleted_lists;
use super::late_imports;
use super::lost_creation;
use super::orphans;
use super::owner::{Taken, judge};
use super::partial_cuts;
use super::peer::note_peer_record;
use super::role::Role;
use super::shared::Shared;
use crate::context::{Cx, Out, is_running, name_of};
use crate::effects::{JobId, Now, RequestId};
use crate::exchange::{Incoming, check_identity};
use crate::limits::{CUT_PATIENCE_MS, SYNC_HOLD_MS};
use crate::survey::Answer;
use crate::{inspect, limit_members, pending};

/// A Sync that has not been answered yet.
#[derive(Debug)]
struct Held {
    incoming: Incoming,
    since: Millis,
    /// The latest cut for it, or why there is none.
    cut: Option<Result<Taken, String>>,
}

#[derive(Debug)]
struct Cutting {
    cutter: Cutter,
    began: Now,
    newest_topic_ms: u64,
    step: u64,
    /// None: it is the cut with which the bound begins.
    for_request: Option<RequestId>,
    asked: BTreeMap<JobId, BrokerId>,
}

#[derive(Debug, Default)]
pub(super) struct Responder {
    held: Option<Held>,
    /// It goes on when the cluster loses the link, so that the commits that it holds are released.
    cutting: Option<Cutting>,
    /// How many groups were in the latest cut taken here.
    pub(super) groups: u64,
}

impl Responder {
    pub(super) fn record_changed(&mut self) {
        if let Some(held) = &mut self.held {
            held.cut = None;
        }
    }

    /// Tells a waiting peer that this end of the link is gone.
    pub(super) fn end(self, image: &MetadataImage, out: &mut Out) {
        if let Some(held) = self.held {
            let response = SyncResponse { identity: Some(inspect::identity(image)), ..SyncResponse::default() };
            out.reply(held.incoming.id, Ok(Response::Sync(response)));
        }
    }

    /// Takes a Sync of the peer.
    pub(super) fn called(&mut self, cx: &mut Cx, shared: &mut Shared, role: &mut Role, mut incoming: Incoming) {
        let link = cx.link;
        if let Err(error) = check_identity(link, &incoming.from) {
            return cx.out.reply_now(incoming.id, Err(error));
        }
        let partial = incoming.request.confirmed.as_ref().and_then(partial_cuts::confirmed_part);
        let confirmed =
            incoming.request.confirmed.take().map(|cut| pending::ends(cut.topics).map(|ends| (cut.id, ends)));
        let confirmed = match confirmed.transpose() {
            Ok(confirmed) => confirmed,
            Err(error) => return cx.out.reply_now(incoming.id, Err(error)),
        };
        let mut held = Held { incoming, since: cx.now.mono, cut: None };
        // A rival is answered before this end is fenced, or it would never learn that there were two owners.
        if !note_peer_record(cx, shared, role, &held.incoming.from, Some(&held.incoming.theirs))
            || shared.peer.is_rival(link)
        {
            return answer(cx, shared, role, held);
        }
        if held.incoming.request.is_deleted {
            // Only an owner follows the peer's deletion. At a mirror, that would make the topics writable without a cut.
            shared.peer.has_mirror_left |= link.state.owns() && !held.incoming.theirs.state.owns();
            shared.peer.is_gone = true;
            held.incoming.request.wants_cut = false;
        } else if let Role::Owner(owner) = role
            && shared.peer.is_mirror(link)
        {
            shared.peer.called_at = Some(cx.now.mono);
            owner.has_discarded_copy = deleted_copies::has_any(cx, &held.incoming.request.discarded_copies);
            let id = confirmed.as_ref().map(|(id, _)| *id);
            if let Some((id, ends)) = confirmed {
                owner.confirm(cx, shared, (id, partial), ends, &held.incoming.request);
            }
            orphans::recreate(cx, shared, &held.incoming.request);
            super::shown_epochs::end(cx, shared, &held.incoming.request.shown_epochs);
            owner.note_catalog(cx, &held.incoming);
            owner.asked_to_switch(cx, shared, &held.incoming, id);
        }
        if let Some(older) = self.held.replace(held) {
            answer(cx, shared, role, Held { cut: None, ..older });
        }
    }

    /// Answers the Sync that is held, once there is nothing more to wait for.
    pub(super) fn serve(&mut self, cx: &mut Cx, shared: &mut Shared, role: &mut Role) {
        let link = cx.link;
        self.give_up_on_fenced(cx, shared, role);
        if let Some(outcome) = self.cutting.as_mut().and_then(|it| it.cutter.finish(cx.image, cx.now.mono)) {
            self.take_outcome(cx, shared, role, outcome);
        }
        let awaits_permits = link.state == LinkState::Owning && !link.is_mirrored && shared.peer.is_mirror(link);
        if awaits_permits
            && link.terms.max_lag_ms.is_some()
            && role.owner().is_some_and(|owner| owner.baseline.is_none())
            && shared.peer.is_present(cx.now)
        {
            self.begin_cut(cx, shared, role, None);
        }
        let Some(held) = &self.held else { return };
        let (id, since) = (held.incoming.id, held.since);
        let is_late = cx.is_due(since + SYNC_HOLD_MS);
        let is_changing = awaits_permits
            || !shared.record_lane.is_idle(cx.image)
            || matches!(link.state, LinkState::TakingOver | LinkState::Stopping);
        if is_changing && !is_late {
            return;
        }
        let may_cut = link.state.owns()
            && link.is_mirrored
            && shared.peer.is_mirror(link)
            && !shared.switches.has_handed_over(link);
        if held.incoming.request.wants_cut && may_cut && !cx.is_due(since + CUT_PATIENCE_MS) {
            // During a switchover the answer waits for the last cut, but not for so long that the bound is reached.
            let is_enough = |held: Option<&Held>| match held.and_then(|held| held.cut.as_ref()) {
                None => false,
                Some(Ok(taken)) if taken.not_last.is_none() => true,
                Some(_) => link.state == LinkState::Owning || is_late,
            };
            if !is_enough(self.held.as_ref()) {
                self.begin_cut(cx, shared, role, Some(id));
            }
            if !is_enough(self.held.as_ref()) {
                return;
            }
        }
        if let Some(held) = self.held.take() {
            answer(cx, shared, role, held);
        }
    }

    fn begin_cut(&mut self, cx: &mut Cx, shared: &mut Shared, role: &mut Role, for_request: Option<RequestId>) {
        let link = cx.link;
        let Role::Owner(owner) = role else { return };
        if self.cutting.is_some() || !cx.is_due(owner.cut_at) {
            return;
        }
        // The mirror may come to store this cut instead, so the one before can no longer hand the link over.
        owner.last = None;
        // It may still have parts of transactions that the failover has removed from the other partitions.
        let image = cx.image;
        if let Some(at) = image.links.topics_of(link.id).find_map(|topic| image.outline(topic).first_waiting) {
            let reason = format!("the failover has yet to rewind {}", name_of(image, at));
            return self.cut_ended(cx, shared, role, for_request, Err(reason));
        }
        let transactional_ids =
            if link.state == LinkState::Closed { link.terms.transactional_ids.0.clone() } else { Vec::new() };
        let scope = Scope {
            holder: link_id_bytes(link.id),
            groups: link.terms.groups.0.clone(),
            transactional_ids,
            known: Vec::new(),
            may_be_partial: link.state == LinkState::Owning
                && for_request.is_some()
                && image.cluster.allows(Feature::PartialCuts)
                && self.held.as_ref().is_some_and(|held| held.incoming.request.takes_partial_cut),
        };
        match Cutter::begin(cx.out.unique(), scope, cx.image, cx.now.mono) {
            Ok((cutter, asks)) => {
                let asked = ask(cx, asks);
                let newest_topic_ms = image.topics.iter().map(|topic| topic.created_ms).max().unwrap_or(0);
                self.cutting =
                    Some(Cutting { cutter, newest_topic_ms, began: cx.now, step: link.step, for_request, asked });
            }
            Err(error) => self.cut_ended(cx, shared, role, for_request, Err(error.to_string())),
        }
    }

    /// A cut does not wait until a request to a dead broker has timed out.
    fn give_up_on_fenced(&mut self, cx: &mut Cx, shared: &mut Shared, role: &mut Role) {
        let image = cx.image;
        let lost = |cutting: &Cutting| {
            cutting.asked.iter().find(|(_, broker)| !is_running(image, **broker)).map(|(job, _)| *job)
        };
        while let Some(job) = self.cutting.as_ref().and_then(lost) {
            self.cut_answered(
                cx,
                shared,
                role,
                job,
                &mut Some(Err(ApiError::new(ErrorCode::NotReachable, "it has been fenced"))),
            );
        }
    }

    pub(super) fn cut_answered(
        &mut self,
        cx: &mut Cx,
        shared: &mut Shared,
        role: &mut Role,
        job: JobId,
        answer: &mut Answer,
    ) {
        let Some(cutting) = &mut self.cutting else { return };
        let Some(from) = cutting.asked.remove(&job) else { return };
        let none = || ApiError::new(ErrorCode::Internal, "its answer has no cut");
        let result = answer.take().unwrap_or_else(|| Err(none())).and_then(|response| response.cut.ok_or_else(none));
        let progress = cutting.cutter.answered(from, result, cx.image, cx.now.mono);
        cutting.asked.extend(ask(cx, progress.asks));
        if let Some(outcome) = progress.outcome {
            self.take_outcome(cx, shared, role, outcome);
        }
    }

    fn take_outcome(&mut self, cx: &mut Cx, shared: &mut Shared, role: &mut Role, outcome: Result<Cut, CutError>) {
        let Some(Cutting { began, newest_topic_ms, step, for_request, .. }) = self.cutting.take() else { return };
        if step == cx.link.step {
            let taken = outcome
                .map_err(|error| error.to_string())
                .and_then(|cut| late_imports::complete(cx, shared, cut))
                .map(|cut| deleted_lists::keep_complete(cx, shared, cut))
                .and_then(|cut| judge(cx, shared, cut, began, newest_topic_ms));
            self.cut_ended(cx, shared, role, for_request, taken);
        }
    }

    fn cut_ended(
        &mut self,
        cx: &mut Cx,
        shared: &mut Shared,
        role: &mut Role,
        for_request: Option<RequestId>,
        taken: Result<Taken, String>,
    ) {
        let Role::Owner(owner) = role else { return };
        owner.note_cut(cx, shared, &taken, for_request.is_none());
        if let Ok(taken) = &taken {
            self.groups = taken.checked.groups.len() as u64;
        }
        if let Some(held) = self.held.as_mut().filter(|held| Some(held.incoming.id) == for_request) {
            held.cut = Some(taken);
        }
    }

    pub(super) fn set_timers(&self, cx: &mut Cx) {
        if let Some(deadline) = self.cutting.as_ref().and_then(|cutting| cutting.cutter.deadline()) {
            cx.wake_at(deadline);
        }
        if let Some(held) = &self.held {
            cx.wake_at(held.since + SYNC_HOLD_MS);
            cx.wake_at(held.since + CUT_PATIENCE_MS);
        }
    }
}

fn answer(cx: &mut Cx, shared: &Shared, role: &mut Role, held: Held) {
    let (image, link, request) = (cx.image, cx.link, &held.incoming.request);
    let identity = Some(inspect::identity(image));
    let mut response = SyncResponse { identity, link: Some(link.into()), ..SyncResponse::default() };
    response.batch_no = image.batch_no.0;
    if let Role::Owner(owner) = role
        && held.incoming.theirs.turn <= link.turn
    {
        let cut = held.cut.iter().flatten().next().map(|taken| &taken.checked);
        owner.marks.answer(cx, shared, request, cut, &mut response);
    }
    match held.cut {
        Some(Ok(Taken { mut cut, checked, history, newest_topic_ms, not_last })) => {
            response.is_last_cut = not_last.is_none();
            limit_members(&mut cut.groups);
            if !response.is_last_cut {
                cut.transactional_ids.clear();
                cut.groups.iter_mut().for_each(|group| group.members.clear());
            }
            if let Role::Owner(owner) = role {
                owner.last = response.is_last_cut.then_some(checked);
            }
            (response.cut, response.history, response.newest_topic_ms) = (Some(cut), history, newest_topic_ms);
        }
        Some(Err(why)) => response.no_cut = why,
        None if request.wants_cut => response.no_cut = why_no_cut(shared, role, link),
        None => {}
    }
    if let Role::Owner(owner) = role {
        let replaced = orphans::replaceable(cx, request.orphans.iter());
        response.replaced_orphans = replaced.iter().map(|topic| topic.topic_id.clone()).collect();
        response.refuses_nobody = image.access.authorizer.is_open && !link.access.suspended.is_open;
        response.unaware_brokers = lost_creation::unaware_brokers(cx, shared);
        response.directory = Some(owner.directory(cx));
        if held.incoming.theirs.state.copies() {
            let catalog = owner.catalog(cx, &held.incoming);
            response.catalog = (catalog.hash != request.catalog_hash).then(|| catalog.clone());
        }
    }
    if let Some(switch) = shared.switches.latest.as_ref().filter(|switch| switch.report.id == request.switchover) {
        response.no_switchover.clone_from(&switch.report.failure);
    }
    cx.out.reply(held.incoming.id, Ok(Response::Sync(response)));
}

fn why_no_cut(shared: &Shared, role: &Role, link: &Link) -> String {
    let Some(owner) = role.owner().filter(|_| shared.peer.is_mirror(link)) else {
        return format!("the other cluster is {} in turn {}", link.state.name(), link.turn);
    };
    let known = owner.no_cut.latest().or(shared.record_lane.trouble.latest());
    known.unwrap_or("a broker of the source has not answered in time").to_owned()
}

fn ask(cx: &mut Cx, asks: Asks) -> BTreeMap<JobId, BrokerId> {
    asks.into_iter().map(|(to, request)| (cx.ask_broker(to, Request::Cut(request)), to)).collect()
}
