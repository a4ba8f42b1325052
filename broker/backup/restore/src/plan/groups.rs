//! Restores the offsets of groups in topics that exist, as an operator would reset them. Offsets that are new since the cut are kept.

use archive::Host;
use futures_util::future::try_join_all;
use protocol::cluster_id::kafka_form;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LeaderEpoch, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Patterns, RewindTo};
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::metadata::recovery::is_across_recovery;
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use protocol::rpc::pb::archivist::v1::{BrokerResponse, GroupNow, ReadGroups, ResetOffsets};
use protocol::rpc::pb::backup::v1::RestoreBackupRequest;
use protocol::rpc::pb::cuts::v1::{CommittedOffset, GroupOffsets};
use std::collections::BTreeMap;

use super::choice::Found;
use super::draft::Draft;
use super::report::Names;
use crate::cluster::{Cluster, broker_request, pause_for_retry};
use crate::limits::REQUESTS_AT_ONCE;
use crate::offsets::{coordinator, is_mirrored, split_into_requests, translated};
use crate::tally::named;

/// The offsets that have to change.
#[derive(Debug, Default)]
pub(super) struct Resets {
    /// Each fits a request.
    groups: Vec<GroupOffsets>,
    with_members: Names,
}

impl Resets {
    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub(super) fn expect_no_members(&self) -> Result<(), ApiError> {
        let Some(groups) = self.with_members.text() else { return Ok(()) };
        let message = format!("stop the members of these groups first, or they would overwrite the offsets: {groups}");
        Err(ApiError { message, ..ApiError::bad(ErrorCode::GroupInUse, "groups", groups, "groups without members") })
    }

    pub(super) async fn commit(&self, cluster: &dyn Cluster, host: &dyn Host) -> Result<(), ApiError> {
        for some in self.groups.chunks(REQUESTS_AT_ONCE) {
            let asked: Vec<_> = some.iter().map(|group| reset(cluster, host, group)).collect();
            try_join_all(asked).await?;
        }
        Ok(())
    }
}

pub(super) async fn plan(
    draft: &mut Draft<'_>,
    found: &Found,
    request: &RestoreBackupRequest,
) -> Result<Resets, ApiError> {
    let mut resets = Resets::default();
    if !request.topics.is_empty() || request.groups.is_empty() {
        return Ok(resets);
    }
    let (cluster, host) = (draft.cluster, draft.host);
    let groups = chosen(draft, found, &Patterns(request.groups.clone()))?;
    for some in groups.chunks(REQUESTS_AT_ONCE) {
        let asked: Vec<_> = some.iter().map(|group| read(cluster, host, &group.group)).collect();
        let answers = try_join_all(asked).await?;
        for (then, now) in some.iter().zip(answers) {
            compare(draft, then, &now, &mut resets);
        }
    }
    if let Err(error) = resets.expect_no_members() {
        draft.report.warn(&error.message);
    }
    Ok(resets)
}

/// The topic that now has the records of one in the cut: itself, or one that was restored under its name.
fn successor(image: &MetadataImage, id: TopicId, name: &str) -> Option<TopicId> {
    let is_restored = |topic| image.links.foreign_log(TopicPartition { topic, partition: 0 }).restored_below.0 > 0;
    let same = image.topics.get(id).filter(|topic| topic.is_live());
    let topic = same.or_else(|| image.topics.by_name(name).filter(|topic| is_restored(topic.id)))?;
    (!image.backup.is_restoring(topic.id)).then_some(topic.id)
}

/// Whether a topic that has its id from the cut may have other records than the cut means. A whole restore keeps the ids, and its logs
/// part from the originals at its own cut.
fn may_have_parted(image: &MetadataImage, found: &Found, topic: TopicId) -> bool {
    let at = TopicPartition { topic, partition: 0 };
    let restored_below = image.links.foreign_log(at).restored_below.0;
    let is_cut_since = found.is_own && found.chosen.state.row(at).is_some_and(|row| row.leader_epoch >= restored_below);
    restored_below > 0 && !is_cut_since
}

/// Whether the cut is that of another cluster. A mirror, its owner and their restores share the ids of topics, but each counts its own
/// epochs and rewinds, so the cut's rows do not show where the logs have parted.
fn is_of_another_cluster(image: &MetadataImage, found: &Found) -> bool {
    !found.is_own && found.archive.history().cluster_id != kafka_form(image.cluster.cluster_id)
}

/// Whether the log may have lost records below `offset` since the cut, so that others have taken their place. The image has only the
/// latest rewind and the latest unclean election, and the end of that election says nothing about an earlier one.
fn may_have_lost(image: &MetadataImage, found: &Found, at: TopicPartition, offset: i64) -> bool {
    let (Some(row), Some(now)) = (found.chosen.state.row(at), image.topics.partition(at)) else { return false };
    let (log, then) = (image.links.foreign_log(at), LeaderEpoch(row.leader_epoch));
    let is_rewound = log.rewind.filter(|latest| latest.number > row.rewinds).is_some_and(|latest| match latest.to {
        RewindTo::End(end) if latest.number == row.rewinds + 1 => u64::try_from(offset).is_ok_and(|it| it > end),
        _ => true,
    });
    // The jump to `own_from` is no sign of a recovery.
    is_rewound
        || now.unclean_epoch.is_some_and(|unclean| unclean > then)
        || is_across_recovery(then.max(log.own_from), now.leader_epoch)
}

/// The groups' offsets at the cut, in the partitions that exist now.
fn chosen(draft: &mut Draft<'_>, found: &Found, patterns: &Patterns) -> Result<Vec<GroupOffsets>, ApiError> {
    let (image, state, mut groups) = (draft.image, &found.chosen.state, Vec::new());
    let ids: BTreeMap<TopicId, TopicId> =
        state.live_topics().filter_map(|(id, topic)| Some((id, successor(image, id, &topic.name)?))).collect();
    for group in state.groups().values().filter(|group| patterns.matches(&group.group)) {
        if is_mirrored(image, &group.group) {
            let limit = "a group that does not belong to a link which the other cluster owns";
            return Err(ApiError::bad(ErrorCode::ReadOnlyMirror, "group", &group.group, limit));
        }
        for (at, offset) in group.offsets.iter().filter_map(|one| Some((partition(one)?, one.offset))) {
            let id = at.topic;
            let Some(name) = state.topic(id).map(|topic| &topic.name) else {
                if let Some(topic) =
                    image.topics.get(id).filter(|it| state.catalog().left_out_topics.contains(&it.name))
                {
                    draft.report.warn(&format!(
                        "topic {} had backup.enable=false, so offsets in it stay as they are",
                        topic.name
                    ));
                }
                continue;
            };
            match ids.get(&id) {
                None => draft
                    .report
                    .warn(&format!("topic {name} is gone, so offsets in it are left out; --topic restores both")),
                Some(here) if *here != id || may_have_parted(image, found, id) => draft.report.warn(&format!(
                    "topic {name} was restored from a backup; the offsets are right only if it has the same records"
                )),
                Some(_) if may_have_lost(image, found, at, offset) => draft.report.warn_of(
                    &format!("{} (group {})", named(image, at), group.group),
                    "after a rewind, an unclean election or a recovery since the cut, these offsets may name other records, and skip \
                     some; if so, use `seawall group reset-offsets` with a time before that",
                ),
                Some(_) if is_of_another_cluster(image, found) => draft.report.warn_of(
                    name,
                    "another cluster has committed these offsets. If a failover or a restore lies between the two, they may name \
                     other records here, and skip some; if so, use `seawall group reset-offsets` with a time before that",
                ),
                Some(_) => {}
            }
        }
        let mut here = translated(group, &ids).unwrap_or_default();
        here.offsets.retain(|offset| partition(offset).is_some_and(|at| image.topics.partition(at).is_some()));
        groups.extend((!here.offsets.is_empty()).then_some(here));
    }
    Ok(groups)
}

fn partition(offset: &CommittedOffset) -> Option<TopicPartition> {
    Some(TopicPartition { topic: topic_id(&offset.topic_id).ok()?, partition: offset.partition })
}

fn compare(draft: &mut Draft<'_>, then: &GroupOffsets, now: &GroupNow, resets: &mut Resets) {
    let image = draft.image;
    let subject = |at| format!("group {}: {}", then.group, named(image, at));
    let mut present: BTreeMap<_, _> = now.offsets.iter().filter_map(|one| Some((partition(one)?, one))).collect();
    let mut offsets = Vec::new();
    for (at, wanted) in then.offsets.iter().filter_map(|one| Some((partition(one)?, one))) {
        let has = present.remove(&at);
        if has.is_none_or(|has| has.offset != wanted.offset || has.metadata != wanted.metadata) {
            let values = [has.map(|has| has.offset.to_string()), Some(wanted.offset.to_string())];
            draft.report.differ("offset", subject(at), values, false);
            offsets.push(wanted.clone());
        }
    }
    for (at, has) in present {
        draft.report.differ("offset", subject(at), [Some(has.offset.to_string()), None], true);
    }
    if now.has_members && !offsets.is_empty() {
        resets.with_members.push(&then.group);
    }
    let changed = GroupOffsets { group: then.group.clone(), offsets, ..Default::default() };
    resets.groups.extend(split_into_requests(vec![changed]).into_iter().flatten());
}

async fn read(cluster: &dyn Cluster, host: &dyn Host, group: &str) -> Result<GroupNow, ApiError> {
    if cluster.image().topics.by_name(OFFSETS_TOPIC).is_none() {
        return Ok(GroupNow::default());
    }
    let request = Request::ReadGroups(ReadGroups { groups: vec![group.to_owned()] });
    let answer = ask(cluster, host, group, request).await?.groups_now.pop();
    answer.ok_or_else(|| ApiError::new(ErrorCode::Internal, "a coordinator has answered another request"))
}

async fn reset(cluster: &dyn Cluster, host: &dyn Host, group: &GroupOffsets) -> Result<(), ApiError> {
    let request = Request::ResetOffsets(ResetOffsets { groups: vec![group.clone()] });
    ask(cluster, host, &group.group, request).await.map(drop)
}

/// Asks a group's coordinator, and follows it when it moves.
async fn ask(
    cluster: &dyn Cluster,
    host: &dyn Host,
    group: &str,
    request: Request,
) -> Result<BrokerResponse, ApiError> {
    let began = host.now_ms();
    loop {
        let image = cluster.image();
        let answer = match coordinator(&image, group) {
            Ok(to) => cluster.ask_broker(to, broker_request(&image, request.clone())).await,
            Err(error) => Err(error),
        };
        let Err(error) = &answer else { return answer };
        if !pause_for_retry(host, error, began).await {
            return answer;
        }
    }
}
