//! `seawall config`: configs of the cluster, a broker, a topic or a consumer group, which are kept in the metadata log.

pub(super) mod deletion;
mod import;
mod kafka_names;

use super::arguments::pair;
use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure};
use super::output::{cells, table};
use crate::views::config::{Config, ConfigChange, ConfigList};
use clap::{Args, Subcommand};
use client_core::admin::wire;
use transport::errln;

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// List all configs, with their value, where it is set, and what they mean
    #[command(alias = "ls")]
    List {
        #[command(flatten)]
        of: Of,
    },
    /// Set configs, all or none
    Set {
        /// Keys and their new values; for the cluster and for brokers, Kafka's names such as log.retention.hours work too
        #[arg(value_parser = pair, value_name = "KEY=VALUE", required = true)]
        pairs: Vec<(String, String)>,
        #[command(flatten)]
        of: Of,
        #[command(flatten)]
        how: How,
    },
    /// Reset configs to the cluster's value, or to the default
    Unset {
        /// Keys
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
        #[command(flatten)]
        of: Of,
        #[command(flatten)]
        how: How,
    },
    /// Show what the properties in a server.properties of Kafka come to here, and set them for the cluster, all or none
    Import(import::Arguments),
}

/// Options of all changes.
#[derive(Debug, Clone, Copy, Args)]
pub struct How {
    /// Only check the change, and show which records it would delete
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation if the change deletes records
    #[arg(short, long)]
    yes: bool,
}

/// Whose configs: the cluster's if nothing is given.
#[derive(Debug, Args)]
pub struct Of {
    /// Configs of this broker instead of the cluster
    #[arg(long, value_name = "ID", conflicts_with = "topic")]
    broker: Option<u32>,
    /// Configs of this topic instead of the cluster
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Configs of this consumer group instead of the cluster
    #[arg(long, value_name = "ID", conflicts_with_all = ["broker", "topic"])]
    group: Option<String>,
}

impl Of {
    /// Whether these are configs that Kafka has among the properties of its brokers.
    fn is_of_brokers(&self) -> bool {
        matches!(self.resource().0, wire::ResourceKind::ResourceCluster | wire::ResourceKind::ResourceBroker)
    }

    /// The resource, and how people call it.
    fn resource(&self) -> (wire::ResourceKind, String, String) {
        if let Some(id) = &self.group {
            return (wire::ResourceKind::ResourceGroup, id.clone(), format!("group {id}"));
        }
        match (self.broker, &self.topic) {
            (Some(id), _) => (wire::ResourceKind::ResourceBroker, id.to_string(), format!("broker {id}")),
            (None, Some(name)) => (wire::ResourceKind::ResourceTopic, name.clone(), format!("topic {name}")),
            (None, None) => (wire::ResourceKind::ResourceCluster, String::new(), "the cluster".to_owned()),
        }
    }
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    match verb {
        Verb::List { of } => list(&of, context).await,
        Verb::Set { pairs, of, how } if of.is_of_brokers() => {
            let (pairs, notes) = kafka_names::translate(&pairs)?;
            notes.iter().for_each(|note| errln!("{note}"));
            alter(&of, &pairs, &[], how, context).await
        }
        Verb::Unset { keys, of, how } if of.is_of_brokers() => {
            let keys: Vec<String> = keys.iter().map(|name| kafka_names::key(name)).collect();
            alter(&of, &[], &keys, how, context).await
        }
        Verb::Import(arguments) => import::run(&arguments, context).await,
        Verb::Set { pairs, of, how } => alter(&of, &pairs, &[], how, context).await,
        Verb::Unset { keys, of, how } => alter(&of, &[], &keys, how, context).await,
    }
}

async fn list(of: &Of, context: &Context) -> Result<Exit, Failure> {
    let (kind, name, _) = of.resource();
    let view = ConfigList::gather(&context.admin()?, kind, &name).await?;
    context.done(&view, || text(&view.configs))
}

pub(super) fn text(configs: &[Config]) -> String {
    let row = |c: &Config| cells(&[&c.key, &c.value, &c.source, &c.doc]);
    table(&["key", "value", "source", "meaning"], configs.iter().map(row))
}

async fn alter(
    of: &Of,
    set: &[(String, String)],
    unset: &[String],
    How { dry_run, yes }: How,
    context: &Context,
) -> Result<Exit, Failure> {
    let (kind, name, resource) = of.resource();
    let admin = context.admin()?;
    let (mut batch_no, deletes) =
        deletion::Change { kind, name: &name, set, unset }.confirm(&admin, dry_run, yes).await?;
    if !dry_run {
        batch_no = admin.alter_configs(kind, &name, set, unset, false).await?.batch_no;
    }
    let view = ConfigChange { dry_run, batch_no, set: set.to_vec(), unset: unset.to_vec(), deletes };
    context.done(&view, || {
        let done = if dry_run { "could be changed" } else { "changed" };
        format!("configs of {resource} {done}")
    })
}
