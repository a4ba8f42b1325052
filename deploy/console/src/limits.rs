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
pub const PAUSE_PER_ITEM: Duration = Duration::from_micros(300);

/// The leaders of a topic are no longer fetched once nobody has read or changed it for this long: longer than any request or action takes.
pub const TOPIC_IDLE: Duration = Duration::from_secs(120);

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

/// Failed logins in that span from one address, which several people may share.
pub const FAILED_LOGINS_PER_ADDRESS_MAX: usize = 20;

/// Failed logins in that span from everywhere. It bounds the list of them, and what brokers spend on wrong passwords.
pub const FAILED_LOGINS_MAX: usize = 1_000;

/// Records in a page of the record browser, unless the request says otherwise: more than a screen shows.
pub const PAGE_RECORDS: usize = 50;

/// The most records in a page. With the sizes below, an answer stays at a few MiB.
pub const PAGE_RECORDS_MAX: usize = 200;

/// Bytes of a value in a list of records: most values whole, and enough of any other to recognise it.
pub const LISTED_VALUE_BYTES: usize = 2 * 1024;

/// Bytes of a key, and of a header's name and value, in a list of records.
pub const LISTED_LABEL_BYTES: usize = 256;

/// Headers of a record in a list.
pub const LISTED_HEADERS_MAX: usize = 16;

/// Bytes of a value when one record is shown: a browser lays that out at once. The rest can be downloaded.
pub const DETAIL_VALUE_BYTES: usize = 256 * 1024;

/// Bytes of a key, and of a header's name and value, when one record is shown.
pub const DETAIL_LABEL_BYTES: usize = 4 * 1024;

/// Headers when one record is shown.
pub const DETAIL_HEADERS_MAX: usize = 200;

/// Longest text to search for, in bytes: small beside [`SEARCH_PIECE_BYTES`], because the pieces overlap by that much.
pub const SEARCH_TEXT_BYTES_MAX: usize = 1024;

/// A search copies this much of a record at a time, so that the copy stays in the processor's cache.
pub const SEARCH_PIECE_BYTES: usize = 64 * 1024;

/// Offsets in a search's first window of a partition: little enough that a common text is found at once.
pub const SEARCH_FIRST_WIDTH: u64 = 1_000;

/// A window has at most this many times the offsets of the one before, whose records may have been unusually small.
pub const WINDOW_GROWTH_MAX: u64 = 16;

/// What a record counts for beside its contents, in bytes, so that a window of empty records ends too.
pub const RECORD_OVERHEAD_BYTES: u64 = 64;

/// Bytes that one round of reading aims at, in all its partitions together: a fraction of a second's work.
pub const ROUND_BYTES: u64 = 32 * 1024 * 1024;

/// Partitions in one round, so that each gets a useful share of [`ROUND_BYTES`].
pub const ROUND_PARTITIONS_MAX: usize = 64;

/// After this time a round waits only for its first partition, so that huge records in many partitions cannot prolong it.
pub const ROUND_TIME: Duration = Duration::from_secs(2);

/// After this time a request for records begins no further round, so that the page can show progress and be stopped.
pub const STEP_TIME: Duration = Duration::from_millis(500);

/// The same for the live tail. It is longer, because what the tail has not read by then is skipped.
pub const TAIL_TIME: Duration = Duration::from_secs(2);

/// Partitions that send nothing for this long are left out and reported. The largest batch arrives in this time at 100 Mbit/s.
pub const SILENCE_MAX: Duration = Duration::from_secs(10);

/// How long a broker holds a fetch at the end of a log, and how often positions are looked at. All that is wanted exists already.
pub const FETCH_WAIT: Duration = Duration::from_millis(10);

/// Bytes of one partition in a fetch without a search, which needs only a page of records.
pub const LISTING_FETCH_BYTES: usize = 128 * 1024;

/// Records that a read looks at before it lets other requests run.
pub const RECORDS_BETWEEN_YIELDS: usize = 1_000;

/// Reads of records that run at once, for all users together. Each may hold a few batches of the largest size.
pub const READS_MAX: usize = 4;

/// Downloads that run at once. Each holds its record while the browser is taking it.
pub const DOWNLOADS_MAX: usize = 2;

/// A download of which the browser takes nothing for this long gives up its turn: well within [`READ_TURN_WAIT`].
pub const DOWNLOAD_STALL: Duration = Duration::from_secs(3);

/// A download is sent in pieces of this many bytes. A paused one keeps only a few of them.
pub const DOWNLOAD_PIECE_BYTES: usize = 64 * 1024;

/// How long a read or a download waits for its turn before it is refused: the time of many steps.
pub const READ_TURN_WAIT: Duration = Duration::from_secs(10);

/// Problems in one answer with records, and partitions that one of them names: nobody reads more.
pub const PROBLEMS_MAX: usize = 10;

/// Rows in the table of an action's plan. Its summary and warnings count the others too.
pub const PLAN_ROWS_MAX: usize = 200;

/// Longest wait for the acknowledgement of a produced record: well within the time that a request may take.
pub const PRODUCE_TIME: Duration = Duration::from_secs(10);

/// How often transactions are listed. That takes a request for each open one, and those that matter are open for longer.
pub const TRANSACTIONS_REFRESH: Duration = Duration::from_secs(5);

/// How often a broker reads the store for the beginning of the backup's window, which moves only when cuts expire. It has to download a
/// whole cut for that.
pub const BACKUP_WINDOW_REFRESH: Duration = Duration::from_secs(300);
