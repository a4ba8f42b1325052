//! Gives every partition of the backup its end in a new cut.
//!
//! Invariant: a topic is marked inexact unless each of its partitions has an end of this cut, or, in a mirror, of its link's last cut.
//! A mirror's own high watermarks would tear the other cluster's transactions.

use archive::State;
use protocol::ids::{TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::LinkState;
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::archive::v1::Position;
use protocol::rpc::pb::cuts::v1::{Cut, Inexact, PartitionEnd, TopicEnds};
use protocol::rpc::pb::links::v1::DescribeLinksResponse;
use std::collections::{BTreeMap, BTreeSet};

use crate::entry::Entry;

pub(crate) type Entries = BTreeMap<TopicPartition, Entry>;

/// The last cut of each link, by the names of its topics. None: the links' coordinator has not answered.
type LinkCuts<'a> = Option<BTreeMap<(&'a str, u32), Position>>;

/// The topics whose records come from another cluster. A fenced owner still has only its own.
pub(crate) fn mirrors(image: &MetadataImage) -> BTreeSet<TopicId> {
    let copying = image.links.iter().filter(|link| link.state.copies() || link.state == LinkState::Stopping);
    let linked = image.links.iter().flat_map(|link| image.links.topics_of(link.id));
    let unrewound = linked.filter(|id| image.topics.get(*id).is_some_and(|topic| awaits_rewind(image, topic)));
    copying.flat_map(|link| image.links.topics_of(link.id)).chain(unrewound).collect()
}

/// Whether a failover has left a partition for later. It may still have records beyond the link's cut.
fn awaits_rewind(image: &MetadataImage, topic: &Topic) -> bool {
    image.outline(topic.id).first_waiting.is_some()
}

fn covered(image: &MetadataImage) -> impl Iterator<Item = &Topic> {
    image.topics.iter().filter(|topic| topic.is_live() && image.is_backed_up(topic))
}

/// Whether the cut has the topics of this image, and no other partitions. If they change during a cut, it may be of the newest image.
pub(crate) fn is_of(cut: &Cut, image: &MetadataImage) -> bool {
    let fits = |ends: &TopicEnds| {
        let topic = topic_id(&ends.topic_id).ok().and_then(|id| image.topics.get(id));
        topic.is_some_and(|topic| {
            let has = |end: &PartitionEnd| (end.partition as usize) < topic.partitions.len();
            topic.is_live() && image.is_backed_up(topic) && ends.partitions.iter().all(has)
        })
    };
    cut.topics.len() == covered(image).count() && cut.topics.iter().all(fits)
}

/// Removes the partitions that the image lacks. Returns whether one of them was of a topic that it has, which only a full cut can say.
pub(crate) fn forget_absent(entries: &mut Entries, image: &MetadataImage) -> bool {
    let mut has_shrunk = false;
    entries.retain(|at, _| {
        let Some(topic) = image.topics.get(at.topic).filter(|topic| image.is_backed_up(topic)) else { return false };
        let exists = (at.partition as usize) < topic.partitions.len();
        has_shrunk |= !exists;
        exists
    });
    has_shrunk
}

/// Narrows down where a cut is inexact for lack of a hold: in the groups, and in the topics that a transaction has touched since the cut
/// `before`. The others have the same transactions as in that cut, or none. Mirrors have only those of another cluster.
pub(crate) fn spare_plain_topics(cut: &mut Cut, before: &State, image: &MetadataImage, mirrors: &BTreeSet<TopicId>) {
    let Some(inexact) = cut.inexact.as_mut().filter(|_| cut.lacks_only_hold) else { return };
    let earlier = before.head().inexact.clone().unwrap_or_default();
    let is_same_history = before.head().author.is_some_and(|author| author.incarnation == image.cluster.incarnation);
    let were_inexact: BTreeSet<_> = earlier.topic_ids.iter().collect();
    let is_plain = |ends: &TopicEnds| {
        let Ok(topic) = topic_id(&ends.topic_id) else { return false };
        let was_live = before.topic(topic).is_some_and(|known| known.last_live_cut.is_none());
        let was_exact = was_live && is_same_history && !earlier.everything && !were_inexact.contains(&ends.topic_id);
        let has_no_new_transaction = |end: &PartitionEnd| {
            let exact_to = lasting_end(before, image, TopicPartition { topic, partition: end.partition });
            end.plain_from.is_some_and(|from| from <= end.log_start || (was_exact && Some(from) <= exact_to))
        };
        mirrors.contains(&topic) || ends.partitions.iter().all(has_no_new_transaction)
    };
    inexact.topic_ids.extend(cut.topics.iter().filter(|ends| !is_plain(ends)).map(|ends| ends.topic_id.clone()));
    inexact.topic_ids.sort_unstable();
    inexact.topic_ids.dedup();
    (inexact.everything, inexact.groups) = (false, true);
}

/// Where a partition ended in a cut, unless its log may have lost records since.
fn lasting_end(cut: &State, image: &MetadataImage, at: TopicPartition) -> Option<u64> {
    let end = cut.row(at).filter(|row| row.rewinds == image.links.foreign_log(at).rewinds())?.end?;
    (image.topics.partition(at)?.unclean_epoch.map(|epoch| epoch.0) <= end.epoch).then_some(end.offset)
}

/// Takes the ends of a cut, given the mirrors before and after it. Returns where it is inexact.
pub(crate) fn take_ends(
    entries: &mut Entries,
    image: &MetadataImage,
    cut: &Cut,
    (before, after): (&BTreeSet<TopicId>, &BTreeSet<TopicId>),
    links: Option<&DescribeLinksResponse>,
) -> Option<Inexact> {
    let topics = cut.topics.iter().filter_map(|ends| Some((topic_id(&ends.topic_id).ok()?, &ends.partitions)));
    let ends: BTreeMap<TopicId, &Vec<PartitionEnd>> = topics.collect();
    let link_cuts = links.map(link_cuts);
    entries.values_mut().for_each(|entry| entry.end_epoch = None);
    let mut inexact = cut.inexact.clone();
    let named: BTreeSet<_> = inexact.iter().flat_map(|inexact| inexact.topic_ids.iter().cloned()).collect();
    for topic in covered(image) {
        let is_mirror = before.contains(&topic.id);
        let ends = ends.get(&topic.id).map_or(&[][..], |ends| ends.as_slice());
        let mut doubt = take_topic(entries, image, (topic, is_mirror), ends, &link_cuts);
        if is_mirror != after.contains(&topic.id) {
            doubt = Some(format!("the owner of topic {} has changed during the cut", topic.name));
        }
        let id = topic_id_bytes(topic.id);
        if let Some(reason) = doubt.filter(|_| !named.contains(&id)) {
            inexact.get_or_insert_with(|| Inexact { reason, ..Inexact::default() }).topic_ids.push(id);
        }
    }
    inexact
}

/// The age of the oldest cut of a link at which backed-up topics end.
pub(crate) fn link_lag_ms(image: &MetadataImage, links: &DescribeLinksResponse) -> u64 {
    let is_mirrored = |name: &str| {
        let topic = image.topics.by_name(name).filter(|topic| image.is_backed_up(topic));
        topic.and_then(|topic| image.links.of_topic(topic.id)).is_some_and(|link| link.state.copies())
    };
    let copying = links.links.iter().filter(|link| link.topic_status.iter().any(|topic| is_mirrored(&topic.name)));
    // A coordinator of release 0.3 gives only the RPO.
    copying.filter_map(|link| link.cut_age_ms.or(link.rpo_ms)).max().unwrap_or(0)
}

fn link_cuts(links: &DescribeLinksResponse) -> BTreeMap<(&str, u32), Position> {
    let mut cuts = BTreeMap::new();
    // An owner shows what its mirror has confirmed, which has no epochs. In release 0.3, a former owner that resyncs still does.
    let states = [LinkState::Mirroring, LinkState::TakingOver, LinkState::Stopping].map(LinkState::name);
    let settled =
        links.links.iter().filter(|shown| shown.link.as_ref().is_none_or(|link| states.contains(&link.state.as_str())));
    for topic in settled.flat_map(|link| &link.topic_status) {
        for status in &topic.partitions {
            let end = status.cut.map(|offset| Position { offset, epoch: status.cut_epoch });
            cuts.extend(end.map(|end| ((topic.name.as_str(), status.partition), end)));
        }
    }
    cuts
}

/// Returns why the topic is inexact, if it is.
fn take_topic(
    entries: &mut Entries,
    image: &MetadataImage,
    (topic, is_mirror): (&Topic, bool),
    ends: &[PartitionEnd],
    link_cuts: &LinkCuts<'_>,
) -> Option<String> {
    let mut doubt = (is_mirror && awaits_rewind(image, topic))
        .then(|| format!("a failover has yet to rewind topic {}", topic.name));
    let is_owned = doubt.is_some() && image.links.of_topic(topic.id).is_some_and(|link| link.state.owns());
    let is_compacted = image.cleanup_policy(topic.id).1;
    // The cutter lists them in order, each once.
    let mut ends = ends.iter().peekable();
    for (partition, state) in (0..).zip(&image.outline(topic.id).partitions) {
        let at = TopicPartition { topic: topic.id, partition };
        let reported = ends.next_if(|end| end.partition == partition);
        let entry = entries.entry(at).or_insert_with(|| {
            let start = reported.map_or(0, |end| end.log_start);
            Entry::new(start, state.leader_epoch.0, state.rewinds)
        });
        entry.was_compacted |= is_compacted;
        let mut lacks = |what: &str| {
            doubt.get_or_insert_with(|| format!("partition {partition} of topic {} {what}", topic.name));
        };
        let Some(reported) = reported else {
            lacks("has no leader that answers");
            continue;
        };
        let mut end = Position { offset: reported.high_watermark, epoch: reported.last_epoch };
        if is_mirror && !is_owned {
            let Some(link_cuts) = link_cuts else {
                // It keeps its end. A copy that had passed the link's cut could not show that cut.
                lacks("is a mirror, and the coordinator of links has not answered");
                continue;
            };
            match link_cuts.get(&(topic.name.as_str(), partition)) {
                Some(cut) => end = *cut,
                None => lacks("is a mirror, and its link has no cut of it yet"),
            }
        }
        (entry.start, entry.end, entry.end_epoch) =
            (reported.log_start.min(end.offset), end, Some(reported.leader_epoch));
    }
    doubt
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::links::Link;
    use protocol::rpc::pb::links::v1::{LinkDescription, TopicStatus};

    #[test]
    fn a_cluster_that_has_just_become_the_owner_takes_no_ends_from_its_mirror() {
        let mut topic = TopicStatus { partitions: vec![Default::default()], ..Default::default() };
        topic.partitions[0].cut = Some(7);
        let ends = |state| {
            let link = Some((&Link { state, ..Link::default() }).into());
            let shown = LinkDescription { link, topic_status: vec![topic.clone()], ..Default::default() };
            link_cuts(&DescribeLinksResponse { links: vec![shown] }).len()
        };
        assert_eq!([LinkState::Stopping, LinkState::Owning, LinkState::Fenced].map(ends), [1, 0, 0]);
    }
}
