//! The spare: a copy of a cut's message in the object of the next cut, so that one damaged cut breaks no chain.
//!
//! It costs no request. It lies in a frame that zstd skips, so readers that do not know it read the object as before.

use crate::chain::StoredCut;
use crate::error::{Result, tolerate};
use crate::history::{Archive, decode};
use crate::limits::{MESSAGE_BYTES_MAX, OBJECT_BYTES_MAX};
use crate::pb;
use bytes::{Buf, Bytes};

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

impl Archive {
    /// Reads a cut from its own object, or else from its spare.
    pub async fn read_cut_or_spare(&self, number: u64) -> Result<StoredCut> {
        match tolerate(self.read_cut(number).await)? {
            Ok(stored) => Ok(stored),
            Err(damage) => self.read_spare(number).await?.ok_or(damage),
        }
    }

    /// Fails unless the store has the cut or its spare.
    pub(crate) async fn expect_cut(&self, number: u64) -> Result<()> {
        match tolerate(self.describe(&self.names().cut(number)).await)? {
            Ok(_) => Ok(()),
            Err(missing) => self.read_spare(number).await?.map(drop).ok_or(missing),
        }
    }

    /// The cut as the next one has it.
    pub(crate) async fn read_spare(&self, number: u64) -> Result<Option<StoredCut>> {
        let name = self.names().cut(number.saturating_add(1));
        let fetched = tolerate(self.fetch(&name, OBJECT_BYTES_MAX).await)?;
        Ok(fetched.ok().and_then(|fetched| {
            let (message, next) = split(&fetched.contents);
            let hash = decode::<pb::Cut>(&name, &next).ok()?.previous[..].try_into().ok()?;
            let cut = decode::<pb::Cut>(&name, &message).ok().filter(|cut| cut.number == number)?;
            Some(StoredCut { cut, hash, size: message.len() as u64, spare_size: 0, message })
        }))
    }
}
