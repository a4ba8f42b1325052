//! Tests of the checks of transactions, groups and pipelines. Each anomaly has a small history that shows it, and a
//! legal one that looks similar.

use super::*;

/// The partitions that transactions write. Partition 0 is the input of groups.
const LEFT: KeyId = 1;
const RIGHT: KeyId = 2;

fn records(key: KeyId, records: &[(u64, u64)]) -> Answer {
    Answer::Records(records.iter().map(|(offset, value)| Delivered { key, offset: *offset, value: *value }).collect())
}

fn commit_of(offset: u64) -> Op {
    Op::CommitOffsets { group: "g".to_owned(), offsets: vec![(0, offset)] }
}

impl Script {
    /// The number of the last transaction that this client began.
    fn transaction_of(&self, who: u32) -> u64 {
        let begins = |event: &&Event| event.process == who && matches!(event.body, Body::Invoke(Op::Begin { .. }));
        self.0.events.iter().rfind(begins).expect("it has begun one").seq
    }

    fn opens(self, who: u32) -> Self {
        self.does(who, Op::Begin { id: "id".to_owned() }, Answer::Done)
    }

    fn writes(self, who: u32, key: KeyId, value: u64) -> Self {
        let transaction = self.transaction_of(who);
        self.does(who, Op::Write { transaction, key, value, input: None }, Answer::Done)
    }

    /// Client 1 begins a transaction, and writes `value` for the input record at `offset`.
    fn copies(self, offset: u64, value: u64) -> Self {
        let script = self.opens(1);
        let transaction = script.transaction_of(1);
        script.does(1, Op::Write { transaction, key: LEFT, value, input: Some((0, offset)) }, Answer::Done)
    }

    fn asks_to_end(self, who: u32, commit: bool) -> Self {
        let transaction = self.transaction_of(who);
        self.begin(who, Op::End { transaction, commit })
    }

    fn answered(self) -> Self {
        self.end(0, |of| Body::Ok { of, answer: Answer::Done })
    }

    fn commits(self, who: u32) -> Self {
        self.asks_to_end(who, true).answered()
    }

    fn aborts(self, who: u32) -> Self {
        self.asks_to_end(who, false).answered()
    }

    fn fails_to_commit(self, who: u32) -> Self {
        self.asks_to_end(who, true).end(0, |of| Body::Fail { of, code: BAD })
    }

    fn commits_in_doubt(self, who: u32) -> Self {
        self.asks_to_end(who, true).end(0, |of| Body::Info { of, code: NO_ANSWER })
    }

    fn reads_committed(self, read: &[(u64, u64)]) -> Self {
        self.does(8, Op::ReadCommitted, records(LEFT, read))
    }

    /// Final reads of both partitions. Each value is at the offset with the same number.
    fn visible(self, left: &[u64], right: &[u64]) -> Self {
        [(LEFT, left), (RIGHT, right)].into_iter().fold(self.phase(Phase::FinalReads), |script, (key, values)| {
            let read: Vec<_> = values.iter().map(|value| (*value, *value)).collect();
            script.does(9, Op::ReadCommittedToEnd { key }, records(key, &read))
        })
    }

    fn consumes(self, who: u32, offsets: &[u64]) -> Self {
        let read: Vec<_> = offsets.iter().map(|offset| (*offset, *offset)).collect();
        self.does(who, Op::Consume { group: "g".to_owned() }, records(0, &read))
    }

    fn commits_offset(self, who: u32, offset: u64) -> Self {
        self.does(who, commit_of(offset), Answer::Committed { keys: vec![0], maybe_retried: false })
    }

    fn commits_offset_in_doubt(self, who: u32, offset: u64) -> Self {
        self.begin(who, commit_of(offset)).end(0, |of| Body::Info { of, code: NO_ANSWER })
    }

    fn fetches(self, offset: u64) -> Self {
        self.does(9, Op::FetchOffsets { group: "g".to_owned() }, Answer::Offsets(vec![(0, offset)]))
    }

    /// A new member reads from this offset to the end of [`group`]'s input, and commits that.
    fn group_catches_up(self, from: u64) -> Self {
        self.consumes(7, &(from..3).collect::<Vec<_>>()).commits_offset(7, 3).finally(&[0, 1, 2]).fetches(3)
    }

    /// The final reads of [`pipeline`].
    fn outputs(self, values: &[u64]) -> Self {
        self.finally(&[0, 1]).visible(values, &[]).fetches(2)
    }
}

/// One committed transaction with the value 0, and an open one with 1 on the left and 2 on the right.
fn open_transaction() -> Script {
    script().opens(1).writes(1, LEFT, 0).commits(1).opens(1).writes(1, LEFT, 1).writes(1, RIGHT, 2)
}

/// A group with three input records.
fn group() -> Script {
    sends(&[0, 1, 2]).note(Body::Subscribed { group: "g".to_owned(), key: 0, pipeline: false })
}

/// A pipeline with two input records, which has copied the first one to the value 10.
fn pipeline() -> Script {
    sends(&[0, 1]).note(Body::Subscribed { group: "g".to_owned(), key: 0, pipeline: true }).copies(0, 10).commits(1)
}

#[test]
fn a_record_of_an_aborted_transaction_is_read() {
    let class = Class::AbortedRead;
    open_transaction().aborts(1).visible(&[0, 1], &[]).shows(class);
    open_transaction().fails_to_commit(1).visible(&[0, 1], &[2]).shows(class);
    open_transaction().aborts(1).reads_committed(&[(0, 0), (1, 1)]).visible(&[0], &[]).shows(class);
    let counts = open_transaction().aborts(1).reads_committed(&[(0, 0)]).visible(&[0], &[]).passes().counts;
    assert_eq!((counts.applications.committed, counts.applications.aborted), (1, 1));
}

#[test]
fn a_record_of_an_open_transaction_is_read() {
    let class = Class::UncommittedRead;
    open_transaction().reads_committed(&[(0, 0), (1, 1)]).commits(1).visible(&[0, 1], &[2]).shows(class);
    open_transaction().visible(&[0, 1], &[2]).shows(class);
    // A consumer may get the records before the producer gets the answer to its commit.
    let committing = open_transaction().asks_to_end(1, true).reads_committed(&[(0, 0), (1, 1)]);
    committing.answered().visible(&[0, 1], &[2]).passes();
}

#[test]
fn a_committed_transaction_is_not_visible_in_full() {
    let class = Class::LostTransaction;
    open_transaction().commits(1).visible(&[0], &[]).shows(class);
    open_transaction().commits(1).visible(&[0, 1], &[]).shows(class);
    let script = open_transaction();
    let refused = Op::Write { transaction: script.transaction_of(1), key: RIGHT, value: 3, input: None };
    script.begin(1, refused).end(0, |of| Body::Fail { of, code: BAD }).commits(1).visible(&[0, 1], &[2]).passes();
}

#[test]
fn a_transaction_in_doubt_is_visible_in_part() {
    let in_doubt = || open_transaction().commits_in_doubt(1);
    in_doubt().visible(&[0, 1], &[]).shows(Class::TornTransaction);
    open_transaction().asks_to_end(1, true).visible(&[0], &[2]).shows(Class::TornTransaction);
    in_doubt().visible(&[0], &[]).passes();
    assert_eq!(in_doubt().visible(&[0, 1], &[2]).passes().counts.applications.in_doubt, 1);
}

#[test]
fn a_replaced_producer_commits() {
    let class = Class::FencedCommit;
    open_transaction().opens(2).commits(1).visible(&[0, 1], &[2]).shows(class);
    open_transaction().opens(2).commits_in_doubt(1).visible(&[0, 1], &[2]).shows(class);
    let refused = open_transaction().opens(2).fails_to_commit(1).visible(&[0], &[]);
    assert_eq!(refused.passes().counts.applications.fenced, 1);
    // The commit may have arrived before the new producer did.
    open_transaction().asks_to_end(1, true).opens(2).answered().visible(&[0, 1], &[2]).passes();
}

#[test]
fn a_committed_reader_disagrees_with_the_final_reads() {
    let committed = || open_transaction().commits(1);
    committed().reads_committed(&[(1, 1)]).visible(&[0, 1], &[2]).shows(Class::PollSkip);
    committed().reads_committed(&[(0, 0), (0, 0)]).visible(&[0, 1], &[2]).shows(Class::NonmonotonicPoll);
    committed().visible(&[0, 1, 1], &[2]).shows(Class::Duplicate);
    committed().visible(&[0, 1, 5], &[2]).shows(Class::Phantom);
    let vanished = open_transaction().commits_in_doubt(1).reads_committed(&[(0, 0), (1, 1)]).visible(&[0], &[]);
    vanished.shows(Class::LostRead);
    // Aborted records and markers leave gaps.
    let gap = open_transaction().aborts(1).opens(1).writes(1, LEFT, 4).commits(1);
    gap.reads_committed(&[(0, 0), (4, 4)]).visible(&[0, 4], &[]).passes();
}

#[test]
fn a_pipeline_has_two_outputs_for_one_input() {
    let twice = || pipeline().copies(1, 11).commits_in_doubt(1).copies(1, 12).commits(1);
    twice().outputs(&[10, 11, 12]).shows(Class::DuplicateEffect);
    assert_eq!(twice().outputs(&[10, 12]).passes().counts.applications.copied, 2);
}

#[test]
fn a_pipeline_has_no_output_for_an_input() {
    pipeline().copies(1, 11).aborts(1).outputs(&[10]).shows(Class::LostEffect);
    pipeline().copies(1, 11).commits_in_doubt(1).outputs(&[10]).shows(Class::LostEffect);
    pipeline().copies(1, 11).commits_in_doubt(1).outputs(&[10, 11]).passes();
}

#[test]
fn a_committed_offset_moves_back() {
    let class = Class::LostOffsetCommit;
    let read = || group().consumes(2, &[0, 1]);
    read().commits_offset(2, 2).fetches(0).shows(class);
    read().commits_offset(2, 1).commits_offset(2, 2).fetches(1).shows(class);
    read().commits_offset(2, 1).commits_offset_in_doubt(2, 2).fetches(2).fetches(1).shows(class);
    // A later commit may move it back, and so may an earlier one that is delayed.
    read().commits_offset(2, 2).commits_offset(3, 1).fetches(1).group_catches_up(1).passes();
    read().commits_offset_in_doubt(2, 1).commits_offset(2, 2).fetches(1).group_catches_up(1).passes();
    let retried = read().does(2, commit_of(1), Answer::Committed { keys: vec![0], maybe_retried: true });
    retried.commits_offset(2, 2).fetches(1).group_catches_up(1).passes();
    // The answer promises nothing for a partition that the member has lost meanwhile.
    let lost = read().does(2, commit_of(2), Answer::Committed { keys: vec![], maybe_retried: false });
    lost.fetches(0).group_catches_up(0).passes();
}

#[test]
fn an_offset_that_nobody_committed() {
    let read = || group().consumes(2, &[0, 1]);
    read().commits_offset(2, 1).fetches(2).shows(Class::PhantomOffset);
    read().fetches(2).commits_offset(2, 2).shows(Class::PhantomOffset);
    read().commits_offset_in_doubt(2, 2).fetches(2).group_catches_up(2).passes();
}

#[test]
fn a_member_does_not_start_at_the_committed_offset() {
    let class = Class::WrongStart;
    let committed = || group().consumes(2, &[0, 1]).commits_offset(2, 1);
    committed().group_catches_up(2).shows(class);
    committed().group_catches_up(0).shows(class);
    group().consumes(2, &[0, 2]).shows(class);
    // Records that were read and not committed come again, also to the same member.
    let counts = committed().consumes(2, &[1]).group_catches_up(1).passes().counts.applications;
    assert_eq!((counts.takeovers, counts.offset_commits), (3, 2));
}

#[test]
fn a_group_skips_a_record() {
    let class = Class::GroupSkip;
    group().consumes(2, &[0]).commits_offset(2, 2).group_catches_up(2).shows(class);
    group().consumes(2, &[0, 1]).commits_offset(2, 2).finally(&[0, 1, 2]).fetches(2).shows(class);
    // A record without an acknowledgement may arrive after the group has caught up.
    let late = || group().unknown(1, &[3]).consumes(2, &[0, 1, 2]);
    late().commits_offset(2, 3).finally(&[0, 1, 2, 3]).fetches(3).passes();
    late().commits_offset(2, 4).finally(&[0, 1, 2, 3]).fetches(4).shows(class);
}

#[test]
fn applications_without_progress_or_final_reads_are_no_pass() {
    let undecided = [
        script().opens(1).writes(1, LEFT, 0).aborts(1).visible(&[], &[]),
        open_transaction().commits(1),
        group().consumes(2, &[0, 1, 2]).commits_offset_in_doubt(2, 3).finally(&[0, 1, 2]).fetches(3),
        group().consumes(2, &[0, 1, 2]).commits_offset(2, 3).finally(&[0, 1, 2]),
        pipeline().finally(&[0, 1]).fetches(2),
    ];
    for (number, script) in undecided.iter().enumerate() {
        assert_eq!(script.findings().verdict(), Verdict::Unknown, "history {number}");
    }
}

#[test]
fn applications_on_an_ideal_cluster_are_valid() {
    let mut totals = BTreeMap::new();
    for seed in 0..HISTORIES / 5 {
        let history = model::applications::valid(seed, 150);
        let findings = judge(&history);
        assert_eq!((findings.anomalies, findings.doubts), (vec![], vec![]), "seed {seed}");
        for (what, count) in findings.counts.applications.named() {
            *totals.entry(what).or_insert(0) += count;
        }
    }
    assert!(totals.values().all(|total| *total >= HISTORIES / 10), "{totals:?}");
    let history = model::applications::valid(0, 150);
    assert_eq!(file::decode(&file::encode(&history)), Ok(history));
}

/// Files identify a variant by its position, so one that is added anywhere but at the end changes these bytes.
#[test]
fn events_of_older_files_keep_their_encoding() {
    let stored: [(&[u8], Body); 3] = [
        (&[0, 6, 1, b'r'], Body::Invoke(Op::Get { register: "r".to_owned() })),
        (&[1, 4, 6, 5], Body::Ok { of: 4, answer: Answer::Holds(5) }),
        (&[9, 1, 2, 3], Body::Led { key: 1, epoch: 2, node: 3 }),
    ];
    for (bytes, body) in stored {
        assert_eq!(postcard::from_bytes(bytes), Ok(body));
    }
}
