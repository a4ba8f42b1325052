//! A memory budget, in bytes, that connections share for the data that the process holds on behalf of its peers.
//!
//! Requests wait when the budget is exhausted. Only a few may wait, and only for a limited time, since each keeps what
//! it has sent so far in memory. Callers that can leave the rest of the data with the sender (backpressure) wait
//! indefinitely instead ([`Held::grow`], [`Budget::reserve`]).

use protocol::error::{ApiError, ErrorCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Requests refused because a budget of bytes was spent. Label `budget`.
const BUDGET_REFUSED: &str = "seawall_budget_refused_total";

/// A budget of bytes. Clones share it.
#[derive(Debug, Clone)]
pub struct Budget(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    name: &'static str,
    bytes: usize,
    /// A permit for each byte that nobody holds.
    free: Arc<Semaphore>,
    waiters: usize,
    /// A permit for each further request that may wait.
    queue: Semaphore,
    max_wait: Duration,
    /// A single permit, whose holder may exceed the budget.
    excess: Arc<Semaphore>,
    /// How many wait in [`Budget::reserve`].
    reserving: AtomicUsize,
}

/// Counts as one waiter until it is dropped.
struct Counted<'a>(&'a AtomicUsize);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Budget {
    /// A budget of `bytes`, for which at most `waiters` requests wait, each for `max_wait` at most.
    pub fn new(name: &'static str, bytes: usize, waiters: usize, max_wait: Duration) -> Self {
        metrics::counter!(BUDGET_REFUSED, "budget" => name).increment(0);
        let (free, queue) = (Arc::new(Semaphore::new(bytes)), Semaphore::new(waiters));
        let (excess, reserving) = (Arc::new(Semaphore::new(1)), AtomicUsize::new(0));
        Self(Arc::new(Inner { name, bytes, free, waiters, queue, max_wait, excess, reserving }))
    }

    /// Its size.
    pub fn bytes(&self) -> usize {
        self.0.bytes
    }

    /// Bytes that nobody holds.
    pub fn free(&self) -> usize {
        self.0.free.available_permits()
    }

    /// Whether any requests are waiting. If so, holders that make no progress should give their shares back.
    pub fn has_waiters(&self) -> bool {
        self.0.queue.available_permits() < self.0.waiters
            || self.0.excess.available_permits() == 0
            || self.0.reserving.load(Ordering::Relaxed) > 0
    }

    /// Takes a part of the budget if it is free.
    pub fn try_take(&self, bytes: usize) -> Option<Held> {
        let permit = Arc::clone(&self.0.free).try_acquire_many_owned(permits(bytes)).ok()?;
        Some(Held { permit, budget: self.clone(), excess: None })
    }

    /// Takes a part of the budget, and waits for it if necessary. Fails with `Overloaded` when it is not free in time, or too many
    /// requests wait already.
    pub async fn take(&self, bytes: usize) -> Result<Held, ApiError> {
        if let Some(held) = self.try_take(bytes) {
            return Ok(held);
        }
        let coming = Arc::clone(&self.0.free).acquire_many_owned(permits(bytes.min(self.0.bytes)));
        if let Ok(_waiting) = self.0.queue.try_acquire()
            && let Ok(Ok(permit)) = tokio::time::timeout(self.0.max_wait, coming).await
        {
            return Ok(Held { permit, budget: self.clone(), excess: None });
        }
        Err(self.refusal(bytes))
    }

    /// Takes a share of the budget, capped at the whole budget, and waits for its turn indefinitely. The caller must
    /// not hold another share.
    pub async fn reserve(&self, bytes: usize) -> Held {
        if let Some(held) = self.try_take(bytes) {
            return held;
        }
        self.0.reserving.fetch_add(1, Ordering::Relaxed);
        let _waiting = Counted(&self.0.reserving);
        let permit = Arc::clone(&self.0.free).acquire_many_owned(permits(bytes.min(self.0.bytes))).await;
        Held { permit: permit.expect("nobody closes it"), budget: self.clone(), excess: None }
    }

    /// The error for a request that needed `bytes`. Counts it as refused.
    pub fn refusal(&self, bytes: usize) -> ApiError {
        metrics::counter!(BUDGET_REFUSED, "budget" => self.0.name).increment(1);
        let limit = format!("{} bytes for all connections", self.0.bytes);
        ApiError::bad(ErrorCode::Overloaded, self.0.name, format!("{bytes} bytes"), limit)
    }
}

fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// A part of a budget. Given back when dropped.
#[derive(Debug)]
pub struct Held {
    permit: OwnedSemaphorePermit,
    budget: Budget,
    /// The permit that lets this share grow beyond the budget.
    excess: Option<OwnedSemaphorePermit>,
}

impl Held {
    pub fn bytes(&self) -> usize {
        self.permit.num_permits()
    }

    /// The budget that it is a part of.
    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Adds a part of the same budget.
    pub fn merge(&mut self, other: Self) {
        self.permit.merge(other.permit);
        self.excess = self.excess.take().or(other.excess);
    }

    /// Grows by `bytes`, waiting indefinitely if necessary. When the budget is exhausted, one holder at a time may
    /// exceed it until that holder's share is released. Otherwise holders whose messages are all incomplete would
    /// deadlock.
    pub async fn grow(&mut self, bytes: usize) {
        if let Some(more) = self.budget.try_take(bytes) {
            return self.merge(more);
        }
        if self.excess.is_some() {
            return;
        }
        let Inner { free, excess, .. } = &*self.budget.0;
        let (free, excess) = (Arc::clone(free).acquire_many_owned(permits(bytes)), Arc::clone(excess).acquire_owned());
        tokio::select! {
            biased;
            more = free => self.permit.merge(more.expect("nobody closes it")),
            excess = excess => self.excess = Some(excess.expect("nobody closes it")),
        }
    }

    /// Grows or shrinks to `bytes`. False if the budget has not enough left to grow.
    pub fn resize(&mut self, bytes: usize) -> bool {
        let has = self.bytes();
        // Most messages are small and hold nothing. Return early, to avoid touching the counter that all threads share.
        if bytes == has {
            return true;
        }
        if bytes > has {
            let more = self.budget.try_take(bytes - has);
            return more.map(|more| self.merge(more)).is_some();
        }
        drop(self.permit.split(has - bytes));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;

    fn budget(max_wait: Duration) -> Budget {
        Budget::new("test_bytes", 10, 1, max_wait)
    }

    #[tokio::test]
    async fn parts_are_given_back_and_never_exceed_the_budget() {
        let budget = budget(Duration::ZERO);
        let mut first = budget.take(6).await.expect("it is free");
        let refused = budget.take(5).await.expect_err("four are left");
        assert_eq!((refused.code, refused.field.as_str()), (ErrorCode::Overloaded, "test_bytes"));
        assert!(!refused.value.is_empty() && !refused.limit.is_empty());
        assert!(first.resize(10) && !first.resize(11));
        assert_eq!((budget.free(), first.bytes()), (0, 10));
        assert!(first.resize(1));
        assert_eq!(budget.free(), 9);
        drop(first);
        assert_eq!(budget.free(), 10);
    }

    #[tokio::test]
    async fn requests_beyond_the_number_that_may_wait_are_refused_at_once() {
        let budget = budget(Duration::from_secs(3_600));
        let all = budget.take(10).await.expect("it is free");
        assert!(!budget.has_waiters());
        let other = budget.clone();
        let waiting = tokio::spawn(async move { other.take(1).await.map(|held| held.bytes()) });
        while !budget.has_waiters() {
            tokio::task::yield_now().await;
        }
        assert_eq!(budget.take(1).await.expect_err("one waits already").code, ErrorCode::Overloaded);
        drop(all);
        assert_eq!(waiting.await.expect("it ends").expect("there is room"), 1);
        assert!(!budget.has_waiters());
    }

    #[tokio::test]
    async fn one_part_after_the_other_grows_beyond_a_spent_budget() {
        let budget = budget(Duration::ZERO);
        let [mut first, mut second] = [5, 5].map(|bytes| budget.try_take(bytes).expect("it is free"));
        first.grow(3).await;
        first.grow(3).await;
        assert!(budget.has_waiters(), "who makes no progress is in the way");
        {
            let mut waiting = pin!(second.grow(3));
            assert!(futures_util::poll!(waiting.as_mut()).is_pending(), "one at a time");
            drop(first);
            waiting.await;
        }
        assert_eq!((second.bytes(), budget.free(), budget.has_waiters()), (8, 2, false));
    }

    #[tokio::test]
    async fn whoever_reserves_waits_in_turn_and_is_seen_to_wait_until_it_leaves() {
        let budget = budget(Duration::ZERO);
        let first = budget.reserve(6).await;
        let (mut second, mut third) = (Box::pin(budget.reserve(6)), Box::pin(budget.reserve(6)));
        assert!(futures_util::poll!(second.as_mut()).is_pending() && futures_util::poll!(third.as_mut()).is_pending());
        drop(first);
        let second = second.await;
        assert!(budget.has_waiters());
        drop(third);
        assert_eq!((second.bytes(), budget.free(), budget.has_waiters()), (6, 4, false));
    }
}
