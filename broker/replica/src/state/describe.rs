//! A replica's state for people and metrics.

use super::leader::Leadership;
use super::positions::Follower;
use super::{Replica, Role, RoleName};
use crate::producers::StoredBatch;
use protocol::error::ErrorCode;
use protocol::ids::{BrokerId, LeaderEpoch, Millis};
use protocol::metadata::configs::FlushPolicy;
use std::collections::BTreeMap;

/// A follower as its leader knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerDescription {
    /// The follower.
    pub broker: BrokerId,
    /// (log end, durable end); None while it is not subscribed.
    pub position: Option<(u64, u64)>,
    /// Whether it is in the committed ISR.
    pub in_isr: bool,
    /// Time since it last had everything that the leader had, ms.
    pub caught_up_ms_ago: Millis,
}

/// What is missing in a leader's committed ISR.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Shortfall {
    /// The ISR lacks a replica that is neither an observer nor being added.
    pub under_replicated: bool,
    /// The ISR does not satisfy the durability rule.
    pub under_min_isr: bool,
}

/// The state of a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// Role and epoch.
    pub role: RoleName,
    /// Leader epoch of the applied image.
    pub leader_epoch: LeaderEpoch,
    /// First offset of the log.
    pub log_start: u64,
    /// Offset after the last record.
    pub log_end: u64,
    /// Offset up to which the log is on disk.
    pub durable_end: u64,
    /// The high watermark; None while a leader does not know it in its epoch.
    pub high_watermark: Option<u64>,
    /// The flush policy by which the replica counts its position.
    pub flush_policy: FlushPolicy,
    /// In order of broker ids; empty unless this replica leads.
    pub followers: Vec<FollowerDescription>,
    /// `committed`, `growing`, `shrinking` or `growing and shrinking`; empty unless this replica leads.
    pub isr_state: &'static str,
    /// Explains why something does not work or has to wait.
    pub notes: Vec<String>,
}

/// A producer with an id that has written to a partition lately, or has a transaction open there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerDescription {
    /// Its id.
    pub id: i64,
    /// Its epoch.
    pub epoch: i16,
    /// Sequence number of its last record; None if that is forgotten.
    pub last_sequence: Option<i32>,
    /// Largest timestamp of its last batch; None if that is forgotten.
    pub max_timestamp: Option<i64>,
    /// Epoch of the coordinator that ended its last transaction here.
    pub coordinator_epoch: Option<i32>,
    /// First offset of its open transaction.
    pub transaction_start: Option<u64>,
}

impl Replica {
    /// The producers in order of ids, if this replica leads.
    pub fn describe_producers(&self, now: Millis) -> Result<Vec<ProducerDescription>, ErrorCode> {
        let Role::Leader(_) = &self.role else { return Err(self.not_leading()) };
        let describe = |batch: &StoredBatch| ProducerDescription {
            id: batch.sequence.producer,
            epoch: batch.sequence.epoch,
            last_sequence: Some(batch.sequence.last),
            max_timestamp: Some(batch.sequence.max_timestamp),
            coordinator_epoch: None,
            transaction_start: None,
        };
        let producers = &self.own.producers;
        let mut found: BTreeMap<_, _> =
            producers.last_batches(now).map(|batch| (batch.sequence.producer, describe(batch))).collect();
        for (id, known) in producers.transactions().producers() {
            // List an open transaction however long its producer has been silent, because it blocks readers.
            if known.open.is_none() && !found.contains_key(&id) {
                continue;
            }
            let described = found.entry(id).or_insert(ProducerDescription {
                id,
                epoch: known.epoch,
                last_sequence: None,
                max_timestamp: None,
                coordinator_epoch: None,
                transaction_start: None,
            });
            described.epoch = described.epoch.max(known.epoch);
            described.coordinator_epoch = known.last.map(|last| last.marker.coordinator_epoch);
            described.transaction_start = known.open;
        }
        Ok(found.into_values().collect())
    }

    /// Where the oldest open transaction begins, if this replica leads and it is for this cluster to end it.
    pub fn first_open_transaction(&self) -> Option<u64> {
        match &self.role {
            Role::Leader(_) if self.own.foreign.takes_writes() => self.own.producers.transactions().first_open(),
            _ => None,
        }
    }

    /// What is missing in the committed ISR; nothing unless this replica leads.
    pub fn shortfall(&self) -> Shortfall {
        let Role::Leader(leadership) = &self.role else { return Shortfall::default() };
        let (view, committed) = (&leadership.view, leadership.isr.committed());
        let missing = |id: &BrokerId| !committed.contains(id) && !view.adding.contains(id);
        Shortfall {
            under_replicated: view.members.iter().any(|(id, m)| m.can_join_isr && missing(id)),
            under_min_isr: !view.satisfies(committed),
        }
    }

    /// The state of this replica.
    pub fn describe(&self, now: Millis) -> Description {
        let wire = self.wire_state();
        let (followers, isr_state) = match &self.role {
            Role::Leader(leadership) => (self.describe_followers(leadership, now), leadership.isr.state()),
            _ => (Vec::new(), ""),
        };
        Description {
            role: self.role(),
            leader_epoch: wire.leader_epoch,
            log_start: wire.log_start,
            log_end: self.own.log.end,
            durable_end: self.own.log.durable_end(),
            high_watermark: wire.high_watermark,
            flush_policy: self.own.log.flush_policy(),
            notes: self.notes(&followers),
            followers,
            isr_state,
        }
    }

    fn describe_followers(&self, leadership: &Leadership, now: Millis) -> Vec<FollowerDescription> {
        let (committed, synced_only) = (leadership.isr.committed(), leadership.synced_only());
        let follower = |(broker, f): (BrokerId, &Follower)| FollowerDescription {
            broker,
            position: f.reported.map(|reported| (reported.log_end, reported.durable_end)),
            in_isr: committed.contains(&broker),
            caught_up_ms_ago: match f.is_caught_up(synced_only, self.own.log.end) {
                true => 0,
                false => now.saturating_sub(f.caught_up_at),
            },
        };
        leadership.positions.iter().map(follower).collect()
    }

    fn notes(&self, followers: &[FollowerDescription]) -> Vec<String> {
        let mut notes = Vec::new();
        match &self.role {
            Role::Idle => notes.push("this broker has no replica of the partition, or is not registered yet".into()),
            Role::Leaderless(_) => notes.push("the partition has no leader".into()),
            Role::Resigned(view) => notes.push(format!(
                "named as leader in epoch {}, which this process may not lead: a new leader epoch is needed",
                view.leader_epoch
            )),
            Role::Rebuilding(_) => {
                notes.push("its producers are unknown until a damaged batch is mended, so it has no role".to_owned());
            }
            Role::Rewinding(_) => {
                notes.push("the log is being rewound, which needs some room on the disk".into());
            }
            Role::Follower(_) => {}
            Role::Leader(leadership) => {
                if leadership.known_high_watermark(&self.own).is_none() {
                    let start = leadership.epoch_start;
                    notes.push(format!("high watermark not known until the ISR has reached offset {start}"));
                }
                for f in followers.iter().filter(|f| f.in_isr && f.position.is_none()) {
                    notes.push(format!("broker {} is in the ISR but not subscribed: acks=all waits for it", f.broker));
                }
            }
        }
        if self.shortfall().under_min_isr {
            notes.push("the ISR does not satisfy the durability rule: acks=all is refused".into());
        }
        if self.own.foreign.log.is_waiting {
            notes.push("a failover has gone on without this partition: it serves nobody until it has followed".into());
        }
        if self.own.log.damaged {
            notes.push("part of this log was damaged".into());
        }
        notes
    }
}
