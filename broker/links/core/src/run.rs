//! One link as its coordinator runs it, at either end. This file only passes inputs on to the parts, and orders their steps.
//!
//! * State: a [`Role`], which is replaced when the cluster becomes the owner, the mirror or fenced; and what outlives a role: the
//!   [`Shared`] state, and requests that are under way.
//! * Every input only updates that state. [`Run::advance`] then works out what is missing and asks for it. No step relies on an
//!   earlier one having been seen, so the next coordinator continues from the image and the log, and a lost job is given again.
//! * Timers follow from the state, too: each part names the times that it waits for in its `set_timers`, at the end of a step.
//! * Invariants: a mirror opens only after the owner has said that it has become the mirror, or by a failover. An owner that
//!   has stored the mirror's confirmation of its last cut never reopens in that turn; one that has not can always do so.

mod adoptions;
mod answering;
mod assessment;
mod calling;
mod checks;
mod copying;
mod deleted_copies;
mod deleted_lists;
mod describe;
mod fence;
mod fence_wait;
mod following;
mod hand_back;
mod importer;
mod inventory;
mod late_imports;
pub(crate) mod lost_creation;
mod lost_cut;
mod lost_rewinds;
mod marks;
mod mirror;
mod opening;
mod orders;
mod orphans;
mod own_names;
mod owner;
mod owner_history;
mod partial_cuts;
mod peer;
mod probe;
mod problems;
mod recovery_losses;
mod repairs;
mod reports;
mod role;
mod shared;
mod short_copies;
mod shown_epochs;
mod skips;
mod steering;
mod surveys;
mod switch_commands;
mod switch_progress;
mod switches;
mod tombstones;
mod trims;
mod unshown_groups;
pub(crate) mod witness;

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState, PeerKind};
use protocol::rpc::pb::links::v1::coordinator_response::Response;
use protocol::rpc::pb::links::v1::{
    AlterLinkRequest, CreateLinkResponse, DescribeLinksRequest, DescribeLinksResponse, LinkDescription,
    SwitchLinkRequest,
};

use self::answering::Responder;
use self::assessment::DryRuns;
use self::calling::Caller;
use self::deleted_copies::DeletedCopies;
pub(crate) use self::describe::Ends;
use self::describe::Status;
use self::orders::Orders;
use self::problems::Faults;
use self::role::Role;
use self::shared::Shared;
use crate::context::{Cx, Out};
use crate::effects::{Done, Now, RequestId};
use crate::exchange::Incoming;
use crate::lane::Lane;
use crate::limits::DESCRIBE_PATIENCE_MS;
use crate::store::Store;

/// A request for a description that waits for the survey with this number.
#[derive(Debug)]
struct Describing {
    id: RequestId,
    request: DescribeLinksRequest,
    survey: u64,
    until: Millis,
}

#[derive(Debug)]
pub(crate) struct Run {
    /// When it wants its next step without an input.
    pub(crate) wake: Option<Millis>,
    /// The link at the last step. Before the first one, its step is 0.
    link: Link,
    role: Role,
    shared: Shared,
    caller: Caller,
    responder: Responder,
    orders: Orders,
    dry_runs: DryRuns,
    deleted_copies: DeletedCopies,
    describing: Vec<Describing>,
    faults: Faults,
}

impl Run {
    pub(crate) fn load(cx: &mut Cx) -> Self {
        let mut shared = Shared::load(cx);
        Self {
            wake: None,
            link: Link::default(),
            role: Role::begin(cx, &mut shared),
            shared,
            caller: Caller::default(),
            responder: Responder::default(),
            orders: Orders::default(),
            dry_runs: DryRuns::default(),
            deleted_copies: DeletedCopies::default(),
            describing: Vec::new(),
            faults: Faults::default(),
        }
    }

    /// Answers those who wait for a link that is gone.
    pub(crate) fn end(self, image: &MetadataImage, out: &mut Out) {
        let gone = ApiError::new(ErrorCode::UnknownLink, format!("link {} has been deleted", self.link.name));
        self.responder.end(image, out);
        self.dry_runs.end(out, &gone);
        self.describing.iter().for_each(|waiting| out.reply_now(waiting.id, Err(gone.clone())));
        self.orders.end(out, self.shared.peer.rejection.unwrap_or(gone));
    }

    /// Notes a change of the link's record, and drops what was learnt for the old one.
    pub(crate) fn observe(&mut self, cx: &mut Cx) {
        let link = cx.link;
        if *link == self.link {
            return;
        }
        let old = std::mem::replace(&mut self.link, link.clone());
        self.shared.record_changed(cx, &old);
        self.responder.record_changed();
        if let Role::Owner(owner) = &mut self.role {
            owner.record_changed();
        }
        if old.step == 0 || (old.state, old.turn) != (link.state, link.turn) {
            self.shared.state_changed(cx);
            self.role.state_changed(cx, &mut self.shared);
            self.faults = Faults::default();
        }
        self.shared.save_memo(cx);
    }

    pub(crate) fn created(&mut self, cx: &mut Cx, id: RequestId, response: CreateLinkResponse) {
        self.orders.created(cx, id, response);
    }

    pub(crate) fn alter(&mut self, cx: &mut Cx, id: RequestId, request: &AlterLinkRequest) -> Result<(), ApiError> {
        self.orders.alter(cx, &self.shared, id, request)
    }

    pub(crate) fn delete(&mut self, cx: &mut Cx, id: RequestId, is_forced: bool) -> Result<(), ApiError> {
        self.orders.delete(cx, &self.shared, &self.role, id, is_forced)
    }

    pub(crate) fn switch(&mut self, cx: &mut Cx, id: RequestId, request: &SwitchLinkRequest) -> Result<(), ApiError> {
        switch_commands::switch(cx, &mut self.shared, &mut self.role, &self.faults, &mut self.dry_runs, id, request)
    }

    pub(crate) fn called(&mut self, cx: &mut Cx, incoming: Incoming) {
        self.responder.called(cx, &mut self.shared, &mut self.role, incoming);
    }

    /// Describes the link once its brokers have said where the logs end now.
    pub(crate) fn describe_afresh(&mut self, cx: &Cx, id: RequestId, request: DescribeLinksRequest) {
        let (survey, until) = (self.shared.surveys.refresh(), cx.now.mono + DESCRIBE_PATIENCE_MS);
        self.describing.push(Describing { id, request, survey, until });
    }

    fn answer_describing(&mut self, cx: &mut Cx) {
        for waiting in std::mem::take(&mut self.describing) {
            let is_fresh = self.shared.surveys.seen_number >= waiting.survey;
            if is_fresh || cx.is_due(waiting.until) {
                let ends = if is_fresh { Ends::Fresh } else { Ends::Overdue };
                let links = vec![self.describe(cx.image, cx.store, &waiting.request, ends, cx.now)];
                cx.out.reply_now(waiting.id, Ok(Response::Describe(DescribeLinksResponse { links })));
            } else {
                self.describing.push(waiting);
            }
        }
    }

    pub(crate) fn describe(
        &self,
        image: &MetadataImage,
        store: &Store,
        request: &DescribeLinksRequest,
        ends: Ends,
        now: Now,
    ) -> LinkDescription {
        let Self { link, shared, role, faults, responder, .. } = self;
        let status = Status { ends, shared, role, faults, groups_taken: responder.groups };
        LinkDescription {
            lost_by_owner: recovery_losses::listed(store, link.id, request),
            ..status.describe(image, link, request, now)
        }
    }

    pub(crate) fn done(&mut self, cx: &mut Cx, done: Done) {
        let (shared, role, now) = (&mut self.shared, &mut self.role, cx.now);
        match done {
            Done::Peer(job, result) if self.orders.waits_for(job) => self.orders.answered(cx, result),
            Done::Peer(job, result) => self.caller.answered(cx, shared, role, job, result),
            Done::PeerFound(job, name) => shared.peer.found(job, name, now),
            Done::Command(job, result) => self.lanes().for_each(|lane| lane.done(job, &result, now)),
            Done::Broker(job, result) => {
                let answer = &mut Some(result);
                role.done(job, answer, now);
                shared.grants.done(job, answer, now);
                shared.surveys.done(job, answer);
                self.responder.cut_answered(cx, shared, role, job, answer);
                shared.peer.own_names.done(job, answer);
                self.dry_runs.done(job, answer);
            }
        }
    }

    fn lanes(&mut self) -> impl Iterator<Item = &mut Lane> {
        let Shared { record_lane, partition_lane, peer, .. } = &mut self.shared;
        let catalog_lane = match &mut self.role {
            Role::Mirror(mirror) => Some(&mut mirror.following.catalog_lane),
            Role::Owner(owner) => Some(&mut owner.inheriting.lane),
            Role::Fenced(_) => None,
        };
        [record_lane, partition_lane]
            .into_iter()
            .chain(catalog_lane)
            .chain([&mut peer.prefix_lane, &mut self.deleted_copies.lane])
    }

    /// Does all that can be done now. Each part may enable those after it, and none those before it.
    pub(crate) fn advance(&mut self, cx: &mut Cx) {
        assert!(self.role.fits(cx.link.state), "a step begins by giving the link the role of its state");
        self.lanes().for_each(|lane| lane.pump(cx));
        let (shared, role) = (&mut self.shared, &mut self.role);
        reports::end_due(cx, shared);
        self.orders.advance(cx, shared);
        if let Role::Mirror(mirror) = role {
            mirror.following.advance(cx, shared);
        }
        if shared.surveys.has_found_permit(cx.link.turn) {
            shared.permitted_turn = cx.link.turn;
        }
        if shared.surveys.finish(cx, shared.state_batch) {
            if let Some(mirror) = role.mirror_mut().filter(|_| cx.link.state.copies()) {
                mirror.survey_ended(cx, shared);
            }
            self.faults.sum_up(cx, shared, role);
            shared.grants.set_throttles(&shared.surveys.throttles);
        }
        shared.surveys.begin_if_due(cx);
        switch_progress::conclude(cx, shared, role);
        self.dry_runs.advance(cx, shared, role);
        role.advance(cx, shared);
        self.deleted_copies.advance(cx, shared, role);
        let ownership = role.ownership(cx, shared);
        shared.grants.advance(cx, ownership);
        lost_creation::note_disks(cx, shared);
        let is_guarded = !claims(cx.link.state) || own_names::is_after_failover(shared, cx.link);
        let newer_terms = shared.peer.newer_terms(cx.link).filter(|_| is_guarded).cloned();
        shared.peer.own_names.advance(cx, newer_terms);
        steering::steer(cx, shared, role);
        self.caller.call(cx, shared, role, self.orders.is_deleting());
        self.responder.serve(cx, shared, role);
        self.answer_describing(cx);
        self.set_timers(cx);
    }

    fn set_timers(&mut self, cx: &mut Cx) {
        self.lanes().for_each(|lane| lane.set_timers(cx));
        self.shared.surveys.set_timers(cx);
        self.shared.grants.set_timers(cx);
        self.shared.peer.set_timers(cx);
        self.role.set_timers(cx, &self.shared);
        self.caller.set_timers(cx);
        self.responder.set_timers(cx);
        self.orders.set_timers(cx);
        self.dry_runs.set_timers(cx);
        self.describing.iter().for_each(|waiting| cx.wake_at(waiting.until));
        switch_progress::set_timers(cx, &self.shared);
        self.wake = cx.wake;
    }
}

fn is_kafka(link: &Link) -> bool {
    link.peer_kind == PeerKind::Kafka
}

/// Whether a cluster in this state is the owner, or is about to be.
fn claims(state: LinkState) -> bool {
    state.owns() || state == LinkState::Stopping
}
