//! Kafka's error codes. What each of them makes a client do is described where it is chosen.

macro_rules! codes {
    ($($name:ident = $number:literal;)*) => {
        /// An error code of a response.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i16)]
        pub enum KafkaError {
            $($name = $number,)*
        }

        impl KafkaError {
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];
        }
    };
}

codes! {
    UnknownServerError = -1;
    None = 0;
    OffsetOutOfRange = 1;
    CorruptMessage = 2;
    UnknownTopicOrPartition = 3;
    LeaderNotAvailable = 5;
    NotLeaderOrFollower = 6;
    RequestTimedOut = 7;
    BrokerNotAvailable = 8;
    ReplicaNotAvailable = 9;
    MessageTooLarge = 10;
    OffsetMetadataTooLarge = 12;
    CoordinatorLoadInProgress = 14;
    CoordinatorNotAvailable = 15;
    NotCoordinator = 16;
    InvalidTopic = 17;
    RecordListTooLarge = 18;
    NotEnoughReplicas = 19;
    NotEnoughReplicasAfterAppend = 20;
    InvalidRequiredAcks = 21;
    IllegalGeneration = 22;
    InconsistentGroupProtocol = 23;
    InvalidGroupId = 24;
    UnknownMemberId = 25;
    InvalidSessionTimeout = 26;
    RebalanceInProgress = 27;
    InvalidCommitOffsetSize = 28;
    TopicAuthorizationFailed = 29;
    GroupAuthorizationFailed = 30;
    ClusterAuthorizationFailed = 31;
    InvalidTimestamp = 32;
    UnsupportedSaslMechanism = 33;
    IllegalSaslState = 34;
    UnsupportedVersion = 35;
    TopicAlreadyExists = 36;
    InvalidPartitions = 37;
    InvalidReplicationFactor = 38;
    InvalidReplicaAssignment = 39;
    InvalidConfig = 40;
    NotController = 41;
    InvalidRequest = 42;
    UnsupportedForMessageFormat = 43;
    PolicyViolation = 44;
    OutOfOrderSequenceNumber = 45;
    DuplicateSequenceNumber = 46;
    InvalidProducerEpoch = 47;
    InvalidTxnState = 48;
    InvalidProducerIdMapping = 49;
    InvalidTransactionTimeout = 50;
    ConcurrentTransactions = 51;
    TransactionCoordinatorFenced = 52;
    TransactionalIdAuthorizationFailed = 53;
    SecurityDisabled = 54;
    OperationNotAttempted = 55;
    KafkaStorageError = 56;
    LogDirNotFound = 57;
    SaslAuthenticationFailed = 58;
    UnknownProducerId = 59;
    ReassignmentInProgress = 60;
    InvalidPrincipalType = 67;
    NonEmptyGroup = 68;
    GroupIdNotFound = 69;
    FetchSessionIdNotFound = 70;
    InvalidFetchSessionEpoch = 71;
    FencedLeaderEpoch = 74;
    UnknownLeaderEpoch = 75;
    UnsupportedCompressionType = 76;
    OffsetNotAvailable = 78;
    MemberIdRequired = 79;
    PreferredLeaderNotAvailable = 80;
    GroupMaxSizeReached = 81;
    FencedInstanceId = 82;
    EligibleLeadersNotAvailable = 83;
    ElectionNotNeeded = 84;
    NoReassignmentInProgress = 85;
    GroupSubscribedToTopic = 86;
    InvalidRecord = 87;
    UnstableOffsetCommit = 88;
    ThrottlingQuotaExceeded = 89;
    ProducerFenced = 90;
    ResourceNotFound = 91;
    DuplicateResource = 92;
    UnacceptableCredential = 93;
    UnknownTopicId = 100;
    InconsistentTopicId = 103;
    InconsistentClusterId = 104;
    TransactionalIdNotFound = 105;
    FetchSessionTopicIdError = 106;
    FencedMemberEpoch = 110;
    UnreleasedInstanceId = 111;
    UnsupportedAssignor = 112;
    StaleMemberEpoch = 113;
    MismatchedEndpointType = 114;
    UnsupportedEndpointType = 115;
    TransactionAbortable = 120;
    InvalidRegularExpression = 128;
    RebootstrapRequired = 129;
}

impl KafkaError {
    /// Its number in messages.
    pub fn code(self) -> i16 {
        self as i16
    }

    /// The code with this number, if it is known here.
    pub fn from_code(code: i16) -> Option<Self> {
        Self::ALL.iter().copied().find(|known| known.code() == code)
    }
}
