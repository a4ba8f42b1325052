//! Markers as control batches, with Kafka's records, so that every consumer understands them.

use bytes::Bytes;
use kafka::records::EndTransactionMarker;
use protocol::batch::{self, BatchBuilder, Compression, Header, Limits};

use broker_replica::transactions::{Marker, TransactionStep};

/// The batch that writes a marker.
pub fn batch_of(marker: &Marker, time_ms: i64) -> Bytes {
    let Marker { producer, epoch, coordinator_epoch, commit } = *marker;
    let (key, value) = EndTransactionMarker { commit, coordinator_epoch }.write();
    let mut builder = BatchBuilder::new(Compression::None);
    // Markers have no sequence number.
    builder.set_producer(producer, epoch, -1);
    builder.push(time_ms, Some(&key), Some(&value), &[]).expect("its record has a few bytes");
    let mut batch = builder.build().expect("it has a small record");
    batch::set_transactional(&mut batch, true);
    batch.into()
}

/// The effect of a validated batch on a transaction. For a control batch, `control` must hold all its bytes.
pub(crate) fn step_of(header: &Header, control: &[u8]) -> Option<TransactionStep> {
    if header.attributes.is_control() { marker_of(header, control) } else { TransactionStep::of_records(header) }
}

/// Decodes a transaction marker. None if this is another kind of control batch, or compaction has emptied it.
fn marker_of(header: &Header, control: &[u8]) -> Option<TransactionStep> {
    let mut records = batch::records(&Bytes::copy_from_slice(control), &Limits::default()).ok()?;
    let record = records.next()?.ok()?.record;
    let EndTransactionMarker { commit, coordinator_epoch } =
        EndTransactionMarker::read(&record.key?, &record.value?).ok()??;
    let (producer, epoch) = (header.producer_id, header.producer_epoch);
    Some(TransactionStep::End(Marker { producer, epoch, coordinator_epoch, commit }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{BatchError, Origin, check};

    #[test]
    fn a_marker_is_read_as_it_was_written_and_no_client_can_send_one() {
        for commit in [false, true] {
            let marker = Marker { producer: 7 << 32, epoch: i16::MAX, coordinator_epoch: 9, commit };
            let batch = batch_of(&marker, 1_700_000_000_000);
            let header = check(&batch, &Limits::default(), Origin::Cluster).expect("a sound batch").header;
            assert_eq!(step_of(&header, &batch), Some(TransactionStep::End(marker)));
            assert_eq!((header.base_sequence, header.record_count, header.max_timestamp), (-1, 1, 1_700_000_000_000));
            let refused = check(&batch, &Limits::default(), Origin::Client);
            assert_eq!(refused, Err(BatchError::Reserved { bit: "control" }));
        }
    }

    #[test]
    fn other_control_batches_and_batches_without_records_do_nothing_to_transactions() {
        let marker = Marker { producer: 7, epoch: 0, coordinator_epoch: 0, commit: true };
        let mut other = batch_of(&marker, 0).to_vec();
        // The type in the record's key, behind the length, attributes, deltas and length of the key.
        let kind = Header::LEN + 5 + 3;
        assert_eq!(other[kind], 1);
        other[kind] = 2;
        let header = Header::parse(&other).expect("a whole header");
        assert_eq!(step_of(&header, &other), None);
        let mut records = BatchBuilder::new(Compression::None);
        records.set_producer(7, 3, 0);
        records.push(0, None, Some(b"a"), &[]).expect("small");
        let mut records = records.build().expect("not empty");
        batch::set_transactional(&mut records, false);
        let header = Header::parse(&records).expect("a whole header");
        assert_eq!(step_of(&header, &[]), Some(TransactionStep::Records { producer: 7, epoch: 3 }));
        assert_eq!(step_of(&Header { record_count: 0, ..header }, &[]), None);
    }
}
