//! Reads from a broker's data directory which incarnations it has heard of. It only reads, and decodes the two files itself, because the
//! client may use neither the broker nor `log`, whose `StateFile` has written them.

use std::io::ErrorKind;
use std::path::Path;

/// The magic and the format version of a state file. The length and the checksum of its payload follow.
const HEAD: &[u8] = b"SEAWSTAT\x01\0\0\0";
const MAGIC_BYTES: usize = 8;

/// The newest incarnation that the directory names, 0 for none. A broker that learns of one from a controller's answer, without an
/// announcement, has it only in `incarnation`.
pub(super) fn newest_in(directory: &Path) -> Result<u64, String> {
    Ok(read(&directory.join("announced"), announced)?.max(read(&directory.join("incarnation"), varint)?))
}

fn read(path: &Path, decode: fn(&[u8]) -> Option<u64>) -> Result<u64, String> {
    match std::fs::read(path) {
        Ok(bytes) => payload(&bytes)
            .and_then(decode)
            .ok_or_else(|| format!("{}: it is damaged, or has an unknown format version", path.display())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
        Err(error) => Err(format!("{}: {error}", path.display())),
    }
}

fn payload(bytes: &[u8]) -> Option<&[u8]> {
    let (length, rest) = bytes.strip_prefix(HEAD)?.split_first_chunk::<4>()?;
    let (checksum, payload) = rest.split_first_chunk::<4>()?;
    let summed = [&HEAD[MAGIC_BYTES..], length.as_slice(), payload].concat();
    (crc32c::crc32c(&summed) == u32::from_le_bytes(*checksum)).then_some(payload)
}

/// Lines of text: the version of the format, the incarnation, and the controllers.
fn announced(payload: &[u8]) -> Option<u64> {
    std::str::from_utf8(payload).ok()?.strip_prefix("1\n")?.lines().next()?.parse().ok()
}

/// Seven bits in each byte, the lowest first.
fn varint(payload: &[u8]) -> Option<u64> {
    payload.iter().rev().try_fold(0_u64, |high, byte| Some(high.checked_mul(128)? | u64::from(byte & 0x7f)))
}
