//! Limits and waits of the decisions, each with its reason. None of them can be configured.

use protocol::ids::Millis;
use protocol::metadata::batch::BATCH_BYTES_MAX;

/// Bytes of facts in one batch: the limit of an entry, less 64 KiB for its framing and for low estimates.
pub const BATCH_FACT_BYTES_MAX: usize = BATCH_BYTES_MAX - (64 << 10);
/// Partitions that the background work of one batch may change. Applying them takes about 20 ms, during which
/// heartbeats wait.
pub const WORK_PARTITIONS_MAX: usize = 5_000;
/// Partitions that the background work of one batch examines, changed or not.
pub const WORK_SCAN_MAX: usize = 20_000;
/// Registered brokers. Limited because every batch checks each of them.
pub const BROKERS_MAX: usize = 1_000;
/// Data directories of one broker. A broker uses only one; the others are reserved for future use.
pub const DIRECTORIES_MAX: usize = 16;
/// Listeners of one broker for applications, besides the first: one for each network or method of authentication.
pub const LISTENERS_MAX: usize = 16;
/// Partitions of one topic. With three replicas each, they can be created in one batch.
pub const TOPIC_PARTITIONS_MAX: u32 = 10_000;
/// Partitions of all live topics. The controller's decisions have been measured up to this number.
pub const CLUSTER_PARTITIONS_MAX: usize = 200_000;
/// Replicas of one partition, as for the config `default.replication.factor`.
pub const REPLICATION_MAX: u32 = 32;
/// Partitions that one election request decides on.
pub const ELECTIONS_MAX: usize = 5_000;
/// How long a broker must have been active before leadership returns to it. Without this wait, a broker in a restart
/// loop would interrupt its partitions each time.
pub const PREFERRED_HOLD_MS: Millis = 30_000;
/// A leader that misses a batch of metadata for this many session timeouts gives way even to a broker that lagged recently.
pub const FAR_BEHIND_SESSIONS: u64 = 5;
/// How long a stall, a broken link, or a full disk must last before the broker is avoided. The session timeout applies instead if
/// it is longer. Healthy disks pause for up to a second, and leaders must move before `replica.lag.max.ms` makes them shrink their ISRs.
pub const UNWELL_AFTER_MS_MIN: Millis = 2_000;
/// A broker or a data centre is taken back once it has been well for this many times as long as it takes to be avoided. A fault that goes
/// on shows again well within that time.
pub const UNWELL_HOLD_FACTOR: Millis = 5;
/// How often relapses can double that time: up to about ten minutes, so that a repaired broker is not kept out for hours.
pub const UNWELL_HOLD_DOUBLINGS_MAX: u32 = 6;
/// Trouble counts as a relapse if it begins this soon after the broker or data centre was taken back: several times the longest hold.
pub const RELAPSE_WINDOW_MS: Millis = 3_600_000;
/// Syncs that are faster than this never count as slow. Moving leaders would cost clients more than it saves.
pub const SLOW_SYNC_MS: Millis = 200;
/// A slow disk is avoided after this many times as long as a hanging one. Brokers report the median of their last five seconds, so it takes
/// that long to see whether all disks have become slow.
pub const SLOW_DISK_WAIT_FACTOR: Millis = 3;
/// How many times slower than the others a disk must be to stand out. Uneven load alone explains a factor of two or three.
pub const SLOW_DISK_FACTOR: Millis = 5;
/// How long a stall that brokers share, or that cannot be compared with others, is only a note in health. Snapshots and the failovers of
/// storage systems pause disks for some seconds, and clients wait longer than this before they give up.
pub const SHARED_STALL_NOTED_MS: Millis = 10_000;
/// Partitions of each broker that are examined to find out with whom it replicates. This is repeated for as long as a link is broken.
pub const LINK_SAMPLE_MAX: usize = 64;
/// How often stalled partitions are examined: several times between two reports of a replica's load.
pub const SLOW_LINK_CHECK_MS: Millis = 500;
/// A leader with slow links gives way after this many times as long as a hanging one. That is longer than the default of
/// `replica.lag.max.ms`, so other leaders with the same trouble have dropped their followers by then.
pub const SLOW_LINK_WAIT_FACTOR: Millis = 3;
/// Stalls that are closer together than this count as the same trouble. A successor that is as slow shows that well within this time.
pub const SLOW_LINK_GAP_MS: Millis = 60_000;
/// How long a broker with slow links leads nothing: ten times as long as writes wait if it is tried again too early.
pub const SLOW_LINK_HOLD_MS: Millis = 120_000;
/// How often relapses can double that time: up to about half an hour, which is within [`RELAPSE_WINDOW_MS`].
pub const SLOW_LINK_DOUBLINGS_MAX: u32 = 4;
/// Stalled partitions that are followed at once: a few milliseconds of work. The busiest stall first, and the rest catch up once those
/// have moved.
pub const STALLS_MAX: usize = 4_096;
/// By this time a leader has reported the size at which a busy log stopped growing. It measures every 2 s, and reports when the rate has
/// fallen by a tenth, which takes up to three measurements.
pub const STALL_SIZE_KNOWN_MS: Millis = 10_000;
/// A stalled log that was not seen at rest within this time counts as growing. The rate of one at rest is reported every few seconds.
pub const STALL_REST_KNOWN_MS: Millis = 30_000;
/// Partitions that a slow leader drains at one time. Every answer to its heartbeats names them.
pub const DRAINING_PARTITIONS_MAX: usize = 1_000;
/// How long the first brokers of a cluster that starts as a whole wait for the others, before those count as gone.
pub const CLUSTER_START_MS: Millis = 10_000;
/// A degraded rule asks for at least this many replicas, unless the full rule asks for fewer. One disk is never enough.
pub const DEGRADED_REPLICAS_MIN: usize = 2;
/// Partitions whose leader, ISR and rule one batch reviews. A review costs about as much as a change.
pub const REVIEW_SCAN_MAX: usize = 5_000;
/// Time between two checks for partitions whose leader is not the preferred replica.
pub const PREFERRED_CHECK_MS: Millis = 5_000;
/// Leaderships that one check moves back to preferred replicas. Each move briefly interrupts its partition.
pub const PREFERRED_MOVES_MAX: usize = 100;
/// In a cluster with more partitions than this, checks that move leaders follow each other sooner, in proportion. So a third of all
/// leaderships return in about three minutes at most, and no larger share of the partitions is interrupted at a time.
pub const PREFERRED_PACE_PARTITIONS: u64 = 10_000;
/// Partitions that one check for preferred leaders examines. The next check continues where it stopped.
pub const PREFERRED_SCAN_MAX: usize = 5_000;
/// Time between two checks for deleted topics to purge.
pub const PURGE_CHECK_MS: Millis = 1_000;
/// Time between two rounds of discarding deleted topics because a disk is short of space. In between, brokers remove
/// the data of the last round and report their free space.
pub const ROOM_CHECK_MS: Millis = 3_000;
/// Topic ids in one error message.
pub const IDS_NAMED_MAX: usize = 10;
/// Topics purged or discarded in one batch. Limited because every broker then removes their directories.
pub const PURGES_MAX: usize = 100;
/// Losses of a broker or a data centre that the explanation of one partition covers.
pub const VERDICTS_MAX: usize = 64;
/// Steps in which a forecast lets one session timeout pass after a loss. Each examines the affected partitions again.
pub const FORECAST_STEPS: u64 = 4;
/// Batches in one step of a forecast: many times what the largest cluster needs. It only guards against work that never ends.
pub const FORECAST_BATCHES_MAX: usize = 1_000;
/// Topics that are named for one effect of the loss of one site.
pub const SITE_TOPICS_NAMED_MAX: usize = 1_000;
/// Topics that are named for one effect in one reply, shared among its sites. This keeps the reply below 3 MiB.
pub const SITE_TOPICS_LISTED_MAX: usize = 2_000;
/// Partitions named when a broker cannot be stopped or removed.
pub const PARTITIONS_NAMED_MAX: usize = 5;
/// ISR proposals in one request. A leader with more of them sends several.
pub const ALTERATIONS_MAX: usize = 10_000;
/// Commands in one batch. Limited because heartbeats wait while a batch is being decided.
pub const COMMANDS_MAX: usize = 1_000;
/// A batch takes no further command once its commands have named or changed this many partitions. The limit on a batch's bytes allows
/// over ten times as many, and heartbeats would wait for longer than a lease.
pub const COMMAND_PARTITIONS_MAX: usize = 5_000;
/// Commands in one batch that may scan many partitions without writing anything, such as dry runs. The limit on a batch's bytes does not
/// bound them, and heartbeats wait meanwhile.
pub const READ_ONLY_SCANS_MAX: usize = 8;
/// Partitions that one request may move.
pub const MOVES_MAX: usize = 5_000;
/// The controller starts no moves for drains or for changes of a replication factor while this many moves are in
/// progress. Even with tiny partitions, 50 concurrent moves are enough to hide the latency of the round trips.
pub const DRAIN_MOVES_MAX: usize = 50;
/// Time between two checks for replicas on draining brokers. It is short because it limits the speed of a drain of many
/// small partitions.
pub const DRAIN_CHECK_MS: Millis = 100;
/// Time until the next check if no replica on a draining broker could move.
pub const DRAIN_BLOCKED_MS: Millis = 5_000;
/// How long the target broker of a move may be silent before the move is redirected to another one: longer than a restart takes.
pub const MOVE_REDIRECT_MS: Millis = 60_000;
/// A broker's outages count as one until it has been active for this long. One that stays up longer gets on with its copies.
pub const OUTAGE_GAP_MS: Millis = 60_000;
/// After outages of this length, a broker's moves are redirected even if it is never silent for long: enough for a few restarts in a row.
pub const OUTAGES_REDIRECT_MS: Millis = 180_000;
/// Time between two checks of topics whose replication factor is being changed. Each check examines all their
/// partitions.
pub const REPLICATION_CHECK_MS: Millis = 500;

/// Pause between two passes over what restores have deferred, ms. Each looks at all configs, and brokers join rarely.
pub const DEFERRED_CHECK_MS: Millis = 5_000;

/// Topics whose deferred settings are tried at a time. Each attempt costs as much as the command.
pub const DEFERRED_TOPICS_MAX: usize = 16;
/// Time between two steps of a pass that checks the observers of all partitions.
pub const OBSERVER_CHECK_MS: Millis = 200;
/// Time between two such passes. Only clusters that have observers repeat them.
pub const OBSERVER_PASS_MS: Millis = 2_000;
/// Partitions that one step examines. Limited because each may have to be compared with every broker.
pub const OBSERVER_SCAN_MAX: usize = 2_000;
/// Partitions whose observers one step changes. Each new observer copies its whole partition.
pub const OBSERVER_CHANGES_MAX: usize = 20;
/// A broker gets no further observer while it has this much left to copy: enough to keep it busy until the next pass.
pub const OBSERVER_BACKLOG_BYTES: u64 = 1 << 30;
/// A new observer that has not gained on its leader for this long holds up no others. Compaction can keep it smaller than the leader.
pub const OBSERVER_STALL_MS: Millis = 60_000;
/// An observer that lacks less than this share of its partition has caught up. Brokers report sizes only in steps of 2 %.
pub const OBSERVER_BEHIND_PERCENT: u64 = 5;
/// How long a new controller waits for a partition's size before it adds observers without knowing it. Brokers measure every 2 s.
pub const OBSERVER_SIZE_WAIT_MS: Millis = 5_000;
/// Smaller partitions are placed by the brokers' numbers of replicas alone, or all of them would go to the emptiest disk.
pub const PLACEMENT_BYTES_MIN: u64 = 16 << 20;
/// Partitions named in the reply to a change of the replication factor.
pub const REPLICATION_LISTED_MAX: usize = 1_000;
/// Replicas examined to describe all drains, which takes some tens of milliseconds.
pub const DRAIN_COUNTED_MAX: usize = 200_000;
/// Replicas that one check of draining brokers examines. Limited because each may have to be compared with every
/// broker.
pub const DRAIN_SCAN_MAX: usize = 1_000;
/// Moves, and replicas that cannot move, named in one reply.
pub const MOVES_LISTED_MAX: usize = 5_000;
/// The balancer relieves a disk that is fuller than this, and no repair fills one further.
pub const BALANCE_DISK_MAX_PERCENT: u64 = 80;
/// A disk is relieved down to this, and neither relieving nor evening out fills one further. The gap to the limit keeps replicas from
/// going back and forth.
pub const BALANCE_DISK_TARGET_PERCENT: u64 = 75;
/// How far copies may fill a file system that several brokers share. There a move needs its space only until it has ended.
pub const BALANCE_SHARED_DISK_PERCENT: u64 = 95;
/// Smaller replicas are not moved to relieve a disk, because that would gain next to nothing.
pub const BALANCE_RELIEF_BYTES_MIN: u64 = 1 << 20;
/// How long a broker may take to delete a replica that has moved away, and to report the space as free.
pub const BALANCE_DELETION_MS: Millis = 30_000;
/// How long a broker must have been active before repairs copy to it. Brokers that start together should all be there by then.
pub const BALANCE_REPAIR_SETTLE_MS: Millis = 5_000;
/// How long a repair waits for a spare broker before it is reported as stuck. An ordinary restart takes less.
pub const BALANCE_SPARE_STUCK_MS: Millis = 120_000;
/// How long a repair waits for a spare broker before it takes an observer, unless `broker.gone.ms` is longer. A broker that keeps
/// restarting never counts as gone. An observer stays a replica for good, so the operator first gets time to act on the report.
pub const BALANCE_SPARE_WAIT_MS: Millis = 300_000;
/// How long every broker must have been active before the load is evened out, so that one plan fills all brokers that are added together.
pub const BALANCE_SETTLE_MS: Millis = 20_000;
/// How long leaders must stay uneven before they are changed. Brokers average their rates over about this long.
pub const BALANCE_HOLD_MS: Millis = 60_000;
/// A broker that is within this fraction of its fair share starts no evening out.
pub const BALANCE_TOLERANCE: f64 = 0.10;
/// Traffic this close to the fair share is not worth a copy, and a copy for the sake of traffic leaves the disks this close to theirs. It
/// is below the tolerance, so that neither sets off the other.
pub const BALANCE_NEARLY_EVEN: f64 = 0.07;
/// Evening out starts only if it brings some broker closer to its fair share by this fraction.
pub const BALANCE_GAIN_MIN: f64 = 0.05;
/// Once started, evening out goes on until brokers differ by about this fraction. That is far inside the tolerance, so the cluster then
/// stands still.
pub const BALANCE_MARGIN: f64 = 0.03;
/// The fraction by which a measured load may be wrong without turning a good move into a bad one.
pub const BALANCE_NOISE: f64 = 0.2;
/// How much the numbers of replicas and leaders count beside bytes and traffic, which are what really loads a broker.
pub const BALANCE_COUNT_WEIGHT: f64 = 0.1;
/// A broker's fair share of bytes counts as at least this much, so that nearly empty clusters stand still.
pub const BALANCE_BYTES_FLOOR: u64 = 128 << 20;
/// The same for its leaders' traffic, in bytes a second.
pub const BALANCE_TRAFFIC_FLOOR: u64 = 256 << 10;
/// The same for its replicas and its leaderships: with the tolerance, three more or fewer than the mean never matter.
pub const BALANCE_COUNT_FLOOR: u64 = 32;
/// A larger size or rate of one replica counts as this much, so that sums over all replicas cannot overflow.
pub const BALANCE_LOAD_MAX: u64 = 1 << 46;
/// Up to this many replicas, placements of the same rank survive the same failures, and the planner need not work that out.
pub const BALANCE_SHAPE_REPLICAS_MAX: usize = 4;
/// Passes over all partitions in one search. Hardly anything changes after the first few.
pub const BALANCE_SWEEPS_MAX: usize = 12;
/// The busiest partitions for which the planner tries a leader that is worse at first. Others are too small to be in the way.
pub const BALANCE_DETOURS_MAX: usize = 32;
/// Limits those partitions times all partitions, because each try passes over all of them.
pub const BALANCE_DETOUR_VISITS_MAX: usize = 50_000;
/// By how much such a try must lower the cost: as much as levelling two brokers that are 6 % apart.
pub const BALANCE_DETOUR_GAIN_MIN: f64 = 0.002;
/// The balancer begins no copy while this many moves are copying. It is below [`DRAIN_MOVES_MAX`], so that a drain can still start.
pub const BALANCE_MOVES_MAX: usize = 40;
/// Evening out begins no copy from or to a broker that is sending or receiving this many. More would only share the same throttle.
pub const BALANCE_COPIES_PER_BROKER: usize = 2;
/// The same for repairs. It is higher, so that a repair never waits for evening out.
pub const BALANCE_REPAIRS_PER_BROKER: usize = 4;
/// Evening out takes this long to get through partitions that carry all of a cluster's traffic. A step delays a partition's records for up
/// to half a second, in which clients back off twice. So at most one record in 200 is delayed, and the producers' p99 does not show it.
pub const BALANCE_PACE_MS: Millis = 100_000;
/// The longest rest after one step, so that a very busy partition does not hold up the others for minutes.
pub const BALANCE_REST_MAX_MS: Millis = 20_000;
/// How much rest evening out can save up: the time between two plans.
pub const BALANCE_CREDIT_MS: Millis = 2_000;
/// Leaders that the balancer changes at a time. Each change briefly interrupts its partition.
pub const BALANCE_LEADER_CHANGES_MAX: usize = 5;
/// Brokers or partitions named in one line of the balancer's status.
pub const BALANCE_NAMED_MAX: usize = 5;
/// Moves in progress that the balancer's status lists. `partition status` lists more.
pub const BALANCE_MOVING_LISTED_MAX: usize = 100;
/// How long a restarted replica waits for another member of the ELR to compare logs with, if the partition could take writes without
/// that one. Brokers that start together are back within this time of each other.
pub const COMPARISON_WAIT_MS: Millis = 30_000;
/// The same for a replica outside the ELR, which may have been gone for long, and for any replica once two members are back.
pub const COMPARISON_WAIT_MS_MIN: Millis = 10_000;
/// The same if `acks=all` would be refused anyway, or that replica's broker has begun to come back: enough for a machine to boot.
pub const COMPARISON_WAIT_MS_MAX: Millis = 120_000;
/// Time between two checks for partitions to recover under `unclean.recovery.policy=longest`.
pub const UNCLEAN_CHECK_MS: Millis = 500;
/// Partitions that one check for unclean recovery decides on.
pub const UNCLEAN_MAX: usize = 1_000;
/// For how long health mentions an unclean election: whoever comes to work the next day still sees it.
pub const UNCLEAN_SHOWN_MS: Millis = 86_400_000;
/// Silence after which a controller is reported as down. The maximum election timeout applies instead if it is longer.
/// A running controller answers several Raft heartbeats a second.
pub const CONTROLLER_SILENT_MS: Millis = 3_000;
/// Silence after which a controller's state is reported as unknown. The maximum election timeout applies instead if it
/// is longer. A busy machine can delay a few heartbeats.
pub const CONTROLLER_SUSPECT_MS: Millis = 500;
/// Silence of the coordinator of cluster links after which that is reported. A new one is elected and has loaded its log well before.
pub const LINK_SILENT_MS: Millis = 15_000;
/// Silence of the archivist after which that is reported. Another one is appointed and has begun to report well before.
pub const BACKUP_SILENT_MS: Millis = 15_000;
/// Age of the newest complete cut above which the backup counts as behind, unless three intervals are longer. A healthy one is seconds old.
/// It is also the time that the backup gets for a cut when deletions wait for it again.
pub const BACKUP_BEHIND_MS: Millis = 60_000;
/// Deletions stop waiting for a backup that is behind when a disk has less than this free, in percent: before the disk counts as almost full.
pub const BACKUP_YIELD_FREE_PERCENT: u64 = 15;
/// They wait again for a backup that is still behind when all disks have this much free. The gap keeps that from changing all the time.
pub const BACKUP_RESUME_FREE_PERCENT: u64 = 20;
/// For how long there must have been room before they do. A new controller has heard from all brokers by then.
pub const BACKUP_RESUME_MS: Millis = 10_000;
/// Raft entries by which a controller may lag before that is reported: about a second of steady changes.
pub const CONTROLLER_LAG_MAX: u64 = 1_000;
/// Partitions named in one finding about the cluster's health.
pub const HEALTH_NAMED_MAX: usize = 5;
/// Topics named in one finding about survival goals. Each may need a command of its own, so there are more than of partitions.
pub const HEALTH_TOPICS_NAMED_MAX: usize = 20;
/// Largest tolerated difference between wall clocks: far more than the error of NTP plus the delay of a report.
pub const CLOCK_AHEAD_MS_MAX: u64 = 10_000;
/// Time for which a silent node's clock counts while others report theirs, ms. It would otherwise deny a leap or a correction for good.
pub const CLOCK_HEARD_MS_MAX: Millis = 60_000;
/// Health notes a gap in the cluster's time from this length on, ms: a shorter one hardly delays anything.
pub const GAP_NOTED_MS_MIN: i64 = 3_600_000;
/// How long it does so, ms.
pub const GAP_SHOWN_MS: i64 = 86_400_000;
/// A disk counts as almost full if less than this is free, in percent. The balancer begins to relieve a disk well before.
pub const DISK_LOW_PERCENT: u64 = 10;
/// A disk counts as filling if it will be full within this time: enough to enlarge it, or to move partitions away.
pub const DISK_FILLING_MS: Millis = 6 * 3_600_000;
/// Time for which one low of a disk's free space is kept: several of retention's checks.
pub const DISK_SLOT_MS: Millis = 300_000;
/// Slots that are kept of each disk: a day, so that a daily cycle is known.
pub const DISK_SLOTS_MAX: usize = 288;
/// Lengths of the periods, in slots, whose lows are compared. The longer ones see past slower cycles of retention.
pub const DISK_PERIODS: [usize; 3] = [1, 6, 36];
/// Share of the allowed file descriptors, in percent, at which health starts to warn.
pub const DESCRIPTORS_USED_PERCENT: u64 = 80;

/// Events of one kind that are kept. Every node holds them, and one answer has those of all kinds.
pub const EVENTS_PER_KIND: u16 = 100;
/// Decisions with the same kind and reason are one event until there is a pause of this length. The batches after one failure follow
/// each other much sooner.
pub const EVENT_PAUSE_MS: Millis = 2_000;
/// The longest time that one event covers, so that lasting trouble is reported again.
pub const EVENT_WINDOW_MS: Millis = 10_000;
/// Events of one kind that begin within [`EVENT_WINDOW_MS`]. One more counts all further decisions.
pub const EVENTS_PER_WINDOW: usize = 10;
/// Subjects that an event names: as many as fit into a line.
pub const EVENT_SUBJECTS_MAX: usize = 3;
/// Bytes of events in one batch: a quarter of what [`BATCH_FACT_BYTES_MAX`] leaves free. Others wait for the next batch.
pub const BATCH_EVENT_BYTES_MAX: usize = 16 << 10;
