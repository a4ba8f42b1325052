//! What the tasks of the backup and of a restore ask of their own process. They live outside of it, in `backed`.

use super::Process;
use super::links::own_client;
use super::serve::Asker;
use crate::outbox::Outbox;
use crate::wire::{Answer, Asks, Caller};
use broker_engine::limits::FOREIGN_APPEND_MS;
use broker_engine::partition::extract::ExtractRoom;
use broker_engine::partition::foreign::ForeignAppend;
use broker_engine::shard::core::ShardCore;
use broker_requests::backup_partitions::{Which, positions};
use protocol::error::{ApiError, ErrorCode};
use protocol::extract::{Extract, ExtractRequest};
use protocol::ids::{HistoryId, Millis, TopicPartition};
use protocol::rpc::pb::archivist::v1::Keep;
use protocol::rpc::pb::cuts::v1::TopicEnds;

/// What takes a turn of the process. It is answered like an application's call.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "it travels in a box")]
pub(crate) enum BackupOrder {
    Groups(TopicPartition, groups::Request),
    Transactions(TopicPartition, transactions::Request),
    Append(restore::Append),
    Trim(Vec<(TopicPartition, u64)>),
}

impl Process {
    pub(super) fn take_for_backup(&mut self, call: u64, order: BackupOrder, now: Millis) {
        let (caller, moment) = (Caller { asks: Asks::Worker(0), call, taken_at: now }, self.now(now));
        match order {
            BackupOrder::Groups(at, question) => {
                self.ask_partition::<groups::Coordinator>(caller, at, &own_client(), question, now);
            }
            BackupOrder::Transactions(at, question) => {
                self.ask_partition::<transactions::Coordinator>(caller, at, &own_client(), question, now);
            }
            BackupOrder::Append(restore::Append { at, leader_epoch, from, batches, infos, salvaged_in }) => {
                let (id, deadline) = (self.enter_append(Asker::Client(call), at), moment.at + FOREIGN_APPEND_MS);
                self.core.append_foreign(
                    at,
                    ForeignAppend { id, deadline, leader_epoch, from, batches, infos, salvaged_in },
                    moment,
                );
            }
            BackupOrder::Trim(before) => {
                let trimmed = self.core.trim(&before, None, moment);
                self.answers.push((
                    call,
                    trimmed.map_or_else(|(_, code)| Answer::Refused(code), |()| Answer::Written { base: 0 }),
                ));
            }
        }
    }

    pub(crate) fn shard(&self) -> &ShardCore<Outbox> {
        &self.core
    }

    pub(crate) fn extract(
        &mut self,
        requests: &[ExtractRequest],
        room_bytes: usize,
        now: Millis,
    ) -> Vec<Result<Extract, ErrorCode>> {
        let (mut room, mut answers, moment) = (ExtractRoom::new(room_bytes), Vec::new(), self.now(now));
        while answers.len() < requests.len() {
            answers.extend(self.core.extract(&requests[answers.len()..], &mut room, moment));
        }
        answers
    }

    pub(crate) fn keep_stored(&mut self, history: HistoryId, keep: &Keep) -> Result<(), ApiError> {
        positions(keep).map(|stored| self.core.keep_stored(history, &stored))
    }

    pub(crate) fn committed_ends(&self, which: Which, now: Millis) -> Vec<TopicEnds> {
        self.core.ends(which, self.now(now))
    }
}
