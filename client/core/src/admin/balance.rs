//! The balancer: its plan, its progress, and pausing it.

use super::{Admin, pb};
use crate::error::Error;
use crate::nodes::Node;
use protocol::metadata::configs::BALANCE_PAUSED;

impl Admin {
    /// What the balancer is doing, what it cannot repair, and each broker's share of the load.
    pub async fn balance_status(&self) -> Result<pb::DescribeBalanceResponse, Error> {
        self.query("describe the balancer", pb::DescribeBalanceRequest { preview: false }, Node::describe_balance).await
    }

    /// The moves that the balancer makes in the mode `continuous`, whatever `balance.mode` is now. Nothing is changed.
    pub async fn balance_plan(&self) -> Result<pb::DescribeBalanceResponse, Error> {
        self.query("plan the balance", pb::DescribeBalanceRequest { preview: true }, Node::describe_balance).await
    }

    /// Keeps the balancer from beginning moves, until [`Admin::resume_balancer`]. Moves in progress finish.
    pub async fn pause_balancer(&self) -> Result<(), Error> {
        let paused = [(BALANCE_PAUSED.to_owned(), "true".to_owned())];
        self.alter_configs(pb::ResourceKind::ResourceCluster, "", &paused, &[], false).await.map(drop)
    }

    /// Ends a pause of the balancer. It does not change `balance.mode`.
    pub async fn resume_balancer(&self) -> Result<(), Error> {
        let paused = [BALANCE_PAUSED.to_owned()];
        self.alter_configs(pb::ResourceKind::ResourceCluster, "", &[], &paused, false).await.map(drop)
    }
}
