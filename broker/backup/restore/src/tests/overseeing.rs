//! When the overseer commits offsets and opens the topics.

use archive::Expiry;
use archive::store::StoreError;
use archive::testing::{Fault, Op, block_on, partition};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LinkId, Millis};
use protocol::metadata::backup::RestoreState;
use protocol::metadata::links::{Link, LinkState, Patterns, Terms};
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::metadata::record::Fact;
use protocol::metadata::recovery::{begin_again, next_incarnation};
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::admin::v1::change_backup_request::Change;
use protocol::rpc::pb::archive::v1::Pin;
use protocol::rpc::pb::archivist::v1::BrokerResponse;
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use protocol::rpc::pb::backup::v1::RestoreBackupRequest;
use protocol::rpc::pb::cuts::v1::{CommittedOffset, GroupOffsets};

use super::world::{Log, World, id, topic, warns, whole};
use crate::limits::{OFFSETS_BYTES, PIN_RENEWAL_MS, SURVEY_MS, TROUBLE_MS};
use crate::offsets::split_into_requests;
use crate::{Done, Job, Overseer, cancel, load_goal, pin_problem, renew_pin};

struct Overseen {
    world: World,
    overseer: Overseer,
    now: Millis,
    coordinator_fails: bool,
    committed: Vec<GroupOffsets>,
    is_ended: bool,
}

impl Overseen {
    /// A restore of 20 records in each partition and one group's offset, as topic 100.
    fn new() -> Self {
        let mut world = World::new(1);
        world.round();
        world.scribe.commit("billing", partition(1, 1), 7);
        world.round();
        world.restore(&topic("orders", "orders-old")).unwrap();
        world.share();
        let overseer = Overseer::new(&world.image()).unwrap();
        Self { world, overseer, now: 0, coordinator_fails: false, committed: Vec::new(), is_ended: false }
    }

    fn answer(&mut self, request: Request) -> Result<BrokerResponse, ApiError> {
        let mut response = BrokerResponse::default();
        match request {
            Request::SurveyRestore(_) => {
                let survey = self.world.notes.survey(self.overseer.restore().id, self.world.logs.ends());
                response.restore_survey = Some(survey);
            }
            Request::RestoreOffsets(_) if self.coordinator_fails => {
                return Err(ApiError::new(ErrorCode::NotCoordinator, "it has moved"));
            }
            Request::RestoreOffsets(offsets) if offsets.groups.is_empty() => {
                self.world.site.0.lock().create(id(50), OFFSETS_TOPIC, 3);
            }
            Request::RestoreOffsets(offsets) => self.committed.extend(offsets.groups),
            other => panic!("the overseer asked {other:?}"),
        }
        Ok(response)
    }

    fn run(&mut self, ms: Millis) {
        for _ in 0..ms / SURVEY_MS {
            self.now += SURVEY_MS;
            let mut jobs = self.overseer.set_image(&self.world.image(), self.now);
            while let Some(job) = jobs.pop() {
                let done = match job {
                    Job::AskBroker { id, request, .. } => Done::Broker(id, self.answer(request.request.unwrap())),
                    Job::Command { id, request } => {
                        assert!(matches!(request.change, Some(Change::EndRestore(end)) if !end.cancel));
                        self.is_ended = true;
                        Done::Command(id, Ok(Default::default()))
                    }
                    Job::Load { id, restore, topics } => {
                        Done::Loaded(id, block_on(load_goal(&self.world.source, &restore, &topics)))
                    }
                };
                jobs.extend(self.overseer.done(done, self.now));
            }
        }
    }
}

#[test]
fn topics_open_only_when_all_records_and_then_all_offsets_are_there() {
    let mut run = Overseen::new();
    run.world.logs.0.lock().refusing.insert(partition(100, 0));
    assert!(!run.world.fill());
    run.run(2 * TROUBLE_MS);
    let progress = run.overseer.progress(run.now);
    assert_eq!((progress.partitions_done, progress.partitions, run.is_ended), (1, 2, false));
    assert!(progress.problems[0].message.contains("orders-old/0: NotEnoughReplicas"), "{progress:?}");

    run.world.logs.0.lock().refusing.clear();
    assert!(run.world.fill());
    run.coordinator_fails = true;
    run.run(2_000);
    assert!(!run.is_ended);

    run.coordinator_fails = false;
    run.run(2_000);
    assert!(run.is_ended);
    let [GroupOffsets { group, offsets, .. }] = &run.committed[..] else { panic!("{:?}", run.committed) };
    assert_eq!((group.as_str(), offsets[0].partition, offsets[0].offset), ("billing", 1, 7));
    assert_eq!(offsets[0].topic_id, topic_id_bytes(id(100)));
    assert!(run.overseer.progress(run.now).problems.is_empty());
}

#[test]
fn a_group_gets_its_offsets_although_its_link_has_switched_since_the_plan() {
    let mut run = Overseen::new();
    let [topics, groups] = ["payments", "billing"].map(|name| Patterns(vec![name.to_owned()]));
    let (terms, state) = (Terms { topics, groups, ..Terms::default() }, LinkState::Mirroring);
    let link = Link { id: LinkId(id(7).0), name: "dr".to_owned(), terms, state, turn: 1, step: 1, ..Link::default() };
    run.world.site.0.lock().apply(Fact::LinkSet(link));
    assert!(run.world.fill());
    run.run(4_000);
    assert_eq!((run.is_ended, run.committed.len()), (true, 1));
}

#[test]
fn a_new_leader_has_to_confirm_its_partition_again() {
    let mut run = Overseen::new();
    assert!(run.world.fill());
    run.coordinator_fails = true;
    run.run(2_000);
    run.world.site.0.lock().elect_again(partition(100, 0));
    run.world.logs.0.lock().logs.insert(partition(100, 0), Log::default());
    run.world.share();
    run.coordinator_fails = false;
    run.run(2_000);
    assert!(!run.is_ended);
    assert!(run.world.fill());
    run.run(2_000);
    assert!(run.is_ended);
    assert_eq!(run.world.logs.log(partition(100, 0)).end, 20);
}

#[test]
fn groups_are_not_set_back_in_topics_that_have_been_open() {
    let mut run = Overseen::new();
    assert!(run.world.fill());
    run.world.logs.0.lock().logs.insert(partition(100, 0), Log { start: 0, end: 25, bytes: Vec::new() });
    run.run(2_000);
    assert!(run.is_ended && run.committed.is_empty());
}

#[test]
fn progress_has_the_bytes_that_are_committed_and_their_speed() {
    let mut run = Overseen::new();
    run.run(1_000);
    let before = run.overseer.progress(run.now);
    assert!(before.bytes > 0 && before.bytes_done == 0 && before.bytes_per_second == 0, "{before:?}");
    for number in 0..2 {
        run.world.logs.0.lock().logs.insert(partition(100, number), Log { start: 0, end: 10, bytes: Vec::new() });
    }
    run.run(1_000);
    let after = run.overseer.progress(run.now);
    assert!(after.bytes_done.abs_diff(after.bytes / 2) <= 2, "{after:?}");
    assert!((after.bytes_done / 2..=after.bytes_done).contains(&after.bytes_per_second), "{after:?}");
}

#[test]
fn a_large_group_is_spread_over_requests_and_loses_no_offset() {
    let offset =
        |partition| CommittedOffset { partition, metadata: "m".repeat(OFFSETS_BYTES / 4), ..Default::default() };
    let group = GroupOffsets { group: "wide".to_owned(), offsets: (0..10).map(offset).collect(), ..Default::default() };
    let parcels = split_into_requests(vec![group.clone()]);
    assert_eq!(parcels.len(), 3);
    assert!(parcels.into_iter().flatten().flat_map(|part| part.offsets).eq(group.offsets));
}

#[test]
fn an_inexact_restore_lowers_ends_and_offsets_and_says_so() {
    let (mut world, at) = (World::new(1), partition(1, 0));
    world.round();
    world.scribe.produce(at, 10);
    world.scribe.commit("billing", at, 18);
    world.scribe.cut(false);
    assert_eq!(world.plan(&whole()).unwrap().response().cut.unwrap().number, 1);
    let response = world.restore(&RestoreBackupRequest { inexact: true, ..whole() }).unwrap();
    assert!(!response.is_exact && warns(&response, "lack records"), "{response:?}");
    // What is uploaded later changes nothing for a restore that has begun.
    world.round();
    let share = world.share();
    let goal = block_on(load_goal(&world.source, &share.restore, &share.topics)).unwrap();
    assert_eq!((goal.extent(at).unwrap().end, goal.groups[0].offsets[0].offset), (10, 10));
}

#[test]
fn an_offset_beyond_the_end_of_an_exact_cut_is_lowered_too() {
    let mut world = World::new(1);
    world.scribe.commit("billing", partition(1, 0), 18);
    world.round();
    let response = world.restore(&whole()).unwrap();
    assert!(response.is_exact && warns(&response, "offsets beyond the restored records"), "{response:?}");
    let lowered = response.differences.iter().find(|it| it.subject.starts_with("group billing in")).unwrap();
    assert_eq!((lowered.now(), lowered.then()), ("10", "18"));
    let share = world.share();
    let goal = block_on(load_goal(&world.source, &share.restore, &share.topics)).unwrap();
    assert_eq!(goal.groups[0].offsets[0].offset, 10);
}

#[test]
fn after_a_recovery_a_restore_is_cancelled_only_if_no_client_has_written_to_its_topics() {
    use RestoreState::{Cancelled, Done, Running};
    let cases =
        [(false, 0, false, Cancelled), (true, 2, false, Cancelled), (true, 1, false, Running), (true, 2, true, Done)];
    for (is_recovered, answers, is_written, expected) in cases {
        let Overseen { world, overseer, .. } = Overseen::new();
        let mut ends = world.logs.ends();
        let end = &mut ends[1].partitions[0];
        end.last_epoch = Some(if is_written { end.leader_epoch } else { 0 });
        ends.truncate(answers);
        let image = if is_recovered { begin_again(&world.image(), next_incarnation(1, 7), 3) } else { world.image() };
        world.site.0.lock().ends = ends;
        let outcome = block_on(cancel(&world.site, &image, overseer.restore().id));
        assert_eq!((world.image().backup.restore.unwrap().state, outcome.is_ok()), (expected, expected == Cancelled));
    }
}

#[test]
fn a_restore_that_takes_weeks_keeps_its_cut_through_daily_expiries() {
    let Overseen { mut world, overseer, .. } = Overseen::new();
    let expiry = Expiry { keep_ms: 1, is_dry_run: false, lock_until_ms: None };
    (0..2).for_each(|number| world.scribe.seal(partition(1, number)));
    for now_ms in (1..=20).map(|day| day * PIN_RENEWAL_MS) {
        (world.scribe.extra_elapsed_ms, world.scribe.store_ahead_ms) = (now_ms, now_ms);
        world.scribe.cut(true);
        block_on(renew_pin(&world.source, overseer.restore(), now_ms)).unwrap();
        block_on(world.scribe.archive.expire(&expiry, &|_| {})).unwrap();
    }
    assert_eq!(block_on(world.scribe.archive.pins()).unwrap().len(), 7, "the earlier ones have lapsed");
    assert!(world.fill());
}

#[test]
fn a_refused_renewal_says_how_to_pin_the_cut_until_the_operator_has_done_so() {
    let Overseen { world, overseer, .. } = Overseen::new();
    let (store, restore) = (&world.scribe.store, overseer.restore());
    let renew = || block_on(renew_pin(&world.source, restore, restore.began_ms + PIN_RENEWAL_MS));
    store.set_faults(|op, name| {
        let is_renewal = matches!(op, Op::Create) && name.contains("restore-");
        is_renewal.then(|| Fault::Before(StoreError::Refused("read only".to_owned())))
    });
    let problem = pin_problem(restore, &renew().unwrap_err());
    assert!(!problem.is_critical && problem.message.contains("--keep of at least"), "{problem:?}");
    let own = Pin { name: "kept".to_owned(), cut: restore.cut, lasts_ms: 0, hash: None };
    block_on(world.scribe.archive.pin(&own)).unwrap();
    renew().unwrap();
}

#[test]
fn an_inexact_restore_warns_that_the_offsets_of_connectors_may_be_ahead() {
    let mut world = World::new(1);
    let order = protocol::rpc::pb::admin::v1::ConfigEntry { key: "cut.order".to_owned(), value: "before".to_owned() };
    world.scribe.catalog.topics[0].configs.push(order);
    world.scribe.catalog.metadata_version = 9;
    world.round();
    world.scribe.produce(partition(1, 0), 10);
    world.scribe.cut(false);
    for inexact in [false, true] {
        let response = world.plan(&RestoreBackupRequest { inexact, ..whole() }).unwrap().response();
        assert_eq!(warns(&response, "ahead of topics that are inexact"), inexact, "{response:?}");
    }
}

#[test]
fn a_restore_does_not_go_on_with_another_cut_of_the_same_number() {
    let Overseen { world, overseer, .. } = Overseen::new();
    let (archive, store, restore) = (&world.scribe.archive, &world.scribe.store, overseer.restore());
    let remove = |end: String| store.remove(store.names().iter().find(|name| name.ends_with(&end)).unwrap());
    block_on(renew_pin(&world.source, restore, restore.began_ms + PIN_RENEWAL_MS)).unwrap();
    let mut cut = block_on(archive.read_cut(restore.cut)).unwrap().cut;
    cut.time_ms += 1;
    remove(format!("/cuts/000000/000/{:012}", cut.number));
    block_on(archive.write_cut(&archive.encode_cut(&cut, &[]).unwrap())).unwrap();
    block_on(renew_pin(&world.source, restore, restore.began_ms + 2 * PIN_RENEWAL_MS)).unwrap();
    let names = store.names();
    names.iter().filter(|name| name.contains("/pins/") && !name.ends_with("-2")).for_each(|name| store.remove(name));
    let refusal = block_on(load_goal(&world.source, restore, &Default::default())).map(drop).unwrap_err();
    assert!(refusal.message.contains("has lost the pinned cut"), "{refusal}");
}
