//! Bytes that hold a part of a budget for as long as any of them are in use, wherever they are handed on.

use bytes::Bytes;
use transport::budget::Held;

struct Charged {
    bytes: Bytes,
    _held: Held,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The same bytes, not copied. `held` is given back when the last slice of them is dropped.
pub fn charged(bytes: Bytes, held: Held) -> Bytes {
    Bytes::from_owner(Charged { bytes, _held: held })
}
