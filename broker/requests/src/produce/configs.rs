//! The configs of the topics that producers write to. Looking up a topic's twenty values in the image costs more than checking a small
//! batch, so each thread remembers them until the image changes.

use protocol::ids::TopicId;
use protocol::metadata::configs::TopicConfig;
use protocol::metadata::image::MetadataImage;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

#[derive(Default)]
struct Remembered {
    /// No other image can get this one's address while a weak reference exists.
    image: Weak<MetadataImage>,
    configs: BTreeMap<TopicId, TopicConfig>,
    schema_topics: Vec<TopicId>,
}

thread_local! {
    static REMEMBERED: RefCell<Remembered> = RefCell::default();
}

/// As [`MetadataImage::topic_config`]. The topic must exist, which bounds what is remembered.
pub(super) fn topic_config(image: &Arc<MetadataImage>, topic: TopicId) -> TopicConfig {
    recall(image, |remembered| *remembered.configs.entry(topic).or_insert_with(|| image.topic_config(topic)))
}

pub(super) fn is_schema_topic(image: &Arc<MetadataImage>, topic: TopicId) -> bool {
    recall(image, |remembered| remembered.schema_topics.contains(&topic))
}

fn recall<T>(image: &Arc<MetadataImage>, read: impl FnOnce(&mut Remembered) -> T) -> T {
    REMEMBERED.with_borrow_mut(|remembered| {
        if remembered.image.as_ptr() != Arc::as_ptr(image) {
            let schema_topics = image.schema_topics().map(|topic| topic.id).collect();
            *remembered = Remembered { image: Arc::downgrade(image), configs: BTreeMap::new(), schema_topics };
        }
        read(remembered)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::{at, image};
    use protocol::metadata::record::ConfigResource;

    #[test]
    fn a_changed_config_counts_at_once() {
        let topic = at(10, 0).topic;
        for limit in [1_000, 2_000, 3_000] {
            let changes = [("max.message.bytes".to_owned(), Some(limit.to_string()))].into();
            // Each image is dropped before the next is made, so the allocator would give them the same address.
            let changed = Arc::new(image().with_configs(ConfigResource::Topic(topic), &changes));
            assert_eq!(topic_config(&changed, topic).max_message_bytes, limit);
            assert_eq!(topic_config(&changed, topic), changed.topic_config(topic));
        }
    }
}
