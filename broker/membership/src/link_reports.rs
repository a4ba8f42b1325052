//! Hands the reports of the coordinator of cluster links to the heartbeats.
//!
//! Reports that are not renewed are no longer sent, so the controller notices a coordinator that hangs in a broker that still runs.

use arc_swap::ArcSwapOption;
use protocol::ids::Millis;
use protocol::rpc::pb::admin::v1::LinkReport;
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::limits::{LINK_PROBLEM_CHARS_MAX, LINK_PROBLEMS_REPORTED_MAX, LINK_REPORTS_FRESH_MS};

/// The latest reports, and when they were made. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct LinkReports(Arc<ArcSwapOption<(Millis, Vec<LinkReport>)>>);

impl LinkReports {
    /// Replaces the reports: one for each link, or none if this broker does not coordinate links. Call it about once a second.
    pub fn set_at(&self, mut reports: Vec<LinkReport>, asked_at: Millis) {
        reports.iter_mut().for_each(shorten);
        self.0.store((!reports.is_empty()).then(|| Arc::new((asked_at, reports))));
    }

    /// The reports, with each RPO as it is now. They are sent again and again, while their cuts grow older.
    pub fn for_heartbeat(&self, now: Millis) -> Vec<LinkReport> {
        let Some(latest) = self.0.load_full() else { return Vec::new() };
        let age_ms = now.saturating_sub(latest.0);
        let aged = |report: &LinkReport| LinkReport {
            rpo_ms: report.rpo_ms.map(|ms| ms.saturating_add(age_ms)),
            ..report.clone()
        };
        latest.1.iter().filter(|_| age_ms < LINK_REPORTS_FRESH_MS).map(aged).collect()
    }
}

/// Keeps the worst problem of every kind, others while there is room, and the beginning of their texts. Critical ones come first.
fn shorten(report: &mut LinkReport) {
    report.problems.sort_by_key(|problem| !problem.is_critical);
    let mut unnamed: BTreeSet<String> = report.problems.iter().map(|problem| problem.kind.clone()).collect();
    let mut room = LINK_PROBLEMS_REPORTED_MAX.saturating_sub(unnamed.len());
    report.problems.retain(|problem| {
        if unnamed.remove(&problem.kind) {
            return true;
        }
        let fits = room > 0;
        room = room.saturating_sub(1);
        fits
    });
    report.problems.iter_mut().flat_map(|problem| [&mut problem.message, &mut problem.cure]).for_each(shorten_text);
}

pub(crate) fn shorten_text(text: &mut String) {
    if let Some((end, _)) = text.char_indices().nth(LINK_PROBLEM_CHARS_MAX) {
        text.truncate(end);
        text.push_str("...");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::rpc::pb::admin::v1::LinkProblem;

    #[test]
    fn reports_that_are_not_renewed_are_no_longer_sent() {
        let cell = LinkReports::default();
        cell.set_at(vec![LinkReport::default()], 100);
        assert_eq!(cell.for_heartbeat(99 + LINK_REPORTS_FRESH_MS).len(), 1);
        assert_eq!(cell.for_heartbeat(100 + LINK_REPORTS_FRESH_MS), []);
    }

    #[test]
    fn the_rpo_grows_while_a_report_is_not_renewed() {
        let cell = LinkReports::default();
        cell.set_at(vec![LinkReport { rpo_ms: Some(700), ..LinkReport::default() }], 100);
        assert_eq!(cell.for_heartbeat(4_100)[0].rpo_ms, Some(4_700));
    }

    #[test]
    fn no_kind_of_problem_is_crowded_out() {
        let problem =
            |kind: &str, is_critical| LinkProblem { kind: kind.to_owned(), is_critical, ..Default::default() };
        let lesser: Vec<_> =
            (0..LINK_PROBLEMS_REPORTED_MAX).map(|number| problem(&number.to_string(), false)).collect();
        let (wider, waiting) = (problem("link-access-wider", false), problem("link-partitions-waiting", true));
        let mut problems = [lesser.clone(), lesser.clone(), vec![wider.clone()]].concat();
        problems.extend(vec![waiting.clone(); LINK_PROBLEMS_REPORTED_MAX]);
        let cell = LinkReports::default();
        cell.set_at(vec![LinkReport { problems, ..LinkReport::default() }], 0);
        assert_eq!(cell.for_heartbeat(0)[0].problems, [vec![waiting], lesser, vec![wider]].concat());
    }

    #[test]
    fn a_critical_problem_is_not_crowded_out_and_texts_are_cut() {
        let mut problems = vec![LinkProblem::default(); LINK_PROBLEMS_REPORTED_MAX];
        problems.push(LinkProblem { is_critical: true, message: "é".repeat(10_000), ..LinkProblem::default() });
        let cell = LinkReports::default();
        cell.set_at(vec![LinkReport { problems, ..LinkReport::default() }], 0);
        let sent = cell.for_heartbeat(0).remove(0).problems;
        assert_eq!((sent.len(), sent[0].is_critical), (LINK_PROBLEMS_REPORTED_MAX, true));
        assert_eq!(sent[0].message.chars().count(), LINK_PROBLEM_CHARS_MAX + 3);
    }
}
