//! Buggify points: places where the simulated surroundings of the product behave in a legal but unlikely way. Each is on or
//! off for a whole run. None does anything that the product may assume not to happen.

use serde::{Deserialize, Serialize};

planted::listed! {
    /// A buggify point. In a plan file its name is in kebab case.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Point {
        /// A stream to a follower has credit for a push only now and then.
        CreditsScarce,
        /// Some flushes take long.
        SlowFlush,
        /// Some flushes take no time, so flushes of different partitions end in any order.
        FlushAtOnce,
        /// Writes to the registry of partitions take long.
        SlowRegistry,
        /// A broker's timers fire late.
        LateTimers,
        /// The metadata feed sends one batch at a time.
        FeedTrickles,
        /// The feed sometimes sends a batch twice.
        FeedRepeats,
        /// The feed sometimes leaves a batch out.
        FeedSkips,
        /// Controllers keep few batches, so brokers get snapshots.
        FeedSnapshots,
        /// Feed streams sometimes end for no reason.
        FeedBreaks,
        /// Some feed streams stay open but bring no further batches, like those of a controller that was removed from
        /// the quorum.
        FeedStalls,
        /// Brokers are busy, and apply several batches of the feed as one image.
        FeedCoalesces,
        /// Standby controllers apply batches late.
        StandbysLag,
        /// A metadata batch takes long to commit.
        SlowCommit,
        /// Commands wait, so that many go into one batch.
        CommandsWait,
        /// The active controller does its background work rarely.
        RareTicks,
        /// The active controller is sometimes unsure whether it still has a quorum.
        NotFresh,
        /// Answers to commands are lost more often.
        AnswersLost,
        /// Answers to reads leave the broker long after they were made.
        SlowReaders,
        /// Consumers ask for one batch at a time.
        ShortReads,
        /// Consumers often forget their position, and mostly begin again at the start of the log.
        ReadersRewind,
        /// Requests and answers of clients travel slowly.
        SlowClients,
        /// Clients send the leader epoch that they know.
        EpochsNamed,
        /// Batches are large enough to roll segments often.
        LargeBatches,
        /// The broker sometimes believes that its disk is full, although it is not.
        NoRoomNow,
        /// Some produce requests have very short deadlines.
        Impatient,
        /// A broker that has died starts again almost at once.
        QuickRestart,
        /// A broker that has died sometimes stays down for many seconds.
        LongOutages,
        /// Replication streams sometimes break for no reason.
        StreamsBreak,
        /// Housekeeping, which includes retention, runs often.
        FrequentHousekeeping,
        /// Streams stay half open: their ends learn late that they broke.
        HalfOpen,
        /// A leader reads acknowledgements from a broken stream after the next stream has begun.
        OldStreamsDrain,
        /// A controller that is behind a broker sends it a snapshot anyway.
        OldSnapshots,
        /// Consumers delete records often, and also ask to delete some that are not committed yet.
        GreedyDeletes,
        /// A partition learns of a finished flush much later.
        LateFlushes,
        /// Requests to change the ISR travel slowly, and the follower that would join is killed meanwhile.
        LateIsrChanges,
        /// All brokers lose power just after a topic's flush policy was weakened.
        WeakenedFlushPolicy,
        /// Acknowledgements travel slowly, and a restarted broker reaches other brokers in one direction only.
        StaleAcks,
        /// The active controller applies a batch long after the others have learned that it is committed.
        SlowApply,
        /// A replica that was moved away is moved back at once, before its broker has heard of the first move.
        MovesReversed,
        /// Every flush syncs the files of its partition, without the journal.
        NoJournal,
        /// A misdirected write has the right position in the wrong file: it puts the first batches of one partition over
        /// those of another. They have valid checksums and plausible offsets there.
        WritesHitOtherLogs,
        /// Brokers mend damage in place. Without this, a replica gives way as soon as damage is read.
        DamageIsMended,
        /// Leaders suspect every open transaction of having lost its marker, and ask the coordinators about it.
        EagerInquiries,
        /// Producers compress some of their batches.
        CompressedBatches,
        /// Write errors strike calls that create, rename, shorten or remove a file, or sync a directory.
        FileCallsFail,
        /// The power fails while a broker recovers or closes its logs.
        PowerFailsMidway,
        /// A flush takes all that wait along, so that one sync of the journal covers several partitions.
        FlushesTogether,
        /// A compaction takes one small step in each turn of its broker.
        SlowCompaction,
        /// An idempotent producer has up to five batches in flight.
        PipelinedBatches,
        /// Some batches have up to 40 records, and can be larger than a segment.
        LongBatches,
        /// Each plain producer and consumer runs on a broker's machine, and shares its splits.
        ClientsAreSplit,
        /// Power failures strike single racks, and outages also a site that has only a controller.
        SmallSitesFail,
        /// Moves also go from and to a single replica.
        SingleReplicaMoves,
        /// Operators change the survival goal, `dc.loss.policy` and the observers of single topics.
        GoalsChange,
        /// The active controller serves its feeds as soon as it has applied a batch. Without this, they wait up to a second.
        PromptFeeds,
        /// The answers to a mirror's fetches keep to the sizes that those ask for.
        FetchSizesCount,
    }
}

impl Point {
    /// Its bit in [`super::Plan`]. Plan files have names instead, so the order of the points may change.
    pub(super) const fn bit(self) -> u64 {
        1 << self as u64
    }

    pub(super) fn bits(points: impl IntoIterator<Item = Self>) -> u64 {
        points.into_iter().fold(0, |bits, point| bits | point.bit())
    }

    /// Whether it is on in a run whose plan has these bits.
    pub(super) fn is_on(self, bits: u64) -> bool {
        bits & self.bit() != 0
    }

    /// The points that only make the model do what the product usually does. Half of all plans have each, whatever their features.
    pub(super) const USUAL: [Self; 2] = [Self::PromptFeeds, Self::FetchSizesCount];

    /// Whether it is drawn with the other rare points. Those that a [`super::Feature`] switches on would dominate every run.
    pub(super) fn is_rare(self) -> bool {
        !Self::USUAL.contains(&self)
            && !matches!(
                self,
                Self::LateIsrChanges
                    | Self::WeakenedFlushPolicy
                    | Self::StaleAcks
                    | Self::LongOutages
                    | Self::DamageIsMended
            )
    }
}

/// Writes and reads the bits of points as a list of their names.
pub(super) mod by_name {
    use super::Point;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(bits: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(Point::ALL.into_iter().filter(|point| point.is_on(*bits)))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        Vec::<Point>::deserialize(deserializer).map(Point::bits)
    }
}
