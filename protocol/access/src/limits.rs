//! Limits of logins, ACLs and quotas, with their reasons.

/// Bytes of a user's name. Subjects of certificates are some hundred bytes long.
pub const PRINCIPAL_BYTES_MAX: usize = 1_024;

/// Bytes of the name in an ACL. Groups and transactional ids have no limit of their own in Kafka; clients use far shorter ones.
pub const ACL_NAME_BYTES_MAX: usize = 1_024;

/// ACLs of a cluster. Each takes some hundred bytes on every node, and a hundred bytes in snapshots.
pub const ACLS_MAX: usize = 100_000;

/// Users with passwords. Each takes some hundred bytes on every node.
pub const USERS_MAX: usize = 100_000;

/// Quotas of a cluster.
pub const QUOTAS_MAX: usize = 10_000;

/// Bytes of the secret from which decoy credentials for unknown users are derived.
pub const SECRET_BYTES: usize = 32;

/// Bytes of one message of a login. Tokens with many claims have some thousand.
pub const LOGIN_BYTES_MAX: usize = 64 * 1024;

/// Bytes of a mapping rule's pattern once it is compiled: enough for a dozen groups, and quick to build.
pub const MAPPING_PROGRAM_BYTES_MAX: usize = 1024 * 1024;

/// Fewest iterations of a password's hash: RFC 7677 and Kafka's clients ask for so many.
pub const ITERATIONS_MIN: u32 = 4_096;

/// Most iterations of a password's hash. Kafka permits no more either. A login with a plain password takes some ms with them.
pub const ITERATIONS_MAX: u32 = 16_384;

/// Most iterations that a client accepts from a server. Beyond that a server could keep it busy for seconds.
pub const CLIENT_ITERATIONS_MAX: u32 = 1_000_000;

/// Bytes of a salt. Kafka's tools make 64 at most.
pub const SALT_BYTES_MAX: usize = 256;

/// Bytes of the salt that is shown for an unknown user while there are no users yet.
pub const DECOY_SALT_BYTES: usize = 24;

/// Bytes of an issuer's key set. Each key has up to 1 KiB, or some more with its certificates.
pub const KEY_SET_BYTES_MAX: usize = 1024 * 1024;

/// Keys of an issuer. All that fit may be tried for a token without a key id.
pub const KEYS_MAX: usize = 100;

/// Bytes of the modulus of an RSA key: 2,048 bits, which is what is still considered safe.
pub const RSA_BYTES_MIN: usize = 256;

/// How far the clocks of a broker and of an issuer may be apart, ms. As in Kafka.
pub const CLOCK_SKEW_MS: i64 = 30_000;

/// Characters of a token's claim that an error shows.
pub const SHOWN_CHARS_MAX: usize = 200;

/// What a wrong password costs, ms: the time between two guesses once the allowance is used up.
pub const GUESS_PAUSE_MS: u64 = 2_000;

/// The cost of a wrong SCRAM proof from an address from which the user has logged in, ms. It is lower because SCRAM
/// retries of one wrong password cannot be told apart from guesses. Together with [`SCRAM_REFUSAL_MS_MAX`] it leaves
/// room for 50 retrying clients.
pub const SCRAM_PAUSE_KNOWN_MS: u64 = 500;

/// The cost of such a proof after the user's password was changed, ms. It leaves room for 250 retrying clients.
pub const SCRAM_PAUSE_AFTER_CHANGE_MS: u64 = 100;

/// For how long after a change of a password clients are expected to retry the old one, ms: a week.
pub const PASSWORD_CHANGE_MS: u64 = 7 * 24 * 3_600_000;

/// For how long an address counts as one from which a user has logged in, ms: 90 days, since busy connections last for months.
pub const KNOWN_LOGIN_MS: u64 = 90 * 24 * 3_600_000;

/// How exactly the time of that login is kept, ms: a day, so that not every login has to be stored.
pub const KNOWN_LOGIN_PRECISION_MS: u64 = 24 * 3_600_000;

/// Wrong passwords for a user after which an address queues with others that keep failing.
pub const FIRST_FAILURES: u32 = 3;

/// Time without a wrong password after which such an address gets one attempt outside that queue, ms. It is longer than
/// [`SCRAM_REFUSAL_MS_MAX`], so that clients which keep retrying stay in it.
pub const FAILURES_QUIET_MS: u64 = 60_000;

/// What wrong passwords may cost before any login has to wait, ms: 20 of them at the usual price, since people mistype.
pub const GUESS_ALLOWANCE_MS: u64 = 40_000;

/// Longest time that a login waits until it is checked, ms. Some clients give up after 10 s.
pub const GUESS_WAIT_MS_MAX: u64 = 5_000;

/// Longest time until a wrong SCRAM proof is answered, ms. Most clients wait for 30 s.
pub const SCRAM_REFUSAL_MS_MAX: u64 = 25_000;

/// Most entries in each of the throttle's tables: debts, addresses with failed logins, and wrong passwords. Each entry
/// takes a few hundred bytes.
pub const GUESSED_MAX: usize = 30_000;

/// Pairs of a user and an address from which it has logged in that are remembered. Each takes some hundred bytes.
pub const KNOWN_LOGINS_MAX: usize = 100_000;

/// Length of a window in which use is summed up, ms: Kafka's `quota.window.size.seconds`.
pub const QUOTA_WINDOW_MS: u64 = 1_000;

/// Windows over which a rate is measured: Kafka's `quota.window.num`.
pub const QUOTA_WINDOWS: u64 = 11;

/// The burst that a previously idle client may use beyond its quota of produced bytes, connections or partitions,
/// expressed as ms worth of the quota. As in Kafka.
pub const QUOTA_BURST_MS: u64 = 10_000;

/// The burst for fetched bytes, and the most that one fetch may use, in ms worth of the quota. It is small because
/// records can wait in the log, so consumers get an even flow.
pub const QUOTA_FETCH_BURST_MS: u64 = 1_000;

/// Longest delay that a client can run up, ms. What it uses beyond that is forgotten, so that it recovers soon once it slows down.
pub const QUOTA_DEBT_MS_MAX: u64 = 300_000;

/// Most clients whose usage is metered individually. Each meter takes about 500 bytes.
pub const SHARES_MAX: usize = 20_000;
