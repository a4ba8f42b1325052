//! The lag of the groups that this broker coordinates, as part of the Prometheus metrics page.
//!
//! Nothing is measured unless the page is scraped, and each scrape gets the measurement that the previous one
//! triggered. A partition's end offset comes from its leader. There is one line for each group and topic up to a limit,
//! and a count of the groups beyond it.

use futures_util::future::join_all;
use groups::{Request, Response};
use kafka::messages::{ListGroupsRequest, OffsetFetchRequestGroup, OffsetFetchResponseTopics};
use parking_lot::Mutex;
use protocol::ids::{BrokerId, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::data::v1::{ListOffsetsPartition, ListOffsetsRequest, ListedOffset};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use transport::channel::{Dialer, Traffic, data_client};
use transport::http::Render;
use transport::tls::ExpectedPeer;

use crate::limits::{
    GROUP_LAG_AGE_MS_MAX, GROUP_LAG_PARTITIONS_MAX, GROUP_LAG_PATIENCE_MS, GROUP_LAG_PAUSE_MS, GROUP_LAG_SERIES_MAX,
};
use crate::metrics::{GROUP_BEYOND_END, GROUP_COMMITTED, GROUP_LAG, GROUPS_UNMEASURED};
use broker_coordinators::Coordinators;
use broker_engine::partition::OffsetQuestion;
use broker_requests::groups::{client, list};
use broker_requests::limits::REQUEST_PARTITIONS_FREE;
use broker_requests::offsets::{OffsetQuery, StaleEnds, list_offsets};
use broker_requests::{Caller, Context};

/// The version of Kafka's request that names topics by id.
const BY_ID: i16 = 10;
/// Asks for the end of a partition, in our own protocol.
const LATEST: i64 = -1;

/// What is needed to measure.
pub(crate) struct LagMeter {
    pub(crate) me: BrokerId,
    pub(crate) coordinators: Coordinators,
    pub(crate) context: Context,
    pub(crate) dialer: Dialer,
}

/// The last measurement.
#[derive(Default)]
struct Page {
    is_wanted: Notify,
    measured: Mutex<Option<(Instant, String)>>,
}

impl Page {
    fn read(&self) -> String {
        self.is_wanted.notify_one();
        let age_max = Duration::from_millis(GROUP_LAG_AGE_MS_MAX);
        let measured = self.measured.lock();
        measured.as_ref().filter(|(at, _)| at.elapsed() <= age_max).map(|(_, text)| text.clone()).unwrap_or_default()
    }
}

/// Adds the lag of groups to a page of metrics. Measures until `stop`.
pub(crate) fn with_lag(render: Render, meter: LagMeter, stop: CancellationToken) -> Render {
    let page = Arc::new(Page::default());
    let measured = Arc::clone(&page);
    tokio::spawn(async move {
        let measure = async {
            loop {
                measured.is_wanted.notified().await;
                let text = meter.measure().await;
                *measured.measured.lock() = Some((Instant::now(), text));
                sleep(Duration::from_millis(GROUP_LAG_PAUSE_MS)).await;
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = measure => {}
        }
    });
    Arc::new(move || render() + &page.read())
}

/// What a group has committed in a topic.
#[derive(Debug)]
struct Committed {
    group: String,
    topic: String,
    offsets: Vec<(TopicPartition, u64)>,
}

impl Committed {
    fn read(group: &str, topic: OffsetFetchResponseTopics) -> Self {
        let id = TopicId(topic.topic_id);
        let offsets = topic.partitions.into_iter().filter_map(|partition| {
            let at = TopicPartition { topic: id, partition: u32::try_from(partition.partition_index).ok()? };
            Some((at, u64::try_from(partition.committed_offset).ok()?))
        });
        Self { group: group.to_owned(), topic: topic.name, offsets: offsets.collect() }
    }
}

impl LagMeter {
    async fn measure(&self) -> String {
        let (committed, unmeasured) = self.committed().await;
        let partitions = committed.iter().flat_map(|committed| &committed.offsets).map(|(at, _)| *at).collect();
        let ends = self.ends(partitions).await;
        let image = self.coordinators.images.load();
        let is_mirror = |topic: TopicId| image.links.of_topic(topic).is_some_and(|link| !link.state.owns());
        text(&committed, &ends, is_mirror, unmeasured)
    }

    /// The offsets that the groups have committed, and the number of groups left out because of the limits.
    async fn committed(&self) -> (Vec<Committed>, usize) {
        let client = client(&Caller::own(), BY_ID);
        let (groups, _) = list(&self.coordinators, &Caller::own(), BY_ID, &ListGroupsRequest::default()).await;
        let (mut found, mut partitions) = (Vec::<Committed>::new(), 0);
        for (measured, group) in groups.iter().enumerate() {
            let asked = OffsetFetchRequestGroup { group_id: group.group_id.clone(), ..Default::default() };
            let question = Request::FetchOffsets(asked, false);
            let answer = self.coordinators.ask(&group.group_id, client.clone(), question).await;
            // A group that has moved to another coordinator meanwhile is measured there.
            let Ok(Response::FetchOffsets(answer)) = answer else { continue };
            let of_group: Vec<_> =
                answer.topics.into_iter().map(|topic| Committed::read(&group.group_id, topic)).collect();
            partitions += of_group.iter().map(|committed| committed.offsets.len()).sum::<usize>();
            if found.len() + of_group.len() > GROUP_LAG_SERIES_MAX || partitions > GROUP_LAG_PARTITIONS_MAX {
                return (found, groups.len() - measured);
            }
            found.extend(of_group);
        }
        (found, 0)
    }

    /// The ends of partitions. Those whose leader does not answer are missing.
    async fn ends(&self, partitions: BTreeSet<TopicPartition>) -> BTreeMap<TopicPartition, u64> {
        let image = self.coordinators.images.load();
        let mut led = BTreeMap::<BrokerId, Vec<TopicPartition>>::new();
        for at in partitions {
            if let Some(leader) = image.topics.partition(at).and_then(|partition| partition.leader) {
                led.entry(leader).or_default().push(at);
            }
        }
        let image = &*image;
        let ask = |(leader, partitions)| async move {
            if leader == self.me {
                self.own_ends(partitions).await
            } else {
                self.ends_at(image, leader, partitions).await
            }
        };
        join_all(led.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    async fn own_ends(&self, partitions: Vec<TopicPartition>) -> Vec<(TopicPartition, u64)> {
        let query =
            |at: &TopicPartition| Ok(OffsetQuery { at: *at, question: OffsetQuestion::Latest, leader_epoch: None });
        let queries = partitions.iter().map(query).collect();
        let answers =
            list_offsets(&self.context, &Caller::own(), queries, StaleEnds::Accepted).await.unwrap_or_default();
        let ends = partitions.into_iter().zip(answers);
        ends.filter_map(|(at, answer)| Some((at, answer.outcome.ok().flatten()?.offset))).collect()
    }

    /// Asks another broker for end offsets, over a new connection, since a cached one would have to be kept alive.
    async fn ends_at(
        &self,
        image: &MetadataImage,
        leader: BrokerId,
        partitions: Vec<TopicPartition>,
    ) -> Vec<(TopicPartition, u64)> {
        let Some(broker) = image.brokers.get(leader) else { return Vec::new() };
        let ask = async {
            let connected = self.dialer.connect(&broker.internal, ExpectedPeer::Broker(leader), Traffic::Control);
            let mut client = data_client(connected.await.ok()?);
            let mut listed = Vec::with_capacity(partitions.len());
            for some in partitions.chunks(REQUEST_PARTITIONS_FREE) {
                let partition = |at: &TopicPartition| ListOffsetsPartition {
                    topic_id: topic_id_bytes(at.topic),
                    partition: at.partition,
                    timestamp_ms: LATEST,
                    leader_epoch: -1,
                };
                let partitions = some.iter().map(partition).collect();
                let request = ListOffsetsRequest { partitions, ..Default::default() };
                listed.extend(client.list_offsets(request).await.ok()?.into_inner().partitions);
            }
            Some(listed)
        };
        let listed = timeout(Duration::from_millis(GROUP_LAG_PATIENCE_MS), ask).await.ok().flatten();
        let end = |listed: ListedOffset| {
            let at = TopicPartition { topic: topic_id(&listed.topic_id).ok()?, partition: listed.partition };
            Some((at, u64::try_from(listed.offset).ok().filter(|_| listed.error.is_none())?))
        };
        listed.into_iter().flatten().filter_map(end).collect()
    }
}

/// The lines of the page. `ends` must have been read after `committed`, or a group that keeps up would seem to be beyond them.
fn text(
    committed: &[Committed],
    ends: &BTreeMap<TopicPartition, u64>,
    is_mirror: impl Fn(TopicId) -> bool,
    unmeasured: usize,
) -> String {
    let header = |name: &str| protocol::metrics::find(name).expect("every metric is in the table").header();
    let mut text = format!("{}{GROUPS_UNMEASURED} {unmeasured}\n", header(GROUPS_UNMEASURED));
    let mut gauge = |name: &str, value: &dyn Fn(&Committed) -> Option<u64>| {
        text.push_str(&header(name));
        for one in committed {
            // Skip the line if a partition's end is missing, because the sum would be too small.
            let Some(value) = value(one) else { continue };
            let (group, topic) = (escaped(&one.group), escaped(&one.topic));
            let _ = writeln!(text, "{name}{{group=\"{group}\",topic=\"{topic}\"}} {value}");
        }
    };
    gauge(GROUP_LAG, &|one| one.offsets.iter().map(|(at, offset)| Some(ends.get(at)?.saturating_sub(*offset))).sum());
    gauge(GROUP_COMMITTED, &|one| Some(one.offsets.iter().map(|(_, offset)| offset).sum()));
    // A mirror's visible end is held at a cut, so a correct offset can be beyond it.
    let is_beyond = |&(at, offset): &(TopicPartition, u64)| Some(offset > *ends.get(&at)? && !is_mirror(at.topic));
    gauge(GROUP_BEYOND_END, &|one| one.offsets.iter().map(|committed| is_beyond(committed).map(u64::from)).sum());
    text
}

/// A label's value as Prometheus reads it.
fn escaped(value: &str) -> String {
    value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::at;

    #[test]
    fn the_lag_of_a_group_is_the_sum_over_the_partitions_of_a_topic() {
        let one = |group: &str, topic: &str, offsets| Committed { group: group.into(), topic: topic.into(), offsets };
        let committed = [
            one("a\"b", "t", vec![(at(10, 0), 30), (at(10, 1), 5)]),
            one("c", "u", vec![(at(11, 0), 7), (at(11, 1), 7)]),
        ];
        let ends = [(at(10, 0), 40), (at(10, 1), 4), (at(11, 0), 100)].into();
        let page = text(&committed, &ends, |_| false, 3);
        let values: Vec<_> = page.lines().filter(|line| !line.starts_with('#')).collect();
        let expected = [
            "seawall_broker_groups_unmeasured 3",
            r#"seawall_broker_group_lag_records{group="a\"b",topic="t"} 10"#,
            r#"seawall_broker_group_committed_records{group="a\"b",topic="t"} 35"#,
            r#"seawall_broker_group_committed_records{group="c",topic="u"} 14"#,
            r#"seawall_broker_group_beyond_end_partitions{group="a\"b",topic="t"} 1"#,
        ];
        assert_eq!(values, expected, "one end of u is not known");
    }

    #[test]
    fn offsets_beyond_the_end_are_counted_except_in_a_mirror() {
        let offsets = vec![(at(10, 0), 39), (at(10, 1), 40), (at(10, 2), 41), (at(10, 3), 90)];
        let ends: BTreeMap<_, _> = offsets.iter().map(|(at, _)| (*at, 40_u64)).collect();
        let committed = [Committed { group: "g".into(), topic: "t".into(), offsets }];
        for (is_mirror, count) in [(false, 2), (true, 0)] {
            let page = text(&committed, &ends, |_| is_mirror, 0);
            assert!(page.contains(&format!("{GROUP_BEYOND_END}{{group=\"g\",topic=\"t\"}} {count}\n")), "{page}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_measurement_is_not_shown() {
        let page = Page::default();
        assert_eq!(page.read(), "");
        *page.measured.lock() = Some((Instant::now(), "new".to_owned()));
        assert_eq!(page.read(), "new");
        tokio::time::advance(Duration::from_millis(GROUP_LAG_AGE_MS_MAX + 1)).await;
        assert_eq!(page.read(), "");
    }
}
