//! Begins and ends switches, and keeps their reports.
//!
//! A switch is an order in the log. It is written before the link's state changes, and `steering` moves the state to where the order
//! wants it, or back if the order has ended with a failure.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::TopicId;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use protocol::rpc::pb::links::v1::coordinator_response::Response;
use protocol::rpc::pb::links::v1::{
    CopyState, PartitionOutcome, SwitchKind, SwitchLinkRequest, SwitchLinkResponse, SwitchReport,
};
use std::collections::BTreeMap;

use super::copying::{deleted_topics, to_store};
use super::opening::{Aim, DryRun, Probe};
use super::{Run, claims, is_kafka};
use crate::context::{Cx, Moment, name_of, numbered, partitions_of, seconds, since_wall, topics_of};
use crate::effects::RequestId;
use crate::exchange::Incoming;
use crate::limits::{
    CLOSED_MS_MAX, DRY_RUNS_MAX, OUTCOMES_MAX, OWNER_PATIENCE_MS, SILENCE_MS, SWITCHOVER_MS_MAX, SWITCHOVER_RPO_MS_MAX,
};
use crate::store::{Kind, Store, key};
use crate::stored::{StoredCut, Switch};

pub(super) fn wrong_state(message: String) -> ApiError {
    ApiError::new(ErrorCode::WrongLinkState, message)
}

/// Adds what has been found about partitions. What is found again is not counted again.
pub(super) fn add_outcomes(report: &mut SwitchReport, outcomes: Vec<PartitionOutcome>) {
    let listed = std::mem::take(&mut report.outcomes).into_iter();
    let mut all: BTreeMap<_, _> = listed.map(|old| ((old.topic.clone(), old.partition), old)).collect();
    for new in outcomes {
        let old = all.entry((new.topic.clone(), new.partition)).or_default();
        // In a log that has been rewound, the rewound records look lost.
        let lost = new.lost_records.saturating_sub(if new.rewound_records == 0 { old.rewound_records } else { 0 });
        let merged = PartitionOutcome {
            end: if new.is_waiting { new.end.max(old.end) } else { new.end },
            lost_records: old.lost_records.max(lost),
            rewound_records: old.rewound_records.max(new.rewound_records),
            aborted_transactions: old.aborted_transactions.max(new.aborted_transactions),
            ..new
        };
        report.lost_records = report.lost_records.saturating_add(merged.lost_records - old.lost_records);
        report.rewound_records = report.rewound_records.saturating_add(merged.rewound_records - old.rewound_records);
        report.aborted_transactions += u64::from(merged.aborted_transactions - old.aborted_transactions);
        *old = merged;
    }
    report.outcomes = all.into_values().collect();
    if report.outcomes.len() > OUTCOMES_MAX {
        report
            .outcomes
            .sort_by_key(|of| (!of.is_waiting, of.rewound_records == 0, of.lost_records == 0, !of.is_incomplete));
        report.outcomes.truncate(OUTCOMES_MAX);
        report.outcomes.sort_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
    }
}

/// Whether a command asks for what a switch does. `--keep-all` may have been added to any failover.
fn has_options_of(switch: &Switch, request: &SwitchLinkRequest) -> bool {
    switch.keeps_all == request.keep_all && (switch.keeps_all || switch.report.is_at_cut == request.at_cut)
}

/// A switch that begins now.
fn new_switch(cx: &mut Cx, kind: SwitchKind, turn: u64) -> Switch {
    let report = SwitchReport {
        id: cx.out.unique(),
        kind: kind.into(),
        turn,
        began_ms: cx.now.wall.max(0).unsigned_abs(),
        is_atomic: kind == SwitchKind::Switchover,
        partitions: topics_of(cx.image, cx.link.id).map(|topic| topic.partitions.len() as u64).sum(),
        ..SwitchReport::default()
    };
    Switch { report, uses_cut: cx.link.state.copies(), ..Switch::default() }
}

/// Fills in the report of a switchover, which leaves every log as the cut has it.
fn add_ends(cx: &Cx, report: &mut SwitchReport, cut: &StoredCut) {
    let outcomes = topics_of(cx.image, cx.link.id).flat_map(|topic| {
        numbered(topic).map(|(at, _)| PartitionOutcome {
            topic: topic.name.clone(),
            partition: at.partition,
            end: cut.end(at).unwrap_or(0),
            ..PartitionOutcome::default()
        })
    });
    add_outcomes(report, outcomes.collect());
    report.groups = cut.groups.len() as u64;
}

/// Names a partition that may have to store groups or transactional ids of the link, and has no leader.
fn leaderless_coordinator(cx: &Cx) -> Option<String> {
    let terms = &cx.link.terms;
    let needed = [(OFFSETS_TOPIC, &terms.groups), (TRANSACTIONS_TOPIC, &terms.transactional_ids)];
    let names = needed.into_iter().filter(|(_, patterns)| !patterns.0.is_empty()).map(|(name, _)| name);
    let mut partitions = names.filter_map(|name| cx.image.topics.by_name(name)).flat_map(numbered);
    let (at, _) = partitions.find(|(_, partition)| partition.leader.is_none())?;
    Some(format!("{} has no leader", name_of(cx.image, at)))
}

impl Run {
    /// The switch that has not ended, if it is of this kind.
    pub(super) fn running(&self, kind: SwitchKind) -> Option<&Switch> {
        self.switch.as_ref().filter(|switch| !switch.report.has_ended && switch.report.kind() == kind)
    }

    pub(super) fn is_giving(&self) -> bool {
        self.running(SwitchKind::Switchover).is_some_and(|switch| switch.is_giving)
    }

    /// Whether the mirror has confirmed the last cut since the link was closed.
    pub(super) fn has_handed_over(&self, link: &Link) -> bool {
        let is_handed = self.running(SwitchKind::Switchover).is_some_and(|switch| switch.handed_step == link.step);
        is_handed && link.state == LinkState::Closed
    }

    /// The turn in which the old owner has become the mirror, if it has and this cluster has its last cut.
    pub(super) fn handed_turn(&self, link: &Link) -> Option<u64> {
        let theirs = self.peer.end.as_ref().filter(|theirs| theirs.state.copies() && theirs.turn > link.turn)?;
        (link.state.copies() && self.cut.as_ref()?.head.is_last).then_some(theirs.turn)
    }

    pub(super) fn set_switch(&mut self, cx: &mut Cx, store: &mut Store, switch: Switch) {
        store.put(cx.out, key(Kind::Switch, cx.link.id, &[]), &switch);
        self.switch = Some(switch);
    }

    fn begin_switch(&mut self, cx: &mut Cx, store: &mut Store, switch: Switch) {
        self.switch_since = cx.now.mono;
        self.set_switch(cx, store, switch);
    }

    /// Adds to the report of the latest switch, if that is of this kind.
    pub(super) fn report(&mut self, cx: &mut Cx, store: &mut Store, kind: SwitchKind, outcomes: Vec<PartitionOutcome>) {
        if let Some(mut switch) = self.switch.take_if(|switch| switch.report.kind() == kind && !outcomes.is_empty()) {
            add_outcomes(&mut switch.report, outcomes);
            self.set_switch(cx, store, switch);
        }
    }

    pub(super) fn end_switch(&mut self, cx: &mut Cx, store: &mut Store, failure: Option<String>) {
        let Some(mut switch) = self.switch.take_if(|switch| !switch.report.has_ended) else { return };
        let report = &mut switch.report;
        report.has_ended = true;
        report.took_ms = since_wall(i64::try_from(report.began_ms).unwrap_or(i64::MAX), cx.now);
        (report.turn, report.failure) = (cx.link.turn, failure.unwrap_or_default());
        self.set_switch(cx, store, switch);
    }

    /// Carries out an operator's command.
    pub(crate) fn switch(
        &mut self,
        cx: &mut Cx,
        store: &mut Store,
        id: RequestId,
        request: &SwitchLinkRequest,
    ) -> Result<(), ApiError> {
        let kind = request.kind();
        if request.keep_all && kind != SwitchKind::Failover {
            return Err(ApiError::bad(ErrorCode::InvalidRequest, "keep_all", true, "only with a failover"));
        }
        if request.at_cut && (request.keep_all || kind != SwitchKind::Failover) {
            return Err(ApiError::bad(
                ErrorCode::InvalidRequest,
                "at_cut",
                true,
                "only with a failover without keep_all",
            ));
        }
        // A command that is repeated because its answer was lost finds its switch.
        let same = self.running(kind).filter(|switch| !switch.is_giving && has_options_of(switch, request));
        if let Some(switch) = same.filter(|_| !request.dry_run) {
            cx.out.reply(id, Ok(Response::Switch(SwitchLinkResponse { report: Some(switch.report.clone()) })));
            return Ok(());
        }
        if let Some(report) = self.stop_waiting(cx, store, request) {
            cx.out.reply(id, Ok(Response::Switch(SwitchLinkResponse { report: Some(report) })));
            return Ok(());
        }
        if matches!(kind, SwitchKind::Switchover | SwitchKind::Resync) && self.expects_owner_soon(cx) {
            // Brokers ask again after this error, as they do while the coordinator moves.
            let text = format!("link {} is waiting for an answer of its owner", cx.link.name);
            return Err(ApiError::new(ErrorCode::NotCoordinator, text));
        }
        let mut switch = match kind {
            SwitchKind::Switchover => self.plan_switchover(cx, request.dry_run)?,
            SwitchKind::Failover => self.plan_failover(cx, request)?,
            SwitchKind::Resync => self.plan_resync(cx, request.dry_run)?,
            SwitchKind::Cancel => self.plan_cancel(cx)?,
            SwitchKind::Reopen => self.plan_reopen(cx)?,
            SwitchKind::Unspecified => {
                let limit = "switchover, failover, resync, cancel or reopen";
                return Err(ApiError::bad(ErrorCode::InvalidRequest, "kind", request.kind, limit));
            }
        };
        if request.dry_run {
            (switch.report.id, switch.report.has_ended) = (0, true);
        }
        let report = switch.report.clone();
        match kind {
            SwitchKind::Failover if request.dry_run => return self.begin_dry_run(cx, id, switch),
            _ if request.dry_run => {}
            SwitchKind::Cancel => self.end_switch(cx, store, Some("an operator has cancelled it".to_owned())),
            _ => self.commit_to(cx, store, switch),
        }
        cx.out.reply(id, Ok(Response::Switch(SwitchLinkResponse { report: Some(report) })));
        Ok(())
    }

    /// Whether it is too early to say that there is no owner. Calls also fail while a coordinator moves, here or there. And the word that
    /// has just ended this cluster's turn may be from before the peer had opened.
    fn expects_owner_soon(&self, cx: &Cx) -> bool {
        let link = cx.link;
        let is_calling = matches!(link.state, LinkState::Mirroring | LinkState::Fenced) && !link.peer.is_empty();
        let is_opening = |theirs: &Link| matches!(theirs.state, LinkState::TakingOver | LinkState::Stopping);
        let since = match self.peer.is_present(cx.now) {
            false => Some(self.peer.heard_at.unwrap_or(self.began)),
            true => self.peer.end.as_ref().is_some_and(is_opening).then_some(self.state_since),
        };
        is_calling && since.is_some_and(|since| cx.now.mono < since + OWNER_PATIENCE_MS)
    }

    /// Why the peer does not count as the owner. None if it does.
    fn missing_owner(&self, cx: &Cx) -> Option<String> {
        if !self.peer.is_present(cx.now) {
            let why = self.peer.error.as_ref().map_or(String::new(), |error| format!(" ({})", error.message));
            return Some(format!("its owner does not answer{why}"));
        }
        (!self.peer.is_owner(cx.link)).then(|| match &self.peer.end {
            Some(theirs) => format!("the other cluster is {} in turn {}", theirs.state.name(), theirs.turn),
            None => "the other cluster has no such link".to_owned(),
        })
    }

    /// Takes `--keep-all` for a failover that waits for coordinators. Its rewinds are over, and stay.
    fn stop_waiting(&mut self, cx: &mut Cx, store: &mut Store, request: &SwitchLinkRequest) -> Option<SwitchReport> {
        let is_waiting = cx.link.state == LinkState::Stopping && self.opening.is_importing;
        let running = self.running(SwitchKind::Failover).filter(|_| request.keep_all && is_waiting)?;
        let (mut switch, loss) = (Switch { keeps_all: true, ..running.clone() }, self.risk_of_opening()?);
        switch.report.is_atomic = false;
        let mut report = switch.report.clone();
        if request.dry_run {
            (report.id, report.has_ended) = (0, true);
            report.warnings.push(loss);
        } else {
            self.set_switch(cx, store, switch);
        }
        Some(report)
    }

    fn commit_to(&mut self, cx: &mut Cx, store: &mut Store, switch: Switch) {
        if switch.report.kind() == SwitchKind::Reopen {
            self.owner.permitted_turn = cx.link.turn;
        }
        // A cut from before this cluster was the owner says nothing about what it has written since.
        if switch.report.kind() == SwitchKind::Resync && cx.link.state == LinkState::Fenced && self.cut.take().is_some()
        {
            store.remove_cut(cx.out, cx.link.id);
        }
        self.mirror.moved = None;
        self.begin_switch(cx, store, switch);
    }

    fn begin_dry_run(&mut self, cx: &mut Cx, id: RequestId, switch: Switch) -> Result<(), ApiError> {
        if self.dry_runs.len() >= DRY_RUNS_MAX {
            return Err(ApiError::bad(ErrorCode::Overloaded, "dry runs", self.dry_runs.len() + 1, DRY_RUNS_MAX));
        }
        let aim = Aim {
            uses_cut: switch.uses_cut,
            keeps_all: switch.keeps_all,
            is_at_cut: switch.report.is_at_cut,
            is_for_waiting: false,
            needs_settled: false,
        };
        self.dry_runs.push(DryRun { id, report: switch.report, probe: Probe::begin(cx, aim) });
        Ok(())
    }

    /// The names of the topics that a cut leaves out.
    pub(super) fn left_out(&self, image: &MetadataImage, cut: &StoredCut) -> Vec<String> {
        let listed =
            self.mirror.catalog.iter().filter(|_| !cut.incomplete.is_empty()).flat_map(|catalog| &catalog.topics);
        let there: BTreeMap<&[u8], &String> = listed.map(|topic| (&topic.topic_id[..], &topic.name)).collect();
        let name = |id: &TopicId| {
            let here = image.topics.get(*id).filter(|topic| topic.is_live());
            // One that is in neither place has been deleted.
            here.map(|topic| &topic.name).or_else(|| there.get(&id.0.as_bytes()[..]).copied()).cloned()
        };
        let restored = cut.deleted.difference(&cut.incomplete).filter(|id| image.links.of_topic(**id).is_some());
        cut.incomplete.iter().chain(restored).filter_map(name).collect()
    }

    /// Why a mirror cannot take the link over without a long pause or a loss.
    fn obstacle(&self, cx: &Cx) -> Option<String> {
        let (link, now) = (cx.link, cx.now);
        if link.terms.is_paused {
            return Some("it is paused; resume it".to_owned());
        }
        if let Some(why) = self.missing_owner(cx) {
            return Some(format!("{why}; if the owner is lost, fail over"));
        }
        if self.peer.end.as_ref().is_some_and(|theirs| theirs.peer.is_empty()) {
            return Some(
                "the source has no peer for this cluster, so it could not become the mirror; configure one there"
                    .to_owned(),
            );
        }
        if let Some(why) = self.mirror.catalog_lane.trouble.lasting(now) {
            return Some(format!("it is incomplete: a change of the source cannot be made here ({why})"));
        }
        if let Some(fault) = self.faults.first().or_else(|| self.refused_terms(link)) {
            return Some(fault);
        }
        // The owner would hand the link over, and this cluster could not open.
        if let Some(why) = leaderless_coordinator(cx).or(self.offsets.trouble.lasting(now).map(str::to_owned)) {
            return Some(format!("its groups or transactional ids cannot be stored here ({why})"));
        }
        let Some(cut) = &self.cut else { return Some("it is incomplete: no cut has been stored yet".to_owned()) };
        if let Some(topic) = self.left_out(cx.image, cut).first() {
            return Some(format!("it is incomplete: topic {topic} has not caught up"));
        }
        if let Some(topic) = cut.head.unmarked_topics.first() {
            return Some(format!(
                "a transaction was committed after its topic {topic} had been deleted, and only the owner can complete it; restore \
                 the topic there, with --as if its name is taken"
            ));
        }
        let rpo_ms = self.confirmed.map_or(u64::MAX, |asked| asked.age(now));
        (rpo_ms > SWITCHOVER_RPO_MS_MAX).then(|| {
            format!("it is far behind: the RPO is {}, and may be {}", seconds(rpo_ms), seconds(SWITCHOVER_RPO_MS_MAX))
        })
    }

    fn plan_switchover(&self, cx: &mut Cx, is_dry_run: bool) -> Result<Switch, ApiError> {
        let link = cx.link;
        let obstacle = match link.state {
            LinkState::Mirroring if self.running(SwitchKind::Failover).is_some() => {
                Some("it is failing over".to_owned())
            }
            LinkState::Mirroring => self.obstacle(cx),
            LinkState::Owning => Some("this cluster owns it already; give the command at the mirror".to_owned()),
            LinkState::Fenced => Some("it is fenced; resync it first".to_owned()),
            state => Some(format!("it is {}", state.name())),
        };
        if let Some(obstacle) = obstacle {
            return Err(wrong_state(format!("link {} cannot switch over, because {obstacle}", link.name)));
        }
        let mut switch = new_switch(cx, SwitchKind::Switchover, link.turn + 1);
        if let Some(cut) = self.cut.as_ref().filter(|_| is_dry_run) {
            add_ends(cx, &mut switch.report, cut);
        }
        let warnings = &mut switch.report.warnings;
        let dropped = self.mirror.delayed.iter().take(self.mirror.delayed_configs);
        warnings.extend(dropped.map(|change| format!("this delayed change is dropped: {change}")));
        if is_kafka(link) {
            warnings
                .push("Kafka cannot be closed: its producers and consumers must be stopped, and stay so".to_owned());
        }
        Ok(switch)
    }

    fn plan_failover(&self, cx: &mut Cx, request: &SwitchLinkRequest) -> Result<Switch, ApiError> {
        let link = cx.link;
        if claims(link.state)
            || self.running(SwitchKind::Failover).is_some_and(|switch| !has_options_of(switch, request))
        {
            let why = if link.state.owns() { "this cluster owns it" } else { "this cluster is taking it over already" };
            return Err(wrong_state(format!("link {} cannot fail over, because {why}", link.name)));
        }
        let turn = self.peer.end.as_ref().map_or(0, |theirs| theirs.turn).max(link.turn) + 1;
        let mut switch = Switch { keeps_all: request.keep_all, ..new_switch(cx, SwitchKind::Failover, turn) };
        switch.report.is_at_cut = request.at_cut;
        // An older coordinator could take the switch over, and would keep the records.
        if request.at_cut && !cx.image.cluster.allows(Feature::CutOrder) {
            let limit = format!("{} or more for --at-cut: run `seawall cluster upgrade`", Feature::CutOrder.since());
            let version = cx.image.cluster.metadata_version;
            return Err(ApiError::bad(ErrorCode::UnsupportedVersion, "metadata.version", version, limit));
        }
        if request.at_cut && (!switch.uses_cut || self.cut.is_none()) {
            return Err(wrong_state(format!("link {} has no cut to go back to; leave out --at-cut", link.name)));
        }
        switch.report.warnings.extend(self.cut.iter().flat_map(|cut| &cut.head.unmarked_topics).map(|topic| {
            format!("a transaction was committed after topic {topic} had been deleted; if you restore that here, it is aborted in it")
        }));
        if let Some(at) = self.peer.heard_at.filter(|_| self.peer.is_present(cx.now) && self.peer.is_owner(link)) {
            let ago = seconds(cx.now.mono.saturating_sub(at));
            let warning =
                format!("the owner last answered {ago} ago; if it is still running, a switchover would lose nothing");
            switch.report.warnings.push(warning);
        }
        Ok(switch)
    }

    fn plan_resync(&self, cx: &mut Cx, is_dry_run: bool) -> Result<Switch, ApiError> {
        let (image, link) = (cx.image, cx.link);
        let diverged = topics_of(image, link.id).flat_map(|topic| numbered(topic).map(move |(at, _)| (topic, at)));
        let outcomes: Vec<_> = diverged.filter_map(|(topic, at)| Some(self.resync_of(cx, topic, at)?.1)).collect();
        let obstacle = match link.state {
            _ if self.running(SwitchKind::Failover).is_some() => Some("it is failing over".to_owned()),
            LinkState::Mirroring if outcomes.is_empty() => Some("no partition has diverged".to_owned()),
            LinkState::Mirroring | LinkState::Fenced if link.peer.is_empty() => {
                Some(format!("no configured peer is cluster {}; add `peer.NAME.bootstrap`", link.peer_cluster))
            }
            LinkState::Mirroring | LinkState::Fenced if link.terms.is_paused => {
                Some("it is paused; resume it".to_owned())
            }
            LinkState::Mirroring | LinkState::Fenced => self.missing_owner(cx),
            state => Some(format!("it is {}, and neither fenced nor a mirror that has diverged", state.name())),
        };
        if let Some(obstacle) = obstacle {
            return Err(wrong_state(format!("link {} cannot resync, because {obstacle}", link.name)));
        }
        let mut switch = new_switch(cx, SwitchKind::Resync, link.turn);
        switch.report.warnings.extend(self.namesakes(cx));
        if is_dry_run {
            add_outcomes(&mut switch.report, outcomes);
            switch.report.warnings.extend(self.absent_topics(cx));
            let is_compared = |at| self.seen.get(at).is_some_and(|log| log.state != CopyState::Unspecified);
            let unknown = partitions_of(image, link.id).filter(|(at, _)| !is_compared(*at)).count();
            if unknown > 0 {
                switch
                    .report
                    .warnings
                    .push(format!("{unknown} partitions have not been compared with the owner's yet"));
            }
        }
        Ok(switch)
    }

    fn plan_cancel(&self, cx: &mut Cx) -> Result<Switch, ApiError> {
        let link = cx.link;
        if self.running(SwitchKind::Switchover).is_none() {
            return Err(wrong_state(format!(
                "link {} is {}, and no switchover is under way",
                link.name,
                link.state.name()
            )));
        }
        if self.has_handed_over(link) || self.handed_turn(link).is_some() || link.state == LinkState::Stopping {
            return Err(wrong_state(format!("link {} has been handed over; switch over again to go back", link.name)));
        }
        let mut switch = new_switch(cx, SwitchKind::Cancel, link.turn);
        switch.report.has_ended = true;
        if link.state.copies() && self.has_everything() {
            let warning =
                "the last cut is confirmed; if the owner has handed the link over already, this cluster still opens";
            switch.report.warnings.push(warning.to_owned());
        }
        Ok(switch)
    }

    fn plan_reopen(&self, cx: &mut Cx) -> Result<Switch, ApiError> {
        let link = cx.link;
        let obstacle = if link.state != LinkState::Owning || self.is_giving() {
            Some(format!("it is {}", link.state.name()))
        } else if self.peer.outranking(cx.image, link).is_some() {
            Some("the other cluster has taken it over".to_owned())
        } else {
            (!link.is_mirrored || self.may_write(cx.image, link)).then(|| "it is not waiting for its peer".to_owned())
        };
        if let Some(obstacle) = obstacle {
            return Err(wrong_state(format!("link {} cannot be reopened, because {obstacle}", link.name)));
        }
        let mut switch = new_switch(cx, SwitchKind::Reopen, link.turn);
        switch.report.has_ended = true;
        let warnings = &mut switch.report.warnings;
        warnings
            .push("if the mirror has failed over, both clusters take writes until they hear of each other".to_owned());
        if link.terms.max_lag_ms.is_some() {
            warnings.push(
                "the bound still stops writes until the mirror confirms a cut; --max-lag off lifts it".to_owned(),
            );
        }
        Ok(switch)
    }

    /// At the owner: acts on what a Sync of its mirror says about a switchover. `confirmed` is the id of the mirror's cut.
    pub(super) fn asked_to_switch(
        &mut self,
        cx: &mut Cx,
        store: &mut Store,
        incoming: &Incoming,
        confirmed: Option<u64>,
    ) {
        let (link, request) = (cx.link, &incoming.request);
        let is_known = self.switch.as_ref().is_some_and(|switch| switch.report.id == request.switchover);
        if self.has_handed_over(link) {
            return;
        }
        if self.is_giving() && !is_known {
            self.end_switch(cx, store, Some("the mirror has given it up".to_owned()));
        } else if self.is_giving() && request.is_ready {
            self.hand_over(cx, store, incoming, confirmed);
        } else if request.switchover != 0
            && !is_known
            && (link.state, link.is_mirrored) == (LinkState::Owning, true)
            && link.terms == incoming.theirs.terms
            && self.record_lane.is_idle(cx.image)
        {
            let mut switch = Switch { is_giving: true, ..new_switch(cx, SwitchKind::Switchover, link.turn + 1) };
            switch.report.id = request.switchover;
            self.begin_switch(cx, store, switch);
            if link.peer.is_empty() {
                self.end_switch(cx, store, Some("the source has no peer for this cluster".to_owned()));
            } else if self.opening.waiting.is_some() {
                self.end_switch(
                    cx,
                    store,
                    Some("partitions of the source still wait for an earlier failover".to_owned()),
                );
            }
        }
    }

    /// Decides for good that the mirror becomes the owner, if it has everything. The last cut becomes this cluster's first.
    fn hand_over(&mut self, cx: &mut Cx, store: &mut Store, incoming: &Incoming, confirmed: Option<u64>) {
        let (image, link) = (cx.image, cx.link);
        let has_catalog = self.owner.catalog(cx, incoming).hash == incoming.request.catalog_hash;
        let Some(last) = self.owner.last.as_ref().filter(|last| has_catalog && Some(last.head.id) == confirmed) else {
            return;
        };
        if link.state != LinkState::Closed || partitions_of(image, link.id).any(|(at, _)| last.end(at).is_none()) {
            return;
        }
        let mut cut = to_store(image, last, |_| true);
        cut.transactional_ids.clear();
        cut.deleted = deleted_topics(cx, None);
        store.write_cut(cx.out, link.id, &mut cut);
        if let Some(mut switch) = self.switch.take() {
            add_ends(cx, &mut switch.report, &cut);
            switch.handed_step = link.step;
            self.set_switch(cx, store, switch);
        }
        self.cut = Some(cut);
    }

    /// Ends the switch if it has come to its end, one way or the other, and begins one that the state calls for.
    pub(super) fn conclude(&mut self, cx: &mut Cx, store: &mut Store) {
        let link = cx.link;
        if let Some(outcome) = self.outcome(cx) {
            if outcome.is_ok() && link.state.owns() {
                self.complete_report(cx);
            }
            self.end_switch(cx, store, outcome.err());
        }
        let is_taking = self.running(SwitchKind::Switchover).or(self.running(SwitchKind::Failover)).is_some();
        let has_last = self.cut.as_ref().is_some_and(|cut| cut.head.is_last);
        let (kind, turn) = match self.handed_turn(link) {
            _ if is_taking => return,
            // It was given up too late.
            Some(turn) => (SwitchKind::Switchover, turn),
            None if link.state != LinkState::Stopping => return,
            None => (if has_last { SwitchKind::Switchover } else { SwitchKind::Failover }, link.turn),
        };
        let switch = Switch { uses_cut: true, ..new_switch(cx, kind, turn) };
        self.begin_switch(cx, store, switch);
    }

    fn complete_report(&mut self, cx: &Cx) {
        let Some(switch) = &mut self.switch else { return };
        if let Some(cut) = self.cut.as_ref().filter(|_| switch.report.kind() == SwitchKind::Switchover) {
            add_ends(cx, &mut switch.report, cut);
        }
    }

    /// How the running switch has ended. None while it goes on.
    fn outcome(&self, cx: &mut Cx) -> Option<Result<(), String>> {
        let (link, switch) = (cx.link, self.switch.as_ref().filter(|switch| !switch.report.has_ended)?);
        let is_overtaken = || Some(Err(format!("the other cluster has become the owner, in turn {}", link.turn)));
        let limit = self.switch_since + SWITCHOVER_MS_MAX;
        match switch.report.kind() {
            SwitchKind::Resync => None,
            SwitchKind::Switchover if switch.is_giving => match link.state {
                LinkState::Fenced => is_overtaken(),
                state if !state.owns() => Some(Ok(())),
                _ if self.has_handed_over(link) => None,
                state => {
                    let is_stuck = state == LinkState::Closed && cx.is_due(self.state_since + CLOSED_MS_MAX);
                    let is_alone = cx.is_due(self.peer.called_at.unwrap_or(0).max(self.switch_since) + 2 * SILENCE_MS);
                    let why =
                        if is_alone { "the mirror to answer".to_owned() } else { self.step(cx.image, link, cx.now) };
                    (is_stuck || is_alone || cx.is_due(limit))
                        .then(|| Err(format!("the source has waited in vain for {why}")))
                }
            },
            _ if link.state.owns() => Some(Ok(())),
            _ if link.state == LinkState::Stopping => None,
            _ if link.turn >= switch.report.turn => is_overtaken(),
            SwitchKind::Switchover if self.handed_turn(link).is_none() && !self.has_stood_still(link) => {
                let has_other = self.peer.end.as_ref().filter(|theirs| theirs.turn > link.turn && claims(theirs.state));
                if let Some(theirs) = has_other {
                    return Some(Err(format!("the other cluster has become the owner, in turn {}", theirs.turn)));
                }
                let why =
                    format!("it has waited {} for {}", seconds(SWITCHOVER_MS_MAX), self.step(cx.image, link, cx.now));
                // A Seawall source gives up first, and knows better why.
                cx.is_due(limit + if is_kafka(link) { 0 } else { SILENCE_MS }).then_some(Err(why))
            }
            _ => None,
        }
    }

    /// Whether the mirror has everything that Kafka has had for a while.
    pub(super) fn has_stood_still(&self, link: &Link) -> bool {
        let is_final = self.mirror.standstill.is_some_and(|since| self.confirmed >= Some(Moment::at(since)));
        is_kafka(link) && link.state == LinkState::TakingOver && is_final && self.has_everything()
    }
}
