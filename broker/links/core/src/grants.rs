//! Keeps every broker up to date with its permit, with how far it may delete and compact, and with where the owner is.
//!
//! A broker gets a grant as soon as one of these changes or it registers, and otherwise at a slow beat. Each has at most one
//! under way, so a broker that hangs delays no other.

use protocol::ids::{BrokerEpoch, BrokerId, Millis, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::link::v1::Directory;
use protocol::rpc::pb::links::v1::{Grant, broker_request::Request};
use std::collections::BTreeMap;

use crate::context::Cx;
use crate::effects::{JobId, Now};
use crate::limits::{IDLE_ROUND_MS, RETRY_MS, ROUND_MS};
use crate::survey::{Answer, topic_offsets};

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
    keep: u64,
    directory: u64,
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
}

#[derive(Debug, Default)]
pub(crate) struct Grants {
    content: Content,
    keep: BTreeMap<TopicId, Vec<u64>>,
    /// Where brokers have to keep more than that.
    floors: BTreeMap<TopicPartition, u64>,
    directory: Option<Directory>,
    brokers: BTreeMap<BrokerId, Recipient>,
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

    /// Whether every broker that may write has been given the present [`Ownership`].
    pub(crate) fn has_reached_all(&self, image: &MetadataImage) -> bool {
        let has =
            |id: BrokerId| self.brokers.get(&id).and_then(|recipient| recipient.has).map(|content| content.ownership);
        image.brokers.iter().all(|broker| broker.is_fenced() || has(broker.id) == Some(self.content.ownership))
    }

    pub(crate) fn advance(&mut self, cx: &mut Cx, ownership: Ownership) {
        assert!(ownership.turn.is_none() || cx.link.state.owns(), "only an owner permits writes");
        let image = cx.image;
        self.content.ownership = ownership;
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
            let keep = topic_offsets(image.topics.replicas_on(broker.id).filter_map(kept));
            let has_directory = recipient.has.is_some_and(|has| has.directory == self.content.directory);
            let directory = self.directory.as_ref().filter(|_| !has_directory).cloned();
            let Ownership { turn, confirmed_cut, is_owner_open } = ownership;
            let grant = Grant { turn, confirmed_cut, keep, directory, is_owner_open };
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
        for recipient in self.brokers.values_mut() {
            let Some((_, content)) = recipient.job.take_if(|(id, _)| *id == job) else { continue };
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
