//! What every role of a link works with: its records in `__links`, and what the peer, the brokers and the controller have last said.

use protocol::ids::{Millis, TopicId, TopicPartition};
use protocol::metadata::configs::cut_order::CutOrder;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::admin::v1::{RemoveLink, change_link_request::Change};
use protocol::rpc::pb::links::v1::CopyState;
use std::collections::BTreeMap;

use super::fence::widen_fence;
use super::peer::Peer;
use super::reports::{ReportTimes, date, is_shown};
use super::surveys::Surveys;
use super::switches::Switches;
use super::tombstones::{end_warning, restore_warning};
use crate::context::{Cx, Moment, since_latest};
use crate::effects::Now;
use crate::grants::Grants;
use crate::lane::Lane;
use crate::limits::{CONFIRMATION_STORED_MS, LOSS_TEXTS_MAX};
use crate::pending::Pending;
use crate::store::{Kind, key};
use crate::stored::{Loss, Memo, StoredCut};
use crate::survey::Log;

#[derive(Debug, Default)]
pub(super) struct Shared {
    /// When this coordinator took the link on.
    pub(super) began: Millis,
    /// When this coordinator first saw the link's state, and in which image.
    pub(super) state_since: Millis,
    pub(super) state_batch: u64,
    /// Since when retention and compaction are not held back.
    pub(super) unheld_since: Millis,

    pub(super) memo: Memo,
    pub(super) reports: ReportTimes,
    pub(super) switches: Switches,
    /// An owner has one only for partitions that a failover has left waiting, and while it hands the link over.
    pub(super) cut: Option<StoredCut>,
    /// When the last cut that was stored or confirmed in this role was asked for.
    pub(super) confirmed: Option<Moment>,
    /// This coordinator has timed the oldest part of `cut`. Otherwise its age rests on the wall clocks of two brokers.
    pub(super) has_timed_cut: bool,
    /// A turn in which a running broker has a permit, or for which an operator has vouched.
    pub(super) permitted_turn: u64,

    /// Changes of the link's record, and the last of them.
    pub(super) record_lane: Lane,
    pub(super) last_set: Option<Link>,
    pub(super) partition_lane: Lane,
    /// The numbers of the rewinds that were ordered under the present record. A command can take effect although it has timed out.
    pub(super) ordered_rewinds: BTreeMap<TopicPartition, u32>,
    pub(super) surveys: Surveys,
    pub(super) grants: Grants,
    pub(super) peer: Peer,
}

impl Shared {
    pub(super) fn load(cx: &mut Cx) -> Self {
        let (link, now) = (cx.link.id, cx.now.mono);
        let mut memo: Memo = cx.store.get(&key(Kind::Memo, link, &[])).unwrap_or_default();
        memo.losses.iter_mut().for_each(restore_warning);
        Self {
            began: now,
            unheld_since: now,
            memo,
            switches: Switches { latest: cx.store.get(&key(Kind::Switch, link, &[])), since: now },
            cut: cx.store.load_cut(cx.out, link),
            ..Self::default()
        }
    }

    pub(super) fn record_changed(&mut self, cx: &Cx, old: &Link) {
        let (link, now) = (cx.link, cx.now);
        self.peer.is_urgent = true;
        self.ordered_rewinds.clear();
        if old.holds_back {
            self.unheld_since = now.mono;
        }
        if self.memo.turn != link.turn {
            (self.memo.turn, self.memo.confirmed_wall) = (link.turn, now.latest);
            // The switch has reported them, and no later source can tell which keys were deleted.
            self.memo.losses.iter_mut().for_each(end_warning);
        }
        if link.state.copies() {
            widen_fence(&mut self.memo, link.terms.max_lag_ms);
            self.memo.has_lost_cut = false;
        }
        self.memo.declines_link &= !link.state.owns();
        if link.is_mirrored || link.state == LinkState::Mirroring {
            self.memo.disputed_turn = 0;
        }
    }

    pub(super) fn state_changed(&mut self, cx: &Cx) {
        (self.state_since, self.state_batch) = (cx.now.mono, cx.image.batch_no.0);
        self.surveys.restart();
    }

    pub(super) fn save_memo(&self, cx: &mut Cx) {
        cx.store.put(cx.out, key(Kind::Memo, cx.link.id, &[]), &self.memo);
    }

    pub(super) fn set_record(&mut self, cx: &mut Cx, next: Link) {
        assert!(self.record_lane.is_idle(cx.image), "the record changes one command at a time");
        self.record_lane.submit(cx, vec![Change::Set((&next).into())]);
        self.last_set = Some(next);
    }

    pub(super) fn remove_record(&mut self, cx: &mut Cx) {
        assert!(self.record_lane.is_idle(cx.image), "the record changes one command at a time");
        cx.store.note_deleted(cx.out, cx.link.id);
        self.record_lane.submit(cx, vec![Change::Remove(RemoveLink {})]);
    }

    pub(super) fn note_confirmed(&mut self, cx: &mut Cx, asked: Moment) {
        self.confirmed = self.confirmed.max(Some(asked));
        // A date that lies in the future is replaced too.
        if cx.now.latest.abs_diff(self.memo.confirmed_wall) >= CONFIRMATION_STORED_MS.saturating_add(asked.age(cx.now))
        {
            self.memo.confirmed_wall = cx.now.latest.saturating_sub_unsigned(asked.age(cx.now));
            self.save_memo(cx);
        }
    }

    /// Replaces a topic's report. Skipped offsets that are still shown pass to the new one, so `message` must name them.
    /// The need to read the topic again passes to it too.
    /// Call [`Self::save_losses`] after the last one of a step.
    pub(super) fn note_loss(&mut self, cx: &Cx, topic: TopicId, message: String, warns_of_deleted_keys: bool) {
        let (topic_id, losses) = (topic_id_bytes(topic), &mut self.memo.losses);
        let last = losses.iter().find(|loss| loss.topic_id == topic_id && is_shown(loss.wall));
        let skipped = last.and_then(|loss| loss.skipped);
        let needs_rereading = last.is_some_and(|loss| loss.needs_rereading);
        losses.retain(|loss| loss.topic_id != topic_id);
        self.reports.losses.insert(topic_id.clone(), cx.now.mono);
        losses.push(Loss {
            topic_id,
            wall: date(cx.now),
            message,
            warns_of_deleted_keys,
            skipped,
            needs_rereading,
            ..Loss::default()
        });
    }

    /// Stores the memo. However many losses there are, each stays while it is reported or asks for a new copy.
    pub(super) fn save_losses(&mut self, cx: &mut Cx) {
        let losses = &mut self.memo.losses;
        let latest = losses.split_off(losses.len().saturating_sub(LOSS_TEXTS_MAX));
        losses.retain_mut(|loss| {
            (loss.message, loss.skipped) = (String::new(), None);
            let exists = topic_id(&loss.topic_id).is_ok_and(|id| cx.image.topics.get(id).is_some());
            exists && (loss.warns_of_deleted_keys || is_shown(loss.wall))
        });
        losses.extend(latest);
        self.save_memo(cx);
    }

    /// The age of the last stored or confirmed cut. An owner that has not heard of one falls back on what is in its log.
    pub(super) fn unconfirmed_ms(&self, link: &Link, now: Now) -> Option<Millis> {
        let is_silent = link.is_mirrored && self.peer.called_at.is_none();
        let logged = is_silent.then(|| Moment::ago(since_latest(self.memo.confirmed_wall, now), now));
        self.confirmed.or(logged).map(|asked| asked.age(now))
    }

    /// Whether this cluster is known to be the owner in its turn.
    pub(super) fn may_write(&self, image: &MetadataImage, link: &Link) -> bool {
        let is_known = self.peer.end.is_some() || self.permitted_turn == link.turn;
        is_known && self.peer.outranking(image, link).is_none()
    }

    /// The turn in which the old owner has become the mirror, if it has and this cluster has its last cut.
    pub(super) fn handed_turn(&self, link: &Link) -> Option<u64> {
        let theirs = self.peer.end.as_ref().filter(|theirs| theirs.state.copies() && theirs.turn > link.turn)?;
        (link.state.copies() && !self.memo.declines_link && self.cut.as_ref()?.head.is_last).then_some(theirs.turn)
    }

    /// The log of a partition that the owner does not have: this cluster added it before it lost the link.
    pub(super) fn surplus(&self, at: TopicPartition) -> Option<&Log> {
        let is_replaced = self.peer.orphans.get(&at.topic) == Some(&true);
        let count = self.peer.partition_counts.as_ref()?.get(&at.topic).copied().or(is_replaced.then_some(0))?;
        self.surveys.seen.get(at).filter(|log| log.state == CopyState::Missing && at.partition as usize >= count)
    }

    /// The order by which a failover treats a topic.
    pub(super) fn cut_order(&self, image: &MetadataImage, topic: &Topic) -> CutOrder {
        let stored = self.cut.as_ref().and_then(|cut| cut.topics.get(&topic.id));
        if stored.is_some_and(|stored| stored.is_read_before) { CutOrder::Before } else { image.cut_order(topic) }
    }

    /// Where a partition ended at the stored cut, or 0.
    pub(super) fn cut_end(&self, at: TopicPartition) -> u64 {
        self.cut.as_ref().and_then(|cut| cut.end(at)).unwrap_or(0)
    }

    /// The highest offset that the source is known to have had.
    pub(super) fn source_end(&self, newest: Option<&Pending>, at: TopicPartition) -> u64 {
        let in_cut = newest.and_then(|cut| cut.end(at).map(|end| end.high_watermark));
        in_cut
            .max(self.surveys.seen.get(at).and_then(|log| log.copy.peer_high_watermark))
            .unwrap_or(0)
            .max(self.cut_end(at))
    }
}
