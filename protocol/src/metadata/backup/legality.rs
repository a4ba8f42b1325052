//! Which facts about backup and restore are illegal in an image.

use super::{Backup, Restore, RestoreState, Term};
use crate::ids::TopicId;
use crate::limits::LINKED_EPOCH_MAX;
use crate::metadata::brokers::Broker;
use crate::metadata::image::MetadataImage;
use crate::metadata::legality::{Verdict, ensure};
use crate::metadata::record::{BrokerRef, RestoreEnded, TopicRestoring};
use crate::metadata::topics::Topic;

impl MetadataImage {
    pub(in crate::metadata) fn check_backup(&self, backup: &Backup) -> Verdict {
        let continues = |old: &Backup| {
            (&old.store, old.history, old.is_encrypted) == (&backup.store, backup.history, backup.is_encrypted)
        };
        ensure(self.backup.running().is_none_or(continues), || "another backup is running".to_owned())
    }

    pub(in crate::metadata) fn check_term(&self, term: &Term) -> Verdict {
        let last = self.backup.terms.last().map_or(0, |last| last.number);
        ensure(last.checked_add(1) == Some(term.number), || format!("term {} after {last}", term.number))?;
        self.registered(&BrokerRef { broker: term.broker, epoch: term.broker_epoch }, Broker::is_active)
    }

    pub(in crate::metadata) fn check_restore(&self, restore: &Restore) -> Verdict {
        let may_follow = |last: &Restore| last.state != RestoreState::Running && last.id != restore.id;
        ensure(self.backup.restore.as_ref().is_none_or(may_follow), || {
            "it has begun, or another is running".to_owned()
        })?;
        ensure(restore.state == RestoreState::Running, || format!("it begins as {:?}", restore.state))
    }

    /// Checks that the running restore can have a further topic, and returns that topic.
    pub(super) fn further_topic(&self, topic: TopicId, source: TopicId) -> Result<&Topic, String> {
        let restore = self.backup.running_restore().ok_or_else(|| "no restore is running".to_owned())?;
        let count = restore.topic_count;
        ensure(self.backup.restoring.size() < count as usize, || format!("the restore has its {count} topics"))?;
        ensure(restore.is_whole || topic != source, || format!("topic {topic} from {source}"))?;
        let found = self.live_topic(topic)?;
        let is_plain = !found.is_internal() && !self.backup.is_restoring(topic) && self.links.of_topic(topic).is_none();
        ensure(is_plain, || format!("topic {} is internal, linked, or being restored", found.name))?;
        Ok(found)
    }

    /// The fact empties the logs, so it has to come in the batch that creates them.
    pub(in crate::metadata) fn check_restoring(&self, fact: &TopicRestoring) -> Verdict {
        let topic = self.further_topic(fact.topic, fact.source)?;
        let (named, count) = (fact.partitions.len(), topic.partitions.len());
        ensure(named == count && count > 0, || format!("{named} of {count} partitions"))?;
        topic.numbered().zip(&fact.partitions).try_for_each(|((at, partition), begin)| {
            // A partition that begins with a degraded rule has had one change.
            ensure(partition.partition_epoch.0 <= 1, || format!("{at} is not new"))?;
            ensure(partition.leader_epoch < begin.own_from && begin.own_from.0 <= LINKED_EPOCH_MAX, || {
                format!("{at}: own epochs from {} after {}", begin.own_from, partition.leader_epoch)
            })
        })
    }

    pub(in crate::metadata) fn check_restore_end(&self, fact: &RestoreEnded) -> Verdict {
        let restore = self.backup.running_restore().filter(|restore| restore.id == fact.id);
        let count = restore.ok_or_else(|| format!("restore {} is not running", fact.id))?.topic_count;
        let created = self.backup.restoring.size();
        ensure(fact.is_cancelled || created == count as usize, || format!("{created} of {count} topics exist"))
    }

    /// A live topic that is not being restored.
    pub(in crate::metadata) fn open_topic(&self, topic: TopicId) -> Result<&Topic, String> {
        ensure(!self.backup.is_restoring(topic), || format!("topic {topic} is being restored"))?;
        self.live_topic(topic)
    }
}
