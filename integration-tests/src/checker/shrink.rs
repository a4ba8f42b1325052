//! Finds a small history that still shows an anomaly (delta debugging). It removes other partitions, then clients, then
//! single operations. The result must show the same anomaly, not just any.

use super::anomaly::{Anomaly, Class, Findings};
use super::event::{Body, Change, Event, History, KeyId, Op};
use super::judge;
use std::collections::{BTreeMap, BTreeSet};

/// Most histories that are judged for this.
const TRIES_MAX: usize = 2_000;

/// Finds a smaller history with the same anomaly.
pub fn shrink(history: &History, anomaly: &Anomaly) -> History {
    let mut search = Search { best: history.clone(), anomaly, tries: 0 };
    if let Some(key) = anomaly.key {
        search.attempt(search.without(&|event| of_key(event, &search.best).is_some_and(|of| of != key)));
    }
    search.attempt(search.without(&|event| matches!(event.body, Body::Node(_) | Body::Fault(_) | Body::Led { .. })));
    let units = Units::of(&search.best);
    let clients: BTreeSet<_> = search.best.events.iter().map(Event::process).filter(|who| *who != (0, 0)).collect();
    let whole = clients.into_iter().map(|who| vec![who]).collect();
    search.minimize(whole, &|event, who| event.process() == *who && !units.shared(event));
    let operations: BTreeSet<u64> = search.best.events.iter().map(|event| units.unit(event)).collect();
    let single = operations.into_iter().map(|op| vec![op]).collect();
    search.minimize(single, &|event, op| units.unit(event) == *op || units.past(event) == Some(*op));
    search.best
}

/// Whether the same anomaly was found.
pub fn same(findings: &Findings, anomaly: &Anomaly) -> bool {
    findings
        .anomalies
        .iter()
        .any(|found| (found.class, found.key, found.subject) == (anomaly.class, anomaly.key, anomaly.subject))
}

/// Events that can only be removed together: a request with its answer, and all requests that changed the same topic,
/// because each depends on the ones before. Requests that did not change the topic can be removed alone, but must go
/// when the changes go.
struct Units {
    /// Requests that changed a topic, with the first one for the same topic.
    changes: BTreeMap<u64, u64>,
    /// Requests that did not change their topic, each with the first request that did.
    reads: BTreeMap<u64, u64>,
}

impl Units {
    fn of(history: &History) -> Self {
        let operations = history.events.iter().filter_map(|event| match &event.body {
            Body::Invoke(Op::Admin { topic, change }) if *change != Change::Describe => Some((event.seq, topic)),
            _ => None,
        });
        let mut changes: BTreeMap<u64, &String> = operations.collect();
        for event in &history.events {
            if let Body::Fail { of, .. } = event.body {
                changes.remove(&of);
            }
        }
        let mut first: BTreeMap<&String, u64> = BTreeMap::new();
        let units = changes.iter().map(|(seq, topic)| (*seq, *first.entry(topic).or_insert(*seq))).collect();
        let reads = history.events.iter().filter_map(|event| match &event.body {
            Body::Invoke(Op::Admin { topic, .. }) if !changes.contains_key(&event.seq) => {
                Some((event.seq, *first.get(topic)?))
            }
            _ => None,
        });
        Self { changes: units, reads: reads.collect() }
    }

    /// The changes on which the request of this event depends, if it changed nothing itself.
    fn past(&self, event: &Event) -> Option<u64> {
        self.reads.get(&event.body.completes().unwrap_or(event.seq)).copied()
    }

    fn unit(&self, event: &Event) -> u64 {
        let operation = event.body.completes().unwrap_or(event.seq);
        self.changes.get(&operation).copied().unwrap_or(operation)
    }

    /// Whether the event belongs to a change of a topic.
    fn shared(&self, event: &Event) -> bool {
        self.changes.contains_key(&event.body.completes().unwrap_or(event.seq))
    }
}

fn of_key(event: &Event, history: &History) -> Option<KeyId> {
    match &event.body {
        Body::Invoke(op) => op.key(),
        Body::Key { key, .. } | Body::Truncated { key, .. } | Body::Led { key, .. } => Some(*key),
        body => match &history.event(body.completes()?)?.body {
            Body::Invoke(op) => op.key(),
            _ => None,
        },
    }
}

struct Search<'a> {
    best: History,
    anomaly: &'a Anomaly,
    tries: usize,
}

impl Search<'_> {
    fn without(&self, gone: &dyn Fn(&Event) -> bool) -> History {
        let events = self.best.events.iter().filter(|event| !gone(event)).cloned().collect();
        History { header: self.best.header.clone(), events, torn: self.best.torn }
    }

    /// Keeps the smaller history if it still shows the anomaly.
    fn attempt(&mut self, smaller: History) -> bool {
        self.tries += 1;
        let good = smaller.events.len() < self.best.events.len() && same(&judge(&smaller), self.anomaly);
        if good {
            self.best = smaller;
        }
        good
    }

    /// Removes halves, then quarters and so on, until nothing can be removed.
    fn minimize<T: Ord + Clone>(&mut self, parts: Vec<Vec<T>>, is_of: &dyn Fn(&Event, &T) -> bool) {
        let mut left: Vec<T> = parts.into_iter().flatten().collect();
        let mut chunk = left.len().div_ceil(2);
        while chunk > 0 && self.tries < TRIES_MAX {
            let mut at = 0;
            let mut went = false;
            while at < left.len() && self.tries < TRIES_MAX {
                let until = (at + chunk).min(left.len());
                let going: BTreeSet<T> = left[at..until].iter().cloned().collect();
                let smaller = self.without(&|event| going.iter().any(|part| is_of(event, part)));
                if self.attempt(smaller) {
                    left.drain(at..until);
                    went = true;
                } else {
                    at = until;
                }
            }
            if chunk == 1 && !went {
                return;
            }
            chunk = if chunk > 1 { chunk.div_ceil(2) } else { 1 };
        }
    }
}

/// The anomaly with the fewest events, of this kind or of any.
pub fn shortest(findings: &Findings, class: Option<Class>) -> Option<&Anomaly> {
    let wanted = |anomaly: &&Anomaly| class.is_none_or(|class| anomaly.class == class);
    findings.anomalies.iter().filter(wanted).min_by_key(|anomaly| (anomaly.events.len(), anomaly.events.clone()))
}
