//! Keeps leaders, ISRs, rules and promoted observers in line with the brokers' standing and with the settings.
//!
//! All partitions are examined when something about the brokers has changed. Otherwise only those are examined that a fact has touched,
//! so an idle cluster costs nothing. A new controller begins with all of them.

use super::electorate::Electorate;
use crate::decide::changes::{Work, push_changes};
use crate::decide::limits::REVIEW_SCAN_MAX;
use crate::decide::lookup::live;
use crate::decide::membership::standing::Standing;
use crate::decide::survival::goals::is_automatic;
use protocol::ids::{BrokerId, TopicId, TopicPartition};
use protocol::metadata::configs::{DC_LOSS_POLICY, LEADERSHIP, PLACEMENT, SURVIVE};
use protocol::metadata::durability::RULE_KEYS;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{ConfigResource, DataCentreLost, Fact};
use protocol::metadata::survival::Goal;
use protocol::metadata::topics::Topic;
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

/// What remains to be examined.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReviewProgress {
    /// The active brokers, the lost data centres and the standing for which the latest pass over all topics was scheduled.
    inputs: Option<(Vec<BrokerId>, Vec<DataCentreLost>, Standing)>,
    /// The last topic that this pass has queued.
    last: Option<TopicId>,
    /// How many passes remain, including the one under way.
    passes: u8,
    topics: BTreeSet<TopicId>,
    partitions: BTreeSet<TopicPartition>,
    /// The partition that was examined last.
    examined: Option<TopicPartition>,
}

impl ReviewProgress {
    /// Queues whatever this fact may have put out of line.
    pub(crate) fn note(&mut self, fact: &Fact) {
        match fact {
            Fact::PartitionsChanged(f) => {
                let changed = f.changes.iter().map(|c| TopicPartition { topic: f.topic, partition: c.partition });
                self.partitions.extend(changed);
            }
            Fact::PartitionReplicationChanged(f) => _ = self.partitions.insert(f.at),
            Fact::PartitionsCreated(f) => _ = self.topics.insert(f.topic),
            Fact::TopicReplicationChanged(f) => _ = self.topics.insert(f.topic),
            Fact::TopicUndeleted(f) => _ = self.topics.insert(f.topic),
            Fact::ConfigSet(f) => self.note_config(f.resource, &f.key),
            Fact::ConfigUnset(f) => self.note_config(f.resource, &f.key),
            Fact::BrokerRegistered(_) | Fact::BrokerRemoved(_) => self.schedule_pass(),
            _ => {}
        }
    }

    /// Schedules a pass over all topics.
    pub(crate) fn schedule_pass(&mut self) {
        self.inputs = None;
    }

    fn note_config(&mut self, resource: ConfigResource, key: &str) {
        if !RULE_KEYS.contains(&key) && ![SURVIVE, DC_LOSS_POLICY, LEADERSHIP, PLACEMENT].contains(&key) {
            return;
        }
        match resource {
            ConfigResource::Topic(topic) => _ = self.topics.insert(topic),
            ConfigResource::Cluster | ConfigResource::Broker(_) => self.schedule_pass(),
        }
    }

    /// Schedules a new pass if the brokers have changed, and queues topics until there is enough for one batch.
    fn refill(&mut self, image: &MetadataImage, standing: &Standing) {
        let active = image.brokers.iter().filter(|b| b.is_active()).map(|b| b.id).collect();
        let inputs = Some((active, image.cluster.lost_dcs.clone(), standing.clone()));
        if self.inputs != inputs {
            // A pass that is under way is finished first. If it began again, brokers that keep changing could starve the last topics.
            (self.inputs, self.passes) = (inputs, 1 + u8::from(self.last.is_some()));
        }
        while self.partitions.len() < REVIEW_SCAN_MAX {
            let Some(id) = self.topics.pop_first().or_else(|| self.next_in_pass(image)) else { return };
            let count = image.topics.get(id).filter(|t| t.is_live()).map_or(0, |t| t.partitions.len());
            self.partitions.extend((0..).take(count).map(|partition| TopicPartition { topic: id, partition }));
        }
    }

    /// Takes the queued partitions in a circle, so that those which are queued again and again do not keep the others waiting.
    fn take_partition(&mut self) -> Option<TopicPartition> {
        let later = self.examined.and_then(|at| self.partitions.range((Excluded(at), Unbounded)).next());
        let next = *later.or(self.partitions.first())?;
        self.partitions.remove(&next);
        self.examined = Some(next);
        Some(next)
    }

    fn next_in_pass(&mut self, image: &MetadataImage) -> Option<TopicId> {
        while self.passes > 0 {
            self.last = image.topics.iter_from(self.last).map(|topic| topic.id).find(|id| Some(*id) != self.last);
            if self.last.is_some() {
                return self.last;
            }
            self.passes -= 1;
        }
        None
    }
}

/// Examines the next partitions. Returns false if more are waiting.
pub(crate) fn review(work: &mut Work<'_>) -> bool {
    let image = work.draft.state();
    let (progress, standing) = (&mut work.sessions.progress.review, &work.sessions.watch.standing);
    let unconfirmed = &work.sessions.unconfirmed;
    progress.refill(image, standing);
    if progress.partitions.is_empty() {
        return true;
    }
    let widest = image.widest_goal();
    let goal = |topic: &Topic| match is_automatic(image, topic.id) {
        true => widest,
        false => image.goal(ConfigResource::Topic(topic.id)),
    };
    let mut changes = Vec::new();
    let mut of_topic: Option<(Electorate<'_>, Option<Goal>)> = None;
    for _ in 0..REVIEW_SCAN_MAX {
        let next = if work.budget.is_spent() { None } else { progress.take_partition() };
        let Some(at) = next else { break };
        let Some((topic, old)) = live(image, at) else { continue };
        of_topic = of_topic.filter(|(electorate, _)| electorate.topic == at.topic);
        let (electorate, goal) = of_topic.get_or_insert_with(|| {
            (Electorate::new(image, topic).deciding(standing, work.now.wall).doubting(unconfirmed), goal(topic))
        });
        if let Some(change) = electorate.review(at.partition, old, *goal) {
            work.budget.count_change(&change);
            changes.push((at, change));
        }
    }
    let is_done = progress.passes == 0 && progress.topics.is_empty() && progress.partitions.is_empty();
    push_changes(work.draft, changes);
    is_done
}
