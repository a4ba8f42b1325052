//! Jobs that a coordinator wants done outside of its log.

use std::convert::Infallible;

use crate::decider::Decider;

/// Does jobs, several at a time.
pub trait Jobs<D: Decider>: Send + 'static {
    /// Begins a job.
    fn begin(&mut self, job: D::Job);

    /// Cancels all jobs, and discards their results.
    fn end(&mut self);

    /// Waits for the next result of a job. Cancel-safe.
    fn done(&mut self) -> impl Future<Output = D::Done> + Send;
}

/// For coordinators without jobs.
#[derive(Debug)]
pub(crate) struct NoJobs;

impl<D: Decider<Job = Infallible, Done = Infallible>> Jobs<D> for NoJobs {
    fn begin(&mut self, job: Infallible) {
        match job {}
    }

    fn end(&mut self) {}

    async fn done(&mut self) -> Infallible {
        std::future::pending().await
    }
}
