//! Idempotent producers of the simulation. Each has up to five batches in flight and repeats them, in order, until they
//! are acknowledged. Answers get lost, and repeated batches go to any broker.

use super::sim::Rng;
use crate::effect::ProduceOutcome;
use crate::input::RequestId;
use crate::limits::PRODUCER_BATCHES;
use crate::producers::Sequence;
use protocol::error::ErrorCode;
use std::collections::VecDeque;

/// Values of writers begin here. Each writer has so many, and uses them in order.
const VALUES: u64 = 1 << 40;

/// The writer of a value, if one wrote it.
pub(super) fn writer_of(value: u64) -> Option<u64> {
    (value / VALUES).checked_sub(1)
}

#[derive(Debug, Clone, Copy)]
struct Sent {
    sequence: Sequence,
    value: u64,
    /// The attempt whose answer is awaited.
    request: Option<RequestId>,
    acknowledged: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Writer {
    number: u64,
    epoch: i16,
    /// Sequence number of the next new batch.
    next: i32,
    values: u64,
    /// A batch of this epoch was acknowledged, so every later leader knows the producer. Before that, whichever batch
    /// comes first would count as its first one.
    is_known: bool,
    /// Batches from the first one on that is not acknowledged.
    window: VecDeque<Sent>,
}

impl Writer {
    pub(super) fn new(number: u64) -> Self {
        // A producer that nobody knows may begin with any number, if it insists. This one soon passes the largest.
        let next = if number == 0 { 0 } else { i32::MAX - 20 };
        Self { number, epoch: 0, next, values: 0, is_known: false, window: VecDeque::new() }
    }

    /// What it sends next, as this request: the first batch that has to be repeated, or a new one. None: it waits.
    pub(super) fn send(&mut self, request: RequestId, rng: &mut Rng) -> Option<(Sequence, u64)> {
        if rng.chance(10)
            && let Some(sent) = self.window.iter_mut().find(|sent| sent.request.is_some())
        {
            // It does not wait any longer.
            sent.request = None;
        }
        if self.window.iter().all(|sent| sent.acknowledged || sent.request.is_some()) {
            let most = if self.is_known { PRODUCER_BATCHES } else { 1 };
            if self.window.len() >= most {
                return None;
            }
            self.begin_batch(rng);
        }
        let sent = self.window.iter_mut().find(|sent| !sent.acknowledged && sent.request.is_none())?;
        sent.request = Some(request);
        Some((sent.sequence, sent.value))
    }

    fn begin_batch(&mut self, rng: &mut Rng) {
        let (producer, epoch, first) = (self.number as i64, self.epoch, self.next);
        let last = first.wrapping_add(rng.below(3) as i32) & i32::MAX;
        self.next = last.wrapping_add(1) & i32::MAX;
        self.values += 1;
        self.window.push_back(Sent {
            sequence: Sequence { producer, epoch, first, last, max_timestamp: 0, is_append_time: false, checksum: 0 },
            value: (self.number + 1) * VALUES + self.values,
            request: None,
            acknowledged: false,
        });
    }

    /// Takes the answer to one of its requests. An error: a batch was refused although all before it are acknowledged.
    pub(super) fn heard(&mut self, request: RequestId, outcome: ProduceOutcome) -> Result<(), String> {
        let Some(at) = self.window.iter().position(|sent| sent.request == Some(request)) else { return Ok(()) };
        self.window[at].request = None;
        match outcome {
            ProduceOutcome::Written { .. } => (self.window[at].acknowledged, self.is_known) = (true, true),
            ProduceOutcome::Refused(ErrorCode::OutOfOrderSequence | ErrorCode::InvalidProducerEpoch) if at == 0 => {
                return Err(format!("writer {} cannot go on: {outcome:?} for {:?}", self.number, self.window[0]));
            }
            ProduceOutcome::Refused(_) => {}
        }
        while self.window.pop_front_if(|first| first.acknowledged).is_some() {}
        Ok(())
    }

    /// Gives up what was not acknowledged, and begins anew.
    pub(super) fn begin_anew(&mut self) {
        self.window.clear();
        (self.epoch, self.next, self.is_known) = (self.epoch + 1, 0, false);
    }

    /// The broker that had these requests is dead.
    pub(super) fn lost(&mut self, requests: &[RequestId]) {
        for sent in self.window.iter_mut().filter(|sent| sent.request.is_some_and(|id| requests.contains(&id))) {
            sent.request = None;
        }
    }
}
