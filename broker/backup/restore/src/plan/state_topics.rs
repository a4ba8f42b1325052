//! Warns of topics with offsets or schemas that a restore leaves behind. It never adds them to the restore, since they also hold the
//! state for topics that are not restored.

use protocol::metadata::configs::cut_order::{CutOrder, LOST_SCHEMAS, SCHEMA_TOPIC, names_schema_topic};
use protocol::metadata::features::Feature;
use protocol::rpc::pb::admin::v1::ResourceKind;

use super::choice::Found;
use super::configs::stored;
use super::draft::Draft;
use super::fitting::in_force;

pub(super) fn warn(draft: &mut Draft<'_>, found: &Found) {
    let state = &found.chosen.state;
    let settings = stored(state.catalog(), ResourceKind::ResourceCluster).into_values().next().unwrap_or_default();
    let (then, here) = (in_force(SCHEMA_TOPIC, &[&settings]), in_force(SCHEMA_TOPIC, &[&draft.settings]));
    let is_ordered = state.catalog().metadata_version >= u32::from(Feature::CutOrder.since());
    let is_missing =
        |id| !found.names.contains_key(&id) && draft.image.topics.get(id).is_none_or(|here| !here.is_live());
    let may_lack_records = !found.chosen.is_exact
        || !state.catalog().left_out_topics.is_empty()
        || state.live_topics().any(|(id, _)| !found.chosen.topics.contains(&id) && is_missing(id));
    for (id, topic) in state.live_topics() {
        let order = CutOrder::of(&topic.name, then, |key| {
            let mut configs = topic.configs.iter().chain(&topic.inherited);
            configs.find(|entry| entry.key == key).map(|entry| entry.value.as_str())
        });
        let is_here = draft.image.topics.get(id).is_some_and(|live| live.is_live());
        let had_schemas = names_schema_topic(then, &topic.name);
        if found.names.get(&id).is_some_and(|name| had_schemas || names_schema_topic(here, name)) {
            draft.report.warn_of(&topic.name, LOST_SCHEMAS);
        }
        let text = match (found.names.get(&id), order) {
            (None, CutOrder::Before) => {
                "topics with offsets are left out, so source connectors may not send again what the restored topics lack"
            }
            (Some(_), CutOrder::Before) if !is_ordered => {
                "the cut may be from a release without cut.order, so offsets of source connectors may be ahead of the records"
            }
            (Some(_), CutOrder::Before) if may_lack_records => {
                "offsets of source connectors may be ahead of topics that are inexact or left out; reset them, or records are skipped"
            }
            (None, CutOrder::After) if !is_here => {
                "topics with schemas are left out, so the restored records may be unreadable, or be read with other schemas"
            }
            (Some(name), _) if had_schemas && !names_schema_topic(here, name) => {
                "add the restored topic to schema.topic before a registry uses it, or schema ids may be given out twice"
            }
            _ => continue,
        };
        draft.report.warn_of(&topic.name, text);
    }
}
