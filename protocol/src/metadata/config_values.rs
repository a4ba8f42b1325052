//! Config values in the image: those that were set. `configs` has the defaults and the allowed values.

use super::record::{ConfigResource, GroupConfigChanged};
use rpds::RedBlackTreeMapSync;
use std::collections::BTreeSet;

/// Config values that were set. A resource without values has no entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ConfigsImage {
    values: RedBlackTreeMapSync<ConfigResource, RedBlackTreeMapSync<String, String>>,
}

impl ConfigsImage {
    /// The value that was set for this resource, if one was.
    pub fn get(&self, resource: ConfigResource, key: &str) -> Option<&str> {
        self.values.get(&resource).and_then(|values| values.get(key)).map(String::as_str)
    }

    /// All values, ordered by resource and key.
    pub fn iter(&self) -> impl Iterator<Item = (ConfigResource, &str, &str)> {
        // Snapshots are written from this: a new field has to be stored, too.
        let Self { values } = self;
        values.iter().flat_map(|(r, values)| values.iter().map(|(k, v)| (*r, k.as_str(), v.as_str())))
    }

    /// The values of this resource, ordered by key.
    pub fn of(&self, resource: ConfigResource) -> impl Iterator<Item = (&str, &str)> {
        let values = self.values.get(&resource);
        values.into_iter().flat_map(|values| values.iter().map(|(k, v)| (k.as_str(), v.as_str())))
    }

    pub(super) fn differing(&self, other: &Self) -> BTreeSet<ConfigResource> {
        let set_on = self.values.keys().chain(other.values.keys());
        set_on.filter(|resource| self.values.get(resource) != other.values.get(resource)).copied().collect()
    }

    pub(super) fn set(&mut self, resource: ConfigResource, key: &str, value: &str) {
        if !self.values.contains_key(&resource) {
            self.values.insert_mut(resource, RedBlackTreeMapSync::new_sync());
        }
        if let Some(values) = self.values.get_mut(&resource) {
            values.insert_mut(key.to_owned(), value.to_owned());
        }
    }

    pub(super) fn unset(&mut self, resource: ConfigResource, key: &str) {
        let Some(values) = self.values.get_mut(&resource) else { return };
        values.remove_mut(key);
        if values.is_empty() {
            self.values.remove_mut(&resource);
        }
    }

    /// Removes all values of a resource. Returns whether there were any.
    pub(super) fn forget(&mut self, resource: ConfigResource) -> bool {
        self.values.remove_mut(&resource)
    }
}

/// Config values that were set for consumer groups. A group without values has no entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GroupConfigsImage {
    values: RedBlackTreeMapSync<String, RedBlackTreeMapSync<String, String>>,
}

impl GroupConfigsImage {
    /// The value that was set for this group, if one was.
    pub fn get(&self, group: &str, key: &str) -> Option<&str> {
        self.values.get(group).and_then(|values| values.get(key)).map(String::as_str)
    }

    /// Whether any value was set for this group.
    pub fn contains(&self, group: &str) -> bool {
        self.values.contains_key(group)
    }

    /// The groups that have values, in order.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.values.keys().map(String::as_str)
    }

    /// How many groups have values.
    pub fn group_count(&self) -> usize {
        self.values.size()
    }

    /// Facts that set all values, ordered by group and key.
    pub(super) fn facts(&self) -> impl Iterator<Item = GroupConfigChanged> {
        // Snapshots are written from this: a new field has to be stored, too.
        let Self { values } = self;
        values.iter().flat_map(|(group, values)| {
            values.iter().map(|(key, value)| GroupConfigChanged {
                group: group.clone(),
                key: key.clone(),
                value: Some(value.clone()),
            })
        })
    }

    pub(super) fn change(&mut self, fact: &GroupConfigChanged) {
        let mut values = self.values.get(&fact.group).cloned().unwrap_or_default();
        match &fact.value {
            Some(value) => values.insert_mut(fact.key.clone(), value.clone()),
            None => _ = values.remove_mut(&fact.key),
        }
        if values.is_empty() {
            self.values.remove_mut(&fact.group);
        } else {
            self.values.insert_mut(fact.group.clone(), values);
        }
    }
}
