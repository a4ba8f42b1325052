//! Producers with everything that happens to them, to partitions and to the coordinator. Whatever happens, some things hold.

mod client;
mod cluster;
mod partition;
mod random;

use crate::support::*;
use client::{Client, Next, PARTITIONS};
use cluster::Cluster;
use kafka::error::KafkaError;
use partition::{Open, Partition, Verdict};
use random::Random;
use std::collections::{BTreeMap, BTreeSet};
use transactions::{Request, RequestId, Response};

const NAMES: usize = 4;
const STEP_MS: u64 = 50;
/// How much longer than its timeout a transaction may be open in a partition: markers are slow, and coordinators die.
const PATIENCE_MS: u64 = 10_000;

/// Records on their way to a partition.
#[derive(Debug, Clone, Copy)]
struct Batch {
    number: u64,
    name: usize,
    bumps_epoch: bool,
    producer: Producer,
    transaction: u64,
    partition: usize,
    /// Markers that its partition had seen.
    markers: u64,
}

/// What became of a transaction.
#[derive(Debug, Default)]
struct Fate {
    /// Whether the client wanted to commit it.
    is_commit_asked: bool,
    /// What markers say.
    outcome: Option<bool>,
    /// What the client was told.
    told: Option<bool>,
    /// Partitions that have taken its records.
    written: BTreeSet<usize>,
    /// Partitions with its marker.
    markers_written: BTreeSet<usize>,
}

struct Simulation {
    random: Random,
    cluster: Cluster,
    partitions: Vec<Partition>,
    clients: Vec<Client>,
    /// How many clients there were, and how many transactions.
    started: u64,
    begun: u64,
    /// The client that got each transactional id last, whether it has heard that or not.
    owners: [u64; NAMES],
    /// Requests of clients that begin, with their transactional ids.
    begins: BTreeMap<RequestId, (usize, u64)>,
    /// Batches that the coordinator has to confirm.
    batches: BTreeMap<RequestId, Batch>,
    /// Batches that come late.
    late: Vec<(u64, Batch)>,
    fates: BTreeMap<u64, Fate>,
}

fn name(number: usize) -> String {
    format!("producer-{number}")
}

fn partition_error(response: &Response) -> i16 {
    match response {
        Response::AddPartitions(result) => error(result),
        other => panic!("{other:?} is about no partition"),
    }
}

/// Whether a client just asks again.
fn is_temporary(error: i16) -> bool {
    [KafkaError::CoordinatorLoadInProgress, KafkaError::ConcurrentTransactions].map(KafkaError::code).contains(&error)
}

impl Simulation {
    fn new(seed: u64) -> Self {
        Self {
            random: Random(seed),
            cluster: Cluster::new(&[name(0), name(1)]),
            partitions: (0..PARTITIONS).map(|_| Partition::default()).collect(),
            clients: Vec::new(),
            started: 0,
            begun: 0,
            owners: [0; NAMES],
            begins: BTreeMap::new(),
            batches: BTreeMap::new(),
            late: Vec::new(),
            fates: BTreeMap::new(),
        }
    }

    /// Lets a moment pass.
    fn step(&mut self) {
        self.cluster.ms += STEP_MS;
        self.cluster.tick();
        for marker in self.cluster.arrived() {
            let partition = usize::try_from(marker.mark.partitions[0].index).expect("it was one of ours");
            let ended = self.partitions[partition].mark(&marker.mark, marker.coordinator_epoch);
            let is_late = marker.is_copy || marker.coordinator_epoch < self.cluster.epoch;
            assert!(ended.is_some() || is_late, "a partition has refused {marker:?}");
            let Some(open) = ended else { continue };
            open.into_iter().for_each(|open| self.note_marker(open, partition, marker.mark.commit));
            self.cluster.markers_written(&marker);
        }
        let now = self.cluster.ms;
        for (_, batch) in self.late.extract_if(.., |(arrives_at, _)| *arrives_at <= now).collect::<Vec<_>>() {
            // Nobody waits for the answer.
            let _ = self.write(batch);
        }
        (0..self.clients.len()).for_each(|at| self.act(at));
        for (id, response) in self.cluster.commit(&mut self.random) {
            self.deliver(id, response);
        }
        self.clients.retain(|client| !client.has_ended);
        for open in self.partitions.iter().flat_map(Partition::open_transactions) {
            assert!(now - open.since <= TIMEOUT_MS + PATIENCE_MS, "{open:?} does not end");
        }
    }

    fn note_marker(&mut self, open: Open, partition: usize, commit: bool) {
        let fate = self.fates.entry(open.transaction).or_default();
        assert!(fate.is_commit_asked || !commit, "nobody has committed {open:?}");
        assert!(fate.told.is_none_or(|told| told == commit), "the client knows another outcome of {open:?}: {fate:?}");
        assert_eq!(*fate.outcome.get_or_insert(commit), commit, "{open:?} has two outcomes");
        fate.markers_written.insert(partition);
    }

    /// A client does what it has to do, if it is time.
    fn act(&mut self, at: usize) {
        let client = &mut self.clients[at];
        if client.has_ended || client.call.is_some() || client.act_at > self.cluster.ms {
            return;
        }
        if let Some((version, request)) = client.request() {
            if let Request::End(request) = &request {
                self.fates.entry(client.transaction).or_default().is_commit_asked |= request.committed;
            }
            let call = self.cluster.send(version, of(&name(client.name), request));
            if client.next == Next::Begin {
                self.begins.insert(call, (client.name, client.number));
            }
            client.call = Some(call);
            return;
        }
        match (client.next, client.left.last()) {
            (Next::Write, Some(partition)) => {
                let batch = Batch {
                    number: client.number,
                    name: client.name,
                    bumps_epoch: client.bumps_epoch,
                    producer: client.me.expect("it has begun"),
                    transaction: client.transaction,
                    partition: *partition,
                    markers: 0,
                };
                let written = self.write(batch);
                let client = &mut self.clients[at];
                match written {
                    Ok(call) => client.call = Some(call),
                    Err(error) => self.hear_written(at, batch, error),
                }
            }
            (Next::Write, None) => client.next = Next::End,
            _ => self.go_on(at),
        }
    }

    fn go_on(&mut self, at: usize) {
        self.begun += 1;
        self.clients[at].go_on(self.begun, self.cluster.ms, &mut self.random);
    }

    /// The leader of a partition takes a batch or refuses it, or asks the coordinator.
    fn write(&mut self, batch: Batch) -> Result<RequestId, i16> {
        match self.partitions[batch.partition].judge(batch.producer) {
            Verdict::Append => Err(0),
            Verdict::Refuse => Err(KafkaError::InvalidProducerEpoch.code()),
            Verdict::Ask(markers) => {
                let partition = i32::try_from(batch.partition).expect("there are few");
                let ask = if batch.bumps_epoch { add } else { verify };
                let id = self.cluster.send(5, of(&name(batch.name), ask(batch.producer, partition)));
                self.batches.insert(id, Batch { markers, ..batch });
                Ok(id)
            }
        }
    }

    /// The coordinator has confirmed a batch.
    fn append(&mut self, batch: Batch) -> i16 {
        assert_eq!(self.owners[batch.name], batch.number, "a zombie writes: {batch:?}");
        let open = Open { name: batch.name, transaction: batch.transaction, since: self.cluster.ms };
        if !self.partitions[batch.partition].open(batch.producer, batch.markers, open) {
            return KafkaError::ConcurrentTransactions.code();
        }
        let mut others = self.partitions.iter().flat_map(Partition::open_transactions);
        let other = others.find(|other| other.name == open.name && other.transaction != open.transaction);
        assert_eq!(other, None, "{open:?} begins before that has ended");
        0
    }

    fn deliver(&mut self, id: RequestId, response: Response) {
        let at = self.clients.iter().position(|client| client.call == Some(id));
        if let Some(batch) = self.batches.remove(&id) {
            let error = match partition_error(&response) {
                0 => self.append(batch),
                error => error,
            };
            at.into_iter().for_each(|at| self.hear_written(at, batch, error));
            return;
        }
        if let Response::InitProducerId(response) = &response
            && let (Some((name, number)), 0) = (self.begins.remove(&id), response.error_code)
        {
            self.owners[name] = number;
        }
        let Some(at) = at else { return };
        let client = &mut self.clients[at];
        let result = match &response {
            Response::InitProducerId(response) => producer(response),
            Response::End(response) if response.error_code == 0 => Ok((response.producer_id, response.producer_epoch)),
            Response::End(response) => Err(response.error_code),
            response => match partition_error(response) {
                0 => Ok(client.me.expect("it has begun")),
                error => Err(error),
            },
        };
        if result.is_ok() {
            assert_eq!(self.owners[client.name], client.number, "a zombie changes something: {client:?}");
        }
        if self.random.one_in(40) {
            if client.next == Next::End {
                client.lost = client.lost.or(result.ok());
            }
            return client.lose_answers(self.cluster.ms);
        }
        self.hear(at, result);
    }

    fn hear(&mut self, at: usize, result: Result<Producer, i16>) {
        let (client, now) = (&mut self.clients[at], self.cluster.ms);
        client.call = None;
        match (client.next, result) {
            (_, Err(error)) if is_temporary(error) => client.act_at = now + 20,
            (_, Err(error)) if error == KafkaError::TransactionAbortable.code() => client.hear_abort(now),
            (_, Err(error)) => client.hear_refusal(error, now),
            (Next::Begin, Ok(me)) => {
                client.me = Some(me);
                self.go_on(at);
            }
            (Next::Write, Ok(_)) => client.added.extend(client.left.last()),
            (Next::End, Ok(me)) => {
                assert!(client.lost.is_none_or(|lost| lost == me), "{me:?} is another answer than before: {client:?}");
                let fate = self.fates.entry(client.transaction).or_default();
                assert!(fate.outcome.is_none_or(|outcome| outcome == client.commits), "{fate:?}: {client:?}");
                fate.told = Some(client.commits);
                client.ended += 1;
                client.me = Some(me);
                self.go_on(at);
            }
        }
    }

    /// A client hears what became of a batch.
    fn hear_written(&mut self, at: usize, batch: Batch, error: i16) {
        let (client, now) = (&mut self.clients[at], self.cluster.ms);
        client.call = None;
        match error {
            0 => {
                client.left.pop();
                client.added.insert(batch.partition);
                self.fates.entry(batch.transaction).or_default().written.insert(batch.partition);
            }
            error if is_temporary(error) => client.act_at = now + 20,
            error if error == KafkaError::TransactionAbortable.code() => client.hear_abort(now),
            // A marker has come that the client does not know of.
            error if error == KafkaError::InvalidProducerEpoch.code() => client.hear_abort(now),
            error => client.hear_refusal(error, now),
        }
    }

    /// A new process takes a transactional id. The former one may not have noticed that it is to stop.
    fn start(&mut self, name: usize) {
        for client in self.clients.iter_mut().filter(|client| client.name == name) {
            client.is_replaced = true;
            client.has_ended = client.next == Next::Begin || self.random.one_in(2);
            if client.next == Next::Write && self.random.one_in(2) {
                client.give_up();
                client.act_at = self.cluster.ms + self.random.ms(3_000);
            }
        }
        self.started += 1;
        let bumps_epoch = self.random.one_in(2);
        self.clients.push(Client::new(self.started, name, bumps_epoch, self.cluster.ms));
    }

    /// Something happens.
    fn disturb(&mut self) {
        let (name_at, now) = (self.random.below(NAMES), self.cluster.ms);
        let event = self.random.below(10);
        if event < 3 || self.clients.is_empty() {
            return self.start(name_at);
        }
        let at = self.random.below(self.clients.len());
        let client = &mut self.clients[at];
        match event {
            3 => {
                self.cluster.fail_over(&mut self.random);
                self.batches.clear();
                self.begins.clear();
                self.clients.iter_mut().for_each(|client| client.lose_answers(now));
            }
            4 => self.cluster.compact(),
            5 => {
                // Shorter than a transaction may last, or longer.
                let longest = if self.random.one_in(2) { 2_000 } else { 9_000 };
                client.lose_answers(now);
                client.act_at = now + self.random.ms(longest);
            }
            6 if client.next == Next::Write && client.me.is_some() => {
                let late = self.batches.iter().find(|(id, _)| client.call == Some(**id)).map(|(_, batch)| *batch);
                client.give_up();
                self.late.extend(late.map(|batch| (now + self.random.ms(3_000), batch)));
            }
            7 => {
                let aborted = client.name;
                self.cluster.send(0, Request::Abort(name(aborted).into()));
                let others = self.clients.iter_mut().filter(|client| client.name == aborted);
                others.for_each(|client| client.was_aborted = true);
            }
            8 => drop(self.clients.remove(at)),
            _ => client.lose_answers(now),
        }
    }

    /// Nothing happens any more: every producer works.
    fn come_to_work(&mut self) {
        for _ in 0..(TIMEOUT_MS + PATIENCE_MS) / STEP_MS {
            self.step();
        }
        let before = self.clients.iter().map(|client| client.ended).collect::<Vec<_>>();
        for _ in 0..10_000 / STEP_MS {
            self.step();
        }
        for (client, before) in self.clients.iter().zip(before) {
            assert!(client.ended > before && !client.is_replaced, "it does not get on: {client:?}");
        }
    }

    /// Everybody dies: nothing stays open, and every record has the outcome that its client was told.
    fn end(&mut self) {
        self.clients.clear();
        self.cluster.fail_over(&mut self.random);
        for _ in 0..(TIMEOUT_MS + PATIENCE_MS) / STEP_MS {
            self.step();
        }
        assert_eq!(self.cluster.open(), []);
        assert_eq!(self.partitions.iter().flat_map(Partition::open_transactions).next(), None);
        self.cluster.compact();
        for (transaction, fate) in &self.fates {
            assert!(
                fate.written.is_subset(&fate.markers_written),
                "{transaction} has records without a marker: {fate:?}"
            );
        }
    }
}

fn run(seed: u64) -> usize {
    let mut simulation = Simulation::new(seed);
    for _ in 0..2 {
        for _ in 0..600 {
            if simulation.random.one_in(15) {
                simulation.disturb();
            }
            simulation.step();
        }
        simulation.come_to_work();
    }
    simulation.end();
    simulation.fates.values().filter(|fate| fate.told == Some(true) && !fate.written.is_empty()).count()
}

#[test]
fn transactions_end_once_and_everywhere_whatever_happens() {
    let first = std::env::var("SEAWALL_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(0_u64);
    for seed in first..first + 10 {
        match std::panic::catch_unwind(|| run(seed)) {
            Ok(committed) => assert!(committed > 50, "seed {seed} has only {committed} transactions"),
            Err(panic) => {
                eprintln!("seed {seed}");
                std::panic::resume_unwind(panic);
            }
        }
    }
}
