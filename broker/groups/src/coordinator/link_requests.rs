//! What cuts, links and restores do to all groups of a coordinator: reports of offsets, imports, and changes of a link's state.

use super::Coordinator;
use crate::backup::Changes;
use crate::group::Group;
use crate::limits::{
    BATCH_BYTES, BLANK_RESERVE_GROUPS, GROUP_BYTES_MAX, GROUPS_MAX, MEMBER_RESERVE_BYTES, STATE_BYTES_MAX,
};
use crate::links::{GroupOffsets, GroupState, Import, LinkRefusal, LinkRequest, LinkResponse};
use crate::requests::{Effect, Now, Record, RequestId, Response};
use crate::topics::Topics;
use protocol::metadata::links::{LinkState, Patterns};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

impl Coordinator {
    pub(super) fn handle_link_request(
        &mut self,
        id: RequestId,
        request: &LinkRequest,
        topics: &dyn Topics,
        now: Now,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        let outcome = match request {
            LinkRequest::Offsets(patterns) => Ok(LinkResponse::Offsets(self.report(patterns, topics))),
            LinkRequest::Import(import) => self.import(import, topics, now, &mut effects),
            LinkRequest::Changes(known) => {
                // The offsets of a topic that was just deleted are found only once they are set aside.
                effects = self.notify_topic_changes(topics, now);
                Ok(LinkResponse::Changes(self.changes(known, topics)))
            }
            LinkRequest::Restore { groups, may_have_been_open } => {
                self.restore(groups, *may_have_been_open, topics, now, &mut effects)
            }
        };
        effects.push(Effect::Reply(id, Response::Link(outcome)));
        merge_appends(effects)
    }

    fn report(&self, patterns: &Patterns, topics: &dyn Topics) -> BTreeMap<String, GroupState> {
        let mut groups = BTreeMap::new();
        for (id, group) in self.matching(patterns) {
            let is_closed = self.settings.links.of_group(id).is_some_and(|link| link.state == LinkState::Closed);
            let mut members = if is_closed { group.carried_members(id) } else { Vec::new() };
            // An import writes them in one batch.
            if members.iter().map(size).sum::<usize>() > GROUP_BYTES_MAX {
                members.clear();
            }
            groups.insert(
                id.clone(),
                GroupState { offsets: group.committed(topics), members, topics: group.topic_ids() },
            );
        }
        groups
    }

    fn changes(&self, known: &[u64], topics: &dyn Topics) -> Changes {
        let since = self.versions.own(known);
        let offsets =
            |group: &Group| since.is_none_or(|since| group.offsets_version > since).then(|| group.backed_up(topics));
        let groups = self
            .groups
            .iter()
            .filter(|(_, group)| !group.offsets.is_empty() || group.offsets_set_aside().next().is_some());
        Changes {
            version: self.versions.present,
            groups: groups.map(|(id, group)| (id.clone(), offsets(group))).collect(),
        }
    }

    fn restore(
        &mut self,
        groups: &BTreeMap<String, GroupOffsets>,
        keeps_known: bool,
        topics: &dyn Topics,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Result<LinkResponse, LinkRefusal> {
        // A late request must not undo what clients have committed since the topic opened.
        if let Some((id, _)) = groups.values().flat_map(BTreeMap::keys).find(|(id, _)| !topics.is_restorable(*id)) {
            return Err(LinkRefusal::NotRestoring(*id));
        }
        let mut outcome = Ok(LinkResponse::Restored);
        for (id, offsets) in groups {
            let is_full = self.is_full_for(id);
            effects.extend(self.on_group(id, topics, now, |group, step| {
                step.is_full = is_full;
                if !group.restore_offsets(step, offsets, keeps_known) {
                    outcome = Err(LinkRefusal::Full(id.clone()));
                }
            }));
        }
        outcome
    }

    /// The groups that match, without a look at the others.
    fn matching(&self, patterns: &Patterns) -> BTreeMap<&String, &Group> {
        let mut found = BTreeMap::new();
        for pattern in &patterns.0 {
            let Some(prefix) = pattern.strip_suffix('*') else {
                found.extend(self.groups.get_key_value(pattern));
                continue;
            };
            let following = self.groups.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
            found.extend(following.take_while(|(id, _)| id.starts_with(prefix)));
        }
        found
    }

    fn import(
        &mut self,
        import: &Import,
        topics: &dyn Topics,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Result<LinkResponse, LinkRefusal> {
        let link =
            self.settings.links.get(import.link).filter(|link| link.takes_imports()).ok_or(LinkRefusal::NotAMirror)?;
        let patterns = &link.terms.groups;
        if self.imports.get(&import.link).is_some_and(|last| import.asked < *last) {
            return Err(LinkRefusal::Overtaken);
        }
        self.imports.insert(import.link, import.asked);
        let mut ids: BTreeSet<String> = import.groups.keys().filter(|id| patterns.matches(id)).cloned().collect();
        if import.is_complete {
            ids.extend(self.matching(patterns).into_keys().cloned());
        }
        ids.retain(|id| link.imports_group(id));
        let (none, mut outcome) = (GroupState::default(), Ok(LinkResponse::Imported));
        for id in ids {
            let (wanted, is_full) = (import.groups.get(&id).unwrap_or(&none), self.is_full_for(&id));
            let takes_blanks = self.takes_blanks_of(&id);
            effects.extend(self.on_group(&id, topics, now, |group, step| {
                step.is_full = is_full;
                group.import_members(step, &wanted.members);
                let mut has_room = group.import(step, import.link, &wanted.offsets);
                if import.is_complete && import.reported_groups.matches(&id) {
                    has_room &= group.import_deleted_topics(step, &import.deleted_topics, &wanted.topics, takes_blanks);
                }
                if !has_room {
                    outcome = Err(LinkRefusal::Full(id.clone()));
                }
            }));
        }
        outcome
    }

    /// Blank offsets may use the reserves. Refusing one fails the import, and leaving it out would cost the owner its offsets after a
    /// switch.
    fn takes_blanks_of(&self, id: &str) -> bool {
        self.bytes < STATE_BYTES_MAX + MEMBER_RESERVE_BYTES
            && (self.groups.len() < GROUPS_MAX + BLANK_RESERVE_GROUPS || self.groups.contains_key(id))
    }

    /// If the links have changed, freezes the groups of those that take no writes.
    pub(super) fn follow_links(&mut self, topics: &dyn Topics, now: Now) -> Vec<Effect> {
        if self.links_changed_at.take().is_none() {
            return Vec::new();
        }
        self.imports.retain(|link, _| self.settings.links.get(*link).is_some());
        let closed = self.settings.links.iter().filter(|link| !link.state.takes_writes());
        let ids: Vec<String> = closed.flat_map(|link| self.matching(&link.terms.groups).into_keys().cloned()).collect();
        merge_appends(ids.iter().flat_map(|id| self.on_group(id, topics, now, Group::freeze)).collect())
    }
}

fn size(record: &Record) -> usize {
    record.key.len() + record.value.as_ref().map_or(0, |value| value.len())
}

/// Merges the records of many groups into few appends, because requests are rejected while too many appends are pending.
fn merge_appends(effects: Vec<Effect>) -> Vec<Effect> {
    let (mut appends, mut others, mut last_bytes) = (Vec::<Vec<Record>>::new(), Vec::new(), 0);
    for effect in effects {
        let Effect::Append(records) = effect else {
            others.push(effect);
            continue;
        };
        let bytes: usize = records.iter().map(size).sum();
        match appends.last_mut().filter(|_| last_bytes + bytes <= BATCH_BYTES) {
            Some(last) => {
                last.extend(records);
                last_bytes += bytes;
            }
            None => {
                appends.push(records);
                last_bytes = bytes;
            }
        }
    }
    appends.into_iter().map(Effect::Append).chain(others).collect()
}
