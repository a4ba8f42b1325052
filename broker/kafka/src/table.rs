//! The table of all APIs that are served: request, versions, handler. What clients are told of it, how requests find
//! their handlers, and the table in docs/kafka.md all come from here.

pub(crate) mod versions;

use bytes::Bytes;
use kafka::frame::{self, Request, RequestHeader};
use kafka::messages::*;
use kafka::wire::Throttled;
use std::ops::RangeInclusive;
use std::pin::Pin;

use crate::closed::Closed;
use crate::handlers::{
    access, cluster, configs, group_offsets, groups, link, markers, metadata, offsets, producers, replicas, topics,
    transaction_offsets, transactions,
};
use crate::muted::Muted;
use crate::service::{Asked, Service};
use broker_requests::Caller;
use broker_requests::caller::Method;

/// An API that is served.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) key: i16,
    pub(crate) versions: RangeInclusive<i16>,
    pub(crate) method: Method,
}

/// A request on its way to its answer. Each takes only the memory that its own handler needs.
pub(crate) type Answering<'a> = Pin<Box<dyn Future<Output = Vec<Bytes>> + Send + 'a>>;

/// A row without a handler is answered by `client`.
macro_rules! table {
    ($($request:ident $versions:expr $(, $handler:path)?;)*) => {
        /// Every API that is served.
        pub(crate) static ROWS: &[Row] = &[$(Row {
            key: $request::KEY,
            versions: $versions,
            method: const { Method::of(<$request as Request>::NAME) },
        },)*];

        /// Reads a request and hands it to its handler.
        pub(crate) fn begin<'a>(
            service: &'a Service,
            caller: &Caller,
            muted: &'a Muted,
            frame: Bytes,
        ) -> Result<Answering<'a>, Closed> {
            let (key, version, correlation_id) = RequestHeader::read_fixed(&frame)?;
            match key {
                $($($request::KEY => {
                    let (header, request) = read::<$request>(frame)?;
                    let asked = Asked::new(caller, header);
                    Ok(Box::pin(async move {
                        let (quota_usage, image) = (&service.context.quota_usage, service.context.images.load());
                        let answering = $handler(service, &asked, request);
                        let (mut response, delay_ms) = quota_usage.timed(&image, &asked.caller, answering).await;
                        let delay_ms = delay_ms.max(topics::mutations::pause_ms(service, &asked));
                        if delay_ms > 0 {
                            muted.delay(delay_ms);
                            response.throttle(i32::try_from(delay_ms).unwrap_or(i32::MAX));
                        }
                        frame::response::<$request>(version, correlation_id, &response)
                    }))
                })?)*
                _ => Err(Closed::NotServed { key, version }),
            }
        }

        /// The first two columns of the table in docs/kafka.md.
        #[cfg(test)]
        fn documented() -> String {
            [$(tests::documented::<$request>($versions)),*].concat()
        }

        /// Writes and reads every message in every version.
        #[cfg(test)]
        fn check_messages() {
            $($versions.for_each(tests::check_messages::<$request>);)*
        }
    };
}

table! {
    ProduceRequest 0..=13;
    FetchRequest 4..=17;
    ListOffsetsRequest 1..=10, offsets::list_offsets;
    OffsetForLeaderEpochRequest 2..=4, offsets::offset_for_leader_epoch;
    DeleteRecordsRequest 0..=2, offsets::delete_records;
    DescribeProducersRequest 0..=0, producers::describe_producers;
    InitProducerIdRequest 0..=5, producers::init_producer_id;
    AddPartitionsToTxnRequest 0..=5, transactions::add_partitions;
    AddOffsetsToTxnRequest 0..=4, transactions::add_offsets;
    TxnOffsetCommitRequest 0..=5, transaction_offsets::commit;
    EndTxnRequest 0..=5, transactions::end;
    WriteTxnMarkersRequest 1..=2, markers::write_markers;
    DescribeTransactionsRequest 0..=0, transactions::describe;
    ListTransactionsRequest 0..=2, transactions::list;
    ApiVersionsRequest 0..=4, versions::api_versions;
    SaslHandshakeRequest 0..=1;
    SaslAuthenticateRequest 0..=2;
    MetadataRequest 0..=13, metadata::metadata;
    DescribeTopicPartitionsRequest 0..=0, metadata::describe_topic_partitions;
    DescribeClusterRequest 0..=2, cluster::describe_cluster;
    DescribeLogDirsRequest 1..=4, cluster::describe_log_dirs;
    DescribeQuorumRequest 0..=2, cluster::describe_quorum;
    CreateTopicsRequest 2..=7, topics::create_topics;
    DeleteTopicsRequest 1..=6, topics::delete_topics;
    CreatePartitionsRequest 0..=3, topics::create_partitions;
    DescribeConfigsRequest 1..=4, configs::describe_configs;
    AlterConfigsRequest 0..=2, configs::alter_configs;
    IncrementalAlterConfigsRequest 0..=1, configs::incremental_alter_configs;
    ListConfigResourcesRequest 0..=1, configs::list_config_resources;
    ElectLeadersRequest 0..=2, replicas::elect_leaders;
    AlterPartitionReassignmentsRequest 0..=1, replicas::alter_reassignments;
    ListPartitionReassignmentsRequest 0..=0, replicas::list_reassignments;
    FindCoordinatorRequest 0..=6, groups::find_coordinator;
    JoinGroupRequest 0..=9, groups::join_group;
    SyncGroupRequest 0..=5, groups::sync_group;
    HeartbeatRequest 0..=4, groups::heartbeat;
    LeaveGroupRequest 0..=5, groups::leave_group;
    OffsetCommitRequest 2..=10, group_offsets::commit;
    OffsetFetchRequest 1..=10, group_offsets::fetch_committed;
    OffsetDeleteRequest 0..=0, group_offsets::delete_committed;
    ConsumerGroupHeartbeatRequest 0..=1, groups::consumer_heartbeat;
    ConsumerGroupDescribeRequest 0..=1, groups::describe_consumer_groups;
    DescribeGroupsRequest 0..=6, groups::describe_groups;
    ListGroupsRequest 0..=5, groups::list_groups;
    DeleteGroupsRequest 0..=2, groups::delete_groups;
    DescribeAclsRequest 1..=3, access::describe_acls;
    CreateAclsRequest 1..=3, access::create_acls;
    DeleteAclsRequest 1..=3, access::delete_acls;
    DescribeUserScramCredentialsRequest 0..=0, access::describe_users;
    AlterUserScramCredentialsRequest 0..=0, access::alter_users;
    DescribeClientQuotasRequest 0..=1, access::describe_quotas;
    AlterClientQuotasRequest 0..=1, access::alter_quotas;
    LinkRequest 0..=0, link::link;
}

pub(crate) fn row(key: i16) -> Option<&'static Row> {
    ROWS.iter().find(|row| row.key == key)
}

pub(crate) fn serves(key: i16, version: i16) -> bool {
    row(key).is_some_and(|row| row.versions.contains(&version))
}

/// Reads a request, if its API is served in its version.
pub(crate) fn read<R: Request>(frame: Bytes) -> Result<(RequestHeader, R), Closed> {
    let (key, version, _) = RequestHeader::read_fixed(&frame)?;
    if !serves(key, version) {
        return Err(Closed::NotServed { key, version });
    }
    let (header, mut body) = RequestHeader::read::<R>(frame)?;
    Ok((header, R::read(&mut body)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::path::Path;

    pub(crate) fn documented<R: Request>(versions: RangeInclusive<i16>) -> String {
        let (first, last) = versions.into_inner();
        let versions = if first == last { first.to_string() } else { format!("{first}-{last}") };
        format!("| {} | {versions} |\n", R::NAME)
    }

    /// A frame without its length.
    fn unframed(pieces: &[Bytes]) -> Bytes {
        Bytes::from(pieces.concat()).slice(4..)
    }

    pub(crate) fn check_messages<R: Request>(version: i16) {
        let sent = RequestHeader { key: R::KEY, version, correlation_id: 7, client_id: None };
        let request = unframed(&frame::request(&sent, &R::default()));
        let (header, _) = read::<R>(request).unwrap_or_else(|error| panic!("{} {version}: {error}", R::NAME));
        assert_eq!(header, sent);
        let response = unframed(&frame::response::<R>(version, 7, &R::Response::default()));
        let (correlation_id, _) = frame::read_response::<R>(version, response).expect("as it was written");
        assert_eq!(correlation_id, 7);
    }

    #[test]
    fn every_version_that_is_offered_can_be_read_and_answered() {
        super::check_messages();
    }

    #[test]
    fn every_api_has_one_row() {
        let keys: BTreeSet<_> = ROWS.iter().map(|row| row.key).collect();
        assert_eq!(keys.len(), ROWS.len());
        assert!(serves(FetchRequest::KEY, 4) && !serves(FetchRequest::KEY, 3) && !serves(i16::MAX, 0));
    }

    #[test]
    fn the_documented_table_is_this_one() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/kafka.md");
        let document = std::fs::read_to_string(path).expect("docs/kafka.md is there");
        // Further columns say who has tested a request.
        let request_and_versions = |row: &str| row.split_inclusive('|').take(3).chain(["\n"]).collect::<String>();
        let rows: String = document.lines().filter(|line| line.starts_with("| ")).map(request_and_versions).collect();
        assert!(rows.contains(&super::documented()), "docs/kafka.md should have these rows:\n{}", super::documented());
    }
}
