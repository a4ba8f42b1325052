//! How much a leader may have under way on one stream for replicas that catch up, and the turns in which it may have more.
//!
//! Only committed records that are read from the log count, and lists of producers. No write waits for the former.
//!
//! Invariant: a claim succeeds only within the free part and the stream's share. After a refusal, `room` is notified once it would.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::leader::FollowerStream;
use super::memory::Account;
use crate::limits::{CREDIT_BYTES, REPLICA_FREE_BYTES, REPLICA_IDLE_MS, REPLICA_STALL_MS, REPLICA_TURN_MS};

#[derive(Debug, Default)]
pub(crate) struct Window {
    state: Mutex<State>,
    pub(crate) room: watch::Sender<()>,
    /// The follower has set its share aside.
    pub(crate) reserved: Notify,
    demand: Notify,
    progress: Notify,
}

#[derive(Debug, Default)]
struct State {
    share: usize,
    /// The bytes of claims and of `pushes`.
    used: usize,
    /// The size of each push under way, and the value of `returned` at which the follower has taken it.
    pushes: VecDeque<(usize, u64)>,
    /// All credit that has come back.
    returned: u64,
    /// The smallest claim that was refused since `room` was notified.
    waiting: Option<usize>,
    /// The largest one that was refused since the last turn began.
    wanted: Option<usize>,
    has_sent: bool,
    /// The turn is for a push that exceeds the free part, and none such has been sent in it.
    awaits_large: bool,
}

impl State {
    fn is_idle(&self) -> bool {
        self.used <= REPLICA_FREE_BYTES && !self.has_sent && !self.awaits_large
    }

    fn fits(&self, bytes: usize) -> bool {
        self.used + bytes <= REPLICA_FREE_BYTES + self.share
    }
}

/// Room for a push that is about to be read.
#[derive(Debug)]
pub(crate) struct Claim(Arc<Window>, usize);

impl Drop for Claim {
    fn drop(&mut self) {
        self.0.change(|state| state.used -= self.1);
    }
}

impl Window {
    pub(crate) fn claim(self: &Arc<Self>, bytes: usize) -> Option<Claim> {
        let mut state = self.state.lock();
        if state.fits(bytes) {
            state.used += bytes;
            return Some(Claim(self.clone(), bytes));
        }
        state.waiting = Some(state.waiting.map_or(bytes, |least| least.min(bytes)));
        state.wanted = state.wanted.max(Some(bytes));
        self.demand.notify_one();
        None
    }

    /// A push was queued. Including it, the stream has used `spent` bytes of credit.
    pub(super) fn sent(&self, bytes: usize, spent: u64) {
        self.change(|state| {
            state.pushes.push_back((bytes, spent));
            state.awaits_large &= bytes <= REPLICA_FREE_BYTES;
            (state.used, state.has_sent) = (state.used + bytes, true);
        });
    }

    pub(super) fn returned(&self, credit: u64) {
        self.change(|state| state.returned = state.returned.saturating_add(credit));
    }

    /// More has arrived of the oldest push on the stream. Returns whether that is live traffic.
    pub(crate) fn arriving(&self) -> bool {
        self.progress.notify_one();
        let state = self.state.lock();
        state.pushes.front().is_none_or(|(bytes, taken_at)| taken_at.saturating_sub(*bytes as u64) > state.returned)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let state = &mut *self.state.lock();
        let used = state.used;
        change(state);
        while let Some((bytes, _)) = state.pushes.pop_front_if(|(_, taken_at)| *taken_at <= state.returned) {
            state.used -= bytes;
        }
        if state.used < used {
            self.progress.notify_one();
        }
        if state.waiting.is_some_and(|bytes| state.fits(bytes)) {
            state.waiting = None;
            self.room.send_replace(());
        }
    }

    async fn wanted(&self) -> usize {
        loop {
            if let Some(bytes) = self.state.lock().wanted {
                return bytes;
            }
            self.demand.notified().await;
        }
    }

    fn needs_share(&self) -> bool {
        self.state.lock().used > REPLICA_FREE_BYTES
    }

    async fn use_share(&self, share: usize) {
        // A batch that cannot go without a share may first have to wait for the throttle, so its turn does not end before it has gone.
        self.state.lock().awaits_large = share > CREDIT_BYTES as usize + REPLICA_FREE_BYTES;
        // All that wait ask again, so the next turn knows of those for which this share is too small.
        self.change(|state| (state.share, state.wanted, state.waiting) = (share, None, Some(0)));
        for _ in 0..REPLICA_TURN_MS / REPLICA_IDLE_MS {
            self.state.lock().has_sent = false;
            sleep(Duration::from_millis(REPLICA_IDLE_MS)).await;
            if self.state.lock().is_idle() {
                break;
            }
        }
        self.state.lock().share = 0;
    }

    /// Waits until the free part holds what is under way. False: the stream has stalled.
    async fn drain(&self) -> bool {
        while self.needs_share() {
            if timeout(Duration::from_millis(REPLICA_STALL_MS), self.progress.notified()).await.is_err() {
                return false;
            }
        }
        true
    }
}

/// Gets the stream a share on both brokers whenever it needs one. It never ends.
pub(crate) async fn take_turns(stream: Arc<FollowerStream>, sending: Arc<Account>) {
    let window = &stream.window;
    loop {
        let bytes = CREDIT_BYTES as usize + window.wanted().await;
        if stream.reserve(bytes) {
            window.reserved.notified().await;
        }
        let mut in_line = std::pin::pin!(sending.reserve(stream.broker, bytes));
        let share = loop {
            if let Ok(share) = timeout(Duration::from_millis(REPLICA_STALL_MS / 2), &mut in_line).await {
                break share;
            }
            tracing::info!(follower = %stream.broker, bytes, "a replication stream still waits for memory");
            stream.keep_reserved();
        };
        window.use_share(bytes).await;
        if !window.drain().await {
            tracing::warn!(follower = %stream.broker, bytes, "a stalled replication stream loses its share of memory");
        }
        drop(share);
        stream.reserve(0);
        while !window.drain().await {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::ORDINARY_PUSH_BYTES;
    use protocol::ids::{BrokerEpoch, BrokerId};
    use tokio::time::Instant;

    const HUGE: usize = 100 << 20;

    fn windows<const N: usize>(have_accounts: [bool; N]) -> [Arc<Window>; N] {
        let account = Arc::new(Account::new(32 << 20));
        have_accounts.map(|has_account| {
            let mut stream = FollowerStream::new(7, BrokerId(2), BrokerEpoch(1), CREDIT_BYTES);
            stream.has_account = has_account;
            let window = stream.window.clone();
            tokio::spawn(take_turns(Arc::new(stream), account.clone()));
            window
        })
    }

    /// Lets time pass on the paused clock.
    async fn simulated_pause(ms: u64) {
        sleep(Duration::from_millis(ms)).await;
    }

    /// Does what a shard does. Returns how long it had to wait, or None if that is more than an hour.
    async fn send(window: &Arc<Window>, bytes: usize, spent: usize) -> Option<u64> {
        let (began, mut room) = (Instant::now(), window.room.subscribe());
        while window.claim(bytes).is_none() {
            timeout(Duration::from_secs(3_600), room.changed()).await.ok()?.ok()?;
        }
        window.sent(bytes, spent as u64);
        Some(began.elapsed().as_millis() as u64)
    }

    #[tokio::test(start_paused = true)]
    async fn oversized_batches_go_one_at_a_time_and_a_stalled_stream_loses_its_share() {
        let [stalled, next, ordinary] = windows([false; 3]);
        assert_eq!(send(&stalled, HUGE, HUGE).await, Some(0));
        assert_eq!(send(&ordinary, ORDINARY_PUSH_BYTES, ORDINARY_PUSH_BYTES).await, Some(0));
        assert_eq!(send(&next, HUGE, HUGE).await, Some(REPLICA_TURN_MS + REPLICA_STALL_MS));
        next.returned(HUGE as u64);
        assert_eq!(send(&stalled, 1, HUGE + 1).await, None);
        stalled.returned(HUGE as u64);
        assert!(send(&stalled, HUGE, 2 * HUGE).await.is_some_and(|ms| ms <= REPLICA_IDLE_MS));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_that_waits_for_its_followers_memory_holds_none_of_the_leaders() {
        let [waiting, other] = windows([true, false]);
        assert_eq!(send(&waiting, HUGE, HUGE).await, None);
        assert_eq!(send(&other, HUGE, HUGE).await, Some(0));
        other.returned(HUGE as u64);
        waiting.reserved.notify_one();
        assert!(send(&waiting, HUGE, HUGE).await.is_some_and(|ms| ms <= 2 * REPLICA_IDLE_MS));
    }

    #[tokio::test(start_paused = true)]
    async fn the_share_for_a_large_batch_lasts_while_that_waits_for_the_throttle() {
        let [window] = windows([false]);
        assert!(window.claim(HUGE).is_none());
        simulated_pause(REPLICA_TURN_MS / 2).await;
        assert!(window.claim(HUGE).is_some());
    }

    #[test]
    fn a_push_for_a_replica_that_catches_up_excuses_no_lag() {
        let window = Window::default();
        window.sent(50, 70);
        let is_live_after = |credit| {
            window.returned(credit);
            window.arriving()
        };
        assert_eq!([0, 20, 50].map(is_live_after), [true, false, true]);
    }
}
