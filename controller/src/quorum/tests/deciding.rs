//! The decider on a quorum whose links can be cut: what it answers when an outcome is not known.

use super::super::Lead;
use super::cluster::{ALL, Cluster, eventually, timers};
use crate::decide::command::{Command, Register, Reply};
use crate::decide::sessions::Sessions;
use crate::decider::{Decider, DeciderHandle, Ended};
use crate::history_check::AppliedReport;
use crate::limits::DOUBT_PAUSE;
use protocol::error::{Effect, ErrorCode};
use protocol::ids::{BatchNo, BrokerId};
use protocol::metadata::batch::MetadataBatch;
use protocol::metadata::brokers::BrokerView;
use protocol::metadata::record::{ClusterFormed, Endpoint, Fact, METADATA_VERSION_MAX};
use protocol::timers::Timers;
use std::collections::BTreeMap;
use uuid::Uuid;

fn deciders(cluster: &Cluster) -> BTreeMap<u32, DeciderHandle> {
    ALL.into_iter().map(|id| (id, decider(cluster, id))).collect()
}

fn decider(cluster: &Cluster, id: u32) -> DeciderHandle {
    let (decider, handle) = Decider::new(cluster.node(id), Sessions::new(timers()), Uuid::from_u128(7));
    drop(tokio::spawn(decider.run()));
    handle
}

async fn active_among(deciders: &BTreeMap<u32, DeciderHandle>, ids: &[u32]) -> u32 {
    eventually("an active controller", async || ids.iter().copied().find(|id| deciders[id].is_active())).await
}

/// Registers a broker, and tries again as a broker would if leadership moves meanwhile. Returns who has answered, and what.
async fn register_among(deciders: &BTreeMap<u32, DeciderHandle>, ids: &[u32], broker: u32) -> (u32, Reply) {
    eventually("a registration", async || {
        let active = active_among(deciders, ids).await;
        match deciders[&active].ask(register(broker)).await {
            Err(error) if matches!(error.code, ErrorCode::NotController | ErrorCode::OutcomeUnknown) => None,
            answer => Some((active, answer.expect("the registration is valid"))),
        }
    })
    .await
}

fn register(broker: u32) -> Command {
    let endpoint = |port| Endpoint { host: "h".to_owned(), port };
    Command::Register(Box::new(Register {
        broker: BrokerId(broker),
        incarnation: Uuid::from_u128(u128::from(broker)),
        internal: endpoint(1),
        client: endpoint(2),
        listeners: Vec::new(),
        locality: "eu/a/r".parse().expect("a locality"),
        directories: vec![Uuid::from_u128(u128::from(broker) + 100)],
        min_metadata_version: 1,
        max_metadata_version: METADATA_VERSION_MAX,
        previous_epoch: None,
        seen: BrokerView::default(),
    }))
}

#[tokio::test]
async fn standbys_refuse_with_a_hint_and_the_active_controller_answers_from_the_verdict() {
    let cluster = Cluster::start(3).await;
    let deciders = deciders(&cluster);
    let (active, answered) = register_among(&deciders, &ALL, 1).await;
    assert!(matches!(answered, Reply::Registered(r) if r.epoch.0 == 1), "{answered:?}");
    assert!(cluster.node(active).committed().brokers.get(BrokerId(1)).is_some(), "applied before it was answered");
    for (id, standby) in deciders.iter().filter(|(id, _)| **id != active) {
        let refused = standby.ask(register(2)).await.expect_err("a standby");
        assert_eq!(refused.code, ErrorCode::NotController);
        eventually("a hint", async || (standby.hint().node_id == active).then_some(())).await;
        assert!(!standby.may_read(), "controller {id}");
    }
}

#[tokio::test]
async fn clusters_that_are_formed_with_one_id_have_different_lives() {
    let formed = async || {
        let cluster = Cluster::start(1).await;
        let _decider = decider(&cluster, 1);
        let quorum = cluster.node(1);
        eventually("a cluster", async || quorum.committed().cluster.is_formed().then_some(())).await;
        quorum.committed().cluster.clone()
    };
    let (old, rebuilt) = (formed().await, formed().await);
    assert_eq!(old.cluster_id, rebuilt.cluster_id);
    assert!(old.life > 0 && rebuilt.life > 0 && old.life != rebuilt.life, "{} and {}", old.life, rebuilt.life);
}

#[tokio::test]
async fn a_cut_off_controller_never_claims_an_outcome_it_cannot_know() {
    let cluster = Cluster::start(3).await;
    let deciders = deciders(&cluster);
    let (old, _) = register_among(&deciders, &ALL, 1).await;
    let others: Vec<u32> = ALL.into_iter().filter(|id| *id != old).collect();
    cluster.isolate(old);
    let refused = deciders[&old].ask(register(2)).await.expect_err("cut off");
    eventually("no reads without a quorum", async || (!deciders[&old].may_read()).then_some(())).await;
    let (new, _) = register_among(&deciders, &others, 3).await;
    cluster.heal();
    let image = cluster.converged(&ALL).await;
    assert!(image.brokers.get(BrokerId(3)).is_some());
    let active: Vec<_> = image.events.of_kind("controller-active").flat_map(|event| &event.subjects).collect();
    assert!([old, new].iter().all(|id| active.contains(&&format!("controller {id}"))), "{active:?}");
    if refused.code.effect() == Effect::None {
        assert!(image.brokers.get(BrokerId(2)).is_none(), "said certainly not, and did: {refused}");
    }
    eventually("the old one steps back", async || (!deciders[&old].is_active()).then_some(())).await;
}

#[tokio::test]
async fn many_commands_share_an_entry_and_each_gets_its_own_answer() {
    let cluster = Cluster::start(1).await;
    let decider = decider(&cluster, 1);
    eventually("active", async || decider.is_active().then_some(())).await;
    let before = cluster.node(1).status().last_index.expect("entries");
    let asked: Vec<_> = (1..=200).map(|id| decider.ask(register(id))).collect();
    let answers = futures_util::future::join_all(asked).await;
    let mut epochs: Vec<u64> = answers
        .into_iter()
        .map(|answer| match answer.expect("registered") {
            Reply::Registered(registered) => registered.epoch.0,
            other => panic!("another answer: {other:?}"),
        })
        .collect();
    epochs.sort_unstable();
    assert_eq!(epochs, (1..=200).collect::<Vec<_>>());
    let entries = cluster.node(1).status().last_index.expect("entries") - before;
    assert!(entries < 50, "{entries} entries for 200 commands");
}

#[tokio::test]
async fn after_a_write_of_unknown_outcome_nobody_decides_until_that_is_resolved() {
    let cluster = Cluster::start(3).await;
    let deciders = deciders(&cluster);
    let (active, _) = register_among(&deciders, &ALL, 1).await;
    let (quorum, lead) = (cluster.node(active), cluster.node(active).lead().borrow().clone());
    let Lead::Me { term } = lead else { panic!("active and does not lead: {lead:?}") };
    cluster.stall_entries(active);
    let unknown = deciders[&active].ask(register(2)).await.expect_err("no follower got it");
    assert_eq!(unknown.code, ErrorCode::OutcomeUnknown, "{unknown}");
    eventually("it steps back", async || (!deciders[&active].is_active()).then_some(())).await;
    for _ in 0..20 {
        quorum.barrier(term).await.expect("heartbeats still reach everybody");
        assert!(!deciders[&active].is_active(), "active while the outcome of its own batch is not known");
    }
    cluster.heal();
    let active = active_among(&deciders, &ALL).await;
    let image = cluster.node(active).committed();
    assert_eq!(image, cluster.converged(&ALL).await, "the active controller has applied everything");
}

#[tokio::test]
async fn a_batch_that_was_dropped_is_answered_as_unknown_and_decided_anew() {
    let cluster = Cluster::start(1).await;
    let (_, term) = cluster.leader().await;
    let (decider, handle) = Decider::new(cluster.node(1), Sessions::new(timers()), Uuid::from_u128(7));
    let mut decided = MetadataBatch { base: cluster.node(1).committed().batch_no, facts: Vec::new() };
    decided.facts.push(Fact::ClusterFormed(ClusterFormed {
        cluster_id: Uuid::from_u128(7),
        incarnation: 1,
        metadata_version: 1,
    }));
    // Another batch is written between the decision and the write.
    cluster.set(&[1], 1000).await;
    let image = cluster.node(1).committed();
    let (error, ended) = decider.write(term, &decided).await.expect_err("dropped");
    assert_eq!(error.code, ErrorCode::OutcomeUnknown, "{error}");
    assert!(matches!(ended, Ended::Refused), "the outcome is known: the barrier is enough");
    assert_eq!(cluster.node(1).committed(), image, "nothing came of it");
    drop(tokio::spawn(decider.run()));
    eventually("active", async || handle.is_active().then_some(())).await;
    handle.ask(register(1)).await.expect("decided on the new image");
}

#[tokio::test]
async fn a_full_disk_does_not_make_the_decider_spin() {
    let cluster = Cluster::start(1).await;
    cluster.leader().await;
    cluster.disks[&1].set_free_space(1 << 20);
    cluster.until("its disk is full", 1, |quorum| quorum.is_disk_full()).await;
    // The decider tries to form the cluster, and is refused each time.
    let mut decider = decider(&cluster, 1);
    let begun = tokio::time::Instant::now();
    for _ in 0..5 {
        decider.active.changed().await.expect("the decider runs");
    }
    assert!(begun.elapsed() >= 4 * DOUBT_PAUSE, "five turns in {:?}", begun.elapsed());
}

/// Members with a smaller `max.inter.dc.rtt.ms` stand for election sooner.
#[tokio::test]
async fn a_leader_uses_the_smallest_round_trip_setting_of_the_members() {
    let cluster = Cluster::start(1).await;
    let quorum = cluster.node(1);
    assert_eq!(quorum.timers_to_lead(), timers());
    let (less, more) = (timers().rtt_ms / 2, timers().rtt_ms * 2);
    quorum.use_least_rtt(less);
    assert_eq!(quorum.timers_to_lead(), Timers::from_rtt(less));
    quorum.use_least_rtt(more);
    assert_eq!(quorum.timers_to_lead(), timers(), "never more than its own");
}

fn report_of(applied: BatchNo, chain_hash: u64) -> AppliedReport {
    AppliedReport { broker: BrokerId(1), epoch: None, applied, chain_hash, tenure_id: None, previous_epoch: None }
}

#[tokio::test]
async fn a_controller_that_lacks_what_a_broker_has_applied_decides_nothing_more_in_its_term() {
    let cluster = Cluster::start(3).await;
    let deciders = deciders(&cluster);
    let (active, _) = register_among(&deciders, &ALL, 1).await;
    let image = cluster.node(active).committed();
    // A batch that it has, or a broker that reports no hash, proves no loss.
    deciders[&active].check_history(report_of(image.batch_no, image.chain_hash));
    deciders[&active].check_history(report_of(BatchNo(1_000), 0));
    deciders[&active].ask(register(2)).await.expect("it decides");
    eventually("it is known to have everything", async || deciders[&active].complete_ago()).await;

    deciders[&active].check_history(report_of(BatchNo(1_000), 7));
    eventually("it is no longer active", async || (!deciders[&active].is_active()).then_some(())).await;
    let before = cluster.node(active).committed().batch_no;
    let refused = deciders[&active].ask(register(3)).await.expect_err("confirmed changes are missing");
    assert_eq!(refused.code, ErrorCode::RefusedBySafetyRule, "{refused}");
    assert!(refused.message.contains("broker 1") && refused.message.contains("quorum recover"), "{refused}");
    // It still leads, and a majority acknowledges that. But a recovery must not believe that it has everything.
    eventually("it still leads", async || cluster.node(active).status().quorum_ack_age).await;
    assert_eq!(deciders[&active].complete_ago(), None);
    assert_eq!(cluster.node(active).committed().batch_no, before, "nor was a broker fenced");
}

/// A standby may send a batch to brokers before the active controller has applied it.
#[tokio::test]
async fn a_broker_that_is_ahead_for_a_moment_does_not_stop_the_controller() {
    let cluster = Cluster::start(3).await;
    let deciders = deciders(&cluster);
    let (active, _) = register_among(&deciders, &ALL, 1).await;
    for broker in 2..=30 {
        let registering = deciders[&active].ask(register(broker));
        let standby = ALL.into_iter().find(|id| *id != active).expect("there are three");
        let reporting = async {
            for _ in 0..5 {
                let image = cluster.node(standby).committed();
                deciders[&active].check_history(report_of(image.batch_no, image.chain_hash));
                tokio::task::yield_now().await;
            }
        };
        tokio::join!(registering, reporting).0.expect("it still decides");
    }
    assert_eq!(deciders[&active].lost_changes(), None);
}
