//! Objects: their stored form, what binds them, keys, and hostile contents.

use super::*;
use crate::envelope::{HEADER_LEN, Header};
use crate::limits::{BLOCK_BYTES, DECODED_BYTES_MAX, MESSAGE_BYTES_MAX};
use crate::names::hex;
use crate::testing::{Specimen, batch};
use crate::{CutOutcome, Keys, check_conditional_writes, histories, messages};
use bytes::Bytes;
use protocol::error::{ApiError, ErrorCode};

/// Each line has the name of an object and its bytes. They were made from `docs/backup-format.md`, without this crate.
const GOLDEN: [&str; 2] = [include_str!("golden/v1-plain.txt"), include_str!("golden/v1-encrypted.txt")];

#[test]
fn the_golden_histories_of_version_1_are_read_and_written_alike() {
    for (is_encrypted, text) in [false, true].into_iter().zip(GOLDEN) {
        let store = MemoryStore::new();
        for (name, digits) in text.lines().map(|line| line.split_once(' ').unwrap()) {
            let bytes = (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap());
            store.put(name, bytes.collect());
        }
        let id = block_on(histories(store.as_ref())).unwrap()[0];
        let archive = block_on(Archive::open(store.clone(), keys(1), TestHost::new(5), id)).unwrap();
        assert_eq!((archive.is_encrypted(), archive.history().cluster_id.as_str()), (is_encrypted, "golden"));
        assert_eq!(verify(&archive, true), []);
        let at = partition(1, 0);
        assert_eq!(restore(&archive, 1, false).unwrap().0[&at], batch(0, 2, 3));
        assert_eq!(restore(&archive, 2, false).unwrap().0[&at], [batch(0, 2, 3), batch(2, 1, 4)].concat());
        let pinned = choose(&archive, &wanted(Moment::Pin("kept".to_owned()))).unwrap();
        assert_eq!(pinned.state.groups()["billing"].offsets[0].offset, 1);
        assert_eq!(pinned.state.topic(at.topic).unwrap().name, "orders");

        // Another version of zstd may compress differently, so only what surrounds messages is compared.
        for name in store.names().iter().filter(|name| !name.contains("/packs/")) {
            let fetched = block_on(archive.fetch(name, BLOCK_BYTES)).unwrap();
            let salt = Header::parse(name, &fetched.object).unwrap().salt;
            assert_eq!(archive.wrap(name, salt, &fetched.contents), fetched.object, "{name}");
        }
        let (empty, mut pack) = (MemoryStore::new(), archive.new_pack(1));
        let mut places = pack.add(at, &batch(0, 2, 3), 0).unwrap();
        assert_eq!(places[0].checksum.take(), Some(crc32c::crc32c(&batch(0, 2, 3))), "a field that came later");
        assert_eq!(places, block_on(archive.read_cut(1)).unwrap().cut.topics[0].rows[0].places);
        block_on(archive.in_store(empty.clone()).write_pack(pack)).unwrap();
        let (name, len) = (&empty.names()[0], HEADER_LEN + places[0].length as usize);
        assert_eq!(empty.get(name).unwrap()[..len], store.get(name).unwrap()[..len]);
    }
}

#[test]
fn a_block_opens_only_in_its_own_history_object_and_position() {
    for is_encrypted in [false, true] {
        let archive = Scribe::new(is_encrypted).archive;
        let contents = vec![9; 3 * BLOCK_BYTES];
        let object = archive.wrap("one/a", [1; 16], &contents);
        let opens = |name: &str, parts: &[&[u8]]| archive.unwrap_object(name, parts.concat().into()).is_ok();
        assert!(archive.unwrap_object("one/a", object.clone()).unwrap().contents == contents);
        assert!(!opens("one/b", &[&object]) && !opens("two/a", &[&object]));

        let (header, blocks) = object.split_at(HEADER_LEN);
        let blocks: Vec<&[u8]> = blocks.chunks(blocks.len() / 3).collect();
        assert!(opens("one/a", &[header, blocks[0], blocks[1], blocks[2]]));
        assert!(!opens("one/a", &[header, blocks[1], blocks[0], blocks[2]]), "swapped");
        assert!(!opens("one/a", &[header, blocks[0], blocks[1]]) && !opens("one/a", &[header]), "cut short");
        let other = archive.wrap("one/a", [2; 16], &contents);
        assert!(!opens("one/a", &[header, &other[HEADER_LEN..]]), "of another object with this name");
    }
}

#[test]
fn an_encrypted_history_shows_nothing_and_refuses_objects_without_a_key() {
    let [mut secret, mut plain] = [Story::new(true), Story::new(false)];
    secret.round(&[partition(1, 0)], true);
    plain.round(&[partition(1, 0)], true);
    let shows_records = |story: &Story| {
        story.names("/").iter().any(|name| story.scribe.store.get(name).unwrap().windows(8).any(|at| at == b"record 1"))
    };
    assert!(shows_records(&plain) && !shows_records(&secret));

    assert_eq!(secret.names("/"), plain.names("/"));
    for name in secret.names("/").iter().filter(|name| !name.ends_with("/history")) {
        let (store, archive) = secret.fork();
        store.put(name, plain.scribe.store.get(name).unwrap());
        assert!(restore(&archive, 1, false).unwrap_err().is_damage(), "{name}");
    }
    let reference = plain.scribe.state.head().catalog.clone().unwrap();
    let refused = block_on(secret.scribe.archive.in_store(plain.scribe.store.clone()).read_catalog(&reference));
    assert!(refused.unwrap_err().to_string().contains("it is not encrypted"));
}

#[test]
fn a_wrong_key_is_told_from_damage_and_old_keys_still_decrypt() {
    let mut story = Story::new(true);
    let (store, id) = (story.scribe.store.clone(), story.scribe.archive.id());
    let open = |keys: Arc<Keys>| block_on(Archive::open(store.clone(), keys, TestHost::new(3), id));
    for wrong in [keys(2), Arc::new(Keys::none())] {
        let error = open(wrong).unwrap_err();
        assert!(matches!(error, ArchiveError::WrongKey { key_id, .. } if key_id == keys(1).ids()[0]), "{error}");
        assert_eq!(ApiError::from(error).code, ErrorCode::WrongBackupKey);
    }

    story.round(&[partition(1, 0)], true);
    let file = format!("# rotated\n{}\n\n{}\n", Keys::new_line([1; 32]), Keys::new_line([2; 32]));
    story.scribe.archive = open(Arc::new(Keys::parse(&file).unwrap())).unwrap();
    story.round(&[partition(1, 0)], false);
    story.assert_restores(&story.scribe.archive, [1, 2]);
    let outdated = open(keys(1)).unwrap();
    assert!(matches!(restore(&outdated, 2, true), Err(ArchiveError::WrongKey { .. })));
    assert!(matches!(block_on(outdated.verify(false, &|_| {})), Err(ArchiveError::WrongKey { .. })));
    assert!(matches!(expire(&outdated, 0), Err(ArchiveError::WrongKey { .. })));

    flip(&store, &story.names("/history")[0], |_| 12);
    assert!(open(keys(1)).unwrap_err().is_damage(), "a damaged key id");
}

#[test]
fn a_key_file_is_checked_and_never_shown() {
    let (line, digits) = (Keys::new_line([0xab; 32]), hex(&[0xab; 8]));
    assert!(!format!("{:?}", Keys::parse(&line).unwrap()).contains(&digits));
    for bad in [&line[..line.len() - 1], &line[1..], format!("{line}0").as_str()] {
        let text = Keys::parse(&format!("# first\n{bad}")).unwrap_err().to_string();
        assert!(text.contains("line 2") && !text.contains(&digits), "{text}");
    }
    assert!(Keys::parse("# nothing\n").is_err());
    let history = pb::History { id: vec![1; 16].into(), ..Default::default() };
    let created = Archive::create(MemoryStore::new(), Arc::new(Keys::none()), TestHost::new(1), history, true);
    assert_eq!(block_on(created).unwrap_err(), ArchiveError::NoKey);
}

#[test]
fn an_unknown_version_is_refused_by_name_and_never_skipped() {
    let mut story = Story::new(false);
    story.round(&[partition(1, 0)], true);
    for name in story.names("/") {
        let store = story.scribe.store.duplicate();
        let mut object = store.get(&name).unwrap()[..HEADER_LEN - 4].to_vec();
        object[9] = 2;
        let crc = crc32c::crc32c(&object);
        store.put(&name, [&object[..], &crc.to_be_bytes()[..], &[0; 300][..]].concat().into());
        let refusal = ArchiveError::UnknownVersion { object: name.clone(), version: 2 };
        assert_eq!(story.open(&store).and_then(|archive| restore(&archive, 1, true)).unwrap_err(), refusal);
        assert_eq!(
            story.open(&store).and_then(|archive| block_on(archive.verify(true, &|_| {}))).unwrap_err(),
            refusal
        );
    }
}

#[test]
fn only_one_cut_gets_a_number_and_its_writer_recognizes_it_after_a_lost_answer() {
    let story = Story::long(1);
    let (store, archive) = story.fork();
    let cut = pb::Cut { number: 2, ..story.scribe.state.head().clone() };
    let (ours, theirs) = (archive.encode_cut(&cut, &[]).unwrap(), archive.encode_cut(&cut, &[]).unwrap());
    assert_ne!(ours.hash, theirs.hash, "each has a salt, and so a key, of its own");

    store.set_faults(|op, _| (op == Op::Create).then(|| Fault::Before(unreachable())));
    assert!(matches!(block_on(archive.write_cut(&ours)), Err(ArchiveError::Unreachable(_))));
    // As in a directory whose syncs hang: the cut can be read, and no write is answered.
    let mut faults = vec![Fault::Before(unreachable()), Fault::After(unreachable())];
    store.set_faults(move |op, _| if op == Op::Create { faults.pop() } else { None });
    assert!(matches!(block_on(archive.write_cut(&ours)), Err(ArchiveError::Unreachable(_))));
    store.remove(&archive.names().cut(ours.number));
    store.set_faults(|op, _| (op == Op::Create).then(|| Fault::After(unreachable())));
    assert_eq!(block_on(archive.write_cut(&ours)), Ok(CutOutcome::Written));
    store.set_faults(|_, _| None);
    assert_eq!(block_on(archive.write_cut(&ours)), Ok(CutOutcome::Written));
    assert_eq!(block_on(archive.write_cut(&theirs)), Ok(CutOutcome::Taken(Box::new(cut))));
}

#[test]
fn a_pack_counts_as_written_only_if_the_store_has_its_bytes() {
    let story = Story::new(true);
    let write = |store: &Arc<MemoryStore>, records: u32| {
        // Each has a host with the same seed, so all packs get the same name.
        let archive = story.open(store).unwrap();
        let mut pack = archive.new_pack(1);
        pack.add(partition(1, 0), &batch(0, records, 0), 0).unwrap();
        block_on(archive.write_pack(pack))
    };
    let (store, mut is_first) = (story.scribe.store.duplicate(), true);
    store.set_faults(move |op, _| {
        (op == Op::Create && std::mem::take(&mut is_first)).then(|| Fault::After(unreachable()))
    });
    assert_eq!(write(&store, 1), Ok(()));
    assert!(matches!(write(&store, 2), Err(ArchiveError::Conflict(_))));
}

#[test]
fn a_store_that_ignores_conditional_writes_is_refused() {
    let (store, host) = (MemoryStore::new(), TestHost::new(1));
    assert_eq!(block_on(check_conditional_writes(store.as_ref(), host.as_ref())), Ok(()));
    assert_eq!(block_on(histories(store.as_ref())), Ok(Vec::new()));
    store.set_faults(|_, _| Some(Fault::Overwrite));
    let refusal = block_on(check_conditional_writes(store.as_ref(), host.as_ref())).unwrap_err();
    assert!(matches!(&refusal, ArchiveError::Refused(text) if text.contains("conditional writes")), "{refusal}");
}

#[test]
fn the_newest_cut_is_found_across_folders_and_foreign_names() {
    let (store, archive) = Story::new(false).fork();
    assert_eq!(block_on(archive.newest_cut()), Ok(None));
    for number in [999, 1000, 999_999, 1_000_000, 1_000_000_000_000] {
        let name = archive.names().cut(number);
        store.put(&name, Bytes::new());
        store.put(&format!("{name}0.partial"), Bytes::new());
        store.put(&format!("{}.partial", archive.names().cut(number + 5000)), Bytes::new());
        assert_eq!(block_on(archive.newest_cut()), Ok(Some(number)));
    }
    assert!(archive.names().cut(1_234_567).ends_with("/cuts/000001/234/000001234567"));
}

#[test]
fn a_small_message_cannot_take_much_memory() {
    let decode = |plain: &[u8]| messages::decode::<pb::Cut>(&zstd::bulk::compress(plain, 1).unwrap()).unwrap_err();
    assert!(decode(&vec![0; MESSAGE_BYTES_MAX + 1]).contains("more than"));

    let rows = [0x12_u8, 0].repeat(DECODED_BYTES_MAX / size_of::<pb::Row>() + 1);
    let mut cut = vec![0x62_u8];
    prost::encoding::encode_varint(rows.len() as u64, &mut cut);
    assert!(decode(&[cut, rows].concat()).contains("bytes of memory"));
}

#[test]
fn batches_that_readers_would_refuse_are_not_stored() {
    let mut pack = Scribe::new(false).archive.new_pack(1);
    let (at, whole) = (partition(1, 0), batch(4, 2, 1));
    for (batches, base) in [(&whole[..70], 4), (&whole[..], 6), (&whole.repeat(2)[..], 4)] {
        assert!(matches!(pack.add(at, batches, base), Err(ArchiveError::Invalid(_))));
    }
    assert!(pack.is_empty());
    let places = pack.add(at, &[whole, batch(8, 1, 1), batch(12, 1, 2)].concat(), 5).unwrap();
    let extents: Vec<_> =
        places.iter().map(|place| (place.base, place.end, place.epoch, place.max_timestamp)).collect();
    assert_eq!(extents, [(5, 9, 1, 8), (9, 13, 2, 12)]);
}

#[test]
fn no_forged_message_makes_a_reader_panic_or_leave_offsets_out() {
    let specimen = Specimen::default();
    for (object, (bytes, message)) in specimen.objects().into_iter().zip(specimen.messages()).enumerate() {
        assert!(specimen.with_object(object, &bytes) && specimen.with_message(object, &message), "object {object}");
        assert!(!specimen.with_object(object, &bytes[1..]), "object {object}");
        for position in (object % 3..message.len()).step_by(3) {
            let mut changed = message.clone();
            changed[position] ^= 1 << (position % 4);
            specimen.with_message(object, &changed);
        }
    }
}
