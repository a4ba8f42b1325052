//! The durable changes of a group, and their records in `__consumer_offsets`.
//!
//! Records have the versions that Kafka 4.4 writes, since tools read the topic.

use crate::pending::Pending;
use crate::requests::Record;
use bytes::Bytes;
use kafka::messages::*;
use kafka::records::{self, RecordKey};
use kafka::wire::WireError;
use uuid::Uuid;

/// Why a record could not be read. The record is preserved unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a record of type {kind} is damaged: {error}")]
pub struct ReplayError {
    /// The type of the record, or -1.
    pub kind: i16,
    pub error: WireError,
}

/// What one record changes in its group. None is a tombstone.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Change {
    ClassicGroup(Option<GroupMetadataValue>),
    Epoch(Option<ConsumerGroupMetadataValue>),
    Member(String, Option<ConsumerGroupMemberMetadataValue>),
    TargetEpoch(Option<ConsumerGroupTargetAssignmentMetadataValue>),
    Target(String, Option<ConsumerGroupTargetAssignmentMemberValue>),
    CurrentAssignment(String, Option<ConsumerGroupCurrentMemberAssignmentValue>),
    Expression(String, Option<ConsumerGroupRegularExpressionValue>),
    Offset(String, i32, Option<OffsetCommitValue>),
    /// An offset of a deleted topic that can be restored. It is stored under a name that no topic can have.
    DeletedTopicOffset(Uuid, i32, Option<OffsetCommitValue>),
    /// An offset that an open transaction has committed, and that is not visible yet. It is also stored under a name
    /// that no topic can have.
    Pending(Pending, i32, Option<OffsetCommitValue>),
}

/// Prefix of the pseudo topic name of [`Change::DeletedTopicOffset`]. The topic's id follows.
const DELETED_TOPIC_PREFIX: &str = "deleted:";
/// Prefix of the pseudo topic name of [`Change::Pending`]. The producer, its epoch and the topic follow.
const PENDING_PREFIX: &str = "pending:";

/// The sort key of a change within its group: the rank of its type, then its name and partition.
pub(crate) type Position = (u8, String, i32);

fn read<K: RecordKey>(record: &Record) -> Result<(K, Option<K::Value>), WireError> {
    let value = record.value.as_ref().map(records::read_value).transpose()?;
    Ok((records::read_key(&record.key)?, value))
}

fn written<K: RecordKey>(key: &K, value: Option<&K::Value>, version: i16) -> Record {
    Record { key: records::write_key(key), value: value.map(|value| records::write_value(value, version)) }
}

fn offset(group: String, topic: String, partition: i32, value: Option<&OffsetCommitValue>) -> Record {
    let key = OffsetCommitKey { group, topic, partition };
    Record { key: records::write_key(&key), value: value.map(records::write_offset) }
}

impl Change {
    /// The group and its change, or None if the type of the record is not known here.
    pub(crate) fn read(record: &Record) -> Result<Option<(String, Self)>, ReplayError> {
        let kind = records::kind(&record.key).map_err(|error| ReplayError { kind: -1, error })?;
        Self::read_kind(kind, record).map_err(|error| ReplayError { kind, error })
    }

    fn read_kind(kind: i16, record: &Record) -> Result<Option<(String, Self)>, WireError> {
        Ok(Some(match kind {
            OffsetCommitKey::KIND => {
                let OffsetCommitKey { group, topic, partition } = records::read_key::<OffsetCommitKey>(&record.key)?;
                let value = record.value.as_ref().map(records::read_offset).transpose()?;
                (group, Self::under(topic, partition, value))
            }
            GroupMetadataKey::KIND => {
                let (key, value) = read::<GroupMetadataKey>(record)?;
                (key.group, Self::ClassicGroup(value))
            }
            ConsumerGroupMetadataKey::KIND => {
                let (key, value) = read::<ConsumerGroupMetadataKey>(record)?;
                (key.group_id, Self::Epoch(value))
            }
            ConsumerGroupMemberMetadataKey::KIND => {
                let (key, value) = read::<ConsumerGroupMemberMetadataKey>(record)?;
                (key.group_id, Self::Member(key.member_id, value))
            }
            ConsumerGroupTargetAssignmentMetadataKey::KIND => {
                let (key, value) = read::<ConsumerGroupTargetAssignmentMetadataKey>(record)?;
                (key.group_id, Self::TargetEpoch(value))
            }
            ConsumerGroupTargetAssignmentMemberKey::KIND => {
                let (key, value) = read::<ConsumerGroupTargetAssignmentMemberKey>(record)?;
                (key.group_id, Self::Target(key.member_id, value))
            }
            ConsumerGroupCurrentMemberAssignmentKey::KIND => {
                let (key, value) = read::<ConsumerGroupCurrentMemberAssignmentKey>(record)?;
                (key.group_id, Self::CurrentAssignment(key.member_id, value))
            }
            ConsumerGroupRegularExpressionKey::KIND => {
                let (key, value) = read::<ConsumerGroupRegularExpressionKey>(record)?;
                (key.group_id, Self::Expression(key.regular_expression, value))
            }
            _ => return Ok(None),
        }))
    }

    /// Decodes an offset record by its topic name, which may be a real name or one of the pseudo names.
    fn under(topic: String, partition: i32, value: Option<OffsetCommitValue>) -> Self {
        if let Some(id) = topic.strip_prefix(DELETED_TOPIC_PREFIX).and_then(|id| id.parse().ok()) {
            return Self::DeletedTopicOffset(id, partition, value);
        }
        match topic.strip_prefix(PENDING_PREFIX).and_then(Pending::read) {
            Some(of) => Self::Pending(of, partition, value),
            None => Self::Offset(topic, partition, value),
        }
    }

    /// The record that holds it.
    pub(crate) fn record(&self, group: &str) -> Record {
        let group_id = group.to_owned();
        match self {
            Self::ClassicGroup(value) => written(&GroupMetadataKey { group: group_id }, value.as_ref(), 3),
            Self::Epoch(value) => written(&ConsumerGroupMetadataKey { group_id }, value.as_ref(), 0),
            Self::Member(member, value) => {
                let key = ConsumerGroupMemberMetadataKey { group_id, member_id: member.clone() };
                written(&key, value.as_ref(), 0)
            }
            Self::TargetEpoch(value) => {
                written(&ConsumerGroupTargetAssignmentMetadataKey { group_id }, value.as_ref(), 0)
            }
            Self::Target(member, value) => {
                let key = ConsumerGroupTargetAssignmentMemberKey { group_id, member_id: member.clone() };
                written(&key, value.as_ref(), 0)
            }
            Self::CurrentAssignment(member, value) => {
                let key = ConsumerGroupCurrentMemberAssignmentKey { group_id, member_id: member.clone() };
                written(&key, value.as_ref(), 0)
            }
            Self::Expression(expression, value) => {
                let key = ConsumerGroupRegularExpressionKey { group_id, regular_expression: expression.clone() };
                written(&key, value.as_ref(), 0)
            }
            Self::Offset(topic, partition, value) => offset(group_id, topic.clone(), *partition, value.as_ref()),
            Self::DeletedTopicOffset(id, partition, value) => {
                offset(group_id, format!("{DELETED_TOPIC_PREFIX}{id}"), *partition, value.as_ref())
            }
            Self::Pending(of, partition, value) => {
                offset(group_id, format!("{PENDING_PREFIX}{of}"), *partition, value.as_ref())
            }
        }
    }

    /// Whether it deletes something.
    pub(crate) fn deletes(&self) -> bool {
        match self {
            Self::ClassicGroup(value) => value.is_none(),
            Self::Epoch(value) => value.is_none(),
            Self::Member(_, value) => value.is_none(),
            Self::TargetEpoch(value) => value.is_none(),
            Self::Target(_, value) => value.is_none(),
            Self::CurrentAssignment(_, value) => value.is_none(),
            Self::Expression(_, value) => value.is_none(),
            Self::Offset(_, _, value) | Self::DeletedTopicOffset(_, _, value) | Self::Pending(_, _, value) => {
                value.is_none()
            }
        }
    }

    /// Its place in the order in which a group's changes are listed.
    pub(crate) fn position(&self) -> Position {
        match self {
            Self::ClassicGroup(_) => (0, String::new(), 0),
            Self::Epoch(_) => (1, String::new(), 0),
            Self::Member(member, _) => (2, member.clone(), 0),
            Self::TargetEpoch(_) => (3, String::new(), 0),
            Self::Target(member, _) => (4, member.clone(), 0),
            Self::CurrentAssignment(member, _) => (5, member.clone(), 0),
            Self::Expression(expression, _) => (6, expression.clone(), 0),
            Self::Offset(topic, partition, _) => (OFFSETS_RANK, topic.clone(), *partition),
            Self::DeletedTopicOffset(id, partition, _) => (DELETED_TOPIC_RANK, id.to_string(), *partition),
            Self::Pending(of, partition, _) => (PENDING_RANK, of.to_string(), *partition),
        }
    }
}

/// Offsets come after everything about members.
pub(crate) const OFFSETS_RANK: u8 = 7;
/// Offsets of deleted topics come next.
pub(crate) const DELETED_TOPIC_RANK: u8 = 8;
/// Pending ones come last.
pub(crate) const PENDING_RANK: u8 = 9;

/// Copies the bytes, because a slice would keep the whole request or fetched batch in memory.
pub(crate) fn detached(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_700_000_000_000;

    fn partitions(partitions: &[i32], epochs: &[i32]) -> Vec<ConsumerGroupCurrentMemberAssignmentTopicPartitions> {
        vec![ConsumerGroupCurrentMemberAssignmentTopicPartitions {
            topic_id: Uuid::from_u64_pair(7, 1),
            partitions: partitions.to_vec(),
            assignment_epochs: Some(epochs.to_vec()),
        }]
    }

    fn offset(value: OffsetCommitValue) -> Change {
        let value = OffsetCommitValue { offset: 42, metadata: "note".to_owned(), commit_timestamp: NOW, ..value };
        Change::Offset("events".to_owned(), 3, Some(value))
    }

    fn classic() -> Change {
        let member = MemberMetadata {
            member_id: "m".to_owned(),
            group_instance_id: Some("i".to_owned()),
            client_id: "app".to_owned(),
            client_host: "/10.0.0.1".to_owned(),
            rebalance_timeout: 30_000,
            session_timeout: 10_000,
            subscription: Bytes::from_static(&[1, 2, 3]),
            assignment: Bytes::from_static(&[4, 5]),
        };
        Change::ClassicGroup(Some(GroupMetadataValue {
            protocol_type: "consumer".to_owned(),
            generation: 6,
            protocol: Some("range".to_owned()),
            leader: Some("m".to_owned()),
            current_state_timestamp: NOW,
            members: vec![member],
        }))
    }

    fn member(value: ConsumerGroupMemberMetadataValue) -> Change {
        let value = ConsumerGroupMemberMetadataValue {
            client_id: "app".to_owned(),
            client_host: "/10.0.0.1".to_owned(),
            subscribed_topic_names: vec!["events".to_owned()],
            rebalance_timeout_ms: 30_000,
            ..value
        };
        Change::Member("m".to_owned(), Some(value))
    }

    fn migrating_member() -> Change {
        let protocol = ClassicProtocol { name: "range".to_owned(), metadata: Bytes::from_static(&[1, 2, 3]) };
        member(ConsumerGroupMemberMetadataValue {
            subscribed_topic_regex: Some(String::new()),
            classic_member_metadata: Some(ClassicMemberMetadata {
                session_timeout_ms: 10_000,
                supported_protocols: vec![protocol],
            }),
            ..Default::default()
        })
    }

    /// Compares records with the bytes that Apache Kafka 4.4 writes.
    fn check<const N: usize>(cases: [(Change, &str, &str); N]) {
        let hex = |bytes: &Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        for (change, key, value) in cases {
            let record = change.record("g");
            let written = record.value.as_ref().map(hex).unwrap_or_default();
            assert_eq!((hex(&record.key).as_str(), written.as_str()), (key, value), "{change:?}");
            assert_eq!(Change::read(&record), Ok(Some(("g".to_owned(), change))));
        }
    }

    #[test]
    fn records_of_offsets_and_classic_groups_are_kafkas() {
        let topic_id = Uuid::from_u64_pair(7, 1);
        let cases = [
            (
                offset(OffsetCommitValue { leader_epoch: 5, topic_id, ..Default::default() }),
                "000100016700066576656e747300000003",
                "0004000000000000002a00000005056e6f74650000018bcfe5680001001000000000000000070000000000000001",
            ),
            (
                offset(OffsetCommitValue { expire_timestamp: NOW + 60_000, ..Default::default() }),
                "000100016700066576656e747300000003",
                "0001000000000000002a00046e6f74650000018bcfe568000000018bcfe65260",
            ),
            (Change::Offset("events".to_owned(), 3, None), "000100016700066576656e747300000003", ""),
            (
                Change::Pending(
                    Pending { producer: 7, epoch: 1, number: None, is_discarded: false, topic: "t".to_owned() },
                    3,
                    None,
                ),
                "0001000167000d70656e64696e673a373a313a7400000003",
                "",
            ),
            (
                classic(),
                "0002000167",
                "00030008636f6e73756d657200000006000572616e676500016d0000018bcfe568000000000100016d0001690003617070\
                 00092f31302e302e302e31000075300000271000000003010203000000020405",
            ),
        ];
        check(cases);
    }

    #[test]
    fn the_key_of_a_discarded_offset_has_a_mark() {
        let of = Pending { producer: 7, epoch: 1, number: Some(2), is_discarded: true, topic: "t".to_owned() };
        check([(Change::Pending(of, 3, None), "0001000167001070656e64696e673a373a312332213a7400000003", "")]);
    }

    #[test]
    fn an_expiry_time_beside_a_topic_id_is_a_tagged_field() {
        let topic_id = Uuid::from_u64_pair(7, 1);
        check([(
            offset(OffsetCommitValue { expire_timestamp: NOW + 60_000, topic_id, ..Default::default() }),
            "000100016700066576656e747300000003",
            "0004000000000000002affffffff056e6f74650000018bcfe5680002001000000000000000070000000000000001\
             904e080000018bcfe65260",
        )]);
    }

    #[test]
    fn records_of_consumer_groups_are_kafkas() {
        let topic_id = Uuid::from_u64_pair(7, 1);
        let cases = [
            (
                member(ConsumerGroupMemberMetadataValue {
                    instance_id: Some("i".to_owned()),
                    rack_id: Some("r".to_owned()),
                    subscribed_topic_regex: Some("e.*".to_owned()),
                    server_assignor: Some("range".to_owned()),
                    classic_member_metadata: None,
                    ..Default::default()
                }),
                "000500016700016d",
                "000002690272046170700a2f31302e302e302e3102076576656e747304652e2a000075300672616e676501000100",
            ),
            (
                migrating_member(),
                "000500016700016d",
                "00000000046170700a2f31302e302e302e3102076576656e74730100007530000100120100002710020672616e6765040102030000",
            ),
            (Change::Member("m".to_owned(), None), "000500016700016d", ""),
            (
                Change::Epoch(Some(ConsumerGroupMetadataValue { epoch: 9, metadata_hash: 77 })),
                "0003000167",
                "000000000009010008000000000000004d",
            ),
            (
                Change::TargetEpoch(Some(ConsumerGroupTargetAssignmentMetadataValue {
                    assignment_epoch: 9,
                    assignment_timestamp: NOW,
                })),
                "0006000167",
                "0000000000090100080000018bcfe56800",
            ),
            (
                crate::consumer::target_change("m", &[(topic_id, 0), (topic_id, 2)].into()),
                "000700016700016d",
                "000002000000000000000700000000000000010300000000000000020000",
            ),
            (
                Change::CurrentAssignment(
                    "m".to_owned(),
                    Some(ConsumerGroupCurrentMemberAssignmentValue {
                        member_epoch: 8,
                        previous_member_epoch: 7,
                        state: 1,
                        assigned_partitions: partitions(&[0], &[7]),
                        partitions_pending_revocation: partitions(&[1], &[6]),
                        commit_sequence: 0,
                    }),
                ),
                "000800016700016d",
                "000000000008000000070102000000000000000700000000000000010200000000010005020000000702000000000000000700\
                 000000000000010200000001010005020000000600",
            ),
            (
                Change::Expression(
                    "e.*".to_owned(),
                    Some(ConsumerGroupRegularExpressionValue {
                        topics: vec!["events".to_owned()],
                        version: 12,
                        timestamp: NOW,
                    }),
                ),
                "00100001670003652e2a",
                "000002076576656e7473000000000000000c0000018bcfe5680000",
            ),
        ];
        check(cases);
    }
}
