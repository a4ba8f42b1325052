//! Damage to each object in turn: what `verify` says about it, and what restores do.

use super::*;
use crate::testing::batch;
use crate::{LostRecords, Verified};

/// Cuts 1, 5 and 9 are full. Cut 3 is completed by cut 4.
fn story() -> Story {
    let (mut story, [first, second, users]) = (Story::new(true), [partition(1, 0), partition(1, 1), partition(2, 0)]);
    story.round(&[first, second, users], true);
    story.round(&[first, users], false);
    story.scribe.produce(first, 2);
    story.scribe.produce(second, 2);
    story.cut(false);
    story.round(&[first], false);
    story.scribe.seal(first);
    story.round(&[first, second], true);
    story.scribe.row(first).leader_epoch = 1;
    story.scribe.create_topic(3, "late", 1);
    story.round(&[first, partition(3, 0)], false);
    story.scribe.seal(first);
    story.scribe.seal(users);
    story.round(&[second], false);
    story.scribe.row(first).start = 3;
    story.round(&[first], false);
    story.round(&[users], true);
    story.round(&[first, second], false);
    story.pin("kept", 2, 0);
    story
}

fn affects(damage: &Damage, cut: u64) -> bool {
    damage.cuts.is_some_and(|(first, last)| (first.number..=last.number).contains(&cut))
}

/// A cut is restored as it was, unless a finding names it. Then the restore fails, or skips only what is named.
fn compare(story: &Story, archive: &Archive, findings: &[Damage], what: &str) {
    for (&cut, expected) in &story.expected {
        let is_affected = findings.iter().any(|damage| affects(damage, cut));
        match restore(archive, cut, false) {
            Ok((logs, _)) => assert!(logs == *expected && !is_affected, "{what}, cut {cut}: {findings:#?}"),
            Err(error) => assert!(error.is_damage() && is_affected, "{what}, cut {cut}: {error}, {findings:#?}"),
        }
        let Some(Ok((_, skipped))) = is_affected.then(|| restore(archive, cut, true)) else { continue };
        assert!(!skipped.is_empty(), "{what}, cut {cut}");
        for (at, offsets) in skipped {
            let named =
                findings.iter().filter(|damage| affects(damage, cut)).filter_map(|damage| damage.records.as_ref());
            let named: Vec<_> = named.filter(|records| records.at == at).collect();
            let is_named = offsets.clone().all(|offset| named.iter().any(|records| records.offsets.contains(&offset)));
            assert!(is_named, "{what}, cut {cut}: {offsets:?} of {at}, {findings:#?}");
        }
    }
}

#[test]
fn whichever_object_is_damaged_or_removed_verify_names_exactly_the_cuts_that_cannot_be_restored() {
    let story = story();
    compare(&story, &story.scribe.archive, &verify(&story.scribe.archive, true), "no damage");
    for name in story.names("/") {
        for way in ["removed", "halved", "header", "first block", "last byte"] {
            let (store, what) = (story.scribe.store.duplicate(), format!("{name}, {way}"));
            let object = store.get(&name).unwrap();
            match way {
                // Nothing names a witness or the newest cut.
                "removed" if name.ends_with("-kept") || name.ends_with("/000000000010") => continue,
                "removed" => store.remove(&name),
                "halved" => store.put(&name, object.slice(..object.len() / 2)),
                "header" => flip(&store, &name, |_| 20),
                "first block" => flip(&store, &name, |_| 40),
                _ => flip(&store, &name, |len| len - 1),
            }
            let archive = match story.open(&store) {
                Ok(archive) => archive,
                Err(error) => {
                    assert!(name.ends_with("/history") && error.to_string().contains(&name), "{what}: {error}");
                    continue;
                }
            };
            let Verified { damage: findings, harmless, .. } = block_on(archive.verify(true, &|_| {})).unwrap();
            let all = [&findings[..], &harmless[..]].concat();
            assert!(!all.is_empty() && all.iter().all(|damage| damage.object == name), "{what}: {all:#?}");
            assert!(harmless.is_empty() || name.contains("/packs/"), "{what}: {harmless:#?}");
            if way == "removed" {
                assert_eq!(verify(&archive, false), all, "{what}");
            }
            compare(&story, &archive, &findings, &what);
        }
    }
}

#[test]
fn after_an_expiry_a_lost_object_counts_only_if_it_breaks_a_kept_cut_or_holds_up_the_next_expiry() {
    // Cut 13 is full. Cut 15 completes cut 14, and has a seal and a catalog that no cut of the window has.
    for pinned in [14, 16] {
        let mut story = Story::long(14);
        for (topic, name, cuts) in [(3, "late", 2), (4, "later", 24)] {
            story.scribe.create_topic(topic, name, 1);
            story.go_on(cuts);
        }
        story.pin("kept", pinned, 0);
        let (floor, mut harmless) = (expire(&story.scribe.archive, 10_000).unwrap().floor, 0);
        for name in ["/packs/", "/indexes/", "/catalogs/"].map(|folder| story.names(folder)).concat() {
            let (store, archive) = story.fork();
            store.remove(&name);
            let is_needed = (floor..=40).chain([pinned]).any(|cut| restore(&archive, cut, false).is_err());
            let found = block_on(archive.verify(false, &|_| {})).unwrap();
            let hurts = is_needed || expire(&archive, 10_000).unwrap().holdup.is_some();
            assert_eq!(found.damage.is_empty(), !hurts, "{name} with cut {pinned}: {found:#?}");
            harmless += found.harmless.len();
        }
        assert!(harmless > 0, "cut {pinned}");
    }
}

#[test]
fn a_pinned_cut_needs_the_upload_that_completes_a_row_of_an_earlier_cut() {
    let (mut story, at) = (Story::new(true), partition(2, 0));
    story.scribe.produce(at, 3);
    (0..2).for_each(|_| story.cut(false));
    story.scribe.upload();
    story.scribe.row(at).start = 3;
    story.go_on(38);
    story.pin("kept", 2, 0);
    expire(&story.scribe.archive, 10_000).unwrap();
    story.names("/packs/000000/000/000000000003-").iter().for_each(|name| story.scribe.store.remove(name));
    let damage = verify(&story.scribe.archive, false);
    let own = damage.iter().find(|damage| damage.records.as_ref().is_some_and(|lost| lost.at == at)).unwrap();
    assert!(affects(own, 2) && !affects(own, 3), "{damage:#?}");
}

#[test]
fn a_lost_pack_is_named_with_topic_partition_offsets_and_times() {
    let story = story();
    let (store, archive) = story.fork();
    let name = &story.names("/packs/000000/000/000000000004-")[0];
    store.remove(name);
    let found =
        |damage: Damage| (damage.records.unwrap(), damage.cuts.map(|(first, last)| (first.time_ms, last.time_ms)));
    let lost = |number: u32, offsets: Range<u64>| {
        let max_timestamp = Some(offsets.end as i64 - 1);
        LostRecords { topic: "orders".to_owned(), at: partition(1, number), offsets, max_timestamp }
    };
    assert_eq!(
        verify(&archive, false).into_iter().map(found).collect::<Vec<_>>(),
        [(lost(0, 6..11), Some((3000, 4000))), (lost(1, 3..5), Some((3000, 10_000)))]
    );
    let text = restore(&archive, 10, false).unwrap_err().to_string();
    assert!(text.contains(name.as_str()) && text.contains("offsets 3 to 4 of topic orders, partition 1"), "{text}");
}

#[test]
fn tables_of_contents_bridge_damaged_cuts_for_the_cuts_from_the_next_full_one_on() {
    let story = story();
    let (store, archive) = story.fork();
    store.remove(&archive.names().cut(2));
    store.remove(&archive.names().cut(3));
    flip(&store, &archive.names().cut(4), |len| len / 2);
    flip(&store, &archive.names().cut(7), |len| len / 2);
    story.assert_restores(&archive, [1, 5, 6, 9, 10]);
    let findings = verify(&archive, true);
    assert!(findings.iter().all(|damage| damage.records.is_none()), "{findings:#?}");
    compare(&story, &archive, &findings, "four cuts");

    store.remove(&story.names("/packs/000000/000/000000000004-")[0]);
    assert_eq!(restore(&archive, 10, true).unwrap().1, [(partition(1, 1), 3..5)]);
    compare(&story, &archive, &verify(&archive, true), "four cuts and a pack");
}

#[test]
fn a_full_cut_names_the_own_packs_of_a_lost_cut_that_are_too_old_to_be_searched() {
    let (mut story, at) = (Story::new(true), partition(1, 0));
    let empty = story.scribe.row(at).clone();
    story.scribe.produce(at, 3);
    story.scribe.upload();
    let mut late = std::mem::replace(story.scribe.row(at), empty);
    for _ in 0..=crate::limits::BRIDGE_ROUNDS_MAX {
        story.scribe.cut(false);
    }
    let lost = story.scribe.state.head().number + 1;
    late.copy.as_mut().unwrap().tail_since = lost;
    late.reusable.clone_from(&late.places);
    *story.scribe.row(at) = late;
    story.scribe.cut(false);
    story.cut(true);
    let (store, archive) = story.fork();
    store.remove(&archive.names().cut(lost));
    story.assert_restores(&archive, [lost + 1]);
    let findings = verify(&archive, true);
    assert!(matches!(&findings[..], [only] if only.records.is_none()), "{findings:#?}");
}

#[test]
fn an_upload_that_no_cut_has_named_is_never_taken_for_the_one_in_a_damaged_cut() {
    let (story, at) = (story(), partition(1, 1));
    let compacted = [batch(3, 1, 0), protocol::batch::gap(4, 5, 0)].concat();
    for (orphan, is_bridged) in
        [(batch(3, 2, 0), true), (batch(3, 1, 0), true), (batch(3, 2, 7), true), (compacted, false)]
    {
        let (store, archive) = story.fork();
        let mut pack = archive.new_pack(4);
        pack.add(at, &orphan, 3).unwrap();
        block_on(archive.write_pack(pack)).unwrap();
        store.remove(&archive.names().cut(4));
        if is_bridged {
            story.assert_restores(&archive, [10]);
        } else {
            assert_eq!(restore(&archive, 10, true).unwrap().1, [(at, 3..5)]);
        }
    }
}

#[test]
fn a_cut_of_another_writer_in_the_chain_is_found_and_never_skipped() {
    let story = story();
    let (store, archive) = story.fork();
    let foreign = archive.encode_cut(&block_on(archive.read_cut(2)).unwrap().cut, &[]).unwrap();
    store.remove(&archive.names().cut(2));
    block_on(archive.write_cut(&foreign)).unwrap();
    let damage = verify(&archive, false);
    let [pin, chain] = &damage[..] else { panic!("{damage:?}") };
    assert!(pin.reason.contains("has lost the pinned cut 2"), "{pin:?}");
    assert!(chain.reason.contains("does not follow the cut 2"), "{chain:?}");
    for cut in [3, 10] {
        assert!(restore(&archive, cut, true).unwrap_err().to_string().contains("does not follow"), "cut {cut}");
    }
}

fn story_with_spares(cuts: u64) -> Story {
    let mut story = Story::new(true);
    story.scribe.spare = Some(Default::default());
    story.go_on(cuts);
    story
}

#[test]
fn one_damaged_cut_costs_no_restore_and_two_in_a_row_only_what_verify_names() {
    let story = story_with_spares(12);
    for (number, is_removed) in (1..12).flat_map(|number| [(number, true), (number, false)]) {
        let (store, archive) = story.fork();
        let damage = |name: &str| if is_removed { store.remove(name) } else { flip(&store, name, |len| len / 2) };
        let name = archive.names().cut(number);
        damage(&name);
        story.assert_restores(&archive, 1..=12);
        assert_eq!(choose(&archive, &wanted(Moment::Time(number * 1000))).unwrap().state.head().number, number);
        assert!(matches!(&verify(&archive, false)[..], [only] if only.object == name && only.cuts.is_none()), "{name}");
        block_on(archive.pin(&pb::Pin { name: "restore".to_owned(), cut: number, lasts_ms: 1, hash: None })).unwrap();
        if number > 2 {
            damage(&archive.names().cut(number - 1));
            compare(&story, &archive, &verify(&archive, false), &name);
        }
    }
}

#[test]
fn a_damaged_cut_holds_up_no_expiry_and_its_spare_is_kept_and_copied() {
    let story = story_with_spares(40);
    story.pin("early", 7, 0);
    let (sound, archive) = story.fork();
    expire(&archive, 10_000).unwrap();
    for number in [5, 7, 8, 22] {
        let ((store, archive), to) = (story.fork(), MemoryStore::new());
        flip(&store, &archive.names().cut(number), |len| len / 2);
        assert_eq!(expire(&archive, 10_000).unwrap().warnings.len(), 1, "cut {number}");
        assert_eq!(store.names(), sound.names(), "cut {number}");
        assert_eq!(block_on(archive.copier(to.clone()).catch_up(&|_| {})).unwrap().damage.len(), 1);
        story.assert_restores(&story.open(&to).unwrap(), [7, 29, 40]);
    }
}
