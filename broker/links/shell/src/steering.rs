//! Decides which clients a broker sends to the other cluster of a link ([why so](../../../../docs/decisions/0021-cluster-links.md)).
//!
//! State: what the coordinator has said about each link's owner, and which clients have tried to write to any broker lately.
//! Input: what a request names. Invariants:
//!
//! * Nobody is sent to an owner that has not answered lately, because clients take minutes to give up on a silent one.
//! * Where writers are sent away, so is a client that asks where to resume: its application may have got further at the owner.
//! * Without `--redirect`, other clients that only read stay, and a cluster that has never been the owner sends nobody away.
//! * A client is sent away only for a request that names something of the link, so links in both directions can share hosts.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use core::net::IpAddr;
use protocol::ids::{LinkId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState, Permit, Writing};
use protocol::rpc::pb::link::v1::Directory;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::limits::{FOLLOWING_ID_BYTES_MAX, FOLLOWING_MAX, FOLLOWING_MS, HOLD_MS, OWNER_BELIEVED_MS};

/// What a request does with something of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Use {
    /// It writes records, or takes part in a group or a transaction.
    Write,
    /// It reads records.
    Read,
    /// It asks for what an application goes on from: the offsets of its group, or its state in a topic.
    Resume,
    /// It asks which broker serves.
    Lookup,
}

/// Tells a client from others, across its connections.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Visitor {
    pub address: Option<IpAddr>,
    pub user: String,
    pub client_id: String,
}

impl Visitor {
    /// Keeps only the beginning of the client id, which a client can make 32 KiB long and change with every request.
    pub fn new(address: Option<IpAddr>, user: &str, client_id: &str) -> Self {
        let client_id = client_id[..client_id.floor_char_boundary(FOLLOWING_ID_BYTES_MAX)].to_owned();
        Self { address, user: user.to_owned(), client_id }
    }
}

/// What to do with a request.
#[derive(Debug, Clone, PartialEq)]
pub enum Course {
    /// Serve it as any other.
    Here,
    /// The link has no open owner. Ask again when something changes; in the end, let the client retry.
    Hold,
    /// Send the client to the owner.
    Away(Arc<Directory>),
    /// The client writes to a mirror by mistake, and retrying will not help.
    Refuse,
}

/// What this broker knows of the other cluster of one link.
#[derive(Debug, Default)]
struct Owner {
    directory: Option<Arc<Directory>>,
    /// Until when it counts as open.
    open_until: Millis,
    /// The turn in which this broker has found it not open, and since when.
    missed: Option<(u64, Millis)>,
}

#[derive(Debug, Default)]
pub struct Steering {
    owners: BTreeMap<LinkId, Owner>,
    /// Clients that have tried to write, and until when their other requests follow.
    following: BTreeMap<(LinkId, Visitor), Millis>,
    /// Those that have tried it here since the other brokers were last told.
    unshared: BTreeSet<(LinkId, Visitor)>,
}

impl Steering {
    /// Takes what the coordinator says in each round. Without a directory, the last one stays.
    pub fn learn(
        &mut self,
        image: &MetadataImage,
        link: LinkId,
        directory: Option<Directory>,
        is_open: bool,
        now: Millis,
    ) {
        self.owners.retain(|id, _| image.links.get(*id).is_some());
        self.following.retain(|_, until| now < *until);
        let owner = self.owners.entry(link).or_default();
        owner.directory = directory.map(Arc::new).or(owner.directory.take());
        owner.open_until = if is_open { now + OWNER_BELIEVED_MS } else { 0 };
    }

    /// `permit` is this broker's for the link.
    pub fn course(
        &mut self,
        link: &Link,
        permit: Option<Permit>,
        visitor: &Visitor,
        using: Use,
        now: Millis,
    ) -> Course {
        let using = match using {
            Use::Resume if may_be_outdated(link) => Use::Write,
            using => using,
        };
        if link.state.owns() || link.state == LinkState::Stopping {
            // Whatever was known of the other cluster is from before this one's turn.
            self.owners.entry(link.id).or_default().open_until = 0;
            let waits = using == Use::Write && link.writing(permit, now) == Writing::Closed;
            return if waits { Course::Hold } else { Course::Here };
        }
        let sends_writers = sends_writers(link);
        if using == Use::Write && sends_writers {
            self.follow(link.id, visitor, now);
            if !sends_everything(link, visitor) && self.unshared.len() < FOLLOWING_MAX {
                self.unshared.insert((link.id, visitor.clone()));
            }
        }
        let is_sent = sends_everything(link, visitor) || self.is_following(link.id, visitor, now);
        let owner = self.owners.entry(link.id).or_default();
        let is_open = now < owner.open_until && link.state != LinkState::TakingOver;
        match (owner.directory.clone().filter(|_| is_open), using) {
            (Some(directory), _) if is_sent => Course::Away(directory),
            (_, Use::Write) if is_open && !sends_writers => Course::Refuse,
            (_, Use::Write) => Course::Hold,
            // Right after a switch, the epochs that this cluster would show are lower than those that the client has seen.
            (None, Use::Lookup) if is_sent && now < owner.start_hold(link.turn, now) => Course::Hold,
            (_, Use::Read | Use::Resume | Use::Lookup) => Course::Here,
        }
    }

    pub(crate) fn has_unshared(&self) -> bool {
        !self.unshared.is_empty()
    }

    pub(crate) fn take_unshared(&mut self) -> BTreeSet<(LinkId, Visitor)> {
        std::mem::take(&mut self.unshared)
    }

    /// Notes that this client has tried to write, here or to another broker.
    pub(crate) fn follow(&mut self, link: LinkId, visitor: &Visitor, now: Millis) {
        if self.following.len() >= FOLLOWING_MAX {
            // A client that is forgotten too early comes back with its next write.
            self.following.pop_first();
        }
        self.following.insert((link, visitor.clone()), now + FOLLOWING_MS);
        assert!(self.following.len() <= FOLLOWING_MAX, "the clients that are remembered are bounded");
    }

    pub(crate) fn is_following(&self, link: LinkId, visitor: &Visitor, now: Millis) -> bool {
        !self.following.is_empty() && self.following.get(&(link, visitor.clone())).is_some_and(|until| now < *until)
    }
}

impl Owner {
    /// Starts the wait for the owner to open, once in each turn. Returns when it ends.
    fn start_hold(&mut self, turn: u64, now: Millis) -> Millis {
        let since = self.missed.filter(|(missed, _)| *missed == turn).map_or(now, |(_, since)| since);
        self.missed = Some((turn, since));
        since + HOLD_MS
    }
}

/// Whether a cluster that does not own the link sends writers to the owner, instead of refusing them.
fn sends_writers(link: &Link) -> bool {
    link.terms.redirects || link.turn > 1 || link.state == LinkState::Fenced
}

/// Whether an application that calls this cluster may have written offsets or state that have not arrived here. Going on from older ones,
/// it would process input twice, or lose updates.
fn may_be_outdated(link: &Link) -> bool {
    match link.state {
        LinkState::Owning | LinkState::Draining => false,
        LinkState::Mirroring | LinkState::Resyncing => sends_writers(link),
        LinkState::Closed | LinkState::TakingOver | LinkState::Stopping | LinkState::Fenced => true,
    }
}

/// Whether the link sends this client to the owner even if it only reads.
fn sends_everything(link: &Link, visitor: &Visitor) -> bool {
    link.terms.redirects && (link.terms.users.0.is_empty() || link.terms.users.matches(&visitor.user))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::links::{Patterns, Terms};

    fn visitor(client_id: &str) -> Visitor {
        Visitor { address: None, user: "shop".to_owned(), client_id: client_id.to_owned() }
    }

    fn link(state: LinkState, turn: u64, redirects: bool) -> Link {
        Link { state, turn, terms: Terms { redirects, ..Terms::default() }, ..Link::default() }
    }

    /// A broker that has heard at time 0 that the owner is open.
    fn told() -> (Steering, Course) {
        let mut steering = Steering::default();
        steering.learn(&MetadataImage::default(), LinkId::default(), Some(Directory::default()), true, 0);
        (steering, Course::Away(Arc::default()))
    }

    #[test]
    fn nobody_is_sent_to_an_owner_that_has_not_answered_lately() {
        let ((mut steering, away), link) = (told(), link(LinkState::Mirroring, 1, true));
        let mut course = |using, now| steering.course(&link, None, &visitor("app"), using, now);
        assert_eq!(course(Use::Lookup, OWNER_BELIEVED_MS - 1), away);
        assert_eq!(course(Use::Write, OWNER_BELIEVED_MS), Course::Hold);
        assert_eq!(course(Use::Read, OWNER_BELIEVED_MS), Course::Here);
        assert_eq!(course(Use::Lookup, OWNER_BELIEVED_MS), Course::Hold);
        assert_eq!(
            course(Use::Lookup, OWNER_BELIEVED_MS + HOLD_MS),
            Course::Here,
            "the client waits here for a failover"
        );
    }

    #[test]
    fn a_former_owner_sends_its_writers_away_and_serves_readers() {
        let ((mut steering, away), link) = (told(), link(LinkState::Mirroring, 2, false));
        let mut course = |client, using| steering.course(&link, None, &visitor(client), using, 1);
        assert_eq!(course("writer", Use::Lookup), Course::Here);
        assert_eq!(course("writer", Use::Write), away);
        assert_eq!([course("writer", Use::Lookup), course("reader", Use::Lookup)], [away, Course::Here]);
    }

    #[test]
    fn a_consumer_resumes_only_from_the_offsets_of_the_owner_or_of_a_plain_mirror() {
        use LinkState::{Closed, Draining, Fenced, Mirroring, Owning, Resyncing, Stopping, TakingOver};
        let courses = |state, turn, redirects| {
            let link = Link { is_mirrored: true, ..link(state, turn, redirects) };
            [1, OWNER_BELIEVED_MS].map(|now| told().0.course(&link, None, &visitor("app"), Use::Resume, now))
        };
        for (state, turn, redirects) in [(Mirroring, 2, false), (Mirroring, 1, true), (Fenced, 1, false)] {
            assert_eq!(courses(state, turn, redirects), [told().1, Course::Hold], "{state:?}");
        }
        for state in [Closed, TakingOver, Stopping] {
            assert_eq!(courses(state, 1, false), [Course::Hold, Course::Hold], "{state:?}");
        }
        for (state, turn) in [(Mirroring, 1), (Resyncing, 1), (Owning, 2), (Draining, 2)] {
            assert_eq!(courses(state, turn, false), [Course::Here, Course::Here], "{state:?}");
        }
    }

    #[test]
    fn a_writer_is_shared_after_each_refusal_but_only_by_the_broker_that_has_refused_it() {
        let ((mut refuser, away), (mut other, _), link) = (told(), told(), link(LinkState::Mirroring, 2, false));
        for _ in 0..2 {
            refuser.course(&link, None, &visitor("reader"), Use::Read, 1);
            refuser.course(&link, None, &visitor("writer"), Use::Write, 1);
            assert_eq!(refuser.take_unshared(), [(link.id, visitor("writer"))].into());
        }
        other.follow(link.id, &visitor("writer"), 1);
        assert_eq!(other.course(&link, None, &visitor("writer"), Use::Lookup, 2), away);
        assert!(!other.has_unshared() && !refuser.has_unshared());
    }

    #[test]
    fn a_client_cannot_make_a_broker_remember_more_than_the_beginning_of_its_id() {
        let visitor = Visitor::new(None, "shop", &format!("a{}", "é".repeat(16_000)));
        assert_eq!(visitor.client_id.len(), FOLLOWING_ID_BYTES_MAX - 1);
    }

    #[test]
    fn a_plain_mirror_refuses_writers_unless_a_failover_may_come() {
        let ((mut steering, _), link) = (told(), link(LinkState::Mirroring, 1, false));
        let mut course = |using, now| steering.course(&link, None, &visitor("app"), using, now);
        assert_eq!([course(Use::Write, 1), course(Use::Lookup, 1)], [Course::Refuse, Course::Here]);
        assert_eq!(course(Use::Write, OWNER_BELIEVED_MS), Course::Hold);
    }

    #[test]
    fn a_redirect_with_users_leaves_other_readers_at_the_mirror() {
        let ((mut steering, away), mut link) = (told(), link(LinkState::Mirroring, 1, true));
        link.terms.users = Patterns(vec!["sh*".to_owned()]);
        let analyst = Visitor { user: "analyst".to_owned(), ..visitor("app") };
        assert_eq!(steering.course(&link, None, &visitor("app"), Use::Read, 1), away);
        assert_eq!(steering.course(&link, None, &analyst, Use::Read, 1), Course::Here);
    }

    #[test]
    fn writes_wait_while_the_owner_changes_and_old_news_of_the_peer_do_not_count_afterwards() {
        let (mut steering, _) = told();
        let mut course = |state, turn| steering.course(&link(state, turn, true), None, &visitor("app"), Use::Write, 1);
        assert_eq!([course(LinkState::TakingOver, 1), course(LinkState::Stopping, 2)], [Course::Hold, Course::Hold]);
        assert_eq!([course(LinkState::Owning, 2), course(LinkState::Draining, 2)], [Course::Here, Course::Here]);
        assert_eq!([course(LinkState::Closed, 2), course(LinkState::Resyncing, 3)], [Course::Hold, Course::Hold]);
    }
}
