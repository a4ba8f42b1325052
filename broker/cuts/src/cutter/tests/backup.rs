//! Cuts for the backup, in the same cluster.

use super::*;
use protocol::rpc::pb::cuts::v1::Inexact;

const STOCK: TopicId = TopicId(Uuid::from_u128(11));

/// A cut in which each answer passes through `change`.
fn backed_up(change: impl Fn(Step, u32, &mut CutResponse)) -> Cut {
    let image = cluster();
    let (asked, cut) = take_with(Scope::default(), (&image, &image), 1, |step, to, mut response| {
        change(step, to, &mut response);
        Ok(response)
    });
    assert_eq!(asked, STEPS);
    cut.unwrap()
}

/// Whether everything is inexact, which topics are, and whether the groups are.
fn inexact(cut: &Cut) -> (bool, Vec<TopicId>, bool) {
    let Inexact { everything, topic_ids, groups, reason } = cut.inexact.clone().expect("it is inexact");
    assert!(!reason.is_empty());
    (everything, topic_ids.iter().map(|id| topic_id(id).unwrap()).collect(), groups)
}

#[test]
fn nothing_is_exact_unless_every_coordinator_has_held_throughout() {
    let exact = backed_up(|_, _, _| {});
    assert_eq!((exact.inexact, exact.group_coordinators.len(), exact.offset_partitions), (None, 2, 2));
    for failing in [&[Step::Hold][..], &[Step::Release], &[Step::Hold, Step::Release]] {
        let cut = backed_up(|step, _, response| {
            response.coordinators.retain(|it| it.partition == 0 || !failing.contains(&step));
        });
        assert_eq!((inexact(&cut), cut.topics[0].partitions.len()), ((true, vec![], false), 2));
    }
    let moved = backed_up(|step, _, response| {
        response.coordinators.iter_mut().for_each(|it| it.leader_epoch += u32::from(step == Step::Release));
    });
    assert!(inexact(&moved).0);
}

#[test]
fn a_failure_makes_only_what_it_touches_inexact() {
    let image = cluster();
    let failing = |at: (Step, u32)| {
        let error = ApiError::new(ErrorCode::Timeout, "no answer");
        let change = |step, to, response| if (step, to) == at { Err(error.clone()) } else { Ok(response) };
        take_with(Scope::default(), (&image, &image), 1, change).1.unwrap()
    };
    assert_eq!(failing((Step::Ends, 3)).inexact, None, "it leads nothing");
    let cut = failing((Step::Ends, 2));
    assert_eq!((inexact(&cut), cut.topics[0].partitions.len()), ((false, vec![ORDERS], false), 1));
    let cut = failing((Step::Offsets, 2));
    assert_eq!((inexact(&cut), cut.group_coordinators.len()), ((false, vec![], true), 0));
    let stuck = Inexact { topic_ids: vec![topic_id_bytes(ORDERS)], reason: "stuck".into(), ..Inexact::default() };
    let cut = backed_up(|step, _, response| response.inexact = (step == Step::Hold).then(|| stuck.clone()));
    assert_eq!(inexact(&cut), (false, vec![ORDERS], false));
}

#[test]
fn groups_that_two_coordinators_have_reported_are_left_out() {
    let cut = backed_up(|step, _, response| {
        if step == Step::Offsets {
            response.coordinators.push(Coordinated { partition: 1, leader_epoch: 5, version: 0 });
        }
    });
    assert_eq!((inexact(&cut).2, cut.group_coordinators.len(), cut.groups.len()), (true, 1, 0));
}

#[test]
fn a_topic_that_a_broker_knows_of_is_never_left_out_of_an_exact_cut() {
    let (old, mut new) = (cluster(), cluster());
    create(&mut new, 11, "stock", &[3]);
    new.batch_no = BatchNo(100);
    let fingerprint = Extent::of_backup(&new).fingerprint();
    let cut = |present: &MetadataImage, has_end: bool| {
        let change = |step: Step, to: u32, mut response: CutResponse| {
            if (step, to) == (Step::Ends, 3) {
                response.batch_no = new.batch_no.0;
                let partitions = vec![PartitionEnd::default(); usize::from(has_end)];
                (response.extent, response.topics) =
                    (fingerprint, vec![TopicEnds { topic_id: topic_id_bytes(STOCK), partitions }]);
            }
            Ok(response)
        };
        take_with(Scope::default(), (&old, present), 1, change).1.unwrap()
    };
    assert!(inexact(&cut(&old, true)).0, "the cutter has not heard of it");
    assert_eq!(inexact(&cut(&new, false)), (false, vec![STOCK], false));
    let complete = cut(&new, true);
    assert_eq!((complete.inexact, complete.topics.len()), (None, 2));
}

#[test]
fn a_silent_broker_is_asked_for_its_ends_only_once() {
    let mut image = cluster();
    create(&mut image, 12, "_schemas", &[1]);
    let (asked, _) = take_with(Scope::default(), (&image, &image), 1, |_, broker, response| match broker {
        3 => Err(ApiError::new(ErrorCode::Overloaded, "no answer")),
        _ => Ok(response),
    });
    let times = |broker| asked.iter().filter(|ask| **ask == (Step::Ends, broker)).count();
    assert_eq!([1, 2, 3].map(times), [2, 2, 1]);
}
