//! Views of quotas, and of the result of changing them.

use super::each;
use client_core::admin::wire;
use client_core::{Admin, Error};
use serde::Serialize;

/// `quota list`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct QuotaList {
    pub quotas: Vec<Quota>,
}

impl QuotaList {
    pub async fn gather(admin: &Admin) -> Result<Self, Error> {
        let request = wire::DescribeAccessRequest { quotas: true, ..Default::default() };
        Ok(Self { quotas: each(&admin.describe_access(request).await?.quotas) })
    }
}

/// A quota and whom it applies to. An empty name is the default for all that have no quota of their own.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Quota {
    pub user: Option<String>,
    pub client_id: Option<String>,
    pub address: Option<String>,
    /// Such as `producer_byte_rate`.
    pub quota: String,
    pub value: f64,
}

impl From<&wire::Quota> for Quota {
    fn from(quota: &wire::Quota) -> Self {
        let wire::QuotaEntity { user, client_id, address } = quota.entity.clone().unwrap_or_default();
        Self { user, client_id, address, quota: quota.kind.clone(), value: quota.value }
    }
}

/// `quota set` and `quota unset`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct QuotaChange {
    pub set: Vec<Quota>,
    pub removed: Vec<Quota>,
}

impl From<&wire::AlterQuotasRequest> for QuotaChange {
    fn from(request: &wire::AlterQuotasRequest) -> Self {
        Self { set: each(&request.set), removed: each(&request.remove) }
    }
}
