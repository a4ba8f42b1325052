//! The reads with which pinned and older cuts are checked. `archivist/reviews.rs` decides which one is next.
//!
//! Expiry runs beside them, so an object counts as damaged only if its cut is still kept after the read has failed.

use archive::{Archive, ArchiveError, State};

use crate::check::{self, Check, Checked};

/// What keeps a cut from expiring.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Keeper {
    Pin(String),
    Window,
}

#[derive(Debug, Clone)]
pub enum Review {
    ListPins,
    /// Loads the first cut that it keeps.
    Load(Keeper),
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
    Pins(Vec<String>),
    /// With the last cut that the keeper needs.
    Loaded(Box<State>, u64),
    Sound(Box<Checked>),
    Damaged {
        why: String,
        bytes: u64,
    },
    /// The cut has expired, or its pin was removed or is that of a restore.
    NotKept,
}

impl Review {
    pub(crate) fn keeper(&self) -> Option<&Keeper> {
        match self {
            Self::ListPins => None,
            Self::Load(keeper) | Self::Additions { keeper, .. } | Self::Check { keeper, .. } => Some(keeper),
        }
    }
}

/// An error says that the store as a whole cannot be used.
pub(crate) async fn run(archive: &Archive, review: &Review) -> Result<Reviewed, ArchiveError> {
    let (keeper, cut, outcome) = match review {
        Review::ListPins => return Ok(Reviewed::Pins(archive.pin_names().await?)),
        Review::Load(keeper) => match first_kept(archive, keeper).await {
            Ok(None) => return Ok(Reviewed::NotKept),
            Ok(Some(cut)) => (keeper, cut, load(archive, keeper, cut).await),
            Err(error) => return damaged(archive, error).await,
        },
        Review::Additions { keeper, cut, later } => {
            (keeper, *cut, check::read_additions(archive, *later).await.map(judged))
        }
        Review::Check { keeper, cut, check } => (keeper, *cut, check::read(archive, check).await.map(judged)),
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

fn judged(checked: Checked) -> Reviewed {
    match checked.damaged {
        Some((_, why)) => Reviewed::Damaged { why, bytes: checked.bytes },
        None => Reviewed::Sound(Box::new(checked)),
    }
}

/// An object that cannot be read while the rest of the store can, for whatever reason, stops a restore just as a damaged one does.
async fn damaged(archive: &Archive, error: ArchiveError) -> Result<Reviewed, ArchiveError> {
    check::expect_history(archive).await?;
    Ok(Reviewed::Damaged { why: error.to_string(), bytes: 0 })
}

async fn first_kept(archive: &Archive, keeper: &Keeper) -> Result<Option<u64>, ArchiveError> {
    match keeper {
        Keeper::Pin(name) => archive.lasting_cut(name).await,
        Keeper::Window => archive.floor().await.map(Some),
    }
}

async fn load(archive: &Archive, keeper: &Keeper, cut: u64) -> Result<Reviewed, ArchiveError> {
    let Some(newest) = archive.newest_cut().await? else { return Ok(Reviewed::NotKept) };
    let state = archive.load(cut).await?;
    let last = if *keeper == Keeper::Window { newest } else { archive.completed_by(&state, newest).await? };
    Ok(Reviewed::Loaded(Box::new(state), last))
}
