//! Findings about the cluster's health. To add one, add a [`Kind`] here, and put its check into the file for its
//! subject.

/// The severity of a finding, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    /// Something cannot be written, read or changed now.
    Broken,
    /// Everything works, but the next failure may stop something, or some guarantee does not hold.
    Weak,
    /// This controller does not know yet.
    Unknown,
    /// Worth knowing; nothing is wrong.
    Note,
}

impl Severity {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Broken => "broken",
            Self::Weak => "weak",
            Self::Unknown => "unknown",
            Self::Note => "note",
        }
    }
}

/// Declares the kinds, their names and their severities. Metrics and programs use the names, so they never change.
macro_rules! kinds {
    ($($kind:ident = $name:literal, $severity:ident;)+) => {
        /// What kind of thing is wrong.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Kind {
            $($kind,)+
        }

        impl Kind {
            pub(crate) const ALL: &'static [Self] = &[$(Self::$kind),+];

            pub(crate) fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)+
                }
            }

            pub(crate) fn severity(self) -> Severity {
                match self {
                    $(Self::$kind => Severity::$severity,)+
                }
            }
        }
    };
}

kinds! {
    RivalIncarnation = "rival-incarnation", Broken;
    NoActiveBroker = "no-active-broker", Broken;
    PartitionsOffline = "partitions-offline", Broken;
    PartitionsUnderMinIsr = "partitions-under-min-isr", Broken;
    RecordsUnreadable = "records-unreadable", Broken;
    BrokerDiskFull = "broker-disk-full", Broken;
    BrokerStalled = "broker-stalled", Broken;
    AddressUnreachable = "address-unreachable", Broken;
    AddressShared = "address-shared", Broken;
    CertificateExpired = "certificate-expired", Broken;
    TokenKeysMissing = "token-keys-missing", Broken;
    LinkFenced = "link-fenced", Broken;
    LinkBroken = "link-broken", Broken;
    BackupBroken = "backup-broken", Broken;
    ControllerSealed = "controller-sealed", Weak;
    ControllerDown = "controller-down", Weak;
    ControllerBehind = "controller-behind", Weak;
    ControllerDiskFull = "controller-disk-full", Weak;
    ControllersMissing = "controllers-missing", Weak;
    VotersUneven = "voters-uneven", Weak;
    RecordsSetAside = "records-set-aside", Weak;
    TransactionOutcomeLost = "transaction-outcome-lost", Weak;
    VotersChanging = "voters-changing", Weak;
    DataCentreLost = "data-centre-lost", Weak;
    DataCentreLags = "data-centre-lags", Weak;
    PartitionsDegraded = "partitions-degraded", Weak;
    BrokerUnwell = "broker-unwell", Weak;
    BrokerDown = "broker-down", Weak;
    BrokerBehind = "broker-behind", Weak;
    PartitionsUnderReplicated = "partitions-under-replicated", Weak;
    ReassignmentsStuck = "reassignments-stuck", Weak;
    GoalNotMet = "goal-not-met", Weak;
    RepairStuck = "repair-stuck", Weak;
    ClockWrong = "clock-wrong", Weak;
    SettingsDiffer = "settings-differ", Weak;
    DiskLow = "disk-low", Weak;
    DiskFilling = "disk-filling", Weak;
    DescriptorsLow = "descriptors-low", Weak;
    TransactionsStalled = "transactions-stalled", Weak;
    CaExpired = "ca-expired", Weak;
    CertificateExpires = "certificate-expires", Weak;
    LinkUnreported = "link-unreported", Weak;
    LinkWeak = "link-weak", Weak;
    BackupUnreported = "backup-unreported", Weak;
    BackupYielded = "backup-yielded", Weak;
    BackupWeak = "backup-weak", Weak;
    LogDamaged = "log-damaged", Weak;
    CompactionIncomplete = "compaction-incomplete", Weak;
    NotHeardYet = "not-heard-yet", Unknown;
    EmptyBrokerDown = "empty-broker-down", Note;
    UncleanElection = "unclean-election", Note;
    UnconfirmedElection = "unconfirmed-election", Note;
    RecordsTruncated = "records-truncated", Note;
    LastWriteLost = "last-write-lost", Note;
    CompactedValuesLost = "compacted-values-lost", Note;
    TransactionsInDoubt = "transactions-in-doubt", Note;
    TimeSkipped = "time-skipped", Note;
    BrokerPaused = "broker-paused", Note;
    BrokerDraining = "broker-draining", Note;
    GoalOverridden = "goal-overridden", Note;
    NoGoal = "no-survival-goal", Note;
    ObserversMissing = "observers-missing", Note;
    SettingsDeferred = "settings-deferred", Note;
    LeaderAreaEmpty = "leader-area-empty", Note;
    BrokerDemoted = "broker-demoted", Note;
    NoSpareController = "no-spare-controller", Note;
    FailoverNeedsOperator = "failover-needs-operator", Note;
    FailoverNeedsForce = "failover-needs-force", Note;
    VotersInOneCentre = "voters-in-one-data-centre", Note;
    CertificateShortLived = "certificate-short-lived", Note;
    BackupStopped = "backup-stopped", Note;
    BackupNotStarted = "backup-not-started", Note;
    BackupWindowDamaged = "backup-window-damaged", Note;
    BackupUnread = "backup-unread", Note;
    BackupSuperseded = "backup-superseded", Note;
    RestoreRunning = "restore-running", Note;
}

/// One thing that is wrong.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    /// The kind of finding, which determines its severity.
    pub(crate) kind: Kind,
    /// For a problem that the coordinator of links or the archivist has found, its own name. It is shown in place of the name of `kind`.
    pub(crate) reported_kind: Option<String>,
    /// What is wrong, in a few words.
    pub(crate) what: String,
    /// The evidence or the reason.
    pub(crate) why: String,
    /// The effect now.
    pub(crate) cost: String,
    /// The effect of the next failure.
    pub(crate) next_loss: String,
    /// What to do, with commands in backquotes.
    pub(crate) next: String,
    /// The nodes concerned, such as `broker 3`.
    pub(crate) nodes: Vec<String>,
}

impl Finding {
    /// A finding about one node. `what` continues a sentence that begins with the node's name.
    pub(super) fn of(kind: Kind, node: &str, what: &str) -> Self {
        Self { nodes: vec![node.to_owned()], ..Self::new(kind, format!("{node} {what}")) }
    }

    /// A finding whose other fields are empty.
    pub(super) fn new(kind: Kind, what: impl Into<String>) -> Self {
        let (what, none) = (what.into(), String::new);
        Self {
            kind,
            reported_kind: None,
            what,
            why: none(),
            cost: none(),
            next_loss: none(),
            next: none(),
            nodes: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_about_lost_records_fire_an_alert() {
        let rules = include_str!("../../../../deploy/prometheus/alerts.yaml");
        for kind in [
            Kind::UncleanElection,
            Kind::LastWriteLost,
            Kind::CompactedValuesLost,
            Kind::BackupWindowDamaged,
            Kind::BackupSuperseded,
        ] {
            assert!(rules.contains(kind.name()), "{kind:?}");
        }
    }
}
