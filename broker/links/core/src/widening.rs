//! Keeps an alteration from selecting topics, groups or transactional ids on which the mirror would allow more than the owner, or
//! that the other cluster has in another link. It could never take such terms, nor any later change.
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
        (false, Some(catalog)) => {
            let overlaps = inspect::reported_overlaps(&answer.gaps, &link.name);
            [overlaps, inspect::added_access(image, link, &next.terms, catalog)].concat()
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::testing::{Cluster, OVER_TLS, id, patterns, terms};
    use protocol::ids::LinkId;
    use protocol::metadata::links::LinkState;
    use protocol::metadata::record::Fact;

    #[test]
    fn a_link_is_not_widened_to_what_the_other_cluster_has_in_another_link() {
        for (here, there) in [(LinkState::Mirroring, LinkState::Owning), (LinkState::Owning, LinkState::Mirroring)] {
            let (mut ours, mut theirs) = (Cluster::new(1), Cluster::new(2));
            ours.set_link(here, terms());
            theirs.set_link(there, terms());
            theirs.apply(Fact::LinkSet(Link {
                id: LinkId(id(100).0),
                name: "payroll".to_owned(),
                terms: Terms { topics: patterns(&["wages"]), ..Terms::default() },
                state: LinkState::Owning,
                ..theirs.link()
            }));
            let link = Link { peer: "other".to_owned(), ..ours.link() };
            let add = |topic: &str| {
                let next = Link { terms: Terms { topics: patterns(&["shop.*", topic]), ..terms() }, ..link.clone() };
                let asked = request(&ours.image, &next).expect("it has a peer");
                let answer = inspect::answer(&theirs.image, &asked, &OVER_TLS).expect("the request is sound");
                check(&ours.image, &link, &next, &answer)
            };
            add("stock").expect("no other link has it");
            let refusal = add("wages").expect_err("another link has it");
            assert!(refusal.code == ErrorCode::LinkClash && refusal.message.contains("link payroll"), "{refusal}");
        }
    }
}
