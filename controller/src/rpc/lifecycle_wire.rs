//! Checks the fields of brokers' requests and makes commands of them.

use crate::decide::command::*;
use crate::limits::{HEARTBEAT_LOADS_MAX, HEARTBEAT_UNREACHABLE_MAX, REPORTED_BYTES_MAX};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BatchNo, BrokerEpoch, LeaderEpoch, PartitionEpoch, TopicId, TopicPartition};
use protocol::limits::DISCARDABLE_TOPICS_MAX;
use protocol::locality::Locality;
use protocol::metadata::brokers::BrokerView;
use protocol::metadata::record::NamedListener;
use protocol::rpc::convert;
use protocol::rpc::pb::common::v1::{NodeReport, UnreachableBroker};
use protocol::rpc::pb::lifecycle::v1 as wire;
use protocol::vitals::{Load, SlowLinkOrder, Vitals};

type Converted<T> = Result<T, ApiError>;

fn version(field: &str, number: u32) -> Converted<u16> {
    u16::try_from(number).map_err(|_| ApiError::bad(ErrorCode::InvalidRequest, field, number, "0 to 65535"))
}

fn at(topic: &[u8], partition: u32) -> Converted<TopicPartition> {
    Ok(TopicPartition { topic: convert::topic_id(topic)?, partition })
}

/// A broker epoch, 0 = none.
fn epoch(number: u64) -> Option<BrokerEpoch> {
    (number != 0).then_some(BrokerEpoch(number))
}

fn listener(listener: wire::NamedListener) -> Converted<NamedListener> {
    Ok(NamedListener { name: listener.name, endpoint: convert::endpoint("listeners", listener.endpoint)? })
}

pub(crate) fn register(request: wire::RegisterRequest) -> Converted<Register> {
    let locality: Result<Locality, _> = request.locality.parse();
    let directories = request.directories.iter().map(|d| convert::uuid("directories", d));
    Ok(Register {
        broker: convert::broker_id("broker_id", request.broker_id)?,
        incarnation: convert::uuid("incarnation", &request.incarnation)?,
        internal: convert::endpoint("internal", request.internal)?,
        client: convert::endpoint("client", request.client)?,
        listeners: request.listeners.into_iter().map(listener).collect::<Result<_, _>>()?,
        locality: locality
            .map_err(|e| ApiError::bad(ErrorCode::InvalidRequest, "locality", &request.locality, e.to_string()))?,
        directories: directories.collect::<Result<_, _>>()?,
        min_metadata_version: version("min_metadata_version", request.min_metadata_version)?,
        max_metadata_version: version("max_metadata_version", request.max_metadata_version)?,
        previous_epoch: epoch(request.previous_broker_epoch),
        seen: BrokerView {
            registered: epoch(request.seen_broker_epoch),
            last_unfenced: epoch(request.seen_last_unfenced_epoch),
        },
    })
}

pub(crate) fn prove_restart(request: &wire::ProveRestartRequest) -> Converted<ProveRestart> {
    let mut proved = Vec::new();
    for named in &request.proved {
        let topic = convert::topic_id(&named.topic_id)?;
        proved.extend(named.partitions.iter().map(|partition| TopicPartition { topic, partition: *partition }));
    }
    Ok(ProveRestart {
        broker: convert::broker_id("broker_id", request.broker_id)?,
        epoch: BrokerEpoch(request.broker_epoch),
        proved,
        last: request.last,
    })
}

/// `stream`: number of the stream on which it came.
pub(crate) fn heartbeat(request: &wire::HeartbeatRequest, stream: u64) -> Converted<Heartbeat> {
    Ok(Heartbeat {
        broker: convert::broker_id("broker_id", request.broker_id)?,
        epoch: BrokerEpoch(request.broker_epoch),
        stream,
        applied: BatchNo(request.applied_batch_no),
        wants_unfence: request.wants_unfence,
        wants_shutdown: request.wants_shutdown,
        is_rejoining: request.is_rejoining,
        former_placement: request.former_placement,
    })
}

fn check_count(field: &str, count: usize, limit: usize) -> Converted<()> {
    if count > limit {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, field, count, format!("at most {limit}")));
    }
    Ok(())
}

/// What an older broker does not report is read as being well.
pub(crate) fn vitals(report: &NodeReport) -> Converted<Vitals> {
    check_count("unreachable", report.unreachable.len(), HEARTBEAT_UNREACHABLE_MAX)?;
    let silence = |peer: &UnreachableBroker| Ok((convert::broker_id("unreachable", peer.broker_id)?, peer.silent_ms));
    Ok(Vitals {
        disk_stall_ms: report.disk_stall_ms,
        sync_ms: report.sync_ms,
        shard_stall_ms: report.shard_stall_ms,
        disk_free_bytes: report.disk_free_bytes,
        disk_total_bytes: report.disk_total_bytes,
        is_disk_full: report.disk_full,
        has_slow_links: report.has_slow_links,
        unreachable: report.unreachable.iter().map(silence).collect::<Converted<_>>()?,
    })
}

pub(crate) fn slow_link_order(order: &SlowLinkOrder) -> wire::SlowLinkOrder {
    let partition = |at: &TopicPartition| wire::DrainingPartition {
        topic_id: convert::topic_id_bytes(at.topic),
        partition: at.partition,
    };
    let traffic = order.traffic.iter().map(|(id, rate)| wire::LinkRate { broker_id: id.0, bytes_per_second: *rate });
    wire::SlowLinkOrder {
        draining: order.draining.iter().map(partition).collect(),
        traffic: traffic.collect(),
        is_test_due: order.is_test_due,
    }
}

pub(crate) fn loads(topics: &[wire::TopicLoads]) -> Converted<Vec<(TopicPartition, Load)>> {
    check_count("loads", topics.iter().map(|topic| topic.replicas.len()).sum(), HEARTBEAT_LOADS_MAX)?;
    let replicas = topics.iter().flat_map(|topic| topic.replicas.iter().map(move |replica| (topic, replica)));
    let load = |(topic, replica): (&wire::TopicLoads, &wire::ReplicaLoad)| {
        let load = Load {
            size_bytes: replica.size_bytes.min(REPORTED_BYTES_MAX),
            in_bytes_per_second: replica.in_bytes_per_second.min(REPORTED_BYTES_MAX),
            out_bytes_per_second: replica.out_bytes_per_second.min(REPORTED_BYTES_MAX),
        };
        Ok((at(&topic.topic_id, replica.partition)?, load))
    };
    replicas.map(load).collect()
}

pub(crate) fn discardable(topics: &wire::DiscardableTopics) -> Converted<Vec<TopicId>> {
    check_count("discardable", topics.topic_ids.len(), DISCARDABLE_TOPICS_MAX)?;
    topics.topic_ids.iter().map(|id| convert::topic_id(id)).collect()
}

fn proposal(wire: wire::AlterPartition) -> Converted<AlterPartition> {
    let member = |m: &wire::IsrMember| Ok((convert::broker_id("new_isr", m.broker_id)?, BrokerEpoch(m.broker_epoch)));
    Ok(AlterPartition {
        at: at(&wire.topic_id, wire.partition)?,
        leader_epoch: LeaderEpoch(wire.leader_epoch),
        partition_epoch: PartitionEpoch(wire.partition_epoch),
        isr: wire.new_isr.iter().map(member).collect::<Result<_, ApiError>>()?,
    })
}

pub(crate) fn alter_partitions(request: wire::AlterPartitionsRequest) -> Converted<AlterPartitions> {
    Ok(AlterPartitions {
        broker: convert::broker_id("broker_id", request.broker_id)?,
        epoch: BrokerEpoch(request.broker_epoch),
        partitions: request.partitions.into_iter().map(proposal).collect::<Result<_, _>>()?,
    })
}

fn reported(end: wire::LogEnd) -> Converted<ReportedEnd> {
    // A log that never held a record has no last epoch. One whose records were all deleted has.
    let last_epoch = (end.log_end > 0).then_some(end.last_epoch);
    Ok(ReportedEnd {
        at: at(&end.topic_id, end.partition)?,
        leader_epoch: LeaderEpoch(end.leader_epoch),
        last_epoch,
        log_end: end.log_end,
        log_start: end.log_start,
        damaged: end.damaged,
    })
}

pub(crate) fn report_log_ends(request: wire::ReportLogEndsRequest) -> Converted<ReportLogEnds> {
    Ok(ReportLogEnds {
        broker: convert::broker_id("broker_id", request.broker_id)?,
        epoch: BrokerEpoch(request.broker_epoch),
        ends: request.ends.into_iter().map(reported).collect::<Result<_, _>>()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::ids::BrokerId;
    use uuid::Uuid;

    #[test]
    fn vitals_are_read_from_a_report_and_an_older_broker_counts_as_well() {
        assert_eq!(vitals(&NodeReport::default()), Ok(Vitals::default()));
        let report = |count| NodeReport {
            disk_stall_ms: 1,
            sync_ms: 2,
            shard_stall_ms: 3,
            unreachable: vec![UnreachableBroker { broker_id: 4, silent_ms: 5 }; count],
            ..NodeReport::default()
        };
        let unreachable = [(BrokerId(4), 5)].into();
        let expected = Vitals { disk_stall_ms: 1, sync_ms: 2, shard_stall_ms: 3, unreachable, ..Vitals::default() };
        assert_eq!(vitals(&report(1)), Ok(expected));
        assert_eq!(vitals(&report(HEARTBEAT_UNREACHABLE_MAX + 1)).expect_err("too many").field, "unreachable");
    }

    #[test]
    fn discardable_topics_are_limited_in_number() {
        let topic = TopicId(Uuid::from_u128(7));
        let read =
            |count| discardable(&wire::DiscardableTopics { topic_ids: vec![convert::topic_id_bytes(topic); count] });
        assert_eq!(read(DISCARDABLE_TOPICS_MAX), Ok(vec![topic; DISCARDABLE_TOPICS_MAX]));
        assert_eq!(read(DISCARDABLE_TOPICS_MAX + 1).expect_err("too many").field, "discardable");
    }

    #[test]
    fn loads_are_limited_in_number_and_size() {
        let topic = TopicId(Uuid::from_u128(7));
        let replica =
            wire::ReplicaLoad { partition: 3, size_bytes: u64::MAX, in_bytes_per_second: 1, out_bytes_per_second: 2 };
        let read = |count| {
            loads(&[wire::TopicLoads { topic_id: convert::topic_id_bytes(topic), replicas: vec![replica; count] }])
        };
        let load = Load { size_bytes: REPORTED_BYTES_MAX, in_bytes_per_second: 1, out_bytes_per_second: 2 };
        assert_eq!(read(1), Ok(vec![(TopicPartition { topic, partition: 3 }, load)]));
        assert_eq!(read(HEARTBEAT_LOADS_MAX + 1).expect_err("too many").field, "loads");
    }
}
