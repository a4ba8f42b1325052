//! `link.v1` with a Seawall peer.

use crate::mock::{Mock, Software, State};
use crate::setup::{fails, inspect, remotes};
use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::pb::admin::v1::LinkTerms;
use protocol::rpc::pb::link::v1::{PeerRequest, SyncRequest, peer_request};

fn seawall() -> State {
    State { software: Software::Seawall, ..State::default() }
}

#[tokio::test]
async fn one_connection_serves_every_exchange_and_is_replaced_when_it_was_closed() {
    let mock = Mock::start(seawall()).await;
    let remotes = remotes(&mock.address, &[]);
    for (hangs_up, connections) in [(false, 1), (false, 1), (true, 2), (false, 2)] {
        mock.state.lock().hangs_up = hangs_up;
        remotes.ask("east", inspect(LinkTerms::default())).await.expect("it answers");
        assert_eq!(mock.state.lock().connections, connections);
    }
}

#[tokio::test]
async fn another_broker_answers_when_the_only_bootstrap_server_goes_silent() {
    let other = Mock::start(seawall()).await;
    let first = Mock::start(State { brokers: vec![other.address.clone()], ..seawall() }).await;
    let remotes = remotes(&first.address, &[]);
    remotes.ask("east", inspect(LinkTerms::default())).await.expect("the first answers");
    first.state.lock().is_silent = true;
    for _ in 0..2 {
        remotes.ask("east", inspect(LinkTerms::default())).await.expect("the other answers");
    }
    assert_eq!((first.state.lock().connections, other.state.lock().connections), (1, 1));
}

#[tokio::test]
async fn a_refusal_names_the_peer_and_an_answer_of_another_kind_is_refused() {
    let mock = Mock::start(seawall()).await;
    let remotes = remotes(&mock.address, &[]);
    let sync = PeerRequest { request: Some(peer_request::Request::Sync(SyncRequest::default())) };
    fails(remotes.ask("east", sync).await, ErrorCode::PeerRefused, "another kind of request");
    for (sent, shown) in [
        (ErrorCode::NotAuthorized, ErrorCode::PeerRefused),
        (ErrorCode::LinkClash, ErrorCode::LinkClash),
        (ErrorCode::CoordinatorLoading, ErrorCode::CoordinatorLoading),
    ] {
        mock.state.lock().refusal = Some(ApiError::new(sent, "its\nreason"));
        fails(remotes.ask("east", inspect(LinkTerms::default())).await, shown, "peer east refuses: its reason");
    }
}
