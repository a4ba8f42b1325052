//! Delays the fetches of a mirror that is far behind while this broker's shards are strained by its own cluster's writes.

use broker_engine::mailbox::Shards;
use broker_engine::mailbox::paced_readers::{Readers, Step, mirror_gives_way};
use broker_engine::metadata::images::Images;
use broker_engine::partition::end_of;
use protocol::error::ApiError;
use protocol::ids::{LinkId, TopicPartition};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use transport::clock;

use crate::exchange::{Learned, Line};
use crate::planner::{Answer, Done, Fetched, Lane, Outcome, Question};

type Exchanged = Result<(Done, Learned, Line), ApiError>;

#[derive(Clone)]
pub(crate) struct GivingWay {
    shards: Shards,
    images: Arc<Images>,
    readers: Rc<RefCell<Readers<LinkId>>>,
}

/// One request to the source.
pub(crate) struct Turn {
    shared: GivingWay,
    link: LinkId,
    /// Empty if it need not give way.
    positions: Vec<(TopicPartition, u64)>,
}

impl GivingWay {
    pub(crate) fn new(shards: Shards, images: Arc<Images>) -> Self {
        Self { shards, images, readers: Rc::default() }
    }

    pub(crate) fn turn(&self, link: LinkId, lane: Lane, question: &Question) -> Turn {
        let positions = match (lane, question) {
            (Lane::Bulk(_), Question::Fetch(fetch)) if self.shards.catch_up_us_per_mib(clock::now()) > 0 => {
                fetch.partitions.iter().map(|wanted| (wanted.at, wanted.offset)).collect()
            }
            _ => Vec::new(),
        };
        Turn { shared: self.clone(), link, positions }
    }
}

impl Turn {
    pub(crate) async fn take(self, exchange: impl Future<Output = Exchanged>) -> Exchanged {
        let wait_ms =
            self.shared.readers.borrow().mirror_wait_ms(self.link, self.positions.iter().copied(), clock::now());
        if wait_ms > 0 {
            tokio::time::sleep(Duration::from_millis(wait_ms)).await;
        }
        let mut result = exchange.await;
        if let Ok((Done::Fetched(fetched), ..)) = &mut result {
            // The wait says nothing about the speed of the connection either.
            fetched.connect_ms += wait_ms;
            self.count(fetched);
        }
        result
    }

    fn count(&self, fetched: &Fetched) {
        let (GivingWay { shards, images, readers }, mut steps, mut bytes) = (&self.shared, Vec::new(), 0);
        for (at, offset) in &self.positions {
            if let Some(Answer { high_watermark: Some(end), outcome: Outcome::Records(records), .. }) =
                fetched.partitions.get(at)
            {
                let next = end_of(records).unwrap_or(*offset);
                steps.push((*at, Step { read: next.saturating_sub(*offset), next, end: *end }));
                bytes += records.len();
            }
        }
        if images.load().links.get(self.link).is_some_and(|link| mirror_gives_way(link, &steps, bytes)) {
            let now = clock::now();
            readers.borrow_mut().answered(
                self.link,
                &steps,
                (bytes as u64 * shards.catch_up_us_per_mib(now)) >> 20,
                now,
            );
        }
    }
}
