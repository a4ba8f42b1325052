//! The actions on users, ACLs and quotas. A password is never part of a plan, a command or an error.

use super::command::Command;
use super::form::Control::{Password, Text};
use super::form::{Field, Input};
use super::plan::{Action, Plan, Planned, Request};
use crate::error::{ApiError, Kind};
use ::access::quotas::QuotaKind;
use ::access::scram::ScramMechanism;
use ::access::{CLUSTER, Operation, WILDCARD};
use client_cli::cells;
use client_cli::changes::{check_user_name, principal};
use client_cli::views::quota::{Quota, QuotaList};
use client_cli::views::user::UserList;
use client_core::Admin;
use client_core::admin::wire;

pub(super) fn actions() -> Vec<Action> {
    let user = || Field::required(Text, "user", "User");
    let password = Field::required(Password, "password", "Password");
    // `all` must not be the default.
    let operations = Operation::ALL.iter().filter(|it| **it != Operation::All).chain([&Operation::All]);
    let acl = vec![
        Field::required(Text, "principal", "User").help("* stands for everybody."),
        Field::choice("effect", "Effect", ["allow", "deny"]),
        Field::choice("operation", "Operation", operations.map(|operation| operation.name())),
        Field::choice("resource", "Resource", ["topic", "group", "transactional-id", "cluster"]),
        Field::choice("pattern", "Pattern", ["literal", "prefixed"]),
        Field::optional(Text, "name", "Name").help("The name or its prefix. * stands for all. The cluster needs none."),
        Field::optional(Text, "host", "Host").help("The client's IP address. The default is any."),
    ];
    let others = "* stands for all that have no quota of their own.";
    let quota = vec![
        Field::optional(Text, "user", "User").help(others),
        Field::optional(Text, "client_id", "Client id").help(others),
        Field::optional(Text, "address", "Address").help("An IP address or *, for connection_creation_rate only."),
        Field::choice("quota", "Quota", QuotaKind::ALL.map(QuotaKind::name)),
    ];
    let valued = [quota.clone(), vec![Field::required(Text, "value", "Value").help("Each broker measures by itself.")]];
    vec![
        Action::new("user.set", "Add user", [user(), password], |request| Box::pin(set_user(request))),
        Action::new("user.remove", "Remove user", [user()], |request| Box::pin(remove_user(request))),
        Action::new("acl.add", "Add ACL", acl.clone(), |request| Box::pin(add_acl(request))),
        Action::new("acl.remove", "Remove ACL", acl, |request| Box::pin(remove_acl(request))),
        Action::new("quota.set", "Set quota", valued.concat(), |request| Box::pin(set_quota(request))),
        Action::new("quota.remove", "Remove quota", quota, |request| Box::pin(remove_quota(request))),
    ]
}

async fn has_user(admin: &Admin, name: &str) -> Result<bool, ApiError> {
    Ok(UserList::gather(admin).await?.users.iter().any(|user| user.name == name))
}

async fn set_user(Request { admin, input }: Request) -> Planned {
    let (name, password) = (input.text("user"), input.text("password"));
    check_user_name(&name)?;
    let exists = has_user(&admin, &name).await?;
    let what = if exists { "replaces the password of" } else { "creates" };
    let summary = format!("This {what} user {name}. The command asks for the password.");
    Plan::new(summary, Command::new("user set").argument(&name)).destructive_if(exists, &name).then(async move {
        admin.set_password(&name, &password, &ScramMechanism::ALL).await?;
        Ok(format!("User {name} can log in with the new password."))
    })
}

async fn remove_user(Request { admin, input }: Request) -> Planned {
    let name = input.text("user");
    if !has_user(&admin, &name).await? {
        return Err(ApiError::new(Kind::NotFound, format!("there is no user {name}")));
    }
    let summary =
        format!("This removes user {name}, whose connections end within seconds. The user's ACLs and quotas stay.");
    Plan::new(summary, Command::new("user remove").argument(&name)).destructive(&name).then(async move {
        let remove = vec![wire::Credential { user: name.clone(), ..Default::default() }];
        admin.alter_users(wire::AlterUsersRequest { remove, ..Default::default() }).await?;
        Ok(format!("User {name} was removed."))
    })
}

/// No field of it is empty, so as a filter it matches only itself.
fn typed_acl(input: &Input) -> Result<wire::Acl, ApiError> {
    let (resource, pattern) = (input.text("resource"), input.text("pattern"));
    let (pattern, name) = match input.optional("name") {
        _ if resource == "cluster" => ("literal".to_owned(), CLUSTER.to_owned()),
        None => return Err(ApiError::invalid("name", "empty", "a name, a prefix, or * for all")),
        Some(name) => (pattern, name),
    };
    let (principal, host) =
        (principal(&input.text("principal")), input.optional("host").unwrap_or(WILDCARD.to_owned()));
    Ok(wire::Acl {
        resource,
        pattern,
        name,
        principal,
        host,
        operation: input.text("operation"),
        effect: input.text("effect"),
    })
}

fn acl_command(verb: &str, acl: &wire::Acl) -> Command {
    let command = Command::new(format!("acl {verb}")).argument(&acl.principal).argument(&acl.operation);
    match acl.resource.as_str() {
        "cluster" => command.flag("cluster", true),
        resource => command.option(resource, &acl.name).flag("prefixed", acl.pattern == "prefixed"),
    }
}

fn acl_plan(summary: &str, command: Command, acl: &wire::Acl) -> Plan {
    let row = cells(&[&acl.principal, &acl.effect, &acl.operation, &acl.resource, &acl.pattern, &acl.name, &acl.host]);
    let columns = &["User", "Effect", "Operation", "Resource", "Pattern", "Name", "Host"];
    Plan::new(summary, command).table(columns, [row].into_iter())
}

fn user_of(acl: &wire::Acl) -> &str {
    acl.principal.strip_prefix("User:").unwrap_or(&acl.principal)
}

async fn add_acl(Request { admin, input }: Request) -> Planned {
    let acl = typed_acl(&input)?;
    if acl.pattern == "prefixed" && acl.name == WILDCARD {
        return Err(ApiError::invalid("pattern", "prefixed", "literal, because * stands for all names"));
    }
    let request = wire::AlterAclsRequest { add: vec![acl.clone()], ..Default::default() };
    admin.alter_acls(wire::AlterAclsRequest { validate_only: true, ..request.clone() }).await?;
    let command = acl_command(&acl.effect, &acl).options("host", (acl.host != WILDCARD).then_some(&acl.host));
    let denies = acl.effect == "deny";
    acl_plan("This adds an ACL.", command, &acl)
        .warnings(denies.then_some("It forbids the operation, whatever other ACLs permit."))
        .destructive_if(denies, user_of(&acl))
        .then(async move {
            admin.alter_acls(request).await?;
            Ok("The ACL was added.".to_owned())
        })
}

async fn remove_acl(Request { admin, input }: Request) -> Planned {
    let acl = typed_acl(&input)?;
    let wire::Acl { resource, pattern, name, principal, host, operation, effect } = acl.clone();
    let remove = vec![wire::AclFilter { resource, pattern, name, principal, host, operation, effect }];
    let request = wire::AlterAclsRequest { remove, ..Default::default() };
    let checked = admin.alter_acls(wire::AlterAclsRequest { validate_only: true, ..request.clone() }).await?;
    if checked.removed.iter().all(|by_filter| by_filter.acls.is_empty()) {
        return Err(ApiError::new(Kind::NotFound, "there is no such ACL"));
    }
    let command = acl_command("remove", &acl).option("effect", &acl.effect).option("host", &acl.host);
    acl_plan("This removes an ACL.", command, &acl).destructive(user_of(&acl)).then(async move {
        admin.alter_acls(request).await?;
        Ok("The ACL was removed.".to_owned())
    })
}

/// The quota that the form names, the command with its holder, and the holder in words.
fn typed_quota(input: &Input, verb: &str, value: f64) -> Result<(wire::Quota, Command, String), ApiError> {
    let (mut command, mut holders) = (Command::new(format!("quota {verb}")), Vec::new());
    let parts =
        [("user", "for-user", "user"), ("client_id", "client-id", "client id"), ("address", "address", "address")];
    let [user, client_id, address] = parts.map(|(field, option, noun)| {
        let name = input.optional(field).map(|name| if name == WILDCARD { String::new() } else { name })?;
        holders.push(if name.is_empty() {
            format!("each {noun} without a quota of its own")
        } else {
            format!("{noun} {name}")
        });
        command = std::mem::take(&mut command).option(option, &name);
        Some(name)
    });
    if holders.is_empty() {
        return Err(ApiError::invalid("user", "empty", "a user, unless a client id or an address is given"));
    }
    let entity = Some(wire::QuotaEntity { user, client_id, address });
    Ok((wire::Quota { entity, kind: input.text("quota"), value }, command, holders.join(" with ")))
}

/// In a form `*` stands for the default. If a user or a client is really called that, the wrong quota could be changed.
async fn refuse_ambiguous(admin: &Admin, input: &Input) -> Result<(), ApiError> {
    if input.text("user") != WILDCARD && input.text("client_id") != WILDCARD {
        return Ok(());
    }
    let is_literal =
        |quota: &Quota| [&quota.user, &quota.client_id].iter().any(|name| name.as_deref() == Some(WILDCARD));
    if QuotaList::gather(admin).await?.quotas.iter().any(is_literal) {
        let text =
            "a user or a client id with a quota is called *, which here also means the default; use `seawall quota`";
        return Err(ApiError::new(Kind::Refused, text));
    }
    Ok(())
}

async fn set_quota(Request { admin, input }: Request) -> Planned {
    let value: f64 = input.parsed("value", "a number")?.unwrap_or_default();
    let (quota, command, holder) = typed_quota(&input, "set", value)?;
    refuse_ambiguous(&admin, &input).await?;
    let kind = quota.kind.clone();
    let request = wire::AlterQuotasRequest { set: vec![quota], ..Default::default() };
    admin.alter_quotas(wire::AlterQuotasRequest { validate_only: true, ..request.clone() }).await?;
    Plan::new(format!("This sets {kind} to {value} for {holder}."), command.argument(format!("{kind}={value}"))).then(
        async move {
            admin.alter_quotas(request).await?;
            Ok("The quota was set.".to_owned())
        },
    )
}

async fn remove_quota(Request { admin, input }: Request) -> Planned {
    let (quota, command, holder) = typed_quota(&input, "unset", 0.0)?;
    refuse_ambiguous(&admin, &input).await?;
    let (kind, quotas) = (quota.kind.clone(), QuotaList::gather(&admin).await?.quotas);
    let found = quotas.iter().find(|set| **set == Quota { value: set.value, ..Quota::from(&quota) });
    let value = found.ok_or_else(|| ApiError::new(Kind::NotFound, format!("{kind} is not set for {holder}")))?.value;
    Plan::new(format!("This removes {kind}={value} for {holder}."), command.argument(&kind)).then(async move {
        admin.alter_quotas(wire::AlterQuotasRequest { remove: vec![quota], ..Default::default() }).await?;
        Ok("The quota was removed.".to_owned())
    })
}
