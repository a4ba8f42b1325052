//! Does what the coordinator of links asks of a broker.

use futures_util::future::BoxFuture;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BatchNo, LinkId};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::LINKS_TOPIC;
use protocol::rpc::links::link_id;
use protocol::rpc::pb::cuts::v1::{CutRequest, Step};
use protocol::rpc::pb::links::v1::broker_request::Request;
use protocol::rpc::pb::links::v1::{BrokerRequest, BrokerResponse, Grant, Survey, SurveyResponse};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use transport::clock;

use crate::limits::{IMAGE_PATIENCE_MS, STORING_PATIENCE_MS};
use crate::lists::abridge_response;
use crate::parts::{Links, Parts};
use broker_requests::{cuts, link_imports, link_names, link_partitions};

impl Links {
    /// For a coordinator on another broker.
    pub async fn handle_broker_request(&self, mut request: BrokerRequest) -> Result<BrokerResponse, ApiError> {
        let known = std::mem::take(&mut request.known_lists);
        let mut response = self.carry_out(request).await?;
        abridge_response(&mut response, &known);
        Ok(response)
    }

    pub(crate) fn carry_out(&self, request: BrokerRequest) -> BoxFuture<'_, Result<BrokerResponse, ApiError>> {
        // Boxed, so that it is compiled once.
        Box::pin(self.carry_out_unboxed(request))
    }

    async fn carry_out_unboxed(&self, request: BrokerRequest) -> Result<BrokerResponse, ApiError> {
        let Parts { me, context, admin, groups, transactions, .. } = &*self.parts;
        let link = link_id(&request.link_id)?;
        let image = self.image_from(BatchNo(request.batch_no)).await?;
        let unknown =
            || ApiError::new(ErrorCode::InvalidRequest, "this broker does not know the coordinator's request");
        let order = request.request.ok_or_else(unknown)?;
        // A cut changes nothing, and its hold should be released by whoever began it.
        if !matches!(order, Request::Cut(_)) {
            expect_coordinator(&image, request.coordinator_epoch)?;
        }
        let mut response = BrokerResponse { batch_no: image.batch_no.0, ..Default::default() };
        match order {
            Request::Cut(step) => {
                self.note_cut_time(link, &step);
                let cut = response.cut.insert(cuts::answer(context, groups, transactions, step).await?);
                links::limit_members(&mut cut.groups);
            }
            Request::Survey(survey) => return Ok(self.survey(link, survey, response).await),
            Request::Grant(grant) => {
                self.take_grant(&image, link, grant).await;
                response.is_link_unstored = image.links.get(link).is_none() || !self.has_stored(link).await;
            }
            Request::FindEnds(wanted) => response.ends = link_partitions::find_ends(context, *me, &wanted).await?,
            Request::FindNames(wanted) => response.found_name = link_names::find(groups, transactions, wanted).await?,
            Request::Trim(trim) => link_partitions::trim(context, *me, &trim).await?,
            Request::ImportOffsets(import) => {
                link_imports::offsets(groups, admin, (link, request.coordinator_epoch), import).await?
            }
            Request::ImportTransactions(import) => {
                link_imports::transactions(transactions, admin, link, import).await?
            }
        }
        Ok(response)
    }

    /// The current image, once it is at least as new as that of the broker that asks.
    pub async fn image_from(&self, batch_no: BatchNo) -> Result<Arc<MetadataImage>, ApiError> {
        let images = &self.parts.context.images;
        let mut applied = images.subscribe();
        timeout(Duration::from_millis(IMAGE_PATIENCE_MS), applied.wait_for(|applied| *applied >= batch_no)).await.ok();
        let image = images.load();
        if image.batch_no < batch_no {
            let text =
                format!("broker {} has metadata batch {}, and not yet {batch_no}", self.parts.me, image.batch_no);
            return Err(ApiError::new(ErrorCode::Timeout, text));
        }
        Ok(image)
    }

    /// Notes the time before the ends are read, so that whatever this broker has acknowledged until then is in the cut.
    fn note_cut_time(&self, link: LinkId, step: &CutRequest) {
        if step.step() == Step::Ends {
            self.gate.lock().took_part(link, step.id, clock::now());
        }
    }

    async fn survey(&self, link: LinkId, wanted: Survey, mut response: BrokerResponse) -> BrokerResponse {
        let Parts { me, context, disk, mirrors, .. } = &*self.parts;
        let permit_turn = context.lease.permit(link).map(|permit| permit.turn);
        let mut survey = SurveyResponse { permit_turn, is_short_of_room: disk.is_short(), ..Default::default() };
        if wanted.with_partitions {
            let (batch_no, topics) = link_partitions::survey(context, *me, link).await;
            (response.batch_no, survey.topics) = (batch_no.0, topics);
        }
        mirrors.add_to(link, &mut survey);
        BrokerResponse { survey: Some(survey), ..response }
    }

    /// Waits for the first attempt to store a new link, so that its first cut usually finds it on all disks.
    async fn has_stored(&self, link: LinkId) -> bool {
        let mut stored = self.parts.stored_links.subscribe();
        let tried = stored.wait_for(|stored| stored.contains_key(&link));
        matches!(timeout(Duration::from_millis(STORING_PATIENCE_MS), tried).await, Ok(Ok(stored)) if stored[&link])
    }

    async fn take_grant(&self, image: &MetadataImage, link: LinkId, grant: Grant) {
        let Parts { me, context, .. } = &*self.parts;
        {
            let mut gate = self.gate.lock();
            gate.retain(image);
            context.lease.set_permit(link, gate.grant(link, &grant));
        }
        self.parts.mirrors.grant_throttle(link, grant.throttle);
        let Grant { keep, directory, is_owner_open, .. } = grant;
        self.steering.lock().learn(image, link, directory, is_owner_open, clock::now());
        self.granted.send_replace(());
        link_partitions::keep(context, *me, link, &keep).await;
    }
}

/// Refuses a coordinator that has been replaced.
fn expect_coordinator(image: &MetadataImage, epoch: u32) -> Result<(), ApiError> {
    let current = image.topics.by_name(LINKS_TOPIC).and_then(|topic| topic.partition(0)).map(|log| log.leader_epoch);
    match current {
        Some(current) if epoch < current.0 => {
            Err(ApiError::bad(ErrorCode::StaleCoordinator, "coordinator_epoch", epoch, current))
        }
        _ => Ok(()),
    }
}
