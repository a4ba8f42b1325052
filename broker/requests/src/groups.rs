//! Requests to group coordinators, shared by both protocols.

pub mod group_access;
pub mod missing_offsets;

use access::ResourceType;
use groups::{Client, Request, Response, Viewer};
use kafka::error::KafkaError;
use kafka::messages::{ListGroupsRequest, ListedGroup};
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::names::OFFSETS_TOPIC;

use crate::admin::Admin;
use crate::coordinators::{exists_after_all, refer};
use crate::{Caller, has_metadata};
use broker_coordinators::Coordinators;
use broker_coordinators::link_gates::expect_group_open;

/// Describes a client to a coordinator. `version` is the Kafka API version of the request.
pub fn client(caller: &Caller, version: i16) -> Client {
    let host = caller.address.map_or_else(String::new, |address| format!("/{}", address.ip()));
    let viewer = Viewer { principal: caller.session.principal.clone(), address: caller.address.map(|from| from.ip()) };
    Client {
        id: caller.client_id.clone().unwrap_or_default(),
        host,
        viewer,
        connection: caller.connection,
        sequence: caller.sequence,
        version,
    }
}

/// Asks the coordinator of a group. If that is another broker, the error's hint names it.
pub async fn ask(
    groups: &Coordinators,
    admin: &Admin,
    caller: &Caller,
    group: &str,
    (version, request): (i16, Request),
) -> Result<Response, ApiError> {
    caller.expect_client()?;
    let image = groups.images.load();
    has_metadata(&image)?;
    if groups::changes_group(&request)
        && let Err(closed) = expect_group_open(&image, group)
    {
        // Whoever may not use the group does not learn of its link.
        group_access::check_group(caller, &image, group).map_err(|denied| refusal(denied, group))?;
        return Err(closed);
    }
    let begins = matches!(request, Request::ConsumerHeartbeat(_) | Request::Commit(_));
    if !begins && image.topics.by_name(OFFSETS_TOPIC).is_none() {
        group_access::check_group(caller, &image, group).map_err(|denied| refusal(denied, group))?;
        if !exists_after_all(OFFSETS_TOPIC, admin).await? {
            return Err(refusal(KafkaError::GroupIdNotFound, group));
        }
    }
    let unconfirmed = || {
        let why = "a topic is being restored, or no controller can confirm that it is gone";
        ApiError::new(ErrorCode::CoordinatorLoading, format!("group {group}: {why}"))
    };
    let lists_all = matches!(&request, Request::FetchOffsets(wanted, _) if wanted.topics.is_none());
    if !missing_offsets::catch_up(lists_all, &image, admin.newest_image_if_leased()).await {
        match missing_offsets::expect_whole_list(groups, caller, group).await {
            Ok(()) => {}
            Err(KafkaError::CoordinatorLoadInProgress) => return Err(unconfirmed()),
            Err(error) => return Err(refused(groups, admin, caller, group, error).await),
        }
    }
    let answer = group_access::ask(groups, caller, version, group, request, false).await;
    if let Ok(Response::FetchOffsets(answer)) = &answer {
        missing_offsets::confirm(&answer.topics, &image, admin.newest_image()).await.map_err(|_| unconfirmed())?;
    }
    match answer {
        Ok(response) => Ok(response),
        Err(error) => Err(refused(groups, admin, caller, group, error).await),
    }
}

/// Converts a coordinator's error for the client. If another broker coordinates the group, the hint names it.
pub async fn refused(
    groups: &Coordinators,
    admin: &Admin,
    caller: &Caller,
    group: &str,
    error: KafkaError,
) -> ApiError {
    let refusal = refusal(error, group);
    if error == KafkaError::NotCoordinator { refer(groups, admin, caller, group, refusal).await } else { refusal }
}

/// Lists the groups that this broker coordinates and that the client may see. Also returns an error if the list is
/// incomplete.
pub async fn list(
    groups: &Coordinators,
    caller: &Caller,
    version: i16,
    request: &ListGroupsRequest,
) -> (Vec<ListedGroup>, Option<KafkaError>) {
    let (mut listed, mut incomplete) = (Vec::new(), None);
    let (image, client) = (groups.images.load(), client(caller, version));
    for at in groups.partitions() {
        match groups.ask_partition(at, client.clone(), Request::List(request.clone())).await {
            Ok(Response::List(some)) => {
                let is_seen = |group: &ListedGroup| caller.may_see(&image, ResourceType::Group, &group.group_id);
                listed.extend(some.into_iter().filter(is_seen));
            }
            Ok(_) => incomplete = Some(KafkaError::UnknownServerError),
            // Another broker has taken over this partition, and lists its groups.
            Err(KafkaError::NotCoordinator) => {}
            Err(error) => incomplete = Some(error),
        }
    }
    (listed, incomplete)
}

/// What a coordinator's error means to clients of our own protocol.
pub fn refusal(error: KafkaError, group: &str) -> ApiError {
    use KafkaError as K;
    let (code, why) = match error {
        K::NotCoordinator => (ErrorCode::NotCoordinator, "another broker coordinates it"),
        K::CoordinatorLoadInProgress => (ErrorCode::CoordinatorLoading, "its coordinator is reading the log"),
        K::UnstableOffsetCommit => (ErrorCode::CoordinatorLoading, "a transaction is committing offsets"),
        K::CoordinatorNotAvailable => (ErrorCode::Overloaded, "its coordinator has too much to do"),
        K::PolicyViolation => (ErrorCode::ReadOnlyMirror, "it belongs to a link that the other cluster owns"),
        K::GroupIdNotFound => (ErrorCode::UnknownGroup, "there is no such group"),
        K::UnknownMemberId | K::FencedMemberEpoch => (ErrorCode::UnknownMember, "the member has to join it again"),
        K::StaleMemberEpoch | K::IllegalGeneration | K::RebalanceInProgress => {
            (ErrorCode::StaleMember, "the member does not know its newest assignment")
        }
        K::NonEmptyGroup => (ErrorCode::GroupInUse, "it has members"),
        K::GroupSubscribedToTopic => (ErrorCode::GroupInUse, "its members read the topic"),
        K::GroupMaxSizeReached => (ErrorCode::GroupFull, "there is no room for more members"),
        K::InvalidCommitOffsetSize => (ErrorCode::GroupFull, "there is no room for more offsets"),
        K::UnknownTopicOrPartition | K::UnknownTopicId => (ErrorCode::UnknownPartition, "the partition does not exist"),
        K::OffsetMetadataTooLarge => (ErrorCode::InvalidRequest, "the text committed with an offset is too long"),
        K::GroupAuthorizationFailed => (ErrorCode::NotAuthorized, "no ACL permits this"),
        K::TopicAuthorizationFailed => (ErrorCode::NotAuthorized, "no ACL permits this with one of its topics"),
        K::InvalidGroupId => (ErrorCode::InvalidRequest, "that is no name for a group"),
        K::InvalidRegularExpression => (ErrorCode::InvalidRequest, "the pattern is no regular expression"),
        K::UnsupportedAssignor => (ErrorCode::InvalidRequest, "there is no such assignor"),
        K::UnreleasedInstanceId => (ErrorCode::InstanceInUse, "another member has the instance id"),
        K::FencedInstanceId => (ErrorCode::InvalidRequest, "the instance id has gone to another member"),
        K::InvalidRequest => (ErrorCode::InvalidRequest, "the request makes no sense"),
        _ => (ErrorCode::Internal, "its coordinator has failed"),
    };
    let refusal = ApiError::new(code, format!("group {group}: {why}"));
    if code == ErrorCode::NotAuthorized {
        return ApiError { field: "group".to_owned(), value: group.to_owned(), ..refusal };
    }
    refusal
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::error::Effect;

    #[test]
    fn a_request_that_may_have_been_done_is_never_refused_for_certain() {
        let unclear =
            [KafkaError::CoordinatorLoadInProgress, KafkaError::UnknownServerError, KafkaError::RequestTimedOut];
        for error in KafkaError::ALL {
            let refusal = refusal(*error, "g");
            assert!(refusal.message.starts_with("group g: "), "{refusal}");
            assert!(
                !unclear.contains(error) || refusal.code.effect() == Effect::Unknown,
                "{error:?} becomes {refusal}"
            );
        }
    }
}
