//! Checks what the other cluster sends: that it is the cluster and the link that this one expects, and that its record is sound.

use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, PeerKind};
use protocol::rpc::links;
use protocol::rpc::pb::link::v1::{Identity, InspectResponse, PeerResponse, SyncRequest, SyncResponse, peer_response};
use protocol::rpc::pb::links::v1::PeerSync;

use crate::context::shortened;
use crate::effects::RequestId;
use crate::inspect;

fn absent(field: &str) -> ApiError {
    ApiError::bad(ErrorCode::InvalidRequest, field, "absent", "a value")
}

/// A Sync of the other cluster.
#[derive(Debug)]
pub(crate) struct Incoming {
    pub(crate) id: RequestId,
    pub(crate) from: Identity,
    pub(crate) theirs: Link,
    /// Without the two above.
    pub(crate) request: SyncRequest,
    pub(crate) is_encrypted: bool,
    pub(crate) login: String,
}

impl Incoming {
    pub(crate) fn read(image: &MetadataImage, id: RequestId, sync: PeerSync) -> Result<Self, ApiError> {
        let mut request = sync.request.ok_or_else(|| absent("request"))?;
        let from = request.from.take().ok_or_else(|| absent("from"))?;
        let theirs = links::link(&request.link.take().ok_or_else(|| absent("link"))?)?;
        check_names_us(image, &theirs)?;
        Ok(Self { id, from, theirs, request, is_encrypted: sync.is_encrypted, login: sync.login })
    }
}

fn check_names_us(image: &MetadataImage, theirs: &Link) -> Result<(), ApiError> {
    let ours = inspect::identity(image).cluster_id;
    if theirs.peer_cluster == ours {
        return Ok(());
    }
    let message =
        format!("link {} was made with cluster {}, and has reached cluster {ours}", theirs.name, theirs.peer_cluster);
    Err(ApiError::new(ErrorCode::WrongCluster, message))
}

/// Checks that a cluster is the one that a link was made with.
pub(crate) fn check_identity(link: &Link, identity: &Identity) -> Result<(), ApiError> {
    if identity.cluster_id == link.peer_cluster && identity.is_kafka == (link.peer_kind == PeerKind::Kafka) {
        return Ok(());
    }
    let (name, expected, found) = (&link.name, &link.peer_cluster, shortened(&identity.cluster_id));
    Err(ApiError::new(
        ErrorCode::WrongCluster,
        format!("link {name} was made with cluster {expected}, and not with {found}"),
    ))
}

fn unexpected(response: Option<peer_response::Response>) -> ApiError {
    match response {
        Some(peer_response::Response::Refused(error)) => error.into(),
        _ => ApiError::new(ErrorCode::PeerRefused, "the peer has answered another request than it was asked"),
    }
}

pub(crate) fn inspected(result: Result<PeerResponse, ApiError>) -> Result<(Identity, InspectResponse), ApiError> {
    match result?.response {
        Some(peer_response::Response::Inspect(response)) => {
            Ok((response.identity.clone().ok_or_else(|| absent("identity"))?, response))
        }
        other => Err(unexpected(other)),
    }
}

/// The answer to a Sync.
#[derive(Debug)]
pub(crate) struct Synced {
    pub(crate) from: Identity,
    /// None if the peer has no end of the link.
    pub(crate) theirs: Option<Link>,
    pub(crate) response: SyncResponse,
}

pub(crate) fn synced(
    image: &MetadataImage,
    link: &Link,
    result: Result<PeerResponse, ApiError>,
) -> Result<Synced, ApiError> {
    let mut response = match result?.response {
        Some(peer_response::Response::Sync(response)) => response,
        other => return Err(unexpected(other)),
    };
    let from = response.identity.take().ok_or_else(|| absent("identity"))?;
    check_identity(link, &from)?;
    let theirs = response.link.take().filter(|_| !from.is_kafka).map(|record| links::link(&record)).transpose()?;
    if let Some(theirs) = &theirs {
        check_names_us(image, theirs)?;
        if theirs.id != link.id {
            return Err(ApiError::bad(ErrorCode::InvalidRequest, "link_id", theirs.id, link.id));
        }
    }
    Ok(Synced { from, theirs, response })
}
