//! Keeps the cut of a restore from expiring. Brokers never delete or change an object, so its pin lapses, and later pins take over.

use archive::{Archive, ArchiveError};
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::backup::Restore;
use protocol::rpc::pb::admin::v1::BackupProblem;
use protocol::rpc::pb::archive::v1::Pin;

use crate::limits::{PIN_MS, PIN_RENEWAL_MS};
use crate::source::Source;

/// Of the first pin. Later ones add a dash and their day.
pub(crate) fn pin_name(restore: &Restore) -> String {
    format!("restore-{}", restore.id)
}

/// Returns a warning if the restore can go on without that.
pub(crate) async fn pin(archive: &Archive, restore: &Restore) -> Result<Option<String>, ApiError> {
    let pin = Pin { name: pin_name(restore), cut: restore.cut, lasts_ms: PIN_MS, hash: None };
    match archive.pin(&pin).await {
        Ok(()) => Ok(None),
        Err(ArchiveError::Refused(_)) if has_lasting_pin(archive, restore.cut).await => Ok(None),
        Err(ArchiveError::Refused(why)) => Ok(Some(unpinned(archive, restore.cut, &why).await)),
        // Its objects may all be there, and this restore reports those that are not.
        Err(ArchiveError::NotInBackup(why)) if restore.skips_damaged => {
            Ok(Some(format!("the cut is not pinned: {why}")))
        }
        Err(ArchiveError::NotInBackup(why)) => {
            Err(ApiError::new(ErrorCode::NotInBackup, format!("{why}. --skip-damaged restores what is left of it")))
        }
        Err(error) => Err(error.into()),
    }
}

/// Says which expiry would give the cut up, and how whoever may run that can prevent it.
async fn unpinned(archive: &Archive, cut: u64, why: &str) -> String {
    let window = age_seconds(archive, cut).await.map_or_else(String::new, |age| {
        format!(", or give it a --keep of at least {age} s plus the time that the restore takes")
    });
    format!(
        "the cut is not pinned: {why}. Before `seawall backup expire` runs, run `seawall backup pin-cut NAME --cut {cut} \
         --history {}` with its store options{window}. Such a pin lasts until `seawall backup unpin`",
        archive.id()
    )
}

/// How long the backup has run since this cut.
async fn age_seconds(archive: &Archive, cut: u64) -> Option<u64> {
    let newest = archive.newest_cut().await.ok()??;
    let newest_ms = archive.read_cut(newest).await.ok()?.cut.elapsed_ms;
    Some(newest_ms.saturating_sub(archive.read_cut_or_spare(cut).await.ok()?.cut.elapsed_ms).div_ceil(1_000))
}

async fn has_lasting_pin(archive: &Archive, cut: u64) -> bool {
    archive.pins().await.is_ok_and(|pins| pins.iter().any(|one| one.pin.cut == cut && one.pin.lasts_ms == 0))
}

/// Names the cause if objects are missing because the restore could not pin its cut.
pub(crate) async fn explain(source: &Source, restore: &Restore, error: ApiError) -> ApiError {
    if error.code == ErrorCode::BackupDamaged
        && let Ok(archive) = source.open(restore.history).await
        && archive.has_expired(restore.cut).await == Ok(true)
    {
        let text = format!(
            "cut {} was not pinned, and `seawall backup expire` has given it up: {}",
            restore.cut, error.message
        );
        return ApiError::new(ErrorCode::NotInBackup, text);
    }
    error
}

/// Writes one pin for each day of the restore, however often it is called. The store may have refused the first.
pub async fn renew_pin(source: &Source, restore: &Restore, wall_ms: u64) -> Result<(), ApiError> {
    // The clock that dated the restore may have been ahead.
    let day = wall_ms.abs_diff(restore.began_ms) / PIN_RENEWAL_MS;
    let archive = source.open(restore.history).await?;
    if day == 0 {
        return pin(&archive, restore).await?.map_or(Ok(()), |warning| Err(ArchiveError::Refused(warning).into()));
    }
    let pin = Pin { name: format!("{}-{day}", pin_name(restore)), cut: restore.cut, lasts_ms: PIN_MS, hash: None };
    // Not with the hash of the cut that the store has now, which may have replaced that of the restore.
    let hash = archive.pins_of(&pin_name(restore), restore.cut).await?.into_iter().find_map(|earlier| earlier.hash);
    match archive.renew_pin(&Pin { hash, ..pin }).await {
        Err(ArchiveError::Refused(_)) if has_lasting_pin(&archive, restore.cut).await => Ok(()),
        Err(ArchiveError::Refused(why)) => {
            Err(ArchiveError::Refused(unpinned(&archive, restore.cut, &why).await).into())
        }
        renewed => Ok(renewed?),
    }
}

/// What status and health say while [`renew_pin`] fails.
pub fn pin_problem(restore: &Restore, error: &ApiError) -> BackupProblem {
    BackupProblem {
        kind: "restore-unpinned".to_owned(),
        is_critical: false,
        message: format!("the restore cannot keep cut {} from expiring: {}", restore.cut, error.message),
        cure: format!(
            "run `seawall backup pin-cut NAME --cut {}`, or no `expire` until the restore is done",
            restore.cut
        ),
    }
}
