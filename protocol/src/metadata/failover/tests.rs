//! Verdicts on surveys, and the first image after a failover.

use super::*;
use crate::ids::LeaderEpoch;
use crate::limits::FAILOVER_QUIET_MS;
use crate::metadata::record::{Assignment, Fact, PartitionsCreated};
use crate::metadata::recovery::{Absentees, SilentRival, is_across_recovery, next_incarnation};
use crate::metadata::snapshot;
use crate::testing::{FactGen, applied};
use uuid::Uuid;

fn dc(number: u32) -> DataCentre {
    format!("eu/dc{number}").parse().expect("a data centre")
}

/// The voters 1 to `2 * each`: the first half in dc1, the second in dc2.
fn voters(each: u32) -> Vec<Voter> {
    let voter = |id: u32| Voter { id, directory: Uuid::from_u128(id.into()), dc: dc(1 + u32::from(id > each)) };
    (1..=2 * each).map(voter).collect()
}

fn broker(id: u32, site: u32) -> Surveyed {
    let name = format!("broker {id}");
    Surveyed { name, dc: dc(site), incarnation: 1, batch_no: 10, heard_ms_ago: Some(60_000), log: None }
}

fn controller(id: u32, each: u32, last: (u64, u64)) -> Surveyed {
    let log = Log { id, directory: Uuid::from_u128(id.into()), last, voter_sets: vec![voters(each)], ..Log::default() };
    Surveyed { name: format!("controller {id}"), log: Some(log), ..broker(id, 1 + u32::from(id > each)) }
}

fn log(node: &mut Surveyed) -> &mut Log {
    node.log.as_mut().expect("a controller")
}

/// dc2 of a cluster with two controllers in each data centre.
fn dc2() -> Vec<Surveyed> {
    vec![controller(3, 2, (4, 20)), controller(4, 2, (4, 21)), broker(3, 2)]
}

fn seal(node: &mut Surveyed) {
    log(node).seal = Some(Seal { lost: dc(1), survivors: vec![3, 4] });
}

/// The only controller of an incarnation that began with the loss of the other data centre.
fn failed_over(id: u32, incarnation: u64) -> Surveyed {
    let mut node = Surveyed { incarnation, ..controller(id, 2, (2, 5)) };
    log(&mut node).voter_sets[0].retain(|voter| voter.id == id);
    log(&mut node).failed_over_from = Some(dc(1 + u32::from(id <= 2)));
    node
}

#[test]
fn a_failover_without_doubts_has_a_survivor_in_every_majority() {
    for each in [1, 2, 3] {
        for answering in 1..1_u32 << each {
            let ids = || (each + 1..=2 * each).filter(move |id| answering & (1 << (id - each - 1)) != 0);
            let nodes: Vec<_> = ids().map(|id| controller(id, each, (4, 20))).collect();
            let mut majorities = (0..1_u32 << (2 * each)).filter(|set| set.count_ones() > each);
            let is_safe = majorities.all(|set| ids().any(|id| set & (1 << (id - 1)) != 0));
            let plan = judge(&dc(1), &nodes, false).expect("dc1 is silent");
            assert_eq!(plan.doubts.is_empty(), is_safe, "{each} in each, {answering:b} answer");
        }
    }
}

#[test]
fn the_newest_log_begins_the_incarnation() {
    let mut nodes = dc2();
    assert_eq!(
        judge(&dc(1), &nodes, false),
        Ok(Plan { survivors: vec![1, 0], founder: 1, doubts: Vec::new(), overrules: false })
    );
    log(&mut nodes[0]).last = (5, 19);
    assert_eq!(judge(&dc(1), &nodes, false).map(|plan| plan.founder), Ok(0), "a later term beats more entries");
    nodes[2].batch_no = 11;
    assert_eq!(judge(&dc(1), &nodes, false), Err(Refusal::Behind("broker 3".to_owned())));
}

#[test]
fn both_sets_of_a_change_of_voters_need_survivors() {
    let mut nodes = dc2();
    let mut old = voters(2);
    old.remove(2);
    log(&mut nodes[1]).voter_sets.insert(0, old);
    let doubts = judge(&dc(1), &nodes, false).map(|plan| plan.doubts);
    assert_eq!(doubts, Ok(vec![Doubt::MajorityMissing { missing: 2, voters: 3 }]));
}

#[test]
fn a_voter_survives_even_if_its_own_log_does_not_name_it_yet() {
    let mut nodes = dc2();
    log(&mut nodes[0]).voter_sets[0].retain(|voter| voter.id != 3);
    let plan = judge(&dc(1), &nodes, false).expect("dc1 is silent");
    assert_eq!((plan.survivors, plan.doubts), (vec![1, 0], Vec::new()));
    log(&mut nodes[0]).last = (4, 22);
    assert_eq!(judge(&dc(1), &nodes, false).map(|plan| plan.survivors), Ok(vec![1]), "a newer entry has removed it");
}

#[test]
fn there_is_no_failover_while_the_site_answers_or_the_quorum_could_work() {
    let with = |other| judge(&dc(1), &[dc2(), vec![other]].concat(), false);
    assert!(matches!(with(broker(1, 1)), Err(Refusal::Answers { nodes, .. }) if nodes == ["broker 1"]));
    assert!(matches!(with(controller(1, 2, (4, 20))), Err(Refusal::Alive(why)) if why.contains("majority")));
    let hears = Surveyed { heard_ms_ago: Some(FAILOVER_QUIET_MS - 1), ..broker(4, 2) };
    assert!(matches!(with(hears), Err(Refusal::Alive(why)) if why.contains("broker 4")));
    let mut nodes = dc2();
    assert_eq!(judge(&dc(2), &nodes, false), Err(Refusal::NoSurvivor(dc(2))), "the wrong side was named");
    assert_eq!(judge(&dc(7), &nodes, false), Err(Refusal::NoVoterThere(dc(7))));
    log(&mut nodes[0]).is_active = true;
    assert_eq!(judge(&dc(1), &nodes, true), Err(Refusal::Alive("controller 3 is active".to_owned())));
}

#[test]
fn an_interrupted_failover_is_finished_but_never_done_twice() {
    let mut nodes = dc2();
    seal(&mut nodes[0]);
    seal(&mut nodes[1]);
    nodes.push(controller(1, 2, (4, 20)));
    assert_eq!(judge(&dc(1), &nodes, false).map(|plan| (plan.founder, plan.doubts)), Ok((1, Vec::new())));

    assert_eq!(cancellation(&dc(1), &nodes), Ok((vec![1, 0], None)));
    assert_eq!(cancellation(&dc(1), &nodes[..1]), Ok((vec![0], Some(Doubt::MayHaveBegun(4)))));

    let alone = judge(&dc(1), &nodes[..1], false).expect("it can be forced");
    assert!(alone.doubts.contains(&Doubt::MayHaveBegun(4)), "{alone:?}");
    let next = next_incarnation(1, 7);
    let moved_on = [nodes[0].clone(), Surveyed { incarnation: next, ..broker(3, 2) }];
    assert!(matches!(judge(&dc(1), &moved_on, false), Err(Refusal::Superseded { .. })));

    (log(&mut nodes[1]).successor, log(&mut nodes[1]).failed_over_from) = (Some(next), Some(dc(1)));
    assert_eq!(judge(&dc(1), &nodes, false), Err(Refusal::Done(next)), "the founder is about to switch");
    assert_eq!(cancellation(&dc(1), &nodes), Err(Refusal::Done(next)));
    nodes[1] = failed_over(4, next);
    assert_eq!(judge(&dc(1), &nodes, true), Err(Refusal::Done(next)), "controller 3 has yet to follow");
}

#[test]
fn a_rival_is_overruled_only_on_request_and_only_in_the_lost_site() {
    let (ours, theirs) = (next_incarnation(1, 7), next_incarnation(1, 8));
    let mut nodes = vec![failed_over(3, ours), failed_over(1, theirs)];
    log(&mut nodes[0]).is_active = true;
    assert!(matches!(judge(&dc(1), &nodes, false), Err(Refusal::Rivals { .. })));
    assert_eq!(
        judge(&dc(1), &nodes, true),
        Ok(Plan { survivors: vec![0], founder: 0, doubts: Vec::new(), overrules: true })
    );
    nodes.push(Surveyed { incarnation: theirs, ..broker(3, 2) });
    assert!(matches!(judge(&dc(1), &nodes, true), Err(Refusal::Rivals { node, .. }) if node == "broker 3"));
}

#[test]
fn a_rival_is_overruled_after_a_controller_of_its_site_has_joined_this_side() {
    let (ours, theirs) = (next_incarnation(1, 7), next_incarnation(1, 8));
    let member = |id| {
        let mut node = Surveyed { incarnation: ours, ..controller(id, 2, (2, 5)) };
        log(&mut node).voter_sets[0].retain(|voter| voter.id != 1);
        (log(&mut node).failed_over_from, log(&mut node).is_active) = (Some(dc(1)), id == 2);
        node
    };
    let nodes = [member(3), member(4), member(2), failed_over(1, theirs)];
    assert!(matches!(judge(&dc(1), &nodes, false), Err(Refusal::Rivals { .. })));
    let plan = Plan { survivors: vec![0, 1], founder: 0, doubts: Vec::new(), overrules: true };
    assert_eq!(judge(&dc(1), &nodes, true), Ok(plan));
    assert!(matches!(judge(&dc(1), &nodes[..3], true), Err(Refusal::Alive(_))), "there is no rival");
    let doubts = judge(&dc(1), &nodes[1..], true).map(|plan| plan.doubts);
    assert_eq!(doubts, Ok(vec![Doubt::MajorityMissing { missing: 2, voters: 3 }]), "controllers 2 and 3 could go on");
}

#[test]
fn a_failover_that_would_overrule_a_silent_rival_has_to_be_forced() {
    let [ours, theirs, _] = successors(&survivor()).map(|image| image.cluster.incarnation);
    let doubts = |rivals| {
        let mut nodes: Vec<_> = dc2().into_iter().map(|node| Surveyed { incarnation: ours, ..node }).collect();
        log(&mut nodes[0]).rivals = rivals;
        judge(&dc(1), &nodes, false).expect("dc1 is silent").doubts
    };
    assert_eq!(doubts(vec![]), []);
    assert_eq!(doubts(vec![theirs]), [Doubt::Rival(SilentRival::Mergeable(theirs))]);
    assert_eq!(doubts(vec![ours + 1, theirs]), [Doubt::Rival(SilentRival::SameEpochs(ours + 1))]);
}

#[test]
fn a_failover_has_to_be_forced_while_nodes_that_were_left_behind_could_run_a_rival() {
    let mut nodes = dc2();
    log(&mut nodes[1]).absentees = ["controller 9", "broker 3"].map(str::to_owned).to_vec();
    let doubts = judge(&dc(1), &nodes, false).expect("dc1 is silent").doubts;
    assert_eq!(doubts, [Doubt::PossibleRival(Absentees(vec!["controller 9".to_owned()]))], "broker 3 answers");
}

fn survivor() -> MetadataImage {
    let mut image = applied(&MetadataImage::default(), &FactGen::history(7, 400)).0;
    image.cluster.metadata_version = crate::metadata::record::METADATA_VERSION_MAX;
    image
}

fn side(image: &MetadataImage, lost: u32, kept: u32) -> MetadataImage {
    fail_over(image, 7, 4, &Sites { lost: dc(lost), kept: dc(kept) }, 5)
}

/// What a recovery, and a failover to either side, make of the image.
fn successors(old: &MetadataImage) -> [MetadataImage; 3] {
    [begin_again(old, next_incarnation(old.cluster.incarnation, 7), 4), side(old, 1, 2), side(old, 2, 1)]
}

/// Checks that a recovery seems to lie between any two incarnations of two generations, whichever of the first the second began from.
fn assert_rises(old: &MetadataImage, epoch: impl Fn(&MetadataImage) -> LeaderEpoch) {
    let first = successors(old);
    for source in &first {
        let second = successors(source);
        let rising: Vec<LeaderEpoch> = [old].into_iter().chain(&first).chain(&second).map(&epoch).collect();
        assert!(rising.windows(2).all(|pair| is_across_recovery(pair[0], pair[1])), "{rising:?}");
    }
}

/// The lowest, since links and restores raise epochs far beyond any that released programs have.
fn epoch_of_an_old_partition(image: &MetadataImage) -> LeaderEpoch {
    let partitions = image.topics.iter().flat_map(|topic| topic.partitions.iter());
    partitions.map(|partition| partition.leader_epoch).min().expect("a partition")
}

fn epoch_of_an_added_partition(image: &MetadataImage) -> LeaderEpoch {
    let topic = image.topics.iter().find(|topic| topic.is_live()).expect("a topic");
    let first = u32::try_from(topic.partitions.len()).expect("a few partitions");
    let replicas = vec![image.brokers.iter().next().expect("a broker").id];
    let assignments = vec![Assignment { replicas, ..Assignment::default() }];
    let added = applied(image, &[Fact::PartitionsCreated(PartitionsCreated { topic: topic.id, first, assignments })]).0;
    added.topics.partition(TopicPartition { topic: topic.id, partition: first }).expect("it was added").leader_epoch
}

#[test]
fn partitions_that_both_sides_add_never_start_at_the_same_epoch() {
    let mut old = survivor();
    assert_rises(&old, epoch_of_an_added_partition);
    // That version has no links.
    (old.cluster.metadata_version, old.links) = (5, Default::default());
    assert_eq!(epoch_of_an_added_partition(&side(&old, 1, 2)), LeaderEpoch(0), "as released programs apply the fact");
}

#[test]
fn the_two_sides_of_a_failover_never_write_under_the_same_epoch() {
    assert_rises(&survivor(), epoch_of_an_old_partition);
    // Producer ids are made of broker epochs.
    assert_rises(&survivor(), |image| LeaderEpoch(u32::try_from(image.cluster.last_broker_epoch.0).expect("small")));
}

#[test]
fn an_incarnation_that_a_released_program_began_is_followed_above_all_its_rivals() {
    let old = survivor();
    let [mut released, _, rival] = successors(&old);
    // Released programs skip one gap, and draw the number from the whole generation.
    released.cluster.incarnation = 1_999_999_999;
    for next in successors(&released) {
        assert!(is_across_recovery(epoch_of_an_old_partition(&rival), epoch_of_an_old_partition(&next)));
    }
}

#[test]
fn safe_failovers_are_remembered_until_one_may_have_lost_records() {
    let safely = |old: &MetadataImage| {
        let mut new = side(old, 1, 2);
        record_lossless(&mut new, old);
        new
    };
    let mut old = survivor();
    let twice = safely(&safely(&old));
    assert_eq!(twice.cluster.lossless_since, Some(LeaderEpoch(0)));
    assert_eq!(snapshot::decode(snapshot::encode(&twice)).as_ref(), Ok(&twice));
    for lossy in successors(&twice) {
        assert_eq!(lossy.cluster.lossless_since, None);
        assert!(lossy.cluster.lossless_lineage().is_empty());
        assert_eq!(safely(&lossy).cluster.lossless_lineage(), [lossy.cluster.incarnation]);
        assert_eq!(safely(&lossy).cluster.lossless_since, Some(epoch_floor(lossy.cluster.incarnation)));
    }
    old.cluster.metadata_version = 5;
    assert_eq!(safely(&old).cluster.lossless_since, None);
}

#[test]
fn the_loss_is_recorded_once_the_metadata_version_allows_it() {
    let (mut old, sites) = (survivor(), Sites { lost: dc(1), kept: dc(2) });
    old.cluster.lost_dcs.clear();
    let new = fail_over(&old, 7, 4, &sites, 5);
    assert_eq!(new.cluster.lost_dcs, [DataCentreLost { dc: dc(1), cause: LossCause::Failover, at_ms: 5 }]);
    assert_eq!(snapshot::decode(snapshot::encode(&new)).as_ref(), Ok(&new));
    old.cluster.metadata_version = 5;
    assert_eq!(fail_over(&old, 7, 4, &sites, 5).cluster.lost_dcs, []);
}

#[test]
fn a_partition_is_stranded_if_all_its_complete_copies_are_in_the_lost_site() {
    let mut image = survivor();
    let home = image.brokers.iter().next().expect("a broker").clone();
    let lost = DataCentre::of(&home.locality);
    let away = image.brokers.iter().find(|broker| !lost.contains(&broker.locality)).expect("a second site").id;
    let live = image.topics.iter().filter(|topic| topic.is_live());
    let (at, old) = live.flat_map(Topic::numbered).map(|(at, old)| (at, old.clone())).next().expect("a partition");
    for (elr, is_stranded) in [(vec![], true), (vec![away], false)] {
        let partition = Partition { replicas: vec![home.id, away], isr: vec![home.id], elr, ..old.clone() };
        image.topics.set_partition(at, partition);
        assert_eq!(stranded(&image, &lost).contains(&at), is_stranded);
        assert!(!is_stranded || !blocked(&image, &lost).contains(&at));
    }
}
