//! Requests without the client library: no cache, no retries. So a bug of the library cannot hide another one.

use bytes::Bytes;
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::record::Endpoint;
use protocol::rpc::convert::from_status;
use protocol::rpc::pb::admin::v1::admin_client::AdminClient;
use protocol::rpc::pb::common::v1::Error;
use protocol::rpc::pb::data::v1::data_client::DataClient;
use protocol::rpc::pb::data::v1::{
    DataState, DeleteRecordsRequest, DescribeReplicaRequest, DescribeReplicaResponse, FetchPartition, FetchRequest,
    ListOffsetsPartition, ListOffsetsRequest, ProduceRequest, RoutingRequest, RoutingResponse,
};
use std::time::Duration;
use transport::channel::Channel;
use transport::channel::{Dialer, Traffic, admin_client, data_client};
use transport::tls::ExpectedPeer;

/// Timeout of a request.
pub const DEADLINE: Duration = Duration::from_millis(DEADLINE_MS as u64);

const DEADLINE_MS: u32 = 5_000;

/// A connection to `host:port`, made by the first request.
///
/// # Panics
/// When the address is not valid.
pub fn channel(address: &str, traffic: Traffic) -> Channel {
    let (host, port) = address.rsplit_once(':').expect("the harness names nodes as host:port");
    let endpoint =
        Endpoint { host: host.to_owned(), port: port.parse().expect("the harness names nodes by their ports") };
    Dialer::plain().lazy(&endpoint, ExpectedPeer::Host, traffic).expect("the harness's own address")
}

/// The data service of a broker.
pub fn data(address: &str) -> DataClient<Channel> {
    data_client(channel(address, Traffic::Data))
}

/// The admin service of a broker or controller.
pub fn admin(address: &str) -> AdminClient<Channel> {
    admin_client(channel(address, Traffic::Control))
}

/// Sends a request; an error is its text.
///
/// # Errors
/// The status, or "no answer".
pub async fn call<T>(answer: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>) -> Result<T, String> {
    match tokio::time::timeout(DEADLINE, answer).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(format!("{}: {}", status.code(), status.message())),
        Err(_) => Err(format!("no answer within {} s", DEADLINE.as_secs())),
    }
}

/// Sends a request; an error has its code, which says whether the request may have had an effect.
///
/// # Errors
/// The status, or `Timeout`.
pub async fn ask<T>(answer: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>) -> Result<T, ApiError> {
    match tokio::time::timeout(DEADLINE, answer).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(from_status(&status)),
        Err(_) => Err(ApiError::new(ErrorCode::Timeout, format!("no answer within {} s", DEADLINE.as_secs()))),
    }
}

/// A broker's view of a topic and its leaders.
///
/// # Errors
/// Like [`call`].
pub async fn routing(address: &str, topic: &str) -> Result<RoutingResponse, String> {
    call(data(address).routing(RoutingRequest { topics: vec![topic.to_owned()], ..Default::default() })).await
}

/// Writes a batch with acks=all, for any cluster if `cluster_id` is empty. Returns the broker's error, if there is one.
///
/// # Errors
/// Like [`call`].
pub async fn produce(
    address: &str,
    cluster_id: Bytes,
    topic_id: Bytes,
    partition: u32,
    batch: Bytes,
) -> Result<Option<Error>, String> {
    let (leader_epoch, acks, timeout_ms) = (-1, -1, DEADLINE_MS);
    let request = ProduceRequest {
        correlation: 1,
        cluster_id,
        topic_id,
        partition,
        leader_epoch,
        acks,
        timeout_ms,
        batch,
        ..Default::default()
    };
    let mut answers = call(data(address).produce(futures_util::stream::iter([request]))).await?;
    let answer = answers.message().await.map_err(|status| status.to_string())?;
    Ok(answer.ok_or("no answer")?.error)
}

/// The state of a broker's replica.
///
/// # Errors
/// Like [`call`], or an error in the answer.
pub async fn replica(address: &str, topic: Bytes, partition: u32) -> Result<DescribeReplicaResponse, String> {
    let request = DescribeReplicaRequest { topic_id: topic, partition };
    let answer = call(data(address).describe_replica(request)).await?;
    match &answer.error {
        Some(error) => Err(error.message.clone()),
        None => Ok(answer),
    }
}

/// The first offset of a partition, from its leader.
///
/// # Errors
/// Like [`call`], or an error in the answer.
pub async fn log_start(address: &str, topic: Bytes, partition: u32) -> Result<u64, String> {
    let listed = list(data(address), topic, partition, EARLIEST, None).await;
    listed.map(|(offset, _)| offset).map_err(|error| error.message)
}

/// Asks [`list`] for the first offset.
pub const EARLIEST: i64 = -2;

/// Asks [`list`] for the high watermark.
pub const LATEST: i64 = -1;

/// Asks a leader for an offset. With `epoch`, the leader refuses unless it leads in that epoch.
///
/// # Errors
/// Like [`ask`], or an error in the answer.
pub async fn list(
    mut client: DataClient<Channel>,
    topic: Bytes,
    partition: u32,
    timestamp_ms: i64,
    epoch: Option<u32>,
) -> Result<(u64, DataState), ApiError> {
    let leader_epoch = epoch.map_or(-1, i64::from);
    let asked = ListOffsetsPartition { topic_id: topic, partition, timestamp_ms, leader_epoch };
    let answer = ask(client.list_offsets(ListOffsetsRequest { partitions: vec![asked], ..Default::default() })).await?;
    let listed = answer.partitions.into_iter().next().ok_or_else(|| malformed("the partition asked for"))?;
    if let Some(error) = listed.error {
        return Err(error.into());
    }
    let offset = u64::try_from(listed.offset).map_err(|_| malformed("an offset"))?;
    Ok((offset, listed.state.ok_or_else(|| malformed("the replica's state"))?))
}

/// Whole batches from an offset on, and the state of the leader.
///
/// # Errors
/// Like [`call`], or an error in the answer.
pub async fn fetch(address: &str, topic: Bytes, partition: u32, offset: u64) -> Result<(Bytes, DataState), String> {
    fetch_in(data(address), topic, partition, offset, None).await.map_err(|error| error.message)
}

/// Like [`fetch`]. With `epoch`, the leader refuses unless it leads in that epoch.
///
/// # Errors
/// Like [`ask`], or an error in the answer.
pub async fn fetch_in(
    mut client: DataClient<Channel>,
    topic: Bytes,
    partition: u32,
    offset: u64,
    epoch: Option<u32>,
) -> Result<(Bytes, DataState), ApiError> {
    let asked = FetchPartition {
        topic_id: topic,
        partition,
        offset,
        max_bytes: 1 << 20,
        leader_epoch: epoch.map_or(-1, i64::from),
        last_fetched_epoch: -1,
    };
    let request = FetchRequest {
        max_wait_ms: 0,
        min_bytes: 0,
        max_bytes: 1 << 20,
        partitions: vec![asked],
        ..Default::default()
    };
    let answer = ask(client.fetch(request)).await?;
    let fetched = answer.partitions.into_iter().next().ok_or_else(|| malformed("the partition asked for"))?;
    if let Some(error) = fetched.error {
        return Err(error.into());
    }
    let state = fetched.state.ok_or_else(|| malformed("the replica's state"))?;
    Ok((fetched.batches, state))
}

/// Deletes the records below an offset. Returns the first offset and the state of the leader.
///
/// # Errors
/// Like [`ask`], or an error in the answer.
pub async fn delete_records(
    address: &str,
    topic: Bytes,
    partition: u32,
    before: u64,
) -> Result<(u64, DataState), ApiError> {
    let before_offset = i64::try_from(before).unwrap_or(i64::MAX);
    let request = DeleteRecordsRequest { topic_id: topic, partition, before_offset, timeout_ms: DEADLINE_MS };
    let answer = ask(data(address).delete_records(request)).await?;
    match answer.error {
        Some(error) => Err(error.into()),
        None => Ok((answer.log_start, answer.state.ok_or_else(|| malformed("the replica's state"))?)),
    }
}

fn malformed(without: &str) -> ApiError {
    ApiError::new(ErrorCode::Internal, format!("an answer without {without}"))
}
