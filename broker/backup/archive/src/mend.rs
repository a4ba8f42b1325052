//! Mends damaged and missing objects from what else the backup has. It reads no log: what the cluster still has is in the newest cut.
//!
//! It only creates objects, and only with the very contents that were lost. What it cannot find stays damaged, so callers check again.

use crate::choose::Chosen;
use crate::error::{Result, tolerate};
use crate::history::Archive;
use crate::limits::{MENDING_PROBES, OBJECT_BYTES_MAX};
use crate::names::{Kind, Original};
use crate::pack::records_from;
use crate::pb;
use crate::records::{Part, Piece};
use crate::rows::{copy_of, stored_offset};
use crate::spare::as_stand_in;
use crate::stand_ins::{COPIES, recognize};
use crate::state::State;
use futures_util::stream::StreamExt;
use protocol::batch::Header;
use protocol::ids::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Range;

/// The places that are still to be found, by their partitions and ends, each with the batches that have come for it.
struct Sought(BTreeMap<(TopicPartition, u64), (pb::Place, Vec<u8>)>);

impl Sought {
    /// What has to be read of a cut.
    fn begin(&mut self, state: State) -> Chosen {
        let mut spans = BTreeMap::<TopicPartition, Range<u64>>::new();
        for ((at, end), (place, batches)) in &mut self.0 {
            batches.clear();
            if let Some(copy) =
                state.row(*at).map(copy_of).filter(|copy| copy.first < *end && *end <= stored_offset(copy))
            {
                spans.entry(*at).or_insert(place.base.max(copy.first)..*end).end = *end;
            }
        }
        let (through, topics) = (state.head().number, BTreeSet::new());
        Chosen {
            state,
            through,
            through_hash: None,
            topics,
            spans,
            lacks: Vec::new(),
            is_exact: false,
            warnings: Vec::new(),
        }
    }

    /// Returns the positions and batches of the places that this piece completes.
    fn take(&mut self, Piece { at, mut batches, infos, .. }: Piece) -> Vec<(u64, Vec<u8>)> {
        let mut found = Vec::new();
        for info in infos {
            let (batch, end) = (batches.split_to(info.len), info.header.next_offset());
            let Some((_, (place, held))) = self.0.range_mut((at, end)..=(at, u64::MAX)).next() else { break };
            // The donor's first batch may still have deleted records that the place lacks.
            let first_len = Header::announced_len(held).unwrap_or(0);
            if place.base < end && held.len() < first_len + place.length as usize {
                held.extend_from_slice(&batch);
            }
            if place.end == end {
                let whole = mem::take(held);
                let trimmed = records_from(&whole, place.base).unwrap_or_default();
                if let Some(same) = [&whole[..], &trimmed[..]].into_iter().find(|it| recognize(place, it).is_some()) {
                    found.push((place.position, same.to_vec()));
                    self.0.remove(&(at, end));
                }
            }
        }
        found
    }
}

/// The cuts that may have the records of a pack in other packs. The one before a seal has them in its tail, and later ones have them
/// sealed until retention or compaction removes them.
fn donors(round: u64, floor: u64, newest: u64, mut pinned: Vec<u64>) -> Vec<u64> {
    let first = round.saturating_sub(1).max(floor).min(newest);
    let mut cuts: Vec<u64> = (0..=MENDING_PROBES).map(|probe| first + ((newest - first) >> probe)).collect();
    cuts.push(first);
    pinned.sort_by_key(|cut| cut.abs_diff(round));
    cuts.extend(pinned.into_iter().take(MENDING_PROBES as usize));
    cuts.dedup();
    cuts
}

impl Archive {
    /// Writes stand-ins for these places of a pack. Returns how many bytes it has downloaded.
    pub async fn mend_places(&self, pack: &pb::ObjectRef, places: &[(TopicPartition, pb::Place)]) -> Result<u64> {
        let Some(newest) = self.newest_cut().await? else { return Ok(0) };
        let mut sought =
            Sought(places.iter().map(|(at, place)| ((*at, place.end), (place.clone(), Vec::new()))).collect());
        let mut bytes = 0;
        let pinned = self.witnesses().await?.into_values().flat_map(BTreeMap::into_keys).collect();
        for donor in donors(pack.round, self.floor().await?, newest, pinned) {
            let Ok(state) = tolerate(self.load(donor).await)? else { continue };
            bytes += state.full_size() + state.size_since_full();
            let chosen = sought.begin(state);
            let from = chosen.spans.keys().map(|at| (*at, 0)).collect();
            let mut parts = self.records(&chosen, &from, true);
            drop(chosen);
            while let Some(part) = parts.next().await {
                let Ok(Part::Piece(piece)) = tolerate(part)? else { continue };
                bytes += piece.batches.len() as u64;
                for (position, batches) in sought.take(piece) {
                    self.add_stand_ins(&Original::place(pack, position), &batches, 1).await?;
                }
            }
            if sought.0.is_empty() {
                break;
            }
        }
        Ok(bytes)
    }

    /// Makes a stand-in of the cut's spare.
    pub async fn mend_cut(&self, number: u64) -> Result<()> {
        let Some(spare) = self.read_spare(number).await? else { return Ok(()) };
        self.add_stand_ins(&Original::cut(number), &as_stand_in(&spare), 1).await
    }

    /// Also gives an intact index the stand-in that it lacks.
    pub async fn mend_index(&self, index: &pb::ObjectRef) -> Result<()> {
        self.mend_message(Kind::Index, index).await
    }

    /// Also gives an intact catalog the stand-in that it lacks.
    pub async fn mend_catalog(&self, catalog: &pb::ObjectRef) -> Result<()> {
        self.mend_message(Kind::Catalog, catalog).await
    }

    async fn mend_message(&self, kind: Kind, reference: &pb::ObjectRef) -> Result<()> {
        let (name, of) = (self.name_of(kind, reference), Original::whole(reference));
        let damage = match tolerate(self.fetch(&name, OBJECT_BYTES_MAX).await)? {
            Ok(fetched) => return self.add_stand_ins(&of, &fetched.object, COPIES - 1).await,
            Err(damage) => damage,
        };
        let Some((_, object)) = self.stand_ins(&of, 1).await?.pop() else { return Ok(()) };
        if damage.is_missing() {
            return self.create_if_absent(&name, &object).await.map(drop);
        }
        self.add_stand_ins(&of, &object, COPIES).await
    }
}
