//! The bytes of every kind of record in `__links`, with every field set. Logs have them, so a change here needs a new format.

use access::Change;
use bytes::Bytes;
use prost::Message;
use protocol::ids::LinkId;
use protocol::metadata::record::{Fact, GroupConfigChanged};
use protocol::rpc::access::quota_key;
use protocol::rpc::pb::admin::v1::{ConfigEntry, Quota, QuotaEntity};
use protocol::rpc::pb::cuts::v1::CommittedOffset;
use protocol::rpc::pb::link::v1::Mark;
use protocol::rpc::pb::links::v1::{PartitionOutcome, SwitchKind, SwitchReport};
use std::fmt::Debug;

use super::storing::{appends, link, loaded, written};
use crate::Record;
use crate::catalog::seen::Seen;
use crate::catalog::testing::{Cluster, id};
use crate::context::Out;
use crate::store::{Kind, Store, key};
use crate::stored::{CatchUp, CutTopic, Head, Loss, Memo, Recopy, Starts, StoredCut, Switch, Tally};
use crate::stored::{ConfigWait, FirstStarts, InventoryRow, RecoveryLoss, Skipped, Witness, WitnessedTopic};

/// Reads hexadecimal bytes. `L` stands for the link's id, and `T` for a topic's.
fn bytes(text: &str) -> Bytes {
    let digits = text.replace('L', &"09".repeat(16)).replace('T', &"01".repeat(16)).replace(' ', "");
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
}

fn record(key: &str, value: &str) -> Record {
    Record { key: bytes(key), value: Some(bytes(value)) }
}

/// Checks that a message is written as this record, and read from it.
#[track_caller]
fn check<M: Message + Default + PartialEq + Debug>(key: Bytes, message: M, golden: Record) {
    let (mut store, mut out) = (Store::default(), Out::new(0));
    store.replay(&golden).unwrap();
    assert_eq!(store.get::<M>(&key).as_ref(), Some(&message));
    Store::default().put(&mut out, key, &message);
    assert_eq!(appends(&mut out).concat(), [golden]);
}

#[test]
fn a_memo() {
    let memo = Memo {
        is_synced: true,
        fence_ms: 300,
        is_fence_sure: true,
        forgotten_turn: 2,
        turn: 3,
        confirmed_wall: 4,
        losses: vec![Loss { topic_id: bytes("T"), wall: 5, message: "m".to_owned(), ..Loss::default() }],
        recopies: vec![Recopy { topic_id: bytes("T"), partition: 6, number: 7, kept: None }],
        disputed_turn: 8,
        catch_ups: vec![CatchUp { topic_id: bytes("T"), wall: 9, is_recopy: true }],
        ..Memo::default()
    };
    let value = "01 0801 10ac02 1801 2002 2803 3004 3a17 0a10T 1005 1a016d 4216 0a10T 1006 1807 4808 \
                 5216 0a10T 1009 1801";
    check(key(Kind::Memo, link(), &[]), memo, record("01 L", value));
}

#[test]
fn a_part_of_a_topic_that_only_the_source_reads_before_others() {
    let part = crate::stored::Part { is_read_before: true, ..Default::default() };
    check(key(Kind::Part, link(), &[]), part, record("04 L", "01 5801"));
}

#[test]
fn a_memo_with_a_warning_of_deleted_keys() {
    let memo = Memo { losses: vec![Loss { warns_of_deleted_keys: true, ..Loss::default() }], ..Memo::default() };
    check(key(Kind::Memo, link(), &[]), memo, record("01 L", "01 3a02 2001"));
}

#[test]
fn a_memo_with_a_topic_that_has_to_be_read_again() {
    let memo = Memo { losses: vec![Loss { needs_rereading: true, ..Loss::default() }], ..Memo::default() };
    check(key(Kind::Memo, link(), &[]), memo, record("01 L", "01 3a02 3801"));
}

#[test]
fn a_switch() {
    let outcome = PartitionOutcome {
        topic: "t".to_owned(),
        partition: 1,
        end: 2,
        lost_records: 3,
        rewound_records: 4,
        aborted_transactions: 5,
        is_waiting: true,
        is_incomplete: true,
        ..PartitionOutcome::default()
    };
    let report = SwitchReport {
        id: 0x0102,
        kind: SwitchKind::Failover.into(),
        turn: 3,
        step: "s".to_owned(),
        has_ended: true,
        failure: "f".to_owned(),
        began_ms: 4,
        took_ms: 5,
        rpo_ms: Some(6),
        is_atomic: true,
        partitions: 7,
        groups: 8,
        lost_records: 9,
        rewound_records: 10,
        aborted_transactions: 11,
        outcomes: vec![outcome],
        warnings: vec!["w".to_owned()],
        is_at_cut: false,
    };
    let switch = Switch {
        report,
        keeps_all: true,
        uses_cut: true,
        is_planned: true,
        is_giving: true,
        handed_step: 12,
        gives_up_cut: false,
        takes_back: false,
        handed_cut: 0,
        unlisted: Vec::new(),
    };
    let value = "01 0a3f 090201000000000000 1002 1803 220173 2801 320166 3804 4005 4806 5001 5807 6008 6809 700a 780b \
                 820111 0a0174 1001 1802 2003 2804 3005 3801 4001 8a010177 \
                 1001 1801 2001 2801 300c";
    check(key(Kind::Switch, link(), &[]), switch, record("02 L", value));
    let at_cut = Switch { report: SwitchReport { is_at_cut: true, ..Default::default() }, ..Default::default() };
    check(key(Kind::Switch, link(), &[]), at_cut, record("02 L", "01 0a03 900101"));
}

#[test]
fn a_mark() {
    let mark = Mark { number: 1, token: 2, turn: 3, incarnation: 4, unclean_epoch: Some(5) };
    check(key(Kind::Mark, link(), b"own"), mark, record("10 L 6f776e", "01 0801 110200000000000000 1803 2004 2805"));
}

#[test]
fn log_starts() {
    let starts = Starts { wall: 1, offsets: vec![0, 300], ..Starts::default() };
    check(key(Kind::Starts, link(), &[1; 16]), starts, record("05 L T", "01 0801 120300ac02"));
    let starts = Starts { latest: vec![5], here: vec![-1], is_wanted: true, created_ms: Some(2), ..Starts::default() };
    check(key(Kind::Starts, link(), &[1; 16]), starts, record("05 L T", "01 1a0105 220101 2801 3002"));
}

#[test]
fn revived_records_and_unlisted_partitions() {
    let outcomes = vec![PartitionOutcome { trimmed_before: 6, revived_records: 5, ..Default::default() }];
    let unlisted = vec![Tally { hash: 1, lost_records: 2, rewound_records: 3, aborted_transactions: 4 }];
    let switch = Switch { report: SwitchReport { outcomes, ..Default::default() }, unlisted, ..Switch::default() };
    let value = "01 0a07 820104 5006 5805 a2010f 090100000000000000 1002 1803 2004";
    check(key(Kind::Switch, link(), &[]), switch, record("02 L", value));
}

#[test]
fn deleted_links() {
    let golden = record(&format!("06 {}", "00".repeat(16)), "01 0a10L");
    let (mut store, mut out) = (Store::default(), Out::new(0));
    store.replay(&golden).unwrap();
    assert!(store.was_deleted(link()) && !store.was_deleted(LinkId(id(8).0)));
    Store::default().note_deleted(&mut out, link());
    assert_eq!(appends(&mut out).concat(), [golden]);
}

#[test]
fn the_record_that_changes_nothing() {
    assert_eq!(Store::nothing(), Record { key: bytes("00"), value: None });
}

#[test]
fn a_cut_with_every_kind_of_part_and_the_removal_of_one() {
    let offset =
        CommittedOffset { topic_id: bytes("T"), partition: 1, offset: 2, leader_epoch: 3, metadata: "m".to_owned() };
    let head = Head {
        generation: 1,
        id: 0x0102,
        is_atomic: true,
        is_last: true,
        asked_wall: 4,
        topics: vec!["*".to_owned()],
        excluded_topics: vec!["e".to_owned()],
        ..Head::default()
    };
    let mut cut = StoredCut {
        head,
        topics: [(id(1), CutTopic { ends: vec![5, 300], epochs: Vec::new(), rewinds: 6, ..CutTopic::default() })]
            .into(),
        groups: [("a".to_owned(), vec![offset])].into(),
        unshown_groups: [].into(),
        members: [].into(),
        transactional_ids: [("b".to_owned(), bytes("07"))].into(),
        incomplete: [id(1)].into(),
        deleted: [id(1)].into(),
    };
    let head = |generation: &str| {
        record("03 L", &format!("01 08{generation} 110201000000000000 1801 2001 2804 32012a 3a0165"))
    };
    let golden = [
        record("04 L 64 T 00000000 0000000000000001", "01 3a10T"),
        record("04 L 67 61 00000000 0000000000000001", "01 2a20 0a0161 121b 0a10T 1001 1802 2003 2a016d"),
        record("04 L 69 T 00000000 0000000000000001", "01 4210T"),
        record("04 L 74 T 00000000 0000000000000001", "01 1210T 1a0305ac02 2006"),
        record("04 L 78 62 00000000 0000000000000001", "01 3206 0a0162 120107"),
        head("01"),
    ];
    let mut store = Store::default();
    assert_eq!(written(&mut store, &mut cut), golden);
    assert_eq!(loaded(&golden).1.as_ref(), Some(&cut));

    cut.transactional_ids.clear();
    let removal = record("04 L 78 62 00000000 0000000000000002", "01 0801");
    let tombstone = |of: &Record| Record { key: of.key.clone(), value: None };
    let changes = [removal.clone(), head("02"), tombstone(&golden[4]), tombstone(&removal)];
    assert_eq!(written(&mut store, &mut cut), changes);
    assert_eq!(loaded(&[&golden[..], &changes[..2]].concat()).1, Some(cut));
}

#[test]
fn the_inventory_of_a_topic() {
    let (name, value) = (|| "k".to_owned(), || "v".to_owned());
    let row = InventoryRow {
        inherited: vec![ConfigEntry { key: name(), value: value() }],
        waits: vec![ConfigWait { key: name(), value: value(), since_wall: 3, is_inherited: true }],
    };
    let golden = record("07 L 74 T", "01 0a06 0a016b 120176 120a 0a016b 120176 1803 2001");
    check(key(Kind::Inventory, link(), &bytes("74 T")), row, golden);
}

#[test]
fn the_names_of_rights_in_the_inventory() {
    let mut cluster = Cluster::new(1);
    cluster.add_acls(&["deny eve read topic t"]);
    cluster.set_password("eve", 1);
    let (group, key) = ("g".to_owned(), "consumer.session.timeout.ms".to_owned());
    cluster.apply(Fact::GroupConfigChanged(GroupConfigChanged { group, key, value: Some("50000".to_owned()) }));
    let entity = Some(QuotaEntity { user: Some("eve".to_owned()), ..QuotaEntity::default() });
    let (entity, kind) = quota_key(&Quota { entity, kind: "producer_byte_rate".to_owned(), value: 1.0 }).unwrap();
    cluster.apply(Fact::AccessChanged(Change::QuotaSet { entity, kind, value: 1e6 }));
    let golden = ["61 a29f39d5cda4f0d6", "67 5a8581bf3008fe32", "71 044c387f8f02e9bf", "75 9013ddb5d261d76e"];
    assert_eq!(Seen::of_image(&cluster.image).names(), golden.map(bytes).into());
}

#[test]
fn what_is_kept_for_a_recovery() {
    let witness = Witness {
        incarnation: 1,
        step: 2,
        turn: 3,
        claims: true,
        has_opened: true,
        is_mirrored: true,
        is_fenced: true,
    };
    check(key(Kind::Witness, link(), &[]), witness, record("08 L", "01 0801 1002 1803 2001 2801 3001 3801"));
    let topic =
        WitnessedTopic { name: "t".to_owned(), rewinds: 2, waiting: vec![3], deleted_wall: Some(4), is_lost: false };
    check(key(Kind::WitnessedTopic, link(), &[1; 16]), topic, record("09 L T", "01 0a0174 1002 1a0103 2004"));
    let memo = Memo {
        own_recovery: Some(RecoveryLoss { incarnation: 1, wall: 2, items: vec!["m".to_owned()], has_more: true }),
        owner_recovery: Some(RecoveryLoss::default()),
        catalog_incarnation: Some(0),
        cut_incarnation: Some(5),
        ..Memo::default()
    };
    check(key(Kind::Memo, link(), &[]), memo, record("01 L", "01 5a09 0801 1002 1a016d 2001 6200 6800 7005"));
}

#[test]
fn a_head_that_knows_the_newest_topic() {
    check(key(Kind::Head, link(), &[]), Head { newest_topic_ms: 5, ..Head::default() }, record("03 L", "01 6005"));
}

#[test]
fn a_head_with_the_groups_of_a_deleted_topic() {
    use protocol::rpc::pb::cuts::v1::DeletedTopic;
    let deleted_topics = vec![DeletedTopic { topic_id: bytes("T"), groups: vec!["a".to_owned()] }];
    let head = Head { deleted_topics, ..Head::default() };
    check(key(Kind::Head, link(), &[]), head, record("03 L", "01 b20115 0a10T 120161"));
}

#[test]
fn the_rows_that_outlast_a_recovery() {
    use protocol::rpc::pb::admin::v1::{AwaitedCoordinators, PartitionRewind, RestoreEpochs};
    let epochs = RestoreEpochs { topic_id: bytes("T"), own_from: vec![3], ..Default::default() };
    check(key(Kind::WitnessedEpochs, link(), &[1; 16]), epochs, record("0a L T", "01 0a10 T 120103"));
    let awaited = AwaitedCoordinators { groups: vec![false, true], transactions: vec![true] };
    check(key(Kind::WitnessedCoordinators, link(), &[]), awaited, record("0b L", "01 0a020001 120101"));
    let rewind = PartitionRewind { topic_id: bytes("T"), partition: 1, number: 2, offset: 3, ..Default::default() };
    check(
        key(Kind::FinalRewind, link(), &bytes("T 00000001")),
        rewind,
        record("0c L T 00000001", "01 0a10 T 1001 1802 2003"),
    );
    check(key(Kind::LostByOwner, link(), b"m"), 2_u64, record("0d L 6d", "01 0802"));
    check(key(Kind::UnheldUntil, link(), &[]), 3_i64, record("0e L", "01 0803"));
    let tails = vec![crate::stored::Tail { number: 1, from: 2, last_epoch: 3, earlier_records: 4 }];
    let golden = record("0f L T 00000001", "01 0a08 0801 1002 1803 2004");
    check(key(Kind::Tails, link(), &bytes("T 00000001")), crate::stored::Tails { tails }, golden);
}

#[test]
fn a_checked_partition() {
    let checked = Some(crate::stored::Checked {
        topic_id: bytes("T"),
        partition: 1,
        turn: 2,
        rewinds: 3,
        forgotten: 4,
        copied: 5,
        epoch: 6,
        was_held: true,
        reach: 7,
        prefixes: vec![crate::stored::Prefix { forgotten: 8, end: 9 }],
        kept: Some(1),
    });
    let golden =
        record("01 L T 00000001", "01 f2032a 0a10T 1001 1802 2003 2804 3005 3806 4001 4807 5204 0808 1009 5801");
    // Release 0.3 reads it as a memo.
    assert_eq!(<Memo as prost::Message>::decode(&golden.value.as_ref().unwrap()[1..]), Ok(Memo::default()));
    check(key(Kind::Memo, link(), &bytes("T 00000001")), crate::stored::CheckedRow { checked }, golden);
    let memo = Memo { has_current_checks: true, ..Memo::default() };
    check(key(Kind::Memo, link(), &[]), memo, record("01 L", "01 f80301"));
}

#[test]
fn a_memo_with_the_complete_lists_of_deleted_topics() {
    let lists =
        crate::stored::CompleteLists { turn: 1, incarnation: 2, imported: vec![bytes("T")], deleted_from_ms: Some(3) };
    let memo = Memo { complete_lists: Some(lists), ..Memo::default() };
    check(key(Kind::Memo, link(), &[]), memo, record("01 L", "01 820418 0801 1002 1a10T 2003"));
}

#[test]
fn a_memo_with_a_watched_topic() {
    let watched = vec![crate::stored::Watched { topic_id: bytes("T"), turn: 1, forgotten: 2 }];
    check(
        key(Kind::Memo, link(), &[]),
        Memo { watched, ..Memo::default() },
        record("01 L", "01 f20116 0a10T 1001 1802"),
    );
}

#[test]
fn a_head_with_the_patterns_of_its_groups() {
    let groups = Some(protocol::rpc::pb::links::v1::PatternList { patterns: vec!["*".to_owned()] });
    check(key(Kind::Head, link(), &[]), Head { groups, ..Head::default() }, record("03 L", "01 c20103 0a012a"));
}

#[test]
fn a_head_with_split_offsets() {
    use protocol::rpc::pb::cuts::v1::{GroupAndTopic, SplitOffsets};
    let named = vec![GroupAndTopic { group: "g".to_owned(), topic: "t".to_owned() }];
    let head = Head { split_offsets: Some(SplitOffsets { named, count: 2 }), ..Head::default() };
    check(key(Kind::Head, link(), &[]), head, record("03 L", "01 d2010a 0a06 0a0167 120174 1002"));
}

#[test]
fn a_head_with_a_rewound_topic() {
    let head = Head { rewound_topics: vec![bytes("T")], ..Head::default() };
    check(key(Kind::Head, link(), &[]), head, record("03 L", "01 a20110T"));
}

#[test]
fn a_memo_of_the_brokers_that_have_stored_the_link() {
    let memo = Memo { is_on_all_disks: true, unaware_at_owner: vec![3], ..Memo::default() };
    check(key(Kind::Memo, link(), &[]), memo, record("01 L", "01 7801 82010103"));
}

#[test]
fn a_compared_incarnation_and_a_lost_cut() {
    let memo = Memo { compared_incarnation: Some(2), has_lost_cut: true, ..Memo::default() };
    check(key(Kind::Memo, link(), &[]), memo, record("01 L", "01 880102 900101"));
    let switch = Switch { gives_up_cut: true, ..Switch::default() };
    check(key(Kind::Switch, link(), &[]), switch, record("02 L", "01 0a00 3801"));
}

#[test]
fn a_cut_after_an_unknown_rewind() {
    let head = Head { has_unknown_rewind: true, ..Head::default() };
    check(key(Kind::Head, link(), &[]), head, record("03 L", "01 a80101"));
}

#[test]
fn a_declined_link() {
    check(key(Kind::Memo, link(), &[]), Memo { declines_link: true, ..Memo::default() }, record("01 L", "01 980101"));
    let switch = Switch { takes_back: true, handed_cut: 2, ..Switch::default() };
    check(key(Kind::Switch, link(), &[]), switch, record("02 L", "01 0a00 4001 490200000000000000"));
}

#[test]
fn the_members_in_a_last_cut() {
    let member = protocol::rpc::pb::cuts::v1::MemberRecord { key: bytes("07"), value: bytes("08") };
    let cut = StoredCut { members: [("a".to_owned(), vec![member])].into(), ..StoredCut::default() };
    let (name, part) = cut.parts().pop_first().unwrap();
    assert_eq!(name, bytes("6d 61 00000000"));
    assert_eq!(prost::Message::encode_to_vec(&part.group.unwrap()), bytes("0a0161 1a06 0a0107 120108"));
}

#[test]
fn a_group_that_kafka_no_longer_shows() {
    let group = crate::stored::UnshownGroup { name: "a".to_owned(), shown_wall: 2, is_denied: true };
    let cut = StoredCut { unshown_groups: [("a".to_owned(), group)].into(), ..StoredCut::default() };
    let (name, part) = cut.parts().pop_first().unwrap();
    assert_eq!(name, bytes("75 61 00000000"));
    assert_eq!(part.encode_to_vec(), bytes("7a07 0a0161 1002 1801"));
    assert_eq!(StoredCut::of_parts(Head::default(), std::iter::once(part)), cut);
}

#[test]
fn first_starts_and_skipped_offsets() {
    let starts = FirstStarts { offsets: vec![-1, 2] };
    check(key(Kind::FirstStarts, link(), &bytes("T")), starts, record("11 L T", "01 0a020104"));
    let skipped = Some(Skipped { partition: 1, from: 2, end: 3, others: 4, has_earlier: true, is_upper_bound: false });
    let memo = Memo { losses: vec![Loss { skipped, allows_recopy: true, ..Loss::default() }], ..Memo::default() };
    check(key(Kind::Memo, link(), &[]), memo, record("01 L", "01 3a0e 2a0a 0801 1002 1803 2004 2801 3001"));
}

#[test]
fn an_assumed_first_start_and_an_upper_bound_of_skipped_offsets() {
    let starts = FirstStarts { offsets: vec![-2] };
    check(key(Kind::FirstStarts, link(), &bytes("T")), starts, record("11 L T", "01 0a0103"));
    let skipped = Some(Skipped { is_upper_bound: true, ..Skipped::default() });
    let memo = Memo { losses: vec![Loss { skipped, ..Loss::default() }], ..Memo::default() };
    check(key(Kind::Memo, link(), &[]), memo, record("01 L", "01 3a04 2a02 3001"));
}
