//! Checks a group's committed offset of a partition, as clients fetch it and as members find it when they take the
//! partition over. It must be one that a member has committed, and it moves back only if a later commit says so.
//!
//! A commit with an unknown outcome may take effect at any later time, and so may a delayed copy of one that the client
//! sent twice.

use crate::checker::anomaly::{Class, Findings};
use crate::checker::event::{Answer, KeyId, Op, Process};
use crate::checker::view::{Done, Subscription, View};
use std::collections::BTreeMap;

/// The committed offset had, or may have had, this value at some moment between two events.
#[derive(Debug, Clone, Copy)]
struct Span {
    offset: u64,
    from: u64,
    until: u64,
}

/// What the requests of a group say about its offset in one partition.
#[derive(Debug, Default)]
struct Evidence {
    /// By offset: the commits that may have taken effect.
    commits: BTreeMap<u64, Vec<Span>>,
    /// Commits that certainly did.
    acknowledged: Vec<Span>,
    fetched: Vec<Span>,
    /// Where members began to read.
    starts: Vec<Span>,
}

impl Evidence {
    fn of(requests: &[Done], key: KeyId) -> Self {
        let mut evidence = Self::default();
        // At first the group is at the start of the partition.
        evidence.commits.insert(0, vec![Span { offset: 0, from: 0, until: 0 }]);
        // For each member: its first request or the last one that returned a record, and the offset that follows that.
        let mut members: BTreeMap<Process, (u64, Option<u64>)> = BTreeMap::new();
        let of_key = |offsets: &[(KeyId, u64)]| offsets.iter().find(|(of, _)| *of == key).map(|(_, offset)| *offset);
        for request in requests {
            let span = |offset| Span { offset, from: request.invoke.seq, until: request.last_seq() };
            match (request.op, request.answer()) {
                (Op::CommitOffsets { offsets, .. }, answer) if !request.failed() => {
                    let Some(mut commit) = of_key(offsets).map(span) else { continue };
                    let mut is_settled = false;
                    if let Some(Answer::Committed { keys, maybe_retried }) = answer
                        && keys.contains(&key)
                    {
                        evidence.acknowledged.push(commit);
                        is_settled = !maybe_retried;
                    }
                    if !is_settled {
                        commit.until = u64::MAX;
                    }
                    evidence.commits.entry(commit.offset).or_default().push(commit);
                }
                (Op::FetchOffsets { .. }, Some(Answer::Offsets(offsets))) => {
                    evidence.fetched.extend(of_key(offsets).map(span));
                }
                (Op::Consume { .. }, _) => {
                    let (since, next) = members.entry(request.invoke.process()).or_insert((request.invoke.seq, None));
                    for record in request.delivered().iter().filter(|record| record.key == key) {
                        // The partition has no gaps, so a jump means that the member was assigned it again.
                        if *next != Some(record.offset) {
                            evidence.starts.push(Span { from: *since, ..span(record.offset) });
                        }
                        (*since, *next) = (request.invoke.seq, Some(record.offset + 1));
                    }
                }
                _ => {}
            }
        }
        evidence
    }
}

/// Why a client must not have seen an offset.
enum Violation {
    NeverCommitted,
    /// After every commit of the offset, and before the client asked, the group was at this higher one.
    Superseded(Span),
}

/// `certain` is sorted by `from`.
fn violation(seen: Span, commits: &BTreeMap<u64, Vec<Span>>, certain: &[Span]) -> Option<Violation> {
    let sources = commits.get(&seen.offset).into_iter().flatten().filter(|commit| commit.from < seen.until);
    let Some(latest) = sources.map(|commit| commit.until).max() else { return Some(Violation::NeverCommitted) };
    let later = &certain[certain.partition_point(|span| span.from <= latest)..];
    let mut earlier_than_seen = later.iter().take_while(|span| span.from < seen.from);
    let higher = earlier_than_seen.find(|span| span.until < seen.from && span.offset > seen.offset);
    higher.copied().map(Violation::Superseded)
}

/// Checks every offset that was fetched, and every offset at which a member began to read.
pub fn committed_offsets(view: &View, subscription: &Subscription, findings: &mut Findings) {
    let Subscription { group, key, .. } = *subscription;
    let requests = view.groups.get(group).map_or(&[][..], Vec::as_slice);
    let Evidence { commits, acknowledged, fetched, starts } = Evidence::of(requests, key);
    findings.counts.applications.offset_commits += acknowledged.len() as u64;
    findings.counts.applications.takeovers += starts.len() as u64;
    if acknowledged.iter().all(|commit| commit.offset == 0) {
        findings.doubts.push(format!("key {key}: no commit of group {group} was ever acknowledged"));
    }
    let mut certain = [&acknowledged[..], &fetched, &starts].concat();
    certain.sort_by_key(|span| span.from);
    let checks = [
        (fetched, "was found at", Class::PhantomOffset, Class::LostOffsetCommit),
        (starts, "has a member that began at", Class::WrongStart, Class::WrongStart),
    ];
    for (spans, how, if_never_committed, if_superseded) in checks {
        for seen in spans {
            let mut events = vec![seen.from, seen.until];
            let (class, why) = match violation(seen, &commits, &certain) {
                None => continue,
                Some(Violation::NeverCommitted) => (if_never_committed, "which nobody had committed".to_owned()),
                Some(Violation::Superseded(higher)) => {
                    events.extend([higher.from, higher.until]);
                    (if_superseded, format!("after offset {} was committed", higher.offset))
                }
            };
            let what = format!("group {group} {how} offset {}, {why}", seen.offset);
            findings.add_anomaly(class, Some(key), seen.offset, &events, what);
        }
    }
}
