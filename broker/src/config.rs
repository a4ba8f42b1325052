//! The configuration of a broker: its keys, defaults and ranges. The program gathers the values from files, the
//! environment and arguments.

use access::login::Mechanism;
use access::names::MappingRules;
use protocol::identity::NodeRole;
use protocol::ids::{BrokerId, TopicId};
use protocol::limits::{RTT_MS_DEFAULT, RTT_MS_MAX, RTT_MS_MIN};
use protocol::locality::Locality;
use protocol::metadata::record::Endpoint;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use tokio::sync::watch;
use transport::config::{ConfigError, ConfigSource, Values, endpoint};
use transport::https::Source;
use transport::tls::{Files, KeyPair, MinVersion};

use crate::limits;
use broker_remote::config::{Peers, take_peers};
use broker_requests::logins::Authentication;
use broker_requests::logins::keys::{KeySource, TokenConfig};
use store::config::{StoreConfigs, take_stores};

/// Every key that may be written, in the order of the documentation.
pub const KEYS: &[&str] = &[
    "node.id",
    "node.locality",
    "data.dir",
    "client.listen",
    "client.advertise",
    "internal.listen",
    "internal.advertise",
    "metrics.listen",
    "controllers",
    "tls.ca",
    "tls.cert",
    "tls.key",
    "tls.min.version",
    "tls.mode",
    "client.tls.cert",
    "client.tls.key",
    "client.tls.ca",
    "client.tls.min.version",
    "client.tls.client.auth",
    "client.tls.principal.rules",
    "client.authentication",
    "login.lifetime.max.ms",
    "oauth.issuer",
    "oauth.audience",
    "oauth.keys",
    "oauth.keys.ca",
    "oauth.user.claim",
    "audit.log",
    "audit.topic.enable",
    "kafka.reconnect.on.fence",
    "shards",
    "max.inter.dc.rtt.ms",
    "storage",
    "log.format",
    "log.level",
];

/// The prefix of an additional client listener's keys. `listener.NAME.KEY` corresponds to `client.KEY` of the first
/// listener.
const LISTENER: &str = "listener.";

/// One listener for applications.
#[derive(Debug, Clone)]
pub struct ClientListener {
    /// The listener's name. None for the first one, which every broker has.
    pub name: Option<String>,
    /// Its bind address.
    pub listen: String,
    /// What applications dial; None = the bound address.
    pub advertise: Option<Endpoint>,
    /// Its certificates; None = plain text. With a CA, applications must show one as well.
    pub tls: Option<Files>,
    /// How applications log in.
    pub authentication: Authentication,
}

/// A broker's configuration, checked.
#[derive(Debug, Clone)]
pub struct Config {
    /// The broker's number, from 1.
    pub node_id: BrokerId,
    /// Region, data centre and rack.
    pub locality: Locality,
    /// Its formatted data directory.
    pub data_dir: PathBuf,
    /// The listeners for applications, first the one that every broker has.
    pub clients: Vec<ClientListener>,
    /// Bind address of the listener for nodes of the cluster.
    pub internal_listen: String,
    /// What nodes dial; None = the bound address.
    pub internal_advertise: Option<Endpoint>,
    /// Bind address of the HTTP listener.
    pub metrics_listen: String,
    /// The first controllers to ask; others are learned from them.
    pub controllers: Vec<Endpoint>,
    /// Certificates between nodes; None = plain text.
    pub tls: Option<Files>,
    /// Which OAuth tokens are accepted; None = none.
    pub tokens: Option<TokenConfig>,
    /// The longest time until a client that has logged in by SASL has to do it again, ms; None = as long as it likes.
    pub login_lifetime_ms: Option<u64>,
    /// The file of the audit log; None = there is none.
    pub audit_log: Option<PathBuf>,
    /// Whether the audit log is written to its topic.
    pub audit_topic: bool,
    /// Whether Kafka clients are made to reconnect after another broker was fenced.
    pub reconnects_on_fence: bool,
    /// Threads that own partitions.
    pub shards: usize,
    /// Declared longest round trip between data centres, ms: timers derive from it.
    pub max_inter_dc_rtt_ms: u64,
    /// Unsynced bytes stay in memory, so that killing the process has the effect of a power loss. Test builds only.
    pub power_loss: bool,
    /// If set, client connections wait in the operating system's accept queue until this is true. No key sets it. It is
    /// for a program that runs a single broker, whose clients have no other broker to try while it starts.
    pub opens_to_clients: Option<watch::Receiver<bool>>,
    /// The other clusters that links can name, as they are configured at the start.
    pub peers: Peers,
    /// The stores that backups can name, as they are configured at the start.
    pub stores: StoreConfigs,
    /// Where to read peers and stores again while the broker runs. No key sets it: only the program knows where the values came from.
    pub source: Option<ConfigSource>,
    /// For a broker that has restarted itself: the only topics whose logs may be from an old copy of its disk. No key sets it.
    pub topics_to_rejoin: Option<BTreeSet<TopicId>>,
    /// For such a broker: a hash of where it knew `__transaction_state` to be. Otherwise 0.
    pub former_placement: u64,
}

impl Config {
    /// Checks values by key. Items of lists are separated by commas.
    pub fn from_flat(mut values: BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let named = further_listeners(&mut values)?;
        let peers = take_peers(&mut values).map_err(|error| ConfigError::Peer(error.to_string()))?;
        let stores = take_stores(&mut values).map_err(|error| ConfigError::Store(error.to_string()))?;
        let values = Values::new(NodeRole::Broker, KEYS, values)?;
        let mut clients = vec![client_listener(None, &values)?];
        clients.extend(named);
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
        let shards = values.number("shards", 1..=limits::SHARDS_MAX, cores.min(limits::SHARDS_DEFAULT_MAX))?;
        Ok(Self {
            node_id: BrokerId(values.node_id("the broker's number, from 1")?),
            locality: values.locality()?,
            data_dir: values.data_dir()?,
            tokens: tokens(&values, &clients)?,
            login_lifetime_ms: Some(values.number("login.lifetime.max.ms", 0..=DAY_MS, 0)?).filter(|ms| *ms > 0),
            audit_log: values.get("audit.log").map(PathBuf::from),
            audit_topic: values.switch("audit.topic.enable")?,
            reconnects_on_fence: values.get(RECONNECT_ON_FENCE).is_none() || values.switch(RECONNECT_ON_FENCE)?,
            clients,
            internal_listen: values.listen("internal.listen")?,
            internal_advertise: values.advertised("internal.advertise")?,
            metrics_listen: values.listen("metrics.listen")?,
            controllers: controllers(&values)?,
            tls: values.node_tls()?,
            shards: usize::try_from(shards).unwrap_or(1),
            max_inter_dc_rtt_ms: values.number("max.inter.dc.rtt.ms", RTT_MS_MIN..=RTT_MS_MAX, RTT_MS_DEFAULT)?,
            power_loss: values.power_loss()?,
            opens_to_clients: None,
            peers,
            stores,
            source: None,
            topics_to_rejoin: None,
            former_placement: 0,
        })
    }
}

const RECONNECT_ON_FENCE: &str = "kafka.reconnect.on.fence";

const DAY_MS: u64 = 86_400_000;

/// Takes the keys of further listeners out of a configuration.
fn further_listeners(values: &mut BTreeMap<String, String>) -> Result<Vec<ClientListener>, ConfigError> {
    let keys: Vec<String> = values.keys().filter(|key| key.starts_with(LISTENER)).cloned().collect();
    let mut named: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    for key in keys {
        let (name, own) = key[LISTENER.len()..].split_once('.').unwrap_or_default();
        if !(1..=NAME_BYTES_MAX).contains(&name.len())
            || !name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
        {
            let limit = format!("listener.NAME.KEY, where NAME has 1 to {NAME_BYTES_MAX} small letters and digits");
            return Err(ConfigError::invalid("listener", &key, limit));
        }
        let value = values.remove(&key).unwrap_or_default();
        named.entry(name.to_owned()).or_default().insert(format!("client.{own}"), value);
    }
    let read = |(name, mut own): (String, BTreeMap<String, String>)| {
        own.extend(values.get("tls.min.version").map(|version| ("tls.min.version".to_owned(), version.clone())));
        let listener =
            Values::new(NodeRole::Broker, KEYS, own).and_then(|own| client_listener(Some(name.clone()), &own));
        listener.map_err(|error| ConfigError::Listener { name, error: Box::new(error) })
    };
    named.into_iter().map(read).collect()
}

/// Longest name of a listener, bytes: every registration repeats it.
const NAME_BYTES_MAX: usize = 32;

/// Reads one listener, whose keys begin with `client.`
fn client_listener(name: Option<String>, values: &Values) -> Result<ClientListener, ConfigError> {
    let tls = client_tls(values)?;
    Ok(ClientListener {
        name,
        listen: values.listen("client.listen")?,
        advertise: values.advertised("client.advertise")?,
        authentication: authentication(values, tls.as_ref())?,
        tls,
    })
}

/// Reads how applications log in. By default they are identified by their certificates if the listener requires those,
/// and are anonymous otherwise.
fn authentication(values: &Values, tls: Option<&Files>) -> Result<Authentication, ConfigError> {
    let key = "client.authentication";
    let has_certificates = tls.is_some_and(|files| files.ca.is_some());
    let text = values.get(key).unwrap_or(if has_certificates { "certificate" } else { "none" });
    let rules = values.get("client.tls.principal.rules").unwrap_or("DEFAULT");
    let rules = rules.parse::<MappingRules>();
    let rules = rules.map_err(|error| {
        let written = values.get("client.tls.principal.rules").unwrap_or_default();
        ConfigError::invalid("client.tls.principal.rules", written, error.to_string())
    })?;
    let mut authentication = Authentication::default();
    for way in text.split(',').map(str::trim) {
        let refuse = |limit: &str| Err(ConfigError::invalid(key, text, limit));
        match (way, Mechanism::ALL.into_iter().find(|known| known.name().eq_ignore_ascii_case(way))) {
            ("none", _) => authentication.anonymous = true,
            ("certificate", _) if has_certificates => authentication.certificates = Some(rules.clone()),
            ("certificate", _) => return refuse("certificate only with client.tls.client.auth = required"),
            (_, Some(mechanism @ (Mechanism::Plain | Mechanism::OAuthBearer))) if tls.is_none() => {
                return refuse(&format!("{} only with TLS: it sends secrets as they are", mechanism.name()));
            }
            (_, Some(mechanism)) => authentication.mechanisms.push(mechanism),
            _ => return refuse("a list of none, certificate, scram-sha-256, scram-sha-512, plain and oauthbearer"),
        }
    }
    Ok(authentication)
}

/// Reads which OAuth tokens are accepted. The issuer and its keys are required if any listener offers OAUTHBEARER.
fn tokens(values: &Values, clients: &[ClientListener]) -> Result<Option<TokenConfig>, ConfigError> {
    let mut listeners = clients.iter().map(|listener| &listener.authentication);
    if !listeners.any(|authentication| authentication.mechanisms.contains(&Mechanism::OAuthBearer)) {
        return Ok(None);
    }
    let text = values.required("oauth.keys", "a file with the issuer's keys (JWKS), or their https address")?;
    let keys = match text.contains("://") {
        true => {
            let source = Source::new(text, values.get("oauth.keys.ca").map(PathBuf::from));
            KeySource::Address(source.map_err(|error| ConfigError::invalid("oauth.keys", text, error.to_string()))?)
        }
        false => KeySource::File(text.into()),
    };
    Ok(Some(TokenConfig {
        issuer: values.required("oauth.issuer", "who issues tokens, as their claim iss says it")?.to_owned(),
        audiences: values.get("oauth.audience").map(audiences).unwrap_or_default(),
        user_claim: values.get("oauth.user.claim").unwrap_or("sub").to_owned(),
        keys,
    }))
}

/// The names in a list of audiences. The whole text is one, too, since an audience may have a comma in it.
fn audiences(list: &str) -> Vec<String> {
    let mut names: Vec<_> = list.split(',').map(str::trim).chain([list]).filter(|name| !name.is_empty()).collect();
    names.dedup();
    names.into_iter().map(str::to_owned).collect()
}

fn controllers(values: &Values) -> Result<Vec<Endpoint>, ConfigError> {
    let list = values.required("controllers", "host:port of the controllers, comma separated")?;
    let items = list.split(',').map(str::trim).filter(|text| !text.is_empty());
    let controllers = items.map(|text| endpoint("controllers", text, 1)).collect::<Result<Vec<_>, _>>()?;
    if controllers.is_empty() {
        return Err(ConfigError::invalid("controllers", list, "at least one host:port"));
    }
    Ok(controllers)
}

/// Reads a client listener's TLS files. Certificate and key must be set together, and a CA must be set if and only if
/// client certificates are required.
fn client_tls(values: &Values) -> Result<Option<Files>, ConfigError> {
    // Kafka takes TLS 1.2, and many of its clients offer nothing newer.
    let of_node = values.min_version("tls.min.version")?.unwrap_or(MinVersion::Tls12);
    let min_version = values.min_version("client.tls.min.version")?.unwrap_or(of_node);
    let ca = match (values.get("client.tls.client.auth").unwrap_or("none"), values.get("client.tls.ca")) {
        ("none", None) => None,
        ("none", Some(ca)) => {
            let limit = "only with client.tls.client.auth = required: else nobody is checked";
            return Err(ConfigError::invalid("client.tls.ca", ca, limit));
        }
        ("required", _) => {
            let what = "the CA of applications, since client.tls.client.auth is required";
            Some(values.required("client.tls.ca", what)?.into())
        }
        (other, _) => return Err(ConfigError::invalid("client.tls.client.auth", other, "none or required")),
    };
    if ca.is_none() && ["client.tls.cert", "client.tls.key"].iter().all(|key| values.get(key).is_none()) {
        return Ok(None);
    }
    let what = "a PEM file; client.tls.cert and client.tls.key belong together";
    let file = |key| values.required(key, what).map(PathBuf::from);
    let pair = KeyPair { cert: file("client.tls.cert")?, key: file("client.tls.key")? };
    Ok(Some(Files { ca, pair: Some(pair), min_version, ..Files::default() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(extra: &[(&str, &str)]) -> Result<Config, ConfigError> {
        let base = [
            ("node.id", "3"),
            ("node.locality", "eu/a/r1"),
            ("data.dir", "/d"),
            ("client.listen", "127.0.0.1:0"),
            ("internal.listen", "127.0.0.1:0"),
            ("metrics.listen", "127.0.0.1:0"),
            ("controllers", "a:1, b:2"),
        ];
        Config::from_flat(base.iter().chain(extra).map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect())
    }

    #[test]
    fn a_minimal_file_is_enough() {
        let config = config(&[]).expect("the base map is complete");
        assert_eq!(config.node_id, BrokerId(3));
        assert_eq!(config.controllers.len(), 2);
        assert_eq!(config.max_inter_dc_rtt_ms, RTT_MS_DEFAULT);
        assert_eq!((config.tls, config.clients[0].tls.clone()), (None, None));
        assert!(config.clients[0].authentication.anonymous && config.clients.len() == 1);
    }

    #[test]
    fn errors_name_key_value_and_limit() {
        for (key, value) in [
            ("controllers", "nowhere"),
            ("controllers", ","),
            ("client.advertise", "host:0"),
            ("shards", "0"),
            ("max.inter.dc.rtt.ms", "x"),
            ("internal.listen", "9092"),
            ("client.tls.client.auth", "maybe"),
            ("client.tls.ca", "a"),
            ("client.authentication", "kerberos"),
            ("client.authentication", "certificate"),
            ("client.authentication", "plain"),
            ("client.tls.principal.rules", "RULE:x"),
            ("login.lifetime.max.ms", "-1"),
            ("audit.topic.enable", "audit"),
        ] {
            let error = config(&[(key, value)]).expect_err("the value is out of range");
            assert!(matches!(error, ConfigError::Invalid { key: found, .. } if found == key), "{error}");
        }
        let error = config(&[("node.idd", "1")]).expect_err("a typo").to_string();
        assert!(error.contains("node.idd") && error.contains("keys of a broker are node.id, "), "{error}");
    }

    #[test]
    fn the_error_for_an_incomplete_set_of_certificates_names_the_missing_key() {
        let client = [("client.tls.cert", "b"), ("client.tls.key", "c"), ("tls.min.version", "1.2")];
        let files = config(&client).expect("a whole set").clients.remove(0).tls.expect("it is set");
        assert_eq!((files.ca, files.min_version), (None, MinVersion::Tls12));
        for (given, missing) in [
            (&[("client.tls.cert", "b")][..], "client.tls.key"),
            (&[("client.tls.client.auth", "required")][..], "client.tls.ca"),
            (&[("client.tls.client.auth", "required"), ("client.tls.ca", "a")][..], "client.tls.cert"),
        ] {
            let error = config(given).expect_err("half a set");
            assert!(matches!(error, ConfigError::Missing { key, .. } if key == missing), "{error}");
        }
    }

    #[test]
    fn listeners_for_applications_take_tls_1_2_unless_a_setting_says_otherwise() {
        use MinVersion::{Tls12, Tls13};
        let files = [
            ("tls.ca", "a"),
            ("tls.cert", "b"),
            ("tls.key", "c"),
            ("client.tls.cert", "b"),
            ("client.tls.key", "c"),
            ("listener.old.listen", "127.0.0.1:1"),
            ("listener.old.tls.cert", "b"),
            ("listener.old.tls.key", "c"),
        ];
        // Between nodes, on the first listener, and on the further one.
        for (set, expected) in [
            (&[][..], [Tls13, Tls12, Tls12]),
            (&[("tls.min.version", "1.2")], [Tls12, Tls12, Tls12]),
            (&[("tls.min.version", "1.3")], [Tls13, Tls13, Tls13]),
            (&[("client.tls.min.version", "1.3")], [Tls13, Tls13, Tls12]),
            (&[("tls.min.version", "1.3"), ("listener.old.tls.min.version", "1.2")], [Tls13, Tls13, Tls12]),
        ] {
            let config = config(&[&files[..], set].concat()).expect("it is complete");
            let sets = [&config.tls, &config.clients[0].tls, &config.clients[1].tls];
            assert_eq!(sets.map(|files| files.as_ref().expect("it has TLS").min_version), expected, "{set:?}");
        }
    }

    #[test]
    fn each_listener_has_its_own_address_certificates_and_ways_to_log_in() {
        let config = config(&[
            ("client.authentication", "none, SCRAM-SHA-512"),
            ("listener.partners.listen", "127.0.0.1:1"),
            ("listener.partners.advertise", "broker.example.org:9094"),
            ("listener.partners.authentication", "oauthbearer"),
            ("listener.partners.tls.cert", "c"),
            ("listener.partners.tls.key", "k"),
            ("oauth.issuer", "https://issuer.example"),
            ("oauth.keys", "https://issuer.example/keys"),
        ]);
        let config = config.expect("both are complete");
        let [first, partners] = &config.clients[..] else { panic!("{:?}", config.clients) };
        assert!(first.authentication.anonymous && first.authentication.mechanisms.len() == 1 && first.tls.is_none());
        assert_eq!((partners.name.as_deref(), partners.tls.is_some()), (Some("partners"), true));
        assert!(!partners.authentication.anonymous);
        assert_eq!(config.tokens.expect("they are taken").user_claim, "sub");
    }

    #[test]
    fn there_may_be_several_audiences_or_one_with_a_comma() {
        assert_eq!(audiences("kafka"), ["kafka"]);
        assert_eq!(audiences("kafka, api://seawall"), ["kafka", "api://seawall", "kafka, api://seawall"]);
        assert!(audiences("").is_empty());
    }

    #[test]
    fn errors_of_further_listeners_name_their_keys() {
        for (key, value, named) in [
            ("listener.partners.listen", "9094", "listener.partners.listen"),
            ("listener.partners.authentication", "none", "listener.partners.listen"),
            ("listener.partners.lisen", "127.0.0.1:1", "listener.partners.lisen"),
            ("listener.Partners.listen", "127.0.0.1:1", "listener.Partners.listen"),
            ("listener.listen", "127.0.0.1:1", "listener.listen"),
        ] {
            let error = config(&[(key, value)]).expect_err("it is wrong").to_string();
            assert!(error.contains(named), "{error}");
        }
    }
}
