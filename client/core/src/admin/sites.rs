//! Data centres and racks: what their loss would cost, and moving leaders out of them for maintenance.

use super::calls::refused;
use super::{Admin, pb};
use crate::error::Error;
use crate::nodes::Node;
use protocol::error::{ApiError, ErrorCode};

impl Admin {
    /// The state of each data centre and rack within an area, and what its loss would cost now. An empty area means all of them. Errors:
    /// `InvalidRequest` for an area without nodes.
    pub async fn describe_sites(&self, area: &str) -> Result<pb::DescribeSitesResponse, Error> {
        let request = pb::DescribeSitesRequest { area: area.to_owned(), ..Default::default() };
        self.query("describe sites", request, Node::describe_sites).await
    }

    /// What the loss of these brokers and controllers together would cost now. At least one must be named. Errors: `UnknownBroker`;
    /// `InvalidRequest` for a controller without a vote; `UnsupportedVersion` if the active controller, or the broker that was asked,
    /// runs an older release.
    pub async fn describe_loss(&self, brokers: &[u32], controllers: &[u32]) -> Result<pb::SiteLoss, Error> {
        const WHAT: &str = "describe a loss";
        if brokers.is_empty() && controllers.is_empty() {
            let error = ApiError::bad(ErrorCode::InvalidRequest, "nodes", "none", "at least one broker or controller");
            return Err(refused(WHAT, "the client".to_owned(), error));
        }
        let (lost_brokers, lost_controllers) = (brokers.to_vec(), controllers.to_vec());
        let request = pb::DescribeSitesRequest { area: String::new(), lost_brokers, lost_controllers };
        self.query(WHAT, request, Node::describe_sites).await?.loss_of_nodes.ok_or_else(|| {
            let error =
                ApiError::new(ErrorCode::UnsupportedVersion, "its release foresees only the loss of whole sites");
            refused(WHAT, "the cluster".to_owned(), error)
        })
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
