//! The part of a snapshot that is about backup and restore. It follows the links, and is absent from a cluster that has had neither.

use super::{Anchor, Backup, BackupImage, Restore, Tenure, Term};
use crate::ids::TopicId;
use crate::limits::{ANCHORS_KEPT, TENURES_KEPT, TERMS_KEPT};
use crate::metadata::image::MetadataImage;
use crate::metadata::legality::{Verdict, ensure};
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct RestoringRestored {
    pub topic: TopicId,
    /// Its id in the backup.
    pub source: TopicId,
}

impl BackupImage {
    pub(in crate::metadata) fn restore_backup(&mut self, backup: Backup) -> Verdict {
        ensure(self.backup.replace(backup).is_none(), || "the backup twice".to_owned())
    }

    pub(in crate::metadata) fn restore_term(&mut self, term: Term) -> Verdict {
        let follows = self.terms.last().is_none_or(|last| last.number.checked_add(1) == Some(term.number));
        ensure(follows && self.terms.len() < TERMS_KEPT, || format!("term {} out of order", term.number))?;
        self.terms.push(term);
        Ok(())
    }

    pub(in crate::metadata) fn restore_tenure(&mut self, tenure: Tenure) -> Verdict {
        ensure(self.tenures.len() < TENURES_KEPT, || format!("more than {TENURES_KEPT} tenures"))?;
        Arc::make_mut(&mut self.tenures).push(tenure);
        Ok(())
    }

    pub(in crate::metadata) fn restore_anchor(&mut self, anchor: Anchor) -> Verdict {
        ensure(self.anchors.len() < ANCHORS_KEPT, || format!("more than {ANCHORS_KEPT} anchors"))?;
        self.anchors.push(anchor);
        Ok(())
    }

    pub(in crate::metadata) fn restore_restore(&mut self, restore: Restore) -> Verdict {
        ensure(self.restore.replace(restore).is_none(), || "the restore twice".to_owned())
    }
}

impl MetadataImage {
    pub(in crate::metadata) fn restore_restoring(&mut self, fact: RestoringRestored) -> Verdict {
        self.further_topic(fact.topic, fact.source)?;
        self.backup.restoring.insert_mut(fact.topic, fact.source);
        Ok(())
    }
}
