//! The chain of cuts: writing the next one, of which there can be only one, and reading them alone, in a row or as a state.

use crate::error::{ArchiveError, Result, tolerate};
use crate::history::{Archive, Fetched, decode};
use crate::limits::{CALLS_IN_FLIGHT, OBJECT_BYTES_MAX};
use crate::listing::{Lister, Order};
use crate::names::Kind;
use crate::rows::follows;
use crate::state::State;
use crate::store::StoreError;
use crate::{messages, pb, spare};
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{self, BoxStream, StreamExt};
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// SHA-256 of the object of a cut.
pub type CutHash = [u8; 32];

/// A cut as it will be stored. Every attempt writes the same bytes, so its writer recognizes it after a lost answer.
#[derive(Clone, PartialEq, Eq)]
pub struct EncodedCut {
    pub number: u64,
    pub hash: CutHash,
    /// Without the spare of the cut before.
    pub size: u64,
    /// What the next cut has as its spare.
    pub message: Bytes,
    object: Bytes,
}

impl fmt::Debug for EncodedCut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cut {} of {} bytes", self.number, self.size)
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum CutOutcome {
    Written,
    /// Another cut has this number.
    Taken(Box<pb::Cut>),
}

#[derive(Debug, Clone, PartialEq)]
pub struct StoredCut {
    pub cut: pb::Cut,
    pub hash: CutHash,
    /// Without the spare of the cut before.
    pub size: u64,
    pub spare_size: u64,
    /// What the next cut has as its spare.
    pub message: Bytes,
}

impl Archive {
    /// `before` is the message of the cut before. It is empty if that is not known.
    pub fn encode_cut(&self, cut: &pb::Cut, before: &[u8]) -> Result<EncodedCut> {
        let name = self.names().cut(cut.number);
        let invalid = |reason: String| ArchiveError::Invalid(format!("object {name} cannot be written: {reason}"));
        let message = Bytes::from(messages::encode(cut).map_err(invalid)?);
        let contents = spare::join(before, &message);
        let object = self.wrap(&name, self.host().random(), &contents);
        assert!(object.len() <= OBJECT_BYTES_MAX, "the limit of messages is far below that of objects");
        let size = (object.len() - contents.len() + message.len()) as u64;
        Ok(EncodedCut { number: cut.number, hash: hash_of(&object), size, message, object })
    }

    /// Tries once. After an error the cut may be there or still arrive, so only the same one may be tried again.
    pub async fn write_cut(&self, cut: &EncodedCut) -> Result<CutOutcome> {
        let name = self.names().cut(cut.number);
        let created = self.store().create(&name, vec![cut.object.clone()]).await;
        let failure = match created {
            Ok(()) => return Ok(CutOutcome::Written),
            Err(error @ (StoreError::Exists(_) | StoreError::Unreachable(_))) => error,
            Err(error) => return Err(error.into()),
        };
        let found = self.store().read(&name, OBJECT_BYTES_MAX as u64).await;
        match found {
            Ok(object) if object == cut.object && matches!(failure, StoreError::Exists(_)) => Ok(CutOutcome::Written),
            // A directory shows an object before it is synced. Only the answer to a write says that it is durable.
            Ok(object) if object == cut.object => match self.store().create(&name, vec![object]).await {
                Ok(()) | Err(StoreError::Exists(_)) => Ok(CutOutcome::Written),
                Err(error) => Err(error.into()),
            },
            Ok(object) => {
                let other = self.decode_cut(cut.number, &self.unwrap_object(&name, object)?)?;
                Ok(CutOutcome::Taken(Box::new(other.cut)))
            }
            Err(StoreError::NotFound(_)) => Err(ArchiveError::Unreachable(failure.to_string())),
            Err(error) => Err(error.into()),
        }
    }

    pub async fn read_cut(&self, number: u64) -> Result<StoredCut> {
        let fetched = self.fetch(&self.names().cut(number), OBJECT_BYTES_MAX).await?;
        self.decode_cut(number, &fetched)
    }

    pub async fn newest_cut(&self) -> Result<Option<u64>> {
        self.listed_cut(1..=i64::MAX as u64, Order::NewestFirst).await
    }

    /// Whether the store still has this cut. 0 stands for the history's first object.
    pub async fn is_present(&self, cut: u64) -> Result<bool> {
        let name = if cut == 0 { self.names().history() } else { self.names().cut(cut) };
        Ok(tolerate(self.describe(&name).await)?.is_ok())
    }

    /// The newest cut up to this number that is neither damaged nor missing.
    pub async fn readable_cut(&self, at_most: u64) -> Result<Option<StoredCut>> {
        let mut next = Some(at_most).filter(|number| *number > 0);
        while let Some(number) = next {
            if let Ok(stored) = tolerate(self.read_cut(number).await)? {
                return Ok(Some(stored));
            }
            next = self.listed_cut(1..=number - 1, Order::NewestFirst).await?;
        }
        Ok(None)
    }

    /// The state as of this cut.
    pub async fn load(&self, number: u64) -> Result<State> {
        self.state_at(&self.read_cut_or_spare(number).await?).await
    }

    /// The same for a cut that has been read.
    pub fn state_at<'a>(&'a self, last: &'a StoredCut) -> BoxFuture<'a, Result<State>> {
        // Boxed, so that it is compiled once.
        Box::pin(async move {
            let (mut state, mut cuts) = (State::default(), self.chain(last.cut.full..=last.cut.number - 1));
            while let Some(link) = cuts.next_link().await? {
                self.advance(&mut state, &link.cut?).await?;
            }
            self.advance(&mut state, last).await?;
            Ok(state)
        })
    }

    /// Applies a cut, with its catalog if that is new.
    pub(crate) async fn advance(&self, state: &mut State, stored: &StoredCut) -> Result<()> {
        let catalog = match &stored.cut.catalog {
            Some(new) if stored.cut.catalog != state.head().catalog => Some(Arc::new(self.read_catalog(new).await?)),
            _ => None,
        };
        let applied = state.apply(&stored.cut, stored.hash, stored.size, catalog);
        applied.map_err(|error| {
            ArchiveError::damaged(&self.names().cut(stored.cut.number), error.into_object_and_reason().1)
        })
    }

    /// The oldest cut in the range that can be read.
    pub(crate) async fn first_readable_cut(&self, numbers: RangeInclusive<u64>) -> Result<Option<StoredCut>> {
        let mut next = (!numbers.is_empty()).then_some(*numbers.start());
        while let Some(number) = next {
            if let Ok(stored) = tolerate(self.read_cut_or_spare(number).await)? {
                return Ok(Some(stored));
            }
            next = self.listed_cut(number + 1..=*numbers.end(), Order::OldestFirst).await?;
        }
        Ok(None)
    }

    pub(crate) fn chain(&self, numbers: RangeInclusive<u64>) -> Chain {
        let (next, last) = numbers.into_inner();
        Chain { archive: self.clone(), next, last, previous: None, ahead: self.fetch_cuts(next, last) }
    }

    async fn listed_cut(&self, numbers: RangeInclusive<u64>, order: Order) -> Result<Option<u64>> {
        Lister::new(self, Kind::Cut, numbers, order).first_round().await
    }

    /// Cuts are decoded only when it is their turn, since they are far larger then.
    fn fetch_cuts(&self, first: u64, last: u64) -> BoxStream<'static, Result<Fetched>> {
        let archive = self.clone();
        let fetch = move |number: u64| -> BoxFuture<'static, Result<Fetched>> {
            let archive = archive.clone();
            async move { archive.fetch(&archive.names().cut(number), OBJECT_BYTES_MAX).await }.boxed()
        };
        stream::iter(first..=last).map(fetch).buffered(CALLS_IN_FLIGHT).boxed()
    }

    fn decode_cut(&self, number: u64, fetched: &Fetched) -> Result<StoredCut> {
        let name = self.names().cut(number);
        let cut: pb::Cut = decode(&name, &fetched.contents)?;
        if cut.number != number {
            return Err(ArchiveError::damaged(&name, format!("it has cut {}", cut.number)));
        }
        let (_, message) = spare::split(&fetched.contents);
        let spare_size = (fetched.contents.len() - message.len()) as u64;
        Ok(StoredCut {
            cut,
            hash: hash_of(&fetched.object),
            size: fetched.object.len() as u64 - spare_size,
            spare_size,
            message,
        })
    }
}

/// One cut, or several in a row that are missing.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) numbers: RangeInclusive<u64>,
    /// An error is damage.
    pub(crate) cut: Result<StoredCut>,
    /// Why the cut was read from its spare, unless it is mended.
    pub(crate) flaw: Option<ArchiveError>,
    /// As it is stored, if its checksums are right.
    pub(crate) object: Option<Bytes>,
    /// Says that the cut was written after another one than the store has before it.
    pub(crate) fork: Option<ArchiveError>,
}

/// Reads cuts in a row, and some ahead.
pub(crate) struct Chain {
    archive: Archive,
    next: u64,
    last: u64,
    previous: Option<CutHash>,
    ahead: BoxStream<'static, Result<Fetched>>,
}

impl Chain {
    /// Expects the first cut to follow one with this hash.
    pub(crate) fn after(self, previous: Option<CutHash>) -> Chain {
        Chain { previous, ..self }
    }

    pub(crate) async fn next_link(&mut self) -> Result<Option<Link>> {
        let Some(fetched) = self.ahead.next().await else { return Ok(None) };
        let (number, fetched) = (self.next, tolerate(fetched)?);
        self.next += 1;
        let object = fetched.as_ref().ok().map(|fetched| fetched.object.clone());
        let (mut cut, mut flaw) = (fetched.and_then(|fetched| self.archive.decode_cut(number, &fetched)), None);
        if cut.is_err()
            && let Some(spare) = self.archive.read_spare(number).await?
        {
            let is_mended = self.archive.is_mended(&spare).await?;
            flaw = std::mem::replace(&mut cut, Ok(spare)).err().filter(|_| !is_mended);
        }
        if cut.as_ref().is_err_and(ArchiveError::is_missing) {
            // The listing tells how many more are missing, so that no number in a cut can cause endless requests.
            let present = self.archive.listed_cut(self.next..=self.last, Order::OldestFirst).await?;
            let last_missing = present.map_or(self.last, |present| present - 1);
            let has_spare = last_missing > number && self.archive.read_spare(last_missing).await?.is_some();
            self.next = last_missing + u64::from(!has_spare);
            self.ahead = self.archive.fetch_cuts(self.next, self.last);
        }
        let is_fork = cut.as_ref().ok().zip(self.previous).is_some_and(|(stored, hash)| !follows(&stored.cut, &hash));
        let fork = is_fork.then(|| {
            let reason = format!("it does not follow the cut {} that the store has", number - 1);
            ArchiveError::damaged(&self.archive.names().cut(number), reason)
        });
        self.previous = cut.as_ref().ok().map(|stored| stored.hash);
        Ok(Some(Link { numbers: number..=self.next - 1, cut, flaw, object, fork }))
    }

    /// Goes on to a cut that was written since.
    pub(crate) fn extend(&mut self, last: u64) {
        self.last = self.last.max(last);
        self.ahead = self.archive.fetch_cuts(self.next, self.last);
    }
}

fn hash_of(object: &[u8]) -> CutHash {
    let mut hash = CutHash::default();
    hash.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, object).as_ref());
    hash
}
