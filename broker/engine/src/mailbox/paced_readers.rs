//! Whose turn it is among the readers that catch up, and which of them must not wait because their producers would outrun them.

use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::links::{Link, LinkState};
use std::collections::BTreeMap;

use crate::limits::{
    CATCH_UP_ANSWERS, CATCH_UP_FORGOTTEN_MS, CATCH_UP_GAIN, CATCH_UP_PARTITIONS_MAX, CATCH_UP_PIECE_BYTES,
    CATCH_UP_WAIT_MS_MAX, MIRROR_BACKLOG_BYTES,
};

/// Whether an answer of so many bytes leaves a mirror far enough behind to give way. Under a bound on the lag, or in a switch, that would
/// stop the very writes that it gives way to.
pub fn mirror_gives_way(link: &Link, steps: &[(TopicPartition, Step)], bytes: usize) -> bool {
    let read: u128 = steps.iter().map(|(_, step)| u128::from(step.read)).sum();
    let left: u128 = steps.iter().map(|(_, step)| u128::from(step.end.saturating_sub(step.next))).sum();
    link.terms.max_lag_ms.is_none()
        && matches!(link.state, LinkState::Owning | LinkState::Mirroring | LinkState::Resyncing)
        && left * bytes as u128 > read * MIRROR_BACKLOG_BYTES
}

/// What an answer has brought of one partition, in offsets.
#[derive(Debug, Clone, Copy)]
pub struct Step {
    pub read: u64,
    pub next: u64,
    pub end: u64,
}

impl Step {
    pub fn is_far_behind(&self) -> bool {
        self.read > 0 && self.end.saturating_sub(self.next) / self.read > CATCH_UP_ANSWERS
    }
}

/// How a reader gets on in one partition.
#[derive(Debug)]
struct Progress {
    last: Step,
    /// The records that it has read beyond those that [`CATCH_UP_GAIN`] asks for.
    lead: i128,
}

impl Progress {
    fn take(&mut self, step: Step) {
        let (read, written) = (i128::from(step.read), i128::from(step.end.saturating_sub(self.last.end)));
        // Only debts are carried over, or what it has gained in quiet times would let it fall behind when its producers speed up.
        self.lead = if step.next >= step.end { 0 } else { self.lead.min(0) + read - CATCH_UP_GAIN * written };
        self.last = step;
    }
}

#[derive(Debug, Default)]
struct Reader {
    partitions: BTreeMap<TopicPartition, Progress>,
    turn: Millis,
    answered_at: Millis,
    /// The partitions in which it has had a debt, each with the time of the last answer for it.
    debts: BTreeMap<TopicPartition, Millis>,
}

#[derive(Debug)]
pub struct Readers<Key> {
    readers: BTreeMap<Key, Reader>,
    /// How many they remember together.
    partitions: usize,
    /// When all answers so far are paid for, in microseconds.
    paid_at_us: u64,
    swept_at: Millis,
}

impl<Key> Default for Readers<Key> {
    fn default() -> Self {
        Self { readers: BTreeMap::new(), partitions: 0, paid_at_us: 0, swept_at: 0 }
    }
}

impl<Key: Ord + Copy> Readers<Key> {
    pub fn wait_ms(&self, key: Key, positions: impl Iterator<Item = (TopicPartition, u64)>, now: Millis) -> Millis {
        let Some(reader) = self.readers.get(&key) else { return 0 };
        // Over gRPC, a consumer that is up to date may share the connection.
        let continued =
            positions.filter_map(|(at, offset)| reader.partitions.get(&at).filter(|one| one.last.next == offset));
        let mut is_gaining = false;
        for progress in continued {
            if progress.lead < 0 {
                return 0;
            }
            is_gaining |= progress.lead > 0 && progress.last.is_far_behind();
        }
        if is_gaining { reader.turn.saturating_sub(now) } else { 0 }
    }

    /// The same for a mirror, which reads several ranges of a partition at once. All its partitions share its connections, so a debt in
    /// any of them ends the waiting.
    pub fn mirror_wait_ms(
        &self,
        key: Key,
        mut positions: impl Iterator<Item = (TopicPartition, u64)>,
        now: Millis,
    ) -> Millis {
        let Some(reader) = self.readers.get(&key).filter(|reader| reader.debts.is_empty()) else { return 0 };
        let is_gaining = positions.any(|(at, next)| {
            reader.partitions.get(&at).is_some_and(|one| one.lead > 0 && Step { next, ..one.last }.is_far_behind())
        });
        if is_gaining { reader.turn.saturating_sub(now) } else { 0 }
    }

    /// The most that a reader gets of a partition in which it gives way, so that no write waits behind a large answer. It is what the
    /// pace allows in the time that the reader has taken, so a distant one loses nothing. A partition that got nothing last time has no limit.
    pub fn piece_bytes(
        &self,
        key: Key,
        (at, offset): (TopicPartition, u64),
        us_per_mib: u64,
        now: Millis,
    ) -> Option<usize> {
        let reader = self.readers.get(&key)?;
        reader.partitions.get(&at).filter(|one| one.last.next == offset && one.lead > 0 && one.last.is_far_behind())?;
        let allowed = now.saturating_sub(reader.answered_at).saturating_mul(1_000 << 20).checked_div(us_per_mib)?;
        usize::try_from(allowed.max(CATCH_UP_PIECE_BYTES)).ok()
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn postpone_turns(&mut self, by: Millis) {
        for reader in self.readers.values_mut() {
            (reader.turn, reader.answered_at) = (reader.turn + by, reader.answered_at + by);
        }
    }

    pub fn answered(&mut self, key: Key, steps: &[(TopicPartition, Step)], cost_us: u64, now: Millis) {
        if now >= self.swept_at + CATCH_UP_FORGOTTEN_MS {
            self.readers.retain(|_, reader| now < reader.turn + CATCH_UP_FORGOTTEN_MS);
            (self.partitions, self.swept_at) = (self.readers.values().map(|reader| reader.partitions.len()).sum(), now);
        }
        self.paid_at_us = (self.paid_at_us.max(now * 1_000) + cost_us).min((now + CATCH_UP_WAIT_MS_MAX) * 1_000);
        let reader = self.readers.entry(key).or_default();
        (reader.turn, reader.answered_at) = (self.paid_at_us / 1_000, now);
        reader.debts.retain(|_, at| now < *at + CATCH_UP_FORGOTTEN_MS);
        for (at, step) in steps {
            if let Some(progress) = reader.partitions.get_mut(at) {
                progress.take(*step);
                reader.debts.remove(at);
                reader.debts.extend((progress.lead < 0).then_some((*at, now)));
            } else if self.partitions < CATCH_UP_PARTITIONS_MAX {
                reader.partitions.insert(*at, Progress { last: *step, lead: 0 });
                self.partitions += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at;
    use std::net::SocketAddr;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    /// How many answers each of some readers gets in 10 s. They could take one each ms. An answer has 1,000 records, and costs 20 ms.
    fn answers(readers: &mut Readers<SocketAddr>, count: usize, written_per_ms: u64) -> Vec<u64> {
        let mut positions = vec![0; count];
        for now in 0..10_000 {
            for (port, next) in (0..).zip(&mut positions) {
                if readers.wait_ms(address(port), [(at(10, 0), *next)].into_iter(), now) == 0 {
                    *next += 1_000;
                    let step = Step { read: 1_000, next: *next, end: (1 << 30) + now * written_per_ms };
                    readers.answered(address(port), &[(at(10, 0), step)], 20_000, now);
                }
            }
        }
        positions.iter().map(|next| next / 1_000).collect()
    }

    #[test]
    fn readers_share_one_pace_but_none_starves_or_falls_behind_its_producers() {
        for (count, written_per_ms, expected) in [(1, 0, 500), (10, 0, 50), (100, 0, 21), (10, 100, 2_000)] {
            let got = answers(&mut Readers::default(), count, written_per_ms);
            assert!(got.iter().all(|got| got.abs_diff(expected) <= expected / 10), "{expected}: {got:?}");
        }
    }

    #[test]
    fn a_reader_stops_giving_way_as_soon_as_the_producers_of_one_partition_outrun_it() {
        let mut readers = Readers::default();
        let mut waits = |answer: u64, written: u64| {
            let cold = Step { read: 1_000, next: answer * 1_000, end: 1 << 30 };
            let steps = [(at(10, 0), cold), (at(10, 1), Step { end: cold.end + written, ..cold })];
            readers.answered(address(0), &steps, 20_000, 0);
            readers.wait_ms(address(0), steps.iter().map(|(at, step)| (*at, step.next)), 0) > 0
        };
        assert_eq!([waits(1, 0), waits(2, 0), waits(3, 0), waits(4, 501)], [false, true, true, false]);
    }

    #[test]
    fn other_fetches_of_a_connection_do_not_wait_and_readers_that_left_are_forgotten() {
        let mut readers = Readers::default();
        let next = 1_000 * answers(&mut readers, 10, 0)[0];
        let waits =
            |partition, offset| readers.wait_ms(address(0), [(at(10, partition), offset)].into_iter(), 9_999) > 0;
        assert_eq!([waits(0, next), waits(0, 1 << 30), waits(1, next)], [true, false, false]);
        readers.answered(address(0), &[], 0, 20_000);
        assert_eq!((readers.readers.len(), readers.partitions), (1, 0));
    }

    #[test]
    fn answers_are_small_unless_that_would_slow_a_reader_below_its_pace_or_starve_a_partition() {
        let (mut readers, step) = (Readers::default(), Step { read: 1_000, next: 1_000, end: 1 << 30 });
        for written in [0, 600] {
            let steps = [step, Step { read: 0, ..step }, Step { end: step.end + written, ..step }];
            readers.answered(0, &(0..3).map(|number| at(10, number)).zip(steps).collect::<Vec<_>>(), 1, 0);
        }
        let piece = |partition, now| readers.piece_bytes(0, (at(10, partition), 1_000), 32_000, now);
        assert_eq!([piece(0, 1), piece(0, 64), piece(1, 1), piece(2, 1)], [Some(128 << 10), Some(2 << 20), None, None]);
    }

    #[test]
    fn a_mirror_waits_with_its_old_ranges_but_not_with_its_polls_or_while_any_partition_loses_ground() {
        let (mut readers, step) = (Readers::default(), Step { read: 1_000, next: 1_000, end: 1 << 30 });
        let mut waits = |partition, written: u64| {
            readers.answered(0, &[(at(10, partition), Step { end: step.end + written, ..step })], 20_000, 0);
            assert_eq!(readers.mirror_wait_ms(0, [(at(10, 0), step.end), (at(10, 2), 0)].into_iter(), 0), 0);
            readers.mirror_wait_ms(0, [(at(10, 0), 9_000)].into_iter(), 0) > 0
        };
        assert_eq!(
            [waits(0, 0), waits(0, 0), waits(1, 0), waits(1, 600), waits(1, 600)],
            [false, true, true, false, true]
        );
    }

    #[test]
    fn a_mirror_gives_way_only_far_behind_and_if_no_write_waits_for_it() {
        let gives_way =
            |link: &Link, end| mirror_gives_way(link, &[(at(10, 0), Step { read: 1, next: 1, end })], 1 << 20);
        let (mut link, switching) = (Link::default(), Link { state: LinkState::Draining, ..Link::default() });
        assert_eq!([gives_way(&link, 70), gives_way(&link, 60), gives_way(&switching, 70)], [true, false, false]);
        link.terms.max_lag_ms = Some(5_000);
        assert!(!gives_way(&link, 70));
    }
}
