//! Decides when a first voter (one that the cluster was formatted with) may vote. A disk that has lost its data looks
//! just like the empty disk of a new cluster. To tell them apart, no voter of a new cluster votes before all first
//! voters have seen each other. A blank voter that meets a voting one must therefore have lost its disk, and never
//! votes under its old identity again.
//!
//! A voter moves from `Blank` to `Forming` when all others have answered twice and none of them is `Voting`. It moves
//! from `Forming` to `Voting` when all others are `Forming` or `Voting`, or when any other is `Voting`. So all voters
//! have reached `Forming` before the first one votes. Stages are durable and never go back, so a crash blocks no voter.
//! Two rounds of answers are needed because the answers of one round are not simultaneous: a voter may begin to vote
//! after it has answered, and the only other voter that knows this may lose its disk before it answers.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

/// The stage of a first voter. It is durable before others learn of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Stage {
    /// Freshly formatted.
    Blank,
    /// Has seen all other first voters, and none of them was voting.
    Forming,
    /// Takes part in Raft.
    Voting,
}

/// What a voter does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Ask again after a pause.
    Wait,
    /// Ask all others once more, without a pause.
    Confirm,
    /// Move to this stage.
    Reach(Stage),
    /// This disk is new, but the cluster is not: join it with a new identity.
    JoinAsNewVoter,
}

/// The next step of a voter in stage `me`. `others` has the stages of the other first voters, with None for those that
/// did not answer. `confirms` is true if these are the answers of the second round, after [`Step::Confirm`].
pub(super) fn next(me: Stage, confirms: bool, others: &[Option<Stage>]) -> Step {
    let votes = others.contains(&Some(Stage::Voting));
    let all = |least: Stage| others.iter().all(|other| other.is_some_and(|stage| stage >= least));
    match me {
        Stage::Blank if votes => Step::JoinAsNewVoter,
        Stage::Blank if all(Stage::Blank) && confirms => Step::Reach(Stage::Forming),
        Stage::Blank if all(Stage::Blank) => Step::Confirm,
        Stage::Forming if votes || all(Stage::Forming) => Step::Reach(Stage::Voting),
        _ => Step::Wait,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::{BTreeSet, VecDeque};

    #[test]
    fn a_single_voter_needs_nobody() {
        assert_eq!(next(Stage::Blank, true, &[]), Step::Reach(Stage::Forming));
        assert_eq!(next(Stage::Forming, false, &[]), Step::Reach(Stage::Voting));
    }

    #[test]
    fn a_blank_voter_that_meets_a_voting_one_joins_anew_whoever_else_is_silent() {
        assert_eq!(next(Stage::Blank, true, &[Some(Stage::Voting), None]), Step::JoinAsNewVoter);
        assert_eq!(next(Stage::Blank, true, &[Some(Stage::Forming), None]), Step::Wait);
    }

    /// One voter of the model.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    struct Voter {
        stage: Stage,
        /// What each of the others answered in this round. It may be out of date.
        heard: [Option<Stage>; 3],
        /// Whether this is the second round.
        confirms: bool,
        /// It has what was committed.
        holds: bool,
        /// It lost its disk after something was committed.
        forgot: bool,
        /// It has taken another identity.
        gone: bool,
    }

    /// Three voters, and whether something was committed.
    type State = ([Voter; 3], bool);

    const NEW: Voter =
        Voter { stage: Stage::Blank, heard: [None; 3], confirms: false, holds: false, forgot: false, gone: false };

    fn others(me: usize) -> impl Iterator<Item = usize> {
        (0..3).filter(move |other| *other != me)
    }

    /// Everything that can happen next. `wipes`: disks may be lost, too.
    fn successors((voters, committed): &State, wipes: bool) -> Vec<State> {
        let mut next_states = Vec::new();
        let mut push = |change: &dyn Fn(&mut State)| {
            let mut state = (*voters, *committed);
            change(&mut state);
            next_states.push(state);
        };
        for me in (0..3).filter(|me| !voters[*me].gone) {
            let asks = voters[me].stage != Stage::Voting;
            for other in others(me).filter(|other| asks && !voters[*other].gone) {
                push(&|state| state.0[me].heard[other] = Some(voters[other].stage));
            }
            let heard: Vec<_> = others(me).map(|other| voters[me].heard[other]).collect();
            match next(voters[me].stage, voters[me].confirms, &heard) {
                Step::Wait => {}
                Step::Confirm => push(&|state| (state.0[me].heard, state.0[me].confirms) = ([None; 3], true)),
                Step::Reach(stage) => push(&|state| {
                    let voter = &mut state.0[me];
                    (voter.stage, voter.heard, voter.confirms) = (stage, [None; 3], false);
                }),
                Step::JoinAsNewVoter => push(&|state| state.0[me] = Voter { gone: true, ..NEW }),
            }
            // A crash: answers are lost, the stage is not.
            push(&|state| (state.0[me].heard, state.0[me].confirms) = ([None; 3], false));
            if wipes {
                push(&|state| {
                    state.0[me] = Voter { forgot: *committed, ..NEW };
                    if state.0.iter().all(|voter| !voter.holds) {
                        // Every copy is lost. The voters cannot notice that, and begin a new history.
                        state.1 = false;
                        state.0.iter_mut().for_each(|voter| voter.forgot = false);
                    }
                });
            }
        }
        // Any two voting ones can commit.
        for left_out in 0..3 {
            if others(left_out).all(|voter| voters[voter].stage == Stage::Voting) {
                push(&|state| {
                    state.1 = true;
                    others(left_out).for_each(|voter| state.0[voter].holds = true);
                });
            }
        }
        next_states
    }

    /// Every state that can be reached.
    fn reachable(wipes: bool, mut check: impl FnMut(&State)) -> BTreeSet<State> {
        let first = ([NEW; 3], false);
        let (mut seen, mut queue) = (BTreeSet::from([first]), VecDeque::from([first]));
        while let Some(state) = queue.pop_front() {
            check(&state);
            for next in successors(&state, wipes) {
                if seen.insert(next) {
                    queue.push_back(next);
                }
            }
        }
        seen
    }

    #[test]
    fn a_voter_that_lost_its_disk_never_votes_while_anybody_remembers() {
        let mut refused = 0;
        let states = reachable(true, |(voters, committed)| {
            for voter in voters.iter().filter(|voter| voter.forgot) {
                assert_ne!(voter.stage, Stage::Voting, "{voters:?}");
            }
            refused += usize::from(*committed && voters.iter().any(|voter| voter.gone));
        });
        assert!(states.len() > 10_000 && refused > 0, "{} states, {refused} with a voter that left", states.len());
    }

    #[test]
    fn no_crash_blocks_the_start_or_costs_a_voter() {
        let states = reachable(false, |(voters, _)| {
            assert!(voters.iter().all(|voter| !voter.gone), "nobody lost a disk: {voters:?}");
        });
        for (voters, _) in states {
            // From here on all voters run and ask.
            let mut stages = voters.map(|voter| voter.stage);
            for _ in 0..6 {
                for me in 0..3 {
                    let heard: Vec<_> = others(me).map(|other| Some(stages[other])).collect();
                    if let Step::Reach(stage) = next(stages[me], true, &heard) {
                        stages[me] = stage;
                    }
                }
            }
            assert_eq!(stages, [Stage::Voting; 3], "{voters:?}");
        }
    }
}
