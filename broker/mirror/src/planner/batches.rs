//! Turns the bytes that a source has sent for a partition into batches that continue the local log.
//!
//! Checksums are verified, and records are neither decompressed nor copied. The exceptions are two things that Kafka's
//! logs may contain and Seawall's may not: batches without a leader epoch, and attribute bits without a meaning.

use bytes::{Bytes, BytesMut};
use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::batch::{self, BatchError, BatchInfo, Header, Limits, Origin};
use protocol::ids::LeaderEpoch;
use protocol::limits::LINK_EPOCH_GAP;

/// Where all of Kafka's message formats have their version.
const MAGIC_AT: usize = 16;

/// Whole batches with rising offsets.
#[derive(Debug, Default)]
pub(super) struct Run {
    pub(super) bytes: Bytes,
    pub(super) infos: Vec<BatchInfo>,
    /// Why the batch after these cannot be copied.
    pub(super) stop: Option<Stop>,
    /// The source vouches for the largest timestamps in the headers.
    pub(super) has_right_times: bool,
    /// See [`super::messages::Fetched::salvaged_in`].
    pub(super) salvaged_in: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Stop {
    /// Its epoch is too close to this cluster's own, until the coordinator raises those.
    Margin(u32),
    /// Seawall cannot store it, for this reason.
    Invalid(String),
    /// It begins inside the local log, and ends beyond it. No copy of the source's log ends there.
    Straddles,
    /// It comes from a log with other holes than the local one has.
    OtherHoles,
}

/// The end of the local log, including appends that are under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tip {
    pub(super) end: u64,
    pub(super) epoch: Option<u32>,
    pub(super) is_empty: bool,
    /// See [`super::messages::Shape::salvaged_in`].
    pub(super) salvaged_in: u32,
}

impl Run {
    /// Checks the answer to a fetch from `offset`. A truncated last batch is dropped.
    pub(super) fn check(records: Bytes, offset: u64) -> Self {
        let limits = Limits::with_max_batch_bytes(MAX_BATCH_BYTES_CEILING);
        let (mut infos, mut len, mut repaired) = (Vec::<BatchInfo>::new(), 0, None::<BytesMut>);
        let stop = loop {
            let end = infos.last().map(|info| info.header.next_offset());
            let invalid = |why: String| Some(Stop::Invalid(format!("at offset {}: {why}", end.unwrap_or(offset))));
            let (info, repair) = match check_first(&records[len..], &limits) {
                Ok(Some(checked)) => checked,
                Ok(None) => break None,
                Err(error) => break invalid(error.to_string()),
            };
            if end.is_some_and(|end| info.header.base_offset < end) {
                break invalid(format!("the next batch begins at offset {}", info.header.base_offset));
            }
            if let Some(batch) = repair {
                let all = repaired.get_or_insert_with(|| BytesMut::from(&records[..]));
                all[len..len + info.len].copy_from_slice(&batch);
            }
            len += info.len;
            infos.push(info);
        };
        let bytes = repaired.map_or(records, BytesMut::freeze).slice(..len);
        let mut run = Self { bytes, infos, stop, has_right_times: false, salvaged_in: 0 };
        run.drop_below(offset);
        run
    }

    pub(super) fn base(&self) -> Option<u64> {
        self.infos.first().map(|info| info.header.base_offset)
    }

    pub(super) fn end(&self) -> Option<u64> {
        self.infos.last().map(|info| info.header.next_offset())
    }

    fn drop_below(&mut self, offset: u64) {
        let count = self.infos.partition_point(|info| info.header.next_offset() <= offset);
        let len: usize = self.infos.drain(..count).map(|info| info.len).sum();
        self.bytes = self.bytes.slice(len..);
    }

    fn truncate(&mut self, count: usize, stop: Stop) {
        self.infos.truncate(count);
        self.bytes.truncate(self.infos.iter().map(|info| info.len).sum());
        self.stop = Some(stop);
    }

    /// Leaves the batches that continue a log which ends at `tip`. The fetch must have begun at or before that end, or
    /// a gap before the first batch would prove nothing.
    pub(super) fn continue_from(&mut self, tip: Tip, own_from: LeaderEpoch) {
        self.drop_below(tip.end);
        if !tip.is_empty && !self.infos.is_empty() && self.salvaged_in != tip.salvaged_in {
            return self.truncate(0, Stop::OtherHoles);
        }
        if let Some(first) = self.infos.first().map(|info| info.header).filter(|first| first.base_offset < tip.end) {
            if first.record_count == 0 {
                self.shorten_first(&first, tip);
            } else if !tip.is_empty {
                self.truncate(0, Stop::Straddles);
            }
        }
        self.fill_in_epochs(tip.epoch.unwrap_or(0));
        let mut last = tip.epoch.unwrap_or(0);
        let refused = self.infos.iter().enumerate().find_map(|(index, info)| {
            let (offset, epoch) = (info.header.base_offset, info.header.leader_epoch.unwrap_or(last));
            let before = std::mem::replace(&mut last, epoch);
            if epoch < before {
                let why = format!("at offset {offset}: the leader epoch falls from {before} to {epoch}");
                return Some((index, Stop::Invalid(why)));
            }
            (epoch.saturating_add(LINK_EPOCH_GAP / 2) > own_from.0).then_some((index, Stop::Margin(epoch)))
        });
        if let Some((index, stop)) = refused {
            self.truncate(index, stop);
        }
    }

    /// Replaces an empty first batch by a filler for the part beyond the log end. The source has compacted records that
    /// were copied before. The batches after it are left to the next fetch, because joining them would be a copy.
    fn shorten_first(&mut self, first: &Header, tip: Tip) {
        let filler = batch::gap(tip.end, first.next_offset(), first.leader_epoch.max(tip.epoch).unwrap_or(0));
        *self = Self { salvaged_in: self.salvaged_in, ..Self::check(filler.into(), tip.end) };
    }

    /// Gives each batch without an epoch that of the batch before it, as the source's epoch table does.
    fn fill_in_epochs(&mut self, mut last: u32) {
        if self.infos.iter().all(|info| info.header.leader_epoch.is_some()) {
            return;
        }
        let (mut bytes, mut position) = (BytesMut::from(&self.bytes[..]), 0);
        for info in &mut self.infos {
            last = *info.header.leader_epoch.get_or_insert(last);
            batch::stamp(&mut bytes[position..], info.header.base_offset, last);
            position += info.len;
        }
        self.bytes = bytes.freeze();
    }
}

/// Checks the first batch, if it is all there. Also returns the bytes to store in its place, if it needed a repair.
fn check_first(bytes: &[u8], limits: &Limits) -> Result<Option<(BatchInfo, Option<Bytes>)>, BatchError> {
    // Messages of the old formats can be shorter than a header, and must not pass for a truncated batch.
    if let Some(&magic) = bytes.get(MAGIC_AT).filter(|magic| **magic != 2) {
        return Err(BatchError::Magic { magic });
    }
    if bytes.len() < Header::LEN {
        return Ok(None);
    }
    let header = Header::parse(bytes)?;
    let (size, limit) = (header.total_len(), limits.max_batch_bytes);
    if size > limit {
        return Err(BatchError::TooLarge { size, limit });
    }
    let Some(whole) = bytes.get(..size) else { return Ok(None) };
    if header.attributes.is_known() {
        return Ok(Some((batch::check(whole, limits, Origin::Cluster)?, None)));
    }
    let mut repaired = BytesMut::from(batch::clear_ignored_fields(Bytes::copy_from_slice(whole)));
    if let Some(epoch) = header.leader_epoch {
        batch::stamp(&mut repaired, header.base_offset, epoch);
    }
    Ok(Some((batch::check(&repaired, limits, Origin::Cluster)?, Some(repaired.freeze()))))
}
