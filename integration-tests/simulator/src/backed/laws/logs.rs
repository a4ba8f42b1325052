//! The logs at the end of a run: every replica has what was acknowledged and what was restored. A link's laws judge its own topics.

use super::BackupLaws;
use super::contents::compare;
use super::cuts::span;
use super::history::{Batch, History};
use crate::linked::{is_linked, partitions_in, read};
use crate::world::World;
use bytes::Bytes;
use log::Log;
use protocol::batch::Header;
use protocol::extract::Position;
use protocol::ids::TopicPartition;
use std::collections::BTreeSet;

impl BackupLaws {
    pub(in crate::backed) fn judge_logs(&mut self, world: &World) -> Result<(), String> {
        let image = &world.quorum.image;
        for (at, topic) in partitions_in(image).filter(|(_, it)| world.plan.link.is_none() || !is_linked(&it.name)) {
            for id in topic.partition(at.partition).into_iter().flat_map(|it| &it.replicas) {
                let Some(log) = world.process(*id).and_then(|process| process.log_of(at)) else { continue };
                let judged = match read(log, log.start_offset(), log.end_offset()) {
                    Err(_) if world.nodes[id].damaged.contains(&at) => continue,
                    found => found.and_then(|found| self.judge_log(at, log, found)),
                };
                judged.map_err(|how| {
                    self.law_of_writes(at).broken(format!("{} ({at}) on broker {id}: {how}", topic.name))
                })?;
            }
        }
        Ok(())
    }

    fn judge_log(&mut self, at: TopicPartition, log: &Log, found: Vec<(Header, Bytes)>) -> Result<(), String> {
        let (start, offset, unwritten) = (log.start_offset(), log.end_offset(), History::default());
        let history = self.histories.get(&at).unwrap_or(&unwritten);
        let end = Position { offset, epoch: offset.checked_sub(1).and_then(|last| log.epochs().epoch_at(last)) };
        let election = self.image.topics.last_unclean(at);
        // The elected log may have been compacted for the sake of records that it lacked.
        if election.is_none() || !history.is_compacted {
            compare(history, (start, end), found, &mut self.tally)?;
        }
        let written = history.before(end);
        if let Some(election) = election {
            let at_risk = history.batches().filter(|it| it.header.leader_epoch < election.leader_epoch.map(|it| it.0));
            return self.judge_acknowledged(at, start, written.into_iter().chain(at_risk));
        }
        self.judge_acknowledged(at, start, written.iter().copied())?;
        // Later writes may have replaced restored values in the log, but not in its history.
        let written = written.iter().map(|batch| (batch.header, batch.bytes.clone())).collect();
        self.judge_origin(at, start, written)
    }

    fn judge_acknowledged<'a>(
        &self,
        at: TopicPartition,
        start: u64,
        batches: impl IntoIterator<Item = &'a Batch>,
    ) -> Result<(), String> {
        let records: BTreeSet<_> =
            batches.into_iter().flat_map(|it| &it.records).map(|it| (it.offset, it.value)).collect();
        let lost = self.acknowledged.get(&at).into_iter().flatten().find(|it| it.0 >= start && !records.contains(*it));
        lost.map_or(Ok(()), |(offset, value)| {
            Err(format!("{value} was acknowledged at offset {offset}, and is not there"))
        })
    }

    /// Compares the batches of a restored partition with its cut, from the start of its log on.
    fn judge_origin(&mut self, at: TopicPartition, start: u64, mut found: Vec<(Header, Bytes)>) -> Result<(), String> {
        let Some(origin) = self.restored.get(&at) else { return Ok(()) };
        let row = self.cuts.get(origin.cut).and_then(|(state, _)| span(state, origin.at));
        let sources = self.lost_histories.as_ref().unwrap_or(&self.histories);
        let ((first, end), history) = row.zip(sources.get(&origin.at)).ok_or("the cut has no row")?;
        found.retain(|(header, _)| header.base_offset < end.offset);
        compare(history, (start.max(first), end), found, &mut self.tally)
            .map_err(|how| format!("{how}; from {origin:?}"))
    }
}
