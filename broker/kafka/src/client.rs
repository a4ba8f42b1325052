//! Dispatches one client's requests. Most go to their handlers in `table`, produce and fetch requests take a shorter
//! path, and logins are handled here.

use access::permissions::Permission;
use access::quotas::QuotaKind;
use bytes::Bytes;
use kafka::frame::{self, Request, RequestHeader};
use kafka::messages::{
    ApiVersionsRequest, EndTxnRequest, FetchRequest, FetchResponse, FindCoordinatorRequest, MetadataRequest,
    OffsetCommitRequest, ProduceRequest, SaslAuthenticateRequest, SaslHandshakeRequest, TxnOffsetCommitRequest,
};
use parking_lot::Mutex;
use protocol::ids::{ConnectionId, Millis};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use transport::budget::Held;
use transport::peer::Peer;

use crate::closed::Closed;
use crate::connection::Requests;
use crate::fetch::{self, FetchState};
use crate::frames::{Expected, Frame};
use crate::limits;
use crate::login::LoginState;
use crate::muted::Muted;
use crate::outgoing::Answer;
use crate::produce::{self, Producing, Received};
use crate::redirect::{Redirect, is_turned_away, meets_draining};
use crate::service::{Asked, Service};
use crate::sessions::FetchSession;
use crate::stale_coordinator::{Cure, Lookups};
use crate::stranded::Stranded;
use crate::table::{self, Row, versions};
use broker_links::steering::Use;
use broker_requests::Caller;
use broker_requests::caller::Listener;
use broker_requests::logins::LoginPolicy;

#[derive(Debug)]
pub(crate) struct Client {
    service: Service,
    peer: Peer,
    connected: Millis,
    login: LoginState,
    muted: Muted,
    redirect: Redirect,
    reconnect: CancellationToken,
    stranded: Arc<Stranded>,
    lookups: Mutex<Lookups>,
    /// The template for each request's caller: it has no client id, method or login yet.
    caller: Caller,
    /// A permit for each batch that may be in flight.
    slots: Arc<Semaphore>,
}

impl Client {
    /// Cancelling `reconnect` ends the connection between two requests.
    pub(crate) fn new(
        service: Service,
        policy: &LoginPolicy,
        peer: Peer,
        reconnect: CancellationToken,
        stranded: Arc<Stranded>,
    ) -> Self {
        let caller = Caller {
            node: peer.node,
            address: peer.address,
            is_encrypted: peer.is_private,
            connection: peer.connection,
            listener: Listener::Client,
            listener_name: policy.name.clone(),
            audit: service.logins.audit().clone(),
            ..Caller::own()
        };
        let login = LoginState::new(service.logins.clone(), policy, &peer);
        let slots = Arc::new(Semaphore::new(limits::KAFKA_PRODUCE_IN_FLIGHT));
        let (redirect, lookups) = (Redirect::new(reconnect.clone()), Mutex::default());
        let connected = service.context.lease.now().at;
        Self {
            service,
            peer,
            connected,
            login,
            muted: Muted::default(),
            redirect,
            reconnect,
            stranded,
            lookups,
            caller,
            slots,
        }
    }

    /// Builds the caller for a request. Fails if the request needs a login that the client lacks or that has ended.
    fn enter(&self, row: &Row) -> Result<Caller, Closed> {
        let session = self.login.enter(row)?.unwrap_or_else(|| Arc::clone(&self.caller.session));
        let reconnect = [EndTxnRequest::KEY, OffsetCommitRequest::KEY, TxnOffsetCommitRequest::KEY]
            .contains(&row.key)
            .then(|| self.reconnect.clone());
        let is_librdkafka = self.stranded.is_librdkafka();
        let connection = self.caller.connection.map(|id| ConnectionId { is_known_to_retry: is_librdkafka, ..id });
        let caller =
            Caller { session, method: row.method, reconnect, connection, is_librdkafka, ..self.caller.clone() };
        caller.check_session(&self.service.context.images.load())?;
        Ok(caller)
    }

    /// Answers a fetch, and throttles a client that has exceeded its byte or request-time quota.
    async fn fetch(
        &self,
        row: &Row,
        frame: Bytes,
        remembered: &mut FetchState,
    ) -> Result<(FetchResponse, Option<Held>), Closed> {
        let (header, request) = table::read::<FetchRequest>(frame)?;
        let (asked, context) = (Asked::new(&self.enter(row)?, header), &self.service.context);
        let image = context.images.load();
        let fetching = pin!(fetch::fetch(context, self.service.me, &asked, request, remembered));
        let ((mut response, held), busy_ms) = context.quota_usage.timed(&image, &asked.caller, fetching).await;
        response.throttle_time_ms = response.throttle_time_ms.max(i32::try_from(busy_ms).unwrap_or(i32::MAX));
        self.muted.delay(u64::try_from(response.throttle_time_ms).unwrap_or(0).min(limits::MUTED_MS_MAX));
        Ok((response, held))
    }

    /// The response that sends the client to the owner of a link, if it is to go there.
    async fn redirected(&self, row: &Row, frame: &Bytes, session: &FetchSession) -> Result<Option<Vec<Bytes>>, Closed> {
        let mut group_lookup = Use::Lookup;
        if row.key == FindCoordinatorRequest::KEY && self.stranded.is_librdkafka() {
            let (image, caller) = (self.service.context.images.load(), self.enter(row)?);
            match self.lookups.lock().judge(&image, &caller, frame, transport::clock::now())? {
                Some(Cure::Refusal(response)) => return Ok(Some(response)),
                Some(Cure::SendToOwner) => group_lookup = Use::Write,
                None => {}
            }
        }
        let is_in_doubt =
            self.service.context.images.load().links.iter().any(|link| self.service.links.is_in_doubt(link));
        if !is_in_doubt || row.method.permission == Permission::Open {
            return Ok(None);
        }
        let is_java = self.stranded.is_java();
        Box::pin(self.redirect.answer(&self.service, self.enter(row)?, frame, session, group_lookup, is_java)).await
    }

    /// Answers a login.
    async fn log_in(&self, key: i16, frame: Frame) -> Result<Answer, Closed> {
        if key == SaslHandshakeRequest::KEY {
            let (RequestHeader { version, correlation_id, .. }, request) = table::read(frame.bytes)?;
            let response = self.login.handshake(version, &request);
            return Ok(frame::response::<SaslHandshakeRequest>(version, correlation_id, &response).into());
        }
        let (RequestHeader { version, correlation_id, .. }, request) = table::read(frame.bytes)?;
        let (response, goes_on) = self.login.authenticate(request).await?;
        let pieces = frame::response::<SaslAuthenticateRequest>(version, correlation_id, &response);
        Ok(Answer { is_last: !goes_on, ..pieces.into() })
    }

    /// Tries a request again that would begin a transaction while its link drains, until the client can be sent to the new owner.
    /// After a refusal that names no leader, franz-go waits up to 5 s, and other clients back off.
    async fn outlast_draining(
        &self,
        caller: &Caller,
        header: &RequestHeader,
        (request, received): (ProduceRequest, Received),
        mut producing: Producing,
    ) -> Result<Producing, Closed> {
        let Service { context, transactions, .. } = &self.service;
        let until = Instant::now() + Duration::from_millis(limits::DRAINING_HOLD_MS);
        let response = loop {
            let response = producing.into_response().await?;
            if !is_turned_away(&response) || Instant::now() >= until {
                break response;
            }
            sleep(Duration::from_millis(limits::DRAINING_RETRY_MS)).await;
            if let Some(response) = self.redirect.produce(&self.service, caller, &request).await {
                break response;
            }
            producing =
                produce::begin(context, transactions, caller, &self.slots, header, request.clone(), received).await?;
        };
        produce::refused(context, &self.slots, header, &request, response).await
    }
}

impl Requests for Client {
    async fn is_open(&self) {
        self.muted.end().await;
    }

    fn login_until(&self) -> Option<Instant> {
        self.login.until()
    }

    fn expects(&self) -> Expected {
        self.login.expects()
    }

    /// An error in a response would not do, because librdkafka would ask this broker again.
    async fn is_for_another_broker(&self, frame: &Frame) -> bool {
        (frame.has_key(FindCoordinatorRequest::KEY) || frame.has_key(MetadataRequest::KEY))
            && self.service.turns_lookups_away(self.connected).await
    }

    async fn produce(&self, frame: Frame) -> Result<Producing, Closed> {
        let request_bytes = frame.bytes.len();
        let (header, request) = table::read::<ProduceRequest>(frame.bytes)?;
        let row = table::row(ProduceRequest::KEY).expect("it is in the table");
        let caller = Caller { client_id: header.client_id.clone(), ..self.enter(row)? };
        let Service { context, transactions, .. } = &self.service;
        let (image, quotas) = (context.images.load(), &context.quota_usage);
        // Boxed: few clusters have links, and the connections of the others need no memory for this.
        if !image.links.is_empty()
            && let Some(response) = Box::pin(self.redirect.produce(&self.service, &caller, &request)).await
        {
            self.peer.answered();
            return produce::refused(context, &self.slots, &header, &request, response).await;
        }
        // Another connection may have used up the quota. The wait is capped, because a longer one would make the client
        // resend the records.
        let debt_ms =
            quotas.debt(&image, &caller, QuotaKind::BytesIn).min(broker_requests::limits::PRODUCE_HOLD_MS_MAX);
        if debt_ms > 0 {
            sleep(Duration::from_millis(debt_ms)).await;
        }
        // The response is built before this request's processing time is known, so its throttle time covers only
        // earlier requests.
        let busy_ms = quotas.debt(&image, &caller, QuotaKind::RequestTime);
        let delay_ms = quotas.charge(&image, &caller, QuotaKind::BytesIn, request_bytes as f64).max(busy_ms);
        let received = Received { bytes: request_bytes, delay_ms };
        let again = meets_draining(&image, &caller, &request).then(|| request.clone());
        let beginning = pin!(produce::begin(context, transactions, &caller, &self.slots, &header, request, received));
        let mut producing = quotas.timed(&image, &caller, beginning).await.0?;
        if let Some(request) = again {
            producing = Box::pin(self.outlast_draining(&caller, &header, (request, received), producing)).await?;
        }
        self.muted.delay(delay_ms);
        // Count this as an answered request: some clients send only produce requests on their connection to a leader.
        self.peer.answered();
        Ok(producing)
    }

    async fn answer(&self, mut frame: Frame, remembered: &mut FetchState) -> Result<Answer, Closed> {
        if frame.is_bare {
            let answer = self.login.take_bare(frame.bytes).await?;
            return Ok(vec![answer].into());
        }
        let _held = frame.held_until_answered();
        let (key, version, correlation_id) = RequestHeader::read_fixed(&frame.bytes)?;
        let budget = &self.service.context.fetch_budget;
        let row = table::row(key).filter(|row| row.versions.contains(&version));
        if let Some(row) = row
            && let Some(pieces) = self.redirected(row, &frame.bytes, remembered.session()).await?
        {
            self.peer.answered();
            return Ok(Answer::within(budget, pieces, None).await?);
        }
        let answer: Answer = match row {
            // The client has tried its newest version of ApiVersions. Tell it which versions this broker supports.
            None if key == ApiVersionsRequest::KEY => versions::unsupported(correlation_id).into(),
            None => return Err(Closed::NotServed { key, version }),
            Some(_) if [SaslHandshakeRequest::KEY, SaslAuthenticateRequest::KEY].contains(&key) => {
                self.log_in(key, frame).await?
            }
            Some(row) if key == FetchRequest::KEY => {
                let (response, held) = self.fetch(row, frame.bytes, remembered).await?;
                Answer::within(budget, frame::response::<FetchRequest>(version, correlation_id, &response), held)
                    .await?
            }
            Some(row) => {
                let pieces = table::begin(&self.service, &self.enter(row)?, &self.muted, frame.bytes)?.await;
                Answer::within(budget, pieces, None).await?
            }
        };
        self.peer.answered();
        Ok(answer)
    }
}
