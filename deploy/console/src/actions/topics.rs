//! The actions that create, change, trim, delete and restore topics.

use super::command::Command;
use super::form::Control::{Flag, Lines, Number, Text};
use super::form::Field;
use super::plan::{Action, Plan, Planned, Request};
use crate::error::{ApiError, Kind};
use client_cli::changes::{ConfigChange, await_leaders, deletion_text};
use client_cli::views::topic::{DeletedTopicList, TopicRestoration};
use client_cli::{cells, counted};
use client_core::admin::wire::{self, ResourceKind::ResourceTopic};
use client_core::limits::LEADERS_WAIT_MS;
use client_core::{Admin, NewTopic, Start};
use protocol::metadata::configs::{DC_LOSS_POLICY, SURVIVE};
use uuid::Uuid;

const CLUSTERS_GOAL: &str = "default";

pub(super) fn actions() -> Vec<Action> {
    let topic = || Field::required(Text, "topic", "Topic");
    let configs =
        || Field::optional(Lines, "configs", "Configs").help("One on each line, such as retention.ms=86400000.");
    let new = [
        Field::required(Text, "topic", "Name"),
        Field::optional(Number, "partitions", "Partitions").help("The default is 1."),
        Field::optional(Number, "replicas", "Replicas").help("The default is what the survival goal needs."),
        Field::choice("survive", "Survive the loss of", [CLUSTERS_GOAL, "broker", "rack", "dc", "auto", "none"]),
        configs(),
    ];
    let unset = Field::optional(Lines, "unset", "Back to default").help("One key on each line.");
    let total = Field::required(Number, "partitions", "Partitions").help("The new total. It can only grow.");
    let replicas = Field::required(Number, "replicas", "Replicas");
    let partition = Field::required(Number, "partition", "Partition");
    let before = Field::required(Text, "before", "Before offset").help("An offset, or end for all records.");
    let new_name = Field::optional(Text, "new_name", "New name").help("Needed if another topic has the old one.");
    let incomplete = Field::optional(Flag, "allow_incomplete_copy", "Allow an incomplete copy")
        .help("A link's copy may lack the last records before the deletion.");
    vec![
        Action::new("topic.create", "Create topic", new, |request| Box::pin(create(request))),
        Action::new("topic.configure", "Change configs", [topic(), configs(), unset], |request| {
            Box::pin(configure(request))
        }),
        Action::new("topic.add-partitions", "Add partitions", [topic(), total], |request| Box::pin(grow(request))),
        Action::new("topic.set-replicas", "Change replicas", [topic(), replicas], |request| {
            Box::pin(replicate(request))
        }),
        Action::new("topic.trim", "Trim partition", [topic(), partition, before], |request| Box::pin(trim(request))),
        Action::new("topic.delete", "Delete topic", [topic()], |request| Box::pin(delete(request))),
        Action::new("topic.restore", "Restore topic", [topic(), new_name, incomplete], |request| {
            Box::pin(restore(request))
        }),
    ]
}

pub(super) async fn described(admin: &Admin, name: &str) -> Result<wire::TopicDescription, ApiError> {
    let found = admin.describe_topics(&[name.to_owned()], false).await?.topics.pop();
    let mut topic = found.ok_or_else(|| ApiError::new(Kind::NotFound, format!("there is no topic {name}")))?;
    topic.error.take().map_or(Ok(topic), |error| Err(protocol::error::ApiError::from(error).into()))
}

/// Tells a topic from a later one of the same name.
pub(super) fn subject(topic: &wire::TopicDescription) -> String {
    format!("the topic with the id {}", Uuid::from_slice(&topic.topic_id).unwrap_or_default())
}

fn brokers(ids: &[u32]) -> String {
    ids.iter().map(u32::to_string).collect::<Vec<_>>().join(", ")
}

async fn create(Request { admin, input }: Request) -> Planned {
    let (name, mut configs) = (input.text("topic"), input.pairs("configs")?);
    let (partitions, replicas) = (input.optional_number("partitions")?, input.optional_number("replicas")?);
    let goal = input.optional("survive").filter(|goal| goal != CLUSTERS_GOAL);
    let command = Command::new("topic create").argument(&name).options("partitions", partitions);
    let command = command.options("replicas", replicas).options("survive", &goal).pairs("config", &configs);
    configs.extend(goal.map(|goal| (SURVIVE.to_owned(), goal)));
    let (partitions, replicas) = (partitions.unwrap_or(1), replicas.unwrap_or(0));
    let topic = NewTopic { name: name.clone(), partitions, replicas, configs };
    let placed = admin.create_topic(&topic, true).await?.partitions;
    let each = placed.first().map(|first| format!(", each with {}", counted(first.replicas.len(), "replica")));
    let summary =
        format!("This creates topic {name} with {}{}.", counted(partitions, "partition"), each.unwrap_or_default());
    Plan::new(summary, command).then(async move {
        admin.create_topic(&topic, false).await?;
        await_leaders(&admin, &name, "created", LEADERS_WAIT_MS).await?;
        Ok(format!("Topic {name} was created."))
    })
}

fn is_about_durability(key: &str) -> bool {
    [SURVIVE, DC_LOSS_POLICY, "min.insync.", "unclean.", "flush."].iter().any(|beginning| key.starts_with(beginning))
}

async fn configure(Request { admin, input }: Request) -> Planned {
    let (name, set, unset) = (input.text("topic"), input.pairs("configs")?, input.lines("unset"));
    if set.is_empty() && unset.is_empty() {
        return Err(ApiError::invalid("configs", "empty", "at least one config to set or to reset"));
    }
    let change = ConfigChange { kind: ResourceTopic, name: &name, set: &set, unset: &unset };
    let (_, deletion) = change.preview(&admin).await?;
    let changes_durability = set.iter().map(|(key, _)| key).chain(&unset).any(|key| is_about_durability(key));
    let topic = described(&admin, &name).await?;
    let own = &topic.configs;
    let now = |key: &String| own.iter().find(|config| config.key == *key).map_or("(default)", |config| &config.value);
    let new = set.iter().map(|(key, value)| (key, value.as_str())).chain(unset.iter().map(|key| (key, "(default)")));
    let command = Command::new("topic alter").argument(&name).pairs("config", &set).options("unset", &unset);
    let summary = format!("This changes {} of topic {name}.", counted(set.len() + unset.len(), "config"));
    Plan::new(summary, command)
        .table(&["Config", "Now", "New"], new.map(|(key, value)| cells(&[key, &now(key), &value])))
        .warnings(deletion.as_ref().map(deletion_text))
        .warnings(changes_durability.then_some("This changes which failures the topic's records survive."))
        .about_if_given(subject(&topic))
        .destructive_if(deletion.is_some() || changes_durability, &name)
        .then(async move {
            admin.alter_configs(ResourceTopic, &name, &set, &unset, false).await?;
            Ok(format!("The configs of topic {name} were changed."))
        })
}

async fn grow(Request { admin, input }: Request) -> Planned {
    let (name, total) = (input.text("topic"), input.number("partitions")?);
    admin.create_partitions(&name, total, true).await?;
    let topic = described(&admin, &name).await?;
    let before = topic.partition_count;
    let command = Command::new("topic alter").argument(&name).option("partitions", total);
    Plan::new(format!("This gives topic {name} {total} partitions instead of {before}."), command)
        .warnings(["It cannot be undone, and new records of a key may go to another partition than its old ones."])
        .about_if_given(subject(&topic))
        .destructive(&name)
        .then(async move {
            admin.create_partitions(&name, total, false).await?;
            Ok(format!("Topic {name} has {total} partitions."))
        })
}

async fn replicate(Request { admin, input }: Request) -> Planned {
    let (name, replicas) = (input.text("topic"), input.number("replicas")?);
    let checked = admin.alter_replication(&name, replicas, true).await?;
    let (wanted, before, changing) =
        (counted(replicas, "replica"), checked.before, counted(checked.total, "partition"));
    let row = |moved: &wire::MoveResult| cells(&[&moved.partition, &brokers(&moved.adding), &brokers(&moved.removing)]);
    let command = Command::new("topic alter").argument(&name).option("replicas", replicas);
    Plan::new(format!("This gives topic {name} {wanted} instead of {before}, and changes {changing}."), command)
        .table(&["Partition", "Copied to brokers", "Removed from brokers"], checked.moves.iter().map(row))
        .destructive_if(replicas < before, &name)
        .then(async move {
            admin.alter_replication(&name, replicas, false).await?;
            Ok(format!("Topic {name} gets {wanted}. They change in the background."))
        })
}

async fn trim(Request { admin, input }: Request) -> Planned {
    let (name, partition) = (input.text("topic"), input.number("partition")?);
    let typed =
        if input.text("before").trim() == "end" { None } else { input.parsed("before", "an offset, or end")? };
    let topic = described(&admin, &name).await?;
    let consumer = admin.consumer(Ok)?;
    let mut bounds = [0; 2];
    for (bound, at) in bounds.iter_mut().zip([Start::Earliest, Start::Latest]) {
        *bound = consumer.offsets(&name, Some(&[partition]), at).await?.found.into_values().flatten().sum();
    }
    let [start, end]: [u64; 2] = bounds;
    let before = typed.unwrap_or(end);
    if before > end {
        return Err(ApiError::invalid("before", before, format!("at most {end}, the end of the partition")));
    }
    let which = typed.map_or_else(|| "all records".to_owned(), |offset| format!("all records before offset {offset}"));
    let summary = format!("This deletes {which} of {name}/{partition}: up to {} now.", before.saturating_sub(start));
    let command = Command::new("topic trim").argument(&name).option("partition", partition);
    let command = command.option("before", typed.map_or_else(|| "end".to_owned(), |offset| offset.to_string()));
    Plan::new(summary, command)
        .warnings(["It cannot be undone."])
        .about_if_given(subject(&topic))
        .destructive(&name)
        .then(async move {
            let log_start = admin.delete_records(&name, partition, typed).await?;
            Ok(format!("{name}/{partition} starts at offset {log_start}."))
        })
}

async fn delete(Request { admin, input }: Request) -> Planned {
    let name = input.text("topic");
    let topic = described(&admin, &name).await?;
    let partitions = counted(topic.partition_count, "partition");
    let summary = format!(
        "This deletes topic {name} and the records of its {partitions}. It can be restored until delete.grace.ms has passed, \
         unless a disk needs the room."
    );
    Plan::new(summary, Command::new("topic delete").argument(&name)).about(subject(&topic)).destructive(&name).then(
        async move {
            admin.delete_topic(&name).await?;
            Ok(format!("Topic {name} was deleted."))
        },
    )
}

async fn restore(Request { admin, input }: Request) -> Planned {
    let (topic, new_name) = (input.text("topic"), input.optional("new_name"));
    let deleted = DeletedTopicList::gather(&admin).await?.topics;
    let found = deleted.iter().find(|it| it.restorable && (it.name == topic || it.topic_id == topic));
    let missing = || ApiError::new(Kind::NotFound, format!("no deleted topic {topic} can be restored"));
    let name = &found.ok_or_else(missing)?.name;
    let renamed = new_name.as_ref().map(|new_name| format!(", as {new_name}")).unwrap_or_default();
    let allow_incomplete_copy = input.flag("allow_incomplete_copy");
    let risk = if allow_incomplete_copy {
        " If it is a link's copy, it may lack its last records, and bring back the offsets of deleted groups."
    } else {
        ""
    };
    let summary = format!("This restores topic {name} with its records, offsets and configs{renamed}.{risk}");
    let command = Command::new("topic restore").argument(&topic).options("as", &new_name);
    let new_name = new_name.unwrap_or_default();
    let request = wire::RestoreTopicRequest { topic, new_name, allow_incomplete_copy, ..Default::default() };
    Plan::new(summary, command.flag("allow-incomplete-copy", allow_incomplete_copy)).then(async move {
        let TopicRestoration { name, unproved, .. } = (&admin.restore_topic_as_asked(&request).await?).into();
        if !unproved.is_empty() {
            let without = counted(unproved.len(), "partition");
            return Ok(format!(
                "Topic {name} was restored, with {without} in which no replica is known to have all records."
            ));
        }
        await_leaders(&admin, &name, "restored", LEADERS_WAIT_MS).await?;
        Ok(format!("Topic {name} was restored."))
    })
}
