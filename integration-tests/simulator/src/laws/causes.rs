//! Why a replica may have lost records. Only such a cause lets it lose its eligibility, or its partition elect uncleanly by itself.

use super::law::{Law, holds};
use crate::node::Node;
use controller::decide::command::ReportedEnd;
use protocol::ids::{BrokerEpoch, BrokerId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct Causes {
    /// The last life in which each broker has lost its power or had a faulty disk.
    pub(super) struck_in: BTreeMap<BrokerId, u64>,
    /// The life in which each replica last joined its ISR.
    pub(super) joined_in: BTreeMap<(TopicPartition, BrokerId), u64>,
    /// Members that have just lost their eligibility, although the ISR does not meet the rule. Those that have asked for it under a
    /// leader come with their report.
    pub(super) dropped: Vec<(TopicPartition, BrokerId, Option<ReportedEnd>)>,
    /// The last registration of each broker that was allowed no restart proof.
    pub(super) refused_in: BTreeMap<BrokerId, BrokerEpoch>,
    /// Replicas that had lost their log or its proof, and that a recovery has made members again.
    pub(super) reinstated: BTreeSet<(TopicPartition, BrokerId)>,
    /// Partitions whose last such member had a tainted disk, and which have had no leader since.
    pub(super) lost_with_disk: BTreeSet<TopicPartition>,
}

impl Causes {
    /// Whether a replica may have lost unsynced records since it last joined the ISR.
    pub(super) fn may_have_forgotten(&self, at: TopicPartition, id: BrokerId) -> bool {
        self.struck_in.get(&id).is_some_and(|life| Some(life) >= self.joined_in.get(&(at, id)))
            || self.reinstated.contains(&(at, id))
    }

    /// `is_durable`: the partition has committed records, and has always synced them.
    pub(super) fn judge_dropped(&mut self, at: TopicPartition, node: &Node, is_durable: bool) -> Result<(), String> {
        let id = node.id;
        if node.tainted {
            self.lost_with_disk.insert(at);
            return Ok(());
        }
        self.lost_with_disk.remove(&at);
        let was_struck = self.may_have_forgotten(at, id);
        let what =
            || format!("{at}: broker {id} is dropped with a sound disk; durable: {is_durable}, struck: {was_struck}");
        holds(Law::EligibleStay, (was_struck && !is_durable) || self.reinstated.contains(&(at, id)), what)
    }
}
