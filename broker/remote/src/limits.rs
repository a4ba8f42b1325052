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

/// Unused connections that are kept for each broker of a peer. A cut from Kafka uses three at once.
pub const IDLE_PER_BROKER_MAX: usize = 4;

/// Brokers of a peer that are remembered and asked.
pub const BROKERS_MAX: usize = 1_000;

/// Characters of a peer's text that an error shows.
pub const SHOWN_CHARS_MAX: usize = 1_000;

/// Addresses or names that one message lists.
pub const SHOWN_ITEMS_MAX: usize = 3;
