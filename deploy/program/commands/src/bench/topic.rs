//! The topic of a run. It is deleted with its data after the run.

use super::error::BenchError;
use super::load::{Flush, Load};
use super::target::{Target, wait_for};
use crate::limits;
use client::admin::{Admin, NewTopic};
use client::routing::{Leader, Routing};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;
use tokio::runtime::Runtime;

/// A topic with three replicas, whose partitions all have a leader.
#[derive(Debug)]
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) partitions: u32,
    routing: Arc<Routing>,
    admin: Admin,
}

/// Runs `work` with a new topic for a load, and removes the topic afterwards.
pub(super) fn with_topic<T>(
    runtime: &Runtime,
    target: &Target,
    load: &Load,
    work: impl FnOnce(&Topic) -> Result<T, BenchError>,
) -> Result<T, BenchError> {
    let topic = wait_for(runtime, Topic::create(target, load))?;
    let outcome = work(&topic);
    let removed = wait_for(runtime, topic.remove(target));
    outcome.and_then(|value| removed.map(|()| value))
}

impl Topic {
    async fn create(target: &Target, load: &Load) -> Result<Self, BenchError> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name = format!("bench-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let mut configs = vec![("flush.policy".to_owned(), load.flush.name().to_owned())];
        if load.flush == Flush::Sync {
            configs.push(("segment.bytes".to_owned(), limits::BENCH_SEGMENT_BYTES.to_string()));
        }
        if load.batch_bytes > 1 << 20 {
            configs.push(("max.message.bytes".to_owned(), load.batch_bytes.to_string()));
        }
        let (admin, partitions) = (target.admin(), load.partitions);
        let new = NewTopic { name: name.clone(), partitions, replicas: 3, configs };
        admin.create_topic(&new, false).await?;
        admin.await_leaders(&name, limits::BENCH_PATIENCE).await?;
        let routing = admin.routing().await?;
        Ok(Self { name, partitions, routing, admin })
    }

    pub(super) fn leader(&self, partition: u32) -> Result<Leader, BenchError> {
        let leader = self.routing.leader(&self.name, partition);
        leader.ok_or_else(|| BenchError::Other(format!("partition {partition} has no leader")))
    }

    /// Deletes the topic. For a new cluster, it also waits until the data is deleted, because that would disturb the next run.
    async fn remove(self, target: &Target) -> Result<(), BenchError> {
        let id = self.routing.topic(&self.name).map(|topic| topic.id.to_string()).unwrap_or_default();
        self.admin.delete_topic(&self.name).await?;
        let Some(root) = &target.own else { return Ok(()) };
        let begin = Instant::now();
        while has_file(root, &id, 4) {
            if begin.elapsed() > limits::BENCH_PATIENCE {
                return Err(BenchError::never(format!("the data of topic {} was not deleted", self.name)));
            }
            tokio::time::sleep(limits::POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Whether the folder contains a file or folder whose name contains the text.
fn has_file(folder: &Path, text: &str, depth: u32) -> bool {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries.into_iter().any(|entry| {
        let folder = || entry.file_type().is_ok_and(|kind| kind.is_dir());
        entry.file_name().to_string_lossy().contains(text)
            || (depth > 0 && folder() && has_file(&entry.path(), text, depth - 1))
    })
}
