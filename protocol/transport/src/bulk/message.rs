//! Encoding and decoding of messages that carry record batches. The wire format is the same as the gRPC library's.

use super::rope::Rope;
use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, encoded_len_varint, key_len,
    skip_field,
};
use protocol::limits::BULK_BYTES_MIN;
use protocol::rpc::pb::data::v1::{FetchResponse, ProduceRequest, ProduceResponse};
use protocol::rpc::pb::replication::v1::{FollowerMessage, LeaderMessage, Push, leader_message};
use std::collections::VecDeque;
use tonic::Status;

/// Bytes before each gRPC message: a flag and the message's length.
pub(super) const HEAD: usize = 5;

/// The field of a message that holds its record batches. It is the last one, so that it ends the message.
const PAYLOAD: u32 = 15;

/// The field of a fetch response that holds a partition's part.
const FETCHED_PARTITION: u32 = 1;

/// The field of a leader's message that holds a push.
const PUSH: u32 = 5;

/// Buffers that are sent in order, without being copied.
pub type Payloads = VecDeque<Bytes>;

/// A message that can be sent without copying large payloads.
pub trait Bulk: Send + 'static {
    /// Writes the message up to its first large payload. Returns what follows, in order.
    fn write(self, out: &mut BytesMut) -> Payloads;
}

/// A message that can be received.
pub trait Readable: Sized + 'static {
    /// Reads one whole message.
    fn read(bytes: Rope) -> Result<Self, String>;
}

impl<M: Message + Default + 'static> Readable for M {
    fn read(bytes: Rope) -> Result<Self, String> {
        M::decode(bytes).map_err(|error| error.to_string())
    }
}

impl Bulk for ProduceResponse {
    fn write(self, out: &mut BytesMut) -> Payloads {
        self.encode_raw(out);
        Payloads::new()
    }
}

impl Bulk for FollowerMessage {
    fn write(self, out: &mut BytesMut) -> Payloads {
        self.encode_raw(out);
        Payloads::new()
    }
}

impl Bulk for ProduceRequest {
    fn write(mut self, out: &mut BytesMut) -> Payloads {
        let payload = take_large(&mut self.batch);
        self.encode_raw(out);
        encode_payload_head(payload.len(), out);
        one(payload)
    }
}

impl Bulk for FetchResponse {
    fn write(self, out: &mut BytesMut) -> Payloads {
        let (mut after, mut between) = (Payloads::new(), BytesMut::new());
        for mut partition in self.partitions {
            let payload = take_large(&mut partition.batches);
            let out = if after.is_empty() { &mut *out } else { &mut between };
            let length = partition.encoded_len() + payload_head_len(payload.len()) + payload.len();
            encode_key(FETCHED_PARTITION, WireType::LengthDelimited, out);
            encode_varint(length as u64, out);
            partition.encode_raw(out);
            encode_payload_head(payload.len(), out);
            if !payload.is_empty() {
                after.extend(one(between.split().freeze()));
                after.push_back(payload);
            }
        }
        after.extend(one(between.freeze()));
        after
    }
}

/// A leader's message to a follower, in which a push may have its batches in two parts.
#[derive(Debug, Clone, PartialEq)]
pub struct SplitLeaderMessage {
    pub message: leader_message::Message,
    /// Continues the batches of a push. Otherwise empty.
    pub rest: Bytes,
}

impl From<leader_message::Message> for SplitLeaderMessage {
    fn from(message: leader_message::Message) -> Self {
        Self { message, rest: Bytes::new() }
    }
}

impl Readable for SplitLeaderMessage {
    fn read(bytes: Rope) -> Result<Self, String> {
        if let Some((front, rest)) = bytes.as_two()
            && let Some(push) = decode_split_push(front, rest.len())
        {
            return Ok(Self { message: leader_message::Message::Push(push), rest: rest.clone() });
        }
        let LeaderMessage { message } = LeaderMessage::read(bytes)?;
        message.map(Self::from).ok_or_else(|| "this build does not know it".to_owned())
    }
}

/// Decodes a push whose batches are split across two buffers: `front` holds the start of the message, and `missing`
/// more bytes follow. Returns `None` for any other message.
fn decode_split_push(front: &Bytes, missing: usize) -> Option<Push> {
    let mut at = front.clone();
    let is_to_the_end = |at: &mut Bytes| {
        let length = decode_varint(at).ok()?;
        (length == (at.len() + missing) as u64).then_some(())
    };
    (decode_key(&mut at).ok()? == (PUSH, WireType::LengthDelimited)).then_some(())?;
    is_to_the_end(&mut at)?;
    let fields = at.clone();
    loop {
        let read = fields.len() - at.len();
        match decode_key(&mut at).ok()? {
            (PAYLOAD, WireType::LengthDelimited) => {
                is_to_the_end(&mut at)?;
                let mut push = Push::decode(fields.slice(..read)).ok()?;
                push.batches = Bytes::copy_from_slice(&at);
                return Some(push);
            }
            (field, kind) => skip_field(kind, field, &mut at, DecodeContext::default()).ok()?,
        }
    }
}

impl Bulk for SplitLeaderMessage {
    fn write(self, out: &mut BytesMut) -> Payloads {
        let mut push = match self.message {
            leader_message::Message::Push(push) => push,
            other => {
                LeaderMessage { message: Some(other) }.encode_raw(out);
                return Payloads::new();
            }
        };
        let (before, payload) = match self.rest {
            rest if rest.is_empty() => (Bytes::new(), take_large(&mut push.batches)),
            rest => (std::mem::take(&mut push.batches), rest),
        };
        let length = before.len() + payload.len();
        encode_key(PUSH, WireType::LengthDelimited, out);
        encode_varint((push.encoded_len() + payload_head_len(length) + length) as u64, out);
        push.encode_raw(out);
        encode_payload_head(length, out);
        out.put(before);
        one(payload)
    }
}

fn one(payload: Bytes) -> Payloads {
    if payload.is_empty() { Payloads::new() } else { Payloads::from([payload]) }
}

fn take_large(payload: &mut Bytes) -> Bytes {
    if payload.len() < BULK_BYTES_MIN { Bytes::new() } else { std::mem::take(payload) }
}

fn payload_head_len(length: usize) -> usize {
    if length == 0 { 0 } else { key_len(PAYLOAD) + encoded_len_varint(length as u64) }
}

/// Writes the key and length of a payload. As for any field of bytes, an empty one is left out.
fn encode_payload_head(length: usize, out: &mut BytesMut) {
    if length > 0 {
        encode_key(PAYLOAD, WireType::LengthDelimited, out);
        encode_varint(length as u64, out);
    }
}

/// Writes a message with its head, up to its first large payload. Returns what follows.
/// A message of more than `limit` bytes is an error, and not written.
pub(super) fn encode<M: Bulk>(message: M, limit: usize, out: &mut BytesMut) -> Result<Payloads, Status> {
    let begin = out.len();
    out.put_bytes(0, HEAD);
    let payloads = message.write(out);
    let length = out.len() - begin - HEAD + payloads.iter().map(Bytes::len).sum::<usize>();
    match u32::try_from(length) {
        Ok(short) if length <= limit => {
            out[begin + 1..begin + HEAD].copy_from_slice(&short.to_be_bytes());
            Ok(payloads)
        }
        _ => {
            out.truncate(begin);
            Err(too_large(length, limit))
        }
    }
}

pub(super) fn too_large(length: usize, limit: usize) -> Status {
    Status::out_of_range(format!("a message of {length} bytes is larger than {limit}"))
}
