//! Answers the other cluster of a link. Any broker says what a link would copy; everything else goes to the coordinator.

use kafka::messages::LinkRequest;
use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::pb::link::v1::{Catalog, PeerRequest, PeerResponse, peer_request, peer_response};
use protocol::rpc::pb::links::v1::{PeerSync, coordinator_request, coordinator_response};

use crate::commands::expect_links;
use crate::forward::mismatch;
use crate::parts::Links;
use broker_remote::payload;
use broker_requests::Caller;
use links::catalog::Reader;
use links::inspect;

impl Links {
    pub async fn answer_peer(&self, caller: &Caller, request: LinkRequest) -> PeerResponse {
        let response = self.try_answer_peer(caller, request).await;
        PeerResponse { response: Some(response.unwrap_or_else(|error| peer_response::Response::Refused(error.into()))) }
    }

    async fn try_answer_peer(
        &self,
        caller: &Caller,
        request: LinkRequest,
    ) -> Result<peer_response::Response, ApiError> {
        // Check the permission first: decoded, a message can take many times its size.
        let image = self.parts.context.cluster_image(caller)?;
        let request: PeerRequest = payload::decode(request.payload).map_err(|error| {
            ApiError::new(ErrorCode::InvalidRequest, format!("a link's request that cannot be read: {error}"))
        })?;
        expect_links(&image)?;
        let (login, is_encrypted) = (caller.session.principal.name().to_owned(), caller.is_encrypted);
        match request.request {
            Some(peer_request::Request::Inspect(request)) => {
                let mut response = inspect::answer(&image, &request, &Reader { is_encrypted, login: &login })?;
                response.catalog.iter_mut().for_each(blank_secrets);
                Ok(peer_response::Response::Inspect(response))
            }
            Some(peer_request::Request::Sync(request)) => {
                // Later exchanges come every second, and would drown the audit log.
                let change = (request.is_new || request.is_deleted).then(|| caller.begin_change(&request.link));
                let sync = PeerSync { request: Some(request), is_encrypted, login };
                let outcome = self.forward(coordinator_request::Request::Sync(sync)).await;
                if let Some(change) = change {
                    change.end(outcome.as_ref().err());
                }
                match outcome? {
                    coordinator_response::Response::Sync(response) => Ok(peer_response::Response::Sync(response)),
                    _ => Err(mismatch()),
                }
            }
            None => Err(ApiError::new(ErrorCode::UnsupportedVersion, "this broker does not know the link's request")),
        }
    }
}

/// A check only needs to know who has a password. Hashes go to nobody but the mirror of a link, whose creation is in the audit log.
fn blank_secrets(catalog: &mut Catalog) {
    for credential in &mut catalog.credentials {
        for secret in [&mut credential.salt, &mut credential.stored_key, &mut credential.server_key] {
            *secret = vec![0_u8; secret.len()].into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::rpc::pb::admin::v1::Credential;

    #[test]
    fn a_check_learns_who_has_a_password_but_not_its_hash() {
        let filled_with = |byte: u8| Credential {
            user: "shop".to_owned(),
            mechanism: "SCRAM-SHA-256".to_owned(),
            iterations: 4_096,
            salt: vec![byte; 16].into(),
            stored_key: vec![byte; 32].into(),
            server_key: vec![byte; 32].into(),
        };
        let mut catalog = Catalog { credentials: vec![filled_with(7)], ..Catalog::default() };
        blank_secrets(&mut catalog);
        assert_eq!(catalog.credentials, [filled_with(0)]);
        assert!(protocol::rpc::access::credential(&catalog.credentials[0]).is_ok(), "the check can still read it");
    }
}
