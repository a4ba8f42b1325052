//! The producer of the ideal pipeline.

use super::node::read_count;
use crate::bench::load::{Load, Pace};
use crate::bench::meter::Meter;
use crate::bench::pacer::Pacer;
use std::collections::VecDeque;
use std::io::{self, Write};
use std::net::{Shutdown, TcpStream};
use std::thread;
use std::time::Instant;

/// The content of batches.
pub(super) const FILL: u8 = 0xA5;

pub(super) fn run(stream: &TcpStream, load: &Load, pace: Pace, meter: &Meter) -> io::Result<()> {
    match pace {
        Pace::Full => closed_loop(stream, load, meter),
        Pace::PerSecond(rate) => open_loop(stream, load, rate, meter),
    }
}

/// Sends a new batch for each acknowledged one.
fn closed_loop(mut stream: &TcpStream, load: &Load, meter: &Meter) -> io::Result<()> {
    let batch = vec![FILL; load.batch_bytes];
    let mut sent = VecDeque::new();
    let mut acknowledged = 0;
    loop {
        while sent.len() < load.in_flight && !meter.is_stopped() {
            sent.push_back(Instant::now());
            stream.write_all(&batch)?;
        }
        if sent.is_empty() {
            return Ok(());
        }
        let held = read_count(stream)?.ok_or_else(gone)?;
        while acknowledged < held {
            acknowledged += 1;
            let took = sent.pop_front().ok_or_else(gone)?.elapsed();
            meter.acknowledged(load.records, load.batch_bytes as u64, took);
        }
    }
}

/// Sends batches at a fixed rate. Latency counts from the planned time.
fn open_loop(stream: &TcpStream, load: &Load, rate: u32, meter: &Meter) -> io::Result<()> {
    let batch = vec![FILL; load.batch_bytes];
    let pacer = Pacer::start(rate)?;
    thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let mut acknowledged = 0;
            while let Some(held) = read_count(stream)? {
                while acknowledged < held {
                    let took = pacer.plan.since(acknowledged);
                    meter.acknowledged(load.records, load.batch_bytes as u64, took);
                    acknowledged += 1;
                }
            }
            Ok(())
        });
        let written = write_when_due(stream, &batch, &pacer, meter);
        // Closing the connection ends the nodes, and so the reader.
        stream.shutdown(Shutdown::Write).and(written)?;
        reader.join().unwrap_or_else(|_| Err(io::Error::other("a thread panicked")))
    })
}

fn write_when_due(mut stream: &TcpStream, batch: &[u8], pacer: &Pacer, meter: &Meter) -> io::Result<()> {
    while !meter.is_stopped() {
        for _ in 0..pacer.wait()? {
            stream.write_all(batch)?;
        }
    }
    Ok(())
}

fn gone() -> io::Error {
    io::Error::other("the leader ended the connection")
}
