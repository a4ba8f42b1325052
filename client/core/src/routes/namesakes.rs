//! Decides which cluster's topic a new name stands for, if the main cluster has one in no link. Pure.
//!
//! It is that of `home.cluster` or, without that option, of the bootstrap addresses. The choice never depends on which cluster answers
//! first or is down: where it would, the name is refused.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::{FIRST, Routes};
use crate::error::Error;
use crate::routing::Routing;
use protocol::metadata::record::Endpoint;
use uuid::Uuid;

/// What the cluster at an address has just said about the name.
pub(crate) type Heard = (Endpoint, Routing);

impl Routes {
    /// Whether a new name is that of a topic in no link in the main cluster, and may mean that of another cluster.
    pub(crate) fn may_have_namesake(&self, name: &str) -> bool {
        let main = &self.clusters[self.main];
        let is_local = main.topic(name).is_some_and(|topic| topic.claim.turn == 0);
        if !is_local || self.places.contains_key(name) {
            return false;
        }
        if self.home.is_some() {
            return self.home != main.cluster_id();
        }
        let may_list_peer = self.bootstrap.len() > 1 && !main.links.is_empty() && self.strangers().next().is_some();
        self.main != FIRST || (may_list_peer && !self.is_stationary)
    }

    /// The bootstrap addresses that are not known as those of the main cluster's brokers.
    pub(crate) fn strangers(&self) -> impl Iterator<Item = &Endpoint> {
        self.bootstrap.iter().filter(|address| self.clusters[self.main].is_stranger(address))
    }

    /// The cluster that is meant. None: that is the main one. [`Error::HomeUnreachable`]: it takes further answers.
    pub(crate) fn choose_namesake(&self, name: &str, heard: &[Heard]) -> Result<Option<Uuid>, Error> {
        let main = &self.clusters[self.main];
        let (Some(ours), Some(topic)) = (main.cluster_id(), main.topic(name)) else { return Ok(None) };
        let others = || heard.iter().map(|(_, theirs)| theirs).filter(|theirs| theirs.cluster_id() != Some(ours));
        let is_heard = |id: Option<Uuid>| id == Some(ours) || others().any(|theirs| theirs.cluster_id() == id);
        let is_silent =
            |address: &&Endpoint| heard.iter().all(|(at, theirs)| at != *address && theirs.is_stranger(address));
        let silent: Vec<String> =
            self.strangers().filter(is_silent).map(|at| format!("{}:{}", at.host, at.port)).collect();
        let asked = if silent.is_empty() { "any bootstrap address".to_owned() } else { silent.join(",") };
        let unreachable = Err(Error::HomeUnreachable { topic: name.to_owned(), cluster: ours, asked });
        if self.home.is_some() {
            return if is_heard(self.home) { Ok(self.home.filter(|home| *home != ours)) } else { unreachable };
        }
        // The same id in both: the topic has moved along a link that is gone, or was excluded from one that is left.
        let is_linked = |theirs: &Routing| main.links.keys().any(|link| theirs.links.contains_key(link));
        let is_rival =
            |theirs: &&Routing| theirs.topic(name).is_some_and(|other| other.id != topic.id || is_linked(theirs));
        let Some(rival) = others().find(is_rival) else {
            let has_all_peers = is_heard(self.clusters[FIRST].cluster_id())
                && main.links.keys().all(|link| others().any(|theirs| theirs.links.contains_key(link)));
            return if silent.is_empty() || has_all_peers { Ok(None) } else { unreachable };
        };
        let is_main_listed =
            self.main == FIRST || self.strangers().count() < self.bootstrap.len() || others().count() < heard.len();
        let is_copy = rival.topic(name).is_some_and(|other| other.id == topic.id);
        let has_third = others().filter(is_rival).any(|theirs| theirs.cluster_id() != rival.cluster_id());
        // A group's coordinator assigns the topic of its own cluster.
        if is_main_listed || is_copy || has_third || self.group_topics.contains(name) {
            let clusters = [ours, rival.cluster_id().unwrap_or_default()];
            return Err(Error::AmbiguousTopic { topic: name.to_owned(), clusters });
        }
        if silent.is_empty() { Ok(rival.cluster_id()) } else { unreachable }
    }

    /// Uses the topic of the chosen cluster, if that has one and the name is still new.
    pub(crate) fn take_namesake(&mut self, name: &str, chosen: Uuid) {
        let cluster = self.clusters.iter().position(|routing| routing.cluster_id() == Some(chosen));
        if let Some(cluster) = cluster.filter(|_| !self.places.contains_key(name)) {
            self.settle(name, cluster);
        }
    }
}
