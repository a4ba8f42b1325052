//! What the coordinator keeps in `__links`. These are stored formats: a field keeps its number and its meaning for good.

use bytes::Bytes;
use prost::Message;
use protocol::ids::{TopicId, TopicPartition};
use protocol::metadata::links::{Patterns, Terms};
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::admin::v1::ConfigEntry;
use protocol::rpc::pb::cuts::v1::{
    CommittedOffset, DeletedTopic, GroupOffsets, MemberRecord, SplitOffsets, TransactionalId,
};
use protocol::rpc::pb::links::v1::{PatternList, SwitchReport};
use std::collections::{BTreeMap, BTreeSet};

use crate::limits::{ENDS_PER_RECORD, OFFSETS_PER_RECORD};

/// Small things about a link that the next coordinator has to know.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Memo {
    /// The peer has answered, so it is never asked to create its end again.
    #[prost(bool, tag = "1")]
    pub(crate) is_synced: bool,
    /// The largest bound that the owner may believe in. 0: none.
    #[prost(uint64, tag = "2")]
    pub(crate) fence_ms: u64,
    /// The owner is known to enforce a bound, and did so at the stored cut.
    #[prost(bool, tag = "3")]
    pub(crate) is_fence_sure: bool,
    /// The latest turn in which this cluster has forgotten the link's transactional ids. Its commits had all their markers by then.
    #[prost(uint64, tag = "4")]
    pub(crate) forgotten_turn: u64,
    /// The turn of `confirmed_wall`.
    #[prost(uint64, tag = "5")]
    pub(crate) turn: u64,
    /// About when a cut was last confirmed, or else when the turn began.
    #[prost(int64, tag = "6")]
    pub(crate) confirmed_wall: i64,
    /// Oldest first.
    #[prost(message, repeated, tag = "7")]
    pub(crate) losses: Vec<Loss>,
    #[prost(message, repeated, tag = "8")]
    pub(crate) recopies: Vec<Recopy>,
    /// A turn in which both clusters were owners, until one mirrors the other again. 0: none.
    #[prost(uint64, tag = "9")]
    pub(crate) disputed_turn: u64,
    #[prost(message, repeated, tag = "10")]
    pub(crate) catch_ups: Vec<CatchUp>,
    /// What the latest recovery here has lost of the link.
    #[prost(message, optional, tag = "11")]
    pub(crate) own_recovery: Option<RecoveryLoss>,
    /// What this mirror has given up after the latest recovery of its owner.
    #[prost(message, optional, tag = "12")]
    pub(crate) owner_recovery: Option<RecoveryLoss>,
    /// The owner's incarnation in the last catalog that was applied. 0: one that may have lost something is being applied.
    #[prost(uint64, optional, tag = "13")]
    pub(crate) catalog_incarnation: Option<u64>,
    /// The owner's incarnation at its last whole cut.
    #[prost(uint64, optional, tag = "14")]
    pub(crate) cut_incarnation: Option<u64>,
    /// Every broker here has had the link on disk. Those that are added later get it with their first metadata.
    #[prost(bool, tag = "15")]
    pub(crate) is_on_all_disks: bool,
    /// The owner's brokers that may not have it there, as last heard.
    #[prost(uint32, repeated, tag = "16")]
    pub(crate) unaware_at_owner: Vec<u32>,
    /// The incarnation here whose losses have been counted. A topic that vanishes after that was purged.
    #[prost(uint64, optional, tag = "17")]
    pub(crate) compared_incarnation: Option<u64>,
    /// `__links` has lost the cut for which partitions wait.
    #[prost(bool, tag = "18")]
    pub(crate) has_lost_cut: bool,
    /// A recovery has made the copy unsafe since the last cut of a switchover was stored, so this cluster does not open with that cut.
    #[prost(bool, tag = "19")]
    pub(crate) declines_link: bool,
    #[prost(message, optional, tag = "20")]
    pub(crate) fence_wait: Option<FenceWait>,
    #[prost(message, repeated, tag = "30")]
    pub(crate) watched: Vec<Watched>,
    /// Topics whose logs may have other records than the source under the same leader epochs.
    #[prost(bytes = "bytes", repeated, tag = "31")]
    pub(crate) unproven: Vec<Bytes>,
    /// Copies that the link has deleted itself, and so can trust if the source restores them.
    #[prost(bytes = "bytes", repeated, tag = "32")]
    pub(crate) own_deletions: Vec<Bytes>,
    #[prost(message, optional, tag = "60")]
    pub(crate) owner_history: Option<OwnerHistory>,
    /// Those of `unproven` that no comparison can prove any more.
    #[prost(bytes = "bytes", repeated, tag = "61")]
    pub(crate) unprovable: Vec<Bytes>,
    /// The [`CheckedRow`]s are up to date. A coordinator of release 0.3 leaves those as they are, and drops this field.
    #[prost(bool, tag = "63")]
    pub(crate) has_current_checks: bool,
    #[prost(message, optional, tag = "64")]
    pub(crate) complete_lists: Option<CompleteLists>,
}

/// The deleted topics of which an owner knows all groups. It holds for one turn and one incarnation.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CompleteLists {
    #[prost(uint64, tag = "1")]
    pub(crate) turn: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) incarnation: u64,
    /// Every group coordinator has stored the former owner's list for these.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub(crate) imported: Vec<Bytes>,
    /// Those with this date or a later one were deleted after the first cut. None until that cut.
    #[prost(uint64, optional, tag = "4")]
    pub(crate) deleted_from_ms: Option<u64>,
}

/// What the source had forgotten of a compacted topic when the mirror last looked for missed tombstones.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Watched {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) topic_id: Bytes,
    #[prost(uint64, tag = "2")]
    pub(crate) turn: u64,
    /// A hash of the offsets of all its partitions.
    #[prost(uint64, tag = "3")]
    pub(crate) forgotten: u64,
}

/// It shares its kind with [`Memo`], which therefore must not use this tag.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CheckedRow {
    #[prost(message, optional, tag = "62")]
    pub(crate) checked: Option<Checked>,
}

/// How much of a compacted partition's copy is known to lack no tombstone.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Checked {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) topic_id: Bytes,
    #[prost(uint32, tag = "2")]
    pub(crate) partition: u32,
    #[prost(uint64, tag = "3")]
    pub(crate) turn: u64,
    #[prost(uint32, tag = "4")]
    pub(crate) rewinds: u32,
    /// What the source had forgotten at the last cut.
    #[prost(uint64, tag = "5")]
    pub(crate) forgotten: u64,
    /// The mirror has missed no tombstone below this offset.
    #[prost(uint64, tag = "6")]
    pub(crate) copied: u64,
    /// The source's leader epoch at the last cut.
    #[prost(uint32, tag = "7")]
    pub(crate) epoch: u32,
    /// Whether the source held back then.
    #[prost(bool, tag = "8")]
    pub(crate) was_held: bool,
    /// No replica of the source can have forgotten anything from this offset on.
    #[prost(uint64, tag = "9")]
    pub(crate) reach: u64,
    /// What came from earlier leaders that had forgotten more, shortest first.
    #[prost(message, repeated, tag = "10")]
    pub(crate) prefixes: Vec<Prefix>,
    /// The offset to which the copy last had to go back.
    #[prost(uint64, optional, tag = "11")]
    pub(crate) kept: Option<u64>,
}

/// A leader that has forgotten no more than this can continue the copy from `end`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Prefix {
    #[prost(uint64, tag = "1")]
    pub(crate) forgotten: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) end: u64,
}

/// How far a mirror has seen its owner's metadata.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct OwnerHistory {
    #[prost(uint64, tag = "1")]
    pub(crate) turn: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) incarnation: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) batch_no: u64,
    /// The tenure that has written that batch, and then some earlier ones.
    #[prost(fixed64, repeated, tag = "4")]
    pub(crate) tenures: Vec<u64>,
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) whole_restore: Bytes,
}

/// For how long a mirror has stored no cut after this one.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct FenceWait {
    #[prost(fixed64, tag = "1")]
    pub(crate) cut: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) fence_ms: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) incarnation: u64,
    /// Of `__links`.
    #[prost(uint32, optional, tag = "4")]
    pub(crate) unclean_epoch: Option<u32>,
    #[prost(uint64, tag = "5")]
    pub(crate) passed_ms: u64,
}

/// What a recovery of the controllers has cost.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RecoveryLoss {
    /// The one that the recovery began.
    #[prost(uint64, tag = "1")]
    pub(crate) incarnation: u64,
    /// 0 once the report has ended.
    #[prost(int64, tag = "2")]
    pub(crate) wall: i64,
    #[prost(string, repeated, tag = "3")]
    pub(crate) items: Vec<String>,
    #[prost(bool, tag = "4")]
    pub(crate) has_more: bool,
}

/// The link's record as a coordinator has last seen it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Witness {
    #[prost(uint64, tag = "1")]
    pub(crate) incarnation: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) step: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) turn: u64,
    /// This cluster is the owner in that turn, or is about to be.
    #[prost(bool, tag = "4")]
    pub(crate) claims: bool,
    /// It may have taken writes. This is stored before the link opens.
    #[prost(bool, tag = "5")]
    pub(crate) has_opened: bool,
    #[prost(bool, tag = "6")]
    pub(crate) is_mirrored: bool,
    #[prost(bool, tag = "7")]
    pub(crate) is_fenced: bool,
}

/// A topic that is in the link, or was until it was deleted.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct WitnessedTopic {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    /// Of all its partitions together.
    #[prost(uint64, tag = "2")]
    pub(crate) rewinds: u64,
    /// The partitions that wait for the rewind of a failover, in order. One leaves this list before it is released.
    #[prost(uint32, repeated, tag = "3")]
    pub(crate) waiting: Vec<u32>,
    #[prost(int64, optional, tag = "4")]
    pub(crate) deleted_wall: Option<i64>,
    /// Nobody has deleted it: a recovery has lost it at that time.
    #[prost(bool, tag = "5")]
    pub(crate) is_lost: bool,
}

/// The ends of one partition's log that resyncs have set aside, oldest first.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Tails {
    #[prost(message, repeated, tag = "1")]
    pub(crate) tails: Vec<Tail>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Tail {
    /// Of the rewind.
    #[prost(uint32, tag = "1")]
    pub(crate) number: u32,
    /// The offset at which it diverged from the owner's log.
    #[prost(uint64, tag = "2")]
    pub(crate) from: u64,
    #[prost(uint32, tag = "3")]
    pub(crate) last_epoch: u32,
    /// The records that earlier rewinds of the same resync have set aside.
    #[prost(uint64, tag = "4")]
    pub(crate) earlier_records: u64,
}

/// A compacted topic has left the stored cut, or is about to.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CatchUp {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) topic_id: Bytes,
    /// The last time at which it had certainly missed no tombstone.
    #[prost(int64, tag = "2")]
    pub(crate) wall: i64,
    /// It is being copied anew because it may have missed tombstones.
    #[prost(bool, tag = "3")]
    pub(crate) is_recopy: bool,
}

/// Logs of a topic were set aside, to be copied anew.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Loss {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) topic_id: Bytes,
    /// 0 once the report has ended.
    #[prost(int64, tag = "2")]
    pub(crate) wall: i64,
    /// Empty in all but the latest losses.
    #[prost(string, tag = "3")]
    pub(crate) message: String,
    /// The message warns that deleted keys may remain. Release 0.3 drops this field, so a coordinator restores it from the message.
    #[prost(bool, tag = "4")]
    pub(crate) warns_of_deleted_keys: bool,
    /// The offsets that the message names.
    #[prost(message, optional, tag = "5")]
    pub(crate) skipped: Option<Skipped>,
    /// No copy was given up for it, so it does not delay a new one.
    #[prost(bool, tag = "6")]
    pub(crate) allows_recopy: bool,
    /// An unproven copy was replaced, so consumers here may have read other records than the source has.
    #[prost(bool, tag = "7")]
    pub(crate) needs_rereading: bool,
}

/// Offsets that the source has deleted before they were copied.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Skipped {
    #[prost(uint32, tag = "1")]
    pub(crate) partition: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) from: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) end: u64,
    /// How many other partitions of the topic have skipped some at the same time.
    #[prost(uint64, tag = "4")]
    pub(crate) others: u64,
    /// It replaces a report about other offsets.
    #[prost(bool, tag = "5")]
    pub(crate) has_earlier: bool,
    /// Some of these offsets, or of the others, may not be missing.
    #[prost(bool, tag = "6")]
    pub(crate) is_upper_bound: bool,
}

/// Where the logs of a topic began at the source when the link first saw them.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct FirstStarts {
    /// By partition. -1: not seen yet. -2: assumed to be 0.
    #[prost(sint64, repeated, tag = "1")]
    pub(crate) offsets: Vec<i64>,
}

/// A partition has to be copied anew, by the rewind with this number.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Recopy {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) topic_id: Bytes,
    #[prost(uint32, tag = "2")]
    pub(crate) partition: u32,
    #[prost(uint32, tag = "3")]
    pub(crate) number: u32,
    /// The records below this offset may stay.
    #[prost(uint64, optional, tag = "4")]
    pub(crate) kept: Option<u64>,
}

/// The latest switch of a link. While it has not ended, it is the order that the coordinator carries out.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Switch {
    #[prost(message, required, tag = "1")]
    pub(crate) report: SwitchReport,
    #[prost(bool, tag = "2")]
    pub(crate) keeps_all: bool,
    /// A failover of a mirror, and not of a fenced owner.
    #[prost(bool, tag = "3")]
    pub(crate) uses_cut: bool,
    /// The report has the first plan of a failover, whose rewinds may have begun.
    #[prost(bool, tag = "4")]
    pub(crate) is_planned: bool,
    /// A switchover in which this cluster is the old owner.
    #[prost(bool, tag = "5")]
    pub(crate) is_giving: bool,
    /// The step of the closed link at which the mirror has confirmed the last cut. 0: it has not.
    #[prost(uint64, tag = "6")]
    pub(crate) handed_step: u64,
    /// The operator lets what waits for this failover go on without its cut, which is lost.
    #[prost(bool, tag = "7")]
    pub(crate) gives_up_cut: bool,
    /// A failover to this cluster's own last cut, because the other one has declined the link.
    #[prost(bool, tag = "8")]
    pub(crate) takes_back: bool,
    /// The id of the cut with which this cluster has handed the link over.
    #[prost(fixed64, tag = "9")]
    pub(crate) handed_cut: u64,
    /// The partitions that the report counts and has no room to list, in the order of their hashes.
    #[prost(message, repeated, tag = "20")]
    pub(crate) unlisted: Vec<Tally>,
}

/// What the totals of a report include for one partition.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Tally {
    /// Of the topic's name and the partition. The names of all topics would not fit a record.
    #[prost(fixed64, tag = "1")]
    pub(crate) hash: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) lost_records: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) rewound_records: u64,
    #[prost(uint32, tag = "4")]
    pub(crate) aborted_transactions: u32,
}

/// Where the logs of a topic began at the source. The trims to `offsets` have waited since `wall`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Starts {
    #[prost(int64, tag = "1")]
    pub(crate) wall: i64,
    #[prost(uint64, repeated, tag = "2")]
    pub(crate) offsets: Vec<u64>,
    /// The same at the newest cut, up to the ends here. Release 0.3 stores none.
    #[prost(uint64, repeated, tag = "3")]
    pub(crate) latest: Vec<u64>,
    /// Where the logs begin in this cluster, or -1.
    #[prost(sint64, repeated, tag = "4")]
    pub(crate) here: Vec<i64>,
    /// An owner is to delete those records. False after a failover, and in what release 0.3 has left behind.
    #[prost(bool, tag = "5")]
    pub(crate) is_wanted: bool,
    /// When the topic was created here. A restore or a link can create another one with its id.
    #[prost(uint64, optional, tag = "6")]
    pub(crate) created_ms: Option<u64>,
}

/// Links that were deleted here, oldest first.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Deleted {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub(crate) links: Vec<Bytes>,
}

/// The record that makes the parts of a cut count.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Head {
    /// Parts of later generations belong to a cut that was not written to its end.
    #[prost(uint64, tag = "1")]
    pub(crate) generation: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) id: u64,
    #[prost(bool, tag = "3")]
    pub(crate) is_atomic: bool,
    /// The source was closed, or stood still.
    #[prost(bool, tag = "4")]
    pub(crate) is_last: bool,
    #[prost(int64, tag = "5")]
    pub(crate) asked_wall: i64,
    /// The patterns by which the source chose its topics.
    #[prost(string, repeated, tag = "6")]
    pub(crate) topics: Vec<String>,
    #[prost(string, repeated, tag = "7")]
    pub(crate) excluded_topics: Vec<String>,
    /// False in the cuts of releases that do not know `cut.order`.
    #[prost(bool, tag = "8")]
    pub(crate) is_ordered: bool,
    /// Deleted topics of the link that lack a commit marker. If the mirror restored one, the transaction would be aborted in it.
    #[prost(string, repeated, tag = "9")]
    pub(crate) unmarked_topics: Vec<String>,
    /// A later cut with the same number knows which topics the commits in between have tied together. 0: none does.
    #[prost(fixed64, tag = "10")]
    pub(crate) ties_history: u64,
    /// Present if some topics have gone on since `asked_wall`, which is always the time of the oldest part.
    #[prost(message, optional, tag = "11")]
    pub(crate) advance: Option<Advance>,
    /// Topics that the source created until then, by its clock, are older than the cut. 0: not known.
    #[prost(uint64, tag = "12")]
    pub(crate) newest_topic_ms: u64,
    /// Topics that a rewind has taken out of the cut, and that have not caught up again. The bound goes on holding for them.
    #[prost(bytes = "bytes", repeated, tag = "20")]
    pub(crate) rewound_topics: Vec<Bytes>,
    /// A recovery has lost a rewind from before the cut, and nothing shows whether a replica has missed it.
    #[prost(bool, tag = "21")]
    pub(crate) has_unknown_rewind: bool,
    /// The topics that the source can restore, each with all of `groups` that have offsets in it.
    #[prost(message, repeated, tag = "22")]
    pub(crate) deleted_topics: Vec<DeletedTopic>,
    /// The patterns of the groups whose offsets it has. Release 0.3 stores none.
    #[prost(message, optional, tag = "24")]
    pub(crate) groups: Option<PatternList>,
    // Tag 25 was the name of one group with split offsets. Stored heads may still have it, so it must not be used again.
    /// The offsets that its groups have in the topics of another link. No link carries those.
    #[prost(message, optional, tag = "26")]
    pub(crate) split_offsets: Option<SplitOffsets>,
}

/// How far the topics have come that no failure holds back.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Advance {
    #[prost(int64, tag = "1")]
    pub(crate) asked_wall: i64,
    /// The names of the first topics that are held back.
    #[prost(string, repeated, tag = "2")]
    pub(crate) held_topics: Vec<String>,
    #[prost(uint64, tag = "3")]
    pub(crate) held_count: u64,
}

/// A row of the inventory about the configs of a topic. The rows about rights are empty.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct InventoryRow {
    /// Values that the link has set on the topic, although it inherits them at the source.
    #[prost(message, repeated, tag = "1")]
    pub(crate) inherited: Vec<ConfigEntry>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) waits: Vec<ConfigWait>,
}

/// A change of the source that waits for `delete.grace.ms`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ConfigWait {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(string, tag = "2")]
    pub(crate) value: String,
    #[prost(int64, tag = "3")]
    pub(crate) since_wall: i64,
    /// The topic inherits that value at the source.
    #[prost(bool, tag = "4")]
    pub(crate) is_inherited: bool,
}

/// A piece of a cut: some partitions of a topic, some offsets of a group, a transactional id, or a topic that it lacks.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Part {
    /// The cuts from this generation on do not have this piece.
    #[prost(bool, tag = "1")]
    pub(crate) is_removed: bool,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) topic_id: Bytes,
    #[prost(uint64, repeated, tag = "3")]
    pub(crate) ends: Vec<u64>,
    #[prost(uint64, tag = "4")]
    pub(crate) rewinds: u64,
    #[prost(message, optional, tag = "5")]
    pub(crate) group: Option<GroupOffsets>,
    #[prost(message, optional, tag = "6")]
    pub(crate) transactional_id: Option<TransactionalId>,
    #[prost(bytes = "bytes", tag = "7")]
    pub(crate) deleted_topic: Bytes,
    #[prost(bytes = "bytes", tag = "8")]
    pub(crate) incomplete_topic: Bytes,
    #[prost(sint64, repeated, tag = "9")]
    pub(crate) epochs: Vec<i64>,
    #[prost(int64, optional, tag = "10")]
    pub(crate) held_since: Option<i64>,
    #[prost(bool, tag = "11")]
    pub(crate) is_read_before: bool,
    #[prost(message, optional, tag = "15")]
    pub(crate) unshown_group: Option<UnshownGroup>,
}

/// A group for which Kafka no longer shows offsets, so that a cut keeps those of an earlier one.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct UnshownGroup {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    /// Its offsets are no newer than this.
    #[prost(int64, tag = "2")]
    pub(crate) shown_wall: i64,
    /// The link's login may not describe it, so Kafka may have newer offsets.
    #[prost(bool, tag = "3")]
    pub(crate) is_denied: bool,
}

/// A topic in a stored cut.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct CutTopic {
    /// By partition.
    pub(crate) ends: Vec<u64>,
    /// The leader epoch of the batch before each end, or -1. By them the mirror's backup can end at this cut.
    pub(crate) epochs: Vec<i64>,
    /// How many rewinds these partitions had had. After another one, the ends may name other records.
    pub(crate) rewinds: u64,
    /// If a partial cut holds it back: the time of these ends, in ms since 1970.
    pub(crate) held_since: Option<i64>,
    /// It has `cut.order=before` at the source, and not here. Below `metadata.version` 9 that config cannot be copied.
    pub(crate) is_read_before: bool,
}

/// The cut that a failover would use.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct StoredCut {
    pub(crate) head: Head,
    pub(crate) topics: BTreeMap<TopicId, CutTopic>,
    pub(crate) groups: BTreeMap<String, Vec<CommittedOffset>>,
    /// Those of `groups` whose offsets are older than the cut.
    pub(crate) unshown_groups: BTreeMap<String, UnshownGroup>,
    /// Only in the last cut of a switchover, at the mirror.
    pub(crate) members: BTreeMap<String, Vec<MemberRecord>>,
    pub(crate) transactional_ids: BTreeMap<String, Bytes>,
    /// Topics that existed, and that the cut leaves out.
    pub(crate) incomplete: BTreeSet<TopicId>,
    /// Topics that were deleted, or outside the link. One that joins it has records from before the cut, unlike a new one.
    pub(crate) deleted: BTreeSet<TopicId>,
}

impl StoredCut {
    /// Whether the cut says where a topic's partitions ended. It does so, too, for a topic that was created after it.
    pub(crate) fn covers(&self, topic: &Topic) -> bool {
        self.covers_named(topic.id, &topic.name)
    }

    /// The same for a topic that need not exist here.
    pub(crate) fn covers_named(&self, id: TopicId, name: &str) -> bool {
        let is_younger = || self.selection().selects_topic(name) && !self.knows(id);
        self.topics.contains_key(&id) || is_younger()
    }

    /// The terms by which the source chose the topics.
    pub(crate) fn selection(&self) -> Terms {
        let (topics, excluded_topics) = (self.head.topics.clone(), self.head.excluded_topics.clone());
        Terms { topics: Patterns(topics), excluded_topics: Patterns(excluded_topics), ..Terms::default() }
    }

    /// The patterns of the groups that `terms` select and that the cut was taken without.
    pub(crate) fn missing_groups(&self, terms: &Terms) -> Vec<String> {
        let Some(taken) = &self.head.groups else { return Vec::new() };
        let taken = Patterns(taken.patterns.clone());
        terms.groups.0.iter().filter(|pattern| !taken.cover(pattern)).cloned().collect()
    }

    /// Takes out a topic whose logs no longer have its ends. A bound applies to it, even one that is set later.
    pub(crate) fn leave_out(&mut self, topic: TopicId) {
        self.topics.remove(&topic);
        self.incomplete.insert(topic);
        self.head.rewound_topics.push(topic_id_bytes(topic));
    }

    /// Whether a topic is known to be older than the cut.
    pub(crate) fn knows(&self, topic: TopicId) -> bool {
        self.topics.contains_key(&topic) || self.deleted.contains(&topic) || self.incomplete.contains(&topic)
    }

    pub(crate) fn end(&self, at: TopicPartition) -> Option<u64> {
        self.topics.get(&at.topic)?.ends.get(at.partition as usize).copied()
    }

    /// The time of a topic's ends, in ms since 1970.
    pub(crate) fn wall_of(&self, topic: TopicId) -> i64 {
        let newest = self.head.advance.as_ref().map_or(self.head.asked_wall, |advance| advance.asked_wall);
        self.topics.get(&topic).and_then(|topic| topic.held_since).unwrap_or(newest)
    }

    /// In a partial cut: the lowest offset of any group in each partition. They read on from there after a failover.
    pub(crate) fn held_offsets(&self) -> BTreeMap<TopicPartition, u64> {
        let mut lowest = BTreeMap::new();
        for offset in self.groups.values().take_while(|_| self.head.advance.is_some()).flatten() {
            let (Ok(topic), Ok(from)) = (topic_id(&offset.topic_id), u64::try_from(offset.offset)) else { continue };
            let known = lowest.entry(TopicPartition { topic, partition: offset.partition }).or_insert(from);
            *known = from.min(*known);
        }
        lowest
    }

    pub(crate) fn last_epoch(&self, at: TopicPartition) -> Option<u32> {
        u32::try_from(*self.topics.get(&at.topic)?.epochs.get(at.partition as usize)?).ok()
    }

    /// Whether it leaves out every topic, so that its age is no RPO.
    pub(crate) fn omits_all_topics(&self) -> bool {
        self.topics.is_empty() && !self.incomplete.is_empty()
    }

    pub(crate) fn ends(&self) -> BTreeMap<TopicId, Vec<u64>> {
        self.topics.iter().map(|(id, topic)| (*id, topic.ends.clone())).collect()
    }

    /// Its pieces by name. Those of one topic or group sort in their order.
    pub(crate) fn parts(&self) -> BTreeMap<Vec<u8>, Part> {
        let name = |kind: u8, of: &[u8], piece: u32| [&[kind][..], of, &piece.to_be_bytes()[..]].concat();
        let mut parts = BTreeMap::new();
        for (id, topic) in &self.topics {
            let mut epochs = topic.epochs.chunks(ENDS_PER_RECORD);
            for (piece, ends) in (0..).zip(topic.ends.chunks(ENDS_PER_RECORD)) {
                let (topic_id, ends) = (topic_id_bytes(*id), ends.to_vec());
                let epochs = epochs.next().unwrap_or_default().to_vec();
                let part = Part {
                    topic_id,
                    ends,
                    epochs,
                    rewinds: topic.rewinds,
                    held_since: topic.held_since,
                    is_read_before: topic.is_read_before,
                    ..Part::default()
                };
                parts.insert(name(b't', id.0.as_bytes(), piece), part);
            }
        }
        for (group, offsets) in &self.groups {
            for (piece, offsets) in (0..).zip(offsets.chunks(OFFSETS_PER_RECORD)) {
                let offsets =
                    GroupOffsets { group: group.clone(), offsets: offsets.to_vec(), ..GroupOffsets::default() };
                parts.insert(name(b'g', group.as_bytes(), piece), Part { group: Some(offsets), ..Part::default() });
            }
        }
        for group in self.unshown_groups.values() {
            let part = Part { unshown_group: Some(group.clone()), ..Part::default() };
            parts.insert(name(b'u', group.name.as_bytes(), 0), part);
        }
        for (group, records) in &self.members {
            for (piece, record) in (0..).zip(records) {
                let members =
                    GroupOffsets { group: group.clone(), members: vec![record.clone()], ..GroupOffsets::default() };
                parts.insert(name(b'm', group.as_bytes(), piece), Part { group: Some(members), ..Part::default() });
            }
        }
        for (id, value) in &self.transactional_ids {
            let transactional_id = Some(TransactionalId { id: id.clone(), record_value: value.clone() });
            parts.insert(name(b'x', id.as_bytes(), 0), Part { transactional_id, ..Part::default() });
        }
        for id in &self.incomplete {
            parts.insert(
                name(b'i', id.0.as_bytes(), 0),
                Part { incomplete_topic: topic_id_bytes(*id), ..Part::default() },
            );
        }
        for id in &self.deleted {
            parts
                .insert(name(b'd', id.0.as_bytes(), 0), Part { deleted_topic: topic_id_bytes(*id), ..Part::default() });
        }
        parts
    }

    /// Puts pieces together that come in the order of their names.
    pub(crate) fn of_parts(head: Head, parts: impl Iterator<Item = Part>) -> Self {
        let mut cut = Self { head, ..Self::default() };
        let id_in = |field: &Bytes| if field.is_empty() { None } else { topic_id(field).ok() };
        for part in parts {
            if let Some(id) = id_in(&part.topic_id) {
                let topic = cut.topics.entry(id).or_default();
                topic.ends.extend(part.ends);
                topic.epochs.extend(part.epochs);
                (topic.rewinds, topic.held_since) = (part.rewinds, part.held_since);
                topic.is_read_before = part.is_read_before;
            }
            if let Some(group) = part.group {
                if !group.members.is_empty() {
                    cut.members.entry(group.group.clone()).or_default().extend(group.members);
                }
                cut.groups.entry(group.group).or_default().extend(group.offsets);
            }
            cut.unshown_groups.extend(part.unshown_group.map(|group| (group.name.clone(), group)));
            cut.incomplete.extend(id_in(&part.incomplete_topic));
            cut.deleted.extend(id_in(&part.deleted_topic));
            cut.transactional_ids.extend(part.transactional_id.map(|id| (id.id, id.record_value)));
        }
        cut
    }
}
