//! What the coordinator has to know about topics.

use crate::settings::Timing;
use access::Principal;
use std::net::IpAddr;
use uuid::Uuid;

/// Topics as the metadata has them.
///
/// They must be at least as recent as the metadata that made this broker the leader of the coordinator's partition: offsets of topics
/// that are missing here are deleted, unless they can be restored.
pub trait Topics {
    fn by_name(&self, name: &str) -> Option<Topic<'_>>;
    fn by_id(&self, id: Uuid) -> Option<Topic<'_>>;
    /// Whether this topic is deleted and can be restored. Offsets of any other topic that is missing are deleted.
    fn is_restorable(&self, id: Uuid) -> bool;
    /// Whether a topic with this name is being restored from a backup. To all other methods it is deleted and can be restored.
    fn is_being_restored(&self, _name: &str) -> bool {
        false
    }
    /// The names of all topics.
    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_>;
    /// Whether a client may know of the topic with this name. Its regular expression finds no others.
    fn is_visible(&self, name: &str, viewer: &Viewer) -> bool;
    /// Whether an answer of [`Self::is_visible`] can depend on this address.
    fn is_address_relevant(&self, address: IpAddr) -> bool;
    /// Changes whenever the results of `is_visible` or `is_address_relevant` may change.
    fn visibility_version(&self) -> u64;
    /// Changes whenever a topic is created, deleted or gets partitions, and with [`Self::visibility_version`]. It may change more often,
    /// but each change costs a look at every topic that groups use.
    fn version(&self) -> u64;
    /// The racks in which a partition has replicas. Only asked for groups whose members name theirs.
    fn racks(&self, topic: Uuid, partition: i32) -> Vec<String>;
    /// The timers of a group that has configs of its own. None: those of the coordinator's settings hold.
    fn timing_of(&self, _group: &str) -> Option<Timing> {
        None
    }
}

/// A client as ACLs know it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Viewer {
    pub principal: Principal,
    /// Where it connects from, if that is known.
    pub address: Option<IpAddr>,
}

impl Default for Viewer {
    fn default() -> Self {
        Self { principal: Principal::anonymous(), address: None }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Topic<'a> {
    /// Its id, which no later topic with the same name has.
    pub id: Uuid,
    pub name: &'a str,
    /// How many partitions it has.
    pub partitions: u32,
}

/// A partition by its topic's id.
pub(crate) type Partition = (Uuid, i32);

impl Topic<'_> {
    /// Whether it has this partition.
    pub(crate) fn has(&self, partition: i32) -> bool {
        u32::try_from(partition).is_ok_and(|partition| partition < self.partitions)
    }
}
