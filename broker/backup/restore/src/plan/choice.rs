//! Chooses the history and the cut for a request.
//!
//! It never guesses between histories: either the request names one, or the cluster's own has what is wanted, or only one has.

use archive::{Archive, ArchiveError, Chosen, Moment, Topics, Wanted};
use protocol::cluster_id::kafka_form;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{HistoryId, TopicId};
use protocol::metadata::backup::Restore;
use protocol::metadata::links::Patterns;
use protocol::metadata::names::is_of_a_cluster;
use protocol::rpc::pb::backup::v1::RestoreBackupRequest;
use protocol::rpc::pb::backup::v1::restore_backup_request::Moment as Asked;
use std::collections::{BTreeMap, BTreeSet};

use super::draft::Draft;
use super::except;
use super::request::{creates_topics, is_whole, new_name, under_way};
use crate::cluster::about;
use crate::identity;
use crate::limits::{EARLIER_MS_SHOWN, HISTORIES_SEARCHED_MAX, LATER_CUTS_SHOWN};
use crate::source::{Source, reload};

#[derive(Debug)]
pub(super) struct Found {
    pub(super) archive: Archive,
    pub(super) chosen: Chosen,
    /// The topics to restore, with the names that they get.
    pub(super) names: BTreeMap<TopicId, String>,
    /// Those of the names that the restore under way has created.
    pub(super) created: BTreeSet<String>,
    /// Whether it is the history of this cluster's backup. The cluster id does not tell, since a rebuilt cluster may have the old one.
    pub(super) is_own: bool,
}

pub(super) async fn find(
    source: &Source,
    draft: &mut Draft<'_>,
    request: &RestoreBackupRequest,
    running: Option<&Restore>,
) -> Result<Found, ApiError> {
    let (archive, mut chosen) = match running {
        Some(restore) => choose(source, restore.history, request, Some(restore.cut)).await?,
        None => search(source, draft, request).await?,
    };
    let names = names(draft, &chosen, request);
    // This comes first, since the uploads that the restore under way uses need not complete any other topic.
    let created = running.map(|restore| created(draft, &names, restore)).transpose()?.unwrap_or_default();
    if let Some(restore) = running {
        if chosen.state.head().number != restore.cut {
            return Err(under_way(restore));
        }
        // Later uploads may have brought an inexact cut further.
        if chosen.through != restore.through {
            let topics: BTreeSet<TopicId> = names.keys().copied().collect();
            chosen = reload(&archive, restore, &topics).await?;
        } else {
            identity::confirm(&archive, &chosen, restore).await?;
        }
    }
    let is_own = draft.image.backup.backup.as_ref().is_some_and(|backup| backup.history == archive.id());
    check_encryption(source, draft, &archive)?;
    let writer = archive.history().cluster_id.clone();
    let is_foreign = writer != kafka_form(draft.image.cluster.cluster_id);
    if is_foreign && !is_own {
        // No ACL of this cluster could give anybody the records and passwords of another.
        draft.cluster.expect_super_user("restore from the backup of another cluster")?;
        if !draft.is_whole {
            draft.report.warn(&format!("history {} is the backup of another cluster, {writer}", archive.id()));
        }
    }
    if running.is_none()
        && let Some(warning) = earlier_than_asked(&archive, &chosen, request).await?
    {
        draft.report.warn(&warning);
        let advice = except::advice(&archive, request, wanted(request, None), chosen.state.head().number).await;
        advice.iter().for_each(|advice| draft.report.warn(advice));
    }
    except::report(&mut draft.report, &chosen, request);
    chosen.warnings.iter().for_each(|warning| draft.report.warn(warning));
    Ok(Found { archive, chosen, names, created, is_own })
}

/// The names of the topics that the restore under way has created. Fails unless the request is for the same topics.
fn created(
    draft: &Draft<'_>,
    wanted: &BTreeMap<TopicId, String>,
    restore: &Restore,
) -> Result<BTreeSet<String>, ApiError> {
    let mut names = BTreeSet::new();
    for (here, source) in &draft.image.backup.restoring {
        let name = draft.image.topics.get(*here).map(|topic| &topic.name);
        let name = name.filter(|name| wanted.get(source) == Some(*name)).ok_or_else(|| under_way(restore))?;
        names.insert(name.clone());
    }
    if wanted.len() == restore.topic_count as usize { Ok(names) } else { Err(under_way(restore)) }
}

/// Whoever may write to the store can make a history without a key, with users and ACLs of their choice.
fn check_encryption(source: &Source, draft: &mut Draft<'_>, archive: &Archive) -> Result<(), ApiError> {
    let (id, image) = (archive.id(), draft.image);
    if archive.is_encrypted() {
        return Ok(());
    }
    match image.backup.backup.as_ref().filter(|backup| backup.history == id) {
        Some(own) if own.is_encrypted => {
            let text = format!("history {id} was replaced in the store: this cluster has encrypted it, and it is not encrypted");
            return Err(ApiError::new(ErrorCode::BackupDamaged, text));
        }
        None if !source.keys.is_empty() => draft.report.warn(&format!(
            "history {id} is not encrypted, although the store has a key: anybody who may write to the store could have made it"
        )),
        _ => {}
    }
    Ok(())
}

/// Says so if the cut is much older than the operator would expect.
async fn earlier_than_asked(
    archive: &Archive,
    chosen: &Chosen,
    request: &RestoreBackupRequest,
) -> Result<Option<String>, ApiError> {
    let (number, time_ms) = (chosen.state.head().number, chosen.state.head().time_ms);
    let gap = match &request.moment {
        Some(Asked::AtMs(asked_ms)) => {
            let ms = asked_ms.saturating_sub(time_ms);
            (ms > EARLIER_MS_SHOWN).then(|| format!("{} s older than the time that was asked for", ms / 1_000))
        }
        Some(Asked::Cut(_) | Asked::Pin(_)) => None,
        None => {
            let later = archive.newest_cut().await?.unwrap_or(number).saturating_sub(number);
            (later > LATER_CUTS_SHOWN).then(|| format!("{later} cuts older than the newest"))
        }
    };
    Ok(gap.map(|gap| format!("cut {number} is {gap}; no later one has all that is wanted, exact and complete")))
}

fn names(draft: &mut Draft<'_>, chosen: &Chosen, request: &RestoreBackupRequest) -> BTreeMap<TopicId, String> {
    let asked: BTreeMap<&str, &str> = request.topics.iter().map(|one| (one.name.as_str(), new_name(one))).collect();
    let mut names = BTreeMap::new();
    for (id, topic) in chosen.state.live_topics().filter(|(id, _)| chosen.topics.contains(id)) {
        match asked.get(topic.name.as_str()) {
            Some(name) => _ = names.insert(id, (*name).to_owned()),
            None if is_of_a_cluster(&topic.name) => {
                draft
                    .report
                    .warn_of(&topic.name, "the cluster's own topics can only be restored with --topic and --as");
            }
            None => _ = names.insert(id, topic.name.clone()),
        }
    }
    // A topic that was deleted by mistake is often created again at once, empty.
    for topic in chosen.state.catalog().topics.iter().filter(|topic| asked.contains_key(topic.name.as_str())) {
        if let Some(cut) = topic.last_live_cut.filter(|cut| *cut > 0) {
            let name = &topic.name;
            draft
                .report
                .warn(&format!("an earlier topic {name} was deleted before this one was created: --cut {cut} has it"));
        }
    }
    names
}

/// `pending` is the cut of the restore under way, which a request without a time means.
async fn choose(
    source: &Source,
    history: HistoryId,
    request: &RestoreBackupRequest,
    pending: Option<u64>,
) -> Result<(Archive, Chosen), ApiError> {
    let archive = source.open(history).await?;
    let wanted = wanted(request, pending);
    let mut outcome = archive.choose(&wanted).await;
    if let Err(ArchiveError::NotInBackup(why)) = &mut outcome
        && let Some(advice) = except::advice(&archive, request, wanted, 0).await
    {
        *why = format!("{why}. But {advice}");
    }
    let chosen = outcome?;
    expect_named(&chosen, request)?;
    Ok((archive, chosen))
}

fn wanted(request: &RestoreBackupRequest, pending: Option<u64>) -> Wanted {
    let moment = match &request.moment {
        Some(Asked::AtMs(ms)) => Moment::Time(*ms),
        Some(Asked::Cut(cut)) => Moment::Cut(*cut),
        Some(Asked::Pin(name)) => Moment::Pin(name.clone()),
        None => pending.map_or(Moment::Latest, Moment::Cut),
    };
    let named = request.topics.iter().map(|choice| choice.name.clone()).collect();
    let topics = if is_whole(request) {
        Topics::Except(request.except_topics.iter().cloned().collect())
    } else {
        Topics::Named(named)
    };
    Wanted { moment, topics, groups: creates_topics(request) || !request.groups.is_empty(), inexact: request.inexact }
}

/// Refuses a group or a user that the cut does not have.
fn expect_named(chosen: &Chosen, request: &RestoreBackupRequest) -> Result<(), ApiError> {
    let groups: Vec<&str> = chosen.state.groups().keys().map(String::as_str).collect();
    let users: Vec<&str> = chosen.state.catalog().credentials.iter().map(|one| one.user.as_str()).collect();
    for (field, asked, known) in [("group", &request.groups, groups), ("user", &request.users, users)] {
        for pattern in asked {
            let patterns = Patterns(vec![pattern.clone()]);
            if !known.iter().any(|name| patterns.matches(name)) {
                return Err(absent(chosen.state.head().number, field, pattern));
            }
        }
    }
    Ok(())
}

fn absent(cut: u64, field: &str, name: &str) -> ApiError {
    let message = format!("cut {cut} has no {field} {name}; if it was deleted, give a time before that with --at");
    ApiError { message, ..ApiError::bad(ErrorCode::NotInBackup, field, name, format!("a {field} that cut {cut} has")) }
}

fn listed(histories: &[HistoryId]) -> String {
    histories.iter().take(HISTORIES_SEARCHED_MAX).map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// The histories that the request allows. There is at least one.
fn candidates(all: Vec<HistoryId>, request: &RestoreBackupRequest) -> Result<Vec<HistoryId>, ApiError> {
    if all.is_empty() {
        let text = format!("store {} has no backup: check its URL, including the part after the bucket", request.store);
        return Err(ApiError::new(ErrorCode::NotInBackup, text));
    }
    if request.history.is_empty() {
        return Ok(all);
    }
    let prefix = request.history.to_ascii_lowercase();
    let named: Vec<_> = all.iter().copied().filter(|id| id.to_string().starts_with(&prefix)).collect();
    let limit = format!("the beginning of exactly one of {}", listed(&all));
    match named.len() {
        1 => Ok(named),
        0 => Err(ApiError::bad(ErrorCode::NotInBackup, "history", &request.history, limit)),
        _ => Err(ApiError::bad(ErrorCode::InvalidRequest, "history", &request.history, limit)),
    }
}

fn ambiguous(histories: &str) -> ApiError {
    let message = format!("the store has several histories; choose one with --history: {histories}");
    ApiError { message, ..ApiError::bad(ErrorCode::InvalidRequest, "history", "empty", "one of the store's histories") }
}

async fn search(
    source: &Source,
    draft: &mut Draft<'_>,
    request: &RestoreBackupRequest,
) -> Result<(Archive, Chosen), ApiError> {
    let mut others = candidates(archive::histories(&*source.store).await?, request)?;
    let own = draft.image.backup.backup.as_ref().map(|backup| backup.history);
    let own = own.filter(|own| request.history.is_empty() && others.contains(own));
    others.retain(|id| Some(*id) != own);
    let own_refusal = match own {
        Some(own) if !draft.is_whole => match choose(source, own, request, None).await {
            Err(error) if error.code == ErrorCode::NotInBackup => Some(error),
            outcome => return outcome,
        },
        _ => None,
    };
    if others.len() > HISTORIES_SEARCHED_MAX {
        return Err(own_refusal.unwrap_or_else(|| ambiguous(&listed(&others))));
    }
    let (mut first, mut fitting, mut refusals) = (None, Vec::new(), Vec::new());
    for id in others {
        match choose(source, id, request, None).await {
            Ok((archive, chosen)) => {
                let (cluster, time) = (&archive.history().cluster_id, archive::time_text(chosen.state.head().time_ms));
                let topics = chosen.state.live_topics().count();
                fitting.push(format!("{id} (cluster {cluster}, {topics} topic(s) at {time})"));
                first.get_or_insert((archive, chosen));
            }
            Err(error) if error.code == ErrorCode::StoreUnreachable => return Err(error),
            // A disputed history fits, so no other may take its place.
            Err(error)
                if error.code == ErrorCode::WrongBackupState && !matches!(request.moment, Some(Asked::Pin(_))) =>
            {
                return Err(about(&format!("history {id}"), error));
            }
            Err(error) => refusals.push(about(&format!("history {id}"), error)),
        }
    }
    // A history that cannot be read may be the one that the operator means.
    refusals.sort_by_key(|error| error.code == ErrorCode::NotInBackup);
    let Some(found) = first else {
        let text = "the store has only this cluster's own history; name it with --history if that is what you want";
        let refusal = own_refusal.or_else(|| refusals.into_iter().next());
        return Err(refusal.unwrap_or_else(|| ApiError::new(ErrorCode::NotInBackup, text)));
    };
    if fitting.len() > 1 {
        return Err(ambiguous(&fitting.join(", ")));
    }
    for refusal in own_refusal.iter().chain(&refusals) {
        draft.report.warn(&format!("another history was passed over: {}", refusal.message));
    }
    Ok(found)
}
