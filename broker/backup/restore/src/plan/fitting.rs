//! Which configs of a backup fit the brokers of this cluster, and how many replicas its topics get here.

use protocol::error::{ApiError, ErrorCode};
use protocol::locality::Locality;
use protocol::metadata::configs::synonyms::Changes;
use protocol::metadata::configs::throttles::{FOLLOWER_REPLICAS, LEADER_REPLICAS};
use protocol::metadata::configs::{
    DISK_REPLACED, DISK_REPLACED_TOPICS, LEADER_LOCALITY, LEASE_GRACE_LOWERED_FROM, OBSERVERS, Placement, SURVIVE,
    definition,
};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::survival::Goal;
use protocol::rpc::pb::admin::v1::ConfigEntry;
use protocol::rpc::pb::archive::v1::CatalogTopic;
use std::collections::{BTreeMap, BTreeSet};

const DEFAULT_FACTOR: &str = "default.replication.factor";

/// The configs of one resource.
pub(super) type Values = BTreeMap<String, String>;

/// The configs of a resource as somebody has set them: without those that follow from others, or that the controller sets.
pub(super) fn set_on(image: &MetadataImage, resource: ConfigResource) -> Values {
    let own = image
        .configs_as_set(resource)
        .filter(|(key, _)| ![DISK_REPLACED, DISK_REPLACED_TOPICS, LEASE_GRACE_LOWERED_FROM].contains(key));
    own.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// The same for configs in a catalog.
pub(super) fn values(entries: &[ConfigEntry]) -> Values {
    let changes: Changes = entries.iter().map(|entry| (entry.key.clone(), Some(entry.value.clone()))).collect();
    set_on(&MetadataImage::default().with_configs(ConfigResource::Cluster, &changes), ConfigResource::Cluster)
}

pub(super) fn entries(values: &Values) -> Vec<ConfigEntry> {
    values.iter().map(|(key, value)| ConfigEntry { key: key.clone(), value: value.clone() }).collect()
}

/// The value in the first of these layers that has one, or else the default.
pub(super) fn in_force<'v>(key: &str, layers: &[&'v Values]) -> &'v str {
    let set = layers.iter().copied().find_map(|layer| layer.get(key));
    set.map_or_else(|| definition(key).map_or("", |known| known.default), String::as_str)
}

/// The config that the controller has refused, if the error is about one.
pub(super) fn refused_key(error: &ApiError) -> Option<&str> {
    let key = if error.field == "config key" { &error.value } else { &error.field };
    matches!(error.code, ErrorCode::InvalidConfig | ErrorCode::UnsupportedVersion).then_some(key.as_str())
}

/// The replicas of a restored topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Factor {
    pub(super) replicas: u32,
    /// The controller chooses the number, and raises it if the survival goal needs that.
    pub(super) is_open: bool,
    /// It takes all brokers, and is to follow the survival goal when more join.
    pub(super) may_grow: bool,
}

/// The brokers that take new replicas.
#[derive(Debug)]
pub(super) struct Brokers<'a> {
    localities: Vec<&'a Locality>,
    dcs: usize,
    /// The goals that they can meet.
    goals: Vec<Goal>,
}

fn named_goal(value: &str) -> Option<Goal> {
    Goal::WIDEST_FIRST.into_iter().find(|goal| goal.name() == value)
}

impl<'a> Brokers<'a> {
    pub(super) fn of(image: &'a MetadataImage) -> Self {
        let open = image.brokers.iter().filter(|broker| image.placement(broker.id) == Placement::Open);
        let localities: Vec<_> = open.map(|broker| &broker.locality).collect();
        let dcs = localities.iter().map(|locality| locality.data_centre()).collect::<BTreeSet<_>>().len();
        let goals = Goal::WIDEST_FIRST.into_iter().filter(|goal| goal.is_met_by(localities.iter().copied())).collect();
        Self { localities, dcs, goals }
    }

    fn within(&self, area: &str) -> usize {
        self.localities.iter().filter(|locality| locality.is_within(area)).count()
    }

    /// Why a config of another cluster makes no sense on these brokers.
    pub(super) fn misfit(&self, key: &str, value: &str) -> Option<&'static str> {
        let exceeds = |number: &str, has: usize| number.parse().is_ok_and(|number: usize| number > has);
        let mut items = value.split(',').filter(|item| !item.is_empty());
        let (is_unfit, why) = match key {
            SURVIVE => {
                (named_goal(value).is_some_and(|goal| !self.goals.contains(&goal)), "these brokers cannot meet it")
            }
            "min.insync.dcs" => (exceeds(value, self.dcs), "there are fewer data centres"),
            DEFAULT_FACTOR => (exceeds(value, self.localities.len()), "there are fewer brokers"),
            LEADER_LOCALITY => (!value.is_empty() && items.all(|area| self.within(area) == 0), "no broker is there"),
            OBSERVERS => {
                let mut areas = items.filter_map(|item| item.split_once(':'));
                (areas.any(|(area, count)| exceeds(count, self.within(area))), "too few brokers are there")
            }
            LEADER_REPLICAS | FOLLOWER_REPLICAS => (items.any(|item| item != "*"), "it names replicas of that time"),
            _ => return None,
        };
        is_unfit.then_some(why)
    }

    /// As many replicas as the topic had, unless there are fewer brokers, or its goal needs more on these.
    pub(super) fn factor(&self, topic: &CatalogTopic, own: &Values, settings: &Values) -> Factor {
        // With two data centres, each needs two replicas.
        let needed = |goal: Option<&Goal>| if goal == Some(&Goal::DataCentre) && self.dcs == 2 { 4 } else { 3 };
        let brokers = u32::try_from(self.localities.len()).unwrap_or(u32::MAX).max(1);
        let goal = match in_force(SURVIVE, &[own, settings]) {
            "auto" => self.goals.first().copied(),
            name => named_goal(name),
        };
        // With a default factor, the controller would take that instead of the goal's.
        let open = needed(goal.as_ref());
        if topic.follows_goal && !settings.contains_key(DEFAULT_FACTOR) && open <= brokers {
            return Factor { replicas: open, is_open: true, may_grow: false };
        }
        let least = own.get(SURVIVE).and_then(|name| named_goal(name)).map_or(1, |goal| needed(Some(&goal)));
        let replicas = topic.replicas.max(least).min(brokers);
        Factor { replicas, is_open: false, may_grow: topic.follows_goal && replicas == brokers }
    }
}
