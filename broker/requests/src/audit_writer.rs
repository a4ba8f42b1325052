//! Appends the lines of the audit log to the topic `__audit_log`, one record each, and creates it if it is missing.
//!
//! Each broker writes to one partition, so its lines stay in order. It retries until they are acknowledged, so a
//! failover may duplicate some.

use protocol::batch::{BatchBuilder, Header};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::BrokerId;
use protocol::metadata::names::AUDIT_TOPIC;
use protocol::rpc::pb::admin::v1::{ConfigEntry, CreateTopicRequest};
use protocol::rpc::pb::audit::v1::AppendRequest;
use std::time::Duration;
use tokio::time::{Instant, sleep};

use crate::admin::Admin;
use crate::audit::Destination;
use crate::limits::{AUDIT_BATCH_BYTES_MAX, AUDIT_COMPLAINT_MS, AUDIT_RETENTION_MS, AUDIT_RETRY_MS};
use crate::peers::Peers;
use crate::{Caller, Context, audit_topic as audit};

/// Writes to the local partition of the topic, or through the broker that leads it.
#[derive(Debug)]
pub struct Topic {
    pub me: BrokerId,
    pub context: Context,
    pub admin: Admin,
    pub peers: Peers,
}

impl Destination for Topic {
    const NAME: &'static str = "topic";

    async fn write(&mut self, lines: &mut Vec<String>) {
        let patience = Duration::from_millis(AUDIT_COMPLAINT_MS);
        let mut complain_at = Instant::now() + patience;
        while !lines.is_empty() {
            let count = fitting(lines, AUDIT_BATCH_BYTES_MAX);
            let Err(error) = self.append(&lines[..count]).await else {
                lines.drain(..count);
                continue;
            };
            if Instant::now() >= complain_at {
                tracing::error!(%error, topic = AUDIT_TOPIC, "the audit log cannot be written");
                complain_at = Instant::now() + patience;
            }
            sleep(Duration::from_millis(AUDIT_RETRY_MS)).await;
        }
    }
}

impl Topic {
    /// Tries once to append lines.
    async fn append(&self, lines: &[String]) -> Result<(), ApiError> {
        let image = self.context.images.load();
        let Some(topic) = image.topics.by_name(AUDIT_TOPIC) else { return Err(self.create().await) };
        let partition = self.me.0 % u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX).max(1);
        match topic.partition(partition).and_then(|partition| partition.leader) {
            Some(leader) if leader == self.me => audit::append(&self.context, partition, lines).await,
            Some(leader) => self.peers.append_audit(leader, AppendRequest { partition, lines: lines.to_vec() }).await,
            None => Err(ApiError::new(ErrorCode::LeaderNotAvailable, format!("partition {partition} has no leader"))),
        }
    }

    /// Tries to create the topic, and returns why it cannot be written to yet. Controllers refuse the topic's configs
    /// until the cluster is upgraded.
    async fn create(&self) -> ApiError {
        // Set the configs explicitly, so that a change of the cluster's defaults cannot affect this topic by accident.
        let retention = [("retention.ms", AUDIT_RETENTION_MS.to_string())];
        let configs = audit::FIXED_CONFIGS.map(|(key, value)| (key, value.to_owned())).into_iter().chain(retention);
        let configs = configs.map(|(key, value)| ConfigEntry { key: key.to_owned(), value }).collect();
        let request = CreateTopicRequest { name: AUDIT_TOPIC.to_owned(), partitions: 1, configs, ..Default::default() };
        let created = self.admin.execute(&Caller::own(), request).await;
        created.err().unwrap_or_else(|| ApiError::new(ErrorCode::LeaderNotAvailable, "the topic is being created"))
    }
}

/// How many of the first lines fit into a batch. At least one is tried.
fn fitting(lines: &[String], bytes_max: usize) -> usize {
    let sizes = lines.iter().scan(Header::LEN, |bytes, line| {
        *bytes += BatchBuilder::record_len_bound(None, Some(line.as_bytes()), &[]);
        Some(*bytes)
    });
    sizes.take_while(|bytes| *bytes <= bytes_max).count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_the_lines_that_fit_and_a_long_line_goes_alone() {
        let lines = |lengths: &[usize]| lengths.iter().map(|length| "x".repeat(*length)).collect::<Vec<_>>();
        assert_eq!(fitting(&lines(&[400, 400, 400]), 1024), 2);
        assert_eq!(fitting(&lines(&[400, 2000, 10]), 1024), 1);
        assert_eq!(fitting(&lines(&[2000, 10]), 1024), 1);
    }
}
