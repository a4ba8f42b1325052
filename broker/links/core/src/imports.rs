//! Brings the offsets of groups, or the transactional ids, of a link in line with a cut.
//!
//! Each partition of the internal topic is told all that it should have for the link, and only when that has changed. It has one
//! request under way at a time, so an older content does not follow a newer one.

use protocol::ids::{BrokerId, Millis};
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC, coordinator_index};
use protocol::rpc::pb::cuts::v1::{GroupOffsets, TransactionalId};
use protocol::rpc::pb::links::v1::{GroupsOfDeletedTopics, ImportOffsets, ImportTransactions, broker_request::Request};
use std::collections::BTreeMap;

use crate::context::{Cx, Trouble};
use crate::effects::{JobId, Now};
use crate::limits::{IMPORT_BYTES, RETRY_MS, ROUND_MS};
use crate::survey::Answer;

/// What a coordinator of groups or of transactions stores under a name.
pub(crate) trait Item: prost::Message + Clone + PartialEq {
    const TOPIC: &'static str;
    /// What all partitions are told besides their items.
    type Common: std::fmt::Debug + Default + Clone + PartialEq;
    fn name(&self) -> &str;
    fn request(items: Vec<Self>, common: Self::Common, partitions: Vec<u32>, now: Now) -> Request;
}

impl Item for GroupOffsets {
    const TOPIC: &'static str = OFFSETS_TOPIC;
    type Common = Option<GroupsOfDeletedTopics>;

    fn name(&self) -> &str {
        &self.group
    }

    fn request(groups: Vec<Self>, deleted: Self::Common, partitions: Vec<u32>, now: Now) -> Request {
        Request::ImportOffsets(ImportOffsets { groups, partitions, asked_at: now.mono, deleted })
    }
}

impl Item for TransactionalId {
    const TOPIC: &'static str = TRANSACTIONS_TOPIC;
    type Common = ();

    fn name(&self) -> &str {
        &self.id
    }

    fn request(ids: Vec<Self>, (): (), partitions: Vec<u32>, _: Now) -> Request {
        Request::ImportTransactions(ImportTransactions { ids, partitions })
    }
}

/// One partition of the internal topic.
#[derive(Debug, Default)]
struct Slot<T> {
    items: Vec<T>,
    is_stored: bool,
    /// It has stored these items, even if it is to be told them again.
    has_items: bool,
    /// A request fails as a whole, so after a failure the partition is asked alone.
    has_failed: bool,
    job: Option<(JobId, BrokerId)>,
    /// The job carries these items.
    is_sent: bool,
    retry_at: Millis,
}

#[derive(Debug, Default)]
pub(crate) struct Imports<T: Item> {
    /// What is wanted, until it has been sorted into slots.
    unsorted: Option<Vec<T>>,
    common: T::Common,
    slots: Vec<Slot<T>>,
    /// The only partitions that are told anything.
    only: Option<Vec<bool>>,
    nudge_at: Millis,
    pub(crate) trouble: Trouble,
}

impl<T: Item + Default> Imports<T> {
    pub(crate) fn want(&mut self, items: Vec<T>) {
        self.unsorted = Some(items);
    }

    /// Call this before each of the methods that say what is wanted.
    pub(crate) fn want_common(&mut self, common: T::Common) {
        if self.common != common {
            self.common = common;
            self.tell_all_again();
        }
    }

    /// Like [`Self::want`], but tells every partition, whatever it is believed to have.
    pub(crate) fn want_anew(&mut self, items: Vec<T>) {
        self.tell_all_again();
        self.want(items);
    }

    fn tell_all_again(&mut self) {
        for slot in &mut self.slots {
            (slot.is_stored, slot.is_sent, slot.retry_at) = (false, false, 0);
        }
    }

    /// Like [`Self::want`], but only for the partitions that are marked.
    pub(crate) fn want_only(&mut self, items: Vec<T>, partitions: &[bool]) {
        self.only = Some(partitions.to_vec());
        self.want(items);
    }

    /// For each partition, whether it has yet to confirm what is wanted. None while the topic does not exist.
    pub(crate) fn silent(&self) -> Option<Vec<bool>> {
        self.unsorted.is_none().then(|| self.slots.iter().map(|slot| !slot.is_stored).collect())
    }

    /// What the partitions are told.
    pub(crate) fn wanted(&self) -> impl Iterator<Item = &T> {
        self.slots.iter().flat_map(|slot| &slot.items)
    }

    pub(crate) fn is_done(&self) -> bool {
        self.unsorted.is_none() && self.slots.iter().all(|slot| slot.is_stored)
    }

    /// What all partitions are told besides their items, once each has confirmed it.
    pub(crate) fn stored_common(&self) -> Option<&T::Common> {
        self.is_done().then_some(&self.common)
    }

    /// Whether every partition has what it should, though some may not have said so again.
    pub(crate) fn is_exact(&self) -> bool {
        self.unsorted.is_none() && self.slots.iter().all(|slot| slot.has_items)
    }

    /// The names of what may not have been stored. Other partitions have at most something to forget.
    pub(crate) fn unstored(&self) -> impl Iterator<Item = &str> {
        let sorted = self.slots.iter().filter(|slot| !slot.has_items).flat_map(|slot| &slot.items);
        self.unsorted.iter().flatten().chain(sorted).map(T::name)
    }

    pub(crate) fn has_stored_all(&self) -> bool {
        self.unstored().next().is_none()
    }

    pub(crate) fn advance(&mut self, cx: &mut Cx) {
        let image = cx.image;
        let Some(topic) = image.topics.by_name(T::TOPIC) else { return self.without_topic(cx) };
        if let Some(items) = self.unsorted.take() {
            self.sort(items, topic.partitions.len());
        }
        let mut due: BTreeMap<(BrokerId, Option<u32>), Vec<u32>> = BTreeMap::new();
        for ((number, slot), partition) in (0..).zip(&mut self.slots).zip(topic.partitions.iter()) {
            // A former leader can store nothing any more.
            slot.job.take_if(|(_, broker)| partition.leader != Some(*broker));
            if slot.is_stored || slot.job.is_some() || !cx.is_due(slot.retry_at) {
                continue;
            }
            match partition.leader {
                Some(leader) => due.entry((leader, slot.has_failed.then_some(number))).or_default().push(number),
                None => self.trouble.note(cx.now, format!("{}/{number} has no leader", T::TOPIC)),
            }
        }
        for ((leader, _), numbers) in due {
            self.send(cx, leader, &numbers);
        }
        if self.is_done() {
            self.trouble.clear();
        }
    }

    /// Without the topic there is nothing to forget. A request makes a broker create it.
    fn without_topic(&mut self, cx: &mut Cx) {
        let has_common = self.common != T::Common::default();
        self.unsorted.take_if(|items| items.is_empty() && !has_common);
        let image = cx.image;
        if self.unsorted.is_some() && cx.is_due(self.nudge_at) {
            self.nudge_at = cx.now.mono + ROUND_MS;
            self.trouble.note(cx.now, format!("{} does not exist yet", T::TOPIC));
            if let Some(broker) = image.brokers.iter().find(|broker| broker.is_active()) {
                cx.ask_broker(broker.id, T::request(Vec::new(), T::Common::default(), Vec::new(), cx.now));
            }
        }
    }

    fn sort(&mut self, items: Vec<T>, partitions: usize) {
        let mut sorted = vec![Vec::new(); partitions.max(1)];
        for item in items {
            sorted[coordinator_index(item.name(), partitions) as usize].push(item);
        }
        self.slots.resize_with(sorted.len(), Slot::default);
        for (number, (slot, items)) in self.slots.iter_mut().zip(sorted).enumerate() {
            if self.only.as_ref().is_some_and(|only| only.get(number) != Some(&true)) {
                (slot.is_stored, slot.has_items) = (true, true);
            } else if slot.items != items {
                (slot.items, slot.is_stored, slot.has_items, slot.is_sent) = (items, false, false, false);
            }
        }
    }

    fn send(&mut self, cx: &mut Cx, leader: BrokerId, mut numbers: &[u32]) {
        while !numbers.is_empty() {
            let (mut items, mut count, mut bytes) = (Vec::new(), 0, 0);
            while count < numbers.len() && bytes < IMPORT_BYTES {
                let slot = &self.slots[numbers[count] as usize];
                bytes += slot.items.iter().map(T::encoded_len).sum::<usize>();
                items.extend(slot.items.iter().cloned());
                count += 1;
            }
            let (sent, rest) = numbers.split_at(count);
            let job = cx.ask_broker(leader, T::request(items, self.common.clone(), sent.to_vec(), cx.now));
            for number in sent {
                let slot = &mut self.slots[*number as usize];
                assert!(slot.job.is_none(), "a partition has one import under way at a time");
                (slot.job, slot.is_sent) = (Some((job, leader)), true);
            }
            numbers = rest;
        }
    }

    pub(crate) fn set_timers(&self, cx: &mut Cx) {
        cx.wake_at(self.nudge_at);
        self.slots.iter().for_each(|slot| cx.wake_at(slot.retry_at));
    }

    pub(crate) fn done(&mut self, job: JobId, answer: &Answer, now: Now) {
        for slot in &mut self.slots {
            let Some((_, broker)) = slot.job.take_if(|(id, _)| *id == job) else { continue };
            match answer {
                Some(Ok(_)) => {
                    (slot.is_stored, slot.has_failed) = (slot.is_sent, false);
                    slot.has_items |= slot.is_sent;
                }
                Some(Err(error)) => {
                    (slot.retry_at, slot.has_failed) = (now.mono + RETRY_MS, true);
                    self.trouble.note(now, format!("broker {broker} cannot write to {}: {}", T::TOPIC, error.message));
                }
                None => {}
            }
        }
    }
}
