//! A controller's data directory: votes, appends, truncations, purges, snapshots taken and received.
//!
//! Each step of the script updates [`Promised`] before and after.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use controller::format::{format_controller, read_first_voters};
use controller::quorum::bare::{At, BareStorage, Contents, What};
use controller::quorum::{Halt, VoterId, VoterNode, VoterSpec};
use log::Recovery;
use log::data_dir::{DataDir, Expected, Role};
use log::storage::Storage;
use log::storage::memory::MemStorage;
use parking_lot::Mutex;
use protocol::ids::ControllerId;
use uuid::Uuid;

use super::promised::OneOf;
use super::{Difference, Refusal, Stop, Subject};
use crate::random::Random;

const ROOT: &str = "/controller";
const ME: u32 = 1;
const SEGMENT_BYTES: u64 = 4096 + 900;

type Entries = Vec<(At, What)>;

/// What the storage of a controller has promised.
#[derive(Debug, Clone)]
pub struct Promised {
    formatted: OneOf<bool>,
    vote: OneOf<Option<(u64, u32)>>,
    purged: OneOf<Option<At>>,
    /// Acknowledged entries. Purged ones may be among them.
    entries: OneOf<Entries>,
    /// How many entries were acknowledged before the last append.
    before: usize,
    /// Entries below this index are below a durable end mark.
    marked: u64,
    snapshot: OneOf<Option<(At, BTreeSet<u32>)>>,
}

impl Default for Promised {
    fn default() -> Self {
        Promised {
            formatted: OneOf::certain(false),
            vote: OneOf::certain(None),
            purged: OneOf::certain(None),
            entries: OneOf::certain(Vec::new()),
            before: 0,
            marked: 0,
            snapshot: OneOf::certain(None),
        }
    }
}

/// The data directory of a controller.
#[derive(Debug)]
pub struct Controller;

struct Node<'a> {
    promised: &'a Mutex<Promised>,
    raft: BareStorage,
    /// Keeps the directory locked.
    data: DataDir,
    random: Random,
}

fn voter(id: u32) -> VoterSpec {
    let node = VoterNode { host: "h".to_owned(), port: 1, locality: format!("eu/dc{id}/r") };
    VoterSpec { voter: VoterId { id, directory: Uuid::from_u128(u128::from(id) + 1) }, node }
}

fn format(disk: &MemStorage, promised: &Mutex<Promised>) -> Result<(), Stop> {
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let voters = [voter(ME), voter(2), voter(3)];
    let directory = voters[0].voter.directory;
    promised.lock().formatted.begin(true);
    let formatted =
        format_controller(&storage, Path::new(ROOT), Uuid::from_u128(1), ControllerId(ME), directory, &voters);
    formatted.map_err(|e| Stop::Dead(e.to_string()))?;
    promised.lock().formatted.done();
    Ok(())
}

/// Opens the directory and its Raft storage as a restart does.
fn open(disk: &MemStorage) -> Result<(DataDir, BareStorage, Recovery), Refusal> {
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let expected = Expected { cluster_id: Some(Uuid::from_u128(1)), node_id: ME, role: Role::Controller };
    let data = DataDir::open(storage.clone(), Path::new(ROOT), &expected)?;
    let voters = read_first_voters(&storage, &data.raft_dir())?;
    if voters != [voter(ME), voter(2), voter(3)] {
        return Err(Refusal::Failed(format!("the first voters are {voters:?}")));
    }
    let halt = Halt::recording(|_| ());
    let (raft, recovery) = BareStorage::open(&storage, &data.raft_dir(), SEGMENT_BYTES, halt)?;
    Ok((data, raft, recovery))
}

fn start<'a>(disk: &MemStorage, promised: &'a Mutex<Promised>, seed: u64) -> Result<Node<'a>, Stop> {
    let (data, raft, _) = open(disk).map_err(|e| Stop::Dead(e.to_string()))?;
    Ok(Node { promised, raft, data, random: Random::new(seed) })
}

impl Node<'_> {
    fn vote(&mut self, term: u64, candidate: u32) -> Result<(), Stop> {
        self.promised.lock().vote.begin(Some((term, candidate)));
        self.raft.save_vote(term, candidate)?;
        self.promised.lock().vote.done();
        Ok(())
    }

    fn append(&mut self, term: u64, batches: u64, voters: Option<&[u32]>) -> Result<(), Stop> {
        let mut entries = self.promised.lock().entries.newest().clone();
        let first = match (entries.last(), self.promised.lock().purged.newest()) {
            (Some((at, _)), Some(purged)) => at.index.max(purged.index) + 1,
            (Some((at, _)), None) => at.index + 1,
            (None, Some(purged)) => purged.index + 1,
            (None, None) => 0,
        };
        let mut fresh: Entries = Vec::new();
        if let Some(voters) = voters {
            fresh.push((At { index: first, term }, What::Voters(voters.iter().copied().collect())));
        }
        for _ in 0..batches {
            let at = At { index: first + fresh.len() as u64, term };
            let len = 20 + self.random.below(200) as usize;
            fresh.push((at, What::Batch(Bytes::from(vec![(at.index as u8) ^ 0x5a; len]))));
        }
        let before = entries.len();
        entries.extend(fresh.iter().cloned());
        self.promised.lock().entries.begin(entries);
        self.raft.append(&fresh)?;
        let mut promised = self.promised.lock();
        promised.entries.done();
        promised.before = before;
        drop(promised);
        for (at, what) in fresh {
            // The state machine would halt on bytes that are no metadata batch, so it gets blank entries instead.
            let what = if matches!(what, What::Voters(_)) { what } else { What::Blank };
            self.raft.apply(at, &what)?;
        }
        Ok(())
    }

    fn truncate_after(&mut self, last: At) -> Result<(), Stop> {
        let mut promised = self.promised.lock();
        let mut entries = promised.entries.newest().clone();
        entries.retain(|(at, _)| at.index <= last.index);
        promised.marked = promised.marked.min(last.index + 1);
        promised.before = promised.before.min(entries.len());
        promised.entries.begin(entries);
        drop(promised);
        self.raft.truncate_after(Some(last))?;
        self.promised.lock().entries.done();
        Ok(())
    }

    fn snapshot(&mut self) -> Result<(), Stop> {
        let mut promised = self.promised.lock();
        let last = promised.entries.newest().last().map(|(at, _)| *at);
        let voters = voters_in(promised.entries.newest(), promised.snapshot.newest().as_ref());
        let Some(last) = last else { return Ok(()) };
        promised.snapshot.begin(Some((last, voters)));
        drop(promised);
        self.raft.snapshot()?;
        self.promised.lock().snapshot.done();
        Ok(())
    }

    fn install(&mut self, last: At, voters: &[u32]) -> Result<(), Stop> {
        let voters: BTreeSet<u32> = voters.iter().copied().collect();
        self.promised.lock().snapshot.begin(Some((last, voters.clone())));
        self.raft.install(last, &voters)?;
        self.promised.lock().snapshot.done();
        Ok(())
    }

    fn purge(&mut self, upto: At) -> Result<(), Stop> {
        self.promised.lock().purged.begin(Some(upto));
        self.raft.purge(upto)?;
        let mut promised = self.promised.lock();
        promised.purged.done();
        promised.entries.newest_mut().retain(|(at, _)| at.index > upto.index);
        promised.before = promised.before.min(promised.entries.newest().len());
        Ok(())
    }

    fn idle(&mut self) -> Result<(), Stop> {
        self.raft.idle()?;
        let mut promised = self.promised.lock();
        promised.marked = promised.entries.newest().last().map_or(0, |(at, _)| at.index + 1);
        Ok(())
    }
}

fn voters_in(entries: &Entries, snapshot: Option<&(At, BTreeSet<u32>)>) -> BTreeSet<u32> {
    let newest = entries.iter().rev().find_map(|(_, what)| match what {
        What::Voters(voters) => Some(voters.clone()),
        What::Blank | What::Batch(_) => None,
    });
    newest.or_else(|| snapshot.map(|(_, voters)| voters.clone())).unwrap_or_default()
}

fn at(term: u64, index: u64) -> At {
    At { index, term }
}

fn first_run(node: &mut Node<'_>) -> Result<(), Stop> {
    node.append(0, 0, Some(&[1, 2, 3]))?;
    node.vote(1, 1)?;
    node.append(1, 6, None)?;
    node.append(1, 5, None)?;
    node.vote(2, 2)?;
    node.truncate_after(at(1, 8))?;
    node.append(2, 4, None)?;
    node.snapshot()?;
    node.purge(at(1, 5))?;
    node.append(2, 6, None)?;
    node.idle()
}

fn second_run(node: &mut Node<'_>) -> Result<(), Stop> {
    node.vote(4, 3)?;
    node.append(4, 3, Some(&[1, 2, 4]))?;
    node.append(4, 5, None)?;
    node.truncate_after(at(4, 24))?;
    node.vote(5, 1)?;
    node.install(at(5, 60), &[1, 4, 5])?;
    node.purge(at(5, 60))?;
    node.append(5, 4, None)?;
    node.append(5, 2, None)
}

impl Subject for Controller {
    type Promised = Promised;
    type Found = Contents;
    const NAME: &'static str = "controller";

    const PARTS: u32 = 1;

    fn run_script(disk: &MemStorage, promised: &Mutex<Promised>, seed: u64) -> Result<(), Stop> {
        Controller::run_script_until(disk, promised, seed, Self::STAGES - 1, 0)
    }

    fn run_script_until(
        disk: &MemStorage,
        promised: &Mutex<Promised>,
        seed: u64,
        stage: u32,
        _part: u32,
    ) -> Result<(), Stop> {
        format(disk, promised)?;
        let mut node = start(disk, promised, seed)?;
        first_run(&mut node)?;
        if stage == 0 {
            return Ok(());
        }
        let Node { raft, data, .. } = node;
        raft.close()?;
        drop(data);
        let mut at_close = promised.lock();
        at_close.marked = at_close.entries.newest().last().map_or(0, |(at, _)| at.index + 1);
        drop(at_close);
        if stage == 1 {
            return Ok(());
        }
        second_run(&mut start(disk, promised, seed ^ 1)?)
    }

    fn belongs_to_part(_part: u32, _file: &Path) -> bool {
        true
    }

    fn restart(disk: &MemStorage) -> Result<Contents, Refusal> {
        let (_data, raft, _) = open(disk)?;
        raft.contents().map_err(|e| Refusal::Failed(e.to_string()))
    }

    fn restart_partly(disk: &MemStorage, _before: &Contents, _file: &Path) -> Result<Contents, Refusal> {
        Controller::restart(disk)
    }

    fn violation(promised: &Promised, found: &Result<Contents, Refusal>) -> Option<String> {
        let found = match found {
            Err(Refusal::NothingThere) if promised.formatted.allows(&false) => return None,
            Err(refusal) => return Some(format!("the directory does not open: {refusal}")),
            Ok(found) => found,
        };
        if !promised.vote.allows(&found.vote) {
            return Some(format!("vote {:?}, not of {:?}", found.vote, promised.vote));
        }
        if !promised.purged.allows(&found.purged) {
            return Some(format!("purged up to {:?}, not of {:?}", found.purged, promised.purged));
        }
        let snapshot = found.snapshot.as_ref().map(|(at, voters, _)| (*at, voters.clone()));
        if !promised.snapshot.allows(&snapshot) {
            return Some(format!("snapshot {snapshot:?}, not of {:?}", promised.snapshot));
        }
        let states = promised.entries.all();
        let least = states.iter().map(Vec::len).min().unwrap_or(0);
        let fits = |state: &Entries| {
            let left = |entries: &[(At, What)]| -> Entries {
                entries.iter().filter(|(at, _)| found.purged.is_none_or(|p| at.index > p.index)).cloned().collect()
            };
            let kept = left(&state[..least.min(state.len())]).len();
            let all = left(state);
            found.entries.len() >= kept && all.starts_with(&found.entries)
        };
        if !states.iter().any(fits) {
            let ends: Vec<_> = states.iter().map(|s| s.last().map(|(at, _)| *at)).collect();
            let found = found.entries.last().map(|(at, _)| *at);
            return Some(format!("the log ends with {found:?}, promised were {ends:?}"));
        }
        let voters = voters_in(&found.entries, snapshot.as_ref());
        let known = !promised.entries.newest().is_empty() || snapshot.is_some();
        (known && !found.entries.is_empty() && voters.is_empty()).then(|| "there are no voters".to_owned())
    }

    fn unreported_violation(promised: &Promised, found: &Contents, allow_last_flush: bool) -> Option<String> {
        let mut promised = promised.clone();
        if allow_last_flush {
            let newest = promised.entries.newest().clone();
            let before = newest.into_iter().zip(0..);
            let kept = before
                .filter(|((at, _), n)| *n < promised.before || at.index < promised.marked)
                .map(|(entry, _)| entry);
            let kept = kept.collect();
            promised.entries.begin(kept);
            promised.entries.all_mut().rotate_right(1);
        }
        Controller::violation(&promised, &Ok(found.clone()))
    }

    fn changed_by_restart(first: &Contents, again: &Contents) -> Option<String> {
        let show = |c: &Contents| {
            let ends = (c.entries.first().map(|(at, _)| *at), c.entries.last().map(|(at, _)| *at));
            let snapshot = c.snapshot.as_ref().map(|(at, voters, _)| (*at, voters.clone()));
            format!("vote {:?}, purged {:?}, entries {ends:?}, snapshot {snapshot:?}", c.vote, c.purged)
        };
        (first != again).then(|| format!("{} then {}", show(first), show(again)))
    }

    fn accepts_more(disk: &MemStorage, found: &Contents, _file: &Path) -> Result<(), String> {
        let failed = |refusal: Refusal| format!("after more was written: {refusal}");
        let (data, raft, _) = open(disk).map_err(failed)?;
        let last = found.entries.last().map(|(at, _)| *at).or(found.purged);
        let next = At { index: last.map_or(0, |at| at.index + 1), term: found.vote.map_or(0, |(term, _)| term) };
        raft.append(&[(next, What::Blank)]).map_err(|e| format!("writing more: {e}"))?;
        drop((raft, data));
        disk.crash(&mut || false);
        let mut again = Controller::restart(disk).map_err(failed)?;
        let more = again.entries.pop();
        if more == Some((next, What::Blank)) && again == *found { Ok(()) } else { Err("other contents".to_owned()) }
    }

    fn classify(promised: &Promised, before: &Contents, after: &Contents, _file: &Path) -> Result<Difference, String> {
        let same = Contents { entries: before.entries.clone(), voters: before.voters.clone(), ..after.clone() };
        if same != *before {
            return Err("something else has changed as well".into());
        }
        if !before.entries.starts_with(&after.entries) {
            return Err("other entries".into());
        }
        let end = |entries: &[(At, What)]| entries.last().map_or(0, |(at, _)| at.index + 1);
        let flushed = end(promised.entries.newest().get(..promised.before).unwrap_or_default());
        let purged = after.purged.map_or(0, |p| p.index + 1);
        let (floor, now) = (promised.marked.max(flushed), end(&after.entries).max(purged));
        if now < floor {
            return Err(format!("ends at {now}, below {floor}"));
        }
        // The script waits for every append to be acknowledged.
        let gone = (before.entries.len() - after.entries.len()) as u64;
        Ok(Difference::Missing { batches: gone, acknowledged: gone })
    }

    fn reports_truncation(disk: &MemStorage, _file: &Path) -> bool {
        open(disk).is_ok_and(|(_, _, recovery)| recovery.truncation.is_some())
    }

    fn named_in_errors(file: &Path) -> &Path {
        // The vote, the start marker and the log are checked against each other. Damage to one may therefore be
        // reported for another, so any path in the Raft directory is accepted.
        let raft = Path::new(ROOT).join("raft");
        file.ancestors().find(|above| *above == raft).unwrap_or(file)
    }

    fn kind(file: &Path) -> String {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        match file.extension().and_then(|e| e.to_str()) {
            Some("log") => "raft segment".into(),
            Some("index") => "raft index".into(),
            Some("snapshot") => "raft snapshot".into(),
            Some("began") => "raft start marker".into(),
            _ if file.parent() == Some(Path::new(ROOT)) => format!("node {name}"),
            _ if name == "state" => "raft log state".into(),
            _ => format!("raft {name}"),
        }
    }
}
