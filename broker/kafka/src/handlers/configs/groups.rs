//! Describes and changes the configs of consumer groups, which have the same names here as in Kafka.

use ::kafka::messages::{DescribeConfigsResourceResult, DescribeConfigsSynonym};
use protocol::error::ApiError;
use protocol::metadata::configs::Definition;
use protocol::metadata::configs::groups::{GROUP_SCHEMA, cluster_key, group_definition};
use protocol::metadata::configs::synonyms::Changes;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;

use super::changes::{Change, new_value};
use super::names::of_setting;
use super::values::Source;

/// Describes every config of a group. The group need not exist.
pub(super) fn describe(image: &MetadataImage, group: &str) -> Vec<DescribeConfigsResourceResult> {
    let config = |definition: &Definition| {
        let (key, on_brokers) = (definition.key, cluster_key(definition.key).unwrap_or(definition.key));
        let layers = [
            (key, image.group_configs.get(group, key), Source::Group),
            (on_brokers, image.configs.get(ConfigResource::Cluster, on_brokers), Source::Cluster),
            (on_brokers, Some(definition.default), Source::Default),
        ];
        let synonym = |(name, value, source): (&str, Option<&str>, Source)| {
            Some(DescribeConfigsSynonym { name: name.to_owned(), value: Some(value?.to_owned()), source: source as i8 })
        };
        let synonyms: Vec<_> = layers.into_iter().filter_map(synonym).collect();
        DescribeConfigsResourceResult {
            name: key.to_owned(),
            value: synonyms[0].value.clone(),
            config_source: synonyms[0].source,
            config_type: of_setting(definition).kind as i8,
            documentation: Some(definition.doc.to_owned()),
            synonyms,
            ..Default::default()
        }
    };
    GROUP_SCHEMA.iter().map(config).collect()
}

/// Translates a request into changes of a group's configs. With `replaces`, omitted configs are reset to their
/// defaults.
pub(super) fn translate(
    image: &MetadataImage,
    group: &str,
    wanted: Vec<(&str, Change<'_>)>,
    replaces: bool,
) -> Result<Changes, ApiError> {
    let own = |key: &str| image.group_configs.get(group, key);
    let reset = GROUP_SCHEMA.iter().filter(|definition| replaces && own(definition.key).is_some());
    let mut changes: Changes = reset.map(|definition| (definition.key.to_owned(), None)).collect();
    for (name, change) in wanted {
        let definition = match group_definition(name) {
            // An unknown config can never have been set, so deleting it is a no-op.
            Err(_) if change == Change::Unset => continue,
            definition => definition?,
        };
        let value = new_value(&of_setting(definition), own(name).unwrap_or(definition.default), change)?;
        changes.insert(name.to_owned(), value);
    }
    Ok(changes)
}
