//! The archivist finds what the store has lost or damaged, and uploads it again.

use archive::store::StoreError;
use archive::testing::{Fault, Op, Scribe, block_on};
use archive::{Expiry, Moment, Part, Topics, Wanted};
use futures_util::StreamExt;
use protocol::metadata::record::ConfigResource;
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::archive::v1::Pin;
use protocol::rpc::pb::archivist::v1::{ReportDamage, Suspect};

use super::erasure::{delete, restore};
use super::world::{Running, World, at};
use crate::check::{self, Check, Earlier, Namer, Object, Stretch, additions};
use crate::limits::{BEHIND_MS, CHECK_PAUSE_MS, CHECK_TROUBLE_MS, REVIEW_PAUSE_MS, UNREAD_MS};
use crate::review::{self, Attempt, Review, Reviewed};
use crate::{Done, Job, StoreDone, StoreJob, Tuning};

/// Long enough for both passes to come round, and for the repair.
const PATIENCE_MS: u64 = 4 * CHECK_PAUSE_MS;
const WINDOW: &str = "backup-window-damaged";
const PIN: &str = "backup-pin-damaged";

/// Partition 0 has sealed stretches and a tail, and partition 1 only a tail.
fn backed_up() -> (World, Running) {
    let mut world = World::new(2, Tuning::default());
    world.configure(ConfigResource::Cluster, "backup.seal.bytes", "1024");
    let mut running = world.appoint();
    for records in [40, 0, 0, 40, 0, 0, 1] {
        world.produce(0, records);
        world.produce(1, records.min(1));
        world.round(&mut running);
    }
    assert!(world.copy(0).index.is_some() && world.copy(1).index.is_none());
    (world, running)
}

fn assert_restorable(world: &World, running: &Running, context: &str) {
    assert!(world.restored(Moment::Cut(world.newest_cut())) == world.records(), "{context}");
    let report = running.archivist.report(world.now);
    let is_repaired = report.problems.iter().all(|problem| problem.kind == WINDOW);
    assert!(is_repaired && report.rpo_ms.is_some(), "{context}: {report:?}");
}

fn names(world: &World, kind: &str) -> Vec<String> {
    world.store.names().into_iter().filter(|name| name.contains(kind)).collect()
}

fn remove_all(world: &World, kind: &str) {
    names(world, kind).iter().for_each(|name| world.store.remove(name));
}

#[test]
fn the_newest_cut_can_be_restored_again_after_any_object_was_removed_or_damaged() {
    let kinds = ["/pack", "/index", "/catalog", "/cut"].map(|kind| names(&backed_up().0, kind));
    assert!(kinds.iter().all(|names| !names.is_empty()));
    for (name, is_removed) in kinds.iter().flatten().flat_map(|name| [(name, true), (name, false)]) {
        let (mut world, mut running) = backed_up();
        world.round(&mut running);
        let mut bytes = world.store.get(name).unwrap().to_vec();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        if is_removed {
            world.store.remove(name)
        } else {
            world.store.put(name, bytes.into())
        }
        world.run(&mut running, PATIENCE_MS);
        assert_restorable(&world, &running, name);
    }
}

#[test]
fn each_pass_reads_the_catalog_although_its_cuts_are_superseded_during_the_pause() {
    let mut world = World::new(1, Tuning { full_after_ms: 1, ..Tuning::default() });
    let mut running = world.appoint();
    world.run(&mut running, CHECK_PAUSE_MS);
    let (asked, was_asked) = std::sync::mpsc::channel();
    world.store.set_faults(move |op, name| {
        asked.send(op != Op::Create && name.contains("/catalog")).ok();
        None
    });
    for pass in 0..8 {
        world.run(&mut running, CHECK_PAUSE_MS * 3 / 2);
        assert_ne!(was_asked.try_iter().filter(|is_catalog| *is_catalog).count(), 0, "pass {pass}");
    }
}

#[test]
fn there_is_no_rpo_from_the_discovery_until_the_repair_and_only_that_partition_begins_again() {
    let (mut world, mut running) = backed_up();
    let other = world.copy(1);
    world.store.put(&names(&world, "/index")[0], vec![0; 9].into());
    let reports: Vec<_> = (0..PATIENCE_MS / 100)
        .map(|_| {
            world.run(&mut running, 100);
            (world.problems(&running), running.archivist.report(world.now).rpo_ms)
        })
        .collect();
    assert!(reports.contains(&(vec!["backup-damaged".to_owned()], None)));
    assert_restorable(&world, &running, "an index");
    assert_eq!(world.copy(1), other);
}

#[test]
fn damage_that_no_cut_records_is_not_forgotten_when_the_history_is_loaded_again() {
    let (mut world, mut running) = backed_up();
    let before = world.copy(0);
    world.store.put(&names(&world, "/index")[0], vec![0; 9].into());
    let is_found = (0..PATIENCE_MS / 100).any(|_| {
        world.run(&mut running, 100);
        world.problems(&running).contains(&"backup-damaged".to_owned())
    });
    assert!(is_found);
    world.store.remove(&names(&world, "/cuts/").pop().unwrap());
    for _ in 0..PATIENCE_MS / 100 {
        world.run(&mut running, 100);
        let has_rpo = running.archivist.report(world.now).rpo_ms.is_some();
        assert!(!has_rpo || world.copy(0).generation > before.generation);
    }
    assert!(running.archivist.report(world.now).rpo_ms.is_some());
}

#[test]
fn an_old_complete_cut_gives_no_rpo_while_the_window_has_damage_that_it_may_need() {
    let (mut world, mut running) = backed_up();
    // No later cut needs an index, and none is complete.
    world.log(0).start = world.log(0).end();
    world.produce(1, 1);
    world.log(1).damaged_below = u64::MAX;
    world.run(&mut running, 2 * BEHIND_MS);
    assert!(running.archivist.report(world.now).rpo_ms > Some(BEHIND_MS));
    remove_all(&world, "/stand-ins/");
    remove_all(&world, "/index");
    world.run(&mut running, 3 * REVIEW_PAUSE_MS);
    assert!(world.problems(&running).contains(&WINDOW.to_owned()));
    assert_eq!(running.archivist.report(world.now).rpo_ms, None);
    world.log(1).damaged_below = 0;
    world.run(&mut running, PATIENCE_MS);
    assert!(running.archivist.report(world.now).rpo_ms.is_some());
}

#[test]
fn an_object_that_is_missing_for_a_moment_costs_no_upload() {
    let (mut world, mut running) = backed_up();
    let (before, name) = (world.copy(0), names(&world, "/index").remove(0));
    let (bytes, reads) = (world.store.get(&name).unwrap(), world.store.clone());
    remove_all(&world, "/stand-ins/");
    world.store.remove(&name);
    let (asked, was_asked) = std::sync::mpsc::channel();
    let wanted = name.clone();
    reads.set_faults(move |_, name| {
        asked.send(name == wanted).ok();
        None
    });
    let is_noticed = (0..PATIENCE_MS / 100).any(|_| {
        world.run(&mut running, 100);
        was_asked.try_iter().any(|is_it| is_it)
    });
    world.store.put(&name, bytes);
    world.run(&mut running, PATIENCE_MS);
    assert!(is_noticed);
    assert_eq!(world.copy(0), before);
}

#[test]
fn a_topic_that_is_left_out_gets_no_uploads_until_it_is_taken_in_again() {
    let (mut world, mut running) = backed_up();
    let packs = names(&world, "/pack");
    world.configure(ConfigResource::Topic(at(0).topic), "backup.enable", "false");
    world.produce(0, 5);
    world.run(&mut running, PATIENCE_MS);
    assert_eq!((names(&world, "/pack"), running.archivist.describe(false, world.now).topics), (packs, 0));
    world.configure(ConfigResource::Topic(at(0).topic), "backup.enable", "true");
    world.run(&mut running, PATIENCE_MS);
    world.assert_backed_up();
}

/// The same with a pin, after which retention has deleted all records. So the newest cut needs no pack and no index.
fn pinned() -> (World, Running) {
    let (mut world, mut running) = backed_up();
    block_on(world.archive.pin(&Pin { name: "kept".to_owned(), cut: world.newest_cut(), lasts_ms: 0, hash: None }))
        .unwrap();
    for number in 0..2 {
        let log = world.log(number);
        log.start = log.end();
    }
    world.round(&mut running);
    (world, running)
}

#[test]
fn damage_to_an_older_cut_that_cannot_be_mended_is_reported_until_the_object_is_back() {
    let kinds = ["/pack", "/index", "/catalog", "/cut"].map(|kind| names(&backed_up().0, kind));
    for name in kinds.iter().flatten() {
        let (mut world, mut running) = pinned();
        if name.contains("/catalog") {
            // The newest cut must not need it: its repair would wait for the stand-ins.
            world.configure(ConfigResource::Cluster, "num.partitions", "2");
            let last = world.newest_cut();
            while block_on(world.archive.read_cut(world.newest_cut())).unwrap().cut.full <= last {
                world.round(&mut running);
            }
        }
        let sound = world.store.get(name).unwrap();
        let full = || Fault::Before(StoreError::Refused("no room".to_owned()));
        world.store.set_faults(move |op, name| (op == Op::Create && name.contains("/stand-ins/")).then(full));
        // The size stays, so only reading a pack shows it.
        world.store.put(name, vec![0; sound.len()].into());
        world.run(&mut running, 2 * REVIEW_PAUSE_MS);
        assert!(world.problems(&running).contains(&WINDOW.to_owned()), "{name}");
        world.store.put(name, sound);
        world.run(&mut running, PATIENCE_MS);
        assert_eq!(world.problems(&running), [""; 0], "{name}");
    }
}

#[test]
fn a_pack_that_only_completes_an_earlier_cut_is_reviewed() {
    let mut scribe = Scribe::new(false);
    scribe.create_topic(1, "orders", 1);
    scribe.produce(at(0), 3);
    scribe.cut(true);
    scribe.upload();
    scribe.row(at(0)).start = 3;
    let later = scribe.cut(false);
    let named = additions(block_on(scribe.archive.read_cut(later)).unwrap()).named;
    assert!(named.iter().any(|object| matches!(object, Object::Pack { .. })), "{named:?}");
}

#[test]
fn an_expiry_during_a_review_is_no_damage_and_a_damaged_pin_is_reported_until_it_is_removed() {
    for (kind, delay_ms) in [("/index", 0), ("/pack", 1_500), ("/pins/", 2_500)] {
        let (mut world, mut running) = pinned();
        while world.now.mono < 1_000 + REVIEW_PAUSE_MS + delay_ms {
            world.store.set_time(world.now.wall);
            world.run(&mut running, 100);
        }
        let expiry = Expiry { keep_ms: 1, is_dry_run: false, lock_until_ms: None };
        assert!(block_on(world.archive.expire(&expiry, &|_| {})).unwrap().deleted.objects > 0);
        for _ in 0..30 {
            world.round(&mut running);
            assert_eq!(world.problems(&running), [""; 0], "{kind}");
        }
        world.store.set_time(world.now.wall);
        world.run(&mut running, CHECK_PAUSE_MS);
        block_on(world.archive.expire(&expiry, &|_| {})).unwrap();
        remove_all(&world, "/stand-ins/");
        names(&world, kind).iter().for_each(|name| world.store.put(name, vec![0; 9].into()));
        world.run(&mut running, 3 * REVIEW_PAUSE_MS);
        assert_eq!(world.problems(&running), [PIN], "{kind}");
        block_on(world.archive.unpin("kept")).unwrap();
        world.run(&mut running, PATIENCE_MS);
        assert_eq!(world.problems(&running), [""; 0], "{kind}");
    }
}

#[test]
fn an_object_for_which_the_store_never_answers_is_reported_and_holds_up_no_other_review() {
    let (mut world, mut running) = pinned();
    let silence = || Fault::Before(StoreError::Unreachable("no answer".to_owned()));
    world.store.set_faults(move |_, name| name.contains("/pack").then(silence));
    world.run(&mut running, 2 * REVIEW_PAUSE_MS);
    assert_eq!(world.problems(&running), [PIN, WINDOW]);
}

#[test]
fn an_object_that_keeps_giving_errors_is_uploaded_again_unless_all_do() {
    for is_alone in [true, false] {
        let (mut world, mut running) = backed_up();
        let (before, bad) = (world.copy(0), names(&world, "/index").remove(0));
        let error = || Fault::Before(StoreError::Unreachable("Input/output error".to_owned()));
        world.store.set_faults(move |op, name| (op == Op::Read && (name == bad || !is_alone)).then(error));
        world.run(&mut running, CHECK_TROUBLE_MS + 3 * PATIENCE_MS);
        if is_alone {
            assert_restorable(&world, &running, "a bad sector");
        } else {
            assert!(world.problems(&running).contains(&"backup-unreadable".to_owned()));
            world.store.set_faults(|_, _| None);
            assert_eq!(world.copy(0), before);
        }
    }
}

#[test]
fn every_cut_but_the_newest_has_a_spare_also_across_terms() {
    let (mut world, _) = backed_up();
    world.appoint();
    for (number, name) in (1..world.newest_cut()).zip(names(&world, "/cuts/")) {
        let (records, sound) = (world.restored(Moment::Cut(number)), world.store.get(&name).unwrap());
        world.store.remove(&name);
        assert!(world.restored(Moment::Cut(number)) == records, "{name}");
        world.store.put(&name, sound);
    }
}

#[test]
fn a_pin_that_the_store_has_lost_is_reported() {
    let (mut world, mut running) = pinned();
    world.store.remove(&names(&world, "/pins/")[0]);
    world.run(&mut running, 2 * REVIEW_PAUSE_MS);
    assert_eq!(world.problems(&running), [PIN]);
}

#[test]
fn a_pin_is_not_called_damaged_while_its_records_wait_to_be_uploaded_again() {
    let (mut world, mut running) = backed_up();
    let pin = Pin { name: "kept".to_owned(), cut: world.newest_cut(), lasts_ms: 0, hash: None };
    block_on(world.archive.pin(&pin)).unwrap();
    world.round(&mut running);
    (0..2).for_each(|number| world.log(number).damaged_below = u64::MAX);
    remove_all(&world, "/pack");
    world.run(&mut running, 3 * REVIEW_PAUSE_MS);
    let problems = world.problems(&running);
    assert!(problems.contains(&"backup-damaged".to_owned()), "{problems:?}");
    assert!(problems.iter().all(|kind| kind != PIN && kind != WINDOW), "{problems:?}");
    (0..2).for_each(|number| world.log(number).damaged_below = 0);
    world.run(&mut running, 6 * REVIEW_PAUSE_MS);
    assert_eq!(world.problems(&running), [""; 0]);
}

fn damaged_objects(world: &World) -> Vec<String> {
    block_on(world.archive.verify(true, &|_| {})).unwrap().damage.into_iter().map(|one| one.object).collect()
}

#[test]
fn the_cut_of_a_damaged_or_lost_pin_is_still_mended() {
    for is_removed in [false, true] {
        let (mut world, mut running) = pinned();
        let cut = block_on(world.archive.lasting_cut("kept")).unwrap().unwrap();
        for _ in 0..30 {
            world.store.set_time(world.now.wall);
            world.round(&mut running);
        }
        let expiry = Expiry { keep_ms: 1, is_dry_run: false, lock_until_ms: None };
        assert!(block_on(world.archive.expire(&expiry, &|_| {})).unwrap().floor > cut);
        let [pin, index] = ["/pins/", "/index"].map(|kind| names(&world, kind).remove(0));
        zero(&world, &index);
        zero(&world, &pin);
        if is_removed {
            world.store.remove(&pin);
        }
        assert!(damaged_objects(&world).contains(&index));
        world.run(&mut running, 4 * REVIEW_PAUSE_MS);
        assert_eq!(world.problems(&running), [PIN]);
        assert_eq!(damaged_objects(&world), [pin]);
    }
}

#[test]
fn a_cut_that_is_kept_only_for_a_tail_of_the_full_cut_before_a_pin_is_mended() {
    let (mut world, mut running) = backed_up();
    let (last, since) = (world.newest_cut(), world.copy(1).tail_since);
    while block_on(world.archive.read_cut(world.newest_cut())).unwrap().cut.full <= last {
        world.round(&mut running);
    }
    for number in 0..2 {
        let log = world.log(number);
        log.start = log.end();
    }
    world.round(&mut running);
    let cut = world.newest_cut();
    block_on(world.archive.pin(&Pin { name: "kept".to_owned(), cut, lasts_ms: 0, hash: None })).unwrap();
    while block_on(world.archive.floor()).unwrap() <= cut {
        assert!(world.newest_cut() < cut + 200, "the pinned cut does not leave the window");
        world.store.set_time(world.now.wall);
        world.round(&mut running);
        let expiry = Expiry { keep_ms: 1, is_dry_run: false, lock_until_ms: None };
        block_on(world.archive.expire(&expiry, &|_| {})).unwrap();
    }
    let lost = names(&world, "/cuts/").into_iter().find(|name| name.ends_with(&format!("{since:012}"))).unwrap();
    world.store.remove(&lost);
    assert!(damaged_objects(&world).contains(&lost));
    world.run(&mut running, 4 * REVIEW_PAUSE_MS);
    assert_eq!(damaged_objects(&world), [""; 0]);
    assert_eq!(world.problems(&running), [""; 0]);
}

/// Runs until the window has only cuts that are not written yet.
fn expire_all_cuts(world: &mut World, running: &mut Running) {
    let last = world.newest_cut();
    while block_on(world.archive.floor()).unwrap() <= last {
        assert!(world.newest_cut() < last + 200, "cut {last} does not leave the window");
        world.store.set_time(world.now.wall);
        world.round(running);
        let expiry = Expiry { keep_ms: 1, is_dry_run: false, lock_until_ms: None };
        block_on(world.archive.expire(&expiry, &|_| {})).unwrap();
    }
}

/// The topic is deleted in all cuts of the window.
fn deleted() -> (World, Running) {
    let (mut world, mut running) = backed_up();
    delete(&mut world);
    expire_all_cuts(&mut world, &mut running);
    (world, running)
}

#[test]
fn records_below_the_start_of_the_first_cut_are_reviewed_if_a_new_leader_brings_them_back() {
    let (mut world, mut running) = backed_up();
    world.log(0).start = 40;
    expire_all_cuts(&mut world, &mut running);
    world.elect(0, false);
    world.log(0).start = 0;
    (0..2).for_each(|_| world.round(&mut running));
    let (cut, newest) = (world.newest_cut(), world.copy(0).index.unwrap());
    world.logs.0.values_mut().for_each(|log| log.start = log.end());
    world.round(&mut running);

    let oldest = block_on(world.archive.read_index(&newest)).unwrap().earlier.remove(0).index.unwrap();
    let pack = block_on(world.archive.read_index(&oldest)).unwrap().places.remove(0).pack.unwrap();
    let id: String = pack.id.iter().map(|byte| format!("{byte:02x}")).collect();
    let name = names(&world, &id).remove(0);
    zero(&world, &name);
    world.run(&mut running, 4 * REVIEW_PAUSE_MS);
    assert!(!unreadable(&world, cut).is_empty());
    assert_eq!(world.problems(&running), [WINDOW]);
    assert!(damaged_objects(&world).contains(&name));
}

#[test]
fn what_a_deleted_topic_had_before_the_window_is_reviewed_as_far_as_a_cut_after_its_return_needs_it() {
    let mut needs = Vec::new();
    for name in names(&deleted().0, "/pack") {
        let (mut world, mut running) = deleted();
        zero(&world, &name);
        world.run(&mut running, 3 * REVIEW_PAUSE_MS);
        assert!(!world.problems(&running).contains(&WINDOW.to_owned()), "no cut needs {name} yet");
        assert_eq!(damaged_objects(&world), [""; 0]);

        // It comes back without its first stretch, and then retention deletes the rest.
        let (mut world, mut running) = deleted();
        world.log(0).start = 40;
        restore(&mut world);
        (0..2).for_each(|_| world.round(&mut running));
        let cut = world.newest_cut();
        world.logs.0.values_mut().for_each(|log| log.start = log.end());
        world.round(&mut running);
        zero(&world, &name);
        world.run(&mut running, 4 * REVIEW_PAUSE_MS);
        let is_needed = !unreadable(&world, cut).is_empty();
        assert_eq!(world.problems(&running), Vec::from_iter(is_needed.then_some(WINDOW)), "{name}");
        assert_eq!(damaged_objects(&world).contains(&name), is_needed, "{name}");
        needs.push(is_needed);
    }
    assert!(needs.contains(&true) && needs.contains(&false));
}

#[test]
fn a_window_whose_first_cut_is_lost_with_its_spare_is_still_mended() {
    let (mut world, mut running) = backed_up();
    world.run(&mut running, 2 * PATIENCE_MS);
    let earlier = names(&world, "/pack").len();
    world.produce(0, 40);
    world.run(&mut running, CHECK_PAUSE_MS);
    // The newest cut has its records sealed, so only a pass over the window reads it.
    let pack = names(&world, "/pack").remove(earlier);
    zero(&world, &pack);
    assert!(damaged_objects(&world).contains(&pack));
    names(&world, "/cuts/").iter().take(2).for_each(|name| world.store.remove(name));
    world.run(&mut running, 4 * REVIEW_PAUSE_MS);
    assert!(world.problems(&running).contains(&WINDOW.to_owned()));
    assert!(!damaged_objects(&world).contains(&pack));
}

#[test]
fn a_pass_goes_on_with_the_very_first_cut_that_can_be_loaded() {
    for lost in 2..12 {
        let (mut world, mut running) = backed_up();
        world.run(&mut running, 2 * PATIENCE_MS);
        names(&world, "/cuts/").iter().take(lost).for_each(|name| world.store.remove(name));
        let mut attempt = Attempt { review: Review::LoadLater(0), mends: true };
        let found = loop {
            match block_on(review::run(&world.archive, &attempt)).unwrap() {
                Reviewed::Spoiled { cut, .. } => attempt.review = Review::LoadLater(cut + 1),
                Reviewed::Loaded(state, _) => break Some(state.head().number),
                _ => break None,
            }
        };
        let first = (1..=world.newest_cut()).find(|cut| block_on(world.archive.load(*cut)).is_ok());
        assert_eq!(found, first, "{lost} cuts are lost");
    }
}

#[test]
fn floors_that_cannot_be_listed_end_the_search_for_a_later_cut_and_hold_up_no_other_review() {
    let (world, _running) = backed_up();
    let refusal = Fault::Before(StoreError::Refused("no right".to_owned()));
    world.store.set_faults(move |_, name| name.contains("/floors").then(|| refusal.clone()));
    let outcome = |review| block_on(review::run(&world.archive, &Attempt { review, mends: true })).unwrap();
    assert!(matches!(outcome(Review::Load(review::Keeper::Window)), Reviewed::Damaged { .. }));
    assert!(matches!(outcome(Review::LoadLater(0)), Reviewed::NotKept));
}

#[test]
fn a_copy_names_the_prefixes_of_its_producer_ids() {
    let (mut world, mut running) = backed_up();
    world.log(1).others = 4..6;
    for _ in 0..2 {
        world.produce(1, 5);
        world.round(&mut running);
    }
    assert_eq!([0, 1].map(|number| world.copy(number).producer_prefixes), [vec![], vec![0]]);
}

#[test]
fn every_cut_is_mended_after_any_object_was_removed_or_damaged_together_with_an_index() {
    let sound = backed_up().0;
    let kinds = ["/pack", "/index", "/catalog", "/cut"].map(|kind| names(&sound, kind));
    for (name, is_removed) in kinds.iter().flatten().flat_map(|name| [(name, true), (name, false)]) {
        let (mut world, mut running) = backed_up();
        world.round(&mut running);
        world.store.put(name, vec![0; world.store.get(name).unwrap().len()].into());
        world.store.remove(&kinds[1][0]);
        if is_removed {
            world.store.remove(name);
        }
        world.run(&mut running, PATIENCE_MS);
        world.assert_backed_up();
        assert_eq!(world.problems(&running), [""; 0], "{name}");
        for cut in 1..=sound.newest_cut() {
            assert!(world.restored(Moment::Cut(cut)) == sound.restored(Moment::Cut(cut)), "{name}, cut {cut}");
        }
    }
}

#[test]
fn indexes_get_the_stand_ins_that_they_lack_and_come_back_from_them_without_an_upload() {
    let (mut world, mut running) = backed_up();
    let before = world.copy(0);
    for kind in ["/stand-ins/", "/index"] {
        remove_all(&world, kind);
        world.run(&mut running, PATIENCE_MS);
    }
    world.assert_backed_up();
    assert_eq!(world.copy(0), before);
}

#[test]
fn records_that_nobody_has_any_more_are_reported_and_keep_no_others_from_being_mended() {
    let (mut world, mut running) = backed_up();
    world.log(0).start = 40;
    world.round(&mut running);
    remove_all(&world, "/pack");
    world.run(&mut running, 3 * REVIEW_PAUSE_MS);
    assert_eq!(world.problems(&running), [WINDOW]);
    let damage = block_on(world.archive.verify(true, &|_| {})).unwrap().damage;
    let mut lost: Vec<_> = damage.into_iter().map(|one| one.records.map(|lost| (lost.at, lost.offsets))).collect();
    lost.dedup();
    assert_eq!(lost, [Some((at(0), 0..40))]);
    let mut running = world.appoint();
    for _ in 0..36 {
        world.round(&mut running);
        assert!(world.problems(&running).iter().all(|kind| kind == WINDOW), "it is no news to another archivist");
    }
    assert_eq!(world.problems(&running), [WINDOW]);
}

#[test]
fn a_pack_that_a_long_window_loses_is_mended_long_before_the_pass_comes_to_it() {
    let (mut world, mut running) = backed_up();
    world.configure(ConfigResource::Cluster, "backup.interval.ms", "100");
    world.run(&mut running, 200_000);
    world.configure(ConfigResource::Cluster, "backup.interval.ms", "5000");
    world.produce(0, 40);
    let earlier = names(&world, "/pack").len();
    world.run(&mut running, CHECK_PAUSE_MS);
    // Each of its passes needs over 200 s: that of the window from cut 1 on, and that of the newest cut back to there.
    let mut running = world.appoint();
    world.run(&mut running, REVIEW_PAUSE_MS + CHECK_PAUSE_MS);
    world.store.remove(&names(&world, "/pack")[earlier]);
    assert!(world.restored(Moment::Latest) == world.records(), "the newest cut has those records sealed");
    remove_all(&world, "/packs/000000/000/000000000002-");
    world.run(&mut running, 2 * REVIEW_PAUSE_MS);
    world.assert_backed_up();
}

#[test]
fn health_is_not_green_before_the_older_cuts_are_mended_even_if_the_archivist_changes() {
    for has_new_archivist in [false, true] {
        let (mut world, mut running) = backed_up();
        // The newest cut needs one of the two, and has the records of the other sealed.
        remove_all(&world, "/packs/000000/000/000000000002-");
        let mut seen: Vec<Vec<String>> = Vec::new();
        for _ in 0..3 * PATIENCE_MS / 500 {
            world.run(&mut running, 500);
            let problems = world.problems(&running);
            if seen.last().map_or(problems.is_empty(), |last| *last == problems) {
                continue;
            }
            if problems.is_empty() {
                world.assert_backed_up();
            } else if has_new_archivist && problems == [crate::MENDING] {
                running = world.appoint();
            }
            seen.push(problems);
        }
        assert!(seen.ends_with(&[vec![crate::MENDING.to_owned()], vec![]]), "{seen:?}");
    }
}

#[test]
fn a_listing_shows_that_a_pack_of_the_newest_cut_has_gone_although_no_count_has_fallen() {
    let (mut world, mut running) = backed_up();
    // Each pass then needs over 200 s for the cuts, before it comes to the sealed records.
    world.configure(ConfigResource::Cluster, "backup.interval.ms", "100");
    world.run(&mut running, 200_000);
    world.configure(ConfigResource::Cluster, "backup.interval.ms", "5000");
    world.produce(0, 40);
    world.run(&mut running, CHECK_PAUSE_MS);
    let (before, sealed) = (world.copy(0), names(&world, "/pack").pop().unwrap());
    world.store.remove(&sealed);
    let mut running = world.appoint();
    world.run(&mut running, 3 * REVIEW_PAUSE_MS);
    assert!(world.copy(0).generation > before.generation);
    assert!(world.restored(Moment::Cut(world.newest_cut())) == world.records());
}

#[test]
fn the_time_since_everything_was_read_back_outlasts_a_term_and_only_a_whole_pass_resets_it() {
    let (mut world, mut running) = pinned();
    let unread_ms = |world: &World, running: &Running| running.archivist.describe(false, world.now).unread_ms.unwrap();
    assert_eq!(unread_ms(&world, &running), world.now.wall - 1_000, "it counts from the first cut");
    world.run(&mut running, REVIEW_PAUSE_MS);
    let before = unread_ms(&world, &running);
    assert!(before < REVIEW_PAUSE_MS);

    world.now.mono += UNREAD_MS;
    world.now.wall = world.now.mono;
    let mut running = world.appoint();
    assert_eq!(
        (unread_ms(&world, &running), world.problems(&running)),
        (before + UNREAD_MS, vec![crate::UNREAD.into()])
    );
    let silence = || Fault::Before(StoreError::Unreachable("no answer".to_owned()));
    world.store.set_faults(move |op, name| (op == Op::Read && name.contains("/pack")).then(silence));
    world.run(&mut running, 4 * REVIEW_PAUSE_MS);
    assert!(unread_ms(&world, &running) > UNREAD_MS);
    world.store.set_faults(|_, _| None);
    world.run(&mut running, 4 * REVIEW_PAUSE_MS);
    assert_eq!(world.problems(&running), [""; 0]);
}

#[test]
fn a_pass_that_expiry_overtakes_goes_on_and_counts_from_its_beginning() {
    let (mut world, mut running) = pinned();
    block_on(world.archive.unpin("kept")).unwrap();
    while world.now.mono < 1_000 + REVIEW_PAUSE_MS + 1_000 {
        world.store.set_time(world.now.wall);
        world.run(&mut running, 100);
    }
    let read_back_ms =
        |world: &World, running: &Running| world.now.wall - running.archivist.report(world.now).unread_ms.unwrap();
    assert_eq!(read_back_ms(&world, &running), 1_000, "the first pass is under way");
    let (expiry, expired_ms) = (Expiry { keep_ms: 1, is_dry_run: false, lock_until_ms: None }, world.now.wall);
    assert!(block_on(world.archive.expire(&expiry, &|_| {})).unwrap().deleted.objects > 0);
    world.run(&mut running, CHECK_PAUSE_MS);
    assert!((REVIEW_PAUSE_MS..expired_ms).contains(&read_back_ms(&world, &running)));
}

/// Carries out all jobs up to one that is wanted, which it returns.
fn take_job(world: &mut World, running: &mut Running, is_wanted: impl Fn(&Job) -> bool) -> Job {
    let end = world.now.mono + 3 * REVIEW_PAUSE_MS;
    loop {
        world.run_until(running, end - world.now.mono, |_| true);
        let job = running.jobs.pop_front().expect("the job comes in time");
        if is_wanted(&job) {
            return job;
        }
        let done = world.carry_out(job);
        running.jobs.extend(running.archivist.done(done, world.now));
    }
}

/// The object of a check of the newest cut, in the pass that reads records.
fn checked_object(job: &Job) -> Option<&Object> {
    let Job::Store { job: StoreJob::Check(check), .. } = job else { return None };
    check.reads_records.then_some(&check.object)
}

/// The sealed pack whose records a review reads.
fn reviewed_pack(job: &Job) -> Option<archive::ShortName> {
    let Job::Store { job: StoreJob::Review(Attempt { review, .. }), .. } = job else { return None };
    let Review::Check { check, .. } = review else { return None };
    review.read_pack().filter(|_| matches!(check.object, Object::Pack { named_by: Namer::Index(_), .. }))
}

#[test]
fn a_pack_of_the_newest_cut_that_a_review_cannot_read_is_checked_next_also_after_a_retry() {
    let (mut world, mut running) = backed_up();
    let mut pack = None;
    for attempt in ["first", "second"] {
        let is_wanted = |job: &Job| reviewed_pack(job).is_some_and(|name| pack.is_none_or(|pack| pack == name));
        let review = take_job(&mut world, &mut running, is_wanted);
        pack = reviewed_pack(&review);
        // The pass comes to a cut only when nothing else is waiting.
        let cut = take_job(&mut world, &mut running, |job| matches!(checked_object(job), Some(Object::Cut(_))));
        let Job::Store { id, .. } = cut else { panic!("a check calls the store") };

        let error = || Fault::Before(StoreError::Unreachable("Input/output error".to_owned()));
        world.store.set_faults(move |_, name| name.contains("/pack").then(error));
        let reviewed = world.carry_out(review);
        world.store.set_faults(|_, _| None);
        for done in [reviewed, Done::Store(id, Ok(StoreDone::Checked(Box::default())))] {
            running.jobs.extend(running.archivist.done(done, world.now));
        }
        let next = take_job(&mut world, &mut running, |job| checked_object(job).is_some());
        assert_eq!(checked_object(&next).map(Object::name), pack, "the {attempt} attempt");
        running.jobs.push_front(next);
    }
}

#[test]
fn an_unreadable_stretch_fails_its_check_only_while_the_newest_cut_needs_it() {
    let (world, _) = backed_up();
    let (old, unreadable) = (world.copy(0).index.unwrap(), names(&world, "/index"));
    let contents = block_on(world.archive.read_index(&old)).unwrap();
    let new = block_on(world.archive.write_index(world.newest_cut() + 1, &contents)).unwrap();
    let error = || Fault::Before(StoreError::Unreachable("Input/output error".to_owned()));
    world.store.set_faults(move |_, name| unreadable.iter().any(|one| one == name).then(error));
    for (newest, is_needed) in [(old.clone(), true), (new, false)] {
        let stretch = Stretch { at: at(0), index: old.clone(), end: 80 };
        let object = Object::Index { stretch, leads_to: Earlier::Nothing };
        let order = Check { object, reads_records: false, newest_index: Some(newest) };
        let is_sound = block_on(check::run(&world.archive, order)).is_ok_and(|checked| checked.damaged.is_none());
        assert_eq!(is_sound, !is_needed);
    }
}

/// What a restore of this cut cannot read.
fn unreadable(world: &World, cut: u64) -> Vec<Suspect> {
    let topics = Topics::Named(vec!["orders".to_owned()]);
    let wanted = Wanted { moment: Moment::Cut(cut), topics, groups: true, inexact: false };
    let chosen = block_on(world.archive.choose(&wanted)).unwrap();
    let from = chosen.spans.keys().map(|at| (*at, 0)).collect();
    let parts = block_on(world.archive.records(&chosen, &from, true).collect::<Vec<_>>());
    let suspects = parts.into_iter().filter_map(|part| match part.unwrap() {
        Part::Skipped { cause, .. } => Some(cause.suspect),
        Part::Piece(_) => None,
    });
    suspects.collect()
}

fn report_damage(world: &World, running: &mut Running, cut: u64) {
    assert!(running.archivist.take_damage(ReportDamage { suspects: unreadable(world, cut) }, world.now));
}

/// The size stays, so only reading the object shows it.
fn zero(world: &World, name: &str) {
    world.store.put(name, vec![0; world.store.get(name).unwrap().len()].into());
}

#[test]
fn a_pack_that_a_restore_cannot_read_is_uploaded_again_if_the_newest_cut_needs_it_even_without_regular_checks() {
    let generations = |world: &World| [0, 1].map(|number| world.copy(number).generation);
    let mut needs = Vec::new();
    for name in names(&backed_up().0, "/pack") {
        let (mut world, mut running) = backed_up();
        world.configure(ConfigResource::Cluster, "backup.check.bytes.per.second", "0");
        let (last, before) = (world.newest_cut(), generations(&world));
        zero(&world, &name);
        world.run(&mut running, PATIENCE_MS);
        assert_eq!(generations(&world), before, "no check has noticed {name}");

        let is_needed = !unreadable(&world, last).is_empty();
        (1..=last).for_each(|cut| report_damage(&world, &mut running, cut));
        world.run(&mut running, 2 * PATIENCE_MS);
        assert_restorable(&world, &running, &name);
        assert_eq!(generations(&world) != before, is_needed, "{name}");
        needs.push(is_needed);
    }
    assert!(needs.contains(&true) && needs.contains(&false));
}

#[test]
fn a_reported_pack_that_the_archivist_can_read_costs_no_upload() {
    let (mut world, mut running) = backed_up();
    let before = [0, 1].map(|number| world.copy(number));
    for name in names(&world, "/pack") {
        let sound = world.store.get(&name).unwrap();
        zero(&world, &name);
        report_damage(&world, &mut running, world.newest_cut());
        world.store.put(&name, sound);
    }
    world.run(&mut running, PATIENCE_MS);
    assert_eq!([0, 1].map(|number| world.copy(number).generation), before.map(|copy| copy.generation));
    assert_eq!(world.problems(&running), [""; 0]);
}

#[test]
fn a_report_about_cuts_that_the_store_has_lost_since_is_no_damage() {
    let (mut world, mut running) = backed_up();
    let before = [0, 1].map(|number| world.copy(number).generation);
    let (newest, lost) = (world.newest_cut(), world.newest_cut() + 1_000);
    let stored = block_on(world.archive.read_cut(newest)).unwrap();
    let rows = stored.cut.topics.iter().flat_map(|topic| &topic.rows);
    let mut place = rows.filter(|row| row.partition == 1).find_map(|row| row.places.last().cloned()).unwrap();
    place.pack.as_mut().unwrap().round = lost;
    let of_tail = Suspect { topic_id: topic_id_bytes(at(1).topic), partition: 1, cut: lost, ..Suspect::default() };
    let suspects = vec![Suspect { place: Some(place), ..of_tail.clone() }, Suspect { round: Some(lost), ..of_tail }];
    assert!(running.archivist.take_damage(ReportDamage { suspects }, world.now));
    world.run(&mut running, 2 * PATIENCE_MS);
    assert_eq!([0, 1].map(|number| world.copy(number).generation), before);
    assert_eq!(world.problems(&running), [""; 0]);
}

#[test]
fn a_pack_of_an_older_cut_that_a_restore_cannot_read_is_mended_first() {
    let (mut world, _) = backed_up();
    let records = world.restored(Moment::Cut(2));
    // The newest cut has the records of the larger one sealed.
    let packs = names(&world, "/packs/000000/000/000000000002-");
    zero(&world, packs.iter().max_by_key(|name| world.store.get(name).unwrap().len()).unwrap());
    let mut running = world.begin_term(false);
    assert!(!running.archivist.take_damage(ReportDamage::default(), world.now), "it has not loaded the history");
    world.run(&mut running, 0);
    report_damage(&world, &mut running, 2);
    // That leaves time for one review.
    world.run(&mut running, REVIEW_PAUSE_MS);
    assert!(world.restored(Moment::Cut(2)) == records);
}
