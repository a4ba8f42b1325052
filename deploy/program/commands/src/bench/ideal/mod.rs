//! The ideal pipeline: a producer, a leader and two followers that replicate batches with blocking sockets, and write them to files. It has no
//! checksums, protocol or recovery, and overwrites existing files, so it is the fastest that this machine allows.

mod node;
mod producer;

use super::error::BenchError;
use super::load::{Flush, Load, Pace};
use super::meter::{Window, measure};
use super::run::{IDEAL, Run};
use super::usage::Process;
use node::Node;
use std::fs::File;
use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::thread;

/// Number of copies, as in the cluster.
const REPLICAS: usize = 3;

/// The files of the three nodes.
#[derive(Debug)]
pub(super) struct Ideal {
    files: Vec<File>,
    file_bytes: u64,
    /// Whether files start empty and grow, as those of a log do. That takes more time.
    fresh: bool,
}

impl Ideal {
    /// Creates files of `file_bytes` in an existing folder.
    pub(super) fn prepare(folder: &Path, file_bytes: u64, fresh: bool) -> Result<Self, BenchError> {
        let files = (0..REPLICAS).map(|node| written_file(&folder.join(format!("ideal-{node}")), file_bytes));
        let files = files.collect::<io::Result<Vec<_>>>().map_err(BenchError::io("the ideal pipeline's files"))?;
        Ok(Self { files, file_bytes, fresh })
    }

    pub(super) fn run(&self, load: &Load, pace: Pace, window: Window) -> Result<Run, BenchError> {
        let (upstream, nodes) = self.connect(load).map_err(BenchError::io("the ideal pipeline's sockets"))?;
        measure(IDEAL, &[Process::this("all threads")], window, |meter| {
            let end = thread::scope(|scope| {
                let nodes: Vec<_> = nodes.into_iter().map(|node| scope.spawn(move || node.run())).collect();
                let end = producer::run(&upstream, load, pace, meter);
                // Closing the producer's connection ends all nodes, unless they have ended already.
                let _ = upstream.shutdown(Shutdown::Write);
                let panicked = |_| Err(io::Error::other("a thread panicked"));
                nodes.into_iter().map(|node| node.join().unwrap_or_else(panicked)).fold(end, io::Result::and)
            });
            end.map_err(BenchError::io("the ideal pipeline"))
        })
    }

    /// The socket of the producer, and the three nodes. The first one is the leader.
    fn connect(&self, load: &Load) -> io::Result<(TcpStream, Vec<Node>)> {
        let (producer, leader) = pair()?;
        let mut followers = Vec::new();
        let mut streams = vec![leader];
        for _ in 1..REPLICAS {
            let (near, far) = pair()?;
            followers.push(near);
            streams.push(far);
        }
        let mut nodes = Vec::new();
        for (upstream, file) in streams.into_iter().zip(&self.files) {
            let downstream = std::mem::take(&mut followers);
            if self.fresh {
                file.set_len(0)?;
            }
            let file_bytes = if self.fresh { u64::MAX } else { self.file_bytes };
            let (file, batch_bytes) = (file.try_clone()?, load.batch_bytes);
            nodes.push(Node { upstream, downstream, file, file_bytes, batch_bytes, sync: load.flush == Flush::Sync });
        }
        Ok((producer, nodes))
    }
}

/// Both ends of a connection.
fn pair() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let near = TcpStream::connect(listener.local_addr()?)?;
    let (far, _) = listener.accept()?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    Ok((near, far))
}

fn written_file(path: &Path, bytes: u64) -> io::Result<File> {
    use std::io::Write;
    const CHUNK: usize = 1 << 20;
    let mut file = File::options().create(true).truncate(true).read(true).write(true).open(path)?;
    // Not zeros, because a host may store these without using disk blocks.
    let chunk: Vec<u8> = (0..CHUNK).map(|at| (at % 251) as u8 + 1).collect();
    let mut left = bytes;
    while left > 0 {
        let length = left.min(CHUNK as u64);
        file.write_all(&chunk[..length as usize])?;
        left -= length;
    }
    file.sync_all()?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn acknowledged_batches_are_in_all_three_files() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut ideal = Ideal::prepare(dir.path(), 1 << 20, false).expect("enough disk space");
        for (flush, pace) in [(Flush::Os, Pace::Full), (Flush::Sync, Pace::Full), (Flush::Sync, Pace::PerSecond(1000))]
        {
            let load = Load { flush, batch_bytes: 4096, in_flight: 4, records: 1, ..Load::default() };
            let window = Window { warm_up: Duration::ZERO, length: Duration::from_secs(20), bytes: 100_000 };
            let run = ideal.run(&load, pace, window).expect("the pipeline runs");
            assert!(run.bytes >= 100_000 && run.latency.count > 0, "{run:?}");
            assert!(run.latency.p50_ms > 0.0);
        }
        let contents: Vec<Vec<u8>> = (0..REPLICAS)
            .map(|node| std::fs::read(dir.path().join(format!("ideal-{node}"))).expect("a file"))
            .collect();
        assert!(contents[0][..4096].iter().all(|byte| *byte == producer::FILL), "batches overwrite the files");
        assert!(contents[0] == contents[1] && contents[1] == contents[2]);
        ideal.fresh = true;
        let load = Load { batch_bytes: 4096, in_flight: 4, records: 1, ..Load::default() };
        let window = Window { warm_up: Duration::ZERO, length: Duration::from_secs(20), bytes: 2 << 20 };
        let run = ideal.run(&load, Pace::Full, window).expect("the pipeline runs");
        let size = dir.path().join("ideal-0").metadata().expect("a file").len();
        assert!(size >= run.bytes, "{size} bytes, but {} were acknowledged", run.bytes);
    }
}
