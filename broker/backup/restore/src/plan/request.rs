//! Checks a request against itself and against the cluster, before the store is read.

use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::backup::{Restore, RestoreState};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::Patterns;
use protocol::metadata::names;
use protocol::rpc::pb::admin::v1::ResourceKind;
use protocol::rpc::pb::backup::v1::restore_backup_request::Moment;
use protocol::rpc::pb::backup::v1::{RestoreBackupRequest, TopicChoice};
use std::collections::BTreeSet;

use super::report::Names;
use crate::limits::{CHOICES_MAX, TOPIC_CHOICES_MAX};

pub(super) fn is_whole(request: &RestoreBackupRequest) -> bool {
    let RestoreBackupRequest { topics, groups, users, configs, acls, quotas, .. } = request;
    topics.is_empty() && groups.is_empty() && users.is_empty() && configs.is_empty() && !acls && !quotas
}

pub(super) fn creates_topics(request: &RestoreBackupRequest) -> bool {
    is_whole(request) || !request.topics.is_empty()
}

pub(super) fn new_name(choice: &TopicChoice) -> &str {
    if choice.new_name.is_empty() { &choice.name } else { &choice.new_name }
}

/// The groups that get their offsets in restored topics.
pub(super) fn group_patterns(request: &RestoreBackupRequest) -> Patterns {
    Patterns(if request.groups.is_empty() { vec!["*".to_owned()] } else { request.groups.clone() })
}

fn invalid(field: &str, value: impl std::fmt::Display, limit: &str) -> ApiError {
    ApiError::bad(ErrorCode::InvalidRequest, field, value, limit)
}

pub(super) fn check(request: &RestoreBackupRequest) -> Result<(), ApiError> {
    let counts = [
        ("topics", request.topics.len(), TOPIC_CHOICES_MAX),
        ("except_topics", request.except_topics.len(), TOPIC_CHOICES_MAX),
        ("groups", request.groups.len(), CHOICES_MAX),
        ("users", request.users.len(), CHOICES_MAX),
        ("configs", request.configs.len(), CHOICES_MAX),
    ];
    if let Some((field, count, limit)) = counts.into_iter().find(|(_, count, limit)| count > limit) {
        return Err(invalid(field, count, &format!("at most {limit}")));
    }
    if let Some(name) = request.except_topics.first().filter(|_| !is_whole(request)) {
        return Err(invalid("except_topics", name, "none, unless the whole cluster is restored"));
    }
    request.except_topics.iter().try_for_each(|name| names::check_form(name))?;
    let lists = [("groups", &request.groups), ("users", &request.users)];
    if let Some((field, _)) = lists.into_iter().find(|(_, list)| list.iter().any(String::is_empty)) {
        return Err(invalid(field, "an empty name", "names, and prefixes that end in *"));
    }
    for choice in &request.configs {
        match ResourceKind::try_from(choice.kind) {
            Ok(ResourceKind::ResourceCluster) => {}
            Ok(ResourceKind::ResourceUnspecified) | Err(_) => {
                return Err(invalid("kind", choice.kind, "topic (1), broker (2), cluster (3) or group (4)"));
            }
            Ok(_) if choice.name.is_empty() => return Err(invalid("configs", "an empty name", "a name or a prefix")),
            Ok(_) => {}
        }
    }
    let (mut old, mut new) = (BTreeSet::new(), BTreeSet::new());
    for choice in &request.topics {
        let name = new_name(choice);
        names::check_form(&choice.name)?;
        names::check(name)?;
        if names::is_of_a_cluster(name) {
            let limit = "a name that is not one of the cluster's own; give another with --as";
            return Err(ApiError::bad(ErrorCode::InvalidName, "topic", name, limit));
        }
        if !old.insert(choice.name.as_str()) || !new.insert(name) {
            return Err(invalid("topic", &choice.name, "each topic once, and each under a name of its own"));
        }
    }
    Ok(())
}

/// The refusal of a request for other topics than those of the restore under way.
pub(super) fn under_way(restore: &Restore) -> ApiError {
    let Restore { topic_count, cut, store, .. } = restore;
    let text = format!(
        "another restore is under way, of {topic_count} topic(s) from cut {cut} in store {store}: wait for it, continue it with \
         its own command and --cut {cut}, or end it with `seawall backup restore --cancel`"
    );
    ApiError::new(ErrorCode::WrongBackupState, text)
}

/// The restore under way, if the request may be the one that began it. The ids of its topics and its time are compared later.
pub(super) fn continued<'i>(
    image: &'i MetadataImage,
    request: &RestoreBackupRequest,
) -> Result<Option<&'i Restore>, ApiError> {
    let Some(restore) = image.backup.running_restore().filter(|_| creates_topics(request)) else { return Ok(None) };
    let is_same = restore.store == request.store
        && restore.history.to_string().starts_with(&request.history.to_ascii_lowercase())
        && !matches!(request.moment, Some(Moment::Cut(cut)) if cut != restore.cut)
        && (restore.is_whole, restore.is_inexact) == (is_whole(request), request.inexact)
        && restore.skips_damaged == request.skip_damaged
        && restore.groups == group_patterns(request)
        && (restore.is_whole || names_same_topics(image, request, restore));
    if is_same { Ok(Some(restore)) } else { Err(under_way(restore)) }
}

/// A request for other topics must not be tried on the cut of the restore under way: its refusal would blame the backup.
fn names_same_topics(image: &MetadataImage, request: &RestoreBackupRequest, restore: &Restore) -> bool {
    let asked: BTreeSet<&str> = request.topics.iter().map(new_name).collect();
    let mut created = image.backup.restoring.keys().filter_map(|id| image.topics.get(*id));
    asked.len() == restore.topic_count as usize && created.all(|topic| asked.contains(topic.name.as_str()))
}

/// Refuses a whole restore into a cluster that has topics, and a name that is in use.
pub(super) fn check_target(image: &MetadataImage, request: &RestoreBackupRequest) -> Result<(), ApiError> {
    let mut taken = Names::default();
    let (what, limit) = if is_whole(request) {
        let live = image.topics.iter().filter(|topic| topic.is_live() && !names::is_of_a_cluster(&topic.name));
        live.for_each(|topic| taken.push(&topic.name));
        ("the cluster is not empty", "a whole restore needs a cluster without topics; --topic restores single ones")
    } else {
        let names = request.topics.iter().map(new_name).filter(|name| image.topics.by_name(name).is_some());
        names.for_each(|name| taken.push(name));
        (
            "the cluster uses the name already",
            "a restore needs a free name; give another with --as, or delete the topic first",
        )
    };
    let Some(taken) = taken.text() else { return Ok(()) };
    let mut message = format!("{what}: it has {taken}, and {limit}");
    // Whoever repeats an interrupted command should learn that it has succeeded meanwhile.
    if let Some(last) = image.backup.restore.as_ref().filter(|last| last.state == RestoreState::Done) {
        message += &format!(". The last restore, of {} topic(s) from cut {}, is complete", last.topic_count, last.cut);
    }
    Err(ApiError { message, ..ApiError::bad(ErrorCode::UnfitForRestore, "topics", taken, limit) })
}
