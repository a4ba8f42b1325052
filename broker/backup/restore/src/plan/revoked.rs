//! Warns of rights that a plan brings back although the backup shows that they were taken away after the cut.
//!
//! A cluster that did not write the backup has never had them, so they look like all other differences. Nothing is left out, because
//! taking them away may be the mistake that the restore undoes.

use access::{Acl, Effect, Principal};
use archive::ArchiveError;
use prost::Message;
use protocol::metadata::configs::SUPER_USERS;
use protocol::rpc::access as convert;
use protocol::rpc::commands::AdminCommand;
use protocol::rpc::pb::archive::v1::Catalog;
use protocol::rpc::pb::backup::v1::RestoreBackupRequest;
use std::collections::BTreeSet;

use super::choice::Found;
use super::configs::of_cluster;
use super::draft::Draft;
use super::fitting::Values;
use super::rights::{acl_text, quota_text};

const USERS: &str =
    "these users were removed or got another password after the cut, and can log in with the old one again";
const SUPER: &str = "these super users were removed after the cut, and come back";
const ACLS: &str = "these ACLs were removed after the cut, and come back";
const QUOTAS: &str = "these quotas were removed or changed after the cut, and come back";
const DENIALS: &str = "these denials were added after the cut, and are missing";

/// A warning, and what it is about.
type Revoked = (&'static str, String);

/// Call once the stages for users, quotas, ACLs and configs are planned.
pub(super) async fn warn(draft: &mut Draft<'_>, found: &Found, request: &RestoreBackupRequest) {
    let restores_acls = draft.is_whole || request.acls;
    let shows_present = found.is_own && !draft.is_whole;
    if shows_present || (draft.stages.is_empty() && !restores_acls) {
        return;
    }
    let (number, later) = match later_catalog(found).await {
        Ok(Some(later)) => later,
        Ok(None) => return,
        Err(error) => {
            draft.report.warn(&format!("rights that were taken away after the cut may come back unnoticed: {error}"));
            return;
        }
    };
    let (then, later_acls) = (found.chosen.state.catalog(), acls(&later));
    let mut revoked = returning_rules(draft, &later, &later_acls);
    revoked.extend(returning_super_users(draft, then, &later));
    if restores_acls {
        let (earlier, here) = (acls(then), &draft.image.access.authorizer.acls);
        let missing = later_acls.difference(&earlier).filter(|acl| acl.effect == Effect::Deny && !here.contains(acl));
        revoked.extend(missing.map(|acl| (DENIALS, acl_text(acl))));
    }
    revoked.iter().for_each(|(text, name)| draft.report.warn_of(name, text));
    if !revoked.is_empty() {
        draft.report.warn(&format!(
            "correct these rights before applications connect. After this restore, the plan of `seawall backup restore --store {} \
             --history {} --cut {number} --users '*' --acls --quotas --configs cluster` lists the differences",
            request.store,
            found.archive.id()
        ));
    }
}

/// The newest cut that can be read, and its catalog. None if that is the catalog of the chosen cut.
async fn later_catalog(found: &Found) -> Result<Option<(u64, Catalog)>, ArchiveError> {
    let (archive, chosen) = (&found.archive, found.chosen.state.head());
    let Some(newest) = archive.newest_cut().await?.filter(|newest| *newest > chosen.number) else { return Ok(None) };
    let cut = archive.readable_cut(newest).await?.map(|stored| stored.cut);
    let Some(cut) = cut.filter(|cut| cut.number > chosen.number && cut.catalog != chosen.catalog) else {
        return Ok(None);
    };
    let Some(reference) = &cut.catalog else { return Ok(None) };
    Ok(Some((cut.number, archive.read_catalog(reference).await?)))
}

fn acls(catalog: &Catalog) -> BTreeSet<Acl> {
    catalog.acls.iter().filter_map(|acl| convert::acl(acl).ok()).collect()
}

/// What the plan's commands set, and the later catalog lacks.
fn returning_rules(draft: &Draft<'_>, later: &Catalog, later_acls: &BTreeSet<Acl>) -> Vec<Revoked> {
    let passwords: BTreeSet<_> = later.credentials.iter().map(Message::encode_to_vec).collect();
    let quotas: BTreeSet<_> = later.quotas.iter().map(Message::encode_to_vec).collect();
    let mut revoked = Vec::new();
    for command in draft.stages.iter().flatten() {
        match command {
            AdminCommand::AlterUsers(request) => {
                let gone = request.set.iter().filter(|one| !passwords.contains(&one.encode_to_vec()));
                revoked.extend(gone.map(|one| (USERS, one.user.clone())));
            }
            AdminCommand::AlterAcls(request) => {
                let added = request.add.iter().filter_map(|acl| convert::acl(acl).ok());
                revoked.extend(added.filter(|acl| !later_acls.contains(acl)).map(|acl| (ACLS, acl_text(&acl))));
            }
            AdminCommand::AlterQuotas(request) => {
                let gone = request.set.iter().filter(|one| !quotas.contains(&one.encode_to_vec()));
                let keys = gone.filter_map(|one| convert::quota_key(one).ok());
                revoked.extend(keys.map(|(entity, kind)| (QUOTAS, quota_text(&entity, kind))));
            }
            _ => {}
        }
    }
    revoked
}

fn super_users(settings: &Values) -> BTreeSet<Principal> {
    access::super_users(settings.get(SUPER_USERS).map_or("", String::as_str)).unwrap_or_default()
}

fn returning_super_users(draft: &Draft<'_>, then: &Catalog, later: &Catalog) -> Vec<Revoked> {
    let (then, later) = (super_users(&of_cluster(then)), super_users(&of_cluster(later)));
    let (now, after) = (&draft.image.access.authorizer.super_users, super_users(&draft.settings));
    let returning = then.difference(&later).filter(|user| after.contains(*user) && !now.contains(*user));
    returning.map(|user| (SUPER, user.to_string())).collect()
}
