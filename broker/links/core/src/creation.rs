//! Creates the two ends of a link, up to the point where the image has them.
//!
//! The mirror's end comes first. Its run then asks the source to create the other one, and removes its own if the source refuses.
//! So a crash in between leaves a link that goes on by itself, and never an end at the source that nobody knows about.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::LinkId;
use protocol::limits::LINKS_MAX;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState, PeerKind, Terms};
use protocol::rpc::links;
use protocol::rpc::pb::admin::v1::{ChangeLinkRequest, LinkRecord, change_link_request::Change};
use protocol::rpc::pb::link::v1::{InspectRequest, PeerResponse, peer_request};
use protocol::rpc::pb::links::v1::{CreateLinkRequest, CreateLinkResponse, coordinator_response::Response};
use std::collections::BTreeMap;
use uuid::Uuid;

use crate::catalog::suspension;
use crate::context::{Out, command};
use crate::effects::{Done, JobId, RequestId};
use crate::exchange::{Incoming, inspected};
use crate::{inspect, prefixes};

/// The request for which an end of a link was created.
#[derive(Debug)]
pub(crate) enum Created {
    Mirror(RequestId, CreateLinkResponse),
    Source(Box<Incoming>),
}

impl Created {
    fn request(&self) -> RequestId {
        match self {
            Self::Mirror(id, _) => *id,
            Self::Source(incoming) => incoming.id,
        }
    }
}

#[derive(Debug)]
enum Stage {
    Inspecting(JobId, RequestId, CreateLinkRequest),
    Setting(JobId, Created),
    /// The image with this number has the link.
    Set(u64, Created),
}

#[derive(Debug, Default)]
pub(crate) struct Creations {
    stages: BTreeMap<LinkId, Stage>,
}

/// Refuses a bound for a source that cannot enforce one.
pub(crate) fn check_bound(kind: PeerKind, terms: &Terms) -> Result<(), ApiError> {
    match terms.max_lag_ms.filter(|_| kind == PeerKind::Kafka) {
        Some(ms) => {
            Err(ApiError::bad(ErrorCode::InvalidRequest, "max_lag_ms", ms, "none, since Kafka cannot enforce a bound"))
        }
        None => Ok(()),
    }
}

fn terms_of(request: &CreateLinkRequest) -> Result<Terms, ApiError> {
    Ok(Terms { revision: 1, ..links::terms(&request.terms.clone().unwrap_or_default())? })
}

/// Gives the command for a new end, whose record is checked like one from outside. It also does what `leaving` says about prefixes.
fn set(out: &mut Out, link: &Link, leaving: Option<ChangeLinkRequest>) -> Result<JobId, ApiError> {
    let record = LinkRecord::from(link);
    links::link(&record)?;
    let ChangeLinkRequest { peer_prefix, prefixes, .. } = leaving.unwrap_or_default();
    Ok(out.command(link.id, ChangeLinkRequest { peer_prefix, prefixes, ..command(link, Change::Set(record)) }))
}

impl Creations {
    pub(crate) fn is_empty(&self) -> bool {
        self.stages.is_empty()
    }

    fn check_room(&self, link: LinkId) -> Result<(), ApiError> {
        if self.stages.len() < LINKS_MAX && !self.stages.contains_key(&link) {
            return Ok(());
        }
        Err(ApiError::new(ErrorCode::Overloaded, "the coordinator is busy creating links; try again"))
    }

    /// Begins with an operator's command.
    pub(crate) fn create(
        &mut self,
        image: &MetadataImage,
        out: &mut Out,
        id: RequestId,
        request: CreateLinkRequest,
    ) -> Result<(), ApiError> {
        links::check_name(&request.name)?;
        let terms = Some((&terms_of(&request)?).into());
        let link = LinkId(Uuid::from_u64_pair(out.unique(), out.unique()));
        self.check_room(link)?;
        let inspect =
            InspectRequest { from: Some(inspect::identity(image)), terms, name: request.name.clone(), offer: None };
        let job = out.ask_peer(link, &request.peer, peer_request::Request::Inspect(inspect));
        self.stages.insert(link, Stage::Inspecting(job, id, request));
        Ok(())
    }

    /// Begins with the first Sync of a mirror, or with one that repeats a lost creation.
    pub(crate) fn arrive(&mut self, image: &MetadataImage, out: &mut Out, incoming: Incoming) -> Result<(), ApiError> {
        let theirs = &incoming.theirs;
        if (theirs.state, theirs.turn) != (LinkState::Mirroring, 1) && !incoming.request.repeats_creation {
            let value = format!("{} in turn {}", theirs.state.name(), theirs.turn);
            return Err(ApiError::bad(
                ErrorCode::InvalidRequest,
                "state",
                value,
                "mirroring in turn 1, for a new link",
            ));
        }
        let peer_cluster = incoming.from.cluster_id.clone();
        if peer_cluster.is_empty() || peer_cluster == inspect::identity(image).cluster_id {
            return Err(ApiError::bad(
                ErrorCode::InvalidRequest,
                "cluster_id",
                peer_cluster,
                "that of another cluster",
            ));
        }
        self.check_room(theirs.id)?;
        let link = Link {
            id: theirs.id,
            name: theirs.name.clone(),
            peer_cluster,
            terms: theirs.terms.clone(),
            state: LinkState::Owning,
            turn: 1,
            holds_back: true,
            access: suspension::initial(image, false),
            ..Link::default()
        };
        self.stages.insert(link.id, Stage::Setting(set(out, &link, None)?, Created::Source(Box::new(incoming))));
        Ok(())
    }

    /// Takes the result of a job, or returns it if it is not one of a creation.
    pub(crate) fn done(&mut self, image: &MetadataImage, out: &mut Out, link: LinkId, done: Done) -> Option<Done> {
        let (id, next) = match (self.stages.remove(&link), done) {
            (Some(Stage::Inspecting(job, id, request)), Done::Peer(done, result)) if job == done => {
                (id, judge(image, out, link, id, &request, result))
            }
            (Some(Stage::Setting(job, created)), Done::Command(done, result)) if job == done => {
                // The link exists already, by an earlier command whose outcome was unknown. That is no refusal.
                let result = result.map_err(|error| match error.code {
                    ErrorCode::WrongLinkState => {
                        ApiError::new(ErrorCode::Overloaded, "the link is being created; try again")
                    }
                    _ => error,
                });
                (created.request(), result.map(|response| Some(Stage::Set(response.batch_no, created))))
            }
            (stage, done) => {
                self.stages.extend(stage.map(|stage| (link, stage)));
                return Some(done);
            }
        };
        match next {
            Ok(stage) => self.stages.extend(stage.map(|stage| (link, stage))),
            Err(error) => out.reply_now(id, Err(error)),
        }
        None
    }

    /// The requests whose links are in the image now.
    pub(crate) fn take_finished(&mut self, image: &MetadataImage, out: &mut Out) -> Vec<(LinkId, Created)> {
        let mut finished = Vec::new();
        for (link, stage) in std::mem::take(&mut self.stages) {
            match stage {
                Stage::Setting(_, created) | Stage::Set(_, created) if image.links.get(link).is_some() => {
                    finished.push((link, created));
                }
                Stage::Set(batch_no, created) if batch_no <= image.batch_no.0 => {
                    let error =
                        ApiError::new(ErrorCode::UnknownLink, "the link was deleted while it was being created");
                    out.reply_now(created.request(), Err(error));
                }
                stage => _ = self.stages.insert(link, stage),
            }
        }
        finished
    }
}

/// Goes on with what the source has said about itself. None: a dry run, which has been answered.
fn judge(
    image: &MetadataImage,
    out: &mut Out,
    link: LinkId,
    id: RequestId,
    request: &CreateLinkRequest,
    result: Result<PeerResponse, ApiError>,
) -> Result<Option<Stage>, ApiError> {
    let (identity, inspected) = inspected(result)?;
    let response = inspect::judge(image, request, &inspected)?;
    let peer_kind = if identity.is_kafka { PeerKind::Kafka } else { PeerKind::Seawall };
    let terms = terms_of(request)?;
    check_bound(peer_kind, &terms)?;
    if request.dry_run {
        out.reply_now(id, Ok(Response::Create(response)));
        return Ok(None);
    }
    let leaving = prefixes::at_creation(image, &identity);
    let link = Link {
        id: link,
        name: request.name.clone(),
        peer: request.peer.clone(),
        peer_cluster: identity.cluster_id,
        peer_kind,
        terms,
        turn: 1,
        holds_back: true,
        access: suspension::of_new_mirror(image, suspension::initial(image, request.allow_wider_access)),
        ..Link::default()
    };
    Ok(Some(Stage::Setting(set(out, &link, leaving)?, Created::Mirror(id, response))))
}
