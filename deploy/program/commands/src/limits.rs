//! Limits and timers of the program itself: process control, dev clusters, certificates and benchmarks.

use std::time::Duration;

/// Most controllers of a dev cluster. Their ports are ten apart, in the first hundred after the port base.
pub const DEV_CONTROLLERS_MAX: u32 = 9;

/// Most brokers of a dev cluster: each is a process on the same machine.
pub const DEV_BROKERS_MAX: u32 = 50;

/// First port of a dev cluster: not one of Kafka's, and below the range that systems use for outgoing connections.
pub const DEV_PORT_BASE: u16 = 19090;

/// Port on which programs and examples look for a Kafka broker. A dev cluster uses it if it is free.
pub const KAFKA_PORT: u16 = 9092;

/// How long a node of a dev cluster may take to become ready. It usually takes 2 s, but much longer if large logs are recovered or the
/// machine is busy.
pub const DEV_READY_TIMEOUT: Duration = Duration::from_secs(90);

/// How long the brokers of a dev cluster, and then its controllers, may take to stop before they are killed. Brokers first move their
/// leaders, which the last ones cannot do.
pub const DEV_STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Round trip between the two regions of a dev cluster, in ms, unless another is given: as between two continents.
pub const DEV_WAN_RTT_MS: u64 = 150;

/// Longest such round trip, in ms. No request would be answered in time beyond it.
pub const DEV_WAN_RTT_MS_MAX: u64 = 10_000;

/// How often the process between two regions looks for new conditions.
pub const DEV_WAN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long `seawall dev` waits for the first cut of a new link. It takes a few round trips; a slower link is reported and left to go on.
pub const DEV_LINK_PATIENCE: Duration = Duration::from_secs(15);

/// Bytes that the simulated WAN reads at once: about as much as a socket has ready.
pub const WAN_CHUNK_BYTES: usize = 64 * 1024;

/// Chunks on their way in one direction of a connection. With a round trip of 150 ms they permit 400 MiB/s, and take at most 32 MiB.
pub const WAN_CHUNKS_IN_FLIGHT: usize = 512;

/// Connections to one address through the simulated WAN. Further ones wait until one has ended.
pub const WAN_CONNECTIONS_MAX: usize = 256;

/// How long a new connection waits for a cut to heal before it is closed, as its client would have given up by then.
pub const WAN_CONNECT_PATIENCE: Duration = Duration::from_secs(10);

/// For how long unused bandwidth can be made up. Timers fire up to a few ms late, which would otherwise lower the limit.
pub const WAN_BURST: Duration = Duration::from_millis(10);

/// `max.inter.dc.rtt.ms` of a single node: the largest value with the shortest election timeout, which each start waits for once.
pub const STANDALONE_RTT_MS: u64 = 8;

/// How long a single node lets its first clients wait for its broker to become active. It usually takes half a second.
pub const STANDALONE_CLIENTS_WAIT: Duration = Duration::from_secs(5);

/// How long the controller of a single node may take to become active. It usually takes a quarter of a second.
pub const STANDALONE_READY_TIMEOUT: Duration = Duration::from_secs(90);

/// Pause between two checks of a process or of a node's readiness.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Deadline of an HTTP request to a node's metrics listener.
pub const HTTP_TIMEOUT: Duration = Duration::from_secs(2);

/// Longest HTTP answer accepted from a node, in bytes. A metrics page with thousands of partitions is smaller.
pub const HTTP_BODY_MAX: usize = 16 * 1024 * 1024;

/// How long a node may take to stop after the first signal; then the process ends without a clean stop. Longer than a broker waits for its
/// leaders to move.
pub const STOP_DEADLINE: Duration = Duration::from_secs(45);

/// Number of lines shown from the end of a node's log if it fails to start.
pub const LOG_TAIL_LINES: usize = 15;

/// How long a metrics page is served again instead of rendering a new one, so that frequent requests cost little.
pub const METRICS_PAGE_AGE: Duration = Duration::from_millis(100);

/// How often `seawall dev` in the foreground checks whether its nodes run.
pub const DEV_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Number of file descriptors that a node asks the system for: two for each connection it would ever accept, and those for segments.
pub const DESCRIPTORS_MAX: u64 = 131_072;

/// The limit of file descriptors, divided by this, is the limit of accepted connections. The rest is kept for segments and for connections
/// to other nodes.
pub const CONNECTIONS_SHARE: u64 = 2;

/// Names and addresses that a node keeps when it restarts itself. Linux allows 128 KiB in one environment variable.
pub const KNOWN_ADDRESSES_BYTES_MAX: usize = 120 * 1024;
/// Topics that such a broker can name, in another variable, as not yet rejoined. With more, all its logs count as possibly old.
pub const TOPICS_TO_REJOIN_MAX: usize = 3_000;

/// How long tasks that are left after a clean stop may delay the end of the process.
pub const RUNTIME_STOP: Duration = Duration::from_secs(1);

/// Longest validity of a certificate from `seawall cert`, in days; the default for a CA.
pub const CERT_DAYS_MAX: u32 = 3_650;

/// Default validity of certificates for nodes and clients, in days.
pub const CERT_DAYS_DEFAULT: u32 = 365;

/// How long before its creation a certificate becomes valid, because the clocks of machines differ.
pub const CERT_BACKDATE: Duration = Duration::from_secs(3_600);

/// How long a benchmark waits for anything, such as a new leader, before it fails: ten times as long as Seawall may need.
pub const BENCH_PATIENCE: Duration = Duration::from_secs(60);

/// How often a benchmark checks whether its time is over: a hundredth of the shortest useful run.
pub const BENCH_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Runs that write at least this many bytes first make the system allocate all memory of the machine. In a virtual machine the first use
/// of memory is slow, and takes up to a minute.
pub const BENCH_MUCH_BYTES: u64 = 128 * 1024 * 1024;

/// Size of segments in benchmarks with `flush.policy=sync`, in bytes: small enough that most writes go to files that an earlier run has
/// filled, as in a log whose size is limited by retention. Without syncs, small segments would only cause more syncs.
pub const BENCH_SEGMENT_BYTES: u64 = 16 * 1024 * 1024;

/// Pause of `seawall backup copy --follow` between two passes. Each pass lists a few folders, which costs as much as creating an object,
/// and by default a cut is written every 5 s.
pub const BACKUP_FOLLOW_PAUSE: Duration = Duration::from_secs(5);

/// Folders that are named when a store has no backup at its top. They fit a line or two.
pub const BACKUP_FOLDERS_SHOWN: usize = 10;

/// Time for a dev cluster to start its backup. Its brokers only have to look at a directory.
pub const DEV_BACKUP_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a drill waits for anything, such as a new leader or the return of a site, before it gives up: several times the longest of
/// these, which is the 10 s for which a broker that was unwell is kept out.
pub const DRILL_PATIENCE: Duration = Duration::from_secs(60);

/// Pause between two checks of a drill's cluster. It is also how exactly the timeline knows the time of an election.
pub const DRILL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a drill waits for the answer to one such check. The node that it asks may be the one that has failed.
pub const DRILL_QUESTION_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a command that a drill runs may take before it is killed: longer than any command waits by itself.
pub const DRILL_COMMAND_TIMEOUT: Duration = Duration::from_secs(150);

/// Time between two records of one partition in a drill, and so the precision of a measured pause.
pub const DRILL_WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// Producers of a drill. They share the partitions.
pub const DRILL_PRODUCERS: usize = 2;

/// Partitions of each topic of a drill, unless there are more brokers: every broker has to lead one.
pub const DRILL_PARTITIONS: u32 = 6;

/// Size of a drill's records, in bytes, as in the benchmarks.
pub const DRILL_RECORD_BYTES: usize = 100;

/// For how long the pipeline of a drill collects records for one transaction: the commit interval of Kafka Streams with transactions.
pub const DRILL_TRANSACTION_TIME: Duration = Duration::from_millis(100);

/// Time between the commits of a drill's group. With the default of 5 s, it might have no offsets to lose when the failure comes.
pub const DRILL_COMMIT_INTERVAL: Duration = Duration::from_millis(500);

/// For how long the workload runs undisturbed before a fault, without the victims, and after their return, so that a report shows each.
pub const DRILL_CALM: Duration = Duration::from_secs(2);

/// How long a drill waits for partitions that may never answer: to be read, or to acknowledge the last records.
pub const DRILL_READ_PATIENCE: Duration = Duration::from_secs(10);

/// For how long before a kill or a cut the victims already reach no other node, while applications still reach them. A machine that loses
/// power takes unsent bytes with it, and a killed process does not. It is shorter than a lease, so the pause does not grow.
pub const DRILL_UNSENT_TIME: Duration = Duration::from_millis(150);

/// Errors of a drill's applications that its timeline shows. After a failure they tend to repeat.
pub const DRILL_ERRORS_NOTED: usize = 8;

/// The ports that drills use: below those of dev clusters and tests, and below the range for outgoing connections.
pub const DRILL_PORTS: std::ops::Range<u16> = 10_000..19_000;

/// Ports that one cluster of a drill reserves: enough for the most controllers and brokers.
pub const DRILL_CLUSTER_PORTS: u16 = 250;

/// Most brokers in the copy that `--like` makes: two in each of six data centres, which a laptop can still run.
pub const DRILL_BROKERS_MAX: usize = 12;

/// Most topics in that copy. Each stands for all topics with the same replicas and durability settings.
pub const DRILL_TOPICS_MAX: usize = 4;
