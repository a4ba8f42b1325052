//! What the tests of several files need.

use bytes::Bytes;
use protocol::batch::{BatchBuilder, Compression};

use crate::service::Asked;
use broker_requests::Caller;

pub(crate) fn asked(version: i16) -> Asked {
    let caller = Caller::client();
    Asked { caller, version }
}

/// A record batch with a value of this size.
pub(crate) fn batch(bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(1, None, Some(&vec![7; bytes]), &[]).expect("a legal record");
    builder.build().expect("a legal batch").into()
}
