//! `seawall group`: lists, describes and deletes consumer groups, and shows how far they are behind. `group_reset` resets their offsets.

use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure};
use super::group_reset;
use super::output::{cells, confirm, counted, facts, known, table};
use crate::views::group::{Gap, Group, GroupDeletion, GroupDescriptions, GroupDetails, GroupList, LagList, TopicLag};
use clap::{Args, Subcommand};
use client_core::admin::Listing;
use client_core::limits::CLI_TIMEOUT_MS;
use client_core::{Admin, Consumer, ConsumerConfig};
use transport::errln;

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
    let Listing { found: view, missing } = GroupList::gather_available(&context.admin()?).await?;
    context.out.show(&view, || {
        if view.groups.is_empty() && missing.is_none() {
            errln!("there are no groups; `seawall consume TOPIC --group NAME` begins one");
        }
        let row = |g: &Group| cells(&[&g.group, &g.state, &g.kind, &or_dash(&g.protocol_type)]);
        table(&["group", "state", "kind", "protocol"], view.groups.iter().map(row))
    })?;
    Ok(report(missing.map(Gap::Unlisted).as_slice()))
}

fn or_dash(text: &str) -> &str {
    if text.is_empty() { "-" } else { text }
}

/// A consumer that reads no records, for asking leaders about offsets.
pub(super) fn offset_reader(context: &Context) -> Result<Consumer, Failure> {
    let mut config = context.client_config()?;
    if context.globals.timeout.is_none() {
        config = config.set("request.timeout.ms", &CLI_TIMEOUT_MS.to_string())?;
    }
    Ok(Consumer::new(ConsumerConfig::with_client(config)))
}

/// Prints what is missing from a view, and returns the exit code for the last of it.
fn report(gaps: &[Gap]) -> Exit {
    let mut exit = Exit::Ok;
    for gap in gaps {
        exit = match gap {
            Gap::Unlisted(error) => {
                errln!("warning: {error}");
                Exit::Partial
            }
            Gap::Group(error) => {
                let failure = Failure::from(error.clone());
                failure.print();
                failure.exit
            }
            Gap::Unleased { topic } => {
                errln!("warning: {topic}: a leader has no lease and may have been replaced, so the lag may be higher");
                // No leader has a lease while the controllers are away, and scripts must keep working then.
                continue;
            }
            Gap::BeyondEnd(beyond) => {
                errln!("warning: {beyond}");
                // Nothing is missing from the view.
                continue;
            }
            Gap::EndOffsets { topic, error } => {
                errln!("warning: {topic}: {error}");
                Exit::Partial
            }
        };
    }
    exit
}

async fn describe(names: &[String], context: &Context) -> Result<Exit, Failure> {
    let view = GroupDescriptions::gather(&context.admin()?, &offset_reader(context)?, names).await?;
    let exit = report(&view.gaps);
    if !view.groups.is_empty() || context.out.is_json() {
        context.out.show(&view, || view.groups.iter().map(describe_text).collect::<Vec<_>>().join("\n\n"))?;
    }
    Ok(exit)
}

fn describe_text(group: &GroupDetails) -> String {
    let Group { group: name, state, kind, protocol_type } = &group.summary;
    let head = facts(&[
        ("group", name.clone()),
        ("state", state.clone()),
        ("protocol", format!("{} ({kind})", or_dash(protocol_type))),
        ("assignor", or_dash(&group.assignor).to_owned()),
        ("coordinator", format!("broker {}", group.coordinator)),
        ("members", group.members.len().to_string()),
        ("lag", known(group.lag)),
    ]);
    let member = |id: &str| {
        let found = group.members.iter().find(|member| member.member_id == id);
        found.map_or(["-", "-", "-"], |member| {
            [member.member_id.as_str(), or_dash(&member.client_id), or_dash(&member.host)]
        })
    };
    let in_partition = group.partitions.iter().map(|p| {
        let [id, client, host] = member(p.member_id.as_deref().unwrap_or_default());
        let (committed, lag) = match p.current_offset {
            Some(offset) => (offset.to_string(), known(p.lag)),
            None => ("-".to_owned(), "-".to_owned()),
        };
        cells(&[&p.topic, &p.partition, &committed, &known(p.log_end_offset), &lag, &id, &client, &host])
    });
    let idle = group.members.iter().filter(|member| member.assigned.is_empty());
    let without_partition = idle.map(|idle| {
        let [id, client, host] = member(&idle.member_id);
        cells(&[&"-", &"-", &"-", &"-", &"-", &id, &client, &host])
    });
    let columns = ["topic", "partition", "current offset", "log end offset", "lag", "member", "client", "host"];
    format!("{head}\n{}", table(&columns, in_partition.chain(without_partition)))
}

async fn lag(names: Vec<String>, context: &Context) -> Result<Exit, Failure> {
    let view = LagList::gather(&context.admin()?, &offset_reader(context)?, names).await?;
    let exit = report(&view.gaps);
    context.out.show(&view, || {
        if view.lag.is_empty() && view.gaps.is_empty() {
            errln!("no group has committed anything");
        }
        let row = |row: &TopicLag| cells(&[&row.group, &row.topic, &known(row.lag)]);
        table(&["group", "topic", "lag"], view.lag.iter().map(row))
    })?;
    Ok(exit)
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
        let view = GroupDeletion { deleted: deleted.iter().map(|(name, _)| (*name).clone()).collect(), topic };
        context.out.show(&view, || deleted.iter().map(|(_, text)| text.as_str()).collect::<Vec<_>>().join("\n"))?;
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
        partitions => {
            Ok(format!("offsets of group {name} in {} of topic {topic} deleted", counted(partitions, "partition")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::group::BeyondEnd;
    use client_core::admin::wire_groups as wire;

    #[test]
    fn a_leader_without_a_lease_does_not_change_the_exit_code() {
        let (unleased, failed) = (|| Gap::Unleased { topic: "t".into() }, || Gap::Group(client_core::Error::Closed));
        assert_eq!(report(&[unleased()]), Exit::Ok);
        assert_eq!(report(&[failed(), unleased()]), report(&[failed()]));
    }

    #[test]
    fn offsets_beyond_the_end_come_with_a_command_and_do_not_change_the_exit_code() {
        let beyond = BeyondEnd { group: "g".into(), topic: "t".into(), partitions: vec![0, 2], may_be_mirror: false };
        let text = beyond.to_string();
        assert!(text.contains("reset-offsets g --topic t/0 --topic t/2 --to") && !text.contains("mirror"), "{text}");
        assert_eq!(report(&[Gap::BeyondEnd(beyond)]), Exit::Ok);
    }

    #[test]
    fn members_without_partitions_are_shown_too() {
        let part = wire::TopicPartitions { topic: "t".into(), partitions: vec![1, 2], ..Default::default() };
        let busy = wire::GroupMember { member_id: "m1".into(), assigned: vec![part], ..Default::default() };
        let idle = wire::GroupMember { member_id: "m2".into(), host: "h".into(), ..Default::default() };
        let group = wire::DescribeGroupResponse { members: vec![busy, idle], ..Default::default() };
        let text = describe_text(&GroupDetails::new("g", &group, &[], &Default::default()));
        let last = text.lines().last().expect("a table");
        assert_eq!(last.split_whitespace().collect::<Vec<_>>(), ["-", "-", "-", "-", "-", "m2", "-", "h"]);
        assert_eq!(text.lines().filter(|line| line.contains("m1")).count(), 2);
    }
}
