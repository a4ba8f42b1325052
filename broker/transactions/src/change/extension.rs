//! What a record holds beyond Kafka's fields: the ids of the transaction's topics, and deferred markers.
//!
//! It follows Kafka's value, where tools and older releases stop reading, and is left out if it would be empty. It begins with a
//! version of its own. A later version may only append fields.

use super::{listed, partitions_of};
use crate::deferred::DeferredMarkers;
use crate::transaction::{Ending, Outcome, Producer};
use bytes::Bytes;
use kafka::wire::{Field, Reader, WireError, Writer};
use protocol::ids::TopicId;

const VERSION: i16 = 1;

#[derive(Debug, Default)]
pub(super) struct Extension {
    /// For each topic in Kafka's value, in order.
    pub(super) topic_ids: Vec<Option<TopicId>>,
    pub(super) deferred: Vec<DeferredMarkers>,
}

impl Extension {
    /// Reads what is left after Kafka's value.
    pub(super) fn read(reader: &mut Reader) -> Result<Self, WireError> {
        if reader.remaining() == 0 {
            return Ok(Self::default());
        }
        reader.at("extension");
        i16::read(reader)?;
        Ok(Self { topic_ids: read_ids(reader)?, deferred: Vec::read(reader)? })
    }

    pub(super) fn appended_to(&self, value: Bytes) -> Bytes {
        if self.deferred.is_empty() && self.topic_ids.iter().all(Option::is_none) {
            return value;
        }
        let mut writer = Writer::new(super::VERSION, true);
        VERSION.write(&mut writer);
        write_ids(self.topic_ids.iter().copied(), &mut writer);
        self.deferred.write(&mut writer);
        [vec![value], writer.finish()].concat().concat().into()
    }
}

/// An id of zeros stands for one that is not known.
fn read_ids(reader: &mut Reader) -> Result<Vec<Option<TopicId>>, WireError> {
    let ids = Vec::read(reader)?.into_iter().map(TopicId);
    Ok(ids.map(|id| (id != TopicId::default()).then_some(id)).collect())
}

fn write_ids(ids: impl Iterator<Item = Option<TopicId>>, writer: &mut Writer) {
    ids.map(|id| id.unwrap_or_default().0).collect::<Vec<_>>().write(writer);
}

impl Field for DeferredMarkers {
    fn read(reader: &mut Reader) -> Result<Self, WireError> {
        let producer = Producer { id: i64::read(reader)?, epoch: i16::read(reader)? };
        let outcome = if bool::read(reader)? { Outcome::Commit } else { Outcome::Abort };
        let ending = Ending { producer, outcome, bumps_epoch: bool::read(reader)? };
        Ok(Self { number: 0, ending, partitions: partitions_of(Vec::read(reader)?, &read_ids(reader)?) })
    }

    fn write(&self, writer: &mut Writer) {
        let Ending { producer, outcome, bumps_epoch } = self.ending;
        producer.id.write(writer);
        producer.epoch.write(writer);
        (outcome == Outcome::Commit).write(writer);
        bumps_epoch.write(writer);
        listed(&self.partitions).write(writer);
        write_ids(self.partitions.ids(), writer);
    }
}
