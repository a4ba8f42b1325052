//! One step of a coordinator: what the deciding code may ask, and what it has decided so far.

use crate::change;
use crate::doubts::{Cause, Doubt};
use crate::holds::Holds;
use crate::ids::ProducerIds;
use crate::lineage::{Lineage, LogEpochs};
use crate::links::Links;
use crate::partitions::Partitions;
use crate::requests::{Effect, MarkerId, Now, Partition, RequestId, Response};
use crate::settings::Settings;
use crate::transaction::{Ending, Outcome, Producer, Transaction};
use kafka::error::KafkaError;
use protocol::ids::TopicId;
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::metadata::topics::TopicsImage;

pub(crate) struct Step<'a> {
    pub(crate) now: Now,
    /// Whether the coordinator has no room for more ids and partitions.
    pub(crate) is_full: bool,
    pub(crate) transactional_id: &'a str,
    pub(crate) links: &'a Links,
    pub(crate) topics: &'a TopicsImage,
    pub(crate) holds: &'a Holds,
    pub(crate) epochs: Option<LogEpochs>,
    ids: &'a mut ProducerIds,
    /// How many transactions have ended here.
    ended: &'a mut u64,
    is_changed: bool,
    effects: Vec<Effect>,
}

impl<'a> Step<'a> {
    pub(crate) fn new(
        transactional_id: &'a str,
        now: Now,
        is_full: bool,
        (settings, holds): (&'a Settings, &'a Holds),
        ids: &'a mut ProducerIds,
        ended: &'a mut u64,
    ) -> Self {
        let Settings { links, topics, .. } = settings;
        Self {
            now,
            is_full,
            transactional_id,
            links,
            topics,
            holds,
            epochs: LogEpochs::of(settings, transactional_id),
            ids,
            ended,
            is_changed: false,
            effects: Vec::new(),
        }
    }

    /// The id of the live topic with this name.
    pub(crate) fn topic_id(&self, name: &str) -> Option<TopicId> {
        self.topics.by_name(name).map(|topic| topic.id)
    }

    /// Whether the log may have lost all records of this transactional id, and they would not have expired yet.
    pub(crate) fn may_have_lost_id(&self) -> bool {
        self.epochs.and_then(|epochs| epochs.lost_ids).is_some_and(|(at, expiry_ms)| self.now.age(at) < expiry_ms)
    }

    /// Marks the durable state as changed and returns the update timestamp. A step writes one record with the final state,
    /// however many changes it makes.
    pub(crate) fn changed(&mut self) -> i64 {
        self.is_changed = true;
        self.now.latest
    }

    /// Allocates a producer id. If none is left, the error makes the client retry.
    pub(crate) fn new_producer_id(&mut self) -> Result<i64, KafkaError> {
        self.ids.take().ok_or(KafkaError::CoordinatorLoadInProgress)
    }

    /// Answers once everything up to this step is committed.
    pub(crate) fn reply(&mut self, id: RequestId, response: Response) {
        self.effects.push(Effect::Reply(id, response));
    }

    /// Answers at once.
    pub(crate) fn reply_now(&mut self, id: RequestId, response: Response) {
        self.effects.push(Effect::ReplyNow(id, response));
    }

    pub(crate) fn report(&mut self, producer: Producer, cause: Cause) {
        self.effects.push(Effect::Report(Doubt::new(self.transactional_id, producer, cause)));
    }

    /// Sends the markers of a transaction, and returns the number of their [`MarkerId`].
    ///
    /// Those that the lineage distrusts get an epoch that no records have. A partition takes them for the markers of a later transaction,
    /// and so first asks about the one that it has open. Groups go by `transaction_number` instead.
    pub(crate) fn send_markers(
        &mut self,
        ending: Ending,
        partitions: &Partitions,
        lineage: &Lineage,
        transaction_number: Option<u64>,
    ) -> u64 {
        *self.ended += 1;
        let number = *self.ended;
        let must_ask = |partition: &Partition| lineage.distrusts(ending) && partition.topic != OFFSETS_TOPIC;
        let (asking, others): (Vec<_>, Vec<_>) = partitions.list().into_iter().partition(must_ask);
        if lineage.distrusts(ending) && ending.outcome == Outcome::Abort && !others.is_empty() {
            self.report(ending.writer(), Cause::OffsetsDiscarded);
        }
        let later = Ending { producer: Producer { epoch: i16::MAX, ..ending.producer }, bumps_epoch: false, ..ending };
        for (ending, partitions) in [(ending, others), (later, asking)].into_iter().filter(|(_, to)| !to.is_empty()) {
            self.effects.push(Effect::WriteMarkers {
                id: MarkerId { transactional_id: self.transactional_id.to_owned(), number },
                producer: ending.producer.id,
                epoch: ending.producer.epoch,
                commit: ending.outcome == Outcome::Commit,
                transaction_version: if ending.bumps_epoch { 2 } else { 0 },
                transaction_number,
                partitions,
            });
        }
        number
    }

    pub(crate) fn effects(self, transaction: &Transaction) -> Vec<Effect> {
        let record =
            self.is_changed.then(|| Effect::Append(vec![change::record_of(self.transactional_id, transaction)]));
        record.into_iter().chain(self.effects).collect()
    }
}
