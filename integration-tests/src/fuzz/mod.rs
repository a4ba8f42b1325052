//! Fuzzing: a target for every piece of code that reads bytes from outside. `tests/fuzz.rs` and `seawall-fuzz` make the
//! inputs from a seed, and `integration-tests/fuzz/` uses the same targets with libFuzzer.
//!
//! A target accepts any bytes without a panic, and asserts that whatever was accepted is consistent: it can be written
//! and read again.

mod backup;
mod checksums;
mod coordinator;
mod data;
mod disk;
mod drive;
mod journal;
mod kafka;
mod mutate;
mod records;
mod replica;
mod services;
mod text;
mod values;
mod wire;

pub use controller::fuzzing::Depth;
pub use drive::{
    Bounds, DEV_SLOWNESS, Failure, INPUT_CPU_MAX, Outcome, SHOWN_BYTES_MAX, Tally, describe, drive, input, one,
};

use crate::random::Random;
use controller::fuzzing as control;

/// The minimum percentages of inputs that must reach each depth, set to about half of the measured values. Without
/// them, a target whose inputs all fail at a checksum would look fine.
#[derive(Debug, Clone, Copy)]
pub struct Floors {
    /// Past the first check.
    pub past: u8,
    /// Accepted.
    pub accepted: u8,
    /// What the first check is, and what accepted means.
    pub why: &'static str,
}

/// A target.
#[derive(Debug, Clone, Copy)]
pub struct Target {
    /// Its name.
    pub name: &'static str,
    /// Processes an input and says how far it got.
    pub body: fn(&[u8]) -> Depth,
    /// Valid inputs to start from.
    pub corpus: fn() -> Vec<Vec<u8>>,
    /// Changes the contents of an input.
    pub vary: fn(&mut Random, &[u8]) -> Vec<u8>,
    /// Corrects checksums, lengths and numbers after a change.
    pub fix_checksums: fn(&mut Random, &mut Vec<u8>),
    /// How far the inputs must get.
    pub floors: Floors,
}

const fn target(
    name: &'static str,
    body: fn(&[u8]) -> Depth,
    corpus: fn() -> Vec<Vec<u8>>,
    vary: fn(&mut Random, &[u8]) -> Vec<u8>,
    fix_checksums: fn(&mut Random, &mut Vec<u8>),
    floors: (u8, u8, &'static str),
) -> Target {
    Target {
        name,
        body,
        corpus,
        vary,
        fix_checksums,
        floors: Floors { past: floors.0, accepted: floors.1, why: floors.2 },
    }
}

/// All targets.
#[rustfmt::skip]
pub const TARGETS: [Target; 26] = [
    target("service-admin", control::admin, services::admin,
        services::vary_tagged, checksums::nothing, (27, 18, "a protobuf message; decided on a cluster")),
    target("service-lifecycle", control::lifecycle, services::lifecycle,
        services::vary_tagged, checksums::nothing, (29, 16, "a protobuf message; decided on a cluster")),
    target("service-raft", control::raft, services::raft,
        services::vary_raft, checksums::nothing, (31, 9, "postcard; let in by the gate, an append then in the log and applied")),
    target("service-metadata", services::metadata_body, services::metadata,
        services::vary_feed, services::fix_feed, (39, 18, "a protobuf message; an image made of it")),
    target("service-replication", services::replication_body, services::replication,
        services::vary_pieces::<1>, services::fix_replication, (41, 41, "a protobuf message; stepped by a replica")),
    target("service-data", data::body, data::corpus,
        services::vary_tagged, data::fix_checksums, (28, 25, "a protobuf message; answered by a leader")),
    target("kafka-request", kafka::request_body, kafka::requests,
        kafka::vary_request, checksums::nothing, (43, 31, "the header of a known request; the whole message")),
    target("group-requests", coordinator::requests_body, coordinator::requests,
        coordinator::vary_requests, checksums::nothing, (42, 35, "a request that can be read; a group changed")),
    target("group-log", coordinator::log_body, coordinator::logs,
        coordinator::vary_log, checksums::nothing, (40, 30, "a record that can be read; a group alive")),
    target("record-batch", records::batch_body, records::batches,
        records::vary_batch, records::fix_batch, (24, 13, "length, checksum and header; every record read")),
    target("record-batch-sealed", records::checksummed_body, records::batches,
        records::vary_batch, checksums::nothing, (30, 14, "the header; every record read")),
    target("log-segment", disk::segment_body, disk::segments,
        mutate::bytes, checksums::behind::<0>, (30, 7, "identity and marks; batches read and appended to")),
    target("log-index", disk::index_body, disk::indexes,
        mutate::bytes, checksums::behind::<1>, (90, 48, "none; the log reads the same, the rest of a lie is damage")),
    target("log-registry", disk::registry_body, disk::registries,
        mutate::bytes, checksums::behind::<1>, (27, 20, "the file's checksums; every note read")),
    target("flush-journal", journal::body, journal::corpus,
        mutate::bytes, journal::fix_checksums, (1, 1, "the group's checksums; something put back into a log")),
    target("data-directory", disk::directory_body, disk::directories,
        mutate::bytes, checksums::behind::<1>, (23, 16, "the record's checksum; a start that goes through")),
    target("epoch-table", disk::epochs_body, disk::epochs,
        mutate::bytes, checksums::nothing, (90, 90, "none: any bytes are two tables")),
    target("raft-directory", control::raft_directory, disk::raft_directories,
        disk::vary_raft_directory, disk::fix_raft_directory, (37, 21, "the file's checksums; a start that goes through")),
    target("raft-entry", control::raft_entry, services::entries,
        services::vary_entry, checksums::nothing, (37, 26, "postcard; let in by the gate, in the log, applied")),
    target("controller-snapshot", control::snapshot_file, records::snapshot_files,
        records::vary_snapshot_file, records::fix_snapshot_file, (35, 22, "head, body and meta; its image read")),
    target("metadata-batch", records::facts_body, records::facts,
        values::batch, checksums::nothing, (30, 12, "postcard of every fact; folded")),
    target("metadata-snapshot", records::snapshot_body, records::snapshots,
        records::vary_snapshot, records::fix_snapshot, (40, 23, "the chunks' checksums; an image made of it")),
    target("backup-object", backup::object_body, backup::objects,
        backup::vary_object, checksums::nothing, (15, 0, "the header's checksum; verified, which no changed object is")),
    target("backup-message", backup::message_body, backup::messages,
        backup::vary_message, checksums::nothing, (90, 5, "none: its checksums are made right; verified without a finding")),
    target("configuration", text::configuration_body, text::configurations,
        text::vary_configuration, checksums::nothing, (27, 14, "toml; a role's whole file, or a config in its range")),
    target("arguments", text::arguments_body, text::arguments,
        text::vary_arguments, checksums::nothing, (4, 4, "the command line as a whole: nothing lies behind it here")),
];

/// The target with this name.
#[must_use]
pub fn target_of(name: &str) -> Option<&'static Target> {
    const ALL: &[Target] = &TARGETS;
    ALL.iter().find(|target| target.name == name)
}

/// Runs the target with this name.
///
/// # Panics
/// If there is no such target, or if it fails.
pub fn run(name: &str, bytes: &[u8]) {
    let target = target_of(name).expect("a target of that name");
    let _how_deep = (target.body)(bytes);
}
