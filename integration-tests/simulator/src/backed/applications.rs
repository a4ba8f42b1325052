//! Applications: idempotent producers, exactly-once pipelines, and a copier that commits its offsets without transactions.
//!
//! Each has one request in flight, with acks=all. `workers::worker` has the pipelines' side of the protocol.

use super::cluster::Backed;
use super::laws::{COPIER, PIPELINE};
use super::offsets::commit_offset;
use super::plan::SINGLE;
use super::tasks::Port;
use super::variations::Variation;
use crate::linked::{is_linked, partitions_in};
use crate::plan::{EVENTS, INPUT, LEDGER, LOOSE, TABLE};
use crate::process::partition_of_name;
use crate::sometimes::Sometimes;
use crate::told::TransactionName;
use crate::twists::Twist;
use crate::wire::{Answer, Ask, Asks, Heard, InTransaction, Question, ToBroker};
use crate::workers::worker::{News, Piece, Says, Worker};
use archive::Host;
use broker_replica::input::Acks;
use broker_replica::read::FetchQuery;
use protocol::error::ErrorCode;
use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use std::collections::{BTreeMap, VecDeque};

/// How long an application waits for an answer, and how much of that a leader may take.
const PATIENCE_MS: Millis = 1_600;
const LEADER_PATIENCE_MS: Millis = 1_200;
/// The most inputs that one transaction or one commit takes.
const INPUTS_MAX: usize = 6;
const PRODUCERS: usize = 2;

impl Backed {
    pub(super) fn start_producers(&mut self) {
        let port = self.tasks.port(None);
        for number in 0..PRODUCERS {
            self.tasks.spawn(&port, produce(Application::new(&port, format!("producer-{number}"))));
        }
    }

    /// With a link, the linked topics are left to its applications, which follow the owner.
    pub(super) fn start_applications(&mut self) {
        self.start_producers();
        if self.world.plan.link.is_some() {
            return;
        }
        let port = self.tasks.port(None);
        for number in 0..self.plan.pipelines {
            self.tasks.spawn(&port, pipe(Application::new(&port, format!("{PIPELINE}{number}")), number));
        }
        self.tasks.spawn(&port, copy(Application::new(&port, COPIER.to_owned())));
    }

    pub(super) fn first_partition(&self, topic: &str) -> Option<TopicPartition> {
        self.image().topics.by_name(topic).map(|topic| TopicPartition { topic: topic.id, partition: 0 })
    }

    fn new_producer_id(&mut self) -> Option<i64> {
        let broker = self.any_broker()?;
        Some(self.world.nodes.get_mut(&broker.id)?.process.as_mut()?.prefixed_producer_id()?.0)
    }

    /// The pieces of a pipeline's next transaction, of which the laws are told.
    fn new_transaction(&mut self, group: String, next_position: Option<u64>) -> (u64, VecDeque<Piece>) {
        let outputs = partitions_in(self.image()).filter(|(_, topic)| [LEDGER, TABLE].contains(&topic.name.as_str()));
        let outputs: Vec<_> = outputs.map(|(at, topic)| (at, topic.name.clone())).collect();
        let (count, mut pieces) = (*self.rng.one_of(&[1, 2, 2, 3]), VecDeque::new());
        for (at, topic) in self.rng.shuffled(&outputs).into_iter().take(count) {
            let values = self.new_values();
            pieces.push_back(Piece::Batch { at, topic, values });
        }
        if self.plan.has(Variation::RiskyOutputs) {
            let topic = (*self.rng.one_of(&[EVENTS, LOOSE, SINGLE])).to_owned();
            pieces.extend(self.first_partition(&topic).map(|at| Piece::Batch { at, topic, values: self.new_values() }));
        }
        pieces.extend(next_position.map(|_| Piece::Offset));
        self.laws.transaction_begins(group, next_position, &pieces);
        (self.laws.transactions.len() as u64, pieces)
    }
}

pub(super) struct Application {
    port: Port,
    name: String,
}

impl Application {
    pub(super) fn new(port: &Port, name: String) -> Self {
        Self { port: port.clone(), name }
    }

    /// Sends a request to the broker that some broker's image names. Some answers are lost, so that what has succeeded is tried again.
    pub(super) async fn say(&self, says: Says) -> Option<Heard> {
        let (name, port) = (self.name.clone(), &self.port);
        let (at, topic) = match &says {
            Says::Leader(at, _) => (Some(*at), ""),
            Says::Group(..) => (None, OFFSETS_TOPIC),
            Says::Transactions(..) => (None, TRANSACTIONS_TOPIC),
        };
        let values = match &says {
            Says::Leader(_, Ask::Produce { values, .. }) => values.clone(),
            Says::Leader(_, Ask::Append { batch, .. } | Ask::Idempotent { batch, .. }) => batch.values.clone(),
            _ => Vec::new(),
        };
        let leader = port.with(move |run| {
            let asked = run.any_broker()?;
            let image = run.process(asked)?.image();
            let leader = image.topics.partition(at.or_else(|| partition_of_name(image, topic, &name))?)?.leader?;
            Some((leader, run.world.faults && run.rng.chance(1)))
        });
        let (to, is_lost) = leader.await?;
        port.rest(1, 6).await;
        let (asks, name) = (Asks::Worker(0), self.name.clone());
        let client = groups::Client {
            id: name.clone(),
            host: "/10.0.0.2".to_owned(),
            viewer: Default::default(),
            sequence: 0,
            connection: None,
            version: 0,
        };
        let heard = port.call(to, PATIENCE_MS, move |call| match says {
            Says::Leader(at, ask) => ToBroker::Ask { op: call, at, ask },
            Says::Group(version, request) => ToBroker::AskGroup(Box::new(Question {
                asks,
                call,
                name,
                client: groups::Client { version, ..client },
                request,
            })),
            Says::Transactions(version, request) => {
                let client = groups::Client { version, ..client };
                ToBroker::AskTransactions(Box::new(Question { asks, call, name, client, request }))
            }
        });
        let heard = heard.await;
        if let (Some(at), &Some(Heard::Leader(Answer::Written { base }))) = (at, &heard) {
            drop(port.with(move |run| run.laws.acknowledged.entry(at).or_default().extend((base..).zip(values))));
        }
        heard.filter(|_| !is_lost)
    }

    /// Waits until the topics exist, and returns the first partitions of the input and of the ledger.
    async fn begin(&self) -> (TopicPartition, TopicPartition) {
        self.got_on().await;
        loop {
            self.port.timer(500).await;
            let found = self.port.with(|run| run.first_partition(INPUT).zip(run.first_partition(LEDGER)));
            if let Some(found) = found.await {
                return found;
            }
        }
    }

    async fn got_on(&self) {
        let name = self.name.clone();
        self.port.with(move |run| _ = run.progress.insert(name, run.world.now)).await;
    }

    /// Pauses between two pieces of work. False: the application has stopped.
    async fn goes_on(&self) -> bool {
        let is_pipeline = self.name.starts_with(PIPELINE);
        let pause_ms =
            self.port.with(move |run| if is_pipeline { run.plan.pipeline_pause_ms } else { run.plan.pause_ms });
        self.port.rest(20, pause_ms.await).await;
        let name = self.name.clone();
        let goes_on = self.port.with(move |run| {
            run.progress.retain(|other, _| !run.is_quiet || *other != name);
            !run.is_quiet
        });
        goes_on.await
    }

    /// The offset after the next few inputs, of which there may be none. None: no answer.
    async fn read(&self, input: TopicPartition, offset: u64) -> Option<u64> {
        let query =
            FetchQuery { offset, leader_epoch: None, last_fetched_epoch: None, from_replica: false, stable_only: true };
        match self.say(Says::Leader(input, Ask::Read { query, max_bytes: 8_192 })).await? {
            Heard::Leader(Answer::Values(inputs, _)) => {
                Some(inputs.iter().take(INPUTS_MAX).next_back().map_or(offset, |(last, _)| last + 1))
            }
            _ => None,
        }
    }
}

/// The values of a batch, and when it was made if its client sends topic ids.
type Unanswered = (Vec<u64>, Option<Millis>);

/// Writes to all partitions in turns, also to those of restored topics, and never gives a batch up.
///
/// Only a client that sends topic ids can follow a topic to a new name with its sequence numbers. So where topics are renamed it is
/// such a client, and a retry keeps its timestamps.
async fn produce(application: Application) {
    let port = &application.port;
    let (mut id, mut partitions) = (None, BTreeMap::<TopicPartition, (i32, u64, Option<Unanswered>)>::new());
    application.begin().await;
    while application.goes_on().await {
        let drawn = port.with(move |run| {
            let own =
                partitions_in(run.image()).filter(|(_, it)| run.world.plan.link.is_none() || !is_linked(&it.name));
            let all = Some(own.map(|(at, _)| at).collect::<Vec<_>>()).filter(|all| !all.is_empty())?;
            let made_at = run.world.plan.twists.contains(&Twist::TopicsRenamed).then_some(run.world.now);
            Some((id.or_else(|| run.new_producer_id())?, *run.rng.one_of(&all), (run.new_values(), made_at)))
        });
        let Some((producer, at, new_batch)) = drawn.await else { continue };
        id = Some(producer);
        let (sequence, end, unanswered) = partitions.entry(at).or_default();
        let (values, made_at) = unanswered.get_or_insert(new_batch).clone();
        let batch =
            InTransaction { producer: (producer, 0), sequence: *sequence, values: values.clone(), confirmation: None };
        match application.say(Says::Leader(at, Ask::Idempotent { batch, made_at, patience: LEADER_PATIENCE_MS })).await
        {
            Some(Heard::Leader(Answer::Written { base })) => {
                (*sequence, *unanswered) = (*sequence + i32::try_from(values.len()).unwrap_or(0), None);
                *end = base + values.len() as u64;
                port.with(move |run| run.acknowledged(at, producer, base, &values)).await;
                port.with(move |run| _ = run.failures.remove(&at)).await;
                application.got_on().await;
            }
            Some(Heard::Leader(Answer::Refused(ErrorCode::OutOfOrderSequence))) => {
                let (sequence, end) = (*sequence, *end);
                port.with(move |run| run.refused_as_out_of_order(at, sequence, end)).await;
                (id, partitions) = (None, BTreeMap::new());
            }
            _ => port.with(move |run| run.failures.entry(at).or_default().push(run.world.now)).await,
        }
    }
}

/// Reads the input from its group's offset on, and in one transaction writes to several partitions and commits its new offset.
async fn pipe(application: Application, number: usize) {
    let (port, (input, _)) = (&application.port, application.begin().await);
    let name = TransactionName { number: 0, id: number, worker: 0 };
    let start =
        || Worker::new(name, application.name.clone(), number.is_multiple_of(2), (INPUT.to_owned(), input.topic.0));
    let mut worker = start();
    let (mut position, mut next_position, mut reads) = (0, None, false);
    loop {
        let group = application.name.clone();
        let looked = port.with(move |run| {
            let dies = run.plan.has(Variation::PipelinesDie) && run.world.faults && run.rng.chance(1);
            run.saw_if(dies, Sometimes::PipelineReplaced);
            (partition_of_name(run.image(), OFFSETS_TOPIC, &group), dies)
        });
        let (offsets, dies) = looked.await;
        if dies {
            port.rest(0, 3_000).await;
            (worker, reads) = (start(), false);
        }
        let index = offsets.and_then(|at| i32::try_from(at.partition).ok()).unwrap_or_default();
        let says = worker.says(&transactions::Partition { topic: OFFSETS_TOPIC.to_owned(), topic_id: None, index });
        let Some(says) = says.filter(|_| !reads) else {
            if !application.goes_on().await {
                return;
            }
            next_position = application.read(input, position).await.filter(|next| *next > position);
            let group = application.name.clone();
            let (number, pieces) = port.with(move |run| run.new_transaction(group, next_position)).await;
            worker.begin(number, pieces, port.chance(85));
            (worker.offset, reads) = (next_position.map_or(0, u64::cast_signed), false);
            continue;
        };
        let (heard, now) = (application.say(says).await, port.now_ms());
        let mut rng = crate::random::Random::new(port.between(0, 1 << 62));
        match worker.hear(heard, now, &mut rng) {
            News::Position(offset) => (position, reads) = (u64::try_from(offset).unwrap_or_default(), true),
            News::Ended => {
                if worker.commits {
                    position = next_position.unwrap_or(position);
                    application.got_on().await;
                }
                reads = !worker.pauses(port.chance(10));
            }
            News::Nothing | News::OffsetTaken | News::Fenced => {}
        }
        if worker.acts_at > now {
            port.rest(20, 200).await;
        }
    }
}

/// Reads the input, writes to the ledger, and then commits its offset.
async fn copy(application: Application) {
    let (port, (input, output)) = (&application.port, application.begin().await);
    let mut position = 0;
    while application.goes_on().await {
        let Some(next) = application.read(input, position).await else { continue };
        if next == position {
            application.got_on().await;
            continue;
        }
        let values = port.with(Backed::new_values).await;
        let (count, patience) = (values.len() as u64, LEADER_PATIENCE_MS);
        let written =
            application.say(Says::Leader(output, Ask::Produce { acks: Acks::All, epoch: None, values, patience }));
        let Some(Heard::Leader(Answer::Written { base })) = written.await else { continue };
        port.with(move |run| _ = run.laws.copied.insert(next, base + count)).await;
        position = next;
        if commit_offset(port, COPIER, input.topic, next.cast_signed()).await {
            drop(port.with(move |run| run.laws.copier_at = Some(next)));
        }
        application.got_on().await;
    }
}
