//! Sends Kafka clients to the cluster that owns their link. `broker_links::steering` decides who goes; this says it in a way that
//! Java, librdkafka and franz-go act on without a restart (docs/decisions/0021-cluster-links.md).
//!
//! Metadata and FindCoordinator name the owner's brokers, and Produce is refused with the owner's leaders as hints. Requests for
//! the offsets from which an application resumes are refused too, because a mirror lags behind.
//! Other requests are only held: coordinators refuse them by themselves, and other reads are correct at a mirror too. The connection
//! is closed soon afterwards, because a client keeps using it for a broker id that has moved.

mod responses;
mod state;

use access::ResourceType;
use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::frame::{self, Request, RequestHeader};
use kafka::messages::*;
use parking_lot::Mutex;
use protocol::ids::{LinkId, TopicId};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use std::time::Duration;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::closed::Closed;
use crate::handlers::group_offsets::refuse_fetch;
use crate::handlers::groups::{GROUP_KEY, KEYS_SINCE, TRANSACTION_KEY};
use crate::limits::REDIRECTED_CLOSE_MS;
use crate::service::Service;
use crate::sessions::{FetchSession, TopicKey};
use crate::table;
use broker_links::steering::{Course, Use};
use broker_requests::Caller;

/// The redirects of one connection.
#[derive(Debug)]
pub(crate) struct Redirect {
    /// Ends the connection between two requests.
    reconnect: CancellationToken,
    /// The link for which its client has been sent away.
    sent_for: Mutex<Option<LinkId>>,
}

/// What a request names.
enum Subject {
    Topics(Vec<(String, Uuid)>),
    Group(String),
    TransactionalId(String),
}

impl Redirect {
    pub(crate) fn new(reconnect: CancellationToken) -> Self {
        Self { reconnect, sent_for: Mutex::default() }
    }

    /// The response to a produce request whose records must not go to the shards.
    pub(crate) async fn produce(
        &self,
        service: &Service,
        caller: &Caller,
        request: &ProduceRequest,
    ) -> Option<ProduceResponse> {
        let image = service.context.images.load();
        let link = request.topic_data.iter().find_map(|data| {
            let link = link_of_topic(&image, caller, &data.name, data.topic_id)?;
            service.links.is_in_doubt(link).then_some(link)
        })?;
        let is_linked = |data: &TopicProduceData| {
            link_of_topic(&image, caller, &data.name, data.topic_id).is_some_and(|other| other.id == link.id)
        };
        let course = self.steer(service, link.id, caller, Use::Write).await;
        // Records for other topics must be written. The shards then refuse those of the link, with an error that is retried.
        let is_refused = course != Course::Here && request.topic_data.iter().all(is_linked);
        is_refused.then(|| responses::produce(caller, link, &course, request))
    }

    /// Holds any other request if need be, and returns its response if that is not the usual one. `group_lookup`: what
    /// asking for a group's coordinator counts as. `is_java`: the client has named its software as Kafka's own.
    pub(crate) async fn answer(
        &self,
        service: &Service,
        caller: Caller,
        frame: &Bytes,
        session: &FetchSession,
        group_lookup: Use,
        is_java: bool,
    ) -> Result<Option<Vec<Bytes>>, Closed> {
        let (key, ..) = RequestHeader::read_fixed(frame)?;
        if key == MetadataRequest::KEY {
            return self.metadata(service, caller, frame).await;
        }
        if key == FindCoordinatorRequest::KEY {
            return self.find_coordinator(service, caller, frame, group_lookup).await;
        }
        if key == OffsetCommitRequest::KEY {
            return self.commit(service, caller, frame).await;
        }
        if key == OffsetFetchRequest::KEY {
            return self.fetch_offsets(service, caller, frame, is_java).await;
        }
        if key == ListOffsetsRequest::KEY {
            return self.list_offsets(service, caller, frame).await;
        }
        if let Some((header, using, subject)) = subject(key, frame, session)? {
            let caller = Caller { client_id: header.client_id, ..caller };
            if let Some(link) = link_of(service, &caller, &subject) {
                let restores = |link: &Link| state::reads_only_state(link, client_id(&caller));
                let resumes = using == Use::Read && service.context.images.load().links.get(link).is_some_and(restores);
                let using = if resumes { Use::Resume } else { using };
                self.steer(service, link, &caller, using).await;
            }
        }
        Ok(None)
    }

    async fn commit(&self, service: &Service, caller: Caller, frame: &Bytes) -> Result<Option<Vec<Bytes>>, Closed> {
        let (header, request) = table::read::<OffsetCommitRequest>(frame.clone())?;
        let caller = Caller { client_id: header.client_id, ..caller };
        let Some(link) = link_of(service, &caller, &Subject::Group(request.group_id.clone())) else { return Ok(None) };
        let response = responses::commit(&self.steer(service, link, &caller, Use::Write).await, request);
        Ok(response
            .map(|response| frame::response::<OffsetCommitRequest>(header.version, header.correlation_id, &response)))
    }

    /// Only tools ask for several groups at once.
    async fn fetch_offsets(
        &self,
        service: &Service,
        caller: Caller,
        frame: &Bytes,
        is_java: bool,
    ) -> Result<Option<Vec<Bytes>>, Closed> {
        let (header, request) = table::read::<OffsetFetchRequest>(frame.clone())?;
        let caller = Caller { client_id: header.client_id, ..caller };
        let group = match &request.groups[..] {
            [] => request.group_id.clone(),
            [only] => only.group_id.clone(),
            _ => return Ok(None),
        };
        let Some(link) = link_of(service, &caller, &Subject::Group(group)) else { return Ok(None) };
        let resumes = state::resumes_group(&request, header.version, client_id(&caller), is_java);
        let using = if resumes { Use::Resume } else { Use::Read };
        if self.steer(service, link, &caller, using).await == Course::Here {
            return Ok(None);
        }
        let response = refuse_fetch(&caller, request);
        Ok(Some(frame::response::<OffsetFetchRequest>(header.version, header.correlation_id, &response)))
    }

    async fn list_offsets(
        &self,
        service: &Service,
        caller: Caller,
        frame: &Bytes,
    ) -> Result<Option<Vec<Bytes>>, Closed> {
        let (header, request) = table::read::<ListOffsetsRequest>(frame.clone())?;
        let caller = Caller { client_id: header.client_id, ..caller };
        let image = service.context.images.load();
        let topics = state::ends_asked_for(&image, client_id(&caller), &request);
        let Some(link) = link_of(service, &caller, &Subject::Topics(topics)) else { return Ok(None) };
        // An application that also uses topics outside the link cannot have moved to the owner.
        let is_linked = |topic: &ListOffsetsTopic| {
            link_of_topic(&image, &caller, &topic.name, Uuid::nil()).is_some_and(|other| other.id == link)
        };
        if !request.topics.iter().all(is_linked)
            || self.steer(service, link, &caller, Use::Resume).await == Course::Here
        {
            return Ok(None);
        }
        let response = state::refuse_ends(request);
        Ok(Some(frame::response::<ListOffsetsRequest>(header.version, header.correlation_id, &response)))
    }

    async fn metadata(&self, service: &Service, caller: Caller, frame: &Bytes) -> Result<Option<Vec<Bytes>>, Closed> {
        let (header, request) = table::read::<MetadataRequest>(frame.clone())?;
        let caller = Caller { client_id: header.client_id, ..caller };
        let image = service.context.images.load();
        let named =
            request.topics.iter().flatten().map(|topic| (topic.name.clone().unwrap_or_default(), topic.topic_id));
        let named: Vec<_> = named.collect();
        let link = if named.is_empty() {
            let user = caller.session.principal.name();
            let of_user = image.links.iter().find(|link| link.terms.redirects && link.terms.users.matches(user));
            let sent_for = *self.sent_for.lock();
            // Java's admin client learns the addresses of brokers only from such a request.
            let is_followed =
                |link: &&Link| state::is_admin(client_id(&caller)) && service.links.is_following(link.id, &caller);
            sent_for.or(of_user.or_else(|| image.links.iter().find(is_followed)).map(|link| link.id))
        } else {
            link_of(service, &caller, &Subject::Topics(named))
        };
        let Some(link) = link else { return Ok(None) };
        let Course::Away(owner) = self.steer(service, link, &caller, Use::Lookup).await else { return Ok(None) };
        // In version 0 an empty list stands for all topics.
        let topics = request.topics.filter(|topics| header.version > 0 || !topics.is_empty());
        let response = responses::metadata(&caller, &image, &owner, topics);
        Ok(response
            .map(|response| frame::response::<MetadataRequest>(header.version, header.correlation_id, &response)))
    }

    async fn find_coordinator(
        &self,
        service: &Service,
        caller: Caller,
        frame: &Bytes,
        group_lookup: Use,
    ) -> Result<Option<Vec<Bytes>>, Closed> {
        let (header, request) = table::read::<FindCoordinatorRequest>(frame.clone())?;
        let caller = Caller { client_id: header.client_id, ..caller };
        // Tools look up groups, too, and should see the offsets that this cluster has.
        let (topic, using, subject): (_, _, fn(String) -> Subject) = match request.key_type {
            GROUP_KEY => (OFFSETS_TOPIC, group_lookup, Subject::Group),
            TRANSACTION_KEY => (TRANSACTIONS_TOPIC, Use::Write, Subject::TransactionalId),
            _ => return Ok(None),
        };
        let keys = if header.version < KEYS_SINCE { vec![request.key] } else { request.coordinator_keys };
        let links: Vec<_> = keys.iter().map(|key| link_of(service, &caller, &subject(key.clone()))).collect();
        let Some(link) =
            links.first().copied().flatten().filter(|link| links.iter().all(|other| *other == Some(*link)))
        else {
            return Ok(None);
        };
        let Course::Away(owner) = self.steer(service, link, &caller, using).await else { return Ok(None) };
        let response = responses::coordinators(&caller, &owner, topic, keys);
        let RequestHeader { version, correlation_id, .. } = header;
        Ok(response.map(|response| frame::response::<FindCoordinatorRequest>(version, correlation_id, &response)))
    }

    async fn steer(&self, service: &Service, link: LinkId, caller: &Caller, using: Use) -> Course {
        // The other cluster's brokers compare logs through these connections.
        if caller.client_id.as_deref() == Some(LINK_SOFTWARE) && using != Use::Write {
            return Course::Here;
        }
        let course = service.links.steer(link, caller, using).await;
        if matches!(course, Course::Away(_)) && self.sent_for.lock().replace(link).is_none() {
            let reconnect = self.reconnect.clone();
            tokio::spawn(async move {
                sleep(Duration::from_millis(REDIRECTED_CLOSE_MS)).await;
                reconnect.cancel();
            });
        }
        course
    }
}

/// Whether a produce request belongs to a transaction, and is for a link that begins none.
pub(crate) fn meets_draining(image: &MetadataImage, caller: &Caller, request: &ProduceRequest) -> bool {
    let is_draining = |data: &TopicProduceData| {
        link_of_topic(image, caller, &data.name, data.topic_id).is_some_and(|link| link.state == LinkState::Draining)
    };
    !image.links.is_empty() && request.transactional_id.is_some() && request.topic_data.iter().any(is_draining)
}

/// Whether every batch got the error of a transaction that is not confirmed. None of them was appended then.
pub(crate) fn is_turned_away(response: &ProduceResponse) -> bool {
    let mut batches = response.responses.iter().flat_map(|topic| &topic.partition_responses).peekable();
    batches.peek().is_some() && batches.all(|batch| batch.error_code == KafkaError::NotEnoughReplicas.code())
}

fn client_id(caller: &Caller) -> &str {
    caller.client_id.as_deref().unwrap_or_default()
}

/// What a request names, if it is of a kind that links affect.
fn subject(key: i16, frame: &Bytes, session: &FetchSession) -> Result<Option<(RequestHeader, Use, Subject)>, Closed> {
    macro_rules! by_key {
        ($($request:ident, $using:ident, $subject:expr;)*) => {
            match key {
                $($request::KEY => {
                    let (header, request) = table::read::<$request>(frame.clone())?;
                    let subject: fn($request) -> Subject = $subject;
                    Ok(Some((header, Use::$using, subject(request))))
                })*
                _ => Ok(None),
            }
        };
    }
    use Subject::{Group, TransactionalId};
    if key == FetchRequest::KEY {
        let (header, request) = table::read::<FetchRequest>(frame.clone())?;
        return Ok(Some((header, Use::Read, fetched(request, session))));
    }
    by_key! {
        JoinGroupRequest, Write, |request| Group(request.group_id);
        SyncGroupRequest, Write, |request| Group(request.group_id);
        HeartbeatRequest, Write, |request| Group(request.group_id);
        ConsumerGroupHeartbeatRequest, Write, |request| Group(request.group_id);
        TxnOffsetCommitRequest, Write, |request| Group(request.group_id);
        InitProducerIdRequest, Write, |request| TransactionalId(request.transactional_id.unwrap_or_default());
        AddPartitionsToTxnRequest, Write, |request| TransactionalId(request.v3_and_below_transactional_id);
        AddOffsetsToTxnRequest, Write, |request| TransactionalId(request.transactional_id);
        EndTxnRequest, Write, |request| TransactionalId(request.transactional_id);
    }
}

/// Within a session, a fetch names only the partitions that have changed. At a former owner that gets no more records, that is none.
fn fetched(request: FetchRequest, session: &FetchSession) -> Subject {
    let named = request.topics.into_iter().map(|one| (one.topic, one.topic_id));
    let remembered = session.topics().map(|topic| match topic {
        TopicKey::Name(name) => (name.to_string(), Uuid::nil()),
        TopicKey::Id(id) => (String::new(), *id),
    });
    Subject::Topics(named.chain(remembered).collect())
}

/// The first link that the subject belongs to and that this broker may not simply serve. A caller who lacks the permission
/// gets the usual refusal instead, and learns nothing about the other cluster.
fn link_of(service: &Service, caller: &Caller, subject: &Subject) -> Option<LinkId> {
    let image = service.context.images.load();
    let in_doubt = |link: &&Link| service.links.is_in_doubt(link);
    let permitted = |resource, name: &str| !name.is_empty() && caller.may_see(&image, resource, name);
    let link = match subject {
        Subject::Topics(topics) => {
            topics.iter().filter_map(|(name, id)| link_of_topic(&image, caller, name, *id)).find(in_doubt)
        }
        Subject::Group(group) => image.links.of_group(group).filter(|_| permitted(ResourceType::Group, group)),
        Subject::TransactionalId(id) => {
            image.links.of_transactional_id(id).filter(|_| permitted(ResourceType::TransactionalId, id))
        }
    };
    link.filter(in_doubt).map(|link| link.id)
}

/// A topic that is not here yet counts too, because the owner may have it or create it.
fn link_of_topic<'i>(image: &'i MetadataImage, caller: &Caller, name: &str, id: Uuid) -> Option<&'i Link> {
    let topic = if id.is_nil() { image.topics.by_name(name) } else { Some(image.topics.get(TopicId(id))?) };
    let link = match topic {
        Some(topic) => image.links.of_topic(topic.id),
        None => image.links.iter().find(|link| link.terms.selects_topic(name)),
    };
    link.filter(|_| caller.may_see(image, ResourceType::Topic, topic.map_or(name, |topic| &topic.name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_tried_again_only_if_none_of_its_batches_can_have_been_appended() {
        let is_tried_again = |errors: &[KafkaError]| {
            let batch =
                |error: &KafkaError| PartitionProduceResponse { error_code: error.code(), ..Default::default() };
            let topic =
                TopicProduceResponse { partition_responses: errors.iter().map(batch).collect(), ..Default::default() };
            is_turned_away(&ProduceResponse { responses: vec![topic], ..Default::default() })
        };
        let unconfirmed = KafkaError::NotEnoughReplicas;
        assert!(is_tried_again(&[unconfirmed, unconfirmed]));
        for other in [KafkaError::None, KafkaError::RequestTimedOut, KafkaError::NotEnoughReplicasAfterAppend] {
            assert!(!is_tried_again(&[unconfirmed, other]), "{other:?}");
        }
        assert!(!is_tried_again(&[]));
    }
}
