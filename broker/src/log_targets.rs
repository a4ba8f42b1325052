//! The names by which `log.level` selects a broker's messages, such as `broker::shard`.
//!
//! The target of a message is the path of its module, which begins with the crate of its layer: `broker_engine::shard`.
//! A filter may use that path as well, but the names here stay the same however the code is divided into crates.

/// A name, and the module whose messages it selects.
const NAMES: [(&str, &str); 25] = [
    ("broker::audit", "broker_requests::audit"),
    ("broker::audit::topic", "broker_requests::audit_writer"),
    ("broker::checkpoints", "broker_engine::disk::checkpoints"),
    ("broker::controller_queue", "broker_membership::controller_requests"),
    ("broker::coordinator", "broker_coordinators"),
    ("broker::coordinator::load", "broker_coordinators::core::load"),
    ("broker::coordinator::session", "broker_coordinators::core::session"),
    ("broker::disk_room", "broker_engine::disk::room"),
    ("broker::fatal", "broker_engine::fatal"),
    ("broker::history", "broker_membership::history"),
    ("broker::kafka", "broker_kafka"),
    ("broker::kafka::metadata", "broker_kafka::handlers::metadata"),
    ("broker::lifecycle", "broker_membership::lifecycle"),
    ("broker::logins", "broker_requests::logins"),
    ("broker::metadata::follower", "broker_membership::metadata_follower"),
    ("broker::partition", "broker_engine::partition"),
    ("broker::recovery", "broker_engine::disk::recovery"),
    ("broker::registry_writer", "broker_engine::disk::registry_writer"),
    ("broker::removal", "broker_engine::disk::removal"),
    ("broker::replication::follower", "broker_engine::shard::leader_dialer"),
    ("broker::replication::leader", "broker_engine::shard::follower_reader"),
    ("broker::requests", "broker_requests"),
    ("broker::rpc", "broker_grpc"),
    ("broker::shard", "broker_engine::shard"),
    ("broker::wall_clock", "broker_engine::time::wall_clock"),
];

/// The pairs of target and level to add to a filter, so that its names select the modules that they stand for. `pairs`
/// are the filter's own, and `default` is the level of everything else. As in the filter, the longest prefix wins.
pub fn by_module<L: Copy>(pairs: &[(&str, L)], default: L) -> Vec<(String, L)> {
    let mut added = Vec::new();
    for (name, module) in NAMES {
        let matching = pairs.iter().filter(|(target, _)| name.starts_with(target) || module.starts_with(target));
        let level = matching.max_by_key(|(target, _)| target.len()).map_or(default, |(_, level)| *level);
        added.push((module.to_owned(), level));
        for (target, level) in pairs {
            if let Some(below) = target.strip_prefix(name).filter(|below| below.starts_with("::")) {
                added.push((format!("{module}{below}"), *level));
            }
        }
    }
    added
}
