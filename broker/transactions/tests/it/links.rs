//! Transactions while their link changes owners. The link has the topic `events`.

use crate::holds::{hold, of_events};
use crate::support::*;
use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::ids::{LinkId, TopicId};
use protocol::metadata::draft::Fold;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState, Patterns, Permit, Terms};
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::metadata::record::{ClusterFormed, Fact, METADATA_VERSION_MAX, TopicCreated};
use protocol::permits::LinkPermit;
use std::sync::Arc;
use transactions::limits::{DRAIN_MS, ENDING_WAIT_MS_MAX};
use transactions::{
    Hold, Import, LinkRefusal, LinkRequest, LinkResponse, Links, Partition, Permits, Request, group_entry,
};
use uuid::Uuid;

const LINK: LinkId = LinkId(Uuid::from_u128(77));

fn patterns(pattern: &str) -> Patterns {
    Patterns(vec![pattern.to_owned()])
}

/// The link in a state, with these transactional ids.
fn link(state: LinkState, ids: &str) -> Link {
    let terms = Terms { topics: patterns("events"), transactional_ids: patterns(ids), ..Terms::default() };
    Link { id: LINK, name: "dr".to_owned(), terms, state, turn: 1, step: 2, ..Link::default() }
}

impl World {
    fn link(&mut self, link: Link) {
        let (mut image, metadata_version) = (MetadataImage::default(), METADATA_VERSION_MAX);
        let (cluster_id, topic, name) = (Uuid::from_u128(9), TopicId(Uuid::from_u128(10)), "events".to_owned());
        image.fold(&Fact::ClusterFormed(ClusterFormed { cluster_id, incarnation: 1, metadata_version }));
        image.fold(&Fact::TopicCreated(TopicCreated { topic, name, replication_factor: 1, created_ms: 0 }));
        image.fold(&Fact::LinkSet(Link { state: LinkState::Owning, step: 1, ..link.clone() }));
        image.fold(&Fact::LinkSet(link));
        self.settings.links = Links::of(&image);
        self.coordinator.configure(self.settings.clone(), self.now());
        self.pass(0);
    }

    /// What the last cut of a switchover carries.
    fn carried(&mut self) -> Vec<(String, Bytes)> {
        let last = Hold { carried_ids: patterns("t"), counted_ids: patterns("t"), is_exact: true, ..of_events(9) };
        let Ok(LinkResponse::Held(held)) = self.ask::<Linked>(0, hold(last)) else { panic!("it does not hold") };
        assert_eq!((held.open_transactions, self.release(9)), (0, Ok(LinkResponse::Released)));
        held.ids
    }

    fn import(&mut self, ids: &[(String, Bytes)]) -> Linked {
        let import = Import { link: LINK, ids: ids.iter().cloned().collect(), is_complete: true };
        self.ask(0, Request::Link(LinkRequest::Import(import)))
    }
}

#[test]
fn no_transaction_joins_a_link_that_drains_and_open_ones_can_finish() {
    for ids in ["t", "others"] {
        let (mut world, producer) = World::in_transaction(3);
        world.link(link(LinkState::Draining, ids));
        assert_eq!((world.add(3, producer, 1), world.end(3, producer, true)), (0, Ok(producer)));
        world.write_markers();
        let refused = world.send(3, add(producer, 0));
        world.pass(ENDING_WAIT_MS_MAX);
        let refused = world.answer::<AddPartitionsToTxnResult>(refused).map(|result| error(&result));
        assert_eq!(refused, Some(KafkaError::ConcurrentTransactions.code()));
        let waiting = world.send(3, add(producer, 0));
        world.link(link(LinkState::Owning, ids));
        assert_eq!(world.answer::<AddPartitionsToTxnResult>(waiting).map(|result| error(&result)), Some(0));
    }
}

#[test]
fn a_transaction_that_is_open_elsewhere_does_not_join_a_link_that_drains() {
    let mut world = World::new();
    let producer = world.init(None).expect("it is the first");
    world.link(link(LinkState::Draining, "others"));
    let elsewhere = Partition { topic: "elsewhere".to_owned(), topic_id: None, index: 0 };
    assert_eq!(world.ask::<AddOffsetsToTxnResponse>(3, add_offsets(producer, &elsewhere)).error_code, 0);
    let waiting = world.send(3, add(producer, 0));
    assert!(world.answer::<AddPartitionsToTxnResult>(waiting).is_none());
    world.link(link(LinkState::Closed, "others"));
    let refused = world.answer::<AddPartitionsToTxnResult>(waiting).map(|result| error(&result));
    assert_eq!((refused, world.state().as_str()), (Some(KafkaError::NotCoordinator.code()), "Ongoing"));
}

#[test]
fn open_transactions_are_aborted_ten_seconds_after_draining_began_whoever_coordinates_then() {
    for is_cancelled in [false, true] {
        let mut world = World::new();
        let Request::InitProducerId(usual) = init(None) else { panic!("another request") };
        let patient = Request::InitProducerId(InitProducerIdRequest { transaction_timeout_ms: 600_000, ..usual });
        let producer = producer(&world.ask(5, patient)).expect("it is the first");
        assert_eq!(world.add(5, producer, 0), 0);
        world.pass(60_000);
        world.link(link(LinkState::Draining, "t"));
        world.pass(4_000);
        assert_eq!(world.add(5, producer, 1), 0);
        world.fail_over();
        world.pass(DRAIN_MS - 4_001);
        assert_eq!(world.state(), "Ongoing");
        if is_cancelled {
            world.link(link(LinkState::Owning, "t"));
        }
        world.pass(1);
        assert_eq!(world.state(), if is_cancelled { "Ongoing" } else { "PrepareAbort" });
    }
}

#[test]
fn the_ids_of_a_link_that_takes_no_writes_do_not_change() {
    let (mut world, producer) = World::in_transaction(3);
    world.link(link(LinkState::Fenced, "t"));
    assert_eq!(world.state(), "PrepareAbort");
    assert_eq!(world.import(&[]), Err(LinkRefusal::StillOpen("t".to_owned())));
    world.write_markers();
    let (records, elsewhere) = (world.log.len(), KafkaError::NotCoordinator.code());
    assert_eq!((world.init(None), world.end(5, producer, false)), (Err(elsewhere), Err(elsewhere)));
    assert_eq!(world.add(3, producer, 0), elsewhere);
    assert_eq!(world.add(5, producer, 0), KafkaError::ConcurrentTransactions.code(), "a leader asks");
    assert_eq!(world.log.len(), records);
}

#[test]
fn a_fenced_owner_imports_nothing_while_a_commit_lacks_a_marker_in_the_link() {
    for ids in ["t", "others"] {
        let (mut world, producer) = World::in_transaction(3);
        assert_eq!(world.end(3, producer, true), Ok(producer));
        world.link(link(LinkState::Fenced, ids));
        world.fail_over();
        assert_eq!(world.import(&[]), Err(LinkRefusal::Stuck("t".to_owned())), "{ids}");
        world.write_markers();
        assert_eq!(world.import(&[]), Ok(LinkResponse::Imported), "{ids}");
    }
}

#[test]
fn a_commit_needs_a_permit_within_the_bound() {
    for ids in ["t", "others"] {
        let (mut world, producer) = World::in_transaction(5);
        let mut bounded = Link { is_mirrored: true, ..link(LinkState::Owning, ids) };
        bounded.terms.max_lag_ms = Some(1_000);
        world.link(bounded);
        let Request::End(request) = end(producer, true) else { panic!("another request") };
        let (now, refused) = (world.now().mono, KafkaError::NotCoordinator.code());
        assert_eq!(world.end(5, producer, true), Err(refused));
        for (confirmed_at, expected) in [(now - 1_000, refused), (now - 999, 0)] {
            let permits = Permits::from([(LINK, Permit { turn: 1, confirmed_at: Some(confirmed_at) }.into())]);
            let ended: EndTxnResponse = world.ask(5, Request::EndWithPermits(request.clone(), permits));
            assert_eq!(ended.error_code, expected);
        }
    }
}

#[test]
fn a_producer_continues_in_the_other_cluster_even_if_the_answer_to_its_commit_was_lost() {
    for version in [3, 5] {
        let (mut owner, producer) = World::in_transaction(version);
        let next = owner.end(version, producer, true).expect("nothing is in its way");
        owner.write_markers();
        owner.link(link(LinkState::Closed, "t"));
        let (carried, mut mirror) = (owner.carried(), World::new());
        mirror.link(link(LinkState::TakingOver, "t"));
        for _ in 0..2 {
            assert_eq!((mirror.import(&carried), mirror.log.len()), (Ok(LinkResponse::Imported), 1));
        }
        mirror.link(link(LinkState::Owning, "t"));
        mirror.fail_over();
        assert_eq!(mirror.end(version, producer, true), Ok(next));
        assert_eq!(mirror.add(version, next, 0), 0);
        assert_eq!(mirror.import(&carried), Err(LinkRefusal::NotAMirror));
    }
}

#[test]
fn a_switchover_of_its_id_does_not_acknowledge_a_commit_that_another_link_may_have_lost() {
    for version in [3, 5] {
        let (mut owner, producer) = World::with_lineage();
        owner.link(Link { id: LinkId(Uuid::from_u128(78)), ..link(LinkState::Owning, "others") });
        owner.run(version, producer, true);
        let (carried, mut mirror) = (owner.carried(), World::new());
        mirror.link(link(LinkState::TakingOver, "t"));
        assert_eq!(mirror.import(&carried), Ok(LinkResponse::Imported));
        mirror.link(link(LinkState::Owning, "t"));
        mirror.fail_over();
        assert_eq!(mirror.end(version, producer, true), Err(KafkaError::ProducerFenced.code()));
        assert!(mirror.init(None).is_ok());
    }
}

#[test]
fn a_switchover_acknowledges_a_commit_in_its_own_link_even_if_the_id_has_joined_that_since() {
    for (version, ids) in [(3, "t"), (5, "t"), (3, "others"), (5, "others")] {
        let (mut owner, producer) = World::with_lineage();
        owner.link(link(LinkState::Owning, ids));
        let next = owner.run(version, producer, true);
        owner.link(link(LinkState::Closed, "t"));
        let (carried, mut mirror) = (owner.carried(), World::new());
        mirror.link(link(LinkState::TakingOver, "t"));
        assert_eq!(mirror.import(&carried), Ok(LinkResponse::Imported));
        mirror.link(Link { turn: 2, ..link(LinkState::Owning, "t") });
        mirror.fail_over();
        assert_eq!(mirror.end(version, producer, true), Ok(next));
    }
}

#[test]
fn a_new_mirror_forgets_the_ids_of_the_link_and_takes_no_damaged_ones() {
    let (mut world, producer) = World::in_transaction(5);
    let ongoing = world.log.last().and_then(|record| record.value.clone()).expect("it was appended");
    assert!(world.end(5, producer, true).is_ok());
    world.write_markers();
    assert_eq!(world.ask::<InitProducerIdResponse>(5, of("local", init(None))).error_code, 0);
    world.link(link(LinkState::Mirroring, "t"));
    for value in [ongoing, Bytes::from_static(&[0, 1, 7]), Bytes::new()] {
        assert_eq!(world.import(&[("t".to_owned(), value)]), Err(LinkRefusal::BadState("t".to_owned())));
    }
    assert_eq!(world.state(), "CompleteCommit");
    assert_eq!(world.import(&[]), Ok(LinkResponse::Imported));
    world.fail_over();
    let all = ListTransactionsRequest { duration_filter: -1, ..Default::default() };
    let listed: ListTransactionsResponse = world.ask(0, Request::List(all));
    let ids: Vec<_> = listed.transaction_states.iter().map(|state| state.transactional_id.as_str()).collect();
    assert_eq!(ids, ["local"]);
}

#[test]
fn a_repeated_commit_whose_outcome_is_forgotten_is_fatal() {
    let fail_over_or_restore: fn(&mut World) = |world| *world = World::new();
    let fail_back = |world: &mut World| {
        world.link(link(LinkState::Stopping, "t"));
        assert_eq!(world.import(&[]), Ok(LinkResponse::Imported));
        world.link(link(LinkState::Owning, "t"));
    };
    let expire = |world: &mut World| world.pass(2 * world.settings.id_expiration_ms.cast_unsigned());
    let (old, new) = (KafkaError::InvalidProducerEpoch, KafkaError::ProducerFenced);
    for forget in [fail_over_or_restore, fail_back, expire] {
        for (version, fenced) in [(1, old), (3, new), (5, new)] {
            let (mut world, producer) = World::in_transaction(version);
            assert!(world.end(version, producer, true).is_ok());
            world.write_markers();
            forget(&mut world);
            assert_eq!(world.end(version, producer, true), Err(fenced.code()));
            // Clusters give out different producer ids, but each `World` begins with the same one.
            assert_eq!(world.ask::<InitProducerIdResponse>(5, of("local", init(None))).error_code, 0);
            let successor = world.init(None).expect("the id is free");
            assert_eq!(world.add(version, successor, 0), 0);
            assert_eq!(world.end(version, producer, true), Err(fenced.code()));
            assert_eq!((world.init(Some(producer)), world.state().as_str()), (Err(new.code()), "Ongoing"));
        }
    }
}

#[test]
fn a_failback_forgets_the_outcome_of_an_id_whose_marker_is_deferred_and_keeps_the_marker() {
    let (mut world, producer) = World::ended_while_deleted(3, true);
    world.link(link(LinkState::Stopping, "t"));
    assert_eq!(world.import(&[]), Ok(LinkResponse::Imported));
    world.link(link(LinkState::Owning, "t"));
    world.fail_over();
    // This commit is that of a later transaction, which was lost with the other cluster.
    assert_eq!(world.end(3, producer, true), Err(KafkaError::ProducerFenced.code()));
    assert!(world.init(None).is_ok());
    assert_eq!(world.marks.len(), 1);
}

/// A link that has the group `g`, and not the transactional id.
fn with_group(state: LinkState) -> Link {
    let mut link = link(state, "others");
    link.terms.groups = patterns("g");
    link
}

/// What the coordinator of group `g` asks before it takes offsets.
fn confirm_group(producer: Producer) -> Request {
    let Request::AddPartitions(usual) = add(producer, 0) else { panic!("another request") };
    let offsets = AddPartitionsToTxnTopic { name: OFFSETS_TOPIC.to_owned(), partitions: vec![0] };
    Request::AddPartitions(AddPartitionsToTxnTransaction { topics: vec![offsets, group_entry("g")], ..usual })
}

#[test]
fn a_switchover_waits_for_a_transaction_that_has_only_a_group_of_the_link_and_lets_it_finish() {
    for version in [3, 5] {
        let mut world = World::new();
        let producer = world.init(None).expect("it is the first");
        let offsets = Partition { topic: OFFSETS_TOPIC.to_owned(), topic_id: None, index: 0 };
        world.send(version, if version == 3 { add_offsets(producer, &offsets) } else { confirm_group(producer) });
        world.link(with_group(LinkState::Draining));
        world.fail_over();
        let held = world.ask::<Linked>(0, hold(Hold { counted_groups: patterns("g"), ..of_events(1) }));
        assert!(matches!(held, Ok(LinkResponse::Held(held)) if held.open_transactions == 1));
        assert_eq!(world.release(1), Ok(LinkResponse::Released));
        assert_eq!(world.add(version, producer, 0), 0, "its output would otherwise wait for the switchover");
        let next = world.end(version, producer, true).expect("it has joined in time");
        world.write_markers();
        let waiting = world.send(5, confirm_group(next));
        assert!(world.answer::<AddPartitionsToTxnResult>(waiting).is_none(), "no further one joins");
    }
}

#[test]
fn offsets_of_a_group_whose_link_has_closed_are_not_committed() {
    let mut world = World::new();
    let producer = world.init(None).expect("it is the first");
    world.send(5, confirm_group(producer));
    world.link(with_group(LinkState::Closed));
    assert_eq!(world.state(), "PrepareAbort");
}

#[test]
fn a_commit_is_acknowledged_only_within_the_bound_of_its_topics_or_after_a_switchover() {
    let (mut world, producer) = World::in_transaction(5);
    let mut bounded = Link { is_mirrored: true, ..link(LinkState::Owning, "others") };
    bounded.terms.max_lag_ms = Some(1_000);
    world.link(bounded.clone());
    let (Request::End(request), now) = (end(producer, true), world.now().mono) else { panic!("another request") };
    let ahead = Arc::new([(TopicId(Uuid::from_u128(10)), now)].into());
    let permits = Permits::from([(LINK, LinkPermit { whole: Permit { turn: 1, confirmed_at: None }, ahead })]);
    assert_eq!(world.ask::<EndTxnResponse>(5, Request::EndWithPermits(request, permits.clone())).error_code, 0);
    world.write_markers();
    world.fail_over();
    let asked = world.ask::<Linked>(0, Request::Link(LinkRequest::Reach("t".to_owned())));
    let Ok(LinkResponse::Reach(reach)) = asked else { panic!("another answer") };
    for (state, late_ms, expected) in [
        (LinkState::Owning, 999, true),
        (LinkState::Owning, 1_000, false),
        (LinkState::Closed, 999, true),
        (LinkState::Fenced, 0, false),
        (LinkState::Mirroring, 9_000, true),
    ] {
        world.link(Link { state, ..bounded.clone() });
        assert_eq!(
            world.settings.links.may_acknowledge("t", Some(&reach), &permits, now + late_ms),
            expected,
            "{state:?}"
        );
    }
}

#[test]
fn a_coordinator_that_was_down_in_the_failover_acknowledges_no_commit_from_its_stale_state() {
    let (mut world, producer) = World::in_transaction(3);
    assert_eq!(world.end(3, producer, true), Ok(producer));
    world.write_markers();
    let mut open = link(LinkState::Owning, "t");
    open.awaited.transactions = vec![false, true];
    world.link(open.clone());
    assert_eq!(world.import(&[]), Ok(LinkResponse::Imported));
    assert_eq!(world.end(3, producer, true), Ok(producer), "its coordinator is not the awaited one");
    open.awaited.transactions.reverse();
    world.link(open);
    assert_eq!(world.end(3, producer, true), Err(KafkaError::NotCoordinator.code()));
    assert_eq!(world.import(&[]), Ok(LinkResponse::Imported));
    world.link(link(LinkState::Owning, "t"));
    assert!(world.end(3, producer, true).is_err());
}

#[test]
fn an_awaited_coordinator_has_no_transaction_in_the_link_even_for_an_id_outside_of_it() {
    let mut awaiting = link(LinkState::Owning, "others");
    awaiting.awaited.transactions = vec![true];
    let (mut world, producer) = World::in_transaction(3);
    world.link(awaiting.clone());
    world.write_markers();
    assert!(world.end(3, producer, true).is_err(), "an open one is aborted");

    let (mut world, producer) = World::in_transaction(3);
    assert_eq!(world.end(3, producer, true), Ok(producer));
    world.write_markers();
    world.link(awaiting);
    assert_eq!(world.add(3, producer, 0), KafkaError::NotCoordinator.code());
    world.link(link(LinkState::Owning, "others"));
    assert_eq!(world.add(3, producer, 0), 0);
}
