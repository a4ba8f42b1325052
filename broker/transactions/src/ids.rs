//! The blocks of unused producer ids that this coordinator has been given.

use crate::limits::PRODUCER_IDS_MIN;
use std::ops::Range;

#[derive(Debug, Default)]
pub(crate) struct ProducerIds {
    ranges: Vec<Range<i64>>,
    /// Whether more were asked for and have not come.
    is_requested: bool,
}

impl ProducerIds {
    pub(crate) fn add(&mut self, ids: Range<i64>) {
        self.is_requested = false;
        self.ranges.push(ids);
    }

    pub(crate) fn discard(&mut self) {
        self.ranges.clear();
    }

    pub(crate) fn take(&mut self) -> Option<i64> {
        self.ranges.retain(|ids| !ids.is_empty());
        self.ranges.first_mut()?.next()
    }

    /// Whether few ids are left and no more have been requested. Returns true only once for each refill.
    pub(crate) fn should_request_more(&mut self) -> bool {
        let left = self.ranges.iter().map(|ids| ids.end.saturating_sub(ids.start)).fold(0, i64::saturating_add);
        let is_short = usize::try_from(left).is_ok_and(|left| left < PRODUCER_IDS_MIN);
        is_short && !std::mem::replace(&mut self.is_requested, true)
    }
}
