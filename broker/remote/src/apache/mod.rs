//! `link.v1` for a peer that is Apache Kafka: its answers are put together from Kafka's own requests, all of which only read.
//!
//! The state is the last [`Survey`] of each link, in memory only. Losing it costs a new survey.
//! `layout`, `catalog`, `coordinators`, `offsets`, `ends` and `gaps` decide and are pure; the other modules send the requests.

mod calls;
mod catalog;
mod coordinators;
mod cut;
mod ends;
mod gaps;
mod inspect;
mod layout;
mod offsets;
mod probes;
mod survey;

use crate::limits::SURVEY_MS;
use crate::pool::Pool;
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::LinkId;
use protocol::limits::LINKS_MAX;
use protocol::metadata::links::{Link, LinkState};
use protocol::rpc::links;
use protocol::rpc::pb::link::v1::{PeerRequest, PeerResponse, SyncRequest, SyncResponse, peer_request, peer_response};
use std::collections::BTreeMap;
use std::sync::Arc;
use survey::{Purpose, Survey, Unshown};
use tokio::time::Instant;
use transport::clock;

#[derive(Debug, Default)]
pub(crate) struct Kafka {
    surveys: Mutex<BTreeMap<LinkId, Arc<Survey>>>,
}

impl Kafka {
    /// A cut that is not done by the deadline is left out of the answer.
    pub(crate) async fn ask(
        &self,
        pool: &Pool,
        request: &PeerRequest,
        deadline: Instant,
    ) -> Result<PeerResponse, ApiError> {
        let response = match &request.request {
            Some(peer_request::Request::Inspect(asked)) => {
                peer_response::Response::Inspect(inspect::answer(pool, asked, deadline).await?)
            }
            Some(peer_request::Request::Sync(asked)) => {
                peer_response::Response::Sync(self.sync(pool, asked, deadline).await?)
            }
            None => return Err(missing("request")),
        };
        Ok(PeerResponse { response: Some(response) })
    }

    async fn sync(&self, pool: &Pool, request: &SyncRequest, deadline: Instant) -> Result<SyncResponse, ApiError> {
        let link = links::link(request.link.as_ref().ok_or_else(|| missing("link"))?)?;
        if request.is_deleted || link.state.owns() {
            self.surveys.lock().remove(&link.id);
            return Ok(SyncResponse { identity: Some(inspect::identity(pool).await?), ..Default::default() });
        }
        let is_switching = link.state == LinkState::TakingOver || request.switchover != 0;
        let purpose = if is_switching { Purpose::Switchover } else { Purpose::Sync };
        let kept = self.surveys.lock().get(&link.id).cloned();
        let mut recent = kept.filter(|kept| {
            !is_switching && kept.terms == link.terms && clock::now().saturating_sub(kept.at) < SURVEY_MS
        });
        loop {
            let (survey, is_fresh) = match recent.take() {
                Some(survey) => (survey, false),
                None => (self.survey(pool, &link, purpose, &request.unshown_groups).await?, true),
            };
            let mut response = SyncResponse { identity: Some(survey.layout.identity()), ..Default::default() };
            // Another cluster knows none of the link's topics, which must not look like their deletion.
            if survey.layout.cluster_id != link.peer_cluster {
                response.no_cut =
                    format!("peer {} is now another cluster, {}", pool.peer.name, survey.layout.cluster_id);
                return Ok(response);
            }
            if request.wants_cut {
                match cut::take(pool, &survey, &cut::Orders::asked_for(request), is_switching, deadline).await {
                    Ok(cut) => response.cut = Some(cut),
                    // A leader or a coordinator may have moved since the survey.
                    Err(_) if !is_fresh && Instant::now() < deadline => continue,
                    Err(why) => response.no_cut = why,
                }
            }
            response.denied_groups.clone_from(&survey.denied_groups);
            let catalog = survey.catalog_with_deletions(pool, &request.unlisted_topics).await;
            response.catalog = (request.catalog_hash != catalog.hash).then(|| catalog.into_owned());
            return Ok(response);
        }
    }

    async fn survey(
        &self,
        pool: &Pool,
        link: &Link,
        purpose: Purpose,
        unshown: &[String],
    ) -> Result<Arc<Survey>, ApiError> {
        let last = self.surveys.lock().get(&link.id).cloned();
        let unshown = Unshown { cluster_id: &link.peer_cluster, groups: unshown };
        let survey = Arc::new(Survey::take(pool, &link.terms, purpose, last.as_deref(), unshown).await?);
        if survey.layout.cluster_id == link.peer_cluster {
            self.keep(link.id, Arc::clone(&survey));
        }
        Ok(survey)
    }

    fn keep(&self, link: LinkId, survey: Arc<Survey>) {
        let mut surveys = self.surveys.lock();
        surveys.insert(link, survey);
        // Those of links that were deleted while another broker was the coordinator.
        let oldest = surveys.iter().min_by_key(|(_, survey)| survey.at).map(|(link, _)| *link);
        if let Some(oldest) = oldest.filter(|_| surveys.len() > LINKS_MAX) {
            surveys.remove(&oldest);
        }
    }
}

fn missing(field: &str) -> ApiError {
    ApiError::bad(ErrorCode::InvalidRequest, field, "missing", "a value")
}
