//! Tries what damage would cost if a replica were the only copy: what a salvage brings back, and what a start says of a last write.
//!
//! Never: changes the run. Each trial has a copy of the disk, and random numbers of its own.

use super::disks::{FIRST_BATCH_AT, SECTOR};
use super::draw::stream;
use super::laws::{Law, holds};
use super::linked::read;
use super::node::Node;
use super::process::Process;
use super::random::Random;
use super::sometimes::Sometimes;
use super::world::World;
use bytes::Bytes;
use log::inspect::SegmentHeader;
use log::salvage::{DamagedFiles, Salvage};
use log::storage::Storage;
use log::storage::memory::MemStorage;
use log::{Log, LogConfig};
use protocol::batch::{Header, batches};
use protocol::ids::{BrokerId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

/// The bytes at the front of a batch that its checksum does not cover: its offset, length and leader epoch.
const UNCHECKED_BYTES: usize = 16;

/// The batches that have records, by their first offsets.
type Batches = BTreeMap<u64, Bytes>;

/// The first offset of a batch, and its bytes in its file.
type Place = (u64, Range<usize>);

impl World {
    /// Damages one sector of one sound replica of each partition, and salvages the log.
    pub(super) fn try_salvages(&mut self) -> Result<(), String> {
        let mut rng = stream(self.plan.seed, "salvages");
        for (at, state) in self.partitions().into_iter().filter(|(_, state)| !state.isr.is_empty()) {
            if let Some(node) = self.nodes.get(rng.one_of(&state.isr)).filter(|node| !node.tainted) {
                let broken =
                    |error| Law::DamageCostsWhatItTouches.broken(format!("{at} on broker {}: {error}", node.id));
                self.laws.tally.saw_if(try_salvage(node, at, &mut rng).map_err(broken)?, Sometimes::LogSalvaged);
            }
        }
        Ok(())
    }

    /// If the power failed with these bytes in a segment, a start would name the offsets that it takes for an unfinished write.
    pub(super) fn try_last_write(
        &mut self,
        id: BrokerId,
        at: TopicPartition,
        path: &Path,
        bytes: Vec<u8>,
    ) -> Result<(), String> {
        let (node, topic) = (&self.nodes[&id], self.quorum.image.topics.get(at.topic));
        let syncs = topic.is_some_and(|it| self.plan.topics.iter().any(|plan| plan.name == it.name && plan.is_sync()));
        let Some(process) = node.process.as_ref().filter(|_| syncs && !node.tainted) else { return Ok(()) };
        let disk = node.disk.fork();
        disk.set_capacity(None);
        disk.damage(path, bytes).map_err(|error| error.to_string())?;
        disk.crash(&mut || true);
        let started = Process::start(process.setup, &disk, Arc::default())?;
        let [from, to] = [&started, process].map(|it| it.log_of(at).map_or(0, Log::end_offset));
        if !started.is_whole(at) || from >= to {
            return Ok(());
        }
        self.laws.tally.sometimes(Sometimes::LastWriteNamed);
        let strays = started.data().strays().map_err(|error| error.to_string())?;
        let name = format!("/{}-{}.{from}-{to}.", at.topic, at.partition);
        let is_named = strays
            .iter()
            .filter(|path| path.extension().is_some_and(|it| it == "torn"))
            .any(|path| path.to_string_lossy().contains(&name));
        holds(Law::DamageCostsWhatItTouches, is_named, || {
            format!("{at}: broker {id} loses {from}..{to}, and keeps {strays:?}")
        })
    }
}

/// The position after the last readable batch that the end mark of a segment covers, or 0. What follows counts as the last write.
pub(super) fn marked_bytes(disk: MemStorage, segment: &Path) -> u64 {
    let (storage, mut end): (Arc<dyn Storage>, _) = (Arc::new(disk), 0);
    let dir = segment.parent().expect("a segment is in the directory of its log");
    let inspected = log::inspect::inspect(&storage, dir, &mut |batch| {
        if batch.file == segment && !batch.above_mark {
            end = batch.position + batch.bytes.len() as u64;
        }
    });
    inspected.map_or(0, |_| end)
}

/// Returns whether the damage has touched a batch.
fn try_salvage(node: &Node, at: TopicPartition, rng: &mut Random) -> Result<bool, Box<dyn Error>> {
    let Some((dir, log)) = node.process.as_ref().and_then(|it| Some((it.dir_of(at), it.log_of(at)?))) else {
        return Ok(false);
    };
    let Some(segment) = rng.shuffled(&log.segments()).pop() else { return Ok(false) };
    let places = places(log, segment.base..segment.next)?;
    if places.is_empty() {
        return Ok(false);
    }
    let (disk, path) = (node.disk.fork(), dir.join(format!("{:020}.log", segment.base)));
    let sound = disk.contents(&path)?;
    let (mut bytes, target) = (sound.clone(), rng.one_of(&places).1.clone());
    let position = match rng.below(5) {
        0 => usize::try_from(rng.below(SECTOR))?,
        1 | 2 => target.start + usize::try_from(rng.below(Header::LEN as u64))?,
        _ => target.start + usize::try_from(rng.below(target.len() as u64))?,
    };
    let (is_flip, sector) = (rng.chance(50), usize::try_from(SECTOR)?);
    if is_flip {
        bytes[position] ^= 1 << rng.below(8);
    } else {
        bytes.iter_mut().skip(position / sector * sector).take(sector).for_each(|byte| *byte = 0);
    }
    let is_hit = |place: &Range<usize>| bytes[place.clone()] != sound[place.clone()];
    let touched: BTreeSet<u64> = places.iter().filter(|(_, place)| is_hit(place)).map(|(base, _)| *base).collect();
    let first_hit = places.iter().find(|(_, place)| is_hit(place));
    let leaves_only_zeros = first_hit.is_some_and(|(_, place)| bytes[place.start..].iter().all(|byte| *byte == 0));
    let marked = if segment.finalized { u64::MAX } else { marked_bytes(disk.fork(), &path) };
    let unmarked = places.iter().filter(|(_, place)| place.start as u64 >= marked);
    let last_write = unmarked.map(|(base, _)| *base).find(|base| touched.contains(base));
    disk.damage(&path, bytes)?;

    let (storage, to): (Arc<dyn Storage>, _) = (Arc::new(disk), Path::new("/salvaged"));
    let files = DamagedFiles::open(&storage, &dir)?;
    let mut report = files.examine()?;
    files.write(&report, to)?.close_clean()?;
    // Nothing shows a last write of which only zeros are left.
    report.is_end_known &= !leaves_only_zeros;
    let (salvaged, _) = Log::open(storage.clone(), to, LogConfig::default())?;
    let covers_epochs = SegmentHeader::parse(&sound).is_some_and(|header| header.covers_epochs());
    judge(&contents(log)?, &touched, last_write, covers_epochs, &contents(&salvaged)?, &report).map_err(|what| {
        let damage = if is_flip { "a flipped bit" } else { "an erased sector" };
        format!("{what}, after {damage} at {position} in {segment:?} has touched {touched:?}: {report:?}")
    })?;
    Ok(!touched.is_empty())
}

/// The places of the batches of a segment.
fn places(log: &Log, offsets: Range<u64>) -> Result<Vec<Place>, Box<dyn Error>> {
    let (mut position, mut places) = (usize::try_from(FIRST_BATCH_AT)?, Vec::new());
    for batch in batches(&log.read_stored(offsets.start, 1 << 30, offsets.end)?) {
        let header = Header::parse(&batch?)?;
        places.push((header.base_offset, position..position + header.total_len()));
        position += header.total_len();
    }
    Ok(places)
}

fn contents(log: &Log) -> Result<Batches, String> {
    let all = read(log, log.start_offset(), log.end_offset())?.into_iter();
    Ok(all.filter(|(header, _)| header.record_count > 0).map(|(header, batch)| (header.base_offset, batch)).collect())
}

/// Whether the batch at `base` belongs to a transaction that has no marker before `offset`.
fn is_open_at(log: &Batches, base: u64, offset: u64) -> bool {
    let mut headers = log.range(base..offset.max(base)).filter_map(|(_, batch)| Header::parse(batch).ok());
    let Some(first) = headers.next().filter(|first| first.attributes.is_transactional()) else { return false };
    !headers.any(|later| later.producer_id == first.producer_id && later.attributes.is_control())
}

/// `last_write` is the first touched batch that no end mark covers.
fn judge(
    before: &Batches,
    touched: &BTreeSet<u64>,
    last_write: Option<u64>,
    covers_epochs: bool,
    after: &Batches,
    report: &Salvage,
) -> Result<(), String> {
    let is_unmarked = |base: &u64| last_write.is_some_and(|first| first <= *base);
    let names = |ranges: &[Range<u64>], base: u64| ranges.iter().any(|it| it.contains(&base.max(report.offsets.start)));
    for (base, batch) in after {
        if names(&report.lost, *base) && report.aborts.iter().any(|abort| abort.offset == *base) {
            continue;
        }
        // Unless checksums cover epochs, only the hash in an end mark does, so the report has to name the batches without one.
        let may_differ =
            !covers_epochs && touched.contains(base) && is_unmarked(base) && names(&report.unconfirmed, *base);
        let from = if may_differ { UNCHECKED_BYTES } else { 0 };
        if before.get(base).is_none_or(|old| old[from..] != batch[from..]) {
            return Err(format!("the batch at {base} is not the original"));
        }
    }
    for base in before.keys().filter(|base| !after.contains_key(base)) {
        let is_open = touched.first().is_some_and(|damage| is_open_at(before, *base, *damage));
        let is_left_out = is_open && names(&report.undecided, *base);
        let is_lost = touched.contains(base) && names(&report.lost, *base);
        let is_last_write = !report.is_end_known && *base >= report.offsets.end && is_unmarked(base);
        if !(is_left_out || is_lost || is_last_write) {
            return Err(format!("the batch at {base} is missing"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_salvage_may_lose_only_what_is_touched_and_named_and_may_add_nothing() {
        let log = |bases: &[u64]| bases.iter().map(|base| (*base, Bytes::from_static(b"batch"))).collect::<Batches>();
        let passes = |left: &[u64], lost: Range<u64>| {
            let report = Salvage { lost: vec![lost], ..Salvage::default() };
            judge(&log(&[0, 1, 2]), &[1].into(), None, true, &log(left), &report).is_ok()
        };
        assert!(passes(&[0, 2], 1..2));
        assert!(!passes(&[0, 2], 5..6) && !passes(&[0], 1..3) && !passes(&[0, 2, 3], 1..2));
    }
}
