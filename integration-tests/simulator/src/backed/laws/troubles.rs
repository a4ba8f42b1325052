//! A cut may be inexact, and a restore may be put off, only if something has troubled the cluster meanwhile.

use super::{BackupLaws, is_mirror};
use crate::laws::{Law, holds};
use crate::world::World;
use archive::State;
use protocol::ids::{BatchNo, BrokerId, Millis, TopicPartition};
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::cuts::v1::Inexact;
use std::collections::BTreeMap;

/// How long leaders and coordinators may take to settle after a trouble.
const SETTLES_IN_MS: Millis = 2_000;

#[derive(Debug, Default)]
pub(in crate::backed) struct Troubles {
    last_at: Millis,
    commits_stalled_until: BTreeMap<String, Millis>,
    replication_stalled_until: BTreeMap<TopicPartition, Millis>,
    /// The newest batch at the last look, not counting readings of the clock. A later one may still be on its way to a sound broker.
    batch_no: BatchNo,
    /// When the archivist last asked for a hold.
    pub(in crate::backed) held_at: Millis,
    /// When the newest cut was written, and the earliest time at which it may have begun.
    cut_at: [Millis; 2],
}

impl Troubles {
    /// The metadata has changed, a request has failed, or a hold has run out.
    pub(in crate::backed) fn note_if(&mut self, is_trouble: bool, now: Millis) {
        if is_trouble {
            self.last_at = now;
        }
    }

    /// Looks for a broker that cannot serve, and for a partition that lacks its leader or a replica.
    pub(in crate::backed) fn look(&mut self, world: &World) {
        let (image, now) = (&world.quorum.image, world.now);
        self.commits_stalled_until.clone_from(&world.commits_stalled_until);
        self.replication_stalled_until.clone_from(&world.replication_stalled_until);
        let due = std::mem::replace(&mut self.batch_no, world.quorum.last_change)..=image.batch_no;
        let all_serve = world.nodes.values().all(|node| {
            let process = node.process.as_ref().filter(|_| node.frozen_until <= now && node.full_until == 0);
            process.is_some_and(|it| it.lease_runs(now) && !it.full && due.contains(&it.shard().image().batch_no))
        });
        let mut partitions = image.topics.iter().filter(|it| it.is_live()).flat_map(|topic| topic.partitions.iter());
        self.note_if(!all_serve || partitions.any(|it| it.leader.is_none() || it.isr.len() < it.replicas.len()), now);
        self.look_for_retired(world);
    }

    /// A replica on a damaged disk gives up its role before the metadata shows that, and possibly long after the fault.
    pub(super) fn look_for_retired(&mut self, world: &World) {
        let has_retired = world.nodes.iter().any(|(id, node)| {
            let Some(process) = node.process.as_ref() else { return false };
            node.damaged.iter().any(|at| {
                let is_in_sync = world.quorum.image.topics.partition(*at).is_some_and(|it| it.isr.contains(id));
                is_in_sync && process.shard().partition(*at).is_some_and(|it| it.is_retired())
            })
        });
        self.note_if(has_retired, world.now);
    }

    pub(in crate::backed) fn any_since(&self, since: Millis) -> bool {
        since <= self.last_at + SETTLES_IN_MS
    }
}

/// Whether the cut lacks only what the coordinator of this partition decides, because that is loading.
fn awaits_load(inexact: &Inexact, topic: &str, partition: u32) -> bool {
    inexact.reason.contains(&format!("partition {partition} of {topic}: its coordinator is loading"))
        && !inexact.everything
        && (topic != OFFSETS_TOPIC || inexact.topic_ids.is_empty())
}

/// Whether the cut lacks only the topics of a commit that waits for its markers, and this is one of them.
fn awaits_own_marker(inexact: &Inexact, topic: &Topic) -> bool {
    let is_named =
        inexact.topic_ids.contains(&topic_id_bytes(topic.id)) || (inexact.groups && topic.name == OFFSETS_TOPIC);
    inexact.reason.contains("does not take the marker") && !inexact.everything && is_named
}

/// Whether the cut lacks only the topics of a commit that waits for its markers, and the leader of a partition of this topic is its
/// coordinator. That sends no marker until the partition has committed the decision.
fn awaits_decision(inexact: &Inexact, topic: &str, leader: Option<BrokerId>) -> bool {
    let is_coordinator =
        topic == TRANSACTIONS_TOPIC && leader.is_some_and(|id| inexact.reason.starts_with(&format!("broker {id}: ")));
    inexact.reason.contains("does not take the marker") && !inexact.everything && is_coordinator
}

impl BackupLaws {
    /// Mirrors and their groups also depend on the other cluster.
    pub(super) fn judge_inexactness(&mut self, state: &State, now: Millis) -> Result<(), String> {
        let (head, [written_at, begun_at]) = (state.head(), self.troubles.cut_at);
        let since = if head.was_queued { begun_at } else { written_at };
        self.troubles.cut_at = [now, since];
        let Some(inexact) = head.inexact.as_ref().filter(|_| !self.troubles.any_since(since)) else { return Ok(()) };
        // A coordinator loads only once its partition has committed a record. Decisions and markers have to be committed too.
        let is_stalled = self.troubles.replication_stalled_until.iter().any(|(at, until)| {
            let leader = self.image.topics.partition(*at).and_then(|it| it.leader);
            let is_cause = |topic: &Topic| {
                awaits_load(inexact, &topic.name, at.partition)
                    || awaits_decision(inexact, &topic.name, leader)
                    || awaits_own_marker(inexact, topic)
            };
            since <= until.saturating_add(SETTLES_IN_MS) && self.image.topics.get(at.topic).is_some_and(is_cause)
        });
        // The coordinator sends a lost marker again only once it has given up on the answer.
        let awaits_marker = |topic: &str| {
            inexact.reason.contains("does not take the marker")
                && self.troubles.commits_stalled_until.get(topic).is_some_and(|until| since <= until + SETTLES_IN_MS)
        };
        let has_cause =
            |id| is_mirror(&self.image, id) || self.image.topics.get(id).is_some_and(|it| awaits_marker(&it.name));
        let has_mirrors = self.image.topics.iter().any(|topic| is_mirror(&self.image, topic.id));
        let is_explained = !inexact.everything
            && (has_mirrors
                || if inexact.groups { awaits_marker(OFFSETS_TOPIC) } else { !inexact.topic_ids.is_empty() })
            && inexact.topic_ids.iter().all(|id| topic_id(id).is_ok_and(has_cause));
        let what = || {
            format!(
                "nothing has been amiss since {} ms, and cut {} has {inexact:?}",
                self.troubles.last_at, head.number
            )
        };
        holds(Law::CutsResume, is_explained || is_stalled, what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use archive::testing::Scribe;

    #[test]
    fn a_cut_that_began_long_after_the_last_trouble_has_to_be_exact() {
        let (mut scribe, mut laws) = (Scribe::new(false), BackupLaws::default());
        laws.troubles.note_if(true, 1_000);
        let verdicts = [3_000, 4_000, 5_000].map(|now| {
            scribe.inexact = Some(Inexact { groups: true, ..Inexact::default() });
            scribe.cut(false);
            laws.judge_inexactness(&scribe.state, now).is_ok()
        });
        assert_eq!(verdicts, [true, true, false]);
    }

    #[test]
    fn a_stalled_partition_explains_only_the_load_of_its_own_coordinator() {
        let reason = "broker 1: partition 0 of __consumer_offsets: its coordinator is loading".to_owned();
        let inexact = Inexact { groups: true, reason, ..Inexact::default() };
        assert!(awaits_load(&inexact, OFFSETS_TOPIC, 0));
        assert!(!awaits_load(&inexact, OFFSETS_TOPIC, 1) && !awaits_load(&inexact, "orders", 0));
        assert!(!awaits_load(&Inexact { everything: true, ..inexact }, OFFSETS_TOPIC, 0));
    }

    #[test]
    fn a_stalled_transaction_log_explains_only_the_missing_markers_of_its_leader() {
        let reason = "broker 2: a partition does not take the marker".to_owned();
        let (inexact, leader) = (Inexact { groups: true, reason, ..Inexact::default() }, Some(BrokerId(2)));
        assert!(awaits_decision(&inexact, TRANSACTIONS_TOPIC, leader));
        assert!(!awaits_decision(&inexact, TRANSACTIONS_TOPIC, Some(BrokerId(1))));
        assert!(!awaits_decision(&inexact, "orders", leader));
        let other = Inexact { reason: "broker 2: its coordinator has failed".to_owned(), ..inexact.clone() };
        assert!(!awaits_decision(&other, TRANSACTIONS_TOPIC, leader));
        assert!(!awaits_decision(&Inexact { everything: true, ..inexact }, TRANSACTIONS_TOPIC, leader));
    }

    #[test]
    fn a_lost_marker_explains_only_the_topics_of_its_commit_and_only_until_it_is_sent_again() {
        let is_excused = |topic: &str, until, everything| {
            let (mut scribe, mut laws) = (Scribe::new(false), BackupLaws::default());
            laws.troubles.cut_at = [9_000; 2];
            laws.troubles.commits_stalled_until.insert(topic.to_owned(), until);
            let reason = "a partition does not take the marker".to_owned();
            scribe.inexact = Some(Inexact { everything, groups: true, reason, ..Inexact::default() });
            scribe.cut(false);
            laws.judge_inexactness(&scribe.state, 10_000).is_ok()
        };
        assert!(is_excused(OFFSETS_TOPIC, 9_000, false));
        assert!(!is_excused(OFFSETS_TOPIC, 9_000, true));
        assert!(!is_excused(OFFSETS_TOPIC, 6_000, false));
        assert!(!is_excused("orders", 9_000, false));
    }
}
