//! Puts the facts of a batch into words, except for changes of partitions. A reason names no broker, topic or partition, so that one
//! failure makes one event.

use super::{Decisions, Round, partitions};
use crate::decide::text::counted;
use protocol::ids::{BrokerId, TopicId};
use protocol::metadata::backup::{Backup, Restore};
use protocol::metadata::brokers::BrokerState;
use protocol::metadata::features::Feature;
use protocol::metadata::links::{Link, LinkState, RewindTo};
use protocol::metadata::record::{BrokerRef, BrokerRegistered, Fact, LossCause, PartitionsRewound, RestoreEnded};
use protocol::rpc::commands::AdminCommand;

/// The decisions of a batch. Those about partitions come last, since they follow from the others.
pub(super) fn describe(round: &Round<'_>, facts: &[Fact]) -> Decisions {
    let mut out = Decisions::default();
    for fact in facts {
        of_cluster(&mut out, fact);
        of_brokers(&mut out, round, facts, fact);
        of_topics(&mut out, round, facts, fact);
        of_links_and_backup(&mut out, round, facts, fact);
    }
    partitions::describe(&mut out, round, facts);
    out
}

/// The name of a topic that a fact of this batch is about.
pub(super) fn topic_name<'a>(round: &Round<'a>, facts: &'a [Fact], id: TopicId) -> &'a str {
    let known = round.image.topics.get(id);
    let given = |fact: &'a Fact| match fact {
        Fact::TopicCreated(f) if f.topic == id => Some(&f.name),
        Fact::TopicUndeleted(f) if f.topic == id => Some(&f.name),
        _ => None,
    };
    let new = if known.is_some_and(|topic| topic.is_live()) { None } else { facts.iter().find_map(given) };
    new.or(known.map(|topic| &topic.name)).expect("a legal fact is about a topic of the image or of its batch")
}

fn of_cluster(out: &mut Decisions, fact: &Fact) {
    match fact {
        Fact::ClusterFormed(f) => {
            let reason = format!("its controllers started with empty directories; its id is {}", f.cluster_id);
            out.info("cluster-formed", "the cluster", &reason);
        }
        Fact::MetadataVersionFinalized(f) => {
            out.info(
                "cluster-upgraded",
                "the cluster",
                &format!("an operator raised metadata.version to {}", f.version),
            );
        }
        Fact::DataCentreLost(f) => {
            let reason = match f.cause {
                LossCause::Down => "none of its brokers is active",
                LossCause::CutOff => "its brokers cannot replicate with those of another data centre",
                LossCause::Failover => "an operator declared it lost",
            };
            out.warn("dc-lost", format!("data centre {}", f.dc), reason);
        }
        Fact::DataCentreReturned(dc) => {
            out.info("dc-returned", format!("data centre {dc}"), "it no longer counts as down or cut off")
        }
        _ => {}
    }
}

fn broker(id: BrokerId) -> String {
    format!("broker {id}")
}

fn of_brokers(out: &mut Decisions, round: &Round<'_>, facts: &[Fact], fact: &Fact) {
    match fact {
        Fact::BrokerRegistered(f) => registered(out, round, f),
        Fact::BrokerFenced(at) => fenced(out, round, facts, *at),
        Fact::BrokerUnfenced(at) => {
            out.info("broker-unfenced", broker(at.broker), "it is ready, and has caught up with the metadata");
        }
        Fact::BrokerShutdownBegan(at) => {
            let orders = |c: &AdminCommand| matches!(c, AdminCommand::ShutdownBroker(c) if c.broker_id == at.broker.0);
            let is_ordered = round.admin_commands().any(orders);
            let reason = if is_ordered { "an operator asked for it" } else { "its process was told to stop" };
            out.info("broker-stopping", broker(at.broker), reason);
        }
        Fact::BrokerRemoved(at) => out.info("broker-removed", broker(at.broker), "an operator removed it"),
        _ => {}
    }
}

fn registered(out: &mut Decisions, round: &Round<'_>, new: &BrokerRegistered) {
    let (is_warning, reason) = match round.image.brokers.get(new.broker) {
        None => (false, "it is new"),
        Some(old) if old.directories != new.directories => (true, "it started with another data directory"),
        Some(old) if old.process_id == new.process_id => (false, "the same process registered again"),
        Some(_) => (false, "it restarted"),
    };
    out.add("broker-registered", is_warning, broker(new.broker), reason);
}

fn fenced(out: &mut Decisions, round: &Round<'_>, facts: &[Fact], at: BrokerRef) {
    let has_stopped = round.image.brokers.get(at.broker).is_some_and(|b| b.state == BrokerState::ShuttingDown)
        && round.image.topics.in_sync_replicas_on(at.broker).next().is_none();
    let is_replaced = facts.iter().any(|fact| matches!(fact, Fact::BrokerRegistered(new) if new.broker == at.broker));
    let silence = format!("it sent no heartbeat for {} ms", round.sessions.timers().session_timeout_ms);
    let reason = match round.sessions.contact(at.broker, at.epoch) {
        _ if has_stopped => "it has shut down",
        _ if is_replaced => "it registered again before its session had expired",
        Some(contact) if contact.regressed => "it reported older metadata than before",
        Some(contact) if contact.reset => "its connection was closed, and it sent no more heartbeats",
        _ => &silence,
    };
    out.add("broker-fenced", !has_stopped, broker(at.broker), reason);
}

fn of_topics(out: &mut Decisions, round: &Round<'_>, facts: &[Fact], fact: &Fact) {
    let topic = |id: TopicId| format!("topic {}", topic_name(round, facts, id));
    match fact {
        Fact::TopicDeleted(f) => {
            let name = topic_name(round, facts, f.topic);
            let is_asked = round.admin_commands().any(|c| matches!(c, AdminCommand::DeleteTopic(c) if c.name == name));
            let reason = if is_asked { "a client asked for it" } else { "the owner of its link no longer has it" };
            out.info("topic-deleted", topic(f.topic), reason);
        }
        Fact::TopicUndeleted(f) => {
            let is_asked = round.admin_commands().any(|c| matches!(c, AdminCommand::RestoreTopic(_)));
            let reason = if is_asked { "a client asked for it" } else { "a link mirrors it again" };
            out.info("topic-restored", format!("topic {}", f.name), reason);
        }
        Fact::TopicDiscarded(f) => {
            out.warn("topic-discarded", topic(f.topic), "a disk is short of room, so it cannot be restored any more");
        }
        Fact::TopicPurged(f) => out.info("topic-purged", topic(f.topic), why_purged(round, f.topic)),
        Fact::TopicRestoring(f) => out.info("topic-restoring", topic(f.topic), "the restore fills it from the backup"),
        _ => {}
    }
}

fn why_purged(round: &Round<'_>, id: TopicId) -> &'static str {
    match round.image.topics.get(id) {
        Some(topic) if !topic.is_live() && !topic.is_restorable() => "it was discarded",
        _ if round.image.cluster.allows(Feature::TopicRestore) => "delete.grace.ms is over",
        _ => "delete.grace.ms is over, or a disk is short of room",
    }
}

fn of_links_and_backup(out: &mut Decisions, round: &Round<'_>, facts: &[Fact], fact: &Fact) {
    let image = round.image;
    match fact {
        Fact::LinkSet(new) => link_set(out, image.links.get(new.id), new),
        Fact::LinkRemoved(f) => {
            let name = image.links.get(f.link).map_or_else(|| f.link.to_string(), |link| link.name.clone());
            out.info(
                "link-deleted",
                format!("link {name}"),
                "it was deleted in one of its clusters, or the peer refused it",
            );
        }
        Fact::PartitionsRewound(f) => rewound(out, round, topic_name(round, facts, f.topic), f),
        Fact::BackupSet(new) => backup_set(out, image.backup.running(), new),
        Fact::RestoreBegan(f) => restore_began(out, f),
        Fact::RestoreEnded(f) => restore_ended(out, image.backup.running_restore(), f),
        _ => {}
    }
}

/// The coordinator of links decides these steps, and each change of state has its own cause.
fn link_set(out: &mut Decisions, old: Option<&Link>, new: &Link) {
    use LinkState::{Closed, Draining, Fenced, Mirroring, Owning, Resyncing, Stopping, TakingOver};
    let (kind, is_warning, reason) = match (old.map(|old| old.state), new.state) {
        (Some(from), to) if from == to => return,
        (None, Owning) => ("link-created", false, "another cluster asked to mirror this one"),
        (None, _) => ("link-created", false, "an operator made this cluster a mirror"),
        (_, TakingOver) => ("link-switchover", false, "an operator asked this cluster to take over"),
        (_, Draining) => ("link-switchover", false, "the mirror asked to take over, so no transactions begin here"),
        (_, Closed) => ("link-switchover", false, "all transactions have ended, so writes stop here"),
        // A switch of either kind that a recovery has lost is made again. The next state has its event.
        (_, Stopping) if new.is_unchecked => return,
        (_, Mirroring) if new.is_unchecked => {
            ("link-switchover", false, "a recovery had lost that this cluster is the mirror")
        }
        (Some(TakingOver), Stopping) => {
            ("link-switchover", false, "copying stops: the owner has handed over, or a failover ended the wait")
        }
        (_, Stopping) => ("link-failover", true, "an operator gave up on the owner; what was not copied is missing"),
        (Some(Stopping), Owning) => ("link-owned", false, "this cluster is now the owner, and takes writes"),
        (_, Owning) => ("link-switchover", false, "it was cancelled or has to drain again, so writes go on here"),
        (_, Fenced) => ("link-fenced", true, "the other cluster has taken over, so writes stop here"),
        (_, Resyncing) => ("link-resync", false, "an operator asked to set aside what the owner lacks"),
        (Some(Closed), Mirroring) => ("link-switchover", false, "this cluster has handed over, and is now the mirror"),
        (Some(Resyncing | Fenced), Mirroring) => ("link-resync", false, "it has ended, and this cluster is the mirror"),
        (_, Mirroring) => ("link-switchover", false, "it was cancelled, and this cluster stays the mirror"),
    };
    out.add(kind, is_warning, format!("link {} (turn {})", new.name, new.turn), reason);
}

fn rewound(out: &mut Decisions, round: &Round<'_>, name: &str, fact: &PartitionsRewound) {
    let copies = round.image.links.of_topic(fact.topic).is_some_and(|link| link.state.copies());
    for partition in &fact.partitions {
        let (offset, reason) = match partition.rewind.to {
            RewindTo::End(offset) if copies => {
                (offset, "its log differs from the owner's or may lack tombstones, so later records are set aside")
            }
            RewindTo::End(offset) => (offset, "a failover sets later records aside, because they are beyond its cut"),
            RewindTo::Empty(offset) => (offset, "its link cannot continue the log, which begins anew"),
        };
        out.warn("partition-rewound", format_args!("{name}/{} (offset {offset})", partition.partition), reason);
    }
}

fn backup_set(out: &mut Decisions, running: Option<&Backup>, new: &Backup) {
    let store = format!("store {}", new.store);
    let held_back = running.filter(|old| old.history == new.history).map(|old| old.holds_back);
    match (held_back, new.holds_back) {
        _ if !new.is_running => out.info("backup-stopped", store, "an operator stopped it"),
        (Some(true), false) => {
            out.warn(
                "backup-yielded",
                store,
                "a disk is filling up, so retention and compaction no longer wait for it",
            );
        }
        (Some(false), true) => out.info("backup-resumed", store, "retention and compaction wait for it again"),
        _ => out.info("backup-started", store, &format!("an operator started it, in history {}", new.history)),
    }
}

fn restored(restore: &Restore) -> String {
    if restore.is_whole { "the cluster".to_owned() } else { counted(restore.topic_count as usize, "topic") }
}

fn restore_began(out: &mut Decisions, restore: &Restore) {
    let Restore { cut, history, store, .. } = restore;
    let inexact = if restore.is_inexact { ", even if it is inexact" } else { "" };
    let reason = format!("an operator chose cut {cut} of history {history} in store {store}{inexact}");
    out.warn("restore-began", restored(restore), &reason);
}

fn restore_ended(out: &mut Decisions, restore: Option<&Restore>, end: &RestoreEnded) {
    let subject = restore.map_or_else(|| format!("restore {}", end.id), restored);
    match end.skipped_records {
        _ if end.is_cancelled => out.warn("restore-ended", subject, "it was cancelled, and its topics are deleted"),
        0 => out.info("restore-ended", subject, "all topics are complete, and open to clients"),
        skipped => out.warn(
            "restore-ended",
            subject,
            &format!("the topics are open; records left out because of damage: {skipped}"),
        ),
    }
}
