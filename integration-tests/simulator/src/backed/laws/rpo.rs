//! The RPO of a backup: when health states it, a restore must bring back everything that was committed before. For a mirror, that is
//! what its owner had committed.

use super::BackupLaws;
use super::cuts::span;
use super::history::History;
use crate::laws::Law;
use crate::sometimes::Sometimes;
use archive::State;
use broker_engine::partition::Partition;
use broker_replica::RoleName;
use protocol::extract::Position;
use protocol::ids::{LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use std::collections::BTreeMap;

type Histories = BTreeMap<TopicPartition, History>;
/// When the committed end of a partition has risen, and to where.
type Rise = (Millis, Position);

#[derive(Debug, Default)]
struct Rises {
    sure: Vec<Rise>,
    /// From before a switch, or an unclean election at the owner. They count if the log has gone on from them.
    doubted: Vec<Rise>,
    /// The leader epoch of the last such election.
    election: Option<LeaderEpoch>,
}

impl Rises {
    fn doubt(&mut self, history: &History) {
        if let Some((_, newest)) = self.sure.last() {
            self.doubted.retain(|(_, end)| history.leads(*end, *newest));
        }
        self.doubted.append(&mut self.sure);
    }

    /// The highest rise before this time that has survived a doubt.
    fn survivor(&self, history: &History, time: Millis) -> Option<Rise> {
        let (_, newest) = self.sure.last()?;
        let survivors = self.doubted.iter().filter(|(when, end)| *when < time && history.leads(*end, *newest));
        survivors.max_by_key(|(_, end)| end.offset).copied()
    }
}

#[derive(Debug, Default)]
pub(super) struct Timeline {
    rises: BTreeMap<TopicPartition, Rises>,
    /// The newest image that a broker has. Until that has a restored or mirrored topic, no client can read it here.
    applied: MetadataImage,
}

fn is_backed_up(image: &MetadataImage, at: TopicPartition) -> bool {
    image.topics.get(at.topic).is_some_and(|topic| topic.is_live() && image.is_backed_up(topic))
}

impl Timeline {
    pub(super) fn note_applied(&mut self, image: &MetadataImage) {
        if image.batch_no > self.applied.batch_no {
            self.applied = image.clone();
        }
    }

    pub(super) fn note(&mut self, image: &MetadataImage, partition: &Partition, now: Millis) {
        let (at, offset) = (partition.at(), partition.replica().high_watermark());
        let rises = &mut self.rises.entry(at).or_default().sure;
        if rises.last().is_none_or(|(_, last)| last.offset < offset)
            && is_backed_up(image, at)
            && is_backed_up(&self.applied, at)
        {
            let epoch = offset.checked_sub(1).and_then(|last| partition.log().epochs().epoch_at(last));
            rises.push((now, Position { offset, epoch }));
        }
    }

    /// The same for a replica in the cluster that this one mirrors, whose broker has the second image.
    pub(super) fn note_at_owner(
        &mut self,
        (image, theirs): (&MetadataImage, &MetadataImage),
        partition: &Partition,
        history: &History,
        now: Millis,
    ) {
        let at = partition.at();
        let election = theirs.topics.last_unclean(at).and_then(|it| it.leader_epoch);
        let (rises, is_waiting) = (self.rises.entry(at).or_default(), theirs.links.foreign_log(at).is_waiting);
        if is_waiting || rises.election < election {
            rises.election = election.max(rises.election);
            rises.doubt(history);
        }
        let leads = matches!(partition.replica().role(), RoleName::Leader(epoch) if Some(epoch) >= rises.election);
        if leads && !is_waiting {
            self.note(image, partition, now);
        }
    }

    /// Forgets the records that a deletion or an unclean election has given up, and doubts those that a link may have.
    pub(super) fn follow(&mut self, before: &MetadataImage, after: &MetadataImage, histories: &Histories) {
        let role = |image: &MetadataImage, at: TopicPartition| {
            image.links.of_topic(at.topic).map(|link| (link.state.owns(), link.state.copies()))
        };
        self.rises.retain(|at, rises| {
            if let Some(new) =
                after.topics.last_unclean(*at).filter(|new| Some(*new) != before.topics.last_unclean(*at))
            {
                rises.sure.retain(|(_, end)| end.offset <= new.log_end);
                rises.doubted.retain(|(_, end)| end.offset <= new.log_end);
            }
            if role(before, *at) != role(after, *at) {
                rises.doubt(&histories[at]);
            }
            is_backed_up(after, *at)
        });
    }

    /// The last sure rise of each partition before this time.
    fn before(&self, time: Millis) -> Vec<(TopicPartition, Rise)> {
        let last = |rises: &Rises| rises.sure.iter().rfind(|(when, end)| *when < time && end.offset > 0).copied();
        self.rises.iter().filter_map(|(at, rises)| Some((*at, last(rises)?))).collect()
    }

    fn survivors(&self, histories: &Histories, time: Millis) -> Vec<(TopicPartition, Rise)> {
        self.rises.iter().filter_map(|(at, rises)| Some((*at, rises.survivor(&histories[at], time)?))).collect()
    }
}

fn untrue(before: Millis, why: &str) -> String {
    Law::HealthIsTrue.broken(format!("the backup's RPO begins at {before} ms, but {why}"))
}

fn expect_in(state: &State, rises: &[(TopicPartition, Rise)], before: Millis) -> Result<(), String> {
    for (at, (when, committed)) in rises {
        let (number, end) = (state.head().number, span(state, *at).map_or(0, |(_, end)| end.offset));
        if end < committed.offset {
            let why = format!("cut {number} ends {at} at {end}, and {committed:?} was committed at {when} ms");
            return Err(untrue(before, &why));
        }
    }
    Ok(())
}

impl BackupLaws {
    /// The cluster says that it is healthy, and that what was committed before this time can be restored.
    pub(in crate::backed) fn judge_rpo(&mut self, before: Millis) -> Result<(), String> {
        let sure = self.timeline.before(before);
        let has_doubts = self.timeline.rises.values().any(|rises| !rises.doubted.is_empty());
        if self.is_copy || (sure.is_empty() && !has_doubts) {
            return Ok(());
        }
        let latest = self.cuts.latest().map_err(|error| untrue(before, &format!("a restore says: {error}")))?;
        let Some(state) = latest else { return Ok(()) };
        expect_in(state, &sure, before)?;
        self.tally.sometimes(Sometimes::BackupRpoFoundTrue);
        self.stated_rpos.insert(state.head().number, before);
        for (cut, before) in &self.stated_rpos {
            let survivors = self.timeline.survivors(&self.histories, *before);
            expect_in(&self.cuts.get(*cut).expect("a restore would have taken it").0, &survivors, *before)?;
            self.tally.saw_if(!survivors.is_empty(), Sometimes::BackupRpoCoveredSurvivors);
        }
        if self.timeline.rises.values().all(|rises| !rises.sure.is_empty() || rises.doubted.is_empty()) {
            self.stated_rpos.clear();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use archive::testing::partition;

    #[test]
    fn a_cut_owes_what_a_switch_has_kept_and_not_what_it_has_lost() {
        let end = |offset, epoch| Position { offset, epoch: Some(epoch) };
        let history = History::with_epochs(&[Position::default(), end(5, 0)]);
        let mut rises = Rises { sure: vec![(10, end(5, 0)), (20, end(8, 0))], ..Rises::default() };
        rises.doubt(&history);
        rises.sure.push((40, end(9, 1)));
        let owed = rises.survivor(&history, 30).unwrap();
        assert_eq!(owed, (10, end(5, 0)));
        assert!(expect_in(&State::default(), &[(partition(1, 0), owed)], 30).is_err());
    }
}
