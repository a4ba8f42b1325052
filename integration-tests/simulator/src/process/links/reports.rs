//! Asks the coordinator of links for its report once a second, and hands that to the heartbeats.

use super::super::Process;
use super::super::coordinators::partition_of_name;
use super::own_client;
use crate::health::links_coordinator;
use crate::linked::outside::{LinkOutcome, LinkResponse};
use crate::wire::{Asks, Caller};
use broker_links::decider::LinkDecider;
use broker_links::limits::REPORT_INTERVAL_MS;
use broker_membership::handles::LinkReports;
use protocol::ids::Millis;
use protocol::metadata::names::LINKS_TOPIC;
use protocol::rpc::pb::admin::v1::{LinkRecord, LinkReport};
use protocol::rpc::pb::links::v1::coordinator_request::Request;
use protocol::rpc::pb::links::v1::coordinator_response::Response;
use protocol::rpc::pb::links::v1::{CoordinatorRequest, CoordinatorResponse, DescribeLinksRequest, LinkDescription};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct Reporting {
    pub(crate) reports: LinkReports,
    /// The topics that were in the cut when the reports were made.
    pub(crate) covered: Arc<[String]>,
    /// The latest call, and when it was made.
    pub(super) call: u64,
    asked_at: Millis,
}

impl Reporting {
    pub(super) fn answered(&mut self, outcome: LinkOutcome) {
        let links = match outcome {
            Ok(LinkResponse::Coordinator(CoordinatorResponse { response: Some(Response::Describe(all)) })) => all.links,
            _ => Vec::new(),
        };
        let topics = links.iter().flat_map(|link| &link.topic_status);
        self.covered = topics.filter(|topic| topic.is_complete).map(|topic| topic.name.clone()).collect();
        let report = |LinkDescription { link, lag_records, rpo_ms, problems, .. }| {
            let LinkRecord { id, name, state, .. } = link.unwrap_or_default();
            LinkReport { link_id: id, name, state, lag_records, rpo_ms, problems }
        };
        self.reports.set_at(links.into_iter().map(report).collect(), self.asked_at);
    }
}

impl Process {
    pub(super) fn ask_for_report(&mut self, now: Millis) {
        let local = self.now(now).at;
        if local < self.links.reporting.asked_at + REPORT_INTERVAL_MS {
            return;
        }
        let coordinates = !self.image().links.is_empty() && links_coordinator(self.image()) == Some(self.setup.id);
        let Some(at) = partition_of_name(self.image(), LINKS_TOPIC, "").filter(|_| coordinates) else {
            self.links.reporting = Reporting { asked_at: local, ..Reporting::default() };
            return;
        };
        let caller = Caller { asks: Asks::Link, call: self.links.number(), taken_at: now };
        (self.links.reporting.call, self.links.reporting.asked_at) = (caller.call, local);
        let request = CoordinatorRequest { request: Some(Request::Describe(DescribeLinksRequest::default())) };
        self.ask_partition::<LinkDecider>(caller, at, &own_client(), request, now);
    }
}
