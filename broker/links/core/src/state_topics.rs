//! Finds the topics with offsets or schemas that a link leaves behind. A topic that its terms exclude is left out on purpose.

use protocol::ids::LinkId;
use protocol::metadata::configs::cut_order::{CutOrder, LOST_SCHEMAS, names_schema_topic, schema_topic_names};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::Terms;
use protocol::metadata::topics::Topic;
use protocol::rpc::pb::link::v1::Catalog;
use protocol::rpc::pb::links::v1::PartitionOutcome;

use crate::catalog::findings::shown;
use crate::context::topics_of;
use crate::limits::FINDINGS_LISTED_MAX;

/// What is wrong with a topic, in words that go on from its name.
#[derive(Debug)]
pub(crate) struct Concern {
    pub(crate) topic: String,
    pub(crate) what: &'static str,
    pub(crate) cure: &'static str,
}

impl Concern {
    pub(crate) fn left_out(topic: &str) -> Self {
        Self {
            topic: shown(topic),
            what: "seems to hold offsets or schemas that applications need after a failover, and the link leaves it out",
            cure: "add it to the link's --topics, or to --exclude-topics if it is not needed",
        }
    }
}

/// A link to a third cluster does not bring the topic to where this link's applications go.
fn is_overlooked(image: &MetadataImage, terms: &Terms, peer_cluster: &str, name: &str) -> bool {
    let is_shared = image.links.selecting(name).is_some_and(|link| link.peer_cluster == peer_cluster);
    !terms.topics.matches(name) && !terms.excluded_topics.matches(name) && !is_shared
}

/// This cluster's topics with a `cut.order` that no link copies to `peer_cluster`.
pub(crate) fn left_out(image: &MetadataImage, terms: &Terms, peer_cluster: &str) -> Vec<String> {
    let ordered = image.topics.iter().filter(|topic| topic.is_live() && image.cut_order(topic) != CutOrder::Normal);
    let names = ordered.map(|topic| &topic.name).filter(|name| is_overlooked(image, terms, peer_cluster, name));
    names.take(FINDINGS_LISTED_MAX).cloned().collect()
}

/// The warning for a failover while other links have the offsets of source connectors. Their cuts are from other moments.
pub(crate) fn offsets_in_other_links(image: &MetadataImage, link: LinkId) -> Option<String> {
    let others = image.links.iter().filter(|other| other.id != link).flat_map(|other| topics_of(image, other.id));
    let ordered = others.filter(|topic| image.cut_order(topic) == CutOrder::Before);
    let names: Vec<_> = ordered.take(FINDINGS_LISTED_MAX).map(|topic| topic.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!("source connectors that write to this link skip records if their offsets are in another link, in {}; reset them", names.join(", "))
    })
}

/// The warning for a failover after compaction may have removed a connector's offset for the sake of a newer one, which is lost.
/// The mirror need not have heard of that one.
pub(crate) fn compacted_offsets(
    image: &MetadataImage,
    link: LinkId,
    outcomes: &[PartitionOutcome],
    was_unheld: impl Fn(&Topic) -> bool,
) -> Option<String> {
    let lacks_values = |topic: &Topic| outcomes.iter().any(|of| of.may_lack_values && of.topic == topic.name);
    let ordered = topics_of(image, link).filter(|topic| image.cut_order(topic) == CutOrder::Before);
    let at_risk = ordered.filter(|topic| was_unheld(topic) || lacks_values(topic));
    let names: Vec<_> = at_risk.take(FINDINGS_LISTED_MAX).map(|topic| topic.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!("compaction did not wait for the cut, so a source connector may have no offset, or an old one, in {}; check the offsets before connectors start", names.join(", "))
    })
}

/// The warnings for a failover of topics with schemas, one for each.
pub(crate) fn lost_schemas(image: &MetadataImage, outcomes: &[PartitionOutcome]) -> Vec<String> {
    let warning = |name: &str| {
        let PartitionOutcome { topic, end, .. } = outcomes.iter().find(|outcome| outcome.topic == name)?;
        Some(format!("topic {topic} may lose what the source has from offset {end} on: {LOST_SCHEMAS}"))
    };
    schema_topic_names(image.schema_topic_list()).filter_map(warning).collect()
}

/// What a mirror finds in the catalog of its source.
pub(crate) fn concerns(image: &MetadataImage, terms: &Terms, peer_cluster: &str, catalog: &Catalog) -> Vec<Concern> {
    let names = catalog.state_topics_left_out.iter().filter(|name| is_overlooked(image, terms, peer_cluster, name));
    let mut concerns: Vec<_> = names.take(FINDINGS_LISTED_MAX).map(|name| Concern::left_out(name)).collect();
    let only_theirs =
        schema_topic_names(&catalog.schema_topic).filter(|name| !names_schema_topic(image.schema_topic_list(), name));
    for theirs in only_theirs.filter(|name| catalog.topics.iter().any(|topic| topic.name == *name)) {
        concerns.push(Concern {
            topic: shown(theirs),
            what: "is in schema.topic at the source but not here, so schema ids may be given out twice after a failover",
            cure: "give schema.topic the same value in both clusters",
        });
    }
    concerns
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::testing::{Cluster, OVER_TLS, id, patterns, terms};
    use protocol::metadata::links::{Link, LinkState};
    use protocol::metadata::record::{ConfigResource, Fact};

    #[test]
    fn a_topic_with_state_is_left_out_if_its_link_leads_to_a_third_cluster() {
        let link_schemas = |cluster: &mut Cluster, state: LinkState, peer: &str| {
            cluster.set_link(state, Terms { topics: patterns(&["_schemas"]), ..Terms::default() });
            cluster.apply(Fact::LinkSet(Link { peer_cluster: peer.to_owned(), step: 2, ..cluster.link() }));
        };
        let (mut east, mut north, west) = (Cluster::new(1), Cluster::new(2), Cluster::new(3));
        east.create(id(1), "_schemas");
        link_schemas(&mut east, LinkState::Owning, "north");
        link_schemas(&mut north, LinkState::Mirroring, "east");
        assert_eq!(["north", "west"].map(|peer| left_out(&east.image, &terms(), peer).len()), [0, 1]);
        let catalog = east.catalog();
        assert_eq!([north, west].map(|mirror| concerns(&mirror.image, &terms(), "east", &catalog).len()), [0, 1]);
    }

    #[test]
    fn topics_with_state_are_named_unless_the_link_copies_or_excludes_them() {
        let (mut source, mirror) = (Cluster::new(1), Cluster::new(2));
        let names =
            ["_schemas", "connect-offsets", "carbon-offsets", "shop.offsets", "__consumer_offsets", "plain-offsets"];
        for (number, name) in (1..).zip(names) {
            source.create(id(number), name);
        }
        source.set(ConfigResource::Cluster, "cleanup.policy", "compact");
        source.set(ConfigResource::Topic(id(3)), "cut.order", "normal");
        source.set(ConfigResource::Topic(id(6)), "cleanup.policy", "delete");
        let named = |source: &Cluster, terms: &Terms| -> Vec<String> {
            let catalog = crate::catalog::of_image(&source.image, terms, None, &OVER_TLS);
            concerns(&mirror.image, terms, "east", &catalog).into_iter().map(|concern| concern.topic).collect()
        };
        assert_eq!(named(&source, &terms()), ["_schemas", "connect-offsets"]);
        let excluding = Terms { excluded_topics: patterns(&["connect-*"]), ..terms() };
        assert_eq!(named(&source, &excluding), ["_schemas"]);
        source.create(id(7), "shop.schemas");
        source.set(ConfigResource::Cluster, "schema.topic", "shop.schemas");
        assert_eq!(named(&source, &excluding), ["shop.schemas"], "the mirror has another schema.topic");
    }

    #[test]
    fn each_registry_that_only_the_source_knows_is_named() {
        let (mut source, mut mirror) = (Cluster::new(1), Cluster::new(2));
        source.create(id(1), "shop.a");
        source.create(id(2), "shop.b");
        source.set(ConfigResource::Cluster, "schema.topic", "shop.a,shop.b");
        let catalog = crate::catalog::of_image(&source.image, &terms(), None, &OVER_TLS);
        for (here, expected) in [("_schemas", "shop.a shop.b"), ("shop.a", "shop.b"), ("shop.b,other,shop.a", "")] {
            mirror.set(ConfigResource::Cluster, "schema.topic", here);
            let found = concerns(&mirror.image, &terms(), "east", &catalog);
            let named: Vec<_> = found.into_iter().map(|concern| concern.topic).collect();
            assert_eq!(named.join(" "), expected);
        }
    }
}
