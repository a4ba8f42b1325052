//! Looks at a process from outside: roles, ends, contents. Changes nothing.

use super::Process;
use super::serve::value_of;
use crate::laws::Contents;
use crate::wire::Wish;
use broker_engine::partition::{Partition, log_config};
use broker_membership::lifecycle::state::Phase;
use log::data_dir::DataDir;
use log::storage::memory::MemStorage;
use log::{Journal, JournalConfig, Log};
use protocol::batch::{Header, Limits, batches, records};
use protocol::ids::{Millis, TopicPartition};
use std::path::PathBuf;
use std::sync::Arc;

impl Process {
    /// How often logs were truncated or reset here.
    pub(crate) fn truncations(&self) -> u64 {
        self.truncations
    }

    /// The partition that runs here, if it does.
    pub(crate) fn partition(&self, at: TopicPartition) -> Option<&Partition> {
        self.core.partition(at)
    }

    /// Whether a replica that runs here knows its log to be damaged.
    pub(crate) fn is_damaged(&self, at: TopicPartition) -> bool {
        let moment = self.setup.clock.shows(0);
        let described = self.core.partition(at).map(|p| p.replica().describe(moment));
        described.is_some_and(|replica| replica.notes.iter().any(|note| note.contains("damaged")))
    }

    /// Whether the start found nothing missing or damaged of it.
    pub(crate) fn is_whole(&self, at: TopicPartition) -> bool {
        self.restart_state.found.get(&at).is_none_or(|found| found.whole)
    }

    /// Partitions in which the start found something missing or damaged.
    pub(crate) fn found_wanting(&self) -> impl Iterator<Item = TopicPartition> + '_ {
        self.restart_state.found.iter().filter(|(_, found)| !found.whole).map(|(at, _)| *at)
    }

    /// Whether the registry had the partition as set aside before this start.
    pub(crate) fn was_set_aside(&self, at: TopicPartition) -> bool {
        self.set_aside.contains(&broker_engine::disk::registry_writer::key(at))
    }

    /// It has asked to leave.
    pub(crate) fn wants_to_leave(&self) -> bool {
        matches!(self.lifecycle.phase(), Phase::ShuttingDown | Phase::Stopped)
    }

    /// It stops at the end of this turn, so its disk may show changes that its logs in memory do not.
    pub(crate) fn is_dying(&self) -> bool {
        self.wishes.iter().any(|wish| matches!(wish, Wish::Dead(_)))
    }

    /// Where it is in its life, and with its metadata.
    pub(crate) fn stands(&self) -> String {
        let (phase, feed) = (self.lifecycle.phase(), &self.feed);
        format!("{phase:?}, image {}, stream {} of source {}", self.image().batch_no, feed.stream, feed.source)
    }

    /// Whether its lease still runs, on its own clock.
    pub(crate) fn lease_runs(&self, now: Millis) -> bool {
        self.now(now).permits(broker_replica::lease::Guard::Lease)
    }

    /// The log of a partition, if it runs or was recovered.
    pub(crate) fn log_of(&self, at: TopicPartition) -> Option<&Log> {
        self.core.log_of(at).or_else(|| Some(self.core.io.lent.get(&at)?.0.log()))
    }

    pub(crate) fn data(&self) -> &DataDir {
        &self.data
    }

    pub(crate) fn holds_reserve(&self) -> bool {
        self.reserve.is_held()
    }

    /// Where the log would end if power failed now and only what was synced remained.
    pub(crate) fn after_power_cut(&self, at: TopicPartition, disk: &MemStorage) -> Result<u64, String> {
        let copy = disk.fork();
        copy.crash(&mut || false);
        self.would_find(at, &copy)
    }

    /// The directory of a partition's log.
    pub(crate) fn dir_of(&self, at: TopicPartition) -> PathBuf {
        self.data.partition_dir(at.topic.0, at.partition)
    }

    /// Where a start would find the log to end on this copy of the disk; `Err`: it would find damage.
    pub(crate) fn would_find(&self, at: TopicPartition, copy: &MemStorage) -> Result<u64, String> {
        copy.set_capacity(None);
        let config = log_config(&self.image().topic_config(at.topic));
        let (storage, dir) = (Arc::new(copy.clone()), self.dir_of(at));
        // As a start does: the last of it may be in the flush journal only.
        let journal = Journal::new(storage.clone(), self.data.root(), JournalConfig::default());
        let doubt = journal.replay_one(&dir).map_err(|e| e.to_string())?;
        if !doubt.is_none() {
            return Err(format!("{doubt:?}"));
        }
        let opened = Log::open(storage, &dir, config).map_err(|e| e.to_string())?;
        Ok(opened.0.end_offset())
    }

    /// Log end and high watermark, to see whether everything has settled.
    pub(crate) fn ends(&self, at: TopicPartition) -> Option<(u64, u64)> {
        let replica = self.core.partition(at)?.replica();
        Some((replica.log_end(), replica.high_watermark()))
    }

    /// What every replica here says of itself, for the text of a failure.
    pub(crate) fn describe(&self, now: Millis) -> Vec<String> {
        let (id, now) = (self.setup.id, self.setup.clock.shows(now));
        let text = |p: &Partition| format!("broker {id} {}: {:?}", p.at(), p.replica().describe(now));
        self.core.partitions().map(text).collect()
    }

    /// Every value in the log below its high watermark. A new leader that does not know that yet serves no read beyond what it
    /// knows, and will commit all that it has.
    pub(crate) fn contents(&self, at: TopicPartition) -> Result<Contents, String> {
        let Some(partition) = self.core.partition(at) else { return Ok(Contents::new()) };
        let upto = partition.replica().wire_state().high_watermark.unwrap_or(partition.log().end_offset());
        let mut next = partition.log().start_offset();
        let mut contents = Contents::new();
        while next < upto {
            let bytes = partition.log().read(next, 1 << 20, upto, true).map_err(|e| format!("{at}: {e}"))?;
            if bytes.is_empty() {
                break;
            }
            for batch in batches(&bytes) {
                let batch = batch.map_err(|e| format!("{at}: {e}"))?;
                for stored in records(&batch, &Limits::default()).map_err(|e| format!("{at}: {e}"))? {
                    let stored = stored.map_err(|e| format!("{at}: {e}"))?;
                    let value = value_of(&stored.record);
                    contents.insert(stored.offset, value.ok_or_else(|| format!("{at}: a value that nobody wrote"))?);
                }
                next = Header::parse(&batch).map_err(|e| format!("{at}: {e}"))?.next_offset();
            }
        }
        Ok(contents)
    }
}
