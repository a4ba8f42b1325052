//! The send queue of a replication stream. Queued messages go first, then acknowledgements, credit or positions, of
//! which only the newest are kept. So a slow stream gets fewer messages, not a longer queue. Small amounts of credit,
//! and positions without batches, wait to piggyback on another message, because a message of their own would cost more
//! than a small record.

use futures_util::Stream;
use parking_lot::Mutex;
use protocol::ids::Millis;
use protocol::rpc::pb::replication::v1 as wire;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::sync::Arc;
use tokio::sync::Notify;
use transport::bulk::SplitLeaderMessage;

use crate::limits;

/// Messages that can be merged until they are sent.
pub trait Merged: Default + Send + 'static {
    type Message: Debug + Send + 'static;
    /// Whether there is something that must be sent now.
    fn is_due(&self) -> bool;
    /// What has been merged, or a part of it, as one message; None: there is nothing.
    fn take(&mut self) -> Option<Self::Message>;
}

/// Acknowledgements by subscription, and credit to give back.
#[derive(Debug, Default)]
pub struct MergedAcks {
    acks: BTreeMap<u64, wire::Ack>,
    credit: u64,
    arriving_ms: Millis,
}

impl MergedAcks {
    pub(crate) fn ack(&mut self, ack: wire::Ack) {
        self.acks.insert(ack.subscription, ack);
    }
    pub(crate) fn credit(&mut self, bytes: u64) {
        self.credit += bytes;
    }
    pub(crate) fn arriving(&mut self, ms: Millis) {
        self.arriving_ms = ms;
    }
}

impl Merged for MergedAcks {
    type Message = wire::FollowerMessage;

    fn is_due(&self) -> bool {
        !self.acks.is_empty() || self.credit >= limits::CREDIT_BYTES_WITHHELD || self.arriving_ms > 0
    }

    fn take(&mut self) -> Option<Self::Message> {
        if self.acks.is_empty() && self.credit == 0 && self.arriving_ms == 0 {
            return None;
        }
        let Self { acks, credit: credit_bytes, arriving_ms } = std::mem::take(self);
        let acks = wire::Acks { acks: acks.into_values().collect(), credit_bytes, arriving_ms, is_reserved: false };
        Some(wire::FollowerMessage { message: Some(wire::follower_message::Message::Acks(acks)) })
    }
}

/// High watermarks and log starts without data, by subscription.
#[derive(Debug, Default)]
pub struct MergedAdvances {
    /// Each with the time since which its subscription has had positions to send.
    advances: BTreeMap<u64, (Millis, wire::Advance)>,
    released: bool,
}

impl MergedAdvances {
    /// Replaces earlier positions of the same subscription.
    pub fn advance(&mut self, advance: wire::Advance, now: Millis) {
        self.advances.entry(advance.subscription).or_insert((now, advance)).1 = advance;
    }

    /// Drops a subscription's waiting positions, because a push carries newer ones.
    pub(crate) fn overtaken(&mut self, subscription: u64) {
        self.advances.remove(&subscription);
    }

    /// Lets all positions go if one of them has waited long enough.
    pub(crate) fn release(&mut self, now: Millis) -> Released {
        self.released |= self.advances.values().any(|(since, _)| since + limits::ADVANCE_DELAY_MS <= now);
        match self.released {
            true => Released::All,
            false if self.advances.is_empty() => Released::NoneWaits,
            false => Released::NotYet,
        }
    }
}

/// What [`MergedAdvances::release`] has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Released {
    All,
    NotYet,
    NoneWaits,
}

impl Merged for MergedAdvances {
    type Message = SplitLeaderMessage;

    fn is_due(&self) -> bool {
        self.released
    }

    fn take(&mut self) -> Option<Self::Message> {
        let first = self.advances.pop_first();
        self.released = !self.advances.is_empty();
        let (_, (_, advance)) = first?;
        Some(wire::leader_message::Message::Advance(advance).into())
    }
}

#[derive(Debug)]
struct State<M: Merged> {
    queue: VecDeque<M::Message>,
    merged: M,
    closed: bool,
}

/// The sending half of a stream, shared between all that send on it.
#[derive(Debug)]
pub struct Outbox<M: Merged> {
    state: Mutex<State<M>>,
    wake: Notify,
}

impl<M: Merged> Default for Outbox<M> {
    fn default() -> Self {
        let state = State { queue: VecDeque::new(), merged: M::default(), closed: false };
        Self { state: Mutex::new(state), wake: Notify::new() }
    }
}

impl<M: Merged> Outbox<M> {
    /// Queues a message. The queue is bounded by its senders: handshakes by subscriptions, pushes by credit.
    pub fn push(&self, message: M::Message) {
        self.push_over(message, |_| {});
    }

    pub(crate) fn push_over(&self, message: M::Message, change: impl FnOnce(&mut M)) {
        let mut state = self.state.lock();
        change(&mut state.merged);
        state.queue.push_back(message);
        drop(state);
        self.wake.notify_one();
    }

    pub fn merge<T>(&self, change: impl FnOnce(&mut M) -> T) -> T {
        let mut state = self.state.lock();
        let changed = change(&mut state.merged);
        let due = state.merged.is_due();
        drop(state);
        if due {
            self.wake.notify_one();
        }
        changed
    }

    /// Ends the stream once the queue is sent.
    pub fn close(&self) {
        self.state.lock().closed = true;
        self.wake.notify_one();
    }

    /// The next message. None: there is none yet; Some(None): the stream ends.
    fn next(&self) -> Option<Option<M::Message>> {
        let mut state = self.state.lock();
        if let Some(message) = state.queue.pop_front() {
            return Some(Some(message));
        }
        let due = state.merged.is_due() || state.closed;
        if let Some(message) = due.then(|| state.merged.take()).flatten() {
            return Some(Some(message));
        }
        state.closed.then_some(None)
    }

    /// All messages in the order in which they are sent. For one reader.
    pub fn messages(self: Arc<Self>) -> impl Stream<Item = M::Message> + Send + 'static {
        futures_util::stream::unfold(self, |outbox| async move {
            loop {
                let woken = outbox.wake.notified();
                if let Some(next) = outbox.next() {
                    return next.map(|message| {
                        drop(woken);
                        (message, outbox.clone())
                    });
                }
                woken.await;
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::StreamExt;
    use wire::follower_message::Message;

    fn ack(subscription: u64, log_end: u64) -> wire::Ack {
        wire::Ack { subscription, log_end, ..wire::Ack::default() }
    }

    #[tokio::test]
    async fn a_slow_stream_is_sent_the_newest_acknowledgements_and_all_credit() {
        let outbox: Arc<Outbox<MergedAcks>> = Arc::default();
        for end in 1..=3 {
            outbox.merge(|m| m.ack(ack(7, end)));
            outbox.merge(|m| m.credit(100));
        }
        outbox
            .push(wire::FollowerMessage { message: Some(Message::Unsubscribe(wire::Unsubscribe { subscription: 1 })) });
        outbox.close();
        let sent: Vec<_> = outbox.messages().filter_map(|m| async { m.message }).collect().await;
        assert!(matches!(sent[0], Message::Unsubscribe(_)), "the queue goes first");
        let Message::Acks(acks) = &sent[1] else { panic!("acknowledgements follow") };
        assert_eq!((acks.acks.len(), acks.acks[0].log_end, acks.credit_bytes), (1, 3, 300));
        assert_eq!(sent.len(), 2);
    }

    #[tokio::test]
    async fn a_waiting_reader_is_woken() {
        let outbox: Arc<Outbox<MergedAdvances>> = Arc::default();
        let mut stream = Box::pin(outbox.clone().messages());
        let reader = tokio::spawn(async move { stream.next().await });
        tokio::task::yield_now().await;
        outbox.merge(|m| m.advance(wire::Advance { subscription: 2, log_start: 5, ..wire::Advance::default() }, 0));
        outbox.merge(|m| m.release(limits::ADVANCE_DELAY_MS));
        let message = reader.await.expect("the reader ends").expect("a message");
        assert!(matches!(message.message, wire::leader_message::Message::Advance(a) if a.log_start == 5));
    }

    #[test]
    fn positions_wait_for_the_next_push_or_until_they_are_released() {
        let outbox: Outbox<MergedAdvances> = Outbox::default();
        let advance = |subscription| wire::Advance { subscription, ..wire::Advance::default() };
        let sent = |next: Option<Option<SplitLeaderMessage>>| next.flatten().map(|says| says.message);
        outbox.merge(|m| m.advance(advance(1), 0));
        outbox.merge(|m| m.advance(advance(2), 0));
        assert_eq!(sent(outbox.next()), None, "nobody waits for them");
        let push = wire::leader_message::Message::Push(wire::Push { subscription: 1, ..wire::Push::default() });
        outbox.push_over(push.clone().into(), |m| m.overtaken(1));
        assert_eq!(sent(outbox.next()), Some(push));
        assert_eq!(sent(outbox.next()), None);
        outbox.merge(|m| m.release(limits::ADVANCE_DELAY_MS));
        assert_eq!(sent(outbox.next()), Some(wire::leader_message::Message::Advance(advance(2))));
        outbox.merge(|m| m.advance(advance(3), 0));
        assert_eq!(sent(outbox.next()), None, "it waits anew");
    }

    #[test]
    fn positions_wait_from_the_time_at_which_the_follower_fell_behind() {
        let (mut merged, delay) = (MergedAdvances::default(), limits::ADVANCE_DELAY_MS);
        let advance = wire::Advance { subscription: 1, ..wire::Advance::default() };
        merged.advance(advance, 0);
        merged.overtaken(1);
        assert_eq!(merged.release(delay), Released::NoneWaits);
        merged.advance(advance, 5);
        merged.advance(advance, 7);
        assert_eq!((merged.release(delay), merged.is_due()), (Released::NotYet, false));
        assert_eq!((merged.release(5 + delay), merged.is_due()), (Released::All, true));
    }

    #[test]
    fn small_amounts_of_credit_are_sent_with_the_next_acknowledgement() {
        let outbox: Outbox<MergedAcks> = Outbox::default();
        outbox.merge(|m| m.credit(limits::CREDIT_BYTES_WITHHELD - 1));
        assert!(outbox.next().is_none());
        outbox.merge(|m| m.credit(1));
        assert!(outbox.next().is_some(), "a leader without credit would wait for ever");
        outbox.merge(|m| m.credit(1));
        outbox.merge(|m| m.ack(ack(7, 1)));
        let Some(Some(wire::FollowerMessage { message: Some(Message::Acks(acks)) })) = outbox.next() else {
            panic!("an acknowledgement does not wait")
        };
        assert_eq!((acks.acks.len(), acks.credit_bytes), (1, 1));
    }
}
