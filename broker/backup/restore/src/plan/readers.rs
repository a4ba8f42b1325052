//! Compares who may read a restored topic with who may read its original.
//!
//! A plan that gives a topic more readers is refused, unless the operator accepts that. What an operator has allowed on the original's
//! own name since the cut only gets a warning, as long as the cluster can tell that it was not meant for another topic of that name.

use access::{Acl, Acls, Authorizer, ResourceType};
use protocol::cluster_id::kafka_form;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::TopicId;
use protocol::metadata::configs::{ALLOW_WITHOUT_ACL, AUTHORIZATION, SUPER_USERS};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::access as convert;
use protocol::rpc::pb::backup::v1::RestoreBackupRequest;

use super::choice::Found;
use super::configs::of_cluster;
use super::draft::Draft;
use super::fitting::{Values, in_force};
use super::rights::damaged;

fn authorizer(settings: &Values, acls: Acls) -> Result<Authorizer, ApiError> {
    let layers = [settings];
    let users = in_force(SUPER_USERS, &layers);
    let super_users = access::super_users(users)
        .map_err(|error| ApiError::bad(ErrorCode::BackupDamaged, SUPER_USERS, users, error))?;
    Ok(Authorizer {
        acls,
        super_users: super_users.into(),
        is_open: in_force(AUTHORIZATION, &layers) != "true",
        allows_without_acl: in_force(ALLOW_WITHOUT_ACL, &layers) == "true",
    })
}

/// Whether today's ACLs on `name` are those of the topic `id`: it has that name, or is deleted and has no known namesake.
fn keeps_name(image: &MetadataImage, id: TopicId, name: &str) -> bool {
    let mut others = image.topics.iter().filter(|other| other.id != id && !image.backup.is_restoring(other.id));
    let original = image.topics.get(id).filter(|original| original.name == name);
    original.is_some_and(|original| original.is_live() || others.all(|other| other.name != name))
}

/// Judges the topics that the plan creates. That includes a plan which continues a restore: the metadata has only the number of the
/// topics that are still to come, so this request chooses them and their names.
pub(super) fn check(
    draft: &mut Draft<'_>,
    found: &Found,
    request: &RestoreBackupRequest,
    restores_acls: bool,
) -> Result<(), ApiError> {
    let (state, mut acls) = (&found.chosen.state, draft.image.access.authorizer.acls.clone());
    let stored: Vec<Acl> = state.catalog().acls.iter().map(convert::acl).collect::<Result<_, _>>().map_err(damaged)?;
    if restores_acls {
        stored.iter().for_each(|acl| _ = acls.insert(acl));
    }
    let (then, after) =
        (authorizer(&of_cluster(state.catalog()), stored.iter().collect())?, authorizer(&draft.settings, acls)?);
    let is_same_cluster =
        found.is_own || found.archive.history().cluster_id == kafka_form(draft.image.cluster.cluster_id);
    for (id, topic, name) in found.names.iter().filter_map(|(id, name)| Some((*id, state.topic(*id)?, name))) {
        if draft.image.topics.by_name(name).is_some_and(|here| draft.image.backup.is_restoring(here.id)) {
            continue;
        }
        let former = &topic.name;
        let is_restricted = topic.has_suspended_rights || (is_same_cluster && draft.image.has_suspended_rights(former));
        if is_restricted && !request.allow_wider_access {
            let limit = format!(
                "a topic whose readers can be compared, but a link has suspended rights on {former}, and they would count for \
                 {name}; check its ACLs, and add --allow-wider-access"
            );
            return Err(ApiError::bad(ErrorCode::RefusedBySafetyRule, "topic", name, limit));
        }
        let by_new_name = after.excess_reader(name, &after, former).filter(|_| is_same_cluster);
        let is_wider_by_name = by_new_name.is_some();
        let Some(excess) = by_new_name.or_else(|| after.excess_reader(name, &then, former)) else { continue };
        if after.is_open {
            if !request.allow_wider_access {
                let limit = format!(
                    "true, because {former} was closed at the cut and everybody could read it here; switch it on and log in as a \
                     super user, or add --allow-wider-access"
                );
                return Err(ApiError::bad(ErrorCode::RefusedBySafetyRule, AUTHORIZATION, "false", limit));
            }
            let warning = "authorization is off here, so everybody may read topics that were closed at the cut";
            draft.report.warn_of(name, warning);
            continue;
        }
        let lacks_acls = after.allows_without_acl && !after.acls.covers(ResourceType::Topic, name);
        let is_granted_since =
            is_same_cluster && !is_wider_by_name && !lacks_acls && keeps_name(draft.image, id, former);
        if !is_granted_since && !request.allow_wider_access {
            let or_restore = if lacks_acls && name == former { " restore them with --acls," } else { "" };
            let limit = format!(
                "a name with no more readers than the original {former}, but {excess} {name}; set its ACLs first,{or_restore} or add \
                 --allow-wider-access"
            );
            return Err(ApiError::bad(ErrorCode::RefusedBySafetyRule, "topic", name, limit));
        }
        draft.report.warn_of(&format!("{excess} {name}"), "this cluster allows what the original has refused");
    }
    Ok(())
}
