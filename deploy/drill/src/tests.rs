//! Judges made-up recordings. The worst bug is a lost record that is not reported, so those tests come first.

use crate::pauses::Fit;
use crate::*;
use std::time::Duration;

const TIMERS: Timers = Timers {
    rtt: 20,
    heartbeat: 100,
    session_timeout: 2_000,
    election: 500,
    takeover_quiet: 400,
    feed_hedge: 200,
    unwell_after: 2_000,
    vitals_sample: 250,
    failover_survey: 1_500,
    announcement: 500,
    link_poll: 100,
    restore_survey: 250,
    restore_poll: 250,
    bytes_per_ms: 2_500,
    retry_backoff: 200,
    stall: 500,
    routing_hedge: 150,
    write_interval: 10,
};

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Record N is acknowledged at N times 10 ms, for six seconds, except during the pauses.
fn log(partition: u32, pauses: &[(u64, u64)]) -> PartitionLog {
    let is_paused = |sequence: &u64| pauses.iter().any(|(from, to)| (from + 1..*to).contains(&(sequence * 10)));
    let sequences: Vec<u64> = (1..=600).filter(|sequence| !is_paused(sequence)).collect();
    let ack = |(offset, &sequence): (u64, &u64)| Ack {
        sequence,
        offset,
        sent: ms(sequence * 10 - 2),
        acked: ms(sequence * 10),
    };
    PartitionLog {
        topic: "orders".to_owned(),
        partition,
        acks: (0..).zip(&sequences).map(ack).collect(),
        consumed: sequences.iter().map(|sequence| (*sequence, ms(sequence * 10 + 1))).collect(),
        piped: sequences.clone(),
        offsets: sequences.iter().copied().zip(0..).collect(),
        committed: Some((100, ms(1_500))),
        read_back: Ok(sequences),
    }
}

/// A broker is killed after two seconds, and one of two partitions pauses for 600 ms.
fn recording() -> Recording {
    let pause = predict::broker(&TIMERS, 600, Failure::Killed);
    Recording {
        subject: Subject {
            scenario: "node".to_owned(),
            failure: "broker 1 is killed".to_owned(),
            ..Subject::default()
        },
        disruptions: vec![Disruption { name: "the failure".to_owned(), at: ms(2_005), pause }],
        evidence: vec![Check::new("broker 1 is fenced", true, "")],
        events: vec![Event::new(ms(2_005), EventKind::Fault, "broker 1 is killed")],
        workload: Workload {
            partitions: vec![log(0, &[(2_000, 2_600)]), log(1, &[])],
            stopped: ms(6_000),
            is_idempotent: true,
            commits: (1..60).map(|tenth| ms(tenth * 100)).collect(),
        },
        ..Recording::default()
    }
}

fn judged(change: impl FnOnce(&mut Recording)) -> Report {
    let mut recording = recording();
    change(&mut recording);
    Report::new(&recording, Limits::default())
}

fn stored(recording: &mut Recording, partition: usize) -> &mut Vec<u64> {
    recording.workload.partitions[partition].read_back.as_mut().unwrap()
}

/// Takes these records out of the log and of the pipeline's output.
fn lose(recording: &mut Recording, partition: usize, sequences: std::ops::RangeInclusive<u64>) {
    stored(recording, partition).retain(|sequence| !sequences.contains(sequence));
    recording.workload.partitions[partition].piped.retain(|sequence| !sequences.contains(sequence));
}

/// A plan that gives up the records 191 to 200 of partition 0.
fn tail(kept: Kept) -> Loss {
    Loss::Tail { kept, until: ms(2_005), reported: ms(300), since_report: ms(200) }
}

fn ends() -> Kept {
    Kept::Before([("orders/0".to_owned(), 190), ("orders/1".to_owned(), 200)].into())
}

#[test]
fn any_single_lost_record_fails_the_drill_and_is_in_every_form_of_the_report() {
    for sequence in [1, 199, 200, 260, 600] {
        let report = judged(|recording| lose(recording, 0, sequence..=sequence));
        assert_eq!((report.verdict, report.rpo.records), (Verdict::Failed, 1), "{sequence}");
        let all = Reports::new(vec![report.clone()]);
        for shown in [text(&report), summary(&all), html(&all), serde_json::to_string(&all).unwrap()] {
            assert!(shown.contains("1 acknowledged record is lost"), "{shown}");
        }
    }
}

#[test]
fn a_duplicate_or_an_unacknowledged_record_does_not_hide_a_loss() {
    for other in [99, 230] {
        let report = judged(|recording| {
            recording.workload.is_idempotent = false;
            stored(recording, 0)[99] = other;
        });
        assert_eq!((report.verdict, report.rpo.records), (Verdict::Failed, 1), "{other}");
    }
}

#[test]
fn all_records_of_an_unreadable_partition_are_lost() {
    let report = judged(|recording| recording.workload.partitions[1].read_back = Err("no leader".to_owned()));
    assert_eq!((report.verdict, report.rpo.records), (Verdict::Failed, 600));
    assert_eq!(report.problems[1], "orders/1 cannot be used afterwards (no leader)");
}

#[test]
fn a_loss_that_the_cluster_has_warned_of_still_fails_whatever_the_limits() {
    let mut recording = recording();
    recording.loss = Loss::Possible { why: "acks=1".to_owned() };
    let limits = Limits { max_rpo: Some(ms(60_000)), max_rto: None };
    assert_eq!(Report::new(&recording, limits).verdict, Verdict::Passed);
    lose(&mut recording, 0, 151..=200);
    assert_eq!(
        Report::new(&recording, limits).sentence,
        "Failed: when broker 1 is killed, 50 acknowledged records are lost (490 ms of writes), as predicted: acks=1."
    );
}

#[test]
#[expect(clippy::single_range_in_vec_init, reason = "these are lists of ranges")]
fn an_asynchronous_copy_may_lose_exactly_what_its_plan_gives_up() {
    for kept in [ends(), Kept::Records(390)] {
        let verdict = |lost: &[std::ops::RangeInclusive<u64>]| {
            let report = judged(|recording| {
                recording.loss = tail(kept.clone());
                lost.iter().for_each(|range| lose(recording, 0, range.clone()));
            });
            assert_eq!(report.rpo.predicted_records, Some(10));
            report.verdict
        };
        assert_eq!(verdict(&[191..=200]), Verdict::Passed);
        assert_eq!(verdict(&[190..=200]), Verdict::Failed, "one more");
        assert_eq!(verdict(&[192..=200]), Verdict::Failed, "one fewer");
        assert_eq!(verdict(&[5..=5, 192..=200]), Verdict::Failed, "as many, but an old one among them");
        assert_eq!(verdict(&[191..=200, 300..=300]), Verdict::Failed, "one that was written after the recovery");
    }
}

#[test]
fn a_copy_that_is_further_behind_than_the_cluster_had_reported_fails_although_its_plan_is_exact() {
    let report = judged(|recording| {
        recording.loss = tail(Kept::Records(250));
        lose(recording, 0, 51..=200);
    });
    assert!(report.rpo.as_predicted);
    assert_eq!(report.verdict, Verdict::Failed);
    assert_eq!(
        report.problems,
        ["1.49 s of writes are lost, but the cluster had reported an RPO of 300 ms, 200 ms before it was gone"]
    );
}

#[test]
fn a_fault_without_effect_makes_the_run_invalid_and_a_loss_is_still_said() {
    assert_eq!(judged(|recording| recording.evidence.clear()).verdict, Verdict::Invalid);
    assert_eq!(judged(|recording| recording.workload.partitions[0] = log(0, &[(0, 3_000)])).verdict, Verdict::Invalid);
    let report = judged(|recording| {
        recording.evidence[0].holds = false;
        lose(recording, 1, 7..=7);
    });
    assert_eq!(
        report.sentence,
        "Invalid: the drill could not confirm that broker 1 is fenced, so this run proves nothing; even so, 1 acknowledged record is lost."
    );
}

#[test]
fn a_drill_without_loss_passes_with_the_rto_of_each_partition() {
    let report = judged(|_| ());
    assert_eq!(
        report.sentence,
        "Passed: when broker 1 is killed, no acknowledged record is lost and writes pause for 600 ms."
    );
    assert_eq!(report.partitions.iter().map(|partition| partition.rto.0).collect::<Vec<_>>(), [ms(600), ms(10)]);
    let json = serde_json::to_value(&report).unwrap();
    assert_eq!((&json["rto_seconds"], &json["pauses"][0]["predicted_seconds"]), (&0.6.into(), &0.89.into()));
}

#[test]
fn a_partition_that_never_resumes_fails_even_if_a_last_acknowledgement_came_after_the_failure() {
    for last in [2_000, 2_020] {
        let report = judged(|recording| recording.workload.partitions[0] = log(0, &[(last, 7_000)]));
        assert_eq!(report.sentence, "Failed: when broker 1 is killed, writes to orders/0 do not resume.");
        assert_eq!(report.rto.0, ms(6_000 - last));
    }
}

#[test]
fn duplicates_disorder_and_what_the_group_or_the_pipeline_gets_wrong_fail() {
    type Change = fn(&mut Recording);
    let cases: [(Change, &str); 8] = [
        (|it| _ = it.workload.partitions[0].offsets.insert(7, 8), "1 record is not at the acknowledged offset"),
        (|it| it.workload.partitions[0].consumed.push((100, ms(3_000))), "gets 1 record again that it had committed"),
        (|it| stored(it, 0).push(600), "1 record is stored twice"),
        (|it| stored(it, 0).swap(3, 4), "1 out of order"),
        (|it| it.workload.partitions[1].consumed.truncate(599), "the group misses 1 record"),
        (|it| it.workload.partitions[1].piped[0] = 2, "lacks 1 record and has 1 extra"),
        (|it| it.workload.partitions[0].piped.push(230), "has 1 record too many"),
        (|it| it.checks.push(Check::new("it is healthy", false, "weak")), "\"it is healthy\" fails (weak)"),
    ];
    for (change, words) in cases {
        let report = judged(change);
        assert!(report.verdict == Verdict::Failed && report.sentence.contains(words), "{}", report.sentence);
    }
    assert_eq!(judged(|it| it.workload.partitions[0].consumed.push((101, ms(3_000)))).verdict, Verdict::Passed);
}

#[test]
fn a_pause_that_misses_its_prediction_is_said_but_passes() {
    for (end, fit, words) in [(2_900, Fit::Longer, "longer"), (2_290, Fit::MuchShorter, "much shorter")] {
        let report = judged(|recording| recording.workload.partitions[0] = log(0, &[(2_000, end)]));
        assert_eq!((report.verdict, report.pauses[0].fit), (Verdict::Passed, fit));
        assert!(report.sentence.ends_with(&format!("is {words} than the predicted 890 ms.")), "{}", report.sentence);
        let all = Reports::new(vec![report, judged(|_| ())]);
        assert!(all.sentence.ends_with("in 1 of them a time is not as predicted."), "{}", all.sentence);
    }
}

#[test]
fn limits_fail_a_drill_only_above_them() {
    let mut recording = recording();
    recording.loss = tail(Kept::Records(399));
    lose(&mut recording, 0, 200..=200);
    let verdict = |max_rto: Option<u64>, max_rpo: Option<u64>| {
        Report::new(&recording, Limits { max_rto: max_rto.map(ms), max_rpo: max_rpo.map(ms) }).verdict
    };
    assert_eq!(verdict(Some(600), Some(1)), Verdict::Passed);
    assert_eq!(verdict(Some(599), None), Verdict::Failed);
    assert_eq!(verdict(None, Some(0)), Verdict::Failed, "one record spans no time, but is a loss");
}

#[test]
fn each_pause_is_compared_with_the_prediction_for_its_own_disruption() {
    let measured = |pauses: &[(u64, u64)]| {
        let report = judged(|recording| {
            let pause = predict::none(&TIMERS);
            recording.disruptions.push(Disruption { name: "the return".to_owned(), at: ms(3_005), pause });
            recording.workload.partitions[0] = log(0, pauses);
        });
        report.pauses.iter().map(|pause| pause.seconds.0.as_millis()).collect::<Vec<_>>()
    };
    assert_eq!(measured(&[(500, 1_900), (2_000, 2_600), (3_000, 3_300)]), [600, 300], "not the one before the failure");
    assert_eq!(measured(&[(2_000, 5_000)]), [3_000, 10], "it lasts beyond the return");
}

#[test]
fn the_worst_drill_decides_for_all() {
    let (passed, invalid) = (judged(|_| ()), judged(|recording| recording.evidence.clear()));
    let failed = judged(|recording| lose(recording, 0, 1..=1));
    let verdict = |drills: &[&Report]| Reports::new(drills.iter().copied().cloned().collect()).verdict;
    assert_eq!(verdict(&[&passed, &passed]), Verdict::Passed);
    assert_eq!(verdict(&[&passed, &invalid]), Verdict::Invalid);
    assert_eq!(verdict(&[&invalid, &failed, &passed]), Verdict::Failed);
    assert_eq!(verdict(&[]), Verdict::Invalid);
}

#[test]
fn names_stay_text_in_the_page_and_in_the_terminal() {
    let evil = || "</title><x-evil a=\"'>&amp;\u{1b}[2J".to_owned();
    let report = judged(|it| {
        let setup = vec![(evil(), evil())];
        let (scenario, fault, layout, failure) = (evil(), evil(), evil(), evil());
        it.subject = Subject { scenario, fault, layout, failure, began: evil(), version: evil(), setup };
        it.disruptions[0] = Disruption { name: evil(), at: ms(2_005), pause: predict::stops(&evil()) };
        it.loss = Loss::Possible { why: evil() };
        it.evidence.push(Check::new(evil(), true, evil()));
        it.checks.push(Check::new(evil(), false, evil()));
        it.events
            .extend([Event::command(ms(1), evil(), ms(1), evil()), Event::new(ms(2), EventKind::Election, evil())]);
        it.workload.partitions[0].topic = evil();
        it.workload.partitions[0].read_back = Err(evil());
    });
    for all in [Reports::new(vec![report.clone()]), Reports::new(vec![report.clone(), report.clone()])] {
        let page = html(&all);
        assert!(page.contains("&#60;/title&#62;&#60;x-evil a=&#34;&#39;&#62;&#38;amp;"));
        assert!(!page.contains("<x-evil") && !page.contains("a=\"'") && !page.contains('\u{1b}'));
        assert!(!summary(&all).contains('\u{1b}'));
    }
    assert!(!text(&report).contains('\u{1b}'));
}

#[test]
fn a_page_needs_nothing_else_even_if_nothing_was_recorded() {
    for report in [judged(|_| ()), Report::new(&Recording::default(), Limits::default())] {
        let page = html(&Reports::new(vec![report]));
        for word in ["NaN", "inf ", "<script", "src=", "url(", "http:", "https:"] {
            assert!(!page.contains(word), "{word}");
        }
    }
}

#[test]
fn the_plots_have_a_bounded_number_of_points_and_show_a_pause() {
    let report = judged(|_| ());
    assert_eq!((report.series.records_per_second[10], report.series.records_per_second[23]), (200, 100));
    assert_eq!(report.series.median_latency_ms[10], Some(2.0));
    let long = judged(|recording| recording.workload.stopped = ms(3_600_000));
    assert!(long.series.records_per_second.len() <= limits::POINTS_MAX as usize);
}
