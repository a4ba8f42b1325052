//! The finding about recent unclean elections. Some happen without an operator, and nobody should miss that records may be
//! lost.

use super::finding::{Finding, Kind};
use crate::decide::limits::{HEALTH_NAMED_MAX, UNCLEAN_SHOWN_MS};
use crate::decide::text::{counted, some_of};
use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;

pub(super) fn finding(image: &MetadataImage, wall_ms: Millis) -> Option<Finding> {
    let recent = image.topics.unclean_elections().filter(|e| wall_ms.saturating_sub(e.at_ms) < UNCLEAN_SHOWN_MS);
    let mut recent = recent.filter_map(|e| Some((image.topics.get(e.topic).filter(|t| t.is_live())?, e)));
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
               may be aborted; leaders log each as \"aborted a transaction whose outcome is unknown\"".to_owned(),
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
