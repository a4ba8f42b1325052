//! A partition of a link over real logs: it copies foreign batches, serves readers as a mirror, and takes writes as the owner.

use super::super::end_search::EndSearch;
use super::super::foreign::ForeignAppend;
use super::super::markers::batch_of;
use super::compaction::compacted_topic;
use super::*;
use crate::limits::{END_SEARCH_STEP_BATCHES, TRANSACTION_OVERDUE_MS};
use broker_replica::limits::FOREIGN_GAP_MAX;
use broker_replica::read::SourceEnd;
use broker_replica::transactions::{Marker, TransactionBatch};
use protocol::batch::{batches, set_transactional, stamp};
use protocol::limits::LINK_EPOCH_GAP;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};

/// The source's leader epoch when the mirror was made.
pub(super) const SOURCE_EPOCH: u32 = 5;
const MAX_LAG_MS: Millis = 10_000;

pub(super) fn stamped(mut batch: Vec<u8>, base: u64, epoch: u32) -> Vec<u8> {
    stamp(&mut batch, base, epoch);
    batch
}

fn built(mut builder: BatchBuilder, records: usize, bytes: usize) -> Vec<u8> {
    for _ in 0..records {
        builder.push(1_000, None, Some(&vec![b'x'; bytes]), &[]).expect("small");
    }
    builder.build().expect("not empty")
}

/// A batch of the source with so many records of so many bytes.
pub(super) fn plain(base: u64, records: usize, bytes: usize) -> Vec<u8> {
    stamped(built(BatchBuilder::new(Compression::None), records, bytes), base, SOURCE_EPOCH)
}

/// One record of an idempotent producer.
pub(super) fn numbered(producer: i64, sequence: i32) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.set_producer(producer, 0, sequence);
    built(builder, 1, 10)
}

pub(super) fn in_transaction(base: u64, producer: i64, sequence: i32) -> Vec<u8> {
    let mut batch = numbered(producer, sequence);
    set_transactional(&mut batch, false);
    stamped(batch, base, SOURCE_EPOCH)
}

/// A marker of a coordinator whose epoch is higher than any here.
pub(super) fn marker(base: u64, producer: i64, commit: bool) -> Vec<u8> {
    stamped(batch_of(&Marker { producer, epoch: 0, coordinator_epoch: 90, commit }, 1_000).to_vec(), base, SOURCE_EPOCH)
}

impl Trio {
    /// An empty mirror.
    pub(super) fn mirror() -> Self {
        let mut trio = Self::new();
        trio.commit(|view| {
            view.leader_epoch = LeaderEpoch(SOURCE_EPOCH + LINK_EPOCH_GAP);
            view.config.takes_gaps = true;
            view.foreign.log.own_from = view.leader_epoch;
        });
        trio.link(|link| link.turn = 1);
        trio
    }

    pub(super) fn link(&mut self, change: impl FnOnce(&mut LinkView)) {
        self.commit(|view| {
            let link = view.foreign.link.get_or_insert_default();
            change(link);
            view.foreign.shown_epoch = (!link.state.owns()).then_some(LeaderEpoch(SOURCE_EPOCH));
        });
        self.settle();
    }

    /// An owner with a bound, whose mirror has just confirmed a cut.
    fn bounded() -> Self {
        let mut trio = Self::new();
        trio.link(|link| {
            (link.state, link.turn, link.is_mirrored, link.max_lag_ms) = (LinkState::Owning, 1, true, Some(MAX_LAG_MS));
        });
        trio.with(1, |_, now, out| out.permit = Some(Permit { turn: 1, confirmed_at: Some(now.at) }));
        trio
    }

    fn hear_of_source(&mut self, epoch: u32, end: u64) {
        let found = SourceEnd { leader_epoch: self.view.leader_epoch, source_epoch: LeaderEpoch(epoch), end };
        self.with(1, |p, _, _| p.note_source_end(found));
    }

    fn leader(&self) -> u32 {
        self.view.leader.expect("somebody leads").0
    }

    fn offer_from(&mut self, from: u64, all: &[Vec<u8>]) {
        self.offer_salvaged(from, all, 0);
    }

    pub(super) fn offer_salvaged(&mut self, from: u64, all: &[Vec<u8>], salvaged_in: u32) {
        self.requests += 1;
        let info = |batch: &Vec<u8>| check(batch, &Limits::default(), Origin::Cluster).expect("a sound batch");
        let request = ForeignAppend {
            id: RequestId(self.requests),
            deadline: self.now.at + 10_000,
            leader_epoch: self.view.leader_epoch,
            from,
            batches: all.concat().into(),
            infos: all.iter().map(info).collect(),
            salvaged_in,
        };
        self.with(self.leader(), |p, now, out| p.append_foreign(request, now, out));
    }

    /// Copies batches to the end of the leader's log.
    pub(super) fn copy(&mut self, all: &[Vec<u8>]) -> Option<Result<u64, ErrorCode>> {
        self.offer_from(self.log(self.leader()).1, all);
        self.settle();
        self.last_outcome()
    }

    /// The answer to the last request, if it has one.
    pub(super) fn last_outcome(&self) -> Option<Result<u64, ErrorCode>> {
        let replies = &self.nodes[&BrokerId(self.leader())].out.replies;
        replies.iter().find(|(id, _)| id.0 == self.requests).map(|(_, outcome)| match *outcome {
            ProduceOutcome::Written { base, .. } => Ok(base),
            ProduceOutcome::Refused(code) => Err(code),
        })
    }

    pub(super) fn send(&mut self, batch: Vec<u8>) -> Option<Result<u64, ErrorCode>> {
        self.produce_batch(self.leader(), batch.into(), Acks::All);
        self.settle();
        self.last_outcome()
    }

    pub(super) fn end_transaction(&mut self, producer: i64) -> Option<Result<u64, ErrorCode>> {
        self.mark(self.leader(), producer, true);
        self.settle();
        self.last_outcome()
    }

    pub(super) fn fetch_at(
        &mut self,
        offset: u64,
        current: Option<u32>,
        last: Option<u32>,
    ) -> Result<u64, ReadRefusal> {
        let (leader_epoch, last_fetched_epoch) = (current.map(LeaderEpoch), last.map(LeaderEpoch));
        let query = FetchQuery { offset, leader_epoch, last_fetched_epoch, from_replica: false, stable_only: false };
        self.with(self.leader(), |p, now, _| p.replica().fetch(&query, now))
    }

    fn offset_and_epoch(&mut self, question: OffsetQuestion) -> Result<Option<(u64, Option<u32>)>, ReadRefusal> {
        let found = self.with(self.leader(), |p, now, out| p.offset_for(question, None, now, out))?;
        Ok(found.map(|found| (found.offset, found.leader_epoch.map(|epoch| epoch.0))))
    }

    /// The first commit marker from an offset on, who is open there, and how many steps the search took.
    fn search_from(&mut self, from: u64) -> (u64, Vec<i64>, usize) {
        let mut search = EndSearch::new(AT, from);
        for steps in 1..100 {
            if let Some(found) = self.with(1, |p, now, out| p.search_end(&mut search, now, out)).expect("it leads") {
                return (found.end, found.open_producers, steps);
            }
        }
        panic!("the search never ends");
    }
}

#[test]
fn foreign_batches_reach_all_replicas_unchanged_and_are_answered_once_committed() {
    let mut trio = Trio::mirror();
    trio.commit(|view| view.config.max_batch_bytes = 100);
    let mut all: Vec<_> = (0..300).map(|n| plain(2 * n, 2, 4_000)).collect();
    all.extend([in_transaction(600, 7, 3), marker(601, 7, false), stamped(numbered(8, 40), 602, SOURCE_EPOCH + 2)]);
    trio.offer_from(0, &all);
    let pushes = trio.nodes[&BrokerId(1)].out.sent.iter().filter(|sent| matches!(sent, Sent::Push(..))).count();
    assert_eq!((pushes, trio.last_outcome()), (6, None), "three pushes of at most 1 MiB for each follower");
    trio.settle();
    assert_eq!(trio.last_outcome(), Some(Ok(603)));
    trio.assert_equal(603);
    assert!(trio.log(1).2 == all.concat());
    for node in trio.nodes.values() {
        let producers = node.partition.replica.producers();
        assert_eq!((producers.batches().len(), producers.transactions().aborted().is_empty()), (2, false));
        assert!(node.partition.log.has_producer_snapshot());
    }
}

#[test]
fn gaps_are_filled_and_an_empty_log_may_start_inside_a_batch() {
    let mut trio = Trio::mirror();
    trio.rewind_to(protocol::metadata::links::RewindTo::Empty(12));
    assert_eq!(trio.copy(&[plain(10, 4, 10), plain(20, 1, 10)]), Some(Ok(21)));
    assert_eq!(trio.copy(&[plain(30, 1, 10)]), Some(Ok(31)));
    trio.assert_equal(31);
    let (start, _, bytes) = trio.log(2);
    let headers = batches(&bytes).map(|batch| Header::parse(&batch.expect("whole")).expect("whole"));
    let spans: Vec<_> = headers.map(|header| (header.base_offset, header.record_count)).collect();
    assert_eq!((start, spans), (12, vec![(10, 4), (14, 0), (20, 1), (21, 0), (30, 1)]));
}

#[test]
fn foreign_batches_that_do_not_fit_are_refused_and_change_nothing() {
    let mut trio = Trio::mirror();
    trio.copy(&[plain(0, 3, 10)]);
    let in_epoch = |epoch| stamped(plain(0, 1, 10), 3, epoch);
    let highest = SOURCE_EPOCH + LINK_EPOCH_GAP / 2;
    let cases = [
        (vec![], ErrorCode::CorruptMessage),
        (vec![plain(2, 2, 10)], ErrorCode::CorruptMessage),
        (vec![plain(3, 2, 10), plain(4, 1, 10)], ErrorCode::CorruptMessage),
        (vec![plain(4 + FOREIGN_GAP_MAX, 1, 10)], ErrorCode::CorruptMessage),
        (vec![plain(FOREIGN_GAP_MAX, 1, 10), plain(2 * FOREIGN_GAP_MAX, 1, 10)], ErrorCode::CorruptMessage),
        (vec![in_epoch(SOURCE_EPOCH - 1)], ErrorCode::CorruptMessage),
        (vec![in_epoch(highest + 1)], ErrorCode::UnknownLeaderEpoch),
    ];
    for (all, code) in cases {
        assert_eq!(trio.copy(&all), Some(Err(code)));
    }
    trio.offer_from(4, &[plain(4, 1, 10)]);
    assert_eq!(trio.last_outcome(), Some(Err(ErrorCode::OffsetOutOfRange)));
    trio.with(1, |_, _, out| out.disk_full = true);
    assert_eq!(trio.copy(&[plain(3, 1, 10)]), Some(Err(ErrorCode::DiskFull)));
    trio.with(1, |_, _, out| out.disk_full = false);
    trio.assert_equal(3);
    assert_eq!(trio.copy(&[in_epoch(highest)]), Some(Ok(4)));
    trio.link(|link| link.state = LinkState::Stopping);
    assert_eq!(trio.copy(&[stamped(plain(0, 1, 10), 4, highest)]), Some(Err(ErrorCode::WrongLinkState)));
}

#[test]
fn a_change_of_the_mirrors_leader_is_not_mistaken_for_a_recovery() {
    let mut trio = Trio::mirror();
    trio.copy(&[plain(0, 3, 10)]);
    trio.cut_off = [BrokerId(1)].into();
    trio.copy(&[plain(3, 2, 10)]);
    trio.power_cycle(1);
    trio.lead(2);
    trio.reconnect();
    trio.assert_equal(3);
    assert_eq!(trio.kept(1), (0, 0), "the tail was never committed");
}

#[test]
fn replicas_converge_if_the_source_has_compacted_between_two_copies() {
    let mut trio = Trio::mirror();
    trio.copy(&[plain(0, 3, 10)]);
    let later = |base| stamped(plain(0, 1, 10), base, SOURCE_EPOCH + 1);
    trio.cut_off = [BrokerId(1)].into();
    trio.copy(&[later(3)]);
    trio.lead(2);
    trio.settle();
    trio.copy(&[later(6)]);
    trio.reconnect();
    trio.assert_equal(7);
}

#[test]
fn a_reader_that_is_ahead_of_a_mirror_waits_and_is_told_the_divergence_after_a_failover() {
    let mut trio = Trio::mirror();
    trio.copy(&[stamped(plain(0, 2, 10), 0, 3), plain(2, 2, 10)]);
    let waits = ReadRefusal::Code(ErrorCode::OffsetNotAvailable);
    assert_eq!(trio.fetch_at(1, Some(77), Some(3)), Ok(4), "whatever epoch the client knows");
    assert_eq!(trio.fetch_at(9, None, None), Err(waits));
    assert_eq!(trio.fetch_at(9, None, Some(SOURCE_EPOCH)), Err(waits));
    assert_eq!(trio.fetch_at(4, None, Some(SOURCE_EPOCH + 1)), Err(waits));
    let end_of = |epoch| OffsetQuestion::EpochEnd(LeaderEpoch(epoch));
    assert_eq!(trio.offset_and_epoch(end_of(3)), Ok(Some((2, Some(3)))));
    assert_eq!(trio.offset_and_epoch(end_of(SOURCE_EPOCH)), Ok(Some((i64::MAX as u64, Some(SOURCE_EPOCH)))));
    assert_eq!(trio.offset_and_epoch(end_of(SOURCE_EPOCH + 1)), Err(waits));
    assert_eq!(trio.offset_and_epoch(OffsetQuestion::Latest), Ok(Some((4, Some(SOURCE_EPOCH)))));
    assert_eq!(trio.with(1, |p, _, _| p.replica().shown_state().leader_epoch), LeaderEpoch(SOURCE_EPOCH));

    trio.link(|link| link.state = LinkState::Owning);
    let diverged = ReadRefusal::Diverged { epoch: Some(LeaderEpoch(SOURCE_EPOCH)), end: 4 };
    assert_eq!(trio.fetch_at(9, None, Some(SOURCE_EPOCH + 1)), Err(diverged));
    assert_eq!(trio.offset_and_epoch(end_of(SOURCE_EPOCH)), Ok(Some((4, Some(SOURCE_EPOCH)))));
    assert_eq!(trio.fetch_at(1, Some(SOURCE_EPOCH), None), Err(ReadRefusal::Code(ErrorCode::FencedLeaderEpoch)));
}

#[test]
fn a_kafka_consumer_waits_for_a_resync_and_is_then_told_where_the_logs_part() {
    use protocol::metadata::links::RewindTo;

    let old = |base| stamped(plain(base, 2, 10), base, 3);
    let fetch = |trio: &mut Trio, offset: u64, known: u32| {
        let leader_epoch = Some(LeaderEpoch(known));
        let query =
            FetchQuery { offset, leader_epoch, last_fetched_epoch: None, from_replica: true, stable_only: false };
        trio.with(1, |p, now, _| p.replica().fetch(&query, now))
    };
    let (check, waits) = (OffsetQuestion::EpochEnd(LeaderEpoch(3)), ReadRefusal::Code(ErrorCode::OffsetNotAvailable));
    for to in [RewindTo::End(4), RewindTo::Empty(0)] {
        let mut trio = Trio::mirror();
        trio.copy(&[old(0), old(2), old(4)]);
        trio.link(|link| link.state = LinkState::Resyncing);
        assert_eq!(trio.offset_and_epoch(check), Err(waits), "it would not ask again after the rewind");
        assert_eq!(fetch(&mut trio, 4, SOURCE_EPOCH), Err(waits));
        assert_eq!(trio.fetch_at(4, Some(3), Some(3)), Ok(6), "this reader is checked in every fetch");

        trio.rewind_to(to);
        trio.link(|link| link.state = LinkState::Mirroring);
        if to == RewindTo::Empty(0) {
            trio.copy(&[old(0)]);
            assert_eq!(trio.offset_and_epoch(check), Err(waits));
            trio.copy(&[old(2)]);
        }
        assert_eq!(trio.offset_and_epoch(check), Err(waits), "the source may have more records of that epoch");
        trio.hear_of_source(SOURCE_EPOCH, 4);
        assert_eq!(trio.offset_and_epoch(check), Ok(Some((4, Some(3)))));
        trio.copy(&[plain(4, 4, 10)]);
        assert_eq!(fetch(&mut trio, 6, 3), Err(ReadRefusal::Code(ErrorCode::FencedLeaderEpoch)));
        assert_eq!(fetch(&mut trio, 4, SOURCE_EPOCH), Ok(8));

        trio.link(|link| link.state = LinkState::Resyncing);
        assert_eq!(fetch(&mut trio, 4, SOURCE_EPOCH), Ok(8), "a log that has reached the shown epoch does not wait");
        assert_eq!(trio.offset_and_epoch(check), Ok(Some((4, Some(3)))));

        let (last, raised) = (LeaderEpoch(SOURCE_EPOCH), LeaderEpoch(SOURCE_EPOCH + 1));
        let early = trio.with(1, |p, now, _| p.replica().epoch_end(last, Some(raised), None, now));
        assert_eq!(early, Err(waits), "another broker has shown the epoch of the next rewind first");
        assert_eq!(fetch(&mut trio, 4, raised.0), Err(waits));
    }
}

#[test]
fn a_new_copy_that_reaches_the_kept_offset_sets_no_consumer_back() {
    let old = |base| stamped(plain(base, 2, 10), base, 3);
    let (check, waits) = (OffsetQuestion::EpochEnd(LeaderEpoch(3)), ReadRefusal::Code(ErrorCode::OffsetNotAvailable));
    for source_epoch in [SOURCE_EPOCH, 3] {
        let mut trio = Trio::mirror();
        let link = trio.view.foreign.link.expect("it is a mirror").id;
        trio.hear_of_source(source_epoch, 2);
        trio.copy(&[old(0), old(2)]);
        trio.rewind_to(protocol::metadata::links::RewindTo::Empty(0));
        trio.with(1, |p, _, _| p.keep_from(link, 2));
        trio.copy(&[old(0)]);
        assert_eq!(trio.offset_and_epoch(check), Err(waits), "both offsets are of the former log");
        trio.hear_of_source(source_epoch, 4);
        assert_eq!(trio.offset_and_epoch(check), Err(waits));
        trio.copy(&[old(2)]);
        if source_epoch == 3 {
            assert_eq!(trio.offset_and_epoch(check), Err(waits), "the source may have written on");
            trio.with(1, |p, _, _| p.keep_from(link, 4));
            assert_eq!(
                trio.offset_and_epoch(check),
                Err(waits),
                "also after the last cut, and a consumer has read that"
            );
            trio.hear_of_source(SOURCE_EPOCH, 4);
        }
        assert_eq!(trio.offset_and_epoch(check), Ok(Some((4, Some(3)))));
    }
}

#[test]
fn each_state_of_a_link_lets_through_only_its_own_kind_of_batches() {
    let (read_only, closed) = (Err(ErrorCode::ReadOnlyMirror), Err(ErrorCode::LinkClosed));
    // The answers to a producer and to a coordinator, and the log end after both.
    let cases = [
        (LinkState::Mirroring, read_only, Ok(0), 0),
        (LinkState::Resyncing, read_only, Ok(0), 0),
        // A decided commit is finished.
        (LinkState::Fenced, read_only, Ok(0), 1),
        (LinkState::TakingOver, closed, Ok(0), 0),
        (LinkState::Stopping, closed, Ok(0), 0),
        (LinkState::Closed, closed, closed, 0),
        (LinkState::Draining, Ok(0), Ok(1), 2),
        (LinkState::Owning, Ok(0), Ok(1), 2),
    ];
    for (state, produced, marked, end) in cases {
        let mut trio = Trio::mirror();
        trio.link(|link| link.state = state);
        assert_eq!(trio.send(plain(0, 1, 10)), Some(produced), "{state:?}");
        assert_eq!(trio.end_transaction(7), Some(marked), "{state:?}");
        assert_eq!(trio.view.foreign.delete_refusal(), produced.err(), "{state:?}");
        trio.assert_equal(end);
    }
}

impl Trio {
    /// An owner that has taken over a log in which producer 7 has committed.
    fn new_owner() -> Self {
        let mut trio = Self::mirror();
        trio.copy(&[in_transaction(0, 7, 0), marker(1, 7, true)]);
        trio.link(|link| link.state = LinkState::Owning);
        trio
    }

    fn lose_to_a_failover(&mut self) {
        self.settle();
        self.commit(|view| {
            view.leader_epoch = view.leader_epoch.next();
            view.foreign.log.own_from = view.leader_epoch;
            view.foreign.link.get_or_insert_default().state = LinkState::Fenced;
        });
        self.settle();
    }

    /// Sends a marker of producer 7.
    fn mark_as(&mut self, coordinator_epoch: i32, commit: bool) -> Option<Result<u64, ErrorCode>> {
        let marker = Marker { producer: 7, epoch: 0, coordinator_epoch, commit };
        let transaction = TransactionBatch::Marker { marker, bumps_epoch: false };
        self.produce_in(1, batch_of(&marker, 1_000), Acks::All, Some(transaction));
        self.settle();
        self.last_outcome()
    }
}

#[test]
fn a_delayed_marker_does_not_end_the_next_transaction_at_a_fenced_owner() {
    let mut trio = Trio::new_owner();
    trio.write(1, 7, "committed");
    assert_eq!(trio.mark_as(2, true), Some(Ok(4)));
    trio.write(1, 7, "open");
    trio.lose_to_a_failover();
    for commit in [true, false] {
        assert_eq!(trio.mark_as(1, commit), Some(Err(ErrorCode::StaleCoordinator)));
    }
    trio.assert_equal(7);
}

#[test]
fn a_mirror_that_is_fenced_before_it_opens_ends_no_foreign_transaction() {
    let mut trio = Trio::mirror();
    let highest_foreign_epoch = SOURCE_EPOCH + LINK_EPOCH_GAP / 2;
    trio.copy(&[stamped(in_transaction(0, 7, 0), 0, highest_foreign_epoch)]);
    trio.link(|link| link.state = LinkState::Fenced);
    for commit in [true, false] {
        assert!(matches!(trio.mark_as(1, commit), Some(Ok(_))));
    }
    trio.assert_equal(1);
}

#[test]
fn a_fenced_owner_writes_either_marker_although_a_foreign_coordinator_had_a_higher_epoch() {
    for commit in [true, false] {
        let mut trio = Trio::new_owner();
        trio.write(1, 7, "decided");
        trio.lose_to_a_failover();
        assert_eq!(trio.mark_as(1, commit), Some(Ok(4)), "commit: {commit}");
        trio.assert_equal(5);
    }
}

#[test]
fn a_waiting_partition_serves_nobody_and_aborts_nothing() {
    let mut trio = Trio::mirror();
    trio.copy(&[in_transaction(0, 7, 0)]);
    trio.commit(|view| view.foreign.log.is_waiting = true);
    trio.link(|link| link.state = LinkState::Owning);
    assert_eq!(trio.send(plain(0, 1, 10)), Some(Err(ErrorCode::LinkClosed)));
    assert_eq!(trio.end_transaction(7), Some(Err(ErrorCode::LinkClosed)));
    assert_eq!(trio.fetch_at(0, None, None), Err(ReadRefusal::Code(ErrorCode::LinkClosed)));
    assert_eq!(trio.search_from(0), (1, vec![7], 1));
    trio.assert_equal(1);
}

#[test]
fn nothing_is_acknowledged_once_the_bound_has_passed_or_the_link_is_fenced() {
    let unknown = Err(ErrorCode::NotEnoughReplicasAfterAppend);
    let cases = [
        (LinkState::Owning, 4_000, Ok(0)),
        (LinkState::Owning, MAX_LAG_MS, unknown),
        (LinkState::Closed, 4_000, Ok(0)),
        (LinkState::Closed, MAX_LAG_MS, unknown),
        (LinkState::Fenced, 4_000, unknown),
    ];
    for (state, passed_ms, expected) in cases {
        let mut trio = Trio::bounded();
        trio.commit(|view| view.config.lag_max_ms = 2 * MAX_LAG_MS);
        trio.wait(4_000);
        trio.produce(1, "a", 1, Acks::All);
        trio.now.at += passed_ms - 4_000;
        trio.link(|link| link.state = state);
        assert_eq!(trio.last_outcome(), Some(expected), "{state:?}, {passed_ms}");
    }
}

#[test]
fn answers_are_delayed_more_and_more_and_then_writes_are_refused_but_markers_are_not() {
    let mut trio = Trio::bounded();
    assert_eq!(trio.send(plain(0, 1, 10)), Some(Ok(0)));
    trio.wait(6_000);
    assert_eq!(trio.send(plain(0, 1, 10)), None);
    assert_eq!(trio.with(1, |p, now, _| p.next_deadline(now.at)), Some(trio.now.at + 200));
    trio.wait(199);
    assert_eq!(trio.last_outcome(), None);
    trio.wait(1);
    assert_eq!(trio.last_outcome(), Some(Ok(1)));
    trio.wait(1_800);
    assert_eq!(trio.send(plain(0, 1, 10)), None);
    assert_eq!(trio.with(1, |p, now, _| p.next_deadline(now.at)), Some(trio.now.at + 600));
    trio.wait(2_000);
    assert_eq!(trio.last_outcome(), Some(Err(ErrorCode::NotEnoughReplicasAfterAppend)), "the process was paused");
    assert_eq!(trio.send(plain(0, 1, 10)), Some(Err(ErrorCode::LagBoundReached)));
    assert_eq!(trio.end_transaction(7), Some(Ok(3)));
    trio.with(1, |_, _, out| out.permit = None);
    assert_eq!(trio.send(plain(0, 1, 10)), Some(Err(ErrorCode::LinkClosed)));
}

#[test]
fn a_delayed_answer_is_no_acknowledgement_if_the_isr_has_shrunk_below_the_rule() {
    for (members, expected) in [(2, Ok(0)), (1, Err(ErrorCode::NotEnoughReplicasAfterAppend))] {
        let mut trio = Trio::bounded();
        trio.wait(6_000);
        assert_eq!(trio.send(plain(0, 1, 10)), None);
        trio.now.at += 200;
        trio.commit(|view| view.isr.retain(|id| id.0 <= members));
        assert_eq!(trio.last_outcome(), Some(expected), "{members} in the ISR");
    }
}

#[test]
fn open_foreign_transactions_are_aborted_before_the_first_write_and_also_without_one() {
    for writes in [true, false] {
        let mut trio = Trio::mirror();
        trio.copy(&[in_transaction(0, 7, 0), marker(1, 7, true), in_transaction(2, 7, 1), in_transaction(3, 8, 0)]);
        // The link is deleted.
        trio.commit(|view| (view.foreign.link, view.foreign.shown_epoch) = (None, None));
        if writes {
            assert_eq!(trio.send(plain(0, 1, 10)), Some(Ok(6)));
        }
        trio.settle();
        let end = 6 + u64::from(writes);
        trio.assert_equal(end);
        for node in trio.nodes.values() {
            let replica = &node.partition.replica;
            let aborted = replica.producers().transactions().aborted().recent_in(0..end);
            assert_eq!(aborted.map(|one| (one.producer, one.first)).collect::<Vec<_>>(), [(7, 2), (8, 3)]);
            assert_eq!(replica.last_stable_offset(), end);
        }
    }
}

#[test]
fn an_own_transaction_is_not_mistaken_for_a_foreign_one_when_its_first_records_are_deleted() {
    let mut trio = Trio::mirror();
    trio.copy(&[plain(0, 1, 10)]);
    trio.link(|link| link.state = LinkState::Owning);
    trio.write(1, 7, "own");
    trio.settle();
    trio.lead(1);
    trio.settle();
    for offset in [3, 4] {
        assert_eq!(trio.send(plain(0, 1, 10)), Some(Ok(offset)));
    }
    trio.with(1, |p, now, out| p.step(Input::Retain { upto: 4 }, now, out));
    trio.settle();
    assert_eq!((trio.log(1).0, trio.log(1).1), (4, 5), "no marker was written");
    assert_eq!(trio.with(1, |p, _, _| p.replica().producers().transactions().open_below(5)), BTreeSet::from([7]));
    assert_eq!(trio.end_transaction(7), Some(Ok(5)));
}

#[test]
fn a_follower_that_hears_late_of_a_deletion_does_not_join_a_forgotten_transaction_to_the_next_one() {
    let mut trio = Trio::mirror();
    trio.copy(&[in_transaction(0, 7, 0), plain(1, 1, 10)]);
    // Broker 2 gets the new log start only together with the next batch.
    trio.cut_off.insert(BrokerId(2));
    trio.with(1, |p, now, out| p.step(Input::Retain { upto: 1 }, now, out));
    trio.link(|link| link.state = LinkState::Owning);
    trio.cut_off.clear();
    assert_eq!((trio.log(1).0, trio.log(2).0), (1, 0));
    let mut batch = numbered(7, 1);
    set_transactional(&mut batch, false);
    let confirmation = trio.with(1, |p, now, _| p.replica().confirmation((7, 0), false, now)).expect("it leads");
    trio.produce_in(
        1,
        batch.into(),
        Acks::All,
        Some(TransactionBatch::Records { producer: 7, epoch: 0, confirmation }),
    );
    trio.settle();
    trio.lead(2);
    trio.wait(1_000);
    trio.assert_equal(3);
    assert_eq!([1, 2, 3].map(|id| trio.with(id, |p, _, _| p.replica().last_stable_offset())), [2; 3]);
}

#[test]
fn the_next_leader_aborts_what_a_leader_without_room_could_not() {
    let mut trio = Trio::mirror();
    trio.copy(&[in_transaction(0, 7, 0)]);
    trio.with(1, |_, _, out| out.disk_full = true);
    trio.link(|link| link.state = LinkState::Owning);
    assert_eq!(trio.send(plain(0, 1, 10)), Some(Err(ErrorCode::LinkClosed)));
    assert!(trio.with(1, |p, now, _| p.next_deadline(now.at)).is_some(), "it tries again by itself");
    trio.lead(2);
    trio.with(1, |_, _, out| out.disk_full = false);
    trio.settle();
    trio.assert_equal(2);
    assert_eq!(trio.with(2, |p, _, _| p.replica().last_stable_offset()), 2);
}

#[test]
fn a_foreign_transaction_is_never_stalled_and_a_foreign_marker_makes_no_coordinator_stale() {
    let mut trio = Trio::mirror();
    trio.copy(&[in_transaction(0, 7, 0), marker(1, 7, false), in_transaction(2, 8, 0)]);
    for _ in 0..2 {
        trio.with(1, |p, now, _| p.watch_transactions(0, now));
        trio.wait(TRANSACTION_OVERDUE_MS);
    }
    assert_eq!(trio.with(1, |p, _, _| p.count().stalled), 0);
    trio.link(|link| link.state = LinkState::Owning);
    trio.write(1, 7, "own");
    assert_eq!(trio.end_transaction(7), Some(Ok(6)));
}

#[test]
fn a_producer_may_jump_ahead_once_after_a_foreign_batch_and_its_retries_are_recognised() {
    let mut trio = Trio::mirror();
    trio.copy(&[stamped(numbered(7, 0), 0, SOURCE_EPOCH), stamped(numbered(8, 0), 1, SOURCE_EPOCH)]);
    trio.link(|link| link.state = LinkState::TakingOver);
    assert_eq!(trio.send(numbered(8, 1)), Some(Err(ErrorCode::LinkClosed)));
    trio.link(|link| link.state = LinkState::Owning);
    let (once, gap) = (Some(Err(ErrorCode::UnknownProducer)), Some(Err(ErrorCode::OutOfOrderSequence)));
    assert_eq!(trio.send(numbered(7, 5)), once);
    assert_eq!(trio.send(numbered(7, 6)), gap, "it must not overtake the batch that was refused");
    assert_eq!(trio.send(numbered(7, 0)), Some(Ok(0)), "the other cluster has stored it");
    assert_eq!(trio.send(numbered(7, 5)), Some(Ok(2)));
    for _ in 0..2 {
        assert_eq!(trio.send(numbered(7, 9)), gap);
    }
    assert_eq!(trio.send(numbered(8, 2)), once, "the other cluster may have taken the batch that was refused here");
    assert_eq!(trio.send(numbered(8, 1)), Some(Ok(3)));
}

#[test]
fn a_producer_may_jump_ahead_if_an_election_at_the_mirror_has_dropped_all_its_batches() {
    let mut trio = Trio::mirror();
    trio.copy(&[plain(0, 1, 10)]);
    trio.cut_off = [BrokerId(2), BrokerId(3)].into();
    assert_eq!(trio.copy(&[stamped(numbered(7, 0), 1, SOURCE_EPOCH)]), None);
    trio.cut_off.clear();
    for leader in [2, 1] {
        trio.lead(leader);
        trio.settle();
    }
    trio.link(|link| link.state = LinkState::Owning);
    assert_eq!(trio.send(numbered(7, 1)), Some(Err(ErrorCode::UnknownProducer)));
    assert_eq!(trio.send(numbered(7, 1)), Some(Ok(1)));
}

#[test]
fn a_leader_is_settled_only_when_the_logs_of_the_whole_isr_end_at_the_high_watermark() {
    let mut trio = Trio::mirror();
    let end = |trio: &mut Trio, id| {
        let end = trio.with(id, |p, now, _| p.replica().committed_end(now));
        end.map(|end| (end.high_watermark, end.last_epoch, end.is_settled))
    };
    let last = Some(LeaderEpoch(SOURCE_EPOCH));
    trio.copy(&[plain(0, 3, 10)]);
    assert_eq!((end(&mut trio, 1), end(&mut trio, 2)), (Ok((3, last, true)), Err(ErrorCode::NotLeader)));
    trio.cut_off = [BrokerId(3)].into();
    trio.lead(2);
    trio.settle();
    assert_eq!(end(&mut trio, 2), Ok((3, last, false)), "broker 3 may have more");
    trio.copy(&[plain(3, 1, 10)]);
    trio.lead(1);
    trio.settle();
    assert_eq!(end(&mut trio, 1), Err(ErrorCode::OffsetNotAvailable));
    trio.wait(600);
    assert_eq!(end(&mut trio, 1), Ok((4, last, true)));
    trio.now.lease.valid_until = 0;
    assert_eq!(end(&mut trio, 1), Err(ErrorCode::LeaseExpired));
}

#[test]
fn the_search_ends_at_the_first_commit_marker_beyond_the_cut_and_knows_what_is_open_there() {
    let mut trio = Trio::mirror();
    let mut all = vec![in_transaction(0, 7, 0), in_transaction(1, 8, 0), in_transaction(2, 9, 0), marker(3, 9, true)];
    let long = 4 + 2 * END_SEARCH_STEP_BATCHES as u64;
    all.extend((4..long).map(|base| plain(base, 1, 1)));
    all.extend([marker(long, 8, false), in_transaction(long + 1, 6, 0), marker(long + 2, 7, true)]);
    all.extend([in_transaction(long + 3, 5, 0), marker(long + 4, 6, true)]);
    trio.copy(&all);
    let (end, open, steps) = trio.search_from(4);
    assert_eq!((end, open), (long + 2, vec![6, 7]), "producer 7 has no record after the cut");
    assert!(steps > 2, "{steps}");
    assert_eq!(trio.search_from(3).0, 3);
    assert_eq!(trio.search_from(long + 5), (long + 5, vec![5], 1));
}

#[test]
fn retention_and_compaction_stay_below_what_the_link_has_confirmed() {
    let mut trio = Trio::compacted();
    trio.link(|link| (link.state, link.holds_back) = (LinkState::Owning, true));
    for _ in 0..3 {
        trio.put("key", Some("value"));
        trio.finalize_segment();
    }
    let link = trio.view.foreign.link.expect("it is linked").id;
    let config = TopicConfig { retention_bytes: Some(0), ..MetadataImage::default().topic_config(AT.topic) };
    let upto = |trio: &mut Trio| {
        trio.with(1, |p, now, out| p.retain(&config, ExpiryTime::exactly(1_000), now, out));
        trio.settle();
        (
            trio.log(1).0,
            trio.with(2, |p, _, _| p.compaction_need(&compacted_topic(), ExpiryTime::exactly(1_000))).is_some(),
        )
    };
    assert_eq!(upto(&mut trio), (0, false), "nobody has told the replicas");
    trio.with(1, |p, _, _| p.keep_from(link, 2));
    assert_eq!(upto(&mut trio), (1, false), "the second segment ends at 3");
    trio.with(2, |p, _, _| p.keep_from(link, 5));
    let compaction = trio.begin(2, 1_000).expect("there is something to compact");
    trio.with(2, |p, _, _| p.keep_from(link, 3));
    assert!(!trio.finish(2, compaction), "it reaches too far now");
    trio.link(|link| link.holds_back = false);
    assert_eq!(upto(&mut trio).0, 5);
}

#[test]
fn a_broker_that_may_not_have_heard_of_a_link_compacts_only_if_its_disk_is_short_of_room() {
    let mut trio = Trio::compacted();
    for _ in 0..3 {
        trio.put("key", Some("value"));
        trio.finalize_segment();
    }
    trio.with(2, |p, now, out| p.retain(&compacted_topic(), ExpiryTime::exactly(1_000), now, out));
    trio.now.lease.valid_until = trio.now.at;
    trio.put("key", Some("beyond the cut"));
    trio.finalize_segment();
    trio.assert_equal(8);
    assert!(trio.begin(2, 1_000).is_none());
    trio.with(2, |_, _, out| out.disk_full = true);
    trio.compact(2, 1_000);
    assert_eq!(trio.with(2, |p, _, _| p.log.deduplicated()), 5, "only what was stable under the lease");
}

#[test]
fn a_deleted_transaction_is_forgotten_although_a_truncation_took_all_its_remembered_batches() {
    let mut trio = Trio::mirror();
    trio.copy(&[in_transaction(0, 7, 0)]);
    trio.cut_off.insert(BrokerId(1));
    trio.copy(&(1..=5).map(|n| in_transaction(n as u64, 7, n)).collect::<Vec<_>>());
    trio.lead(2);
    trio.reconnect();
    trio.with(2, |p, now, out| p.step(Input::Retain { upto: 1 }, now, out));
    trio.settle();
    trio.assert_equal(1);
    assert!(!trio.with(1, |p, _, _| p.replica.producers().transactions().are_open()));
}

#[test]
fn a_link_that_a_recovery_has_left_unchecked_appends_nothing_in_either_role() {
    let mut trio = Trio::mirror();
    trio.copy(&[in_transaction(0, 7, 0)]);
    for state in [LinkState::Mirroring, LinkState::Owning] {
        trio.link(|link| (link.state, link.is_unchecked) = (state, true));
        assert_eq!(trio.copy(&[plain(1, 1, 10)]), Some(Err(ErrorCode::WrongLinkState)));
        assert_eq!(trio.send(numbered(8, 0)), Some(Err(ErrorCode::LinkClosed)));
        assert_eq!(trio.end_transaction(7), Some(Err(ErrorCode::LinkClosed)), "it does not count as delivered");
        assert_eq!(trio.log(1).1, 1);
    }
    trio.link(|link| link.is_unchecked = false);
    assert_eq!(trio.send(numbered(8, 0)), Some(Ok(2)));
}

#[test]
fn a_mirror_takes_no_more_open_transactions_than_an_owner_would() {
    const MOST: u64 = broker_replica::limits::OPEN_TRANSACTIONS_MAX as u64;
    let (mut trio, opening) = (Trio::mirror(), |offset: u64| in_transaction(offset, offset as i64, 0));
    assert_eq!(trio.copy(&(0..MOST).map(opening).collect::<Vec<_>>()), Some(Ok(MOST)));
    assert_eq!(trio.copy(&[opening(MOST)]), Some(Err(ErrorCode::NotInTransaction)));
    let within = [in_transaction(MOST, 1, 1), marker(MOST + 1, 2, true), opening(MOST + 2)];
    assert_eq!(trio.copy(&within), Some(Ok(MOST + 3)));
}

#[test]
fn records_that_the_mirror_lacks_are_deleted_only_if_the_link_is_paused() {
    let mut trio = Trio::compacted();
    for _ in 0..3 {
        trio.put("key", Some("value"));
    }
    trio.link(|link| (link.state, link.holds_back) = (LinkState::Owning, true));
    let mut link = Link { state: LinkState::Owning, is_mirrored: true, ..Link::default() };
    let allowed = |trio: &mut Trio, link: &Link| {
        [Some(0), Some(2), Some(3), None].map(|before| trio.with(1, |p, _, _| p.expect_mirrored(link, before).is_ok()))
    };
    assert_eq!(allowed(&mut trio, &link), [true, false, false, false], "nobody has told the leader");
    trio.with(1, |p, _, _| p.keep_from(link.id, 2));
    assert_eq!(allowed(&mut trio, &link), [true, true, false, false]);
    link.terms.is_paused = true;
    assert_eq!(allowed(&mut trio, &link), [true; 4]);
    link.terms.is_paused = false;
    trio.link(|link| link.holds_back = false);
    assert_eq!(allowed(&mut trio, &link), [true, true, false, false], "the request decides how long it waits");
}
