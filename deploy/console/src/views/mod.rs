//! The answers of the API, built from what an observer has fetched. Nothing here makes a request. `types/` declares the same shapes for
//! the pages.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub(crate) mod groups;
pub(crate) mod loss;
pub(crate) mod map;
pub(crate) mod nodes;
pub(crate) mod paging;
pub(crate) mod topics;
