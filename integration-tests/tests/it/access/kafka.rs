//! Calls over Kafka's protocol, made from an example of each request.

use super::Door;
use super::grants::{Case, Names, PASSWORD};
use access::ResourceType;
use bytes::Bytes;
use integration_tests::kit::PATIENCE;
use kafka::frame::{Request, RequestHeader};
use kafka::messages::{
    ApiVersionsRequest, ApiVersionsResponse, LINK_SOFTWARE, LinkRequest, LinkResponse, SaslAuthenticateRequest,
    SaslHandshakeRequest,
};
use kafka::value::{Api, Value, Valued, apis};
use kafka::wire::Secret;
use prost::Message;
use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::pb::link::v1::{PeerResponse, peer_response};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use transport::https::secured;

/// A connection that has logged in.
struct Connection(Box<dyn Stream>);

trait Stream: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send {}

impl<S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send> Stream for S {}

/// One connection for each user.
pub(super) struct Clients {
    door: Door,
    apis: Vec<Api>,
    connections: BTreeMap<String, Connection>,
    /// The versions of each request that the broker offers.
    versions: BTreeMap<i16, RangeInclusive<i16>>,
}

/// The latest versions that name topics by their names. Later ones have ids.
const BY_NAME: [(&str, i16); 6] =
    [("Produce", 12), ("Fetch", 12), ("Metadata", 11), ("OffsetCommit", 9), ("OffsetFetch", 9), ("DeleteTopics", 5)];

/// How a request is made, apart from the names in it.
#[derive(Debug, Clone, Copy)]
struct Variant {
    version: i16,
    by_id: bool,
    /// Topics have only partition 0, which only those may learn who may use them.
    partition: i64,
}

/// The first version in which a request can be about a resource of this type.
fn first_version(method: &str, about: ResourceType) -> i16 {
    match (method, about) {
        // Older ones are offered only because librdkafka looks for them.
        ("Produce", _) => 3,
        // Older ones have no error: they list nothing.
        ("DescribeLogDirs", _) => 3,
        ("FindCoordinator", ResourceType::TransactionalId) => 1,
        _ => 0,
    }
}

/// Whatever must be refused is tried in every version, the rest in the latest one with names and with ids.
fn variants(case: &Case, offered: &RangeInclusive<i16>) -> Vec<Variant> {
    let first = first_version(case.method, case.names.about).max(*offered.start());
    let last = *offered.end();
    let by_name = BY_NAME.iter().find(|(name, _)| *name == case.method).map_or(last, |(_, version)| *version);
    let is_wanted = |version: &i16| case.is_refused() || [by_name, last].contains(version);
    let versions = (first..=last).filter(|version| *version <= by_name || case.names.topic_id.is_some());
    let partitions: &[i64] = if case.is_refused() { &[0, 1] } else { &[0] };
    let of_version =
        |version| partitions.iter().map(move |&partition| Variant { version, by_id: version > by_name, partition });
    versions.filter(is_wanted).flat_map(of_version).collect()
}

fn api(apis: &[Api], name: &str) -> Api {
    *apis.iter().find(|api| api.name == name).unwrap_or_else(|| panic!("{name} is no request"))
}

impl Connection {
    async fn open(door: &Door, apis: &[Api], user: &str) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", door.port)).await.expect("the broker listens");
        stream.set_nodelay(true).expect("it is open");
        let stream = secured(stream, "127.0.0.1", &door.ca).await.expect("the broker speaks TLS");
        let mut connection = Self(Box::new(stream));
        let handshake = SaslHandshakeRequest { mechanism: "PLAIN".to_owned() };
        connection.call(&api(apis, "SaslHandshake"), 1, &handshake.to_value()).await;
        let auth_bytes = Secret(Bytes::from(format!("\0{user}\0{PASSWORD}")));
        let login = SaslAuthenticateRequest { auth_bytes }.to_value();
        let answer = connection.call(&api(apis, "SaslAuthenticate"), 2, &login).await;
        assert_eq!(answer.field::<i16>("error_code"), 0, "{answer:?}");
        connection
    }

    async fn versions(&mut self, apis: &[Api]) -> BTreeMap<i16, RangeInclusive<i16>> {
        let api = api(apis, "ApiVersions");
        // Other software is not told of the request of links.
        let example = ApiVersionsRequest::from_value(&(api.example)());
        let request = ApiVersionsRequest { client_software_name: LINK_SOFTWARE.to_owned(), ..example };
        let offered = ApiVersionsResponse::from_value(&self.call(&api, 3, &request.to_value()).await);
        offered.api_keys.iter().map(|offered| (offered.api_key, offered.min_version..=offered.max_version)).collect()
    }

    async fn call(&mut self, api: &Api, version: i16, request: &Value) -> Value {
        let answer = self.try_call(api, version, request).await;
        answer.unwrap_or_else(|error| panic!("{} {version}: {error}: {request:?}", api.name))
    }

    async fn try_call(&mut self, api: &Api, version: i16, request: &Value) -> std::io::Result<Value> {
        let header = RequestHeader { key: api.key, version, correlation_id: 1, client_id: Some("matrix".to_owned()) };
        let frame = (api.write)(&header, request);
        let exchange = async {
            self.0.write_u32(frame.len() as u32).await?;
            self.0.write_all(&frame).await?;
            self.0.flush().await?;
            let mut answer = vec![0; self.0.read_u32().await? as usize];
            self.0.read_exact(&mut answer).await?;
            std::io::Result::Ok(answer)
        };
        let answer = timeout(PATIENCE, exchange).await.unwrap_or_else(|_| panic!("{} is not answered", api.name));
        Ok((api.read_response)(version, answer?.into()).expect("a response of that version"))
    }
}

/// Puts the names into a request. `within` is the field that has this value.
fn fill(value: &mut Value, within: &str, names: &Names, variant: Variant) {
    let by_id = variant.by_id;
    match value {
        Value::Fields(fields) => {
            let has_id = fields.iter().any(|(name, _)| *name == "topic_id");
            for (name, value) in fields {
                match *name {
                    "name" | "topic" if has_id && by_id => *value = Value::Null,
                    "name" if within.contains("topic") => fill(value, "topic", names, variant),
                    name => fill(value, name, names, variant),
                }
            }
        }
        Value::List(elements) => elements.iter_mut().for_each(|element| fill(element, within, names, variant)),
        Value::Text(text) => match within {
            "topic" | "topic_name" | "topic_names" | "subscribed_topic_names" => text.clone_from(&names.topic),
            "group_id" | "group_ids" | "groups" | "groups_names" => text.clone_from(&names.group),
            // One without it concerns the cluster.
            "transactional_id" if names.about == ResourceType::Cluster => *value = Value::Null,
            name if name.contains("transactional_id") => text.clone_from(&names.transactional_id),
            "key" | "coordinator_keys" | "resource_name" => match names.about {
                ResourceType::Topic => text.clone_from(&names.topic),
                ResourceType::Group => text.clone_from(&names.group),
                ResourceType::TransactionalId => text.clone_from(&names.transactional_id),
                _ => "1".clone_into(text),
            },
            _ => {}
        },
        Value::Id(id) if within == "topic_id" => *id = names.topic_id.filter(|_| by_id).unwrap_or_default(),
        Value::Number(number) => match within {
            "resource_type" => {
                *number = match names.about {
                    ResourceType::Topic => 2,
                    ResourceType::Group => 32,
                    _ => 4,
                }
            }
            "key_type" => *number = i64::from(names.about == ResourceType::TransactionalId),
            "session_id" => *number = 0,
            "session_epoch" => *number = -1,
            "index" | "partition" | "partition_index" | "partitions" | "partition_indexes" => {
                *number = variant.partition
            }
            _ => {}
        },
        _ => {}
    }
}

fn error_codes(value: &Value, codes: &mut Vec<i64>) {
    match value {
        Value::Fields(fields) => {
            for (name, value) in fields {
                match value {
                    Value::Number(code) if name.ends_with("error_code") => codes.push(*code),
                    value => error_codes(value, codes),
                }
            }
        }
        Value::List(elements) => elements.iter().for_each(|element| error_codes(element, codes)),
        _ => {}
    }
}

/// Kafka's error for a resource that may not be used.
fn refusal(resource: ResourceType) -> i64 {
    match resource {
        ResourceType::Topic => 29,
        ResourceType::Group => 30,
        ResourceType::TransactionalId => 53,
        _ => 31,
    }
}

/// Whether the request of links was refused. Its response has no error code of Kafka's.
fn is_link_refused(answer: &Value) -> bool {
    let response = PeerResponse::decode(LinkResponse::from_value(answer).payload).expect("a message of links");
    let Some(peer_response::Response::Refused(error)) = response.response else { return false };
    ApiError::from(error).code == ErrorCode::NotAuthorized
}

impl Clients {
    pub(super) fn new(door: &Door) -> Self {
        Self { door: door.clone(), apis: apis(), connections: BTreeMap::new(), versions: BTreeMap::new() }
    }

    async fn open(&mut self, user: &str) {
        if !self.connections.contains_key(user) {
            let mut connection = Connection::open(&self.door, &self.apis, user).await;
            if self.versions.is_empty() {
                self.versions = connection.versions(&self.apis).await;
            }
            self.connections.insert(user.to_owned(), connection);
        }
    }

    /// Sends a request of one's own.
    pub(super) async fn ask<R: Request<Response: Valued> + Valued>(
        &mut self,
        user: &str,
        version: i16,
        request: &R,
    ) -> R::Response {
        self.try_ask(user, version, request).await.unwrap_or_else(|error| panic!("{} {version}: {error}", R::NAME))
    }

    /// The same for one at which the broker may close the connection.
    pub(super) async fn try_ask<R: Request<Response: Valued> + Valued>(
        &mut self,
        user: &str,
        version: i16,
        request: &R,
    ) -> std::io::Result<R::Response> {
        self.open(user).await;
        let connection = self.connections.get_mut(user).expect("it was opened");
        let answer = connection.try_call(&api(&self.apis, R::NAME), version, &request.to_value()).await?;
        Ok(R::Response::from_value(&answer))
    }

    /// Makes a call in all its variants. Returns whether each was refused, and the response.
    pub(super) async fn call(&mut self, case: &Case) -> Vec<(bool, String)> {
        let api = api(&self.apis, case.method);
        self.open(&case.user).await;
        let connection = self.connections.get_mut(&case.user).expect("it was opened");
        let mut outcomes = Vec::new();
        for variant in variants(case, &self.versions[&api.key]) {
            let mut request = (api.example)();
            fill(&mut request, "", &case.names, variant);
            let answer = connection.call(&api, variant.version, &request).await;
            let mut codes = Vec::new();
            error_codes(&answer, &mut codes);
            let is_refused = match case.method == LinkRequest::NAME {
                true => is_link_refused(&answer),
                false => codes.contains(&refusal(case.names.about)),
            };
            outcomes.push((is_refused, format!("{variant:?}: {answer:?}")));
        }
        outcomes
    }
}
