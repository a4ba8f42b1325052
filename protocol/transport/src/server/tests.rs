//! Limits of a listener, over real connections.

use super::*;
use crate::channel::{Dialer, Traffic, admin_client};
use crate::gated::{start, start_with};
use crate::limits as l;
use crate::tls::ExpectedPeer;
use pb::admin::v1 as admin_pb;
use protocol::error::{ApiError, Effect, ErrorCode};
use protocol::metadata::record::Endpoint;
use protocol::rpc::convert::from_status;
use tokio::net::TcpListener;

async fn hash(channel: crate::channel::Channel) -> Result<u32, ApiError> {
    let answer = admin_client(channel).metadata_hash(admin_pb::MetadataHashRequest {}).await;
    answer.map(|r| r.into_inner().node_id).map_err(|s| from_status(&s))
}

#[tokio::test]
async fn calls_over_the_limit_are_refused_without_effect_on_any_connection() {
    let running = start(ServerOptions { calls: 1, ..ServerOptions::control() }).await;
    let dialer = Dialer::plain();
    let first = dialer.connect(&running.address, ExpectedPeer::Host, Traffic::Control).await.expect("it listens");
    let second = dialer.connect(&running.address, ExpectedPeer::Host, Traffic::Control).await.expect("it listens");
    let held = tokio::spawn(hash(first));
    running.until_held(1).await;
    let refused = hash(second.clone()).await.expect_err("one call is the limit");
    assert_eq!((refused.code, refused.code.effect()), (ErrorCode::Overloaded, Effect::None));
    running.gate.add_permits(2);
    assert_eq!(held.await.expect("the call does not panic"), Ok(7));
    assert_eq!(hash(second).await, Ok(7), "the first call is over");
}

#[tokio::test]
async fn a_call_past_its_deadline_has_an_unknown_outcome() {
    let options = ServerOptions { deadline: Duration::from_millis(20), ..ServerOptions::control() };
    let running = start(options).await;
    let channel =
        Dialer::plain().lazy(&running.address, ExpectedPeer::Host, Traffic::Control).expect("a legal address");
    let error = hash(channel).await.expect_err("the gate never opens");
    assert_eq!((error.code, error.code.effect()), (ErrorCode::Timeout, Effect::Unknown));
}

#[tokio::test]
async fn an_error_arrives_with_all_its_fields() {
    let running = start(ServerOptions::client()).await;
    let channel =
        Dialer::plain().connect(&running.address, ExpectedPeer::Host, Traffic::Data).await.expect("it listens");
    let status =
        admin_client(channel).create_topic(admin_pb::CreateTopicRequest::default()).await.expect_err("refused");
    assert_eq!(from_status(&status), ApiError::bad(ErrorCode::InvalidName, "name", "a b", "letters"));
    assert_eq!(status.code(), tonic::Code::InvalidArgument);
}

#[tokio::test]
async fn a_call_to_a_missing_service_has_no_effect() {
    let running = start(ServerOptions::client()).await;
    let channel =
        Dialer::plain().connect(&running.address, ExpectedPeer::Host, Traffic::Control).await.expect("it listens");
    let request = pb::metadata::v1::FollowRequest::default();
    let status = crate::channel::metadata_client(channel).follow(request).await.expect_err("no such service");
    assert_eq!(from_status(&status).code, ErrorCode::InvalidRequest);
}

#[tokio::test]
async fn a_call_to_a_port_without_a_listener_has_no_effect() {
    let free = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
    let port = free.local_addr().expect("a bound socket has an address").port();
    drop(free);
    let address = Endpoint { host: "127.0.0.1".to_owned(), port };
    let dialled =
        Dialer::plain().connect(&address, ExpectedPeer::Host, Traffic::Control).await.expect_err("nobody listens");
    assert_eq!(dialled.code, ErrorCode::NotReachable);
    assert!(dialled.message.contains(&port.to_string()), "{dialled}");
    let lazy = Dialer::plain().lazy(&address, ExpectedPeer::Host, Traffic::Control).expect("a legal address");
    assert_eq!(hash(lazy).await.expect_err("nobody listens").code, ErrorCode::NotReachable);
}

#[tokio::test]
async fn a_message_over_the_limit_does_not_reach_the_service() {
    let running = start(ServerOptions::control()).await;
    let channel =
        Dialer::plain().connect(&running.address, ExpectedPeer::Host, Traffic::Control).await.expect("it listens");
    let mut client = admin_client(channel).max_encoding_message_size(usize::MAX);
    let request =
        admin_pb::DeleteTopicRequest { name: "x".repeat(l::ADMIN_REQUEST_BYTES_MAX + 1), ..Default::default() };
    let status = client.delete_topic(request).await.expect_err("too large");
    assert_ne!(from_status(&status).code, ErrorCode::InvalidName, "the service would have answered this");
}

#[tokio::test]
async fn a_connection_is_useless_unless_a_service_has_answered_on_it() {
    let limits = ConnectionLimits::new("test", 1);
    let running = start_with(ServerOptions::client(), limits.clone()).await;
    let connect = || async {
        let channel = Dialer::plain().connect(&running.address, ExpectedPeer::Host, Traffic::Control).await;
        channel.expect("it listens")
    };
    running.gate.add_permits(1);
    hash(connect().await).await.expect("it is answered");
    assert!(!limits.has_faults().await, "an answer");
    let refused = admin_client(connect().await).create_topic(admin_pb::CreateTopicRequest::default()).await;
    refused.expect_err("a typed refusal");
    assert!(!limits.has_faults().await, "a refusal is an answer");
    let request = pb::metadata::v1::FollowRequest::default();
    crate::channel::metadata_client(connect().await).follow(request).await.expect_err("no such service");
    assert!(limits.has_faults().await, "no service answered");
}
