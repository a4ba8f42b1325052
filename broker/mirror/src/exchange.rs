//! Puts one question to one broker of a source, over a connection that is opened if there is none.
//!
//! No connection is used before its cluster id has been checked, and no response is read before there is memory for it.

use broker_remote::{Connection, Remotes};
use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::frame::Request;
use kafka::messages::FetchResponse;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{Millis, TopicId};
use protocol::metadata::record::Endpoint;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use transport::clock;

use crate::limits::{
    FETCH_SILENCE_MS, LEADERS_PARTITIONS_MAX, OVERSIZE_BUDGET_BYTES, POLL_SILENCE_MS, RESPONSE_BYTES_PER_PARTITION,
    RESPONSE_HEAD_BYTES,
};
use crate::planner::{Done, Fetch, Lane, Question};
use crate::session::Session;
use crate::wire;

/// How to reach the source of one link.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) remotes: Remotes,
    pub(crate) peer: String,
    pub(crate) cluster: String,
    /// Memory for responses that exceed their reservations, for all links. A permit is a byte.
    pub(crate) oversize: Arc<Semaphore>,
}

/// A connection to the right cluster.
#[derive(Debug)]
pub(crate) struct Line {
    pub(crate) connection: Connection,
    session: Session,
}

#[derive(Debug)]
pub(crate) struct Exchange {
    pub(crate) route: Arc<Route>,
    pub(crate) line: Option<Line>,
    /// Where to connect if there is no line. None: any bootstrap server.
    pub(crate) address: Option<Endpoint>,
    pub(crate) lane: Lane,
    pub(crate) question: Question,
    /// The names of the topics, if the question needs them.
    pub(crate) names: BTreeMap<TopicId, String>,
}

/// What a response says about the source besides its answer.
#[derive(Debug, Default)]
pub(crate) struct Learned {
    pub(crate) addresses: BTreeMap<u32, Endpoint>,
    pub(crate) names: BTreeMap<TopicId, String>,
}

/// Records that keep their response's part of the oversize budget until they are dropped.
struct Charged {
    records: Bytes,
    _permit: Arc<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.records
    }
}

impl Exchange {
    /// Returns the answer, and the line for the next question. After an error the line is dropped.
    pub(crate) async fn run(self) -> Result<(Done, Learned, Line), ApiError> {
        let Self { route, line, address, lane, question, names } = self;
        let began = clock::now();
        let mut line = match line {
            Some(line) => line,
            None => route.connect(address.as_ref()).await?,
        };
        let (connect_ms, mut learned) = (clock::now().saturating_sub(began), Learned::default());
        let done = match question {
            Question::Leaders(topics) => {
                let (request, room) = (wire::metadata_request(&topics), room_for(LEADERS_PARTITIONS_MAX, 0));
                let (response, _) = route.call(&mut line.connection, &request, room, POLL_SILENCE_MS).await?;
                route.check_cluster(response.cluster_id.as_deref().unwrap_or_default())?;
                if response.brokers.is_empty() || response.error_code != 0 {
                    return Err(route.not_ready());
                }
                let brokers = response.brokers.iter();
                learned.addresses = brokers.filter_map(|at| wire::endpoint(at.node_id, &at.host, at.port)).collect();
                let named =
                    response.topics.iter().filter_map(|topic| Some((TopicId(topic.topic_id), topic.name.clone()?)));
                // The planner asks in the order of the ids.
                learned.names = named.filter(|(id, _)| topics.binary_search(id).is_ok()).collect();
                Done::Leaders(wire::leaders(&response))
            }
            Question::Starts(wanted) => {
                let (request, room) = (wire::starts_request(&wanted, &names), room_for(wanted.len(), 0));
                let (response, _) = route.call(&mut line.connection, &request, room, FETCH_SILENCE_MS).await?;
                Done::Starts(wire::starts(&response, &names))
            }
            Question::Fetch(fetch) => {
                let response = route.fetch(&mut line, lane, &fetch).await?;
                let leaders = response.node_endpoints.iter().take(fetch.partitions.len());
                learned.addresses = leaders.filter_map(|at| wire::endpoint(at.node_id, &at.host, at.port)).collect();
                let mut fetched = wire::fetched(response);
                fetched.connect_ms = connect_ms;
                Done::Fetched(fetched)
            }
        };
        Ok((done, learned, line))
    }
}

fn room_for(partitions: usize, record_bytes: usize) -> usize {
    RESPONSE_HEAD_BYTES + partitions * RESPONSE_BYTES_PER_PARTITION + record_bytes
}

fn is_about_session(code: i16) -> bool {
    use KafkaError as K;
    matches!(
        K::from_code(code),
        Some(K::FetchSessionIdNotFound | K::InvalidFetchSessionEpoch | K::FetchSessionTopicIdError)
    )
}

impl Route {
    pub(crate) async fn connect(&self, address: Option<&Endpoint>) -> Result<Line, ApiError> {
        let connection = self.remotes.connect(&self.peer, address).await?;
        self.check_cluster(connection.cluster_id())?;
        Ok(Line { connection, session: Session::default() })
    }

    fn check_cluster(&self, found: &str) -> Result<(), ApiError> {
        if found == self.cluster {
            return Ok(());
        }
        if found.is_empty() {
            return Err(self.not_ready());
        }
        let Self { peer, cluster, .. } = self;
        let message = format!("peer {peer} leads to cluster {found:.64}, but the link is with cluster {cluster}");
        Err(ApiError::new(ErrorCode::PeerRefused, message))
    }

    fn not_ready(&self) -> ApiError {
        ApiError::new(ErrorCode::PeerUnreachable, format!("a broker of peer {} has no metadata yet", self.peer))
    }

    /// Sends a request whose response has `room` bytes reserved. Also returns the permit for any bytes beyond those.
    async fn call<R: Request>(
        &self,
        connection: &mut Connection,
        request: &R,
        room: usize,
        silence_ms: Millis,
    ) -> Result<(R::Response, Option<OwnedSemaphorePermit>), ApiError> {
        let silence = Duration::from_millis(silence_ms);
        let bytes = connection.send(request, silence).await?;
        let permit = match bytes.saturating_sub(room) {
            0 => None,
            excess if excess > OVERSIZE_BUDGET_BYTES => {
                let limit = room + OVERSIZE_BUDGET_BYTES;
                return Err(ApiError::bad(ErrorCode::MessageTooLarge, "bytes of the response", bytes, limit));
            }
            excess => {
                let acquiring = self.oversize.clone().acquire_many_owned(u32::try_from(excess).unwrap_or(u32::MAX));
                let acquired = tokio::time::timeout(silence, acquiring).await.ok().and_then(Result::ok);
                let message = || format!("there is no memory here for a response of {bytes} bytes");
                Some(acquired.ok_or_else(|| ApiError::new(ErrorCode::Overloaded, message()))?)
            }
        };
        Ok((connection.receive::<R>(silence).await?, permit))
    }

    async fn fetch(&self, line: &mut Line, lane: Lane, fetch: &Fetch) -> Result<FetchResponse, ApiError> {
        let Line { connection, session } = line;
        let room = room_for(fetch.partitions.len(), fetch.reserved_bytes);
        let (mut response, permit) = if lane == Lane::Poll {
            let silence_ms = fetch.max_wait_ms + POLL_SILENCE_MS;
            let mut answered = self.call(connection, &session.request(fetch), room, silence_ms).await?;
            if is_about_session(answered.0.error_code) {
                *session = Session::default();
                answered = self.call(connection, &session.request(fetch), room, silence_ms).await?;
            }
            session.answered(answered.0.session_id);
            answered
        } else {
            let request = wire::fetch_request(fetch, fetch.partitions.iter(), fetch.max_bytes);
            self.call(connection, &request, room, FETCH_SILENCE_MS).await?
        };
        if response.error_code != 0 {
            let message = format!("peer {} refuses a fetch with {}", self.peer, wire::error_name(response.error_code));
            return Err(ApiError::new(ErrorCode::PeerRefused, message));
        }
        if let Some(permit) = permit.map(Arc::new) {
            for partition in response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
                let records = std::mem::take(&mut partition.records.0);
                partition.records.0 = Bytes::from_owner(Charged { records, _permit: permit.clone() });
            }
        }
        Ok(response)
    }
}
