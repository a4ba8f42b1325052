//! Recognises a transactional producer of librdkafka that waits for a group coordinator which is gone.
//!
//! librdkafka caches the group coordinator to which it sends a transaction's offsets. When a Metadata response no longer
//! lists that broker, it stops dialling it but keeps the cache entry, and `send_offsets_to_transaction` hangs, whatever
//! its timeout (<https://github.com/confluentinc/librdkafka/issues/5511>). It looks the coordinator up again only when
//! another of its connections opens or closes. So after a broker was fenced, the connections that show these signs are
//! closed. For a client that was not waiting, that costs one reconnect.

use bytes::Bytes;
use kafka::frame::{Request, RequestHeader};
use kafka::messages::{
    AddOffsetsToTxnRequest, ApiVersionsRequest, EndTxnRequest, FetchRequest, FindCoordinatorRequest,
};
use kafka::wire::Field;
use protocol::ids::Millis;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::task::Poll;
use std::time::Duration;
use transport::clock;

use crate::limits::{
    STRANDED_AFTER_FENCING_MS, STRANDED_AFTER_OFFSETS_MS, STRANDED_CHECK_MS, STRANDED_SIGN_MS, STRANDED_WINDOW_MS,
};

/// The signs on one connection. A time of 0 stands for none.
#[derive(Debug, Default)]
pub(crate) struct Stranded {
    /// When a broker was last fenced. All connections share it.
    fenced_at: Arc<AtomicU64>,
    is_librdkafka: AtomicBool,
    /// When the client looked up a coordinator. If a broker is fenced soon afterwards, the answer may have named it.
    looked_up_at: AtomicU64,
    /// When it added offsets to a transaction that has not ended since. Its next step is to call the group coordinator.
    added_offsets_at: AtomicU64,
}

impl Stranded {
    pub(crate) fn new(fenced_at: Arc<AtomicU64>) -> Self {
        Self { fenced_at, ..Self::default() }
    }

    /// Looks at a request. `now` is called only for the few that are signs.
    pub(crate) fn observe(&self, frame: &Bytes, now: impl FnOnce() -> Millis) {
        let Ok((key, _, _)) = RequestHeader::read_fixed(frame) else { return };
        if key == ApiVersionsRequest::KEY {
            let name = software_name(frame).unwrap_or_default();
            self.is_librdkafka.store(name.contains("rdkafka") || name.starts_with("confluent-kafka"), Relaxed);
        }
        if !self.is_librdkafka.load(Relaxed) {
            return;
        }
        if key == FindCoordinatorRequest::KEY {
            // Keep a lookup from before the fencing. A later one may be for another coordinator.
            if !(1..=self.fenced_at.load(Relaxed)).contains(&self.looked_up_at.load(Relaxed)) {
                self.looked_up_at.store(now(), Relaxed);
            }
        } else if key == FetchRequest::KEY {
            // Consumers find their coordinators in another way, which works.
            self.looked_up_at.store(0, Relaxed);
        } else if key == AddOffsetsToTxnRequest::KEY {
            self.added_offsets_at.store(now(), Relaxed);
        } else if key == EndTxnRequest::KEY {
            self.added_offsets_at.store(0, Relaxed);
        }
    }

    /// Returns when the connection should be closed. Poll it after whatever calls [`Self::observe`], in the same task,
    /// because a new sign wakes nobody.
    pub(crate) async fn recognised(&self) {
        loop {
            poll_fn(|_| if self.has_signs() { Poll::Ready(()) } else { Poll::Pending }).await;
            tokio::time::sleep(Duration::from_millis(STRANDED_CHECK_MS)).await;
            if self.check(clock::now()) {
                return;
            }
        }
    }

    fn has_signs(&self) -> bool {
        self.looked_up_at.load(Relaxed) > 0 || self.added_offsets_at.load(Relaxed) > 0
    }

    /// Forgets old signs, and returns whether the others are reason to close the connection now.
    fn check(&self, now: Millis) -> bool {
        let [looked_up, added_offsets] = [&self.looked_up_at, &self.added_offsets_at].map(|sign| {
            if now.saturating_sub(sign.load(Relaxed)) > STRANDED_SIGN_MS {
                sign.store(0, Relaxed);
            }
            sign.load(Relaxed)
        });
        let fenced = self.fenced_at.load(Relaxed);
        let is_before = |sign: Millis| (1..=fenced).contains(&sign);
        let is_soon_after = fenced > 0 && (fenced + 1..=fenced + STRANDED_WINDOW_MS).contains(&added_offsets);
        ((is_before(looked_up) || is_before(added_offsets)) && now >= fenced + STRANDED_AFTER_FENCING_MS)
            || (is_soon_after && now >= added_offsets + STRANDED_AFTER_OFFSETS_MS)
    }
}

/// How a client names its software in an ApiVersions request. None if the request cannot be read.
fn software_name(frame: &Bytes) -> Option<String> {
    let (_, mut body) = RequestHeader::read::<ApiVersionsRequest>(frame.clone()).ok()?;
    Some(<ApiVersionsRequest as Field>::read(&mut body).ok()?.client_software_name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frames::LENGTH_BYTES;

    const FENCED: Millis = 100_000;

    fn send<R: Request>(connection: &Stranded, request: R, at: Millis) {
        let header = RequestHeader { key: R::KEY, version: 3, correlation_id: 1, client_id: None };
        let frame = Bytes::from(kafka::frame::request(&header, &request).concat()).slice(LENGTH_BYTES..);
        connection.observe(&frame, || at);
    }

    fn connected(software: &str) -> Stranded {
        let connection = Stranded::default();
        send(&connection, ApiVersionsRequest { client_software_name: software.to_owned(), ..Default::default() }, 1);
        connection
    }

    #[test]
    fn a_client_that_may_have_been_told_of_the_fenced_coordinator_is_woken_once_it_would_ask_again() {
        let due = FENCED + STRANDED_AFTER_FENCING_MS;
        for (software, is_woken) in [("librdkafka", true), ("confluent-kafka-go", true), ("apache-kafka-java", false)] {
            let connection = connected(software);
            send(&connection, FindCoordinatorRequest::default(), FENCED - 200);
            assert!(!connection.check(FENCED - 100));
            connection.fenced_at.store(FENCED, Relaxed);
            send(&connection, FindCoordinatorRequest::default(), FENCED + 300);
            assert_eq!([connection.check(due - 1), connection.check(due)], [false, is_woken], "{software}");
        }
    }

    #[test]
    fn a_transaction_that_stops_after_adding_offsets_is_woken_only_soon_after_a_fencing() {
        let late = FENCED + STRANDED_WINDOW_MS + 1;
        for (fenced, at, is_woken) in [(FENCED, FENCED + 700, true), (FENCED, late, false), (0, 700, false)] {
            let (connection, due) = (connected("librdkafka"), at + STRANDED_AFTER_OFFSETS_MS);
            connection.fenced_at.store(fenced, Relaxed);
            send(&connection, AddOffsetsToTxnRequest::default(), at);
            assert_eq!([connection.check(due - 1), connection.check(due)], [false, is_woken], "at {at}");
            send(&connection, EndTxnRequest::default(), due);
            assert!(!connection.check(due) && !connection.has_signs());
        }
    }

    #[test]
    fn a_lookup_long_before_the_fencing_or_after_it_is_no_sign() {
        for at in [FENCED - STRANDED_SIGN_MS, FENCED + 1] {
            let connection = connected("librdkafka");
            send(&connection, FindCoordinatorRequest::default(), at);
            connection.fenced_at.store(FENCED, Relaxed);
            assert!(!connection.check(FENCED + STRANDED_AFTER_FENCING_MS), "at {at}");
        }
    }
}
