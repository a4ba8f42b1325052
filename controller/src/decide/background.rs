//! The background work of the active controller: everything that it does without a command, in order of priority.
//!
//! All of this work is derived from the image and the sessions, so another controller can continue it at any time. Each
//! batch does a limited part (docs/design.md, "Decisions").

use super::backup;
use super::changes::{Budget, Work};
use super::command::Now;
use super::leaders::review::review;
use super::leaders::{elections, eviction, grace, unclean};
use super::membership::fencing;
use super::membership::standing;
use super::replicas::{drain, moves, replication};
use super::resources::deleted;
use super::sessions::Sessions;
use protocol::metadata::draft::Draft;
use protocol::metadata::image::MetadataImage;

/// Adds background work to the batch. Returns true if there may be more.
pub(super) fn find_work(draft: &mut Draft<MetadataImage>, sessions: &mut Sessions, now: Now, bytes: usize) -> bool {
    let work = &mut Work { draft, sessions, now, budget: Budget::new(bytes) };
    fencing::fence_expired(work);
    standing::update(work);
    backup::appoint(work);
    backup::anchor(work);
    backup::yielding::yield_for_room(work);
    backup::yielding::resume(work);
    if !(eviction::demote(work) && elections::elect_leaderless(work) && moves::finish(work)) {
        return true;
    }
    let is_reviewed = review(work);
    drain::drain(work);
    replication::continue_changes(work);
    super::replicas::observers::maintain(work);
    if !unclean::elect_by_policy(work) {
        return true;
    }
    elections::return_leadership(work);
    let is_done = deleted::discard_for_disk_space(work) && deleted::purge(work) && grace::end(work);
    // It comes last, because it goes by the room in the batch and not by the budget.
    backup::deferred::apply(work);
    !(is_done && is_reviewed)
}

#[cfg(test)]
mod tests;
