//! Whom a leader counts, against what they really hold: as its high watermark rises, and as it asks for the ISR to grow.
//!
//! Owns: where each leader epoch began. Never: knows what positions a leader has noted; it opens the members' logs.
//! A member that has died or gone on to another leader is judged by what it had under the registration and the leader that count it.

use super::law::{Law, holds};
use crate::node::Node;
use crate::process::Process;
use crate::told::Who;
use broker_replica::RoleName;
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use std::collections::BTreeMap;

type Nodes = BTreeMap<BrokerId, Node>;

/// An ISR that a leader has just asked for.
#[derive(Debug, Clone)]
pub(super) struct Wanted {
    pub(super) who: Who,
    pub(super) at: TopicPartition,
    pub(super) isr: Vec<(BrokerId, BrokerEpoch)>,
}

#[derive(Debug, Default)]
pub(super) struct Counted {
    /// The leader of each epoch, and the end of its log when it began to lead.
    begun: BTreeMap<(TopicPartition, LeaderEpoch), (BrokerId, u64)>,
    /// Leaders whose high watermark has just risen.
    pub(super) risen: Vec<(Who, TopicPartition)>,
    pub(super) wanted: Vec<Wanted>,
    /// The highest log end and durable end of each replica, by its registration and the leader epoch that it knew.
    reached: BTreeMap<(TopicPartition, BrokerId, BrokerEpoch, LeaderEpoch), (u64, u64)>,
    sync_debts: BTreeMap<(TopicPartition, LeaderEpoch, BrokerId), SyncDebt>,
}

/// What a broker must sync to join an ISR under any flush policy: all that was committed when it caught up (R5).
#[derive(Debug, Default)]
struct SyncDebt {
    upto: u64,
    /// A high watermark that it has yet to reach, and its time on the leader's clock.
    chased: (u64, Millis),
}

impl SyncDebt {
    /// The high watermark has risen. `end` is the broker's log end, or None if it cannot be joining.
    fn rise(&mut self, now: Millis, committed: u64, end: Option<u64>, lag_max_ms: Millis) {
        if end.is_none_or(|end| end >= self.chased.0) {
            self.chased = (committed, now);
        }
        if end.is_none_or(|end| end < self.upto) || now > self.chased.1.saturating_add(lag_max_ms) {
            self.upto = committed;
        }
    }
}

/// What a member has: log end and durable end. None: nothing can be said of it.
fn ends(nodes: &Nodes, id: BrokerId, epoch: BrokerEpoch, at: TopicPartition) -> Option<(u64, u64, &Process)> {
    let process = nodes.get(&id)?.process.as_ref().filter(|p| p.epoch() == Some(epoch))?;
    let log = process.log_of(at)?;
    Some((log.end_offset(), log.durable_end(), process))
}

fn leader(nodes: &Nodes, who: Who) -> Option<&Process> {
    nodes.get(&who.id)?.process.as_ref().filter(|p| p.who() == who)
}

impl Counted {
    pub(super) fn note(&mut self, process: &Process, at: TopicPartition) {
        let (Some(epoch), Some(log), Some(place)) =
            (process.epoch(), process.log_of(at), process.image().topics.partition(at))
        else {
            return;
        };
        let reached = self.reached.entry((at, process.who().id, epoch, place.leader_epoch)).or_default();
        *reached = (reached.0.max(log.end_offset()), reached.1.max(log.durable_end()));
    }

    /// The most that a replica can have confirmed to a leader with this image.
    pub(super) fn confirmed(&self, known: &MetadataImage, at: TopicPartition, id: BrokerId) -> u64 {
        let Some((broker, place)) = known.brokers.get(id).zip(known.topics.partition(at)) else { return 0 };
        let (end, durable) = self.reached.get(&(at, id, broker.epoch, place.leader_epoch)).copied().unwrap_or_default();
        if known.topic_config(at.topic).flush_policy == FlushPolicy::Sync { durable } else { end }
    }

    /// A replica leads, and its log ends there.
    pub(super) fn leads(&mut self, at: TopicPartition, epoch: LeaderEpoch, id: BrokerId, end: u64) {
        self.begun.entry((at, epoch)).or_insert((id, end));
    }

    /// A leader commits up to an offset. No later leader in another data centre has begun its own records below that.
    fn is_alone(&self, process: &Process, at: TopicPartition, epoch: LeaderEpoch, upto: u64) -> Result<(), String> {
        let (me, image) = (process.who().id, process.image());
        let dc = |id: BrokerId| image.brokers.get(id).map(|broker| broker.locality.data_centre());
        let mut later = self.begun.range((at, epoch)..=(at, LeaderEpoch(u32::MAX))).map(|(_, begun)| begun);
        let rival = later.find(|(id, from)| *from < upto && dc(*id) != dc(me));
        let what = || {
            format!(
                "{at}: broker {me} commits {upto} in epoch {epoch}; (broker, first offset) {rival:?} leads elsewhere"
            )
        };
        holds(Law::OneSiteCommits, rival.is_none(), what)
    }

    /// Raises the debts by what was committed in the last turn, and checks that its joiners have synced theirs.
    pub(super) fn judge_syncs(&mut self, now: Millis, nodes: &Nodes, latest: &MetadataImage) -> Result<(), String> {
        for (who, at) in self.risen.clone() {
            self.raise_debts(now, who, at, nodes, latest);
        }
        for Wanted { who, at, isr } in &self.wanted {
            let Some(image) = leader(nodes, *who).map(|process| process.image()) else { continue };
            let Some((place, stored)) = image.topics.partition(*at).zip(latest.topics.partition(*at)) else { continue };
            if place.leader != Some(who.id) || !image.cluster.allows(Feature::TransactionOutcomes) {
                continue;
            }
            let leads = place.leader_epoch;
            let begun = self.begun.get(&(*at, leads)).map_or(0, |(_, end)| *end);
            for (id, epoch) in isr.iter().filter(|(id, _)| !place.isr.contains(id) && !stored.isr.contains(id)) {
                let needed = self.sync_debts.get(&(*at, leads, *id)).map_or(0, |debt| debt.upto).max(begun);
                let durable = self.reached.get(&(*at, *id, *epoch, leads)).map_or(0, |(_, durable)| *durable);
                let what = || format!("{at}: broker {} asks for {id}, who has synced {durable} of {needed}", who.id);
                holds(Law::GrowthIsEarned, durable >= needed, what)?;
            }
        }
        Ok(())
    }

    fn raise_debts(&mut self, now: Millis, who: Who, at: TopicPartition, nodes: &Nodes, latest: &MetadataImage) {
        let Some(process) = leader(nodes, who) else { return };
        let (image, now) = (process.image(), process.setup.clock.shows(now));
        let Some((partition, place)) = process.partition(at).zip(image.topics.partition(at)) else { return };
        let lag_max_ms: Millis = image
            .config_number(ConfigResource::Broker(who.id), "replica.lag.max.ms")
            .expect("the setting has a default");
        // Otherwise the leader may know from an answer that a member has left.
        let is_current = latest.topics.partition(at).is_some_and(|it| it.partition_epoch == place.partition_epoch);
        for broker in image.brokers.iter() {
            let may_be_joining = place.is_electable(broker.id) && !(is_current && place.isr.contains(&broker.id));
            let reached = self.reached.get(&(at, broker.id, broker.epoch, place.leader_epoch));
            let end = reached.filter(|_| may_be_joining).map(|(end, _)| *end);
            let debt = self.sync_debts.entry((at, place.leader_epoch, broker.id)).or_default();
            debt.rise(now, partition.replica().high_watermark(), end, lag_max_ms);
        }
    }

    /// High watermarks that rose in the last turn.
    pub(super) fn judge_risen(&mut self, nodes: &Nodes) -> Result<(), String> {
        for (who, at) in std::mem::take(&mut self.risen) {
            let Some(process) = leader(nodes, who) else { continue };
            let Some((partition, place)) = process.partition(at).zip(process.image().topics.partition(at)) else {
                continue;
            };
            let needed = partition.replica().high_watermark();
            self.is_alone(process, at, place.leader_epoch, needed)?;
            let strict = process.image().topic_config(at.topic).flush_policy == FlushPolicy::Sync;
            for id in &place.isr {
                let confirmed = self.confirmed(process.image(), at, *id);
                let what = || {
                    format!("{at}: broker {} commits {needed}, member {id} has confirmed at most {confirmed}", who.id)
                };
                holds(Law::WatermarkIsHeld, confirmed >= needed, what)?;
                let Some(epoch) = process.image().brokers.get(*id).map(|b| b.epoch) else { continue };
                let Some((end, durable, member)) = ends(nodes, *id, epoch, at) else { continue };
                // Unknown to this leader, it was moved away and added again. The log that answered is gone with its place in the ISR.
                let later = member.image().topics.partition(at).filter(|p| p.leader_epoch > place.leader_epoch);
                if later.is_some_and(|p| !p.isr.contains(id) && (p.adding.contains(id) || p.observers.contains(id))) {
                    continue;
                }
                let what = || {
                    let leader = who.id;
                    format!("{at}: broker {leader} commits {needed}, member {id} has {end}, durably {durable}")
                };
                holds(Law::WatermarkIsHeld, end >= needed && (!strict || durable >= needed), what)?;
            }
        }
        Ok(())
    }

    /// ISRs that were asked for in the last turn.
    pub(super) fn judge_wanted(&mut self, nodes: &Nodes) -> Result<(), String> {
        for Wanted { who, at, isr } in std::mem::take(&mut self.wanted) {
            let Some(process) = leader(nodes, who) else { continue };
            let Some((partition, place)) = process.partition(at).zip(process.image().topics.partition(at)) else {
                continue;
            };
            let RoleName::Leader(leads) = partition.replica().role() else { continue };
            let begun = self.begun.get(&(at, leads)).map_or(0, |(_, end)| *end);
            let needed = partition.replica().high_watermark().max(begun);
            let strict = process.image().topic_config(at.topic).flush_policy == FlushPolicy::Sync;
            for (id, epoch) in isr.iter().filter(|(id, _)| !place.isr.contains(id)) {
                let confirmed = self.confirmed(process.image(), at, *id);
                let what = || {
                    format!("{at}: broker {} asks for {id} at {needed}, who has confirmed at most {confirmed}", who.id)
                };
                holds(Law::GrowthIsEarned, confirmed >= needed, what)?;
                let Some((end, durable, member)) = ends(nodes, *id, *epoch, at) else { continue };
                // Who follows another leader by now may have cut what was never committed.
                if member.image().topics.partition(at).is_none_or(|p| p.leader_epoch != leads) {
                    continue;
                }
                let what = || {
                    let leader = who.id;
                    format!("{at}: broker {leader} asks for {id} at {needed}, who has {end}, durably {durable}")
                };
                holds(Law::GrowthIsEarned, end >= needed && (!strict || durable >= needed), what)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_debt_of_syncs_grows_until_its_broker_catches_up_and_again_when_it_lags() {
        let mut debt = SyncDebt::default();
        let rises = [(0, 10, None), (1, 20, Some(5)), (2, 30, Some(20)), (3, 40, Some(30)), (104, 50, Some(30))];
        let owed = rises.map(|(now, committed, end)| {
            debt.rise(now, committed, end, 100);
            debt.upto
        });
        assert_eq!(owed, [10, 20, 20, 20, 50]);
    }
}
