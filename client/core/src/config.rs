//! Options of producers, consumers and admins, mostly under Kafka's names. Every setter checks its value, so a config that
//! exists is valid.

use crate::limits;
use crate::retry::Backoff;
use access::authorization::Authorization;
use protocol::batch::Compression;
use protocol::metadata::record::Endpoint;
use std::fmt;
use std::path::PathBuf;
use transport::channel::Dialer;
use transport::login::Login;
use transport::tls::{Credentials, Files, TlsError, Use};
use uuid::Uuid;

/// An option that is unknown or has an illegal value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum ConfigError {
    #[error("unknown option {key}{hint}", hint = suggestion.map_or(String::new(), |s| format!("; did you mean {s}?")))]
    UnknownKey { key: String, suggestion: Option<&'static str> },
    #[error("option {key} is {value}, allowed: {limit}")]
    Invalid { key: &'static str, value: String, limit: String },
}

const BOOLEAN: [(&str, bool); 2] = [("true", true), ("false", false)];

/// One option, for documentation.
#[derive(Debug, Clone, Copy)]
pub struct OptionDoc {
    /// Key.
    pub key: &'static str,
    /// Its meaning, without a full stop at the end.
    pub doc: &'static str,
}

const fn option(key: &'static str, doc: &'static str) -> OptionDoc {
    OptionDoc { key, doc }
}

/// Keys that producers, consumers and admins have in common.
pub const CLIENT_OPTIONS: &[OptionDoc] = &[
    option("bootstrap.servers", "Brokers to connect to first, HOST:PORT, comma separated"),
    option(
        "home.cluster",
        "Id of the cluster whose topics are meant if they are in no link. An admin uses no other cluster",
    ),
    option("client.id", "Name of this client in the servers' logs"),
    option("request.timeout.ms", "Longest wait for one answer"),
    option("socket.connection.setup.timeout.ms", "Longest wait for a connection"),
    option("metadata.max.age.ms", "How often topics and leaders are fetched again even if nothing fails"),
    option("retry.backoff.ms", "Pause before the first retry; later pauses grow"),
    option("retry.backoff.max.ms", "Longest pause before a retry"),
    option("user", "User to log in as; needs TLS and a password"),
    option("password", "The user's password"),
    option("password.file", "A file to read the user's password from"),
    option("token.file", "A file with a token to log in with, instead of a user; it may be replaced at any time"),
];

/// Further keys of the producer.
pub const PRODUCER_OPTIONS: &[OptionDoc] = &[
    option("acks", "Who must have a record before it is acknowledged: all in-sync replicas, 1 (leader) or 0 (nobody)"),
    option("linger.ms", "How long a batch waits for more records"),
    option("batch.size", "Size at which a batch is sent without waiting, in bytes before compression"),
    option("compression.type", "How the producer compresses batches"),
    option("delivery.timeout.ms", "Time after which a record that was not acknowledged counts as failed"),
    option(
        "enable.idempotence",
        "Whether a batch that is sent again is stored only once. Unless it is set, it is on exactly if acks is all \
         and max.in.flight is at most 5",
    ),
    option(
        "max.in.flight",
        "Batches of one partition that may wait for an answer at a time. Without enable.idempotence the default is 1, \
         because with more a retry can change the order of records",
    ),
    option(
        "transactional.id",
        "Name under which this producer writes in transactions. A new producer with the same name fences this one",
    ),
    option("transaction.timeout.ms", "Time after which a transaction that is still open is aborted"),
    option("buffer.memory", "Bytes of records that may wait to be sent"),
    option("max.block.ms", "How long send waits while the buffer is full or the topic's leaders are not known"),
];

/// Further keys of the consumer.
pub const CONSUMER_OPTIONS: &[OptionDoc] = &[
    option("fetch.min.bytes", "Bytes that a broker waits for before it answers a fetch"),
    option("fetch.max.wait.ms", "How long a broker waits for fetch.min.bytes before it answers with less"),
    option("fetch.max.bytes", "Largest answer to a fetch"),
    option("max.partition.fetch.bytes", "Largest part of an answer for one partition"),
    option("queued.max.bytes", "Fetched bytes that may wait for the application"),
    option(
        "auto.offset.reset",
        "What happens if the consumer's position is outside the log: an error (none), a jump to the first record if \
         the records at the position were deleted (earliest), or a jump to the end (latest). A group without \
         committed offsets begins at the first record, or with latest at the end",
    ),
    option(
        "isolation.level",
        "With read_committed, records of aborted transactions are skipped, and reading stops at an open transaction \
         until it ends",
    ),
    option("check.crcs", "Whether to verify the checksums of fetched batches"),
    option(
        "enable.auto.commit",
        "Whether a member of a group automatically commits the offsets of records that the application has processed",
    ),
    option("auto.commit.interval.ms", "Time between automatic commits"),
    option(
        "max.poll.interval.ms",
        "How long the application may work on one record before its partitions go to other members of the group",
    ),
    option(
        "group.instance.id",
        "Name of this member of a group: if it is back within the session timeout, it gets the same partitions again",
    ),
];

/// Options that producers, consumers and admins have in common.
#[derive(Debug, Clone)]
pub struct ClientConfig {
    pub(crate) bootstrap: Vec<Endpoint>,
    pub(crate) home_cluster: Option<Uuid>,
    pub(crate) client_id: String,
    pub(crate) request_timeout_ms: u64,
    pub(crate) connect_timeout_ms: u64,
    pub(crate) metadata_max_age_ms: u64,
    pub(crate) backoff: Backoff,
    pub(crate) dialer: Dialer,
    /// Empty: no user.
    user: String,
    password: Password,
    /// Empty: no token.
    token_file: PathBuf,
}

/// Its `Debug` output hides the text.
#[derive(Clone, Default)]
struct Password(String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}

/// Who must have a record before it is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Acks {
    /// Nobody. Failures after sending are not reported.
    None,
    /// The leader.
    Leader,
    /// Every in-sync replica, and enough of them for the topic's durability rule.
    #[default]
    All,
}

/// What a consumer does if its position is outside the log. It also decides where a group starts in a partition without a committed
/// offset: at the end with `Latest`, and otherwise at the first record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OffsetReset {
    /// Return [`crate::Error::OffsetOutOfRange`]. The partition is not read until the application seeks.
    #[default]
    None,
    /// At the first record, if the records at the position were deleted. A position after the end is still an error.
    Earliest,
    /// At the high watermark.
    Latest,
}

/// Options of a producer.
#[derive(Debug, Clone)]
pub struct ProducerConfig {
    pub(crate) client: ClientConfig,
    pub(crate) acks: Acks,
    pub(crate) linger_ms: u64,
    pub(crate) batch_bytes: usize,
    pub(crate) compression: Compression,
    pub(crate) delivery_timeout_ms: u64,
    /// If this is not set, the producer is idempotent whenever the other options permit it.
    idempotence: Option<bool>,
    /// If this is not set, the largest number that keeps the records in order is used.
    pub(crate) max_in_flight: Option<usize>,
    /// Empty: the producer has no transactions.
    pub(crate) transactional_id: String,
    pub(crate) transaction_timeout_ms: u64,
    pub(crate) buffer_memory: usize,
    pub(crate) max_block_ms: u64,
}

/// Options of a consumer.
#[derive(Debug, Clone)]
pub struct ConsumerConfig {
    pub(crate) client: ClientConfig,
    pub(crate) fetch_min_bytes: usize,
    pub(crate) fetch_max_wait_ms: u64,
    pub(crate) fetch_max_bytes: usize,
    pub(crate) partition_fetch_bytes: usize,
    pub(crate) queued_max_bytes: usize,
    pub(crate) offset_reset: OffsetReset,
    /// Whether a group that has committed nothing begins at the end.
    pub(crate) begins_at_end: bool,
    /// Whether records of open and aborted transactions are left out.
    pub(crate) committed_only: bool,
    pub(crate) check_crcs: bool,
    pub(crate) auto_commit: bool,
    pub(crate) auto_commit_interval_ms: u64,
    pub(crate) max_poll_interval_ms: u64,
    /// Empty unless the consumer is a static member.
    pub(crate) group_instance_id: String,
}

fn invalid(key: &'static str, value: &str, limit: impl Into<String>) -> ConfigError {
    ConfigError::Invalid { key, value: value.to_owned(), limit: limit.into() }
}

impl ClientConfig {
    /// The defaults. `bootstrap` is `HOST:PORT` of one or more brokers, comma separated.
    pub fn new(bootstrap: &str) -> Result<Self, ConfigError> {
        Ok(Self {
            bootstrap: addresses(bootstrap)?,
            home_cluster: None,
            client_id: "seawall-client".to_owned(),
            request_timeout_ms: limits::REQUEST_TIMEOUT_MS,
            connect_timeout_ms: transport::limits::CONNECT_TIMEOUT_MS,
            metadata_max_age_ms: limits::METADATA_MAX_AGE_MS,
            backoff: Backoff { first_ms: limits::RETRY_BACKOFF_MS, max_ms: limits::RETRY_BACKOFF_MAX_MS },
            dialer: Dialer::plain(),
            user: String::new(),
            password: Password::default(),
            token_file: PathBuf::new(),
        })
    }

    /// The addresses that the client connects to first.
    pub fn bootstrap(&self) -> &[Endpoint] {
        &self.bootstrap
    }

    /// How long the client waits for a connection to be established, in ms.
    pub fn connect_timeout_ms(&self) -> u64 {
        self.connect_timeout_ms
    }

    /// Sets the dialer that opens connections.
    pub fn dialer(mut self, dialer: Dialer) -> Self {
        self.dialer = dialer;
        self
    }

    /// Connects with TLS: brokers are verified against a CA by host name, and get a client certificate if they ask for one. The
    /// files are read again for each connection, so renewed certificates need no restart.
    pub fn tls(self, files: Files) -> Result<Self, ConfigError> {
        let shown = format!("{files:?}");
        let credentials = Credentials::load(files, Use::Application);
        let refused = |error: TlsError| ConfigError::Invalid { key: "tls", value: shown, limit: error.to_string() };
        Ok(self.dialer(Dialer::tls(credentials.map_err(refused)?)))
    }

    /// The dialer that opens connections, with the configured login.
    pub fn connects(&self) -> Dialer {
        let login = match (self.user.is_empty(), self.token_file.as_os_str().is_empty()) {
            (false, _) => Login::fixed(&Authorization::of_password(&self.user, &self.password.0)).ok(),
            (true, false) => Some(Login::token_file(self.token_file.clone())),
            (true, true) => None,
        };
        if login.is_some() { self.dialer.clone().log_in(login) } else { self.dialer.clone() }
    }

    /// Sets an option by its key. Errors name key, value and limit, or the most similar known key.
    pub fn set(mut self, key: &str, value: &str) -> Result<Self, ConfigError> {
        self.apply(known(key, &[CLIENT_OPTIONS])?, value)?;
        Ok(self)
    }

    /// The value of an option, as `set` takes it. None if it has no value or the key is unknown. The password is never returned.
    pub fn get(&self, key: &str) -> Option<String> {
        let value = match key {
            "bootstrap.servers" => self.bootstrap.iter().map(show_address).collect::<Vec<_>>().join(","),
            "home.cluster" => self.home_cluster?.to_string(),
            "client.id" => self.client_id.clone(),
            "request.timeout.ms" => self.request_timeout_ms.to_string(),
            "socket.connection.setup.timeout.ms" => self.connect_timeout_ms.to_string(),
            "metadata.max.age.ms" => self.metadata_max_age_ms.to_string(),
            "retry.backoff.ms" => self.backoff.first_ms.to_string(),
            "retry.backoff.max.ms" => self.backoff.max_ms.to_string(),
            "user" => self.user.clone(),
            "token.file" => self.token_file.display().to_string(),
            _ => return None,
        };
        Some(value).filter(|value| !value.is_empty())
    }

    fn apply(&mut self, key: &'static str, value: &str) -> Result<(), ConfigError> {
        match key {
            "bootstrap.servers" => self.bootstrap = addresses(value)?,
            "home.cluster" => {
                let id = protocol::cluster_id::parse(value).map_err(|_| invalid(key, value, "CLUSTER-ID"))?;
                self.home_cluster = Some(id);
            }
            "client.id" => self.client_id = value.to_owned(),
            "request.timeout.ms" => self.request_timeout_ms = number(key, value, 10, 3_600_000)?,
            "socket.connection.setup.timeout.ms" => self.connect_timeout_ms = number(key, value, 10, 600_000)?,
            "metadata.max.age.ms" => self.metadata_max_age_ms = number(key, value, 100, 86_400_000)?,
            "retry.backoff.ms" => self.backoff.first_ms = number(key, value, 1, 60_000)?,
            "retry.backoff.max.ms" => self.backoff.max_ms = number(key, value, 1, 600_000)?,
            "user" if value.contains(':') => return Err(invalid(key, value, "a name without a colon")),
            "user" => self.user = value.to_owned(),
            "password" => self.password = Password(value.to_owned()),
            "password.file" => {
                let read = std::fs::read_to_string(value).map_err(|error| invalid(key, value, error.to_string()))?;
                self.password = Password(read.trim_end_matches(['\r', '\n']).to_owned());
            }
            "token.file" => self.token_file = value.into(),
            _ => unreachable!("every one of CLIENT_OPTIONS has a line here"),
        }
        Ok(())
    }
}

impl ProducerConfig {
    /// The defaults; see [`ClientConfig::new`].
    pub fn new(bootstrap: &str) -> Result<Self, ConfigError> {
        Ok(Self::with_client(ClientConfig::new(bootstrap)?))
    }

    /// The defaults, with these common options.
    pub fn with_client(client: ClientConfig) -> Self {
        Self {
            client,
            acks: Acks::All,
            linger_ms: limits::LINGER_MS,
            batch_bytes: limits::BATCH_BYTES,
            compression: Compression::None,
            delivery_timeout_ms: limits::DELIVERY_TIMEOUT_MS,
            idempotence: None,
            max_in_flight: None,
            transactional_id: String::new(),
            transaction_timeout_ms: limits::TRANSACTION_TIMEOUT_MS,
            buffer_memory: limits::BUFFER_MEMORY_BYTES,
            max_block_ms: limits::MAX_BLOCK_MS,
        }
    }

    /// Sets one of the [`PRODUCER_OPTIONS`] or [`CLIENT_OPTIONS`] by its key.
    pub fn set(mut self, key: &str, value: &str) -> Result<Self, ConfigError> {
        let key = known(key, &[PRODUCER_OPTIONS, CLIENT_OPTIONS])?;
        match key {
            "acks" => {
                let words = [("all", Acks::All), ("-1", Acks::All), ("1", Acks::Leader), ("0", Acks::None)];
                self.acks = word(key, value, &words)?;
            }
            "linger.ms" => self.linger_ms = number(key, value, 0, 60_000)?,
            "batch.size" => self.batch_bytes = size(key, value, 1, limits::of_format().max_batch_bytes)?,
            "compression.type" => self.compression = word(key, value, &Compression::ALL.map(|c| (c.name(), c)))?,
            "delivery.timeout.ms" => self.delivery_timeout_ms = number(key, value, 10, 86_400_000)?,
            "enable.idempotence" => self.idempotence = Some(word(key, value, &BOOLEAN)?),
            "max.in.flight" => self.max_in_flight = Some(size(key, value, 1, limits::MAX_IN_FLIGHT_CEILING)?),
            "transactional.id" => self.transactional_id = value.to_owned(),
            "transaction.timeout.ms" => {
                self.transaction_timeout_ms = number(key, value, 1, limits::TRANSACTION_TIMEOUT_MS_MAX)?;
            }
            "buffer.memory" => self.buffer_memory = size(key, value, limits::BUFFER_MEMORY_BYTES_MIN, usize::MAX / 2)?,
            "max.block.ms" => self.max_block_ms = number(key, value, 0, 86_400_000)?,
            _ => self.client.apply(key, value)?,
        }
        let needs_idempotence = self.idempotence == Some(true) || !self.transactional_id.is_empty();
        if needs_idempotence && self.idempotent_in_flight().is_none() {
            let (most, why) = (
                limits::IDEMPOTENT_IN_FLIGHT,
                match self.transactional_id.is_empty() {
                    true => "enable.idempotence=true",
                    false => "a transactional.id",
                },
            );
            let limit = format!("with {why} only acks=all and max.in.flight up to {most}");
            return Err(ConfigError::Invalid { key, value: value.to_owned(), limit });
        }
        Ok(self)
    }

    /// The value in force for an option, as `set` takes it. None as for [`ClientConfig::get`].
    pub fn get(&self, key: &str) -> Option<String> {
        let value = match key {
            "acks" => match self.acks {
                Acks::All => "all".to_owned(),
                Acks::Leader => "1".to_owned(),
                Acks::None => "0".to_owned(),
            },
            "linger.ms" => self.linger_ms.to_string(),
            "batch.size" => self.batch_bytes.to_string(),
            "compression.type" => self.compression.name().to_owned(),
            "delivery.timeout.ms" => self.delivery_timeout_ms.to_string(),
            "enable.idempotence" => self.idempotent_in_flight().is_some().to_string(),
            "max.in.flight" => {
                self.idempotent_in_flight().or(self.max_in_flight).unwrap_or(limits::MAX_IN_FLIGHT).to_string()
            }
            "transactional.id" => self.transactional_id.clone(),
            "transaction.timeout.ms" => self.transaction_timeout_ms.to_string(),
            "buffer.memory" => self.buffer_memory.to_string(),
            "max.block.ms" => self.max_block_ms.to_string(),
            _ => return self.client.get(key),
        };
        Some(value).filter(|value| !value.is_empty())
    }

    /// Largest number of unanswered batches of a partition if the producer is idempotent; `None`: it is not.
    pub(crate) fn idempotent_in_flight(&self) -> Option<usize> {
        let in_flight = self.max_in_flight.unwrap_or(limits::IDEMPOTENT_IN_FLIGHT);
        let is_possible = self.acks == Acks::All && in_flight <= limits::IDEMPOTENT_IN_FLIGHT;
        (is_possible && self.idempotence != Some(false)).then_some(in_flight)
    }

    /// Who must have a record before it is acknowledged. Only with [`Acks::All`] the producer can be idempotent.
    pub fn acks(mut self, acks: Acks) -> Self {
        self.acks = acks;
        self
    }

    /// Compression of batches.
    pub fn compression(mut self, compression: Compression) -> Self {
        self.compression = compression;
        self
    }
}

impl ConsumerConfig {
    /// The defaults; see [`ClientConfig::new`].
    pub fn new(bootstrap: &str) -> Result<Self, ConfigError> {
        Ok(Self::with_client(ClientConfig::new(bootstrap)?))
    }

    /// The defaults, with these common options.
    pub fn with_client(client: ClientConfig) -> Self {
        Self {
            client,
            fetch_min_bytes: limits::FETCH_MIN_BYTES,
            fetch_max_wait_ms: limits::FETCH_MAX_WAIT_MS,
            fetch_max_bytes: limits::FETCH_MAX_BYTES,
            partition_fetch_bytes: limits::PARTITION_FETCH_BYTES,
            queued_max_bytes: limits::QUEUED_MAX_BYTES,
            offset_reset: OffsetReset::None,
            begins_at_end: false,
            committed_only: false,
            check_crcs: true,
            auto_commit: true,
            auto_commit_interval_ms: limits::AUTO_COMMIT_INTERVAL_MS,
            max_poll_interval_ms: limits::MAX_POLL_INTERVAL_MS,
            group_instance_id: String::new(),
        }
    }

    /// Sets one of the [`CONSUMER_OPTIONS`] or [`CLIENT_OPTIONS`] by its key.
    pub fn set(mut self, key: &str, value: &str) -> Result<Self, ConfigError> {
        let key = known(key, &[CONSUMER_OPTIONS, CLIENT_OPTIONS])?;
        match key {
            "fetch.min.bytes" => self.fetch_min_bytes = size(key, value, 0, limits::FETCH_MAX_BYTES_CEILING)?,
            "fetch.max.wait.ms" => self.fetch_max_wait_ms = number(key, value, 0, 60_000)?,
            "fetch.max.bytes" => self.fetch_max_bytes = size(key, value, 1, limits::FETCH_MAX_BYTES_CEILING)?,
            "max.partition.fetch.bytes" => {
                self.partition_fetch_bytes = size(key, value, 1, limits::FETCH_MAX_BYTES_CEILING)?
            }
            "queued.max.bytes" => self.queued_max_bytes = size(key, value, 1, usize::MAX / 2)?,
            "auto.offset.reset" => {
                let words =
                    [("none", OffsetReset::None), ("earliest", OffsetReset::Earliest), ("latest", OffsetReset::Latest)];
                self = self.offset_reset(word(key, value, &words)?);
            }
            "isolation.level" => {
                self.committed_only = word(key, value, &[("read_committed", true), ("read_uncommitted", false)])?;
            }
            "check.crcs" => self.check_crcs = word(key, value, &BOOLEAN)?,
            "enable.auto.commit" => self.auto_commit = word(key, value, &BOOLEAN)?,
            "auto.commit.interval.ms" => self.auto_commit_interval_ms = number(key, value, 10, 86_400_000)?,
            "max.poll.interval.ms" => self.max_poll_interval_ms = number(key, value, 10, 86_400_000)?,
            "group.instance.id" => self.group_instance_id = value.to_owned(),
            _ => self.client.apply(key, value)?,
        }
        Ok(self)
    }

    /// The value of an option, as `set` takes it. None as for [`ClientConfig::get`].
    pub fn get(&self, key: &str) -> Option<String> {
        let value = match key {
            "fetch.min.bytes" => self.fetch_min_bytes.to_string(),
            "fetch.max.wait.ms" => self.fetch_max_wait_ms.to_string(),
            "fetch.max.bytes" => self.fetch_max_bytes.to_string(),
            "max.partition.fetch.bytes" => self.partition_fetch_bytes.to_string(),
            "queued.max.bytes" => self.queued_max_bytes.to_string(),
            "auto.offset.reset" => match self.offset_reset {
                OffsetReset::None => "none".to_owned(),
                OffsetReset::Earliest => "earliest".to_owned(),
                OffsetReset::Latest => "latest".to_owned(),
            },
            "isolation.level" => if self.committed_only { "read_committed" } else { "read_uncommitted" }.to_owned(),
            "check.crcs" => self.check_crcs.to_string(),
            "enable.auto.commit" => self.auto_commit.to_string(),
            "auto.commit.interval.ms" => self.auto_commit_interval_ms.to_string(),
            "max.poll.interval.ms" => self.max_poll_interval_ms.to_string(),
            "group.instance.id" => self.group_instance_id.clone(),
            _ => return self.client.get(key),
        };
        Some(value).filter(|value| !value.is_empty())
    }

    /// Where to continue if the position is outside the log.
    pub fn offset_reset(mut self, reset: OffsetReset) -> Self {
        self.offset_reset = reset;
        self.begins_at_end = reset == OffsetReset::Latest;
        self
    }

    /// Whether a group starts at the end of a partition for which it has no committed offset, instead of at the first record.
    /// [`ConsumerConfig::offset_reset`] and `auto.offset.reset` also set this, so call it after them.
    pub fn new_groups_start_at_end(mut self, at_end: bool) -> Self {
        self.begins_at_end = at_end;
        self
    }
}

fn addresses(list: &str) -> Result<Vec<Endpoint>, ConfigError> {
    let bad = |value: &str| ConfigError::Invalid {
        key: "bootstrap.servers",
        value: if value.is_empty() { "empty".to_owned() } else { value.to_owned() },
        limit: "HOST:PORT[,HOST:PORT...]".to_owned(),
    };
    let mut out = Vec::new();
    for address in list.split(',').map(str::trim).filter(|a| !a.is_empty()) {
        out.push(parse_address(address).ok_or_else(|| bad(address))?);
    }
    if out.is_empty() { Err(bad("")) } else { Ok(out) }
}

/// Reads `HOST:PORT`; an IPv6 address is in brackets.
pub(crate) fn parse_address(text: &str) -> Option<Endpoint> {
    let (host, port) = text.rsplit_once(':')?;
    let host = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?,
        None if host.contains(':') => return None,
        None => host,
    };
    let wire = protocol::rpc::pb::common::v1::Endpoint { host: host.to_owned(), port: port.parse().ok()? };
    Endpoint::try_from(wire).ok()
}

/// Writes `HOST:PORT`; an IPv6 address is in brackets.
pub fn show_address(address: &Endpoint) -> String {
    let Endpoint { host, port } = address;
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn number(key: &'static str, value: &str, min: u64, max: u64) -> Result<u64, ConfigError> {
    value.parse().ok().filter(|v| (min..=max).contains(v)).ok_or_else(|| ConfigError::Invalid {
        key,
        value: value.to_owned(),
        limit: format!("a whole number from {min} to {max}"),
    })
}

fn size(key: &'static str, value: &str, min: usize, max: usize) -> Result<usize, ConfigError> {
    number(key, value, min as u64, max as u64).map(|v| v as usize)
}

fn word<T: Copy>(key: &'static str, value: &str, words: &[(&str, T)]) -> Result<T, ConfigError> {
    words.iter().find(|(name, _)| *name == value).map(|(_, v)| *v).ok_or_else(|| ConfigError::Invalid {
        key,
        value: value.to_owned(),
        limit: format!("one of {}", words.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")),
    })
}

/// The key as it is in one of these lists.
fn known(key: &str, lists: &[&[OptionDoc]]) -> Result<&'static str, ConfigError> {
    let known = lists.iter().flat_map(|list| list.iter()).map(|option| option.key);
    let found = known.clone().find(|known| *known == key);
    found.ok_or_else(|| ConfigError::UnknownKey { key: key.to_owned(), suggestion: most_similar(key, known) })
}

/// The known word most similar to `given`: a prefix or extension of it, or one that differs in at most a third of its letters.
fn most_similar<'a>(given: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    known
        .map(|word| {
            let related = given.len() >= 4 && (word.starts_with(given) || given.starts_with(word));
            (if related { 0 } else { strsim::levenshtein(given, word) }, word)
        })
        .min()
        .filter(|(distance, word)| *distance * 3 <= word.len())
        .map(|(_, word)| word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_key_value_and_limit() {
        let error = ProducerConfig::new("a:1").unwrap().set("linger.ms", "soon").unwrap_err();
        assert_eq!(error.to_string(), "option linger.ms is soon, allowed: a whole number from 0 to 60000");
        let error = ProducerConfig::new("a:1").unwrap().set("acks", "2").unwrap_err();
        assert_eq!(error.to_string(), "option acks is 2, allowed: one of all, -1, 1, 0");
    }

    #[test]
    fn an_unknown_key_is_an_error_that_suggests_a_similar_one() {
        let config = || ProducerConfig::new("a:1").unwrap();
        let text = |key| config().set(key, "1").unwrap_err().to_string();
        assert_eq!(text("linger.msec"), "unknown option linger.msec; did you mean linger.ms?");
        assert_eq!(text("batch.sise"), "unknown option batch.sise; did you mean batch.size?");
        assert_eq!(
            text("max.in.flight.requests.per.connection"),
            "unknown option max.in.flight.requests.per.connection; did you mean max.in.flight?"
        );
        assert_eq!(text("zzz"), "unknown option zzz");
        assert_eq!(
            ConsumerConfig::new("a:1").unwrap().set("linger.ms", "1").unwrap_err().to_string(),
            "unknown option linger.ms"
        );
    }

    #[test]
    fn bootstrap_is_a_list_of_hosts_with_ports() {
        let config = ClientConfig::new(" a:1, [::1]:2,").unwrap();
        assert_eq!(config.bootstrap.iter().map(show_address).collect::<Vec<_>>(), ["a:1", "[::1]:2"]);
        for bad in ["", "a", "a:b", ":1", "http://a:1", "a:70000", "::1:1"] {
            assert!(ClientConfig::new(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_producer_is_idempotent_unless_other_options_rule_it_out() {
        let set = |options: &[(&str, &str)]| {
            let config = ProducerConfig::new("a:1").unwrap();
            options.iter().try_fold(config, |config, (key, value)| config.set(key, value))
        };
        let in_flight = |options: &[(&str, &str)]| set(options).unwrap().idempotent_in_flight();
        assert_eq!((in_flight(&[]), in_flight(&[("max.in.flight", "2")])), (Some(5), Some(2)));
        let (acks, wide, idempotent) = (("acks", "1"), ("max.in.flight", "6"), ("enable.idempotence", "true"));
        for without in [acks, wide, ("enable.idempotence", "false")] {
            assert_eq!(in_flight(&[without]), None, "{without:?}");
        }
        for contradiction in [[idempotent, acks], [acks, idempotent], [idempotent, wide], [wide, idempotent]] {
            let error = set(&contradiction).unwrap_err().to_string();
            assert!(error.contains("only acks=all and max.in.flight up to 5"), "{error}");
        }
    }

    #[test]
    fn every_documented_option_can_be_set_and_reads_back() {
        let value = |key: &str| match key {
            "bootstrap.servers" => "h:1",
            "home.cluster" => "01234567-89ab-cdef-0123-456789abcdef",
            "acks" | "client.id" => "1",
            "compression.type" => "zstd",
            "auto.offset.reset" => "latest",
            "isolation.level" => "read_committed",
            "check.crcs" | "enable.auto.commit" | "enable.idempotence" => "false",
            "buffer.memory" => "1000000",
            "password.file" => "/dev/null",
            "max.in.flight" => "5",
            _ => "1000",
        };
        let expected = |key: &str| (!key.starts_with("password")).then(|| value(key).to_owned());
        for option in PRODUCER_OPTIONS.iter().chain(CLIENT_OPTIONS) {
            let config = ProducerConfig::new("a:1").unwrap().set(option.key, value(option.key)).unwrap();
            assert_eq!(config.get(option.key), expected(option.key), "{}", option.key);
        }
        for option in CONSUMER_OPTIONS.iter().chain(CLIENT_OPTIONS) {
            let config = ConsumerConfig::new("a:1").unwrap().set(option.key, value(option.key)).unwrap();
            assert_eq!(config.get(option.key), expected(option.key), "{}", option.key);
        }
    }
}
