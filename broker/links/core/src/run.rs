//! One link as its coordinator runs it, at either end.
//!
//! * State: what is stored (memo, latest switch, cut), and the latest answers of the peer and the brokers.
//! * Every input only updates that state. [`Run::advance`] then works out what is missing and asks for it. No step relies on an
//!   earlier one having been seen, so the next coordinator continues from the image and the log, and a lost job is given again.
//! * Invariants: a mirror opens only after the owner has said that it has become the mirror, or by a failover. An owner that
//!   has stored the mirror's confirmation of its last cut never reopens in that turn; one that has not can always do so.

mod copying;
mod describe;
mod opening;
mod orders;
mod owning;
mod peer;
mod problems;
mod repairs;
mod steering;
mod switches;
mod tombstones;

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LinkId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState, PeerKind};
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::cuts::v1::{GroupOffsets, TransactionalId};
use protocol::rpc::pb::link::v1::SyncResponse;
use protocol::rpc::pb::links::v1::coordinator_response::Response;

use crate::context::{Cx, Moment, Out};
use crate::effects::Done;
use crate::grants::{Grants, Word};
use crate::imports::Imports;
use crate::inspect;
use crate::lane::Lane;
use crate::limits::{IDLE_ROUND_MS, SILENCE_MS};
use crate::store::{Kind, Store, key};
use crate::stored::{Memo, StoredCut, Switch};
use crate::survey::{Gather, Seen};

#[derive(Debug, Default)]
pub(crate) struct Run {
    /// When it wants its next step without an input.
    pub(crate) wake: Option<Millis>,
    /// When this coordinator took the link on.
    began: Millis,
    /// The link at the last step.
    link: Link,
    /// When this coordinator first saw the link's state, and in which image.
    state_since: Millis,
    state_batch: u64,

    memo: Memo,
    switch: Option<Switch>,
    /// When this coordinator began or took on the switch.
    switch_since: Millis,
    /// At an owner only for partitions that a failover has left waiting, and while it hands the link over.
    cut: Option<StoredCut>,
    /// When the last stored or confirmed cut was asked for.
    confirmed: Option<Moment>,
    /// No broker of the owner has taken part in a cut after this time that it could learn to be confirmed.
    fence_from: Millis,
    /// Since when nothing is held back, and when a broker was last short of room.
    unheld_since: Millis,
    short_of_room_at: Option<Millis>,

    /// Changes of the link's record, the last of them, and changes of its partitions.
    record_lane: Lane,
    last_set: Option<Link>,
    partition_lane: Lane,

    survey: Option<Gather>,
    survey_at: Millis,
    seen: Seen,
    grants: Grants,
    offsets: Imports<GroupOffsets>,
    transactional_ids: Imports<TransactionalId>,
    is_forgetting: bool,

    peer: peer::Peer,
    owner: owning::Owner,
    mirror: copying::Mirror,
    repairs: repairs::Repairs,
    opening: opening::Opening,
    dry_runs: Vec<opening::DryRun>,
    order: Option<orders::Order>,
    faults: problems::Faults,
}

impl Run {
    pub(crate) fn load(store: &mut Store, out: &mut Out, link: LinkId) -> Self {
        let now = out.now;
        let mut run = Self {
            began: now.mono,
            memo: store.get(&key(Kind::Memo, link, &[])).unwrap_or_default(),
            switch: store.get(&key(Kind::Switch, link, &[])),
            switch_since: now.mono,
            cut: store.load_cut(out, link),
            // The last coordinator's clock means nothing here, so the fence of a failover counts from now.
            fence_from: now.mono,
            unheld_since: now.mono,
            ..Self::default()
        };
        let starts = store.named(Kind::Starts, link).into_iter();
        run.repairs.starts = starts.filter_map(|(name, starts)| Some((topic_id(&name).ok()?, starts))).collect();
        run
    }

    /// Answers those who wait for a link that is gone.
    pub(crate) fn end(self, image: &MetadataImage, out: &mut Out) {
        let gone = || ApiError::new(ErrorCode::UnknownLink, format!("link {} has been deleted", self.link.name));
        if let Some(held) = &self.owner.held {
            let response = SyncResponse { identity: Some(inspect::identity(image)), ..SyncResponse::default() };
            out.reply(held.incoming.id, Ok(Response::Sync(response)));
        }
        for dry_run in &self.dry_runs {
            out.reply(dry_run.id, Err(gone()));
        }
        let error = self.peer.rejection.clone().unwrap_or_else(gone);
        if let Some(order) = self.order {
            order.end(out, error);
        }
    }

    fn remember(&self, cx: &mut Cx, store: &mut Store) {
        store.put(cx.out, key(Kind::Memo, cx.link.id, &[]), &self.memo);
    }

    /// Notes a change of the link's record, and drops what was learnt for the old one.
    pub(crate) fn observe(&mut self, cx: &mut Cx, store: &mut Store) {
        let (link, now) = (cx.link, cx.now);
        if *link == self.link {
            return;
        }
        let old = std::mem::replace(&mut self.link, link.clone());
        self.owner.step_changed();
        self.peer.is_urgent = true;
        if old.holds_back {
            self.unheld_since = now.mono;
        }
        if self.memo.turn != link.turn {
            (self.memo.turn, self.memo.confirmed_wall) = (link.turn, now.wall);
        }
        if link.state.copies() {
            self.widen_fence(link.terms.max_lag_ms);
        }
        if link.is_mirrored || link.state == LinkState::Mirroring {
            self.memo.disputed_turn = 0;
        }
        if old.step == 0 || (old.state, old.turn) != (link.state, link.turn) {
            self.enter(cx, &old);
        }
        self.remember(cx, store);
    }

    /// Begins a state. `old` has step 0 if this coordinator has not seen the link before.
    fn enter(&mut self, cx: &mut Cx, old: &Link) {
        let (link, now) = (cx.link, cx.now);
        (self.state_since, self.state_batch) = (now.mono, cx.image.batch_no.0);
        (self.survey, self.survey_at, self.is_forgetting) = (None, 0, false);
        self.opening = opening::Opening::new(now);
        self.mirror.standstill = None;
        self.faults = problems::Faults::default();
        let holds_copy = |link: &Link| link.state.copies() || link.state == LinkState::Stopping;
        if old.step != 0 && holds_copy(old) == holds_copy(link) && old.state.owns() == link.state.owns() {
            return;
        }
        // The role has changed.
        (self.mirror, self.offsets, self.transactional_ids) = Default::default();
        (self.confirmed, self.fence_from) = (None, now.mono);
        self.owner.role_changed();
        if !holds_copy(link) {
            (self.memo.fence_ms, self.memo.is_fence_sure) = (0, false);
            self.memo.recopies.clear();
            self.memo.catch_ups.clear();
        } else if let Some(cut) = &self.cut {
            let asked = Moment::of_wall(cut.head.asked_wall, now);
            self.confirmed = Some(asked);
            self.mirror.resume(cut, asked);
            self.grants.set_keep(cut.ends());
        }
    }

    pub(crate) fn done(&mut self, cx: &mut Cx, store: &mut Store, done: Done) {
        let now = cx.now;
        match done {
            Done::Peer(job, result) if self.order.as_ref().is_some_and(|order| order.waits_for(job)) => {
                self.order_answered(cx, result);
            }
            Done::Peer(job, result) => self.answered(cx, store, job, result),
            Done::PeerFound(job, name) => self.peer.found(job, name, now),
            Done::Command(job, result) => {
                for lane in self.lanes() {
                    lane.done(job, &result, now);
                }
            }
            Done::Broker(job, result) => {
                let mut answer = Some(result);
                self.offsets.done(job, &answer, now);
                self.transactional_ids.done(job, &answer, now);
                self.grants.done(job, &mut answer, now);
                self.cut_answered(cx, job, &mut answer);
                let probes = self.opening.probe.iter_mut().chain(self.dry_runs.iter_mut().map(|run| &mut run.probe));
                for gather in probes.map(|probe| &mut probe.gather).chain(&mut self.survey) {
                    gather.done(job, &mut answer);
                }
            }
        }
    }

    fn lanes(&mut self) -> [&mut Lane; 4] {
        [&mut self.record_lane, &mut self.partition_lane, &mut self.mirror.catalog_lane, &mut self.peer.prefix_lane]
    }

    /// Does all that can be done now. Each part may enable those after it, and none those before it.
    pub(crate) fn advance(&mut self, cx: &mut Cx, store: &mut Store) {
        for lane in self.lanes() {
            lane.pump(cx);
        }
        self.obey(cx, store);
        self.follow_catalog(cx);
        self.look(cx, store);
        self.conclude(cx, store);
        self.open(cx, store);
        self.import(cx, store);
        let word = self.word(cx);
        self.grants.advance(cx, word);
        self.steer(cx, store);
        self.call(cx);
        self.serve(cx);
    }

    /// Surveys the brokers, one survey at a time.
    fn look(&mut self, cx: &mut Cx, store: &mut Store) {
        let (image, link) = (cx.image, cx.link);
        if let Some(survey) = &self.survey {
            // One permit is enough, so a broker that hangs does not keep the others closed.
            let mut permits = survey.answers.iter().filter_map(|(_, answer)| answer.survey.as_ref()?.permit_turn);
            if permits.any(|turn| turn == link.turn) {
                self.owner.permitted_turn = link.turn;
            }
        }
        if let Some(survey) = self.survey.take_if(|survey| survey.is_complete(image)) {
            let earlier = std::mem::replace(&mut self.seen, Seen::of(survey.answers, image, self.state_batch));
            self.survey_at = self.survey_at.min(cx.now.mono + IDLE_ROUND_MS);
            if self.seen.short_of_room.is_some() {
                self.short_of_room_at = Some(cx.now.mono);
            }
            if link.state.copies() {
                self.seen.keep_source_ends(&earlier);
                self.copy(cx, store);
            }
            self.sum_up(cx);
        }
        // A failover has surveys of its own.
        if self.survey.is_none() && link.state != LinkState::Stopping && cx.is_due(self.survey_at) {
            let brokers = image.brokers.iter().filter(|broker| !broker.is_fenced()).map(|broker| broker.id);
            (self.survey, self.survey_at) = (Some(Gather::survey(cx, brokers)), Millis::MAX);
        }
    }

    /// Runs the imports. A former owner forgets the link's transactional ids, or it would later hand out old producer epochs.
    fn import(&mut self, cx: &mut Cx, store: &mut Store) {
        let link = cx.link;
        let is_former = link.state == LinkState::Fenced || (link.state.copies() && link.turn > 1);
        if is_former && self.memo.forgotten_turn < link.turn && !link.terms.transactional_ids.0.is_empty() {
            if !std::mem::replace(&mut self.is_forgetting, true) {
                self.transactional_ids.want_anew(Vec::new());
            } else if self.transactional_ids.is_done() {
                self.memo.forgotten_turn = link.turn;
                self.remember(cx, store);
            }
        }
        self.offsets.advance(cx);
        self.transactional_ids.advance(cx);
    }

    /// What brokers are told besides offsets and the directory.
    fn word(&self, cx: &mut Cx) -> Word {
        let link = cx.link;
        if link.state.owns() {
            let turn = self.may_write(cx.image, link).then_some(link.turn);
            return Word { turn, confirmed_cut: self.owner.confirmed_cut(link), is_owner_open: false };
        }
        let is_open = match &self.peer.end {
            Some(theirs) => theirs.state.takes_writes() && theirs.turn >= link.turn,
            None => is_kafka(link),
        };
        let is_present = self.peer.heard_at.is_some_and(|at| !cx.is_due(at + SILENCE_MS));
        Word { is_owner_open: is_open && is_present, ..Word::default() }
    }
}

fn is_kafka(link: &Link) -> bool {
    link.peer_kind == PeerKind::Kafka
}

/// Whether a cluster in this state is the owner, or is about to be.
fn claims(state: LinkState) -> bool {
    state.owns() || state == LinkState::Stopping
}
