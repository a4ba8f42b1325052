//! Marks the logs that a broker is told to give up by controllers that may have gone back. A move to this broker or a `topic restore` that
//! they have lost looks like an ordinary move or deletion, so a marked log is never deleted, and is reported when it leaves.
//!
//! Invariant: the marks are durable before the broker stores the controllers' metadata, which they would confirm at its next start. They
//! cover only what the controllers had decided when the broker joined them.

use log::LogError;
use log::data_dir::{DataDir, parse_partition};
use log::storage::create_dir_durably;
use protocol::ids::{BrokerId, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::PathBuf;
use uuid::Uuid;

use super::damaged_logs;
use super::orphans::Orphan;
use super::set_aside::names;

/// Has an empty file `TOPIC-PARTITION` for each mark.
const DIR: &str = "unconfirmed";

fn path(data: &DataDir, at: TopicPartition) -> PathBuf {
    data.root().join(DIR).join(format!("{}-{}", at.topic, at.partition))
}

fn partition((topic, partition): (Uuid, u32)) -> TopicPartition {
    TopicPartition { topic: TopicId(topic), partition }
}

fn has_live_replica(image: &MetadataImage, at: TopicPartition, me: BrokerId) -> bool {
    let topic = image.topics.get(at.topic).filter(|topic| topic.is_live());
    let state = topic.and_then(|topic| topic.partition(at.partition));
    state.is_some_and(|state| state.hosts().any(|broker| broker == me))
}

/// Marks each log on disk of which `image` has no live replica on this broker, including damaged ones that are not judged yet. Call it
/// before the shards learn of the registration. It can be repeated after a failure.
pub fn mark(data: &DataDir, image: &MetadataImage, me: BrokerId) -> Result<(), LogError> {
    let mut logs: BTreeSet<_> = data.partitions()?.into_iter().map(partition).collect();
    for stray in data.strays()? {
        logs.extend(damaged_logs::partition_of(&stray));
        logs.extend(Orphan::of(&stray).map(|orphan| orphan.at));
    }
    logs.retain(|at| !has_live_replica(image, *at, me));
    if logs.is_empty() {
        return Ok(());
    }
    let (storage, dir, marked) = (data.storage(), data.root().join(DIR), list(data)?);
    create_dir_durably(&**storage, &dir).map_err(LogError::room("create directory", &dir, 0))?;
    for at in logs.difference(&marked) {
        let file = path(data, *at);
        storage.create(&file).map_err(LogError::room("create", &file, 0))?;
    }
    storage.sync_dir(&dir).map_err(LogError::room("sync directory", &dir, 0))?;
    tracing::warn!(
        logs = logs.len(),
        "nothing proves that the controllers have not gone back: the logs that they have moved away or deleted are going to be kept"
    );
    Ok(())
}

/// The partitions that have a mark.
pub(crate) fn list(data: &DataDir) -> Result<BTreeSet<TopicPartition>, LogError> {
    let marks = names(data, data.root().join(DIR))?;
    Ok(marks.iter().filter_map(|name| parse_partition(name)).map(partition).collect())
}

/// Removes these marks durably. It can be repeated after a failure.
pub(crate) fn unmark(data: &DataDir, partitions: &[TopicPartition]) -> Result<(), LogError> {
    for at in partitions {
        let file = path(data, *at);
        match data.storage().remove(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            other => other.map_err(LogError::room("remove", &file, 0))?,
        }
    }
    let dir = data.root().join(DIR);
    data.storage().sync_dir(&dir).map_err(LogError::room("sync directory", &dir, 0))
}
