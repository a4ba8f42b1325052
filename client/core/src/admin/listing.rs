//! Lists that are put together from the coordinators on all brokers, and what they lack.

use super::Admin;
use super::calls::refused;
use super::wire_groups::Coverage;
use crate::error::Error;
use crate::limits;
use crate::nodes::Node;
use protocol::error::{ApiError, ErrorCode};
use std::collections::BTreeSet;
use std::time::Duration;

/// What could be listed.
#[derive(Debug, Clone)]
pub struct Listing<T> {
    /// What the coordinators have listed.
    pub found: T,
    /// Why that may not be everything.
    pub missing: Option<Error>,
}

impl<T> Listing<T> {
    /// Fails unless nothing is missing.
    pub fn complete(self) -> Result<T, Error> {
        self.missing.map_or(Ok(self.found), Err)
    }
}

/// How many partitions no broker has listed. An older broker does not say what it has listed, which may be all of them.
fn unlisted<'a>(answers: impl Iterator<Item = Option<&'a Coverage>>) -> usize {
    let Some(answers) = answers.collect::<Option<Vec<_>>>() else { return 0 };
    let partitions = answers.iter().map(|answer| answer.partitions as usize).max().unwrap_or(0);
    let listed: BTreeSet<_> = answers.iter().flat_map(|answer| &answer.listed).collect();
    partitions.saturating_sub(listed.len())
}

impl Admin {
    /// Asks every active broker. Tries again for a short time while a partition of `topic` is between two coordinators.
    pub(super) async fn list_all<Q: Clone, A, F: Future<Output = Result<A, ApiError>>>(
        &self,
        (what, topic): (&'static str, &str),
        request: Q,
        call: impl Fn(Node, Q, Duration) -> F + Copy,
        coverage: fn(&A) -> Option<&Coverage>,
    ) -> Result<Listing<Vec<A>>, Error> {
        let clock = self.cluster.clock();
        let deadline = clock.now() + self.timeout_ms.min(limits::LISTING_PATIENCE_MS);
        loop {
            let found = self.ask_all(what, request.clone(), call).await?;
            let count = unlisted(found.iter().map(coverage));
            if count == 0 {
                return Ok(Listing { found, missing: None });
            }
            if clock.now() >= deadline {
                let text = format!("the list is incomplete: {topic} has no leader in {count} of its partitions");
                let error = refused(what, "the cluster".to_owned(), ApiError::new(ErrorCode::LeaderNotAvailable, text));
                return Ok(Listing { found, missing: Some(error) });
            }
            tokio::time::sleep(Duration::from_millis(limits::POLL_PAUSE_MS)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_that_two_brokers_list_does_not_make_up_for_a_missing_one() {
        let [one, two, three] = [vec![0, 1], vec![1], vec![2]].map(|listed| Coverage { partitions: 3, listed });
        assert_eq!(unlisted([Some(&one), Some(&two), Some(&Coverage::default())].into_iter()), 1);
        assert_eq!(unlisted([Some(&one), Some(&three)].into_iter()), 0);
        assert_eq!(unlisted([Some(&one), None].into_iter()), 0);
    }
}
