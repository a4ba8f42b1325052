//! Stored types of backup and restore, for batches and snapshots. They are frozen: a change needs a new type.

use super::{Stores, stored_enums, stored_structs};
use crate::metadata::backup::{Anchor, Backup, Restore, RestoreState, RestoringRestored, Tenure, Term};
use crate::metadata::record::{RestoreEnded, RestoredLog, TopicRestoring};
use uuid::Uuid;

stored_structs! {
    struct BackupV1 for Backup { store: String, history: Uuid, is_encrypted: bool, is_running: bool, holds_back: bool }

    struct TermV1 for Term { number: u64, id: u64, broker: u32, broker_epoch: u64, takes_over: bool }

    struct TenureV1 for Tenure { id: u64, after: u64 }

    struct AnchorV1 for Anchor { id: u64, after: u64 }

    struct RestoreV1 for Restore {
        id: Uuid,
        state: RestoreStateV1,
        store: String,
        history: Uuid,
        cut: u64,
        through: u64,
        began_ms: u64,
        is_whole: bool,
        topic_count: u32,
        groups: Vec<String>,
        is_inexact: bool,
        skips_damaged: bool,
        skipped_records: u64,
    }

    struct TopicRestoringV1 for TopicRestoring { topic: Uuid, source: Uuid, partitions: Vec<RestoredLogV1> }

    struct RestoredLogV1 for RestoredLog { start: u64, own_from: u32 }

    struct RestoreEndedV1 for RestoreEnded { id: Uuid, is_cancelled: bool, skipped_records: u64, at_ms: u64 }

    struct RestoringRestoredV1 for RestoringRestored { topic: Uuid, source: Uuid }
}

stored_enums! {
    enum RestoreStateV1 for RestoreState { Running, Done, Cancelled }
}
