//! Limits and timers of the gRPC services, each with its reason.

/// Requests of one produce stream that wait for their answers: small batches at a round trip of 100 ms.
pub const PRODUCE_IN_FLIGHT_PER_STREAM: usize = 4_096;
/// Bytes of a transaction's batches for which its coordinator is asked together. They are outside the budget until it has
/// answered, and one more may be as large as a batch can be.
pub const PRODUCED_TOGETHER_BYTES: usize = 1 << 20;
