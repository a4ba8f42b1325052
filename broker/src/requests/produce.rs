//! Produce: what can be checked and done about a batch without its replica, then to the shard that owns the partition.

use bytes::Bytes;
use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::batch::{self, BatchError, BatchInfo, Compression, Header, Limits, Origin};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::configs::TopicConfig;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::JoinError;
use transport::clock;
use transport::machine;

use super::{Caller, Context, stopping};
use crate::lifecycle::clocks::WallTime;
use crate::limits;
use crate::replica::transactions::TransactionBatch;
use crate::shard::message::{Append, Request};

pub use crate::replica::input::Acks;
pub(crate) use crate::shard::message::{ProduceReplies, ProduceReply, Produced};

const NO_TIMESTAMP: i64 = -1;

/// What a refusal names if the records do not fit their batch, and nothing has damaged it on its way.
pub(crate) const RECORDS: &str = "records";

/// A request to write one batch.
#[derive(Debug)]
pub struct Produce {
    /// Where.
    pub at: TopicPartition,
    /// When to answer.
    pub acks: Acks,
    /// How long to wait for the replicas.
    pub timeout_ms: Millis,
    /// The client's belief, None = any.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The batch. The leader writes offset and epoch into it, without a copy if nobody else holds its memory.
    pub batch: Bytes,
}

/// Checks a batch and hands it to its shard, which answers. Waits for the shard's queue and for the budget, so that the
/// connection waits too. Batches of transactions are refused: see [`super::transactions::produce`].
pub(crate) async fn produce(context: &Context, caller: &Caller, mut request: Produce, reply: ProduceReply) {
    match check(context, caller, &mut request).await {
        Ok(info) if info.header.attributes.is_transactional() => {
            let limit = "one that belongs to no transaction, in a request without a transactional id";
            reply.refuse(ApiError::bad(ErrorCode::UnsupportedBatch, "batch", "a transactional one", limit));
        }
        Ok(info) => append(context, request, info, None, reply).await,
        Err(error) => reply.refuse(error),
    }
}

/// Writes a batch of the broker's own, and waits for the outcome.
pub(crate) async fn produce_own(context: &Context, request: Produce) -> Result<Produced, ApiError> {
    let (reply, answered) = ProduceReply::single();
    produce(context, &Caller::own(), request, reply).await;
    answered.await.map_err(|_| ApiError::new(ErrorCode::OutcomeUnknown, "the partition was closed before it answered"))
}

/// What so many bytes take of a budget for batches.
pub(super) fn budget_units(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(limits::BUDGET_UNIT_BYTES)).unwrap_or(u32::MAX)
}

/// Takes a checked batch's share of the budget, and hands it to its shard.
pub(super) async fn append(
    context: &Context,
    request: Produce,
    info: BatchInfo,
    transaction: Option<TransactionBatch>,
    reply: ProduceReply,
) {
    let Produce { at, acks, timeout_ms, leader_epoch, batch } = request;
    let units = budget_units(batch.len());
    let Ok(budget) = Arc::clone(&context.produce_budget).acquire_many_owned(units).await else {
        return reply.refuse(stopping());
    };
    let deadline = clock::now() + timeout_ms.clamp(1, limits::PRODUCE_TIMEOUT_MS_MAX);
    let append = Append { at, acks, deadline, leader_epoch, info, batch, transaction, budget, reply };
    context.shards.of(at).request(Request::Append(append)).await;
}

/// Checks the batch, and compresses it anew if the topic asks for another codec.
pub(super) async fn check(context: &Context, caller: &Caller, request: &mut Produce) -> Result<BatchInfo, ApiError> {
    caller.expect_client()?;
    let (at, batch) = (request.at, &mut request.batch);
    let image = context.image_for(caller, at).await?;
    caller.expect_writable(&image, at.topic)?;
    let config = image.topic_config(at.topic);
    let mut info = check_batch(batch, &config, context.wall.time())?;
    let records = check_records(&context.compressed_checks, batch, &info, config.compaction.is_some()).await;
    records.map_err(|_| stopping())?.map_err(|e| refusal(&e))?;
    if let Some(codec) = config.compression.filter(|codec| info.header.attributes.compression() != Ok(*codec)) {
        let compressed = compress_anew(&context.compressed_checks, batch, &info, codec, &config).await;
        (*batch, info) = compressed.map_err(|_| stopping())?.map_err(|e| refusal(&e))?;
    }
    Ok(info)
}

/// Size of the largest batch to pass on. For idempotent producers the replica decides: it knows whether this is a retry of
/// a batch that it took when the topic permitted larger ones.
fn batch_bytes_max(batch: &[u8], config: &TopicConfig) -> usize {
    match Header::parse(batch) {
        Ok(header) if header.producer_id >= 0 => MAX_BATCH_BYTES_CEILING,
        _ => usize::try_from(config.max_message_bytes).unwrap_or(usize::MAX),
    }
}

/// Size, crc, counts, attributes, and times within the topic's bounds.
pub fn check_batch(batch: &[u8], config: &TopicConfig, now: WallTime) -> Result<BatchInfo, ApiError> {
    let limits = Limits::with_max_batch_bytes(batch_bytes_max(batch, config));
    let info = batch::check(batch, &limits, Origin::Client).map_err(|e| refusal(&e))?;
    check_times(&info, config, now)?;
    check_producer(&info.header)?;
    Ok(info)
}

/// A batch with a producer id has an epoch and a sequence number, and one of a transaction has all of them.
fn check_producer(header: &Header) -> Result<(), ApiError> {
    if header.attributes.is_transactional() && header.producer_id < 0 {
        let limit = "0 or more, in a batch of a transaction";
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "producer_id", header.producer_id, limit));
    }
    let numbers = [("producer_epoch", i32::from(header.producer_epoch)), ("base_sequence", header.base_sequence)];
    let missing = numbers.into_iter().find(|(_, number)| header.producer_id >= 0 && *number < 0);
    missing.map_or(Ok(()), |(field, number)| {
        Err(ApiError::bad(ErrorCode::InvalidRequest, field, number, "0 or more, in a batch with a producer id"))
    })
}

/// The newest record may not be too far ahead of the clock, nor the first one too far behind it. Records without a time
/// pass, and all do if the leader gives them their time.
fn check_times(info: &BatchInfo, config: &TopicConfig, now: WallTime) -> Result<(), ApiError> {
    if config.log_append_time {
        return Ok(());
    }
    let latest = now.latest.saturating_add_unsigned(config.timestamp_after_max_ms);
    let newest = info.header.max_timestamp;
    if newest > latest {
        let limit = format!("at most {latest}, message.timestamp.after.max.ms ahead of the broker's clock");
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "max_timestamp", newest, limit));
    }
    let earliest = now.earliest.saturating_sub_unsigned(config.timestamp_before_max_ms);
    let first = info.header.base_timestamp;
    if first < earliest && first != NO_TIMESTAMP {
        let limit = format!("at least {earliest}, message.timestamp.before.max.ms behind the broker's clock");
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "base_timestamp", first, limit));
    }
    Ok(())
}

pub(super) fn refusal(error: &BatchError) -> ApiError {
    let code = match error {
        // Clients then send fewer records at a time, which helps in both cases.
        BatchError::TooLarge { .. } | BatchError::Bomb { .. } => ErrorCode::MessageTooLarge,
        BatchError::Magic { .. }
        | BatchError::UnknownAttributes { .. }
        | BatchError::UnsupportedCompression { .. }
        | BatchError::ZstdWindow { .. }
        | BatchError::Reserved { .. } => ErrorCode::UnsupportedBatch,
        _ => ErrorCode::CorruptMessage,
    };
    let (value, limit) = error.value_and_limit();
    let field = if is_written_so(error) { RECORDS } else { "batch" };
    let refusal = ApiError::bad(code, field, value, limit);
    if code == ErrorCode::MessageTooLarge { refusal } else { ApiError { message: error.to_string(), ..refusal } }
}

/// Whether the checksum held, so that the client would send the same again.
fn is_written_so(error: &BatchError) -> bool {
    use BatchError::{Count, Decompression, Empty, Record};
    matches!(error, Count { .. } | Decompression { .. } | Empty | Record { .. })
}

/// Checks that compressed records can be decompressed: consumers cannot skip a batch that they cannot read. If the topic
/// `is_compacted`, each record needs a key. What may take long is done on another thread, as many at a time as
/// `elsewhere` has permits. Nobody else holds `batch` afterwards. A `JoinError`: the broker ends before it knows.
async fn check_records(
    elsewhere: &Semaphore,
    batch: &Bytes,
    info: &BatchInfo,
    is_compacted: bool,
) -> Result<Result<(), BatchError>, JoinError> {
    let check = if is_compacted { batch::check_keyed } else { batch::check_compressed };
    if info.header.attributes.compression() == Ok(Compression::None) {
        return Ok(if is_compacted { check(batch, &info.header, 0) } else { Ok(()) });
    }
    if batch.len() <= limits::CHECKED_IN_PLACE_BYTES_MAX {
        match check(batch, &info.header, limits::DECOMPRESSED_IN_PLACE_BYTES_MAX) {
            Err(BatchError::Bomb { .. }) => {}
            checked => return Ok(checked),
        }
    }
    let _permit = elsewhere.acquire().await;
    let (batch, header) = (batch.clone(), info.header);
    machine::blocking(move || check(&batch, &header, limits::DECOMPRESSED_BYTES_MAX)).await
}

/// Compresses the records of a checked batch by another codec. Small ones that were not compressed take less time than
/// another thread would.
async fn compress_anew(
    elsewhere: &Semaphore,
    batch: &Bytes,
    info: &BatchInfo,
    codec: Compression,
    config: &TopicConfig,
) -> Result<Result<(Bytes, BatchInfo), BatchError>, JoinError> {
    let limits = Limits {
        max_decompressed_bytes: limits::RECOMPRESSED_BYTES_MAX,
        ..Limits::with_max_batch_bytes(batch_bytes_max(batch, config))
    };
    let is_plain = info.header.attributes.compression() == Ok(Compression::None);
    if is_plain && batch.len() <= limits::COMPRESSED_IN_PLACE_BYTES_MAX {
        return Ok(batch::recompress(batch, codec, &limits));
    }
    let _permit = elsewhere.acquire().await;
    let batch = batch.clone();
    machine::blocking(move || batch::recompress(&batch, codec, &limits)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::BatchBuilder;
    use protocol::metadata::image::MetadataImage;

    fn config() -> TopicConfig {
        MetadataImage::default().topic_config(protocol::ids::TopicId::default())
    }

    fn batch(bytes: usize, timestamp: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(timestamp, None, Some(&vec![7; bytes]), &[]).expect("a legal record");
        builder.build().expect("a legal batch").to_vec()
    }

    #[test]
    fn a_good_batch_passes_and_a_flipped_bit_does_not() {
        let mut good = batch(100, 5);
        assert!(check_batch(&good, &config(), WallTime::exactly(0)).is_ok());
        good[80] ^= 4;
        let error = check_batch(&good, &config(), WallTime::exactly(0)).expect_err("the crc does not hold");
        assert_eq!((error.code, error.field.as_str()), (ErrorCode::CorruptMessage, "batch"));
        assert!(!error.value.is_empty() && !error.limit.is_empty());
    }

    #[test]
    fn an_oversize_batch_names_size_and_limit() {
        let config = TopicConfig { max_message_bytes: 2_000, ..config() };
        let error =
            check_batch(&batch(3_000, 5), &config, WallTime::exactly(0)).expect_err("larger than the topic takes");
        assert_eq!((error.code, error.limit.as_str()), (ErrorCode::MessageTooLarge, "2000 bytes"));
        let mut numbered = batch(3_000, 5);
        batch::set_producer(&mut numbered, 7, 0, 0);
        assert!(check_batch(&numbered, &config, WallTime::exactly(0)).is_ok(), "its replica decides");
    }

    #[test]
    fn a_batch_with_a_producer_id_needs_an_epoch_and_a_sequence_number() {
        let mut numbered = batch(100, 5);
        let mut field_refused = |from: usize, bytes: &[u8]| {
            numbered[from..from + bytes.len()].copy_from_slice(bytes);
            let crc = crc32c::crc32c(&numbered[Header::CRC_FROM..]);
            numbered[17..21].copy_from_slice(&crc.to_be_bytes());
            check_batch(&numbered, &config(), WallTime::exactly(0)).err().map(|error| error.field)
        };
        assert_eq!(field_refused(43, &7_i64.to_be_bytes()).as_deref(), Some("producer_epoch"));
        assert_eq!(field_refused(51, &0_i16.to_be_bytes()).as_deref(), Some("base_sequence"));
        assert_eq!(field_refused(53, &0_i32.to_be_bytes()), None);
    }

    #[test]
    fn records_that_no_consumer_could_read_are_refused() {
        let mut broken = batch(100, 5);
        // The first record's length, under a checksum that covers it.
        broken[61] ^= 2;
        let Err(BatchError::Crc { computed, .. }) = batch::check(&broken, &Limits::default(), Origin::Client) else {
            panic!("the checksum covers the records")
        };
        broken[17..21].copy_from_slice(&computed.to_be_bytes());
        let error = check_batch(&broken, &config(), WallTime::exactly(0)).expect_err("no consumer could read it");
        assert_eq!((error.code, error.value.as_str()), (ErrorCode::CorruptMessage, "record 0"));
        assert_eq!(error.field, RECORDS);
        assert!(!error.limit.is_empty(), "{error:?}");
        let window = refusal(&BatchError::ZstdWindow { window: 1 << 28, limit: 1 << 27 });
        assert_eq!((window.code, window.limit.as_str()), (ErrorCode::UnsupportedBatch, "134217728 bytes"));
    }

    #[test]
    fn a_record_out_of_the_time_bounds_is_refused_and_one_without_a_time_is_not() {
        let now = 1_800_000_000_000;
        let checked = |timestamp, config: &TopicConfig, clock| check_batch(&batch(10, timestamp), config, clock);
        let refused = |timestamp, config: &TopicConfig| {
            let error = checked(timestamp, config, WallTime::exactly(now)).err()?;
            Some((error.field, error.value))
        };
        let hour = 3_600_000;
        assert_eq!(refused(now + hour, &config()), None);
        assert_eq!(
            refused(now + hour + 1, &config()),
            Some(("max_timestamp".to_owned(), (now + hour + 1).to_string()))
        );
        assert_eq!(refused(0, &config()), None, "by default any record may be old");
        let narrow = TopicConfig { timestamp_before_max_ms: 1_000, ..config() };
        assert_eq!(refused(now - 1_000, &narrow), None);
        assert_eq!(refused(now - 1_001, &narrow), Some(("base_timestamp".to_owned(), (now - 1_001).to_string())));
        assert_eq!(refused(-1, &narrow), None);
        let appended = TopicConfig { log_append_time: true, ..narrow };
        assert_eq!((refused(5, &appended), refused(now + 2 * hour, &appended)), (None, None));
    }

    #[test]
    fn a_record_whose_time_is_right_by_one_of_two_clocks_is_accepted() {
        let (now, two_hours) = (1_800_000_000_000, 7_200_000);
        let doubted = WallTime { ms: now - two_hours, earliest: now - two_hours, latest: now };
        assert!(check_batch(&batch(10, now), &config(), doubted).is_ok());
        assert!(check_batch(&batch(10, now), &config(), WallTime::exactly(now - two_hours)).is_err());
    }

    fn compressed(value: &[u8]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        builder.push(1, None, Some(value), &[]).expect("a legal record");
        builder.build().expect("a legal batch")
    }

    async fn checked(batch: Vec<u8>) -> Result<(), BatchError> {
        let batch = Bytes::from(batch);
        let info = batch::check(&batch, &Limits::default(), Origin::Client).expect("its head is right");
        let checked = check_records(&Semaphore::new(1), &batch, &info, false).await.expect("nothing ends here");
        assert!(batch.try_into_mut().is_ok(), "the leader stamps it in place");
        checked
    }

    #[tokio::test]
    async fn a_compacted_topic_takes_only_records_with_keys() {
        for codec in [Compression::None, Compression::Zstd] {
            for keys in [&[Some(&b"a"[..]), Some(&b""[..])][..], &[Some(&b"a"[..]), None]] {
                let mut builder = BatchBuilder::new(codec);
                keys.iter().for_each(|key| builder.push(1, *key, None, &[]).expect("a legal record"));
                let batch = Bytes::from(builder.build().expect("a legal batch"));
                let info = batch::check(&batch, &Limits::default(), Origin::Client).expect("its head is right");
                let elsewhere = Semaphore::new(1);
                let checked = |is_compacted| check_records(&elsewhere, &batch, &info, is_compacted);
                assert_eq!(checked(false).await.expect("nothing ends here"), Ok(()));
                let refused = checked(true).await.expect("nothing ends here").err().map(|error| refusal(&error));
                let refused = refused.map(|error| (error.code, error.field, error.value));
                let expected = (ErrorCode::CorruptMessage, RECORDS.to_owned(), "record 1".to_owned());
                assert_eq!(refused, keys.contains(&None).then_some(expected), "Kafka's clients get INVALID_RECORD");
            }
        }
    }

    #[tokio::test]
    async fn batches_are_compressed_by_the_codec_of_their_topic() {
        for bytes in [100, 100_000] {
            let sent = Bytes::from(batch(bytes, 5));
            let info = check_batch(&sent, &config(), WallTime::exactly(0)).expect("a good batch");
            let wanted = Compression::Zstd;
            let compressed = compress_anew(&Semaphore::new(1), &sent, &info, wanted, &config()).await;
            let (batch, info) = compressed.expect("nothing ends here").expect("it fits");
            assert_eq!(check_batch(&batch, &config(), WallTime::exactly(0)), Ok(info));
            assert_eq!(info.header.attributes.compression(), Ok(wanted), "{bytes} bytes");
        }
    }

    #[tokio::test]
    async fn small_batches_large_ones_and_small_ones_that_become_large_are_checked() {
        let digits = |n: u32| n.wrapping_mul(2_654_435_761).to_string();
        let large = (0..20_000).map(digits).collect::<String>();
        for value in [&[7; 100][..], &[7; 2 * limits::DECOMPRESSED_IN_PLACE_BYTES_MAX], large.as_bytes()] {
            let mut batch = compressed(value);
            assert_eq!(batch.len() > limits::CHECKED_IN_PLACE_BYTES_MAX, value == large.as_bytes());
            assert_eq!(checked(batch.clone()).await, Ok(()));
            let end = batch.len() - 1;
            batch[Header::LEN + 8..end].fill(0xff);
            if let Err(BatchError::Crc { computed, .. }) = batch::check(&batch, &Limits::default(), Origin::Client) {
                batch[17..21].copy_from_slice(&computed.to_be_bytes());
            }
            assert!(matches!(checked(batch).await, Err(BatchError::Decompression { .. })), "{} bytes", value.len());
        }
    }
}
