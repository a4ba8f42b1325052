//! Checks the test as a whole: one leader for each epoch, recovery after the last fault, and faults that took effect.

use crate::checker::anomaly::{Class, Findings};
use crate::checker::event::{Body, History, KeyId, Phase, Step};
use crate::checker::view::{KeyView, View};
use std::collections::BTreeMap;

/// Checks that each epoch has only one leader.
pub fn leaders(key: KeyId, view: &KeyView, findings: &mut Findings) {
    let mut of: BTreeMap<u32, (u32, u64)> = BTreeMap::new();
    for (epoch, node, event) in &view.led {
        let (known, first) = *of.entry(*epoch).or_insert((*node, *event));
        if known != *node {
            let what = format!("in leader epoch {epoch} both {known} and {node} lead");
            findings.add_anomaly(Class::TwoLeaders, Some(key), u64::from(*epoch), &[first, *event], what);
        }
    }
}

/// Checks that every partition accepts a record soon after the last fault.
pub fn liveness(view: &View, findings: &mut Findings) {
    let Some(bound) = view.history.header.rules.liveness_ns else { return };
    let Some((healed, _)) = view.phases.iter().rev().find(|(_, phase)| *phase == Phase::Healed) else {
        findings.doubts.push("the faults never ended, so the recovery was not checked".to_owned());
        return;
    };
    for (key, on) in view.keys.iter().filter(|(_, on)| on.sends.iter().any(|sent| sent.acks == -1)) {
        // Only acks=all shows that replication works again.
        let after = || on.sends.iter().filter(|sent| sent.invoke.seq > healed.seq && sent.acks == -1);
        let in_time = |mono_ns: u64| mono_ns <= healed.mono_ns + bound;
        if after().next().is_none() {
            findings.doubts.push(format!("key {key}: nobody wrote after the last fault"));
        } else if !after().any(|sent| sent.ok.is_some() && sent.end.is_some_and(|end| in_time(end.mono_ns))) {
            let what = format!("no record was acknowledged within {} ms after the last fault", bound / 1_000_000);
            findings.add_anomaly(Class::NotLive, Some(*key), 0, &[healed.seq], what);
        }
    }
}

/// Checks that every planned fault took effect.
pub fn faults(history: &History, findings: &mut Findings) {
    let mut planned: BTreeMap<u32, (&str, u64, bool)> = BTreeMap::new();
    for event in &history.events {
        let Body::Fault(fault) = &event.body else { continue };
        let known = planned.entry(fault.id).or_insert((&fault.class, event.seq, false));
        if matches!(fault.step, Step::Confirmed(_)) && !known.2 {
            known.2 = true;
            *findings.counts.faults.entry(fault.class.clone()).or_default() += 1;
        }
    }
    for (id, (class, event, confirmed)) in planned {
        if !confirmed {
            let what = format!("fault {id} ({class}) had no effect");
            findings.add_anomaly(Class::FaultUnconfirmed, None, u64::from(id), &[event], what);
        }
    }
}
