//! Tests of consumers in groups, and of their administration.

use crate::fake::groups::{Group, Member};
use crate::fake::{Fake, eventually};
use client::admin::wire_groups::Offset;
use client::{Admin, ClientConfig, Compression, Consumer, ConsumerConfig, ConsumerRecord, Error, Start, Topics};
use protocol::batch::BatchBuilder;
use protocol::error::ErrorCode;
use std::collections::BTreeSet;
use std::time::Duration;

/// Creates topic `t`. Each partition has the records 0..count, in batches of ten.
fn fill(fake: &Fake, partitions: u32, count: u64) {
    fake.topic("t", partitions);
    for partition in 0..partitions {
        for first in (0..count).step_by(10) {
            let mut builder = BatchBuilder::new(Compression::None);
            for number in first..first + 10 {
                builder.push(0, None, Some(number.to_string().as_bytes()), &[]).unwrap();
            }
            fake.append("t", partition, &builder.build().unwrap());
        }
    }
}

fn config(fake: &Fake) -> ConsumerConfig {
    ConsumerConfig::new(&fake.bootstrap()).unwrap().set("fetch.max.wait.ms", "100").unwrap()
}

async fn member(config: ConsumerConfig) -> Consumer {
    let consumer = Consumer::new(config);
    consumer.subscribe("t", "g").await.unwrap();
    consumer
}

async fn next(consumer: &mut Consumer) -> ConsumerRecord {
    tokio::time::timeout(Duration::from_secs(10), consumer.recv()).await.expect("a record in time").unwrap()
}

/// The next record, if one comes soon.
async fn soon(consumer: &mut Consumer) -> Option<ConsumerRecord> {
    tokio::time::timeout(Duration::from_millis(20), consumer.recv()).await.ok().map(Result::unwrap)
}

fn with_group<T>(fake: &Fake, look: impl FnOnce(&mut Group) -> T) -> T {
    look(fake.world.lock().coordinator.groups.get_mut("g").expect("somebody has joined"))
}

fn members(fake: &Fake) -> usize {
    with_group(fake, |group| group.members.len())
}

/// How many partitions each member has.
fn shares(fake: &Fake) -> Vec<usize> {
    with_group(fake, |group| group.members.values().map(|member| member.held.len()).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_share_partitions_and_hand_them_over_without_loss_or_repeats() {
    let fake = Fake::start(3).await;
    fill(&fake, 6, 300);
    let small = || config(&fake).set("max.partition.fetch.bytes", "300").unwrap();
    let mut consumers = vec![member(small()).await];
    let mut seen = BTreeSet::new();
    let mut turns = 0;
    while seen.len() < 1_800 {
        // A second member joins, then a third, then the first one leaves.
        match turns {
            100 | 200 => consumers.push(member(small()).await),
            300 => consumers.remove(0).close().await.unwrap(),
            _ => {}
        }
        turns += 1;
        for consumer in &mut consumers {
            if let Some(record) = soon(consumer).await {
                assert!(seen.insert((record.partition, record.offset)), "{record:?} was read twice");
            }
        }
    }
    assert!(turns > 300, "it was over before all had come and gone");
    eventually(|| shares(&fake) == [3, 3]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_not_committed_is_read_again_by_the_next_owner() {
    let fake = Fake::start(2).await;
    fill(&fake, 1, 100);
    let manual = || config(&fake).set("enable.auto.commit", "false").unwrap();
    let mut first = member(manual()).await;
    for offset in 0..30 {
        assert_eq!(next(&mut first).await.offset, offset);
    }
    first.commit().await.unwrap();
    for offset in 30..40 {
        assert_eq!(next(&mut first).await.offset, offset);
    }
    first.close().await.unwrap();
    let mut second = member(manual()).await;
    assert_eq!(next(&mut second).await.offset, 30, "neither a committed record nor a later one");
    let outside = Consumer::new(manual());
    assert!(matches!(outside.commit().await, Err(Error::NoGroup)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_consumer_has_committed_all_it_returned_and_a_dropped_one_all_but_the_last() {
    let fake = Fake::start(1).await;
    fill(&fake, 1, 100);
    let mut consumer = member(config(&fake)).await;
    for _ in 0..25 {
        next(&mut consumer).await;
    }
    consumer.close().await.unwrap();
    assert_eq!(members(&fake), 0);
    let mut consumer = member(config(&fake)).await;
    for offset in 25..50 {
        assert_eq!(next(&mut consumer).await.offset, offset);
    }
    drop(consumer);
    eventually(|| members(&fake) == 0).await;
    assert_eq!(next(&mut member(config(&fake)).await).await.offset, 49);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_are_committed_while_the_application_reads() {
    let fake = Fake::start(1).await;
    fill(&fake, 1, 100);
    let mut consumer = member(config(&fake).set("auto.commit.interval.ms", "50").unwrap()).await;
    for _ in 0..100 {
        next(&mut consumer).await;
    }
    let committed = || with_group(&fake, |group| group.offsets.values().copied().collect::<Vec<_>>());
    eventually(|| committed() == [99]).await;
    assert!(soon(&mut consumer).await.is_none());
    eventually(|| committed() == [100]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_survives_its_coordinator_and_its_own_oblivion() {
    let fake = Fake::start(3).await;
    fill(&fake, 1, 100);
    fake.lead("t", 0, 3);
    let mut consumer = member(config(&fake).set("enable.auto.commit", "false").unwrap()).await;
    for _ in 0..10 {
        next(&mut consumer).await;
    }
    fake.world.lock().coordinator.broker = 2;
    fake.kill(1).await;
    consumer.commit().await.unwrap();
    for offset in 10..20 {
        assert_eq!(next(&mut consumer).await.offset, offset);
    }
    with_group(&fake, |group| group.members.clear());
    let again = loop {
        let record = next(&mut consumer).await;
        if record.offset < 20 {
            break record.offset;
        }
        assert!(record.offset < 99, "it never joined again");
        eventually(|| members(&fake) == 1).await;
    };
    assert_eq!(again, 10, "it goes on where the group has committed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_application_that_hangs_does_not_keep_its_partitions() {
    let fake = Fake::start(1).await;
    fill(&fake, 1, 100);
    let impatient = config(&fake).set("max.poll.interval.ms", "300").unwrap();
    let mut hanging = member(impatient).await;
    assert_eq!(next(&mut hanging).await.offset, 0);
    eventually(|| members(&fake) == 0).await;
    let mut other = member(config(&fake)).await;
    assert_eq!(next(&mut other).await.offset, 0, "nobody has finished the first record");
    assert!(soon(&mut hanging).await.is_none());
    eventually(|| members(&fake) == 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_an_instance_id_has_the_same_partitions_after_a_restart() {
    let fake = Fake::start(1).await;
    fill(&fake, 4, 100);
    let named = |name: &str| config(&fake).set("group.instance.id", name).unwrap();
    let held = |name: &str| {
        with_group(&fake, |group| {
            let mut members = group.members.values().filter(|member| member.instance == name);
            members.next().expect("it is a member").held.clone()
        })
    };
    let (first, second) = (member(named("a")).await, member(named("b")).await);
    eventually(|| shares(&fake) == [2, 2]).await;
    let before = (held("a"), held("b"));
    first.close().await.unwrap();
    assert_eq!((held("a"), held("b")), before, "they wait for it");
    let mut again = member(named("a")).await;
    assert_eq!((held("a"), held("b")), before);
    let record = next(&mut again).await;
    assert!(before.0.iter().any(|(_, partition)| *partition == record.partition), "{record:?}");
    assert_eq!(members(&fake), 2);
    second.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instance_id_belongs_to_one_member_at_a_time() {
    let fake = Fake::start(1).await;
    fill(&fake, 1, 100);
    let named = config(&fake).set("group.instance.id", "i").unwrap().set("request.timeout.ms", "800").unwrap();
    let take_place = |group: &mut Group| {
        group.members = [("other".to_owned(), Member::of_instance("i"))].into();
    };
    take_place(fake.world.lock().coordinator.groups.entry("g".to_owned()).or_default());
    let joining = tokio::spawn(member(named));
    // The pauses between so many attempts are longer than `request.timeout.ms`.
    eventually(|| with_group(&fake, |group| group.turned_away) > 14).await;
    assert!(!joining.is_finished(), "the other one may have been killed, and its session will end");
    fake.world.lock().coordinator.refuses = Some(ErrorCode::CoordinatorLoading);
    eventually(|| fake.world.lock().coordinator.refused > 0).await;
    fake.world.lock().coordinator.refuses = None;
    with_group(&fake, |group| group.members.clear());
    let mut consumer = joining.await.unwrap();
    next(&mut consumer).await;
    with_group(&fake, take_place);
    let error = loop {
        match tokio::time::timeout(Duration::from_secs(10), consumer.recv()).await.expect("an answer in time") {
            Ok(_) => {}
            Err(error) => break error,
        }
    };
    assert_eq!(error.code(), Some(ErrorCode::InstanceInUse), "its place is lost");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_member_hears_why() {
    let fake = Fake::start(1).await;
    fill(&fake, 1, 10);
    let mut consumer = member(config(&fake)).await;
    next(&mut consumer).await;
    fake.world.lock().coordinator.refuses = Some(ErrorCode::GroupFull);
    let error = Consumer::new(config(&fake)).subscribe(["t", "u"], "g").await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::GroupFull));
    let error = loop {
        match tokio::time::timeout(Duration::from_secs(10), consumer.recv()).await.expect("an answer in time") {
            Ok(_) => {}
            Err(error) => break error,
        }
    };
    assert_eq!(error.code(), Some(ErrorCode::GroupFull), "one that was in the group hears it with its next record");
    fake.world.lock().coordinator.refuses = Some(ErrorCode::CoordinatorLoading);
    let hasty = config(&fake).set("request.timeout.ms", "200").unwrap();
    let error = Consumer::new(hasty).subscribe(Topics::Matching("t.*".into()), "g").await.unwrap_err();
    assert!(matches!(error, Error::Timeout { .. }), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_can_be_listed_moved_and_deleted_once_they_have_no_members() {
    let fake = Fake::start(3).await;
    fill(&fake, 2, 100);
    let admin = Admin::new(ClientConfig::new(&fake.bootstrap()).unwrap());
    assert!(admin.list_groups().await.unwrap().is_empty());
    let mut consumer = member(config(&fake)).await;
    next(&mut consumer).await;
    let names: Vec<_> = admin.list_groups().await.unwrap().into_iter().map(|group| group.group).collect();
    assert_eq!(names, ["g"]);
    assert_eq!(admin.describe_group("g").await.unwrap().members.len(), 1);
    let offset = |offset| {
        let topic_id = protocol::rpc::convert::uuid_bytes(fake.world.lock().topics["t"].id);
        [Offset { topic_id, partition: 1, offset, ..Default::default() }]
    };
    let in_use = Some(ErrorCode::GroupInUse);
    assert_eq!(admin.commit_offsets("g", &offset(70)).await.unwrap_err().code(), in_use);
    assert_eq!(admin.delete_group("g").await.unwrap_err().code(), in_use);
    consumer.close().await.unwrap();
    admin.commit_offsets("g", &offset(70)).await.unwrap();
    let committed = admin.committed_offsets("g").await.unwrap();
    assert!(committed.iter().any(|offset| (offset.topic.as_str(), offset.partition, offset.offset) == ("t", 1, 70)));
    assert_eq!(admin.delete_offsets("g", "t").await.unwrap(), committed.len());
    assert!(admin.committed_offsets("g").await.unwrap().is_empty());
    admin.delete_group("g").await.unwrap();
    assert!(admin.list_groups().await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_fails_after_a_removal_until_the_member_reads_again() {
    let fake = Fake::start(1).await;
    fill(&fake, 1, 10);
    let mut consumer = member(config(&fake).set("auto.commit.interval.ms", "60000").unwrap()).await;
    next(&mut consumer).await;
    with_group(&fake, |group| group.members.clear());
    eventually(|| members(&fake) == 1).await;
    for _ in 0..2 {
        assert_eq!(consumer.commit().await.unwrap_err().code(), Some(ErrorCode::UnknownMember));
    }
    assert_eq!(next(&mut consumer).await.offset, 0);
    consumer.commit().await.unwrap();
    assert_eq!(next(&mut consumer).await.offset, 1);
    with_group(&fake, |group| group.members.clear());
    eventually(|| members(&fake) == 1).await;
    assert_eq!(consumer.close().await.unwrap_err().code(), Some(ErrorCode::UnknownMember));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_subscriptions_leave_the_consumer_in_one_group() {
    let fake = Fake::start(1).await;
    fill(&fake, 1, 10);
    let mut consumer = Consumer::new(config(&fake));
    let (first, second) = futures_util::future::join(consumer.subscribe("t", "f"), consumer.subscribe("t", "g")).await;
    first.unwrap();
    second.unwrap();
    assert!(fake.world.lock().coordinator.groups["f"].members.is_empty());
    assert_eq!(members(&fake), 1);
    assert_eq!(next(&mut consumer).await.offset, 0);
}

/// A member that has committed offset 25 of the only partition, and then sought its start. So many lookups of that are refused.
async fn seeking_back(fake: &Fake, config: ConsumerConfig, refused_lookups: usize) -> Consumer {
    fill(fake, 1, 100);
    let mut consumer = member(config.set("auto.commit.interval.ms", "60000").unwrap()).await;
    for _ in 0..25 {
        next(&mut consumer).await;
    }
    consumer.commit().await.unwrap();
    fake.with("t", 0, |p| p.refused_lookups = refused_lookups);
    assert!(consumer.seek("t", 0, Start::Earliest));
    consumer
}

/// The fake coordinator gives the only partition to the first instance id in the alphabet.
fn instance(fake: &Fake, id: &str) -> ConsumerConfig {
    config(fake).set("group.instance.id", id).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_or_dropped_consumer_commits_a_seek_that_is_still_looked_up() {
    for is_closed in [true, false] {
        let fake = Fake::start(1).await;
        let consumer = seeking_back(&fake, config(&fake), 3).await;
        if is_closed {
            consumer.close().await.unwrap();
        } else {
            drop(consumer);
        }
        eventually(|| members(&fake) == 0).await;
        assert_eq!(with_group(&fake, |group| group.offsets.values().copied().collect::<Vec<_>>()), [0]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_fails_and_leaves_if_the_offset_of_a_seek_is_not_found_in_time() {
    let fake = Fake::start(1).await;
    let hasty = config(&fake).set("request.timeout.ms", "800").unwrap();
    let error = seeking_back(&fake, hasty, usize::MAX).await.close().await.unwrap_err();
    assert!(matches!(error, Error::Timeout { request: "commit", .. }), "{error}");
    assert_eq!(members(&fake), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handover_commits_a_seek_that_is_still_looked_up() {
    let fake = Fake::start(1).await;
    let first = seeking_back(&fake, instance(&fake, "b"), usize::MAX).await;
    let mut second = member(instance(&fake, "a")).await;
    // Seeks are refused once the handover's commit has begun.
    eventually(|| !first.seek("t", 0, Start::Earliest)).await;
    fake.with("t", 0, |p| p.refused_lookups = 0);
    assert_eq!(next(&mut second).await.offset, 0);
    first.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handover_that_cannot_commit_a_seek_is_reported_by_the_next_read_or_by_close() {
    for (reads, is_found) in [(true, false), (false, false), (true, true)] {
        let fake = Fake::start(1).await;
        let hasty = instance(&fake, "b").set("request.timeout.ms", "800").unwrap();
        let mut first = seeking_back(&fake, hasty, if is_found { 0 } else { usize::MAX }).await;
        fake.world.lock().coordinator.refuses_commits = is_found;
        let mut second = member(instance(&fake, "a")).await;
        assert_eq!(next(&mut second).await.offset, 25);
        let error = if reads { first.try_recv().unwrap().unwrap_err() } else { first.close().await.unwrap_err() };
        assert_eq!(error.code(), Some(ErrorCode::OffsetNotAvailable), "{error}");
    }
}

async fn next_error(consumer: &mut Consumer) -> Error {
    tokio::time::timeout(Duration::from_secs(10), consumer.recv()).await.expect("an error in time").unwrap_err()
}

fn assert_lost_seek(error: &Error, cause: &str) {
    assert_eq!(error.code(), Some(ErrorCode::OffsetNotAvailable), "{error}");
    assert!(error.to_string().contains("no seek in t/0") && error.to_string().contains(cause), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_seek_that_is_lost_with_the_membership_is_reported_by_the_next_read() {
    for is_handed_over in [false, true] {
        let fake = Fake::start(1).await;
        let mut first = seeking_back(&fake, instance(&fake, "b"), usize::MAX).await;
        let _second = if is_handed_over { Some(member(instance(&fake, "a")).await) } else { None };
        eventually(|| first.seek("t", 0, Start::Earliest) != is_handed_over).await;
        with_group(&fake, |group| group.members.retain(|_, member| member.instance != "b"));
        assert_lost_seek(&next_error(&mut first).await, "removed from the group");
        assert!(!matches!(first.try_recv(), Some(Err(_))), "it is reported once");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_reports_a_seek_whose_lookup_is_refused_for_good() {
    for (has_read, cause) in [(false, "lookups are forbidden"), (true, "its offset was not found")] {
        let fake = Fake::start(1).await;
        let mut consumer = seeking_back(&fake, config(&fake), usize::MAX).await;
        fake.with("t", 0, |p| p.forbids_lookups = true);
        if has_read {
            assert_eq!(next_error(&mut consumer).await.code(), Some(ErrorCode::NotAuthorized));
        }
        assert_lost_seek(&consumer.close().await.unwrap_err(), cause);
        assert_eq!(members(&fake), 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handover_reports_a_seek_whose_lookup_is_refused_for_good() {
    let fake = Fake::start(1).await;
    let mut first = seeking_back(&fake, instance(&fake, "b"), usize::MAX).await;
    fake.with("t", 0, |p| p.forbids_lookups = true);
    let mut second = member(instance(&fake, "a")).await;
    assert_eq!(next(&mut second).await.offset, 25);
    assert_lost_seek(&next_error(&mut first).await, "lookups are forbidden");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forward_seek_is_reported_as_lost_if_the_record_before_it_takes_too_long() {
    let fake = Fake::start(1).await;
    fill(&fake, 1, 100);
    let mut hanging = member(config(&fake).set("max.poll.interval.ms", "300").unwrap()).await;
    assert_eq!(next(&mut hanging).await.offset, 0);
    assert!(hanging.seek("t", 0, Start::Offset(50)));
    eventually(|| members(&fake) == 0).await;
    assert_lost_seek(&next_error(&mut hanging).await, "an earlier record");
    assert_eq!(next(&mut hanging).await.offset, 0, "the record was never processed");
}
