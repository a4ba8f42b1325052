//! Passes what the coordinator knows of the links on to the controller's health checks and to the page of metrics. Only the
//! broker that coordinates reports anything, so that no link has two values.

use protocol::metadata::links::LinkState;
use protocol::metadata::names::LINKS_TOPIC;
use protocol::rpc::pb::admin::v1::{LinkProblem, LinkRecord, LinkReport};
use protocol::rpc::pb::links::v1::{CoordinatorRequest, DescribeLinksRequest, LinkDescription};
use protocol::rpc::pb::links::v1::{coordinator_request, coordinator_response};
use std::fmt::Write;
use std::time::Duration;
use tokio::time::sleep;

use crate::limits::REPORT_INTERVAL_MS;
use crate::parts::Links;
use broker_membership::handles::LinkReports;

const LAG_RECORDS: &str = "seawall_link_lag_records";
const RPO_SECONDS: &str = "seawall_link_rpo_seconds";
const MAX_LAG_SECONDS: &str = "seawall_link_max_lag_seconds";
const STATE: &str = "seawall_link_state";
const TURN: &str = "seawall_link_turn";

impl Links {
    /// Runs until the broker ends.
    pub(crate) async fn report(self, reports: LinkReports) {
        let mut applied = self.parts.context.images.subscribe();
        loop {
            let asked_at = transport::clock::now();
            let described = if self.coordinates() { Some(self.described().await) } else { None };
            let links = described.as_deref().unwrap_or_default();
            *self.metrics.lock() = metrics(links);
            reports.set_at(links.iter().map(report).collect(), asked_at);
            if described.is_some() {
                sleep(Duration::from_millis(REPORT_INTERVAL_MS)).await;
            } else if applied.changed().await.is_err() {
                return;
            }
        }
    }

    fn coordinates(&self) -> bool {
        let image = self.parts.context.images.load();
        let log = image.topics.by_name(LINKS_TOPIC).and_then(|topic| topic.partition(0));
        !image.links.is_empty() && log.is_some_and(|log| log.leader == Some(self.parts.me))
    }

    /// Empty while the coordinator does not answer. The controller reports that if it lasts.
    async fn described(&self) -> Vec<LinkDescription> {
        let request = Some(coordinator_request::Request::Describe(DescribeLinksRequest::default()));
        let Ok(Some(coordinator_response::Response::Describe(mut described))) =
            self.coordinate(CoordinatorRequest { request }).await.map(|answer| answer.response)
        else {
            return Vec::new();
        };
        if let Some(why) = self.parts.remotes.problem() {
            let problem = LinkProblem {
                kind: "link-peer-config".to_owned(),
                is_critical: false,
                message: format!("broker {} still uses its former peers: {why}", self.parts.me),
                cure: "correct the `peer.*` settings; they are read again at once".to_owned(),
            };
            described.links.iter_mut().for_each(|link| link.problems.push(problem.clone()));
        }
        described.links
    }
}

fn report(described: &LinkDescription) -> LinkReport {
    let LinkRecord { id, name, state, .. } = described.link.clone().unwrap_or_default();
    let LinkDescription { lag_records, rpo_ms, .. } = *described;
    LinkReport { link_id: id, name, state, lag_records, rpo_ms, problems: described.problems.clone() }
}

/// A link has no RPO while its cuts leave a topic out. That must not silence the alerts for the other topics.
fn alarming_age(described: &LinkDescription) -> Option<u64> {
    let mut kinds = described.problems.iter().map(|problem| problem.kind.as_str());
    let is_high = kinds.any(|kind| ["link-rpo", "link-throttling", "link-bound-reached"].contains(&kind));
    described.cut_age_ms.filter(|_| is_high)
}

/// A figure that is not known has no line. Names of links need no escaping, since they follow the rule for topics.
fn metrics(links: &[LinkDescription]) -> String {
    let links: Vec<_> = links.iter().filter_map(|described| Some((described.link.as_ref()?, described))).collect();
    if links.is_empty() {
        return String::new();
    }
    let header = |name: &str| protocol::metrics::find(name).expect("every metric is in the table").header();
    let seconds = |ms: u64| ms as f64 / 1_000.0;
    let mut text = String::new();
    let mut gauge = |name: &str, value: &dyn Fn(&LinkRecord, &LinkDescription) -> Option<f64>| {
        text.push_str(&header(name));
        for (link, value) in links.iter().filter_map(|(link, described)| Some((link, value(link, described)?))) {
            let _ = writeln!(text, "{name}{{link=\"{}\"}} {value}", link.name);
        }
    };
    gauge(LAG_RECORDS, &|_, described| described.lag_records.map(|records| records as f64));
    gauge(RPO_SECONDS, &|_, described| described.rpo_ms.or_else(|| alarming_age(described)).map(seconds));
    gauge(MAX_LAG_SECONDS, &|link, _| link.terms.as_ref().map(|terms| seconds(terms.max_lag_ms)));
    gauge(TURN, &|link, _| Some(link.turn as f64));
    text.push_str(&header(STATE));
    for (link, _) in &links {
        for state in LinkState::ALL.map(LinkState::name) {
            let _ =
                writeln!(text, "{STATE}{{link=\"{}\",state=\"{state}\"}} {}", link.name, u8::from(link.state == state));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_of_a_cut_that_leaves_a_topic_out_is_shown_only_to_raise_an_alert() {
        let is_shown = |kind: &str| {
            let (link, problems) = (Some(LinkRecord::default()), vec![Default::default()]);
            let mut described = LinkDescription { link, problems, cut_age_ms: Some(1), ..Default::default() };
            kind.clone_into(&mut described.problems[0].kind);
            metrics(&[described]).contains("seawall_link_rpo_seconds{")
        };
        assert_eq!(["link-incomplete", "link-rpo"].map(is_shown), [false, true]);
    }

    #[test]
    fn a_lag_that_is_not_known_is_not_shown_as_zero() {
        let link =
            Some(LinkRecord { name: "dr".to_owned(), state: "fenced".to_owned(), turn: 2, ..Default::default() });
        let text = metrics(&[LinkDescription { link, rpo_ms: Some(1_500), ..Default::default() }]);
        let lines: Vec<_> = text.lines().filter(|line| !line.starts_with('#') && !line.ends_with(" 0")).collect();
        let state = r#"seawall_link_state{link="dr",state="fenced"} 1"#;
        assert_eq!(lines, [r#"seawall_link_rpo_seconds{link="dr"} 1.5"#, r#"seawall_link_turn{link="dr"} 2"#, state]);
        assert!(!text.contains("seawall_link_lag_records{"));
        assert_eq!(metrics(&[]), "");
    }
}
