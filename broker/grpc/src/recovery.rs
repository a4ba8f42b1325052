//! Offers this broker's metadata to `seawall quorum recover`: its image, and when that was last known to be complete.
//! The broker answers by itself, since there may be no controller left. It also takes the announcements of new incarnations.

use protocol::error::ApiError;
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::record::Endpoint;
use protocol::rpc::convert::{check_cluster, cluster_ref, endpoint, status};
use protocol::rpc::pb::recovery::v1::recovery_server::Recovery;
use protocol::rpc::pb::recovery::v1::succession_server;
use protocol::rpc::pb::recovery::v1::{
    AnnounceRequest, AnnounceResponse, CopyImageRequest, DismissSetAsideRequest, DismissSetAsideResponse,
    SurveyRequest, SurveyResponse,
};
use std::collections::BTreeSet;
use std::sync::Arc;
use tonic::{Request, Response, Status};
use transport::recovery::{Consent, ImageStream, send_image};
use uuid::Uuid;

use crate::gate::{Authenticated, caller};
use broker_engine::metadata::images::Images;
use broker_engine::time::lease_cell::LeaseCell;
use broker_membership::controllers::Controllers;
use broker_membership::succession::{Announced, Succession};
use broker_replica::lease::Now;
use broker_requests::Listener;
use broker_requests::commands::escalation::expect_super_user;

#[derive(Debug, Clone)]
pub struct RecoveryService {
    pub me: BrokerId,
    pub cluster_id: Uuid,
    pub images: Arc<Images>,
    pub lease: LeaseCell,
    pub lease_ms: Millis,
    pub controllers: Controllers,
    /// The one recovery that this node takes part in.
    pub consent: Arc<Consent>,
    /// As `region/dc/rack`.
    pub locality: String,
    pub succession: Arc<Succession>,
}

/// Time since the last heartbeat that renewed the lease was sent, ms. The lease is renewed only if the active
/// controller has answered and the image here has everything that was committed then.
pub fn complete_ms_ago(now: Now, lease_ms: Millis) -> Option<Millis> {
    let sent = now.lease.valid_until.checked_sub(lease_ms).filter(|_| now.lease.valid_until > 0)?;
    Some(now.at.saturating_sub(sent))
}

/// Adds the controllers' addresses to the refusal of a broker without metadata, so that the caller can go on with them. Such a broker has
/// no ACLs to check, so it names them only on a listener without logins.
fn refer(refusal: ApiError, controllers: &[Endpoint], has_logins: bool) -> ApiError {
    if has_logins {
        return refusal;
    }
    let show = |Endpoint { host, port }: &Endpoint| match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    };
    let value = controllers.iter().map(show).collect::<Vec<_>>().join(",");
    ApiError { field: "controllers".to_owned(), value, ..refusal }
}

#[tonic::async_trait]
impl Recovery for RecoveryService {
    type CopyImageStream = ImageStream;

    async fn survey(&self, request: Request<SurveyRequest>) -> Result<Response<SurveyResponse>, Status> {
        let image = self.images.load();
        let has_logins = request.extensions().get::<Authenticated>().is_none_or(|entered| entered.has_logins);
        caller(Listener::Client, request.extensions()).check_cluster(&image).map_err(|refusal| {
            status(if image.cluster.is_formed() {
                refusal
            } else {
                refer(refusal, &self.controllers.all(), has_logins)
            })
        })?;
        let brokers = image.brokers.iter().map(|broker| broker.client.clone());
        let others: BTreeSet<Endpoint> = self.controllers.all().into_iter().chain(brokers).collect();
        let complete = complete_ms_ago(self.lease.now(), self.lease_ms).and_then(|ms| i64::try_from(ms).ok());
        let history = &self.controllers.history;
        let newest = history.next().unwrap_or_else(|| history.incarnation());
        Ok(Response::new(SurveyResponse {
            cluster: Some(cluster_ref(self.cluster_id, image.cluster.incarnation)),
            broker_id: self.me.0,
            batch_no: image.batch_no.0,
            chain_hash: image.chain_hash,
            chain_hashes: vec![image.chain_hash],
            complete_ms_ago: complete.unwrap_or(-1),
            others: others.iter().map(Into::into).collect(),
            consented_to: self.consent.ask(&request.into_inner().recovery),
            locality: self.locality.clone(),
            successor: if newest == image.cluster.incarnation { 0 } else { newest },
            set_aside: history.set_aside().filter(|report| *report != Default::default()),
            ..SurveyResponse::default()
        }))
    }

    async fn copy_image(&self, request: Request<CopyImageRequest>) -> Result<Response<Self::CopyImageStream>, Status> {
        let image = self.images.load();
        let caller = caller(Listener::Client, request.extensions());
        caller.check_cluster(&image).map_err(status)?;
        // The image contains the credentials of super users, so ACLs are not enough here: whoever may change ACLs can
        // grant themselves every permission.
        expect_super_user(&caller, &image, "copy the metadata").map_err(status)?;
        send_image(image).await
    }

    async fn dismiss_set_aside(
        &self,
        request: Request<DismissSetAsideRequest>,
    ) -> Result<Response<DismissSetAsideResponse>, Status> {
        caller(Listener::Client, request.extensions()).check_cluster(&self.images.load()).map_err(status)?;
        Ok(Response::new(DismissSetAsideResponse { directory: self.succession.dismiss().await.map_err(status)? }))
    }
}

/// Only for controllers, on the listener for nodes.
#[tonic::async_trait]
impl succession_server::Succession for RecoveryService {
    async fn announce(&self, request: Request<AnnounceRequest>) -> Result<Response<AnnounceResponse>, Status> {
        let AnnounceRequest { cluster, voters, .. } = request.into_inner();
        let incarnation = cluster.as_ref().map_or(0, |cluster| cluster.incarnation);
        check_cluster(cluster.as_ref(), self.cluster_id, incarnation).map_err(status)?;
        let controllers = voters.into_iter().map(|voter| endpoint("voters.endpoint", voter.endpoint));
        let announced = Announced { incarnation, controllers: controllers.collect::<Result<_, _>>().map_err(status)? };
        let incarnation = self.succession.hear(announced).await.map_err(status)?;
        Ok(Response::new(AnnounceResponse { incarnation, latecomers: None }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_replica::lease::Lease;
    use protocol::error::ErrorCode;

    #[test]
    fn a_broker_without_metadata_names_its_controllers_only_on_a_listener_without_logins() {
        let refusal = ApiError::new(ErrorCode::LeaderNotAvailable, "no metadata");
        let controllers = ["c1", "::1"].map(|host| Endpoint { host: host.to_owned(), port: 9093 });
        assert_eq!(refer(refusal.clone(), &controllers, false).value, "c1:9093,[::1]:9093");
        assert_eq!(refer(refusal.clone(), &controllers, true), refusal);
    }

    #[test]
    fn an_image_was_complete_when_the_heartbeat_that_renewed_the_lease_was_sent() {
        let lease = Lease { valid_from: 0, valid_until: 10_000, grace_until: 600_000 };
        assert_eq!(complete_ms_ago(Now { at: 9_000, lease }, 1_600), Some(600));
        assert_eq!(complete_ms_ago(Now { at: 9_000, lease: Lease::NONE }, 1_600), None);
    }
}
