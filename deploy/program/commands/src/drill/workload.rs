//! The checked workload of a drill: producers that write to every partition at a steady rate, a group that reads all of it, and a pipeline
//! that copies it in transactions. This file starts and stops them, and at the end reads everything back.

mod applications;

use super::journal::Journal;
use super::read_back::{self, Found, Mark};
use super::run::Run;
use super::testbed::Testbed;
use super::wait::{self, require};
use crate::limits::{DRILL_CALM, DRILL_PATIENCE, DRILL_PRODUCERS, DRILL_READ_PATIENCE, DRILL_WRITE_INTERVAL};
use crate::role::failed;
use ::drill::{Ack, PartitionLog};
use applications::{Applications, History, Stream};
use client::NewTopic;
use client::cli::{Failure, counted};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// All topics, groups and transactional ids of the workload begin with this.
pub(super) const PREFIX: &str = "drill-";
/// The topic that the pipeline writes.
pub(super) const OUTPUT: &str = "drill-invoices";
pub(super) const GROUP: &str = "drill-audit";
/// The group and the transactional id of the pipeline.
pub(super) const PIPELINE: &str = "drill-billing";

/// Dropping it ends the applications.
pub(super) struct Workload {
    journal: Journal,
    topics: Vec<NewTopic>,
    acks_all: bool,
    history: Arc<Mutex<History>>,
    applications: Option<Applications>,
}

impl Workload {
    /// Creates the topics, sets the drill's clock to 0, and returns when all applications have worked for a while.
    pub(super) async fn start(run: &Run, cluster: &Testbed<'_>) -> Result<Self, Failure> {
        Self::start_with(run, cluster, &cluster.bootstrap()).await
    }

    /// The same for applications that have these bootstrap servers.
    pub(super) async fn start_with(run: &Run, cluster: &Testbed<'_>, bootstrap: &str) -> Result<Self, Failure> {
        run.journal.step("starting the applications");
        let topics = run.shape.topics.clone();
        let output = NewTopic { name: OUTPUT.to_owned(), partitions: topics[0].partitions, ..NewTopic::default() };
        for topic in topics.iter().chain([&output]) {
            cluster.admin.create_topic(topic, false).await?;
            cluster.admin.await_leaders(&topic.name, DRILL_PATIENCE).await?;
        }
        let streams =
            topics.iter().flat_map(|topic| (0..topic.partitions).map(|partition| Stream::new(&topic.name, partition)));
        let history = Arc::new(Mutex::new(History::new(streams.collect(), output.partitions)));
        let acks_all = run.settings.acks_all();
        let mut workload = Self { journal: run.journal.clone(), topics, acks_all, history, applications: None };
        run.journal.edit(|recording| recording.subject.setup.push(("workload".to_owned(), workload.describe())));
        run.journal.begin();
        workload.resume(bootstrap)?;
        let started = workload.await_progress(DRILL_PATIENCE).await;
        started.map_err(|why| failed(format!("the applications do not work even without a failure: {why}")))?;
        workload.await_commits(cluster).await?;
        tokio::time::sleep(DRILL_CALM).await;
        Ok(workload)
    }

    /// Waits until this cluster has offsets of the group for each partition, and notes them. The group must never go back before them.
    pub(super) async fn await_commits(&self, cluster: &Testbed<'_>) -> Result<(), Failure> {
        let noted = wait::until(DRILL_PATIENCE, async || {
            let offsets = cluster.admin.committed_offsets(GROUP).await.map_err(|error| error.to_string())?;
            let now = self.journal.now();
            self.history.lock().streams.iter_mut().try_for_each(|stream| {
                let own = offsets.iter().find(|it| *it.topic == *stream.topic && it.partition == stream.partition);
                let before = stream.acks.iter().rfind(|ack| own.is_some_and(|committed| ack.offset < committed.offset));
                stream.committed = before.map(|ack| (ack.sequence, now));
                require(stream.committed.is_some(), format!("the group commits no offset of {stream}"))
            })
        });
        noted.await.map_err(failed)
    }

    fn describe(&self) -> String {
        let partitions = self.history.lock().streams.len();
        let rate = partitions as u128 * 1_000 / DRILL_WRITE_INTERVAL.as_millis();
        format!(
            "{DRILL_PRODUCERS} producers write {rate} records a second with acks={} to {} of {}; a group reads them, and a pipeline copies them in transactions",
            if self.acks_all { "all" } else { "1" },
            counted(partitions, "partition"),
            self.topics().join(", "),
        )
    }

    /// The topics that the producers write.
    pub(super) fn topics(&self) -> Vec<String> {
        self.topics.iter().map(|topic| topic.name.clone()).collect()
    }

    /// Starts the applications with these bootstrap servers. The sequences go on where they were.
    pub(super) fn resume(&mut self, bootstrap: &str) -> Result<(), Failure> {
        self.applications =
            Some(Applications::start(bootstrap, self.topics(), self.acks_all, &self.history, &self.journal)?);
        Ok(())
    }

    /// Ends the applications at once, as if their machines had stopped.
    pub(super) async fn halt(&mut self) {
        if let Some(applications) = self.applications.take() {
            applications.halt().await;
        }
    }

    /// The topic, the number and the acknowledged records of each partition.
    pub(super) fn acks(&self) -> Vec<(String, u32, Vec<Ack>)> {
        self.history
            .lock()
            .streams
            .iter()
            .map(|stream| (stream.topic.to_string(), stream.partition, stream.acks.clone()))
            .collect()
    }

    /// How many of the records that were sent from this time on are acknowledged.
    pub(super) fn acked_of_those_sent_since(&self, time: Duration) -> usize {
        self.history.lock().streams.iter().flat_map(|stream| &stream.acks).filter(|ack| ack.sent >= time).count()
    }

    /// Waits until each partition has acknowledged a record that is sent from now on, the group has received one from each, and the pipeline
    /// has committed one from each.
    pub(super) async fn await_progress(&self, patience: Duration) -> Result<(), String> {
        self.journal.step("waiting until all applications make progress");
        let next: Vec<u64> = self.history.lock().streams.iter().map(|stream| stream.next).collect();
        wait::until(patience, async || {
            self.history.lock().streams.iter().zip(&next).try_for_each(|(stream, next)| {
                require(
                    stream.acks.last().is_some_and(|ack| ack.sequence >= *next),
                    format!("{stream} takes no writes"),
                )?;
                require(stream.has_consumed(*next), format!("the group gets nothing from {stream}"))?;
                require(stream.piped >= Some(*next), format!("the pipeline commits nothing from {stream}"))
            })
        })
        .await
    }

    /// The sequences that a new reader finds in each partition, in the order of [`Workload::acks`]. It tries for so long to read all of them.
    pub(super) async fn read(&self, cluster: &Testbed<'_>, patience: Duration) -> Vec<Found<u64>> {
        let (bootstrap, mut read) = (cluster.bootstrap(), Vec::new());
        let own = |(stream, marks): (usize, Found<Mark>)| {
            let sequence = |(offset, mark): (u64, Mark)| {
                require(mark.stream == stream, "it has a record of another partition").map(|()| (offset, mark.sequence))
            };
            marks?.into_iter().map(sequence).collect::<Found<u64>>()
        };
        let _ = wait::until(patience, async || {
            let topics = self.topics.iter().map(|topic| read_back::marks(&bootstrap, &topic.name, topic.partitions));
            let partitions = futures_util::future::join_all(topics).await.into_iter().flat_map(BTreeMap::into_values);
            read = partitions.enumerate().map(own).collect();
            require(read.iter().all(Result::is_ok), "")
        })
        .await;
        read
    }

    /// Checks that this cluster has each record that `is_kept` selects at its offset, and once in the pipeline's output.
    pub(super) async fn check_copy(
        &self,
        cluster: &Testbed<'_>,
        is_kept: impl Fn(&str, &Ack) -> bool,
    ) -> Result<(), String> {
        let (acks, partitions) = (self.acks(), self.history.lock().output_partitions);
        let stored = self.read(cluster, DRILL_PATIENCE).await;
        let mut copies: BTreeMap<(usize, u64), usize> = BTreeMap::new();
        for output in read_back::marks(&cluster.bootstrap(), OUTPUT, partitions).await.into_values() {
            output?.into_values().for_each(|mark| *copies.entry((mark.stream, mark.sequence)).or_default() += 1);
        }
        for (stream, ((topic, partition, acks), stored)) in acks.iter().zip(stored).enumerate() {
            let (name, stored) = (format!("{topic}/{partition}"), stored?);
            for Ack { offset, sequence, .. } in acks.iter().filter(|ack| is_kept(&name, ack)) {
                require(stored.get(offset) == Some(sequence), format!("{name} lacks the record at offset {offset}"))?;
                let count = copies.get(&(stream, *sequence)).copied().unwrap_or(0);
                require(count == 1, format!("the pipeline has copied offset {offset} of {name} {count} times"))?;
            }
        }
        Ok(())
    }

    /// Lets the applications work a little longer, stops them when they have caught up, reads everything back from this cluster, and puts
    /// all that into the recording.
    pub(super) async fn finish(&mut self, cluster: &Testbed<'_>) {
        tokio::time::sleep(DRILL_CALM).await;
        self.journal.step("reading everything back");
        let stopped = self.journal.now();
        if let Some(applications) = &mut self.applications {
            applications.stop_producers().await;
        }
        // A follower may learn a moment later than the producer that a record is committed, and with acks=1 it may not be yet.
        let last_acks: Vec<_> =
            self.acks().iter().map(|(_, _, acks)| acks.iter().map(|ack| ack.sequence).max()).collect();
        let mut stored = Vec::new();
        let _ = wait::until(DRILL_CALM, async || {
            stored = self.read(cluster, DRILL_PATIENCE).await;
            require(stored.iter().zip(&last_acks).all(|(read, acked)| last(read) >= *acked), "")
        })
        .await;
        let piped = self.catch_up(cluster, &stored).await;
        self.halt().await;
        let mut history = self.history.lock();
        let log = |(number, (stream, read_back)): (usize, (&mut Stream, Found<u64>))| PartitionLog {
            topic: stream.topic.to_string(),
            partition: stream.partition,
            acks: stream.acks.clone(),
            offsets: read_back.iter().flatten().map(|(offset, sequence)| (*sequence, *offset)).collect(),
            read_back: read_back.map(|found| found.into_values().collect()),
            committed: stream.committed,
            consumed: std::mem::take(&mut stream.consumed),
            piped: piped.iter().filter(|mark| mark.stream == number).map(|mark| mark.sequence).collect(),
        };
        let partitions = history.streams.iter_mut().zip(stored).enumerate().map(log).collect();
        let workload =
            ::drill::Workload { partitions, stopped, is_idempotent: self.acks_all, commits: history.commits.clone() };
        drop(history);
        self.journal.edit(|recording| recording.workload = workload);
    }

    /// Waits until the group and the pipeline have reached the last stored records, and returns the pipeline's output. What they still lack
    /// when the time is up shows in the recording.
    async fn catch_up(&self, cluster: &Testbed<'_>, stored: &[Found<u64>]) -> Vec<Mark> {
        let ends =
            || stored.iter().enumerate().filter_map(|(stream, read)| Some(Mark { stream, sequence: last(read)? }));
        let partitions = self.history.lock().output_partitions;
        let (mut piped, mut unreadable) = (Vec::new(), None);
        let _ = wait::until(2 * DRILL_READ_PATIENCE, async || {
            let read = read_back::marks(&cluster.bootstrap(), OUTPUT, partitions).await;
            unreadable = read
                .iter()
                .find_map(|(partition, read)| Some(format!("{OUTPUT}/{partition}: {}", read.as_ref().err()?)));
            piped = read.into_values().flatten().flat_map(BTreeMap::into_values).collect();
            let history = self.history.lock();
            require(
                ends().all(|end| piped.contains(&end) && history.streams[end.stream].has_consumed(end.sequence)),
                "",
            )
        })
        .await;
        if let Some(why) = unreadable {
            self.journal.check("the output of the pipeline can be read", false, why);
        }
        piped
    }
}

fn last(read: &Found<u64>) -> Option<u64> {
    read.as_ref().ok()?.values().copied().max()
}
