//! What the cluster of a drill looks like: where its nodes are, its settings, and the topics that the producers write to. Pure.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::plan;
use super::workload::PREFIX;
use crate::dev::layout as dev;
use crate::limits::DRILL_PARTITIONS;
use crate::node::{NodeName, Role};
use client::NewTopic;
use client::cli::counted;
use protocol::locality::Locality;
use protocol::timers::Timers;
use std::collections::{BTreeMap, BTreeSet};

/// The layouts of docs/operations/layout.md, and that of docs/operations/links.md.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Layout {
    /// One data centre with three racks, each with a controller and a broker
    #[value(name = "1dc")]
    One,
    /// Three data centres, each with one controller and two brokers
    #[value(name = "3dc")]
    Three,
    /// Two data centres, each with two controllers and two brokers, and a third site with one controller
    #[value(name = "2.5dc")]
    TwoAndAHalf,
    /// Two data centres, each with two controllers and two brokers
    #[value(name = "2dc")]
    Two,
    /// Two linked clusters, each with one controller and three brokers
    #[value(name = "2regions")]
    TwoRegions,
}

#[derive(Debug, Clone)]
pub(super) struct Shape {
    /// That of the layout, or `copy`.
    pub(super) name: String,
    /// The ids of each role count from 1.
    pub(super) nodes: BTreeMap<NodeName, Locality>,
    /// `max.inter.dc.rtt.ms`.
    pub(super) rtt_ms: u64,
    /// Settings of the cluster.
    pub(super) configs: BTreeMap<String, String>,
    pub(super) topics: Vec<NewTopic>,
    /// What else a reader of the report should know about it.
    pub(super) remarks: Vec<(String, String)>,
}

impl Shape {
    pub(super) fn of(layout: Layout) -> Self {
        let of_dev = match layout {
            Layout::One => None,
            Layout::Three => Some(dev::Layout::Three),
            Layout::TwoAndAHalf => Some(dev::Layout::TwoAndAHalf),
            Layout::Two => Some(dev::Layout::Two),
            Layout::TwoRegions => Some(dev::Layout::TwoRegions),
        };
        let (controllers, brokers, _) = of_dev.map_or((3, 3, 1), dev::Layout::size);
        let placed = |name: NodeName| {
            let (dc, rack) = of_dev.map_or((1, name.id), |layout| layout.place(name));
            (name, Locality { region: "local".to_owned(), dc: format!("dc{dc}"), rack: format!("r{rack}") })
        };
        let names = (1..=controllers).map(NodeName::controller).chain((1..=brokers).map(NodeName::broker));
        Self {
            name: plan::name(&layout),
            nodes: names.map(placed).collect(),
            rtt_ms: Timers::default().rtt_ms,
            configs: BTreeMap::new(),
            topics: vec![topic("orders", brokers)],
            remarks: Vec::new(),
        }
    }

    pub(super) fn named(&self, role: Role) -> Vec<NodeName> {
        self.nodes.keys().copied().filter(|name| name.role == role).collect()
    }

    /// The nodes in a data centre or a rack.
    pub(super) fn within(&self, area: &str) -> Vec<NodeName> {
        self.nodes.iter().filter(|(_, locality)| locality.is_within(area)).map(|(name, _)| *name).collect()
    }

    pub(super) fn data_centres_with_brokers(&self) -> usize {
        let brokers = self.nodes.iter().filter(|(name, _)| name.role == Role::Broker);
        brokers.map(|(_, locality)| locality.data_centre()).collect::<BTreeSet<_>>().len()
    }

    /// The round trip between its data centres: half of the longest that the nodes expect, as in the benchmarks.
    pub(super) fn distance_ms(&self) -> u64 {
        self.rtt_ms / 2
    }

    /// Such as `3 controllers and 6 brokers in 3 data centres, 10 ms apart`.
    pub(super) fn describe(&self) -> String {
        let [controllers, brokers] =
            [Role::Controller, Role::Broker].map(|role| counted(self.named(role).len(), &role.to_string()));
        match self.nodes.values().map(Locality::data_centre).collect::<BTreeSet<_>>().len() {
            1 => format!("{controllers} and {brokers} in one data centre"),
            dcs => format!("{controllers} and {brokers} in {dcs} data centres, {} ms apart", self.distance_ms()),
        }
    }
}

/// A topic of the workload, with the cluster's defaults.
pub(super) fn topic(name: &str, brokers: u32) -> NewTopic {
    NewTopic { name: format!("{PREFIX}{name}"), partitions: DRILL_PARTITIONS.max(brokers), ..NewTopic::default() }
}
