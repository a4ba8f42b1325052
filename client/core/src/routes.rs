//! Decides in which cluster the client uses each topic. Pure.
//!
//! State: a [`Routing`] for each cluster, because broker ids, epochs and batch numbers of one mean nothing in another; the place of
//! each topic; and the *main* cluster, which has the client's coordinator and in which new names are looked up. Invariants:
//!
//! * A topic moves only along its link, and only to an owner with a higher claim. So a late answer never leads it back.
//! * A topic that is in no link stays, even while it is deleted. In another cluster its name would stand for another topic.
//! * The main cluster changes only when a mirror refuses the coordinator's work, the link of the transactional id has another owner,
//!   a topic of the group has followed the group's link, or the last of the topics that it follows has left.
//! * A linked group moves in the same step as its topic, so offsets of the new owner's records are never sent to the former one.
//! * A group or a transactional id is never sought at an owner whose turn is known to be over.
//! * A new name never stands for the namesake of a topic in no link that the home has, or may have while it is silent.
//! * An admin is stationary: it knows one cluster, and so do the readers and writers that share its routes.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod home;
mod namesakes;

pub(crate) use home::Home;

use crate::error::Error;
use crate::limits::{CLUSTERS_MAX, DELETED_LINKS_MAX};
use crate::routing::{Claim, Leader, Routing, RoutingError, TopicInfo, cluster_of};
use bytes::Bytes;
use protocol::metadata::record::Endpoint;
use protocol::rpc::pb::data::v1::RoutingResponse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

/// Numbers the clusters in the order in which the client has met them.
pub(crate) type ClusterNo = usize;

/// The home cluster if one is named, and otherwise the one that has answered at a bootstrap address.
pub(crate) const FIRST: ClusterNo = 0;

/// Where a topic is used, and what was last known of it there.
#[derive(Debug, Clone)]
struct Place {
    cluster: ClusterNo,
    id: Uuid,
    link: Bytes,
    /// The claim that another cluster has to beat. It outlives the link, of whose end a former owner may not have heard.
    claim: Claim,
}

#[derive(Debug, Clone)]
pub(crate) struct Routes {
    /// Never empty. The first one has no id until a cluster has answered, or is named as the home.
    clusters: Vec<Arc<Routing>>,
    places: BTreeMap<String, Place>,
    /// The latest turn that was heard of each link. It outlives the link, like the claim of a place.
    turns: BTreeMap<Bytes, u64>,
    main: ClusterNo,
    /// Empty if the client has none.
    group: String,
    /// The topics of the client's group. The main cluster follows these or, without a group, all topics.
    pub(crate) group_topics: BTreeSet<String>,
    /// Empty if the client has none.
    pub(crate) transactional_id: String,
    /// Whether the first cluster is the home.
    pub(crate) home: Home,
    /// Whether `home.cluster` names it.
    has_home: bool,
    is_stationary: bool,
}

impl Routes {
    pub(crate) fn new() -> Self {
        let (places, turns, group, group_topics, transactional_id, home) = Default::default();
        let clusters = vec![Arc::default()];
        let (has_home, is_stationary) = (false, false);
        Self {
            clusters,
            places,
            turns,
            main: FIRST,
            group,
            group_topics,
            transactional_id,
            home,
            has_home,
            is_stationary,
        }
    }

    /// The routes of a client that stays with the first cluster that answers.
    pub(crate) fn stationary() -> Self {
        Self { is_stationary: true, ..Self::new() }
    }

    /// Names the first cluster, before any has answered.
    pub(crate) fn set_home(&mut self, cluster: Uuid) {
        (self.clusters[FIRST], self.has_home) = (Arc::new(Routing::named(cluster)), true);
        self.home = Home::default();
    }

    /// Names the client's group, and forgets which link had the one before. Returns whether the clusters have to be asked again.
    pub(crate) fn set_group(&mut self, name: &str) -> bool {
        if self.group == name {
            return false;
        }
        name.clone_into(&mut self.group);
        for routing in &mut self.clusters {
            Arc::make_mut(routing).links.values_mut().for_each(|end| end.has_group = None);
        }
        self.clusters.iter().any(|routing| !routing.links.is_empty())
    }

    pub(crate) fn group(&self) -> &str {
        &self.group
    }

    pub(crate) fn has_home(&self) -> bool {
        self.has_home
    }

    pub(crate) fn is_stationary(&self) -> bool {
        self.is_stationary
    }

    pub(crate) fn cluster_count(&self) -> usize {
        self.clusters.len()
    }

    /// Whether this is the first cluster, or one that a link has led the client to.
    pub(crate) fn knows(&self, cluster: Uuid) -> bool {
        self.clusters.iter().any(|routing| routing.cluster_id() == Some(cluster))
    }

    pub(crate) fn main(&self) -> ClusterNo {
        self.main
    }

    pub(crate) fn cluster(&self, number: ClusterNo) -> &Arc<Routing> {
        &self.clusters[number]
    }

    /// The cluster in which a topic is used, or would be looked up.
    pub(crate) fn place(&self, topic: &str) -> ClusterNo {
        match self.places.get(topic) {
            Some(place) => place.cluster,
            None if self.is_left_to_home(topic) => FIRST,
            None => self.main,
        }
    }

    /// The routing of that cluster.
    pub(crate) fn of(&self, topic: &str) -> &Routing {
        &self.clusters[self.place(topic)]
    }

    pub(crate) fn topic(&self, name: &str) -> Option<&Arc<TopicInfo>> {
        self.clusters[self.places.get(name)?.cluster].topic(name)
    }

    pub(crate) fn leader(&self, topic: &str, partition: u32) -> Option<Leader> {
        self.of(topic).leader(topic, partition)
    }

    pub(crate) fn is_in_use(&self, cluster: ClusterNo) -> bool {
        cluster == self.main || self.places.values().any(|place| place.cluster == cluster)
    }

    /// Whether this is the address of a broker in another cluster than the given one.
    pub(crate) fn is_outside(&self, cluster: ClusterNo, address: &Endpoint) -> bool {
        self.clusters[cluster].is_stranger(address) && self.clusters.iter().any(|other| !other.is_stranger(address))
    }

    /// Whether the main cluster has to be asked before any other. Without a known topic the turn to compare with may be old or
    /// missing, so a former owner that is cut off could pass for the new one.
    pub(crate) fn asks_main_first(&self) -> bool {
        self.clusters[self.main].cluster_id().is_some() && self.places.is_empty() && !self.is_stationary
    }

    pub(crate) fn keep_topics(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.places.retain(|name, _| is_kept(name));
        self.clusters.iter_mut().for_each(|routing| Arc::make_mut(routing).keep_topics(&is_kept));
    }

    /// As [`Routing::follow`]. A late hint from the cluster that the topic has left changes nothing.
    pub(crate) fn follow(
        &mut self,
        topic: &str,
        partition: u32,
        broker: u32,
        address: Option<Endpoint>,
        epoch: u32,
    ) -> bool {
        let cluster = self.place(topic);
        !address.as_ref().is_some_and(|address| self.is_outside(cluster, address))
            && Arc::make_mut(&mut self.clusters[cluster]).follow(topic, partition, broker, address, epoch)
    }

    /// Whether the cluster of this answer has taken over some of the topics that it was asked for. A client with a home asks no other
    /// cluster for its coordinator, so there the transactional id counts too.
    pub(crate) fn is_takeover(&self, answer: &RoutingResponse) -> bool {
        let mut theirs = Routing::default();
        !self.is_stationary
            && theirs.update(answer.clone()).is_ok()
            && (theirs.topic_names().any(|name| self.winning_claim(&theirs, name).is_some())
                || (self.has_home && self.has_taken_transactional_id(&theirs)))
    }

    /// The claim by which a cluster takes a topic from another one.
    fn winning_claim(&self, theirs: &Routing, name: &str) -> Option<Claim> {
        let (ours, place) = (self.of(name), self.places.get(name));
        if ours.cluster_id() == theirs.cluster_id() {
            return None;
        }
        // Release 0.3 names no links.
        let is_with_us = |link: &Bytes| {
            ours.links.contains_key(link) || theirs.links.get(link).is_none_or(|end| end.peer == ours.cluster_id())
        };
        let (claim, to_beat) = match (place, theirs.topic(name)) {
            (_, Some(topic)) if self.is_over(&topic.link, topic.claim) => return None,
            (Some(place), Some(topic)) => {
                let is_same_link = !place.link.is_empty() && topic.link == place.link;
                (is_same_link || (topic.id == place.id && is_with_us(&topic.link)))
                    .then_some((topic.claim, place.claim))?
            }
            // A failover has lost the topic, or the new owner has deleted it.
            (Some(place), None) => (theirs.links.get(&place.link)?.claim, place.claim),
            (None, Some(topic)) if is_with_us(&topic.link) => {
                let known = ours.links.get(&topic.link).map(|end| end.claim).unwrap_or_default();
                (topic.claim, known.max(ours.least_claim()))
            }
            (None, _) => return None,
        };
        (claim.is_owner && claim > to_beat).then_some(claim)
    }

    /// Whether this is the claim of an owner whose turn is known to be over.
    fn is_over(&self, link: &Bytes, claim: Claim) -> bool {
        claim.is_owner && self.turns.get(link).is_some_and(|latest| *latest > claim.turn)
    }

    /// Merges the answer of any cluster, and moves the topics that it has taken over. Returns that cluster.
    pub(crate) fn apply(&mut self, answer: RoutingResponse) -> Result<ClusterNo, RoutingError> {
        let number = self.number_of(cluster_of(&answer)?);
        self.home.hear(None, &answer);
        let names: Vec<String> = answer.topics.iter().map(|topic| topic.name.clone()).collect();
        let mut theirs = self.clusters.get(number).map(|known| Routing::clone(known)).unwrap_or_default();
        theirs.update(answer)?;
        let theirs = Arc::new(theirs);
        self.clusters.resize_with(self.clusters.len().max(number + 1), Arc::default);
        self.clusters[number] = theirs.clone();
        self.note_turns(&theirs);
        let was_held = self.places.is_empty() || self.has_followed_topics(self.main);
        for name in names {
            if let Some(claim) = self.winning_claim(&theirs, &name) {
                if let Some(place) = self.places.get_mut(&name) {
                    (place.cluster, place.claim) = (number, claim);
                }
                self.settle(&name, number);
            } else if self.place(&name) == number && !self.may_have_namesake(&name) {
                self.settle(&name, number);
            }
        }
        let has_last_topic = was_held && !self.has_followed_topics(self.main) && self.has_followed_topics(number);
        let owner_of_group = self.owners_elsewhere().find(|(_, has_group)| *has_group == Some(true));
        if let Some((owner, _)) = owner_of_group {
            self.main = owner;
        } else if has_last_topic || self.has_taken_transactional_id(&theirs) {
            self.main = number;
        }
        Ok(number)
    }

    /// Whether a cluster has taken the link of the transactional id from the main one. If that is lost, it redirects nobody.
    fn has_taken_transactional_id(&self, theirs: &Routing) -> bool {
        let ours = &self.clusters[self.main];
        theirs.links.iter().any(|(link, end)| {
            let to_beat = ours.links.get(link).map_or(ours.least_claim(), |known| known.claim);
            let has_won = end.claim.is_owner && end.claim > to_beat && !self.is_over(link, end.claim);
            end.has_transactional_id && end.peer == ours.cluster_id() && has_won
        })
    }

    fn note_turns(&mut self, routing: &Routing) {
        for (link, end) in &routing.links {
            let latest = self.turns.entry(Bytes::copy_from_slice(link)).or_default();
            *latest = end.claim.turn.max(*latest);
        }
        let mut deleted = 0;
        self.turns.retain(|link, _| {
            let exists = self.clusters.iter().any(|routing| routing.links.contains_key(link));
            deleted += usize::from(!exists);
            exists || deleted <= DELETED_LINKS_MAX
        });
    }

    /// The number of a known cluster, or the next one. If the client takes no further cluster it is the main one, which refuses the answer.
    fn number_of(&self, id: Uuid) -> ClusterNo {
        let known = self.clusters.iter().position(|routing| routing.cluster_id().is_none_or(|known| known == id));
        let is_full = self.is_stationary || self.clusters.len() == CLUSTERS_MAX;
        known.unwrap_or(if is_full { self.main } else { self.clusters.len() })
    }

    fn has_followed_topics(&self, cluster: ClusterNo) -> bool {
        let is_followed = |name| self.group_topics.is_empty() || self.group_topics.contains(name);
        let is_deleted_local = |name: &str, place: &Place| place.link.is_empty() && self.topic(name).is_none();
        self.places
            .iter()
            .any(|(name, place)| place.cluster == cluster && is_followed(name) && !is_deleted_local(name, place))
    }

    /// Uses a topic in this cluster, if it is there. A former owner gets no topic that the client has not used yet.
    fn settle(&mut self, name: &str, cluster: ClusterNo) {
        let Some(topic) = self.clusters[cluster].topic(name) else { return };
        let before = self.places.get(name).map(|place| place.claim.turn);
        if before.is_none() && self.is_over(&topic.link, topic.claim) {
            return;
        }
        let unlinked = before.map_or(Claim::FIRST_OWNER, |turn| Claim { turn, is_owner: true });
        let claim = if topic.claim.turn == 0 { unlinked } else { topic.claim };
        self.places.insert(name.to_owned(), Place { cluster, id: topic.id, link: topic.link.clone(), claim });
    }

    /// The main cluster has no topic of this new name. Takes that of the first other cluster that has one, unless that may be the copy
    /// of a topic which the main cluster has deleted. Once their link is gone, nothing tells such a copy from a local topic. So a
    /// local topic is taken only from the home, where the client would have found it before it moved on.
    pub(crate) fn look_elsewhere(&mut self, name: &str) {
        let has_local_topics = |cluster| cluster == FIRST && self.home.is_known() && self.has_kept_its_links(FIRST);
        let found = (0..self.clusters.len()).find(|&cluster| {
            let claim = self.clusters[cluster].topic(name).map(|topic| topic.claim);
            claim.is_some_and(|claim| claim.is_owner || (claim.turn == 0 && has_local_topics(cluster)))
        });
        if let Some(cluster) = found.filter(|_| !self.places.contains_key(name)) {
            self.settle(name, cluster);
        }
    }

    /// Whether a cluster is still linked with the main one, and has left none of the links that the client has heard of.
    fn has_kept_its_links(&self, cluster: ClusterNo) -> bool {
        let ours = &self.clusters[cluster];
        let joins_others = |link: &Bytes| {
            self.clusters.iter().filter_map(|routing| routing.links.get(link)).any(|end| end.peer != ours.cluster_id())
        };
        self.clusters[self.main].links.values().any(|end| end.peer == ours.cluster_id())
            && self.turns.keys().all(|link| ours.links.contains_key(link) || joins_others(link))
    }

    /// A mirror has sent the client's group or transactional id to this cluster. It goes unless that is known to own nothing any more.
    pub(crate) fn move_coordinator(&mut self, to: ClusterNo) {
        let links = &self.clusters[to].links;
        if links.is_empty() || links.iter().any(|(id, end)| end.claim.is_owner && !self.is_over(id, end.claim)) {
            self.main = to;
        }
    }

    /// Whether the node at this address has to show its routing before it is asked for the coordinator. The main cluster does not
    /// advertise it, so it may be the other end of a link.
    pub(crate) fn must_vet(&self, address: &Endpoint) -> bool {
        !self.turns.is_empty() && self.clusters[self.main].is_stranger(address)
    }

    /// Whether the cluster of this answer may have the client's group or transactional id. A former owner that is cut off would
    /// accept both, and so would a cluster whose link was deleted. Nothing that they store reaches the main cluster.
    pub(crate) fn may_have_coordinator(&self, theirs: &Routing) -> bool {
        let main = &self.clusters[self.main];
        let is_former_owner = theirs.links.iter().any(|(link, end)| self.is_over(link, end.claim));
        // Release 0.3 names no links, so one side's word is enough.
        let may_be_linked = !(main.links.is_empty() && theirs.links.is_empty());
        let may_be_owner = may_be_linked && !is_former_owner && self.may_inherit_coordinator(theirs.cluster_id());
        theirs.cluster_id() == main.cluster_id() || (may_be_owner && !self.is_stationary)
    }

    /// Whether this cluster is the peer of the link that has the group or the transactional id, if the main cluster has named one.
    fn may_inherit_coordinator(&self, cluster: Option<Uuid>) -> bool {
        self.clusters[self.main].links.values().filter(|end| end.has_coordinator()).all(|end| end.peer == cluster)
    }

    /// Whether the cluster of this answer may be the owner that the main one has not named when it refused the coordinator's work.
    /// It has to be the peer of a mirrored link: of that with the transactional id, the group or its topics, if there is one.
    pub(crate) fn may_be_unnamed_owner(&self, answer: &RoutingResponse) -> bool {
        let main = &self.clusters[self.main];
        let Some(theirs) = cluster_of(answer).ok().filter(|id| main.cluster_id() != Some(*id)) else { return false };
        let (mut peers, mut used) = (Vec::new(), Vec::new());
        for (link, end) in main.links.iter().filter(|(_, end)| !end.claim.is_owner) {
            let mut topics = self.group_topics.iter().filter_map(|name| main.topic(name));
            if end.has_coordinator() || topics.any(|topic| topic.link == *link) {
                used.push(end.peer);
            }
            peers.push(end.peer);
        }
        let owners = if used.is_empty() { peers } else { used };
        // Release 0.3 names no links.
        main.links.is_empty() || (owners.contains(&Some(theirs)) && self.may_inherit_coordinator(Some(theirs)))
    }

    /// Whether both lead to the same brokers.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        self.clusters.iter().zip(&other.clusters).all(|(ours, theirs)| ours.agrees_with(theirs))
            && self.places.len() == other.places.len()
            && self.places.iter().all(|(name, place)| other.place(name) == place.cluster)
    }

    /// Refuses a transaction with topics outside the cluster of its coordinator.
    pub(crate) fn check_transaction<'a>(
        &self,
        id: &str,
        topics: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), Error> {
        self.check_in_main("transactional id", id, topics)
    }

    /// The group's topics of which its coordinator's cluster has no copy. It could only assign and commit their namesakes.
    pub(crate) fn left_behind(&self) -> BTreeSet<String> {
        let main = &self.clusters[self.main];
        let is_group_linked = main.links.values().any(|end| end.has_group == Some(true));
        let is_copied = |name: &str, topic: &TopicInfo| {
            // A topic that was excluded from a link keeps its id in both clusters.
            let is_excluded = |copy: &TopicInfo| is_group_linked && copy.claim.turn == 0 && topic.claim.turn == 0;
            main.links.contains_key(&topic.link)
                || main.topic(name).is_some_and(|copy| copy.id == topic.id && !is_excluded(copy))
        };
        let lacks_copy =
            |name: &str| self.is_left_to_home(name) || self.topic(name).is_some_and(|topic| !is_copied(name, topic));
        self.group_topics.iter().filter(|name| self.place(name) != self.main && lacks_copy(name)).cloned().collect()
    }

    /// Names the topics that are [left behind](Self::left_behind), if there are any.
    pub(crate) fn check_group(&self, group: &str) -> Result<(), Error> {
        self.check_in_main("group", group, self.left_behind().iter().map(String::as_str))
    }

    /// Whether the group may be in a link that another cluster owns. A former owner that is cut off would acknowledge commits which
    /// never reach that one. The next routing settles it.
    pub(crate) fn may_group_be_at_former_owner(&self) -> bool {
        self.owners_elsewhere().any(|(_, has_group)| has_group != Some(false))
    }

    /// Whether the group's requests must wait instead of going to this node. Under release 0.3 a lost owner would hold them back for
    /// ever, so the new one's brokers may be asked.
    pub(crate) fn holds_back_group(&self, address: &Endpoint) -> bool {
        let is_new_owner = self.clusters[self.main].links.is_empty() && self.is_outside(self.main, address);
        self.may_group_be_at_former_owner() && !is_new_owner
    }

    /// The clusters that have taken a topic of the group from the main one, and whether its link has the group. The owner's word counts,
    /// or else the main cluster's. Release 0.3 does not say. There it is open until the main cluster has heard of the switch, after
    /// which that refuses a linked group by itself.
    fn owners_elsewhere(&self) -> impl Iterator<Item = (ClusterNo, Option<bool>)> {
        let main = &self.clusters[self.main];
        self.group_topics.iter().filter_map(move |name| {
            let place = self.places.get(name).filter(|place| place.cluster != self.main)?;
            // Release 0.3 names no links, and the new owner may have deleted this one.
            let copy = main.topic(name).filter(|copy| copy.id == place.id);
            let ours = main.links.get(&place.link).or_else(|| main.links.get(&copy?.link));
            let theirs = self.clusters[place.cluster].links.get(&place.link);
            let claim = ours.map(|end| end.claim).or(copy.map(|copy| copy.claim))?;
            let unsaid = (!claim.is_owner).then_some(false);
            let has_group = theirs.and_then(|end| end.has_group).or(ours.map_or(unsaid, |end| end.has_group));
            let is_taken = claim.turn > 0 && place.claim.is_owner && place.claim > claim;
            is_taken.then_some((place.cluster, has_group))
        })
    }

    fn check_in_main<'a>(
        &self,
        kind: &'static str,
        name: &str,
        topics: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), Error> {
        let outside = topics.into_iter().filter(|topic| self.place(topic) != self.main);
        let topics: Vec<String> = outside.map(str::to_owned).collect();
        match self.clusters[self.main].cluster_id().filter(|_| !topics.is_empty()) {
            Some(cluster) => Err(Error::SpansClusters { kind, name: name.to_owned(), cluster, topics }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
