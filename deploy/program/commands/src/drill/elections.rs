//! Adds new leaders to the timeline of a drill: the active controller, and those of the workload's partitions. It asks through each
//! controller separately, so that one that is silent does not delay the news.

use super::journal::Journal;
use super::workload::{OUTPUT, PREFIX};
use crate::limits::{DRILL_POLL_INTERVAL, DRILL_QUESTION_TIMEOUT};
use ::drill::EventKind;
use client::Admin;
use client::admin::wire;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// What is known about a cluster's leaders.
#[derive(Debug, Default)]
struct Leaders {
    controller: Option<u32>,
    /// The leader epoch and the leader of each partition, by the id of its topic and its number.
    partitions: BTreeMap<(Vec<u8>, u32), (u32, u32)>,
}

impl Leaders {
    fn learn_controller(&mut self, id: u32) -> Option<String> {
        self.controller.replace(id).filter(|before| *before != id).map(|_| format!("controller {id} is active"))
    }

    /// Takes in an answer, which may be outdated, and says what is new.
    fn learn_partitions(&mut self, topics: &[wire::TopicDescription]) -> Option<String> {
        let mut by_leader: BTreeMap<u32, Vec<String>> = BTreeMap::new();
        for topic in topics.iter().filter(|topic| topic.name.starts_with(PREFIX) && topic.name != OUTPUT) {
            for partition in &topic.partitions {
                let now = (partition.leader_epoch, partition.leader_id);
                let known = self.partitions.entry((topic.topic_id.clone().into(), partition.partition)).or_insert(now);
                if now.0 > known.0 && std::mem::replace(known, now).1 != now.1 {
                    by_leader.entry(now.1).or_default().push(format!("{}/{}", topic.name, partition.partition));
                }
            }
        }
        let clause = |(leader, partitions): (&u32, &Vec<String>)| match leader {
            0 => format!("no broker leads {}", partitions.join(", ")),
            _ => format!("broker {leader} leads {}", partitions.join(", ")),
        };
        (!by_leader.is_empty()).then(|| by_leader.iter().map(clause).collect::<Vec<_>>().join("; "))
    }
}

/// Never returns. `controllers` has an admin for each, in the order of their ids. `prefix` goes before each event.
pub(super) async fn watch(controllers: Vec<Admin>, prefix: String, journal: Journal) {
    let leaders = Mutex::new(Leaders::default());
    let note = |news: Option<String>| {
        news.into_iter().for_each(|news| journal.event(EventKind::Election, format!("{prefix}{news}")))
    };
    let (leaders, note) = (&leaders, &note);
    let follow = |(id, admin): (u32, Admin)| async move {
        loop {
            // A leader that was frozen or cut off still takes itself for one, but no majority has answered it lately.
            let is_active = |quorum: wire::DescribeQuorumResponse| {
                quorum.answered_by_leader
                    && quorum.leader_id == id
                    && u128::try_from(quorum.last_quorum_ack_ms)
                        .is_ok_and(|ms| ms <= DRILL_QUESTION_TIMEOUT.as_millis())
            };
            if admin.describe_quorum().await.is_ok_and(is_active) {
                note(leaders.lock().learn_controller(id));
                if let Ok(answer) = admin.describe_topics(&[], true).await {
                    note(leaders.lock().learn_partitions(&answer.topics));
                }
            }
            tokio::time::sleep(DRILL_POLL_INTERVAL).await;
        }
    };
    let _: Vec<()> = futures_util::future::join_all((1..).zip(controllers).map(follow)).await;
}
