//! One exchange of `link.v1` with a Seawall peer. Any of its brokers answers, so a second one is asked while the first is silent, and
//! the first answer counts. Both requests of `link.v1` may be repeated.

use crate::config::PeerConfig;
use crate::errors::{about, quoted, refused};
use crate::limits::{ASK_ANOTHER, ASK_ATTEMPTS_MAX, ASK_SILENCE};
use crate::payload;
use crate::pool::Pool;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kafka::messages::LinkRequest;
use prost::Message;
use protocol::error::{ApiError, ErrorCode, Next};
use protocol::rpc::pb::link::v1::{Authorization, PeerRequest, PeerResponse, peer_request, peer_response};
use tokio::time::{Instant, timeout};

/// How asking one broker has failed.
enum Failure {
    /// Another one may do better.
    OfBroker(ApiError),
    Final(ApiError),
}

pub(crate) async fn ask(pool: &Pool, request: &PeerRequest) -> Result<PeerResponse, ApiError> {
    let sent = LinkRequest { payload: request.encode_to_vec().into() };
    let mut asking = FuturesUnordered::new();
    asking.push(ask_one(pool, request, &sent));
    let (began, mut attempts) = (Instant::now(), 1);
    loop {
        match timeout(ASK_ANOTHER, asking.next()).await {
            Ok(Some(Ok(response))) => return Ok(with_authorization(&pool.peer.config, response)),
            Ok(Some(Err(Failure::Final(error)))) => return Err(error),
            Ok(Some(Err(Failure::OfBroker(error))))
                if (asking.is_empty() && attempts == ASK_ATTEMPTS_MAX) || began.elapsed() >= ASK_SILENCE =>
            {
                return Err(error);
            }
            _ => {}
        }
        if attempts < ASK_ATTEMPTS_MAX {
            attempts += 1;
            asking.push(ask_one(pool, request, &sent));
        }
    }
}

/// Release 0.3 does not say whether it enforces ACLs. It counts as open if it lists none and lets an anonymous caller link to it.
fn with_authorization(config: &PeerConfig, mut response: PeerResponse) -> PeerResponse {
    let is_anonymous = config.login.is_none() && config.tls.as_ref().is_none_or(|tls| tls.pair.is_none());
    if is_anonymous
        && let Some(peer_response::Response::Inspect(inspected)) = &mut response.response
        && let Some(catalog) = &mut inspected.catalog
        && catalog.authorization() == Authorization::Unspecified
        && catalog.acls.is_empty()
        && catalog.acls_missing.is_empty()
    {
        catalog.set_authorization(Authorization::Off);
    }
    response
}

async fn ask_one(pool: &Pool, request: &PeerRequest, sent: &LinkRequest) -> Result<PeerResponse, Failure> {
    let name = &pool.peer.name;
    let (address, answer) = pool.call(None, sent, ASK_SILENCE).await.map_err(Failure::OfBroker)?;
    let malformed =
        |what: String| Failure::Final(refused(name, format_args!("sent an answer that cannot be used: {what}")));
    let response: PeerResponse = payload::decode(answer.payload).map_err(malformed)?;
    match (&request.request, &response.response) {
        (_, Some(peer_response::Response::Refused(refusal))) => {
            let ApiError { code, message, .. } = refusal.clone().into();
            let shown_code = if code == ErrorCode::NotAuthorized { ErrorCode::PeerRefused } else { code };
            let error = about(shown_code, name, format_args!("refuses: {}", quoted(&message)));
            if code.next() == Next::GiveUp {
                return Err(Failure::Final(error));
            }
            pool.forget(&address);
            pool.peer.doubt(&address);
            Err(Failure::OfBroker(error))
        }
        (Some(peer_request::Request::Inspect(_)), Some(peer_response::Response::Inspect(_)))
        | (Some(peer_request::Request::Sync(_)), Some(peer_response::Response::Sync(_))) => Ok(response),
        _ => Err(malformed("it is for another kind of request".to_owned())),
    }
}
