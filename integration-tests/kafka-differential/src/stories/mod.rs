//! Sequences of requests, each made from a seed: some topics, and then whatever clients do with them, right or wrong.

mod acls;
mod cluster;
mod config_values;
mod configs;
mod consumers;
mod groups;
mod offsets;
mod quotas;
mod reading;
mod topics;
mod transactions;
mod users;
mod writing;

use crate::pair::{Pair, versions};
use crate::report::Report;
use kafka::messages::MetadataRequest;
use kafka::value::{Value, Valued};
use kafka::vary::vary;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};
use uuid::Uuid;
use writing::Producer;

/// Requests of a story, roughly.
const STEPS: u64 = 60;

/// Stories that are told at the same time. Most of the time they wait, since groups wait for more members.
const TOLD_AT_ONCE: usize = 12;

/// Fields that keep their value when a request is changed at random. Others would make servers wait, fill disks, or take the client for
/// a broker.
const KEPT: [&str; 10] = [
    "timeout_ms",
    "max_wait_ms",
    "min_bytes",
    "session_timeout_ms",
    "rebalance_timeout_ms",
    "num_partitions",
    "count",
    "replica_id",
    "replica_state",
    "resource_type",
];

/// Something that a client does.
type Deed = fn(&mut World<'_>);

/// What there is to do, each with how often it is done.
const DEEDS: &[(u64, Deed)] = &[
    (4, topics::create),
    (2, topics::delete),
    (2, topics::grow),
    (4, topics::look),
    (1, topics::move_replicas),
    (2, cluster::look),
    (3, configs::describe),
    (3, configs::alter),
    (4, config_values::of_topic),
    (2, config_values::of_group),
    (3, acls::change),
    (3, quotas::change),
    (2, users::change),
    (3, transactions::live),
    (18, writing::produce),
    (2, writing::begin_producer),
    (1, writing::describe_producers),
    (10, reading::fetch),
    (2, reading::fetch_in_session),
    (8, reading::list_offsets),
    (2, reading::ask_for_epochs),
    (2, reading::delete_records),
    (6, offsets::commit),
    (6, offsets::fetch),
    (2, offsets::delete),
    (3, groups::live),
    (2, groups::live_together),
    (3, groups::guess),
    (3, groups::look),
    (1, groups::delete),
    (3, consumers::live),
    (2, consumers::guess),
];

/// A topic as Kafka knows it.
#[derive(Debug, Clone)]
pub(crate) struct Topic {
    name: String,
    id: Uuid,
    partitions: i32,
    /// Records of it were deleted.
    is_cut: bool,
}

/// What a story has made so far. It need not be true: requests may also be about what is not there.
pub struct World<'a> {
    pair: Pair<'a>,
    /// Begins every name, so that stories do not meet.
    prefix: String,
    topics: Vec<Topic>,
    producers: Vec<Producer>,
    /// How many names [`World::new_name`] has made.
    names_used: u32,
    /// The time at which the story began, in milliseconds.
    now: i64,
}

/// Tells the stories of these seeds to the servers on these ports: Kafka's and Seawall's.
///
/// # Errors
/// A server does not answer.
pub fn run(ports: [u16; 2], seeds: Range<u64>, report: &Report) -> Result<(), String> {
    let (versions, next) = (versions(ports)?, AtomicU64::new(seeds.start));
    let tell = || {
        while let Some(seed) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| *seed < seeds.end) {
            tell(Pair::new(ports, &versions, seed, report));
        }
    };
    let tellers = if report.traces() { 1 } else { TOLD_AT_ONCE };
    std::thread::scope(|scope| (0..tellers).for_each(|_| drop(scope.spawn(tell))));
    report.note_offered(versions.keys().copied());
    Ok(())
}

fn tell(pair: Pair<'_>) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_millis() as i64);
    let mut world =
        World { prefix: pair.prefix.clone(), pair, topics: Vec::new(), producers: Vec::new(), names_used: 0, now };
    topics::create_plain(&mut world);
    for _ in 0..STEPS {
        if world.pair.is_apart {
            break;
        }
        world.act();
    }
}

impl World<'_> {
    fn act(&mut self) {
        let deeds: Vec<_> = DEEDS.iter().flat_map(|(weight, deed)| (0..*weight).map(move |_| *deed)).collect();
        self.one_of(&deeds)(self);
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.pair.random.below(limit)
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.pair.random.chance(percent)
    }

    fn one_of<T: Clone>(&mut self, items: &[T]) -> T {
        self.pair.random.one_of(items).clone()
    }

    /// A topic that was created, or rarely one that never was.
    fn topic(&mut self) -> Topic {
        if self.topics.is_empty() || self.chance(4) {
            let id = Uuid::from_u128(1 + u128::from(self.below(2)));
            return Topic { name: format!("{}missing", self.prefix), id, partitions: 1, is_cut: false };
        }
        let topics = self.topics.clone();
        self.one_of(&topics)
    }

    /// A partition of the topic, or rarely one that it does not have.
    fn partition(&mut self, topic: &Topic) -> i32 {
        match self.below(40) {
            0 => -1,
            1 => topic.partitions,
            _ => self.below(topic.partitions.max(1).unsigned_abs().into()) as i32,
        }
    }

    /// The request, or rarely one in which some field has another value.
    fn perhaps_wrong<T: Valued>(&mut self, request: T) -> T {
        if !self.chance(8) {
            return request;
        }
        let (before, example) = (request.to_value(), T::example().to_value());
        let mut changed = before.clone();
        vary(&mut changed, &example, &mut |limit| self.pair.random.below(limit));
        let is_kept = touches_only_others(&before, &changed);
        if is_kept { T::from_value(&changed) } else { request }
    }

    /// Tries out a case on something that nothing else in the story uses, so that the story goes on whatever comes of it.
    fn aside(&mut self, case: String, attempt: impl FnOnce(&mut Self)) {
        let was_apart = self.pair.is_apart;
        self.pair.case = case;
        attempt(self);
        (self.pair.case, self.pair.is_apart) = (String::new(), was_apart);
    }

    /// A name that has not been used before.
    fn new_name(&mut self, kind: &str) -> String {
        self.names_used += 1;
        format!("{}{kind}{}", self.prefix, self.names_used)
    }

    /// Waits until both know the same topics.
    fn settle(&mut self) {
        let topics = self.topics.iter().map(|topic| topics::by_name(&topic.name)).collect();
        self.pair.ask_in(12, &MetadataRequest { topics: Some(topics), ..Default::default() });
    }
}

/// Whether every field of [`KEPT`] is as it was.
fn touches_only_others(before: &Value, after: &Value) -> bool {
    match (before, after) {
        (Value::Fields(before), Value::Fields(after)) => {
            before.iter().zip(after).all(|((field, before), (_, after))| {
                if KEPT.contains(field) { before == after } else { touches_only_others(before, after) }
            })
        }
        (Value::List(before), Value::List(after)) => before.iter().zip(after).all(|(b, a)| touches_only_others(b, a)),
        _ => true,
    }
}
