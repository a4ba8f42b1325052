//! The examples of the facts about backup and restore.

use super::topic;
use crate::ids::{BatchNo, BrokerEpoch, BrokerId, HistoryId, LeaderEpoch, RestoreId, TopicId};
use crate::metadata::backup::{Anchor, Backup, Restore, RestoreState, RestoringRestored, Tenure, Term};
use crate::metadata::links::Patterns;
use crate::metadata::record::{Fact, RestoreEnded, RestoredLog, TopicRestoring};
use crate::metadata::snapshot::Restored;
use uuid::Uuid;

const HISTORY: HistoryId = HistoryId(Uuid::from_u128(0xbac));
const RESTORE: RestoreId = RestoreId(Uuid::from_u128(0x4e5));
const SOURCE: TopicId = TopicId(Uuid::from_u128(0x50c));
const TERM: Term =
    Term { number: 300, id: u64::MAX - 1, broker: BrokerId(7), broker_epoch: BrokerEpoch(70_000), takes_over: true };
pub(super) const ANCHOR: Anchor = Anchor { id: u64::MAX - 2, after: BatchNo(70_000) };
pub(super) const TENURE: Tenure = Tenure { id: u64::MAX - 2, after: BatchNo(70_000) };

fn backup() -> Backup {
    Backup { store: "far".to_owned(), history: HISTORY, is_encrypted: true, is_running: true, holds_back: false }
}

fn restore(state: RestoreState) -> Restore {
    Restore {
        id: RESTORE,
        state,
        store: "far".to_owned(),
        history: HISTORY,
        cut: 70_000,
        through: 70_002,
        began_ms: 1_700_000_000_004,
        is_whole: false,
        topic_count: 300,
        groups: Patterns(vec!["billing*".to_owned()]),
        is_inexact: true,
        skips_damaged: false,
        skipped_records: 5,
    }
}

pub(super) fn facts() -> [Fact; 5] {
    let partitions = vec![RestoredLog { start: 1 << 40, own_from: LeaderEpoch(1 << 20) }];
    [
        Fact::BackupSet(backup()),
        Fact::TermBegan(TERM),
        Fact::RestoreBegan(restore(RestoreState::Running)),
        Fact::TopicRestoring(TopicRestoring { topic: topic(), source: SOURCE, partitions }),
        Fact::RestoreEnded(RestoreEnded {
            id: RESTORE,
            is_cancelled: true,
            skipped_records: 5,
            at_ms: 1_700_000_000_005,
        }),
    ]
}

pub(super) fn restored() -> [Restored; 4] {
    [
        Restored::BackupRestored(backup()),
        Restored::TermRestored(TERM),
        Restored::RestoreRestored(restore(RestoreState::Cancelled)),
        Restored::RestoringRestored(RestoringRestored { topic: topic(), source: SOURCE }),
    ]
}
