//! The limits of this crate, each with its reason. Those of record batches are in `batch::limits`.

/// Longest part of a locality path, bytes: it is repeated in every registration and in labels of metrics.
pub const LOCALITY_PART_MAX: usize = 64;

/// Longest host name, bytes: what DNS allows (RFC 1035).
pub const HOST_BYTES_MAX: usize = 255;

/// Length of a topic name in bytes, as in Kafka: with a partition number it still fits a file name.
pub const TOPIC_NAME_MAX: usize = 249;

/// Longest id of a group that can have configs, bytes. Coordinators take no longer ones.
pub const GROUP_ID_BYTES_MAX: usize = 4_096;

/// Groups that have configs of their own. Every node keeps them in memory, also for groups that do not exist.
pub const CONFIGURED_GROUPS_MAX: usize = 10_000;

/// Longest list of super users, bytes: a hundred names of the length that certificates have.
pub const SUPER_USERS_BYTES_MAX: usize = 8 * 1024;

/// Replication factor of internal topics, if the cluster has that many brokers. Consumer groups stop when such a topic is unavailable.
pub const INTERNAL_REPLICAS_MAX: u32 = 3;

/// Topics that `disk.replaced.topics` names; with more it stands for all. Each change of the list makes the broker review its partitions.
pub const REPLACED_DISK_TOPICS_MAX: usize = 25;

/// Largest encoded metadata batch, bytes: a larger entry of the Raft log would hold up the heartbeats behind it.
pub const BATCH_BYTES_MAX: usize = 1024 * 1024;

/// Largest change of one partition's leader and ISR with three replicas, bytes: when a broker fails, one batch has to hold thousands of
/// them.
pub const PARTITION_CHANGE_BYTES_MAX: usize = 32;

/// The least that a recovery of the quorum or a failover adds to epochs and batch numbers. The surviving image may lack the latest ones,
/// and none may be given out twice.
pub const RECOVERY_GAP: u32 = 10_000;

/// The highest epoch floor of an incarnation, reached after 35,000 recoveries. It leaves half of Kafka's `i32` for elections.
pub const EPOCH_FLOOR_MAX: u32 = 1 << 30;

/// How far a mirror's leader epochs start above its source's. A source that is cut off goes on electing leaders, and recovers its
/// controllers, and must never reach an epoch in which the mirror writes after a failover.
pub const LINK_EPOCH_GAP: u32 = 1 << 20;
/// Leader epochs that an owner ends for its mirror in one command. They fit one metadata batch, and are too few to look like a recovery.
pub const ENDED_EPOCHS_MAX: u32 = 1_000;

/// The first leader epoch of a mirror is one of so many, by the id of its link, because another mirror of the same source may take writes
/// too. It is well below half of [`RECOVERY_GAP`], which would be taken for a recovery.
pub const LINK_EPOCH_CHOICES: u32 = 1 << 11;

/// Purged copies whose leader epochs are remembered, in case a link creates them again. Each costs about 25 bytes in a snapshot.
pub const PURGED_COPIES_MAX: usize = 1_000;

/// Purged topics whose ids are remembered for brokers that were away. Each costs about 30 bytes in a snapshot, and a batch with a purge
/// copies the list.
pub const PURGED_TOPICS_MAX: usize = 10_000;

/// Deleted topics that a heartbeat offers for discarding, 18 bytes each. The controller discards no more at a time, and later heartbeats
/// name the next ones.
pub const DISCARDABLE_TOPICS_MAX: usize = 100;

/// The first leader epoch of a restored partition is one of so many, at random, from half of [`LINK_EPOCH_GAP`] above the backup's. That
/// is above those of the original cluster, and leaves an eighth of the gap below those of its mirror.
pub const RESTORE_EPOCH_CHOICES: u32 = 3 << 17;
/// The least by which a restore raises the leader epoch. Logs remember such jumps for ever, so it must not grow.
pub const RESTORE_EPOCH_GAP_MIN: u32 = LINK_EPOCH_GAP / 2;

/// The highest leader epoch to which a link raises a partition, reached after about 2,000 switches. The rest of Kafka's `i32` is left for
/// elections and recoveries.
pub const LINKED_EPOCH_MAX: u32 = (1 << 31) - 16 * LINK_EPOCH_GAP;

/// Links of one cluster. Requests about groups and transactions are compared with the patterns of each.
pub const LINKS_MAX: usize = 32;

/// Longest name of a link or a peer, bytes: it appears in labels of metrics.
pub const LINK_NAME_BYTES_MAX: usize = 64;

/// Patterns in one list of a link's terms. With [`LINK_PATTERN_BYTES_MAX`], all five lists fit a third of a metadata batch.
pub const LINK_PATTERNS_MAX: usize = 256;

/// ACLs that a link lists as suspended, or as accepted. With the longest names, both lists fit half of a metadata batch.
pub const LINK_WIDER_ACLS_MAX: usize = 100;

/// Longest pattern of a link, bytes: the longest name of a topic, and a `*`. Longer names of groups are matched by a prefix.
pub const LINK_PATTERN_BYTES_MAX: usize = TOPIC_NAME_MAX + 1;

/// Longest id of a link's peer, bytes. Kafka's ids have 22, but its tools accept any text.
pub const PEER_CLUSTER_BYTES_MAX: usize = 255;

/// Lowest `--max-lag`, ms. Cuts are a second apart, and producers are slowed down from half of the bound.
pub const LINK_LAG_MS_MIN: u64 = 2_000;

/// Highest `--max-lag`, ms. A failover waits that long for a source that may still be writing.
pub const LINK_LAG_MS_MAX: u64 = 86_400_000;

/// Terms of archivists that the image keeps. By them an archivist tells the cuts of its own cluster from those of a clone.
pub const TERMS_KEPT: usize = 64;

/// Tenures of active controllers that the image keeps, for the same purpose, and to compare the metadata of a broker that has been away.
/// That is ten years with a new controller every day. Each takes 16 bytes.
pub const TENURES_KEPT: usize = 4_096;

/// Anchors of the backup that the image keeps: 17 hours at one a minute. A store that goes back further gets everything anew.
pub const ANCHORS_KEPT: usize = 1_024;

/// ACLs about reading a deleted topic that the image keeps. So many fit into a chunk of a snapshot, however long their names are.
pub const FORMER_READERS_MAX: usize = 256;

/// Longest name of a backup's store, bytes: it is a part of the keys in the brokers' configuration.
pub const STORE_NAME_BYTES_MAX: usize = 64;

/// The highest prefix of producer ids: 11 bits, below the sign.
pub const PRODUCER_PREFIX_MAX: u16 = 2_047;

/// The highest prefix that is derived from a cluster's id. It leaves room for moving away from peers, and for 100 million broker epochs.
pub const DERIVED_PREFIX_MAX: u16 = 1_920;

/// Prefixes of producer ids that a cluster remembers from links and restores: eight for each link that it can have. Every exchange names them all.
pub const KNOWN_PREFIXES_MAX: usize = 256;

/// The most by which a prefix rises to differ from a peer's. If both clusters move, they are apart after three tries in four.
pub const PREFIX_STEP_MAX: u16 = 4;

/// For this long after a surviving node last heard from a leader of the controllers, a failover assumes that it still leads, ms. With the
/// default timers that is three election timeouts.
pub const FAILOVER_QUIET_MS: u64 = 1_500;

/// Chain hashes that a controller sends to a recovery, which compares histories by them.
pub const SURVEY_HASHES_MAX: usize = 10_000;

/// Size of a snapshot chunk, bytes. A receiver holds one at a time.
pub const SNAPSHOT_CHUNK_BYTES: usize = 512 * 1024;

/// Largest snapshot chunk that is read, bytes: room for a single fact that is larger than a chunk.
pub const SNAPSHOT_CHUNK_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Partitions in one fact of a snapshot: with 32 replicas each, they are far smaller than a chunk.
pub const SNAPSHOT_PARTITIONS_PER_FACT: usize = 500;

/// Smallest `max.inter.dc.rtt.ms`: below it, timers have their lowest values anyway.
pub const RTT_MS_MIN: u64 = 1;

/// Largest `max.inter.dc.rtt.ms`: the farthest cities are about 300 ms apart, and above this elections take ten seconds and more.
pub const RTT_MS_MAX: u64 = 400;

/// Default of `max.inter.dc.rtt.ms`: enough between data centres on one continent.
pub const RTT_MS_DEFAULT: u64 = 20;

/// Shortest time between a broker's heartbeats, ms: less would be disturbed by scheduling on a busy machine.
pub const HEARTBEAT_MS_MIN: u64 = 25;

/// Shortest time between Raft heartbeats, ms: four missing ones cause an election, and a busy machine may stop a thread for 100 ms.
pub const RAFT_HEARTBEAT_MS_MIN: u64 = 40;

/// Shortest session timeout of a broker, ms: shorter pauses are common on shared machines and must not cost leaderships.
pub const SESSION_TIMEOUT_MS_MIN: u64 = 500;

/// How long a leader takes a transaction's batches after its lease has ended, or after it has asked the coordinator, ms. A coordinator
/// waits that out after an unclean election. It is a second more than a leader waits for the coordinator's answer.
pub const TRANSACTION_TRUST_MS: u64 = 6_000;

/// Shortest time between two checks that a quorum still answers its leader, ms. They find a leader that can send but not receive, which no
/// election replaces.
pub const QUORUM_PROBE_MS_MIN: u64 = 1_000;

/// Slowest link on which a Raft append is answered in time, bytes per ms (20 Mbit/s).
pub const LINK_BYTES_PER_MS_MIN: u64 = 2_500;

/// Payloads of at least this size, bytes, are sent without a copy. Copying a smaller one costs less than a separate write.
pub const BULK_BYTES_MIN: usize = 32 * 1024;

/// Longest text in an error, bytes: message and details have to fit the limit for trailers.
pub const ERROR_TEXT_BYTES_MAX: usize = 1_024;

/// Topics in `schema.topic`, one for each schema registry. A broker remembers what it has read of each one that it leads.
pub const SCHEMA_TOPICS_MAX: usize = 16;

/// Areas in `leader.locality` or `observers`: as many as the data centres that `min.insync.dcs` can ask for.
pub const AREAS_MAX: usize = 16;
/// Observers of one partition in one area. Each costs its leader as much traffic as a replica.
pub const AREA_OBSERVERS_MAX: usize = 8;

/// Silence after which a broker leaves the source of its metadata feed, ms. An idle controller sends its position once a second. With
/// the default timers, a broker has turned to another by the time that the brokers of a silent site are fenced.
pub const FEED_SILENCE_MS: u64 = 1_400;

/// A step of the wall clocks up to which they are believed, ms: far more than the error of NTP plus the delay of the metadata.
pub const CLOCK_STEP_MS: u64 = 10_000;
/// Time between two stored readings of the cluster's clock, ms. An idle cluster writes that often.
pub const CLOCK_READING_INTERVAL_MS: u64 = 600_000;
/// Age up to which a node believes the wall clocks about a reading that it has not seen being written, ms: the interval, and a minute for
/// a change of controller. Otherwise each restart and each such change would leave a gap.
pub const CLOCK_READING_AGE_MS_MAX: u64 = CLOCK_READING_INTERVAL_MS + 60_000;
/// Gaps in the cluster's time that are told apart. With these, a machine that is switched off every night for years keeps nothing for much
/// more than twice its time in operation.
pub const CLOCK_GAPS_MAX: usize = 12;
