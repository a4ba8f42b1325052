//! Compacts logs off the data path. One thread reads and writes them, one log at a time, in small steps with pauses
//! between. Shards choose the logs and swap in the finished segments; they never wait for this thread.

use log::{Compaction, LogError, Progress};
use parking_lot::Mutex;
use protocol::ids::{Millis, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::time::Instant;
use transport::machine::{self, SpawnError, Worker};

use crate::disk::room::DiskRoom;
use crate::limits::{COMPACTION_COST_FACTOR, COMPACTION_GAIN, COMPACTION_STEP_BYTES};
use crate::mailbox::ShardSender;
use crate::mailbox::message::Control;
use crate::mailbox::pace::Pace;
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
    rate: Arc<Mutex<Rate>>,
}

/// How fast logs may be read, in bytes a second.
#[derive(Debug, Default)]
struct Rate {
    configured: u64,
    paces: Vec<Arc<Pace>>,
    /// What is being written to each compacted log, and to all of them.
    written: BTreeMap<TopicPartition, u64>,
    all_written: u64,
}

impl Rate {
    fn set_written(&mut self, at: TopicPartition, rate: Option<u64>) {
        self.all_written -= self.written.remove(&at).unwrap_or(0);
        self.all_written += rate.unwrap_or(0);
        self.written.extend(rate.map(|rate| (at, rate)));
    }

    /// Compaction gives way to the most strained shard, but not so far that it falls behind, and not while the disk needs the room.
    fn allowed(&self, is_disk_short: bool, now: Millis) -> u64 {
        let us_per_mib = self.paces.iter().map(|pace| pace.us_per_mib(now)).max().unwrap_or(0);
        let paced = (1_000_000_u64 << 20).checked_div(us_per_mib * COMPACTION_COST_FACTOR).filter(|_| !is_disk_short);
        paced.unwrap_or(u64::MAX).max(self.all_written.saturating_mul(COMPACTION_GAIN)).min(self.configured)
    }
}

impl Compactor {
    /// Starts the thread. It ends when every clone is dropped, finished or not.
    pub fn start(disk: Arc<DiskRoom>) -> Result<(Self, Worker), SpawnError> {
        let (jobs, waiting) = unbounded_channel();
        let rate = Arc::new(Mutex::new(Rate { configured: u64::MAX, ..Rate::default() }));
        let limit = rate.clone();
        let thread = Worker::start("compaction", move || Ok::<_, SpawnError>(work(waiting, limit, disk)))?;
        Ok((Self { jobs, rate }, thread))
    }

    pub(crate) fn set_rate(&self, bytes_per_second: u64) {
        self.rate.lock().configured = bytes_per_second;
    }

    pub(crate) fn give_way_to(&self, pace: Arc<Pace>) {
        self.rate.lock().paces.push(pace);
    }

    /// Takes the bytes a second that are written to a log. None if it is idle, gone or not compacted.
    pub(crate) fn set_written(&self, at: TopicPartition, rate: Option<u64>) {
        self.rate.lock().set_written(at, rate);
    }

    /// Queues a compaction. The shard is notified of each finished segment, and of the end.
    pub(crate) fn submit(&self, instance: PartitionInstance, compaction: Compaction, shard: ShardSender) {
        self.jobs.send(Job { instance, compaction: Box::new(compaction), shard }).ok();
    }
}

async fn work(mut waiting: UnboundedReceiver<Job>, rate: Arc<Mutex<Rate>>, disk: Arc<DiskRoom>) {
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
    (rate, disk): (&Mutex<Rate>, &DiskRoom),
) -> Result<(), LogError> {
    while !waiting.is_closed() {
        machine::pause().await;
        let began = Instant::now();
        compaction.keep_free(disk.not_for_compaction());
        match compaction.step(COMPACTION_STEP_BYTES)? {
            Progress::Working(bytes) => {
                let due = pause_after(bytes, rate.lock().allowed(disk.is_short(), transport::clock::now()));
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

    #[test]
    fn compaction_gives_way_to_any_strained_shard_but_keeps_up_with_its_writers_and_a_full_disk() {
        let (paces, at) = (vec![Arc::default(), Arc::default()], crate::tests::at(0));
        let mut rate = Rate { configured: 100 << 20, paces, ..Rate::default() };
        assert_eq!(rate.allowed(false, 0) >> 20, 100);
        (0..9).for_each(|_| rate.paces[1].adjust(true, 0));
        for (written, allowed) in [(Some(5 << 20), 40), (Some(50 << 20), 100), (None, 7)] {
            rate.set_written(at, written);
            assert_eq!((rate.allowed(false, 0) >> 20, rate.allowed(true, 0) >> 20), (allowed, 100));
        }
    }
}
