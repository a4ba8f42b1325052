//! Limits and timers of a replica, with their reasons.

use protocol::ids::Millis;

/// Pause before a follower subscribes again after a refusal or a protocol error, ms. Long enough for the leader to
/// apply a newer image, and short compared with `replica.lag.max.ms`. It doubles after each further failure.
pub const RESUBSCRIBE_PAUSE_MS: Millis = 50;

/// Longest such pause, ms. A thousand refused partitions cost their leader a thousand messages a second, and a follower
/// is back well within `replica.lag.max.ms`.
pub const RESUBSCRIBE_PAUSE_MS_MAX: Millis = 1_000;

/// Pause before a follower whose disk is full subscribes again, ms: with every attempt, the leader sends batches in
/// vain.
pub const NO_ROOM_PAUSE_MS: Millis = 1_000;

/// Pause before the leader tries again to change the ISR, ms. Protects a controller that is failing over from a flood
/// of requests, and is short compared with `replica.lag.max.ms`.
pub const ISR_RETRY_PAUSE_MS: Millis = 100;

/// Longest pause before a follower that the controller has refused is proposed for the ISR again, ms. The high watermark
/// waits for the follower during each attempt, and a broker that has recovered is back in its ISRs within this time.
pub const REFUSED_FOLLOWER_PAUSE_MS_MAX: Millis = 5_000;

/// The same while the ISR does not satisfy the durability rule, ms. Writes then wait for the follower anyway.
pub const NEEDED_FOLLOWER_PAUSE_MS_MAX: Millis = 500;

/// A follower that keeps receiving large batches may lag for this many times `replica.lag.max.ms`. By default that is a minute:
/// enough for the largest batch at 14 Mbit/s, and half of the time after which producers give up.
pub const LARGE_BATCH_LAG_FACTOR: u64 = 12;

/// An observer that lacks more records than this when it first subscribes to a leader is throttled like a new one. It
/// was probably still on its first copy when the leader changed.
pub const OBSERVER_BACKLOG_RECORDS_MIN: u64 = 100_000;

/// A leader sends consumers to an observer only if that was caught up within this time, ms: several round trips to the
/// other side of the world.
pub const OBSERVER_CHOSEN_LAG_MS_MAX: Millis = 2_000;

/// An observer sends its consumers back to the leader once it has lacked committed records for this long, ms. It is
/// longer than [`OBSERVER_CHOSEN_LAG_MS_MAX`], so that the leader does not send them straight back.
pub const OBSERVER_SERVING_LAG_MS_MAX: Millis = 5_000;

/// How long a leader without a lease waits for its ISR to answer a ping, ms. That is well above any round trip, and lets
/// clients of a leader that is cut off look for another one long before their requests time out.
pub const LEADER_CHECK_MS: Millis = 2_000;

/// How often a leader that holds an answer back looks for a renewal of its lease, ms: the shortest time between heartbeats.
pub const LEASE_POLL_MS: Millis = protocol::limits::HEARTBEAT_MS_MIN;

/// Most unanswered produce requests of one partition: what it can take in a few seconds with the smallest batches.
/// Beyond that, producers are asked to pause.
pub const PENDING_ANSWERS_MAX: usize = 65_536;

/// Most unanswered requests to delete records of one partition. Operators send them rarely, and each step of the
/// partition checks all of them.
pub const DELETES_WAITING_MAX: usize = 256;

/// Recent batches of each idempotent producer whose retries are recognised. Neither Kafka's clients nor Seawall's have more
/// in flight for one partition. A sixth is remembered, to show where the producer goes on if all five are truncated.
pub const PRODUCER_BATCHES: usize = 5;

/// Time for which a producer is remembered however many others write, ms: three times as long as librdkafka retries by default. Java's
/// client and Seawall's give up sooner.
pub const PRODUCER_RETRY_MS: Millis = 900_000;

/// The latest producers of a partition, which are remembered beyond that time. Hardly any partition has more long-lived ones.
pub const PRODUCERS_IDLE_MAX: usize = 4_096;

/// The latest producers of a partition, which are never paced: as many as may have a transaction open.
pub const PRODUCERS_UNPACED: usize = 16_384;

/// Time that a partition takes to admit each further producer, ms: about the shortest for which [`PRODUCERS_MAX`] is enough.
pub const PRODUCER_PACE_MS: Millis = 40;

/// Unused time that a leader saves up for paced producers, ms. Their retries come in waves, a second or so apart.
pub const PRODUCER_BURST_MS: Millis = 10_000;

/// The latest producers of a partition, which are never evicted to make room: all that can write within [`PRODUCER_RETRY_MS`]. Each takes
/// 200 to 400 bytes, and their batches have to fit into the 16 MiB of a state file. Those with an open transaction stay as well.
pub const PRODUCERS_MAX: usize = 40_960;

/// Producers that may be added before all are ranked again, which is too costly to do for each. As many refused ones survive an eviction.
pub const PRODUCERS_SLACK: usize = 1_024;

/// Time after which an idle idempotent producer is forgotten, ms: a day, as in Kafka.
pub const PRODUCER_IDLE_MS: Millis = 86_400_000;

/// How long a partition waits for an idempotent producer to retry its refused first batch, ms. Clients retry within a
/// second and give up after minutes, and some then continue with the next batch.
pub const PRODUCER_REFUSED_MS: Millis = 30_000;

/// Transactions that may be open in a partition at a time, some 500 bytes each. Applications have a few dozen, and each
/// of their producers has one.
pub const OPEN_TRANSACTIONS_MAX: usize = 16_384;

/// Producers without an open transaction whose last marker a partition remembers, some 100 bytes each. Late batches and
/// markers come within seconds, and hardly any partition has more producers in that time.
pub const TRANSACTIONAL_PRODUCERS_MAX: usize = 4_096;

/// Aborted transactions in one page of the log's producer snapshot, 24 bytes each. About as many are in memory before
/// they fill a page.
pub const ABORTED_PER_PAGE: usize = 4_096;

/// Offsets that the gaps in one append of foreign batches may span together: more than any log has ever had records. Each 2^31 of them
/// take an empty batch, so without a limit false offsets could fill the disk in one step.
pub const FOREIGN_GAP_MAX: u64 = 1 << 42;

/// Longest delay of the answer to a producer while a link nears its bound, ms. It slows a producer down to a few batches a second,
/// and is far below the time after which clients send a batch again.
pub const THROTTLED_ANSWER_MS_MAX: Millis = 1_000;

/// Time without a lease after which each batch of a transaction needs a confirmation, ms. Most changes of controller are shorter, and a
/// batch that has just passed has the rest of [`protocol::limits::TRANSACTION_TRUST_MS`] to reach the log.
pub const UNCONFIRMED_WITHOUT_LEASE_MS: Millis = 3_000;
