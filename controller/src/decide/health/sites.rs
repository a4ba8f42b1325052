//! Findings about data centres that are lost, and about partitions that go on with a degraded rule.

use super::finding::{Finding, Kind};
use crate::decide::limits::HEALTH_NAMED_MAX;
use crate::decide::text::{broker_list, counted, some_of};
use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{DataCentreLost, LossCause};
use protocol::metadata::topics::Topic;
use transport::tls::date;

/// The partitions whose rule is degraded.
#[derive(Debug, Clone, Default)]
pub(super) struct Exposure {
    partitions: usize,
    topics: usize,
    names: Vec<String>,
    /// When the first of them was degraded, ms since 1970.
    since_ms: Option<Millis>,
    /// Some of them ask for only one data centre.
    is_in_one_site: bool,
}

impl Exposure {
    pub(super) fn add(&mut self, topic: &Topic) {
        let before = self.partitions;
        for limits in topic.partitions.iter().filter_map(|partition| partition.protection.degraded) {
            self.partitions += 1;
            self.since_ms = Some(self.since_ms.map_or(limits.since_ms, |since| since.min(limits.since_ms)));
            self.is_in_one_site |= limits.min_dcs == 1;
        }
        if self.partitions > before {
            self.topics += 1;
            self.names.extend((self.topics <= HEALTH_NAMED_MAX).then(|| topic.name.clone()));
        }
    }
}

pub(super) fn findings(image: &MetadataImage, exposure: &Exposure, found: &mut Vec<Finding>) {
    found.extend(image.cluster.lost_dcs.iter().filter_map(|loss| lost(image, loss)));
    found.extend(degraded(exposure));
}

fn time(ms: Millis) -> String {
    date(i64::try_from(ms / 1_000).unwrap_or(i64::MAX))
}

fn lost(image: &MetadataImage, loss: &DataCentreLost) -> Option<Finding> {
    let brokers: Vec<_> = image.brokers.iter().filter(|b| loss.dc.contains(&b.locality)).map(|b| b.id).collect();
    let (list, since) = (broker_list(&brokers), time(loss.at_ms));
    let (state, why, next) = match loss.cause {
        // The finding about its only broker says it all.
        LossCause::Down if brokers.len() == 1 => return None,
        LossCause::Down if brokers.iter().all(|id| image.topics.replica_count_on(*id) == 0) => (
            "is down",
            format!("none of its brokers ({list}) has been active since {since}"),
            "its brokers have no replicas; if it is gone for good, `seawall broker remove` each of them",
        ),
        LossCause::Down => (
            "is down",
            format!("none of its brokers ({list}) has been active since {since}"),
            "start its brokers; if it is gone for good, add brokers elsewhere and `seawall broker drain` each old one",
        ),
        LossCause::CutOff => (
            "is cut off",
            format!(
                "its brokers ({list}) reach the controllers, but lost their link to another data centre at {since}"
            ),
            "repair the link between the data centres; it is taken back once the link has been stable",
        ),
        LossCause::Failover => (
            "was declared lost",
            format!("`seawall dc failover` was run at {since}"),
            "bring its nodes back; it counts again as soon as one of its brokers is active",
        ),
    };
    Some(Finding {
        why,
        cost: "partitions go on without their replicas there, where their rule and `dc.loss.policy` allow it"
            .to_owned(),
        next: next.to_owned(),
        nodes: brokers.iter().map(|id| format!("broker {id}")).collect(),
        ..Finding::new(Kind::DataCentreLost, format!("data centre {} {state}", loss.dc))
    })
}

fn degraded(exposure: &Exposure) -> Option<Finding> {
    let since = time(exposure.since_ms?);
    let (partitions, topics) = (counted(exposure.partitions, "partition"), some_of(&exposure.names, exposure.topics));
    let (cost, next_loss) = match exposure.is_in_one_site {
        true => ("may be in one data centre only", "if that data centre is lost too, so are those records"),
        false => ("have fewer copies than the full rule asks for", "writes may stop, or the rule is degraded further"),
    };
    Some(Finding {
        why: "the full durability rule needs replicas in a data centre that is away, or still catching up".to_owned(),
        cost: format!("records acknowledged since {since} {cost}"),
        next_loss: next_loss.to_owned(),
        next: "bring those replicas back, and the full rule returns by itself; to stop writes instead, \
               `seawall config set dc.loss.policy=block`"
            .to_owned(),
        ..Finding::new(Kind::PartitionsDegraded, format!("the rule is degraded for {partitions} of {topics}"))
    })
}
