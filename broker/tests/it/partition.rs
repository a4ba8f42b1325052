//! One partition: what acknowledgements wait for, and what a failing disk leads to.

use super::fixture::{Fixture, ME, OTHER, view};
use broker::fatal::Fatal;
use broker::partition::io::RegistryEntry;
use broker::replica::effect::{ProduceOutcome, ToLeader};
use broker::replica::input::{Acks, FollowerLog, Input, IsrOutcome, Pushed, SubscriptionId, ToFollower};
use broker::replica::read::FetchQuery;
use log::FlushJob;
use log::storage::memory::{Call, Fault, Op};
use protocol::batch::Header;
use protocol::error::ErrorCode;
use protocol::ids::{BrokerEpoch, LeaderEpoch};
use protocol::metadata::configs::FlushPolicy;
use std::io;

fn written(outcome: Option<ProduceOutcome>) -> Option<u64> {
    match outcome {
        Some(ProduceOutcome::Written { base, .. }) => Some(base),
        _ => None,
    }
}

fn leader(policy: FlushPolicy) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.assign(view(ME, 1, &[ME], policy));
    fixture
}

fn follow(fixture: &mut Fixture, from: u64) {
    fixture.step(Input::Subscribe(FollowerLog {
        follower: OTHER,
        broker_epoch: BrokerEpoch(1),
        subscription: SubscriptionId(1),
        leader_epoch: LeaderEpoch(1),
        log_start: 0,
        log_end: from,
        durable_end: from,
        last_epoch: None,
        saved_policy: FlushPolicy::Sync,
        forgotten: 0,
        basis: None,
        ping: 0,
    }));
}

#[test]
fn an_acknowledgement_waits_for_the_sync_and_for_the_registry() {
    let mut fixture = leader(FlushPolicy::Sync);
    let id = fixture.produce(Acks::All);
    assert_eq!(fixture.io.jobs.len(), 1, "the flush is started at once");
    let is_registered = fixture.io.entries.iter().any(|(_, entry)| *entry == RegistryEntry::Directory);
    assert!(!is_registered, "after a power cut now, the directory would be missed");
    fixture.save_entries();
    assert_eq!(fixture.outcome(id), None, "it is not synced");
    fixture.finish_flush();
    assert_eq!(fixture.outcome(id), None, "the registry lacks the directory");
    fixture.save_entries();
    assert_eq!(written(fixture.outcome(id)), Some(0));
}

#[test]
fn even_an_unsynced_acknowledgement_waits_for_the_registry() {
    let mut fixture = leader(FlushPolicy::Os);
    fixture.produce(Acks::All);
    fixture.save_entries();
    while !fixture.io.jobs.is_empty() {
        fixture.finish_flush();
    }
    let mut fresh = leader(FlushPolicy::Os);
    let id = fresh.produce(Acks::None);
    assert_eq!(fresh.outcome(id), None);
    fresh.save_entries();
    assert_eq!(written(fresh.outcome(id)), Some(0));
}

#[test]
fn batches_that_arrive_during_a_sync_share_the_next_one() {
    let mut fixture = leader(FlushPolicy::Sync);
    fixture.produce(Acks::All);
    let later: Vec<_> = (0..10).map(|_| fixture.produce(Acks::All)).collect();
    assert_eq!(fixture.io.jobs.len(), 1, "one sync of a partition at a time");
    fixture.finish_flush();
    fixture.save_entries();
    assert!(later.iter().all(|id| fixture.outcome(*id).is_none()), "they were appended after the sync began");
    assert_eq!(fixture.io.jobs.len(), 1);
    fixture.finish_flush();
    assert!(later.iter().all(|id| written(fixture.outcome(*id)).is_some()));
}

#[test]
fn a_follower_is_sent_a_batch_before_the_leader_has_synced_it() {
    let mut fixture = leader(FlushPolicy::Sync);
    fixture.io.credit = 10;
    follow(&mut fixture, 0);
    fixture.produce(Acks::All);
    let push = fixture.io.pushes.iter().find(|p| !p.batches.is_empty()).expect("it was pushed");
    let header = Header::parse(push.batches.parts()[0]).expect("a whole batch");
    assert_eq!((header.base_offset, header.leader_epoch), (0, Some(1)), "stamped before anybody sees it");
    assert_eq!(fixture.io.jobs.len(), 1, "the leader's own sync is still under way");
}

#[test]
fn without_credit_nothing_is_pushed_and_with_it_everything_in_order() {
    let mut fixture = leader(FlushPolicy::Sync);
    follow(&mut fixture, 0);
    for _ in 0..5 {
        fixture.produce(Acks::Leader);
    }
    assert!(fixture.io.pushes.iter().all(|p| p.batches.is_empty()));
    fixture.io.credit = 100;
    fixture.partition.flush_and_push(fixture.now, &mut fixture.io);
    let data = fixture.io.pushes.iter().filter(|p| !p.batches.is_empty());
    let bases: Vec<u64> = data.map(|p| p.base).collect();
    assert_eq!(bases, vec![0, 1, 2, 3, 4]);
}

#[test]
fn a_follower_that_has_everything_is_sent_a_new_high_watermark_once() {
    let mut fixture = leader(FlushPolicy::Sync);
    fixture.io.credit = 10;
    follow(&mut fixture, 0);
    fixture.produce(Acks::All);
    fixture.finish_flush();
    fixture.save_entries();
    // It is on its way into the ISR, so its position counts already.
    fixture.step(Input::Ack(FollowerLog {
        follower: OTHER,
        broker_epoch: BrokerEpoch(1),
        subscription: SubscriptionId(1),
        leader_epoch: LeaderEpoch(1),
        log_start: 0,
        log_end: 1,
        durable_end: 1,
        last_epoch: None,
        saved_policy: FlushPolicy::Sync,
        forgotten: 0,
        basis: None,
        ping: 0,
    }));
    let sent: Vec<_> = fixture.io.pushes.iter().filter(|p| p.high_watermark == Some(1)).collect();
    assert_eq!(sent.len(), 1, "{sent:?}");
    fixture.partition.flush_and_push(fixture.now, &mut fixture.io);
    assert_eq!(fixture.io.pushes.iter().filter(|p| p.high_watermark == Some(1)).count(), 1, "idle costs nothing");
}

#[test]
fn a_follower_acknowledges_what_is_durable_and_known_to_the_registry() {
    let mut fixture = Fixture::new();
    fixture.assign(view(OTHER, 1, &[OTHER, ME], FlushPolicy::Sync));
    let subscription = fixture
        .io
        .to_leader
        .iter()
        .find_map(|m| if let ToLeader::Subscribe(s) = m { Some(s.subscription) } else { None })
        .expect("it subscribes");
    let leader_epoch = LeaderEpoch(1);
    let answer = ToFollower::Started { leader_epoch, from: 0, high_watermark: None, log_start: 0 };
    fixture.step(Input::Answered { subscription, answer });
    let mut bytes = super::fixture::batch("pushed").to_vec();
    protocol::batch::stamp(&mut bytes, 0, 1);
    let span =
        broker::replica::input::BatchSpan { base: 0, end: 1, epoch: leader_epoch, sequence: None, transaction: None };
    let (from, batches) = (0, vec![span]);
    let push = Pushed {
        subscription,
        leader_epoch,
        from,
        batches,
        high_watermark: None,
        log_start: 0,
        notes: Default::default(),
    };
    let payload = std::collections::VecDeque::from([bytes::Bytes::from(bytes).into()]);
    fixture.partition.step_with(Input::Pushed(push), payload, fixture.now, &mut fixture.io);
    fixture.partition.flush_and_push(fixture.now, &mut fixture.io);
    let acks = |fixture: &Fixture| -> Vec<(u64, u64)> {
        let ack = |m: &ToLeader| if let ToLeader::Ack(a) = m { Some((a.log_end, a.durable_end)) } else { None };
        fixture.io.to_leader.iter().filter_map(ack).filter(|(end, _)| *end > 0).collect()
    };
    assert_eq!(acks(&fixture), []);
    fixture.finish_flush();
    assert!(acks(&fixture).iter().all(|ack| *ack == (1, 0)), "nothing counts until the registry has the directory");
    fixture.save_entries();
    assert_eq!(acks(&fixture).last(), Some(&(1, 1)));
}

#[test]
fn a_full_disk_refuses_a_batch_before_it_has_an_offset_and_stops_nothing() {
    let mut fixture = leader(FlushPolicy::Sync);
    fixture.disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        (call.op == Op::Preallocate).then(|| Fault::Fail(io::ErrorKind::StorageFull.into()))
    })));
    let id = fixture.produce(Acks::All);
    assert_eq!(fixture.outcome(id), Some(ProduceOutcome::Refused(ErrorCode::DiskFull)));
    assert_eq!(fixture.io.fatal, None);
    fixture.disk.set_hook(None);
    let id = fixture.produce(Acks::All);
    fixture.finish_flush();
    fixture.save_entries();
    assert_eq!(written(fixture.outcome(id)), Some(0), "no offset was lost to the refusal");
}

#[test]
fn a_failed_write_or_sync_stops_the_process() {
    for op in [Op::Write, Op::Sync] {
        let mut fixture = leader(FlushPolicy::Sync);
        fixture.produce(Acks::All);
        fixture.finish_flush();
        fixture.save_entries();
        let hook = move |call: &Call<'_>| (call.op == op).then(|| Fault::Fail(io::ErrorKind::Other.into()));
        fixture.disk.set_hook(Some(Box::new(hook)));
        let id = fixture.produce(Acks::All);
        if !fixture.io.jobs.is_empty() {
            fixture.finish_flush();
        }
        assert!(matches!(fixture.io.fatal, Some(Fatal::Disk(_))), "{op:?}: {:?}", fixture.io.fatal);
        assert_eq!(fixture.outcome(id), None, "{op:?}: nothing is answered after it");
    }
}

#[test]
fn a_leader_without_followers_answers_a_read_of_damaged_data_with_an_error() {
    let mut fixture = leader(FlushPolicy::Sync);
    fixture.produce(Acks::All);
    fixture.finish_flush();
    fixture.save_entries();
    let dir = fixture.partition.log().dir().to_path_buf();
    let files = fixture.disk.files_below(&dir).expect("lists");
    let segment = files.iter().max_by_key(|f| fixture.disk.contents(f).map_or(0, |c| c.len())).expect("a segment");
    let mut bytes = fixture.disk.contents(segment).expect("reads");
    let spot = bytes.windows(6).position(|w| w == b"record").expect("the record's value");
    bytes[spot] ^= 1;
    fixture.disk.damage(segment, bytes).expect("writes");
    let query =
        FetchQuery { offset: 0, leader_epoch: None, last_fetched_epoch: None, from_replica: false, stable_only: false };
    let refused = fixture.partition.read(&query, 1 << 20, fixture.now, &mut fixture.io);
    assert!(matches!(refused, Err(broker::replica::read::ReadRefusal::Code(ErrorCode::LogDamaged))), "{refused:?}");
}

#[test]
fn a_log_whose_truncation_finds_damage_is_set_aside_before_the_process_stops() {
    let mut fixture = Fixture::new();
    fixture.assign(view(ME, 1, &[ME, OTHER], FlushPolicy::Sync));
    for _ in 0..3 {
        fixture.produce(Acks::Leader);
    }
    while !fixture.io.jobs.is_empty() {
        fixture.finish_flush();
    }
    fixture.save_entries();
    let dir = fixture.partition.log().dir().to_path_buf();
    let files = fixture.disk.files_below(&dir).expect("lists");
    let segment = files.iter().max_by_key(|f| fixture.disk.contents(f).map_or(0, |c| c.len())).expect("a segment");
    let mut bytes = fixture.disk.contents(segment).expect("reads");
    let spot = bytes.windows(8).position(|w| w == b"record 1").expect("the first record's value");
    bytes[spot] ^= 1;
    fixture.disk.damage(segment, bytes).expect("writes");

    fixture.assign(view(OTHER, 2, &[ME, OTHER], FlushPolicy::Sync));
    let subscribed = |m: &ToLeader| if let ToLeader::Subscribe(s) = m { Some(s.subscription) } else { None };
    let subscription = fixture.io.to_leader.iter().find_map(subscribed).expect("it subscribes");
    let answer = ToFollower::Diverged { leader_epoch: LeaderEpoch(2), epoch: Some(LeaderEpoch(1)), end: 1 };
    fixture.step(Input::Answered { subscription, answer });
    assert!(
        matches!(&fixture.io.fatal, Some(Fatal::Disk(text)) if text.contains("set aside")),
        "{:?}",
        fixture.io.fatal
    );
    assert!(!fixture.data.storage().exists(&dir).expect("the disk works"), "the next start must not prove it");
}

#[test]
fn a_flush_of_a_closed_instance_makes_nothing_of_the_next_one_durable() {
    for ran_before_the_end in [true, false] {
        let mut fixture = leader(FlushPolicy::Sync);
        fixture.produce(Acks::All);
        fixture.save_entries();
        let (instance, job) = fixture.io.jobs.remove(0);
        let (mut waiting, mut outcome) = (Some(job), None);
        if ran_before_the_end {
            outcome = waiting.take().map(FlushJob::run);
        }
        fixture.set_aside_and_reopen();
        fixture.assign(view(ME, 1, &[ME], FlushPolicy::Sync));
        let id = fixture.produce(Acks::All);
        let outcome = outcome.or_else(|| waiting.take().map(FlushJob::run)).expect("one of the two");
        assert!(outcome.is_ok(), "a job whose log was closed finds that it has nothing left to do: {outcome:?}");
        fixture.partition.flushed(instance, outcome, fixture.now, &mut fixture.io);
        fixture.partition.flush_and_push(fixture.now, &mut fixture.io);
        fixture.save_entries();
        assert_eq!(fixture.outcome(id), None, "its own bytes were not synced");
        fixture.finish_flush();
        fixture.save_entries();
        assert_eq!(written(fixture.outcome(id)), Some(0));
    }
}

#[test]
fn a_registry_entry_of_a_closed_instance_does_not_count_for_the_next_one() {
    let mut fixture = leader(FlushPolicy::Sync);
    fixture.produce(Acks::All);
    fixture.finish_flush();
    let former = std::mem::take(&mut fixture.io.entries);
    fixture.set_aside_and_reopen();
    fixture.assign(view(ME, 1, &[ME], FlushPolicy::Sync));
    let id = fixture.produce(Acks::All);
    fixture.finish_flush();
    for (instance, entry) in former {
        fixture.partition.saved(instance, entry, fixture.now, &mut fixture.io);
    }
    assert_eq!(
        fixture.outcome(id),
        None,
        "for the registry it is set aside: a missing directory would pass for an empty log"
    );
    fixture.save_entries();
    assert_eq!(written(fixture.outcome(id)), Some(0));
}

#[test]
fn an_isr_result_of_a_closed_instance_withdraws_no_proposal_of_the_next_one() {
    let mut fixture = leader(FlushPolicy::Sync);
    follow(&mut fixture, 0);
    let former = fixture.io.proposals.remove(0);
    fixture.set_aside_and_reopen();
    fixture.assign(view(ME, 1, &[ME], FlushPolicy::Sync));
    follow(&mut fixture, 0);
    let present = fixture.io.proposals.remove(0);
    assert_eq!(former.attempt, present.attempt, "both are the first of their instance");
    let refused = IsrOutcome::Refused(ErrorCode::IneligibleReplica);
    fixture.partition.isr_result(former.instance, former.attempt, refused, fixture.now, &mut fixture.io);
    let id = fixture.produce(Acks::All);
    fixture.finish_flush();
    fixture.save_entries();
    assert_eq!(fixture.outcome(id), None, "the follower may be in the committed ISR by now");
    fixture.partition.isr_result(present.instance, present.attempt, refused, fixture.now, &mut fixture.io);
    assert_eq!(written(fixture.outcome(id)), Some(0));
}

#[test]
fn a_request_that_waits_for_the_registry_has_an_unknown_outcome_when_the_partition_is_closed() {
    for acks in [Acks::None, Acks::Leader, Acks::All] {
        let mut fixture = leader(FlushPolicy::Sync);
        let id = fixture.produce(acks);
        fixture.finish_flush();
        assert_eq!(fixture.outcome(id), None);
        fixture.step(Input::Withdraw);
        let unknown = ProduceOutcome::Refused(ErrorCode::NotEnoughReplicasAfterAppend);
        assert_eq!(fixture.outcome(id), Some(unknown), "{acks:?}");
    }
}
