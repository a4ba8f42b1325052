//! The seals that run on a broker. One may take hours, so it outlasts the request that has begun it, and the same request asks again.
//!
//! Invariant: a seal runs only while the archivist keeps asking about it, so it ends soon after the term or the backup.

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;
use protocol::error::ApiError;
use protocol::ids::TopicPartition;
use protocol::rpc::pb::archivist::v1::{Seal, Sealed};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{sleep, timeout};

use crate::limits::{SEAL_ANSWER_MS, SEAL_ORPHANED_MS};

/// Dropping it ends the seal.
type Sealing = BoxFuture<'static, Result<Sealed, ApiError>>;

#[derive(Debug, Default)]
pub(crate) struct Seals(Mutex<BTreeMap<TopicPartition, (Seal, WeakShared<Sealing>)>>);

impl Seals {
    /// Begins the seal unless it runs already, and waits a while for it. An answer without an index says that it is under way.
    pub(crate) async fn ask(&self, at: TopicPartition, order: &Seal, work: Sealing) -> Result<Sealed, ApiError> {
        let running = self.join(at, order, work);
        let kept = running.clone();
        tokio::spawn(async move {
            sleep(Duration::from_millis(SEAL_ORPHANED_MS)).await;
            drop(kept);
        });
        let Ok(outcome) = timeout(Duration::from_millis(SEAL_ANSWER_MS), running).await else {
            return Ok(Sealed::default());
        };
        self.0.lock().retain(|of, (known, _)| *of != at || known != order);
        outcome
    }

    fn join(&self, at: TopicPartition, order: &Seal, work: Sealing) -> Shared<Sealing> {
        let mut seals = self.0.lock();
        seals.retain(|_, (_, running)| running.upgrade().is_some());
        let same = seals.get(&at).filter(|(known, _)| known == order);
        if let Some(running) = same.and_then(|(_, running)| running.upgrade()) {
            return running;
        }
        let running = work.shared();
        seals.extend(running.downgrade().map(|weak| (at, (order.clone(), weak))));
        running
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::ids::TopicId;
    use tokio::sync::oneshot;

    #[tokio::test(start_paused = true)]
    async fn a_seal_runs_once_while_it_is_asked_about_and_ends_when_nobody_asks() {
        let (seals, order) = (Seals::default(), Seal::default());
        let at = TopicPartition { topic: TopicId::default(), partition: 0 };
        let (mut sender, outcome) = oneshot::channel::<Result<Sealed, ApiError>>();
        let mut work = outcome.map(|outcome| outcome.unwrap()).boxed();
        for _ in 0..5 {
            assert_eq!(seals.ask(at, &order, work).await, Ok(Sealed::default()));
            work = std::future::ready(Ok(Sealed { first: 1, ..Sealed::default() })).boxed();
        }
        assert!(!sender.is_closed());
        timeout(Duration::from_millis(SEAL_ORPHANED_MS), sender.closed()).await.expect("it was given up");
    }
}
