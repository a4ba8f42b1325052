//! The part of the core simulation that runs unoptimised with every test run: the regression plans, and a few seeds beyond
//! those of `.ci/run core-sim`. `seawall-sim --seed N` repeats a seed and prints what happens.

use integration_tests::service_sim::old_disk;
use simulator::regressions::{Regression, built_in_folder};
use simulator::runner::combine_features;
use simulator::{Feature, Plan, Selection, Sometimes, run};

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

/// Runs plans with only these features until all these events were seen.
fn expect_events(features: &[Feature], faults_ms_max: u64, events: &[Sometimes]) {
    let (selection, mut missing) = (Selection::only(features), events.to_vec());
    let plans = (1..).map(|seed| selection.plan(seed)).filter(|plan| plan.faults_last_ms() <= faults_ms_max);
    let has_seen_all = plans.take(12).any(|plan| {
        let tally = run(plan).unwrap_or_else(|why| panic!("{why}"));
        missing.retain(|event| !tally.seen.contains_key(event));
        missing.is_empty()
    });
    assert!(has_seen_all, "no run had {missing:?}");
}

#[test]
fn two_linked_clusters_keep_the_laws_of_links_while_the_owner_changes() {
    use Sometimes::{AcknowledgedRecordsLost, LinkRpoFoundTrue, LossWithinRpo, ResyncRewoundToDivergence, Switchover};
    let events = [Switchover, AcknowledgedRecordsLost, ResyncRewoundToDivergence, LinkRpoFoundTrue, LossWithinRpo];
    expect_events(&[Feature::Link], 45_000, &events);
}

#[test]
fn a_cluster_with_a_backup_keeps_the_laws_of_backups() {
    use Sometimes::{BackupRpoFoundTrue, CompactedCutRead, RestoredFromBackup, SealedCutRead};
    expect_events(
        &[Feature::Backup],
        25_000,
        &[SealedCutRead, CompactedCutRead, RestoredFromBackup, BackupRpoFoundTrue],
    );
}

#[test]
fn a_backup_outlives_a_clone_and_restores_the_whole_cluster() {
    let features = [Feature::Backup, Feature::Clone, Feature::WholeRestore];
    expect_events(&features, 25_000, &[Sometimes::CloneNoticed, Sometimes::ClusterRestored]);
}

#[test]
fn the_plan_file_of_a_link_with_two_backups_gives_the_same_run() {
    let plan = Selection::only(&[Feature::Link, Feature::Backup, Feature::MirrorBackup]).plan(3);
    let text = plan.to_toml().replace("faults_until_ms = 45000", "faults_until_ms = 20000");
    let run = || run(Plan::from_toml(&text).expect("a valid plan")).unwrap_or_else(|why| panic!("{why}"));
    let tally = run();
    assert!([Sometimes::BatchCopied, Sometimes::CutRead].iter().all(|it| tally.seen.contains_key(it)), "{tally:?}");
    assert_eq!(run(), tally);
}

#[test]
fn a_quorum_that_lost_confirmed_changes_decides_nothing() {
    assert_eq!(old_disk::run(1), Ok(None));
}

#[test]
fn the_controllers_recognise_a_snapshot_by_its_counter() {
    let text = include_str!("../regressions/snapshot-elected-uncompared.toml").replace("[500, 2500]", "[7000, 9000]");
    let tally = run(Plan::from_toml(&text).expect("a valid plan")).unwrap_or_else(|why| panic!("{why}"));
    assert!(tally.seen.contains_key(&Sometimes::OldDiskRecognised), "{tally:?}");
}

#[test]
fn the_records_that_a_snapshot_lacks_after_a_failover_are_set_aside() {
    let plan = Plan::from_toml(include_str!("plans/snapshot-after-failover.toml")).expect("a valid plan");
    let seeds = plan.seed..plan.seed + 100;
    let mut tallies = seeds.map(|seed| run(plan.with_seed(seed)).unwrap_or_else(|why| panic!("{why}")));
    assert!(tallies.any(|tally| tally.seen.contains_key(&Sometimes::LostRecordsFoundAside)));
}

#[test]
fn a_new_copy_lets_a_partition_fare_better_than_its_forecast() {
    let plan = Plan::from_toml(include_str!("plans/copy-after-forecast.toml")).expect("a valid plan");
    let tally = run(plan).unwrap_or_else(|why| panic!("{why}"));
    assert!(tally.forecasts_bettered > 0, "{tally:?}");
}
