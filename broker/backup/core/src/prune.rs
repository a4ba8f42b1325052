//! Prunes a copy: rids its sealed stretches of the records that a trim or retention has deleted, so that their objects can expire.
//!
//! * Effects: the rest of the packs that have deleted batches, a new index for the first stretch that is left, and one for the newest.
//!   They count only once a cut adopts that. If no pack has a deleted record, nothing is written.
//! * Invariant: every other record stays as it was. The log is never read, so neither compaction nor a change of leader matters.

use archive::{begins_pack, records_from};
use bytes::Bytes;
use protocol::batch::{BatchError, Header};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::TopicPartition;
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::archivist::v1::Sealed;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::mem;
use std::ops::Range;

use crate::leader::Leader;
use crate::seal::{finish, stretch};

/// The field of the error about a batch that keeps its deleted records. Its value is the log start, and its limit the end of the batch.
const KEPT_BATCH_FIELD: &str = "prune_below";

pub(crate) struct Pruning<'a> {
    pub(crate) leader: Leader<'a>,
    pub(crate) round: u64,
    pub(crate) at: TopicPartition,
    pub(crate) start: u64,
}

impl Pruning<'_> {
    pub(crate) async fn run(&self, copy: &pb::Copy) -> Result<Sealed, ApiError> {
        let mut newest = self.read_index(copy.index.as_ref()).await?;
        let mut oldest = match newest.earlier.first() {
            Some(first) => Some(self.read_index(first.index.as_ref()).await?),
            None => None,
        };
        let places = &mut oldest.as_mut().unwrap_or(&mut newest).places;
        let mut outdated = self.outdated_packs(places);
        places.retain(|place| place.end > self.start);
        let first = places.first().ok_or_else(|| self.nothing_left())?;
        let is_whole = match self.read_rest(first).await {
            Err(error) if !matches!(error.code, ErrorCode::BackupDamaged | ErrorCode::WrongBackupKey) => {
                return Err(error);
            }
            read => read.and_then(|batches| self.is_whole(&batches)),
        };
        if matches!(is_whole, Ok(false)) {
            outdated.insert(pack_id(first));
        }
        let is_pruned = is_whole.is_ok();
        // What comes before a batch that cannot be read or rewritten is removed first. The next pruning reports that batch.
        if outdated.is_empty() && copy.first >= self.start {
            is_whole?;
            let (index, first, sealed_bytes) = (copy.index.clone(), copy.first, copy.sealed_bytes);
            return Ok(Sealed { index, first, sealed_bytes, is_pruned, ..Sealed::default() });
        }
        self.replace_packs(places, &outdated).await?;
        if let Some(index) = oldest.filter(|_| !outdated.is_empty()) {
            let written = self.leader.archive.write_index(self.round, &index).await?;
            newest.earlier[0] = stretch(Some(written), &index.places).ok_or_else(|| self.nothing_left())?;
        }
        Ok(Sealed { is_pruned, ..finish(self.leader, self.round, &newest).await? })
    }

    /// Whether the first of these batches has no deleted record.
    fn is_whole(&self, batches: &[u8]) -> Result<bool, ApiError> {
        let header =
            Header::parse(batches).map_err(|error| ApiError::new(ErrorCode::CorruptMessage, error.to_string()))?;
        let left = records_from(batches, self.start).map_err(|error| kept_batch(&header, self.start, &error))?;
        Ok(matches!(left, Cow::Borrowed(_)))
    }

    /// Without the earlier stretches that are wholly deleted.
    async fn read_index(&self, reference: Option<&pb::ObjectRef>) -> Result<pb::Index, ApiError> {
        let reference = reference.ok_or_else(|| self.nothing_left())?;
        let mut index = self.leader.archive.read_index(reference).await?;
        index.earlier.retain(|stretch| stretch.end > self.start);
        Ok(index)
    }

    /// Those with a deleted place, or a part of one. After a trim, release 0.3 sealed the rest of a pack without listing its beginning.
    fn outdated_packs(&self, places: &[pb::Place]) -> BTreeSet<PackId> {
        let begun: BTreeSet<_> = places.iter().filter(|place| begins_pack(place)).map(pack_id).collect();
        places.iter().filter(|place| place.base < self.start || !begun.contains(&pack_id(place))).map(pack_id).collect()
    }

    /// The batches of a place that are not wholly deleted.
    async fn read_rest(&self, place: &pb::Place) -> Result<Bytes, ApiError> {
        let Leader { archive, throttle, .. } = self.leader;
        let wait_ms = throttle.wait_ms(self.leader.now());
        if wait_ms > 0 {
            archive.host().pause(wait_ms).await;
        }
        let (batches, infos) = archive.read_place(place).await?;
        throttle.charge(batches.len(), self.leader.now());
        let deleted: usize =
            infos.iter().filter(|info| info.header.next_offset() <= self.start).map(|info| info.len).sum();
        Ok(batches.slice(deleted..))
    }

    /// Moves what is left in these packs to new ones.
    async fn replace_packs(&self, places: &mut Vec<pb::Place>, outdated: &BTreeSet<PackId>) -> Result<(), ApiError> {
        let Leader { archive, tuning, .. } = self.leader;
        let mut pack = archive.new_pack(self.round);
        for place in mem::take(places) {
            if !outdated.contains(&pack_id(&place)) {
                places.push(place);
                continue;
            }
            let batches = self.read_rest(&place).await?;
            places.extend(pack.add_from(self.at, &batches, place.base.max(self.start))?);
            if pack.len() >= tuning.pack_bytes {
                archive.write_pack(mem::replace(&mut pack, archive.new_pack(self.round))).await?;
            }
        }
        Ok(archive.write_pack(pack).await?)
    }

    fn nothing_left(&self) -> ApiError {
        ApiError::new(ErrorCode::WrongBackupState, format!("the copy has nothing sealed from offset {} on", self.start))
    }
}

/// The error about a batch that cannot be rewritten, and within which the log starts.
fn kept_batch(header: &Header, start: u64, cause: &BatchError) -> ApiError {
    let (base, end) = (header.base_offset, header.next_offset());
    let message = format!(
        "the deleted offsets {base} to {} stay until a trim before offset {end}, which also deletes offsets {start} to {}, \
         because their batch cannot be rewritten: {cause}",
        start - 1,
        end - 1
    );
    ApiError { message, ..ApiError::bad(ErrorCode::CorruptMessage, KEPT_BATCH_FIELD, start, end) }
}

/// The offsets of that batch that are not deleted. None for any other error.
pub(crate) fn rest_of_kept_batch(error: &ApiError) -> Option<Range<u64>> {
    let (start, end) = (error.value.parse::<u64>().ok()?, error.limit.parse::<u64>().ok()?);
    (error.field == KEPT_BATCH_FIELD).then_some(start..end)
}

type PackId = Option<Vec<u8>>;

fn pack_id(place: &pb::Place) -> PackId {
    place.pack.as_ref().map(|pack| pack.id.to_vec())
}
