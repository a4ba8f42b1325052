//! The part of `seawall config check` that goes beyond keys and values: the addresses that a node would advertise, and the certificate
//! files of each of its listeners, peers and stores. What would stop the node from starting is an error. The rest are warnings, because a file is often
//! checked on another machine than the one that it is for, or is completed by `-X` when the node starts.

use broker::remote::Remotes;
use protocol::identity::{NodeIdentity, NodeRole};
use protocol::metadata::record::Endpoint;
use std::net::IpAddr;
use transport::config::endpoint;
use transport::tls::{Credentials, Files, TlsError, Use, read_chain};

/// The warnings about a broker.
pub(super) fn of_broker(config: &broker::config::Config) -> Result<Vec<String>, String> {
    let mut warnings = Vec::new();
    warnings.extend(wildcard("internal.", config.internal_advertise.as_ref(), Some(&config.internal_listen)));
    if let Some(files) = &config.tls {
        warnings.extend(certificates("tls.*", load_as_node(files, NodeRole::Broker, config.node_id.0))?);
    }
    for listener in &config.clients {
        let prefix = listener.name.as_ref().map_or("client.".to_owned(), |name| format!("listener.{name}."));
        warnings.extend(wildcard(&prefix, listener.advertise.as_ref(), Some(&listener.listen)));
        if let Some(files) = &listener.tls {
            warnings.extend(certificates(&format!("{prefix}tls.*"), load(files, Use::Listener))?);
        }
    }
    // A broker starts whatever is wrong with the files of its peers and stores.
    warnings.extend(Remotes::new(config.peers.clone(), None).problem());
    warnings.extend(config.stores.values().filter_map(|config| Some(store::open(config).err()?.message)));
    Ok(warnings)
}

/// The warnings about a controller. Its bound address is never advertised.
pub(super) fn of_controller(config: &controller::config::Config) -> Result<Vec<String>, String> {
    let mut warnings = Vec::from_iter(wildcard("", config.advertise.as_ref(), None));
    for spec in config.voters.iter().filter(|spec| is_wildcard(&spec.node.host)) {
        warnings
            .push(format!("voters has the address {} for controller {}, {UNREACHABLE}", spec.node.host, spec.voter.id));
    }
    if let Some(files) = &config.tls {
        warnings.extend(certificates("tls.*", load_as_node(files, NodeRole::Controller, config.node_id.0))?);
    }
    Ok(warnings)
}

const UNREACHABLE: &str = "which other machines cannot connect to";

fn is_wildcard(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_unspecified())
}

/// A warning if a listener would advertise 0.0.0.0 or `[::]`. `prefix`: what its keys begin with.
fn wildcard(prefix: &str, advertise: Option<&Endpoint>, listen: Option<&str>) -> Option<String> {
    if let Some(Endpoint { host, .. }) = advertise {
        return is_wildcard(host).then(|| format!("{prefix}advertise has the address {host}, {UNREACHABLE}"));
    }
    let host = endpoint("listen", listen?, 0).ok()?.host;
    is_wildcard(&host).then(|| {
        format!("{prefix}advertise is not set, so the address {host} of {prefix}listen is advertised, {UNREACHABLE}")
    })
}

/// Loads a set of certificates as the node would, and describes those that expire soon.
fn load(files: &Files, purpose: Use) -> Result<Vec<String>, TlsError> {
    Ok(Credentials::load(files.clone(), purpose)?.expiring().iter().map(ToString::to_string).collect())
}

/// The cluster id is stored in the data directory, which is not read here, so the id in the certificate is assumed to be right.
fn load_as_node(files: &Files, role: NodeRole, id: u32) -> Result<Vec<String>, TlsError> {
    let chain = files.pair.as_ref().map(|pair| read_chain(&pair.cert)).transpose()?.unwrap_or_default();
    let named = chain.first().and_then(|certificate| certificate.identity().ok().flatten());
    load(files, Use::Node(NodeIdentity { cluster: named.map(|node| node.cluster).unwrap_or_default(), role, id }))
}

fn certificates(keys: &str, loaded: Result<Vec<String>, TlsError>) -> Result<Vec<String>, String> {
    match loaded {
        Ok(expiring) => Ok(expiring.iter().map(|text| format!("{keys}: {text}")).collect()),
        Err(error @ TlsError::Unreadable { .. }) => Ok(vec![format!("{keys}: the files were not checked: {error}")]),
        Err(error) => Err(format!("{keys}: {error}")),
    }
}
