//! Decides from the records of a topic in `schema.topic` whether ids have to be skipped, and how many. It never parses a schema.
//!
//! In the format of Confluent's registry, keys and values are JSON. Every key has a `keytype`, and the value for the type `SCHEMA`
//! has an `id`. A registry gives out the highest id that it has read plus one, and counts deleted schemas.
//! It does so for each *context*, which is a prefix such as `:.shop:` of the subjects. The default context has none.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use bytes::Bytes;
use protocol::batch::{self, BatchBuilder, BatchError, Compression, Header, Limits, Record};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::recovery::epoch_floor;
use protocol::metadata::time::Gaps;
use protocol::metadata::topics::Topic;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

use crate::limits::{
    RECOMPRESSED_BYTES_MAX, SCHEMA_CONTEXT_BYTES_MAX, SCHEMA_CONTEXTS_MAX, SCHEMA_FORMAT_RECORDS, SCHEMA_ID_GAP,
    SCHEMA_IDS_REFUSED_MS,
};
use broker_engine::time::clocks::WallTime;

/// The subjects of skip records begin with this. Each has its own, so that compaction keeps all of them.
const SUBJECT: &str = "_seawall_skipped_ids_";

/// The beginning of 2026, in seconds since 1970.
const CLOCK_ORIGIN: i64 = 1_767_225_600;

/// One leadership of a topic in `schema.topic`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Term {
    pub(crate) at: TopicPartition,
    pub(crate) leader: BrokerId,
    pub(crate) epoch: LeaderEpoch,
    /// Nothing was lost from this leader epoch on.
    whole_from: LeaderEpoch,
}

impl Term {
    pub(crate) fn of(image: &MetadataImage, topic: &Topic) -> Option<Self> {
        if topic.is_written_by_brokers() {
            return None;
        }
        let (at, partition) = (TopicPartition { topic: topic.id, partition: 0 }, topic.partition(0)?);
        let epoch = partition.leader_epoch;
        // Older releases began new partitions below the floor of their incarnation.
        let recovered = Some(epoch_floor(image.cluster.incarnation)).filter(|floor| *floor <= epoch);
        let whole_from = Some(image.links.foreign_log(at).own_from).max(partition.unclean_epoch).max(recovered)?;
        Some(Self { at, leader: partition.leader?, epoch, whole_from })
    }

    pub(crate) fn may_have_lost(&self) -> bool {
        self.whole_from.0 > 0
    }

    /// The same as a leader after the next loss would see it, for which no skip record of this log counts.
    pub(crate) fn after_next_loss(self) -> Self {
        Self { whole_from: LeaderEpoch(u32::MAX), ..self }
    }
}

fn seconds(ms: i64) -> i64 {
    (ms / 1_000 - CLOCK_ORIGIN).max(0)
}

/// How far a skip at this time goes for the sake of an id, given with the timestamp of its record.
fn reach((id, written_ms): (i32, i64), now_ms: i64) -> i64 {
    seconds(now_ms).max(i64::from(id) + SCHEMA_ID_GAP + (seconds(now_ms) - seconds(written_ms)).max(0))
}

#[derive(Deserialize)]
struct Key {
    keytype: String,
    subject: Option<String>,
}

impl Key {
    /// The prefix of its context, and the rest of its subject.
    fn split_subject(&self) -> (&str, &str) {
        let subject = self.subject.as_deref().unwrap_or_default();
        match subject.strip_prefix(":.").and_then(|rest| rest.split_once(':')) {
            Some(("", name)) => ("", name),
            Some((_, name)) => subject.split_at(subject.len() - name.len()),
            None => ("", subject),
        }
    }
}

#[derive(Deserialize)]
struct Schema {
    id: i32,
}

/// The key of a record, and the id if it is a schema. None: it is not in the registry's format.
fn parse(record: &Record) -> Option<(Key, Option<i32>)> {
    let key: Key = serde_json::from_slice(record.key.as_ref().filter(|key| key.starts_with(b"{"))?).ok()?;
    let value = record.value.as_ref().filter(|_| key.keytype == "SCHEMA");
    let schema = value.and_then(|value| serde_json::from_slice::<Schema>(value).ok());
    Some((key, schema.map(|schema| schema.id)))
}

/// The records of a batch as far as they can be decoded. The gap between the ids covers the others.
fn records(batch: &Bytes) -> impl Iterator<Item = Record> {
    let limits = Limits { max_decompressed_bytes: RECOMPRESSED_BYTES_MAX, ..Limits::default() };
    batch::records(batch, &limits).into_iter().flatten().flatten().map(|stored| stored.record)
}

pub(crate) fn is_of_registry(batch: &Bytes) -> bool {
    records(batch).any(|record| parse(&record).is_some())
}

/// The prefixes of the contexts in which a batch has schemas, apart from the default one.
pub(crate) fn prefixes(batch: &Bytes) -> Result<BTreeSet<String>, ApiError> {
    let mut found = BTreeSet::new();
    for (key, _) in records(batch).filter_map(|record| parse(&record)).filter(|(_, id)| id.is_some()) {
        let (prefix, _) = key.split_subject();
        found.extend((!prefix.is_empty()).then(|| prefix.to_owned()));
        for (field, value, limit) in [
            ("schema contexts in a batch", found.len(), SCHEMA_CONTEXTS_MAX),
            ("bytes of a schema context", prefix.len(), SCHEMA_CONTEXT_BYTES_MAX),
        ] {
            if value > limit {
                return Err(ApiError::bad(ErrorCode::UnsupportedBatch, field, value, limit));
            }
        }
    }
    Ok(found)
}

/// The highest id of a batch in each context, where a skip would not cover it if the whole log were lost.
pub(crate) fn high_ids(batch: &Bytes, now_ms: i64) -> Result<BTreeMap<String, i32>, ApiError> {
    let high = || {
        let schemas = records(batch).filter_map(|record| parse(&record)).filter_map(|(key, id)| Some((key, id?)));
        schemas.filter(|(_, id)| i64::from(*id) >= reach((0, 0), now_ms))
    };
    let mut found = BTreeMap::new();
    if high().next().is_some() {
        // This bounds the number and length of the contexts.
        prefixes(batch)?;
        for (key, id) in high() {
            let highest = found.entry(key.split_subject().0.to_owned()).or_insert(id);
            *highest = id.max(*highest);
        }
    }
    Ok(found)
}

/// A deleted schema with this id. Its text is unique, since registries give equal schemas one id.
pub(crate) fn skip_record(prefix: &str, id: i32, now_ms: i64) -> Result<Bytes, BatchError> {
    let subject = serde_json::Value::from(format!("{prefix}{SUBJECT}{id}"));
    let key = format!(r#"{{"keytype":"SCHEMA","subject":{subject},"version":1,"magic":1}}"#);
    let schema = format!(r#"{{\"type\":\"record\",\"name\":\"SkippedIds{id}\",\"fields\":[]}}"#);
    let value = format!(r#"{{"subject":{subject},"version":1,"id":{id},"schema":"{schema}","deleted":true}}"#);
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(now_ms, Some(key.as_bytes()), Some(value.as_bytes()), &[])?;
    builder.build().map(Bytes::from)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Found {
    /// So many records, none of them a registry's.
    Others(usize),
    /// A registry's records, without a skip record since the loss.
    Registry,
    SkipRecord {
        id: i32,
        at_ms: i64,
    },
    /// No ids are left to skip.
    Exhausted,
}

/// What the log has below `next` in one context.
#[derive(Debug, Clone)]
pub(crate) struct Scan {
    prefix: String,
    pub(crate) term: Term,
    pub(crate) next: u64,
    found: Found,
    /// Until when skipped ids are refused, on the monotonic clock.
    refused_until: Millis,
    /// The highest id before the skip record, and the timestamp of its record.
    highest: (i32, i64),
    /// The same for the last id that a skip would not have covered: a skip record's, or one that was imported unchecked. Ordinary
    /// schemas do not move it, so it does not matter how many of them are lost.
    anchor: (i32, i64),
    /// An id that a skip at this time covers is no anchor, however old the timestamp that its producer has given it.
    pub(crate) covered_at_ms: i64,
    /// Only in the scan of the default context: the prefixes of the others that had schemas before the loss.
    pub(crate) contexts: BTreeSet<String>,
}

impl Scan {
    pub(crate) fn new(term: Term, prefix: &str) -> Self {
        Self {
            prefix: prefix.to_owned(),
            term,
            next: 0,
            found: Found::Others(0),
            refused_until: 0,
            highest: (0, 0),
            anchor: (0, 0),
            covered_at_ms: 0,
            contexts: BTreeSet::new(),
        }
    }

    /// Takes the committed batches that were read from `next`.
    pub(crate) fn after(mut self, batches: &Bytes) -> Result<Self, ApiError> {
        if batches.is_empty() {
            return Err(ApiError::new(ErrorCode::OffsetNotAvailable, "a committed record cannot be read yet"));
        }
        let damaged = |error: BatchError| ApiError::new(ErrorCode::LogDamaged, error.to_string());
        for batch in batch::batches(batches) {
            let batch = batch.map_err(damaged)?;
            let header = Header::parse(&batch).map_err(damaged)?;
            let is_since_loss = header.leader_epoch >= Some(self.term.whole_from.0);
            records(&batch).for_each(|record| self.take(&record, is_since_loss));
            self.next = header.next_offset();
        }
        Ok(self)
    }

    fn take(&mut self, record: &Record, is_since_loss: bool) {
        if self.is_done() {
            return;
        }
        let is_skip_record = |key: &Key| key.split_subject().1.starts_with(SUBJECT);
        self.found = match (parse(record), self.found) {
            (Some((key, id)), _) if key.split_subject().0 != self.prefix => {
                let (other, _) = key.split_subject();
                let fits = self.contexts.len() < SCHEMA_CONTEXTS_MAX && other.len() <= SCHEMA_CONTEXT_BYTES_MAX;
                self.contexts.extend((self.prefix.is_empty() && id.is_some() && fits).then(|| other.to_owned()));
                Found::Registry
            }
            (Some((key, Some(id))), _) if is_since_loss && is_skip_record(&key) => {
                Found::SkipRecord { id, at_ms: record.timestamp }
            }
            (Some((key, id)), _) => {
                let is_new_skip = is_skip_record(&key) && id > Some(self.highest.0);
                let beyond = id.filter(|id| {
                    is_new_skip || i64::from(*id) >= reach(self.anchor, record.timestamp.max(self.covered_at_ms))
                });
                self.anchor = beyond.map_or(self.anchor, |id| (id, record.timestamp));
                self.highest = id.map_or(self.highest, |id| self.highest.max((id, record.timestamp)));
                Found::Registry
            }
            (None, Found::Others(count)) => Found::Others(count + 1),
            (None, found) => found,
        };
    }

    /// Whether further records change nothing.
    pub(crate) fn is_done(&self) -> bool {
        match self.found {
            Found::Others(count) => count >= SCHEMA_FORMAT_RECORDS,
            Found::Registry => false,
            Found::SkipRecord { .. } | Found::Exhausted => true,
        }
    }

    /// Whether the log has nothing of a registry, but may still turn out to belong to one.
    pub(crate) fn is_undecided(&self) -> bool {
        matches!(self.found, Found::Others(_)) && !self.is_done()
    }

    /// Whether the topic is known not to be a registry's.
    pub(crate) fn is_of_others(&self) -> bool {
        matches!(self.found, Found::Others(_)) && self.is_done()
    }

    /// `is_registry`: a registry is about to write.
    pub(crate) fn needs_skip_record(&self, is_registry: bool) -> bool {
        self.found == Found::Registry || (is_registry && self.is_undecided())
    }

    /// The skip record's id. It rises with every second, also where ids are ahead of the clock, so two restores of one cut differ.
    pub(crate) fn next_id(&self, now_ms: i64) -> Option<i32> {
        let id = reach(self.highest, now_ms).max(reach(self.anchor, now_ms));
        i32::try_from(id).ok().filter(|_| id + SCHEMA_ID_GAP < i64::from(i32::MAX))
    }

    /// Refuses an id that would be given out again if it were lost. The scan is one of [`Term::after_next_loss`].
    pub(crate) fn check_covered(&self, id: i32, now_ms: i64) -> Result<(), ApiError> {
        let end = reach(self.anchor, now_ms);
        if i64::from(id) < end || id <= self.highest.0 || self.is_of_others() {
            return Ok(());
        }
        let limit = format!(
            "below {end}, up to which a failover or a restore would skip the ids of lost schemas; to import higher ones, take \
             the topic out of schema.topic meanwhile"
        );
        Err(ApiError::bad(ErrorCode::UnsupportedBatch, "schema id", id, limit))
    }

    pub(crate) fn give_up(&mut self) {
        self.found = Found::Exhausted;
    }

    /// Begins the refusal of skipped ids if the skip record has just been found, and is recent by one of the clocks that may be
    /// right. From then on, no wall clock ends or renews it.
    pub(crate) fn begin_refusal(&mut self, time: WallTime, gaps: &Gaps, now: Millis) {
        let Found::SkipRecord { at_ms, .. } = self.found else { return };
        let earliest = gaps.time_for(SCHEMA_IDS_REFUSED_MS, time.earliest);
        let recent =
            [time.ms, earliest, time.latest].into_iter().filter(|ms| ms.abs_diff(at_ms) < SCHEMA_IDS_REFUSED_MS);
        let age_ms = recent.min().map(|ms| ms.max(at_ms).abs_diff(at_ms));
        self.refused_until = age_ms.map_or(0, |age_ms| now + (SCHEMA_IDS_REFUSED_MS - age_ms));
    }

    /// Whether batches have to be looked into: a registry may have chosen an id before it has read the skip record.
    pub(crate) fn is_wary(&self, now: Millis) -> bool {
        match self.found {
            Found::SkipRecord { .. } => now < self.refused_until,
            Found::Exhausted => true,
            _ => self.is_undecided(),
        }
    }

    /// Refuses a batch with a skipped id. Producers do not retry it, so the registry has to choose again.
    pub(crate) fn judge(&self, batch: &Bytes) -> Result<(), ApiError> {
        let (highest, _) = self.highest;
        let own =
            records(batch).filter_map(|record| parse(&record)).filter(|(key, _)| key.split_subject().0 == self.prefix);
        let mut ids = own.filter_map(|(_, id)| id);
        if self.found == Found::Exhausted
            && let Some(id) = ids.find(|id| highest < *id)
        {
            let limit = format!(
                "up to {highest}: later ones may be those of lost schemas, and none are left to skip; taking the topic out \
                 of schema.topic accepts that"
            );
            return Err(ApiError::bad(ErrorCode::UnsupportedBatch, "schema id", id, limit));
        }
        let Found::SkipRecord { id: last, .. } = self.found else { return Ok(()) };
        let Some(id) = ids.find(|id| highest < *id && *id < last) else { return Ok(()) };
        let seconds = SCHEMA_IDS_REFUSED_MS / 1_000;
        let limit =
            format!("up to {highest} or above {last}, for {seconds} s after the ids of lost schemas were skipped");
        Err(ApiError::bad(ErrorCode::UnsupportedBatch, "schema id", id, limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::time::Gap;

    /// A million seconds into 2026.
    const NOW: i64 = (CLOCK_ORIGIN + 1_000_000) * 1_000;

    fn one(key: &str, value: Option<&str>) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        builder.push(NOW, Some(key.as_bytes()), value.map(str::as_bytes), &[]).expect("a small record");
        builder.build().expect("a small batch").into()
    }

    fn schema(id: i32) -> Bytes {
        one(r#"{"subject":"s","version":1,"magic":1,"keytype":"SCHEMA"}"#, Some(&format!(r#"{{"id":{id}}}"#)))
    }

    /// Reads batches with these leader epochs, after a loss before epoch 5.
    fn read(log: &[(u32, Bytes)]) -> Scan {
        read_context("", log)
    }

    fn read_context(prefix: &str, log: &[(u32, Bytes)]) -> Scan {
        let at = broker_engine::testing::at(10, 0);
        let term = Term { at, leader: BrokerId(1), epoch: LeaderEpoch(9), whole_from: LeaderEpoch(5) };
        log.iter().fold(Scan::new(term, prefix), |scan, (epoch, batch)| {
            let mut stored = batch.to_vec();
            stored[12..16].copy_from_slice(&epoch.to_be_bytes());
            scan.after(&stored.into()).expect("a sound batch")
        })
    }

    #[test]
    fn only_a_skip_record_from_after_the_latest_loss_counts() {
        let written_in =
            |epoch| read(&[(0, schema(7)), (epoch, skip_record("", 1_000_000, NOW).expect("it is small"))]);
        assert!(written_in(4).needs_skip_record(false));
        assert_eq!(written_in(4).next_id(NOW), Some(1_010_000));
        let scan = written_in(5);
        assert!(!scan.needs_skip_record(true) && scan.is_done());
        assert_eq!([7, 8, 999_999, 1_000_001].map(|id| scan.judge(&schema(id)).is_ok()), [true, false, false, true]);
    }

    fn found_at(time: WallTime) -> Scan {
        let mut scan = read(&[(0, schema(7)), (5, skip_record("", 1_000_000, NOW).expect("it is small"))]);
        scan.begin_refusal(time, &Gaps::NONE, 0);
        scan
    }

    #[test]
    fn skipped_ids_are_refused_for_one_period_although_a_clock_is_wrong() {
        for other in [NOW - 3_600_000, NOW, NOW + 3_600_000] {
            for ms in [NOW, other] {
                let scan = found_at(WallTime { ms, earliest: other.min(NOW), latest: other.max(NOW) });
                let times = [0, SCHEMA_IDS_REFUSED_MS - 1, SCHEMA_IDS_REFUSED_MS, 3_600_000];
                assert_eq!(times.map(|now| scan.is_wary(now)), [true, true, false, false], "{ms}, {other}");
            }
        }
    }

    #[test]
    fn a_leap_of_all_clocks_does_not_shorten_the_refusal_of_skipped_ids() {
        let gap = Gap { from_ms: NOW + 1_000, to_ms: NOW + 3_600_000 };
        let mut scan = found_at(WallTime::exactly(gap.to_ms));
        scan.begin_refusal(WallTime::exactly(gap.to_ms), &Gaps::of([gap]), 0);
        assert!(scan.is_wary(SCHEMA_IDS_REFUSED_MS - 1_001) && !scan.is_wary(SCHEMA_IDS_REFUSED_MS - 1_000));
    }

    #[test]
    fn a_later_leader_refuses_skipped_ids_only_for_the_rest_of_the_period() {
        let end = NOW + SCHEMA_IDS_REFUSED_MS.cast_signed();
        let scan = found_at(WallTime::exactly(end - 1_000));
        assert!(scan.is_wary(999) && !scan.is_wary(1_000));
        assert!(!found_at(WallTime::exactly(end)).is_wary(0), "imports work later");
    }

    #[test]
    fn each_context_needs_its_own_skip_record_even_if_all_its_schemas_are_lost() {
        let first = one(r#"{"subject":":.shop:s","keytype":"SCHEMA"}"#, Some(r#"{"id":1}"#));
        assert_eq!(prefixes(&first), Ok([":.shop:".to_owned()].into()));
        for (written, other) in [("", ":.shop:"), (":.shop:", "")] {
            let log = [(0, schema(7)), (5, skip_record(written, 1_000_000, NOW).expect("it is small"))];
            assert!(read_context(other, &log).needs_skip_record(true));
            assert_eq!(read_context(written, &log).judge(&first).is_ok(), written.is_empty());
        }
    }

    #[test]
    fn every_leader_finds_the_contexts_that_are_left() {
        let of_shop = one(r#"{"subject":":.shop:s","keytype":"SCHEMA"}"#, Some(r#"{"id":1}"#));
        let log = [(0, of_shop), (0, schema(7)), (5, skip_record("", 1_000_000, NOW).expect("it is small"))];
        assert_eq!(Vec::from_iter(read(&log).contexts), [":.shop:"]);
        assert!(read_context(":.shop:", &log).needs_skip_record(false));
    }

    #[test]
    fn no_new_id_is_taken_if_none_are_left_to_skip() {
        let mut scan = read(&[(0, schema(i32::MAX - 5))]);
        scan.give_up();
        assert!(scan.is_wary(0) && scan.judge(&schema(i32::MAX - 5)).is_ok());
        assert!(scan.judge(&schema(i32::MAX - 4)).is_err());
    }

    #[test]
    fn two_restores_of_one_cut_go_on_from_different_ids() {
        let ids =
            |highest| [0, NOW, NOW + 60_000].map(|now| read(&[(0, schema(highest)), (0, schema(1))]).next_id(now));
        assert_eq!(ids(7), [10_007, 1_010_000, 1_010_060].map(Some));
        assert_eq!(ids(5_000_000), [5_010_000, 5_010_000, 5_010_060].map(Some));
        assert_eq!(ids(i32::MAX - 5), [None; 3]);
    }

    #[test]
    fn an_id_is_taken_only_if_the_skip_after_its_loss_would_cover_it() {
        let skip = skip_record("", 1_010_000, NOW).expect("it is small");
        for (kept, end) in [(schema(7), 1_010_000), (skip, 1_020_000), (schema(5_000_000), 5_010_000)] {
            let log = [(0, kept), (0, schema(end - 2))];
            assert_eq!(read(&log[..1]).next_id(NOW), Some(end));
            assert_eq!([end - 1, end].map(|id| read(&log).check_covered(id, NOW).is_ok()), [true, false]);
            assert!(read(&log).check_covered(end, NOW + 1_000).is_ok());
        }
        let looked_at = [1_009_999, 1_010_000].map(|id| high_ids(&schema(id), NOW).map(|ids| ids.len()));
        assert_eq!(looked_at, [Ok(0), Ok(1)]);
    }

    #[test]
    fn a_topic_in_another_format_gets_no_skip_record() {
        let other = (0, one(r#"["SCHEMA","s"]"#, Some(r#"{"id":3}"#)));
        assert!(!read(std::slice::from_ref(&other)).needs_skip_record(false) && !is_of_registry(&other.1));
        assert!(!read(&vec![other.clone(); SCHEMA_FORMAT_RECORDS]).is_wary(0));
        assert!(read(&[other, (0, one(r#"{"keytype":"NOOP","magic":0}"#, None))]).needs_skip_record(false));
        assert!(!read(&[]).needs_skip_record(false) && read(&[]).needs_skip_record(true));
    }
}
