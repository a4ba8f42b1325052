//! Maps save requests and bytes, and never change what a reader gets.

use super::*;
use crate::limits::MAP_SECTION_BYTES;

/// 31 cuts, with a map of every three.
fn mapped() -> Story {
    let mut story = Story::new(true);
    for _ in 0..10 {
        story.go_on(3);
        story.scribe.map();
    }
    story.go_on(1);
    story
}

fn warnings(archive: &Archive) -> Vec<String> {
    let verified = block_on(archive.verify(true, &|_| {})).unwrap();
    assert_eq!(verified.damage, []);
    verified.warnings
}

#[test]
fn a_small_topic_among_busy_ones_takes_a_few_requests_for_each_map() {
    let (mut story, small) = (Story::new(true), partition(2, 0));
    story.scribe.create_topic(3, "wide", 500);
    for number in 1..=41 {
        (0..500).for_each(|busy| story.scribe.produce(partition(3, busy), 1));
        story.round(Vec::from_iter((number % 40 == 1).then_some(small)).as_slice(), number == 41);
        if number % 20 == 0 {
            story.scribe.map();
        }
    }
    let chosen = choose(&story.scribe.archive, &wanted(Moment::Latest)).unwrap();
    let cost = |removed: Vec<String>| {
        let (store, archive) = story.fork();
        removed.iter().for_each(|name| store.remove(name));
        assert!(
            read(&archive, &chosen, &BTreeMap::from([(small, 0)]), false).unwrap().0[&small] == story.scribe.log(small)
        );
        ([Op::Read, Op::ReadRange, Op::List].map(|op| store.calls(op)), store.bytes_read())
    };
    let (with, without) = (cost(Vec::new()), cost(story.names("/maps/")));
    // Both read the history's first object and two packs. The second map has no section that could have the topic.
    assert_eq!((with.0, without.0), ([3, 7, 3], [42, 2, 1]));
    assert!(with.1 * 5 < without.1, "{with:?} {without:?}");
}

#[test]
fn a_damaged_or_missing_map_changes_no_restore_is_reported_and_is_replaced() {
    let mut story = Story::new(true);
    for number in 1..=10 {
        story.round(&[partition(1, 0), partition(2, 0)], false);
        if number % 3 == 0 {
            story.scribe.map();
        }
    }
    let name = &story.names("/maps/")[1];
    let size = story.scribe.store.get(name).unwrap().len();
    for position in [0, 38, 41, 50, size - 1, size] {
        let (store, archive) = story.fork();
        if position < size {
            flip(&store, name, |_| position)
        } else {
            store.remove(name)
        }
        story.assert_restores(&archive, 1..=10);
        let said = warnings(&archive).join("; ");
        assert!(said.contains("3 cut(s)") && said.contains(name) == (position < size), "{said}");
        assert_eq!(block_on(archive.map_cuts(4..=10, MAP_SECTION_BYTES)).unwrap().upto, 6);
        assert_eq!(warnings(&archive).len(), 0);
        story.assert_restores(&archive, [10]);
    }
}

#[test]
fn a_map_of_cuts_that_the_store_has_lost_is_not_used_for_their_successors() {
    let [lost, kept] = [0, 1].map(|epoch| {
        let mut story = Story::new(true);
        story.round(&[partition(1, 0)], true);
        story.scribe.row(partition(1, 0)).leader_epoch = epoch;
        (0..epoch * 100).for_each(|_| _ = story.scribe.archive.host().random());
        story.round(&[partition(1, 0)], false);
        story.scribe.map();
        story.cut(false);
        story
    });
    let (store, archive) = kept.fork();
    store.remove(&kept.names("/maps/")[0]);
    for name in [lost.names("/maps/"), lost.names("/packs/")].concat() {
        store.put(&name, lost.scribe.store.get(&name).unwrap());
    }
    kept.assert_restores(&archive, [3]);
    assert!(warnings(&archive)[0].contains("other cuts"));
}

#[test]
fn maps_are_copied_and_expire_with_their_cuts() {
    let (story, copy) = (mapped(), MemoryStore::new());
    let archive = &story.scribe.archive;
    story.assert_restores(archive, 1..=31);
    block_on(archive.copier(copy.clone()).catch_up(&|_| {})).unwrap();
    assert!(story.names("/maps/").iter().all(|name| copy.get(name).is_some()));
    let floor = expire(archive, 3_000).unwrap().floor;
    assert_eq!((floor, story.names("/maps/").len(), warnings(archive).len()), (25, 4, 0));
    story.assert_restores(archive, floor..=31);
}

#[test]
fn maps_expire_although_the_newest_cut_knows_of_none() {
    // As after a cut of release 0.3.
    let story = Story::long(31);
    let archive = &story.scribe.archive;
    for cuts in [1..=3, 28..=30] {
        block_on(archive.map_cuts(cuts, MAP_SECTION_BYTES)).unwrap();
    }
    let before = story.names("/maps/");
    expire(archive, 3_000).unwrap();
    assert_eq!(story.names("/maps/"), before[1..]);
}

#[test]
fn a_map_without_its_last_cut_is_reported_only_within_the_window() {
    let story = mapped();
    let (store, archive) = story.fork();
    expire(&archive, 3_000).unwrap();
    // As an expiry of release 0.3 leaves them.
    story.names("/maps/").iter().for_each(|name| store.put(name, story.scribe.store.get(name).unwrap()));
    assert_eq!(warnings(&archive), [""; 0]);
    store.remove(&archive.names().cut(27));
    let said = block_on(archive.map_warnings(31)).unwrap();
    assert!(said[0].starts_with("the map up to cut 27 cannot be used"), "{said:?}");
}

#[test]
fn the_golden_map_is_read() {
    let (mut story, at) = (Story::new(true), partition(1, 0));
    story.round(&[at], true);
    story.scribe.map();
    let Scribe { archive, store, .. } = &story.scribe;
    let listed = block_on(archive.list_maps(1..=1)).unwrap().remove(0);
    let read = || block_on(archive.read_map(&block_on(archive.open_map(&listed, None))?, &[at].into()));
    let (places, written) = (read().unwrap(), crate::names::hex(&store.get(&listed.entry.name).unwrap()));
    let digits = include_str!("golden/v1-map.txt").trim();
    let bytes = (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap());
    store.put(&listed.entry.name, bytes.collect());
    assert_eq!((places.len(), read()), (1, Ok(places)), "this program writes {written}");
}
