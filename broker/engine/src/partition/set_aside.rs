//! Records that a recovery or an old disk has overruled: the ends of logs, and whole logs that the new incarnation never knew, has moved
//! away, or cannot compare with its own. Those that may have been committed go to `strays/acknowledged/`, and are reported for as long as
//! they are there. Dismissing them moves them to `strays/tails/`. So it is with the diverged records that a link's resync
//! rewinds. Any other tail of this cluster's own records goes to `strays/tails/` at once, with the day in its name, and is reported
//! as a recent tail for a while. So none is truncated without a copy and a report.

use log::data_dir::{DataDir, parse_partition};
use log::storage::{Shortage, create_dir_durably};
use log::{EpochStart, LogError};
use parking_lot::Mutex;
use protocol::ids::{LeaderEpoch, TopicId, TopicPartition};
use protocol::metadata::recovery::is_across_recovery;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::Partition;
use super::damaged_logs::Losses;
use super::strays::{self, Tail};
use crate::limits::RECENT_TAIL_DAYS;

const DAY_MS: i64 = 86_400_000;
/// Precedes the number of days since 1970 in the name of a tail.
const DAY_PREFIX: &str = "day-";
/// End the names of logs that are still to be [compared](super::moved_logs).
pub(crate) const MOVED: &str = ".moved";
pub(crate) const DAMAGED: &str = ".damaged";
/// Ends the name of an [unconfirmed](super::unconfirmed) log that was moved away. It has the label [`Label::Uncompared`].
pub(crate) const INCOMPARABLE: &str = ".uncompared.partition";
/// The same for one that is damaged.
pub(crate) const DAMAGED_INCOMPARABLE: &str = ".damaged.uncompared.partition";
/// Ends the name of a log whose topic was purged before it was compared.
pub(crate) const PURGED: &str = ".purged";
/// Ends the name of a [last write](super::last_writes).
pub(crate) const TORN: &str = ".torn";
/// Precedes a number in the name of a file that has made way for another copy of the same offsets.
pub(super) const EARLIER_PREFIX: &str = "earlier-";

/// What a name says about its records. A page stores it, so the order of the variants is fixed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) enum Label {
    None,
    /// They raise no alarm, and were set aside on this day.
    Day(i64),
    /// The cluster may have any of them.
    Uncompared,
}

impl Label {
    pub(crate) fn today(wall_ms: i64) -> Self {
        Self::Day(wall_ms / DAY_MS)
    }

    pub(super) fn is_recent(self, wall_ms: i64) -> bool {
        matches!(self, Self::Day(day) if day.abs_diff(wall_ms / DAY_MS) <= RECENT_TAIL_DAYS)
    }

    /// Whether it is recent, or lies in the future.
    pub(super) fn may_be_recent(self, wall_ms: i64) -> bool {
        self.is_recent(wall_ms) || matches!(self, Self::Day(day) if day > wall_ms / DAY_MS)
    }

    pub(super) fn of(name: &str) -> Self {
        let read = |part: &str| match part {
            "uncompared" => Some(Self::Uncompared),
            _ => part.strip_prefix(DAY_PREFIX)?.parse().ok().map(Self::Day),
        };
        name.split('.').find_map(read).unwrap_or(Self::None)
    }
}

impl std::fmt::Display for Label {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::None => Ok(()),
            Self::Day(day) => write!(out, ".{DAY_PREFIX}{day}"),
            Self::Uncompared => out.write_str(".uncompared"),
        }
    }
}

/// The label for the records from `from` on, which this history of another log does not show.
pub(super) fn label_against(history: &[EpochStart], their_end: u64, from: u64) -> Label {
    let known_from = log::EpochTable::comparable(history).first().map_or(their_end, |first| first.start.min(their_end));
    if known_from <= from { Label::None } else { Label::Uncompared }
}

/// Held while reported records are dismissed or compared, since both rename them.
pub(super) static RENAMING: Mutex<()> = Mutex::new(());

impl Partition {
    /// What has to be kept before a truncation. `overruled`: the records from this offset on may include committed ones. `unsure`: the leader may
    /// never have had the records from this offset on. The log goes on at `to`.
    pub(super) fn tail_to_keep(
        &self,
        to: u64,
        overruled: Option<u64>,
        unsure: Option<u64>,
        label: Label,
        wall_ms: i64,
    ) -> Option<Tail> {
        let (now, own_from) = (self.replica.wire_state().leader_epoch, self.replica.foreign().log.own_from);
        // A foreign epoch is always far below the leader's.
        let is_recovered = |epoch: u32| {
            is_across_recovery(LeaderEpoch(epoch).max(own_from), now)
                || self.replica.foreign().may_hide_recovery(LeaderEpoch(epoch))
        };
        let epoch = self.log.epochs().last()?.epoch;
        let (from, is_reported) = match (overruled, unsure) {
            (Some(from), _) => (from, is_recovered(epoch) || !self.replica.is_given_up(from.max(to))),
            // This replica has not seen them committed. But `acks=1` may have acknowledged them, or its high watermark is out of date.
            (None, Some(from)) if is_recovered(epoch) || (from == to && epoch >= own_from.0) => (from, false),
            (None, _) => return None,
        };
        let dir = if is_reported { acknowledged_dir(&self.data) } else { strays::tails_dir(&self.data) };
        // With the epoch in its name, the file cannot replace other records that once had the same offsets.
        let label = if is_reported { label } else { Label::today(wall_ms) };
        Tail::of(&self.log, self.at, from, dir, &format!("{epoch}{label}.batches"))
    }
}

/// Moves the directory of a closed log with these offsets to the acknowledged records, and returns its new path. That takes one rename,
/// so no crash leaves it set aside without a report.
pub(crate) fn keep_log(
    data: &DataDir,
    at: TopicPartition,
    offsets: &Range<u64>,
    kind: &str,
) -> Result<PathBuf, LogError> {
    let dir = acknowledged_dir(data);
    data.set_aside_as(at.topic.0, at.partition, &dir, &free_name(data, &dir, at, offsets, kind)?)
}

/// Creates the directory `aside`, and returns a free name in it for a log with these offsets.
pub(crate) fn free_name(
    data: &DataDir,
    aside: &Path,
    at: TopicPartition,
    offsets: &Range<u64>,
    kind: &str,
) -> Result<String, LogError> {
    create_dir_durably(&**data.storage(), aside).map_err(LogError::room("create directory", aside, 0))?;
    let exists = |path: PathBuf| data.storage().exists(&path).map_err(|source| LogError::Read { path, source });
    let mut number = 0_u64;
    loop {
        let name = format!("{}-{}.{}-{}.{number}{kind}", at.topic, at.partition, offsets.start, offsets.end);
        let is_taken_here = aside == data.strays_dir() && exists(aside.join(&name))?;
        // The name has to be free for dismissing, too.
        if !is_taken_here && !exists(acknowledged_dir(data).join(&name))? && !exists(dismissed_dir(data).join(&name))? {
            return Ok(name);
        }
        number += 1;
    }
}

/// The directory of acknowledged records that nobody has dismissed.
pub fn acknowledged_dir(data: &DataDir) -> PathBuf {
    data.strays_dir().join("acknowledged")
}

/// The directory to which dismissed records move.
pub fn dismissed_dir(data: &DataDir) -> PathBuf {
    strays::tails_dir(data)
}

pub(super) fn names(data: &DataDir, dir: PathBuf) -> Result<Vec<String>, LogError> {
    match data.storage().list(&dir) {
        Ok(entries) => Ok(entries.into_iter().map(|entry| entry.name).collect()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(source) if Shortage::of(&source).is_some() => Err(LogError::room("list", &dir, 0)(source)),
        Err(source) => Err(LogError::Read { path: dir, source }),
    }
}

/// The partition and the offsets in a name `TOPIC-PARTITION.FROM-END.NUMBER.KIND`.
pub(crate) fn parse(name: &str) -> Option<(TopicPartition, Range<u64>)> {
    let mut parts = name.split('.');
    let (partition, offsets) = (parts.next()?, parts.next()?);
    let ((topic, partition), (from, end)) = (parse_partition(partition)?, offsets.split_once('-')?);
    let offsets: Range<u64> = from.parse().ok()?..end.parse().ok()?;
    (offsets.start <= offsets.end).then_some((TopicPartition { topic: TopicId(topic), partition }, offsets))
}

/// The names under which these entries were set aside. All copies of one tail have the same, so its offsets count once.
fn original_names(names: &[String]) -> BTreeSet<String> {
    let parts = names.iter().map(|name| name.split('.').filter(|part| !part.starts_with(EARLIER_PREFIX)));
    parts.map(|parts| parts.collect::<Vec<_>>().join(".")).collect()
}

/// How many offsets each partition has set aside and not dismissed.
pub fn acknowledged(data: &DataDir) -> Result<BTreeMap<TopicPartition, u64>, LogError> {
    let mut found = BTreeMap::new();
    for name in original_names(&names(data, acknowledged_dir(data))?) {
        let Some((at, offsets)) = parse(&name) else { continue };
        let losses = Losses::of(data, &name)?.filter(|losses| losses.is_done);
        *found.entry(at).or_default() += losses.map_or(offsets.end - offsets.start, |losses| losses.count());
    }
    Ok(found)
}

/// How many offsets each partition has recently truncated, apart from those that [`acknowledged`] counts. It takes the names of the
/// [recent tails](super::recent_tails).
pub fn truncated(recent: &[String]) -> BTreeMap<TopicPartition, u64> {
    let (mut found, recent) = (BTreeMap::new(), original_names(recent));
    for (at, offsets) in recent.iter().filter(|name| !name.ends_with(TORN)).filter_map(|name| parse(name)) {
        *found.entry(at).or_default() += offsets.end - offsets.start;
    }
    found
}

/// Moves the acknowledged records to the other kept tails. Durable on return.
pub fn dismiss(data: &DataDir) -> Result<(), LogError> {
    let _renaming = RENAMING.lock();
    let (storage, from, to) = (data.storage(), acknowledged_dir(data), dismissed_dir(data));
    let names = names(data, from.clone())?;
    if names.is_empty() {
        return Ok(());
    }
    create_dir_durably(&**storage, &to).map_err(LogError::room("create directory", &to, 0))?;
    for name in names {
        // Only logs get a name that is free in both directories.
        if name.ends_with(".batches") {
            strays::rename_earlier(data, &to.join(&name))?;
        }
        storage.rename(&from.join(&name), &to.join(&name)).map_err(LogError::room("rename", &from, 0))?;
    }
    [&to, &from].into_iter().try_for_each(|dir| storage.sync_dir(dir).map_err(LogError::room("sync directory", dir, 0)))
}
