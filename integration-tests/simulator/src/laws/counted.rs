//! Whom a leader counts, against what they really hold: as its high watermark rises, and as it asks for the ISR to grow.
//!
//! Owns: where each leader epoch began. Never: knows what positions a leader has noted; it opens the members' logs.
//! A member that has died or gone on to another leader is judged by what it had under the registration and the leader that count it.

use super::law::{Law, holds};
use crate::node::Node;
use crate::process::Process;
use crate::told::Who;
use broker_replica::RoleName;
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, TopicPartition};
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::image::MetadataImage;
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
