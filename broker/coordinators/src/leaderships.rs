//! Which partitions of a coordinators' topic this broker leads, from image to image, and whether another broker may still
//! answer in them.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::timers::Timers;
use std::collections::BTreeMap;

/// The epoch in which a broker leads a partition. None: it does not.
pub fn leads(image: &MetadataImage, me: BrokerId, at: TopicPartition) -> Option<LeaderEpoch> {
    let topic = image.topics.get(at.topic).filter(|topic| topic.is_live())?;
    topic
        .partition(at.partition)
        .filter(|partition| partition.leader == Some(me))
        .map(|partition| partition.leader_epoch)
}

/// A leadership of this broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership {
    /// Its epoch.
    pub epoch: LeaderEpoch,
    /// The former leader may not know yet that it was deposed, and answers until its lease ends.
    is_contested: bool,
}

impl Leadership {
    /// How long the previous leader may still answer after this broker has learned that it leads. The other broker's
    /// clock may run slower, so this is as long as a controller waits before it fences a broker.
    pub fn quiet_ms(self, timers: &Timers) -> Millis {
        if self.is_contested { timers.fence_after_reset_ms } else { 0 }
    }
}

/// The leader of a partition in some image.
#[derive(Debug, Clone, Copy)]
struct Seen {
    epoch: LeaderEpoch,
    leader: Option<(BrokerId, BrokerEpoch)>,
}

/// What the last image said.
#[derive(Debug, Default)]
struct Leaderships(BTreeMap<TopicPartition, Seen>);

impl Leaderships {
    /// Takes a newer image. Returns the partitions that this broker leads.
    fn take(&mut self, image: &MetadataImage, topic: &str, me: BrokerId) -> BTreeMap<TopicPartition, Leadership> {
        let (former, mut led) = (std::mem::take(&mut self.0), BTreeMap::new());
        let Some(topic) = image.topics.by_name(topic) else { return led };
        for (partition, state) in (0..).zip(topic.partitions.iter()) {
            let (at, epoch) = (TopicPartition { topic: topic.id, partition }, state.leader_epoch);
            let leader = state.leader.and_then(|id| image.brokers.get(id)).map(|broker| (broker.id, broker.epoch));
            if state.leader == Some(me) {
                let is_contested = is_contested(image, me, epoch, former.get(&at));
                led.insert(at, Leadership { epoch, is_contested });
            }
            self.0.insert(at, Seen { epoch, leader });
        }
        led
    }
}

/// One value for each partition that this broker leads, created when the leadership starts and dropped when it ends.
#[derive(Debug)]
pub struct Running<T> {
    leaderships: Leaderships,
    all: BTreeMap<TopicPartition, (LeaderEpoch, T)>,
}

impl<T> Default for Running<T> {
    fn default() -> Self {
        Self { leaderships: Leaderships::default(), all: BTreeMap::new() }
    }
}

impl<T> Running<T> {
    /// Takes a newer image. Returns whether a leadership in this topic has begun or ended.
    pub fn follow(
        &mut self,
        image: &MetadataImage,
        topic: &str,
        me: BrokerId,
        mut begin: impl FnMut(TopicPartition, Leadership) -> T,
    ) -> bool {
        let (mut led, before) = (self.leaderships.take(image, topic, me), self.all.len());
        self.all.retain(|at, (epoch, _)| led.get(at).is_some_and(|leadership| leadership.epoch == *epoch));
        led.retain(|at, _| !self.all.contains_key(at));
        let has_changed = !led.is_empty() || self.all.len() != before;
        self.all.extend(led.into_iter().map(|(at, leadership)| (at, (leadership.epoch, begin(at, leadership)))));
        has_changed
    }

    /// The value for a led partition.
    pub fn get_mut(&mut self, at: TopicPartition) -> Option<&mut T> {
        self.all.get_mut(&at).map(|(_, running)| running)
    }

    /// Every led partition, with its leader epoch and value.
    pub fn iter(&self) -> impl Iterator<Item = (TopicPartition, LeaderEpoch, &T)> {
        self.all.iter().map(|(at, (epoch, running))| (*at, *epoch, running))
    }

    /// Every led partition, with its leader epoch and mutable value.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (TopicPartition, LeaderEpoch, &mut T)> {
        self.all.iter_mut().map(|(at, (epoch, running))| (*at, *epoch, running))
    }
}

/// Whether the previous leader may still hold a lease. A fenced one does not, because controllers fence a broker only
/// after its lease has expired.
fn is_contested(image: &MetadataImage, me: BrokerId, epoch: LeaderEpoch, former: Option<&Seen>) -> bool {
    if epoch == LeaderEpoch::default() {
        // The first epoch has no previous leader.
        return false;
    }
    match former {
        Some(Seen { epoch: last, leader: Some((id, registered)) }) if last.next() == epoch => {
            let is_alive = |id| image.brokers.get(id).is_some_and(|b| b.epoch == *registered && !b.is_fenced());
            *id != me && is_alive(*id)
        }
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::{deposed, led_by};
    use protocol::metadata::draft::Fold;
    use protocol::metadata::names::OFFSETS_TOPIC;
    use protocol::metadata::record::{BrokerRef, Fact};

    const ME: BrokerId = BrokerId(1);
    const OTHER: BrokerId = BrokerId(2);

    fn contested(leaderships: &mut Leaderships, image: &MetadataImage) -> Vec<bool> {
        leaderships.take(image, OFFSETS_TOPIC, ME).into_values().map(|leadership| leadership.is_contested).collect()
    }

    #[test]
    fn a_new_partition_was_never_led_by_another_broker() {
        assert_eq!(contested(&mut Leaderships::default(), &led_by(ME, 1)), [false]);
        assert!(contested(&mut Leaderships::default(), &led_by(OTHER, 1)).is_empty());
    }

    #[test]
    fn a_former_leader_that_is_alive_may_still_answer() {
        let (mut leaderships, before) = (Leaderships::default(), led_by(OTHER, 1));
        contested(&mut leaderships, &before);
        let after = deposed(&before, ME);
        assert_eq!(contested(&mut leaderships, &after), [true]);
        assert_eq!(contested(&mut Leaderships::default(), &after), [true], "it is not known who that was");
    }

    #[test]
    fn a_former_leader_that_was_fenced_is_silent() {
        let (mut leaderships, mut image) = (Leaderships::default(), led_by(OTHER, 1));
        contested(&mut leaderships, &image);
        let epoch = image.brokers.get(OTHER).expect("registered").epoch;
        image.fold(&Fact::BrokerFenced(BrokerRef { broker: OTHER, epoch }));
        assert_eq!(contested(&mut leaderships, &deposed(&image, ME)), [false]);
    }

    #[test]
    fn a_former_leader_whose_clock_is_slower_is_silent_before_its_successor_answers() {
        let timers = Timers::default();
        let quiet_ms = |is_contested| Leadership { epoch: LeaderEpoch::default(), is_contested }.quiet_ms(&timers);
        assert!(quiet_ms(true) * 100 >= timers.lease_ms * 109 && quiet_ms(false) == 0);
    }

    #[test]
    fn what_belongs_to_a_leadership_ends_with_its_epoch() {
        let (mut running, mut begun) = (Running::default(), 0);
        let mut follow = |image: &MetadataImage| {
            let has_changed = running.follow(image, OFFSETS_TOPIC, ME, |_, _| {
                begun += 1;
                begun
            });
            (has_changed, running.iter().map(|(_, _, number)| *number).collect::<Vec<_>>())
        };
        let image = led_by(ME, 2);
        assert_eq!(follow(&image), (true, vec![1, 2]));
        assert_eq!(follow(&image), (false, vec![1, 2]));
        let lost = deposed(&image, OTHER);
        assert_eq!(follow(&lost), (true, vec![2]));
        assert_eq!(follow(&deposed(&lost, ME)), (true, vec![3, 2]));
    }
}
