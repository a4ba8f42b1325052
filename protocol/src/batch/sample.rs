//! Tells whether two logs have the same batch at an offset, although either of them may have been compacted.
//!
//! It never calls batches different that were once the same. Compaction keeps a batch's offsets and producer, so those are always
//! compared. The bytes are compared only if neither batch was rewritten.

use super::Header;

/// What is needed to compare a batch with that of another log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sample {
    /// The batch's header.
    pub header: Header,
    /// The CRC-32C of what the batch's checksum covers, except the largest timestamp, which compaction may correct. Backups store it.
    /// None: compaction has rewritten the batch.
    pub fingerprint: Option<u32>,
}

impl Sample {
    /// Of the first of these batches. None if there is no whole one.
    pub fn of(batches: &[u8]) -> Option<Self> {
        let header = Header::parse(batches).ok()?;
        let before = batches.get(Header::CRC_FROM..Header::MAX_TIMESTAMP_END - 8)?;
        let after = batches.get(Header::MAX_TIMESTAMP_END..header.total_len())?;
        let is_original = header.record_count > header.last_offset_delta && !header.attributes.has_delete_horizon();
        Some(Self { header, fingerprint: is_original.then(|| crc32c::crc32c_append(crc32c::crc32c(before), after)) })
    }

    /// Whether both were written as the same batch. None: they share no offset, or compaction has left too little to tell.
    pub fn matches(&self, other: &Self) -> Option<bool> {
        let (ours, theirs) = (&self.header, &other.header);
        let overlap = ours.base_offset < theirs.next_offset() && theirs.base_offset < ours.next_offset();
        if !overlap || ours.record_count == 0 || theirs.record_count == 0 {
            return None;
        }
        let kept = |h: &Header| (h.base_offset, h.last_offset_delta, h.producer_id, h.producer_epoch, h.base_sequence);
        if kept(ours) != kept(theirs) {
            return Some(false);
        }
        if ours.crc == theirs.crc {
            return Some(true);
        }
        let is_same = self.fingerprint? == other.fingerprint?;
        // Kafka's cleaner gives the record of such a marker the time of its append. Without its horizon, it then looks like an original.
        let may_be_rewritten = |h: &Header| h.attributes.is_control() && h.attributes.is_log_append_time();
        (is_same || !may_be_rewritten(ours) || !may_be_rewritten(theirs)).then_some(is_same)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{self, BatchBuilder, Compacted, Compression, Limits};

    /// A tombstone, and then these values.
    fn built(values: &[&str]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(1, Some(b"gone"), None, &[]).unwrap();
        values.iter().for_each(|value| builder.push(2, Some(b"key"), Some(value.as_bytes()), &[]).unwrap());
        builder.build().unwrap()
    }

    fn matches(one: &[u8], other: &[u8]) -> Option<bool> {
        Sample::of(one).unwrap().matches(&Sample::of(other).unwrap())
    }

    /// A marker that was made at `made_ms`, and appended at 9 to a topic with `LogAppendTime`.
    fn appended_marker(made_ms: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(made_ms, Some(&[0, 0, 0, 1]), Some(&[0; 6]), &[]).unwrap();
        let mut marker = builder.build().unwrap();
        batch::set_producer(&mut marker, 7, 0, -1);
        batch::set_transactional(&mut marker, true);
        let len = marker.len();
        batch::check::set_append_time(&mut marker, len, 9);
        marker
    }

    #[test]
    fn a_marker_that_has_lost_its_horizon_does_not_differ_from_its_original() {
        let (original, limits) = (appended_marker(5), Limits::default());
        let Ok(Compacted::Part(with_horizon)) = batch::compact(&original, &limits, Some(50), |_| true) else {
            panic!("the marker gets a horizon")
        };
        assert_eq!(batch::marker_without_horizon(&with_horizon, &limits).unwrap(), original);
        assert_eq!(matches(&original, &appended_marker(9)), None, "Kafka's cleaner keeps only the time of the append");
    }

    #[test]
    fn nothing_that_compaction_does_to_a_batch_makes_it_differ() {
        let (original, limits) = (built(&["real"]), Limits::with_max_batch_bytes(1 << 20));
        let mut misdated = original.clone();
        batch::set_max_timestamp(&mut misdated, 9);
        let emptied = batch::without_records(&Header::parse(&original).unwrap());
        let mut forms = vec![original.clone(), misdated, emptied, batch::gap(0, 7, 0)];
        for (horizon, keeps_all) in [(None, false), (Some(50), true), (Some(60), true), (Some(60), false)] {
            let compacted = batch::compact(&original, &limits, horizon, |key| keeps_all || key.is_tombstone);
            let Ok(Compacted::Part(part)) = compacted else { panic!("it is rewritten") };
            assert_eq!(matches(&part, &built(&["real", "more"])), Some(false));
            forms.push(part);
        }
        assert!(forms.iter().all(|one| forms.iter().all(|other| matches(one, other) != Some(false))));
        assert_eq!([matches(&original, &forms[1]), matches(&original, &built(&["test"]))], [Some(true), Some(false)]);
    }
}
