//! `seawall topic`: creates, lists, describes, changes, trims, deletes and restores topics; also how other commands find and print
//! a partition.

use super::arguments::{TopicPartition, duration_ms, pair};
use super::configs;
use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure, exit_of};
use super::output::{cells, confirm, facts, id, id_json, ids, table, uuid};
use clap::{Args, Subcommand};
use client_core::admin::{Admin, NewTopic, wire};
use client_core::limits::LEADERS_WAIT_MS;
use protocol::error::{ApiError, ErrorCode};
use serde_json::{Value, json};
use std::time::{Duration, UNIX_EPOCH};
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
    /// Number of replicas of each partition; 0 means the cluster's default
    #[arg(short, long, default_value_t = 0, value_name = "N")]
    replicas: u32,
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
    /// Only check; with --replicas, also show which replicas would be added and removed
    #[arg(long)]
    dry_run: bool,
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
    let Create { name, partitions, replicas, configs, if_not_exists, dry_run, wait } = arguments;
    let topic = NewTopic { name: name.clone(), partitions, replicas, configs };
    let created = match admin.create_topic(&topic, dry_run).await {
        Err(error) if if_not_exists && error.code() == Some(ErrorCode::TopicExists) => {
            eprintln!("topic {name} exists already");
            return Ok(Exit::Ok);
        }
        outcome => outcome?,
    };
    let state = if dry_run { "could be created" } else { "created" };
    let partitions: Vec<Value> = created.partitions.iter().map(partition_json).collect();
    let document = json!({ "name": name, "topic_id": uuid(&created.topic_id), "state": state,
        "batch_no": created.batch_no, "partitions": partitions });
    if !dry_run {
        await_leaders(&admin, &name, state, wait.unwrap_or(LEADERS_WAIT_MS)).await?;
    }
    context.done(&document, || format!("topic {name} {state}"))
}

/// Waits for the leaders of a topic that was `created` or `restored`.
async fn await_leaders(admin: &Admin, name: &str, done: &str, wait_ms: u64) -> Result<(), Failure> {
    let ready = admin.await_leaders(name, Duration::from_millis(wait_ms)).await;
    ready.map_err(|error| Failure::from(error).after(&format!("topic {name} was {done}, but is not ready")))
}

async fn list(context: &Context) -> Result<Exit, Failure> {
    let found = context.admin()?.describe_topics(&[], false).await?;
    let topics: Vec<Value> = found.topics.iter().map(|t| topic_json(t, None)).collect();
    context.done(&json!({ "topics": topics }), || {
        if found.topics.is_empty() {
            eprintln!("there are no topics; `seawall topic create NAME` creates one");
        }
        let row = |t: &wire::TopicDescription| {
            cells(&[&t.name, &t.partition_count, &t.replication_factor, &config_text(&t.configs)])
        };
        table(&["name", "partitions", "replicas", "configs"], found.topics.iter().map(row))
    })
}

async fn describe(arguments: Describe, context: &Context) -> Result<Exit, Failure> {
    let admin = context.admin()?;
    let found = admin.describe_topics(&arguments.names, true).await?;
    let mut exit = Exit::Ok;
    let (mut documents, mut texts) = (Vec::new(), Vec::new());
    for topic in &found.topics {
        if let Some(error) = topic.error.clone() {
            let error = ApiError::from(error);
            exit = exit_of(error.code);
            eprintln!("error: {}: {error}", topic.name);
            continue;
        }
        let configs = match arguments.configs {
            true => Some(admin.describe_configs(ResourceKind::ResourceTopic, &topic.name).await?.entries),
            false => None,
        };
        texts.push(describe_text(topic, configs.as_deref()));
        documents.push(topic_json(topic, configs.as_deref()));
    }
    if !documents.is_empty() || context.out.is_json() {
        context.out.print(&json!({ "topics": documents }), || texts.join("\n\n"))?;
    }
    Ok(exit)
}

/// The topic's replication factor, and how far its partitions differ from it.
fn factor_text(topic: &wire::TopicDescription) -> String {
    let factor = topic.replication_factor as usize;
    let counts = topic.partitions.iter().map(|p| p.replicas.len().saturating_sub(p.removing.len()));
    match counts.clone().min().zip(counts.max()) {
        Some((least, most)) if least != most => format!("{factor}, but partitions have {least} to {most}"),
        _ => factor.to_string(),
    }
}

fn describe_text(topic: &wire::TopicDescription, configs: Option<&[wire::ConfigValue]>) -> String {
    let (replicas, dcs) = (topic.min_insync_replicas, topic.min_insync_dcs);
    let has_fewer = topic.partitions.iter().any(|p| p.replicas.len() < replicas as usize);
    let fewer = if has_fewer { ", or all where a partition has fewer" } else { "" };
    let head = facts(&[
        ("topic", topic.name.clone()),
        ("id", uuid(&topic.topic_id)),
        ("partitions", topic.partition_count.to_string()),
        ("replicas", factor_text(topic)),
        (
            "durability",
            format!("acks=all needs at least {replicas} in-sync replicas in at least {dcs} data centre(s){fewer}"),
        ),
        ("configs", config_text(&topic.configs)),
    ]);
    let row = |p: &wire::PartitionState| {
        let writable = if p.satisfies { "yes" } else { "NO" };
        let [replicas, isr, elr] = [&p.replicas, &p.isr, &p.elr].map(|list| ids(list));
        cells(&[&p.partition, &id(p.leader_id), &p.leader_epoch, &replicas, &isr, &elr, &writable])
    };
    let columns = ["partition", "leader", "epoch", "replicas", "isr", "elr", "writable"];
    let mut text = format!("{head}\n{}", table(&columns, topic.partitions.iter().map(row)));
    if let Some(configs) = configs {
        text.push_str("\n\n");
        text.push_str(&configs::text(configs));
    }
    text
}

async fn alter(arguments: Alter, context: &Context) -> Result<Exit, Failure> {
    let Alter { name, partitions, replicas, configs, unset, dry_run } = arguments;
    if let Some(replicas) = replicas {
        return alter_replicas(&name, replicas, dry_run, context).await;
    }
    let change_configs = !configs.is_empty() || !unset.is_empty();
    if partitions.is_none() && !change_configs {
        return Err(Failure::new(Exit::Usage, "there is nothing to change")
            .advise("use --partitions, --replicas, --config or --unset"));
    }
    let admin = context.admin()?;
    let mut batch_no = 0;
    if change_configs {
        // Checked first, so that a bad config does not leave a topic that has grown.
        admin.alter_configs(ResourceKind::ResourceTopic, &name, &configs, &unset, true).await?;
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
    let state = if dry_run { "could be altered" } else { "altered" };
    let document = json!({ "name": name, "state": state, "batch_no": batch_no });
    context.done(&document, || format!("topic {name} {state}"))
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
            Ok(answer) => deleted.push((name.clone(), uuid(&answer.topic_id))),
            Err(error) => failures.push((name.clone(), Failure::from(error))),
        }
    }
    let documents: Vec<Value> = deleted.iter().map(|(name, id)| json!({ "name": name, "topic_id": id })).collect();
    if !deleted.is_empty() || context.out.is_json() {
        context.out.print(&json!({ "deleted": documents }), || {
            let line = |(name, id): &(String, String)| format!("topic {name} deleted (id {id})");
            deleted.iter().map(line).collect::<Vec<_>>().join("\n")
        })?;
    }
    for (name, failure) in &failures {
        eprintln!("{name}:");
        failure.print();
    }
    Ok(match (deleted.is_empty(), failures.first()) {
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
    let document = json!({ "topic": name, "partition": partition, "log_start": log_start });
    context.done(&document, || format!("{name}/{partition} starts at offset {log_start}"))
}

async fn alter_replicas(name: &str, replicas: u32, dry_run: bool, context: &Context) -> Result<Exit, Failure> {
    let answer = context.admin()?.alter_replication(name, replicas, dry_run).await?;
    let one = |m: &wire::MoveResult| json!({ "partition": m.partition, "replicas": m.replicas, "adding": m.adding, "removing": m.removing });
    let moves: Vec<Value> = answer.moves.iter().map(one).collect();
    let state = if dry_run { "could be altered" } else { "altered" };
    let document = json!({ "name": name, "state": state, "batch_no": answer.batch_no, "replicas_before": answer.before,
        "replicas": replicas, "partitions": answer.total, "moves": moves });
    context.done(&document, || replicas_text(name, replicas, dry_run, &answer))
}

fn replicas_text(name: &str, replicas: u32, dry_run: bool, answer: &wire::AlterReplicationResponse) -> String {
    let total = answer.total;
    let changes = if total == 1 { "1 partition changes".to_owned() } else { format!("{total} partitions change") };
    match (total, dry_run) {
        (0, _) => format!("every partition of topic {name} has {replicas} replicas"),
        (_, false) => format!(
            "topic {name} gets {replicas} replicas instead of {}: {changes}; `seawall partition status` shows the progress",
            answer.before
        ),
        (_, true) => {
            let row =
                |m: &wire::MoveResult| cells(&[&m.partition, &ids(&m.replicas), &ids(&m.adding), &ids(&m.removing)]);
            let mut text = format!(
                "topic {name} would get {replicas} replicas instead of {}: {changes}\n\n{}",
                answer.before,
                table(&["partition", "replicas", "adds", "removes"], answer.moves.iter().map(row))
            );
            let shown = u32::try_from(answer.moves.len()).unwrap_or(u32::MAX);
            if shown < total {
                text.push_str(&format!("\nand {} more", total - shown));
            }
            text
        }
    }
}

async fn list_deleted(context: &Context) -> Result<Exit, Failure> {
    let topics = context.admin()?.deleted_topics().await?;
    let documents: Vec<Value> = topics.iter().map(deleted_json).collect();
    context.done(&json!({ "topics": documents }), || {
        if topics.is_empty() {
            eprintln!("there are no deleted topics");
        }
        let row = |t: &wire::TopicDescription| {
            cells(&[&t.name, &uuid(&t.topic_id), &t.partition_count, &date(t.deleted_ms), &restorable(t)])
        };
        let columns = ["name", "id", "partitions", "deleted", "restorable"];
        table(&columns, topics.iter().map(row))
    })
}

fn deleted_json(topic: &wire::TopicDescription) -> Value {
    json!({
        "name": topic.name,
        "topic_id": uuid(&topic.topic_id),
        "partition_count": topic.partition_count,
        "deleted_ms": topic.deleted_ms,
        "restorable": topic.restorable_until_ms > 0,
        "restorable_until_ms": if topic.restorable_until_ms == 0 { Value::Null } else { topic.restorable_until_ms.into() },
    })
}

fn restorable(topic: &wire::TopicDescription) -> String {
    match topic.restorable_until_ms {
        0 if topic.deleted_ms == 0 => "unknown: the active controller is an older build".to_owned(),
        0 => "NO: its data was removed, because a disk was full".to_owned(),
        until => format!("until {}", date(until)),
    }
}

fn date(ms: u64) -> String {
    let time = UNIX_EPOCH.checked_add(Duration::from_millis(ms)).filter(|_| ms > 0);
    time.map_or_else(|| "-".to_owned(), |time| humantime::format_rfc3339_seconds(time).to_string())
}

async fn restore(arguments: Restore, context: &Context) -> Result<Exit, Failure> {
    let Restore { topic, new_name } = arguments;
    let admin = context.admin()?;
    let restored = admin.restore_topic(&topic, new_name.as_deref()).await?;
    let (name, id) = (&restored.name, uuid(&restored.topic_id));
    let document =
        json!({ "name": name, "topic_id": id, "batch_no": restored.batch_no, "unproved": restored.unproved });
    if restored.unproved.is_empty() {
        await_leaders(&admin, name, "restored", LEADERS_WAIT_MS).await?;
    }
    context.out.print(&document, || format!("topic {name} restored"))?;
    for partition in &restored.unproved {
        eprintln!(
            "{name}/{partition} has no leader: no replica is known to have all records. To elect the one that has most:"
        );
        eprintln!("  seawall partition elect {name}/{partition} --unclean");
    }
    Ok(if restored.unproved.is_empty() { Exit::Ok } else { Exit::Partial })
}

/// A partition's topic and state, or the failure that it does not exist.
pub(super) async fn find_partition(
    admin: &Admin,
    wanted: &TopicPartition,
) -> Result<(wire::TopicDescription, wire::PartitionState), Failure> {
    let found = admin.describe_topics(std::slice::from_ref(&wanted.topic), true).await?;
    let missing = |code, field, value: &str, limit: String| {
        let error = ApiError::bad(code, field, value, limit);
        Failure::new(exit_of(code), error.to_string()).advise("`seawall topic list` lists the topics")
    };
    let topic = found.topics.into_iter().find(|t| t.name == wanted.topic && t.error.is_none());
    let topic =
        topic.ok_or_else(|| missing(ErrorCode::UnknownTopic, "topic", &wanted.topic, "a topic that exists".into()))?;
    let state = topic.partitions.iter().find(|p| p.partition == wanted.partition).cloned();
    let state = state.ok_or_else(|| {
        let limit = format!("0 to {}", topic.partition_count.saturating_sub(1));
        missing(ErrorCode::UnknownPartition, "partition", &wanted.partition.to_string(), limit)
    })?;
    Ok((topic, state))
}

fn config_text(configs: &[wire::ConfigEntry]) -> String {
    let pairs: Vec<String> = configs.iter().map(|c| format!("{}={}", c.key, c.value)).collect();
    if pairs.is_empty() { "-".to_owned() } else { pairs.join(" ") }
}

pub(super) fn partition_json(p: &wire::PartitionState) -> Value {
    json!({
        "partition": p.partition,
        "leader": id_json(p.leader_id),
        "leader_epoch": p.leader_epoch,
        "partition_epoch": p.partition_epoch,
        "replicas": p.replicas,
        "isr": p.isr,
        "elr": p.elr,
        "adding": p.adding,
        "removing": p.removing,
        "satisfies": p.satisfies,
        "recovery": p.recovery,
    })
}

/// A topic as JSON, also with all configs in force if given.
pub(super) fn topic_json(topic: &wire::TopicDescription, configs: Option<&[wire::ConfigValue]>) -> Value {
    let set: serde_json::Map<String, Value> =
        topic.configs.iter().map(|c| (c.key.clone(), c.value.clone().into())).collect();
    let mut document = json!({
        "name": topic.name,
        "topic_id": uuid(&topic.topic_id),
        "partition_count": topic.partition_count,
        "replication_factor": topic.replication_factor,
        "min_insync_replicas": topic.min_insync_replicas,
        "min_insync_dcs": topic.min_insync_dcs,
        "configs": set,
    });
    if !topic.partitions.is_empty() {
        document["partitions"] = topic.partitions.iter().map(partition_json).collect();
    }
    if let Some(configs) = configs {
        document["effective_configs"] = configs::to_json(configs).into();
    }
    document
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_of_deleted_topics_says_until_when_each_can_be_restored() {
        let topic = |deleted_ms, restorable_until_ms| {
            restorable(&wire::TopicDescription { deleted_ms, restorable_until_ms, ..Default::default() })
        };
        assert_eq!(topic(1_000, 86_401_000), "until 1970-01-02T00:00:01Z");
        assert!(topic(1_000, 0).contains("a disk was full"));
        assert!(topic(0, 0).starts_with("unknown"));
    }
}
