//! Fetch sessions (KIP-227): a consumer lists its partitions once, and afterwards only the changes. Responses contain
//! only the partitions that have something new.
//!
//! A session lives as long as its connection, which has at most one. A client that names any other session, for example
//! after reconnecting, gets FETCH_SESSION_ID_NOT_FOUND and starts a new one.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use kafka::error::KafkaError;
use kafka::messages::{FetchPartition, FetchRequest, FetchResponsePartitionData, FetchTopic, ForgottenTopic};
use std::collections::BTreeMap;
use std::iter::successors;
use std::ops::Bound;
use std::sync::Arc;
use uuid::Uuid;

/// A topic as the client names it: by name up to version 12 of the request, by id from then on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TopicKey {
    Name(Arc<str>),
    Id(Uuid),
}

/// A partition that is to be read.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Wanted {
    pub(crate) topic: TopicKey,
    pub(crate) partition: FetchPartition,
}

/// What a request asks for.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Begun {
    /// The answer has to have all partitions, and not only those with news.
    pub(crate) is_full: bool,
    /// In the order in which they are read.
    pub(crate) wanted: Vec<Wanted>,
}

/// The session of a connection, if it has one.
#[derive(Debug, Default)]
pub(crate) struct FetchSession(Option<Session>);

#[derive(Debug)]
struct Session {
    id: i32,
    next_epoch: i32,
    partitions: BTreeMap<Key, Known>,
    /// How many times a partition had records in an answer.
    served: u64,
}

type Key = (TopicKey, i32);

#[derive(Debug)]
struct Known {
    partition: FetchPartition,
    /// High watermark and log start as the client was told last.
    told: (i64, i64),
    /// [`Session::served`] when this one had records last.
    served: u64,
}

/// High watermark and log start that are not known.
const UNKNOWN: (i64, i64) = (-1, -1);

/// Epoch of requests that want no session.
pub(crate) const WITHOUT_SESSION: i32 = -1;

/// Epoch of requests that begin one.
const FIRST: i32 = 0;

impl FetchSession {
    /// Takes the partitions out of a request. `new_id` names a session that begins with it.
    pub(crate) fn begin(&mut self, request: &mut FetchRequest, new_id: i32) -> Result<Begun, KafkaError> {
        let wanted = named(std::mem::take(&mut request.topics));
        match request.session_epoch {
            WITHOUT_SESSION => {
                self.0.take_if(|session| session.id == request.session_id);
                Ok(Begun { is_full: true, wanted })
            }
            FIRST => {
                self.0 = Some(Session::new(new_id, &wanted));
                Ok(Begun { is_full: true, wanted })
            }
            epoch => {
                let session = self.0.as_mut().filter(|session| session.id == request.session_id);
                let session = session.ok_or(KafkaError::FetchSessionIdNotFound)?;
                if epoch != session.next_epoch {
                    return Err(KafkaError::InvalidFetchSessionEpoch);
                }
                session.advance();
                session.forget(std::mem::take(&mut request.forgotten_topics_data));
                wanted.iter().for_each(|wanted| session.want(wanted));
                Ok(Begun { is_full: false, wanted: session.in_turn() })
            }
        }
    }

    /// Whether a request is the next one of the session, and changes none of its partitions.
    pub(crate) fn is_repeated_by(&self, request: &FetchRequest) -> bool {
        let is_next =
            |session: &Session| (session.id, session.next_epoch) == (request.session_id, request.session_epoch);
        self.0.as_ref().is_some_and(is_next) && request.topics.is_empty() && request.forgotten_topics_data.is_empty()
    }

    /// Such a request is answered without any partition.
    pub(crate) fn skip(&mut self) {
        self.0.iter_mut().for_each(Session::advance);
    }

    /// Its number, or 0 if there is none.
    pub(crate) fn id(&self) -> i32 {
        self.0.as_ref().map_or(0, |session| session.id)
    }

    /// Its topics, each once. The work does not grow with the number of their partitions.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &TopicKey> {
        self.0.iter().flat_map(|Session { partitions, .. }| {
            let first = partitions.keys().next().map(|(topic, _)| topic);
            successors(first, |topic: &&TopicKey| {
                let later = (Bound::Excluded((TopicKey::clone(topic), i32::MAX)), Bound::Unbounded);
                partitions.range(later).next().map(|((topic, _), _)| topic)
            })
        })
    }

    /// Memory that it takes, roughly.
    pub(crate) fn bytes(&self) -> usize {
        // The nodes of a map are half empty.
        self.0.as_ref().map_or(0, |session| session.partitions.len() * 2 * size_of::<(Key, Known)>())
    }

    pub(crate) fn end(&mut self) {
        self.0 = None;
    }

    /// Whether an incremental response must include this partition. Records what the client is told.
    pub(crate) fn is_news(&mut self, wanted: &Wanted, answer: &FetchResponsePartitionData) -> bool {
        let Some(session) = &mut self.0 else { return true };
        let key = (wanted.topic.clone(), wanted.partition.partition);
        let Some(known) = session.partitions.get_mut(&key) else { return true };
        let bounds = (answer.high_watermark, answer.log_start_offset);
        if answer.error_code != KafkaError::None.code() {
            // The client also has to learn that the error is over.
            known.told = UNKNOWN;
            return true;
        }
        let has_moved = bounds.0 != UNKNOWN.0 && bounds != known.told;
        if has_moved {
            known.told = bounds;
        }
        let has_records = !answer.records.0.is_empty();
        if has_records {
            session.served += 1;
            known.served = session.served;
        }
        has_records || has_moved || answer.preferred_read_replica >= 0 || answer.diverging_epoch.end_offset >= 0
    }
}

impl Session {
    fn new(id: i32, wanted: &[Wanted]) -> Self {
        let mut session = Self { id, next_epoch: FIRST + 1, partitions: BTreeMap::new(), served: 0 };
        wanted.iter().for_each(|wanted| session.want(wanted));
        session
    }

    fn advance(&mut self) {
        self.next_epoch = self.next_epoch.checked_add(1).unwrap_or(FIRST + 1);
    }

    /// Adds a partition, or changes what is wanted of it.
    fn want(&mut self, wanted: &Wanted) {
        let key = (wanted.topic.clone(), wanted.partition.partition);
        // A new partition joins the back of the queue. Clients remove a partition while they hold buffered records of
        // it, and it must not jump ahead of the others when it returns.
        let unread = Known { partition: FetchPartition::default(), told: UNKNOWN, served: self.served };
        self.partitions.entry(key).or_insert(unread).partition = wanted.partition.clone();
    }

    fn forget(&mut self, topics: Vec<ForgottenTopic>) {
        for ForgottenTopic { topic, topic_id, partitions } in topics {
            let topic = key(topic, topic_id);
            for partition in partitions {
                self.partitions.remove(&(topic.clone(), partition));
            }
        }
    }

    /// All partitions, least recently served first, because a response does not always have room for all.
    fn in_turn(&self) -> Vec<Wanted> {
        let mut partitions: Vec<_> = self.partitions.iter().collect();
        partitions.sort_by_key(|(_, known)| known.served);
        let wanted =
            |((topic, _), known): (&Key, &Known)| Wanted { topic: topic.clone(), partition: known.partition.clone() };
        partitions.into_iter().map(wanted).collect()
    }
}

fn key(name: String, id: Uuid) -> TopicKey {
    if id.is_nil() { TopicKey::Name(name.into()) } else { TopicKey::Id(id) }
}

fn named(topics: Vec<FetchTopic>) -> Vec<Wanted> {
    let partitions = |FetchTopic { topic, topic_id, partitions }| {
        let topic = key(topic, topic_id);
        partitions.into_iter().map(move |partition| Wanted { topic: topic.clone(), partition })
    };
    topics.into_iter().flat_map(partitions).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use kafka::wire::Records;

    const ID: i32 = 7;

    fn request(session_id: i32, session_epoch: i32, partitions: &[i32]) -> FetchRequest {
        let wanted = |partition: &i32| FetchPartition { partition: *partition, ..Default::default() };
        let partitions = partitions.iter().map(wanted).collect();
        let topics = vec![FetchTopic { topic: "t".to_owned(), partitions, ..Default::default() }];
        FetchRequest { session_id, session_epoch, topics, ..Default::default() }
    }

    /// The partitions that are read, and whether all of them are answered.
    fn begin(session: &mut FetchSession, mut request: FetchRequest) -> Result<(bool, Vec<i32>), KafkaError> {
        let begun = session.begin(&mut request, ID)?;
        Ok((begun.is_full, begun.wanted.iter().map(|wanted| wanted.partition.partition).collect()))
    }

    fn is_news(session: &mut FetchSession, partition: i32, answer: FetchResponsePartitionData) -> bool {
        let partition = FetchPartition { partition, ..Default::default() };
        session.is_news(&Wanted { topic: TopicKey::Name("t".into()), partition }, &answer)
    }

    fn answer(high_watermark: i64, records: &'static [u8]) -> FetchResponsePartitionData {
        let records = Records(Bytes::from_static(records));
        FetchResponsePartitionData { high_watermark, log_start_offset: 0, records, ..Default::default() }
    }

    #[test]
    fn a_session_remembers_partitions_until_they_are_forgotten() {
        let mut session = FetchSession::default();
        assert_eq!(begin(&mut session, request(0, 0, &[1, 2])), Ok((true, vec![1, 2])));
        assert_eq!(session.id(), ID);
        assert_eq!(begin(&mut session, request(ID, 1, &[])), Ok((false, vec![1, 2])));
        let forgotten = ForgottenTopic { topic: "t".to_owned(), partitions: vec![1, 9], ..Default::default() };
        let changed = FetchRequest { forgotten_topics_data: vec![forgotten], ..request(ID, 2, &[3]) };
        assert_eq!(begin(&mut session, changed), Ok((false, vec![2, 3])));
        assert_eq!(begin(&mut session, request(ID, -1, &[5])), Ok((true, vec![5])), "the client ends the session");
        assert_eq!((session.id(), session.bytes()), (0, 0));
    }

    #[test]
    fn a_session_knows_its_topics_although_a_request_names_none() {
        let mut session = FetchSession::default();
        assert_eq!(session.topics().count(), 0);
        let mut first = request(0, 0, &[0, 1, i32::MAX]);
        first.topics.push(FetchTopic { topic: "u".to_owned(), ..first.topics[0].clone() });
        assert!(begin(&mut session, first).is_ok());
        assert!(begin(&mut session, FetchRequest { session_id: ID, session_epoch: 1, ..Default::default() }).is_ok());
        let topics: Vec<_> = session.topics().cloned().collect();
        assert_eq!(topics, [TopicKey::Name("t".into()), TopicKey::Name("u".into())]);
    }

    #[test]
    fn a_session_that_is_not_known_or_has_gone_on_is_refused() {
        let mut session = FetchSession::default();
        assert_eq!(begin(&mut session, request(ID, 1, &[])), Err(KafkaError::FetchSessionIdNotFound));
        begin(&mut session, request(0, 0, &[1])).expect("it begins one");
        assert_eq!(begin(&mut session, request(ID + 1, 1, &[])), Err(KafkaError::FetchSessionIdNotFound));
        begin(&mut session, request(ID, 1, &[])).expect("it goes on");
        assert_eq!(begin(&mut session, request(ID, 1, &[])), Err(KafkaError::InvalidFetchSessionEpoch));
        begin(&mut session, request(0, -1, &[4])).expect("it needs none");
        begin(&mut session, request(ID, 2, &[])).expect("the other requests have changed nothing");
    }

    #[test]
    fn epochs_begin_again_after_the_last() {
        let mut session = FetchSession::default();
        begin(&mut session, request(0, 0, &[1])).expect("it begins one");
        session.0.as_mut().expect("begun").next_epoch = i32::MAX;
        begin(&mut session, request(ID, i32::MAX, &[])).expect("it goes on");
        begin(&mut session, request(ID, 1, &[])).expect("it goes on");
    }

    #[test]
    fn only_records_errors_new_bounds_and_another_replica_are_news() {
        let mut session = FetchSession::default();
        begin(&mut session, request(0, 0, &[1])).expect("it begins one");
        let error = || FetchResponsePartitionData { error_code: 6, ..Default::default() };
        let elsewhere = || FetchResponsePartitionData { preferred_read_replica: 2, ..answer(9, b"") };
        let steps = [
            (answer(5, b""), true),
            (answer(5, b""), false),
            (answer(-1, b""), false),
            (answer(9, b""), true),
            (answer(9, b"records"), true),
            (error(), true),
            (error(), true),
            (answer(9, b""), true),
            (elsewhere(), true),
            (answer(9, b""), false),
        ];
        for (step, (answer, expected)) in steps.into_iter().enumerate() {
            assert_eq!(is_news(&mut session, 1, answer), expected, "step {step}");
        }
    }

    #[test]
    fn each_partition_has_its_turn() {
        let mut session = FetchSession::default();
        begin(&mut session, request(0, 0, &[1, 2, 3, 4])).expect("it begins one");
        is_news(&mut session, 1, answer(9, b"records"));
        is_news(&mut session, 2, answer(9, b""));
        is_news(&mut session, 3, answer(9, b"records"));
        assert_eq!(begin(&mut session, request(ID, 1, &[])), Ok((false, vec![2, 4, 1, 3])));
        is_news(&mut session, 2, answer(9, b"records"));
        is_news(&mut session, 1, answer(9, b"records"));
        assert_eq!(begin(&mut session, request(ID, 2, &[])), Ok((false, vec![4, 3, 2, 1])));
        let forgotten = ForgottenTopic { topic: "t".to_owned(), partitions: vec![1], ..Default::default() };
        let without = FetchRequest { forgotten_topics_data: vec![forgotten], ..request(ID, 3, &[]) };
        assert_eq!(begin(&mut session, without), Ok((false, vec![4, 3, 2])));
        assert_eq!(begin(&mut session, request(ID, 4, &[1])), Ok((false, vec![4, 3, 2, 1])), "it comes back");
    }
}
