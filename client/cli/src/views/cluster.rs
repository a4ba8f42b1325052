//! The view of the cluster at a glance.

use super::broker::Broker;
use super::health::{self, Finding};
use super::{each, nonzero, uuid};
use client_core::admin::wire;
use client_core::{Admin, Error};
use serde::Serialize;

/// `cluster status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ClusterStatus {
    pub cluster_id: String,
    pub incarnation: u64,
    /// Whether every partition has a leader and accepts `acks=all`. Unlike [`health::Health::healthy`], it ignores the findings.
    pub healthy: bool,
    /// The state of partitions and brokers in one line.
    pub verdict: String,
    pub findings: Vec<Finding>,
    pub batch_no: u64,
    pub metadata_version: u32,
    pub active_controller: Option<u32>,
    pub topics: u32,
    pub partitions: u32,
    pub offline_partitions: u32,
    pub under_replicated: u32,
    pub under_min_isr: u32,
    pub brokers: Vec<Broker>,
}

impl ClusterStatus {
    pub fn new(cluster: &wire::DescribeClusterResponse, findings: Vec<Finding>) -> Self {
        let identity = cluster.cluster.as_ref();
        Self {
            cluster_id: identity.map_or_else(String::new, |identity| uuid(&identity.cluster_id)),
            incarnation: identity.map_or(0, |identity| identity.incarnation),
            healthy: cluster.offline_partitions == 0 && cluster.under_min_isr == 0,
            verdict: verdict(cluster),
            findings,
            batch_no: cluster.batch_no,
            metadata_version: cluster.metadata_version,
            active_controller: nonzero(cluster.active_controller),
            topics: cluster.topics,
            partitions: cluster.partitions,
            offline_partitions: cluster.offline_partitions,
            under_replicated: cluster.under_replicated,
            under_min_isr: cluster.under_min_isr,
            brokers: each(&cluster.brokers),
        }
    }

    pub async fn gather(admin: &Admin) -> Result<Self, Error> {
        let cluster = admin.describe_cluster().await?;
        Ok(Self::new(&cluster, health::findings(admin, &cluster).await?))
    }
}

fn verdict(cluster: &wire::DescribeClusterResponse) -> String {
    let active = cluster.brokers.iter().filter(|broker| broker.state == "active").count();
    let brokers = format!("{active} of {} brokers active", cluster.brokers.len());
    let advice = "`seawall explain partition TOPIC/PARTITION` says why";
    if cluster.offline_partitions > 0 {
        format!("{} partitions are offline; {brokers}; {advice}", cluster.offline_partitions)
    } else if cluster.under_min_isr > 0 {
        format!("{} partitions refuse acks=all; {brokers}; {advice}", cluster.under_min_isr)
    } else if cluster.under_replicated > 0 {
        format!("all partitions can be written; {} lack a replica; {brokers}", cluster.under_replicated)
    } else if cluster.partitions == 0 {
        format!("no partitions yet; {brokers}")
    } else {
        format!("all partitions are fully replicated; {brokers}")
    }
}
