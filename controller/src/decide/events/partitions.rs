//! Puts changes of partitions into words. A batch may change a partition several times; only its states before and after count.

use super::facts::topic_name;
use super::{Decisions, Round};
use crate::decide::balance::Reason;
use crate::decide::command::Command;
use crate::decide::membership::standing::Fitness;
use crate::decide::text::counted;
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::brokers::BrokerState;
use protocol::metadata::configs::LEADERSHIP;
use protocol::metadata::record::{ConfigResource, ConfigSet, Fact, UncleanElection};
use protocol::metadata::topics::{Partition, changed};
use protocol::rpc::commands::AdminCommand;
use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

/// What else the batch has that can explain a change.
struct Causes<'a> {
    round: &'a Round<'a>,
    /// The brokers that it fences or shuts down.
    stopped: BTreeMap<BrokerId, BrokerState>,
    /// The brokers that it demotes.
    demoted: Vec<BrokerId>,
    unclean: BTreeMap<TopicPartition, &'a UncleanElection>,
    balanced: BTreeMap<TopicPartition, Reason>,
}

struct Change<'a> {
    topic: &'a str,
    at: TopicPartition,
    old: &'a Partition,
    new: &'a Partition,
}

impl Display for Change<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.at.partition)
    }
}

pub(super) fn describe(out: &mut Decisions, round: &Round<'_>, facts: &[Fact]) {
    let mut causes = Causes {
        round,
        stopped: BTreeMap::new(),
        demoted: Vec::new(),
        unclean: BTreeMap::new(),
        balanced: BTreeMap::new(),
    };
    for command in &round.commands {
        if let Command::Balance(steps) = command {
            causes.balanced.extend(steps.iter().map(|step| (step.at, step.reason)));
        }
    }
    // Stands for a partition that this batch creates. Its rule may be degraded from the start.
    let created = Partition::default();
    let before = |at: TopicPartition| round.image.topics.partition(at).unwrap_or(&created);
    let mut after = BTreeMap::new();
    for fact in facts {
        match fact {
            Fact::BrokerFenced(at) => _ = causes.stopped.insert(at.broker, BrokerState::Fenced),
            Fact::BrokerShutdownBegan(at) => _ = causes.stopped.insert(at.broker, BrokerState::ShuttingDown),
            Fact::UncleanElection(f) => {
                _ = causes.unclean.insert(TopicPartition { topic: f.topic, partition: f.partition }, f)
            }
            Fact::ConfigSet(ConfigSet { resource: ConfigResource::Broker(id), key, value })
                if key == LEADERSHIP && value == "demoted" =>
            {
                causes.demoted.push(*id)
            }
            Fact::PartitionsChanged(f) => {
                for change in &f.changes {
                    let at = TopicPartition { topic: f.topic, partition: change.partition };
                    let new = changed(after.get(&at).unwrap_or_else(|| before(at)), change);
                    after.insert(at, new);
                }
            }
            _ => {}
        }
    }
    for (&at, new) in &after {
        // A deleted topic has no leaders, and nobody waits for it.
        if new.leader.is_none() && round.image.topics.get(at.topic).is_some_and(|topic| !topic.is_live()) {
            continue;
        }
        let change = Change { topic: topic_name(round, facts, at.topic), at, old: before(at), new };
        causes.leadership(out, &change);
        causes.replicas(out, &change);
        rule(out, &change);
    }
}

impl Causes<'_> {
    fn leadership(&self, out: &mut Decisions, change: &Change<'_>) {
        let Change { old, new, .. } = change;
        if let Some(election) = self.unclean.get(&change.at) {
            let who = match (self.is_requested(change, true), election.forced_now) {
                (true, true) => "an operator asked for it with --now",
                (true, false) => "an operator asked for it",
                (false, _) => "no replica is known to have every record, and the longest log was elected automatically",
            };
            let subject = format!("{change} (broker {}, offset {})", election.leader, election.log_end);
            return out.warn("election-unclean", subject, &format!("{who}; records from that offset on may be lost"));
        }
        match (old.leader, new.leader) {
            (_, Some(to)) if new.unclean_epoch != old.unclean_epoch => {
                let reason =
                    "the leader's log could not be confirmed after a restart; replicas set aside what it lacks";
                out.warn(super::ELECTION_MARKED, format_args!("{change} (broker {to})"), reason);
            }
            (Some(from), None) => {
                let trouble = self.trouble(from).unwrap_or("cannot go on");
                out.warn(
                    "partition-offline",
                    change,
                    &format!("the leader {trouble}, and no other replica can be elected yet"),
                );
            }
            (None, Some(to)) => {
                let reason = "there was no leader, and an in-sync or eligible replica is available";
                out.info("election", format_args!("{change} (broker {to})"), reason);
            }
            (Some(from), Some(to)) if from != to => {
                out.info("election", format_args!("{change} (broker {to})"), &self.why_replaced(change, from));
            }
            _ => {}
        }
    }

    fn why_replaced(&self, change: &Change<'_>, leader: BrokerId) -> String {
        match self.trouble(leader) {
            Some(trouble) => format!("the leader {trouble}"),
            None if self.is_requested(change, false) => "an operator asked for the preferred leader".to_owned(),
            None if !change.new.is_electable(leader) => "the leader is no longer one of the replicas".to_owned(),
            None if self.balanced.contains_key(&change.at) => "the balancer chose another leader".to_owned(),
            None => "a preferred replica is in sync".to_owned(),
        }
    }

    /// Whether a command of the batch asks for such an election.
    fn is_requested(&self, change: &Change<'_>, unclean: bool) -> bool {
        self.round.admin_commands().any(|command| {
            matches!(command, AdminCommand::ElectLeaders(c) if c.unclean == unclean
                && !c.dry_run
                && (c.topic.is_empty() || c.topic == change.topic)
                && (c.topic.is_empty() || c.partition < 0 || c.partition == i64::from(change.at.partition)))
        })
    }

    fn state(&self, id: BrokerId) -> Option<BrokerState> {
        self.stopped.get(&id).copied().or_else(|| self.round.image.brokers.get(id).map(|broker| broker.state))
    }

    /// What keeps a broker from replicating.
    fn illness(&self, id: BrokerId) -> Option<&'static str> {
        match self.round.sessions.standing().unwell.get(&id) {
            Some(Fitness::Blocked) => Some("hangs or is cut off"),
            Some(Fitness::Full) => Some("has a full disk"),
            Some(Fitness::Slow) => Some("has a slow disk"),
            Some(Fitness::Ailing) => Some("is unwell"),
            _ => self.round.image.loss_around(id).map(|_| "is in a lost data centre"),
        }
    }

    /// What keeps a broker from leading.
    fn trouble(&self, id: BrokerId) -> Option<&'static str> {
        let standing = self.round.sessions.standing();
        match (self.state(id), self.illness(id)) {
            (Some(BrokerState::Fenced), _) => Some("was fenced"),
            (Some(BrokerState::ShuttingDown), _) => Some("is shutting down"),
            (_, Some(illness)) => Some(illness),
            _ if standing.slow_senders.contains(&id) => Some("sends too slowly"),
            _ if standing.lagging.contains(&id) => Some("is behind the metadata"),
            _ if self.is_demoted(id) => Some("is demoted"),
            _ => None,
        }
    }

    fn is_demoted(&self, id: BrokerId) -> bool {
        self.round.image.is_demoted(id) || self.demoted.contains(&id)
    }

    fn replicas(&self, out: &mut Decisions, change: &Change<'_>) {
        let Change { old, new, .. } = change;
        // That a broker leaves its ISRs when it stops goes without saying.
        let has_left = |id: &&BrokerId| {
            !new.isr.contains(id) && new.is_electable(**id) && self.state(**id) == Some(BrokerState::Active)
        };
        for id in old.isr.iter().filter(has_left) {
            let reason = format!("the replica {}", self.illness(*id).unwrap_or("is not in sync with the leader"));
            out.warn("isr-shrunk", format_args!("{change} (broker {id})"), &reason);
        }
        for id in new.promoted.iter().filter(|id| !old.promoted.contains(id)) {
            let reason = "the replicas alone cannot satisfy the durability rule";
            out.warn("observer-promoted", format_args!("{change} (broker {id})"), reason);
        }
        if let Some(reason) = self.balanced.get(&change.at).filter(|_| new.is_moving() && !old.is_moving()) {
            out.info("balancer-move", change, reason.name());
        }
    }
}

fn rule(out: &mut Decisions, change: &Change<'_>) {
    match (change.old.protection.degraded, change.new.protection.degraded) {
        (old, Some(new)) if old != Some(new) => {
            let (replicas, dcs) =
                (counted(new.min_replicas.into(), "replica"), counted(new.min_dcs.into(), "data centre"));
            out.warn(
                "rule-degraded",
                change,
                &format!("a data centre's replicas are out, so {replicas} in {dcs} may acknowledge"),
            );
        }
        (Some(_), None) => {
            out.info("rule-restored", change, "the ISR satisfies the full rule, or degrading is no longer allowed")
        }
        _ => {}
    }
}
