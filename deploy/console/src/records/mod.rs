//! The routes of the record browser. Each request is one step that is bounded in time and bytes, and only a few run at once. So a
//! search of any length is a series of requests, and ends when the page stops asking.

mod cursor;
mod download;
mod preview;
mod reader;
mod search;
mod seen;
mod tail;
#[cfg(test)]
mod tests;
mod window;

use crate::error::{Answer, ApiError, Kind};
use crate::extract::{Body, Query};
use crate::limits::{DOWNLOADS_MAX, PAGE_RECORDS, PAGE_RECORDS_MAX, READ_TURN_WAIT, READS_MAX};
use crate::limits::{SEARCH_TEXT_BYTES_MAX, STEP_TIME, TAIL_TIME};
use crate::state::Console;
use crate::user::User;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client_core::{ConsumerRecord, Start};
use cursor::{Cursor, Order};
use download::Held;
use preview::{DETAILED, Identified, RecordView, identity};
use reader::Reader;
use seen::Seen;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tail::Positions;
use tokio::sync::{Semaphore, SemaphorePermit};
use uuid::Uuid;

/// Both limit the memory of the process, so they belong to the process.
static READS: Semaphore = Semaphore::const_new(READS_MAX);
static DOWNLOADS: Semaphore = Semaphore::const_new(DOWNLOADS_MAX);

/// The POSTs only read: a cursor does not fit into a URL.
pub(crate) fn routes() -> Router<Console> {
    Router::new()
        .route("/api/records", post(page))
        .route("/api/records/tail", post(tail))
        .route("/api/record", get(one))
        .route("/api/record/download", get(download))
}

async fn turn(turns: &'static Semaphore, what: &str) -> Result<SemaphorePermit<'static>, ApiError> {
    let permit = tokio::time::timeout(READ_TURN_WAIT, turns.acquire()).await.ok().and_then(Result::ok);
    permit.ok_or_else(|| ApiError::new(Kind::Busy, format!("the console is busy with other {what}; try again")))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Listing {
    topic: String,
    partition: Option<u32>,
    from: Option<String>,
    search: Option<String>,
    committed_only: Option<bool>,
    limit: Option<usize>,
    cursor: Option<String>,
}

impl Listing {
    fn limit(&self) -> Result<usize, ApiError> {
        match self.limit.unwrap_or(PAGE_RECORDS) {
            limit @ 1..=PAGE_RECORDS_MAX => Ok(limit),
            limit => Err(ApiError::invalid("limit", limit, format!("1 to {PAGE_RECORDS_MAX}"))),
        }
    }

    fn start(&self) -> Result<Start, ApiError> {
        let text = self.from.as_deref().map(str::trim).filter(|text| !text.is_empty()).unwrap_or("latest");
        let invalid = |allowed: String| ApiError::invalid("from", text, allowed.trim_start_matches("allowed: "));
        client_cli::changes::start(text).map_err(invalid)
    }

    async fn reader(&self, user: &User) -> Result<Reader, ApiError> {
        let search = self.search.as_deref().unwrap_or_default();
        if search.len() > SEARCH_TEXT_BYTES_MAX {
            let (length, limit) = (format!("{} bytes long", search.len()), format!("{SEARCH_TEXT_BYTES_MAX} bytes"));
            return Err(ApiError::invalid("search", length, limit));
        }
        let reader = Reader::open(user.admin(), &self.topic, self.partition).await?;
        Ok(reader.filtered(search, self.committed_only.unwrap_or(false)))
    }

    /// What the cursor says, if there is one; the reader gets what was seen. Offsets mean nothing in another topic of the same name.
    fn resumed<T: DeserializeOwned>(&self, reader: &mut Reader) -> Result<Option<T>, ApiError> {
        let Some(text) = &self.cursor else { return Ok(None) };
        match STANDARD.decode(text).ok().and_then(|bytes| postcard::from_bytes::<(Uuid, Seen, T)>(&bytes).ok()) {
            Some((id, seen, state)) if id == reader.topic_id => {
                reader.seen = seen;
                Ok(Some(state))
            }
            Some(_) => Err(ApiError::new(Kind::Refused, format!("topic {} was deleted and created again", self.topic))),
            None => Err(ApiError::invalid("cursor", "unreadable", "the cursor of the last answer")),
        }
    }
}

fn cursor_text(reader: &Reader, state: &impl Serialize) -> String {
    STANDARD.encode(
        postcard::to_vec(&(reader.topic_id, &reader.seen, state)).expect("a cursor consists of numbers and maps"),
    )
}

#[derive(Debug, Serialize)]
struct Page {
    records: Vec<Identified>,
    cursor: Option<String>,
    offsets_done: u64,
    offsets_total: u64,
    bytes_read: u64,
    problems: BTreeSet<String>,
}

async fn page(user: User, Body(listing): Body<Listing>) -> Answer<Page> {
    let (limit, start) = (listing.limit()?, listing.start()?);
    let mut reader = listing.reader(&user).await?;
    let mut cursor = match listing.resumed(&mut reader)? {
        Some(cursor) => cursor,
        None => reader.begin(start, limit).await?,
    };
    let _turn = turn(&READS, "reads").await?;
    let records = reader.read(&mut cursor, limit, STEP_TIME).await?;
    if let Some(partition) = reader.truncated(cursor.is_done()).await? {
        let text = format!("partition {partition} has lost records since this listing began; list the records again");
        return Err(ApiError::new(Kind::Refused, text));
    }
    Ok(Json(Page {
        records: records.into_iter().map(|view| view.identified(reader.topic_id)).collect(),
        cursor: (!cursor.is_done()).then(|| cursor_text(&reader, &cursor)),
        offsets_done: cursor.offsets_total().saturating_sub(cursor.offsets_left()),
        offsets_total: cursor.offsets_total(),
        bytes_read: reader.bytes_read,
        problems: reader.problems,
    }))
}

#[derive(Debug, Serialize)]
struct Tail {
    records: Vec<Identified>,
    cursor: String,
    skipped: u64,
    /// The records replace those of all earlier answers.
    restarted: bool,
    problems: BTreeSet<String>,
}

/// Lists the newest of the records that were written since the last request. Begins again if records that it has passed are lost.
async fn tail(user: User, Body(listing): Body<Listing>) -> Answer<Tail> {
    let (step, truncated) = tail_step(&user, &listing).await?;
    let Some(partition) = truncated else { return Ok(Json(step)) };
    let (mut step, _) = tail_step(&user, &Listing { cursor: None, ..listing }).await?;
    step.problems
        .insert(format!("Partition {partition} has lost records, so the tail began again with the newest ones."));
    Ok(Json(Tail { restarted: true, ..step }))
}

/// Also returns a partition that has lost records.
async fn tail_step(user: &User, listing: &Listing) -> Result<(Tail, Option<u32>), ApiError> {
    let limit = listing.limit()?;
    let mut reader = listing.reader(user).await?;
    let mut positions = listing.resumed(&mut reader)?.unwrap_or_else(|| Positions::new(&reader.leaderless));
    let ends = reader.offsets(Start::Latest).await?;
    let news: Vec<_> = ends.iter().map(|(&partition, &end)| (partition, positions.news(partition, end))).collect();
    let spans = news.iter().map(|(partition, offsets)| (*partition, reader.span(offsets.start, offsets.end, limit)));
    let mut cursor = Cursor::new(Order::NewestFirst, spans.collect());
    let _turn = turn(&READS, "reads").await?;
    let records = reader.read(&mut cursor, limit, TAIL_TIME).await?;
    let truncated = reader.truncated(false).await?;
    reader.report_unwatched(&ends);
    let mut skipped = cursor.offsets_left();
    for (partition, offsets) in news {
        skipped += positions.pass(partition, offsets, reader.left_out.get(&partition).copied().unwrap_or(0));
    }
    // What the first request does not list was written before the tail began.
    let skipped = if listing.cursor.is_some() { skipped } else { 0 };
    let records = records.into_iter().map(|view| view.identified(reader.topic_id)).collect();
    let cursor = cursor_text(&reader, &positions);
    Ok((Tail { records, cursor, skipped, restarted: false, problems: reader.problems }, truncated))
}

#[derive(Debug, Clone, Deserialize)]
struct Place {
    topic: String,
    partition: u32,
    offset: u64,
    /// That of the record which the page has listed here.
    identity: Option<String>,
    /// What to download.
    #[serde(default)]
    part: Part,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Part {
    Key,
    #[default]
    Value,
}

impl Part {
    fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }
}

impl Place {
    /// The record, and the id of its topic.
    async fn record(&self, user: &User) -> Result<(ConsumerRecord, Uuid), ApiError> {
        let mut reader = Reader::open(user.admin(), &self.topic, Some(self.partition)).await?;
        let _turn = turn(&READS, "reads").await?;
        let record = reader.record(self.partition, self.offset).await?;
        let found = identity(reader.topic_id, record.leader_epoch, record.timestamp);
        if self.identity.as_ref().is_some_and(|listed| *listed != found) {
            return Err(ApiError::new(Kind::NotFound, "another record has taken the offset; list the records again"));
        }
        Ok((record, reader.topic_id))
    }

    /// Waits for a turn to download, and reads the part.
    async fn hold(self, user: User) -> Result<Held, ApiError> {
        let _turn = turn(&DOWNLOADS, "downloads").await?;
        let (record, _) = self.record(&user).await?;
        let bytes = match self.part {
            Part::Key => record.key,
            Part::Value => record.value,
        };
        let missing = || ApiError::new(Kind::NotFound, format!("the record has no {}", self.part.name()));
        Ok(Held { bytes: bytes.ok_or_else(missing)?, timestamp: record.timestamp, _turn })
    }
}

async fn one(user: User, Query(place): Query<Place>) -> Answer<Identified> {
    let (record, topic_id) = place.record(&user).await?;
    Ok(Json(RecordView::new(&record, DETAILED).identified(topic_id)))
}

/// Always an attachment without a type of its own: a browser must never run what a producer has written.
async fn download(user: User, Query(place): Query<Place>) -> Result<Response, ApiError> {
    let first = place.clone().hold(user.clone()).await?;
    // The topic exists, so its name has only letters, digits, dots, hyphens and underscores.
    let name = format!("{}-{}-{}.{}", place.topic, place.partition, place.offset, place.part.name());
    let headers = [
        (CONTENT_TYPE, "application/octet-stream".to_owned()),
        (CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
        (CONTENT_LENGTH, first.bytes.len().to_string()),
    ];
    Ok((headers, download::body(first, move || place.clone().hold(user.clone()))).into_response())
}
