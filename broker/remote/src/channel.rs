//! Kafka's frames on one socket: a request, then its response.
//!
//! Time limits apply to silence, so a large response may take long. A response is read into one buffer of its announced size, which its
//! records then share. After an exchange that failed or was dropped, nobody knows where the next frame begins, so the channel takes no more.

use crate::errors::{refused, unreachable};
use crate::limits::{GREETING_BYTES_MAX, RESPONSE_BYTES_MAX, RESPONSE_ELEMENTS_MAX, STEP};
use crate::versions::{API_VERSIONS, TooOld, Versions};
use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::frame::{self, Request, RequestHeader};
use kafka::messages::{ApiVersionsRequest, LINK_SOFTWARE};
use kafka::wire::WireError;
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::record::Endpoint;
use std::fmt::Display;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use transport::foreign::{DialError, dial, shown};
use transport::machine::Wire;
use transport::tls::{ForeignTls, TlsFault};

const OUT_OF_STEP: &str = "needs a new connection, since a request on this one did not end";

/// Why an exchange has failed.
#[derive(Debug)]
enum Fault {
    Silent(Duration),
    Io(io::Error),
    SpeaksTls,
    SpeaksGrpc,
    NotKafka,
    TooLarge { bytes: usize, limit: usize },
    Malformed(WireError),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Ready,
    /// An exchange is under way, has failed, or was dropped.
    Busy,
    /// The response to a request of this API has so many bytes, of which only the correlation id has been read.
    Announced {
        key: i16,
        bytes: usize,
    },
    /// The other side has closed the connection.
    Closed,
}

#[derive(Debug)]
pub(crate) struct Channel {
    stream: Box<dyn Wire>,
    peer: String,
    pub(crate) address: Endpoint,
    pub(crate) versions: Versions,
    correlation_id: i32,
    response_bytes_max: usize,
    state: State,
}

impl Channel {
    /// Connects, and agrees on versions.
    pub(crate) async fn open(peer: &str, address: &Endpoint, tls: Option<&ForeignTls>) -> Result<Self, ApiError> {
        let stream = dial(address, tls, STEP).await.map_err(|error| match error {
            DialError::Tls(fault) => tls_error(peer, address, &fault),
            other => unreachable(peer, format_args!("at {} cannot be reached: {other}", shown(address))),
        })?;
        let mut channel = Self {
            stream,
            peer: peer.to_owned(),
            address: address.clone(),
            versions: Versions::default(),
            correlation_id: 0,
            response_bytes_max: GREETING_BYTES_MAX,
            state: State::Ready,
        };
        match channel.greet().await {
            Ok(versions) => Ok(Self { versions, ..channel }),
            Err(mut error) => {
                if channel.was_closed() {
                    let key = if tls.is_some() { "tls.cert" } else { "tls.enable" };
                    error.message += &format!("; if it always does, its listener may need peer.{peer}.{key}");
                }
                Err(error)
            }
        }
    }

    async fn greet(&mut self) -> Result<Versions, ApiError> {
        let request = ApiVersionsRequest {
            client_software_name: LINK_SOFTWARE.to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        };
        self.begin(API_VERSIONS, &request, STEP).await?;
        let frame = self.finish::<ApiVersionsRequest>(STEP).await?;
        // This refusal comes in the layout of version 0, of which only the error code is in the same place.
        if frame.get(4..6) == Some(&KafkaError::UnsupportedVersion.code().to_be_bytes()[..]) {
            return Err(self.refused(TooOld::Kafka));
        }
        let offer = self.decode::<ApiVersionsRequest>(API_VERSIONS, frame)?;
        Versions::agree(&offer).map_err(|too_old| self.refused(too_old))
    }

    /// From now on responses may be large.
    pub(crate) fn admit_large_responses(&mut self) {
        self.response_bytes_max = RESPONSE_BYTES_MAX;
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.state == State::Ready
    }

    pub(crate) fn was_closed(&self) -> bool {
        self.state == State::Closed
    }

    /// Takes no more requests.
    pub(crate) fn give_up(&mut self) {
        if self.state == State::Ready {
            self.state = State::Busy;
        }
    }

    /// Sends a request in the agreed version, and reads its response.
    pub(crate) async fn call<R: Request>(&mut self, request: &R, silence: Duration) -> Result<R::Response, ApiError> {
        self.send(request, silence).await?;
        self.receive::<R>(silence).await
    }

    /// The first half of [`Self::call`]. Returns the bytes of the response.
    pub(crate) async fn send<R: Request>(&mut self, request: &R, silence: Duration) -> Result<usize, ApiError> {
        let version = self.version::<R>()?;
        self.begin(version, request, silence).await
    }

    /// The second half.
    pub(crate) async fn receive<R: Request>(&mut self, silence: Duration) -> Result<R::Response, ApiError> {
        let version = self.version::<R>()?;
        let frame = self.finish::<R>(silence).await?;
        self.decode::<R>(version, frame)
    }

    fn version<R: Request>(&self) -> Result<i16, ApiError> {
        self.versions
            .of::<R>()
            .ok_or_else(|| self.refused(format_args!("offers no version of {} that Seawall speaks", R::NAME)))
    }

    fn decode<R: Request>(&mut self, version: i16, frame: Bytes) -> Result<R::Response, ApiError> {
        match frame::read_large_response::<R>(version, frame, RESPONSE_ELEMENTS_MAX) {
            Ok((_, response)) => Ok(response),
            Err(error) => Err(self.failed(R::NAME, Fault::Malformed(error))),
        }
    }

    async fn begin<R: Request>(&mut self, version: i16, request: &R, silence: Duration) -> Result<usize, ApiError> {
        if !self.is_ready() {
            return Err(self.unreachable(OUT_OF_STEP));
        }
        self.state = State::Busy;
        self.correlation_id = self.correlation_id.checked_add(1).unwrap_or(1);
        let client_id = Some(LINK_SOFTWARE.to_owned());
        let header = RequestHeader { key: R::KEY, version, correlation_id: self.correlation_id, client_id };
        let pieces = frame::request(&header, request);
        self.write(pieces, silence).await.map_err(|fault| self.failed(R::NAME, fault))?;
        let bytes = self.read_length(silence).await.map_err(|fault| self.failed(R::NAME, fault))?;
        self.state = State::Announced { key: R::KEY, bytes };
        Ok(bytes)
    }

    /// Returns the frame without its length.
    async fn finish<R: Request>(&mut self, silence: Duration) -> Result<Bytes, ApiError> {
        let bytes = match self.state {
            State::Announced { key, bytes } if key == R::KEY => bytes,
            _ => return Err(self.unreachable(OUT_OF_STEP)),
        };
        self.state = State::Busy;
        let frame = self.read_frame(bytes, silence).await.map_err(|fault| self.failed(R::NAME, fault))?;
        self.state = State::Ready;
        Ok(frame)
    }

    async fn write(&mut self, pieces: Vec<Bytes>, silence: Duration) -> Result<(), Fault> {
        for mut piece in pieces {
            while !piece.is_empty() {
                if within(silence, self.stream.write_buf(&mut piece)).await? == 0 {
                    return Err(Fault::Io(io::ErrorKind::WriteZero.into()));
                }
            }
        }
        within(silence, self.stream.flush()).await
    }

    /// Reads the length of a frame, and the correlation id that shows it to be one.
    async fn read_length(&mut self, silence: Duration) -> Result<usize, Fault> {
        let mut length = [0; 4];
        within(silence, self.stream.read_exact(&mut length)).await?;
        // The first bytes on a connection show whether the listener speaks another protocol. These are TLS's alert and handshake.
        let is_first = self.correlation_id == 1;
        if is_first && matches!(length, [21 | 22, 3, ..]) {
            return Err(Fault::SpeaksTls);
        }
        let mut id = [0; 4];
        within(silence, self.stream.read_exact(&mut id)).await?;
        let bytes = u32::from_be_bytes(length) as usize;
        if id != self.correlation_id.to_be_bytes() || bytes < id.len() {
            // HTTP/2 begins with a frame of type 4 on stream 0.
            let is_http2 = is_first && matches!(length, [0, 0, _, 4]) && id == [0; 4];
            return Err(if is_http2 { Fault::SpeaksGrpc } else { Fault::NotKafka });
        }
        if bytes > self.response_bytes_max {
            return Err(Fault::TooLarge { bytes, limit: self.response_bytes_max });
        }
        Ok(bytes)
    }

    async fn read_frame(&mut self, bytes: usize, silence: Duration) -> Result<Bytes, Fault> {
        let id = self.correlation_id.to_be_bytes();
        let mut frame = Vec::with_capacity(bytes);
        frame.extend_from_slice(&id);
        let mut rest = (&mut self.stream).take((bytes - id.len()) as u64);
        while frame.len() < bytes {
            if within(silence, rest.read_buf(&mut frame)).await? == 0 {
                return Err(Fault::Io(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        Ok(frame.into())
    }

    fn failed(&mut self, request: &str, fault: Fault) -> ApiError {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        self.state = State::Busy;
        match fault {
            Fault::Silent(time) => self.unreachable(format_args!("has been silent for {time:?} after {request}")),
            Fault::Io(error) => match TlsFault::of(&error) {
                Some(fault) => tls_error(&self.peer, &self.address, &fault),
                None if matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof) => {
                    self.state = State::Closed;
                    self.unreachable(format_args!("closed the connection instead of answering {request}"))
                }
                None => self.unreachable(format_args!("cannot be reached any more: {error}")),
            },
            Fault::SpeaksTls => {
                self.refused(format_args!("speaks TLS; set peer.{0}.tls.ca, or peer.{0}.tls.enable for the system's CAs", self.peer))
            }
            Fault::SpeaksGrpc => self.refused(
                "speaks only gRPC: it is a controller, a listener for nodes, or a Seawall that is too old for cluster links",
            ),
            Fault::NotKafka => self.refused(format_args!("does not answer {request} in Kafka's protocol")),
            Fault::TooLarge { bytes, limit } => {
                let error = self.refused(format_args!("answers {request} with {bytes} bytes, allowed: at most {limit}"));
                ApiError { code: ErrorCode::MessageTooLarge, ..error }
            }
            Fault::Malformed(error) => self.refused(format_args!("answers {request} with a malformed message: {error}")),
        }
    }

    /// `what` goes on from "peer NAME at ADDRESS".
    pub(crate) fn refused(&self, what: impl Display) -> ApiError {
        refused(&self.peer, format_args!("at {} {what}", shown(&self.address)))
    }

    /// Likewise.
    pub(crate) fn unreachable(&self, what: impl Display) -> ApiError {
        unreachable(&self.peer, format_args!("at {} {what}", shown(&self.address)))
    }
}

async fn within<T>(silence: Duration, step: impl Future<Output = io::Result<T>>) -> Result<T, Fault> {
    tokio::time::timeout(silence, step).await.map_err(|_| Fault::Silent(silence))?.map_err(Fault::Io)
}

fn tls_error(peer: &str, address: &Endpoint, fault: &TlsFault) -> ApiError {
    let keys = match fault {
        TlsFault::NotTls | TlsFault::HungUp => format!("the port in peer.{peer}.bootstrap, and peer.{peer}.tls.enable"),
        TlsFault::UnknownCa | TlsFault::Certificate(_) => {
            format!("peer.{peer}.tls.ca, and the names in its certificate")
        }
        TlsFault::Alert(_) => format!("peer.{peer}.tls.cert"),
        TlsFault::Other(_) => format!("peer.{peer}.tls.min.version"),
    };
    refused(peer, format_args!("at {} {fault}; check {keys}", shown(address)))
}
