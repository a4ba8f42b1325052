//! The first page: the cluster's state in a line, and the map of its regions, data centres, racks and nodes, with links and the backup.

use super::loss::{Level, Loss, is_owner};
use super::nodes::{Node, NodeState, Role, nodes};
use crate::observe::overview::{Forecast, Overview, Witness};
use client_cli::views::cluster::ClusterStatus;
use client_cli::views::health::Finding;
use client_cli::views::link::LinkFigures;
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Debug, Serialize)]
pub(crate) struct Status {
    state: &'static str,
    summary: String,
    cluster_id: String,
    has_controller: bool,
    problems: usize,
    brokers: usize,
    active_brokers: Option<usize>,
    topics: u32,
    partitions: u32,
    offline_partitions: Option<u32>,
    under_replicated: Option<u32>,
    under_min_isr: Option<u32>,
}

impl Status {
    /// `is_down`: the cluster has stopped answering since this overview.
    pub(crate) fn new(overview: &Overview, is_down: bool) -> Self {
        let (cluster, findings) = (ClusterStatus::new(&overview.cluster, Vec::new()), &overview.health.findings);
        let has = |level: &str| findings.iter().any(|finding| finding.level == level);
        let (state, summary) = match () {
            () if is_down => ("down", "The cluster does not answer."),
            () if overview.health.healthy => ("healthy", "Everything can be written and read."),
            () if has("broken") && !overview.has_controller() => ("broken", "No controller is active."),
            () if has("broken") => ("broken", "Something cannot be written or read."),
            () if has("weak") => {
                ("weak", "Everything can be written and read, but the next failure may stop something.")
            }
            () => ("unknown", "The controllers have not had all reports yet."),
        };
        // Only a controller fences brokers and takes their partitions away, so without one the metadata goes on looking healthy.
        let counted = |count: u32| overview.has_controller().then_some(count);
        let runs =
            |node: &&Node| node.role == Role::Broker && !matches!(node.state, NodeState::Down | NodeState::Stopping);
        let is_seen = !matches!(overview.witness, Witness::Nobody);
        Self {
            state,
            summary: summary.to_owned(),
            cluster_id: cluster.cluster_id,
            has_controller: overview.has_controller(),
            problems: findings.iter().filter(|finding| finding.level != "note").count(),
            brokers: cluster.brokers.len(),
            active_brokers: is_seen.then(|| nodes(overview, false).iter().filter(runs).count()),
            topics: cluster.topics,
            partitions: cluster.partitions,
            offline_partitions: counted(cluster.offline_partitions),
            under_replicated: counted(cluster.under_replicated),
            under_min_isr: counted(cluster.under_min_isr),
        }
    }
}

#[derive(Debug, Serialize)]
struct Place {
    id: String,
    name: String,
    state: &'static str,
    leaders: u32,
}

#[derive(Debug, Serialize)]
struct Region {
    #[serde(flatten)]
    place: Place,
    dcs: Vec<DataCentre>,
}

#[derive(Debug, Serialize)]
struct DataCentre {
    #[serde(flatten)]
    place: Place,
    if_lost: Option<Loss>,
    racks: Vec<Rack>,
}

#[derive(Debug, Serialize)]
struct Rack {
    #[serde(flatten)]
    place: Place,
    if_lost: Option<Loss>,
    nodes: Vec<Node>,
}

#[derive(Debug, Serialize)]
struct Link {
    #[serde(flatten)]
    figures: LinkFigures,
    direction: &'static str,
    peer: Option<String>,
    peer_kind: Option<&'static str>,
    level: Level,
    if_lost: Loss,
}

#[derive(Debug, Serialize)]
struct Backup {
    store: Option<String>,
    rpo_seconds: Option<f64>,
    level: Level,
    if_lost: Loss,
}

#[derive(Debug, Serialize)]
pub(crate) struct Map {
    #[serde(flatten)]
    status: Status,
    regions: Vec<Region>,
    findings: Vec<Finding>,
    links: Vec<Link>,
    backup: Option<Backup>,
}

/// The nodes in each of the areas that have this many parts, by name.
fn areas(nodes: &[Node], parts: usize) -> impl Iterator<Item = (String, Vec<Node>)> {
    let mut areas = BTreeMap::<String, Vec<Node>>::new();
    for node in nodes {
        let area: Vec<_> = node.locality.split('/').chain(["unknown"; 2]).take(parts).collect();
        areas.entry(area.join("/")).or_default().push(node.clone());
    }
    areas.into_iter()
}

/// As in `seawall dc status`, but from the nodes, so that it is known without a controller too.
fn state_of(nodes: &[Node]) -> &'static str {
    let count = |state| nodes.iter().filter(|node| node.state == state).count();
    let brokers = nodes.iter().filter(|node| node.role == Role::Broker).count();
    match (count(NodeState::Down), count(NodeState::Unknown)) {
        (0, unknown) if unknown == nodes.len() => "unknown",
        (0, _) if brokers > 0 && count(NodeState::Demoted) == brokers => "evacuated",
        (0, _) => "up",
        (down, unknown) if down + unknown == nodes.len() => "down",
        _ => "partly-down",
    }
}

/// The worst of these findings.
fn level<'a>(findings: impl Iterator<Item = &'a Finding>) -> Level {
    let level = |finding: &Finding| match finding.level.as_str() {
        "note" => Level::Ok,
        "broken" => Level::Broken,
        _ => Level::Weak,
    };
    findings.map(level).max().unwrap_or(Level::Ok)
}

impl Map {
    pub(crate) fn new(overview: &Overview, forecast: &Forecast, is_down: bool) -> Self {
        let (health, findings) = (&overview.health, &overview.health.findings);
        // Nobody vouches for them during an outage.
        let least = if is_down || !overview.has_controller() { Level::Weak } else { Level::Ok };
        let link = |figures: &LinkFigures| {
            let end = forecast.links.iter().find(|end| end.name == figures.name);
            let names_it = |finding: &&Finding| finding.what.split([' ', ':']).any(|word| word == figures.name);
            Link {
                figures: figures.clone(),
                direction: if is_owner(figures) { "out" } else { "in" },
                peer: end.map(|end| end.peer.clone().unwrap_or_else(|| end.peer_cluster.clone())),
                peer_kind: end.map(|end| end.peer_kind),
                level: level(findings.iter().filter(|finding| finding.kind.starts_with("link-")).filter(names_it))
                    .max(least),
                if_lost: Loss::of_peer(figures, end),
            }
        };
        let backup = health.backup.as_ref().map(|figures| Backup {
            store: forecast.backup.as_ref().and_then(|backup| backup.store.clone()),
            rpo_seconds: figures.rpo_seconds,
            level: level(findings.iter().filter(|finding| finding.kind.starts_with("backup-"))).max(least),
            if_lost: Loss::of_store(forecast.backup.as_ref()),
        });
        Self {
            status: Status::new(overview, is_down),
            regions: regions(overview, forecast, is_down),
            findings: findings.clone(),
            links: health.links.iter().map(link).collect(),
            backup,
        }
    }
}

fn regions(overview: &Overview, forecast: &Forecast, is_down: bool) -> Vec<Region> {
    // A forecast from before an outage would promise too much.
    let sites = forecast.sites_for(overview).filter(|_| !is_down);
    let site = |id: &str| sites?.sites.iter().find(|site| site.name == id);
    let if_lost = |id: &str| Some(Loss::of_nodes(id, site(id)?.if_lost.as_ref()?, sites?.grace_ms, &overview.health));
    let place = |id: String, nodes: &[Node]| Place {
        name: id.rsplit('/').next().unwrap_or_default().to_owned(),
        state: if site(&id).is_some_and(|site| site.state == "lost") { "lost" } else { state_of(nodes) },
        leaders: nodes.iter().filter_map(|node| node.leaders).sum(),
        id,
    };
    let rack = |(id, nodes): (String, Vec<Node>)| Rack { if_lost: if_lost(&id), place: place(id, &nodes), nodes };
    let dc = |(id, nodes): (String, Vec<Node>)| DataCentre {
        if_lost: if_lost(&id),
        place: place(id, &nodes),
        racks: areas(&nodes, 3).map(rack).collect(),
    };
    let region =
        |(id, nodes): (String, Vec<Node>)| Region { place: place(id, &nodes), dcs: areas(&nodes, 2).map(dc).collect() };
    areas(&nodes(overview, is_down), 1).map(region).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use client_cli::views::dc::SiteStatus;
    use client_cli::views::health::Health;
    use client_cli::views::quorum::Voter;
    use client_core::admin::wire;
    use client_core::admin::wire_diagnosis::{Contact, InspectResponse, InspectedBroker};

    /// Two data centres with a broker and a controller each. The nodes of the second are down.
    pub(crate) fn overview() -> Overview {
        let locality = |id: u32| format!("eu/dc{id}/r1");
        let broker = |id, state: &str| wire::BrokerDescription {
            id,
            state: state.into(),
            locality: locality(id),
            ..Default::default()
        };
        let voter = |id| Voter::from(&wire::VoterDescription { id, locality: locality(id), ..Default::default() });
        let brokers = vec![broker(1, "active"), broker(2, "fenced")];
        let cluster = wire::DescribeClusterResponse { brokers, active_controller: 1, ..Default::default() };
        let (level, kind, nodes) = ("weak".into(), "controller-down".into(), vec!["controller 2".into()]);
        let health = Health::new(&cluster, vec![Finding { level, kind, nodes, ..Finding::default() }]);
        let voters = vec![voter(1), voter(2)];
        Overview {
            cluster,
            health,
            voters,
            witness: Witness::Controller,
            basis: Default::default(),
            findings_batch_no: 0,
            voters_at: None,
        }
    }

    /// The states of the cluster, its region and its data centres, and whether the loss of the first is foreseen.
    fn states(overview: &Overview, is_down: bool) -> (Vec<&'static str>, bool) {
        let site = wire::Site { name: "eu/dc1".into(), loss: Some(Default::default()), ..Default::default() };
        let mut forecast = Forecast::default();
        forecast.sites =
            Some(SiteStatus::from(&wire::DescribeSitesResponse { sites: vec![site], ..Default::default() }));
        let map = Map::new(overview, &forecast, is_down);
        let (region, dcs) = (&map.regions[0], map.regions[0].dcs.iter().map(|dc| dc.place.state));
        ([map.status.state, region.place.state].into_iter().chain(dcs).collect(), region.dcs[0].if_lost.is_some())
    }

    #[test]
    fn a_data_centre_is_down_when_all_its_nodes_are() {
        assert_eq!(states(&overview(), false), (vec!["weak", "partly-down", "up", "down"], true));
    }

    #[test]
    fn a_cluster_that_does_not_answer_is_not_drawn_as_running() {
        assert_eq!(states(&overview(), true), (vec!["down", "unknown", "unknown", "unknown"], false));
    }

    #[test]
    fn without_a_controller_a_broker_that_is_silent_is_down_although_it_is_not_fenced() {
        let seen = |id, contact: Contact| InspectedBroker { id, contact: contact.into(), ..Default::default() };
        let brokers = vec![seen(1, Contact::Answers), seen(2, Contact::Silent)];
        let mut overview = overview();
        overview.cluster.brokers[1].state = "active".into();
        overview.witness = Witness::Broker(Box::new(InspectResponse { brokers, ..Default::default() }));
        assert_eq!(states(&overview, false), (vec!["weak", "partly-down", "up", "down"], false));
        let status = Status::new(&overview, false);
        assert_eq!((status.active_brokers, status.offline_partitions), (Some(1), None));
    }
}
