//! Foresees what the loss of some brokers would do to their partitions.
//!
//! It fences the brokers in a copy of the image, and runs the controller's own background work on that copy. So a forecast follows the
//! real rules, and this file knows none of them. The copy has only the affected partitions, which keeps a forecast for one rack cheap in
//! a cluster with many racks.

pub(crate) mod sites;

use crate::decide::background::find_work;
use crate::decide::changes::push_changes;
use crate::decide::command::{Heartbeat, Now};
use crate::decide::leaders::electorate::Electorate;
use crate::decide::limits::{BATCH_FACT_BYTES_MAX, FORECAST_BATCHES_MAX, FORECAST_STEPS};
use crate::decide::lookup::live;
use crate::decide::progress::ScanProgress;
use crate::decide::sessions::Sessions;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::draft::Draft;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{BrokerRef, Fact};
use protocol::metadata::topics::{Partition, Topic};
use std::collections::BTreeSet;

/// What becomes of writes with `acks=all` to a partition, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Writes {
    /// They are accepted under the full durability rule.
    Continue,
    /// They are accepted under a degraded rule.
    Degraded,
    /// No controller is active, so they are accepted only until `lease.grace.ms` is over.
    UntilGraceEnds,
    /// The partition has a leader, which cannot acknowledge them.
    Refused,
    /// The partition has no leader.
    Offline,
}

impl Writes {
    /// What becomes of them in this image.
    pub fn of(image: &MetadataImage, topic: &Topic, partition: &Partition) -> Self {
        if partition.leader.is_none() {
            Self::Offline
        } else if !image.satisfies(topic, partition, &partition.isr) {
            Self::Refused
        } else if partition.protection.degraded.is_some() {
            Self::Degraded
        } else {
            Self::Continue
        }
    }

    /// Whether they are accepted, and stay so without an operator.
    pub fn go_on(self) -> bool {
        self <= Self::Degraded
    }
}

/// What a loss would do to one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionForecast {
    pub at: TopicPartition,
    pub before: Writes,
    pub after: Writes,
    /// The leader after the loss.
    pub leader: Option<BrokerId>,
    /// A copy is lost, and no remaining broker is known to hold every acknowledged record.
    pub is_only_copy: bool,
    /// A member of the ISR is lost, so writes wait at least until it is fenced.
    pub pauses: bool,
    /// The ISR after the loss includes an observer, which has to catch up first.
    pub needs_observer: bool,
}

/// What a loss would do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Forecast {
    /// The partitions that have a copy on a lost broker, in order.
    pub partitions: Vec<PartitionForecast>,
    /// How long after the fencing the controller would let the last of them go on.
    pub waited_ms: Millis,
}

/// What the loss of all brokers in a region, data centre or rack would do, if the controllers keep their majority or get it back.
///
/// Followers that are behind are expected to stay behind, so the outcome may be better than the forecast. Promoted observers, and active
/// members of the ELR, are expected to join the ISR unless they are unwell.
pub fn foresee(image: &MetadataImage, sessions: &Sessions, now: Now, area: &str) -> Forecast {
    let gone = brokers_within(image, area);
    decided(image, sessions, now, &gone, &hosted_on(image, &gone))
}

/// Like [`foresee`], if the controllers lose their majority as well. Partitions that it does not list go on until the grace time ends.
pub fn foresee_without_majority(image: &MetadataImage, area: &str) -> Forecast {
    let gone = brokers_within(image, area);
    undecided(image, &gone, &hosted_on(image, &gone))
}

pub(crate) fn brokers_within(image: &MetadataImage, area: &str) -> BTreeSet<BrokerId> {
    image.brokers.iter().filter(|broker| broker.locality.is_within(area)).map(|broker| broker.id).collect()
}

fn hosted_on(image: &MetadataImage, brokers: &BTreeSet<BrokerId>) -> BTreeSet<TopicPartition> {
    brokers.iter().flat_map(|broker| image.topics.replicas_on(*broker)).collect()
}

/// The forecast for these partitions if nothing can be decided: no leader is replaced, and no ISR shrinks.
pub(crate) fn undecided(
    image: &MetadataImage,
    gone: &BTreeSet<BrokerId>,
    partitions: &BTreeSet<TopicPartition>,
) -> Forecast {
    let forecast = |at: &TopicPartition| {
        let (topic, old) = live(image, *at)?;
        let before = Writes::of(image, topic, old);
        let leader = old.leader.filter(|leader| !gone.contains(leader));
        let pauses = old.isr.iter().any(|member| gone.contains(member));
        let after = match leader {
            None => Writes::Offline,
            Some(_) if pauses => Writes::Refused,
            Some(_) => before.max(Writes::UntilGraceEnds),
        };
        // If no replica is known to be complete, any may have records that the others lack.
        let is_only_copy = old.isr.iter().chain(&old.elr).all(|member| gone.contains(member))
            && old.hosts().any(|host| gone.contains(&host));
        Some(PartitionForecast { at: *at, before, after, leader, is_only_copy, pauses, needs_observer: false })
    };
    Forecast { partitions: partitions.iter().filter_map(forecast).collect(), waited_ms: 0 }
}

/// The forecast for these partitions once the active controller has done all that it can.
pub(crate) fn decided(
    image: &MetadataImage,
    sessions: &Sessions,
    now: Now,
    gone: &BTreeSet<BrokerId>,
    partitions: &BTreeSet<TopicPartition>,
) -> Forecast {
    let mut forecast = undecided(image, gone, partitions);
    let mut trial = Trial::new(image.excerpt(partitions), sessions, now);
    trial.fence(gone);
    forecast.waited_ms = trial.run();
    for (partition, (_, topic, new)) in forecast.partitions.iter_mut().zip(all_partitions(&trial.image)) {
        let least = if trial.is_held_up(topic, new) { Writes::Refused } else { Writes::Continue };
        partition.after = Writes::of(&trial.image, topic, new).max(least);
        partition.leader = new.leader;
        partition.needs_observer = new.promoted.iter().any(|observer| new.isr.contains(observer));
    }
    forecast
}

fn all_partitions(image: &MetadataImage) -> impl Iterator<Item = (TopicPartition, &Topic, &Partition)> {
    image.topics.iter().filter(|topic| topic.is_live()).flat_map(|topic| {
        let at = move |partition| TopicPartition { topic: topic.id, partition };
        (0..).zip(topic.partitions.iter()).map(move |(number, partition)| (at(number), topic, partition))
    })
}

/// A controller that decides on an excerpt of the image, and writes nothing.
struct Trial {
    image: MetadataImage,
    sessions: Sessions,
    now: Now,
}

impl Trial {
    fn new(image: MetadataImage, sessions: &Sessions, now: Now) -> Self {
        let mut sessions = sessions.clone();
        // These name partitions by their numbers in the whole image.
        sessions.progress = ScanProgress::default();
        sessions.proofs.clear();
        sessions.log_ends.clear();
        sessions.unconfirmed = crate::decide::leaders::unconfirmed::Unconfirmed::default();
        sessions.batch_finished(true);
        // A missing observer would always be placed on a survivor here. The real controller may place it on a lost broker that is not
        // fenced yet, and it has the whole partition to copy.
        sessions.progress.observers.stop();
        Self { image, sessions, now }
    }

    fn commit<T>(&mut self, decide: impl FnOnce(&mut Draft<MetadataImage>, &mut Sessions) -> T) -> T {
        let mut draft = Draft::new(std::mem::take(&mut self.image));
        let outcome = decide(&mut draft, &mut self.sessions);
        self.image = draft.state().clone();
        self.image.batch_no = self.image.batch_no.next();
        outcome
    }

    fn fence(&mut self, gone: &BTreeSet<BrokerId>) {
        let unfenced = gone.iter().filter_map(|id| self.image.brokers.get(*id)).filter(|broker| !broker.is_fenced());
        let facts: Vec<_> = unfenced.map(|b| Fact::BrokerFenced(BrokerRef { broker: b.id, epoch: b.epoch })).collect();
        self.commit(|draft, _| facts.into_iter().for_each(|fact| draft.push(fact)));
    }

    /// Decides until every leader takes writes, or for a session timeout, within which the controller lets go on what can. Returns when the last partition
    /// went on.
    fn run(&mut self) -> Millis {
        let (began, horizon) = (self.now.mono, self.sessions.timers().session_timeout_ms);
        let step = horizon.div_ceil(FORECAST_STEPS).max(1);
        let (mut refusing, mut waited) = (self.settle(), 0);
        while refusing > 0 && self.now.mono - began < horizon {
            self.now = Now { mono: self.now.mono + step, wall: self.now.wall + step };
            let still = self.settle();
            if still < refusing {
                waited = self.now.mono - began;
            }
            refusing = still;
        }
        waited
    }

    /// Does what can be done at this moment. Returns how many partitions have a leader that refuses writes.
    fn settle(&mut self) -> usize {
        self.work();
        if self.grow_isrs() {
            self.work();
        }
        let refuses = |topic, partition| Writes::of(&self.image, topic, partition) == Writes::Refused;
        all_partitions(&self.image).filter(|(_, topic, partition)| refuses(*topic, *partition)).count()
    }

    fn work(&mut self) {
        let now = self.now;
        for _ in 0..FORECAST_BATCHES_MAX {
            self.hear_survivors();
            if !self.commit(|draft, sessions| find_work(draft, sessions, now, BATCH_FACT_BYTES_MAX)) {
                return;
            }
        }
    }

    /// Whether the ISR has a member that hangs or is cut off. The rule may hold then, but nothing is committed.
    fn is_held_up(&self, topic: &Topic, partition: &Partition) -> bool {
        let standing = self.sessions.standing();
        let is_out = |b: &BrokerId| Electorate::new(&self.image, topic).knowing(standing).is_out(*b, &partition.isr);
        partition.isr.iter().filter(|b| standing.unwell.contains_key(*b)).any(is_out)
    }

    /// Keeps the other brokers' sessions alive, and their vitals as they are, while the time of the trial passes.
    fn hear_survivors(&mut self) {
        for broker in self.image.brokers.iter().filter(|broker| !broker.is_fenced()) {
            let reported = self.sessions.contact(broker.id, broker.epoch).map(|contact| contact.applied);
            let heartbeat = Heartbeat {
                broker: broker.id,
                epoch: broker.epoch,
                stream: u64::MAX,
                applied: reported.unwrap_or_default().max(self.image.batch_no),
                wants_unfence: false,
                wants_shutdown: false,
                is_rejoining: false,
                former_placement: 0,
            };
            self.sessions.on_heartbeat(&self.image, &heartbeat, self.now.mono);
            let (now, timeout) = (self.now.mono, self.sessions.timers().session_timeout_ms);
            let recent = self.sessions.vitals(broker).filter(|(_, at)| now.saturating_sub(*at) < timeout);
            if let Some(vitals) = recent.map(|(vitals, _)| vitals.clone()) {
                self.sessions.on_vitals(&self.image, BrokerRef { broker: broker.id, epoch: broker.epoch }, vitals, now);
            }
        }
    }

    /// Adds promoted observers and members of the ELR to the ISR, as their leader would. Returns whether there were any.
    fn grow_isrs(&mut self) -> bool {
        let (image, standing, wall) = (&self.image, self.sessions.standing(), self.now.wall);
        let grown = |(at, topic, old): (TopicPartition, &Topic, &Partition)| {
            if old.leader.is_none() || (old.promoted.is_empty() && old.elr.is_empty()) {
                return None;
            }
            let electorate = Electorate::new(image, topic).deciding(standing, wall);
            let is_candidate = |b: &BrokerId| old.promoted.contains(b) || old.elr.contains(b);
            let works = |b: &BrokerId| image.brokers.is_active(*b) && !electorate.is_out(*b, &old.isr);
            let joining = old.electable().filter(|b| is_candidate(b) && !old.isr.contains(b) && works(b));
            let isr: Vec<_> = old.isr.iter().copied().chain(joining).collect();
            (isr.len() > old.isr.len()).then(|| (at, electorate.adopt(at.partition, old, isr)))
        };
        let changes: Vec<_> = all_partitions(image).filter_map(grown).collect();
        let has_changes = !changes.is_empty();
        self.commit(|draft, _| push_changes(draft, changes));
        has_changes
    }
}

#[cfg(test)]
mod tests;
