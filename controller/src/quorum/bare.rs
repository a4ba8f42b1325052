//! The quorum's storage without Raft, for tests that cut the power and damage files. It makes the same storage calls as
//! a running controller, but on the caller's thread and with plain types. When a call returns without an error, Raft
//! would consider its effect durable.

use super::disk::Disk;
use super::halt::Halt;
use super::lifecycle::open_snapshots;
use super::log_store::Flusher;
use super::snapshot::{ImageBytes, Snapshot, SnapshotStore};
use super::state_machine::StateMachine;
use super::types::alias::{CommittedLeaderId, Entry, LogId, SnapshotMeta, StoredMembership, Vote};
use super::types::{BatchBytes, VoterId, VoterNode};
use crate::feed::Feed;
use bytes::Bytes;
use futures_util::FutureExt;
use log::storage::Storage;
use log::{LogError, Recovery};
use openraft::storage::RaftStateMachine;
use openraft::{EntryPayload, Membership};
use protocol::metadata::image::MetadataImage;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use uuid::Uuid;

/// Term and index of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct At {
    pub index: u64,
    pub term: u64,
}

/// The content of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum What {
    /// A new leader's empty entry.
    Blank,
    /// Arbitrary bytes that stand in for a metadata batch.
    Batch(Bytes),
    /// A membership entry with these voters.
    Voters(BTreeSet<u32>),
}

/// What a controller's directory holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contents {
    /// Term and candidate of the vote.
    pub vote: Option<(u64, u32)>,
    /// Entries up to this one may be gone.
    pub purged: Option<At>,
    /// Entries in the log.
    pub entries: Vec<(At, What)>,
    /// The newest snapshot: its last entry, its voters, its bytes.
    pub snapshot: Option<(At, BTreeSet<u32>, Bytes)>,
    /// The voters, from the newest membership in log or snapshot.
    pub voters: BTreeSet<u32>,
}

/// The storage of one controller.
pub struct BareStorage {
    flusher: Flusher,
    snapshots: Arc<SnapshotStore>,
    machine: StateMachine,
}

fn voter(id: u32) -> VoterId {
    VoterId { id, directory: Uuid::from_u128(u128::from(id) + 1) }
}

fn id(at: At) -> LogId {
    LogId::new(CommittedLeaderId::new(at.term), at.index)
}

fn at(id: &LogId) -> At {
    At { index: id.index, term: id.leader_id.term }
}

fn entry(at: At, what: &What) -> Entry {
    let payload = match what {
        What::Blank => EntryPayload::Blank,
        What::Batch(bytes) => EntryPayload::Normal(BatchBytes(bytes.clone())),
        What::Voters(voters) => {
            let ids: BTreeSet<VoterId> = voters.iter().map(|id| voter(*id)).collect();
            EntryPayload::Membership(Membership::new_with_defaults(vec![ids], Vec::<VoterId>::new()))
        }
    };
    Entry { log_id: id(at), payload }
}

fn voters_of(membership: &Membership<VoterId, VoterNode>) -> BTreeSet<u32> {
    membership.voter_ids().map(|v| v.id).collect()
}

fn plain(entry: Entry) -> (At, What) {
    let what = match entry.payload {
        EntryPayload::Blank => What::Blank,
        EntryPayload::Normal(bytes) => What::Batch(bytes.0),
        EntryPayload::Membership(membership) => What::Voters(voters_of(&membership)),
    };
    (at(&entry.log_id), what)
}

impl BareStorage {
    /// Opens and verifies what is in `dir`, as the start of a quorum member does.
    pub fn open(
        storage: &Arc<dyn Storage>,
        dir: &Path,
        segment_bytes: u64,
        halt: Halt,
    ) -> Result<(BareStorage, Recovery), LogError> {
        let (disk, recovery) = Disk::open(storage, dir, segment_bytes)?;
        let snapshots = open_snapshots(storage, dir, disk.purged)?;
        let machine = StateMachine::new(Arc::new(Feed::default()), Arc::clone(&snapshots), halt.clone());
        Ok((BareStorage { flusher: Flusher::new(disk, halt), snapshots, machine }, recovery))
    }

    /// Saves a vote.
    pub fn save_vote(&self, term: u64, candidate: u32) -> io::Result<()> {
        self.flusher.save_vote(&Vote::new(term, voter(candidate)))
    }

    /// Appends entries and makes them durable.
    pub fn append(&self, entries: &[(At, What)]) -> io::Result<()> {
        self.flusher.with(|disk| entries.iter().try_for_each(|(at, what)| disk.append(&entry(*at, what))))?;
        self.flusher.sync()
    }

    /// Applies a blank entry or a membership entry that was appended.
    pub fn apply(&mut self, at: At, what: &What) -> io::Result<()> {
        self.machine.apply_entry(entry(at, what)).map(drop)
    }

    /// Removes all entries after `last`.
    pub fn truncate_after(&self, last: Option<At>) -> io::Result<()> {
        self.flusher.with(|disk| disk.truncate_after(last.map(id)))
    }

    /// Removes all entries up to `upto`. A snapshot must already cover them.
    pub fn purge(&self, upto: At) -> io::Result<()> {
        let upto = id(upto);
        if self.flusher.with(|disk| Ok(disk.hide(upto)))? {
            return self.flusher.purge(upto);
        }
        self.flusher.with(|disk| disk.reset(upto))
    }

    /// Takes a snapshot of the applied entries.
    pub fn snapshot(&mut self) -> io::Result<()> {
        let builder = self.machine.get_snapshot_builder().now_or_never();
        let builder = builder.ok_or_else(|| io::Error::other("a builder is made at once"))?;
        let snapshot = Snapshot { meta: builder.meta, snapshot: ImageBytes::encode(&builder.image) };
        self.snapshots.store(snapshot).map_err(io::Error::other)
    }

    /// Stores a snapshot that came from another member.
    pub fn install(&self, last: At, voters: &BTreeSet<u32>) -> io::Result<()> {
        let EntryPayload::Membership(membership) = entry(last, &What::Voters(voters.clone())).payload else {
            return Ok(());
        };
        let last_membership = StoredMembership::new(Some(id(last)), membership);
        let meta = SnapshotMeta { last_log_id: Some(id(last)), last_membership };
        let data = ImageBytes::encode(&MetadataImage::default());
        self.snapshots.store(Snapshot { meta, snapshot: data }).map_err(io::Error::other)
    }

    /// Makes the end mark durable, as a controller does after a second without a write.
    pub fn idle(&self) -> io::Result<()> {
        self.flusher.idle()
    }

    /// Reads everything back.
    pub fn contents(&self) -> io::Result<Contents> {
        let (vote, purged, entries) =
            self.flusher.with(|disk| Ok((disk.records.vote(), disk.purged, disk.read_all(0, u64::MAX)?)))?;
        let entries: Vec<(At, What)> = entries.into_iter().map(plain).collect();
        let held = self.snapshots.current();
        let snapshot = held.and_then(|snapshot| {
            let voters = voters_of(snapshot.meta.last_membership.membership());
            snapshot.meta.last_log_id.as_ref().map(|last| (at(last), voters, snapshot.snapshot.0))
        });
        let newest = entries.iter().rev().find_map(|(_, what)| match what {
            What::Voters(voters) => Some(voters.clone()),
            What::Blank | What::Batch(_) => None,
        });
        let voters = newest.or_else(|| snapshot.as_ref().map(|(_, voters, _)| voters.clone())).unwrap_or_default();
        let vote = vote.map(|v| (v.leader_id.term, v.leader_id.voted_for.id));
        Ok(Contents { vote, purged: purged.as_ref().map(at), entries, snapshot, voters })
    }

    /// Writes a final end mark.
    pub fn close(self) -> io::Result<()> {
        self.flusher.close()
    }
}
