//! What the cuts add up to: the rows of all partitions, the offsets of all groups and the catalog, as of one cut.
//!
//! It takes only cuts that continue its chain, and a refused cut changes nothing. A cut costs time for its own rows, unless it is full or has
//! a new catalog.

use crate::error::{ArchiveError, Result};
use crate::pb;
use crate::rows::{Approach, Standing, copy_of, follows, rows_of, span_of, tail_base, topic_id};
use protocol::ids::{TopicId, TopicPartition};
use protocol::rpc::pb::cuts::v1::GroupOffsets;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The default is the state before cut 1.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct State {
    head: pb::Cut,
    hash: [u8; 32],
    catalog: Arc<pb::Catalog>,
    /// Where each topic is in the catalog.
    topics: BTreeMap<TopicId, usize>,
    rows: BTreeMap<TopicPartition, pb::Row>,
    groups: BTreeMap<String, GroupOffsets>,
    /// The partitions for which the last cut is not complete by itself.
    behind: BTreeSet<TopicPartition>,
    full_size: u64,
    size_since_full: u64,
}

impl State {
    /// Takes the next cut, or any full one if it is the first. `catalog` is needed if the cut names another one than the cut before.
    pub fn apply(&mut self, cut: &pb::Cut, hash: [u8; 32], size: u64, catalog: Option<Arc<pb::Catalog>>) -> Result<()> {
        self.check_order(cut)?;
        let (is_full, has_new_catalog) = (cut.full == cut.number, cut.catalog != self.head.catalog);
        if has_new_catalog {
            let absent = || ArchiveError::Invalid(format!("the catalog of cut {} was not given", cut.number));
            self.adopt(catalog.ok_or_else(absent)?);
        }
        if is_full {
            self.rows.clear();
            self.groups.clear();
            (self.full_size, self.size_since_full) = (size, 0);
        } else {
            self.size_since_full += size;
        }
        for (at, row) in rows_of(cut) {
            if self.topics.contains_key(&at.topic) {
                self.replace_row(at, row);
            }
        }
        for group in &cut.groups {
            if group.offsets.is_empty() {
                self.groups.remove(&group.group);
            } else {
                self.groups.insert(group.group.clone(), group.clone());
            }
        }
        if is_full || has_new_catalog {
            self.find_behind();
        }
        (self.head, self.hash) = (head_of(cut), hash);
        Ok(())
    }

    /// Forgets the rows of all other topics. No further cut may be applied then.
    pub fn keep_rows_of(&mut self, topics: &BTreeSet<TopicId>) {
        self.rows.retain(|at, _| topics.contains(&at.topic));
    }

    /// The last cut, without its rows and groups.
    pub fn head(&self) -> &pb::Cut {
        &self.head
    }

    pub fn hash(&self) -> [u8; 32] {
        self.hash
    }

    pub fn catalog(&self) -> &Arc<pb::Catalog> {
        &self.catalog
    }

    pub fn topic(&self, id: TopicId) -> Option<&pb::CatalogTopic> {
        self.catalog.topics.get(*self.topics.get(&id)?)
    }

    pub fn live_topics(&self) -> impl Iterator<Item = (TopicId, &pb::CatalogTopic)> {
        let topics = self.topics.iter().map(|(id, index)| (*id, &self.catalog.topics[*index]));
        topics.filter(|(_, topic)| topic.last_live_cut.is_none())
    }

    /// The rows as a full cut has them: without `places`, and with all reusable places of the tail.
    pub fn rows(&self) -> &BTreeMap<TopicPartition, pb::Row> {
        &self.rows
    }

    pub fn row(&self, at: TopicPartition) -> Option<&pb::Row> {
        self.rows.get(&at)
    }

    pub fn groups(&self) -> &BTreeMap<String, GroupOffsets> {
        &self.groups
    }

    pub fn full_size(&self) -> u64 {
        self.full_size
    }

    pub fn size_since_full(&self) -> u64 {
        self.size_since_full
    }

    pub(crate) fn behind(&self) -> &BTreeSet<TopicPartition> {
        &self.behind
    }

    /// Whether the catalog has the partition. Without that, a restore would leave its records out.
    pub(crate) fn has_partition(&self, at: TopicPartition) -> bool {
        self.topic(at.topic).is_some_and(|topic| at.partition < topic.partitions)
    }

    fn check_order(&self, cut: &pb::Cut) -> Result<()> {
        let (last, is_full) = (self.head.number, cut.full == cut.number);
        let fits = match last {
            0 => is_full,
            _ => cut.number == last + 1 && follows(cut, &self.hash) && (is_full || cut.full == self.head.full),
        };
        if fits {
            return Ok(());
        }
        let reason =
            if last == 0 { "it is not a full cut".to_owned() } else { format!("it does not follow cut {last}") };
        Err(ArchiveError::damaged(&format!("cut {}", cut.number), reason))
    }

    fn adopt(&mut self, catalog: Arc<pb::Catalog>) {
        let ids = catalog.topics.iter().enumerate();
        self.topics = ids.filter_map(|(index, topic)| Some((topic_id(&topic.id)?, index))).collect();
        self.rows.retain(|at, _| self.topics.contains_key(&at.topic));
        self.catalog = catalog;
    }

    fn replace_row(&mut self, at: TopicPartition, new: &pb::Row) {
        let copy = copy_of(new);
        let continued = self.rows.remove(&at).filter(|old| copy_of(old).generation == copy.generation);
        let mut reusable = continued.map(|old| old.reusable).unwrap_or_default();
        let known = reusable.last().map_or(0, |place| place.end);
        reusable.extend(new.reusable.iter().filter(|place| place.base >= known).cloned());
        reusable.retain(|place| place.base >= tail_base(copy));
        let row = pb::Row { places: Vec::new(), reusable, copy: new.copy.clone(), ..*new };
        if self.is_behind(at, &row) {
            self.behind.insert(at);
        } else {
            self.behind.remove(&at);
        }
        self.rows.insert(at, row);
    }

    fn is_behind(&self, at: TopicPartition, row: &pb::Row) -> bool {
        Approach::begin(row).1 != Standing::Complete || !(self.has_partition(at) || span_of(row).is_empty())
    }

    fn find_behind(&mut self) {
        let mut behind: BTreeSet<TopicPartition> =
            self.rows.iter().filter(|(at, row)| self.is_behind(**at, row)).map(|(at, _)| *at).collect();
        for (&topic, &index) in &self.topics {
            let partitions =
                (0..self.catalog.topics[index].partitions).map(|partition| TopicPartition { topic, partition });
            behind.extend(partitions.filter(|at| !self.rows.contains_key(at)));
        }
        self.behind = behind;
    }
}

fn head_of(cut: &pb::Cut) -> pb::Cut {
    pb::Cut {
        previous: cut.previous.clone(),
        catalog: cut.catalog.clone(),
        inexact: cut.inexact.clone(),
        damaged_rounds: cut.damaged_rounds.clone(),
        lost_rounds: cut.lost_rounds.clone(),
        topics: Vec::new(),
        groups: Vec::new(),
        ..*cut
    }
}
