//! `seawall cluster`: the state of the cluster at a glance. Health and upgrades have files of their own.

use super::broker;
use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure};
use super::output::{counted, facts, id};
use crate::views::cluster::ClusterStatus;
use crate::views::health::{Finding, is_healthy};
use clap::Subcommand;

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// Show brokers, topics, and whether all partitions can be written and are fully replicated; exits with 3 if no controller is active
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
    let view = ClusterStatus::gather(&context.admin()?).await?;
    context.out.show(&view, || {
        if view.cluster_id.is_empty() {
            return super::health::text(&view.findings).trim_start().to_owned();
        }
        let head = facts(&[
            ("cluster", format!("{} (incarnation {})", view.cluster_id, view.incarnation)),
            ("verdict", view.verdict.clone()),
            ("health", worst(&view.findings)),
            ("controller", id(view.active_controller)),
            ("metadata", format!("batch {}, version {}", view.batch_no, view.metadata_version)),
            ("topics", format!("{} with {}", view.topics, counted(view.partitions, "partition"))),
            ("offline", view.offline_partitions.to_string()),
            ("under-replicated", view.under_replicated.to_string()),
            ("under min ISR", view.under_min_isr.to_string()),
        ]);
        format!("{head}\n{}", broker::text(&view.brokers))
    })?;
    // Scripts take exit code 0 to mean that a controller has answered.
    let has_failed = view.active_controller.is_none() || (check && !view.healthy);
    Ok(if has_failed { Exit::ConditionFalse } else { Exit::Ok })
}

/// The worst problem, and how many more there are.
fn worst(findings: &[Finding]) -> String {
    match findings.first() {
        Some(first) if !is_healthy(findings) => {
            format!("{} and {} more; `seawall cluster health`", first.what, findings.len() - 1)
                .replace(" and 0 more", "")
        }
        _ => "healthy".to_owned(),
    }
}
