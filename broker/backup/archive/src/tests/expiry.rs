//! Expiry beside uploads, pins, locks, wrong clocks and damage.

use super::*;
use crate::Host;
use crate::testing::batch;
use futures_util::future::join;
use protocol::rpc::pb::cuts::v1::Inexact;

/// With 40 cuts, the window then begins at cut 29.
const KEEP_MS: u64 = 10_000;

#[test]
fn the_window_and_pinned_cuts_are_restored_after_every_expiry() {
    let mut story = Story::long(10);
    // It needs the upload of cut 8.
    story.pin("early", 7, 0);
    let archive = story.scribe.archive.clone();
    for _ in 0..10 {
        story.go_on(3);
        let expired = expire(&archive, KEEP_MS).unwrap();
        assert!(expired.warnings.is_empty(), "{expired:?}");
        assert_eq!(verify(&archive, false), []);
        story.assert_restores(&archive, [7, expired.floor]);
    }
    assert_eq!(block_on(archive.floor()), Ok(29));
    story.assert_restores(&archive, 29..=40);
    assert_not_in_backup(restore(&archive, 15, false), "29 to 40");
    assert_not_in_backup(choose(&archive, &wanted(Moment::Time(28_000))), "before the window");
    assert_eq!(expire(&archive, KEEP_MS).unwrap().deleted.objects, 0);

    block_on(archive.unpin("early")).unwrap();
    let (names, dry_run) = (story.names("/"), Expiry { keep_ms: KEEP_MS, is_dry_run: true, lock_until_ms: None });
    let planned = block_on(archive.expire(&dry_run, &|_| {})).unwrap();
    assert_eq!(story.names("/"), names);
    assert_eq!(expire(&archive, KEEP_MS).unwrap(), planned);
    assert_eq!(story.names("/cuts/").len(), 21, "the oldest tail begins at cut 20");
    assert_eq!(story.names("/floors/0").len(), 1);
    story.assert_restores(&archive, 29..=40);
}

#[test]
fn an_upload_that_a_cut_may_still_name_stays_and_other_orphans_go() {
    let (mut story, at) = (Story::long(18), partition(2, 0));
    let archive = story.scribe.archive.clone();
    let [_, places] = [18, 19].map(|round| {
        let mut pack = archive.new_pack(round);
        let places = pack.add(at, &batch(0, 3, 0), 0).unwrap();
        block_on(archive.write_pack(pack)).unwrap();
        places
    });
    story.scribe.open_rounds = 100;
    story.go_on(22);
    assert_eq!(expire(&archive, KEEP_MS).unwrap().floor, 29);
    assert!(story.names("/packs/000000/000/000000000018-").is_empty());

    story.scribe.produce(at, 3);
    let row = story.scribe.row(at);
    row.copy = Some(pb::Copy { stored: row.end, tail_since: 41, ..Default::default() });
    row.places = places;
    story.cut(false);
    story.scribe.open_rounds = 0;
    story.round(&[], false);
    assert_eq!(expire(&archive, KEEP_MS).unwrap().floor, 29);
    story.assert_restores(&archive, [41, 42]);
}

#[test]
fn a_pin_that_races_with_an_expiry_is_refused_or_keeps_its_cut() {
    let (story, mut outcomes) = (Story::long(40), Vec::new());
    let expiry = Expiry { keep_ms: KEEP_MS, is_dry_run: false, lock_until_ms: None };
    for delay in 0..40 {
        let ((_, archive), host) = (story.fork(), TestHost::new(1));
        let pin = pb::Pin { name: "restore".to_owned(), cut: 14, lasts_ms: 60_000, hash: None };
        let pinning = async {
            for _ in 0..delay {
                host.pause(1).await;
            }
            archive.pin(&pin).await
        };
        let (expired, pinned) = block_on(join(archive.expire(&expiry, &|_| {}), pinning));
        assert_eq!(expired.unwrap().floor, 29);
        outcomes.push(pinned.is_ok());
        if pinned.is_ok() || block_on(archive.pin(&pin)).is_ok() {
            story.assert_restores(&archive, [14]);
        } else {
            assert_not_in_backup(pinned, "has expired");
        }
    }
    assert!(outcomes.contains(&true) && outcomes.contains(&false), "{outcomes:?}");
}

#[test]
fn the_pin_of_a_restore_that_has_lost_the_race_is_no_damage_and_vouches_for_nothing() {
    let story = Story::long(40);
    story.pin("kept", 7, 0);
    let ((store, archive), (earlier_store, earlier)) = (story.fork(), story.fork());
    let pin = |archive: &Archive, name: &str, cut: u64| {
        block_on(archive.pin(&pb::Pin { name: name.to_owned(), cut, lasts_ms: 60_000, hash: None }))
    };
    assert_eq!(expire(&archive, KEEP_MS).unwrap().floor, 29);
    // Both were checked before the floor was written, and arrive after the expiry. Cut 24 itself stays, for the tails of later ones.
    assert_eq!((pin(&earlier, "first", 14), pin(&earlier, "second", 24)), (Ok(()), Ok(())));
    for name in earlier_store.names().into_iter().filter(|name| name.contains("/pins/")) {
        store.put(&name, earlier_store.get(&name).unwrap());
    }
    assert_eq!(verify(&archive, false), []);
    assert_not_in_backup(pin(&archive, "third", 24), "has expired");
    assert_eq!(pin(&archive, "fourth", 7), Ok(()));
}

#[test]
fn a_lasting_pin_that_has_lost_the_race_vouches_for_nothing_and_one_that_has_lost_its_witness_does() {
    let mut story = Story::long(40);
    story.pin("kept", 7, 0);
    let (store, archive) = (story.scribe.store.clone(), story.scribe.archive.clone());
    let (earlier_store, earlier) = story.fork();
    let pin = |archive: &Archive, name: &str, cut: u64| {
        block_on(archive.pin(&pb::Pin { name: name.to_owned(), cut, lasts_ms: 0, hash: None }))
    };
    story.go_on(1);
    expire(&archive, KEEP_MS).unwrap();
    // The object of cut 20 stays for the tails of later ones, but not all that it needs.
    pin(&earlier, "late", 20).unwrap();
    let name = archive.names().pin("late");
    store.put(&name, earlier_store.get(&name).unwrap());
    assert_eq!(block_on(archive.is_present(20)), Ok(true));
    for _ in 0..2 {
        assert_not_in_backup(pin(&archive, "second", 20), "has expired");
        assert_not_in_backup(pin(&archive, "late", 20), "has expired");
        story.go_on(8);
        assert!(expire(&archive, KEEP_MS).unwrap().warnings[0].contains("pin late has not kept"));
    }
    let witness = archive.names().witness("kept", 7);
    store.remove(&witness);
    assert_eq!(pin(&archive, "third", 7), Ok(()));
    expire(&archive, KEEP_MS).unwrap();
    assert!(store.get(&witness).is_some());
}

#[test]
fn an_expiry_warns_of_a_pin_that_comes_while_it_deletes() {
    let story = Story::long(40);
    let (store, archive) = story.fork();
    story.pin("late", 7, 0);
    let name = archive.names().pin("late");
    let object = story.scribe.store.get(&name).unwrap();
    let expiry = Expiry { keep_ms: KEEP_MS, is_dry_run: false, lock_until_ms: None };
    let expired = block_on(archive.expire(&expiry, &|_| store.put(&name, object.clone()))).unwrap();
    assert!(expired.warnings.concat().contains("pin late has come during this expiry"), "{expired:?}");
}

#[test]
fn a_pin_has_one_cut_and_may_lapse() {
    let mut story = Story::long(10);
    let archive = story.scribe.archive.clone();
    let pin =
        |name: &str, cut: u64| block_on(archive.pin(&pb::Pin { name: name.to_owned(), cut, lasts_ms: 0, hash: None }));
    story.pin("restore", 3, 35_000);
    assert_eq!(pin("restore", 3), Ok(()));
    assert!(matches!(pin("restore", 4), Err(ArchiveError::Conflict(_))));
    assert!(["", ".hidden", "a/b", "a b"].iter().all(|name| matches!(pin(name, 3), Err(ArchiveError::Invalid(_)))));
    assert_not_in_backup(pin("future", 11), "no cut 11");
    story.go_on(30);
    expire(&archive, KEEP_MS).unwrap();
    assert_not_in_backup(pin("late", 12), "has expired");
    assert_not_in_backup(pin("again", 3), "has expired");
    story.assert_restores(&archive, [3]);
    story.go_on(10);
    expire(&archive, KEEP_MS).unwrap();
    assert!(story.names("/pins/").is_empty());
    assert_not_in_backup(restore(&archive, 3, false), "no cut 3");
}

#[test]
fn a_pin_does_not_lapse_because_the_clock_of_the_store_jumps_ahead() {
    let mut story = Story::long(40);
    let archive = story.scribe.archive.clone();
    // The cut is already older than the pin lasts, and the window passes the time of the pin before the clock jumps.
    story.pin("restore", 3, 35_000);
    story.go_on(25);
    for ahead_ms in [0, 1 << 40, 1 << 41] {
        story.scribe.store_ahead_ms = ahead_ms;
        story.go_on(3);
        assert!(expire(&archive, KEEP_MS).unwrap().floor > 50);
        story.assert_restores(&archive, [3]);
    }
    story.go_on(2);
    expire(&archive, KEEP_MS).unwrap();
    assert!(story.names("/pins/").is_empty());
    assert_eq!(block_on(archive.is_present(40)), Ok(false));
}

#[test]
fn an_interrupted_expiry_leaves_a_usable_archive_and_continues() {
    let story = Story::long(24);
    story.pin("early", 2, 0);
    let (finished, archive) = story.fork();
    let expired = expire(&archive, 1000).unwrap();
    assert!(expired.floor == 21 && expired.deleted.objects > 10, "{expired:?}");
    for changes in 0..=expired.deleted.objects {
        let (store, archive) = story.fork();
        fail_after_changes(&store, changes);
        assert!(matches!(expire(&archive, 1000), Err(ArchiveError::Unreachable(_))), "after {changes}");
        store.set_faults(|_, _| None);
        assert_eq!(verify(&archive, false), [], "after {changes}");
        story.assert_restores(&archive, [2, 21]);
        expire(&archive, 1000).unwrap();
        assert_eq!(store.names(), finished.names(), "after {changes}");
    }
}

#[test]
fn what_stays_is_locked_and_what_is_locked_is_deleted_later() {
    let mut story = Story::long(30);
    story.pin("early", 7, 0);
    let (store, archive) = (story.scribe.store.clone(), story.scribe.archive.clone());
    let expiry = Expiry { keep_ms: KEEP_MS, is_dry_run: false, lock_until_ms: Some(45_000) };
    let locked = block_on(archive.expire(&expiry, &|_| {})).unwrap().locked;
    let mut names = store.names();
    names.retain(|name| !name.contains("/notes/"));
    assert_eq!(locked, names.len() as u64);
    assert!(names.iter().all(|name| matches!(block_on(archive.delete(name)), Err(ArchiveError::Refused(_)))));

    story.go_on(10);
    let early = expire(&archive, KEEP_MS).unwrap();
    assert!(early.deleted.objects == 0 && early.refusal.as_ref().unwrap().contains("is locked"), "{early:?}");
    store.set_time(45_000);
    assert_eq!(expire(&archive, KEEP_MS).unwrap().deleted, early.refused);
    story.assert_restores(&archive, [7, 29, 40]);
}

#[test]
fn no_single_clock_no_stalled_backup_and_no_forged_floor_shortens_the_window() {
    let mut story = Story::long(40);
    for (speed, keep_ms) in [(0, KEEP_MS), (1_000_000, 100_000)] {
        let store = MemoryStore::new();
        for (number, name) in (0..).zip(story.names("/")) {
            store.set_time(number * speed);
            store.put(&name, story.scribe.store.get(&name).unwrap());
        }
        assert_eq!(expire(&story.open(&store).unwrap(), keep_ms).unwrap().deleted.objects, 0, "speed {speed}");
    }

    let (_, archive) = story.fork();
    block_on(archive.write_floor(37)).unwrap();
    assert_eq!(expire(&archive, KEEP_MS).unwrap().deleted.objects, 0);
    story.assert_restores(&archive, [30]);

    for _ in 0..50 {
        story.scribe.produce(partition(2, 0), 1);
        story.cut(true);
    }
    assert_eq!(expire(&story.scribe.archive, KEEP_MS).unwrap().floor, 29, "cut 40 is the newest complete one");
}

#[test]
fn an_expiry_says_how_much_longer_erased_records_stay_while_no_cut_is_complete() {
    for (complete, cost) in [(40, "cut 40 at 1970-01-01T00:00:40.000Z"), (0, "nothing expires")] {
        let mut story = Story::long(complete);
        story.scribe.extra_elapsed_ms = 2 * crate::limits::STALLED_WINDOW_MS;
        let mut warnings = Vec::new();
        for _ in 0..3 {
            assert_eq!(warnings, [""; 0], "cuts may just be rare");
            story.scribe.inexact = Some(Inexact { reason: "no leader".to_owned(), ..Default::default() });
            story.cut(false);
            warnings = expire(&story.scribe.archive, KEEP_MS).unwrap().warnings;
        }
        let said = warnings.concat();
        assert!([cost, "2h 3s", "no leader"].iter().all(|words| said.contains(words)), "{said}");

        story.go_on(2);
        assert_eq!(expire(&story.scribe.archive, KEEP_MS).unwrap().warnings, [""; 0]);
    }
}

#[test]
fn nothing_is_deleted_that_a_damaged_object_may_need() {
    let story = Story::long(40);
    story.pin("early", 7, 0);
    for name in story.names("/").iter().filter(|name| !name.contains("/packs/") && !name.ends_with("/history")) {
        let (store, archive) = story.fork();
        flip(&store, name, |len| len - 1);
        let floor = match expire(&archive, KEEP_MS) {
            Ok(expired) => expired.floor,
            Err(error) => {
                assert!(name.contains("/pins/"), "{name}: {error}");
                29
            }
        };
        assert!(floor <= 29, "{name}");
        if store.get(name).is_some() {
            store.put(name, story.scribe.store.get(name).unwrap());
        }
        assert_eq!(verify(&archive, false), [], "{name}");
        story.assert_restores(&archive, [7]);
    }
}

#[test]
fn a_floor_that_no_expiry_has_written_is_named_and_hides_no_cut() {
    let story = Story::long(12);
    let archive = story.scribe.archive.clone();
    story.pin("early", 5, 0);
    block_on(archive.write_floor(1_000)).unwrap();
    assert_not_in_backup(choose(&archive, &wanted(Moment::Latest)), "floors/000000001000");
    assert!(block_on(archive.summary()).unwrap().warnings[0].contains("floors/000000001000"));
    assert_eq!(choose(&archive, &wanted(Moment::Pin("early".to_owned()))).unwrap().state.head().number, 5);
    story.assert_restores(&archive, [5, 12]);
}

/// A story with a pin, the objects that an undisturbed expiry keeps of it, and the number of its calls.
fn pinned_story() -> (Story, Vec<String>, u64) {
    let story = Story::long(24);
    story.pin("early", 7, 0);
    let (store, archive) = story.fork();
    assert!(expire(&archive, 1000).unwrap().deleted.objects > 0);
    let kept = story.names("/").into_iter().filter(|name| store.get(name).is_some()).collect();
    let calls = [Op::Create, Op::Read, Op::ReadRange, Op::Describe, Op::List, Op::Delete].map(|op| store.calls(op));
    (story, kept, calls.iter().sum())
}

#[test]
fn no_single_answer_that_something_is_absent_makes_an_expiry_delete_more() {
    let (story, kept, calls) = pinned_story();
    for wrong in 1..=calls {
        let ((store, archive), mut call) = (story.fork(), 0);
        store.set_faults(move |_, _| {
            call += 1;
            (call == wrong).then_some(Fault::Absent)
        });
        expire(&archive, 1000).unwrap();
        assert_eq!(kept.iter().find(|name| store.get(name).is_none()), None, "call {wrong}");
    }
}

#[test]
fn no_object_that_seems_damaged_for_a_moment_makes_an_expiry_delete_more() {
    let (story, kept, calls) = pinned_story();
    for wrong in 1..=calls {
        let ((store, archive), mut call) = (story.fork(), 0);
        // A damaged object is read a second time at once.
        store.set_faults(move |op, _| {
            call += 1;
            (op == Op::Read && (call == wrong || call == wrong + 1)).then_some(Fault::Flip)
        });
        let outcome = expire(&archive, 1000);
        assert_eq!(kept.iter().find(|name| store.get(name).is_none()), None, "call {wrong}: {outcome:?}");
    }
}

#[test]
fn verify_never_passes_over_a_part_of_a_pinned_cut_because_of_passing_damage() {
    let (story, ..) = pinned_story();
    let (store, archive) = story.fork();
    expire(&archive, 1000).unwrap();
    let before = store.calls(Op::Read);
    let objects = block_on(archive.verify(false, &|_| {})).unwrap().objects;
    for wrong in 1..=store.calls(Op::Read) - before {
        let mut read = 0;
        store.set_faults(move |op, _| {
            read += u64::from(op == Op::Read);
            (op == Op::Read && (read == wrong || read == wrong + 1)).then_some(Fault::Flip)
        });
        let passed = block_on(archive.verify(false, &|_| {}))
            .ok()
            .filter(|verified| verified.damage.is_empty() && verified.harmless.is_empty());
        assert!(passed.is_none_or(|verified| verified.objects >= objects), "read {wrong}");
    }
}

#[test]
fn a_pinned_cut_is_whole_again_when_an_object_returns_that_an_expiry_did_not_find() {
    let (story, kept, _) = pinned_story();
    for name in kept.iter().filter(|name| !name.contains("/packs/") && !name.ends_with("/history")) {
        let (store, archive) = story.fork();
        if name.contains("/pins/") {
            store.set_faults(|op, name| (op == Op::Read && name.contains("/pins/")).then_some(Fault::Absent));
            assert!(matches!(expire(&archive, 1000), Err(ArchiveError::Unreachable(_))));
            store.set_faults(|_, _| None);
        } else {
            store.remove(name);
            expire(&archive, 1000).unwrap();
            store.put(name, story.scribe.store.get(name).unwrap());
        }
        story.assert_restores(&archive, [7]);
    }
}

#[test]
fn a_pin_that_is_never_listed_or_is_damaged_or_lost_keeps_its_cut_until_it_is_unpinned() {
    for way in ["unlisted", "damaged", "lost"] {
        let story = Story::long(40);
        story.pin("early", 7, 0);
        let ((store, archive), pin) = (story.fork(), &story.names("/pins/")[0]);
        // As release 0.3 leaves it.
        store.remove(&story.names("/witnesses/")[0]);
        assert_eq!(expire(&archive, 100_000).unwrap().deleted.objects, 0);
        match way {
            "unlisted" => store.set_faults(|_, name| name.ends_with("/pins").then_some(Fault::Absent)),
            "damaged" => flip(&store, pin, |len| len - 1),
            _ => store.remove(pin),
        }
        assert!(
            block_on(archive.pin(&pb::Pin { name: "early".to_owned(), cut: 40, lasts_ms: 0, hash: None })).is_err(),
            "{way}"
        );
        let (expired, reports) = (expire(&archive, KEEP_MS).unwrap(), usize::from(way != "unlisted"));
        assert!(expired.deleted.objects > 0, "{way}");
        let chosen = choose(&archive, &wanted(Moment::Pin("early".to_owned()))).unwrap();
        assert_eq!(
            [expired.warnings.len(), verify(&archive, false).len(), chosen.warnings.len()],
            [reports; 3],
            "{way}"
        );
        assert_eq!(chosen.state.head().number, 7);
        story.assert_restores(&archive, [7]);
        block_on(archive.unpin("early")).unwrap();
        expire(&archive, KEEP_MS).unwrap();
        assert_eq!(verify(&archive, false), []);
        assert_not_in_backup(restore(&archive, 7, false), "no cut 7");
    }
}

#[test]
fn a_name_that_is_pinned_again_leads_to_its_new_cut_in_a_copy_too() {
    let (mut story, to) = (Story::long(10), MemoryStore::new());
    let mut copier = story.scribe.archive.copier(to.clone());
    for cut in [3, 17] {
        story.pin("nightly", cut, 0);
        story.go_on(15);
        block_on(copier.catch_up(&|_| {})).unwrap();
        block_on(story.scribe.archive.unpin("nightly")).unwrap();
    }
    let (copy, nightly) = (story.open(&to).unwrap(), wanted(Moment::Pin("nightly".to_owned())));
    assert_eq!(choose(&copy, &nightly).unwrap().state.head().number, 17);
    assert!(choose(&copy, &nightly).unwrap().warnings.iter().any(|warning| warning.contains("`--cut 3`")));
    assert_eq!(block_on(copy.pins()).unwrap()[0].pin.cut, 17);
    to.put(&copy.names().witness("nightly", 30), Default::default());
    assert!(choose(&copy, &nightly).unwrap_err().is_damage(), "a witness that was made without the key");
}

#[test]
fn an_unpin_that_races_with_an_expiry_leaves_no_witness() {
    let story = Story::long(4);
    story.pin("early", 2, 0);
    story.scribe.store.remove(&story.names("/witnesses/")[0]);
    let expiry = Expiry { keep_ms: KEEP_MS, is_dry_run: false, lock_until_ms: None };
    for delay in 0..30 {
        let ((_, archive), host) = (story.fork(), TestHost::new(1));
        let unpinning = async {
            for _ in 0..delay {
                host.pause(1).await;
            }
            archive.unpin("early").await.unwrap();
        };
        block_on(join(archive.expire(&expiry, &|_| {}), unpinning)).0.unwrap();
        assert_eq!(block_on(archive.has_pin("early")), Ok(false), "after {delay}");
    }
}

#[test]
fn a_witness_that_is_added_without_an_unpin_leads_the_name_to_no_other_cut() {
    let (story, to) = (Story::long(10), MemoryStore::new());
    let archive = &story.scribe.archive;
    story.pin("kept", 2, 0);
    block_on(archive.unpin("kept")).unwrap();
    story.pin("kept", 3, 0);
    block_on(archive.write_witness(&pb::Pin { name: "kept".to_owned(), cut: 9, lasts_ms: 0, hash: None })).unwrap();
    block_on(archive.copier(to.clone()).catch_up(&|_| {})).unwrap();
    for archive in [archive, &story.open(&to).unwrap()] {
        let refusal = choose(archive, &wanted(Moment::Pin("kept".to_owned()))).unwrap_err();
        assert!(refusal.to_string().contains("both cut 3 and cut 9"), "{refusal}");
        assert_eq!(block_on(archive.pins()).unwrap()[0].pin.cut, 3);
    }
}

#[test]
fn a_pin_that_is_overwritten_with_a_later_cut_is_refused_and_its_own_cut_stays() {
    let story = Story::long(40);
    story.pin("kept", 7, 0);
    let (archive, forged) =
        (&story.scribe.archive, pb::Pin { name: "kept".to_owned(), cut: 39, lasts_ms: 0, hash: None });
    let name = archive.names().pin("kept");
    story.scribe.store.put(&name, archive.encode(&name, [9; 16], &forged, 4096).unwrap());
    let refusal = choose(archive, &wanted(Moment::Pin("kept".to_owned()))).unwrap_err();
    assert!(refusal.to_string().contains("both cut 7 and cut 39"), "{refusal}");
    expire(archive, KEEP_MS).unwrap();
    story.assert_restores(archive, [7]);
    // As release 0.3 leaves a name that it has unpinned, pinned again and expired.
    story.scribe.store.remove(&archive.names().cut(7));
    assert_eq!(choose(archive, &wanted(Moment::Pin("kept".to_owned()))).unwrap().state.head().number, 39);
}

/// The store loses its newest cut, and gets another with that number.
fn replace_cut(story: &Story, number: u64, time_ms: u64, stored_ms: u64) {
    let Scribe { archive, store, .. } = &story.scribe;
    let other = pb::Cut { time_ms, ..block_on(archive.read_cut(number)).unwrap().cut };
    store.remove(&archive.names().cut(number));
    store.set_time(stored_ms);
    block_on(archive.write_cut(&archive.encode_cut(&other, &[]).unwrap())).unwrap();
}

#[test]
fn a_pin_whose_cut_was_replaced_is_refused_and_reported_until_it_is_unpinned() {
    for is_lost in [false, true] {
        let story = Story::long(5);
        let (archive, kept) = (&story.scribe.archive, wanted(Moment::Pin("kept".to_owned())));
        story.pin("kept", 5, 0);
        replace_cut(&story, 5, 4_500, 4_500);
        if is_lost {
            story.scribe.store.remove(&archive.names().pin("kept"));
        }
        let again = pb::Pin { name: "kept".to_owned(), cut: 5, lasts_ms: 0, hash: None };
        for text in [
            choose(archive, &kept).unwrap_err().to_string(),
            block_on(archive.lasting_cut("kept")).unwrap_err().to_string(),
            block_on(archive.pin(&again)).unwrap_err().to_string(),
            block_on(archive.summary()).unwrap().warnings.concat(),
            expire(archive, KEEP_MS).unwrap().warnings.concat(),
            format!("{:?}", verify(archive, false)),
            format!("{:?}", block_on(archive.copier(MemoryStore::new()).catch_up(&|_| {}))),
        ] {
            assert!(text.contains("has lost the pinned cut 5"), "{text}");
        }
        assert_eq!(verify(archive, false)[0].lost_cut, Some(5));
        block_on(archive.unpin("kept")).unwrap();
        story.pin("kept", 5, 0);
        assert_eq!(choose(archive, &kept).unwrap().warnings, [""; 0]);
    }
}

#[test]
fn a_pin_without_a_hash_is_refused_if_its_cut_is_younger_by_both_clocks_and_warned_of_otherwise() {
    let story = Story::long(5);
    let (archive, old) = (&story.scribe.archive, pb::Pin { name: "old".to_owned(), cut: 5, lasts_ms: 0, hash: None });
    let (name, pinned) = (archive.names().pin("old"), wanted(Moment::Pin("old".to_owned())));
    story.scribe.store.put(&name, archive.encode(&name, [9; 16], &old, 4096).unwrap());
    for (time_ms, stored_ms) in [(9_000, 5_000), (5_000, 9_000)] {
        replace_cut(&story, 5, time_ms, stored_ms);
        assert!(choose(archive, &pinned).unwrap().warnings[0].contains("only the number"));
    }
    replace_cut(&story, 5, 9_000, 9_000);
    assert!(choose(archive, &pinned).unwrap_err().is_damage());
}

#[test]
fn a_shared_place_before_an_own_one_of_the_same_row_outlasts_an_expiry() {
    let (mut story, at) = (Story::new(true), partition(1, 0));
    story.round(&[at], true);
    for _ in 0..2 {
        story.scribe.produce(at, 3);
        story.scribe.upload();
    }
    let row = story.scribe.row(at);
    row.reusable = row.places[1..].to_vec();
    story.cut(false);
    for _ in 0..4 {
        story.cut(true);
    }
    let (store, archive) = story.fork();
    let expired = expire(&archive, 1).unwrap();
    assert!(expired.floor > 2 && expired.warnings.is_empty(), "{expired:?}");
    assert_eq!(store.names().iter().filter(|name| name.contains("/packs/")).count(), 3);
    story.assert_restores(&archive, [6]);
}
