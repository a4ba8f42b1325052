//! Reads lines from stdin in a thread of its own, until the input ends or the command is told to stop. Lines that were read
//! completely before the stop are still returned; a part of a line is returned only at the end of the input.

use bytes::{Bytes, BytesMut};
use client_core::limits::LINE_BYTES_MAX;
use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};

/// Bytes read at a time.
const READ_BYTES: usize = 256 * 1024;

/// Number of blocks of lines that are read ahead.
const BLOCKS_AHEAD: usize = 4;

/// How long to wait for the current read after a stop. A read that takes longer is assumed to be blocked on an empty input.
const LAST_READ: Duration = Duration::from_millis(200);

/// Stops the reading. All clones stop the same reader.
#[derive(Debug, Clone, Default)]
pub(super) struct Stop(Arc<StopState>);

#[derive(Debug, Default)]
struct StopState {
    stopped: AtomicBool,
    wake: Notify,
    /// Bytes that were read of a line whose end has not been read yet.
    unfinished: AtomicUsize,
}

impl Stop {
    pub(super) fn stop(&self) {
        self.0.stopped.store(true, Ordering::SeqCst);
        self.0.wake.notify_one();
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.0.stopped.load(Ordering::SeqCst)
    }

    /// Bytes that were read but not returned, because the reading was stopped within a line.
    pub(super) fn left_out(&self) -> usize {
        if self.is_stopped() { self.0.unfinished.load(Ordering::SeqCst) } else { 0 }
    }
}

/// Blocks of whole lines.
#[derive(Debug)]
pub(super) struct Lines {
    blocks: mpsc::Receiver<Result<Bytes, String>>,
    stop: Stop,
}

impl Lines {
    pub(super) fn read(input: impl Read + Send + 'static, stop: Stop) -> Self {
        let (sender, blocks) = mpsc::channel(BLOCKS_AHEAD);
        let state = stop.clone();
        std::thread::spawn(move || read_blocks(input, &sender, &state));
        Self { blocks, stop }
    }

    /// The next lines, or why they cannot be read; `None` after the last.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, String>> {
        if !self.stop.is_stopped() {
            tokio::select! {
                block = self.blocks.recv() => return block,
                () = self.stop.0.wake.notified() => {}
            }
        }
        tokio::time::timeout(LAST_READ, self.blocks.recv()).await.ok().flatten()
    }

    /// The whole input, or why it cannot be had. A stop is an error, because it may have cut the input short.
    pub(super) async fn whole(&mut self) -> Result<Bytes, String> {
        let mut whole = BytesMut::new();
        while let Some(block) = self.next().await {
            whole.extend_from_slice(&block?);
            if whole.len() > LINE_BYTES_MAX {
                return Err(format!("the input is longer than {LINE_BYTES_MAX} bytes"));
            }
        }
        match self.stop.is_stopped() {
            true => Err("stopped before the end of the input; nothing was sent".to_owned()),
            false => Ok(whole.freeze()),
        }
    }
}

/// Reads `input` to its end in blocks of whole lines; the last line may lack its newline.
fn read_blocks(mut input: impl Read, out: &mpsc::Sender<Result<Bytes, String>>, stop: &Stop) {
    let mut buffer = BytesMut::new();
    loop {
        let filled = buffer.len();
        stop.0.unfinished.store(filled, Ordering::SeqCst);
        if stop.is_stopped() {
            return;
        }
        buffer.resize(filled + READ_BYTES, 0);
        let read = loop {
            match input.read(&mut buffer[filled..]) {
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                outcome => break outcome,
            }
        };
        let read = match read {
            Ok(read) => read,
            Err(error) => {
                let _ = out.blocking_send(Err(format!("cannot read stdin: {error}")));
                return;
            }
        };
        buffer.truncate(filled + read);
        if read == 0 {
            stop.0.unfinished.store(0, Ordering::SeqCst);
            if !buffer.is_empty() {
                let _ = out.blocking_send(Ok(buffer.freeze()));
            }
            return;
        }
        let Some(last) = buffer[filled..].iter().rposition(|b| *b == b'\n') else {
            if buffer.len() > LINE_BYTES_MAX {
                let _ = out.blocking_send(Err(format!("a line is longer than {LINE_BYTES_MAX} bytes")));
                return;
            }
            continue;
        };
        let block = buffer.split_to(filled + last + 1).freeze();
        if out.blocking_send(Ok(block)).is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::net::UnixStream;

    async fn all(lines: &mut Lines) -> Vec<u8> {
        let mut all = Vec::new();
        while let Some(block) = lines.next().await {
            all.extend_from_slice(&block.expect("it can be read"));
        }
        all
    }

    #[tokio::test]
    async fn blocks_are_the_input_cut_at_line_ends() {
        let long = vec![b'x'; 3 * READ_BYTES];
        let input = [b"a\n\nb\n".as_slice(), &long, b"\nlast"].concat();
        assert_eq!(all(&mut Lines::read(std::io::Cursor::new(input.clone()), Stop::default())).await, input);
        assert_eq!(all(&mut Lines::read(std::io::empty(), Stop::default())).await, b"");
    }

    #[tokio::test]
    async fn the_whole_input_keeps_its_line_breaks_and_is_refused_after_a_stop() {
        let read = |stop| Lines::read(std::io::Cursor::new(b"a\n\nb"), stop);
        assert_eq!(read(Stop::default()).whole().await, Ok(Bytes::from("a\n\nb")));
        let stop = Stop::default();
        stop.stop();
        assert!(read(stop).whole().await.is_err());
    }

    #[tokio::test]
    async fn after_a_stop_complete_lines_are_returned_and_no_part_of_a_line() {
        let (mut writes, reads) = UnixStream::pair().expect("a pair of sockets");
        let stop = Stop::default();
        let mut lines = Lines::read(reads, stop.clone());
        std::io::Write::write_all(&mut writes, b"one\ntwo\nthr").expect("there is room");
        assert_eq!(lines.next().await.expect("it goes on").expect("it can be read"), "one\ntwo\n");
        while stop.0.unfinished.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        stop.stop();
        assert_eq!(all(&mut lines).await, b"", "nothing more came");
        assert_eq!(stop.left_out(), 3);
        drop(writes);
    }
}
