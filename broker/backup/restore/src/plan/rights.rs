//! Plans the restore of passwords, quotas and ACLs. What is new since the cut is shown and kept.

use access::quotas::{Entity, QuotaKind};
use access::{Acl, Effect, Principal, ResourceType};
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::links::Patterns;
use protocol::rpc::access as convert;
use protocol::rpc::commands::AdminCommand;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::pb::archive::v1::Catalog;
use protocol::rpc::pb::backup::v1::RestoreBackupRequest;
use std::collections::{BTreeMap, BTreeSet};

use super::draft::Draft;
use crate::limits::RULES_PER_COMMAND;

pub(super) fn damaged(error: ApiError) -> ApiError {
    let message = format!("the backup's catalog has a rule that this program does not understand: {}", error.message);
    ApiError { code: ErrorCode::BackupDamaged, message, ..error }
}

fn some(text: &str) -> Option<String> {
    Some(text.to_owned())
}

/// Whether a user's passwords stay as they are, so that the operators of this cluster are not locked out.
fn is_protected(draft: &Draft<'_>, user: &str) -> bool {
    let (access, principal) = (&draft.image.access, Principal::user(user));
    let is_operator = draft.is_whole && access.authorizer.super_users.contains(&principal);
    (is_operator || principal == draft.asker.principal) && !access.credentials.of(user).is_empty()
}

pub(super) fn users(draft: &mut Draft<'_>, catalog: &Catalog, request: &RestoreBackupRequest) -> Result<(), ApiError> {
    let patterns = Patterns(if draft.is_whole { vec!["*".to_owned()] } else { request.users.clone() });
    let (image, mut set, mut known) = (draft.image, Vec::new(), BTreeSet::new());
    for then in catalog.credentials.iter().filter(|then| patterns.matches(&then.user)) {
        let (user, credential) = (then.user.as_str(), convert::credential(then).map_err(damaged)?);
        known.insert((user, credential.mechanism().name()));
        let now = image.access.credentials.of(user).iter().find(|now| now.mechanism() == credential.mechanism());
        if now == Some(&credential) {
            continue;
        }
        let is_kept = is_protected(draft, user);
        if is_kept {
            draft.report.warn_of(user, "so that you are not locked out, these users keep their present passwords");
        } else {
            if image.access.authorizer.super_users.contains(&Principal::user(user)) {
                draft.cluster.expect_super_user(&format!("change the password of the super user {user}"))?;
            }
            set.push(then.clone());
        }
        let values = [now.and_then(|_| some("another password")), some("a password")];
        draft.report.differ("user", format!("{user} ({})", then.mechanism), values, is_kept);
    }
    for (user, credentials) in image.access.credentials.iter().filter(|(user, _)| patterns.matches(user)) {
        let mechanisms = credentials.iter().map(|credential| credential.mechanism().name());
        for mechanism in mechanisms.filter(|mechanism| !known.contains(&(user, *mechanism))) {
            draft.report.differ("user", format!("{user} ({mechanism})"), [some("a password"), None], true);
        }
    }
    let commands = set.chunks(RULES_PER_COMMAND);
    draft.add_stage(
        commands.map(|set| wire::AlterUsersRequest { set: set.to_vec(), remove: Vec::new() }.into()).collect(),
    );
    Ok(())
}

pub(super) fn quota_text(entity: &Entity, kind: QuotaKind) -> String {
    let wire::QuotaEntity { user, client_id, address } =
        convert::quota_wire(entity, kind, 0.0).entity.unwrap_or_default();
    let part = |(what, name): (&str, Option<String>)| {
        name.map(|name| if name.is_empty() { format!("any {what}") } else { format!("{what} {name}") })
    };
    let parts: Vec<_> =
        [("user", user), ("client", client_id), ("address", address)].into_iter().filter_map(part).collect();
    format!("{}: {}", parts.join(", "), kind.name())
}

fn changed_quotas(draft: &mut Draft<'_>, catalog: &Catalog) -> Result<Vec<wire::Quota>, ApiError> {
    let (image, mut set, mut known) = (draft.image, Vec::new(), BTreeSet::new());
    for then in &catalog.quotas {
        let (entity, kind) = convert::quota_key(then).map_err(damaged)?;
        let now = image.access.quotas.get(&entity, kind);
        if now != Some(then.value) {
            let values = [now.map(|now| now.to_string()), Some(then.value.to_string())];
            draft.report.differ("quota", quota_text(&entity, kind), values, false);
            set.push(then.clone());
        }
        known.insert((entity, kind.name()));
    }
    for (kind, entity, now) in image.access.quotas.iter() {
        if !known.contains(&(entity.clone(), kind.name())) {
            draft.report.differ("quota", quota_text(entity, kind), [Some(now.to_string()), None], true);
        }
    }
    Ok(set)
}

pub(super) async fn quotas(
    draft: &mut Draft<'_>,
    catalog: &Catalog,
    request: &RestoreBackupRequest,
) -> Result<(), ApiError> {
    if !draft.is_whole && !request.quotas {
        return Ok(());
    }
    let (changed, mut commands) = (changed_quotas(draft, catalog)?, Vec::new());
    for set in changed.chunks(RULES_PER_COMMAND) {
        let command = wire::AlterQuotasRequest { set: set.to_vec(), ..Default::default() };
        draft.try_out(wire::AlterQuotasRequest { validate_only: true, ..command.clone() }.into()).await?;
        commands.push(command.into());
    }
    draft.add_stage(commands);
    Ok(())
}

pub(super) fn acl_text(acl: &Acl) -> String {
    let wire::Acl { resource, pattern, name, principal, host, operation, effect } = wire::Acl::from(acl);
    format!("{effect} {principal} from {host} to {operation} {resource} {name} ({pattern})")
}

/// The ACLs that are missing: those that deny, those that close the cluster, and those that allow.
///
/// Under `allow.everyone.if.no.acl.found`, a denial on the cluster also closes that to the caller, unless the permissions come with it.
fn missing_acls(draft: &mut Draft<'_>, catalog: &Catalog) -> Result<[Vec<wire::Acl>; 3], ApiError> {
    let (image, mut then) = (draft.image, BTreeMap::new());
    for acl in &catalog.acls {
        let acl = convert::acl(acl).map_err(damaged)?;
        then.insert(acl_text(&acl), acl);
    }
    let (here, is_on_cluster) = (&image.access.authorizer, |acl: &Acl| acl.pattern.resource == ResourceType::Cluster);
    let closes_cluster = here.allows_without_acl
        && then.values().any(|acl| is_on_cluster(acl) && acl.effect == Effect::Deny && !here.acls.contains(acl));
    let (mut denying, mut closing, mut allowing) = (Vec::new(), Vec::new(), Vec::new());
    for (text, acl) in then.iter().filter(|(_, acl)| !here.acls.contains(acl)) {
        draft.report.differ("acl", text.clone(), [None, some("present")], false);
        let list = match acl.effect {
            _ if closes_cluster && is_on_cluster(acl) => &mut closing,
            Effect::Deny => &mut denying,
            Effect::Allow => &mut allowing,
        };
        list.push(wire::Acl::from(acl));
    }
    for text in image.access.authorizer.acls.iter().map(|acl| acl_text(&acl)).filter(|text| !then.contains_key(text)) {
        draft.report.differ("acl", text, [some("present"), None], true);
    }
    Ok([denying, closing, allowing])
}

/// Denials go before all other stages, so that no user gets a password back without them.
pub(super) async fn acls(
    draft: &mut Draft<'_>,
    catalog: &Catalog,
    request: &RestoreBackupRequest,
) -> Result<(), ApiError> {
    if !draft.is_whole && !request.acls {
        return Ok(());
    }
    let [denying, closing, allowing] = missing_acls(draft, catalog)?;
    let mut first = acl_stages(draft, &denying).await?;
    first.extend(acl_stages(draft, &closing).await?);
    let last = acl_stages(draft, &allowing).await?;
    draft.stages = first.into_iter().chain(std::mem::take(&mut draft.stages)).chain(last).collect();
    Ok(())
}

async fn acl_stages(draft: &Draft<'_>, acls: &[wire::Acl]) -> Result<Vec<Vec<AdminCommand>>, ApiError> {
    let mut stages = Vec::new();
    for add in acls.chunks(RULES_PER_COMMAND) {
        let command = wire::AlterAclsRequest { add: add.to_vec(), ..Default::default() };
        draft.try_out(wire::AlterAclsRequest { validate_only: true, ..command.clone() }.into()).await?;
        stages.push(vec![command.into()]);
    }
    Ok(stages)
}
