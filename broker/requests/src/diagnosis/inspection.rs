//! The state of the cluster by this broker's image and a survey. Without controllers the image no longer changes, so it
//! still shows dead brokers as leaders and members of ISRs; the survey corrects that.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::ids::BrokerId;
use protocol::metadata::brokers::{Broker, BrokerState};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1::{BrokerDescription, DescribeClusterResponse};
use protocol::rpc::pb::diagnosis::v1::{Contact, InspectResponse, InspectedBroker, Partitions};
use std::collections::BTreeSet;

use crate::limits::INSPECTION_NAMED_MAX;
use crate::scout::{Survey, lease_state};
use broker_replica::lease::Now;

/// Scans all partitions. `listener` is the name of the one that the caller uses.
pub fn inspect(
    image: &MetadataImage,
    me: BrokerId,
    now: Now,
    survey: &Survey,
    listener: Option<&str>,
) -> InspectResponse {
    let inspected = |broker: &Broker| {
        let own = (broker.id == me).then(|| (Contact::Answers, Some(lease_state(now))));
        let (contact, lease) = own.or_else(|| survey.brokers.get(&broker.id).copied())?;
        let (client, locality) = (broker.endpoint(listener).map(Into::into), broker.locality.to_string());
        Some(InspectedBroker { id: broker.id.0, client, locality, contact: contact.into(), lease })
    };
    let brokers: Vec<_> = image.brokers.iter().filter_map(inspected).collect();
    // A broker that has restarted answers, but cannot register. It has no lease and no grace time.
    let serves = |b: &&InspectedBroker| b.contact() == Contact::Answers && b.lease.is_none_or(|l| l.serves_for_ms > 0);
    let serving: BTreeSet<_> = brokers.iter().filter(serves).map(|broker| BrokerId(broker.id)).collect();
    let Problems { without_leader, without_follower, under_replicated } = problems(image, &serving);
    let cluster = DescribeClusterResponse {
        cluster: Some(convert::cluster_ref(image.cluster.cluster_id, image.cluster.incarnation)),
        batch_no: image.batch_no.0,
        metadata_version: image.cluster.metadata_version.into(),
        brokers: image.brokers.iter().map(|broker| described(image, broker, &brokers)).collect(),
        topics: count(image.topics.iter().filter(|topic| topic.is_live()).count()),
        partitions: count(image.topics.partition_count()),
        offline_partitions: without_leader.count,
        under_min_isr: without_leader.count + without_follower.count,
        under_replicated,
        ..Default::default()
    };
    let without_lease_ms = (now.lease.valid_until > 0).then(|| now.at.saturating_sub(now.lease.valid_until));
    InspectResponse {
        broker_id: me.0,
        cluster: Some(cluster),
        quorum: survey.quorum.clone(),
        controllers: survey.controllers.clone(),
        brokers,
        reaches_active_controller: survey.has_active_controller || lease_state(now).has_lease,
        without_lease_ms: convert::known_or_minus_one(without_lease_ms),
        election_ms: survey.election_ms,
        without_leader: Some(without_leader),
        without_follower: Some(without_follower),
    }
}

#[derive(Debug, Default)]
struct Problems {
    without_leader: Partitions,
    without_follower: Partitions,
    under_replicated: u32,
}

fn problems(image: &MetadataImage, serving: &BTreeSet<BrokerId>) -> Problems {
    let mut found = Problems::default();
    for topic in image.topics.iter().filter(|topic| topic.is_live()) {
        let configured = image.configured_rule(topic);
        for (number, partition) in topic.partitions.iter().enumerate() {
            let is_missing = |b: &BrokerId| !partition.isr.contains(b) || !serving.contains(b);
            let lacks_one = partition.replicas.iter().filter(|b| !partition.adding.contains(b)).any(is_missing);
            found.under_replicated += u32::from(lacks_one);
            let rule = configured.for_factor(topic.factor_of(partition)).with(partition.protection);
            // Only a controller can take a broker out of the ISR, so one that is gone holds up every write.
            let list = if !partition.leader.is_some_and(|leader| serving.contains(&leader)) {
                &mut found.without_leader
            } else if partition.isr.iter().any(is_missing) || !rule.holds(image, &partition.isr) {
                &mut found.without_follower
            } else {
                continue;
            };
            list.count += 1;
            if list.names.len() < INSPECTION_NAMED_MAX {
                list.names.push(format!("{}/{number}", topic.name));
            }
        }
    }
    found
}

fn described(image: &MetadataImage, broker: &Broker, inspected: &[InspectedBroker]) -> BrokerDescription {
    let found = inspected.iter().find(|inspected| inspected.id == broker.id.0);
    let state = match (broker.state, found) {
        (BrokerState::Fenced, _) => "fenced",
        (_, Some(found)) if found.contact() != Contact::Answers => "unreachable",
        (_, Some(found)) if found.lease.is_some_and(|lease| lease.serves_for_ms == 0) => "not-serving",
        (BrokerState::ShuttingDown, _) => "shutting-down",
        (BrokerState::Active, _) => "active",
    };
    BrokerDescription {
        id: broker.id.0,
        epoch: broker.epoch.0,
        state: state.to_owned(),
        client: Some((&broker.client).into()),
        internal: Some((&broker.internal).into()),
        locality: broker.locality.to_string(),
        leaders: count(image.topics.led_count(broker.id)),
        replicas: count(image.topics.replica_count_on(broker.id)),
        last_contact_ms: -1,
        incarnation: convert::uuid_bytes(broker.process_id),
        ..Default::default()
    }
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::image;
    use broker_replica::lease::Lease;
    use protocol::rpc::pb::diagnosis::v1::PingResponse;

    /// Broker 1 leads t10/0, which broker 2 follows, and t10/2. Broker 2 leads t10/1.
    fn as_broker_1(at: u64, other: (Contact, Option<PingResponse>)) -> InspectResponse {
        let now = Now { at, lease: Lease { valid_from: 0, valid_until: 1_000, grace_until: 61_000 } };
        let survey = Survey { brokers: [(BrokerId(2), other)].into(), ..Survey::default() };
        inspect(&image(), BrokerId(1), now, &survey, None)
    }

    fn blocked(answer: &InspectResponse) -> [String; 2] {
        [&answer.without_leader, &answer.without_follower].map(|list| list.clone().unwrap_or_default().names.join(" "))
    }

    #[test]
    fn a_broker_that_is_gone_stops_what_it_leads_and_what_it_follows() {
        let restarted = (Contact::Answers, Some(PingResponse::default()));
        for (other, state) in [((Contact::Silent, None), "unreachable"), (restarted, "not-serving")] {
            let answer = as_broker_1(6_000, other);
            assert_eq!(blocked(&answer), ["t10/1", "t10/0"]);
            assert_eq!((answer.without_lease_ms, answer.reaches_active_controller), (5_000, false));
            let cluster = answer.cluster.expect("it has metadata");
            assert_eq!((cluster.offline_partitions, cluster.under_min_isr, cluster.under_replicated), (1, 2, 2));
            assert_eq!(cluster.brokers[1].state, state);
        }
    }

    #[test]
    fn everything_can_be_written_while_all_brokers_are_within_their_grace_time() {
        let serving = (Contact::Answers, Some(PingResponse { has_lease: false, serves_for_ms: 50_000 }));
        let answer = as_broker_1(6_000, serving);
        assert_eq!(blocked(&answer), ["", ""]);
        assert_eq!(answer.brokers[0].lease.map(|lease| lease.serves_for_ms), Some(55_000));
        assert_eq!(blocked(&as_broker_1(6_000, (Contact::Answers, None))), ["", ""], "an older build counts as well");
        assert_eq!(blocked(&as_broker_1(61_000, serving)), ["t10/0 t10/2", ""]);
    }
}
