//! The plots of a report, as one SVG picture with a common time axis: events, throughput, latency, and a lane for each partition.

use super::{Text, each, kind};
use crate::promise::Pause;
use crate::recording::EventKind;
use crate::report::{Partition, Report};
use crate::units::{Seconds, counted, number};

/// The picture's width, and the edges of the plots within it. All lengths are in its own units, which are about a pixel.
const WIDTH: f64 = 960.0;
const LEFT: f64 = 104.0;
const RIGHT: f64 = 948.0;

/// The heights of a plot, of the room for its title, and of a lane.
const PLOT: f64 = 92.0;
const TITLE: f64 = 34.0;
const LANE: f64 = 15.0;

/// Characters of a partition's name that fit to the left of its lane.
const LABEL_CHARS: usize = 16;

/// The time axis.
struct Axis {
    /// In seconds since the workload began, as is `failure`.
    end: f64,
    failure: f64,
    step: f64,
}

impl Axis {
    fn new(report: &Report) -> Self {
        let step = report.series.step.0.as_secs_f64();
        let end = (step * report.series.records_per_second.len() as f64).max(step);
        Self { end, failure: report.failed_at().0.as_secs_f64(), step }
    }

    fn x(&self, seconds: f64) -> f64 {
        LEFT + (RIGHT - LEFT) * (seconds / self.end).clamp(0.0, 1.0)
    }

    fn at(&self, time: Seconds) -> f64 {
        self.x(time.0.as_secs_f64())
    }

    /// The middle of a step of the series.
    fn middle(&self, index: usize) -> f64 {
        self.x((index as f64 + 0.5) * self.step)
    }

    /// Labels that count from the failure.
    fn ticks(&self, y: f64) -> String {
        let every = round_up(self.end / 12.0).max(1.0);
        let (first, last) = ((-self.failure / every).ceil() as i64, ((self.end - self.failure) / every).floor() as i64);
        each(first..=last, |tick| {
            let (seconds, x) = (tick as f64 * every, self.x(self.failure + tick as f64 * every));
            let label = if tick == 0 { "0".to_owned() } else { format!("{seconds:+} s") };
            format!("<path class=\"grid\" d=\"M{x:.1} {y}v4\"/>{}", text("middle", x, y + 17.0, &label))
        })
    }
}

/// The next number of the form 1, 2 or 5 times a power of ten.
fn round_up(value: f64) -> f64 {
    let power = 10_f64.powf(value.max(f64::MIN_POSITIVE).log10().floor());
    [1.0, 2.0, 5.0].map(|digit| digit * power).into_iter().find(|round| *round >= value).unwrap_or(10.0 * power)
}

fn text(class: &str, x: f64, y: f64, words: &str) -> String {
    format!("<text class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\">{}</text>", Text(words))
}

fn grid_line(y: f64, label: &str) -> String {
    format!("<path class=\"grid\" d=\"M{LEFT} {y:.1}H{RIGHT}\"/>{}", text("end", LEFT - 8.0, y + 4.0, label))
}

/// A bar in the lane at `y`, wide enough to be seen.
fn bar(class: &str, (from, to): (f64, f64), y: f64, tip: &str) -> String {
    let (width, height) = ((to - from).max(2.0), LANE - 4.0);
    format!(
        "<rect class=\"{class}\" x=\"{from:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height}\" rx=\"1.5\">\
         <title>{}</title></rect>",
        Text(tip)
    )
}

pub(super) fn plots(report: &Report) -> String {
    let axis = Axis::new(report);
    let (events, events_end) = events(report, &axis);
    let throughput_top = events_end + TITLE;
    let latency_top = throughput_top + PLOT + TITLE;
    let lanes_top = latency_top + PLOT + TITLE;
    let bottom = lanes_top + LANE * report.partitions.len() as f64;
    let lanes = each(report.partitions.iter().enumerate(), |(index, partition)| {
        lane(partition, &axis, lanes_top + LANE * index as f64)
    });
    let disruptions = each(&report.pauses, |pause| {
        let bound = pause.predicted_seconds.filter(|_| matches!(pause.prediction, Pause::AtMost { .. }));
        let predicted = bound.map_or(String::new(), |bound| {
            let x = axis.at(Seconds(pause.at.0.saturating_add(bound.0)));
            format!("<path class=\"predicted\" d=\"M{x:.1} {}V{bottom}\"/>", lanes_top - 4.0)
        });
        let x = axis.at(pause.at);
        let name = text("middle title", x, LANE - 4.0, pause.after.trim_start_matches("the "));
        format!("<path class=\"moment\" d=\"M{x:.1} {LANE}V{bottom}\"/>{name}{predicted}")
    });
    format!(
        "<div class=\"scroll\"><svg viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" \
         aria-label=\"Events, throughput, latency and the pauses of each partition over time\">\n\
         {throughput}\n{latency}\n{lanes}\n{disruptions}\n{events}\n{titles}{ticks}</svg></div>\n\
         <p class=\"legend\"><span class=\"key writing\">takes writes</span><span class=\"key paused\">paused</span>\
         <span class=\"key lost\">acknowledged, then lost</span><span class=\"key bound\">predicted end of the pause</span></p>",
        height = bottom + 24.0,
        throughput = throughput(report, &axis, throughput_top),
        latency = latency(report, &axis, latency_top),
        titles = each(
            [
                (throughput_top, "Acknowledged records a second"),
                (latency_top, "Latency: median and highest"),
                (lanes_top, "Each partition"),
            ],
            |(top, title)| text("title", LEFT, top - 10.0, title)
        ),
        ticks = axis.ticks(bottom),
    )
}

/// A lane for each kind of event that has occurred, and where the lanes end. The first is left for the names of disruptions.
fn events(report: &Report, axis: &Axis) -> (String, f64) {
    let kinds = [EventKind::Fault, EventKind::Election, EventKind::Command, EventKind::Repair];
    let of_kind =
        |wanted: EventKind| report.timeline.iter().filter(move |entry| entry.kind == wanted && !entry.at.0.is_zero());
    let present: Vec<EventKind> = kinds.into_iter().filter(|wanted| of_kind(*wanted).next().is_some()).collect();
    let lanes = each(present.iter().enumerate(), |(index, wanted)| {
        let y = 2.0 + LANE * (index + 1) as f64;
        let marks = each(of_kind(*wanted), |entry| {
            let from = axis.at(entry.at);
            let to = axis.at(Seconds(entry.at.0.saturating_add(entry.took.unwrap_or_default().0)));
            let tip = format!("{}: {}", report.since_failure(entry.at), entry.text);
            bar(kind(*wanted), (from - 2.0, to.max(from + 3.0)), y, &tip)
        });
        grid_line(y + 5.5, &format!("{}s", kind(*wanted))) + &marks
    });
    (lanes, LANE * (present.len() + 1) as f64)
}

/// The records that waited during a pause are acknowledged at once. That peak is cut off, or it would flatten all the rest.
fn throughput(report: &Report, axis: &Axis, top: f64) -> String {
    let rates = &report.series.records_per_second;
    let mut busy: Vec<u64> = rates.iter().copied().filter(|rate| *rate > 0).collect();
    busy.sort_unstable();
    let scale = round_up(busy.get(busy.len() / 2).map_or(2.0, |usual| *usual as f64 * 1.5));
    let bottom = top + PLOT;
    let y = |rate: f64| bottom - PLOT * (rate / scale).min(1.0);
    let steps = each(rates.iter().enumerate(), |(index, rate)| {
        format!("V{:.1}H{:.1}", y(*rate as f64), axis.x((index + 1) as f64 * axis.step))
    });
    let is_cut = busy.last().is_some_and(|peak| *peak as f64 > scale);
    let grid = each([0.0, scale / 2.0, scale], |rate| {
        grid_line(y(rate), &format!("{}{}", if is_cut && rate >= scale { "≥ " } else { "" }, number(rate as u64)))
    });
    let start = y(rates.first().map_or(0.0, |rate| *rate as f64));
    format!(
        "{grid}<path class=\"area\" d=\"M{LEFT} {bottom}{steps}V{bottom}Z\"/><path class=\"line\" d=\"M{LEFT} {start:.1}{steps}\"/>"
    )
}

/// On a logarithmic scale, since a pause is a thousand times as long as a write.
fn latency(report: &Report, axis: &Axis, top: f64) -> String {
    let series = &report.series;
    let highest = series.highest_latency_ms.iter().flatten().copied().fold(100.0, f64::max);
    let decades = highest.log10().ceil();
    let y = |ms: f64| top + PLOT - PLOT * ms.max(1.0).log10() / decades;
    let grid = each(0..=decades as i32, |decade| {
        let ms = 10_f64.powi(decade);
        grid_line(y(ms), &if ms < 1_000.0 { format!("{ms} ms") } else { format!("{} s", ms / 1_000.0) })
    });
    let line = |class: &str, values: &[Option<f64>]| {
        let points = each(values.iter().enumerate(), |(index, value)| {
            let is_joined = index > 0 && values[index - 1].is_some();
            let point = value.map(|ms| format!("{:.1} {:.1}", axis.middle(index), y(ms)));
            point.map_or(String::new(), |point| if is_joined { format!("L{point}") } else { format!("M{point}h0") })
        });
        format!("<path class=\"{class}\" d=\"{points}\"/>")
    };
    grid + &line("line faint", &series.highest_latency_ms) + &line("line", &series.median_latency_ms)
}

fn lane(partition: &Partition, axis: &Axis, y: f64) -> String {
    let name = &partition.name;
    let label = match name.chars().count().checked_sub(LABEL_CHARS + 1) {
        Some(extra) => format!("…{}", name.chars().skip(extra + 2).collect::<String>()),
        None => name.clone(),
    };
    let gaps = each(&partition.gaps, |gap| {
        bar(
            "paused",
            (axis.at(gap.from), axis.at(gap.to)),
            y,
            &format!("{name}: no write for {}", Seconds(gap.length())),
        )
    });
    let lost = each(partition.records.lost_between, |(first, last)| {
        let tip = format!("{name}: {} lost", counted(partition.records.lost, "record"));
        bar("lost", (axis.at(first), axis.at(last)), y, &tip)
    });
    text("end", LEFT - 8.0, y + 9.5, &label) + &bar("writing", (LEFT, RIGHT), y, name) + &gaps + &lost
}
