//! The rows of `seawall dc status`: the state of each data centre and rack, and what its loss would cost.

use super::{Forecast, PartitionForecast, Writes, all_partitions, brokers_within, decided, hosted_on, undecided};
use crate::decide::admin::to_u32;
use crate::decide::command::Now;
use crate::decide::leaders::grace;
use crate::decide::limits::{SITE_TOPICS_LISTED_MAX, SITE_TOPICS_NAMED_MAX};
use crate::decide::lookup::live;
use crate::decide::sessions::Sessions;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BatchNo, BrokerId, Millis, TopicId};
use protocol::locality::{DataCentre, Locality};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use protocol::metadata::survival::Goal;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::timers::Timers;
use std::collections::{BTreeMap, BTreeSet};

/// A controller with a vote, as the active one sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Voter {
    /// None if it has not named a valid one.
    pub(crate) locality: Option<Locality>,
    pub(crate) answers: bool,
    pub(crate) is_active: bool,
}

impl Voter {
    fn is_within(&self, area: &str) -> bool {
        self.locality.as_ref().is_some_and(|locality| locality.is_within(area))
    }
}

/// Whether the voters that answer, without those in the area, are a majority.
pub(crate) fn keeps_majority(voters: &[Voter], area: &str) -> bool {
    let left = voters.iter().filter(|voter| voter.answers && !voter.is_within(area)).count();
    left > voters.len() / 2
}

/// The data centres and racks with brokers or voters, each data centre before its racks.
pub(crate) fn sites(image: &MetadataImage, voters: &[Voter]) -> Vec<(String, Goal)> {
    let of_voters = voters.iter().filter_map(|voter| voter.locality.as_ref());
    let mut racks: BTreeMap<DataCentre, BTreeSet<&Locality>> = BTreeMap::new();
    for locality in image.brokers.iter().map(|broker| &broker.locality).chain(of_voters) {
        racks.entry(DataCentre::of(locality)).or_default().insert(locality);
    }
    let mut sites = Vec::new();
    for (dc, racks) in racks {
        sites.push((dc.to_string(), Goal::DataCentre));
        sites.extend(racks.into_iter().map(|rack| (rack.to_string(), Goal::Rack)));
    }
    sites
}

/// Partitions that a loss affects in one way.
#[derive(Debug, Clone, Default)]
struct Affected {
    partitions: usize,
    topics: usize,
    /// The first topics by name.
    named: Vec<TopicId>,
}

impl Affected {
    fn of(image: &MetadataImage, forecast: &Forecast, counts: impl Fn(&PartitionForecast) -> bool) -> Self {
        let mut named: Vec<_> = forecast.partitions.iter().filter(|p| counts(p)).map(|p| p.at.topic).collect();
        let partitions = named.len();
        named.dedup();
        let topics = named.len();
        named.sort_by_cached_key(|id| image.topics.get(*id).map(|topic| &topic.name));
        named.truncate(SITE_TOPICS_NAMED_MAX);
        named.shrink_to_fit();
        Self { partitions, topics, named }
    }

    fn wire(&self, image: &MetadataImage, names: usize) -> Option<wire::AffectedTopics> {
        let topics = self.named.iter().filter_map(|id| image.topics.get(*id));
        let names = topics.take(names).map(|topic| topic.name.clone()).collect();
        Some(wire::AffectedTopics { partitions: to_u32(self.partitions), topics: to_u32(self.topics), names })
    }
}

/// What the loss of one site would cost.
#[derive(Debug, Clone)]
struct Loss {
    /// Without the lists of topics.
    verdict: wire::SiteLoss,
    offline: Affected,
    refused: Affected,
    degraded: Affected,
    only_copy: Affected,
    stopped_afterwards: Affected,
}

impl Loss {
    fn wire(&self, image: &MetadataImage, names: usize) -> wire::SiteLoss {
        wire::SiteLoss {
            offline: self.offline.wire(image, names),
            refused: self.refused.wire(image, names),
            degraded: self.degraded.wire(image, names),
            only_copy: self.only_copy.wire(image, names),
            stopped_afterwards: self.stopped_afterwards.wire(image, names),
            ..self.verdict.clone()
        }
    }
}

/// What the loss of each site would cost, in one image.
#[derive(Debug, Clone)]
pub(crate) struct Losses {
    batch_no: BatchNo,
    /// Partitions that take no writes already.
    stopped: usize,
    by_site: BTreeMap<String, Loss>,
}

impl Losses {
    /// Tries the loss of every site. It decides on each partition once for each of its racks and data centres, so it must not run on a thread
    /// that answers heartbeats.
    pub(crate) fn foresee(image: &MetadataImage, sessions: &Sessions, now: Now, voters: &[Voter]) -> Self {
        let stopped = stopped(image);
        let mut by_site = BTreeMap::new();
        let (mut gone, mut forecast) = (BTreeSet::new(), Forecast::default());
        for (name, level) in sites(image, voters) {
            let brokers = brokers_within(image, &name);
            // The only rack of a data centre has the same brokers.
            if brokers != gone {
                forecast = decided(image, sessions, now, &brokers, &hosted_on(image, &brokers));
                gone = brokers;
            }
            let site = Site { image, voters, name: &name, level, brokers: &gone, seats: &seats_within(voters, &name) };
            let loss = site.loss(&forecast, &stopped, sessions.timers());
            by_site.insert(name, loss);
        }
        Self { batch_no: image.batch_no, stopped: stopped.len(), by_site }
    }

    /// The sites within an area, or all if it is empty, with their state in this image. The image may be newer than the losses.
    pub(crate) fn describe(
        &self,
        image: &MetadataImage,
        voters: &[Voter],
        area: &str,
    ) -> Result<wire::DescribeSitesResponse, ApiError> {
        let is_asked =
            |name: &str| name.strip_prefix(area).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        let asked: Vec<_> =
            sites(image, voters).into_iter().filter(|(name, _)| area.is_empty() || is_asked(name)).collect();
        if asked.is_empty() && !area.is_empty() {
            let limit = "a region, region/dc or region/dc/rack with brokers or controllers";
            return Err(ApiError::bad(ErrorCode::InvalidRequest, "area", area, limit));
        }
        let names = SITE_TOPICS_LISTED_MAX.div_ceil(asked.len().max(1));
        let describe = |(name, level): &(String, Goal)| {
            let (brokers, seats) = (&brokers_within(image, name), &seats_within(voters, name));
            let loss = self.by_site.get(name).map(|loss| loss.wire(image, names));
            wire::Site { loss, ..Site { image, voters, name, level: *level, brokers, seats }.state() }
        };
        Ok(wire::DescribeSitesResponse {
            sites: asked.iter().map(describe).collect(),
            batch_no: self.batch_no.0,
            age_ms: 0,
            stopped_partitions: to_u32(self.stopped),
            grace_ms: grace::current(image),
            loss_of_nodes: None,
        })
    }
}

/// What the loss of some brokers and voters together would cost. `seats`: the positions of these voters in `voters`. Like
/// [`Losses::foresee`], it must not run on a thread that answers heartbeats.
pub(crate) fn loss_of_nodes(
    image: &MetadataImage,
    sessions: &Sessions,
    now: Now,
    voters: &[Voter],
    brokers: &BTreeSet<BrokerId>,
    seats: &BTreeSet<usize>,
) -> wire::DescribeSitesResponse {
    let forecast = decided(image, sessions, now, brokers, &hosted_on(image, brokers));
    let nodes = Site { image, voters, name: "", level: Goal::Broker, brokers, seats };
    let loss = nodes.loss(&forecast, &stopped(image), sessions.timers());
    wire::DescribeSitesResponse {
        batch_no: image.batch_no.0,
        grace_ms: grace::current(image),
        loss_of_nodes: Some(loss.wire(image, SITE_TOPICS_NAMED_MAX)),
        ..Default::default()
    }
}

/// The topic of each partition that takes no writes now.
fn stopped(image: &MetadataImage) -> Vec<TopicId> {
    let stopped = all_partitions(image).filter(|(_, topic, p)| !Writes::of(image, topic, p).go_on());
    stopped.map(|(at, ..)| at.topic).collect()
}

/// The positions of the voters in an area.
fn seats_within(voters: &[Voter], area: &str) -> BTreeSet<usize> {
    (0..voters.len()).filter(|seat| voters[*seat].is_within(area)).collect()
}

/// A data centre, a rack, or some nodes that have no name.
struct Site<'a> {
    image: &'a MetadataImage,
    /// Those of the whole cluster.
    voters: &'a [Voter],
    name: &'a str,
    level: Goal,
    brokers: &'a BTreeSet<BrokerId>,
    /// The positions of its own voters in `voters`.
    seats: &'a BTreeSet<usize>,
}

impl Site<'_> {
    fn own_voters(&self) -> impl Iterator<Item = &Voter> {
        self.seats.iter().filter_map(|seat| self.voters.get(*seat))
    }

    fn other_voters(&self) -> impl Iterator<Item = &Voter> {
        self.voters.iter().enumerate().filter(|(seat, _)| !self.seats.contains(seat)).map(|(_, voter)| voter)
    }

    fn state(&self) -> wire::Site {
        let Self { image, brokers, .. } = *self;
        let active = brokers.iter().filter(|id| image.brokers.is_active(**id)).count();
        let (voters, answering) = (self.own_voters().count(), self.own_voters().filter(|voter| voter.answers).count());
        let state = if brokers.iter().any(|id| image.loss_around(*id).is_some()) {
            "lost"
        } else if active + answering == 0 {
            "down"
        } else if active < brokers.len() || answering < voters {
            "partly-down"
        } else if !brokers.is_empty() && brokers.iter().all(|id| image.is_demoted(*id)) {
            "evacuated"
        } else {
            "up"
        };
        wire::Site {
            name: self.name.to_owned(),
            is_rack: self.level == Goal::Rack,
            state: state.to_owned(),
            brokers: to_u32(brokers.len()),
            active_brokers: to_u32(active),
            controllers: to_u32(voters),
            answering_controllers: to_u32(answering),
            has_active_controller: self.own_voters().any(|voter| voter.is_active),
            leaders: to_u32(brokers.iter().map(|id| image.topics.led_count(*id)).sum::<usize>()),
            loss: None,
        }
    }

    /// `decided`: the forecast for its brokers if the controllers go on. `stopped`: the topic of each partition that takes no writes now.
    fn loss(&self, decided: &Forecast, stopped: &[TopicId], timers: Timers) -> Loss {
        let image = self.image;
        let has_majority = self.other_voters().filter(|voter| voter.answers).count() > self.voters.len() / 2;
        let stuck = (!has_majority).then(|| undecided(image, self.brokers, &hosted_on(image, self.brokers)));
        let at_once = stuck.as_ref().unwrap_or(decided);
        let becomes =
            |writes| Affected::of(image, at_once, |p| p.after == writes && p.before.go_on() && p.before != writes);
        let has_broker_left = image.brokers.iter().any(|b| b.is_active() && !self.brokers.contains(&b.id));
        let serves = |name: &str| {
            let is_ours = |id: TopicId| image.topics.by_name(name).is_some_and(|topic| topic.id == id);
            let stops = decided.partitions.iter().any(|p| !p.after.go_on() && is_ours(p.at.topic));
            has_majority && has_broker_left && !stops && !stopped.iter().copied().any(is_ours)
        };
        let [pause_after_kill_ms, pause_after_silence_ms] =
            if has_majority { self.pauses(decided, timers) } else { [0, 0] };
        let verdict = wire::SiteLoss {
            controllers_continue: has_majority,
            groups_continue: serves(OFFSETS_TOPIC),
            transactions_continue: serves(TRANSACTIONS_TOPIC),
            exposed_partitions: to_u32(decided.partitions.iter().filter(|p| self.is_exposed(p)).count()),
            pause_after_kill_ms,
            pause_after_silence_ms,
            by_hand: if has_majority { "" } else { self.by_hand() }.to_owned(),
            has_all_brokers: !self.brokers.is_empty() && self.brokers.len() == image.brokers.iter().count(),
            ..wire::SiteLoss::default()
        };
        Loss {
            verdict,
            offline: becomes(Writes::Offline),
            refused: becomes(Writes::Refused),
            degraded: becomes(Writes::Degraded),
            only_copy: Affected::of(image, decided, |p| p.is_only_copy),
            stopped_afterwards: Affected::of(image, decided, |p| !has_majority && p.before.go_on() && !p.after.go_on()),
        }
    }

    /// Whether the partition is placed to survive this loss, and would not survive it now, while some of its replicas are out of sync.
    fn is_exposed(&self, forecast: &PartitionForecast) -> bool {
        let suffers = forecast.is_only_copy || (forecast.before.go_on() && !forecast.after.go_on());
        suffers
            && live(self.image, forecast.at).is_some_and(|(_, partition)| {
                let settled = partition.before_move();
                settled.iter().any(|replica| !partition.isr.contains(replica))
                    && self.level.is_met_by(self.image.localities(&settled))
            })
    }

    /// What an operator has to do when the controllers have lost their majority.
    fn by_hand(&self) -> &'static str {
        if self.other_voters().count() > self.voters.len() / 2 {
            "start-controllers"
        } else if self.level == Goal::DataCentre && self.other_voters().any(|voter| voter.answers) {
            "dc-failover"
        } else {
            "quorum-recover"
        }
    }

    /// How long the partitions that go on take no writes, if the site's processes are killed and if they fall silent.
    fn pauses(&self, forecast: &Forecast, timers: Timers) -> [Millis; 2] {
        if !forecast.partitions.iter().any(|p| p.pauses && p.after.go_on()) {
            return [0, 0];
        }
        // Voters wait until the leader's lease is over, and then for an election timeout. Standby controllers hear the brokers too, so the
        // sessions expire in the meantime.
        let takeover = match self.own_voters().any(|voter| voter.is_active) {
            true => 2 * timers.election_max_ms + timers.takeover_quiet_ms,
            false => 0,
        };
        // The controller's next check, the commit, and the brokers' applying it.
        let deciding = timers.broker_heartbeat_ms + 3 * timers.rtt_ms + forecast.waited_ms;
        // A broker that gets its metadata from a silent controller has to turn to another. With short timers that takes longest.
        let turning = if self.own_voters().next().is_some() { protocol::limits::FEED_SILENCE_MS } else { 0 };
        [timers.fence_after_reset_ms, timers.session_timeout_ms.max(turning)]
            .map(|noticed| noticed.max(takeover) + deciding)
    }
}
