//! The records that hold what is known of transactional ids.
//!
//! They have the version that Kafka 4.4 writes, since tools read the topic.

mod extension;

use crate::deferred::DeferredMarkers;
use crate::lineage::Lineage;
use crate::partitions::Partitions;
use crate::reach::Reach;
use crate::requests::Record;
use crate::tied_topics::TiedTopics;
use crate::transaction::{Producer, STATES, Transaction, TransactionMetadata, TransactionState};
use bytes::Bytes;
use extension::Extension;
use kafka::messages::*;
use kafka::records::{self, RecordKey};
use kafka::wire::{Field, Reader, WireError};
use protocol::ids::TopicId;

/// The version of the values.
const VERSION: i16 = 1;

/// Why a record could not be read. The record is preserved unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    #[error("a record of type {kind} is damaged: {error}")]
    Damaged {
        /// The type of the record, or -1.
        kind: i16,
        error: WireError,
    },
    #[error("transactional id {id} is in state {state}, and only 0 to 5 exist")]
    State { id: String, state: i8 },
}

/// The transactional id that a record with this key is about, or None if the type of the record is not known here.
pub(crate) fn id(key: &Bytes) -> Result<Option<String>, ReplayError> {
    let kind = records::kind(key).map_err(|error| ReplayError::Damaged { kind: -1, error })?;
    if kind != TransactionLogKey::KIND {
        return Ok(None);
    }
    let key = records::read_key::<TransactionLogKey>(key);
    key.map(|key| Some(key.transactional_id)).map_err(|error| ReplayError::Damaged { kind, error })
}

/// All that is stored of a transactional id.
pub(crate) type Stored = (TransactionMetadata, Vec<DeferredMarkers>, TiedTopics);

/// Decodes a record into its transactional id and that id's new state (`None` for a tombstone). Returns `None` for an
/// unknown record type.
pub(crate) fn read(record: &Record) -> Result<Option<(String, Option<Stored>)>, ReplayError> {
    let Some(id) = id(&record.key)? else { return Ok(None) };
    let Some(value) = &record.value else { return Ok(Some((id, None))) };
    let (value, Extension { topic_ids, deferred, tied, lineage, reach }) =
        read_value(value).map_err(|error| ReplayError::Damaged { kind: TransactionLogKey::KIND, error })?;
    let state = value.transaction_status;
    match usize::try_from(state).ok().and_then(|state| STATES.get(state)) {
        Some((state, _)) => {
            let metadata = TransactionMetadata { reach, ..from_log_value(*state, value, &topic_ids, lineage) };
            Ok(Some((id, Some((metadata, deferred, tied)))))
        }
        None => Err(ReplayError::State { id, state }),
    }
}

fn read_value(value: &Bytes) -> Result<(TransactionLogValue, Extension), WireError> {
    let mut reader = Reader::new(value.clone(), VERSION, true);
    if i16::read(&mut reader)? != VERSION {
        return Ok((records::read_value(value)?, Extension::default()));
    }
    Ok((TransactionLogValue::read(&mut reader)?, Extension::read(&mut reader)?))
}

/// Reads the value of a record from another cluster. None unless it is the state of a producer without an open transaction.
pub(crate) fn read_idle(value: &Bytes) -> Option<TransactionMetadata> {
    let (value, extension) = read_value(value).ok()?;
    let (state, _) = STATES.get(usize::try_from(value.transaction_status).ok()?)?;
    let metadata = from_log_value(*state, value, &[], extension.lineage.imported());
    let is_idle = matches!(metadata.state, TransactionState::Empty | TransactionState::Complete(_))
        && metadata.partitions.is_empty()
        && metadata.next_id.is_none();
    let is_sound = metadata.producer.id >= 0 && metadata.producer.epoch >= 0 && metadata.timeout_ms > 0;
    (is_idle && is_sound).then_some(metadata)
}

fn partitions_of(topics: Vec<TransactionLogValuePartitions>, ids: &[Option<TopicId>]) -> Partitions {
    let mut partitions = Partitions::default();
    for (place, TransactionLogValuePartitions { topic, partition_ids }) in topics.into_iter().enumerate() {
        partitions.add(&topic, ids.get(place).copied().flatten(), &partition_ids);
    }
    partitions
}

fn listed(partitions: &Partitions) -> Vec<TransactionLogValuePartitions> {
    partitions.topics().map(|(topic, partition_ids)| TransactionLogValuePartitions { topic, partition_ids }).collect()
}

fn from_log_value(
    state: TransactionState,
    value: TransactionLogValue,
    ids: &[Option<TopicId>],
    lineage: Lineage,
) -> TransactionMetadata {
    let partitions = partitions_of(value.transaction_partitions.unwrap_or_default(), ids);
    let existing = |id: i64| (id >= 0).then_some(id);
    TransactionMetadata {
        state,
        producer: Producer { id: value.producer_id, epoch: value.producer_epoch },
        next_id: existing(value.next_producer_id),
        previous_id: existing(value.previous_producer_id),
        timeout_ms: value.transaction_timeout_ms,
        partitions,
        started: value.transaction_start_timestamp_ms,
        updated: value.transaction_last_update_timestamp_ms,
        bumps_epoch: value.client_transaction_version >= 2,
        lineage,
        reach: Reach::default(),
    }
}

pub(crate) fn record_of(id: &str, transaction: &Transaction) -> Record {
    let metadata = transaction.metadata.as_ref();
    let mut unreported = metadata.filter(|metadata| transaction.unconfirmed == Some(metadata.current().id)).cloned();
    if let Some(metadata) = &mut unreported {
        metadata.lineage.checked_in = transaction.confirmed_in;
    }
    record(id, unreported.as_ref().or(metadata), &transaction.deferred, &transaction.tied)
}

/// The record for a transactional id. Without metadata it is a tombstone.
pub(crate) fn record(
    id: &str,
    metadata: Option<&TransactionMetadata>,
    deferred: &[DeferredMarkers],
    tied: &TiedTopics,
) -> Record {
    let key = records::write_key(&TransactionLogKey { transactional_id: id.to_owned() });
    let value = metadata.map(|metadata| {
        let extension = Extension {
            topic_ids: metadata.partitions.ids().collect(),
            deferred: deferred.to_vec(),
            tied: tied.clone(),
            lineage: metadata.lineage.clone(),
            reach: metadata.reach.clone(),
        };
        extension.appended_to(records::write_value(&to_log_value(metadata), VERSION))
    });
    Record { key, value }
}

fn to_log_value(metadata: &TransactionMetadata) -> TransactionLogValue {
    let partitions = (metadata.state != TransactionState::Empty).then(|| listed(&metadata.partitions));
    TransactionLogValue {
        producer_id: metadata.producer.id,
        producer_epoch: metadata.producer.epoch,
        transaction_timeout_ms: metadata.timeout_ms,
        transaction_status: metadata.state.number(),
        transaction_partitions: partitions,
        transaction_last_update_timestamp_ms: metadata.updated,
        transaction_start_timestamp_ms: metadata.started,
        previous_producer_id: metadata.previous_id.unwrap_or(-1),
        next_producer_id: metadata.next_id.unwrap_or(-1),
        client_transaction_version: if metadata.bumps_epoch { 2 } else { 0 },
        next_producer_epoch: -1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lineage::{EpochRun, LinkTurn};
    use crate::marks::{Mark, Marks, Position};
    use crate::transaction::{Ending, Outcome};
    use protocol::ids::{LeaderEpoch, LinkId, TopicPartition};

    const NOW: i64 = 1_700_000_000_000;

    fn metadata(state: TransactionState, id: i64, epoch: i16) -> TransactionMetadata {
        let mut partitions = Partitions::default();
        if matches!(state, TransactionState::Ongoing | TransactionState::Prepare(_)) {
            partitions.add("events", None, &[3]);
        }
        TransactionMetadata {
            state,
            producer: Producer { id, epoch },
            next_id: None,
            previous_id: None,
            timeout_ms: 60_000,
            partitions,
            started: NOW,
            updated: NOW,
            bumps_epoch: true,
            lineage: Lineage::default(),
            reach: Reach::default(),
        }
    }

    /// Checks that a record reads back, for older releases too. Returns what follows Kafka's value, in hexadecimal.
    fn extension_of(metadata: &TransactionMetadata, deferred: Vec<DeferredMarkers>, tied: TiedTopics) -> String {
        let extended = record("t", Some(metadata), &deferred, &tied);
        assert_eq!(read(&extended), Ok(Some(("t".to_owned(), Some((metadata.clone(), deferred, tied))))));
        let (value, plain) = (extended.value.expect("it is no tombstone"), to_log_value(metadata));
        let extension = &value[records::write_value(&plain, VERSION).len()..];
        assert_eq!(records::read_value(&value), Ok(plain));
        extension.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn topic_ids_and_deferred_markers_follow_the_value_that_older_releases_read() {
        let plain = metadata(TransactionState::Ongoing, 4_000, 7);
        let events = |id| partitions_of(listed(&plain.partitions), &[Some(TopicId(uuid::Uuid::from_u128(id)))]);
        let ending = Ending { producer: plain.producer, outcome: Outcome::Commit, bumps_epoch: false };
        let deferred = vec![DeferredMarkers { number: 0, ending, partitions: events(10) }];
        let metadata = TransactionMetadata { partitions: events(11), ..plain.clone() };
        let golden = "0001020000000000000000000000000000000b020000000000000fa00007010002076576656e7473020000000300\
                      020000000000000000000000000000000a";
        assert_eq!(extension_of(&metadata, deferred, TiedTopics::default()), golden);
    }

    #[test]
    fn tied_topics_outlast_the_transaction() {
        let ended = metadata(TransactionState::Complete(Outcome::Commit), 4_000, 7);
        let tied = TiedTopics([10, 11].map(|id| TopicId(uuid::Uuid::from_u128(id))).to_vec());
        let golden = "00020101030000000000000000000000000000000a0000000000000000000000000000000b";
        assert_eq!(extension_of(&ended, Vec::new(), tied), golden);
    }

    #[test]
    fn the_lineage_follows_the_tied_topics() {
        let mut ended = metadata(TransactionState::Complete(Outcome::Commit), 4_000, 7);
        let (id, position) = (uuid::Uuid::from_u128(10), Position { leader_epoch: LeaderEpoch(2), offset: 17 });
        let marks = [(0, Some(Outcome::Commit)), (1, None)].map(|(partition, outcome)| {
            (
                TopicPartition { topic: TopicId(id), partition },
                vec![Mark { position, producer: ended.producer, outcome }],
            )
        });
        ended.lineage = Lineage {
            checked_in: Some(LeaderEpoch(300)),
            is_retiring: true,
            is_fenced: false,
            is_without_aborts: true,
            retired: Some(Producer { id: 9, epoch: 2 }),
            committed: vec![EpochRun { producer: 4_000, first: 1, last: 6 }],
            aborted: vec![EpochRun { producer: 9, first: 1, last: 2 }],
            doubted: Some(9),
            unsettled: None,
            numbered: 5,
            has_number: true,
            marks: Marks { by_partition: marks.into(), has_gaps: false },
            turns: vec![LinkTurn { link: LinkId(id), turn: 3 }],
        };
        let golden = "0005010101000000000000012c01000100000000000000090002020000000000000fa0000100060101\
                      020000000000000009000100020000000000000009ffffffffffffffff000000000000000501\
                      0000000002010000000000000000000000000000000a00000000020000000200000000000000110000000000000fa0000701\
                      0000000001020000000200000000000000110000000000000fa00007ff\
                      020000000000000000000000000000000a0000000000000003";
        assert_eq!(extension_of(&ended, Vec::new(), TiedTopics::default()), golden);
        let value = record("t", Some(&ended), &[], &TiedTopics::default()).value.expect("it is no tombstone");
        assert_eq!(read_idle(&value).map(|idle| idle.lineage), Some(ended.lineage.imported()));
    }

    #[test]
    fn the_reach_follows_the_lineage() {
        let reach = Reach { groups: ["g".to_owned()].into(), topics: [TopicId(uuid::Uuid::from_u128(10))].into() };
        let ended = TransactionMetadata { reach, ..metadata(TransactionState::Complete(Outcome::Commit), 4_000, 7) };
        let hex = extension_of(&ended, Vec::new(), TiedTopics::default());
        assert!(hex.starts_with("0004010101") && hex.ends_with("020267020000000000000000000000000000000a"), "{hex}");
    }

    /// Compares records with the bytes that Apache Kafka 4.4 writes.
    #[test]
    fn records_have_the_bytes_that_kafka_writes() {
        let empty =
            TransactionMetadata { started: -1, bumps_epoch: false, ..metadata(TransactionState::Empty, 4_000, 7) };
        let ending = metadata(TransactionState::Prepare(Outcome::Commit), 4_000, i16::MAX);
        let ended = metadata(TransactionState::Complete(Outcome::Abort), 5_000, 0);
        let cases = [
            (empty, "00010000000000000fa000070000ea6000000000018bcfe56800ffffffffffffffff00"),
            (
                metadata(TransactionState::Ongoing, 4_000, 7),
                "00010000000000000fa000070000ea600102076576656e74730200000003000000018bcfe568000000018bcfe568000102020002",
            ),
            (
                TransactionMetadata { previous_id: Some(4_000), next_id: Some(5_000), ..ending },
                "00010000000000000fa07fff0000ea600202076576656e74730200000003000000018bcfe568000000018bcfe56800030008000000\
                 0000000fa00108000000000000138802020002",
            ),
            (
                TransactionMetadata { previous_id: Some(4_000), ..ended },
                "0001000000000000138800000000ea6005010000018bcfe568000000018bcfe568000200080000000000000fa002020002",
            ),
        ];
        let hex = |bytes: &Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        for (metadata, expected) in cases {
            let record = record("t", Some(&metadata), &[], &TiedTopics::default());
            let value = record.value.as_ref().map(hex).unwrap_or_default();
            assert_eq!((hex(&record.key).as_str(), value.as_str()), ("0000000174", expected), "{metadata:?}");
            assert_eq!(read(&record), Ok(Some(("t".to_owned(), Some((metadata, Vec::new(), TiedTopics::default()))))));
        }
        assert_eq!(read(&record("t", None, &[], &TiedTopics::default())), Ok(Some(("t".to_owned(), None))));
    }
}
