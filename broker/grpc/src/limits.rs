//! Limits and timers of the gRPC services, each with its reason.

/// Requests of one produce stream that wait for their answers: small batches at a round trip of 100 ms.
pub const PRODUCE_IN_FLIGHT_PER_STREAM: usize = 4_096;
/// Bytes of a transaction's batches that are confirmed with one request to its coordinator. They are outside the
/// produce budget until it answers, and the last batch added may exceed this by its full size.
pub const PRODUCED_TOGETHER_BYTES: usize = 1 << 20;
