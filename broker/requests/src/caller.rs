//! The identity of a caller, and the single authorization check that gRPC and Kafka's protocol share.

use access::login::Session;
use access::permissions::{Permission, of};
use access::{Authorizer, CLUSTER, Principal, Requester, ResourceType};
use protocol::error::{ApiError, ErrorCode};
use protocol::identity::NodeIdentity;
use protocol::ids::{ConnectionId, TopicId};
use protocol::locality::Locality;
use protocol::metadata::brokers::Broker;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::Endpoint;
use std::borrow::Cow;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use tokio_util::sync::CancellationToken;

use crate::audit::{Actor, Audit, Change, Denial};
use crate::has_metadata;
use transport::clock;

/// Who makes a request, from where, and which method they call.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The node that the connection's certificate identifies, if any.
    pub node: Option<NodeIdentity>,
    /// The client's principal, and when its login expires.
    pub session: Arc<Session>,
    /// The method being called.
    pub method: Method,
    /// The client id, if the protocol carries one.
    pub client_id: Option<String>,
    /// The connection's remote address, if known.
    pub address: Option<SocketAddr>,
    /// Whether the connection has TLS. Only Kafka's listener says so.
    pub is_encrypted: bool,
    /// Whether the client has named its software as librdkafka, or as a library that is built on it.
    pub is_librdkafka: bool,
    /// Only Kafka's listener names it.
    pub connection: Option<ConnectionId>,
    /// Ends that connection between two requests. Only EndTxn and commits of offsets have it, because each clone takes a lock.
    pub reconnect: Option<CancellationToken>,
    /// The number that a member has given its offset commit over gRPC, or 0.
    pub sequence: u64,
    /// The listener that took the connection.
    pub listener: Listener,
    /// The listener's name. None for the first client listener.
    pub listener_name: Option<Arc<str>>,
    /// The client's locality, if the protocol carries one.
    pub locality: Option<Locality>,
    pub audit: Audit,
}

/// A listener of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listener {
    /// For applications.
    Client,
    /// For nodes of the cluster, which may only ask for a replica's state and the end of its log.
    Internal,
    /// No listener: the broker itself makes the request, for example for the groups that it coordinates.
    Own,
}

/// A method of either protocol, by its name in the table of permissions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Method {
    /// Its name.
    pub name: &'static str,
    /// The permission that it requires.
    pub permission: Permission,
}

impl Method {
    /// Looks up a method. Call this in a const context, so that a method missing from the table fails to compile.
    pub const fn of(name: &'static str) -> Self {
        Self { name, permission: of(name) }
    }
}

/// The method for requests that are not in the permission table. Only nodes may make them.
const UNLISTED: Method = Method { name: "", permission: Permission::Node };

/// The session of clients that have not logged in.
pub(crate) static ANONYMOUS: LazyLock<Arc<Session>> =
    LazyLock::new(|| Arc::new(Session::without_login(Principal::anonymous())));

impl Caller {
    /// The broker itself.
    pub fn own() -> Self {
        Self {
            node: None,
            session: Arc::clone(&ANONYMOUS),
            method: UNLISTED,
            client_id: None,
            address: None,
            is_encrypted: false,
            is_librdkafka: false,
            connection: None,
            reconnect: None,
            sequence: 0,
            listener: Listener::Own,
            listener_name: None,
            locality: None,
            audit: Audit::default(),
        }
    }

    /// An application that calls something open to everybody.
    #[cfg(any(test, feature = "testing"))]
    pub fn client() -> Self {
        let method = Method { name: "test", permission: Permission::Open };
        Self { listener: Listener::Client, method, ..Self::own() }
    }

    /// The same caller with another method, for requests that also need that method's permission.
    pub fn calling(&self, method: Method) -> Self {
        Self { method, ..self.clone() }
    }

    fn asker(&self) -> Requester<'_> {
        Requester { principal: &self.session.principal, address: self.address.map(|address| address.ip()) }
    }

    /// The caller as the audit log names it.
    pub(crate) fn actor(&self) -> Actor<'_> {
        let (principal, client_id) = (&self.session.principal, self.client_id.as_deref());
        Actor { principal, address: self.address, client_id, method: self.method.name }
    }

    /// Begins the audit log's entry for an administrative change that the caller asks for.
    pub fn begin_change(&self, request: &dyn Debug) -> Change<'_> {
        Change::begin(&self.audit, self.actor(), request)
    }

    /// Fails if the login has ended, because its token has expired or the user's password was changed.
    pub fn check_session(&self, image: &MetadataImage) -> Result<(), ApiError> {
        if self.session.is_valid(&image.access.credentials, clock::wall_ms()) {
            return Ok(());
        }
        Err(ApiError::new(ErrorCode::NotLoggedIn, "the login has ended: log in again"))
    }

    /// The authorization check: fails unless the caller may call its method on the named resource.
    pub fn check(&self, image: &MetadataImage, resource: ResourceType, name: &str) -> Result<(), ApiError> {
        if self.listener != Listener::Client {
            return Ok(());
        }
        // Without metadata there are no ACLs yet.
        has_metadata(image)?;
        self.check_session(image)?;
        let authorizer = &self.authorizer(image, resource, name);
        let denial = Denial { actor: self.actor(), resource, name };
        if self.is_permitted(authorizer, resource, name) {
            if self.audit.is_on()
                && authorizer.is_dry_run()
                && !self.is_permitted(&authorizer.enforcing(), resource, name)
            {
                self.audit.would_deny(&denial);
            }
            return Ok(());
        }
        let principal = &self.session.principal;
        self.audit.denied(&denial);
        let limit = format!("a {} with which an ACL permits {principal} to call {}", resource.name(), self.method.name);
        let message = format!("{principal} may not call {} for {} {name:?}", self.method.name, resource.name());
        Err(ApiError { message, ..ApiError::bad(ErrorCode::NotAuthorized, resource.name(), name, limit) })
    }

    /// Like `check`, but for filtering a response: returns whether the caller may see a resource, and logs nothing.
    pub fn may_see(&self, image: &MetadataImage, resource: ResourceType, name: &str) -> bool {
        let is_known = || {
            has_metadata(image).is_ok() && self.is_permitted(&self.authorizer(image, resource, name), resource, name)
        };
        self.listener != Listener::Client || is_known()
    }

    fn authorizer<'i>(&self, image: &'i MetadataImage, resource: ResourceType, name: &str) -> Cow<'i, Authorizer> {
        image.authorizer_for(Some(&self.session.principal), resource, name)
    }

    fn is_permitted(&self, authorizer: &Authorizer, resource: ResourceType, name: &str) -> bool {
        authorizer.permits(self.asker(), self.method.permission, resource, name).is_allowed()
    }

    /// [`Self::check`] for the cluster as a whole.
    pub fn check_cluster(&self, image: &MetadataImage) -> Result<(), ApiError> {
        self.check(image, ResourceType::Cluster, CLUSTER)
    }

    /// [`Self::check`] for a topic id. An unknown id passes, because the lookup that follows finds nothing.
    pub fn check_topic(&self, image: &MetadataImage, topic: TopicId) -> Result<(), ApiError> {
        match image.topics.get(topic) {
            Some(topic) => self.check(image, ResourceType::Topic, &topic.name),
            None => Ok(()),
        }
    }

    /// Replaces `error` with an authorization error if the caller may not use the topic, so that nothing else is
    /// revealed.
    pub fn hide(&self, image: &MetadataImage, topic: TopicId, error: ApiError) -> ApiError {
        self.check_topic(image, topic).err().unwrap_or(error)
    }

    /// What the caller may do with a resource, a bit for each operation as in Kafka's messages.
    pub fn operations(&self, image: &MetadataImage, resource: ResourceType, name: &str) -> i32 {
        self.authorizer(image, resource, name).operations(self.asker(), resource, name)
    }

    /// The address at which this client reaches `broker`: its listener of the same name as the one that the client
    /// used. None if the broker has no such listener.
    pub fn endpoint<'b>(&self, broker: &'b Broker) -> Option<&'b Endpoint> {
        broker.endpoint(self.listener_name.as_deref())
    }

    /// Removes the leader hint from an error unless the client uses the first listener. Shards know only the first
    /// listener's address of each leader.
    pub(crate) fn keep_hint(&self, error: &mut ApiError) {
        if self.listener_name.is_some() {
            error.hint = None;
        }
    }

    /// Refuses writes and record deletions on internal topics, unless the caller is the broker itself.
    pub(crate) fn expect_writable(&self, image: &MetadataImage, topic: TopicId) -> Result<(), ApiError> {
        match image.topics.get(topic).filter(|topic| topic.is_written_by_brokers()) {
            Some(topic) => self.expect_own(&topic.name, "topic", &topic.name, "a topic that is not the cluster's own"),
            None => Ok(()),
        }
    }

    /// Refuses an operation on an internal topic unless the caller is the broker itself, regardless of ACLs.
    pub(crate) fn expect_own(&self, topic: &str, field: &str, value: &str, limit: &str) -> Result<(), ApiError> {
        if self.listener == Listener::Own {
            return Ok(());
        }
        self.audit.denied(&Denial { actor: self.actor(), resource: ResourceType::Topic, name: topic });
        Err(ApiError::bad(ErrorCode::InvalidName, field, value, limit))
    }

    pub fn expect_client(&self) -> Result<(), ApiError> {
        match self.listener {
            Listener::Client | Listener::Own => Ok(()),
            Listener::Internal => Err(ApiError::new(
                ErrorCode::InvalidRequest,
                "this listener is for nodes of the cluster; use the client listener",
            )),
        }
    }
}
