//! Keeps a schema registry from giving out ids again that its topic has lost. `schema_scan` decides; this reads the log and appends.
//!
//! Invariant: after a restore, a failover or an unclean election, a topic in `schema.topic` takes no record of a client until a skip
//! record with a much higher id is committed in it. The skip record is the only state: every leader looks for it in its log, so it does
//! not matter where a crash interrupts this.

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, LeaderEpoch, TopicPartition};
use protocol::limits::SCHEMA_TOPICS_MAX;
use protocol::metadata::image::MetadataImage;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use transport::{clock, machine};

use crate::context::{Scans, stopping};
use crate::fetch::{Fetch, FetchPartition, fetch};
use crate::limits::{SCHEMA_CONTEXTS_MAX, SCHEMA_SKIP_MS, SCHEMA_SKIP_RETRY_MS};
use crate::produce::{self, Acks, Examined, Produce, ProduceReply};
use crate::schema_scan::{self, Scan, Term};
use crate::{Caller, Context};
use broker_coordinators::limits::READ_BYTES;
use broker_engine::mailbox::message::{ListOffset, Request};
use broker_engine::mailbox::room::Exceeding;
use broker_engine::partition::OffsetQuestion;
use broker_replica::foreign::write_refusal;
use broker_replica::read::FetchQuery;

/// Skips ids as soon as this broker can, because a registry chooses an id before it writes.
pub async fn watch(me: BrokerId, context: Context, stop: CancellationToken) {
    join_all((0..SCHEMA_TOPICS_MAX).map(|place| watch_topic(me, &context, &stop, place))).await;
}

/// Watches whichever topic has this place in the list, so that no registry waits for another.
async fn watch_topic(me: BrokerId, context: &Context, stop: &CancellationToken, place: usize) {
    let mut applied = context.images.subscribe();
    loop {
        let image = context.images.load();
        let term = image.schema_topics().nth(place).and_then(|topic| Term::of(&image, topic));
        let term = term.filter(|term| term.leader == me && term.may_have_lost());
        let outcome = match term {
            Some(term) => settle_all(context, &image, term).await,
            None => Ok(()),
        };
        drop(image);
        let must_retry = outcome.is_err_and(|error| error.code != ErrorCode::ReadOnlyMirror);
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            changed = applied.changed() => if changed.is_err() { return },
            () = sleep(Duration::from_millis(SCHEMA_SKIP_RETRY_MS)), if must_retry => {}
        }
    }
}

/// Settles each context that the log shows.
async fn settle_all(context: &Context, image: &MetadataImage, term: Term) -> Result<(), ApiError> {
    for prefix in settle(context, image, (term, ""), false).await?.contexts {
        settle(context, image, (term, &prefix), false).await?;
    }
    Ok(())
}

/// Holds a checked batch for a topic in `schema.topic` until ids are skipped, and refuses it if it has one of them, or one that the
/// next skip would not cover.
pub(crate) fn admit<'a>(
    context: &'a Context,
    image: &'a MetadataImage,
    at: TopicPartition,
    batch: Bytes,
) -> BoxFuture<'a, Result<(), ApiError>> {
    // Boxed, so that it is compiled once, and writes to other topics need no memory for it.
    Box::pin(admit_unboxed(context, image, at, batch))
}

async fn admit_unboxed(
    context: &Context,
    image: &MetadataImage,
    at: TopicPartition,
    batch: Bytes,
) -> Result<(), ApiError> {
    let term = image.topics.get(at.topic).and_then(|topic| Term::of(image, topic));
    let Some(term) = term.filter(|term| term.at == at) else { return Ok(()) };
    if term.may_have_lost() {
        refuse_skipped(context, image, term, batch.clone()).await?;
    }
    let now_ms = context.wall.time().ms;
    for (prefix, id) in decode(context, move || schema_scan::high_ids(&batch, now_ms)).await?? {
        let read_all = async {
            let mut known = context.schema_ids.lock(image, at.topic).await;
            let scan = scan_of(&mut known, term.after_next_loss(), &prefix);
            // Further records only raise the limit.
            if scan.check_covered(id, now_ms).is_err() {
                scan.covered_at_ms = now_ms;
                read_on(context, scan).await?;
            }
            Ok(scan.clone())
        };
        while_writable(context, image, term, read_all).await?.check_covered(id, now_ms)?;
    }
    Ok(())
}

async fn refuse_skipped(context: &Context, image: &MetadataImage, term: Term, batch: Bytes) -> Result<(), ApiError> {
    let mut scan = settle(context, image, (term, ""), false).await?;
    if scan.is_of_others() {
        return Ok(());
    }
    let copy = batch.clone();
    let (is_registry, prefixes) =
        decode(context, move || (schema_scan::is_of_registry(&copy), schema_scan::prefixes(&copy))).await?;
    // A topic that has lost all its records shows its format only now, and so does a context that it exists.
    if scan.is_undecided() && is_registry {
        scan = settle(context, image, (term, ""), true).await?;
    }
    let mut scans = vec![scan];
    for prefix in prefixes? {
        scans.push(settle(context, image, (term, &prefix), true).await?);
    }
    scans.retain(|scan| scan.is_wary(clock::now()));
    decode(context, move || scans.iter().try_for_each(|scan| scan.judge(&batch))).await?
}

/// Looks into a client's batch off the shard threads.
async fn decode<T: Send + 'static>(
    context: &Context,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let _permit = context.compressed_checks.acquire().await;
    machine::blocking(work).await.map_err(|_| stopping())
}

/// Returns once the log has its skip record, or needs none.
async fn settle(
    context: &Context,
    image: &MetadataImage,
    (term, prefix): (Term, &str),
    is_registry: bool,
) -> Result<Scan, ApiError> {
    while_writable(context, image, term, skip(context, image, (term, prefix), is_registry)).await
}

/// Works on the log for a limited time. Producers retry after every error, except at a mirror.
async fn while_writable(
    context: &Context,
    image: &MetadataImage,
    term: Term,
    work: impl Future<Output = Result<Scan, ApiError>>,
) -> Result<Scan, ApiError> {
    let link = image.links.of_topic(term.at.topic);
    let closure = link
        .and_then(|link| write_refusal(link.writing(context.lease.topic_permit(link.id, term.at.topic), clock::now())));
    if let Some((link, code)) = link.zip(closure) {
        let (topic, state) = (name_of(image, term), link.state.name());
        let text = format!("topic {topic} belongs to link {}, which is {state} and takes no writes now", link.name);
        return Err(ApiError::new(code, text));
    }
    let skipped = timeout(Duration::from_millis(SCHEMA_SKIP_MS), work).await;
    let late = |_| Err(ApiError::new(ErrorCode::Timeout, format!("that takes more than {SCHEMA_SKIP_MS} ms")));
    skipped.unwrap_or_else(late).map_err(|error| {
        let code = match error.code {
            ErrorCode::NotLeader | ErrorCode::NotEnoughReplicas | ErrorCode::TopicRestoring => error.code,
            _ => ErrorCode::LeaderNotAvailable,
        };
        let topic = name_of(image, term);
        ApiError::new(code, format!("topic {topic} takes writes once lost schema ids are skipped: {}", error.message))
    })
}

fn name_of(image: &MetadataImage, term: Term) -> &str {
    &image.topics.get(term.at.topic).expect("the term is from this image").name
}

/// Each context has two scans: up to the skip record since the last loss, and of the whole log.
fn scan_of<'a>(known: &'a mut Scans, term: Term, prefix: &str) -> &'a mut Scan {
    let key = (term == term.after_next_loss(), prefix.to_owned());
    known.retain(|(is_whole, _), scan| *is_whole != key.0 || scan.term == term);
    if known.len() > 2 * SCHEMA_CONTEXTS_MAX && !known.contains_key(&key) {
        known.pop_last();
    }
    known.entry(key).or_insert_with(|| Scan::new(term, prefix))
}

async fn skip(
    context: &Context,
    image: &MetadataImage,
    (term, prefix): (Term, &str),
    is_registry: bool,
) -> Result<Scan, ApiError> {
    let mut known = context.schema_ids.lock(image, term.at.topic).await;
    let scan = scan_of(&mut known, term, prefix);
    read_on(context, scan).await?;
    if !scan.needs_skip_record(is_registry) {
        return Ok(scan.clone());
    }
    let (topic, now_ms) = (name_of(image, term), context.wall.time().ms);
    let Some(id) = scan.next_id(now_ms) else {
        tracing::error!(topic, "schema ids are too close to 2^31 to skip any, so new ones are refused");
        scan.give_up();
        return Ok(scan.clone());
    };
    let batch = schema_scan::skip_record(prefix, id, now_ms).map_err(|error| produce::refusal(&error))?;
    let info = produce::check_batch(&batch, &image.topic_config(term.at.topic))?;
    let (at, leader_epoch) = (term.at, Some(term.epoch));
    let request = Produce { at, acks: Acks::All, timeout_ms: SCHEMA_SKIP_MS, leader_epoch, is_by_id: false, batch };
    let (reply, answered) = ProduceReply::single();
    produce::append(context, request, Examined::sound(info), None, reply).await;
    answered.await.map_err(|_| stopping())?.base_offset?;
    tracing::info!(topic, id, "schemas may have been lost, so a skip record skips the ids up to this one");
    read_on(context, scan).await?;
    Ok(scan.clone())
}

/// Reads up to the high watermark, or until the rest does not matter. What was read counts even if this is cancelled.
async fn read_on(context: &Context, scan: &mut Scan) -> Result<(), ApiError> {
    if scan.is_done() {
        return Ok(());
    }
    let Term { at, epoch, .. } = scan.term;
    scan.next = scan.next.max(offset(context, at, epoch, OffsetQuestion::Earliest).await?);
    let end = offset(context, at, epoch, OffsetQuestion::Latest).await?;
    while scan.next < end && !scan.is_done() {
        let (batches, before) = (read(context, at, epoch, scan.next).await?, scan.clone());
        *scan = machine::blocking(move || before.after(&batches)).await.map_err(|_| stopping())??;
        let (time, gaps) = context.wall.time_for_expiry(&context.images.load());
        scan.begin_refusal(time, &gaps, clock::now());
    }
    Ok(())
}

async fn read(context: &Context, at: TopicPartition, epoch: LeaderEpoch, offset: u64) -> Result<Bytes, ApiError> {
    let (leader_epoch, max_bytes) = (Some(epoch), READ_BYTES);
    let query = FetchQuery { offset, leader_epoch, last_fetched_epoch: None, from_replica: false, stable_only: false };
    let partitions = vec![Ok(FetchPartition { at, query, max_bytes })];
    let request = Fetch { max_wait_ms: 0, min_bytes: 0, max_bytes, exceeding: Exceeding::First, partitions };
    let mut fetched = fetch(context, &Caller::own(), request).await?;
    fetched.partitions.pop().expect("each partition has its answer").outcome.map(|batches| batches.bytes)
}

async fn offset(
    context: &Context,
    at: TopicPartition,
    epoch: LeaderEpoch,
    question: OffsetQuestion,
) -> Result<u64, ApiError> {
    let (reply, answer) = oneshot::channel();
    let list = ListOffset { at, question, leader_epoch: Some(epoch), has_time: false, reply };
    context.shards.of(at).request(Request::ListOffset(list)).await;
    let found = answer.await.map_err(|_| stopping())?.outcome?;
    found.map(|found| found.offset).ok_or_else(|| ApiError::new(ErrorCode::OffsetNotAvailable, "its end is not known"))
}
