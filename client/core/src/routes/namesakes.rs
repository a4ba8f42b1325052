//! Decides which cluster's topic a new name stands for, if the main cluster has one in no link. Pure.
//!
//! It is that of `home.cluster`, for which the client waits.
//!
//! Without that option it is that of the bootstrap addresses. The name is refused only if those are shown to lead to two clusters that
//! each have such a topic. A silent address shows nothing, because the survivor's topics have to work while a region is lost.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::{FIRST, Routes};
use crate::error::Error;
use crate::routing::Routing;
use protocol::metadata::record::Endpoint;

impl Routes {
    /// Whether the name is new, and the main cluster is not the home. Only the home can then say that there is no such topic.
    pub(crate) fn may_be_at_home(&self, name: &str) -> bool {
        self.has_home && self.main != FIRST && !self.places.contains_key(name)
    }

    /// Whether a new name is that of a topic in no link in a main cluster that is not the home.
    pub(super) fn is_left_to_home(&self, name: &str) -> bool {
        self.may_be_at_home(name) && self.is_new_and_unlinked(name)
    }

    fn is_new_and_unlinked(&self, name: &str) -> bool {
        !self.places.contains_key(name)
            && self.clusters[self.main].topic(name).is_some_and(|topic| topic.claim.turn == 0)
    }

    /// Whether only the main cluster's brokers may be asked for the coordinator. Another bootstrap address may lead to a group of the
    /// same name in another cluster, which can only be right if a link has taken the group's topics there. The topics of a pattern are
    /// those that the member was given: at the other cluster it could be given their namesakes.
    pub(crate) fn confines_coordinator(&self) -> bool {
        let main = &self.clusters[self.main];
        let places = || self.group_topics.iter().filter_map(|name| self.places.get(name));
        let here = || places().filter(|place| place.cluster == self.main);
        let are_all_local = places().all(|place| place.cluster == self.main && place.link.is_empty());
        // A group in no link does not follow some of its topics while others hold it here.
        let stays_behind = main.links.values().all(|end| end.has_group == Some(false))
            && (here().any(|place| place.link.is_empty()) || places().any(|place| place.cluster != self.main));
        self.has_home || (!main.links.is_empty() && here().next().is_some() && (are_all_local || stays_behind))
    }

    /// Whether the node at this address may be asked for the coordinator.
    pub(crate) fn may_coordinate(&self, address: &Endpoint) -> bool {
        !(self.clusters[self.main].is_stranger(address) && self.confines_coordinator())
    }

    /// Whether a new name is that of a topic in no link in the main cluster, and may mean that of another cluster. Once a group is
    /// joined, its topics are those of its coordinator, unless that has left the only cluster of the bootstrap addresses.
    pub(crate) fn may_have_namesake(&self, name: &str) -> bool {
        !self.has_home
            && self.is_new_and_unlinked(name)
            && (!self.group_topics.contains(name) || (self.was_led_away() && self.lists_one_cluster()))
            && (self.main != FIRST || !self.possible_peers().is_empty())
    }

    /// Whether a link has led the client to a cluster that advertises none of its bootstrap addresses.
    pub(crate) fn was_led_away(&self) -> bool {
        self.main != FIRST && !self.lists_main()
    }

    fn lists_main(&self) -> bool {
        self.bootstrap.iter().any(|address| !self.clusters[self.main].is_stranger(address))
    }

    /// Whether the bootstrap addresses are known to be of one cluster.
    pub(crate) fn lists_one_cluster(&self) -> bool {
        let mut known = self.clusters.iter().filter(|routing| routing.cluster_id().is_some());
        self.bootstrap.len() < 2
            || known.any(|routing| self.bootstrap.iter().all(|address| !routing.is_stranger(address)))
    }

    /// If the bootstrap addresses may be of two linked clusters, those that the main one does not advertise.
    pub(crate) fn possible_peers(&self) -> Vec<Endpoint> {
        let main = &self.clusters[self.main];
        if self.lists_one_cluster() || self.is_stationary || main.links.is_empty() {
            return Vec::new();
        }
        self.bootstrap.iter().filter(|address| main.is_stranger(address)).cloned().collect()
    }

    /// Refuses a name that these answers of bootstrap addresses prove to be ambiguous.
    pub(crate) fn check_namesakes(&self, name: &str, heard: &[Routing]) -> Result<(), Error> {
        let main = &self.clusters[self.main];
        let (Some(ours), Some(topic)) = (main.cluster_id(), main.topic(name)) else { return Ok(()) };
        let is_main_listed = self.lists_main() || heard.iter().any(|theirs| theirs.cluster_id() == Some(ours));
        let rival = heard.iter().find_map(|theirs| {
            let other = theirs.topic(name)?;
            // A topic that was excluded from a link keeps its id in both clusters.
            let is_excluded = other.claim.turn == 0 && main.links.keys().any(|link| theirs.links.contains_key(link));
            theirs.cluster_id().filter(|id| *id != ours && (other.id != topic.id || is_excluded))
        });
        match rival.filter(|_| is_main_listed) {
            Some(rival) => Err(Error::AmbiguousTopic { topic: name.to_owned(), clusters: [ours, rival] }),
            None => Ok(()),
        }
    }

    /// Chooses between namesakes. One with the same id in both clusters has moved along a link that was deleted since.
    pub(crate) fn choose_namesake(&mut self, name: &str, prefers_first: bool) {
        if self.may_have_namesake(name) {
            let [first, main] =
                [FIRST, self.main].map(|cluster| self.clusters[cluster].topic(name).map(|topic| topic.id));
            self.settle(name, if prefers_first && first.is_some() && first != main { FIRST } else { self.main });
        }
    }
}
