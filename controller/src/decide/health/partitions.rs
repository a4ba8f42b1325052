//! Findings about partitions, moves and drains. They need a scan over all partitions, which is made once for each
//! image. Moves are judged for each verdict, because a broker can begin to hang without a change of the image.

use super::finding::{Finding, Kind};
use super::site_lag::SiteLag;
use super::sites::Exposure;
use crate::decide::limits::HEALTH_NAMED_MAX;
use crate::decide::membership::replaced_disks;
use crate::decide::membership::standing::Standing;
use crate::decide::replicas::{drain, moves};
use crate::decide::text::{counted, some_of};
use protocol::ids::BrokerId;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::topics::{Partition, Topic};
use protocol::rpc::pb::admin::v1 as wire;

/// How many partitions have some problem, and the names of the first few.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct PartitionSample {
    count: usize,
    names: Vec<String>,
}

impl PartitionSample {
    fn add(&mut self, name: impl FnOnce() -> String) {
        self.count += 1;
        if self.names.len() < HEALTH_NAMED_MAX {
            self.names.push(name());
        }
    }
}

/// What is wrong with the partitions of one image.
#[derive(Debug, Clone, Default)]
pub struct PartitionProblems {
    offline: PartitionSample,
    /// The replaced disks of the first offline partition.
    replaced_disks: Vec<String>,
    under_min_isr: PartitionSample,
    under_replicated: PartitionSample,
    /// How many of the under-replicated partitions would refuse `acks=all` if they lost another replica.
    at_the_limit: usize,
    pub(super) exposure: Exposure,
    pub(super) site_lag: SiteLag,
    draining: Vec<wire::Draining>,
    short_of_goals: Vec<Finding>,
    empty_leader_areas: Option<Finding>,
    deferred: Option<Finding>,
}

/// Whether a partition lacks an in-sync replica. A partition is not expected to have more replicas than there are
/// registered brokers.
pub(crate) fn is_under_replicated(topic: &Topic, partition: &Partition, brokers: usize) -> bool {
    // Replicas that a reassignment is adding do not count as missing (KIP-352).
    let missing = |b: &BrokerId| !partition.isr.contains(b) && !partition.adding.contains(b);
    // A restored topic may lack replicas that were on removed brokers.
    let placed = partition.replicas.len().saturating_sub(partition.adding.len());
    placed < brokers.min(topic.factor_of(partition).into()) || partition.replicas.iter().any(missing)
}

/// Checks every partition.
pub fn problems(image: &MetadataImage) -> PartitionProblems {
    let (mut found, brokers) = (PartitionProblems::default(), image.brokers.iter().count());
    for topic in image.topics.iter().filter(|t| t.is_live()) {
        found.exposure.add(topic);
        for (number, partition) in (0u32..).zip(topic.partitions.iter()) {
            let name = || format!("{}/{number}", topic.name);
            if partition.leader.is_none() {
                found.offline.add(name);
                if found.offline.count == 1 {
                    found.replaced_disks = replaced_disks::describe(image, topic.id, partition);
                }
            } else if !image.satisfies(topic, partition, &partition.isr) {
                found.under_min_isr.add(name);
                found.site_lag.add(image, topic, partition);
            } else if is_under_replicated(topic, partition, brokers) {
                found.under_replicated.add(name);
                found.at_the_limit += usize::from(is_at_the_limit(image, topic, partition));
            }
        }
    }
    found.draining = drain::describe(image);
    found.short_of_goals = super::goals::findings(image);
    found.empty_leader_areas = super::leader_areas::finding(image);
    found.deferred = super::deferred::finding(image);
    found
}

/// Whether the loss of some ISR member would break the durability rule.
fn is_at_the_limit(image: &MetadataImage, topic: &Topic, partition: &Partition) -> bool {
    partition.isr.iter().any(|lost| {
        let rest: Vec<_> = partition.isr.iter().copied().filter(|b| b != lost).collect();
        !image.satisfies(topic, partition, &rest)
    })
}

pub(super) fn findings(
    image: &MetadataImage,
    standing: &Standing,
    problems: &PartitionProblems,
    found: &mut Vec<Finding>,
) {
    let first = |named: &PartitionSample| named.names.first().cloned().unwrap_or_default();
    let explain = |named: &PartitionSample| format!("`seawall explain partition {}`", first(named));
    let about = |kind, named: &PartitionSample, why: &str| {
        let finding = Finding::new(kind, some_of(&named.names, named.count));
        (named.count > 0).then(|| Finding { why: why.to_owned(), next: explain(named), ..finding })
    };
    let why =
        [&["no leader: no active broker has every committed record".to_owned()][..], &problems.replaced_disks[..]];
    let offline = about(Kind::PartitionsOffline, &problems.offline, &why.concat().join("; "));
    found.extend(offline.map(|f| Finding { cost: "nothing can be written or read there".to_owned(), ..f }));
    let refusing =
        about(Kind::PartitionsUnderMinIsr, &problems.under_min_isr, "the ISR does not satisfy the durability rule");
    found.extend(refusing.map(|f| Finding { cost: "acks=all is refused there".to_owned(), ..f }));
    let next_loss = match problems.at_the_limit {
        0 => "all of them would still accept acks=all".to_owned(),
        count => format!("{count} of them would refuse acks=all"),
    };
    let missing =
        about(Kind::PartitionsUnderReplicated, &problems.under_replicated, "a replica is missing or not in sync");
    found.extend(missing.map(|f| Finding { cost: "their records have fewer copies".to_owned(), next_loss, ..f }));
    found.extend(stuck_moves(image, standing));
    found.extend(problems.draining.iter().map(|drain| drained(image, drain)));
    found.extend(problems.short_of_goals.iter().cloned());
    found.extend(problems.empty_leader_areas.clone());
    found.extend(problems.deferred.clone());
}

fn stuck_moves(image: &MetadataImage, standing: &Standing) -> Option<Finding> {
    let (mut stuck, mut waits_for) = (PartitionSample::default(), None);
    for (topic, number, state) in moves::moving(image) {
        if moves::is_stuck(image, standing, topic, state) {
            stuck.add(|| format!("{}/{number}", topic.name));
            waits_for = waits_for.or_else(|| Some(moves::waits_for(image, standing, topic, state)));
        }
    }
    let (first, waits_for) = stuck.names.first().zip(waits_for)?;
    let subject = match stuck.count {
        1 => "1 reassignment is".to_owned(),
        count => format!("{count} reassignments are"),
    };
    Some(Finding {
        why: format!("waits for {waits_for}"),
        next: format!("start or repair the brokers that it needs, or `seawall partition cancel {first}`"),
        ..Finding::new(Kind::ReassignmentsStuck, format!("{subject} stuck: {}", some_of(&stuck.names, stuck.count)))
    })
}

fn drained(image: &MetadataImage, drain: &wire::Draining) -> Finding {
    let is_down = image.brokers.get(BrokerId(drain.broker_id)).is_some_and(|broker| broker.is_fenced());
    let first = drain.blocked.first();
    let why = first.map(|wire::BlockedReplica { topic, partition, why }| {
        format!(
            "{} cannot move, such as that of {topic}/{partition}: {why}",
            counted(drain.blocked_total as usize, "replica")
        )
    });
    let (id, what) =
        (drain.broker_id, format!("is being drained, {} left", counted(drain.replicas as usize, "replica")));
    Finding {
        why: why.unwrap_or_else(|| "its config `placement` is `drain`".to_owned()),
        next: match (drain.replicas, first) {
            (0, _) if is_down => format!("`seawall broker remove {id}`, or `seawall broker undrain {id}`"),
            (0, _) => format!("`seawall broker shutdown {id}`, or `seawall broker undrain {id}`"),
            (_, None) => "`seawall partition status` shows how far it is".to_owned(),
            _ => "add a broker in that data centre, or `seawall broker undrain`".to_owned(),
        },
        ..Finding::of(Kind::BrokerDraining, &format!("broker {id}"), &what)
    }
}
