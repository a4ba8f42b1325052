//! What links and restores forbid to other commands. While a link takes no writes here, its topics change only as they do at the owner.
//! A topic that is being restored is guarded alike: only its placement and durability can change, which a restore may need to go on.
//! If it skips damage, its placement cannot change either.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{TopicId, TopicPartition};
use protocol::metadata::configs::copied::is_copied;
use protocol::metadata::draft::Draft;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::metadata::record::{ConfigChosen, Fact, TopicLinked};
use protocol::metadata::topics::Topic;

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

/// Refuses to change a topic that is being restored, or whose link takes no writes. `verb` says how, as in "delete".
pub(in crate::decide) fn check_topic(image: &MetadataImage, topic: TopicId, verb: &str) -> Result<(), ApiError> {
    if let Some(name) = image.topics.get(topic).filter(|_| image.backup.is_restoring(topic)).map(|topic| &topic.name) {
        let message =
            format!("cannot {verb} topic {name}: it is being restored from a backup; wait for that, or cancel it");
        let limit = "a topic that is not being restored";
        return Err(ApiError { message, ..ApiError::bad(ErrorCode::WrongBackupState, "topic", name, limit) });
    }
    let Some((link, topic)) = image.links.of_topic(topic).zip(image.topics.get(topic)) else { return Ok(()) };
    expect_writes(link, "topic", &topic.name, &format!("{verb} topic {}", topic.name))
}

/// Whether the topic's replicas and observers have to stay on their brokers, because a restore that skips damage is filling it.
///
/// Two leaders may then put different batches at one offset and epoch, so a new one waits until all members have truncated their tails.
/// A broker that had left would keep its tail, and nothing would show that if it got the partition again, even after the restore.
pub(in crate::decide) fn must_stay(image: &MetadataImage, topic: TopicId) -> bool {
    image.backup.running_restore().is_some_and(|restore| restore.skips_damaged) && image.backup.is_restoring(topic)
}

/// Refuses to move, add or remove replicas of a topic that [`must_stay`].
pub(in crate::decide) fn check_placement(image: &MetadataImage, topic: &Topic) -> Result<(), ApiError> {
    if !must_stay(image, topic.id) {
        return Ok(());
    }
    let name = &topic.name;
    let message = format!(
        "cannot change the replicas of topic {name}: it is being restored with --skip-damaged; wait for that, or cancel it \
         (`seawall backup restore --cancel`) and restore again"
    );
    let limit = "a topic that is not being restored with --skip-damaged";
    Err(ApiError { message, ..ApiError::bad(ErrorCode::WrongBackupState, "topic", name, limit) })
}

/// Refuses to change a config that the topic's link copies from the owner.
pub(in crate::decide) fn check_config(image: &MetadataImage, topic: TopicId, key: &str) -> Result<(), ApiError> {
    let is_guarded = is_copied(key) && !image.is_own_cut_order(topic, key);
    if is_guarded { check_topic(image, topic, &format!("change {key} of")) } else { Ok(()) }
}

/// Notes that an operator sets a config that the link may have set, since the value alone cannot tell the two apart.
pub(in crate::decide) fn note_choice(draft: &mut Draft<MetadataImage>, topic: TopicId, key: &str) {
    let MetadataImage { links, cluster, .. } = draft.state();
    let was_mirror =
        links.of_topic(topic).is_some() && links.foreign_log(TopicPartition { topic, partition: 0 }).own_from.0 > 0;
    if was_mirror && is_copied(key) && !links.is_chosen(topic, key) && cluster.allows(Feature::LinkInventory) {
        draft.push(Fact::ConfigChosen(ConfigChosen { topic, key: key.to_owned() }));
    }
}

/// Refuses a name whose link takes no writes, since the owner could create a topic of the same name.
pub(in crate::decide) fn check_name(image: &MetadataImage, name: &str) -> Result<(), ApiError> {
    let Some(link) = image.links.selecting(name) else { return Ok(()) };
    expect_writes(link, "name", name, &format!("give a topic the name {name}"))
}

/// Puts a topic that was just created or undeleted into the link that selects it, unless [`check_name`] refuses.
pub(in crate::decide) fn join(draft: &mut Draft<MetadataImage>, topic: TopicId, name: &str) -> Result<(), ApiError> {
    check_name(draft.state(), name)?;
    if let Some(link) = draft.state().links.selecting(name).map(|link| link.id) {
        draft.push(Fact::TopicLinked(TopicLinked { topic, link: Some(link) }));
    }
    Ok(())
}
