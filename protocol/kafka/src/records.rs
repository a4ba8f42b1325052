//! Records of `__consumer_offsets` and `__transaction_state`: a key begins with the type of the record, a value with its version, both
//! 16 bits. Tools read these topics, so the versions that are written are those that Kafka writes.
//!
//! Also the markers that end a transaction in each of its partitions.

use crate::messages::*;
use crate::wire::{Field, Reader, WireError, Writer};
use bytes::Bytes;
use uuid::Uuid;

/// A record of such a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// What it is about. A later record with the same key replaces it.
    pub key: Bytes,
    /// None deletes what the key stands for.
    pub value: Option<Bytes>,
}

/// The key of a record.
pub trait RecordKey: Field {
    /// What a record with this key holds.
    type Value: RecordValue;
    /// The type of the record.
    const KIND: i16;
}

/// The value of a record.
pub trait RecordValue: Field {
    /// The highest version that is understood.
    const HIGHEST: i16;
    /// The first version whose lengths are varints.
    const FLEXIBLE_SINCE: i16;
}

macro_rules! records {
    ($($kind:literal $key:ident => $value:ident, up to $highest:literal, flexible $flexible:literal;)*) => {
        $(impl RecordKey for $key {
            type Value = $value;
            const KIND: i16 = $kind;
        }

        impl RecordValue for $value {
            const HIGHEST: i16 = $highest;
            const FLEXIBLE_SINCE: i16 = $flexible;
        })*

        #[cfg(test)]
        pub(crate) fn described() -> Vec<(&'static str, crate::tests::Described)> {
            vec![$((stringify!($key), $key::described()), (stringify!($value), $value::described()),)*]
        }
    };
}

records! {
    0 TransactionLogKey => TransactionLogValue, up to 1, flexible 1;
    1 OffsetCommitKey => OffsetCommitValue, up to 4, flexible 4;
    2 GroupMetadataKey => GroupMetadataValue, up to 4, flexible 4;
    3 ConsumerGroupMetadataKey => ConsumerGroupMetadataValue, up to 0, flexible 0;
    5 ConsumerGroupMemberMetadataKey => ConsumerGroupMemberMetadataValue, up to 0, flexible 0;
    6 ConsumerGroupTargetAssignmentMetadataKey => ConsumerGroupTargetAssignmentMetadataValue, up to 0, flexible 0;
    7 ConsumerGroupTargetAssignmentMemberKey => ConsumerGroupTargetAssignmentMemberValue, up to 0, flexible 0;
    8 ConsumerGroupCurrentMemberAssignmentKey => ConsumerGroupCurrentMemberAssignmentValue, up to 0, flexible 0;
    16 ConsumerGroupRegularExpressionKey => ConsumerGroupRegularExpressionValue, up to 0, flexible 0;
}

/// The bytes of a key.
pub fn write_key<K: RecordKey>(key: &K) -> Bytes {
    let mut writer = Writer::new(0, false);
    K::KIND.write(&mut writer);
    key.write(&mut writer);
    writer.finish().concat().into()
}

/// The type of the record that has this key.
pub fn kind(key: &Bytes) -> Result<i16, WireError> {
    i16::read(&mut Reader::new(key.clone(), 0, false))
}

/// Reads a key whose type is known ([`kind`]).
pub fn read_key<K: RecordKey>(key: &Bytes) -> Result<K, WireError> {
    let mut reader = Reader::new(key.clone(), 0, false);
    i16::read(&mut reader)?;
    K::read(&mut reader)
}

/// The bytes of a value in this version.
pub fn write_value<V: RecordValue>(value: &V, version: i16) -> Bytes {
    versioned(value, version, V::FLEXIBLE_SINCE)
}

/// Reads a value. A newer version than this build knows is read as the highest known one, which works as long as it
/// starts with the same fields.
pub fn read_value<V: RecordValue>(value: &Bytes) -> Result<V, WireError> {
    let version = i16::read(&mut Reader::new(value.clone(), 0, false))?;
    read_versioned(value, version.min(V::HIGHEST), V::FLEXIBLE_SINCE)
}

// Kafka's `OffsetCommitValue` with a tag of our own, which other readers skip. Kafka counts its tags from 0.
crate::messages! {
    StoredOffset {
        offset: i64 = 0..;
        leader_epoch: i32 = 3.., or -1;
        metadata: String = 0..;
        commit_timestamp: i64 = 0..;
        expire_timestamp: i64 = 1..=1, or -1;
    }, tagged {
        0 topic_id: Uuid = 4..;
        10_000 tagged_expiry: i64 = 4.., or -1;
    }
}

impl RecordValue for StoredOffset {
    const HIGHEST: i16 = OffsetCommitValue::HIGHEST;
    const FLEXIBLE_SINCE: i16 = OffsetCommitValue::FLEXIBLE_SINCE;
}

/// The bytes of a committed offset. Kafka has an expiry time only in version 1 and a topic id only in version 4, so both together need our tag.
pub fn write_offset(value: &OffsetCommitValue) -> Bytes {
    if value.expire_timestamp < 0 {
        return write_value(value, 4);
    }
    if value.topic_id.is_nil() {
        return write_value(value, 1);
    }
    let OffsetCommitValue { offset, leader_epoch, metadata, commit_timestamp, expire_timestamp, topic_id } =
        value.clone();
    let tagged_expiry = expire_timestamp;
    write_value(
        &StoredOffset { offset, leader_epoch, metadata, commit_timestamp, expire_timestamp, topic_id, tagged_expiry },
        4,
    )
}

/// Reads a committed offset of any version.
pub fn read_offset(value: &Bytes) -> Result<OffsetCommitValue, WireError> {
    let StoredOffset { offset, leader_epoch, metadata, commit_timestamp, expire_timestamp, topic_id, tagged_expiry } =
        read_value::<StoredOffset>(value)?;
    let expire_timestamp = expire_timestamp.max(tagged_expiry);
    Ok(OffsetCommitValue { offset, leader_epoch, metadata, commit_timestamp, expire_timestamp, topic_id })
}

fn versioned<T: Field>(message: &T, version: i16, flexible_since: i16) -> Bytes {
    let mut writer = Writer::new(version, false);
    version.write(&mut writer);
    let mut writer = writer.into_body(version >= flexible_since);
    message.write(&mut writer);
    writer.finish().concat().into()
}

fn read_versioned<T: Field>(bytes: &Bytes, version: i16, flexible_since: i16) -> Result<T, WireError> {
    let mut reader = Reader::new(bytes.clone(), version, false);
    i16::read(&mut reader)?;
    T::read(&mut reader.into_body(version >= flexible_since))
}

/// What a consumer of the classic protocol subscribes to, as it tells its group.
pub fn read_subscription(metadata: &Bytes) -> Result<ConsumerProtocolSubscription, WireError> {
    let version = i16::read(&mut Reader::new(metadata.clone(), 0, false))?;
    read_versioned(metadata, version.clamp(0, CONSUMER_PROTOCOL_HIGHEST), i16::MAX)
}

/// Which partitions a consumer of the classic protocol is to read.
pub fn read_assignment(assignment: &Bytes) -> Result<ConsumerProtocolAssignment, WireError> {
    let version = i16::read(&mut Reader::new(assignment.clone(), 0, false))?;
    read_versioned(assignment, version.clamp(0, CONSUMER_PROTOCOL_HIGHEST), i16::MAX)
}

/// The bytes of a subscription in this version.
pub fn write_subscription(subscription: &ConsumerProtocolSubscription, version: i16) -> Bytes {
    versioned(subscription, version, i16::MAX)
}

/// The bytes of an assignment in this version.
pub fn write_assignment(assignment: &ConsumerProtocolAssignment, version: i16) -> Bytes {
    versioned(assignment, version, i16::MAX)
}

const CONSUMER_PROTOCOL_HIGHEST: i16 = 3;

/// The record of a control batch that ends a producer's transaction in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndTransactionMarker {
    /// True for a commit marker, false for an abort marker.
    pub commit: bool,
    /// The epoch of the transaction coordinator that decided the outcome. Markers from earlier coordinators are stale.
    pub coordinator_epoch: i32,
}

impl EndTransactionMarker {
    /// The key and the value of the record.
    pub fn write(&self) -> (Bytes, Bytes) {
        let mut key = Writer::new(0, false);
        0_i16.write(&mut key);
        i16::from(self.commit).write(&mut key);
        let mut value = Writer::new(0, false);
        0_i16.write(&mut value);
        self.coordinator_epoch.write(&mut value);
        (key.finish().concat().into(), value.finish().concat().into())
    }

    /// Reads a record of a control batch. None: it is another kind of control record, and ends nothing.
    pub fn read(key: &Bytes, value: &Bytes) -> Result<Option<Self>, WireError> {
        let mut key = Reader::new(key.clone(), 0, false);
        i16::read(&mut key)?;
        let commit = match i16::read(&mut key)? {
            0 => false,
            1 => true,
            _ => return Ok(None),
        };
        let mut value = Reader::new(value.clone(), 0, false);
        i16::read(&mut value)?;
        Ok(Some(Self { commit, coordinator_epoch: i32::read(&mut value)? }))
    }
}
