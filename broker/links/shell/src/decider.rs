//! Fits the coordinator of links into the shell that also runs those of groups and transactions.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use groups::{Client, Now, RequestId, Topics};
use kafka::records::Record;
use protocol::error::ApiError;
use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::LINKS_TOPIC;
use protocol::rpc::pb::links::v1::{CoordinatorRequest, CoordinatorResponse};

use broker_coordinators::decider::{Decider, Decision};
use links::{Coordinator, Done, Effect, Job};

/// The coordinator of links. Its settings are the whole image.
#[derive(Debug)]
pub struct LinkDecider(Coordinator);

impl Decider for LinkDecider {
    const TOPIC: &'static str = LINKS_TOPIC;
    /// Each step of a switch waits for an image, while clients wait for the switch.
    const TOPICS_DELAY_MS: Millis = 0;
    type Settings = MetadataImage;
    type Request = CoordinatorRequest;
    type Response = Result<CoordinatorResponse, ApiError>;
    type Job = Job;
    type Done = Done;

    fn new(image: MetadataImage, seed: u64) -> Self {
        Self(Coordinator::new(image, seed))
    }

    fn settings_in(image: &MetadataImage) -> MetadataImage {
        image.clone()
    }

    fn configure(&mut self, image: MetadataImage, _: Now) {
        self.0.set_image(image);
    }

    fn nothing() -> Record {
        Coordinator::nothing()
    }

    fn replay(&mut self, record: &Record) -> Result<(), String> {
        self.0.replay(record).map_err(|error| error.to_string())
    }

    fn begin(&mut self, now: Now) -> Vec<Decision<Self>> {
        decisions(self.0.begin(time(now)))
    }

    fn handle(
        &mut self,
        id: RequestId,
        _: &Client,
        request: CoordinatorRequest,
        _: &dyn Topics,
        now: Now,
    ) -> Vec<Decision<Self>> {
        decisions(self.0.handle(links::RequestId(id.0), request, time(now)))
    }

    fn done(&mut self, done: Done, now: Now) -> Vec<Decision<Self>> {
        decisions(self.0.done(done, time(now)))
    }

    fn tick(&mut self, _: &dyn Topics, now: Now) -> Vec<Decision<Self>> {
        decisions(self.0.tick(time(now)))
    }

    fn next_deadline(&self) -> Option<Millis> {
        self.0.next_deadline()
    }

    fn snapshot(&self, after: Option<&Record>, max_bytes: usize) -> Vec<Record> {
        self.0.snapshot(after, max_bytes)
    }
}

fn time(now: Now) -> links::Now {
    links::Now { mono: now.mono, wall: now.wall, earliest: now.earliest, latest: now.latest, gaps: now.gaps }
}

fn decisions(effects: Vec<Effect>) -> Vec<Decision<LinkDecider>> {
    let decision = |effect| match effect {
        Effect::Append(records) => Decision::Append(records),
        Effect::Reply(id, response) => Decision::Reply(RequestId(id.0), response),
        Effect::ReplyNow(id, response) => Decision::ReplyNow(RequestId(id.0), response),
        Effect::Do(job) => Decision::Do(job),
    };
    effects.into_iter().map(decision).collect()
}
