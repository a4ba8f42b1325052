//! `seawall acl`: who may do what.

use crate::context::Context;
use crate::exit::{EXIT_CODES, Exit, Failure};
use crate::output::{cells, table};
use crate::views::acl::{Acl, AclList, AddedAcls, RemovedAcls};
use crate::views::each;
use access::{CLUSTER, WILDCARD};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use client_core::admin::wire;

const HELP: &str = "\
Operations: read, write, create, delete, alter, describe, describe-configs, alter-configs, idempotent-write, cluster-action, all

Examples:
  seawall acl allow ann read --topic orders --group billing
  seawall acl allow shop write,create --topic shop. --prefixed
  seawall acl deny '*' delete --topic orders
  seawall acl list --of ann

ACLs count once `seawall config set authorization.enable=true super.users=User:NAME` was given.";

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// List ACLs
    #[command(alias = "ls")]
    List(List),
    /// Permit operations
    #[command(after_help = HELP)]
    Allow(Rule),
    /// Forbid operations, whatever other ACLs permit
    #[command(after_help = HELP)]
    Deny(Rule),
    /// Remove ACLs
    #[command(alias = "rm", alias = "delete")]
    Remove(Remove),
}

// An empty name, as from a shell variable that is not set, would make a filter match everything.
/// Which resources.
#[derive(Debug, Args)]
pub(super) struct Resources {
    /// Topics; * stands for all
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    topic: Vec<String>,
    /// Consumer groups
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    group: Vec<String>,
    /// Transactional ids
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    transactional_id: Vec<String>,
    /// The cluster as a whole
    #[arg(long)]
    cluster: bool,
    /// Every topic, group or transactional id whose name begins like this
    #[arg(long)]
    prefixed: bool,
}

#[derive(Debug, Args)]
pub struct Rule {
    /// User; * stands for everybody
    #[arg(id = "principal", value_name = "USER")]
    user: String,
    /// What it is about, separated by commas
    #[arg(value_name = "OPERATION,...", value_delimiter = ',', required = true)]
    operations: Vec<String>,
    #[command(flatten)]
    resources: Resources,
    /// Only for clients at this IP address
    #[arg(long, default_value = WILDCARD, value_name = "ADDRESS")]
    host: String,
}

#[derive(Debug, Args)]
pub struct List {
    /// Only those of this user
    #[arg(long = "of", alias = "principal", value_name = "USER")]
    of: Option<String>,
    /// Only those that concern this topic
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    topic: Option<String>,
    /// Only those that concern this group
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new(), conflicts_with = "topic")]
    group: Option<String>,
}

#[derive(Debug, Args)]
pub struct Remove {
    /// User, as the list shows it
    #[arg(id = "principal", value_name = "USER")]
    user: String,
    /// Only these operations, separated by commas [default: all]
    #[arg(value_name = "OPERATION,...", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    operations: Vec<String>,
    #[command(flatten)]
    resources: Resources,
    /// Only those that permit, or only those that forbid
    #[arg(long, value_parser = ["allow", "deny"])]
    effect: Option<String>,
    /// Only those for this IP address, or with * those for all addresses
    #[arg(long, value_name = "ADDRESS", value_parser = NonEmptyStringValueParser::new())]
    host: Option<String>,
    /// Only show what would be removed
    #[arg(long)]
    dry_run: bool,
}

/// `ann` and `User:ann` mean the same principal.
pub fn principal(user: &str) -> String {
    if user.starts_with("User:") { user.to_owned() } else { format!("User:{user}") }
}

impl Resources {
    /// Type, pattern and name of each.
    fn named(&self) -> Vec<(&'static str, &'static str, &str)> {
        let pattern = if self.prefixed { "prefixed" } else { "literal" };
        let topics = self.topic.iter().map(|name| ("topic", pattern, name.as_str()));
        let groups = self.group.iter().map(|name| ("group", pattern, name.as_str()));
        let ids = self.transactional_id.iter().map(|name| ("transactional-id", pattern, name.as_str()));
        let cluster = self.cluster.then_some(("cluster", "literal", CLUSTER));
        topics.chain(groups).chain(ids).chain(cluster).collect()
    }
}

pub(crate) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    match verb {
        Verb::List(arguments) => list(arguments, context).await,
        Verb::Allow(rule) => add(&rule, "allow", context).await,
        Verb::Deny(rule) => add(&rule, "deny", context).await,
        Verb::Remove(arguments) => remove(&arguments, context).await,
    }
}

fn text(acls: &[Acl]) -> String {
    let line = |acl: &Acl| {
        let name = if acl.pattern == "prefixed" { format!("{}...", acl.name) } else { acl.name.clone() };
        cells(&[&acl.principal, &acl.effect, &acl.operation, &acl.resource, &name, &acl.host])
    };
    table(&["user", "effect", "operation", "resource", "name", "host"], acls.iter().map(line))
}

async fn list(List { of, topic, group }: List, context: &Context) -> Result<Exit, Failure> {
    let mut filter =
        wire::AclFilter { principal: of.map(|user| principal(&user)).unwrap_or_default(), ..Default::default() };
    for (kind, name) in [("topic", topic), ("group", group)] {
        if let Some(name) = name {
            (filter.resource, filter.pattern, filter.name) = (kind.to_owned(), "match".to_owned(), name);
        }
    }
    let view = AclList::gather(&context.admin()?, filter).await?;
    context.done(&view, || text(&view.acls))
}

async fn add(rule: &Rule, effect: &str, context: &Context) -> Result<Exit, Failure> {
    let resources = rule.resources.named();
    if rule.resources.prefixed && resources.iter().any(|(_, _, name)| *name == WILDCARD) {
        return Err(Failure::new(Exit::Usage, "* stands for all names, so leave out --prefixed"));
    }
    if resources.is_empty() {
        return Err(Failure::new(Exit::Usage, "name a --topic, --group, --transactional-id or the --cluster"));
    }
    let acls = resources.iter().flat_map(|(resource, pattern, name)| {
        rule.operations.iter().map(move |operation| wire::Acl {
            resource: (*resource).to_owned(),
            pattern: (*pattern).to_owned(),
            name: (*name).to_owned(),
            principal: principal(&rule.user),
            host: rule.host.clone(),
            operation: operation.clone(),
            effect: effect.to_owned(),
        })
    });
    let add: Vec<wire::Acl> = acls.collect();
    let view = AddedAcls { added: each(&add) };
    context.admin()?.alter_acls(wire::AlterAclsRequest { add, ..Default::default() }).await?;
    context.done(&view, || text(&view.added))
}

async fn remove(arguments: &Remove, context: &Context) -> Result<Exit, Failure> {
    let named = arguments.resources.named();
    // Without a resource: whatever the user may do.
    let resources = if named.is_empty() { vec![("", "", "")] } else { named };
    let every = [String::new()];
    let operations = if arguments.operations.is_empty() { &every[..] } else { &arguments.operations };
    let filters = resources.iter().flat_map(|(resource, pattern, name)| {
        operations.iter().map(move |operation| wire::AclFilter {
            resource: (*resource).to_owned(),
            pattern: (*pattern).to_owned(),
            name: (*name).to_owned(),
            principal: principal(&arguments.user),
            host: arguments.host.clone().unwrap_or_default(),
            operation: operation.clone(),
            effect: arguments.effect.clone().unwrap_or_default(),
        })
    });
    let (remove, validate_only) = (filters.collect(), arguments.dry_run);
    let request = wire::AlterAclsRequest { remove, validate_only, ..Default::default() };
    let view = RemovedAcls::new(validate_only, &context.admin()?.alter_acls(request).await?);
    if view.removed.is_empty() {
        return Err(Failure::new(Exit::NotFound, "there is no such ACL"));
    }
    context.done(&view, || text(&view.removed))
}
