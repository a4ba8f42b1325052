//! Asks two servers the same, and compares what they answer.

use crate::ask::{ask, frame};
use crate::compare::{Comparison, Difference, text};
use crate::connection::{Answer, Connection};
use crate::known::Uses;
use crate::names::Names;
use crate::random::Random;
use crate::report::{Found, Report};
use kafka::error::KafkaError;
use kafka::frame::{Request, read_response};
use kafka::messages::*;
use kafka::value::{Value, Valued};
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::time::{Duration, Instant};

/// How long two answers may differ to a question that changes nothing: a broker learns of changes a moment after they were confirmed.
const CATCH_UP: Duration = Duration::from_secs(60);
/// How long a broker may be unable to answer.
const RECOVERY: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(50);

/// Errors of a broker that does not lead at the moment, or not yet, and has done nothing: on a busy machine brokers lose their leases.
/// Clients ask again, and so does this test.
const PASSING: [KafkaError; 6] = [
    KafkaError::ConcurrentTransactions,
    KafkaError::LeaderNotAvailable,
    KafkaError::NotLeaderOrFollower,
    KafkaError::CoordinatorLoadInProgress,
    KafkaError::CoordinatorNotAvailable,
    KafkaError::NotCoordinator,
];

/// Errors after which nobody knows whether the records are there, or which say that the only broker was elected a second time.
const DOUBTFUL: [KafkaError; 3] =
    [KafkaError::RequestTimedOut, KafkaError::NotEnoughReplicasAfterAppend, KafkaError::FencedLeaderEpoch];

/// Requests that change nothing.
const QUESTIONS: [i16; 21] = [
    DescribeAclsRequest::KEY,
    DescribeClientQuotasRequest::KEY,
    DescribeUserScramCredentialsRequest::KEY,
    DescribeTransactionsRequest::KEY,
    MetadataRequest::KEY,
    DescribeTopicPartitionsRequest::KEY,
    DescribeClusterRequest::KEY,
    DescribeLogDirsRequest::KEY,
    DescribeConfigsRequest::KEY,
    ListConfigResourcesRequest::KEY,
    DescribeProducersRequest::KEY,
    ListPartitionReassignmentsRequest::KEY,
    ListOffsetsRequest::KEY,
    OffsetForLeaderEpochRequest::KEY,
    FindCoordinatorRequest::KEY,
    OffsetFetchRequest::KEY,
    DescribeGroupsRequest::KEY,
    ConsumerGroupDescribeRequest::KEY,
    ListGroupsRequest::KEY,
    DescribeQuorumRequest::KEY,
    ApiVersionsRequest::KEY,
];

/// A request that both servers have, and whose answers are still to come.
#[must_use]
pub(crate) struct Waiting<R> {
    client: u8,
    version: i16,
    request: Value,
    /// It changes nothing, and can be sent again.
    is_question: bool,
    kind: PhantomData<R>,
}

/// What two answers come to.
struct Verdict {
    /// Kafka's answer, if there was one.
    kafka: Option<Value>,
    shown: [String; 2],
    differences: Vec<Difference>,
    names: Names,
    /// Only one of them has done it.
    is_apart: bool,
    /// One of them does not know what has happened.
    is_doubtful: bool,
}

/// Apache Kafka and Seawall, as one story sees them.
pub(crate) struct Pair<'a> {
    ports: [u16; 2],
    connections: BTreeMap<u8, [Connection; 2]>,
    versions: &'a BTreeMap<i16, (i16, i16)>,
    names: Names,
    report: &'a Report,
    seed: u64,
    /// Begins every name of the story.
    pub(crate) prefix: String,
    /// What the next requests try out, such as a config with its value. Usually empty.
    pub(crate) case: String,
    pub(crate) random: Random,
    /// One has done what the other has refused or may have done, so nothing that follows could be compared.
    pub(crate) is_apart: bool,
}

/// The versions that both servers offer, by API.
pub(crate) fn versions(ports: [u16; 2]) -> Result<BTreeMap<i16, (i16, i16)>, String> {
    // From version 3 on, servers want to know the program.
    let offered = |port| {
        let answer = ask(port, 2, &ApiVersionsRequest::default()).filter(|answer| !answer.api_keys.is_empty());
        answer.ok_or_else(|| format!("the server on port {port} offers nothing"))
    };
    let [kafka, seawall] = [offered(ports[0])?, offered(ports[1])?];
    let common = |ours: &ApiVersion| {
        let theirs = seawall.api_keys.iter().find(|theirs| theirs.api_key == ours.api_key)?;
        let both = (ours.min_version.max(theirs.min_version), ours.max_version.min(theirs.max_version));
        (both.0 <= both.1).then_some((ours.api_key, both))
    };
    Ok(kafka.api_keys.iter().filter_map(common).collect())
}

impl<'a> Pair<'a> {
    pub(crate) fn new(ports: [u16; 2], versions: &'a BTreeMap<i16, (i16, i16)>, seed: u64, report: &'a Report) -> Self {
        let (connections, names, random) = (BTreeMap::new(), Names::default(), Random::new(seed));
        let prefix = format!("s{seed}-");
        Self { ports, connections, versions, names, report, seed, prefix, case: String::new(), random, is_apart: false }
    }

    /// When a member joins, Kafka may repeat an epoch where Seawall has a new one: if the group was deleted, or an expression is not
    /// resolved yet.
    pub(crate) fn forget_epochs(&mut self) {
        self.names.forget_epochs();
    }

    /// One of the versions that both offer.
    pub(crate) fn version<R: Request>(&mut self) -> i16 {
        let (low, high) = self.versions.get(&R::KEY).copied().unwrap_or_else(|| panic!("{} is not offered", R::NAME));
        low + self.random.below((high - low + 1).cast_unsigned().into()) as i16
    }

    /// Asks in any version, and returns Kafka's answer, or an empty one if there was none.
    pub(crate) fn ask<R>(&mut self, request: &R) -> R::Response
    where
        R: Request + Valued,
        R::Response: Valued,
    {
        let version = self.version::<R>();
        self.ask_in(version, request)
    }

    pub(crate) fn ask_in<R>(&mut self, version: i16, request: &R) -> R::Response
    where
        R: Request + Valued,
        R::Response: Valued,
    {
        let waiting = self.begin(0, version, request);
        self.finish(waiting)
    }

    /// Asks on the connection of a member until both answer the same. The request must change nothing.
    pub(crate) fn ask_until_equal<R>(&mut self, client: u8, version: i16, request: &R) -> R::Response
    where
        R: Request + Valued,
        R::Response: Valued,
    {
        let mut waiting = self.begin(client, version, request);
        waiting.is_question = true;
        self.finish(waiting)
    }

    /// Sends a request on a client's own connection. It has to be finished before the next one there.
    pub(crate) fn begin<R: Request + Valued>(&mut self, client: u8, version: i16, request: &R) -> Waiting<R> {
        let request = request.to_value();
        self.send::<R>(client, version, &request);
        // Outside of a session, reading changes nothing either.
        let is_question = match R::KEY {
            FetchRequest::KEY => request.field::<i32>("session_epoch") == -1,
            key => QUESTIONS.contains(&key),
        };
        Waiting { client, version, request, is_question, kind: PhantomData }
    }

    fn send<R: Request + Valued>(&mut self, client: u8, version: i16, request: &Value) {
        let ports = self.ports;
        let connections = self.connections.entry(client).or_insert_with(|| {
            ports.map(|port| Connection::open(port).unwrap_or_else(|error| panic!("port {port} is gone: {error}")))
        });
        let seawall = self.names.for_seawall(request);
        for (connection, request) in connections.iter_mut().zip([request, &seawall]) {
            connection.send(&frame(version, 1, &R::from_value(request)));
        }
    }

    /// Sends records for which nothing is answered.
    pub(crate) fn tell(&mut self, version: i16, request: &ProduceRequest) {
        let request = request.to_value();
        self.report.trace(|| format!("Produce {version} {}", text(&request)));
        self.send::<ProduceRequest>(0, version, &request);
    }

    /// Waits for both answers, and returns Kafka's.
    pub(crate) fn finish<R>(&mut self, waiting: Waiting<R>) -> R::Response
    where
        R: Request + Valued,
        R::Response: Valued,
    {
        let Waiting { client, version, request, is_question, .. } = waiting;
        let mut verdict = self.judge::<R>(client, version, &request);
        if verdict.is_doubtful || self.is_apart {
            self.is_apart = true;
            return R::Response::default();
        }
        if is_question {
            verdict = self.wait_until_equal::<R>(client, version, &request, verdict);
        }
        self.report.count(R::NAME, version);
        self.report.trace(|| {
            let [kafka, seawall] = &verdict.shown;
            format!("{} {version} {}\n  kafka   {kafka}\n  seawall {seawall}", R::NAME, text(&request))
        });
        self.is_apart |= !is_question && verdict.is_apart;
        for difference in &verdict.differences {
            let (seed, request, shown) = (self.seed, text(&request), verdict.shown.clone());
            self.report.add(Found { api: R::NAME, version, seed, case: self.case.clone(), request, shown }, difference);
        }
        self.names = verdict.names;
        verdict.kafka.map_or_else(R::Response::default, |kafka| R::Response::from_value(&kafka))
    }

    /// Asks again while the answers differ.
    fn wait_until_equal<R>(&mut self, client: u8, version: i16, request: &Value, first: Verdict) -> Verdict
    where
        R: Request + Valued,
        R::Response: Valued,
    {
        let (mut verdict, deadline) = (first, Instant::now() + CATCH_UP);
        let is_new = |pair: &Self, verdict: &Verdict| {
            verdict.differences.iter().any(|d| pair.report.is_new(R::NAME, &pair.case, d))
        };
        while is_new(self, &verdict) && verdict.kafka.is_some() && Instant::now() < deadline {
            wait_until(Instant::now() + POLL);
            self.send::<R>(client, version, request);
            verdict = self.judge::<R>(client, version, request);
        }
        verdict
    }

    /// The answer of one server, once it is able to answer. None: there is no connection any more.
    fn receive<R>(&mut self, client: u8, version: i16, request: &Value, side: usize) -> Result<Value, String>
    where
        R: Request + Valued,
        R::Response: Valued,
    {
        let deadline = Instant::now() + RECOVERY;
        loop {
            let connection = &mut self.connections.get_mut(&client).expect("a request was sent")[side];
            let answer = match connection.receive() {
                Answer::Frame(frame) => read_response::<R>(version, frame)
                    .map(|(_, response)| response.to_value())
                    .map_err(|error| format!("an answer that cannot be read: {error}")),
                Answer::Closed => Err("closes the connection".to_owned()),
                Answer::Late => Err("does not answer".to_owned()),
            };
            let may_pass = answer.as_ref().is_ok_and(|answer| has_error(answer, &PASSING));
            if !may_pass || is_partly_written::<R>(&answer) || Instant::now() > deadline {
                return answer;
            }
            wait_until(Instant::now() + POLL);
            let request = if side == 0 { request.clone() } else { self.names.for_seawall(request) };
            connection.send(&frame(version, 1, &R::from_value(&request)));
        }
    }

    fn judge<R>(&mut self, client: u8, version: i16, request: &Value) -> Verdict
    where
        R: Request + Valued,
        R::Response: Valued,
    {
        let read = [0, 1].map(|side| self.receive::<R>(client, version, request, side));
        if read.iter().any(Result::is_err) {
            self.connections.remove(&client);
        }
        let mut names = self.names.clone();
        let shown = [&read[0], &read[1]].map(|answer| answer.as_ref().map_or_else(Clone::clone, text));
        let (prefix, uses, found) = (&self.prefix, Uses::default(), Vec::new());
        let mut comparison = Comparison { api: R::NAME, names: &mut names, prefix, uses, found, is_apart: false };
        match &read {
            [Ok(kafka), Ok(seawall)] => comparison.compare(kafka, seawall),
            [Err(kafka), Err(seawall)] if kafka == seawall => {}
            _ => {
                let [kafka, seawall] = read
                    .each_ref()
                    .map(|answer| Value::Text(answer.as_ref().map_or_else(Clone::clone, |_| "answers".to_owned())));
                comparison.differ("", Some(&kafka), Some(&seawall));
            }
        }
        let Comparison { uses, found: differences, is_apart, .. } = comparison;
        self.report.note_uses(&uses);
        let is_doubtful = read.iter().any(|answer| {
            let is_unknown = answer.as_ref().is_ok_and(|answer| has_error(answer, &DOUBTFUL));
            is_unknown || is_partly_written::<R>(answer) || answer.as_ref().is_ok_and(was_elected_again::<R>)
        });
        let [kafka, _] = read;
        Verdict { kafka: kafka.ok(), shown, differences, names, is_apart, is_doubtful }
    }
}

/// Whether some records were written, and others would have been if the client had asked later.
fn is_partly_written<R: Request>(answer: &Result<Value, String>) -> bool {
    let has = |errors| answer.as_ref().is_ok_and(|answer| has_error(answer, errors));
    R::KEY == ProduceRequest::KEY && has(&[KafkaError::None]) && has(&PASSING)
}

/// Whether a partition had a second leader, which happens to a single broker only if the machine is too busy.
fn was_elected_again<R: Request>(answer: &Value) -> bool {
    match answer {
        // Controllers count theirs from 1.
        _ if R::KEY == DescribeQuorumRequest::KEY => false,
        Value::Fields(fields) => fields.iter().any(|(field, value)| match value {
            Value::Number(epoch) => *field == "leader_epoch" && *epoch > 0,
            _ => was_elected_again::<R>(value),
        }),
        Value::List(elements) => elements.iter().any(was_elected_again::<R>),
        _ => false,
    }
}

fn has_error(answer: &Value, errors: &[KafkaError]) -> bool {
    match answer {
        Value::Fields(fields) => fields.iter().any(|(field, value)| match value {
            Value::Number(code) if field.ends_with("error_code") => {
                errors.iter().any(|error| i64::from(error.code()) == *code)
            }
            _ => has_error(value, errors),
        }),
        Value::List(elements) => elements.iter().any(|element| has_error(element, errors)),
        _ => false,
    }
}

fn wait_until(time: Instant) {
    std::thread::sleep(time.saturating_duration_since(Instant::now()));
}
