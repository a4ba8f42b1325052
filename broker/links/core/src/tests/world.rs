//! Runs two sites: moves messages between them, copies records, writes transactions, and crashes coordinators.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::links::{LinkState, Terms};
use protocol::metadata::time::Gaps;
use protocol::rpc::links;
use protocol::rpc::pb::cuts::v1::Cut;
use protocol::rpc::pb::link::v1::{Identity, PeerRequest, PeerResponse, SyncRequest, SyncResponse};
use protocol::rpc::pb::link::v1::{peer_request, peer_response};
use protocol::rpc::pb::links::v1::{
    AlterLinkRequest, AlterLinkResponse, CoordinatorRequest, CopyState, CreateLinkRequest,
};
use protocol::rpc::pb::links::v1::{DescribeLinksRequest, LinkDescription, PartitionSurvey, PeerSync};
use protocol::rpc::pb::links::v1::{SwitchKind, SwitchLinkRequest, SwitchReport, broker_request};
use protocol::rpc::pb::links::v1::{coordinator_request::Request, coordinator_response::Response};
use std::collections::{BTreeMap, BTreeSet};

use super::site::{Entry, Log, Site};
use crate::catalog::testing::{OVER_TLS, id, patterns};
use crate::{Coordinator, Done, Effect, Job, JobId, Now, RequestId, catalog, inspect};

const ONE_WAY_MS: Millis = 75;
const LOCAL_MS: Millis = 2;
/// A peer that is disconnected does not refuse connections, it hangs.
const PEER_PATIENCE_MS: Millis = 10_000;
/// Producers and fetchers work this often.
const BEAT_MS: Millis = 50;

pub(super) fn orders(partition: u32) -> TopicPartition {
    TopicPartition { topic: id(1), partition }
}

pub(super) fn terms() -> Terms {
    let shop = patterns(&["shop.*"]);
    Terms { topics: shop.clone(), groups: shop.clone(), transactional_ids: shop, ..Terms::default() }
}

/// The site and the coordinator that have given a job.
type Giver = (usize, u64);

enum Event {
    Job(Giver, Box<Job>),
    Done(Giver, Box<Done>),
    Beat,
}

pub(super) struct World {
    pub(super) now: Millis,
    /// The wall clock when `now` was 0.
    pub(super) wall_origin: i64,
    /// How far the coordinators' wall clocks are ahead of the right time, ms.
    pub(super) clock_error_ms: i64,
    pub(super) gaps: Gaps,
    /// How far the controllers' clocks are ahead of the right time, ms.
    pub(super) controller_ahead_ms: i64,
    /// The topics that the last request to Kafka wanted to have read first.
    pub(super) topics_before: Vec<bytes::Bytes>,
    pub(super) sites: [Site; 2],
    events: BTreeMap<(Millis, u64), Event>,
    counter: u64,
    /// Requests of a peer that a coordinator has not answered.
    calls: BTreeMap<RequestId, (Giver, JobId)>,
    replies: BTreeMap<RequestId, Result<Response, ApiError>>,
    /// Requests of the operator that a coordinator has not answered.
    asked: BTreeSet<RequestId>,
    pub(super) is_disconnected: bool,
    /// Calls between the sites fail at once.
    pub(super) refuses_calls: bool,
    /// The calls of site 1 fail in this way, while those of site 0 arrive.
    pub(super) mirror_call_error: Option<ErrorCode>,
    /// Brokers do not answer the steps of a cut.
    pub(super) cuts_hang: bool,
    pub(super) has_tls: bool,
    pub(super) is_kafka: bool,
    /// What Kafka's catalog has in the fields of these names.
    pub(super) groups_unchecked: &'static str,
    pub(super) switchover_refusal: &'static str,
    pub(super) switchover_warning: &'static str,
    /// A group that the link's login may not describe in Kafka.
    pub(super) denied_group: &'static str,
    /// Why Kafka gives no cut. Empty: it gives one.
    pub(super) no_cut: &'static str,
    pub(super) is_producing: bool,
    /// False: the owner runs a release without `cut.order`.
    pub(super) orders_cuts: bool,
    /// False: the peer runs a release that ignores the offer in an Inspect.
    pub(super) judges_offers: bool,
    /// Partitions that are compared, but not copied.
    pub(super) stalled: BTreeSet<TopicPartition>,
    /// False: the fetchers have yet to find out that a stalled partition is overtaken.
    pub(super) notices_overtaking: bool,
    /// Partitions whose last batch the fetchers cannot compare.
    pub(super) unproven: BTreeSet<TopicPartition>,
    /// Logs that differ do so within one leader epoch.
    pub(super) hides_forks: bool,
    /// Why all logs that have diverged did so at an unknown offset.
    pub(super) fork_cause: Option<&'static str>,
    /// A site's coordinator crashes instead of the effect with this number.
    pub(super) crash: Option<(usize, usize)>,
    /// The transactions that were committed, with their site and time.
    pub(super) committed: Vec<(u64, usize, Millis)>,
    /// Both sites have taken writes at one time.
    pub(super) has_had_two_writers: bool,
}

impl World {
    /// Site 0 has the topic `shop.orders` with two partitions, and a producer.
    pub(super) fn new() -> Self {
        let mut world = Self {
            now: 1_000,
            wall_origin: 1_700_000_000_000,
            clock_error_ms: 0,
            gaps: Gaps::NONE,
            controller_ahead_ms: 0,
            topics_before: Vec::new(),
            sites: [Site::new(1), Site::new(2)],
            events: BTreeMap::new(),
            counter: 0,
            calls: BTreeMap::new(),
            replies: BTreeMap::new(),
            asked: BTreeSet::new(),
            is_disconnected: false,
            refuses_calls: false,
            mirror_call_error: None,
            cuts_hang: false,
            has_tls: true,
            is_kafka: false,
            groups_unchecked: "",
            switchover_refusal: "",
            switchover_warning: "",
            denied_group: "",
            no_cut: "",
            is_producing: true,
            orders_cuts: true,
            judges_offers: true,
            stalled: BTreeSet::new(),
            notices_overtaking: true,
            unproven: BTreeSet::new(),
            hides_forks: false,
            fork_cause: None,
            crash: None,
            committed: Vec::new(),
            has_had_two_writers: false,
        };
        world.sites[0].cluster.create(id(1), "shop.orders");
        world.sites[0].cluster.grow(id(1), 2);
        world.sites[0].begin_producer();
        (0..2).for_each(|site| world.restart(site));
        world.later(BEAT_MS, Event::Beat);
        world
    }

    /// With a link that has caught up.
    pub(super) fn linked(terms: &Terms) -> Self {
        let mut world = Self::new();
        world.create(terms).unwrap();
        world.run(3_000);
        world
    }

    fn time(&self) -> Now {
        let right = self.wall_origin + self.now as i64;
        let wall = right + self.clock_error_ms;
        let controller = right + self.controller_ahead_ms;
        Now { mono: self.now, wall, earliest: wall.min(controller), latest: wall.max(controller), gaps: self.gaps }
    }

    fn next(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    fn later(&mut self, ms: Millis, event: Event) {
        let key = (self.now + ms, self.next());
        self.events.insert(key, event);
    }

    fn finish(&mut self, ms: Millis, giver: Giver, done: Done) {
        self.later(ms, Event::Done(giver, Box::new(done)));
    }

    /// Gives a site a new coordinator, which reads the log. Every other one finds it compacted.
    pub(super) fn restart(&mut self, site: usize) {
        let (seed, now) = (self.next(), self.time());
        let at = &mut self.sites[site];
        at.epoch += 1;
        at.coordinator = Coordinator::new(at.cluster.image.clone(), seed);
        at.records.iter().for_each(|record| at.coordinator.replay(record).unwrap());
        if at.epoch.is_multiple_of(2) {
            at.records = at.coordinator.snapshot(None, usize::MAX);
        }
        let effects = at.coordinator.begin(now);
        let moved = || ApiError::new(ErrorCode::CoordinatorLoading, "the coordinator has moved");
        for (request, (giver, job)) in std::mem::take(&mut self.calls) {
            if giver.0 == site {
                self.calls.insert(request, (giver, job));
            } else {
                self.finish(ONE_WAY_MS, giver, Done::Peer(job, Err(moved())));
            }
        }
        self.replies.extend(std::mem::take(&mut self.asked).into_iter().map(|request| (request, Err(moved()))));
        self.carry_out(site, effects);
    }

    fn carry_out(&mut self, site: usize, effects: Vec<Effect>) {
        for effect in effects {
            match &mut self.crash {
                Some((of, 0)) if *of == site => {
                    self.crash = None;
                    return self.restart(site);
                }
                Some((of, left)) if *of == site => *left -= 1,
                _ => {}
            }
            match effect {
                Effect::Append(records) => self.sites[site].records.extend(records),
                Effect::Reply(id, response) | Effect::ReplyNow(id, response) => {
                    self.replied(id, response.map(|response| response.response.unwrap()));
                }
                Effect::Do(job) => {
                    let ms = if matches!(job, Job::AskPeer { .. }) { ONE_WAY_MS } else { LOCAL_MS };
                    self.later(ms, Event::Job((site, self.sites[site].epoch), Box::new(job)));
                }
            }
        }
    }

    fn replied(&mut self, id: RequestId, response: Result<Response, ApiError>) {
        let Some((giver, job)) = self.calls.remove(&id) else {
            self.asked.remove(&id);
            assert!(self.replies.insert(id, response).is_none(), "a request has one answer");
            return;
        };
        let response = response.map(|response| match response {
            Response::Sync(mut sync) => {
                if let Some(cut) = &mut sync.cut {
                    cut.is_ordered &= self.orders_cuts;
                }
                peer_response::Response::Sync(sync)
            }
            other => panic!("a Sync was answered with {other:?}"),
        });
        self.answer_peer(giver, job, response);
    }

    fn answer_peer(&mut self, giver: Giver, job: JobId, response: Result<peer_response::Response, ApiError>) {
        if self.is_disconnected {
            let error = ApiError::new(ErrorCode::PeerUnreachable, "it does not answer");
            return self.finish(PEER_PATIENCE_MS, giver, Done::Peer(job, Err(error)));
        }
        self.finish(
            ONE_WAY_MS,
            giver,
            Done::Peer(job, response.map(|response| PeerResponse { response: Some(response) })),
        );
    }

    fn handle(&mut self, site: usize, id: RequestId, request: Request) {
        let now = self.time();
        let effects = self.sites[site].coordinator.handle(id, CoordinatorRequest { request: Some(request) }, now);
        self.carry_out(site, effects);
    }

    fn identity(&self, site: usize) -> Identity {
        let identity = inspect::identity(&self.sites[site].cluster.image);
        if self.is_kafka && site == 0 { Identity { is_kafka: true, producer_prefix: 0, ..identity } } else { identity }
    }

    fn ask_peer(&mut self, giver: Giver, job: JobId, request: PeerRequest) {
        if let Some(code) = self.mirror_call_error.filter(|_| giver.0 == 1) {
            return self.answer_peer(giver, job, Err(ApiError::new(code, "the login has failed")));
        }
        let other = 1 - giver.0;
        let response = match request.request.unwrap() {
            _ if self.is_disconnected => Err(ApiError::new(ErrorCode::PeerUnreachable, "it is disconnected")),
            _ if self.refuses_calls => Err(ApiError::new(ErrorCode::PeerUnreachable, "connection refused")),
            peer_request::Request::Inspect(mut request) => {
                request.offer.take_if(|_| !self.judges_offers);
                let mut response = inspect::answer(&self.sites[other].cluster.image, &request, &OVER_TLS).unwrap();
                response.identity = Some(self.identity(other));
                Ok(peer_response::Response::Inspect(response))
            }
            peer_request::Request::Sync(request) if self.is_kafka => {
                Ok(peer_response::Response::Sync(self.as_kafka(&request)))
            }
            peer_request::Request::Sync(request) => {
                let id = RequestId(self.next());
                self.calls.insert(id, (giver, job));
                let sync = PeerSync { request: Some(request), is_encrypted: self.has_tls, login: String::new() };
                return self.handle(other, id, Request::Sync(sync));
            }
        };
        self.answer_peer(giver, job, response);
    }

    fn as_kafka(&mut self, request: &SyncRequest) -> SyncResponse {
        self.topics_before.clone_from(&request.topics_before);
        let (id, source) = (self.next(), &self.sites[0]);
        let terms = links::link(request.link.as_ref().unwrap()).unwrap().terms;
        let mut catalog = catalog::of_image(&source.cluster.image, &terms, None, &OVER_TLS);
        catalog.deleted_topics.retain(|id| request.unlisted_topics.contains(id));
        catalog.groups_unchecked = self.groups_unchecked.to_owned();
        catalog.switchover_refusal = self.switchover_refusal.to_owned();
        catalog.switchover_warning = self.switchover_warning.to_owned();
        catalog::set_hash(&mut catalog);
        let groups = source.groups.iter().filter(|it| it.group != self.denied_group).cloned().collect();
        let cut = Cut { id, topics: source.ends(&[orders(0), orders(1)]), groups, ..Cut::default() };
        SyncResponse {
            identity: Some(self.identity(0)),
            cut: (request.wants_cut && self.no_cut.is_empty()).then_some(cut),
            no_cut: self.no_cut.to_owned(),
            denied_groups: request.unshown_groups.iter().filter(|name| *name == self.denied_group).cloned().collect(),
            catalog: (catalog.hash != request.catalog_hash).then_some(catalog),
            ..SyncResponse::default()
        }
    }

    fn work(&mut self, giver: Giver, job: Job) {
        let (site, now) = (&mut self.sites[giver.0], self.now);
        let done = match job {
            Job::AskPeer { id, request, .. } => return self.ask_peer(giver, id, request),
            // Brokers and the controller refuse a former coordinator.
            _ if site.epoch != giver.1 => return,
            Job::AskBroker { request, .. }
                if self.cuts_hang && matches!(request.request, Some(broker_request::Request::Cut(_))) =>
            {
                return;
            }
            Job::AskBroker { id, request, .. } => Done::Broker(id, site.handle_broker_request(request, now)),
            Job::Command { id, request } => Done::Command(id, site.command(request)),
            Job::FindPeer { id, .. } => Done::PeerFound(id, Some("other".to_owned())),
        };
        self.finish(LOCAL_MS, giver, done);
    }

    /// Commits a transaction to both partitions, with the group's offset, wherever that is allowed.
    pub(super) fn produce(&mut self) {
        let now = self.now;
        let is_writer = |site: &Site| site.takes_writes(orders(0), now) && site.takes_writes(orders(1), now);
        let writers: Vec<usize> = (0..2).filter(|site| is_writer(&self.sites[*site])).collect();
        self.has_had_two_writers |= writers.len() > 1;
        for site in writers {
            if !self.is_producing {
                return;
            }
            let transaction = self.next();
            let at = &mut self.sites[site];
            for partition in [orders(0), orders(1)] {
                let epoch = at.leader_epoch(partition);
                let entries = [false, true].map(|is_commit| Entry { epoch, transaction, is_commit });
                at.logs.entry(partition).or_default().entries.extend(entries);
            }
            at.commit_offset(orders(0), at.end(orders(0)).high_watermark);
            self.committed.push((transaction, site, now));
        }
    }

    fn fetch(&mut self, site: usize) {
        let compares = |state: LinkState| state.copies() || state == LinkState::Fenced;
        let link = self.sites[site].link().filter(|link| compares(link.state) && !link.terms.is_paused);
        let Some(state) = link.map(|link| link.state).filter(|_| !self.is_disconnected) else {
            return self.sites[site].copies.clear();
        };
        for at in self.sites[site].online() {
            if self.sites[1 - site].cluster.image.topics.partition(at).is_none() {
                let copy = PartitionSurvey { state: CopyState::Missing.into(), ..PartitionSurvey::default() };
                self.sites[site].copies.insert(at, copy);
                continue;
            }
            let peer_leader_epoch = Some(self.sites[1 - site].leader_epoch(at));
            let theirs: Log = self.sites[1 - site].log(at);
            let ours = self.sites[site].logs.entry(at).or_default();
            let first = ours.start.max(theirs.start);
            let differs_at = (first..ours.end()).find(|offset| ours.get(*offset) != theirs.get(*offset));
            let cause = differs_at.and(self.fork_cause);
            let is_fork_unknown = cause.is_some() || (differs_at == Some(first) && first > ours.start);
            let diverges_at = if is_fork_unknown { Some(0) } else { differs_at };
            let found = match diverges_at {
                Some(_) => CopyState::Diverged,
                None if self.notices_overtaking && theirs.start > ours.end() => CopyState::Overtaken,
                None => CopyState::Agrees,
            };
            if found == CopyState::Agrees && state.copies() && !self.stalled.contains(&at) {
                let missing = ours.end()..theirs.end();
                ours.entries.extend(missing.filter_map(|offset| theirs.get(offset)));
            }
            let copy = PartitionSurvey {
                state: found.into(),
                peer_high_watermark: Some(theirs.end()),
                peer_log_start: Some(theirs.start),
                diverges_at,
                is_fork_unknown,
                is_fork_hidden: self.hides_forks,
                detail: cause.unwrap_or_default().to_owned(),
                is_unproven: self.unproven.contains(&at),
                peer_leader_epoch,
                ..PartitionSurvey::default()
            };
            self.sites[site].copies.insert(at, copy);
        }
    }

    /// Does the next thing that is due, unless that is after `until`.
    fn step(&mut self, until: Millis) -> bool {
        let wall_ms = self.time().wall.unsigned_abs();
        for site in &mut self.sites {
            site.cluster.wall_ms = wall_ms;
            site.coordinator.set_image(site.cluster.image.clone());
        }
        let event_at = self.events.first_key_value().map_or(Millis::MAX, |((at, _), _)| *at);
        let deadlines = (0..2).filter_map(|site: usize| Some((self.sites[site].coordinator.next_deadline()?, site)));
        let tick = deadlines.min().filter(|(at, _)| *at <= event_at);
        let at = tick.map_or(event_at, |(at, _)| at).max(self.now);
        self.now = at.min(until);
        if at > until {
            return false;
        }
        let now = self.time();
        if let Some((_, site)) = tick {
            let effects = self.sites[site].coordinator.tick(now);
            assert!(self.sites[site].coordinator.next_deadline().is_none_or(|next| next > now.mono), "it would spin");
            self.carry_out(site, effects);
            return true;
        }
        match self.events.pop_first().unwrap().1 {
            Event::Job(giver, job) => self.work(giver, *job),
            Event::Done((site, epoch), done) if self.sites[site].epoch == epoch => {
                let effects = self.sites[site].coordinator.done(*done, now);
                self.carry_out(site, effects);
            }
            Event::Done(..) => {}
            Event::Beat if self.sites.iter().any(|site| site.held_until > self.now) => self.later(1, Event::Beat),
            Event::Beat => {
                (0..2).for_each(|site| self.fetch(site));
                self.produce();
                self.later(BEAT_MS, Event::Beat);
            }
        }
        true
    }

    pub(super) fn run(&mut self, ms: Millis) {
        let until = self.now + ms;
        while self.step(until) {}
    }

    /// Runs until something holds, and returns how long that took.
    #[track_caller]
    pub(super) fn run_until(&mut self, within_ms: Millis, holds: impl Fn(&Self) -> bool) -> Millis {
        let began = self.now;
        while !holds(self) {
            if !self.step(began + within_ms) {
                panic!("not within {within_ms} ms:\n{:?}\n{:?}", self.try_describe(0), self.try_describe(1));
            }
        }
        self.now - began
    }

    /// Gives an operator's command, and runs until it is answered.
    pub(super) fn ask(&mut self, site: usize, request: Request) -> Result<Response, ApiError> {
        let id = RequestId(self.next());
        self.asked.insert(id);
        let image = self.sites[site].cluster.image.clone();
        self.sites[site].coordinator.set_image(image);
        self.handle(site, id, request);
        let until = self.now + 30_000;
        while !self.replies.contains_key(&id) {
            assert!(self.step(until), "a request has no answer");
        }
        self.replies.remove(&id).unwrap()
    }

    pub(super) fn create(&mut self, terms: &Terms) -> Result<Response, ApiError> {
        let (name, peer) = ("dr".to_owned(), "other".to_owned());
        self.ask(1, Request::Create(CreateLinkRequest { name, peer, terms: Some(terms.into()), ..Default::default() }))
    }

    pub(super) fn alter(&mut self, site: usize, request: AlterLinkRequest) -> Result<AlterLinkResponse, ApiError> {
        match self.ask(site, Request::Alter(AlterLinkRequest { name: "dr".to_owned(), ..request }))? {
            Response::Alter(response) => Ok(response),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn switch_with(&mut self, site: usize, request: SwitchLinkRequest) -> Result<SwitchReport, ApiError> {
        match self.ask(site, Request::Switch(SwitchLinkRequest { name: "dr".to_owned(), ..request }))? {
            Response::Switch(response) => Ok(response.report.unwrap()),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn switch(&mut self, site: usize, kind: SwitchKind) -> Result<SwitchReport, ApiError> {
        self.switch_with(site, SwitchLinkRequest { kind: kind.into(), ..SwitchLinkRequest::default() })
    }

    fn try_describe(&mut self, site: usize) -> Option<LinkDescription> {
        match self.ask(
            site,
            Request::Describe(DescribeLinksRequest {
                name: String::new(),
                with_partitions: true,
                with_cut_offsets: true,
            }),
        ) {
            Ok(Response::Describe(response)) => response.links.into_iter().next(),
            _ => None,
        }
    }

    pub(super) fn describe(&mut self, site: usize) -> LinkDescription {
        self.try_describe(site).unwrap()
    }

    pub(super) fn last_switch(&mut self, site: usize) -> SwitchReport {
        self.describe(site).last_switch.unwrap()
    }

    pub(super) fn problems(&mut self, site: usize) -> Vec<String> {
        self.describe(site).problems.into_iter().map(|problem| problem.kind).collect()
    }

    #[track_caller]
    pub(super) fn assert_healthy(&mut self) {
        for site in 0..2 {
            assert_eq!(self.describe(site).problems, [], "site {site}");
        }
    }

    pub(super) fn states(&self) -> [Option<LinkState>; 2] {
        [self.sites[0].state(), self.sites[1].state()]
    }

    pub(super) fn takes_writes(&self, site: usize) -> bool {
        self.sites[site].takes_writes(orders(0), self.now)
    }
}
