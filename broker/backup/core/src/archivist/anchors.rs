//! Ties the uploads to the cluster's metadata, so that no clone continues copies that have other records than its logs.
//!
//! An *anchor* follows from the hash of a written cut, and the controller records it. Nobody knew it before that cut, so
//! a cluster that has it had committed the cut's records. Each copy has a digest of what was uploaded later.
//!
//! Invariant: a loaded copy is continued only after a leader has found the same digest in its log.

use archive::State;
use protocol::metadata::batch::chain;
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::cuts::v1::Inexact;

use super::{Archivist, named};
use crate::entry::Entry;
use crate::limits::ANCHOR_BYTES;

#[derive(Debug, Default)]
pub(super) struct Anchors {
    /// The one after which the digests begin.
    pub(super) current: Option<u64>,
    wanted: Option<u64>,
    /// The `elapsed_ms` at which one was last due, and the bytes that were uploaded since.
    due_ms: u64,
    bytes: u64,
}

impl Archivist {
    /// For the controller.
    pub fn wanted_anchor(&self) -> Option<u64> {
        self.work.anchors.wanted
    }

    /// After the history was loaded. If the image lacks its anchor, that of the `earlier` state takes its place.
    pub(super) fn load_anchor(&mut self, earlier: Option<&State>) {
        let work = &mut self.work;
        let anchor_of = |state: &State| state.head().author?.anchor;
        let mut current = anchor_of(&work.state);
        if current.is_some_and(|id| !self.image.backup.has_anchor(id)) {
            current = earlier.and_then(anchor_of);
            for (at, entry) in &mut work.entries {
                entry.lose_anchor(earlier.and_then(|state| state.row(*at)?.copy.as_ref()));
            }
        }
        work.anchors = Anchors { current, due_ms: work.head.elapsed_ms, ..Anchors::default() };
    }

    /// After this cut was written.
    pub(super) fn ask_for_anchor(&mut self, cut: &pb::Cut) {
        let anchors = &mut self.work.anchors;
        let places = cut.topics.iter().flat_map(|topic| &topic.rows).flat_map(|row| &row.places);
        anchors.bytes += places.map(|place| u64::from(place.length)).sum::<u64>();
        // The periods go on from term to term, however short those are.
        let period_ms = self.tuning.anchor_ms;
        let is_due = cut.elapsed_ms / period_ms > anchors.due_ms / period_ms || anchors.bytes >= ANCHOR_BYTES;
        if !is_due || anchors.wanted.is_some() {
            return;
        }
        let mut has_news = false;
        for entry in self.work.entries.values_mut() {
            has_news |= entry.await_anchor();
        }
        anchors.wanted = has_news.then(|| chain(0, &self.work.hash));
        (anchors.due_ms, anchors.bytes) = (cut.elapsed_ms, 0);
    }

    /// Before the rows of a cut are drafted.
    pub(super) fn adopt_anchor(&mut self) {
        if let Some(id) = self.work.anchors.wanted.take_if(|id| self.image.backup.has_anchor(*id)) {
            self.work.anchors.current = Some(id);
            self.work.entries.values_mut().for_each(Entry::anchored);
        }
    }

    /// Adds the topics in which a copy would pass for complete before it has been compared.
    pub(super) fn doubt_uncompared(&self, inexact: &mut Option<Inexact>) {
        for (at, entry) in &self.work.entries {
            if entry.compared.is_none() || entry.end_epoch.is_none() || entry.is_behind() {
                continue;
            }
            let reason = || format!("the copy of {} has yet to be compared with its log", named(&self.image, *at));
            let ids = &mut inexact.get_or_insert_with(|| Inexact { reason: reason(), ..Inexact::default() }).topic_ids;
            let id = topic_id_bytes(at.topic);
            if ids.last() != Some(&id) {
                ids.push(id);
            }
        }
    }
}
