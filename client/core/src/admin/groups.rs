//! Consumer groups. Any broker can be asked: it names the one that coordinates the group.

use super::calls::{Attempts, refused};
use super::wire_groups::*;
use super::{Admin, Listing};
use crate::error::Error;
use crate::limits::COMMITTED_TOGETHER;
use crate::nodes::Node;
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::rpc::convert::uuid_bytes;
use std::collections::BTreeMap;

impl Admin {
    /// All groups, sorted by name. Retries while a broker is not ready to list its groups. Errors: `LeaderNotAvailable` if some
    /// have no coordinator.
    pub async fn list_groups(&self) -> Result<Vec<ListedGroup>, Error> {
        self.list_available_groups().await?.complete()
    }

    /// Like [`Self::list_groups`], but returns the other groups if some have no coordinator.
    pub async fn list_available_groups(&self) -> Result<Listing<Vec<ListedGroup>>, Error> {
        let what = ("list groups", OFFSETS_TOPIC);
        let Listing { found, missing } =
            self.list_all(what, ListGroupsRequest {}, Node::list_groups, |answer| answer.coverage.as_ref()).await?;
        let groups = found.into_iter().flat_map(|answer| answer.groups);
        // While a group moves from one coordinator to another, both may list it.
        let by_name: BTreeMap<_, _> = groups.map(|group| (group.group.clone(), group)).collect();
        Ok(Listing { found: by_name.into_values().collect(), missing })
    }

    /// State and members of a group. Errors: `UnknownGroup`.
    pub async fn describe_group(&self, group: &str) -> Result<DescribeGroupResponse, Error> {
        let request = DescribeGroupRequest { group: group.to_owned() };
        self.query("describe group", request, Node::describe_group).await
    }

    /// What a group has committed. A group that does not exist has committed nothing.
    pub async fn committed_offsets(&self, group: &str) -> Result<Vec<Offset>, Error> {
        let request = FetchCommittedRequest { group: group.to_owned(), partitions: Vec::new() };
        Ok(self.query("fetch committed offsets", request, Node::fetch_committed).await?.offsets)
    }

    /// Commits offsets for a group without members. Errors: `GroupInUse`; unknown partitions; `OutcomeUnknown` if only some of the
    /// offsets were committed.
    pub async fn commit_offsets(&self, group: &str, offsets: &[Offset]) -> Result<(), Error> {
        let mut committed = 0;
        for some in offsets.chunks(COMMITTED_TOGETHER) {
            let request = CommitRequest { group: group.to_owned(), offsets: some.to_vec(), ..Default::default() };
            let mut attempts = Attempts::default();
            let answer = self.call("commit offsets", request, &mut attempts, Node::commit).await;
            let outcome = answer.and_then(|answer| {
                committed += some.len().saturating_sub(answer.refused.len());
                first_refusal("commit offsets", answer.refused)
            });
            outcome.map_err(|error| after_committing(committed, offsets.len(), attempts.final_error(error)))?;
        }
        Ok(())
    }

    /// Deletes a group without members, and what it has committed. Errors: `UnknownGroup` (unless an earlier attempt of this call may
    /// have deleted it), `GroupInUse`.
    pub async fn delete_group(&self, group: &str) -> Result<(), Error> {
        let request = DeleteGroupRequest { group: group.to_owned() };
        let mut attempts = Attempts::default();
        match self.call("delete group", request, &mut attempts, Node::delete_group).await {
            Err(error) if attempts.maybe_done && error.code() == Some(ErrorCode::UnknownGroup) => Ok(()),
            outcome => outcome.map(|_| ()).map_err(|error| attempts.final_error(error)),
        }
    }

    /// Deletes what a group has committed for a topic, and returns for how many partitions. Errors: `UnknownGroup`; `GroupInUse` if members
    /// read the topic.
    pub async fn delete_offsets(&self, group: &str, topic: &str) -> Result<usize, Error> {
        let committed = self.committed_offsets(group).await?;
        let of_topic = committed.iter().filter(|offset| offset.topic == topic).count();
        let info = match self.cluster.current_topic(topic, self.timeout_ms).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopic) => return Ok(0),
            info => info?,
        };
        // A transaction may be committing an offset for any of them.
        let partitions = (0..).take(info.partitions.len()).collect();
        let topic_id = uuid_bytes(info.id);
        let partitions = vec![TopicPartitions { topic_id, topic: String::new(), partitions }];
        let request = DeleteOffsetsRequest { group: group.to_owned(), partitions };
        let mut attempts = Attempts::default();
        let answer = self.call("delete offsets", request, &mut attempts, Node::delete_offsets).await;
        let answer = match answer {
            Err(error) if error.code() == Some(ErrorCode::UnknownGroup) && of_topic == 0 => return Ok(0),
            answer => answer.map_err(|error| attempts.final_error(error))?,
        };
        first_refusal("delete offsets", answer.refused)?;
        Ok(of_topic)
    }
}

/// The first refusal, if there is one.
fn first_refusal(request: &'static str, partitions: Vec<RefusedPartition>) -> Result<(), Error> {
    match partitions.into_iter().find_map(|partition| partition.error) {
        Some(error) => Err(refused(request, "the group's coordinator".to_owned(), ApiError::from(error))),
        None => Ok(()),
    }
}

/// The error of a commit that has stored `committed` of `all` offsets. Whoever takes it for a mere refusal would shift those again.
fn after_committing(committed: usize, all: usize, error: Error) -> Error {
    if committed == 0 {
        return error;
    }
    let message = format!("{committed} of {all} offsets were committed, but then: {error}");
    refused("commit offsets", "the group's coordinator".to_owned(), ApiError::new(ErrorCode::OutcomeUnknown, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Effect;

    #[test]
    fn a_commit_that_has_stored_some_offsets_does_not_claim_that_nothing_was_written() {
        let refusal = refused("commit offsets", "broker 1".to_owned(), ApiError::new(ErrorCode::UnknownTopic, "no"));
        assert_eq!(after_committing(0, 3, refusal.clone()).code(), Some(ErrorCode::UnknownTopic));
        let partly = after_committing(2, 3, refusal);
        assert_eq!(partly.effect(), Effect::Unknown);
        assert!(partly.to_string().contains("2 of 3 offsets were committed"), "{partly}");
    }
}
