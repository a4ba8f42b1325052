//! Timers with a fixed rate and a precision below a millisecond, which tokio's do not have. If the caller is late, several ticks are due at
//! once: a slow system does not slow down the load, and latency counts from the planned time.

use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use std::io;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;

/// The times of all ticks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Plan {
    begun: Instant,
    interval: Duration,
}

/// A timer that blocks the thread.
#[derive(Debug)]
pub(super) struct Pacer {
    pub(super) plan: Plan,
    timer: OwnedFd,
}

/// A timer for async code.
#[derive(Debug)]
pub(super) struct PolledPacer {
    pub(super) plan: Plan,
    timer: pipe::Receiver,
}

impl Plan {
    /// Time since the planned time of a tick. The first tick has number 0.
    pub(super) fn since(&self, number: u64) -> Duration {
        let planned = Duration::from_nanos((self.interval.as_nanos() as u64).saturating_mul(number + 1));
        self.begun.elapsed().saturating_sub(planned)
    }
}

fn start(per_second: u32, flags: TimerfdFlags) -> io::Result<(Plan, OwnedFd)> {
    let interval = Duration::from_secs(1) / per_second.max(1);
    let timer = rustix::time::timerfd_create(TimerfdClockId::Monotonic, flags | TimerfdFlags::CLOEXEC)?;
    let step = Timespec { tv_sec: interval.as_secs().cast_signed(), tv_nsec: interval.subsec_nanos().into() };
    let begun = Instant::now();
    rustix::time::timerfd_settime(
        &timer,
        TimerfdTimerFlags::empty(),
        &Itimerspec { it_interval: step, it_value: step },
    )?;
    Ok((Plan { begun, interval }, timer))
}

impl Pacer {
    pub(super) fn start(per_second: u32) -> io::Result<Self> {
        start(per_second, TimerfdFlags::empty()).map(|(plan, timer)| Self { plan, timer })
    }

    /// Waits until ticks are due, and returns their number.
    pub(super) fn wait(&self) -> io::Result<u64> {
        let mut due = [0; 8];
        rustix::io::retry_on_intr(|| rustix::io::read(&self.timer, &mut due))?;
        Ok(u64::from_ne_bytes(due))
    }
}

impl PolledPacer {
    /// Starts a timer. Must be called in a runtime.
    pub(super) fn start(per_second: u32) -> io::Result<Self> {
        let (plan, timer) = start(per_second, TimerfdFlags::NONBLOCK)?;
        // A timer can be read like a pipe: eight bytes when ticks are due.
        Ok(Self { plan, timer: pipe::Receiver::from_owned_fd_unchecked(timer)? })
    }

    /// Waits until ticks are due, and returns their number. Cancel safe.
    pub(super) async fn wait(&mut self) -> io::Result<u64> {
        // Larger than needed: after a short read, tokio knows that there is nothing more to read.
        let mut due = [0; 16];
        let read = self.timer.read(&mut due).await?;
        let due =
            due.first_chunk().filter(|_| read == 8).ok_or_else(|| io::Error::other("a timer returns eight bytes"))?;
        Ok(u64::from_ne_bytes(*due))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_tick_is_lost_or_early() {
        let pacer = Pacer::start(2000).expect("a timer");
        let mut seen = 0;
        while seen < 40 {
            seen += pacer.wait().expect("readable");
            assert!(pacer.plan.begun.elapsed() >= pacer.plan.interval * u32::try_from(seen).expect("few"));
        }
        assert!(pacer.plan.since(0) >= pacer.plan.interval * 39);
    }

    #[tokio::test]
    async fn async_ticks_are_not_lost_or_early() {
        let mut pacer = PolledPacer::start(2000).expect("a timer");
        let mut seen = 0;
        while seen < 40 {
            seen += pacer.wait().await.expect("readable");
            assert!(pacer.plan.begun.elapsed() >= pacer.plan.interval * u32::try_from(seen).expect("few"));
        }
    }
}
