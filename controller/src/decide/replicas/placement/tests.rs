//! The goals of placement, checked on random clusters.

use super::*;
use proptest::prelude::*;

fn candidates(dcs: &[(usize, usize)]) -> Vec<Candidate> {
    let mut all = Vec::new();
    for (dc, (racks, each)) in dcs.iter().enumerate() {
        for rack in 0..*racks {
            for _ in 0..*each {
                let id = BrokerId(u32::try_from(all.len()).expect("small") + 1);
                let locality = format!("eu/dc{dc}/r{rack}").parse().expect("legal");
                all.push(Candidate {
                    active: true,
                    id,
                    locality,
                    in_topic: 0,
                    first_in_topic: 0,
                    in_cluster: 0,
                    first_in_cluster: 0,
                });
            }
        }
    }
    all
}

fn counts(placed: &[Vec<BrokerId>], of: &[Candidate], count: impl Fn(&[BrokerId], BrokerId) -> bool) -> (usize, usize) {
    let per: Vec<_> = of.iter().map(|c| placed.iter().filter(|r| count(r, c.id)).count()).collect();
    (*per.iter().min().expect("brokers"), *per.iter().max().expect("brokers"))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn replicas_are_distinct_and_cover_as_many_data_centres_as_possible(
        dcs in prop::collection::vec((1_usize..3, 1_usize..4), 1..5),
        partitions in 1_u32..40,
        replicas in 1_usize..6,
        seed: u64,
    ) {
        let brokers = candidates(&dcs);
        let replicas = replicas.min(brokers.len());
        let placed = place(brokers.clone(), None, 0..partitions, replicas, seed);
        prop_assert_eq!(placed.len(), partitions as usize);
        let locality_of = |id: &BrokerId| &brokers.iter().find(|c| c.id == *id).expect("a candidate").locality;
        for members in &placed {
            prop_assert_eq!(members.iter().collect::<BTreeSet<_>>().len(), replicas);
            let covered: BTreeSet<_> = members.iter().map(|m| locality_of(m).data_centre()).collect();
            prop_assert_eq!(covered.len(), replicas.min(dcs.len()));
            // Evenly over data centres, as far as each has brokers.
            let in_dc = |dc: usize| members.iter().filter(|m| locality_of(m).dc == format!("dc{dc}")).count();
            for (a, (racks, each)) in dcs.iter().enumerate() {
                for b in 0..dcs.len() {
                    prop_assert!(in_dc(b) <= in_dc(a) + 1 || in_dc(a) == racks * each, "{:?}", members);
                }
            }
        }
    }

    #[test]
    fn with_a_goal_every_partition_meets_the_widest_one_that_so_many_replicas_can(
        dcs in prop::collection::vec((1_usize..4, 1_usize..3), 1..5), replicas in 3_usize..6, seed: u64,
    ) {
        let brokers = candidates(&dcs);
        prop_assume!(brokers.len() >= replicas);
        let all: Vec<_> = brokers.iter().map(|c| &c.locality).collect();
        let fits = |goal: &Goal| usize::from(goals::replicas_needed(*goal, &all)) <= replicas;
        let widest = Goal::WIDEST_FIRST.into_iter().filter(fits).find(|goal| goal.is_met_by(all.iter().copied()));
        for members in place(brokers.clone(), Some(Goal::DataCentre), 0..20, replicas, seed) {
            let localities: Vec<_> = members.iter().map(|id| all[id.0 as usize - 1]).collect();
            prop_assert_eq!(Goal::DataCentre.widest_met_by(&localities), widest);
            prop_assert_eq!(Shape::of(&localities).widest(Some(Goal::DataCentre)), widest);
        }
    }

    #[test]
    fn equal_data_centres_get_equal_loads(
        dcs in 1_usize..4, each in 1_usize..4, partitions in 1_u32..60, replicas in 1_usize..4, seed: u64,
    ) {
        let brokers = candidates(&vec![(1, each); dcs]);
        let replicas = replicas.min(brokers.len());
        let placed = place(brokers.clone(), None, 0..partitions, replicas, seed);
        let (least, most) = counts(&placed, &brokers, |r, id| r.contains(&id));
        prop_assert!(most - least <= 1, "replicas from {} to {}", least, most);
        let first = |id: BrokerId| placed.iter().filter(|r| r[0] == id).count();
        for members in &placed {
            let least = members.iter().map(|m| first(*m)).min().expect("members");
            prop_assert!(first(members[0]) <= least + 1, "broker {} is first too often", members[0]);
        }
    }

    #[test]
    fn added_partitions_keep_a_topic_balanced(partitions in 1_u32..20, more in 1_u32..20, seed: u64) {
        let brokers = candidates(&[(1, 2), (1, 2), (1, 2)]);
        let mut grown = place(brokers.clone(), None, 0..partitions, 3, seed);
        let mut loaded = brokers.clone();
        for c in &mut loaded {
            c.in_topic = grown.iter().filter(|r| r.contains(&c.id)).count();
            c.first_in_topic = grown.iter().filter(|r| r.first() == Some(&c.id)).count();
        }
        grown.extend(place(loaded, None, partitions..partitions + more, 3, seed ^ 1));
        let (least, most) = counts(&grown, &brokers, |r, id| r.contains(&id));
        prop_assert!(most - least <= 1);
    }
}

#[test]
fn replicas_in_one_data_centre_are_on_different_racks() {
    let brokers = candidates(&[(2, 3)]);
    for seed in 0..50 {
        let placed = place(brokers.clone(), None, 0..8, 2, seed);
        for members in placed {
            let racks: BTreeSet<_> = members.iter().map(|m| (m.0 - 1) / 3).collect();
            assert_eq!(racks.len(), 2, "seed {seed}: {members:?}");
        }
    }
}

#[test]
fn placement_depends_on_the_seed_alone() {
    let brokers = candidates(&[(1, 1), (1, 1), (1, 1)]);
    assert_eq!(place(brokers.clone(), None, 0..9, 2, 7), place(brokers.clone(), None, 0..9, 2, 7));
    let firsts: BTreeSet<_> = (0..40).map(|seed| place(brokers.clone(), None, 0..1, 3, seed)[0][0]).collect();
    assert_eq!(firsts.len(), 3, "topics with one partition must not all have the same leader");
}

#[test]
fn the_broker_with_fewer_replicas_comes_first_unless_that_breaks_the_spread() {
    let mut brokers = candidates(&[(1, 2), (1, 1)]);
    brokers[0].in_cluster = 100;
    brokers[2].in_cluster = 100;
    for members in place(brokers, None, 0..1, 2, 3) {
        assert!(members.contains(&BrokerId(2)) && members.contains(&BrokerId(3)), "{members:?}");
    }
}

#[test]
fn hundreds_of_brokers_are_filled_evenly_although_few_are_compared() {
    for dc in [(1, 300), (15, 20), (300, 1)] {
        let brokers = candidates(&[dc; 3]);
        assert!(Topology::new(brokers.clone(), 7).shortlist(3).len() <= 27);
        let placed = place(brokers.clone(), Some(Goal::DataCentre), 0..3_000, 3, 7);
        assert_eq!(counts(&placed, &brokers, |replicas, id| replicas.contains(&id)), (10, 10));
        let peers: BTreeSet<_> = placed.iter().filter(|replicas| replicas.contains(&BrokerId(1))).flatten().collect();
        assert!(peers.len() > 15, "a broker shares its partitions with many others: {peers:?}");
    }
}
