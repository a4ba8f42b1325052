//! How this controller goes from one incarnation of the cluster to the next.
//!
//! A failover first *seals* the surviving controllers: they stop Raft for good. One of them, the founder, then *begins* the new incarnation
//! from its log, as the only voter. That is the one step that cannot be undone. Every other controller, survivor or lost, hears of it from
//! `announce`, sets its Raft directory aside, and joins like a controller with a new disk. After `quorum recover` they only stop.
//!
//! Each step is durable before it is answered. A step that needs another Raft ends with a restart of the controller within its process.

pub(crate) mod absentees;
pub(crate) mod announce;
pub(crate) mod files;

use crate::clock;
use crate::decide::events::record_incarnation;
use crate::limits::RIVAL_MEMORY_MS;
use crate::quorum::recovery::Survivor;
use crate::quorum::{Halt, Quorum, VoterId, VoterNode, VoterSpec};
use files::{Files, Standing};
use log::LogError;
use log::data_dir::DataDir;
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::Millis;
use protocol::locality::{DataCentre, Locality};
use protocol::metadata::failover::{Sites, fail_over, record_lossless};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::Endpoint;
use protocol::metadata::recovery::{are_rivals, follows};
use protocol::rpc::convert;
use protocol::rpc::pb::recovery::v1::{
    AnnounceRequest, AnnounceResponse, BeginRequest, FormerBroker, Latecomers, Lineage, Rival, SealRequest, Voter,
};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::MutexGuard;
use tokio_util::sync::CancellationToken;
use transport::machine;

pub(crate) struct Succession {
    files: Files,
    /// Weak, so that the lock on the directory ends with the controller, whatever tasks are left.
    directory: Weak<DataDir>,
    quorum: Arc<Quorum>,
    halt: Halt,
    pub(crate) locality: Locality,
    standing: Mutex<Standing>,
    lineage: Mutex<Option<Lineage>>,
    /// Nodes of rival incarnations: the incarnation of each, and when it was last heard of, unless that was before the start.
    rivals: Mutex<BTreeMap<Endpoint, (u64, Option<Millis>)>>,
    /// What the file of rivals holds.
    stored_rivals: Mutex<Vec<Rival>>,
    /// Held during a step.
    stepping: tokio::sync::Mutex<()>,
    /// Cancelled when the controller has to start again. No step is taken after that.
    pub(crate) restart: CancellationToken,
}

fn refused(text: String) -> ApiError {
    ApiError::new(ErrorCode::RefusedBySafetyRule, text)
}

fn data_centre(text: &str) -> Result<DataCentre, ApiError> {
    text.parse().map_err(|_| ApiError::bad(ErrorCode::InvalidRequest, "lost", text, "region/dc"))
}

pub(crate) fn is_in(locality: &str, dc: &DataCentre) -> bool {
    locality.parse::<Locality>().is_ok_and(|locality| dc.contains(&locality))
}

pub(crate) fn voter_wire(voter: VoterId, node: &VoterNode) -> Voter {
    let endpoint = Endpoint { host: node.host.clone(), port: node.port };
    let (directory, locality) = (convert::uuid_bytes(voter.directory), node.locality.clone());
    Voter { id: voter.id, directory, endpoint: Some(endpoint.into()), locality }
}

fn voter_spec(voter: &Voter) -> Result<VoterSpec, ApiError> {
    let Endpoint { host, port } = convert::endpoint("voters.endpoint", voter.endpoint.clone())?;
    let directory = convert::uuid("voters.directory", &voter.directory)?;
    let node = VoterNode { host, port, locality: voter.locality.clone() };
    Ok(VoterSpec { voter: VoterId { id: voter.id, directory }, node })
}

/// The lineage of the incarnation that begins with `image`.
pub(crate) fn lineage_of(image: &MetadataImage, lost: String, controllers: Vec<Voter>) -> Lineage {
    let brokers = image.brokers.iter().map(|b| FormerBroker { id: b.id.0, internal: Some((&b.internal).into()) });
    Lineage { incarnation: image.cluster.incarnation, lost, controllers, brokers: brokers.collect(), latecomers: None }
}

/// The nodes in this controller's log that the lineage does not name.
fn latecomers(survivor: &Survivor, lineage: &Lineage) -> Latecomers {
    let voters = survivor.voter_sets.iter().flatten().map(|spec| voter_wire(spec.voter, &spec.node));
    let Lineage { mut controllers, mut brokers, .. } = lineage_of(&survivor.image, String::new(), voters.collect());
    controllers.retain(|voter| lineage.controllers.iter().all(|known| known.endpoint != voter.endpoint));
    brokers.retain(|broker| !lineage.brokers.contains(broker));
    Latecomers { controllers, brokers }
}

impl Succession {
    /// Reads the files, and stops Raft if this controller is sealed or has left its incarnation. Call it before any message is served.
    pub(crate) async fn open(
        files: Files,
        directory: &Arc<DataDir>,
        quorum: Arc<Quorum>,
        locality: Locality,
        halt: Halt,
    ) -> Result<Arc<Self>, LogError> {
        let (standing, lineage) = (files.standing()?, files.lineage()?);
        if standing != Standing::default() {
            quorum.stop_raft().await;
            match &standing.seal {
                Some(seal) if standing.successor == 0 => tracing::warn!(
                    "this controller is sealed and does not vote: finish with `seawall dc failover --lost {}`, or add --cancel",
                    seal.lost
                ),
                _ => tracing::warn!(
                    successor = standing.successor,
                    "a newer incarnation has replaced this controller's: it does not vote; format it with --join to use it again"
                ),
            }
        }
        let stored = |rival: Rival| Some((Endpoint::try_from(rival.address?).ok()?, (rival.incarnation, None)));
        let stored_rivals = files.rivals()?;
        let rivals = stored_rivals.iter().cloned().filter_map(stored).collect();
        let succession = Self {
            files,
            directory: Arc::downgrade(directory),
            quorum,
            halt,
            locality,
            standing: Mutex::new(standing),
            lineage: Mutex::default(),
            rivals: Mutex::new(rivals),
            stored_rivals: Mutex::new(stored_rivals),
            stepping: tokio::sync::Mutex::default(),
            restart: CancellationToken::new(),
        };
        if let Some(lineage) = lineage {
            succession.adopt(lineage);
        }
        if succession.failed_over_from().is_some() && succession.standing() == Standing::default() {
            // Brokers are restarting. If they find no active controller here, they try the lost ones first.
            succession.quorum.lead_if_alone().await;
        }
        Ok(Arc::new(succession))
    }

    fn adopt(&self, lineage: Lineage) {
        if !lineage.lost.is_empty() {
            self.quorum.await_voters(lineage.controllers.iter().map(|voter| voter.id).collect());
        }
        *self.lineage.lock() = Some(lineage);
    }

    pub(crate) fn standing(&self) -> Standing {
        self.standing.lock().clone()
    }

    /// The newer incarnation for which this controller has left its own.
    pub(crate) fn successor(&self) -> Option<u64> {
        Some(self.standing.lock().successor).filter(|successor| *successor > 0)
    }

    pub(crate) fn lineage(&self) -> Option<Lineage> {
        self.lineage.lock().clone()
    }

    /// The data centre whose loss began this controller's incarnation, as `region/dc`.
    pub(crate) fn failed_over_from(&self) -> Option<String> {
        self.lineage.lock().as_ref().map(|lineage| lineage.lost.clone()).filter(|lost| !lost.is_empty())
    }

    /// The addresses at which rival incarnations were heard of lately.
    pub(crate) fn rivals(&self, now: Millis) -> BTreeMap<u64, Vec<String>> {
        let mut found: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        for (at, (incarnation, heard)) in self.rivals.lock().iter() {
            if heard.is_some_and(|heard| now.saturating_sub(heard) < RIVAL_MEMORY_MS) {
                found.entry(*incarnation).or_default().push(format!("{}:{}", at.host, at.port));
            }
        }
        found
    }

    /// All nodes that belonged to a rival when they were last heard of. A further incarnation would overrule them.
    pub(crate) fn known_rivals(&self) -> Vec<Rival> {
        let rivals = self.rivals.lock();
        rivals
            .iter()
            .map(|(at, (incarnation, _))| Rival { incarnation: *incarnation, address: Some(at.into()) })
            .collect()
    }

    /// Records which incarnation the node at this address belongs to. Call it during a step.
    async fn note(&self, at: &Endpoint, ours: u64, theirs: u64) {
        if are_rivals(ours, theirs) {
            let known = self.rivals.lock().insert(at.clone(), (theirs, Some(transport::clock::now())));
            if known.is_none_or(|(_, heard)| heard.is_none()) {
                let address = format!("{}:{}", at.host, at.port);
                tracing::error!(
                    ours,
                    theirs,
                    address,
                    "two incarnations of the cluster run: see `seawall cluster health`"
                );
            }
        } else {
            self.rivals.lock().remove(at);
        }
        let known = self.known_rivals();
        if known != *self.stored_rivals.lock() {
            match self.write(move |files| files.store_rivals(known.clone()).map(|()| known)).await {
                Ok(stored) => *self.stored_rivals.lock() = stored,
                Err(error) => tracing::warn!(%error, "what this controller has heard of rivals is not stored yet"),
            }
        }
    }

    pub(crate) async fn survivor(&self) -> Result<Survivor, ApiError> {
        let unreadable = |error| format!("this controller's log cannot be read: {error}");
        self.quorum.survivor().await.map_err(|error| ApiError::new(ErrorCode::Internal, unreadable(error)))
    }

    /// The incarnation that the Raft directory belongs to, 0 if it is blank.
    async fn incarnation(&self) -> Result<u64, ApiError> {
        let stored = self.lineage.lock().as_ref().map(|lineage| lineage.incarnation);
        match stored.unwrap_or_else(|| self.quorum.committed().cluster.incarnation) {
            // A controller that has started without a leader has applied nothing of its log.
            0 => Ok(self.survivor().await?.image.cluster.incarnation),
            known => Ok(known),
        }
    }

    async fn step(&self) -> Result<MutexGuard<'_, ()>, ApiError> {
        let guard = self.stepping.lock().await;
        if self.restart.is_cancelled() {
            return Err(ApiError::new(ErrorCode::ShuttingDown, "this controller is starting again"));
        }
        Ok(guard)
    }

    /// Like [`Self::step`], for a step that was decided for this incarnation.
    async fn step_in(&self, incarnation: u64) -> Result<MutexGuard<'_, ()>, ApiError> {
        let guard = self.step().await?;
        let ours = match self.successor() {
            Some(successor) => successor,
            None => self.incarnation().await?,
        };
        if ours != incarnation || self.successor().is_some() {
            return Err(ApiError::bad(ErrorCode::WrongIncarnation, "incarnation", incarnation, ours));
        }
        Ok(guard)
    }

    /// Writes files. On a full disk the step can be tried again; any other error halts the controller.
    async fn write<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Files) -> Result<T, LogError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let files = self.files.clone();
        match machine::blocking(move || work(&files)).await {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(error)) if error.shortage().is_some() => Err(ApiError::new(ErrorCode::DiskFull, error.to_string())),
            Ok(Err(error)) => Err(ApiError::new(ErrorCode::Internal, self.halt.now(&error).to_string())),
            Err(error) => Err(ApiError::new(ErrorCode::ShuttingDown, error.to_string())),
        }
    }

    async fn stand(&self, standing: Standing) -> Result<(), ApiError> {
        let stopped = || ApiError::new(ErrorCode::ShuttingDown, "this controller is stopping");
        let (stored, directory) = (standing.clone(), self.directory.upgrade().ok_or_else(stopped)?);
        self.write(move |files| files.store_standing(&directory, &stored)).await?;
        *self.standing.lock() = standing;
        Ok(())
    }

    /// Stops voting and acknowledging in `incarnation`. `is_active`: this controller leads, and a majority answers it.
    pub(crate) async fn seal(&self, incarnation: u64, mut seal: SealRequest, is_active: bool) -> Result<(), ApiError> {
        let lost = data_centre(&seal.lost)?;
        let _step = self.step_in(incarnation).await?;
        if lost.contains(&self.locality) {
            return Err(refused(format!("this controller is in {lost} itself")));
        }
        if let Some(earlier) = self.standing().seal {
            if earlier.lost != seal.lost {
                return Err(refused(format!("this controller is sealed for the loss of {}", earlier.lost)));
            }
            seal.survivors.extend(earlier.survivors);
            seal.survivors.sort_unstable();
            seal.survivors.dedup();
        }
        // Controllers that have failed over before are working. They do it again to overrule a rival.
        let overrules = seal.overrules && self.failed_over_from().is_some_and(|from| from == seal.lost);
        if is_active && !overrules {
            return Err(refused("no failover is needed: this controller is active".to_owned()));
        }
        self.stand(Standing { seal: Some(seal), ..Standing::default() }).await?;
        self.quorum.stop_raft().await;
        tracing::warn!(%lost, incarnation, "sealed for a failover: this controller votes no more in its incarnation");
        Ok(())
    }

    /// Takes a seal back, unless a new incarnation has begun here.
    pub(crate) async fn unseal(&self, incarnation: u64) -> Result<(), ApiError> {
        let _step = self.step_in(incarnation).await?;
        if self.standing().seal.is_some() {
            self.stand(Standing::default()).await?;
            tracing::warn!(incarnation, "the failover was cancelled: this controller votes again");
            self.restart.cancel();
        }
        Ok(())
    }

    /// Begins the incarnation after `incarnation`, and returns its number.
    pub(crate) async fn begin(&self, incarnation: u64, request: BeginRequest) -> Result<u64, ApiError> {
        let lost = data_centre(&request.lost)?;
        let _step = self.step_in(incarnation).await?;
        if self.standing().seal.is_none_or(|seal| seal.lost != request.lost) {
            return Err(refused(format!("this controller is not sealed for the loss of {lost}")));
        }
        let survivor = self.survivor().await?;
        let (last, named) = (survivor.last.unwrap_or_default(), (request.last_term, request.last_index));
        if last != named {
            return Err(refused(format!("this controller's log ends at {last:?}, the verdict was about {named:?}")));
        }
        let Some(old) = survivor.voter_sets.iter().flatten().find(|spec| spec.voter == self.quorum.me()) else {
            return Err(refused("this controller is not a voter".to_owned()));
        };
        // A new directory id keeps out messages from controllers that have restarted and do not know their incarnation yet.
        let me = VoterSpec { voter: VoterId { directory: machine::uuid_v4(), ..old.voter }, node: old.node.clone() };
        let controllers = self.former_controllers(&survivor, &lost);
        let voters = u16::try_from(controllers.len()).unwrap_or(u16::MAX);
        let is_lossless = request.lossless && !self.may_have_rival(&survivor);
        let sites = Sites { lost, kept: DataCentre::of(&self.locality) };
        let (random, at_ms) = (machine::random(), clock::wall());
        let preparing = self.write(move |files| {
            let mut image = fail_over(&survivor.image, random, voters, &sites, at_ms);
            if is_lossless {
                record_lossless(&mut image, &survivor.image);
            }
            record_incarnation(&mut image, Some(&sites.lost), at_ms);
            files.prepare_founder(&me, &image, &lineage_of(&image, sites.lost.to_string(), controllers))?;
            Ok(image.cluster.incarnation)
        });
        let successor = preparing.await?;
        tracing::warn!(lost = request.lost, incarnation = successor, "this controller begins a new incarnation");
        *self.standing.lock() = Standing { seal: None, successor, failed_over_from: request.lost };
        self.restart.cancel();
        Ok(successor)
    }

    /// Whether a rival was heard of, or controllers that the last failover left behind could have begun one unnoticed.
    fn may_have_rival(&self, survivor: &Survivor) -> bool {
        let failover = self.lineage().filter(|lineage| !lineage.lost.is_empty());
        let votes = |former: &Voter| survivor.voter_sets.iter().flatten().any(|spec| spec.voter.id == former.id);
        !self.rivals.lock().is_empty() || failover.is_some_and(|lineage| !lineage.controllers.iter().all(votes))
    }

    /// The voters, and those in the lost data centre that have not come back since an earlier failover.
    fn former_controllers(&self, survivor: &Survivor, lost: &DataCentre) -> Vec<Voter> {
        let earlier = self.lineage().filter(|lineage| lineage.lost == lost.to_string());
        let away = earlier.into_iter().flat_map(|lineage| lineage.controllers).filter(|v| is_in(&v.locality, lost));
        let voters = survivor.voter_sets.iter().flatten().map(|spec| voter_wire(spec.voter, &spec.node));
        let by_id: BTreeMap<u32, Voter> = away.chain(voters).map(|voter| (voter.id, voter)).collect();
        by_id.into_values().collect()
    }

    /// Takes the announcement of a controller of incarnation `theirs`. Answers with the newest incarnation that this one is bound to.
    pub(crate) async fn hear(&self, theirs: u64, announcement: AnnounceRequest) -> Result<AnnounceResponse, ApiError> {
        let lineage = announcement.lineage.filter(|lineage| lineage.incarnation == theirs);
        let voters = announcement.voters.iter().map(voter_spec).collect::<Result<Vec<_>, _>>()?;
        let _step = self.step().await?;
        let ours = self.incarnation().await?;
        if ours == 0 {
            return Ok(AnnounceResponse::default());
        }
        if let Some(VoterSpec { node, .. }) = voters.first() {
            self.note(&Endpoint { host: node.host.clone(), port: node.port }, ours, theirs).await;
        }
        let mut latecomers = None;
        if follows(theirs, ours) {
            latecomers = self.give_way(theirs, lineage, voters).await?;
        } else if let Some(lineage) = lineage.filter(|_| theirs == ours && self.lineage().is_none()) {
            let stored = lineage.clone();
            self.write(move |files| files.store_lineage(&stored)).await?;
            self.adopt(lineage);
        }
        Ok(AnnounceResponse { incarnation: self.successor().unwrap_or(ours), latecomers })
    }

    /// Leaves this incarnation, because a node has answered that it belongs to a newer one.
    async fn leave_for(&self, successor: u64) -> Result<(), ApiError> {
        let _step = self.step().await?;
        self.give_way(successor, None, Vec::new()).await.map(drop)
    }

    /// Stops Raft for good. If a failover began `successor` and this controller voted before it, also prepares to join `voters`. Returns the
    /// nodes that the successor has yet to hear of.
    async fn give_way(
        &self,
        successor: u64,
        mut lineage: Option<Lineage>,
        voters: Vec<VoterSpec>,
    ) -> Result<Option<Latecomers>, ApiError> {
        let known = self.successor();
        if known.is_some_and(|known| known != successor && !follows(successor, known)) {
            return Ok(None);
        }
        let is_news = known != Some(successor);
        if is_news {
            // Raft stops first, so that it also does on a disk that is too full to record it.
            self.quorum.stop_raft().await;
            let failed_over_from = lineage.as_ref().map(|lineage| lineage.lost.clone()).unwrap_or_default();
            self.stand(Standing { seal: None, successor, failed_over_from }).await?;
            tracing::warn!(
                successor,
                "a newer incarnation has replaced this controller's: it votes no more in the old one"
            );
        }
        // A controller that joins gives up its log. So it keeps them in its lineage, and then tells them itself.
        if let Some(lineage) = &mut lineage {
            match self.survivor().await {
                Ok(survivor) => lineage.latecomers = Some(latecomers(&survivor, lineage)),
                Err(error) => tracing::warn!(%error, "nodes that only this controller knows get no announcement"),
            }
        }
        let found = lineage.as_ref().and_then(|lineage| lineage.latecomers.clone());
        let id = self.quorum.me().id;
        let failover = lineage.filter(|lineage| !lineage.lost.is_empty() && !voters.is_empty());
        let mine = failover.as_ref().and_then(|lineage| lineage.controllers.iter().find(|voter| voter.id == id));
        if let (Some(mine), Some(lineage)) = (mine.map(voter_spec).transpose()?, failover) {
            let mut first: Vec<VoterSpec> = voters.into_iter().filter(|spec| spec.voter.id != id).collect();
            first.push(mine);
            let directory = machine::uuid_v4();
            self.write(move |files| files.prepare_follower(directory, &first, &lineage)).await?;
            tracing::warn!(successor, "this controller sets its Raft log aside, and joins the new incarnation");
            self.restart.cancel();
        } else if is_news {
            // The restart ends the brokers' streams, so that they ask again and learn of the successor.
            self.restart.cancel();
        }
        Ok(found)
    }
}
