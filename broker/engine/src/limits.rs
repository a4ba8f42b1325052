//! Limits and timers of partitions, shards, replication and disks, each with its reason.

use protocol::ids::Millis;

/// First pause before a command is tried again, ms: an election takes longer, a hand-over does not.
pub const RETRY_PAUSE_MS_MIN: u64 = 20;
/// How long a leader is presumed dead after a replication stream to it has ended, ms. If it really is dead, a successor
/// is elected within this time.
pub const LOST_LEADER_MS_MAX: u64 = 1_000;
/// Shortest time before the same leader can be presumed dead again, ms.
pub const LOST_LEADER_AGAIN_MS_MIN: u64 = 10_000;
/// Longest pause before a command is tried again, ms: a new active controller is found within a fifth of a second of
/// its election.
pub const RETRY_PAUSE_MS_MAX: u64 = 200;
/// Largest metadata snapshot taken from a feed, bytes: a million partitions stay far below; a lying source must not
/// fill memory.
pub const SNAPSHOT_BYTES_MAX: usize = 1 << 30;
/// Bytes that a follower lets its leader send ahead on one stream: a round trip of 4 ms at 2 GB/s. 2, 8 and 32 MiB
/// performed alike.
pub const CREDIT_BYTES: u64 = 8 << 20;
/// Credit that a follower holds back until its next acknowledgement, bytes, so that dozens of small batches need no
/// message of their own. The credit of a large batch is returned at once: under `sync` its acknowledgement comes a
/// flush later, and a leader that runs out of credit must read from its log what it had in memory.
pub const CREDIT_BYTES_WITHHELD: u64 = 32 * 1024;
/// How long a new high watermark or log start waits to piggyback on a batch to a follower, ms. Only a follower that is
/// about to join the ISR and a request to delete records wait for these updates. At 1,000 batches a second, the delay
/// cuts a leader's messages to a third.
pub const ADVANCE_DELAY_MS: u64 = 10;
/// The longest time between two looks at these updates, ms. It is reached while batches carry all of them, and delays the update that
/// follows the last of these batches. Each look wakes the shard, which costs as much as a small request.
pub const ADVANCE_DELAY_MS_MAX: u64 = 40;
/// Most credit that a leader accepts from a follower, bytes: it costs memory of the leader.
pub const CREDIT_BYTES_MAX: u64 = 64 << 20;
/// Bytes in one push, one batch excepted: frames of 1 MiB cost a quarter less CPU than frames of 16 KiB.
pub const PUSH_BYTES: usize = 1 << 20;
/// The burst that an idle reassignment throttle allows, in ms at its rate: enough to bridge the turns of a shard's
/// loop. At the default rate it is one push, because producers' batches for the same follower queue behind it.
pub const COPY_BURST_MS: u64 = 20;
/// Longest time until a throttled copy asks again, ms, so that a higher rate takes effect soon.
pub const COPY_RECHECK_MS: u64 = 1_000;
/// Bytes that a compaction reads in one step, which takes a few ms. Between steps it yields the core, and pauses as its
/// rate limit requires.
pub const COMPACTION_STEP_BYTES: u64 = 256 * 1024;
/// Subscriptions on one replication stream: a broker's partitions of one leader and shard, with room.
pub const SUBSCRIPTIONS_PER_STREAM: usize = 100_000;
/// Time for the first message of a replication stream in either direction, ms.
pub const REPLICATION_HELLO_MS: u64 = 2_000;
/// Longest pause before a leader is dialled again, ms: short against `replica.lag.max.ms`, so that a returning leader
/// finds its followers before they leave the ISR.
pub const REPLICATION_PAUSE_MS_MAX: u64 = 250;
/// Batches of one partition kept in memory for followers that have not been sent them, bytes: two pushes. Followers
/// that are further behind are served from the log.
pub const KEPT_BYTES_PER_PARTITION: usize = 2 << 20;
/// The same for all partitions of a broker, bytes.
pub const KEPT_BUDGET_BYTES: usize = 128 << 20;
/// Requests waiting for one shard at most; senders wait beyond it. Two turns' worth of small batches.
pub const SHARD_QUEUE: usize = 1_024;
/// Messages that a shard takes in one turn, before it looks at deadlines and lets its connections run.
pub const SHARD_TURN: usize = 128;
/// Threads that sync files: three files synced in parallel on one disk take little longer than one.
pub const FLUSH_THREADS: usize = 4;
/// Threads for the first flushes of logs, which take several syncs each. Three brokers on one disk completed 50 % more
/// with 12 threads than with 4.
pub const FLUSH_NEW_THREADS: usize = 12;
/// Flush jobs that need their own files and that one thread takes at a time: few enough to share among the threads.
pub const FLUSH_JOBS_TOGETHER: usize = 16;
/// With this many flush jobs waiting, end marks of idle logs are postponed: a new record for such a log would wait for
/// all of those jobs, about 100 ms.
pub const FLUSH_JOBS_BUSY: usize = 256;
/// With this many small flush jobs in one window, all of them go through the journal until a window has fewer. Their own files
/// would then take several percent of a core.
pub const FLUSH_JOBS_FREQUENT: usize = 200;
/// The length of such a window, ms.
pub const FLUSH_WINDOW_MS: Millis = 1_000;
/// Small flush jobs that one thread takes at a time, for one sync of the journal: the answers of all of them wait for
/// it.
pub const FLUSH_JOURNAL_JOBS: usize = 1_024;
/// Reads from the disk that one shard has under way for clients and the backup, each on a thread: enough to keep a solid-state disk
/// busy. Followers share as many more for committed records, and as many for uncommitted ones.
pub const PREFETCHES_PER_SHARD: usize = 8;
/// How long a shard's read waits for its prefetch, ms. A disk that takes longer for a few MiB hangs. A client's prefetch waits at
/// most as long for its turn.
pub const PREFETCH_WAIT_MS: Millis = 3_000;
/// Registry entries that one sync makes durable at most: a broker that opens thousands of partitions syncs a few times.
pub const REGISTRY_ENTRIES_PER_SYNC: usize = 4_096;
/// Readers that may wait for new records of one partition; others ask again.
pub const WAITERS_PER_PARTITION: usize = 10_000;
/// Waiting readers in one shard, at a hundred bytes for each partition that they wait for: a thousand consumers of a
/// hundred partitions.
pub const WAITERS_PER_SHARD: usize = 100_000;
/// Number of waiting readers at which a shard starts to remove those that have gone. Fewer take hardly any memory.
pub const WAITERS_SCANNED_MIN: usize = 1_024;
/// Time between rounds of housekeeping in a shard, ms: half of the second in which an idle log's end mark must be
/// durable.
pub const HOUSEKEEPING_MS: u64 = 500;
/// How much longer a shard without partitions waits between two rounds, ms: it has hardly anything to do.
pub const EMPTY_SHARD_DELAY_MS: u64 = 4_500;
/// Interval at which a replica of a leaderless partition repeats its report, ms: a report may be lost, or forgotten
/// when the active controller changes.
pub const REPORT_AGAIN_MS: u64 = 5_000;
/// Time between checkpoints of high watermarks, ms: what a restart may have to learn again from the ISR.
pub const CHECKPOINT_MS: u64 = 5_000;
/// Bytes appended to a partition after which its producer snapshot is saved again. A start with a sound snapshot reads
/// that many bytes at most, which takes some milliseconds.
pub const PRODUCERS_SAVED_EVERY_BYTES: u64 = 16 << 20;
/// The same for each remembered producer, if that is more, so that snapshots add at most about 5% to what is written.
pub(crate) const UNSAVED_BYTES_PER_PRODUCER: u64 = 4 << 10;
/// Bytes that a start can afford to read to find idempotent producers: what can follow the producer snapshot, including three
/// of the largest batches. A larger log keeps copies of its snapshot.
pub const PRODUCERS_READ_BYTES: u64 = 320 << 20;
/// Partition directories opened at a time at start: reading is quick, the syncs of recovery overlap.
pub const RECOVERY_THREADS: usize = 8;
/// Recovered logs keep at most the descriptor limit divided by this number open. The files of further logs are closed.
pub const RECOVERY_DESCRIPTOR_SHARE: u64 = 4;
/// How long a transaction is open beyond `transaction.max.timeout.ms` before it is reported, ms: its coordinator may be
/// away for a while.
pub const TRANSACTION_OVERDUE_MS: u64 = 15 * 60_000;
/// Time for a transaction marker to be committed, ms: less than its sender waits for an answer.
pub const MARKER_MS: u64 = 20_000;
/// Longest time a produce or delete-records waits, ms.
pub const PRODUCE_TIMEOUT_MS_MAX: u64 = 120_000;
/// Bytes of stored records whose timestamps a shard checks at a time before a search by time: some milliseconds' work.
pub const TIMES_CHECK_STEP_BYTES: u64 = 4 << 20;
/// Free bytes below which produced records are refused; with twice as many they are taken again. Leaves
/// room for writes under way and for metadata.
pub const DISK_FLOOR_BYTES: u64 = 128 << 20;

/// With less free space, a replica deletes an old log that it has kept during a copy without need. That is before producers are refused.
pub const FORMER_LOG_FLOOR_BYTES: u64 = 2 * DISK_FLOOR_BYTES;
/// Records up to this size are copied aside even below that floor. The cut that follows frees at least as much.
pub const SMALL_COPY_BYTES: u64 = DISK_FLOOR_BYTES / 8;
/// Free bytes below which followers refuse records. When all disks fill up together, they can still copy what their
/// leaders have accepted, so that it gets committed. Above the floor of controllers, which may share the disk.
pub const DISK_REPLICATION_FLOOR_BYTES: u64 = 96 << 20;
/// Free bytes below which the records of groups and transactions are refused, too. Less than a compaction leaves, and
/// in addition to the reserve.
pub const DISK_COORDINATION_FLOOR_BYTES: u64 = 16 << 20;
/// Free bytes that a compaction leaves on a full disk, where it may be the only way to get room: enough for metadata.
pub const COMPACTION_LEAVES_BYTES: u64 = 32 << 20;
/// Open file descriptors are counted once in this many checks of the free space, because counting many of them is slow.
pub const DESCRIPTORS_COUNTED_EVERY: u64 = 10;
/// Bytes kept back in a file of the data directory for registry entries, log states and names, which must find room
/// even if another program has filled the disk: enough for the first states of some 8,000 partitions.
pub const DISK_RESERVE_BYTES: u64 = 32 << 20;
/// Time between checks of the free space, ms.
pub const DISK_CHECK_MS: u64 = 1_000;
/// A disk that has synced nothing else for this many checks of the free space syncs a probe file. An idle disk that
/// hangs, or that has recovered, is then noticed within seconds.
pub const DISK_PROBED_EVERY: u64 = 2;
/// Time between samples of the vitals, ms: short against the seconds after which the controller acts on them.
pub const VITALS_SAMPLE_MS: Millis = 250;
/// The typical duration of a sync is the median over this time, ms: long enough that one slow sync does not count.
pub const SYNC_WINDOW_MS: Millis = 5_000;
/// If no sync has ended within that window, the last one counts for this long, ms. A sync that takes longer is a stall.
pub const SYNC_KEPT_MS: Millis = 30_000;
/// Time between probes of each broker that shares a partition with this one, ms.
pub const PEER_PROBE_MS: Millis = 500;
/// Padding of a large probe. It fills a jumbo frame, and still fits into the first round trip of a TCP connection.
pub const PEER_PADDING_BYTES: usize = 9_216;
/// One in this many probes of a connection is large: under 1 KB a second for each peer.
pub const PEER_PROBES_PER_PADDING: u64 = 20;
/// Time for the answer to a probe, ms. Then the connection is replaced, because TCP would retransmit ever more rarely
/// and so be late to notice that the link is back.
pub const PEER_PATIENCE_MS: Millis = 1_000;
/// Silence after which a broker is reported as unreachable, ms. The controller acts only on longer ones, but needs the
/// short ones to tell which broker is at fault.
pub const PEER_SILENCE_MS: Millis = 2 * PEER_PROBE_MS;
/// Least time between two searches for the brokers that share a partition with this one, ms. A search may have to look
/// at all of its partitions.
pub const PEERS_SEARCH_MS: Millis = 2_000;
/// A round of a test of slow links sends the traffic of this time, ms. One that fails delays a heartbeat by about twice as much.
pub(crate) const LINK_TEST_ROUND_MS: Millis = 250;
/// Rounds at the full rate, so that a short burst allowance does not pass for bandwidth.
pub(crate) const LINK_TEST_FULL_ROUNDS: u32 = 8;
/// Its probes in flight to each broker: as many pushes as the window of a stream holds.
pub(crate) const LINK_TEST_PROBES: u64 = 16;
/// Time between two such tests, ms. Each fills the links for a few seconds at most.
pub(crate) const LINK_TEST_PAUSE_MS: Millis = 60_000;
/// A broker closes its connections once a shard has made no progress for this long, ms. By then its leaderships have
/// moved, and it knows whether its peers hang too.
pub const STUCK_MS: Millis = 3_000;
/// That time doubles with each relapse up to this, ms, so that a disk that stalls often does not keep making clients
/// reconnect. Clients give up by themselves after a minute.
pub const STUCK_MS_MAX: Millis = 48_000;
/// Relapses are forgotten after this time without one, ms.
pub const STUCK_FORGOTTEN_MS: Millis = 600_000;
/// Least time between two measurements of a replica's load, ms.
pub const LOAD_ROUND_MS: Millis = 2_000;
/// Replicas whose load a shard measures in one round of housekeeping: less than a millisecond's work.
pub const LOADS_PER_HOUSEKEEPING: usize = 1_000;
/// Time between two searches for deleted topics that would make room on a short disk, ms. A search may read a file for each of their
/// logs, and has to be repeated before the controller discards again.
pub const DISCARDABLE_CHECK_MS: Millis = 1_000;
/// Time over which byte rates are averaged, ms: a burst should not make the balancer move anything.
pub const LOAD_WINDOW_MS: Millis = 60_000;
/// A replica's size is reported again once it has changed by this many percent, and by this many bytes: well within the
/// balancer's tolerance.
pub const LOAD_SIZE_STEP: (u64, u64) = (2, 4_096);
/// The same for its byte rates, which vary more.
pub const LOAD_RATE_STEP: (u64, u64) = (10, 256);
/// Pause before small files that found no room on disk are written again, ms: as often as the free space is checked.
pub const STORE_RETRY_MS: u64 = 1_000;
/// Pause before a failed deletion of removed partitions is tried again, ms: it only costs disk space.
pub const REMOVAL_RETRY_MS: u64 = 10_000;
/// Files of removed partitions that are deleted between two syncs: those of about four small logs.
pub const REMOVAL_SLICE_FILES: usize = 16;
/// Their bytes, unless one file alone is larger. The time that a disk takes to discard blocks grows with their number.
pub const REMOVAL_SLICE_BYTES: u64 = 16 << 20;
/// The longest pause after such a slice, ms. A broker that stops waits for it.
pub const REMOVAL_PAUSE_MS_MAX: u64 = 1_000;
/// How long a shard purges partitions before it serves the others again, ms.
pub const PURGE_TURN_MS: u64 = 10;
/// The pause between two such turns, ms. It is short because a crash leaves the logs that still wait as strays.
pub const PURGE_PAUSE_MS: u64 = 5;
/// How far this broker's wall clock may be ahead of the controllers' before retention logs a warning, ms: well beyond the tolerance.
pub const RETENTION_UNBELIEVED_WARN_MS: i64 = 60_000;
/// Batches of checkpoints that wait to be written at most: one per shard, and some more. Others are dropped.
pub const CHECKPOINT_QUEUE: usize = 256;
/// Longest time between a heartbeat and its answer, ms, for which the answer's clock is used. The comparison may be
/// wrong by half of it.
pub const CLOCK_ANSWER_MS_MAX: Millis = 2_000;
/// A controller's clock is forgotten after this time without an answer, ms. Controllers answer several times a minute.
pub const CLOCK_HEARD_MS_MAX: Millis = 60_000;
/// This broker's clock is taken for wrong if it differs from the median of the cluster's clocks by more than this, ms.
/// With NTP, clocks differ by less, and so does the error of the comparison.
pub const CLOCK_TOLERANCE_MS: i64 = 10_000;
/// Time for foreign batches to be committed, ms: several times what a silent follower stays in the ISR.
pub const FOREIGN_APPEND_MS: Millis = 30_000;
/// Pause before a leader tries again to abort foreign transactions, ms. It lacks a lease or disk space, and readers wait meanwhile.
pub const FOREIGN_ABORT_RETRY_MS: Millis = 200;
/// Bytes of a tail that one step copies aside and syncs: some tens of milliseconds, after which other partitions get their turn.
pub const TAIL_COPY_STEP_BYTES: u64 = 4 << 20;
/// Steps of truncations and rewinds that one shard has under way, each on a thread. They mostly wait for syncs, which a disk combines.
pub const CUTS_PER_SHARD: usize = 8;
/// Steps of rewinds that begin in one turn of a shard. Requests get their turn in between.
pub const REWIND_STEPS_PER_TURN: usize = 4;
/// Batches whose headers a shard reads at a time in a search for commit markers: some milliseconds' work.
pub const END_SEARCH_STEP_BATCHES: usize = 512;
/// Steps of such searches for one message.
pub const END_SEARCH_STEPS_PER_MESSAGE: usize = 8;
/// Bytes that a shard reads for the backup before other requests get their turn: about a millisecond's work.
pub const EXTRACT_STEP_BYTES: usize = 1024 * 1024;
/// Partitions that it reads in such a step. Each may have to open a file.
pub const EXTRACT_STEP_PARTITIONS: usize = 256;
/// Days for which health mentions a truncated tail, after the day (UTC) on which it was truncated.
pub const RECENT_TAIL_DAYS: u64 = 1;
/// The same, counted from the beginning of its day, ms.
pub const TAIL_NOTED_MS: Millis = (RECENT_TAIL_DAYS + 1) * 86_400_000;
/// Least time for which health mentions such a tail or lost values, by the monotonic clock, ms: their day may come from a wrong clock.
pub(crate) const LOSS_NOTED_MS: Millis = 86_400_000;

/// How long reads may keep finding damage before the replica gives way to another, ms: enough to ask all replicas a few times.
pub const REPAIR_PATIENCE_MS: u64 = 30_000;
/// How long a replica waits for a search for a patch to end or, without a role, while no other can lead and one is away, ms. Brokers return
/// minutes apart after a power failure, but a log cannot be salvaged until it is set aside.
pub const REPAIR_PATIENCE_MS_MAX: u64 = 30 * 60_000;
/// Damage that no read has found for this long is forgotten, ms: longer than the pause between two attempts to compact a log.
pub const DAMAGE_FORGOTTEN_MS: u64 = 10 * 60_000;
/// Damaged places that a broker remembers as unmended. A disk with more is failing as a whole; of those it remembers only the logs.
pub const UNMENDED_MAX: usize = 1_000;
/// Most that one read for a damaged replica returns, bytes, unless a single batch is larger.
pub const REPAIR_READ_BYTES: usize = 256 * 1024;

/// Foreign batches of up to this size, in bytes, have their timestamps checked at once. Handing them to another thread would take longer.
pub(crate) const FOREIGN_INLINE_BYTES: usize = 16 << 10;
/// Notices of one kind that health gets with their partitions and offsets. Every heartbeat repeats them.
pub const NOTICE_EXAMPLES: usize = 3;
/// Ranges of offsets that one such notice names, for the same reason.
pub const NOTICE_RANGES: usize = 16;

/// Time between two looks at how busy the thread of a shard is, ms, while it takes writes. Each reads a small file in `/proc`.
pub(crate) const STRAIN_SAMPLE_MS: Millis = 100;
/// A shard is strained if its thread runs or waits for a core for more than this share of the time. Beyond it, most writes have to queue.
pub(crate) const STRAIN_PERCENT: u64 = 50;
/// Readers that catch up stop giving way to a shard this long after its last write, ms.
pub(crate) const PACE_LASTS_MS: Millis = 1_000;
/// The time that such readers have to take for a MiB when a shard becomes strained, microseconds: about what it costs to serve.
pub(crate) const PACE_US_PER_MIB_MIN: u64 = 1_000;
/// The most that this time grows to. It leaves them 31 MiB a second for each shard, which costs a few percent of a core.
pub(crate) const PACE_US_PER_MIB_MAX: u64 = 32_000;
/// A reader is catching up if it would need more than this many further answers to reach the end of a partition.
pub(crate) const CATCH_UP_ANSWERS: u64 = 4;
/// It gives way only while it has read this many times as many records as were written meanwhile, so that it does catch up.
pub(crate) const CATCH_UP_GAIN: i128 = 2;
/// Longest time for which one fetch gives way, ms: as long as clients let it wait for records by default.
pub(crate) const CATCH_UP_WAIT_MS_MAX: u64 = 500;
/// A reader is forgotten after this long without an answer that leaves it behind, ms. One that is so slow need not give way.
pub(crate) const CATCH_UP_FORGOTTEN_MS: u64 = 5_000;
/// Partitions that are remembered for all such readers together, in about 10 MB. Further ones make nobody wait.
pub(crate) const CATCH_UP_PARTITIONS_MAX: usize = 100_000;
/// The least that such a reader may get of a partition in one answer, bytes. A write waits about 0.1 ms behind it.
pub(crate) const CATCH_UP_PIECE_BYTES: u64 = 128 << 10;
/// A mirror gives way only while the partitions of a fetch lag by more than this, bytes, so that a burst of writes adds nothing to its RPO.
pub(crate) const MIRROR_BACKLOG_BYTES: u128 = 64 << 20;
/// Compaction takes this many times as long for a MiB as such readers, because it looks at every record. That leaves it 7 MiB a second.
pub(crate) const COMPACTION_COST_FACTOR: u64 = 4;
/// It may always read this many times as fast as compacted logs are written. With the default dirty ratio it reads each byte three times.
pub(crate) const COMPACTION_GAIN: u64 = 8;

/// Time between two steps of the disk's counter, in ms. A snapshot that is older is recognised. Each step takes two syncs.
pub const DISK_COUNTER_STEP_MS: u64 = 5_000;

/// The largest push of batches that a topic takes by default, bytes. It arrives in one frame.
pub(crate) const ORDINARY_PUSH_BYTES: usize = transport::limits::FRAME_BYTES_MAX as usize;
/// Least time between two reports that more of a larger one has arrived, ms: half of the lowest `replica.lag.max.ms`.
pub(crate) const ARRIVAL_REPORT_MS: Millis = 50;
/// Memory for what a broker sends to replicas that catch up, and as much for what its own receive, bytes: 28 streams with full credit.
pub const REPLICA_BUDGET_BYTES: usize = 256 << 20;
/// What each stream may have under way for them without a share of that, bytes. With ordinary batches, no replica ever stands still.
pub const REPLICA_FREE_BYTES: usize = 1_280 << 10;
/// How long a stream sends under one share, ms. Asking for the next costs a round trip.
pub const REPLICA_TURN_MS: Millis = 2_000;
/// Its turn ends early once it has had no use for the share for this long, ms: longer than a read from the disk takes.
pub(crate) const REPLICA_IDLE_MS: Millis = 100;
/// A stream loses its share if no further MiB arrives for this long, ms. A connection that is dead has usually ended by then.
pub const REPLICA_STALL_MS: Millis = 30_000;
/// Memory for each entry in a list of producers, bytes.
pub(crate) const DELETED_BATCH_BYTES: usize = 48;
/// Links are tested with the highest traffic of this time, ms: a week, so that a quiet weekend does not let them pass.
pub const LINK_PEAK_KEPT_MS: Millis = 7 * 86_400_000;
/// Failed tests after which the padding leaves room for what the followers get from other leaders. Dips in that have had their chance by then.
pub(crate) const LINK_FULL_TESTS: u32 = 10;
