//! Reads the ends of logs that a broker has cut off and kept: files of batches, one after the other.

use bytes::Bytes;
use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::batch::{Header, Limits, Origin, check};
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

fn is_tail(path: &Path) -> bool {
    path.is_file() && path.extension().is_some_and(|extension| extension == "batches")
}

/// This file if it is a kept tail, or those that are directly in this directory, sorted.
pub(super) fn files(path: &Path) -> Vec<PathBuf> {
    let inside = std::fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut found: Vec<PathBuf> = inside.chain([path.to_owned()]).filter(|file| is_tail(file)).collect();
    found.sort();
    found
}

/// Where the lost records begin in a whole log that was set aside as `PARTITION.FROM-END.NUMBER.partition`. None for any other log, and
/// if the path that was `asked` for names this very log.
pub(super) fn lost_from(log: &Path, asked: &Path) -> Option<u64> {
    let name = log.file_name()?.to_str()?.strip_suffix(".partition")?;
    let (from, _) = name.split('.').nth(1)?.split_once('-')?;
    let asked = std::path::absolute(asked).ok()?;
    from.parse().ok().filter(|_| !asked.starts_with(log))
}

/// Calls `each` with every batch until it returns false. Fails at a batch that is damaged or cut short.
pub(super) fn walk(file: &Path, mut each: impl FnMut(&Header, &Bytes) -> bool) -> io::Result<()> {
    let mut reader = BufReader::new(std::fs::File::open(file)?);
    let limits = Limits { max_batch_bytes: MAX_BATCH_BYTES_CEILING, ..Limits::default() };
    while !reader.fill_buf()?.is_empty() {
        let mut batch = vec![0; Header::LEN];
        reader.read_exact(&mut batch)?;
        let header = Header::parse(&batch).map_err(io::Error::other)?;
        let rest = header.total_len().saturating_sub(Header::LEN);
        reader.by_ref().take(rest as u64).read_to_end(&mut batch)?;
        check(&batch, &limits, Origin::Cluster).map_err(io::Error::other)?;
        if !each(&header, &batch.into()) {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{BatchBuilder, Compression, stamp};

    #[test]
    fn only_the_lost_part_of_a_log_is_printed_unless_the_log_itself_is_named() {
        let aside = Path::new("strays/acknowledged");
        let named = aside.join("t-0.1000-1050.0.partition");
        let log = std::path::absolute(&named).expect("a working directory");
        assert_eq!(lost_from(&log, aside), Some(1_000));
        assert_eq!(lost_from(&log, &named), None);
        assert_eq!(lost_from(&aside.join("t-0"), aside), None);
    }

    #[test]
    fn a_kept_tail_is_read_up_to_where_it_is_cut_short() {
        let batch = |offset| {
            let mut builder = BatchBuilder::new(Compression::None);
            builder.push(0, None, Some(b"record"), &[]).expect("a small record");
            let mut batch = builder.build().expect("a small batch");
            stamp(&mut batch, offset, 1);
            batch
        };
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (file, bytes) = (folder.path().join("t-0.7-9.batches"), [batch(7), batch(8)].concat());
        for (len, expected) in [(bytes.len(), (true, vec![7, 8])), (bytes.len() - 1, (false, vec![7]))] {
            std::fs::write(&file, &bytes[..len]).expect("writable");
            let mut offsets = Vec::new();
            let read = walk(&file, |header, _| {
                offsets.push(header.base_offset);
                true
            });
            assert_eq!((read.is_ok(), offsets), expected);
        }
        assert_eq!((files(folder.path()), files(&file)), (vec![file.clone()], vec![file.clone()]));
    }
}
