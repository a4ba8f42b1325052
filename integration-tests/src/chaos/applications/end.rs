//! The end of a test: the groups catch up with their input, and all that was committed is read. These functions try
//! until they succeed, so the test has to bound their time.

use super::group::fetch_offsets;
use super::{Applications, OUTPUT, POLL_TIMEOUT};
use crate::chaos::workload::pause;
use crate::checker::event::{Answer, Op, Process};
use client::Start;
use std::time::Duration;
use tokio::time::timeout;

/// The client that makes the final reads.
const READER: Process = (2_000, 1);

/// The pause between two looks at a group that is catching up.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(100);

impl Applications {
    /// Waits until each group has committed the end of the input topic. Call it once nobody writes there any more.
    pub async fn catch_up(&self) {
        for group in self.groups() {
            let (admin, ends) = (self.admin(), self.high_watermarks(self.setup.input).await);
            loop {
                match fetch_offsets(self, READER, &admin, group).await {
                    Ok(offsets) if offsets.iter().zip(&ends).all(|(offset, end)| offset >= end) => break,
                    Ok(offsets) => self.log(format!("group {group} is at {offsets:?} of {ends:?}")),
                    Err(error) => self.log(format!("the offsets of group {group} are not known: {error}")),
                }
                pause(CATCH_UP_PAUSE).await;
            }
        }
    }

    /// Records the offsets of the groups and the committed records of the output topic. Call it once all workers have
    /// ended. It does not return while a transaction stays open.
    pub async fn read_back(&self) {
        for group in self.groups() {
            while let Err(error) = fetch_offsets(self, READER, &self.admin(), group).await {
                self.back_off(&format!("the offsets of group {group} are not known: {error}")).await;
            }
        }
        if self.has_output() {
            for (partition, end) in (0..).zip(self.high_watermarks(OUTPUT).await) {
                if let Err(why) = self.read_committed(partition, end).await {
                    self.errors.lock().push(format!("the final read of {OUTPUT}/{partition}: {why}"));
                }
            }
        }
    }

    async fn read_committed(&self, partition: u32, end: u64) -> Result<(), String> {
        let key = self.keys[OUTPUT][partition as usize];
        let of = self.setup.recorder.invoke(READER, Op::ReadCommittedToEnd { key });
        let mut consumer = self.consumer("read_committed");
        while let Err(error) = consumer.assign(OUTPUT, Some(&[partition]), Start::Offset(0)).await {
            self.back_off(&format!("{OUTPUT}/{partition} is not assigned: {error}")).await;
        }
        let mut records = Vec::new();
        // The position also passes markers and aborted records, for which the consumer returns nothing.
        while consumer.position(OUTPUT, partition) < Some(end) {
            if let Ok(received) = timeout(POLL_TIMEOUT, consumer.recv()).await {
                records.push(self.delivered(received)?);
            }
        }
        self.setup.recorder.ok(READER, of, Answer::Records(records));
        Ok(())
    }

    /// The high watermark of each partition, from leaders that hold their lease.
    async fn high_watermarks(&self, topic: &str) -> Vec<u64> {
        let consumer = self.consumer("read_uncommitted");
        loop {
            let why = match consumer.offsets(topic, None, Start::Latest).await {
                Ok(offsets) => match offsets.found.values().copied().collect::<Option<Vec<u64>>>() {
                    Some(ends) if offsets.unleased.is_empty() => return ends,
                    _ => format!("{offsets:?}"),
                },
                Err(error) => error.to_string(),
            };
            self.back_off(&format!("the end of {topic} is not known: {why}")).await;
        }
    }
}
