//! `seawall link`: creates, checks, lists, describes, changes and deletes cluster links. `switch` has the commands that change the owner,
//! and `text` the tables.

mod switch;
mod text;

use super::arguments::{duration_ms_or_off, rate_or_off};
use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure};
use super::output::confirm;
use crate::views::link::{Link, LinkChange, LinkCheck, LinkDeletion, LinkList};
use clap::{Args, Subcommand};
use client_core::admin::wire_links::{AlterLinkRequest, CreateLinkRequest, PatternList};
use client_core::admin::{Admin, wire};
use client_core::limits::LINK_COMMAND_MS;
use std::time::Duration;
use transport::errln;

/// The name under which `link check` tries a link.
const CHECK_NAME: &str = "link-check";

const CREATE_HELP: &str = "\
Run this in the cluster that is to be the mirror. A pattern is a name, or a prefix that ends in *. Repeat an option, or separate its
patterns by commas.

Example: seawall link create dr --peer east --topics 'shop.*' --groups 'shop.*' --transactional-ids 'shop.*'";

const CHECK_HELP: &str = "\
Changes nothing. Without --topics and --groups, it checks all of them. Exits with 3 if a gap would keep the link from being created.";

const ALTER_HELP: &str = "\
Run this in either cluster. Patterns replace the link's present list, and an empty one, such as --groups '', clears it.";

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// Show what a link would copy from a peer, and what it could not carry over
    Check(Check),
    /// Make this cluster a mirror of topics, groups and users of a peer
    Create(Create),
    /// List links, with their lag and RPO
    #[command(alias = "ls")]
    List,
    /// Show a link's terms, lag, RPO, topics and problems
    #[command(alias = "desc")]
    Describe(Describe),
    /// Change what a link copies, its bound or its throttle
    Alter(Alter),
    /// Stop copying; with --max-lag, the owner soon refuses writes
    Pause(Named),
    /// Go on copying
    Resume(Named),
    /// Delete a link; its topics stay, and become ordinary ones
    #[command(alias = "rm")]
    Delete(Delete),
    /// Make this mirror the owner without losing anything; the present owner has to run
    Switchover(switch::Switchover),
    /// Make this mirror the owner although the present owner is lost
    Failover(switch::Failover),
    /// Make this former owner the mirror, and set aside the records that only it has
    Resync(switch::Resync),
    /// Let a restarted owner take writes although its mirror does not answer
    Reopen(switch::Reopen),
}

#[derive(Debug, Args)]
pub struct Named {
    /// Name of the link
    name: String,
}

/// What belongs to a link, besides its topics.
#[derive(Debug, Args)]
struct Scope {
    /// Topics to leave out although they match
    #[arg(long, value_delimiter = ',', value_name = "PATTERN")]
    exclude_topics: Vec<String>,
    /// Consumer groups whose offsets follow
    #[arg(long, value_delimiter = ',', value_name = "PATTERN")]
    groups: Vec<String>,
    /// Transactional ids that move with the link
    #[arg(long, value_delimiter = ',', value_name = "PATTERN")]
    transactional_ids: Vec<String>,
    /// Users whose passwords, ACLs and quotas follow
    #[arg(long, value_delimiter = ',', value_name = "PATTERN")]
    users: Vec<String>,
}

impl Scope {
    fn terms(self, topics: Vec<String>) -> wire::LinkTerms {
        wire::LinkTerms {
            topics: patterns(topics),
            excluded_topics: patterns(self.exclude_topics),
            groups: patterns(self.groups),
            transactional_ids: patterns(self.transactional_ids),
            users: patterns(self.users),
            ..Default::default()
        }
    }
}

#[derive(Debug, Args)]
struct Bounds {
    /// Make the owner refuse writes while the mirror is further behind than this, such as 30s, or off
    #[arg(long, value_parser = duration_ms_or_off, value_name = "TIME")]
    max_lag: Option<u64>,
    /// Bytes per second that the mirror copies at most, such as 100MiB, or off
    #[arg(long, value_parser = rate_or_off, value_name = "RATE")]
    throttle: Option<u64>,
}

#[derive(Debug, Args)]
#[command(after_help = CHECK_HELP)]
pub struct Check {
    /// The other cluster, as named by peer.NAME.bootstrap in the brokers' configuration
    #[arg(long, value_name = "NAME")]
    peer: String,
    /// Topics to mirror
    #[arg(long, value_delimiter = ',', value_name = "PATTERN")]
    topics: Vec<String>,
    #[command(flatten)]
    scope: Scope,
}

#[derive(Debug, Args)]
#[command(after_help = CREATE_HELP)]
pub struct Create {
    /// Name of the new link
    name: String,
    /// The other cluster, as named by peer.NAME.bootstrap in the brokers' configuration
    #[arg(long, value_name = "NAME")]
    peer: String,
    /// Topics to mirror
    #[arg(long, required = true, value_delimiter = ',', value_name = "PATTERN")]
    topics: Vec<String>,
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    bounds: Bounds,
    /// Make the mirror send all clients of the link to the owner, so that they can list both clusters
    #[arg(long)]
    redirect: bool,
    /// Accept that this cluster's own ACLs or settings allow what the source refuses
    #[arg(long)]
    allow_wider_access: bool,
    /// Accept that producers of the two clusters, of their past or present peers, or of backups that they have restored may have the same ids, or that a cluster knows too many prefixes of such ids to tell
    #[arg(long)]
    allow_same_producer_ids: bool,
    /// Only check; exits with 3 if the link could not be created
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
pub struct Describe {
    /// Name of the link
    name: String,
    /// Show each partition
    #[arg(long)]
    partitions: bool,
}

#[derive(Debug, Args)]
#[command(after_help = ALTER_HELP)]
pub struct Alter {
    /// Name of the link
    name: String,
    /// Another name for the same cluster in the brokers' configuration
    #[arg(long, value_name = "NAME")]
    peer: Option<String>,
    /// Topics to mirror
    #[arg(long, value_delimiter = ',', value_name = "PATTERN")]
    topics: Vec<String>,
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    bounds: Bounds,
    /// Make the mirror send all clients of the link to the owner
    #[arg(long)]
    redirect: bool,
    /// Let the mirror serve readers again
    #[arg(long, conflicts_with = "redirect")]
    no_redirect: bool,
    /// Accept what this cluster's ACLs and settings now allow beyond the owner's, and select more without comparing them
    #[arg(long)]
    allow_wider_access: bool,
}

#[derive(Debug, Args)]
pub struct Delete {
    /// Name of the link
    name: String,
    /// Delete it at a mirror, or although the peer cannot be told
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    let pausing =
        |Named { name }, is_paused| AlterLinkRequest { name, is_paused: Some(is_paused), ..Default::default() };
    match verb {
        Verb::Check(arguments) => try_link(None, arguments.request(), context).await,
        Verb::Create(arguments) => try_link(Some(arguments.name.clone()), arguments.request(), context).await,
        Verb::List => list(context).await,
        Verb::Describe(Describe { name, partitions }) => {
            let view = Link::gather(&context.admin()?, &name, partitions).await?;
            context.done(&view, || text::describe(&view))
        }
        Verb::Alter(arguments) => alter(arguments.request()?, "changed", context).await,
        Verb::Pause(named) => alter(pausing(named, true), "paused", context).await,
        Verb::Resume(named) => alter(pausing(named, false), "resumed", context).await,
        Verb::Delete(arguments) => delete(arguments, context).await,
        Verb::Switchover(arguments) => switch::run(arguments.into(), context).await,
        Verb::Failover(arguments) => switch::run(arguments.into(), context).await,
        Verb::Resync(arguments) => switch::run(arguments.into(), context).await,
        Verb::Reopen(arguments) => switch::run(arguments.into(), context).await,
    }
}

/// For commands that wait for the other cluster.
fn patient_admin(context: &Context) -> Result<Admin, Failure> {
    let timeout_ms = context.globals.timeout.unwrap_or(LINK_COMMAND_MS);
    Ok(context.admin()?.with_timeout(Duration::from_millis(timeout_ms)))
}

/// An empty text stands for no pattern.
fn patterns(mut given: Vec<String>) -> Vec<String> {
    given.retain(|pattern| !pattern.is_empty());
    given
}

impl Check {
    fn request(mut self) -> CreateLinkRequest {
        for list in [&mut self.topics, &mut self.scope.groups] {
            if list.is_empty() {
                list.push("*".to_owned());
            }
        }
        let terms = Some(self.scope.terms(self.topics));
        CreateLinkRequest { name: CHECK_NAME.to_owned(), peer: self.peer, terms, dry_run: true, ..Default::default() }
    }
}

impl Create {
    fn request(self) -> CreateLinkRequest {
        let terms = wire::LinkTerms {
            max_lag_ms: self.bounds.max_lag.unwrap_or(0),
            throttle: self.bounds.throttle.unwrap_or(0),
            redirects: self.redirect,
            ..self.scope.terms(self.topics)
        };
        CreateLinkRequest {
            name: self.name,
            peer: self.peer,
            terms: Some(terms),
            dry_run: self.dry_run,
            allow_wider_access: self.allow_wider_access,
            allow_same_producer_ids: self.allow_same_producer_ids,
        }
    }
}

impl Alter {
    fn request(self) -> Result<AlterLinkRequest, Failure> {
        let replaced = |given: Vec<String>| (!given.is_empty()).then(|| PatternList { patterns: patterns(given) });
        let changes = AlterLinkRequest {
            topics: replaced(self.topics),
            excluded_topics: replaced(self.scope.exclude_topics),
            groups: replaced(self.scope.groups),
            transactional_ids: replaced(self.scope.transactional_ids),
            users: replaced(self.scope.users),
            max_lag_ms: self.bounds.max_lag,
            throttle: self.bounds.throttle,
            redirects: (self.redirect || self.no_redirect).then_some(self.redirect),
            peer: self.peer,
            allow_wider_access: self.allow_wider_access,
            ..Default::default()
        };
        if changes == AlterLinkRequest::default() {
            return Err(Failure::new(Exit::Usage, "there is nothing to change")
                .advise("`seawall link alter --help` lists what can be changed"));
        }
        Ok(AlterLinkRequest { name: self.name, ..changes })
    }
}

/// Creates a link, or only checks it. `name` is None if the user has not given one.
async fn try_link(name: Option<String>, request: CreateLinkRequest, context: &Context) -> Result<Exit, Failure> {
    let (peer, dry_run) = (request.peer.clone(), request.dry_run);
    let answer = patient_admin(context)?.create_link(request).await?;
    let view = LinkCheck::new(name.as_deref(), &peer, dry_run, answer);
    context.out.show(&view, || text::check(&view))?;
    Ok(if view.created || view.possible { Exit::Ok } else { Exit::ConditionFalse })
}

async fn list(context: &Context) -> Result<Exit, Failure> {
    let view = LinkList::gather(&context.admin()?).await?;
    context.done(&view, || {
        if view.links.is_empty() {
            errln!("there are no links; `seawall link create NAME --peer PEER --topics PATTERN` creates one");
        }
        text::list(&view.links)
    })
}

async fn alter(request: AlterLinkRequest, done: &str, context: &Context) -> Result<Exit, Failure> {
    let view = LinkChange::from(patient_admin(context)?.alter_link(request).await?);
    warn(&view.warnings);
    context.done(&view, || format!("link {} {done}", view.end.name))
}

async fn delete(Delete { name, force, yes }: Delete, context: &Context) -> Result<Exit, Failure> {
    let admin = patient_admin(context)?;
    let forced = if force { " With --force, both clusters may then take writes for them." } else { "" };
    confirm(
        &format!("This deletes link {name}. Its topics stay, but a new link cannot take up their copies.{forced}"),
        yes,
    )?;
    let view = LinkDeletion { warnings: admin.delete_link(&name, force).await?.warnings, deleted: name };
    warn(&view.warnings);
    context.done(&view, || format!("link {} deleted", view.deleted))
}

fn warn(warnings: &[String]) {
    for warning in warnings {
        errln!("warning: {warning}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(subcommand)]
        verb: Verb,
    }

    fn verb(line: &str) -> Verb {
        Cli::try_parse_from(std::iter::once("link").chain(line.split(' '))).expect("a valid command").verb
    }

    fn altered(options: &str) -> Result<AlterLinkRequest, Failure> {
        let Verb::Alter(arguments) = verb(&format!("alter dr{options}")) else { panic!("another verb") };
        arguments.request()
    }

    #[test]
    fn a_change_leaves_alone_what_it_does_not_name() {
        let unchanged = AlterLinkRequest { name: "dr".to_owned(), ..Default::default() };
        assert!(altered(" --allow-wider-access").unwrap().allow_wider_access);
        assert_eq!(altered(" --max-lag off").unwrap(), AlterLinkRequest { max_lag_ms: Some(0), ..unchanged.clone() });
        assert_eq!(
            altered(" --no-redirect").unwrap(),
            AlterLinkRequest { redirects: Some(false), ..unchanged.clone() }
        );
        assert_eq!(
            altered(" --groups=").unwrap(),
            AlterLinkRequest { groups: Some(PatternList::default()), ..unchanged }
        );
        assert_eq!(altered("").unwrap_err().exit, Exit::Usage);
    }

    #[test]
    fn a_check_covers_everything_by_default_and_never_creates() {
        let Verb::Check(arguments) = verb("check --peer east --groups a,b --groups c") else { panic!("another verb") };
        let request = arguments.request();
        let terms = request.terms.unwrap();
        assert!(request.dry_run);
        assert_eq!(terms.topics, ["*"]);
        assert_eq!(terms.groups, ["a", "b", "c"]);
    }
}
