//! Random facts about one cluster link.

use super::FactGen;
use crate::ids::{LeaderEpoch, LinkId, TopicPartition};
use crate::limits::LINK_EPOCH_GAP;
use crate::metadata::image::MetadataImage;
use crate::metadata::links::{Link, LinkState, Patterns, Rewind, RewindTo, Terms};
use crate::metadata::record::{
    ConfigChosen, EpochsRaised, EpochsShown, Fact, KnownPrefix, LinkRemoved, PartitionsRewound, PartitionsWaiting,
    ProducerPrefixChosen, RaisedEpoch, RestoreMirrored, RewoundPartition, ShownPartition, TopicLinked,
};
use uuid::Uuid;

const LINK: LinkId = LinkId(Uuid::from_u128(0x11c));

impl FactGen {
    pub(super) fn links(&mut self, image: &MetadataImage) -> Option<Fact> {
        let choice = if image.links.is_empty() { 0 } else { self.rng.below(24) };
        match choice {
            0..5 => self.link_set(image),
            5 => Some(Fact::LinkRemoved(LinkRemoved { link: LINK })),
            6 => Some(Fact::ProducerPrefixChosen(ProducerPrefixChosen { prefix: image.cluster.next_prefix()? })),
            7 => {
                let known =
                    KnownPrefix { cluster: "east".to_owned(), prefix: 1 + u16::try_from(self.rng.below(8)).ok()? };
                image.cluster.prefixes_to_learn([known]).pop().map(Fact::PrefixLearned)
            }
            _ => self.of_linked_topic(image),
        }
    }

    fn link_set(&mut self, image: &MetadataImage) -> Option<Fact> {
        let (step, turn) = image.links.get(LINK).map_or((0, 1), |old| (old.step, old.turn));
        let excluded = self.rng.one_in(4).then(|| format!("t{}*", self.rng.below(10)));
        let (topics, excluded_topics) = (Patterns(vec!["t*".to_owned()]), Patterns(excluded.into_iter().collect()));
        Some(Fact::LinkSet(Link {
            id: LINK,
            name: "dr".to_owned(),
            terms: Terms { topics, excluded_topics, ..Terms::default() },
            state: *self.rng.pick(&LinkState::ALL)?,
            turn: turn + u64::from(self.rng.one_in(3)),
            step: step + 1,
            ..Link::default()
        }))
    }

    fn of_linked_topic(&mut self, image: &MetadataImage) -> Option<Fact> {
        let chosen = self.topic(image, true)?;
        let (topic, partition) = (chosen.id, u32::try_from(self.rng.below(chosen.partitions.len())).ok()?);
        if image.links.of_topic(topic).is_none() {
            return Some(Fact::TopicLinked(TopicLinked { topic, link: Some(LINK) }));
        }
        let log = image.links.foreign_log(TopicPartition { topic, partition });
        Some(match self.rng.below(12) {
            0 => Fact::TopicLinked(TopicLinked { topic, link: None }),
            1..4 => {
                let own_from = LeaderEpoch(log.own_from.0 + if self.rng.one_in(2) { LINK_EPOCH_GAP } else { 1 });
                Fact::EpochsRaised(EpochsRaised { topic, partitions: vec![RaisedEpoch { partition, own_from }] })
            }
            4..7 => {
                let offset = self.rng.bits() >> 40;
                let to = if self.rng.one_in(2) { RewindTo::End(offset) } else { RewindTo::Empty(offset) };
                let rewound = RewoundPartition { partition, rewind: Rewind { number: log.rewinds() + 1, to } };
                Fact::PartitionsRewound(PartitionsRewound { topic, partitions: vec![rewound] })
            }
            7 => Fact::ConfigChosen(ConfigChosen { topic, key: "retention.ms".to_owned() }),
            8 => {
                let partitions = vec![ShownPartition { partition, epoch: log.shown.next() }];
                Fact::EpochsShown(EpochsShown { topic, partitions })
            }
            9 => {
                let restored_below = vec![image.links.foreign_log(TopicPartition { topic, partition: 0 }).own_from];
                Fact::RestoreMirrored(RestoreMirrored { topic, renamed_below: restored_below.clone(), restored_below })
            }
            _ => Fact::PartitionsWaiting(PartitionsWaiting {
                topic,
                partitions: vec![partition],
                is_waiting: !log.is_waiting,
            }),
        })
    }
}
