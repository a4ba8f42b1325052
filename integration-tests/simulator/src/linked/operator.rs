//! The operator of a link, and the incidents that happen to whole clusters and to the WAN.
//!
//! The operator creates the link, resyncs an owner that is fenced and a mirror that has diverged, and usually fails over only after a dry
//! run has promised whole transactions and the bound. Commands go to any broker, and may get no answer.

use super::Side;
use super::laws::{link_in, linked_partitions};
use super::members::GROUP;
use super::outside::{LinkMessage, LinkOutcome, LinkRequest, LinkResponse, Return};
use super::pair::{Pair, PairEvent};
use super::pipelines::PREFIX;
use super::plan::{Incident, LATE, POSITIONS, SCRATCH, TOMBSTONES_MS, is_linked};
use super::variations::Variation;
use crate::plan::{EVENTS, INPUT, LEDGER, TABLE};
use crate::sometimes::Sometimes;
use crate::wire::Event;
use protocol::error::Effect;
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::links::LinkState;
use protocol::metadata::names::LINKS_TOPIC;
use protocol::rpc::pb::admin::v1::{DeleteTopicRequest, LinkTerms};
use protocol::rpc::pb::links::v1::coordinator_request::Request;
use protocol::rpc::pb::links::v1::coordinator_response::Response;
use protocol::rpc::pb::links::v1::*;
use std::collections::BTreeMap;

/// The link's name.
pub(super) const NAME: &str = "dr";

/// The problem by which a mirror reports that it has set a log aside and copied it anew. It stays for a day.
pub(super) const OVERTAKEN: &str = "link-overtaken";

/// The field by which a refusal says that both clusters may have given out the same producer ids.
const SAME_PRODUCER_IDS: &str = "producer-ids";
/// The field by which it says that the mirror would allow more than the owner.
const WIDER_ACCESS: &str = "access";

/// From the warning that the old owner is not under its bound, as it is for a moment after a switchover.
const STILL_WRITES: &str = "takes writes until it hears";

/// From the warnings that a failover is not atomic, and that a topic is the reason.
const NOT_ATOMIC: &str = "is not atomic";
const LEAVES_OUT: &str = "the cut leaves out topic";
/// From the warning about a topic that has not joined the cut.
const NO_BOUND: &str = "neither an RPO nor a bound holds";

/// From the warning that the cut is a partial one.
const HOLDS_BACK: &str = "the RPO applies only to";
/// From the step of a former owner that does not take the link back by itself.
const NEEDS_CHOICE: &str = "an operator to choose the owner";
/// How long the operator goes on asking for a switchover that the mirror refuses.
const INSISTS_MS: Millis = 8_000;

/// After this long, cuts go on without a topic that is offline.
const PARTIAL_CUTS_WITHIN_MS: Millis = 8_000;

/// Something that is due for the operator.
#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    /// Looks at both clusters, and does what they need.
    Look,
    Switch(Side, SwitchKind),
    /// Asks what a failover would do, until the answer is good or the time has come.
    ConsiderFailover(Side, Millis),
    /// All brokers of a cluster die, and the operator fails over.
    LoseOwner(Side),
    /// Deletes what the owner's topics allow.
    DeleteRecords(Side),
    /// The controllers of a cluster are recovered from old metadata.
    LoseSwitches(Side),
    /// The same, if that can lose a rewind.
    LoseRewinds(Side),
}

/// Why the operator has asked.
#[derive(Debug, Clone, Copy)]
enum Asked {
    Command,
    Switchover,
    Failover,
    Reopen,
    /// At this time.
    DryRun(Millis),
    Describe,
}

#[derive(Debug, Default)]
pub(super) struct Operator {
    asked: BTreeMap<u64, Asked>,
    last_call: u64,
    /// The terms of the link that it has deleted, and whether it is still clearing up after that.
    pub(super) removed: Option<(LinkTerms, bool)>,
    /// The mirror that has refused the link because of its producer ids, while its producers are stopped for that.
    accepts_clash_in: Option<Side>,
    /// After the faults, a command was refused because of the mirror's rights, and the operator has yet to act on that.
    pub(super) must_narrow_rights: bool,
    next_incident_at: Millis,
    /// The cluster that should fail over.
    fails_over: Option<Side>,
    /// The commands for a failover that have not been refused, with their clusters.
    failover_calls: BTreeMap<u64, Side>,
    /// An incident whose switchover has not been accepted yet, and until when the operator asks for it.
    switches_over: Option<(Incident, Millis)>,
    /// When a paused link should go on.
    resumes_at: Millis,
    /// What each cluster has last said about the link, and when.
    pub(super) described: [Option<(Millis, LinkDescription)>; 2],
}

/// Whether the cut leaves out only topics that no pipeline uses, and nothing else keeps the failover from being atomic.
fn covers_pipelines(report: &SwitchReport) -> bool {
    let is_used = |text: &str| [INPUT, LEDGER, TABLE, POSITIONS].iter().any(|name| text.contains(name));
    let mut reasons = report.warnings.iter().filter(|warning| warning.contains(NOT_ATOMIC));
    // A topic whose name the mirror does not know is shown by its id.
    let has_unnamed = |text: &str| text.split([' ', ',']).any(|word| uuid::Uuid::try_parse(word).is_ok());
    reasons.all(|reason| reason.contains(LEAVES_OUT) && !is_used(reason) && !has_unnamed(reason))
        && !report.outcomes.iter().any(|outcome| outcome.is_incomplete && is_used(&outcome.topic))
}

impl Pair {
    pub(super) fn state(&self, side: Side) -> Option<LinkState> {
        link_in(&self.worlds[side].quorum.image).map(|link| link.state)
    }

    pub(super) fn operate(&mut self, action: Action) -> Result<(), String> {
        match action {
            Action::Look => return self.look(),
            Action::Switch(..) | Action::ConsiderFailover(..) | Action::LoseOwner(_) if !self.has_faults => {}
            Action::Switch(side, kind) => self.switch(side, kind, false),
            Action::ConsiderFailover(side, until) => {
                self.operator.fails_over.take_if(|_| self.now > until);
                if self.operator.fails_over == Some(side) {
                    self.switch(side, SwitchKind::Failover, true);
                    self.after(1_000, PairEvent::Operator(action));
                }
            }
            Action::LoseOwner(side) => return self.lose_owner(side),
            Action::DeleteRecords(side) => self.delete_records(side),
            Action::LoseSwitches(side) => return self.lose_switches(side, false),
            Action::LoseRewinds(side) => return self.lose_switches(side, true),
        }
        Ok(())
    }

    fn look(&mut self) -> Result<(), String> {
        let pause = self.rng.between(400, 1_200);
        self.after(pause, PairEvent::Operator(Action::Look));
        if let Some((_, true)) = self.operator.removed {
            self.remove();
            return Ok(());
        }
        if self.state(self.laws.owner().other()).is_none() {
            self.create();
            return Ok(());
        }
        self.restart_producers();
        self.change_terms();
        if self.has(Variation::Rights) {
            self.change_rights();
        }
        if self.has(Variation::Reopening)
            && self.wan.is_split(self.now)
            && self.operator.fails_over.is_none()
            && !self.laws.expects_failover()
        {
            self.switch(self.laws.owner(), SwitchKind::Reopen, false);
        }
        let is_late = self.has_faults && self.has(Variation::LateResyncs);
        let trims = self.has_faults && self.has(Variation::Trims);
        if trims && self.rng.chance(20) {
            self.trim_any();
        }
        for side in Side::BOTH {
            let is_paused = link_in(&self.worlds[side].quorum.image).is_some_and(|link| link.terms.is_paused);
            if is_paused && self.now >= self.operator.resumes_at && self.rng.chance(60) {
                self.set_paused(side, false);
            } else if self.state(side) == Some(LinkState::Fenced) && self.rng.chance(if is_late { 8 } else { 60 }) {
                self.switch(side, SwitchKind::Resync, false);
            } else if !self.has_faults || self.rng.chance(30) {
                let request =
                    DescribeLinksRequest { name: NAME.to_owned(), with_partitions: true, with_cut_offsets: trims };
                self.command(side, Request::Describe(request), Asked::Describe);
            }
        }
        let is_mirrored = self.state(self.laws.owner().other()).is_some_and(LinkState::copies);
        if !(is_mirrored || is_late) || self.operator.next_incident_at == 0 {
            self.pause_incidents(0);
        }
        self.operator.switches_over.take_if(|(_, until)| !self.has_faults || self.now > *until);
        if self.operator.switches_over.is_some() {
            self.switch(self.laws.owner().other(), SwitchKind::Switchover, false);
            return Ok(());
        }
        // Only the east creates the planned topics, so it has to stay the owner until they exist.
        let east = &self.worlds[Side::East];
        let mut planned = east.plan.topics.iter().filter(|topic| is_linked(&topic.name));
        let is_ready = planned.all(|topic| east.quorum.image.topics.by_name(&topic.name).is_some());
        if is_ready && self.has_faults && self.now >= self.operator.next_incident_at { self.incident() } else { Ok(()) }
    }

    /// Deletes the link at the owner. Once the applications have stopped, it deletes the link at the mirror, and then the copies.
    fn remove(&mut self) {
        let (owner, mirror) = (self.laws.owner(), self.laws.owner().other());
        let delete = |force| Request::Delete(DeleteLinkRequest { name: NAME.to_owned(), force });
        if self.state(owner).is_some() {
            self.order(owner, delete(false));
        } else if self.state(mirror).is_none() {
            let image = self.worlds[mirror].quorum.image.clone();
            for (_, topic) in linked_partitions(&image).filter(|(at, _)| at.partition == 0) {
                self.worlds[mirror].operate(DeleteTopicRequest { name: topic.name.clone(), ..Default::default() });
            }
        } else if self.is_quiet {
            self.order(mirror, delete(true));
        }
    }

    fn create(&mut self) {
        if self.has(Variation::Rights) && self.worlds.iter().any(|world| world.quorum.image.access.authorizer.is_open) {
            return;
        }
        let own = vec![format!("{PREFIX}*")];
        let names = self.worlds[Side::East].plan.topics.iter().map(|topic| topic.name.clone());
        let names = names.chain(self.plan.incidents.contains_key(&Incident::AddTopic).then(|| LATE.to_owned()));
        let terms = LinkTerms {
            topics: names.filter(|name| is_linked(name)).collect(),
            groups: own.iter().cloned().chain(self.has(Variation::Members).then(|| GROUP.to_owned())).collect(),
            transactional_ids: own,
            max_lag_ms: self.plan.max_lag_ms.unwrap_or_default(),
            ..Default::default()
        };
        let terms = self.operator.removed.clone().map_or(terms, |(terms, _)| terms);
        let (name, peer) = (NAME.to_owned(), crate::process::PEER.to_owned());
        self.note(format_args!("the operator creates the link"));
        let allow_same_producer_ids = self.operator.accepts_clash_in.is_some();
        let request =
            CreateLinkRequest { name, peer, terms: Some(terms), allow_same_producer_ids, ..Default::default() };
        self.command(self.laws.owner().other(), Request::Create(request), Asked::Command);
    }

    /// Stops the producers of the mirror, so that the next command can accept the clash. All transactional ones start at the owner.
    fn accept_clash(&mut self, mirror: Side) {
        self.note(format_args!("the operator stops the producers of {mirror}"));
        self.operator.accepts_clash_in = Some(mirror);
        self.producers.iter_mut().for_each(|producer| producer.stop_if_in(mirror));
    }

    /// Starts them again once all brokers that run there know the link.
    fn restart_producers(&mut self) {
        let Some(mirror) = self.operator.accepts_clash_in else { return };
        let mut running = self.worlds[mirror].nodes.values().filter_map(|node| node.process.as_ref());
        if running.all(|process| link_in(process.image()).is_some()) {
            self.note(format_args!("the operator starts the producers of {mirror} again"));
            self.operator.accepts_clash_in = None;
            self.producers.iter_mut().for_each(|producer| producer.is_stopped = false);
        }
    }

    fn switch(&mut self, side: Side, kind: SwitchKind, dry_run: bool) {
        self.note(format_args!("the operator asks {side} for {kind:?}, dry run: {dry_run}"));
        let at_cut = kind == SwitchKind::Failover && self.plan.fails_over_at_cut && self.has_faults;
        let request =
            SwitchLinkRequest { name: NAME.to_owned(), kind: kind.into(), dry_run, at_cut, ..Default::default() };
        let asked = match kind {
            _ if dry_run => Asked::DryRun(self.now),
            SwitchKind::Switchover => Asked::Switchover,
            SwitchKind::Failover => Asked::Failover,
            SwitchKind::Reopen => Asked::Reopen,
            _ => Asked::Command,
        };
        self.command(side, Request::Switch(request), asked);
    }

    pub(super) fn order(&mut self, side: Side, request: Request) {
        self.note(format_args!("the operator asks {side} for {request:?}"));
        self.command(side, request, Asked::Command);
    }

    fn set_paused(&mut self, side: Side, is_paused: bool) {
        self.note(format_args!("the operator asks {side} to {} the link", if is_paused { "pause" } else { "resume" }));
        let request = AlterLinkRequest { name: NAME.to_owned(), is_paused: Some(is_paused), ..Default::default() };
        self.command(side, Request::Alter(request), Asked::Command);
    }

    /// The mirror has begun a switchover, so the rest of its incident follows.
    fn switchover_began(&mut self, mirror: Side) {
        self.note(format_args!("{mirror} begins a switchover"));
        let Some((incident, _)) = self.operator.switches_over.take() else { return };
        let (soon, any) = (self.rng.between(1, 1_000), *self.rng.one_of(&Side::BOTH));
        self.pause_incidents(2 * soon);
        match incident {
            Incident::CancelledSwitchover => {
                self.after(soon, PairEvent::Operator(Action::Switch(any, SwitchKind::Cancel)))
            }
            Incident::InterruptedSwitchover => self.after(soon, PairEvent::Operator(Action::LoseOwner(mirror.other()))),
            _ => {}
        }
    }

    fn command(&mut self, side: Side, request: Request, asked: Asked) {
        let to = self.any_broker(side).and_then(|id| self.worlds[side].process(id));
        let Some(to) = to.map(|process| process.who()) else { return };
        self.operator.last_call += 1;
        if matches!(asked, Asked::Failover) {
            self.operator.failover_calls.insert(self.operator.last_call, side);
        }
        self.operator.asked.insert(self.operator.last_call, asked);
        let request = LinkRequest::Command(CoordinatorRequest { request: Some(request) });
        let message = LinkMessage::request(Return::Operator(self.operator.last_call), request);
        self.worlds[side].to_broker(to.id, to.life, 2, message);
    }

    pub(super) fn operator_hears(&mut self, side: Side, number: u64, outcome: LinkOutcome) {
        let Some(asked) = self.operator.asked.remove(&number) else { return };
        if outcome.as_ref().is_err_and(|error| error.code.effect() == Effect::None) {
            self.operator.failover_calls.remove(&number);
        }
        if outcome.as_ref().is_err_and(|error| error.field == SAME_PRODUCER_IDS) {
            self.accept_clash(side);
        }
        if !self.has_faults && outcome.as_ref().is_err_and(|error| error.field == WIDER_ACCESS) {
            self.operator.must_narrow_rights = true;
        }
        let response = match outcome {
            Ok(LinkResponse::Coordinator(CoordinatorResponse { response: Some(response) })) => response,
            other => return self.note(format_args!("{side} answers the operator's {asked:?} with {other:?}")),
        };
        match (asked, response) {
            (Asked::DryRun(asked_at), Response::Switch(SwitchLinkResponse { report: Some(report) })) => {
                self.note(format_args!("{side} would fail over: atomic: {}, {:?}", report.is_atomic, report.warnings));
                let may_overlap = report.warnings.iter().any(|warning| warning.contains(STILL_WRITES));
                let is_fenced = self.laws.is_fenced_owner(side, &self.worlds[side].quorum.image);
                let is_safe = match self.plan.max_lag_ms {
                    // A fenced owner has no cut. Its logs are its own, with whole transactions.
                    _ if self.has(Variation::LateResyncs) && is_fenced => true,
                    Some(_) if !self.has(Variation::Bounds) => report.is_atomic && !may_overlap,
                    _ => report.is_atomic || covers_pipelines(&report),
                };
                if is_safe && self.has_faults && self.operator.fails_over == Some(side) {
                    let cut_at = report.rpo_ms.map(|rpo_ms| self.worlds[side].start_of_rpo(asked_at, rpo_ms));
                    cut_at.into_iter().for_each(|before| self.laws.failover_foretold(before));
                    let is_uncovered = report.warnings.iter().any(|warning| warning.contains(NO_BOUND));
                    if !report.is_atomic || (is_uncovered && self.has(Variation::Patterns)) {
                        self.laws.topics_left_out(side, &self.worlds, &report);
                        self.laws.tally.saw_if(!may_overlap, Sometimes::BoundedFailoverLeftTopicOut);
                    }
                    let is_partial = report.warnings.iter().any(|warning| warning.contains(HOLDS_BACK));
                    self.laws.tally.saw_if(is_partial, Sometimes::FailoverToPartialCut);
                    self.laws.tally.saw_if(!report.is_atomic, Sometimes::FailoverLeftTopicOut);
                    self.laws.failover_asked(side, (!may_overlap).then_some(cut_at.unwrap_or(0)));
                    self.switch(side, SwitchKind::Failover, false);
                }
            }
            (Asked::Reopen, _) => self.laws.tally.sometimes(Sometimes::LinkReopened),
            (Asked::Switchover, _) => self.switchover_began(side),
            (_, Response::Describe(DescribeLinksResponse { mut links })) => {
                links.pop().into_iter().for_each(|description| self.described(side, description));
            }
            _ => self.note(format_args!("{side} accepts the operator's command")),
        }
    }

    fn described(&mut self, side: Side, description: LinkDescription) {
        let says = |description: &LinkDescription| {
            let switch = description.last_switch.as_ref().map(|report| (report.step.clone(), report.failure.clone()));
            (description.problems.iter().map(|problem| problem.kind.clone()).collect::<Vec<_>>(), switch)
        };
        if self.operator.described[side].as_ref().map(|(_, known)| says(known)) != Some(says(&description)) {
            let problems: Vec<_> = description.problems.iter().map(|problem| &problem.message).collect();
            self.note(format_args!("{side} reports {problems:?}; its last switch: {:?}", says(&description).1));
        }
        let is_overtaken = |said: &LinkDescription| said.problems.iter().any(|problem| problem.kind == OVERTAKEN);
        let was_overtaken = self.operator.described[side].as_ref().is_some_and(|(_, known)| is_overtaken(known));
        self.laws.tally.saw_if(is_overtaken(&description) && !was_overtaken, Sometimes::OvertakingReported);
        if let Some(cut) = &description.cut_offsets {
            self.trim_input(cut);
        }
        // A cluster that asks without a cause stays closed, and so fails the run.
        let image = &self.worlds[side].quorum.image;
        let has_cause = self.worlds[side].laws.tally.seen.contains_key(&Sometimes::ControllersRecovered)
            || linked_partitions(image).any(|(at, _)| image.topics.last_unclean(at).is_some());
        if has_cause && description.last_switch.as_ref().is_some_and(|report| report.step.contains(NEEDS_CHOICE)) {
            let (name, kind) = (NAME.to_owned(), SwitchKind::Failover.into());
            self.order(side, Request::Switch(SwitchLinkRequest { name, kind, keep_all: true, ..Default::default() }));
        }
        let mut partitions = description.topic_status.iter().flat_map(|topic| &topic.partitions);
        let has_diverged = partitions.any(|partition| partition.state() == CopyState::Diverged);
        self.operator.described[side] = Some((self.now, description));
        if has_diverged && self.state(side) == Some(LinkState::Mirroring) {
            self.switch(side, SwitchKind::Resync, false);
        }
    }

    /// The controllers of a cluster have changed the link.
    pub(super) fn link_changed(&mut self, side: Side, was: Option<LinkState>, is: LinkState) {
        use LinkState::{Mirroring, Owning, Resyncing, Stopping};
        let (tally, other) = (&mut self.laws.tally, link_in(&self.worlds[side.other()].quorum.image));
        tally.saw_if((was, is) == (Some(Mirroring), Resyncing), Sometimes::DivergedMirrorResynced);
        if was == Some(LinkState::Fenced) && matches!(is, Stopping | Owning) {
            tally.sometimes(Sometimes::FencedOwnerFailedOver);
            tally.saw_if(
                other.is_some_and(|it| it.terms.max_lag_ms.is_some()),
                Sometimes::FencedOwnerFailedOverUnderBound,
            );
        }
        if (was, is) == (Some(Stopping), Owning) {
            let runs = self.worlds[side.other()].nodes.values().any(|node| node.process.is_some());
            let is_behind_split = runs && other.is_some_and(|link| link.state == Owning) && self.wan.is_split(self.now);
            tally.saw_if(is_behind_split && self.plan.max_lag_ms.is_some(), Sometimes::BoundedFailoverBehindSplit);
        }
        if matches!(is, Stopping | Owning) {
            self.operator.fails_over.take_if(|failing| *failing == side);
            if self.operator.failover_calls.extract_if(.., |_, asked| *asked == side).count() > 0 {
                // If the owner has just handed the link over, the laws allow no loss. But the mirror may not know that yet.
                self.let_members_rejoin();
            }
        }
        if was.is_some_and(|was| was != is) && self.has(Variation::LostSwitches) && self.rng.chance(15) {
            let longest = *self.rng.one_of(&[100, 1_000, 4_000]);
            let delay = self.rng.between(1, longest);
            self.after(delay, PairEvent::Operator(Action::LoseSwitches(side)));
        }
        if self.has(Variation::LostSwitches) {
            self.endanger_failback(side, was, is);
        }
        if was != Some(is) && self.rng.chance(self.plan.crash_percent) {
            let side = if self.rng.chance(75) { side } else { side.other() };
            let (world, delay, power) = (&mut self.worlds[side], self.rng.between(1, 120), self.rng.chance(30));
            let links = world.quorum.image.topics.by_name(LINKS_TOPIC);
            if let Some(id) = links.and_then(|topic| topic.partition(0)?.leader) {
                world.after(delay, Event::Strike { id, power });
            }
        }
    }

    /// A cluster that has resynced often takes the link over at once, and loses its rewinds before it opens. It has to hand the link back.
    fn endanger_failback(&mut self, side: Side, was: Option<LinkState>, is: LinkState) {
        use LinkState::{Closed, Mirroring, Resyncing, Stopping};
        let is_checked = link_in(&self.worlds[side].quorum.image).is_some_and(|link| !link.is_unchecked);
        match (was, is) {
            (Some(Resyncing), Mirroring) if self.rng.chance(60) => {
                self.operator.switches_over = Some((Incident::Switchover, self.now + INSISTS_MS));
            }
            (Some(Closed), Mirroring) if self.rng.chance(80) => {
                let delay = self.rng.between(1, 80);
                self.after(delay, PairEvent::Operator(Action::LoseRewinds(side.other())));
            }
            (Some(Mirroring), Stopping) if is_checked && side == self.laws.owner() => {
                self.laws.tally.sometimes(Sometimes::LinkTakenBack);
                self.let_members_rejoin();
            }
            _ => {}
        }
    }

    /// No incident begins for this long, and for a pause after that.
    fn pause_incidents(&mut self, lasts: Millis) {
        let (shortest, longest) = self.plan.incident_pause_ms;
        let next = self.now + lasts + self.rng.between(shortest, longest);
        self.operator.next_incident_at = self.operator.next_incident_at.max(next);
    }

    fn incident(&mut self) -> Result<(), String> {
        let all = self.plan.incidents.iter().flat_map(|(incident, weight)| (0..*weight).map(move |_| *incident));
        let all: Vec<Incident> = all.collect();
        if all.is_empty() {
            return Ok(());
        }
        let (incident, owner, any) = (*self.rng.one_of(&all), self.laws.owner(), *self.rng.one_of(&Side::BOTH));
        let (soon, lasts) = (self.rng.between(1, 2_000), self.rng.between(2_000, 9_000));
        self.note(format_args!("incident: {incident:?}"));
        self.pause_incidents(0);
        match incident {
            Incident::Switchover | Incident::CancelledSwitchover | Incident::InterruptedSwitchover => {
                self.operator.switches_over = Some((incident, self.now + INSISTS_MS));
                self.switch(owner.other(), SwitchKind::Switchover, false);
            }
            Incident::Pause => {
                self.operator.resumes_at = self.now + lasts / 2;
                self.set_paused(any, true);
            }
            Incident::OwnerLost => return self.lose_owner(owner),
            Incident::FailoverBehindSplit => {
                let lasts = lasts + self.plan.max_lag_ms.unwrap_or_default();
                self.split(lasts);
                self.fail_over(owner.other(), lasts);
            }
            Incident::NeedlessFailover => self.fail_over(owner.other(), lasts),
            Incident::Split => self.split(lasts),
            Incident::Blackout if self.has(Variation::Reopening) && any == owner => {
                self.split(soon + lasts + 4_000);
                return self.take_down(any, soon, true);
            }
            Incident::Blackout => return self.take_down(any, soon, true),
            Incident::LongSleep => {
                // It has to sleep through other incidents.
                self.operator.next_incident_at = self.now;
                let Some(id) = self.any_broker(owner.other()) else { return Ok(()) };
                self.laws.tally.fault("broker down for long");
                return self.keep_down(owner.other(), id, lasts * 6, false);
            }
            Incident::Overtake => self.overtake(owner, lasts),
            Incident::AddTopic => self.add_topic(),
            Incident::DeleteTopic => self.delete_or_restore_topic(),
            Incident::GrowTopic => self.grow_topic(),
            Incident::Reconfigure => self.reconfigure(),
            Incident::TopicOffline => return self.take_topic_offline(owner, lasts),
            Incident::ShortOfRoom => {
                // A link copies a compacted topic anew at most once an hour.
                self.plan.incidents.remove(&incident);
                let lasts = lasts + TOMBSTONES_MS + 5_000;
                self.split(lasts);
                self.worlds[owner].outside.iter_mut().for_each(|outside| outside.short_until = self.now + lasts);
            }
        }
        Ok(())
    }

    /// The topic with one replica is offline until the cuts have gone on without it for `lasts`. Often the operator fails over then.
    fn take_topic_offline(&mut self, owner: Side, lasts: Millis) -> Result<(), String> {
        let topic = self.worlds[owner].quorum.image.topics.by_name(SCRATCH);
        let Some(leader) = topic.and_then(|topic| topic.partition(0)?.leader) else { return Ok(()) };
        let lasts = PARTIAL_CUTS_WITHIN_MS + lasts;
        self.pause_incidents(lasts);
        if self.rng.chance(70) {
            self.operator.fails_over = Some(owner.other());
            self.after(lasts - 1_500, PairEvent::Operator(Action::ConsiderFailover(owner.other(), self.now + lasts)));
        }
        self.keep_down(owner, leader, lasts, false)
    }

    /// Splits the WAN in both directions, or in one.
    fn split(&mut self, lasts: Millis) {
        let split = *self.rng.one_of(&[&Side::BOTH[..], &Side::BOTH[..], &[Side::East], &[Side::West]]);
        self.note(format_args!("nothing from {split:?} crosses the WAN for {lasts} ms"));
        self.laws.tally.fault(if split.len() == 2 { "WAN split" } else { "WAN split one way" });
        split.iter().for_each(|side| self.wan.block(*side, self.now + lasts));
        self.pause_incidents(lasts);
    }

    pub(super) fn fail_over(&mut self, side: Side, within: Millis) {
        self.operator.fails_over = Some(side);
        let hesitates = self.rng.between(1, 1_500);
        self.after(hesitates, PairEvent::Operator(Action::ConsiderFailover(side, self.now + within)));
    }

    /// The owner's brokers die. Sometimes the WAN is still split when they start again.
    fn lose_owner(&mut self, side: Side) -> Result<(), String> {
        let lasts = self.rng.between(3_000, 7_000) + self.plan.max_lag_ms.unwrap_or_default();
        if self.rng.chance(50) {
            self.split(lasts + 4_000);
        }
        self.fail_over(side.other(), lasts);
        let power = self.rng.chance(50);
        self.take_down(side, lasts, power)
    }

    pub(super) fn take_down(&mut self, side: Side, lasts: Millis, power: bool) -> Result<(), String> {
        self.laws.tally.fault("whole cluster down");
        self.pause_incidents(lasts);
        if self.has(Variation::RegionLoss) {
            self.stop_controllers(side, lasts);
        }
        let ids: Vec<BrokerId> = self.worlds[side].nodes.keys().copied().collect();
        ids.into_iter().try_for_each(|id| self.keep_down(side, id, lasts, power))
    }

    fn keep_down(&mut self, side: Side, id: BrokerId, lasts: Millis, power: bool) -> Result<(), String> {
        if let Some(node) = self.worlds[side].nodes.get_mut(&id) {
            node.down_until = node.down_until.max(self.now + lasts);
        }
        self.worlds[side].kill(id, power)
    }

    /// The WAN is split, and the owner deletes records before that ends.
    fn overtake(&mut self, owner: Side, lasts: Millis) {
        self.split(lasts);
        self.after(lasts * 3 / 4, PairEvent::Operator(Action::DeleteRecords(owner)));
        if self.has(Variation::EarlyOvertaking) {
            self.grow_topic();
        }
    }

    /// Deletes all records of the topics that are trimmed anyway, and that have no transactions. Under
    /// [`Variation::EarlyOvertaking`], also those of the ledger's newest partition.
    fn delete_records(&mut self, side: Side) {
        let image = self.worlds[side].quorum.image.clone();
        let named = |name: &'static str| linked_partitions(&image).filter(move |(_, topic)| topic.name == name);
        let newest = named(LEDGER).last().filter(|_| self.has(Variation::EarlyOvertaking));
        for (at, _) in named(EVENTS).chain(newest) {
            self.trim(side, at, |committed| committed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::{Feature, Selection};
    use crate::simulation::Simulation;
    use crate::trace::Detail;

    fn pair(run: &Simulation) -> &Pair {
        run.link.as_ref().expect("the plan has a link")
    }

    /// Runs until `holds` is true, and returns the prefixes of both clusters.
    fn prefixes_once(run: &mut Simulation, holds: impl Fn(&Pair) -> bool) -> [u16; 2] {
        while !holds(pair(run)) {
            assert!(run.now < 40_000, "it has not happened");
            assert_eq!(run.go(run.now + 1), Ok(()));
        }
        Side::BOTH.map(|side| pair(run).worlds[side].quorum.image.cluster.producer_prefix())
    }

    #[test]
    fn a_link_between_equal_prefixes_is_refused_and_then_accepted_with_a_restart_of_producers() {
        let mut plan = Selection::only(&[Feature::Link]).plan(1);
        plan.faults_from_ms = 40_000;
        plan.link.iter_mut().for_each(|link| link.variations = vec![Variation::EqualPrefixes]);
        let mut run = Simulation::new(plan, Detail::None);
        let [east, west] = prefixes_once(&mut run, |it| it.operator.accepts_clash_in.is_some());
        assert_eq!((east, pair(&run).state(Side::West)), (west, None));
        assert!(pair(&run).producers[1].is_stopped);
        let [_, moved] = prefixes_once(&mut run, |it| it.state(Side::West).is_some());
        assert!(moved > west, "the mirror leaves the prefix with the creation");
        prefixes_once(&mut run, |it| !it.producers[1].is_stopped);
    }
}
