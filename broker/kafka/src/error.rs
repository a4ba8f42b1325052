//! Maps Seawall's errors to Kafka's error codes. A client acts on the code alone: some codes make it refresh its
//! metadata and retry, some make it wait, and all others reach the application. So each error gets the code that makes
//! clients do the right thing, even where Kafka has one with a closer name.

use kafka::error::KafkaError;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::BrokerId;
use protocol::metadata::image::MetadataImage;

/// The code for a refusal. APIs whose clients expect others have their own mapping.
pub fn code(error: &ApiError) -> KafkaError {
    use ErrorCode as Ours;
    match error.code {
        Ours::InvalidRequest | Ours::IneligibleReplica => KafkaError::InvalidRequest,
        Ours::WrongCluster | Ours::WrongIncarnation => KafkaError::InconsistentClusterId,
        // Nothing was changed: admin clients look for the controller again until their time is up.
        Ours::NotController | Ours::NotReachable => KafkaError::NotController,
        // Clients retry silently. All of them know this code, but not all know the one for quotas.
        Ours::OutcomeUnknown | Ours::Timeout | Ours::Overloaded | Ours::NotBackedUp => KafkaError::RequestTimedOut,
        Ours::UnknownTopic | Ours::UnknownPartition => KafkaError::UnknownTopicOrPartition,
        Ours::TopicExists => KafkaError::TopicAlreadyExists,
        Ours::InvalidName => KafkaError::InvalidTopic,
        Ours::InvalidReplication => KafkaError::InvalidReplicationFactor,
        Ours::InvalidConfig => KafkaError::InvalidConfig,
        Ours::InvalidPartitions => KafkaError::InvalidPartitions,
        Ours::NotLeader | Ours::LeaseExpired | Ours::ShuttingDown => KafkaError::NotLeaderOrFollower,
        Ours::FencedLeaderEpoch => KafkaError::FencedLeaderEpoch,
        Ours::UnknownLeaderEpoch => KafkaError::UnknownLeaderEpoch,
        // All clients resend a batch after this code. Kafka's UNKNOWN_PRODUCER_ID would be fatal for some.
        Ours::LeaderNotAvailable | Ours::UnknownProducer | Ours::TopicRestoring => KafkaError::LeaderNotAvailable,
        // All clients send a batch again after this one.
        Ours::NotEnoughReplicas | Ours::UnconfirmedTransaction => KafkaError::NotEnoughReplicas,
        // Both errors mean that the records may have been written.
        Ours::NotEnoughReplicasAfterAppend | Ours::LeaseExpiredAfterAppend => KafkaError::NotEnoughReplicasAfterAppend,
        Ours::OffsetOutOfRange => KafkaError::OffsetOutOfRange,
        Ours::OffsetNotAvailable => KafkaError::OffsetNotAvailable,
        Ours::MessageTooLarge => KafkaError::MessageTooLarge,
        Ours::CorruptMessage => KafkaError::CorruptMessage,
        Ours::UnsupportedBatch => KafkaError::InvalidRecord,
        Ours::OutOfOrderSequence => KafkaError::OutOfOrderSequenceNumber,
        Ours::InvalidProducerEpoch => KafkaError::InvalidProducerEpoch,
        Ours::NotInTransaction => KafkaError::TransactionAbortable,
        Ours::ProducerFenced => KafkaError::ProducerFenced,
        Ours::UnassignedProducer => KafkaError::InvalidProducerIdMapping,
        Ours::TransactionEnding => KafkaError::ConcurrentTransactions,
        Ours::UnknownTransactionalId => KafkaError::TransactionalIdNotFound,
        Ours::StaleCoordinator => KafkaError::TransactionCoordinatorFenced,
        Ours::NotCoordinator => KafkaError::NotCoordinator,
        Ours::CoordinatorLoading => KafkaError::CoordinatorLoadInProgress,
        Ours::UnknownGroup => KafkaError::GroupIdNotFound,
        Ours::UnknownMember => KafkaError::UnknownMemberId,
        Ours::StaleMember => KafkaError::StaleMemberEpoch,
        Ours::GroupInUse => KafkaError::NonEmptyGroup,
        Ours::GroupFull => KafkaError::GroupMaxSizeReached,
        Ours::InstanceInUse => KafkaError::UnreleasedInstanceId,
        Ours::DiskFull | Ours::LogDamaged => KafkaError::KafkaStorageError,
        Ours::UnknownBroker => KafkaError::InvalidReplicaAssignment,
        Ours::UnsupportedVersion => KafkaError::UnsupportedVersion,
        Ours::OperationNotAttempted => KafkaError::OperationNotAttempted,
        Ours::EligibleLeadersNotAvailable => KafkaError::EligibleLeadersNotAvailable,
        Ours::ElectionNotNeeded => KafkaError::ElectionNotNeeded,
        Ours::VoterLayoutRefused | Ours::MembershipInProgress => KafkaError::PolicyViolation,
        Ours::NoReassignment => KafkaError::NoReassignmentInProgress,
        Ours::NotAuthorized | Ours::NotLoggedIn => denied(error),
        Ours::UnknownUser | Ours::UnknownLink | Ours::UnknownPeer => KafkaError::ResourceNotFound,
        Ours::ReadOnlyMirror | Ours::LinkClash | Ours::WrongLinkState => KafkaError::PolicyViolation,
        Ours::LinkClosed => KafkaError::NotLeaderOrFollower,
        Ours::LagBoundReached => KafkaError::NotEnoughReplicas,
        Ours::PeerUnreachable | Ours::PeerRefused | Ours::StoreUnreachable => KafkaError::UnknownServerError,
        Ours::UnknownStore | Ours::NotInBackup => KafkaError::ResourceNotFound,
        Ours::RefusedBySafetyRule | Ours::WrongBackupState | Ours::UnfitForRestore => KafkaError::PolicyViolation,
        Ours::StoreRefused | Ours::WrongBackupKey | Ours::BackupDamaged => KafkaError::UnknownServerError,
        // Only nodes of the cluster get the others.
        Ours::Internal | Ours::StaleBrokerEpoch | Ours::DuplicateBroker => KafkaError::UnknownServerError,
        Ours::InvalidUpdateVersion | Ours::NewLeaderElected | Ours::StaleBrokerView => KafkaError::UnknownServerError,
        Ours::SubscriptionReplaced | Ours::UnknownFollower => KafkaError::UnknownServerError,
        Ours::FeedDiverged | Ours::VoterNotCaughtUp => KafkaError::UnknownServerError,
    }
}

/// The code for a failed authentication or authorization.
fn denied(error: &ApiError) -> KafkaError {
    match error.field.as_str() {
        _ if error.code == ErrorCode::NotLoggedIn => KafkaError::SaslAuthenticationFailed,
        "topic" => KafkaError::TopicAuthorizationFailed,
        "group" => KafkaError::GroupAuthorizationFailed,
        "transactional-id" => KafkaError::TransactionalIdAuthorizationFailed,
        _ => KafkaError::ClusterAuthorizationFailed,
    }
}

/// A partition's leader, for a client that has asked another broker.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Leader<'a> {
    pub(crate) id: i32,
    pub(crate) epoch: i32,
    pub(crate) host: &'a str,
    pub(crate) port: i32,
}

/// The leader that a client can turn to at once, without asking for metadata (KIP-951).
pub(crate) fn leader(error: &ApiError) -> Option<Leader<'_>> {
    if !matches!(code(error), KafkaError::NotLeaderOrFollower | KafkaError::FencedLeaderEpoch) {
        return None;
    }
    let hint = error.hint.as_ref().filter(|hint| hint.node_id != 0 && !hint.host.is_empty())?;
    let (id, epoch) = (i32::try_from(hint.node_id).ok()?, i32::try_from(hint.leader_epoch?).ok()?);
    Some(Leader { id, epoch, host: &hint.host, port: hint.port.into() })
}

/// The rack of a hinted leader, as Metadata reports it. Clients overwrite what they know of the broker with the hint.
pub(crate) fn rack(image: &MetadataImage, node_id: i32) -> Option<String> {
    let broker = image.brokers.get(BrokerId(u32::try_from(node_id).ok()?))?;
    Some(broker.locality.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::error::{Effect, Hint, Next};

    /// What Kafka's own client does not ask again after, or takes for a refusal.
    fn is_final(code: KafkaError) -> bool {
        use KafkaError as K;
        let retried = [
            K::CorruptMessage,
            K::UnknownTopicOrPartition,
            K::LeaderNotAvailable,
            K::NotLeaderOrFollower,
            K::RequestTimedOut,
            K::NotEnoughReplicas,
            K::NotEnoughReplicasAfterAppend,
            K::NotController,
            K::KafkaStorageError,
            K::FencedLeaderEpoch,
            K::UnknownLeaderEpoch,
            K::OffsetNotAvailable,
        ];
        !retried.contains(&code)
    }

    #[test]
    fn clients_ask_again_wherever_that_helps() {
        // Codes that only nodes get, refusals of commands that people repeat, one that idempotent producers act on, and
        // those of coordinators, which answer Kafka's clients in Kafka's own codes.
        let exceptions = [
            ErrorCode::NotCoordinator,
            ErrorCode::CoordinatorLoading,
            ErrorCode::TransactionEnding,
            ErrorCode::StaleMember,
            ErrorCode::InstanceInUse,
            ErrorCode::OutOfOrderSequence,
            ErrorCode::Internal,
            ErrorCode::InvalidUpdateVersion,
            ErrorCode::IneligibleReplica,
            ErrorCode::NewLeaderElected,
            ErrorCode::OperationNotAttempted,
            ErrorCode::MembershipInProgress,
            ErrorCode::SubscriptionReplaced,
            ErrorCode::UnknownFollower,
            ErrorCode::StaleBrokerView,
        ];
        for ours in ErrorCode::ALL.iter().filter(|code| code.next() != Next::GiveUp && !exceptions.contains(code)) {
            let code = code(&ApiError::new(*ours, ""));
            assert!(!is_final(code), "{ours} becomes {code:?}");
        }
    }

    #[test]
    fn no_refusal_becomes_a_success_and_an_unknown_outcome_stays_unknown() {
        for ours in ErrorCode::ALL {
            let code = code(&ApiError::new(*ours, ""));
            assert_ne!(code, KafkaError::None, "{ours}");
            let refusals = [KafkaError::NotLeaderOrFollower, KafkaError::NotEnoughReplicas, KafkaError::NotController];
            assert!(ours.effect() == Effect::None || !refusals.contains(&code), "{ours} becomes {code:?}");
        }
    }

    #[test]
    fn a_client_learns_the_new_leader_from_the_refusal_of_the_old_one() {
        let hint = Hint { node_id: 3, host: "b3".to_owned(), port: 9_092, leader_epoch: Some(7) };
        let refusal = |code| ApiError::new(code, "").with_hint(hint.clone());
        let expected = Leader { id: 3, epoch: 7, host: "b3", port: 9_092 };
        assert_eq!(leader(&refusal(ErrorCode::NotLeader)), Some(expected));
        assert_eq!(leader(&refusal(ErrorCode::OffsetOutOfRange)), None, "it has asked the right one");
        assert_eq!(leader(&ApiError::new(ErrorCode::NotLeader, "nobody leads")), None);
    }
}
