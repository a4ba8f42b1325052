//! Leaves out of a link's messages the lists of partitions that the receiver has already, and puts them back on arrival.
//!
//! Each topic's list is named by a hash of its content, which only its sender computes. Coordinators and brokers see whole messages, so
//! no decision depends on this. A release that does not know it names no hashes, and gets everything.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, LinkId};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::cuts::v1::{Order, Step, TopicEnds};
use protocol::rpc::pb::link::v1::{DirectoryTopic, SyncRequest, SyncResponse};
use protocol::rpc::pb::links::v1::{BrokerRequest, BrokerResponse, TopicSurvey, broker_request::Request};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::mem;

/// What a message says about one topic. The default stands for one that is left out.
trait List: Clone + Default + PartialEq {
    fn content(&self) -> impl Hash;
}

impl List for TopicEnds {
    fn content(&self) -> impl Hash {
        let Self { topic_id, partitions } = self;
        ("ends", topic_id, partitions)
    }
}

impl List for TopicSurvey {
    fn content(&self) -> impl Hash {
        let Self { topic_id, partitions } = self;
        ("survey", topic_id, partitions)
    }
}

impl List for DirectoryTopic {
    fn content(&self) -> impl Hash {
        let Self { topic_id, name, partitions } = self;
        ("directory", topic_id, name, partitions)
    }
}

/// Takes a whole number in each step, since SipHash would cost as much as encoding. Each step can be reversed, so lists that differ in
/// one number never collide.
struct WordHasher(u64);

impl Hasher for WordHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }

    fn write_u32(&mut self, number: u32) {
        self.write_u64(number.into());
    }

    fn write_usize(&mut self, number: usize) {
        self.write_u64(number as u64);
    }

    fn write_u64(&mut self, number: u64) {
        let product = (self.0 ^ number).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        self.0 = product ^ (product >> 29);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// Empties the lists that are known. Returns the hashes of all.
fn abridge<T: List>(lists: &mut [T], known: &[u64]) -> Vec<u64> {
    let mut known: BTreeSet<u64> = known.iter().copied().collect();
    let one = |list: &mut T| {
        let mut hasher = WordHasher(1);
        list.content().hash(&mut hasher);
        if known.remove(&hasher.finish()) {
            *list = T::default();
        }
        hasher.finish()
    };
    lists.iter_mut().map(one).collect()
}

/// Fills in the lists that were left out, and makes those of this message the known ones. Each is used once, so that a small message
/// cannot take much memory.
fn complete<T: List>(lists: &mut [T], hashes: &[u64], known: &mut BTreeMap<u64, T>) -> Result<(), ApiError> {
    let (mut earlier, left_out) = (mem::take(known), T::default());
    let unknown = || ApiError::new(ErrorCode::Internal, "the message leaves out a topic that was not sent before");
    for (list, hash) in lists.iter_mut().zip(hashes) {
        if *list == left_out {
            *list = earlier.remove(hash).ok_or_else(unknown)?;
        }
        known.insert(*hash, list.clone());
    }
    Ok(())
}

/// A series of messages with similar lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Series {
    Surveys(BrokerId),
    Ends(BrokerId),
    /// This cluster's Syncs.
    Calls,
    /// Those of the other cluster.
    Answers,
}

impl Series {
    /// None if the response has few partitions, or none.
    pub(crate) fn of(to: BrokerId, request: &BrokerRequest) -> Option<Self> {
        match request.request.as_ref()? {
            Request::Survey(_) => Some(Self::Surveys(to)),
            Request::Cut(cut) if (cut.step(), cut.only()) == (Step::Ends, Order::Unspecified) => Some(Self::Ends(to)),
            _ => None,
        }
    }
}

/// What a coordinator's broker has of all series. An exchange takes its part out, so one that fails or overlaps causes a whole message.
#[derive(Debug, Default)]
pub(crate) struct KnownLists(BTreeMap<(LinkId, Series), Known>);

impl KnownLists {
    pub(crate) fn take(&mut self, link: LinkId, series: Series) -> Known {
        self.0.remove(&(link, series)).unwrap_or_default()
    }

    pub(crate) fn put(&mut self, image: &MetadataImage, link: LinkId, series: Series, known: Known) {
        self.0.insert((link, series), known);
        self.0.retain(|(link, series), _| match series {
            Series::Surveys(broker) | Series::Ends(broker) if image.brokers.get(*broker).is_none() => false,
            _ => image.links.get(*link).is_some(),
        });
    }
}

/// The latest lists of one series, by their hashes.
#[derive(Debug, Default)]
pub(crate) struct Known {
    ends: BTreeMap<u64, TopicEnds>,
    surveys: BTreeMap<u64, TopicSurvey>,
    directory: BTreeMap<u64, DirectoryTopic>,
    /// What the other cluster has of the confirmed cut.
    confirmed: Vec<u64>,
}

impl Known {
    pub(crate) fn hashes(&self) -> Vec<u64> {
        self.ends.keys().chain(self.surveys.keys()).chain(self.directory.keys()).copied().collect()
    }

    pub(crate) fn complete_response(&mut self, response: &mut BrokerResponse) -> Result<(), ApiError> {
        match (&mut response.cut, &mut response.survey) {
            (Some(cut), _) => complete(&mut cut.topics, &response.lists, &mut self.ends),
            (_, Some(survey)) => complete(&mut survey.topics, &response.lists, &mut self.surveys),
            _ => Ok(()),
        }
    }

    /// A switchover confirms in full, because writes would wait for a call that has to be repeated.
    pub(crate) fn abridge_call(&mut self, mut call: SyncRequest) -> SyncRequest {
        call.known_lists = self.hashes();
        let theirs = if call.switchover == 0 { mem::take(&mut self.confirmed) } else { Vec::new() };
        call.confirmed_lists = call.confirmed.as_mut().map(|cut| abridge(&mut cut.topics, &theirs)).unwrap_or_default();
        call.abridged_confirmed = call.confirmed.take_if(|_| !theirs.is_empty());
        self.confirmed.clone_from(&call.confirmed_lists);
        call
    }

    pub(crate) fn complete_call(&mut self, call: &mut SyncRequest) -> Result<(), ApiError> {
        call.confirmed = call.confirmed.take().or(call.abridged_confirmed.take());
        let Some(cut) = &mut call.confirmed else { return Ok(()) };
        complete(&mut cut.topics, &call.confirmed_lists, &mut self.ends)
    }

    pub(crate) fn complete_answer(&mut self, answer: &mut SyncResponse) -> Result<(), ApiError> {
        if !answer.has_confirmed_lists {
            self.confirmed.clear();
        }
        if let Some(cut) = &mut answer.cut {
            complete(&mut cut.topics, &answer.cut_lists, &mut self.ends)?;
        }
        let Some(directory) = &mut answer.directory else { return Ok(()) };
        complete(&mut directory.topics, &answer.directory_lists, &mut self.directory)
    }
}

pub(crate) fn abridge_response(response: &mut BrokerResponse, known: &[u64]) {
    response.lists = match (&mut response.cut, &mut response.survey) {
        (Some(cut), _) => abridge(&mut cut.topics, known),
        (_, Some(survey)) => abridge(&mut survey.topics, known),
        _ => Vec::new(),
    };
}

/// For a call that [`Known::complete_call`] has taken.
pub(crate) fn abridge_answer(answer: &mut SyncResponse, known: &[u64]) {
    answer.has_confirmed_lists = true;
    answer.cut_lists = answer.cut.as_mut().map(|cut| abridge(&mut cut.topics, known)).unwrap_or_default();
    answer.directory_lists =
        answer.directory.as_mut().map(|directory| abridge(&mut directory.topics, known)).unwrap_or_default();
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::rpc::pb::cuts::v1::{Cut, PartitionEnd};

    fn cut(topics: &[[u64; 2]]) -> Option<Cut> {
        let end = |(partition, high_watermark)| PartitionEnd { partition, high_watermark, ..PartitionEnd::default() };
        let topic = |(id, ends): (u8, &[u64; 2])| TopicEnds {
            topic_id: vec![id; 16].into(),
            partitions: (0..).zip(*ends).map(end).collect(),
        };
        Some(Cut { id: 7, topics: (1..).zip(topics).map(topic).collect(), ..Cut::default() })
    }

    fn sent(cut: Option<&Cut>) -> usize {
        cut.unwrap().topics.iter().filter(|topic| !topic.partitions.is_empty()).count()
    }

    fn call(topics: &[[u64; 2]]) -> SyncRequest {
        SyncRequest { confirmed: cut(topics), ..SyncRequest::default() }
    }

    /// Sends a cut in both directions. Returns how many topics have travelled in each.
    fn exchange(mirror: &mut Known, owner: &mut Known, topics: &[[u64; 2]]) -> [usize; 2] {
        let mut call = mirror.abridge_call(call(topics));
        let there = sent(call.confirmed.as_ref().or(call.abridged_confirmed.as_ref()));
        owner.complete_call(&mut call).unwrap();
        let mut answer = SyncResponse { cut: cut(topics), ..SyncResponse::default() };
        abridge_answer(&mut answer, &call.known_lists);
        let back = sent(answer.cut.as_ref());
        mirror.complete_answer(&mut answer).unwrap();
        assert_eq!([call.confirmed, answer.cut], [cut(topics), cut(topics)]);
        [there, back]
    }

    #[test]
    fn only_topics_that_have_changed_travel_and_all_arrive() {
        let (mirror, owner) = (&mut Known::default(), &mut Known::default());
        assert_eq!(exchange(mirror, owner, &[[1, 2], [1, 2]]), [2, 2]);
        assert_eq!(exchange(mirror, owner, &[[1, 2], [1, 2]]), [0, 0]);
        assert_eq!(exchange(mirror, owner, &[[1, 2], [2, 1]]), [1, 1]);
        assert_eq!(exchange(mirror, owner, &[[1, 2]]), [0, 0]);
        assert_eq!(exchange(mirror, owner, &[[1, 2], [2, 1]]), [1, 1]);
    }

    #[test]
    fn a_new_coordinator_or_an_old_release_never_takes_a_part_for_the_whole() {
        let mut mirror = Known::default();
        exchange(&mut mirror, &mut Known::default(), &[[1, 2]]);
        let mut abridged = mirror.abridge_call(call(&[[1, 2]]));
        assert_eq!(abridged.confirmed, None, "an old release reads only this");
        assert!(Known::default().complete_call(&mut abridged).is_err());
        mirror.complete_answer(&mut SyncResponse::default()).unwrap();
        assert_eq!(mirror.abridge_call(call(&[[1, 2]])).confirmed, cut(&[[1, 2]]));
    }

    #[test]
    fn a_message_cannot_multiply_a_known_list() {
        let mut known = BTreeMap::from([(9, cut(&[[1, 2]]).unwrap().topics.remove(0))]);
        assert!(complete(&mut [TopicEnds::default(), TopicEnds::default()], &[9, 9], &mut known).is_err());
    }
}
