//! Why there is no cut, in words for operators.

use protocol::error::ApiError;
use protocol::ids::{BrokerId, LinkId};
use protocol::rpc::pb::cuts::v1::Step;

use crate::limits::HOLD_MS;

/// Why a cut was not begun, or was discarded. The next one can be tried at once.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CutError {
    #[error("the scope of the cut is invalid: {0}")]
    BadScope(ApiError),
    #[error("there is no link with id {0}")]
    UnknownHolder(LinkId),
    #[error("no broker is active")]
    NoBroker,
    #[error("partition {partition} of {topic} has no leader{}", and_others(.others))]
    NoLeader { topic: String, partition: u32, others: usize },
    #[error("broker {broker} could not {}: {error}", task(.step))]
    Failed { broker: BrokerId, step: Step, error: ApiError },
    #[error("topics or partitions came or went during the cut, as broker {broker} sees it")]
    ExtentChanged { broker: BrokerId },
    #[error("the leader of partition {partition} of {topic} has changed during the cut, or cannot answer yet")]
    NotCovered { topic: String, partition: u32 },
    #[error("broker {broker} has newer metadata than the broker that takes the cut, so leaders may have changed")]
    NewerMetadata { broker: BrokerId },
    #[error("the cut took longer than the {} ms for which commits are held", HOLD_MS)]
    TooSlow,
}

fn and_others(others: &usize) -> String {
    if *others == 0 { String::new() } else { format!(", like {others} more that the cut needs") }
}

fn task(step: &Step) -> &'static str {
    match step {
        Step::Hold => "hold commits",
        Step::Offsets => "report the offsets of groups",
        Step::Ends => "report the ends of partitions",
        Step::Release => "confirm that it held commits",
        Step::Unspecified => "take part in the cut",
    }
}
