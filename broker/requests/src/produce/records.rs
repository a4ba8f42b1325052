//! The records of a producer's batch: whether consumers can read them, and whether they keep the rules of their topic.
//!
//! The batch header is not trusted. As in Kafka, the largest timestamp is taken from the records, and compressed
//! records with wrong offsets are renumbered. A correct batch is read once and never copied.

use bytes::{Bytes, BytesMut};
use protocol::batch::{self, BatchError, BatchInfo, Compression, Findings, Header, Limits, RecordRules, Violation};
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::configs::TopicConfig;
use tokio::sync::Semaphore;
use tokio::task::JoinError;
use transport::machine;

use crate::context::stopping;
use crate::limits;
use crate::produce::{RECORDS, refusal, repacking_limits};
use broker_engine::mailbox::message::Refusal;
use broker_engine::time::clocks::WallTime;

/// Validates the records of a batch whose header and checksum are already checked, and corrects the batch if needed.
/// Slow work runs on another thread, limited by the permits of `elsewhere`. No other reference to `batch` remains.
pub(crate) async fn check(
    elsewhere: &Semaphore,
    (batch, info): (&mut Bytes, &mut BatchInfo),
    config: &TopicConfig,
    now: WallTime,
) -> Result<(), Refusal> {
    let rules = rules(config, now);
    let mut findings = examine(elsewhere, batch, info.header, rules).await.map_err(|_| stopping())?;
    let is_compressed = info.header.attributes.compression() != Ok(Compression::None);
    if is_compressed && findings.as_ref().is_err_and(BatchError::is_misnumbered) {
        let (sent, limits) = (batch.clone(), repacking_limits(batch, config));
        let renumbered = renumber(elsewhere, sent, limits).await.map_err(|_| stopping())?;
        (*batch, *info) = renumbered.map_err(|error| refusal(&error))?;
        findings = examine(elsewhere, batch, info.header, rules).await.map_err(|_| stopping())?;
    }
    let findings = findings.map_err(|error| refusal(&error))?;
    if let Some((index, violation)) = findings.first_out_of_time.or(findings.violations.first().copied()) {
        return Err(Refusal { error: violation_error(index, violation, &rules), records: findings.violations });
    }
    let is_right = info.header.max_timestamp == findings.max_timestamp && !info.header.attributes.is_log_append_time();
    // With LogAppendTime, the leader overwrites the largest timestamp and the timestamp type anyway.
    if !is_right && !config.log_append_time {
        let mut corrected = BytesMut::from(std::mem::take(batch));
        batch::set_max_timestamp(&mut corrected, findings.max_timestamp);
        info.header = Header::parse(&corrected).expect("it was parsed before, and any timestamp is possible");
        *batch = corrected.freeze();
    }
    Ok(())
}

/// A record may be neither too far ahead of the clock nor too far behind it, unless the leader gives it its time.
fn rules(config: &TopicConfig, now: WallTime) -> RecordRules {
    let needs_key = config.compaction.is_some();
    if config.log_append_time {
        return RecordRules { needs_key, ..RecordRules::NONE };
    }
    RecordRules {
        needs_key,
        earliest: now.earliest.saturating_sub_unsigned(config.timestamp_before_max_ms),
        latest: now.latest.saturating_add_unsigned(config.timestamp_after_max_ms),
    }
}

fn violation_error(index: u32, violation: Violation, rules: &RecordRules) -> ApiError {
    let (field, timestamp, limit) = match violation {
        Violation::NoKey => {
            let what = "no key, and the topic is compacted: all records of the batch are refused";
            let error = ApiError::bad(ErrorCode::CorruptMessage, RECORDS, format!("record {index}"), what);
            return ApiError { message: BatchError::Record { index, what }.to_string(), ..error };
        }
        Violation::TooLate(timestamp) => {
            let limit = format!("at most {}, message.timestamp.after.max.ms ahead of the broker's clock", rules.latest);
            ("max_timestamp", timestamp, limit)
        }
        Violation::TooEarly(timestamp) => {
            let limit =
                format!("at least {}, message.timestamp.before.max.ms behind the broker's clock", rules.earliest);
            ("base_timestamp", timestamp, limit)
        }
    };
    let message = format!("the timestamp of record {index} of the batch is {timestamp}, allowed: {limit}");
    ApiError { message, ..ApiError::bad(ErrorCode::InvalidRequest, field, timestamp, limit) }
}

/// Reads and validates the records. A `JoinError` means that the broker stopped before the check finished.
async fn examine(
    elsewhere: &Semaphore,
    batch: &Bytes,
    header: Header,
    rules: RecordRules,
) -> Result<Result<Findings, BatchError>, JoinError> {
    let is_plain = header.attributes.compression() == Ok(Compression::None);
    let in_place_max =
        if is_plain { limits::PLAIN_CHECKED_IN_PLACE_BYTES_MAX } else { limits::CHECKED_IN_PLACE_BYTES_MAX };
    if batch.len() <= in_place_max {
        match batch::check_records(batch, &header, &rules, limits::DECOMPRESSED_IN_PLACE_BYTES_MAX) {
            Err(BatchError::Bomb { .. }) => {}
            checked => return Ok(checked),
        }
    }
    let _permit = elsewhere.acquire().await;
    let batch = batch.clone();
    machine::blocking(move || batch::check_records(&batch, &header, &rules, limits::DECOMPRESSED_BYTES_MAX)).await
}

async fn renumber(
    elsewhere: &Semaphore,
    batch: Bytes,
    limits: Limits,
) -> Result<Result<(Bytes, BatchInfo), BatchError>, JoinError> {
    let _permit = elsewhere.acquire().await;
    machine::blocking(move || batch::renumber(&batch, &limits)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::produce::check_batch;
    use protocol::batch::{BatchBuilder, Origin};
    use protocol::metadata::image::MetadataImage;

    const NOW: i64 = 1_800_000_000_000;
    const HOUR: i64 = 3_600_000;

    fn config() -> TopicConfig {
        MetadataImage::default().topic_config(protocol::ids::TopicId::default())
    }

    /// A batch with a record for each of these times, whose header claims a largest timestamp.
    fn claiming(codec: Compression, times: &[i64], claimed: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(codec);
        times.iter().for_each(|time| builder.push(*time, None, Some(b"value"), &[]).expect("a legal record"));
        let mut batch = builder.build().expect("a legal batch");
        batch::set_max_timestamp(&mut batch, claimed);
        batch
    }

    /// The same bytes under a checksum that covers them.
    fn with_checksum(mut batch: Vec<u8>) -> Vec<u8> {
        let crc = crc32c::crc32c(&batch[Header::CRC_FROM..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        batch
    }

    async fn checked_at(batch: Vec<u8>, config: &TopicConfig, now: WallTime) -> Result<Header, Refusal> {
        let mut batch = Bytes::from(batch);
        let (mut info, memory) = (check_batch(&batch, config)?, batch.as_ptr());
        check(&Semaphore::new(1), (&mut batch, &mut info), config, now).await?;
        assert_eq!(batch::check(&batch, &Limits::default(), Origin::Client), Ok(info));
        assert!(batch.as_ptr() == memory && batch.try_into_mut().is_ok(), "the leader stamps it in place");
        Ok(info.header)
    }

    async fn checked(batch: Vec<u8>, config: &TopicConfig) -> Result<Header, Refusal> {
        checked_at(batch, config, WallTime::exactly(NOW)).await
    }

    #[tokio::test]
    async fn the_largest_timestamp_is_that_of_the_records_whatever_the_header_claims() {
        for codec in Compression::ALL {
            for claimed in [NOW + 9, -1, NOW, NOW + 1_000 * HOUR] {
                let batch = claiming(codec, &[NOW, NOW + 9, NOW - 5], claimed);
                let header = checked(batch, &config()).await.expect("its records are in time");
                assert_eq!(header.max_timestamp, NOW + 9, "{codec:?}, {claimed}");
            }
        }
    }

    #[tokio::test]
    async fn a_producer_cannot_say_that_its_records_have_the_time_of_their_append() {
        let mut batch = claiming(Compression::None, &[NOW], NOW);
        batch[Header::CRC_FROM + 1] |= 0x08;
        let header = checked(with_checksum(batch), &config()).await.expect("its record is in time");
        assert!(!header.attributes.is_log_append_time());
    }

    #[tokio::test]
    async fn each_record_has_to_be_in_time_unless_it_has_none_or_gets_the_leaders() {
        let narrow = TopicConfig { timestamp_before_max_ms: 1_000, ..config() };
        let (early, late) = (NOW - 1_001, NOW + HOUR + 1);
        for codec in [Compression::None, Compression::Zstd] {
            let batch = |times: &[i64]| claiming(codec, times, -1);
            checked(batch(&[NOW + HOUR, NOW - 1_000, -1]), &narrow).await.expect("all are in time");
            checked(batch(&[0]), &config()).await.expect("by default any record may be old");
            let refused = checked(batch(&[NOW, early, NOW, late]), &narrow).await.expect_err("two are not");
            assert_eq!(refused.records, [(1, Violation::TooEarly(early)), (3, Violation::TooLate(late))]);
            assert_eq!((refused.error.field.as_str(), refused.error.value), ("base_timestamp", early.to_string()));
            let refused = checked(batch(&[late]), &narrow).await.expect_err("it is too late");
            assert_eq!((refused.error.field.as_str(), refused.error.value), ("max_timestamp", late.to_string()));
        }
        let appended = TopicConfig { log_append_time: true, ..narrow };
        checked(claiming(Compression::None, &[early, late], late), &appended).await.expect("their times do not count");
    }

    #[tokio::test]
    async fn a_record_whose_time_is_right_by_one_of_two_clocks_is_accepted() {
        let (batch, behind) = (claiming(Compression::None, &[NOW], NOW), NOW - 2 * HOUR);
        let doubted = WallTime { ms: behind, earliest: behind, latest: NOW };
        assert!(checked_at(batch.clone(), &config(), doubted).await.is_ok());
        assert!(checked_at(batch, &config(), WallTime::exactly(behind)).await.is_err());
    }

    #[tokio::test]
    async fn records_that_no_consumer_could_read_are_refused() {
        let mut broken = claiming(Compression::None, &[NOW], NOW);
        // The first record's length.
        broken[Header::LEN] ^= 2;
        let Refusal { error, .. } =
            checked(with_checksum(broken), &config()).await.expect_err("no consumer could read it");
        assert_eq!((error.code, &*error.field, &*error.value), (ErrorCode::CorruptMessage, RECORDS, "record 0"));
    }

    #[tokio::test]
    async fn wrong_offsets_are_corrected_in_compressed_batches_only() {
        let mut plain = claiming(Compression::None, &[NOW], NOW);
        // The record's offset delta.
        plain[Header::LEN + 3] = 10;
        let plain = with_checksum(plain);
        assert!(checked(plain.clone(), &config()).await.is_err());
        let compressed = batch::recompress(&plain.into(), Compression::Snappy, &Limits::default());
        let (mut batch, mut info) = compressed.expect("it fits");
        check(&Semaphore::new(1), (&mut batch, &mut info), &config(), WallTime::exactly(NOW))
            .await
            .expect("as in Kafka");
        let mut records = batch::records(&batch, &Limits::default()).expect("a legal batch");
        assert_eq!(records.next().map(|record| record.map(|record| record.offset)), Some(Ok(0)));
    }

    #[tokio::test]
    async fn a_compacted_topic_takes_only_records_with_keys() {
        let rules = RecordRules { needs_key: true, ..RecordRules::NONE };
        for codec in [Compression::None, Compression::Zstd] {
            let mut builder = BatchBuilder::new(codec);
            for key in [Some(&b"a"[..]), None, Some(&b""[..])] {
                builder.push(1, key, None, &[]).expect("a legal record");
            }
            let batch = Bytes::from(builder.build().expect("a legal batch"));
            let header = Header::parse(&batch).expect("its head is right");
            let findings = examine(&Semaphore::new(1), &batch, header, rules).await.expect("nothing ends here");
            assert_eq!(findings.map(|findings| findings.violations), Ok(vec![(1, Violation::NoKey)]));
        }
        let error = violation_error(1, Violation::NoKey, &rules);
        let expected = (ErrorCode::CorruptMessage, RECORDS, "record 1");
        assert_eq!((error.code, &*error.field, &*error.value), expected, "Kafka's clients get INVALID_RECORD");
    }

    #[tokio::test]
    async fn small_batches_large_ones_and_small_ones_that_become_large_are_checked() {
        let digits = |n: u32| n.wrapping_mul(2_654_435_761).to_string();
        let large = (0..20_000).map(digits).collect::<String>();
        for value in [&[7; 100][..], &[7; 2 * limits::DECOMPRESSED_IN_PLACE_BYTES_MAX], large.as_bytes()] {
            let mut builder = BatchBuilder::new(Compression::Zstd);
            builder.push(1, None, Some(value), &[]).expect("a legal record");
            let mut batch = builder.build().expect("a legal batch");
            assert_eq!(batch.len() > limits::CHECKED_IN_PLACE_BYTES_MAX, value == large.as_bytes());
            checked(batch.clone(), &config()).await.expect("it is sound");
            let end = batch.len() - 1;
            batch[Header::LEN + 8..end].fill(0xff);
            let refused = checked(with_checksum(batch), &config()).await.expect_err("it does not decompress");
            assert_eq!(refused.error.value, "zstd data", "{} bytes", value.len());
        }
    }
}
