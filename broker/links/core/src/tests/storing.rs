//! The records of `__links`, and the cuts that wait to be stored.

use bytes::Bytes;
use protocol::ids::{LinkId, TopicId};
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::cuts::v1::{CommittedOffset, Cut, PartitionEnd, TopicEnds};
use protocol::rpc::pb::links::v1::{CopyState, PartitionSurvey};
use uuid::Uuid;

use super::world::terms;
use crate::catalog::testing::id;
use crate::context::Out;
use crate::limits::{APPEND_BYTES, PENDING_CUTS_MAX};
use crate::pending::{Pending, Queue, has_reached};
use crate::store::Store;
use crate::stored::{CutTopic, Head, StoredCut};
use crate::survey::Log;
use crate::{Effect, Now, Record};

pub(super) fn link() -> LinkId {
    LinkId(id(9).0)
}

fn cut(number: u64, topics: &[(u8, Vec<u64>)]) -> StoredCut {
    let of = |ends: &[u64]| CutTopic {
        ends: ends.to_vec(),
        epochs: (-1..).take(ends.len()).collect(),
        rewinds: 0,
        held_since: None,
        is_read_before: false,
    };
    let topics = topics.iter().map(|(topic, ends)| (id(*topic), of(ends))).collect();
    StoredCut { head: Head { id: number, ..Head::default() }, topics, ..StoredCut::default() }
}

pub(super) fn appends(out: &mut Out) -> Vec<Vec<Record>> {
    let records = |effect| match effect {
        Effect::Append(records) => records,
        other => panic!("{other:?}"),
    };
    out.take().into_iter().map(records).collect()
}

pub(super) fn written(store: &mut Store, cut: &mut StoredCut) -> Vec<Record> {
    let mut out = Out::new(0);
    store.write_cut(&mut out, link(), cut);
    appends(&mut out).concat()
}

/// The store and the cut of a new coordinator, and what it appends to tidy up.
pub(super) fn loaded(log: &[Record]) -> (Store, Option<StoredCut>, Vec<Record>) {
    let (mut store, mut out) = (Store::default(), Out::new(0));
    log.iter().for_each(|record| store.replay(record).unwrap());
    let cut = store.load_cut(&mut out, link());
    (store, cut, appends(&mut out).concat())
}

#[test]
fn any_prefix_of_the_log_has_one_whole_cut_and_the_next_one_can_follow_it() {
    let mut first = cut(1, &[(1, vec![5; 2_500]), (2, vec![7]), (3, vec![1])]);
    let mut second = cut(2, &[(1, [vec![5; 2_000], vec![6; 500]].concat()), (3, vec![1]), (4, vec![2])]);
    let mut store = Store::default();
    let (before, changes) = (written(&mut store, &mut first), written(&mut store, &mut second));
    assert_eq!(changes.iter().filter(|record| record.value.is_some()).count(), 4, "three differences and the head");
    for length in 0..=changes.len() {
        let mut log = [&before[..], &changes[..length]].concat();
        let (mut store, found, tidying) = loaded(&log);
        assert_eq!(found.as_ref(), Some(if length < 4 { &first } else { &second }), "{length} records");
        let mut third = cut(3, &[(2, vec![7]), (3, vec![9])]);
        log.extend(tidying);
        log.extend(written(&mut store, &mut third));
        assert_eq!((loaded(&log).1, store.snapshot(None, usize::MAX).len()), (Some(third), 3));
    }
}

#[test]
fn a_snapshot_between_whose_parts_cuts_are_stored_has_the_latest() {
    let of = |number: u64| cut(number, &[(1, vec![number]), (2, vec![7]), (3, vec![number / 3]), (4, vec![8])]);
    let (mut store, mut latest) = (Store::default(), of(0));
    written(&mut store, &mut latest);
    let (mut log, mut after) = (Vec::new(), None);
    for number in 1..100 {
        let part = store.snapshot(after.as_ref(), 1);
        let Some(last) = part.last().cloned() else { break };
        after = Some(last);
        log.extend(part);
        if number < 6 {
            latest = of(number);
            log.extend(written(&mut store, &mut latest));
        }
    }
    assert_eq!(loaded(&log).1, Some(latest));
}

#[test]
fn a_large_cut_is_appended_in_parts() {
    let offset = |partition| CommittedOffset { partition, metadata: "m".repeat(1_000), ..CommittedOffset::default() };
    let mut large = cut(1, &[]);
    large.groups.insert("shop.billing".to_owned(), (0..3_000).map(offset).collect());
    large.transactional_ids.insert("shop.app".to_owned(), Bytes::from("state"));
    let mut out = Out::new(0);
    Store::default().write_cut(&mut out, link(), &mut large);
    let batches = appends(&mut out);
    let bytes =
        |batch: &Vec<Record>| batch.iter().filter_map(|record| record.value.as_ref()).map(Bytes::len).sum::<usize>();
    assert!(batches.len() > 3 && batches.iter().all(|batch| bytes(batch) < 2 * APPEND_BYTES));
    assert_eq!(loaded(&batches.concat()).1, Some(large));
}

#[test]
fn topics_that_stay_left_out_are_not_written_again() {
    let incomplete = (1..=50_000).map(|number| TopicId(Uuid::from_u128(number))).collect();
    let (mut store, mut first) = (Store::default(), StoredCut { incomplete, ..cut(1, &[]) });
    let mut log = written(&mut store, &mut first);
    let mut second = StoredCut { head: Head { id: 2, ..Head::default() }, ..first };
    let changes = written(&mut store, &mut second);
    assert!(changes.len() == 1 && changes[0].value.as_ref().unwrap().len() < 100);
    log.extend(changes);
    assert!(loaded(&log).1 == Some(second));
}

#[test]
fn the_stored_format_stays_and_a_later_one_is_reported_and_kept() {
    let mut stored = cut(0x0102, &[(1, vec![5, 300])]);
    let part_key = [&[4][..], &[9; 16], b"t", &[1; 16], &[0; 4], &[0, 0, 0, 0, 0, 0, 0, 1]].concat();
    let part = [&[1, 0x12, 16][..], &[1; 16], &[0x1a, 3, 5, 0xac, 2], &[0x4a, 2, 1, 0]].concat();
    let head = ([&[3][..], &[9; 16]].concat(), vec![1, 0x08, 1, 0x11, 2, 1, 0, 0, 0, 0, 0, 0]);
    let record = |(key, value): (Vec<u8>, Vec<u8>)| Record { key: key.into(), value: Some(value.into()) };
    let golden = [(part_key, part), head].map(record);
    assert_eq!(written(&mut Store::default(), &mut stored), golden);
    let (mut store, later) = (Store::default(), Record { value: Some(vec![2].into()), ..golden[1].clone() });
    assert!(store.replay(&later).unwrap_err().contains("format"));
    assert_eq!(store.snapshot(None, 1), [later]);
}

fn end(high_watermark: u64, last_epoch: u32) -> PartitionEnd {
    PartitionEnd { high_watermark, last_epoch: Some(last_epoch), leader_epoch: last_epoch, ..PartitionEnd::default() }
}

fn pending(second: u64, partitions: Vec<PartitionEnd>) -> Result<Pending, String> {
    let topics = vec![TopicEnds { topic_id: topic_id_bytes(id(1)), partitions }];
    let (cut, asked) = (Cut { id: second + 1, topics, ..Cut::default() }, Now::exactly(second * 1_000, 0));
    Pending::new(cut, asked, &terms(), &terms()).map_err(|error| error.field)
}

#[test]
fn the_oldest_cut_stays_reachable_and_the_others_spread_over_the_lag() {
    let mut queue = Queue::default();
    for second in 0..=700 {
        assert!(queue.push(pending(second, vec![end(second, 0)]).unwrap(), 0));
    }
    let seconds: Vec<u64> = queue.cuts().map(|cut| cut.asked.mono / 1_000).collect();
    assert_eq!((seconds.len(), seconds.first(), seconds.last()), (PENDING_CUTS_MAX, Some(&700), Some(&0)));
    assert!(seconds.windows(2).all(|pair| pair[0] - pair[1] < 250), "{seconds:?}");
    for (high_watermark, history) in [(800, 1), (799, 1)] {
        assert!(!queue.push(pending(701, vec![end(high_watermark, 0)]).unwrap(), history), "records were lost");
        assert_eq!(queue.cuts().count(), 1);
    }
}

#[test]
fn a_cut_with_a_hole_or_an_impossible_offset_is_refused() {
    assert_eq!(pending(0, vec![PartitionEnd { partition: 1, ..end(1, 0) }]).unwrap_err(), "partition");
    assert_eq!(pending(0, vec![end(u64::MAX, 0)]).unwrap_err(), "high_watermark");
}

#[test]
fn a_log_of_another_history_has_not_reached_a_cut_however_long_it_is() {
    let log = |end, state, peer_leader_epoch| Log {
        end,
        is_settled: true,
        state,
        copy: PartitionSurvey { peer_leader_epoch, ..PartitionSurvey::default() },
    };
    let cut = end(100, 5);
    assert!(has_reached(&log(end(100, 5), CopyState::Unspecified, None), &cut, 5));
    assert!(!has_reached(&log(end(99, 5), CopyState::Agrees, Some(5)), &cut, 5));
    assert!(!has_reached(&log(end(120, 5), CopyState::Diverged, Some(6)), &cut, 6));
    assert!(!has_reached(&log(end(120, 4), CopyState::Agrees, Some(4)), &cut, 5), "it agreed with an earlier leader");
    let after_an_election = log(end(120, 6), CopyState::Agrees, Some(6));
    assert!(!has_reached(&after_an_election, &cut, 5), "the election may have been unclean");
    assert!(has_reached(&after_an_election, &cut, 6));
}
