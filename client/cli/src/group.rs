//! `seawall group`: lists, describes and deletes consumer groups, and shows how far they are behind. `group_reset` moves them.

use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure};
use super::group_reset;
use super::output::{cells, confirm, facts, table};
use clap::{Args, Subcommand};
use client_core::admin::{Admin, wire_groups as wire};
use client_core::config::ConsumerConfig;
use client_core::consumer::{Consumer, Start};
use client_core::limits::{CLI_TIMEOUT_MS, GROUPS_ASKED_TOGETHER};
use futures_util::future::{join_all, try_join_all};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// List consumer groups
    #[command(alias = "ls")]
    List,
    /// Show the members of groups, and how far they got in each partition
    #[command(alias = "desc")]
    Describe {
        /// Names of groups
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Show how many records groups have not read yet
    Lag {
        /// Names of groups [default: all groups]
        #[arg(value_name = "NAME")]
        names: Vec<String>,
    },
    /// Show where a group would go on instead, and with --execute let it go on there
    #[command(alias = "seek")]
    ResetOffsets(group_reset::Reset),
    /// Delete groups without members, or what they have committed for a topic
    #[command(alias = "rm")]
    Delete(Delete),
}

#[derive(Debug, Args)]
pub struct Delete {
    /// Names of groups
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Only delete what they have committed for this topic
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    match verb {
        Verb::List => list(context).await,
        Verb::Describe { names } => describe(&names, context).await,
        Verb::Lag { names } => lag(names, context).await,
        Verb::ResetOffsets(arguments) => group_reset::run(arguments, context).await,
        Verb::Delete(arguments) => delete(arguments, context).await,
    }
}

async fn list(context: &Context) -> Result<Exit, Failure> {
    let groups = context.admin()?.list_groups().await?;
    let documents: Vec<Value> = groups.iter().map(listed_json).collect();
    context.done(&json!({ "groups": documents }), || {
        if groups.is_empty() {
            eprintln!("there are no groups; `seawall consume TOPIC --group NAME` begins one");
        }
        let row = |g: &wire::ListedGroup| cells(&[&g.group, &g.state, &g.kind, &or_dash(&g.protocol_type)]);
        table(&["group", "state", "kind", "protocol"], groups.iter().map(row))
    })
}

pub(super) fn listed_json(group: &wire::ListedGroup) -> Value {
    json!({ "group": group.group, "state": group.state, "kind": group.kind, "protocol_type": group.protocol_type })
}

fn or_dash(text: &str) -> &str {
    if text.is_empty() { "-" } else { text }
}

/// How far a group got in a partition, and who reads it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) topic: String,
    pub(super) partition: u32,
    /// None: the group has committed nothing there.
    pub(super) committed: Option<u64>,
    /// None: its leader does not tell.
    pub(super) end: Option<u64>,
    pub(super) member_id: Option<String>,
}

impl Place {
    /// Number of records that the group has not read.
    fn lag(&self) -> Option<u64> {
        Some(self.end?.saturating_sub(self.committed?))
    }
}

/// The ends of partitions, by topic and number.
type Ends = BTreeMap<(String, u32), u64>;

/// A consumer that only asks for offsets.
pub(super) fn observer(context: &Context) -> Result<Consumer, Failure> {
    let mut config = context.client_config()?;
    if context.globals.timeout.is_none() {
        config = config.set("request.timeout.ms", &CLI_TIMEOUT_MS.to_string())?;
    }
    Ok(Consumer::new(ConsumerConfig::with_client(config)))
}

/// The ends of all partitions of these topics. Where a leader does not tell, prints a warning and returns true as well.
async fn ends(consumer: &Consumer, topics: &BTreeSet<&str>) -> (Ends, bool) {
    let ask = topics.iter().map(|topic| consumer.offsets(topic, None, Start::Latest));
    let (mut ends, mut is_partial) = (Ends::new(), false);
    for (topic, answer) in topics.iter().zip(join_all(ask).await) {
        match answer {
            Ok(offsets) => {
                let known = offsets.found.into_iter().filter_map(|(partition, end)| Some((partition, end?)));
                ends.extend(known.map(|(partition, end)| (((*topic).to_owned(), partition), end)));
            }
            Err(error) => {
                eprintln!("warning: {topic}: {error}");
                is_partial = true;
            }
        }
    }
    (ends, is_partial)
}

/// Where a group is in all partitions that it has committed or that its members read.
fn places(committed: &[wire::Offset], members: &[wire::GroupMember], ends: &Ends) -> Vec<Place> {
    let offsets: BTreeMap<(&str, u32), u64> =
        committed.iter().map(|offset| ((offset.topic.as_str(), offset.partition), offset.offset)).collect();
    let mut readers = BTreeMap::<(&str, u32), &str>::new();
    for member in members {
        for part in &member.assigned {
            let numbers = part.partitions.iter();
            readers.extend(numbers.map(|number| ((part.topic.as_str(), *number), member.member_id.as_str())));
        }
    }
    let all: BTreeSet<(&str, u32)> = offsets.keys().chain(readers.keys()).copied().collect();
    let place = |(topic, partition): (&str, u32)| Place {
        topic: topic.to_owned(),
        partition,
        committed: offsets.get(&(topic, partition)).copied(),
        end: ends.get(&(topic.to_owned(), partition)).copied(),
        member_id: readers.get(&(topic, partition)).map(|id| (*id).to_owned()),
    };
    all.into_iter().map(place).collect()
}

/// The lag in all partitions together. Where the group has committed nothing, there is none. None: a leader does not tell.
fn total_lag<'a>(places: impl Iterator<Item = &'a Place>) -> Option<u64> {
    places.filter(|place| place.committed.is_some()).map(Place::lag).sum()
}

fn known(number: Option<u64>) -> String {
    number.map_or_else(|| "unknown".to_owned(), |number| number.to_string())
}

async fn describe(names: &[String], context: &Context) -> Result<Exit, Failure> {
    let (admin, consumer) = (context.admin()?, observer(context)?);
    let (mut documents, mut texts, mut exit) = (Vec::new(), Vec::new(), Exit::Ok);
    for name in names {
        let group = match admin.describe_group(name).await {
            Ok(group) => group,
            Err(error) => {
                let failure = Failure::from(error);
                failure.print();
                exit = failure.exit;
                continue;
            }
        };
        let committed = admin.committed_offsets(name).await?;
        let assigned = group.members.iter().flat_map(|member| &member.assigned).map(|part| part.topic.as_str());
        let topics: BTreeSet<&str> = committed.iter().map(|offset| offset.topic.as_str()).chain(assigned).collect();
        let (ends, is_partial) = ends(&consumer, &topics).await;
        if is_partial {
            exit = Exit::Partial;
        }
        let places = places(&committed, &group.members, &ends);
        texts.push(describe_text(name, &group, &places));
        documents.push(described_json(name, &group, &places));
    }
    if !documents.is_empty() || context.out.is_json() {
        context.out.print(&json!({ "groups": documents }), || texts.join("\n\n"))?;
    }
    Ok(exit)
}

fn describe_text(name: &str, group: &wire::DescribeGroupResponse, places: &[Place]) -> String {
    let head = facts(&[
        ("group", name.to_owned()),
        ("state", group.state.clone()),
        ("protocol", format!("{} ({})", or_dash(&group.protocol_type), group.kind)),
        ("assignor", or_dash(&group.assignor).to_owned()),
        ("coordinator", format!("broker {}", group.coordinator_id)),
        ("members", group.members.len().to_string()),
        ("lag", known(total_lag(places.iter()))),
    ]);
    let member = |id: &str| {
        let found = group.members.iter().find(|member| member.member_id == id);
        found.map_or(["-", "-", "-"], |member| {
            [member.member_id.as_str(), or_dash(&member.client_id), or_dash(&member.host)]
        })
    };
    let in_partition = places.iter().map(|place| {
        let [id, client, host] = member(place.member_id.as_deref().unwrap_or_default());
        let (committed, lag) = match place.committed {
            Some(offset) => (offset.to_string(), known(place.lag())),
            None => ("-".to_owned(), "-".to_owned()),
        };
        cells(&[&place.topic, &place.partition, &committed, &known(place.end), &lag, &id, &client, &host])
    });
    let idle = group.members.iter().filter(|member| member.assigned.is_empty());
    let without_partition = idle.map(|idle| {
        let [id, client, host] = member(&idle.member_id);
        cells(&[&"-", &"-", &"-", &"-", &"-", &id, &client, &host])
    });
    let columns = ["topic", "partition", "current offset", "log end offset", "lag", "member", "client", "host"];
    format!("{head}\n{}", table(&columns, in_partition.chain(without_partition)))
}

pub(super) fn described_json(name: &str, group: &wire::DescribeGroupResponse, places: &[Place]) -> Value {
    let assigned = |part: &wire::TopicPartitions| json!({ "topic": part.topic, "partitions": part.partitions });
    let member = |member: &wire::GroupMember| {
        json!({
            "member_id": member.member_id,
            "instance_id": member.instance_id,
            "client_id": member.client_id,
            "host": member.host,
            "topics": member.topics,
            "pattern": member.pattern,
            "assigned": member.assigned.iter().map(assigned).collect::<Vec<_>>(),
        })
    };
    let place = |place: &Place| {
        json!({
            "topic": place.topic,
            "partition": place.partition,
            "current_offset": place.committed,
            "log_end_offset": place.end,
            "lag": place.lag(),
            "member_id": place.member_id,
        })
    };
    json!({
        "group": name,
        "state": group.state,
        "kind": group.kind,
        "protocol_type": group.protocol_type,
        "assignor": group.assignor,
        "epoch": group.epoch,
        "coordinator": group.coordinator_id,
        "lag": total_lag(places.iter()),
        "members": group.members.iter().map(member).collect::<Vec<_>>(),
        "partitions": places.iter().map(place).collect::<Vec<_>>(),
    })
}

async fn lag(mut names: Vec<String>, context: &Context) -> Result<Exit, Failure> {
    let (admin, consumer) = (context.admin()?, observer(context)?);
    if names.is_empty() {
        names = admin.list_groups().await?.into_iter().map(|group| group.group).collect();
    } else {
        // A group that does not exist has committed nothing, and would have no lag.
        try_join_all(names.iter().map(|name| admin.describe_group(name))).await?;
    }
    let mut committed = Vec::with_capacity(names.len());
    for some in names.chunks(GROUPS_ASKED_TOGETHER) {
        committed.extend(try_join_all(some.iter().map(|name| admin.committed_offsets(name))).await?);
    }
    let topics: BTreeSet<&str> = committed.iter().flatten().map(|offset| offset.topic.as_str()).collect();
    let (ends, is_partial) = ends(&consumer, &topics).await;
    let mut lags = Vec::new();
    for (name, offsets) in names.iter().zip(&committed) {
        let places = places(offsets, &[], &ends);
        let by_topic = places.chunk_by(|one, next| one.topic == next.topic);
        lags.extend(by_topic.map(|places| (name, places[0].topic.clone(), total_lag(places.iter()))));
    }
    let document =
        |(group, topic, lag): &(&String, String, Option<u64>)| json!({ "group": group, "topic": topic, "lag": lag });
    let documents: Vec<Value> = lags.iter().map(document).collect();
    context.out.print(&json!({ "lag": documents }), || {
        if lags.is_empty() {
            eprintln!("no group has committed anything");
        }
        let row = |(group, topic, lag): &(&String, String, Option<u64>)| cells(&[group, topic, &known(*lag)]);
        table(&["group", "topic", "lag"], lags.iter().map(row))
    })?;
    Ok(if is_partial { Exit::Partial } else { Exit::Ok })
}

async fn delete(arguments: Delete, context: &Context) -> Result<Exit, Failure> {
    let Delete { names, topic, yes } = arguments;
    let (admin, list) = (context.admin()?, names.join(", "));
    let what = match &topic {
        Some(topic) => format!("what the groups {list} have committed for topic {topic}"),
        None => format!("the groups {list} and what they have committed"),
    };
    confirm(&format!("This deletes {what}. Their consumers begin anew."), yes)?;
    let (mut deleted, mut failures) = (Vec::new(), Vec::new());
    for name in &names {
        match delete_one(&admin, name, topic.as_deref()).await {
            Ok(text) => deleted.push((name, text)),
            Err(failure) => failures.push(failure),
        }
    }
    if !deleted.is_empty() || context.out.is_json() {
        let names: Vec<&String> = deleted.iter().map(|(name, _)| *name).collect();
        context.out.print(&json!({ "deleted": names, "topic": topic }), || {
            deleted.iter().map(|(_, text)| text.as_str()).collect::<Vec<_>>().join("\n")
        })?;
    }
    failures.iter().for_each(Failure::print);
    Ok(match (deleted.is_empty(), failures.first()) {
        (_, None) => Exit::Ok,
        (false, Some(_)) => Exit::Partial,
        (true, Some(failure)) => failure.exit,
    })
}

/// Returns what was done.
async fn delete_one(admin: &Admin, name: &str, topic: Option<&str>) -> Result<String, Failure> {
    let Some(topic) = topic else {
        admin.delete_group(name).await?;
        return Ok(format!("group {name} deleted"));
    };
    match admin.delete_offsets(name, topic).await? {
        0 => Err(Failure::new(Exit::NotFound, format!("group {name} has committed nothing for topic {topic}"))),
        partitions => Ok(format!("offsets of group {name} in {partitions} partitions of topic {topic} deleted")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offset(topic: &str, partition: u32, offset: u64) -> wire::Offset {
        wire::Offset { topic: topic.into(), partition, offset, ..Default::default() }
    }

    fn group() -> (wire::DescribeGroupResponse, Vec<Place>) {
        let part = wire::TopicPartitions { topic: "t".into(), partitions: vec![1, 2], ..Default::default() };
        let busy = wire::GroupMember { member_id: "m1".into(), assigned: vec![part], ..Default::default() };
        let idle = wire::GroupMember { member_id: "m2".into(), host: "h".into(), ..Default::default() };
        let group = wire::DescribeGroupResponse { members: vec![busy, idle], ..Default::default() };
        let ends = [(("t".to_owned(), 0), 50), (("t".to_owned(), 1), 60), (("t".to_owned(), 2), 70)].into();
        let places = places(&[offset("t", 0, 40), offset("t", 1, 61)], &group.members, &ends);
        (group, places)
    }

    #[test]
    fn a_group_is_behind_where_it_has_committed_less_than_there_is() {
        let (_, places) = group();
        let lags: Vec<_> =
            places.iter().map(|place| (place.partition, place.lag(), place.member_id.as_deref())).collect();
        assert_eq!(lags, [(0, Some(10), None), (1, Some(0), Some("m1")), (2, None, Some("m1"))]);
        assert_eq!(total_lag(places.iter()), Some(10));
        let unknown = Place { committed: Some(5), ..Place::default() };
        assert_eq!(total_lag(places.iter().chain([&unknown])), None, "a leader does not tell");
    }

    #[test]
    fn members_without_partitions_are_shown_too() {
        let (group, places) = group();
        let text = describe_text("g", &group, &places);
        let last = text.lines().last().expect("a table");
        assert_eq!(last.split_whitespace().collect::<Vec<_>>(), ["-", "-", "-", "-", "-", "m2", "-", "h"]);
        assert_eq!(text.lines().filter(|line| line.contains("m1")).count(), 2);
    }
}
