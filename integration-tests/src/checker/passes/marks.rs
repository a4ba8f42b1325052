//! Checks that high watermark and first offset never fall, and that acknowledged records soon become visible.
//!
//! An answer is compared with what was known before its request. Requests that overlap have no order.

use crate::checker::anomaly::{Class, Findings};
use crate::checker::event::{Answer, Event, KeyId, Op, Phase, Process, Rules};
use crate::checker::view::{Done, KeyView, Polled, Truncation, View};
use std::collections::BTreeMap;

/// Walks through requests in real time. It calls `before` for each request, and `after` for its end with the result of
/// `before`. The requests are pairs of sequence numbers (request, end), in order.
fn sweep<S, K>(
    spans: &[(u64, u64)],
    state: &mut S,
    mut before: impl FnMut(&S, usize) -> K,
    mut after: impl FnMut(&mut S, usize, K),
) {
    let mut moments: Vec<(u64, usize, bool)> = Vec::with_capacity(spans.len() * 2);
    for (at, (invoke, end)) in spans.iter().enumerate() {
        moments.push((*invoke, at, false));
        moments.push((*end, at, true));
    }
    moments.sort_unstable();
    let mut kept: Vec<Option<K>> = spans.iter().map(|_| None).collect();
    for (_, at, ended) in moments {
        if !ended {
            kept[at] = Some(before(state, at));
        } else if let Some(known) = kept[at].take() {
            after(state, at, known);
        }
    }
}

/// The highest known value, and the event that showed it.
type Mark = (u64, u64);

#[derive(Debug, Default)]
struct Known {
    by_epoch: BTreeMap<(Process, u32), Mark>,
    read: BTreeMap<Process, Mark>,
}

fn raise(mark: &mut Mark, now: Mark) {
    if now.0 > mark.0 {
        *mark = now;
    }
}

/// How low the value may be, because elections were allowed to lose records.
fn allowed(truncations: &[Truncation], epoch: Option<u32>, floor: u64) -> u64 {
    let taken = truncations
        .iter()
        .filter(|truncation| epoch.is_none_or(|epoch| truncation.epoch <= epoch))
        .map(|truncation| truncation.from)
        .min();
    taken.map_or(floor, |from| floor.min(from))
}

/// Within an epoch the high watermark never falls for a reader. It also never falls below what the reader has read, in
/// any epoch, because a reader sends the newest epoch that it knows, so that no older leader answers.
pub fn high_watermark(key: KeyId, view: &KeyView, findings: &mut Findings) {
    let polls: Vec<&Polled> = view.polls.iter().collect();
    let spans: Vec<(u64, u64)> = polls.iter().map(|poll| (poll.invoke.seq, poll.end.seq)).collect();
    let floors = |known: &Known, at: usize| {
        let who = polls[at].invoke.process();
        let same_epoch = polls[at].source.epoch.and_then(|epoch| known.by_epoch.get(&(who, epoch)).copied());
        (same_epoch, known.read.get(&who).copied())
    };
    sweep(&spans, &mut Known::default(), floors, |known, at, (same_epoch, read)| {
        let poll = polls[at];
        let who = poll.invoke.process();
        if let Some(mark) = poll.high_watermark {
            let fell = [(same_epoch, "before in this epoch"), (read, "what this reader has read")]
                .into_iter()
                .filter_map(|(floor, what)| Some((floor?, what)))
                .find(|((floor, _), _)| mark < allowed(&view.truncations, poll.source.epoch, *floor));
            if let Some(((floor, event), whose)) = fell {
                let what = format!("the high watermark is {mark}; {whose}: {floor}");
                findings.add_anomaly(Class::HighWatermarkFell, Some(key), mark, &[event, poll.end.seq], what);
            }
            if let Some(epoch) = poll.source.epoch {
                raise(known.by_epoch.entry((who, epoch)).or_default(), (mark, poll.end.seq));
            }
        }
        if let Some((last, _)) = poll.records.last() {
            raise(known.read.entry(who).or_default(), (last + 1, poll.end.seq));
        }
    });
}

/// An answer that shows the first offset.
struct Start {
    span: (u64, u64),
    who: Process,
    epoch: Option<u32>,
    /// The first offset.
    at: u64,
    /// Whether this is the answer to a deletion, after which the first offset must never be lower again.
    delete: bool,
}

fn starts(view: &KeyView) -> Vec<Start> {
    let polls = view.polls.iter().filter_map(|poll| {
        let (span, who) = ((poll.invoke.seq, poll.end.seq), poll.invoke.process());
        Some(Start { span, who, epoch: poll.source.epoch, at: poll.log_start?, delete: false })
    });
    let others = view.others.iter().filter_map(|done| {
        let (span, who) = ((done.invoke.seq, done.end?.seq), done.invoke.process());
        match (done.op, done.answer()?) {
            (Op::ListOffset { latest: false, .. }, Answer::Offset { offset, source }) => {
                Some(Start { span, who, epoch: source.epoch, at: *offset, delete: false })
            }
            (Op::DeleteRecords { .. }, Answer::Deleted { log_start, source }) => {
                Some(Start { span, who, epoch: source.epoch, at: *log_start, delete: true })
            }
            _ => None,
        }
    });
    polls.chain(others).collect()
}

/// The first offset after the deletions of each epoch.
type Deletions = BTreeMap<u32, Mark>;

/// Within an epoch the first offset never falls for a reader. For nobody it falls below that of a deletion in the same
/// or an earlier epoch; a leader that was replaced may not know of later ones. And it never passes records that nobody
/// asked to delete.
pub fn log_start(key: KeyId, view: &KeyView, findings: &mut Findings) {
    let starts = starts(view);
    let spans: Vec<(u64, u64)> = starts.iter().map(|start| start.span).collect();
    let floors = |known: &(Known, Deletions), at: usize| {
        let seen = starts[at].epoch.and_then(|epoch| known.0.by_epoch.get(&(starts[at].who, epoch)).copied());
        let truncation = known.1.range(..=starts[at].epoch.unwrap_or(u32::MAX)).map(|(_, mark)| *mark).max();
        seen.max(truncation).unwrap_or_default()
    };
    sweep(&spans, &mut (Known::default(), Deletions::new()), floors, |known, at, (floor, event)| {
        let start = &starts[at];
        if start.at < floor {
            let what = format!("the log begins at {}, and began at {floor} before", start.at);
            findings.add_anomaly(Class::LogStartFell, Some(key), start.at, &[event, start.span.1], what);
        }
        let now = (start.at, start.span.1);
        if start.delete {
            raise(known.1.entry(start.epoch.unwrap_or(0)).or_default(), now);
        } else if let Some(epoch) = start.epoch {
            raise(known.0.by_epoch.entry((start.who, epoch)).or_default(), now);
        }
    });
    if !view.retention {
        passed(key, &starts, &view.others, findings);
    }
}

/// Without retention, the first offset never passes the highest offset up to which a client has asked to delete.
fn passed(key: KeyId, starts: &[Start], others: &[Done], findings: &mut Findings) {
    let mut asked: Vec<(u64, u64)> = Vec::new();
    for done in others {
        if let Op::DeleteRecords { before, .. } = done.op {
            let most = asked.last().map_or(0, |(_, most)| *most);
            asked.push((done.invoke.seq, most.max(*before)));
        }
    }
    for start in starts {
        let until = asked.partition_point(|(seq, _)| *seq < start.span.1);
        let most = until.checked_sub(1).map_or(0, |at| asked[at].1);
        if start.at > most {
            let what = format!("the log begins at {}; deletes asked for {most} at most", start.at);
            findings.add_anomaly(Class::LogStartPassed, Some(key), start.at, &[start.span.1], what);
        }
    }
}

/// The phases without faults, by the monotonic clock.
pub fn healthy(view: &View) -> Vec<(u64, u64)> {
    let mut windows: Vec<(u64, u64)> = Vec::new();
    let mut open = None;
    for (event, phase) in &view.phases {
        match phase {
            Phase::HealthyBegins => open = open.or(Some(event.mono_ns)),
            Phase::HealthyEnds => windows.extend(open.take().map(|begin| (begin, event.mono_ns))),
            Phase::Healed | Phase::FinalReads => {}
        }
    }
    let end = view.history.events.last().map_or(0, |event| event.mono_ns);
    windows.extend(open.map(|begin| (begin, end)));
    windows
}

/// Answers with a high watermark: request, answer, high watermark.
fn high_watermarks<'a>(view: &KeyView<'a>) -> Vec<(&'a Event, &'a Event, u64)> {
    let polls = view.polls.iter().filter_map(|poll| Some((poll.invoke, poll.end, poll.high_watermark?)));
    let lists = view.others.iter().filter_map(|done| match (done.op, done.answer()?) {
        (Op::ListOffset { latest: true, .. }, Answer::Offset { offset, .. }) => Some((done.invoke, done.end?, *offset)),
        _ => None,
    });
    polls.chain(lists).collect()
}

/// Without faults, a request must show everything that was acknowledged some time before it.
pub fn recency(key: KeyId, view: &KeyView, rules: &Rules, windows: &[(u64, u64)], findings: &mut Findings) {
    let Some(bound) = rules.recency_ns else { return };
    let mut acked: Vec<(u64, u64, u64)> = Vec::new();
    for sent in view.sends.iter().filter(|sent| sent.acks == -1) {
        if let (Some((Some(base), _)), Some(end)) = (sent.ok, sent.end) {
            acked.push((end.mono_ns, base + sent.values.len() as u64, end.seq));
        }
    }
    acked.sort_unstable();
    // Each entry has the highest acknowledged offset at that time.
    for at in 1..acked.len() {
        if acked[at].1 < acked[at - 1].1 {
            (acked[at].1, acked[at].2) = (acked[at - 1].1, acked[at - 1].2);
        }
    }
    for (invoke, end, mark) in high_watermarks(view) {
        let inside = |(begin, until): &(u64, u64)| invoke.mono_ns >= begin + bound && end.mono_ns <= *until;
        if !windows.iter().any(inside) {
            continue;
        }
        let known = acked.partition_point(|(time, _, _)| time + bound < invoke.mono_ns);
        let Some((_, upto, event)) = known.checked_sub(1).map(|at| acked[at]) else { continue };
        findings.counts.recent += 1;
        if mark < allowed(&view.truncations, None, upto) {
            let late = (invoke.mono_ns - acked[known - 1].0) / 1_000_000;
            let what = format!("acknowledged up to {upto}, and {late} ms later the high watermark is {mark}");
            findings.add_anomaly(Class::StaleRead, Some(key), mark, &[event, invoke.seq, end.seq], what);
        }
    }
}
