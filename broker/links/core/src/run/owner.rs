//! The role of the cluster that takes writes: it judges its cuts, acts on what the mirror confirms, and hands the link over.
//!
//! Invariant: a last cut is taken while every broker has the link closed, all logs are settled and no transaction is open.

use protocol::ids::{Millis, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState, Patterns, Terms};
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::cuts::v1::{Cut, PartitionEnd};
use protocol::rpc::pb::link::v1::{Catalog, Directory, SyncRequest};
use protocol::rpc::pb::links::v1::{PartialCut, SwitchKind};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::copying::to_store;
use super::following::deleted_topics;
use super::inventory::{self, Inheriting};
use super::marks::Marks;
use super::opening::OfflinePartitions;
use super::shared::Shared;
use super::switches::{add_ends, new_switch};
use super::trims::Trims;
use super::{owner_history, witness};
use crate::catalog;
use crate::catalog::Reader;
use crate::context::{Cx, Moment, Trouble, mix, name_of, partitions_of, topics_of};
use crate::effects::Now;
use crate::exchange::Incoming;
use crate::limits::{DELETED_TOPICS_MAX, POLL_MS, RECENT_CUTS_MAX, RETRY_MS};
use crate::pending::Pending;
use crate::stored::Switch;

#[derive(Debug)]
pub(super) struct Taken {
    pub(super) cut: Cut,
    pub(super) checked: Pending,
    pub(super) history: u64,
    /// When the cluster's newest topic was created, as of the cut's beginning.
    pub(super) newest_topic_ms: u64,
    /// What keeps it from being the last cut.
    pub(super) not_last: Option<String>,
}

#[derive(Debug)]
struct RecentCut {
    id: u64,
    began: Millis,
    newest_topic_ms: u64,
    groups: Patterns,
}

/// What a catalog depends on.
#[derive(Debug, PartialEq, Eq)]
struct MadeFor {
    batch_no: u64,
    is_encrypted: bool,
    login: String,
    mirror_terms: Terms,
}

#[derive(Debug, Default)]
pub(super) struct Owner {
    pub(super) offline: OfflinePartitions,
    pub(super) inheriting: Inheriting,
    pub(super) trims: Trims,
    /// No cut begins before this time.
    pub(super) cut_at: Millis,
    pub(super) no_cut: Trouble,
    /// A cut that counts as confirmed until the mirror has had the time to confirm one.
    pub(super) baseline: Option<u64>,
    /// The last one that is confirmed for all topics.
    confirmed_cut: u64,
    /// When the newest topic before that cut was created, if that is known.
    newest_topic_ms: Option<u64>,
    /// The groups that it was taken for, if that is known.
    confirmed_groups: Option<Patterns>,
    recent_cuts: VecDeque<RecentCut>,
    /// The mirror has confirmed one of them. Until then the RPO is an estimate, which may be too low.
    pub(super) knows_rpo: bool,
    /// The mirror has given up the records of a deleted topic that can be restored here.
    pub(super) has_discarded_copy: bool,
    /// The topics of which the mirror may have lost records that it has confirmed.
    pub(super) short_copies: BTreeSet<TopicId>,
    pub(super) marks: Marks,
    /// Of the latest cut under the present record.
    pub(super) open_transactions: Option<u64>,
    pub(super) not_last: Option<String>,
    /// The last cut, if it is the latest that the mirror was given.
    pub(super) last: Option<Pending>,
    catalog: Option<(MadeFor, Catalog)>,
    /// With the number of its image.
    directory: Option<(u64, Directory)>,
    /// The mirror has had a catalog of this turn.
    is_followed: bool,
}

impl Owner {
    pub(super) fn record_changed(&mut self) {
        (self.baseline, self.open_transactions, self.not_last, self.last) = (None, None, None, None);
        self.cut_at = 0;
    }

    pub(super) fn confirmed_cut(&self, link: &Link) -> u64 {
        if link.is_mirrored { self.confirmed_cut } else { self.baseline.unwrap_or(0) }
    }

    /// Whether the confirmed cut leaves out a topic that has records from before it.
    pub(super) fn has_uncovered_topic(&self, shared: &Shared, image: &MetadataImage, link: &Link) -> bool {
        let mut absent = topics_of(image, link.id).filter(|topic| !shared.grants.keep().contains_key(&topic.id));
        let has_older = absent.any(|topic| self.newest_topic_ms.is_none_or(|newest| topic.created_ms <= newest));
        self.has_discarded_copy || (shared.confirmed.is_some() && has_older)
    }

    /// Whether groups have joined the link since the confirmed cut.
    pub(super) fn has_uncovered_groups(&self, link: &Link) -> bool {
        self.confirmed_groups.as_ref().is_some_and(|taken| !link.terms.groups.0.iter().all(|one| taken.cover(one)))
    }

    pub(super) fn catalog(&mut self, cx: &Cx, incoming: &Incoming) -> &Catalog {
        let made_for = MadeFor {
            batch_no: cx.image.batch_no.0,
            is_encrypted: incoming.is_encrypted,
            login: incoming.login.clone(),
            mirror_terms: incoming.theirs.terms.clone(),
        };
        self.catalog.take_if(|(key, _)| *key != made_for);
        let make = || {
            let reader = Reader { is_encrypted: incoming.is_encrypted, login: &incoming.login };
            let mut catalog = catalog::of_image(cx.image, &cx.link.terms, Some(cx.link.id), &reader);
            catalog::add_denials_for_mirror(&mut catalog, cx.image, &cx.link.terms, &incoming.theirs.terms, &reader);
            inventory::amend(cx, &mut catalog);
            catalog.purged_topics = witness::purged_topics(cx);
            catalog.deleted_topics.extend_from_slice(&catalog.purged_topics);
            owner_history::add_to(&mut catalog, cx.image);
            catalog::set_hash(&mut catalog);
            (made_for, catalog)
        };
        &self.catalog.get_or_insert_with(make).1
    }

    pub(super) fn directory(&mut self, cx: &Cx) -> Directory {
        let batch_no = cx.image.batch_no.0;
        self.directory.take_if(|(made_for, _)| *made_for != batch_no);
        self.directory.get_or_insert_with(|| (batch_no, catalog::directory(cx.image, cx.link))).1.clone()
    }

    /// Notes which catalog the mirror has.
    pub(super) fn note_catalog(&mut self, cx: &mut Cx, incoming: &Incoming) {
        let follows = incoming.theirs.state == LinkState::Mirroring && !incoming.theirs.terms.is_paused;
        if !follows || self.catalog(cx, incoming).hash != incoming.request.catalog_hash {
            return;
        }
        if !incoming.request.is_applying_catalog && self.catalog(cx, incoming).purged_topics.len() > DELETED_TOPICS_MAX
        {
            witness::forget_old_purges(cx);
            self.catalog = None;
        }
        if !self.is_followed {
            inventory::forget_rights(cx);
            (self.is_followed, self.catalog) = (true, None);
        }
    }

    /// Takes the id and the ends of the cut that the mirror has stored.
    pub(super) fn confirm(
        &mut self,
        cx: &mut Cx,
        shared: &mut Shared,
        (id, partial): (u64, Option<PartialCut>),
        ends: BTreeMap<TopicId, Vec<PartitionEnd>>,
        request: &SyncRequest,
    ) {
        let known = shared.grants.partial_cut.as_ref().map_or(self.confirmed_cut, |cut| cut.id);
        // A rewind takes a topic out of a cut, which keeps its id.
        let left_out = shared.grants.keep().keys().copied().filter(|topic| id == known && !ends.contains_key(topic));
        self.short_copies = request.short_copies.iter().filter_map(|id| topic_id(id).ok()).chain(left_out).collect();
        if cx.link.is_mirrored && id != known {
            let own = self.recent_cuts.iter().find(|cut| cut.id == id);
            if partial.is_none() {
                (self.confirmed_cut, self.newest_topic_ms) = (id, own.map(|cut| cut.newest_topic_ms));
                self.confirmed_groups = own.map(|cut| cut.groups.clone());
            }
            shared.grants.partial_cut = partial;
            let offsets = |ends: Vec<PartitionEnd>| ends.iter().map(|end| end.high_watermark).collect();
            shared
                .grants
                .set_keep(ends.into_iter().map(|(topic, ends)| (topic, offsets(ends))).collect(), BTreeMap::new());
            // The age leaves out how long the call was on its way. A cut that is not remembered is older than all that are.
            self.knows_rpo = own.is_some();
            let began = Moment::at(own.or(self.recent_cuts.front()).map_or(cx.now.mono, |cut| cut.began));
            shared.note_confirmed(cx, Moment::ago(request.rpo_ms.unwrap_or(0), cx.now).min(began));
        }
    }

    pub(super) fn note_cut(&mut self, cx: &Cx, shared: &mut Shared, taken: &Result<Taken, String>, is_baseline: bool) {
        let is_switching = cx.link.state != LinkState::Owning;
        match taken {
            Ok(taken) => {
                match &taken.checked.why_partial {
                    Some(why) => self.no_cut.note(cx.now, why.clone()),
                    None => self.no_cut.clear(),
                }
                let (id, began) = (taken.cut.id, taken.checked.asked.mono);
                let groups = taken.checked.source_groups.clone();
                self.recent_cuts.push_back(RecentCut { id, began, newest_topic_ms: taken.newest_topic_ms, groups });
                self.recent_cuts.drain(..self.recent_cuts.len().saturating_sub(RECENT_CUTS_MAX));
                self.open_transactions = Some(taken.cut.open_transactions);
                self.not_last.clone_from(&taken.not_last);
                self.cut_at = cx.now.mono + if is_switching { POLL_MS } else { 0 };
                if is_baseline {
                    (self.baseline, self.knows_rpo) = (Some(taken.cut.id), false);
                    shared.confirmed = Some(Moment::at(taken.checked.asked.mono));
                }
            }
            Err(why) => {
                self.no_cut.note(cx.now, why.clone());
                self.cut_at = cx.now.mono + if is_switching { POLL_MS } else { RETRY_MS };
            }
        }
    }

    /// Acts on what a Sync of its mirror says about a switchover. `confirmed` is the id of the mirror's cut.
    pub(super) fn asked_to_switch(
        &mut self,
        cx: &mut Cx,
        shared: &mut Shared,
        incoming: &Incoming,
        confirmed: Option<u64>,
    ) {
        let (link, request) = (cx.link, &incoming.request);
        let is_known = shared.switches.latest.as_ref().is_some_and(|switch| switch.report.id == request.switchover);
        if shared.switches.has_handed_over(link) {
            return;
        }
        if shared.switches.is_giving() && !is_known {
            shared.switches.end(cx, Some("the mirror has given it up".to_owned()));
        } else if shared.switches.is_giving() && request.is_ready {
            self.hand_over(cx, shared, incoming, confirmed);
        } else if request.switchover != 0
            && !is_known
            && (link.state, link.is_mirrored) == (LinkState::Owning, true)
            && link.terms == incoming.theirs.terms
            && shared.record_lane.is_idle(cx.image)
        {
            let mut switch = Switch { is_giving: true, ..new_switch(cx, SwitchKind::Switchover, link.turn + 1) };
            switch.report.id = request.switchover;
            shared.switches.begin(cx, switch);
            if link.peer.is_empty() {
                shared.switches.end(cx, Some("the source has no peer for this cluster".to_owned()));
            } else if self.offline.waiting.is_some() || !link.awaited.is_empty() {
                shared.switches.end(cx, Some("partitions of the source still wait for an earlier failover".to_owned()));
            }
        }
    }

    /// Decides for good that the mirror becomes the owner, if it has everything. The last cut becomes this cluster's first.
    fn hand_over(&mut self, cx: &mut Cx, shared: &mut Shared, incoming: &Incoming, confirmed: Option<u64>) {
        assert!(shared.switches.is_giving(), "a link is handed over only in a switchover");
        let (image, link) = (cx.image, cx.link);
        let has_catalog = self.catalog(cx, incoming).hash == incoming.request.catalog_hash;
        let Some(last) = self.last.as_ref().filter(|last| has_catalog && Some(last.head.id) == confirmed) else {
            return;
        };
        if link.state != LinkState::Closed || partitions_of(image, link.id).any(|(at, _)| last.end(at).is_none()) {
            return;
        }
        let mut cut = to_store(image, last, |_| true);
        cut.transactional_ids.clear();
        cut.deleted = deleted_topics(cx, None);
        cx.store.write_cut(cx.out, link.id, &mut cut);
        if let Some(mut switch) = shared.switches.latest.take() {
            add_ends(cx, &mut switch.report, &cut);
            switch.handed_step = link.step;
            switch.handed_cut = cut.head.id;
            shared.switches.set(cx, switch);
        }
        (shared.cut, shared.has_timed_cut) = (Some(cut), true);
    }

    pub(super) fn set_timers(&self, cx: &mut Cx) {
        cx.wake_at(self.cut_at);
        self.offline.passes.set_timers(cx);
    }
}

/// A number that changes whenever a partition of the link may have lost committed records.
pub(super) fn history(image: &MetadataImage, link: &Link) -> u64 {
    let losses = image.links.topics_of(link.id).flat_map(|topic| &image.outline(topic).unclean).map(|(at, epoch)| {
        let (high, low) = at.topic.0.as_u64_pair();
        mix(mix(high ^ mix(low)) ^ ((u64::from(epoch.0) << 32) | u64::from(at.partition)))
    });
    losses.fold(mix(mix(image.cluster.incarnation) ^ link.turn), u64::wrapping_add)
}

pub(super) fn judge(cx: &Cx, shared: &Shared, cut: Cut, began: Now, newest_topic_ms: u64) -> Result<Taken, String> {
    let (image, link) = (cx.image, cx.link);
    let checked = Pending::new(cut.clone(), began, &link.terms, &link.terms).map_err(|error| error.message)?;
    // The history is read from this image, which must know every election that the cut has seen, and no later unclean one.
    for (topic, ends) in &checked.topics {
        let outline = image.outline(*topic);
        let epoch = |end: &PartitionEnd| outline.partition(end.partition).map(|known| known.leader_epoch.0);
        let ahead = ends.iter().find(|end| epoch(end) < Some(end.leader_epoch));
        let outdated =
            outline.unclean.iter().find_map(|(at, since)| checked.end(*at).filter(|end| end.leader_epoch < since.0));
        if let Some(end) = ahead.or(outdated) {
            let at = TopicPartition { topic: *topic, partition: end.partition };
            return Err(format!("{} has just changed its leader", name_of(image, at)));
        }
    }
    let not_last = if cut.open_transactions > 0 {
        Some(format!("open transactions to end ({} left)", cut.open_transactions))
    } else if let Some(topic) = checked.head.unmarked_topics.first() {
        Some(format!("the deleted topic {topic} to be restored, since it lacks the marker of a commit"))
    } else if link.state != LinkState::Closed || cut.batch_no < shared.state_batch {
        Some("all brokers to close the link".to_owned())
    } else {
        let unsettled = checked.iter().find(|(_, end)| !end.is_settled);
        unsettled.map(|(at, _)| format!("the replicas of {} to have all its records", name_of(image, at)))
    };
    Ok(Taken { cut, checked, history: history(image, link), newest_topic_ms, not_last })
}
