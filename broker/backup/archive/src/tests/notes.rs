//! What an expiry leaves in the store about its outcome.

use super::*;
use crate::limits::NOTE_CHARS_MAX;

const KEEP_MS: u64 = 10_000;

fn cause(archive: &Archive) -> Option<String> {
    block_on(archive.last_note()).unwrap().and_then(|note| note.holdup)
}

/// The window, and how far expiries have got.
fn progress(archive: &Archive) -> (u64, u64) {
    let note = block_on(archive.last_note()).unwrap().unwrap();
    (note.keep_ms, note.reached_ms)
}

/// Every expiry is held up until the pin `early` is removed.
fn held_up() -> Story {
    let story = Story::long(40);
    story.pin("early", 7, 0);
    for number in 5..=9 {
        story.scribe.store.remove(&story.scribe.archive.names().cut(number));
    }
    story
}

fn refuse(store: &MemoryStore, refused: Op, folder: &'static str) {
    let refusal = Fault::Before(StoreError::Refused("no right".to_owned()));
    store.set_faults(move |op, name| (op == refused && name.contains(folder)).then(|| refusal.clone()));
}

#[test]
fn only_an_expiry_that_has_deleted_all_before_its_window_notes_that_it_has_got_there() {
    let mut story = Story::long(28);
    let archive = story.scribe.archive.clone();
    expire(&archive, 10 * KEEP_MS).unwrap();
    assert_eq!(progress(&archive), (10 * KEEP_MS, 0), "nothing is old enough");
    let before_ms = expire(&archive, KEEP_MS).unwrap().floor * 1_000;
    assert_eq!(progress(&archive), (KEEP_MS, before_ms));
    story.go_on(12);
    for way in ["killed", "failed", "refused", "held up"] {
        let (store, archive) = story.fork();
        match way {
            "killed" => fail_after_changes(&store, 2),
            "failed" => refuse(&store, Op::List, "/packs"),
            "refused" => refuse(&store, Op::Delete, "/packs/"),
            _ => story.names("/indexes/").iter().for_each(|name| flip(&store, name, |len| len - 1)),
        }
        assert_eq!(expire(&archive, KEEP_MS).ok().and_then(|expired| expired.reached_ms), None, "{way}");
        store.set_faults(|_, _| None);
        assert_eq!((block_on(archive.floor()), progress(&archive)), (Ok(29), (KEEP_MS, before_ms)), "{way}");
        expire(&archive, 10 * KEEP_MS).unwrap();
        assert_eq!(progress(&archive), (10 * KEEP_MS, before_ms), "{way}");
    }
    refuse(&story.scribe.store, Op::Delete, "/floors/");
    expire(&archive, KEEP_MS).unwrap();
    assert_eq!(progress(&archive), (KEEP_MS, 29_000), "a locked floor has no records");
}

#[test]
fn what_holds_up_an_expiry_is_noted_until_one_goes_well_and_a_dry_run_changes_nothing() {
    let story = held_up();
    let archive = &story.scribe.archive;
    let dry_run = || {
        let (names, expiry) = (story.names("/"), Expiry { keep_ms: KEEP_MS, is_dry_run: true, lock_until_ms: None });
        block_on(archive.expire(&expiry, &|_| {})).unwrap();
        assert_eq!(story.names("/"), names);
    };
    dry_run();
    for number in 1..=2 {
        let expired = expire(archive, KEEP_MS).unwrap();
        assert!(cause(archive).unwrap().starts_with("everything up to cut 29 stays"), "{expired:?}");
        assert_eq!(story.names("/notes/"), [format!("{}/floors/notes/00000000000{number}", archive.id())]);
    }
    block_on(archive.unpin("early")).unwrap();
    dry_run();
    expire(archive, KEEP_MS).unwrap();
    assert_eq!((cause(archive), story.names("/notes/").len()), (None, 1));
}

#[test]
fn a_window_that_keeps_every_cut_ends_a_holdup_but_is_no_progress() {
    let story = held_up();
    let archive = &story.scribe.archive;
    expire(archive, KEEP_MS).unwrap();
    expire(archive, 1_000 * KEEP_MS).unwrap();
    assert_eq!((cause(archive), progress(archive)), (None, (1_000 * KEEP_MS, 0)));
    expire(archive, KEEP_MS).unwrap();
    assert!(cause(archive).is_some());
}

#[test]
fn a_failure_is_noted_and_a_locked_note_is_overruled_and_deleted_later() {
    let story = Story::long(40);
    let (store, archive) = story.fork();
    let notes = || store.names().iter().filter(|name| name.contains("/notes/")).count();
    refuse(&store, Op::List, "/packs");
    expire(&archive, KEEP_MS).unwrap_err();
    assert_eq!(cause(&archive).unwrap(), "it has failed: no right");

    refuse(&store, Op::Delete, "/notes/");
    for count in 2..=3 {
        assert_eq!(expire(&archive, KEEP_MS).unwrap().warnings, [""; 0]);
        assert_eq!((cause(&archive), notes()), (None, count));
    }
    store.set_faults(|_, _| None);
    expire(&archive, KEEP_MS).unwrap();
    assert_eq!(notes(), 1);
}

#[test]
fn an_expiry_that_cannot_write_a_note_warns_and_leaves_the_earlier_one() {
    let story = held_up();
    let (store, archive) = (&story.scribe.store, &story.scribe.archive);
    expire(archive, KEEP_MS).unwrap();
    refuse(store, Op::Create, "/notes/");
    block_on(archive.unpin("early")).unwrap();
    assert!(expire(archive, KEEP_MS).unwrap().warnings.concat().contains("may not learn the outcome"));
    assert!(cause(archive).is_some());
}

#[test]
fn a_note_is_bounded_and_printable_and_neither_verified_nor_copied() {
    let (story, to) = (Story::long(4), MemoryStore::new());
    let (store, archive) = (&story.scribe.store, &story.scribe.archive);
    let name = archive.names().note(7);
    let golden = b"\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\x03a\n\xff".as_slice();
    store.put(&name, archive.wrap(&name, [9; 16], &golden[..15]));
    assert!(block_on(archive.last_note()).unwrap_err().is_damage());
    store.put(&name, archive.wrap(&name, [9; 16], &[golden, &[b'b'; 2_000]].concat()));
    assert_eq!(progress(archive), (258, 3));
    assert_eq!(cause(archive).unwrap(), format!("a \u{fffd}{}", "b".repeat(NOTE_CHARS_MAX - 3)));
    block_on(archive.copier(to.clone()).catch_up(&|_| {})).unwrap();
    assert_eq!(to.get(&name), None);

    flip(store, &name, |len| len - 1);
    assert!(block_on(archive.last_note()).unwrap_err().is_damage());
    assert_eq!(verify(archive, true), []);
    expire(archive, KEEP_MS).unwrap();
    assert_eq!(progress(archive), (KEEP_MS, 0));
    block_on(archive.write_note(0, 0, Some(&"\u{10000}".repeat(5_000)))).unwrap();
    assert_eq!(cause(archive).unwrap().chars().count(), NOTE_CHARS_MAX);
}
