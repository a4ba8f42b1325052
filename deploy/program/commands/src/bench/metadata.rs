//! `seawall bench metadata`: measures how many changes of the metadata a second the controllers commit, for different numbers of clients. The
//! result is compared with appending to three files and syncing them in parallel, since a change is synced by a quorum of three.

use super::error::BenchError;
use super::meter::{Meter, Window, measure};
use super::report::{Length, Report, System};
use super::run::Run;
use super::target::{Target, create_topic, runtime, wait_for};
use super::usage::Process;
use crate::dev::discovery::ClusterDir;
use clap::{Args, value_parser};
use client::admin::{Admin, wire};
use futures_util::future::try_join_all;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

#[derive(Debug, Args)]
pub(super) struct MetadataArgs {
    #[command(flatten)]
    pub(super) dir: ClusterDir,
    /// Numbers of clients, each with one request at a time
    #[arg(long, value_delimiter = ',', default_value = "1,64,256", value_name = "N,...",
        value_parser = value_parser!(u32).range(1..=4096))]
    clients: Vec<u32>,
    /// Send requests to brokers, which forward them to the active controller
    #[arg(long)]
    through_brokers: bool,
    #[command(flatten)]
    length: Length,
}

/// Number of files, as many as controllers.
const VOTERS: usize = 3;

/// Number of bytes appended before each sync: about the size of a log entry with one change.
const ENTRY_BYTES: usize = 256;

/// Measures the files and each number of clients in turns.
pub(super) fn run(target: &Target, folder: &Path, args: &MetadataArgs) -> Result<Report, BenchError> {
    let mut systems: Vec<System<'_>> = vec![Box::new(move |window: Window| syncs(folder, window))];
    for clients in &args.clients {
        systems.push(Box::new(move |window: Window| change(target, args.through_brokers, *clients, window)));
    }
    Report::of(&args.length, None, &systems)
}

/// Measures with this number of clients. Each one changes a config of its own topic. A change counts as a record.
fn change(target: &Target, through_brokers: bool, clients: u32, window: Window) -> Result<Run, BenchError> {
    let runtime = runtime()?;
    let names: Vec<String> =
        (0..clients).map(|client| format!("bench-metadata-{}-{client}", std::process::id())).collect();
    let (admin, asked) = wait_for(&runtime, async {
        let admin = target.admin();
        let asked = if through_brokers { admin.clone() } else { active_controller(target, &admin).await? };
        for name in &names {
            create_topic(&admin, name, 1, 1).await?;
        }
        Ok::<_, BenchError>((admin, asked))
    })?;
    let measured = measure(&format!("{clients} clients"), &target.processes, window, |meter| {
        let writers = names.iter().map(|topic| write(&asked, topic, meter));
        meter.unless_stopped(wait_for(&runtime, try_join_all(writers)).map(drop))
    });
    let removed = wait_for(&runtime, async {
        for name in &names {
            admin.delete_topic(name).await?;
        }
        Ok::<(), BenchError>(())
    });
    measured.and_then(|run| removed.map(|()| run))
}

/// An admin that sends requests to the active controller. If another one takes over, the client follows.
async fn active_controller(target: &Target, admin: &Admin) -> Result<Admin, BenchError> {
    let quorum = admin.describe_quorum().await?;
    let active = quorum.voters.iter().find(|voter| voter.id == quorum.leader_id);
    let Some(at) = active.and_then(|voter| voter.endpoint.as_ref()) else {
        return Err(BenchError::Other("no controller is active".to_owned()));
    };
    let host = if at.host.contains(':') { format!("[{}]", at.host) } else { at.host.clone() };
    target.admin_at(&format!("{host}:{}", at.port))
}

async fn write(admin: &Admin, topic: &str, meter: &Meter) -> Result<(), BenchError> {
    let mut value = 1_000_000_u64;
    while !meter.is_stopped() {
        value += 1;
        let set = [("retention.bytes".to_owned(), value.to_string())];
        let begin = Instant::now();
        admin.alter_configs(wire::ResourceKind::ResourceTopic, topic, &set, &[], false).await?;
        meter.acknowledged(1, ENTRY_BYTES as u64, begin.elapsed());
    }
    Ok(())
}

/// Three threads append to a file and sync it. They begin again when all are done.
fn syncs(folder: &Path, window: Window) -> Result<Run, BenchError> {
    let files = (0..VOTERS).map(|voter| File::create(folder.join(format!("voter-{voter}"))));
    let files = files.collect::<io::Result<Vec<_>>>().map_err(BenchError::io("the files to be synced"))?;
    let (barrier, over) = (&Barrier::new(VOTERS), &AtomicBool::new(false));
    measure("3 parallel syncs", &[Process::this("all threads")], window, |meter| {
        std::thread::scope(|scope| {
            for (voter, file) in files.into_iter().enumerate() {
                scope.spawn(move || {
                    let mut begin = Instant::now();
                    // Between the two barriers, the first thread decides whether all stop. If each decided for itself, one could be left
                    // waiting at a barrier.
                    while !over.load(Ordering::Relaxed) {
                        if let Err(error) = append(&file) {
                            meter.fail(error);
                        }
                        barrier.wait();
                        if voter == 0 {
                            meter.acknowledged(1, ENTRY_BYTES as u64, begin.elapsed());
                            begin = Instant::now();
                            over.store(meter.is_stopped(), Ordering::Relaxed);
                        }
                        barrier.wait();
                    }
                });
            }
        });
        Ok(())
    })
}

fn append(mut file: &File) -> io::Result<()> {
    file.write_all(&[7; ENTRY_BYTES])?;
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn three_files_are_synced_in_parallel() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let window = Window { warm_up: Duration::ZERO, length: Duration::from_secs(20), bytes: 5 * ENTRY_BYTES as u64 };
        let run = syncs(dir.path(), window).expect("no disk error");
        assert!(run.records >= 5 && run.latency.p50_ms > 0.0, "{run:?}");
        let sizes =
            (0..VOTERS).map(|voter| dir.path().join(format!("voter-{voter}")).metadata().expect("a file").len());
        let sizes: Vec<u64> = sizes.collect();
        assert!(sizes[0] >= run.bytes && sizes.iter().all(|size| *size == sizes[0]), "{sizes:?}");
    }
}
