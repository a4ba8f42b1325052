//! The [former log](super::former) of a copy that was found damaged. It waits among the strays, under a name that has its agreement and ends
//! in `.former`. One rename later makes it a [moved log](super::moved_logs) or an ordinary stray.
//!
//! Invariant: it is not compared while this broker copies from a leader. One that has its records would end the report, and could be lost next.

use log::LogError;
use log::data_dir::DataDir;
use protocol::ids::{LeaderEpoch, TopicPartition};
use std::path::{Path, PathBuf};

use super::former::{self, Agreement, rename_dir, sync_dir};
use super::set_aside::{self, acknowledged_dir};

const WAITING: &str = ".former";

#[derive(Debug)]
pub(crate) struct Orphan {
    pub(crate) at: TopicPartition,
    pub(crate) agreement: Agreement,
    path: PathBuf,
}

impl Orphan {
    /// None unless this stray is one.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let name = path.file_name()?.to_str()?.strip_suffix(WAITING)?;
        let (at, offsets) = set_aside::parse(name)?;
        let epoch = LeaderEpoch(name.rsplit_once('.')?.1.parse().ok()?);
        Some(Self { at, agreement: Agreement { epoch, offsets }, path: path.to_owned() })
    }

    /// Moves the former log, if there is one, out of the directory of a damaged log. Durable on return. One that is claimed goes to its
    /// final place at once.
    pub(super) fn detach(data: &DataDir, at: TopicPartition, damaged: &Path) -> Result<Option<Self>, LogError> {
        let Some(path) = log::inspect::former(&**data.storage(), damaged)? else { return Ok(None) };
        let (aside, offsets, kind) = match former::destination(data, at, damaged, &path)? {
            Some(claimed) => claimed,
            None => match Agreement::read(data, damaged, &path)? {
                Some(Agreement { epoch, offsets }) => (data.strays_dir(), offsets, format!(".{}{WAITING}", epoch.0)),
                None => return Ok(None),
            },
        };
        let to = rename_dir(data, at, &path, &aside, &offsets, &kind)?;
        sync_dir(data, &aside)?;
        sync_dir(data, damaged)?;
        Ok(Self::of(&to))
    }

    /// Moves it to its final place. With a `kind`, health reports it. If a power failure undoes that, it is judged again.
    pub(crate) fn settle(&self, data: &DataDir, kind: Option<&str>) -> Result<(), LogError> {
        let is_reported = kind.is_some();
        let aside = if is_reported { acknowledged_dir(data) } else { data.strays_dir() };
        let to = rename_dir(data, self.at, &self.path, &aside, &self.agreement.offsets, kind.unwrap_or_default())?;
        sync_dir(data, &aside)?;
        sync_dir(data, &data.strays_dir())?;
        let verdict = if is_reported { "may lack" } else { "does not need" };
        tracing::warn!(partition = %self.at, to = %to.display(), "the cluster {verdict} the records of an old log whose copy was damaged");
        Ok(())
    }
}
