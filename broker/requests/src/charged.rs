//! Bytes that stay charged to a memory budget until the last reference to them is dropped.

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
