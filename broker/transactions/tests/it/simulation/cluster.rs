//! A log that commits late, coordinators that take over from each other, and markers on their way.

use super::random::Random;
use crate::support::*;
use kafka::messages::*;
use kafka::records::{write_key, write_value};
use transactions::{Coordinator, Effect, Now, Record, Request, RequestId, Response, Settings};

/// A marker for one partition.
#[derive(Debug, Clone)]
pub(super) struct Marker {
    arrives_at: u64,
    pub(super) coordinator_epoch: i32,
    /// Whether another one like it has arrived before.
    pub(super) is_copy: bool,
    pub(super) mark: WriteMarkers,
}

pub(super) struct Cluster {
    coordinator: Coordinator,
    /// Counts coordinators.
    pub(super) epoch: i32,
    log: Vec<Vec<Record>>,
    /// How many batches every replica has.
    committed: usize,
    /// Answers and markers, with the number of batches that have to be committed first.
    waiting: Vec<(usize, Effect)>,
    markers: Vec<Marker>,
    pub(super) ms: u64,
    requests: u64,
    next_id: i64,
}

impl Cluster {
    /// Some of the transactional ids have used up most epochs.
    pub(super) fn new(old_names: &[String]) -> Self {
        let record = |(id, name): (i64, &String)| {
            let key = write_key(&TransactionLogKey { transactional_id: name.clone() });
            let value = TransactionLogValue {
                producer_id: id,
                producer_epoch: i16::MAX - 9,
                transaction_last_update_timestamp_ms: BEGIN,
                transaction_start_timestamp_ms: -1,
                ..Default::default()
            };
            vec![Record { key, value: Some(write_value(&value, 1)) }]
        };
        let log = (1..).zip(old_names).map(record).collect::<Vec<_>>();
        let mut cluster = Self {
            coordinator: Coordinator::new(Settings::default()),
            epoch: 0,
            committed: log.len(),
            log,
            waiting: Vec::new(),
            markers: Vec::new(),
            ms: 0,
            requests: 0,
            next_id: 100,
        };
        cluster.take_over();
        cluster
    }

    fn now(&self) -> Now {
        Now::exactly(1 + self.ms, BEGIN + i64::try_from(self.ms).expect("it ends soon"))
    }

    fn carry_out(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Append(records) => self.log.push(records),
                Effect::ReplyNow(..) => self.waiting.push((0, effect)),
                Effect::Reply(..) | Effect::WriteMarkers { .. } => self.waiting.push((self.log.len(), effect)),
                Effect::Report(doubt) => panic!("no record is lost here, but the coordinator has {doubt}"),
                Effect::NeedProducerIds => {
                    self.coordinator.producer_ids(self.next_id..self.next_id + 150);
                    self.next_id += 150;
                }
            }
        }
    }

    pub(super) fn send(&mut self, version: i16, request: Request) -> RequestId {
        self.requests += 1;
        let id = RequestId(self.requests);
        let effects = self.coordinator.handle(id, version, request, self.now());
        self.carry_out(effects);
        id
    }

    pub(super) fn tick(&mut self) {
        let effects = self.coordinator.tick(self.now());
        self.carry_out(effects);
    }

    /// Commits some of the log, sends the markers that waited for it, and returns the answers.
    pub(super) fn commit(&mut self, random: &mut Random) -> Vec<(RequestId, Response)> {
        let open = self.log.len() - self.committed;
        self.committed += if random.one_in(4) { random.below(open + 1) } else { open };
        let committed = self.committed;
        let ready = self.waiting.extract_if(.., |(position, _)| *position <= committed).collect::<Vec<_>>();
        let mut answers = Vec::new();
        for (_, effect) in ready {
            match effect {
                Effect::Reply(id, response) | Effect::ReplyNow(id, response) => answers.push((id, response)),
                effect => self.send_markers(&mark(effect), random),
            }
        }
        answers
    }

    fn send_markers(&mut self, mark: &WriteMarkers, random: &mut Random) {
        for partition in &mark.partitions {
            let mark = WriteMarkers { partitions: vec![partition.clone()], ..mark.clone() };
            let delay = if random.one_in(10) { random.ms(2_000) } else { random.ms(50) };
            let arrives_at = self.ms + delay;
            let marker = Marker { arrives_at, coordinator_epoch: self.epoch, is_copy: false, mark };
            // Whoever hears nothing sends again. Without a new epoch that would not be safe.
            if marker.mark.version == 2 && random.one_in(5) {
                let arrives_at = arrives_at + 1 + random.ms(2_000);
                self.markers.push(Marker { arrives_at, is_copy: true, ..marker.clone() });
            }
            self.markers.push(marker);
        }
    }

    /// Markers that reach their partitions in this moment.
    pub(super) fn arrived(&mut self) -> Vec<Marker> {
        let now = self.ms;
        self.markers.extract_if(.., |marker| marker.arrives_at <= now).collect()
    }

    /// The coordinator hears that a marker is committed, if it was the one that sent it.
    pub(super) fn markers_written(&mut self, marker: &Marker) {
        if marker.coordinator_epoch == self.epoch {
            let effects = self.coordinator.markers_written(&marker.mark.id, &marker.mark.partitions, self.now());
            self.carry_out(effects);
        }
    }

    /// Another broker takes over, with all that is committed and perhaps more. Open requests get no answer.
    pub(super) fn fail_over(&mut self, random: &mut Random) {
        let kept = self.committed + random.below(self.log.len() - self.committed + 1);
        self.log.truncate(kept);
        self.committed = kept;
        self.waiting.clear();
        self.take_over();
    }

    fn take_over(&mut self) {
        self.epoch += 1;
        self.coordinator = self.replayed();
        let effects = self.coordinator.begin(self.now());
        self.carry_out(effects);
    }

    fn replayed(&self) -> Coordinator {
        let mut coordinator = Coordinator::new(Settings::default());
        self.log.iter().flatten().for_each(|record| coordinator.replay(record).expect("the record was written here"));
        coordinator
    }

    /// The log and a snapshot give the state of the running coordinator. So the snapshot can replace the log.
    pub(super) fn compact(&mut self) {
        let running = self.coordinator.snapshot(None, usize::MAX);
        assert_eq!(self.replayed().snapshot(None, usize::MAX), running, "the log has another state");
        let mut restored = Coordinator::new(Settings::default());
        running.iter().for_each(|record| restored.replay(record).expect("the record was written here"));
        assert_eq!(restored.snapshot(None, usize::MAX), running, "the snapshot has another state");
        if self.committed == self.log.len() {
            (self.log, self.committed) = (vec![running], 1);
            self.waiting.iter_mut().for_each(|(position, _)| *position = 0);
        }
    }

    /// Transactions that the coordinator has not ended everywhere.
    pub(super) fn open(&mut self) -> Vec<ListTransactionsResponseTransactionState> {
        let states = ["Ongoing", "PrepareCommit", "PrepareAbort"].map(str::to_owned).to_vec();
        let request = ListTransactionsRequest { state_filters: states, ..Default::default() };
        match self.coordinator.handle(RequestId(0), 2, Request::List(request), self.now()).pop() {
            Some(Effect::Reply(_, Response::List(response))) => response.transaction_states,
            other => panic!("{other:?} is no list"),
        }
    }
}
