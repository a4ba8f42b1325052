//! Runs the jobs of transaction coordinators: allocates producer ids, and sends markers to partition leaders. `markers`
//! decides which broker gets which markers, and when.

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use kafka::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use protocol::error::ApiError;
use protocol::ids::{BatchNo, BrokerId, LeaderEpoch, Millis};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use transactions::Coordinator;

use crate::decider::{TransactionJob, TransactionJobDone};
use crate::jobs::Jobs;
use crate::limits::{PRODUCER_IDS_RETRY_MS, SLEEP_MS_MAX};
use crate::markers::{Call, Markers};
use broker_engine::metadata::images::Images;

/// What jobs need of the cluster.
pub trait Cluster: Send + Sync + 'static {
    /// Its metadata.
    fn images(&self) -> &Images;

    /// Allocates producer ids that have never been used.
    fn producer_ids(&self) -> Result<Range<i64>, ApiError>;

    /// Has health report these, and waits until the reports are durable.
    fn report(&self, doubts: Vec<String>) -> impl Future<Output = ()> + Send;

    /// Has a broker write markers, and waits until they are committed.
    fn write_markers(
        &self,
        to: BrokerId,
        request: WriteTxnMarkersRequest,
    ) -> impl Future<Output = Result<WriteTxnMarkersResponse, ApiError>> + Send;
}

type Answered = (Call, Result<WriteTxnMarkersResponse, ApiError>);

/// The jobs of one coordinator.
pub(crate) struct TransactionJobs<C> {
    cluster: Arc<C>,
    applied: watch::Receiver<BatchNo>,
    began: Instant,
    markers: Markers,
    calls: FuturesUnordered<BoxFuture<'static, Answered>>,
    /// Reports that wait for those under way, and are then stored together.
    unreported: Vec<String>,
    /// At most one, which returns how many reports it has stored.
    reports: FuturesUnordered<BoxFuture<'static, usize>>,
    wants_producer_ids: bool,
    done: VecDeque<TransactionJobDone>,
}

impl<C: Cluster> TransactionJobs<C> {
    /// `epoch`: in which the coordinator leads its partition.
    pub(crate) fn new(cluster: Arc<C>, epoch: LeaderEpoch) -> Self {
        Self {
            applied: cluster.images().subscribe(),
            cluster,
            began: Instant::now(),
            markers: Markers::new(epoch),
            calls: FuturesUnordered::new(),
            unreported: Vec::new(),
            reports: FuturesUnordered::new(),
            wants_producer_ids: false,
            done: VecDeque::new(),
        }
    }

    fn now(&self) -> Millis {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Begins all calls that are due.
    fn send(&mut self) {
        let (calls, gone) = self.markers.next(&self.cluster.images().load(), self.now());
        self.done.extend(gone);
        for call in calls {
            let cluster = Arc::clone(&self.cluster);
            self.calls.push(Box::pin(async move {
                let outcome = cluster.write_markers(call.to, call.request.clone()).await;
                (call, outcome)
            }));
        }
    }

    fn report(&mut self) {
        if self.reports.is_empty() && !self.unreported.is_empty() {
            let (cluster, doubts) = (Arc::clone(&self.cluster), std::mem::take(&mut self.unreported));
            self.reports.push(Box::pin(async move {
                let count = doubts.len();
                cluster.report(doubts).await;
                count
            }));
        }
    }

    fn pause(&self) -> Duration {
        let ids_due = self.wants_producer_ids.then_some(PRODUCER_IDS_RETRY_MS);
        let markers_due = self.markers.due().map(|due| due.saturating_sub(self.now()));
        let pause = ids_due.into_iter().chain(markers_due).min();
        Duration::from_millis(pause.unwrap_or(SLEEP_MS_MAX))
    }
}

impl<C: Cluster> Jobs<Coordinator> for TransactionJobs<C> {
    fn begin(&mut self, job: TransactionJob) {
        match job {
            TransactionJob::ProducerIds => self.wants_producer_ids = true,
            TransactionJob::Mark(marks) => self.markers.add(marks),
            TransactionJob::Report(doubt) => self.unreported.push(doubt.to_string()),
        }
    }

    fn end(&mut self) {
        self.markers.end();
        self.calls.clear();
        self.unreported.clear();
        self.reports.clear();
        self.done.clear();
        self.wants_producer_ids = false;
    }

    async fn done(&mut self) -> TransactionJobDone {
        loop {
            if self.wants_producer_ids
                && let Ok(ids) = self.cluster.producer_ids()
            {
                self.wants_producer_ids = false;
                return TransactionJobDone::ProducerIds(ids);
            }
            self.send();
            self.report();
            if let Some(done) = self.done.pop_front() {
                return done;
            }
            let pause = self.pause();
            tokio::select! {
                Some((call, outcome)) = self.calls.next() => {
                    let now = self.now();
                    self.done.extend(self.markers.answered(call, outcome, now));
                }
                Some(count) = self.reports.next() => self.done.extend((0..count).map(|_| TransactionJobDone::Reported)),
                Ok(()) = self.applied.changed(), if self.markers.are_waiting() => {}
                () = sleep(pause) => {}
            }
        }
    }
}
