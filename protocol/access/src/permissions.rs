//! The table of permissions: every method that clients can call, over either protocol, and what they must be allowed to do.
//!
//! Whatever serves a method looks it up with [`of`] in a constant. So a method that is not listed here does not compile. A few
//! commands need more than their row says, so that no permission leads to a higher one: see `broker/requests/src/commands/escalation.rs`.

use crate::acl::{Operation, ResourceType};
use Operation::{
    All, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite, Read, Write,
};
use ResourceType::{Cluster, Group, Topic, TransactionalId};

/// Who may call a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission {
    /// Everybody, even before a login.
    Open,
    /// Whoever has logged in. The method gives nothing away.
    LoggedIn,
    /// Nodes of the cluster, by their certificates.
    Node,
    /// Whoever has the permission for each resource that the request names.
    Needs(&'static [Need]),
}

/// What a client must be allowed to do with resources of one type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Need {
    pub operation: Operation,
    /// With resources of which type.
    pub resource: ResourceType,
    /// An alternative permission that covers all resources of this type: the given operation on the cluster, or on any
    /// resource of the given type.
    pub or: Option<(Operation, ResourceType)>,
}

/// Methods that need the same permission. gRPC methods are prefixed with their service; all others are Kafka APIs.
struct Row {
    methods: &'static [&'static str],
    permission: Permission,
}

const fn to(operation: Operation, resource: ResourceType) -> Need {
    Need { operation, resource, or: None }
}

impl Need {
    const fn or(self, operation: Operation, resource: ResourceType) -> Self {
        Self { or: Some((operation, resource)), ..self }
    }
}

const fn open(methods: &'static [&'static str]) -> Row {
    Row { methods, permission: Permission::Open }
}

const fn logged_in(methods: &'static [&'static str]) -> Row {
    Row { methods, permission: Permission::LoggedIn }
}

const fn node(methods: &'static [&'static str]) -> Row {
    Row { methods, permission: Permission::Node }
}

const fn row(methods: &'static [&'static str], needs: &'static [Need]) -> Row {
    Row { methods, permission: Permission::Needs(needs) }
}

const TABLE: &[Row] = &[
    open(&["ApiVersions", "SaslHandshake", "SaslAuthenticate"]),
    logged_in(&["DescribeCluster", "admin.AwaitApplied", "diagnosis.WhoAmI"]),
    // Each command of the stream has its own row.
    logged_in(&["admin.Commands"]),
    // Records.
    row(&["data.Produce", "Produce"], &[to(Write, Topic), to(Write, TransactionalId)]),
    row(&["data.Fetch", "Fetch", "DescribeProducers"], &[to(Read, Topic)]),
    row(&["data.ListOffsets", "ListOffsets", "OffsetForLeaderEpoch", "data.DescribeReplica"], &[to(Describe, Topic)]),
    row(&["data.DeleteRecords", "DeleteRecords"], &[to(Delete, Topic)]),
    row(&["data.InitProducer"], &[to(IdempotentWrite, Cluster).or(Write, Topic)]),
    row(&["InitProducerId"], &[to(Write, TransactionalId), to(IdempotentWrite, Cluster).or(Write, Topic)]),
    // Topics. A request for metadata that creates a topic is also checked as `CreateTopics`.
    row(&["data.Routing", "Metadata", "DescribeTopicPartitions"], &[to(Describe, Topic)]),
    row(&["admin.DescribeTopics", "admin.ExplainPartition"], &[to(Describe, Topic)]),
    row(&["admin.CreateTopic", "CreateTopics", "admin.RestoreTopic"], &[to(Create, Topic).or(Create, Cluster)]),
    row(&["admin.DeleteTopic", "DeleteTopics"], &[to(Delete, Topic).or(Delete, Cluster)]),
    row(&["admin.CreatePartitions", "CreatePartitions"], &[to(Alter, Topic)]),
    // Configs and quotas. Those of brokers belong to the cluster.
    row(
        &["admin.DescribeConfigs", "DescribeConfigs"],
        &[to(DescribeConfigs, Topic), to(DescribeConfigs, Group), to(DescribeConfigs, Cluster)],
    ),
    row(
        &["admin.AlterConfigs", "AlterConfigs", "IncrementalAlterConfigs"],
        &[to(AlterConfigs, Topic), to(AlterConfigs, Group), to(AlterConfigs, Cluster)],
    ),
    row(&["diagnosis.PreviewDeletion"], &[to(AlterConfigs, Topic), to(AlterConfigs, Group), to(AlterConfigs, Cluster)]),
    row(&["ListConfigResources", "DescribeClientQuotas"], &[to(DescribeConfigs, Cluster)]),
    row(&["admin.AlterQuotas", "AlterClientQuotas"], &[to(AlterConfigs, Cluster)]),
    // Groups.
    row(&["groups.Heartbeat", "ConsumerGroupHeartbeat"], &[to(Read, Group), to(Describe, Topic)]),
    row(&["JoinGroup", "SyncGroup", "Heartbeat", "LeaveGroup"], &[to(Read, Group)]),
    row(&["groups.Commit", "OffsetCommit"], &[to(Read, Group), to(Read, Topic)]),
    row(
        &["groups.FetchCommitted", "OffsetFetch", "groups.DescribeGroup", "ConsumerGroupDescribe"],
        &[to(Describe, Group), to(Describe, Topic)],
    ),
    row(&["diagnosis.Measure"], &[to(Describe, Group), to(Describe, Topic)]),
    row(&["DescribeGroups"], &[to(Describe, Group)]),
    row(&["groups.ListGroups", "ListGroups"], &[to(Describe, Group).or(Describe, Cluster)]),
    row(&["groups.DeleteGroup", "DeleteGroups"], &[to(Delete, Group)]),
    row(&["groups.DeleteOffsets", "OffsetDelete"], &[to(Delete, Group), to(Read, Topic)]),
    row(&["FindCoordinator"], &[to(Describe, Group), to(Describe, TransactionalId)]),
    // Transactions.
    row(&["txn.BeginProducer"], &[to(Write, TransactionalId)]),
    row(&["AddPartitionsToTxn"], &[to(Write, TransactionalId), to(Write, Topic)]),
    row(&["AddOffsetsToTxn"], &[to(Write, TransactionalId), to(Read, Group)]),
    row(&["txn.CommitOffsets", "TxnOffsetCommit"], &[to(Write, TransactionalId), to(Read, Group), to(Read, Topic)]),
    row(&["txn.EndTransaction", "txn.AbortTransaction", "EndTxn"], &[to(Write, TransactionalId)]),
    row(
        &["txn.ListTransactions", "txn.DescribeTransaction", "ListTransactions", "DescribeTransactions"],
        &[to(Describe, TransactionalId), to(Describe, Topic)],
    ),
    row(&["WriteTxnMarkers"], &[to(Alter, Cluster).or(ClusterAction, Cluster)]),
    // The cluster.
    row(&["diagnosis.Inspect", "diagnosis.Ping"], &[to(Describe, Cluster)]),
    row(
        &["admin.DescribeCluster", "admin.DescribeQuorum", "DescribeQuorum", "admin.MetadataHash", "DescribeLogDirs"],
        &[to(Describe, Cluster)],
    ),
    row(&["admin.ListReassignments", "ListPartitionReassignments"], &[to(Describe, Cluster)]),
    row(&["admin.DescribeSites", "admin.ListDemotions"], &[to(Describe, Cluster)]),
    row(&["admin.DescribeBalance", "admin.ListEvents"], &[to(Describe, Cluster)]),
    row(&["admin.Reassign", "admin.AlterReplication", "AlterPartitionReassignments"], &[to(Alter, Cluster)]),
    row(&["admin.ElectLeaders", "ElectLeaders"], &[to(Alter, Cluster)]),
    row(&["admin.ShutdownBroker", "admin.RemoveBroker"], &[to(Alter, Cluster)]),
    row(&["admin.DemoteBrokers"], &[to(Alter, Cluster)]),
    row(&["admin.ChangeVoters", "admin.UpgradeCluster"], &[to(Alter, Cluster)]),
    row(&["admin.DescribeAccess", "DescribeAcls", "DescribeUserScramCredentials"], &[to(Describe, Cluster)]),
    row(
        &["admin.AlterAcls", "admin.AlterUsers", "CreateAcls", "DeleteAcls", "AlterUserScramCredentials"],
        &[to(Alter, Cluster)],
    ),
    // The image that these read has the credentials of all users.
    row(&["recovery.Survey", "recovery.CopyImage"], &[to(All, Cluster)]),
    row(&["recovery.DismissSetAside"], &[to(Alter, Cluster)]),
    // Links. A link reads whatever its patterns match in the peer, and adds users and ACLs here.
    row(&["links.DescribeLinks"], &[to(Describe, Cluster)]),
    row(&["links.CreateLink", "links.AlterLink", "links.DeleteLink", "links.SwitchLink"], &[to(Alter, Cluster)]),
    // The other cluster of a link reads credentials, and can close the link's topics.
    row(&["Link"], &[to(ClusterAction, Cluster)]),
    // Backups. A restore also needs `AlterConfigs` on the cluster, and the right to make each of its changes by hand.
    row(&["backup.DescribeBackup"], &[to(Describe, Cluster)]),
    row(&["backup.StartBackup", "backup.StopBackup", "backup.PinBackup"], &[to(Alter, Cluster)]),
    row(&["backup.RestoreBackup", "backup.CancelRestore"], &[to(Alter, Cluster)]),
    // Between nodes.
    node(&["archivist.AskArchivist", "archivist.AskBroker", "admin.ChangeBackup"]),
    node(&["links.AskCoordinator", "links.AskBroker", "links.ShareWriters", "admin.ChangeLink"]),
    node(&[
        "replication.Replicate",
        "replication.ReadStored",
        "replication.ReadEpochs",
        "metadata.Follow",
        "audit.Append",
    ]),
    node(&["transactions.Ask", "transactions.Inquire", "transactions.Trace"]),
    node(&["recovery.Seal", "recovery.Unseal", "recovery.Begin", "recovery.Announce"]),
    node(&["lifecycle.Register", "lifecycle.ProveRestart", "lifecycle.Heartbeat"]),
    node(&["lifecycle.AlterPartitions", "lifecycle.ReportLogEnds"]),
    node(&["raft.Append", "raft.AppendOnce", "raft.Vote", "raft.PreVote", "raft.TransferLeader", "raft.WouldLead"]),
    node(&["raft.InstallSnapshot", "raft.Describe", "raft.Join"]),
];

/// Who may call a method. Call it in a constant.
///
/// # Panics
/// If the method is not listed: in a constant, this is an error of the compiler.
pub const fn of(method: &str) -> Permission {
    let mut row = 0;
    while row < TABLE.len() {
        let mut name = 0;
        while name < TABLE[row].methods.len() {
            if is_same(TABLE[row].methods[name], method) {
                return TABLE[row].permission;
            }
            name += 1;
        }
        row += 1;
    }
    panic!("the method has no row in protocol/access/src/permissions.rs");
}

const fn is_same(one: &str, other: &str) -> bool {
    let (one, other) = (one.as_bytes(), other.as_bytes());
    if one.len() != other.len() {
        return false;
    }
    let mut at = 0;
    while at < one.len() {
        if one[at] != other[at] {
            return false;
        }
        at += 1;
    }
    true
}

/// Every method that is listed, with its permission: for tests that try them all, and for documents.
pub fn methods() -> impl Iterator<Item = (&'static str, Permission)> {
    TABLE.iter().flat_map(|row| row.methods.iter().map(|method| (*method, row.permission)))
}
