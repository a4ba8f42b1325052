//! Checks which value is at which offset, from all acknowledgements and reads.
//!
//! If an election was allowed to lose records, their offsets may get new values. So values are compared only within an
//! era: the time between two such elections.

use crate::checker::anomaly::{Class, Findings};
use crate::checker::event::{Body, KeyId, Process};
use crate::checker::view::{KeyView, Sent, Truncation};
use std::collections::BTreeMap;

/// A value that was seen at an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seen {
    /// Where.
    pub offset: u64,
    /// The era. None if the answer does not say.
    pub era: Option<usize>,
    /// What.
    pub value: u64,
    /// The event that shows it.
    pub seq: u64,
    /// Whether it was read, not only acknowledged.
    pub read: bool,
}

/// The era of an offset in an answer of this leader epoch.
pub fn era(truncations: &[Truncation], offset: u64, epoch: Option<u32>) -> Option<usize> {
    let mut covering = truncations.iter().filter(|truncation| truncation.from <= offset).peekable();
    if covering.peek().is_none() {
        return Some(0);
    }
    let epoch = epoch?;
    Some(covering.filter(|truncation| truncation.epoch <= epoch).count())
}

/// Everything that was seen in a partition, sorted by offset.
pub fn observations(view: &KeyView) -> Vec<Seen> {
    let mut seen = Vec::new();
    // Records that only the leader acknowledged may be replaced by those of another one.
    for sent in view.sends.iter().filter(|sent| sent.acks == -1) {
        if let (Some((Some(base), source)), Some(end)) = (sent.ok, sent.end) {
            for (offset, value) in (base..).zip(sent.values) {
                let era = era(&view.truncations, offset, source.epoch);
                seen.push(Seen { offset, era, value: *value, seq: end.seq, read: false });
            }
        }
    }
    for poll in &view.polls {
        for (offset, value) in poll.records {
            let era = era(&view.truncations, *offset, poll.source.epoch);
            seen.push(Seen { offset: *offset, era, value: *value, seq: poll.end.seq, read: true });
        }
    }
    seen.sort_unstable();
    seen
}

/// The batch of each value.
pub type Origins<'v, 'a> = BTreeMap<u64, &'v Sent<'a>>;

/// Finds the batch of each value. A value must not be sent twice.
pub fn origins<'v, 'a>(key: KeyId, view: &'v KeyView<'a>, findings: &mut Findings) -> Origins<'v, 'a> {
    let mut pairs: Vec<(u64, &Sent)> =
        view.sends.iter().flat_map(|sent| sent.values.iter().map(move |value| (*value, sent))).collect();
    pairs.sort_by_key(|(value, sent)| (*value, sent.invoke.seq));
    for two in pairs.windows(2).filter(|two| two[0].0 == two[1].0) {
        let events = [two[0].1.invoke.seq, two[1].1.invoke.seq];
        let what = format!("value {} is sent twice", two[0].0);
        findings.add_anomaly(Class::Malformed, Some(key), two[0].0, &events, what);
    }
    pairs.into_iter().collect()
}

/// Checks that each offset has only one value.
pub fn consistent(key: KeyId, seen: &[Seen], findings: &mut Findings) {
    let mut at = 0;
    while at < seen.len() {
        let first = seen[at];
        let same = seen[at..].iter().take_while(|one| one.offset == first.offset && one.era == first.era).count();
        let group = &seen[at..at + same];
        at += same;
        if first.era.is_none() {
            continue; // Without an era it may have been seen before or after an election that lost records.
        }
        if let Some(other) = group.iter().find(|one| one.value != first.value) {
            let what = format!("offset {} holds {} and {}", first.offset, first.value, other.value);
            let events = [first.seq, other.seq];
            findings.add_anomaly(Class::InconsistentOffsets, Some(key), first.offset, &events, what);
        }
    }
}

/// Checks that every value was sent before it was read, and that sending it did not certainly fail.
pub fn sent_before_seen(key: KeyId, seen: &[Seen], origins: &Origins, findings: &mut Findings) {
    let mut first_seen: BTreeMap<u64, Seen> = BTreeMap::new();
    for one in seen.iter().filter(|one| one.read) {
        let first = first_seen.entry(one.value).or_insert(*one);
        if one.seq < first.seq {
            *first = *one;
        }
    }
    for (value, one) in first_seen {
        match origins.get(&value) {
            None => {
                let what = format!("{value} at offset {} was never sent", one.offset);
                findings.add_anomaly(Class::Phantom, Some(key), value, &[one.seq], what);
            }
            Some(sent) if sent.invoke.seq > one.seq => {
                let what = format!("{value} at offset {} was read before it was sent", one.offset);
                findings.add_anomaly(Class::Phantom, Some(key), value, &[one.seq, sent.invoke.seq], what);
            }
            Some(sent) if sent.failed => {
                let code = match sent.end.map(|end| &end.body) {
                    Some(Body::Fail { code, .. }) => *code,
                    _ => 0,
                };
                let what = format!("{value} failed for certain (code {code}), and is at offset {}", one.offset);
                let events = [sent.invoke.seq, sent.last_seq(), one.seq];
                findings.add_anomaly(Class::FailedSendSeen, Some(key), value, &events, what);
            }
            Some(_) => {}
        }
    }
}

/// Checks that each value has only one offset, if the rules require that.
pub fn duplicates(key: KeyId, seen: &[Seen], findings: &mut Findings) {
    let mut first: BTreeMap<(u64, usize), Seen> = BTreeMap::new();
    let mut accused = std::collections::BTreeSet::new();
    for one in seen {
        let Some(era) = one.era else { continue };
        let known = *first.entry((one.value, era)).or_insert(*one);
        if known.offset != one.offset && accused.insert(one.value) {
            let what = format!("{} stands at offsets {} and {}", one.value, known.offset, one.offset);
            findings.add_anomaly(Class::Duplicate, Some(key), one.value, &[known.seq, one.seq], what);
        }
    }
}

/// The first offset of each value according to the final reads, up to the first hole. Nothing is known if the oldest
/// records are gone, because they may have had earlier copies.
fn first_places(seen: &[Seen], final_reads: Option<u64>) -> BTreeMap<u64, (u64, u64)> {
    let mut first = BTreeMap::new();
    let Some(begin) = final_reads else { return first };
    let mut expected = 0;
    for one in seen.iter().filter(|one| one.read && one.seq > begin) {
        if one.offset > expected {
            break;
        }
        expected = one.offset + 1;
        first.entry(one.value).or_insert((one.offset, one.seq));
    }
    first
}

/// Checks that the acknowledged records of a producer are in the order in which it sent them, by the acknowledged
/// offsets and by the first offsets at the end.
pub fn producer_order(key: KeyId, view: &KeyView, seen: &[Seen], final_reads: Option<u64>, findings: &mut Findings) {
    let first = if view.truncations.is_empty() { first_places(seen, final_reads) } else { BTreeMap::new() };
    // By producer and era: the highest offset so far with its value and event.
    let mut acknowledged: BTreeMap<(Process, usize), (u64, u64, u64)> = BTreeMap::new();
    let mut at_end: BTreeMap<(Process, usize), (u64, u64, u64)> = BTreeMap::new();
    for sent in view.sends.iter().filter(|sent| sent.acks == -1) {
        let (Some((Some(base), source)), Some(end)) = (sent.ok, sent.end) else { continue };
        let Some(era) = era(&view.truncations, u64::MAX, source.epoch) else { continue };
        let line = (sent.invoke.process(), era);
        for (offset, value) in (base..).zip(sent.values) {
            let place = first.get(value).map(|(offset, seq)| (*offset, *value, *seq));
            let ends = [(&mut acknowledged, Some((offset, *value, end.seq))), (&mut at_end, place)];
            for (so_far, now) in ends {
                let Some(now) = now else { continue };
                let before = so_far.entry(line).or_insert(now);
                if before.1 != now.1 && before.0 >= now.0 {
                    let what = format!(
                        "{} was sent after {}, and stands at {}, not above {}",
                        now.1, before.1, now.0, before.0
                    );
                    findings.add_anomaly(Class::NonmonotonicSend, Some(key), now.1, &[before.2, now.2], what);
                    break;
                }
                *before = now;
            }
        }
    }
}
