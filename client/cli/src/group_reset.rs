//! `seawall group reset-offsets`: lets a group without members go on elsewhere. Shows the changes first, and makes them only with
//! `--execute`.

use super::arguments::{maybe_partition, start};
use super::context::Context;
use super::exit::{Exit, Failure};
use super::group::observer;
use super::output::{cells, table};
use clap::Args;
use client_core::admin::{Admin, wire_groups as wire};
use client_core::consumer::{Consumer, Start};
use client_core::limits::MEMBERS_NAMED_MAX;
use protocol::error::ErrorCode;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(
    after_help = "The group must have no members. Without --execute nothing is changed. Offsets outside the log are moved to its start or end.
A file has a line for each partition: its topic, its number and the offset, with commas or blanks between them.

Examples:
  seawall group reset-offsets billing --to 2026-11-21T10:00:00
  seawall group reset-offsets billing --topic orders/3 --shift-by -100 --execute"
)]
pub struct Reset {
    /// Name of the group
    name: String,
    #[command(flatten)]
    target: Target,
    /// A topic or partition; can be repeated [default: all that the group has committed]
    #[arg(long = "topic", value_parser = maybe_partition, value_name = "TOPIC[/PARTITION]")]
    topics: Vec<(String, Option<u32>)>,
    /// Make the changes
    #[arg(long)]
    execute: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Target {
    /// Go on here: earliest, latest, an offset or a time, as for `consume --from`
    #[arg(long, value_parser = start, allow_hyphen_values = true, value_name = "START")]
    to: Option<Start>,
    /// Go on so many records later, or earlier if N is negative
    #[arg(long, allow_hyphen_values = true, value_name = "N")]
    shift_by: Option<i64>,
    /// Go on at the offsets in this file
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
    /// Go on where another group is
    #[arg(long, value_name = "GROUP")]
    from_group: Option<String>,
}

/// A topic's name and a partition.
type At = (String, u32);

/// Where a group is to go on.
#[derive(Debug, Clone, PartialEq, Eq)]
enum To {
    Start(Start),
    Shift(i64),
    Offsets(BTreeMap<At, u64>),
}

/// What the log of a partition has.
#[derive(Debug, Clone, Copy)]
struct Bounds {
    start: u64,
    end: u64,
    /// The first record of the wanted time.
    of_time: Option<u64>,
}

/// A partition in which the group goes on elsewhere.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Change {
    at: At,
    from: Option<u64>,
    to: u64,
}

pub(super) async fn run(arguments: Reset, context: &Context) -> Result<Exit, Failure> {
    let Reset { name, target, topics, execute } = arguments;
    let (admin, consumer) = (context.admin()?, observer(context)?);
    refuse_members(&admin, &name).await?;
    let committed = committed(&admin, &name).await?;
    let source = match &target {
        Target { from_file: Some(path), .. } => Some(path.display().to_string()),
        Target { from_group: Some(group), .. } => Some(format!("group {group}")),
        _ => None,
    };
    let to = read_target(&admin, target).await?;
    let wanted = wanted(&to, &committed, &topics);
    if wanted.is_empty() {
        let of_topics = if topics.is_empty() { "" } else { " for these topics" };
        return Err(match source {
            Some(source) => Failure::new(Exit::NotFound, format!("{source} has no offsets{of_topics}")),
            None => Failure::new(Exit::NotFound, format!("there is nothing to reset for group {name}"))
                .advise("name the topics with --topic"),
        });
    }
    let mut changes = Vec::new();
    for (topic, partitions) in &wanted {
        for (partition, bounds) in bounds(&consumer, topic, partitions.as_deref(), &to).await? {
            let at = (topic.clone(), partition);
            let from = committed.get(&at).copied();
            changes.push(change(&to, at, from, bounds)?);
        }
    }
    if execute {
        commit(&admin, &name, &changes).await?;
    }
    let documents: Vec<Value> = changes.iter().map(change_json).collect();
    context.out.print(&json!({ "group": name, "executed": execute, "partitions": documents }), || {
        let row = |change: &Change| {
            let from = change.from.map_or_else(|| "-".to_owned(), |from| from.to_string());
            cells(&[&change.at.0, &change.at.1, &from, &change.to])
        };
        table(&["topic", "partition", "current offset", "new offset"], changes.iter().map(row))
    })?;
    if !execute {
        eprintln!("nothing was changed; --execute makes these changes");
    }
    Ok(Exit::Ok)
}

fn change_json(change: &Change) -> Value {
    let Change { at: (topic, partition), from, to } = change;
    json!({ "topic": topic, "partition": partition, "current_offset": from, "new_offset": to })
}

/// Members would commit their own offsets over the new ones.
async fn refuse_members(admin: &Admin, name: &str) -> Result<(), Failure> {
    let members = match admin.describe_group(name).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownGroup) => return Ok(()),
        described => described?.members,
    };
    if members.is_empty() {
        return Ok(());
    }
    let failure = Failure::new(Exit::Refused, format!("group {name} has members: {}", named(&members)));
    Err(failure.advise("stop them first; the group forgets one that died after its session timeout (45 s by default)"))
}

fn named(members: &[wire::GroupMember]) -> String {
    let one = |member: &wire::GroupMember| format!("{} on {} ({})", member.client_id, member.host, member.member_id);
    let mut names: Vec<String> = members.iter().take(MEMBERS_NAMED_MAX).map(one).collect();
    if members.len() > MEMBERS_NAMED_MAX {
        names.push(format!("and {} more", members.len() - MEMBERS_NAMED_MAX));
    }
    names.join(", ")
}

async fn committed(admin: &Admin, group: &str) -> Result<BTreeMap<At, u64>, Failure> {
    let offsets = admin.committed_offsets(group).await?;
    Ok(offsets.into_iter().map(|offset| ((offset.topic, offset.partition), offset.offset)).collect())
}

async fn read_target(admin: &Admin, target: Target) -> Result<To, Failure> {
    Ok(match target {
        Target { to: Some(start), .. } => To::Start(start),
        Target { shift_by: Some(by), .. } => To::Shift(by),
        Target { from_file: Some(path), .. } => To::Offsets(read_file(&path)?),
        Target { from_group, .. } => To::Offsets(committed(admin, &from_group.unwrap_or_default()).await?),
    })
}

fn read_file(path: &Path) -> Result<BTreeMap<At, u64>, Failure> {
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string());
    let offsets = text.and_then(|text| read_offsets(&text));
    offsets.map_err(|error| Failure::new(Exit::Usage, format!("{}: {error}", path.display())))
}

/// Reads a line for each partition: topic, number and offset.
fn read_offsets(text: &str) -> Result<BTreeMap<At, u64>, String> {
    let mut offsets = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let words: Vec<&str> = line.split([',', ' ', '\t']).filter(|word| !word.is_empty()).collect();
        let read = match words[..] {
            [topic, partition, offset] => partition.parse().ok().zip(offset.parse().ok()).map(|read| (topic, read)),
            _ => None,
        };
        let Some((topic, (partition, offset))) = read else {
            return Err(format!("line {number} is {line:?}, expected: TOPIC,PARTITION,OFFSET"));
        };
        if offsets.insert((topic.to_owned(), partition), offset).is_some() {
            return Err(format!("line {number} names {topic}/{partition} again"));
        }
    }
    Ok(offsets)
}

/// The partitions to change, by topic; `None`: all of them.
fn wanted(
    to: &To,
    committed: &BTreeMap<At, u64>,
    topics: &[(String, Option<u32>)],
) -> BTreeMap<String, Option<Vec<u32>>> {
    let chosen = |(topic, partition): &&At| {
        let is_it = |(name, number): &(String, Option<u32>)| name == topic && number.is_none_or(|n| n == *partition);
        topics.is_empty() || topics.iter().any(is_it)
    };
    let known = match to {
        To::Offsets(offsets) => Some(offsets),
        To::Start(_) | To::Shift(_) => Some(committed).filter(|_| topics.is_empty()),
    };
    let mut wanted = BTreeMap::<String, Option<Vec<u32>>>::new();
    if let Some(known) = known {
        for (topic, partition) in known.keys().filter(chosen) {
            wanted.entry(topic.clone()).or_insert_with(|| Some(Vec::new())).get_or_insert_default().push(*partition);
        }
        return wanted;
    }
    let whole: BTreeSet<&String> =
        topics.iter().filter(|(_, number)| number.is_none()).map(|(topic, _)| topic).collect();
    for (topic, number) in topics {
        let entry = wanted.entry(topic.clone()).or_insert_with(|| (!whole.contains(topic)).then(Vec::new));
        if let Some(numbers) = entry {
            numbers.extend(*number);
            numbers.sort_unstable();
            numbers.dedup();
        }
    }
    wanted
}

async fn bounds(
    consumer: &Consumer,
    topic: &str,
    partitions: Option<&[u32]>,
    to: &To,
) -> Result<BTreeMap<u32, Bounds>, Failure> {
    let starts = consumer.offsets(topic, partitions, Start::Earliest).await?.found;
    let of_time = match to {
        To::Start(time @ Start::Time(_)) => consumer.offsets(topic, partitions, *time).await?.found,
        _ => BTreeMap::new(),
    };
    let ends = consumer.offsets(topic, partitions, Start::Latest).await?.found;
    let bounds = |(partition, end): (u32, Option<u64>)| {
        let (start, end) = (starts.get(&partition).copied().flatten().unwrap_or_default(), end.unwrap_or_default());
        (partition, Bounds { start, end, of_time: of_time.get(&partition).copied().flatten() })
    };
    Ok(ends.into_iter().map(bounds).collect())
}

/// Where the group goes on in a partition.
fn change(to: &To, at: At, from: Option<u64>, bounds: Bounds) -> Result<Change, Failure> {
    let Bounds { start, end, of_time } = bounds;
    let (topic, partition) = &at;
    let nothing = || {
        let text = format!("{topic}/{partition}: the group has committed nothing, so there is nothing to shift");
        Failure::new(Exit::Usage, text).advise("use --to")
    };
    let wanted = match to {
        To::Start(Start::Earliest) => start,
        To::Start(Start::Latest) => end,
        To::Start(Start::Offset(offset)) => *offset,
        To::Start(Start::Time(_)) => of_time.unwrap_or(end),
        To::Shift(by) => from.ok_or_else(nothing)?.saturating_add_signed(*by),
        To::Offsets(offsets) => offsets.get(&at).copied().unwrap_or(start),
    };
    let to = wanted.min(end).max(start);
    if to != wanted {
        eprintln!(
            "warning: {topic}/{partition}: offset {wanted} is outside the log, which has {start} to {end}; {to} is used"
        );
    }
    Ok(Change { at, from, to })
}

async fn commit(admin: &Admin, group: &str, changes: &[Change]) -> Result<(), Failure> {
    let names: BTreeSet<&String> = changes.iter().map(|change| &change.at.0).collect();
    let names: Vec<String> = names.into_iter().cloned().collect();
    let found = admin.describe_topics(&names, false).await?.topics;
    let ids: BTreeMap<String, _> = found.into_iter().map(|topic| (topic.name, topic.topic_id)).collect();
    let offset = |change: &Change| {
        let Change { at: (topic, partition), to, .. } = change;
        let topic_id = ids.get(topic).cloned().unwrap_or_default();
        wire::Offset { topic_id, partition: *partition, offset: *to, leader_epoch: -1, ..Default::default() }
    };
    let offsets: Vec<wire::Offset> = changes.iter().map(offset).collect();
    Ok(admin.commit_offsets(group, &offsets).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(topic: &str, partition: u32) -> At {
        (topic.to_owned(), partition)
    }

    const LOG: Bounds = Bounds { start: 10, end: 100, of_time: Some(40) };

    fn moved(to: To, from: Option<u64>) -> u64 {
        change(&to, at("t", 0), from, LOG).expect("it can be moved").to
    }

    #[test]
    fn a_group_goes_on_at_a_start_an_offset_a_time_or_a_distance_within_the_log() {
        assert_eq!(moved(To::Start(Start::Earliest), None), 10);
        assert_eq!(moved(To::Start(Start::Latest), None), 100);
        assert_eq!(moved(To::Start(Start::Time(5)), None), 40);
        assert_eq!([5, 50, 500].map(|offset| moved(To::Start(Start::Offset(offset)), None)), [10, 50, 100]);
        assert_eq!([-5, 30, -90].map(|by| moved(To::Shift(by), Some(60))), [55, 90, 10]);
        assert_eq!(moved(To::Offsets([(at("t", 0), 77)].into()), Some(60)), 77);
        assert!(change(&To::Shift(1), at("t", 0), None, LOG).is_err(), "nothing was committed");
    }

    #[test]
    fn a_file_has_a_line_for_each_partition() {
        let expected = BTreeMap::from([(at("a", 0), 5), (at("b.c", 12), 7)]);
        assert_eq!(read_offsets("a,0,5\n\nb.c 12\t7\n"), Ok(expected));
        for bad in ["a,0", "a,0,5,6", "a,x,5", "a,0,-5", "a,0,1\na,0,2"] {
            assert!(read_offsets(bad).is_err_and(|error| error.starts_with("line ")), "{bad}");
        }
    }

    #[test]
    fn without_topics_everything_committed_is_moved() {
        let committed = BTreeMap::from([(at("a", 0), 5), (at("a", 2), 5), (at("b", 0), 5)]);
        let latest = To::Start(Start::Latest);
        let all = BTreeMap::from([("a".to_owned(), Some(vec![0, 2])), ("b".to_owned(), Some(vec![0]))]);
        assert_eq!(wanted(&latest, &committed, &[]), all);
        let topics = [("a".to_owned(), Some(1)), ("c".to_owned(), Some(4)), ("c".to_owned(), None)];
        let chosen = BTreeMap::from([("a".to_owned(), Some(vec![1])), ("c".to_owned(), None)]);
        assert_eq!(wanted(&latest, &committed, &topics), chosen, "also where nothing was committed");
        let offsets = To::Offsets(committed.clone());
        let named = wanted(&offsets, &BTreeMap::new(), &[("a".to_owned(), None)]);
        assert_eq!(named, BTreeMap::from([("a".to_owned(), Some(vec![0, 2]))]), "only those of the file");
    }

    #[test]
    fn a_refusal_names_the_members() {
        let member = |n: usize| wire::GroupMember {
            member_id: n.to_string(),
            client_id: "c".into(),
            host: "h".into(),
            ..Default::default()
        };
        let members: Vec<_> = (0..MEMBERS_NAMED_MAX + 2).map(member).collect();
        let text = named(&members);
        assert!(text.starts_with("c on h (0), ") && text.ends_with(", and 2 more"), "{text}");
    }
}
