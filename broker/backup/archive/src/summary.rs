//! What a history has, for people who want to restore from it: its window, pins, topics and cuts. It reads no pack.

use crate::choose::{Moment, Topics, Wanted};
use crate::completion::{Completion, Verdict};
use crate::error::{ArchiveError, Result, tolerate};
use crate::history::Archive;
use crate::limits::LISTED_CUTS_MAX;
use crate::pins::Pinned;
use crate::rows::{copy_of, label, span_of, stored_offset, topic_id};
use crate::state::State;
use protocol::ids::{TopicId, TopicPartition};
use protocol::rpc::pb::backup::v1::CutLabel;
use std::ops::RangeInclusive;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Summary {
    pub oldest: Option<CutLabel>,
    pub newest: Option<CutLabel>,
    /// The newest cut that is known to be exact and complete for everything.
    pub complete: Option<CutLabel>,
    pub pins: Vec<Pinned>,
    /// Of the newest cut that can be loaded, by name.
    pub topics: Vec<TopicSummary>,
    pub groups: u64,
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicSummary {
    pub id: TopicId,
    pub name: String,
    pub partitions: u32,
    /// Offsets between the starts and the ends.
    pub records: u64,
    /// Those of them that are not stored.
    pub lag_records: u64,
    pub bytes: u64,
    pub is_deleted: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CutSummary {
    pub label: CutLabel,
    pub is_full: bool,
    /// The first reason.
    pub inexact: Option<String>,
    /// The newest cut that was known to be complete by then.
    pub complete: u64,
    pub size: u64,
}

impl Archive {
    /// The cut with which the window begins, and the number of the newest one.
    pub async fn window(&self) -> Result<(Option<CutLabel>, u64)> {
        let (floor, newest) = (self.floor().await?, self.newest_cut().await?.unwrap_or(0));
        Ok((self.first_readable_cut(floor..=newest).await?.map(|stored| label(&stored.cut)), newest))
    }

    pub async fn summary(&self) -> Result<Summary> {
        let (oldest, newest) = self.window().await?;
        let mut summary = Summary { oldest, ..Summary::default() };
        match tolerate(self.pins().await)? {
            Ok(pins) => summary.pins = pins,
            Err(damage) => summary.warnings.push(format!("the pins cannot be listed, because {damage}")),
        }
        for pinning in self.pinnings().await? {
            // An old cut that needs a retired key must not hide the others.
            let replacement = match self.replacement(&pinning).await {
                Err(ArchiveError::WrongKey { .. }) => None,
                found => found?,
            };
            summary.warnings.extend(replacement.map(|damage| damage.to_string()));
        }
        let any = Wanted { moment: Moment::Latest, topics: Topics::Named(Vec::new()), groups: false, inexact: true };
        match self.choose_even_disputed(&any).await {
            Ok(chosen) => {
                describe(&chosen.state, &mut summary);
                summary.warnings.extend(chosen.warnings);
            }
            Err(ArchiveError::NotInBackup(reason)) => summary.warnings.extend((newest > 0).then_some(reason)),
            Err(error) => return Err(error),
        }
        Ok(summary)
    }

    /// The cuts in this range that can be read; the newest ones, if there are too many.
    pub async fn cuts(&self, numbers: RangeInclusive<u64>) -> Result<Vec<CutSummary>> {
        let last = self.newest_cut().await?.unwrap_or(0).min(*numbers.end());
        let first = (last + 1).saturating_sub(LISTED_CUTS_MAX).max(*numbers.start()).max(1);
        let (mut chain, mut cuts) = (self.chain(first..=last), Vec::new());
        while let Some(link) = chain.next_link().await? {
            cuts.extend(link.cut.ok().map(|stored| CutSummary {
                label: label(&stored.cut),
                is_full: stored.cut.full == stored.cut.number,
                inexact: stored.cut.inexact.map(|inexact| inexact.reason),
                complete: stored.cut.complete,
                size: stored.size + stored.spare_size,
            }));
        }
        Ok(cuts)
    }
}

fn describe(state: &State, summary: &mut Summary) {
    let head = state.head();
    summary.newest = Some(label(head));
    summary.complete = if head.inexact.is_none() && Completion::new(state).verdict() == Verdict::Complete {
        summary.newest
    } else {
        (head.complete > 0).then_some(CutLabel { number: head.complete, time_ms: head.complete_time_ms })
    };
    summary.groups = state.groups().len() as u64;
    for topic in &state.catalog().topics {
        let Some(id) = topic_id(&topic.id) else { continue };
        let (name, partitions, is_deleted) = (topic.name.clone(), topic.partitions, topic.last_live_cut.is_some());
        let mut sums = TopicSummary { id, name, partitions, is_deleted, ..TopicSummary::default() };
        for row in (0..partitions).filter_map(|partition| state.row(TopicPartition { topic: id, partition })) {
            let (span, copy) = (span_of(row), copy_of(row));
            sums.records = sums.records.saturating_add(span.end - span.start);
            sums.lag_records =
                sums.lag_records.saturating_add(span.end.saturating_sub(stored_offset(copy).max(span.start)));
            sums.bytes = sums.bytes.saturating_add(copy.sealed_bytes).saturating_add(copy.tail_bytes);
        }
        summary.topics.push(sums);
    }
    summary.topics.sort_by(|a, b| a.name.cmp(&b.name));
}
