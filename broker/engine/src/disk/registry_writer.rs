//! A thread that writes the partition registry, in order. One sync covers all waiting entries. On a full disk the
//! entries wait, and so does everything that depends on them. Invariant: a removal is recorded only after the
//! partition's directory has been durably moved away; otherwise a crash could bring back data that the registry does
//! not know.

use log::LogError;
use log::data_dir::DataDir;
use log::registry::{Event, PartitionKey, Registry};
use protocol::ids::TopicPartition;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::timeout;
use transport::machine::{self, SpawnError, Worker};

use crate::fatal::{Fatal, Halt};
use crate::limits;
use crate::mailbox::ShardSender;
use crate::mailbox::message::Control;
use crate::partition::io::{PartitionInstance, RegistryEntry};
use crate::vitals::progress::{Progress, Threads};

struct Order {
    at: TopicPartition,
    event: Event,
    /// Sent once the event is durable.
    answer: Option<(ShardSender, Control)>,
}

/// Hands entries to the thread. Cheap to clone.
#[derive(Debug, Clone)]
pub struct RegistryWriter {
    orders: UnboundedSender<Order>,
}

impl RegistryWriter {
    /// Starts the thread; it ends when every clone is dropped and the queue is empty.
    pub fn start(
        data: Arc<DataDir>,
        registry: Registry,
        watched: &Threads,
        halt: Halt,
    ) -> Result<(Self, Worker), SpawnError> {
        let (orders, queue) = unbounded_channel();
        let writer = Writer { data, registry, queue, progress: watched.add() };
        let thread = Worker::start("registry", move || Ok::<_, SpawnError>(writer.run(halt)))?;
        Ok((Self { orders }, thread))
    }

    /// Makes an entry durable, then tells the shard. The queue is bounded: a partition has one entry of each kind under
    /// way.
    pub(crate) fn save(&self, instance: PartitionInstance, entry: RegistryEntry, shard: ShardSender) {
        let event = match entry {
            RegistryEntry::Directory => Event::DirCreated,
            RegistryEntry::Policy(policy) => Event::PolicySaved(policy),
            RegistryEntry::Nothing => Event::Removed,
        };
        self.send(Order { at: instance.at, event, answer: Some((shard, Control::Saved { instance, entry })) });
    }

    /// Records what became of a partition's directory.
    pub(crate) fn record(&self, at: TopicPartition, event: Event) {
        self.send(Order { at, event, answer: None });
    }

    fn send(&self, order: Order) {
        self.orders.send(order).expect("the writer outlives every sender, or has stopped the process");
    }
}

struct Writer {
    data: Arc<DataDir>,
    registry: Registry,
    queue: UnboundedReceiver<Order>,
    progress: Progress,
}

impl Writer {
    async fn run(mut self, halt: Halt) {
        while let Some(first) = self.queue.recv().await {
            machine::pause().await;
            let mut batch = vec![first];
            if let Err(error) = self.record(&mut batch).await {
                return halt.halt(&Fatal::Disk(format!("partition registry: {error}")));
            }
            for (shard, saved) in batch.into_iter().filter_map(|order| order.answer) {
                shard.control(saved);
            }
        }
        if let Err(error) = self.registry.close() {
            halt.halt(&Fatal::Disk(format!("closing the partition registry: {error}")));
        }
    }

    /// Makes `batch` and the orders queued behind it durable, waiting for disk space if necessary. Recording an event
    /// twice is harmless. If the broker is stopped meanwhile, this returns the error, so no clean-shutdown marker is
    /// written.
    async fn record(&mut self, batch: &mut Vec<Order>) -> Result<(), LogError> {
        loop {
            while batch.len() < limits::REGISTRY_ENTRIES_PER_SYNC
                && let Ok(order) = self.queue.try_recv()
            {
                batch.push(order);
            }
            if batch.iter().any(|order| order.event == Event::Removed) {
                self.progress.during(|| self.data.sync_partition_names())?;
            }
            let events: Vec<_> = batch.iter().map(|order| (key(order.at), order.event)).collect();
            let error = match self.progress.during(|| self.registry.record(&events)) {
                Err(error @ LogError::DiskFull { .. }) => error,
                other => return other,
            };
            tracing::warn!(%error, entries = events.len(), "no room for registry entries: they wait");
            match timeout(Duration::from_millis(limits::STORE_RETRY_MS), self.queue.recv()).await {
                Ok(Some(order)) => batch.push(order),
                Ok(None) => return Err(error),
                Err(_) => {}
            }
        }
    }
}

/// The registry's name of a partition.
pub fn key(at: TopicPartition) -> PartitionKey {
    PartitionKey { topic: at.topic.0, partition: at.partition }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Fatals, at, data_dir, recording};
    use log::storage::Storage;
    use log::storage::memory::{Call, Fault, MemStorage, Op};
    use parking_lot::Mutex;
    use std::sync::mpsc::{Receiver, channel};

    fn start(disk: &MemStorage) -> (RegistryWriter, Worker, Fatals, Arc<DataDir>) {
        let (data, (halt, fatals)) = (data_dir(disk), recording());
        let registry = Registry::open(data.storage(), &data.registry_dir()).expect("a new registry");
        let (writer, thread) =
            RegistryWriter::start(data.clone(), registry, &Threads::default(), halt).expect("threads start");
        (writer, thread, fatals, data)
    }

    /// Nothing finds room; the channel hears of every attempt.
    fn fill(disk: &MemStorage) -> Receiver<()> {
        let (attempt, attempts) = channel();
        let attempt = Mutex::new(attempt);
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            if !matches!(call.op, Op::Write | Op::Preallocate) {
                return None;
            }
            attempt.lock().send(()).ok();
            Some(Fault::Fail(std::io::ErrorKind::StorageFull.into()))
        })));
        attempts
    }

    #[tokio::test]
    async fn entries_wait_for_room_on_disk() {
        let disk = MemStorage::new();
        let (writer, thread, fatals, data) = start(&disk);
        let (shard, mut queues) = ShardSender::new();
        let attempts = fill(&disk);
        writer.save(PartitionInstance { at: at(0), slot: 1 }, RegistryEntry::Directory, shard);
        attempts.recv().expect("it tries");
        assert!(queues.control.try_recv().is_err(), "nothing is durable");
        disk.set_hook(None);
        let answer = queues.control.recv().await;
        assert!(matches!(answer, Some(Control::Saved { entry: RegistryEntry::Directory, .. })), "{answer:?}");
        drop(writer);
        assert!(thread.join().await, "it ends with its senders");
        assert_eq!(*fatals.lock(), []);
        let registry = Registry::open(data.storage(), &data.registry_dir()).expect("whole");
        assert!(registry.get(&key(at(0))).is_some_and(|entry| entry.dir_created));
    }

    #[tokio::test]
    async fn a_removal_is_recorded_once_no_crash_can_bring_the_directory_back() {
        let disk = MemStorage::new();
        let (writer, thread, fatals, data) = start(&disk);
        let dir = data.partition_dir(at(0).topic.0, at(0).partition);
        disk.create_dir(&dir).expect("room");
        data.sync_partition_names().expect("a sound disk");
        data.remove_partition(at(0).topic.0, at(0).partition).expect("a sound disk");
        writer.record(at(0), Event::Removed);
        drop(writer);
        assert!(thread.join().await, "it ends with its senders");
        disk.crash(&mut || false);
        assert!(!disk.exists(&dir).expect("a sound disk"));
        assert_eq!(*fatals.lock(), []);
    }

    #[tokio::test]
    async fn a_stop_while_entries_wait_for_room_is_not_clean() {
        let disk = MemStorage::new();
        let (writer, thread, fatals, _data) = start(&disk);
        let attempts = fill(&disk);
        writer.record(at(0), Event::Removed);
        attempts.recv().expect("it tries");
        drop(writer);
        assert!(thread.join().await, "it ends with its senders");
        assert!(matches!(fatals.lock().as_slice(), [Fatal::Disk(_)]));
    }
}
