//! What the active controller knows about the nodes, as input for the health verdict. After a failover, the new active
//! controller collects it again.

use super::incarnations::{Incarnations, SetAside};
use super::links::LinksHeard;
use super::partitions::PartitionProblems;
use crate::decide::membership::avoidance::Unwell;
use crate::decide::membership::brokers::why_fenced;
use crate::decide::membership::standing::Standing;
use crate::decide::sessions::{BackupHeard, Sessions};
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::timers::Timers;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Clone, Default)]
pub(crate) struct Reports {
    /// Since when this controller is active. All times are monotonic, in ms.
    pub(crate) active_since: Millis,
    pub(crate) timers: Timers,
    /// The exception: the time of the verdict by the clocks of all nodes, in ms since 1970.
    pub(crate) wall_ms: Millis,
    /// Every voter, this controller included.
    pub(crate) controllers: Vec<ControllerReport>,
    /// A change of voters is not complete.
    pub(crate) joint: bool,
    pub(crate) incarnations: Incarnations,
    /// Data centres whose loss would stop the controllers, each with the reason.
    pub(crate) critical_data_centres: Vec<(String, String)>,
    /// The repairs that the balancer's latest plan could not make.
    pub(crate) stuck_repairs: Vec<crate::decide::balance::Stuck>,
    /// How many observers are missing because no disk has room for them.
    pub(crate) observers_without_room: usize,
    /// Brokers that have sent a heartbeat to this controller, and fenced ones.
    pub(crate) brokers: BTreeMap<BrokerId, BrokerReport>,
    /// Brokers whose last report had set-aside records, even if this process has not heard it.
    pub(crate) set_aside_on: BTreeSet<BrokerId>,
    /// Brokers whose last report this process may not have heard. They can have set-aside records without being in `set_aside_on`.
    pub(crate) unheard: BTreeSet<BrokerId>,
    /// Brokers whose vitals are bad, or were a short while ago.
    pub(crate) unwell: Vec<Unwell>,
    /// The judgement of the brokers by which moves end or wait.
    pub(crate) standing: Standing,
    pub(crate) links: LinksHeard,
    pub(crate) backup: BackupHeard,
    /// Problems with partitions and drains in the same image.
    pub(crate) problems: Arc<PartitionProblems>,
}

impl Reports {
    /// The part that the sessions know.
    pub(crate) fn of_sessions(image: &MetadataImage, sessions: &Sessions, now: Millis) -> Self {
        // Others have not sent a heartbeat to this controller yet.
        let known = image.brokers.iter().filter(|b| b.is_fenced() || sessions.contact(b.id, b.epoch).is_some());
        let brokers = known.map(|broker| {
            let why = if broker.is_fenced() { why_fenced(image, sessions, broker, now) } else { Vec::new() };
            (broker.id, BrokerReport { why, lags: sessions.is_lagging(broker, now), condition: Condition::default() })
        });
        Self {
            active_since: sessions.active_since().unwrap_or(now),
            observers_without_room: sessions.observers_without_room(),
            brokers: brokers.collect(),
            unwell: sessions.unwell(),
            standing: sessions.standing().clone(),
            backup: sessions.backup.clone(),
            ..Self::default()
        }
    }
}

/// A voter as the active controller sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ControllerReport {
    pub(crate) id: u32,
    pub(crate) host: String,
    pub(crate) active: bool,
    /// When it last answered the active controller. None: not since the takeover.
    pub(crate) heard: Option<Millis>,
    /// How many committed entries it lacks, if known.
    pub(crate) lag: Option<u64>,
    /// If a failover has sealed it, the data centre that was taken for lost, as `region/dc`.
    pub(crate) sealed_for: Option<String>,
    pub(crate) condition: Condition,
}

/// A broker as its heartbeats show it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct BrokerReport {
    /// If the broker is fenced, the reasons why it cannot be unfenced yet.
    pub(crate) why: Vec<String>,
    /// The broker has not applied recent metadata.
    pub(crate) lags: bool,
    pub(crate) condition: Condition,
}

/// What a node reports about its own condition. A field is None if the node does not report it, for example because it
/// runs an older release.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Condition {
    /// Its wall clock minus that of the active controller, in ms, when its report arrived.
    pub(crate) clock_ahead_ms: Option<i64>,
    /// The file system with its data directory.
    pub(crate) disk: Option<Disk>,
    /// When that disk will be full. None if it is not filling.
    pub(crate) disk_full_in_ms: Option<Millis>,
    pub(crate) descriptors: Option<Descriptors>,
    /// Its `max.inter.dc.rtt.ms`.
    pub(crate) rtt_ms: Option<Millis>,
    /// How many partitions led by the broker have a transaction that has been open for longer than the maximum timeout.
    pub(crate) stalled_transactions: u64,
    /// Acknowledged records that a broker has set aside, and that nobody has dismissed.
    pub(crate) set_aside: Option<SetAside>,
    /// Records that a broker has truncated lately without knowing whether they were acknowledged.
    pub(crate) recent_tails: Option<SetAside>,
    /// What it knows of those records, and of its compacted logs.
    pub(crate) log_notices: Vec<super::LogNotice>,
    /// Its certificates and CAs that have expired, or expire soon.
    pub(crate) certificates: Vec<Certificate>,
    /// Why a broker that accepts tokens has no keys to check them with.
    pub(crate) token_keys_error: Option<String>,
    /// Where its logs are damaged.
    pub(crate) unmended_damage: Option<String>,
    /// Those of the places that are in partitions which it leads.
    pub(crate) unreadable_records: Option<String>,
}

/// A certificate that a node presents, or a CA that it trusts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Certificate {
    /// Where it is used: `node`, `client` or `listener.NAME`.
    pub(crate) set: String,
    pub(crate) is_trusted_ca: bool,
    pub(crate) subject: String,
    /// The date at which it expires, as messages show it.
    pub(crate) expiry: String,
    /// Time until the certificate expires, by the node's clock. Negative once it has expired.
    pub(crate) seconds_left: i64,
    pub(crate) lifetime_seconds: i64,
}

/// Disk space, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Disk {
    pub(crate) free: u64,
    /// Total space. 0: unknown.
    pub(crate) total: u64,
    /// The disk is so full that the node refuses writes.
    pub(crate) full: bool,
}

/// File descriptors of a process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Descriptors {
    /// Open descriptors.
    pub(crate) used: u64,
    /// The most that it may open.
    pub(crate) allowed: u64,
}
