//! What a follower keeps of a log from before a recovery of the cluster.

use super::harness::*;
use crate::effect::Effect;
use crate::input::{Input, ToFollower};
use crate::view::PartitionView;
use protocol::ids::LeaderEpoch;

const NOW: LeaderEpoch = LeaderEpoch(90_000);
const BEGIN_AT: ToFollower = ToFollower::BeginAt { leader_epoch: NOW, log_start: 400 };

/// The effects of these answers on a follower whose log has the committed records 100..110 of epoch 50,000.
fn answer(lossless_since: Option<u32>, answers: &[ToFollower]) -> Vec<Effect> {
    let mut rig = Rig::over(Rig::log(&[(100, 110, 50_000)]), 110);
    let view = PartitionView { lossless_since: lossless_since.map(LeaderEpoch), ..following(TWO, NOW.0) };
    let subscription = subscribed(&rig.assign(view)).expect("a subscription").subscription;
    answers.iter().flat_map(|answer| rig.step(Input::Answered { subscription, answer: *answer })).collect()
}

#[test]
fn a_log_that_cannot_be_compared_is_kept_unless_its_records_are_known_to_have_survived() {
    for (lossless_since, keep_aside) in [(None, true), (Some(50_001), true), (Some(50_000), false)] {
        let effects = answer(lossless_since, &[BEGIN_AT]);
        assert!(effects.contains(&Effect::Reset { start: 400, keep_aside }), "{lossless_since:?}: {effects:?}");
    }
    let started = ToFollower::Started { leader_epoch: NOW, from: 110, high_watermark: None, log_start: 0 };
    let effects = answer(None, &[started, BEGIN_AT]);
    assert!(effects.contains(&Effect::Reset { start: 400, keep_aside: false }), "the leader had them: {effects:?}");
}

#[test]
fn a_log_that_has_nothing_in_common_with_the_leaders_is_copied_from_the_beginning() {
    let diverged = ToFollower::Diverged { leader_epoch: NOW, epoch: Some(LeaderEpoch(30_000)), end: 500 };
    let effects = answer(None, &[diverged]);
    assert!(effects.contains(&Effect::Reset { start: 0, keep_aside: true }), "{effects:?}");
}
