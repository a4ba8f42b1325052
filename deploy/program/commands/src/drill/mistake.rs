//! The drill `mistake`: somebody trims a partition and then deletes its topic, while the applications run. The topic is undeleted as
//! docs/operations/topics.md says, and a copy from the moment before is restored beside it, as docs/operations/undo-mistake.md says.
//!
//! A trimmed record counts as readable only if that copy has it at its old offset.

use super::read_back::{self, Mark};
use super::run::Run;
use super::testbed::Testbed;
use super::vault::{self, STORE};
use super::wait::{self, require};
use super::workload::Workload;
use crate::limits::{DRILL_CALM, DRILL_PATIENCE};
use crate::role::failed;
use ::drill::limits::RPO_SLACK;
use ::drill::{Ack, EventKind, predict};
use client::cli::{Failure, counted};
use client::limits::UNKNOWN_TOPIC_PATIENCE_MS;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

/// The mistake trims partition 0 of `topic`, up to the offset `before`.
struct Mistake<'a> {
    run: &'a Run,
    cluster: &'a Testbed<'a>,
    topic: String,
    before: u64,
}

/// The moment before the mistake.
struct Moment {
    /// For `--at`.
    text: String,
    /// On the drill's clock, as is `backed_up`.
    at: Duration,
    /// Up to when the backup was complete.
    backed_up: Duration,
}

impl Moment {
    async fn now(run: &Run, cluster: &Testbed<'_>) -> Result<Self, Failure> {
        let asked = run.journal.now();
        let rpo_ms =
            cluster.admin.describe_backup(false).await?.rpo_ms.ok_or_else(|| failed("the backup has no RPO"))?;
        let text = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
        Ok(Self { text, at: run.journal.now(), backed_up: asked.saturating_sub(Duration::from_millis(rpo_ms)) })
    }

    /// Checks that a restored partition has its own records at their offsets: all that the backup had, and none from after this moment.
    /// A cut is not taken in an instant, so both times have some slack.
    fn compare(&self, stream: usize, restored: &BTreeMap<u64, Mark>, acks: &[Ack]) -> Result<(), String> {
        acks.iter().try_for_each(|ack| {
            let problem = match restored.get(&ack.offset) {
                None if ack.acked + RPO_SLACK < self.backed_up => "is missing",
                Some(found) if *found != (Mark { stream, sequence: ack.sequence }) => "has another record",
                Some(_) if ack.sent > self.at + RPO_SLACK => "was written later",
                _ => return Ok(()),
            };
            Err(format!("offset {} of partition {stream} {problem}", ack.offset))
        })
    }
}

pub(super) async fn run(run: &Run) -> Result<(), Failure> {
    vault::create(run).await?;
    let cluster = vault::create_cluster(run, "")?;
    cluster.start().await?;
    let mut workload = Workload::start(run, &cluster).await?;
    cluster.watch_elections();
    // These records are trimmed. They are older than the backup's first cut, and the pipeline has dealt with them.
    let (topic, _, acks) = workload.acks().swap_remove(0);
    let before = acks.iter().map(|ack| ack.offset + 1).max().unwrap_or_default();
    let progress = workload.await_progress(DRILL_PATIENCE).await;
    progress.map_err(|why| failed(format!("the applications do not keep up even without a mistake: {why}")))?;
    vault::back_up(run, &cluster).await?;
    tokio::time::sleep(DRILL_CALM).await;

    let mistake = Mistake { run, cluster: &cluster, topic, before };
    let moment = Moment::now(run, &cluster).await?;
    let copy = async {
        let deleted_at = mistake.make().await?;
        mistake.undelete(&workload, deleted_at).await?;
        let copy = mistake.restore(&moment).await?;
        run.journal.outcome("all applications go on beside the copy", workload.await_progress(DRILL_PATIENCE).await);
        Ok::<_, Failure>(copy)
    }
    .await;
    workload.finish(&cluster).await;
    let copy = copy?;
    let mut partitions = copy.iter().zip(workload.acks()).enumerate();
    let is_right = partitions.try_for_each(|(stream, (marks, (_, _, acks)))| moment.compare(stream, marks, &acks));
    run.journal.outcome("the copy has each partition as it was at the last cut before the mistake", is_right);
    mistake.count_in(&copy[0]);
    Ok(())
}

impl Mistake<'_> {
    /// Returns when the deletion began.
    async fn make(&self) -> Result<Duration, Failure> {
        let Self { run, cluster, topic, before } = self;
        let failure = format!("somebody trims {} of {topic} and deletes it", counted(*before as usize, "record"));
        run.journal.edit(|recording| recording.subject.failure.clone_from(&failure));
        run.journal.disruption("the mistake", predict::stops("the topic is deleted"));
        run.journal.event(EventKind::Fault, failure);
        cluster.must(&["topic", "trim", topic, "--partition", "0", "--before", &before.to_string(), "--yes"]).await?;
        let deleted_at = run.journal.now();
        cluster.must(&["topic", "delete", topic, "--yes"]).await?;
        let gone = wait::until(DRILL_PATIENCE, async || {
            let topics = cluster.admin.describe_topics(&[], false).await.map_err(|error| error.to_string())?.topics;
            require(topics.iter().all(|listed| listed.name != *topic || listed.deleted), "it is still listed")
        });
        let gone = gone.await;
        run.journal.evidence(format!("{topic} is gone"), gone.is_ok(), gone.err().unwrap_or_default());
        Ok(deleted_at)
    }

    async fn undelete(&self, workload: &Workload, deleted_at: Duration) -> Result<(), Failure> {
        let Self { run, cluster, topic, .. } = self;
        // Nobody notices a mistake before the applications fail, and clients hide an unknown topic from them for this long.
        tokio::time::sleep(Duration::from_millis(UNKNOWN_TOPIC_PATIENCE_MS) + DRILL_CALM / 2).await;
        cluster.must(&["topic", "list", "--deleted"]).await?;
        let pause = predict::undelete(&run.timers(), run.journal.now() - deleted_at);
        run.journal.edit(|recording| recording.disruptions[0].pause = pause);
        cluster.must(&["topic", "restore", topic]).await?;
        run.journal.outcome("all applications go on with the topic", workload.await_progress(DRILL_PATIENCE).await);
        Ok(())
    }

    /// Returns the records in each partition of the copy.
    async fn restore(&self, moment: &Moment) -> Result<Vec<BTreeMap<u64, Mark>>, Failure> {
        let Self { run, cluster, topic, .. } = self;
        let copy = format!("{topic}-old");
        let choice = ["--store", STORE, "--at", &moment.text, "--topic", topic, "--as", &copy];
        cluster.must(&[&["backup", "restore"], &choice[..], &["--execute", "--yes"]].concat()).await?;
        let read = read_back::marks(&cluster.bootstrap(), &copy, run.shape.topics[0].partitions).await;
        read.into_values().collect::<Result<_, _>>().map_err(|why| failed(format!("cannot read {copy}: {why}")))
    }

    /// Puts the trimmed records that the copy has in front of what was read from the topic itself.
    fn count_in(&self, copy: &BTreeMap<u64, Mark>) {
        let is_trimmed = self.run.journal.edit(|recording| {
            let log = &mut recording.workload.partitions[0];
            let stored = log.read_back.as_mut().ok()?;
            let mut trimmed = log.acks.iter().filter(|ack| ack.offset < self.before);
            let is_trimmed = trimmed.all(|ack| !stored.contains(&ack.sequence));
            if is_trimmed {
                stored.splice(..0, copy.range(..self.before).map(|(_, mark)| mark.sequence));
            }
            Some(is_trimmed)
        });
        if let Some(is_trimmed) = is_trimmed {
            self.run.journal.evidence("the undeleted topic lacks the trimmed records", is_trimmed, "");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_from_another_time_or_of_another_partition_is_noticed() {
        let at = Duration::from_secs;
        let acks: Vec<Ack> = (0..10).map(|n| Ack { sequence: n, offset: n, sent: at(n), acked: at(n) }).collect();
        let moment = Moment { text: String::new(), at: at(6), backed_up: at(4) };
        let compare = |stream, sequences: std::ops::Range<u64>| {
            moment.compare(1, &(0..).zip(sequences.map(|sequence| Mark { stream, sequence })).collect(), &acks)
        };
        assert_eq!((compare(1, 0..4), compare(1, 0..7)), (Ok(()), Ok(())));
        assert_eq!(compare(1, 0..3).unwrap_err(), "offset 3 of partition 1 is missing");
        assert_eq!(compare(1, 0..8).unwrap_err(), "offset 7 of partition 1 was written later");
        assert!(compare(0, 0..5).is_err() && compare(1, 1..6).is_err());
    }
}
