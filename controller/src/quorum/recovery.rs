//! The quorum's part in recovering a cluster that lost most of its controllers: what a surviving member knows, and the Raft directory of
//! the controller that begins the next incarnation.

use super::disk::Disk;
use super::member::Quorum;
use super::records::Records;
use super::snapshot::{ImageBytes, Snapshot, SnapshotStore};
use super::state_machine::apply;
use super::types::VoterSpec;
use super::types::alias::{CommittedLeaderId, LogId, SnapshotMeta, StoredMembership, Vote};
use crate::feed::Feed;
use crate::limits::RAFT_SEGMENT_BYTES_DEFAULT;
use bytes::Bytes;
use log::LogError;
use log::storage::Storage;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{EntryPayload, Membership};
use protocol::limits::SURVEY_HASHES_MAX;
use protocol::metadata::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The state that a surviving member can contribute to a recovery.
#[derive(Debug, Clone)]
pub struct Survivor {
    /// The committed image with all later entries of the log applied. These entries are included although they may not
    /// be committed: with most voters lost, that cannot be determined. Keeping an uncommitted change is harmless, while
    /// losing a committed one is not.
    pub image: Arc<MetadataImage>,
    /// Chain hashes of the latest batches, up to the image's.
    pub hashes: Vec<u64>,
    /// Term and index of the last entry. None: this member never had one.
    pub last: Option<(u64, u64)>,
    /// The voters; two sets while a change is half done.
    pub voter_sets: Vec<Vec<VoterSpec>>,
}

impl Quorum {
    /// Takes the lead without the usual wait after a start, if this member is the only voter. Nobody else can then hold a lease.
    pub(crate) async fn lead_if_alone(&self) {
        let status = self.status();
        let is_alone = !status.joint && status.voters.iter().map(|member| member.voter).eq([self.me]);
        if is_alone && let Err(error) = self.raft.trigger().elect(false).await {
            tracing::warn!(%error, "the only voter cannot stand for election");
        }
    }

    /// What this member knows.
    pub async fn survivor(&self) -> io::Result<Survivor> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let node = |voter| self.peers.addresses.get(voter).or(membership.get_node(voter)).cloned().unwrap_or_default();
        let sets = membership.get_joint_config().iter();
        let voter_sets =
            sets.map(|set| set.iter().map(|voter| VoterSpec { voter: *voter, node: node(voter) }).collect()).collect();
        let from = metrics.last_applied.map_or(0, |id| id.index + 1);
        let (store, feed) = (self.store.clone(), Arc::clone(&self.feed));
        let read = transport::machine::blocking(move || {
            let (last, entries) = store.tail(from)?;
            let batches = entries.into_iter().filter_map(|entry| match entry.payload {
                EntryPayload::Normal(batch) => Some(batch.0),
                EntryPayload::Blank | EntryPayload::Membership(_) => None,
            });
            let (image, hashes) = fold(&feed, batches)?;
            let last = last.map(|id| (id.leader_id.term, id.index));
            Ok(Survivor { image, hashes, last, voter_sets })
        });
        read.await.map_err(io::Error::other)?
    }
}

/// Applies batches to a copy of the committed image. A batch that was already applied or dropped is based on another
/// image, so it changes nothing.
fn fold(feed: &Feed, batches: impl Iterator<Item = Bytes>) -> io::Result<(Arc<MetadataImage>, Vec<u64>)> {
    let (image, hashes) = feed.history(SURVEY_HASHES_MAX);
    let copy = Feed::default();
    copy.replace(MetadataImage::clone(&image), &hashes);
    for batch in batches {
        apply(&copy, &batch).map_err(io::Error::other)?;
    }
    Ok(copy.history(SURVEY_HASHES_MAX))
}

/// Term and index of the entry that the first snapshot of an incarnation stands for.
const FIRST: u64 = 1;

/// Writes a Raft directory that begins with a snapshot of `image` and has one voter. The directory looks as if a
/// snapshot had just been installed, so the controller starts as usual. Durable on return.
pub(crate) fn write_first_state(
    storage: &Arc<dyn Storage>,
    dir: &Path,
    me: &VoterSpec,
    image: &MetadataImage,
) -> Result<(), LogError> {
    let first = LogId::new(CommittedLeaderId::new(FIRST), FIRST);
    let (voters, nodes) = (BTreeSet::from([me.voter]), BTreeMap::from([(me.voter, me.node.clone())]));
    let membership = Membership::new(vec![voters], nodes).expect("the only voter has a node");
    let last_membership = StoredMembership::new(Some(first), membership);
    let meta = SnapshotMeta { last_log_id: Some(first), last_membership };
    let (mut disk, _) = Disk::open(storage, dir, RAFT_SEGMENT_BYTES_DEFAULT)?;
    let snapshots = SnapshotStore::open(Arc::clone(storage), &dir.join("snapshots"))?;
    snapshots.store(Snapshot { meta, snapshot: ImageBytes::encode(image) })?;
    disk.records.save_vote(&Vote::new(FIRST, me.voter))?;
    disk.reset(first)?;
    disk.close()
}

/// Whether no controller has led with this directory since [`write_first_state`]. A controller takes a new term
/// whenever it starts, so the term of the vote shows this. Reads only the vote, because the controller may be running.
pub(crate) fn is_untouched(storage: &Arc<dyn Storage>, dir: &Path) -> Result<bool, LogError> {
    Ok(Records::open(storage, dir)?.vote().is_some_and(|vote| vote.leader_id.term == FIRST))
}

/// Writes the vote that starting the controller would write.
#[cfg(test)]
pub(crate) fn lead_again(storage: &Arc<dyn Storage>, dir: &Path, me: super::types::VoterId) -> Result<(), LogError> {
    Records::open(storage, dir)?.save_vote(&Vote::new(FIRST + 1, me))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::batch::MetadataBatch;
    use protocol::testing::{FactGen, applied};

    #[test]
    fn a_survivor_applies_the_last_entries_and_skips_applied_ones() {
        let history = FactGen::history(3, 6);
        let (mut image, mut batches) = (MetadataImage::default(), Vec::new());
        let feed = Feed::default();
        for (index, fact) in history.into_iter().enumerate() {
            let batch = MetadataBatch { base: image.batch_no, facts: vec![fact.clone()] };
            let bytes = Bytes::from(batch.encode());
            image = applied(&image, &[fact]).0;
            if index < 4 {
                feed.publish(image.clone(), bytes.clone());
            }
            batches.push(bytes);
        }
        let (folded, hashes) = fold(&feed, batches.into_iter().skip(2)).expect("legal facts");
        assert_eq!(*folded, image);
        assert_eq!((hashes.len(), hashes.last()), (7, Some(&image.chain_hash)), "of batches 0 to 6");
    }
}
