//! Authorization of admin commands from either protocol, and which of them go into the audit log.

pub mod escalation;

use access::{CLUSTER, ResourceType};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::TopicId;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::AUDIT_TOPIC;
use protocol::rpc::commands::AdminCommand;
use protocol::rpc::pb::admin::v1::{AlterConfigsRequest, ResourceKind, RestoreTopicRequest};
use uuid::Uuid;

use crate::Caller;
use crate::audit_topic::FIXED_CONFIGS;
use crate::caller::{Listener, Method};
use crate::limits::AUDIT_RETENTION_MS_MIN;

macro_rules! methods {
    ($($name:ident($request:ident) -> $response:ident;)*) => {
        /// The method that a command stands for. A command that is not in the table of permissions does not compile.
        pub(crate) fn method(command: &AdminCommand) -> Method {
            match command {
                $(AdminCommand::$name(_) => const { Method::of(concat!("admin.", stringify!($name))) },)*
            }
        }
    };
}

protocol::admin_commands!(methods);

/// The resource that a request about configs names.
pub fn config_resource(kind: i32, name: &str) -> (ResourceType, &str) {
    match ResourceKind::try_from(kind) {
        Ok(ResourceKind::ResourceTopic) => (ResourceType::Topic, name),
        Ok(ResourceKind::ResourceGroup) => (ResourceType::Group, name),
        _ => (ResourceType::Cluster, CLUSTER),
    }
}

/// The former name of the topic to restore, and the name that it would get.
fn restored<'a>(image: &'a MetadataImage, request: &'a RestoreTopicRequest) -> (&'a str, &'a str) {
    let by_id = request.topic.parse::<Uuid>().ok().and_then(|id| image.topics.get(TopicId(id)));
    let former = by_id.map_or(request.topic.as_str(), |topic| &topic.name);
    (former, if request.new_name.is_empty() { former } else { &request.new_name })
}

/// Refuses a command that the caller may not give.
pub(crate) fn check(caller: &Caller, image: &MetadataImage, command: &AdminCommand) -> Result<(), ApiError> {
    let caller = caller.calling(method(command));
    let (resource, name) = match command {
        AdminCommand::ChangeLink(_) => return expect_broker(&caller, "ChangeLink", "link"),
        AdminCommand::ChangeBackup(_) => return expect_broker(&caller, "ChangeBackup", "backup"),
        AdminCommand::CreateTopic(request) => (ResourceType::Topic, request.name.as_str()),
        AdminCommand::DeleteTopic(request) => (ResourceType::Topic, request.name.as_str()),
        AdminCommand::CreatePartitions(request) => (ResourceType::Topic, request.topic.as_str()),
        AdminCommand::RestoreTopic(request) => {
            // The records belong to the topic's former name, so check that name as well as the new one.
            let (former, name) = restored(image, request);
            caller.check(image, ResourceType::Topic, former)?;
            (ResourceType::Topic, name)
        }
        AdminCommand::AlterConfigs(AlterConfigsRequest { kind, name, .. }) => config_resource(*kind, name),
        _ => (ResourceType::Cluster, CLUSTER),
    };
    caller.check(image, resource, name)?;
    protect_audit_topic(&caller, image, command)?;
    escalation::check(&caller, image, command)
}

/// Refuses a command to all but the broker itself, also to super users and in a cluster without authorization. `ChangeLink` could give a
/// link two owners, or rewind partitions. `ChangeBackup` could open topics that lack records.
fn expect_broker(caller: &Caller, command: &str, instead: &str) -> Result<(), ApiError> {
    if caller.listener == Listener::Own {
        return Ok(());
    }
    let limit = format!("any command but this one, which only brokers give: use `seawall {instead}`");
    Err(ApiError::bad(ErrorCode::NotAuthorized, "command", command, limit))
}

/// Refuses commands that would block writes to the audit topic, erase the record of such a change, or replace the topic
/// with one that holds other records.
fn protect_audit_topic(caller: &Caller, image: &MetadataImage, command: &AdminCommand) -> Result<(), ApiError> {
    let other = || "a topic that is not the cluster's own".to_owned();
    let (field, value, limit) = match command {
        AdminCommand::CreateTopic(request) if request.name == AUDIT_TOPIC => ("name", AUDIT_TOPIC, other()),
        AdminCommand::DeleteTopic(request) if request.name == AUDIT_TOPIC => ("name", AUDIT_TOPIC, other()),
        AdminCommand::RestoreTopic(request) => match restored(image, request) {
            (former, AUDIT_TOPIC) if former != AUDIT_TOPIC => ("new_name", AUDIT_TOPIC, other()),
            _ => return Ok(()),
        },
        AdminCommand::AlterConfigs(request)
            if config_resource(request.kind, &request.name) == (ResourceType::Topic, AUDIT_TOPIC) =>
        {
            let set = request.set.iter().map(|entry| (entry.key.as_str(), Some(entry.value.as_str())));
            let mut changes = set.chain(request.unset.iter().map(|key| (key.as_str(), None)));
            let Some(refused) = changes.find_map(|(key, value)| refused_config(key, value)) else { return Ok(()) };
            refused
        }
        _ => return Ok(()),
    };
    caller.expect_own(AUDIT_TOPIC, field, value, &limit)
}

/// Returns the field, value and limit for the error if the audit topic must not get this config value. A `value` of
/// None means a reset to the cluster's default.
fn refused_config<'a>(key: &'a str, value: Option<&'a str>) -> Option<(&'a str, &'a str, String)> {
    let (is_fine, limit) = if key == "retention.ms" {
        let ms = value.and_then(|value| value.trim().parse::<i64>().ok());
        let is_long = ms.is_some_and(|ms| ms == -1 || ms >= AUDIT_RETENTION_MS_MIN);
        (is_long, format!("-1, or at least {AUDIT_RETENTION_MS_MIN}"))
    } else {
        let (_, fixed) = FIXED_CONFIGS.into_iter().find(|(fixed, _)| *fixed == key)?;
        (value == Some(fixed), fixed.to_owned())
    };
    (!is_fine).then(|| (key, value.unwrap_or("the default"), format!("{limit} for {AUDIT_TOPIC}")))
}

/// Whether a command is read-only or a dry run.
pub(crate) fn changes_nothing(command: &AdminCommand) -> bool {
    match command {
        AdminCommand::DescribeAccess(_) => true,
        AdminCommand::CreateTopic(request) => request.validate_only,
        AdminCommand::CreatePartitions(request) => request.validate_only,
        AdminCommand::AlterConfigs(request) => request.validate_only,
        AdminCommand::ElectLeaders(request) => request.dry_run,
        AdminCommand::Reassign(request) => request.validate_only,
        AdminCommand::AlterReplication(request) => request.validate_only,
        AdminCommand::UpgradeCluster(request) => request.dry_run,
        AdminCommand::AlterAcls(request) => request.validate_only,
        AdminCommand::AlterQuotas(request) => request.validate_only,
        AdminCommand::ChangeBackup(request) => request.validate_only,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::rpc::pb::admin::v1::{ChangeBackupRequest, ChangeLinkRequest};

    #[test]
    fn only_the_broker_itself_changes_a_link_or_the_backup() {
        let image = MetadataImage::default();
        let link = (AdminCommand::from(ChangeLinkRequest::default()), "ChangeLink");
        for (command, name) in [link, (ChangeBackupRequest::default().into(), "ChangeBackup")] {
            assert_eq!(check(&Caller::own(), &image, &command), Ok(()));
            for listener in [Listener::Client, Listener::Internal] {
                let refused =
                    check(&Caller { listener, ..Caller::own() }, &image, &command).expect_err("it is not the broker");
                assert_eq!((refused.code, refused.value.as_str()), (ErrorCode::NotAuthorized, name));
            }
        }
    }
}
