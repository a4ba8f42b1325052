//! What a transactional producer asks its coordinator, in right and wrong orders. Its transactions have a partition of
//! `__consumer_offsets` and no records.

use super::World;
use kafka::messages::*;

/// The first version of EndTxn that raises the producer's epoch.
const EPOCH_BUMP_SINCE: i16 = 5;

/// Requests of one producer.
const STEPS: usize = 8;

/// A producer's id, as Kafka named it, and its epoch.
type Producer = (i64, i16);

pub(super) fn live(world: &mut World<'_>) {
    world.aside(String::new(), |world| {
        let id = world.new_name("transactional");
        let key = id.clone();
        world.pair.ask(&FindCoordinatorRequest { key: key.clone(), key_type: 1, coordinator_keys: vec![key] });
        let Some(mut current) = init(world, &id) else { return };
        // A client keeps to one version.
        let newest = world.chance(50);
        let version = if newest { EPOCH_BUMP_SINCE } else { world.below(EPOCH_BUMP_SINCE as u64) as i16 };
        let (mut former, mut done) = (current, Vec::new());
        for _ in 0..STEPS {
            let is_former = former != current && world.chance(40);
            let producer = if is_former { former } else { current };
            let step = world.one_of(&["init", "add", "add", "add", "commit", "commit", "abort", "abort"]);
            let whose = if is_former { " with the former epoch" } else { "" };
            let edition = if newest { 2 } else { 1 };
            world.pair.case =
                format!("transaction.version {edition}: {step}{whose} after {}", done.last().unwrap_or(&"init"));
            let next = match step {
                "init" => init(world, &id),
                "add" => add(world, &id, producer),
                _ => end(world, version, &id, producer, step == "commit"),
            };
            if let Some(next) = next {
                done.push(step);
                if next != current {
                    (former, current) = (current, next);
                }
            }
            if !world.pair.is_apart {
                // Also waits until both have written their markers.
                world.pair.ask(&DescribeTransactionsRequest { transactional_ids: vec![id.clone()] });
            }
        }
    });
}

fn init(world: &mut World<'_>, id: &str) -> Option<Producer> {
    let transaction_timeout_ms = world.one_of(&[600_000, 600_000, 600_000, 900_000, 900_000, 900_001, 0]);
    let request =
        InitProducerIdRequest { transactional_id: Some(id.to_owned()), transaction_timeout_ms, ..Default::default() };
    let response = world.pair.ask(&request);
    (response.error_code == 0 && !world.pair.is_apart).then_some((response.producer_id, response.producer_epoch))
}

fn add(world: &mut World<'_>, id: &str, producer: Producer) -> Option<Producer> {
    let (transactional_id, group_id, (producer_id, producer_epoch)) = (id.to_owned(), id.to_owned(), producer);
    let response = world.pair.ask(&AddOffsetsToTxnRequest { transactional_id, producer_id, producer_epoch, group_id });
    (response.error_code == 0).then_some(producer)
}

fn end(world: &mut World<'_>, version: i16, id: &str, producer: Producer, committed: bool) -> Option<Producer> {
    let (transactional_id, (producer_id, producer_epoch)) = (id.to_owned(), producer);
    let response =
        world.pair.ask_in(version, &EndTxnRequest { transactional_id, producer_id, producer_epoch, committed });
    let next = if version < EPOCH_BUMP_SINCE { producer } else { (response.producer_id, response.producer_epoch) };
    (response.error_code == 0).then_some(next)
}
