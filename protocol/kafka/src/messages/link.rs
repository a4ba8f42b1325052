//! The one request that is Seawall's own. It carries `link.v1` between two clusters, so that one connection with one login serves for
//! that and for Fetch.

use bytes::Bytes;

/// The client id and software name of a link's connections. A broker lists [`LinkRequest`] only to software of this name.
pub const LINK_SOFTWARE: &str = "seawall-link";

crate::messages! {
    LinkRequest {
        payload: Bytes = 0..;
    }

    LinkResponse {
        payload: Bytes = 0..;
    }
}

// Kafka's keys are below 100, and Confluent's begin at 10,000.
crate::requests! {
    20035 LinkRequest => LinkResponse, flexible 0;
}
