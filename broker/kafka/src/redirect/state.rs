//! Recognises the requests for what an application goes on from: its group's offsets, and the state of Kafka Streams and Connect.
//!
//! The clients that restore state never write, so they would stay at a former owner when the rest of their application has moved. Its
//! logs end earlier, and the application would go on without its latest updates. Nothing but their client ids tells them from other readers.

use kafka::error::KafkaError;
use kafka::messages::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse, OffsetFetchRequest,
};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::Link;
use uuid::Uuid;
use uuid::fmt::Hyphenated;

use crate::handlers::offsets::LATEST;

/// The first version of `OffsetFetch` that can ask for stable offsets.
const STABLE_SINCE: i16 = 7;

/// Whether a consumer may go on from the answer. It names its partitions, whereas Kafka's tools ask for all offsets of a group.
///
/// Java's admin client may name partitions too, because it cannot follow: it calls only coordinators whose ids it has from Metadata.
/// Java's consumer differs from it by asking for stable offsets whenever it can.
pub(super) fn resumes_group(request: &OffsetFetchRequest, version: i16, client_id: &str, is_java: bool) -> bool {
    let names_partitions = request.topics.as_ref().is_some_and(|topics| !topics.is_empty())
        || request.groups.iter().any(|group| group.topics.as_ref().is_some_and(|topics| !topics.is_empty()));
    let is_java_admin = (is_java && version >= STABLE_SINCE) || client_id.starts_with("adminclient-");
    request.require_stable || (names_partitions && !is_java_admin)
}

/// Whether this may be the admin client that asks how far the state has to be read.
pub(super) fn is_admin(client_id: &str) -> bool {
    client_id.ends_with("-admin")
        || ["connector-adminclient-", "connector-worker-adminclient-"].iter().any(|it| client_id.starts_with(it))
}

/// Whether every topic of the link that this client uses holds state, whatever its name and configs.
///
/// Global tables and the admin client count only if the link has their application's group. Any other application stays in this
/// cluster, where it has other topics too.
pub(super) fn reads_only_state(link: &Link, client_id: &str) -> bool {
    let of_global_tables = client_id.strip_suffix("-global-consumer").map(|id| application_id(id).unwrap_or(id));
    // The ids of tools can end like this too, so only the default one counts.
    let of_admin = || client_id.strip_suffix("-admin").and_then(application_id);
    client_id.ends_with("-restore-consumer")
        || of_global_tables.or_else(of_admin).is_some_and(|group| link.terms.groups.matches(group))
}

/// By default, the `client.id` of Streams is its `application.id`, which names its group, and a UUID.
fn application_id(client_id: &str) -> Option<&str> {
    let (application, process) = client_id.split_at_checked(client_id.len().checked_sub(Hyphenated::LENGTH)?)?;
    application.strip_suffix('-').filter(|_| Uuid::try_parse(process).is_ok())
}

/// The topics with state whose ends the request asks for, as a [`super::Subject`] has them.
pub(super) fn ends_asked_for(
    image: &MetadataImage,
    client_id: &str,
    request: &ListOffsetsRequest,
) -> Vec<(String, Uuid)> {
    let is_compacted =
        |name: &str| image.topics.by_name(name).is_some_and(|it| image.topic_config(it.id).compaction.is_some());
    let has_state = |name: &str| {
        image.links.iter().any(|link| link.terms.selects_topic(name) && reads_only_state(link, client_id))
            || (is_admin(client_id) && (name.ends_with("-changelog") || is_compacted(name)))
    };
    let asked = request.topics.iter().filter(|topic| topic.partitions.iter().any(|it| it.timestamp == LATEST));
    let with_state = asked.filter(|topic| has_state(&topic.name));
    with_state.map(|topic| (topic.name.clone(), Uuid::nil())).collect()
}

/// The response that makes a client look up the leaders again.
pub(super) fn refuse_ends(request: ListOffsetsRequest) -> ListOffsetsResponse {
    let error_code = KafkaError::NotLeaderOrFollower.code();
    let topics = request.topics.into_iter().map(|topic| {
        let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
        let partitions = indexes.map(|partition_index| ListOffsetsPartitionResponse {
            partition_index,
            error_code,
            ..Default::default()
        });
        ListOffsetsTopicResponse { partitions: partitions.collect(), name: topic.name }
    });
    ListOffsetsResponse { topics: topics.collect(), ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka::messages::{OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics};
    use protocol::metadata::links::{Patterns, Terms};

    /// A request in the format before version 8, and one in the later format.
    fn offset_fetches(names_partitions: bool) -> [OffsetFetchRequest; 2] {
        let topics = names_partitions.then(|| vec![OffsetFetchRequestTopics::default()]);
        let groups = vec![OffsetFetchRequestGroup { topics, ..Default::default() }];
        let topics = names_partitions.then(|| vec![OffsetFetchRequestTopic::default()]);
        [OffsetFetchRequest { topics, ..Default::default() }, OffsetFetchRequest { groups, ..Default::default() }]
    }

    #[test]
    fn a_consumer_resumes_from_the_offsets_that_it_names_even_if_they_need_not_be_stable() {
        for request in offset_fetches(true) {
            for client_id in ["rdkafka", "", "ops-admin"] {
                assert!(resumes_group(&request, STABLE_SINCE, client_id, false), "{client_id}");
            }
            assert!(resumes_group(&request, STABLE_SINCE - 1, "consumer-1", true), "it cannot ask for stable ones");
            assert!(!resumes_group(&request, STABLE_SINCE - 1, "adminclient-1", true));
            assert!(!resumes_group(&request, STABLE_SINCE, "lag-monitor", true), "an admin client, whatever its id");
            let stable = OffsetFetchRequest { require_stable: true, ..request };
            assert!(resumes_group(&stable, STABLE_SINCE, "consumer-1", true));
        }
        for request in offset_fetches(false) {
            assert!(!resumes_group(&request, STABLE_SINCE, "rdkafka", false), "a tool sees the offsets of the mirror");
        }
    }

    #[test]
    fn streams_reads_global_tables_and_source_changelogs_where_its_group_is() {
        let terms = Terms { groups: Patterns(vec!["shop".to_owned()]), ..Terms::default() };
        let (link, process) = (Link { terms, ..Link::default() }, Uuid::from_u128(7));
        for client in ["global-consumer", "admin"] {
            assert!(reads_only_state(&link, &format!("shop-{process}-{client}")), "{client}");
            assert!(!reads_only_state(&link, &format!("local-{process}-{client}")), "{client}");
        }
        assert!(reads_only_state(&link, "shop-global-consumer"));
        assert!(reads_only_state(&link, "any-StateUpdater-1-restore-consumer"));
        for other in ["shop-admin".to_owned(), format!("shop-{process}"), format!("{}a-admin", "é".repeat(30))] {
            assert!(!reads_only_state(&link, &other), "{other}");
        }
    }
}
