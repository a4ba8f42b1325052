//! The part of the core simulation that runs unoptimised with every test run: the regression plans, and a few seeds beyond
//! those of `.ci/run core-sim`. `seawall-sim --seed N` repeats a seed and prints what happens.

use integration_tests::service_sim::old_disk;
use simulator::backed;
use simulator::linked::{self, LinkPlan, Scene};
use simulator::regressions::{Regression, built_in_folder};
use simulator::runner::combine_features;
use simulator::{Feature, Plan, Sometimes, run};

/// `seawall-sim regressions` also checks that each of them fails with its bug planted.
#[test]
fn regression_plans_pass() {
    for Regression { path, plan, .. } in Regression::all_in(&built_in_folder()).unwrap_or_else(|why| panic!("{why}")) {
        if let Err(why) = run(plan) {
            panic!("{why}\n  replay: seawall-sim --plan {}", path.display());
        }
    }
}

/// `seawall-sim pairs` checks the same for all features, which takes too many runs for an unoptimised build.
#[test]
fn every_pair_of_the_main_features_does_its_work_in_the_same_run() {
    use Feature::{Administration, Compaction, DeleteRecords, Groups, Moves, Recoveries, Retention, Transactions};
    let features = [Groups, Transactions, Compaction, Retention, DeleteRecords, Moves, Administration, Recoveries];
    let runs = combine_features(&features).unwrap_or_else(|why| panic!("{why}"));
    println!("{}", runs.join("\n"));
}

#[test]
fn nothing_is_copied_while_a_data_centre_is_away_for_an_hour() {
    let plan = Plan::from_toml(include_str!("plans/an-hour-without-a-data-centre.toml")).expect("a valid plan");
    let tally = run(plan).unwrap_or_else(|why| panic!("{why}"));
    assert!(tally.simulated_ms > 3_600_000 && tally.seen.contains_key(&Sometimes::NothingCopiedInOutage), "{tally:?}");
}

/// `SEAWALL_SEED` chooses another seed.
#[test]
fn a_seed_passes_and_its_plan_file_gives_the_same_run() {
    let seed = std::env::var("SEAWALL_SEED").map_or(1_000_000, |seed| seed.parse().expect("SEAWALL_SEED is a number"));
    let plan = Plan::of(seed);
    let stored = Plan::from_toml(&plan.to_toml()).expect("a drawn plan is valid");
    let tally = run(plan).unwrap_or_else(|why| panic!("{why}"));
    assert!(tally.acked > 0 && tally.faults_taken() > 0, "a run without writes or faults proves nothing: {tally:?}");
    assert_eq!(run(stored), Ok(tally));
}

/// `seawall-sim links --seed N` repeats a seed and tells its story.
#[test]
fn two_linked_clusters_keep_the_laws_of_links_while_the_owner_changes() {
    let mut missing = vec![Scene::Switchover, Scene::AcknowledgedRecordsLost, Scene::ResyncRewoundToDivergence];
    let has_seen_all = (1..=12).map(LinkPlan::of).any(|plan| {
        let tally = linked::run(plan).unwrap_or_else(|why| panic!("{why}"));
        missing.retain(|scene| !tally.seen.contains_key(scene));
        missing.is_empty()
    });
    assert!(has_seen_all, "no seed has {missing:?}");
}

#[test]
fn the_plan_file_of_a_link_gives_the_same_run() {
    let text = LinkPlan::of(3).to_toml().replace("faults_until_ms = 45000", "faults_until_ms = 20000");
    let run = || linked::run(LinkPlan::from_toml(&text).expect("a valid plan")).unwrap_or_else(|why| panic!("{why}"));
    let tally = run();
    assert!(tally.acked > 0 && tally.commits > 0, "a run without writes proves nothing: {tally:?}");
    assert_eq!(run(), tally);
}

#[test]
fn a_quorum_that_lost_confirmed_changes_decides_nothing() {
    assert_eq!(old_disk::run(1), Ok(None));
}

fn short_backup_plans() -> impl Iterator<Item = backed::BackupPlan> {
    (1..).map(backed::BackupPlan::of).filter(|plan| plan.lasts_ms() <= 25_000)
}

/// `seawall-sim backup --seed N` repeats a seed and tells its story.
#[test]
fn a_cluster_with_a_backup_keeps_the_laws_of_backups() {
    let mut missing = vec![backed::Scene::SealedCutRead, backed::Scene::CompactedCutRead, backed::Scene::TopicRestored];
    let has_seen_all = short_backup_plans().take(12).any(|plan| {
        let tally = backed::run(plan).unwrap_or_else(|why| panic!("{why}"));
        missing.retain(|scene| !tally.seen.contains_key(scene));
        missing.is_empty()
    });
    assert!(has_seen_all, "no run had {missing:?}");
}

#[test]
fn a_seed_with_a_backup_always_gives_the_same_run() {
    let plan = short_backup_plans().next().expect("some plan is short");
    let run = || backed::run(plan.clone()).unwrap_or_else(|why| panic!("{why}"));
    assert_eq!(run(), run());
}
