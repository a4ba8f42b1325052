//! Measures the metadata image, which every node holds whole: its memory, and its snapshot.

use super::figures::Figures;
use crate::bench::error::BenchError;
use crate::bench::usage::{cpu_time, resident_bytes};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::snapshot;
use std::hint::black_box;

pub(super) fn measure(image: &MetadataImage, figures: &mut Figures<'_>) -> Result<(), BenchError> {
    let (chunks, encoding) = cpu_time(|| snapshot::encode(image));
    let load = || {
        snapshot::decode(&chunks).map_err(|error| BenchError::Other(format!("the snapshot cannot be read: {error}")))
    };
    // The first copy uses up memory that was freed earlier, so that the process grows by the whole size of the second.
    let first = load()?;
    let before = resident_bytes(std::process::id())?;
    let (second, loading) = cpu_time(load);
    let after = resident_bytes(std::process::id())?;
    black_box((first, second?));
    figures.size("memory", after.saturating_sub(before) as usize);
    figures.size("snapshot", chunks.iter().map(|chunk| chunk.len()).sum());
    figures.time("encoding the snapshot", encoding);
    figures.time("loading the snapshot", loading);
    Ok(())
}
