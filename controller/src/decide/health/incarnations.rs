//! Findings about recoveries and about clusters in two data centres: rival incarnations, records that were set aside, and whether the
//! controllers stand so that a failover is safe.

use super::finding::{Finding, Kind};
use super::reports::Reports;
use crate::decide::limits::HEALTH_NAMED_MAX;
use crate::decide::text::some_of;
use protocol::ids::BrokerId;
use protocol::locality::DataCentre;
use protocol::metadata::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};

/// What the active controller knows about its own incarnation and others.
#[derive(Debug, Clone, Default)]
pub(crate) struct Incarnations {
    /// The number of voters in each data centre, by `region/dc`.
    pub(crate) voters: BTreeMap<String, usize>,
    /// The data centre whose loss began this incarnation.
    pub(crate) failed_over_from: Option<String>,
    /// Rival incarnations, with the addresses at which they were heard of.
    pub(crate) rivals: BTreeMap<u64, Vec<String>>,
    /// The nodes that the last failover or recovery has left behind.
    pub(crate) absentees: Vec<String>,
}

/// Records that a broker has removed from its logs, and kept in files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SetAside {
    pub(crate) partitions: u64,
    /// At most so many.
    pub(crate) records: u64,
    pub(crate) directory: String,
    /// A few of the partitions.
    pub(crate) examples: Vec<String>,
    /// Transactions that it has aborted because nobody knew their outcome, and a few of them.
    pub(crate) aborted_transactions: u64,
    pub(crate) aborted_examples: Vec<String>,
    /// How many transactions are in doubt, the directory with their reports, and the newest few of those.
    pub(crate) in_doubt: Option<(u64, String, Vec<String>)>,
}

/// Adds its findings, and replaces the general ones about voters where it has better advice. So it runs after `controllers`.
pub(super) fn findings(image: &MetadataImage, reports: &Reports, found: &mut Vec<Finding>) {
    let known = &reports.incarnations;
    found.extend(known.rivals.iter().map(|(theirs, addresses)| rival(image, known, *theirs, addresses)));
    found.extend(left_behind(&known.absentees));
    for (&broker, report) in &reports.brokers {
        let noticed: Vec<_> = report.condition.log_notices.iter().map(|notice| notice.finding(broker)).collect();
        // An older release sends only the number of records.
        let has_details = noticed.iter().any(|finding| finding.kind == Kind::RecordsSetAside);
        found.extend(noticed);
        let Some(aside) = &report.condition.set_aside else {
            let is_remembered = reports.set_aside_on.contains(&broker) && !image.brokers.is_active(broker);
            found.extend(is_remembered.then(|| remembered(broker)));
            continue;
        };
        found.extend((aside.partitions > 0 && !has_details).then(|| set_aside(broker, aside)));
        found.extend((aside.aborted_transactions > 0).then(|| unknown_outcomes(broker, aside)));
        found.extend(in_doubt(broker, aside));
    }
    let tails = reports.brokers.iter().filter_map(|(id, report)| Some((*id, report.condition.recent_tails.as_ref()?)));
    found.extend(tails.map(|(broker, records)| truncated(broker, records)));
    if let Some(finding) = awaited(image, known).or_else(|| layout(image, known)) {
        found.retain(|other| !matches!(other.kind, Kind::VotersInOneCentre | Kind::ControllersMissing));
        found.push(finding);
    }
}

fn rival(image: &MetadataImage, known: &Incarnations, theirs: u64, addresses: &[String]) -> Finding {
    let next = match &known.failed_over_from {
        Some(lost) => format!(
            "choose one side; to keep this one, run `seawall dc failover --lost {lost} --overrule`, and the other follows it"
        ),
        None => {
            "choose one side, stop the nodes of the other, move their data directories aside, and format them again"
                .to_owned()
        }
    };
    let ours = image.cluster.incarnation;
    Finding {
        why: format!("this is incarnation {ours}; incarnation {theirs} runs at {}", addresses.join(", ")),
        cost: "both sides acknowledge records, and their topics differ more and more".to_owned(),
        next,
        ..Finding::new(Kind::RivalIncarnation, "the cluster is split: it was recovered twice")
    }
}

fn left_behind(absentees: &[String]) -> Option<Finding> {
    let named = &absentees[..absentees.len().min(HEALTH_NAMED_MAX)];
    (!named.is_empty()).then(|| Finding {
        why: format!(
            "they have not joined since, and may run a rival incarnation: {}",
            some_of(named, absentees.len())
        ),
        next_loss:
            "while they are silent, `seawall dc failover` needs --force, and `seawall quorum recover` needs --overrule"
                .to_owned(),
        next: "start them; if they will stay off, remove those brokers and replace those controllers".to_owned(),
        ..Finding::new(Kind::FailoverNeedsForce, "a failover or a recovery has left nodes behind")
    })
}

impl SetAside {
    fn extent(&self) -> String {
        let more = self.partitions.saturating_sub(self.examples.len() as u64);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        format!("up to {} in {}{more}", self.records, self.examples.join(", "))
    }
}

fn truncated(broker: BrokerId, tails: &SetAside) -> Finding {
    Finding {
        why: format!("a new leader did not have them: {}", tails.extent()),
        cost: "they may have been acknowledged if they had acks=1, after an unclean election, or if brokers run on snapshots"
            .to_owned(),
        next: format!(
            "if so, print each of the newest files {}/*.day-* on that broker with `seawall log dump --records`, and produce again what you need",
            tails.directory
        ),
        ..Finding::of(Kind::RecordsTruncated, &format!("broker {broker}"), "has truncated records today or yesterday")
    }
}

fn set_aside(broker: BrokerId, aside: &SetAside) -> Finding {
    let directory = &aside.directory;
    Finding {
        why: format!(
            "they may have been acknowledged before damage to their log, a failover, a recovery, an unclean election or that of a broker with an old disk, and the cluster may lack them now: {}",
            aside.extent()
        ),
        cost: "consumers do not get them".to_owned(),
        next: format!(
            "print them on that broker with `seawall log dump --records {directory}`, produce again what you need, and run `seawall dc dismiss`"
        ),
        ..Finding::of(Kind::RecordsSetAside, &format!("broker {broker}"), "has set acknowledged records aside")
    }
}

fn remembered(broker: BrokerId) -> Finding {
    Finding {
        why: "its last report had acknowledged records that it had set aside, or had aborted without knowing their outcome".to_owned(),
        cost: "the cluster may lack them, and only its disk has the details".to_owned(),
        next: "start it, or look into its folder `strays/acknowledged` before you remove it".to_owned(),
        ..Finding::of(Kind::RecordsSetAside, &format!("broker {broker}"), "has stopped with records set aside")
    }
}

fn unknown_outcomes(broker: BrokerId, aside: &SetAside) -> Finding {
    let (directory, count) = (&aside.directory, usize::try_from(aside.aborted_transactions).unwrap_or(usize::MAX));
    Finding {
        why: format!(
            "their markers are missing, and no coordinator knows their outcome: {}",
            some_of(&aside.aborted_examples, count)
        ),
        cost: "consumers with read_committed do not get these records, but may get the rest of each transaction"
            .to_owned(),
        next: format!(
            "the files {directory}/transaction.* on that broker name them all; read the records with `seawall consume`, produce again what was committed, and run `seawall dc dismiss`"
        ),
        ..Finding::of(
            Kind::TransactionOutcomeLost,
            &format!("broker {broker}"),
            "has aborted transactions that may have been committed",
        )
    }
}

fn in_doubt(broker: BrokerId, aside: &SetAside) -> Option<Finding> {
    let (count, directory, examples) = aside.in_doubt.as_ref()?;
    Some(Finding {
        why: format!("it has {}", some_of(examples, usize::try_from(*count).unwrap_or(usize::MAX))),
        cost: "their applications' output may lack or repeat records; Flink's sink goes on after a refused commit"
            .to_owned(),
        next: format!(
            "the files {directory}/*.txt on that broker name them; check that output, and run `seawall dc dismiss`"
        ),
        ..Finding::of(Kind::TransactionsInDoubt, &format!("broker {broker}"), "has transactions in doubt")
    })
}

/// After a failover, until the lost data centre has controllers again, or another has taken its place.
fn awaited(image: &MetadataImage, known: &Incarnations) -> Option<Finding> {
    let lost = known.failed_over_from.as_ref()?;
    let (voters, former) = (known.voters.values().sum::<usize>(), usize::from(image.cluster.former_voters));
    let is_replaced = known.voters.len() > 1 && !known.voters.contains_key(lost);
    let is_even = known.voters.len() > 1 && known.voters.values().all(|held| 2 * held <= voters);
    (voters < former && !is_replaced && !is_even).then(|| Finding {
        why: format!("{voters} of {former} vote since the failover from {lost}"),
        next_loss: "the loss of the other data centre would need `seawall quorum recover`".to_owned(),
        next: "start them: they rejoin by themselves; if their disks are lost, format new ones with `seawall format controller --join`, and `seawall quorum add` them"
            .to_owned(),
        ..Finding::new(Kind::ControllersMissing, "controllers have not rejoined yet")
    })
}

/// Judges where the controllers stand, if the brokers are in exactly two data centres.
fn layout(image: &MetadataImage, known: &Incarnations) -> Option<Finding> {
    let sites: BTreeSet<String> = image.brokers.iter().map(|b| DataCentre::of(&b.locality).to_string()).collect();
    let total: usize = known.voters.values().sum();
    let (largest, held) = known.voters.iter().filter(|(dc, _)| sites.contains(*dc)).max_by_key(|(_, held)| **held)?;
    // One or two controllers have a finding of their own.
    if sites.len() != 2 || total < 3 || 2 * held < total {
        return None;
    }
    if 2 * held == total {
        return Some(Finding {
            why: format!("{largest} has {held} of {total} controllers, and every change needs {}", held + 1),
            next_loss: "writes stop until somebody runs `seawall dc failover --lost REGION/DC`".to_owned(),
            next: "for a failover without an operator, run a controller in a third site".to_owned(),
            ..Finding::new(Kind::FailoverNeedsOperator, "the loss of a data centre needs an operator")
        });
    }
    Some(Finding {
        why: format!("brokers are in two data centres, and {largest} has {held} of {total} controllers"),
        next_loss: format!(
            "without {largest}, changes may be lost; if it is only cut off, it goes on acknowledging records that a recovery sets aside"
        ),
        next: "run two controllers in each data centre, or one of three in a third site: `seawall quorum add`"
            .to_owned(),
        ..Finding::new(Kind::VotersUneven, "one data centre has a majority of the controllers")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::health::{BrokerReport, Condition};
    use crate::decide::tests::world::{World, b};

    /// The findings with brokers in two data centres, and this many voters in each of these and in a third one.
    fn found(voters: &[usize], change: impl FnOnce(&mut MetadataImage, &mut Reports)) -> Vec<Finding> {
        let mut image = World::of(2).image;
        let sites = image.brokers.iter().map(|broker| DataCentre::of(&broker.locality).to_string());
        let sites = sites.chain(["eu/small".to_owned()]).zip(voters.iter().copied());
        let incarnations = Incarnations { voters: sites.filter(|(_, held)| *held > 0).collect(), ..Default::default() };
        let (mut reports, mut found) = (Reports { incarnations, ..Reports::default() }, Vec::new());
        change(&mut image, &mut reports);
        findings(&image, &reports, &mut found);
        found
    }

    fn kinds(found: &[Finding]) -> Vec<Kind> {
        found.iter().map(|finding| finding.kind).collect()
    }

    #[test]
    fn two_data_centres_need_the_same_number_of_controllers_or_a_third_site() {
        let of = |voters: &[usize]| kinds(&found(voters, |_, _| {}));
        assert_eq!([of(&[2, 2]), of(&[3, 3])], [[Kind::FailoverNeedsOperator]; 2]);
        assert_eq!([of(&[3, 0]), of(&[1, 2])], [[Kind::VotersUneven]; 2]);
        assert!(of(&[1, 1, 1]).is_empty() && of(&[2, 2, 1]).is_empty() && of(&[1, 0]).is_empty());
    }

    #[test]
    fn controllers_are_missing_after_a_failover_until_all_have_rejoined() {
        let after = |image: &mut MetadataImage, reports: &mut Reports| {
            image.cluster.former_voters = 4;
            let lost = image.brokers.iter().next().map(|broker| DataCentre::of(&broker.locality).to_string());
            reports.incarnations.failed_over_from = lost;
        };
        let of = |voters: &[usize]| kinds(&found(voters, after));
        assert_eq!([of(&[0, 2]), of(&[1, 2])], [[Kind::ControllersMissing]; 2]);
        assert_eq!(of(&[2, 2]), [Kind::FailoverNeedsOperator]);
    }

    #[test]
    fn rivals_and_records_that_were_set_aside_come_with_their_commands() {
        let found = found(&[1, 1, 1], |_, reports| {
            reports.incarnations.failed_over_from = Some("eu/west".to_owned());
            reports.incarnations.rivals.insert(7, vec!["c1:9093".to_owned()]);
            let examples = vec!["orders/0".to_owned()];
            let set_aside = Some(SetAside {
                partitions: 3,
                records: 9,
                directory: "/d".to_owned(),
                examples,
                in_doubt: None,
                aborted_transactions: 1,
                aborted_examples: vec!["producer 7".to_owned()],
            });
            let condition = Condition { recent_tails: set_aside.clone(), set_aside, ..Condition::default() };
            reports.brokers.insert(b(1), BrokerReport { condition, ..BrokerReport::default() });
        });
        assert_eq!(
            kinds(&found),
            [Kind::RivalIncarnation, Kind::RecordsSetAside, Kind::TransactionOutcomeLost, Kind::RecordsTruncated]
        );
        assert!(found[2].why.ends_with("producer 7"), "{found:?}");
        assert!(found[3].why.ends_with("up to 9 in orders/0 and 2 more"), "{found:?}");
        assert!(found[0].why.contains("incarnation 7 runs at c1:9093"), "{found:?}");
        assert!(found[0].next.contains("--lost eu/west --overrule"), "{found:?}");
        assert!(found[1].why.ends_with("up to 9 in orders/0 and 2 more"), "{found:?}");
        assert!(found[1].next.contains("`seawall log dump --records /d`"), "{found:?}");
    }

    #[test]
    fn nodes_that_were_left_behind_are_named_before_the_next_failover_needs_force() {
        let found = found(&[1, 1, 1], |_, reports| reports.incarnations.absentees = vec!["broker 7".to_owned()]);
        assert_eq!(kinds(&found), [Kind::FailoverNeedsForce]);
        assert!(found[0].why.ends_with("broker 7"), "{found:?}");
    }
}
