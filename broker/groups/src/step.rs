//! One step of a coordinator: what the deciding code may ask, and what it has decided so far.

use crate::change::Change;
use crate::ids::Ids;
use crate::limits::BATCH_BYTES;
use crate::requests::{Effect, Now, Record, RequestId, Response};
use crate::settings::Settings;
use crate::topics::Topics;

pub(crate) struct Step<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) topics: &'a dyn Topics,
    pub(crate) now: Now,
    pub(crate) ids: &'a mut Ids,
    /// The group that this step is for.
    pub(crate) group: String,
    /// Whether the coordinator has no room for more groups, members and offsets.
    pub(crate) is_full: bool,
    /// The earliest deadline that this step has set for the group.
    pub(crate) wake: Option<u64>,
    /// Whether members came, went or changed, so that their memory has to be counted again.
    pub(crate) changed_members: bool,
    /// Whether the group may read other topics, or has looked at them.
    pub(crate) changed_topics: bool,
    /// Whether committed offsets were written or deleted.
    pub(crate) changed_offsets: bool,
    batches: Vec<Vec<Record>>,
    batch_bytes: usize,
    replies: Vec<Effect>,
}

impl<'a> Step<'a> {
    pub(crate) fn new(settings: &'a Settings, topics: &'a dyn Topics, now: Now, ids: &'a mut Ids) -> Self {
        let (group, batches, replies) = (String::new(), Vec::new(), Vec::new());
        let (is_full, changed_members, changed_topics, wake, batch_bytes) = (false, false, false, None, 0);
        Self {
            settings,
            topics,
            now,
            ids,
            group,
            is_full,
            wake,
            changed_members,
            changed_topics,
            changed_offsets: false,
            batches,
            batch_bytes,
            replies,
        }
    }

    /// Adds a record to the batch. The caller applies the change.
    pub(crate) fn record(&mut self, change: &Change) {
        self.changed_members |=
            !matches!(change, Change::Offset(..) | Change::DeletedTopicOffset(..) | Change::Pending(..));
        self.changed_topics |= matches!(change, Change::Member(..) | Change::Expression(..) | Change::Epoch(_));
        self.changed_offsets |= matches!(change, Change::Offset(..) | Change::DeletedTopicOffset(..));
        let record = change.record(&self.group);
        self.batch_bytes += record.key.len() + record.value.as_ref().map_or(0, |value| value.len());
        if self.batches.is_empty() {
            self.batches.push(Vec::new());
        }
        self.batches.last_mut().expect("one was pushed if there was none").push(record);
    }

    /// Marks a point at which the records may be split into separate batches.
    pub(crate) fn may_split(&mut self) {
        if self.batch_bytes >= BATCH_BYTES {
            self.batches.push(Vec::new());
            self.batch_bytes = 0;
        }
    }

    /// Answers once everything up to this step is committed.
    pub(crate) fn reply(&mut self, id: RequestId, response: Response) {
        self.replies.push(Effect::Reply(id, response));
    }

    /// Answers at once.
    pub(crate) fn reply_now(&mut self, id: RequestId, response: Response) {
        self.replies.push(Effect::ReplyNow(id, response));
    }

    /// Returns the time `ms` from now, and schedules a step for the group at that time.
    pub(crate) fn after(&mut self, ms: u64) -> u64 {
        let time = self.now.mono.saturating_add(ms);
        self.wake_at(time);
        time
    }

    /// Gives the group a step at this time.
    pub(crate) fn wake_at(&mut self, time: u64) {
        self.wake = Some(self.wake.map_or(time, |wake| wake.min(time)));
    }

    pub(crate) fn effects(self) -> Vec<Effect> {
        let appends = self.batches.into_iter().filter(|batch| !batch.is_empty()).map(Effect::Append);
        appends.chain(self.replies).collect()
    }
}

/// A timeout as clients send it.
pub(crate) fn millis(timeout: i32) -> u64 {
    u64::try_from(timeout).unwrap_or(0)
}
