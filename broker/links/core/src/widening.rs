//! Keeps an alteration from selecting topics, groups or transactional ids on which the mirror would allow more than the owner.
//!
//! The mirror always does the comparing, because only it knows which of its ACLs the link would replace. A mirror fetches the owner's
//! catalog for that, and an owner sends its own. What the link selects already is not compared again: the running link does that.

use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, PeerKind, Terms};
use protocol::rpc::pb::link::v1::{Catalog, InspectRequest, InspectResponse};

use crate::catalog::{self, Reader, selects_more};
use crate::inspect;

/// Whether the ACLs must be compared before `link` gets these terms. An owner without authorization refuses nothing, and Kafka never
/// becomes a mirror.
pub(crate) fn needs_check(image: &MetadataImage, link: &Link, terms: &Terms) -> bool {
    let exposes_nothing = link.state.owns() && (image.access.authorizer.is_open || link.peer_kind == PeerKind::Kafka);
    !exposes_nothing && selects_more(&link.terms, terms)
}

/// What to ask the peer about the altered link `next`.
pub(crate) fn request(image: &MetadataImage, next: &Link) -> Result<InspectRequest, ApiError> {
    if next.peer.is_empty() {
        let why = "this cluster has no peer for the other one, so give the command there";
        return Err(unchecked(ApiError::new(ErrorCode::WrongLinkState, why)));
    }
    let offer = next.state.owns().then(|| {
        let Catalog { mut topics, acls, authorization, .. } =
            catalog::of_image(image, &next.terms, None, &Reader::default());
        topics.iter_mut().for_each(|topic| topic.configs.clear());
        Catalog { topics, acls, authorization, ..Catalog::default() }
    });
    let (from, terms) = (Some(inspect::identity(image)), Some((&next.terms).into()));
    Ok(InspectRequest { from, terms, name: next.name.clone(), offer })
}

/// Judges the change from `link` to `next` by the peer's answer to [`request`].
pub(crate) fn check(image: &MetadataImage, link: &Link, next: &Link, answer: &InspectResponse) -> Result<(), ApiError> {
    let gaps = match (next.state.owns(), &answer.catalog) {
        (true, _) if answer.has_judged_offer => inspect::reported(&answer.gaps).collect(),
        (true, _) => {
            return Err(unchecked(ApiError::new(ErrorCode::UnsupportedVersion, "the mirror runs an older release")));
        }
        (false, Some(catalog)) => inspect::added_access(image, link, &next.terms, catalog),
        (false, None) => {
            return Err(unchecked(ApiError::new(ErrorCode::PeerRefused, "the owner has not listed its ACLs")));
        }
    };
    gaps.first().map_or(Ok(()), |first| Err(inspect::refusal(first, 0)))
}

/// The refusal of an alteration whose check has failed with `error`.
pub(crate) fn unchecked(error: ApiError) -> ApiError {
    let message = format!(
        "the link would select more, and the ACLs of the two clusters cannot be compared ({}); --allow-wider-access alters it anyway",
        error.message
    );
    ApiError { message, ..error }
}
