//! A load for the cluster or the ideal pipeline, and sizes on the command line. Pure.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use serde::Serialize;
use std::ops::RangeInclusive;

/// Where all replicas must have a batch before it is acknowledged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Flush {
    /// In the page cache
    #[default]
    Os,
    /// On disk
    Sync,
}

impl Flush {
    /// The value of `flush.policy`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Flush::Os => "os",
            Flush::Sync => "sync",
        }
    }
}

/// When batches are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    /// One for each acknowledged batch.
    Full,
    /// At a fixed rate, in batches per second.
    PerSecond(u32),
}

/// A load of equal batches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(super) struct Load {
    pub(super) flush: Flush,
    pub(super) batch_bytes: usize,
    /// Number of records in a batch.
    pub(super) records: u64,
    /// Number of batches in flight, for all partitions.
    pub(super) in_flight: usize,
    /// Number of partitions. The ideal pipeline has only one.
    pub(super) partitions: u32,
}

/// Reads a size on the command line, such as `65536`, `64KiB`, `1MiB` or `2GiB`.
pub(super) fn size(allowed: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u64, String> + Clone + Send + Sync {
    move |text: &str| match parse(text)? {
        bytes if allowed.contains(&bytes) => Ok(bytes),
        _ => Err(format!("allowed: {} to {} bytes", allowed.start(), allowed.end())),
    }
}

fn parse(text: &str) -> Result<u64, String> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let scale: u64 = match &text[digits.len()..] {
        "" | "B" => 1,
        "KiB" | "K" | "k" => 1 << 10,
        "MiB" | "M" => 1 << 20,
        "GiB" | "G" => 1 << 30,
        _ => return Err("a number of bytes, or one with KiB, MiB or GiB".to_owned()),
    };
    let number: Option<u64> = digits.parse().ok();
    number.and_then(|number| number.checked_mul(scale)).ok_or_else(|| "a whole number of bytes".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_limits_are_checked() {
        let size = size(1..=1 << 20);
        assert_eq!(size("64KiB"), Ok(65_536));
        assert_eq!(size("1M"), Ok(1 << 20));
        assert_eq!(size("100"), Ok(100));
        for bad in ["", "KiB", "1 MB", "-1", "99999999999GiB", "0", "2M"] {
            assert!(size(bad).is_err(), "{bad}");
        }
    }
}
