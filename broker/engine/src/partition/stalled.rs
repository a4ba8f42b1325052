//! Detects hanging transactions: their markers were lost, as in an unclean election, and no coordinator has said what
//! became of them. They block `read_committed` readers.

use protocol::ids::Millis;

use super::Partition;
use crate::limits::TRANSACTION_OVERDUE_MS;
use broker_replica::lease::Now;

/// The oldest open transaction of a partition that is led here.
#[derive(Debug, Default)]
pub(super) struct OpenTransaction {
    /// Its first offset.
    first: Option<u64>,
    /// When it was seen first.
    since: Millis,
    pub(super) is_stalled: bool,
}

impl Partition {
    /// To be called about once a minute. `timeout_max_ms`: the longest that a transaction may be open.
    pub(super) fn watch_transactions(&mut self, timeout_max_ms: Millis, now: Now) {
        let (first, open) = (self.replica.first_open_transaction(), &mut self.open_transaction);
        if first != open.first {
            *open = OpenTransaction { first, since: now.at, is_stalled: false };
        }
        let is_stalled =
            first.is_some() && now.at.saturating_sub(open.since) >= timeout_max_ms + TRANSACTION_OVERDUE_MS;
        if is_stalled && !std::mem::replace(&mut open.is_stalled, is_stalled) {
            tracing::warn!(partition = %self.at, offset = first, "a transaction does not end, and readers of committed records wait: `kafka-transactions find-hanging` names it, and `abort` ends it");
        }
    }
}
