//! A log in memory. An append takes a millisecond, can be held up, and can fail.

use bytes::Bytes;
use groups::Now;
use parking_lot::Mutex;
use protocol::batch::{self, Header};
use protocol::error::{ApiError, ErrorCode};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::ME;
use crate::core::Appended;
use crate::limits;
use crate::partition_log::CoordinatorLog;
use broker_engine::metadata::images::Images;
use broker_engine::testing::led_by;

#[derive(Debug, Default)]
struct State {
    start: u64,
    end: u64,
    /// Each with the offset after its last record.
    batches: Vec<(u64, Bytes)>,
    /// Appends that have begun.
    appends: usize,
    /// Why the next appends fail, and whether their batches are in the log all the same.
    failures: VecDeque<(ErrorCode, bool)>,
}

#[derive(Debug)]
pub(super) struct FakeLog {
    images: Images,
    began: Instant,
    is_leased: AtomicBool,
    /// Appends wait while it is false.
    goes_on: watch::Sender<bool>,
    state: Mutex<State>,
}

pub(super) async fn simulated_pause() {
    sleep(Duration::from_millis(1)).await;
}

impl FakeLog {
    pub(super) fn new() -> Arc<Self> {
        let images = Images::default();
        images.publish(Arc::new(led_by(ME, 1)));
        Arc::new(Self {
            images,
            began: Instant::now(),
            is_leased: AtomicBool::new(true),
            goes_on: watch::Sender::new(true),
            state: Mutex::default(),
        })
    }

    pub(super) fn hold(&self, holds: bool) {
        self.goes_on.send_replace(!holds);
    }

    pub(super) fn set_leased(&self, is_leased: bool) {
        self.is_leased.store(is_leased, Ordering::Relaxed);
    }

    /// Makes the next append fail.
    pub(super) fn fail_next(&self, code: ErrorCode, is_written: bool) {
        self.state.lock().failures.push_back((code, is_written));
    }

    pub(super) fn appends(&self) -> usize {
        self.state.lock().appends
    }

    pub(super) fn start(&self) -> u64 {
        self.state.lock().start
    }

    pub(super) fn bytes(&self) -> usize {
        self.state.lock().batches.iter().map(|(_, batch)| batch.len()).sum()
    }
}

impl State {
    fn write(&mut self, batch: &Bytes) -> Appended {
        let (base, mut batch) = (self.end, batch.to_vec());
        batch::stamp(&mut batch, base, 1);
        self.end = Header::parse(&batch).expect("a batch").next_offset();
        self.batches.push((self.end, batch.into()));
        Appended { base, log_start: self.start }
    }
}

impl CoordinatorLog for FakeLog {
    async fn append(&self, batch: Bytes) -> Result<Appended, ApiError> {
        self.state.lock().appends += 1;
        let patience = Duration::from_millis(limits::APPEND_TIMEOUT_MS);
        let is_late = timeout(patience, self.goes_on.subscribe().wait_for(|goes_on| *goes_on)).await.is_err();
        simulated_pause().await;
        let mut state = self.state.lock();
        if is_late {
            state.write(&batch);
            return Err(ApiError::new(ErrorCode::Timeout, "nobody knows whether it will be committed"));
        }
        match state.failures.pop_front() {
            Some((code, is_written)) => {
                if is_written {
                    state.write(&batch);
                }
                Err(ApiError::new(code, "this append was to fail"))
            }
            None => Ok(state.write(&batch)),
        }
    }

    async fn read(&self, from: u64) -> Result<Bytes, ApiError> {
        let state = self.state.lock();
        if from < state.start {
            return Err(ApiError::new(ErrorCode::OffsetOutOfRange, "it was deleted"));
        }
        let mut read = Vec::new();
        for (_, batch) in state.batches.iter().filter(|(end, _)| *end > from) {
            if !read.is_empty() && read.len() + batch.len() > limits::READ_BYTES {
                break;
            }
            read.extend_from_slice(batch);
        }
        Ok(read.into())
    }

    async fn delete_before(&self, offset: u64) -> Result<(), ApiError> {
        let mut state = self.state.lock();
        state.start = offset;
        state.batches.retain(|(end, _)| *end > offset);
        Ok(())
    }

    fn is_leased(&self) -> bool {
        self.is_leased.load(Ordering::Relaxed)
    }

    fn images(&self) -> &Images {
        &self.images
    }

    fn now(&self) -> Now {
        let mono = u64::try_from(self.began.elapsed().as_millis()).expect("tests are short");
        Now::exactly(mono, 1_800_000_000_000_i64.saturating_add_unsigned(mono))
    }
}
