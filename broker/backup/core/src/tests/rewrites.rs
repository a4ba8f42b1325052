//! How the values that compaction has removed, and trimmed records, leave the backup.

use archive::Expiry;
use archive::testing::{batch, block_on};
use protocol::metadata::record::ConfigResource;
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use protocol::rpc::pb::archivist::v1::{Seal, Sealed};
use std::collections::BTreeSet;

use super::world::{INTERVAL_MS, Running, SMALL, World, at};
use crate::entry::Entry;
use crate::limits::{
    CHECK_PAUSE_MS, REVIEW_PAUSE_MS, REWRITE_BACKOFF_STEPS, REWRITE_SEAL_PERIODS, REWRITES_MAX, SEAL_RETRY_ROUNDS,
    SEAL_TROUBLE_MS,
};
use crate::proven::earlier_seal;
use crate::{ERASURE_LATE, Job, Throttle, seal};

const SEAL_MS: u64 = 4 * INTERVAL_MS;
const PERIOD_MS: u64 = REWRITE_SEAL_PERIODS * SEAL_MS;
/// A leader's report, a whole period, and the cuts that order and adopt the seal.
const WITHIN_MS: u64 = SEAL_MS + PERIOD_MS + 3 * INTERVAL_MS;

/// Compacted partitions of 40 records each, which were sealed more than a period ago.
fn tables(partitions: u32) -> (World, Running) {
    let mut world = World::new(partitions, SMALL);
    world.configure(ConfigResource::Cluster, "backup.seal.ms", &SEAL_MS.to_string());
    world.configure(ConfigResource::Topic(at(0).topic), "cleanup.policy", "compact");
    (0..partitions).for_each(|number| world.produce(number, 40));
    let mut running = world.appoint();
    world.run(&mut running, WITHIN_MS);
    world.record_anchor(&running);
    (world, running)
}

/// Changes the batches below an offset in every log. No tombstone expires, as when a deleted key is written again.
fn compact_below(world: &mut World, offset: u64) {
    world.logs.0.values_mut().for_each(|log| (log.others, log.deduplicated) = (0..offset, offset));
}

fn rewritten_ms(world: &World, number: u32) -> u64 {
    world.copy(number).rewritten.unwrap().elapsed_ms
}

#[test]
fn an_idle_partition_is_rewritten_once_after_a_compaction() {
    let (mut world, mut running) = tables(1);
    compact_below(&mut world, 10);
    world.run(&mut running, WITHIN_MS);
    world.assert_backed_up();

    let (index, mut running) = (world.copy(0).index, world.appoint());
    world.run(&mut running, 2 * PERIOD_MS);
    assert_eq!(world.copy(0).index, index, "a new archivist knows that nothing was removed since");
    assert_eq!(world.problems(&running), [""; 0]);
}

#[test]
fn a_leader_that_has_only_copied_a_compacted_log_causes_one_rewrite_even_if_it_has_forgotten_beyond_its_end() {
    for forgotten in [10, 41] {
        let (mut world, mut running) = tables(1);
        (world.log(0).others, world.log(0).forgotten) = (0..10, forgotten);
        world.run(&mut running, 2 * WITHIN_MS);
        world.assert_backed_up();
        let index = world.copy(0).index;
        world.run(&mut running, 2 * PERIOD_MS);
        assert_eq!(world.copy(0).index, index, "{forgotten}");
    }
}

#[test]
fn an_idle_partition_is_rewritten_although_compaction_was_switched_off_again() {
    let (mut world, mut running) = stretches(1);
    let topic = ConfigResource::Topic(at(0).topic);
    world.configure(topic, "cleanup.policy", "compact");
    world.round(&mut running);
    compact_below(&mut world, 10);
    world.configure(topic, "cleanup.policy", "delete");
    world.run(&mut running, 2 * WITHIN_MS);
    world.assert_backed_up();
}

#[test]
fn a_busy_partition_is_rewritten_once_in_each_period_under_changing_archivists() {
    let (mut world, mut running) = tables(1);
    let mut times = BTreeSet::new();
    for offset in 1..4 * PERIOD_MS / INTERVAL_MS {
        world.produce(0, 1);
        compact_below(&mut world, offset);
        world.record_anchor(&running);
        world.round(&mut running);
        if offset % 20 == 0 {
            running = world.appoint();
        }
        times.extend(world.copy(0).rewritten.filter(|last| last.deduplicated > 0).map(|last| last.elapsed_ms));
    }
    assert!((3..=4).contains(&times.len()), "{times:?}");
    world.run(&mut running, WITHIN_MS);
    world.assert_backed_up();
}

#[test]
fn rewrites_are_spread_over_the_period_and_few_begin_at_once() {
    let (mut world, mut running) = tables(16);
    let times = |world: &World| (0..16).map(|number| rewritten_ms(world, number)).collect::<Vec<_>>();
    compact_below(&mut world, 10);
    world.run(&mut running, 2 * WITHIN_MS);
    let first = times(&world);
    assert!(first.iter().max().unwrap() - first.iter().min().unwrap() > PERIOD_MS / 2, "{first:?}");

    // None was rewritten in its present period, so all are due at once.
    compact_below(&mut world, 20);
    world.run(&mut running, PERIOD_MS);
    world.assert_backed_up();
    let second = times(&world);
    let most = second.iter().map(|time| second.iter().filter(|other| *other == time).count()).max();
    assert_eq!(most, Some(2 * REWRITES_MAX), "there are two brokers: {second:?}");
}

#[test]
fn a_failing_rewrite_is_reported_and_lets_the_tail_be_sealed() {
    let (mut world, mut running) = tables(1);
    compact_below(&mut world, 10);
    world.log(0).damaged_below = 5;
    world.run(&mut running, WITHIN_MS + SEAL_TROUBLE_MS);
    world.produce(0, 40);
    world.run(&mut running, PERIOD_MS);
    assert_eq!(world.copy(0).sealed.unwrap().offset, 80);
    let problems = running.archivist.report(world.now).problems;
    assert!(problems.iter().any(|problem| problem.message.contains("a bad sector")), "{problems:?}");
    let text = late_erasure(&world, &running);
    assert!(text.contains("partition 0 of orders has been due to be uploaded again or pruned for 1 h"), "{text}");

    world.log(0).damaged_below = 0;
    world.run(&mut running, (SEAL_RETRY_ROUNDS << REWRITE_BACKOFF_STEPS) * INTERVAL_MS + SEAL_MS);
    world.assert_backed_up();
    assert_eq!(world.problems(&running), [""; 0]);
}

#[test]
fn slow_rewrites_leave_room_for_the_tails_of_other_partitions() {
    let (mut world, mut running) = tables(16);
    compact_below(&mut world, 10);
    world.log(0).deduplicated = 0;
    let is_rewrite = |job: &Job| {
        let Job::AskBroker { request, .. } = job else { return false };
        matches!(&request.request, Some(Request::Seal(order)) if order.is_anew)
    };
    let mut unanswered = Vec::new();
    for round in 0..3 * PERIOD_MS / INTERVAL_MS {
        if round == 2 * PERIOD_MS / INTERVAL_MS {
            world.produce(0, 5);
        }
        world.run_until(&mut running, INTERVAL_MS, is_rewrite);
        unanswered.extend(running.jobs.pop_front());
    }
    assert_eq!((unanswered.len(), world.copy(0).sealed.unwrap().offset), (2 * REWRITES_MAX, 45));
}

#[test]
fn a_rewrite_that_had_to_wait_for_a_transaction_is_repeated_for_what_came_meanwhile() {
    let (mut world, mut running) = tables(1);
    world.produce(0, 5);
    world.log(0).open_from = Some(42);
    compact_below(&mut world, 10);
    world.run(&mut running, WITHIN_MS);
    world.produce(0, 40);
    world.round(&mut running);
    world.produce(0, 1);
    compact_below(&mut world, 80);
    world.round(&mut running);
    world.log(0).open_from = None;
    world.run(&mut running, 2 * WITHIN_MS);
    world.assert_backed_up();
}

/// One partition with this many sealed stretches of 100 records.
fn stretches(count: usize) -> (World, Running) {
    let mut world = World::new(1, SMALL);
    world.configure(ConfigResource::Cluster, "backup.seal.ms", &SEAL_MS.to_string());
    let mut running = world.appoint();
    for _ in 0..count {
        world.produce(0, 100);
        world.run(&mut running, 2 * SEAL_MS);
    }
    world.anchor_all(&mut running);
    (world, running)
}

fn sealed_places(world: &World) -> Vec<pb::Place> {
    let read = |index: Option<pb::ObjectRef>| block_on(world.archive.read_index(&index.unwrap())).unwrap();
    let pb::Index { earlier, places, .. } = read(world.copy(0).index);
    earlier.into_iter().flat_map(|stretch| read(stretch.index).places).chain(places).collect()
}

/// Expires all but the last cuts. None of these places may then be left if it begins below the log start.
#[track_caller]
fn assert_erased(world: &mut World, running: &mut Running, places: &[pb::Place]) {
    for _ in 0..3 {
        world.store.set_time(world.now.wall);
        world.run(running, SMALL.full_after_ms);
    }
    block_on(world.archive.expire(&Expiry { keep_ms: 1, is_dry_run: false, lock_until_ms: None }, &|_| {})).unwrap();
    let start = world.log(0).start;
    for place in places.iter().filter(|place| place.base < start) {
        assert!(block_on(world.archive.read_place(place)).is_err(), "{place:?} is below {start}");
    }
    world.assert_backed_up();
}

#[test]
fn trimmed_records_of_an_idle_partition_leave_the_store_and_little_is_uploaded_again() {
    for start in [1, 100, 141, 241] {
        let (mut world, mut running) = stretches(3);
        let before = sealed_places(&world);
        world.log(0).start = start;
        for _ in 0..3 {
            world.run(&mut running, 2 * SEAL_MS);
            running = world.appoint();
        }
        let after = sealed_places(&world);
        assert_eq!((world.copy(0).first, world.copy(0).trimmed, after[0].base), (start, None, start));
        assert!(after.iter().all(|place| place.end < start + 50 || before.contains(place)), "{after:?}");
        assert_erased(&mut world, &mut running, &before);
    }
}

#[test]
fn damage_that_a_pruning_meets_leaves_no_rpo_until_it_is_repaired() {
    const CHECK_RATE: &str = "backup.check.bytes.per.second";
    let (mut world, mut running) = stretches(3);
    world.configure(ConfigResource::Cluster, CHECK_RATE, "0");
    let before = sealed_places(&world);
    for name in world.store.names().iter().filter(|name| name.contains("/packs/")) {
        let length = world.store.get(name).unwrap().len();
        world.store.put(name, vec![0; length].into());
    }
    world.log(0).start = 41;
    world.run(&mut running, 8 * SEAL_MS);
    assert!(world.problems(&running).contains(&"backup-sealing".to_owned()), "{:?}", world.problems(&running));
    assert_eq!(running.archivist.report(world.now).rpo_ms, None);

    world.configure(ConfigResource::Cluster, CHECK_RATE, "1048576");
    world.run(&mut running, 4 * CHECK_PAUSE_MS);
    assert!(running.archivist.report(world.now).rpo_ms.is_some());
    assert!(!world.problems(&running).contains(&"backup-sealing".to_owned()));
    assert!(world.restored(archive::Moment::Cut(world.newest_cut())) == world.records());
    assert_eq!(world.copy(0).first, 41);
    assert!(world.copy(0).index.is_none() || sealed_places(&world).iter().all(|place| !before.contains(place)));
}

#[test]
fn damage_that_a_pruning_passes_over_is_reported_right_after_it() {
    let (mut world, mut running) = stretches(3);
    world.configure(ConfigResource::Cluster, "backup.check.bytes.per.second", "0");
    for name in world.store.names().iter().filter(|name| name.contains("/packs/")) {
        let length = world.store.get(name).unwrap().len();
        world.store.put(name, vec![0; length].into());
    }
    // A stretch ends there, so no pack has to be rewritten.
    world.log(0).start = 100;
    world.run(&mut running, (crate::limits::PRUNE_SEAL_PERIODS + 2) * SEAL_MS);
    assert_eq!(world.copy(0).first, 100);
    assert!(world.problems(&running).contains(&"backup-sealing".to_owned()), "{:?}", world.problems(&running));
    assert_eq!(running.archivist.report(world.now).rpo_ms, None);
}

#[test]
fn pruning_leaves_the_tail_of_a_busy_partition_alone() {
    let (mut world, mut running) = stretches(2);
    world.log(0).start = 41;
    for _ in 0..4 * SEAL_MS / INTERVAL_MS {
        world.produce(0, 1);
        world.round(&mut running);
        world.assert_backed_up();
    }
    assert_eq!(world.copy(0).first, 41);
}

#[test]
fn a_seal_reuses_no_pack_that_has_trimmed_records() {
    let (mut world, mut running) = stretches(0);
    world.produce(0, 100);
    world.round(&mut running);
    let before = block_on(world.archive.load(world.newest_cut())).unwrap().row(at(0)).unwrap().reusable.clone();
    assert_eq!(before[0].pack, before[1].pack);
    world.log(0).start = 1;
    world.run(&mut running, 2 * SEAL_MS);
    assert_erased(&mut world, &mut running, &before);
}

#[test]
fn a_pruned_copy_never_goes_back_to_an_index_that_lists_what_was_replaced() {
    let (mut world, mut running) = stretches(3);
    let goes_back = |world: &World| {
        let copy = pb::Copy { anchored_index: 0, ..world.copy(0) };
        block_on(earlier_seal(&world.archive, &copy, 250)).unwrap().is_some()
    };
    assert!(goes_back(&world));
    world.log(0).start = 41;
    world.run(&mut running, 4 * SEAL_MS);
    assert!(!goes_back(&world));
}

fn indexes(world: &World) -> Vec<String> {
    world.store.names().into_iter().filter(|name| name.contains("/index")).collect()
}

#[test]
fn a_pinned_cut_keeps_the_records_that_are_pruned_later() {
    let (mut world, mut running) = stretches(3);
    let (cut, records) = (world.newest_cut(), world.records());
    block_on(world.archive.pin(&pb::Pin { name: "kept".to_owned(), cut, lasts_ms: 0, hash: None })).unwrap();
    world.log(0).start = 41;
    world.run(&mut running, 4 * SEAL_MS);
    assert_erased(&mut world, &mut running, &[]);
    assert!(world.copy(0).first == 41 && block_on(world.archive.floor()).unwrap() > cut);
    assert!(world.restored(archive::Moment::Pin("kept".to_owned())) == records);
}

#[test]
fn a_pruned_stretch_that_only_the_window_needs_is_mended() {
    let (mut world, mut running) = stretches(3);
    let before = indexes(&world).len();
    for start in [41, 300] {
        world.log(0).start = start;
        world.run(&mut running, 4 * SEAL_MS);
    }
    let all = indexes(&world);
    assert_eq!(all.len(), before + 2);
    all[before..].iter().for_each(|name| world.store.remove(name));
    world.run(&mut running, 5 * REVIEW_PAUSE_MS);
    assert_eq!(indexes(&world), all);
}

#[test]
fn verify_visits_a_stretch_that_a_pruning_has_left_alone_once() {
    let (mut world, mut running) = stretches(3);
    world.log(0).start = 41;
    world.run(&mut running, 4 * SEAL_MS);
    assert_eq!(world.copy(0).first, 41);
    let names = indexes(&world).split_off(1);
    names.iter().for_each(|name| world.store.remove(name));
    let damage = block_on(world.archive.verify(false, &|_| {})).unwrap().damage;
    for name in names {
        assert_eq!(damage.iter().filter(|found| found.object == name).count(), 1, "{damage:?}");
    }
}

#[test]
fn steady_retention_causes_no_pruning() {
    let mut world = World::new(1, SMALL);
    world.configure(ConfigResource::Cluster, "backup.seal.ms", &(2 * SEAL_MS).to_string());
    let mut running = world.appoint();
    let is_pruning = |job: &Job| {
        let Job::AskBroker { request, .. } = job else { return false };
        matches!(&request.request, Some(Request::Seal(order)) if order.prune_below.is_some())
    };
    for end in 1..100_u64 {
        world.produce(0, 1);
        world.log(0).start = end.saturating_sub(30);
        world.run_until(&mut running, INTERVAL_MS, is_pruning);
        assert!(running.jobs.is_empty(), "at {end}");
    }
    assert!(world.copy(0).first > 40);
}

#[test]
fn the_wait_begins_again_after_a_pruning_even_if_the_log_start_had_gone_back() {
    let mut entry = Entry::new(0, 0, 0);
    entry.start = 90;
    entry.row(0, None, (1, 0), true).unwrap();
    entry.start = 42;
    entry.adopt_pruned(Sealed { first: 41, ..Sealed::default() });
    entry.row(0, None, (2, 500), true).unwrap();
    assert_eq!(entry.copy.trimmed, Some(pb::Trimmed { elapsed_ms: 500, start: 42 }));
}

fn offsets_in(world: &World, places: &[pb::Place]) -> Vec<u64> {
    let mut offsets = Vec::new();
    for place in places {
        let (batches, _) = block_on(world.archive.read_place(place)).unwrap();
        for one in protocol::batch::batches(&batches) {
            protocol::batch::keys(&one.unwrap(), |record| offsets.push(record.offset)).unwrap();
        }
    }
    offsets
}

/// 100 records, of which the first ten are one batch.
fn produce_with_head(world: &mut World) {
    world.produce(0, 100);
    let log = world.log(0);
    log.head = batch(0, 10, log.epochs[0]);
}

#[test]
fn a_trim_within_a_batch_is_erased_whether_it_comes_before_the_upload_the_seal_or_later() {
    for rounds in [0, 1, 8] {
        let (mut world, mut running) = stretches(0);
        produce_with_head(&mut world);
        for _ in 0..rounds {
            world.round(&mut running);
        }
        world.log(0).start = 4;
        world.run(&mut running, if rounds == 8 { 4 * SEAL_MS } else { 2 * SEAL_MS });
        let before = sealed_places(&world);
        assert_eq!(offsets_in(&world, &before), Vec::from_iter(4..100), "after {rounds} rounds");
        world.log(0).start = 7;
        world.run(&mut running, 5 * SEAL_MS);
        assert_eq!(offsets_in(&world, &sealed_places(&world)), Vec::from_iter(7..100));
        assert_erased(&mut world, &mut running, &before);
    }
}

#[test]
fn a_copy_that_begins_at_the_log_start_is_examined_once_and_left_alone_if_it_is_clean() {
    let (mut world, mut running) = stretches(0);
    produce_with_head(&mut world);
    world.log(0).start = 4;
    world.run(&mut running, 2 * SEAL_MS);
    let before = world.copy(0);
    assert!(before.index.is_some() && before.trimmed.is_some());
    world.run(&mut running, 4 * SEAL_MS);
    let after = world.copy(0);
    assert_eq!((after.index, after.pruned_below, after.trimmed), (before.index, 4, None));
}

#[test]
fn a_batch_without_its_trimmed_records_is_mended_from_the_whole_one() {
    let (mut world, mut running) = stretches(0);
    produce_with_head(&mut world);
    world.run(&mut running, 2 * SEAL_MS);
    let before = world.store.names();
    world.log(0).start = 9;
    world.run(&mut running, 4 * SEAL_MS);
    for name in world.store.names().iter().filter(|name| name.contains("/packs/") && !before.contains(*name)) {
        world.store.remove(name);
    }
    let place = sealed_places(&world).remove(0);
    assert!(block_on(world.archive.read_place(&place)).is_err());
    block_on(world.archive.mend_places(place.pack.as_ref().unwrap(), &[(at(0), place.clone())])).unwrap();
    assert_eq!(offsets_in(&world, &[place])[0], 9);
}

/// One pack with each batch, as it is, in a place with the given base.
fn write_pack(world: &World, batches: &[(u64, Vec<u8>)]) -> Vec<pb::Place> {
    let mut pack = world.archive.new_pack(1);
    let places = batches.iter().flat_map(|(base, one)| pack.add(at(0), one, *base).unwrap()).collect();
    block_on(world.archive.write_pack(pack)).unwrap();
    places
}

/// Prunes a stretch of these places. Returns the new ones, and whether they are free of deleted records.
fn prune(world: &World, places: Vec<pb::Place>, start: u64) -> Result<(Vec<pb::Place>, bool), String> {
    let (topic_id, first) = (protocol::rpc::convert::topic_id_bytes(at(0).topic), places[0].base);
    let index = pb::Index { topic_id, places, ..Default::default() };
    let written = Some(block_on(world.archive.write_index(1, &index)).unwrap());
    let copy = Some(pb::Copy { first, index: written, ..Default::default() });
    let order = Seal { round: 2, topic_id: index.topic_id, copy, prune_below: Some(start), ..Default::default() };
    let sealed = block_on(seal(world.leader(&Throttle::default()), order)).map_err(|error| error.to_string())?;
    Ok((block_on(world.archive.read_index(&sealed.index.unwrap())).unwrap().places, sealed.is_pruned))
}

#[test]
fn what_release_0_3_has_sealed_after_a_trim_is_pruned_without_a_further_trim() {
    let world = World::new(1, SMALL);
    let tail = write_pack(&world, &[(0, batch(0, 10, 0)), (10, batch(10, 10, 0))]);
    let sealed = write_pack(&world, &[(4, batch(0, 10, 0))]);
    let (places, is_pruned) = prune(&world, vec![sealed[0].clone(), tail[1].clone()], 4).unwrap();
    assert!(is_pruned && places.iter().all(|place| place.pack != tail[0].pack && place.pack != sealed[0].pack));
    assert_eq!(offsets_in(&world, &places), Vec::from_iter(4..20));
}

/// A batch of ten records that has the right checksum, and cannot be decoded.
fn garbled(base: u64) -> Vec<u8> {
    let mut bytes = batch(base, 10, 0);
    bytes[protocol::batch::Header::LEN..].fill(0xff);
    let crc = crc32c::crc32c(&bytes[protocol::batch::Header::CRC_FROM..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}

#[test]
fn a_batch_that_cannot_be_decoded_is_reported_once_all_before_it_is_pruned() {
    let world = World::new(1, SMALL);
    let before = write_pack(&world, &[(0, batch(0, 10, 0)), (10, garbled(10))]);
    let (places, is_pruned) = prune(&world, before, 14).unwrap();
    assert_eq!((places.len(), places[0].base, is_pruned), (1, 14, false));
    let text = prune(&world, places, 14).unwrap_err();
    assert!(
        text.contains("10 to 13 stay until a trim before offset 20, which also deletes offsets 14 to 19"),
        "{text}"
    );
}

/// Partitions of 100 sealed records, whose prunings have just met a garbled first batch that is trimmed to offset 4.
fn kept_batches(partitions: u32) -> (World, Running) {
    let mut world = World::new(partitions, SMALL);
    world.configure(ConfigResource::Cluster, "backup.seal.ms", &SEAL_MS.to_string());
    let mut running = world.appoint();
    for number in 0..partitions {
        world.produce(number, 100);
        world.log(number).head = garbled(0);
    }
    world.run(&mut running, 2 * SEAL_MS);
    world.anchor_all(&mut running);
    world.logs.0.values_mut().for_each(|log| log.start = 4);
    world.run(&mut running, (crate::limits::PRUNE_SEAL_PERIODS + 1) * SEAL_MS);
    (world, running)
}

/// The message and the cure of the finding that erasure is late. Empty if there is none.
fn late_erasure(world: &World, running: &Running) -> String {
    let problems = running.archivist.report(world.now).problems;
    let late = problems.iter().find(|problem| problem.kind == ERASURE_LATE);
    late.map_or_else(String::new, |problem| format!("{}; {}", problem.message, problem.cure))
}

/// The finding is about that batch, trimmed to this offset, both now and after each round of this time.
#[track_caller]
fn assert_kept(world: &mut World, running: &mut Running, start: u64, ms: u64) {
    let cost =
        format!("0 to {} stay until a trim before offset 10, which also deletes offsets {start} to 9", start - 1);
    for round in 0..=ms / INTERVAL_MS {
        if round > 0 {
            world.round(running);
        }
        let text = late_erasure(world, running);
        assert!(text.contains(&cost) && text.contains("--partition 0 --before 10"), "round {round}: {text}");
    }
}

#[test]
fn a_batch_that_keeps_trimmed_records_is_reported_by_every_archivist_until_it_is_trimmed_as_a_whole() {
    let (mut world, mut running) = kept_batches(1);
    world.produce(0, 5);
    assert_kept(&mut world, &mut running, 4, 4 * SEAL_MS);
    assert_eq!(world.copy(0).sealed.unwrap().offset, 105);

    world.anchor_all(&mut running);
    running = world.appoint();
    world.round(&mut running);
    assert_kept(&mut world, &mut running, 4, SEAL_MS);

    world.log(0).start = 7;
    for _ in 0..3 {
        world.round(&mut running);
        assert_eq!(world.problems(&running), [ERASURE_LATE]);
    }
    assert_kept(&mut world, &mut running, 7, SEAL_MS);

    let before = sealed_places(&world);
    world.log(0).start = 10;
    for _ in 0..3 {
        world.round(&mut running);
        assert_eq!(late_erasure(&world, &running).is_empty(), world.copy(0).first == 10);
    }
    assert_eq!(world.problems(&running), [""; 0]);
    assert_erased(&mut world, &mut running, &before);
}

#[test]
fn a_batch_that_keeps_trimmed_records_and_a_failing_seal_of_the_tail_do_not_hide_each_other() {
    let (mut world, mut running) = kept_batches(1);
    world.produce(0, 5);
    world.round(&mut running);
    world.log(0).damaged_below = 105;
    assert_kept(&mut world, &mut running, 4, SEAL_TROUBLE_MS + 3 * SEAL_MS);
    assert_eq!(world.problems(&running), ["backup-sealing", ERASURE_LATE]);

    world.log(0).damaged_below = 0;
    assert_kept(&mut world, &mut running, 4, 3 * SEAL_MS);
    assert_eq!(world.problems(&running), [ERASURE_LATE]);
}

#[test]
fn a_batch_that_keeps_trimmed_records_hides_no_overdue_copy_of_another_partition() {
    let (mut world, mut running) = kept_batches(2);
    world.log(1).start = 10;
    world.run(&mut running, SEAL_MS);
    (0..2).for_each(|number| world.produce(number, 2));
    world.round(&mut running);
    world.logs.0.values_mut().for_each(|log| log.damaged_below = 102);
    world.run(&mut running, SEAL_TROUBLE_MS + 3 * SEAL_MS);
    let problems = running.archivist.report(world.now).problems;
    let late: Vec<_> =
        problems.into_iter().filter(|problem| problem.kind == ERASURE_LATE).map(|problem| problem.message).collect();
    assert_eq!(late.len(), 2, "{late:?}");
    assert!(late[0].ends_with("partition 1 of orders has had unsealed records in shared packs for 1 h"), "{late:?}");
    assert!(late[1].contains("in partition 0 of orders"), "{late:?}");
}

#[test]
fn further_batches_that_keep_trimmed_records_are_counted_and_then_named() {
    let (mut world, mut running) = kept_batches(2);
    let text = late_erasure(&world, &running);
    assert!(text.contains("partition 0 of orders") && text.contains("1 more partition(s)"), "{text}");

    world.log(0).start = 10;
    world.run(&mut running, SEAL_MS);
    let text = late_erasure(&world, &running);
    assert!(text.contains("partition 1 of orders") && !text.contains("more partition(s)"), "{text}");
}

#[test]
fn a_lost_pack_is_reported_once_the_packs_before_it_are_pruned() {
    let world = World::new(1, SMALL);
    let deleted = write_pack(&world, &[(0, batch(0, 10, 0))]);
    let before = world.store.names();
    let lost = write_pack(&world, &[(10, batch(10, 10, 0))]);
    world.store.names().iter().filter(|name| !before.contains(*name)).for_each(|name| world.store.remove(name));
    assert_eq!(prune(&world, [deleted, lost.clone()].concat(), 10), Ok((lost.clone(), false)));
    prune(&world, lost, 10).unwrap_err();
}
