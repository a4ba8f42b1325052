//! Keeps a client from the namesakes of its topics in no link. Pure.
//!
//! A new name stands for such a topic only in the [home](super::home), unless no option names that and it has no such topic. While there
//! is no home the name stands for no topic, because a guess could write to the wrong one.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::{FIRST, Routes};
use crate::error::Error;
use protocol::metadata::record::Endpoint;
use uuid::Uuid;

impl Routes {
    /// Whether the main cluster is not the home, and the home has to be asked for this new name.
    pub(crate) fn may_be_at_home(&self, name: &str) -> bool {
        let is_missed = self.has_home && self.main != FIRST && !self.places.contains_key(name);
        is_missed || (self.home.is_known() && self.is_left_to_home(name))
    }

    /// Whether a new name is that of a topic in no link in a main cluster that is not the home.
    pub(super) fn is_left_to_home(&self, name: &str) -> bool {
        self.main != FIRST && self.is_new_and_unlinked(name)
    }

    /// Whether the name is new, and the main cluster has such a topic in no link.
    pub(crate) fn is_new_and_unlinked(&self, name: &str) -> bool {
        !self.places.contains_key(name)
            && self.clusters[self.main].topic(name).is_some_and(|topic| topic.claim.turn == 0)
    }

    /// Whether a new name is that of a topic in no link, and the client cannot tell whose is meant.
    pub(super) fn may_have_namesake(&self, name: &str) -> bool {
        self.is_new_and_unlinked(name) && (!self.home.is_known() || self.holders_of_copies(name).is_some())
    }

    /// The first and the main cluster, if a link may have led this topic from one to the other before it was deleted. The addresses
    /// then speak for the copy that was left behind, and the link for the other one.
    fn holders_of_copies(&self, name: &str) -> Option<[Uuid; 2]> {
        if self.has_home || self.main == FIRST {
            return None;
        }
        let (first, main) = (&self.clusters[FIRST], &self.clusters[self.main]);
        let are_copies = first.topic(name)?.id == main.topic(name)?.id && !self.has_kept_its_links(FIRST);
        are_copies.then_some([first.cluster_id()?, main.cluster_id()?])
    }

    /// Uses the home's topic for a new name in no link, if the home is known and has shown one.
    pub(crate) fn settle_at_home(&mut self, name: &str) {
        if self.is_new_and_unlinked(name) && !self.may_have_namesake(name) {
            self.settle(name, FIRST);
        }
    }

    /// The home has just answered. If it has no topic of this new name, uses that of the main cluster, which `home.cluster` forbids.
    pub(crate) fn settle_unless_at_home(&mut self, name: &str) {
        if !self.has_home && self.may_be_at_home(name) && self.clusters[FIRST].topic(name).is_none() {
            self.settle(name, self.main);
        }
    }

    /// Refuses a new name in no link that is known to need `home.cluster`.
    pub(crate) fn check_home(&self, name: &str) -> Result<(), Error> {
        if !self.is_new_and_unlinked(name) {
            return Ok(());
        }
        self.home.check(name)?;
        match self.holders_of_copies(name) {
            Some(clusters) => Err(Error::AmbiguousTopic { topic: name.to_owned(), clusters }),
            None => Ok(()),
        }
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
}
