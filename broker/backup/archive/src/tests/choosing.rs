//! When a cut is complete, and which one a restore takes.

use super::*;
use crate::{Completion, LackCause, State, Verdict};
use protocol::rpc::pb::cuts::v1::Inexact;

fn named(moment: Moment, names: &[&str]) -> Wanted {
    Wanted { topics: Topics::Named(names.iter().map(|name| (*name).to_owned()).collect()), ..wanted(moment) }
}

fn number(story: &Story, wanted: &Wanted) -> Result<u64> {
    choose(&story.scribe.archive, wanted).map(|chosen| chosen.state.head().number)
}

fn copy(row: &mut pb::Row) -> &mut pb::Copy {
    row.copy.as_mut().unwrap()
}

/// Cut 2 ends at offset 6 and has stored up to 3. Cut 3 stores up to 9. The functions change their rows.
fn lack(in_own: fn(&mut pb::Row), in_later: fn(&mut pb::Row)) -> Option<(LackCause, Range<u64>)> {
    let (mut story, at) = (Story::new(false), partition(1, 0));
    story.round(&[at], true);
    story.scribe.produce(at, 3);
    let before = story.scribe.row(at).clone();
    in_own(story.scribe.row(at));
    story.cut(false);
    let mut completion = Completion::new(&story.scribe.state);
    *story.scribe.row(at) = before;
    story.scribe.produce(at, 3);
    story.scribe.upload();
    in_later(story.scribe.row(at));
    story.cut(false);
    completion.apply(&block_on(story.scribe.archive.read_cut(3)).unwrap().cut);
    let lack = completion.lacks().pop().map(|lack| (lack.cause, lack.usable));
    assert_eq!(completion.verdict(), if lack.is_some() { Verdict::Never } else { Verdict::Complete });
    assert_eq!(number(&story, &wanted(Moment::Cut(2))).is_ok(), lack.is_none());
    lack
}

#[test]
fn a_later_upload_completes_a_cut_only_if_it_has_the_records_of_that_time() {
    fn position(offset: u64, epoch: u32) -> Option<pb::Position> {
        Some(pb::Position { offset, epoch: Some(epoch) })
    }
    assert_eq!(lack(|_| {}, |_| {}), None);
    assert_eq!(lack(|_| {}, |row| copy(row).horizon = position(6, 0)), None);
    assert_eq!(lack(|_| {}, |row| copy(row).horizon = position(7, 0)), Some((LackCause::Compacted, 0..6)));
    assert_eq!(lack(|_| {}, |row| copy(row).generation = 3), Some((LackCause::NotStored, 0..3)));
    assert_eq!(lack(|_| {}, |row| row.places.clear()), Some((LackCause::NotStored, 0..3)));
    assert_eq!(lack(|row| row.end = position(6, 1), |_| {}), Some((LackCause::Diverged, 0..3)));
    assert_eq!(lack(|row| row.end = position(3, 1), |_| {}), Some((LackCause::Diverged, 0..3)));
    assert_eq!(lack(|row| row.end = position(2, 0), |_| {}), Some((LackCause::Diverged, 0..3)));
    assert_eq!(lack(|row| copy(row).first = 1, |_| {}), Some((LackCause::BeginsLater, 1..3)));
    assert_eq!(lack(|row| row.start = 6, |row| copy(row).generation = 3), None, "an empty log needs nothing");
}

#[test]
fn a_partition_without_a_row_or_whose_topic_is_purged_is_never_complete() {
    let mut story = Story::new(false);
    story.scribe.produce(partition(2, 0), 1);
    story.cut(true);
    let mut completion = Completion::new(&story.scribe.state);
    assert_eq!((completion.verdict(), completion.waiting()), (Verdict::Pending, 1));
    story.scribe.remove_topic(2);
    story.scribe.catalog.topics[0].partitions = 3;
    story.cut(true);
    completion.apply(&block_on(story.scribe.archive.read_cut(2)).unwrap().cut);
    assert_eq!(completion.verdict(), Verdict::Never);
    let lacks = Completion::new(&story.scribe.state).lacks();
    assert_eq!(
        lacks.iter().map(|lack| (lack.at, lack.cause)).collect::<Vec<_>>(),
        [(partition(1, 2), LackCause::NoRow)]
    );
}

#[test]
fn a_state_takes_only_the_cut_that_continues_it_and_keeps_reusable_places_until_they_are_sealed() {
    let (mut story, at) = (Story::new(false), partition(1, 0));
    for _ in 0..2 {
        story.scribe.produce(at, 1);
        story.scribe.upload();
        let row = story.scribe.row(at);
        row.reusable = row.places.clone();
        story.cut(false);
    }
    let archive = story.scribe.archive.clone();
    let mut state = block_on(archive.load(2)).unwrap();
    assert_eq!((&state, state.row(at).unwrap().reusable.len()), (&story.scribe.state, 2));
    story.scribe.seal(at);
    story.cut(false);
    let next = block_on(archive.read_cut(3)).unwrap();
    let (before, foreign) = (state.clone(), pb::Cut { previous: vec![0; 32].into(), ..next.cut.clone() });
    assert!(state.apply(&foreign, next.hash, next.size, None).is_err() && state == before);
    assert!(State::default().apply(&next.cut, next.hash, next.size, Some(state.catalog().clone())).is_err());
    state.apply(&next.cut, next.hash, next.size, None).unwrap();
    assert!(state.row(at).unwrap().reusable.is_empty());
}

#[test]
fn a_time_takes_the_last_cut_until_then_and_one_before_the_window_is_refused() {
    let story = Story::long(14);
    for (time_ms, cut) in [(1000, 1), (1999, 1), (7500, 7), (12_000, 12), (u64::MAX, 13)] {
        assert_eq!(number(&story, &wanted(Moment::Time(time_ms))), Ok(cut), "at {time_ms}");
    }
    assert_not_in_backup(number(&story, &wanted(Moment::Time(999))), "cut 1 at 1970-01-01T00:00:01.000Z");
    assert_not_in_backup(number(&story, &wanted(Moment::Cut(15))), "1 to 14");
    assert_not_in_backup(number(&story, &wanted(Moment::Cut(14))), "have not been uploaded");
    assert_not_in_backup(number(&story, &wanted(Moment::Pin("none".to_owned()))), "no pin none");
    assert_not_in_backup(number(&Story::new(false), &wanted(Moment::Latest)), "no cut yet");
}

#[test]
fn an_inexact_or_incomplete_topic_holds_back_only_restores_that_want_it() {
    let (mut story, users) = (Story::new(false), partition(2, 0));
    story.round(&[users], true);
    for number in 2..=100 {
        let topic_ids = vec![vec![1; 16].into()];
        story.scribe.inexact =
            Some(Inexact { topic_ids, groups: number > 98, reason: "offline".to_owned(), everything: false });
        story.scribe.produce(users, 1);
        if number <= 90 {
            story.scribe.upload();
        }
        story.cut(number % 3 == 0);
    }
    assert_eq!(number(&story, &wanted(Moment::Latest)), Ok(1));
    assert_eq!(number(&story, &named(Moment::Latest, &["users"])), Ok(90));
    assert_eq!(number(&story, &named(Moment::Latest, &[])), Ok(98));
    assert_eq!(number(&story, &Wanted { groups: false, ..named(Moment::Latest, &[]) }), Ok(100));
    assert_not_in_backup(number(&story, &wanted(Moment::Cut(50))), "inexact: offline");

    let archive = story.scribe.archive.clone();
    let chosen = choose(&archive, &Wanted { inexact: true, ..wanted(Moment::Latest) }).unwrap();
    assert_eq!((chosen.is_exact, &chosen.lacks[0].wanted, &chosen.spans[&users]), (false, &(0..102), &(0..92)));
    story.round(&[], false);
    let again = block_on(archive.chosen(100, chosen.through, &chosen.topics, true)).unwrap();
    assert_eq!(again.spans, chosen.spans, "later uploads change nothing");
    assert_not_in_backup(block_on(archive.chosen(100, chosen.through, &chosen.topics, false)), "incomplete");
}

#[test]
fn a_deleted_topic_is_found_in_the_last_cut_that_has_it() {
    let mut story = Story::new(false);
    (1..=5).for_each(|_| story.round(&[partition(2, 0)], false));
    story.scribe.catalog.topics[1].last_live_cut = Some(5);
    story.round(&[], false);
    story.scribe.remove_topic(2);
    (7..=200).for_each(|number| story.round(&[], number % 2 == 0));
    let reads = story.scribe.store.calls(Op::Read);
    assert_eq!(number(&story, &named(Moment::Latest, &["users"])), Ok(5));
    assert!(story.scribe.store.calls(Op::Read) - reads < 100, "it goes from catalog to catalog");
    assert_not_in_backup(number(&story, &named(Moment::Cut(6), &["users"])), "deleted after cut 5");
    assert_not_in_backup(number(&story, &named(Moment::Latest, &["nobody"])), "has the topic nobody");
}

#[test]
fn a_damaged_cut_is_passed_over_with_a_warning() {
    let story = Story::long(12);
    let (store, archive) = story.fork();
    flip(&store, &archive.names().cut(11), |len| len - 1);
    let chosen = choose(&archive, &wanted(Moment::Latest)).unwrap();
    assert_eq!(chosen.state.head().number, 10);
    assert!(matches!(&chosen.warnings[..], [only] if only.contains("cut 11 cannot be used")), "{:?}", chosen.warnings);

    let summary = block_on(archive.summary()).unwrap();
    assert_eq!((summary.oldest.unwrap().number, summary.topics[0].name.as_str()), (1, "orders"));
    assert!(summary.newest.unwrap().number == 10 && !summary.warnings.is_empty());
    let listed: Vec<u64> = block_on(archive.cuts(9..=u64::MAX)).unwrap().iter().map(|cut| cut.label.number).collect();
    assert_eq!(listed, [9, 10, 12]);
}
