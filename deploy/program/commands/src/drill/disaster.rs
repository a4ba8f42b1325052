//! The loss of a whole cluster, which the drills `region` and `outage` begin with. Both recover from an asynchronous copy, and so lose the
//! newest records. This records what the cluster and the plan of the recovery have promised about those.

use super::run::Run;
use super::testbed::Testbed;
use super::workload::Workload;
use ::drill::{EventKind, Kept, Loss, Pause, predict};
use client::cli::{Failure, counted};
use std::time::Duration;

pub(super) struct Disaster<'a> {
    run: &'a Run,
    began: Duration,
    /// When the last process had ended.
    ended: Duration,
    /// When the cluster was asked for its RPO, and its answer.
    asked: Duration,
    rpo: Duration,
}

impl<'a> Disaster<'a> {
    /// Kills all nodes. `failure` says that as a clause. `rpo_ms` is what the cluster answered to a question that was sent at `asked`.
    pub(super) async fn strike(
        run: &'a Run,
        cluster: &Testbed<'_>,
        failure: &str,
        (asked, rpo_ms): (Duration, u64),
    ) -> Result<Self, Failure> {
        let (journal, nodes) = (&run.journal, cluster.names());
        journal.edit(|recording| recording.subject.failure = failure.to_owned());
        let began = journal.disruption("the failure", predict::stops("no cluster takes the writes"));
        journal.event(EventKind::Fault, failure);
        cluster.kill(&nodes).await?;
        let ended = journal.now();
        let what = format!("the processes of all {} have ended", counted(nodes.len(), "node"));
        journal.evidence(what, cluster.have_ended(&nodes), "");
        Ok(Self { run, began, ended, asked, rpo: Duration::from_millis(rpo_ms) })
    }

    /// Call this just before the command that recovers. `pause` gets the time since the failure.
    pub(super) fn recovery_begins(&self, workload: &Workload, kept: Kept, pause: impl FnOnce(Duration) -> Pause) {
        let (journal, until) = (&self.run.journal, self.run.journal.now());
        let taken = workload.acked_of_those_sent_since(self.ended);
        let detail = if taken == 0 { String::new() } else { format!("{} acknowledged", counted(taken, "record")) };
        journal.check("no cluster takes writes until the recovery", taken == 0, detail);
        journal.edit(|recording| {
            recording.loss = Loss::Tail { kept, until, reported: self.rpo, since_report: self.ended - self.asked };
            recording.disruptions[0].pause = pause(until - self.began);
        });
    }
}
