//! What the handler of every request gets, and how it reads partitions and leader epochs from a request.

use kafka::frame::RequestHeader;
use protocol::error::ApiError;
use protocol::ids::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::reconnect::Reconnects;
use broker_coordinators::Coordinators;
use broker_links::Links;
use broker_requests::admin::Admin;
use broker_requests::logins::Logins;
use broker_requests::transaction_coordinators::Transactions;
use broker_requests::{Caller, Context, known_partition};

/// What handlers need. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Service {
    pub me: BrokerId,
    /// The cluster of the data directory, known before any image is.
    pub cluster_id: Uuid,
    pub context: Context,
    pub admin: Admin,
    pub groups: Coordinators,
    pub transactions: Transactions,
    pub links: Links,
    pub logins: Logins,
    pub reconnects: Reconnects,
    pub stop: CancellationToken,
}

/// The context of a request: its caller and API version.
#[derive(Debug, Clone)]
pub(crate) struct Asked {
    pub(crate) caller: Caller,
    pub(crate) version: i16,
}

impl Asked {
    /// `caller` is what the connection knows of the client.
    pub(crate) fn new(caller: &Caller, header: RequestHeader) -> Self {
        Self { caller: Caller { client_id: header.client_id, ..caller.clone() }, version: header.version }
    }
}

/// [`known_partition`] for a topic that may have been given by id. Unauthorized callers do not learn which partitions
/// it has.
pub(crate) fn partition_of(
    caller: &Caller,
    image: &MetadataImage,
    topic: TopicId,
    number: i32,
) -> Result<TopicPartition, ApiError> {
    known_partition(image, topic, number).map_err(|error| caller.hide(image, topic, error))
}

/// A leader epoch of a request. None: any.
pub(crate) fn epoch(epoch: i32) -> Option<LeaderEpoch> {
    u32::try_from(epoch).ok().map(LeaderEpoch)
}
