//! Begins a restore, creates its topics, and ends it.
//!
//! A topic is closed, and its leader epochs are raised, in the batch that creates it, so no producer can write to it before the restore
//! has ended. A restore never adopts or removes a topic that it has not created.

use super::wrong_state;
use crate::decide::Deciding;
use crate::decide::command::Execute;
use crate::decide::limits::CLUSTER_PARTITIONS_MAX;
use crate::decide::links::{guards, note_prefixes};
use crate::decide::resources::topics;
use crate::decide::survival::goals;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LeaderEpoch, TopicId};
use protocol::limits::{LINK_EPOCH_GAP, LINKED_EPOCH_MAX, RESTORE_EPOCH_CHOICES, RESTORE_EPOCH_GAP_MIN};
use protocol::metadata::backup::{Restore, RestoreState};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names;
use protocol::metadata::record::{Fact, RestoreEnded, RestoredLog, TopicRestoring};
use protocol::metadata::topics::Partition;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::{backup, convert};
use uuid::Uuid;

pub(super) fn begin(on: &mut Deciding<'_>, request: &wire::BeginRestore) -> Result<(), ApiError> {
    let absent = || ApiError::bad(ErrorCode::InvalidRequest, "restore", "absent", "the restore");
    let restore = backup::restore(request.restore.as_ref().ok_or_else(absent)?)?;
    if is_new(on.draft.state(), &restore)? {
        check_new(on.draft.state(), &restore)?;
        // A link takes a topic that is older than the restore for an earlier one's, and the broker's clock may be ahead.
        let began_ms = restore.began_ms.min(on.request.at_ms);
        on.draft.push(Fact::RestoreBegan(Restore { began_ms, ..restore.clone() }));
    }
    note_prefixes(on.draft, &request.prefixes, request.producer_prefix)?;
    request.topics.iter().try_for_each(|topic| add_topic(on, &restore, topic))
}

/// False if it is the running restore. Refuses one that has ended, and another than the running one.
fn is_new(image: &MetadataImage, new: &Restore) -> Result<bool, ApiError> {
    let Some(old) = &image.backup.restore else { return Ok(true) };
    match old.state {
        RestoreState::Running if *old == (Restore { began_ms: old.began_ms, ..new.clone() }) => Ok(false),
        RestoreState::Running => {
            Err(wrong_state("another restore is under way: wait for it or cancel it; `seawall backup status` shows it"))
        }
        _ if old.id == new.id => Err(wrong_state(format!("restore {} has ended", old.id))),
        _ => Ok(true),
    }
}

fn check_new(image: &MetadataImage, new: &Restore) -> Result<(), ApiError> {
    if new.state != RestoreState::Running {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "state", format!("{:?}", new.state), "running"));
    }
    if new.topic_count as usize > CLUSTER_PARTITIONS_MAX {
        let limit = format!("at most {CLUSTER_PARTITIONS_MAX}");
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "topic_count", new.topic_count, limit));
    }
    let Some(topic) = image.topics.iter().find(|t| new.is_whole && t.is_live() && !t.is_written_by_brokers()) else {
        return Ok(());
    };
    let message = format!(
        "a whole cluster can only be restored into one without topics, and this one has {}; --topic restores single topics",
        topic.name
    );
    Err(ApiError { message, ..ApiError::bad(ErrorCode::UnfitForRestore, "topic", &topic.name, "no topics") })
}

fn add_topic(on: &mut Deciding<'_>, restore: &Restore, request: &wire::RestoredTopic) -> Result<(), ApiError> {
    let (image, source, name) = (on.draft.state(), convert::topic_id(&request.source_id)?, &request.name);
    if let Some(topic) = image.topics.by_name(name) {
        if image.backup.restoring.get(&topic.id) == Some(&source) {
            return Ok(());
        }
        let limit = "a name that no topic has; the topic can be restored under another one (--as)";
        return Err(ApiError::bad(ErrorCode::UnfitForRestore, "name", name, limit));
    }
    if names::is_of_a_cluster(name) {
        let limit =
            "a name that does not belong to the cluster itself; the topic can be restored under another one (--as)";
        return Err(ApiError::bad(ErrorCode::InvalidName, "name", name, limit));
    }
    guards::check_name(image, name)?;
    let number = image.backup.restoring.size() as u64;
    if number >= u64::from(restore.topic_count) {
        let limit = format!("{}, the restore's topic_count", restore.topic_count);
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "topics", number + 1, limit));
    }
    let topic = new_id(image, on.request.id, number, source, restore.is_whole);
    let creation = wire::CreateTopicRequest {
        name: name.clone(),
        partitions: u32::try_from(request.partitions.len()).unwrap_or(u32::MAX),
        replicas: request.replicas,
        configs: request.configs.clone(),
        ..Default::default()
    };
    let asked = Execute {
        command: creation.clone().into(),
        id: topic.0,
        seed: on.request.seed.wrapping_add(number),
        at_ms: on.request.at_ms,
        controllers: Vec::new(),
        secret: on.request.secret.clone(),
    };
    let of_topic = |error: ApiError| ApiError { message: format!("topic {name}: {}", error.message), ..error };
    topics::create(on.draft, &asked, &creation).map_err(of_topic)?;
    if request.follows_goal {
        goals::set_following(on.draft, topic, true);
        // Brokers may have joined since the restore was planned.
        on.sessions.progress.check_replication(topic);
    }
    let created = on.draft.state().topics.get(topic).into_iter().flat_map(|topic| topic.partitions.iter());
    let logs =
        created.zip(&request.partitions).map(|(partition, asked)| restored_log(partition, asked, on.request.seed));
    let partitions = logs.collect::<Result<_, _>>().map_err(of_topic)?;
    on.draft.push(Fact::TopicRestoring(TopicRestoring { topic, source, partitions }));
    if !on.draft.state().wanted_observers(topic).is_empty() {
        on.sessions.progress.observers.wake();
    }
    Ok(())
}

/// A whole restore keeps an id, unless a deleted topic still has it. Other ids differ from the command's in its random part.
fn new_id(image: &MetadataImage, of_command: Uuid, number: u64, source: TopicId, is_whole: bool) -> TopicId {
    let is_free = |id: TopicId| !id.0.is_nil() && image.topics.get(id).is_none();
    if is_whole && is_free(source) {
        return source;
    }
    let mut ids = (number + 1..).map(|step| TopicId(Uuid::from_u128(of_command.as_u128() ^ (u128::from(step) << 32))));
    ids.find(|id| *id != source && is_free(*id)).expect("there are fewer topics than numbers")
}

/// The original cluster, its mirror and other restores may all continue the same log, and none of them can be asked for its epochs.
fn restored_log(partition: &Partition, asked: &wire::RestoredPartition, seed: u64) -> Result<RestoredLog, ApiError> {
    let most = LINKED_EPOCH_MAX - LINK_EPOCH_GAP;
    if asked.last_epoch > most {
        let limit = format!("at most {most}, since the new leader epochs have to be higher and below 2^31");
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "last_epoch", asked.last_epoch, limit));
    }
    if i64::try_from(asked.start).is_err() {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "start", asked.start, format!("at most {}", i64::MAX)));
    }
    let gap = RESTORE_EPOCH_GAP_MIN + (seed % u64::from(RESTORE_EPOCH_CHOICES)) as u32;
    let own_from = LeaderEpoch(asked.last_epoch.max(partition.leader_epoch.0) + gap);
    Ok(RestoredLog { start: asked.start, own_from })
}

pub(super) fn end(on: &mut Deciding<'_>, request: &wire::EndRestore) -> Result<(), ApiError> {
    let (image, id) = (on.draft.state(), backup::restore_id(&request.id)?);
    let restore = image.backup.restore.as_ref().filter(|restore| restore.id == id);
    let restore = restore.ok_or_else(|| wrong_state(format!("restore {id} is not under way")))?;
    match (restore.state, request.cancel) {
        (RestoreState::Running, true) => {}
        (RestoreState::Running, false) => check_opening(image, restore)?,
        (RestoreState::Done, false) | (RestoreState::Cancelled, true) => return Ok(()),
        (RestoreState::Done, true) => {
            return Err(wrong_state(format!("restore {id} is done, and its topics are open")));
        }
        (RestoreState::Cancelled, false) => return Err(wrong_state(format!("restore {id} was cancelled"))),
    }
    let (is_cancelled, skipped_records) = (request.cancel, request.skipped_records);
    let at_ms = on.sessions.clocks.date(on.now, on.request.at_ms);
    on.draft.push(Fact::RestoreEnded(RestoreEnded { id, is_cancelled, skipped_records, at_ms }));
    Ok(())
}

fn check_opening(image: &MetadataImage, restore: &Restore) -> Result<(), ApiError> {
    let (created, count) = (image.backup.restoring.size(), restore.topic_count);
    if created != count as usize {
        return Err(wrong_state(format!(
            "only {created} of its {count} topics exist; the same command continues the restore"
        )));
    }
    // A link that is closed has taken its last cut, and the new owner would lack a topic that joined now. At a mirror the topic would
    // stay outside the link for good, although the patterns say that it is copied.
    let mut topics = image.backup.restoring.keys().filter_map(|id| image.topics.get(*id));
    topics.try_for_each(|topic| guards::check_name(image, &topic.name))
}
