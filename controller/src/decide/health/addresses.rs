//! Findings about advertised addresses: those that other machines cannot reach, and those that two listeners share.

use super::finding::{Finding, Kind};
use super::reports::Reports;
use core::net::IpAddr;
use protocol::metadata::brokers::Broker;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::Endpoint;
use std::collections::BTreeMap;

/// The setting for the address that other nodes dial.
const INTERNAL: &str = "internal.advertise";

/// How to correct the address of a controller.
const VOTER_ADDRESS: &str = "give it an address that other machines can reach: `seawall quorum add ID@HOST:PORT@REGION/DC/RACK#DIRECTORY-ID` with its present ids";

pub(super) fn findings(image: &MetadataImage, reports: &Reports, found: &mut Vec<Finding>) {
    unreachable(image, reports, found);
    shared(image, found);
}

/// Every address of a broker, with the setting that it comes from.
fn advertised(broker: &Broker) -> impl Iterator<Item = (String, &Endpoint)> {
    let further = broker.listeners.iter().map(|it| (format!("listener.{}.advertise", it.name), &it.endpoint));
    [("client.advertise".to_owned(), &broker.client), (INTERNAL.to_owned(), &broker.internal)]
        .into_iter()
        .chain(further)
}

/// From where an address can be reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reachability {
    Nowhere,
    OwnMachine,
    OtherMachines,
}

fn ip_address(host: &str) -> Option<IpAddr> {
    host.trim_start_matches('[').trim_end_matches(']').parse().ok().map(|address: IpAddr| address.to_canonical())
}

fn reach(host: &str) -> Reachability {
    match ip_address(host) {
        Some(address) if address.is_unspecified() => Reachability::Nowhere,
        Some(address) if address.is_loopback() => Reachability::OwnMachine,
        None if host.eq_ignore_ascii_case("localhost") => Reachability::OwnMachine,
        _ => Reachability::OtherMachines,
    }
}

/// Reports addresses that other machines cannot reach. Loopback addresses are fine if every node has one, because the
/// cluster then runs on one machine. Each listener is judged separately: one may use forwarded ports on every broker,
/// while another has public addresses.
fn unreachable(image: &MetadataImage, reports: &Reports, found: &mut Vec<Finding>) {
    // For each setting: the node, its host, and how to correct that.
    let mut listeners: BTreeMap<String, Vec<(String, &str, String)>> = BTreeMap::new();
    for broker in image.brokers.iter() {
        for (key, endpoint) in advertised(broker) {
            let next = format!("set `{key}` there to an address that other machines can reach, and restart it");
            listeners.entry(key).or_default().push((format!("broker {}", broker.id), &endpoint.host, next));
        }
    }
    let voters = reports.controllers.iter();
    let voters =
        voters.map(|voter| (format!("controller {}", voter.id), voter.host.as_str(), VOTER_ADDRESS.to_owned()));
    listeners.entry(INTERNAL.to_owned()).or_default().extend(voters);
    for (key, nodes) in listeners {
        let is_spread = nodes.iter().any(|(_, host, _)| reach(host) == Reachability::OtherMachines);
        let wrong = nodes.into_iter().filter(|(_, host, _)| match reach(host) {
            Reachability::Nowhere => true,
            Reachability::OwnMachine => is_spread,
            Reachability::OtherMachines => false,
        });
        let to = if key == INTERNAL { "to other nodes".to_owned() } else { format!("to applications ({key})") };
        found.extend(wrong.map(|(name, host, next)| Finding {
            why: "on any other machine, this address leads to that machine itself".to_owned(),
            cost: format!("{name} can be reached from its own machine only"),
            next,
            ..Finding::of(Kind::AddressUnreachable, &name, &format!("advertises {host} {to}"))
        }));
    }
}

/// The canonical form of an address, so that different spellings compare equal.
fn normalized(Endpoint { host, port }: &Endpoint) -> String {
    match ip_address(host) {
        Some(IpAddr::V6(address)) => format!("[{address}]:{port}"),
        Some(IpAddr::V4(address)) => format!("{address}:{port}"),
        None => format!("{}:{port}", host.trim_end_matches('.').to_ascii_lowercase()),
    }
}

/// Reports addresses that more than one listener advertises. Fenced brokers do not count, because a broker that
/// replaces another may take over its address.
fn shared(image: &MetadataImage, found: &mut Vec<Finding>) {
    let mut users: BTreeMap<String, Vec<(String, String)>> = BTreeMap::new();
    for broker in image.brokers.iter().filter(|broker| !broker.is_fenced()) {
        // An unreachable address has a finding already.
        for (key, endpoint) in advertised(broker).filter(|(_, endpoint)| reach(&endpoint.host) != Reachability::Nowhere)
        {
            users.entry(normalized(endpoint)).or_default().push((format!("broker {}", broker.id), key));
        }
    }
    for (address, users) in users.into_iter().filter(|(_, users)| users.len() > 1) {
        let settings: Vec<_> = users.iter().map(|(node, key)| format!("{key} of {node}")).collect();
        let mut nodes: Vec<_> = users.into_iter().map(|(node, _)| node).collect();
        nodes.dedup();
        found.push(Finding {
            why: format!("it is {}", settings.join(", and ")),
            cost: "connections reach another broker or listener than the one that is meant, and requests fail".to_owned(),
            next: "give each listener of each broker an address of its own, and restart those that change; the address of a load balancer belongs in the clients' `bootstrap.servers` only"
                .to_owned(),
            nodes,
            ..Finding::new(Kind::AddressShared, format!("{address} is advertised {} times", settings.len()))
        });
    }
}
