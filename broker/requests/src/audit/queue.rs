//! Carries lines of the audit log to one destination, on a thread of its own. Every line that does not arrive is counted.

use std::time::Duration;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use transport::machine::{SpawnError, Worker};

use crate::limits::{AUDIT_QUEUE_LINES, AUDIT_STOP_MS};
use crate::metrics::AUDIT_LINES_LOST;

/// Where lines go.
pub trait Destination: Send + 'static {
    /// For logs and the name of the thread.
    const NAME: &'static str;

    /// Writes all `lines`, removing each from the front once it has been handled.
    fn write(&mut self, lines: &mut Vec<String>) -> impl Future<Output = ()>;
}

/// The lines that wait for a destination.
#[derive(Debug)]
pub struct Queue(Sender<String>);

pub(super) fn count_lost(lines: usize) {
    metrics::counter!(AUDIT_LINES_LOST).increment(lines as u64);
}

impl Queue {
    /// Starts the writer thread, which runs until shortly after `stop`.
    pub fn start<D: Destination>(to: D, stop: CancellationToken) -> Result<(Self, Worker), SpawnError> {
        let (lines, queue) = channel(AUDIT_QUEUE_LINES);
        let work = move || Ok::<_, SpawnError>(async { count_lost(write_all(to, queue, stop).await) });
        Ok((Self(lines), Worker::start_with_sockets(&format!("audit-{}", D::NAME), work)?))
    }

    /// Adds a line, unless too many wait.
    pub(super) fn push(&self, line: String) {
        if self.0.try_send(line).is_err() {
            count_lost(1);
        }
    }
}

/// Writes queued lines until shutdown. Returns how many were left unwritten.
async fn write_all<D: Destination>(mut to: D, mut queue: Receiver<String>, stop: CancellationToken) -> usize {
    let mut some = Vec::new();
    let writing = async {
        loop {
            tokio::select! {
                biased;
                count = queue.recv_many(&mut some, AUDIT_QUEUE_LINES) => if count == 0 { return },
                // Lines that are already queued are still written.
                () = stop.cancelled(), if !queue.is_closed() => {
                    queue.close();
                    continue;
                }
            }
            to.write(&mut some).await;
        }
    };
    let too_late = async {
        stop.cancelled().await;
        sleep(Duration::from_millis(AUDIT_STOP_MS)).await;
    };
    tokio::select! {
        () = writing => {}
        () = too_late => {}
    }
    let left = some.len() + queue.len();
    if left > 0 {
        tracing::error!(lines = left, destination = D::NAME, "the broker stops before all of its audit log is written");
    }
    left
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    /// Takes so many lines, and then none for ever.
    struct Stalling(usize);

    impl Destination for Stalling {
        const NAME: &'static str = "test";

        async fn write(&mut self, lines: &mut Vec<String>) {
            self.0 -= lines.drain(..self.0.min(lines.len())).count();
            if !lines.is_empty() {
                std::future::pending::<()>().await;
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_waits_for_the_last_lines_but_not_for_long() {
        for (taken, left, waited_ms) in [(3, 0, 0), (1, 2, AUDIT_STOP_MS)] {
            let ((lines, queue), stop, begin) = (channel(3), CancellationToken::new(), Instant::now());
            (0..3).for_each(|line| lines.try_send(line.to_string()).expect("there is room"));
            stop.cancel();
            assert_eq!(write_all(Stalling(taken), queue, stop).await, left);
            assert_eq!(begin.elapsed(), Duration::from_millis(waited_ms));
        }
    }
}
