//! Tests of `Admin`.

use crate::fake::{Fake, Fault};
use client::{Admin, ClientConfig, Effect, Error, NewTopic};
use protocol::error::ErrorCode;
use std::time::{Duration, Instant};

fn admin(fake: &Fake) -> Admin {
    Admin::new(ClientConfig::new(&fake.bootstrap()).unwrap().set("request.timeout.ms", "3000").unwrap())
}

fn topic(partitions: u32) -> NewTopic {
    NewTopic { name: "t".into(), partitions, replicas: 3, configs: vec![] }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn creating_a_topic_succeeds_if_only_the_answer_was_lost() {
    let fake = Fake::start(2).await;
    fake.world.lock().admin_faults.push_back(Fault::RefuseAfterAppend(ErrorCode::OutcomeUnknown));
    let created = admin(&fake).create_topic(&topic(4), false).await.unwrap();
    assert_eq!(created.topic_id, fake.world.lock().topics["t"].id.as_bytes().to_vec());
    let error = admin(&fake).create_topic(&topic(4), false).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::TopicExists), "a second call creates nothing");
    assert_eq!(error.effect(), Effect::NotWritten);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn creating_a_topic_fails_if_it_exists_with_other_settings_even_after_a_lost_answer() {
    let fake = Fake::start(1).await;
    fake.topic("t", 2);
    fake.world.lock().admin_faults.push_back(Fault::Refuse(ErrorCode::Timeout));
    let error = admin(&fake).create_topic(&topic(4), false).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::TopicExists));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_a_topic_succeeds_if_only_the_answer_was_lost() {
    let fake = Fake::start(1).await;
    fake.topic("t", 1);
    fake.world.lock().admin_faults.push_back(Fault::RefuseAfterAppend(ErrorCode::OutcomeUnknown));
    admin(&fake).delete_topic("t").await.unwrap();
    let error = admin(&fake).delete_topic("t").await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::UnknownTopic));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_of_records_that_is_refused_after_a_timeout_has_an_unknown_outcome() {
    let fake = Fake::start(1).await;
    fake.topic("t", 1);
    let refusal = Fault::Refuse(ErrorCode::RefusedBySafetyRule);
    fake.world.lock().admin_faults.extend([Fault::Refuse(ErrorCode::Timeout), refusal, refusal]);
    for expected in [Effect::Unknown, Effect::NotWritten] {
        let error = admin(&fake).delete_records("t", 0, None).await.unwrap_err();
        assert_eq!(error.effect(), expected, "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn if_a_retry_is_refused_the_outcome_of_the_first_attempt_stays_unknown() {
    let fake = Fake::start(2).await;
    fake.topic("t", 4);
    let lost = Fault::RefuseAfterAppend(ErrorCode::OutcomeUnknown);
    fake.world.lock().admin_faults.push_back(lost);
    let error = admin(&fake).create_partitions("t", 12, false).await.unwrap_err();
    assert_eq!(fake.world.lock().topics["t"].partitions.len(), 12, "the first attempt succeeded");
    assert_eq!((error.effect(), error.code()), (Effect::Unknown, Some(ErrorCode::OutcomeUnknown)), "{error}");
    assert!(error.to_string().contains("InvalidPartitions"), "{error}");
    let error = admin(&fake).create_partitions("t", 12, false).await.unwrap_err();
    assert_eq!((error.effect(), error.code()), (Effect::NotWritten, Some(ErrorCode::InvalidPartitions)));
    fake.world.lock().admin_faults.extend([lost, Fault::Refuse(ErrorCode::VoterLayoutRefused)]);
    let error = admin(&fake).change_voters(Default::default()).await.unwrap_err();
    assert_eq!(error.effect(), Effect::Unknown, "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_deletion_does_not_delete_a_new_topic_of_the_same_name() {
    let fake = Fake::start(2).await;
    fake.topic("t", 1);
    fake.world.lock().admin_faults.push_back(Fault::Recreate);
    let error = admin(&fake).delete_topic("t").await.unwrap_err();
    assert_eq!(error.effect(), Effect::Unknown, "{error}");
    assert_eq!(fake.world.lock().topics["t"].partitions.len(), 3, "the new topic is still there");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_brokers_are_skipped() {
    let fake = Fake::start(3).await;
    fake.kill(1).await;
    fake.kill(3).await;
    let begun = Instant::now();
    admin(&fake).create_topic(&topic(1), false).await.unwrap();
    assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_timeout_says_whether_the_request_may_have_taken_effect() {
    let fake = Fake::start(1).await;
    let short = Admin::new(ClientConfig::new(&fake.bootstrap()).unwrap().set("request.timeout.ms", "1500").unwrap());
    fake.world.lock().admin_faults.extend(std::iter::repeat_n(Fault::Refuse(ErrorCode::NotController), 100));
    let error = short.create_topic(&topic(1), false).await.unwrap_err();
    assert!(
        matches!(&error, Error::Timeout { effect: Effect::NotWritten, last, .. } if last.contains("NotController"))
    );
    fake.world.lock().admin_faults.push_front(Fault::Refuse(ErrorCode::OutcomeUnknown));
    let error = short.create_topic(&topic(1), false).await.unwrap_err();
    assert_eq!(error.effect(), Effect::Unknown);
    fake.kill(1).await;
    // The client above may not have noticed yet that its connection is dead. A request sent there would have an unknown effect.
    let config = ClientConfig::new(&fake.bootstrap()).unwrap().set("request.timeout.ms", "1500").unwrap();
    let error = Admin::new(config).create_topic(&topic(1), false).await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. }), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_for_leaders_names_the_partitions_without_one() {
    let fake = Fake::start(1).await;
    fake.topic("t", 3);
    let admin = admin(&fake);
    admin.await_leaders("t", Duration::from_secs(2)).await.unwrap();
    fake.lead("t", 1, 0);
    let error = admin.await_leaders("t", Duration::from_millis(200)).await.unwrap_err();
    assert!(error.to_string().contains("partitions 1 of t have no leader"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_deleted_at_the_leader() {
    let fake = Fake::start(3).await;
    fake.topic("t", 2);
    assert_eq!(admin(&fake).delete_records("t", 1, Some(5)).await.unwrap(), 5);
    assert_eq!(fake.with("t", 1, |p| p.log_start), 5);
    let error = admin(&fake).delete_records("t", 2, None).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::UnknownPartition));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_deleted_in_the_topic_that_has_the_name_now() {
    let fake = Fake::start(1).await;
    let admin = admin(&fake);
    for before in [5, 7] {
        fake.topic("t", 1);
        assert_eq!(admin.delete_records("t", 0, Some(before)).await.unwrap(), before);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_that_is_no_longer_used_leaves_the_routing() {
    let fake = Fake::start(1).await;
    fake.topic("t", 1);
    let admin = admin(&fake);
    admin.expect_topic("t").await.unwrap();
    for (idle, known) in [(3_600, 1), (0, 0)] {
        admin.forget_topics(std::time::Duration::from_secs(idle));
        assert_eq!(admin.routing().await.unwrap().topic_names().count(), known);
    }
    admin.expect_topic("t").await.unwrap();
}
