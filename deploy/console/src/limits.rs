//! The console's limits and timers, each with the reason for its value.

use std::time::Duration;

/// Open connections. A browser uses up to six, and the usual limit of file descriptors is 1,024.
pub const CONNECTIONS_MAX: usize = 512;

/// Open connections from one address, which may be that of a proxy: the rest stays for others.
pub const CONNECTIONS_PER_ADDRESS_MAX: usize = 384;

/// Time for a TLS handshake, and for the head of the next request. Pages ask every two seconds while they are visible.
pub const HEAD_TIME_MAX: Duration = Duration::from_secs(20);

/// After this time a connection takes no new request. It is closed after the same time again, so a client that reads nothing cannot
/// keep it.
pub const CONNECTION_TIME: Duration = Duration::from_secs(300);

/// Pause after a connection could not be accepted: without a free file descriptor, the next attempt would fail at once.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Largest body of a request, bytes: a record of the default maximum size, in hexadecimal.
pub const REQUEST_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Time to receive the body of a request and begin the answer. An action makes a few calls of [`CALL_TIME_MAX`].
pub const REQUEST_TIME_MAX: Duration = Duration::from_secs(30);

/// Longest wait for a call to the cluster that somebody has asked for, as on the command line.
pub const CALL_TIME_MAX: Duration = Duration::from_secs(10);

/// Longest wait for a call that keeps figures fresh. It is longer than the client needs to be certain that no controller is active.
pub const OBSERVATION_TIME_MAX: Duration = Duration::from_secs(4);

/// How long a page waits for fresh figures before it gets the last ones. Some pages wait for three kinds of them in turn.
pub const FRESH_PATIENCE: Duration = Duration::from_millis(300);

/// Figures of this age are fetched again. It is a little below the two seconds between the requests of a page.
pub const REFRESH: Duration = Duration::from_millis(1_500);

/// The same for what costs the active controller a pass over all partitions, and changes seldom without a change of the metadata.
pub const SLOW_REFRESH: Duration = Duration::from_secs(30);

/// The same for the balancer's state, for which the controller makes a plan.
pub const BALANCE_REFRESH: Duration = Duration::from_secs(10);

/// A request that an ACL has denied is not repeated sooner, because each denial is a line in the audit log.
pub const DENIED_PAUSE: Duration = Duration::from_secs(30);

/// Pause between two measurements for each partition, group and committed offset of the cluster. It keeps the cost of one
/// user below half a percent of a core.
pub const PAUSE_PER_ITEM: Duration = Duration::from_micros(250);

/// Answers about single groups, losses and the like that are kept for one user: more than one person has open at a time.
pub const CACHED_ANSWERS_MAX: usize = 32;

/// Commits come in steps, usually every five seconds. So the rates of a group are taken over one to two times this span, ms.
pub const GROUP_RATE_SPAN_MS: u64 = 15_000;

/// A measurement that follows another sooner than this keeps its rates, which would be mostly noise, ms.
pub const RATE_SPAN_MS_MIN: u64 = 1_000;

/// Time between two points of a chart, ms: an hour fills the width of a small one.
pub const HISTORY_STEP_MS: u64 = 10_000;

/// How far charts go back, ms. Longer histories are a job for Prometheus.
pub const HISTORY_MS: u64 = 3_600_000;

/// Topics whose history is kept for one user, and as many groups. Together they take at most about 15 MB.
pub const HISTORY_SERIES_MAX: usize = 1_000;

/// Rows of a list if the request names no number: a few screens.
pub const PAGE_ROWS: usize = 100;

/// Most rows of a list in one answer: a browser draws them without a noticeable delay.
pub const PAGE_ROWS_MAX: usize = 1_000;

/// Groups that a row of the topics names, and topics that a row of the groups names: they fit into a cell.
pub const NAMED_IN_ROW_MAX: usize = 3;

/// Topics that a line about a loss names: they fit into two lines beside the map.
pub const LOSS_TOPICS_NAMED_MAX: usize = 8;

/// A session ends after this time without a request, ms: a lunch break.
pub const SESSION_IDLE_MS: u64 = 3_600_000;

/// A session ends after this time in any case, ms: a long shift.
pub const SESSION_MS_MAX: u64 = 12 * 3_600_000;

/// Sessions of one user. A further login ends the one that was used least recently.
pub const SESSIONS_PER_USER_MAX: usize = 10;

/// Different credentials that are logged in at a time. Each has its own connections, figures and history.
pub const LOGINS_MAX: usize = 50;

/// Longest user name, password or token, bytes: brokers take no larger headers.
pub const CREDENTIAL_BYTES_MAX: usize = 8 * 1024;

/// The span in which failed logins are counted, ms.
pub const FAILED_LOGINS_SPAN_MS: u64 = 60_000;

/// Failed logins in that span for one name from one address: a few typing errors.
pub const FAILED_LOGINS_PER_USER_MAX: usize = 5;

/// Failed logins in that span from one address, which may be that of a proxy.
pub const FAILED_LOGINS_PER_ADDRESS_MAX: usize = 20;

/// Failed logins in that span from everywhere. It bounds the list of them, and what brokers spend on wrong passwords.
pub const FAILED_LOGINS_MAX: usize = 1_000;
