//! Each follower's position, as its leader knows it. A report counts only for one leader epoch, one registration of the
//! follower's broker and one subscription, and only if the logs agreed when that subscription began. So neither an
//! earlier process nor a late message can vouch for records.

use crate::input::{FollowerLog, SubscriptionId};
use crate::limits::{LARGE_BATCH_LAG_FACTOR, OBSERVER_BACKLOG_RECORDS_MIN};
use crate::small_map::SmallMap;
use protocol::ids::{BrokerEpoch, BrokerId, Millis};
use protocol::metadata::configs::FlushPolicy;

impl FollowerLog {
    pub(super) fn is_empty(&self) -> bool {
        self.log_start >= self.log_end
    }

    /// The offset up to which the follower holds records: on disk, if the topic (`synced_only`) or the follower itself
    /// goes by `sync`.
    pub(super) fn position(&self, synced_only: bool) -> u64 {
        let synced_only = synced_only || self.saved_policy == FlushPolicy::Sync;
        if synced_only { self.durable_end } else { self.log_end }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Follower {
    /// What it has reported last; None while it is not subscribed.
    pub(super) reported: Option<FollowerLog>,
    /// Its newest subscription. Older ones are late messages.
    newest: Option<(BrokerEpoch, SubscriptionId)>,
    pub(super) caught_up_at: Millis,
    /// When it last received a piece of a batch that takes long to copy.
    receiving_at: Millis,
    /// When it last did that, or got on with the records that were written meanwhile.
    excused_at: Millis,
    /// When it was last caught up before its present run of such batches.
    excused_from: Millis,
    /// The leader's log end at an earlier time. Once the follower reaches it, it was caught up at that time.
    goal: Option<(u64, Millis)>,
    /// Set if the follower started from an empty log under this leadership. All tombstones that the leader has
    /// forgotten since then were below this offset.
    copied: Option<u64>,
    /// Set by its first subscription under this leadership: the leader's log end if its own log was empty or far
    /// behind, else 0.
    backlog_end: Option<u64>,
    /// How far it must sync to join the ISR of a topic that does not sync: what was committed at that time.
    pub(super) sync_goal: Option<(u64, Millis)>,
}

impl Follower {
    fn new(now: Millis) -> Self {
        Self {
            reported: None,
            newest: None,
            caught_up_at: now,
            receiving_at: 0,
            excused_at: 0,
            excused_from: 0,
            goal: None,
            copied: None,
            backlog_end: None,
            sync_goal: None,
        }
    }

    /// Whether it began with an empty log or far behind, and still lacks records that the leader had then.
    pub(super) fn has_backlog(&self) -> bool {
        self.reported.zip(self.backlog_end).is_some_and(|(reported, end)| reported.log_end < end)
    }

    pub(super) fn is_caught_up(&self, synced_only: bool, leader_end: u64) -> bool {
        self.reported.is_some_and(|reported| reported.position(synced_only) >= leader_end)
    }

    /// When it has lagged for too long, unless it makes progress.
    pub(super) fn lags_at(&self, lag_max_ms: Millis) -> Millis {
        let latest = self.excused_from.saturating_add(lag_max_ms.saturating_mul(LARGE_BATCH_LAG_FACTOR));
        self.excused_at.saturating_add(lag_max_ms).min(latest).max(self.caught_up_at.saturating_add(lag_max_ms))
    }

    fn progressed(&mut self, synced_only: bool, leader_end: u64, now: Millis) {
        let Some(position) = self.reported.map(|reported| reported.position(synced_only)) else { return };
        if position >= leader_end {
            self.caught_up_at = now;
            self.goal = None;
        } else if let Some((goal, since)) = self.goal {
            if position >= goal {
                self.caught_up_at = self.caught_up_at.max(since);
                self.goal = Some((leader_end, now));
            }
        } else {
            self.goal = Some((leader_end, now));
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Positions {
    followers: SmallMap<BrokerId, Follower>,
}

impl Positions {
    /// Followers of a new leader: none is subscribed, and each counts as caught up now.
    pub(super) fn new(followers: impl IntoIterator<Item = BrokerId>, now: Millis) -> Self {
        Self { followers: followers.into_iter().map(|id| (id, Follower::new(now))).collect() }
    }

    /// Adds and removes followers so that these are left. Returns the subscriptions that this ended.
    pub(super) fn set_followers(&mut self, followers: &[BrokerId], now: Millis) -> Vec<(BrokerId, SubscriptionId)> {
        let ended: Vec<_> = self.subscriptions().filter(|(id, _)| !followers.contains(id)).collect();
        self.followers.retain(|id, _| followers.contains(id));
        for id in followers {
            if self.followers.get(id).is_none() {
                self.followers.insert(*id, Follower::new(now));
            }
        }
        ended
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (BrokerId, &Follower)> {
        self.followers.iter().map(|(id, f)| (*id, f))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (BrokerId, &mut Follower)> {
        self.followers.iter_mut().map(|(id, f)| (*id, f))
    }

    pub(super) fn get(&self, id: BrokerId) -> Option<&Follower> {
        self.followers.get(&id)
    }

    pub(super) fn reported(&self, id: BrokerId) -> Option<FollowerLog> {
        self.get(id).and_then(|follower| follower.reported)
    }

    /// All subscriptions for which batches are being sent.
    pub(super) fn subscriptions(&self) -> impl Iterator<Item = (BrokerId, SubscriptionId)> {
        self.followers.iter().filter_map(|(id, f)| f.reported.map(|reported| (*id, reported.subscription)))
    }

    /// Marks every follower that has the whole log as caught up now. Called before each step, because an idle follower
    /// sends nothing, and its lag starts only with the next batch.
    pub(super) fn refresh(&mut self, synced_only: bool, leader_end: u64, now: Millis) {
        for follower in self.followers.values_mut().filter(|f| f.is_caught_up(synced_only, leader_end)) {
            follower.caught_up_at = now;
            follower.goal = None;
        }
    }

    /// Registers a new subscription: discards the reports of the previous one, and ignores older ones from now on.
    /// Returns the replaced subscription, or `Err` if the new one is itself stale or not from a follower.
    pub(super) fn replace_subscription(&mut self, s: &FollowerLog) -> Result<Option<SubscriptionId>, ()> {
        let Some(follower) = self.followers.get_mut(&s.follower) else { return Err(()) };
        let offered = (s.broker_epoch, s.subscription);
        if follower.newest.is_some_and(|newest| offered <= newest) {
            return Err(());
        }
        follower.newest = Some(offered);
        Ok(follower.reported.take().map(|reported| reported.subscription))
    }

    /// The logs agree: from now on, what the follower reports under this subscription counts.
    pub(super) fn start(&mut self, s: &FollowerLog, synced_only: bool, leader_end: u64, now: Millis) {
        if let Some(follower) = self.followers.get_mut(&s.follower) {
            let is_far_behind = leader_end.saturating_sub(s.log_end) > OBSERVER_BACKLOG_RECORDS_MIN;
            follower.backlog_end.get_or_insert(if s.is_empty() || is_far_behind { leader_end } else { 0 });
            if s.is_empty() {
                follower.copied = Some(0);
            }
            let (log_start, durable_end) = (s.log_start.min(s.log_end), s.durable_end.min(s.log_end));
            follower.reported = Some(FollowerLog { log_start, durable_end, ..*s });
            (follower.goal, follower.sync_goal) = (None, None);
            follower.progressed(synced_only, leader_end, now);
        }
    }

    /// Applies a follower's report if it is plausible and belongs to the current subscription. Returns whether it was
    /// applied. A follower may report less than before: streams keep messages in order, and believing that it holds
    /// less is never unsafe.
    pub(super) fn acknowledge(&mut self, ack: &FollowerLog, synced_only: bool, leader_end: u64, now: Millis) -> bool {
        let Some(follower) = self.followers.get_mut(&ack.follower) else { return false };
        let Some(reported) = follower.reported.as_mut() else { return false };
        let same = reported.subscription == ack.subscription && reported.broker_epoch == ack.broker_epoch;
        let possible = ack.log_end <= leader_end && ack.durable_end.max(ack.log_start) <= ack.log_end;
        if !(same && possible) {
            return false;
        }
        let has_moved = ack.position(synced_only) > reported.position(synced_only);
        *reported = *ack;
        if has_moved && follower.caught_up_at < follower.receiving_at {
            follower.excused_at = now;
        }
        follower.progressed(synced_only, leader_end, now);
        true
    }

    /// Counts a piece of a large batch as progress, unless the follower has all records and only fails to sync them.
    pub(super) fn receiving(&mut self, id: BrokerId, subscription: SubscriptionId, leader_end: u64, now: Millis) {
        if let Some(follower) = self.followers.get_mut(&id)
            && follower.reported.is_some_and(|it| it.subscription == subscription && it.log_end < leader_end)
        {
            if follower.caught_up_at >= follower.receiving_at {
                follower.excused_from = follower.caught_up_at;
            }
            (follower.receiving_at, follower.excused_at) = (now, now);
        }
    }

    /// The lowest log end among the subscribed followers.
    pub(super) fn lowest_end(&self) -> u64 {
        self.followers.values().filter_map(|f| f.reported).map(|reported| reported.log_end).min().unwrap_or(u64::MAX)
    }

    /// Whether the follower's log was copied from the start under this leadership, and has all tombstones forgotten
    /// since.
    pub(super) fn is_copy(&self, s: &FollowerLog) -> bool {
        self.get(s.follower).and_then(|follower| follower.copied).is_some_and(|needed| s.log_end >= needed)
    }

    /// The leader has forgotten tombstones below this offset, which all followers that are subscribed have.
    pub(super) fn forgot(&mut self, below: u64) {
        for follower in self.followers.values_mut() {
            follower.copied = follower.copied.map(|needed| needed.max(below));
        }
    }

    /// Ends a subscription, if it is the current one. Returns whether it was.
    pub(super) fn end(&mut self, id: BrokerId, subscription: SubscriptionId) -> bool {
        let Some(follower) = self.followers.get_mut(&id) else { return false };
        if follower.reported.is_none_or(|reported| reported.subscription != subscription) {
            return false;
        }
        follower.reported = None;
        follower.goal = None;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::follower_log;

    const TWO: BrokerId = BrokerId(2);

    fn log(broker_epoch: u64, number: u64, log_end: u64, durable_end: u64) -> FollowerLog {
        FollowerLog { broker_epoch: BrokerEpoch(broker_epoch), log_end, durable_end, ..follower_log(number) }
    }

    /// Broker 2 has subscribed with a log that ends at 10.
    fn subscribed() -> Positions {
        let mut positions = Positions::new([TWO], 0);
        let s = log(7, 1, 10, 10);
        assert_eq!(positions.replace_subscription(&s), Ok(None));
        positions.start(&s, true, 100, 0);
        positions
    }

    fn position(positions: &Positions, synced_only: bool) -> Option<u64> {
        positions.reported(TWO).map(|reported| reported.position(synced_only))
    }

    #[test]
    fn only_reports_of_the_current_registration_and_subscription_move_a_position() {
        let cases = [
            ("an earlier registration", log(6, 1, 20, 20), 10),
            ("another subscription", log(7, 2, 20, 20), 10),
            ("the current ones", log(7, 1, 20, 15), 15),
            ("less than before", log(7, 1, 9, 9), 9),
            ("beyond the leader's log end", log(7, 1, 101, 101), 10),
            ("more on disk than in the log", log(7, 1, 20, 21), 10),
        ];
        for (what, ack, expected) in cases {
            let mut positions = subscribed();
            positions.acknowledge(&ack, true, 100, 1);
            assert_eq!(position(&positions, true), Some(expected), "{what}");
        }
    }

    #[test]
    fn a_follower_gets_time_for_what_was_written_during_a_large_batch_and_for_nothing_later() {
        let mut positions = subscribed();
        positions.receiving(TWO, SubscriptionId(1), 200, 19);
        let lags_at = |(end, now): (u64, Millis)| {
            positions.acknowledge(&log(7, 1, end, end), true, 10 * now, now);
            positions.get(TWO).map(|follower| follower.lags_at(5))
        };
        let acks = [(100, 20), (150, 24), (150, 25), (200, 28), (210, 32)];
        assert_eq!(acks.map(lags_at), [25, 29, 29, 33, 33].map(Some));
    }

    #[test]
    fn a_follower_that_stays_some_large_batches_behind_is_not_excused_for_ever() {
        let mut positions = subscribed();
        let lags = (4..1_000_u64).step_by(4).find(|now| {
            positions.receiving(TWO, SubscriptionId(1), now + 120, *now);
            positions.acknowledge(&log(7, 1, now + 100, now + 100), true, now + 120, *now);
            positions.get(TWO).is_some_and(|follower| follower.lags_at(5) <= *now)
        });
        assert_eq!(lags, Some(5 * LARGE_BATCH_LAG_FACTOR));
    }

    #[test]
    fn a_new_subscription_ends_the_one_before() {
        let mut positions = subscribed();
        assert_eq!(positions.replace_subscription(&log(7, 2, 10, 10)), Ok(Some(SubscriptionId(1))));
        assert_eq!(position(&positions, true), None, "until the logs are known to agree");
        assert!(!positions.acknowledge(&log(7, 1, 50, 50), true, 100, 1));
        assert_eq!(positions.replace_subscription(&log(7, 1, 10, 10)), Err(()));
        assert_eq!(positions.replace_subscription(&log(8, 1, 10, 10)), Ok(None), "a new process counts from 1 again");
    }

    #[test]
    fn a_follower_that_saved_sync_counts_synced_records_only_whatever_the_topic_says() {
        let mut positions = subscribed();
        positions.acknowledge(&log(7, 1, 40, 30), true, 100, 1);
        assert_eq!(position(&positions, false), Some(30));
        positions.acknowledge(&FollowerLog { saved_policy: FlushPolicy::Os, ..log(7, 1, 40, 30) }, false, 100, 1);
        assert_eq!((position(&positions, false), position(&positions, true)), (Some(40), Some(30)));
    }

    #[test]
    fn under_constant_load_a_follower_was_caught_up_when_the_offset_it_reached_was_the_leaders_end() {
        let mut positions = subscribed();
        let caught_up_at = |positions: &Positions| positions.get(TWO).map(|f| f.caught_up_at);
        positions.acknowledge(&log(7, 1, 90, 90), true, 200, 100);
        assert_eq!(caught_up_at(&positions), Some(0));
        positions.acknowledge(&log(7, 1, 150, 150), true, 300, 200);
        assert_eq!(caught_up_at(&positions), Some(0), "100 was the end at time 0");
        positions.acknowledge(&log(7, 1, 300, 300), true, 400, 300);
        assert_eq!(caught_up_at(&positions), Some(200), "300 was the end at time 200");
    }
}
