//! A table of who connects to whom with which certificate, and what comes of it. docs/operations/certificates.md explains every reason for
//! a refusal, which a test checks.

use super::certificates::*;
use super::setup::{Counts, call, listen};
use crate::channel::Dialer;
use crate::peer::Guard;
use crate::tls::{Acceptor, AllowedPeers, Credentials, ExpectedPeer, MinVersion, Use};
use protocol::error::ErrorCode;
use protocol::identity::NodeRole;
use protocol::ids::{BrokerId, ControllerId};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The listener that is dialled.
#[derive(Clone, Copy)]
enum Port {
    /// A broker's `internal.listen`, for brokers.
    Internal,
    /// A controller's `listen`: administration.
    Controller,
    /// A controller's `listen`: Raft.
    Raft,
    /// A broker's `client.listen`.
    Client,
    /// The same with `client.tls.client.auth = required`.
    ClientAuth,
    /// Any of them without TLS.
    Plain,
}

/// What is expected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Accepted,
    /// The listener refuses the handshake and counts this reason.
    Listener(&'static str),
    /// The dialler refuses with an error that contains this text.
    Dialler(&'static str),
    /// The handshake succeeds and the call is refused.
    Call,
}

struct Case {
    name: &'static str,
    port: Port,
    /// The certificate of the listener.
    shows: Spec,
    /// The certificate of the dialler, if it has one.
    dials: Option<Spec>,
    expected_peer: ExpectedPeer,
    outcome: Outcome,
}

const ISSUER: Outcome = Outcome::Dialler("UnknownIssuer");
const NAME: Outcome = Outcome::Dialler("not valid for name");
const ANOTHER: Outcome = Outcome::Dialler("it is the certificate of");
const PURPOSE: Outcome = Outcome::Dialler("extended key usage");
const LATE: Outcome = Outcome::Dialler("expired");
const EARLY: Outcome = Outcome::Dialler("not valid yet");

fn case(
    name: &'static str,
    port: Port,
    shows: Spec,
    dials: Option<Spec>,
    expected_peer: ExpectedPeer,
    outcome: Outcome,
) -> Case {
    Case { name, port, shows, dials, expected_peer, outcome }
}

/// Broker 2 dials broker 1, its certificate changed.
fn dialler(name: &'static str, change: impl Fn(&mut Spec), outcome: Outcome) -> Case {
    let mut dials = broker(2);
    change(&mut dials);
    case(name, Port::Internal, broker(1), Some(dials), ExpectedPeer::Broker(BrokerId(1)), outcome)
}

/// Broker 2 dials broker 1, whose certificate is changed.
fn listener(name: &'static str, change: impl Fn(&mut Spec), outcome: Outcome) -> Case {
    let mut shows = broker(1);
    change(&mut shows);
    case(name, Port::Internal, shows, Some(broker(2)), ExpectedPeer::Broker(BrokerId(1)), outcome)
}

/// An application dials broker 1 by address.
fn application(
    name: &'static str,
    port: Port,
    change: impl Fn(&mut Spec),
    dials: Option<Spec>,
    outcome: Outcome,
) -> Case {
    let mut shows = broker(1);
    change(&mut shows);
    case(name, port, shows, dials, ExpectedPeer::Host, outcome)
}

fn between_brokers() -> Vec<Case> {
    let node = |cluster, role, id| identity(cluster, role, id).to_string();
    let other = node(OTHER_CLUSTER, NodeRole::Broker, 2);
    let other_one = node(OTHER_CLUSTER, NodeRole::Broker, 1);
    let third = node(CLUSTER, NodeRole::Broker, 3);
    let both = vec![node(CLUSTER, NodeRole::Broker, 2), third.clone()];
    let elsewhere = "elsewhere.test";
    vec![
        dialler("broker dials broker, both certified by the node CA", |_| {}, Outcome::Accepted),
        dialler("dialler certified by another CA", |c| c.signer = Signer::Other, Outcome::Listener("unknown_ca")),
        dialler(
            "dialler with a self-signed certificate",
            |c| c.signer = Signer::Itself,
            Outcome::Listener("unknown_ca"),
        ),
        dialler("dialler's certificate expired", |c| c.when = When::Past, Outcome::Listener("certificate_expired")),
        dialler(
            "dialler's certificate not valid yet",
            |c| c.when = When::Future,
            Outcome::Listener("certificate_not_yet_valid"),
        ),
        dialler("dialler of another cluster", |c| c.uris = vec![other.clone()], Outcome::Listener("identity")),
        dialler("dialler with two identities", |c| c.uris = both.clone(), Outcome::Listener("identity")),
        dialler(
            "dialler with a URI name that is no identity",
            |c| c.uris = vec!["https://broker/2".to_owned()],
            Outcome::Listener("identity"),
        ),
        dialler("application's certificate on an internal listener", |c| c.uris.clear(), Outcome::Listener("identity")),
        dialler(
            "dialler with a certificate for servers only",
            |c| c.client = false,
            Outcome::Listener("certificate_purpose"),
        ),
        dialler("dialler whose host name is not in its certificate", |c| c.host = elsewhere, Outcome::Accepted),
        listener("listener certified by another CA", |c| c.signer = Signer::Other, ISSUER),
        listener("listener with a self-signed certificate", |c| c.signer = Signer::Itself, ISSUER),
        listener("listener's certificate expired", |c| c.when = When::Past, LATE),
        listener("listener's certificate not valid yet", |c| c.when = When::Future, EARLY),
        listener("another broker listens there", |c| c.uris = vec![third.clone()], ANOTHER),
        listener("a broker of another cluster listens there", |c| c.uris = vec![other_one.clone()], ANOTHER),
        listener("a controller listens there", |c| c.uris = vec![node(CLUSTER, NodeRole::Controller, 1)], ANOTHER),
        listener("listener's certificate names no node", |c| c.uris.clear(), Outcome::Dialler("no URI name")),
        listener("listener with a certificate for clients only", |c| c.server = false, PURPOSE),
        listener(
            "listener whose host name is not in its certificate, between nodes",
            |c| c.host = elsewhere,
            Outcome::Accepted,
        ),
    ]
}

fn with_controllers() -> Vec<Case> {
    let any = ExpectedPeer::AnyController;
    let third = ExpectedPeer::Controller(ControllerId(3));
    let (two, raft) = (controller(2), Port::Raft);
    vec![
        case(
            "controller dials the voter that it means",
            raft,
            two.clone(),
            Some(controller(1)),
            ExpectedPeer::Controller(ControllerId(2)),
            Outcome::Accepted,
        ),
        case("another voter listens there", raft, two.clone(), Some(controller(1)), third, ANOTHER),
        case(
            "broker dials one of `controllers`",
            Port::Controller,
            two.clone(),
            Some(broker(1)),
            any,
            Outcome::Accepted,
        ),
        case(
            "a broker listens at an address of `controllers`",
            Port::Controller,
            broker(3),
            Some(broker(1)),
            any,
            ANOTHER,
        ),
        case("broker calls Raft", raft, two.clone(), Some(broker(1)), any, Outcome::Call),
        case("application calls Raft", raft, two.clone(), Some(Spec::application()), ExpectedPeer::Host, Outcome::Call),
        case(
            "application administrates at a controller",
            Port::Controller,
            two.clone(),
            Some(Spec::application()),
            ExpectedPeer::Host,
            Outcome::Accepted,
        ),
        case(
            "node of another cluster dials a controller",
            Port::Controller,
            two.clone(),
            Some(Spec::named(identity(OTHER_CLUSTER, NodeRole::Broker, 1))),
            any,
            Outcome::Listener("identity"),
        ),
        case(
            "application with a URI name that is no identity dials a controller",
            Port::Controller,
            two.clone(),
            Some(Spec { uris: vec!["https://broker/2".to_owned()], ..Spec::application() }),
            ExpectedPeer::Host,
            Outcome::Listener("identity"),
        ),
        case(
            "application without a certificate dials a controller",
            Port::Controller,
            two,
            None,
            ExpectedPeer::Host,
            Outcome::Listener("no_certificate"),
        ),
    ]
}

fn with_applications() -> Vec<Case> {
    let (open, asks) = (Port::Client, Port::ClientAuth);
    let mut foreign = Spec::application();
    foreign.signer = Signer::Other;
    let mut late = Spec::application();
    late.when = When::Past;
    let own = || Some(Spec::application());
    vec![
        application("application dials a client listener", open, |_| {}, None, Outcome::Accepted),
        application("application shows a certificate that nobody asks for", open, |_| {}, own(), Outcome::Accepted),
        application("broker's host name is not in its certificate", open, |c| c.host = "elsewhere.test", None, NAME),
        application(
            "broker certified by a CA that the application does not know",
            open,
            |c| c.signer = Signer::Other,
            None,
            ISSUER,
        ),
        application("broker's certificate expired, for an application", open, |c| c.when = When::Past, None, LATE),
        application("required certificate shown", asks, |_| {}, own(), Outcome::Accepted),
        application("required certificate missing", asks, |_| {}, None, Outcome::Listener("no_certificate")),
        application("required certificate of another CA", asks, |_| {}, Some(foreign), Outcome::Listener("unknown_ca")),
        application("required certificate expired", asks, |_| {}, Some(late), Outcome::Listener("certificate_expired")),
        application("TLS to a plain listener", Port::Plain, |_| {}, own(), Outcome::Dialler("corrupt message")),
    ]
}

fn acceptor(authorities: &Authorities, port: Port, shows: &Spec) -> Option<Acceptor> {
    let (role, ca, admits) = match port {
        Port::Internal => (Some(NodeRole::Broker), Some("ours.pem"), AllowedPeers::Nodes),
        Port::Controller | Port::Raft => (Some(NodeRole::Controller), Some("ours.pem"), AllowedPeers::Others),
        Port::Client => (None, None, AllowedPeers::Others),
        Port::ClientAuth => (None, Some("ours.pem"), AllowedPeers::Others),
        Port::Plain => return None,
    };
    let purpose = role.map_or(Use::Listener, |role| Use::Node(identity(CLUSTER, role, 1)));
    let credentials = Credentials::unchecked(authorities.files(Some(shows), ca), purpose).expect("files of the test");
    Some(Acceptor::new(credentials, admits))
}

async fn run(authorities: &Authorities, case: &Case) -> Result<(), String> {
    let counts = Counts::default();
    let _counting = metrics::set_default_local_recorder(&counts);
    let acceptor = acceptor(authorities, case.port, &case.shows);
    let (guard, role) = match case.port {
        Port::Internal => (Guard::nodes_of(CLUSTER), Some(NodeRole::Broker)),
        Port::Raft => (Guard::nodes_of(CLUSTER), Some(NodeRole::Controller)),
        Port::Controller | Port::Client | Port::ClientAuth | Port::Plain => (Guard::open(), None),
    };
    let address = listen(acceptor, guard, role).await;
    let purpose = match case.expected_peer {
        ExpectedPeer::Host => Use::Application,
        _ => Use::Node(identity(CLUSTER, NodeRole::Broker, 2)),
    };
    let files = authorities.files(case.dials.as_ref(), Some("ours.pem"));
    let dialer = Dialer::tls(Credentials::unchecked(files, purpose).expect("files of the test"));
    let came = call(&dialer, &address, case.expected_peer).await;
    if matches!(case.outcome, Outcome::Dialler(_)) && !matches!(case.port, Port::Plain) {
        counts.until_failed().await;
    }
    let reasons = counts.reasons();
    let fits = match (case.outcome, &came) {
        (Outcome::Accepted, Ok(())) => reasons.is_empty(),
        (Outcome::Listener(reason), Err(error)) => error.code == ErrorCode::NotReachable && reasons == [reason],
        (Outcome::Dialler(text), Err(error)) => {
            error.code == ErrorCode::NotReachable
                && error.message.contains(text)
                && reasons.iter().all(|r| r == "peer_refused" || r == "closed")
        }
        (Outcome::Call, Err(error)) => error.code == ErrorCode::NotAuthorized && reasons.is_empty(),
        _ => false,
    };
    if fits {
        Ok(())
    } else {
        Err(format!("{}: expected {:?}, got {came:?}, counted {reasons:?}", case.name, case.outcome))
    }
}

fn cases() -> Vec<Case> {
    between_brokers().into_iter().chain(with_controllers()).chain(with_applications()).collect()
}

#[tokio::test]
async fn every_combination_is_accepted_or_refused_as_expected() {
    let authorities = Authorities::new();
    let mut wrong = Vec::new();
    for case in cases() {
        wrong.extend(run(&authorities, &case).await.err());
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_documentation_explains_every_reason() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations/certificates.md");
    let page = std::fs::read_to_string(page).expect("the repository's own page");
    let section = page.lines().skip_while(|line| *line != "## When a connection fails");
    let items = section.filter_map(|line| line.strip_prefix("* ")?.split(':').next());
    let explained: BTreeSet<&str> = items.flat_map(|reasons| reasons.split('`').skip(1).step_by(2)).collect();
    // Those that a listener counts when the dialler refuses, and those in other tests.
    let mut counted = BTreeSet::from(["certificate", "closed", "not_tls", "peer_refused", "timeout", "version"]);
    counted.extend(["certificate_algorithm", "certificate_invalid", "certificate_issuer", "certificate_signature"]);
    counted.extend(["busy", "no_common_algorithm", "protocol"]);
    counted.extend(cases().iter().filter_map(|case| match case.outcome {
        Outcome::Listener(reason) => Some(reason),
        _ => None,
    }));
    assert_eq!(explained, counted);
}

/// Connects with one TLS version only.
async fn version(
    authorities: &Authorities,
    min: MinVersion,
    speaks: &'static rustls::SupportedProtocolVersion,
) -> Result<(), String> {
    let mut files = authorities.files(Some(&broker(1)), None);
    files.min_version = min;
    let credentials = Credentials::load(files, Use::Listener).expect("files of the test");
    let address = listen(Some(Acceptor::new(credentials, AllowedPeers::Others)), Guard::open(), None).await;
    let mut roots = rustls::RootCertStore::empty();
    let ca = std::fs::read(authorities.path("ours.pem")).expect("it was written");
    for cert in crate::tls::files::certificates(&authorities.path("ours.pem"), &ca).expect("a CA") {
        roots.add(cert).expect("a CA");
    }
    #[expect(deprecated, reason = "Seawall uses ring, which has no post-quantum key exchange")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[speaks])
        .expect("a version")
        .with_root_certificates(roots)
        .with_no_client_auth();
    let stream = tokio::net::TcpStream::connect((address.host.as_str(), address.port)).await.expect("it listens");
    let name = rustls::pki_types::ServerName::try_from("127.0.0.1").expect("an address");
    let connected = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, stream).await;
    connected.map(|_| ()).map_err(|error| error.to_string())
}

#[tokio::test]
async fn tls_1_2_is_accepted_only_if_configured() {
    let authorities = Authorities::new();
    let counts = Counts::default();
    let _counting = metrics::set_default_local_recorder(&counts);
    let (old, new) = (&rustls::version::TLS12, &rustls::version::TLS13);
    version(&authorities, MinVersion::Tls13, new).await.expect("1.3 to 1.3");
    version(&authorities, MinVersion::Tls12, new).await.expect("1.3 to 1.2 and above");
    version(&authorities, MinVersion::Tls12, old).await.expect("1.2 to 1.2 and above");
    assert!(counts.reasons().is_empty(), "{:?}", counts.reasons());
    version(&authorities, MinVersion::Tls13, old).await.expect_err("1.2 to 1.3");
    assert_eq!(counts.reasons(), ["version"]);
}

#[test]
fn a_client_that_is_too_old_is_counted_by_what_it_lacks() {
    let authorities = Authorities::new();
    let mut files = authorities.files(Some(&broker(1)), None);
    files.min_version = MinVersion::Tls12;
    let config = Credentials::load(files, Use::Listener).expect("good").server(false).expect("a listener");
    let signature_algorithms: &[u8] = &[0, 8, 0, 13, 0, 4, 0, 2, 4, 3];
    for (minor, extensions, reason) in [(2, &[][..], "version"), (3, signature_algorithms, "no_common_algorithm")] {
        // A hello of TLS 1.1 or 1.2 that offers only TLS_RSA_WITH_AES_128_CBC_SHA.
        let hello = [&[3, minor][..], &[7; 32], &[0, 0, 2, 0, 0x2F, 1, 0], extensions].concat();
        let length = hello.len() as u8;
        let record = [&[22, 3, 1, 0, length + 4, 1, 0, 0, length][..], &hello].concat();
        let mut server = rustls::ServerConnection::new(Arc::clone(&config)).expect("a connection");
        server.read_tls(&mut record.as_slice()).expect("memory");
        let error = server.process_new_packets().expect_err("nothing fits");
        assert_eq!(crate::tls::handshake::tls_reason(&error), reason, "{error}");
    }
}
