//! The RPO of everything but the topics that hold the backup up, such as a large one that is being uploaded for the first time.
//!
//! Invariant: a whole restore that leaves out the named topics can use the named cut. A cut is judged only when the next one is written,
//! because uploads often trail by a round.

use archive::{Completion, State};
use protocol::ids::TopicId;
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::backup::v1::{CutLabel, PartialCut};
use std::collections::{BTreeMap, BTreeSet};

use super::status::Age;

#[derive(Debug)]
struct Candidate {
    completion: Completion,
    age: Age,
    inexact: BTreeSet<TopicId>,
    /// Of the topics that are inexact or incomplete by the cut itself.
    names: BTreeMap<TopicId, String>,
}

#[derive(Debug, Default)]
pub(super) struct Partial {
    candidate: Option<Candidate>,
    judged: Option<(CutLabel, Age, Vec<String>)>,
}

impl Partial {
    pub(super) fn written(&mut self, cut: &pb::Cut, state: &State, age: Age) {
        if let Some(Candidate { mut completion, age, inexact: mut topics, mut names }) = self.candidate.take() {
            completion.apply(cut);
            topics.extend(completion.lacks().iter().map(|lack| lack.at.topic));
            let mut except: Vec<_> = topics.iter().filter_map(|id| names.remove(id)).collect();
            except.sort_unstable();
            self.judged =
                (1..state.live_topics().count()).contains(&except.len()).then_some((completion.cut(), age, except));
        }
        if cut.inexact.as_ref().is_some_and(|inexact| inexact.everything || inexact.groups) {
            return;
        }
        let ids = cut.inexact.iter().flat_map(|inexact| &inexact.topic_ids);
        let (completion, inexact) =
            (Completion::new(state), BTreeSet::from_iter(ids.filter_map(|id| topic_id(id).ok())));
        let topics: BTreeSet<_> = completion.lacks().iter().map(|lack| lack.at.topic).collect();
        let names = topics.union(&inexact).filter_map(|id| Some((*id, state.topic(*id)?.name.clone()))).collect();
        self.candidate = Some(Candidate { completion, age, inexact, names });
    }

    /// None unless its cut has at least this number.
    pub(super) fn describe(&self, least: u64, age_ms: impl Fn(Age) -> u64) -> Option<PartialCut> {
        let (cut, age, except) = self.judged.as_ref().filter(|(cut, ..)| cut.number >= least)?;
        Some(PartialCut { cut: Some(*cut), rpo_ms: age_ms(*age), except_topics: except.clone() })
    }
}
