//! Applies the users, ACLs, quotas and group configs that a mirror copies.
//!
//! The coordinator chooses them. They began in another cluster, so this checks once more that none touches a super user, the cluster as a
//! whole, or a user or group outside the link.

use crate::decide::{Decide, Deciding};
use access::{Principal, ResourceType};
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::Link;
use protocol::rpc::pb::admin::v1 as wire;

pub(super) fn mirror(on: &mut Deciding<'_>, link: &Link, request: &wire::MirrorAccess) -> Result<(), ApiError> {
    check(on.draft.state(), link, request)?;
    if let Some(users) = &request.users {
        users.decide(on)?;
    }
    if let Some(acls) = &request.acls {
        acls.decide(on)?;
    }
    if let Some(quotas) = &request.quotas {
        quotas.decide(on)?;
    }
    request.group_configs.iter().try_for_each(|configs| configs.decide(on).map(drop))
}

fn check(image: &MetadataImage, link: &Link, request: &wire::MirrorAccess) -> Result<(), ApiError> {
    let outside = |field: &str, value: &str| {
        let limit = format!("what belongs to link {}, and no super user", link.name);
        Err(ApiError::bad(ErrorCode::RefusedBySafetyRule, field, value, limit))
    };
    let credentials = request.users.iter().flat_map(|users| users.set.iter().chain(&users.remove));
    let quotas = request.quotas.iter().flat_map(|quotas| quotas.set.iter().chain(&quotas.remove));
    let of_quotas =
        quotas.map(|quota| quota.entity.as_ref().and_then(|entity| entity.user.as_deref()).unwrap_or_default());
    for user in credentials.map(|credential| credential.user.as_str()).chain(of_quotas) {
        let is_super = image.access.authorizer.super_users.contains(&Principal::user(user));
        if user.is_empty() || is_super || !link.terms.users.matches(user) {
            return outside("user", user);
        }
    }
    let added = request.acls.iter().flat_map(|acls| &acls.add).map(|acl| (&acl.resource, &acl.name));
    let removed = request.acls.iter().flat_map(|acls| &acls.remove).map(|filter| (&filter.resource, &filter.name));
    let terms = &link.terms;
    let lists = [
        (ResourceType::Topic, &terms.topics),
        (ResourceType::Group, &terms.groups),
        (ResourceType::TransactionalId, &terms.transactional_ids),
        (ResourceType::User, &terms.users),
    ];
    for (resource, name) in added.chain(removed) {
        if !lists.iter().any(|(kind, patterns)| kind.name() == resource.as_str() && patterns.matches(name)) {
            return outside("acl", &format!("{resource} {name}"));
        }
    }
    let is_of_link = |configs: &&wire::AlterConfigsRequest| {
        configs.kind == i32::from(wire::ResourceKind::ResourceGroup) && terms.groups.matches(&configs.name)
    };
    request
        .group_configs
        .iter()
        .find(|configs| !is_of_link(configs))
        .map_or(Ok(()), |configs| outside("group", &configs.name))
}
