//! Kafka's messages, by subject. Names of fields are those of Kafka's message definitions, in lower case.

mod access;
mod cluster;
mod consumer_protocol;
mod delegation;
mod groups;
mod link;
mod offsets_topic;
mod records;
mod topics;
mod transactions;

pub use access::*;
pub use cluster::*;
pub use consumer_protocol::*;
pub use delegation::*;
pub use groups::*;
pub use link::*;
pub use offsets_topic::*;
pub use records::*;
pub use topics::*;
pub use transactions::*;

/// Says which messages are requests, with the number of the API, the response, and the first flexible version.
#[macro_export]
macro_rules! requests {
    ($($key:literal $request:ident => $response:ident, flexible $flexible:expr;)*) => {$(
        impl $crate::frame::Request for $request {
            type Response = $response;
            const KEY: i16 = $key;
            const NAME: &'static str = {
                let name = stringify!($request);
                name.split_at(name.len() - "Request".len()).0
            };
            const FLEXIBLE_SINCE: i16 = $flexible;
        }
    )*

        #[cfg(feature = "testing")]
        pub(crate) fn apis() -> Vec<$crate::value::Api> {
            vec![$($crate::value::Api::of::<$request>(),)*]
        }

        #[cfg(test)]
        pub(crate) fn described() -> Vec<(&'static str, $crate::tests::Described)> {
            use $crate::wire::Field;
            vec![$(
                (stringify!($request), $request::described()),
                (stringify!($response), $response::described()),
            )*]
        }
    };
}

/// Every request.
#[cfg(feature = "testing")]
pub(crate) fn all_apis() -> Vec<crate::value::Api> {
    [
        access::apis(),
        cluster::apis(),
        groups::apis(),
        records::apis(),
        topics::apis(),
        transactions::apis(),
        link::apis(),
    ]
    .concat()
}

/// Every message with its name.
#[cfg(test)]
pub(crate) fn all_described() -> Vec<(&'static str, crate::tests::Described)> {
    use crate::wire::Field;
    let subscription = ("ConsumerProtocolSubscription", ConsumerProtocolSubscription::described());
    let assignment = ("ConsumerProtocolAssignment", ConsumerProtocolAssignment::described());
    let requests =
        [access::described(), cluster::described(), groups::described(), records::described(), topics::described()];
    let requests = requests.concat().into_iter().chain(transactions::described()).chain(link::described()).chain([
        ("DescribeDelegationTokenRequest", DescribeDelegationTokenRequest::described()),
        ("DescribeDelegationTokenResponse", DescribeDelegationTokenResponse::described()),
    ]);
    requests.chain(crate::records::described()).chain([subscription, assignment]).collect()
}
