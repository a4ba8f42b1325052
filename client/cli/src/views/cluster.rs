//! The view of the cluster at a glance.

use super::broker::Broker;
use super::health::{self, Finding};
use super::{each, nonzero, outage, uuid};
use crate::output::counted;
use client_core::admin::{Diagnosed, Outage, wire};
use client_core::{Admin, Error};
use serde::Serialize;

/// `cluster status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ClusterStatus {
    pub cluster_id: String,
    pub incarnation: u64,
    /// Whether a controller is active, and every partition has a leader and accepts `acks=all`. Unlike
    /// [`health::Health::healthy`], it ignores the findings.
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
        match admin.cluster_or_outage().await? {
            Diagnosed::Answer(cluster) => Ok(Self::new(&cluster, health::findings(admin, &cluster).await?)),
            Diagnosed::Outage(outage) => Ok(Self::during(&outage)),
        }
    }

    /// From a broker's metadata. Without any, only the verdict and the findings mean something.
    fn during(outage: &Outage) -> Self {
        let (cluster, findings) = (outage.best().and_then(|best| best.cluster.clone()), outage::findings(outage));
        let mut verdict = findings.first().map(|finding| finding.what.clone()).unwrap_or_default();
        if let Some(cluster) = &cluster {
            let all = counted(cluster.partitions, "partition");
            verdict.push_str(&format!(
                "; {} of {all} cannot be written; {}",
                cluster.under_min_isr,
                active_brokers(cluster)
            ));
        }
        Self { healthy: false, verdict, ..Self::new(&cluster.unwrap_or_default(), findings) }
    }
}

fn active_brokers(cluster: &wire::DescribeClusterResponse) -> String {
    let active = cluster.brokers.iter().filter(|broker| broker.state == "active").count();
    format!("{active} of {} active", counted(cluster.brokers.len(), "broker"))
}

fn verdict(cluster: &wire::DescribeClusterResponse) -> String {
    let brokers = active_brokers(cluster);
    let some = |count: u32, one: &str, many: &str| format!("{count} {}", if count == 1 { one } else { many });
    let advice = "`seawall explain partition TOPIC/PARTITION` says why";
    if cluster.offline_partitions > 0 {
        format!("{} offline; {brokers}; {advice}", some(cluster.offline_partitions, "partition is", "partitions are"))
    } else if cluster.under_min_isr > 0 {
        format!(
            "{} acks=all; {brokers}; {advice}",
            some(cluster.under_min_isr, "partition refuses", "partitions refuse")
        )
    } else if cluster.under_replicated > 0 {
        format!(
            "all partitions can be written; {} a replica; {brokers}",
            some(cluster.under_replicated, "lacks", "lack")
        )
    } else if cluster.partitions == 0 {
        format!("no partitions yet; {brokers}")
    } else {
        format!("all partitions are fully replicated; {brokers}")
    }
}
