//! Sets a whole log aside by renaming its segments, which needs no room. They first become the [former log](Log::former), in one atomic
//! step with the reset, and that directory then moves to the strays.
//!
//! Invariant: a former log is deleted once its replacement is in sync, unless a durable page has *claimed* it for the strays, or an
//! election or a recovery during the copy may have lost some of its records. Then it is compared like a [moved log](super::moved_logs).
//! The same holds if its replacement is found damaged; see [`super::orphans`]. One that the partition can do without is deleted earlier
//! if the disk [lacks room](super::copy_room).

use log::data_dir::DataDir;
use log::{Log, LogConfig, LogError};
use protocol::ids::{LeaderEpoch, TopicPartition};
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::set_aside::{Label, MOVED, acknowledged_dir, dismissed_dir, free_name};

/// The first offset to keep, the first to report, and the label. Another format would need another name.
const CLAIM_PAGE: &str = "former";
/// The epoch of an [`Agreement`], and the start and end of its offsets. Another format would need another name.
const AGREEMENT_PAGE: &str = "former-agreed";

/// The leader of `epoch` had these records of a former log. Any later ones were set aside before the copy began.
#[derive(Debug, Clone)]
pub(crate) struct Agreement {
    pub(crate) epoch: LeaderEpoch,
    pub(super) offsets: Range<u64>,
}

impl Agreement {
    /// Stores it for the former log that the next reset leaves.
    pub(super) fn store(&self, log: &mut Log) -> Result<(), LogError> {
        let fields = (self.epoch.0, self.offsets.start, self.offsets.end);
        log.store_durable_page(AGREEMENT_PAGE, &postcard::to_vec(&fields).expect("plain numbers always serialise"))
    }

    /// None: there is no former log, or all its records are set aside already. Without a readable page, as after an upgrade, the
    /// former log's own offsets and last epoch count.
    pub(crate) fn of(log: &Log, data: &DataDir) -> Result<Option<Self>, LogError> {
        log.former().map_or(Ok(None), |former| Self::read(data, log.dir(), &former))
    }

    pub(super) fn read(data: &DataDir, dir: &Path, former: &Path) -> Result<Option<Self>, LogError> {
        let page = match log::inspect::durable_page(data.storage(), dir, AGREEMENT_PAGE) {
            Err(error) if error.shortage().is_some() => return Err(error),
            page => page.ok().flatten(),
        };
        let (offsets, epoch) = match page.and_then(|page| postcard::from_bytes(&page).ok()) {
            Some((epoch, start, end)) => (start..end, Some(epoch)),
            // The end mark may lack the last batches, so the log is opened for its offsets.
            None => (trim(data, former, 0)?, log::inspect::extent(&**data.storage(), former)?.1),
        };
        Ok((!offsets.is_empty()).then(|| Self { epoch: LeaderEpoch(epoch.unwrap_or(0)), offsets }))
    }

    /// Moves the former log, if there still is one, to the strays. Health reports these records as this `kind`.
    pub(crate) fn report(&self, log: &mut Log, data: &DataDir, at: TopicPartition, kind: &str) -> Result<(), LogError> {
        rename(log, data, at, &acknowledged_dir(data), &self.offsets, kind)
    }
}

/// Whether the former log is kept for a copy, and not left by an interrupted rewind.
pub(super) fn is_kept_for_copy(log: &Log, data: &DataDir) -> bool {
    log::inspect::durable_page(data.storage(), log.dir(), AGREEMENT_PAGE).is_ok_and(|page| page.is_some())
}

/// Whether the former log goes to the strays. As in [`destination`], an unreadable page counts as a claim.
pub(crate) fn is_claimed(log: &Log, data: &DataDir) -> bool {
    !matches!(log::inspect::durable_page(data.storage(), log.dir(), CLAIM_PAGE), Ok(None))
}

/// Claims the former log that the next reset leaves.
pub(super) fn claim(log: &mut Log, kept_from: u64, reported_from: u64, label: Label) -> Result<(), LogError> {
    log.sync()?;
    let page = postcard::to_vec(&(kept_from, reported_from, label)).expect("plain numbers always serialise");
    log.store_durable_page(CLAIM_PAGE, &page)
}

/// If the log in `dir` has claimed its former log, deletes the records that are not claimed. Returns the directory among the strays, the
/// offsets to report, and the end of the name.
pub(super) fn destination(
    data: &DataDir,
    at: TopicPartition,
    dir: &Path,
    former: &Path,
) -> Result<Option<(PathBuf, Range<u64>, String)>, LogError> {
    let page = log::inspect::durable_page(data.storage(), dir, CLAIM_PAGE);
    let (kept_from, reported_from, label): (u64, u64, Label) = match page {
        Ok(None) => return Ok(None),
        Ok(Some(page)) => postcard::from_bytes(&page).unwrap_or((0, 0, Label::Uncompared)),
        Err(error) if error.shortage().is_some() => return Err(error),
        Err(error) => {
            tracing::warn!(partition = %at, %error, "a whole log is reported, since its lost part is not known");
            (0, 0, Label::Uncompared)
        }
    };
    let offsets = trim(data, former, kept_from)?;
    let aside = if matches!(label, Label::Day(_)) { dismissed_dir(data) } else { acknowledged_dir(data) };
    Ok(Some((aside, offsets.start.max(reported_from)..offsets.end, whole_log(label))))
}

/// Moves a claimed former log to the strays, and ends the claim.
pub(crate) fn settle_claim(log: &mut Log, data: &DataDir, at: TopicPartition) -> Result<(), LogError> {
    if let Some(former) = log.former() {
        let Some((aside, offsets, kind)) = destination(data, at, log.dir(), &former)? else { return Ok(()) };
        rename(log, data, at, &aside, &offsets, &kind)?;
    }
    log.remove_snapshot_page(CLAIM_PAGE)
}

/// Settles the claim on a former log, if there is one. False: that has to wait for room.
pub(crate) fn try_settling(log: &mut Log, data: &DataDir, at: TopicPartition) -> Result<bool, LogError> {
    match log.former().map_or(Ok(()), |_| settle_claim(log, data, at)) {
        Err(error) if error.shortage().is_some() => Ok(false),
        other => other.map(|()| true),
    }
}

/// Deletes the records of a former log below `from`, unless it is damaged, and returns the offsets that are left.
pub(super) fn trim(data: &DataDir, former: &Path, from: u64) -> Result<Range<u64>, LogError> {
    match Log::open(data.storage().clone(), former, LogConfig::default()) {
        Ok((mut log, _)) => log.drop_head(from.min(log.end_offset())).map(|_| log.start_offset()..log.end_offset()),
        Err(LogError::Damaged(damage)) => {
            tracing::warn!(%damage, "a log is set aside whose offsets are not known exactly");
            log::inspect::extent(&**data.storage(), former).map(|(offsets, _)| offsets)
        }
        Err(error) => Err(error),
    }
}

/// Moves the former log, if there is one, into the directory `aside`. Durable on return.
pub(super) fn move_aside(
    log: &mut Log,
    data: &DataDir,
    at: TopicPartition,
    aside: &Path,
    offsets: &Range<u64>,
    label: Label,
) -> Result<(), LogError> {
    rename(log, data, at, aside, offsets, &whole_log(label))
}

/// The end of the name of a whole log among the strays.
fn whole_log(label: Label) -> String {
    format!("{label}.partition")
}

fn rename(
    log: &mut Log,
    data: &DataDir,
    at: TopicPartition,
    aside: &Path,
    offsets: &Range<u64>,
    kind: &str,
) -> Result<(), LogError> {
    let Some(former) = log.former() else { return Ok(()) };
    rename_dir(data, at, &former, aside, offsets, kind)?;
    log.former_is_gone();
    sync_dir(data, aside)?;
    forget_agreement(log, data)
}

/// Returns the new path.
pub(super) fn rename_dir(
    data: &DataDir,
    at: TopicPartition,
    former: &Path,
    aside: &Path,
    offsets: &Range<u64>,
    kind: &str,
) -> Result<PathBuf, LogError> {
    let to = aside.join(free_name(data, aside, at, offsets, kind)?);
    data.storage().rename(former, &to).map_err(LogError::room("rename", former, 0))?;
    Ok(to)
}

/// The former log is gone. A power failure must not bring it back without its page.
fn forget_agreement(log: &Log, data: &DataDir) -> Result<(), LogError> {
    sync_dir(data, log.dir())?;
    log.remove_snapshot_page(AGREEMENT_PAGE)
}

pub(super) fn sync_dir(data: &DataDir, dir: &Path) -> Result<(), LogError> {
    let failed = |source| LogError::Io { op: "sync of directory", path: dir.to_owned(), source };
    data.storage().sync_dir(dir).map_err(failed)
}

impl super::Partition {
    pub(crate) fn settle_former(&mut self) -> Result<(), LogError> {
        settle_claim(&mut self.log, &self.data, self.at)
    }

    /// See [`Agreement::report`].
    pub(crate) fn report_former(&mut self, agreement: &Agreement, kind: &str) -> Result<(), LogError> {
        agreement.report(&mut self.log, &self.data, self.at, kind)
    }

    /// Has the former log compared with the leader's, if an election or a recovery may have lost its records since the copy began.
    pub(super) fn keep_former_in_doubt(&mut self) -> Result<(), LogError> {
        let is_in_doubt = |epoch| self.replica.may_have_lost(epoch) || self.replica.may_be_salvaged_since(epoch);
        match Agreement::of(&self.log, &self.data)?.filter(|agreement| is_in_doubt(agreement.epoch)) {
            Some(agreement) => self.report_former(&agreement, MOVED),
            None => Ok(()),
        }
    }

    /// Removes the former log that a fresh copy of the leader's log has replaced, once that copy is in sync or needs the room. On a
    /// full disk, a later call tries again.
    pub(super) fn remove_former(&mut self) -> Result<(), LogError> {
        let is_settled = try_settling(&mut self.log, &self.data, self.at)?;
        let is_needless = self.replica.is_redundant();
        if is_settled && (is_needless || self.is_former_in_the_way()) {
            match self.keep_former_in_doubt().and_then(|()| self.delete_former()) {
                Ok(()) if !is_needless => {
                    tracing::warn!(partition = %self.at, "no room to keep the old log until its copy is in sync: it is given up");
                }
                Err(error) if error.shortage().is_some() => {}
                other => other?,
            }
        }
        self.copy_room = super::copy_room::earmark_rest(&self.log, &self.data);
        Ok(())
    }

    /// Before another copy, lets this log take the place of its former one if it has all keys of that, with the same or later values.
    /// It may have been in the ISR, and the reset would otherwise delete it.
    pub(super) fn delete_outdated_former(&mut self) -> Result<(), LogError> {
        let end = self.log.end_offset();
        // A leader of release 0.3 names no basis, so only what it has forgotten shows that a copy is unfinished.
        if self.log.former().is_none() || !self.replica.has_all_values() || end < self.log.forgotten() {
            return Ok(());
        }
        if Agreement::of(&self.log, &self.data)?.is_some_and(|agreement| end < agreement.offsets.end) {
            return Ok(());
        }
        // A power failure must not take the end of this log once the former one is gone.
        self.log.sync()?;
        self.delete_former()
    }

    fn delete_former(&mut self) -> Result<(), LogError> {
        let Some(former) = self.log.former() else { return Ok(()) };
        self.data.remove_former(self.at.topic.0, self.at.partition, &former)?;
        self.log.former_is_gone();
        forget_agreement(&self.log, &self.data)
    }
}
