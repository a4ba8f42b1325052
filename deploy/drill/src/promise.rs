//! What a cluster promises about a failure: which records it loses, and for how long writes pause.

use crate::units::Seconds;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// What the cluster has said about acknowledged records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Loss {
    /// All are safe.
    #[default]
    Nothing,
    /// Some may be lost. A drill that loses any still fails, because the cluster has not survived.
    Possible { why: String },
    /// The copy is asynchronous, so the newest records are lost. A drill passes if exactly these are.
    Tail {
        /// What the plan of the recovery says will remain.
        kept: Kept,
        /// When the recovery began. Records that are acknowledged later are not at risk.
        until: Duration,
        /// The RPO that the cluster reported before the failure.
        reported: Duration,
        /// From the question for that RPO until the failure was complete. The copy may have aged by this much.
        since_report: Duration,
    },
}

/// What a recovery keeps of the records that were at risk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kept {
    /// Those before an offset, by the name of their partition.
    Before(BTreeMap<String, u64>),
    /// This many of the oldest, in all partitions together.
    Records(u64),
}

/// For how long writes are expected to pause. [`crate::predict`] makes these.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Pause {
    /// Writes go on. Gaps of up to `below` are ordinary delays.
    None {
        #[serde(rename = "below_seconds")]
        below: Seconds,
    },
    /// At most for the sum of the terms.
    AtMost { terms: Vec<Term> },
    /// Until what has failed is back.
    UntilRepaired { why: String },
}

impl Pause {
    /// The longest gap between acknowledgements that agrees with the prediction, if there is one.
    pub fn bound(&self) -> Option<Duration> {
        match self {
            Self::None { below } => Some(below.0),
            Self::AtMost { terms } => Some(terms.iter().map(|term| term.seconds.0).sum()),
            Self::UntilRepaired { .. } => None,
        }
    }
}

/// One part of a predicted pause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Term {
    pub what: String,
    pub seconds: Seconds,
    pub source: Source,
}

/// Where the figure of a term comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    /// The cluster has reported it.
    Forecast,
    /// It follows from the timers of the cluster or the client.
    Timers,
    /// The time until a command was given. No cluster can know that, so it is measured.
    Operator,
}

impl Source {
    pub(crate) fn words(self) -> &'static str {
        match self {
            Self::Forecast => "cluster",
            Self::Timers => "timers",
            Self::Operator => "measured",
        }
    }
}
