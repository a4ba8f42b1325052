//! What a broker process remembers of a restore, for the overseer's surveys. All of it can be found out again.

use archive::Chosen;
use parking_lot::Mutex;
use protocol::error::ApiError;
use protocol::ids::{LeaderEpoch, RestoreId, TopicPartition};
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::archivist::v1::{PartitionRestored, RestoreSurvey, SkippedRange};
use protocol::rpc::pb::cuts::v1::TopicEnds;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::limits::PARTITION_SKIPS_NAMED_MAX;

#[derive(Debug, Default)]
pub(crate) struct Note {
    /// The leader epoch in which everything was appended, committed and trimmed.
    pub(crate) filled_in: Option<LeaderEpoch>,
    pub(crate) error: Option<ApiError>,
    /// The leader epoch that `read` and `has_skipped` are about.
    read_in: Option<LeaderEpoch>,
    /// How far any pass has come.
    pub(crate) read: u64,
    /// Whether any pass has left something out. Its appends may have reached the log or not.
    has_skipped: bool,
    /// The end of each skipped range, by its base. No two touch.
    skipped: BTreeMap<u64, u64>,
}

impl Note {
    /// Begins a pass that skips damage, and finds all holes anew. Returns the offset below which the log is known to have none.
    pub(crate) fn begin_pass(&mut self, epoch: LeaderEpoch, log_end: u64) -> u64 {
        if self.read_in.replace(epoch) != Some(epoch) {
            (self.read, self.has_skipped) = (0, false);
        }
        self.filled_in = None;
        self.skipped.clear();
        if self.has_skipped || self.read < log_end { 0 } else { log_end }
    }

    /// Ranges that touch or overlap count as one.
    pub(crate) fn skip(&mut self, mut base: u64, mut end: u64) {
        self.has_skipped = true;
        while let Some((&first, &last)) = self.skipped.range(..=end).next_back().filter(|(_, last)| **last >= base) {
            self.skipped.remove(&first);
            (base, end) = (base.min(first), end.max(last));
        }
        self.skipped.insert(base, end);
    }
}

#[derive(Debug, Default)]
pub(crate) struct RestoreNotes {
    restore: RestoreId,
    /// The cut, so that a change of leaders does not cost reading it again.
    pub(crate) chosen: Option<Arc<Chosen>>,
    /// What holds up all partitions.
    pub(crate) error: Option<ApiError>,
    pub(crate) partitions: BTreeMap<TopicPartition, Note>,
}

impl RestoreNotes {
    pub(crate) fn of(&mut self, at: TopicPartition) -> &mut Note {
        self.partitions.entry(at).or_default()
    }
}

/// Shared by a broker's fills and its answers to surveys. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Notes(Arc<Mutex<RestoreNotes>>);

impl Notes {
    /// Forgets any other restore first.
    pub(crate) fn with<T>(&self, restore: RestoreId, work: impl FnOnce(&mut RestoreNotes) -> T) -> T {
        let mut notes = self.0.lock();
        if notes.restore != restore {
            *notes = RestoreNotes { restore, ..RestoreNotes::default() };
        }
        work(&mut notes)
    }

    /// Says why the broker cannot even begin to fill.
    pub fn fail(&self, restore: RestoreId, error: ApiError) {
        self.with(restore, |notes| notes.error = Some(error));
    }

    /// Frees the memory of a restore that has ended.
    pub fn clear(&self) {
        *self.0.lock() = RestoreNotes::default();
    }

    /// The answer to `SurveyRestore`, given the ends of the partitions that the broker leads.
    pub fn survey(&self, restore: RestoreId, ends: Vec<TopicEnds>) -> RestoreSurvey {
        let guard = self.0.lock();
        let (notes, nothing) = (Some(&*guard).filter(|notes| notes.restore == restore), Note::default());
        let error = notes.and_then(|notes| notes.error.clone()).map(Into::into);
        let mut survey = RestoreSurvey { partitions: Vec::new(), error };
        for ends in ends {
            let Ok(topic) = topic_id(&ends.topic_id) else { continue };
            for end in ends.partitions {
                let at = TopicPartition { topic, partition: end.partition };
                let note = notes.and_then(|notes| notes.partitions.get(&at)).unwrap_or(&nothing);
                let ranges = note.skipped.iter().map(|(base, end)| SkippedRange { base: *base, end: *end });
                survey.partitions.push(PartitionRestored {
                    topic_id: ends.topic_id.clone(),
                    is_filled: note.filled_in == Some(LeaderEpoch(end.leader_epoch)),
                    end: Some(end),
                    error: note.error.clone().map(Into::into),
                    skipped: ranges.take(PARTITION_SKIPS_NAMED_MAX).collect(),
                    skipped_records: note.skipped.iter().map(|(base, end)| end - base).sum(),
                });
            }
        }
        survey
    }
}
