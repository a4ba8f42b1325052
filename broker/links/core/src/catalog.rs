//! The metadata that follows the records: what an owner tells its mirror, and how the mirror follows it.
//!
//! A catalog never names a super user or the login that reads it, and has credentials only for a reader with TLS. It has ACLs as they are
//! at the source, like the catalogs that are made of Kafka's answers: the mirror decides how much of each it may take.

mod acls;
mod configs;
mod exposure;
#[cfg(test)]
mod exposure_tests;
pub(crate) mod findings;
mod follower;
pub(crate) mod rights;
pub(crate) mod seen;
pub(crate) mod suspension;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
pub(crate) mod topics;

pub(crate) use configs::{Waits, own_configs};
pub(crate) use follower::without_own_topics;
pub use follower::{Followed, Follower};

use access::quotas::Name;
use access::{Acl, Effect, Principal, ResourceType};
use prost::Message;
use protocol::cluster_id::kafka_form;
use protocol::ids::{LinkId, TopicPartition};
use protocol::metadata::batch::chain;
use protocol::metadata::configs::groups::GROUP_SCHEMA;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, Patterns, Terms, WiderRights};
use protocol::metadata::names::{INTERNAL_TOPICS, OFFSETS_TOPIC};
use protocol::metadata::topics::Topic;
use protocol::rpc::access::{self as convert, credential_wire, quota_wire};
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::admin::v1::{self as admin, ConfigEntry};
use protocol::rpc::pb::link::v1 as pb;
use std::collections::BTreeSet;

/// Who asks for a catalog.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reader<'a> {
    /// Whether its connection has TLS.
    pub is_encrypted: bool,
    /// The user that it has logged in as. Empty if none.
    pub login: &'a str,
}

impl Reader<'_> {
    /// Whether its catalogs must not name this user.
    fn must_not_see(&self, image: &MetadataImage, user: &str) -> bool {
        user == self.login || image.access.authorizer.super_users.contains(&Principal::user(user))
    }
}

fn entry(key: &str, value: &str) -> ConfigEntry {
    ConfigEntry { key: key.to_owned(), value: value.to_owned() }
}

/// The cluster's id as its Kafka clients see it.
pub(crate) fn cluster_id(image: &MetadataImage) -> String {
    let id = image.cluster.cluster_id;
    if image.cluster.allows(Feature::KafkaClusterId) { kafka_form(id) } else { id.to_string() }
}

/// A name for each pattern that no narrower pattern matches.
fn samples(patterns: &Patterns) -> Vec<String> {
    let sample = |one: &String| one.strip_suffix('*').map_or_else(|| one.clone(), |prefix| format!("{prefix}\0"));
    patterns.0.iter().map(sample).collect()
}

/// The patterns of the topics that `new` selects and `old` does not.
pub(crate) fn added_topics(old: &Terms, new: &Terms) -> Vec<String> {
    let names = samples(&new.topics).into_iter().chain(samples(&old.excluded_topics));
    names
        .filter(|name| new.selects_topic(name) && !old.selects_topic(name))
        .map(|name| name.replace('\0', "*"))
        .collect()
}

/// Whether `new` selects a topic, group or transactional id that `old` does not.
pub(crate) fn selects_more(old: &Terms, new: &Terms) -> bool {
    let adds = |old: &Patterns, new: &Patterns| samples(new).iter().any(|name| !old.matches(name));
    !added_topics(old, new).is_empty()
        || adds(&old.groups, &new.groups)
        || adds(&old.transactional_ids, &new.transactional_ids)
}

/// What a link with these terms copies. Once `link` exists here, only its own topics are listed.
pub fn of_image(image: &MetadataImage, terms: &Terms, link: Option<LinkId>, reader: &Reader<'_>) -> pb::Catalog {
    let link = link.filter(|link| image.links.get(*link).is_some());
    let is_selected = |topic: &&Topic| terms.selects_topic(&topic.name);
    let is_offered = |topic: &&Topic| topic.is_live() && image.links.of_topic(topic.id).map(|own| own.id) == link;
    let topics = image.topics.iter().filter(is_selected).filter(is_offered).map(|topic| topics::listed(image, topic));
    let groups = image.group_configs.groups().filter(|group| terms.groups.matches(group)).map(|group| {
        let own =
            GROUP_SCHEMA.iter().filter_map(|known| Some(entry(known.key, image.group_configs.get(group, known.key)?)));
        pb::CatalogGroup { group: group.to_owned(), configs: own.collect() }
    });
    let unclean = image.topics.by_name(OFFSETS_TOPIC).into_iter().flat_map(|topic| &image.outline(topic.id).unclean);
    // Before the link exists, the mirror itself passes over what its other links bring.
    let peer_cluster = link.and_then(|link| image.links.get(link)).map_or("", |link| link.peer_cluster.as_str());
    let mut catalog = pb::Catalog {
        topics: topics.collect(),
        deleted_topics: image.topics.deleted().filter(is_selected).map(|topic| topic_id_bytes(topic.id)).collect(),
        group_configs: groups.collect(),
        state_topics_left_out: crate::state_topics::left_out(image, terms, peer_cluster),
        schema_topic: image.schema_topic_list().to_owned(),
        lists_own_configs: true,
        incarnation: Some(image.cluster.incarnation),
        lossless_lineage: image.cluster.lossless_lineage(),
        offsets_unclean_epoch: unclean.map(|(_, epoch)| epoch.0).max().unwrap_or(0),
        ..pb::Catalog::default()
    };
    let suspended = link.and_then(|link| image.links.get(link)).map(|link| link.access.suspended.clone());
    add_access(&mut catalog, image, terms, &suspended.unwrap_or_default(), reader);
    set_hash(&mut catalog);
    catalog
}

pub(crate) fn set_hash(catalog: &mut pb::Catalog) {
    catalog.hash = 0;
    // 0 stands for no catalog.
    catalog.hash = chain(0, &catalog.encode_to_vec()).max(1);
}

/// What is still `suspended` after a failover must not reach the former owner either.
fn add_access(
    catalog: &mut pb::Catalog,
    image: &MetadataImage,
    terms: &Terms,
    suspended: &WiderRights,
    reader: &Reader<'_>,
) {
    let access = &image.access;
    let is_hidden = |user: &str| reader.must_not_see(image, user);
    let is_copied = |user: &str| terms.users.matches(user) && !is_hidden(user);
    let is_open = access.authorizer.is_open && !suspended.is_open;
    let authorization = match (is_open, access.authorizer.allows_without_acl && !suspended.allows_without_acl) {
        (true, _) => pb::Authorization::Off,
        (false, false) => pb::Authorization::DeniesByDefault,
        (false, true) => pb::Authorization::AllowsByDefault,
    };
    catalog.set_authorization(authorization);
    // The ACL of a hidden user may be all that closes its resources to the others.
    let shown = |acl: Acl| match is_hidden(acl.principal.name()) || suspended.has_acl(&acl) {
        true => (authorization == pb::Authorization::AllowsByDefault).then(|| exposure::closing_acl(acl.pattern)),
        false => Some(acl),
    };
    let listed = access.authorizer.acls.iter().filter_map(shown).filter(|acl| acls::concerns(terms, acl));
    catalog.acls = listed.map(|acl| admin::Acl::from(&acl)).collect();
    let quotas =
        access.quotas.iter().filter(|(_, entity, _)| matches!(&entity.user, Some(Name::Only(user)) if is_copied(user)));
    catalog.quotas = quotas.map(|(kind, entity, value)| quota_wire(entity, kind, value)).collect();
    let users = access.credentials.iter().filter(|(user, _)| is_copied(user));
    let credentials = users.flat_map(|(user, all)| all.iter().map(move |one| credential_wire(user, one)));
    if reader.is_encrypted {
        catalog.credentials = credentials.collect();
        return;
    }
    let named =
        |one: admin::Credential| admin::Credential { user: one.user, mechanism: one.mechanism, ..Default::default() };
    catalog.withheld_credentials = credentials.map(named).collect();
    if !catalog.withheld_credentials.is_empty() {
        catalog.credentials_missing =
            "password hashes travel only over TLS, and the link's connection has none".to_owned();
    }
}

/// Adds the ACLs that close the topics which only the mirror's terms select: it keeps their copies for as long as it refuses `terms`.
/// A permission on one is sent only as the closing ACL that it may also be.
pub(crate) fn add_denials_for_mirror(
    catalog: &mut pb::Catalog,
    image: &MetadataImage,
    terms: &Terms,
    of_mirror: &Terms,
    reader: &Reader<'_>,
) {
    if added_topics(terms, of_mirror).is_empty() {
        return;
    }
    let any_acl_closes = catalog.authorization() == pb::Authorization::AllowsByDefault;
    let is_about_copy =
        |acl: &Acl| acl.pattern.resource == ResourceType::Topic && acls::narrow(of_mirror, acl).0 != acls::Fit::Outside;
    let denial = |acl: Acl| match acl.effect == Effect::Deny && !reader.must_not_see(image, acl.principal.name()) {
        true => Some(acl),
        false => any_acl_closes.then(|| exposure::closing_acl(acl.pattern)),
    };
    let mut denials: BTreeSet<Acl> =
        image.access.authorizer.acls.iter().filter(is_about_copy).filter_map(denial).collect();
    for listed in catalog.acls.iter().filter_map(|acl| convert::acl(acl).ok()) {
        denials.remove(&listed);
    }
    catalog.acls.extend(denials.iter().map(admin::Acl::from));
}

/// Where the clients of a link find this cluster.
pub fn directory(image: &MetadataImage, link: &Link) -> pb::Directory {
    let brokers = image.brokers.iter().filter(|broker| !broker.is_fenced()).map(|broker| {
        let named = broker.listeners.iter().map(|listener| (listener.name.as_str(), &listener.endpoint));
        let listeners = std::iter::once(("", &broker.client)).chain(named);
        let listeners =
            listeners.map(|(name, at)| pb::DirectoryListener { name: name.to_owned(), endpoint: Some(at.into()) });
        pb::DirectoryBroker { id: broker.id.0, rack: broker.locality.to_string(), listeners: listeners.collect() }
    });
    let linked = image.links.topics_of(link.id).filter_map(|id| image.topics.get(id));
    let internal = INTERNAL_TOPICS.into_iter().filter_map(|name| image.topics.by_name(name));
    let topics = linked.chain(internal).map(|topic| {
        let partitions = (0..).zip(topic.partitions.iter()).map(|(partition, state)| pb::DirectoryPartition {
            leader: state.leader.map(|leader| leader.0),
            leader_epoch: image.shown_leader_epoch(TopicPartition { topic: topic.id, partition }).0,
        });
        pb::DirectoryTopic {
            topic_id: topic_id_bytes(topic.id),
            name: topic.name.clone(),
            partitions: partitions.collect(),
        }
    });
    pb::Directory { cluster_id: cluster_id(image), brokers: brokers.collect(), topics: topics.collect() }
}
