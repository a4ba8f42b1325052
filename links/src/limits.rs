//! Limits and timers of cluster links, with their reasons.

/// Cuts of one link whose time a broker remembers. A mirror waits for a few at a time; the others failed or got lost on the way.
pub const CUTS_REMEMBERED: usize = 4_096;

/// Topics that a mirror creates, changes or deletes in one round. Each is a command, and the controller has others to decide, too.
pub const TOPIC_CHANGES_MAX: usize = 128;

/// Passwords, ACLs, quotas or groups that one command sets, and as many that it removes. With the longest names they fit a metadata batch.
pub const ACCESS_CHANGES_MAX: usize = 200;

/// Partitions of one mirror topic: what the controller allows any topic.
pub const MIRROR_TOPIC_PARTITIONS_MAX: usize = 10_000;

/// Partitions of a cluster with its mirror topics: what the controller allows any cluster.
pub const MIRROR_PARTITIONS_MAX: usize = 200_000;

/// Gaps of one kind, and delayed changes, that are listed. The others are counted, since a config can be the same on thousands of topics.
pub const FINDINGS_LISTED_MAX: usize = 100;

/// Subjects that one problem names. It has to fit a line of `seawall health`.
pub const FINDINGS_NAMED_MAX: usize = 3;

/// Characters of a text that quotes the other cluster: the longest name of a topic, and a sentence about it.
pub const FINDING_CHARS_MAX: usize = 500;

/// Gaps that are taken from the source's answer. More than that nobody reads.
pub const PEER_GAPS_MAX: usize = 1_000;
