//! Keeps track of the groups that Kafka has stopped showing, whose offsets in the stored cut are older than the cut.
//!
//! They are stored with the cut, so that every coordinator knows them. Health reports only those that the link's login may not
//! describe: for the others Kafka has no newer offsets, because they were deleted or have expired. A switch warns of both kinds.

use protocol::metadata::links::Link;
use std::collections::BTreeSet;

use super::problems::first_of;
use super::shared::Shared;
use crate::catalog::findings::shown;
use crate::context::{seconds, since_wall};
use crate::effects::Now;
use crate::limits::{GONE_GROUPS_ASKED_MAX, GONE_GROUPS_TURN_MS};
use crate::pending::Pending;
use crate::stored::{StoredCut, UnshownGroup};

/// Tells the next cut which of its groups it has taken over from the stored one.
pub(super) fn note(stored: &StoredCut, reached: &Pending, newest: &Pending, next: &mut StoredCut) {
    for name in next.groups.keys().filter(|name| !reached.groups.contains_key(*name)) {
        let shown_wall = stored.unshown_groups.get(name).map_or(stored.head.asked_wall, |group| group.shown_wall);
        let is_denied = reached.denied_groups.contains(name) || newest.denied_groups.contains(name);
        next.unshown_groups.insert(name.clone(), UnshownGroup { name: name.clone(), shown_wall, is_denied });
    }
}

/// The groups to ask Kafka about: all that it has denied, and the others in turns, since one may come back where the login cannot see it.
pub(super) fn to_ask(shared: &Shared, newest: Option<&Pending>, now: Now) -> Vec<String> {
    let Some(stored) = &shared.cut else { return Vec::new() };
    let (denied, gone): (Vec<_>, Vec<_>) = stored.unshown_groups.values().partition(|group| group.is_denied);
    let turns = gone.len().div_ceil(GONE_GROUPS_ASKED_MAX).max(1) as u64;
    let turn = now.mono / GONE_GROUPS_TURN_MS % turns;
    let in_turn = (0..).zip(gone).filter(|(index, _): &(u64, _)| index % turns == turn).map(|(_, group)| group);
    let mut names: BTreeSet<&String> = denied.into_iter().chain(in_turn).map(|group| &group.name).collect();
    let just_denied = newest.into_iter().flat_map(|cut| &cut.denied_groups);
    names.extend(just_denied.filter(|name| stored.groups.contains_key(*name)));
    names.into_iter().cloned().collect()
}

/// Says which groups may have newer offsets in Kafka than the RPO allows, beginning with the one that is furthest behind.
pub(super) fn denied(shared: &Shared, link: &Link, now: Now) -> Option<String> {
    let unshown = shared.cut.as_ref()?.unshown_groups.values();
    let denied: Vec<_> = unshown.filter(|group| group.is_denied && link.terms.groups.matches(&group.name)).collect();
    let oldest = denied.iter().min_by_key(|group| group.shown_wall)?;
    let (names, age) = (first_of(&shown(&oldest.name), denied.len()), seconds(since_wall(oldest.shown_wall, now)));
    Some(format!(
        "the link's login may no longer describe group {names}, so the RPO does not hold for it: its offsets have not been copied for \
         at least {age}"
    ))
}

/// The warnings of a switch. The newest cut may lack groups that the stored one still has.
pub(super) fn warnings(shared: &Shared, newest: Option<&Pending>, link: &Link, now: Now) -> Vec<String> {
    let Some(stored) = &shared.cut else { return Vec::new() };
    let is_unshown = |name: &&String| match stored.unshown_groups.get(*name) {
        Some(group) => !group.is_denied,
        None => newest.is_some_and(|cut| !cut.groups.contains_key(*name)),
    };
    let mut others = stored.groups.keys().filter(|name| link.terms.groups.matches(name)).filter(is_unshown);
    let names = others.next().map(|first| first_of(&shown(first), 1 + others.count()));
    let warning = names.map(|names| {
        format!(
            "Kafka no longer shows offsets in linked topics for group {names}, which keeps those that were last copied; unless they \
             were deleted or have expired, or their topics have left the link, check the link's permissions and Kafka's __consumer_offsets"
        )
    });
    denied(shared, link, now).into_iter().chain(warning).collect()
}
