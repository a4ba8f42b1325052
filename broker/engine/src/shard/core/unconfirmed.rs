//! Keeps track of a shard's [unconfirmed logs](crate::partition::unconfirmed). A mark ends when its log has left, or runs as a replica
//! again, so that a later move or purge is an ordinary one.

use log::LogError;
use protocol::ids::TopicPartition;

use super::{CoreIo, ShardCore};
use crate::fatal::Fatal;
use crate::mailbox::owner;
use crate::metadata::reconcile::Local;
use crate::partition::{set_aside, unconfirmed};

impl<Io: CoreIo> ShardCore<Io> {
    /// Has to succeed before the first plan is carried out.
    pub(super) fn load_unconfirmed(&mut self) -> Result<(), LogError> {
        if !self.planned {
            let (index, count) = self.shard;
            self.unconfirmed = unconfirmed::list(&self.data)?;
            self.unconfirmed.retain(|at| owner(*at, count) == index);
        }
        Ok(())
    }

    /// Controllers that have gone back give out the same leader epochs again, so no comparison with their leader may end the report of an
    /// unconfirmed log.
    fn is_incomparable(&self, at: TopicPartition) -> bool {
        self.unconfirmed.contains(&at) && self.image.topics.partition(at).is_some()
    }

    /// The kind as which a sound log is reported when it leaves.
    pub(super) fn kind_of_moved(&self, at: TopicPartition) -> &'static str {
        if self.is_incomparable(at) { set_aside::INCOMPARABLE } else { set_aside::MOVED }
    }

    /// The kind as which a damaged log is reported.
    pub(super) fn kind_of_damaged(&self, at: TopicPartition) -> &'static str {
        if self.is_incomparable(at) { set_aside::DAMAGED_INCOMPARABLE } else { set_aside::DAMAGED }
    }

    /// Part of housekeeping, after the damaged logs have been judged.
    pub(super) fn end_unconfirmed(&mut self) {
        let has_ended = |at: &TopicPartition| matches!(self.local.get(at), None | Some(Local::Open));
        let ended: Vec<_> = self.unconfirmed.iter().copied().filter(has_ended).collect();
        if ended.is_empty() || !self.damaged.is_listed() {
            return;
        }
        match unconfirmed::unmark(&self.data, &ended) {
            Ok(()) => self.unconfirmed.retain(|at| ended.binary_search(at).is_err()),
            Err(error) if error.is_fatal() => self.io.fatal(Fatal::Disk(error.to_string())),
            Err(error) => tracing::warn!(%error, "the marks of unconfirmed logs cannot be removed now"),
        }
    }
}
