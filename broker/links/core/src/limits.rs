//! Limits and timers of cluster links, with their reasons.

/// Topics that a mirror creates, changes or deletes in one round. Each is a command, and the controller has others to decide, too.
pub const TOPIC_CHANGES_MAX: usize = 128;

/// Passwords, ACLs, quotas or groups that one command sets, and as many that it removes. With the longest names they fit a metadata batch.
pub const ACCESS_CHANGES_MAX: usize = 200;
/// Passwords that a mirror remembers to have removed or replaced. Each is a row of the inventory, which every comparison reads.
pub const FORMER_PASSWORDS_MAX: usize = 10_000;

/// Partitions of one mirror topic: what the controller allows any topic.
pub const MIRROR_TOPIC_PARTITIONS_MAX: usize = 10_000;

/// Partitions of a cluster with its mirror topics: what the controller allows any cluster.
pub const MIRROR_PARTITIONS_MAX: usize = 200_000;

/// Gaps of one kind, and delayed changes, that are listed. The others are counted, since a config can be the same on thousands of topics.
pub const FINDINGS_LISTED_MAX: usize = 100;

/// Subjects that one problem names. It has to fit a line of `seawall cluster health`.
pub const FINDINGS_NAMED_MAX: usize = 3;

/// Characters of a text that quotes the other cluster: the longest name of a topic, and a sentence about it.
pub const FINDING_CHARS_MAX: usize = 500;

/// Gaps that are taken from the source's answer. More than that nobody reads.
pub const PEER_GAPS_MAX: usize = 1_000;

/// Unconfirmed cuts of one link whose time a broker remembers: one a second for longer than the highest `--max-lag`, in 2 MiB.
pub const CUTS_REMEMBERED: usize = 1 << 17;

/// Time between a mirror's requests for a cut, ms. The RPO is this, a round trip, and the time to copy.
pub const ROUND_MS: u64 = 1_000;
/// Time between surveys and between grants while nothing happens, ms. A broker forgets after 5 s that the owner is open.
pub const IDLE_ROUND_MS: u64 = 2 * ROUND_MS;
/// Pause before a switch asks again for something that is about to happen, ms: about one round of replication.
pub const POLL_MS: u64 = 20;
/// Pause between surveys while a fresh cut has not been reached, ms. It adds to the RPO.
pub const CATCH_UP_POLL_MS: u64 = 100;
/// Partitions that add a millisecond to the pause between surveys, so that a large link does not keep its coordinator busy.
pub const PARTITIONS_PER_POLL_MS: u64 = 100;
/// Pause before a failed job is tried again, ms: the next leader or controller is often known by then.
pub const RETRY_MS: u64 = 200;
/// A job without a result counts as failed after this time, ms. The shell gives up on each one earlier.
pub const JOB_PATIENCE_MS: u64 = 60_000;
/// Longest time that an answer to the peer waits for a change of state, ms. Waiting saves the peer a round trip.
pub const SYNC_HOLD_MS: u64 = 1_000;
/// Longest time that an answer to the peer waits for a cut, ms: less than the peer waits for the answer.
pub const CUT_PATIENCE_MS: u64 = 4_000;
/// Longest time that an operator's command waits for its outcome, ms: less than the broker waits for the coordinator.
pub const ORDER_PATIENCE_MS: u64 = 25_000;
/// Silence after which a peer no longer counts as present, ms: two lost rounds.
pub const SILENCE_MS: u64 = 3 * ROUND_MS;
/// Time for which a switchover or resync waits for an owner that is silent or still opening, and a failover for the transactions of a
/// fenced owner, ms. Then it is refused. It is less than a broker looks for the coordinator.
pub const OWNER_PATIENCE_MS: u64 = 8_000;
/// Time for which a failure has to last before it is reported, ms: elections and restarts of coordinators take less.
pub const PROBLEM_AFTER_MS: u64 = 5_000;
/// Time without an answer after which a mirror reports its source, ms. The next call leaves within [`ROUND_MS`] and can be held for
/// [`CUT_PATIENCE_MS`], which leaves a second for the network.
pub const UNANSWERED_MS: u64 = 6_000;
const _: () = assert!(UNANSWERED_MS > ROUND_MS + CUT_PATIENCE_MS);
/// Time after which a failed command that nobody has given again is forgotten, ms: several rounds and surveys.
pub const UNNEEDED_AFTER_MS: u64 = 2 * SILENCE_MS;
/// RPO above which a link has a problem, ms: ten times that of a healthy one.
pub const RPO_PROBLEM_MS: u64 = 10_000;
/// Cuts whose time an owner remembers: those of some minutes, which is longer than any call is on its way.
pub(crate) const RECENT_CUTS_MAX: usize = 256;
/// Pause between searches for the other cluster among the configured peers, ms. Each one connects to all of them.
pub const FIND_PEER_MS: u64 = 5_000;

/// Cuts that a mirror keeps until it has reached them. With a steady lag, they add about a seventh of it to the RPO.
pub const PENDING_CUTS_MAX: usize = 8;
/// A topic that was added to a link without a bound joins the cuts once it is at most this far behind, ms.
pub const JOIN_LAG_MS: u64 = 30_000;
/// With a bound, it joins at this share of it, so that it does not make the source slow its producers down.
pub const JOIN_SHARE: u64 = 4;
/// Times that a mirror compares the catalog with its metadata for one answer of the peer: a change may need an earlier one.
pub const FOLLOWS_MAX: u8 = 4;
/// Commands of one kind and link that are with the controller at a time.
pub const COMMANDS_MAX: usize = 16;
/// Partitions in one command, so that its facts fit one metadata batch.
pub const PARTITIONS_PER_COMMAND: usize = 2_000;
/// Size from which an import takes no further partition of an internal topic, bytes.
pub const IMPORT_BYTES: usize = 1 << 20;
/// Bytes that a stored cut spends on the deleted topics of its link and the names of their groups. A mirror keeps all offsets in the others.
pub const DELETED_TOPICS_BYTES_MAX: usize = 64 << 10;
/// Bytes of records about members in the last cut of a switchover: half of a message, and about 100,000 members.
pub const CUT_MEMBER_BYTES_MAX: usize = 32 << 20;

/// Time without a confirmed cut after which retention and compaction go on, ms: a day of records fits most disks.
pub const HOLD_BACK_MS: u64 = 86_400_000;
/// Time for which all brokers must have had room before they are held back again, ms, so that this does not flap.
pub const ROOM_AGAIN_MS: u64 = 60_000;
/// How often the time of the last confirmed cut is stored, ms. It is only compared with a day.
pub const CONFIRMATION_STORED_MS: u64 = 60_000;
/// Lag that an election or a restart can cause, ms. A mirror of Kafka only warns of tombstones that it may have missed within it,
/// because a new copy would be no better.
pub const RECOPY_LAG_MS_MIN: u64 = 15_000;
/// Shortest time between two new copies of a compacted topic whose source does not hold back, ms. Each sets a whole log aside.
pub const RECOPY_PAUSE_MS: u64 = 3_600_000;
/// Topics of which the next coordinator is told what their source had forgotten. All of them are in one record, of 340 KB at most.
pub(crate) const WATCHED_TOPICS_MAX: usize = 10_000;
/// Interval at which the mere progress of a compacted copy's check is stored, ms. The next coordinator may copy that much again.
pub(crate) const CHECKED_STORED_MS: u64 = 5_000;
/// Earlier leaders whose part of a copy is remembered: enough for five replicas.
pub(crate) const CHECKED_PREFIXES_MAX: usize = 4;
/// Time for which a log that was set aside is reported, ms.
pub const LOSS_SHOWN_MS: u64 = 86_400_000;
/// Groups that seem to be deleted in Kafka and are asked about at one time. A link can collect any number, and each costs Kafka a lookup.
pub const GONE_GROUPS_ASKED_MAX: usize = 1_000;
/// Time after which the next ones are asked about, ms: more than two listings of Kafka's groups.
pub const GONE_GROUPS_TURN_MS: u64 = 10_000;
/// Topics whose latest loss keeps its text. Each further one takes 30 bytes, so that those of all topics fit one record.
pub const LOSS_TEXTS_MAX: usize = 100;
/// Deleted links whose ids are remembered, so that a late first request of their mirrors does not create them again.
pub const DELETED_LINKS_MAX: usize = 100;

/// RPO above which a switchover is refused, ms: writes would pause until the mirror has caught up.
pub const SWITCHOVER_RPO_MS_MAX: u64 = 5_000;
/// Longest time that an owner stays closed for a switchover, ms.
pub const CLOSED_MS_MAX: u64 = 10_000;
/// Longest switchover, ms: 10 s for open transactions, the time for being closed, and as much again.
pub const SWITCHOVER_MS_MAX: u64 = 30_000;
/// Time for which Kafka's log ends and group offsets must stand still in a switchover, ms.
pub const STANDSTILL_MS: u64 = 3_000;
/// Time that a failover waits for a partition before it goes on without it, ms. It begins anew whenever a rewind ends.
pub const OFFLINE_PATIENCE_MS: u64 = 1_500;
/// Time that a failover gives each survey, even if it is out of patience, ms.
pub const SURVEY_MS_MIN: u64 = 500;
/// A failover waits for the bound and this share of it, for clocks that run at different speeds.
pub const FENCE_MARGIN_SHARE: u64 = 10;
/// Partitions that a report lists. Its totals cover all of them.
pub const OUTCOMES_MAX: usize = 10_000;
/// Dry runs of one link at a time. Each reads the logs from the last cut on.
pub const DRY_RUNS_MAX: usize = 4;

/// Size from which an append to `__links` takes no further record, bytes: that of the shell's batches.
pub const APPEND_BYTES: usize = 512 << 10;
/// Partitions of a topic in one record. A change in one of them rewrites the record.
pub const ENDS_PER_RECORD: usize = 1_000;
/// Offsets of a group in one record, which fits a batch even with the longest metadata.
pub const OFFSETS_PER_RECORD: usize = 200;
/// Longest metadata of a committed offset, bytes: the longest string in Kafka's records.
pub const OFFSET_METADATA_BYTES_MAX: usize = 32_767;
/// Longest transactional id with its state, bytes. Without an open transaction, the state takes about 50.
pub const TRANSACTIONAL_ID_BYTES_MAX: usize = 64 << 10;
/// A mirror asks for partial cuts when its cut is this old, and stores them once a topic has failed for as long again, ms. An ordinary
/// election takes less.
pub const PARTIAL_CUTS_AFTER_MS: u64 = 3 * ROUND_MS;
/// With a bound they begin at the latest this long before producers would be slowed down, ms: a round, and the time to confirm its cut.
pub(crate) const PARTIAL_CUTS_LEAD_MS: u64 = 3 * ROUND_MS / 2;
/// Inherited configs that one command removes from their topics. Each is a fact in one metadata batch.
pub const CONFIGS_PER_COMMAND: usize = 500;
/// Topics that are named as held back in a partial cut, or as left out of one, so that the message fits a few lines.
pub const HELD_TOPICS_NAMED_MAX: usize = 8;
/// Deleted topics that an owner goes on naming to its mirror after they are purged. Each adds to every catalog and stored cut.
pub const DELETED_TOPICS_MAX: usize = 1_000;
/// The same until the mirror has followed. They then take 0.7 MB of a catalog.
pub const UNHEARD_DELETIONS_MAX: usize = 20_000;
/// Tenures of its controllers that an owner lists in a catalog. A mirror that has missed more treats the owner's logs as replaced.
pub const CATALOG_TENURES_MAX: usize = 256;

/// Tenures of the owner's controllers that a mirror stores. No coordinator that still answers has missed that many.
pub const OWNER_TENURES_MAX: usize = 16;
/// Things that the report about a recovery names. All of them are in one record.
pub const RECOVERY_LOSSES_MAX: usize = 100;
/// Time for which `link describe` at an owner waits for the present ends of the logs, ms. Then the lag counts as unknown.
pub const DESCRIBE_PATIENCE_MS: u64 = 500;
/// Each offset adds this much to the time after which a broker is told again how far it may delete, although nothing has changed, ms.
/// A replica that has missed it only keeps more meanwhile.
pub const KEEP_AGAIN_MS_PER_PARTITION: u64 = 3;
/// The longest such time, ms: half of that between two runs of retention.
pub const KEEP_AGAIN_MS_MAX: u64 = 30_000;
/// A broker that the throttle does not delay keeps its rate, and this fraction of both that and its share, so that it can speed up.
pub const THROTTLE_SPARE_DIVISOR: u64 = 8;

/// Resyncs of one partition whose rewinds are remembered. Each takes an operator's command, and a recovery loses only the last changes.
pub(crate) const TAILS_MAX: usize = 8;

/// Names in the refusal of a switchover, bytes. The rest of an error's text is left for the reason and the remedy.
pub const REFUSAL_LIST_BYTES_MAX: usize = protocol::limits::ERROR_TEXT_BYTES_MAX / 2;
