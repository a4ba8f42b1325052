//! The applications of a drill, and the history of what they have sent and seen. They use Seawall's client with its default timeouts. After
//! an error that the client does not overcome by itself, each makes its clients again, as an application that is restarted would.

use super::{GROUP, OUTPUT, PIPELINE};
use crate::drill::journal::Journal;
use crate::drill::read_back::Mark;
use crate::limits::{
    DRILL_COMMIT_INTERVAL, DRILL_ERRORS_NOTED, DRILL_POLL_INTERVAL, DRILL_PRODUCERS, DRILL_READ_PATIENCE,
    DRILL_TRANSACTION_TIME, DRILL_WRITE_INTERVAL,
};
use ::drill::{Ack, EventKind};
use client::{
    Acks, ConfigError, Consumer, ConsumerConfig, ConsumerRecord, Delivery, OffsetReset, Producer, ProducerConfig,
    ProducerRecord, Topics,
};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, sleep, timeout, timeout_at};

/// Why an application has to make its clients again.
type Trouble = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug)]
pub(super) struct History {
    pub(super) streams: Vec<Stream>,
    pub(super) output_partitions: u32,
    /// When the pipeline has committed.
    pub(super) commits: Vec<Duration>,
    /// The errors that the timeline has.
    noted: BTreeSet<String>,
}

impl History {
    pub(super) fn new(streams: Vec<Stream>, output_partitions: u32) -> Self {
        Self { streams, output_partitions, commits: Vec::new(), noted: BTreeSet::new() }
    }
}

/// One partition that the producers write.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) topic: Arc<str>,
    pub(super) partition: u32,
    /// The sequence of the next record.
    pub(super) next: u64,
    /// In the order of their sequences.
    pub(super) acks: Vec<Ack>,
    pub(super) consumed: Vec<(u64, Duration)>,
    /// See [`::drill::PartitionLog::committed`].
    pub(super) committed: Option<(u64, Duration)>,
    /// The highest sequence in a transaction that the pipeline has committed.
    pub(super) piped: Option<u64>,
}

impl Stream {
    pub(super) fn new(topic: &str, partition: u32) -> Self {
        Self {
            topic: topic.into(),
            partition,
            next: 0,
            acks: Vec::new(),
            consumed: Vec::new(),
            committed: None,
            piped: None,
        }
    }

    /// Whether the group has received this record or a later one.
    pub(super) fn has_consumed(&self, sequence: u64) -> bool {
        self.consumed.iter().rev().any(|(consumed, _)| *consumed >= sequence)
    }
}

impl fmt::Display for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.partition)
    }
}

/// Dropping it ends them.
pub(super) struct Applications {
    producers: JoinSet<()>,
    readers: JoinSet<()>,
    /// Dropping it tells the producers to send nothing more.
    sending: Option<watch::Sender<()>>,
}

/// What each application has.
#[derive(Clone)]
struct Context {
    history: Arc<Mutex<History>>,
    journal: Journal,
    topics: Vec<String>,
}

impl Applications {
    pub(super) fn start(
        bootstrap: &str,
        topics: Vec<String>,
        acks_all: bool,
        history: &Arc<Mutex<History>>,
        journal: &Journal,
    ) -> Result<Self, ConfigError> {
        let context = Context { history: history.clone(), journal: journal.clone(), topics };
        let producer = ProducerConfig::new(bootstrap)?.acks(if acks_all { Acks::All } else { Acks::Leader });
        let member = ConsumerConfig::new(bootstrap)?.offset_reset(OffsetReset::Earliest);
        let input = member.clone().set("isolation.level", "read_committed")?.set("enable.auto.commit", "false")?;
        let output = ProducerConfig::new(bootstrap)?.set("transactional.id", PIPELINE)?;
        let member = member.set("auto.commit.interval.ms", &DRILL_COMMIT_INTERVAL.as_millis().to_string())?;
        let (sending, is_sending) = watch::channel(());
        let (mut producers, mut readers, streams) = (JoinSet::new(), JoinSet::new(), history.lock().streams.len());
        for first in 0..DRILL_PRODUCERS {
            let own = (first..streams).step_by(DRILL_PRODUCERS).collect();
            producers.spawn(context.clone().produce(producer.clone(), own, is_sending.clone()));
        }
        let of_group = context.clone();
        readers.spawn(async move {
            loop {
                let Err(trouble) = of_group.consume(member.clone()).await;
                of_group.begin_again("the group's consumer", trouble).await;
            }
        });
        readers.spawn(async move {
            loop {
                let Err(trouble) = context.pipe(input.clone(), output.clone()).await;
                context.begin_again("the pipeline", trouble).await;
            }
        });
        Ok(Self { producers, readers, sending: Some(sending) })
    }

    /// Returns when the outcome of each record that was sent is known, or the time for that is up.
    pub(super) async fn stop_producers(&mut self) {
        self.sending = None;
        let _ = timeout(DRILL_READ_PATIENCE, async { while self.producers.join_next().await.is_some() {} }).await;
        self.producers.shutdown().await;
    }

    pub(super) async fn halt(mut self) {
        self.producers.shutdown().await;
        self.readers.shutdown().await;
    }
}

impl Context {
    fn note(&self, text: String) {
        let mut history = self.history.lock();
        let is_new = history.noted.len() < DRILL_ERRORS_NOTED && history.noted.insert(text.clone());
        drop(history);
        if is_new {
            self.journal.event(EventKind::Note, text);
        }
    }

    async fn begin_again(&self, who: &str, trouble: Trouble) {
        self.note(format!("{who} starts again: {trouble}"));
        sleep(DRILL_POLL_INTERVAL).await;
    }

    async fn produce(self, config: ProducerConfig, streams: Vec<usize>, mut is_sending: watch::Receiver<()>) {
        let (producer, mut deliveries) = (Producer::new(config), JoinSet::new());
        tokio::select! {
            _ = is_sending.changed() => {}
            _ = self.send_steadily(&producer, &streams, &mut deliveries) => {}
        }
        deliveries.join_all().await;
    }

    /// Keeps its pace while records wait for their acknowledgement, so that a pause of one partition does not hide that of another.
    async fn send_steadily(&self, producer: &Producer, streams: &[usize], deliveries: &mut JoinSet<()>) -> Infallible {
        let mut ticks = tokio::time::interval(DRILL_WRITE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;
            while deliveries.try_join_next().is_some() {}
            for stream in streams {
                let ((mark, record), sent) = (self.next_record(*stream), self.journal.now());
                match producer.send(record).await {
                    Ok(delivery) => drop(deliveries.spawn(self.clone().await_ack(delivery, mark, sent))),
                    Err(refused) => self.note(format!("a producer cannot send: {refused}")),
                }
            }
        }
    }

    fn next_record(&self, number: usize) -> (Mark, ProducerRecord) {
        let stream = &mut self.history.lock().streams[number];
        let mark = Mark { stream: number, sequence: stream.next };
        stream.next += 1;
        (mark, ProducerRecord::new(stream.topic.clone(), mark.value()).partition(stream.partition))
    }

    async fn await_ack(self, delivery: Delivery, mark: Mark, sent: Duration) {
        match delivery.await {
            Ok(written) => {
                let offset = written.offset.expect("only acks=0 has no offset");
                let ack = Ack { sequence: mark.sequence, offset, sent, acked: self.journal.now() };
                let acks = &mut self.history.lock().streams[mark.stream].acks;
                acks.insert(acks.partition_point(|earlier| earlier.sequence < ack.sequence), ack);
            }
            Err(failure) => self.note(format!("a record was not acknowledged: {failure}")),
        }
    }

    fn mark_of(&self, record: &ConsumerRecord) -> Result<Mark, Trouble> {
        let mark = Mark::of(record).filter(|mark| mark.stream < self.history.lock().streams.len());
        Ok(mark.ok_or_else(|| format!("{}/{} has a record that was never written", record.topic, record.partition))?)
    }

    async fn consume(&self, config: ConsumerConfig) -> Result<Infallible, Trouble> {
        let mut consumer = Consumer::new(config);
        consumer.subscribe(Topics::Named(self.topics.clone()), GROUP).await?;
        loop {
            let mark = self.mark_of(&consumer.recv().await?)?;
            let now = self.journal.now();
            self.history.lock().streams[mark.stream].consumed.push((mark.sequence, now));
        }
    }

    async fn pipe(&self, input: ConsumerConfig, output: ProducerConfig) -> Result<Infallible, Trouble> {
        let (mut consumer, mut producer) = (Consumer::new(input), Producer::new(output));
        // This aborts what an earlier pipeline has left open, which would keep the group's offsets from being read.
        drop(producer.transaction().await?);
        consumer.subscribe(Topics::Named(self.topics.clone()), PIPELINE).await?;
        let partitions = self.history.lock().output_partitions as usize;
        loop {
            let mut transaction = match producer.transaction_from(&mut consumer).await {
                Err(error) if error.is_retriable() => continue,
                begun => begun?,
            };
            let (mut next, mut marks) = (Some(transaction.recv().await?), Vec::new());
            let deadline = Instant::now() + DRILL_TRANSACTION_TIME;
            while let Some(record) = next {
                let mark = self.mark_of(&record)?;
                transaction
                    .send(ProducerRecord::new(OUTPUT, mark.value()).partition((mark.stream % partitions) as u32))
                    .await?;
                marks.push(mark);
                next = timeout_at(deadline, transaction.recv()).await.ok().transpose()?;
            }
            match transaction.commit().await {
                Ok(()) => self.committed(&marks),
                // The same records come again, unless they were committed after all.
                Err(error) if error.is_retriable() => self.note(format!("the pipeline repeats a transaction: {error}")),
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn committed(&self, marks: &[Mark]) {
        let (now, mut history) = (self.journal.now(), self.history.lock());
        history.commits.push(now);
        for mark in marks {
            let piped = &mut history.streams[mark.stream].piped;
            *piped = Some(mark.sequence).max(*piped);
        }
    }
}
