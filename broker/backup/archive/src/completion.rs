//! Whether the archive has everything below the ends of one cut. The archivist and the readers both ask here, so they cannot disagree.
//!
//! A cut is complete for a partition if the partition is empty, or if all of this holds:
//! * The copy begins at or before the log start.
//! * It reaches the end in this cut or a later one, in the same generation all the way.
//! * The batch before the end has the epoch of the end, so the copy has the records that the cut means.
//! * Compaction had not looked beyond the end when those records were read, so no value of that time is gone.
//!
//! It takes time and memory only for partitions that are behind.

use crate::pb;
use crate::rows::{Approach, LackCause, Standing, copy_of, label, rows_of, span_of, stored_offset};
use crate::state::State;
use protocol::ids::{TopicId, TopicPartition};
use protocol::rpc::pb::backup::v1::CutLabel;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Complete,
    /// Later cuts may complete it.
    Pending,
    Never,
}

/// A partition that a cut cannot restore as it was.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lack {
    pub at: TopicPartition,
    pub wanted: Range<u64>,
    /// What the archive has instead. A copy that has diverged may go beyond the end.
    pub usable: Range<u64>,
    pub cause: LackCause,
}

#[derive(Debug, Clone)]
pub struct Completion {
    cut: CutLabel,
    last: u64,
    through: u64,
    waiting: BTreeMap<TopicPartition, Approach>,
    lacks: Vec<Lack>,
}

impl Completion {
    /// For the last cut of the state, and all topics that were not deleted by then.
    pub fn new(state: &State) -> Completion {
        Completion::select(state, &|id| state.topic(id).is_some_and(|topic| topic.last_live_cut.is_none()))
    }

    pub fn of(state: &State, topics: &BTreeSet<TopicId>) -> Completion {
        Completion::select(state, &|id| topics.contains(&id))
    }

    fn select(state: &State, is_wanted: &dyn Fn(TopicId) -> bool) -> Completion {
        let cut = label(state.head());
        let (mut waiting, mut lacks) = (BTreeMap::new(), Vec::new());
        for &at in state.behind().iter().filter(|at| is_wanted(at.topic)) {
            let Some(row) = state.row(at).filter(|_| state.has_partition(at)) else {
                lacks.push(Lack {
                    at,
                    wanted: state.row(at).map_or(0..0, span_of),
                    usable: 0..0,
                    cause: LackCause::NoRow,
                });
                continue;
            };
            match Approach::begin(row) {
                (_, Standing::Complete) => {}
                (approach, Standing::Lacking(cause)) => lacks.push(lack(at, &approach, cause)),
                (approach, Standing::Waiting) => {
                    waiting.insert(at, approach);
                }
            }
        }
        Completion { cut, last: cut.number, through: cut.number, waiting, lacks }
    }

    /// Takes each later cut in order. After one is left out, nothing more can be completed.
    pub fn apply(&mut self, later: &pb::Cut) {
        if later.number <= self.last || self.waiting.is_empty() {
            return;
        }
        if later.number != self.last + 1 {
            return self.give_up(&BTreeSet::new());
        }
        self.last = later.number;
        let mut present = BTreeSet::new();
        for (at, row) in rows_of(later) {
            let Some(approach) = self.waiting.get_mut(&at) else { continue };
            let before = approach.stored;
            let standing = approach.advance(row);
            if approach.stored != before {
                self.through = later.number;
            }
            match standing {
                Standing::Waiting => {
                    present.insert(at);
                    continue;
                }
                Standing::Lacking(cause) => self.lacks.push(lack(at, approach, cause)),
                Standing::Complete => {}
            }
            self.waiting.remove(&at);
        }
        if later.full == later.number {
            self.give_up(&present);
        }
    }

    pub fn cut(&self) -> CutLabel {
        self.cut
    }

    /// The last cut whose uploads it needs.
    pub fn through(&self) -> u64 {
        self.through
    }

    pub fn verdict(&self) -> Verdict {
        match (self.lacks.is_empty(), self.waiting.is_empty()) {
            (false, _) => Verdict::Never,
            (true, false) => Verdict::Pending,
            (true, true) => Verdict::Complete,
        }
    }

    /// How many partitions later cuts may still complete.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Every partition that is not complete now, in order.
    pub fn lacks(&self) -> Vec<Lack> {
        let waiting = self.waiting.iter().map(|(at, approach)| lack(*at, approach, LackCause::NotStored));
        let mut lacks: Vec<Lack> = waiting.chain(self.lacks.iter().cloned()).collect();
        lacks.sort_by_key(|lack| lack.at);
        lacks
    }

    /// The last cut that it has taken.
    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// Whether a later state shows that some copy has still not reached its end. The cuts between need not be read then.
    pub(crate) fn is_pending_in(&self, later: &State) -> bool {
        self.waiting.iter().any(|(at, approach)| {
            let copy = later.row(*at).map(copy_of);
            copy.is_some_and(|copy| copy.generation == approach.generation && stored_offset(copy) < approach.end.offset)
        })
    }

    fn give_up(&mut self, except: &BTreeSet<TopicPartition>) {
        self.waiting.retain(|at, approach| {
            if !except.contains(at) {
                self.lacks.push(lack(*at, approach, LackCause::NotStored));
            }
            except.contains(at)
        });
    }
}

fn lack(at: TopicPartition, approach: &Approach, cause: LackCause) -> Lack {
    Lack { at, wanted: approach.start..approach.end.offset, usable: approach.usable(), cause }
}
