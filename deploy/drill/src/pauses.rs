//! Finds the times without an acknowledged write: the RTO of each partition, and the pause after each disruption.

use crate::limits::CAUTIOUS_FACTOR;
use crate::promise::Pause;
use crate::recording::{Disruption, PartitionLog, Recording};
use crate::units::Seconds;
use serde::Serialize;
use std::time::Duration;

/// The time between two acknowledgements, or from the last one until the producers stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Gap {
    #[serde(rename = "from_seconds")]
    pub from: Seconds,
    #[serde(rename = "to_seconds")]
    pub to: Seconds,
}

impl Gap {
    pub(crate) fn length(&self) -> Duration {
        self.to.0.saturating_sub(self.from.0)
    }

    fn overlap(&self, from: Duration, to: Duration) -> Duration {
        self.to.0.min(to).saturating_sub(self.from.0.max(from))
    }
}

impl Recording {
    pub(crate) fn failed_at(&self) -> Duration {
        self.disruptions.first().map_or(Duration::ZERO, |failure| failure.at)
    }

    /// The gaps between these times that end after the failure. Those before it say nothing about recovery.
    pub(crate) fn gaps(&self, times: impl Iterator<Item = Duration>) -> Vec<Gap> {
        let mut times: Vec<Duration> = times.chain([Duration::ZERO]).collect();
        times.sort_unstable();
        if times.last().is_some_and(|last| *last < self.workload.stopped) {
            times.push(self.workload.stopped);
        }
        let gaps = times.windows(2).map(|pair| Gap { from: Seconds(pair[0]), to: Seconds(pair[1]) });
        gaps.filter(|gap| gap.to.0 > self.failed_at()).collect()
    }

    pub(crate) fn gaps_of(&self, log: &PartitionLog) -> Vec<Gap> {
        self.gaps(log.acks.iter().map(|ack| ack.acked))
    }

    /// Whether the partition has acknowledged a record after the last disruption, and was not in its longest pause when the drill ended.
    pub(crate) fn has_resumed(&self, log: &PartitionLog) -> bool {
        let Some(last) = self.disruptions.last() else { return true };
        let Some(newest) = log.acks.iter().map(|ack| ack.acked).max() else { return false };
        // Acknowledgements that were on their way arrive just after a failure, so one of them is no proof.
        let silence = self.workload.stopped.saturating_sub(newest);
        silence < newest.saturating_sub(last.at)
    }

    /// The index of the disruption that a gap follows: the one in whose time most of it lies. A gap that outlasts all of a disruption's
    /// time belongs to that one, however long it goes on.
    fn cause(&self, gap: &Gap) -> Option<usize> {
        let times = self.disruptions.iter().enumerate().map(|(index, disruption)| {
            (index, disruption.at, self.disruptions.get(index + 1).map_or(Duration::MAX, |next| next.at))
        });
        let outlasted = times.clone().find(|(_, from, to)| gap.overlap(*from, *to) > to.saturating_sub(*from) / 2);
        outlasted.or_else(|| times.max_by_key(|(_, from, to)| gap.overlap(*from, *to))).map(|(index, ..)| index)
    }
}

/// The longest of these gaps.
pub(crate) fn longest(gaps: &[Gap]) -> Seconds {
    Seconds(gaps.iter().map(Gap::length).max().unwrap_or_default())
}

/// How a pause compares with its prediction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fit {
    AsPredicted,
    Longer,
    /// Less than a third of the prediction.
    MuchShorter,
}

/// The longest pause of any partition after one disruption.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Measured {
    /// The name of the disruption.
    pub after: String,
    #[serde(rename = "at_seconds")]
    pub at: Seconds,
    pub seconds: Seconds,
    pub predicted_seconds: Option<Seconds>,
    pub fit: Fit,
    pub prediction: Pause,
}

impl Measured {
    /// One for each disruption.
    pub(crate) fn all(recording: &Recording) -> Vec<Self> {
        let mut longest = vec![Duration::ZERO; recording.disruptions.len()];
        for gap in recording.workload.partitions.iter().flat_map(|log| recording.gaps_of(log)) {
            if let Some(index) = recording.cause(&gap) {
                longest[index] = longest[index].max(gap.length());
            }
        }
        recording.disruptions.iter().zip(longest).map(|(disruption, length)| Self::new(disruption, length)).collect()
    }

    fn new(Disruption { name, at, pause }: &Disruption, length: Duration) -> Self {
        let fit = match (pause, pause.bound()) {
            (_, Some(bound)) if length > bound => Fit::Longer,
            (Pause::AtMost { .. }, Some(bound)) if length < bound / CAUTIOUS_FACTOR => Fit::MuchShorter,
            _ => Fit::AsPredicted,
        };
        Self {
            after: name.clone(),
            at: Seconds(*at),
            seconds: Seconds(length),
            predicted_seconds: pause.bound().map(Seconds),
            fit,
            prediction: pause.clone(),
        }
    }
}
