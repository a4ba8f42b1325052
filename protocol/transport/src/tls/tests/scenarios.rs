//! What a single handshake with a certificate does not show: broken peers, stolen certificates, and files that are replaced.

use super::certificates::*;
use super::setup::{Counts, ask, call, listen, listen_by_protocol};
use crate::channel::{Dialer, Traffic};
use crate::peer::Guard;
use crate::tls::{Acceptor, AllowedPeers, Credentials, ExpectedPeer, Files, Mode, RELOAD_FAILURES, TlsError, Use};
use protocol::identity::{IdentityError, NodeRole};
use protocol::ids::BrokerId;
use protocol::metadata::record::Endpoint;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const ONE: ExpectedPeer = ExpectedPeer::Broker(BrokerId(1));

fn node(id: u32) -> Use {
    Use::Node(identity(CLUSTER, NodeRole::Broker, id))
}

async fn internal(credentials: &Arc<Credentials>) -> Endpoint {
    let acceptor = Acceptor::new(Arc::clone(credentials), AllowedPeers::Nodes);
    listen(Some(acceptor), Guard::nodes_of(CLUSTER), Some(NodeRole::Broker)).await
}

#[tokio::test]
async fn a_connection_without_tls_is_cut_off_and_counted_as_such() {
    let authorities = Authorities::new();
    let counts = Counts::default();
    let _counting = metrics::set_default_local_recorder(&counts);
    let files = authorities.files(Some(&broker(1)), None);
    let credentials = Credentials::load(files, Use::Listener).expect("files of the test");
    let address = listen(Some(Acceptor::new(credentials, AllowedPeers::Others)), Guard::open(), None).await;
    call(&Dialer::plain(), &address, ExpectedPeer::Host).await.expect_err("no plain text here");
    assert_eq!(counts.reasons(), ["not_tls"]);
}

#[tokio::test]
async fn nodes_reach_each_other_at_every_step_to_tls() {
    let authorities = Authorities::new();
    let at = |id, mode| {
        let files = Files { mode, ..authorities.files(Some(&broker(id)), Some("ours.pem")) };
        Some(Credentials::load(files, node(id)).expect("good"))
    };
    let steps = [None, Some(Mode::Allow), Some(Mode::Prefer), Some(Mode::Require)];
    for (number, pair) in steps.windows(2).enumerate() {
        // While one step is taken, some nodes are at it and some are not.
        for (dials, listens) in [(pair[0], pair[1]), (pair[1], pair[0]), (pair[1], pair[1])] {
            let listens = listens.and_then(|mode| at(1, mode));
            let guard = Guard::with(listens.as_deref(), CLUSTER);
            let address = listen(listens.map(|it| Acceptor::new(it, AllowedPeers::Nodes)), guard, None).await;
            let dialer = dials.and_then(|mode| at(2, mode)).map_or_else(Dialer::plain, Dialer::tls);
            call(&dialer, &address, ONE).await.unwrap_or_else(|error| panic!("step {number}, {dials:?}: {error}"));
        }
    }
}

#[tokio::test]
async fn an_unfinished_handshake_ends_at_its_deadline_and_delays_nobody_else() {
    let authorities = Authorities::new();
    let counts = Counts::default();
    let _counting = metrics::set_default_local_recorder(&counts);
    let credentials = Credentials::load(authorities.files(Some(&broker(1)), Some("ours.pem")), node(1)).expect("good");
    let max_wait = Duration::from_millis(300);
    let acceptor = Acceptor::new(credentials, AllowedPeers::Nodes).within(max_wait);
    let address = listen(Some(acceptor), Guard::open(), None).await;
    let mut silent = TcpStream::connect((address.host.as_str(), address.port)).await.expect("it listens");
    // The head of a handshake record that never comes.
    silent.write_all(&[22, 3, 1, 2, 0]).await.expect("it is open");
    let dialer =
        Dialer::tls(Credentials::load(authorities.files(Some(&broker(2)), Some("ours.pem")), node(2)).expect("good"));
    call(&dialer, &address, ONE).await.expect("served while the other one is silent");
    assert!(counts.reasons().is_empty(), "{:?}", counts.reasons());
    let cut = tokio::time::timeout(Duration::from_secs(10), silent.read(&mut [0; 64])).await;
    assert!(matches!(cut.expect("long after the deadline"), Ok(0) | Err(_)));
    assert_eq!(counts.reasons(), ["timeout"]);
}

#[tokio::test]
async fn grpc_and_kafka_clients_share_a_listener() {
    let authorities = Authorities::new();
    let credentials = Credentials::load(authorities.files(Some(&broker(1)), None), Use::Listener).expect("good");
    let (address, mut connections) = listen_by_protocol(Acceptor::new(credentials, AllowedPeers::Others)).await;
    let files = authorities.files(None, Some("ours.pem"));
    let dialer = Dialer::tls(Credentials::load(files, Use::Application).expect("good"));
    call(&dialer, &address, ExpectedPeer::Host).await.expect("it waits for the listener to speak first");

    let mut roots = rustls::RootCertStore::empty();
    let ca = std::fs::read(authorities.path("ours.pem")).expect("it was written");
    roots.add(CertificateDer::from_pem_slice(&ca).expect("a CA")).expect("a CA");
    #[expect(deprecated, reason = "Seawall uses ring, which has no post-quantum key exchange")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let client = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let client = client.expect("versions").with_root_certificates(roots).with_no_client_auth();
    let stream = TcpStream::connect((address.host.as_str(), address.port)).await.expect("it listens");
    let name = rustls::pki_types::ServerName::try_from("127.0.0.1").expect("an address");
    let connected = tokio_rustls::TlsConnector::from(Arc::new(client)).connect(name, stream).await;
    let mut client = connected.expect("the certificate is good");
    // Two TLS records, of which the first alone has to be enough.
    client.write_all(&[0]).await.expect("it is open");
    let mut connection = connections.recv().await.expect("it is recognised");
    client.write_all(&[0, 0, 1, 7]).await.expect("it is open");
    let mut read = [0; 5];
    connection.read_exact(&mut read).await.expect("all bytes are there");
    assert_eq!(read, [0, 0, 0, 1, 7]);
}

/// A node's certificate, which is public, with another key.
fn stolen(authorities: &Authorities, spec: &Spec) -> Arc<SingleCertAndKey> {
    let ((cert, _), (_, key)) = (authorities.pem(spec), authorities.pem(spec));
    let (cert, key) = (CertificateDer::from_pem_slice(cert.as_bytes()), PrivateKeyDer::from_pem_slice(key.as_bytes()));
    let key = rustls::crypto::ring::sign::any_supported_type(&key.expect("a key")).expect("a usable one");
    Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![cert.expect("a certificate")], key)))
}

#[tokio::test]
async fn a_certificate_without_its_key_is_refused() {
    let authorities = Authorities::new();
    let counts = Counts::default();
    let _counting = metrics::set_default_local_recorder(&counts);
    let load = |id| Credentials::load(authorities.files(Some(&broker(id)), Some("ours.pem")), node(id)).expect("good");
    let dialer = Dialer::tls(load(2));
    #[expect(deprecated, reason = "Seawall uses ring, which has no post-quantum key exchange")]
    let provider = || Arc::new(rustls::crypto::ring::default_provider());

    let server = rustls::ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let server = server.expect("versions").with_no_client_auth().with_cert_resolver(stolen(&authorities, &broker(1)));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    let accepting = tokio::spawn(async move {
        let (stream, _) = listener.accept().await.expect("somebody dials");
        tokio_rustls::TlsAcceptor::from(Arc::new(server)).accept(stream).await.map(drop)
    });
    let address = Endpoint { host: "127.0.0.1".to_owned(), port };
    let error = call(&dialer, &address, ONE).await.expect_err("it cannot prove to be broker 1");
    assert!(error.message.contains("BadSignature"), "{error}");
    accepting.await.expect("no panic").expect_err("the dialler ends it");

    let address = internal(&load(1)).await;
    let client = rustls::ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let mut roots = rustls::RootCertStore::empty();
    let ca = std::fs::read(authorities.path("ours.pem")).expect("it was written");
    roots.add(CertificateDer::from_pem_slice(&ca).expect("a CA")).expect("a CA");
    let client = client.expect("versions").with_root_certificates(roots);
    let client = client.with_client_cert_resolver(stolen(&authorities, &broker(2)));
    let stream = TcpStream::connect((address.host.as_str(), address.port)).await.expect("it listens");
    let name = rustls::pki_types::ServerName::try_from("127.0.0.1").expect("an address");
    let connected = tokio_rustls::TlsConnector::from(Arc::new(client)).connect(name, stream).await;
    // In TLS 1.3 the dialler's part is over before the listener judges it.
    let read = connected.expect("the listener is broker 1").read(&mut [0; 64]).await;
    read.expect_err("it cannot prove to be broker 2");
    assert_eq!(counts.reasons(), ["certificate"]);
}

#[tokio::test]
async fn a_ca_is_replaced_by_trusting_both_for_a_while() {
    let authorities = Authorities::new();
    let counts = Counts::default();
    let _counting = metrics::set_default_local_recorder(&counts);
    let bundle = authorities.path("bundle.pem");
    let use_bundle = |name: &str| put(&bundle, &std::fs::read_to_string(authorities.path(name)).expect("a CA"));
    use_bundle("both.pem");
    let new = Spec { signer: Signer::Other, ..broker(1) };
    let listens = Credentials::load(authorities.files(Some(&broker(1)), Some("bundle.pem")), node(1)).expect("good");
    let dials =
        |spec: Spec| Credentials::load(authorities.files(Some(&spec), Some("both.pem")), node(2)).expect("good");
    let (old_dialler, new_dialler) =
        (Dialer::tls(dials(broker(2))), Dialer::tls(dials(Spec { signer: Signer::Other, ..broker(2) })));
    let address = internal(&listens).await;
    call(&old_dialler, &address, ONE).await.expect("old to old");
    call(&new_dialler, &address, ONE).await.expect("new to old");
    let pair = listens.files().pair.clone().expect("it shows one");
    authorities.replace(&pair, &new);
    assert!(listens.reload().expect("under the bundle"));
    call(&old_dialler, &address, ONE).await.expect("old to new");
    assert!(counts.reasons().is_empty(), "{:?}", counts.reasons());
    use_bundle("other.pem");
    assert!(listens.reload().expect("the new authority alone"));
    call(&new_dialler, &address, ONE).await.expect("new to new");
    call(&old_dialler, &address, ONE).await.expect_err("the old authority is gone");
    assert_eq!(counts.reasons(), ["unknown_ca"]);
}

#[tokio::test]
async fn certificates_are_replaced_without_a_restart_and_only_by_good_ones() {
    let authorities = Authorities::new();
    let counts = Counts::default();
    let _counting = metrics::set_default_local_recorder(&counts);
    let late = Spec { when: When::Past, ..broker(1) };
    let files = authorities.files(Some(&late), Some("ours.pem"));
    let pair = files.pair.clone().expect("it shows one");
    let listens = Credentials::unchecked(files, node(1)).expect("it was good once");
    let dialer =
        Dialer::tls(Credentials::load(authorities.files(Some(&broker(2)), Some("ours.pem")), node(2)).expect("good"));
    let address = internal(&listens).await;
    call(&dialer, &address, ONE).await.expect_err("it has expired");
    assert!(!listens.reload().expect("nothing is new"));
    authorities.replace(&pair, &broker(1));
    assert!(listens.reload().expect("a good one"));
    call(&dialer, &address, ONE).await.expect("from the next connection on");
    assert!(counts.named(RELOAD_FAILURES).is_empty());
    for bad in [late, broker(3), Spec { signer: Signer::Other, ..broker(1) }] {
        authorities.replace(&pair, &bad);
        listens.reload().expect_err("it cannot be used");
        call(&dialer, &address, ONE).await.expect("the old one stays");
    }
    put(&pair.cert, "no certificate");
    listens.reload().expect_err("it is none");
    std::fs::remove_file(&pair.cert).expect("it is there");
    listens.reload().expect_err("it is gone");
    call(&dialer, &address, ONE).await.expect("the old one stays");
    assert_eq!(counts.named(RELOAD_FAILURES), ["node"]);
}

#[tokio::test]
async fn a_running_application_takes_up_a_new_ca_and_certificate() {
    let authorities = Authorities::new();
    let counts = Counts::default();
    let _counting = metrics::set_default_local_recorder(&counts);
    let new = |spec: Spec| Spec { signer: Signer::Other, ..spec };
    let files = authorities.files(Some(&new(broker(1))), Some("other.pem"));
    let listens = Credentials::load(files, Use::Listener).expect("good");
    let address = listen(Some(Acceptor::new(listens, AllowedPeers::Others)), Guard::open(), None).await;
    let bundle = authorities.path("bundle.pem");
    let use_bundle = |name: &str| put(&bundle, &std::fs::read_to_string(authorities.path(name)).expect("a CA"));
    use_bundle("ours.pem");
    let files = authorities.files(Some(&Spec::application()), Some("bundle.pem"));
    let pair = files.pair.clone().expect("it shows one");
    let dialer = Dialer::tls(Credentials::load(files, Use::Application).expect("good"));
    call(&dialer, &address, ExpectedPeer::Host).await.expect_err("it knows the old authority only");
    use_bundle("both.pem");
    call(&dialer, &address, ExpectedPeer::Host).await.expect_err("its certificate is of the old authority");
    authorities.replace(&pair, &new(Spec::application()));
    call(&dialer, &address, ExpectedPeer::Host).await.expect("both are new");
    put(&pair.cert, "no certificate");
    call(&dialer, &address, ExpectedPeer::Host).await.expect("the last good ones stay");
    assert_eq!(counts.reasons(), ["peer_refused", "unknown_ca"]);
}

#[tokio::test]
async fn no_call_fails_while_certificates_are_replaced() {
    let authorities = Authorities::new();
    let counts = Counts::default();
    let _counting = metrics::set_default_local_recorder(&counts);
    let load = |id| Credentials::load(authorities.files(Some(&broker(id)), Some("ours.pem")), node(id)).expect("good");
    let (listens, dials) = (load(1), load(2));
    let address = internal(&listens).await;
    let dialer = Dialer::tls(Arc::clone(&dials));
    let kept = dialer.connect(&address, ONE, Traffic::Data).await.expect("good");
    for _ in 0..20 {
        for (credentials, id) in [(&listens, 1), (&dials, 2)] {
            authorities.replace(credentials.files().pair.as_ref().expect("it shows one"), &broker(id));
            assert!(credentials.reload().expect("a good one"));
            let (open, new) = tokio::join!(ask(kept.clone()), call(&dialer, &address, ONE));
            open.expect("an open connection goes on");
            new.expect("a new one comes about");
        }
    }
    assert!(counts.reasons().is_empty(), "{:?}", counts.reasons());
}

#[test]
fn a_start_with_certificates_that_peers_would_refuse_fails_and_names_the_file() {
    let authorities = Authorities::new();
    let files = |spec: &Spec| authorities.files(Some(spec), Some("ours.pem"));
    let refused = |files: Files| Credentials::load(files, node(1)).expect_err("it must not start");
    let good = files(&broker(1));
    Credentials::load(good.clone(), node(1)).expect("the good one starts");
    let mut mixed = good.clone();
    let (pair, other) = (mixed.pair.as_mut().expect("a pair"), files(&broker(1)).pair.expect("a pair"));
    pair.key = other.key;
    assert!(matches!(refused(mixed), TlsError::KeyMismatch { .. }));
    for (cert, text) in [(true, "no PEM"), (false, "no PEM"), (true, BROKEN), (false, BROKEN_KEY)] {
        let broken = files(&broker(1));
        let pair = broken.pair.clone().expect("a pair");
        put(if cert { &pair.cert } else { &pair.key }, text);
        let error = refused(broken);
        assert!(matches!(error, TlsError::Content { .. }), "{error}");
    }
    let missing = Files { ca: Some("nowhere.pem".into()), ..good };
    assert!(matches!(refused(missing), TlsError::Unreadable { .. }));
    let when = |when| files(&Spec { when, ..broker(1) });
    assert!(matches!(refused(when(When::Past)), TlsError::Expired { .. }));
    assert!(matches!(refused(when(When::Future)), TlsError::NotYetValid { .. }));
    for other in [broker(2), controller(1), Spec::named(identity(OTHER_CLUSTER, NodeRole::Broker, 1))] {
        let error = refused(files(&other));
        assert!(matches!(error, TlsError::Identity { source: IdentityError::Another { .. }, .. }), "{error}");
    }
    for useless in [
        Spec { signer: Signer::Other, ..broker(1) },
        Spec { client: false, ..broker(1) },
        Spec { server: false, ..broker(1) },
    ] {
        let error = refused(files(&useless));
        assert!(matches!(error, TlsError::Useless { .. }), "{error}");
    }
}

const BROKEN: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
const BROKEN_KEY: &str = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
