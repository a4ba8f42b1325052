//! Decides from a survey of the nodes whether a failover may go ahead, and which controller begins the new incarnation.
//!
//! Everything rests on one fact: if the missing voters are no majority, every majority has a survivor. Then the newest surviving log has
//! every committed entry, and once the survivors are sealed the others can commit nothing more, whether they are dead or only cut off.

use crate::ids::Millis;
use crate::limits::FAILOVER_QUIET_MS;
use crate::locality::DataCentre;
use crate::metadata::recovery::{Absentees, SilentRival, are_rivals, follows};
use std::cmp::Reverse;
use uuid::Uuid;

/// A node that answered, and what it said.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Surveyed {
    /// Such as `controller 1` or `broker 2`.
    pub name: String,
    pub dc: DataCentre,
    /// 0 if it has no metadata.
    pub incarnation: u64,
    /// Its last batch. That of a controller may not be committed.
    pub batch_no: u64,
    /// How long ago it last heard from a leader of the controllers.
    pub heard_ms_ago: Option<Millis>,
    /// Only of controllers.
    pub log: Option<Log>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Log {
    pub id: u32,
    pub directory: Uuid,
    /// Whether it leads, and a majority answers it.
    pub is_active: bool,
    /// Term and index of the last entry; (0, 0) for an empty log.
    pub last: (u64, u64),
    /// The voters; two sets while a change of voters is half done.
    pub voter_sets: Vec<Vec<Voter>>,
    pub seal: Option<Seal>,
    /// The newer incarnation that it has left its own for.
    pub successor: Option<u64>,
    /// The data centre whose loss began its incarnation, or that successor.
    pub failed_over_from: Option<DataCentre>,
    /// The rival incarnations that it has heard of.
    pub rivals: Vec<u64>,
    /// The names of the nodes of earlier incarnations that have not joined its own.
    pub absentees: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voter {
    pub id: u32,
    pub directory: Uuid,
    pub dc: DataCentre,
}

/// The failover for which a controller has stopped voting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seal {
    pub lost: DataCentre,
    /// The ids of all controllers that it was going to seal.
    pub survivors: Vec<u32>,
}

/// A failover that may go ahead. Nodes are given by their index in the survey.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The controllers to seal, the newest log first.
    pub survivors: Vec<usize>,
    /// The first of them. It begins the new incarnation once all are sealed.
    pub founder: usize,
    /// Empty if the failover is provably safe.
    pub doubts: Vec<Doubt>,
    /// Whether it replaces a rival. The survivors are then sealed although they work.
    pub overrules: bool,
}

/// Why a failover is not provably safe.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    #[error(
        "the {missing} missing controllers of {voters} are a majority: they may have changes that no survivor has, and may still be making more"
    )]
    MajorityMissing { missing: usize, voters: usize },
    #[error("controller {0} took part in an interrupted failover and does not answer: it may have finished it")]
    MayHaveBegun(u32),
    #[error(transparent)]
    Rival(SilentRival),
    #[error(transparent)]
    PossibleRival(Absentees),
}

/// Why there is no failover.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the failover is already done: it began incarnation {0}")]
    Done(u64),
    #[error("no failover is needed: {0}")]
    Alive(String),
    #[error("{lost} is not lost: {} can be reached", nodes.join(", "))]
    Answers { lost: DataCentre, nodes: Vec<String> },
    #[error("no controller outside {0} answers with metadata")]
    NoSurvivor(DataCentre),
    #[error("no controller is in {0}, so its loss does not explain why none is active")]
    NoVoterThere(DataCentre),
    #[error("{node} knows of the newer incarnation {incarnation}: the cluster has been recovered already")]
    Superseded { node: String, incarnation: u64 },
    #[error("there are two incarnations: {node} belongs to {theirs}, others to {ours}")]
    Rivals { node: String, theirs: u64, ours: u64 },
    #[error("{node} is sealed for the loss of {lost}")]
    OtherFailover { node: String, lost: DataCentre },
    #[error("{0} has confirmed changes that every surviving controller lacks")]
    Behind(String),
}

/// A controller with metadata outside the lost data centre, and its index in the survey.
type Survivor<'a> = (usize, &'a Surveyed, &'a Log);

/// Decides on the failover from `lost`. With `overrule`, survivors that have failed over before do so again if the other side has too, so
/// that it has to follow them. Controllers of that side that have joined them since count as missing, as in any failover.
pub fn judge(lost: &DataCentre, nodes: &[Surveyed], overrule: bool) -> Result<Plan, Refusal> {
    let survivors = survivors(lost, nodes);
    let Some(&(founder, source, log)) = survivors.first() else {
        return Err(active(nodes.iter()).unwrap_or_else(|| Refusal::NoSurvivor(lost.clone())));
    };
    check_newest(lost, nodes, source.incarnation)?;
    let seals = || survivors.iter().filter_map(|(_, node, log)| Some((*node, log.seal.as_ref()?)));
    if let Some((node, seal)) = seals().find(|(_, seal)| seal.lost != *lost) {
        return Err(Refusal::OtherFailover { node: node.name.clone(), lost: seal.lost.clone() });
    }
    let is_resumed = seals().next().is_some();
    let has_voters_there = log.voter_sets.iter().flatten().any(|voter| voter.dc == *lost);
    let began_without = log.failed_over_from.as_ref() == Some(lost);
    let has_failed_over = began_without && !has_voters_there;
    let rivals = || nodes.iter().filter(|node| are_rivals(node.incarnation, source.incarnation));
    let overrules = (has_failed_over && is_resumed) || (began_without && overrule && rivals().next().is_some());
    if let Some(rival) = rivals().find(|rival| !overrules || rival.dc != *lost) {
        return Err(Refusal::Rivals { node: rival.name.clone(), theirs: rival.incarnation, ours: source.incarnation });
    }
    let peers: Vec<&Surveyed> = nodes.iter().filter(|node| node.incarnation == source.incarnation).collect();
    if !overrules {
        if has_failed_over {
            return Err(Refusal::Done(source.incarnation));
        }
        check_stopped(&peers, log, is_resumed)?;
        if !has_voters_there {
            return Err(Refusal::NoVoterThere(lost.clone()));
        }
        // Sealed controllers have to be able to finish, even if the lost site has come back since.
        let there: Vec<String> = nodes.iter().filter(|node| node.dc == *lost).map(|node| node.name.clone()).collect();
        if !is_resumed && !there.is_empty() {
            return Err(Refusal::Answers { lost: lost.clone(), nodes: there });
        }
        // Brokers have only committed batches.
        if let Some(ahead) = peers.iter().find(|node| node.log.is_none() && node.batch_no > source.batch_no) {
            return Err(Refusal::Behind(ahead.name.clone()));
        }
    }
    let mut doubts = doubts(&survivors, log);
    let heard = survivors.iter().flat_map(|(_, _, log)| log.rivals.iter().copied());
    let known = SilentRival::among(heard, source.incarnation).map(Doubt::Rival);
    let possible =
        Absentees::among(&log.absentees, |name| nodes.iter().any(|node| node.name == name && node.incarnation > 0));
    doubts.extend(known.or(possible.map(Doubt::PossibleRival)).filter(|_| !overrules));
    Ok(Plan { survivors: survivors.iter().map(|(index, ..)| *index).collect(), founder, doubts, overrules })
}

/// The controllers to unseal in order to undo an interrupted failover, and a doubt if it may have gone too far for that. The founder comes
/// first: once it is unsealed, no other run of the command can begin the new incarnation.
pub fn cancellation(lost: &DataCentre, nodes: &[Surveyed]) -> Result<(Vec<usize>, Option<Doubt>), Refusal> {
    let survivors = survivors(lost, nodes);
    let (_, source, _) = survivors.first().ok_or_else(|| Refusal::NoSurvivor(lost.clone()))?;
    check_newest(lost, nodes, source.incarnation)?;
    let sealed = survivors.iter().filter(|(_, _, log)| log.seal.as_ref().is_some_and(|seal| seal.lost == *lost));
    Ok((sealed.map(|(index, ..)| *index).collect(), absent(&survivors)))
}

/// The surviving voters of the newest incarnation, the newest log first.
fn survivors<'a>(lost: &DataCentre, nodes: &'a [Surveyed]) -> Vec<Survivor<'a>> {
    let logs = nodes.iter().enumerate().filter_map(|(index, node)| Some((index, node, node.log.as_ref()?)));
    let mut found: Vec<Survivor<'a>> = logs.filter(|(_, node, _)| node.dc != *lost && node.incarnation > 0).collect();
    let newest = found.iter().map(|(_, node, _)| node.incarnation).max();
    found.retain(|(_, node, _)| Some(node.incarnation) == newest);
    found.sort_by_key(|(_, _, log)| (Reverse(log.last), log.id));
    let names = |log: &Log, member: &Log| log.voter_sets.iter().flatten().any(|voter| is_voter(member, voter));
    let source = found.iter().map(|(_, _, log)| *log).find(|log| names(log, log));
    // A controller that has just become a voter may not have the entry that says so yet.
    let is_new_voter = |log: &Log| source.is_some_and(|source| log.last < source.last && names(source, log));
    found.retain(|(_, _, log)| names(log, log) || is_new_voter(log));
    found
}

/// Refuses if any node knows of an incarnation that follows `ours`.
fn check_newest(lost: &DataCentre, nodes: &[Surveyed], ours: u64) -> Result<(), Refusal> {
    let newest = |node: &Surveyed| node.log.as_ref().and_then(|log| log.successor).unwrap_or(node.incarnation);
    let newer = || nodes.iter().filter(|node| follows(newest(node), ours));
    let is_this_failover = |log: &Log| log.successor.is_some() && log.failed_over_from.as_ref() == Some(lost);
    if let Some(node) = newer().find(|node| node.log.as_ref().is_some_and(is_this_failover)) {
        return Err(Refusal::Done(newest(node)));
    }
    newer()
        .next()
        .map_or(Ok(()), |node| Err(Refusal::Superseded { node: node.name.clone(), incarnation: newest(node) }))
}

fn active<'a>(mut nodes: impl Iterator<Item = &'a Surveyed>) -> Option<Refusal> {
    let node = nodes.find(|node| node.log.as_ref().is_some_and(|log| log.is_active))?;
    Some(Refusal::Alive(format!("{} is active", node.name)))
}

/// Refuses while the controllers of this incarnation work, or could. `newest` is the newest surviving log.
fn check_stopped(peers: &[&Surveyed], newest: &Log, is_resumed: bool) -> Result<(), Refusal> {
    if let Some(refusal) = active(peers.iter().copied()) {
        return Err(refusal);
    }
    let unsealed = || peers.iter().filter_map(|node| node.log.as_ref()).filter(|log| log.seal.is_none());
    let answering = |set: &[Voter]| set.iter().filter(|voter| unsealed().any(|log| is_voter(log, voter))).count();
    if !newest.voter_sets.is_empty() && newest.voter_sets.iter().all(|set| answering(set) > set.len() / 2) {
        return Err(Refusal::Alive("a majority of the controllers answers, and will elect a leader".to_owned()));
    }
    let lately = peers.iter().find(|node| !is_resumed && node.heard_ms_ago.is_some_and(|ago| ago < FAILOVER_QUIET_MS));
    lately.map_or(Ok(()), |node| Err(Refusal::Alive(format!("{} still hears from the leading controller", node.name))))
}

fn is_voter(log: &Log, voter: &Voter) -> bool {
    (log.id, log.directory) == (voter.id, voter.directory)
}

fn doubts(survivors: &[Survivor<'_>], newest: &Log) -> Vec<Doubt> {
    // Both sets count during a change of voters, since the missing ones may not have heard of the change.
    let sets = newest.voter_sets.iter().map(|set| {
        let missing = set.iter().filter(|voter| !survivors.iter().any(|(_, _, log)| is_voter(log, voter)));
        (missing.count(), set.len())
    });
    let majorities = sets.filter(|(missing, voters)| *missing > voters / 2);
    let mut doubts: Vec<_> = majorities.map(|(missing, voters)| Doubt::MajorityMissing { missing, voters }).collect();
    doubts.extend(absent(survivors));
    doubts
}

/// A controller that an earlier run was going to seal, and that does not answer now.
fn absent(survivors: &[Survivor<'_>]) -> Option<Doubt> {
    let named = survivors.iter().filter_map(|(_, _, log)| log.seal.as_ref()).flat_map(|seal| &seal.survivors);
    let mut absent = named.filter(|id| survivors.iter().all(|(_, _, log)| log.id != **id));
    absent.next().map(|id| Doubt::MayHaveBegun(*id))
}
