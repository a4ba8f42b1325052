//! The drill `mistake`: somebody trims a partition and then deletes its topic, while the applications run. The topic is undeleted as
//! docs/operations/topics.md says, and a copy from the moment before is restored beside it, as docs/operations/backup.md says.
//!
//! A trimmed record counts as readable only if that copy has it at its old offset.

use super::read_back;
use super::run::Run;
use super::testbed::Testbed;
use super::vault::{self, STORE};
use super::wait::{self, require};
use super::workload::Workload;
use crate::limits::{DRILL_CALM, DRILL_PATIENCE};
use crate::role::failed;
use ::drill::{EventKind, predict};
use client::cli::{Failure, counted};
use client::limits::UNKNOWN_TOPIC_PATIENCE_MS;
use std::time::{Duration, SystemTime};

/// The mistake trims partition 0 of `topic`, up to the offset `before`.
struct Mistake<'a> {
    run: &'a Run,
    cluster: &'a Testbed<'a>,
    topic: String,
    before: u64,
}

pub(super) async fn run(run: &Run) -> Result<(), Failure> {
    vault::create(run).await?;
    let cluster = vault::start_cluster(run, "").await?;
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
    let moment = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
    let copy = async {
        mistake.make().await?;
        mistake.undelete(&workload).await?;
        mistake.restore(&moment).await
    }
    .await;
    workload.finish(&cluster).await;
    mistake.count_in(&copy?);
    Ok(())
}

impl Mistake<'_> {
    async fn make(&self) -> Result<(), Failure> {
        let Self { run, cluster, topic, before } = self;
        let failure = format!("somebody trims {} of {topic} and deletes it", counted(*before as usize, "record"));
        run.journal.edit(|recording| recording.subject.failure.clone_from(&failure));
        run.journal.disruption("the mistake", predict::stops("the topic is deleted"));
        run.journal.event(EventKind::Fault, failure);
        cluster.must(&["topic", "trim", topic, "--partition", "0", "--before", &before.to_string(), "--yes"]).await?;
        cluster.must(&["topic", "delete", topic, "--yes"]).await?;
        let gone = wait::until(DRILL_PATIENCE, async || {
            let deleted = cluster.admin.deleted_topics().await.map_err(|error| error.to_string())?;
            require(deleted.iter().any(|deleted| deleted.name == *topic), "it is not")
        });
        let gone = gone.await;
        run.journal.evidence(
            format!("{topic} is among the deleted topics"),
            gone.is_ok(),
            gone.err().unwrap_or_default(),
        );
        Ok(())
    }

    async fn undelete(&self, workload: &Workload) -> Result<(), Failure> {
        let Self { run, cluster, topic, .. } = self;
        // Nobody notices a mistake before the applications fail, and clients hide an unknown topic from them for this long.
        tokio::time::sleep(Duration::from_millis(UNKNOWN_TOPIC_PATIENCE_MS) + DRILL_CALM / 2).await;
        cluster.must(&["topic", "list", "--deleted"]).await?;
        let now = run.journal.now();
        run.journal.edit(|recording| {
            let mistake = &mut recording.disruptions[0];
            mistake.pause = predict::undelete(&run.timers(), now - mistake.at);
        });
        cluster.must(&["topic", "restore", topic]).await?;
        run.journal.outcome("all applications go on with the topic", workload.await_progress(DRILL_PATIENCE).await);
        Ok(())
    }

    /// Returns the sequences in partition 0 of the copy.
    async fn restore(&self, moment: &str) -> Result<Vec<u64>, Failure> {
        let Self { cluster, topic, .. } = self;
        let copy = format!("{topic}-old");
        let choice = ["--store", STORE, "--at", moment, "--topic", topic, "--as", &copy];
        cluster.must(&[&["backup", "restore"], &choice[..], &["--execute", "--yes"]].concat()).await?;
        let read = read_back::sequences(&cluster.bootstrap(), &copy, 1).await.into_values().next();
        read.expect("one partition was read").map_err(|why| failed(format!("cannot read {copy}: {why}")))
    }

    /// Puts the trimmed records that the copy has in front of what was read from the topic itself.
    fn count_in(&self, copy: &[u64]) {
        let is_trimmed = self.run.journal.edit(|recording| {
            let log = &mut recording.workload.partitions[0];
            let stored = log.read_back.as_mut().ok()?;
            let mut trimmed = log.acks.iter().filter(|ack| ack.offset < self.before);
            let is_trimmed = trimmed.all(|ack| !stored.contains(&ack.sequence));
            if is_trimmed {
                stored.splice(..0, copy.iter().copied().take(self.before as usize));
            }
            Some(is_trimmed)
        });
        if let Some(is_trimmed) = is_trimmed {
            self.run.journal.evidence("the undeleted topic lacks the trimmed records", is_trimmed, "");
        }
    }
}
