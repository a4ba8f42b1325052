//! Keeps every broker up to date with its permit, with how far it may delete and compact, and with where the owner is.
//!
//! A broker gets a grant as soon as one of these changes or it registers, and otherwise at a slow beat. Each has at most one
//! under way, so a broker that hangs delays no other.

use protocol::ids::{BatchNo, BrokerEpoch, BrokerId, Millis, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::link::v1::Directory;
use protocol::rpc::pb::links::v1::{Grant, PartialCut, broker_request::Request};
use std::collections::{BTreeMap, BTreeSet};

use crate::context::Cx;
use crate::effects::{JobId, Now};
use crate::limits::{IDLE_ROUND_MS, KEEP_AGAIN_MS_MAX, KEEP_AGAIN_MS_PER_PARTITION, RETRY_MS, ROUND_MS};
use crate::survey::{Answer, topic_offsets};
use crate::throttle::Division;

/// Whether this cluster or the other may take writes: the fields of a grant that are the same for every broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Ownership {
    pub(crate) turn: Option<u64>,
    pub(crate) confirmed_cut: u64,
    pub(crate) is_owner_open: bool,
}

/// Stands for the content of a grant. The large fields are counted each time they change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Content {
    ownership: Ownership,
    partial_cut: Option<u64>,
    keep: u64,
    directory: u64,
    throttles: u64,
}

/// What one broker process has been told.
#[derive(Debug, Default)]
struct Recipient {
    /// Its registration, and whether it is fenced.
    process: (BrokerEpoch, bool),
    job: Option<(JobId, Content)>,
    has: Option<Content>,
    has_failed: bool,
    next_at: Millis,
    /// The image by which it was last told how far it may delete, and when that is repeated.
    keep_sent: Option<(BatchNo, Millis)>,
}

impl Recipient {
    fn has_keep(&self, keep: u64, batch_no: BatchNo, now: Millis) -> bool {
        self.has.is_some_and(|has| has.keep == keep)
            && self.keep_sent.is_some_and(|(sent_by, again_at)| sent_by == batch_no && now < again_at)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Grants {
    content: Content,
    keep: BTreeMap<TopicId, Vec<u64>>,
    /// Where brokers have to keep more than that.
    floors: BTreeMap<TopicPartition, u64>,
    directory: Option<Directory>,
    /// The last confirmed cut, unless it is whole.
    pub(crate) partial_cut: Option<PartialCut>,
    throttles: Division,
    brokers: BTreeMap<BrokerId, Recipient>,
    /// The brokers that have said that the link is in the metadata on their disks.
    aware: BTreeSet<BrokerId>,
}

impl Grants {
    /// The ends of the last confirmed cut.
    pub(crate) fn keep(&self) -> &BTreeMap<TopicId, Vec<u64>> {
        &self.keep
    }

    pub(crate) fn kept(&self, at: TopicPartition) -> Option<u64> {
        self.keep.get(&at.topic)?.get(at.partition as usize).copied()
    }

    pub(crate) fn set_keep(&mut self, keep: BTreeMap<TopicId, Vec<u64>>, floors: BTreeMap<TopicPartition, u64>) {
        self.content.keep += u64::from(self.keep != keep || self.floors != floors);
        (self.keep, self.floors) = (keep, floors);
    }

    pub(crate) fn set_directory(&mut self, directory: Directory) {
        self.content.directory += u64::from(self.directory.as_ref() != Some(&directory));
        self.directory = Some(directory);
    }

    pub(crate) fn set_throttles(&mut self, throttles: &Division) {
        self.content.throttles += u64::from(self.throttles != *throttles);
        self.throttles.clone_from(throttles);
    }

    /// Whether every broker that may write has been given the present [`Ownership`].
    pub(crate) fn has_reached_all(&self, image: &MetadataImage) -> bool {
        let has =
            |id: BrokerId| self.brokers.get(&id).and_then(|recipient| recipient.has).map(|content| content.ownership);
        image.brokers.iter().all(|broker| broker.is_fenced() || has(broker.id) == Some(self.content.ownership))
    }

    /// The brokers that may not have the link on disk, including those that are down.
    pub(crate) fn unaware(&self, image: &MetadataImage) -> impl Iterator<Item = BrokerId> {
        image.brokers.iter().map(|broker| broker.id).filter(|id| !self.aware.contains(id))
    }

    pub(crate) fn advance(&mut self, cx: &mut Cx, ownership: Ownership) {
        assert!(ownership.turn.is_none() || cx.link.state.owns(), "only an owner permits writes");
        let image = cx.image;
        self.content.ownership = ownership;
        self.partial_cut.take_if(|_| !cx.link.state.owns() || !cx.link.is_mirrored);
        self.content.partial_cut = self.partial_cut.as_ref().map(|cut| cut.id);
        self.brokers.retain(|id, _| image.brokers.get(*id).is_some());
        for broker in image.brokers.iter() {
            let (recipient, process) = (self.brokers.entry(broker.id).or_default(), (broker.epoch, broker.is_fenced()));
            if recipient.process != process {
                *recipient = Recipient { process, ..Recipient::default() };
            }
            let is_news = recipient.has != Some(self.content) && !recipient.has_failed;
            if recipient.job.is_some() || !(is_news || cx.is_due(recipient.next_at)) {
                continue;
            }
            let kept = |at: TopicPartition| {
                let end = self.keep.get(&at.topic)?.get(at.partition as usize)?;
                Some((at, *self.floors.get(&at).unwrap_or(end).min(end)))
            };
            let mut keep = Vec::new();
            if !recipient.has_keep(self.content.keep, image.batch_no, cx.now.mono) {
                keep = topic_offsets(image.topics.replicas_on(broker.id).filter_map(kept));
                let count: u64 = keep.iter().map(|topic| topic.partitions.len() as u64).sum();
                let pause = (count * KEEP_AGAIN_MS_PER_PARTITION).min(KEEP_AGAIN_MS_MAX);
                recipient.keep_sent = Some((image.batch_no, cx.now.mono + pause));
            }
            let throttle = self.throttles.get(&broker.id).copied();
            let has_directory = recipient.has.is_some_and(|has| has.directory == self.content.directory);
            let directory = self.directory.as_ref().filter(|_| !has_directory).cloned();
            let Ownership { turn, confirmed_cut, is_owner_open } = ownership;
            let grant = Grant {
                turn,
                confirmed_cut,
                partial_cut: self.partial_cut.clone(),
                keep,
                directory,
                is_owner_open,
                throttle,
            };
            recipient.job = Some((cx.ask_broker(broker.id, Request::Grant(grant)), self.content));
        }
    }

    pub(crate) fn set_timers(&self, cx: &mut Cx) {
        self.brokers
            .values()
            .filter(|recipient| recipient.job.is_none())
            .for_each(|recipient| cx.wake_at(recipient.next_at));
    }

    pub(crate) fn done(&mut self, job: JobId, answer: &mut Answer, now: Now) {
        for (broker, recipient) in &mut self.brokers {
            let Some((_, content)) = recipient.job.take_if(|(id, _)| *id == job) else { continue };
            if matches!(answer, Some(Ok(response)) if !response.is_link_unstored) {
                self.aware.insert(*broker);
            }
            recipient.has_failed = !matches!(answer.take(), Some(Ok(_)));
            recipient.has = (!recipient.has_failed).then_some(content);
            let pause = match (recipient.has_failed, recipient.process.1) {
                (false, _) => IDLE_ROUND_MS,
                (true, true) => ROUND_MS,
                (true, false) => RETRY_MS,
            };
            recipient.next_at = now.mono + pause;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_sent_again_after_a_change_a_new_image_a_pause_or_a_failure() {
        let told =
            Recipient { has: Some(Content::default()), keep_sent: Some((BatchNo(5), 100)), ..Recipient::default() };
        let has = [(0, 5, 99), (1, 5, 99), (0, 6, 99), (0, 5, 100)]
            .map(|(keep, batch, now)| told.has_keep(keep, BatchNo(batch), now));
        assert_eq!(has, [true, false, false, false]);
        assert!(!Recipient { has: None, ..told }.has_keep(0, BatchNo(5), 99));
    }
}
