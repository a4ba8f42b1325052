//! Changes of the configuration while the broker runs.

use crate::mock::{CLUSTER, Mock, Software, State};
use crate::setup::{fails, inspect, remotes, values};
use broker_remote::Remotes;
use broker_remote::config::Peers;
use parking_lot::Mutex;
use protocol::error::ErrorCode::UnknownPeer;
use protocol::rpc::pb::admin::v1::LinkTerms;
use std::collections::BTreeMap;
use std::sync::Arc;
use transport::config::ConfigSource;
use transport::foreign::shown;

#[tokio::test]
async fn a_saved_edit_counts_for_the_next_command_and_a_broken_one_replaces_nothing() {
    let mock = Mock::start(State { software: Software::Seawall, ..State::default() }).await;
    let file = Arc::new(Mutex::new(BTreeMap::new()));
    let read = Arc::clone(&file);
    let remotes = Remotes::new(Peers::new(), Some(ConfigSource::new(move || Ok(read.lock().clone()))));
    let command = || remotes.ask("east", inspect(LinkTerms::default()));
    fails(command().await, UnknownPeer, "(none)");

    let address = shown(&mock.address);
    *file.lock() = values(&[("bootstrap", address.as_str())]);
    assert_eq!(remotes.find(CLUSTER).await.as_deref(), Some("east"));
    assert_eq!(remotes.find("another").await, None);
    let connection = remotes.connect("east", None).await.expect("it was added");

    let unreadable = [("bootstrap", address.as_str()), ("user", "link"), ("password.file", "nowhere/password")];
    for (broken, words) in [(&[("bootstrap", "no-port")][..], "no-port"), (&unreadable[..], "nowhere/password")] {
        *file.lock() = values(broken);
        command().await.expect("the last good peer is still there");
        assert!(remotes.problem().is_some_and(|problem| problem.contains(words)) && connection.is_usable());
        fails(remotes.connect("west", None).await, UnknownPeer, words);
    }

    let changes = remotes.changes();
    file.lock().clear();
    fails(command().await, UnknownPeer, "(none)");
    assert!(
        changes.has_changed().expect("the peers live on") && !connection.is_usable() && remotes.problem().is_none()
    );
}

#[tokio::test]
async fn a_file_that_is_missing_at_the_start_is_named_until_it_appears() {
    let mock = Mock::start(State { mechanisms: vec!["SCRAM-SHA-512"], secret: "hunter2", ..State::default() }).await;
    let folder = tempfile::tempdir().expect("a folder");
    let file = format!("{}/password", folder.path().display());
    let remotes = remotes(&mock.address, &[("user", "link"), ("password.file", file.as_str())]);
    fails(remotes.connect("east", None).await, UnknownPeer, "peer.east.password.file");
    std::fs::write(&file, "hunter2").expect("writable");
    remotes.connect("east", None).await.expect("it is there now");
}
