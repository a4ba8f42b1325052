//! Recognises a transactional producer of librdkafka that waits for a group coordinator which is gone.
//!
//! librdkafka caches the group coordinator to which it sends a transaction's offsets. When a Metadata response no longer
//! lists that broker, it stops dialling it but keeps the cache entry, and `send_offsets_to_transaction` hangs, whatever
//! its timeout (<https://github.com/confluentinc/librdkafka/issues/5511>). It looks the coordinator up again only when
//! another of its connections opens or closes.
//!
//! So after a broker was fenced, such a producer's connection to its transaction coordinator is closed. That leaves it
//! its other connections for the lookup, and aborts no transaction. For a client that was not waiting, it costs a
//! reconnect.

use bytes::Bytes;
use kafka::frame::{Request, RequestHeader};
use kafka::messages::{
    AddOffsetsToTxnRequest, ApiVersionsRequest, EndTxnRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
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
    STRANDED_CACHE_MS, STRANDED_CHECK_MS, STRANDED_FAILOVER_MS, STRANDED_FRESH_MS, STRANDED_QUICK_MS, STRANDED_SIGN_MS,
    STRANDED_WAIT_MS,
};

/// The signs on one connection. A time of 0 stands for none.
#[derive(Debug, Default)]
pub(crate) struct Stranded {
    /// When a broker was last fenced. All connections share it.
    fenced_at: Arc<AtomicU64>,
    is_librdkafka: AtomicBool,
    is_java: AtomicBool,
    /// When the client added offsets to a transaction that has not ended since. It calls the group coordinator next.
    added_offsets_at: AtomicU64,
    /// When it connected, if it has asked for nothing since. If a producer that waits has lost the connection on which it
    /// added its offsets, shortly before or after the fencing, this is all that its transaction coordinator sees of it.
    unused_since: AtomicU64,
}

impl Stranded {
    pub(crate) fn new(fenced_at: Arc<AtomicU64>) -> Self {
        Self { fenced_at, ..Self::default() }
    }

    /// Looks at a request. `now` is called only for the few that can be signs.
    pub(crate) fn observe(&self, frame: &Bytes, now: impl FnOnce() -> Millis) {
        let Some(key) = frame.first_chunk::<2>().map(|key| i16::from_be_bytes(*key)) else { return };
        if key == ApiVersionsRequest::KEY {
            let (name, version) = software(frame).unwrap_or_default();
            // A wrapper such as Karafka gives its own name, and that of the library only in the version.
            let is_librdkafka =
                name.contains("rdkafka") || name.starts_with("confluent-kafka") || version.contains("rdkafka");
            self.is_librdkafka.store(is_librdkafka, Relaxed);
            self.is_java.store(name == "apache-kafka-java", Relaxed);
            if is_librdkafka {
                self.unused_since.store(now(), Relaxed);
            }
        } else if key != SaslHandshakeRequest::KEY && key != SaslAuthenticateRequest::KEY {
            self.unused_since.store(0, Relaxed);
            if key == AddOffsetsToTxnRequest::KEY && self.is_librdkafka.load(Relaxed) {
                self.added_offsets_at.store(now(), Relaxed);
            } else if key == EndTxnRequest::KEY {
                self.added_offsets_at.store(0, Relaxed);
            }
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

    pub(crate) fn is_librdkafka(&self) -> bool {
        self.is_librdkafka.load(Relaxed)
    }

    pub(crate) fn is_java(&self) -> bool {
        self.is_java.load(Relaxed)
    }

    fn has_signs(&self) -> bool {
        self.unused_since.load(Relaxed) > 0 || self.added_offsets_at.load(Relaxed) > 0
    }

    /// Forgets old signs, and returns whether the others are reason to close the connection now.
    fn check(&self, now: Millis) -> bool {
        let fenced = self.fenced_at.load(Relaxed);
        [(&self.unused_since, false), (&self.added_offsets_at, true)].into_iter().any(|(sign, begins_wait)| {
            let since = sign.load(Relaxed);
            if since == 0 || now.saturating_sub(since) > STRANDED_SIGN_MS {
                sign.store(0, Relaxed);
                return false;
            }
            let window = if begins_wait { STRANDED_CACHE_MS } else { STRANDED_FAILOVER_MS };
            fenced > 0 && since <= fenced + window && now >= due(since, fenced, begins_wait)
        })
    }
}

/// When a connection with a sign from this time is closed. Up to the fencing, the client may have been told of the old
/// coordinator again, and it makes no other lookup for a second after that. `begins_wait`: the client has not been
/// waiting before the sign, so that pause does not apply if the sign came after the fencing.
///
/// Later signs get the whole wait, because each reconnect doubles the client's back-off for the next.
fn due(sign: Millis, fenced: Millis, begins_wait: bool) -> Millis {
    let earliest = fenced + STRANDED_WAIT_MS;
    if sign >= earliest {
        sign + STRANDED_WAIT_MS
    } else if begins_wait && sign > fenced {
        sign + STRANDED_FRESH_MS
    } else {
        earliest.max(sign + STRANDED_QUICK_MS)
    }
}

/// The name and version of the client's software in an ApiVersions request. None if the request cannot be read.
fn software(frame: &Bytes) -> Option<(String, String)> {
    let (_, mut body) = RequestHeader::read::<ApiVersionsRequest>(frame.clone()).ok()?;
    let request = <ApiVersionsRequest as Field>::read(&mut body).ok()?;
    Some((request.client_software_name, request.client_software_version))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frames::LENGTH_BYTES;
    use kafka::messages::HeartbeatRequest;

    const FENCED: Millis = 100_000;

    fn send<R: Request>(connection: &Stranded, request: R, at: Millis) {
        let header = RequestHeader { key: R::KEY, version: 3, correlation_id: 1, client_id: None };
        let frame = Bytes::from(kafka::frame::request(&header, &request).concat()).slice(LENGTH_BYTES..);
        connection.observe(&frame, || at);
    }

    fn connected(software: &str, fenced: Millis, at: Millis) -> Stranded {
        let connection = Stranded::new(Arc::new(AtomicU64::new(fenced)));
        send(&connection, ApiVersionsRequest { client_software_name: software.to_owned(), ..Default::default() }, at);
        connection
    }

    /// How long after this time the connection is closed, if its client sends nothing more.
    fn closed_after(connection: &Stranded, at: Millis) -> Option<Millis> {
        (0..600).map(|checks| checks * STRANDED_CHECK_MS).find(|ms| connection.check(at + ms))
    }

    #[test]
    fn librdkafka_is_recognised_under_the_name_of_a_wrapper() {
        for (name, version, expected) in [
            ("librdkafka", "2.8.0", true),
            ("karafka", "v2.5.0-rdkafka-ruby-v0.20.0-librdkafka-v2.8.0", true),
            ("kgo", "1.22.0", false),
        ] {
            let mut request = ApiVersionsRequest { client_software_name: name.to_owned(), ..Default::default() };
            version.clone_into(&mut request.client_software_version);
            let connection = Stranded::default();
            send(&connection, request, 1);
            assert_eq!(connection.is_librdkafka(), expected, "{name}");
        }
    }

    #[test]
    fn a_transaction_that_stops_after_adding_offsets_is_woken_while_its_client_may_cache_a_fenced_broker() {
        let cases = [
            (FENCED, FENCED - 2_000, Some(2_000 + STRANDED_WAIT_MS)),
            (FENCED, FENCED + 100, Some(STRANDED_FRESH_MS)),
            (FENCED, FENCED + STRANDED_WAIT_MS, Some(STRANDED_WAIT_MS)),
            (FENCED, FENCED + STRANDED_CACHE_MS, Some(STRANDED_WAIT_MS)),
            (FENCED, FENCED + STRANDED_CACHE_MS + 1, None),
            (0, 700, None),
        ];
        for (fenced, at, expected) in cases {
            let connection = connected("librdkafka", fenced, 1);
            send(&connection, AddOffsetsToTxnRequest::default(), at);
            assert_eq!(closed_after(&connection, at), expected, "at {at}");
            send(&connection, EndTxnRequest::default(), at);
            assert!(!connection.has_signs());
        }
    }

    #[test]
    fn a_connection_of_librdkafka_that_is_opened_during_a_failover_and_never_used_is_closed() {
        let (soon, late) = (FENCED + 300, FENCED + STRANDED_FAILOVER_MS + 1);
        let closed = |software, at| closed_after(&connected(software, FENCED, at), at);
        assert_eq!(closed("confluent-kafka-go", soon), Some(STRANDED_WAIT_MS - 300));
        assert_eq!(closed("librdkafka", late), None, "so an idle client stops reconnecting");
        assert_eq!(closed("apache-kafka-java", soon), None);
        let used = connected("librdkafka", FENCED, soon);
        send(&used, HeartbeatRequest::default(), soon);
        assert_eq!(closed_after(&used, soon), None);
    }

    #[test]
    fn an_unused_connection_that_was_opened_shortly_before_the_fencing_is_closed_too() {
        for (before, expected) in [(150, Some(STRANDED_WAIT_MS)), (STRANDED_SIGN_MS, None)] {
            let connection = connected("librdkafka", 0, FENCED - before);
            assert!(!connection.check(FENCED - 1));
            connection.fenced_at.store(FENCED, Relaxed);
            assert_eq!(closed_after(&connection, FENCED), expected);
        }
    }
}
