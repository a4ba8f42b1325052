//! What keeps a broker from starting. Each has a typed error that says what to do, and changes nothing on disk.

use crate::panics::NoPanics;
use broker::config::Config;
use broker::fatal::Halt;
use broker::node::{Broker, StartError};
use broker::recovery::{read_restart_state, store_epoch};
use log::data_dir::{DataDir, DataDirError, Expected, Identity, Role};
use log::storage::Storage;
use log::storage::file::FileStorage;
use protocol::error::ErrorCode;
use protocol::ids::BrokerEpoch;
use protocol::metadata::record::Endpoint;
use protocol::rpc::convert::from_status;
use protocol::rpc::pb::admin::v1::DescribeTopicsRequest;
use std::net::TcpListener;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use transport::channel::{Dialer, Traffic, admin_client};
use transport::tls::ExpectedPeer;
use uuid::Uuid;

/// A directory for brokers. The test fails if one of them panics in the background.
struct Home {
    /// Dropped first: a broker that still runs may miss its directory.
    _panics: NoPanics,
    directory: TempDir,
}

impl Home {
    fn new() -> Self {
        Self { _panics: NoPanics::from_here(), directory: tempfile::tempdir().expect("a directory") }
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }
}

fn config(dir: &Path, extra: &[(&str, &str)]) -> Config {
    let dir = dir.to_string_lossy();
    let base = [
        ("node.id", "1"),
        ("node.locality", "eu/a/r1"),
        ("data.dir", &*dir),
        ("client.listen", "127.0.0.1:0"),
        ("internal.listen", "127.0.0.1:0"),
        ("metrics.listen", "127.0.0.1:0"),
        ("controllers", "127.0.0.1:1"),
        ("shards", "2"),
    ];
    let flat = base.iter().chain(extra).map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
    Config::from_flat(flat).expect("a legal configuration")
}

fn storage(dir: &Path) -> Arc<dyn Storage> {
    Arc::new(FileStorage::new(dir.to_path_buf()))
}

fn format(dir: &Path, node_id: u32, role: Role) {
    let identity = Identity { cluster_id: Uuid::new_v4(), node_id, role, directory: Uuid::new_v4() };
    DataDir::format(&storage(dir), dir, &identity).expect("formats");
}

async fn start(config: Config) -> Result<broker::node::RunningBroker, StartError> {
    let storage = storage(&config.data_dir);
    let halt = Halt::with(|fatal| panic!("nothing here is fatal: {fatal}"));
    Broker::start_with(config, storage, Arc::new(String::new), halt).await
}

fn refusal(outcome: Result<broker::node::RunningBroker, StartError>) -> StartError {
    match outcome {
        Ok(_) => panic!("it must not start"),
        Err(error) => error,
    }
}

#[tokio::test]
async fn a_test_fails_with_the_message_of_a_panic_in_the_background() {
    let dir = Home::new();
    tokio::spawn(async { panic!("on purpose") }).await.expect_err("it panicked");
    let failure = catch_unwind(AssertUnwindSafe(|| drop(dir))).expect_err("the test would fail");
    let message = failure.downcast_ref::<String>().expect("a message");
    assert!(message.contains("on purpose") && message.contains("start.rs"), "{message}");
}

#[tokio::test]
async fn an_unformatted_directory_is_refused_and_left_alone() {
    let dir = Home::new();
    let error = refusal(start(config(dir.path(), &[])).await);
    assert!(matches!(error, StartError::DataDir(DataDirError::Unformatted { .. })), "{error}");
    assert!(error.to_string().contains("seawall format"), "{error}");
    assert_eq!(std::fs::read_dir(dir.path()).expect("lists").count(), 0, "nothing was made in it");
}

#[tokio::test]
async fn the_directory_of_another_node_is_refused() {
    let dir = Home::new();
    format(dir.path(), 2, Role::Broker);
    let error = refusal(start(config(dir.path(), &[])).await);
    assert!(matches!(error, StartError::DataDir(DataDirError::WrongNode { found: 2, expected: 1, .. })), "{error}");
    let dir = Home::new();
    format(dir.path(), 1, Role::Controller);
    let error = refusal(start(config(dir.path(), &[])).await);
    assert!(matches!(error, StartError::DataDir(DataDirError::WrongNode { .. })), "{error}");
}

#[tokio::test]
async fn the_error_for_a_port_in_use_names_the_config_key_and_the_address() {
    let dir = Home::new();
    format(dir.path(), 1, Role::Broker);
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("bound").to_string();
    for key in ["client.listen", "internal.listen", "metrics.listen"] {
        let error = refusal(start(config(dir.path(), &[(key, &address)])).await);
        assert!(matches!(&error, StartError::Listen { key: named, .. } if *named == key), "{error}");
        assert!(error.to_string().contains(&address), "{error}");
    }
}

#[tokio::test]
async fn a_start_that_ends_before_registration_leaves_what_the_proof_rests_on() {
    let dir = Home::new();
    format(dir.path(), 1, Role::Broker);
    let expected = Expected { cluster_id: None, node_id: 1, role: Role::Broker };
    let open = || DataDir::open(storage(dir.path()), dir.path(), &expected).expect("nobody has it open");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("bound").to_string();
    store_epoch(&open(), BrokerEpoch(5), BrokerEpoch(4)).expect("stores");
    for clean in [None, Some(5)] {
        clean.into_iter().for_each(|epoch| open().mark_clean_shutdown(epoch).expect("stores"));
        refusal(start(config(dir.path(), &[("client.listen", &address)])).await);
        let state = read_restart_state(&open()).expect("reads");
        assert_eq!((state.clean, state.same_boot), (clean, true));
    }
}

#[tokio::test]
async fn a_data_directory_in_use_is_refused_until_its_broker_has_stopped() {
    let dir = Home::new();
    format(dir.path(), 1, Role::Broker);
    let first = start(config(dir.path(), &[])).await.expect("the first one starts");
    let error = refusal(start(config(dir.path(), &[])).await);
    assert!(matches!(error, StartError::DataDir(DataDirError::Locked { .. })), "{error}");
    let marked = first.stop().await;
    assert!(!marked, "it was never registered, so there is no incarnation to mark as cleanly stopped");
    tokio::time::timeout(Duration::from_secs(20), async {
        loop {
            match start(config(dir.path(), &[])).await {
                Ok(second) => break second.stop().await,
                Err(error) => assert!(matches!(error, StartError::DataDir(DataDirError::Locked { .. })), "{error}"),
            }
            tokio::task::yield_now().await;
        }
    })
    .await
    .expect("the last thread releases the lock");
}

#[tokio::test]
async fn readyz_says_why_a_broker_is_not_ready() {
    let dir = Home::new();
    format(dir.path(), 1, Role::Broker);
    let broker = start(config(dir.path(), &[])).await.expect("it starts without a controller");
    let address = broker.addresses().metrics;
    assert!(get(address, "/healthz").await.starts_with("HTTP/1.1 200"));
    let ready = get(address, "/readyz").await;
    assert!(ready.starts_with("HTTP/1.1 503") && ready.contains("broker is"), "{ready}");
    assert!(get(address, "/metrics").await.starts_with("HTTP/1.1 200"));
    broker.stop().await;
}

#[tokio::test]
async fn a_broker_without_metadata_lets_clients_ask_for_topics_again() {
    let dir = Home::new();
    format(dir.path(), 1, Role::Broker);
    let broker = start(config(dir.path(), &[])).await.expect("it starts without controllers");
    let address = Endpoint { host: "127.0.0.1".to_owned(), port: broker.addresses().client.port() };
    let mut admin =
        admin_client(Dialer::plain().lazy(&address, ExpectedPeer::Host, Traffic::Control).expect("an address"));
    for names in [vec![], vec!["events".to_owned()]] {
        let refused = admin.describe_topics(DescribeTopicsRequest { names, ..Default::default() }).await;
        assert_eq!(from_status(&refused.expect_err("it knows no ACLs")).code, ErrorCode::LeaderNotAvailable);
    }
    broker.stop().await;
}

async fn get(address: std::net::SocketAddr, path: &str) -> String {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut stream = tokio::net::TcpStream::connect(address).await.expect("connects");
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("sends");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("reads");
    answer
}
