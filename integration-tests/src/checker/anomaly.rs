//! Kinds of anomalies, and the verdict. Names are Jepsen's where it has one. An anomaly lists the fewest events that
//! show it.

use super::event::KeyId;
use serde::Serialize;
use std::collections::BTreeMap;

macro_rules! classes {
    ($($(#[$doc:meta])* $name:ident = $text:literal;)*) => {
        /// A kind of anomaly.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Class {
            $($(#[$doc])* $name,)*
        }

        impl Class {
            /// Every class.
            pub const ALL: &'static [Class] = &[$(Class::$name,)*];

            /// Its name as printed.
            pub fn name(self) -> &'static str {
                match self { $(Class::$name => $text,)* }
            }
        }
    };
}

classes! {
    /// One offset has two values.
    InconsistentOffsets = "inconsistent-offsets";
    /// One value has two offsets, although that is forbidden.
    Duplicate = "duplicate";
    /// An acknowledged value is missing at the end.
    LostWrite = "lost-write";
    /// The final reads ended before an acknowledged value.
    Unseen = "unseen";
    /// A value that was read is missing at the end.
    LostRead = "lost-read";
    /// A value was read although sending it certainly failed.
    FailedSendSeen = "failed-send-seen";
    /// A value was read before anybody sent it.
    Phantom = "phantom";
    /// A reader missed a record.
    PollSkip = "poll-skip";
    /// A reader got records again.
    NonmonotonicPoll = "nonmonotonic-poll";
    /// The records of a producer are not in its order.
    NonmonotonicSend = "nonmonotonic-send";
    /// An answer, or the final reads, have a hole.
    Gap = "gap";
    /// The high watermark fell within an epoch, or below what had been read.
    HighWatermarkFell = "high-watermark-fell";
    /// An answer has a record at or above its own high watermark.
    ReadAboveHighWatermark = "read-above-high-watermark";
    /// One epoch has two leaders.
    TwoLeaders = "two-leaders";
    /// Without faults, a read missed records that had been acknowledged long before.
    StaleRead = "stale-read";
    /// The first offset fell within an epoch, or below that of an acknowledged delete.
    LogStartFell = "log-start-fell";
    /// The first offset passed records that nobody asked to delete.
    LogStartPassed = "log-start-passed";
    /// After the last fault a partition did not accept a record in time.
    NotLive = "not-live";
    /// A planned fault had no effect.
    FaultUnconfirmed = "fault-unconfirmed";
    /// No order of the operations on a topic or register explains all answers.
    NotLinearizable = "not-linearizable";
    /// A `read_committed` consumer got a record of an aborted transaction.
    AbortedRead = "aborted-read";
    /// A `read_committed` consumer got a record of a transaction that its producer had not ended.
    UncommittedRead = "uncommitted-read";
    /// A record of a committed transaction is missing at the end.
    LostTransaction = "lost-transaction";
    /// Of a transaction with an unknown outcome, some records are visible at the end and some are not.
    TornTransaction = "torn-transaction";
    /// A producer committed a transaction after a newer one had taken its transactional id.
    FencedCommit = "fenced-commit";
    /// A pipeline has more than one output for an input record.
    DuplicateEffect = "duplicate-effect";
    /// A pipeline has no output for an input record.
    LostEffect = "lost-effect";
    /// A group's committed offset moved back, and no later commit explains that.
    LostOffsetCommit = "lost-offset-commit";
    /// A group has a committed offset that no member had committed.
    PhantomOffset = "phantom-offset";
    /// A member began to read a partition somewhere else than at the group's committed offset.
    WrongStart = "wrong-start";
    /// No member of a group got a record.
    GroupSkip = "group-skip";
    /// The history contradicts itself. That is a mistake of the test.
    Malformed = "malformed";
}

/// A violated rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Anomaly {
    /// Its kind.
    pub class: Class,
    /// The partition, if it concerns one.
    pub key: Option<KeyId>,
    /// The offset, value, epoch or fault that it concerns. With kind and partition it identifies the anomaly.
    pub subject: u64,
    /// Its description.
    pub what: String,
    /// Sequence numbers of the events that show it.
    pub events: Vec<u64>,
}

/// What was checked.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    /// Operations.
    pub operations: u64,
    /// Acknowledged values.
    pub acknowledged: u64,
    /// Acknowledged values that were found at the end.
    pub checked: u64,
    /// Acknowledged values below the first offset.
    pub removed: u64,
    /// Acknowledged values that an election was allowed to lose.
    pub truncated: u64,
    /// Values that were acknowledged with less than acks=all and are missing at the end. That is allowed.
    pub lost_unsafe: u64,
    /// Values with unknown outcome.
    pub unknown: u64,
    /// Values that were certainly not written.
    pub failed: u64,
    /// Values with unknown outcome that were found at the end.
    pub unacknowledged: u64,
    /// Offsets that repeat a value at the end.
    pub duplicates: u64,
    /// Records that readers received.
    pub read: u64,
    /// Answers without faults that had to show all earlier acknowledgements.
    pub recent: u64,
    /// Faults that took effect, by kind.
    pub faults: BTreeMap<String, u64>,
    /// What was checked of transactions and groups.
    pub applications: ApplicationCounts,
}

/// What was checked of transactions and groups. Transactions without records are not counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct ApplicationCounts {
    /// Transactions whose commit was acknowledged.
    pub committed: u64,
    /// Transactions that were aborted, or whose producer died before it ended them.
    pub aborted: u64,
    /// Transactions whose commit has an unknown outcome.
    pub in_doubt: u64,
    /// Transactions that a producer tried to commit after it had been replaced.
    pub fenced: u64,
    /// Input records of pipelines that have exactly one output.
    pub copied: u64,
    /// Acknowledged commits of a partition's offset.
    pub offset_commits: u64,
    /// How often a member began to read a partition.
    pub takeovers: u64,
}

impl ApplicationCounts {
    /// Each count with the name that reports give it.
    pub fn named(self) -> [(&'static str, u64); 7] {
        [
            ("committed transactions", self.committed),
            ("aborted transactions", self.aborted),
            ("transactions in doubt", self.in_doubt),
            ("fenced commits", self.fenced),
            ("copied records", self.copied),
            ("offset commits", self.offset_commits),
            ("takeovers", self.takeovers),
        ]
    }
}

/// The result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// Everything was checked, and nothing was wrong.
    Valid,
    /// Something was wrong.
    Invalid,
    /// Nothing was wrong, but not everything could be checked.
    Unknown,
}

impl Verdict {
    /// The exit code of a program that judges.
    pub fn exit_code(self) -> u8 {
        match self {
            Verdict::Valid => 0,
            Verdict::Invalid => 1,
            Verdict::Unknown => 2,
        }
    }
}

/// All results.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Findings {
    /// Violated rules.
    pub anomalies: Vec<Anomaly>,
    /// What could not be checked.
    pub doubts: Vec<String>,
    /// What was checked.
    pub counts: Counts,
}

impl Findings {
    /// The result.
    pub fn verdict(&self) -> Verdict {
        match (self.anomalies.is_empty(), self.doubts.is_empty()) {
            (false, _) => Verdict::Invalid,
            (true, false) => Verdict::Unknown,
            (true, true) => Verdict::Valid,
        }
    }

    /// Whether there is an anomaly of this kind.
    pub fn has(&self, class: Class) -> bool {
        self.anomalies.iter().any(|anomaly| anomaly.class == class)
    }

    /// The number of anomalies of each kind.
    pub fn by_class(&self) -> BTreeMap<&'static str, usize> {
        let mut found = BTreeMap::new();
        for anomaly in &self.anomalies {
            *found.entry(anomaly.class.name()).or_default() += 1;
        }
        found
    }

    /// Adds an anomaly.
    pub(crate) fn add_anomaly(&mut self, class: Class, key: Option<KeyId>, subject: u64, events: &[u64], what: String) {
        let mut events = events.to_vec();
        events.sort_unstable();
        events.dedup();
        self.anomalies.push(Anomaly { class, key, subject, what, events });
    }
}
