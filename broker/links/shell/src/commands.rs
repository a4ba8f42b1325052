//! The commands of operators: their permissions and their lines in the audit log. A new link is checked against its peer here,
//! so that a command which fails changes nothing, not even by creating `__links`.

use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::LINKS_TOPIC;
use protocol::rpc::pb::link::v1::InspectRequest;
use protocol::rpc::pb::links::v1::coordinator_request::Request;
use protocol::rpc::pb::links::v1::coordinator_response::Response;
use protocol::rpc::pb::links::v1::*;

use crate::forward::mismatch;
use crate::parts::Links;
use broker_requests::Caller;
use links::inspect;

impl Links {
    pub async fn describe(
        &self,
        caller: &Caller,
        request: DescribeLinksRequest,
    ) -> Result<DescribeLinksResponse, ApiError> {
        let image = self.parts.context.cluster_image(caller)?;
        if request.name.is_empty() && !has_had_links(&image) {
            return Ok(DescribeLinksResponse::default());
        }
        expect_link(&image, &request.name)?;
        // Reading offsets takes a permission on each group.
        self.ask_for_description(DescribeLinksRequest { with_cut_offsets: false, ..request }).await
    }

    /// All links with the ends and offsets of their cuts, for this cluster's backup.
    pub async fn describe_cuts(&self) -> Result<DescribeLinksResponse, ApiError> {
        self.ask_for_description(DescribeLinksRequest {
            name: String::new(),
            with_partitions: true,
            with_cut_offsets: true,
        })
        .await
    }

    async fn ask_for_description(&self, request: DescribeLinksRequest) -> Result<DescribeLinksResponse, ApiError> {
        match self.forward(Request::Describe(request)).await? {
            Response::Describe(response) => Ok(response),
            _ => Err(mismatch()),
        }
    }

    pub async fn create(&self, caller: &Caller, request: CreateLinkRequest) -> Result<CreateLinkResponse, ApiError> {
        let image = self.parts.context.cluster_image(caller)?;
        expect_links(&image)?;
        let terms = request.terms.clone().unwrap_or_default();
        protocol::rpc::links::terms(&terms)?;
        let (from, name) = (Some(inspect::identity(&image)), request.name.clone());
        let inspected =
            self.inspect_peer(&request.peer, InspectRequest { from, terms: Some(terms), name, offer: None }).await?;
        let plan = inspect::judge(&self.parts.context.images.load(), &request, &inspected)?;
        if request.dry_run {
            return Ok(plan);
        }
        match self.change(caller, Request::Create(request)).await? {
            Response::Create(response) => Ok(response),
            _ => Err(mismatch()),
        }
    }

    pub async fn alter(&self, caller: &Caller, request: AlterLinkRequest) -> Result<AlterLinkResponse, ApiError> {
        expect_link(&*self.parts.context.cluster_image(caller)?, &request.name)?;
        match self.change(caller, Request::Alter(request)).await? {
            Response::Alter(response) => Ok(response),
            _ => Err(mismatch()),
        }
    }

    pub async fn delete(&self, caller: &Caller, request: DeleteLinkRequest) -> Result<DeleteLinkResponse, ApiError> {
        expect_link(&*self.parts.context.cluster_image(caller)?, &request.name)?;
        match self.change(caller, Request::Delete(request)).await? {
            Response::Delete(response) => Ok(response),
            _ => Err(mismatch()),
        }
    }

    pub async fn switch(&self, caller: &Caller, request: SwitchLinkRequest) -> Result<SwitchLinkResponse, ApiError> {
        expect_link(&*self.parts.context.cluster_image(caller)?, &request.name)?;
        let response = match request.dry_run {
            true => self.forward(Request::Switch(request)).await?,
            false => self.change(caller, Request::Switch(request)).await?,
        };
        match response {
            Response::Switch(response) => Ok(response),
            _ => Err(mismatch()),
        }
    }

    /// Passes on a command that changes something, and records it in the audit log.
    async fn change(&self, caller: &Caller, request: Request) -> Result<Response, ApiError> {
        let change = caller.begin_change(&request);
        let outcome = self.forward(request).await;
        change.end(outcome.as_ref().err());
        outcome
    }
}

/// Refuses while some node may not know links.
pub(crate) fn expect_links(image: &MetadataImage) -> Result<(), ApiError> {
    if image.cluster.allows(Feature::ClusterLinks) {
        return Ok(());
    }
    let since = Feature::ClusterLinks.since();
    let limit = format!("{since} or more for cluster links: run `seawall cluster upgrade` once every node supports it");
    Err(ApiError::bad(ErrorCode::UnsupportedVersion, "metadata.version", image.cluster.metadata_version, limit))
}

fn has_had_links(image: &MetadataImage) -> bool {
    image.cluster.allows(Feature::ClusterLinks) && image.topics.by_name(LINKS_TOPIC).is_some()
}

/// Refuses in a cluster that has never had a link. In any other the coordinator decides, since its image may be newer.
fn expect_link(image: &MetadataImage, name: &str) -> Result<(), ApiError> {
    if has_had_links(image) {
        return Ok(());
    }
    Err(ApiError::bad(ErrorCode::UnknownLink, "name", name, "the name of a link: this cluster has none"))
}
