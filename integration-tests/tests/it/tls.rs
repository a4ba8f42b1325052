//! A cluster with TLS works like one without, its certificates can be replaced while it runs, health says when they
//! expire, and no node can pretend to be another.

use crate::health::wait_for_health;
use crate::program;
use deploy::cert::issue::{Authority, CA_CERT, Subject, Wanted};
use deploy::dev::layout::{NodeName, Role};
use deploy::dev::tls;
use deploy::http;
use integration_tests::kit::{Options, TestCluster, eventually, runtime, seawall, stderr};
use integration_tests::wire::ask;
use protocol::error::{ApiError, ErrorCode};
use protocol::identity::{NodeIdentity, NodeRole};
use protocol::metadata::record::Endpoint;
use protocol::rpc::convert::cluster_ref;
use protocol::rpc::pb::lifecycle::v1::RegisterRequest;
use protocol::rpc::pb::metadata::v1::FollowRequest;
use protocol::rpc::pb::raft::v1::RaftMessage;
use protocol::rpc::pb::replication::v1::{self as replication, follower_message};
use transport::channel::{self, Dialer, Traffic};
use transport::tls::{Credentials, ExpectedPeer, Files, KeyPair, Use};

pub(crate) fn start_with_tls() -> TestCluster {
    TestCluster::start(program(), &Options { tls: true, ..Options::default() })
}

#[test]
fn a_cluster_with_tls_survives_a_killed_broker_and_reloads_certificates() {
    let cluster = start_with_tls();
    cluster.run("topic create events --partitions 3 --replicas 3");
    cluster.produce("events", 0..2_000);
    let (first, second) = (NodeName::broker(1), NodeName::broker(2));
    cluster.kill(first);
    cluster.produce("events", 2_000..4_000);
    assert_eq!(cluster.consume_all("events"), (0..4_000).collect::<Vec<_>>());
    cluster.start_nodes(&[first]);
    // This command asks every controller and broker directly.
    cluster.run("metadata hash");

    let before = cluster.metric(second, "seawall_tls_reloads_total");
    let root = cluster.cluster.root().join("tls");
    let id = cluster.id().to_string();
    let path = root.to_string_lossy().into_owned();
    let made = [
        "cert",
        "node",
        "--ca",
        &path,
        "--cluster-id",
        &id,
        "--role",
        "broker",
        "--id",
        "2",
        "--host",
        "127.0.0.1",
        "--out",
        &path,
    ];
    assert!(!cluster.cli(&made).status.success(), "files are replaced only with --force");
    cluster.run(&[&made[..], &["--force"]].concat());
    // Both listeners of a broker use these files.
    eventually("broker 2 uses its new certificate", || {
        let reloads = cluster.metric(second, "seawall_tls_reloads_total") - before;
        if reloads >= 2.0 { Ok(()) } else { Err(format!("{reloads} reloads")) }
    });
    cluster.produce("events", 4_000..5_000);
    assert_eq!(cluster.consume_all("events"), (0..5_000).collect::<Vec<_>>());

    // With the certificate of another node it does not start.
    cluster.kill(first);
    let (_, cert, key) = tls::files(cluster.cluster.root(), second);
    let taken = [format!("tls.cert={}", cert.display()), format!("tls.key={}", key.display())];
    let mut imposter = seawall(program());
    imposter.arg("broker").arg("--config").arg(cluster.config_file(first)).args(["-X", &taken[0], "-X", &taken[1]]);
    let output = imposter.output().expect("the program runs");
    let said = stderr(&output);
    assert_eq!(output.status.code(), Some(2), "{said}");
    assert!(said.contains("/broker/2") && said.contains("/broker/1"), "{said}");
}

#[test]
fn a_running_cluster_changes_to_tls() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create events --partitions 3 --replicas 3");
    let (root, names) = (cluster.cluster.root(), cluster.names());
    tls::create(root, cluster.id(), names.iter().copied()).expect("the test's own folder");
    let mut written = 0;
    for mode in ["allow", "prefer", "require"] {
        for name in &names {
            let file = cluster.config_file(*name);
            let text = std::fs::read_to_string(&file).expect("`seawall dev` has written it");
            let (ca, cert, key) = tls::files(root, *name);
            let former = text.lines().filter(|line| !line.starts_with("\"tls."));
            let tls = [("mode", mode.into()), ("ca", ca), ("cert", cert), ("key", key)]
                .map(|(key, value)| format!("\"tls.{key}\" = {value:?}"));
            let lines: Vec<_> = former.chain(tls.iter().map(String::as_str)).collect();
            std::fs::write(&file, lines.join("\n")).expect("the test's own folder");
            cluster.stop(*name);
            cluster.produce("events", written..written + 10);
            written += 10;
            cluster.start_nodes(&[*name]);
        }
    }
    assert_eq!(cluster.consume_all("events"), (0..written).collect::<Vec<_>>());
    // Whoever has no certificate is kept out.
    let controller = cluster.node(cluster.of_role(Role::Controller)[0]).address();
    let mut stranger = seawall(program());
    stranger.args(["quorum", "status", "--timeout", "2s", "-b", &controller]);
    let output = stranger.output().expect("the program runs");
    assert_eq!(output.status.code(), Some(7), "{}", stderr(&output));
}

/// A dialer with a certificate for any node.
fn dialer_as(cluster: &TestCluster, role: NodeRole, id: u32) -> Dialer {
    let root = cluster.cluster.root();
    let me = NodeIdentity { cluster: cluster.id(), role, id };
    let authority = Authority::open(&root.join("tls")).expect("the cluster's own");
    let wanted = Wanted { subject: Subject::Node(me), hosts: vec!["127.0.0.1".into()], days: 1 };
    let issued = authority.issue(&wanted).expect("legal names");
    let written = issued.write(cluster.folder(), &format!("as-{role}-{id}"), true).expect("the test's own folder");
    let pair = KeyPair { cert: written.cert, key: written.key };
    let files = Files { ca: Some(tls::client(root).ca), pair: Some(pair), ..Files::default() };
    Dialer::tls(Credentials::load(files, Use::Node(me)).expect("good ones"))
}

fn endpoint(address: &str) -> Endpoint {
    let (host, port) = address.rsplit_once(':').expect("host:port");
    Endpoint { host: host.to_owned(), port: port.parse().expect("a port") }
}

fn refused<T>(what: &str, outcome: Result<T, ApiError>, names: &[&str]) {
    let Err(error) = outcome else { panic!("{what}: it was accepted") };
    assert_eq!(error.code, ErrorCode::NotAuthorized, "{what}: {error}");
    for name in names {
        assert!(error.message.contains(name), "{what}: {name} is not in {error}");
    }
}

#[test]
fn a_node_cannot_pretend_to_be_another() {
    let cluster = start_with_tls();
    let reference = cluster_ref(cluster.id(), 1);
    let controller = endpoint(&cluster.node(cluster.of_role(Role::Controller)[0]).address());
    let internal = cluster.node(NodeName::broker(1)).internal_port.expect("a broker has one");
    let internal = Endpoint { host: "127.0.0.1".to_owned(), port: internal };
    let (broker, voter) = (dialer_as(&cluster, NodeRole::Broker, 2), dialer_as(&cluster, NodeRole::Controller, 2));
    let whom = ExpectedPeer::AnyController;
    runtime().block_on(async {
        let connect =
            async |dialer: &Dialer| dialer.connect(&controller, whom, Traffic::Control).await.expect("a node of ours");
        let register = RegisterRequest { cluster: Some(reference.clone()), broker_id: 1, ..RegisterRequest::default() };
        let mut lifecycle = channel::lifecycle_client(connect(&broker).await);
        refused("register", ask(lifecycle.register(register.clone())).await, &["/broker/2", "broker 1"]);
        let mut lifecycle = channel::lifecycle_client(connect(&voter).await);
        refused("register by a controller", ask(lifecycle.register(register)).await, &["/controller/2"]);

        let vote =
            RaftMessage { cluster: Some(reference.clone()), from: 3, to: 1, format: 1, ..RaftMessage::default() };
        let mut raft = channel::raft_client(connect(&voter).await);
        refused("vote", ask(raft.vote(vote.clone())).await, &["/controller/2", "controller 3"]);
        let mut raft = channel::raft_client(connect(&broker).await);
        refused("vote by a broker", ask(raft.vote(vote)).await, &["/broker/2"]);

        let follow = FollowRequest { cluster: Some(reference.clone()), node_id: 1, ..FollowRequest::default() };
        let mut feed = channel::metadata_client(connect(&broker).await);
        refused("feed", ask(feed.follow(follow)).await, &["/broker/2", "broker 1"]);

        let hello = replication::Hello { cluster: Some(reference), broker_id: 3, leader_id: 1, ..Default::default() };
        let first = replication::FollowerMessage { message: Some(follower_message::Message::Hello(hello)) };
        let to_broker = broker.connect(&internal, ExpectedPeer::Broker(protocol::ids::BrokerId(1)), Traffic::Data);
        let mut follower = channel::replication_client(to_broker.await.expect("a node of ours"));
        let outcome = ask(follower.replicate(futures_util::stream::iter([first]))).await;
        refused("replication", outcome, &["/broker/2", "broker 3"]);
        let to_broker = voter.connect(&internal, ExpectedPeer::Broker(protocol::ids::BrokerId(1)), Traffic::Control);
        let mut audit = channel::audit_client(to_broker.await.expect("a node of ours"));
        let lines = protocol::rpc::pb::audit::v1::AppendRequest::default();
        refused("audit lines of a controller", ask(audit.append(lines)).await, &["/controller/2"]);
        let to_other = broker.connect(&internal, ExpectedPeer::Broker(protocol::ids::BrokerId(3)), Traffic::Data).await;
        let error = to_other.expect_err("broker 1 listens there");
        assert!(error.message.contains("/broker/1"), "{error}");
    });

    // Nobody gets in without a certificate, or without TLS.
    let files = tls::client(cluster.cluster.root());
    for ca in [None, Some(&files.ca)] {
        let mut stranger = seawall(program());
        stranger.args(["topic", "list", "--timeout", "2s", "-b", &cluster.bootstrap()]);
        stranger.args(ca.iter().flat_map(|ca| [std::ffi::OsStr::new("--tls-ca"), ca.as_os_str()]));
        let output = stranger.output().expect("the program runs");
        assert_eq!(output.status.code(), Some(7), "{}", stderr(&output));
    }
}

#[test]
fn health_covers_the_cas_and_addresses_of_every_listener() {
    let cluster =
        TestCluster::start(program(), &Options { tls: true, controllers: 1, brokers: 1, dcs: 1, ..Options::default() });
    let broker = NodeName::broker(1);
    let (nodes_ca, cert, key) = tls::files(cluster.cluster.root(), broker);
    wait_for_health(&cluster, "with new certificates", &[]);

    // A CA that is valid for no days expires in the second in which it is made.
    let (_, expired) = Authority::generate("Expired", 0).expect("a CA");
    expired.write_ca(cluster.folder(), false).expect("the test's own folder");
    let expired = cluster.folder().join(CA_CERT);
    let read = |path: &std::path::Path| std::fs::read_to_string(path).expect("it was written");
    let further = format!(
        "listener.outside = {{ listen = \"127.0.0.1:0\", advertise = \"0.0.0.0:9\", \
         tls = {{ cert = {cert:?}, key = {key:?}, ca = {expired:?}, client.auth = \"required\" }} }}\n"
    );
    let config = cluster.config_file(broker);
    cluster.kill(broker);
    std::fs::write(&config, read(config.as_ref()) + &further).expect("the test's own folder");
    cluster.start_nodes(&[broker]);
    wait_for_health(&cluster, "with a further listener", &["address-unreachable", "ca-expired"]);
    let metrics = http::get(&cluster.node(broker).metrics(), "/metrics").expect("it answers").body;
    let left = |set: &str| {
        let name = format!("seawall_tls_certificate_expiry_seconds{{set=\"{set}\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&name)?.parse::<f64>().ok()).expect("each file has a gauge")
    };
    assert!(left("listener.outside.ca") <= 0.0 && left("client.ca") > 0.0 && left("listener.outside") > 0.0);

    let both = nodes_ca.with_extension("next");
    std::fs::write(&both, read(&nodes_ca) + &read(&expired)).expect("the test's own folder");
    std::fs::rename(&both, &nodes_ca).expect("the test's own folder");
    eventually("health names every setting with the expired CA", || {
        let said = cluster.run_or("cluster health -o json", &[3]);
        let named = ["tls.ca of controller 1", " tls.ca of broker 1", "client.tls.ca of", "listener.outside.tls.ca of"];
        if named.iter().all(|text| said.contains(text)) { Ok(()) } else { Err(said) }
    });
}
