//! The role of the cluster that copies, up to the moment at which it opens as the owner. It only connects its parts.

use protocol::metadata::links::{Link, LinkState};
use protocol::rpc::pb::links::v1::SwitchKind;

use super::copying::Copying;
use super::fence::Fence;
use super::following::Following;
use super::importer::Importer;
use super::opening::Opening;
use super::repairs::Repairs;
use super::shared::Shared;
use super::trims::Trims;
use super::{fence_wait, is_kafka};
use crate::context::{Cx, Moment};
use crate::effects::Now;
use crate::limits::{CATCH_UP_POLL_MS, PARTITIONS_PER_POLL_MS, POLL_MS, ROUND_MS};

#[derive(Debug)]
pub(super) struct Mirror {
    pub(super) following: Following,
    pub(super) copying: Copying,
    pub(super) repairs: Repairs,
    pub(super) trims: Trims,
    pub(super) importer: Importer,
    pub(super) fence: Fence,
    pub(super) opening: Opening,
}

impl Mirror {
    pub(super) fn begin(cx: &Cx, shared: &mut Shared) -> Self {
        Self {
            following: Following::load(cx),
            copying: Copying::resume(shared, cx.now),
            repairs: Repairs::resume(cx, shared),
            trims: Trims::default(),
            importer: Importer::default(),
            fence: Fence { from: cx.now.mono.saturating_sub(fence_wait::passed_ms(cx, shared)) },
            opening: Opening::new(cx.now),
        }
    }

    pub(super) fn state_changed(&mut self, now: Now) {
        (self.opening, self.copying.standstill) = (Opening::new(now), None);
        self.repairs.resolved.clear();
        self.importer.state_changed();
    }

    pub(super) fn advance(&mut self, cx: &mut Cx, shared: &mut Shared) {
        let Self { following, copying, importer, fence, opening, .. } = self;
        opening.restart_if_outdated(cx);
        if cx.link.state == LinkState::Stopping && !opening.is_importing {
            match shared.switches.running(SwitchKind::Switchover) {
                Some(_) => opening.begin_imports(cx, shared, copying, importer, None, true),
                None => opening.fail_over(cx, shared, copying, following, fence, importer),
            }
        }
        importer.advance(cx, shared);
        fence_wait::note(cx, shared, fence);
    }

    /// Notes where the source's logs begin. An answer of the owner does not wait for a survey, since later ones may show later starts.
    pub(super) fn note_origins(&mut self, cx: &mut Cx, shared: &Shared) {
        self.repairs.origins.note(cx, shared, self.following.catalog.as_ref(), self.copying.queue.newest());
    }

    /// Acts on a survey that has just ended.
    pub(super) fn survey_ended(&mut self, cx: &mut Cx, shared: &mut Shared) {
        let link = cx.link;
        self.copying.drop_rewound(cx, shared);
        self.trims.follow_source(cx, shared, self.copying.queue.newest());
        self.note_origins(cx, shared);
        let is_busy = self.repairs.repair(cx, shared, &self.copying);
        if let Some(newest) = self.copying.queue.share_newest() {
            self.copying.update_topic_lags(shared, &newest);
            self.copying.store_reached(cx, shared, &self.following, &mut self.fence, &newest);
        }
        if std::mem::take(&mut self.copying.must_import) {
            let offsets = self
                .copying
                .offsets_within(cx, shared, |at| shared.surveys.seen.get(at).map(|log| log.end.high_watermark));
            if !link.terms.groups.0.is_empty() {
                self.importer.want_deleted_topics(cx, shared);
                self.importer.offsets.want(offsets);
            }
        }
        let is_near = self.copying.queue.cuts().last().is_some_and(|cut| cx.now.mono < cut.asked.mono + 2 * ROUND_MS);
        let pause = match link.state {
            LinkState::TakingOver => POLL_MS,
            _ if is_near || is_busy => CATCH_UP_POLL_MS,
            _ => return,
        };
        shared.surveys.begin_by(cx.now.mono + pause + shared.surveys.seen.partitions / PARTITIONS_PER_POLL_MS);
    }

    /// Whether the mirror has everything that Kafka has had for a while.
    pub(super) fn has_stood_still(&self, shared: &Shared, link: &Link) -> bool {
        let is_final = self.copying.standstill.is_some_and(|since| shared.confirmed >= Some(Moment::at(since)));
        is_kafka(link) && link.state == LinkState::TakingOver && is_final && self.following.has_everything(shared)
    }

    pub(super) fn set_timers(&self, cx: &mut Cx, shared: &Shared) {
        self.importer.set_timers(cx);
        if cx.link.state == LinkState::Stopping {
            self.opening.set_timers(cx);
            cx.wake_at(self.fence.ends(&shared.memo));
        }
    }
}
