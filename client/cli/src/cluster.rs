//! `seawall cluster`: the state of the cluster at a glance. Health and upgrades have files of their own.

use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure};
use super::output::{facts, id, id_json, uuid};
use super::{broker, health};
use clap::Subcommand;
use client_core::admin::wire;
use serde_json::{Value, json};

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// Show brokers, topics, and whether all partitions can be written and are fully replicated
    Status {
        /// Exit with 3 if a partition has no leader or refuses acks=all
        #[arg(long)]
        check: bool,
    },
    /// Show what is wrong and what to do; exits with 3 if anything is wrong
    Health,
    /// Finish an upgrade: raise metadata.version after all nodes run the new build
    Upgrade(super::upgrade::Arguments),
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    let check = match verb {
        Verb::Status { check } => check,
        Verb::Health => return super::health::run(context).await,
        Verb::Upgrade(arguments) => return super::upgrade::run(arguments, context).await,
    };
    let admin = context.admin()?;
    let cluster = admin.describe_cluster().await?;
    let found = health::findings(&admin, &cluster).await?;
    let (cluster_id, incarnation) =
        cluster.cluster.as_ref().map_or((String::new(), 0), |c| (uuid(&c.cluster_id), c.incarnation));
    let active = cluster.brokers.iter().filter(|b| b.state == "active").count();
    let healthy = cluster.offline_partitions == 0 && cluster.under_min_isr == 0;
    let verdict = verdict(&cluster, active);
    let brokers: Vec<Value> = cluster.brokers.iter().map(broker::to_json).collect();
    let document = json!({
        "cluster_id": cluster_id,
        "incarnation": incarnation,
        "healthy": healthy,
        "verdict": verdict,
        "findings": found.iter().map(health::to_json).collect::<Vec<Value>>(),
        "batch_no": cluster.batch_no,
        "metadata_version": cluster.metadata_version,
        "active_controller": id_json(cluster.active_controller),
        "topics": cluster.topics,
        "partitions": cluster.partitions,
        "offline_partitions": cluster.offline_partitions,
        "under_replicated": cluster.under_replicated,
        "under_min_isr": cluster.under_min_isr,
        "brokers": brokers,
    });
    context.out.print(&document, || {
        let head = facts(&[
            ("cluster", format!("{cluster_id} (incarnation {incarnation})")),
            ("verdict", verdict.clone()),
            ("health", worst(&found)),
            ("controller", id(cluster.active_controller)),
            ("metadata", format!("batch {}, version {}", cluster.batch_no, cluster.metadata_version)),
            ("topics", format!("{} with {} partitions", cluster.topics, cluster.partitions)),
            ("offline", cluster.offline_partitions.to_string()),
            ("under-replicated", cluster.under_replicated.to_string()),
            ("under min ISR", cluster.under_min_isr.to_string()),
        ]);
        format!("{head}\n{}", broker::text(&cluster.brokers))
    })?;
    Ok(if check && !healthy { Exit::ConditionFalse } else { Exit::Ok })
}

/// The worst problem, and how many more there are.
fn worst(found: &[wire::Finding]) -> String {
    match found.first() {
        Some(first) if !health::is_healthy(found) => {
            format!("{} and {} more; `seawall cluster health`", first.what, found.len() - 1).replace(" and 0 more", "")
        }
        _ => "healthy".to_owned(),
    }
}

fn verdict(cluster: &wire::DescribeClusterResponse, active: usize) -> String {
    let brokers = format!("{active} of {} brokers active", cluster.brokers.len());
    let advice = "`seawall explain partition TOPIC/PARTITION` says why";
    if cluster.offline_partitions > 0 {
        format!("{} partitions are offline; {brokers}; {advice}", cluster.offline_partitions)
    } else if cluster.under_min_isr > 0 {
        format!("{} partitions refuse acks=all; {brokers}; {advice}", cluster.under_min_isr)
    } else if cluster.under_replicated > 0 {
        format!("all partitions can be written; {} lack a replica; {brokers}", cluster.under_replicated)
    } else if cluster.partitions == 0 {
        format!("no partitions yet; {brokers}")
    } else {
        format!("all partitions are fully replicated; {brokers}")
    }
}
