//! For tests: a store in memory, a host without a clock, and a writer of valid histories.

mod hostile;
mod memory;
mod scribe;

pub use hostile::Specimen;
pub use memory::{Fault, MemoryStore, Op};
pub use scribe::Scribe;

use crate::calls::Host;
use crate::keys::Keys;
use futures_util::future::{BoxFuture, FutureExt, poll_fn};
use protocol::batch::{BatchBuilder, Compression, stamp};
use protocol::ids::{TopicId, TopicPartition};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use uuid::Uuid;

/// Its random bytes are its seed and a count, and its clock moves only by pauses.
#[derive(Debug)]
pub struct TestHost {
    seed: u64,
    draws: AtomicU64,
    now_ms: AtomicU64,
}

impl TestHost {
    pub fn new(seed: u64) -> Arc<TestHost> {
        Arc::new(TestHost { seed, draws: AtomicU64::new(0), now_ms: AtomicU64::new(0) })
    }
}

impl Host for TestHost {
    fn random(&self) -> [u8; 16] {
        ((u128::from(self.seed) << 64) | u128::from(self.draws.fetch_add(1, Ordering::Relaxed))).to_be_bytes()
    }

    fn now_ms(&self) -> u64 {
        self.now_ms.load(Ordering::Relaxed)
    }

    fn pause(&self, ms: u64) -> BoxFuture<'static, ()> {
        self.now_ms.fetch_add(ms, Ordering::Relaxed);
        yield_once().boxed()
    }
}

/// Lets other futures run.
fn yield_once() -> impl Future<Output = ()> + Send {
    let mut has_yielded = false;
    poll_fn(move |context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

/// Runs a future that waits for nothing outside of itself.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
    }
}

pub fn keys(seed: u8) -> Arc<Keys> {
    Arc::new(Keys::parse(&Keys::new_line([seed; 32])).expect("a new line is a key"))
}

/// A batch as a log has it. Each record has its offset as timestamp, and `record OFFSET` as value.
pub fn batch(base: u64, records: u32, epoch: u32) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None);
    for offset in base..base + u64::from(records) {
        builder.push(offset as i64, None, Some(format!("record {offset}").as_bytes()), &[]).expect("a small record");
    }
    let mut bytes = builder.build().expect("a batch of the usual size");
    stamp(&mut bytes, base, epoch);
    bytes
}

pub fn partition(topic: u8, partition: u32) -> TopicPartition {
    TopicPartition { topic: TopicId(Uuid::from_bytes([topic; 16])), partition }
}
