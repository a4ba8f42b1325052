//! Lets a mirror's cut go on while some topics fail, in either cluster.
//!
//! Those topics are *held back*: they keep their ends in the stored cut, and so does every topic that a transaction ties to them. The
//! groups and the topics with `cut.order=before` are always held back, since nothing tells where their applications have written. So
//! after a failover these process some input again, and skip none.
//!
//! If a transaction coordinator is missing, or ties may be forgotten, every topic that a transaction has touched since is held back.
//!
//! A mirror's first cut has no earlier ends to keep. It *leaves out* the topics that fail at the owner, which then join like added ones.
//!
//! Invariants: the stored cut tears no transaction among its topics, and its time is that of its oldest part. It is confirmed only for the
//! topics that are not held back, so a bound still stops the writes of those that are.

use protocol::ids::TopicId;
use protocol::metadata::configs::cut_order::CutOrder;
use protocol::metadata::features::Feature;
use protocol::metadata::links::{Link, LinkState};
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::cuts::v1::{Cut, Inexact};
use protocol::rpc::pb::links::v1::PartialCut;
use std::collections::BTreeSet;

use super::shared::Shared;
use crate::context::{Cx, seconds, since_wall, topics_of};
use crate::effects::Now;
use crate::limits::{FINDINGS_LISTED_MAX, HELD_TOPICS_NAMED_MAX, PARTIAL_CUTS_AFTER_MS, PARTIAL_CUTS_LEAD_MS};
use crate::pending::Pending;
use crate::stored::{Advance, CutTopic, StoredCut};

pub(super) fn are_wanted(cx: &Cx, shared: &Shared) -> bool {
    let is_old = shared.confirmed.is_some_and(|asked| asked.age(cx.now) >= PARTIAL_CUTS_AFTER_MS);
    let is_due = match &shared.cut {
        Some(cut) => cut.head.ties_history != 0 && (is_old || are_urgent(cx, shared)),
        // A bound needs a cut in which every broker has taken part.
        None => cx.link.terms.max_lag_ms.is_none() && cx.now.mono >= shared.state_since + PARTIAL_CUTS_AFTER_MS,
    };
    is_due && cx.link.state == LinkState::Mirroring && cx.image.cluster.allows(Feature::PartialCuts)
}

/// Whether a partial cut can be the first, with only these `topics`. It needs all offsets, since a stored cut cannot leave out a
/// group: a failover would start that group without any, and call itself atomic.
pub(super) fn may_be_first(cx: &Cx, shared: &Shared, cut: &Pending, topics: &BTreeSet<TopicId>) -> bool {
    let lacks_schemas = || {
        topics_of(cx.image, cx.link.id)
            .any(|topic| cx.image.cut_order(topic) == CutOrder::After && !topics.contains(&topic.id))
    };
    let is_usable = shared.cut.is_none() && !cut.lacks_hold && !cut.lacks_groups && !topics.is_empty();
    is_usable && are_wanted(cx, shared) && !lacks_schemas()
}

/// Whether the bound is about to slow down the producers of all topics, which it does from half of its time on.
pub(super) fn are_urgent(cx: &Cx, shared: &Shared) -> bool {
    let (Some(bound), Some(asked)) = (cx.link.terms.max_lag_ms, shared.confirmed) else { return false };
    asked.age(cx.now) + PARTIAL_CUTS_LEAD_MS >= bound / 2
}

/// The topics that a rewind has taken out of the cut. They are remembered without a bound too, since one may be set before they are back.
pub(super) fn rewound_topics(cx: &Cx, shared: &Shared) -> BTreeSet<TopicId> {
    let rewound = shared.cut.iter().flat_map(|cut| &cut.head.rewound_topics).filter_map(|id| topic_id(id).ok());
    rewound.filter(|id| cx.image.links.of_topic(*id).is_some_and(|of| of.id == cx.link.id)).collect()
}

/// Under a bound, a rewound topic counts as failing until it has caught up. So its writes stop, and there is no whole cut by which a
/// new bound could be trusted. Without partial cuts, any rewind would stop the writes of all topics.
pub(super) fn owed_topics(cx: &Cx, shared: &Shared) -> BTreeSet<TopicId> {
    if cx.link.terms.max_lag_ms.is_some() { owed_under_bound(cx, shared) } else { BTreeSet::new() }
}

/// The same for a bound that is about to be set.
pub(super) fn owed_under_bound(cx: &Cx, shared: &Shared) -> BTreeSet<TopicId> {
    let applies = cx.image.cluster.allows(Feature::PartialCuts)
        && shared.cut.as_ref().is_some_and(|cut| cut.head.ties_history != 0);
    if applies { rewound_topics(cx, shared) } else { BTreeSet::new() }
}

/// The topics that keep their stored ends, given those that fail here. None: no topic can go on.
pub(super) fn held_back(
    cx: &Cx,
    shared: &Shared,
    cut: &Pending,
    failing: BTreeSet<TopicId>,
) -> Option<BTreeSet<TopicId>> {
    let (image, stored, ties) = (cx.image, shared.cut.as_ref()?, cut.ties.as_ref()?);
    let has_same_terms =
        (&stored.head.topics, &stored.head.excluded_topics) == (&cut.head.topics, &cut.head.excluded_topics);
    // Half of the span leaves room for the clocks by which the source forgets.
    let knows_all_ties = !cut.lacks_hold
        && stored.head.ties_history == cut.head.ties_history
        && shared.confirmed?.age(cx.now) < ties.span_ms / 2;
    if !are_wanted(cx, shared) || !has_same_terms {
        return None;
    }
    let with_order = |order: CutOrder| {
        topics_of(image, cx.link.id).filter(move |topic| image.cut_order(topic) == order).map(|topic| topic.id)
    };
    let groups = ties.offsets_topic.filter(|_| !cx.link.terms.groups.0.is_empty());
    let touched = cut.iter().take_while(|_| !knows_all_ties).filter_map(|(at, end)| {
        end.plain_from.is_none_or(|from| from > stored.end(at).unwrap_or(0)).then_some(at.topic)
    });
    let failing = failing.into_iter().chain(cut.lacking.iter().copied()).chain(touched);
    let held = ties.topics.closure(failing.chain(groups).chain(with_order(CutOrder::Before)));
    // Records of any topic may need the newer schemas.
    let holds_schemas = with_order(CutOrder::After).any(|topic| held.contains(&topic));
    (!holds_schemas && cut.topics.keys().any(|topic| !held.contains(topic))).then_some(held)
}

/// Sets the groups and the `held` topics of the next cut back to the stored one.
pub(super) fn hold_back(
    cx: &Cx,
    stored: &StoredCut,
    reached: &Pending,
    held: &BTreeSet<TopicId>,
    next: &mut StoredCut,
) {
    for id in held {
        // A topic that the stored cut does not know is younger than it, and so ends at offset 0.
        next.topics.remove(id);
        match stored.topics.get(id) {
            Some(topic) => {
                next.incomplete.remove(id);
                next.deleted.remove(id);
                next.topics.insert(*id, CutTopic { held_since: Some(stored.wall_of(*id)), ..topic.clone() });
            }
            None if reached.names(id) && stored.knows(*id) => _ = next.incomplete.insert(*id),
            None => {}
        }
    }
    // The ties that count are those since the oldest part.
    next.head.ties_history = stored.head.ties_history;
    next.head.has_unknown_rewind = stored.head.has_unknown_rewind;
    if reached.lacks_hold {
        let unmarked: BTreeSet<_> = next.head.unmarked_topics.iter().chain(&stored.head.unmarked_topics).collect();
        next.head.unmarked_topics = unmarked.into_iter().take(FINDINGS_LISTED_MAX).cloned().collect();
    }
    next.groups.clone_from(&stored.groups);
    next.head.groups.clone_from(&stored.head.groups);
    next.head.split_offsets.clone_from(&stored.head.split_offsets);
    next.head.deleted_topics.clone_from(&stored.head.deleted_topics);
    next.head.newest_topic_ms = stored.head.newest_topic_ms;
    let topics = topics_of(cx.image, cx.link.id).filter(|topic| held.contains(&topic.id));
    let names: BTreeSet<&String> = topics.map(|topic| &topic.name).collect();
    next.head.advance = Some(Advance {
        asked_wall: std::mem::replace(&mut next.head.asked_wall, stored.head.asked_wall),
        held_count: names.len() as u64,
        held_topics: names.into_iter().take(HELD_TOPICS_NAMED_MAX).cloned().collect(),
    });
}

/// At the mirror: what its confirmation of a stored cut does not cover. None if the cut is whole.
pub(super) fn unconfirmed(cut: &StoredCut) -> Option<Inexact> {
    cut.head.advance.as_ref()?;
    let held = cut.topics.iter().filter(|(_, topic)| topic.held_since.is_some());
    let topic_ids = held.map(|(id, _)| topic_id_bytes(*id)).chain(cut.head.rewound_topics.iter().cloned()).collect();
    Some(Inexact { topic_ids, groups: true, ..Inexact::default() })
}

/// At the owner: the topics that a confirmation covers. One that it does not name may be held back at offset 0. None if it covers all.
pub(super) fn confirmed_part(cut: &Cut) -> Option<PartialCut> {
    let held: BTreeSet<_> = cut.inexact.as_ref()?.topic_ids.iter().collect();
    let named = cut.topics.iter().map(|topic| &topic.topic_id);
    Some(PartialCut { id: cut.id, topic_ids: named.filter(|id| !held.contains(id)).cloned().collect() })
}

/// Says to which topics the RPO applies. None if the stored cut is whole, or leaves out every topic.
pub(super) fn summary(shared: &Shared, link: &Link, now: Now) -> Option<String> {
    let cut = shared.cut.as_ref().filter(|cut| !link.state.owns() && !cut.omits_all_topics())?;
    let advance = cut.head.advance.as_ref()?;
    let mut held = advance.held_topics.clone();
    let unlisted = advance.held_count.saturating_sub(held.len() as u64);
    held.extend((unlisted > 0).then(|| format!("{unlisted} more topics")));
    held.extend((!link.terms.groups.0.is_empty()).then(|| "the offsets of groups".to_owned()));
    let age = seconds(since_wall(advance.asked_wall, now));
    let except = if cut.incomplete.is_empty() { "" } else { "; no RPO holds for a topic that the cut leaves out" };
    (!held.is_empty()).then(|| {
        format!("the RPO applies only to {}; for the other topics in the cut it is {age}{except}", held.join(", "))
    })
}
