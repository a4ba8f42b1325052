//! When the balancer holds back, and when it stops waiting for a broker. An outage or a rolling restart must not start a storm of copies.

use super::model::{Model, Node};
use crate::decide::limits::{BALANCE_NAMED_MAX, BALANCE_REPAIR_SETTLE_MS, BALANCE_SETTLE_MS, BALANCE_SPARE_WAIT_MS};
use crate::decide::text::{counted, some_of};
use protocol::ids::Millis;
use protocol::locality::DataCentre;
use protocol::metadata::configs::{BROKER_GONE, Placement};
use protocol::metadata::record::ConfigResource;
use std::collections::BTreeSet;

/// How much longer a broker that is not active has to stay away to count as gone. None while its whole data centre is away.
///
/// The time also counts from the return of its data centre, because brokers do not all come back from an outage at once.
fn time_until_gone(model: &Model<'_>, node: &Node<'_>) -> Option<Millis> {
    let neighbours = model.nodes.iter().filter(|other| other.dc == node.dc && other.broker.is_active());
    let dc_up_for = neighbours.map(|other| other.presence.active_for).max()?;
    let limit: Millis = model.image.config_number(ConfigResource::Cluster, BROKER_GONE)?;
    let is_lost = model.image.loss_around(node.broker.id).is_some();
    (!is_lost).then(|| limit.saturating_sub(node.presence.silent_for.min(dc_up_for)))
}

/// Whether the broker's replicas should be made again elsewhere. Those of a draining broker are left to the drain.
pub(super) fn is_gone(model: &Model<'_>, node: &Node<'_>) -> bool {
    !node.broker.is_active() && node.placement != Placement::Drain && time_until_gone(model, node) == Some(0)
}

/// Whether a broker that cannot take replicas now will probably do so soon.
pub(super) fn is_expected_back(model: &Model<'_>, node: &Node<'_>) -> bool {
    let is_passing = match node.broker.is_active() {
        true => node.presence.is_recovering,
        false => time_until_gone(model, node).is_some_and(|ms| ms > 0),
    };
    is_passing && node.placement == Placement::Open
}

/// How long a repair waits for a spare broker. One that has stopped for good is gone by then.
pub(super) fn spare_wait_ms(model: &Model<'_>) -> Millis {
    let gone: Option<Millis> = model.image.config_number(ConfigResource::Cluster, BROKER_GONE);
    gone.unwrap_or(0).max(BALANCE_SPARE_WAIT_MS)
}

/// The brokers that are expected back or have only just come back, such as `broker 4, broker 5`.
pub(super) fn unsteady_brokers(model: &Model<'_>) -> String {
    let is_new = |node: &Node<'_>| node.broker.is_active() && !model.has_settled(node, BALANCE_REPAIR_SETTLE_MS);
    let unsteady = model.nodes.iter().filter(|node| is_expected_back(model, node) || is_new(node));
    let names: Vec<_> = unsteady.map(|node| format!("broker {}", node.broker.id)).collect();
    some_of(&names[..names.len().min(BALANCE_NAMED_MAX)], names.len())
}

fn has_replicas(model: &Model<'_>, node: &Node<'_>) -> bool {
    model.image.topics.replica_count_on(node.broker.id) > 0
}

/// The brokers and data centres that are away and may come back.
pub(super) fn absences(model: &Model<'_>) -> Vec<String> {
    let is_away = |node: &&Node<'_>| !node.broker.is_active() && node.placement != Placement::Drain;
    let (mut waits, mut dcs) = (Vec::new(), BTreeSet::new());
    for node in model.nodes.iter().filter(is_away).filter(|node| has_replicas(model, node)) {
        match time_until_gone(model, node) {
            None => _ = dcs.insert(DataCentre::of(&node.broker.locality)),
            Some(0) => {}
            Some(ms) => waits.push(format!(
                "broker {}, which is away; in {} s its replicas are made again elsewhere",
                node.broker.id,
                ms.div_ceil(1_000)
            )),
        }
    }
    waits.extend(dcs.iter().map(|dc| format!("data centre {dc}, which is away; its replicas are not made again")));
    waits
}

/// Why this is no time to even out the load. Empty if it is.
pub(super) fn unrest(model: &Model<'_>) -> Vec<String> {
    let named = |is_meant: &dyn Fn(&Node<'_>) -> bool, text: &str| {
        let ids: Vec<_> = model.nodes.iter().filter(|node| is_meant(node)).map(|n| n.broker.id.to_string()).collect();
        let noun = if ids.len() == 1 { "broker" } else { "brokers" };
        let names = format!("{noun} {}", some_of(&ids[..ids.len().min(BALANCE_NAMED_MAX)], ids.len()));
        (!ids.is_empty()).then(|| text.replace("BROKERS", &names))
    };
    let is_drained = |node: &Node<'_>| node.placement == Placement::Drain && has_replicas(model, node);
    // Observers do not count: one that no other broker can take over stays on the broker that is gone.
    let is_replaced = |node: &Node<'_>| {
        is_gone(model, node) && model.parts.iter().any(|part| part.state.replicas.contains(&node.broker.id))
    };
    let is_unwell = |node: &Node<'_>| {
        let is_avoided = node.presence.is_avoided && !model.image.is_demoted(node.broker.id);
        node.broker.is_active() && is_avoided && has_replicas(model, node)
    };
    let is_new = |node: &Node<'_>| node.broker.is_active() && !model.has_settled(node, BALANCE_SETTLE_MS);
    let waits = [
        named(&is_drained, "the drain of BROKERS"),
        named(&is_replaced, "the replicas of BROKERS to be made again"),
        named(&is_unwell, "BROKERS to be well again"),
        named(&is_new, &format!("BROKERS to have been active for {} s", BALANCE_SETTLE_MS / 1_000)),
    ];
    waits.into_iter().flatten().collect()
}

/// Says so if the loads of some partitions are unknown. Taking them for empty would make their brokers look light.
pub(super) fn unknown_loads(model: &Model<'_>) -> Option<String> {
    let unknown = model.parts.iter().filter(|part| part.lacks_report()).count();
    (unknown > 0).then(|| format!("brokers to report the sizes of {}", counted(unknown, "partition")))
}
