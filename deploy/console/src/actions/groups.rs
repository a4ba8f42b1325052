//! The actions that reset and delete consumer groups.

use super::command::Command;
use super::form::Control::{Lines, Number, Text};
use super::form::{Field, Input};
use super::plan::{Action, Plan, Planned, Request};
use crate::error::{ApiError, Kind};
use client_cli::changes::{commit_reset, maybe_partition, refuse_members, start};
use client_cli::views::offset_reset::{OffsetChange, PlanError, ResetPlan, Target};
use client_cli::{Exit, cells, counted};
use client_core::Admin;

pub(super) fn actions() -> Vec<Action> {
    let group = || Field::required(Text, "group", "Group");
    let fields = [
        group(),
        Field::optional(Text, "to", "Reset to")
            .help("earliest, latest, an offset, -2h, or 2026-11-21T10:00:00 in UTC."),
        Field::optional(Number, "shift_by", "Or shift by").help("A number of records; a negative one goes back."),
        Field::optional(Lines, "topics", "Topics")
            .help("TOPIC or TOPIC/PARTITION on each line. The default is all that the group has committed."),
    ];
    vec![
        Action::new("group.reset", "Reset offsets", fields, |request| Box::pin(reset(request))),
        Action::new("group.delete", "Delete group", [group()], |request| Box::pin(delete(request))),
    ]
}

async fn expect_no_members(admin: &Admin, group: &str) -> Result<(), ApiError> {
    refuse_members(admin, group).await.map_err(|failure| match &failure.advice {
        Some(advice) if failure.exit == Exit::Refused => {
            ApiError::new(Kind::Refused, format!("{}; {advice}", failure.text))
        }
        _ => failure.into(),
    })
}

/// Where the group is to go on, and the command with that option.
fn target(input: &Input, command: Command) -> Result<(Target, Command), ApiError> {
    match (input.optional("to"), input.parsed::<i64>("shift_by", "a whole number")?) {
        (Some(to), None) => {
            let invalid = |allowed: String| ApiError::invalid("to", &to, allowed.trim_start_matches("allowed: "));
            Ok((Target::Start(start(to.trim()).map_err(invalid)?), command.option("to", to.trim())))
        }
        (None, Some(by)) => Ok((Target::Shift(by), command.option("shift-by", by))),
        (None, None) => Err(ApiError::invalid("to", "empty", "where to go on, unless there is a shift")),
        (Some(_), Some(by)) => Err(ApiError::invalid("shift_by", by, "none, if the place to go on is given")),
    }
}

fn row(change: &OffsetChange) -> Vec<String> {
    let OffsetChange { topic, partition, current_offset, new_offset, bounds, .. } = change;
    let current = current_offset.map_or_else(|| "-".to_owned(), |offset| offset.to_string());
    cells(&[topic, partition, &current, new_offset, &bounds.end.saturating_sub(*new_offset)])
}

/// What a reset means for the group's consumers.
fn consequences(changes: &[OffsetChange]) -> Vec<String> {
    let (mut repeated, mut skipped) = (0, 0);
    for change in changes {
        let current = change.current_offset.unwrap_or(change.new_offset);
        repeated += current.saturating_sub(change.new_offset);
        skipped += change.new_offset.saturating_sub(current);
    }
    let outside = changes.iter().filter(|change| change.requested_offset != change.new_offset).count();
    let sentences = [
        (repeated > 0).then(|| format!("The group will read up to {} again.", counted(repeated, "record"))),
        (skipped > 0).then(|| format!("The group will skip up to {}.", counted(skipped, "record"))),
        (outside > 0).then(|| {
            format!("In {} the offset is outside the log, so its start or end is used.", counted(outside, "partition"))
        }),
    ];
    sentences.into_iter().flatten().collect()
}

async fn reset(Request { admin, input }: Request) -> Planned {
    let (group, topics) = (input.text("group"), input.lines("topics"));
    let (target, command) = target(&input, Command::new("group reset-offsets").argument(&group))?;
    let invalid = |line: &String| ApiError::invalid("topics", line, "TOPIC or TOPIC/PARTITION on each line");
    let selection: Vec<_> =
        topics.iter().map(|line| maybe_partition(line).map_err(|_| invalid(line))).collect::<Result<_, _>>()?;
    expect_no_members(&admin, &group).await?;
    let changes = match ResetPlan::gather(&admin, &admin.consumer(Ok)?, &group, &target, &selection).await {
        Ok(plan) => plan.partitions,
        Err(PlanError::Request(error)) => return Err(error.into()),
        Err(PlanError::NoPartitions) => {
            return Err(ApiError::invalid("topics", "empty", "at least one topic, as the group has committed nothing"));
        }
        Err(error @ PlanError::NothingToShift { .. }) => return Err(ApiError::new(Kind::Invalid, error.to_string())),
    };
    let partitions = counted(changes.len(), "partition");
    let command = command.options("topic", &topics).flag("execute", true);
    Plan::new(format!("This sets the offsets of group {group} in {partitions}."), command)
        .table(&["Topic", "Partition", "Offset now", "New offset", "New lag"], changes.iter().map(row))
        .warnings(consequences(&changes))
        .destructive(&group)
        .then(async move {
            commit_reset(&admin, &group, &changes).await?;
            Ok(format!("The offsets of group {group} were reset in {partitions}."))
        })
}

async fn delete(Request { admin, input }: Request) -> Planned {
    let group = input.text("group");
    admin.describe_group(&group).await?;
    expect_no_members(&admin, &group).await?;
    let partitions = counted(admin.committed_offsets(&group).await?.len(), "partition");
    let summary = format!("This deletes group {group} and its offsets in {partitions}. Its consumers begin anew.");
    Plan::new(summary, Command::new("group delete").argument(&group)).destructive(&group).then(async move {
        admin.delete_group(&group).await?;
        Ok(format!("Group {group} was deleted."))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use client_cli::views::offset_reset::LogBounds;
    use client_core::Start;

    #[test]
    fn the_preview_says_what_is_read_again_and_what_is_skipped() {
        let change = |current, end| {
            let bounds = LogBounds { start: 0, end, at_time: None };
            OffsetChange::new(&Target::Start(Start::Offset(50)), "t", 0, current, bounds).unwrap()
        };
        let expected = [
            "The group will read up to 30 records again.",
            "The group will skip up to 1 record.",
            "In 1 partition the offset is outside the log, so its start or end is used.",
        ];
        assert_eq!(consequences(&[change(Some(80), 100), change(Some(49), 100), change(None, 10)]), expected);
        assert!(consequences(&[change(Some(50), 100)]).is_empty());
    }
}
