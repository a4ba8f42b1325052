//! How the mirror of a cluster link sends Seawall's own clients to the owner: its `ReadOnlyMirror` refusal names the owner's cluster
//! id and one of its brokers. A client that does not follow still gets the refusal that it would get anyway.

use crate::cluster_id;
use crate::error::{ApiError, ErrorCode, Hint};
use crate::metadata::record::Endpoint;
use uuid::Uuid;

/// The `field` of such a refusal. Its `value` is the cluster id.
const OWNER_FIELD: &str = "owner";

/// Where the owner of a link is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    /// Its cluster id.
    pub cluster: Uuid,
    /// Any of its brokers, at the listener with the same name as the one that the client has used.
    pub broker: Endpoint,
}

impl Owner {
    /// Adds this owner to a `ReadOnlyMirror` refusal. Other errors stay as they are.
    pub fn add_to(&self, error: ApiError) -> ApiError {
        if error.code != ErrorCode::ReadOnlyMirror {
            return error;
        }
        // No node id and no epoch: they would be taken for those of this cluster.
        let hint = Hint { host: self.broker.host.clone(), port: self.broker.port, ..Hint::default() };
        ApiError { field: OWNER_FIELD.to_owned(), value: self.cluster.to_string(), ..error }.with_hint(hint)
    }

    /// The owner that a refusal names, if any.
    pub fn named_by(error: &ApiError) -> Option<Self> {
        if error.code != ErrorCode::ReadOnlyMirror || error.field != OWNER_FIELD {
            return None;
        }
        let hint = error.hint.as_deref().filter(|hint| !hint.host.is_empty())?;
        let broker = Endpoint { host: hint.host.clone(), port: hint.port };
        Some(Self { cluster: cluster_id::parse(&error.value).ok()?, broker })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_by_a_mirror_names_an_owner() {
        let owner = Owner { cluster: Uuid::from_u128(7), broker: Endpoint { host: "west".to_owned(), port: 9_092 } };
        let refusal = ApiError::new(ErrorCode::ReadOnlyMirror, "no");
        assert_eq!(Owner::named_by(&refusal), None);
        assert_eq!(Owner::named_by(&owner.add_to(refusal)), Some(owner.clone()));
        let other = ApiError::new(ErrorCode::LinkClosed, "later");
        assert_eq!(owner.add_to(other.clone()), other);
    }
}
