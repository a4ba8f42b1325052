//! gRPC messages and services as generated from `proto/`, and conversions between them and the crate's own types.

pub mod access;
pub mod backup;
pub mod commands;
pub mod convert;
pub mod details;
pub mod links;
pub mod topics;

/// Messages and services as generated from `proto/`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
pub mod pb {
    macro_rules! packages {
        ($($name:ident)*) => {$(
            #[doc = concat!("`seawall.", stringify!($name), ".v1`")]
            pub mod $name {
                pub mod v1 {
                    include!(concat!(env!("OUT_DIR"), "/seawall.", stringify!($name), ".v1.rs"));
                }
            }
        )*};
    }

    packages!(common raft metadata lifecycle replication transactions audit data groups txn admin diagnosis recovery);
    packages!(cuts link links archive backup archivist);
}

/// Every method of every service: its path, and its name in the table of permissions, such as `admin.CreateTopic`.
pub const METHODS: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/methods.rs"));

/// Encoded descriptors of every service, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
