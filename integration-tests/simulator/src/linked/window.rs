//! An idempotent producer with up to five batches of the input in flight. It follows the owner, and never gives a batch up.
//!
//! In each round it sends all unanswered batches in order. It is connected to one cluster at a time.

use super::Side;
use super::pair::{Application, Pair, PairEvent};
use crate::laws::{Law, holds};
use crate::plan::INPUT;
use crate::sometimes::Sometimes;
use crate::wire::{Answer, Ask, Heard, InTransaction, ToBroker};
use protocol::error::ErrorCode;
use protocol::ids::{Millis, TopicPartition};
use std::collections::VecDeque;

/// Kafka's `max.in.flight.requests.per.connection`.
const IN_FLIGHT_MAX: u64 = 5;

#[derive(Debug)]
pub(super) struct Window {
    side: Side,
    id: Option<i64>,
    sequence: i32,
    batches: VecDeque<InTransaction>,
    pub(super) written_at: Millis,
}

impl Pair {
    pub(super) fn start_window(&mut self) {
        self.window = Some(Window { side: Side::East, id: None, sequence: 0, batches: VecDeque::new(), written_at: 0 });
        self.after(1_500, PairEvent::Turn(Application::Window));
    }

    pub(super) fn send_window(&mut self) {
        let pause = self.rng.between(200, 1_000);
        self.after(pause, PairEvent::Turn(Application::Window));
        let Some(mut window) = self.window.take_if(|_| !self.is_quiet) else { return };
        let side = self.followed(Application::Window, window.side, 50);
        if side != window.side {
            self.disconnect_window();
        }
        self.laws.tally.saw_if(side != window.side && window.batches.len() > 1, Sometimes::WindowCrossedSwitch);
        (window.side, window.id) = (side, window.id.or_else(|| self.new_producer_id(side)));
        let topic = self.worlds[side].quorum.image.topics.by_name(INPUT).map(|topic| topic.id);
        if let Some((id, topic)) = window.id.zip(topic) {
            for _ in window.batches.len() as u64..self.rng.between(1, IN_FLIGHT_MAX) {
                let (sequence, values) = (window.sequence, vec![self.new_values()[0]]);
                self.laws.in_order.extend(&values);
                window.batches.push_back(InTransaction { producer: (id, 0), sequence, values, confirmation: None });
                window.sequence += 1;
            }
            let at = TopicPartition { topic, partition: 0 };
            let to = self.ask_around(side, |image| image.topics.partition(at)?.leader);
            for (place, batch) in (0..).zip(window.batches.clone()) {
                let application = Application::InFlight { sequence: batch.sequence, place };
                let ask = Ask::Idempotent { batch, made_at: None, patience: 1_200 };
                self.call(application, (side, to), |op| ToBroker::Ask { op, at, ask });
            }
        }
        self.window = Some(window);
    }

    /// `place`: how many batches were sent before this one in its round.
    pub(super) fn window_hears(&mut self, sequence: i32, place: u64, heard: Option<Heard>) -> Result<(), String> {
        let window = self.window.as_mut().filter(|it| it.batches.front().is_some_and(|it| it.sequence == sequence));
        match window.zip(heard) {
            Some((window, Heard::Leader(Answer::Written { .. }))) => {
                window.batches.pop_front();
                window.written_at = self.now;
                Ok(())
            }
            Some((window, Heard::Leader(Answer::Refused(ErrorCode::OutOfOrderSequence)))) => {
                holds(Law::StoredOnceInOrder, place > 0, || format!("the oldest batch of {window:?} is out of order"))
            }
            _ => Ok(()),
        }
    }
}
