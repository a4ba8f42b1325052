//! Produce: validates and prepares a batch as far as that needs no replica state, then passes it to the shard that owns
//! the partition.

mod configs;
mod records;
pub mod schema_ids;

use bytes::Bytes;
use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::batch::{self, BatchError, BatchInfo, Compression, Header, Limits, Origin};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::configs::TopicConfig;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::JoinError;
use transport::{clock, machine};

use crate::context::stopping;
use crate::{Caller, Context, limits};
use broker_engine::mailbox::message::{Append, Refusal, Request};
use broker_replica::transactions::TransactionBatch;

pub use broker_engine::mailbox::message::{ProduceReplies, ProduceReply, Produced};
pub use broker_replica::input::Acks;

/// The field that an error names if a batch's checksum is valid but its records are malformed.
pub const RECORDS: &str = "records";

/// A request to write one batch.
#[derive(Debug)]
pub struct Produce {
    /// The partition to write to.
    pub at: TopicPartition,
    /// When to answer.
    pub acks: Acks,
    /// How long to wait for the replicas.
    pub timeout_ms: Millis,
    /// The leader epoch that the client expects. None accepts any.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Whether the request has the topic's id, and not its name.
    pub is_by_id: bool,
    /// The batch. The leader writes offset and epoch into it, without a copy if nobody else holds its memory.
    pub batch: Bytes,
}

/// What [`check`] has found out about a batch that goes on to its shard.
#[derive(Debug)]
pub(crate) struct Examined {
    pub(crate) info: BatchInfo,
    /// See [`Append::objection`].
    objection: Option<Box<Refusal>>,
}

impl Examined {
    /// A batch that keeps all rules.
    pub(crate) fn sound(info: BatchInfo) -> Self {
        Self { info, objection: None }
    }

    /// A batch that breaks a rule which changes with time, configs or the log. An idempotent producer's earlier attempt may have kept
    /// the rule and be stored, which only the replica knows.
    fn breaking_rule(info: BatchInfo, refusal: Refusal) -> Result<Self, Refusal> {
        if info.header.producer_id < 0 { Err(refusal) } else { Ok(Self { info, objection: Some(Box::new(refusal)) }) }
    }
}

/// Checks a batch and hands it to its shard, which answers. Waits for the shard's queue and for the budget, so that the
/// connection waits too. Batches of transactions are refused: see [`crate::transactions::produce`].
pub async fn produce(context: &Context, caller: &Caller, mut request: Produce, reply: ProduceReply) {
    match check(context, caller, &mut request).await {
        Ok(examined) if examined.info.header.attributes.is_transactional() => {
            let limit = "one that belongs to no transaction, in a request without a transactional id";
            reply.refuse(ApiError::bad(ErrorCode::UnsupportedBatch, "batch", "a transactional one", limit));
        }
        Ok(examined) => append(context, request, examined, None, reply).await,
        Err(error) => reply.refuse(error),
    }
}

/// Writes a batch of the broker's own, and waits for the outcome.
pub(crate) async fn produce_own(context: &Context, request: Produce) -> Result<Produced, ApiError> {
    let (reply, answered) = ProduceReply::single();
    produce(context, &Caller::own(), request, reply).await;
    answered.await.map_err(|_| ApiError::new(ErrorCode::OutcomeUnknown, "the partition was closed before it answered"))
}

/// Converts a size in bytes into units of the produce budget.
pub(crate) fn budget_units(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(limits::BUDGET_UNIT_BYTES)).unwrap_or(u32::MAX)
}

/// Takes a checked batch's share of the budget, and hands it to its shard.
pub(crate) async fn append(
    context: &Context,
    request: Produce,
    examined: Examined,
    transaction: Option<TransactionBatch>,
    reply: ProduceReply,
) {
    let Produce { at, acks, timeout_ms, leader_epoch, is_by_id, batch } = request;
    let Examined { info, objection } = examined;
    // A batch that is larger than the budget takes all of it.
    let units = budget_units(
        batch.len().min(transport::memory::share(limits::PRODUCE_BUDGET_BYTES) - limits::BUDGET_UNIT_BYTES),
    );
    let Ok(budget) = Arc::clone(&context.produce_budget).acquire_many_owned(units).await else {
        return reply.refuse(stopping());
    };
    let deadline = clock::now() + timeout_ms.clamp(1, broker_engine::limits::PRODUCE_TIMEOUT_MS_MAX);
    let append =
        Append { at, acks, deadline, leader_epoch, is_by_id, info, batch, transaction, objection, budget, reply };
    context.shards.of(at).request(Request::Append(append)).await;
}

/// Checks the batch, corrects its header, and compresses it anew if the topic asks for another codec.
pub(crate) async fn check(context: &Context, caller: &Caller, request: &mut Produce) -> Result<Examined, Refusal> {
    caller.expect_client()?;
    let (at, batch) = (request.at, &mut request.batch);
    let image = context.image_for(caller, at).await?;
    caller.expect_writable(&image, at.topic)?;
    let config = configs::topic_config(&image, at.topic);
    let mut info = check_batch(batch, &config)?;
    let checked =
        records::check(&context.compressed_checks, (&mut *batch, &mut info), &config, context.wall.time()).await;
    match checked {
        Err(refused) if !refused.records.is_empty() => return Examined::breaking_rule(info, refused),
        other => other?,
    }
    if let Some(codec) = config.compression.filter(|codec| info.header.attributes.compression() != Ok(*codec)) {
        let compressed = compress_anew(&context.compressed_checks, batch, &info, codec, &config).await;
        match compressed.map_err(|_| stopping())? {
            Ok(compressed) => (*batch, info) = compressed,
            Err(error) => return Examined::breaking_rule(info, refusal(&error).into()),
        }
    }
    if configs::is_schema_topic(&image, at.topic) {
        match schema_ids::admit(context, &image, at, batch.clone()).await {
            Err(error) if error.code == ErrorCode::UnsupportedBatch => {
                return Examined::breaking_rule(info, error.into());
            }
            other => other?,
        }
    }
    Ok(Examined::sound(info))
}

/// Size of the largest batch to pass on. For idempotent producers the replica decides: it knows whether this is a retry of
/// a batch that it took when the topic permitted larger ones.
fn batch_bytes_max(batch: &[u8], config: &TopicConfig) -> usize {
    match Header::parse(batch) {
        Ok(header) if header.producer_id >= 0 => MAX_BATCH_BYTES_CEILING,
        _ => usize::try_from(config.max_message_bytes).unwrap_or(usize::MAX),
    }
}

/// The limits for a batch that is fully decompressed and then recompressed.
pub(crate) fn repacking_limits(batch: &[u8], config: &TopicConfig) -> Limits {
    Limits {
        max_decompressed_bytes: limits::RECOMPRESSED_BYTES_MAX,
        ..Limits::with_max_batch_bytes(batch_bytes_max(batch, config))
    }
}

/// Checks the size, the checksum and the header of a batch, but not its records.
pub fn check_batch(batch: &[u8], config: &TopicConfig) -> Result<BatchInfo, ApiError> {
    let limits = Limits::with_max_batch_bytes(batch_bytes_max(batch, config));
    let info = batch::check_parts([batch, &[]], &limits, Origin::Client).map_err(|e| refusal(&e))?;
    check_producer(&info.header)?;
    Ok(info)
}

/// Checks that a batch with a producer id also has an epoch and a sequence number, and that a transactional batch has
/// all three.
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

pub(crate) fn refusal(error: &BatchError) -> ApiError {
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

/// Whether the producer built the batch wrongly: the checksum was valid, so a retry would send the same bytes.
fn is_written_so(error: &BatchError) -> bool {
    use BatchError::{Count, Decompression, Empty, Record};
    matches!(error, Count { .. } | Decompression { .. } | Empty | Record { .. })
}

/// Recompresses a checked batch with another codec. Small uncompressed batches are done inline, which is faster than
/// handing them to another thread.
async fn compress_anew(
    elsewhere: &Semaphore,
    batch: &Bytes,
    info: &BatchInfo,
    codec: Compression,
    config: &TopicConfig,
) -> Result<Result<(Bytes, BatchInfo), BatchError>, JoinError> {
    let limits = repacking_limits(batch, config);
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
    use broker_engine::testing::{at, image};
    use protocol::batch::{BatchBuilder, Violation};
    use protocol::metadata::image::MetadataImage;
    use protocol::metadata::record::ConfigResource;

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
        assert!(check_batch(&good, &config()).is_ok());
        good[80] ^= 4;
        let error = check_batch(&good, &config()).expect_err("the crc does not hold");
        assert_eq!((error.code, error.field.as_str()), (ErrorCode::CorruptMessage, "batch"));
        assert!(!error.value.is_empty() && !error.limit.is_empty());
    }

    #[test]
    fn an_oversize_batch_names_size_and_limit() {
        let config = TopicConfig { max_message_bytes: 2_000, ..config() };
        let error = check_batch(&batch(3_000, 5), &config).expect_err("larger than the topic takes");
        assert_eq!((error.code, error.limit.as_str()), (ErrorCode::MessageTooLarge, "2000 bytes"));
        let mut numbered = batch(3_000, 5);
        batch::set_producer(&mut numbered, 7, 0, 0);
        assert!(check_batch(&numbered, &config).is_ok(), "its replica decides");
    }

    #[tokio::test]
    async fn only_the_replica_refuses_an_idempotent_batch_for_a_rule_that_can_change() {
        for (key, value, violation) in [
            ("cleanup.policy", "compact", Violation::NoKey),
            ("message.timestamp.before.max.ms", "1000", Violation::TooEarly(5)),
        ] {
            let ((context, mut queues), at) = (crate::testing::context(), at(10, 0));
            let changes = [(key.to_owned(), Some(value.to_owned()))].into();
            context.images.publish(Arc::new(image().with_configs(ConfigResource::Topic(at.topic), &changes)));
            let request = |batch: Vec<u8>| Produce {
                at,
                acks: Acks::All,
                timeout_ms: 1,
                leader_epoch: None,
                is_by_id: false,
                batch: batch.into(),
            };

            let (reply, mut answered) = ProduceReply::single();
            produce(&context, &Caller::client(), request(batch(100, 5)), reply).await;
            assert!(answered.try_recv().expect("it cannot be a retry").base_offset.is_err());

            let mut numbered = batch(100, 5);
            batch::set_producer(&mut numbered, 7, 0, 0);
            produce(&context, &Caller::client(), request(numbered), ProduceReply::single().0).await;
            let Ok(Request::Append(append)) = queues.requests.try_recv() else { panic!("{key}: no shard was asked") };
            assert_eq!(append.objection.map(|refused| refused.records), Some(vec![(0, violation)]));
        }
    }

    #[test]
    fn a_batch_with_a_producer_id_needs_an_epoch_and_a_sequence_number() {
        let mut numbered = batch(100, 5);
        let mut field_refused = |from: usize, bytes: &[u8]| {
            numbered[from..from + bytes.len()].copy_from_slice(bytes);
            let crc = crc32c::crc32c(&numbered[Header::CRC_FROM..]);
            numbered[17..21].copy_from_slice(&crc.to_be_bytes());
            check_batch(&numbered, &config()).err().map(|error| error.field)
        };
        assert_eq!(field_refused(43, &7_i64.to_be_bytes()).as_deref(), Some("producer_epoch"));
        assert_eq!(field_refused(51, &0_i16.to_be_bytes()).as_deref(), Some("base_sequence"));
        assert_eq!(field_refused(53, &0_i32.to_be_bytes()), None);
    }

    #[test]
    fn no_topic_takes_a_batch_above_what_brokers_can_carry() {
        let config = TopicConfig { max_message_bytes: i32::MAX.cast_unsigned(), ..config() };
        let error = check_batch(&vec![0; MAX_BATCH_BYTES_CEILING + 1], &config).expect_err("it is too large");
        assert_eq!((error.code, error.limit.as_str()), (ErrorCode::MessageTooLarge, "104857600 bytes"));
    }

    #[test]
    fn a_zstd_window_that_consumers_lack_is_refused_for_good() {
        let window = refusal(&BatchError::ZstdWindow { window: 1 << 28, limit: 1 << 27 });
        assert_eq!((window.code, window.limit.as_str()), (ErrorCode::UnsupportedBatch, "134217728 bytes"));
    }

    #[tokio::test]
    async fn batches_are_compressed_by_the_codec_of_their_topic() {
        for bytes in [100, 100_000] {
            let sent = Bytes::from(batch(bytes, 5));
            let info = check_batch(&sent, &config()).expect("a good batch");
            let wanted = Compression::Zstd;
            let compressed = compress_anew(&Semaphore::new(1), &sent, &info, wanted, &config()).await;
            let (batch, info) = compressed.expect("nothing ends here").expect("it fits");
            assert_eq!(check_batch(&batch, &config()), Ok(info));
            assert_eq!(info.header.attributes.compression(), Ok(wanted), "{bytes} bytes");
        }
    }
}
