//! Commands that change users, ACLs and quotas. They are idempotent: asking for something that already exists changes nothing.

use super::upgrade;
use crate::decide::{Decide, Deciding, decide_or_validate, position};
use access::limits::{ACLS_MAX, PRINCIPAL_BYTES_MAX, QUOTAS_MAX, USERS_MAX};
use access::quotas::{EntityFilter, QuotaKind};
use access::{Access, Acl, AclFilter, Change};
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::configs::SUPER_USERS;
use protocol::metadata::draft::Draft;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::Fact;
use protocol::rpc::access as convert;
use protocol::rpc::pb::admin::v1 as wire;

fn push(draft: &mut Draft<MetadataImage>, change: Change) {
    draft.push(Fact::AccessChanged(change));
}

/// Refuses a change that would take the cluster's total above its limit.
fn check_cluster_limit(field: &str, count: usize, limit: usize) -> Result<(), ApiError> {
    if count <= limit {
        return Ok(());
    }
    Err(ApiError::bad(ErrorCode::InvalidRequest, field, count, format!("at most {limit} in a cluster")))
}

/// Refuses to leave a cluster without anybody who can change its ACLs.
pub(crate) fn check_super_users(image: &MetadataImage) -> Result<(), ApiError> {
    let authorizer = &image.access.authorizer;
    if authorizer.is_open || !authorizer.super_users.is_empty() {
        return Ok(());
    }
    let limit = "at least one user while authorization.enable is true: nobody else could repair the ACLs";
    Err(ApiError::bad(ErrorCode::RefusedBySafetyRule, SUPER_USERS, "nobody", limit))
}

fn matching(access: &Access, filter: &AclFilter) -> Vec<Acl> {
    access.authorizer.acls.iter().filter(|acl| filter.matches(acl)).collect()
}

fn alter_acls(
    draft: &mut Draft<MetadataImage>,
    add: &[Acl],
    remove: &[AclFilter],
) -> Result<Vec<wire::RemovedAcls>, ApiError> {
    let mut removed = Vec::with_capacity(remove.len());
    for filter in remove {
        let acls = matching(&draft.state().access, filter);
        removed.push(wire::RemovedAcls { acls: acls.iter().map(Into::into).collect() });
        acls.into_iter().for_each(|acl| push(draft, Change::AclRemoved(acl)));
    }
    for acl in add {
        if !draft.state().access.authorizer.acls.contains(acl) {
            push(draft, Change::AclAdded(acl.clone()));
        }
    }
    check_cluster_limit("acls", draft.state().access.authorizer.acls.len(), ACLS_MAX)?;
    Ok(removed)
}

impl Decide for wire::AlterAclsRequest {
    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::AlterAclsResponse, ApiError> {
        upgrade::require(on.draft.state(), Feature::AccessControl, "ACLs")?;
        let add: Vec<Acl> = self.add.iter().map(convert::acl).collect::<Result<_, _>>()?;
        let remove: Vec<AclFilter> = self.remove.iter().map(convert::acl_filter).collect::<Result<_, _>>()?;
        let removed = decide_or_validate(on.draft, self.validate_only, |draft| alter_acls(draft, &add, &remove))?;
        Ok(wire::AlterAclsResponse { batch_no: position(on.draft).0, removed })
    }
}

impl Decide for wire::AlterUsersRequest {
    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::AlterUsersResponse, ApiError> {
        upgrade::require(on.draft.state(), Feature::AccessControl, "users")?;
        for wire::Credential { user, mechanism, .. } in &self.remove {
            let mechanism = (!mechanism.is_empty()).then(|| convert::mechanism(mechanism)).transpose()?;
            let credentials = on.draft.state().access.credentials.of(user);
            let named = credentials.iter().map(|credential| credential.mechanism());
            let named: Vec<_> = named.filter(|known| mechanism.is_none_or(|wanted| wanted == *known)).collect();
            if named.is_empty() {
                return Err(ApiError::bad(
                    ErrorCode::UnknownUser,
                    "user",
                    user,
                    "a user who has a password for this mechanism",
                ));
            }
            named.into_iter().for_each(|mechanism| {
                push(on.draft, Change::CredentialRemoved { user: user.clone(), mechanism });
            });
        }
        for set in &self.set {
            let (user, credential) = (set.user.clone(), convert::credential(set)?);
            if !(1..=PRINCIPAL_BYTES_MAX).contains(&user.len()) {
                let limit = format!("1 to {PRINCIPAL_BYTES_MAX} bytes");
                return Err(ApiError::bad(ErrorCode::InvalidRequest, "user", format!("{} bytes", user.len()), limit));
            }
            if on.draft.state().access.credentials.secret().0.is_empty() {
                push(on.draft, Change::SecretChosen(on.request.secret.clone()));
            }
            push(on.draft, Change::CredentialSet { user, credential });
        }
        check_cluster_limit("users", on.draft.state().access.credentials.len(), USERS_MAX)?;
        Ok(wire::AlterUsersResponse { batch_no: position(on.draft).0 })
    }
}

fn alter_quotas(draft: &mut Draft<MetadataImage>, request: &wire::AlterQuotasRequest) -> Result<(), ApiError> {
    for quota in &request.remove {
        let (entity, kind) = convert::quota_key(quota)?;
        if draft.state().access.quotas.get(&entity, kind).is_some() {
            push(draft, Change::QuotaRemoved { entity, kind });
        }
    }
    for quota in &request.set {
        let ((entity, kind), value) = (convert::quota_key(quota)?, quota.value);
        if kind == QuotaKind::Mutations {
            upgrade::require(draft.state(), Feature::MutationQuota, kind.name())?;
        }
        entity.check(kind, value).map_err(|error| {
            ApiError::bad(ErrorCode::InvalidRequest, "quota", format!("{} {value}", kind.name()), error)
        })?;
        if draft.state().access.quotas.get(&entity, kind) != Some(value) {
            push(draft, Change::QuotaSet { entity, kind, value });
        }
    }
    check_cluster_limit("quotas", draft.state().access.quotas.len(), QUOTAS_MAX)
}

impl Decide for wire::AlterQuotasRequest {
    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::AlterQuotasResponse, ApiError> {
        upgrade::require(on.draft.state(), Feature::AccessControl, "quotas")?;
        decide_or_validate(on.draft, self.validate_only, |draft| alter_quotas(draft, self))?;
        Ok(wire::AlterQuotasResponse { batch_no: position(on.draft).0 })
    }
}

impl Decide for wire::DescribeAccessRequest {
    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::DescribeAccessResponse, ApiError> {
        let access = &on.draft.state().access;
        let filter = self.acls.as_ref().map(convert::acl_filter).transpose()?;
        let acls = filter.map(|filter| matching(access, &filter)).unwrap_or_default();
        let users = access.credentials.iter().filter(|_| self.users).flat_map(|(user, credentials)| {
            credentials.iter().map(move |credential| convert::described_credential(user, credential))
        });
        let quotas = access.quotas.find(&EntityFilter::default()).into_iter().filter(|_| self.quotas);
        let quotas = quotas.flat_map(|(entity, values)| {
            values.into_iter().map(move |(kind, value)| convert::quota_wire(&entity, kind, value))
        });
        Ok(wire::DescribeAccessResponse {
            acls: acls.iter().map(Into::into).collect(),
            users: users.collect(),
            quotas: quotas.collect(),
            batch_no: position(on.draft).0,
        })
    }
}

#[cfg(test)]
mod tests;
