//! Runs listings over logs in memory, and compares them with what the logs contain.

use super::cursor::{Cursor, Order, Span};
use super::search::Search;
use crate::limits::{ROUND_BYTES, ROUND_PARTITIONS_MAX};
use bytes::Bytes;
use client_core::ConsumerRecord;
use client_core::retry::Dice;

pub(super) fn record(partition: u32, offset: u64, timestamp: i64, value: Bytes) -> ConsumerRecord {
    let (topic, value) = ("t".into(), Some(value));
    ConsumerRecord { topic, partition, offset, timestamp, leader_epoch: None, key: None, value, headers: Vec::new() }
}

/// The records of each partition. A log ends two offsets after its last record, as if a transaction's marker followed.
struct Logs(Vec<Vec<ConsumerRecord>>);

#[derive(Debug, Default)]
struct Listed {
    /// Time, partition and offset.
    records: Vec<(i64, u32, u64)>,
    rounds: usize,
    bytes: u64,
}

impl Logs {
    /// Logs of very different lengths, with gaps between offsets. Every tenth record says "rare".
    fn random(dice: &mut Dice, partitions: u32, has_rising_times: bool) -> Self {
        let mut logs = vec![Vec::<ConsumerRecord>::new(); partitions as usize];
        for number in 0..600 {
            let skew = 1 + dice.below(partitions.into());
            let partition = dice.below(skew) as usize;
            let gap = if dice.below(20) == 0 { dice.below(5_000) } else { 0 };
            let offset = logs[partition].last().map_or(0, |last| last.offset + 1) + gap;
            let time = if has_rising_times { number } else { dice.below(50) as i64 - 1 };
            let value = if dice.below(10) == 0 { "rare" } else { "common" };
            logs[partition].push(record(partition as u32, offset, time, value.into()));
        }
        Self(logs)
    }

    fn matches(&self, text: &str) -> Vec<(i64, u32, u64)> {
        let mut search = Search::new(text);
        let matching = self.0.iter().flatten().filter(|record| search.matches(record));
        let mut all: Vec<_> = matching.map(|record| (record.timestamp, record.partition, record.offset)).collect();
        all.sort_unstable();
        all
    }

    /// Lists until `wanted` records are found. `is_slow` says whether a window other than the first stops before its next record.
    fn list(&self, order: Order, text: &str, limit: usize, wanted: usize, mut is_slow: impl FnMut() -> bool) -> Listed {
        let end = |log: &[ConsumerRecord]| log.last().map_or(0, |last| last.offset + 2);
        let spans = (0..).zip(&self.0).map(|(partition, log)| (partition, Span::new(0, end(log), limit as u64)));
        let (mut cursor, mut search) = (Cursor::new(order, spans.collect()), Search::new(text));
        let mut listed = Listed::default();
        while !cursor.is_done() && listed.records.len() < wanted {
            let mut windows = cursor.windows(limit);
            assert!(windows.len() <= ROUND_PARTITIONS_MAX);
            for (index, (partition, window)) in windows.iter_mut().enumerate() {
                let log = &self.0[*partition as usize];
                let mut records = log[log.partition_point(|record| record.offset < window.position())..].iter();
                while window.is_open() && (index == 0 || !is_slow()) {
                    match records.next() {
                        Some(record) => window.see(record, &mut search),
                        None => window.pass(end(log)),
                    }
                }
                listed.bytes += window.bytes();
            }
            let records = cursor.advance(windows, limit);
            assert!(records.len() <= limit);
            listed.records.extend(records.iter().map(|record| (record.timestamp, record.partition, record.offset)));
            listed.rounds += 1;
            assert!(listed.rounds < 20_000, "the listing makes no progress: {cursor:?}");
        }
        listed
    }
}

#[test]
fn every_match_is_listed_once_and_in_order() {
    for seed in 0..48 {
        let mut dice = Dice::new(seed);
        let (partitions, has_rising_times) = ([1, 3, 150][seed as usize % 3], seed % 4 != 0);
        let logs = Logs::random(&mut dice, partitions, has_rising_times);
        let (text, limit) = (["", "rare"][dice.below(2) as usize], [1, 7, 50][dice.below(3) as usize]);
        for order in [Order::NewestFirst, Order::OldestFirst] {
            let mut listed = logs.list(order, text, limit, usize::MAX, || dice.below(30) == 0).records;
            if order == Order::NewestFirst {
                listed.reverse();
            }
            for partition in 0..partitions {
                let offsets = listed.iter().filter(|record| record.1 == partition).map(|record| record.2);
                assert!(offsets.is_sorted(), "seed {seed}, {order:?}, partition {partition}");
            }
            if !has_rising_times {
                listed.sort_unstable();
            }
            assert_eq!(listed, logs.matches(text), "seed {seed}, {order:?}");
        }
    }
}

fn uniform(partitions: u32, records: u64, value: &Bytes) -> Logs {
    let log = |partition| (0..records).map(|offset| record(partition, offset, offset as i64, value.clone())).collect();
    Logs((0..partitions).map(log).collect())
}

#[test]
fn the_first_page_of_an_ordinary_topic_takes_one_round() {
    let listed = uniform(12, 500, &"value".into()).list(Order::NewestFirst, "", 50, 50, || false);
    assert_eq!((listed.rounds, listed.records.len(), listed.records[0].0), (1, 50, 499));
}

#[test]
fn the_newest_of_many_huge_records_is_found_without_reading_the_others() {
    let huge = Bytes::from(vec![0; 3 * ROUND_BYTES as usize]);
    let listed = uniform(1, 100, &huge).list(Order::NewestFirst, "", 50, 1, || false);
    assert_eq!(listed.records, [(99, 0, 99)]);
    assert!(listed.bytes < 4 * huge.len() as u64, "{listed:?}");
}

#[test]
fn a_search_reads_nothing_twice_while_a_match_waits_for_other_partitions() {
    let mut logs = uniform(2, 30_000, &"hay".into());
    logs.0[1] = vec![record(1, 0, -5, "needle".into())];
    let once = logs.list(Order::OldestFirst, "absent", 1, usize::MAX, || false).bytes;
    let listed = logs.list(Order::NewestFirst, "needle", 1, usize::MAX, || false);
    assert_eq!(listed.records, [(-5, 1, 0)]);
    assert!(listed.bytes < once + 200 && listed.rounds < 10, "{listed:?}, {once}");
}

#[test]
fn a_listing_ends_where_records_were_deleted_meanwhile() {
    let mut cursor = Cursor::new(Order::NewestFirst, [(0, Span::new(0, 1_000, 50))].into());
    let mut windows = cursor.windows(50);
    windows[0].1.trimmed(999);
    windows[0].1.see(&record(0, 999, 0, "last".into()), &mut Search::new(""));
    assert_eq!(cursor.advance(windows, 50).len(), 1);
    assert!(cursor.is_done());
}
