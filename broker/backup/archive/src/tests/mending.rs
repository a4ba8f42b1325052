//! Stand-ins: what is taken for one, and how `verify`, `expire` and `copy` treat them.

use super::*;
use crate::names::{Kind, Original};
use crate::stand_ins::recognize;
use crate::testing::batch;

fn story() -> Story {
    let mut story = Story::new(true);
    story.scribe.spare = Some(Default::default());
    story.go_on(40);
    story.pin("early", 8, 0);
    story
}

#[test]
fn a_lost_index_or_catalog_is_reported_and_costs_no_restore() {
    let story = story();
    for name in [story.names("/indexes/"), story.names("/catalogs/")].concat() {
        let (store, archive) = story.fork();
        store.remove(&name);
        story.assert_restores(&archive, [8, 20, 30, 40]);
        assert!(matches!(&verify(&archive, false)[..], [only] if only.object == name && only.cuts.is_none()), "{name}");
    }
}

#[test]
fn what_is_mended_stays_so_after_an_expiry_and_in_a_copy_and_expires_with_its_cut() {
    let story = story();
    let ((store, archive), to) = (story.fork(), MemoryStore::new());
    let rows = block_on(archive.read_cut(6)).unwrap().cut.topics.remove(0).rows;
    let places: Vec<_> = rows.iter().map(|row| (partition(1, row.partition), row.places[0].clone())).collect();
    let (pack, index) = (places[0].1.pack.clone().unwrap(), rows[0].copy.clone().unwrap().index.unwrap());
    store.remove(&archive.name_of(Kind::Pack, &pack));
    flip(&store, &archive.name_of(Kind::Index, &index), |len| len - 1);
    for number in [6, 7] {
        store.remove(&archive.names().cut(number));
        block_on(archive.mend_cut(number)).unwrap();
    }
    block_on(archive.mend_index(&index)).unwrap();
    // Retention has removed those of partition 0 from the newest cut.
    block_on(archive.mend_places(&pack, &places)).unwrap();
    store.put(&archive.names().stand_in(&Original::place(&pack, places[0].1.position), 0), vec![0; 50].into());
    assert_eq!(verify(&archive, false).len(), 1, "a stand-in that is cut short");
    block_on(archive.mend_places(&pack, &places)).unwrap();
    assert_eq!(expire(&archive, 5_000).unwrap().warnings, [""; 0]);
    assert_eq!(block_on(archive.copier(to.clone()).catch_up(&|_| {})).unwrap().damage, [""; 0]);
    for archive in [&archive, &story.open(&to).unwrap()] {
        assert_eq!(verify(archive, true), []);
        story.assert_restores(archive, [8, 40]);
    }
    for archive in [&archive, &story.scribe.archive] {
        block_on(archive.unpin("early")).unwrap();
        expire(archive, 5_000).unwrap();
    }
    let [mended, sound] = [store.names(), story.names("/")]
        .map(|names| names.into_iter().filter(|name| !name.contains("/notes/")).collect::<Vec<_>>());
    assert_eq!(mended, sound);
}

#[test]
fn only_the_very_batches_of_a_place_are_taken_for_it() {
    let own = [batch(3, 1, 0), batch(4, 1, 0)].concat();
    let place = Scribe::new(true).archive.new_pack(1).add(partition(1, 0), &own, 3).unwrap().remove(0);
    let mut other = batch(3, 1, 0);
    protocol::batch::set_producer(&mut other, 7, 0, 0);
    assert_eq!(recognize(&place, &[other, batch(4, 1, 0)].concat()), None);
    for place in [pb::Place { checksum: None, ..place.clone() }, place] {
        assert!(recognize(&place, &own).is_some());
        let compacted = [protocol::batch::gap(3, 4, 0), batch(4, 1, 0)].concat();
        for others in [compacted, batch(4, 1, 0), batch(3, 2, 0), [batch(3, 1, 1), batch(4, 1, 1)].concat()] {
            assert_eq!(recognize(&place, &others), None);
        }
    }
}

#[test]
fn a_damaged_stand_in_of_an_intact_object_is_reported_until_another_replaces_it() {
    let story = story();
    assert!(story.names("/stand-ins/").len() > 2);
    for name in story.names("/stand-ins/") {
        let (store, archive) = story.fork();
        flip(&store, &name, |len| len / 2);
        assert!(matches!(&verify(&archive, false)[..], [only] if only.object == name && only.cuts.is_none()), "{name}");
        let Original { round, id, .. } = archive.names().parse_stand_in(&name).unwrap();
        let original = pb::ObjectRef { round, id: id.into(), key_id: 0 };
        match store.get(&archive.name_of(Kind::Index, &original)) {
            Some(_) => block_on(archive.mend_index(&original)).unwrap(),
            None => block_on(archive.mend_catalog(&original)).unwrap(),
        }
        assert_eq!(verify(&archive, false), [], "{name}");
    }
}
