//! Asks the cluster for the offsets and records that a [`Cursor`] wants, with the user's own rights. It joins no group and commits nothing.

use super::cursor::{Cursor, Order, Span};
use super::preview::RecordView;
use super::search::Search;
use super::seen::Seen;
use super::window::Window;
use crate::error::{ApiError, Kind};
use crate::limits::{FETCH_WAIT, LISTING_FETCH_BYTES, PROBLEMS_MAX, RECORDS_BETWEEN_YIELDS, ROUND_TIME};
use crate::limits::{SEARCH_FIRST_WIDTH, SILENCE_MAX, TAIL_TIME};
use client_core::{Admin, Consumer, ConsumerRecord, Error, Start};
use protocol::error::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

/// Reads one topic for one request.
#[derive(Debug)]
pub(super) struct Reader {
    admin: Admin,
    topic: String,
    committed_only: bool,
    search: Search,
    /// The chosen partitions that have a leader.
    readable: Vec<u32>,
    /// The chosen partitions that have none.
    pub(super) leaderless: Vec<u32>,
    /// By partition, the offsets that a listing has had to give up.
    pub(super) left_out: BTreeMap<u32, u64>,
    /// What this request and the earlier ones have read.
    pub(super) seen: Seen,
    pub(super) topic_id: Uuid,
    pub(super) bytes_read: u64,
    pub(super) problems: BTreeSet<String>,
}

impl Reader {
    /// Looks up the leaders of one partition, or of all.
    pub(super) async fn open(admin: &Admin, topic: &str, partition: Option<u32>) -> Result<Self, ApiError> {
        admin.expect_topic(topic).await?;
        let routing = admin.routing().await?;
        let info =
            routing.topic(topic).ok_or_else(|| ApiError::new(Kind::NotFound, format!("there is no topic {topic}")))?;
        let count = info.partitions.len() as u32;
        if let Some(partition) = partition.filter(|partition| *partition >= count) {
            return Err(ApiError::invalid("partition", partition, format!("less than {count}")));
        }
        let chosen = (0..count).filter(|number| partition.is_none_or(|partition| partition == *number));
        let (readable, leaderless) = chosen.partition(|number| routing.leader(topic, *number).is_some());
        Ok(Self {
            admin: admin.clone(),
            topic: topic.to_owned(),
            committed_only: false,
            search: Search::new(""),
            readable,
            leaderless,
            left_out: BTreeMap::new(),
            seen: Seen::default(),
            topic_id: info.id,
            bytes_read: 0,
            problems: BTreeSet::new(),
        })
    }

    pub(super) fn filtered(self, search: &str, committed_only: bool) -> Self {
        Self { search: Search::new(search), committed_only, ..self }
    }

    /// Dropping it cancels its fetches.
    fn consumer(&self) -> Result<Consumer, Error> {
        self.admin.consumer(|config| {
            let level = if self.committed_only { "read_committed" } else { "read_uncommitted" };
            let config = config.set("isolation.level", level)?;
            let config = config.set("fetch.max.wait.ms", &FETCH_WAIT.as_millis().to_string())?;
            match self.search.is_empty() {
                true => config.set("max.partition.fetch.bytes", &LISTING_FETCH_BYTES.to_string()),
                false => Ok(config),
            }
        })
    }

    /// The offset of a starting point in each readable partition that has one. Ends count as seen, because a tail may pass them unread.
    pub(super) async fn offsets(&mut self, start: Start) -> Result<BTreeMap<u32, u64>, Error> {
        self.report_left_out(&self.leaderless.clone(), "no leader");
        let (offsets, positions) =
            self.consumer()?.offsets_with_epochs(&self.topic, Some(&self.readable), start).await?;
        if start == Start::Latest {
            for (partition, end) in positions {
                self.seen.note(partition, Some(end));
            }
        }
        let unleased: Vec<u32> = offsets.unleased.into_iter().collect();
        self.report_partitions(&unleased, "perhaps out of date: the leader has no lease, and may have been replaced");
        Ok(offsets.found.into_iter().filter_map(|(partition, offset)| Some((partition, offset?))).collect())
    }

    /// Where a listing ends in each partition. An open transaction also holds back the committed records that follow it.
    async fn ends(&mut self) -> Result<BTreeMap<u32, u64>, Error> {
        if !self.committed_only {
            return self.offsets(Start::Latest).await;
        }
        // Asked first, so that records which arrive between the two questions do not look held back.
        let consumer = self.admin.consumer(|config| config.set("isolation.level", "read_uncommitted"))?;
        let written = consumer.offsets(&self.topic, Some(&self.readable), Start::Latest).await?.found;
        let stable = self.offsets(Start::Latest).await?;
        let is_held = |partition: &u32| written.get(partition).copied().flatten() > stable.get(partition).copied();
        let held: Vec<u32> = stable.keys().copied().filter(is_held).collect();
        self.report_partitions(&held, "listed only up to an open transaction, which committed records may follow");
        Ok(stable)
    }

    /// A span that nothing is known about yet.
    pub(super) fn span(&self, from: u64, to: u64, limit: usize) -> Span {
        Span::new(from, to, if self.search.is_empty() { limit as u64 } else { SEARCH_FIRST_WIDTH })
    }

    /// The cursor of a new listing, which covers what the topic has now.
    pub(super) async fn begin(&mut self, from: Start, limit: usize) -> Result<Cursor, Error> {
        let ends = self.ends().await?;
        // After the ends, or a partition that reaches the time between the two lookups would be left out.
        let starts = self.offsets(if matches!(from, Start::Time(_)) { from } else { Start::Earliest }).await?;
        let least = if let Start::Offset(offset) = from { offset } else { 0 };
        let span = |(partition, start): (u32, u64)| {
            Some((partition, self.span(start.max(least), *ends.get(&partition)?, limit)))
        };
        let order = if from == Start::Latest { Order::NewestFirst } else { Order::OldestFirst };
        Ok(Cursor::new(order, starts.into_iter().filter_map(span).collect()))
    }

    /// The next records of a listing. It begins no further round after `time`.
    pub(super) async fn read(
        &mut self,
        cursor: &mut Cursor,
        limit: usize,
        time: Duration,
    ) -> Result<Vec<RecordView>, ApiError> {
        self.leave_out(cursor, self.leaderless.clone(), "no leader");
        let (began, mut records) = (Instant::now(), Vec::new());
        while !cursor.is_done() && records.len() < limit && began.elapsed() < time {
            let wanted = limit - records.len();
            let mut windows = cursor.windows(wanted);
            let silent = self.fill(&mut windows).await.map_err(unreadable)?;
            self.bytes_read += windows.iter().map(|(_, window)| window.bytes()).sum::<u64>();
            windows.retain(|(partition, _)| !silent.contains(partition));
            self.leave_out(cursor, silent, &format!("no records arrived for {} s", SILENCE_MAX.as_secs()));
            records.extend(cursor.advance(windows, wanted));
        }
        Ok(records)
    }

    /// A partition whose log has lost records that were read. Call it after reading, so that it covers an election in between.
    /// What a leader cannot tell now is asked again with the next request, or reported if this `is_last`.
    pub(super) async fn truncated(&mut self, is_last: bool) -> Result<Option<u32>, Error> {
        let (consumer, mut asked) = (self.consumer()?, self.seen.oldest());
        let mut unchecked = Vec::new();
        while !asked.is_empty() {
            let mut answers = consumer.truncations(&self.topic, &asked, TAIL_TIME).await?;
            if let Some((partition, _)) = answers.iter().find(|(_, is_truncated)| **is_truncated) {
                return Ok(Some(*partition));
            }
            unchecked.extend(asked.into_keys().filter(|partition| !answers.contains_key(partition)));
            answers.retain(|partition, _| self.seen.confirm(*partition));
            asked = self.seen.oldest();
            asked.retain(|partition, _| answers.contains_key(partition));
        }
        if is_last {
            self.report_partitions(&unchecked, "unconfirmed: no leader has said that the listed records still exist");
        }
        Ok(None)
    }

    /// Reports the partitions with these ends in which [`Self::truncated`] could not notice a loss.
    pub(super) fn report_unwatched(&mut self, ends: &BTreeMap<u32, u64>) {
        let state = "not checked for lost records until a new one is shown: the leader names no epoch for the last one";
        self.report_partitions(&self.seen.without_epoch(ends), state);
    }

    /// Reads one round. Returns the partitions whose leaders have fallen silent.
    async fn fill(&mut self, windows: &mut [(u32, Window)]) -> Result<Vec<u32>, Error> {
        let (mut consumer, first) = (self.consumer()?, windows.first().map(|(partition, _)| *partition));
        let mut open = BTreeMap::new();
        for (partition, window) in windows {
            consumer.assign(&self.topic, Some(&[*partition]), Start::Offset(window.position())).await?;
            open.insert(*partition, window);
        }
        let (began, mut heard) = (Instant::now(), Instant::now());
        while !open.is_empty() && (began.elapsed() < ROUND_TIME || first.is_some_and(|first| open.contains_key(&first)))
        {
            // Markers of transactions move the positions without ending this wait.
            if let Ok(item) = timeout(FETCH_WAIT, consumer.recv()).await {
                self.take(item, &consumer, &mut open)?;
                for _ in 0..RECORDS_BETWEEN_YIELDS {
                    let Some(item) = consumer.try_recv() else { break };
                    self.take(item, &consumer, &mut open)?;
                }
                tokio::task::yield_now().await;
                heard = Instant::now();
            } else if heard.elapsed() >= SILENCE_MAX {
                return Ok(open.into_keys().collect());
            }
            open.retain(|partition, window| {
                self.seen.note(*partition, consumer.reached(&self.topic, *partition));
                window.pass(consumer.position(&self.topic, *partition).unwrap_or(0));
                if !window.is_open() {
                    consumer.unassign(&self.topic, Some(&[*partition]));
                }
                window.is_open()
            });
        }
        Ok(Vec::new())
    }

    fn take(
        &mut self,
        item: Result<ConsumerRecord, Error>,
        consumer: &Consumer,
        open: &mut BTreeMap<u32, &mut Window>,
    ) -> Result<(), Error> {
        match item {
            Ok(record) => {
                let Some(window) = open.get_mut(&record.partition) else { return Ok(()) };
                window.see(&record, &mut self.search);
                if !window.is_open() {
                    self.seen.note(record.partition, consumer.reached(&self.topic, record.partition));
                    consumer.unassign(&self.topic, Some(&[record.partition]));
                }
            }
            Err(Error::OffsetOutOfRange { partition, offset, log_start, .. }) if offset < log_start => {
                open.entry(partition).and_modify(|window| window.trimmed(log_start));
                consumer.seek(&self.topic, partition, Start::Offset(log_start));
            }
            Err(Error::Undecodable { partition, next, error, .. }) => {
                self.report(format!(
                    "Partition {partition}: the batch before offset {next} cannot be decoded ({error})."
                ));
                consumer.seek(&self.topic, partition, Start::Offset(next));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// The record at an offset of the one chosen partition.
    pub(super) async fn record(&mut self, partition: u32, offset: u64) -> Result<ConsumerRecord, ApiError> {
        let at = format!("{}/{partition}", self.topic);
        let missing = || ApiError::new(Kind::NotFound, format!("{at} has no record at offset {offset}"));
        match self.offsets(Start::Latest).await?.get(&partition) {
            None => return Err(ApiError::new(Kind::Unreachable, format!("{at} has no leader"))),
            Some(end) if *end <= offset => {
                let doubt = self.problems.pop_first();
                return Err(doubt.map_or_else(missing, |doubt| ApiError::new(Kind::Unreachable, doubt)));
            }
            Some(_) => {}
        }
        let (mut consumer, began) = (self.consumer()?, Instant::now());
        consumer.assign(&self.topic, Some(&[partition]), Start::Offset(offset)).await?;
        while began.elapsed() < SILENCE_MAX {
            match timeout(FETCH_WAIT, consumer.recv()).await {
                Ok(Ok(record)) if record.offset == offset => return Ok(record),
                Ok(Ok(_) | Err(Error::OffsetOutOfRange { .. })) => return Err(missing()),
                Ok(Err(error)) => return Err(unreadable(error)),
                Err(_) if consumer.position(&self.topic, partition) > Some(offset) => return Err(missing()),
                Err(_) => {}
            }
        }
        Err(ApiError::new(
            Kind::Unreachable,
            format!("the record has not arrived from {at} within {} s", SILENCE_MAX.as_secs()),
        ))
    }

    fn leave_out(&mut self, cursor: &mut Cursor, mut partitions: Vec<u32>, why: &str) {
        partitions.retain(|partition| {
            let offsets = cursor.leave_out(*partition);
            self.left_out.extend(offsets.map(|offsets| (*partition, offsets)));
            offsets.is_some()
        });
        self.report_left_out(&partitions, why);
    }

    fn report_left_out(&mut self, partitions: &[u32], why: &str) {
        self.report_partitions(partitions, &format!("left out: {why}"));
    }

    fn report_partitions(&mut self, partitions: &[u32], state: &str) {
        let named: Vec<String> = partitions.iter().take(PROBLEMS_MAX).map(u32::to_string).collect();
        let (list, unnamed) = (named.join(", "), partitions.len() - named.len());
        match (named.len(), unnamed) {
            (0, _) => {}
            (1, _) => self.report(format!("Partition {list} is {state}.")),
            (_, 0) => self.report(format!("Partitions {list} are {state}.")),
            _ => self.report(format!("Partitions {list} and {unnamed} more are {state}.")),
        }
    }

    fn report(&mut self, problem: String) {
        let is_full = self.problems.len() >= PROBLEMS_MAX;
        self.problems.insert(if is_full { "Still more was left out.".to_owned() } else { problem });
    }
}

/// A mirror refuses readers in the words that it has for writers.
fn unreadable(error: Error) -> ApiError {
    if error.code() != Some(ErrorCode::ReadOnlyMirror) {
        return error.into();
    }
    let text = "this topic is the mirror of a link with --redirect, which sends readers to the owner; read its records in the \
                console of the cluster that owns the link";
    ApiError::new(Kind::Refused, text)
}
