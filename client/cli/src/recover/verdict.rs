//! Decides whether the controllers' quorum can be recovered, from which node, and what may be lost. It refuses while the
//! controllers work, or could work by themselves, and if there is another recovery. Pure.

use protocol::metadata::recovery::{Absentees, SilentRival, follows};
use std::collections::BTreeSet;
use uuid::Uuid;

/// A voter: its id, and that of its data directory.
pub(super) type Voter = (u32, Uuid);

/// A node that answered, and what it said.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Survivor {
    /// `controller 1` or `broker 2`.
    pub(super) name: String,
    pub(super) address: String,
    pub(super) incarnation: u64,
    /// The newer incarnation that it has heard of, but has no metadata of. 0 for none.
    pub(super) successor: u64,
    /// Number of its last metadata batch.
    pub(super) batch_no: u64,
    /// Chain hashes of its last batches; the last hash belongs to `batch_no`.
    pub(super) hashes: Vec<u64>,
    /// How long ago it certainly had all confirmed changes.
    pub(super) complete_ms_ago: Option<u64>,
    /// Only of controllers.
    pub(super) log: Option<Log>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Log {
    pub(super) voter: Voter,
    /// Whether it leads, and a majority answers it.
    pub(super) active: bool,
    /// Term and index of the last entry; (0, 0) for an empty log.
    pub(super) last: (u64, u64),
    /// The voters; two sets while a change of voters is half done.
    pub(super) voter_sets: Vec<Vec<Voter>>,
    /// The rival incarnations that it has heard of.
    pub(super) rivals: Vec<u64>,
    /// The names of the nodes of earlier incarnations that have not joined its own.
    pub(super) absentees: Vec<String>,
    /// The data centre for whose loss a failover has sealed it. It does not vote meanwhile.
    pub(super) sealed_for: Option<String>,
}

impl Survivor {
    /// Whether it has metadata to recover from.
    fn is_source(&self) -> bool {
        self.batch_no > 0 && self.log.as_ref().is_none_or(|log| log.last.1 > 0)
    }

    /// Whether its history contains the last batch of `other`, as far as known.
    fn holds(&self, other: &Self) -> bool {
        let back = self.batch_no.checked_sub(other.batch_no).and_then(|back| usize::try_from(back).ok());
        let Some(back) = back else { return false };
        let known = self.hashes.len().checked_sub(back + 1).and_then(|index| self.hashes.get(index));
        known.is_none() || known == other.hashes.last()
    }
}

/// Why there is nothing to recover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The controllers work, or will work once they have elected a leader.
    Alive(String),
    /// No node that answered has any metadata.
    NoSurvivor,
    /// A broker that was not asked may have newer metadata, a rival could be overruled, or a failover is half done.
    Doubtful(String),
    /// There were two recoveries of the same incarnation.
    Rivals(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Plan {
    /// Index of the node whose metadata is used.
    pub(super) source: usize,
    /// Whether nothing is lost: every majority that could have confirmed a change has a survivor.
    pub(super) lossless: bool,
    /// How long ago some survivor certainly had all confirmed changes.
    pub(super) complete_ms_ago: Option<u64>,
}

/// Number of voters according to the newest log; 0 without a log.
pub(super) fn voters(nodes: &[Survivor]) -> u16 {
    let logs = nodes.iter().filter_map(|n| Some((n.incarnation, n.log.as_ref()?)));
    let newest = logs.max_by_key(|(incarnation, log)| (*incarnation, log.last));
    // If there are two sets, the last one is the result of the change.
    let set = newest.and_then(|(_, log)| log.voter_sets.last());
    set.map_or(0, |set| u16::try_from(set.len()).unwrap_or(u16::MAX))
}

/// A node which knows that a newer incarnation has replaced this one.
fn witness_of_successor(nodes: &[Survivor], incarnation: u64) -> Option<&Survivor> {
    nodes.iter().find(|node| follows(node.successor, incarnation))
}

/// What it costs if this plan begins with the metadata of an incarnation that has been replaced.
pub(super) fn superseded(nodes: &[Survivor], plan: &Plan) -> Option<String> {
    let Survivor { name, successor, .. } = witness_of_successor(nodes, nodes[plan.source].incarnation)?;
    Some(format!(
        "{name} knows of the newer incarnation {successor}, whose metadata no node has shown: all its changes would be missing, \
         and its brokers would not join with their records"
    ))
}

/// The rival that this plan would overrule.
pub(super) fn silent_rival(nodes: &[Survivor], plan: &Plan) -> Option<SilentRival> {
    let heard = nodes.iter().flat_map(|node| &node.log).flat_map(|log| log.rivals.iter().copied());
    SilentRival::among(heard, nodes[plan.source].incarnation)
}

/// Why this plan may overrule a rival of which nobody has heard.
pub(super) fn possible_rival(nodes: &[Survivor], plan: &Plan) -> Option<String> {
    // The first incarnation has no rival.
    let ours = Some(nodes[plan.source].incarnation).filter(|ours| follows(*ours, 1))?;
    let logs = nodes.iter().filter(|node| node.incarnation == ours && node.is_source()).flat_map(|node| &node.log);
    let Some(log) = logs.max_by_key(|log| log.last) else {
        return Some(format!(
            "a failover or recovery began incarnation {ours}, and no controller says whether all nodes have joined it (with TLS, \
             they need --tls-cert): \
             if others run a rival, that would be overruled, lose its own changes of metadata, and set its own records aside"
        ));
    };
    let answers = |name: &str| nodes.iter().any(|node| node.name == name && node.is_source());
    Absentees::among(&log.absentees, answers).map(|absentees| absentees.to_string())
}

/// Whether this plan may lose a cluster link whose bound was promised. Every broker has stored such a link, so any one of them rules that
/// out. One without a lease does not, because it may have restarted and still be catching up.
pub(super) fn may_lose_link(nodes: &[Survivor], plan: &Plan) -> bool {
    let mut peers = nodes.iter().filter(|node| node.incarnation == nodes[plan.source].incarnation);
    !plan.lossless && !peers.any(|node| node.log.is_none() && node.complete_ms_ago.is_some())
}

/// Refuses if the controllers among `sources` are a majority, or would be one without their seals. One that has left for a newer
/// incarnation never votes again: [`superseded`] then says what to do.
fn check_no_majority(sources: &[&Survivor], newest: &Log, is_replaced: bool) -> Result<(), Refusal> {
    let has_left = |node: &Survivor| follows(node.successor, node.incarnation);
    let staying: Vec<(&str, &Log)> =
        sources.iter().filter(|n| !has_left(n)).filter_map(|n| Some((n.name.as_str(), n.log.as_ref()?))).collect();
    let is_majority = |group: &[(&str, &Log)]| {
        let is_in_group = |voter: &&Voter| group.iter().any(|(_, log)| log.voter == **voter);
        newest.voter_sets.iter().all(|set| set.iter().filter(is_in_group).count() > set.len() / 2)
    };
    let voting: Vec<(&str, &Log)> = staying.iter().copied().filter(|(_, log)| log.sealed_for.is_none()).collect();
    if is_majority(&voting) {
        let names = voting.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
        return Err(Refusal::Alive(format!("{names} are a majority and will elect a leader by themselves")));
    }
    // A failover that has begun its incarnation cannot be cancelled.
    let can_unseal = is_majority(&staying) && !is_replaced;
    match staying.iter().find_map(|(name, log)| Some((*name, log.sealed_for.as_ref()?))) {
        Some((name, lost)) if can_unseal => Err(Refusal::Doubtful(format!(
            "a majority of the controllers answers, but a failover has sealed {name}, so it does not vote: \
             finish with `seawall dc failover --lost {lost}`, or add --cancel to that"
        ))),
        _ => Ok(()),
    }
}

/// Decides. If a node has heard from an active controller within `quiet_ms`, that one may still be running, even if it did not answer.
pub(super) fn decide(nodes: &[Survivor], quiet_ms: u64) -> Result<Plan, Refusal> {
    let incarnation = nodes.iter().map(|n| n.incarnation).max().unwrap_or(0);
    let rival = |n: &&Survivor| n.incarnation != incarnation && !follows(incarnation, n.incarnation);
    if let Some(rival) = nodes.iter().find(rival) {
        let text = format!("{} belongs to incarnation {}, others to {incarnation}", rival.name, rival.incarnation);
        return Err(Refusal::Rivals(text));
    }
    let newest = || nodes.iter().enumerate().filter(|(_, n)| n.incarnation == incarnation);
    if let Some((_, node)) = newest().find(|(_, n)| n.log.as_ref().is_some_and(|log| log.active)) {
        return Err(Refusal::Alive(format!("{} at {} is active", node.name, node.address)));
    }
    let latest = newest().filter_map(|(_, n)| Some((n.complete_ms_ago?, n))).min_by_key(|(ago, _)| *ago);
    if let Some((ago, node)) = latest.filter(|(ago, _)| *ago < quiet_ms) {
        let text = format!("{} heard from an active controller {ago} ms ago", node.name);
        return Err(Refusal::Alive(format!("{text}; if that one is lost, try again in {quiet_ms} ms")));
    }
    let sources = || newest().filter(|(_, n)| n.is_source());
    let controller = sources().filter_map(|(at, n)| Some((n.log.as_ref()?.last, at))).max().map(|(_, at)| at);
    // Brokers have only confirmed changes. If the newest log lacks one of them, the broker is the better source.
    let ahead = sources().filter(|(_, n)| n.log.is_none() && controller.is_none_or(|c| !nodes[c].holds(n)));
    let broker = ahead.max_by_key(|(_, n)| n.batch_no).map(|(at, _)| at);
    let source = broker.or(controller).ok_or(Refusal::NoSurvivor)?;
    let complete_ms_ago = latest.map(|(ago, _)| ago);
    let Some(log) = controller.and_then(|at| nodes[at].log.as_ref()) else {
        return Ok(Plan { source, lossless: false, complete_ms_ago });
    };
    let answering: BTreeSet<Voter> = sources().filter_map(|(_, n)| Some(n.log.as_ref()?.voter)).collect();
    let missing = |set: &Vec<Voter>| set.iter().filter(|voter| !answering.contains(voter)).count();
    let majority = |set: &Vec<Voter>| set.len() / 2 + 1;
    let is_replaced = witness_of_successor(nodes, incarnation).is_some();
    if broker.is_none() {
        check_no_majority(&sources().map(|(_, n)| n).collect::<Vec<_>>(), log, is_replaced)?;
    }
    // A change is confirmed by a majority of every set. If fewer are missing in one of the sets, a survivor has it.
    let has_all = broker.is_none() && log.voter_sets.iter().any(|set| missing(set) < majority(set));
    Ok(Plan { source, lossless: has_all && !is_replaced, complete_ms_ago })
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::recovery::next_incarnation;

    const QUIET: u64 = 5_000;

    fn voter(id: u32) -> Voter {
        (id, Uuid::from_u128(id.into()))
    }

    /// The hash of batch n is 100 + n.
    fn node(name: String, batch_no: u64) -> Survivor {
        let hashes = (0..=batch_no).map(|n| 100 + n).collect();
        Survivor { name, incarnation: 1, batch_no, hashes, ..Survivor::default() }
    }

    fn controller(id: u32, of: u32, last: (u64, u64), batch_no: u64) -> Survivor {
        let log = Log { voter: voter(id), last, voter_sets: vec![(1..=of).map(voter).collect()], ..Log::default() };
        Survivor { log: Some(log), ..node(format!("controller {id}"), batch_no) }
    }

    fn broker(id: u32, batch_no: u64, complete_ms_ago: u64) -> Survivor {
        let complete_ms_ago = Some(complete_ms_ago);
        Survivor { complete_ms_ago, hashes: vec![100 + batch_no], ..node(format!("broker {id}"), batch_no) }
    }

    fn plan(source: usize, lossless: bool, complete_ms_ago: Option<u64>) -> Result<Plan, Refusal> {
        Ok(Plan { source, lossless, complete_ms_ago })
    }

    #[test]
    fn with_one_of_three_controllers_left_changes_since_the_last_contact_may_be_lost() {
        let nodes = [broker(1, 9, 60_000), controller(2, 3, (4, 20), 10), broker(2, 10, 61_000)];
        assert_eq!(decide(&nodes, QUIET), plan(1, false, Some(60_000)));
    }

    #[test]
    fn a_broker_with_confirmed_changes_that_no_log_has_is_the_source() {
        let ahead = [controller(2, 3, (4, 20), 10), broker(1, 9, 60_000), broker(2, 12, 60_000)];
        assert_eq!(decide(&ahead, QUIET), plan(2, false, Some(60_000)));
        let mut parted = [controller(2, 3, (4, 20), 10), broker(1, 9, 60_000)];
        parted[1].hashes = vec![7];
        assert_eq!(decide(&parted, QUIET), plan(1, false, Some(60_000)), "the entries at the end were never confirmed");
        assert_eq!(decide(&[broker(1, 9, 60_000)], QUIET), plan(0, false, Some(60_000)), "no controller is left");
    }

    #[test]
    fn nothing_is_lost_if_three_of_six_voters_are_left() {
        let nodes: Vec<_> = (1..=3).map(|id| controller(id, 6, (4, 20 + u64::from(id % 3)), 10)).collect();
        assert_eq!(decide(&nodes, QUIET), plan(1, true, None), "the longest log of the last term");
        assert_eq!(decide(&nodes[..2], QUIET), plan(1, false, None));
        let later = [controller(1, 6, (5, 3), 3), nodes[1].clone(), nodes[2].clone()];
        assert_eq!(decide(&later, QUIET), plan(0, true, None), "a later term counts more than more entries");
    }

    #[test]
    fn the_number_of_voters_is_taken_from_the_newest_log() {
        assert_eq!(voters(&[broker(1, 9, 60_000)]), 0);
        assert_eq!(voters(&[controller(1, 1, (4, 20), 10), broker(1, 12, 60_000)]), 1);
        let mut nodes = [controller(1, 5, (4, 20), 10), controller(2, 3, (4, 21), 10)];
        assert_eq!(voters(&nodes), 3);
        nodes[1].log.as_mut().expect("a controller").voter_sets.push(vec![voter(1)]);
        assert_eq!(voters(&nodes), 1, "all but one are being removed");
    }

    #[test]
    fn nothing_is_recovered_while_controllers_work_or_could() {
        let majority = [controller(1, 3, (4, 20), 10), controller(2, 3, (4, 20), 10), broker(1, 10, 60_000)];
        assert!(
            matches!(decide(&majority, QUIET), Err(Refusal::Alive(why)) if why.contains("controller 1, controller 2"))
        );
        let mut active = [controller(1, 3, (4, 20), 10)];
        active[0].log.as_mut().expect("a controller").active = true;
        assert!(matches!(decide(&active, QUIET), Err(Refusal::Alive(_))));
        let heard = [controller(1, 3, (4, 20), 10), broker(1, 10, QUIET - 1)];
        assert!(matches!(decide(&heard, QUIET), Err(Refusal::Alive(why)) if why.contains("broker 1")));
    }

    #[test]
    fn a_majority_that_lost_confirmed_changes_is_recovered_from_a_broker() {
        let mut nodes = [controller(1, 3, (9, 8), 7), controller(2, 3, (9, 8), 7), broker(1, 10, 60_000)];
        assert_eq!(decide(&nodes, QUIET), plan(2, false, Some(60_000)));
        // Its leader was acknowledged a moment ago. It says so only until a broker has contradicted it.
        nodes[0].complete_ms_ago = Some(3);
        assert!(matches!(decide(&nodes, QUIET), Err(Refusal::Alive(why)) if why.contains("controller 1")));
    }

    #[test]
    fn a_rival_that_a_controller_has_heard_of_counts_even_if_a_broker_is_the_source() {
        let (incarnation, theirs) = (next_incarnation(1, 7), next_incarnation(1, 8));
        let mut nodes =
            [controller(1, 3, (4, 20), 10), broker(1, 12, 60_000)].map(|node| Survivor { incarnation, ..node });
        let plan = decide(&nodes, QUIET).expect("the majority is lost");
        assert_eq!(silent_rival(&nodes, &plan), None);
        nodes[0].log.as_mut().expect("a controller").rivals.push(theirs);
        assert_eq!(silent_rival(&nodes, &plan), Some(SilentRival::SameEpochs(theirs)));
    }

    #[test]
    fn a_further_recovery_may_overrule_a_rival_unless_a_controller_knows_that_all_nodes_have_joined() {
        let doubt = |nodes: &[Survivor]| possible_rival(nodes, &decide(nodes, QUIET).expect("the majority is lost"));
        let first = [controller(1, 3, (4, 20), 10), broker(1, 12, 60_000)];
        assert_eq!(doubt(&first[1..]), None);
        let mut nodes = first.map(|node| Survivor { incarnation: next_incarnation(1, 7), ..node });
        assert_eq!(doubt(&nodes), None);
        assert!(doubt(&nodes[1..]).is_some_and(|why| why.contains("no controller says")));
        nodes[0].log.as_mut().expect("a controller").absentees = vec!["broker 1".to_owned(), "broker 2".to_owned()];
        assert!(doubt(&nodes).is_some_and(|why| why.contains("left broker 2 behind")));
    }

    #[test]
    fn only_a_broker_that_has_caught_up_or_a_lossless_plan_rules_out_a_lost_link() {
        let may_lose = |nodes: &[Survivor]| may_lose_link(nodes, &decide(nodes, QUIET).expect("the majority is lost"));
        let stale = Survivor { complete_ms_ago: Some(60_000), ..controller(1, 3, (4, 20), 10) };
        let nodes = [stale, node("broker 1".to_owned(), 10), broker(2, 12, 60_000)];
        assert_eq!([1, 2, 3].map(|count| may_lose(&nodes[..count])), [true, true, false]);
        assert!(!may_lose(&[controller(1, 2, (4, 20), 10)]));
    }

    #[test]
    fn a_controller_that_has_heard_of_a_newer_incarnation_proves_that_its_metadata_is_outdated() {
        let successor = next_incarnation(1, 7);
        let newer = Survivor { incarnation: successor, ..broker(1, 10_020, 60_000) };
        let nodes = [Survivor { successor, ..controller(1, 2, (4, 20), 10) }, newer];
        assert_eq!(decide(&nodes[..1], QUIET), plan(0, false, None), "although every old majority has a survivor");
        let cost = |nodes: &[Survivor]| superseded(nodes, &decide(nodes, QUIET).expect("the majority is lost"));
        assert!(cost(&nodes[..1]).is_some_and(|why| why.starts_with("controller 1 knows of the newer incarnation")));
        assert_eq!(cost(&nodes), None, "the broker has the metadata of that one");
    }

    #[test]
    fn sealed_or_replaced_controllers_are_not_expected_to_elect_a_leader() {
        let mut nodes = [1, 2, 3].map(|id| controller(id, 3, (4, 20), 10));
        nodes[0].log.as_mut().expect("a controller").sealed_for = Some("eu/dc2".to_owned());
        let others = "controller 2, controller 3 are a majority";
        assert!(matches!(decide(&nodes, QUIET), Err(Refusal::Alive(why)) if why.starts_with(others)));
        let advice = "dc failover --lost eu/dc2";
        assert!(matches!(decide(&nodes[..2], QUIET), Err(Refusal::Doubtful(why)) if why.contains(advice)));
        nodes[1].successor = next_incarnation(1, 7);
        for replaced in [&nodes[..], &nodes[1..]] {
            let plan = decide(replaced, QUIET).expect("only one of three votes");
            assert!(!plan.lossless && superseded(replaced, &plan).is_some());
        }
    }

    #[test]
    fn voters_with_an_empty_log_count_as_lost() {
        let blank = |id| controller(id, 3, (0, 0), 0);
        let nodes = [blank(1), controller(2, 3, (4, 20), 10), blank(3)];
        assert_eq!(decide(&nodes, QUIET), plan(1, false, None));
        assert_eq!(decide(&[blank(1)], QUIET), Err(Refusal::NoSurvivor));
        assert_eq!(decide(&[], QUIET), Err(Refusal::NoSurvivor));
    }

    #[test]
    fn nodes_of_an_older_incarnation_do_not_count_and_two_recoveries_are_refused() {
        let (first, second) = (next_incarnation(1, 7), next_incarnation(1, 8));
        let mut nodes = [controller(1, 3, (4, 20), 10), broker(1, 5, 60_000), broker(2, 5, 60_000)];
        (nodes[1].incarnation, nodes[2].incarnation) = (first, first);
        assert_eq!(decide(&nodes, QUIET), plan(2, false, Some(60_000)));
        nodes[2].incarnation = second;
        assert!(matches!(decide(&nodes, QUIET), Err(Refusal::Rivals(_))));
    }
}
