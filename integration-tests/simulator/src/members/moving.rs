//! A member of a linked group. It keeps its id and its partitions when it moves to the other cluster, and commits offsets that the
//! logs really have.

use super::member::{Member, News, Partition, Purpose};
use crate::plan::GroupPlan;
use crate::random::Random;
use crate::wire::CoordinatorAnswer;
use groups::{Request, Response};
use kafka::error::KafkaError;
use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;

#[derive(Debug)]
pub(crate) struct MovingMember {
    member: Member,
    purpose: Purpose,
}

fn is_elsewhere(response: &Response) -> bool {
    let code = match response {
        Response::Join(it) => it.error_code,
        Response::Sync(it) => it.error_code,
        Response::Heartbeat(it) => it.error_code,
        Response::ConsumerHeartbeat(it) => it.error_code,
        _ => 0,
    };
    code == KafkaError::NotCoordinator.code()
}

impl MovingMember {
    pub(crate) fn new(number: u64, plan: &GroupPlan) -> Self {
        Self { member: Member::new(0, number, plan), purpose: Purpose::Heartbeat }
    }

    /// The request to send next, with its version. `readable` says how far it has been able to read a partition.
    pub(crate) fn next_request(
        &mut self,
        image: &MetadataImage,
        now: Millis,
        rng: &mut Random,
        readable: impl Fn(Partition) -> i64,
    ) -> Option<(i16, Request)> {
        let positions = self.member.reads.clone();
        let (version, mut request, mut purpose) = self.member.next_request(image, now, rng)?;
        if let (Request::Commit(commit), Purpose::Commit(offsets)) = (&mut request, &mut purpose) {
            for (topic, (partition, offset)) in commit.topics.iter_mut().zip(offsets) {
                *offset = readable(*partition).max(positions[partition].unwrap_or(0));
                topic.partitions[0].committed_offset = *offset;
                self.member.reads.insert(*partition, Some(*offset));
            }
        }
        self.purpose = purpose;
        Some((version, request))
    }

    /// How long it waits for the answer to that request.
    pub(crate) fn patience_ms(&self) -> Millis {
        self.purpose.patience_ms()
    }

    /// None: it has to look for its coordinator.
    pub(crate) fn hear(
        &mut self,
        answer: Option<CoordinatorAnswer>,
        image: &MetadataImage,
        now: Millis,
        rng: &mut Random,
    ) -> Option<News> {
        let answer = answer.filter(|answer| answer.as_ref().is_ok_and(|response| !is_elsewhere(response)));
        let is_answered = answer.is_some();
        let news = self.member.hear(&self.purpose, answer, image, now, rng);
        is_answered.then_some(news)
    }
}
