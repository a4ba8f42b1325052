//! What a broker measures about itself and sends with its heartbeats: whether it is well, and how large and busy its partitions are.
//!
//! A broker only measures. The controller compares the brokers with each other and decides, because one broker cannot tell its own fault
//! from one that all brokers share. A wrong or missing report can delay a decision, but never makes one unsafe.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::ids::{BrokerId, Millis, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// How well a broker's disk, shards and replication work. The default describes a broker that is well, or that does not report.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Vitals {
    /// Age of the oldest write or sync that has not finished. 0 if there is none.
    pub disk_stall_ms: Millis,
    /// How long the syncs of the last few seconds typically took. 0 if there were none.
    pub sync_ms: Millis,
    /// For how long the slowest shard has had work without making progress.
    pub shard_stall_ms: Millis,
    /// Free space on the disk.
    pub disk_free_bytes: u64,
    /// Size of the disk. 0 if it is not known.
    pub disk_total_bytes: u64,
    /// The disk is so full that the broker refuses records from producers.
    pub is_disk_full: bool,
    /// The brokers that this one should replicate with, as leader or as follower, but has not heard from, each with the length of the
    /// silence.
    pub unreachable: BTreeMap<BrokerId, Millis>,
    /// A controller has found its links slow, and they have passed no test since.
    pub has_slow_links: bool,
}

/// What the active controller asks of a broker that gives way because of slow links.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SlowLinkOrder {
    /// The partitions in which it takes no records with `acks=0` or `acks=1`, so that a follower can catch up and take over.
    pub draining: BTreeSet<TopicPartition>,
    /// The bytes per second that it would now have to send to each follower if it had its leaderships.
    pub traffic: BTreeMap<BrokerId, u64>,
    /// It has waited long enough, and leads again once its links pass a test.
    pub is_test_due: bool,
}

/// The size and traffic of one replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    /// Size of its log on disk.
    pub size_bytes: u64,
    /// Bytes appended to it per second, averaged over about a minute.
    pub in_bytes_per_second: u64,
    /// Bytes that consumers read from it per second, likewise.
    pub out_bytes_per_second: u64,
}
