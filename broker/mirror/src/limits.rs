//! Limits and timers of copying, each with the reason for its value.

use protocol::ids::Millis;

/// Memory for the responses of all links, from the request until the last of their batches is committed, bytes.
pub const COPY_BUDGET_BYTES: usize = 256 << 20;
/// The least that it shrinks to where memory is scarce, bytes. A quarter of it has to fit a range with the largest batch.
pub const COPY_BUDGET_BYTES_MIN: usize = 84 << 20;
/// The part of it that lagging partitions may use, bytes. The rest keeps caught-up partitions current.
pub const LAGGING_BUDGET_BYTES: usize = 192 << 20;
/// The part of that which ranges beyond a log's end may use, bytes. They wait for the records before them, so those must
/// always find room.
pub const AHEAD_BUDGET_BYTES: usize = 128 << 20;
/// Memory for the parts of responses that exceed their reservations, bytes. A source always sends its first batch whole,
/// so this must fit the largest one.
pub const OVERSIZE_BUDGET_BYTES: usize = 128 << 20;
/// What a response needs for a partition besides its records, with a topic of its own and a new leader, bytes.
pub const RESPONSE_BYTES_PER_PARTITION: usize = 128;
/// The same for its header, and the addresses of new leaders, bytes.
pub const RESPONSE_HEAD_BYTES: usize = 16 << 10;

/// What a lagging partition may hold before any of its batches are committed, bytes. A partition that cannot commit
/// therefore takes little from the others.
pub const WINDOW_BYTES_MIN: usize = 2 << 20;
/// What it may hold after it has committed as much, bytes: four round trips of 150 ms at 1 Gbit/s.
pub const WINDOW_BYTES_MAX: usize = 80 << 20;
/// The part of that which may be in flight, bytes: nearly two such round trips. More would only queue up, and a request
/// for what a range lacks would wait behind it while the window fills.
pub const IN_FLIGHT_BYTES_MAX: usize = 32 << 20;
/// Uncommitted appends at which a caught-up partition is left out of polls. Each keeps a whole response in memory.
pub const POLLED_APPENDS_MAX: u32 = 4;
/// Partitions with batches above this size are not read in parallel ranges, bytes. One such batch fills a connection.
pub const RANGE_BATCH_BYTES_MAX: usize = 16 << 20;
/// A range asks for this fraction more than its estimated size. More wastes bandwidth, and less costs second requests.
pub const RANGE_SLACK_DIVISOR: usize = 64;
/// The assumed size of a record until a source broker's first batches have arrived, bytes.
pub const RECORD_BYTES_ASSUMED: usize = 1 << 10;

/// Size of the first fetches from a source broker, bytes: three round trips with Kafka's send buffer of 100 KiB.
pub const FETCH_BYTES_FIRST: usize = 256 << 10;
/// Size to which fetches shrink on a slow connection, and that an idle poll reserves, bytes.
pub const FETCH_BYTES_MIN: usize = 64 << 10;
/// Size to which fetches grow, bytes. It fits Linux's default socket buffers, and what a busy Seawall broker gives one fetch.
pub const FETCH_BYTES_MAX: usize = 2 << 20;
/// Partitions in a fetch without a session, so that the source soon gets to other requests.
pub const FETCH_PARTITIONS_MAX: usize = 2_000;
/// Fetches grow while they take less than two round trips and this much, ms, which allows for the source's own work.
pub const FETCH_QUICK_MS: Millis = 50;
/// Fetches shrink if they take more than four round trips and this much, ms, because their time adds to the RPO.
pub const FETCH_SLOW_MS: Millis = 200;
/// Connections for lagging partitions to a nearby source broker: enough to overlap its disk, the network and our own work.
pub const CONNECTIONS_MIN: u8 = 4;
/// The same for a distant one. With Kafka's default send buffer they carry about 20 MB/s at 150 ms.
pub const CONNECTIONS_MAX: u8 = 32;
/// One more connection is used for each such part of the round trip, ms.
pub const ROUND_TRIP_MS_PER_CONNECTION: Millis = 2;
/// Connections that are opened beside the first one to a source broker. Opening one takes three round trips or more, which
/// the first polls and fetches would otherwise add to the RPO.
pub const CONNECTIONS_SPARE: usize = 3;
/// A connection that has not been used for this long is closed, ms. Kafka closes idle ones after ten minutes.
pub const CONNECTION_IDLE_MS: Millis = 30_000;

/// Shortest time from one poll of a source broker to the next, ms, so that it is not asked for every small batch.
pub const POLL_PACE_MS_MIN: Millis = 50;
/// The same for a poll of thousands of partitions, ms. The source looks at each of them every time.
pub const POLL_PACE_MS_MAX: Millis = 250;
/// The pace slows by 1 ms for this many partitions.
pub const POLL_PARTITIONS_PER_MS: usize = 20;
/// How long a poll waits for records, ms. This is also the longest that a new partition waits to join the polls.
pub const POLL_WAIT_MS: Millis = 500;

/// How long a source may be silent before a poll or a request for metadata fails, ms. This is how a frozen leader is noticed.
pub const POLL_SILENCE_MS: Millis = 5_000;
/// The same for other fetches, which may have to wait for a disk, ms.
pub const FETCH_SILENCE_MS: Millis = 10_000;
/// Longest pause that a source's quota can impose, ms: the most that Seawall asks for.
pub const SOURCE_THROTTLE_MS_MAX: Millis = 300_000;

/// First pause of a partition after an error, ms. It doubles with each further one.
pub const BACKOFF_MS_MIN: Millis = 50;
/// Longest such pause, ms. It is added to the RPO after an outage.
pub const BACKOFF_MS_MAX: Millis = 2_000;
/// Errors in a row after which a partition is reported as failed. They take about 10 s, which is longer than an election.
pub const FAILURES_REPORTED: u32 = 10;
/// How often partitions that are not being copied are compared again, ms.
pub const RECHECK_MS: Millis = 5_000;
/// How long a leader whose epoch is below our last batch's must insist on a divergence, ms. A deposed leader gives the same
/// answer until it hears of its successor.
pub const DOUBT_MS: Millis = 10_000;
/// Questions in one search for a divergence. Each passes an epoch that only one log has, and real logs need two or three.
pub const SEARCH_STEPS_MAX: u32 = 256;
/// The newest jumps of a log's epochs at which batches are compared with the source's. Each takes a round trip before copying begins.
pub const SAMPLED_JUMPS_MAX: usize = 4;
/// Further batches that one comparison tries in place of those that compaction has changed. Each takes a round trip too.
pub const SPARE_SAMPLES_MAX: u32 = 4;
/// Batches that one shard reads for comparisons at one time. Each is in memory until its fingerprint is taken.
pub const SAMPLE_READS_MAX: usize = 8;

/// Shortest time between two requests for the source's leaders, ms, so that one serves many partitions.
pub const LEADERS_PACE_MS: Millis = 100;
/// How often all leaders are asked for without a reason, ms. A leader that is disconnected from its controllers reports no error.
pub const LEADERS_REFRESH_MS: Millis = 60_000;
/// Partitions in the topics of one such request, so that a response has about a megabyte.
pub const LEADERS_PARTITIONS_MAX: usize = 20_000;
/// Every so many of these requests go to a bootstrap server, in case all known brokers have stale metadata.
pub const LEADERS_BOOTSTRAP_EVERY: usize = 4;
/// Addresses of source brokers beyond which the old ones are forgotten: far more than a cluster has at one time.
pub const SOURCE_ADDRESSES_MAX: usize = 10_000;

/// Unused time that a throttle makes up for, ms.
pub const THROTTLE_BURST_MS: Millis = 500;
/// How far polls may run ahead of a throttle, ms. Lagging partitions may not, which is what gives polls priority.
pub const THROTTLE_POLL_CREDIT_MS: Millis = 1_000;
/// A fetch asks for at most what the throttle allows in this time, ms. It is below the credit, so it never holds up a poll.
pub const THROTTLE_FETCH_MS: Millis = 250;
/// A broker returns to its own share of the throttle if it has had no grant for this long, ms: two have then been missed.
pub const THROTTLE_GRANT_MS: Millis = 5_000;
/// For how long it reports that the throttle has delayed it, ms: until the next survey.
pub const THROTTLE_REPORTED_MS: Millis = 2_000;
/// Seconds over which the reported rate of a link is averaged.
pub const RATE_SECONDS: u64 = 5;
