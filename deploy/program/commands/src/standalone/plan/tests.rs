use super::*;

/// The plan of a container with these variables, one on each line.
fn plan_with(args: &StandaloneArgs, own: Settings, variables: &str) -> Result<Plan, String> {
    let variables = variables.lines().filter_map(|line| line.trim().split_once('='));
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let machine = Machine { variables, host_name: "box".to_owned(), mounts: vec!["/".to_owned()] };
    let plan = Plan::new(args, own, Properties::new(), &machine)?;
    plan.configs("127.0.0.1:1").map(|_| plan)
}

fn plan(variables: &str) -> Result<Plan, String> {
    plan_with(&StandaloneArgs { container: true, ..StandaloneArgs::default() }, Settings::default(), variables)
}

/// Where each listener listens, and what it advertises.
fn listeners(plan: &Plan) -> Vec<String> {
    let clients = plan.configs("127.0.0.1:1").expect("valid").0.clients.into_iter();
    let advertised =
        |at: Option<protocol::metadata::record::Endpoint>| at.map(|at| format!(" as {}:{}", at.host, at.port));
    clients.map(|listener| listener.listen + &advertised(listener.advertise).unwrap_or_default()).collect()
}

#[test]
fn only_a_container_listens_on_all_addresses_by_default() {
    assert_eq!(listeners(&plan("").expect("valid")), ["0.0.0.0:9092 as localhost:9092"]);
    let laptop = plan_with(&StandaloneArgs::default(), Settings::default(), "HOME=/h").expect("valid");
    assert_eq!(listeners(&laptop), ["127.0.0.1:9092"]);
    assert_eq!(laptop.broker.values["data.dir"], "/h/.local/share/seawall/standalone");
}

#[test]
fn data_goes_to_a_volume_that_was_mounted_for_kafka() {
    for volume in ["/bitnami", "/var/lib/kafka/data", "/tmp/kraft-combined-logs", "/tmp/kafka-logs"] {
        let machine = Machine { mounts: vec!["/".to_owned(), volume.to_owned()], ..Machine::default() };
        assert_eq!(data_dir(true, &machine), Ok(volume.to_owned()));
    }
}

#[test]
fn a_compose_file_for_apache_kafka_is_understood() {
    let plan = plan(
        "KAFKA_NODE_ID=2
        CLUSTER_ID=4L6g3nShT-eMCtK--X86sw
        KAFKA_PROCESS_ROLES=broker,controller
        KAFKA_LISTENERS=CTRL://:29093,PLAINTEXT_HOST://:9092,PLAINTEXT://broker:19092
        KAFKA_ADVERTISED_LISTENERS=PLAINTEXT_HOST://localhost:9092, PLAINTEXT://broker:19092
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=CTRL:SASL_SSL,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
        KAFKA_CONTROLLER_LISTENER_NAMES=CTRL
        KAFKA_CONTROLLER_QUORUM_VOTERS=2@broker:29093
        KAFKA_LOG_DIRS=/tmp/logs
        KAFKA_LOG_RETENTION_HOURS=-1
        KAFKA_NUM_PARTITIONS=",
    );
    let plan = plan.expect("valid");
    assert_eq!(listeners(&plan), ["0.0.0.0:9092 as localhost:9092", "broker:19092 as broker:19092"]);
    assert_eq!(plan.cluster_id.map(protocol::cluster_id::kafka_form).as_deref(), Some("4L6g3nShT-eMCtK--X86sw"));
    assert_eq!((plan.broker_id, plan.broker.values["data.dir"].as_str()), (Some(2), "/tmp/logs"));
    assert_eq!(plan.cluster, [("retention.ms".to_owned(), "-1".to_owned())].into());
    assert_eq!(plan.notes, [""; 0]);
}

#[test]
fn listeners_have_the_defaults_of_the_other_images() {
    let confluent = plan("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:29092").expect("valid");
    assert_eq!(listeners(&confluent), ["0.0.0.0:29092 as kafka:29092"]);
    let bitnami = plan("KAFKA_CFG_NODE_ID=0\nKAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093").expect("valid");
    assert_eq!((listeners(&bitnami), bitnami.broker_id), (vec!["0.0.0.0:9092 as box:9092".to_owned()], None));
}

#[test]
fn what_is_ignored_is_named_without_its_value() {
    // Kubernetes sets the first two in every pod if a Service is called kafka.
    let names = ["KAFKA_PORT", "KAFKA_SERVICE_HOST", "KAFKA_ZOOKEEPER_CONNECT", "KAFKA_SSL_KEY_PASSWORD", "KAFKA_OPTS"];
    let notes = plan(&names.map(|name| format!("{name}=tcp://hunter2:1")).join("\n")).expect("valid").notes.join("\n");
    assert!(names.iter().all(|name| notes.contains(name)) && !notes.contains("hunter2"), "{notes}");
}

#[test]
fn what_would_be_unsafe_to_ignore_is_refused() {
    let ssl = "KAFKA_LISTENERS=SSL://:1\nKAFKA_SSL_KEYSTORE_LOCATION=/k.pem";
    for (variables, part) in [
        ("KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1,2@b:1", "KAFKA_CONTROLLER_QUORUM_VOTERS names 2 controllers"),
        ("KAFKA_CFG_PROCESS_ROLES=broker", "KAFKA_CFG_PROCESS_ROLES is broker"),
        ("KAFKA_LISTENERS=SASL_PLAINTEXT://:1", "cannot set up logins"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=plaintext:sasl_ssl", "uses SASL_SSL"),
        ("KAFKA_LISTENERS=OUTSIDE://:1", "needs a protocol"),
        ("KAFKA_LISTENERS=SSL://:1", "KAFKA_SSL_KEYSTORE_LOCATION"),
        (&format!("{ssl}\nKAFKA_LISTENER_NAME_SSL_SSL_CLIENT_AUTH=required"), "KAFKA_SSL_TRUSTSTORE_LOCATION"),
        (&format!("{ssl}\nKAFKA_SSL_CLIENT_AUTH=true"), "none, requested or required"),
        ("KAFKA_LISTENERS=PLAINTEXT://:1\nKAFKA_ADVERTISED_LISTENERS=SSL://a:1", "missing in KAFKA_LISTENERS"),
        ("KAFKA_LISTENERS=:9092", "NAME://HOST:PORT"),
        ("KAFKA_AUTHORIZER_CLASS_NAME=com.example.Opa", "KAFKA_AUTHORIZER_CLASS_NAME"),
        ("KAFKA_LOG_RETENTION_HOURS=long", "KAFKA_LOG_RETENTION_HOURS"),
    ] {
        let error = plan(variables).expect_err(variables);
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn a_listener_with_ssl_gets_its_files() {
    let plan = plan(
        "KAFKA_LISTENERS=SSL://:1\nKAFKA_SSL_KEYSTORE_FILENAME=k.pem\nKAFKA_SSL_CLIENT_AUTH=required\nKAFKA_SSL_TRUSTSTORE_LOCATION=/ca.pem",
    );
    let listener = plan.expect("valid").configs("127.0.0.1:1").expect("valid").0.clients.remove(0);
    let files = listener.tls.expect("it uses TLS");
    assert_eq!(
        (files.ca, files.pair.map(|pair| pair.key)),
        (Some("/ca.pem".into()), Some("/etc/kafka/secrets/k.pem".into()))
    );
    assert!(!listener.authentication.anonymous);
}

#[test]
fn seawalls_own_keys_win_and_may_be_settings_of_the_cluster() {
    let own = |text: &str| config::parse(Path::new("node.toml"), text).expect("TOML");
    let args = StandaloneArgs { data_dir: Some("/mine".to_owned()), ..StandaloneArgs::default() };
    let plan = plan_with(&args, own("retention.ms = 5"), "KAFKA_LOG_RETENTION_MS=7\nKAFKA_LOG_DIRS=/k").expect("valid");
    assert_eq!((plan.cluster["retention.ms"].as_str(), plan.broker.values["data.dir"].as_str()), ("5", "/mine"));
    for (text, part) in [
        ("retention.ms = -7", "set by node.toml"),
        ("controllers = \"a:1\"", "`seawall broker`"),
        ("shardz = 1", "shardz"),
    ] {
        assert!(plan_with(&args, own(text), "").is_err_and(|error| error.contains(part)), "{text}");
    }
}
