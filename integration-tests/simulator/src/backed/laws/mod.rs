//! The laws of backups. They look at the logs of all replicas and at the store as anybody could, and know nothing of how the archivist
//! and the leaders decide.
//!
//! This file follows the cluster, and checks that nothing is deleted which the backup lacks.

mod contents;
mod cuts;
mod exactness;
mod history;
mod logs;
mod restores;
mod rivals;
mod rpo;
mod settings;
mod troubles;

use crate::laws::{Law, holds};
use crate::linked::partitions_in;
use crate::node::Node;
use crate::process::Process;
use crate::sometimes::Sometimes;
use crate::tally::Tally;
use crate::told::Who;
use crate::workers::worker::Piece;
use crate::world::World;
use archive::LostRecords;
use broker_engine::partition::Partition;
use broker_replica::RoleName;
use cuts::{Cuts, span};
use history::History;
use protocol::extract::Position;
use protocol::ids::{BrokerId, Millis, TopicId, TopicPartition};
use protocol::metadata::backup::RestoreState;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{LinkState, RewindTo};
use protocol::metadata::topics::Topic;
use std::collections::{BTreeMap, VecDeque};

/// What the names of the pipelines' groups and transactional ids begin with.
pub(super) const PIPELINE: &str = "pipeline-";
/// The group that commits without transactions.
pub(super) const COPIER: &str = "copier";
/// How late the controllers may act on a disk that was filling up. They can be frozen, and messages can be late.
const YIELDS_WITHIN_MS: Millis = 20_000;

/// A transaction that a pipeline has begun.
#[derive(Debug)]
pub(super) struct Transaction {
    pub(super) group: String,
    /// The offset in the input that it commits, if any.
    pub(super) next_position: Option<u64>,
    /// Its first value in each partition.
    pub(super) parts: Vec<(TopicPartition, u64)>,
}

/// An unclean election, with how many cuts were written by then.
#[derive(Debug)]
struct Election {
    log_end: u64,
    last_epoch: Option<u32>,
    cuts: u64,
    epoch: Option<u32>,
}

/// How far a replica had deleted and compacted, while it had this process, role and generation of its log.
#[derive(Debug, Clone, Copy)]
struct Removed {
    by: (Who, RoleName, u64),
    start: u64,
    compacted: u64,
}

#[derive(Default)]
pub(crate) struct BackupLaws {
    /// The cluster is a clone or the target of a whole restore, so the cuts are not its own. Nor are the histories of a clone.
    pub(super) is_copy: bool,
    pub(super) cuts: Cuts,
    pub(super) transactions: Vec<Transaction>,
    /// For each offset that the copier commits, up to where it had written its output.
    pub(super) copied: BTreeMap<u64, u64>,
    /// The copier's last acknowledged offset.
    pub(super) copier_at: Option<u64>,
    /// The offsets and values that applications have written.
    pub(super) acknowledged: BTreeMap<TopicPartition, Vec<(u64, u64)>>,
    /// Below these offsets, records may have gone without the backup.
    released: BTreeMap<TopicPartition, u64>,
    images: settings::Images,
    pub(super) troubles: troubles::Troubles,
    unclean: BTreeMap<TopicPartition, Vec<Election>>,
    pub(crate) tally: Tally,
    /// When some disk last had little room.
    pub(super) pressed_at: Option<Millis>,
    histories: BTreeMap<TopicPartition, History>,
    /// In the target of a whole restore: those of the lost cluster.
    lost_histories: Option<BTreeMap<TopicPartition, History>>,
    /// The highest high watermark since the cluster last became the owner. An unclean election lowers it.
    committed_to: BTreeMap<TopicPartition, u64>,
    timeline: rpo::Timeline,
    /// By cut: where the RPO began. Each is judged again until every log has shown which of its doubted records it has kept.
    stated_rpos: BTreeMap<u64, Millis>,
    removed: BTreeMap<(BrokerId, TopicPartition), Removed>,
    starts: BTreeMap<TopicPartition, logs::Starts>,
    restored: BTreeMap<TopicPartition, restores::Origin>,
    /// The controllers' image, as last seen.
    image: MetadataImage,
}

/// Whether the records of a topic come from another cluster.
fn is_mirror(image: &MetadataImage, topic: TopicId) -> bool {
    let mut copying = image.links.iter().filter(|link| link.state.copies() || link.state == LinkState::Stopping);
    copying.any(|link| image.links.topics_of(link.id).any(|id| id == topic))
}

impl BackupLaws {
    pub(super) fn for_successor(mut self) -> Self {
        self.cuts.is_shared = false;
        Self { is_copy: true, cuts: self.cuts, lost_histories: Some(self.histories), ..Self::default() }
    }

    pub(crate) fn transaction_begins(&mut self, group: String, next_position: Option<u64>, pieces: &VecDeque<Piece>) {
        let parts = pieces.iter().filter_map(|piece| match piece {
            Piece::Batch { at, values, .. } => Some((*at, values[0])),
            Piece::Offset => None,
        });
        self.transactions.push(Transaction { group, next_position, parts: parts.collect() });
    }

    /// A broker of the link's other cluster has had its turn. A mirror may get its batches only after compaction, or never.
    pub(crate) fn look_at_peer(&mut self, node: &Node, process: &Process, now: Millis) -> Result<(), String> {
        for partition in process.touched.iter().filter_map(|at| process.partition(*at)) {
            self.history(process.image(), partition.at()).map_or(Ok(()), |history| history.look(node, partition, 0))?;
            let (at, theirs) = (partition.at(), process.image());
            let links = theirs.links.of_topic(at.topic).zip(self.image.links.of_topic(at.topic));
            if !links.is_some_and(|(there, here)| there.state.owns() && here.state.copies() && there.turn == here.turn)
            {
                continue;
            }
            if let Some(history) = self.histories.get(&at) {
                self.timeline.note_at_owner((&self.image, theirs), partition, history, now);
            }
        }
        Ok(())
    }

    /// None: applications do not use this partition.
    fn history(&mut self, image: &MetadataImage, at: TopicPartition) -> Option<&mut History> {
        image.topics.get(at.topic).filter(|topic| !topic.is_internal())?;
        Some(
            self.histories.entry(at).or_insert_with(|| History::new(image.topic_config(at.topic).compaction.is_some())),
        )
    }

    /// An event has happened in the cluster, perhaps at this broker.
    pub(super) fn look(&mut self, world: &World, broker: Option<BrokerId>) -> Result<(), String> {
        if world.quorum.image.batch_no != self.image.batch_no {
            let before = std::mem::replace(&mut self.image, world.quorum.image.clone());
            self.committed(world, &before)?;
        }
        let Some(process) = broker.and_then(|id| world.process(id)).filter(|_| !self.is_clone()) else { return Ok(()) };
        self.images.note(process.shard().image());
        self.timeline.note_applied(process.shard().image());
        for partition in process.touched.iter().filter_map(|at| process.partition(*at)) {
            let (at, image) = (partition.at(), process.image());
            let Some(history) = self.history(image, at) else { continue };
            let high_watermark = partition.replica().high_watermark();
            history.look(&world.nodes[&process.who().id], partition, high_watermark)?;
            history.deleted_to = history.deleted_to.max(partition.log().start_offset());
            self.judge_start(world, process, partition)?;
            if self.is_copy {
                continue;
            }
            if self.has_current_log(image, partition) {
                let highest = self.committed_to.entry(at).or_default();
                *highest = high_watermark.max(*highest);
                self.timeline.note(&self.image, partition, world.now);
            }
            let before = self.removed.get(&(process.who().id, at)).map_or((0, 0), |it| (it.start, it.compacted));
            self.judge_removals(process, partition)?;
            self.judge_extent(process, partition, before)?;
        }
        Ok(())
    }

    /// False if the replica may have records that a link or an unclean election has given up. `image` is its broker's.
    /// After such an election only leaders count, because a follower may not have truncated yet.
    fn has_current_log(&self, image: &MetadataImage, partition: &Partition) -> bool {
        let at = partition.at();
        let foreign = self.image.links.foreign_log(at);
        let leads = matches!(partition.replica().role(), RoleName::Leader(_));
        let election = self.image.topics.last_unclean(at);
        !is_mirror(&self.image, at.topic)
            && !foreign.is_waiting
            && image.links.foreign_log(at) == foreign
            && partition.log().provenance().rewinds == foreign.rewinds()
            && (election.is_none() || (leads && image.topics.last_unclean(at) == election))
    }

    fn note_mirror(&mut self) {
        if partitions_in(&self.image).any(|(at, _)| is_mirror(&self.image, at.topic)) {
            self.cuts.of_mirror.insert(self.cuts.written.len() as u64 + 1);
        }
    }

    fn committed(&mut self, world: &World, before: &MetadataImage) -> Result<(), String> {
        let after = &world.quorum.image.backup;
        self.note_mirror();
        self.images.note(&self.image);
        self.timeline.follow(before, &self.image, &self.histories);
        // A batch that adds an anchor counts as trouble only if it also changes partitions. A reading of the clock never does.
        let has_changed =
            |topic: &Topic| before.topics.get(topic.id).is_none_or(|was| was.partitions != topic.partitions);
        let is_trouble =
            self.image.backup.anchors == before.backup.anchors || self.image.topics.iter().any(has_changed);
        self.troubles.note_if(is_trouble && !world.quorum.has_only_readings_after(before.batch_no), world.now);
        let oldest = before.backup.anchors.first().zip(after.anchors.first());
        self.tally.saw_if(oldest.is_some_and(|(was, is)| was.after < is.after), Sometimes::AnchorForgotten);
        for (at, _) in partitions_in(&self.image) {
            if let Some(new) =
                self.image.topics.last_unclean(at).filter(|new| Some(*new) != before.topics.last_unclean(at))
            {
                let (cuts, epoch) = (self.cuts.written.len() as u64, new.leader_epoch.map(|it| it.0));
                let election = Election { log_end: new.log_end, last_epoch: new.last_epoch, cuts, epoch };
                self.unclean.entry(at).or_default().push(election);
                let is_output = self.transactions.iter().flat_map(|it| &it.parts).any(|(output, _)| *output == at);
                self.tally.saw_if(is_output, Sometimes::TransactionMetUncleanElection);
            }
        }
        // A mirror is backed up only as far as its link's cut, and may be rewound. A link can give a purged topic's id to an empty one.
        let is_purged = |at: &TopicPartition| {
            before.topics.get(at.topic).is_some_and(|topic| !topic.is_live())
                && self.image.topics.get(at.topic).is_none()
        };
        for ends in self.cuts.committed.iter_mut().chain([&mut self.committed_to]) {
            ends.retain(|at, _| !is_mirror(&self.image, at.topic) && !is_purged(at));
        }
        // An unclean election gives up only what lies beyond the new leader's log.
        for (at, committed) in self.cuts.committed.iter_mut().flatten().chain(&mut self.committed_to) {
            let election = self.image.topics.last_unclean(*at);
            if let Some(new) = election.filter(|_| election != before.topics.last_unclean(*at)) {
                let stored = self.cuts.stored.get(at).and_then(|ends| ends.values().next_back().copied()).unwrap_or(0);
                self.tally.saw_if(new.log_end < stored.min(*committed), Sometimes::StoredRecordsGivenUp);
                *committed = new.log_end.min(*committed);
            }
        }
        let holds_back = before.backup.running().zip(after.running()).map(|(was, is)| (was.holds_back, is.holds_back));
        self.tally.saw_if(holds_back == Some((true, false)), Sometimes::Yielded);
        self.tally.saw_if(holds_back == Some((false, true)), Sometimes::HeldBackAgain);
        let has_reason = self.pressed_at.is_some_and(|at| world.now <= at + YIELDS_WITHIN_MS);
        let what = || format!("the backup yields, and a disk last had little room at {:?}", self.pressed_at);
        holds(Law::NothingUnstoredIsDeleted, has_reason || holds_back != Some((true, false)), what)?;
        match before.backup.running_restore().zip(after.restore.as_ref()) {
            Some((was, is)) if is.id == was.id && is.state == RestoreState::Done => {
                self.restore_has_ended(world, before, was.cut)
            }
            Some((was, is)) if is.id == was.id && is.state != RestoreState::Running => {
                self.tally.sometimes(Sometimes::RestoreCancelled);
                let mut topics = before.backup.restoring.keys().filter_map(|id| self.image.topics.get(*id));
                let left = topics.find(|topic| topic.is_live() || topic.is_restorable()).map(|topic| &topic.name);
                holds(Law::RestoredTopicEqualsItsCut, left.is_none(), || format!("a cancelled restore leaves {left:?}"))
            }
            _ => Ok(()),
        }
    }

    /// In any role, and across restarts and truncations, a replica has removed nothing beyond what some cut has stored.
    /// `before` is how far it had deleted and compacted when it was last seen.
    fn judge_extent(&mut self, process: &Process, partition: &Partition, before: (u64, u64)) -> Result<(), String> {
        let (at, image) = (partition.at(), process.image());
        let Some(now) = self.removed.get(&(process.who().id, at)) else { return Ok(()) };
        let (removed, released) = (now.start.max(now.compacted), self.released.entry(at).or_default());
        if !image.backup.holds_back() {
            *released = partition.log().end_offset().max(*released);
        }
        if let Some(RewindTo::Empty(start)) = image.links.foreign_log(at).rewind.map(|rewind| rewind.to) {
            *released = start.max(*released);
        }
        if let Some((restore, topic)) = image.backup.running_restore().zip(image.backup.restoring.get(&at.topic)) {
            let row = self.cuts.get(restore.cut).and_then(|(cut, _)| span(cut, TopicPartition { topic: *topic, ..at }));
            *released = row.map_or(0, |(start, _)| start).max(*released);
        }
        let stored = self.cuts.stored.get(&at).and_then(|ends| ends.values().max().copied()).unwrap_or(0);
        let what = || format!("{at} has {now:?}; cuts have stored up to {stored}, and {released} was released");
        holds(Law::NothingUnstoredIsDeleted, removed <= stored.max(*released), what)?;
        let (released, log) = (*released, partition.log());
        for (was, offset) in [(before.0, now.start), (before.1, now.compacted.min(log.end_offset()))] {
            if offset <= was.max(released) {
                continue;
            }
            // A log that has begun at this offset never had the record before it.
            let last = Position { offset, epoch: log.epochs().epoch_at(offset - 1) };
            let what = || format!("{at} has {now:?}, and no cut has stored the history of {last:?}");
            holds(Law::NothingUnstoredIsDeleted, last.epoch.is_none() || self.is_stored(at, last), what)?;
        }
        Ok(())
    }

    /// Whether some cut has stored the records that lead to a position.
    fn is_stored(&self, at: TopicPartition, position: Position) -> bool {
        self.histories.get(&at).zip(self.cuts.stored.get(&at)).is_some_and(|(history, ends)| {
            ends.iter()
                .any(|(epoch, offset)| history.leads(position, Position { offset: *offset, epoch: Some(*epoch) }))
        })
    }

    /// A follower deletes what its leader has deleted, which may have had another image. It compacts by itself.
    fn judge_removals(&mut self, process: &Process, partition: &Partition) -> Result<(), String> {
        let (at, log, role, image) = (partition.at(), partition.log(), partition.replica().role(), process.image());
        let Some(history) = self.histories.get_mut(&at) else { return Ok(()) };
        let segments = if history.is_compacted { log.segments() } else { Vec::new() };
        let compacted = segments.iter().filter(|it| it.compacted > it.base).map(|it| it.compacted).max().unwrap_or(0);
        let now = Removed { by: (process.who(), role, log.generation()), start: log.start_offset(), compacted };
        let Some(before) = self.removed.insert((process.who().id, at), now).filter(|before| before.by == now.by) else {
            return Ok(());
        };
        let deleted = (now.start > before.start && matches!(role, RoleName::Leader(_))).then_some(now.start);
        let Some(offset) = deleted.max((now.compacted > before.compacted).then_some(now.compacted)) else {
            return Ok(());
        };
        let Some(backup) = image.backup.running().filter(|_| !image.backup.is_restoring(at.topic)) else {
            return Ok(());
        };
        if image.topic_config(at.topic).retention_ms == Some(1) {
            history.deleted_by_mistake_to = now.start;
        }
        let (removed, stored) =
            (Position { offset, epoch: log.epochs().epoch_at(offset - 1) }, self.cuts.stored.get(&at));
        let is_stored = offset <= before.start || self.is_stored(at, removed);
        self.tally.saw_if(!is_stored, Sometimes::UnstoredRecordsDeleted);
        let what =
            || format!("{at} has gone from {before:?} to {now:?} at {removed:?}, and the cuts have stored {stored:?}");
        holds(Law::NothingUnstoredIsDeleted, is_stored || !backup.holds_back, what)
    }

    /// Whether the cluster's logs may lack these records, or have them in another form.
    pub(super) fn may_be_gone(&self, lost: &LostRecords) -> bool {
        let (at, image) = (lost.at, &self.image);
        self.histories.get(&at).is_none_or(|history| history.is_compacted || history.deleted_to > lost.offsets.start)
            || self.unclean.contains_key(&at)
            || image.links.foreign_log(at).rewinds() > u32::from(self.restored.contains_key(&at))
            || image.topics.get(at.topic).is_none_or(|topic| !topic.is_live())
    }

    /// Whether some cut is complete that was taken after this time.
    pub(super) fn has_cut_since(&self, since: Millis) -> bool {
        let before = self.cuts.newest_complete().and_then(|(state, _)| self.cuts.get(state.head().number - 1));
        before.is_some_and(|(_, written_at)| *written_at >= since)
    }

    /// What keeps the newest complete cut from having everything that is committed.
    pub(super) fn missing_in_newest_cut(&self, world: &World) -> Option<String> {
        let Some((state, _)) = self.cuts.newest_complete() else { return Some("no cut is complete".to_owned()) };
        let image = &world.quorum.image;
        partitions_in(image).find_map(|(at, topic)| {
            let leader = image.topics.partition(at).and_then(|partition| world.process(partition.leader?));
            let (log_end, end) =
                (leader.and_then(|it| it.ends(at)).map(|(end, _)| end), span(state, at).map(|(_, end)| end.offset));
            let number = state.head().number;
            (end.is_none() || end != log_end).then(|| {
                format!(
                    "{} ({at}) ends at {log_end:?}, and at {end:?} in cut {number}, the newest complete one",
                    topic.name
                )
            })
        })
    }

    /// The run has come to rest.
    pub(super) fn judge(&mut self, world: &World) -> Result<(), String> {
        self.judge_exact_cuts(&world.quorum.image)?;
        self.judge_all_cuts(world)?;
        self.judge_restored_markers()?;
        self.judge_restored_groups()
    }
}
