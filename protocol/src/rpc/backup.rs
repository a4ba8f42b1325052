//! The backup and a restore in gRPC messages. Reading one checks every field.

use super::convert;
use super::links::{has_name_characters, patterns};
use super::pb::admin::v1 as wire;
use super::pb::archive::v1 as archive;
use crate::error::{ApiError, ErrorCode};
use crate::extract::Position;
use crate::ids::{HistoryId, RestoreId};
use crate::limits::STORE_NAME_BYTES_MAX;
use crate::metadata::backup::{Backup, Restore, RestoreState};
use bytes::Bytes;

impl From<&Backup> for wire::BackupRecord {
    fn from(backup: &Backup) -> Self {
        Self {
            store: backup.store.clone(),
            history: history_id_bytes(backup.history),
            is_encrypted: backup.is_encrypted,
            is_running: backup.is_running,
            holds_back: backup.holds_back,
        }
    }
}

impl From<&Restore> for wire::RestoreRecord {
    fn from(restore: &Restore) -> Self {
        let state = match restore.state {
            RestoreState::Running => wire::RestoreState::Running,
            RestoreState::Done => wire::RestoreState::Done,
            RestoreState::Cancelled => wire::RestoreState::Cancelled,
        };
        Self {
            id: restore_id_bytes(restore.id),
            state: state.into(),
            store: restore.store.clone(),
            history: history_id_bytes(restore.history),
            cut: restore.cut,
            through: restore.through,
            began_ms: restore.began_ms,
            is_whole: restore.is_whole,
            topic_count: restore.topic_count,
            groups: restore.groups.0.clone(),
            is_inexact: restore.is_inexact,
            skips_damaged: restore.skips_damaged,
            skipped_records: restore.skipped_records,
        }
    }
}

impl From<Position> for archive::Position {
    fn from(Position { offset, epoch }: Position) -> Self {
        Self { offset, epoch }
    }
}

impl From<archive::Position> for Position {
    fn from(archive::Position { offset, epoch }: archive::Position) -> Self {
        Self { offset, epoch }
    }
}

/// A history's id on the wire.
pub fn history_id_bytes(history: HistoryId) -> Bytes {
    convert::uuid_bytes(history.0)
}

/// Reads the field `history`. Errors: `InvalidRequest`.
pub fn history_id(bytes: &[u8]) -> Result<HistoryId, ApiError> {
    convert::uuid("history", bytes).map(HistoryId)
}

/// A restore's id on the wire.
pub fn restore_id_bytes(restore: RestoreId) -> Bytes {
    convert::uuid_bytes(restore.0)
}

/// Reads the field `restore_id`. Errors: `InvalidRequest`.
pub fn restore_id(bytes: &[u8]) -> Result<RestoreId, ApiError> {
    convert::uuid("restore_id", bytes).map(RestoreId)
}

/// Checks the name of a store. Errors: `InvalidName`.
pub fn check_store_name(name: &str) -> Result<(), ApiError> {
    if (1..=STORE_NAME_BYTES_MAX).contains(&name.len()) && has_name_characters(name) {
        return Ok(());
    }
    let shown: String = name.chars().take(STORE_NAME_BYTES_MAX).collect();
    let limit = format!("1 to {STORE_NAME_BYTES_MAX} characters out of a-z A-Z 0-9 . _ -");
    Err(ApiError::bad(ErrorCode::InvalidName, "store", shown, limit))
}

/// Reads a backup. Errors: `InvalidName`, and `InvalidRequest` with the field.
pub fn backup(record: &wire::BackupRecord) -> Result<Backup, ApiError> {
    check_store_name(&record.store)?;
    Ok(Backup {
        store: record.store.clone(),
        history: history_id(&record.history)?,
        is_encrypted: record.is_encrypted,
        is_running: record.is_running,
        holds_back: record.holds_back,
    })
}

/// Reads a restore. Errors: `InvalidName`, and `InvalidRequest` with the field.
pub fn restore(record: &wire::RestoreRecord) -> Result<Restore, ApiError> {
    check_store_name(&record.store)?;
    let state = match record.state() {
        wire::RestoreState::Running => RestoreState::Running,
        wire::RestoreState::Done => RestoreState::Done,
        wire::RestoreState::Cancelled => RestoreState::Cancelled,
        wire::RestoreState::Unspecified => {
            return Err(ApiError::bad(ErrorCode::InvalidRequest, "state", record.state, "running, done or cancelled"));
        }
    };
    if record.through < record.cut {
        let limit = format!("{} or more, the number of the cut", record.cut);
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "through", record.through, limit));
    }
    Ok(Restore {
        id: restore_id(&record.id)?,
        state,
        store: record.store.clone(),
        history: history_id(&record.history)?,
        cut: record.cut,
        through: record.through,
        began_ms: record.began_ms,
        is_whole: record.is_whole,
        topic_count: record.topic_count,
        groups: patterns("groups", &record.groups, false)?,
        is_inexact: record.is_inexact,
        skips_damaged: record.skips_damaged,
        skipped_records: record.skipped_records,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::links::Patterns;

    fn example() -> Restore {
        let groups = Patterns(vec!["shop*".to_owned()]);
        Restore { store: "far".to_owned(), cut: 7, through: 9, topic_count: 2, groups, ..Restore::default() }
    }

    #[test]
    fn records_are_read_as_they_were_written() {
        for state in [RestoreState::Running, RestoreState::Done, RestoreState::Cancelled] {
            let written = Restore { state, ..example() };
            assert_eq!(restore(&(&written).into()), Ok(written));
        }
        let written = Backup { store: "far".to_owned(), is_running: true, ..Backup::default() };
        assert_eq!(backup(&(&written).into()), Ok(written));
    }

    #[test]
    fn a_bad_field_is_named() {
        let refused = |change: fn(&mut wire::RestoreRecord)| {
            let mut bad = wire::RestoreRecord::from(&example());
            change(&mut bad);
            restore(&bad).expect_err("it is bad").field
        };
        assert_eq!(refused(|record| record.store = "a b".to_owned()), "store");
        assert_eq!(refused(|record| record.state = 9), "state");
        assert_eq!(refused(|record| record.through = 6), "through");
        assert_eq!(refused(|record| record.history = Bytes::new()), "history");
        assert_eq!(refused(|record| record.groups.push("*.eu".to_owned())), "groups");
    }
}
