//! `seawall group reset-offsets`: sets the committed offsets of a group without members. It shows the changes, and makes them only
//! with `--execute`.

use super::arguments::{maybe_partition, start};
use super::context::Context;
use super::exit::{Exit, Failure};
use super::group::offset_reader;
use super::output::{cells, table};
use crate::views::offset_reset::{self, LogBounds, OffsetChange, PartitionOffsets, PlanError, ResetPlan};
use clap::Args;
use client_core::Start;
use client_core::admin::{Admin, wire_groups as wire};
use client_core::limits::MEMBERS_NAMED_MAX;
use protocol::error::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use transport::errln;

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

pub(super) async fn run(arguments: Reset, context: &Context) -> Result<Exit, Failure> {
    let Reset { name, target, topics, execute } = arguments;
    let (admin, consumer) = (context.admin()?, offset_reader(context)?);
    refuse_members(&admin, &name).await?;
    let to = read_target(&admin, &target).await?;
    let mut view = match ResetPlan::gather(&admin, &consumer, &name, &to, &topics).await {
        Ok(view) => view,
        Err(PlanError::Request(error)) => return Err(error.into()),
        Err(PlanError::NoPartitions) => return Err(nothing_to_reset(&name, &target, !topics.is_empty())),
        Err(error @ PlanError::NothingToShift { .. }) => {
            return Err(Failure::new(Exit::Usage, error.to_string()).advise("use --to"));
        }
    };
    view.partitions.iter().for_each(warn_if_outside_the_log);
    if execute {
        commit_reset(&admin, &name, &view.partitions).await?;
        view.executed = true;
    }
    context.out.show(&view, || {
        let row = |change: &OffsetChange| {
            let current = change.current_offset.map_or_else(|| "-".to_owned(), |offset| offset.to_string());
            cells(&[&change.topic, &change.partition, &current, &change.new_offset])
        };
        table(&["topic", "partition", "current offset", "new offset"], view.partitions.iter().map(row))
    })?;
    if !execute {
        errln!("nothing was changed; --execute makes these changes");
    }
    Ok(Exit::Ok)
}

fn nothing_to_reset(group: &str, target: &Target, has_topics: bool) -> Failure {
    let source = match target {
        Target { from_file: Some(path), .. } => path.display().to_string(),
        Target { from_group: Some(other), .. } => format!("group {other}"),
        _ => {
            let failure = Failure::new(Exit::NotFound, format!("there is nothing to reset for group {group}"));
            return failure.advise("name the topics with --topic");
        }
    };
    let of_topics = if has_topics { " for these topics" } else { "" };
    Failure::new(Exit::NotFound, format!("{source} has no offsets{of_topics}"))
}

fn warn_if_outside_the_log(change: &OffsetChange) {
    let OffsetChange { topic, partition, requested_offset: wanted, new_offset: used, .. } = change;
    let LogBounds { start, end, .. } = change.bounds;
    if used != wanted {
        errln!(
            "warning: {topic}/{partition}: offset {wanted} is outside the log, which has {start} to {end}; {used} is used"
        );
    }
}

/// Fails if the group has members, because they would overwrite the new offsets with their next commit.
pub async fn refuse_members(admin: &Admin, name: &str) -> Result<(), Failure> {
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

async fn read_target(admin: &Admin, target: &Target) -> Result<offset_reset::Target, Failure> {
    use offset_reset::Target::{Offsets, Shift};
    Ok(match target {
        Target { to: Some(start), .. } => offset_reset::Target::Start(*start),
        Target { shift_by: Some(by), .. } => Shift(*by),
        Target { from_file: Some(path), .. } => Offsets(read_file(path)?),
        Target { from_group, .. } => {
            Offsets(offset_reset::committed_offsets(admin, from_group.as_deref().unwrap_or_default()).await?)
        }
    })
}

fn read_file(path: &Path) -> Result<PartitionOffsets, Failure> {
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string());
    let offsets = text.and_then(|text| read_offsets(&text));
    offsets.map_err(|error| Failure::new(Exit::Usage, format!("{}: {error}", path.display())))
}

/// Reads a line for each partition: topic, number and offset.
fn read_offsets(text: &str) -> Result<PartitionOffsets, String> {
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

/// Commits the new offsets of a plan.
pub async fn commit_reset(admin: &Admin, group: &str, changes: &[OffsetChange]) -> Result<(), Failure> {
    let names: BTreeSet<&String> = changes.iter().map(|change| &change.topic).collect();
    let names: Vec<String> = names.into_iter().cloned().collect();
    let found = admin.describe_topics(&names, false).await?.topics;
    let ids: BTreeMap<String, _> = found.into_iter().map(|topic| (topic.name, topic.topic_id)).collect();
    let offset = |change: &OffsetChange| {
        let OffsetChange { topic, partition, new_offset, .. } = change;
        let topic_id = ids.get(topic).cloned().unwrap_or_default();
        wire::Offset { topic_id, partition: *partition, offset: *new_offset, leader_epoch: -1, ..Default::default() }
    };
    let offsets: Vec<wire::Offset> = changes.iter().map(offset).collect();
    Ok(admin.commit_offsets(group, &offsets).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(topic: &str, partition: u32) -> (String, u32) {
        (topic.to_owned(), partition)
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
