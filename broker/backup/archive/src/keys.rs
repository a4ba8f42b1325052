//! The keys of a key file, and the key that is derived from one of them for each object. No secret leaves this file, and none is shown.

use crate::error::{ArchiveError, Result};
use crate::names::{from_hex, hex};
use ring::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use ring::{hkdf, hmac};
use std::fmt;

const LINE_PREFIX: &str = "seawall-backup-key-1:";

/// The last key encrypts. The others decrypt what was written before it was added.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Keys(Vec<(u64, [u8; 32])>);

impl Keys {
    pub fn none() -> Keys {
        Keys::default()
    }

    /// Reads a key file: one key on each line, apart from empty lines and those that begin with `#`.
    pub fn parse(text: &str) -> Result<Keys> {
        let mut keys = Vec::new();
        // Files that were joined may each have a byte order mark.
        for (index, line) in text.lines().map(|line| line.trim_start_matches('\u{feff}').trim()).enumerate() {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let Some(secret) = line.strip_prefix(LINE_PREFIX).and_then(from_hex::<32>) else {
                let expected = format!("{LINE_PREFIX} followed by 64 hexadecimal digits");
                return Err(ArchiveError::Invalid(format!("line {} of the key file is not {expected}", index + 1)));
            };
            keys.push((id_of(&secret), secret));
        }
        if keys.is_empty() { Err(ArchiveError::Invalid("the key file has no key".to_owned())) } else { Ok(Keys(keys)) }
    }

    /// A line for a key file, without its end.
    pub fn new_line(random: [u8; 32]) -> String {
        format!("{LINE_PREFIX}{}", hex(&random))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn ids(&self) -> Vec<u64> {
        self.0.iter().map(|(id, _)| *id).collect()
    }

    pub(crate) fn newest_id(&self) -> Option<u64> {
        self.0.last().map(|(id, _)| *id)
    }

    /// The key of one object. None if there is no key with this id.
    pub(crate) fn derive(&self, key_id: u64, salt: &[u8], name: &str) -> Option<LessSafeKey> {
        let (_, secret) = self.0.iter().find(|(id, _)| *id == key_id)?;
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(secret);
        let info = [name.as_bytes()];
        let expanded = extracted.expand(&info, &AES_256_GCM).expect("HKDF gives far more than the 32 bytes of a key");
        Some(LessSafeKey::new(UnboundKey::from(expanded)))
    }
}

/// The id follows from the key, so a key that has an object's id and cannot open it proves that the object is damaged.
fn id_of(secret: &[u8; 32]) -> u64 {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), b"seawall backup key id");
    tag.as_ref()[..8].iter().fold(0_u64, |id, byte| (id << 8) | u64::from(*byte)).max(1)
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keys({:016x?})", self.ids())
    }
}
