//! What the requests of clients need where there are links, and the errors that name the link that has refused one.
//!
//! The coordinators themselves refuse, by the image from which they also answer cuts. They can only say NOT_COORDINATOR, which is right for
//! Kafka's clients. Seawall's own protocol says why.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LinkId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, Writing};
use protocol::permits::LinkPermit;
use transactions::{Links, Permits, Reach, Request};

/// Adds this broker's permits to a request that ends a transaction. Every request of a client has to pass through here.
pub fn with_permits(image: &MetadataImage, request: Request, permit: impl Fn(LinkId) -> Option<LinkPermit>) -> Request {
    match request {
        Request::End(request) if !image.links.is_empty() => Request::EndWithPermits(request, permits(image, permit)),
        request => request,
    }
}

/// This broker's permits for all links.
pub fn permits(image: &MetadataImage, permit: impl Fn(LinkId) -> Option<LinkPermit>) -> Permits {
    image.links.iter().filter_map(|link| Some((link.id, permit(link.id)?))).collect()
}

/// Fails if the link of a group takes no writes.
pub fn expect_group_open(image: &MetadataImage, group: &str) -> Result<(), ApiError> {
    expect_open(image.links.of_group(group), "group", group)
}

/// Fails if the link of a transactional id takes no writes.
pub fn expect_id_open(image: &MetadataImage, id: &str) -> Result<(), ApiError> {
    expect_open(image.links.of_transactional_id(id), "transactional id", id)
}

/// Fails unless this broker may write to the links of a transaction, at `now` by its boot-time clock.
pub fn expect_commit_allowed(
    image: &MetadataImage,
    id: &str,
    reach: &Reach,
    permits: &Permits,
    now: Millis,
) -> Result<(), ApiError> {
    let links = Links::of(image);
    let refusing = links.refusing(id, reach, permits, now);
    refusing.map_or(Ok(()), |(link, writing)| expect(link, writing, "the transaction of", id))
}

fn expect_open(link: Option<&Link>, kind: &str, name: &str) -> Result<(), ApiError> {
    // In these states no permit would help.
    let closed = link.filter(|link| !link.state.takes_writes());
    closed.map_or(Ok(()), |link| expect(link, link.writing(None, 0), kind, name))
}

fn expect(link: &Link, writing: Writing, kind: &str, name: &str) -> Result<(), ApiError> {
    let (code, why) = match writing {
        Writing::Allowed | Writing::Throttled { .. } => return Ok(()),
        Writing::ReadOnly => (ErrorCode::ReadOnlyMirror, "which the other cluster owns"),
        Writing::Closed => (ErrorCode::LinkClosed, "which takes no writes until it is clear who owns it"),
        Writing::BeyondBound => (ErrorCode::LagBoundReached, "whose mirror is further behind than --max-lag allows"),
    };
    let error = ApiError::new(code, format!("{kind} {name} belongs to link {}, {why}", link.name));
    Err(ApiError { field: "link".to_owned(), value: link.name.clone(), ..error })
}
