//! Events: what the controllers have decided, and why.

use super::{Admin, pb};
use crate::error::Error;
use crate::nodes::Node;

impl Admin {
    /// The events from this time on, in ms since 1970, oldest first. The cluster needs `metadata.version` 9.
    pub async fn list_events(&self, since_ms: u64) -> Result<pb::ListEventsResponse, Error> {
        self.query("list events", pb::ListEventsRequest { since_ms }, Node::list_events).await
    }
}
