//! Acknowledged records that a [fork](super::losses) has lost must be among the reported strays of each broker that had them on a sound
//! disk. The strays are read as after a power failure.
//!
//! Never: asks for a record that retention or compaction had removed before.

use super::law::{Law, holds};
use crate::node::{Node, ROOT};
use crate::process::value_of;
use crate::sometimes::Sometimes;
use crate::tally::Tally;
use broker_engine::partition::set_aside;
use bytes::Bytes;
use log::{Log, LogConfig};
use protocol::batch::{Limits, batches, records};
use protocol::ids::{BrokerId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// An offset and its value.
type Record = (u64, u64);

/// What one replica has had on its disk.
#[derive(Debug, Default)]
struct Held {
    in_log: BTreeSet<Record>,
    dropped: BTreeSet<Record>,
    /// The life of its process, and the generation and start of its log, when it was last read.
    read_in: Option<(u64, u64, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct Strays {
    /// Each partition that has been in doubt, with the acknowledged records that it has lost.
    lost: BTreeMap<TopicPartition, BTreeSet<Record>>,
    /// Those whose replicas are yet to be read.
    unread: BTreeSet<TopicPartition>,
    held: BTreeMap<(BrokerId, TopicPartition), Held>,
    /// What these have lost may be reported as a note.
    pub(super) elected_uncleanly: BTreeSet<TopicPartition>,
}

impl Held {
    /// Returns the durable records that the log has now.
    fn update(&mut self, node: &Node, at: TopicPartition) -> BTreeSet<Record> {
        let log = node.process.as_ref().and_then(|process| process.log_of(at));
        if log.is_some_and(Log::is_poisoned) {
            return BTreeSet::new();
        }
        let read = |log: &Log| node.disk.unhooked(|| records_of(log));
        let (found, state) = (log.map(read).unwrap_or_default(), state_of(node, at));
        let is_uncut = self.read_in.zip(state).is_some_and(|(was, is)| (was.0, was.1) == (is.0, is.1));
        // A truncation or a reset leaves no later record.
        let last = found.intersection(&self.in_log).max().copied();
        self.dropped.extend(self.in_log.difference(&found).filter(|gone| !is_uncut && Some(**gone) > last));
        (self.in_log, self.read_in) = (&self.in_log & &found, state);
        found.into_iter().filter(|(offset, _)| Some(*offset) < log.map(Log::durable_end)).collect()
    }
}

impl Strays {
    pub(super) fn watch(&mut self, at: TopicPartition) {
        self.lose(at, BTreeMap::new());
        // A replica was free to drop what the cluster still had.
        for (_, held) in self.held.iter_mut().filter(|((_, there), _)| *there == at) {
            held.dropped.retain(|record| self.lost[&at].contains(record));
        }
    }

    pub(super) fn watches_any(&self) -> bool {
        !self.lost.is_empty()
    }

    pub(super) fn lose(&mut self, at: TopicPartition, records: BTreeMap<u64, u64>) {
        self.lost.entry(at).or_default().extend(records);
        self.unread.insert(at);
    }

    pub(super) fn note_holders(&mut self, nodes: &BTreeMap<BrokerId, Node>) {
        for at in std::mem::take(&mut self.unread) {
            nodes.values().for_each(|node| self.note(node, at));
        }
    }

    pub(super) fn started(&mut self, node: &Node) {
        for at in self.lost.keys().copied().collect::<Vec<_>>() {
            self.note(node, at);
        }
    }

    fn note(&mut self, node: &Node, at: TopicPartition) {
        if node.process.is_some() && !node.tainted {
            let held = self.held.entry((node.id, at)).or_default();
            held.in_log = held.update(node, at);
        }
    }

    /// A broker has had its turn.
    pub(super) fn look(&mut self, node: &Node, nodes: &BTreeMap<BrokerId, Node>) {
        self.note_holders(nodes);
        let Some(process) = &node.process else { return };
        if node.tainted {
            return self.held.retain(|(id, _), _| *id != node.id);
        }
        let has_compacted = process.seen.contains(&Sometimes::SegmentCompacted);
        for ((_, at), held) in self.held.iter_mut().filter(|((id, _), it)| *id == node.id && !it.in_log.is_empty()) {
            if has_compacted || held.read_in != state_of(node, *at) {
                held.update(node, *at);
            }
        }
    }

    /// `is_wanted`: the cluster still lacks this record, and nobody has deleted its topic.
    pub(super) fn judge(
        &self,
        node: &Node,
        is_wanted: impl Fn(TopicPartition, Record) -> bool,
        tally: &mut Tally,
    ) -> Result<(), String> {
        for (&(id, at), held) in self.held.iter().filter(|((id, _), _)| *id == node.id) {
            let mut owed = &held.dropped & &self.lost[&at];
            owed.retain(|record| is_wanted(at, *record));
            if owed.is_empty() {
                continue;
            }
            let missing = &owed - &reported(node, at, self.elected_uncleanly.contains(&at));
            let what = || {
                let mut files = node.disk.files_below(&Path::new(ROOT).join("strays")).unwrap_or_default();
                files.retain(|path| path.to_string_lossy().contains(&format!("{}-{}", at.topic, at.partition)));
                let (count, first, last) = (missing.len(), missing.first(), missing.last());
                format!("{at}: broker {id} has dropped {count} records, {first:?} to {last:?}; its strays: {files:?}")
            };
            holds(Law::LostRecordsAreSetAside, missing.is_empty(), what)?;
            tally.sometimes(Sometimes::LostRecordsFoundAside);
        }
        Ok(())
    }
}

fn state_of(node: &Node, at: TopicPartition) -> Option<(u64, u64, u64)> {
    node.process.as_ref()?.log_of(at).map(|log| (node.life, log.generation(), log.start_offset()))
}

fn records_in(batch: &Bytes) -> Vec<Record> {
    let stored = records(batch, &Limits::default()).into_iter().flatten().filter_map(Result::ok);
    stored.filter_map(|it| Some((it.offset, value_of(&it.record)?))).collect()
}

fn records_of(log: &Log) -> BTreeSet<Record> {
    let batches = crate::linked::read(log, log.start_offset(), log.end_offset()).unwrap_or_default();
    batches.iter().flat_map(|(_, batch)| records_in(batch)).filter(|it| it.0 >= log.start_offset()).collect()
}

/// A partition's records in the strays that its broker counts for health.
fn reported(node: &Node, at: TopicPartition, may_be_note: bool) -> BTreeSet<Record> {
    let (mut found, mut logs, disk) = (BTreeSet::new(), BTreeSet::new(), node.disk.fork());
    let Some(data) = node.process.as_ref().map(|process| process.data()) else { return found };
    disk.crash(&mut || false);
    let is_counted = set_aside::acknowledged(data).is_ok_and(|counts| counts.contains_key(&at));
    for path in disk.files_below(&data.strays_dir()).unwrap_or_default() {
        let name = path.to_string_lossy();
        let is_finding = is_counted && path.starts_with(set_aside::acknowledged_dir(data));
        let is_reported = is_finding || (may_be_note && name.contains(".day-"));
        if !(is_reported && name.contains(&format!("/{}-{}.", at.topic, at.partition))) {
            continue;
        }
        if name.ends_with(".log") {
            logs.extend(path.parent().map(Path::to_owned));
        } else if name.ends_with(".batches") {
            let bytes = Bytes::from(disk.contents(&path).unwrap_or_default());
            found.extend(batches(&bytes).map_while(Result::ok).flat_map(|batch| records_in(&batch)));
        }
    }
    for (log, _) in logs.iter().filter_map(|dir| Log::open(Arc::new(disk.clone()), dir, LogConfig::default()).ok()) {
        found.extend(records_of(&log));
    }
    found
}
