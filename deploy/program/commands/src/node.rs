//! The role and the name of a node, as in `broker-2`.

use clap::ValueEnum;
use protocol::identity::NodeRole;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Votes on the metadata.
    Controller,
    /// Stores partitions.
    Broker,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&NodeRole::from(*self), f)
    }
}

impl From<Role> for NodeRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Controller => NodeRole::Controller,
            Role::Broker => NodeRole::Broker,
        }
    }
}

/// The name of a node: its role and its id, as in `broker-2`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeName {
    pub role: Role,
    /// Its id, from 1. A controller and a broker may have the same one.
    pub id: u32,
}

impl NodeName {
    pub fn controller(id: u32) -> Self {
        Self { role: Role::Controller, id }
    }

    pub fn broker(id: u32) -> Self {
        Self { role: Role::Broker, id }
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.role, self.id)
    }
}

impl FromStr for NodeName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("node {text:?}, allowed: controller-ID or broker-ID, for example broker-2");
        let (role, id) = text.split_once('-').ok_or_else(wrong)?;
        let role = Role::from_str(role, false).map_err(|_| wrong())?;
        let id = id.parse::<u32>().ok().filter(|id| *id > 0).ok_or_else(wrong)?;
        Ok(Self { role, id })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_can_be_parsed() {
        assert_eq!("broker-12".parse(), Ok(NodeName::broker(12)));
        for bad in ["broker", "broker-0", "broker-x", "node-1", ""] {
            assert!(bad.parse::<NodeName>().is_err(), "{bad}");
        }
    }
}
