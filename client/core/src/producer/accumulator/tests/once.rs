//! An idempotent producer and the leader of its partition, with everything between them that can fail.

use super::*;
use crate::retry::Dice;
use leader::Producers;

#[path = "../../../../../tests/it/leader.rs"]
mod leader;

#[derive(Default)]
struct Leader {
    log: Vec<(Header, Vec<u64>)>,
    /// Number of batches that no other leader lacks.
    committed: usize,
    producers: Producers,
}

fn serials(batch: &mut Batch<u32>) -> Vec<u64> {
    values(batch).iter().map(|value| value.parse().unwrap()).collect()
}

impl Leader {
    fn receive(&mut self, batch: &mut Batch<u32>, takes: bool) -> Result<(), ErrorCode> {
        let header = Header::parse(&batch.bytes().unwrap()).unwrap();
        if self.producers.judge(&header)?.is_none() {
            if !takes {
                return Err(ErrorCode::MessageTooLarge);
            }
            self.producers.appended(&header, 0);
            self.log.push((header, serials(batch)));
        }
        Ok(())
    }

    /// Another leader follows, which has only so many batches.
    fn cut(&mut self, batches: usize) {
        self.log.truncate(batches);
        self.producers = Producers::default();
        self.log.iter().for_each(|(header, _)| self.producers.appended(header, 0));
    }
}

struct Run {
    acc: Accumulator<u32>,
    leader: Leader,
    wire: VecDeque<Batch<u32>>,
    dice: Dice,
    next_serial: u64,
    /// Serial numbers of the records that were reported as written, and as certainly not written.
    written: Vec<u64>,
    not_written: Vec<u64>,
    retries: usize,
}

impl Run {
    fn new(seed: u64) -> Self {
        let options =
            Settings { idempotent_in_flight: Some(5), linger_ms: 0, delivery_timeout_ms: 1 << 40, ..settings() };
        let mut acc = Accumulator::new(options);
        acc.identify(Some(ProducerEpoch { id: 7, epoch: 0 }));
        Self {
            acc,
            leader: Leader::default(),
            wire: VecDeque::new(),
            dice: Dice::new(seed),
            next_serial: 0,
            written: vec![],
            not_written: vec![],
            retries: 0,
        }
    }

    fn happens(&mut self, percent: u64) -> bool {
        self.dice.below(100) < percent
    }

    fn step(&mut self) {
        match self.dice.below(20) {
            0..8 => {
                let value = format!("{:0300}", self.next_serial);
                self.next_serial += u64::from(push(&mut self.acc, 0, value.as_bytes(), 0).is_ok());
            }
            8..13 => self.send(),
            13..18 => self.deliver(10),
            18 => {
                // The connection breaks after some of the requests have arrived.
                let arrived = self.dice.below(self.wire.len() as u64 + 1) as usize;
                for (number, mut batch) in std::mem::take(&mut self.wire).into_iter().enumerate() {
                    if number < arrived {
                        // Nobody hears the answer.
                        let _ = self.leader.receive(&mut batch, true);
                    }
                    batch.progress.maybe_written = true;
                    self.fail(batch, 5);
                }
            }
            _ => {
                let uncommitted = (self.leader.log.len() - self.leader.committed) as u64;
                let kept = self.leader.committed + self.dice.below(uncommitted + 1) as usize;
                self.leader.cut(kept);
            }
        }
    }

    fn send(&mut self) {
        for key in self.acc.ready(0) {
            self.wire.extend(self.acc.take(key).map(|(batch, _)| batch));
        }
    }

    /// The next request arrives and is answered. `faults`: how many of a hundred are refused without a reason.
    fn deliver(&mut self, faults: u64) {
        let Some(mut batch) = self.wire.pop_front() else { return };
        let takes = !self.happens(faults);
        let answer =
            if self.happens(faults) { Err(ErrorCode::Overloaded) } else { self.leader.receive(&mut batch, takes) };
        let Err(code) = answer else {
            self.leader.committed = self.leader.log.len();
            self.written.extend(serials(&mut batch));
            return self.acc.acknowledge(&batch);
        };
        self.acc.refused(&mut batch, code);
        if code != ErrorCode::MessageTooLarge {
            return self.fail(batch, faults);
        }
        if let Err(single) = self.acc.split(batch, 0, |_| 0) {
            self.fail(*single, 100);
        }
    }

    /// A batch is sent again, or given up.
    fn fail(&mut self, mut batch: Batch<u32>, percent_given_up: u64) {
        if !self.happens(percent_given_up) {
            self.retries += 1;
            return self.acc.retry(batch, 0);
        }
        if !batch.progress.maybe_written {
            self.not_written.extend(serials(&mut batch));
        }
        self.acc.settle(&batch);
    }
}

#[test]
fn whatever_fails_each_record_is_stored_once_and_in_order() {
    let (mut epochs, mut retries, mut refused) = (0, 0, 0);
    for seed in 0..200 {
        let mut run = Run::new(seed);
        (0..300).for_each(|_| run.step());
        while run.acc.used() > 0 {
            run.send();
            assert!(!run.wire.is_empty(), "seed {seed}: a batch waits for ever");
            run.deliver(0);
        }
        let stored: Vec<u64> = run.leader.log.iter().flat_map(|(_, serials)| serials).copied().collect();
        assert!(stored.is_sorted_by(|a, b| a < b), "seed {seed}: {stored:?}");
        assert!(run.written.iter().all(|serial| stored.binary_search(serial).is_ok()), "seed {seed}: lost");
        assert!(run.not_written.iter().all(|serial| stored.binary_search(serial).is_err()), "seed {seed}: written");
        epochs += run.leader.log.last().map_or(0, |(header, _)| usize::from(header.producer_epoch.unsigned_abs()));
        (retries, refused) = (retries + run.retries, refused + run.not_written.len());
    }
    assert!(epochs > 100 && retries > 1_000 && refused > 100, "{epochs} epochs, {retries} retries, {refused} refused");
}
