//! Which partitions of a coordinators' topic this broker leads, from image to image, and how long other brokers may still
//! act for a former leader of them.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Millis, TopicPartition};
use protocol::limits::TRANSACTION_TRUST_MS;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::TRANSACTIONS_TOPIC;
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
    /// How long its coordinator must not answer. A former leader may not know yet that it was deposed, and answers until its lease
    /// ends. After an unclean election, other leaders may also still take batches of transactions that it has forgotten.
    pub quiet_ms: Millis,
}

/// The leader of a partition in some image.
#[derive(Debug, Clone, Copy)]
struct Seen {
    epoch: LeaderEpoch,
    leader: Option<(BrokerId, BrokerEpoch)>,
    /// The epoch of the last unclean election, in `__transaction_state`.
    given_up_in: Option<LeaderEpoch>,
    /// It outlasts further changes of leader.
    quiet_until: Millis,
}

/// What the last image said.
#[derive(Debug, Default)]
struct Leaderships(BTreeMap<TopicPartition, Seen>);

impl Leaderships {
    /// Takes a newer image. Returns the partitions that this broker leads.
    fn take(
        &mut self,
        image: &MetadataImage,
        topic: &str,
        me: BrokerId,
        (now, timers): (Millis, &Timers),
    ) -> BTreeMap<TopicPartition, Leadership> {
        let (former, mut led) = (std::mem::take(&mut self.0), BTreeMap::new());
        let Some(topic) = image.topics.by_name(topic) else { return led };
        for (partition, state) in (0..).zip(topic.partitions.iter()) {
            let (at, epoch) = (TopicPartition { topic: topic.id, partition }, state.leader_epoch);
            let leader = state.leader.and_then(|id| image.brokers.get(id)).map(|broker| (broker.id, broker.epoch));
            let election = image.topics.last_unclean(at).filter(|_| topic.name == TRANSACTIONS_TOPIC);
            let (former, given_up_in) = (former.get(&at), election.and_then(|election| election.leader_epoch));
            // An election in the first image counts as new. Only wall clocks could tell its age, and one of them may be wrong.
            let has_given_up = former.and_then(|seen| seen.given_up_in) != given_up_in;
            // Other brokers' clocks may run slower, so both times have a tenth added.
            let quiet_ms = if has_given_up {
                timers.fence_after_reset_ms + TRANSACTION_TRUST_MS * 11 / 10
            } else if is_contested(image, me, epoch, former) {
                timers.fence_after_reset_ms
            } else {
                0
            };
            let quiet_until = former.map_or(0, |seen| seen.quiet_until).max(now + quiet_ms);
            if state.leader == Some(me) {
                led.insert(at, Leadership { epoch, quiet_ms: quiet_until - now });
            }
            self.0.insert(at, Seen { epoch, leader, given_up_in, quiet_until });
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
    /// Takes a newer image, at a time on the monotonic clock. Returns whether a leadership in this topic has begun or ended.
    pub fn follow(
        &mut self,
        image: &MetadataImage,
        topic: &str,
        me: BrokerId,
        time: (Millis, &Timers),
        mut begin: impl FnMut(TopicPartition, Leadership) -> T,
    ) -> bool {
        let (mut led, before) = (self.leaderships.take(image, topic, me, time), self.all.len());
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

/// Whether a leader that this image deposes may still hold a lease. A fenced one does not, because controllers fence a broker only
/// after its lease has expired.
fn is_contested(image: &MetadataImage, me: BrokerId, epoch: LeaderEpoch, former: Option<&Seen>) -> bool {
    if epoch == LeaderEpoch::default() {
        // The first epoch has no previous leader.
        return false;
    }
    match former {
        Some(seen) if seen.epoch == epoch => false,
        Some(Seen { epoch: last, leader: Some((id, registered)), .. }) if last.next() == epoch => {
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
    use protocol::ids::TopicId;
    use protocol::metadata::draft::Fold;
    use protocol::metadata::names::OFFSETS_TOPIC;
    use protocol::metadata::record::{Assignment, BrokerRef, Fact, PartitionsCreated, TopicCreated, UncleanElection};

    const ME: BrokerId = BrokerId(1);
    const OTHER: BrokerId = BrokerId(2);

    fn contested(leaderships: &mut Leaderships, image: &MetadataImage) -> Vec<bool> {
        quiet_ms(leaderships, image, OFFSETS_TOPIC, 0).into_iter().map(|ms| ms > 0).collect()
    }

    fn quiet_ms(leaderships: &mut Leaderships, image: &MetadataImage, topic: &str, now: Millis) -> Vec<Millis> {
        leaderships.take(image, topic, ME, (now, &Timers::default())).into_values().map(|led| led.quiet_ms).collect()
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
        let quiet = quiet_ms(&mut Leaderships::default(), &deposed(&led_by(OTHER, 1), ME), OFFSETS_TOPIC, 0);
        assert!(quiet[0] * 100 >= Timers::default().lease_ms * 109);
    }

    #[test]
    fn a_further_change_of_leader_does_not_shorten_the_wait() {
        let (mut leaderships, first) = (Leaderships::default(), led_by(ME, 1));
        let mut image = deposed(&deposed(&deposed(&first, OTHER), ME), OTHER);
        contested(&mut leaderships, &image);
        let epoch = image.brokers.get(OTHER).expect("registered").epoch;
        image.fold(&Fact::BrokerFenced(BrokerRef { broker: OTHER, epoch }));
        assert_eq!(quiet_ms(&mut leaderships, &deposed(&image, ME), OFFSETS_TOPIC, 100), [340]);
    }

    #[test]
    fn after_an_unclean_election_no_producer_begins_while_a_leader_may_trust_a_forgotten_transaction() {
        let (mut leaderships, mut image) = (Leaderships::default(), led_by(ME, 1));
        let (topic, name) = (TopicId(uuid::Uuid::from_u128(777)), TRANSACTIONS_TOPIC.to_owned());
        image.fold(&Fact::TopicCreated(TopicCreated { topic, name, replication_factor: 1, created_ms: 0 }));
        let assignments =
            vec![Assignment { replicas: vec![ME], isr: vec![ME], leader: Some(ME), ..Assignment::default() }];
        image.fold(&Fact::PartitionsCreated(PartitionsCreated { topic, first: 0, assignments }));
        assert_eq!(quiet_ms(&mut leaderships, &image, TRANSACTIONS_TOPIC, 0), [0]);
        image.fold(&Fact::UncleanElection(UncleanElection {
            topic,
            partition: 0,
            leader: ME,
            leader_epoch: Some(LeaderEpoch(0)),
            last_epoch: None,
            log_end: 0,
            forced_now: false,
            at_ms: 0,
        }));
        let left = [1_000, 2_000, 9_000].map(|now| quiet_ms(&mut leaderships, &image, TRANSACTIONS_TOPIC, now)[0]);
        assert_eq!(left, [7_040, 6_040, 0]);
        for start in [9_000, 400 * 86_400_000] {
            let mut started = Leaderships::default();
            let left = [0, 1_000, 8_000].map(|ms| quiet_ms(&mut started, &image, TRANSACTIONS_TOPIC, start + ms)[0]);
            assert_eq!(left, [7_040, 6_040, 0], "a broker that starts waits once, however old the election seems");
        }
    }

    #[test]
    fn what_belongs_to_a_leadership_ends_with_its_epoch() {
        let (mut running, mut begun) = (Running::default(), 0);
        let mut follow = |image: &MetadataImage| {
            let has_changed = running.follow(image, OFFSETS_TOPIC, ME, (0, &Timers::default()), |_, _| {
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
