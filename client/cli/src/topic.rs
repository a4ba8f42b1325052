//! `seawall topic`: creates, lists, describes, changes, trims, deletes and restores topics.

use super::arguments::{duration_ms, pair};
use super::configs;
use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure, exit_of};
use super::output::{cells, confirm, facts, id, ids, table};
use crate::views::partition::Partition;
use crate::views::topic::{
    DeletedTopic, DeletedTopicList, ReplicaChange, ReplicationChange, Topic, TopicChange, TopicCreation, TopicDeletion,
    TopicIdentity, TopicList, TopicRestoration, TrimmedPartition,
};
use clap::{Args, Subcommand};
use client_core::admin::{Admin, NewTopic, wire};
use client_core::limits::{GROUPS_ASKED_TOGETHER, LEADERS_WAIT_MS};
use futures_util::future::try_join_all;
use protocol::error::ErrorCode;
use protocol::metadata::configs::SURVIVE;
use std::time::{Duration, UNIX_EPOCH};
use transport::errln;
use wire::ResourceKind;

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// Create a topic, and wait until its partitions have leaders
    Create(Create),
    /// List topics
    #[command(alias = "ls")]
    List {
        /// List deleted topics, and until when they can be restored
        #[arg(long)]
        deleted: bool,
    },
    /// Show the partitions, leaders, replicas and configs of topics
    #[command(alias = "desc")]
    Describe(Describe),
    /// Add partitions, change the number of replicas, or change configs
    Alter(Alter),
    /// Delete topics; they can be restored for a while
    #[command(alias = "rm")]
    Delete(Delete),
    /// Restore a deleted topic with its records, offsets and configs
    #[command(alias = "undelete")]
    Restore(Restore),
    /// Delete the oldest records of a partition
    Trim(Trim),
}

#[derive(Debug, Args)]
#[command(
    after_help = "Example: seawall topic create orders --partitions 6 --replicas 3 --config retention.ms=86400000"
)]
pub struct Create {
    /// Name of the new topic
    name: String,
    /// Number of partitions
    #[arg(short, long, default_value_t = 1, value_name = "N")]
    partitions: u32,
    /// Number of replicas of each partition; 0 leaves it to default.replication.factor, or else to the survival goal
    #[arg(short, long, default_value_t = 0, value_name = "N")]
    replicas: u32,
    /// The loss that the topic must survive: of a broker, a rack or a data centre [default: the cluster's goal]
    #[arg(long, value_parser = ["broker", "rack", "dc", "auto", "none"], value_name = "GOAL")]
    survive: Option<String>,
    /// Set a config; can be repeated
    #[arg(short, long = "config", value_parser = pair, value_name = "KEY=VALUE")]
    configs: Vec<(String, String)>,
    /// Succeed if the topic exists already, even with other settings
    #[arg(long)]
    if_not_exists: bool,
    /// Only check whether the topic could be created
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for leaders [default: 10s]
    #[arg(long, value_parser = duration_ms, value_name = "TIME")]
    wait: Option<u64>,
}

#[derive(Debug, Args)]
pub struct Describe {
    /// Names of topics
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Also show all configs, with their meaning and where their value is set
    #[arg(long)]
    configs: bool,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Example: seawall topic alter orders --partitions 12 --config min.insync.replicas=2 --unset retention.ms"
)]
pub struct Alter {
    /// Name of the topic
    name: String,
    /// New total number of partitions; it can only grow
    #[arg(short, long, value_name = "N")]
    partitions: Option<u32>,
    /// New number of replicas of each partition; they are copied in the background
    #[arg(short, long, conflicts_with_all = ["partitions", "configs", "unset"], value_name = "N")]
    replicas: Option<u32>,
    /// Set a config; can be repeated
    #[arg(short, long = "config", visible_alias = "set", value_parser = pair, value_name = "KEY=VALUE")]
    configs: Vec<(String, String)>,
    /// Reset a config to its default; can be repeated
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
    /// Let the balancer move the partitions whose replicas were chosen by hand
    #[arg(long, conflicts_with_all = ["partitions", "replicas", "configs", "unset"])]
    unpin: bool,
    /// Only check, and show which records would be deleted, or which replicas would be added and removed
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation if the change deletes records
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Args)]
#[command(
    after_help = "`seawall topic restore` restores a deleted topic until delete.grace.ms has passed (a day by default), or a disk \
                  needs the room. `seawall topic list --deleted` lists them."
)]
pub struct Delete {
    /// Names of topics
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example: seawall topic restore orders --as old-orders")]
pub struct Restore {
    /// Name or id of a deleted topic; `seawall topic list --deleted` lists them
    topic: String,
    /// New name, for example because another topic has the old one
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// Accept readers who could not read the topic when it was deleted; needs the right to change ACLs
    #[arg(long)]
    allow_wider_access: bool,
    /// Accept that a link's copy of the topic may lack the last records before the deletion
    #[arg(long)]
    allow_incomplete_copy: bool,
}

#[derive(Debug, Args)]
pub struct Trim {
    /// Name of the topic
    name: String,
    /// The partition
    #[arg(short, long, value_name = "N")]
    partition: u32,
    /// Delete all records before this offset; `end` deletes all records
    #[arg(long, value_parser = before, value_name = "OFFSET")]
    before: Before,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// An offset; `None`: the high watermark.
#[derive(Debug, Clone, Copy)]
struct Before(Option<u64>);

fn before(text: &str) -> Result<Before, String> {
    match text {
        "end" | "latest" => Ok(Before(None)),
        _ => text.parse().map(|offset| Before(Some(offset))).map_err(|_| "it must be an offset or `end`".to_owned()),
    }
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    match verb {
        Verb::Create(arguments) => create(arguments, context).await,
        Verb::List { deleted: false } => list(context).await,
        Verb::List { deleted: true } => list_deleted(context).await,
        Verb::Restore(arguments) => restore(arguments, context).await,
        Verb::Describe(arguments) => describe(arguments, context).await,
        Verb::Alter(arguments) => alter(arguments, context).await,
        Verb::Delete(arguments) => delete(arguments, context).await,
        Verb::Trim(arguments) => trim(arguments, context).await,
    }
}

async fn create(arguments: Create, context: &Context) -> Result<Exit, Failure> {
    let admin = context.admin()?;
    let Create { name, partitions, replicas, survive, mut configs, if_not_exists, dry_run, wait } = arguments;
    configs.extend(survive.map(|goal| (SURVIVE.to_owned(), goal)));
    let topic = NewTopic { name: name.clone(), partitions, replicas, configs };
    let created = match admin.create_topic(&topic, dry_run).await {
        Err(error) if if_not_exists && error.code() == Some(ErrorCode::TopicExists) => {
            errln!("topic {name} exists already");
            return Ok(Exit::Ok);
        }
        outcome => outcome?,
    };
    let view = TopicCreation::new(&name, dry_run, &created);
    if !dry_run {
        await_leaders(&admin, &name, view.state, wait.unwrap_or(LEADERS_WAIT_MS)).await?;
    }
    context.done(&view, || format!("topic {name} {}", view.state))
}

/// Waits for the leaders of a topic that was `created` or `restored`.
pub async fn await_leaders(admin: &Admin, name: &str, done: &str, wait_ms: u64) -> Result<(), Failure> {
    let ready = admin.await_leaders(name, Duration::from_millis(wait_ms)).await;
    ready.map_err(|error| Failure::from(error).after(&format!("topic {name} was {done}, but is not ready")))
}

async fn list(context: &Context) -> Result<Exit, Failure> {
    let view = TopicList::gather(&context.admin()?).await?;
    context.done(&view, || {
        if view.topics.is_empty() {
            errln!("there are no topics; `seawall topic create NAME` creates one");
        }
        list_text(&view.topics)
    })
}

/// The column for links is left out if no topic is in one.
fn list_text(topics: &[Topic]) -> String {
    let has_links = topics.iter().any(|topic| topic.link.is_some());
    let row = |t: &Topic| {
        let mut row = cells(&[&t.name, &t.partition_count, &t.replication_factor]);
        row.extend(has_links.then(|| link_text(t).unwrap_or_else(|| "-".to_owned())));
        row.push(config_text(&t.configs));
        row
    };
    let mut columns = vec!["name", "partitions", "replicas"];
    columns.extend(has_links.then_some("link"));
    columns.push("configs");
    table(&columns, topics.iter().map(row))
}

fn link_text(topic: &Topic) -> Option<String> {
    let role = if topic.is_mirror { "read-only mirror" } else { "owner" };
    topic.link.as_ref().map(|link| format!("{link} ({role})"))
}

async fn describe(arguments: Describe, context: &Context) -> Result<Exit, Failure> {
    let view = TopicList::gather_details(&context.admin()?, &arguments.names, arguments.configs).await?;
    for (name, error) in &view.errors {
        errln!("error: {name}: {error}");
    }
    if !view.topics.is_empty() || context.out.is_json() {
        context.out.show(&view, || view.topics.iter().map(describe_text).collect::<Vec<_>>().join("\n\n"))?;
    }
    Ok(view.errors.last().map_or(Exit::Ok, |(_, error)| exit_of(error.code)))
}

/// The topic's replication factor, and how far its partitions differ from it.
fn factor_text(topic: &Topic) -> String {
    let factor = topic.replication_factor as usize;
    let counts = topic.partitions.iter().map(|p| p.replicas.len().saturating_sub(p.removing.len()));
    match counts.clone().min().zip(counts.max()) {
        Some((least, most)) if least != most => format!("{factor}, but partitions have {least} to {most}"),
        _ => factor.to_string(),
    }
}

/// What `acks=all` waits for, with what the survival goal adds to the settings.
fn durability_text(topic: &Topic) -> String {
    let replicas = topic.min_insync_replicas;
    let spans = |spread: &str| replicas > 1 && topic.spread.as_deref() == Some(spread);
    let dcs = topic.min_insync_dcs.max(if spans("dc") { 2 } else { 1 });
    let racks = if spans("rack") && dcs == 1 { " and 2 racks" } else { "" };
    let has_fewer = topic.partitions.iter().any(|p| p.replicas.len() < replicas as usize);
    let fewer = if has_fewer { ", or all where a partition has fewer" } else { "" };
    format!("acks=all needs at least {replicas} in-sync replicas in at least {dcs} data centre(s){racks}{fewer}")
}

/// The survival goal, and whether it is met. None for a topic without one.
fn goal_text(topic: &Topic) -> Option<String> {
    let goal = topic.goal.as_deref()?;
    let width = |goal: &str| ["broker", "rack", "dc"].iter().position(|name| *name == goal);
    let name = if goal == "dc" { "data centre" } else { goal };
    let is_met = topic.survives.as_deref().and_then(width) >= width(goal);
    let verdict = if is_met { "met" } else { "NOT met; `seawall cluster health` says why" };
    Some(format!("survive the loss of a {name} ({verdict})"))
}

/// What is unusual about a partition.
fn notes(partition: &Partition) -> String {
    let degraded = partition.degraded_since_ms.map(|ms| format!("degraded since {}", date(ms)));
    let promoted = (!partition.promoted.is_empty()).then(|| format!("promoted {}", ids(&partition.promoted)));
    let notes: Vec<_> =
        [degraded, promoted, partition.pinned.then(|| "pinned".to_owned())].into_iter().flatten().collect();
    if notes.is_empty() { "-".to_owned() } else { notes.join(", ") }
}

/// The columns for observers and notes are left out if no partition has any.
fn partitions_text(partitions: &[Partition]) -> String {
    let has_observers = partitions.iter().any(|p| !p.observers.is_empty());
    let has_notes = partitions.iter().any(|p| notes(p) != "-");
    let row = |p: &Partition| {
        let writable = if p.satisfies { "yes" } else { "NO" };
        let [replicas, isr, elr] = [&p.replicas, &p.isr, &p.elr].map(|list| ids(list));
        let mut row = cells(&[&p.partition, &id(p.leader), &p.leader_epoch, &replicas, &isr, &elr, &writable]);
        row.extend(has_observers.then(|| ids(&p.observers)).into_iter().chain(has_notes.then(|| notes(p))));
        row
    };
    let mut columns = vec!["partition", "leader", "epoch", "replicas", "isr", "elr", "writable"];
    columns.extend(has_observers.then_some("observers").into_iter().chain(has_notes.then_some("notes")));
    table(&columns, partitions.iter().map(row))
}

fn describe_text(topic: &Topic) -> String {
    let mut head = vec![
        ("topic", topic.name.clone()),
        ("id", topic.topic_id.clone()),
        ("partitions", topic.partition_count.to_string()),
        ("replicas", factor_text(topic)),
    ];
    head.extend(link_text(topic).map(|text| ("link", text)));
    head.extend(goal_text(topic).map(|text| ("goal", text)));
    head.extend([("durability", durability_text(topic)), ("configs", config_text(&topic.configs))]);
    let mut text = format!("{}\n{}", facts(&head), partitions_text(&topic.partitions));
    if let Some(configs) = &topic.effective_configs {
        text.push_str("\n\n");
        text.push_str(&configs::text(configs));
    }
    text
}

async fn alter(arguments: Alter, context: &Context) -> Result<Exit, Failure> {
    let Alter { name, partitions, replicas, configs, unset, unpin, dry_run, yes } = arguments;
    if unpin {
        return super::moves::unpin_topic(&name, dry_run, context).await;
    }
    if let Some(replicas) = replicas {
        return alter_replicas(&name, replicas, dry_run, context).await;
    }
    let change_configs = !configs.is_empty() || !unset.is_empty();
    if partitions.is_none() && !change_configs {
        return Err(Failure::new(Exit::Usage, "there is nothing to change")
            .advise("use --partitions, --replicas, --config, --unset or --unpin"));
    }
    let admin = context.admin()?;
    let mut batch_no = 0;
    if change_configs {
        // Checked first, so that a bad config does not leave a topic that has grown.
        let change =
            configs::deletion::Change { kind: ResourceKind::ResourceTopic, name: &name, set: &configs, unset: &unset };
        change.confirm(&admin, dry_run, yes).await?;
    }
    if let Some(total) = partitions {
        batch_no = admin.create_partitions(&name, total, dry_run).await?.batch_no;
    }
    if change_configs && !dry_run {
        let altered = admin.alter_configs(ResourceKind::ResourceTopic, &name, &configs, &unset, false).await;
        let altered = altered.map_err(|error| match partitions {
            Some(total) => {
                let done = format!("topic {name} has {total} partitions, but its configs were not changed");
                Failure { exit: Exit::Partial, ..Failure::from(error).after(&done) }
            }
            None => Failure::from(error),
        });
        batch_no = altered?.batch_no;
    }
    let view = TopicChange::new(&name, dry_run, batch_no);
    context.done(&view, || format!("topic {name} {}", view.state))
}

async fn delete(arguments: Delete, context: &Context) -> Result<Exit, Failure> {
    let admin = context.admin()?;
    let names = arguments.names.join(", ");
    let restorable =
        "`seawall topic restore` can restore what is deleted for delete.grace.ms, unless a disk needs the room.";
    confirm(&format!("This deletes the topics {names} and their records. {restorable}"), arguments.yes)?;
    let (mut deleted, mut failures) = (Vec::new(), Vec::new());
    for name in &arguments.names {
        match admin.delete_topic(name).await {
            Ok(answer) => deleted.push(TopicIdentity::new(name, &answer.topic_id)),
            Err(error) => failures.push((name.clone(), Failure::from(error))),
        }
    }
    let view = TopicDeletion { deleted };
    if !view.deleted.is_empty() || context.out.is_json() {
        context.out.show(&view, || {
            let line = |topic: &TopicIdentity| format!("topic {} deleted (id {})", topic.name, topic.topic_id);
            view.deleted.iter().map(line).collect::<Vec<_>>().join("\n")
        })?;
    }
    for (name, failure) in &failures {
        errln!("{name}:");
        failure.print();
    }
    Ok(match (view.deleted.is_empty(), failures.first()) {
        (_, None) => Exit::Ok,
        (false, Some(_)) => Exit::Partial,
        (true, Some((_, failure))) => failure.exit,
    })
}

async fn trim(arguments: Trim, context: &Context) -> Result<Exit, Failure> {
    let Trim { name, partition, before: Before(before), yes } = arguments;
    let which = before.map_or_else(|| "all records".to_owned(), |offset| format!("all records before offset {offset}"));
    confirm(&format!("This deletes {which} of {name}/{partition}. It cannot be undone."), yes)?;
    let log_start = context.admin()?.delete_records(&name, partition, before).await?;
    let view = TrimmedPartition { topic: name.clone(), partition, log_start };
    context.done(&view, || format!("{name}/{partition} starts at offset {log_start}"))
}

async fn alter_replicas(name: &str, replicas: u32, dry_run: bool, context: &Context) -> Result<Exit, Failure> {
    let answer = context.admin()?.alter_replication(name, replicas, dry_run).await?;
    let view = ReplicationChange::new(name, replicas, dry_run, &answer);
    context.done(&view, || replicas_text(&view, dry_run))
}

fn replicas_text(view: &ReplicationChange, dry_run: bool) -> String {
    let (name, before, replicas, total) = (&view.topic.name, view.replicas_before, view.replicas, view.partitions);
    let changes = if total == 1 { "1 partition changes".to_owned() } else { format!("{total} partitions change") };
    match (total, dry_run) {
        (0, _) => format!("every partition of topic {name} has {replicas} replicas"),
        (_, false) => format!(
            "topic {name} gets {replicas} replicas instead of {before}: {changes}; `seawall partition status` shows the progress"
        ),
        (_, true) => {
            let row = |m: &ReplicaChange| cells(&[&m.partition, &ids(&m.replicas), &ids(&m.adding), &ids(&m.removing)]);
            let mut text = format!(
                "topic {name} would get {replicas} replicas instead of {before}: {changes}\n\n{}",
                table(&["partition", "replicas", "adds", "removes"], view.moves.iter().map(row))
            );
            let shown = u32::try_from(view.moves.len()).unwrap_or(u32::MAX);
            if shown < total {
                text.push_str(&format!("\nand {} more", total - shown));
            }
            text
        }
    }
}

async fn list_deleted(context: &Context) -> Result<Exit, Failure> {
    let view = DeletedTopicList::gather(&context.admin()?).await?;
    context.done(&view, || {
        if view.topics.is_empty() {
            errln!("there are no deleted topics");
        }
        let row =
            |t: &DeletedTopic| cells(&[&t.name, &t.topic_id, &t.partition_count, &date(t.deleted_ms), &restorable(t)]);
        table(&["name", "id", "partitions", "deleted", "restorable"], view.topics.iter().map(row))
    })
}

fn restorable(topic: &DeletedTopic) -> String {
    match topic.restorable_until_ms {
        None if topic.deleted_ms == 0 => "unknown: the active controller is an older build".to_owned(),
        None => "NO: its data was removed, because a disk was full".to_owned(),
        Some(until) => format!("until {}", date(until)),
    }
}

fn date(ms: u64) -> String {
    let time = UNIX_EPOCH.checked_add(Duration::from_millis(ms)).filter(|_| ms > 0);
    time.map_or_else(|| "-".to_owned(), |time| humantime::format_rfc3339_seconds(time).to_string())
}

async fn restore(arguments: Restore, context: &Context) -> Result<Exit, Failure> {
    let Restore { topic, new_name, allow_wider_access, allow_incomplete_copy } = arguments;
    let (admin, new_name) = (context.admin()?, new_name.unwrap_or_default());
    let request = wire::RestoreTopicRequest { topic, new_name, allow_wider_access, allow_incomplete_copy };
    let view = TopicRestoration::from(&admin.restore_topic_as_asked(&request).await?);
    let name = &view.name;
    errln!("note: {}", assigned_consumers_text(name));
    if view.unproved.is_empty() {
        await_leaders(&admin, name, "restored", LEADERS_WAIT_MS).await?;
    }
    context.out.show(&view, || format!("topic {name} restored"))?;
    if allow_incomplete_copy {
        match groups_with_offsets(&admin, name).await {
            Ok(groups) if groups.is_empty() => {}
            Ok(groups) => errln!("warning: {}", returned_offsets_text(name, &groups)),
            Err(error) => errln!("warning: cannot tell which groups have offsets in {name} again: {error}"),
        }
    }
    for partition in &view.unproved {
        errln!(
            "{name}/{partition} has no leader: no replica is known to have all records. To elect the one that has most:"
        );
        errln!("  seawall partition elect {name}/{partition} --unclean");
    }
    Ok(if view.unproved.is_empty() { Exit::Ok } else { Exit::Partial })
}

async fn groups_with_offsets(admin: &Admin, topic: &str) -> Result<Vec<String>, client_core::Error> {
    let (groups, mut found) = (admin.list_groups().await?, Vec::new());
    for chunk in groups.chunks(GROUPS_ASKED_TOGETHER) {
        let committed = try_join_all(chunk.iter().map(|listed| admin.committed_offsets(&listed.group))).await?;
        for (listed, offsets) in chunk.iter().zip(committed) {
            if offsets.iter().any(|offset| offset.topic == topic) {
                found.push(listed.group.clone());
            }
        }
    }
    Ok(found)
}

/// Brokers cannot name these consumers, since they are no members of their groups.
fn assigned_consumers_text(topic: &str) -> String {
    format!(
        "stop consumers that use assign() and started while {topic} did not exist. They go by auto.offset.reset, and their commits \
         replace the restored offsets."
    )
}

fn returned_offsets_text(topic: &str, groups: &[String]) -> String {
    format!(
        "these groups have offsets in {topic} again: {}. In a link's copy they may be older than the owner's, or belong to a group that \
         it has deleted since. To remove them, run `seawall group delete GROUP --topic {topic}`",
        groups.join(", ")
    )
}

fn config_text(configs: &[(String, String)]) -> String {
    let pairs: Vec<String> = configs.iter().map(|(key, value)| format!("{key}={value}")).collect();
    if pairs.is_empty() { "-".to_owned() } else { pairs.join(" ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_shows_the_goal_the_rule_that_follows_and_what_is_unusual() {
        let plain = wire::PartitionState { replicas: vec![1, 2, 3, 4], satisfies: true, ..Default::default() };
        let described = |survives: &str, state: wire::PartitionState| {
            let (goal, spread, survives) = ("dc".to_owned(), "dc".to_owned(), survives.to_owned());
            let rule = wire::TopicDescription { min_insync_replicas: 2, min_insync_dcs: 1, ..Default::default() };
            describe_text(&Topic::from(&wire::TopicDescription {
                goal,
                spread,
                survives,
                partitions: vec![state],
                ..rule
            }))
        };
        let text = described("dc", plain.clone());
        assert!(
            text.contains("survive the loss of a data centre (met)") && text.contains("2 data centre(s)"),
            "{text}"
        );
        assert!(!text.contains("OBSERVERS") && !text.contains("NOTES"), "{text}");
        let (observers, promoted) = (vec![5], vec![5]);
        let unusual = wire::PartitionState { observers, promoted, degraded_since_ms: 1_000, pinned: true, ..plain };
        let text = described("rack", unusual);
        assert!(text.contains("NOT met") && text.contains("OBSERVERS"), "{text}");
        assert!(text.contains("degraded since 1970-01-01T00:00:01Z, promoted 5, pinned"), "{text}");
    }

    #[test]
    fn a_restored_copy_names_the_groups_whose_offsets_are_back() {
        let text = returned_offsets_text("orders", &["billing".to_owned(), "audit".to_owned()]);
        assert!(text.contains("in orders again: billing, audit.") && text.contains("GROUP --topic orders"), "{text}");
    }

    #[test]
    fn the_list_of_deleted_topics_says_until_when_each_can_be_restored() {
        let topic = |deleted_ms, restorable_until_ms| {
            let topic = wire::TopicDescription { deleted_ms, restorable_until_ms, ..Default::default() };
            restorable(&DeletedTopic::from(&topic))
        };
        assert_eq!(topic(1_000, 86_401_000), "until 1970-01-02T00:00:01Z");
        assert!(topic(1_000, 0).contains("a disk was full"));
        assert!(topic(0, 0).starts_with("unknown"));
    }
}
