//! Chooses the field in which a broker reports what it has set aside. A controller of release 0.3 takes any `set_aside` for a count of
//! records, so it never gets a report that counts none.

use super::pb::common::v1::{NodeReport, SetAside};

impl NodeReport {
    /// A report with nothing else in it.
    pub fn of_set_aside(aside: Option<SetAside>) -> Self {
        if aside.as_ref().is_some_and(|aside| aside.partitions > 0) {
            Self { set_aside: aside, ..Self::default() }
        } else {
            Self { set_aside_without_records: aside, ..Self::default() }
        }
    }

    /// What the broker has reported, in either field.
    pub fn any_set_aside(&self) -> Option<&SetAside> {
        self.set_aside.as_ref().or(self.set_aside_without_records.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_controller_gets_only_reports_that_count_records() {
        for (partitions, aborted_transactions, is_sent) in [(0, 0, false), (0, 1, false), (1, 1, true)] {
            let aside = SetAside { partitions, aborted_transactions, ..SetAside::default() };
            let report = NodeReport::of_set_aside(Some(aside.clone()));
            assert_eq!((report.set_aside.is_some(), report.any_set_aside()), (is_sent, Some(&aside)));
        }
        assert_eq!(NodeReport::of_set_aside(None).any_set_aside(), None);
    }
}
