//! Findings from what brokers know about their logs. Only records that the cluster is known to lack are to be produced again.

use super::finding::{Finding, Kind};
use crate::decide::text::some_of;
use protocol::ids::BrokerId;
use protocol::rpc::pb::common::v1::NodeReport;
use protocol::rpc::pb::common::v1::log_notice::Kind as Reported;

/// One kind of thing that a broker has reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogNotice {
    kind: Reported,
    /// The partitions and offsets.
    places: String,
    /// Where the broker keeps the records.
    directory: String,
}

impl LogNotice {
    pub(crate) fn all_in(report: &NodeReport) -> Vec<Self> {
        let kept = report.set_aside.iter().chain(&report.recent_tails).map(|kept| (&kept.notices, &kept.directory[..]));
        let mut found = Vec::new();
        for (notices, directory) in kept.chain([(&report.compaction, "")]) {
            found.extend(notices.iter().map(|notice| Self {
                kind: notice.kind(),
                places: some_of(&notice.examples, usize::try_from(notice.count).unwrap_or(usize::MAX)),
                directory: directory.to_owned(),
            }));
        }
        found
    }

    pub(super) fn finding(&self, broker: BrokerId) -> Finding {
        let (kind, what, (why, cost, next)) = match self.kind {
            Reported::LastWrite => (Kind::LastWriteLost, "could not read its last writes after a crash", (
                "they were unfinished or are damaged, and no other replica took over; it had at least",
                "if the disk has damaged them, they may have been acknowledged; new records get their offsets",
                format!("check the disk, and ask the producers; what was left is in {}/*.torn on that broker", self.directory),
            )),
            Reported::BatchSkipped => (Kind::CompactionIncomplete, "cannot compact a batch", (
                "it cannot be decoded, would exceed 100 MiB when it is compressed again, or has no room for the time at which its tombstones expire",
                "its records can stay readable even if their keys are deleted, and so can all tombstones from there on; compaction may fall behind",
                "write the keys that you need again, set retention.ms=-1, retention.bytes=-1 and cleanup.policy=compact,delete, and run `seawall topic trim` with --before set to that batch's last offset plus 1".to_owned(),
            )),
            Reported::ValuesLost => (Kind::CompactedValuesLost, "has led a compacted log that may lack values", (
                "it had compacted them away for the sake of newer records, which were then given up",
                "the keys of those records may have no value; other replicas have the older one until they have copied the log anew",
                "write those keys again; brokers keep the records that were given up in their folder `strays`".to_owned(),
            )),
            Reported::Unlisted => (Kind::RecordsSetAside, "cannot tell which records it has set aside", (
                "its reports cannot be read",
                "lost records and aborted transactions may go unreported",
                "check the disk, and that the broker's user owns everything in its data directory".to_owned(),
            )),
            _ => (Kind::RecordsSetAside, "has set acknowledged records aside", self.set_aside()),
        };
        let (why, cost) = (format!("{why}: {}", self.places), cost.to_owned());
        Finding { why, cost, next, ..Finding::of(kind, &format!("broker {broker}"), what) }
    }

    /// The reason, the cost and the advice.
    fn set_aside(&self) -> (&'static str, &'static str, String) {
        let directory = &self.directory;
        let print = format!("print them on that broker with `seawall log dump --records {directory}`");
        let unknown = "none is known to be lost, and producing them again may store them twice";
        let if_needed = format!("if you need them, {print}; then run `seawall dc dismiss`");
        match self.kind {
            Reported::Lacking => (
                "they may have been acknowledged before a failover, a recovery, an unclean election or that of a broker with an old disk, and the cluster lacks them",
                "consumers do not get them",
                format!("{print}, produce again what you need, and run `seawall dc dismiss`"),
            ),
            Reported::AwaitsLeader => (
                "no leader has compared them with its log yet",
                unknown,
                format!("the report narrows or ends once their partitions have leaders; until then you can {print}"),
            ),
            Reported::Damaged => (
                "their log is damaged, and the partition has no leader",
                "most of them are probably intact, but cannot be read",
                format!(
                    "unless another replica can lead, stop that broker, and run `seawall log salvage` on each of {directory}/*.damaged"
                ),
            ),
            Reported::Salvaged => (
                "a salvage has put their log back, with these exceptions",
                "consumers of the salvaged log do not get these records",
                "look for them in the backup and in the other brokers' `strays`, produce only these again, and run `seawall dc dismiss`".to_owned(),
            ),
            Reported::TopicDeleted => (
                "their topic is deleted, and they are compared only if it is restored",
                "no live topic lacks them",
                if_needed,
            ),
            Reported::TopicPurged => (
                "their topic was deleted and purged, unless the controllers have lost its return",
                "no live topic lacks them",
                if_needed,
            ),
            Reported::TopicUnknown => (
                "the controllers know neither their topic nor its purge: they have lost it in a recovery or by going back, or do not remember a purge that this broker has missed",
                "no live topic lacks them",
                if_needed,
            ),
            _ => (
                "nothing is left that shows which of them the cluster has",
                unknown,
                format!("{print}, compare them with the topic, and run `seawall dc dismiss`"),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::rpc::pb::common::v1 as wire;

    fn finding(kind: Reported) -> Finding {
        let notices =
            vec![wire::LogNotice { kind: kind.into(), count: 2, examples: vec!["t/0 (offset 5)".to_owned()] }];
        let set_aside = Some(wire::SetAside { notices, directory: "/d".to_owned(), ..Default::default() });
        LogNotice::all_in(&NodeReport { set_aside, ..Default::default() })[0].finding(BrokerId(1))
    }

    #[test]
    fn only_records_that_are_known_to_be_lost_are_to_be_produced_again() {
        for kind in (0..).map_while(|number: i32| Reported::try_from(number).ok()) {
            let Finding { why, next, .. } = finding(kind);
            assert!(why.ends_with(": t/0 (offset 5) and 1 more"), "{why}");
            assert_eq!(next.contains("produce "), matches!(kind, Reported::Lacking | Reported::Salvaged), "{next}");
            assert_eq!(next.contains("log salvage"), kind == Reported::Damaged, "{next}");
        }
    }
}
