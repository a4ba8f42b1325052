//! ACLs, users and quotas, as Kafka's tools describe and change them. Changes are commands for the active controller.

use ::access::limits::{QUOTAS_MAX, USERS_MAX};
use ::access::quotas::{Entity, EntityFilter, Name, NameFilter, QuotaKind};
use ::access::scram::{Credential, ScramMechanism};
use ::access::{Acl, AclFilter, Effect, NameMatch, Operation, Pattern, PatternType, ResourceType};
use ::kafka::error::KafkaError;
use ::kafka::messages::{
    AclCreation, AclCreationResult, AclDescription, AlterClientQuotasEntry, AlterClientQuotasRequest,
    AlterClientQuotasResponse, AlterClientQuotasResult, AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult, CreateAclsRequest, CreateAclsResponse,
    CredentialInfo, DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest,
    DeleteAclsResponse, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult, DescribedClientQuotas, QuotaEntityData, QuotaFilterComponent, QuotaValueData,
    ScramCredentialUpsertion,
};
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::features::Feature;
use protocol::rpc::access as convert;
use protocol::rpc::pb::admin::v1 as admin;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::topics::{outcome, repeated};
use crate::service::{Asked, Service};
use broker_requests::limits::APPLIED_EVERYWHERE_MS_MAX;

/// The code for ANY in ACL filters.
const ANY: i8 = 1;

fn invalid(field: &str, value: impl std::fmt::Display, limit: impl std::fmt::Display) -> ApiError {
    ApiError::bad(ErrorCode::InvalidRequest, field, value, limit)
}

/// Decodes an enum value of Kafka's protocol.
fn coded<T>(field: &str, code: i8, from_code: fn(i8) -> Option<T>) -> Result<T, ApiError> {
    from_code(code).ok_or_else(|| invalid(field, code, "a number that Kafka's messages define"))
}

fn optional<T>(field: &str, code: i8, from_code: fn(i8) -> Option<T>) -> Result<Option<T>, ApiError> {
    if code == ANY { Ok(None) } else { coded(field, code, from_code).map(Some) }
}

fn parsed<T: std::str::FromStr<Err: std::fmt::Display>>(field: &str, text: &str) -> Result<T, ApiError> {
    text.parse().map_err(|error: T::Err| invalid(field, text, error))
}

/// Formats a host as Java does. Kafka matches IPv6 addresses only in that form, so tools set it and expect it back.
fn host_text(host: access::Host) -> String {
    match host {
        access::Host::Address(IpAddr::V6(address)) => address.segments().map(|group| format!("{group:x}")).join(":"),
        other => other.to_string(),
    }
}

/// None: the filter names a resource, principal or host that no ACL can have, so it finds nothing, as in Kafka.
fn read_filter(filter: DeleteAclsFilter) -> Result<Option<AclFilter>, ApiError> {
    let principal = filter.principal_filter.map(|text| text.parse().ok());
    let host = filter.host_filter.map(|text| text.parse().ok());
    if principal == Some(None) || host == Some(None) {
        return Ok(None);
    }
    let (matching, name) =
        match (coded("pattern type", filter.pattern_type_filter, NameMatch::from_code)?, filter.resource_name_filter) {
            // No ACL has an empty name, and the controller would read one as "any name". Only wildcard ACLs match it.
            (NameMatch::Resource, Some(name)) if name.is_empty() => {
                (NameMatch::SamePatternOf(PatternType::Literal), Some(access::WILDCARD.to_owned()))
            }
            (_, Some(name)) if name.is_empty() => return Ok(None),
            other => other,
        };
    Ok(Some(AclFilter {
        resource: optional("resource type", filter.resource_type_filter, ResourceType::from_code)?,
        matching,
        name,
        principal: principal.flatten(),
        host: host.flatten(),
        operation: optional("operation", filter.operation, Operation::from_code)?,
        effect: optional("permission type", filter.permission_type, Effect::from_code)?,
    }))
}

pub(crate) async fn describe_acls(
    service: &Service,
    asked: &Asked,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    let filter = DeleteAclsFilter {
        resource_type_filter: request.resource_type_filter,
        resource_name_filter: request.resource_name_filter,
        pattern_type_filter: request.pattern_type_filter,
        principal_filter: request.principal_filter,
        host_filter: request.host_filter,
        operation: request.operation,
        permission_type: request.permission_type,
    };
    let found = service.context.cluster_image(&asked.caller).and_then(|image| {
        let filter = read_filter(filter)?;
        let mut resources: BTreeMap<Pattern, Vec<AclDescription>> = BTreeMap::new();
        let is_meant = |acl: &Acl| filter.as_ref().is_some_and(|filter| filter.matches(acl));
        for acl in image.access.authorizer.acls.iter().filter(is_meant) {
            resources.entry(acl.pattern).or_default().push(AclDescription {
                principal: acl.principal.to_string(),
                host: host_text(acl.host),
                operation: acl.operation.code(),
                permission_type: acl.effect.code(),
            });
        }
        Ok(resources)
    });
    let (error_code, error_message) = outcome(&found);
    let resource = |(pattern, acls): (Pattern, Vec<AclDescription>)| DescribeAclsResource {
        resource_type: pattern.resource.code(),
        resource_name: pattern.name,
        pattern_type: pattern.kind.code(),
        acls,
    };
    let resources = found.unwrap_or_default().into_iter().map(resource).collect();
    DescribeAclsResponse { error_code, error_message, resources, ..Default::default() }
}

fn read_acl(creation: &AclCreation) -> Result<Acl, ApiError> {
    let acl = Acl {
        pattern: Pattern {
            resource: coded("resource type", creation.resource_type, ResourceType::from_code)?,
            kind: coded("pattern type", creation.resource_pattern_type, PatternType::from_code)?,
            name: creation.resource_name.clone(),
        },
        principal: parsed("principal", &creation.principal)?,
        host: parsed("host", &creation.host)?,
        operation: coded("operation", creation.operation, Operation::from_code)?,
        effect: coded("permission type", creation.permission_type, Effect::from_code)?,
    };
    acl.check().map_err(|error| invalid("resource name", &creation.resource_name, error))?;
    Ok(acl)
}

/// Changes ACLs, and waits until every broker enforces the change.
async fn alter_acls(
    service: &Service,
    asked: &Asked,
    request: admin::AlterAclsRequest,
) -> Result<Vec<admin::RemovedAcls>, ApiError> {
    let altered = service.admin.execute(&asked.caller, request).await?;
    service.admin.applied_everywhere(altered.batch_no, patience()).await;
    Ok(altered.removed)
}

fn patience() -> Duration {
    Duration::from_millis(APPLIED_EVERYWHERE_MS_MAX)
}

pub(crate) async fn create_acls(service: &Service, asked: &Asked, request: CreateAclsRequest) -> CreateAclsResponse {
    let read: Vec<Result<Acl, ApiError>> = request.creations.iter().map(read_acl).collect();
    let add = read.iter().flatten().map(Into::into).collect();
    let added = alter_acls(service, asked, admin::AlterAclsRequest { add, ..Default::default() }).await.map(drop);
    let result = |read: Result<Acl, ApiError>| {
        let (error_code, error_message) = outcome(&added.clone().and(read));
        AclCreationResult { error_code, error_message }
    };
    CreateAclsResponse { results: read.into_iter().map(result).collect(), ..Default::default() }
}

fn removed_acl(acl: &admin::Acl) -> DeleteAclsMatchingAcl {
    // The controller returns ACLs that it has stored, so they always parse.
    let Ok(acl) = convert::acl(acl) else { return DeleteAclsMatchingAcl::default() };
    DeleteAclsMatchingAcl {
        resource_type: acl.pattern.resource.code(),
        resource_name: acl.pattern.name,
        pattern_type: acl.pattern.kind.code(),
        principal: acl.principal.to_string(),
        host: host_text(acl.host),
        operation: acl.operation.code(),
        permission_type: acl.effect.code(),
        ..Default::default()
    }
}

pub(crate) async fn delete_acls(service: &Service, asked: &Asked, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let read: Vec<Result<Option<AclFilter>, ApiError>> = request.filters.into_iter().map(read_filter).collect();
    let remove = read.iter().flatten().flatten().map(Into::into).collect();
    let removed = alter_acls(service, asked, admin::AlterAclsRequest { remove, ..Default::default() }).await;
    let mut by_filter = removed.as_ref().map(|removed| removed.iter()).unwrap_or_default();
    let result = |read: Result<Option<AclFilter>, ApiError>| {
        let is_sound = matches!(read, Ok(Some(_)));
        let (error_code, error_message) = outcome(&removed.as_ref().map_err(Clone::clone).and(read));
        let acls = if is_sound { by_filter.next() } else { None };
        let matching_acls = acls.iter().flat_map(|removed| &removed.acls).map(removed_acl).collect();
        DeleteAclsFilterResult { error_code, error_message, matching_acls }
    };
    DeleteAclsResponse { filter_results: read.into_iter().map(result).collect(), ..Default::default() }
}

pub(crate) async fn describe_users(
    service: &Service,
    asked: &Asked,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let image = match service.context.cluster_image(&asked.caller) {
        Ok(image) => image,
        Err(error) => {
            let (error_code, error_message) = outcome::<()>(&Err(error));
            return DescribeUserScramCredentialsResponse { error_code, error_message, ..Default::default() };
        }
    };
    let credentials = &image.access.credentials;
    let wanted = request.users.filter(|users| !users.is_empty());
    let users: Vec<String> = match wanted {
        None => credentials.iter().map(|(user, _)| user.to_owned()).collect(),
        Some(users) => users.into_iter().map(|user| user.name).collect::<BTreeSet<_>>().into_iter().collect(),
    };
    let info = |credential: &Credential| CredentialInfo {
        mechanism: credential.mechanism().code(),
        iterations: credential.iterations().get().cast_signed(),
    };
    let result = |user: String| {
        let credential_infos: Vec<_> = credentials.of(&user).iter().map(info).collect();
        if credential_infos.is_empty() {
            let (error_code, error_message) = outcome::<()>(&Err(unknown_user(&user)));
            return DescribeUserScramCredentialsResult { user, error_code, error_message, credential_infos };
        }
        DescribeUserScramCredentialsResult { user, credential_infos, ..Default::default() }
    };
    let results = users.into_iter().take(USERS_MAX).map(result).collect();
    DescribeUserScramCredentialsResponse { results, ..Default::default() }
}

fn unknown_user(user: &str) -> ApiError {
    ApiError::bad(ErrorCode::UnknownUser, "user", user, "a user with a password")
}

fn mechanism(code: i8) -> Result<ScramMechanism, ApiError> {
    let unknown =
        || ApiError::bad(ErrorCode::InvalidRequest, "mechanism", code, "1 (SCRAM-SHA-256) or 2 (SCRAM-SHA-512)");
    ScramMechanism::from_code(code).ok_or_else(unknown)
}

fn upserted(upsertion: &ScramCredentialUpsertion) -> Result<admin::Credential, KafkaError> {
    let mechanism = mechanism(upsertion.mechanism).map_err(|_| KafkaError::UnsupportedSaslMechanism)?;
    let (iterations, salt) = (upsertion.iterations.into(), upsertion.salt.to_vec());
    let credential = Credential::of_salted(mechanism, iterations, salt, &upsertion.salted_password.0);
    let credential = credential.map_err(|_| KafkaError::UnacceptableCredential)?;
    if upsertion.name.is_empty() {
        return Err(KafkaError::UnacceptableCredential);
    }
    Ok(convert::credential_wire(&upsertion.name, &credential))
}

/// Changes each user's passwords, all or none. A request may name a user once for each mechanism.
pub(crate) async fn alter_users(
    service: &Service,
    asked: &Asked,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let mut users: BTreeMap<String, Result<admin::AlterUsersRequest, KafkaError>> = BTreeMap::new();
    let mut named = BTreeSet::new();
    for deletion in request.deletions {
        let change = users.entry(deletion.name.clone()).or_insert_with(|| Ok(Default::default()));
        match (mechanism(deletion.mechanism), named.insert((deletion.name.clone(), deletion.mechanism))) {
            (Ok(mechanism), true) => {
                let mechanism = mechanism.name().to_owned();
                let removed = admin::Credential { user: deletion.name, mechanism, ..Default::default() };
                change.iter_mut().for_each(|change| change.remove.push(removed.clone()));
            }
            (Ok(_), false) => *change = Err(KafkaError::DuplicateResource),
            (Err(_), _) => *change = Err(KafkaError::UnsupportedSaslMechanism),
        }
    }
    for upsertion in request.upsertions {
        let change = users.entry(upsertion.name.clone()).or_insert_with(|| Ok(Default::default()));
        match (upserted(&upsertion), named.insert((upsertion.name, upsertion.mechanism))) {
            (Ok(set), true) => change.iter_mut().for_each(|change| change.set.push(set.clone())),
            (Ok(_), false) => *change = Err(KafkaError::DuplicateResource),
            (Err(error), _) => *change = Err(error),
        }
    }
    let may_alter = service.context.cluster_image(&asked.caller).map(|_| ());
    let (mut results, mut last) = (Vec::with_capacity(users.len()), 0);
    for (user, change) in users {
        let (error_code, error_message) = match change {
            _ if may_alter.is_err() => outcome(&may_alter),
            Err(error) => (error.code(), Some(format!("the credential of {user} cannot be used"))),
            Ok(change) => {
                let altered = service.admin.execute(&asked.caller, change).await;
                last = last.max(altered.as_ref().map_or(0, |altered| altered.batch_no));
                outcome(&altered)
            }
        };
        results.push(AlterUserScramCredentialsResult { user, error_code, error_message });
    }
    service.admin.applied_everywhere(last, patience()).await;
    AlterUserScramCredentialsResponse { results, ..Default::default() }
}

/// Kinds of entities, as messages name them.
const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const ADDRESS: &str = "ip";

fn entity_data(entity: &Entity) -> Vec<QuotaEntityData> {
    let parts = [(USER, &entity.user), (CLIENT_ID, &entity.client_id), (ADDRESS, &entity.address)];
    let named = |(kind, name): (&str, &Option<Name>)| {
        let entity_name = match name.as_ref()? {
            Name::Default => None,
            Name::Only(name) => Some(name.clone()),
        };
        Some(QuotaEntityData { entity_type: kind.to_owned(), entity_name })
    };
    parts.into_iter().filter_map(named).collect()
}

fn name(kind: &str, name: Option<&str>) -> Result<Name, ApiError> {
    match name {
        None => Ok(Name::Default),
        Some(address) if kind == ADDRESS => Name::address(address).map_err(|error| invalid("ip", address, error)),
        Some(name) => Ok(Name::Only(name.to_owned())),
    }
}

fn unknown_kind(kind: &str) -> ApiError {
    invalid("entity type", kind, format!("{USER}, {CLIENT_ID} or {ADDRESS}"))
}

fn read_entity(parts: &[QuotaEntityData]) -> Result<Entity, ApiError> {
    let mut entity = Entity::default();
    for QuotaEntityData { entity_type: kind, entity_name } in parts {
        let part = match kind.as_str() {
            USER => &mut entity.user,
            CLIENT_ID => &mut entity.client_id,
            ADDRESS => &mut entity.address,
            other => return Err(unknown_kind(other)),
        };
        if part.replace(name(kind, entity_name.as_deref())?).is_some() {
            return Err(invalid("entity type", kind, "each once"));
        }
    }
    Ok(entity)
}

fn read_entity_filter(components: &[QuotaFilterComponent], strict: bool) -> Result<EntityFilter, ApiError> {
    const EXACTLY: i8 = 0;
    const DEFAULT: i8 = 1;
    const SPECIFIED: i8 = 2;
    let mut filter = EntityFilter { strict, ..EntityFilter::default() };
    for component in components {
        let kind = component.entity_type.as_str();
        let wanted = match (component.match_type, component.matching.as_deref()) {
            (EXACTLY, Some(wanted)) => NameFilter::Exactly(name(kind, Some(wanted))?),
            (DEFAULT, _) => NameFilter::Exactly(Name::Default),
            (SPECIFIED, _) => NameFilter::Any,
            (other, _) => return Err(invalid("match type", other, "0 with a name, 1 or 2")),
        };
        let part = match kind {
            USER => &mut filter.user,
            CLIENT_ID => &mut filter.client_id,
            ADDRESS => &mut filter.address,
            other => return Err(unknown_kind(other)),
        };
        if part.replace(wanted).is_some() {
            return Err(invalid("entity type", kind, "each once"));
        }
    }
    Ok(filter)
}

pub(crate) async fn describe_quotas(
    service: &Service,
    asked: &Asked,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let found = service.context.cluster_image(&asked.caller).and_then(|image| {
        let filter = read_entity_filter(&request.components, request.strict)?;
        Ok(image.access.quotas.find(&filter))
    });
    let (error_code, error_message) = outcome(&found);
    let entry = |(entity, values): (Entity, Vec<(QuotaKind, f64)>)| {
        let value = |(kind, value): (QuotaKind, f64)| QuotaValueData { key: kind.name().to_owned(), value };
        DescribedClientQuotas { entity: entity_data(&entity), values: values.into_iter().map(value).collect() }
    };
    let entries = found.ok().map(|found| found.into_iter().take(QUOTAS_MAX).map(entry).collect());
    DescribeClientQuotasResponse { error_code, error_message, entries, ..Default::default() }
}

/// The command for one entity. It is for the controller to refuse values that make no sense.
fn quota_command(
    entry: &AlterClientQuotasEntry,
    validate_only: bool,
    metadata_version: u16,
) -> Result<admin::AlterQuotasRequest, ApiError> {
    let entity = read_entity(&entry.entity)?;
    // In the command, an empty name would mean the default entity.
    if let Some(part) = entry.entity.iter().find(|part| part.entity_name.as_deref() == Some("")) {
        return Err(invalid(&part.entity_type, "empty", "a name, or null for the default"));
    }
    if let Some(key) = repeated(entry.ops.iter().map(|op| &op.key)).first() {
        return Err(invalid("quota", key, "each once"));
    }
    let mut command = admin::AlterQuotasRequest { validate_only, ..Default::default() };
    for op in &entry.ops {
        match (QuotaKind::from_name(&op.key), op.remove) {
            // These quotas cannot be set, so there is nothing to remove. A controller that is not upgraded yet would
            // refuse the name.
            (None, true) => {}
            (Some(QuotaKind::Mutations), true) if !Feature::MutationQuota.is_allowed_at(metadata_version) => {}
            (Some(kind), true) => command.remove.push(convert::quota_wire(&entity, kind, op.value)),
            (Some(kind), false) => command.set.push(convert::quota_wire(&entity, kind, op.value)),
            (None, false) => return Err(invalid("quota", &op.key, QuotaKind::ALL.map(QuotaKind::name).join(", "))),
        }
    }
    Ok(command)
}

pub(crate) async fn alter_quotas(
    service: &Service,
    asked: &Asked,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let version = service.context.cluster_image(&asked.caller).map(|image| image.cluster.metadata_version);
    let (mut entries, mut last) = (Vec::with_capacity(request.entries.len()), 0);
    for entry in request.entries {
        let altered = match version.clone().and_then(|version| quota_command(&entry, request.validate_only, version)) {
            Ok(command) => service.admin.execute(&asked.caller, command).await,
            Err(error) => Err(error),
        };
        last = last.max(altered.as_ref().map_or(0, |altered| altered.batch_no));
        let (error_code, error_message) = outcome(&altered);
        entries.push(AlterClientQuotasResult { error_code, error_message, entity: entry.entity });
    }
    if !request.validate_only {
        service.admin.applied_everywhere(last, patience()).await;
    }
    AlterClientQuotasResponse { entries, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ::kafka::messages::QuotaOpData;

    /// The names of the quotas that are set and removed, or the field that is refused.
    fn command(user: &str, ops: &[(&str, bool)], metadata_version: u16) -> Result<[Vec<String>; 2], String> {
        let entity = vec![QuotaEntityData { entity_type: USER.to_owned(), entity_name: Some(user.to_owned()) }];
        let op = |(key, remove): &(&str, bool)| QuotaOpData { key: (*key).to_owned(), value: 5.0, remove: *remove };
        let entry = AlterClientQuotasEntry { entity, ops: ops.iter().map(op).collect() };
        let command = quota_command(&entry, false, metadata_version).map_err(|error| error.field)?;
        Ok([command.set, command.remove].map(|quotas| quotas.into_iter().map(|quota| quota.kind).collect()))
    }

    #[test]
    fn quotas_that_nobody_has_can_be_removed_beside_those_that_are_set() {
        let (bytes, mutations) = ("producer_byte_rate", "controller_mutation_rate");
        let ops = [(bytes, false), (mutations, true), ("of_a_plugin", true)];
        assert_eq!(
            command("shop", &ops, Feature::MutationQuota.since()),
            Ok([vec![bytes.into()], vec![mutations.into()]])
        );
        assert_eq!(command("shop", &ops, Feature::MutationQuota.since() - 1), Ok([vec![bytes.into()], vec![]]));
    }

    #[test]
    fn unknown_and_repeated_quotas_and_empty_names_are_refused() {
        let refused =
            |user, ops: &[(&str, bool)]| command(user, ops, Feature::MutationQuota.since()).expect_err("it is wrong");
        assert_eq!(refused("shop", &[("of_a_plugin", false)]), "quota");
        assert_eq!(refused("shop", &[("request_percentage", false), ("request_percentage", true)]), "quota");
        assert_eq!(refused("", &[("request_percentage", false)]), USER);
    }

    #[test]
    fn a_filter_with_an_empty_name_does_not_match_every_name() {
        let matched = |pattern_type_filter| {
            let (resource_type_filter, operation, permission_type) = (ANY, ANY, ANY);
            let resource_name_filter = Some(String::new());
            let filter = DeleteAclsFilter {
                resource_type_filter,
                resource_name_filter,
                pattern_type_filter,
                principal_filter: None,
                host_filter: None,
                operation,
                permission_type,
            };
            // As the controller reads it.
            let filter = read_filter(filter)
                .expect("it is legal")
                .map(|filter| convert::acl_filter(&(&filter).into()).expect("it was written"));
            let acl = |name: &str| {
                let creation = AclCreation {
                    resource_type: 2,
                    resource_name: name.to_owned(),
                    resource_pattern_type: 3,
                    principal: "User:ann".to_owned(),
                    host: "*".to_owned(),
                    operation: 3,
                    permission_type: 3,
                };
                read_acl(&creation).expect("it is an ACL")
            };
            ["orders", "*"].map(|name| filter.as_ref().is_some_and(|filter| filter.matches(&acl(name))))
        };
        let (any, matching, literal, prefixed) = (1, 2, 3, 4);
        assert_eq!([any, literal, prefixed].map(matched), [[false; 2]; 3]);
        assert_eq!(matched(matching), [false, true]);
    }

    #[test]
    fn the_host_of_an_acl_reads_back_as_kafkas_tools_set_it() {
        for text in ["*", "10.0.0.1", "0:0:0:0:0:0:0:1", "2001:db8:0:0:0:0:0:ff"] {
            assert_eq!(host_text(text.parse().expect("it is a host")), text);
        }
    }
}
