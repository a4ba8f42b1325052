//! Rules for the placement of voters. If the voters are in several data centres, no data centre may have a majority of
//! them, because losing it could lose committed metadata. A change of voters must also not reduce the losses that the
//! quorum survives. This file also describes what the loss of each data centre would do.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::BTreeMap;

/// What losing one data centre does to the quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DcVerdict {
    /// `region/dc`.
    pub dc: String,
    pub voters: usize,
    /// Whether the other voters are a majority.
    pub continues: bool,
    /// Whether every committed entry certainly has a copy elsewhere, because the voters in this data centre are not a
    /// majority.
    pub provably_lossless: bool,
    pub text: String,
}

/// One data centre would have a majority of the voters.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "data centre {dc} would hold {held} of {total} voters, a commit majority is {majority}: its loss could lose committed metadata and would stop the rest"
)]
pub struct LayoutRefused {
    pub dc: String,
    pub held: usize,
    pub total: usize,
    pub majority: usize,
}

/// The losses that a set of voters survives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Tolerance {
    /// How many voters may fail, whichever they are, without stopping the others.
    voters: usize,
    /// How many data centres may fail, whichever they are, without stopping the others.
    data_centres: usize,
    /// How many data centres may be lost for good, whichever they are, without losing a committed entry.
    lossless: usize,
}

/// The cluster would survive fewer losses after a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster survives the loss of {old} {what} and would survive that of {new}: replace voters in one change, or force it"
)]
pub struct ToleranceLost {
    pub what: &'static str,
    pub old: usize,
    pub new: usize,
}

/// The smallest number of voters that can commit.
fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// The data centre part of a locality path `region/dc/rack`.
pub(crate) fn data_centre(locality: &str) -> &str {
    locality.rsplit_once('/').map_or(locality, |(dc, _rack)| dc)
}

fn by_data_centre(localities: impl IntoIterator<Item = impl AsRef<str>>) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for locality in localities {
        *counts.entry(data_centre(locality.as_ref()).to_owned()).or_insert(0) += 1;
    }
    counts
}

/// Checks that no data centre has a majority of these voters, unless all are in the same one.
pub(super) fn check_layout(localities: impl IntoIterator<Item = impl AsRef<str>>) -> Result<(), LayoutRefused> {
    let counts = by_data_centre(localities);
    let total: usize = counts.values().sum();
    let majority = majority(total);
    let several = counts.len() > 1;
    match counts.into_iter().find(|(_, held)| several && *held >= majority) {
        Some((dc, held)) => Err(LayoutRefused { dc, held, total, majority }),
        None => Ok(()),
    }
}

fn tolerance(localities: impl IntoIterator<Item = impl AsRef<str>>) -> Tolerance {
    let mut held: Vec<usize> = by_data_centre(localities).into_values().collect();
    // The worst data centres to lose are the largest ones.
    held.sort_unstable_by(|a, b| b.cmp(a));
    let total: usize = held.iter().sum();
    let majority = majority(total);
    // How many data centres, largest first, can be lost without losing more than this many voters.
    let centres = |voters: usize| {
        let mut lost = 0;
        let fits = |held: &&usize| {
            lost += **held;
            lost <= voters
        };
        held.iter().take_while(fits).count()
    };
    let spare = total.saturating_sub(majority);
    Tolerance { voters: spare, data_centres: centres(spare), lossless: centres(majority - 1) }
}

/// Checks that a change from `old` to `new` localities does not reduce the losses that the cluster survives.
pub(super) fn check_change(
    old: impl IntoIterator<Item = impl AsRef<str>>,
    new: impl IntoIterator<Item = impl AsRef<str>>,
) -> Result<(), ToleranceLost> {
    let (old, new) = (tolerance(old), tolerance(new));
    let kinds = [
        ("voters", old.voters, new.voters),
        ("data centres", old.data_centres, new.data_centres),
        ("data centres without losing a committed entry", old.lossless, new.lossless),
    ];
    match kinds.into_iter().find(|(_, old, new)| new < old) {
        Some((what, old, new)) => Err(ToleranceLost { what, old, new }),
        None => Ok(()),
    }
}

/// What the loss of each data centre would do, in order of name.
pub(super) fn verdicts(localities: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<DcVerdict> {
    let counts = by_data_centre(localities);
    let total: usize = counts.values().sum();
    let majority = majority(total);
    counts
        .into_iter()
        .map(|(dc, voters)| {
            let left = total - voters;
            let (continues, provably_lossless) = (left >= majority, voters < majority);
            let goes = if continues { "the quorum continues" } else { "the quorum stops" };
            let keeps = if provably_lossless {
                "every committed entry has a copy elsewhere"
            } else {
                "committed entries may have no copy elsewhere"
            };
            let text =
                format!("without {dc} {left} of {total} voters are left, {majority} are needed: {goes}; {keeps}");
            DcVerdict { dc, voters, continues, provably_lossless, text }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `&[2, 2, 1]` = voters per data centre.
    fn layout(per_dc: &[usize]) -> Vec<String> {
        per_dc.iter().enumerate().flat_map(|(dc, n)| (0..*n).map(move |rack| format!("eu/dc{dc}/r{rack}"))).collect()
    }

    fn allowed(per_dc: &[usize]) -> bool {
        check_layout(layout(per_dc)).is_ok()
    }

    #[test]
    fn no_data_centre_may_hold_a_commit_majority_once_there_are_several() {
        for good in [&[1][..], &[3], &[5], &[1, 1, 1], &[2, 2, 1], &[2, 2, 2], &[1, 1], &[3, 3], &[2, 2]] {
            assert!(allowed(good), "{good:?}");
        }
        for bad in [&[2, 1][..], &[3, 1, 1], &[3, 2], &[4, 2, 1], &[1, 4]] {
            assert!(!allowed(bad), "{bad:?}");
        }
    }

    #[test]
    fn the_refusal_names_the_data_centre() {
        let refused = check_layout(layout(&[1, 2])).expect_err("two of three in one");
        assert_eq!((refused.dc.as_str(), refused.held, refused.total, refused.majority), ("eu/dc1", 2, 3, 2));
    }

    #[test]
    fn a_change_must_not_reduce_the_losses_that_are_survived() {
        let judge = |old: &[usize], new: &[usize]| check_change(layout(old), layout(new)).map_err(|lost| lost.what);
        for (old, new) in [
            (&[1, 1, 1][..], &[1, 1, 1][..]),
            (&[1, 1, 1], &[2, 2, 2]),
            (&[1, 1, 1], &[2, 2, 1]),
            (&[1], &[1, 1, 1]),
            (&[4], &[3]),
            (&[3], &[3, 3]),
            (&[2, 1], &[1, 1, 1]),
        ] {
            assert_eq!(judge(old, new), Ok(()), "{old:?} to {new:?}");
        }
        let without_loss = "data centres without losing a committed entry";
        for (old, new, what) in [
            (&[1, 1, 1][..], &[1][..], "voters"),
            (&[1, 1, 1], &[1, 1], "voters"),
            (&[3], &[1], "voters"),
            (&[2, 2, 1], &[1, 1, 1], "voters"),
            (&[1, 1, 1], &[3], "data centres"),
            (&[1, 1, 1], &[3, 3], "data centres"),
            (&[3, 3], &[6], without_loss),
        ] {
            assert_eq!(judge(old, new), Err(what), "{old:?} to {new:?}");
        }
    }

    #[test]
    fn tolerance_agrees_with_losing_every_set() {
        for per_dc in [&[1, 1, 1][..], &[2, 2, 1], &[2, 2, 2], &[3, 3], &[3], &[2, 1], &[1], &[1, 1, 1, 1, 1], &[4, 1]]
        {
            let sites = layout(per_dc);
            let (total, dcs) = (sites.len(), per_dc.len());
            // By brute force: the largest k such that no set of k data centres does harm.
            let largest = |harmless: &dyn Fn(usize) -> bool| {
                let held = |set: u32| (0..dcs).filter(|dc| set & (1 << dc) != 0).map(|dc| per_dc[dc]).sum::<usize>();
                let all = |k: u32| (0u32..1 << dcs).filter(|s| s.count_ones() == k).all(|s| harmless(held(s)));
                (1..=u32::try_from(dcs).expect("few")).take_while(|k| all(*k)).count()
            };
            let expected = Tolerance {
                voters: (0..total).filter(|dead| total - dead >= majority(total)).count() - 1,
                data_centres: largest(&|lost| total - lost >= majority(total)),
                lossless: largest(&|lost| lost < majority(total)),
            };
            assert_eq!(tolerance(sites), expected, "{per_dc:?}");
        }
    }

    #[test]
    fn verdicts_agree_with_counting_every_possible_commit_set() {
        for per_dc in [&[1, 1, 1][..], &[2, 2, 1], &[2, 2, 2], &[3, 3], &[3], &[2, 1], &[1]] {
            let sites = layout(per_dc);
            for verdict in verdicts(&sites) {
                let outside: Vec<bool> = sites.iter().map(|s| data_centre(s) != verdict.dc).collect();
                let n = outside.len();
                // By brute force: nothing is lost if every majority has a voter elsewhere.
                let sets = (0u32..1 << n).filter(|set| set.count_ones() as usize >= majority(n));
                let lossless = sets.clone().all(|set| (0..n).any(|i| set & (1 << i) != 0 && outside[i]));
                let continues = outside.iter().filter(|o| **o).count() >= majority(n);
                assert_eq!((verdict.continues, verdict.provably_lossless), (continues, lossless), "{per_dc:?}");
            }
        }
    }
}
