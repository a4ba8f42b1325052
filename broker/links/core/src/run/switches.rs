//! Stores the latest switch of a link, with its report.
//!
//! A switch is an order in the log. It is written before the link's state changes, and `steering` moves the state to where the order
//! wants it, or back if the order has ended with a failure.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::Millis;
use protocol::metadata::links::{Link, LinkState};
use protocol::rpc::pb::links::v1::{PartitionOutcome, SwitchKind, SwitchReport};
use std::collections::BTreeMap;

use super::trims;
use crate::context::{Cx, mix, numbered, since_latest, topics_of};
use crate::limits::OUTCOMES_MAX;
use crate::store::{Kind, key};
use crate::stored::{Starts, StoredCut, Switch, Tally};

#[derive(Debug, Default)]
pub(super) struct Switches {
    pub(super) latest: Option<Switch>,
    /// When this coordinator began it or took it on.
    pub(super) since: Millis,
}

impl Switches {
    /// The switch that has not ended, if it is of this kind.
    pub(super) fn running(&self, kind: SwitchKind) -> Option<&Switch> {
        self.latest.as_ref().filter(|switch| !switch.report.has_ended && switch.report.kind() == kind)
    }

    pub(super) fn is_resyncing_former_owner(&self) -> bool {
        self.running(SwitchKind::Resync).is_some_and(|switch| !switch.uses_cut)
    }

    pub(super) fn is_giving(&self) -> bool {
        self.running(SwitchKind::Switchover).is_some_and(|switch| switch.is_giving)
    }

    /// Whether the mirror has confirmed the last cut since the link was closed.
    pub(super) fn has_handed_over(&self, link: &Link) -> bool {
        let is_handed = self.running(SwitchKind::Switchover).is_some_and(|switch| switch.handed_step == link.step);
        is_handed && link.state == LinkState::Closed
    }

    pub(super) fn set(&mut self, cx: &mut Cx, switch: Switch) {
        cx.store.put(cx.out, key(Kind::Switch, cx.link.id, &[]), &switch);
        self.latest = Some(switch);
    }

    pub(super) fn begin(&mut self, cx: &mut Cx, switch: Switch) {
        self.since = cx.now.mono;
        self.set(cx, switch);
    }

    /// Adds to the report of the latest switch, if that is of this kind.
    pub(super) fn report(&mut self, cx: &mut Cx, kind: SwitchKind, outcomes: Vec<PartitionOutcome>) {
        if let Some(mut switch) = self.latest.take_if(|switch| switch.report.kind() == kind && !outcomes.is_empty()) {
            switch.add_outcomes(outcomes);
            self.set(cx, switch);
        }
    }

    /// Adds a warning to the report of the latest switch, unless it is there.
    pub(super) fn warn(&mut self, cx: &mut Cx, warning: String) {
        if let Some(mut switch) = self.latest.take_if(|switch| !switch.report.warnings.contains(&warning)) {
            switch.report.warnings.push(warning);
            self.set(cx, switch);
        }
    }

    pub(super) fn end(&mut self, cx: &mut Cx, failure: Option<String>) {
        let Some(mut switch) = self.latest.take_if(|switch| !switch.report.has_ended) else { return };
        let report = &mut switch.report;
        report.has_ended = true;
        report.took_ms = since_latest(i64::try_from(report.began_ms).unwrap_or(i64::MAX), cx.now);
        (report.turn, report.failure) = (cx.link.turn, failure.unwrap_or_default());
        self.set(cx, switch);
    }
}

pub(super) fn wrong_state(message: String) -> ApiError {
    ApiError::new(ErrorCode::WrongLinkState, message)
}

/// It is stored, so it must not change.
fn hash(of: &PartitionOutcome) -> u64 {
    mix(of.topic.bytes().fold(0, |hash, byte| mix(hash ^ u64::from(byte))) ^ (u64::from(of.partition) << 8))
}

impl Switch {
    /// Adds what has been found about partitions. What is found again is not counted again.
    pub(super) fn add_outcomes(&mut self, outcomes: Vec<PartitionOutcome>) {
        self.unlisted = merge(&mut self.report, &self.unlisted, outcomes);
    }

    /// The rewound records that the report has counted in the partition of this outcome.
    pub(super) fn rewound_so_far(&self, of: &PartitionOutcome) -> u64 {
        let listed = &self.report.outcomes;
        if let Ok(index) = listed.binary_search_by(|it| (&it.topic, it.partition).cmp(&(&of.topic, of.partition))) {
            return listed[index].rewound_records;
        }
        self.unlisted.binary_search_by_key(&hash(of), |it| it.hash).map_or(0, |at| self.unlisted[at].rewound_records)
    }
}

/// Fills in a report to which nothing is added later.
pub(super) fn add_outcomes(report: &mut SwitchReport, outcomes: Vec<PartitionOutcome>) {
    merge(report, &[], outcomes);
}

/// Returns what is unlisted afterwards.
fn merge(report: &mut SwitchReport, unlisted: &[Tally], outcomes: Vec<PartitionOutcome>) -> Vec<Tally> {
    let mut unlisted: BTreeMap<u64, Tally> = unlisted.iter().map(|tally| (tally.hash, *tally)).collect();
    let listed = std::mem::take(&mut report.outcomes).into_iter();
    let mut all: BTreeMap<_, _> = listed.map(|old| ((old.topic.clone(), old.partition), old)).collect();
    for new in outcomes {
        let old = all.entry((new.topic.clone(), new.partition)).or_insert_with(|| {
            let Tally { lost_records, rewound_records, aborted_transactions, .. } =
                unlisted.remove(&hash(&new)).unwrap_or_default();
            PartitionOutcome { lost_records, rewound_records, aborted_transactions, ..PartitionOutcome::default() }
        });
        // In a log that has been rewound, the rewound records look lost.
        let lost = new.lost_records.saturating_sub(if new.rewound_records == 0 { old.rewound_records } else { 0 });
        let merged = PartitionOutcome {
            end: if new.is_waiting { new.end.max(old.end) } else { new.end },
            lost_records: old.lost_records.max(lost),
            rewound_records: old.rewound_records.max(new.rewound_records),
            aborted_transactions: old.aborted_transactions.max(new.aborted_transactions),
            may_lack_values: old.may_lack_values || new.may_lack_values,
            ..new
        };
        report.lost_records = report.lost_records.saturating_add(merged.lost_records - old.lost_records);
        report.rewound_records = report.rewound_records.saturating_add(merged.rewound_records - old.rewound_records);
        report.aborted_transactions += u64::from(merged.aborted_transactions - old.aborted_transactions);
        *old = merged;
    }
    report.outcomes = all.into_values().collect();
    if report.outcomes.len() > OUTCOMES_MAX {
        report.outcomes.sort_by_key(|of| {
            let is_unchanged = (of.rewound_records == 0, of.lost_records == 0, of.trimmed_before == 0);
            (!of.is_waiting, !of.may_lack_values, is_unchanged, !of.is_incomplete)
        });
        for of in report.outcomes.drain(OUTCOMES_MAX..) {
            let PartitionOutcome { lost_records, rewound_records, aborted_transactions, .. } = of;
            if (lost_records, rewound_records, aborted_transactions) != (0, 0, 0) {
                let hash = hash(&of);
                unlisted.insert(hash, Tally { hash, lost_records, rewound_records, aborted_transactions });
            }
        }
        report.outcomes.sort_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
    }
    unlisted.into_values().collect()
}

/// A switch that begins now.
pub(super) fn new_switch(cx: &mut Cx, kind: SwitchKind, turn: u64) -> Switch {
    let report = SwitchReport {
        id: cx.out.unique(),
        kind: kind.into(),
        turn,
        began_ms: cx.now.latest.max(0).unsigned_abs(),
        is_atomic: kind == SwitchKind::Switchover,
        partitions: topics_of(cx.image, cx.link.id).map(|topic| topic.partitions.len() as u64).sum(),
        ..SwitchReport::default()
    };
    Switch { report, uses_cut: cx.link.state.copies(), ..Switch::default() }
}

/// Fills in the report of a switchover, which leaves every log as the cut has it.
pub(super) fn add_ends(cx: &Cx, report: &mut SwitchReport, cut: &StoredCut) {
    let (mut outcomes, is_taking) = (Vec::new(), cx.link.state != LinkState::Closed);
    for topic in topics_of(cx.image, cx.link.id) {
        let starts = if is_taking { Starts::of(cx, topic.id) } else { Starts::default() };
        outcomes.extend(numbered(topic).map(|(at, _)| {
            let (topic, partition, end) = (topic.name.clone(), at.partition, cut.end(at).unwrap_or(0));
            starts.add_to(PartitionOutcome { topic, partition, end, ..PartitionOutcome::default() }, None)
        }));
    }
    report.warnings.extend(trims::warning(cx, SwitchKind::Switchover, &outcomes));
    add_outcomes(report, outcomes);
    report.groups = cut.groups.len() as u64;
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;

    #[test]
    fn a_partition_that_the_report_cannot_list_is_counted_once_also_by_the_next_coordinator() {
        let count = u32::try_from(OUTCOMES_MAX).unwrap() + 5;
        let outcome = |partition, (lost_records, rewound_records)| PartitionOutcome {
            topic: "t".to_owned(),
            partition,
            lost_records,
            rewound_records,
            aborted_transactions: 1,
            ..PartitionOutcome::default()
        };
        let mut switch = Switch::default();
        // Twice before the rewind, and once after it.
        for found in [(2, 3), (2, 3), (5, 0)] {
            switch.add_outcomes((0..count).map(|partition| outcome(partition, found)).collect());
            switch = Switch::decode(&switch.encode_to_vec()[..]).unwrap();
            let report = &switch.report;
            let totals = [report.aborted_transactions, report.lost_records, report.rewound_records];
            assert_eq!((totals, report.outcomes.len()), ([1, 2, 3].map(|each| each * u64::from(count)), OUTCOMES_MAX));
        }
        assert_eq!(
            [0, count - 1, count].map(|partition| switch.rewound_so_far(&outcome(partition, (0, 0)))),
            [3, 3, 0]
        );
    }
}
