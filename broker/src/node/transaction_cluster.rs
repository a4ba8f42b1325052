//! What coordinators of transactions need of the cluster: producer ids, and leaders that write markers. This broker may be
//! such a leader itself.

use kafka::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use protocol::error::ApiError;
use protocol::ids::BrokerId;
use std::ops::Range;

use broker_coordinators::Cluster;
use broker_coordinators::limits::{MARKERS_PATIENCE_MS, PRODUCER_IDS_TAKEN};
use broker_engine::metadata::images::Images;
use broker_kafka::write_markers;
use broker_requests::transaction_coordinators::Transactions;
use broker_requests::{Caller, Context};

/// The version in which markers are sent. It has all fields.
const VERSION: i16 = 2;

/// Writes markers for local partitions directly, and sends the others to their leaders.
#[derive(Debug)]
pub(crate) struct TransactionCluster {
    pub(crate) context: Context,
    pub(crate) transactions: Transactions,
}

impl Cluster for TransactionCluster {
    fn images(&self) -> &Images {
        &self.context.images
    }

    fn producer_ids(&self) -> Result<Range<i64>, ApiError> {
        self.context.producer_ids.take(&self.context.images.load().cluster, PRODUCER_IDS_TAKEN)
    }

    async fn report(&self, doubts: Vec<String>) {
        self.transactions.doubts.report_eventually(doubts).await;
    }

    async fn write_markers(
        &self,
        to: BrokerId,
        request: WriteTxnMarkersRequest,
    ) -> Result<WriteTxnMarkersResponse, ApiError> {
        if to == self.transactions.me {
            return Ok(write_markers(&self.context, &self.transactions, &Caller::own(), request).await);
        }
        self.transactions.peers.ask(to, VERSION, &request, MARKERS_PATIENCE_MS).await
    }
}
