//! Plans the restore of the configs of the cluster, of brokers, of groups and of topics that exist.
//!
//! A resource that the request names gets exactly the configs that it had. A whole restore only adds to those of the new cluster. A value
//! that does not fit is left out with a warning, since otherwise nothing could be restored at all.
//!
//! Invariants: authorization is never switched off, no super user is removed, and authorization is switched on only for a caller who is
//! a super user afterwards.

use access::Principal;
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::configs::groups::GROUP_SCHEMA;
use protocol::metadata::configs::{
    ALLOW_WITHOUT_ACL, AUTHORIZATION, AUTHORIZATION_KEYS, LEADERSHIP, PLACEMENT, SUPER_USERS, deferred,
};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::Patterns;
use protocol::metadata::record::ConfigResource;
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::admin::v1::{AlterConfigsRequest, ResourceKind};
use protocol::rpc::pb::archive::v1::Catalog;
use protocol::rpc::pb::backup::v1::RestoreBackupRequest;
use std::collections::{BTreeMap, BTreeSet};

use super::draft::Draft;
use super::fitting::{Values, entries, refused_key, set_on, values};
use crate::cluster::about;

/// The configs of one resource.
#[derive(Debug)]
struct Subject {
    kind: ResourceKind,
    name: String,
    now: Values,
    then: Values,
    /// What it has after the restore.
    wanted: Values,
}

impl Subject {
    fn new(kind: ResourceKind, name: &str, now: Values, then: Values) -> Self {
        Self { kind, name: name.to_owned(), now, wanted: then.clone(), then }
    }

    fn label(&self) -> String {
        match self.kind {
            ResourceKind::ResourceTopic => format!("topic {}", self.name),
            ResourceKind::ResourceBroker => format!("broker {}", self.name),
            ResourceKind::ResourceGroup => format!("group {}", self.name),
            ResourceKind::ResourceCluster | ResourceKind::ResourceUnspecified => "cluster".to_owned(),
        }
    }

    fn keep(&mut self, key: &str) {
        match self.now.get(key) {
            Some(value) => _ = self.wanted.insert(key.to_owned(), value.clone()),
            None => _ = self.wanted.remove(key),
        }
    }

    /// Keeps the present value, and defers that of the cut. Returns what a warning says about that.
    fn leave_out(&mut self, draft: &Draft<'_>, key: &str) -> &'static str {
        self.keep(key);
        let list = if self.kind == ResourceKind::ResourceTopic { deferred::OF_TOPIC } else { deferred::OF_CLUSTER };
        self.then.get(key).map_or("", |value| draft.defer(&mut self.wanted, list, key, value))
    }

    fn changes(&self, key: &str) -> bool {
        self.now.get(key) != self.wanted.get(key)
    }

    fn command(&self, validate_only: bool) -> AlterConfigsRequest {
        let set = entries(&self.wanted).into_iter().filter(|entry| self.changes(&entry.key)).collect();
        let unset = self.now.keys().filter(|key| !self.wanted.contains_key(*key)).cloned().collect();
        AlterConfigsRequest {
            kind: self.kind.into(),
            name: self.name.clone(),
            set,
            unset,
            validate_only,
            ..Default::default()
        }
    }
}

pub(super) async fn plan(
    draft: &mut Draft<'_>,
    catalog: &Catalog,
    request: &RestoreBackupRequest,
) -> Result<(), ApiError> {
    let mut moves_bounds = false;
    if draft.is_whole || !chosen(request, ResourceKind::ResourceCluster).0.is_empty() {
        let then = of_cluster(catalog);
        let mut cluster = Subject::new(ResourceKind::ResourceCluster, "", draft.settings.clone(), then);
        fit(draft, &mut cluster);
        protect(draft, &mut cluster)?;
        try_out(draft, &mut cluster).await?;
        moves_bounds =
            cluster.now.keys().chain(cluster.then.keys()).any(|key| key.starts_with("group.") && cluster.changes(key));
        let command = show(draft, &cluster);
        draft.add_stage(command.into_iter().map(Into::into).collect());
        draft.settings = cluster.wanted;
    }
    let (others, mut commands) = (others(draft, catalog, request)?, Vec::new());
    for mut subject in others {
        fit(draft, &mut subject);
        // The controller would judge a group's values by bounds that are about to change.
        if !moves_bounds || subject.kind != ResourceKind::ResourceGroup {
            try_out(draft, &mut subject).await?;
        }
        commands.extend(show(draft, &subject));
    }
    draft.add_stage(commands.into_iter().map(Into::into).collect());
    Ok(())
}

fn chosen(request: &RestoreBackupRequest, kind: ResourceKind) -> Patterns {
    Patterns(request.configs.iter().filter(|one| one.kind == i32::from(kind)).map(|one| one.name.clone()).collect())
}

pub(super) fn stored(catalog: &Catalog, kind: ResourceKind) -> BTreeMap<String, Values> {
    let of_kind = catalog.configs.iter().filter(|one| one.kind == i32::from(kind));
    of_kind.map(|one| (one.name.clone(), values(&one.configs))).collect()
}

/// The cluster's settings at the cut.
pub(super) fn of_cluster(catalog: &Catalog) -> Values {
    stored(catalog, ResourceKind::ResourceCluster).into_values().next().unwrap_or_default()
}

fn group_values(image: &MetadataImage, group: &str) -> Values {
    let value = |key: &str| Some((key.to_owned(), image.group_configs.get(group, key)?.to_owned()));
    GROUP_SCHEMA.iter().filter_map(|definition| value(definition.key)).collect()
}

/// The brokers, groups and topics whose configs are to be restored.
fn others(draft: &mut Draft<'_>, catalog: &Catalog, request: &RestoreBackupRequest) -> Result<Vec<Subject>, ApiError> {
    use ResourceKind::{ResourceBroker, ResourceGroup, ResourceTopic};
    let (image, is_whole, mut subjects) = (draft.image, draft.is_whole, Vec::new());
    let [brokers, groups, topics] = [ResourceBroker, ResourceGroup, ResourceTopic].map(|kind| chosen(request, kind));
    let mut then = stored(catalog, ResourceBroker);
    for id in image.brokers.iter().map(|broker| broker.id) {
        let (name, now) = (id.to_string(), set_on(image, ConfigResource::Broker(id)));
        let then = then.remove(&name).unwrap_or_default();
        subjects.extend((is_whole || brokers.matches(&name)).then(|| Subject::new(ResourceBroker, &name, now, then)));
    }
    for name in then.keys().filter(|name| is_whole || brokers.matches(name)) {
        draft.report.warn_of(name, "the configs of brokers that this cluster does not have are left out");
    }
    let mut then = stored(catalog, ResourceGroup);
    image.group_configs.groups().for_each(|group| _ = then.entry(group.to_owned()).or_default());
    for (name, then) in then.into_iter().filter(|(name, _)| is_whole || groups.matches(name)) {
        subjects.push(Subject::new(ResourceGroup, &name, group_values(image, &name), then));
    }
    for then in catalog.topics.iter().filter(|topic| topic.last_live_cut.is_none() && topics.matches(&topic.name)) {
        let Some(topic) = image.topics.by_name(&then.name) else { continue };
        if topic_id(&then.id).is_ok_and(|id| id != topic.id) {
            draft.report.warn_of(&then.name, "these topics get the configs of an earlier topic with their name");
        }
        let now = set_on(image, ConfigResource::Topic(topic.id));
        subjects.push(Subject::new(ResourceTopic, &then.name, now, values(&then.configs)));
    }
    for choice in request.configs.iter().filter(|choice| choice.kind != i32::from(ResourceKind::ResourceCluster)) {
        let pattern = Patterns(vec![choice.name.clone()]);
        if !subjects.iter().any(|subject| i32::from(subject.kind) == choice.kind && pattern.matches(&subject.name)) {
            let limit =
                "a topic that both the cut and the cluster have, a broker of the cluster, or a group with configs";
            return Err(ApiError::bad(ErrorCode::NotInBackup, "configs", &choice.name, limit));
        }
    }
    Ok(subjects)
}

/// Keeps what does not fit these brokers, and what a new cluster has in addition.
fn fit(draft: &mut Draft<'_>, subject: &mut Subject) {
    for (key, value) in subject.then.clone() {
        let is_maintenance = draft.is_whole && [PLACEMENT, LEADERSHIP].contains(&key.as_str());
        let why = draft.brokers.misfit(&key, &value).or(is_maintenance.then_some("it was meant for another broker"));
        if let Some(why) = why.filter(|_| subject.changes(&key)) {
            let until = subject.leave_out(draft, &key);
            draft.report.warn_of(&subject.label(), &format!("{key}={value} is left out{until}, because {why}"));
        }
    }
    if draft.is_whole {
        for (key, value) in &subject.now {
            subject.wanted.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
}

/// Sees to it that the cluster is not opened to everybody, and that its operators are not locked out.
fn protect(draft: &mut Draft<'_>, cluster: &mut Subject) -> Result<(), ApiError> {
    let is_on = |values: &Values| values.get(AUTHORIZATION).is_some_and(|value| value == "true");
    let users = |values: &Values| {
        let text = values.get(SUPER_USERS).map_or("", String::as_str);
        access::super_users(text).map_err(|error| ApiError::bad(ErrorCode::BackupDamaged, SUPER_USERS, text, error))
    };
    let (now, then, caller) = (users(&cluster.now)?, users(&cluster.then)?, draft.asker.principal.clone());
    let mut wanted: BTreeSet<Principal> = now.union(&then).cloned().collect();
    if is_on(&cluster.now) {
        cluster.keep(AUTHORIZATION);
    } else if is_on(&cluster.then) && caller == Principal::anonymous() && !wanted.contains(&caller) {
        cluster.keep(AUTHORIZATION);
        draft.report.warn(
            "authorization stays off, so everybody may do everything: you have not logged in, and it would lock you out. Log in \
             as a super user, and set authorization.enable=true before applications connect",
        );
    } else if is_on(&cluster.then) {
        wanted.insert(caller);
    }
    // A new cluster's own value would open every restored topic that has no ACL.
    if is_on(&cluster.then) && !cluster.then.contains_key(ALLOW_WITHOUT_ACL) {
        cluster.wanted.remove(ALLOW_WITHOUT_ACL);
    }
    if wanted == now {
        cluster.keep(SUPER_USERS);
    } else if wanted != then {
        let list = wanted.iter().map(ToString::to_string).collect::<Vec<_>>().join(";");
        draft.report.warn(&format!("so that you are not locked out, super.users becomes {list}"));
        cluster.wanted.insert(SUPER_USERS.to_owned(), list);
    }
    Ok(())
}

/// Has the controller judge the changes, and leaves out each one that it refuses.
async fn try_out(draft: &mut Draft<'_>, subject: &mut Subject) -> Result<(), ApiError> {
    while subject.now != subject.wanted {
        let Err(error) = draft.try_out(subject.command(true).into()).await else { break };
        let key = refused_key(&error).filter(|key| subject.changes(key) && !AUTHORIZATION_KEYS.contains(key));
        let Some(key) = key.map(str::to_owned) else { return Err(about(&subject.label(), error)) };
        let until = subject.leave_out(draft, &key);
        draft.report.warn_of(&subject.label(), &format!("{key} is left out{until} ({})", error.message));
    }
    Ok(())
}

/// Reports the differences, and returns the command if there is anything to change.
fn show(draft: &mut Draft<'_>, subject: &Subject) -> Option<AlterConfigsRequest> {
    let keys: BTreeSet<&String> = subject.now.keys().chain(subject.then.keys()).chain(subject.wanted.keys()).collect();
    for key in keys {
        let is_kept = !subject.changes(key);
        let (now, then) = (subject.now.get(key), if is_kept { subject.then.get(key) } else { subject.wanted.get(key) });
        if now != then {
            draft.report.differ(
                "config",
                format!("{}: {key}", subject.label()),
                [now.cloned(), then.cloned()],
                is_kept,
            );
        }
    }
    (subject.now != subject.wanted).then(|| subject.command(false))
}
