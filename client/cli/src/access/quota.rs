//! `seawall quota`: how much clients may use.

use crate::arguments::pair;
use crate::context::Context;
use crate::exit::{EXIT_CODES, Exit, Failure};
use crate::output::{cells, table};
use crate::views::quota::{Quota, QuotaChange, QuotaList};
use clap::{Args, Subcommand};
use client_core::admin::wire;

const HELP: &str = "\
Each broker measures by itself. Quotas:
  producer_byte_rate        bytes a second that are produced
  consumer_byte_rate        bytes a second that are fetched
  request_percentage        time of requests, in percent of one thread
  controller_mutation_rate  partitions a second that are created or deleted
  connection_creation_rate  new connections a second, for an --address only

An empty name stands for all that have no quota of their own:
  seawall quota set --for-user '' producer_byte_rate=10485760";

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// List quotas
    #[command(alias = "ls")]
    List,
    /// Set quotas
    #[command(after_help = HELP)]
    Set {
        #[command(flatten)]
        of: Of,
        /// Quotas and their values
        #[arg(value_parser = pair, value_name = "QUOTA=VALUE", required = true)]
        pairs: Vec<(String, String)>,
    },
    /// Remove quotas
    #[command(after_help = HELP)]
    Unset {
        #[command(flatten)]
        of: Of,
        /// Quotas
        #[arg(value_name = "QUOTA", required = true)]
        kinds: Vec<String>,
    },
}

/// Whose quota.
#[derive(Debug, Args)]
pub struct Of {
    /// A user
    #[arg(long = "for-user", value_name = "NAME", required_unless_present_any = ["client_id", "address"])]
    for_user: Option<String>,
    /// What clients call themselves
    #[arg(long, value_name = "NAME")]
    client_id: Option<String>,
    /// An IP address from which clients connect
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["for_user", "client_id"])]
    address: Option<String>,
}

impl Of {
    fn quota(&self, kind: &str, value: f64) -> wire::Quota {
        let (user, client_id, address) = (self.for_user.clone(), self.client_id.clone(), self.address.clone());
        let entity = Some(wire::QuotaEntity { user, client_id, address });
        wire::Quota { entity, kind: kind.to_owned(), value }
    }
}

pub(crate) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    match verb {
        Verb::List => list(context).await,
        Verb::Set { of, pairs } => {
            let read = |(kind, value): &(String, String)| match value.parse::<f64>() {
                Ok(value) => Ok(of.quota(kind, value)),
                Err(_) => Err(Failure::new(Exit::Usage, format!("{kind} is {value:?}, allowed: a number"))),
            };
            let set = pairs.iter().map(read).collect::<Result<Vec<_>, _>>()?;
            alter(wire::AlterQuotasRequest { set, ..Default::default() }, context).await
        }
        Verb::Unset { of, kinds } => {
            let remove = kinds.iter().map(|kind| of.quota(kind, 0.0)).collect();
            alter(wire::AlterQuotasRequest { remove, ..Default::default() }, context).await
        }
    }
}

async fn alter(request: wire::AlterQuotasRequest, context: &Context) -> Result<Exit, Failure> {
    let view = QuotaChange::from(&request);
    context.admin()?.alter_quotas(request).await?;
    context.done(&view, || format!("changed {} quotas", view.set.len() + view.removed.len()))
}

/// A name as the table shows it. The empty name is the default for all others.
fn shown(name: Option<&String>) -> String {
    name.map_or_else(|| "-".to_owned(), |name| if name.is_empty() { "(others)".to_owned() } else { name.clone() })
}

async fn list(context: &Context) -> Result<Exit, Failure> {
    let view = QuotaList::gather(&context.admin()?).await?;
    context.done(&view, || {
        let line = |quota: &Quota| {
            let [user, client_id, address] =
                [&quota.user, &quota.client_id, &quota.address].map(|name| shown(name.as_ref()));
            cells(&[&user, &client_id, &address, &quota.quota, &quota.value])
        };
        table(&["user", "client id", "address", "quota", "value"], view.quotas.iter().map(line))
    })
}
