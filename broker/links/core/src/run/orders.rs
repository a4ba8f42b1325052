//! Commands of operators that are answered when they have taken effect: create, alter and delete. A link has one at a time.
//!
//! They live in memory only. If the coordinator ends, the operator gets an error and can see what has become of the link.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::Millis;
use protocol::metadata::links::{Link, LinkState, Terms};
use protocol::rpc::links;
use protocol::rpc::pb::admin::v1::{LinkRecord, LinkTerms};
use protocol::rpc::pb::link::v1::{InspectRequest, PeerResponse, SyncRequest, peer_request};
use protocol::rpc::pb::links::v1::coordinator_response::Response;
use protocol::rpc::pb::links::v1::{
    AlterLinkRequest, AlterLinkResponse, CreateLinkResponse, DeleteLinkResponse, PatternList,
};

use super::calling::introduction;
use super::peer::added_users;
use super::role::Role;
use super::shared::Shared;
use super::switches::wrong_state;
use super::{is_kafka, late_imports, partial_cuts};
use crate::catalog::{selects_more, suspension};
use crate::context::{Cx, Out, seconds, topics_of};
use crate::creation::check_bound;
use crate::effects::{JobId, RequestId};
use crate::exchange::{check_identity, inspected, synced};
use crate::limits::ORDER_PATIENCE_MS;
use crate::{inspect, widening};

#[derive(Debug)]
enum What {
    Create(CreateLinkResponse),
    /// With the altered link, if the ACLs are compared for it.
    Alter(Box<AlterLinkRequest>, Option<Box<Link>>),
    Delete {
        is_forced: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The peer has been asked.
    Asking(JobId),
    /// The controller is next.
    Ready,
    Commanded,
}

#[derive(Debug)]
struct Order {
    id: RequestId,
    what: What,
    stage: Stage,
    since: Millis,
    warnings: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct Orders {
    current: Option<Order>,
}

fn is_switching(link: &Link) -> bool {
    matches!(link.state, LinkState::TakingOver | LinkState::Stopping | LinkState::Draining | LinkState::Closed)
}

impl Orders {
    pub(super) fn waits_for(&self, job: JobId) -> bool {
        self.current.as_ref().is_some_and(|order| order.stage == Stage::Asking(job))
    }

    pub(super) fn is_deleting(&self) -> bool {
        matches!(self.current, Some(Order { what: What::Delete { .. }, .. }))
    }

    /// Answers when the link is gone. That is an error unless it was to be deleted.
    pub(super) fn end(self, out: &mut Out, error: ApiError) {
        let Some(Order { id, what, warnings, .. }) = self.current else { return };
        match what {
            What::Delete { .. } => out.reply(id, Ok(Response::Delete(DeleteLinkResponse { warnings }))),
            _ => out.reply(id, Err(error)),
        }
    }

    fn take_order(&mut self, cx: &Cx, id: RequestId, what: What, stage: Stage, warnings: Vec<String>) {
        assert!(self.current.is_none(), "an order is answered before the next one is taken");
        self.current = Some(Order { id, what, stage, since: cx.now.mono, warnings });
    }

    fn check_no_order(&self, link: &Link) -> Result<(), ApiError> {
        match self.current {
            Some(_) => {
                Err(ApiError::new(ErrorCode::Overloaded, format!("link {} is busy with another command", link.name)))
            }
            None => Ok(()),
        }
    }

    /// The mirror's end exists. The operator is answered once the source has its own, or has refused.
    pub(super) fn created(&mut self, cx: &mut Cx, id: RequestId, response: CreateLinkResponse) {
        if self.current.is_some() {
            return cx.out.reply(id, Ok(Response::Create(response)));
        }
        self.take_order(cx, id, What::Create(response), Stage::Commanded, Vec::new());
    }

    pub(super) fn alter(
        &mut self,
        cx: &mut Cx,
        shared: &Shared,
        id: RequestId,
        request: &AlterLinkRequest,
    ) -> Result<(), ApiError> {
        let link = cx.link;
        self.check_no_order(link)?;
        let next = altered(cx, shared, request)?;
        let needs_check = !request.allow_wider_access && widening::needs_check(cx.image, link, &next.terms);
        let stage = if needs_check {
            let inspect = widening::request(cx.image, &next)?;
            Stage::Asking(cx.out.ask_peer(link.id, &next.peer, peer_request::Request::Inspect(inspect)))
        } else if next.peer == link.peer {
            Stage::Ready
        } else {
            let inspect = InspectRequest { from: Some(inspect::identity(cx.image)), ..InspectRequest::default() };
            Stage::Asking(cx.out.ask_peer(link.id, &next.peer, peer_request::Request::Inspect(inspect)))
        };
        let what = What::Alter(Box::new(request.clone()), needs_check.then(|| Box::new(next)));
        self.take_order(cx, id, what, stage, Vec::new());
        Ok(())
    }

    pub(super) fn delete(
        &mut self,
        cx: &mut Cx,
        shared: &Shared,
        role: &Role,
        id: RequestId,
        is_forced: bool,
    ) -> Result<(), ApiError> {
        let link = cx.link;
        self.check_no_order(link)?;
        if let Some(why) = suspension::keeps_from(cx.image, link, &Terms::default()) {
            return Err(wrong_state(why));
        }
        let risk = match link.state {
            LinkState::Owning if !link.awaited.is_empty() => {
                Some("coordinators that were down in the failover would go on with older offsets and transactions")
            }
            LinkState::Owning if role.waiting().is_none() => None,
            LinkState::Owning => Some("partitions that wait for the rewind of a failover would take writes without it"),
            LinkState::Draining | LinkState::Closed => Some("a switchover is under way"),
            LinkState::Fenced => {
                Some("its topics would take writes again, although the other cluster has taken them over")
            }
            _ => Some("its topics would take writes without a cut, with transactions torn; switch or fail over first"),
        };
        if let Some(risk) = risk.filter(|_| !is_forced) {
            return Err(wrong_state(format!("link {} is deleted here only with --force, because {risk}", link.name)));
        }
        let mut warnings = Vec::new();
        if link.state.owns() && !is_kafka(link) && !shared.peer.is_gone {
            warnings.push(
                "the other cluster keeps its copies read-only until the link is failed over or deleted there"
                    .to_owned(),
            );
        } else if !link.state.owns() {
            warnings.push("the topics take writes from now on, and may have parts of transactions".to_owned());
        }
        let stage = if is_kafka(link) || link.peer.is_empty() {
            Stage::Ready
        } else {
            let request = SyncRequest { is_deleted: true, ..introduction(cx) };
            Stage::Asking(cx.out.ask_peer(link.id, &link.peer, peer_request::Request::Sync(request)))
        };
        self.take_order(cx, id, What::Delete { is_forced }, stage, warnings);
        Ok(())
    }

    pub(super) fn answered(&mut self, cx: &mut Cx, result: Result<PeerResponse, ApiError>) {
        let link = cx.link;
        let Some(mut order) = self.current.take() else { return };
        let checked = match order.what {
            What::Delete { is_forced } => match synced(cx.image, link, result).map(|synced| synced.theirs) {
                Ok(Some(theirs)) if theirs.turn > link.turn && !is_forced => Err(wrong_state(format!(
                    "the other cluster has taken link {} over; only --force deletes it",
                    link.name
                ))),
                Ok(_) => Ok(()),
                Err(error) if is_forced => {
                    order.warnings.push(format!(
                        "the other cluster was not told ({}); delete the link there, too",
                        error.message
                    ));
                    Ok(())
                }
                Err(error) => {
                    let message = format!(
                        "the other cluster cannot be told ({}); --force deletes the link anyway",
                        error.message
                    );
                    Err(ApiError { message, ..error })
                }
            },
            What::Alter(_, Some(ref next)) => {
                inspected(result).map_err(widening::unchecked).and_then(|(identity, answer)| {
                    check_identity(link, &identity)?;
                    widening::check(cx.image, link, next, &answer)
                })
            }
            _ => inspected(result).and_then(|(identity, _)| check_identity(link, &identity)),
        };
        match checked {
            Ok(()) => self.current = Some(Order { stage: Stage::Ready, ..order }),
            Err(error) => cx.out.reply(order.id, Err(error)),
        }
    }

    pub(super) fn advance(&mut self, cx: &mut Cx, shared: &mut Shared) {
        let Some(mut order) = self.current.take() else { return };
        let outcome = carry_out(cx, shared, &mut order).transpose().or_else(|| {
            let why = shared.peer.error.as_ref().filter(|_| matches!(order.what, What::Create(_)));
            let message = match why {
                Some(why) => format!("the link exists here, but its source has not confirmed it yet: {}", why.message),
                None => {
                    format!("the command has not taken effect within {}, but still may", seconds(ORDER_PATIENCE_MS))
                }
            };
            cx.is_due(order.since + ORDER_PATIENCE_MS).then(|| Err(ApiError::new(ErrorCode::OutcomeUnknown, message)))
        });
        match outcome {
            Some(outcome) => cx.out.reply(order.id, outcome),
            None => self.current = Some(order),
        }
    }

    pub(super) fn set_timers(&self, cx: &mut Cx) {
        if let Some(order) = &self.current {
            cx.wake_at(order.since + ORDER_PATIENCE_MS);
        }
    }
}

/// The link after an alteration.
fn altered(cx: &Cx, shared: &Shared, request: &AlterLinkRequest) -> Result<Link, ApiError> {
    let link = cx.link;
    if is_switching(link) {
        return Err(wrong_state(format!("link {} cannot be altered while it is {}", link.name, link.state.name())));
    }
    let old = LinkTerms::from(&link.terms);
    let list = |new: &Option<PatternList>, old: Vec<String>| new.as_ref().map_or(old, |new| new.patterns.clone());
    let mut terms = links::terms(&LinkTerms {
        revision: old.revision,
        topics: list(&request.topics, old.topics),
        excluded_topics: list(&request.excluded_topics, old.excluded_topics),
        groups: list(&request.groups, old.groups),
        transactional_ids: list(&request.transactional_ids, old.transactional_ids),
        users: list(&request.users, old.users),
        max_lag_ms: request.max_lag_ms.unwrap_or(old.max_lag_ms),
        throttle: request.throttle.unwrap_or(old.throttle),
        redirects: request.redirects.unwrap_or(old.redirects),
        is_paused: request.is_paused.unwrap_or(old.is_paused),
    })?;
    check_bound(link.peer_kind, &terms)?;
    if let Some(why) = late_imports::keeps_from(cx.image, link, &terms) {
        return Err(wrong_state(why));
    }
    if let Some(users) = added_users(&link.terms, &terms).filter(|_| link.state.owns() && !is_kafka(link)) {
        let why = "the link would replace their passwords there";
        return Err(wrong_state(format!("add the users {users:?} to link {} at its mirror: {why}", link.name)));
    }
    if let Some(users) = added_users(&link.terms, &terms).filter(|_| link.state == LinkState::Fenced) {
        return Err(wrong_state(format!("add the users {users:?} to link {} after its resync", link.name)));
    }
    if shared.peer.suspends_acls(cx.now) && selects_more(&terms, &link.terms) {
        let why = "the other cluster suspends ACLs for it; remove or accept them there first";
        return Err(wrong_state(format!("nothing can leave link {} while {why}", link.name)));
    }
    // Also to undo terms of the peer that this cluster has not been able to take.
    let only_accepts =
        *request == AlterLinkRequest { name: request.name.clone(), allow_wider_access: true, ..Default::default() };
    if terms != link.terms || (shared.peer.newer_terms(link).is_some() && !only_accepts) {
        terms.revision = shared.peer.end.as_ref().map_or(0, |theirs| theirs.terms.revision).max(terms.revision) + 1;
    }
    let access = if request.allow_wider_access {
        suspension::accepted(cx.image, link, &terms)
    } else if let Some(why) = suspension::keeps_from(cx.image, link, &terms) {
        return Err(wrong_state(why));
    } else {
        link.access.clone()
    };
    let next = Link { terms, access, peer: request.peer.clone().unwrap_or_else(|| link.peer.clone()), ..link.clone() };
    links::link(&LinkRecord::from(&next))
}

fn warnings_about(cx: &Cx, shared: &Shared, new: &Terms) -> Vec<String> {
    let (link, old, mut warnings) = (cx.link, &cx.link.terms, Vec::new());
    if let Some(bound) = old.max_lag_ms.filter(|bound| new.max_lag_ms.is_none_or(|new| new > *bound)) {
        warnings.push(match (link.state.owns(), new.max_lag_ms) {
                (true, _) => format!(
                    "this voids the fence: until the mirror hears of it, a failover there waits only for the old bound of {}, \
                     and both clusters could take writes",
                    seconds(bound)
                ),
                (false, None) => "this voids the fence: after a failover, an owner that is disconnected goes on taking writes".to_owned(),
                (false, Some(new)) => format!("a failover now waits for the bound of {}, and a tenth more", seconds(new)),
            });
    }
    if let Some(bound) = new.max_lag_ms.filter(|_| (new.max_lag_ms, new.is_paused) != (old.max_lag_ms, old.is_paused)) {
        if new.is_paused {
            warnings.push(format!("while the link is paused, the owner stops taking writes after {}", seconds(bound)));
        } else if !old.is_paused && shared.confirmed.is_some_and(|asked| asked.age(cx.now) > bound / 2) {
            warnings.push("the mirror is so far behind that the owner will slow down or refuse writes".to_owned());
        } else if link.state.copies() && !partial_cuts::owed_under_bound(cx, shared).is_empty() {
            warnings.push("the owner may refuse writes until the mirror's rewound topics have caught up".to_owned());
        }
    }
    let leaving = topics_of(cx.image, link.id).filter(|topic| !new.selects_topic(&topic.name)).count();
    if leaving > 0 {
        warnings.push(format!("{leaving} topics leave the link; their copies become ordinary topics that take writes"));
    }
    if new != old && !is_kafka(link) && !shared.peer.is_present(cx.now) {
        warnings.push("the other cluster does not answer, and keeps the old terms until it does".to_owned());
    }
    warnings
}

/// Takes an order further. Returns its answer once there is one.
fn carry_out(cx: &mut Cx, shared: &mut Shared, order: &mut Order) -> Result<Option<Response>, ApiError> {
    let link = cx.link;
    let is_idle = shared.record_lane.is_idle(cx.image);
    match (&order.what, order.stage) {
        (What::Create(response), _) => return Ok(shared.memo.is_synced.then(|| Response::Create(response.clone()))),
        (_, Stage::Asking(_)) => {}
        _ if !is_idle => {}
        (What::Delete { .. }, Stage::Ready) => {
            shared.remove_record(cx);
            order.stage = Stage::Commanded;
        }
        (What::Alter(request, checked), Stage::Ready) => {
            let next = altered(cx, shared, request)?;
            // The peer's terms, or a change of roles, may have arrived since the command was given.
            let is_checked = checked
                .as_ref()
                .is_some_and(|checked| checked.turn == next.turn && !selects_more(&checked.terms, &next.terms));
            if !is_checked && !request.allow_wider_access && widening::needs_check(cx.image, link, &next.terms) {
                return Err(wrong_state(format!("link {} has changed meanwhile; try again", link.name)));
            }
            order.warnings = warnings_about(cx, shared, &next.terms);
            if next == *link {
                return Ok(Some(Response::Alter(AlterLinkResponse { link: Some(link.into()), warnings: Vec::new() })));
            }
            shared.set_record(cx, next);
            order.stage = Stage::Commanded;
        }
        (_, Stage::Commanded) => {
            if let Some(error) = &shared.record_lane.error {
                return Err(error.clone());
            }
            let response = AlterLinkResponse { link: Some(link.into()), warnings: order.warnings.clone() };
            // A deletion is answered when the link has left the image.
            return Ok(matches!(order.what, What::Alter(..)).then_some(Response::Alter(response)));
        }
    }
    Ok(None)
}
