//! The configuration of a controller: its keys, defaults and ranges. The program gathers the values from files, the environment and
//! arguments.

use crate::limits::{RAFT_SEGMENT_BYTES_DEFAULT, RAFT_SEGMENT_BYTES_MAX, RAFT_SEGMENT_BYTES_MIN};
use crate::limits::{SCRUB_INTERVAL_MS_DEFAULT, SCRUB_INTERVAL_MS_MAX, SCRUB_INTERVAL_MS_MIN};
use crate::limits::{SNAPSHOT_EVERY_DEFAULT, SNAPSHOT_EVERY_MAX, SNAPSHOT_EVERY_MIN, VOTERS_MAX};
use crate::quorum::{VoterId, VoterNode, VoterSpec};
use protocol::identity::NodeRole;
use protocol::ids::ControllerId;
use protocol::limits::RTT_MS_DEFAULT;
use protocol::locality::Locality;
use protocol::metadata::record::Endpoint;
use protocol::timers::Timers;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;
use transport::config::{ConfigError, Values, endpoint};
use transport::tls::Files;

/// Every key, in the order of the documentation.
pub const KEYS: &[&str] = &[
    "node.id",
    "node.locality",
    "data.dir",
    "listen",
    "advertise",
    "metrics.listen",
    "tls.ca",
    "tls.cert",
    "tls.key",
    "tls.min.version",
    "tls.mode",
    "max.inter.dc.rtt.ms",
    "voters",
    "snapshot.every",
    "raft.segment.bytes",
    "scrub.interval.ms",
    "storage",
    "log.format",
    "log.level",
];

/// A controller's checked configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The controller's id, from 1.
    pub node_id: ControllerId,
    /// Region, data centre and rack.
    pub locality: Locality,
    /// Its formatted data directory.
    pub data_dir: PathBuf,
    /// Bind address of the gRPC listener.
    pub listen: String,
    /// The address that `format` and other commands record for this voter. Other nodes dial the address in the current membership instead.
    pub advertise: Option<Endpoint>,
    /// Bind address of the HTTP listener.
    pub metrics_listen: String,
    /// Certificate files for all connections; None = plain text.
    pub tls: Option<Files>,
    /// Timers, from `max.inter.dc.rtt.ms`.
    pub timers: Timers,
    /// Addresses of voters that override those in the membership.
    pub voters: Vec<VoterSpec>,
    /// Entries between snapshots.
    pub snapshot_every: u64,
    /// Size of a Raft log segment.
    pub raft_segment_bytes: u64,
    /// Time between two checks of vote, log and snapshot for damage.
    pub scrub_every: Duration,
    /// Unsynced bytes stay in memory, so that killing the process has the effect of a power loss. Test builds only.
    pub power_loss: bool,
}

impl Config {
    /// Checks values by key. Items of lists are separated by commas.
    pub fn from_flat(values: BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let values = Values::new(NodeRole::Controller, KEYS, values)?;
        let rtt = values.number("max.inter.dc.rtt.ms", 0..=u64::MAX, RTT_MS_DEFAULT)?;
        let timers =
            Timers::checked(rtt).map_err(|e| ConfigError::invalid("max.inter.dc.rtt.ms", &e.value, e.limit.clone()))?;
        let segments = RAFT_SEGMENT_BYTES_MIN..=RAFT_SEGMENT_BYTES_MAX;
        let scrubs = SCRUB_INTERVAL_MS_MIN..=SCRUB_INTERVAL_MS_MAX;
        let scrub_ms = values.number("scrub.interval.ms", scrubs, SCRUB_INTERVAL_MS_DEFAULT)?;
        let snapshots = SNAPSHOT_EVERY_MIN..=SNAPSHOT_EVERY_MAX;
        Ok(Self {
            node_id: ControllerId(values.node_id("the controller's number, from 1")?),
            locality: values.locality()?,
            data_dir: values.data_dir()?,
            listen: values.listen("listen")?,
            advertise: values.advertised("advertise")?,
            metrics_listen: values.listen("metrics.listen")?,
            tls: values.node_tls()?,
            timers,
            voters: voters(values.get("voters").unwrap_or_default())?,
            snapshot_every: values.number("snapshot.every", snapshots, SNAPSHOT_EVERY_DEFAULT)?,
            raft_segment_bytes: values.number("raft.segment.bytes", segments, RAFT_SEGMENT_BYTES_DEFAULT)?,
            scrub_every: Duration::from_millis(scrub_ms),
            power_loss: values.power_loss()?,
        })
    }
}

fn voters(list: &str) -> Result<Vec<VoterSpec>, ConfigError> {
    let items = list.split(',').map(str::trim).filter(|s| !s.is_empty());
    let voters = items.map(str::parse).collect::<Result<Vec<VoterSpec>, _>>()?;
    if voters.len() > VOTERS_MAX {
        return Err(ConfigError::invalid("voters", list, format!("at most {VOTERS_MAX}")));
    }
    Ok(voters)
}

/// `ID@HOST:PORT@region/dc/rack#DIRECTORY-UUID`, as in `voters` and `format`.
impl FromStr for VoterSpec {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let form = || ConfigError::invalid("voters", text, "ID@HOST:PORT@region/dc/rack#DIRECTORY-UUID");
        let (head, directory) = text.rsplit_once('#').ok_or_else(form)?;
        let mut parts = head.splitn(3, '@');
        let (Some(id), Some(address), Some(locality)) = (parts.next(), parts.next(), parts.next()) else {
            return Err(form());
        };
        let id: u32 = id.parse().ok().filter(|id| *id > 0).ok_or_else(form)?;
        let directory = directory.parse().map_err(|_| form())?;
        let Endpoint { host, port } = endpoint("voters", address, 1)?;
        let locality = locality.parse::<Locality>().map_err(|e| ConfigError::invalid("voters", text, e.to_string()))?;
        let node = VoterNode { host, port, locality: locality.to_string() };
        Ok(Self { voter: VoterId { id, directory }, node })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOTER: &str = "2@host:9000@eu/dc2/r1#01234567-89ab-cdef-0123-456789abcdef";

    fn config(extra: &[(&str, &str)]) -> Result<Config, ConfigError> {
        let base = [
            ("node.id", "3"),
            ("node.locality", "eu/a/r1"),
            ("data.dir", "/d"),
            ("listen", "127.0.0.1:0"),
            ("metrics.listen", "127.0.0.1:0"),
        ];
        Config::from_flat(base.iter().chain(extra).map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect())
    }

    #[test]
    fn the_required_keys_are_enough() {
        let config = config(&[("voters", VOTER)]).expect("the base map is complete");
        assert_eq!(config.node_id, ControllerId(3));
        assert_eq!(config.timers, Timers::default());
        assert_eq!(config.snapshot_every, SNAPSHOT_EVERY_DEFAULT);
        assert_eq!(config.voters[0].voter.id, 2);
        assert_eq!(config.voters[0].node.to_string(), "host:9000 in eu/dc2/r1");
    }

    #[test]
    fn errors_name_key_value_and_limit() {
        for (key, value) in [
            ("voters", "1@host:1"),
            ("voters", "0@host:1@a/b/c#01234567-89ab-cdef-0123-456789abcdef"),
            ("advertise", "host:0"),
            ("listen", "9092"),
            ("max.inter.dc.rtt.ms", "0"),
            ("max.inter.dc.rtt.ms", "x"),
            ("snapshot.every", "1"),
            ("raft.segment.bytes", "10"),
            ("scrub.interval.ms", "1"),
        ] {
            let error = config(&[(key, value)]).expect_err("the value is out of range").to_string();
            assert!(error.contains(key) && error.contains("allowed"), "{error}");
        }
        let error = config(&[("node.idd", "1")]).expect_err("a typo").to_string();
        assert!(error.contains("node.idd") && error.contains("snapshot.every"), "all keys are listed: {error}");
        let error = Config::from_flat(BTreeMap::new()).expect_err("nothing is given");
        assert!(matches!(error, ConfigError::Missing { key: "node.id", .. }), "{error}");
    }
}
