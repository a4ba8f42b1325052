//! What an expiry leaves in the store about its outcome.

use super::*;
use crate::limits::NOTE_CHARS_MAX;

const KEEP_MS: u64 = 10_000;

fn cause(archive: &Archive) -> Option<String> {
    block_on(archive.holdup()).unwrap().map(|holdup| holdup.cause)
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
    assert_eq!(story.names("/notes/"), [""; 0]);
}

#[test]
fn an_expiry_that_has_not_judged_the_window_ends_no_note() {
    let story = held_up();
    let archive = &story.scribe.archive;
    expire(archive, KEEP_MS).unwrap();
    let warnings = expire(archive, 1_000 * KEEP_MS).unwrap().warnings;
    assert!(warnings.concat().contains("health goes on reporting"), "{warnings:?}");
    assert!(cause(archive).is_some());
}

#[test]
fn a_failure_is_noted_and_a_locked_note_is_overruled_once_and_deleted_later() {
    let story = Story::long(40);
    let (store, archive) = story.fork();
    let notes = || store.names().iter().filter(|name| name.contains("/notes/")).count();
    refuse(&store, Op::List, "/packs");
    expire(&archive, KEEP_MS).unwrap_err();
    assert_eq!(cause(&archive).unwrap(), "it has failed: no right");

    refuse(&store, Op::Delete, "/notes/");
    for _ in 0..2 {
        assert_eq!(expire(&archive, KEEP_MS).unwrap().warnings, [""; 0]);
        assert_eq!((cause(&archive), notes()), (None, 2));
    }
    store.set_faults(|_, _| None);
    expire(&archive, KEEP_MS).unwrap();
    assert_eq!(notes(), 0);
}

#[test]
fn an_expiry_that_cannot_write_a_note_warns_and_can_still_end_an_earlier_one() {
    let story = held_up();
    let (store, archive) = (&story.scribe.store, &story.scribe.archive);
    expire(archive, KEEP_MS).unwrap();
    refuse(store, Op::Create, "/notes/");
    assert!(expire(archive, KEEP_MS).unwrap().warnings.concat().contains("may not learn the outcome"));
    assert!(cause(archive).is_some());
    block_on(archive.unpin("early")).unwrap();
    assert_eq!(expire(archive, KEEP_MS).unwrap().warnings, [""; 0]);
    assert_eq!(cause(archive), None);
}

#[test]
fn a_note_is_bounded_and_printable_and_neither_verified_nor_copied() {
    let (story, to) = (Story::long(4), MemoryStore::new());
    let (store, archive) = (&story.scribe.store, &story.scribe.archive);
    let name = archive.names().note(7);
    store.put(&name, archive.wrap(&name, [9; 16], &[b"a\n\xff".as_slice(), &[b'b'; 2_000]].concat()));
    assert_eq!(cause(archive).unwrap(), format!("a \u{fffd}{}", "b".repeat(NOTE_CHARS_MAX - 3)));
    block_on(archive.copier(to.clone()).catch_up(&|_| {})).unwrap();
    assert_eq!(to.get(&name), None);

    flip(store, &name, |len| len - 1);
    assert_eq!((cause(archive), verify(archive, true)), (None, Vec::new()));
    block_on(archive.note_holdup(Some(&"\u{10000}".repeat(5_000)))).unwrap();
    assert_eq!(cause(archive).unwrap().chars().count(), NOTE_CHARS_MAX);
}
