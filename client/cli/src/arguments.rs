//! Values of arguments as people type them: durations, rates, starting points, `KEY=VALUE`, partitions.

use client_core::consumer::Start;
use std::fmt::{self, Display, Formatter};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use transport::clock::wall_ms;

/// Reads a duration into ms: `500ms`, `90s`, `2m`, or a number of seconds.
pub(super) fn duration_ms(text: &str) -> Result<u64, String> {
    let seconds = text.parse::<u64>().map(Duration::from_secs);
    let duration = seconds.or_else(|_| humantime::parse_duration(text));
    let ms = duration.map_err(|e| format!("{e}; write 500ms, 10s, 2m or 1h"))?.as_millis();
    u64::try_from(ms).ok().filter(|ms| *ms > 0).ok_or_else(|| "it must be longer than 0".to_owned())
}

/// Like [`duration_ms`], and reads `off` as 0.
pub(super) fn duration_ms_or_off(text: &str) -> Result<u64, String> {
    if text == "off" { Ok(0) } else { duration_ms(text).map_err(|error| format!("{error}, or off")) }
}

/// Reads bytes per second, such as `100MiB` or `10MB/s`, and `off` as 0.
pub fn rate_or_off(text: &str) -> Result<u64, String> {
    if text == "off" {
        return Ok(0);
    }
    let size = text.strip_suffix("/s").unwrap_or(text);
    let digits = size.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let scale: Option<u64> = match &size[digits.len()..] {
        "" | "B" => Some(1),
        "KiB" => Some(1 << 10),
        "MiB" => Some(1 << 20),
        "GiB" => Some(1 << 30),
        "kB" | "KB" => Some(1_000),
        "MB" => Some(1_000_000),
        "GB" => Some(1_000_000_000),
        _ => None,
    };
    let bytes = digits.parse::<u64>().ok().zip(scale).and_then(|(number, scale)| number.checked_mul(scale));
    bytes
        .filter(|bytes| *bytes > 0)
        .ok_or_else(|| "write bytes per second, such as 512KiB or 100MiB, or off".to_owned())
}

/// Reads where to start: `earliest`, `latest`, an offset, `-2h` (ago), `@1700000000000` (ms since 1970) or `2026-11-21T10:00:00`
/// (UTC).
pub fn start(text: &str) -> Result<Start, String> {
    start_at(text, wall_ms())
}

fn start_at(text: &str, now_ms: i64) -> Result<Start, String> {
    let allowed =
        || "allowed: earliest, latest, an offset, -2h (ago), @MS (since 1970), 2026-11-21T10:00:00 (UTC)".to_owned();
    match text {
        "earliest" | "start" => return Ok(Start::Earliest),
        "latest" | "end" => return Ok(Start::Latest),
        _ => {}
    }
    if let Ok(offset) = text.parse() {
        return Ok(Start::Offset(offset));
    }
    if let Some(ms) = text.strip_prefix('@') {
        return ms.parse().map(Start::Time).map_err(|_| allowed());
    }
    if let Some(ago) = text.strip_prefix('-') {
        let ago = duration_ms(ago).map_err(|_| allowed())?;
        return Ok(Start::Time(now_ms.saturating_sub_unsigned(ago).max(0)));
    }
    let text = match text.len() {
        10 => format!("{text}T00:00:00"),
        16 => format!("{text}:00"),
        _ => text.to_owned(),
    };
    let time: SystemTime = humantime::parse_rfc3339_weak(&text).map_err(|_| allowed())?;
    Ok(Start::Time(time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)))
}

/// Reads a time of the past into ms since 1970: RFC 3339, in UTC if it has no offset, `10m ago`, or a time that [`start`] reads.
pub(super) fn time_ms(text: &str) -> Result<u64, String> {
    past_time(text, wall_ms())
}

/// A time in the future is most likely a local one without its offset. It would choose the newest cut, which has the mistake to undo.
fn past_time(text: &str, now_ms: i64) -> Result<u64, String> {
    /// The time may have been copied from a machine whose clock is ahead.
    const AHEAD_MS_MAX: i64 = 60_000;
    let allowed = "allowed: 2026-11-21T10:00:00Z, 2026-11-21T11:00:00+01:00, '10m ago', @MS (since 1970)";
    let ms = time_at(text, now_ms).ok_or(allowed)?;
    if i64::try_from(ms).is_ok_and(|ms| ms <= now_ms.saturating_add(AHEAD_MS_MAX)) {
        return Ok(ms);
    }
    Err("that is in the future; a time without an offset, such as +01:00, is in UTC".to_owned())
}

fn time_at(text: &str, now_ms: i64) -> Option<u64> {
    let ago = text.strip_suffix(" ago").map(|ago| format!("-{ago}"));
    let text = ago.as_deref().unwrap_or(text);
    // An offset follows at least a date, an hour and a minute.
    let zone = text.len().checked_sub("+01:00".len()).filter(|at| *at >= "2026-11-21T10:00".len());
    let (local, east_ms) = match zone.and_then(|at| text.split_at_checked(at)) {
        Some((local, zone)) if zone.starts_with(['+', '-']) => {
            let (hours, minutes) = zone[1..].split_once(':')?;
            let ms = (i64::from(hours.parse::<u8>().ok()?) * 60 + i64::from(minutes.parse::<u8>().ok()?)) * 60_000;
            (local, if zone.starts_with('+') { ms } else { -ms })
        }
        _ => (text.strip_suffix('Z').unwrap_or(text), 0),
    };
    let Ok(Start::Time(ms)) = start_at(local, now_ms) else { return None };
    u64::try_from(ms.checked_sub(east_ms)?).ok()
}

/// Reads `KEY=VALUE`.
pub fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("it must be KEY=VALUE".to_owned()),
    }
}

#[derive(Debug, Clone)]
pub struct TopicPartition {
    pub(super) topic: String,
    pub(super) partition: u32,
}

impl Display for TopicPartition {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.partition)
    }
}

/// Reads `TOPIC/PARTITION`.
pub(super) fn partition(text: &str) -> Result<TopicPartition, String> {
    match maybe_partition(text)? {
        (topic, Some(partition)) => Ok(TopicPartition { topic, partition }),
        _ => Err("it must be TOPIC/PARTITION, such as orders/0".to_owned()),
    }
}

/// Reads `TOPIC` or `TOPIC/PARTITION`.
pub fn maybe_partition(text: &str) -> Result<(String, Option<u32>), String> {
    match text.rsplit_once('/') {
        None if !text.is_empty() => Ok((text.to_owned(), None)),
        Some((topic, number)) if !topic.is_empty() => {
            let number = number.parse().map_err(|_| format!("{number} is not a partition number"))?;
            Ok((topic.to_owned(), Some(number)))
        }
        _ => Err("it must be TOPIC or TOPIC/PARTITION".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_may_have_an_offset_or_count_back_from_now() {
        let read = |text| time_at(text, 7_800_000);
        for text in [
            "1970-01-01T02:00:00Z",
            "1970-01-01T02:00:00.000Z",
            "1970-01-01 02:00",
            "1970-01-01T03:30:00+01:30",
            "1970-01-01T01:00-01:00",
            "10m ago",
            "-10m",
            "@7200000",
        ] {
            assert_eq!(read(text), Some(7_200_000), "{text}");
        }
        for text in ["", "17", "latest", "ago", "1970-01-01T00:00:00+01:00", "1970-01-01T02:00:00+0é:0"] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn a_local_time_that_is_still_to_come_in_utc_is_refused() {
        let read = |text| past_time(text, 7_200_000);
        assert!(read("1970-01-01 02:50").unwrap_err().contains("UTC"));
        assert_eq!(read("1970-01-01T02:50+01:00"), Ok(6_600_000));
        assert_eq!(read("1970-01-01T02:00:05Z"), Ok(7_205_000));
    }

    #[test]
    fn a_start_is_a_word_an_offset_or_a_time() {
        let start = |text| start_at(text, 7_200_003);
        assert_eq!(start("earliest"), Ok(Start::Earliest));
        assert_eq!(start("17"), Ok(Start::Offset(17)));
        assert_eq!(start("@5"), Ok(Start::Time(5)));
        assert_eq!((start("-2h"), start("-3h")), (Ok(Start::Time(3)), Ok(Start::Time(0))));
        assert_eq!(start("1970-01-02"), Ok(Start::Time(86_400_000)));
        assert_eq!(start("1970-01-01T00:01"), Ok(Start::Time(60_000)));
        assert_eq!(start("1970-01-01T00:00:01Z"), Ok(Start::Time(1_000)));
        assert!(start("yesterday").unwrap_err().contains("allowed"));
    }

    #[test]
    fn a_duration_has_a_unit_or_is_in_seconds() {
        assert_eq!(duration_ms("3"), Ok(3_000));
        assert_eq!(duration_ms("250ms"), Ok(250));
        assert!(duration_ms("0").is_err());
    }

    #[test]
    fn only_the_word_off_lifts_a_limit() {
        assert_eq!(["off", "30s"].map(duration_ms_or_off), [Ok(0), Ok(30_000)]);
        assert_eq!(["off", "100MiB", "10MB/s", "7"].map(rate_or_off), [Ok(0), Ok(100 << 20), Ok(10_000_000), Ok(7)]);
        assert!(duration_ms_or_off("0").is_err());
        for bad in ["0", "", "MiB", "1Mbit", "-1", "99999999999999GiB"] {
            assert!(rate_or_off(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_partition_is_a_topic_and_a_number() {
        let read = partition("a/b/3").unwrap();
        assert_eq!((read.topic.as_str(), read.partition), ("a/b", 3));
        assert_eq!(maybe_partition("t"), Ok(("t".into(), None)));
        for bad in ["t", "t/", "/3", "t/x"] {
            assert!(partition(bad).is_err(), "{bad}");
        }
    }
}
