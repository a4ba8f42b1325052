//! The values of a resource's configs as DescribeConfigs shows them: each with its source, and with the values that it
//! overrides (its synonyms).

use ::kafka::messages::{DescribeConfigsResourceResult, DescribeConfigsSynonym};
use protocol::ids::TopicId;
use protocol::metadata::configs::definition;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::topics::Topic;
use uuid::Uuid;

use super::names::{Entry, Meaning};

/// Where a value comes from, as responses number it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub(super) enum Source {
    Topic = 1,
    Broker = 2,
    /// Set for the whole cluster.
    Cluster = 3,
    /// A read-only property of one broker, such as its id.
    Static = 4,
    Default = 5,
    Group = 8,
}

/// The settings of one topic or broker, layered over the cluster's settings and the defaults.
#[derive(Debug)]
pub(super) struct Settings<'i> {
    image: &'i MetadataImage,
    resource: ConfigResource,
    pub(super) of_internal_topic: bool,
}

/// Stands for a topic that is being created. No topic has this id.
pub(super) const NEW_TOPIC: ConfigResource = ConfigResource::Topic(TopicId(Uuid::nil()));

impl<'i> Settings<'i> {
    /// The settings that the image has for this resource. For the cluster, only explicitly set values are described.
    pub(super) fn of(image: &'i MetadataImage, resource: ConfigResource) -> Self {
        let of_internal_topic =
            matches!(resource, ConfigResource::Topic(id) if image.topics.get(id).is_some_and(Topic::is_internal));
        Self { image, resource, of_internal_topic }
    }

    /// The settings of a topic that is being created: those that the image has for [`NEW_TOPIC`].
    pub(super) fn of_new_topic(image: &'i MetadataImage, name: &str) -> Self {
        Self { image, resource: NEW_TOPIC, of_internal_topic: image.cluster.is_internal_name(name) }
    }

    pub(super) fn is_of_topic(&self) -> bool {
        matches!(self.resource, ConfigResource::Topic(_))
    }

    /// The value that is set for the resource itself.
    pub(super) fn own(&self, key: &str) -> Option<&str> {
        self.image.own_config(self.resource, key)
    }

    /// The default of a setting, if the cluster's `metadata.version` is too low to allow any other value.
    pub(super) fn only_value(&self, key: &str) -> Option<&str> {
        let version = self.image.cluster.metadata_version;
        definition(key).filter(|definition| definition.since > version).map(|definition| definition.default)
    }

    /// The value in force.
    pub(super) fn value(&self, entry: &Entry) -> &str {
        let of_setting = || self.image.shown_config(self.resource, entry.key()?);
        entry.fixed(self.of_internal_topic).or_else(of_setting).unwrap_or_default()
    }

    /// The config's values in order of precedence: on the resource, cluster-wide, default. Unset levels are skipped.
    fn synonyms(&self, entry: &Entry) -> Vec<DescribeConfigsSynonym> {
        let on_brokers = entry.on_brokers();
        let set_for = |resource| entry.key().and_then(|key| self.image.own_config(resource, key));
        let (own, of_cluster) = (set_for(self.resource), set_for(ConfigResource::Cluster));
        let default = entry.fixed(false).or_else(|| Some(definition(entry.key()?)?.default));
        let default = (on_brokers, default.filter(|_| !entry.is_listed_only_if_set()), Source::Default);
        let inherited = (on_brokers, of_cluster.filter(|_| !entry.is_about_sites()), Source::Cluster);
        let layers = match self.resource {
            _ if entry.fixed(self.of_internal_topic) != entry.fixed(false) => {
                vec![(entry.name, entry.fixed(true), Source::Topic)]
            }
            ConfigResource::Topic(_) => vec![(entry.name, own, Source::Topic), inherited, default],
            ConfigResource::Broker(_) => vec![(entry.name, own, Source::Broker), inherited, default],
            ConfigResource::Cluster => vec![inherited],
        };
        let synonym = |(name, value, source): (&str, Option<&str>, Source)| {
            Some(DescribeConfigsSynonym { name: name.to_owned(), value: Some(value?.to_owned()), source: source as i8 })
        };
        layers.into_iter().filter_map(synonym).collect()
    }

    /// Describes a config. None if it has no value at any level, in which case it is not listed.
    pub(super) fn describe(&self, entry: &Entry) -> Option<DescribeConfigsResourceResult> {
        let synonyms = self.synonyms(entry);
        let in_force = synonyms.first()?;
        Some(DescribeConfigsResourceResult {
            name: entry.name.to_owned(),
            value: Some(self.value(entry).to_owned()),
            read_only: matches!(entry.meaning, Meaning::Fixed(..)),
            config_source: in_force.source,
            is_sensitive: false,
            synonyms,
            config_type: entry.kind as i8,
            documentation: Some(entry.documentation().to_owned()),
        })
    }
}

#[cfg(test)]
mod tests;
