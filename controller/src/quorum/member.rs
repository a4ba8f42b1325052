//! One member of the metadata quorum: the state that the other files of this folder share, its timers, and its view of
//! the quorum.

use super::fresh::Freshness;
use super::guard::{DcVerdict, verdicts};
use super::log_store::LogStore;
use super::network::Factory;
use super::state_machine::StateMachine;
use super::types::{Lead, TypeConfig, VoterId, VoterNode};
use super::voter_state::VoterState;
use crate::feed::Feed;
use log::resource_usage::ResourceUsage;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Instant as _, Raft};
use parking_lot::Mutex;
use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;
use protocol::timers::Timers;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use transport::machine::Worker;
use transport::tls::Credentials;

/// Another member, or this one, as this member sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterStatus {
    pub voter: VoterId,
    pub node: VoterNode,
    /// Last index that is known to be durable on that member. For other members, only the leader knows it.
    pub matched: Option<u64>,
    /// Time since the leader sent the last message that this member acknowledged; only the leader knows.
    pub silent: Option<Duration>,
}

/// The state of the quorum as seen from one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumStatus {
    pub lead: Lead,
    pub term: u64,
    /// Last index in the log.
    pub last_index: Option<u64>,
    /// Committed index as known here.
    pub committed: Option<u64>,
    pub applied: Option<u64>,
    /// Last index in the newest snapshot.
    pub snapshot: Option<u64>,
    /// Index up to which entries were purged.
    pub purged: Option<u64>,
    /// Time since a majority last acknowledged this node as leader, from [`Quorum::quorum_ack_age`].
    pub quorum_ack_age: Option<Duration>,
    /// Voters; during a change, those of the new set.
    pub voters: Vec<VoterStatus>,
    /// Members without a vote, and voters that are being removed.
    pub learners: Vec<VoterStatus>,
    /// A change of the voters is half done: the old set and the new one both vote.
    pub joint: bool,
    /// What the loss of each data centre would do.
    pub verdicts: Vec<DcVerdict>,
}

/// One member of the metadata quorum. Share it in an `Arc`.
pub struct Quorum {
    pub(super) me: VoterId,
    pub(super) raft: Raft<TypeConfig, StateMachine>,
    pub(super) feed: Arc<Feed>,
    pub(super) store: LogStore,
    pub(super) state: Arc<VoterState>,
    pub(super) flusher: Mutex<Option<Worker>>,
    pub(super) timers: Timers,
    /// The smallest `max.inter.dc.rtt.ms` of any member, set by [`Quorum::use_least_rtt`].
    pub(super) least_rtt_ms: AtomicU64,
    pub(super) started: Instant,
    /// Arrival time of the last message that Raft accepted from a leader.
    pub(super) heard_leader: Mutex<Option<Instant>>,
    pub(super) lead: watch::Receiver<Lead>,
    /// Held while the voters are changed.
    pub(super) changing: Arc<tokio::sync::Mutex<()>>,
    /// Bytes of batches applied since the last snapshot.
    pub(super) applied_bytes: Arc<AtomicU64>,
    pub(super) stopping: CancellationToken,
    pub(super) disk_full: AtomicBool,
    pub(super) refuses_writes: AtomicBool,
    pub(super) resource_usage: ResourceUsage,
    /// The certificates whose expiry this member reports, set by [`Quorum::report_expiry_of`].
    pub(super) certificates: OnceLock<Arc<Credentials>>,
    pub(super) freshness: Freshness,
    /// The ids of the controllers that voted before a failover. They may come back without an operator.
    pub(super) awaited: Mutex<BTreeSet<u32>>,
    pub(super) peers: Factory,
    pub(super) tasks: Mutex<JoinSet<()>>,
}

impl Quorum {
    /// This voter.
    pub fn me(&self) -> VoterId {
        self.me
    }

    /// Who leads, as known here.
    pub fn lead(&self) -> watch::Receiver<Lead> {
        self.lead.clone()
    }

    /// Image and batches as applied here.
    pub fn feed(&self) -> &Arc<Feed> {
        &self.feed
    }

    /// The committed image as applied here.
    pub fn committed(&self) -> Arc<MetadataImage> {
        self.feed.image()
    }

    /// Whether so little space is left that this member writes only what helps to free some.
    pub fn refuses_writes(&self) -> bool {
        self.refuses_writes.load(Ordering::SeqCst)
    }

    /// Whether free disk space is below the limit: this member then hands leadership over if another can lead.
    pub fn is_disk_full(&self) -> bool {
        self.disk_full.load(Ordering::SeqCst)
    }

    /// Whether this member started less than one maximum election timeout ago.
    pub(super) fn just_started(&self) -> bool {
        self.started.elapsed() < Duration::from_millis(self.timers.election_max_ms)
    }

    /// Notes that Raft accepted a leader's message, which arrived at `arrived`.
    pub(super) fn hear_leader(&self, arrived: Instant) {
        let mut heard = self.heard_leader.lock();
        *heard = (*heard).max(Some(arrived));
    }

    /// Time since Raft last accepted a leader's message.
    pub(crate) fn leader_heard_ago(&self) -> Option<Duration> {
        self.heard_leader.lock().map(|heard| heard.elapsed())
    }

    /// Sets the smallest `max.inter.dc.rtt.ms` of any member. If it is below this node's own value, the node derives
    /// its timers from it while it leads. The member with the smallest value has the shortest election timeout, so the
    /// leader has to send heartbeats often enough for that member, and must not rely on its lease for longer than that
    /// timeout.
    pub fn use_least_rtt(&self, rtt_ms: Millis) {
        self.least_rtt_ms.store(rtt_ms.min(self.timers.rtt_ms), Ordering::SeqCst);
    }

    /// The timers that this node uses while it leads.
    pub fn timers_to_lead(&self) -> Timers {
        Timers::from_rtt(self.least_rtt_ms.load(Ordering::SeqCst))
    }

    /// Time since this node sent the last message that a majority of the voters acknowledged. None if the node does not
    /// lead in `term`, is no longer a voter, is handing leadership over, or has been suspended since then. Zero if it
    /// is the only voter, which needs no acknowledgement.
    pub fn quorum_ack_age(&self, term: u64) -> Option<Duration> {
        self.freshness.ack_age(self.me, &self.raft.metrics(), term)
    }

    /// Whether no other node can lead: this one leads in `term`, and a majority acknowledged that less than the minimum election
    /// timeout ago.
    pub fn is_fresh(&self, term: u64) -> bool {
        self.quorum_ack_age(term).is_some_and(|age| age < Duration::from_millis(self.timers_to_lead().election_min_ms))
    }

    pub fn status(&self) -> QuorumStatus {
        let receiver = self.raft.metrics();
        let metrics = receiver.borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let configs = membership.get_joint_config();
        let matched = |voter: &VoterId| metrics.replication.as_ref()?.get(voter)?.map(|id| id.index);
        let silent =
            |voter: &VoterId| metrics.heartbeat.as_ref()?.get(voter)?.map(|heard| heard.into_inner().elapsed());
        let members = membership.nodes().map(|(voter, node)| {
            let matched = if *voter == self.me { metrics.last_log_index } else { matched(voter) };
            VoterStatus { voter: *voter, node: node.clone(), matched, silent: silent(voter) }
        });
        let votes = |member: &VoterStatus| configs.last().is_some_and(|voters| voters.contains(&member.voter));
        let (voters, learners): (Vec<_>, Vec<_>) = members.partition(votes);
        QuorumStatus {
            lead: self.lead.borrow().clone(),
            term: metrics.current_term,
            last_index: metrics.last_log_index,
            committed: metrics.cluster_committed.map(|id| id.index),
            applied: metrics.last_applied.map(|id| id.index),
            snapshot: metrics.snapshot.map(|id| id.index),
            purged: metrics.purged.map(|id| id.index),
            quorum_ack_age: self.quorum_ack_age(metrics.current_term),
            verdicts: verdicts(voters.iter().map(|v| &v.node.locality)),
            voters,
            learners,
            joint: configs.len() > 1,
        }
    }
}
