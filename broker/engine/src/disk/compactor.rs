//! Compacts logs off the data path. One thread reads and writes them, one log at a time, in small steps with pauses
//! between. Shards choose the logs and swap in the finished segments; they never wait for this thread.

use log::{Compaction, LogError, Progress};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::time::Instant;
use transport::machine::{self, SpawnError, Worker};

use crate::disk::room::DiskRoom;
use crate::limits::COMPACTION_STEP_BYTES;
use crate::mailbox::ShardSender;
use crate::mailbox::message::Control;
use crate::partition::io::PartitionInstance;

#[derive(Debug)]
struct Job {
    instance: PartitionInstance,
    compaction: Box<Compaction>,
    shard: ShardSender,
}

/// Hands compactions to the thread. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Compactor {
    /// A shard has one compaction at a time, which bounds the queue.
    jobs: UnboundedSender<Job>,
    /// Bytes a second that may be read.
    rate: Arc<AtomicU64>,
}

impl Compactor {
    /// Starts the thread. It ends when every clone is dropped, finished or not.
    pub fn start(disk: Arc<DiskRoom>) -> Result<(Self, Worker), SpawnError> {
        let (jobs, waiting) = unbounded_channel();
        let rate = Arc::new(AtomicU64::new(u64::MAX));
        let limit = rate.clone();
        let thread = Worker::start("compaction", move || Ok::<_, SpawnError>(work(waiting, limit, disk)))?;
        Ok((Self { jobs, rate }, thread))
    }

    pub(crate) fn set_rate(&self, bytes_per_second: u64) {
        self.rate.store(bytes_per_second, Ordering::Relaxed);
    }

    /// Queues a compaction. The shard is notified of each finished segment, and of the end.
    pub(crate) fn submit(&self, instance: PartitionInstance, compaction: Compaction, shard: ShardSender) {
        self.jobs.send(Job { instance, compaction: Box::new(compaction), shard }).ok();
    }
}

async fn work(mut waiting: UnboundedReceiver<Job>, rate: Arc<AtomicU64>, disk: Arc<DiskRoom>) {
    while let Some(Job { instance, compaction, shard }) = waiting.recv().await {
        let outcome = run(instance, compaction, &shard, &waiting, (&rate, &disk)).await;
        shard.control(Control::Compacted { instance, outcome });
    }
}

/// Steps a compaction to its end, or until the broker stops.
async fn run(
    instance: PartitionInstance,
    mut compaction: Box<Compaction>,
    shard: &ShardSender,
    waiting: &UnboundedReceiver<Job>,
    (rate, disk): (&AtomicU64, &DiskRoom),
) -> Result<(), LogError> {
    while !waiting.is_closed() {
        machine::pause().await;
        let began = Instant::now();
        compaction.keep_free(disk.not_for_compaction());
        match compaction.step(COMPACTION_STEP_BYTES)? {
            Progress::Working(bytes) => {
                let due = pause_after(bytes, rate.load(Ordering::Relaxed));
                tokio::time::sleep(due.saturating_sub(began.elapsed())).await;
            }
            Progress::Ready => {
                let (back, returned) = oneshot::channel();
                shard.control(Control::Switch { instance, compaction, back });
                match returned.await {
                    Ok((same, true)) => compaction = same,
                    // Free the compaction's memory here rather than on the shard's thread.
                    Ok((_, false)) | Err(_) => return Ok(()),
                }
            }
            Progress::Done => return Ok(()),
        }
    }
    Ok(())
}

/// How long a step takes at this rate.
fn pause_after(bytes: u64, rate: u64) -> Duration {
    Duration::from_micros(bytes.saturating_mul(1_000_000) / rate.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_keep_to_the_rate() {
        assert_eq!(pause_after(0, 100), Duration::ZERO);
        assert_eq!(pause_after(256 * 1024, 1 << 20), Duration::from_millis(250));
        assert_eq!(pause_after(256 * 1024, u64::MAX), Duration::ZERO);
    }
}
