//! Writes a valid history step by step, as a cluster would, and remembers its logs. Cut `n` has the time `n` seconds on all clocks.

use super::{MemoryStore, TestHost, batch, block_on, keys, partition};
use crate::chain::CutOutcome;
use crate::completion::{Completion, Verdict};
use crate::history::Archive;
use crate::limits::MAP_SECTION_BYTES;
use crate::pb;
use crate::rows::{end_of, stored_offset, tail_base};
use crate::state::State;
use bytes::Bytes;
use protocol::ids::TopicPartition;
use protocol::rpc::pb::cuts::v1::{CommittedOffset, GroupOffsets, Inexact};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

#[derive(Debug, Default)]
struct Log {
    /// Each with its end.
    batches: Vec<(u64, Vec<u8>)>,
    row: pb::Row,
    stretches: Vec<pb::Stretch>,
}

impl Log {
    fn read(&self, offsets: Range<u64>) -> Vec<u8> {
        let within = self.batches.iter().filter(|(end, _)| *end > offsets.start && *end <= offsets.end);
        within.flat_map(|(_, bytes)| bytes).copied().collect()
    }
}

#[derive(Debug)]
pub struct Scribe {
    pub archive: Archive,
    pub store: Arc<MemoryStore>,
    /// The next cut has it.
    pub catalog: pb::Catalog,
    pub state: State,
    /// The next cut takes it.
    pub inexact: Option<Inexact>,
    /// For how many rounds cuts say that uploads may still be under way.
    pub open_rounds: u64,
    /// Added to the time that archivists have run, and to the store's clock.
    pub extra_elapsed_ms: u64,
    pub store_ahead_ms: u64,
    /// The spare that the next cut will have. None: there are neither spares nor stand-ins, as in release 0.3.
    pub spare: Option<Bytes>,
    logs: BTreeMap<TopicPartition, Log>,
    groups: BTreeMap<String, GroupOffsets>,
    pending: Vec<Completion>,
    mapped: u64,
}

impl Scribe {
    /// An encrypted history has `keys(1)`.
    pub fn new(is_encrypted: bool) -> Scribe {
        let store = MemoryStore::new();
        let history = pb::History { id: vec![7; 16].into(), cluster_id: "cluster".to_owned(), began_ms: 0 };
        let created = Archive::create(store.clone(), keys(1), TestHost::new(1), history, is_encrypted);
        Scribe {
            archive: block_on(created).expect("an empty store takes a history"),
            store,
            catalog: pb::Catalog::default(),
            state: State::default(),
            inexact: None,
            open_rounds: 0,
            extra_elapsed_ms: 0,
            store_ahead_ms: 0,
            spare: None,
            logs: BTreeMap::new(),
            groups: BTreeMap::new(),
            pending: Vec::new(),
            mapped: 0,
        }
    }

    pub fn create_topic(&mut self, topic: u8, name: &str, partitions: u32) {
        let (id, name) = (vec![topic; 16].into(), name.to_owned());
        self.catalog.topics.push(pb::CatalogTopic { id, name, partitions, replicas: 1, ..Default::default() });
        for number in 0..partitions {
            let (end, copy) = (Some(pb::Position::default()), Some(pb::Copy::default()));
            let row = pb::Row { partition: number, end, copy, ..Default::default() };
            self.logs.insert(partition(topic, number), Log { row, ..Log::default() });
        }
    }

    /// Deletes and purges it.
    pub fn remove_topic(&mut self, topic: u8) {
        self.catalog.topics.retain(|entry| entry.id[0] != topic);
        self.logs.retain(|at, _| at.topic != partition(topic, 0).topic);
    }

    /// The row that the next cut will have. Batches get its leader epoch.
    pub fn row(&mut self, at: TopicPartition) -> &mut pb::Row {
        &mut self.log_mut(at).row
    }

    /// Appends one batch.
    pub fn produce(&mut self, at: TopicPartition, records: u32) {
        let log = self.log_mut(at);
        let (base, epoch) = (end_of(&log.row), log.row.leader_epoch);
        let offset = base + u64::from(records);
        log.batches.push((offset, batch(base, records, epoch)));
        log.row.end = Some(pb::Position { offset, epoch: Some(epoch) });
    }

    /// Stores all that is not stored, in one pack.
    pub fn upload(&mut self) {
        let round = self.round();
        let mut pack = self.archive.new_pack(round);
        for (at, log) in &mut self.logs {
            let mut copy = log.row.copy.take().unwrap_or_default();
            let stored = stored_offset(&copy);
            let batches = log.read(stored..end_of(&log.row));
            if !batches.is_empty() {
                if stored == tail_base(&copy) {
                    copy.tail_since = round;
                }
                log.row.places.extend(pack.add(*at, &batches, stored).expect("batches of a log"));
                (copy.stored, copy.tail_bytes) = (log.row.end, copy.tail_bytes + batches.len() as u64);
            }
            log.row.copy = Some(copy);
        }
        block_on(self.archive.write_pack(pack)).expect("the store takes a pack");
    }

    /// Seals what the last cut has stored, and forgets the stretches below the log start.
    pub fn seal(&mut self, at: TopicPartition) {
        let (round, archive) = (self.round(), self.writer());
        let written = self.state.row(at).and_then(|row| row.copy.clone()).expect("a cut has the partition");
        let log = self.log_mut(at);
        let (base, end, start) = (tail_base(&written), stored_offset(&written), log.row.start);
        let (batches, mut pack) = (log.read(base..end), archive.new_pack(round));
        let places = pack.add(at, &batches, base).expect("batches of a log");
        block_on(archive.write_pack(pack)).expect("the store takes a pack");
        log.stretches.retain(|stretch| stretch.end > start);
        let (topic_id, earlier) = (Bytes::copy_from_slice(at.topic.0.as_bytes()), log.stretches.clone());
        let index = pb::Index { topic_id, partition: at.partition, places, aborted: Vec::new(), earlier };
        let index = Some(block_on(archive.write_index(round, &index)).expect("the store takes an index"));
        let bytes = batches.len() as u64;
        log.stretches.push(pb::Stretch { index: index.clone(), base, end, bytes, max_timestamp: end as i64 - 1 });
        let copy = log.row.copy.get_or_insert_default();
        (copy.first, copy.index, copy.sealed, copy.tail_since) = (log.stretches[0].base, index, written.stored, round);
        (copy.sealed_bytes, copy.tail_bytes) =
            (log.stretches.iter().map(|stretch| stretch.bytes).sum(), copy.tail_bytes - bytes);
    }

    pub fn commit(&mut self, group: &str, at: TopicPartition, offset: i64) {
        let (topic_id, partition) = (Bytes::copy_from_slice(at.topic.0.as_bytes()), at.partition);
        let entry = self.groups.entry(group.to_owned()).or_default();
        group.clone_into(&mut entry.group);
        entry.offsets.retain(|old| old.topic_id != topic_id || old.partition != partition);
        entry.offsets.push(CommittedOffset { topic_id, partition, offset, leader_epoch: -1, metadata: String::new() });
    }

    /// Writes the next cut, and returns its number. The first one is always full.
    pub fn cut(&mut self, is_full: bool) -> u64 {
        let (number, mut cut) = (self.round(), self.next_cut(is_full));
        let catalog = Arc::new(self.catalog.clone());
        if number == 1 || catalog != *self.state.catalog() {
            cut.catalog = Some(block_on(self.writer().write_catalog(number, &catalog)).expect("a valid catalog"));
        }
        let mut next = self.state.clone();
        next.apply(&cut, [0; 32], 0, Some(catalog.clone())).expect("the next cut");
        self.pending.iter_mut().for_each(|completion| completion.apply(&cut));
        self.pending.extend(cut.inexact.is_none().then(|| Completion::new(&next)));
        if let Some(done) = self.pending.iter().rfind(|completion| completion.verdict() == Verdict::Complete) {
            (cut.complete, cut.complete_time_ms) = (done.cut().number, done.cut().time_ms);
        }
        self.pending.retain(|completion| completion.cut().number > cut.complete);
        let encoded = self.archive.encode_cut(&cut, self.spare.as_deref().unwrap_or_default()).expect("a valid cut");
        self.spare = self.spare.take().map(|_| encoded.message.clone());
        self.store.set_time(cut.time_ms + self.store_ahead_ms);
        assert_eq!(block_on(self.archive.write_cut(&encoded)), Ok(CutOutcome::Written));
        self.state.apply(&cut, encoded.hash, encoded.size, Some(catalog)).expect("the next cut");
        number
    }

    /// Writes a map of the cuts since the last one.
    pub fn map(&mut self) {
        let mapped = block_on(self.archive.map_cuts(self.mapped + 1..=self.state.head().number, MAP_SECTION_BYTES));
        self.mapped = mapped.expect("the store takes a map").upto;
    }

    /// All batches that were produced.
    pub fn log(&self, at: TopicPartition) -> Vec<u8> {
        self.batches(at, 0..u64::MAX)
    }

    /// The batches that end within these offsets, or with them.
    pub fn batches(&self, at: TopicPartition, offsets: Range<u64>) -> Vec<u8> {
        self.logs.get(&at).map(|log| log.read(offsets)).unwrap_or_default()
    }

    fn next_cut(&mut self, is_full: bool) -> pb::Cut {
        let (number, head) = (self.round(), self.state.head());
        let is_full = is_full || number == 1;
        let mut topics = Vec::new();
        for topic in self.logs.keys().map(|at| at.topic).collect::<BTreeSet<_>>() {
            let logs = self.logs.iter().filter(|(at, _)| at.topic == topic);
            let changed = logs.filter(|(at, log)| is_full || self.state.row(**at) != Some(&log.row));
            let rows = changed.map(|(_, log)| log.row.clone()).collect();
            topics.push(pb::TopicRows { topic_id: Bytes::copy_from_slice(topic.0.as_bytes()), rows });
        }
        self.logs.values_mut().for_each(|log| log.row.places.clear());
        let groups =
            self.groups.values().filter(|group| is_full || self.state.groups().get(&group.group) != Some(*group));
        pb::Cut {
            number,
            time_ms: number * 1000,
            elapsed_ms: number * 1000 + self.extra_elapsed_ms,
            previous: if number == 1 { Bytes::new() } else { Bytes::copy_from_slice(&self.state.hash()) },
            full: if is_full { number } else { head.full },
            oldest_round: head.oldest_round.max((number + 1).saturating_sub(self.open_rounds)),
            inexact: self.inexact.take(),
            mapped: self.mapped,
            topics,
            groups: groups.cloned().collect(),
            ..head.clone()
        }
    }

    fn writer(&self) -> Archive {
        if self.spare.is_some() { self.archive.clone() } else { self.archive.without_stand_ins() }
    }

    fn round(&self) -> u64 {
        self.state.head().number + 1
    }

    fn log_mut(&mut self, at: TopicPartition) -> &mut Log {
        self.logs.get_mut(&at).expect("the partition of a topic that was created")
    }
}
