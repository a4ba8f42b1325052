//! Connecting, with and without TLS, and what each way to fail is called.

use crate::mock::{CLUSTER, Mock, Software, State, listen};
use crate::setup::{fails, remotes};
use bytes::Bytes;
use kafka::messages::{FetchRequest, ProduceRequest};
use protocol::error::ErrorCode::{MessageTooLarge, PeerRefused, PeerUnreachable, UnknownPeer};
use protocol::metadata::record::Endpoint;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio_rustls::TlsAcceptor;
use transport::foreign::shown;

const PATIENCE: Duration = Duration::from_secs(30);

#[tokio::test]
async fn a_large_response_arrives_whole_in_the_newest_common_version() {
    let records = Bytes::from(vec![7; 20 << 20]);
    let mock = Mock::start(State { records: records.clone(), ..State::default() }).await;
    let mut connection = remotes(&mock.address, &[]).connect("east", None).await.expect("it is open");
    assert_eq!((connection.version::<FetchRequest>(), connection.version::<ProduceRequest>()), (Some(17), None));
    assert_eq!(connection.cluster_id(), CLUSTER);
    assert!(connection.send(&FetchRequest::default(), PATIENCE).await.expect("it answers") > records.len());
    let response = connection.receive::<FetchRequest>(PATIENCE).await.expect("it answers");
    assert!(response.responses[0].partitions[0].records.0 == records && connection.is_usable());
}

#[tokio::test]
async fn silence_ends_a_call_and_the_connection_takes_no_other() {
    let mock = Mock::start(State::default()).await;
    let mut connection = remotes(&mock.address, &[]).connect("east", Some(&mock.address)).await.expect("it is open");
    mock.state.lock().is_silent = true;
    fails(connection.call(&FetchRequest::default(), Duration::from_millis(20)).await, PeerUnreachable, "silent");
    mock.state.lock().is_silent = false;
    fails(connection.call(&FetchRequest::default(), PATIENCE).await, PeerUnreachable, "new connection");
    assert!(!connection.is_usable());
}

#[tokio::test]
async fn a_closed_port_and_an_unknown_name_are_named() {
    // It is bound, so nobody else can listen there.
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let address = Endpoint { host: "127.0.0.1".to_owned(), port: socket.local_addr().expect("it is bound").port() };
    let remotes = remotes(&address, &[]);
    let error = fails(remotes.connect("east", None).await, PeerUnreachable, "Connection refused");
    assert!(error.message.contains(&shown(&address)), "{error}");
    fails(remotes.connect("west", None).await, UnknownPeer, "(east)");
}

#[tokio::test]
async fn a_silent_bootstrap_server_does_not_hold_up_the_next() {
    let silent = Mock::start(State { is_silent: true, ..State::default() }).await;
    let good = Mock::start(State::default()).await;
    let both = format!("{},{}", shown(&silent.address), shown(&good.address));
    let remotes = remotes(&good.address, &[("bootstrap", both.as_str())]);
    for _ in 0..2 {
        assert_eq!(remotes.connect("east", None).await.expect("one answers").address(), &good.address);
    }
    assert_eq!(silent.state.lock().connections, 1, "it is tried last from then on");
}

#[tokio::test]
async fn software_that_is_too_old_is_named() {
    for (software, words) in
        [(Software::OldKafka, "Kafka older than 3.1"), (Software::OldSeawall, "Seawall that is too old")]
    {
        let mock = Mock::start(State { software, ..State::default() }).await;
        fails(remotes(&mock.address, &[]).connect("east", None).await, PeerRefused, words);
    }
}

#[tokio::test]
async fn bytes_that_are_no_response_are_refused_without_being_stored() {
    let answers: [(&'static [u8], _, _); 6] = [
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", PeerRefused, "Kafka's protocol"),
        (b"\0\0\x06\x04\0\0\0\0\0", PeerRefused, "only gRPC"),
        (b"\0\0\0\0\0\0\0\x01", PeerRefused, "Kafka's protocol"),
        (b"\x7f\xff\xff\xff\0\0\0\x01", MessageTooLarge, "2147483647 bytes"),
        (b"\0\0\0\x05\0\0\0\x01\0", PeerRefused, "malformed"),
        (b"\0\0\0\x0a\0\0\0\x01\0\x23\0\0\0\0", PeerRefused, "older than 3.1"),
    ];
    for (answer, code, words) in answers {
        let (listener, address) = listen().await;
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await?;
            stream.write_all(answer).await?;
            stream.read_to_end(&mut Vec::new()).await
        });
        fails(remotes(&address, &[]).connect("east", None).await, code, words);
    }
}

/// A certificate that signs itself, in files and as a server needs it.
struct Pair {
    cert_file: String,
    key_file: String,
    cert: CertificateDer<'static>,
    key: Vec<u8>,
}

fn pair(folder: &Path, name: &str) -> Pair {
    let made = rcgen::generate_simple_self_signed(vec![name.to_owned()]).expect("a certificate");
    let [cert_file, key_file] = ["pem", "key"].map(|kind| format!("{}/{name}.{kind}", folder.display()));
    std::fs::write(&cert_file, made.cert.pem()).expect("writable");
    std::fs::write(&key_file, made.signing_key.serialize_pem()).expect("writable");
    Pair { cert_file, key_file, cert: made.cert.der().clone(), key: made.signing_key.serialize_der() }
}

fn acceptor(server: &Pair, client: &Pair) -> TlsAcceptor {
    #[expect(deprecated, reason = "Seawall uses ring, which has no post-quantum key exchange")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut roots = rustls::RootCertStore::empty();
    roots.add(client.cert.clone()).expect("a certificate");
    let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
        .build()
        .expect("it has a root");
    let builder = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring has them");
    let key = PrivateKeyDer::Pkcs8(server.key.clone().into());
    let config = builder.with_client_cert_verifier(clients).with_single_cert(vec![server.cert.clone()], key);
    TlsAcceptor::from(Arc::new(config.expect("the key fits")))
}

#[tokio::test]
async fn both_sides_check_certificates_and_a_mismatch_names_the_key_to_change() {
    let folder = tempfile::tempdir().expect("a folder");
    let [server, client] = ["127.0.0.1", "link"].map(|name| pair(folder.path(), name));
    let mock = Mock::with_tls(State::default(), Some(acceptor(&server, &client))).await;
    let (ca, cert, key) =
        (("tls.ca", &*server.cert_file), ("tls.cert", &*client.cert_file), ("tls.key", &*client.key_file));
    remotes(&mock.address, &[ca, cert, key]).connect("east", None).await.expect("both are trusted");

    let another_ca = ("tls.ca", &*client.cert_file);
    fails(
        remotes(&mock.address, &[another_ca, cert, key]).connect("east", None).await,
        PeerRefused,
        "peer.east.tls.ca",
    );
    fails(remotes(&mock.address, &[ca]).connect("east", None).await, PeerRefused, "peer.east.tls.cert");
    fails(remotes(&mock.address, &[]).connect("east", None).await, PeerRefused, "speaks TLS");
    let plain = Mock::start(State::default()).await;
    fails(remotes(&plain.address, &[ca]).connect("east", None).await, PeerRefused, "without TLS");
}

#[tokio::test]
async fn a_new_ca_file_is_used_without_a_restart() {
    let folder = tempfile::tempdir().expect("a folder");
    let [server, client, old] = ["127.0.0.1", "link", "old"].map(|name| pair(folder.path(), name));
    let mock = Mock::with_tls(State::default(), Some(acceptor(&server, &client))).await;
    let remotes = remotes(
        &mock.address,
        &[("tls.ca", &*old.cert_file), ("tls.cert", &*client.cert_file), ("tls.key", &*client.key_file)],
    );
    fails(remotes.connect("east", None).await, PeerRefused, "peer.east.tls.ca");
    let mut changes = remotes.changes();
    std::fs::copy(&server.cert_file, &old.cert_file).expect("writable");
    tokio::spawn(remotes.clone().watch());
    changes.changed().await.expect("the peers live on");
    remotes.connect("east", None).await.expect("it is trusted now");
}
