//! The clients of a run, each on its own host. They know only addresses, and record their requests and the answers.

mod metadata;
mod reading;

use super::links::Links;
use super::machine::{now, simulated_pause};
use super::nodes::{Cluster, Kind, spec};
use super::record::RecordHandle;
use crate::chaos::applications::Applications;
use crate::chaos::history::{NOT_WRITTEN, code_of};
use crate::chaos::stamp::Stamp;
use crate::checker::event::{Answer, Op, Process, Source};
use crate::random::Random;
use client::admin::{wire, wire_common};
use client::{Admin, ClientConfig, Error, NewTopic, Producer, ProducerConfig, ProducerRecord};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use protocol::error::ErrorCode;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The topic of the records.
pub const TOPIC: &str = "records";

/// Signals between the run and its clients.
#[derive(Debug, Default)]
pub struct Signals {
    /// The topics exist.
    pub ready: Cell<bool>,
    /// Clients must stop.
    pub stop: Cell<bool>,
    /// How many clients have stopped.
    pub stopped: Cell<usize>,
    /// All records were read back.
    pub read: Cell<bool>,
    /// Changes of voters that are due.
    pub changes: RefCell<VecDeque<VoterChange>>,
}

/// A change of the voters; the client chooses who is added and removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoterChange {
    /// Add one.
    Add,
    /// Remove one.
    Remove,
    /// Add one and remove one.
    Replace,
}

/// What every client has.
#[derive(Clone)]
pub struct Client {
    /// The nodes, for their addresses.
    pub cluster: Rc<Cluster>,
    /// Where it records what it does.
    pub record: RecordHandle,
    /// The links between hosts.
    pub links: Arc<Links>,
    /// The name of its host.
    pub host: String,
    /// Its number in the history.
    pub number: u32,
    /// Signals from and to the run.
    pub signals: Rc<Signals>,
    /// The applications that use groups and transactions.
    pub applications: Arc<Applications>,
    /// Partitions of the topic.
    pub partitions: u32,
    /// Seed of its random choices.
    pub seed: u64,
}

/// A record that was sent.
#[derive(Debug, Clone, Copy)]
struct Sent {
    stamp: Stamp,
    partition: u32,
    of: u64,
    /// It was sent after the last fault.
    healed: bool,
}

fn text(error: &Error) -> String {
    error.to_string().split(';').next().unwrap_or_default().to_owned()
}

impl Client {
    fn config(&self, bootstrap: &str) -> ClientConfig {
        let config = ClientConfig::new(bootstrap).and_then(|c| c.set("request.timeout.ms", "3000"));
        config.expect("legal options")
    }

    fn note(&self, what: &str) {
        self.record.borrow_mut().note(now(), what);
    }

    fn process(&self) -> Process {
        (self.number, 1)
    }

    /// Tells the links which host this client runs on. Call it before the first connection.
    pub fn enter_host(&self) {
        self.links.enter_host(&self.host);
    }

    async fn ready(&self) {
        while !self.signals.ready.get() {
            simulated_pause(Duration::from_millis(100)).await;
        }
    }

    /// Creates the topics.
    async fn make_topics(&self, replicas: u32, policy: &str) {
        let admin = Admin::new(self.config(&self.cluster.bootstrap(Kind::Broker)));
        let topic = |name: &str, partitions| NewTopic {
            name: name.to_owned(),
            partitions,
            replicas,
            configs: vec![
                ("min.insync.replicas".to_owned(), 2.min(replicas).to_string()),
                ("flush.policy".to_owned(), policy.to_owned()),
            ],
        };
        for topic in [topic(TOPIC, self.partitions), topic(metadata::REGISTER, 1)] {
            while let Err(error) = admin.create_topic(&topic, false).await {
                if error.code() == Some(ErrorCode::TopicExists) {
                    break;
                }
                self.note(&format!("topic {} not yet: {}", topic.name, text(&error)));
                simulated_pause(Duration::from_millis(200)).await;
            }
            self.note(&format!("topic {} exists", topic.name));
        }
        self.applications.prepare().await;
        self.signals.ready.set(true);
    }

    fn leave(&self) {
        self.signals.stopped.set(self.signals.stopped.get() + 1);
    }

    /// Produces stamped records until the run stops it.
    pub async fn write(self, writer: u32) {
        self.enter_host();
        let config = ProducerConfig::new(&self.cluster.bootstrap(Kind::Broker))
            .and_then(|c| c.set("linger.ms", "5"))
            .and_then(|c| c.set("delivery.timeout.ms", "8000"))
            .and_then(|c| c.set("request.timeout.ms", "2000"))
            .and_then(|c| c.set("max.block.ms", "1000"));
        let producer = Producer::new(config.expect("legal options"));
        self.ready().await;
        let mut random = Random::new(self.seed);
        let mut under_way = FuturesUnordered::new();
        let mut seq = 0;
        while !self.signals.stop.get() {
            let stamp = Stamp { writer, seq };
            seq += 1;
            let partition = u32::try_from(random.below(u64::from(self.partitions))).unwrap_or(0);
            let record = ProducerRecord::new(TOPIC, stamp.to_string()).partition(partition);
            let sent = self.sends(stamp, partition);
            match producer.send(record).await {
                Ok(delivery) => under_way.push(delivery.map(move |outcome| (sent, outcome))),
                Err(error) => {
                    self.record.borrow().failed(self.process(), sent.of, NOT_WRITTEN);
                    self.note(&format!("{stamp} not taken: {}", text(&error.error)));
                }
            }
            let pause = simulated_pause(Duration::from_millis(random.between(1, 40)));
            tokio::pin!(pause);
            loop {
                tokio::select! {
                    biased;
                    Some((sent, outcome)) = under_way.next() => self.delivered(sent, outcome),
                    () = &mut pause => break,
                }
            }
        }
        producer.flush().await;
        while let Some((sent, outcome)) = under_way.next().await {
            self.delivered(sent, outcome);
        }
        self.leave();
    }

    fn sends(&self, stamp: Stamp, partition: u32) -> Sent {
        let record = self.record.borrow();
        let op = Op::Send { key: record.key(TOPIC, partition), values: vec![stamp.value()], acks: -1 };
        Sent { stamp, partition, of: record.invoke(self.process(), op), healed: record.is_healed() }
    }

    fn delivered(&self, sent: Sent, outcome: Result<client::Written, client::DeliveryFailure>) {
        let Sent { stamp, partition, of, healed } = sent;
        let mut record = self.record.borrow_mut();
        match outcome {
            Ok(written) => {
                record.ok(self.process(), of, Answer::Sent { base: written.offset, source: Source::default() });
                record.count("acknowledged");
                record.note(now(), &format!("acknowledged {partition} {:?} {stamp}", written.offset));
                if healed {
                    let key = record.key(TOPIC, partition);
                    record.accepted(key);
                }
            }
            Err(failure) => {
                record.failed(self.process(), of, code_of(&failure).1);
                record.count("not acknowledged");
                let what = format!("{stamp} failed ({:?}): {}", failure.effect, text(&failure.error));
                record.note(now(), &what);
            }
        }
    }

    /// Waits until the other clients have stopped.
    pub async fn wait_for_the_others(&self, count: usize) {
        while self.signals.stopped.get() < count {
            simulated_pause(Duration::from_millis(50)).await;
        }
    }

    /// Lets the groups catch up with the writers, which have stopped, and then stops the applications.
    pub async fn stop_applications(&self, have_stopped: &Cell<bool>) {
        self.applications.catch_up().await;
        self.applications.stop();
        while !have_stopped.get() {
            simulated_pause(Duration::from_millis(50)).await;
        }
    }

    /// Waits until every replica is in sync.
    pub async fn wait_until_whole(&self) {
        let admin = Admin::new(self.config(&self.cluster.bootstrap(Kind::Broker)));
        loop {
            match admin.describe_topics(&[TOPIC.to_owned()], true).await {
                Ok(found) => {
                    let partitions: Vec<_> = found.topics.iter().flat_map(|topic| &topic.partitions).collect();
                    let whole = |p: &&wire::PartitionState| p.leader_id != 0 && p.isr.len() == p.replicas.len();
                    if partitions.len() == self.partitions as usize && partitions.iter().all(whole) {
                        return;
                    }
                }
                Err(error) => self.note(&format!("not described: {}", text(&error))),
            }
            simulated_pause(Duration::from_millis(300)).await;
        }
    }

    /// Changes the voters whenever a change is due.
    pub async fn change_voters(self) {
        self.enter_host();
        let admin = Admin::new(self.config(&self.cluster.bootstrap(Kind::Controller)));
        let admin = admin.with_timeout(Duration::from_secs(20));
        let mut random = Random::new(self.seed);
        while !self.signals.stop.get() {
            let change = self.signals.changes.borrow_mut().pop_front();
            match change {
                Some(change) => self.change(&admin, change, &mut random).await,
                None => simulated_pause(Duration::from_millis(50)).await,
            }
        }
        self.leave();
    }

    async fn change(&self, admin: &Admin, change: VoterChange, random: &mut Random) {
        let Ok(quorum) = admin.describe_quorum().await else { return };
        let voting: Vec<u32> = quorum.voters.iter().map(|voter| voter.id).collect();
        let (inside, outside): (Vec<_>, Vec<_>) =
            self.cluster.of(Kind::Controller).cloned().partition(|node| voting.contains(&node.id));
        let mut request = wire::ChangeVotersRequest { force: true, ..Default::default() };
        let as_wire = |node: &Rc<super::nodes::Node>| {
            let spec = spec(node);
            wire::VoterSpec {
                id: spec.voter.id,
                directory: protocol::rpc::convert::uuid_bytes(spec.voter.directory),
                endpoint: Some(wire_common::Endpoint { host: spec.node.host, port: u32::from(spec.node.port) }),
                locality: spec.node.locality,
            }
        };
        if matches!(change, VoterChange::Add | VoterChange::Replace) && !outside.is_empty() {
            request.add.push(as_wire(random.one_of(&outside)));
        }
        if matches!(change, VoterChange::Remove | VoterChange::Replace) && inside.len() > 1 {
            request.remove.push(as_wire(random.one_of(&inside)));
        }
        if request.add.is_empty() && request.remove.is_empty() {
            return;
        }
        let ids = |specs: &[wire::VoterSpec]| specs.iter().map(|s| s.id).collect::<Vec<_>>();
        let what = format!("voters {voting:?} + {:?} - {:?}", ids(&request.add), ids(&request.remove));
        match admin.change_voters(request).await {
            Ok(_) => {
                self.record.borrow_mut().count("voter changes");
                self.note(&what);
            }
            Err(error) => self.note(&format!("{what}: {}", text(&error))),
        }
    }
}
