//! What the facts about backup and restore change in the image. The facts have passed the checks of `legality`.
//!
//! A topic that is being restored is live and in no link. It stops being restored only together with all others of its restore: they
//! open, or they are discarded. One fact does that, since facts for each topic might not fit a batch.

use super::{Anchor, Backup, Restore, RestoreState, Tenure, Term};
use crate::ids::{BatchNo, TopicId, TopicPartition};
use crate::limits::{ANCHORS_KEPT, TENURES_KEPT, TERMS_KEPT};
use crate::metadata::delta::Delta;
use crate::metadata::image::MetadataImage;
use crate::metadata::links::{Rewind, RewindTo};
use crate::metadata::record::{RestoreEnded, TopicDeleted, TopicRestoring};
use crate::metadata::topics::Topic;
use std::sync::Arc;

impl MetadataImage {
    pub(in crate::metadata) fn fold_backup(&mut self, backup: &Backup, delta: &mut Delta) {
        let before = self.backup.for_replicas();
        self.backup.backup = Some(backup.clone());
        delta.backup = true;
        if self.backup.for_replicas() != before {
            let topics = self.topics.iter().filter(|topic| !topic.is_internal());
            delta.partitions.extend(topics.flat_map(Topic::numbered).map(|(at, _)| at));
        }
    }

    pub(in crate::metadata) fn fold_term(&mut self, term: Term, delta: &mut Delta) {
        if self.backup.terms.len() >= TERMS_KEPT {
            self.backup.terms.remove(0);
        }
        self.backup.terms.push(term);
        delta.backup = true;
    }

    pub(in crate::metadata) fn fold_tenure(&mut self, tenure: Tenure, delta: &mut Delta) {
        let tenures = Arc::make_mut(&mut self.backup.tenures);
        if tenures.is_empty() && tenure.after == BatchNo(0) {
            self.cluster.life = tenure.id;
            delta.cluster = true;
        }
        if tenures.len() >= TENURES_KEPT {
            tenures.remove(0);
        }
        tenures.push(tenure);
        delta.backup = true;
    }

    pub(in crate::metadata) fn fold_anchor(&mut self, anchor: Anchor, delta: &mut Delta) {
        if self.backup.anchors.len() >= ANCHORS_KEPT {
            self.backup.anchors.remove(0);
        }
        self.backup.anchors.push(anchor);
        delta.backup = true;
    }

    pub(in crate::metadata) fn fold_restore(&mut self, restore: &Restore, delta: &mut Delta) {
        self.backup.restore = Some(restore.clone());
        delta.backup = true;
    }

    pub(in crate::metadata) fn fold_restoring(&mut self, fact: &TopicRestoring, delta: &mut Delta) {
        self.backup.restoring.insert_mut(fact.topic, fact.source);
        self.touch_topic(fact.topic, delta);
        delta.backup = true;
        for (partition, begin) in (0..).zip(&fact.partitions) {
            self.change_foreign(TopicPartition { topic: fact.topic, partition }, delta, |partition, log| {
                partition.leader_epoch = begin.own_from;
                (log.own_from, log.restored_below) = (begin.own_from, begin.own_from);
                log.rewind = Some(Rewind { number: 1, to: RewindTo::Empty(begin.start) });
            });
        }
    }

    pub(in crate::metadata) fn fold_restore_end(&mut self, fact: &RestoreEnded, delta: &mut Delta) {
        let Some(restore) = &mut self.backup.restore else { return };
        restore.state = if fact.is_cancelled { RestoreState::Cancelled } else { RestoreState::Done };
        restore.skipped_records = fact.skipped_records;
        delta.backup = true;
        let topics = std::mem::take(&mut self.backup.restoring);
        for topic in topics.keys().copied() {
            if fact.is_cancelled {
                // It may lack records, so nobody may undelete it.
                self.fold_deletion(&TopicDeleted { topic, at_ms: fact.at_ms }, delta);
                self.topics.discard(topic);
            } else {
                self.open(topic, delta);
            }
        }
    }

    fn open(&mut self, topic: TopicId, delta: &mut Delta) {
        self.touch_topic(topic, delta);
        let link = self.topics.get(topic).and_then(|topic| self.links.selecting(&topic.name));
        let owned = link.filter(|link| link.state.owns()).map(|link| link.id);
        self.fold_membership(topic, owned, delta);
    }
}
