//! The tables and texts of `seawall link`.

use crate::output::{cells, counted, facts, known, seconds, size, table};
use crate::views::link::{Gap, Link, LinkCheck, LinkEnd, LinkPartition, LinkTopic, Outcome, Problem, Switch};
use client_core::admin::wire_links::SwitchKind;
use client_core::limits::LINK_OUTCOMES_SHOWN_MAX;
use std::cmp::Reverse;

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

fn patterns(list: &[String]) -> String {
    if list.is_empty() { "-".to_owned() } else { list.join(",") }
}

fn product(peer_kind: &str) -> &'static str {
    if peer_kind == "kafka" { "Apache Kafka" } else { "Seawall" }
}

fn state(end: &LinkEnd) -> String {
    format!("{}{}", end.state, if end.paused { ", paused" } else { "" })
}

pub(super) fn list(links: &[Link]) -> String {
    let row = |link: &Link| {
        let (peer, lag, rpo) = (or_dash(link.end.peer.as_ref()), known(link.lag_records), seconds(link.rpo_seconds));
        cells(&[&link.end.name, &state(&link.end), &peer, &link.topic_count, &lag, &rpo, &link.problems.len()])
    };
    table(&["name", "state", "peer", "topics", "lag", "rpo", "problems"], links.iter().map(row))
}

pub(super) fn describe(link: &Link) -> String {
    let (end, of) = (&link.end, &link.end.patterns);
    let peer = end.peer.as_deref().unwrap_or("not configured here");
    let excluded = (!of.excluded_topics.is_empty()).then(|| format!(" except {}", patterns(&of.excluded_topics)));
    let topics = format!("{}, {}", counted(link.topic_count, "topic"), counted(link.partition_count, "partition"));
    let off = || "off".to_owned();
    let mut lines = vec![
        ("link", end.name.clone()),
        ("state", state(end)),
        ("turn", end.turn.to_string()),
        ("peer", format!("{peer} ({}, cluster {})", product(end.peer_kind), end.peer_cluster)),
        ("topics", format!("{}{} ({topics})", patterns(&of.topics), excluded.unwrap_or_default())),
        ("groups", format!("{} ({})", patterns(&of.groups), counted(link.group_count, "group"))),
        ("transactional ids", patterns(&of.transactional_ids)),
        ("users", patterns(&of.users)),
        ("max lag", end.max_lag_seconds.map_or_else(off, |max| format!("{max} s"))),
        ("throttle", end.throttle_bytes_per_second.map_or_else(off, |rate| format!("{}/s", size(rate)))),
        ("redirect", if end.redirect { "on".to_owned() } else { off() }),
        ("lag", link.lag_records.map_or_else(|| "unknown".to_owned(), |records| counted(records, "record"))),
        ("RPO", seconds(link.rpo_seconds)),
    ];
    let partial = |rpo| format!("{}, except for what is held back or not in the cut", seconds(Some(rpo)));
    lines.extend(link.partial_rpo_seconds.map(|rpo| ("partial RPO", partial(rpo))));
    lines.push(("copying", format!("{}/s", size(link.bytes_per_second))));
    lines.extend(copies_above_zero(&link.topics).map(|text| ("copied from", text)));
    lines.extend(link.last_switch.as_ref().map(|switch| ("last switch", last_switch(switch))));
    lines.extend(link.accepted_access.iter().map(|right| ("accepted access", right.clone())));
    let warnings = link.last_switch.iter().flat_map(|switch| &switch.warnings);
    if link.topics.iter().any(|topic| !topic.partitions.is_empty()) {
        lines.extend(warnings.map(|warning| ("switch warning", warning.clone())));
    }
    lines.extend(link.lost_by_owner.iter().map(|item| ("lost by owner", item.clone())));
    lines.extend(link.delayed.iter().map(|change| ("delayed", change.clone())));
    let problems: String = link.problems.iter().map(problem).collect();
    format!("{}{}{problems}", facts(&lines), topics_table(&link.topics))
}

fn copies_above_zero(topics: &[LinkTopic]) -> Option<String> {
    let mut above = topics.iter().filter(|topic| topic.begins_above_zero);
    let first = &above.next()?.name;
    let more = match above.count() {
        0 => String::new(),
        others => format!(" (and {others} more)"),
    };
    Some(format!(
        "above offset 0 in {first}{more}; the mirror may never have had the earlier records (see --partitions)"
    ))
}

fn last_switch(switch: &Switch) -> String {
    let kind = switch.kind;
    match (&switch.failure, switch.ended) {
        (Some(why), _) => format!("{kind}, failed: {why}"),
        (None, false) => format!("{kind}, under way: {}", or_dash(switch.step.as_ref())),
        (None, true) if switch.lost_records + switch.rewound_records == 0 => format!("{kind}, took {}", took(switch)),
        (None, true) => {
            let (lost, aside) = (counted(switch.lost_records, "record"), switch.rewound_records);
            format!("{kind}, took {}; {lost} known to be lost, {aside} set aside", took(switch))
        }
    }
}

fn took(switch: &Switch) -> String {
    seconds(Some(switch.took_ms as f64 / 1_000.0))
}

fn problem(problem: &Problem) -> String {
    format!("\n{}: {}\n  to do:     {}\n", problem.level, problem.what, problem.next)
}

/// A row for each partition if they were requested, and otherwise for each topic.
fn topics_table(topics: &[LinkTopic]) -> String {
    if topics.is_empty() {
        return String::new();
    }
    if topics.iter().all(|topic| topic.partitions.is_empty()) {
        let row = |t: &LinkTopic| {
            cells(&[&t.name, &t.partition_count, &known(t.lag_records), &if t.complete { "yes" } else { "not yet" }])
        };
        return format!("\n{}\n", table(&["topic", "partitions", "lag", "in cut"], topics.iter().map(row)));
    }
    let row = |topic: &LinkTopic, p: &LinkPartition| {
        let [here, peer, cut] = [p.high_watermark, p.peer_high_watermark, p.cut].map(known);
        let (from, detail) = (or_dash(p.copied_from), or_dash(p.detail.as_ref()));
        cells(&[&topic.name, &p.partition, &or_dash(p.state), &here, &peer, &cut, &from, &detail])
    };
    let rows = topics.iter().flat_map(|topic| topic.partitions.iter().map(move |partition| row(topic, partition)));
    let head = ["topic", "partition", "state", "end here", "end at peer", "cut", "copied from", "detail"];
    format!("\n{}\n", table(&head, rows))
}

pub(super) fn check(view: &LinkCheck) -> String {
    let link = view.name.as_ref().map_or_else(|| "a link".to_owned(), |name| format!("link {name}"));
    let verdict = match (view.created, view.possible) {
        (true, _) => format!("{link} created"),
        (false, true) => format!("{link} can be created"),
        (false, false) => format!("{link} CANNOT be created"),
    };
    let mut lines = vec![
        ("peer", format!("{} ({}, cluster {})", view.peer, product(view.peer_kind), view.peer_cluster)),
        ("topics", format!("{}, with {}", view.topics.len(), counted(view.partition_count, "partition"))),
    ];
    lines.extend((!view.groups.is_empty()).then(|| ("groups", view.groups.len().to_string())));
    lines.push(("gaps", if view.gaps.is_empty() { "none".to_owned() } else { view.gaps.len().to_string() }));
    let gap = |gap: &Gap| {
        let level = if gap.blocking { "BLOCKING" } else { "gap" };
        format!("\n{}\n  {}\n", format!("{level}: {} {}", gap.kind, gap.subject).trim_end(), gap.message)
    };
    format!("{verdict}\n{}{}", facts(&lines), view.gaps.iter().map(gap).collect::<String>())
}

/// The plan or the report of a switch of the kind that was asked for.
pub(super) fn switch(name: &str, kind: SwitchKind, view: &Switch) -> String {
    let (is, turn) = (if view.dry_run { "would be" } else { "is" }, view.turn);
    let warnings: Vec<_> = view.warnings.iter().map(|warning| ("warning", warning.clone())).collect();
    let briefly = |headline: String| format!("{headline}\n{}", facts(&warnings)).trim_end().to_owned();
    let headline = match (kind, &view.failure) {
        (SwitchKind::Cancel, _) => return briefly(format!("the switchover of link {name} is cancelled")),
        (_, Some(why)) => return format!("the {} of link {name} is not possible: {why}", view.kind),
        (SwitchKind::Reopen, None) => return briefly(format!("link {name} is reopened")),
        (SwitchKind::Resync, None) => format!("this cluster {is} the mirror of link {name}, in turn {turn}"),
        (_, None) => format!("this cluster {is} the owner of link {name}, in turn {turn}"),
    };
    let mut lines = vec![("partitions", view.partition_count.to_string())];
    if kind != SwitchKind::Resync {
        lines.push(("groups", view.group_count.to_string()));
    }
    if kind == SwitchKind::Failover {
        let whole = if view.atomic { "each is whole or absent" } else { "MAY BE TORN" };
        lines.extend([
            ("RPO", seconds(view.rpo_seconds)),
            ("lost", format!("at least {}", counted(view.lost_records, "record"))),
            ("transactions", format!("{whole}; {} aborted", view.aborted_transactions)),
        ]);
    }
    if kind != SwitchKind::Switchover {
        lines.push(("set aside", counted(view.rewound_records, "record")));
    }
    lines.extend((!view.dry_run).then(|| ("took", took(view))));
    lines.extend(warnings);
    let outcomes = if kind == SwitchKind::Switchover { String::new() } else { outcomes(&view.partitions) };
    format!("{headline}\n{}{outcomes}", facts(&lines)).trim_end().to_owned()
}

/// The partitions that are affected most, so that a long list hides none of them behind those that are fine.
fn outcomes(all: &[Outcome]) -> String {
    if all.is_empty() {
        return String::new();
    }
    let mut shown: Vec<&Outcome> = all.iter().collect();
    shown.sort_by_key(|o| {
        Reverse((o.waiting, o.incomplete, o.may_lack_values, o.rewound_records, o.lost_records, o.aborted_transactions))
    });
    shown.truncate(LINK_OUTCOMES_SHOWN_MAX);
    shown.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    let row = |o: &Outcome| {
        let note = match (o.waiting, o.incomplete) {
            (true, _) => "offline, follows later",
            (false, true) => "not in the cut",
            (false, false) if o.may_lack_values => "keys may lack their older values",
            (false, false) => "-",
        };
        cells(&[&o.topic, &o.partition, &o.end, &o.lost_records, &o.rewound_records, &o.aborted_transactions, &note])
    };
    let more = match all.len() - shown.len() {
        0 => String::new(),
        rest => format!("\nand {rest} more, which are affected no worse; -o json lists them"),
    };
    let head = ["topic", "partition", "end", "lost", "set aside", "aborted", "note"];
    format!("\n{}{more}", table(&head, shown.into_iter().map(row)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use client_core::admin::wire_links::{
        LinkDescription, PartitionOutcome, PartitionStatus, SwitchReport, TopicStatus,
    };

    fn failover(outcomes: Vec<PartitionOutcome>, is_atomic: bool) -> Switch {
        let kind = SwitchKind::Failover.into();
        let report = SwitchReport { kind, turn: 2, lost_records: 7, rpo_ms: Some(1_200), ..Default::default() };
        Switch { dry_run: true, ..Switch::from(&SwitchReport { outcomes, is_atomic, ..report }) }
    }

    #[test]
    fn the_plan_of_a_failover_says_what_is_lost_and_whether_transactions_tear() {
        let text = switch("dr", SwitchKind::Failover, &failover(Vec::new(), true));
        let expected = "this cluster would be the owner of link dr, in turn 2\n\
            partitions:    0\n\
            groups:        0\n\
            RPO:           1.2 s\n\
            lost:          at least 7 records\n\
            transactions:  each is whole or absent; 0 aborted\n\
            set aside:     0 records";
        assert_eq!(text, expected);
        assert!(switch("dr", SwitchKind::Failover, &failover(Vec::new(), false)).contains("MAY BE TORN"));
    }

    #[test]
    fn a_description_says_where_copies_begin() {
        let text = |from: u64| {
            let topic = |name: &str| TopicStatus {
                name: name.to_owned(),
                begins_above_zero: from > 0,
                partitions: vec![PartitionStatus { copied_from: Some(from), ..Default::default() }],
                ..Default::default()
            };
            describe(&Link::from(&LinkDescription { topic_status: vec![topic("a"), topic("b")], ..Default::default() }))
        };
        let (whole, later) = (text(0), text(4711));
        assert!(!whole.contains("above offset 0"), "{whole}");
        assert!(later.contains("above offset 0 in a (and 1 more)") && later.contains("4711"), "{later}");
    }

    #[test]
    fn a_long_report_does_not_hide_the_partition_that_is_offline() {
        let outcome = |partition| PartitionOutcome {
            topic: "t".to_owned(),
            partition,
            is_waiting: partition == 999,
            ..Default::default()
        };
        let text = switch("dr", SwitchKind::Failover, &failover((0..1_000).map(outcome).collect(), true));
        assert!(text.contains("offline, follows later") && text.contains("and 950 more"), "{text}");
    }
}
