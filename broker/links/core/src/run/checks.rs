//! Stores how far each compacted copy is known to lack no tombstone, so that the link's next coordinator can go on from there.
//!
//! Each partition has a record of its own. Its key is that of the link's memo, followed by the partition: release 0.3 takes it for an
//! empty memo that it never uses, and removes it with the link. So checks are stored at every `metadata.version`.
//!
//! Invariant: a check is stored only after the orders that follow from it. The next coordinator may repeat an order, but misses none.

use bytes::Bytes;
use protocol::ids::{Millis, TopicPartition};
use protocol::rpc::convert::topic_id;
use std::collections::BTreeMap;

use crate::context::Cx;
use crate::limits::CHECKED_STORED_MS;
use crate::store::{Kind, key};
use crate::stored::{Checked, CheckedRow};

#[derive(Debug, Default)]
pub(super) struct StoredChecks {
    rows: BTreeMap<TopicPartition, Checked>,
    /// When mere progress was last stored.
    progress_at: Millis,
}

impl StoredChecks {
    pub(super) fn load(cx: &Cx) -> Self {
        let read = |(_, row): (Bytes, CheckedRow)| {
            let checked = row.checked?;
            Some((TopicPartition { topic: topic_id(&checked.topic_id).ok()?, partition: checked.partition }, checked))
        };
        Self { rows: cx.store.named(Kind::Memo, cx.link.id).into_iter().filter_map(read).collect(), progress_at: 0 }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&TopicPartition, &Checked)> {
        self.rows.iter()
    }

    /// Makes these the only checks. One that has merely advanced is stored only now and then.
    pub(super) fn replace(&mut self, cx: &mut Cx, checks: &BTreeMap<TopicPartition, &Checked>) {
        let link = cx.link.id;
        let key_of = |at: &TopicPartition| {
            key(Kind::Memo, link, &[&at.topic.0.as_bytes()[..], &at.partition.to_be_bytes()[..]].concat())
        };
        let is_progress_due = cx.now.mono >= self.progress_at + CHECKED_STORED_MS;
        if is_progress_due {
            self.progress_at = cx.now.mono;
        }
        let gone = self.rows.extract_if(.., |at, _| !checks.contains_key(at));
        let mut changes: Vec<_> = gone.map(|(at, _)| (key_of(&at), None)).collect();
        for (at, &new) in checks {
            let can_stay = |old: &Checked| old == new || (!is_progress_due && has_only_advanced(old, new));
            if !self.rows.get(at).is_some_and(can_stay) {
                self.rows.insert(*at, new.clone());
                changes.push((key_of(at), Some(CheckedRow { checked: Some(new.clone()) })));
            }
        }
        cx.store.change(cx.out, changes);
    }
}

fn has_only_advanced(old: &Checked, new: &Checked) -> bool {
    let reach = if new.was_held { new.reach } else { old.reach };
    old.copied <= new.copied && *old == Checked { copied: old.copied, reach, ..new.clone() }
}

/// For a cluster that is no longer the mirror. The orders that the checks rely on go then, too.
pub(super) fn remove_all(cx: &mut Cx) {
    StoredChecks::load(cx).replace(cx, &BTreeMap::new());
}
