//! Prunes a copy: rids its sealed stretches of the batches that a trim or retention has deleted, so that their objects can expire.
//!
//! * Effects: the rest of the packs that have deleted batches, a new index for the first stretch that is left, and one for the newest.
//!   They count only once a cut adopts that.
//! * Invariant: every other batch stays as it was. The log is never read, so neither compaction nor a change of leader matters.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::TopicPartition;
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::archivist::v1::Sealed;
use std::collections::BTreeSet;
use std::mem;

use crate::leader::Leader;
use crate::seal::{finish, stretch};

pub(crate) struct Pruning<'a> {
    pub(crate) leader: Leader<'a>,
    pub(crate) round: u64,
    pub(crate) at: TopicPartition,
    pub(crate) start: u64,
}

impl Pruning<'_> {
    pub(crate) async fn run(&self, copy: &pb::Copy) -> Result<Sealed, ApiError> {
        let archive = self.leader.archive;
        let mut newest = self.read_index(copy.index.as_ref()).await?;
        match newest.earlier.first_mut() {
            None => self.drop_batches(&mut newest.places).await?,
            Some(first) if first.base < self.start => {
                let mut index = self.read_index(first.index.as_ref()).await?;
                self.drop_batches(&mut index.places).await?;
                let written = archive.write_index(self.round, &index).await?;
                *first = stretch(Some(written), &index.places).ok_or_else(|| self.nothing_left())?;
            }
            Some(_) => {}
        }
        finish(self.leader, self.round, &newest).await
    }

    /// Without the earlier stretches that are wholly deleted.
    async fn read_index(&self, reference: Option<&pb::ObjectRef>) -> Result<pb::Index, ApiError> {
        let reference = reference.ok_or_else(|| self.nothing_left())?;
        let mut index = self.leader.archive.read_index(reference).await?;
        index.earlier.retain(|stretch| stretch.end > self.start);
        Ok(index)
    }

    /// Moves what is left in the packs that have deleted batches to new ones.
    async fn drop_batches(&self, places: &mut Vec<pb::Place>) -> Result<(), ApiError> {
        let Leader { archive, tuning, throttle, .. } = self.leader;
        let outdated: BTreeSet<_> = places.iter().filter(|place| place.base < self.start).map(pack_id).collect();
        places.retain(|place| place.end > self.start);
        let mut pack = archive.new_pack(self.round);
        for place in mem::take(places) {
            if !outdated.contains(&pack_id(&place)) {
                places.push(place);
                continue;
            }
            let wait_ms = throttle.wait_ms(self.leader.now());
            if wait_ms > 0 {
                archive.host().pause(wait_ms).await;
            }
            let (batches, infos) = archive.read_place(&place).await?;
            throttle.charge(batches.len(), self.leader.now());
            let deleted: usize =
                infos.iter().filter(|info| info.header.next_offset() <= self.start).map(|info| info.len).sum();
            places.extend(pack.add(self.at, &batches[deleted..], place.base.max(self.start))?);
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

fn pack_id(place: &pb::Place) -> Option<Vec<u8>> {
    place.pack.as_ref().map(|pack| pack.id.to_vec())
}
