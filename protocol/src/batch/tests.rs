//! Building, checking and reading batches, with data of other implementations (kafka-python, Python's gzip).

use std::io::Read;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;

/// A batch of three records by kafka-python's `DefaultRecordBatchBuilder`, with headers, a null key and a null value.
const FOREIGN: &str = "00000000000000000000005d0000000002e87421a30000000000020000018bcfe568000000018bcfe56805\
ffffffffffffffffffffffffffff0000000322000000046b310a68656c6c6f02026802761a000a02010e73656177616c6c00160004\
04046b320102026e01";

fn unhex(hex: &str) -> Vec<u8> {
    (0..hex.len())
        .step_by(2)
        .map(|i| u8::from_str_radix(&hex[i..i + 2], 16).expect("hex digits of a constant"))
        .collect()
}

fn foreign_records() -> Vec<Record> {
    let header = |key: &str, value: Option<&'static [u8]>| RecordHeader {
        key: key.into(),
        value: value.map(Bytes::from_static),
    };
    vec![
        Record {
            timestamp: 1_700_000_000_000,
            key: Some(Bytes::from_static(b"k1")),
            value: Some(Bytes::from_static(b"hello")),
            headers: vec![header("h", Some(b"v"))],
        },
        Record {
            timestamp: 1_700_000_000_005,
            key: None,
            value: Some(Bytes::from_static(b"seawall")),
            headers: vec![],
        },
        Record {
            timestamp: 1_700_000_000_002,
            key: Some(Bytes::from_static(b"k2")),
            value: None,
            headers: vec![header("n", None)],
        },
    ]
}

fn build(compression: Compression, records: &[Record]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(compression);
    for r in records {
        builder.push(r.timestamp, r.key.as_deref(), r.value.as_deref(), &r.headers).expect("small record");
    }
    builder.build().expect("small batch")
}

#[test]
fn a_batch_by_kafka_python_is_read_and_rebuilt_byte_for_byte() {
    let golden = unhex(FOREIGN);
    let mut ours = build(Compression::None, &foreign_records());
    stamp(&mut ours, 0, 0);
    assert_eq!(ours, golden);
    check(&golden, &Limits::default(), Origin::Client).expect("valid");
    let bytes = Bytes::from(golden);
    let read: Vec<Record> =
        records(&bytes, &Limits::default()).expect("header").map(|r| r.expect("record").record).collect();
    assert_eq!(read, foreign_records());
}

fn arb_record() -> impl Strategy<Value = Record> {
    let blob = || proptest::option::of(proptest::collection::vec(any::<u8>(), 0..200).prop_map(Bytes::from));
    let header = ("[a-z]{0,5}", blob()).prop_map(|(key, value)| RecordHeader { key, value });
    (0i64..2_000_000_000_000, blob(), blob(), proptest::collection::vec(header, 0..3))
        .prop_map(|(timestamp, key, value, headers)| Record { timestamp, key, value, headers })
}

fn arb_compression() -> impl Strategy<Value = Compression> {
    proptest::sample::select(&Compression::ALL[..])
}

proptest! {
    #[test]
    fn built_batches_are_read_back(
        rs in proptest::collection::vec(arb_record(), 1..20),
        compression in arb_compression(),
        base in 0u64..1 << 40,
        epoch in 0u32..1000,
    ) {
        let mut bytes = build(compression, &rs);
        stamp(&mut bytes, base, epoch);
        let info = check(&bytes, &Limits::default(), Origin::Client).expect("valid");
        prop_assert_eq!(info.header.base_offset, base);
        prop_assert_eq!(info.header.leader_epoch, Some(epoch));
        prop_assert_eq!(info.header.next_offset(), base + rs.len() as u64);
        prop_assert_eq!(info.header.max_timestamp, rs.iter().map(|r| r.timestamp).max().expect("one"));
        let bytes = Bytes::from(bytes);
        check_compressed(&bytes, &info.header, usize::MAX).expect("valid records");
        let has_keys = rs.iter().all(|r| r.key.is_some());
        prop_assert_eq!(all_have_keys(&bytes, &info.header), has_keys);
        let read: Vec<StoredRecord> =
            records(&bytes, &Limits::default()).expect("header").collect::<Result<_, _>>().expect("records");
        for (i, (ours, stored)) in rs.iter().zip(&read).enumerate() {
            prop_assert_eq!(stored.offset, base + i as u64);
            prop_assert_eq!(&stored.record, ours);
        }
        prop_assert_eq!(read.len(), rs.len());
    }

    #[test]
    fn garbage_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..300), magic in any::<bool>()) {
        let mut bytes = bytes;
        if magic && bytes.len() > 16 {
            bytes[16] = 2;
        }
        drop(check(&bytes, &Limits::default(), Origin::Cluster));
        let bytes = Bytes::from(bytes);
        if let Ok(iter) = records(&bytes, &Limits::default()) {
            iter.for_each(drop);
        }
        batches(&bytes).for_each(drop);
    }

    #[test]
    fn garbage_with_a_right_checksum_never_panics(
        body in proptest::collection::vec(any::<u8>(), 0..200),
        code in 0u8..5,
        count in any::<u32>(),
    ) {
        let mut bytes = build(Compression::None, &foreign_records());
        bytes.truncate(Header::LEN);
        bytes.extend_from_slice(&body);
        let length = (bytes.len() - 12) as u32;
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        bytes[22] = code;
        bytes[57..61].copy_from_slice(&count.to_be_bytes());
        let crc = crc32c::crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        let bytes = Bytes::from(bytes);
        if let Ok(iter) = records(&bytes, &Limits::default()) {
            prop_assert!(iter.take(1000).count() < 1000);
        }
    }
}

#[test]
fn every_flipped_bit_is_detected_except_in_offset_and_leader_epoch() {
    for compression in Compression::ALL {
        let mut rs = foreign_records();
        rs[1].value = Some(Bytes::from(vec![7; 300]));
        let bytes = build(compression, &rs);
        for at in 0..bytes.len() {
            for bit in 0..8 {
                let mut bad = bytes.clone();
                bad[at] ^= 1 << bit;
                let stamped = at < 8 || (12..16).contains(&at);
                let accepted = check(&bad, &Limits::default(), Origin::Client).is_ok();
                assert!(!accepted || stamped, "{compression:?}: bit {bit} of byte {at} went unseen");
            }
        }
    }
}

#[test]
fn concatenated_batches_are_split_and_an_incomplete_one_is_an_error() {
    let one = build(Compression::None, &foreign_records());
    let two = build(Compression::Lz4, &foreign_records());
    let mut all = one.clone();
    all.extend_from_slice(&two);
    let parts: Vec<Bytes> = batches(&Bytes::from(all.clone())).collect::<Result<_, _>>().expect("whole");
    assert_eq!(parts, [Bytes::from(one), Bytes::from(two)]);
    all.pop();
    let parts: Vec<_> = batches(&Bytes::from(all)).collect();
    assert_eq!(parts.len(), 2);
    assert!(matches!(parts[1], Err(BatchError::Truncated { .. })));
}

#[test]
fn attributes_that_only_the_cluster_may_set_are_refused_from_clients() {
    let with_attributes = |bits: u16| {
        let mut bytes = build(Compression::None, &foreign_records());
        bytes[21..23].copy_from_slice(&bits.to_be_bytes());
        let crc = crc32c::crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        bytes
    };
    let limits = Limits::default();
    for bits in [0x20, 0x30, 0x40] {
        let bytes = with_attributes(bits);
        assert!(matches!(check(&bytes, &limits, Origin::Client), Err(BatchError::Reserved { .. })));
        check(&bytes, &limits, Origin::Cluster).expect("the cluster may");
    }
    assert!(matches!(
        check(&with_attributes(0x80), &limits, Origin::Cluster),
        Err(BatchError::UnknownAttributes { .. })
    ));
    for code in [5, 6, 7] {
        assert!(matches!(
            check(&with_attributes(code), &limits, Origin::Cluster),
            Err(BatchError::UnsupportedCompression { .. })
        ));
    }
    let big = build(Compression::None, &foreign_records());
    let tight = Limits { max_batch_bytes: big.len() - 1, ..limits };
    assert_eq!(
        check(&big, &tight, Origin::Client),
        Err(BatchError::TooLarge { size: big.len(), limit: big.len() - 1 })
    );
}

/// A batch with these bytes as its records, and a valid header.
fn batch_of(compression: Compression, count: u32, stored: &[u8]) -> Bytes {
    let mut bytes = build(Compression::None, &foreign_records());
    bytes.truncate(Header::LEN);
    bytes.extend_from_slice(stored);
    let length = (bytes.len() - Header::LENGTH_END) as u32;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[22] = compression.code();
    bytes[23..27].copy_from_slice(&(count - 1).to_be_bytes());
    bytes[57..61].copy_from_slice(&count.to_be_bytes());
    let crc = crc32c::crc32c(&bytes[Header::CRC_FROM..]);
    bytes[Header::CRC_AT..Header::CRC_FROM].copy_from_slice(&crc.to_be_bytes());
    bytes.into()
}

/// One record with these bytes as its headers.
fn one_record(headers: &[u8]) -> Vec<u8> {
    let fields = [&[0, 0, 0, 1, 2, b'v'][..], headers].concat();
    let mut record = Vec::new();
    varint::put_i64(&mut record, fields.len() as i64);
    [record, fields].concat()
}

/// A record whose null key has a length of six bytes.
const ODD_KEY: [u8; 13] = [24, 0, 0, 0, 0x81, 0x80, 0x80, 0x80, 0x80, 0, 2, b'v', 0];
/// A record whose timestamp overflows.
const ODD_TIME: [u8; 17] = [32, 0, 0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1, 0, 1, 2, b'v', 0];

fn read(batch: &Bytes) -> Vec<Record> {
    let stored = records(batch, &Limits::default()).expect("it is read");
    stored.map(|stored| stored.expect("every record is read").record).collect()
}

#[test]
fn whatever_kafka_allows_is_accepted_and_read_in_every_codec() {
    let null = |name: usize| RecordHeader { key: format!("h{name}"), value: None };
    let wide = Record { headers: (0..1_500).map(null).collect(), ..Record::default() };
    let unnamed = Record { headers: vec![RecordHeader { key: String::new(), value: None }], ..Record::default() };
    let same = Record { value: Some(vec![7; 3 << 20].into()), ..Record::default() };
    for compression in Compression::ALL {
        for all in [vec![wide.clone()], vec![unnamed.clone()], vec![same.clone(); 2], vec![Record::default(); 50_000]] {
            let mut builder =
                BatchBuilder::with_limits(compression, Limits::with_max_batch_bytes(limits::MAX_BATCH_BYTES_CEILING));
            for r in &all {
                builder.push(r.timestamp, r.key.as_deref(), r.value.as_deref(), &r.headers).expect("a legal record");
            }
            let batch = Bytes::from(builder.build().expect("a legal batch"));
            let limits = Limits::with_max_batch_bytes(batch.len());
            let info = check(&batch, &limits, Origin::Client).expect("a broker takes it");
            check_compressed(&batch, &info.header, usize::MAX).expect("a broker takes its records");
            let has_keys = all.iter().all(|r| r.key.is_some());
            assert_eq!(all_have_keys(&batch, &info.header), has_keys, "{compression:?}");
            assert!(read(&batch) == all, "{compression:?}, {} records", all.len());
        }
    }
}

#[test]
fn invalid_names_of_headers_are_read_as_by_kafkas_clients() {
    // Two headers: [ff 61] with the value [1], and an empty name with a null value.
    let stored = one_record(&[4, 4, 0xff, b'a', 2, 1, 0, 1]);
    let batch = batch_of(Compression::None, 1, &stored);
    check(&batch, &Limits::default(), Origin::Client).expect("a broker takes it");
    let headers = &read(&batch)[0].headers;
    assert_eq!((headers[0].key.as_str(), headers[0].value.as_deref()), ("\u{fffd}a", Some(&[1][..])));
    assert_eq!((headers[1].key.as_str(), headers[1].value.as_deref()), ("", None));

    // Kafka's clients cannot read a header without a name, so it is refused. If one was stored before, it is read.
    let unnamed = batch_of(Compression::None, 1, &one_record(&[2, 1, 1]));
    let refused = check(&unnamed, &Limits::default(), Origin::Client);
    assert_eq!(refused, Err(BatchError::Record { index: 0, what: "bad header name length" }));
    assert_eq!(read(&unnamed)[0].headers, [RecordHeader { key: String::new(), value: None }]);
}

#[test]
fn records_that_no_client_could_read_are_refused() {
    let good = one_record(&[0]);
    let refused = |compression, count, stored: &[u8]| {
        let batch = batch_of(compression, count, stored);
        check(&batch, &Limits::default(), Origin::Cluster).expect("this is only refused from producers");
        check(&batch, &Limits::default(), Origin::Client).expect_err("it is refused from producers")
    };
    let wrong = |index, what| BatchError::Record { index, what };
    let none = Compression::None;
    assert_eq!(refused(none, 2, &good), wrong(1, "length is cut off or past the end"));
    assert_eq!(refused(none, 1, &good[..5]), wrong(0, "length is cut off or past the end"));
    assert_eq!(refused(none, 2, &good.repeat(2)), wrong(1, "offset delta is not its place in the batch"));
    assert_eq!(refused(none, 1, &good.repeat(2)), BatchError::TrailingBytes { of: "records", extra: good.len() });
    assert_eq!(refused(none, 1, &one_record(&[1])), wrong(0, "bad header count"));
    assert_eq!(refused(none, 1, &one_record(&[0, 0])), wrong(0, "bytes follow its last field"));
    assert_eq!(refused(none, 1, &ODD_KEY), wrong(0, "bad key length"));
    assert_eq!(refused(none, 1, &ODD_TIME), wrong(0, "timestamp overflows"));
    for codec in [Compression::Gzip, Compression::Lz4, Compression::Zstd] {
        assert!(matches!(refused(codec, 1, &good), BatchError::Decompression { .. }), "{codec:?}");
    }
}

#[test]
fn compressed_records_are_checked_as_others_are() {
    let good = one_record(&[0]);
    // A record that is larger than what is decompressed at a time.
    let long = |len: usize| {
        let header = RecordHeader { key: "h".into(), value: Some(vec![1; len].into()) };
        let large = Limits::with_max_batch_bytes(limits::MAX_BATCH_BYTES_CEILING);
        let mut builder = BatchBuilder::with_limits(Compression::None, large);
        builder.push(0, None, Some(&vec![7; len]), &[header]).expect("a legal record");
        Bytes::from(builder.build().expect("a legal batch")).slice(Header::LEN..)
    };
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        let checked = |count, plain: &[u8]| {
            let batch = batch_of(codec, count, &codec.compress(plain).expect("it compresses"));
            let info = check(&batch, &Limits::default(), Origin::Client).expect("its head is right");
            check_compressed(&batch, &info.header, 1 << 20)
        };
        let wrong = |index, what| Err(BatchError::Record { index, what });
        assert_eq!(checked(1, &good), Ok(()), "{codec:?}");
        assert_eq!(checked(2, &good), wrong(1, "length is cut off or past the end"));
        assert_eq!(checked(1, &good[..5]), wrong(0, "length is cut off or past the end"));
        assert_eq!(checked(2, &good.repeat(2)), wrong(1, "offset delta is not its place in the batch"));
        assert_eq!(checked(1, &good.repeat(2)), Err(BatchError::TrailingBytes { of: "records", extra: good.len() }));
        assert_eq!(checked(1, &one_record(&[0, 0])), wrong(0, "bytes follow its last field"));
        let whole = long(100_000);
        assert_eq!(checked(1, &whole), Ok(()), "{codec:?}");
        assert_eq!(checked(1, &whole[..whole.len() - 1]), wrong(0, "bad header value length"));
        assert_eq!(
            checked(1, &[&whole[..], &[0]].concat()),
            Err(BatchError::TrailingBytes { of: "records", extra: 1 })
        );
        let bomb = checked(1, &long(1 << 20));
        assert!(matches!(bomb, Err(BatchError::Bomb { limit: 1_048_576, .. })), "{codec:?}: {bomb:?}");

        assert_eq!(checked(1, &ODD_KEY), wrong(0, "bad key length"));
        assert_eq!(checked(1, &ODD_TIME), wrong(0, "timestamp overflows"));

        let mut torn = codec.compress(&long(3_000)).expect("it compresses");
        let half = torn.len() / 2;
        torn[half..].fill(0xff);
        let torn = batch_of(codec, 1, &torn);
        let info = check(&torn, &Limits::default(), Origin::Client).expect("its head is right");
        let refused = check_compressed(&torn, &info.header, 1 << 20);
        assert!(matches!(refused, Err(BatchError::Decompression { .. })), "{codec:?}: {refused:?}");
    }
}

#[test]
fn lz4_is_taken_in_every_form_that_kafkas_clients_read_and_in_no_other() {
    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
    use std::io::Write;
    let record = Record { value: Some(vec![7; 40].into()), ..Record::default() };
    let plain = Bytes::from(build(Compression::None, &vec![record; 3_000])).slice(Header::LEN..);
    let framed = |info: FrameInfo| {
        let mut out = FrameEncoder::with_frame_info(info, Vec::new());
        out.write_all(&plain).expect("it compresses");
        out.finish().expect("it compresses")
    };
    let checked = |stored: &[u8]| {
        let batch = batch_of(Compression::Lz4, 3_000, stored);
        let info = check(&batch, &Limits::default(), Origin::Client).expect("its head is right");
        check_compressed(&batch, &info.header, 1 << 20)
    };
    let independent = FrameInfo::new().block_mode(BlockMode::Independent);
    for size in [BlockSize::Max64KB, BlockSize::Max256KB, BlockSize::Max1MB, BlockSize::Max4MB] {
        for (blocks, content) in [(false, false), (true, false), (false, true), (true, true)] {
            let info = independent.clone().block_size(size).block_checksums(blocks).content_checksum(content);
            assert_eq!(checked(&framed(info)), Ok(()), "{size:?}, {blocks}, {content}");
        }
    }
    let whole = framed(independent.clone().content_checksum(true));
    let mut flipped = whole.clone();
    *flipped.last_mut().expect("not empty") ^= 1;
    let linked = framed(FrameInfo::new().block_mode(BlockMode::Linked));
    let endless = &framed(independent)[..];
    for wrong in [&linked, &flipped, &[&whole[..], &[0]].concat(), &endless[..endless.len() - 4].to_vec()] {
        assert!(matches!(checked(wrong), Err(BatchError::Decompression { .. })), "{:?}", checked(wrong));
    }
}

/// A zstd frame of one raw block with one record.
fn zstd_frame(head: &[u8]) -> Vec<u8> {
    let record = one_record(&[0]);
    [&[0x28, 0xb5, 0x2f, 0xfd][..], head, &[1 | (record.len() as u8) << 3, 0, 0], &record].concat()
}

#[test]
fn a_zstd_window_is_taken_up_to_kafkas_limit_and_read_beyond_it() {
    for log in [10_u8, 23, 27, 28] {
        let batch = batch_of(Compression::Zstd, 1, &zstd_frame(&[0, (log - 10) << 3]));
        let taken = check(&batch, &Limits::default(), Origin::Client);
        let refused = BatchError::ZstdWindow { window: 1 << log, limit: 128 << 20 };
        assert_eq!(taken.err(), (log > 27).then_some(refused), "{log}");
        assert_eq!(read(&batch).len(), 1, "{log}");
        // After an empty frame, where only the decoder finds it.
        let two = [&zstd_frame(&[0, 0])[..6], &[1, 0, 0], &zstd_frame(&[0, (log - 10) << 3])].concat();
        let batch = batch_of(Compression::Zstd, 1, &two);
        let info = check(&batch, &Limits::default(), Origin::Client).expect("its head is right");
        assert_eq!(check_compressed(&batch, &info.header, 1 << 30).is_ok(), log <= 27, "{log}");
    }
    // A single segment of 1 GiB, after the id of a dictionary.
    let batch = batch_of(Compression::Zstd, 1, &zstd_frame(&[0xa1, 9, 0, 0, 0, 0x40]));
    let refused = BatchError::ZstdWindow { window: 1 << 30, limit: 128 << 20 };
    assert_eq!(check(&batch, &Limits::default(), Origin::Client).err(), Some(refused));
}

#[test]
fn decoding_stops_at_the_limit_of_the_reader() {
    let zeros = Record { value: Some(vec![0; 1 << 20].into()), ..Record::default() };
    for compression in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        let batch = Bytes::from(build(compression, &vec![zeros.clone(); 4]));
        assert!(batch.len() < 1 << 20, "{compression:?}");
        let tight = Limits { max_decompressed_bytes: 5 << 19, ..Limits::default() };
        let read: Vec<_> = records(&batch, &tight).expect("it begins well").collect();
        assert_eq!(read.len(), 3, "{compression:?}: two records and an error");
        assert!(matches!(read[2], Err(BatchError::Bomb { limit, .. }) if limit == 5 << 19), "{compression:?}");
    }
}

#[test]
fn a_search_by_time_passes_over_nothing_that_it_could_not_read() {
    let at = |timestamp| Record { timestamp, value: Some(vec![1; 100_000].into()), ..Record::default() };
    let mut bytes = build(Compression::Zstd, &[at(10), at(20), at(30), at(40)]);
    stamp(&mut bytes, 50, 1);
    let (whole, all) = (Bytes::from(bytes), Limits::default());
    assert_eq!(find_time(&whole, 0, 15, &all), Some((51, 20)));
    assert_eq!(find_time(&whole, 52, 15, &all), Some((52, 30)), "the search begins at offset 52");
    assert_eq!(find_time(&whole, 0, 41, &all), None);
    let some = Limits { max_decompressed_bytes: 280_000, ..all };
    assert_eq!(find_time(&whole, 0, 15, &some), Some((51, 20)));
    assert_eq!(find_time(&whole, 0, 35, &some), Some((52, 40)), "the first record that was not decoded");
    assert_eq!(
        find_time(&batch_of(Compression::Zstd, 3, b"no zstd at all"), 0, 15, &all),
        Some((0, 1_700_000_000_005))
    );
    assert_eq!(find_time(&batch_of(Compression::Zstd, 3, b"no zstd at all"), 2, 15, &all).map(|f| f.0), Some(2));
}

/// "hello hello hello hello", compressed by Python's gzip.
#[test]
fn a_gzip_stream_by_python_is_read() {
    let packed = [
        0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 2, 3, 0xcb, 0x48, 0xcd, 0xc9, 0xc9, 0x57, 0xc8, 0x40, 0x27, 1, 0xe3, 0x51, 0x3d,
        0x8d, 0x17, 0, 0, 0,
    ];
    let mut plain = String::new();
    let decoder = Compression::Gzip.decoder(Bytes::copy_from_slice(&packed)).expect("gzip is known");
    decoder.expect("gzip is compressed").read_to_string(&mut plain).expect("it is whole");
    assert_eq!(plain, "hello hello hello hello");
}

#[test]
fn headers_with_impossible_offsets_are_refused() {
    let mut bytes = build(Compression::None, &foreign_records());
    bytes[0..8].copy_from_slice(&(i64::MAX - 2).to_be_bytes());
    let refused = |bytes: &[u8], why: &str| Header::parse(bytes).expect_err(why).to_string().contains(why);
    assert!(refused(&bytes, "passes the largest offset"));
    bytes[0..8].copy_from_slice(&(-1i64).to_be_bytes());
    assert!(refused(&bytes, "base offset is -1"));
    let mut bytes = build(Compression::None, &foreign_records());
    bytes[12..16].copy_from_slice(&(-2i32).to_be_bytes());
    assert!(refused(&bytes, "partition leader epoch is -2"));
}

#[test]
fn large_records_are_not_copied_when_the_leader_writes_into_the_header() {
    for length in [100, crate::limits::BULK_BYTES_MIN * 2] {
        let value = Bytes::from(vec![7; length]);
        let record = Record { timestamp: 5, key: None, value: Some(value), headers: Vec::new() };
        let batch = Bytes::from(build(Compression::None, &[record]));
        let mut copy = batch.to_vec();
        stamp(&mut copy, 77, 3);
        let stamped = Parts::stamped(batch.clone(), 77, 3, None);
        let limits = Limits::default();
        let parts = stamped.parts().map(|part| &part[..]);
        assert_eq!(check_parts(parts, &limits, Origin::Cluster), check(&copy, &limits, Origin::Cluster), "{length}");
        let shared = stamped.parts()[1].as_ptr() == batch[Header::LEN..].as_ptr();
        assert_eq!(shared, length > 100, "{length}");
        assert_eq!((stamped.len(), stamped.into_whole()), (copy.len(), Bytes::from(copy)), "{length}");
        assert_eq!(
            Header::parse(&batch).map(|header| header.base_offset),
            Ok(0),
            "others that share the batch see no change"
        );
        let (at, alone) = (batch.as_ptr(), Parts::stamped(batch, 77, 3, None));
        assert_eq!(alone.parts().map(|part| part.as_ptr())[0], at, "it is not shared");
    }
}

#[test]
fn with_an_append_time_the_batch_stays_valid_and_all_records_have_that_time() {
    let large = crate::limits::BULK_BYTES_MIN;
    for (codec, payload) in [(Compression::None, 10), (Compression::Zstd, 5_000), (Compression::None, large)] {
        let mut builder = BatchBuilder::new(codec);
        for timestamp in [-1, 7, i64::MAX - 1] {
            builder.push(timestamp, Some(b"k"), Some(&vec![b'v'; payload]), &[]).expect("a legal record");
        }
        let batch = Bytes::from(builder.build().expect("a legal batch"));
        let held = batch.clone();
        let stamped = Parts::stamped(batch, 77, 3, Some(1_800_000_000_000)).into_whole();
        check(&stamped, &Limits::default(), Origin::Cluster).expect("its checksum is right");
        let times = |batch| {
            let all = records(batch, &Limits::default()).expect("a whole batch");
            all.map(|stored| stored.expect("a whole record").record.timestamp).collect::<Vec<_>>()
        };
        assert_eq!(times(&stamped), [1_800_000_000_000; 3]);
        let [sent, stored] = [&held, &stamped].map(|batch| Header::parse(batch).expect("a whole header"));
        let foreseen = checksum_with_append_time(sent.crc, held.len(), false, sent.max_timestamp, stored.max_timestamp);
        assert_eq!(foreseen, stored.crc);
        assert_eq!(times(&held), [-1, 7, i64::MAX - 1], "others that share the batch see no change");
    }
}

/// A batch as an idempotent producer sends it, outside of any transaction.
fn idempotent(compression: Compression, records: &[Record]) -> Bytes {
    let mut bytes = build(compression, records);
    set_producer(&mut bytes, 7, 3, 40);
    bytes.into()
}

#[test]
fn batches_of_idempotent_producers_are_taken() {
    for compression in Compression::ALL {
        let batch = idempotent(compression, &foreign_records());
        let header = check(&batch, &Limits::default(), Origin::Client).expect("a broker takes it").header;
        assert_eq!((header.producer_id, header.producer_epoch, header.base_sequence), (7, 3, 40));
    }
}

#[test]
fn numbers_can_be_given_before_a_batch_is_built_or_written_into_it() {
    for compression in Compression::ALL {
        let mut builder = BatchBuilder::new(compression);
        builder.push(5, None, Some(&[7; 500]), &[]).expect("small");
        let mut written = builder.clone().build().expect("not empty");
        set_producer(&mut written, 7, 3, 40);
        builder.set_producer(7, 3, 40);
        assert_eq!(builder.build().expect("not empty"), written, "{compression:?}");
    }
}

#[test]
fn a_producer_sends_batches_of_a_transaction_and_only_the_cluster_its_marker() {
    for compression in Compression::ALL {
        let mut batch = idempotent(compression, &foreign_records()).to_vec();
        set_transactional(&mut batch, false);
        let header = check(&batch, &Limits::default(), Origin::Client).expect("a broker takes it").header;
        assert!(header.attributes.is_transactional() && !header.attributes.is_control());
        set_transactional(&mut batch, true);
        assert_eq!(check(&batch, &Limits::default(), Origin::Client), Err(BatchError::Reserved { bit: "control" }));
        let header = check(&batch, &Limits::default(), Origin::Cluster).expect("the cluster may").header;
        assert!(header.attributes.is_transactional() && header.attributes.is_control());
    }
}

#[test]
fn a_batch_that_is_compressed_anew_keeps_everything_else() {
    let mut all = foreign_records();
    all.push(Record { value: Some(vec![7; 5_000].into()), ..all[0].clone() });
    for (from, to) in Compression::ALL.iter().flat_map(|from| Compression::ALL.map(|to| (*from, to))) {
        let sent = idempotent(from, &all);
        let before = check(&sent, &Limits::default(), Origin::Client).expect("a broker takes it").header;
        let (batch, info) = recompress(&sent, to, &Limits::default()).expect("it fits");
        assert_eq!(check(&batch, &Limits::default(), Origin::Client), Ok(info), "{from:?} to {to:?}");
        check_compressed(&batch, &info.header, 1 << 20).expect("clients can read it");
        assert_eq!(info.header.attributes.compression(), Ok(to));
        let (batch_length, crc, attributes) = (before.batch_length, before.crc, before.attributes);
        assert_eq!(Header { batch_length, crc, attributes, ..info.header }, before);
        assert_eq!(read(&batch), all);
    }
}

#[test]
fn compressing_anew_keeps_to_its_limits() {
    let same = Record { value: Some(vec![7; 5_000].into()), ..Record::default() };
    let sent = idempotent(Compression::Gzip, &[same]);
    let plain = recompress(&sent, Compression::None, &Limits::default()).expect("it fits").0.len();
    let refused = |to, limits: &Limits| recompress(&sent, to, limits).expect_err("it is too large");
    let small = Limits::with_max_batch_bytes(plain - 1);
    assert_eq!(refused(Compression::None, &small), BatchError::TooLarge { size: plain, limit: plain - 1 });
    recompress(&sent, Compression::Zstd, &small).expect("compressed it fits");
    let short = Limits { max_decompressed_bytes: plain - Header::LEN - 1, ..Limits::default() };
    assert!(matches!(refused(Compression::Zstd, &short), BatchError::Bomb { .. }));
}

/// Whether a compacted topic takes a batch that was built here.
fn all_have_keys(batch: &Bytes, header: &Header) -> bool {
    let rules = RecordRules { needs_key: true, ..RecordRules::NONE };
    let findings = check_records(batch, header, &rules, usize::MAX).expect("valid records");
    assert_eq!(findings.max_timestamp, header.max_timestamp);
    findings.violations.is_empty()
}

#[test]
fn compressed_records_with_wrong_offsets_are_renumbered() {
    let codec = Compression::Gzip;
    let batch = batch_of(codec, 200, &codec.compress(&one_record(&[0]).repeat(200)).expect("it compresses"));
    let header = Header::parse(&batch).expect("its head is right");
    assert!(check_compressed(&batch, &header, 1 << 20).is_err_and(|error| error.is_misnumbered()));
    let (batch, info) = renumber(&batch, &Limits::default()).expect("only the offsets are wrong");
    assert_eq!(check(&batch, &Limits::default(), Origin::Client), Ok(info));
    assert_eq!(check_compressed(&batch, &info.header, 1 << 20), Ok(()));
    assert_eq!(read(&batch).len(), 200);
}

#[test]
fn fields_that_kafka_ignores_are_cleared_and_damage_is_not() {
    let good = batch_of(Compression::None, 1, &one_record(&[0]));
    assert_eq!(clear_ignored_fields(good.clone()).as_ptr(), good.as_ptr(), "it is not copied");
    let mut odd = good.to_vec();
    odd[12..16].copy_from_slice(&(-7_i32).to_be_bytes());
    odd[Header::CRC_FROM] |= 0x10;
    let checked =
        |batch: &[u8]| check(&clear_ignored_fields(batch.to_vec().into()), &Limits::default(), Origin::Client);
    assert!(matches!(checked(&odd), Err(BatchError::Crc { .. })));
    let crc = crc32c::crc32c(&odd[Header::CRC_FROM..]);
    odd[17..21].copy_from_slice(&crc.to_be_bytes());
    assert_eq!(checked(&odd).map(|info| (info.header.attributes.0, info.header.leader_epoch)), Ok((0, None)));
}

#[test]
fn compaction_corrects_the_largest_timestamp_of_a_batch_that_stays() {
    let good = build(Compression::Lz4, &[Record { timestamp: 70, ..Record::default() }]);
    let mut wrong = good.clone();
    set_max_timestamp(&mut wrong, -1);
    assert_eq!(compact(&wrong, &Limits::default(), None, |_| true), Ok(Compacted::Part(good)));
}

#[test]
fn compaction_limits_the_size_of_neither_keys_nor_values() {
    let (key, value) = (vec![1; 150_000], vec![2; 500_000]);
    let limits = Limits { max_batch_bytes: 4 << 20, max_decompressed_bytes: 1 };
    let all = |batch: Vec<u8>| -> Vec<_> {
        let found = records(&batch.into(), &Limits::with_max_batch_bytes(4 << 20)).expect("a batch");
        found.map(|stored| stored.expect("a record")).map(|stored| (stored.offset, stored.record)).collect()
    };
    for codec in Compression::ALL {
        let mut builder = BatchBuilder::new(codec);
        for (time, key, value) in
            [(5, &key[..1], Some(&value[..])), (6, &key[..], Some(&value[..9])), (7, &key[..2], None)]
        {
            builder.push(time, Some(key), value, &[]).expect("it fits");
        }
        let batch = builder.build().expect("not empty");
        for gone in 0..3 {
            let compacted = compact(&batch, &limits, Some(9_000), |record| record.offset != gone);
            let Ok(Compacted::Part(part)) = compacted else { panic!("{codec:?}: {compacted:?}") };
            let mut expected = all(batch.clone());
            expected.retain(|(offset, _)| *offset != gone);
            assert!(all(part) == expected, "{codec:?} without {gone}");
        }
    }
}

#[test]
fn a_batch_whose_stream_breaks_late_has_no_keys() {
    let mut builder = BatchBuilder::new(Compression::Gzip);
    (0..4).for_each(|_| builder.push(0, Some(b"k"), Some(&vec![0; 500_000]), &[]).expect("it fits"));
    let (mut batch, mut found) = (builder.build().expect("not empty"), 0);
    assert_eq!((keys(&batch, |_| found += 1), found), (Ok(()), 4));
    *batch.last_mut().expect("not empty") ^= 1;
    assert_eq!((keys(&batch, |_| found += 1).is_err(), found), (true, 4));
}

#[test]
fn a_long_key_has_one_short_form_in_every_codec_which_no_other_key_has() {
    let most = super::limits::WHOLE_KEY_BYTES_MAX;
    let all = [vec![1; most], vec![1; most + 1], vec![1; 3 * most], [vec![1; 3 * most - 1], vec![2]].concat()];
    let mut found = std::collections::BTreeSet::new();
    for codec in Compression::ALL {
        let mut builder = BatchBuilder::new(codec);
        all.iter().for_each(|key| builder.push(0, Some(key), None, &[]).expect("it fits"));
        keys(&builder.build().expect("not empty"), |record| {
            assert!(record.is_tombstone);
            found.extend(record.key.map(<[u8]>::to_vec));
        })
        .expect("a sound batch");
    }
    assert!(found.len() == all.len() && found.iter().all(|key| key.len() <= most + 16));
}

#[test]
fn a_batch_that_would_outgrow_its_limit_is_compressed_more_tightly_or_does_without_a_horizon() {
    let compacted = |codec, tombstones: u32, slack: isize| {
        let mut builder = BatchBuilder::new(codec);
        (0..tombstones)
            .for_each(|key| builder.push(0, Some(format!("key-{}", key * key).as_bytes()), None, &[]).expect("small"));
        let batch = builder.build().expect("not empty");
        let with = |limits| compact(&batch, &limits, Some(1 << 40), |_| true).expect("a sound batch");
        let Compacted::Part(usual) = with(Limits::default()) else { panic!("it gets a horizon") };
        with(Limits::with_max_batch_bytes(usual.len().saturating_add_signed(slack)))
    };
    for (codec, tight) in [
        (Compression::None, Compression::Gzip),
        (Compression::Lz4, Compression::Gzip),
        (Compression::Zstd, Compression::Zstd),
    ] {
        for (slack, expected) in [(0, codec), (-1, tight)] {
            let Compacted::Part(part) = compacted(codec, 5_000, slack) else { panic!("{codec:?} is not rewritten") };
            let attributes = Header::parse(&part).expect("a batch").attributes;
            assert_eq!((attributes.compression(), attributes.has_delete_horizon()), (Ok(expected), true));
            assert_eq!(records(&part.into(), &Limits::default()).expect("a batch").flatten().count(), 5_000);
        }
    }
    assert_eq!(compacted(Compression::None, 1, -1), Compacted::Whole);
}

/// 40 KiB that hardly compress. The recurring word keeps lz4 and snappy from skipping ahead, as they do in pure noise.
fn noisy_value() -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let word = |index: u32| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        if index % 4 == 3 { *b"seawall!" } else { state.to_le_bytes() }
    };
    (0..5 * 1024).flat_map(word).collect()
}

#[test]
fn records_that_repeat_beyond_the_window_of_gzip_still_fit_as_lz4_or_snappy() {
    let value = noisy_value();
    for (codec, percent) in [(Compression::Lz4, 25), (Compression::Snappy, 68)] {
        let mut builder = BatchBuilder::new(codec);
        (0..17u8).for_each(|key| builder.push(0, Some(&[key]), Some(&value), &[]).expect("small"));
        let batch = builder.build().expect("not empty");
        let within = |bytes| compact(&batch, &Limits::with_max_batch_bytes(bytes), None, |record| record.offset > 0);
        let limit = 16 * value.len() * percent / 100;
        let part = match within(limit) {
            Ok(Compacted::Part(part)) => Bytes::from(part),
            other => panic!("{codec:?}: {other:?}"),
        };
        assert!(part.len() <= limit);
        assert_eq!(Header::parse(&part).expect("a batch").attributes.compression(), Ok(codec));
        let mut strict =
            codec.strict_decoder(part.slice(Header::LEN..), usize::MAX).expect("a frame").expect("a codec");
        strict.read_to_end(&mut Vec::new()).expect("Kafka's clients can read it");
        let read = |batch: &Bytes| records(batch, &Limits::default()).expect("a batch").flatten().collect::<Vec<_>>();
        assert!(read(&part) == read(&Bytes::copy_from_slice(&batch))[1..], "{codec:?} has changed the records");
        assert!(matches!(within(value.len() / 2), Err(BatchError::TooLarge { .. })), "{codec:?}");
    }
}

#[test]
fn compression_stops_soon_after_its_output_exceeds_the_room() {
    const ROOM: usize = 10_000;
    for codec in Compression::ALL {
        let write_noise = |out: &mut dyn std::io::Write| {
            let mut state = 0x9e37_79b9_7f4a_7c15_u64;
            let mut word = |_: u32| {
                state ^= state << 13;
                state ^= state >> 7;
                state ^= state << 17;
                state.to_le_bytes()
            };
            // 16 MiB in all.
            for _ in 0..256 {
                let noise: Vec<u8> = (0..8 * 1024).flat_map(&mut word).collect();
                out.write_all(&noise).map_err(|error| codec.failed(error))?;
            }
            Ok::<(), BatchError>(())
        };
        let usual = codec.compress_written(ROOM, write_noise).expect("too much output is no error").len();
        assert!((ROOM + 1..1 << 20).contains(&usual), "{codec:?}: {usual}");
        // Here lz4 and snappy collect 4 MiB before they write anything.
        let tight = codec.compress_tightly(ROOM, write_noise).expect("too much output is no error").1.len();
        assert!((ROOM + 1..5 << 20).contains(&tight), "{codec:?}: {tight}");
    }
}
