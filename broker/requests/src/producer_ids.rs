//! Gives out the ids of idempotent producers.
//!
//! An id is made of this process's broker epoch and a counter. Each broker epoch belongs to one process for ever, so no
//! id is given out twice, and nothing has to be stored.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::BrokerEpoch;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::sync::watch;

/// Gives out producer ids. Clones share the counter.
#[derive(Debug, Clone)]
pub struct ProducerIds {
    registered: watch::Receiver<Option<BrokerEpoch>>,
    given: Arc<AtomicU32>,
}

impl ProducerIds {
    /// For the process whose broker epoch `registered` shows once it has one.
    pub fn new(registered: watch::Receiver<Option<BrokerEpoch>>) -> Self {
        Self { registered, given: Arc::default() }
    }

    pub fn next(&self) -> Result<i64, ApiError> {
        self.take(1).map(|ids| ids.start)
    }

    /// Allocates `count` consecutive ids.
    pub fn take(&self, count: u32) -> Result<Range<i64>, ApiError> {
        let Some(BrokerEpoch(epoch)) = *self.registered.borrow() else {
            let text = "this broker is not registered yet: ask again or ask another";
            return Err(ApiError::new(ErrorCode::LeaderNotAvailable, text));
        };
        let counted = self.given.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |given| given.checked_add(count));
        let epoch = i64::try_from(epoch).ok().and_then(|epoch| epoch.checked_mul(1 << 32));
        let first = epoch.zip(counted.ok()).map(|(epoch, counted)| epoch + i64::from(counted));
        let ids = first.map(|first| first..first + i64::from(count));
        ids.ok_or_else(|| ApiError::new(ErrorCode::Overloaded, "this broker has no producer ids left: restart it"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_producer_id_is_given_out_twice_and_none_before_the_registration() {
        let registered = watch::Sender::new(None);
        let ids = ProducerIds::new(registered.subscribe());
        assert_eq!(ids.next().map_err(|error| error.code), Err(ErrorCode::LeaderNotAvailable));
        registered.send_replace(Some(BrokerEpoch(7)));
        let next = |ids: &ProducerIds| ids.next().expect("there are ids left");
        assert_eq!([next(&ids), next(&ids.clone())], [7 << 32, (7 << 32) + 1]);
        assert_eq!(ids.take(10), Ok((7 << 32) + 2..(7 << 32) + 12));
        assert_eq!(next(&ids), (7 << 32) + 12);
        let successor = ProducerIds::new(watch::Sender::new(Some(BrokerEpoch(8))).subscribe());
        assert_eq!(next(&successor), 8 << 32);
        ids.given.store(u32::MAX, Ordering::Relaxed);
        assert!(ids.next().is_err(), "the next one would be the successor's");
    }
}
