//! Clients and faults for tests with real processes. The clients record every request and answer in a history.
//!
//! * [`plan`]: chooses faults by a seed. [`nemesis`]: causes them. [`observe`]: counts rare events from the nodes' metrics.
//! * [`workload`], [`readers`], [`admins`]: the clients. [`stamp`]: the records that they write. [`history`]: their history.
//! * [`applications`]: clients of groups and transactions, which the service simulation runs as well.
//! * [`metadata`]: follows the committed metadata.
//! * [`read_back`]: reads everything at the end. [`replicas`], [`controllers`]: compare the logs on disk.
//!
//! `crate::checker` judges the history. A run proves nothing if a planned fault had no effect.

pub mod admins;
pub mod applications;
pub mod controllers;
pub mod history;
pub mod metadata;
pub mod nemesis;
pub mod observe;
pub mod plan;
pub mod read_back;
pub mod readers;
pub mod replicas;
pub mod stamp;
pub mod workload;
