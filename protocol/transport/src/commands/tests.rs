//! Commands of many callers on one stream over loopback, and what becomes of them when it ends.

use super::server::charged;
use super::*;
use crate::budget::Budget;
use crate::channel::{Channel, Dialer, Traffic, admin_client};
use crate::gated::{Running, gated, start};
use crate::limits::{ADMIN_REQUEST_BYTES_MAX, COMMANDS_PER_STREAM_MAX, MESSAGE_FREE_BYTES};
use crate::sanitize::sanitized;
use crate::server::ServerOptions;
use crate::tls::ExpectedPeer;
use protocol::error::Effect;
use protocol::rpc::convert::from_status;
use protocol::rpc::pb::admin::v1 as wire;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

const LONG: Duration = Duration::from_secs(60);

async fn connected(running: &Running) -> Channel {
    Dialer::plain().connect(&running.address, ExpectedPeer::Host, Traffic::Control).await.expect("it listens")
}

async fn running() -> (Running, Arc<Calls>) {
    let running = start(ServerOptions::control()).await;
    let calls = Arc::new(Calls::new(connected(&running).await));
    (running, calls)
}

fn number(number: u64) -> wire::AlterConfigsRequest {
    wire::AlterConfigsRequest { name: number.to_string(), ..Default::default() }
}

/// Asks for the number back, once the gate opens.
fn numbered(calls: &Arc<Calls>, asked: u64) -> JoinHandle<Result<u64, ApiError>> {
    let calls = Arc::clone(calls);
    tokio::spawn(async move {
        let answer = calls.command(number(asked), LONG).await;
        answer.map(|answer| answer.into_inner().batch_no).map_err(|status| from_status(&status))
    })
}

fn callers(calls: &Calls) -> usize {
    calls.stream().map_or(0, |stream| stream.callers())
}

#[tokio::test]
async fn every_caller_gets_the_response_to_its_own_command() {
    let (running, calls) = running().await;
    let held: Vec<_> = (0..100).map(|number| numbered(&calls, number)).collect();
    let refused = calls.command(wire::CreateTopicRequest::default(), LONG).await.expect_err("refused at once");
    let expected = ApiError::bad(ErrorCode::InvalidName, "name", "a b", "letters");
    assert_eq!(from_status(&refused), expected, "the others are still held");
    running.gate.add_permits(100);
    for (number, held) in (0..).zip(held) {
        assert_eq!(held.await.expect("no panic"), Ok(number));
    }
    assert_eq!(callers(&calls), 0);
}

/// Sends all commands at once, which our client never does, on a stream that stays open.
fn raw(commands: Vec<AdminCommand>) -> impl tokio_stream::Stream<Item = wire::CommandRequest> + Send + 'static {
    let numbered = (1..).zip(commands);
    let requests: Vec<_> =
        numbered.map(|(id, command)| wire::CommandRequest { id, within_ms: 0, command: Some(command) }).collect();
    futures_util::StreamExt::chain(tokio_stream::iter(requests), futures_util::stream::pending())
}

#[tokio::test]
async fn a_node_works_on_no_more_of_one_stream_at_once_than_its_limit() {
    let (running, calls) = running().await;
    let commands = (0..COMMANDS_PER_STREAM_MAX as u64 + 10).map(|asked| number(asked).into()).collect();
    let _open = admin_client(calls.channel()).commands(raw(commands)).await.expect("the stream is open");
    running.until_held(COMMANDS_PER_STREAM_MAX).await;
    // It is answered on the same connection, so anything else of the first stream would have begun before.
    let refused = calls.command(wire::CreateTopicRequest::default(), LONG).await;
    assert!(refused.is_err());
    assert_eq!(*running.held.borrow(), COMMANDS_PER_STREAM_MAX);
}

#[tokio::test]
async fn a_command_is_not_sent_if_its_caller_gives_up_before() {
    let (running, calls) = running().await;
    let held: Vec<_> = (0..COMMANDS_PER_STREAM_MAX as u64).map(|asked| numbered(&calls, asked)).collect();
    running.until_held(COMMANDS_PER_STREAM_MAX).await;
    let (late, patient) = (numbered(&calls, 1_000), numbered(&calls, 1_001));
    while callers(&calls) < COMMANDS_PER_STREAM_MAX + 2 {
        tokio::task::yield_now().await;
    }
    late.abort();
    assert!(late.await.is_err());
    running.gate.add_permits(COMMANDS_PER_STREAM_MAX + 2);
    assert_eq!(patient.await.expect("no panic"), Ok(1_001));
    for (asked, held) in (0..).zip(held) {
        assert_eq!(held.await.expect("no panic"), Ok(asked));
    }
    assert_eq!((*running.held.borrow(), callers(&calls)), (COMMANDS_PER_STREAM_MAX + 1, 0));
}

#[tokio::test]
async fn a_caller_that_gives_up_after_sending_leaves_nothing_behind() {
    let (running, calls) = running().await;
    let held = numbered(&calls, 1);
    running.until_held(1).await;
    held.abort();
    assert!(held.await.is_err());
    assert_eq!(callers(&calls), 0);
    running.gate.add_permits(2);
    assert_eq!(numbered(&calls, 2).await.expect("no panic"), Ok(2), "the late response is dropped");
}

#[tokio::test]
async fn a_command_is_worked_on_no_longer_than_its_caller_waits() {
    let (running, calls) = running().await;
    let free = running.runner.free();
    let late = calls.command(number(1), Duration::from_millis(20)).await.expect_err("the gate never opens");
    let late = from_status(&late);
    assert_eq!((late.code, late.code.effect()), (ErrorCode::Timeout, Effect::Unknown));
    assert_eq!(running.runner.free(), free);
}

#[tokio::test]
async fn a_client_that_takes_no_responses_holds_up_no_other_commands() {
    let running = start(ServerOptions::control()).await;
    let uri = format!("http://127.0.0.1:{}", running.address.port);
    let endpoint = tonic::transport::Endpoint::from_shared(uri).expect("a legal address");
    let channel = endpoint.initial_stream_window_size(0).connect().await.expect("it listens");
    let mut commands: Vec<_> = (0..10).map(|asked| number(asked).into()).collect();
    commands.push(wire::CreateTopicRequest::default().into());
    let unread = admin_client(sanitized(channel, None)).commands(raw(commands)).await.expect("the stream is open");
    running.until_held(10).await;
    let free = running.runner.free();
    running.gate.add_permits(10);
    while running.runner.free() < free + 10 {
        tokio::task::yield_now().await;
    }
    drop(unread);
}

#[tokio::test]
async fn a_stopping_node_answers_what_it_received_and_the_next_command_opens_another_stream() {
    let (running, calls) = running().await;
    let held = numbered(&calls, 1);
    running.until_held(1).await;
    let first = calls.stream().expect("a stream is open");
    running.stop.notify_one();
    while first.is_open() {
        tokio::task::yield_now().await;
    }
    running.gate.add_permits(2);
    assert_eq!(numbered(&calls, 2).await.expect("no panic"), Ok(2));
    assert_eq!(held.await.expect("no panic"), Ok(1));
    assert!(calls.stream().is_some_and(|stream| stream.is_open() && !Arc::ptr_eq(&stream, &first)));
}

#[tokio::test]
async fn what_was_not_answered_when_the_stream_broke_has_an_unknown_outcome() {
    let node = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let running = node.spawn(start(ServerOptions::control())).await.expect("no panic");
    let calls = Arc::new(Calls::new(connected(&running).await));
    let held = numbered(&calls, 1);
    running.until_held(1).await;
    // Returns after the port was closed. Before that, the system might still accept the next command and lose it.
    std::thread::spawn(move || node.shutdown_timeout(LONG)).join().expect("no panic");
    let error = held.await.expect("no panic").expect_err("nobody answers");
    assert_eq!((error.code, error.code.effect()), (ErrorCode::Timeout, Effect::Unknown), "{error}");
    let error = numbered(&calls, 2).await.expect("no panic").expect_err("nobody listens");
    assert_eq!(error.code.effect(), Effect::None, "{error}");
}

#[tokio::test]
async fn callers_get_an_outcome_when_the_runtime_of_their_stream_is_shut_down() {
    let (running, calls) = running().await;
    let another =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let there = another.enter();
    let _first = numbered(&calls, 1);
    drop(there);
    running.until_held(1).await;
    let second = numbered(&calls, 2);
    running.until_held(2).await;
    another.shutdown_background();
    assert_eq!(second.await.expect("no panic").map_err(|error| error.code), Err(ErrorCode::Timeout));
    running.gate.add_permits(3);
    assert_eq!(numbered(&calls, 3).await.expect("no panic"), Ok(3));
}

#[tokio::test]
async fn a_large_command_has_a_stream_of_its_own() {
    let (running, calls) = running().await;
    running.gate.add_permits(1);
    let mut large = number(5);
    large.unset = vec!["x".repeat(MESSAGE_FREE_BYTES)];
    assert_eq!(calls.command(large, LONG).await.expect("it is taken").into_inner().batch_no, 5);
    let large = wire::DeleteTopicRequest { name: "x".repeat(MESSAGE_FREE_BYTES), ..Default::default() };
    let refused = from_status(&calls.command(large, LONG).await.expect_err("refused"));
    assert_eq!(refused, ApiError::bad(ErrorCode::InvalidName, "name", "a b", "letters"));
    assert!(calls.stream().is_none(), "no shared stream was opened for them");
}

#[tokio::test]
async fn a_command_that_is_too_large_is_refused_before_it_is_sent() {
    let (_running, calls) = running().await;
    // The message has 14 bytes beside the name.
    let largest = ADMIN_REQUEST_BYTES_MAX - 14;
    for (length, expected) in [(largest, ErrorCode::InvalidName), (largest + 1, ErrorCode::InvalidRequest)] {
        let request = wire::DeleteTopicRequest { name: "x".repeat(length), ..Default::default() };
        let refused = from_status(&calls.command(request, LONG).await.expect_err("refused"));
        assert_eq!((refused.code, refused.code.effect()), (expected, Effect::None), "{refused}");
    }
}

fn refusal(outcome: AdminOutcome) -> ApiError {
    let AdminOutcome::Refused(refusal) = outcome else { panic!("{outcome:?}") };
    refusal.into()
}

#[tokio::test]
async fn unknown_commands_and_those_over_the_limit_are_definite_refusals() {
    let unknown = wire::CommandRequest { id: 5, within_ms: 0, command: None };
    let refused = refusal(CommandRunner::default().outcome(gated().0, unknown).await);
    assert_eq!((refused.code, refused.field.as_str()), (ErrorCode::InvalidRequest, "command"));
    let known = wire::CommandRequest { id: 5, within_ms: 0, command: Some(number(1).into()) };
    let refused = refusal(CommandRunner::at_once(0).outcome(gated().0, known).await);
    assert_eq!((refused.code, refused.code.effect()), (ErrorCode::Overloaded, Effect::None));
}

#[test]
fn responses_that_are_not_taken_keep_to_a_budget() {
    let budget = Budget::new("test", 8 * 1024, 1, LONG);
    let large = || {
        AdminOutcome::CreateTopic(wire::CreateTopicResponse { topic_id: vec![0; 5_000].into(), ..Default::default() })
    };
    let (first, held) = charged(large(), &budget);
    assert!(held.is_some() && first == large());
    let refused = refusal(charged(large(), &budget).0);
    assert_eq!(refused.code, ErrorCode::OutcomeUnknown, "the command was done");
    let small = AdminOutcome::AlterConfigs(wire::AlterConfigsResponse { batch_no: 1 });
    assert_eq!(charged(small.clone(), &budget).0, small, "small ones always find room");
    drop(held);
    assert!(charged(large(), &budget).1.is_some());
}
