//! The action that writes one record, with `acks=all`.

use super::command::Command;
use super::form::Control::{Flag, Lines, Number, Text};
use super::form::Field;
use super::plan::{Action, Plan, Planned, Request};
use super::topics::{described, subject};
use crate::error::ApiError;
use crate::limits::PRODUCE_TIME;
use bytes::Bytes;
use client_cli::size;
use client_core::{Admin, Effect, ProducerRecord, RecordHeader};

pub(super) fn actions() -> Vec<Action> {
    let fields = [
        Field::required(Text, "topic", "Topic"),
        Field::optional(Text, "key", "Key"),
        Field::optional(Lines, "value", "Value"),
        Field::optional(Lines, "headers", "Headers").help("One on each line, as NAME=VALUE."),
        Field::optional(Number, "partition", "Partition").help("By default the key decides."),
        Field::optional(Flag, "tombstone", "Tombstone")
            .help("Write no value, which deletes the key from a compacted topic."),
    ];
    vec![Action::new("record.produce", "Produce record", fields, |request| Box::pin(produce(request)))]
}

async fn produce(Request { admin, input }: Request) -> Planned {
    let (topic, key, value) = (input.text("topic"), input.optional("key"), input.text("value"));
    let (headers, partition) = (input.pairs("headers")?, input.optional_number("partition")?);
    let (is_tombstone, length) = (input.flag("tombstone"), size(value.len() as u64));
    if is_tombstone && !value.is_empty() {
        return Err(ApiError::invalid("value", format!("{length} long"), "none in a tombstone"));
    }
    let description = described(&admin, &topic).await?;
    let count = description.partition_count;
    if let Some(partition) = partition.filter(|partition| *partition >= count) {
        return Err(ApiError::invalid("partition", partition, format!("less than {count}")));
    }
    let what = if is_tombstone { "a tombstone".to_owned() } else { format!("a record with a value of {length}") };
    let place = partition.map(|partition| format!("partition {partition} of ")).unwrap_or_default();
    let command = Command::new("produce").stdin(&value).argument(&topic).flag("whole", true).options("key", &key);
    let command = command.pairs("header", &headers).options("partition", partition).flag("tombstone", is_tombstone);
    let plan = Plan::new(format!("This writes {what} to {place}topic {topic}."), command);
    let plan = if is_tombstone { plan.about_if_given(subject(&description)).destructive(&topic) } else { plan };
    let header = |(key, value): (String, String)| RecordHeader { key, value: Some(value.into()) };
    let record = ProducerRecord {
        topic: topic.into(),
        partition,
        key: key.map(Bytes::from),
        value: (!is_tombstone).then(|| value.into()),
        headers: headers.into_iter().map(header).collect(),
        timestamp: None,
    };
    plan.then(write(admin, record))
}

async fn write(admin: Admin, record: ProducerRecord) -> Result<String, ApiError> {
    let time = PRODUCE_TIME.as_millis().to_string();
    let producer = admin.producer(|config| config.set("delivery.timeout.ms", &time)?.set("max.block.ms", &time))?;
    let delivery = producer.send(record).await.map_err(|refused| refused.error)?;
    let written = delivery.await.map_err(|failure| {
        let mut error = ApiError::from(failure.error);
        if failure.effect == Effect::Unknown {
            error.message = format!("the record may have been written: {}", error.message);
        }
        error
    })?;
    let offset = written.offset.map(|offset| format!(" at offset {offset}")).unwrap_or_default();
    Ok(format!("The record was written to {}/{}{offset}.", written.topic, written.partition))
}
