//! The table of promise against measurement. A drill fails if one of its rows is broken, so the verdict never disagrees with it.

use crate::limits::RPO_SLACK;
use crate::pauses::{Fit, Measured};
use crate::promise::{Loss, Pause};
use crate::recording::{Check, Recording};
use crate::report::{Partition, Report};
use crate::units::{Seconds, counted, counted_are, listed, number};
use crate::verdict::Limits;
use serde::Serialize;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Row {
    pub what: String,
    pub promised: String,
    pub measured: String,
    pub outcome: Outcome,
    /// Unless the promise was kept: what has happened instead, as a clause.
    #[serde(skip)]
    pub(crate) complaint: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    Kept,
    /// A time is not as predicted. That does not fail a drill, because times depend on the machine.
    Off,
    /// The drill fails.
    Broken,
}

impl Outcome {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Kept => "ok",
            Self::Off => "off",
            Self::Broken => "failed",
        }
    }
}

impl Row {
    fn new(what: impl Into<String>, promised: impl Into<String>, measured: impl Into<String>) -> Self {
        let (what, promised, measured) = (what.into(), promised.into(), measured.into());
        Self { what, promised, measured, outcome: Outcome::Kept, complaint: String::new() }
    }

    fn broken_if(self, is_broken: bool, complaint: String) -> Self {
        if is_broken { Self { outcome: Outcome::Broken, complaint, ..self } } else { self }
    }

    fn off_if(self, is_off: bool, complaint: String) -> Self {
        if is_off { Self { outcome: Outcome::Off, complaint, ..self } } else { self }
    }
}

/// The rows, with the gravest subjects first, and one for each check at the end.
pub(crate) fn rows(report: &Report, recording: &Recording, limits: Limits) -> Vec<Row> {
    let mut rows = vec![lost_records(report, &recording.loss)];
    rows.extend(lost_time(report, &recording.loss));
    rows.extend(limits.max_rpo.map(|limit| max_rpo(report, Seconds(limit))));
    rows.extend(report.pauses.iter().map(pause));
    rows.extend(limits.max_rto.map(|limit| max_rto(report, Seconds(limit))));
    rows.push(availability(report));
    rows.extend([order(report, recording.workload.is_idempotent), group(report), pipeline(report)]);
    rows.extend(report.checks.iter().map(check));
    rows
}

/// As `12 acknowledged records are lost (340 ms of writes)`.
pub(crate) fn loss_clause(report: &Report) -> String {
    match report.rpo.records {
        0 => "no acknowledged record is lost".to_owned(),
        1 => "1 acknowledged record is lost".to_owned(),
        records => format!("{} lost ({} of writes)", counted_are(records, "acknowledged record"), report.rpo.seconds),
    }
}

fn lost_records(report: &Report, promise: &Loss) -> Row {
    let (rpo, loss) = (&report.rpo, loss_clause(report));
    let measured = format!("{} of {}", number(rpo.records), number(report.total(|tally| tally.acknowledged)));
    let row = |promised: String| Row::new("RPO: records lost", promised, &measured);
    match promise {
        Loss::Nothing => row("none".to_owned()).broken_if(rpo.records > 0, format!("{loss}, although none should be")),
        Loss::Possible { why } => {
            row("some may be".to_owned()).broken_if(rpo.records > 0, format!("{loss}, as predicted: {why}"))
        }
        Loss::Tail { .. } => {
            let planned = number(rpo.predicted_records.unwrap_or_default());
            let others = if rpo.predicted_records == Some(rpo.records) { " other ones" } else { "" };
            row(format!("the newest {planned}"))
                .broken_if(!rpo.as_predicted, format!("{loss}, but the recovery's plan gave up {planned}{others}"))
        }
    }
}

fn lost_time(report: &Report, promise: &Loss) -> Option<Row> {
    let (what, measured) = ("RPO: time lost", report.rpo.seconds);
    match promise {
        Loss::Tail { reported, since_report, .. } => {
            let (within, reported, since) = (*reported + *since_report, Seconds(*reported), Seconds(*since_report));
            let complaint = format!(
                "{measured} of writes are lost, but the cluster had reported an RPO of {reported}, {since} before it was gone"
            );
            let row = Row::new(what, format!("at most {reported} + {since} since"), measured.to_string());
            // The plan is made after the failure. Only this figure was promised before it.
            let row = row.off_if(measured.0 > within, complaint.clone());
            Some(row.broken_if(measured.0 > within.saturating_add(RPO_SLACK), complaint))
        }
        // The row of the records says it all.
        Loss::Nothing | Loss::Possible { .. } => None,
    }
}

fn max_rpo(report: &Report, limit: Seconds) -> Row {
    // A single lost record spans no time.
    let is_above = report.rpo.seconds > limit || (limit.0.is_zero() && report.rpo.records > 0);
    Row::new("--max-rpo", format!("at most {limit}"), report.rpo.seconds.to_string())
        .broken_if(is_above, format!("{}, and --max-rpo is {limit}", loss_clause(report)))
}

fn max_rto(report: &Report, limit: Seconds) -> Row {
    Row::new("--max-rto", format!("at most {limit}"), report.rto.to_string())
        .broken_if(report.rto > limit, format!("writes pause for {}, and --max-rto is {limit}", report.rto))
}

fn pause(pause: &Measured) -> Row {
    let Measured { after, seconds, fit, .. } = pause;
    let bound = pause.predicted_seconds.unwrap_or_default();
    let promised = match &pause.prediction {
        Pause::None { .. } => format!("none (under {bound})"),
        Pause::AtMost { .. } => format!("at most {bound}"),
        Pause::UntilRepaired { .. } => "until the repair".to_owned(),
    };
    let how = if *fit == Fit::Longer { "longer" } else { "much shorter" };
    Row::new(format!("RTO: pause after {after}"), promised, seconds.to_string())
        .off_if(*fit != Fit::AsPredicted, format!("the pause after {after} is {how} than the predicted {bound}"))
}

fn availability(report: &Report) -> Row {
    let works = |partition: &Partition| partition.resumed && partition.records.unreadable.is_none();
    let broken: Vec<&Partition> = report.partitions.iter().filter(|partition| !works(partition)).collect();
    let names: Vec<&str> = broken.iter().map(|partition| partition.name.as_str()).collect();
    let complaint = match broken.iter().find_map(|partition| partition.records.unreadable.as_ref()) {
        Some(why) => format!("{} cannot be used afterwards ({why})", listed(&names)),
        None => format!("writes to {} do not resume", listed(&names)),
    };
    let all = report.partitions.len();
    Row::new("Partitions that work again", format!("all {all}"), (all - broken.len()).to_string())
        .broken_if(!broken.is_empty(), complaint)
}

fn order(report: &Report, is_idempotent: bool) -> Row {
    let (twice, disordered) = (report.total(|tally| tally.duplicates), report.total(|tally| tally.out_of_order));
    let moved = report.total(|tally| tally.moved);
    let promised = if is_idempotent { "each record once, at its offset" } else { "nothing, without idempotence" };
    let complaint = format!("{} stored twice and {} out of order", counted_are(twice, "record"), number(disordered));
    let measured = format!("{} twice, {} out of order, {} moved", number(twice), number(disordered), number(moved));
    Row::new("Log", promised, measured)
        .broken_if(
            is_idempotent && moved > 0,
            format!("{} not at the acknowledged offset", counted_are(moved, "record")),
        )
        .broken_if(is_idempotent && twice + disordered > 0, complaint)
}

fn group(report: &Report) -> Row {
    let (missed, again) = (report.total(|tally| tally.group_missed), report.total(|tally| tally.group_repeated));
    let measured = format!("{} missed, {} again; paused {}", number(missed), number(again), report.group_pause);
    let rewound = report.total(|tally| tally.group_rewound);
    Row::new("Group", "each record at least once", measured)
        .broken_if(rewound > 0, format!("the group gets {} again that it had committed", counted(rewound, "record")))
        .broken_if(missed > 0, format!("the group misses {}", counted(missed, "record")))
}

fn pipeline(report: &Report) -> Row {
    let (missed, surplus) = (report.total(|tally| tally.pipeline_missed), report.total(|tally| tally.pipeline_surplus));
    let measured = format!("{} missed, {} extra; paused {}", number(missed), number(surplus), report.pipeline_pause);
    let complaint = match (missed, surplus) {
        (0, _) => format!("the pipeline's output has {} too many", counted(surplus, "record")),
        (_, 0) => format!("the pipeline's output lacks {}", counted(missed, "record")),
        _ => format!("the pipeline's output lacks {} and has {} extra", counted(missed, "record"), number(surplus)),
    };
    Row::new("Transactional pipeline", "each record exactly once", measured).broken_if(missed + surplus > 0, complaint)
}

fn check(check: &Check) -> Row {
    let detail = if check.detail.is_empty() { String::new() } else { format!(" ({})", check.detail) };
    let measured = if check.holds { "yes".to_owned() } else { format!("no{detail}") };
    let mut letters = check.what.chars();
    let what: String = letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect();
    Row::new(what, "yes", measured).broken_if(!check.holds, format!("the check \"{}\" fails{detail}", check.what))
}
