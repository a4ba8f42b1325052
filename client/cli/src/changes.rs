//! The steps of commands that change a cluster, for other front ends that offer the same changes. They neither print nor ask.

pub use crate::access::acl::principal;
pub use crate::access::user::check_user_name;
pub use crate::arguments::{maybe_partition, pair, start};
pub use crate::broker::{begin_drain, end_drain, replicas_of};
pub use crate::configs::deletion::{Change as ConfigChange, text as deletion_text};
pub use crate::group_reset::{commit_reset, refuse_members};
pub use crate::topic::await_leaders;
