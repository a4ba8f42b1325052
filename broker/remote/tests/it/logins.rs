//! Every way to log in, and what a wrong secret costs the peer.

use crate::mock::{Mock, State, listen};
use crate::setup::{fails, remotes};
use futures_util::future::join_all;
use kafka::messages::FetchRequest;
use protocol::error::ErrorCode::PeerRefused;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;
use transport::foreign::shown;

const PATIENCE: Duration = Duration::from_secs(30);
const NO_TLS: (&str, &str) = ("tls.enable", "false");
const USER: (&str, &str) = ("user", "link");
const EXTENSIONS: (&str, &str) = ("oauth.extensions", "pool=a");

async fn offering(mechanisms: &[&'static str]) -> Mock {
    Mock::start(State { mechanisms: mechanisms.to_vec(), secret: "hunter2", ..State::default() }).await
}

#[tokio::test]
async fn a_password_works_with_each_mechanism_and_a_wrong_one_is_not_shown() {
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
        let mock = offering(&[mechanism]).await;
        let with =
            |password| remotes(&mock.address, &[NO_TLS, USER, ("authentication", mechanism), ("password", password)]);
        with("hunter2").connect("east", None).await.expect(mechanism);
        let wrong = with("hunter3");
        let error = fails(wrong.connect("east", None).await, PeerRefused, "wrong user or password");
        assert!(!format!("{error:?} {wrong:?}").contains("hunter"));
    }
}

#[tokio::test]
async fn a_wrong_password_is_tried_once_for_all_connections_and_a_new_one_at_once() {
    let (mock, folder) = (offering(&["SCRAM-SHA-512"]).await, tempfile::tempdir().expect("a folder"));
    let file = format!("{}/password", folder.path().display());
    std::fs::write(&file, "old\n").expect("writable");
    let remotes = remotes(&mock.address, &[USER, ("password.file", file.as_str())]);
    for outcome in join_all((0..20).map(|_| remotes.connect("east", None))).await {
        fails(outcome, PeerRefused, "wrong user or password");
    }
    assert_eq!(mock.state.lock().failed_logins, 1);
    std::fs::write(&file, "hunter2\n").expect("writable");
    remotes.connect("east", None).await.expect("the pause has ended with the old password");
}

#[tokio::test]
async fn a_mismatch_of_mechanisms_says_what_the_peer_offers() {
    let login = [USER, ("password", "hunter2")];
    for (offered, keys, words) in [
        (&["SCRAM-SHA-256", "PLAIN"][..], &login[..], "does not offer SCRAM-SHA-512; it offers SCRAM-SHA-256, PLAIN"),
        (&["GSSAPI"], &login, "Kerberos"),
        (&[], &login, "remove the login"),
        (&["SCRAM-SHA-256"], &[], "needs a login, and none is configured; it offers SCRAM-SHA-256"),
    ] {
        let mock = offering(offered).await;
        fails(remotes(&mock.address, keys).connect("east", None).await, PeerRefused, words);
    }
}

#[tokio::test]
async fn a_connection_logs_in_again_with_the_newest_token_before_its_session_ends() {
    let (mock, folder) = (offering(&["OAUTHBEARER"]).await, tempfile::tempdir().expect("a folder"));
    mock.state.lock().session_ms = 1_500;
    let file = format!("{}/token", folder.path().display());
    std::fs::write(&file, "hunter2").expect("writable");
    let remotes = remotes(&mock.address, &[NO_TLS, EXTENSIONS, ("token.file", file.as_str())]);
    let mut connection = remotes.connect("east", None).await.expect("the token is good");

    let mut changes = remotes.changes();
    std::fs::write(&file, "renewed").expect("writable");
    mock.state.lock().secret = "renewed";
    tokio::spawn(remotes.clone().watch());
    changes.changed().await.expect("the peers live on");
    while mock.state.lock().logins < 2 {
        connection.call(&FetchRequest::default(), PATIENCE).await.expect("no call fails");
    }
    assert!(connection.is_usable() && mock.state.lock().connections == 1);

    mock.state.lock().secret = "another";
    fails(remotes.connect("east", None).await, PeerRefused, "invalid_token");
}

/// An issuer that answers one request. Returns its address, and the request.
async fn issuer(status: u16, body: &'static str) -> (String, JoinHandle<String>) {
    let (listener, address) = listen().await;
    let serving = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.expect("a client");
        let mut request = Vec::new();
        while !request.ends_with(b"scope=kafka%20read") {
            assert!(stream.read_buf(&mut request).await.expect("a request") > 0);
        }
        let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(response.as_bytes()).await.expect("the client reads");
        String::from_utf8(request).expect("text")
    });
    (format!("http://{}/token", shown(&address)), serving)
}

#[tokio::test]
async fn one_token_from_the_issuer_serves_many_connections() {
    let mock = offering(&["OAUTHBEARER"]).await;
    let with = |endpoint: &str| {
        let (id, secret) = (("oauth.client.id", "link"), ("oauth.client.secret", "a+b"));
        remotes(
            &mock.address,
            &[NO_TLS, EXTENSIONS, id, secret, ("oauth.scope", "kafka read"), ("oauth.endpoint", endpoint)],
        )
    };
    let (endpoint, serving) = issuer(200, r#"{"access_token":"hunter2","expires_in":"3600"}"#).await;
    let remotes = with(&endpoint);
    for _ in 0..3 {
        remotes.connect("east", None).await.expect("the token is good");
    }
    let request = serving.await.expect("it was asked");
    // The credentials are link:a%2Bb.
    assert!(request.starts_with("POST /token ") && request.contains("Basic bGluazphJTJCYg=="), "{request}");

    let (endpoint, _serving) = issuer(401, r#"{"error":"invalid_client","error_description":"not a+b"}"#).await;
    let error = fails(with(&endpoint).connect("east", None).await, PeerRefused, "invalid_client");
    assert!(!error.message.contains("a+b"), "{error}");
}
