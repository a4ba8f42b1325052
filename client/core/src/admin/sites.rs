//! Data centres and racks: what their loss would cost, and moving leaders out of them for maintenance.

use super::{Admin, pb};
use crate::error::Error;
use crate::nodes::Node;

impl Admin {
    /// The state of each data centre and rack within an area, and what its loss would cost now. An empty area means all of them. Errors:
    /// `InvalidRequest` for an area without nodes.
    pub async fn describe_sites(&self, area: &str) -> Result<pb::DescribeSitesResponse, Error> {
        self.query("describe sites", pb::DescribeSitesRequest { area: area.to_owned() }, Node::describe_sites).await
    }

    /// Demotes a broker, or all brokers of an area at once, or undoes that. It does not wait until their leaderships have moved. Errors:
    /// `UnknownBroker`; `UnsupportedVersion` before `metadata.version` 6.
    pub async fn demote_brokers(&self, request: pb::DemoteBrokersRequest) -> Result<pb::DemoteBrokersResponse, Error> {
        self.command(if request.undo { "promote brokers" } else { "demote brokers" }, request).await
    }

    /// The demoted brokers, what each still leads, and why.
    pub async fn list_demotions(&self) -> Result<pb::ListDemotionsResponse, Error> {
        self.query("list demotions", pb::ListDemotionsRequest {}, Node::list_demotions).await
    }
}
