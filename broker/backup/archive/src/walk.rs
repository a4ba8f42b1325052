//! Goes through everything that a row of cuts needs. `verify`, `expire` and `copy` all ask here, so they agree on what that is.
//!
//! A walk begins at a full cut. It first has the earlier cuts in which that cut's tails lie, then its indexes, then the cut, and then each later
//! cut after its new indexes. It remembers two indexes and one offset for each partition.

use crate::calls::concurrently;
use crate::chain::{Chain, Link};
use crate::completion::Completion;
use crate::error::{ArchiveError, Result, tolerate};
use crate::history::Archive;
use crate::limits::{CALLS_IN_FLIGHT, WALK_ITEMS_MAX};
use crate::pb;
use crate::rows::{copy_of, rows_of, stored_offset, tail_base};
use crate::stand_ins::Flawed;
use crate::tails::{Cursor, Need, Tails};
use bytes::Bytes;
use futures_util::future::FutureExt;
use futures_util::stream::{BoxStream, StreamExt};
use protocol::ids::TopicPartition;
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Range, RangeInclusive};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    pub cuts_done: u64,
    pub cuts: u64,
    pub objects: u64,
    pub bytes: u64,
}

pub type OnProgress<'a> = &'a (dyn Fn(Progress) + Sync);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Amount {
    pub objects: u64,
    pub bytes: u64,
}

impl Amount {
    pub(crate) fn count(&mut self, bytes: u64) {
        self.objects += 1;
        self.bytes = self.bytes.saturating_add(bytes);
    }

    pub(crate) fn progress(self, cuts_done: u64, cuts: u64) -> Progress {
        Progress { cuts_done: cuts_done.min(cuts), cuts, objects: self.objects, bytes: self.bytes }
    }
}

/// A sealed stretch.
#[derive(Debug, Clone)]
pub(crate) struct Sealed {
    pub(crate) at: TopicPartition,
    pub(crate) index: pb::ObjectRef,
    /// Those of the newest stretch include the earlier ones, which cannot be found without it.
    pub(crate) offsets: Range<u64>,
    log_start: u64,
    is_newest: bool,
    /// The index up to which the partition's stretches have been visited.
    visited: Option<Bytes>,
}

impl Sealed {
    /// A stretch below the log start is kept while an index lists it, but only a later cut whose start has fallen misses it.
    pub(crate) fn is_needed(&self) -> bool {
        self.offsets.end > self.log_start
    }
}

#[derive(Debug)]
pub(crate) struct IndexStep {
    pub(crate) sealed: Sealed,
    pub(crate) damage: Option<ArchiveError>,
    /// Why it was read from a stand-in, unless it is mended.
    pub(crate) flaw: Option<ArchiveError>,
    /// If it is a partition's newest index and can be read, the ids of the earlier ones.
    pub(crate) earlier: Option<Vec<Bytes>>,
}

#[derive(Debug)]
pub(crate) struct CutStep {
    pub(crate) link: Link,
    /// It is read only for the tails of a later cut.
    pub(crate) is_past: bool,
    /// Its catalog, if the cut before has another one.
    pub(crate) catalog: Option<pb::ObjectRef>,
}

#[derive(Debug)]
pub(crate) enum Subject {
    Index(Box<IndexStep>),
    Cut(Box<CutStep>),
}

/// An index or a cut, with the places that are needed of it.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) subject: Subject,
    pub(crate) needs: Vec<Need>,
}

pub(crate) struct Walk {
    archive: Archive,
    cuts: Chain,
    /// The full cut at which it begins.
    start: u64,
    /// Cuts up to this one, and what they need, are left out.
    done: u64,
    /// The cuts that could not be read when `start` was chosen.
    passed_over: Vec<RangeInclusive<u64>>,
    tails: Tails,
    catalog: Option<pb::ObjectRef>,
    /// The newest index of each partition, and whether it could be read.
    newest: BTreeMap<TopicPartition, (Bytes, bool)>,
    /// The last earlier index that each partition's newest has listed.
    last_earlier: BTreeMap<TopicPartition, Bytes>,
    unread: VecDeque<Sealed>,
    /// The cut that follows those indexes.
    held: Option<Step>,
    /// The last cut that is in a map, according to those that were visited.
    pub(crate) mapped: u64,
}

impl Archive {
    /// The cuts that a pinned one needs, unless they are later than `last`. After damage, it may need more.
    pub(crate) async fn cuts_of_pin(&self, cut: u64, last: u64) -> Result<(RangeInclusive<u64>, Option<ArchiveError>)> {
        let mut completion = match tolerate(self.load(cut).await)? {
            Ok(state) => Completion::new(&state),
            Err(damage) => return Ok((cut..=cut, Some(damage))),
        };
        let damage = self.complete(&mut completion, last).await?;
        Ok((cut..=completion.last() + u64::from(damage.is_some()), damage))
    }

    /// The oldest cut that a walk from this full cut reads. It is kept even if the later cuts no longer have its records in their tails.
    pub async fn first_walked(&self, full: u64) -> Result<u64> {
        let stored = self.read_cut_or_spare(full).await?;
        Ok(tails_of(self, &stored.cut, 0).since().unwrap_or(full).min(full))
    }

    /// Fails if the damage that has limited the `walked` cuts of a pin has passed since. The walk may then have reported nothing.
    pub(crate) async fn confirm_damage(
        &self,
        walked: RangeInclusive<u64>,
        last: u64,
        damage: Option<ArchiveError>,
    ) -> Result<()> {
        let Some(damage) = damage else { return Ok(()) };
        if self.cuts_of_pin(*walked.start(), last).await?.0.end() <= walked.end() {
            return Ok(());
        }
        Err(ArchiveError::Unreachable(format!("{damage}. It was intact on a later read; try again")))
    }
}

/// The tails that a walk from this full cut follows, if the cuts up to `done` have been visited.
fn tails_of(archive: &Archive, full: &pb::Cut, done: u64) -> Tails {
    let mut tails = Tails::new(archive);
    for (at, row) in rows_of(full) {
        let from = if full.number <= done { stored_offset(copy_of(row)) } else { 0 };
        tails.want(at, row, full.number, from..u64::MAX);
    }
    tails
}

impl Walk {
    /// Over these cuts, and those since the full one before them. Cuts up to `done` are taken to have been visited.
    pub(crate) async fn begin(archive: &Archive, cuts: RangeInclusive<u64>, done: u64) -> Result<Walk> {
        let (first, last) = cuts.into_inner();
        let full = tolerate(archive.read_cut_or_spare(first).await)?.ok().map(|stored| stored.cut.full);
        let mut passed_over = Vec::from_iter(full.is_none().then_some(first..=first));
        let first = full.unwrap_or(first);
        let (mut tails, mut start, mut search) = (Tails::new(archive), u64::MAX, archive.chain(first..=last));
        while let Some(link) = search.next_link().await? {
            passed_over.extend(link.cut.is_err().then_some(link.numbers));
            let Some(stored) = link.cut.ok().filter(|stored| stored.cut.full == stored.cut.number) else { continue };
            start = stored.cut.number;
            tails = tails_of(archive, &stored.cut, done);
            break;
        }
        let cuts = archive.chain(tails.since().unwrap_or(first).min(first)..=last);
        let (newest, unread) = (BTreeMap::new(), VecDeque::new());
        Ok(Walk {
            archive: archive.clone(),
            cuts,
            start,
            done,
            passed_over,
            tails,
            catalog: None,
            newest,
            last_earlier: BTreeMap::new(),
            unread,
            held: None,
            mapped: 0,
        })
    }

    /// Goes on to a cut that was written since. False if it cannot, because it has found no full cut to begin at.
    pub(crate) fn extend(&mut self, last: u64) -> bool {
        self.cuts.extend(last);
        self.start != u64::MAX
    }

    /// A few steps, whose objects can be dealt with at the same time. Empty at the end.
    pub(crate) async fn next_steps(&mut self) -> Result<Vec<Step>> {
        let (mut steps, mut items) = (Vec::new(), 0);
        while steps.len() < CALLS_IN_FLIGHT && items < WALK_ITEMS_MAX {
            let known = steps.len();
            if !self.unread.is_empty() {
                self.visit_indexes(&mut steps).await?;
            } else if let Some(step) = self.held.take() {
                steps.push(step);
            } else if let Some(link) = self.cuts.next_link().await? {
                self.visit_cut(link).await?;
            } else {
                break;
            }
            items += steps[known..].iter().map(Step::items).sum::<usize>();
        }
        Ok(steps)
    }

    async fn visit_cut(&mut self, link: Link) -> Result<()> {
        let (is_past, is_done) = (*link.numbers.start() < self.start, *link.numbers.end() <= self.done);
        let (mut needs, mut catalog) = (Vec::new(), None);
        match &link.cut {
            // The walk has begun too late, and no step would tell of any damage.
            Ok(stored) if self.passed_over.iter().any(|numbers| numbers.contains(&stored.cut.number)) => {
                let name = self.archive.names().cut(stored.cut.number);
                let text = format!("the store returned object {name} intact only on a later read; try again");
                return Err(ArchiveError::Unreachable(text));
            }
            Ok(stored) => {
                self.mapped = self.mapped.max(stored.cut.mapped);
                needs = self.tails.advance(&stored.cut);
                if !is_past {
                    self.tails.open();
                    self.find_indexes(&stored.cut, is_done, &mut needs);
                    if self.catalog != stored.cut.catalog {
                        self.catalog.clone_from(&stored.cut.catalog);
                        catalog.clone_from(&stored.cut.catalog);
                    }
                }
            }
            Err(damage) => self.tails.skip(&link.numbers, damage).await?,
        }
        if !is_done {
            self.held = Some(Step { subject: Subject::Cut(Box::new(CutStep { link, is_past, catalog })), needs });
        }
        Ok(())
    }

    fn find_indexes(&mut self, cut: &pb::Cut, is_done: bool, needs: &mut Vec<Need>) {
        for (at, row) in rows_of(cut) {
            let copy = copy_of(row);
            let offsets = copy.first..tail_base(copy);
            let Some(index) = &copy.index else {
                if row.start.max(offsets.start) < offsets.end {
                    needs.push(Need { at, offsets, place: Err(self.archive.no_index(cut.number)) });
                }
                continue;
            };
            if self.newest.get(&at).is_some_and(|(id, _)| *id == index.id) {
                continue;
            }
            let before = self.newest.insert(at, (index.id.clone(), true));
            if !is_done {
                let visited = before.and_then(|(id, was_read)| was_read.then_some(id));
                let (index, log_start) = (index.clone(), row.start);
                self.unread.push_back(Sealed { at, index, offsets, log_start, is_newest: true, visited });
            }
        }
    }

    async fn visit_indexes(&mut self, steps: &mut Vec<Step>) -> Result<()> {
        let stretches: Vec<Sealed> = self.unread.drain(..self.unread.len().min(CALLS_IN_FLIGHT)).collect();
        let indexes: Vec<Result<Flawed<pb::Index>>> = read_indexes(&self.archive, &stretches).collect().await;
        for (sealed, index) in stretches.into_iter().zip(indexes) {
            let (mut step, mut needs) = (IndexStep { sealed, damage: None, flaw: None, earlier: None }, Vec::new());
            match tolerate(index)? {
                Ok((index, flaw)) => {
                    step.flaw = flaw;
                    self.visit_index(&mut step, &index, &mut needs);
                }
                Err(damage) => {
                    if step.sealed.is_newest {
                        self.newest.insert(step.sealed.at, (step.sealed.index.id.clone(), false));
                    }
                    step.damage = Some(damage);
                }
            }
            steps.push(Step { subject: Subject::Index(Box::new(step)), needs });
        }
        Ok(())
    }

    fn visit_index(&mut self, step: &mut IndexStep, index: &pb::Index, needs: &mut Vec<Need>) {
        let sealed = &step.sealed;
        let mut from = sealed.offsets.start;
        if sealed.is_newest {
            let ids: Vec<Bytes> =
                index.earlier.iter().filter_map(|stretch| Some(stretch.index.as_ref()?.id.clone())).collect();
            let visited = ids.iter().position(|id| Some(id) == sealed.visited.as_ref()).map_or(0, |last| last + 1);
            // A pruning replaces the newest index and the first. Those in between have been visited.
            let is_pruned =
                ids.last().is_some_and(|last| self.last_earlier.insert(sealed.at, last.clone()).as_ref() == Some(last));
            let unvisited = visited..if is_pruned { 1 } else { index.earlier.len() };
            for (number, stretch) in index.earlier.iter().enumerate() {
                // A reader expects each stretch to go on where the one before ends.
                let offsets = from.min(stretch.base)..stretch.end;
                from = stretch.end;
                if let Some(index) = stretch.index.clone().filter(|_| unvisited.contains(&number)) {
                    self.unread.push_back(Sealed { index, offsets, is_newest: false, visited: None, ..*sealed });
                }
            }
            step.earlier = Some(ids);
        }
        // Every place is kept, but offsets below the log start may be left out.
        let first = index.places.first().map_or(u64::MAX, |place| place.base);
        let mut cursor = Cursor { at: sealed.at, rest: first.min(from.max(sealed.log_start))..u64::MAX };
        cursor.pass(&index.places, sealed.offsets.end, &self.archive.index_gap(&sealed.index), needs);
    }
}

fn read_indexes<'a>(archive: &'a Archive, stretches: &'a [Sealed]) -> BoxStream<'a, Result<Flawed<pb::Index>>> {
    let reads = stretches.iter().map(|sealed| archive.read_index_of(sealed.at, &sealed.index).boxed());
    concurrently(reads.collect(), CALLS_IN_FLIGHT)
}

impl Step {
    /// False for a stretch below the log start of the first cut that lists it.
    pub(crate) fn is_needed(&self) -> bool {
        match &self.subject {
            Subject::Index(step) => step.sealed.is_needed(),
            Subject::Cut(_) => true,
        }
    }

    fn items(&self) -> usize {
        let rows = match &self.subject {
            Subject::Index(_) => 0,
            Subject::Cut(step) => step.link.cut.as_ref().map_or(0, |stored| rows_of(&stored.cut).count()),
        };
        rows + self.needs.len()
    }
}
