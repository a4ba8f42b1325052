//! Answers the other cluster. At the owner that means taking cuts, and acting on what the mirror confirms.
//!
//! Invariants: the cut in an answer was begun after the request arrived, under the record that the answer has, and only once every
//! broker needs a permit. A last cut is taken while every broker has the link closed, all logs are settled and no transaction is open.

use cuts::{Asks, Cutter};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::rpc::links::link_id_bytes;
use protocol::rpc::pb::cuts::v1::{Cut, PartitionEnd, Scope};
use protocol::rpc::pb::link::v1::{Catalog, SyncResponse};
use protocol::rpc::pb::links::v1::{broker_request::Request, coordinator_response::Response};
use std::collections::BTreeMap;

use super::Run;
use crate::catalog::{self, Reader};
use crate::context::{Cx, Moment, Trouble, is_running, mix, name_of, partitions_of};
use crate::effects::{JobId, Now, RequestId};
use crate::exchange::{Incoming, check_identity};
use crate::inspect;
use crate::limits::{CUT_PATIENCE_MS, POLL_MS, RETRY_MS, SYNC_HOLD_MS};
use crate::pending::{self, Pending};
use crate::store::Store;
use crate::survey::Answer;

/// A Sync that has not been answered yet.
#[derive(Debug)]
pub(super) struct Held {
    pub(super) incoming: Incoming,
    since: Millis,
    /// The latest cut for it, or why there is none.
    cut: Option<Result<Taken, String>>,
}

#[derive(Debug)]
struct Taken {
    cut: Cut,
    checked: Pending,
    history: u64,
    /// What keeps it from being the last cut.
    not_last: Option<String>,
}

#[derive(Debug)]
struct Cutting {
    cutter: Cutter,
    began: Now,
    step: u64,
    /// None: it is the cut with which the bound begins.
    for_request: Option<RequestId>,
    asked: BTreeMap<JobId, BrokerId>,
}

#[derive(Debug, Default)]
pub(super) struct Owner {
    pub(super) held: Option<Held>,
    cutting: Option<Cutting>,
    cut_at: Millis,
    pub(super) no_cut: Trouble,
    /// A turn in which a running broker has a permit, or for which an operator has vouched.
    pub(super) permitted_turn: u64,
    /// A cut that counts as confirmed until the mirror has had the time to confirm one.
    pub(super) baseline: Option<u64>,
    confirmed_cut: u64,
    /// Of the latest cut under the present record.
    pub(super) open_transactions: Option<u64>,
    pub(super) not_last: Option<String>,
    /// The last cut, if it is the latest that the mirror was given.
    pub(super) last: Option<Pending>,
    pub(super) groups: u64,
    /// With the number of its image, and its reader.
    catalog: Option<((u64, bool, String), Catalog)>,
}

impl Owner {
    pub(super) fn step_changed(&mut self) {
        (self.baseline, self.open_transactions, self.not_last, self.last) = (None, None, None, None);
        self.cut_at = 0;
        if let Some(held) = &mut self.held {
            held.cut = None;
        }
    }

    pub(super) fn role_changed(&mut self) {
        (self.confirmed_cut, self.catalog) = (0, None);
        self.no_cut.clear();
    }

    pub(super) fn confirmed_cut(&self, link: &Link) -> u64 {
        if link.is_mirrored { self.confirmed_cut } else { self.baseline.unwrap_or(0) }
    }

    pub(super) fn catalog(&mut self, cx: &Cx, incoming: &Incoming) -> &Catalog {
        let made_for = (cx.image.batch_no.0, incoming.is_encrypted, incoming.login.clone());
        self.catalog.take_if(|(key, _)| *key != made_for);
        let make = || {
            let reader = Reader { is_encrypted: incoming.is_encrypted, login: &incoming.login };
            (made_for, catalog::of_image(cx.image, &cx.link.terms, Some(cx.link.id), &reader))
        };
        &self.catalog.get_or_insert_with(make).1
    }
}

/// A number that changes whenever a partition of the link may have lost committed records.
fn history(image: &MetadataImage, link: &Link) -> u64 {
    let losses = partitions_of(image, link.id).filter_map(|(at, partition)| {
        let (high, low) = at.topic.0.as_u64_pair();
        let epoch = u64::from(partition.unclean_epoch?.0);
        Some(mix(mix(high ^ mix(low)) ^ ((epoch << 32) | u64::from(at.partition))))
    });
    losses.fold(mix(mix(image.cluster.incarnation) ^ link.turn), u64::wrapping_add)
}

impl Run {
    /// Whether this cluster is known to be the owner in its turn.
    pub(super) fn may_write(&self, image: &MetadataImage, link: &Link) -> bool {
        let is_known = self.peer.end.is_some() || self.owner.permitted_turn == link.turn;
        is_known && self.peer.outranking(image, link).is_none()
    }

    /// Takes a Sync of the peer.
    pub(crate) fn called(&mut self, cx: &mut Cx, store: &mut Store, mut incoming: Incoming) {
        let link = cx.link;
        if let Err(error) = check_identity(link, &incoming.from) {
            return cx.out.reply_now(incoming.id, Err(error));
        }
        let confirmed =
            incoming.request.confirmed.take().map(|cut| pending::ends(cut.topics).map(|ends| (cut.id, ends)));
        let confirmed = match confirmed.transpose() {
            Ok(confirmed) => confirmed,
            Err(error) => return cx.out.reply_now(incoming.id, Err(error)),
        };
        let mut held = Held { incoming, since: cx.now.mono, cut: None };
        // A rival is answered before this end is fenced, or it would never learn that there were two owners.
        if !self.hear(cx, store, &held.incoming.from, Some(&held.incoming.theirs)) || self.peer.is_rival(link) {
            return self.answer(cx, held);
        }
        if held.incoming.request.is_deleted {
            // A mirror that went with its owner would make its topics writable without a cut.
            self.peer.has_dismissed_us |= link.state.owns() && !held.incoming.theirs.state.owns();
            self.peer.is_gone = true;
            held.incoming.request.wants_cut = false;
        } else if link.state.owns() && self.peer.is_mirror(link) {
            self.peer.called_at = Some(cx.now.mono);
            let id = confirmed.as_ref().map(|(id, _)| *id);
            if let Some((id, ends)) = confirmed.filter(|(id, _)| link.is_mirrored && *id != self.owner.confirmed_cut) {
                self.owner.confirmed_cut = id;
                let offsets = |ends: Vec<PartitionEnd>| ends.iter().map(|end| end.high_watermark).collect();
                self.grants.set_keep(ends.into_iter().map(|(topic, ends)| (topic, offsets(ends))).collect());
                let asked = Moment::ago(held.incoming.request.rpo_ms.unwrap_or(0), cx.now);
                self.note_confirmed(cx, store, asked);
            }
            self.asked_to_switch(cx, store, &held.incoming, id);
        }
        if let Some(older) = self.owner.held.replace(held) {
            self.answer(cx, Held { cut: None, ..older });
        }
    }

    /// Answers the Sync that is held, once there is nothing more to wait for.
    pub(super) fn serve(&mut self, cx: &mut Cx) {
        let link = cx.link;
        self.give_up_on_fenced(cx);
        let awaits_permits = link.state == LinkState::Owning && !link.is_mirrored && self.peer.is_mirror(link);
        if awaits_permits
            && link.terms.max_lag_ms.is_some()
            && self.owner.baseline.is_none()
            && self.peer.is_present(cx.now)
        {
            self.begin_cut(cx, None);
        }
        let Some(held) = &self.owner.held else { return };
        let (id, since) = (held.incoming.id, held.since);
        let is_late = cx.is_due(since + SYNC_HOLD_MS);
        let is_changing = awaits_permits
            || !self.record_lane.is_idle(cx.image)
            || matches!(link.state, LinkState::TakingOver | LinkState::Stopping);
        if is_changing && !is_late {
            return;
        }
        let may_cut = link.state.owns() && link.is_mirrored && self.peer.is_mirror(link) && !self.has_handed_over(link);
        if held.incoming.request.wants_cut && may_cut && !cx.is_due(since + CUT_PATIENCE_MS) {
            // During a switchover the answer waits for the last cut, but not for so long that the bound is reached.
            let is_enough = |owner: &Owner| match owner.held.as_ref().and_then(|held| held.cut.as_ref()) {
                None => false,
                Some(Ok(taken)) if taken.not_last.is_none() => true,
                Some(_) => link.state == LinkState::Owning || is_late,
            };
            if !is_enough(&self.owner) {
                self.begin_cut(cx, Some(id));
            }
            if !is_enough(&self.owner) {
                return;
            }
        }
        if let Some(held) = self.owner.held.take() {
            self.answer(cx, held);
        }
    }

    fn answer(&mut self, cx: &mut Cx, held: Held) {
        let (image, link, request) = (cx.image, cx.link, &held.incoming.request);
        let identity = Some(inspect::identity(image));
        let mut response = SyncResponse { identity, link: Some(link.into()), ..SyncResponse::default() };
        match held.cut {
            Some(Ok(Taken { mut cut, checked, history, not_last })) => {
                response.is_last_cut = not_last.is_none();
                if !response.is_last_cut {
                    cut.transactional_ids.clear();
                }
                self.owner.last = response.is_last_cut.then_some(checked);
                (response.cut, response.history) = (Some(cut), history);
            }
            Some(Err(why)) => response.no_cut = why,
            None if request.wants_cut => response.no_cut = self.why_no_cut(link),
            None => {}
        }
        if link.state.owns() {
            response.directory = Some(catalog::directory(image, link));
            if held.incoming.theirs.state.copies() {
                let catalog = self.owner.catalog(cx, &held.incoming);
                response.catalog = (catalog.hash != request.catalog_hash).then(|| catalog.clone());
            }
        }
        if let Some(switch) = self.switch.as_ref().filter(|switch| switch.report.id == request.switchover) {
            response.no_switchover.clone_from(&switch.report.failure);
        }
        cx.out.reply(held.incoming.id, Ok(Response::Sync(response)));
    }

    fn why_no_cut(&self, link: &Link) -> String {
        if !link.state.owns() || !self.peer.is_mirror(link) {
            return format!("the other cluster is {} in turn {}", link.state.name(), link.turn);
        }
        let known = self.owner.no_cut.latest().or(self.record_lane.trouble.latest());
        known.unwrap_or("a broker of the source has not answered in time").to_owned()
    }

    fn begin_cut(&mut self, cx: &mut Cx, for_request: Option<RequestId>) {
        let link = cx.link;
        if self.owner.cutting.is_some() || !cx.is_due(self.owner.cut_at) {
            return;
        }
        // The mirror may come to store this cut instead, so the one before can no longer hand the link over.
        self.owner.last = None;
        let transactional_ids =
            if link.state == LinkState::Closed { link.terms.transactional_ids.0.clone() } else { Vec::new() };
        let scope = Scope {
            holder: link_id_bytes(link.id),
            groups: link.terms.groups.0.clone(),
            transactional_ids,
            known: Vec::new(),
        };
        match Cutter::begin(cx.out.unique(), scope, cx.image, cx.now.mono) {
            Ok((cutter, asks)) => {
                let asked = ask(cx, asks);
                self.owner.cutting = Some(Cutting { cutter, began: cx.now, step: link.step, for_request, asked });
            }
            Err(error) => self.cut_ended(cx, for_request, Err(error.to_string())),
        }
    }

    /// A cut does not wait until a request to a dead broker has timed out.
    fn give_up_on_fenced(&mut self, cx: &mut Cx) {
        let image = cx.image;
        let lost = |cutting: &Cutting| {
            cutting.asked.iter().find(|(_, broker)| !is_running(image, **broker)).map(|(job, _)| *job)
        };
        while let Some(job) = self.owner.cutting.as_ref().and_then(lost) {
            self.cut_answered(cx, job, &mut Some(Err(ApiError::new(ErrorCode::NotReachable, "it has been fenced"))));
        }
    }

    pub(super) fn cut_answered(&mut self, cx: &mut Cx, job: JobId, answer: &mut Answer) {
        let Some(cutting) = &mut self.owner.cutting else { return };
        let Some(from) = cutting.asked.remove(&job) else { return };
        let none = || ApiError::new(ErrorCode::Internal, "its answer has no cut");
        let result = answer.take().unwrap_or_else(|| Err(none())).and_then(|response| response.cut.ok_or_else(none));
        let progress = cutting.cutter.answered(from, result, cx.image, cx.now.mono);
        cutting.asked.extend(ask(cx, progress.asks));
        let Some(outcome) = progress.outcome else { return };
        let (began, step, for_request) = (cutting.began, cutting.step, cutting.for_request);
        self.owner.cutting = None;
        if step == cx.link.step {
            let taken = outcome.map_err(|error| error.to_string()).and_then(|cut| self.judge(cx, cut, began));
            self.cut_ended(cx, for_request, taken);
        }
    }

    fn judge(&self, cx: &Cx, cut: Cut, began: Now) -> Result<Taken, String> {
        let (image, link) = (cx.image, cx.link);
        let checked = Pending::new(cut.clone(), began, &link.terms, &link.terms).map_err(|error| error.message)?;
        // The history is read from this image, which must know every election that the cut has seen.
        let is_known = |at, epoch: u32| image.topics.partition(at).is_some_and(|known| known.leader_epoch.0 >= epoch);
        if let Some((at, _)) = checked.iter().find(|(at, end)| !is_known(*at, end.leader_epoch)) {
            return Err(format!("{} has just changed its leader", name_of(image, at)));
        }
        let not_last = if cut.open_transactions > 0 {
            Some(format!("open transactions to end ({} left)", cut.open_transactions))
        } else if let Some(topic) = checked.head.unmarked_topics.first() {
            Some(format!("the deleted topic {topic} to be restored, since it lacks the marker of a commit"))
        } else if link.state != LinkState::Closed || cut.batch_no < self.state_batch {
            Some("all brokers to close the link".to_owned())
        } else {
            let unsettled = checked.iter().find(|(_, end)| !end.is_settled);
            unsettled.map(|(at, _)| format!("the replicas of {} to have all its records", name_of(image, at)))
        };
        Ok(Taken { cut, checked, history: history(image, link), not_last })
    }

    fn cut_ended(&mut self, cx: &mut Cx, for_request: Option<RequestId>, taken: Result<Taken, String>) {
        let is_switching = cx.link.state != LinkState::Owning;
        match &taken {
            Ok(taken) => {
                self.owner.no_cut.clear();
                self.owner.open_transactions = Some(taken.cut.open_transactions);
                self.owner.not_last.clone_from(&taken.not_last);
                self.owner.groups = taken.checked.groups.len() as u64;
                self.owner.cut_at = cx.now.mono + if is_switching { POLL_MS } else { 0 };
                if for_request.is_none() {
                    self.owner.baseline = Some(taken.cut.id);
                    self.confirmed = Some(Moment::at(taken.checked.asked.mono));
                }
            }
            Err(why) => {
                self.owner.no_cut.note(cx.now, why.clone());
                self.owner.cut_at = cx.now.mono + if is_switching { POLL_MS } else { RETRY_MS };
                // No answer of a broker follows a cut that could not begin.
                cx.is_due(self.owner.cut_at);
            }
        }
        if let Some(held) = self.owner.held.as_mut().filter(|held| Some(held.incoming.id) == for_request) {
            held.cut = Some(taken);
        }
    }
}

fn ask(cx: &mut Cx, asks: Asks) -> BTreeMap<JobId, BrokerId> {
    asks.into_iter().map(|(to, request)| (cx.ask_broker(to, Request::Cut(request)), to)).collect()
}
