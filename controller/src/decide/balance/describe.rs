//! A plan as `seawall balance` shows it.

use super::{BrokerShare, Mode, Plan, Share, Step, Stuck, is_paused};
use crate::decide::limits::{BALANCE_MOVING_LISTED_MAX, MOVES_LISTED_MAX};
use crate::decide::lookup::live;
use crate::decide::membership::standing::Standing;
use crate::decide::replicas::moves;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1 as wire;

/// One word for what the balancer is doing.
pub(super) fn state(image: &MetadataImage, plan: &Plan) -> &'static str {
    if Mode::of(image) == Mode::Off {
        "off"
    } else if is_paused(image) {
        "paused"
    } else if plan.left.moves > 0 {
        "moving"
    } else if !plan.stuck.is_empty() {
        "stuck"
    } else if !plan.waits_for.is_empty() {
        "waiting"
    } else {
        "balanced"
    }
}

pub(crate) fn describe(
    image: &MetadataImage,
    standing: &Standing,
    plan: &Plan,
    with_steps: bool,
) -> wire::DescribeBalanceResponse {
    let planned = |step: &Step| {
        Some(wire::PlannedMove {
            topic: live(image, step.at)?.0.name.clone(),
            partition: step.at.partition,
            from: convert::brokers_wire(&step.from),
            to: convert::brokers_wire(&step.to),
            reason: step.reason.name().to_owned(),
            bytes: step.bytes,
        })
    };
    let listed = if with_steps { MOVES_LISTED_MAX } else { 0 };
    let mut moving = moves::describe(image, standing);
    moving.truncate(BALANCE_MOVING_LISTED_MAX);
    wire::DescribeBalanceResponse {
        mode: Mode::of(image).name().to_owned(),
        paused: is_paused(image),
        state: state(image, plan).to_owned(),
        waits_for: plan.waits_for.clone(),
        stuck: plan
            .stuck
            .iter()
            .cloned()
            .map(|Stuck { what, why, next }| wire::StuckRepair { what, why, next })
            .collect(),
        notes: plan.notes.clone(),
        moves_left: plan.left.moves,
        moves_total: plan.total.moves,
        bytes_left: plan.left.bytes,
        bytes_total: plan.total.bytes,
        seconds_left: plan.seconds_left,
        moving,
        planned: plan.steps.iter().take(listed).filter_map(planned).collect(),
        planned_total: plan.steps.len() as u64,
        brokers: plan.shares.iter().map(|share| broker(image, share)).collect(),
    }
}

fn broker(image: &MetadataImage, share: &BrokerShare) -> wire::BrokerBalance {
    let convert = |Share { replicas, bytes, leaders, traffic }| wire::BrokerShare {
        replicas,
        bytes,
        leaders,
        leader_bytes_per_second: traffic,
    };
    wire::BrokerBalance {
        broker_id: share.broker.0,
        locality: image.brokers.get(share.broker).map(|broker| broker.locality.to_string()).unwrap_or_default(),
        disk_percent: share.disk_percent.and_then(|percent| i32::try_from(percent).ok()).unwrap_or(-1),
        now: Some(convert(share.now)),
        planned: Some(convert(share.planned)),
    }
}
