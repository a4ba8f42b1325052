//! Judges a header that was corrected by its checksum. That checksum is spent on finding the damage, so the evidence has to come from
//! elsewhere: the batches that the same producer has written just before and after it.
//!
//! They show its producer id, epoch and sequence numbers, and whether it is transactional. Nothing shows what a marker has decided, or
//! which time a leader has given a batch and repeats to a retry, so such batches are never confirmed.

use protocol::batch::Header;

/// A corrected header, and the nearest ones with records and the same producer id.
pub(super) struct Neighbours {
    corrected: Header,
    before: Option<Header>,
    after: Option<Header>,
}

/// Whether `later` is what the producer of `earlier` writes next. Batches without a producer have no order.
fn continues(earlier: &Header, later: &Header) -> bool {
    let next = earlier.base_sequence.wrapping_add_unsigned(earlier.last_offset_delta).wrapping_add(1) & i32::MAX;
    let has_append_time = earlier.attributes.is_log_append_time() || later.attributes.is_log_append_time();
    earlier.attributes.is_transactional() == later.attributes.is_transactional()
        && (earlier.producer_id < 0 || (earlier.base_sequence >= 0 && later.base_sequence == next && !has_append_time))
}

impl Neighbours {
    pub(super) fn new(corrected: Header) -> Self {
        Self { corrected, before: None, after: None }
    }

    /// Call this for the batches around the corrected one, in the order of the log.
    pub(super) fn note(&mut self, other: &Header) {
        if other.producer_id != self.corrected.producer_id || other.attributes.is_control() || other.record_count == 0 {
            return;
        }
        if other.base_offset < self.corrected.base_offset {
            self.before = Some(*other);
        } else if other.base_offset > self.corrected.base_offset && self.after.is_none() {
            self.after = Some(*other);
        }
    }

    /// Whether a neighbour confirms the header, and none contradicts it. One of another producer epoch does neither.
    pub(super) fn agree(&self) -> bool {
        let header = &self.corrected;
        let has_its_epoch = |other: &Header| other.producer_epoch == header.producer_epoch;
        let verdicts = [
            self.before.filter(has_its_epoch).map(|before| continues(&before, header)),
            self.after.filter(has_its_epoch).map(|after| continues(header, &after)),
        ];
        !header.attributes.is_control()
            && header.record_count == header.last_offset_delta + 1
            && verdicts.contains(&Some(true))
            && !verdicts.contains(&Some(false))
    }
}
