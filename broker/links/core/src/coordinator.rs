//! The coordinator of all links of a cluster.
//!
//! * State: the records of `__links` ([`crate::store`]), a [`Run`] for each link in the image, and links that are being created.
//! * Inputs: images, requests of operators and of peers, results of jobs, the time.
//! * Effects: records, answers and jobs.
//! * Invariants: every request gets one answer. Without links and requests there is no deadline.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LinkId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::rpc::links::check_name;
use protocol::rpc::pb::link::v1::SyncResponse;
use protocol::rpc::pb::links::v1::{CoordinatorRequest, DescribeLinksRequest, DescribeLinksResponse, PeerSync};
use protocol::rpc::pb::links::v1::{coordinator_request::Request, coordinator_response::Response};
use std::collections::BTreeMap;

use crate::context::{Cx, Out};
use crate::creation::{Created, Creations};
use crate::effects::{Done, Effect, Now, Record, RequestId};
use crate::exchange::Incoming;
use crate::inspect;
use crate::lane::Lane;
use crate::prefixes;
use crate::run::{Ends, Run, lost_creation, witness};
use crate::store::Store;

/// Decides everything about the links of one cluster. It changes at once, as if every [`Effect::Append`] had succeeded.
#[derive(Debug)]
pub struct Coordinator {
    image: MetadataImage,
    is_image_new: bool,
    store: Store,
    out: Out,
    runs: BTreeMap<LinkId, Run>,
    /// Links that do not run until a switch that a recovery has lost is made again, each with the time of its next attempt.
    recovering: BTreeMap<LinkId, (Lane, Option<Millis>)>,
    creations: Creations,
}

impl Coordinator {
    /// Creates an empty state. The seed must be random, because ids of links and cuts come from it.
    pub fn new(image: MetadataImage, seed: u64) -> Self {
        let (store, creations) = (Store::default(), Creations::default());
        Self {
            image,
            is_image_new: true,
            store,
            out: Out::new(seed),
            runs: BTreeMap::new(),
            recovering: BTreeMap::new(),
            creations,
        }
    }

    /// Takes a newer image. If it may matter, [`Self::next_deadline`] is due at once.
    ///
    /// Running links get none of another incarnation. A recovery ends every leadership, and the next coordinator checks it against the log.
    pub fn set_image(&mut self, image: MetadataImage) {
        let (new, old) = (image.cluster.incarnation, self.image.cluster.incarnation);
        if (new == old || self.runs.is_empty()) && (image.batch_no > self.image.batch_no || new > old) {
            (self.image, self.is_image_new) = (image, true);
        }
    }

    /// A record that changes nothing.
    pub fn nothing() -> Record {
        Store::nothing()
    }

    /// Replays a record of the log. Returns an error if it cannot be decoded; such a record stays in the log.
    pub fn replay(&mut self, record: &Record) -> Result<(), String> {
        self.store.replay(record)
    }

    /// The next part of the live state. `after` is the last record of the previous part; an empty part marks the end.
    pub fn snapshot(&self, after: Option<&Record>, max_bytes: usize) -> Vec<Record> {
        self.store.snapshot(after, max_bytes)
    }

    /// Starts serving, after the whole log has been replayed. The image must be one in which this broker leads `__links`.
    pub fn begin(&mut self, now: Now) -> Vec<Effect> {
        self.out.now = now;
        for link in self.store.links().into_iter().filter(|link| self.image.links.get(*link).is_none()) {
            self.store.remove_link(&mut self.out, link);
        }
        self.tick(now)
    }

    /// Does what is due.
    pub fn tick(&mut self, now: Now) -> Vec<Effect> {
        self.catch_up(now);
        while let Some(done) = self.out.overdue() {
            self.deliver(done);
        }
        let due = self.runs.iter().filter(|(_, run)| run.wake.is_some_and(|wake| wake <= now.mono));
        for link in due.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.step(link, |_, _| {});
        }
        self.finish()
    }

    /// When [`Self::tick`] has something to do.
    pub fn next_deadline(&self) -> Option<Millis> {
        if self.image.links.is_empty() && self.runs.is_empty() && self.creations.is_empty() {
            return None;
        }
        if self.is_image_new {
            return Some(0);
        }
        let attempts = self.recovering.values().filter_map(|(_, wake)| *wake);
        self.runs.values().filter_map(|run| run.wake).chain(attempts).chain(self.out.next_overdue()).min()
    }

    /// Takes the result of a job.
    pub fn done(&mut self, done: Done, now: Now) -> Vec<Effect> {
        self.catch_up(now);
        self.deliver(done);
        self.finish()
    }

    /// Answers a request, perhaps later.
    pub fn handle(&mut self, id: RequestId, request: CoordinatorRequest, now: Now) -> Vec<Effect> {
        self.catch_up(now);
        if let Err(error) = self.accept(id, request) {
            self.out.reply_now(id, Err(error));
        }
        self.finish()
    }

    fn accept(&mut self, id: RequestId, request: CoordinatorRequest) -> Result<(), ApiError> {
        if !self.recovering.is_empty() {
            // Brokers ask again after this error.
            return Err(ApiError::new(
                ErrorCode::NotCoordinator,
                "a switch that a recovery has lost is being made again",
            ));
        }
        let unknown =
            || ApiError::new(ErrorCode::UnsupportedVersion, "the coordinator of links does not know this request");
        match request.request.ok_or_else(unknown)? {
            Request::Describe(request) if self.needs_survey(&request) => {
                let link = self.named(&request.name)?.id;
                self.step(link, |run, cx| run.describe_afresh(cx, id, request));
            }
            Request::Describe(request) => {
                let response = self.describe(&request)?;
                self.out.reply_now(id, Ok(Response::Describe(response)));
            }
            Request::Create(request) => self.creations.create(&self.image, &mut self.out, id, request)?,
            Request::Alter(request) => self.order(id, &request.name, |run, cx| run.alter(cx, id, &request))?,
            Request::Delete(request) => self.order(id, &request.name, |run, cx| run.delete(cx, id, request.force))?,
            Request::Switch(request) => self.order(id, &request.name, |run, cx| run.switch(cx, id, &request))?,
            Request::Sync(sync) => self.sync(id, sync)?,
        }
        Ok(())
    }

    fn named(&self, name: &str) -> Result<&Link, ApiError> {
        check_name(name)?;
        self.image.links.by_name(name).ok_or_else(|| {
            let names: Vec<_> = self.image.links.iter().map(|link| link.name.as_str()).collect();
            let limit =
                if names.is_empty() { "none, since this cluster has no links".to_owned() } else { names.join(", ") };
            ApiError::bad(ErrorCode::UnknownLink, "name", name, limit)
        })
    }

    /// Whether an operator asks an owner about one link. Lists, health and the backup ask too often to have a survey of their own.
    fn needs_survey(&self, request: &DescribeLinksRequest) -> bool {
        let has_lag = |link: &Link| link.state == LinkState::Owning && link.is_mirrored;
        !request.with_cut_offsets && self.image.links.by_name(&request.name).is_some_and(has_lag)
    }

    fn describe(&self, request: &DescribeLinksRequest) -> Result<DescribeLinksResponse, ApiError> {
        let mut links: Vec<_> =
            if request.name.is_empty() { self.image.links.iter().collect() } else { vec![self.named(&request.name)?] };
        links.sort_by_key(|link| &link.name);
        let describe = |link: &Link| {
            Some(self.runs.get(&link.id)?.describe(&self.image, &self.store, request, Ends::Sampled, self.out.now))
        };
        Ok(DescribeLinksResponse { links: links.into_iter().filter_map(describe).collect() })
    }

    fn order(
        &mut self,
        id: RequestId,
        name: &str,
        give: impl FnOnce(&mut Run, &mut Cx) -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        let link = self.named(name)?.id;
        self.step(link, |run, cx| {
            if let Err(error) = give(run, cx) {
                cx.out.reply_now(id, Err(error));
            }
        });
        Ok(())
    }

    fn sync(&mut self, id: RequestId, sync: PeerSync) -> Result<(), ApiError> {
        let incoming = Incoming::read(&self.image, id, sync)?;
        let link = incoming.theirs.id;
        if self.runs.contains_key(&link) {
            self.step(link, |run, cx| run.called(cx, incoming));
            return Ok(());
        }
        let has_lost_link = lost_creation::can_be_repeated(&self.image, &self.store, &incoming.theirs)
            && !prefixes::knows_only_namesake(&self.image, &incoming.from);
        let may_create = if incoming.request.repeats_creation { has_lost_link } else { !self.store.was_deleted(link) };
        if incoming.request.is_new && !incoming.request.is_deleted && may_create {
            if incoming.request.repeats_creation {
                lost_creation::note(&self.image, &mut self.store, &mut self.out, &incoming.theirs);
            }
            self.creations.arrive(&self.image, &mut self.out, incoming)?;
        } else {
            let identity = Some(inspect::identity(&self.image));
            let response = SyncResponse { identity, has_lost_link, ..SyncResponse::default() };
            self.out.reply(id, Ok(Response::Sync(response)));
        }
        Ok(())
    }

    fn deliver(&mut self, done: Done) {
        let Some(link) = self.out.finish(&done) else { return };
        if let (Some((lane, _)), Done::Command(job, result)) = (self.recovering.get_mut(&link), &done) {
            lane.done(*job, result, self.out.now);
            self.catch_up(self.out.now);
        } else if let Some(done) = self.creations.done(&self.image, &mut self.out, link, done) {
            self.step(link, |run, cx| run.done(cx, done));
        }
    }

    /// Gives a link an input, and lets it do all that it can.
    fn step(&mut self, link: LinkId, input: impl FnOnce(&mut Run, &mut Cx)) {
        let (Some(link), Some(run)) = (self.image.links.get(link), self.runs.get_mut(&link)) else { return };
        let mut cx = Cx::new(&self.image, link, &mut self.out, &mut self.store);
        run.observe(&mut cx);
        input(run, &mut cx);
        run.advance(&mut cx);
    }

    /// Brings the runs in line with the image, so that no input meets a link in a state that it has left.
    fn catch_up(&mut self, now: Now) {
        self.out.now = now;
        if !std::mem::take(&mut self.is_image_new) && self.recovering.is_empty() {
            return;
        }
        let gone: Vec<_> = self.runs.keys().copied().filter(|link| self.image.links.get(*link).is_none()).collect();
        for link in gone {
            self.store.remove_link(&mut self.out, link);
            if let Some(run) = self.runs.remove(&link) {
                run.end(&self.image, &mut self.out);
            }
        }
        let mut recovering = std::mem::take(&mut self.recovering);
        for link in self.image.links.iter() {
            let mut cx = Cx::new(&self.image, link, &mut self.out, &mut self.store);
            let (mut lane, _) = recovering.remove(&link.id).unwrap_or_default();
            if !witness::roll_forward(&mut cx, &mut lane) {
                self.recovering.insert(link.id, (lane, cx.wake));
                continue;
            }
            witness::note(&mut cx);
            self.runs.entry(link.id).or_insert_with(|| Run::load(&mut cx));
        }
        self.hand_over();
        for link in self.runs.keys().copied().collect::<Vec<_>>() {
            self.step(link, |_, _| {});
        }
    }

    /// Passes the requests that have created links on to their runs.
    fn hand_over(&mut self) {
        for (link, created) in self.creations.take_finished(&self.image, &mut self.out) {
            self.step(link, |run, cx| match created {
                Created::Mirror(id, response) => run.created(cx, id, response),
                Created::Source(incoming) => run.called(cx, *incoming),
            });
        }
    }

    fn finish(&mut self) -> Vec<Effect> {
        self.hand_over();
        self.out.take()
    }
}
