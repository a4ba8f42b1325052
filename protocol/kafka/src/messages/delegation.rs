//! Delegation tokens. Seawall has none, and only asks Kafka whether it has any.

use crate::frame::Request;
use crate::wire::Secret;

crate::messages! {
    DescribeDelegationTokenRequest {
        owners: Option<Vec<DelegationTokenPrincipal>> = 0..;
    }

    DelegationTokenPrincipal {
        principal_type: String = 0..;
        principal_name: String = 0..;
    }

    DescribeDelegationTokenResponse {
        error_code: i16 = 0..;
        tokens: Vec<DescribedDelegationToken> = 0..;
        throttle_time_ms: i32 = 0..;
    }

    DescribedDelegationToken {
        principal_type: String = 0..;
        principal_name: String = 0..;
        token_requester_principal_type: String = 3..;
        token_requester_principal_name: String = 3..;
        issue_timestamp: i64 = 0..;
        expiry_timestamp: i64 = 0..;
        max_timestamp: i64 = 0..;
        token_id: String = 0..;
        hmac: Secret = 0..;
        renewers: Vec<DelegationTokenPrincipal> = 0..;
    }
}

// Not in `requests!`, which lists what brokers answer.
impl Request for DescribeDelegationTokenRequest {
    type Response = DescribeDelegationTokenResponse;
    const KEY: i16 = 41;
    const NAME: &'static str = "DescribeDelegationToken";
    const FLEXIBLE_SINCE: i16 = 2;
}
