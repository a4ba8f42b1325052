//! Describes the keys of a node's configuration file. The tests compare keys, defaults and ranges with what nodes accept.

use super::markdown::{Page, code, code_list, sentence};
use super::settings::with_unit;
use Allowed::{Range, Text, Words};
use WhenUnset::{Cores, Derived, Number, Required, Unset, Word};
use broker::limits::{SHARDS_DEFAULT_MAX, SHARDS_MAX};
use controller::limits as controllers;
use protocol::limits::{RTT_MS_DEFAULT, RTT_MS_MAX, RTT_MS_MIN};

struct Setting {
    key: &'static str,
    default: WhenUnset,
    allowed: Allowed,
    /// Markdown, without a full stop at the end.
    meaning: &'static str,
}

enum WhenUnset {
    Required,
    Unset,
    Word(&'static str),
    Number(u64),
    /// The number of cores, but no more than this.
    Cores(u64),
    /// The default depends on something else, which this text names.
    Derived(&'static str),
}

enum Allowed {
    Range(u64, u64),
    Words(&'static [&'static str]),
    /// A description of the values.
    Text(&'static str),
}

const ADDRESS: Allowed = Text("host:port");
const PEM: Allowed = Text("a PEM file");

const fn setting(key: &'static str, default: WhenUnset, allowed: Allowed, meaning: &'static str) -> Setting {
    Setting { key, default, allowed, meaning }
}

const BOTH: &[Setting] = &[
    setting(
        "node.id",
        Required,
        Range(1, u32::MAX as u64),
        "The node's number. Controllers and brokers are numbered separately",
    ),
    setting(
        "node.locality",
        Required,
        Text("region/dc/rack"),
        "The node's region, data centre and rack. Replicas are spread over them",
    ),
    setting("data.dir", Required, Text("a folder"), "The node's data directory, which `seawall format` has prepared"),
    setting("metrics.listen", Required, ADDRESS, "Where the node serves its metrics and health probes over HTTP"),
    setting(
        "max.inter.dc.rtt.ms",
        Number(RTT_MS_DEFAULT),
        Range(RTT_MS_MIN, RTT_MS_MAX),
        "The longest round trip between your data centres. The [timers](../limits.md#timers) that detect failures \
         derive from it",
    ),
    setting(
        "tls.ca",
        Unset,
        PEM,
        "The CAs that sign the [certificates](../operations/certificates.md) of nodes. With `tls.cert` and \
         `tls.key`, it turns on TLS between nodes",
    ),
    setting("tls.cert", Unset, PEM, "This node's certificate for connections with other nodes"),
    setting("tls.key", Unset, PEM, "The private key of `tls.cert`"),
    setting(
        "tls.mode",
        Word("require"),
        Words(&["allow", "prefer", "require"]),
        "With `require`, nodes speak only TLS with each other. `allow` and then `prefer` are the steps by which a \
         running cluster gets there; both still accept plain text",
    ),
    setting(
        "tls.min.version",
        Word("1.3"),
        Words(&["1.2", "1.3"]),
        "The oldest TLS version between nodes. If it is set, it also applies to the listeners for applications",
    ),
    setting(
        "log.format",
        Word("text"),
        Words(&["text", "json"]),
        "Whether the node logs lines of text or JSON objects, to stderr",
    ),
    setting(
        "log.level",
        Word("info"),
        Words(&["error", "warn", "info", "debug"]),
        "How much the node logs. Levels for parts of the program can follow, as in `info,protocol=debug`",
    ),
];

const CONTROLLER: &[Setting] = &[
    setting(
        "listen",
        Required,
        ADDRESS,
        "Where the controller listens for other controllers, brokers and administrators",
    ),
    setting(
        "advertise",
        Unset,
        ADDRESS,
        "The address that `seawall format cluster` and `seawall quorum recover` put into the list of voters for \
         this controller",
    ),
    setting(
        "voters",
        Unset,
        Text("a list of `ID@HOST:PORT@region/dc/rack#DIRECTORY-ID`"),
        "The first controllers of a [new cluster](../operations/install.md). Later, an address in this list \
         overrides the one that the cluster has stored for that voter",
    ),
    setting(
        "snapshot.every",
        Number(controllers::SNAPSHOT_EVERY_DEFAULT),
        Range(controllers::SNAPSHOT_EVERY_MIN, controllers::SNAPSHOT_EVERY_MAX),
        "Number of entries in the metadata log between two snapshots",
    ),
    setting(
        "raft.segment.bytes",
        Number(controllers::RAFT_SEGMENT_BYTES_DEFAULT),
        Range(controllers::RAFT_SEGMENT_BYTES_MIN, controllers::RAFT_SEGMENT_BYTES_MAX),
        "Size of the segment files of the metadata log",
    ),
    setting(
        "scrub.interval.ms",
        Number(controllers::SCRUB_INTERVAL_MS_DEFAULT),
        Range(controllers::SCRUB_INTERVAL_MS_MIN, controllers::SCRUB_INTERVAL_MS_MAX),
        "How often the controller checks its files for damage",
    ),
];

const BROKER: &[Setting] = &[
    setting(
        "controllers",
        Required,
        Text("a list of host:port"),
        "The controllers to contact first. The broker learns of the others from them",
    ),
    setting(
        "client.listen",
        Required,
        ADDRESS,
        "Where the broker listens for applications, with Kafka's protocol and with gRPC",
    ),
    setting(
        "client.advertise",
        Derived("the address it listens on"),
        ADDRESS,
        "The address at which applications are told to find this broker",
    ),
    setting(
        "internal.listen",
        Required,
        ADDRESS,
        "Where the broker listens for other nodes. Applications should not be able to reach it",
    ),
    setting(
        "internal.advertise",
        Derived("the address it listens on"),
        ADDRESS,
        "The address at which other nodes are told to find this broker",
    ),
    setting(
        "shards",
        Cores(SHARDS_DEFAULT_MAX),
        Range(1, SHARDS_MAX),
        "Number of threads among which the broker divides its partitions",
    ),
    setting(
        "client.tls.cert",
        Unset,
        PEM,
        "The certificate that the broker shows to applications. With `client.tls.key`, it turns on TLS for them",
    ),
    setting("client.tls.key", Unset, PEM, "The private key of `client.tls.cert`"),
    setting(
        "client.tls.client.auth",
        Word("none"),
        Words(&["none", "required"]),
        "Whether applications have to show a certificate",
    ),
    setting(
        "client.tls.ca",
        Unset,
        PEM,
        "The CAs that sign the certificates of applications. Only with `client.tls.client.auth = required`",
    ),
    setting(
        "client.tls.min.version",
        Word("1.2"),
        Words(&["1.2", "1.3"]),
        "The oldest TLS version for applications. If `tls.min.version` is set, that is the default",
    ),
    setting(
        "client.tls.principal.rules",
        Word("DEFAULT"),
        Text("a list of `RULE:PATTERN/NAME/` and `DEFAULT`"),
        "How the subject of a certificate becomes a user name, as in Kafka's `ssl.principal.mapping.rules`",
    ),
    setting(
        "client.authentication",
        Word("none"),
        Text("a list of `none`, `certificate`, `scram-sha-256`, `scram-sha-512`, `plain`, `oauthbearer`"),
        "The ways in which applications may [log in](../operations/logins.md). If they have to show a \
         certificate, the default is `certificate`",
    ),
    setting(
        "login.lifetime.max.ms",
        Number(0),
        Range(0, 86_400_000),
        "Time after which Kafka clients have to log in again; 0 means never",
    ),
    setting(
        "oauth.issuer",
        Unset,
        Text("text"),
        "What tokens must have in their claim `iss`. Required for `oauthbearer`",
    ),
    setting(
        "oauth.keys",
        Unset,
        Text("a file or an https address"),
        "The key set (JWKS) with which the issuer signs tokens. Required for `oauthbearer`",
    ),
    setting("oauth.keys.ca", Derived("the system's CAs"), PEM, "The CAs to trust when `oauth.keys` is an address"),
    setting(
        "oauth.audience",
        Unset,
        Text("a list of names"),
        "Tokens must have one of these in their claim `aud`. If it is not set, they must have no `aud`",
    ),
    setting("oauth.user.claim", Word("sub"), Text("text"), "The claim of a token that has the user's name"),
    setting("audit.log", Unset, Text("a file"), "The file to which the broker writes its audit log"),
    setting(
        "audit.topic.enable",
        Word("false"),
        Words(&["false", "true"]),
        "Whether the broker writes its audit log to the topic `__audit_log`",
    ),
    setting(
        "kafka.reconnect.on.fence",
        Word("true"),
        Words(&["false", "true"]),
        "Whether the broker closes Kafka connections after another broker was fenced, so that their clients stop waiting for it",
    ),
];

const PEER: &[Setting] = &[
    setting(
        "peer.NAME.bootstrap",
        Required,
        Text("a list of host:port"),
        "Some brokers of the other cluster, at a listener for applications",
    ),
    setting(
        "peer.NAME.tls.enable",
        Derived("`true` if another key for TLS is set"),
        Words(&["false", "true"]),
        "Whether to speak TLS. `plain` and `oauthbearer` work without it only if this is set to `false`",
    ),
    setting("peer.NAME.tls.ca", Derived("the system's CAs"), PEM, "The CAs that sign the certificates of its brokers"),
    setting("peer.NAME.tls.cert", Unset, PEM, "The certificate to show, if its listener asks for one"),
    setting("peer.NAME.tls.key", Unset, PEM, "The private key of `peer.NAME.tls.cert`"),
    setting("peer.NAME.tls.min.version", Word("1.2"), Words(&["1.2", "1.3"]), "The oldest TLS version"),
    setting(
        "peer.NAME.authentication",
        Derived("`scram-sha-512` with a user, `oauthbearer` with a token, else `none`"),
        Words(&["none", "certificate", "scram-sha-256", "scram-sha-512", "plain", "oauthbearer"]),
        "How to log in. Kerberos is not supported",
    ),
    setting("peer.NAME.user", Unset, Text("text"), "The user for SCRAM and `plain`"),
    setting("peer.NAME.password", Unset, Text("text"), "The user's password"),
    setting("peer.NAME.password.file", Unset, Text("a file"), "A file with that password, instead"),
    setting(
        "peer.NAME.token.file",
        Unset,
        Text("a file"),
        "A file with a token for `oauthbearer`, which another program renews",
    ),
    setting(
        "peer.NAME.oauth.endpoint",
        Unset,
        Text("an https address"),
        "Instead of a file, the issuer's token endpoint, at which the broker gets tokens with client credentials",
    ),
    setting("peer.NAME.oauth.ca", Derived("the system's CAs"), PEM, "The CAs to trust at that endpoint"),
    setting("peer.NAME.oauth.client.id", Unset, Text("text"), "The client that gets the tokens"),
    setting("peer.NAME.oauth.client.secret", Unset, Text("text"), "That client's secret"),
    setting("peer.NAME.oauth.client.secret.file", Unset, Text("a file"), "A file with that secret, instead"),
    setting("peer.NAME.oauth.scope", Unset, Text("text"), "The scope to ask the issuer for"),
    setting(
        "peer.NAME.oauth.extensions",
        Unset,
        Text("a list of `NAME=VALUE`"),
        "SASL extensions to send with a token",
    ),
];

const STORE: &[Setting] = &[
    setting(
        "store.NAME.url",
        Required,
        Text("`file:///DIRECTORY`, `s3://BUCKET/FOLDER`, `gs://BUCKET/FOLDER` or `az://CONTAINER/FOLDER`"),
        "Where the store is. The directory or bucket must exist, and be the same for all brokers. The folder is optional",
    ),
    setting(
        "store.NAME.key.file",
        Unset,
        Text("a file"),
        "The keys that encrypt backups, from `seawall backup keygen`. Without it, a backup needs `--plaintext`",
    ),
    setting(
        "store.NAME.endpoint",
        Derived("the cloud's own"),
        Text("`https://HOST[:PORT]` or `http://HOST[:PORT]`"),
        "The address of a compatible store. The bucket is then named in the path of each request",
    ),
    setting("store.NAME.region", Word("us-east-1"), Text("text"), "For S3, the region of the bucket"),
    setting("store.NAME.account", Unset, Text("text"), "For Azure, the storage account, which is required there"),
    setting("store.NAME.tls.ca", Derived("the system's CAs"), PEM, "The CAs that sign the store's certificate"),
    setting(
        "store.NAME.credentials",
        Derived("`keys` if any are set; otherwise a bucket requires it"),
        Words(&["keys", "instance", "web-identity"]),
        "How to log in: with the following keys, as the virtual machine through its metadata service, or as a pod in EKS or AKS",
    ),
    setting("store.NAME.access.key.id", Unset, Text("text"), "For S3, the id of the access key"),
    setting(
        "store.NAME.secret.key",
        Unset,
        Text("text"),
        "For S3, the secret access key; for Azure, the account's key",
    ),
    setting("store.NAME.secret.key.file", Unset, Text("a file"), "A file with that key, instead"),
    setting("store.NAME.service.account.file", Unset, Text("a file"), "For GCS, the JSON key of a service account"),
    setting(
        "store.NAME.first.versions",
        Word("false"),
        Words(&["false", "true"]),
        "For S3, read the first version of each object, even under a delete marker. It is for a restore after an attack",
    ),
];

/// Adds the section about nodes.
pub(super) fn describe(page: &mut Page) {
    page.heading(2, "Nodes");
    page.paragraph(
        "A node reads these keys when it starts, from the TOML file in `--config`. An environment variable such as `SEAWALL_NODE_ID` \
         overrides the file, and an argument such as `-X node.id=1` overrides both. `seawall config check FILE` finds mistakes.",
    );
    for (title, settings) in
        [("Keys of all nodes", BOTH), ("Keys of controllers", CONTROLLER), ("Keys of brokers", BROKER)]
    {
        page.heading(3, title);
        page.table(["key", "default", "allowed", "meaning"], settings.iter().map(row));
    }
    page.paragraph(
        "A broker can have further listeners for applications. Each has the keys that begin with `client.`, under a name of your \
         choice: `listener.NAME.listen`, `listener.NAME.tls.cert`, and so on.",
    );
    page.heading(3, "Keys of peers");
    page.paragraph(
        "A peer is another cluster, Seawall or Apache Kafka, that links can name. Give every broker the same peers. NAME has up to 32 \
         small letters and digits. A broker reads these keys and the files that they name again every two seconds, and when a new link \
         names a peer. If an edit is wrong, it logs that and goes on with what worked before.",
    );
    page.table(["key", "default", "allowed", "meaning"], PEER.iter().map(row));
    page.heading(3, "Keys of stores");
    page.paragraph(
        "A store is a bucket or a directory that holds backups. Give every broker the same stores. NAME has up to 32 small letters and \
         digits. A broker reads these keys and the files that they name again when a command names a store, and from then on every two \
         seconds. If an edit is wrong, it logs that and goes on with what worked before.",
    );
    page.table(["key", "default", "allowed", "meaning"], STORE.iter().map(row));
}

fn row(setting: &Setting) -> [String; 4] {
    let default = match setting.default {
        Required => "required".to_owned(),
        Unset => "none".to_owned(),
        Word(word) => code(word),
        Number(number) => with_unit(setting.key, &number.to_string()),
        Cores(most) => format!("the number of cores, at most {most}"),
        Derived(text) => text.to_owned(),
    };
    let allowed = match setting.allowed {
        Range(min, max) => format!("{min} to {max}"),
        Words(words) => code_list(words.iter().copied()),
        Text(text) => text.to_owned(),
    };
    [code(setting.key), default, allowed, sentence(setting.meaning)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::Role;
    use std::collections::{BTreeMap, BTreeSet};

    /// The key that only test builds can make use of.
    const UNDOCUMENTED: &str = "storage";

    fn documented(role: Role) -> impl Iterator<Item = &'static Setting> {
        BOTH.iter().chain(if matches!(role, Role::Broker) { BROKER } else { CONTROLLER })
    }

    /// What a node makes of a valid configuration in which this key has this value, or is missing.
    fn configured(role: Role, key: &str, value: Option<&str>) -> Result<String, String> {
        let common = "node.id=1 node.locality=eu/a/r1 data.dir=d metrics.listen=h:1 tls.ca=a tls.cert=b tls.key=c";
        let own = match role {
            Role::Broker => "client.listen=h:2 internal.listen=h:3 controllers=h:4 client.tls.cert=b client.tls.key=c",
            Role::Controller => "listen=h:2",
        };
        let pairs = common.split(' ').chain(own.split(' ')).filter_map(|pair| pair.split_once('='));
        let pairs = pairs.filter(|(other, _)| *other != key).chain(value.map(|value| (key, value)));
        let values: BTreeMap<String, String> = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let get = |key: &str| values.get(key).map(String::as_str);
        let (format, filter) = crate::logging::settings(get("log.format"), get("log.level"))?;
        let config = match role {
            Role::Broker => broker::config::Config::from_flat(values).map(|config| format!("{config:?}")),
            Role::Controller => controller::config::Config::from_flat(values).map(|config| format!("{config:?}")),
        };
        Ok(format!("{} {format:?} {filter}", config.map_err(|error| error.to_string())?))
    }

    #[test]
    fn exactly_the_keys_that_nodes_accept_are_documented() {
        for (role, keys) in [(Role::Broker, broker::config::KEYS), (Role::Controller, controller::config::KEYS)] {
            let described: BTreeSet<&str> = documented(role).map(|setting| setting.key).chain([UNDOCUMENTED]).collect();
            assert_eq!(described, keys.iter().copied().collect(), "{role}");
        }
    }

    #[test]
    fn exactly_the_keys_of_peers_are_documented() {
        let keys: Vec<String> = broker::remote::config::KEYS.iter().map(|key| format!("peer.NAME.{key}")).collect();
        assert_eq!(PEER.iter().map(|setting| setting.key).collect::<Vec<_>>(), keys);
    }

    #[test]
    fn exactly_the_keys_of_stores_are_documented() {
        let keys: Vec<String> = store::config::KEYS.iter().map(|key| format!("store.NAME.{key}")).collect();
        assert_eq!(STORE.iter().map(|setting| setting.key).collect::<Vec<_>>(), keys);
    }

    #[test]
    fn the_documented_defaults_are_those_of_nodes() {
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
        for role in [Role::Broker, Role::Controller] {
            for Setting { key, default, .. } in documented(role) {
                let without = configured(role, key, None);
                let value = match default {
                    Required => {
                        assert!(without.is_err_and(|error| error.contains("is missing")), "{key} of a {role}");
                        continue;
                    }
                    Unset | Derived(_) => continue,
                    // Setting it, even to its default, also changes the listeners for applications.
                    Word(_) if *key == "tls.min.version" && matches!(role, Role::Broker) => continue,
                    Word(word) => (*word).to_owned(),
                    Number(number) => number.to_string(),
                    Cores(most) => cores.min(*most).to_string(),
                };
                assert!(without.is_ok(), "{key} of a {role}: {without:?}");
                assert_eq!(configured(role, key, Some(&value)), without, "{key} of a {role}");
            }
        }
    }

    #[test]
    fn the_documented_values_are_those_that_nodes_accept() {
        for role in [Role::Broker, Role::Controller] {
            for Setting { key, allowed, .. } in documented(role) {
                let cases: Vec<(String, bool)> = match *allowed {
                    Range(min, max) => {
                        let (min, max) = (i128::from(min), i128::from(max));
                        let edges = [(min - 1, false), (min, true), (max, true), (max + 1, false)];
                        edges.map(|(number, is_allowed)| (number.to_string(), is_allowed)).into()
                    }
                    Words(words) => {
                        let listed = words.iter().map(|word| ((*word).to_owned(), true));
                        listed.chain([("other".to_owned(), false)]).collect()
                    }
                    Text(_) => continue,
                };
                for (value, is_allowed) in cases {
                    let is_refused = configured(role, key, Some(&value)).is_err_and(|error| error.contains("allowed"));
                    assert_eq!(is_refused, !is_allowed, "{key}={value} of a {role}");
                }
            }
        }
    }
}
