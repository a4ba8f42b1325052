//! The reads with which pinned and older cuts are checked and mended. `archivist/reviews.rs` decides which one is next.
//!
//! Expiry runs beside them, so an object counts as damaged only if its cut is still kept after the read has failed.

use archive::limits::FOLDER_ROUNDS;
use archive::{Archive, ArchiveError, ShortName, State};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::check::{self, Check, Checked, Object};
use crate::limits::NAMING_CUTS_MAX;

/// What keeps a cut from expiring.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Keeper {
    Pin(String),
    Window,
}

#[derive(Debug, Clone)]
pub struct Attempt {
    pub(crate) review: Review,
    /// Whether it tries to mend what it finds. That can take many reads.
    pub(crate) mends: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Review {
    /// Counts the objects of each round in a folder, and compares that with the last count.
    Count {
        folder: u64,
        before: Vec<u32>,
    },
    /// Finds the objects of a round that the window needs.
    Round {
        round: u64,
        reads_records: bool,
    },
    ListPins,
    /// Loads the first cut that it keeps.
    Load(Keeper),
    /// While that fails for a pin: loads the cut that its witness names.
    LoadWitnessed(Keeper),
    /// Loads a cut of the window in which a deleted topic is back, or some of its deleted records.
    LoadUndeleted(u64),
    /// While a load fails for the window: tries this cut, or the window's first if that is later.
    LoadLater(u64),
    /// Reads the cut `later`, which `cut` needs or is.
    Additions {
        keeper: Keeper,
        cut: u64,
        later: u64,
    },
    Check {
        keeper: Keeper,
        cut: u64,
        check: Box<Check>,
    },
}

#[derive(Debug)]
pub enum Reviewed {
    Counted {
        folder: u64,
        counts: Vec<u32>,
        names: BTreeSet<ShortName>,
        /// The rounds of the window that have fewer objects. None if no round has, not even an earlier one.
        losses: Option<Vec<u64>>,
    },
    Suspects(Vec<Review>),
    Pins(Vec<String>),
    /// With all cuts that `verify` and `expire` read for the keeper.
    Loaded(Box<State>, RangeInclusive<u64>),
    /// This cut cannot be loaded either, but a later one may.
    Spoiled {
        cut: u64,
        bytes: u64,
    },
    Sound(Box<Checked>),
    Damaged {
        why: String,
        bytes: u64,
        /// None if there is nothing to mend, as when the store does not answer.
        part: Option<DamagedPart>,
    },
    /// The cut has expired, or its pin was removed or is that of a restore.
    NotKept,
}

/// An object, or some places of a pack.
#[derive(Debug)]
pub struct DamagedPart(pub(crate) Box<Object>);

impl Review {
    pub(crate) fn check(keeper: Keeper, cut: u64, object: Object, reads_records: bool) -> Self {
        Self::Check { keeper, cut, check: Box::new(Check { object, reads_records, newest_index: None }) }
    }

    /// That of the one object that it is about.
    pub(crate) fn round(&self) -> Option<u64> {
        match self {
            Self::Additions { later, .. } => Some(*later),
            Self::Check { check, .. } => Some(check.object.round()),
            _ => None,
        }
    }

    /// The one object that it is about.
    pub(crate) fn object(&self) -> Option<Object> {
        match self {
            Self::Additions { later, .. } => Some(Object::Cut(*later)),
            Self::Check { check, .. } => Some(check.object.clone()),
            _ => None,
        }
    }

    /// The pack whose records it reads.
    pub(crate) fn read_pack(&self) -> Option<ShortName> {
        let Self::Check { check, .. } = self else { return None };
        (check.reads_records && matches!(check.object, Object::Pack { .. })).then(|| check.object.name())
    }

    pub(crate) fn keeper(&self) -> Option<&Keeper> {
        match self {
            Self::Count { .. } | Self::Round { .. } | Self::ListPins => None,
            Self::LoadUndeleted(_) | Self::LoadLater(_) => Some(&Keeper::Window),
            Self::Load(keeper) | Self::LoadWitnessed(keeper) => Some(keeper),
            Self::Additions { keeper, .. } | Self::Check { keeper, .. } => Some(keeper),
        }
    }
}

/// An error says that the store as a whole cannot be used.
pub(crate) async fn run(archive: &Archive, attempt: &Attempt) -> Result<Reviewed, ArchiveError> {
    let first = examine(archive, &attempt.review).await?;
    match (&first, &attempt.review) {
        (Reviewed::Damaged { why, bytes, part: Some(part) }, review) if attempt.mends => {
            let searched = match check::mend(archive, &part.0).await {
                Ok(searched) => bytes + searched,
                Err(error) => {
                    let why = format!("{why}, and mending it has failed: {error}");
                    return Ok(Reviewed::Damaged { why, bytes: *bytes, part: None });
                }
            };
            let mut second = examine(archive, review).await?;
            match &mut second {
                Reviewed::Sound(checked) => checked.bytes += searched,
                Reviewed::Damaged { bytes, .. } => *bytes += searched,
                _ => {}
            }
            Ok(second)
        }
        (Reviewed::Sound(_), Review::Check { check, .. })
            if attempt.mends && check.object.is_kept_twice() && !check.reads_records =>
        {
            // It may lack its stand-in. A failure is no damage: the rounds report a store that takes nothing, and the next pass tries again.
            check::mend(archive, &check.object).await.ok();
            Ok(first)
        }
        _ => Ok(first),
    }
}

async fn examine(archive: &Archive, review: &Review) -> Result<Reviewed, ArchiveError> {
    let (keeper, cut, outcome) = match review {
        Review::Count { folder, before } => return count(archive, *folder, before).await,
        Review::Round { round, reads_records } => return suspects(archive, *round, *reads_records).await,
        Review::ListPins => return Ok(Reviewed::Pins(archive.pin_names().await?)),
        Review::LoadLater(cut) => return load_later(archive, *cut).await,
        Review::LoadUndeleted(cut) => (&Keeper::Window, *cut, load(archive, &Keeper::Window, *cut).await),
        Review::Load(keeper) | Review::LoadWitnessed(keeper) => {
            let first = match review {
                Review::Load(Keeper::Pin(name)) => archive.lasting_cut(name).await,
                _ => first_kept(archive, keeper).await,
            };
            match first {
                Ok(None) => return Ok(Reviewed::NotKept),
                Ok(Some(cut)) => (keeper, cut, load(archive, keeper, cut).await),
                Err(error) => return damaged(archive, error).await,
            }
        }
        Review::Additions { keeper, cut, later } => {
            (keeper, *cut, judged(&Object::Cut(*later), archive.check_cut(*later).await.map(check::additions)))
        }
        Review::Check { keeper, cut, check } => {
            (keeper, *cut, judged(&check.object, check::read(archive, check).await))
        }
    };
    let damage = match outcome {
        Ok(damage @ Reviewed::Damaged { .. }) => check::expect_history(archive).await.map(|()| damage)?,
        Ok(sound) => return Ok(sound),
        Err(error) => damaged(archive, error).await?,
    };
    match first_kept(archive, keeper).await {
        Ok(Some(first)) if first == cut || (first < cut && *keeper == Keeper::Window) => Ok(damage),
        Ok(_) => Ok(Reviewed::NotKept),
        Err(error) => damaged(archive, error).await,
    }
}

fn judged(object: &Object, read: Result<Checked, ArchiveError>) -> Result<Reviewed, ArchiveError> {
    let checked = check::judge(object, read)?;
    Ok(match checked.damaged {
        Some((part, why)) => Reviewed::Damaged { why, bytes: checked.bytes, part: Some(DamagedPart(Box::new(part))) },
        None => Reviewed::Sound(Box::new(checked)),
    })
}

async fn count(archive: &Archive, folder: u64, before: &[u32]) -> Result<Reviewed, ArchiveError> {
    let (counts, names) = archive.count_objects(folder).await?;
    let rounds = (folder * FOLDER_ROUNDS..).zip(counts.iter().zip(before));
    let mut lost: Vec<u64> = rounds.filter(|(_, (now, before))| now < before).map(|(round, _)| round).collect();
    check::expect_history(archive).await?;
    if lost.is_empty() {
        return Ok(Reviewed::Counted { folder, counts, names, losses: None });
    }
    let floor = archive.floor().await?;
    lost.retain(|round| *round >= floor);
    Ok(Reviewed::Counted { folder, counts, names, losses: Some(lost) })
}

async fn suspects(archive: &Archive, round: u64, reads_records: bool) -> Result<Reviewed, ArchiveError> {
    if round < archive.floor().await? {
        return Ok(Reviewed::Suspects(Vec::new()));
    }
    let mut objects = vec![Object::Cut(round)];
    for number in round..round + NAMING_CUTS_MAX {
        // The check of a cut reports that it cannot be read. This one may not be written yet.
        let Ok(stored) = archive.read_cut_or_spare(number).await else { break };
        let is_last = stored.cut.oldest_round > round;
        for object in check::additions(stored).named {
            if object.round() == round && !objects.contains(&object) {
                objects.push(object);
            }
        }
        if is_last {
            break;
        }
    }
    let checks = objects.into_iter().map(|object| Review::check(Keeper::Window, round, object, reads_records));
    Ok(Reviewed::Suspects(checks.collect()))
}

/// An object that cannot be read while the rest of the store can, for whatever reason, stops a restore just as a damaged one does.
async fn damaged(archive: &Archive, error: ArchiveError) -> Result<Reviewed, ArchiveError> {
    check::expect_history(archive).await?;
    Ok(Reviewed::Damaged { why: error.to_string(), bytes: 0, part: None })
}

async fn first_kept(archive: &Archive, keeper: &Keeper) -> Result<Option<u64>, ArchiveError> {
    match keeper {
        Keeper::Pin(name) => archive.witnessed_cut(name).await,
        Keeper::Window => archive.floor().await.map(Some),
    }
}

async fn load(archive: &Archive, keeper: &Keeper, cut: u64) -> Result<Reviewed, ArchiveError> {
    let Some(newest) = archive.newest_cut().await? else { return Ok(Reviewed::NotKept) };
    let state = archive.load(cut).await?;
    let last = if *keeper == Keeper::Window { newest } else { archive.completed_by(&state, newest).await? };
    let oldest = archive.first_walked(state.head().full).await?.max(1);
    Ok(Reviewed::Loaded(Box::new(state), oldest..=last))
}

/// It reports no damage, since the load that has failed has a finding already.
async fn load_later(archive: &Archive, cut: u64) -> Result<Reviewed, ArchiveError> {
    // An error would have this review repeated ahead of all others, for as long as the floors alone cannot be listed.
    let Ok(floor) = archive.floor().await else {
        return check::expect_history(archive).await.map(|()| Reviewed::NotKept);
    };
    let cut = cut.max(floor);
    let bytes = match archive.read_cut_or_spare(cut).await {
        // It needs the cut before it, which is spoiled.
        Ok(stored) if stored.cut.full < cut => return Ok(Reviewed::Spoiled { cut, bytes: stored.size }),
        Ok(stored) => match load(archive, &Keeper::Window, cut).await {
            Ok(loaded) => return Ok(loaded),
            Err(_) => stored.size,
        },
        Err(_) => 0,
    };
    check::expect_history(archive).await?;
    let has_later = archive.newest_cut().await? > Some(cut);
    Ok(if has_later { Reviewed::Spoiled { cut, bytes } } else { Reviewed::NotKept })
}
