//! What is true of every image, and of every change by one fact.

use super::histories;
use crate::ids::{BrokerId, LeaderEpoch, TopicPartition};
use crate::metadata::image::MetadataImage;
use crate::metadata::record::{ConfigResource, Fact, LeaderChange};
use crate::metadata::topics::{Partition, Topic};
use std::collections::{BTreeMap, BTreeSet};

type ByBroker = BTreeMap<BrokerId, BTreeSet<TopicPartition>>;

fn live(image: &MetadataImage) -> Vec<(TopicPartition, &Partition)> {
    let of = |t: &'_ Topic| t.id;
    let mut all = Vec::new();
    for topic in image.topics.iter().filter(|t| t.is_live()) {
        for (partition, state) in (0u32..).zip(topic.partitions.iter()) {
            all.push((TopicPartition { topic: of(topic), partition }, state));
        }
    }
    all
}

fn by_broker(image: &MetadataImage, list: impl Fn(&Partition) -> Vec<BrokerId>) -> ByBroker {
    let mut found = ByBroker::new();
    for (at, partition) in live(image) {
        for broker in list(partition) {
            found.entry(broker).or_default().insert(at);
        }
    }
    found
}

fn indexes_hold(image: &MetadataImage) {
    let (replicas, isr) = (by_broker(image, |p| p.hosts().collect()), by_broker(image, |p| p.isr.clone()));
    for broker in (1..=6).map(BrokerId) {
        let expected = |list: &ByBroker| list.get(&broker).cloned().unwrap_or_default();
        assert!(image.topics.replicas_on(broker).eq(expected(&replicas)));
        assert!(image.topics.replicas_on_after(broker, None).eq(expected(&replicas)));
        assert!(image.topics.in_sync_replicas_on(broker).eq(expected(&isr)));
        let led: Vec<_> = live(image).into_iter().filter(|(_, p)| p.leader == Some(broker)).map(|(at, _)| at).collect();
        assert!(image.topics.led_by(broker).eq(led));
        let first = live(image).into_iter().filter(|(_, p)| p.replicas.first() == Some(&broker));
        assert_eq!(image.topics.preferred_count(broker), first.count());
        assert_eq!(image.topics.led_count(broker), image.topics.led_by(broker).count());
        if let Some(first) = expected(&isr).first() {
            let others = expected(&isr).into_iter().skip(1);
            assert!(image.topics.in_sync_replicas_on_after(broker, Some(*first)).eq(others));
        }
    }
    let leaderless = live(image).into_iter().filter(|(_, p)| p.leader.is_none()).map(|(at, _)| at);
    assert!(image.topics.leaderless().eq(leaderless));
    let moving = live(image).into_iter().filter(|(_, p)| p.is_moving()).map(|(at, _)| at);
    assert!(image.topics.moving().eq(moving));
    assert_eq!(image.topics.moving_count(), image.topics.moving().count());
    assert_eq!(image.topics.partition_count(), live(image).len());
    assert!(image.topics.deleted().map(|t| t.id).eq(image.topics.iter().filter(|t| !t.is_live()).map(|t| t.id)));
    for topic in image.topics.iter() {
        assert_eq!(image.topics.by_name(&topic.name).map(|t| t.id) == Some(topic.id), topic.is_live());
    }
}

#[test]
fn every_index_equals_a_walk_over_all_partitions() {
    histories(7, |history| {
        indexes_hold(history.last());
        let place = history.rng.below(history.images.len());
        indexes_hold(&history.images[place]);
    });
}

fn lists_hold(p: &Partition) {
    assert!(p.leader.is_none_or(|l| p.isr.contains(&l)), "leader in ISR: {p:?}");
    assert!(p.isr.iter().all(|b| p.is_electable(*b) && !p.elr.contains(b)), "ISR apart from ELR: {p:?}");
    assert!(p.elr.iter().all(|b| p.is_electable(*b)), "{p:?}");
    assert!(p.observers.iter().all(|b| !p.replicas.contains(b)), "observers apart from replicas: {p:?}");
    assert!(p.promoted.iter().all(|b| p.observers.contains(b)), "only observers are promoted: {p:?}");
    assert!(p.unclean_epoch.is_none_or(|e| e <= p.leader_epoch), "{p:?}");
}

fn step_holds(old: &Partition, new: &Partition, own_from: LeaderEpoch) {
    assert!(new.partition_epoch >= old.partition_epoch && new.leader_epoch >= old.leader_epoch, "epochs fall");
    assert!(
        new.leader_epoch <= old.leader_epoch.next().max(own_from),
        "one election a fact, or a link raises the epoch"
    );
    assert!(new == old || new.partition_epoch == old.partition_epoch.next(), "every change raises the partition epoch");
    assert!(
        new.leader == old.leader || new.leader_epoch == old.leader_epoch.next(),
        "a new leader raises the leader epoch"
    );
    assert!(new.unclean_epoch >= old.unclean_epoch);
    let has_left = old.hosts().any(|before| new.hosts().all(|host| host != before));
    assert!(!has_left || new.leader_epoch > old.leader_epoch, "a copy is removed within a leader epoch");
    let held = |b: &BrokerId| old.isr.contains(b) || old.elr.contains(b);
    assert!(new.elr.iter().all(held), "ELR members were in ISR or ELR before");
    let clean = new.unclean_epoch == old.unclean_epoch;
    if new.leader_epoch > old.leader_epoch && clean {
        assert!(new.leader.is_none_or(|l| held(&l)), "a leader from outside ISR and ELR without the unclean mark");
    }
}

#[test]
fn epochs_never_fall_and_isr_and_elr_stay_disjoint() {
    histories(8, |history| {
        for pair in history.images.windows(2) {
            let (old, new) = (&pair[0], &pair[1]);
            assert!(new.cluster.last_broker_epoch >= old.cluster.last_broker_epoch);
            assert!(new.cluster.incarnation >= old.cluster.incarnation);
            for broker in old.brokers.iter() {
                let Some(now) = new.brokers.get(broker.id) else {
                    assert!(broker.is_fenced() && new.topics.replicas_on(broker.id).next().is_none(), "removed in use");
                    continue;
                };
                assert!(now.epoch >= broker.epoch && now.last_unfenced_epoch >= broker.last_unfenced_epoch);
                assert!(now.is_fenced() || now.proved, "unfenced without proof");
                assert!(now.epoch == broker.epoch || now.is_fenced(), "a new registration begins fenced");
            }
            for (at, partition) in live(new) {
                lists_hold(partition);
                if let Some(before) = old.topics.partition(at) {
                    step_holds(before, partition, new.links.foreign_log(at).own_from);
                }
            }
        }
    });
}

#[test]
fn naming_a_leader_always_moves_the_leader_epoch_even_for_the_same_broker() {
    histories(9, |history| {
        for (fact, pair) in history.facts.iter().zip(history.images.windows(2)) {
            let Fact::PartitionsChanged(fact) = fact else { continue };
            for change in &fact.changes {
                let at = TopicPartition { topic: fact.topic, partition: change.partition };
                let epoch = |i: &MetadataImage| i.topics.partition(at).expect("it was changed").leader_epoch;
                let moved = epoch(&pair[1]) > epoch(&pair[0]);
                assert_eq!(moved, change.leader != LeaderChange::Unchanged || change.bump_leader_epoch);
            }
        }
    });
}

#[test]
fn a_change_of_the_rule_clears_the_elr_of_led_partitions_and_of_no_other() {
    let mut cleared = 0;
    histories(10, |history| {
        for (fact, pair) in history.facts.iter().zip(history.images.windows(2)) {
            let resource = match fact {
                Fact::ConfigSet(f) => f.resource,
                Fact::ConfigUnset(f) => f.resource,
                _ => continue,
            };
            let (old, new) = (&pair[0], &pair[1]);
            for (at, before) in live(old) {
                let after = new.topics.partition(at).expect("configs remove no partition");
                let rule =
                    |image: &MetadataImage| image.topics.get(at.topic).map(|topic| image.partition_rule(topic, before));
                let altered = rule(old) != rule(new);
                if altered && before.leader.is_some() && !before.elr.is_empty() {
                    assert!(after.elr.is_empty() && after.partition_epoch == before.partition_epoch.next());
                    assert_eq!(after.leader_epoch, before.leader_epoch);
                    cleared += 1;
                } else {
                    assert_eq!(after, before, "seed {}", history.seed);
                }
                assert!(!altered || matches!(resource, ConfigResource::Cluster | ConfigResource::Topic(_)));
            }
        }
    });
    assert!(cleared > 10, "the histories reach the case: {cleared}");
}

#[test]
fn no_elr_is_left_where_a_changed_protection_lets_the_leader_commit() {
    let (mut commits, mut observers_in_sync) = (0, 0);
    histories(14, |history| {
        for pair in history.images.windows(2) {
            for (at, now) in live(&pair[1]) {
                observers_in_sync += now.promoted.iter().filter(|b| now.isr.contains(b)).count();
                let is_changed = pair[0].topics.partition(at).is_some_and(|old| old.protection != now.protection);
                let topic = pair[1].topics.get(at.topic).expect("it is live");
                if is_changed && now.leader.is_some() && pair[1].satisfies(topic, now, &now.isr) {
                    assert!(now.elr.is_empty(), "seed {}: {now:?}", history.seed);
                    commits += 1;
                }
            }
        }
    });
    assert!(commits > 10 && observers_in_sync > 10, "the histories reach the cases: {commits} {observers_in_sync}");
}

#[test]
fn linked_topics_are_live_and_selected_and_a_foreign_log_changes_only_with_the_partition_epoch() {
    let mut changes = 0;
    histories(16, |history| {
        for pair in history.images.windows(2) {
            let (old, new) = (&pair[0], &pair[1]);
            for topic in new.topics.iter() {
                let link = new.links.of_topic(topic.id);
                assert!(link.is_none_or(|link| topic.is_live() && link.terms.selects_topic(&topic.name)));
                let listed = new.links.iter().filter(|link| new.links.topics_of(link.id).any(|id| id == topic.id));
                assert!(listed.eq(link), "seed {}", history.seed);
            }
            for (at, partition) in live(new) {
                let (before, log) = (old.links.foreign_log(at), new.links.foreign_log(at));
                assert!(before.own_from <= log.own_from && log.own_from <= partition.leader_epoch);
                assert!(!log.is_waiting || new.links.of_topic(at.topic).is_some());
                let Some(earlier) = old.topics.partition(at).filter(|_| log != before) else { continue };
                assert_eq!(partition.partition_epoch, earlier.partition_epoch.next(), "seed {}", history.seed);
                let keeps_epoch = (log.own_from, log.rewind) == (before.own_from, before.rewind);
                assert_eq!(partition.leader_epoch == earlier.leader_epoch, keeps_epoch, "seed {}", history.seed);
                changes += 1;
            }
        }
    });
    assert!(changes > 50, "the histories reach the case: {changes}");
}

#[test]
fn an_excerpt_has_the_named_partitions_in_order_and_indexes_of_its_own() {
    histories(15, |history| {
        let image = history.last().clone();
        let wanted: Vec<_> = live(&image).into_iter().filter(|_| history.rng.one_in(2)).collect();
        let excerpt = image.excerpt(&wanted.iter().map(|(at, _)| *at).collect());
        let content = |(at, partition): (TopicPartition, &Partition)| (at.topic, partition.clone());
        assert!(live(&excerpt).into_iter().map(content).eq(wanted.into_iter().map(content)), "seed {}", history.seed);
        indexes_hold(&excerpt);
        assert_eq!(MetadataImage { topics: image.topics.clone(), ..excerpt }, image);
    });
}

#[test]
fn the_histories_contain_every_kind_of_fact_and_election() {
    let (mut kinds, mut unclean, mut elected_from_elr, mut fenced_leader) = (BTreeSet::new(), 0, 0, 0);
    histories(11, |history| {
        kinds.extend(history.facts.iter().map(Fact::kind));
        for pair in history.images.windows(2) {
            for (at, now) in live(&pair[1]) {
                let Some(old) = pair[0].topics.partition(at) else { continue };
                unclean += usize::from(now.unclean_epoch > old.unclean_epoch);
                elected_from_elr += usize::from(now.leader.is_some_and(|l| old.elr.contains(&l)));
                let fenced = |b: BrokerId| pair[1].brokers.get(b).is_some_and(|b| b.is_fenced());
                fenced_leader += usize::from(now.leader.is_some_and(fenced));
            }
        }
    });
    let expected: BTreeSet<u16> = Fact::KINDS.iter().map(|(kind, _)| *kind).collect();
    assert_eq!(kinds, expected);
    assert!(
        unclean > 100 && elected_from_elr > 100 && fenced_leader > 100,
        "{unclean} {elected_from_elr} {fenced_leader}"
    );
}
