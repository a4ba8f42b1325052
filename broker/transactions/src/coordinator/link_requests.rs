//! What cuts and links do to all transactional ids of a coordinator: holds, imports, and changes of a link's state.

use super::{Coordinator, merge_appends};
use crate::change;
use crate::holds::{Held, Hold};
use crate::limits::{HOLD_PATIENCE_MS, IDS_MAX, STATE_BYTES_MAX};
use crate::links::{Import, importable};
use crate::partitions::Partitions;
use crate::reach::Reach;
use crate::requests::{Effect, LinkRefusal, LinkRequest, LinkResponse, Now, RequestId, Response};
use crate::tied_topics::TiedTopics;
use crate::transaction::{Outcome, Transaction, TransactionMetadata, TransactionState};
use protocol::ids::LinkId;
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::metadata::topics::Topic;
use protocol::ties::Ties;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The partitions that lack the marker of a commit, and since when this coordinator has been sending it, by the monotonic clock.
fn unfinished_commit(transaction: &Transaction) -> Option<(&Partitions, u64)> {
    let metadata = transaction.metadata.as_ref()?;
    let markers = transaction.pending_markers.as_ref()?;
    (metadata.state == TransactionState::Prepare(Outcome::Commit)).then_some((&markers.left, markers.sent_at))
}

impl Coordinator {
    pub(super) fn handle_link_request(&mut self, id: RequestId, request: LinkRequest, now: Now) -> Vec<Effect> {
        let effects = match request {
            LinkRequest::Hold(hold) => self.hold(id, &hold, now),
            LinkRequest::Release(cut) => Ok(self.release(id, cut, now)),
            LinkRequest::Import(import) => self.import(id, &import, now),
            LinkRequest::Reach(transactional_id) => {
                let metadata = self.transactions.get(&transactional_id).and_then(|known| known.metadata.as_ref());
                let reach = metadata.map(|metadata| self.settings.links.reach_of(metadata)).unwrap_or_default();
                Ok(vec![Effect::ReplyNow(id, Response::Link(Ok(LinkResponse::Reach(reach))))])
            }
        };
        effects.unwrap_or_else(|refusal| vec![Effect::ReplyNow(id, Response::Link(Err(refusal)))])
    }

    fn open_transactions(&self) -> impl Iterator<Item = (&String, &Transaction)> {
        self.open.iter().filter_map(|id| self.transactions.get_key_value(id))
    }

    /// The names of the chosen topics that still lack a deferred commit marker, each after the transactional id of that commit.
    fn lacking_commit(&self, is_chosen: fn(&Topic) -> bool) -> impl Iterator<Item = (&String, &String)> {
        let deferring = self.deferring.iter().filter_map(|id| self.transactions.get_key_value(id));
        deferring.flat_map(move |(id, transaction)| {
            let chosen = transaction.lacking_commit(&self.settings.topics).filter(move |topic| is_chosen(topic));
            chosen.map(move |topic| (id, &topic.name))
        })
    }

    fn hold(&mut self, request: RequestId, hold: &Arc<Hold>, now: Now) -> Result<Vec<Effect>, LinkRefusal> {
        if !hold.tolerates_stuck_commits()
            && let Some((id, _)) = self.lacking_commit(Topic::is_live).find(|(_, topic)| hold.topics.contains(*topic))
        {
            return Err(LinkRefusal::Stuck(id.clone()));
        }
        let mut finishing = BTreeSet::new();
        for (id, transaction) in self.open_transactions() {
            let commit =
                unfinished_commit(transaction).filter(|(left, _)| hold.is_touched_by(left, &self.settings.topics));
            let Some((_, sent_at)) = commit else { continue };
            if now.mono.saturating_sub(sent_at) < HOLD_PATIENCE_MS {
                finishing.insert(id.clone());
            } else if !hold.tolerates_stuck_commits() {
                return Err(LinkRefusal::Stuck(id.clone()));
            }
        }
        let is_ready = self.holds.begin(request, hold, finishing, now.mono)?;
        Ok(is_ready.then(|| self.held(request, hold)).into_iter().collect())
    }

    /// After markers of this transactional id were written: answers the holds that waited for them last.
    pub(super) fn answer_holds(&mut self, id: &str) -> Vec<Effect> {
        let left = self.transactions.get(id).and_then(unfinished_commit).map(|(left, _)| left);
        let ready = self.holds.markers_written(id, left, &self.settings.topics);
        ready.into_iter().map(|(request, hold)| self.held(request, &hold)).collect()
    }

    /// Open transactions are counted here, before the ends are read. So whatever does not count has all its markers in the cut.
    fn held(&self, request: RequestId, hold: &Hold) -> Effect {
        let counts = |(id, transaction): &(&String, &Transaction)| {
            let reaches_cut = |metadata: &TransactionMetadata| {
                hold.has_topic_of(&metadata.partitions, &self.settings.topics)
                    || metadata.reach.groups.iter().any(|group| hold.counted_groups.matches(group))
            };
            hold.counted_ids.matches(id) || transaction.metadata.as_ref().is_some_and(reaches_cut)
        };
        let mut held =
            Held { open_transactions: self.open_transactions().filter(counts).count() as u64, ..Held::default() };
        if hold.tolerates_stuck_commits() {
            let is_in_cut = |(left, _)| hold.is_touched_by(left, &self.settings.topics);
            let torn = self
                .open_transactions()
                .filter(|(_, transaction)| unfinished_commit(transaction).is_some_and(is_in_cut));
            let torn = torn.filter_map(|(_, transaction)| transaction.metadata.as_ref());
            held.torn_topics =
                torn.flat_map(|metadata| metadata.partitions.names(&self.settings.topics)).map(str::to_owned).collect();
            held.torn_topics.extend(self.lacking_commit(Topic::is_live).map(|(_, topic)| topic.clone()));
        }
        if hold.may_be_partial {
            (held.ties, held.ties_ms) = self.ties();
        }
        if !hold.is_for_backup {
            held.unmarked_topics = self.lacking_commit(Topic::is_restorable).map(|(_, topic)| topic.clone()).collect();
        }
        if !hold.carried_ids.0.is_empty() {
            let idle = self.transactions.iter().filter(|(_, transaction)| !transaction.is_open());
            for (id, transaction) in idle.filter(|(id, _)| hold.carried_ids.matches(id)) {
                let carried = transaction.metadata.clone().map(|all| TransactionMetadata {
                    reach: Reach::default(),
                    lineage: self.settings.links.carried(id, all.lineage),
                    ..all
                });
                let value = change::record(id, carried.as_ref(), &[], &TiedTopics::default()).value;
                held.ids.extend(value.map(|value| (id.clone(), value)));
            }
        }
        let response = Response::Link(Ok(LinkResponse::Held(held)));
        // The markers are committed in their partitions, whatever becomes of the records here.
        if hold.is_exact { Effect::Reply(request, response) } else { Effect::ReplyNow(request, response) }
    }

    /// The ties of all ids, and for how long none has been forgotten, ms.
    fn ties(&self) -> (Ties, u64) {
        let mut ties = Ties::default();
        for Transaction { tied, .. } in self.transactions.values() {
            if tied.is_everything() {
                return (Ties::default(), 0);
            }
            ties.add(tied.0.iter().copied());
        }
        // A coordinator that is this full may have evicted ids, but only older ones than those that are left.
        let is_crowded = self.transactions.len() >= IDS_MAX / 2 || self.bytes >= STATE_BYTES_MAX / 2;
        let kept_ms = self.idle.last().zip(self.idle.first()).map_or(0, |(new, old)| new.0.saturating_sub(old.0));
        let span_ms = self.settings.id_expiration_ms.min(if is_crowded { kept_ms } else { i64::MAX });
        (ties, span_ms.try_into().unwrap_or(0))
    }

    fn release(&mut self, request: RequestId, cut: u64, now: Now) -> Vec<Effect> {
        let (has_held, refusal) = self.holds.end(cut);
        let outcome = if has_held { Ok(LinkResponse::Released) } else { Err(LinkRefusal::NotHeld) };
        let mut effects = vec![Effect::ReplyNow(request, Response::Link(outcome))];
        effects.extend(refusal);
        effects.extend(self.resume_commits(now));
        effects
    }

    pub(super) fn expire_holds(&mut self, now: Now) -> Vec<Effect> {
        let ready = self.holds.stop_waiting(now.mono);
        let mut effects: Vec<_> = ready.into_iter().map(|(request, hold)| self.held(request, &hold)).collect();
        let expired = self.holds.expired(now.mono);
        if expired.is_empty() {
            return effects;
        }
        effects.extend(expired.into_iter().filter_map(|cut| self.holds.end(cut).1));
        effects.extend(self.resume_commits(now));
        effects
    }

    /// Decides the postponed commits that no other hold touches.
    fn resume_commits(&mut self, now: Now) -> Vec<Effect> {
        let waiting = self.open_transactions().filter(|(_, transaction)| !transaction.waiting.is_empty());
        let waiting: Vec<_> = waiting.map(|(id, _)| id.clone()).collect();
        waiting.iter().flat_map(|id| self.run_step(id, now, Transaction::answer_waiting)).collect()
    }

    /// Shows the links to every id that has a timer, which is every id with an ongoing transaction or a waiting request.
    pub(super) fn follow_links(&mut self, is_resumed: bool, now: Now) -> Vec<Effect> {
        self.links_changed_at = None;
        let ids: Vec<_> = self.timers.iter().map(|(_, id)| id.clone()).collect();
        let follow =
            |id: &String| self.run_step(id, now, |transaction, step| transaction.follow_links(step, is_resumed));
        ids.iter().flat_map(follow).collect()
    }

    /// A transactional id whose commit still lacks a marker in a topic of the link, for a group of it, or for offsets that go with its records.
    /// The id itself need not belong to the link.
    fn committing_in(&self, link: LinkId) -> Option<&String> {
        let is_linked = |topic: &str| self.settings.links.of_topic(topic).is_some_and(|of_topic| of_topic.id == link);
        let has_linked = |partitions: &Partitions| partitions.names(&self.settings.topics).any(is_linked);
        let is_its_group = |group: &String| self.settings.links.all.of_group(group).is_some_and(|of| of.id == link);
        let lacks_marker = |transaction: &Transaction| {
            let Some(((left, _), all)) = unfinished_commit(transaction).zip(transaction.metadata.as_ref()) else {
                return false;
            };
            let lacks_offsets = left.names(&self.settings.topics).any(|topic| topic == OFFSETS_TOPIC);
            has_linked(left)
                || (lacks_offsets && (has_linked(&all.partitions) || all.reach.groups.iter().any(is_its_group)))
        };
        let unfinished =
            self.open_transactions().filter(|(_, transaction)| lacks_marker(transaction)).map(|(id, _)| id);
        let deferred = self.lacking_commit(Topic::is_live).filter(|(_, topic)| is_linked(topic)).map(|(id, _)| id);
        unfinished.chain(deferred).next()
    }

    /// Stores the ids that differ, after all of them were checked.
    fn import(&mut self, request: RequestId, import: &Import, now: Now) -> Result<Vec<Effect>, LinkRefusal> {
        let link = self
            .settings
            .links
            .all
            .get(import.link)
            .filter(|link| link.takes_imports())
            .ok_or(LinkRefusal::NotAMirror)?;
        let is_imported = |id: &str| link.terms.transactional_ids.matches(id) && link.imports_id(id);
        // A failover back to a fenced owner takes a successful import as the proof that all commits are complete.
        if let Some(id) = self.committing_in(import.link).filter(|_| !link.state.takes_writes()) {
            return Err(LinkRefusal::Stuck(id.clone()));
        }
        // Its partitions outside the link would never get their markers.
        if let Some(id) = self.open.iter().find(|id| is_imported(id)) {
            return Err(LinkRefusal::StillOpen(id.clone()));
        }
        let mut changed = Vec::new();
        for (id, value) in import.ids.iter().filter(|(id, _)| is_imported(id)) {
            let metadata = importable(id, value).ok_or_else(|| LinkRefusal::BadState(id.clone()))?;
            let known = self.transactions.get(id).and_then(|known| known.metadata.clone());
            if known.is_none_or(|known| TransactionMetadata { lineage: known.lineage.imported(), ..known } != metadata)
            {
                changed.push((id, metadata));
            }
        }
        let is_forgotten = |id: &&String| import.is_complete && is_imported(id) && !import.ids.contains_key(*id);
        let forgotten: Vec<String> = self.transactions.keys().filter(is_forgotten).cloned().collect();
        let mut effects: Vec<_> = forgotten.iter().flat_map(|id| self.run_step(id, now, Transaction::forget)).collect();
        for (id, metadata) in changed {
            effects.extend(self.evict_idle_ids(id, now));
            effects.extend(self.run_step(id, now, |transaction, step| {
                step.changed();
                (transaction.metadata, transaction.is_ended_by_client) = (Some(metadata), false);
                transaction.check_lineage(step.epochs);
            }));
        }
        effects.push(Effect::Reply(request, Response::Link(Ok(LinkResponse::Imported))));
        Ok(merge_appends(effects))
    }
}
