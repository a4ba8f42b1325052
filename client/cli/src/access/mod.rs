//! Who may do what, and how much: `seawall user`, `seawall acl` and `seawall quota`.

pub(super) mod acl;
pub(super) mod quota;
pub(super) mod user;
