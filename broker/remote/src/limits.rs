//! Limits and timers of connections to other clusters, with their reasons.

use std::time::Duration;

/// Peers of a broker. The files of each are read at every check.
pub const PEERS_MAX: usize = 64;

/// Bytes of a peer's name, as for listeners.
pub const PEER_NAME_BYTES_MAX: usize = 32;

/// Bytes of a file with a password or a token. Tokens with many claims have some thousand.
pub const SECRET_BYTES_MAX: usize = 64 * 1024;

/// Time between two checks of the configuration file and the files that it names, as for certificates.
pub const RELOAD: Duration = Duration::from_secs(2);

/// Time for each step of connecting: TCP, TLS, and each request up to the login. It allows for two lost packets in a row.
pub const STEP: Duration = Duration::from_secs(4);

/// Time after which a further address is tried while the earlier ones have not answered: more than the four round trips of 150 ms that
/// a first answer takes.
pub const NEXT_ADDRESS: Duration = Duration::from_millis(750);

/// Time to find a broker that answers. The rest of [`ASK`] is for the login and the request.
pub const FIND_BROKER: Duration = Duration::from_secs(6);

/// Time for a whole connection, with its login.
pub const CONNECT: Duration = Duration::from_secs(10);

/// Time for one exchange of `link.v1`, with connecting and all attempts. A command that needs a dead peer fails after it.
pub const ASK: Duration = Duration::from_secs(9);

/// Time after which a second broker of a Seawall peer is asked while the first is silent. A cut takes a fraction of it.
pub const ASK_ANOTHER: Duration = Duration::from_secs(2);

/// Time for which such a broker may be silent. It ends before [`ASK`], so that the error can name the broker.
pub const ASK_SILENCE: Duration = Duration::from_secs(8);

/// Brokers of a Seawall peer that are asked in one exchange.
pub const ASK_ATTEMPTS_MAX: usize = 3;

/// Bytes of a response. Kafka sends a fetch's first batch whole, and takes requests of 100 MiB by default.
pub const RESPONSE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Bytes of a response before the login has ended. Lists of versions and of brokers have some thousand.
pub const GREETING_BYTES_MAX: usize = 1024 * 1024;

/// Array elements of a response. Metadata has 700,000 for 100,000 partitions with three replicas.
pub const RESPONSE_ELEMENTS_MAX: usize = 2_000_000;

/// Tags and values in a message of `link.v1`. A cut with its directory has about 20 for each partition, and 12 for each committed offset.
pub const PAYLOAD_STEPS_MAX: usize = 16_000_000;

/// Pause after a refused login, ms. It doubles with each further refusal.
pub const LOGIN_PAUSE_MS_MIN: u64 = 1_000;

/// The longest such pause, ms. Seawall stops counting an address among those that keep failing after this time.
pub const LOGIN_PAUSE_MS_MAX: u64 = 60_000;

/// The share of a session's lifetime after which a connection logs in again, in percent.
pub const SESSION_USED_PERCENT: u64 = 80;

/// Shortest time between two logins on one connection, ms. Kafka closes a connection that is faster.
pub const SESSION_MS_MIN: u64 = 1_100;

/// The share of a token's lifetime for which it is used for logins, in percent. It is below [`SESSION_USED_PERCENT`], so that a
/// connection that logs in again gets a new token.
pub const TOKEN_USED_PERCENT: u64 = 70;

/// Time after which an unused connection is closed, ms. Load balancers often forget one after a minute.
pub const IDLE_MS_MAX: u64 = 50_000;

/// Unused connections that are kept for each broker of a peer. Reading Kafka's metadata uses up to six at once.
pub const IDLE_PER_BROKER_MAX: usize = 8;

/// Brokers of a peer that are remembered and asked.
pub const BROKERS_MAX: usize = 1_000;

/// Characters of a peer's text that an error shows.
pub const SHOWN_CHARS_MAX: usize = 1_000;

/// Addresses or names that one message lists.
pub const SHOWN_ITEMS_MAX: usize = 3;

/// Time for which a Kafka broker may be silent after a request about metadata. Two brokers can be tried within [`ASK`].
pub const KAFKA_SILENCE: Duration = Duration::from_secs(3);

/// Time after which a cut from Kafka is given up, from the start of the exchange. It ends before [`ASK`], so that the catalog arrives.
pub const KAFKA_CUT: Duration = Duration::from_secs(8);

/// Age at which Kafka's topics, configs, groups, ACLs and quotas are read again, ms. Listing them costs Kafka far more than a cut.
pub const SURVEY_MS: u64 = 4_000;

/// Topics, and groups, whose configs are read each time. Each has some 40 configs, so this is about 10 MB.
pub const CONFIGS_READ_MAX: usize = 5_000;

/// Groups in one OffsetFetch, so that the response stays within [`RESPONSE_ELEMENTS_MAX`] with 1,000 partitions for each.
pub const GROUPS_PER_REQUEST: usize = 1_000;

/// Groups times partitions that one cut of a switchover names to find pending offsets. Kafka's answers then take about 10 MB.
pub const NAMED_OFFSETS_MAX: usize = 500_000;

/// Those of them in one OffsetFetch, unless a single group has more, so that Kafka answers well within [`KAFKA_SILENCE`].
pub const NAMED_OFFSETS_PER_REQUEST: usize = 50_000;

/// Partitions of Kafka's `__consumer_offsets` that are checked if the login may not describe it. Kafka's default is 50.
pub const OFFSETS_PARTITIONS_MAX: u32 = 500;

/// Time between two such checks, ms. Each costs Kafka a thousand authorizations.
pub const PROBE_MS: u64 = 60_000;

/// Listed groups whose names are tried as the prefix of the probes. Kafka logs each one that it denies.
pub const TRIAL_GROUPS_MAX: usize = 100;

/// Topics of a link that are no longer listed and whose fate is asked about: all that a cluster can have.
pub const ABSENT_MAX: usize = 100_000;

/// Gaps of one kind that a check lists by name. A further one counts the rest.
pub const GAPS_PER_KIND_MAX: usize = 100;
