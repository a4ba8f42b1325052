//! Which topics a group and its members read.
//!
//! A regular expression resolves to the matching topics that at least one of its subscribers is authorised to see. Each
//! member is assigned only the topics that it may see itself.

use super::{ConsumerGroup, Member};
use crate::change::Change;
use crate::expression::compile;
use crate::limits::EXPRESSION_TOPICS_MAX;
use crate::step::Step;
use crate::topics::{Topics, Viewer};
use fnv::FnvHasher;
use kafka::messages::ConsumerGroupRegularExpressionValue;
use kafka::pattern::Pattern;
use std::collections::BTreeSet;
use std::hash::Hasher;
use uuid::Uuid;

/// The regular expression of a member, if it has one.
pub(super) fn expression_of(member: &Member) -> Option<&String> {
    member.metadata.subscribed_topic_regex.as_ref().filter(|expression| !expression.is_empty())
}

/// Whether a member keeps a topic that its regular expression matches. After a failover its principal is unknown until its next heartbeat,
/// and it keeps the topic meanwhile.
fn keeps(viewer: Option<&Viewer>, name: &str, topics: &dyn Topics) -> bool {
    viewer.is_none_or(|viewer| topics.is_visible(name, viewer))
}

/// Drops the address unless an ACL depends on it, so that all machines of one user share one permission check.
fn simplified(viewer: &Viewer, topics: &dyn Topics) -> Viewer {
    Viewer { address: viewer.address.filter(|address| topics.is_address_relevant(*address)), ..viewer.clone() }
}

/// The half of a fingerprint that covers the topics themselves, and not the members' permissions.
const TOPICS_HASH_MASK: i64 = 0xffff_ffff;

impl ConsumerGroup {
    /// The existing topics that a member reads.
    pub(super) fn topic_ids_of(&self, member: &Member, topics: &dyn Topics) -> BTreeSet<Uuid> {
        let resolved = expression_of(member).and_then(|expression| self.expressions.get(expression));
        let found = resolved.into_iter().flat_map(|resolved| &resolved.topics);
        let visible = found.filter(|name| keeps(member.viewer.as_ref(), name, topics));
        let names = member.metadata.subscribed_topic_names.iter().chain(visible);
        names.filter_map(|name| topics.by_name(name)).map(|topic| topic.id).collect()
    }

    /// The identities of the members that subscribe to this expression. The set contains `None` if some member has sent
    /// no heartbeat since a failover.
    fn viewers(&self, text: &str, topics: &dyn Topics) -> BTreeSet<Option<Viewer>> {
        let members = self.members.values().filter(|member| expression_of(member).is_some_and(|own| own == text));
        let mut viewers = BTreeSet::new();
        viewers.extend(members.map(|member| member.viewer.as_ref().map(|viewer| simplified(viewer, topics))));
        viewers
    }

    /// The names of all topics that somebody reads.
    pub(crate) fn subscribed_topics(&self) -> BTreeSet<&str> {
        let found = self.expressions.values().flat_map(|expression| &expression.topics);
        self.named.keys().chain(found).map(String::as_str).collect()
    }

    /// Notes that a member names other topics than before.
    pub(super) fn count_names(&mut self, before: Vec<String>, after: Vec<String>) {
        if before == after {
            return;
        }
        after.into_iter().for_each(|name| *self.named.entry(name).or_default() += 1);
        for name in before {
            let count = self.named.remove(&name).unwrap_or_default();
            if count > 1 {
                self.named.insert(name, count - 1);
            }
        }
    }

    /// A fingerprint of what an assignment depends on: the ids and the partitions of these topics, and who may not see them.
    pub(super) fn fingerprint(&self, topics: &dyn Topics) -> i64 {
        let (mut of_topics, mut of_hidden) = (FnvHasher::with_key(0), FnvHasher::with_key(0));
        for topic in self.subscribed_topics().into_iter().filter_map(|name| topics.by_name(name)) {
            of_topics.write(topic.id.as_bytes());
            of_topics.write(&topic.partitions.to_be_bytes());
        }
        for (text, resolved) in &self.expressions {
            for viewer in self.viewers(text, topics).into_iter().flatten() {
                for hidden in resolved.topics.iter().filter(|name| !topics.is_visible(name, &viewer)) {
                    of_hidden.write(format!("{} {:?} {hidden}", viewer.principal, viewer.address).as_bytes());
                }
            }
        }
        of_topics.finish().cast_signed() ^ (of_hidden.finish().cast_signed() & !TOPICS_HASH_MASK)
    }

    /// Whether topics or permissions have changed since the current epoch began. Permissions are compared only once the
    /// identities of all members are known.
    fn is_outdated(&self, topics: &dyn Topics) -> bool {
        let compared = if self.has_unknown_viewers() { TOPICS_HASH_MASK } else { !0 };
        (self.fingerprint(topics) ^ self.topics_hash) & compared != 0
    }

    fn has_unknown_viewers(&self) -> bool {
        self.members.values().any(|member| member.viewer.is_none() && expression_of(member).is_some())
    }

    /// Whether a member's target assignment has partitions of a topic that the member no longer reads.
    fn has_wrong_target(&self, member: &Member, topics: &dyn Topics) -> bool {
        let reads = self.topic_ids_of(member, topics);
        member.target.iter().any(|(topic, _)| !reads.contains(topic))
    }

    /// Finds the topics that an expression stands for. Returns whether they have changed.
    fn resolve(&mut self, step: &mut Step<'_>, text: &str, expression: &Pattern) -> bool {
        let viewers = self.viewers(text, step.topics);
        let known = self.expressions.get(text).into_iter().flat_map(|known| &known.topics);
        let known = known.map(String::as_str).collect::<BTreeSet<_>>();
        let is_visible = |name: &&str| {
            viewers.iter().any(|viewer| match viewer {
                Some(viewer) => step.topics.is_visible(name, viewer),
                None => known.contains(name),
            })
        };
        let found = step.topics.names().filter(|name| expression.matches(name));
        let found = found.filter(is_visible).collect::<BTreeSet<_>>();
        let topics = found.into_iter().take(EXPRESSION_TOPICS_MAX).map(str::to_owned).collect();
        self.set_resolved_topics(step, text, topics)
    }

    /// Notes the topics of an expression. Returns whether they have changed.
    fn set_resolved_topics(&mut self, step: &mut Step<'_>, text: &str, topics: Vec<String>) -> bool {
        if self.expressions.get(text).is_some_and(|known| known.topics == topics) {
            return false;
        }
        let version = step.topics.version().cast_signed();
        let value = ConsumerGroupRegularExpressionValue { topics, version, timestamp: step.now.wall };
        self.write(step, Change::Expression(text.to_owned(), Some(value)));
        true
    }

    /// Handles a member's new regular expression: records the member's identity and resolves the topics. Returns
    /// whether the resolved topics have changed.
    pub(super) fn subscribe_to(
        &mut self,
        step: &mut Step<'_>,
        id: &str,
        viewer: &Viewer,
        (text, expression): (&str, &Pattern),
    ) -> bool {
        self.members.entry(id.to_owned()).or_default().viewer = Some(viewer.clone());
        self.resolve(step, text, expression)
    }

    /// Records the identity of a member that subscribes by regular expression. The identity is new after a failover, or
    /// if the member has logged in as a different user. Returns whether the group needs a new assignment as a result.
    pub(super) fn identify(&mut self, step: &mut Step<'_>, id: &str, viewer: &Viewer) -> bool {
        let Some(member) = self.members.get(id) else { return false };
        if member.viewer.as_ref() == Some(viewer) {
            return false;
        }
        let Some(text) = expression_of(member).cloned() else { return false };
        let read_before = member.viewer.is_some().then(|| self.topic_ids_of(member, step.topics));
        let has_looked = self.viewers(&text, step.topics).contains(&Some(simplified(viewer, step.topics)));
        self.members.entry(id.to_owned()).or_default().viewer = Some(viewer.clone());
        // The log has only expressions that have compiled before.
        if !has_looked && let Ok(expression) = compile(&text) {
            self.resolve(step, &text, &expression);
        }
        // For most members this changes nothing for the group as a whole.
        let is_news = !has_looked || !self.has_unknown_viewers();
        if is_news {
            self.trim_expressions(step);
        }
        let member = &self.members[id];
        self.has_wrong_target(member, step.topics)
            || read_before.is_some_and(|before| before != self.topic_ids_of(member, step.topics))
            || is_news && self.is_outdated(step.topics)
    }

    /// Forgets expressions that no member has any more, and topics that none of their members may see.
    pub(super) fn trim_expressions(&mut self, step: &mut Step<'_>) {
        for text in self.expressions.keys().cloned().collect::<Vec<_>>() {
            let viewers = self.viewers(&text, step.topics);
            if viewers.is_empty() {
                self.write(step, Change::Expression(text, None));
                continue;
            }
            let is_kept = |name: &&String| viewers.iter().any(|viewer| keeps(viewer.as_ref(), name, step.topics));
            let kept = self.expressions[&text].topics.iter().filter(is_kept).cloned().collect();
            self.set_resolved_topics(step, &text, kept);
        }
    }

    /// Call this when topics or permissions have changed. Starts a new epoch if the change affects this group.
    pub(crate) fn refresh(&mut self, step: &mut Step<'_>) {
        if self.members.is_empty() {
            return;
        }
        for text in self.expressions.keys().cloned().collect::<Vec<_>>() {
            // The log has only expressions that have compiled before.
            if let Ok(expression) = compile(&text) {
                self.resolve(step, &text, &expression);
            }
        }
        // Members whose principal is known lose access at once, even if others have sent no heartbeat since the failover.
        let has_lost = |member: &Member| member.viewer.is_some() && self.has_wrong_target(member, step.topics);
        if self.is_outdated(step.topics) || self.has_unknown_viewers() && self.members.values().any(has_lost) {
            self.advance(step);
        }
    }
}
