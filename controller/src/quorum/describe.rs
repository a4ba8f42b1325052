//! What members tell each other about themselves: supported `metadata.version`s, stage, directory, and the state of the node. It is
//! Protobuf, so that different releases understand each other.

use super::member::Quorum;
use super::stage::Stage;
use super::transport::Call;
use super::types::VoterId;
use crate::clock;
use bytes::Bytes;
use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use protocol::metadata::record::{METADATA_VERSION_MAX, METADATA_VERSION_MIN};
use protocol::rpc::convert;
use protocol::rpc::pb::common::v1::NodeReport;
use protocol::rpc::pb::raft::v1::{MemberDescription, MemberStage};
use std::sync::Arc;
use std::time::Duration;
use transport::machine;
use transport::tls::Credentials;

/// One member, and its answer when it was asked to describe itself.
#[derive(Debug, Clone, PartialEq)]
pub struct Member {
    pub voter: VoterId,
    /// Highest `metadata.version` it supports. None: it did not answer.
    pub highest_version: Option<u16>,
    /// The whole answer; empty if there was none.
    pub description: MemberDescription,
}

/// The highest `metadata.version` in a description. Releases that do not send this field support only version 1.
fn highest(description: &MemberDescription) -> Option<u16> {
    u16::try_from(description.max_metadata_version).ok().map(|version| version.max(1))
}

/// A member's stage. Releases that do not send a stage vote as soon as they start.
pub(super) fn stage(description: &MemberDescription) -> Stage {
    match description.stage() {
        MemberStage::Blank => Stage::Blank,
        MemberStage::Forming => Stage::Forming,
        MemberStage::Voting | MemberStage::Unspecified => Stage::Voting,
    }
}

fn wire(stage: Stage) -> MemberStage {
    match stage {
        Stage::Blank => MemberStage::Blank,
        Stage::Forming => MemberStage::Forming,
        Stage::Voting => MemberStage::Voting,
    }
}

impl Quorum {
    /// Registers the certificates whose upcoming expiry this member reports in its description.
    pub(crate) fn report_expiry_of(&self, certificates: &Arc<Credentials>) {
        self.certificates.get_or_init(|| Arc::clone(certificates));
    }

    /// The free space and the size of this member's disk, in bytes.
    pub(crate) fn disk_space(&self) -> (u64, u64) {
        self.resource_usage.disk()
    }

    pub(super) fn description(&self) -> MemberDescription {
        if machine::simulated().is_none() {
            self.resource_usage.count_descriptors();
        }
        let ((disk_free_bytes, disk_total_bytes), open) =
            (self.resource_usage.disk(), self.resource_usage.descriptors());
        let report = NodeReport {
            wall_clock_ms: clock::wall(),
            disk_free_bytes,
            disk_total_bytes,
            disk_full: self.is_disk_full(),
            descriptors_used: open.0,
            descriptors_allowed: open.1,
            max_inter_dc_rtt_ms: self.timers.rtt_ms,
            certificates: self.certificates.get().map(|set| set.expiry_report()).unwrap_or_default(),
            ..NodeReport::default()
        };
        // A member with log entries belongs to a cluster that has already formed.
        let begun = self.raft.metrics().borrow_watched().last_log_index.is_some();
        let stage = if begun { Stage::Voting } else { self.state.stage() };
        let directory = convert::uuid_bytes(self.me.directory);
        MemberDescription {
            min_metadata_version: METADATA_VERSION_MIN.into(),
            max_metadata_version: METADATA_VERSION_MAX.into(),
            report: Some(report),
            stage: wire(stage).into(),
            directory,
        }
    }

    /// Asks all voters and learners for their descriptions, in parallel.
    pub async fn members(&self, deadline: Duration) -> Vec<Member> {
        let status = self.status();
        let members = status.voters.into_iter().chain(status.learners);
        join_all(members.map(|member| async move {
            let description = if member.voter == self.me {
                Some(self.description())
            } else {
                self.peers.ask(member.voter, &member.node, Call::Describe, Bytes::new(), deadline).await.ok()
            };
            let highest_version = description.as_ref().and_then(highest);
            Member { voter: member.voter, highest_version, description: description.unwrap_or_default() }
        }))
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_that_names_no_version_supports_the_first_one() {
        let named = MemberDescription { max_metadata_version: 7, ..MemberDescription::default() };
        assert_eq!(highest(&named), Some(7));
        assert_eq!(highest(&MemberDescription::default()), Some(1));
    }

    #[test]
    fn a_release_that_names_no_stage_votes() {
        assert_eq!(stage(&MemberDescription::default()), Stage::Voting);
        for known in [Stage::Blank, Stage::Forming, Stage::Voting] {
            assert_eq!(stage(&MemberDescription { stage: wire(known).into(), ..MemberDescription::default() }), known);
        }
    }
}
