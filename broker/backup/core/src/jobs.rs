//! What the archivist has others do, and how its calls to the store are made.
//!
//! Invariant: whoever runs it gives it exactly one [`Done`] for each [`Job`], within a bounded time.

use archive::{Archive, CutHash, CutOutcome, EncodedCut, Mapped, Note, Rival, State};
use bytes::Bytes;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::BrokerId;
use protocol::rpc::pb::archive::v1::{Catalog, Cut, ObjectRef};
use protocol::rpc::pb::archivist::v1::{BrokerRequest, BrokerResponse};
use protocol::rpc::pb::links::v1::DescribeLinksResponse;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::check::{self, Check, Checked};
use crate::dispute::{self, Dispute};
use crate::proven::KnownAnchors;
use crate::repack::{self, Repack, Repacked};
use crate::review::{self, Attempt, Reviewed};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobId(pub u64);

#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "most jobs are of the large kind")]
pub enum Job {
    AskBroker {
        id: JobId,
        to: BrokerId,
        request: BrokerRequest,
    },
    /// Describes all cluster links, with their partitions.
    AskLinks {
        id: JobId,
    },
    Store {
        id: JobId,
        job: StoreJob,
    },
}

#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "most results are of the large kind")]
pub enum Done {
    Broker(JobId, Result<BrokerResponse, ApiError>),
    Links(JobId, Result<DescribeLinksResponse, ApiError>),
    Store(JobId, Result<StoreDone, ApiError>),
}

/// For [`run_store_job`].
#[derive(Debug, Clone)]
pub enum StoreJob {
    /// `taking_over`: the id of a term that needs only the head of the newest cut, unless it has written that itself.
    Load {
        taking_over: Option<u64>,
        anchors: KnownAnchors,
    },
    WriteCatalog {
        round: u64,
        catalog: Arc<Catalog>,
    },
    /// With the message of the cut before.
    Encode(Arc<Cut>, Bytes),
    Write(EncodedCut),
    Check(Box<Check>),
    Review(Attempt),
    Map {
        cuts: RangeInclusive<u64>,
        section_bytes: usize,
    },
    Repack(Box<Repack>),
    ReadNote,
    PinRival(Box<Dispute>),
    ListRivals,
}

#[derive(Debug)]
pub enum StoreDone {
    Loaded(Box<Loaded>),
    Catalog(ObjectRef),
    Encoded(EncodedCut),
    Written,
    /// Another cut has the number.
    Taken,
    /// The cut was not written, because the store no longer has the one before.
    GoneBack,
    Checked(Box<Checked>),
    Reviewed(Reviewed),
    Mapped(Mapped),
    Repacked(Repacked),
    Note(Option<Note>),
    Rivals(Vec<Rival>),
}

/// Where the history stands.
#[derive(Debug, Default)]
pub struct Loaded {
    /// The newest cut without its rows and groups. Its number is 0 if there is none.
    pub(crate) head: Cut,
    pub(crate) hash: CutHash,
    /// Of the newest cut, for its spare. Empty if it is damaged.
    pub(crate) message: Bytes,
    /// For a take-over whose newest cut is damaged: the newest one that still shows its author, without rows and groups.
    pub(crate) last_readable: Option<Box<Cut>>,
    /// None after a take-over.
    pub(crate) state: Option<State>,
    /// If a recovery has lost the newest cut's anchor: as of the last cut whose anchor is left.
    pub(crate) anchored: Option<State>,
}

pub async fn run_store_job(archive: &Archive, job: StoreJob) -> Result<StoreDone, ApiError> {
    let outcome = attempt(archive, job).await;
    // A directory refuses the objects of a history that it no longer has.
    let is_refused = outcome.as_ref().is_err_and(|error| error.code == ErrorCode::StoreRefused);
    if is_refused && archive.is_present(0).await == Ok(false) { Err(history_gone(archive)) } else { outcome }
}

fn history_gone(archive: &Archive) -> ApiError {
    ApiError::new(ErrorCode::NotInBackup, format!("the store no longer has history {}", archive.id()))
}

async fn attempt(archive: &Archive, job: StoreJob) -> Result<StoreDone, ApiError> {
    Ok(match job {
        StoreJob::Load { taking_over, anchors } => {
            let mut loaded = load(archive, taking_over).await?;
            if loaded.state.is_some() {
                loaded.anchored = anchors.before_loss(archive, &loaded.head).await?;
            }
            // Release 0.3 has read nothing back.
            loaded.head.read_back_ms = loaded.head.read_back_ms.max(archive.history().began_ms);
            StoreDone::Loaded(Box::new(loaded))
        }
        StoreJob::WriteCatalog { round, catalog } => StoreDone::Catalog(archive.write_catalog(round, &catalog).await?),
        StoreJob::Encode(cut, before) => StoreDone::Encoded(archive.encode_cut(&cut, &before)?),
        StoreJob::Check(order) => StoreDone::Checked(Box::new(check::run(archive, *order).await?)),
        StoreJob::Review(order) => StoreDone::Reviewed(review::run(archive, &order).await?),
        StoreJob::Map { cuts, section_bytes } => StoreDone::Mapped(archive.map_cuts(cuts, section_bytes).await?),
        StoreJob::Repack(order) => StoreDone::Repacked(repack::run(archive, &order).await?),
        StoreJob::ReadNote => StoreDone::Note(archive.last_note().await?),
        // Boxed, so that this rare job does not make the futures of all others larger.
        StoreJob::PinRival(order) => StoreDone::Rivals(Box::pin(dispute::pin(archive, &order)).await?),
        StoreJob::ListRivals => StoreDone::Rivals(archive.rivals().await?),
        StoreJob::Write(cut) => write(archive, &cut).await?,
    })
}

/// Every attempt looks for the cut before, because an outage is when a store comes back as an older replica or snapshot.
async fn write(archive: &Archive, cut: &EncodedCut) -> Result<StoreDone, ApiError> {
    if !archive.is_present(cut.number - 1).await? {
        return Ok(StoreDone::GoneBack);
    }
    Ok(match archive.write_cut(cut).await? {
        CutOutcome::Written => StoreDone::Written,
        CutOutcome::Taken(_) => StoreDone::Taken,
    })
}

async fn load(archive: &Archive, taking_over: Option<u64>) -> Result<Loaded, ApiError> {
    if !archive.is_present(0).await? {
        return Err(history_gone(archive));
    }
    let Some(number) = archive.newest_cut().await? else {
        return Ok(Loaded { state: Some(State::default()), ..Loaded::default() });
    };
    if let Some(term_id) = taking_over {
        // A take-over also gets a backup going again whose newest cuts are damaged.
        let (cut, hash, message, last_readable) = match archive.readable_cut(number).await? {
            Some(stored) if stored.cut.number == number => (stored.cut, stored.hash, stored.message, None),
            Some(earlier) => {
                let earlier = Cut { topics: Vec::new(), groups: Vec::new(), ..earlier.cut };
                (Cut { author: None, ..earlier.clone() }, CutHash::default(), Bytes::new(), Some(Box::new(earlier)))
            }
            None => (Cut::default(), CutHash::default(), Bytes::new(), None),
        };
        if cut.author.is_none_or(|author| author.term_id != term_id) {
            let head = Cut { number, topics: Vec::new(), groups: Vec::new(), ..cut };
            return Ok(Loaded { head, hash, message, last_readable, state: None, anchored: None });
        }
    }
    let newest = archive.read_cut(number).await?;
    let state = archive.state_at(&newest).await?;
    Ok(Loaded {
        head: state.head().clone(),
        hash: state.hash(),
        message: newest.message,
        last_readable: None,
        state: Some(state),
        anchored: None,
    })
}
