//! Copies to another store: complete, interrupted, and following.

use super::*;
use crate::{Copied, Rival};
use bytes::Bytes;

fn copy(archive: &Archive, to: &Arc<MemoryStore>) -> Result<Copied> {
    block_on(archive.copier(to.clone()).catch_up(&|_| {}))
}

fn objects(store: &MemoryStore) -> Vec<(String, Bytes)> {
    store.names().into_iter().map(|name| (name.clone(), store.get(&name).unwrap())).collect()
}

/// The window has the cuts 21 to 24, and cut 7 is pinned. It lacks the expiry's note, which is not copied.
fn expired_story() -> Story {
    let story = Story::long(24);
    story.pin("early", 7, 0);
    assert_eq!(expire(&story.scribe.archive, 1000).unwrap().floor, 21);
    story.scribe.store.remove(&story.scribe.archive.names().note(1));
    story
}

#[test]
fn a_copy_has_the_same_objects_although_bits_flip_on_the_way() {
    let (story, to) = (expired_story(), MemoryStore::new());
    let (store, archive) = story.fork();
    let mut seen = std::collections::BTreeSet::new();
    store.set_faults(move |op, name| (op == Op::Read && seen.insert(name.to_owned())).then_some(Fault::Flip));
    let copied = copy(&archive, &to).unwrap();
    assert_eq!((copied.newest, copied.copied.objects, copied.damage), (Some(24), to.names().len() as u64, Vec::new()));
    assert_eq!(objects(&to), objects(&store));
    assert_eq!(copy(&archive, &to), Ok(Copied { newest: Some(24), ..Copied::default() }));
}

#[test]
fn an_interrupted_copy_leaves_a_usable_archive_and_continues() {
    let story = expired_story();
    for changes in 0..story.names("/").len() as u64 {
        let to = MemoryStore::new();
        fail_after_changes(&to, changes);
        assert!(matches!(copy(&story.scribe.archive, &to), Err(ArchiveError::Unreachable(_))), "after {changes}");
        to.set_faults(|_, _| None);
        let archive = story.open(&to).unwrap();
        assert_eq!(verify(&archive, false), [], "after {changes}");
        match choose(&archive, &wanted(Moment::Latest)) {
            Ok(chosen) => story.assert_restores(&archive, [chosen.state.head().number]),
            refused => assert_not_in_backup(refused, "cut"),
        }
        copy(&story.scribe.archive, &to).unwrap();
        assert_eq!(objects(&to), objects(&story.scribe.store), "after {changes}");
    }
}

#[test]
fn an_interrupted_copy_offers_no_cut_that_the_source_disputes() {
    for has_left_window in [false, true] {
        let story = Story::long(if has_left_window { 24 } else { 12 });
        story.pin(&Rival { last_own: 7, seen: 9 }.pin_name(), 7, 0);
        if has_left_window {
            assert_eq!(expire(&story.scribe.archive, 1000).unwrap().floor, 21);
            story.scribe.store.remove(&story.scribe.archive.names().note(1));
        }
        for changes in 0..story.names("/").len() as u64 {
            let to = MemoryStore::new();
            fail_after_changes(&to, changes);
            assert!(copy(&story.scribe.archive, &to).is_err(), "after {changes}");
            to.set_faults(|_, _| None);
            let archive = story.open(&to).unwrap();
            assert_eq!(verify(&archive, false), [], "after {changes}");
            match choose(&archive, &wanted(Moment::Latest)) {
                Ok(chosen) => assert!(chosen.state.head().number <= 7, "after {changes}"),
                Err(ArchiveError::Conflict(why)) => assert!(why.contains("rival-7-9"), "{why}"),
                refused => assert_not_in_backup(refused, "cut"),
            }
            copy(&story.scribe.archive, &to).unwrap();
            assert_eq!(objects(&to), objects(&story.scribe.store), "after {changes}");
        }
    }
}

#[test]
fn an_interrupted_copy_offers_no_cut_if_the_source_disputes_them_all() {
    let story = Story::long(12);
    story.pin(&Rival { last_own: 0, seen: 9 }.pin_name(), 9, 0);
    for changes in 0..story.names("/").len() as u64 {
        let to = MemoryStore::new();
        fail_after_changes(&to, changes);
        assert!(copy(&story.scribe.archive, &to).is_err(), "after {changes}");
        to.set_faults(|_, _| None);
        match choose(&story.open(&to).unwrap(), &wanted(Moment::Latest)) {
            Err(ArchiveError::Conflict(why)) => assert!(why.contains("rival-0-9"), "{why}"),
            refused => assert_not_in_backup(refused, "cut"),
        }
        copy(&story.scribe.archive, &to).unwrap();
        assert_eq!(objects(&to), objects(&story.scribe.store), "after {changes}");
    }
}

#[test]
fn a_copy_follows_through_an_outage_and_keeps_what_the_source_expires() {
    let (mut story, to) = (Story::new(true), MemoryStore::new());
    let archive = story.scribe.archive.clone();
    let mut copier = archive.copier(to.clone());
    let mut pass = || block_on(copier.catch_up(&|_| {})).ok().map(|copied| copied.cuts);
    let mut passes = vec![pass()];
    for number in 1..=8 {
        story.go_on(5);
        story.pin(&format!("pass-{number}"), number * 5, number % 2);
        expire(&archive, 12_000).unwrap();
        to.set_faults(move |_, _| (number == 3).then(|| Fault::Before(unreachable())));
        passes.push(pass());
    }
    assert_eq!(passes, [Some(0), Some(5), Some(5), None, Some(10), Some(5), Some(5), Some(5), Some(5)]);
    let reads = story.scribe.store.calls(Op::Read);
    assert_eq!((pass(), story.scribe.store.calls(Op::Read)), (Some(0), reads), "an idle pass only lists");
    assert!(block_on(archive.floor()).unwrap() > 20);
    let copied = story.open(&to).unwrap();
    assert_eq!(verify(&copied, true), []);
    story.assert_restores(&copied, 1..=40);
    assert_eq!(block_on(copied.pins()).unwrap().len(), 4, "those that do not lapse");
}

#[test]
fn a_pinned_cut_that_expires_in_the_copy_before_its_pin_arrives_is_copied_again() {
    let (mut story, to) = (Story::long(20), MemoryStore::new());
    copy(&story.scribe.archive, &to).unwrap();
    let second = story.open(&to).unwrap();
    story.pin("early", 7, 0);
    story.go_on(4);
    to.set_time(100_000);
    let mut copier = story.scribe.archive.copier(to.clone());
    block_on(copier.catch_up(&|_| drop(expire(&second, 1000).unwrap()))).unwrap();
    assert_eq!(block_on(second.floor()), Ok(17));
    story.assert_restores(&second, [7]);
    assert_eq!(verify(&second, true), []);
}

#[test]
fn the_cut_of_a_name_that_is_pinned_again_is_copied_again_if_it_expires_before_its_witness_arrives() {
    let (mut story, to) = (Story::long(20), MemoryStore::new());
    story.pin("nightly", 3, 0);
    copy(&story.scribe.archive, &to).unwrap();
    block_on(story.scribe.archive.unpin("nightly")).unwrap();
    story.pin("nightly", 7, 0);
    story.go_on(4);
    to.set_time(100_000);
    let second = story.open(&to).unwrap();
    let (expiring, witness) = (second.clone(), second.names().witness("nightly", 7));
    story.scribe.store.set_faults(move |op, name| {
        if op == Op::Read && name == witness {
            expire(&expiring, 1000).unwrap();
        }
        None
    });
    copy(&story.scribe.archive, &to).unwrap();
    assert!(block_on(second.floor()).unwrap() > 7);
    story.assert_restores(&second, [3, 7]);
}

#[test]
fn damage_of_the_source_is_reported_and_the_copy_is_as_good_as_the_source() {
    let (story, to) = (Story::long(12), MemoryStore::new());
    let (store, archive) = story.fork();
    flip(&store, &archive.names().cut(3), |len| len - 1);
    flip(&store, &story.names("/packs/000000/000/000000000012-")[0], |_| 40);
    assert_eq!(copy(&archive, &to).unwrap().damage.len(), 2);
    assert_eq!(objects(&to), objects(&store));
    story.assert_restores(&story.open(&to).unwrap(), [5, 11]);
}

#[test]
fn a_copy_that_does_not_fit_its_source_is_refused() {
    let (mut story, to) = (Story::long(4), MemoryStore::new());
    let (_, earlier) = story.fork();
    story.go_on(1);
    copy(&story.scribe.archive, &to).unwrap();
    let names = to.names();
    let refusal = |archive: &Archive| match copy(archive, &to) {
        Err(ArchiveError::Conflict(text)) => text,
        other => panic!("{other:?}"),
    };
    assert!(refusal(&earlier).contains("but the source at cut 4"));
    let foreign = earlier.encode_cut(&block_on(story.scribe.archive.read_cut(5)).unwrap().cut, &[]).unwrap();
    block_on(earlier.write_cut(&foreign)).unwrap();
    assert!(refusal(&earlier).contains("another cut"));
    story.go_on(20);
    expire(&story.scribe.archive, 1000).unwrap();
    assert!(refusal(&story.scribe.archive).contains("has expired the cuts before"));
    assert_eq!(to.names(), names);
}

#[test]
fn a_copy_that_has_vanished_is_not_begun_again_in_its_place() {
    let (story, to) = (expired_story(), MemoryStore::new());
    let mut copier = story.scribe.archive.copier(to.clone());
    block_on(copier.catch_up(&|_| {})).unwrap();
    let unmounted = objects(&to);
    unmounted.iter().for_each(|(name, _)| to.remove(name));
    for _ in 0..2 {
        assert!(matches!(block_on(copier.catch_up(&|_| {})), Err(ArchiveError::Refused(_))));
    }
    assert!(to.names().is_empty());
    unmounted.into_iter().for_each(|(name, bytes)| to.put(&name, bytes));
    assert_eq!(block_on(copier.catch_up(&|_| {})).unwrap().newest, Some(24));
}

#[test]
fn a_following_copy_that_has_lost_its_newest_objects_gets_them_again() {
    let (mut story, to) = (Story::long(4), MemoryStore::new());
    let mut copier = story.scribe.archive.copier(to.clone());
    block_on(copier.catch_up(&|_| {})).unwrap();
    let left = to.names();
    story.go_on(2);
    story.pin("late", 6, 0);
    block_on(copier.catch_up(&|_| {})).unwrap();
    to.names().iter().filter(|name| !left.contains(name)).for_each(|name| to.remove(name));
    story.go_on(2);
    assert_eq!(block_on(copier.catch_up(&|_| {})).unwrap().newest, Some(8));
    let copied = story.open(&to).unwrap();
    story.assert_restores(&copied, 1..=8);
    assert_eq!(block_on(copied.lasting_cut("late")), Ok(Some(6)));
}

#[test]
fn a_following_copy_takes_no_cut_and_no_pin_of_a_source_that_has_written_its_newest_cut_anew() {
    for is_pinned in [false, true] {
        let (mut story, to) = (Story::long(5), MemoryStore::new());
        let (store, source) = story.fork();
        let mut copier = source.copier(to.clone());
        block_on(copier.catch_up(&|_| {})).unwrap();
        let names = to.names();
        store.remove(&source.names().cut(5));
        assert!(block_on(copier.catch_up(&|_| {})).is_ok(), "a listing may only be stale");
        story.go_on(1);
        let [fifth, sixth] = [5, 6].map(|number| block_on(story.scribe.archive.read_cut(number)).unwrap().cut);
        let other = source.encode_cut(&pb::Cut { time_ms: 5_500, ..fifth }, &[]).unwrap();
        block_on(source.write_cut(&other)).unwrap();
        if is_pinned {
            block_on(source.pin(&pb::Pin { name: "new".to_owned(), cut: 5, lasts_ms: 0, hash: None })).unwrap();
        } else {
            let next = pb::Cut { previous: Bytes::copy_from_slice(&other.hash), ..sixth };
            block_on(source.write_cut(&source.encode_cut(&next, &[]).unwrap())).unwrap();
        }
        let outcome = block_on(copier.catch_up(&|_| {}));
        assert!(matches!(&outcome, Err(ArchiveError::Conflict(text)) if text.contains("another cut")), "{outcome:?}");
        assert_eq!(to.names(), names);
    }
}

#[test]
fn a_pass_that_fails_still_tells_of_the_damage_that_it_has_copied() {
    let (story, to) = (Story::long(12), MemoryStore::new());
    let (store, archive) = story.fork();
    let (pack, last) = (story.names("/packs/000000/000/000000000002-").remove(0), archive.names().cut(12));
    store.remove(&pack);
    to.set_faults(move |_, name| (name == last).then(|| Fault::Before(unreachable())));
    let outcome = copy(&archive, &to);
    assert!(matches!(&outcome, Err(ArchiveError::Unreachable(text)) if text.contains(&pack)), "{outcome:?}");
}
