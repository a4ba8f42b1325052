//! Limits of what one coordinator keeps and does, with their reasons. A broker has a coordinator for each partition of
//! `__consumer_offsets` that it leads.

/// Groups of a coordinator. With 50 partitions a cluster has five million.
pub const GROUPS_MAX: usize = 100_000;

/// Groups beyond [`GROUPS_MAX`] for which a mirror still takes blank offsets: more than one cut can list for its deleted topics.
pub const BLANK_RESERVE_GROUPS: usize = 25_000;

/// Members of a group, with those that were given an id and have yet to join with it. The leader of a classic group gets a list of all.
pub const MEMBERS_MAX: usize = 5_000;

/// Bytes of a classic group's record, and of the protocols that its members offer. It fits the largest batch that a topic can take
/// (`max.message.bytes`, 16 MiB). Connect keeps the tasks of a whole cluster in it.
pub const GROUP_BYTES_MAX: usize = 12 * 1024 * 1024;

/// Bytes that a coordinator's groups and offsets may take, roughly, before it refuses more of them: 400,000 committed partitions. Those
/// that are there can still be changed.
pub const STATE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Bytes beyond [`STATE_BYTES_MAX`] within which groups that have offsets still take members, so that their consumers can restart. The
/// pending offsets of all their partitions may be there too, and so may a mirror's blank offsets.
pub const MEMBER_RESERVE_BYTES: usize = 128 * 1024 * 1024;

/// Transactions that may have pending offsets for one partition of a group while its coordinator is full: enough for a small pool of
/// producers. Further ones wait.
pub const PENDING_WHEN_FULL_MAX: usize = 5;

/// Approximate memory overhead of a committed offset, excluding its metadata string, in bytes.
pub const OFFSET_BYTES: usize = 160;

/// Approximate memory overhead of a member, excluding its strings, in bytes.
pub const MEMBER_BYTES: usize = 512;

/// Producers whose last markers a coordinator remembers. The transaction of any other producer has to be verified again, which
/// takes a request to its transaction coordinator.
pub const MARKERS_MAX: usize = 10_000;

/// Bytes of the id of a group, a member or an instance. Ids are part of every record's key.
pub const ID_BYTES_MAX: usize = 4_096;

/// Topic names that a member may subscribe to: more than a cluster has topics, and few enough to compare at each heartbeat that has them.
pub const SUBSCRIBED_TOPICS_MAX: usize = 20_000;

/// Bytes of a regular expression. As long as a string of Kafka's protocol can be: programs join lists of topics with `|`.
pub const EXPRESSION_BYTES_MAX: usize = 32_767;

/// Bytes of a regular expression once it is compiled: enough for the longest list of names, and quick to build.
pub const EXPRESSION_PROGRAM_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Different regular expressions of a group. Each is matched against every topic name when topics come and go.
pub const EXPRESSIONS_MAX: usize = 100;

/// Most topics that a regular expression can resolve to, so that their names fit in one record. Any excess is dropped
/// from the end in alphabetical order.
pub const EXPRESSION_TOPICS_MAX: usize = 20_000;

/// Size at which a batch of records that need not stay together ends, bytes: like a usual produce request.
pub const BATCH_BYTES: usize = 512 * 1024;

/// Longest pause between two assignments of a group under the consumer protocol, ms, as in Kafka. When a thousand members start
/// together, most find their partitions in one assignment instead of causing a thousand.
pub const ASSIGNMENT_PAUSE_MS_MAX: u64 = 1_000;

/// The pause between assignments is one millisecond for every this many members and partitions, so small groups hardly
/// wait.
pub const ASSIGNED_PER_PAUSE_MS: usize = 10;

/// How long after a silent member's removal is due the other members are told to send their next heartbeat, ms. The
/// margin allows for timers that fire late.
pub const REMOVED_MS: u64 = 50;

/// How long the request of a member that joins may wait for the others, ms, before the member counts as gone. Kafka has the same:
/// clients that gave up would otherwise pile up during a long rebalance.
pub const NEW_MEMBER_JOIN_TIMEOUT_MS: u64 = 300_000;

/// Offsets that one step looks at to find expired ones. The rest waits for the next step, so that requests get their turn.
pub const EXPIRY_STEP: usize = 20_000;

/// Highest generation or epoch of a group that is taken from another cluster. It leaves room for a billion rebalances.
pub const CARRIED_EPOCH_MAX: i32 = i32::MAX / 2;

/// Highest epoch at which a group of the consumer protocol begins. It leaves room for 8 million rebalances below 2^24.
///
/// From there on, the epoch's first byte is not zero. librdkafka relies on that byte to end the member id that precedes it in the answer
/// to a heartbeat, and otherwise sends back an id with the epoch appended.
pub const FIRST_EPOCH_MAX: i32 = 1 << 23;

/// How often a mirror writes an offset that stands still again within `offsets.retention.minutes`. After a switch, such an offset is
/// kept longer by up to one of these periods.
pub const RENEWALS_PER_RETENTION: i64 = 10;
/// The longest such period, ms. It bounds the delay also if a very long retention is lowered later.
pub const RENEWAL_MS_MAX: i64 = 86_400_000;
