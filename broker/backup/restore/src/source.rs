//! The store from which a restore reads, and what a chosen cut asks of it.

use archive::store::Store;
use archive::{Archive, Chosen, Host, Keys, State};
use protocol::error::ApiError;
use protocol::ids::{HistoryId, TopicId, TopicPartition};
use protocol::metadata::backup::Restore;
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::cuts::v1::GroupOffsets;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use crate::goal::{Extent, Goal};
use crate::identity;
use crate::pin::{explain, pin_name};

/// A store, and all that is needed to open its histories. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Source {
    pub store: Arc<dyn Store>,
    pub keys: Arc<Keys>,
    pub host: Arc<dyn Host>,
}

impl Source {
    pub(crate) async fn open(&self, history: HistoryId) -> Result<Archive, ApiError> {
        Ok(Archive::open(self.store.clone(), self.keys.clone(), self.host.clone(), history).await?)
    }
}

/// Reads the cut that the plan of a restore has chosen.
pub(crate) async fn reload(
    archive: &Archive,
    restore: &Restore,
    topics: &BTreeSet<TopicId>,
) -> Result<Chosen, ApiError> {
    let chosen = archive.chosen(restore.cut, restore.through, topics, restore.is_inexact).await?;
    // Only pins can tell for a restore that release 0.3 has begun.
    archive.check_pins_of(&pin_name(restore), &chosen.state).await?;
    let through_hash = Some(identity::confirm(archive, &chosen, restore).await?);
    Ok(Chosen { through: restore.through, through_hash, ..chosen })
}

/// Carries out [`crate::Job::Load`].
pub async fn load_goal(source: &Source, restore: &Restore, topics: &BTreeSet<TopicId>) -> Result<Goal, ApiError> {
    let archive = source.open(restore.history).await?;
    let loading = async { goal(&archive, &reload(&archive, restore, topics).await?).await };
    match loading.await {
        Ok(goal) => Ok(goal),
        Err(error) => Err(explain(source, restore, error).await),
    }
}

pub(crate) async fn goal(archive: &Archive, chosen: &Chosen) -> Result<Goal, ApiError> {
    // What was uploaded after the cut counts only in the sizes, prefixes and salvages of later rows.
    let later =
        if chosen.through > chosen.state.head().number { &archive.load(chosen.through).await? } else { &chosen.state };
    let copies =
        chosen.spans.keys().flat_map(|at| [chosen.state.row(*at), later.row(*at)]).filter_map(|row| row?.copy.as_ref());
    let producer_prefixes = copies.flat_map(|copy| copy.producer_prefixes.iter().copied()).collect();
    let groups = chosen.state.groups().values().map(|group| lowered(group, chosen)).collect();
    Ok(Goal { extents: extents(chosen, later), groups, producer_prefixes })
}

/// The records that a cut wants, with sizes by the rows of `later`.
fn extents(chosen: &Chosen, later: &State) -> BTreeMap<TopicPartition, Extent> {
    let extent = |(at, span): (&TopicPartition, &Range<u64>)| {
        let (start, end) = (span.start, span.end.max(span.start));
        let epoch = chosen.state.row(*at).map_or(0, |row| {
            let stored = row.copy.as_ref().and_then(|copy| copy.stored.as_ref()).and_then(|stored| stored.epoch);
            row.end.as_ref().and_then(|end| end.epoch).max(stored).unwrap_or(0).max(row.leader_epoch)
        });
        let copy = later.row(*at).or_else(|| chosen.state.row(*at)).and_then(|row| row.copy.as_ref());
        // The records can come from the logs of both cuts.
        let rows = [chosen.state.row(*at), later.row(*at)];
        let may_have_holes = rows.into_iter().filter_map(|row| row?.copy.as_ref()).any(|copy| copy.may_have_holes);
        let bytes = copy.filter(|_| start < end).map_or(0, |copy| {
            let bytes = copy.sealed_bytes.saturating_add(copy.tail_bytes);
            let whole = Extent {
                start: copy.first,
                end: archive::stored_offset(copy).max(copy.first),
                epoch,
                bytes,
                may_have_holes,
            };
            whole.bytes_below(end) - whole.bytes_below(start)
        });
        (*at, Extent { start, end, epoch, bytes, may_have_holes })
    };
    chosen.spans.iter().map(extent).collect()
}

/// A group's offsets. None is left beyond the end of its partition, where it would skip new records. An exact cut has such offsets too:
/// groups read a mirror beyond its link's cut, and keep their offsets through an unclean election.
fn lowered(group: &GroupOffsets, chosen: &Chosen) -> GroupOffsets {
    let mut group = group.clone();
    for offset in &mut group.offsets {
        let at = topic_id(&offset.topic_id).ok().map(|topic| TopicPartition { topic, partition: offset.partition });
        let end = at.and_then(|at| chosen.spans.get(&at)).and_then(|span| i64::try_from(span.end).ok());
        if let Some(end) = end.filter(|end| *end < offset.offset) {
            (offset.offset, offset.leader_epoch) = (end, -1);
        }
    }
    group
}
