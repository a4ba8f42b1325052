//! Holds a client's request until `steering` has a course for it, and tells Seawall's own clients where the owner is.

use access::ResourceType;
use protocol::cluster_id;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LinkId, TopicId};
use protocol::metadata::links::{Link, PeerKind, Writing};
use protocol::metadata::record::Endpoint;
use protocol::redirect::Owner;
use protocol::rpc::convert;
use protocol::rpc::pb::link::v1::{Directory, DirectoryBroker};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use transport::{clock, machine};

use crate::limits::HOLD_MS;
use crate::parts::Links;
use crate::steering::{Course, Use, Visitor};
use broker_requests::{Caller, Listener};

/// Something that a request of Seawall's own protocol names.
#[derive(Debug, Clone, Copy)]
pub enum Named<'a> {
    Topic(TopicId),
    Group(&'a str),
    TransactionalId(&'a str),
}

impl Links {
    /// Whether the link's clients may have to be held or sent away.
    pub fn is_in_doubt(&self, link: &Link) -> bool {
        let writing = link.writing(self.parts.context.lease.permit(link.id), clock::now());
        matches!(writing, Writing::Closed | Writing::ReadOnly)
    }

    /// Refuses a request of Seawall's own protocol that is for the owner of a link, and names that owner if the client should follow.
    pub async fn admit(&self, caller: &Caller, named: Named<'_>, using: Use) -> Result<(), ApiError> {
        let image = self.parts.context.images.load();
        if image.links.is_empty() || caller.listener != Listener::Client {
            return Ok(());
        }
        let (link, resource, name) = match named {
            Named::Topic(id) => {
                let name = image.topics.get(id).map_or("", |topic| topic.name.as_str());
                (image.links.of_topic(id), ResourceType::Topic, name)
            }
            Named::Group(group) => (image.links.of_group(group), ResourceType::Group, group),
            Named::TransactionalId(id) => (image.links.of_transactional_id(id), ResourceType::TransactionalId, id),
        };
        // These clients have no id on most requests, so a reader could not be told from a writer on the same host.
        let is_steered = |link: &&Link| matches!(using, Use::Write | Use::Resume) || link.terms.redirects;
        let link =
            link.filter(is_steered).filter(|link| self.is_in_doubt(link) && caller.may_see(&image, resource, name));
        let Some(link) = link else { return Ok(()) };
        match self.steer(link.id, caller, using).await {
            Course::Here => Ok(()),
            Course::Hold => {
                Err(ApiError::new(ErrorCode::LinkClosed, format!("link {} has no open owner now", link.name)))
            }
            Course::Refuse => Err(read_only(link)),
            Course::Away(directory) => Err(match owner_for(caller, link, &directory) {
                Some(owner) => owner.add_to(read_only(link)),
                None => read_only(link),
            }),
        }
    }

    /// What to do with a request that uses something of this link. [`Course::Hold`] means that the wait for an owner has timed out.
    pub async fn steer(&self, link: LinkId, caller: &Caller, using: Use) -> Course {
        let visitor = visitor(caller);
        let deadline = Instant::now() + Duration::from_millis(HOLD_MS);
        let (mut applied, mut granted) = (self.parts.context.images.subscribe(), self.granted.subscribe());
        loop {
            let course = self.course(link, &visitor, using);
            if course != Course::Hold {
                return course;
            }
            tokio::select! {
                Ok(()) = applied.changed() => {}
                Ok(()) = granted.changed() => {}
                () = sleep_until(deadline) => return course,
            }
        }
    }

    /// Whether this client has lately tried to write to the link.
    pub fn is_following(&self, link: LinkId, caller: &Caller) -> bool {
        self.steering.lock().is_following(link, &visitor(caller), clock::now())
    }

    fn course(&self, link: LinkId, visitor: &Visitor, using: Use) -> Course {
        let context = &self.parts.context;
        let image = context.images.load();
        let Some(link) = image.links.get(link) else { return Course::Here };
        let mut steering = self.steering.lock();
        let course = steering.course(link, context.lease.permit(link.id), visitor, using, clock::now());
        if steering.has_unshared() {
            self.has_writers.notify_one();
        }
        course
    }
}

fn visitor(caller: &Caller) -> Visitor {
    let (address, client_id) = (caller.address.map(|address| address.ip()), caller.client_id.as_deref());
    Visitor::new(address, caller.session.principal.name(), client_id.unwrap_or_default())
}

/// The refusal of a write to a mirror.
pub fn read_only(link: &Link) -> ApiError {
    let text = format!("this cluster does not own link {}: write to cluster {}", link.name, link.peer_cluster);
    ApiError::new(ErrorCode::ReadOnlyMirror, text)
}

/// Where this client reaches a broker of the owner: at the listener with the same name as the one that it uses here.
pub fn endpoint_for(caller: &Caller, broker: &DirectoryBroker) -> Option<Endpoint> {
    let name = caller.listener_name.as_deref().unwrap_or_default();
    let listener = broker.listeners.iter().find(|listener| listener.name == name)?;
    convert::endpoint("endpoint", listener.endpoint.clone()).ok()
}

/// Any broker of the owner. None for Kafka, which does not speak this client's protocol.
fn owner_for(caller: &Caller, link: &Link, directory: &Directory) -> Option<Owner> {
    let cluster = cluster_id::parse(&directory.cluster_id).ok().filter(|_| link.peer_kind == PeerKind::Seawall)?;
    let mut brokers: Vec<_> = directory.brokers.iter().filter_map(|broker| endpoint_for(caller, broker)).collect();
    let chosen = (machine::random() as usize).checked_rem(brokers.len())?;
    Some(Owner { cluster, broker: brokers.swap_remove(chosen) })
}
