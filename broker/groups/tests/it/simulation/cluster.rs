//! A log that commits late, and coordinators that take over from each other.

use super::random::Random;
use crate::support::*;
use groups::{Client, Coordinator, Effect, Now, Record, Request, RequestId, Response, Settings};

pub(super) struct Cluster {
    settings: Settings,
    pub(super) topics: Metadata,
    coordinator: Coordinator,
    log: Vec<Vec<Record>>,
    /// How many batches every replica has.
    committed: usize,
    /// Answers, with the number of batches that have to be committed first.
    answers: Vec<(usize, RequestId, Response)>,
    pub(super) ms: u64,
    requests: u64,
    /// The version of the topics for which a member has assigned last.
    pub(super) assigned_for: u64,
}

impl Cluster {
    pub(super) fn new(seed: u64) -> Self {
        let settings =
            Settings { initial_rebalance_delay_ms: 500, consumer_session_timeout_ms: 15_000, ..Settings::default() };
        let mut cluster = Self {
            coordinator: Coordinator::new(settings.clone(), seed),
            settings,
            topics: Metadata::default(),
            log: Vec::new(),
            committed: 0,
            answers: Vec::new(),
            ms: 0,
            requests: 0,
            assigned_for: 0,
        };
        cluster.coordinator.begin(cluster.now());
        cluster
    }

    fn now(&self) -> Now {
        Now::exactly(1 + self.ms, BEGIN + i64::try_from(self.ms).expect("it ends soon"))
    }

    fn carry_out(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Append(records) => self.log.push(records),
                Effect::Reply(id, response) => self.answers.push((self.log.len(), id, response)),
                Effect::ReplyNow(id, response) => {
                    assert!(promises_nothing(&response), "{response:?} does not wait for its records");
                    self.answers.push((0, id, response));
                }
            }
        }
    }

    pub(super) fn send(&mut self, version: i16, request: Request) -> RequestId {
        self.requests += 1;
        let id = RequestId(self.requests);
        let client = Client {
            id: "app".to_owned(),
            host: "/10.0.0.1".to_owned(),
            viewer: groups::Viewer::default(),
            sequence: 0,
            connection: None,
            version,
        };
        let effects = self.coordinator.handle(id, &client, request, &self.topics, self.now());
        self.carry_out(effects);
        id
    }

    /// Asks something that only reads.
    pub(super) fn ask<T: Answer>(&mut self, version: i16, request: Request) -> T {
        let id = self.send(version, request);
        let at =
            self.answers.iter().position(|(_, answered, _)| *answered == id).expect("there is nothing to wait for");
        T::of(self.answers.remove(at).2).expect("the answer belongs to the request")
    }

    pub(super) fn tick(&mut self) {
        let effects = self.coordinator.tick(&self.topics, self.now());
        self.carry_out(effects);
    }

    /// Commits some of the log, and returns the answers that waited for it.
    pub(super) fn commit(&mut self, random: &mut Random) -> Vec<(RequestId, Response)> {
        let open = self.log.len() - self.committed;
        self.committed += if random.one_in(4) { random.below(open + 1) } else { open };
        let committed = self.committed;
        let answers = self.answers.extract_if(.., |(position, ..)| *position <= committed);
        answers.map(|(_, id, response)| (id, response)).collect()
    }

    /// Another broker takes over, with all that is committed and perhaps more. Open requests get no answer.
    pub(super) fn fail_over(&mut self, random: &mut Random) {
        let kept = self.committed + random.below(self.log.len() - self.committed + 1);
        self.log.truncate(kept);
        self.committed = kept;
        self.answers.clear();
        self.coordinator = self.replayed(random);
        self.coordinator.begin(self.now());
    }

    fn replayed(&self, random: &mut Random) -> Coordinator {
        let mut coordinator = Coordinator::new(self.settings.clone(), random.next());
        self.log.iter().flatten().for_each(|record| coordinator.replay(record).expect("the record was written here"));
        coordinator
    }

    /// The log and a snapshot give the state of the running coordinator.
    pub(super) fn check_records(&self, random: &mut Random) {
        let running = self.coordinator.snapshot(None, usize::MAX);
        assert_eq!(self.replayed(random).snapshot(None, usize::MAX), running, "the log has another state");
        let mut restored = Coordinator::new(self.settings.clone(), random.next());
        running.iter().for_each(|record| restored.replay(record).expect("the record was written here"));
        assert_eq!(restored.snapshot(None, usize::MAX), running, "the snapshot has another state");
    }

    /// How many batches there are.
    pub(super) fn log_len(&self) -> usize {
        self.log.len()
    }
}
