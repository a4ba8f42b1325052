//! ACLs, users and quotas in gRPC messages.

use super::pb::admin::v1 as wire;
use crate::error::{ApiError, ErrorCode};
use access::quotas::{Entity, Name, QuotaKind};
use access::scram::{Credential, ScramMechanism};
use access::{Acl, AclFilter, Effect, NameMatch, Operation, Pattern, PatternType, ResourceType};
use std::fmt;

/// How an [`AclFilter`] asks for every pattern that stands for a resource of its name.
const MATCH: &str = "match";

fn invalid(field: &str, value: &str, limit: impl fmt::Display) -> ApiError {
    ApiError::bad(ErrorCode::InvalidRequest, field, value, limit)
}

/// Finds the item of `all` that has this name.
fn named<T: Copy>(field: &str, text: &str, all: &[T], name: fn(T) -> &'static str) -> Result<T, ApiError> {
    let known = all.iter().copied().find(|one| name(*one) == text);
    known.ok_or_else(|| invalid(field, text, all.iter().map(|one| name(*one)).collect::<Vec<_>>().join(", ")))
}

/// Reads a field that may be empty.
fn optional<T>(text: &str, read: impl FnOnce(&str) -> Result<T, ApiError>) -> Result<Option<T>, ApiError> {
    if text.is_empty() { Ok(None) } else { read(text).map(Some) }
}

fn resource(text: &str) -> Result<ResourceType, ApiError> {
    named("resource", text, ResourceType::ALL, ResourceType::name)
}

fn pattern_type(text: &str) -> Result<PatternType, ApiError> {
    named("pattern", text, PatternType::ALL, PatternType::name)
}

fn operation(text: &str) -> Result<Operation, ApiError> {
    named("operation", text, Operation::ALL, Operation::name)
}

fn effect(text: &str) -> Result<Effect, ApiError> {
    named("effect", text, Effect::ALL, Effect::name)
}

fn parsed<T: std::str::FromStr<Err: fmt::Display>>(field: &str, text: &str) -> Result<T, ApiError> {
    text.parse().map_err(|error: T::Err| invalid(field, text, error))
}

impl From<&Acl> for wire::Acl {
    fn from(acl: &Acl) -> Self {
        Self {
            resource: acl.pattern.resource.name().to_owned(),
            pattern: acl.pattern.kind.name().to_owned(),
            name: acl.pattern.name.clone(),
            principal: acl.principal.to_string(),
            host: acl.host.to_string(),
            operation: acl.operation.name().to_owned(),
            effect: acl.effect.name().to_owned(),
        }
    }
}

/// Reads an ACL. Errors: `InvalidRequest`, with the field.
pub fn acl(acl: &wire::Acl) -> Result<Acl, ApiError> {
    let pattern =
        Pattern { resource: resource(&acl.resource)?, kind: pattern_type(&acl.pattern)?, name: acl.name.clone() };
    let read = Acl {
        pattern,
        principal: parsed("principal", &acl.principal)?,
        host: parsed("host", &acl.host)?,
        operation: operation(&acl.operation)?,
        effect: effect(&acl.effect)?,
    };
    read.check().map_err(|error| invalid("name", &acl.name, error))?;
    Ok(read)
}

impl From<&AclFilter> for wire::AclFilter {
    fn from(filter: &AclFilter) -> Self {
        let text = |name: Option<&str>| name.unwrap_or_default().to_owned();
        let pattern = match filter.matching {
            NameMatch::SamePattern => "",
            NameMatch::SamePatternOf(kind) => kind.name(),
            NameMatch::Resource => MATCH,
        };
        Self {
            resource: text(filter.resource.map(ResourceType::name)),
            pattern: pattern.to_owned(),
            name: text(filter.name.as_deref()),
            principal: filter.principal.as_ref().map(ToString::to_string).unwrap_or_default(),
            host: filter.host.map(|host| host.to_string()).unwrap_or_default(),
            operation: text(filter.operation.map(Operation::name)),
            effect: text(filter.effect.map(Effect::name)),
        }
    }
}

/// Reads a filter. Errors: `InvalidRequest`, with the field.
pub fn acl_filter(filter: &wire::AclFilter) -> Result<AclFilter, ApiError> {
    Ok(AclFilter {
        resource: optional(&filter.resource, resource)?,
        matching: match filter.pattern.as_str() {
            "" => NameMatch::SamePattern,
            MATCH => NameMatch::Resource,
            kind => NameMatch::SamePatternOf(pattern_type(kind)?),
        },
        name: Some(filter.name.clone()).filter(|name| !name.is_empty()),
        principal: optional(&filter.principal, |text| parsed("principal", text))?,
        host: optional(&filter.host, |text| parsed("host", text))?,
        operation: optional(&filter.operation, operation)?,
        effect: optional(&filter.effect, effect)?,
    })
}

/// Omits the keys, which would let others guess the password or impersonate the cluster.
impl fmt::Debug for wire::Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { user, mechanism, iterations, .. } = self;
        let mut shown = f.debug_struct("Credential");
        shown.field("user", user).field("mechanism", mechanism).field("iterations", iterations).finish_non_exhaustive()
    }
}

/// A user's credential as a request sets it.
pub fn credential_wire(user: &str, credential: &Credential) -> wire::Credential {
    let [stored_key, server_key] = credential.keys().map(|key| key.to_vec().into());
    let salt = credential.salt().to_vec().into();
    wire::Credential { salt, stored_key, server_key, ..described_credential(user, credential) }
}

/// A user's credential without its salt and keys, for descriptions.
pub fn described_credential(user: &str, credential: &Credential) -> wire::Credential {
    wire::Credential {
        user: user.to_owned(),
        mechanism: credential.mechanism().name().to_owned(),
        iterations: credential.iterations().get(),
        ..Default::default()
    }
}

/// Reads the name of a mechanism. Errors: `InvalidRequest`.
pub fn mechanism(text: &str) -> Result<ScramMechanism, ApiError> {
    named("mechanism", text, &ScramMechanism::ALL, ScramMechanism::name)
}

/// Reads a credential that a request sets. Errors: `InvalidRequest`, with the field and no secret.
pub fn credential(credential: &wire::Credential) -> Result<Credential, ApiError> {
    let keys = [credential.stored_key.to_vec(), credential.server_key.to_vec()];
    let (mechanism, salt) = (mechanism(&credential.mechanism)?, credential.salt.to_vec());
    let read = Credential::stored(mechanism, credential.iterations.into(), salt, keys);
    read.map_err(|error| invalid("credential", &credential.user, error))
}

fn quota_name(text: &str) -> Name {
    if text.is_empty() { Name::Default } else { Name::Only(text.to_owned()) }
}

fn name_text(name: &Name) -> String {
    match name {
        Name::Default => String::new(),
        Name::Only(name) => name.clone(),
    }
}

/// Whom a quota is for, and what it limits. Errors: `InvalidRequest`, with the field.
pub fn quota_key(quota: &wire::Quota) -> Result<(Entity, QuotaKind), ApiError> {
    let entity = quota.entity.clone().unwrap_or_default();
    let address = |text: String| match quota_name(&text) {
        Name::Only(text) => Name::address(&text).map_err(|error| invalid("address", &text, error)),
        default => Ok(default),
    };
    let entity = Entity {
        user: entity.user.as_deref().map(quota_name),
        client_id: entity.client_id.as_deref().map(quota_name),
        address: entity.address.map(address).transpose()?,
    };
    Ok((entity, named("kind", &quota.kind, &QuotaKind::ALL, QuotaKind::name)?))
}

/// A quota as it is sent.
pub fn quota_wire(entity: &Entity, kind: QuotaKind, value: f64) -> wire::Quota {
    let entity = wire::QuotaEntity {
        user: entity.user.as_ref().map(name_text),
        client_id: entity.client_id.as_ref().map(name_text),
        address: entity.address.as_ref().map(name_text),
    };
    wire::Quota { entity: Some(entity), kind: kind.name().to_owned(), value }
}

#[cfg(test)]
mod tests {
    use super::*;
    use access::{Host, Principal};

    #[test]
    fn acls_filters_and_quotas_are_the_same_after_they_were_sent() {
        for (resource, operation) in ResourceType::ALL.iter().zip(Operation::ALL) {
            for (kind, effect) in PatternType::ALL.iter().zip(Effect::ALL) {
                let pattern = Pattern { resource: *resource, kind: *kind, name: "kafka-cluster".to_owned() };
                let (principal, host) = (Principal::user("a,b"), Host::Any);
                let sent = Acl { pattern, principal, host, operation: *operation, effect: *effect };
                let read = acl(&(&sent).into());
                match kind {
                    PatternType::Literal => assert_eq!(read, Ok(sent)),
                    PatternType::Prefixed => assert!(read.is_ok() || *resource == ResourceType::Cluster),
                }
            }
        }
        for matching in [NameMatch::SamePattern, NameMatch::Resource, NameMatch::SamePatternOf(PatternType::Prefixed)] {
            let filter = AclFilter { matching, principal: Some(Principal::everyone()), ..AclFilter::default() };
            assert_eq!(acl_filter(&(&filter).into()), Ok(filter));
        }
        let entity = Entity { user: Some(Name::Default), client_id: Some(Name::Only("c".to_owned())), address: None };
        for kind in QuotaKind::ALL {
            assert_eq!(quota_key(&quota_wire(&entity, kind, 1.0)), Ok((entity.clone(), kind)));
        }
    }

    #[test]
    fn errors_name_field_value_and_what_is_allowed() {
        let error = acl(&wire::Acl { resource: "topics".to_owned(), ..Default::default() }).expect_err("no such type");
        assert_eq!((error.field.as_str(), error.value.as_str()), ("resource", "topics"));
        assert!(error.limit.starts_with("topic, group, cluster"), "{error}");
        let filter = wire::AclFilter { host: "localhost".to_owned(), ..Default::default() };
        assert_eq!(acl_filter(&filter).expect_err("no address").field, "host");
    }

    #[test]
    fn a_credential_that_is_logged_does_not_show_its_keys() {
        let credential =
            wire::Credential { user: "ann".to_owned(), stored_key: vec![77; 32].into(), ..Default::default() };
        let shown = format!("{credential:?}");
        assert!(shown.contains("ann") && !shown.contains("77") && !shown.contains('M'), "{shown}");
    }
}
