//! Limits and timers of the client library, and the defaults of the options in [`crate::config`].

use protocol::batch::Limits;
use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;

/// For building and reading batches: the limits of the format. A topic's own limit is compared after compression, so that a batch that is
/// too large can still be read and split; it may also have been higher when a batch was stored.
pub(crate) fn of_format() -> Limits {
    Limits::with_max_batch_bytes(MAX_BATCH_BYTES_CEILING)
}

/// Default of `linger.ms`: how long an open batch waits for more records. Kafka's own default since 4.0.
pub const LINGER_MS: u64 = 5;

/// Default of `batch.size`, in bytes before compression: frames of this size cost a fifth less CPU than frames of 16
/// KiB, and four of them fit the default `max.message.bytes`.
pub const BATCH_BYTES: usize = 256 * 1024;

/// Default of `buffer.memory`, in bytes: some 250 full batches, a second of traffic at 64 MB/s.
pub const BUFFER_MEMORY_BYTES: usize = 64 * 1024 * 1024;

/// Smallest `buffer.memory`: one record of the largest default size must fit.
pub const BUFFER_MEMORY_BYTES_MIN: usize = 64 * 1024;

/// Default of `delivery.timeout.ms`: Kafka's; long enough for an operator to bring a rack back.
pub const DELIVERY_TIMEOUT_MS: u64 = 120_000;

/// How long a change of users, ACLs or quotas waits for every broker to apply it, in ms.
pub const APPLIED_EVERYWHERE_MS_MAX: u32 = 5_000;

/// Default of `request.timeout.ms`: longest wait for one answer.
pub const REQUEST_TIMEOUT_MS: u64 = 30_000;

/// Default of `max.block.ms`: longest wait of `send` for buffer room or for a topic's routing.
pub const MAX_BLOCK_MS: u64 = 60_000;

/// Default of `max.in.flight` for a producer that is not idempotent, batches per partition: 1 keeps order under retries.
pub const MAX_IN_FLIGHT: usize = 1;

/// Largest `max.in.flight` of an idempotent producer, and its default: a broker remembers this many of a producer's batches to
/// detect duplicates. With batches of the default size that allows 64 MB/s for each partition if an acknowledgement takes 20 ms.
pub const IDEMPOTENT_IN_FLIGHT: usize = 5;

/// Default of `transaction.timeout.ms`: Kafka's.
pub const TRANSACTION_TIMEOUT_MS: u64 = 60_000;

/// Largest `transaction.timeout.ms` that a cluster can permit. Brokers refuse more than their `transaction.max.timeout.ms`.
pub const TRANSACTION_TIMEOUT_MS_MAX: u64 = i32::MAX as u64;

/// Largest `max.in.flight`: beyond it a partition's leader is the bottleneck, not the round trip.
pub const MAX_IN_FLIGHT_CEILING: usize = 64;

/// Default of `retry.backoff.ms`: first pause before a retry. Small, because a failover takes a few hundred ms.
pub const RETRY_BACKOFF_MS: u64 = 10;

/// Default of `retry.backoff.max.ms`: pauses double up to here; the cost of asking five times a second is nil.
pub const RETRY_BACKOFF_MAX_MS: u64 = 200;

/// Default of `metadata.max.age.ms`: routing is fetched again at this age even if nothing failed, to find new partitions.
pub const METADATA_MAX_AGE_MS: u64 = 60_000;

/// Least time between two routing refreshes, in ms: many partitions fail at once when a broker dies.
pub const REFRESH_PAUSE_MS: u64 = 10;

/// Clusters to which links can lead one producer or consumer, including its first. Each costs a task and a copy of the routing.
pub const CLUSTERS_MAX: usize = 64;

/// Deleted links whose last turn one producer or consumer remembers, to recognise a former owner that has not heard of the deletion.
pub const DELETED_LINKS_MAX: usize = 1_024;

/// Longest wait for one node's routing answer, in ms; the answer comes from memory.
pub const ROUTING_TIMEOUT_MS: u64 = 2_000;

/// After this many ms without a routing answer the next node is asked too: a stopped process accepts
/// connections and never answers.
pub const ROUTING_HEDGE_MS: u64 = 150;

/// If a produce or fetch request is not answered within this many ms (beyond the wait it asked for), the client checks
/// whether there is a newer leader, and goes there. This covers stopped processes and cut networks.
pub const STALL_MS: u64 = 500;

/// How often unanswered requests are checked for stalls and deadlines, in ms.
pub const STALL_TICK_MS: u64 = 100;

/// How long requests for a topic that brokers do not know are repeated, in ms: a new topic reaches all brokers within
/// moments, and a deleted one must not hold up its producer for `delivery.timeout.ms`.
pub const UNKNOWN_TOPIC_PATIENCE_MS: u64 = 2_000;

/// Number of requests that may be queued in a produce stream. Further batches wait outside it, where they can still be sent to a
/// new leader.
pub const STREAM_QUEUE: usize = 4;

/// Default of `fetch.max.wait.ms`: how long a broker holds a fetch that has nothing to return.
pub const FETCH_MAX_WAIT_MS: u64 = 500;

/// Default of `fetch.min.bytes`.
pub const FETCH_MIN_BYTES: usize = 1;

/// Default of `fetch.max.bytes`, per answer.
pub const FETCH_MAX_BYTES: usize = 8 * 1024 * 1024;

/// Default of `max.partition.fetch.bytes`, per partition of an answer. A larger batch is returned alone.
pub const PARTITION_FETCH_BYTES: usize = 1024 * 1024;

/// Default of `queued.max.bytes`: fetched bytes that wait for the application, all partitions together.
pub const QUEUED_MAX_BYTES: usize = 32 * 1024 * 1024;

/// Concurrent fetch requests to one broker, for the topics of one link or of none. Further partitions wait for the next request.
pub const FETCHES_PER_BROKER: usize = 4;

/// Largest `fetch.max.bytes`: together with the largest batch, an answer fits
/// `transport::limits::FETCH_MESSAGE_BYTES_MAX`.
pub const FETCH_MAX_BYTES_CEILING: usize = 16 * 1024 * 1024;

/// Default of `auto.commit.interval.ms`, as in Kafka. After a crash, the records of up to this interval are read again.
pub const AUTO_COMMIT_INTERVAL_MS: u64 = 5_000;

/// A group member logs a warning if it has waited this many ms for the committed offsets. An open transaction may be holding them.
pub const COMMITTED_REPORTED_MS: u64 = 3_000;

/// Default of `max.poll.interval.ms`: Kafka's. Also how long a coordinator waits for a member that has to give up partitions.
pub const MAX_POLL_INTERVAL_MS: u64 = 300_000;

/// Longest wait for one answer of a group's coordinator, in ms: several times what it takes to write to its log. Then any broker is asked
/// who coordinates the group.
pub const COORDINATOR_TIMEOUT_MS: u64 = 5_000;

/// How many redirects a request to a coordinator follows. During a change of leaders, two brokers may name each other.
pub const COORDINATOR_HINTS_MAX: usize = 3;

/// How long a member keeps trying to join while its `group.instance.id` is in use, in ms, unless `request.timeout.ms` is longer.
/// The id may be held by its own previous process, whose session expires after 45 s by default.
pub const INSTANCE_PATIENCE_MS: u64 = 60_000;

/// Least time between two heartbeats of a member, in ms, whatever its coordinator says.
pub const HEARTBEAT_INTERVAL_MS_MIN: u64 = 100;

/// Offsets in one request to commit: some 300 KB.
pub const COMMITTED_TOGETHER: usize = 5_000;

/// Default of `--timeout`, in ms: long enough for several controller failovers.
pub const CLI_TIMEOUT_MS: u64 = 10_000;

/// Longest wait for a request to one particular node, in ms; the answer comes from memory.
pub const ADMIN_ATTEMPT_MS: u64 = 3_000;

/// An administrative request is not repeated with less than this many ms left: the outcome of a repeat that is cut short is
/// unknown, while that of the attempt before is certain.
pub const ADMIN_LEAST_ATTEMPT_MS: u64 = 500;

/// How long `topic create` waits for every partition to have a leader, in ms.
pub const LEADERS_WAIT_MS: u64 = 10_000;

/// Groups whose offsets `group lag` asks for at a time.
pub const GROUPS_ASKED_TOGETHER: usize = 64;

/// How long a list of groups or transactions waits for a missing coordinator, ms: a handover takes far less.
pub const LISTING_PATIENCE_MS: u64 = 2_000;
/// Transactions that `txn list` asks about at a time.
pub const TRANSACTIONS_ASKED_TOGETHER: usize = 64;

/// Members that `group reset-offsets` names when it refuses. The rest is counted.
pub const MEMBERS_NAMED_MAX: usize = 10;

/// Pause between two checks while waiting for the cluster to reach some state, in ms.
pub const POLL_PAUSE_MS: u64 = 50;
/// Topics that one line of `seawall dc status` names, unless a site was asked for: as many as fit a terminal's line.
pub const TOPICS_SHOWN_MAX: usize = 5;

/// Longest line that `seawall produce` takes, in bytes; a longer one is an error, not a split record.
pub const LINE_BYTES_MAX: usize = 100 * 1024 * 1024;

/// `buffer.memory` of `seawall produce`, in bytes, unless an option sets it: the longest line fits.
pub const CLI_BUFFER_MEMORY_BYTES: usize = LINE_BYTES_MAX + 1024 * 1024;

/// Pause before a partition without a leader is tried again, in ms: a failover takes a few hundred.
pub const LEADERLESS_PAUSE_MS: u64 = 50;

/// How long records without a key avoid a partition after a write to it failed, in ms. Then some of them try it again.
pub const AVOID_PARTITION_MS: u64 = 5_000;

/// If writes to a partition fail for this many ms, waiting records without a key move to other partitions. A change of
/// leaders takes less.
pub const LEAVE_PARTITION_MS: u64 = 500;

/// How long the client looks for another leader before it accepts the offsets of a leader without a lease, in ms. A broker
/// that was cut off learns within a session timeout (2 s) whether it still leads; without any controller nobody can know.
pub const UNLEASED_PATIENCE_MS: u64 = 4_000;

/// How long the client waits beyond a produce request's timeout, in ms, so that the broker's own timeout error can arrive.
pub const ANSWER_GRACE_MS: u64 = 500;

/// Longest sleep of an idle sender or fetcher, in ms. Nothing depends on it, since all events wake them.
pub const IDLE_MS: u64 = 60_000;

/// Number of moves whose progress `partition status` and `broker drain` ask the leaders about. The others are listed without.
pub const MOVES_MEASURED_MAX: usize = 200;

/// How often the progress of moves is measured, in ms.
pub const MOVE_LOOK_MS: u64 = 1_000;
/// Partitions that one request unpins: well below the number of moves that controllers accept in one.
pub const UNPINS_PER_REQUEST: usize = 1_000;

/// How often a command that waits prints its progress if there is no terminal, in ms. More lines would flood a log.
pub const PROGRESS_LINE_MS: u64 = 10_000;

/// Characters of a progress bar. With its text it should fit into a line of 80.
pub const PROGRESS_BAR_WIDTH: usize = 20;

/// A controller counts as active if a majority has answered it within this many ms: several heartbeats at any setting.
pub const LEAD_CONFIRMED_MS: i64 = 5_000;

/// How long a diagnosis waits for the active controller before it also asks brokers what they know, and the least time between two
/// rounds of that, in ms. A healthy cluster answers sooner.
pub const INSPECTION_DELAY_MS: u64 = 200;

/// Longest wait for one round of brokers' inspections, in ms. A broker needs 600 ms for nodes that are silent.
pub const INSPECTION_ROUND_MS: u64 = 1_000;

/// How long no controller must be active before a diagnosis says so, in ms: longer than an election, and short enough that one more
/// round ends within three seconds.
pub const OUTAGE_CERTAIN_MS: u64 = 1_500;

/// Longest wait for controllers to say whether they are sealed, in ms: what the inspections leave of three seconds.
pub const SEAL_SURVEY_MS: u64 = 300;

/// Bootstrap addresses that one round of inspections asks, and brokers that it asks besides. Each of them asks every node.
pub const INSPECTED_MAX: usize = 12;

/// Elections that `partition elect --unclean` has in flight, so that the controller commits many in one batch.
pub const ELECTIONS_AT_ONCE: usize = 64;

/// Topics that the notice about a change that deletes records names. The rest is counted.
pub const DELETION_NAMED_MAX: usize = 10;

/// Number of partitions that `cluster health` names for each problem. The rest is counted.
pub const HEALTH_NAMED_MAX: usize = 5;

/// Longest wait for one node's answer to `quorum recover`, in ms: a controller reads the end of its log for it.
pub const RECOVERY_TIMEOUT_MS: u64 = 5_000;

/// How long `dc status --check` waits for a current forecast, ms. Any change of metadata makes a forecast outdated.
pub const FORECAST_PATIENCE_MS: u64 = 10_000;

/// How long `dc failover` waits for a node to answer its survey, ms. A lost site is often silent, so this wait is part of every failover.
pub const FAILOVER_SURVEY_MS: u64 = 1_500;

/// How long `dc failover` watches a quorum that still seems to work while some controllers are silent, ms. It may have stopped a moment ago.
pub const FAILOVER_DOUBT_MS: u64 = 3_000;

/// How long `dc failover` waits for each step, and then for the survivors to join, ms. Both take seconds with the largest metadata.
pub const FAILOVER_STEP_MS: u64 = 30_000;

/// Time between two surveys while `dc failover` waits, ms.
pub const FAILOVER_POLL_MS: u64 = 200;

/// Time between two questions about a switch of a link, ms. Writes wait for the switch, and scripts for the command.
pub const LINK_POLL_MS: u64 = 100;

/// How long a switch may be missing from its link's description before the client stops waiting for it, ms: longer than a former
/// coordinator may go on answering.
pub const LINK_SWITCH_UNSEEN_MS: u64 = 10_000;

/// Default timeout of the commands that change a link, ms. They wait for the other cluster, and the broker's own error for a peer that
/// does not answer has to arrive first.
pub const LINK_COMMAND_MS: u64 = 30_000;

/// Partitions that the table of a switch lists. The JSON has all that the coordinator reports.
pub const LINK_OUTCOMES_SHOWN_MAX: usize = 50;

/// Default timeout of the commands that start, stop, pin or restore a backup, ms. They wait for the store, and the broker's own error for
/// a store that does not answer has to arrive first.
pub const BACKUP_COMMAND_MS: u64 = 130_000;

/// Time between two questions about a restore, ms. The cluster's own figures change no more often.
pub const RESTORE_POLL_MS: u64 = 250;

/// How long a restore may be missing from the backup's description before the client stops waiting for it, ms: longer than a broker that
/// still serves may be behind with the metadata.
pub const RESTORE_UNSEEN_MS: u64 = 30_000;

/// How long a critical problem of a restore must last before the client stops waiting, ms. One that was just cured is reported for a
/// little longer.
pub const RESTORE_STUCK_MS: u64 = 15_000;

/// Number of nodes that `quorum recover` asks at most: every controller and broker of a large cluster.
pub const RECOVERY_NODES_MAX: usize = 1_000;

/// `quorum recover` refuses if a node has heard from an active controller within this many ms: it may still be running. An
/// election takes less.
pub const RECOVERY_QUIET_MS: u64 = 5_000;

/// Size of the largest `server.properties`, in bytes. Kafka's own example, which is mostly comments, has 7 kB.
pub const PROPERTIES_BYTES_MAX: u64 = 1 << 20;
