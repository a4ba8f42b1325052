//! Cancels a restore, which discards its topics.
//!
//! It never discards what clients have committed. A recovery of the controllers can forget that the topics were opened, so after one,
//! every leader has to show that its log has only restored records. That needs no store, whose loss may be the reason for cancelling.

use futures_util::future::try_join_all;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{RestoreId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::recovery::is_across_recovery;
use protocol::rpc::convert::{topic_id, uuid_bytes};
use protocol::rpc::pb::admin::v1::change_backup_request::Change;
use protocol::rpc::pb::admin::v1::{ChangeBackupRequest, EndRestore};
use protocol::rpc::pb::archivist::v1::SurveyRestore;
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::{Cluster, broker_request};
use crate::tally::named;

/// If the topics have been open, it opens them again instead, and says so in its error.
pub async fn cancel(cluster: &dyn Cluster, image: &MetadataImage, id: RestoreId) -> Result<(), ApiError> {
    let written = written_partition(cluster, image, id).await?;
    let end = EndRestore { id: uuid_bytes(id.0), cancel: written.is_none(), skipped_records: 0 };
    cluster.command(ChangeBackupRequest { change: Some(Change::EndRestore(end)), validate_only: false }.into()).await?;
    let Some(at) = written else { return Ok(()) };
    Err(refusal(&format!(
        "it had ended before the controllers were recovered, and {} was written to since. Its topics are open again; `seawall \
         topic delete` removes them. The count of any records that it left out is lost",
        named(image, at)
    )))
}

fn refusal(why: &str) -> ApiError {
    ApiError::new(ErrorCode::WrongBackupState, format!("the restore was not cancelled: {why}"))
}

/// A partition that has more than restored records. Fails if there may be one.
async fn written_partition(
    cluster: &dyn Cluster,
    image: &MetadataImage,
    id: RestoreId,
) -> Result<Option<TopicPartition>, ApiError> {
    let own_from = |at: TopicPartition| image.links.foreign_log(at).restored_below;
    let partitions = image.backup.restoring.keys().filter_map(|id| image.topics.get(*id)).flat_map(|topic| {
        (0..).map(|partition| TopicPartition { topic: topic.id, partition }).zip(topic.partitions.iter())
    });
    let mut doubtful: BTreeMap<_, _> =
        partitions.filter(|(at, state)| is_across_recovery(own_from(*at), state.leader_epoch)).collect();
    let leaders: BTreeSet<_> = doubtful.values().filter_map(|state| state.leader).collect();
    let request = broker_request(image, Request::SurveyRestore(SurveyRestore { restore_id: uuid_bytes(id.0) }));
    let asked: Vec<_> = leaders.into_iter().map(|leader| cluster.ask_broker(leader, request.clone())).collect();
    let answers = try_join_all(asked).await?;
    for report in answers.into_iter().filter_map(|answer| answer.restore_survey).flat_map(|survey| survey.partitions) {
        let Some(end) = report.end else { continue };
        let at = TopicPartition { topic: topic_id(&report.topic_id)?, partition: end.partition };
        if doubtful.contains_key(&at) && end.last_epoch.is_some_and(|epoch| epoch >= own_from(at).0) {
            return Ok(Some(at));
        }
        // A leader reports no end before it knows all that earlier leaders have committed.
        doubtful.remove(&at);
    }
    let Some((at, _)) = doubtful.pop_first() else { return Ok(None) };
    Err(refusal(&format!(
        "it may have ended before the controllers were recovered, and no leader of {} says whether clients have written to it. \
         Try again when `seawall cluster health` shows that partition as available",
        named(image, at)
    )))
}
