//! Models of the two logs of a partition. The source answers as Seawall or as Kafka does, which differ in their errors.

use bytes::Bytes;
use log::epochs::{EpochEnd, EpochTable};
use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::batch::{self, BatchBuilder, Compression, Header, Limits, Sample};
use protocol::ids::LeaderEpoch;
use protocol::limits::LINK_EPOCH_GAP;
use protocol::metadata::links::PeerKind;

use crate::planner::{Answer, Append, Done, Leader, Led, Outcome, Shape, Wanted};

/// A batch of this many records, without its offset and epoch.
pub(super) fn template(records: usize, value_bytes: usize) -> Bytes {
    let limits = Limits::with_max_batch_bytes(MAX_BATCH_BYTES_CEILING);
    let (mut builder, value) = (BatchBuilder::with_limits(Compression::None, limits), vec![7; value_bytes]);
    (0..records).for_each(|_| builder.push(1, None, Some(&value), &[]).unwrap());
    builder.build().unwrap().into()
}

#[derive(Debug, Clone)]
pub(super) struct Stored {
    base: u64,
    end: u64,
    epoch: u32,
    template: Bytes,
}

#[derive(Debug, Clone)]
pub(super) struct SourceLog {
    batches: Vec<Stored>,
    epochs: EpochTable,
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) leader: Leader,
    /// How far the high watermark is behind the end.
    pub(super) uncommitted: u64,
    /// What every fetch is answered with.
    pub(super) refusal: Option<Outcome>,
    /// The leader epoch that began with its last salvage, or 0.
    pub(super) salvaged_in: u32,
}

impl SourceLog {
    pub(super) fn on(broker: u32) -> Self {
        let (leader, epochs) = (Leader { broker, epoch: 0 }, EpochTable::new());
        Self { batches: Vec::new(), epochs, start: 0, end: 0, leader, uncommitted: 0, refusal: None, salvaged_in: 0 }
    }

    pub(super) fn write(&mut self, template: &Bytes, count: usize) {
        let offsets = Header::parse(template).unwrap().next_offset();
        for _ in 0..count {
            let (base, epoch) = (self.end, self.leader.epoch);
            self.epochs.assign(epoch, base);
            self.end += offsets;
            self.batches.push(Stored { base, end: self.end, epoch, template: template.clone() });
        }
    }

    /// Removes a batch, as compaction does. The first batch of an epoch and the last of the log stay.
    pub(super) fn compact(&mut self, index: usize) {
        if index > 0 && index + 1 < self.batches.len() && self.batches[index - 1].epoch == self.batches[index].epoch {
            self.batches.remove(index);
        }
    }

    /// Removes the batches at these offsets, as Kafka's compaction does even where an epoch begins.
    pub(super) fn remove(&mut self, offsets: std::ops::Range<u64>) {
        self.batches.retain(|stored| !offsets.contains(&stored.base));
    }

    /// Forgets the epochs of its deleted records, as a log has that began at its start.
    pub(super) fn forget_past(&mut self) {
        self.epochs = EpochTable::new();
        for stored in self.batches.iter().filter(|stored| stored.end > self.start) {
            self.epochs.assign(stored.epoch, stored.base);
        }
    }

    pub(super) fn batch_count(&self) -> usize {
        self.batches.len()
    }

    pub(super) fn high_watermark(&self) -> u64 {
        self.end - self.uncommitted
    }

    /// A mirror that has copied everything.
    pub(super) fn copy(&self) -> LocalLog {
        LocalLog {
            end: self.end,
            batches: self.batches.clone(),
            epochs: self.epochs.clone(),
            salvaged_in: self.salvaged_in,
            ..LocalLog::default()
        }
    }

    /// Kafka's `endOffsetFor`. Its table begins at the log start, and has the leader's epoch even without a record.
    fn kafka_epoch_end(&self, epoch: u32) -> Option<EpochEnd> {
        if epoch > self.leader.epoch {
            return None;
        }
        let mut epochs = self.epochs.clone();
        epochs.assign(self.leader.epoch, self.end);
        epochs.trim_head(self.start + 1);
        let found = epochs.end_offset_for(epoch, self.end);
        Some(EpochEnd { epoch: found.epoch.or(Some(epoch)), end: found.end.max(self.start) })
    }

    fn refuses(&self, kind: PeerKind, broker: u32, wanted: &Wanted) -> Option<Outcome> {
        if (Leader { broker, epoch: wanted.leader_epoch }) != self.leader {
            return Some(Outcome::Moved((kind == PeerKind::Seawall).then_some(self.leader)));
        }
        if self.refusal.is_some() {
            return self.refusal.clone();
        }
        if let Some(epoch) = wanted.last_epoch {
            let mut trimmed = self.epochs.clone();
            trimmed.trim_head(self.start);
            let ours = match kind {
                PeerKind::Seawall => {
                    let past = trimmed.end_in_history(epoch, self.end);
                    Some(if past.end < wanted.offset { past } else { trimmed.end_offset_for(epoch, self.end) })
                }
                PeerKind::Kafka => self.kafka_epoch_end(epoch).filter(|_| wanted.offset >= self.start),
            };
            let Some(ours) = ours else { return Some(Outcome::OutOfRange) };
            if ours.end < wanted.offset || ours.epoch.is_some_and(|known| known < epoch) {
                return Some(Outcome::Diverged(ours));
            }
        }
        (!(self.start..=self.end).contains(&wanted.offset)).then_some(Outcome::OutOfRange)
    }

    /// Reads at most `room` bytes, or one batch if it is the first of the response. Kafka truncates the last batch.
    pub(super) fn read(&self, kind: PeerKind, broker: u32, wanted: &Wanted, room: usize, is_first: bool) -> Answer {
        let (high_watermark, log_start) = (Some(self.high_watermark()), Some(self.start));
        match self.refuses(kind, broker, wanted) {
            Some(outcome) if kind == PeerKind::Seawall || matches!(outcome, Outcome::Diverged(_)) => {
                return Answer { high_watermark, log_start, outcome };
            }
            Some(outcome) => return Answer { high_watermark: None, log_start: None, outcome },
            None => {}
        }
        let (mut bytes, first) = (Vec::new(), self.batches.partition_point(|stored| stored.end <= wanted.offset));
        for stored in self.batches[first..].iter().take_while(|stored| stored.end <= self.high_watermark()) {
            let position = bytes.len();
            let fits = position + stored.template.len() <= room || (is_first && position == 0);
            if fits || (kind == PeerKind::Kafka && position > 0 && position < room) {
                bytes.extend_from_slice(&stored.template);
                batch::stamp(&mut bytes[position..], stored.base, stored.epoch);
            }
            if !fits {
                bytes.truncate(room.max(position));
                break;
            }
        }
        Answer { high_watermark, log_start, outcome: Outcome::Records(bytes.into()) }
    }
}

#[derive(Debug, Clone)]
pub(super) struct LocalLog {
    pub(super) led: Led,
    pub(super) batches: Vec<Stored>,
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) epochs: EpochTable,
    pub(super) salvaged_in: u32,
    pub(super) bytes: usize,
    /// Its appends are never committed.
    pub(super) is_stuck: bool,
}

impl Default for LocalLog {
    fn default() -> Self {
        let led =
            Led { leader_epoch: LeaderEpoch(LINK_EPOCH_GAP), own_from: LeaderEpoch(LINK_EPOCH_GAP), is_rewound: false };
        Self {
            led,
            batches: Vec::new(),
            start: 0,
            end: 0,
            epochs: EpochTable::new(),
            salvaged_in: 0,
            bytes: 0,
            is_stuck: false,
        }
    }
}

impl LocalLog {
    pub(super) fn shape(&self) -> Shape {
        let (epochs, salvaged_in) = (self.epochs.clone(), self.salvaged_in);
        Shape { leader_epoch: self.led.leader_epoch, start: self.start, end: self.end, epochs, salvaged_in }
    }

    pub(super) fn sample(&self, offset: u64) -> Done {
        let stored = &self.batches[self.batches.partition_point(|stored| stored.end <= offset)];
        let mut bytes = stored.template.to_vec();
        batch::stamp(&mut bytes, stored.base, stored.epoch);
        let bytes = if offset < stored.base { batch::gap(offset, stored.base, stored.epoch) } else { bytes };
        Done::Sampled { ours: Sample::of(&bytes), high_watermark: self.end }
    }

    /// Appends, and asserts that these are the very batches that come next at the source.
    pub(super) fn append(&mut self, append: &Append, source: &SourceLog) {
        assert_eq!((append.from, append.leader_epoch), (self.end, self.led.leader_epoch));
        assert!(self.start == self.end || self.salvaged_in == source.salvaged_in, "the logs have other holes");
        self.salvaged_in = append.salvaged_in;
        let headers: Vec<Header> =
            batch::batches(&append.batches).map(|batch| Header::parse(&batch.unwrap()).unwrap()).collect();
        assert_eq!(headers, append.infos.iter().map(|info| info.header).collect::<Vec<_>>());
        for header in headers {
            let next = &source.batches[source.batches.partition_point(|stored| stored.end <= self.end)];
            let copied = (header.base_offset, header.next_offset(), header.leader_epoch, header.total_len());
            assert_eq!(copied, (next.base, next.end, Some(next.epoch), next.template.len()));
            assert!(next.end <= source.high_watermark() && (next.base >= self.end || self.start == self.end));
            assert!(next.epoch + LINK_EPOCH_GAP / 2 <= self.led.own_from.0);
            self.epochs.assign(next.epoch, next.base);
            self.batches.push(next.clone());
            (self.end, self.bytes) = (next.end, self.bytes + next.template.len());
        }
    }
}
