//! What links forbid to other commands. While a link takes no writes here, its topics change only as they do at the owner.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::TopicId;
use protocol::metadata::configs::copied::is_copied;
use protocol::metadata::draft::Draft;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::metadata::record::{Fact, TopicLinked};

/// Refuses unless the link takes writes. `what` is the refused action, as in "you cannot …".
fn expect_writes(link: &Link, field: &str, value: &str, what: &str) -> Result<(), ApiError> {
    let (name, state) = (&link.name, link.state.name());
    let (code, cure) = match link.state {
        LinkState::Owning | LinkState::Draining => return Ok(()),
        LinkState::TakingOver | LinkState::Stopping | LinkState::Closed => {
            (ErrorCode::LinkClosed, "try again once its owner has changed")
        }
        LinkState::Mirroring | LinkState::Resyncing | LinkState::Fenced => {
            (ErrorCode::ReadOnlyMirror, "do that in the cluster that owns the link, or exclude the topic from it")
        }
    };
    let message = format!("cannot {what}: it belongs to link {name}, which is {state} here; {cure}");
    Err(ApiError { message, ..ApiError::bad(code, field, value, format!("what does not belong to link {name}")) })
}

/// Refuses to change a topic whose link takes no writes. `verb` says how, as in "delete".
pub(in crate::decide) fn check_topic(image: &MetadataImage, topic: TopicId, verb: &str) -> Result<(), ApiError> {
    let Some((link, topic)) = image.links.of_topic(topic).zip(image.topics.get(topic)) else { return Ok(()) };
    expect_writes(link, "topic", &topic.name, &format!("{verb} topic {}", topic.name))
}

/// Refuses to change a config that the topic's link copies from the owner.
pub(in crate::decide) fn check_config(image: &MetadataImage, topic: TopicId, key: &str) -> Result<(), ApiError> {
    if is_copied(key) { check_topic(image, topic, &format!("change {key} of")) } else { Ok(()) }
}

/// Puts a topic that was just created or restored into the link that selects it. Refuses if that link takes no writes, since the owner
/// could create a topic of the same name.
pub(in crate::decide) fn join(draft: &mut Draft<MetadataImage>, topic: TopicId, name: &str) -> Result<(), ApiError> {
    let Some(link) = draft.state().links.selecting(name) else { return Ok(()) };
    expect_writes(link, "name", name, &format!("give a topic the name {name}"))?;
    let link = Some(link.id);
    draft.push(Fact::TopicLinked(TopicLinked { topic, link }));
    Ok(())
}
