//! Records of the topic `__consumer_offsets`. Keys begin with their type (i16), values with their version (i16).

use bytes::Bytes;
use uuid::Uuid;

crate::messages! {
    OffsetCommitKey {
        group: String = 0..=0;
        topic: String = 0..=0;
        partition: i32 = 0..=0;
    }

    OffsetCommitValue {
        offset: i64 = 0..;
        leader_epoch: i32 = 3.., or -1;
        metadata: String = 0..;
        commit_timestamp: i64 = 0..;
        expire_timestamp: i64 = 1..=1, or -1;
    }, tagged {
        0 topic_id: Uuid = 4..;
    }

    GroupMetadataKey {
        group: String = 0..=0;
    }

    GroupMetadataValue {
        protocol_type: String = 0..;
        generation: i32 = 0..;
        protocol: Option<String> = 0..;
        leader: Option<String> = 0..;
        current_state_timestamp: i64 = 2.., or -1;
        members: Vec<MemberMetadata> = 0..;
    }

    MemberMetadata {
        member_id: String = 0..;
        group_instance_id: Option<String> = 3..;
        client_id: String = 0..;
        client_host: String = 0..;
        rebalance_timeout: i32 = 1.., or -1;
        session_timeout: i32 = 0..;
        subscription: Bytes = 0..;
        assignment: Bytes = 0..;
    }

    ConsumerGroupMetadataKey {
        group_id: String = 0..=0;
    }

    ConsumerGroupMetadataValue {
        epoch: i32 = 0..;
    }, tagged {
        0 metadata_hash: i64 = 0..;
    }

    ConsumerGroupMemberMetadataKey {
        group_id: String = 0..=0;
        member_id: String = 0..=0;
    }

    ConsumerGroupMemberMetadataValue {
        instance_id: Option<String> = 0..;
        rack_id: Option<String> = 0..;
        client_id: String = 0..;
        client_host: String = 0..;
        subscribed_topic_names: Vec<String> = 0..;
        subscribed_topic_regex: Option<String> = 0..;
        rebalance_timeout_ms: i32 = 0.., or -1;
        server_assignor: Option<String> = 0..;
    }, tagged {
        // Kafka takes a missing field for an empty structure, and so for a member of the classic protocol.
        0 classic_member_metadata: Option<ClassicMemberMetadata> = 0.., or Some(ClassicMemberMetadata::default());
    }

    ClassicMemberMetadata {
        session_timeout_ms: i32 = 0..;
        supported_protocols: Vec<ClassicProtocol> = 0..;
    }

    ClassicProtocol {
        name: String = 0..;
        metadata: Bytes = 0..;
    }

    ConsumerGroupTargetAssignmentMetadataKey {
        group_id: String = 0..=0;
    }

    ConsumerGroupTargetAssignmentMetadataValue {
        assignment_epoch: i32 = 0..;
    }, tagged {
        0 assignment_timestamp: i64 = 0..;
    }

    ConsumerGroupTargetAssignmentMemberKey {
        group_id: String = 0..=0;
        member_id: String = 0..=0;
    }

    ConsumerGroupTargetAssignmentMemberValue {
        topic_partitions: Vec<ConsumerGroupTargetAssignmentMemberTopicPartition> = 0..;
    }

    ConsumerGroupTargetAssignmentMemberTopicPartition {
        topic_id: Uuid = 0..;
        partitions: Vec<i32> = 0..;
    }

    ConsumerGroupCurrentMemberAssignmentKey {
        group_id: String = 0..=0;
        member_id: String = 0..=0;
    }

    ConsumerGroupCurrentMemberAssignmentValue {
        member_epoch: i32 = 0..;
        previous_member_epoch: i32 = 0..;
        state: i8 = 0..;
        assigned_partitions: Vec<ConsumerGroupCurrentMemberAssignmentTopicPartitions> = 0..;
        partitions_pending_revocation: Vec<ConsumerGroupCurrentMemberAssignmentTopicPartitions> = 0..;
    }, tagged {
        // A tag of our own, which other readers skip.
        20035 commit_sequence: i64 = 0..;
    }

    ConsumerGroupCurrentMemberAssignmentTopicPartitions {
        topic_id: Uuid = 0..;
        partitions: Vec<i32> = 0..;
    }, tagged {
        0 assignment_epochs: Option<Vec<i32>> = 0..;
    }

    ConsumerGroupRegularExpressionKey {
        group_id: String = 0..=0;
        regular_expression: String = 0..=0;
    }

    ConsumerGroupRegularExpressionValue {
        topics: Vec<String> = 0..;
        version: i64 = 0..;
        timestamp: i64 = 0..;
    }
}
