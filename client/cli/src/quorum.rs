//! `seawall quorum`: the controllers that vote on the metadata, and changes of them.

use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure};
use super::output::{cells, confirm, facts, id, known, table};
use super::recover;
use crate::views::quorum::{DataCentreLoss, QuorumStatus, Voter, VoterChange};
use crate::views::uuid;
use clap::{Args, Subcommand};
use client_core::admin::{self, Admin, wire, wire_common};
use protocol::locality::Locality;
use std::time::Duration;
use transport::errln;
use uuid::Uuid;

const VOTER_HELP: &str = "\
A new voter is written ID@HOST:PORT@REGION/DC/RACK#DIRECTORY-ID; `seawall format` prints the directory id. An existing voter
is written ID. If two voters have the same id, add the first digits of the directory id: ID#0191b2.
Several voters can be changed in one step, for example to add one in each data centre.";

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// Show the leader, the voters, and what the loss of each data centre would do
    Status,
    /// Add voters, after they have caught up
    #[command(after_help = VOTER_HELP)]
    Add {
        /// New voters
        #[arg(required = true, value_parser = voter, value_name = "VOTER")]
        voters: Vec<wire::VoterSpec>,
        #[command(flatten)]
        how: How,
    },
    /// Remove voters
    #[command(after_help = VOTER_HELP)]
    Remove {
        /// Ids of voters
        #[arg(required = true, value_parser = removed, value_name = "ID")]
        voters: Vec<Removed>,
        #[command(flatten)]
        how: How,
    },
    /// Replace a voter by a new one in one step
    #[command(after_help = VOTER_HELP)]
    Replace {
        /// Id of the voter to remove
        #[arg(value_parser = removed, value_name = "ID")]
        old: Removed,
        /// The new voter
        #[arg(value_parser = voter, value_name = "VOTER")]
        new: wire::VoterSpec,
        #[command(flatten)]
        how: How,
    },
    /// Recover a cluster that has lost most of its controllers
    #[command(after_help = recover::HELP)]
    Recover(recover::Arguments),
}

impl Verb {
    /// The arguments of `recover --execute`, which writes a data directory: the binary does that, not this crate.
    pub fn recovery(&self) -> Option<&recover::Arguments> {
        match self {
            Self::Recover(arguments) if arguments.execute => Some(arguments),
            _ => None,
        }
    }
}

/// Options of all changes.
#[derive(Debug, Clone, Copy, Args)]
pub struct How {
    /// Only check the change, and show its result
    #[arg(long)]
    dry_run: bool,
    /// Change the voters even if that leaves them badly spread over the data centres
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// A voter to remove, with the first digits of its directory id if given.
#[derive(Debug, Clone)]
pub struct Removed {
    id: u32,
    directory: String,
}

fn voter(text: &str) -> Result<wire::VoterSpec, String> {
    let parse = || {
        let (id, rest) = text.split_once('@')?;
        let (address, rest) = rest.split_once('@')?;
        let (locality, directory) = rest.split_once('#')?;
        let address = admin::address(address)?;
        locality.parse::<Locality>().ok()?;
        Some(wire::VoterSpec {
            id: id.parse().ok().filter(|id| *id > 0)?,
            directory: Uuid::parse_str(directory).ok()?.as_bytes().to_vec().into(),
            endpoint: Some(wire_common::Endpoint { host: address.host, port: address.port.into() }),
            locality: locality.to_owned(),
        })
    };
    parse().ok_or_else(|| "it must be ID@HOST:PORT@REGION/DC/RACK#DIRECTORY-ID".to_owned())
}

fn removed(text: &str) -> Result<Removed, String> {
    let (id, directory) = text.split_once('#').unwrap_or((text, ""));
    let id = id.parse().map_err(|_| "it must be ID or ID#DIRECTORY-ID".to_owned())?;
    Ok(Removed { id, directory: directory.to_lowercase() })
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    if let Verb::Recover(arguments) = &verb {
        return recover::run(context, arguments).await;
    }
    let admin = context.admin()?;
    let (add, remove, how) = match verb {
        Verb::Status | Verb::Recover(_) => return status(&admin, context).await,
        Verb::Add { voters, how } => (voters, vec![], how),
        Verb::Remove { voters, how } => (vec![], voters, how),
        Verb::Replace { old, new, how } => (vec![new], vec![old], how),
    };
    let quorum = admin.describe_quorum().await?;
    let remove = remove.iter().map(|r| find(r, &quorum.voters)).collect::<Result<Vec<_>, _>>()?;
    let plan = plan(&add, &remove, how);
    if how.dry_run {
        errln!("{plan} (dry run)");
    } else {
        confirm(&plan, how.yes)?;
    }
    let request = wire::ChangeVotersRequest { add, remove, force: how.force, dry_run: how.dry_run };
    let admin = match context.globals.timeout {
        Some(_) => admin,
        // A new voter has to copy the whole log first.
        None => admin.with_timeout(Duration::from_millis(transport::limits::SERVER_DEADLINE_MS)),
    };
    let view = VoterChange::new(how.dry_run, &admin.change_voters(request).await?);
    context.done(&view, || format!("{}\n\n{}", voters_text(&view.voters), verdicts_text(&view.verdicts)))
}

fn plan(add: &[wire::VoterSpec], remove: &[wire::VoterSpec], how: How) -> String {
    let names = |list: &[wire::VoterSpec]| list.iter().map(|v| name(v.id, &v.directory)).collect::<Vec<_>>().join(", ");
    let mut parts = Vec::new();
    if !add.is_empty() {
        parts.push(format!("adds voter {}", names(add)));
    }
    if !remove.is_empty() {
        parts.push(format!("removes voter {}", names(remove)));
    }
    let force = if how.force { ", even if that leaves them badly spread" } else { "" };
    format!("This {}{force}.", parts.join(" and "))
}

fn name(id: u32, directory: &[u8]) -> String {
    format!("{id}#{}", uuid(directory).get(..8).unwrap_or("?"))
}

/// The existing voter that is meant.
fn find(wanted: &Removed, voters: &[wire::VoterDescription]) -> Result<wire::VoterSpec, Failure> {
    let digits = |directory: &str| directory.replace('-', "");
    let is_meant = |v: &&wire::VoterDescription| {
        v.id == wanted.id && digits(&uuid(&v.directory)).starts_with(&digits(&wanted.directory))
    };
    let matches: Vec<_> = voters.iter().filter(is_meant).collect();
    match matches.as_slice() {
        [voter] => Ok(wire::VoterSpec {
            id: voter.id,
            directory: voter.directory.clone(),
            endpoint: voter.endpoint.clone(),
            locality: voter.locality.clone(),
        }),
        [] => {
            let separator = if wanted.directory.is_empty() { "" } else { "#" };
            let text = format!("there is no voter {}{separator}{}", wanted.id, wanted.directory);
            Err(Failure::new(Exit::NotFound, text).advise("`seawall quorum status` lists the voters"))
        }
        several => {
            let names: Vec<String> = several.iter().map(|v| name(v.id, &v.directory)).collect();
            let text = format!("there are several voters {}: {}", wanted.id, names.join(", "));
            Err(Failure::new(Exit::Usage, text).advise("write which one, such as the first of these"))
        }
    }
}

async fn status(admin: &Admin, context: &Context) -> Result<Exit, Failure> {
    let quorum = QuorumStatus::gather(admin).await?;
    context.out.show(&quorum, || {
        if let Some(problem) = &quorum.problem {
            let row =
                |v: &Voter| cells(&[&v.id, &v.directory, &v.endpoint, &v.locality, &v.state.unwrap_or("unknown")]);
            let voters = table(&["id", "directory id", "address", "locality", "state"], quorum.voters.iter().map(row));
            let head = facts(&[("leader", id(None)), ("last known term", quorum.term.to_string())]);
            return format!("{head}\n{voters}\n{}", super::health::text(std::slice::from_ref(problem)));
        }
        let (last, committed, snapshot) = (quorum.last_log_index, quorum.committed_index, quorum.snapshot_index);
        let head = facts(&[
            ("leader", id(quorum.leader)),
            ("term", quorum.term.to_string()),
            ("log", format!("last entry {last}, committed {committed}, snapshot {snapshot}")),
            ("majority answered", format!("{} ms ago", known(quorum.last_quorum_ack_ms))),
            ("change of voters", if quorum.joint { "not finished" } else { "none" }.to_owned()),
        ]);
        let mut text = format!("{head}\n{}", voters_text(&quorum.voters));
        if !quorum.learners.is_empty() {
            text.push_str(&format!("\n\nnot voters yet:\n{}", voters_text(&quorum.learners)));
        }
        format!("{text}\n\n{}", verdicts_text(&quorum.verdicts))
    })?;
    Ok(if quorum.leader.is_none() { Exit::ConditionFalse } else { Exit::Ok })
}

fn voters_text(voters: &[Voter]) -> String {
    let row = |v: &Voter| cells(&[&v.id, &v.directory, &v.endpoint, &v.locality, &known(v.matched_index)]);
    table(&["id", "directory id", "address", "locality", "log end"], voters.iter().map(row))
}

fn verdicts_text(verdicts: &[DataCentreLoss]) -> String {
    let row = |v: &DataCentreLoss| {
        let lossless = if v.provably_lossless { "yes" } else { "no" };
        let then = if v.continues { "continues" } else { "STOPS" };
        cells(&[&v.dc, &v.voters, &then, &lossless, &v.text])
    };
    table(&["if lost", "voters", "quorum", "lossless", "because"], verdicts.iter().map(row))
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "0191b2c3-0000-7000-8000-0000000000aa";

    #[test]
    fn a_new_voter_needs_id_address_locality_and_directory() {
        let spec = voter(&format!("4@c4:19131@eu/dc1/r1#{UUID}")).unwrap();
        assert_eq!((spec.id, spec.endpoint.unwrap().port), (4, 19131));
        for bad in ["4", "4@c4@eu/dc1/r1", "0@c4:1@eu/dc1/r1#x", &format!("4@c4:1@#{UUID}")] {
            assert!(voter(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_voter_is_found_by_id_unless_two_share_it() {
        let described = |id: u32, uuid: u128| wire::VoterDescription {
            id,
            directory: Uuid::from_u128(uuid).as_bytes().to_vec().into(),
            ..Default::default()
        };
        let voters = [described(1, 0xa << 124), described(2, 0xb << 124), described(2, 0xc << 124)];
        assert_eq!(find(&removed("1").unwrap(), &voters).unwrap().id, 1);
        assert_eq!(find(&removed("2#c").unwrap(), &voters).unwrap().directory, voters[2].directory);
        assert_eq!(find(&removed("2").unwrap(), &voters).unwrap_err().exit, Exit::Usage);
        assert_eq!(find(&removed("3").unwrap(), &voters).unwrap_err().exit, Exit::NotFound);
    }
}
