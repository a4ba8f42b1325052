//! What the requests of clients need where there are links, and the errors that name the link that has refused one.
//!
//! The coordinators themselves refuse, by the image from which they also answer cuts. They can only say NOT_COORDINATOR, which is right for
//! Kafka's clients. Seawall's own protocol says why.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LinkId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, Permit, Writing};
use transactions::{Links, Request};

/// Adds this broker's permits to a request that ends a transaction. Every request of a client has to pass through here.
pub fn with_permits(image: &MetadataImage, request: Request, permit: impl Fn(LinkId) -> Option<Permit>) -> Request {
    match request {
        Request::End(request) if !image.links.is_empty() => {
            let permits = image.links.iter().filter_map(|link| Some((link.id, permit(link.id)?)));
            Request::EndWithPermits(request, permits.collect())
        }
        request => request,
    }
}

/// Fails if the link of a group takes no writes.
pub fn expect_group_open(image: &MetadataImage, group: &str) -> Result<(), ApiError> {
    expect_open(image.links.of_group(group), "group", group)
}

/// Fails if the link of a transactional id takes no writes.
pub fn expect_id_open(image: &MetadataImage, id: &str) -> Result<(), ApiError> {
    expect_open(image.links.of_transactional_id(id), "transactional id", id)
}

/// Fails unless this broker may write to the links of a transactional id and of these topics, at `now` by its boot-time clock.
pub fn expect_commit_allowed<'a>(
    image: &MetadataImage,
    id: &str,
    topics: impl Iterator<Item = &'a str>,
    permit: impl Fn(LinkId) -> Option<Permit>,
    now: Millis,
) -> Result<(), ApiError> {
    let links = Links::of(image);
    let mut of_transaction = links.of_transaction(id, topics);
    of_transaction.try_for_each(|link| expect(link, link.writing(permit(link.id), now), "the transaction of", id))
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
