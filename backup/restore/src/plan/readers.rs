//! Compares who may read a restored topic with who may read its original.
//!
//! A plan is refused if a closed topic would be open for want of ACLs, or if another name gives it more readers. What
//! an operator has allowed on its own name since the cut, or in another cluster, is a warning: it is usually meant, and must not hold up a recovery.

use access::{Acl, Acls, Authorizer, ResourceType};
use protocol::cluster_id::kafka_form;
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::configs::{ALLOW_WITHOUT_ACL, AUTHORIZATION, SUPER_USERS};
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

pub(super) fn check(draft: &mut Draft<'_>, found: &Found, request: &RestoreBackupRequest) -> Result<(), ApiError> {
    let (state, mut acls) = (&found.chosen.state, draft.image.access.authorizer.acls.clone());
    let stored: Vec<Acl> = state.catalog().acls.iter().map(convert::acl).collect::<Result<_, _>>().map_err(damaged)?;
    if draft.is_whole || request.acls {
        stored.iter().for_each(|acl| _ = acls.insert(acl));
    }
    let (then, after) =
        (authorizer(&of_cluster(state.catalog()), stored.iter().collect())?, authorizer(&draft.settings, acls)?);
    let is_same_cluster =
        found.is_own || found.archive.history().cluster_id == kafka_form(draft.image.cluster.cluster_id);
    for (former, name) in found.names.iter().filter_map(|(id, name)| Some((&state.topic(*id)?.name, name))) {
        let refuse = |why: String| {
            let limit = format!("a name with no more readers than the original {former}, but {why}");
            Err(ApiError::bad(ErrorCode::RefusedBySafetyRule, "topic", name, limit))
        };
        if is_same_cluster
            && name != former
            && let Some(excess) = after.excess_reader(name, &after, former)
        {
            return refuse(format!("{excess} {name}; set its ACLs first"));
        }
        let Some(excess) = after.excess_reader(name, &then, former) else { continue };
        if after.is_open {
            draft
                .report
                .warn_of(name, "authorization is off here, so everybody may read topics that were closed at the cut");
        } else if after.allows_without_acl && !after.acls.covers(ResourceType::Topic, name) {
            return refuse(format!(
                "{name} has no ACL and {ALLOW_WITHOUT_ACL} is true; set its ACLs first, or add --acls"
            ));
        } else if !is_same_cluster && name != former {
            return refuse(format!("{excess} {name}; set its ACLs first"));
        } else {
            draft.report.warn_of(&format!("{excess} {name}"), "this cluster's ACLs allow what was refused at the cut");
        }
    }
    Ok(())
}
