//! A node of the ideal pipeline: reads batches, forwards and writes them, syncs the file in another thread, and acknowledges what it and its
//! followers have. An acknowledgement is the number of batches so far, in eight bytes.

use parking_lot::{Condvar, Mutex};
use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::fs::FileExt;
use std::thread;

pub(super) struct Node {
    pub(super) upstream: TcpStream,
    pub(super) downstream: Vec<TcpStream>,
    pub(super) file: File,
    pub(super) file_bytes: u64,
    pub(super) batch_bytes: usize,
    pub(super) sync: bool,
}

/// How many batches this node and each follower have stored, and how many have been acknowledged.
struct Positions<'a> {
    upstream: &'a TcpStream,
    state: Mutex<(Vec<u64>, u64)>,
}

impl Positions<'_> {
    fn reached(&self, member: usize, upto: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        state.0[member] = upto;
        let held = state.0.iter().min().copied().unwrap_or_default();
        if held > state.1 {
            state.1 = held;
            // Written while the lock is held, so that acknowledgements are in order.
            let mut upstream = self.upstream;
            upstream.write_all(&held.to_le_bytes())?;
        }
        Ok(())
    }
}

/// The number of written batches, and whether there will be more. Wakes the thread that syncs.
#[derive(Default)]
struct Written {
    upto: Mutex<(u64, bool)>,
    changed: Condvar,
}

impl Written {
    fn set(&self, upto: u64, last: bool) {
        *self.upto.lock() = (upto, last);
        self.changed.notify_one();
    }

    fn wait_for_more_than(&self, synced: u64) -> Option<u64> {
        let mut written = self.upto.lock();
        self.changed.wait_while(&mut written, |(upto, last)| *upto == synced && !*last);
        (written.0 > synced).then_some(written.0)
    }
}

impl Node {
    pub(super) fn run(self) -> io::Result<()> {
        let positions =
            Positions { upstream: &self.upstream, state: Mutex::new((vec![0; self.downstream.len() + 1], 0)) };
        let written = Written::default();
        thread::scope(|scope| {
            let mut helpers: Vec<thread::ScopedJoinHandle<'_, io::Result<()>>> = Vec::new();
            for (follower, stream) in self.downstream.iter().enumerate() {
                let positions = &positions;
                helpers.push(scope.spawn(move || {
                    while let Some(held) = read_count(stream)? {
                        positions.reached(follower + 1, held)?;
                    }
                    Ok(())
                }));
            }
            if self.sync {
                helpers.push(scope.spawn(|| {
                    let mut synced = 0;
                    while let Some(upto) = written.wait_for_more_than(synced) {
                        self.file.sync_data()?;
                        synced = upto;
                        positions.reached(0, synced)?;
                    }
                    Ok(())
                }));
            }
            let end = self.take_batches(&positions, &written);
            for stream in &self.downstream {
                // This fails if the follower has failed. Its own error is reported.
                let _ = stream.shutdown(Shutdown::Write);
            }
            let panicked = |_| Err(io::Error::other("a thread panicked"));
            helpers.into_iter().map(|helper| helper.join().unwrap_or_else(panicked)).fold(end, io::Result::and)
        })
    }

    fn take_batches(&self, positions: &Positions<'_>, written: &Written) -> io::Result<()> {
        let mut batch = vec![0; self.batch_bytes];
        let slots = (self.file_bytes / self.batch_bytes as u64).max(1);
        let (mut upstream, mut count) = (&self.upstream, 0);
        let end = loop {
            match upstream.read_exact(&mut batch) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => break Ok(()),
                Err(error) => break Err(error),
            }
            if let Err(error) = self.store(&batch, count % slots) {
                break Err(error);
            }
            count += 1;
            if self.sync {
                written.set(count, false);
            } else if let Err(error) = positions.reached(0, count) {
                break Err(error);
            }
        };
        written.set(count, true);
        end
    }

    fn store(&self, batch: &[u8], slot: u64) -> io::Result<()> {
        for mut stream in &self.downstream {
            stream.write_all(batch)?;
        }
        self.file.write_all_at(batch, slot * batch.len() as u64)
    }
}

/// The next acknowledgement; None if the connection was closed.
pub(super) fn read_count(mut stream: &TcpStream) -> io::Result<Option<u64>> {
    let mut count = [0; 8];
    match stream.read_exact(&mut count) {
        Ok(()) => Ok(Some(u64::from_le_bytes(count))),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
        Err(error) => Err(error),
    }
}
