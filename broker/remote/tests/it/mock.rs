//! A broker of another cluster. It checks passwords with the code of real listeners, and answers from a state that tests change.

use access::Credentials;
use access::login::{Login, Mechanism, Step, Verifiers};
use access::scram::{Credential, ScramMechanism};
use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::frame::{self, Request, RequestHeader};
use kafka::messages::*;
use kafka::wire::{Records, Secret};
use parking_lot::Mutex;
use prost::Message;
use protocol::error::ApiError;
use protocol::metadata::names::coordinator_index;
use protocol::metadata::record::Endpoint;
use protocol::rpc::pb::link::v1::{InspectResponse, PeerResponse, peer_response};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use uuid::Uuid;

pub(crate) const CLUSTER: &str = "4L6g3nShT-eMCtK--X86sw";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Software {
    #[default]
    Kafka,
    OldKafka,
    Seawall,
    OldSeawall,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Topic {
    pub(crate) id: u128,
    /// Start, last stable offset, high watermark and log end of its one partition.
    pub(crate) marks: [i64; 4],
    /// Key, value, and Kafka's number for its source.
    pub(crate) configs: Vec<(&'static str, &'static str, i8)>,
    pub(crate) is_hidden: bool,
    pub(crate) is_unreadable: bool,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) software: Software,
    /// Broker 1 is the first. It leads and coordinates everything.
    pub(crate) brokers: Vec<Endpoint>,
    /// If there are any, clients have to log in.
    pub(crate) mechanisms: Vec<&'static str>,
    /// The password of the user `link`, and the one good token.
    pub(crate) secret: &'static str,
    pub(crate) session_ms: i64,
    pub(crate) is_silent: bool,
    /// Closes the connection instead of answering the next request.
    pub(crate) hangs_up: bool,
    pub(crate) refusal: Option<ApiError>,
    pub(crate) records: Bytes,
    pub(crate) topics: BTreeMap<&'static str, Topic>,
    /// Type, and offset in every topic. Negative: it has none.
    pub(crate) groups: BTreeMap<&'static str, (&'static str, i64)>,
    /// A group whose offsets are in a transaction that lacks its marker.
    pub(crate) pending_group: &'static str,
    /// The error for every group whose coordinator is looked up, and for the list of transactions.
    pub(crate) coordinator_error: i16,
    /// One of the 50 partitions of `__consumer_offsets` that has no leader.
    pub(crate) offline_coordinator: Option<u32>,
    /// The login may look up only the groups that begin with this.
    pub(crate) allowed_groups: &'static str,
    /// The error of requests that need a permission on the cluster.
    pub(crate) cluster_error: i16,
    /// Every high watermark rises whenever offsets are listed.
    pub(crate) is_growing: bool,
    /// Every topic gets a new id when offsets are next listed.
    pub(crate) recreates_topics: bool,
    pub(crate) connections: usize,
    pub(crate) logins: usize,
    pub(crate) failed_logins: usize,
    pub(crate) asked: Vec<i16>,
}

pub(crate) struct Mock {
    pub(crate) address: Endpoint,
    pub(crate) state: Arc<Mutex<State>>,
}

pub(crate) async fn listen() -> (TcpListener, Endpoint) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("it is bound").port();
    (listener, Endpoint { host: "127.0.0.1".to_owned(), port })
}

impl Mock {
    pub(crate) async fn start(state: State) -> Self {
        Self::with_tls(state, None).await
    }

    pub(crate) async fn with_tls(mut state: State, tls: Option<TlsAcceptor>) -> Self {
        let (listener, address) = listen().await;
        state.brokers.insert(0, address.clone());
        let state = Arc::new(Mutex::new(state));
        let shared = Arc::clone(&state);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (state, tls) = (Arc::clone(&shared), tls.clone());
                state.lock().connections += 1;
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => serve(tls.accept(stream).await.ok()?, &state).await,
                        None => serve(stream, &state).await,
                    }
                });
            }
        });
        Self { address, state }
    }
}

#[derive(Default)]
struct Session {
    /// None after a handshake: OAUTHBEARER.
    login: Option<Login>,
    is_known: bool,
}

async fn serve(mut stream: impl AsyncRead + AsyncWrite + Unpin, state: &Mutex<State>) -> Option<()> {
    let mut session = Session::default();
    loop {
        let length = stream.read_u32().await.ok().filter(|length| *length < 1 << 20)?;
        let mut frame = vec![0; length as usize];
        stream.read_exact(&mut frame).await.ok()?;
        let answer = state.lock().answer(&mut session, frame.into())?;
        stream.write_all(&answer).await.ok()?;
        stream.flush().await.ok()?;
    }
}

fn reply<R: Request>(frame: Bytes, answer: impl FnOnce(R) -> R::Response) -> Vec<u8> {
    let (header, mut body) = RequestHeader::read::<R>(frame).expect("a header");
    assert_eq!(header.client_id.as_deref(), Some(LINK_SOFTWARE));
    let response = answer(R::read(&mut body).expect("a request"));
    frame::response::<R>(header.version, header.correlation_id, &response).concat()
}

impl State {
    /// None: the connection is closed.
    fn answer(&mut self, session: &mut Session, frame: Bytes) -> Option<Vec<u8>> {
        let (key, ..) = RequestHeader::read_fixed(&frame).ok()?;
        self.asked.push(key);
        let error_code = self.cluster_error;
        if std::mem::take(&mut self.hangs_up) {
            return None;
        }
        Some(match key {
            _ if self.is_silent => Vec::new(),
            ApiVersionsRequest::KEY => reply(frame, |_: ApiVersionsRequest| self.versions()),
            SaslHandshakeRequest::KEY => reply(frame, |asked: SaslHandshakeRequest| self.handshake(session, &asked)),
            SaslAuthenticateRequest::KEY => {
                reply(frame, |asked: SaslAuthenticateRequest| self.authenticate(session, &asked.auth_bytes.0))
            }
            _ if !self.mechanisms.is_empty() && !session.is_known => return None,
            MetadataRequest::KEY => reply(frame, |asked: MetadataRequest| self.metadata(asked)),
            LinkRequest::KEY => reply(frame, |_: LinkRequest| self.link()),
            FetchRequest::KEY => reply(frame, |_: FetchRequest| self.fetch()),
            ListOffsetsRequest::KEY => reply(frame, |asked: ListOffsetsRequest| self.list_offsets(&asked)),
            OffsetFetchRequest::KEY => reply(frame, |asked: OffsetFetchRequest| self.fetch_offsets(&asked)),
            ListGroupsRequest::KEY => reply(frame, |_: ListGroupsRequest| self.list_groups()),
            ListTransactionsRequest::KEY => reply(frame, |_: ListTransactionsRequest| ListTransactionsResponse {
                error_code: self.coordinator_error,
                ..Default::default()
            }),
            FindCoordinatorRequest::KEY => reply(frame, |asked: FindCoordinatorRequest| self.find_coordinators(asked)),
            DescribeConfigsRequest::KEY => reply(frame, |asked: DescribeConfigsRequest| self.configs(asked)),
            DescribeAclsRequest::KEY => reply(frame, |_: DescribeAclsRequest| acls(error_code)),
            DescribeClientQuotasRequest::KEY => reply(frame, |_: DescribeClientQuotasRequest| quotas(error_code)),
            DescribeUserScramCredentialsRequest::KEY => reply(frame, |_: DescribeUserScramCredentialsRequest| {
                let results = vec![DescribeUserScramCredentialsResult { user: "ann".to_owned(), ..Default::default() }];
                DescribeUserScramCredentialsResponse { error_code, results, ..Default::default() }
            }),
            DescribeDelegationTokenRequest::KEY => {
                reply(frame, |_: DescribeDelegationTokenRequest| DescribeDelegationTokenResponse {
                    tokens: vec![DescribedDelegationToken::default()],
                    ..Default::default()
                })
            }
            _ => return None,
        })
    }

    fn versions(&self) -> ApiVersionsResponse {
        let max_version = if self.software == Software::OldKafka { 12 } else { 99 };
        let keys = (0..80).chain((self.software == Software::Seawall).then_some(LinkRequest::KEY));
        let feature = |name: &str, min_version, max_version| SupportedFeatureKey {
            name: name.to_owned(),
            min_version,
            max_version,
        };
        ApiVersionsResponse {
            api_keys: keys.map(|api_key| ApiVersion { api_key, min_version: 0, max_version }).collect(),
            supported_features: match self.software {
                Software::Seawall | Software::OldSeawall => vec![feature("group.version", 1, 1)],
                Software::Kafka | Software::OldKafka => {
                    vec![feature("group.version", 1, 1), feature("metadata.version", 7, 27)]
                }
            },
            ..Default::default()
        }
    }

    fn handshake(&self, session: &mut Session, asked: &SaslHandshakeRequest) -> SaslHandshakeResponse {
        session.login =
            Mechanism::from_name(&asked.mechanism).filter(|way| *way != Mechanism::OAuthBearer).map(Login::new);
        let is_offered = self.mechanisms.iter().any(|name| *name == asked.mechanism);
        let error = if is_offered { KafkaError::None } else { KafkaError::UnsupportedSaslMechanism };
        SaslHandshakeResponse {
            error_code: error.code(),
            mechanisms: self.mechanisms.iter().map(|name| (*name).to_owned()).collect(),
        }
    }

    fn authenticate(&mut self, session: &mut Session, message: &[u8]) -> SaslAuthenticateResponse {
        let mut credentials = Credentials::default();
        for mechanism in ScramMechanism::ALL {
            credentials.set(
                "link",
                Credential::of_password(mechanism, 4_096, vec![7; 16], self.secret).expect("a good password"),
            );
        }
        let step = match &mut session.login {
            Some(login) => {
                match login.step(message, Verifiers { credentials: &credentials, tokens: None }, 0, &[1; 24]) {
                    Ok(Step::Answer(answer)) => Some((false, answer)),
                    Ok(Step::Done(_, answer)) => Some((true, answer)),
                    Err(_) => None,
                }
            }
            None if message == [1] => None,
            None if message == format!("n,,\u{1}auth=Bearer {}\u{1}pool=a\u{1}\u{1}", self.secret).as_bytes() => {
                Some((true, Vec::new()))
            }
            None => Some((false, br#"{"status":"invalid_token"}"#.to_vec())),
        };
        let Some((is_done, answer)) = step else {
            self.failed_logins += 1;
            return SaslAuthenticateResponse {
                error_code: KafkaError::SaslAuthenticationFailed.code(),
                ..Default::default()
            };
        };
        session.is_known = is_done;
        self.logins += usize::from(is_done);
        SaslAuthenticateResponse {
            auth_bytes: Secret(answer.into()),
            session_lifetime_ms: self.session_ms,
            ..Default::default()
        }
    }

    fn metadata(&self, asked: MetadataRequest) -> MetadataResponse {
        assert!(!asked.allow_auto_topic_creation);
        let described = |(name, topic): (&&str, &Topic)| {
            let mut answer = MetadataResponseTopic {
                name: Some((*name).to_owned()),
                topic_id: Uuid::from_u128(topic.id),
                ..Default::default()
            };
            if topic.is_hidden {
                answer.error_code = KafkaError::TopicAuthorizationFailed.code();
            } else {
                answer.partitions.push(MetadataResponsePartition {
                    leader_id: 1,
                    leader_epoch: 5,
                    ..Default::default()
                });
                answer.topic_authorized_operations = if topic.is_unreadable { 1 << 8 } else { (1 << 8) | (1 << 3) };
            }
            answer
        };
        let all: Vec<MetadataResponseTopic> = self.topics.iter().map(described).collect();
        let find = |asked: MetadataRequestTopic| {
            let found = all.iter().find(|topic| topic.topic_id == asked.topic_id || topic.name == asked.name).cloned();
            let error_code = KafkaError::UnknownTopicId.code();
            found.unwrap_or(MetadataResponseTopic {
                error_code,
                topic_id: asked.topic_id,
                name: asked.name,
                ..Default::default()
            })
        };
        let topics = match asked.topics {
            Some(topics) => topics.into_iter().map(find).collect(),
            None => all.iter().filter(|topic| topic.error_code == 0).cloned().collect(),
        };
        let brokers = (1..).zip(&self.brokers).map(|(node_id, at)| MetadataResponseBroker {
            node_id,
            host: at.host.clone(),
            port: at.port.into(),
            rack: None,
        });
        MetadataResponse {
            brokers: brokers.collect(),
            cluster_id: Some(CLUSTER.to_owned()),
            topics,
            ..Default::default()
        }
    }

    fn link(&self) -> LinkResponse {
        let response = match self.refusal.clone() {
            Some(error) => peer_response::Response::Refused(error.into()),
            None => peer_response::Response::Inspect(InspectResponse::default()),
        };
        LinkResponse { payload: PeerResponse { response: Some(response) }.encode_to_vec().into() }
    }

    fn fetch(&self) -> FetchResponse {
        let partitions =
            vec![FetchResponsePartitionData { records: Records(self.records.clone()), ..Default::default() }];
        FetchResponse {
            responses: vec![FetchableTopicResponse { partitions, ..Default::default() }],
            ..Default::default()
        }
    }

    fn list_offsets(&mut self, asked: &ListOffsetsRequest) -> ListOffsetsResponse {
        if self.is_growing {
            self.topics.values_mut().for_each(|topic| topic.marks[2] += 1);
        }
        if std::mem::take(&mut self.recreates_topics) {
            self.topics.values_mut().for_each(|topic| topic.id += 100);
        }
        let topics = asked.topics.iter().map(|topic| {
            let mark = match (topic.partitions[0].timestamp, asked.isolation_level, asked.replica_id) {
                (-2, ..) => 0,
                (_, 1, _) => 1,
                (_, _, -1) => 2,
                _ => 3,
            };
            let offset = self.topics.get(topic.name.as_str()).map_or(-1, |known| known.marks[mark]);
            ListOffsetsTopicResponse {
                name: topic.name.clone(),
                partitions: vec![ListOffsetsPartitionResponse { offset, ..Default::default() }],
            }
        });
        ListOffsetsResponse { topics: topics.collect(), ..Default::default() }
    }

    fn fetch_offsets(&self, asked: &OffsetFetchRequest) -> OffsetFetchResponse {
        let groups = asked.groups.iter().map(|group| {
            let (_, committed_offset) = self.groups[group.group_id.as_str()];
            let is_unstable = asked.require_stable && group.group_id == self.pending_group;
            let error_code = if is_unstable { KafkaError::UnstableOffsetCommit.code() } else { 0 };
            let partition = OffsetFetchResponsePartitions {
                committed_offset,
                committed_leader_epoch: 4,
                error_code,
                ..Default::default()
            };
            // Kafka passes over a partition without a committed offset, unless the request names it.
            let names: Vec<&str> = match &group.topics {
                Some(named) => {
                    named.iter().filter(|it| it.partition_indexes == [0]).map(|it| it.name.as_str()).collect()
                }
                None if committed_offset < 0 => Vec::new(),
                None => self.topics.keys().copied().collect(),
            };
            let topics = names.into_iter().map(|name| OffsetFetchResponseTopics {
                name: name.to_owned(),
                partitions: vec![partition.clone()],
                ..Default::default()
            });
            OffsetFetchResponseGroup { group_id: group.group_id.clone(), topics: topics.collect(), error_code: 0 }
        });
        OffsetFetchResponse { groups: groups.collect(), ..Default::default() }
    }

    fn list_groups(&self) -> ListGroupsResponse {
        let groups = self.groups.iter().map(|(name, (kind, _))| ListedGroup {
            group_id: (*name).to_owned(),
            group_type: (*kind).to_owned(),
            ..Default::default()
        });
        ListGroupsResponse { groups: groups.collect(), ..Default::default() }
    }

    fn find_coordinators(&self, asked: FindCoordinatorRequest) -> FindCoordinatorResponse {
        let error_code = |group: &str| match group.starts_with(self.allowed_groups) {
            false => KafkaError::GroupAuthorizationFailed.code(),
            true if self.offline_coordinator == Some(coordinator_index(group, 50)) => {
                KafkaError::CoordinatorNotAvailable.code()
            }
            true => self.coordinator_error,
        };
        let found = |key: String| Coordinator { error_code: error_code(&key), key, ..Default::default() };
        let coordinators = asked.coordinator_keys.into_iter().map(found).collect();
        FindCoordinatorResponse { coordinators, ..Default::default() }
    }

    fn configs(&self, asked: DescribeConfigsRequest) -> DescribeConfigsResponse {
        let results =
            asked.resources.into_iter().map(|DescribeConfigsResource { resource_type, resource_name, .. }| {
                let (error_code, configs) = match resource_type {
                    2 => (0, self.topics[resource_name.as_str()].configs.clone()),
                    4 => (
                        self.cluster_error,
                        vec![
                            ("transaction.two.phase.commit.enable", "true", 4),
                            ("sasl.enabled.mechanisms", "GSSAPI", 5),
                        ],
                    ),
                    _ => (
                        0,
                        vec![
                            ("consumer.session.timeout.ms", "50000", 8),
                            ("consumer.heartbeat.interval.ms", "5000", 5),
                        ],
                    ),
                };
                let configs = configs.into_iter().filter(|_| error_code == 0).map(|(name, value, config_source)| {
                    DescribeConfigsResourceResult {
                        name: name.to_owned(),
                        value: Some(value.to_owned()),
                        config_source,
                        ..Default::default()
                    }
                });
                DescribeConfigsResult {
                    error_code,
                    resource_type,
                    resource_name,
                    configs: configs.collect(),
                    error_message: None,
                }
            });
        DescribeConfigsResponse { results: results.collect(), ..Default::default() }
    }
}

fn acls(error_code: i16) -> DescribeAclsResponse {
    let acl =
        AclDescription { principal: "User:ann".to_owned(), host: "*".to_owned(), operation: 3, permission_type: 3 };
    let resource =
        DescribeAclsResource { resource_type: 2, resource_name: "shop.".to_owned(), pattern_type: 4, acls: vec![acl] };
    DescribeAclsResponse { error_code, resources: vec![resource], ..Default::default() }
}

fn quotas(error_code: i16) -> DescribeClientQuotasResponse {
    let entity = vec![QuotaEntityData { entity_type: "user".to_owned(), entity_name: None }];
    let values = vec![QuotaValueData { key: "producer_byte_rate".to_owned(), value: 1_000.0 }];
    DescribeClientQuotasResponse {
        error_code,
        entries: Some(vec![DescribedClientQuotas { entity, values }]),
        ..Default::default()
    }
}
