//! Before a client is told where a log ends, makes sure that no other broker had taken the partition over (R30).

use protocol::error::ApiError;
use protocol::ids::{LeaderEpoch, TopicPartition};
use tokio::sync::oneshot;

use crate::Context;
use crate::context::stopping;
use broker_engine::mailbox::answer::PartitionAnswer;
use broker_engine::mailbox::message::Request;

/// Fails unless this broker was the partition's leader at some time during the call.
pub(crate) async fn check(context: &Context, at: TopicPartition) -> Result<(), ApiError> {
    let result = begin(context, at, None).await;
    result.await
}

/// Begins a check, and returns the future of its result.
async fn begin(
    context: &Context,
    at: TopicPartition,
    shown_epoch: Option<LeaderEpoch>,
) -> impl Future<Output = Result<(), ApiError>> + use<> {
    let (reply, result) = oneshot::channel();
    context.shards.of(at).request(Request::CheckLeader { at, shown_epoch, reply }).await;
    async move { result.await.map_err(|_| stopping())?.map(drop) }
}

/// Replaces each answer whose check fails with an error that makes the client look for the leader. The checks run side by side.
pub(crate) async fn check_all<T>(context: &Context, answers: Vec<(TopicPartition, &mut PartitionAnswer<T>)>) {
    let mut checks = Vec::with_capacity(answers.len());
    for (at, answer) in answers {
        let shown_epoch = answer.state.map(|state| state.leader_epoch);
        checks.push((begin(context, at, shown_epoch).await, answer));
    }
    for (check, answer) in checks {
        if let Err(error) = check.await {
            answer.outcome = Err(error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Caller;
    use crate::fetch::{Fetch, FetchPartition, fetch};
    use crate::offsets::{DeleteRecords, FoundOffset, OffsetQuery, StaleEnds, delete_records, list_offsets};
    use crate::testing::{STATE, context};
    use broker_engine::mailbox::answer::ReplicaState;
    use broker_engine::mailbox::room::Exceeding;
    use broker_engine::partition::OffsetQuestion;
    use broker_engine::testing::at;
    use broker_replica::read::FetchQuery;
    use protocol::error::ErrorCode::{self, NotLeader, OffsetOutOfRange};

    /// A shard that finds every fetch and deletion out of range.
    #[derive(Clone, Copy)]
    struct Shard {
        has_successor: bool,
        unleased: bool,
        finds_offsets: bool,
    }

    const REPLACED: Shard = Shard { has_successor: true, unleased: false, finds_offsets: true };
    const LEADING: Shard = Shard { has_successor: false, ..REPLACED };

    impl Shard {
        async fn refusal(self, ask: impl AsyncFnOnce(&Context) -> Option<ApiError>) -> Option<ErrorCode> {
            let (context, mut queues) = context();
            let (lease, state) = (context.lease.get(), Some(ReplicaState { unleased: self.unleased, ..STATE }));
            let found = self.finds_offsets.then_some(FoundOffset {
                offset: 9,
                time_ms: 0,
                leader_epoch: None,
                epoch_before: None,
            });
            let error = |code| ApiError::new(code, "refused");
            tokio::spawn(async move {
                while let Some(request) = queues.requests.recv().await {
                    match request {
                        Request::Read(read) => {
                            let answer = PartitionAnswer { outcome: Err(error(OffsetOutOfRange)), state, lease };
                            let answers = read.answers(|_, _| answer.clone());
                            read.reply.send(answers).ok()
                        }
                        Request::ListOffset(list) => {
                            list.reply.send(PartitionAnswer { outcome: Ok(found), state, lease }).ok()
                        }
                        Request::DeleteRecords(delete) => delete.reply.send(Err(error(OffsetOutOfRange))).ok(),
                        Request::CheckLeader { reply, .. } => {
                            reply.send(if self.has_successor { Err(error(NotLeader)) } else { Ok(9) }).ok()
                        }
                        other => panic!("not asked: {other:?}"),
                    };
                }
            });
            ask(&context).await.map(|error| error.code)
        }

        async fn listing(self, question: OffsetQuestion, stale: StaleEnds) -> Option<ErrorCode> {
            let wanted = vec![Ok(OffsetQuery { at: at(10, 0), question, leader_epoch: None })];
            self.refusal(async |context| {
                list_offsets(context, &Caller::client(), wanted, stale).await.expect("legal").remove(0).outcome.err()
            })
            .await
        }

        async fn fetching(self, offset: u64, last_fetched_epoch: Option<LeaderEpoch>) -> Option<ErrorCode> {
            let query =
                FetchQuery { offset, leader_epoch: None, last_fetched_epoch, from_replica: false, stable_only: false };
            let partitions = vec![Ok(FetchPartition { at: at(10, 0), query, max_bytes: 100 })];
            let request =
                Fetch { max_wait_ms: 0, min_bytes: 1, max_bytes: 100, exceeding: Exceeding::First, partitions };
            self.refusal(async |context| {
                fetch(context, &Caller::client(), request).await.expect("legal").partitions.remove(0).outcome.err()
            })
            .await
        }
    }

    #[tokio::test]
    async fn a_replaced_leader_gives_no_offset_that_newer_records_would_change() {
        use OffsetQuestion::*;
        for question in [Latest, LastStable, MaxTimestamp, StableMaxTimestamp] {
            assert_eq!(REPLACED.listing(question, StaleEnds::Never).await, Some(NotLeader), "{question:?}");
            assert_eq!(LEADING.listing(question, StaleEnds::Never).await, None, "{question:?}");
        }
        for question in [Time(5), StableTime(5), EpochEnd(LeaderEpoch(7))] {
            let in_vain = Shard { finds_offsets: false, ..REPLACED };
            assert_eq!(in_vain.listing(question, StaleEnds::Never).await, Some(NotLeader), "{question:?}");
            assert_eq!(REPLACED.listing(question, StaleEnds::Never).await, None, "{question:?}");
        }
        assert_eq!(REPLACED.listing(Earliest, StaleEnds::Never).await, None);
    }

    #[tokio::test]
    async fn only_a_client_that_sees_the_flag_gets_an_unchecked_end_without_a_lease() {
        let (cut_off, latest) = (Shard { unleased: true, ..REPLACED }, OffsetQuestion::Latest);
        assert_eq!(cut_off.listing(latest, StaleEnds::Never).await, Some(NotLeader));
        assert_eq!(cut_off.listing(latest, StaleEnds::IfFlagged).await, None);
        assert_eq!(REPLACED.listing(latest, StaleEnds::IfFlagged).await, Some(NotLeader));
    }

    #[tokio::test]
    async fn a_replaced_leader_calls_no_offset_of_its_successor_out_of_range() {
        for (shard, expected) in [(REPLACED, NotLeader), (LEADING, OffsetOutOfRange)] {
            assert_eq!(shard.fetching(10, None).await, Some(expected));
            assert_eq!(shard.fetching(9, Some(STATE.leader_epoch.next())).await, Some(expected));
            assert_eq!(shard.fetching(0, None).await, Some(OffsetOutOfRange), "deleted records stay deleted");
            let request = DeleteRecords { at: at(10, 0), before: Some(10), timeout_ms: 30_000 };
            let deleting =
                shard.refusal(async |context| delete_records(context, &Caller::client(), request).await.err());
            assert_eq!(deleting.await, Some(expected));
        }
    }
}
