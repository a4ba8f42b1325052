//! Transactions: what readers of stable records see, on a leader and on followers, and when markers are answered.

use super::super::read::FetchQuery;
use super::follower::{copying, diverge, start};
use super::harness::*;
use crate::effect::Effect;
use crate::input::{Acks, BatchSpan, Input, Produce, SubscriptionId};
use crate::producers::Sequence;
use crate::producers::transactions::{Marker, TransactionBatch, TransactionStep};
use crate::view::PartitionView;
use protocol::error::ErrorCode;
use protocol::ids::LeaderEpoch;
use protocol::limits::TRANSACTION_TRUST_MS;

/// Ends the transaction of the only producer.
const MARKER: Marker = Marker { producer: 7, epoch: 0, coordinator_epoch: 0, commit: false };

fn send(rig: &mut Rig, transaction: TransactionBatch) -> Vec<Effect> {
    let request = rig.request(Acks::All, 1);
    rig.step(Input::Produce(Produce { transaction: Some(transaction), ..request }))
}

fn records(rig: &mut Rig) -> Vec<Effect> {
    let confirmation = rig.replica.confirmation((7, 0), false, rig.moment()).expect("it leads");
    send(rig, TransactionBatch::Records { producer: 7, epoch: 0, confirmation })
}

fn mark(rig: &mut Rig) -> Vec<Effect> {
    send(rig, TransactionBatch::Marker { marker: MARKER, bumps_epoch: false })
}

/// All replicas have everything up to here on disk.
fn commit(rig: &mut Rig, upto: u64) -> Vec<Effect> {
    [rig.flushed(upto), rig.acked(TWO, 1, upto), rig.acked(THREE, 1, upto)].concat()
}

/// Where a reader from the beginning has to stop: one that reads everything, and one that reads stable records only.
fn ends(rig: &Rig) -> [Option<u64>; 2] {
    [false, true].map(|stable_only| {
        let query =
            FetchQuery { offset: 0, leader_epoch: None, last_fetched_epoch: None, from_replica: true, stable_only };
        rig.replica.fetch(&query, rig.moment()).ok()
    })
}

#[test]
fn readers_of_stable_records_wait_for_the_marker_of_an_open_transaction() {
    let mut rig = three();
    rig.produce(Acks::All, 1);
    assert!(appended(&records(&mut rig)));
    rig.produce(Acks::All, 1);
    assert!(appended(&records(&mut rig)), "it is open, so nobody has to be asked");
    commit(&mut rig, 4);
    assert_eq!(ends(&rig), [Some(4), Some(1)]);
    let is_marked = mark(&mut rig);
    assert_eq!((appended(&is_marked), written(&is_marked)), (true, vec![]));
    assert_eq!(rig.replica.wire_state().last_stable, Some(1), "another leader may not have the marker");
    assert_eq!(written(&commit(&mut rig, 5)), [(5, 4)]);
    assert_eq!(ends(&rig), [Some(5); 2]);
}

#[test]
fn what_is_latest_depends_on_whether_records_of_open_transactions_are_read() {
    let mut rig = three();
    rig.produce(Acks::All, 1);
    records(&mut rig);
    let latest = |rig: &Rig| [rig.replica.latest(None, rig.moment()), rig.replica.last_stable(None, rig.moment())];
    commit(&mut rig, 2);
    assert_eq!(latest(&rig), [Ok(2), Ok(1)]);
    mark(&mut rig);
    commit(&mut rig, 3);
    assert_eq!(latest(&rig), [Ok(3); 2]);
}

#[test]
fn a_marker_that_comes_again_is_answered_with_the_first_one() {
    let mut rig = three();
    records(&mut rig);
    mark(&mut rig);
    let again = mark(&mut rig);
    assert_eq!((appended(&again), written(&again), refused(&again)), (false, vec![], vec![]));
    assert_eq!(written(&commit(&mut rig, 2)), [(1, 0), (2, 1), (3, 1)]);
    let former = TransactionBatch::Marker { marker: Marker { epoch: -1, ..MARKER }, bumps_epoch: false };
    assert_eq!(refused(&send(&mut rig, former)), [(4, ErrorCode::InvalidProducerEpoch)]);
}

#[test]
fn a_batch_without_a_confirmation_opens_no_transaction() {
    let mut rig = three();
    let batch = TransactionBatch::Records { producer: 7, epoch: 0, confirmation: None };
    let effects = send(&mut rig, batch);
    assert_eq!((appended(&effects), refused(&effects)), (false, vec![(1, ErrorCode::UnconfirmedTransaction)]));
}

#[test]
fn a_transaction_whose_abort_may_never_arrive_needs_a_new_confirmation() {
    let mut coordinators_lost = view();
    coordinators_lost.unclean.of_coordinators = 1;
    for next in [PartitionView { leader_epoch: view().leader_epoch.next(), ..view() }, coordinators_lost] {
        let mut rig = three();
        let token = |rig: &Rig| rig.replica.confirmation((7, 0), true, rig.moment()).expect("it leads");
        let earlier = token(&rig);
        records(&mut rig);
        rig.assign(next);
        for (confirmation, is_taken) in [(None, false), (earlier, false), (token(&rig), true)] {
            let transaction = Some(TransactionBatch::Records { producer: 7, epoch: 0, confirmation });
            let sequence = Sequence {
                producer: 7,
                epoch: 0,
                first: 0,
                last: 0,
                max_timestamp: 0,
                is_append_time: false,
                checksum: 0,
            };
            let request = Produce { transaction, sequence: Some(sequence), ..rig.request(Acks::All, 1) };
            let effects = rig.step(Input::Produce(request));
            assert_eq!(appended(&effects), is_taken);
        }
        assert_eq!(token(&rig), None, "one is enough");
    }
}

#[test]
fn a_leader_that_may_have_missed_an_unclean_election_needs_a_recent_confirmation_for_each_batch() {
    let mut rig = three();
    let token = |rig: &Rig| rig.replica.confirmation((7, 0), true, rig.moment()).expect("it leads");
    let is_taken = |rig: &mut Rig, confirmation| {
        appended(&send(rig, TransactionBatch::Records { producer: 7, epoch: 0, confirmation }))
    };
    let earlier = token(&rig);
    records(&mut rig);
    rig.lease.valid_until = rig.now;
    assert_eq!(token(&rig), None, "a change of controller costs nothing");
    rig.now += TRANSACTION_TRUST_MS - 1;
    assert!(token(&rig).is_some() && is_taken(&mut rig, None));
    rig.now += 1;
    let tokens = [None, earlier, token(&rig), None];
    assert_eq!(tokens.map(|given| is_taken(&mut rig, given)), [false, false, true, false]);
    rig.lease.valid_until = rig.now + 1;
    assert!(token(&rig).is_none() && is_taken(&mut rig, earlier));
}

/// Follows a leader and has these batches, each of one record.
fn following_with(steps: &[Option<TransactionStep>], high_watermark: u64) -> (Rig, SubscriptionId) {
    let (mut rig, subscription) = copying();
    let span = |(base, transaction): (u64, &Option<TransactionStep>)| BatchSpan {
        base,
        end: base + 1,
        epoch: LeaderEpoch(3),
        sequence: None,
        transaction: *transaction,
    };
    rig.push_spans(subscription, (0..).zip(steps).map(span).collect(), high_watermark);
    (rig, subscription)
}

const RECORDS: Option<TransactionStep> = Some(TransactionStep::Records { producer: 7, epoch: 0 });

#[test]
fn a_follower_serves_the_same_stable_records_as_its_leader() {
    let (rig, _) = following_with(&[None, RECORDS, None], 3);
    assert_eq!(ends(&rig), [Some(3), Some(1)]);
    let (rig, _) = following_with(&[None, RECORDS, Some(TransactionStep::End(MARKER)), None], 2);
    assert_eq!(ends(&rig), [Some(2), Some(1)], "the marker is not known to be committed");
    let (rig, _) = following_with(&[None, RECORDS, Some(TransactionStep::End(MARKER)), None], 4);
    assert_eq!(ends(&rig), [Some(4); 2]);
}

#[test]
fn a_transaction_whose_marker_was_truncated_is_open_again() {
    let (mut rig, subscription) = following_with(&[RECORDS, Some(TransactionStep::End(MARKER)), None], 0);
    let again = subscribed(&rig.step(Input::StreamLost { subscription })).expect("it subscribes again");
    let effects = diverge(&mut rig, again.subscription, 3, 1);
    let subscription = subscribed(&effects).expect("once more").subscription;
    start(&mut rig, subscription);
    rig.push(subscription, &[(1, 5, 4)], 5);
    assert_eq!(ends(&rig), [Some(5), Some(0)]);
}

/// Under `transaction.version` 1 the next transaction has the same marker. A leader that took that for the last one would
/// let a late batch open the next transaction again.
#[test]
fn a_new_leader_writes_a_marker_although_it_has_the_same_one_of_an_earlier_transaction() {
    let (mut rig, _) = following_with(&[RECORDS, Some(TransactionStep::End(MARKER))], 0);
    rig.assign(PartitionView { leader_epoch: LeaderEpoch(4), ..view() });
    assert!(appended(&mark(&mut rig)), "it may be committed, although this leader does not know that yet");
    assert!(!appended(&mark(&mut rig)), "this one nobody was told of");
}

#[test]
fn a_marker_is_written_although_it_is_larger_than_the_topic_permits() {
    let mut rig = three();
    assert!(appended(&records(&mut rig)));
    let request = rig.request(Acks::All, 1);
    let transaction = Some(TransactionBatch::Marker { marker: MARKER, bumps_epoch: false });
    assert!(appended(&rig.step(Input::Produce(Produce { transaction, bytes: 1_001, ..request }))));
}

#[test]
fn no_batch_overtakes_one_for_which_the_coordinator_has_not_answered() {
    let mut rig = three();
    let mut attempt = |first: i32, is_answered: bool| {
        let confirmation = rig.replica.confirmation((7, 0), false, rig.moment()).expect("it leads");
        let batch = TransactionBatch::Records { producer: 7, epoch: 0, confirmation };
        let transaction = Some(if is_answered { batch } else { batch.unanswered() });
        let sequence = Some(Sequence {
            producer: 7,
            epoch: 0,
            first,
            last: first,
            max_timestamp: 5,
            is_append_time: false,
            checksum: 0,
        });
        let request = rig.request(Acks::All, 1);
        rig.step(Input::Produce(Produce { transaction, sequence, ..request }))
    };
    for _ in 0..2 {
        assert!(refused(&attempt(0, false)).iter().any(|(_, code)| *code == ErrorCode::UnconfirmedTransaction));
        assert!(!appended(&attempt(1, true)));
    }
    assert!(appended(&attempt(0, true)) && appended(&attempt(1, true)));
}

#[test]
fn after_a_rename_the_records_of_an_aborted_transaction_are_stored_again() {
    let mut rig = three();
    let attempt = |rig: &mut Rig| {
        let confirmation = rig.replica.confirmation((7, 0), false, rig.moment()).expect("it leads");
        let transaction = Some(TransactionBatch::Records { producer: 7, epoch: 0, confirmation });
        let sequence =
            Sequence { producer: 7, epoch: 0, first: 0, last: 0, max_timestamp: 5, is_append_time: false, checksum: 9 };
        let request = rig.request(Acks::All, 1);
        appended(&rig.step(Input::Produce(Produce { transaction, sequence: Some(sequence), ..request })))
    };
    assert!(attempt(&mut rig));
    let mut renamed = view();
    renamed.foreign.log.renamed_below = renamed.leader_epoch.next();
    rig.assign(renamed);
    assert!(!attempt(&mut rig), "a retry in the open transaction");
    assert!(appended(&mark(&mut rig)));
    commit(&mut rig, 2);
    assert!(attempt(&mut rig));
}
