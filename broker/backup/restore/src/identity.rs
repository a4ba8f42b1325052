//! Binds a restore to the cuts that it was planned with. A store that has lost its newest cuts gets others with their numbers.
//!
//! The restore's id does that, because every release and every `metadata.version` keeps it: 6 bytes from the hashes of the chosen cut
//! and of the last one whose uploads it needs, then [`MARK`], then 6 random bytes. An id of release 0.3 is all random.

use archive::{Archive, Chosen, CutHash};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::RestoreId;
use protocol::metadata::backup::Restore;
use protocol::rpc::backup::restore_id;

/// Says that an id has this layout. Its last byte is the version.
const MARK: &[u8] = b"cut1";

fn fingerprint(cut: CutHash, through: CutHash) -> [u8; 6] {
    // From different bytes of the two, which are often the same hash.
    std::array::from_fn(|at| cut[at] ^ through[at + 6])
}

async fn through_hash(archive: &Archive, chosen: &Chosen, through: u64) -> Result<CutHash, ApiError> {
    if through == chosen.state.head().number {
        return Ok(chosen.state.hash());
    }
    Ok(archive.read_cut_or_spare(through).await?.hash)
}

pub(crate) async fn new_id(archive: &Archive, chosen: &Chosen, random: [u8; 16]) -> Result<RestoreId, ApiError> {
    let cuts = fingerprint(chosen.state.hash(), through_hash(archive, chosen, chosen.through).await?);
    restore_id(&[&cuts[..], MARK, &random[10..]].concat())
}

/// Fails if the restore was planned with other cuts. Returns the hash of the last one that it needs.
pub(crate) async fn confirm(archive: &Archive, chosen: &Chosen, restore: &Restore) -> Result<CutHash, ApiError> {
    let through = through_hash(archive, chosen, restore.through).await?;
    let (id, found) = (restore.id.0.as_bytes(), fingerprint(chosen.state.hash(), through));
    if id.starts_with(&found) || !id[found.len()..].starts_with(MARK) {
        return Ok(through);
    }
    let text = format!("the store has lost cut {}, and has another with that number", restore.through);
    Err(ApiError::new(ErrorCode::BackupDamaged, text))
}
