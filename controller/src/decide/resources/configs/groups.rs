//! Changes the configs of a consumer group.

use crate::decide::resources::upgrade;
use protocol::error::{ApiError, ErrorCode};
use protocol::limits::CONFIGURED_GROUPS_MAX;
use protocol::metadata::configs::groups::{
    HEARTBEAT_INTERVAL, SESSION_TIMEOUT, check_group_bounds, check_group_value, group_definition,
};
use protocol::metadata::configs::synonyms::Changes;
use protocol::metadata::draft::Draft;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{Fact, GroupConfigChanged};

pub(super) fn alter(draft: &mut Draft<MetadataImage>, group: &str, changes: Changes) -> Result<(), ApiError> {
    upgrade::require(draft.state(), Feature::GroupConfigs, "configs of groups")?;
    for (key, value) in changes {
        let definition = group_definition(&key)?;
        let value = value.map(|value| definition.normalized(&value));
        if let Some(value) = &value {
            check_group_value(&key, value)?;
            check_group_bounds(draft.state(), &key, value)?;
        }
        if draft.state().group_configs.get(group, &key) != value.as_deref() {
            draft.push(Fact::GroupConfigChanged(GroupConfigChanged { group: group.to_owned(), key, value }));
        }
    }
    let count = draft.state().group_configs.group_count();
    if count > CONFIGURED_GROUPS_MAX {
        let limit = format!("at most {CONFIGURED_GROUPS_MAX} in a cluster");
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "groups with configs", count, limit));
    }
    draft.state().consumer_timing(group).check(HEARTBEAT_INTERVAL, SESSION_TIMEOUT)
}
