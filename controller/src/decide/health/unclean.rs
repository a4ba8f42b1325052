//! The findings about recent unclean or unconfirmed elections. Some happen without an operator, and nobody should miss that records may be
//! lost.

use super::finding::{Finding, Kind};
use crate::decide::events::ELECTION_MARKED;
use crate::decide::limits::{HEALTH_NAMED_MAX, UNCLEAN_SHOWN_MS};
use crate::decide::text::{counted, some_of};
use protocol::ids::Millis;
use protocol::metadata::configs::cut_order::{CutOrder, LOST_SCHEMAS};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::TRANSACTIONS_TOPIC;
use protocol::metadata::topics::Topic;
use std::collections::BTreeSet;

/// What a loss of records in some topics means for connectors and registries. It continues the cost of a finding.
fn cost_for_applications(image: &MetadataImage, has_lost: impl Fn(&Topic) -> bool) -> String {
    let topics = || image.topics.iter().filter(|topic| topic.is_live() && !topic.is_written_by_brokers());
    let mut offsets = topics().filter(|topic| image.cut_order(topic) == CutOrder::Before);
    let named: Vec<_> = offsets.by_ref().take(HEALTH_NAMED_MAX).map(|topic| topic.name.clone()).collect();
    let connectors = (!named.is_empty() && topics().any(&has_lost)).then(|| {
        let names = some_of(&named, named.len() + offsets.count());
        format!("; source connectors do not send lost records again until their offsets in {names} are reset, and repeat records if those are lost")
    });
    let lost: Vec<_> = image.schema_topics().filter(|topic| has_lost(topic)).map(|topic| topic.name.as_str()).collect();
    let schemas = (!lost.is_empty()).then(|| format!("; in {}, {LOST_SCHEMAS}", lost.join(" and ")));
    connectors.into_iter().chain(schemas).collect()
}

pub(super) fn finding(image: &MetadataImage, wall_ms: Millis) -> Option<Finding> {
    let recent = || image.topics.unclean_elections().filter(|e| wall_ms.saturating_sub(e.at_ms) < UNCLEAN_SHOWN_MS);
    let topics: BTreeSet<_> = recent().map(|e| e.topic).collect();
    let mut recent = recent().filter_map(|e| Some((image.topics.get(e.topic).filter(|t| t.is_live())?, e)));
    let named: Vec<_> = recent.by_ref().take(HEALTH_NAMED_MAX).collect();
    let count = named.len() + recent.count();
    let (topic, first) = named.first()?;
    let ends: Vec<_> =
        named.iter().map(|(t, e)| format!("{}/{} at offset {}", t.name, e.partition, e.log_end)).collect();
    Some(Finding {
        why: format!(
            "no replica was known to have every committed record, so these logs went on: {}",
            some_of(&ends, count)
        ),
        cost: "records that were acknowledged at or above these offsets may be lost, and transactions that were open there \
               may be aborted; health reports those, and below metadata.version 9 leaders log each as \
               \"aborted a transaction whose outcome is unknown\"".to_owned()
            + &cost_for_applications(image, |topic| topics.contains(&topic.id)),
        next: format!(
            "tell the topics' owners; `seawall explain partition {}/{}` says when",
            topic.name, first.partition
        ),
        ..Finding::new(
            Kind::UncleanElection,
            format!("{} had an unclean election in the last day", counted(count, "partition")),
        )
    })
}

/// If no replica ever returns with more records, nothing else shows that such an election may have lost some.
pub(super) fn unconfirmed(image: &MetadataImage, wall_ms: Millis) -> Option<Finding> {
    let recent =
        || image.events.of_kind(ELECTION_MARKED).filter(|e| wall_ms.saturating_sub(e.last_ms) < UNCLEAN_SHOWN_MS);
    let count = usize::try_from(recent().map(|event| event.count).sum::<u64>()).ok().filter(|count| *count > 0)?;
    let named: Vec<_> = recent().flat_map(|event| &event.subjects).take(HEALTH_NAMED_MAX).cloned().collect();
    // An event names only its first few partitions.
    let names_all = recent().all(|event| event.count <= event.subjects.len() as u64);
    let topics: BTreeSet<_> =
        recent().flat_map(|event| &event.subjects).filter_map(|it| it.split('/').next()).collect();
    let has_lost = |topic: &Topic| {
        topics.contains(topic.name.as_str()) || (!names_all && !image.outline(topic.id).unclean.is_empty())
    };
    let may_fence =
        image.cluster.lineage().next().is_some() && image.topics.by_name(TRANSACTIONS_TOPIC).is_some_and(has_lost);
    let producers =
        if may_fence { "; after a recovery, also restart the transactional producers that were fenced" } else { "" };
    Some(Finding {
        why: format!("the leader had restarted, and no other replica could confirm its log: {}", some_of(&named, count)),
        cost: "if a broker was restored from a snapshot, records that were acknowledged after the snapshot may be missing".to_owned()
            + &cost_for_applications(image, has_lost),
        next: "nothing, unless one was; then start the other brokers, which report the records that they have to set aside".to_owned() + producers,
        ..Finding::new(Kind::UnconfirmedElection, format!("{} in the last day", counted(count, "unconfirmed election")))
    })
}
