//! The data service, on both listeners of a broker.

use access::quotas::QuotaKind;
use futures_util::{FutureExt, Stream, StreamExt};
use protocol::error::ApiError;
use protocol::ids::BrokerId;
use protocol::rpc::convert::status;
use protocol::rpc::pb::data::v1::data_server::{Data, SERVICE_NAME};
use protocol::rpc::pb::data::v1::*;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Extensions, Request, Response, Status, Streaming};
use transport::bulk::{FETCH, Messages, Method, PRODUCE};
use transport::limits::{DATA_REQUEST_BYTES_MAX, FETCH_MESSAGE_BYTES_MAX, PRODUCE_MESSAGE_BYTES_MAX};
use transport::machine;
use transport::peer::Peer;
use transport::response_body::ResponseBudget;
use uuid::Uuid;

use crate::gate::caller;
use crate::{limits, translate};
use broker_engine::mailbox::answer::PartitionAnswer;
use broker_links::steering::Use;
use broker_links::{Links, Named};
use broker_requests::logins::login_has_ended;
use broker_requests::produce::{self, Produce, ProduceReplies, ProduceReply, Produced};
use broker_requests::quotas::{fetch_bytes_max, hold};
use broker_requests::transaction_coordinators::Transactions;
use broker_requests::transactions::{self, Transaction};
use broker_requests::{Caller, Context, Listener, fetch, offsets, producers, read_parts, routing};

/// The service of one listener. Cheap to clone.
#[derive(Debug, Clone)]
pub struct DataService {
    pub me: BrokerId,
    /// The cluster of its data directory, known before any image is.
    pub cluster_id: Uuid,
    pub listener: Listener,
    pub context: Context,
}

impl DataService {
    fn caller(&self, extensions: &Extensions) -> Caller {
        caller(self.listener, extensions)
    }
}

/// `Produce` without copies of batches.
#[derive(Debug, Clone)]
pub(crate) struct ProduceMethod {
    pub(crate) data: DataService,
    pub(crate) transactions: Transactions,
    pub(crate) links: Links,
}

/// Batches of one transaction that arrived together. Its coordinator is asked once for all their partitions.
#[derive(Debug, Default)]
struct TransactionBatches {
    /// The transactional id of their producer.
    transactional_id: String,
    batches: Vec<(Produce, ProduceReply)>,
    bytes: usize,
}

impl TransactionBatches {
    /// Whether the collected batches must be produced first, because the next batch has another transactional id or
    /// none.
    fn is_before(&self, transactional_id: &str) -> bool {
        !self.batches.is_empty() && self.transactional_id != transactional_id
    }

    fn is_full(&self) -> bool {
        self.bytes >= limits::PRODUCED_TOGETHER_BYTES
    }

    fn add(&mut self, transactional_id: String, request: Produce, reply: ProduceReply) {
        self.transactional_id = transactional_id;
        self.bytes += request.batch.len();
        self.batches.push((request, reply));
    }
}

impl ProduceMethod {
    /// Answers the requests of one stream, in any order.
    fn produce_all(self, caller: Caller, peer: Peer, mut incoming: Messages<ProduceRequest>) -> Answers {
        let (answers, receiver) = mpsc::unbounded_channel();
        let (last_word, refusal) = oneshot::channel();
        tokio::spawn(async move {
            let replies: Arc<dyn ProduceReplies> = Arc::new(Replies(answers));
            let slots = Arc::new(Semaphore::new(limits::PRODUCE_IN_FLIGHT_PER_STREAM));
            let mut together = TransactionBatches::default();
            loop {
                // Produce them before the next read, which releases the budget that the stream's last message holds.
                if together.is_full() {
                    self.produce_together(&caller, &peer, std::mem::take(&mut together)).await;
                }
                let next = match together.batches.is_empty() {
                    true => Some(incoming.message().await),
                    false => incoming.message().now_or_never(),
                };
                let Some(next) = next else {
                    self.produce_together(&caller, &peer, std::mem::take(&mut together)).await;
                    continue;
                };
                match next {
                    // The client logs in again and resends this request on a new stream.
                    Ok(Some(_)) if login_has_ended(&caller.session, &self.data.context.images) => {
                        self.produce_together(&caller, &peer, together).await;
                        last_word.send(Status::unavailable("the login has ended: log in again")).ok();
                        return;
                    }
                    Ok(Some(mut message)) => {
                        let transactional_id = std::mem::take(&mut message.transactional_id);
                        if together.is_before(&transactional_id) || slots.available_permits() == 0 {
                            self.produce_together(&caller, &peer, std::mem::take(&mut together)).await;
                        }
                        let Ok(in_flight) = Arc::clone(&slots).acquire_owned().await else { return };
                        let reply = ProduceReply { to: Arc::clone(&replies), tag: message.correlation, in_flight };
                        match self.admit(&caller, &peer, &transactional_id, message).await {
                            Ok(request) if transactional_id.is_empty() => {
                                let bytes = request.batch.len();
                                let producing = produce::produce(&self.data.context, &caller, request, reply);
                                self.within_quota(&caller, &peer, bytes, producing).await;
                            }
                            Ok(request) => together.add(transactional_id, request, reply),
                            Err(error) => reply.refuse(error),
                        }
                    }
                    Ok(None) => return self.produce_together(&caller, &peer, together).await,
                    // The message could not be read. End the stream with this error, after the answers to earlier
                    // messages.
                    Err(refused) => {
                        self.produce_together(&caller, &peer, together).await;
                        last_word.send(refused).ok();
                        return;
                    }
                }
            }
        });
        // A request's slot is free again once its answer goes out.
        let answers = UnboundedReceiverStream::new(receiver).map(|(answer, in_flight)| {
            drop(in_flight);
            Ok(answer)
        });
        let refusal = futures_util::stream::once(refusal).filter_map(async |refused| refused.ok().map(Err));
        Box::pin(answers.chain(refusal))
    }

    /// Reads a request, unless its client is far beyond its quota, or has to write to the owner of a link.
    async fn admit(
        &self,
        caller: &Caller,
        peer: &Peer,
        transactional_id: &str,
        message: ProduceRequest,
    ) -> Result<Produce, ApiError> {
        let Context { quota_usage, images, .. } = &self.data.context;
        if let Err(exceeded) = quota_usage.admit_records(&images.load(), caller) {
            // Delay the refusal, because the client resends the records as soon as it gets it.
            peer.throttled(hold(broker_requests::limits::PRODUCE_HOLD_MS_MAX)).await;
            return Err(exceeded);
        }
        let request = translate::produce(message, self.data.cluster_id)?;
        self.links.admit(caller, Named::Topic(request.at.topic), Use::Write).await?;
        if !transactional_id.is_empty() && images.load().links.of_topic(request.at.topic).is_none() {
            // Otherwise the client would retry until its timeout, and not learn that its coordinator has moved.
            self.links.admit(caller, Named::TransactionalId(transactional_id), Use::Write).await?;
        }
        Ok(request)
    }

    async fn produce_together(&self, caller: &Caller, peer: &Peer, together: TransactionBatches) {
        let TransactionBatches { transactional_id: id, batches, bytes } = together;
        if batches.is_empty() {
            return;
        }
        let transaction = Transaction { id, bumps_epoch: true };
        // Boxed: few streams have transactions, and the others need no memory for them.
        let producing =
            Box::pin(transactions::produce(&self.data.context, caller, &self.transactions, transaction, batches));
        self.within_quota(caller, peer, bytes, producing).await;
    }

    /// Produces batches, then waits if their client is over its quota, which leaves its next batches unread for that
    /// long.
    async fn within_quota(&self, caller: &Caller, peer: &Peer, bytes: usize, producing: impl Future<Output = ()>) {
        let (image, quotas) = (self.data.context.images.load(), &self.data.context.quota_usage);
        let ((), delay_ms) = quotas.timed(&image, caller, producing).await;
        let delay_ms = delay_ms.max(quotas.charge(&image, caller, QuotaKind::BytesIn, bytes as f64));
        if delay_ms > 0 {
            peer.throttled(hold(delay_ms)).await;
        }
    }
}

type Answers = Pin<Box<dyn Stream<Item = Result<ProduceResponse, Status>> + Send>>;

/// The answers of one produce stream. The queue is bounded by the requests in flight.
#[derive(Debug)]
struct Replies(mpsc::UnboundedSender<(ProduceResponse, OwnedSemaphorePermit)>);

impl ProduceReplies for Replies {
    fn answer(&self, correlation: u64, answer: Produced, in_flight: OwnedSemaphorePermit) {
        self.0.send((translate::produced(correlation, answer), in_flight)).ok();
    }
}

impl Method for ProduceMethod {
    const SERVICE: &'static str = SERVICE_NAME;
    const PATH: &'static str = PRODUCE;
    const LIMIT: usize = PRODUCE_MESSAGE_BYTES_MAX;
    type Request = ProduceRequest;
    type Answer = ProduceResponse;
    type Answers = Answers;

    async fn call(self, request: Request<Messages<ProduceRequest>>) -> Result<Answers, Status> {
        let caller = self.data.caller(request.extensions());
        let peer = request.extensions().get::<Peer>().cloned().unwrap_or_default();
        Ok(self.produce_all(caller, peer, request.into_inner()))
    }
}

/// `Fetch` without copies of batches.
#[derive(Debug, Clone)]
pub(crate) struct FetchMethod(pub DataService, pub Links);

#[derive(Debug)]
pub(crate) struct OneFetched {
    answer: Option<FetchResponse>,
    load: Option<ResponseBudget>,
}

impl Stream for OneFetched {
    type Item = Result<FetchResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut std::task::Context<'_>) -> Poll<Option<Self::Item>> {
        Poll::Ready(self.answer.take().map(Ok))
    }
}

impl Method for FetchMethod {
    const SERVICE: &'static str = SERVICE_NAME;
    const PATH: &'static str = FETCH;
    const LIMIT: usize = DATA_REQUEST_BYTES_MAX;
    const ANSWER_LIMIT: usize = FETCH_MESSAGE_BYTES_MAX;
    type Request = FetchRequest;
    type Answer = FetchResponse;
    type Answers = OneFetched;

    async fn call(self, request: Request<Messages<FetchRequest>>) -> Result<OneFetched, Status> {
        let caller = self.0.caller(request.extensions());
        let mut messages = request.into_inner();
        let asked = messages.message().await?;
        let asked = asked.ok_or_else(|| Status::invalid_argument("a call without its request"))?;
        // Read the request stream to its end, because a caller that is answered before it has finished sending may see
        // a reset.
        while messages.message().await?.is_some() {}
        let mut request = translate::fetch(&asked, self.0.cluster_id).map_err(status)?;
        if let Some(first) = request.partitions.iter().flatten().next().map(|wanted| wanted.at.topic) {
            self.1.admit(&caller, Named::Topic(first), Use::Read).await.map_err(status)?;
        }
        let quotas = &self.0.context.quota_usage;
        let debt_ms = || quotas.debt(&self.0.context.images.load(), &caller, QuotaKind::BytesOut);
        hold(debt_ms()).await;
        if debt_ms() > 0 {
            request.look_only();
        }
        let mut first = 0;
        if let Some(bytes) = fetch_bytes_max(&self.0.context.images.load(), &caller) {
            request.max_bytes = request.max_bytes.min(bytes);
            // Start at a random partition: one partition could fill such a small response, and clients list theirs in
            // the same order each time.
            first = (machine::random() as usize).checked_rem(request.partitions.len()).unwrap_or(0);
        }
        request.partitions.rotate_left(first);
        let mut fetched = fetch::fetch(&self.0.context, &caller, request).await.map_err(status)?;
        fetched.partitions.rotate_right(first);
        let bytes: usize = fetched.partitions.iter().map(PartitionAnswer::record_bytes).sum();
        quotas.charge(&self.0.context.images.load(), &caller, QuotaKind::BytesOut, bytes as f64);
        let load = (fetched.held.bytes() > 0).then(|| ResponseBudget::new(fetched.held));
        Ok(OneFetched { answer: Some(translate::fetched(asked.partitions, fetched.partitions)), load })
    }

    fn budget(answers: &mut OneFetched) -> Option<ResponseBudget> {
        answers.load.take()
    }
}

#[tonic::async_trait]
impl Data for DataService {
    type ProduceStream = Answers;

    async fn produce(&self, _: Request<Streaming<ProduceRequest>>) -> Result<Response<Answers>, Status> {
        Err(Status::unimplemented("served by ProduceMethod"))
    }

    async fn fetch(&self, _: Request<FetchRequest>) -> Result<Response<FetchResponse>, Status> {
        Err(Status::unimplemented("served by FetchMethod"))
    }

    async fn list_offsets(
        &self,
        request: Request<ListOffsetsRequest>,
    ) -> Result<Response<ListOffsetsResponse>, Status> {
        let caller = self.caller(request.extensions());
        let ListOffsetsRequest { partitions: asked, committed_only, current_only } = request.into_inner();
        let query = |wanted: &_| translate::offset_query(wanted, committed_only);
        let wanted = read_parts(&asked, query).map_err(status)?;
        let stale = match caller.listener {
            _ if current_only => offsets::StaleEnds::Never,
            Listener::Client => offsets::StaleEnds::IfFlagged,
            Listener::Internal | Listener::Own => offsets::StaleEnds::Accepted,
        };
        let answers = offsets::list_offsets(&self.context, &caller, wanted, stale).await.map_err(status)?;
        Ok(Response::new(translate::listed(asked, answers)))
    }

    async fn delete_records(
        &self,
        request: Request<DeleteRecordsRequest>,
    ) -> Result<Response<DeleteRecordsResponse>, Status> {
        let caller = self.caller(request.extensions());
        let outcome = match translate::delete_records(request.get_ref()) {
            Ok(request) => offsets::delete_records(&self.context, &caller, request).await,
            Err(error) => Err(error),
        };
        Ok(Response::new(translate::deleted(outcome)))
    }

    async fn routing(&self, request: Request<RoutingRequest>) -> Result<Response<RoutingResponse>, Status> {
        let caller = self.caller(request.extensions());
        let (transactional_id, group) = (request.get_ref().transactional_id.clone(), request.get_ref().group.clone());
        let routing = routing::routing(&self.context, &caller, translate::topics(request.into_inner()));
        Ok(Response::new(translate::routing(&routing.map_err(status)?, &transactional_id, &group)))
    }

    async fn describe_replica(
        &self,
        request: Request<DescribeReplicaRequest>,
    ) -> Result<Response<DescribeReplicaResponse>, Status> {
        let caller = self.caller(request.extensions());
        let asked = request.get_ref();
        let outcome = match translate::partition(&asked.topic_id, asked.partition) {
            Ok(at) => offsets::describe_replica(&self.context, &caller, at).await,
            Err(error) => Err(error),
        };
        Ok(Response::new(translate::described(self.me, outcome)))
    }

    async fn init_producer(
        &self,
        request: Request<InitProducerRequest>,
    ) -> Result<Response<InitProducerResponse>, Status> {
        let caller = self.caller(request.extensions());
        producers::expect_order(&self.context.images.load()).map_err(status)?;
        let producer_id = producers::init_producer(&self.context, &caller).map_err(status)?;
        Ok(Response::new(InitProducerResponse { producer_id, producer_epoch: producers::FIRST_EPOCH.into() }))
    }
}
