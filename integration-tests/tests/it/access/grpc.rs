//! Calls over gRPC, encoded by the definitions of the services.

use super::Door;
use super::grants::{Case, Names, PASSWORD};
use access::ResourceType;
use access::authorization::Authorization;
use bytes::{Buf, BufMut, Bytes};
use futures_util::stream;
use integration_tests::kit::PATIENCE;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use protocol::error::ErrorCode;
use protocol::metadata::record::Endpoint;
use protocol::rpc::convert::from_status;
use protocol::rpc::{DESCRIPTORS, METHODS};
use std::collections::BTreeMap;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Status};
use transport::channel::{Channel, Dialer, Traffic};
use transport::login::Login;
use transport::tls::{Credentials, ExpectedPeer, Files, Use};

/// Messages as bytes.
#[derive(Debug, Clone, Copy, Default)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put(message);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}

/// One channel for each user.
pub(super) struct Clients {
    door: Door,
    /// Every message, by its name with its package.
    messages: BTreeMap<String, DescriptorProto>,
    /// The request of each method, by the method's path.
    requests: BTreeMap<String, String>,
    channels: BTreeMap<String, Channel>,
}

impl Clients {
    pub(super) fn new(door: &Door) -> Self {
        let (mut messages, mut requests) = (BTreeMap::new(), BTreeMap::new());
        for file in FileDescriptorSet::decode(DESCRIPTORS).expect("the build wrote it").file {
            let package = file.package().to_owned();
            for service in &file.service {
                let path = |method: &str| format!("/{package}.{}/{method}", service.name());
                requests.extend(service.method.iter().map(|m| (path(m.name()), m.input_type().to_owned())));
            }
            messages.extend(file.message_type.into_iter().map(|m| (format!(".{package}.{}", m.name()), m)));
        }
        Self { door: door.clone(), messages, requests, channels: BTreeMap::new() }
    }

    fn channel(&mut self, user: &str) -> Channel {
        let Door { port, ca } = &self.door;
        let open = || {
            let files = Files { ca: Some(ca.clone()), ..Files::default() };
            let dialer = Dialer::tls(Credentials::load(files, Use::Application).expect("the cluster's own"));
            let login = Login::fixed(&Authorization::of_password(user, PASSWORD)).expect("legal characters");
            let broker = Endpoint { host: "127.0.0.1".to_owned(), port: *port };
            dialer.log_in(Some(login)).lazy(&broker, ExpectedPeer::Host, Traffic::Control).expect("an address")
        };
        self.channels.entry(user.to_owned()).or_insert_with(open).clone()
    }

    /// Sends a request of one's own. Returns whether it was refused, and what was said.
    pub(super) async fn ask(&mut self, user: &str, method: &str, request: &impl Message) -> (bool, String) {
        self.send(user, path(method).expect("there is such a method"), request.encode_to_vec().into()).await
    }

    /// Makes a call, and once more as a command if it is one. Returns whether each was refused, and what was said.
    pub(super) async fn call(&mut self, case: &Case) -> Vec<(bool, String)> {
        let method = path(case.method);
        // Some commands are no methods of their own.
        let input = match method {
            Some(path) => self.requests[path].clone(),
            None => format!(".seawall.admin.v1.{}Request", case.method.trim_start_matches("admin.")),
        };
        if self.names_topics_by_id(&input) && case.names.topic_id.is_none() {
            return Vec::new();
        }
        let message = self.example(&input, &case.names);
        let mut outcomes = Vec::new();
        if let Some(path) = method {
            outcomes.push(self.send(&case.user, path, message.clone()).await);
        }
        let commands = path("admin.Commands").expect("there are commands");
        let as_command = self.messages[&self.requests[commands]].field.iter().find(|field| field.type_name() == input);
        if let Some(field) = as_command {
            let mut command = vec![];
            put(&mut command, field.number(), &message);
            outcomes.push(self.send(&case.user, commands, command.into()).await);
        }
        outcomes
    }

    /// Begins a call, and sends its empty request only once `meanwhile` has ended. Returns what was said.
    pub(super) async fn ask_after(
        &mut self,
        user: &str,
        method: &str,
        meanwhile: impl AsyncFnOnce(&mut Self),
    ) -> String {
        let (sender, message) = oneshot::channel();
        let path = path(method).expect("there is such a method");
        let call = Self::exchange(self.channel(user), path, async { message.await.unwrap_or_default() });
        let delay = async {
            meanwhile(self).await;
            sender.send(Bytes::new()).ok();
        };
        let ((_, said), ()) = tokio::join!(call, delay);
        said
    }

    async fn send(&mut self, user: &str, path: &'static str, message: Bytes) -> (bool, String) {
        Self::exchange(self.channel(user), path, std::future::ready(message)).await
    }

    async fn exchange(
        channel: Channel,
        path: &'static str,
        message: impl Future<Output = Bytes> + Send + 'static,
    ) -> (bool, String) {
        let mut client = tonic::client::Grpc::new(channel);
        let outcome = async {
            client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
            let request = Request::new(stream::once(message));
            let answers = client.streaming(request, PathAndQuery::from_static(path), Raw).await?;
            answers.into_inner().message().await
        };
        match timeout(PATIENCE, outcome).await.unwrap_or_else(|_| panic!("{path} is not answered")) {
            Ok(answer) => {
                let text = String::from_utf8_lossy(&answer.unwrap_or_default()).into_owned();
                ([" may not call ", "no ACL permits"].iter().any(|refusal| text.contains(refusal)), text)
            }
            Err(status) => (from_status(&status).code == ErrorCode::NotAuthorized, format!("{status:?}")),
        }
    }

    fn names_topics_by_id(&self, message: &str) -> bool {
        let is_id = |field: &FieldDescriptorProto| match field.r#type() {
            Type::Message => self.names_topics_by_id(field.type_name()),
            _ => field.name() == "topic_id",
        };
        self.messages[message].field.iter().any(is_id)
    }

    /// A message with these names, and one element in every list.
    fn example(&self, message: &str, names: &Names) -> Bytes {
        let mut encoded = Vec::new();
        for field in &self.messages[message].field {
            let value = match field.r#type() {
                Type::Message => self.example(field.type_name(), names),
                Type::Bytes if field.name() == "topic_id" => {
                    Bytes::copy_from_slice(names.topic_id.unwrap_or_default().as_bytes())
                }
                Type::String => Bytes::from(text(field, message, names).to_owned()),
                Type::Enum if field.name() == "kind" => {
                    let kind = match names.about {
                        ResourceType::Topic => 1,
                        ResourceType::Group => 4,
                        _ => 3,
                    };
                    encode_key(field.number() as u32, WireType::Varint, &mut encoded);
                    encode_varint(kind, &mut encoded);
                    continue;
                }
                // The first partition.
                Type::Uint32 if field.label() == Label::Repeated => Bytes::from_static(&[0]),
                _ => continue,
            };
            if !value.is_empty() || field.label() == Label::Repeated {
                put(&mut encoded, field.number(), &value);
            }
        }
        encoded.into()
    }
}

fn path(method: &str) -> Option<&'static str> {
    METHODS.iter().find(|(_, name)| *name == method).map(|(path, _)| *path)
}

fn put(encoded: &mut Vec<u8>, number: i32, value: &[u8]) {
    encode_key(number as u32, WireType::LengthDelimited, encoded);
    encode_varint(value.len() as u64, encoded);
    encoded.extend_from_slice(value);
}

/// What a field of text names.
fn text<'n>(field: &FieldDescriptorProto, message: &str, names: &'n Names) -> &'n str {
    match field.name() {
        "topic" | "topics" => &names.topic,
        "name" if message.contains("Configs") && names.about == ResourceType::Group => &names.group,
        "name" | "names" if message.contains("Topic") || message.contains("Configs") => &names.topic,
        "group" => &names.group,
        "transactional_id" => &names.transactional_id,
        _ => "",
    }
}
