//! The names of the metrics that this layer reports. `protocol::metrics` describes them for operators.

/// Requests that no ACL permits, or that would change the cluster's own topics.
pub(crate) const REQUESTS_DENIED: &str = "seawall_requests_denied_total";
/// Lines that the audit log has left out of its file or its topic.
pub(crate) const AUDIT_LINES_LOST: &str = "seawall_audit_lines_lost_total";
/// Bytes of batches sent to consumers.
pub(crate) const BYTES_OUT: &str = "seawall_broker_bytes_out_total";
