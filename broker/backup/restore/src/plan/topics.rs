//! Plans the topics that a restore creates: their replicas and configs on this cluster, and the commands that create them.
//!
//! Invariant: a restored topic keeps and deletes records by the configs that were in force for it at the cut, also where it inherited
//! them from a cluster setting that is different here.

use prost::Message;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{RestoreId, TopicId};
use protocol::metadata::backup::{Restore, RestoreState};
use protocol::metadata::configs::deferred::{OF_TOPIC, REPLICAS};
use protocol::metadata::configs::{CLEANUP_POLICY, copied};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::admin::v1::change_backup_request::Change;
use protocol::rpc::pb::admin::v1::{BeginRestore, ChangeBackupRequest, RestoredPartition, RestoredTopic};
use protocol::rpc::pb::archive::v1::CatalogTopic;
use protocol::rpc::pb::backup::v1::{PlannedTopic, RestoreBackupRequest};
use protocol::rpc::pb::cuts::v1::GroupOffsets;
use std::collections::{BTreeMap, BTreeSet};

use super::choice::Found;
use super::draft::{Draft, UNTIL_BROKERS_JOIN};
use super::fitting::{Values, entries, in_force, refused_key, set_on, values};
use super::request::group_patterns;
use super::{prefixes, room};
use crate::cluster::about;
use crate::goal::{Extent, Goal};
use crate::limits::{COMMAND_BYTES_PER_PARTITION, PARTITIONS_PER_COMMAND, RETENTION_WARNING_DIVISOR};
use crate::{identity, source};

const RETENTION: &str = "retention.ms";
/// How records are kept once `--keep-records` is refused. A topic's own configs cannot be changed while it is being restored.
const KEEP_BY_CLUSTER: &str = "to keep the records, run `seawall config set retention.ms=-1` before the restore ends, which holds \
                               for all topics without a retention.ms of their own, and continue with --keep-records";
const KEEP_BY_TOPIC: &str = "to keep the records, set retention.ms=-1 on the topics as soon as the restore has ended; to be sure of \
                             them, end it with `seawall backup restore --cancel` and begin again with --keep-records, which gives \
                             the topics of a whole restore new ids within delete.grace.ms";

/// How the topics of a restore come into being.
#[derive(Debug)]
pub(super) struct Creation {
    pub(super) restore: Restore,
    pub(super) shown: Vec<PlannedTopic>,
    /// For the topics that do not exist yet.
    pub(super) commands: Vec<ChangeBackupRequest>,
}

/// None if no topic is to be restored.
pub(super) async fn plan(
    draft: &mut Draft<'_>,
    found: &Found,
    request: &RestoreBackupRequest,
    running: Option<&Restore>,
) -> Result<Option<Creation>, ApiError> {
    if found.names.is_empty() {
        return Ok(None);
    }
    if request.keep_records {
        expect_records_kept(draft.image)?;
    }
    let goal = source::goal(&found.archive, &found.chosen).await?;
    let restore = match running {
        Some(restore) => restore.clone(),
        None => {
            let random = draft.host.random();
            let id = identity::new_id(&found.archive, &found.chosen, random).await?;
            record(id, draft, found, request)
        }
    };
    let (mut shown, topics) = describe(draft, found, &goal, &restore, request.keep_records)?;
    if running.is_none() {
        let free = room::survey(draft, &request.store, restore.history).await?;
        let largest = found.names.keys().map(|id| goal.extents_of(*id).map(|one| one.bytes).max().unwrap_or(0));
        room::check(draft, &free, &shown.iter().zip(largest).collect::<Vec<_>>())?;
    }
    let brought = prefixes::brought(found, &goal);
    prefixes::warn_of_clash(draft, found, &brought);
    let begin = BeginRestore {
        restore: Some((&restore).into()),
        topics: Vec::new(),
        producer_prefix: if found.is_own { 0 } else { found.chosen.state.catalog().producer_prefix },
        prefixes: brought.iter().map(Into::into).collect(),
    };
    let (lists, mut commands) = (divided(topics, &found.created), Vec::new());
    for producer_prefix in prefixes::to_leave(draft, found, &brought) {
        commands.push(command(&BeginRestore { producer_prefix, ..begin.clone() }, Vec::new(), false));
    }
    for mut topics in lists {
        try_out(draft, &begin, &mut topics).await?;
        commands.push(command(&begin, topics, false));
    }
    shown.sort_by(|a, b| a.new_name.cmp(&b.new_name));
    Ok(Some(Creation { restore, shown, commands }))
}

/// A restore that is continued leaves the configs of its topics as they are, so `--keep-records` cannot be added to it.
fn expect_records_kept(image: &MetadataImage) -> Result<(), ApiError> {
    let Some((topic, cure)) = expiring_topic(image) else { return Ok(()) };
    let text = format!("the restore under way has created topic {} without --keep-records; {cure}", topic.name);
    Err(ApiError::new(ErrorCode::WrongBackupState, text))
}

/// A topic of the restore under way that stands in the way of `--keep-records`, and how to keep the records of all its topics.
fn expiring_topic(image: &MetadataImage) -> Option<(&Topic, &'static str)> {
    let created = image.backup.restoring.keys().filter_map(|id| image.topics.get(*id));
    let expiring = created.filter(|topic| image.topic_config(topic.id).retention_ms.is_some());
    // The cluster's setting is enough only if no topic overrides it.
    let topic = expiring.max_by_key(|topic| has_own_retention(image, topic.id))?;
    Some((topic, if has_own_retention(image, topic.id) { KEEP_BY_TOPIC } else { KEEP_BY_CLUSTER }))
}

fn has_own_retention(image: &MetadataImage, topic: TopicId) -> bool {
    image.configs.get(ConfigResource::Topic(topic), RETENTION).is_some()
}

fn record(id: RestoreId, draft: &Draft<'_>, found: &Found, request: &RestoreBackupRequest) -> Restore {
    Restore {
        id,
        state: RestoreState::Running,
        store: request.store.clone(),
        history: found.archive.id(),
        cut: found.chosen.state.head().number,
        through: found.chosen.through,
        began_ms: draft.asker.wall_ms,
        is_whole: draft.is_whole,
        topic_count: u32::try_from(found.names.len()).unwrap_or(u32::MAX),
        groups: group_patterns(request),
        is_inexact: request.inexact,
        skips_damaged: request.skip_damaged,
        skipped_records: 0,
    }
}

/// Each topic as it is shown and as it is created, in the order of `found.names`.
fn describe(
    draft: &mut Draft<'_>,
    found: &Found,
    goal: &Goal,
    restore: &Restore,
    keeps_records: bool,
) -> Result<(Vec<PlannedTopic>, Vec<RestoredTopic>), ApiError> {
    let (state, groups) = (&found.chosen.state, count_groups(draft, found, goal, restore));
    let age_ms = draft.asker.wall_ms.saturating_sub(state.head().time_ms);
    let cure = expiring_topic(draft.image).map(|(_, cure)| cure);
    let (mut shown, mut topics) = (Vec::new(), Vec::new());
    for (id, name) in &found.names {
        let extents: Vec<&Extent> = goal.extents_of(*id).collect();
        let incomplete = || ApiError::new(ErrorCode::BackupDamaged, format!("the cut lacks partitions of {name}"));
        let topic =
            state.topic(*id).filter(|topic| topic.partitions as usize == extents.len()).ok_or_else(incomplete)?;
        let records = extents.iter().fold(0_u64, |sum, extent| sum.saturating_add(extent.records()));
        let mut configs = configs(draft, topic, name);
        if keeps_records {
            configs.insert(RETENTION.to_owned(), "-1".to_owned());
        } else if records > 0 {
            warn_of_retention(draft, name, &configs, age_ms, cure);
        }
        let factor = draft.brokers.factor(topic, &configs, &draft.settings);
        if factor.replicas != topic.replicas {
            let (had, gets) = (topic.replicas, factor.replicas);
            let later = match (gets < had && !factor.is_open, factor.may_grow) {
                (false, _) => "",
                (true, true) => UNTIL_BROKERS_JOIN,
                (true, false) => draft.defer(&mut configs, OF_TOPIC, REPLICAS, &had.to_string()),
            };
            let text = format!("on these brokers, topics that had {had} replicas get {gets}{later}");
            draft.report.warn_of(name, &text);
        }
        if draft.image.topics.get(*id).is_some_and(|here| here.is_restorable()) {
            let text = "the cluster still has the deleted topics, and `seawall topic restore` brings them back at once";
            draft.report.warn_of(&topic.name, text);
        }
        shown.push(PlannedTopic {
            name: topic.name.clone(),
            new_name: name.clone(),
            partitions: topic.partitions,
            replicas: factor.replicas,
            records,
            bytes: extents.iter().fold(0_u64, |sum, extent| sum.saturating_add(extent.bytes)),
            groups: groups.get(id).copied().unwrap_or(0),
        });
        topics.push(RestoredTopic {
            source_id: topic_id_bytes(*id),
            name: name.clone(),
            replicas: if factor.is_open { 0 } else { factor.replicas },
            follows_goal: factor.may_grow,
            configs: entries(&configs),
            partitions: extents
                .iter()
                .map(|one| RestoredPartition { start: one.start, last_epoch: one.epoch })
                .collect(),
        });
    }
    warn_of_losses(draft, found);
    Ok((shown, topics))
}

fn warn_of_losses(draft: &mut Draft<'_>, found: &Found) {
    for lack in &found.chosen.lacks {
        let Some(name) = found.names.get(&lack.at.topic) else { continue };
        let text = |offsets: &std::ops::Range<u64>| Some(format!("start {}, end {}", offsets.start, offsets.end));
        let subject = format!("{name}/{}, of which the backup has only a part", lack.at.partition);
        draft.report.differ("offset", subject, [text(&lack.usable), text(&lack.wanted)], true);
        let warning =
            format!("these partitions lack records ({}), and their groups' offsets are lowered to fit", lack.cause);
        draft.report.warn_of(&format!("{name}/{}", lack.at.partition), &warning);
    }
    if draft.is_whole {
        draft.report.warn(
            "members of groups, transactional ids and cluster links are not restored, and open transactions are aborted: restart \
             all applications",
        );
    }
}

/// Lists the records that a group had processed, and that the restore lacks.
fn report_lowered(draft: &mut Draft<'_>, found: &Found, group: &GroupOffsets) {
    let stored = found.chosen.state.groups().get(&group.group).into_iter().flat_map(|stored| &stored.offsets);
    for (was, now) in stored.zip(&group.offsets).filter(|(was, now)| was != now) {
        let Some(name) = topic_id(&now.topic_id).ok().and_then(|id| found.names.get(&id)) else { continue };
        let subject = format!("group {} in {name}/{}, beyond the restored records", group.group, now.partition);
        draft.report.differ("offset", subject, [now, was].map(|at| Some(at.offset.to_string())), true);
        let warning = "these groups had offsets beyond the restored records, and get the end instead; other topics may still have \
                       what they made of the missing records";
        draft.report.warn_of(&group.group, warning);
    }
}

/// How many groups get offsets in each topic.
fn count_groups(draft: &mut Draft<'_>, found: &Found, goal: &Goal, restore: &Restore) -> BTreeMap<TopicId, u64> {
    let mut counts = BTreeMap::new();
    for group in goal.groups.iter().filter(|group| restore.groups.matches(&group.group)) {
        let topics = group.offsets.iter().filter_map(|offset| topic_id(&offset.topic_id).ok());
        let topics: BTreeSet<TopicId> = topics.filter(|id| found.names.contains_key(id)).collect();
        report_lowered(draft, found, group);
        topics.into_iter().for_each(|id| *counts.entry(id).or_default() += 1);
    }
    counts
}

fn configs(draft: &mut Draft<'_>, topic: &CatalogTopic, name: &str) -> Values {
    let (mut own, inherited) = (values(&topic.configs), values(&topic.inherited));
    for (key, value) in own.clone() {
        let Some(why) = draft.brokers.misfit(&key, &value) else { continue };
        own.remove(&key);
        let until = draft.defer(&mut own, OF_TOPIC, &key, &value);
        draft.report.warn_of(&format!("topic {name}"), &format!("{key}={value} is left out{until}, because {why}"));
    }
    for key in copied::definitions().map(|definition| definition.key) {
        if own.contains_key(key) || inherited.get(key) == draft.settings.get(key) {
            continue;
        }
        let (then, here) = (in_force(key, &[&inherited]), in_force(key, &[&draft.settings]));
        if then != here {
            draft
                .report
                .warn_of(name, &format!("the cluster has {key}={here}, so the former {then} is set on the topics"));
            own.insert(key.to_owned(), then.to_owned());
        }
    }
    own
}

fn warn_of_retention(draft: &mut Draft<'_>, name: &str, configs: &Values, age_ms: u64, cure: Option<&str>) {
    // A topic that the restore under way has created keeps the configs that it has.
    let image = draft.image;
    let created = image.topics.by_name(name).filter(|topic| image.backup.is_restoring(topic.id));
    let present = created.map(|topic| set_on(image, ConfigResource::Topic(topic.id)));
    let layers = [present.as_ref().unwrap_or(configs), &draft.settings];
    let deletes = in_force(CLEANUP_POLICY, &layers).split(',').any(|policy| policy == "delete");
    let Some(retention_ms) = in_force(RETENTION, &layers).parse::<u64>().ok().filter(|_| deletes) else { return };
    let what = if retention_ms <= age_ms {
        "the cut is older than retention.ms, so retention will delete all restored records within minutes"
    } else if retention_ms / RETENTION_WARNING_DIVISOR <= age_ms {
        "retention will soon delete the restored records that have become older than retention.ms since the cut"
    } else {
        return;
    };
    let cure = cure.unwrap_or(if created.is_some() { KEEP_BY_CLUSTER } else { "--keep-records prevents that" });
    draft.report.warn_of(name, &format!("{what}; {cure}"));
}

/// Divides the topics that do not exist yet among commands.
fn divided(topics: Vec<RestoredTopic>, created: &BTreeSet<String>) -> Vec<Vec<RestoredTopic>> {
    let (mut lists, mut weight) = (Vec::<Vec<RestoredTopic>>::new(), 0);
    for topic in topics.into_iter().filter(|topic| !created.contains(&topic.name)) {
        // Each fact about a topic repeats its id.
        let facts = topic.configs.len() + 4;
        let own = topic.partitions.len() + facts + topic.encoded_len() / COMMAND_BYTES_PER_PARTITION;
        weight += own;
        match lists.last_mut().filter(|_| weight <= PARTITIONS_PER_COMMAND) {
            Some(last) => last.push(topic),
            None => {
                lists.push(vec![topic]);
                weight = own;
            }
        }
    }
    lists
}

fn command(begin: &BeginRestore, topics: Vec<RestoredTopic>, validate_only: bool) -> ChangeBackupRequest {
    ChangeBackupRequest { change: Some(Change::BeginRestore(BeginRestore { topics, ..begin.clone() })), validate_only }
}

/// Has the controller judge topics. If it refuses a config, each topic is tried alone, and loses the configs that are refused.
async fn try_out(draft: &mut Draft<'_>, begin: &BeginRestore, topics: &mut [RestoredTopic]) -> Result<(), ApiError> {
    match draft.try_out(command(begin, topics.to_vec(), true).into()).await {
        Err(error) if refused_key(&error).is_some() => {}
        outcome => return outcome,
    }
    for topic in topics {
        loop {
            let Err(error) = draft.try_out(command(begin, vec![topic.clone()], true).into()).await else { break };
            let label = format!("topic {}", topic.name);
            let mut own: Values = topic.configs.drain(..).map(|entry| (entry.key, entry.value)).collect();
            let refused = refused_key(&error).and_then(|key| own.remove_entry(key));
            let Some((key, value)) = refused else { return Err(about(&label, error)) };
            let until = draft.defer(&mut own, OF_TOPIC, &key, &value);
            topic.configs = entries(&own);
            draft.report.warn_of(&label, &format!("{key} is left out{until} ({})", error.message));
        }
    }
    Ok(())
}
