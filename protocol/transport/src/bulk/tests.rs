//! Messages are written as the gRPC library writes them, whatever their size, and read however their bytes are cut.

use super::incoming::Messages;
use super::message::{Bulk, HEAD, Readable, SplitLeaderMessage};
use super::outgoing::Outgoing;
use super::rope::Rope;
use bytes::{Buf, Bytes};
use http_body::{Body as _, Frame};
use proptest::prelude::*;
use prost::Message;
use protocol::limits::BULK_BYTES_MIN;
use protocol::rpc::pb::data::v1::{FetchResponse, FetchedPartition, ProduceRequest};
use protocol::rpc::pb::replication::v1::{LeaderMessage, Push, leader_message};
use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::tokio_stream::{StreamExt, iter};

const LIMIT: usize = 16 * 1024 * 1024;

fn payload(length: usize) -> Bytes {
    (0..length).map(|n| u8::try_from(n % 251).expect("below 256")).collect::<Vec<u8>>().into()
}

fn push(length: usize) -> SplitLeaderMessage {
    let push =
        Push { subscription: 7, base_offset: 1 << 40, high_watermark: -1, batches: payload(length), ..Push::default() };
    leader_message::Message::Push(push).into()
}

/// The same with its batches in two parts.
fn split(length: usize, first: usize) -> SplitLeaderMessage {
    let SplitLeaderMessage { message: leader_message::Message::Push(mut push), .. } = push(length) else {
        unreachable!()
    };
    let rest = push.batches.split_off(first);
    SplitLeaderMessage { message: leader_message::Message::Push(push), rest }
}

fn message(sent: &SplitLeaderMessage) -> LeaderMessage {
    LeaderMessage { message: Some(sent.message.clone()) }
}

/// Puts the two parts together again.
fn whole(received: SplitLeaderMessage) -> LeaderMessage {
    let SplitLeaderMessage { mut message, rest } = received;
    if let leader_message::Message::Push(push) = &mut message {
        push.batches = [&push.batches[..], &rest[..]].concat().into();
    }
    LeaderMessage { message: Some(message) }
}

fn produce(length: usize) -> ProduceRequest {
    ProduceRequest {
        correlation: 9,
        topic_id: payload(16),
        acks: -1,
        batch: payload(length),
        ..ProduceRequest::default()
    }
}

/// What the gRPC library writes.
fn encoded<M: Message>(messages: &[M]) -> Vec<u8> {
    let mut all = Vec::new();
    for message in messages {
        let body = message.encode_to_vec();
        all.push(0);
        all.extend(u32::try_from(body.len()).expect("small").to_be_bytes());
        all.extend(body);
    }
    all
}

async fn frames<M: Bulk>(messages: Vec<M>) -> Vec<Bytes> {
    let mut body = Outgoing::request(iter(messages).map(Ok), LIMIT);
    let mut all = Vec::new();
    while let Some(frame) = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        all.push(frame.expect("no message is too large").into_data().expect("a request has no trailers"));
    }
    all
}

#[tokio::test]
async fn messages_are_written_as_by_the_grpc_library_and_large_payloads_are_not_copied() {
    for length in [0, 1, 300, BULK_BYTES_MIN - 1, BULK_BYTES_MIN, 1 << 20] {
        let (pushes, produces) = (vec![push(length), push(1), push(length)], vec![produce(length), produce(length)]);
        let expected = encoded(&pushes.iter().map(message).collect::<Vec<_>>());
        assert_eq!(frames(pushes).await.concat(), expected, "{length}");
        let parts = vec![split(length, length.min(61)), push(1), split(length, length / 2)];
        assert_eq!(frames(parts).await.concat(), expected, "{length}");
        assert_eq!(frames(produces.clone()).await.concat(), encoded(&produces), "{length}");
        let batch = produces[0].batch.clone();
        let as_it_is = frames(produces).await.iter().any(|frame| frame.as_ptr() == batch.as_ptr());
        assert_eq!(as_it_is, length >= BULK_BYTES_MIN, "{length}");
    }
}

#[tokio::test]
async fn a_fetch_of_several_partitions_is_written_as_by_the_grpc_library_and_copies_no_large_payload() {
    let fetched = |lengths: &[usize]| {
        let one = |(partition, length): (u32, &usize)| FetchedPartition {
            topic_id: payload(16),
            partition,
            batches: payload(*length),
            ..FetchedPartition::default()
        };
        FetchResponse { partitions: (0..).zip(lengths).map(one).collect() }
    };
    let (none, small, large) = (0, 200, BULK_BYTES_MIN);
    let answers: [&[usize]; 7] =
        [&[], &[none], &[large], &[small, large, none], &[large, small, small, large], &[large, large], &[none, small]];
    for lengths in answers {
        let answer = fetched(lengths);
        let sent = frames(vec![answer.clone()]).await;
        assert_eq!(sent.concat(), encoded(std::slice::from_ref(&answer)), "{lengths:?}");
        for partition in answer.partitions.iter().filter(|partition| partition.batches.len() >= large) {
            assert!(sent.iter().any(|frame| frame.as_ptr() == partition.batches.as_ptr()), "copied: {lengths:?}");
        }
        assert_eq!(read::<FetchResponse>(sent, LIMIT).await.expect("all of it came"), [answer]);
    }
}

/// A body in these pieces.
struct Pieces(VecDeque<Bytes>);

impl http_body::Body for Pieces {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(self.0.pop_front().map(|piece| Ok(Frame::data(piece))))
    }
}

async fn read<M: Readable>(bytes: Vec<Bytes>, limit: usize) -> Result<Vec<M>, Status> {
    let mut messages = Messages::<M>::response(Body::new(Pieces(bytes.into())), limit);
    let mut all = Vec::new();
    while let Some(message) = messages.message().await? {
        all.push(message);
    }
    Ok(all)
}

fn cut(all: Vec<u8>, sizes: &[usize]) -> Vec<Bytes> {
    let mut left = Bytes::from(all);
    let mut sizes = sizes.iter().cycle();
    let mut pieces = Vec::new();
    while !left.is_empty() {
        let size = sizes.next().copied().unwrap_or(left.len()).clamp(1, left.len());
        pieces.push(left.split_to(size));
    }
    pieces
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn messages_are_read_however_their_stream_is_cut(
        lengths in prop::collection::vec(prop_oneof![0..200_usize, BULK_BYTES_MIN - 2..BULK_BYTES_MIN * 3], 0..6),
        sizes in prop::collection::vec(prop_oneof![1..40_usize, BULK_BYTES_MIN - 2..BULK_BYTES_MIN * 2], 1..5),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let sent: Vec<_> = lengths.iter().map(|length| message(&push(*length))).collect();
        let pieces = cut(encoded(&sent), &sizes);
        let came = runtime.block_on(read::<LeaderMessage>(pieces.clone(), LIMIT));
        prop_assert_eq!(came.expect("all of it came"), sent.clone());
        let came = runtime.block_on(read::<SplitLeaderMessage>(pieces, LIMIT)).expect("all of it came");
        prop_assert_eq!(came.into_iter().map(whole).collect::<Vec<_>>(), sent);
    }
}

#[tokio::test]
async fn only_small_payloads_are_copied_on_arrival() {
    for (length, shared) in [(1 << 20, true), (100, false)] {
        let sent = frames(vec![produce(length)]).await;
        let came = read::<ProduceRequest>(sent.clone(), LIMIT).await.expect("all of it came");
        let within = |frame: &Bytes| frame.as_ptr_range().contains(&came[0].batch.as_ptr());
        assert_eq!(sent.iter().any(within), shared, "{length}");
    }
}

#[tokio::test]
async fn a_push_sent_in_two_parts_arrives_in_two_parts() {
    let sent = frames(vec![push(10), split(1 << 20, 61), push(10)]).await;
    let came = read::<SplitLeaderMessage>(sent.clone(), LIMIT).await.expect("all of it came");
    let within = |frame: &Bytes| frame.as_ptr_range().contains(&came[1].rest.as_ptr());
    assert!(sent.iter().any(within), "copied");
    assert_eq!(came[1].rest.len(), (1 << 20) - 61);
    let came: Vec<_> = came.into_iter().map(whole).collect();
    assert_eq!(came, [push(10), push(1 << 20), push(10)].map(|says| message(&says)));
}

/// The first byte of the next message may be there for minutes.
#[test]
fn an_incomplete_message_keeps_no_large_buffer_alive() {
    let mut rope = Rope::default();
    let frame = payload(1 << 20);
    rope.push(frame.clone());
    drop(rope.split_to((1 << 20) - 1));
    rope.compact();
    assert!(frame.try_into_mut().is_ok(), "the frame is held for its last byte");
    for _ in 0..100 {
        rope.push(payload(BULK_BYTES_MIN - 1));
    }
    drop(rope.split_to(100 * (BULK_BYTES_MIN - 1)));
    rope.compact();
    assert!(rope.gathered_capacity() < BULK_BYTES_MIN, "{} bytes for one", rope.gathered_capacity());
}

#[tokio::test]
async fn an_unreadable_message_is_an_error_and_nothing_follows() {
    let good = encoded(&[produce(100)]);
    let length = good.len() - HEAD;
    let refused = async |bytes: Vec<u8>, limit| {
        read::<ProduceRequest>(vec![bytes.into()], limit).await.expect_err("it is none").code()
    };
    assert_eq!(refused(good.clone(), length - 1).await, tonic::Code::OutOfRange);
    assert_eq!(refused(good[..good.len() - 1].to_vec(), LIMIT).await, tonic::Code::Internal);
    assert_eq!(refused(good[..3].to_vec(), LIMIT).await, tonic::Code::Internal);
    assert_eq!(refused([&[1], &good[1..]].concat(), LIMIT).await, tonic::Code::Unimplemented);
    assert_eq!(refused(vec![0, 0, 0, 0, 1, 0xff], LIMIT).await, tonic::Code::Internal);
    let mut messages = Messages::<ProduceRequest>::response(
        Body::new(Pieces(VecDeque::from([vec![0, 0, 0, 0, 1, 0xff].into(), good.into()]))),
        LIMIT,
    );
    messages.message().await.expect_err("the first is none");
    assert!(messages.message().await.expect("it has ended").is_none());
}

#[tokio::test]
async fn a_message_over_the_limit_is_not_sent_and_ends_the_stream() {
    let mut body = Outgoing::response(iter([push(10), push(1_000), push(10)]).map(Ok), 500);
    let mut next = async || {
        std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await.transpose().expect("no error of the body")
    };
    assert_eq!(next().await.and_then(|frame| frame.into_data().ok()), Some(encoded(&[message(&push(10))]).into()));
    let trailers = next().await.and_then(|frame| frame.into_trailers().ok()).expect("how it ended");
    assert_eq!(Status::from_header_map(&trailers).map(|status| status.code()), Some(tonic::Code::OutOfRange));
    assert!(next().await.is_none());
}

#[test]
fn many_small_pieces_are_gathered_in_one_buffer() {
    let mut rope = Rope::default();
    for byte in payload(10_000) {
        rope.push(Bytes::copy_from_slice(&[byte]));
    }
    assert_eq!(rope.pieces(), 0, "all of them are in the buffer");
    assert_eq!(rope.copy_to_bytes(10_000), payload(10_000));
}
