//! Asks every node that can be found what it has, without the help of a controller. Unlike the survey of `quorum recover`, it waits for all
//! silent nodes at the same time, because applications wait meanwhile.

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::views::recovery::SilentNode;
use client_core::config::show_address;
use client_core::limits::{FAILOVER_SURVEY_MS, RECOVERY_NODES_MAX};
use client_core::nodes::{Node, Nodes, referrals};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use protocol::error::{ApiError, ErrorCode};
use protocol::locality::{DataCentre, Locality};
use protocol::metadata::failover::{Log, Seal, Surveyed, Voter};
use protocol::metadata::record::Endpoint;
use protocol::rpc::pb::recovery::v1::{self as wire, SurveyRequest, SurveyResponse};
use std::collections::BTreeSet;
use std::time::Duration;
use uuid::Uuid;

pub(crate) struct Survey {
    /// Controllers first, each kind by id.
    pub(crate) answers: Vec<(Node, SurveyResponse)>,
    pub(crate) silent: Vec<SilentNode>,
    within: Duration,
}

pub(crate) fn name(answer: &SurveyResponse) -> String {
    match answer.controller_id {
        0 => format!("broker {}", answer.broker_id),
        id => format!("controller {id}"),
    }
}

fn identity(answer: &SurveyResponse) -> (bool, u32, u32) {
    (answer.controller_id == 0, answer.controller_id, answer.broker_id)
}

pub(super) fn incarnation(answer: &SurveyResponse) -> u64 {
    answer.cluster.as_ref().map_or(0, |cluster| cluster.incarnation)
}

pub(super) fn data_centre(locality: &str) -> Option<DataCentre> {
    locality.parse::<Locality>().ok().map(|locality| DataCentre::of(&locality))
}

fn too_old(who: &str) -> Failure {
    Failure::new(Exit::Refused, format!("{who} is of a release without `dc failover`"))
        .advise("upgrade or stop it, or use `seawall quorum recover`")
}

impl Survey {
    /// Asks the bootstrap nodes and all nodes that they know. Fails if none answers, or if one refuses: that one would be taken for lost.
    pub(crate) async fn take(context: &Context) -> Result<Self, Failure> {
        let config = context.client_config()?;
        let within_ms = context.globals.timeout.unwrap_or(FAILOVER_SURVEY_MS);
        let (nodes, within) = (Nodes::new(config.connects(), within_ms), Duration::from_millis(within_ms));
        let ask = |address: Endpoint| {
            let node = nodes.node(&address);
            async move {
                let asking = async {
                    let node = node?;
                    let answer = node.survey(SurveyRequest::default(), within).await?;
                    Ok::<_, ApiError>((node, answer))
                };
                (show_address(&address), asking.await)
            }
        };
        let mut known: BTreeSet<Endpoint> = config.bootstrap().iter().cloned().collect();
        let mut asked: FuturesUnordered<_> = known.iter().cloned().map(ask).collect();
        let mut survey = Self { answers: Vec::new(), silent: Vec::new(), within };
        while let Some((address, outcome)) = asked.next().await {
            let others = match &outcome {
                Ok((_, answer)) => answer.others.iter().filter_map(|at| Endpoint::try_from(at.clone()).ok()).collect(),
                Err(error) => referrals(error),
            };
            for other in others {
                if known.len() < RECOVERY_NODES_MAX && known.insert(other.clone()) {
                    asked.push(ask(other));
                }
            }
            match outcome {
                Ok((node, answer)) => survey.add(node, answer),
                Err(error) if matches!(error.code, ErrorCode::NotAuthorized | ErrorCode::NotLoggedIn) => {
                    let text = format!("the node at {address} refuses: {}", error.message);
                    return Err(Failure::new(Exit::Denied, text).advise("log in as a super user"));
                }
                Err(error) => survey.silent.push(SilentNode { address, why: error.message }),
            }
        }
        survey.answers.sort_by_key(|(_, answer)| identity(answer));
        survey.silent.sort_by(|one, other| one.address.cmp(&other.address));
        survey.checked()
    }

    fn add(&mut self, node: Node, answer: SurveyResponse) {
        let is_same =
            |other: &SurveyResponse| identity(other) == identity(&answer) && other.directory == answer.directory;
        match self.answers.iter_mut().find(|(_, other)| is_same(other)) {
            // A bootstrap address may be a load balancer's, so the address that the cluster knows is better.
            Some(known) if answer.others.iter().any(|at| is_at(&node, at)) => *known = (node, answer),
            Some(_) => {}
            None => self.answers.push((node, answer)),
        }
    }

    fn checked(self) -> Result<Self, Failure> {
        let Some((_, first)) = self.answers.first() else {
            let why: Vec<_> = self.silent.iter().map(|node| format!("{}: {}", node.address, node.why)).collect();
            return Err(Failure::new(Exit::Unreachable, format!("no node answers: {}", why.join("; "))).advise(
                "give -b the address of a controller that runs: brokers have them in their setting `controllers`",
            ));
        };
        let cluster = |answer: &SurveyResponse| answer.cluster.as_ref().map(|cluster| cluster.cluster_id.clone());
        if let Some((node, _)) = self.answers.iter().find(|(_, answer)| cluster(answer) != cluster(first)) {
            let text = format!("the node at {} belongs to another cluster than {}", node.address(), name(first));
            return Err(Failure::new(Exit::Usage, text));
        }
        Ok(self)
    }

    /// Asks those again that have answered. Returns the names of those that now do not; they keep their last answer.
    pub(super) async fn refresh(&mut self) -> Vec<String> {
        let within = self.within;
        let asked = self.answers.iter_mut().map(|(node, last)| async move {
            match node.survey(SurveyRequest::default(), within).await {
                Ok(answer) if identity(&answer) == identity(last) => {
                    *last = answer;
                    None
                }
                _ => Some(name(last)),
            }
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// The answers as the verdict takes them, in the same order.
    pub(super) fn nodes(&self) -> Result<Vec<Surveyed>, Failure> {
        let leader_answers =
            self.answers.iter().any(|(_, answer)| answer.controller_id > 0 && answer.complete_ms_ago >= 0);
        let node = |answer: &SurveyResponse| surveyed(answer, leader_answers).ok_or_else(|| too_old(&name(answer)));
        self.answers.iter().map(|(_, answer)| node(answer)).collect()
    }
}

fn is_at(node: &Node, address: &protocol::rpc::pb::common::v1::Endpoint) -> bool {
    Endpoint::try_from(address.clone()).is_ok_and(|address| show_address(&address) == node.address())
}

/// None if the node does not say where it is. If the Raft leader answers, its heartbeats do not count: it knows better whether it has a
/// majority.
fn surveyed(answer: &SurveyResponse, leader_answers: bool) -> Option<Surveyed> {
    let is_controller = answer.controller_id > 0;
    let heard = [answer.leader_heard_ms_ago.filter(|_| !leader_answers), u64::try_from(answer.complete_ms_ago).ok()];
    Some(Surveyed {
        name: name(answer),
        dc: data_centre(&answer.locality)?,
        // A broker that has restarted for a new incarnation may have no metadata of it yet.
        incarnation: if is_controller { incarnation(answer) } else { incarnation(answer).max(answer.successor) },
        batch_no: answer.batch_no,
        heard_ms_ago: heard.into_iter().flatten().min(),
        log: if is_controller { Some(log(answer)?) } else { None },
    })
}

fn log(answer: &SurveyResponse) -> Option<Log> {
    let directory = |bytes: &[u8]| Uuid::from_slice(bytes).unwrap_or_default();
    let voter =
        |v: &wire::Voter| Some(Voter { id: v.id, directory: directory(&v.directory), dc: data_centre(&v.locality)? });
    let sets = answer.voter_sets.iter().map(|set| set.voters.iter().map(voter).collect::<Option<Vec<_>>>());
    let seal = match &answer.seal {
        Some(seal) => Some(Seal { lost: seal.lost.parse().ok()?, survivors: seal.survivors.clone() }),
        None => None,
    };
    Some(Log {
        id: answer.controller_id,
        directory: directory(&answer.directory),
        is_active: answer.active,
        last: (answer.last_term, answer.last_index),
        voter_sets: sets.collect::<Option<_>>()?,
        seal,
        successor: Some(answer.successor).filter(|successor| *successor > 0),
        failed_over_from: answer.failed_over_from.parse().ok(),
        rivals: answer.rivals.iter().map(|rival| rival.incarnation).collect(),
        absentees: answer.absentees.clone(),
    })
}
