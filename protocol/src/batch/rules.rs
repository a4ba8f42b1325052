//! What a topic demands of each record, and what the records of a producer's batch turned out to be.
//!
//! The findings are collected during the one pass that checks the records anyway. They allocate nothing for a batch that keeps the rules.

use super::limits::VIOLATIONS_NAMED_MAX;

/// The timestamp of a record that has none.
const NO_TIMESTAMP: i64 = -1;

/// What a topic requires of each record. Timestamps are in ms since 1970. A record without a timestamp satisfies any bounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordRules {
    /// Whether it needs a key.
    pub needs_key: bool,
    /// Its earliest timestamp.
    pub earliest: i64,
    /// Its latest timestamp.
    pub latest: i64,
}

impl RecordRules {
    /// Rules that every record satisfies.
    pub const NONE: Self = Self { needs_key: false, earliest: i64::MIN, latest: i64::MAX };
}

/// How a record breaks the [`RecordRules`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Violation {
    /// It has no key.
    NoKey,
    /// It has this timestamp, which is too early.
    TooEarly(i64),
    /// It has this timestamp, which is too late.
    TooLate(i64),
}

/// The results of checking the records of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Findings {
    /// Their largest timestamp, whatever the header of the batch says.
    pub max_timestamp: i64,
    /// The first [`VIOLATIONS_NAMED_MAX`] records that break a rule, each with its index in the batch.
    pub violations: Vec<(u32, Violation)>,
    /// The first record whose timestamp breaks a rule, even if it is not among those.
    pub first_out_of_time: Option<(u32, Violation)>,
}

impl Findings {
    pub(super) fn new() -> Self {
        Self { max_timestamp: i64::MIN, violations: Vec::new(), first_out_of_time: None }
    }

    /// Adds the record at `index`.
    #[inline]
    pub(super) fn add(&mut self, rules: &RecordRules, index: u32, timestamp: i64, has_key: bool) {
        self.max_timestamp = self.max_timestamp.max(timestamp);
        if rules.needs_key && !has_key {
            self.violated(index, Violation::NoKey);
        } else if timestamp > rules.latest && timestamp != NO_TIMESTAMP {
            self.violated(index, Violation::TooLate(timestamp));
        } else if timestamp < rules.earliest && timestamp != NO_TIMESTAMP {
            self.violated(index, Violation::TooEarly(timestamp));
        }
    }

    #[cold]
    fn violated(&mut self, index: u32, violation: Violation) {
        if self.violations.len() < VIOLATIONS_NAMED_MAX {
            self.violations.push((index, violation));
        }
        if violation != Violation::NoKey {
            self.first_out_of_time.get_or_insert((index, violation));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_violations_are_named_and_a_wrong_time_is_found_behind_them() {
        let (rules, mut findings) = (RecordRules { needs_key: true, earliest: 10, latest: 20 }, Findings::new());
        (0..1_000).for_each(|index| findings.add(&rules, index, 15, false));
        findings.add(&rules, 1_000, NO_TIMESTAMP, true);
        findings.add(&rules, 1_001, 9, true);
        findings.add(&rules, 1_002, 21, true);
        assert_eq!((findings.violations.len(), findings.max_timestamp), (VIOLATIONS_NAMED_MAX, 21));
        assert_eq!(findings.first_out_of_time, Some((1_001, Violation::TooEarly(9))));
    }
}
