//! Clients that change the cluster during the faults: they create and delete topics, set configs and delete records.
//!
//! Changes of topics and deleted records are judged by the checker. It has no check for configs, so [`Configs`]
//! compares them.

use super::history::source;
use super::workload::{ClientState, pause};
use crate::checker::event::{Answer, Change, Op, Process};
use crate::kit::eventually_async;
use crate::random::Random;
use crate::wire::{self, EARLIEST, LATEST};
use bytes::Bytes;
use protocol::error::{ApiError, Effect, ErrorCode};
use protocol::rpc::pb::admin::v1::{
    AlterConfigsRequest, ConfigEntry, CreateTopicRequest, DeleteTopicRequest, DescribeConfigsRequest,
    DescribeTopicsRequest, ResourceKind,
};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Client number of the first of them in the history.
const ADMIN: u32 = 2_000;

/// The client that deletes records.
const DELETER: Process = (2_100, 1);

/// Pause between two requests of a client.
const PAUSE: Duration = Duration::from_millis(150);

/// Topics that are created and deleted.
const TOPICS: [&str; 2] = ["comes", "goes"];

/// The config that is changed. Its values keep records for a week at least.
const CONFIG: &str = "retention.ms";

/// Its lowest value, ms.
const CONFIG_BASE: u64 = 700_000_000;

/// Creates, deletes and describes topics until the run stops. Several of these clients run at once.
pub async fn change_topics(shared: Arc<ClientState>, bootstrap: String, number: u32, seed: u64) {
    let addresses: Vec<&str> = bootstrap.split(',').collect();
    let mut random = Random::new(seed ^ u64::from(number));
    let process = (ADMIN + number, 1);
    while !shared.stopping() {
        let (address, topic) = (*random.one_of(&addresses), *random.one_of(&TOPICS));
        let change = *random.one_of(&[Change::Create, Change::Delete, Change::Describe, Change::Describe]);
        let of = shared.history.recorder.invoke(process, Op::Admin { topic: topic.to_owned(), change });
        let outcome = match change {
            Change::Create => create(address, topic).await,
            Change::Delete => delete(address, topic).await,
            Change::Describe => describe(address, topic).await,
        };
        match outcome {
            Ok(answer) => {
                shared.changes.fetch_add(u64::from(change != Change::Describe), Ordering::Relaxed);
                shared.history.recorder.ok(process, of, answer);
            }
            Err(error) => shared.history.failed(process, of, &error),
        }
        pause(PAUSE).await;
    }
}

async fn create(address: &str, topic: &str) -> Result<Answer, ApiError> {
    let request = CreateTopicRequest { name: topic.to_owned(), partitions: 2, replicas: 3, ..Default::default() };
    wire::ask(wire::admin(address).create_topic(request)).await.map(|_| Answer::Done)
}

async fn delete(address: &str, topic: &str) -> Result<Answer, ApiError> {
    let request = DeleteTopicRequest { name: topic.to_owned(), ..Default::default() };
    wire::ask(wire::admin(address).delete_topic(request)).await.map(|_| Answer::Done)
}

async fn describe(address: &str, topic: &str) -> Result<Answer, ApiError> {
    let request = DescribeTopicsRequest { names: vec![topic.to_owned()], ..Default::default() };
    let answer = wire::ask(wire::admin(address).describe_topics(request)).await?;
    let Some(found) = answer.topics.into_iter().next() else {
        return Err(ApiError::new(ErrorCode::Internal, "an answer without the topic asked for"));
    };
    match found.error.map(ApiError::from) {
        None => Ok(Answer::Exists(true)),
        Some(error) if error.code == ErrorCode::UnknownTopic => Ok(Answer::Exists(false)),
        Some(error) => Err(error),
    }
}

/// Deletes records of a topic, up to an offset below the high watermark, until the run stops.
pub async fn delete_records(
    shared: Arc<ClientState>,
    bootstrap: String,
    topic: &'static str,
    partitions: u32,
    seed: u64,
) {
    let addresses: Vec<&str> = bootstrap.split(',').collect();
    let mut random = Random::new(seed);
    let mut id: Option<Bytes> = None;
    while !shared.stopping() {
        pause(PAUSE).await;
        let address = *random.one_of(&addresses);
        let Some(topic_id) = id.clone() else {
            let known = wire::routing(address, topic).await.ok();
            id = known.and_then(|routing| Some(routing.topics.first()?.topic_id.clone()));
            continue;
        };
        let partition = u32::try_from(random.below(u64::from(partitions))).unwrap_or(0);
        let Some(first) = list(&shared, address, (topic, &topic_id, partition), false).await else { continue };
        let Some(last) = list(&shared, address, (topic, &topic_id, partition), true).await else { continue };
        if first >= last {
            continue;
        }
        // Sometimes all records.
        let before = if random.chance(10) { last } else { random.between(first, last) };
        let key = shared.history.key(topic, partition);
        let of = shared.history.recorder.invoke(DELETER, Op::DeleteRecords { key, before });
        match wire::delete_records(address, topic_id, partition, before).await {
            Ok((log_start, state)) => {
                shared.deletions.fetch_add(1, Ordering::Relaxed);
                shared.history.recorder.ok(DELETER, of, Answer::Deleted { log_start, source: source(&state) });
            }
            Err(error) => shared.history.failed(DELETER, of, &error),
        }
    }
}

async fn list(shared: &ClientState, address: &str, at: (&str, &Bytes, u32), latest: bool) -> Option<u64> {
    let (topic, id, partition) = at;
    let op = Op::ListOffset { key: shared.history.key(topic, partition), latest };
    let of = shared.history.recorder.invoke(DELETER, op);
    let which = if latest { LATEST } else { EARLIEST };
    match wire::list(wire::data(address), id.clone(), partition, which, None).await {
        Ok((offset, state)) => {
            shared.history.recorder.ok(DELETER, of, Answer::Offset { offset, source: source(&state) });
            Some(offset)
        }
        Err(error) => {
            shared.history.failed(DELETER, of, &error);
            None
        }
    }
}

/// The values of one config that a client set.
#[derive(Debug, Default)]
pub struct Configs {
    acknowledged: Option<u64>,
    /// Requests with unknown outcome. Each may still take effect at any time.
    uncertain: BTreeSet<u64>,
    changes: u64,
}

impl Configs {
    /// Whether the config may have this value at the end.
    fn explains(&self, value: Option<u64>) -> bool {
        value == self.acknowledged || value.is_some_and(|value| self.uncertain.contains(&value))
    }
}

/// Sets a topic's config to one value after the other until the run stops.
pub async fn change_configs(
    shared: Arc<ClientState>,
    bootstrap: String,
    topic: &'static str,
    kept: Arc<Mutex<Configs>>,
) {
    let addresses: Vec<&str> = bootstrap.split(',').collect();
    let mut turn = 0;
    while !shared.stopping() {
        pause(PAUSE).await;
        turn += 1;
        let value = CONFIG_BASE + turn;
        let address = addresses[usize::try_from(turn).unwrap_or(0) % addresses.len()];
        let request = AlterConfigsRequest {
            kind: ResourceKind::ResourceTopic.into(),
            name: topic.to_owned(),
            set: vec![ConfigEntry { key: CONFIG.to_owned(), value: value.to_string() }],
            unset: vec![],
            validate_only: false,
            ..Default::default()
        };
        let outcome = wire::ask(wire::admin(address).alter_configs(request)).await;
        let mut kept = kept.lock().expect("nobody panics while holding it");
        match outcome.map_err(|error| error.code.effect()) {
            Ok(_) => {
                kept.acknowledged = Some(value);
                kept.changes += 1;
            }
            Err(Effect::Unknown) => drop(kept.uncertain.insert(value)),
            Err(Effect::None) => {}
        }
    }
}

/// Checks the value of the config at the end. Returns how many changes were acknowledged.
///
/// # Errors
/// The value is wrong, or no change was acknowledged.
pub async fn check_configs(bootstrap: &str, topic: &str, kept: &Mutex<Configs>) -> Result<u64, String> {
    let described = eventually_async("the topic's configs are described", || async {
        let address = bootstrap.split(',').next().unwrap_or_default();
        let request = DescribeConfigsRequest { kind: ResourceKind::ResourceTopic.into(), name: topic.to_owned() };
        wire::call(wire::admin(address).describe_configs(request)).await
    })
    .await;
    let value = described.entries.iter().find(|entry| entry.key == CONFIG).and_then(|entry| entry.value.parse().ok());
    let kept = kept.lock().expect("nobody panics while holding it");
    match kept.explains(value) {
        _ if kept.changes == 0 => Err("no change of a config was ever acknowledged".to_owned()),
        true => Ok(kept.changes),
        false => Err(format!("{CONFIG} of {topic} is {value:?}, which does not fit {kept:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_config_has_the_last_acknowledged_value_or_an_uncertain_one() {
        let kept = Configs { acknowledged: Some(5), uncertain: BTreeSet::from([3, 7]), changes: 2 };
        assert!([Some(5), Some(3), Some(7)].into_iter().all(|value| kept.explains(value)));
        assert!([None, Some(4), Some(6)].into_iter().all(|value| !kept.explains(value)));
    }
}
