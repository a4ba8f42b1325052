//! Tests of the storage engine against simulated and real disks.

mod common;
mod compaction;
mod corrections;
mod damaged_epochs;
mod data_dir;
mod disk_faults;
mod empty_segments;
mod failed_sync;
mod journal;
mod journal_growth;
mod large_batches;
mod log_crash;
mod log_damage;
mod log_model;
mod log_stories;
mod log_threads;
mod misdirected;
mod no_room;
#[cfg(feature = "power-loss")]
mod power_loss;
mod prefetch;
mod registry;
mod salvage;
mod scrub;
mod spares;
mod state_file;
mod storage_model;
mod wrong_times;
