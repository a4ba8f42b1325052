//! Views of users, and of the results of changing them. They never contain a password or anything derived from one.

use client_core::admin::wire;
use client_core::{Admin, Error};
use serde::Serialize;
use std::collections::BTreeMap;

/// `user list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UserList {
    /// Sorted by name.
    pub users: Vec<User>,
}

impl UserList {
    pub fn new(credentials: &[wire::Credential]) -> Self {
        let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for credential in credentials {
            users.entry(credential.user.clone()).or_default().push(credential.mechanism.clone());
        }
        Self { users: users.into_iter().map(|(name, mechanisms)| User { name, mechanisms }).collect() }
    }

    pub async fn gather(admin: &Admin) -> Result<Self, Error> {
        let request = wire::DescribeAccessRequest { users: true, ..Default::default() };
        Ok(Self::new(&admin.describe_access(request).await?.users))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct User {
    pub name: String,
    /// The SCRAM mechanisms for which it has a credential.
    pub mechanisms: Vec<String>,
}

/// `user set`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PasswordChange {
    pub name: String,
}

/// `user remove`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RemovedUsers {
    pub removed: Vec<String>,
}
