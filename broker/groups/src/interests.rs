//! Tracks which groups use which topics, so that a topic change costs nothing for unaffected groups.

use crate::topics::Topics;
use fnv::FnvHasher;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use uuid::Uuid;

/// An aspect of the topic metadata that a group depends on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Interest {
    /// All topic names and their visibility, because the group subscribes by regular expression.
    Names,
    /// The topic with this name, which the group subscribes to or has committed offsets for.
    Topic(String),
    /// A deleted topic, whose offsets the group gets back if the topic is restored.
    Deleted(Uuid),
}

/// The state of whatever an interest refers to. It changes whenever the interested groups have to be updated.
type State = (Uuid, u64);

impl Interest {
    fn state(&self, topics: &dyn Topics) -> State {
        match self {
            Self::Names => {
                let mut hasher = FnvHasher::default();
                topics.names().flat_map(|name| name.bytes().chain([0])).for_each(|byte| hasher.write_u8(byte));
                (Uuid::from_u64_pair(0, topics.visibility_version()), hasher.finish())
            }
            Self::Topic(name) => {
                topics.by_name(name).map_or((Uuid::nil(), 0), |topic| (topic.id, topic.partitions.into()))
            }
            Self::Deleted(id) if topics.by_id(*id).is_some() => (*id, 2),
            Self::Deleted(id) => (*id, topics.is_restorable(*id).into()),
        }
    }
}

#[derive(Debug, Default)]
struct Watched {
    /// The state last seen, or `None` if the interested groups have not checked it yet.
    seen: Option<State>,
    groups: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Interests {
    watched: BTreeMap<Interest, Watched>,
    /// Groups that have acted on a different version of the topic metadata than the one last seen here.
    unsettled: BTreeSet<String>,
    /// The version of the topics that were seen last.
    version: Option<u64>,
}

impl Interests {
    /// Replaces a group's interests. `topics` is the metadata that the group used to compute them, or `None` if it has
    /// not consulted any yet.
    pub(crate) fn update(
        &mut self,
        group: &str,
        before: &BTreeSet<Interest>,
        after: &BTreeSet<Interest>,
        topics: Option<&dyn Topics>,
    ) {
        for interest in before.difference(after) {
            let Some(watched) = self.watched.get_mut(interest) else { continue };
            watched.groups.remove(group);
            if watched.groups.is_empty() {
                self.watched.remove(interest);
            }
        }
        for interest in after.difference(before) {
            let new = || Watched { seen: topics.map(|topics| interest.state(topics)), groups: BTreeSet::new() };
            self.watched.entry(interest.clone()).or_insert_with(new).groups.insert(group.to_owned());
        }
        if topics.is_some_and(|topics| self.version != Some(topics.version())) {
            self.unsettled.insert(group.to_owned());
        }
    }

    /// Whether these are the topics that were seen last.
    pub(crate) fn has_seen(&self, topics: &dyn Topics) -> bool {
        self.version == Some(topics.version())
    }

    /// Compares the topics with those that were seen last. Returns the groups that the changes concern.
    pub(crate) fn see(&mut self, topics: &dyn Topics) -> BTreeSet<String> {
        if self.has_seen(topics) {
            return BTreeSet::new();
        }
        self.version = Some(topics.version());
        let mut concerned = std::mem::take(&mut self.unsettled);
        for (interest, watched) in &mut self.watched {
            let state = Some(interest.state(topics));
            if watched.seen != state {
                watched.seen = state;
                concerned.extend(watched.groups.iter().cloned());
            }
        }
        concerned
    }
}
