//! The spare: a copy of a cut's message in the object of the next cut, so that one damaged cut breaks no chain.
//!
//! It costs no request. It lies in a frame that zstd skips, so readers that do not know it read the object as before.

use crate::chain::{CutHash, StoredCut};
use crate::error::{Result, tolerate};
use crate::history::{Archive, decode};
use crate::limits::{MESSAGE_BYTES_MAX, OBJECT_BYTES_MAX};
use crate::names::Original;
use crate::pb;
use bytes::{Buf, Bytes};
use futures_util::future::BoxFuture;

const SKIPPABLE_FRAME: [u8; 4] = 0x184D_2A50_u32.to_le_bytes();

/// The contents of a cut's object. A spare that would make it too large is left out.
pub(crate) fn join(spare: &[u8], message: &[u8]) -> Vec<u8> {
    if spare.is_empty() || spare.len() + message.len() > MESSAGE_BYTES_MAX {
        return message.to_vec();
    }
    [&SKIPPABLE_FRAME[..], &(spare.len() as u32).to_le_bytes()[..], spare, message].concat()
}

/// The spare, which may be empty, and the cut's own message.
pub(crate) fn split(contents: &Bytes) -> (Bytes, Bytes) {
    let parts = contents.strip_prefix(&SKIPPABLE_FRAME[..]).and_then(|mut rest| {
        let len = rest.try_get_u32_le().ok()?;
        rest.split_at_checked(len as usize)
    });
    let (spare, message) = parts.unwrap_or((&[], contents));
    (contents.slice_ref(spare), contents.slice_ref(message))
}

/// The contents of a cut's stand-in.
pub(crate) fn as_stand_in(cut: &StoredCut) -> Vec<u8> {
    [&cut.hash[..], &cut.message[..]].concat()
}

fn rebuild(name: &str, number: u64, hash: CutHash, message: Bytes) -> Option<StoredCut> {
    let cut = decode::<pb::Cut>(name, &message).ok().filter(|cut| cut.number == number)?;
    Some(StoredCut { cut, hash, size: message.len() as u64, spare_size: 0, message })
}

impl Archive {
    /// Also fails for damage that a reader gets around, unless it is mended.
    pub async fn check_cut(&self, number: u64) -> Result<StoredCut> {
        let damage = match tolerate(self.read_cut(number).await)? {
            Ok(stored) => return Ok(stored),
            Err(damage) => damage,
        };
        let Some(spare) = self.read_spare(number).await? else { return Err(damage) };
        if self.is_mended(&spare).await? { Ok(spare) } else { Err(damage) }
    }

    /// Whether a stand-in has this very cut. A store that has lost its newest cuts gets others with their numbers.
    pub(crate) async fn is_mended(&self, spare: &StoredCut) -> Result<bool> {
        let found = self.stand_ins(&Original::cut(spare.cut.number), usize::MAX).await?;
        Ok(found.iter().any(|(_, contents)| *contents == as_stand_in(spare)))
    }

    /// Reads a cut from its own object, or else from its spare.
    pub async fn read_cut_or_spare(&self, number: u64) -> Result<StoredCut> {
        match tolerate(self.read_cut(number).await)? {
            Ok(stored) => Ok(stored),
            Err(damage) => self.read_spare(number).await?.ok_or(damage),
        }
    }

    /// The cut as the next one has it, or else as its stand-in does.
    pub(crate) fn read_spare(&self, number: u64) -> BoxFuture<'_, Result<Option<StoredCut>>> {
        // Boxed, so that it is compiled once.
        Box::pin(async move {
            let name = self.names().cut(number.saturating_add(1));
            if let Ok(fetched) = tolerate(self.fetch(&name, OBJECT_BYTES_MAX).await)? {
                let (message, next) = split(&fetched.contents);
                let hash = decode::<pb::Cut>(&name, &next).ok().and_then(|next| next.previous[..].try_into().ok());
                return Ok(hash.and_then(|hash| rebuild(&name, number, hash, message)));
            }
            let last = self.stand_ins(&Original::cut(number), usize::MAX).await?.pop();
            Ok(last.and_then(|(name, contents)| {
                let (hash, message) = contents.split_first_chunk()?;
                rebuild(&name, number, *hash, contents.slice_ref(message))
            }))
        })
    }
}
