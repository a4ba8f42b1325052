//! A report as one HTML page that needs nothing else: no script, no font, no picture from elsewhere.
//!
//! Every text of a report passes through [`Text`], so names stay text whatever they contain. The page's content security policy forbids
//! scripts as well.

mod plots;

use crate::promise::{Pause, Source};
use crate::recording::EventKind;
use crate::report::{Entry, Report, Reports};
use crate::text::figures;
use crate::units::{counted, number, printable};
use std::fmt;

const STYLE: &str = include_str!("report.css");

/// Text that is safe between tags and in quoted attributes.
struct Text<'a>(&'a str);

impl fmt::Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<String> = self.0.split('\n').map(printable).collect();
        lines.join("\n").chars().try_for_each(|character| match character {
            '&' | '<' | '>' | '"' | '\'' => write!(f, "&#{};", u32::from(character)),
            _ => write!(f, "{character}"),
        })
    }
}

/// Prose, in which backticks enclose code.
fn prose(text: &str) -> String {
    let is_paired = text.matches('`').count().is_multiple_of(2);
    if !is_paired {
        return Text(text).to_string();
    }
    each(text.split('`').enumerate(), |(index, part)| match index % 2 {
        0 => Text(part).to_string(),
        _ => format!("<code>{}</code>", Text(part)),
    })
}

/// The markup of each item, one after the other.
fn each<T>(items: impl IntoIterator<Item = T>, markup: impl FnMut(T) -> String) -> String {
    items.into_iter().map(markup).collect()
}

/// The page for one drill or many.
pub fn html(reports: &Reports) -> String {
    let (title, body) = match reports.drills.as_slice() {
        [only] => (format!("Drill {}", only.title()), drill(0, only, "h1")),
        all => {
            let drills = each(all.iter().enumerate(), |(index, report)| drill(index, report, "h2"));
            (counted(all.len() as u64, "drill"), overview(reports) + &drills)
        }
    };
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>{}: {} · Seawall</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n<main>\n{body}\
         <footer><b>RPO</b> is the acknowledged records that cannot be read afterwards. <b>RTO</b> is the longest time without an \
         acknowledged write, for each partition. All nodes of a drill run on one machine.</footer>\n</main>\n</body>\n</html>\n",
        Text(&title),
        reports.verdict.word(),
    )
}

/// `head` and `rows` are markup.
fn table(class: &str, head: &[&str], rows: &str) -> String {
    let head = each(head, |name| format!("<th scope=\"col\">{name}</th>"));
    format!(
        "<div class=\"scroll\"><table class=\"{class}\"><thead><tr>{head}</tr></thead><tbody>\n{rows}</tbody></table></div>\n"
    )
}

fn cells<const N: usize>(texts: [String; N]) -> String {
    each(texts, |text| format!("<td>{}</td>", prose(&text)))
}

fn badge(word: &'static str) -> String {
    format!("<span class=\"badge {word}\">{word}</span>")
}

/// The sentence, with its first word in the colour of the verdict.
fn headline(tag: &str, sentence: &str) -> String {
    let (word, rest) = sentence.split_once(' ').unwrap_or((sentence, ""));
    format!("<{tag} class=\"sentence\"><b>{}</b> {}</{tag}>", Text(word), prose(rest))
}

fn overview(reports: &Reports) -> String {
    let rows = each(reports.drills.iter().enumerate(), |(index, report)| {
        format!(
            "<tr><td><a href=\"#drill-{index}\">{}</a></td><td>{}</td><td>{}</td>{}</tr>\n",
            Text(&report.title()),
            Text(&report.subject.failure),
            badge(report.verdict.word()),
            cells(figures(report)),
        )
    });
    let head = ["Drill", "What happens", "Verdict", "Lost", "Predicted", "Pause", "Predicted"];
    format!(
        "<article><header class=\"{}\"><p class=\"label\"><b>Seawall</b> drills</p>{}</header>\n<section>{}</section></article>\n",
        reports.verdict.word(),
        headline("h1", &reports.sentence),
        table("overview", &head, &rows),
    )
}

fn drill(index: usize, report: &Report, tag: &str) -> String {
    let problems = each(report.problems.iter().skip(1), |problem| format!("<li>Also, {}.</li>", prose(problem)));
    format!(
        "<article id=\"drill-{index}\">\n<header class=\"{verdict}\"><p class=\"label\"><span><b>Seawall</b> drill: {title}</span>\
         <span>{began}</span></p>\n{headline}<ul>{problems}</ul></header>\n{figures}\
         <section><h3>Writes during the drill</h3>{plots}</section>\n\
         <section><h3>Promise and measurement</h3>{promises}</section>\n\
         <section><h3>Timeline</h3>{timeline}</section>\n\
         <div class=\"pair\"><section><h3>How the pause was predicted</h3>{predictions}</section>\n\
         <section><h3>Partitions</h3>{partitions}</section>\n\
         <section><h3>Did the failure take effect?</h3>{evidence}</section>\n\
         <section><h3>Setup</h3>{setup}</section></div>\n</article>\n",
        verdict = report.verdict.word(),
        title = Text(&report.title()),
        began = Text(&report.subject.began),
        headline = headline(tag, &report.sentence),
        figures = key_figures(report),
        plots = plots::plots(report),
        promises = promises(report),
        timeline = table("timeline", &["Time", "Event", "", "Took"], &each(&report.timeline, |it| entry(report, it))),
        predictions = predictions(report),
        partitions = partitions(report),
        evidence = evidence(report),
        setup = setup(report),
    )
}

fn key_figures(report: &Report) -> String {
    let [lost, predicted_loss, pause, predicted_pause] = figures(report);
    let span = if report.rpo.records > 1 { format!("{} of writes; ", report.rpo.seconds) } else { String::new() };
    let acknowledged = number(report.total(|tally| tally.acknowledged));
    let partitions = counted(report.partitions.len() as u64, "partition");
    let tiles = [
        ("Records lost (RPO)", lost, format!("{span}predicted: {predicted_loss}")),
        ("Longest pause (RTO)", pause, format!("predicted: {predicted_pause}")),
        ("Records checked", acknowledged, format!("one by one, in {partitions}")),
    ];
    let tiles = each(tiles, |(name, value, note)| {
        format!("<div><dt>{name}</dt><dd class=\"value\">{}</dd><dd>{}</dd></div>", Text(&value), Text(&note))
    });
    format!("<dl class=\"figures\">{tiles}</dl>\n")
}

fn promises(report: &Report) -> String {
    let rows = each(&report.promises, |row| {
        let texts = cells([row.what.clone(), row.promised.clone(), row.measured.clone()]);
        format!("<tr>{texts}<td>{}</td></tr>\n", badge(row.outcome.word()))
    });
    table("promises", &["What", "Promised", "Measured", "Result"], &rows)
}

/// The class and the label of a kind of event.
fn kind(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Fault => "fault",
        EventKind::Election => "election",
        EventKind::Command => "command",
        EventKind::Repair => "repair",
        EventKind::Note => "note",
    }
}

fn entry(report: &Report, entry: &Entry) -> String {
    let text = match entry.kind {
        EventKind::Command => format!("<code>{}</code>", Text(&entry.text)),
        _ => prose(&entry.text),
    };
    let text = match entry.output.is_empty() {
        true => text,
        false => format!("<details><summary>{text}</summary><pre>{}</pre></details>", Text(&entry.output)),
    };
    format!(
        "<tr><td>{}</td><td><span class=\"key {kind}\">{kind}</span></td><td>{text}</td><td>{}</td></tr>\n",
        report.since_failure(entry.at),
        entry.took.map_or(String::new(), |took| took.to_string()),
        kind = kind(entry.kind),
    )
}

fn predictions(report: &Report) -> String {
    let rows = each(&report.pauses, |pause| {
        let row = |texts| format!("<tr>{}</tr>\n", cells(texts));
        let terms = match &pause.prediction {
            Pause::AtMost { terms } => {
                each(terms, |it| row([it.what.clone(), it.source.words().to_owned(), it.seconds.to_string()]))
            }
            Pause::None { below } => row([
                "no request waits so long that it counts as stalled".to_owned(),
                Source::Timers.words().to_owned(),
                below.to_string(),
            ]),
            Pause::UntilRepaired { why } => row([why.clone(), Source::Forecast.words().to_owned(), String::new()]),
        };
        let total = pause.predicted_seconds.map_or("no limit".to_owned(), |bound| bound.to_string());
        format!("<tr class=\"sum\">{}</tr>\n{terms}", cells([format!("After {}", pause.after), String::new(), total]))
    });
    table("terms", &["Wait", "From", "At most"], &rows)
}

fn partitions(report: &Report) -> String {
    let rows = each(&report.partitions, |partition| {
        let rto = if partition.resumed { partition.rto.to_string() } else { format!("over {}", partition.rto) };
        let (acknowledged, lost) = (number(partition.records.acknowledged), number(partition.records.lost));
        format!("<tr>{}</tr>\n", cells([partition.name.clone(), acknowledged, lost, rto]))
    });
    table("numbers", &["Partition", "Acknowledged", "Lost", "RTO"], &rows)
}

fn evidence(report: &Report) -> String {
    let rows = each(&report.evidence, |check| {
        let seen = badge(if check.holds { "yes" } else { "no" });
        format!("<tr><td>{}<small>{}</small></td><td>{seen}</td></tr>\n", Text(&check.what), Text(&check.detail))
    });
    table("evidence", &["Evidence", "Seen"], &rows)
}

fn setup(report: &Report) -> String {
    let version = ("Seawall".to_owned(), report.subject.version.clone());
    let pairs = report.subject.setup.iter().chain([&version]);
    let pairs = each(pairs, |(name, value)| format!("<dt>{}</dt><dd>{}</dd>", Text(name), Text(value)));
    format!("<dl class=\"setup\">{pairs}</dl>")
}
