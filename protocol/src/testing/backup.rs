//! Random facts about a backup and restores, and the marks that an active controller leaves.

use super::FactGen;
use crate::ids::{HistoryId, LeaderEpoch, RestoreId, TopicId};
use crate::limits::LINK_EPOCH_GAP;
use crate::metadata::backup::{Anchor, Backup, Restore, Tenure, Term};
use crate::metadata::brokers::Broker;
use crate::metadata::image::MetadataImage;
use crate::metadata::record::{Fact, RestoreEnded, RestoredLog, TopicRestoring};
use crate::metadata::time::{ClockReading, Gap};

impl FactGen {
    pub(super) fn backup(&mut self, image: &MetadataImage) -> Option<Fact> {
        match self.rng.below(6) {
            0 => {
                let history = image.backup.running().map_or_else(|| HistoryId(self.rng.uuid()), |old| old.history);
                let (is_running, holds_back) = (!self.rng.one_in(3), self.rng.one_in(2));
                let store = "far".to_owned();
                Some(Fact::BackupSet(Backup { store, history, is_encrypted: true, is_running, holds_back }))
            }
            1 if self.rng.one_in(3) => {
                let (id, after) = (self.rng.bits(), image.batch_no);
                Some(if id.is_multiple_of(3) {
                    let at_ms = (id >> 20).cast_signed();
                    Fact::ClockRead(ClockReading { at_ms, gaps: vec![Gap { from_ms: at_ms / 4, to_ms: at_ms / 2 }] })
                } else if id.is_multiple_of(2) {
                    Fact::TenureBegan(Tenure { id, after })
                } else {
                    Fact::BackupAnchored(Anchor { id, after })
                })
            }
            1 => {
                let active: Vec<&Broker> = image.brokers.iter().filter(|broker| broker.is_active()).collect();
                let broker = self.rng.pick(&active)?;
                Some(Fact::TermBegan(Term {
                    number: image.backup.terms.last().map_or(0, |last| last.number) + 1,
                    id: self.rng.bits(),
                    broker: broker.id,
                    broker_epoch: broker.epoch,
                    takes_over: self.rng.one_in(4),
                }))
            }
            _ => self.restore(image),
        }
    }

    fn restore(&mut self, image: &MetadataImage) -> Option<Fact> {
        let Some(restore) = image.backup.running_restore() else {
            let (id, store) = (RestoreId(self.rng.uuid()), "far".to_owned());
            return Some(Fact::RestoreBegan(Restore { id, store, topic_count: 1, ..Restore::default() }));
        };
        if !image.backup.restoring.is_empty() || self.rng.one_in(8) {
            let (is_cancelled, at_ms) = (self.rng.one_in(2), self.rng.bits() >> 20);
            return Some(Fact::RestoreEnded(RestoreEnded { id: restore.id, is_cancelled, skipped_records: 0, at_ms }));
        }
        let topic = self.topic(image, true)?;
        let log = RestoredLog { start: self.rng.bits() >> 40, own_from: LeaderEpoch(LINK_EPOCH_GAP) };
        let partitions = vec![log; topic.partitions.len()];
        Some(Fact::TopicRestoring(TopicRestoring { topic: topic.id, source: TopicId(self.rng.uuid()), partitions }))
    }
}
