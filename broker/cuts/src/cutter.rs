//! Takes one cut.
//!
//! * State: the step under way, the brokers that have yet to answer it, what the others have reported, and the first failure.
//! * Inputs: exactly one answer or error for each ask. If a broker had newer metadata, also images and the time, after the last answer.
//! * Effects: the asks of the next step, and finally the cut or why there is none.
//! * Invariants: a step begins only after all answers to the one before. A cut has every partition of its [`Extent`], on which all brokers
//!   agree, and each transaction coordinator has confirmed its hold in the leader epoch in which it began it. Whoever was asked to hold
//!   is asked to release, whatever fails. The outcome comes when no ask is open. An end is read only after those of all topics with an
//!   earlier [`CutOrder`], and counts only if its leader cannot have had a successor.
//!
//! A cut for the backup, or one that may be partial, goes through all steps whatever fails, and `inexact` then works out what it lacks.
//!
//! A link's cut is whole without the coordinators that the link awaits, since they serve nothing of it. The caller adds their groups.

mod inexact;

use protocol::error::ApiError;
use protocol::ids::{BrokerId, LinkId, Millis, TopicId};
use protocol::metadata::batch::chain;
use protocol::metadata::configs::cut_order::CutOrder;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::AwaitedCoordinators;
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use protocol::metadata::record::ConfigResource;
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{topic_id, topic_id_bytes, uuid};
use protocol::rpc::pb::cuts::v1::{
    Coordinated, Cut, CutRequest, CutResponse, DeletedTopic, Order, PartitionEnd, Scope, Step, Ties, TopicEnds,
};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::error::CutError;
use crate::extent::Extent;
use crate::limits::{HOLD_MS, IMAGE_WAIT_MS, SPLIT_OFFSETS_NAMED_MAX};
use inexact::Exactness;

/// Requests to send, at most one for each broker.
pub type Asks = Vec<(BrokerId, CutRequest)>;

/// What follows from an answer.
#[derive(Debug, Default)]
pub struct Progress {
    pub asks: Asks,
    /// Given once, at the end: here, or else by [`Cutter::finish`].
    pub outcome: Option<Result<Cut, CutError>>,
}

/// The leader epochs in which the partitions of an internal topic have carried a step out.
type Epochs = BTreeMap<u32, u32>;

/// A finished step of [`Step::Ends`].
#[derive(Debug)]
struct Reading {
    order: CutOrder,
    answered_from: BTreeMap<BrokerId, u64>,
}

impl Reading {
    /// A broker that has answered from a newer image.
    fn ahead_of(&self, image: &MetadataImage) -> Option<BrokerId> {
        self.answered_from.iter().find(|(_, batch_no)| **batch_no > image.batch_no.0).map(|(broker, _)| *broker)
    }
}

/// A cut that is being taken.
#[derive(Debug)]
pub struct Cutter {
    scope: Scope,
    extent: Extent,
    awaited: AwaitedCoordinators,
    fingerprint: u64,
    began_at: Millis,
    transaction_brokers: BTreeSet<BrokerId>,
    /// Empty if the scope has no groups.
    group_brokers: BTreeSet<BrokerId>,
    /// Includes brokers that lead nothing, because a broker's permit to write dates from its part in a cut.
    all_brokers: BTreeSet<BrokerId>,
    step: Step,
    /// The topics whose order is not the normal one.
    orders: BTreeMap<TopicId, CutOrder>,
    /// The order of the topics that [`Step::Ends`] now reads. Brokers may report others too.
    reading: CutOrder,
    waiting_for: BTreeSet<BrokerId>,
    /// The coordinators that have carried out the step under way.
    coordinated: Epochs,
    held: Epochs,
    /// The newest image from which a broker has reported ties.
    ties_batch_no: u64,
    /// In the order of their partitions, once a step has ended.
    ends: BTreeMap<TopicId, Vec<PartitionEnd>>,
    /// The numbers of the images from which brokers have answered the step under way.
    answered_from: BTreeMap<BrokerId, u64>,
    readings: Vec<Reading>,
    /// A broker has reported ends from a newer image. All readings are then judged at the end, by an image that has caught up.
    was_behind: bool,
    /// Set from the last answer until the outcome.
    deadline: Option<Millis>,
    /// Without its ends.
    cut: Cut,
    failure: Option<CutError>,
    /// Only for the backup and for a cut that may be partial, which have no `failure`.
    exactness: Option<Exactness>,
}

impl Cutter {
    /// Begins a cut, unless it is a link's and a partition that it needs lacks a leader. Brokers should answer from `image` or a newer one.
    /// A scope without a holder is the backup's, and covers all groups.
    pub fn begin(id: u64, scope: Scope, image: &MetadataImage, now_ms: Millis) -> Result<(Self, Asks), CutError> {
        let is_for_backup = scope.holder.is_empty();
        let transactions = image.topics.by_name(TRANSACTIONS_TOPIC);
        let offsets = image.topics.by_name(OFFSETS_TOPIC).filter(|_| is_for_backup || !scope.groups.is_empty());
        let (extent, awaited) = if is_for_backup {
            (Extent::of_backup(image), AwaitedCoordinators::default())
        } else {
            let holder = LinkId(uuid("holder", &scope.holder).map_err(CutError::BadScope)?);
            let awaited = image.links.get(holder).ok_or(CutError::UnknownHolder(holder))?.awaited.clone();
            let extent = Extent::of(image, holder);
            if !scope.may_be_partial {
                let topics = extent.topics().filter_map(|(id, _)| image.topics.get(id));
                expect_leaders(image, topics.chain(transactions).chain(offsets), &awaited)?;
            }
            (extent, awaited)
        };
        let running = image.brokers.iter().filter(|broker| !broker.is_fenced());
        let all_brokers: BTreeSet<_> = running.map(|broker| broker.id).collect();
        if all_brokers.is_empty() {
            return Err(CutError::NoBroker);
        }
        let orders = extent.topics().filter_map(|(id, _)| Some((id, image.cut_order(image.topics.get(id)?))));
        let orders: BTreeMap<_, _> = orders.filter(|(_, order)| *order != CutOrder::Normal).collect();
        let mut cutter = Self {
            cut: empty_cut(id, &scope, image),
            exactness: (is_for_backup || scope.may_be_partial).then(Exactness::default),
            scope,
            fingerprint: extent.fingerprint(),
            extent,
            awaited,
            began_at: now_ms,
            transaction_brokers: &leaders(transactions) & &all_brokers,
            group_brokers: &leaders(offsets) & &all_brokers,
            all_brokers,
            step: Step::Unspecified,
            reading: orders.values().copied().fold(CutOrder::Normal, Ord::min),
            orders,
            waiting_for: BTreeSet::new(),
            coordinated: Epochs::new(),
            held: Epochs::new(),
            ties_batch_no: 0,
            ends: BTreeMap::new(),
            answered_from: BTreeMap::new(),
            readings: Vec::new(),
            was_behind: false,
            deadline: None,
            failure: None,
        };
        let asks = cutter.ask_next();
        Ok((cutter, asks))
    }

    /// Takes a broker's answer to its ask. One that nothing waits for is ignored.
    pub fn answered(
        &mut self,
        from: BrokerId,
        answer: Result<CutResponse, ApiError>,
        image: &MetadataImage,
        now_ms: Millis,
    ) -> Progress {
        if !self.waiting_for.remove(&from) {
            return Progress::default();
        }
        if self.failure.is_none() {
            let answer = answer.map_err(|error| CutError::Failed { broker: from, step: self.step, error });
            let failure = answer.and_then(|response| self.take(from, response)).err();
            // Otherwise the backup would wait for a silent broker once for each order.
            if failure.is_some() && self.step == Step::Ends {
                self.all_brokers.remove(&from);
            }
            match &mut self.exactness {
                Some(exactness) => exactness.note(failure.map(|failure| failure.to_string())),
                None => self.failure = failure,
            }
        }
        if !self.waiting_for.is_empty() {
            return Progress::default();
        }
        for ends in self.ends.values_mut() {
            // The older leader may have answered before a handover, or have missed it.
            ends.sort_by_key(|end| (end.partition, Reverse(end.leader_epoch)));
            ends.dedup_by_key(|end| end.partition);
        }
        if let Some(exactness) = &mut self.exactness {
            exactness.end_step(self.step);
        } else if self.failure.is_none() {
            self.failure = self.end_step(image, now_ms).err();
        }
        if self.step == Step::Ends {
            let reading = Reading { order: self.reading, answered_from: std::mem::take(&mut self.answered_from) };
            match reading.ahead_of(image) {
                Some(_) => self.was_behind = true,
                None => self.judge_reading(&reading, image),
            }
            self.readings.push(reading);
        }
        let asks = self.ask_next();
        if asks.is_empty() {
            self.deadline = Some(now_ms + IMAGE_WAIT_MS);
        }
        Progress { asks, outcome: self.finish(image, now_ms) }
    }

    /// Until when the outcome waits for the metadata that some broker already had. No commit is held meanwhile.
    pub fn deadline(&self) -> Option<Millis> {
        self.deadline
    }

    /// The outcome, if it has waited and need not wait longer. Call it with each new image, and at the deadline.
    pub fn finish(&mut self, image: &MetadataImage, now_ms: Millis) -> Option<Result<Cut, CutError>> {
        let may_wait = now_ms < self.deadline?;
        if self.was_behind && self.failure.is_none() {
            if may_wait && self.readings.iter().any(|reading| reading.ahead_of(image).is_some()) {
                return None;
            }
            std::mem::take(&mut self.readings).iter().for_each(|reading| self.judge_reading(reading, image));
        }
        self.deadline = None;
        Some(self.outcome(image))
    }

    fn judge_reading(&mut self, reading: &Reading, image: &MetadataImage) {
        for (topic, why) in self.doubtful_ends(reading, image) {
            match &mut self.exactness {
                Some(exactness) => exactness.doubt(topic, &why),
                None => _ = self.failure.get_or_insert(why),
            }
        }
    }

    /// The topics for which this step has read an end that a successor of its leader may have passed. A handover does not wait
    /// for the old leader's lease, and the successor reports nothing if it is silent or has no lease itself.
    fn doubtful_ends(&self, reading: &Reading, image: &MetadataImage) -> BTreeMap<TopicId, CutError> {
        let ahead = reading.ahead_of(image);
        let running = image.brokers.iter().filter(|broker| !broker.is_fenced()).map(|broker| broker.id);
        let silent: Vec<_> = running.filter(|id| !reading.answered_from.contains_key(id)).collect();
        let doubt = |(id, ends): (&TopicId, &Vec<PartitionEnd>)| {
            let topic = image.topics.get(*id).filter(|_| self.order_of(*id) == reading.order)?;
            let outline = image.outline(*id);
            ends.iter().rev().find_map(|end| {
                let leader_epoch = outline.partition(end.partition)?.leader_epoch;
                let may_lead = |id: &BrokerId| topic.partition(end.partition).is_some_and(|it| it.is_electable(*id));
                if end.leader_epoch < leader_epoch.0 || silent.iter().any(may_lead) {
                    return Some((*id, not_covered(&topic.name, end.partition)));
                }
                ahead.map(|broker| (*id, CutError::NewerMetadata { broker }))
            })
        };
        self.ends.iter().filter_map(doubt).collect()
    }

    /// The first of a topic's `count` partitions that has no end. Call it once a step has ended.
    fn first_without_end(&self, topic: TopicId, count: u32) -> Option<u32> {
        let ends = self.ends.get(&topic).map_or(&[][..], Vec::as_slice);
        // They are in order and distinct, so all before one that is in its place are in theirs.
        let is_in_place = |number: u32| ends.get(number as usize).is_some_and(|end| end.partition == number);
        if is_in_place(count.checked_sub(1)?) { None } else { (0..count).find(|number| !is_in_place(*number)) }
    }

    /// Begins the next step for which there is anybody to ask. After a failure that can only be the release.
    fn ask_next(&mut self) -> Asks {
        if self.step == Step::Ends && self.failure.is_none() && !self.all_brokers.is_empty() {
            let orders = self.orders.values().copied().chain([CutOrder::Normal]);
            if let Some(next) = orders.filter(|order| *order > self.reading).min() {
                self.reading = next;
                return self.ask(Step::Ends, self.all_brokers.clone());
            }
        }
        let steps = [
            (Step::Hold, &self.transaction_brokers),
            (Step::Offsets, &self.group_brokers),
            (Step::Ends, &self.all_brokers),
            (Step::Release, &self.transaction_brokers),
        ];
        let is_wanted = |step: Step| step > self.step && (self.failure.is_none() || step == Step::Release);
        let next = steps.into_iter().find(|(step, brokers)| is_wanted(*step) && !brokers.is_empty());
        let Some((step, brokers)) = next else { return Asks::new() };
        self.ask(step, brokers.clone())
    }

    fn order_of(&self, topic: TopicId) -> CutOrder {
        self.orders.get(&topic).copied().unwrap_or(CutOrder::Normal)
    }

    fn is_reading(&self, topic: TopicId) -> bool {
        self.order_of(topic) == self.reading
    }

    fn ask(&mut self, step: Step, brokers: BTreeSet<BrokerId>) -> Asks {
        assert!(self.waiting_for.is_empty(), "a step begins only after all answers to the one before");
        assert!(!brokers.is_empty(), "a step that asks nobody would never end");
        (self.step, self.waiting_for) = (step, brokers);
        self.answered_from.clear();
        let scope = Some(self.scope.clone());
        let only = match (step, self.reading) {
            (Step::Ends, CutOrder::Before) => Order::Before,
            (Step::Ends, CutOrder::After) => Order::After,
            _ => Order::Unspecified,
        };
        let request = CutRequest { id: self.cut.id, scope, step: step.into(), hold_ms: HOLD_MS, only: only.into() };
        self.waiting_for.iter().map(|broker| (*broker, request.clone())).collect()
    }

    /// A topic stays only if every broker names it, because the groups of any other may have offsets in it too.
    fn take_deleted_topics(&mut self, named: Vec<DeletedTopic>) {
        if self.answered_from.is_empty() {
            self.cut.deleted_topics = named;
            return;
        }
        let mut named: BTreeMap<_, _> = named.into_iter().map(|topic| (topic.topic_id, topic.groups)).collect();
        self.cut
            .deleted_topics
            .retain_mut(|topic| named.remove(&topic.topic_id).map(|more| topic.groups.extend(more)).is_some());
    }

    fn take(&mut self, broker: BrokerId, response: CutResponse) -> Result<(), CutError> {
        match &mut self.exactness {
            Some(exactness) if self.scope.may_be_partial && response.extent != self.fingerprint => {
                exactness.doubt_everything(&CutError::ExtentChanged { broker });
            }
            Some(exactness) => exactness.take(self.step, broker, &response),
            None => self.expect_agreement(broker, &response)?,
        }
        self.cut.batch_no = self.cut.batch_no.min(response.batch_no);
        if self.step == Step::Offsets {
            self.take_deleted_topics(response.deleted_topics);
        }
        self.answered_from.insert(broker, response.batch_no);
        self.cut.groups.extend(response.groups);
        if let Some(more) = response.split_offsets {
            let all = self.cut.split_offsets.get_or_insert_default();
            all.count = all.count.saturating_add(more.count);
            all.named.extend(more.named);
            all.named.sort_by(|one, other| (&one.group, &one.topic).cmp(&(&other.group, &other.topic)));
            all.named.truncate(SPLIT_OFFSETS_NAMED_MAX);
        }
        self.cut.transactional_ids.extend(response.transactional_ids);
        self.cut.open_transactions += response.open_transactions;
        self.cut.unmarked_topics.extend(response.unmarked_topics);
        if let Some(ties) = self.cut.ties.as_mut().filter(|_| self.step == Step::Hold) {
            let more = response.ties.unwrap_or_default();
            ties.span_ms = ties.span_ms.min(more.span_ms);
            ties.sets.extend(more.sets);
            self.ties_batch_no = self.ties_batch_no.max(response.batch_no);
        }
        for TopicEnds { topic_id: id, partitions } in response.topics {
            let topic = topic_id(&id).map_err(|error| CutError::Failed { broker, step: self.step, error })?;
            if self.is_reading(topic) {
                self.ends.entry(topic).or_default().extend(partitions);
            }
        }
        Ok(())
    }

    fn expect_agreement(&mut self, broker: BrokerId, response: &CutResponse) -> Result<(), CutError> {
        if response.extent != self.fingerprint {
            return Err(CutError::ExtentChanged { broker });
        }
        for &Coordinated { partition, leader_epoch, .. } in &response.coordinators {
            // Two brokers have answered for it, one after the other, so its groups or transactions are in the cut twice.
            if self.coordinated.insert(partition, leader_epoch).is_some() {
                let topic = if self.step == Step::Offsets { OFFSETS_TOPIC } else { TRANSACTIONS_TOPIC };
                return Err(not_covered(topic, partition));
            }
        }
        Ok(())
    }

    /// Checks that the answers to a step cover everything.
    fn end_step(&mut self, image: &MetadataImage, now_ms: Millis) -> Result<(), CutError> {
        let coordinated = std::mem::take(&mut self.coordinated);
        match self.step {
            Step::Hold => {
                self.expect_all(TRANSACTIONS_TOPIC, self.extent.transaction_partitions, |at| {
                    coordinated.contains_key(&at)
                })?;
                self.held = coordinated;
            }
            Step::Offsets => {
                self.expect_all(OFFSETS_TOPIC, self.extent.offset_partitions, |at| coordinated.contains_key(&at))?;
            }
            Step::Ends => {
                for (topic, partitions) in self.extent.topics().filter(|(topic, _)| self.is_reading(*topic)) {
                    let name = image.topics.get(topic).map_or("a deleted topic", |known| known.name.as_str());
                    if let Some(partition) = self.first_without_end(topic, partitions) {
                        return Err(not_covered(name, partition));
                    }
                }
            }
            Step::Release | Step::Unspecified => {
                let has_held = |at: u32| coordinated.get(&at) == self.held.get(&at);
                return self.expect_all(TRANSACTIONS_TOPIC, self.extent.transaction_partitions, has_held);
            }
        }
        // Only the coordinators know whether they still hold. This spares the remaining steps, and gives a clearer reason.
        let is_late = !self.held.is_empty() && now_ms.saturating_sub(self.began_at) > Millis::from(HOLD_MS);
        if is_late { Err(CutError::TooSlow) } else { Ok(()) }
    }

    fn expect_all(&self, topic: &str, partitions: u32, is_covered: impl Fn(u32) -> bool) -> Result<(), CutError> {
        let missing = (0..partitions).find(|at| !is_covered(*at) && !self.awaited.has(topic, *at));
        missing.map_or(Ok(()), |partition| Err(not_covered(topic, partition)))
    }

    fn outcome(&mut self, image: &MetadataImage) -> Result<Cut, CutError> {
        assert!(self.step == Step::Release || self.transaction_brokers.is_empty(), "every hold is released");
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        let mut cut = std::mem::take(&mut self.cut);
        // A coordinator may have reported its ties after it had lost some.
        if let Some(ties) = &mut cut.ties
            && (cut.ties_history != ties_history(image) || self.ties_batch_no > image.batch_no.0)
        {
            ties.span_ms = 0;
        }
        if let Some(mut exactness) = self.exactness.take() {
            if let Some(newer) = exactness.newer_extent(self.fingerprint, image) {
                self.extent = newer;
            }
            let has_groups = self.scope.holder.is_empty() || !self.scope.groups.is_empty();
            exactness.judge(&mut cut, (&self.extent, has_groups), &self.awaited, image, |topic, count| {
                self.first_without_end(topic, count)
            });
        }
        for (topic, count) in self.extent.topics() {
            let mut partitions = self.ends.remove(&topic).unwrap_or_default();
            partitions.retain(|end| end.partition < count);
            assert!(partitions.len() == count as usize || cut.inexact.is_some(), "an exact cut has every partition");
            cut.topics.push(TopicEnds { topic_id: topic_id_bytes(topic), partitions });
        }
        cut.groups.sort_by(|one, other| one.group.cmp(&other.group));
        if cut.inexact.as_ref().is_some_and(|inexact| inexact.groups) || !self.awaited.groups.is_empty() {
            cut.deleted_topics.clear();
        }
        cut.deleted_topics.iter_mut().for_each(|topic| topic.groups.sort());
        cut.transactional_ids.sort_by(|one, other| one.id.cmp(&other.id));
        Ok(cut)
    }
}

fn empty_cut(id: u64, scope: &Scope, image: &MetadataImage) -> Cut {
    let offsets_topic = image.topics.by_name(OFFSETS_TOPIC).map(|topic| topic_id_bytes(topic.id)).unwrap_or_default();
    let ties = scope.may_be_partial.then_some(Ties { sets: Vec::new(), span_ms: u64::MAX, offsets_topic });
    let ties_history = ties_history(image);
    Cut { id, is_atomic: true, is_ordered: true, batch_no: u64::MAX, ties, ties_history, ..Cut::default() }
}

/// A hash of all that can make coordinators forget a recent commit. 0 while some broker may not record ties.
fn ties_history(image: &MetadataImage) -> u64 {
    if !image.cluster.allows(Feature::PartialCuts) {
        return 0;
    }
    let expiration = image.config_value(ConfigResource::Cluster, "transactional.id.expiration.ms").unwrap_or_default();
    let cluster = chain(chain(image.cluster.incarnation, image.cluster.cluster_id.as_bytes()), expiration.as_bytes());
    let partitions = image.topics.by_name(TRANSACTIONS_TOPIC).into_iter().flat_map(|topic| topic.partitions.iter());
    let unclean = partitions.filter_map(|partition| partition.unclean_epoch);
    unclean.fold(cluster, |hash, epoch| chain(hash, &epoch.0.to_be_bytes())).max(1)
}

fn leaders(topic: Option<&Topic>) -> BTreeSet<BrokerId> {
    topic.into_iter().flat_map(|topic| topic.partitions.iter()).filter_map(|partition| partition.leader).collect()
}

/// A cut that cannot succeed would hold commits for nothing.
fn expect_leaders<'a>(
    image: &MetadataImage,
    topics: impl Iterator<Item = &'a Topic>,
    awaited: &AwaitedCoordinators,
) -> Result<(), CutError> {
    let runs = |leader: &Option<BrokerId>| {
        leader.and_then(|id| image.brokers.get(id)).is_some_and(|broker| !broker.is_fenced())
    };
    let topics = topics.filter(|topic| !image.outline(topic.id).leaders.iter().all(runs));
    let partitions = topics.flat_map(|topic| (0..).zip(topic.partitions.iter()).map(move |at| (topic, at)));
    let mut leaderless = partitions
        .filter(|(topic, (number, partition))| !runs(&partition.leader) && !awaited.has(&topic.name, *number));
    match leaderless.next() {
        Some((topic, (partition, _))) => {
            Err(CutError::NoLeader { topic: topic.name.clone(), partition, others: leaderless.count() })
        }
        None => Ok(()),
    }
}

fn not_covered(topic: &str, partition: u32) -> CutError {
    CutError::NotCovered { topic: topic.to_owned(), partition }
}

#[cfg(test)]
mod tests;
